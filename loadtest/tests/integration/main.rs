//! Integration tests for the origin and the load tester, over real sockets.

#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod documented;
mod edges;
mod faults;
mod http;
mod index;
mod kinds;
mod origin;
#[path = "../../../cache-node/tests/cli/pages.rs"]
mod pages;
mod play;
mod policy;
mod process;
mod purges;
mod report;
mod run;
mod secure;
mod shapes;
mod shared;
#[path = "../../../ci/skip.rs"]
mod skip;
mod support;
mod swarm;
mod transfer;

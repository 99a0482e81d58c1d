//! Integration tests for the origin and the load tester, over real sockets.

#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod bill;
mod calibration;
mod documented;
mod edges;
mod estimate;
mod estimate_logs;
mod faults;
mod http;
mod index;
mod kinds;
mod origin;
mod overload;
mod own_site;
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
mod sizing;
#[path = "../../../ci/skip.rs"]
mod skip;
mod support;
mod swarm;
mod transfer;
mod verdict;

//! Shoal's load tester and deterministic origin.
//!
//! The origin serves objects whose bytes are derived from a seed. The load tester requests them
//! from edges, following a load shape or a trace, verifies every byte, and compares what the
//! clients received with what the origin sent. Both talk to a cache only through HTTP.
//!
//! `bench` holds the benchmarks of Shoal's own components. They start their own members, and
//! measure competitors on the same workload.
//!
//! Layers; imports only go down:
//!
//! | layer | modules |
//! |---|---|
//! | main | `main`, `commands` |
//! | benchmarks | `bench` |
//! | output | `output` |
//! | report | `report` |
//! | driver, audit | `driver`, `audit`, `play` |
//! | workload, origin | `workload`, `origin`, `tier`, `etcd` |
//! | scenario | `scenario` |
//! | content, sample | `content`, `sample`, `process` |
//! | base | `clock`, `rng`, `tasks`, `units` |
//!
//! Only `scenario::cli` imports from higher layers, because it lists the flags of all commands.
//!
//! Invariants: only `clock` reads the time, only `tasks` starts tasks and threads (except hyper's
//! connection tasks), no body is buffered whole, and no request is sent twice except as documented
//! in `driver::clients`.
pub mod audit;
pub mod bench;
pub mod clock;
pub mod commands;
pub mod driver;
pub mod etcd;
pub mod output;
pub mod play;
pub mod process;
pub mod report;
pub mod sample;
pub mod scenario;
pub mod tasks;
pub mod tier;
pub mod units;
pub mod workload;

pub use shoal_origin::{content, origin, rng};

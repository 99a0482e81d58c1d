//! Benchmarks of Shoal's internals, which `shoal-loadtest` offers as commands. They start the members
//! themselves, and can measure other programs on the same workload. Reports and child processes come
//! from `shoal-load`, and network namespaces from `shoal-lab`.
//!
//! Layers; imports only go down:
//!
//! | layer | modules |
//! |---|---|
//! | one benchmark each | `cluster`, `http`, `index`, `overload`, `policy`, `sizing`, `store`, `swarm`, `transfer`. `overload` starts nginx as `http` does |
//! | from flags to a report | `runner`, `target` |
//! | what is measured | `tier`, `etcd` |
//! | base | `connection`, `disk`, `pod`, `ports` |
pub mod cluster;
mod connection;
mod disk;
pub mod etcd;
pub mod http;
pub mod index;
pub mod overload;
mod pod;
pub mod policy;
mod ports;
pub mod runner;
pub mod sizing;
pub mod store;
pub mod swarm;
pub mod target;
pub mod tier;
pub mod transfer;

//! Starts Shoal clusters on this machine, and reads their metrics.
//!
//! | file | purpose |
//! |---|---|
//! | `setup` | certificates and configurations from `shoal up` |
//! | `lab` | network namespaces with rate limits and partitions |
//! | `hosts` | members and the origin in those namespaces |
//! | `metrics` | counters from a member's `/metrics` |
pub mod hosts;
pub mod lab;
pub mod metrics;
pub mod setup;

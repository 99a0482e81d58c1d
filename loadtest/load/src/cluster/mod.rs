//! Starts Shoal clusters on this machine, and reads their metrics.
//!
//! | file | purpose |
//! |---|---|
//! | `setup` | certificates and configurations from `shoal up` |
//! | `hosts` | members and the origin in the network namespaces of `shoal-lab` |
//! | `metrics` | counters from a member's `/metrics` |
pub mod hosts;
pub mod metrics;
pub mod setup;

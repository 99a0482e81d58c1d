//! The Shoal node. A request passes through these layers:
//!
//! client → [`edge`] → [`fetch`] → [`store`] (memory, disk) → [`directory`] (holders and fill
//! leases) → [`shoal_swarm`] (peers) → [`origin`]. A super-node is [`supernode`] behind the same
//! listener. ARCHITECTURE.md describes the layers.

pub mod admin;
pub mod ca;
pub mod cli;
pub mod config;
pub mod identity;
pub mod node;

pub use shoal_base::{clock, current, events, files, input, membership, metrics, refusals, rpc};
pub use shoal_base::{secrets, signals, tasks, telemetry, text, tls, trace};
pub use shoal_edge::{edge, fetch, history, origin, usage};
pub use shoal_store as store;
pub use shoal_tier::{directory, facts, fences, supernode};

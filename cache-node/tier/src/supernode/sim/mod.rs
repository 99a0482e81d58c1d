//! Deterministic simulation of a whole cluster: real consensus, the real index, lease tables,
//! ledgers and sweeps, between simulated nodes, on a simulated network, on simulated disks, in
//! virtual time. The same seed always produces the same history, event by event. Only for tests.
//!
//! | file | purpose |
//! |---|---|
//! | `rng` | PURE: chance |
//! | `plan` | PURE: what a seed is made of: sizes, faults and when |
//! | `net` | the network |
//! | `world` | what all share: network, origin, processes, what was seen |
//! | `node`, `serving` | a super-node: the product's steps over simulated parts |
//! | `cache`, `filling` | a node: the design's rules for whoever caches, and nothing more |
//! | `faults` | carries out a plan's faults |
//! | `tiers` | a tier that is lost as a whole and replaced; a founder with an empty disk |
//! | `clocks` | wrong clocks, and the check that they extend no lifetime |
//! | `clones` | a node that is cloned with its disk |
//! | `sites` | who changes sites, and what nodes take in |
//! | `clients` | who writes to the index, reads it, and purges |
//! | `check` | Raft's invariants, at every step |
//! | `fills` | at most one fill |
//! | `linear` | PURE: is a history linearizable? |
//! | `history` | histories of registers and of purges, and their models |
//! | `planted` | bugs that must be found |
//! | `run` | one seed from start to verdict |
//! | `many` | many seeds at once, with progress |
//!
//! Super-nodes run the production code (`environment`). Nodes run a short model of `directory` and
//! `fetch` over the production fence table. Home nodes and growing objects are not simulated.

mod cache;
mod check;
mod clients;
mod clocks;
mod clones;
mod faults;
mod filling;
mod fills;
mod history;
mod linear;
mod many;
mod net;
mod node;
mod plan;
pub(in crate::supernode) mod planted;
pub(in crate::supernode) mod rng;
mod run;
mod serving;
mod sites;
mod tests;
mod tiers;
mod world;

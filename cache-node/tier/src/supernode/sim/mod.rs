//! Deterministic simulation of a whole cluster: real consensus, the real index, lease tables,
//! ledgers and sweeps, between simulated nodes, on a simulated network, on simulated disks, in
//! virtual time. The same seed always produces the same history, event by event. Only for tests.
//!
//! | file | purpose |
//! |---|---|
//! | `rng` | PURE: seeded random numbers |
//! | `plan` | PURE: a seed's cluster size, faults and their times |
//! | `net` | the network |
//! | `world` | shared state: network, origin, processes and observations |
//! | `node`, `serving` | a super-node: production code over simulated components |
//! | `cache`, `filling` | a node: a minimal model of the caching protocol |
//! | `batches` | a busy node's publications, and the check that leases outlast them |
//! | `owners` | full nodes, which read from and store at a key's owner |
//! | `faults` | injects a plan's faults |
//! | `tiers` | the loss and replacement of a whole tier; a founder with an empty disk |
//! | `hardware` | slow and hung disks, long links, and the check that the tier works meanwhile |
//! | `silence` | a super-node that is silent for long, and the check that it delays nothing |
//! | `idle` | a tier without clients, and the check that it needs few messages |
//! | `restores` | disks that are restored from a snapshot |
//! | `clocks` | wrong clocks, and the check that they extend no lifetime |
//! | `clones` | a node that is cloned with its disk |
//! | `sites` | clients that change sites, and checks of the sites that nodes receive |
//! | `witnesses` | peer leases, nodes that are cut off or join, and the check that nodes serve without the tier |
//! | `writes` | checks which writes of clients get a fence |
//! | `pins` | the keepers of pinned objects, and the check that the last copy stays |
//! | `clients` | clients that write to the index, read it, and purge |
//! | `check` | checks Raft's invariants at every step |
//! | `fills` | checks that a key has at most one fill |
//! | `linear` | PURE: checks whether a history is linearizable |
//! | `history` | histories of registers and of purges, and their models |
//! | `planted` | deliberate bugs that the simulation must find |
//! | `run` | runs one seed |
//! | `many` | runs many seeds in parallel, and reports progress |
//!
//! Super-nodes run the production code (`environment`). Nodes run a short model of `directory` and
//! `fetch` over the production fence table. Home nodes and growing objects are not simulated.

mod batches;
mod cache;
mod check;
mod clients;
mod clocks;
mod clones;
mod faults;
mod filling;
mod fills;
mod hardware;
mod history;
mod idle;
mod linear;
mod many;
mod net;
mod node;
mod owners;
mod pins;
mod plan;
pub(in crate::supernode) mod planted;
mod restores;
pub(in crate::supernode) mod rng;
mod run;
mod serving;
mod silence;
mod sites;
mod tests;
mod tiers;
mod witnesses;
mod world;
mod writes;

//! Keeps track of this node's copies, and places copies on other nodes.
//!
//! | file | purpose |
//! |---|---|
//! | `holdings` | reports to others what the node holds |
//! | `duplicates` | finds the objects that the store evicts first |
//! | `placing` | requests copies and waits for them, for handoffs, pins and prefetches |
//! | `handoff` | copies objects to other nodes, for drain and repair |
//! | `repair` | re-creates copies that were lost with a node |

pub(crate) mod duplicates;
pub(crate) mod handoff;
pub(crate) mod holdings;
pub(crate) mod placing;
pub(crate) mod repair;

//! The index of which nodes hold which chunks: the super-nodes that replicate it, and the client
//! that nodes use to query it.
//!
//! | module | purpose |
//! |---|---|
//! | [`supernode`] | replicates the index with Raft |
//! | [`directory`] | a node's client of the index, and its fallback while the tier is down |
//! | [`home`] | decides which nodes serve a key and which node fills it |
//! | [`budget`] | PURE: divides the origin budget of a site among the nodes |
//! | [`fences`] | PURE: matches objects against purges |
//! | `witnesses` | PURE: when nodes may serve without the tier, and when a purge has succeeded |
//! | [`pins`] | pins: their rows, each node's mirror, and the placement of their copies |
//! | [`facts`] | what every member reports about its own process |
//! | [`history_journal`] | keeps a member's events on disk until they are committed |
//! | `support` | whether members of other versions may join, and can read a site |
//! | `reminder` | PURE: rate-limits log lines about a lasting failure |
//!
//! `supernode` and `directory` do not import each other. A super-node queries its own index through
//! the same RPCs as any other member, except for the lookup of a miss ([`directory::LocalHome`]).

#[cfg(test)]
mod arbitrary;
#[cfg(test)]
mod authority;
pub mod budget;
pub mod directory;
pub mod facts;
pub mod fences;
pub mod history_journal;
mod home;
pub mod pins;
mod reminder;
pub mod supernode;
mod support;
mod witnesses;

use std::time::Duration;

/// Converts milliseconds to a duration.
const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Converts a duration to milliseconds, saturating.
fn as_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Converts a count to a gauge value, saturating.
fn gauge(count: impl TryInto<i64>) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}

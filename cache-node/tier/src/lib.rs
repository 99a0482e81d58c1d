//! The index of who holds which chunks: the super-nodes that agree on it, and the nodes that ask
//! them.
//!
//! | module | purpose |
//! |---|---|
//! | [`supernode`] | keeps the index, by Raft |
//! | [`directory`] | a node's client of the index, and what it does without one |
//! | [`home`] | who has a key, and who fills it |
//! | [`budget`] | PURE: divides the origin budget of a site among the nodes |
//! | [`fences`] | PURE: what purges match |
//! | [`facts`] | what every member reports about its own process |
//! | `support` | whether members of other versions can read a site |
//! | `reminder` | PURE: when a lasting failure is logged |
//!
//! A super-node calls its own index by the same calls as everyone else: `supernode` and `directory`
//! do not know each other.

#[cfg(test)]
mod arbitrary;
#[cfg(test)]
mod authority;
pub mod budget;
pub mod directory;
pub mod facts;
pub mod fences;
mod home;
mod reminder;
pub mod supernode;
mod support;

use std::time::Duration;

use shoal_base::{clock, files, membership, metrics, refusals, rpc, tasks, tls};

/// Converts milliseconds to a duration.
const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// The milliseconds of a duration.
fn as_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A count as a metric shows it.
fn gauge(count: impl TryInto<i64>) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}

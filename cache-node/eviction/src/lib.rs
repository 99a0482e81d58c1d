//! PURE. Selects the entries to evict, and adapts between recency and frequency. Both the disk
//! (objects) and the memory cache (chunks) use this crate. The caller deletes the selected entries.
//!
//! Time is the number of bytes inserted. An entry has one word, with the time of its last use and the
//! number of its uses. Of a random sample, the entry with the highest value of this term is evicted:
//!
//! ```text
//! age * size^(1/16) / (1 + uses)^weight
//! ```
//!
//! At weight 0 this is nearly LRU, which suits news and changing popularity. At weight 3, uses decide,
//! which suits steady popularity and crawlers. Evicted keys that return soon move the weight: up if
//! they had more uses than the average victim, and down if they had fewer. It thus settles where
//! neither kind of victim is missed more.
//!
//! Decided: samples instead of queues. An entry needs no links, a hit no exclusive lock, and a new
//! weight applies to all entries at once. The capacity is not needed, so it may be a size, a number of
//! entries or a full disk. `shoal-loadtest policy` compares the result with LRU and with fixed weights.
//!
//! Decided: a crate of its own, so that the estimate can run it without a store and RocksDB.
//!
//! A restart forgets the uses. After popularity has changed, adapting takes about as many misses as
//! the cache holds.
//!
//! Invariants: the same events give the same victims. A search ends after a bounded number of steps,
//! and never returns an entry in use.

mod ghost;
mod policy;
mod ranking;

pub use policy::Policy;
pub use ranking::{Ranking, UseStamp, WEIGHT_MAX};

/// Smallest budget of a store, in bytes; enough for a few of the largest chunks.
pub const BUDGET_BYTES_MIN: u64 = 16 * 1024 * 1024;

#[cfg(test)]
mod tests;

//! The commit locks. A key's rows in catalog and table change only in the *turn* of its shard. Changes
//! in different shards run at the same time, and RocksDB writes them to its log in groups.
//!
//! Invariant: a thread waits for turns only while it has none, and then in ascending order. Hits take
//! no turn.

use std::sync::{Mutex, MutexGuard};

use shoal_proto::ObjectKey;

use super::locks::{lock, try_lock};
use super::shards::{KeyShards, SHARDS, find_shard};

/// The commit locks of a store.
#[derive(Debug, Default)]
pub(super) struct CommitTurns(KeyShards<Mutex<()>>);

/// The right to change the keys of some shards.
pub(super) struct Turn<'a> {
    turns: &'a CommitTurns,
    guards: Vec<(usize, MutexGuard<'a, ()>)>,
    /// One bit per shard that [`Turn::try_add`] has found busy.
    busy_shards: u64,
}

impl CommitTurns {
    /// Waits for the turn of these keys.
    pub(super) fn wait_for<'k>(&self, keys: impl IntoIterator<Item = &'k ObjectKey>) -> Turn<'_> {
        self.wait_for_shards(keys.into_iter().fold(0, |shards, key| shards | 1 << find_shard(key)))
    }

    /// Waits for the turn of all keys.
    pub(super) fn wait_for_all(&self) -> Turn<'_> {
        self.wait_for_shards(u64::MAX)
    }

    /// A turn of no key, for [`Turn::try_add`].
    pub(super) fn begin_empty(&self) -> Turn<'_> {
        Turn { turns: self, guards: Vec::new(), busy_shards: 0 }
    }

    fn wait_for_shards(&self, shards: u64) -> Turn<'_> {
        let wanted = (0..SHARDS).filter(|shard| shards & 1 << shard != 0);
        let guards = wanted.map(|shard| (shard, lock(&self.0[shard]))).collect();
        Turn { turns: self, guards, busy_shards: 0 }
    }
}

impl Turn<'_> {
    /// Extends the turn to a key; false if its shard is busy. Never waits.
    pub(super) fn try_add(&mut self, key: &ObjectKey) -> bool {
        let shard = find_shard(key);
        if self.guards.iter().any(|(held, _)| *held == shard) {
            return true;
        }
        let Some(guard) = try_lock(&self.turns.0[shard]) else {
            self.busy_shards |= 1 << shard;
            return false;
        };
        self.guards.push((shard, guard));
        true
    }

    pub(super) fn has_found_busy(&self, shard: usize) -> bool {
        self.busy_shards & 1 << shard != 0
    }

    pub(super) fn has_found_any_busy(&self) -> bool {
        self.busy_shards != 0
    }

    /// Ends the turn, and waits for that of all keys. Any key may change in between.
    pub(super) fn restart_with_all(&mut self) {
        self.guards.clear();
        *self = self.turns.wait_for_all();
    }

    /// Ends the turn of all shards except this key's.
    pub(super) fn narrow_to(&mut self, key: &ObjectKey) {
        self.guards.retain(|(shard, _)| *shard == find_shard(key));
    }
}

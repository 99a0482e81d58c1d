//! PURE. The eviction policy together with its entries: `on_*` report events, and [`Policy::victim`]
//! selects what to evict.
//!
//! Uses are counted with shared access only, so that readers do not wait for each other.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use foldhash::fast::RandomState;

use super::ranking::{Ranking, UseStamp};

#[derive(Debug)]
struct PolicyEntry<K> {
    key: K,
    bytes: u64,
    stamp: UseStamp,
}

/// The keys and sizes in a cache. The caller evicts victims to stay within its capacity.
#[derive(Debug)]
pub struct Policy<K> {
    entries: Vec<PolicyEntry<K>>,
    positions: HashMap<K, usize, RandomState>,
    bytes: u64,
    ranking: Ranking,
}

impl<K> Default for Policy<K> {
    fn default() -> Self {
        let ranking = Ranking::new(None);
        Self { entries: Vec::new(), positions: HashMap::default(), bytes: 0, ranking }
    }
}

impl<K: Copy + Eq + Hash> Policy<K> {
    /// A policy that does not adapt, for comparisons. `weight` is 0 to [`super::WEIGHT_MAX`].
    pub fn with_fixed_weight(weight: f64) -> Self {
        Self { ranking: Ranking::new(Some(weight)), ..Self::default() }
    }

    /// Bytes of all entries.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether `key` is in the cache.
    pub fn contains(&self, key: &K) -> bool {
        self.positions.contains_key(key)
    }

    /// Records that `key` was inserted or has another size. An existing entry keeps its uses.
    pub fn on_insert(&mut self, key: K, bytes: u64) {
        if let Some(&at) = self.positions.get(&key) {
            let before = std::mem::replace(&mut self.entries[at].bytes, bytes);
            self.bytes = self.bytes - before + bytes;
            self.ranking.advance(bytes.saturating_sub(before));
            return;
        }
        self.bytes += bytes;
        self.ranking.advance(bytes);
        let (stamp, _) = self.ranking.on_insert(hash_key(&key), self.entries.len());
        self.positions.insert(key, self.entries.len());
        self.entries.push(PolicyEntry { key, bytes, stamp });
    }

    /// Returns whether `key` is among about `recent` keys that were offered or evicted last. Otherwise
    /// remembers it, as if it had been inserted and evicted at once.
    pub fn on_offer(&mut self, key: &K, recent: usize) -> bool {
        let hash = hash_key(key);
        let is_known = self.ranking.count_later_evictions(hash).is_some_and(|later| later < recent);
        if !is_known {
            self.ranking.on_evict(hash, 0, self.entries.len());
        }
        is_known
    }

    /// Records a use of `key`. Concurrent uses may be counted as one.
    pub fn on_use(&self, key: &K) {
        self.on_use_at(key, self.ranking.now_bytes());
    }

    /// Like [`Policy::on_use`], with the clock that the shards of a cache share.
    pub fn on_use_at(&self, key: &K, now_bytes: u64) {
        if let Some(&at) = self.positions.get(key) {
            self.entries[at].stamp.add_uses(1, now_bytes);
        }
    }

    /// Removes `key` for another reason than eviction; false if it was not in the cache.
    pub fn on_remove(&mut self, key: &K) -> bool {
        let Some(at) = self.positions.remove(key) else { return false };
        self.bytes -= self.entries.swap_remove(at).bytes;
        if let Some(moved) = self.entries.get(at) {
            self.positions.insert(moved.key, at);
        }
        true
    }

    /// Removes and returns the next victim; `None` if all entries are held.
    pub fn victim(&mut self, is_held: impl FnMut(&K) -> bool) -> Option<K> {
        let (_, key) = self.propose_victim(self, self.bytes, is_held)?;
        self.evict(&key);
        Some(key)
    }

    /// Returns the rank and key of a victim among the entries of `shard`, as this policy judges them.
    /// The highest rank should be evicted. Both are shards of a cache that holds `cached_bytes`.
    pub fn propose_victim(
        &self,
        shard: &Self,
        cached_bytes: u64,
        mut is_held: impl FnMut(&K) -> bool,
    ) -> Option<(i64, K)> {
        let entries = &shard.entries[..];
        let rank =
            |at: usize| self.ranking.rank(&entries[at].stamp, entries[at].bytes, cached_bytes);
        let is_held = |at: usize| is_held(&entries[at].key);
        let at = self.ranking.select(entries.len(), |at| Some(rank(at)), is_held)?;
        Some((rank(at), entries[at].key))
    }

    /// Removes a victim; false if it is not in the cache.
    pub fn evict(&mut self, key: &K) -> bool {
        let Some(&at) = self.positions.get(key) else { return false };
        self.ranking.on_evict(hash_key(key), self.entries[at].stamp.uses(), self.entries.len());
        self.on_remove(key)
    }

    /// Advances the clock to `now_bytes`. The shards of one cache thus agree on the age of an entry.
    pub fn advance_to(&mut self, now_bytes: u64) {
        self.ranking.advance(now_bytes.saturating_sub(self.ranking.now_bytes()));
    }

    /// Whether `key` was evicted recently.
    pub fn was_evicted(&self, key: &K) -> bool {
        self.ranking.was_evicted(hash_key(key))
    }
}

fn hash_key<K: Hash>(key: &K) -> u64 {
    // A fixed seed makes decisions reproducible.
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish()
}

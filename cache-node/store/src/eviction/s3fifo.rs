//! PURE. The S3-FIFO policy: `on_*` report events, [`S3Fifo::victim`] selects what to evict.
//!
//! Uses are counted with shared access only, so that readers do not wait for each other.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::atomic::{AtomicU8, Ordering};

use foldhash::fast::RandomState;

use super::ghost::Ghost;

/// The small queue gets the capacity divided by this number.
const SMALL_PART: u64 = 10;
/// Capacity of the ghost queue in halves of the cache's capacity. The paper uses the size of main.
/// In replays of traces from a CDN, a shop and a block device at four capacities each, 1.5 times
/// the capacity missed fewer bytes in eleven of twelve cases, by up to 1.1 %.
const GHOST_HALVES: u64 = 3;
/// Most uses that are counted per entry; each lets it stay in main for another turn. With the
/// paper's 3, small caches missed 0.4 % more in the same replays.
const USES_MAX: u8 = 7;
/// Uses in small that move an entry to main, as in the paper.
const USES_TO_MAIN: u8 = 2;
/// Like [`USES_TO_MAIN`], for entries below the mean size, which take little space in main per hit.
/// In a CDN's trace, this reduced misses by 0.3 to 0.6 points at equal missed bytes.
const USES_TO_MAIN_BELOW_MEAN: u8 = 1;

/// The index of each queue.
const SMALL: usize = 0;
const MAIN: usize = 1;

#[derive(Debug)]
struct QueueEntry {
    bytes: u64,
    queue: usize,
    /// Its position in the queue.
    place: i64,
    /// Uses since it was inserted or had its last turn, up to [`USES_MAX`].
    uses: AtomicU8,
}

/// The queues of a cache.
#[derive(Debug)]
pub struct S3Fifo<K> {
    small_bytes: u64,
    entries: HashMap<K, QueueEntry, RandomState>,
    /// The keys of each queue by place, oldest first.
    queues: [BTreeMap<i64, K>; 2],
    /// Bytes of each queue.
    bytes: [u64; 2],
    newest_place: i64,
    ghost: Ghost,
    /// Whether anything was evicted yet. Until then, entries that do not fit into small go to main,
    /// since there is room; otherwise the first victims would be everything inserted so far.
    full: bool,
    /// Number of entries that moved to main because of their uses.
    promoted: u64,
}

impl<K: Copy + Eq + Hash> S3Fifo<K> {
    /// Creates the queues for a cache of `capacity_bytes`. The caller must evict victims to stay
    /// within the capacity.
    pub fn new(capacity_bytes: u64) -> Self {
        let ghost_bytes = (capacity_bytes / 2).saturating_mul(GHOST_HALVES);
        Self {
            small_bytes: capacity_bytes / SMALL_PART,
            entries: HashMap::default(),
            queues: Default::default(),
            bytes: [0; 2],
            newest_place: 0,
            ghost: Ghost::new(ghost_bytes, usize::MAX),
            full: false,
            promoted: 0,
        }
    }

    /// Number of entries that moved to main because of their uses.
    pub fn promoted(&self) -> u64 {
        self.promoted
    }

    /// Bytes of all entries.
    pub fn bytes(&self) -> u64 {
        self.bytes.iter().sum()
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
        self.entries.contains_key(key)
    }

    /// Records that `key` was inserted or has another size. An existing entry keeps its place and
    /// uses.
    pub fn on_insert(&mut self, key: K, bytes: u64) {
        if let Some(entry) = self.entries.get_mut(&key) {
            let before = std::mem::replace(&mut entry.bytes, bytes);
            self.bytes[entry.queue] = self.bytes[entry.queue] - before + bytes;
            return;
        }
        let came_back = self.ghost.recall(&key).is_some();
        let warming = !self.full && self.bytes[SMALL] >= self.small_bytes;
        self.push(key, bytes, if came_back || warming { MAIN } else { SMALL });
    }

    /// Returns whether `key` was offered or evicted recently. Otherwise remembers it, as if it had
    /// been inserted and evicted at once.
    pub fn on_offer(&mut self, key: &K, bytes: u64) -> bool {
        let is_known = self.ghost.contains(key);
        if !is_known {
            self.ghost.remember(key, bytes);
        }
        is_known
    }

    /// Inserts an entry from an earlier process into main.
    pub fn on_restore(&mut self, key: K, bytes: u64) {
        if !self.contains(&key) {
            self.push(key, bytes, MAIN);
        }
    }

    /// Allocates memory for further entries.
    pub fn reserve(&mut self, entries: usize) {
        self.entries.reserve(entries);
    }

    /// Records a use of `key`. Concurrent uses may be counted as one.
    pub fn on_use(&self, key: &K) {
        let Some(QueueEntry { uses, .. }) = self.entries.get(key) else { return };
        let before = uses.load(Ordering::Relaxed);
        if before < USES_MAX {
            uses.store(before + 1, Ordering::Relaxed);
        }
    }

    /// Gives `key` enough uses to reach main.
    pub fn mark_popular(&self, key: &K) {
        (0..USES_TO_MAIN).for_each(|_| self.on_use(key));
    }

    /// Whether `key` is in main, or will move there.
    pub fn is_popular(&self, key: &K) -> bool {
        self.entries
            .get(key)
            .is_some_and(|it| it.queue == MAIN || it.uses.load(Ordering::Relaxed) >= USES_TO_MAIN)
    }

    /// Removes `key` for another reason than eviction; false if it was not in the cache.
    pub fn on_remove(&mut self, key: &K) -> bool {
        let Some(entry) = self.entries.remove(key) else { return false };
        self.bytes[entry.queue] -= entry.bytes;
        self.queues[entry.queue].remove(&entry.place);
        true
    }

    /// Removes and returns the next victim; `None` if all entries are `held`. Repeated calls empty
    /// the cache except for held entries.
    pub fn victim(&mut self, mut held: impl FnMut(&K) -> bool) -> Option<K> {
        self.full = true;
        let order: &[usize] = if self.bytes[SMALL] > self.small_bytes {
            &[SMALL, MAIN]
        } else {
            // Small may contain all entries, or all of its entries may move to main.
            &[MAIN, SMALL, MAIN]
        };
        order.iter().find_map(|queue| self.victim_in(*queue, None, &mut held))
    }

    /// Like [`S3Fifo::victim`], to make room for an entry above `bulky_above_bytes`. Such an entry would
    /// flush small before the entries there had a chance to be used, so those that are not bulky move
    /// to main. Small keeps its share, so that the newest bulky entries can wait for their readers.
    pub fn victim_for_bulky(
        &mut self,
        bulky_above_bytes: u64,
        mut held: impl FnMut(&K) -> bool,
    ) -> Option<K> {
        self.full = true;
        self.victim_in(SMALL, Some(bulky_above_bytes), &mut held).or_else(|| self.victim(held))
    }

    /// Reinserts a victim of which only a part was evicted. The rest is evicted next, unless it is
    /// used first.
    pub fn put_back(&mut self, key: K, bytes: u64) {
        self.ghost.recall(&key);
        let oldest_place = self.queues[SMALL].first_key_value().map_or(0, |(place, _)| *place);
        self.push_at(oldest_place - 1, key, bytes, SMALL);
    }

    /// Whether `key` was evicted recently without having reached main.
    pub fn was_evicted(&self, key: &K) -> bool {
        self.ghost.contains(key)
    }

    #[cfg(test)]
    pub(crate) fn count_uses(&self, key: &K) -> u8 {
        self.entries[key].uses.load(Ordering::Relaxed)
    }

    fn victim_in(
        &mut self,
        queue: usize,
        spared_bytes_max: Option<u64>,
        held: &mut impl FnMut(&K) -> bool,
    ) -> Option<K> {
        let mean_bytes = self.bytes() / (self.len().max(1) as u64);
        let entries = self.queues[queue].len();
        let turns = match queue {
            SMALL => entries,
            // Each turn reduces an entry's uses by one, so this many turns find every possible
            // victim.
            _ => entries.saturating_mul(usize::from(USES_MAX) + 1),
        };
        for _ in 0..turns {
            if spared_bytes_max.is_some() && self.bytes[SMALL] <= self.small_bytes {
                break;
            }
            let (_, key) = self.queues[queue].pop_first()?;
            let entry = self.entries.get_mut(&key)?;
            if !held(&key) {
                let uses = entry.uses.get_mut();
                let has_uses = match queue {
                    SMALL if entry.bytes < mean_bytes => *uses >= USES_TO_MAIN_BELOW_MEAN,
                    SMALL => *uses >= USES_TO_MAIN,
                    _ => *uses > 0,
                };
                self.bytes[queue] -= entry.bytes;
                if !has_uses && spared_bytes_max.is_none_or(|max| entry.bytes > max) {
                    if queue == SMALL {
                        self.ghost.remember(&key, entry.bytes);
                    }
                    self.entries.remove(&key);
                    return Some(key);
                }
                *uses = if queue == SMALL { 0 } else { uses.saturating_sub(1) };
                self.promoted += u64::from(queue == SMALL && has_uses);
                entry.queue = MAIN;
                self.bytes[MAIN] += entry.bytes;
            }
            self.newest_place += 1;
            entry.place = self.newest_place;
            self.queues[entry.queue].insert(entry.place, key);
        }
        None
    }

    /// Adds an entry as the newest of a queue.
    fn push(&mut self, key: K, bytes: u64, queue: usize) {
        self.newest_place += 1;
        self.push_at(self.newest_place, key, bytes, queue);
    }

    fn push_at(&mut self, place: i64, key: K, bytes: u64, queue: usize) {
        self.bytes[queue] += bytes;
        self.queues[queue].insert(place, key);
        self.entries.insert(key, QueueEntry { bytes, queue, place, uses: AtomicU8::new(0) });
    }
}

//! PURE. Remembers evicted entries by fingerprint, bounded by their total size and number. A
//! collision causes one wrong promotion and nothing else.

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use foldhash::fast::RandomState;

/// Most fingerprints that are kept, including tombstones; needs about 40 MiB.
const GHOST_ENTRIES_MAX: usize = 1024 * 1024;

#[derive(Clone, Copy, Debug)]
struct GhostEntry {
    fingerprint: u64,
    bytes: u64,
}

/// A queue of fingerprints. An entry that returns leaves a tombstone, which is removed when it
/// reaches the front.
#[derive(Debug)]
pub struct Ghost {
    bytes_max: u64,
    bytes: u64,
    /// Number of evictions so far; the newest entry in the queue has this number.
    turn: u64,
    queue: VecDeque<GhostEntry>,
    entries_max: usize,
    /// Maps a fingerprint to the number of its last eviction; older queue entries are tombstones.
    turns: HashMap<u64, u64, RandomState>,
}

impl Ghost {
    /// Remembers entries of this total size, at most `entries_max` and [`GHOST_ENTRIES_MAX`].
    pub fn new(bytes_max: u64, entries_max: usize) -> Self {
        let entries_max = entries_max.min(GHOST_ENTRIES_MAX);
        let (queue, turns) = (VecDeque::new(), HashMap::default());
        Self { bytes_max, bytes: 0, turn: 0, queue, entries_max, turns }
    }

    /// Remembers that `key` with this size was evicted.
    pub fn remember<K: Hash>(&mut self, key: &K, bytes: u64) {
        let fingerprint = fingerprint(key);
        self.turn += 1;
        self.turns.insert(fingerprint, self.turn);
        self.queue.push_back(GhostEntry { fingerprint, bytes });
        self.bytes = self.bytes.saturating_add(bytes);
        while self.bytes > self.bytes_max || self.queue.len() > self.entries_max {
            let turn = self.oldest_turn();
            let Some(oldest) = self.queue.pop_front() else { break };
            self.bytes = self.bytes.saturating_sub(oldest.bytes);
            if self.turns.get(&oldest.fingerprint) == Some(&turn) {
                self.turns.remove(&oldest.fingerprint);
            }
        }
    }

    /// Whether `key` was evicted recently.
    pub fn contains<K: Hash>(&self, key: &K) -> bool {
        self.turns.contains_key(&fingerprint(key))
    }

    /// Returns the size of `key` if it was evicted recently, and forgets it.
    pub fn recall<K: Hash>(&mut self, key: &K) -> Option<u64> {
        let turn = self.turns.remove(&fingerprint(key))?;
        let at = usize::try_from(turn.checked_sub(self.oldest_turn())?).ok()?;
        self.queue.get(at).map(|left| left.bytes)
    }

    fn oldest_turn(&self) -> u64 {
        self.turn + 1 - self.queue.len() as u64
    }
}

fn fingerprint<K: Hash>(key: &K) -> u64 {
    // A fixed seed makes decisions reproducible. Object keys are already hashes under the cluster's
    // secret.
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_entry_is_forgotten_beyond_the_byte_limit() {
        let mut ghost = Ghost::new(10, usize::MAX);
        ghost.remember(&1, 6);
        ghost.remember(&2, 6);
        assert_eq!(ghost.recall(&1), None);
        assert_eq!(ghost.recall(&2), Some(6));
        assert_eq!(ghost.recall(&2), None, "recalled once");
    }

    #[test]
    fn tombstone_does_not_remove_a_later_eviction() {
        let mut ghost = Ghost::new(10, usize::MAX);
        ghost.remember(&1, 4);
        assert_eq!(ghost.recall(&1), Some(4));
        ghost.remember(&1, 4);
        ghost.remember(&2, 4);
        assert_eq!(ghost.recall(&1), Some(4), "its second eviction is still remembered");
    }

    #[test]
    fn number_of_zero_size_entries_is_bounded() {
        let mut ghost = Ghost::new(10, usize::MAX);
        for key in 0..=GHOST_ENTRIES_MAX {
            ghost.remember(&key, 0);
        }
        assert_eq!(ghost.queue.len(), GHOST_ENTRIES_MAX);
        assert_eq!(ghost.turns.len(), GHOST_ENTRIES_MAX);
        assert_eq!(ghost.recall(&0usize), None);
    }
}

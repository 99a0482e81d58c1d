//! PURE. Remembers the hashes and uses of evicted entries: up to 1.5 times as many as the cache holds,
//! in 8 bytes per cached entry.
//!
//! Evictions fill one small hash table after another, and the oldest table is dropped as a whole. About
//! one lookup in 20,000 finds another key's cell, which only gives one entry undeserved uses.

use std::collections::VecDeque;

const GENERATIONS_MAX: usize = 6;
/// A generation takes the number of cached entries divided by this.
const GENERATION_DIVISOR: usize = 4;
const GENERATION_ENTRIES_MIN: usize = 2;

/// From its lowest bit, a cell has the uses, its place in the generation, and a nonzero fingerprint.
const USES_BITS: u32 = 4;
const PLACE_BITS: u32 = 8;
const FINGERPRINT_SHIFT: u32 = USES_BITS + PLACE_BITS;
const EMPTY: u32 = 0;
const RECALLED: u32 = 1;

/// What is known about an evicted entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GhostEntry {
    pub(super) uses: u8,
    /// About how many entries were evicted after it.
    pub(super) later_evictions: usize,
}

/// A hash table with linear probing, of which at least a quarter is empty.
#[derive(Debug)]
struct GhostGeneration {
    cells: Vec<u32>,
    entries: usize,
    entries_max: usize,
}

impl GhostGeneration {
    /// The cell of `hash`, or else the empty cell for it.
    fn probe(&self, hash: u64) -> usize {
        let cells = &self.cells[..];
        let wanted = fingerprint(hash);
        let mut at = (((hash >> 32) * cells.len() as u64) >> 32) as usize;
        while cells[at] != EMPTY && cells[at] >> FINGERPRINT_SHIFT != wanted {
            at = if at + 1 == cells.len() { 0 } else { at + 1 };
        }
        at
    }
}

fn fingerprint(hash: u64) -> u32 {
    (hash as u32 >> FINGERPRINT_SHIFT).max(1)
}

/// The generations, newest first.
#[derive(Debug, Default)]
pub(super) struct Ghost(VecDeque<GhostGeneration>);

impl Ghost {
    /// Remembers an eviction from a cache of `cached` entries.
    pub(super) fn remember(&mut self, hash: u64, uses: u8, cached: usize) {
        let entries_max = (cached / GENERATION_DIVISOR).max(GENERATION_ENTRIES_MIN);
        if self.0.front().is_none_or(|it| it.entries >= it.entries_max.min(entries_max)) {
            self.0.truncate(GENERATIONS_MAX - 1);
            let cells = vec![EMPTY; entries_max + entries_max.div_ceil(3)];
            self.0.push_front(GhostGeneration { cells, entries: 0, entries_max });
        }
        let newest = &mut self.0[0];
        let place = ((newest.entries << PLACE_BITS) / newest.entries_max) as u32;
        let at = newest.probe(hash);
        newest.cells[at] =
            (fingerprint(hash) << FINGERPRINT_SHIFT) | (place << USES_BITS) | u32::from(uses);
        newest.entries += 1;
    }

    /// Returns an evicted entry, and forgets it.
    pub(super) fn recall(&mut self, hash: u64) -> Option<GhostEntry> {
        let (entry, generation, at) = self.locate(hash)?;
        self.0[generation].cells[at] = RECALLED;
        Some(entry)
    }

    /// Returns the newest eviction of `hash`.
    pub(super) fn find(&self, hash: u64) -> Option<GhostEntry> {
        self.locate(hash).map(|(entry, ..)| entry)
    }

    /// Also returns the numbers of the entry's generation and cell.
    fn locate(&self, hash: u64) -> Option<(GhostEntry, usize, usize)> {
        let mut evictions = 0;
        for (number, generation) in self.0.iter().enumerate() {
            evictions += generation.entries;
            let at = generation.probe(hash);
            let cell = generation.cells[at];
            if cell != EMPTY {
                let place = (cell >> USES_BITS) as usize % (1 << PLACE_BITS);
                let earlier = (place * generation.entries_max).div_ceil(1 << PLACE_BITS);
                let uses = (cell % (1 << USES_BITS)) as u8;
                let later_evictions = evictions - earlier - 1;
                return Some((GhostEntry { uses, later_evictions }, number, at));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(number: u64) -> u64 {
        number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    #[test]
    fn newest_evictions_are_recalled_once_with_their_uses_and_order() {
        let mut ghost = Ghost::default();
        (0..1000).for_each(|number| ghost.remember(hash(number), (number % 16) as u8, 100));
        assert!((0..850).all(|number| ghost.find(hash(number)).is_none()));
        for number in 850..1000 {
            let later_evictions = 999 - number as usize;
            let expected = GhostEntry { uses: (number % 16) as u8, later_evictions };
            assert_eq!(ghost.recall(hash(number)), Some(expected));
            assert_eq!(ghost.recall(hash(number)), None);
        }
        ghost.remember(hash(999), 0, 100);
        assert!(ghost.find(hash(999)).is_some(), "a second eviction is remembered too");
    }
}

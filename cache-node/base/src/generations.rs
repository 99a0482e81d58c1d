//! PURE. A bounded map that keeps the newest entries in two generations. It evicts by dropping the
//! older generation, so it needs no per-entry bookkeeping.

use std::collections::HashMap;
use std::hash::Hash;

/// Fewest calls of [`Generations::sweep`] between two passes over all entries.
const SWEEP_CALLS_MIN: usize = 256;

/// Once filled, holds between `MAX` and `2 * MAX` entries.
#[derive(Debug)]
pub struct Generations<K, V, const MAX: usize> {
    younger: HashMap<K, V>,
    older: HashMap<K, V>,
    calls_until_sweep: usize,
}

impl<K, V, const MAX: usize> Default for Generations<K, V, MAX> {
    fn default() -> Self {
        Self { younger: HashMap::new(), older: HashMap::new(), calls_until_sweep: 0 }
    }
}

impl<K: Eq + Hash, V, const MAX: usize> Generations<K, V, MAX> {
    /// Remembers an entry, and replaces an earlier one.
    pub fn insert(&mut self, key: K, value: V) {
        if self.younger.len() >= MAX && !self.younger.contains_key(&key) {
            self.older = std::mem::take(&mut self.younger);
        }
        self.younger.insert(key, value);
    }

    /// Periodically removes expired entries, so that memory use stays proportional to the number of
    /// live entries. Call it with each insertion: its amortised cost is constant.
    pub fn sweep(&mut self, is_live: impl Fn(&V) -> bool) {
        if self.calls_until_sweep > 0 {
            self.calls_until_sweep -= 1;
            return;
        }
        // Otherwise an older value would reappear when the one that replaced it expires.
        self.older.retain(|key, value| is_live(value) && !self.younger.contains_key(key));
        self.younger.retain(|_, value| is_live(value));
        self.calls_until_sweep = (self.younger.len() + self.older.len()).max(SWEEP_CALLS_MIN);
    }

    /// The newest entry of that key.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.younger.get(key).or_else(|| self.older.get(key))
    }

    /// Forgets a key.
    pub fn remove(&mut self, key: &K) {
        self.younger.remove(key);
        self.older.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn map_is_bounded_and_keeps_newest_entries() {
        let mut map = Generations::<_, _, 100>::default();
        for n in 0..350 {
            map.insert(n, n);
        }
        assert!(map.younger.len() + map.older.len() <= 200);
        assert!((250..350).all(|n| map.get(&n) == Some(&n)));
        assert_eq!(map.get(&0), None);
        map.remove(&349);
        assert_eq!(map.get(&349), None);
    }

    #[test]
    fn expired_entries_are_removed_long_before_the_map_is_full() {
        let mut map = Generations::<_, _, 100_000>::default();
        for now in 0..10_000 {
            map.sweep(|until| now < *until);
            map.insert(now, now + 100);
        }
        assert!(map.younger.len() <= 101 + SWEEP_CALLS_MIN, "{}", map.younger.len());
        assert!((9_900..10_000).all(|key| map.get(&key).is_some()));
    }

    #[test]
    fn a_sweep_does_not_uncover_a_replaced_value() {
        let mut map = Generations::<_, _, 2>::default();
        for (key, is_live) in [(1, true), (2, true), (3, true), (1, false)] {
            map.insert(key, is_live);
        }
        map.sweep(|is_live| *is_live);
        assert_eq!(map.get(&1), None);
    }
}

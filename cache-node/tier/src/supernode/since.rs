//! PURE. Tracks how long a condition has held for each of a set of keys.

use std::collections::BTreeMap;

/// The time since which the condition has held for each key, in monotonic milliseconds.
#[derive(Debug, Default)]
pub(super) struct Since<K>(BTreeMap<K, u64>);

impl<K: Copy + Ord> Since<K> {
    /// Records the keys for which the condition holds now, and forgets all others.
    pub(super) fn update(&mut self, now_ms: u64, now: impl IntoIterator<Item = K>) {
        let since = |key| (key, self.0.get(&key).copied().unwrap_or(now_ms));
        self.0 = now.into_iter().map(since).collect();
    }

    /// Returns the keys for which the condition has held for at least `least_ms`.
    pub(super) fn lasting(&self, now_ms: u64, least_ms: u64) -> impl Iterator<Item = &K> {
        let is_long = move |since: u64| now_ms.saturating_sub(since) >= least_ms;
        self.0.iter().filter(move |(_, since)| is_long(**since)).map(|(key, _)| key)
    }
}

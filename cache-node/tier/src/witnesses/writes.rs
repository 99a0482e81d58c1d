//! PURE. The clients' writes that the tier has not committed, as nodes pass them to each other.
//!
//! Such a write has no position in the log. It covers what was requested from the origin before this
//! node heard of the write, by this node's clock. So clocks need not agree.

use std::collections::HashMap;

use shoal_proto::wire::v1;

use crate::fences::{FenceRule, FenceSubject, Fences};

/// Most entries; a URL takes two. Beyond that, every stored object is validated once.
pub(super) const ENTRIES_MAX: usize = 65_536;
/// Most entries in one message.
const BATCH_MAX: usize = 4_096;

/// The writes that this node has heard of. Times are Unix microseconds.
#[derive(Debug, Default)]
pub(crate) struct UncommittedWrites {
    /// Their times of arrival serve as positions.
    arrivals: Fences,
    /// Tells a new write from the echo of a known one.
    serials: HashMap<FenceRule, u64>,
    latest_us: u64,
    /// Entries up to this time were dropped here.
    dropped_us: u64,
    /// Entries up to this time were dropped here or by a peer.
    gap_us: u64,
}

impl UncommittedWrites {
    /// Records a write of one of this node's clients.
    pub(crate) fn record(&mut self, now_us: u64, rule: FenceRule) {
        let next = self.serials.get(&rule).map_or(0, |known| known.saturating_add(1));
        self.insert(now_us, rule, now_us.max(next));
    }

    /// Returns whether the write is new.
    fn insert(&mut self, now_us: u64, rule: FenceRule, serial: u64) -> bool {
        if self.serials.get(&rule).is_some_and(|known| *known >= serial) {
            return false;
        }
        if self.serials.len() >= ENTRIES_MAX {
            let latest_us = self.latest_us;
            *self = Self { latest_us, dropped_us: latest_us, gap_us: latest_us, ..Self::default() };
        }
        self.latest_us = now_us.max(self.latest_us + 1);
        self.serials.insert(rule.clone(), serial);
        self.arrivals.add(self.latest_us, rule);
        true
    }

    /// Adds a peer's writes. Returns the new ones.
    pub(crate) fn merge(&mut self, now_us: u64, batch: &v1::WriteBatch) -> Vec<FenceRule> {
        if batch.has_gap {
            self.latest_us = now_us.max(self.latest_us);
            self.gap_us = self.latest_us;
        }
        let mut new = Vec::new();
        for write in batch.writes.iter().take(BATCH_MAX) {
            if let Some(Ok(rule)) = write.matcher.as_ref().map(FenceRule::try_from)
                && self.insert(now_us, rule.clone(), write.position)
            {
                new.push(rule);
            }
        }
        new
    }

    /// The serial numbers of those `rules` that are known here, for [`Self::record_pending`].
    pub(crate) fn list_serials(&self, rules: &[FenceRule]) -> Vec<v1::Fence> {
        let describe = |rule: &FenceRule| {
            Some(v1::Fence { position: *self.serials.get(rule)?, matcher: Some(rule.into()) })
        };
        rules.iter().filter_map(describe).collect()
    }

    /// Records the writes that are pending when an outage begins. Those that an earlier process has
    /// `passed` to peers keep their serial numbers, so that the peers do not take them for new writes.
    pub(crate) fn record_pending(
        &mut self,
        now_us: u64,
        rules: Vec<FenceRule>,
        passed: &[v1::Fence],
    ) {
        let read =
            |it: &v1::Fence| Some((FenceRule::try_from(it.matcher.as_ref()?).ok()?, it.position));
        let serials: HashMap<_, _> = passed.iter().filter_map(read).collect();
        for rule in rules {
            if let Some(serial) = serials.get(&rule).copied() {
                self.insert(now_us, rule, serial);
            } else {
                self.record(now_us, rule);
            }
        }
    }

    /// The next writes for a peer that has received those up to `cursor`.
    pub(crate) fn batch_after(&self, cursor: u64) -> v1::WriteBatch {
        let mut batch =
            v1::WriteBatch { writes: Vec::new(), cursor, has_gap: cursor < self.dropped_us };
        for (arrived_us, rule) in self.arrivals.after(cursor).take(BATCH_MAX) {
            let position = self.serials.get(rule).copied().unwrap_or_default();
            batch.writes.push(v1::Fence { position, matcher: Some(rule.into()) });
            batch.cursor = *arrived_us;
        }
        batch
    }

    /// No write covers what was requested at this time or later.
    pub(crate) fn latest_us(&self) -> u64 {
        self.latest_us
    }

    /// Whether a write covers an object that was requested from the origin at `requested_us`.
    pub(crate) fn covers(&self, subject: FenceSubject<'_>, requested_us: u64) -> bool {
        let subject = FenceSubject { fence_position: requested_us, ..subject };
        requested_us < self.gap_us || self.arrivals.covering(&subject).is_some()
    }
}

//! Reports to owners how often this node has served their objects from its memory. Owners receive
//! no requests for the most popular objects, and would otherwise evict them.
//!
//! An object that its owner has evicted is dropped here too: the index no longer lists it, so a
//! client's write might not invalidate it. After a membership change, the object is sent to its new
//! owner instead. Without the tier it stays: writes then reach all copies, and it may be the last.

use std::collections::HashMap;
use std::time::Duration;

use futures::StreamExt;
use shoal_proto::ObjectKey;

use super::heap::on_heap;
use super::{Fetcher, FetcherState};
use crate::clock;
use crate::membership::Member;
use crate::membership::owners::find_owner;

/// Interval at which the store is checked.
const TICK: Duration = Duration::from_millis(100);
/// A report is due once the store has written its budget divided by this number. Owners write at
/// the same rate, and evict an unused object after writing a tenth of their budget.
const REPORT_BUDGET_DIVISOR: u64 = 24;
/// Otherwise the pause after a report is its duration times this factor, within the bounds below.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Likewise for the pause between two checks of unused objects.
const CHECK_PAUSE_FACTOR: u32 = 500;
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Most keys per call.
const KEYS_PER_CALL_MAX: usize = 4_096;
const OWNERS_AT_ONCE: usize = 8;
const RETURNS_AT_ONCE: usize = 32;

impl Fetcher {
    /// Reports the uses of borrowed objects, for as long as it is polled.
    pub async fn report_borrowed_uses(self) {
        let inner = &self.inner;
        let step_bytes = inner.store.usage().budget_bytes / REPORT_BUDGET_DIVISOR;
        let (mut pause, mut epoch) = (PAUSE_MIN, inner.directory.view().epoch);
        let mut check_all_at = clock::monotonic();
        loop {
            let (due_bytes, paused_at) =
                (inner.store.written_bytes() + step_bytes, clock::monotonic());
            let is_due =
                || inner.store.written_bytes() > due_bytes || clock::since(paused_at) >= pause;
            while !is_due() || !inner.directory.knows_all_purges() {
                tokio::time::sleep(TICK).await;
            }
            let (view, mut by_owner) = (inner.directory.view(), HashMap::<_, Vec<_>>::new());
            // Unused objects are checked rarely, unless their owners may have lost them.
            let is_new_view = std::mem::replace(&mut epoch, view.epoch) != view.epoch;
            let begun = clock::monotonic();
            let checks_all =
                is_new_view || inner.store.written_bytes() > due_bytes || begun >= check_all_at;
            for (key, count) in inner.store.take_borrowed_uses() {
                if (count > 0 || checks_all)
                    && let Some(owner) = find_owner(&view, &key)
                {
                    by_owner.entry(owner.id).or_default().push((key, count));
                }
                tokio::task::coop::consume_budget().await;
            }
            let reports: Vec<_> = by_owner
                .into_iter()
                .filter_map(|(owner, uses)| Some(inner.report_uses(view.member(owner)?, uses)))
                .collect();
            let orphans =
                futures::stream::iter(reports).buffer_unordered(OWNERS_AT_ONCE).concat().await;
            pause = (clock::since(begun) * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
            if checks_all {
                check_all_at =
                    begun + (clock::since(begun) * CHECK_PAUSE_FACTOR).min(CHECK_PAUSE_MAX);
            }
            if !inner.directory.has_session_lease() {
                continue;
            }
            let settle = |key| async move {
                if !is_new_view || on_heap(|| inner.return_to_owner(key)).await.is_none() {
                    inner.store.forget_borrowed(&key);
                }
            };
            futures::stream::iter(orphans).for_each_concurrent(RETURNS_AT_ONCE, settle).await;
        }
    }

    /// Makes another node's copies outlast new objects. Returns the keys that its disk lacks.
    pub async fn report_popular(&self, holder: &Member, keys: Vec<ObjectKey>) -> Vec<ObjectKey> {
        self.inner.report_uses(holder, keys.into_iter().map(|key| (key, u8::MAX)).collect()).await
    }
}

impl FetcherState {
    /// Returns the keys that the owner's disk lacks.
    async fn report_uses(&self, owner: &Member, uses: Vec<(ObjectKey, u8)>) -> Vec<ObjectKey> {
        if owner.id == self.directory.node_id() {
            return uses.into_iter().map(|(key, _)| key).collect();
        }
        let mut orphans = Vec::new();
        for uses in uses.chunks(KEYS_PER_CALL_MAX) {
            let Ok(are_stored) = self.exchange.report_uses(owner, uses).await else { break };
            orphans.extend(
                uses.iter().zip(are_stored).filter(|(_, is)| !is).map(|((key, _), _)| *key),
            );
        }
        orphans
    }
}

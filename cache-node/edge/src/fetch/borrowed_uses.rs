//! Tells owners how often this node has served their objects from its memory. They would otherwise evict
//! the most popular objects, for which nobody calls them.
//!
//! An object that its owner has evicted is dropped here too, since the index no longer knows it.

use std::collections::HashMap;
use std::time::Duration;

use futures::StreamExt;
use shoal_proto::ObjectKey;

use super::{Fetcher, FetcherState};
use crate::membership::Member;
use crate::membership::owners::find_owner;

/// Interval at which the store is checked.
const TICK: Duration = Duration::from_millis(100);
/// A report is due once the budget divided by this number was stored. The owners have stored as much,
/// and evict an unused object after a tenth.
const REPORT_AFTER_PART: u64 = 24;
/// Most keys per call.
const KEYS_PER_CALL_MAX: usize = 4_096;
const OWNERS_AT_ONCE: usize = 8;

impl Fetcher {
    /// Reports the uses of borrowed objects, for as long as it is polled.
    pub async fn report_borrowed_uses(self) {
        let inner = &self.inner;
        let step_bytes = inner.store.usage().budget_bytes / REPORT_AFTER_PART;
        loop {
            let due_bytes = inner.store.written_bytes() + step_bytes;
            while inner.store.written_bytes() <= due_bytes {
                tokio::time::sleep(TICK).await;
            }
            let (view, mut by_owner) = (inner.directory.view(), HashMap::<_, Vec<_>>::new());
            for (key, count) in inner.store.take_borrowed_uses() {
                if let Some(owner) = find_owner(&view, &key) {
                    by_owner.entry(owner.id).or_default().push((key, count));
                }
                tokio::task::coop::consume_budget().await;
            }
            let reports: Vec<_> = by_owner
                .into_iter()
                .filter_map(|(owner, uses)| Some(inner.report_uses(view.member(owner)?, uses)))
                .collect();
            futures::stream::iter(reports).buffer_unordered(OWNERS_AT_ONCE).count().await;
        }
    }
}

impl FetcherState {
    async fn report_uses(&self, owner: &Member, uses: Vec<(ObjectKey, u8)>) {
        for uses in uses.chunks(KEYS_PER_CALL_MAX) {
            let Ok(are_stored) = self.exchange.report_uses(owner, uses).await else { return };
            for ((key, _), _) in uses.iter().zip(are_stored).filter(|(_, is_stored)| !is_stored) {
                self.store.forget_borrowed(key);
            }
        }
    }
}

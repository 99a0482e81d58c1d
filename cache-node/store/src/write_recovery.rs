//! Recovers the store after its disk has refused writes.
//!
//! Invariants: while the disk refuses writes, no new object is stored, so that no response claims
//! to be stored. Recovery is attempted after increasing pauses of up to [`PAUSE_MAX`]. It ends only
//! after catalog and table agree again: removals that the catalog refused are repeated first. It
//! frees no body that is in use.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use shoal_base::backoff::Backoff;

use super::body::free_leftover;
use super::catalog::RemovedRow;
use super::error::{Result, StoreError};
use super::lock;
use super::shared::StoreState;

/// Pause before the first attempt.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Watches the store's health and recovers it, until the store is closed or dropped.
pub(super) fn spawn_recovery(shared: &Arc<StoreState>) {
    let store = Arc::downgrade(shared);
    let mut health = shared.disk.catalog.health.watch();
    let writable = shared.metrics.writable.clone();
    writable.set(1);
    shared.disk.background.spawn_until_stopped("store-mend", async move {
        while health.wait_for(Option::is_some).await.is_ok() {
            writable.set(0);
            let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
            while health.borrow().is_some() {
                tokio::time::sleep(backoff.next_pause()).await;
                let Some(shared) = store.upgrade() else { return };
                if let Err(error) = shared.recover().await {
                    tracing::warn!(%error, "the disk still refuses writes");
                }
            }
            writable.set(1);
        }
    });
}

impl StoreState {
    async fn recover(self: &Arc<Self>) -> Result<()> {
        self.restore_reserve().await?;
        let mend = |shared: &Arc<Self>| {
            shared.disk.bodies.probe()?;
            shared.disk.catalog.reopen()?;
            // Otherwise the store counts as full until the next measurement.
            shared.measure_capacity();
            shared.reconcile()
        };
        self.run("store-mend", mend).await?;
        // While the catalog refused writes, a failed partial eviction may have been mistaken for a
        // file system that cannot punch holes.
        self.cannot_trim.store(false, Ordering::Relaxed);
        self.metrics.recoveries.inc();
        self.disk.catalog.health.clear();
        tracing::info!("the disk accepts writes again; the store has recovered");
        Ok(())
    }

    /// Deletes rows that differ from the table: their objects were removed while the catalog
    /// refused writes. A table entry with the same key has lost its manifest, and is removed too.
    fn reconcile(&self) -> Result<()> {
        let turn = self.turns.wait_for_all();
        // Held until the end, so that the last user frees a body only after its row is deleted.
        let in_use: HashMap<_, _> =
            lock(&self.unlisted).iter().filter_map(Weak::upgrade).map(|it| (it.id(), it)).collect();
        let mut stale = Vec::new();
        let visited = self.disk.catalog.visit_rows(|key, catalog_row| {
            let listed = self.table.lock_key(&key).entry().map(|entry| entry.file);
            if listed.is_none()
                || listed != catalog_row.as_ref().map(|catalog_row| catalog_row.file)
            {
                let body = catalog_row.map(|it| it.body());
                let unused = body.is_none_or(|body| !in_use.contains_key(&body.file));
                stale.push(RemovedRow { key, body, unused });
            }
        });
        let damaged = |reason| StoreError::Catalog { path: self.dir.clone(), reason };
        visited.map_err(|fault| fault.into_error(damaged))?;
        let entries = stale.iter().filter_map(|it| self.table.take(&it.key)).collect();
        self.delete_rows(entries, &turn)?;
        self.disk.catalog.delete(&stale)?;
        drop(turn);
        self.disk.try_reclaim_waiting()?;
        for body in stale.into_iter().filter(|it| it.unused).filter_map(|it| it.body) {
            free_leftover(body, &self.disk.catalog, &self.disk.bodies)?;
        }
        self.budget.settle_owed();
        Ok(())
    }
}

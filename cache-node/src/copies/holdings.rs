//! Reports which objects this node holds. The tier gets all objects on request, evictions as they
//! happen, and the changes that it missed during an interruption. Home nodes get them while no
//! super-node answers.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use shoal_base::tasks::{Tasks, next_tick};
use shoal_proto::{ObjectHead, ObjectId, ObjectKey};
use shoal_store::Store;
use shoal_tier::directory::{BacklogBatch, Directory, FenceVerdict, HoldingChange, PendingChange};
use tokio::sync::broadcast::error::RecvError;

/// Keys of the store per page.
const INVENTORY_PAGE: usize = 1_024;
/// Missed changes that are reported per request after an interruption.
const BACKLOG_BATCH: usize = 64;
/// Interval between two checks for missed changes.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(200);
/// Pause after a failed report of missed changes.
const BACKLOG_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Pause between two pages of an inventory for home nodes.
const HOMES_PAGE_PAUSE: Duration = Duration::from_millis(100);
/// Interval between two inventories for home nodes, which forget what is not repeated.
const HOMES_INVENTORY_INTERVAL: Duration = Duration::from_secs(300);
/// Interval between two checks whether the tier is unreachable.
const TIER_CHECK_INTERVAL: Duration = Duration::from_millis(400);

/// Reports the store's contents to the directory.
#[derive(Clone)]
struct HoldingsReporter {
    store: Arc<Store>,
    directory: Arc<Directory>,
}

/// Starts all reports, one task each.
pub(crate) fn report(store: &Arc<Store>, directory: &Arc<Directory>, tasks: &Tasks) {
    let holdings = || HoldingsReporter { store: store.clone(), directory: directory.clone() };
    tasks.spawn_until_stopped("inventory", holdings().announce_inventory());
    tasks.spawn_until_stopped("evictions", holdings().announce_evictions());
    tasks.spawn_until_stopped("owed", holdings().replay_backlog());
    tasks.spawn_until_stopped("home-inventory", holdings().announce_to_home_nodes());
}

/// All objects of the store, page by page.
pub(crate) fn pages(
    store: &Store,
    length: usize,
) -> impl Iterator<Item = Vec<(ObjectKey, ObjectId)>> {
    let mut after = None;
    std::iter::from_fn(move || {
        let page = store.list(after, length);
        after = Some(page.last()?.0);
        Some(page)
    })
}

impl HoldingsReporter {
    /// What the store holds of an object.
    fn change(&self, key: ObjectKey, object: ObjectId) -> HoldingChange {
        HoldingChange::from_stored(key, object, self.store.holding(&key))
    }

    async fn announce(&self, key: ObjectKey, object: ObjectId) {
        self.directory.announce(self.change(key, object)).await;
    }

    /// Reports everything in the store whenever the tier asks.
    async fn announce_inventory(self) {
        let mut wanted = self.directory.inventories();
        wanted.mark_changed();
        while wanted.changed().await.is_ok() {
            self.directory.wait_until_accepted().await;
            for (key, object) in pages(&self.store, INVENTORY_PAGE).flatten() {
                self.announce(key, object).await;
            }
        }
    }

    /// Reports evictions to the tier. Some are lost if the node falls far behind: a stale row
    /// costs one failed request.
    async fn announce_evictions(self) {
        let mut evicted = self.store.evictions();
        loop {
            match evicted.recv().await {
                Ok((key, object)) => self.announce(key, object).await,
                Err(RecvError::Lagged(missed)) => {
                    tracing::warn!(missed, "evictions were not announced");
                }
                Err(RecvError::Closed) => return,
            }
        }
    }

    /// Reports the changes that the tier has missed once it answers again, in small steps.
    async fn replay_backlog(self) {
        loop {
            next_tick(BACKLOG_INTERVAL).await;
            while self.directory.has_session_lease() {
                let batch = self.directory.take_backlog(BACKLOG_BATCH);
                if batch.is_empty() {
                    break;
                }
                let left = self.replay_batch(batch).await;
                if !left.is_empty() {
                    self.directory.restore_backlog(left);
                    tokio::time::sleep(BACKLOG_RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Reports some changes; returns those that failed.
    async fn replay_batch(&self, batch: BacklogBatch) -> BacklogBatch {
        let replays = batch.changes.into_iter().map(|(key, pending)| async move {
            (!self.replay_change(key, pending).await).then_some((key, pending))
        });
        let mut failed: Vec<_> = join_all(replays).await.into_iter().flatten().collect();
        if batch.has_overflowed {
            for page in pages(&self.store, BACKLOG_BATCH) {
                if !self.directory.has_session_lease() {
                    return BacklogBatch { changes: failed, has_overflowed: true };
                }
                let published = page.into_iter().map(|(key, object)| async move {
                    (!self.publish(key).await).then_some((key, PendingChange::Publish(object)))
                });
                failed.extend(join_all(published).await.into_iter().flatten());
            }
        }
        BacklogBatch { changes: failed, has_overflowed: false }
    }

    /// Reports one change; false if it must be repeated.
    async fn replay_change(&self, key: ObjectKey, pending: PendingChange) -> bool {
        let stored = self.store.locate(&key);
        match pending {
            PendingChange::Publish(object) if stored == Some(object) => {
                return self.publish(key).await;
            }
            PendingChange::Held(object) if stored == Some(object) => {
                self.announce(key, object).await
            }
            PendingChange::Dropped(object) if stored != Some(object) => {
                self.announce(key, object).await
            }
            // The store has changed since, and that change was reported.
            _ => {}
        }
        true
    }

    async fn publish(&self, key: ObjectKey) -> bool {
        let Some(stored) = self.store.get_uncounted(&key).await.filter(|it| !it.is_borrowed())
        else {
            return true;
        };
        self.directory.report_tierless_fill(stored.manifest().head()).await;
        match self.directory.publish(None, None, stored.manifest()).await {
            // The publisher of an object is assumed to have all of it.
            Ok(true) if !stored.is_whole() => self.announce(key, stored.object_id()).await,
            Ok(true) => {}
            // After a soft purge, the origin can still confirm the object.
            Ok(false)
                if self.directory.verdict(stored.manifest().head()) == FenceVerdict::Stale =>
            {
                self.announce(key, stored.object_id()).await;
            }
            Ok(false) => {
                // The node missed a purge, or other nodes have a newer object.
                let refused = stored.manifest().head().fence_position;
                let as_old = move |head: &ObjectHead| head.fence_position <= refused;
                if let Err(error) = self.store.remove_unprotected(key, as_old).await {
                    tracing::warn!(%error, "an outdated object could not be removed");
                }
                // A pinned object stays until a hard fence removes it, and others must find it.
                if self.store.is_protected(&key, stored.object_id()) {
                    self.announce(key, stored.object_id()).await;
                }
            }
            Err(error) => {
                tracing::info!(%error, "cannot yet publish an object filled during a tier outage");
                return false;
            }
        }
        true
    }

    /// Reports everything in the store to home nodes while no super-node answers.
    async fn announce_to_home_nodes(self) {
        loop {
            self.directory.wait_until_accepted().await;
            while self.directory.reaches_tier() {
                next_tick(TIER_CHECK_INTERVAL).await;
            }
            for page in pages(&self.store, INVENTORY_PAGE) {
                let held = page.into_iter().map(|(key, object)| self.change(key, object));
                self.directory.announce_to_home_nodes(&held.collect::<Vec<_>>()).await;
                if self.directory.reaches_tier() {
                    break;
                }
                tokio::time::sleep(HOMES_PAGE_PAUSE).await;
            }
            let session = async {
                while !self.directory.reaches_tier() {
                    next_tick(TIER_CHECK_INTERVAL).await;
                }
            };
            let _ = tokio::time::timeout(HOMES_INVENTORY_INTERVAL, session).await;
        }
    }
}

//! Marks *duplicates* in a store that is filling up: objects that a node of higher rank also holds. The
//! store evicts cold duplicates first, so a full cluster keeps one copy of cold content.
//!
//! The index is queried only for objects that this node does not own. In a full cluster, most of those
//! are large, so there are few.
//!
//! Invariant: a copy stops being a duplicate as soon as its other holder is down, drains, or no longer
//! outranks this node.

use std::sync::Arc;
use std::time::Duration;

use shoal_base::clock;
use shoal_base::membership::owners::NodeRank;
use shoal_base::tasks::next_tick;
use shoal_objects::copies::{CopyGoal, CopyPlan, plan_copies};
use shoal_proto::{NodeId, RpcError};
use shoal_store::Store;
use shoal_tier::directory::Directory;
use tokio::sync::mpsc;

use super::scan::{KeyedObject, StoreScan};

/// Interval at which the store and the view are checked for changes.
const TICK: Duration = Duration::from_millis(100);
/// A search is due at once when `1 / SEARCH_BUDGET_DIVISOR` of the budget has been written.
const SEARCH_BUDGET_DIVISOR: u64 = 32;
/// Otherwise the pause after a search is this many times as long as the search took.
const PAUSE_FACTOR: u32 = 500;
/// Minimum pauses with and without new writes or members. An idle node searches too, since other
/// nodes may have copied its objects.
const BUSY_PAUSE_MIN: Duration = Duration::from_millis(500);
const IDLE_PAUSE_MIN: Duration = Duration::from_secs(10);
/// A search ends after this many duplicates, and resumes once half as many objects were evicted.
const DUPLICATES_MAX: usize = 65_536;

/// An object with the other holder that makes it a duplicate.
type Duplicate = (KeyedObject, NodeId);

struct DuplicateSearch {
    store: Arc<Store>,
    directory: Arc<Directory>,
    /// Where to resume, if the last search ended early.
    unfinished: Option<StoreScan>,
}

/// Keeps the store's list of duplicates up to date; never returns.
pub(crate) async fn mark_duplicates(store: Arc<Store>, directory: Arc<Directory>) {
    let (sender, found) = mpsc::channel(1);
    let search =
        DuplicateSearch { store: store.clone(), directory: directory.clone(), unfinished: None };
    tokio::join!(search.repeat(sender), apply_views(&store, &directory, found));
}

/// Passes each search result to the store, without the objects that are no longer duplicates in the
/// current view. A change of the view applies at once, also during a search.
async fn apply_views(
    store: &Store,
    directory: &Directory,
    mut found: mpsc::Receiver<Vec<Duplicate>>,
) {
    let mut views = directory.watch_view();
    let mut known = Vec::new();
    let mut epoch = None;
    loop {
        tokio::select! {
            Some(list) = found.recv() => (known, epoch) = (list, None),
            Ok(()) = views.changed() => {}
            else => return,
        }
        let view = directory.view();
        if epoch.replace(view.epoch) != Some(view.epoch) {
            let rank = NodeRank::new(&view);
            let me = directory.node_id();
            known.retain(|((key, _), holder)| {
                plan_copies(rank, key, me, &[*holder], CopyGoal::Once) != CopyPlan::Keep
            });
            store.set_duplicates(known.iter().map(|(object, _)| *object).collect());
        }
    }
}

impl DuplicateSearch {
    /// Searches whenever that is due, and sends each result.
    async fn repeat(mut self, results: mpsc::Sender<Vec<Duplicate>>) {
        let store = self.store.clone();
        let directory = self.directory.clone();
        let mut searched_at = clock::monotonic();
        let mut pause = Duration::ZERO;
        let mut written_bytes = 0;
        let mut evicted = 0;
        let mut epoch = directory.view().epoch;
        let budget_bytes = store.usage().budget_bytes;
        while !results.is_closed() {
            next_tick(TICK).await;
            let new_bytes = store.written_bytes() - written_bytes;
            let view = directory.view();
            let has_changed = new_bytes > 0 || epoch != view.epoch;
            let pause_min = if has_changed { BUSY_PAUSE_MIN } else { IDLE_PAUSE_MIN };
            let is_due = new_bytes >= budget_bytes / SEARCH_BUDGET_DIVISOR
                || (self.unfinished.is_some()
                    && store.evicted() - evicted >= DUPLICATES_MAX as u64 / 2)
                || clock::since(searched_at) >= pause.max(pause_min);
            if is_due
                && !store.has_spare_room(budget_bytes / 2)
                && directory.has_session_lease()
                && view.nodes_staying().nth(1).is_some()
            {
                (written_bytes, evicted, epoch) =
                    (store.written_bytes(), store.evicted(), view.epoch);
                searched_at = clock::monotonic();
                let found = self.run().await;
                pause = found
                    .as_ref()
                    .map_or(Duration::ZERO, |_| clock::since(searched_at) * PAUSE_FACTOR);
                let _ = results.send(found.unwrap_or_default()).await;
            }
        }
    }

    async fn run(&mut self) -> Result<Vec<Duplicate>, RpcError> {
        let view = self.directory.view();
        let rank = NodeRank::new(&view);
        let me = self.directory.node_id();
        let store = &self.store;
        let may_be_duplicate = |(key, object): &KeyedObject| {
            rank.find_owner(key).is_some_and(|owner| owner.id != me)
                && !store.is_protected(key, *object)
        };
        let mut scan = self.unfinished.take().unwrap_or_default();
        let mut found = Vec::new();
        while !scan.is_finished() && found.len() < DUPLICATES_MAX {
            let batch = scan.next_batch(store, may_be_duplicate).await;
            let holders = self.directory.find_other_holders(&batch).await?;
            for (object, holders) in batch.into_iter().zip(holders) {
                if let CopyPlan::Duplicate(holder) =
                    plan_copies(rank, &object.0, me, &holders, CopyGoal::Once)
                {
                    found.push((object, holder));
                }
            }
        }
        self.unfinished = (!scan.is_finished()).then_some(scan);
        Ok(found)
    }
}

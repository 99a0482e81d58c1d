//! Reports what is stored, and takes hints for the eviction policy. Nothing here opens an object.

use std::ops::Range;
use std::sync::Arc;

use shoal_proto::{ObjectId, ObjectKey};
use tokio::sync::broadcast;

use super::shared::{Store, StoreState};
use super::table::UseObserver;

/// Most keys that [`Store::list`] returns.
pub const LIST_MAX: usize = 1024;

/// The current contents of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// Used bytes of the budget: stored, being filled, or removed but still being read.
    pub bytes: u64,
    /// The budget.
    pub budget_bytes: u64,
    /// Number of stored objects.
    pub objects: usize,
    /// Most objects.
    pub objects_max: usize,
    /// Used bytes of the memory cache.
    pub memory_bytes: u64,
}

impl Store {
    /// Returns the id of the object stored under `key`. Never waits, and does not count as a use.
    pub fn locate(&self, key: &ObjectKey) -> Option<ObjectId> {
        self.shared.table.lock_key(key).entry().map(|entry| entry.object_id)
    }

    /// Returns the id of the object stored under `key`, and one bit per present chunk, least
    /// significant first; no bits if all are present. Never waits, and does not count as a use.
    pub fn holding(&self, key: &ObjectKey) -> Option<(ObjectId, Option<Vec<u8>>)> {
        self.shared.table.lock_key(key).entry().map(|entry| (entry.object_id, entry.held()))
    }

    /// Returns the length of the object stored under `key`, if all its chunks are present. Never
    /// waits, and does not count as a use.
    pub fn whole_length(&self, key: &ObjectKey) -> Option<u64> {
        let locked = self.shared.table.lock_key(key);
        locked.entry().filter(|entry| entry.held().is_none()).map(|entry| entry.length)
    }

    /// Returns the number of chunks of the object stored under `key`, and the ranges of present
    /// ones. Never waits, and does not count as a use.
    pub fn runs(&self, key: &ObjectKey) -> Option<(u32, Vec<Range<u32>>)> {
        self.shared.table.lock_key(key).entry().map(|entry| (entry.chunks, entry.runs()))
    }

    /// The current contents of the store.
    pub fn usage(&self) -> Usage {
        Usage {
            bytes: self.shared.budget.used(),
            budget_bytes: self.shared.budget.limit(),
            objects: self.shared.table.len(),
            objects_max: self.shared.objects_max,
            memory_bytes: self.shared.disk.memory.bytes(),
        }
    }

    /// Returns up to `limit` and [`LIST_MAX`] keys after `after` with their objects, in key order.
    pub fn list(&self, after: Option<ObjectKey>, limit: usize) -> Vec<(ObjectKey, ObjectId)> {
        let table = &self.shared.table;
        table.list_after(after, limit.min(LIST_MAX), |key, entry| (*key, entry.object_id))
    }

    /// Reports objects that were evicted, removed, dropped or replaced, as a whole or in part;
    /// [`Store::holding`] returns what remains. A receiver that falls behind gets an error, and
    /// must compare with [`Store::list`]. The object may have been stored again: check
    /// [`Store::locate`] before acting on a report.
    pub fn evictions(&self) -> broadcast::Receiver<(ObjectKey, ObjectId)> {
        self.shared.losses.subscribe()
    }

    /// Replaces the list of objects that other nodes keep. Those that were not used recently are evicted
    /// before all other objects.
    pub fn set_duplicates(&self, duplicates: Vec<(ObjectKey, ObjectId)>) {
        self.shared.table.set_duplicates(duplicates);
    }

    /// Sets the function that gets each use and each new key. Only the first call has an effect.
    /// The function runs under a lock of the table, so it must be quick, and must not call the store.
    pub fn observe_uses(&self, observer: UseObserver) {
        self.shared.table.observer.get_or_init(|| observer);
    }

    /// Adds to the list of [`Store::set_duplicates`].
    pub fn add_duplicate(&self, key: ObjectKey, object: ObjectId) {
        self.shared.table.add_duplicate(&key, object);
    }

    /// Records that an object cannot be borrowed. Reads then keep it as a duplicate, like a large one.
    pub fn mark_needs_disk(&self, key: &ObjectKey) {
        self.shared.table.lock_key(key).mark_needs_disk();
    }

    /// Whether an object has been used often enough to outlast new ones.
    pub fn is_popular(&self, key: &ObjectKey) -> bool {
        self.shared.table.lock_key(key).is_popular()
    }

    /// Lets an object outlast new ones, unless it is a cold duplicate.
    pub fn mark_popular(&self, key: &ObjectKey) {
        self.shared.table.lock_key(key).mark_popular();
    }

    /// Marks an object as popular. It is not evicted as a duplicate until the store has written as many
    /// further bytes as its budget.
    pub fn expect_use(&self, key: &ObjectKey) {
        self.shared.table.expect_use(key);
    }

    /// Like [`Store::expect_use`], but outlasts a restart. The next process counts the objects that were
    /// stored later as the bytes written since.
    pub async fn mark_prefetched(&self, keys: Vec<ObjectKey>) {
        keys.iter().for_each(|key| self.expect_use(key));
        let mark = move |shared: &Arc<StoreState>| {
            keys.iter().try_for_each(|key| {
                let _turn = shared.turns.wait_for([key]);
                shared
                    .disk
                    .catalog
                    .update(key, None, |catalog_row| catalog_row.is_prefetched = true)
            })
        };
        if let Err(error) = self.shared.run("store-mark", mark).await {
            tracing::debug!(%error, "a prefetch was not recorded on disk");
        }
    }

    /// A counter that grows by the size of everything that is stored.
    pub fn written_bytes(&self) -> u64 {
        self.shared.table.written_bytes()
    }

    /// Number of objects stored since the start.
    pub fn stored(&self) -> u64 {
        self.shared.metrics.stored.get()
    }

    /// Number of objects, and ends of objects, evicted since the start.
    pub fn evicted(&self) -> u64 {
        self.shared.metrics.evictions.get() + self.shared.metrics.parts_evicted.get()
    }
}

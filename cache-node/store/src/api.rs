//! Opens and closes a [`Store`], looks objects up, and passes hints to the eviction policy.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use shoal_proto::{Manifest, ObjectHead, ObjectId, ObjectKey};
use tokio::sync::{broadcast, watch};

use super::config::StoreConfig;
use super::error::Result;
use super::memory::CachedManifest;
use super::object::{Hit, StoredObject};
use super::shared::{Store, StoreState};
use super::sizing::Sizing;
use super::table::{TableEntry, UseObserver};
use super::{borrowed, charge, read, recover, room, write, write_recovery};
use crate::metrics::{ResponseSource, StoreMetrics};
use crate::tasks;

/// Most keys that [`Store::list`] returns.
pub const LIST_MAX: usize = 1024;
/// Most attempts of a lookup whose object changes meanwhile.
const LOOKUPS_MAX: usize = 4;
/// How long [`Store::close`] waits until space is freed.
const CLOSE_DEADLINE: Duration = Duration::from_secs(10);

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
    /// Opens the store, creating its directory if necessary. Deletes what an earlier process left
    /// unfinished, and the oldest objects if the budget was reduced. Reads only one record per
    /// object; all files are checked afterwards in the background.
    ///
    /// # Errors
    /// When the directory cannot be used, or another process uses it.
    pub async fn open(config: StoreConfig, metrics: StoreMetrics) -> Result<Arc<Self>> {
        Self::open_sized(config, Sizing::default(), metrics).await
    }

    /// Like [`Store::open`], with limits that depend on the machine as described by `sizing`.
    ///
    /// # Errors
    /// When the directory cannot be used, or another process uses it.
    pub async fn open_sized(
        config: StoreConfig,
        sizing: Sizing,
        metrics: StoreMetrics,
    ) -> Result<Arc<Self>> {
        let open = move || recover::open(&config, sizing, metrics);
        let (shared, scrub) = tasks::blocking("store-open", open).await??;
        let shared = Arc::new(shared);
        scrub.run(&shared);
        write_recovery::spawn_recovery(&shared);
        room::spawn_keep_free(&shared);
        Ok(Arc::new(Self { shared }))
    }

    /// Returns the object stored under `key` and counts a use. Waits for the disk only if the
    /// manifest is not in memory. A damaged object is dropped and not returned.
    pub async fn get(&self, key: &ObjectKey) -> Option<Arc<StoredObject>> {
        self.open_object(key, true).await
    }

    /// Like [`Store::get`], for further calls of a transfer that has already counted as a use.
    pub async fn get_uncounted(&self, key: &ObjectKey) -> Option<Arc<StoredObject>> {
        self.open_object(key, false).await
    }

    async fn open_object(&self, key: &ObjectKey, is_use: bool) -> Option<Arc<StoredObject>> {
        for attempt in 0..LOOKUPS_MAX {
            let Some(found) = self.shared.find_and_count(key, u8::from(is_use && attempt == 0))
            else {
                return self.find_borrowed(key);
            };
            let mut described = self.shared.find_cached_manifest(key, &found);
            if described.is_none() {
                let (key, found) = (*key, found.clone());
                let load = move |shared: &Arc<StoreState>| shared.load(&key, &found);
                let loaded = self.shared.run("store-load", load).await.inspect_err(
                    |error| tracing::warn!(%key, %error, "a stored object could not be loaded"),
                );
                described = loaded.ok()?;
            }
            if let Some(described) = described {
                return Some(StoredObject::from_lookup(Arc::clone(&self.shared), described, found));
            }
        }
        None
    }

    /// Returns an object from memory if it has one chunk, is cached with its manifest, and `wanted`
    /// accepts its head. Counts a use only in that case. Never blocks, not even other callers.
    pub fn hit(&self, key: &ObjectKey, wanted: impl FnOnce(&ObjectHead) -> bool) -> Option<Hit> {
        read(&self.shared.table).use_entry(key, 1, |entry| {
            let Some(entry) = entry else { return self.hit_borrowed(key, wanted) };
            let file = entry.absent.is_none().then_some(entry.file)?;
            let (described, body) = self.shared.disk.memory.whole(file)?;
            let source = ResponseSource::Memory;
            wanted(described.manifest.head()).then_some(Hit { described, body, source })
        })
    }

    /// Returns the id of the object stored under `key`. Never waits, and does not count as a use.
    pub fn locate(&self, key: &ObjectKey) -> Option<ObjectId> {
        read(&self.shared.table).get(key).map(|entry| entry.object_id)
    }

    /// Returns the id of the object stored under `key`, and one bit per present chunk, least
    /// significant first; no bits if all are present. Never waits, and does not count as a use.
    pub fn holding(&self, key: &ObjectKey) -> Option<(ObjectId, Option<Vec<u8>>)> {
        read(&self.shared.table).get(key).map(|entry| (entry.object_id, entry.held()))
    }

    /// Returns the length of the object stored under `key`, if all its chunks are present. Never
    /// waits, and does not count as a use.
    pub fn whole_length(&self, key: &ObjectKey) -> Option<u64> {
        let table = read(&self.shared.table);
        table.get(key).filter(|entry| entry.held().is_none()).map(|entry| entry.length)
    }

    /// Returns the number of chunks of the object stored under `key`, and the ranges of present
    /// ones. Never waits, and does not count as a use.
    pub fn runs(&self, key: &ObjectKey) -> Option<(u32, Vec<Range<u32>>)> {
        read(&self.shared.table).get(key).map(|entry| (entry.chunks, entry.runs()))
    }

    /// Replaces a stored object's headers and freshness, and thus its manifest.
    ///
    /// # Errors
    /// [`StoreError::NotFound`] if this object is no longer stored under its key;
    /// [`StoreError::NoRoom`] if there is no room for longer headers.
    pub async fn refresh(&self, manifest: Manifest) -> Result<Arc<StoredObject>> {
        let (head, length) = (manifest.head(), manifest.length());
        let more = |entry: TableEntry<'_>| {
            let charge_bytes = match entry.pieces_bytes() {
                Some(pieces_bytes) => charge::for_outline(head, length) + pieces_bytes,
                None => charge::for_object(head, length),
            };
            charge_bytes.saturating_sub(entry.bytes())
        };
        let growth_bytes = read(&self.shared.table).get(&head.key).map_or(0, more);
        let growth = self.shared.reserve(growth_bytes).await?;
        let manifest = borrowed::detach_headers(&manifest);
        let renew = move |shared: &Arc<StoreState>| {
            let described = CachedManifest::new(manifest);
            let found = shared.renew(&described, growth)?;
            Ok(StoredObject::from_lookup(Arc::clone(shared), described, found))
        };
        self.shared.run("store-refresh", renew).await
    }

    /// Stores the *mark*, a number that the caller chooses. If a later process reads this mark, all
    /// removals before this call are durable.
    ///
    /// # Errors
    /// When the disk write fails.
    pub async fn set_mark(&self, mark: u64) -> Result<()> {
        self.shared.run("store-mark", move |shared| shared.disk.catalog.set_mark(mark)).await
    }

    /// Lowers the mark to `upto` if it is higher, before further objects are stored. Must not be
    /// called concurrently with [`Store::set_mark`].
    ///
    /// # Errors
    /// When the disk write fails.
    pub async fn lower_mark(&self, upto: u64) -> Result<()> {
        self.shared.run("store-mark", move |shared| shared.disk.catalog.lower_mark(upto)).await
    }

    /// Returns the number stored by [`Store::set_mark`]; 0 if there is none.
    ///
    /// # Errors
    /// When the disk read fails.
    pub async fn mark(&self) -> Result<u64> {
        self.shared.run("store-mark", |shared| shared.disk.catalog.mark()).await
    }

    /// Why the store currently accepts no objects; `None` while it works. Stored objects stay
    /// readable either way.
    pub fn refusal(&self) -> watch::Receiver<Option<String>> {
        self.shared.disk.catalog.health.watch()
    }

    /// The current contents of the store.
    pub fn usage(&self) -> Usage {
        Usage {
            bytes: self.shared.budget.used(),
            budget_bytes: self.shared.budget.limit(),
            objects: read(&self.shared.table).len(),
            objects_max: self.shared.objects_max,
            memory_bytes: self.shared.disk.memory.bytes(),
        }
    }

    /// Returns up to `limit` and [`LIST_MAX`] keys after `after` with their objects, in key order.
    pub fn list(&self, after: Option<ObjectKey>, limit: usize) -> Vec<(ObjectKey, ObjectId)> {
        let table = read(&self.shared.table);
        let listed = table.after(after).take(limit.min(LIST_MAX));
        listed.map(|(key, entry)| (*key, entry.object_id)).collect()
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
        let mark = |(key, object)| read(&self.shared.table).mark_duplicate(&key, object);
        let mut marked: Vec<_> = duplicates.into_iter().filter_map(mark).collect();
        marked.sort_unstable();
        write(&self.shared.table).set_duplicates(&marked);
    }

    /// Sets the function that gets each use and each new key. It runs under the table's lock, so it
    /// must be quick, and must not call the store.
    pub fn observe_uses(&self, observer: UseObserver) {
        write(&self.shared.table).observer = Some(observer);
    }

    /// Adds to the list of [`Store::set_duplicates`].
    pub fn add_duplicate(&self, key: ObjectKey, object: ObjectId) {
        write(&self.shared.table).add_duplicate(&key, object);
    }

    /// Records that an object cannot be borrowed. Reads then keep it as a duplicate, like a large one.
    pub fn mark_needs_disk(&self, key: &ObjectKey) {
        read(&self.shared.table).mark_needs_disk(key);
    }

    /// Whether an object has been used often enough to outlast new ones.
    pub fn is_popular(&self, key: &ObjectKey) -> bool {
        read(&self.shared.table).is_popular(key)
    }

    /// Lets an object outlast new ones, unless it is a cold duplicate.
    pub fn mark_popular(&self, key: &ObjectKey) {
        read(&self.shared.table).mark_popular(key);
    }

    /// Marks an object as popular. It is not evicted as a duplicate until the store has written as many
    /// further bytes as its budget.
    pub fn expect_use(&self, key: &ObjectKey) {
        write(&self.shared.table).expect_use(key);
    }

    /// Like [`Store::expect_use`], but outlasts a restart. The next process counts the objects that were
    /// stored later as the bytes written since.
    pub async fn mark_prefetched(&self, keys: Vec<ObjectKey>) {
        keys.iter().for_each(|key| self.expect_use(key));
        let mark = move |shared: &Arc<StoreState>| {
            keys.iter().try_for_each(|key| {
                let _turn = shared.commit_turn();
                shared.disk.catalog.update(key, None, |record| record.is_prefetched = true)
            })
        };
        if let Err(error) = self.shared.run("store-mark", mark).await {
            tracing::debug!(%error, "a prefetch was not recorded on disk");
        }
    }

    /// A counter that grows by the size of everything that is stored.
    pub fn written_bytes(&self) -> u64 {
        read(&self.shared.table).written_bytes()
    }

    /// Number of objects stored since the start.
    pub fn stored(&self) -> u64 {
        self.shared.metrics.stored.get()
    }

    /// Number of objects, and parts of objects, evicted since the start.
    pub fn evicted(&self) -> u64 {
        self.shared.metrics.evictions.get() + self.shared.metrics.parts_evicted.get()
    }

    /// Writes everything to disk and waits until space is freed, for a graceful shutdown. Without
    /// this call, only a power failure can lose finished objects.
    pub async fn close(&self) {
        let flushed = self.shared.run("store-close", |shared| {
            shared.disk.reclaim_waiting();
            shared.disk.pack.sync().and(shared.disk.catalog.flush())
        });
        if let Err(error) = flushed.await {
            tracing::warn!(%error, "the store was not flushed");
        }
        if !self.shared.disk.background.shutdown(CLOSE_DEADLINE).await {
            tracing::warn!("the space of dropped bodies will be freed at the next start");
        }
    }
}

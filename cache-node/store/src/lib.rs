//! The local chunk store: objects on this node's disk, and their hot chunks in memory.
//!
//! ```text
//! DIR/store/LOCK                      one process at a time
//! DIR/store/catalog/                  RocksDB: records, manifests, bodies up to 8 KiB
//! DIR/store/pack                      bodies up to 64 KiB
//! DIR/store/bodies/<2 hex>/<16 hex>   larger bodies, one sparse file each
//! ```
//!
//! | file | purpose |
//! |---|---|
//! | [`partial`], [`pass_through`] | an object being filled; passing it on if the disk refuses it |
//! | [`object`], [`cached_read`] | an object in use by a reader; reads that need no waiting |
//! | [`shared`], [`removal`], [`room`] | commits, removals, evictions |
//! | [`table`], [`eviction`] | the stored objects in RAM, and the selection of victims |
//! | [`miss_curve`] | estimates the misses of smaller and larger stores |
//! | [`finish_queue`] | finishes small objects in batches |
//! | [`file_ids`] | numbers the bodies |
//! | [`bulky`] | objects that are too large for a second copy in a full cluster |
//! | [`borrowed`] | small objects that are only in memory |
//! | [`catalog`], [`bodies`], [`body`] | the data on disk |
//! | [`pack`], [`free_blocks`] | the file that small bodies share, and its unused blocks |
//! | [`database`], [`health`] | the catalog's RocksDB; recovery after a failed write |
//! | [`memory`], [`slices`] | the memory cache; limits on what readers hold of it |
//! | [`read_ahead`], [`sync_pace`], [`chunk_buffer`] | large bodies: reads in batches, syncs in the background, reused buffers |
//! | [`pages`] | chunks in memory from which the kernel sends them without a copy |
//! | [`budget`], [`sizing`] | the byte budget; its size on this machine |
//! | [`absent`], [`pieces`], [`cut`] | missing chunks of an object; adding and evicting chunks |
//! | [`record`], [`charge`] | the catalog's rows; the budget that an object needs |
//! | [`protection`], [`damage`] | objects that must not be evicted; their damaged chunks |
//! | [`recover`], [`scrub`] | opening the store; checking every file afterwards |
//! | [`full_start`] | evicting files if the disk is too full to open the catalog |
//!
//! Invariants:
//! - A chunk is readable only after it was verified: by the caller before it is written, and by the
//!   store whenever it is read from disk.
//! - An object can be found only after its data is written, and then the catalog. A killed process
//!   loses no finished object. Large and protected objects are synced first; the kernel writes small
//!   ones in groups. A power failure may lose the newest 64 MiB, and damage those small objects.
//! - Everything that objects need (bodies, manifests, records) stays within the budget, also while
//!   they are filled, or read after their removal. Only protected objects may exceed a budget that
//!   was reduced.
//! - An object is replaced in one step. Readers of the previous version continue.
//! - All work that may wait for the disk runs on the blocking pool. Lookups in memory never wait.
//! - An operation completes even if its future is dropped.
//!
//! This crate does not know the index, peers, HTTP or freshness. [`Store::set_duplicates`] names the
//! objects that other nodes keep, which are evicted first.
//!
//! An object may be present in part: only the requested chunks ([`Store::outline`]), or those that
//! remained after others were evicted. Missing chunks can be added one by one.

mod absent;
mod bodies;
mod body;
mod borrowed;
mod budget;
mod bulky;
mod cached_read;
mod catalog;
mod charge;
mod chunk_buffer;
mod cut;
mod damage;
mod database;
mod error;
pub mod eviction;
mod file_ids;
mod finish_queue;
mod free_blocks;
mod full_start;
mod health;
mod memory;
pub mod miss_curve;
mod object;
mod pack;
mod pages;
mod partial;
mod pass_through;
mod pieces;
mod protection;
mod read_ahead;
mod record;
mod recover;
mod removal;
mod room;
mod scrub;
mod shared;
mod sizing;
mod slices;
mod sync_pace;
mod table;
mod written;

#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::sync::{RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use shoal_base::{clock, metrics, tasks};
use shoal_proto::{Manifest, ObjectHead, ObjectId, ObjectKey};
use tokio::sync::{broadcast, watch};

pub use chunk_buffer::ChunkBuffer;
pub use cut::CUT_FROM_BYTES;
pub use error::{Full, Result, StoreError};
pub use object::{Hit, StoredObject};
pub use partial::{ChunkWrite, PartialObject};
pub use pass_through::ReadPosition;
pub use sizing::{BUDGET_BYTES_MIN, Sizing};
pub use slices::HELD_BYTES_MIN;
pub use slices::Slices;

use memory::CachedManifest;
use shared::StoreState;

use crate::metrics::StoreMetrics;

/// Most keys that [`Store::list`] returns.
pub const LIST_MAX: usize = 1024;
/// Budget per object, in bytes: limits the RAM that small objects need.
const BYTES_PER_OBJECT: u64 = 4096;
/// Fewest objects that any configuration allows.
pub const OBJECTS_MIN: usize = 4096;
/// Most objects that any configuration allows.
pub const OBJECTS_MAX: usize = 64 * 1024 * 1024;
/// Most RAM that an object needs besides the memory cache, in bytes: its entry, its place in the
/// queues and its share of the ghost entries.
pub const OBJECT_BYTES: usize = 640;
/// Most attempts of a lookup whose object changes meanwhile.
const LOOKUPS_MAX: usize = 4;
/// How long [`Store::close`] waits until space is freed.
const CLOSE_DEADLINE: Duration = Duration::from_secs(10);

/// The location and limits of a store.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// The node's data directory, in which the store creates its folder `store`.
    pub dir: PathBuf,
    /// Most bytes on disk, for bodies and their metadata.
    pub budget_bytes: u64,
    /// Most bytes of chunks and manifests in the memory cache.
    pub memory_bytes: u64,
    /// Most objects; each needs up to [`OBJECT_BYTES`] of RAM. RocksDB's caches and buffers need
    /// up to 64 MiB more.
    pub objects_max: usize,
    /// Objects at least this large are evicted piece by piece, in bytes; normally
    /// [`CUT_FROM_BYTES`].
    pub cut_from_bytes: u64,
}

/// The current contents of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// Used bytes of the budget: stored, being filled, or removed but still being read.
    pub bytes: u64,
    /// The budget.
    pub budget_bytes: u64,
    /// Number of stored objects.
    pub objects: usize,
    /// Used bytes of the memory cache.
    pub memory_bytes: u64,
}

/// The local store.
#[derive(Debug)]
pub struct Store {
    shared: Arc<StoreState>,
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
        health::spawn_recovery(&shared);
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
            let Some(found) = self.shared.find_or_count_miss(key, is_use && attempt == 0) else {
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
        let table = read(&self.shared.table);
        let Some(entry) = table.get(key) else { return self.hit_borrowed(key, wanted) };
        let file = entry.absent.is_none().then_some(entry.file)?;
        let memory = &self.shared.disk.memory;
        let (described, body) = memory.whole(file)?;
        if !wanted(described.manifest.head()) {
            return None;
        }
        table.on_use(key);
        memory.count_whole_use(file);
        Some(Hit { described, body, source: metrics::ResponseSource::Memory })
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
        let more = |entry: &table::TableEntry| {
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
    pub fn set_duplicates(&self, mut duplicates: Vec<(ObjectKey, ObjectId)>) {
        duplicates.sort_by_cached_key(|(key, _)| read(&self.shared.table).find_last_use(key));
        write(&self.shared.table).set_duplicates(duplicates);
    }

    /// Adds to the list of [`Store::set_duplicates`].
    pub fn add_duplicate(&self, key: ObjectKey, object: ObjectId) {
        write(&self.shared.table).add_duplicate(key, object);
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
        read(&self.shared.table).expect_use(key, 0);
    }

    /// Marks an object as popular. It is not evicted as a duplicate until the store has written as many
    /// further bytes as its budget.
    pub fn expect_use(&self, key: &ObjectKey) {
        read(&self.shared.table).expect_use(key, self.shared.budget.limit());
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

/// The number of a body, which names its file or its row in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct FileId(u64);

impl FileId {
    /// Generates a random number. Numbers must never be reused: after a power failure, the catalog
    /// may have lost the deletion of an earlier file.
    fn random() -> std::io::Result<Self> {
        clock::random_u64().map(Self)
    }

    /// Parses exactly what `Display` writes.
    fn parse(name: &str) -> Option<Self> {
        let id = u64::from_str_radix(name, 16).ok().map(Self)?;
        (id.to_string() == name).then_some(id)
    }
}

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The maximum number of objects for a configuration.
fn objects_max(config: &StoreConfig) -> usize {
    let fit = usize::try_from(config.budget_bytes / BYTES_PER_OBJECT).unwrap_or(OBJECTS_MAX);
    fit.min(config.objects_max).clamp(OBJECTS_MIN, OBJECTS_MAX)
}

/// Locks a mutex. Poisoning is ignored, since no holder panics while its data is inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn read<T>(locked: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    locked.read().unwrap_or_else(PoisonError::into_inner)
}

fn write<T>(locked: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    locked.write().unwrap_or_else(PoisonError::into_inner)
}

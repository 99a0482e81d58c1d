//! The state shared by a store's handles, and the operations that change what is stored.
//!
//! Invariants: catalog and table change together while `commit_turn` is held. The table's own lock
//! is never held during disk work, so lookups never wait for the disk.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, RwLock, Weak};

use shoal_proto::{Manifest, ObjectId, ObjectKey};
use tokio::sync::{Semaphore, broadcast, watch};

use super::absent::Absent;
use super::body::{Body, Disk};
use super::budget::{Budget, Reservation};
use super::bulky::BulkyHistory;
use super::damage::DamagedChunks;
use super::error::{Fault, Full, Result, StoreError};
use super::file_ids::FileIds;
use super::finish_queue::FinishQueue;
use super::memory::CachedManifest;
use super::record::{ObjectRecord, Slot};
use super::table::{ObjectLookup, ObjectTable, TableEntry, Victims};
use super::{lock, read, write};
use crate::metrics::StoreMetrics;
use crate::{clock, tasks};

/// Most loss reports that a slow receiver may fall behind before it misses some.
pub(super) const LOSSES_MAX: usize = 4096;
/// Most objects that are filled at the same time.
pub(super) const PARTIALS_MAX: usize = 2048;

/// The store's parts.
#[derive(Debug)]
pub(super) struct StoreState {
    pub(super) dir: PathBuf,
    pub(super) disk: Arc<Disk>,
    pub(super) budget: Arc<Budget>,
    pub(super) metrics: StoreMetrics,
    pub(super) losses: broadcast::Sender<(ObjectKey, ObjectId)>,
    pub(super) file_ids: FileIds,
    pub(super) finish_queue: FinishQueue,
    /// The bytes that the store needed at its last eviction. The disk may be full below the budget.
    pub(super) full_at_bytes: AtomicU64,
    pub(super) bulky: Mutex<BulkyHistory>,
    /// Locked after the table.
    pub(super) damaged: DamagedChunks,
    pub(super) partials: Arc<Semaphore>,
    pub(super) table: RwLock<ObjectTable>,
    pub(super) evict_turn: Arc<tokio::sync::Mutex<()>>,
    pub(super) objects_max: usize,
    pub(super) cut_from_bytes: u64,
    pub(super) keep_free_percent: u8,
    /// Set after the file system refused to free a part of a file.
    pub(super) cannot_cut: AtomicBool,
    pub(super) scrub: watch::Sender<bool>,
    pub(super) commit_turn: Mutex<()>,
    /// Bodies in use that may have a record, but no entry in the table.
    pub(super) unlisted: Mutex<Vec<Weak<Body>>>,
    /// Keeps the directory locked.
    pub(super) _lock_file: std::fs::File,
}

/// Where a body without a file goes.
struct SmallBody<'a> {
    /// The slot to which it was written.
    slot: Option<Slot>,
    /// Otherwise its bytes for the catalog, unless it is empty.
    row: Option<&'a [u8]>,
}

/// The guard of the commit lock, which is required to change catalog and table.
pub(super) type Turn<'a> = MutexGuard<'a, ()>;

impl StoreState {
    /// Whether transfers may hold several chunks each. They take at most a quarter of what readers may
    /// hold, so that they never force a reader to use slices.
    pub(super) fn has_spare_memory(&self) -> bool {
        let memory = &self.disk.memory;
        let spare_bytes = memory.limit().max(super::HELD_BYTES_MIN) / 4;
        self.disk.bodies.buffers.bytes() < memory.bytes().saturating_add(spare_bytes)
    }

    pub(super) fn commit_turn(&self) -> Turn<'_> {
        lock(&self.commit_turn)
    }

    /// Creates a body with a number of its own, for which `bytes` are reserved.
    pub(super) fn new_body(&self, bytes: u64) -> Result<Arc<Body>> {
        let issued = self.file_ids.issue();
        let id = issued.map_err(|e| StoreError::body(&self.dir, "generate a file name", e))?;
        Ok(Body::new(id, &self.disk, &self.budget, bytes))
    }

    /// Finds an object for a reader, which then uses it. Never waits for the disk.
    pub(super) fn find(&self, key: &ObjectKey) -> Option<ObjectLookup> {
        read(&self.table).get(key).map(|entry| entry.open(&self.disk, &self.budget))
    }

    /// Like [`StoreState::find`], but also counts misses that a larger store would have avoided.
    pub(super) fn find_or_count_miss(&self, key: &ObjectKey, is_use: bool) -> Option<ObjectLookup> {
        let table = read(&self.table);
        let entry = if is_use { table.on_use(key) } else { table.get(key) };
        let found = entry.map(|entry| entry.open(&self.disk, &self.budget));
        drop(table);
        if found.is_none() {
            write(&self.table).on_miss(key);
        }
        found
    }

    /// Runs `work` on the blocking pool. It completes even if the caller is cancelled.
    pub(super) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        name: &'static str,
        work: impl FnOnce(&Arc<Self>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let shared = Arc::clone(self);
        tasks::blocking(name, move || work(&shared)).await?
    }

    /// Stores a finished object: first in the catalog, then in the table. `inline` is the body if it
    /// is too small for a file, `absent` its missing chunks, if any. Takes the reservation
    /// if nothing fails. Blocks.
    pub(super) fn commit(
        &self,
        described: &Arc<CachedManifest>,
        body: &Arc<Body>,
        inline: Option<&[u8]>,
        absent: Option<Absent>,
        reservation: &mut Reservation,
    ) -> Result<()> {
        let slot = self.disk.pack.put(inline.unwrap_or_default())?;
        let row = inline.filter(|body| !body.is_empty() && slot.is_none());
        let committed =
            self.commit_record(described, body, SmallBody { slot, row }, absent, reservation);
        committed.inspect_err(|_| slot.into_iter().for_each(|slot| self.disk.pack.free(slot)))
    }

    fn commit_record(
        &self,
        described: &Arc<CachedManifest>,
        body: &Arc<Body>,
        SmallBody { slot, row }: SmallBody<'_>,
        absent: Option<Absent>,
        reservation: &mut Reservation,
    ) -> Result<()> {
        let manifest = &described.manifest;
        let key = manifest.head().key;
        let turn = self.commit_turn();
        let is_protected = self.inherits_protection(key, described.object_id, absent.is_none())?;
        self.evict_surplus(&key, &turn)?;
        let record = ObjectRecord {
            file: body.id(),
            slot,
            object_id: described.object_id,
            length: manifest.length(),
            chunks: manifest.chunk_count(),
            stored_ms: clock::unix_ms(),
            charge_bytes: reservation.bytes(),
            absent: absent.as_ref().map(Absent::bits).unwrap_or_default(),
            chunk_size: manifest.head().chunk_size,
            is_protected,
            is_prefetched: false,
        };
        let replaced = read(&self.table).get(&key).map(TableEntry::body);
        if is_protected && slot.is_some() {
            self.disk.pack.sync()?;
        }
        let put = self.disk.catalog.put(&record, manifest, row, replaced);
        // A power failure must not bring back a protected record whose body was freed.
        let put = put.and_then(|()| if is_protected { self.disk.catalog.sync() } else { Ok(()) });
        // A write that failed may have reached the log nevertheless.
        put.inspect_err(|_| self.note_unlisted([body]))?;
        body.set_slot(slot);
        let entry = TableEntry::new(&record, reservation.take(), Arc::downgrade(body));
        let mut table = write(&self.table);
        self.disk.memory.put_manifest(record.file, Arc::clone(described));
        let replaced = table.insert(key, entry);
        self.disk.memory.forget_borrowed(&key);
        self.metrics.stored.inc();
        self.metrics.objects.set(table.len() as i64);
        drop(table);
        if let Some(old) = replaced {
            if old.object_id != record.object_id {
                self.report_loss(key, old.object_id);
            }
            let (reader, reclaim) = old.into_reclaim();
            self.disk.release(reader, reclaim);
        }
        drop(turn);
        self.disk.reclaim_later();
        self.disk.sync_when_due();
        Ok(())
    }

    /// Evicts an object if the maximum number is reached, which bounds RAM and catalog.
    fn evict_surplus(&self, key: &ObjectKey, turn: &Turn<'_>) -> Result<()> {
        let mut table = write(&self.table);
        if table.len() < self.objects_max || table.get(key).is_some() {
            return Ok(());
        }
        self.note_full(0);
        let victim =
            table.take_duplicate(Victims::Any, 0).or_else(|| table.take_victim(Victims::Any, 0));
        drop(table);
        let full = Full::Objects { objects_max: self.objects_max };
        let (key, entry) = victim.ok_or_else(|| self.full(0, full))?;
        // If the catalog refuses to delete the record, recovery deletes it once writes succeed
        // again.
        drop(self.evicted(key, entry, turn));
        Ok(())
    }

    /// Counts an evicted object, which was already removed from the table, and deletes its record.
    pub(super) fn evicted(&self, key: ObjectKey, entry: TableEntry, turn: &Turn<'_>) -> Result<()> {
        self.metrics.evictions.inc();
        self.metrics.evicted_bytes.inc_by(entry.bytes());
        self.delete_records(vec![(key, entry)], turn)
    }

    /// Replaces a stored object's manifest, which needs `growth` more of the budget. Blocks.
    pub(super) fn renew(
        &self,
        described: &Arc<CachedManifest>,
        growth: Reservation,
    ) -> Result<ObjectLookup> {
        let key = described.manifest.head().key;
        let _turn = self.commit_turn();
        let stored = self.find(&key).filter(|found| found.object_id == described.object_id);
        let Some(found) = stored else { return Err(StoreError::NotFound { key }) };
        let charge_bytes = found.charge_bytes + growth.bytes();
        self.disk.catalog.update(&key, Some(&described.manifest), |record| {
            record.charge_bytes = charge_bytes;
        })?;
        found.body.grow(growth.bytes());
        let mut table = write(&self.table);
        table.renew(&key, growth);
        self.disk.memory.put_manifest(found.body.id(), Arc::clone(described));
        Ok(found)
    }

    /// Loads the manifest of a found object from the catalog; `None` if the object has changed, was
    /// removed or is damaged. Blocks.
    pub(super) fn load(
        &self,
        key: &ObjectKey,
        found: &ObjectLookup,
    ) -> Result<Option<Arc<CachedManifest>>> {
        let missing = || Fault::Damaged("its manifest is missing".to_owned());
        let stored = self.disk.catalog.manifest(key).and_then(|stored| stored.ok_or_else(missing));
        let reason = match stored.and_then(|manifest| self.cache_manifest(key, found, manifest)) {
            Ok(described) => return Ok(described),
            Err(Fault::Damaged(reason)) => reason,
            Err(Fault::Failed(error)) => return Err(error),
        };
        // A commit writes the catalog before the table, so a mismatch may just mean a newer object.
        // In that case the table has changed as well once the commit lock is acquired, and nothing
        // is removed.
        if self.drop_damaged(key, found.body.id()) {
            tracing::warn!(%key, reason, "dropped a damaged object");
        }
        Ok(None)
    }

    /// Caches the manifest that the catalog returned for a found object; `None` if the object has
    /// changed or was removed.
    pub(super) fn cache_manifest(
        &self,
        key: &ObjectKey,
        found: &ObjectLookup,
        manifest: Manifest,
    ) -> Result<Option<Arc<CachedManifest>>, Fault> {
        let described = CachedManifest::new(manifest);
        // Held until the manifest is cached, so that it cannot replace a newer one.
        let table = read(&self.table);
        if !table.get(key).is_some_and(|entry| entry.matches(found)) {
            return Ok(None);
        }
        if described.object_id != found.object_id {
            return Err(Fault::Damaged("its manifest belongs to another object".to_owned()));
        }
        self.disk.memory.put_manifest(found.body.id(), Arc::clone(&described));
        Ok(Some(described))
    }

    pub(super) fn report_loss(&self, key: ObjectKey, object_id: ObjectId) {
        // Having no subscribers is not an error.
        let _ = self.losses.send((key, object_id));
    }

    /// Stops storing new objects if `error` means that the disk refuses all writes, rather than a
    /// single object.
    pub(super) fn note_refusal(&self, error: &StoreError) {
        let refuses = match error {
            StoreError::NoRoom { cause: Full::Disk, .. } => self.check_disk(0).is_err(),
            StoreError::Catalog { .. } | StoreError::Body { .. } | StoreError::Directory { .. } => {
                true
            }
            _ => false,
        };
        if refuses {
            self.disk.catalog.health.fail(error);
        }
    }

    /// Fails while the disk refuses writes.
    pub(super) fn check_health(&self, key: ObjectKey) -> Result<()> {
        match self.disk.catalog.health.reason() {
            Some(reason) => Err(StoreError::NotStored { key, reason }),
            None => Ok(()),
        }
    }

    pub(super) fn full(&self, needed_bytes: u64, cause: Full) -> StoreError {
        StoreError::NoRoom { path: self.dir.clone(), needed_bytes, cause }
    }
}

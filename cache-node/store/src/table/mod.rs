//! The stored objects in RAM: what is needed to find, list, count and evict an object, at most
//! [`super::OBJECT_BYTES`] each. Manifests are in the memory cache instead.
//!
//! Invariants: the table has exactly the keys of the catalog, except during a change, which only
//! the holder of [`super::shared::Turn`] sees. The eviction queues contain exactly the unprotected
//! keys with their charges. This module does not access the disk, and its callers hold its lock for
//! lookups only.

mod victims;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Bound, Range};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use shoal_proto::manifest::chunk_length;
use shoal_proto::{ObjectId, ObjectKey};

use super::absent::Absent;
use super::body::{Body, Disk, Reclaim};
use super::budget::{Budget, Reservation};
use super::eviction::{Ghost, S3Fifo};
use super::record::{BodyLocation, BodyRow, ObjectRecord, Slot};
use super::{FileId, charge, lock};
use crate::metrics::StoreMetrics;
pub(super) use victims::{EvictedPart, Victim, Victims};

/// A duplicate is cold once the store has written `budget / COLD_AFTER_PART` bytes since its last use.
pub(super) const COLD_AFTER_PART: u64 = 32;

/// One stored object.
#[derive(Debug)]
pub(super) struct TableEntry {
    pub(super) object_id: ObjectId,
    pub(super) file: FileId,
    pub(super) slot: Option<Slot>,
    pub(super) length: u64,
    pub(super) chunks: u32,
    /// 0 if unknown.
    pub(super) chunk_size: u32,
    /// The missing chunks; `None` if no chunk was ever missing.
    pub(super) absent: Option<Arc<Absent>>,
    /// See [`super::protection`].
    pub(super) is_protected: bool,
    /// Its readers need it on this disk, even if it is small.
    needs_disk: AtomicBool,
    /// Incremented with every new manifest of the same object.
    generation: u32,
    reservation: Reservation,
    /// The body, if it is in use.
    reader: Mutex<Weak<Body>>,
    /// [`ObjectTable::written_bytes`] at its last use.
    used_at_bytes: AtomicU64,
}

impl TableEntry {
    pub(super) fn new(record: &ObjectRecord, reservation: Reservation, reader: Weak<Body>) -> Self {
        Self {
            object_id: record.object_id,
            file: record.file,
            slot: record.slot,
            length: record.length,
            chunks: record.chunks,
            chunk_size: record.chunk_size,
            absent: Absent::read(record.chunks, &record.absent).map(Arc::new),
            is_protected: record.is_protected,
            needs_disk: AtomicBool::new(false),
            generation: 0,
            reservation,
            reader: Mutex::new(reader),
            // `ObjectTable::new` lowers this to the end of the wait for a first use.
            used_at_bytes: AtomicU64::new(if record.is_prefetched { u64::MAX } else { 0 }),
        }
    }

    /// The catalog's name for the body.
    pub(super) fn body(&self) -> BodyRow {
        BodyRow::new(self.file, self.length, self.slot)
    }

    /// The charged bytes of the budget.
    pub(super) fn bytes(&self) -> u64 {
        self.reservation.bytes()
    }

    /// Returns the object for a reader, which then uses it; does not count a use.
    pub(super) fn open(&self, disk: &Arc<Disk>, budget: &Arc<Budget>) -> ObjectLookup {
        let mut reader = lock(&self.reader);
        let body = reader.upgrade().unwrap_or_else(|| {
            let body = Body::new(self.file, disk, budget, self.bytes());
            body.set_slot(self.slot);
            *reader = Arc::downgrade(&body);
            body
        });
        let Self { object_id, generation, .. } = *self;
        let (charge_bytes, absent) = (self.bytes(), self.absent.clone());
        ObjectLookup { body, object_id, generation, charge_bytes, absent }
    }

    /// Whether the entry is unchanged since `found` was returned, including its manifest.
    pub(super) fn matches(&self, found: &ObjectLookup) -> bool {
        self.file == found.body.id() && self.generation == found.generation
    }

    /// Whether the chunk is present.
    pub(super) fn has(&self, chunk: u32) -> bool {
        self.absent.as_ref().is_none_or(|absent| !absent.has(chunk))
    }

    /// One bit per present chunk; `None` if all are present.
    pub(super) fn held(&self) -> Option<Vec<u8>> {
        self.absent.as_ref().filter(|absent| absent.count() > 0).map(|absent| absent.held())
    }

    /// Ranges of present chunks.
    pub(super) fn runs(&self) -> Vec<Range<u32>> {
        let all = 0..self.chunks;
        self.absent.as_ref().map_or_else(|| vec![all], |absent| absent.runs(false))
    }

    /// The charge of the present chunks; `None` if no chunk was ever missing.
    pub(super) fn pieces_bytes(&self) -> Option<u64> {
        let piece = |chunk| charge::for_piece(chunk_length(self.length, self.chunk_size, chunk));
        let pieces = (0..self.chunks).filter(|chunk| self.has(*chunk)).map(piece);
        self.absent.is_some().then(|| pieces.sum())
    }

    fn is_inline(&self) -> bool {
        self.body().place == BodyLocation::Inline
    }

    fn is_held(&self) -> bool {
        lock(&self.reader).strong_count() > 0
    }

    fn on_use(&self, written_bytes: u64) {
        // Written only if it changes, since readers on all cores share the cache line.
        if self.used_at_bytes.load(Ordering::Relaxed) < written_bytes {
            self.used_at_bytes.store(written_bytes, Ordering::Relaxed);
        }
    }

    /// Returns the body if it is in use, and the release of its space.
    pub(super) fn into_reclaim(self) -> (Option<Arc<Body>>, Reclaim) {
        let (body, reader) = (self.body(), lock(&self.reader).upgrade());
        let Self { chunks, reservation, .. } = self;
        (reader, Reclaim { body, chunks, reservation, is_deleted: false })
    }
}

/// The facts about an entry that a reader needs.
#[derive(Clone, Debug)]
pub(super) struct ObjectLookup {
    pub(super) body: Arc<Body>,
    pub(super) object_id: ObjectId,
    pub(super) generation: u32,
    pub(super) charge_bytes: u64,
    pub(super) absent: Option<Arc<Absent>>,
}

/// The first eight bytes of a key, used in the eviction queues to save memory. Keys are hashes, so
/// collisions are practically impossible; if two keys collided, the later one would be evicted
/// later than it should.
type KeyPrefix = u64;

pub(super) fn key_prefix(key: &ObjectKey) -> KeyPrefix {
    let mut first = [0; size_of::<KeyPrefix>()];
    first.copy_from_slice(&key.as_bytes()[..size_of::<KeyPrefix>()]);
    KeyPrefix::from_be_bytes(first)
}

/// Entries sorted by key.
type TableEntries = BTreeMap<ObjectKey, TableEntry>;

/// All entries.
#[derive(Debug)]
pub(super) struct ObjectTable {
    entries: TableEntries,
    eviction: S3Fifo<KeyPrefix>,
    /// The evicted objects that a store with 50 percent more budget would still contain.
    departed: Ghost,
    /// The objects that a node of higher rank holds too, least recently used first.
    duplicates: VecDeque<(ObjectKey, ObjectId)>,
    /// The charges of all objects that were inserted, plus `cold_after_bytes`: the clock for duplicates.
    written_bytes: u64,
    cold_after_bytes: u64,
    /// The keys that are in no eviction queue, and the sum of their charges.
    protected: BTreeSet<ObjectKey>,
    protected_bytes: u64,
    metrics: StoreMetrics,
}

impl ObjectTable {
    /// Creates the table with objects of an earlier process, newest first.
    pub(super) fn new(
        budget_bytes: u64,
        objects_max: usize,
        metrics: StoreMetrics,
        objects: Vec<(ObjectKey, TableEntry)>,
    ) -> Self {
        let mut eviction = S3Fifo::new(budget_bytes);
        eviction.reserve(objects.len());
        let (mut protected, mut protected_bytes) = (BTreeSet::new(), 0);
        let mut newer_bytes: u64 = objects.iter().map(|(_, entry)| entry.bytes()).sum();
        for (key, entry) in objects.iter().rev() {
            newer_bytes -= entry.bytes();
            let wait_bytes = budget_bytes.saturating_sub(newer_bytes);
            entry.used_at_bytes.fetch_min(wait_bytes, Ordering::Relaxed);
            if entry.is_protected {
                protected.insert(*key);
                protected_bytes += entry.bytes();
            } else {
                eviction.on_restore(key_prefix(key), entry.bytes());
            }
        }
        let departed = Ghost::new(budget_bytes / 2, objects_max / 2);
        Self {
            entries: objects.into_iter().collect(),
            eviction,
            departed,
            duplicates: VecDeque::new(),
            written_bytes: budget_bytes / COLD_AFTER_PART,
            cold_after_bytes: budget_bytes / COLD_AFTER_PART,
            protected,
            protected_bytes,
            metrics,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn get(&self, key: &ObjectKey) -> Option<&TableEntry> {
        self.entries.get(key)
    }

    /// Counts a use of an object.
    pub(super) fn on_use(&self, key: &ObjectKey) -> Option<&TableEntry> {
        let entry = self.entries.get(key)?;
        self.eviction.on_use(&key_prefix(key));
        entry.on_use(self.written_bytes);
        Some(entry)
    }

    /// Counts a lookup of a missing object that a store with 50 percent more budget would still
    /// have, once per eviction.
    pub(super) fn on_miss(&mut self, key: &ObjectKey) {
        if let Some(bytes) = self.departed.recall(key) {
            self.metrics.ghost_hits.inc();
            self.metrics.ghost_hit_bytes.inc_by(bytes);
        }
    }

    /// Inserts an object and returns the one that it replaces.
    pub(super) fn insert(&mut self, key: ObjectKey, entry: TableEntry) -> Option<TableEntry> {
        self.written_bytes += entry.bytes();
        entry.on_use(self.written_bytes.max(self.find_last_use(&key).unwrap_or(0)));
        self.departed.recall(&key);
        if entry.is_protected {
            let replaced = self.take(&key);
            self.protected.insert(key);
            self.protected_bytes += entry.bytes();
            self.entries.insert(key, entry);
            return replaced;
        }
        self.eviction.on_insert(key_prefix(&key), entry.bytes());
        self.entries.insert(key, entry)
    }

    /// Takes an object out of the eviction queues, or returns it to them.
    pub(super) fn set_protected(&mut self, key: &ObjectKey, is_protected: bool) {
        if let Some(entry) = self.take(key) {
            self.insert(*key, TableEntry { is_protected, ..entry });
        }
    }

    pub(super) fn list_protected(&self) -> Vec<(ObjectKey, ObjectId)> {
        self.protected.iter().filter_map(|key| Some((*key, self.get(key)?.object_id))).collect()
    }

    /// The charge and the number of protected objects.
    pub(super) fn protected_usage(&self) -> (u64, usize) {
        (self.protected_bytes, self.protected.len())
    }

    /// Records that the object has a new manifest.
    pub(super) fn renew(&mut self, key: &ObjectKey, growth: Reservation) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.generation = entry.generation.wrapping_add(1);
        }
        self.grow(key, growth);
    }

    /// Records that the object has another chunk.
    pub(super) fn grow(&mut self, key: &ObjectKey, growth: Reservation) {
        if let Some(entry) = self.entries.get_mut(key) {
            let growth_bytes = growth.bytes();
            entry.reservation.merge(growth);
            self.written_bytes += growth_bytes;
            if entry.is_protected {
                self.protected_bytes += growth_bytes
            } else {
                self.eviction.on_insert(key_prefix(key), entry.bytes())
            }
        }
    }

    pub(super) fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// The value of [`ObjectTable::written_bytes`] at an object's last use.
    pub(super) fn find_last_use(&self, key: &ObjectKey) -> Option<u64> {
        Some(self.get(key)?.used_at_bytes.load(Ordering::Relaxed))
    }

    /// Keeps an object warm until the store has written another `bytes`.
    pub(super) fn expect_use(&self, key: &ObjectKey, bytes: u64) {
        if let Some(entry) = self.get(key) {
            self.eviction.mark_popular(&key_prefix(key));
            entry.on_use(self.written_bytes.saturating_add(bytes));
        }
    }

    pub(super) fn mark_needs_disk(&self, key: &ObjectKey) {
        if let Some(entry) = self.get(key) {
            entry.needs_disk.store(true, Ordering::Relaxed);
        }
    }

    pub(super) fn is_popular(&self, key: &ObjectKey) -> bool {
        self.eviction.is_popular(&key_prefix(key))
    }

    #[cfg(test)]
    pub(super) fn count_uses(&self, key: &ObjectKey) -> u8 {
        self.eviction.count_uses(&key_prefix(key))
    }

    pub(super) fn set_duplicates(&mut self, duplicates: Vec<(ObjectKey, ObjectId)>) {
        self.duplicates = duplicates.into();
    }

    /// Adds a new duplicate. It leaves the small queue, where it would cause last copies to be evicted
    /// sooner.
    pub(super) fn add_duplicate(&mut self, key: ObjectKey, object: ObjectId) {
        if let Some(bytes) = self.get(&key).filter(|it| !it.is_protected).map(TableEntry::bytes) {
            self.eviction.on_remove(&key_prefix(&key));
            self.eviction.on_restore(key_prefix(&key), bytes);
            self.duplicates.push_back((key, object));
        }
    }

    /// Removes an object.
    pub(super) fn take(&mut self, key: &ObjectKey) -> Option<TableEntry> {
        self.eviction.on_remove(&key_prefix(key));
        let entry = self.entries.remove(key)?;
        if self.protected.remove(key) {
            self.protected_bytes -= entry.bytes();
        }
        Some(entry)
    }

    /// The objects after `key`, sorted.
    pub(super) fn after(
        &self,
        key: Option<ObjectKey>,
    ) -> impl Iterator<Item = (&ObjectKey, &TableEntry)> {
        self.entries.range((key.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
    }
}

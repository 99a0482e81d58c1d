//! Reads objects of one chunk on the caller's thread, if the kernel and RocksDB have them cached.
//! Handing such a read to the blocking pool and back costs more than the read itself.
//!
//! Invariants: nothing here waits for a disk or a network. Bytes are verified as in any other read. Any
//! failure, including damage, yields `None`; the caller then reads on the blocking pool, which reports
//! errors.
//!
//! Decided: larger objects always use the blocking pool, where their chunks are hashed in parallel
//! and delay no other connection. So do bodies in the catalog, because RocksDB cannot read from the
//! page cache without the risk of waiting.

use std::sync::Arc;

use bytes::Bytes;
use rocksdb::{ReadOptions, ReadTier};
use shoal_base::metrics::ResponseSource;
use shoal_kernel::read_cached;
use shoal_proto::limits::CHUNK_BYTES_MIN;
use shoal_proto::{Manifest, ObjectHead, ObjectKey};

use super::catalog::{Catalog, decode_manifest};
use super::catalog_row::{Slot, has_own_file};
use super::database::MANIFESTS;
use super::memory::CachedManifest;
use super::object::{Hit, StoredObject};
use super::page_cache::read_cached_file;
use super::shared::StoreState;
use super::table::EntryVersion;
use super::{FileId, Store};

/// Longest body that is read on the caller's thread, in bytes; this takes about 0.1 ms.
const CACHED_READ_BYTES_MAX: u64 = CHUNK_BYTES_MIN as u64;

impl Store {
    /// Like [`Store::hit`], for a body that may have to be read from a small file or the pack in the page
    /// cache. It is read only if `wanted` accepts the head.
    pub fn hit_from_file(
        &self,
        key: &ObjectKey,
        wanted: impl FnOnce(&ObjectHead) -> bool,
    ) -> Option<Hit> {
        let shared = &self.shared;
        let (version, slot) = shared
            .table
            .lock_key(key)
            .entry()
            .filter(|it| it.absent.is_none() && shared.allows_cached_read(it.length, it.slot))
            .map(|entry| (entry.version(), entry.slot))?;
        let described = shared.find_cached_manifest(key, version)?;
        let manifest = &described.manifest;
        if !wanted(manifest.head()) {
            return None;
        }
        let (body, source) = match shared.disk.memory.chunk(version.file, 0) {
            Some(body) => (body, ResponseSource::Memory),
            None => (shared.read_small_body(version.file, slot, manifest)?, ResponseSource::Disk),
        };
        // The body was not opened. If it is still listed, its space was not reused during the read.
        let locked = shared.table.lock_key(key);
        locked.entry().filter(|entry| entry.file == version.file)?;
        locked.add_uses(1);
        if source == ResponseSource::Disk {
            // Under the key's lock, so that a removal finds the chunk in memory.
            shared.disk.memory.offer_chunk(version.file, 0, &body);
        }
        Some(Hit { described, body, source })
    }
}

impl StoredObject {
    /// Returns a chunk from the memory cache, or a small body from the page cache.
    pub(super) fn read_cached_chunk(&self, index: u32) -> Option<(Bytes, ResponseSource)> {
        let memory = &self.shared.disk.memory;
        let (file, slot) = (self.body.id(), self.body.slot());
        if let Some(chunk) = memory.chunk(file, index) {
            return Some((chunk, ResponseSource::Memory));
        }
        if !self.shared.allows_cached_read(self.manifest().length(), slot) {
            return None;
        }
        let chunk = self.shared.read_small_body(file, slot, self.manifest())?;
        memory.offer_chunk(file, index, &chunk);
        Some((chunk, ResponseSource::Disk))
    }
}

impl StoreState {
    /// Reads a body of one chunk from the page cache, and verifies it.
    fn read_small_body(
        &self,
        file: FileId,
        slot: Option<Slot>,
        manifest: &Manifest,
    ) -> Option<Bytes> {
        let disk = &self.disk;
        let length = manifest.length() as usize;
        let body = match slot.and_then(|slot| disk.pack.locate(slot)) {
            Some((pack, offset)) => read_cached(pack, offset, length),
            None => read_cached_file(&disk.bodies.path(file), 0, length),
        }?;
        disk.checksums.verify(&body, manifest.hash(0)?).then(|| disk.bodies.buffers.count(body))
    }

    /// Whether a body of this length, or in this slot, may be read on the caller's thread.
    pub(super) fn allows_cached_read(&self, length: u64, slot: Option<Slot>) -> bool {
        #[cfg(test)]
        if self.disk.bodies.faults.is_armed() {
            return false;
        }
        self.disk.bodies.supports_cached_reads
            && length <= CACHED_READ_BYTES_MAX
            && (slot.is_some() || has_own_file(length))
    }

    /// Returns the manifest of a found object from the memory cache or, if the object has one
    /// chunk, from RocksDB's memory.
    pub(super) fn find_cached_manifest(
        &self,
        key: &ObjectKey,
        version: EntryVersion,
    ) -> Option<Arc<CachedManifest>> {
        self.disk.memory.manifest(version.file).or_else(|| {
            self.table.lock_key(key).entry().filter(|entry| entry.chunks <= 1)?;
            self.cache_manifest(key, version, self.disk.catalog.read_cached_manifest(key)?).ok()?
        })
    }
}

impl Catalog {
    /// Reads a manifest from RocksDB's write buffers or block cache.
    fn read_cached_manifest(&self, key: &ObjectKey) -> Option<Manifest> {
        // The lock is held for a long time while the database is reopened.
        let guard = self.db.try_read().ok()?;
        let db = guard.as_ref()?;
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::BlockCache);
        let found = db.get_pinned_cf_opt(db.cf_handle(MANIFESTS)?, key.as_bytes(), &options);
        let bytes = found.ok()??;
        decode_manifest(&bytes).ok()
    }
}

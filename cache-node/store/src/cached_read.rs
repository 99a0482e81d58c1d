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
use shoal_proto::{Manifest, ObjectKey};

use super::FileId;
use super::catalog::{Catalog, decode_manifest};
use super::catalog_row::{Slot, has_own_file};
use super::database::MANIFESTS;
use super::memory::CachedManifest;
use super::object::StoredObject;
use super::page_cache::read_cached_file;
use super::shared::StoreState;
use super::table::EntryVersion;

/// Longest body that is read on the caller's thread, in bytes; this takes about 0.1 ms.
pub(super) const CACHED_READ_BYTES_MAX: u64 = CHUNK_BYTES_MIN as u64;

impl StoredObject {
    /// Returns a chunk from the memory cache, or a small body from the page cache.
    pub(super) fn read_cached_chunk(&self, index: u32) -> Option<(Bytes, ResponseSource)> {
        let memory = &self.shared.disk.memory;
        let (file, slot) = (self.body.id(), self.body.slot());
        if let Some(chunk) = memory.chunk(file, index) {
            return Some((chunk, ResponseSource::Memory));
        }
        let body = self.shared.read_unverified_body(file, slot, self.manifest().length())?;
        let chunk = self.shared.verify_small_body(body, self.manifest())?;
        memory.offer_chunk(file, index, &chunk);
        Some((chunk, ResponseSource::Disk))
    }
}

impl StoreState {
    /// Reads a body of one chunk from the page cache.
    pub(super) fn read_unverified_body(
        &self,
        file: FileId,
        slot: Option<Slot>,
        length: u64,
    ) -> Option<Vec<u8>> {
        if !self.allows_cached_read(length, slot) {
            return None;
        }
        match slot.and_then(|slot| self.disk.pack.locate(slot)) {
            Some((pack, offset)) => read_cached(pack, offset, length as usize),
            None => read_cached_file(&self.disk.bodies.path(file), 0, length as usize),
        }
    }

    /// Returns a body of one chunk if it matches its manifest.
    pub(super) fn verify_small_body(&self, body: Vec<u8>, manifest: &Manifest) -> Option<Bytes> {
        let disk = &self.disk;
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
    pub(super) fn read_cached_manifest(&self, key: &ObjectKey) -> Option<Manifest> {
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

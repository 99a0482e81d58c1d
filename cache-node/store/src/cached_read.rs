//! Reads objects of one chunk on the caller's thread, if the kernel and RocksDB have them cached.
//! Handing such a read to the blocking pool and back costs more than the read itself.
//!
//! Invariants: nothing here waits for a disk or a network. Bytes are verified as in any other read.
//! Every obstacle, including damage, yields `None`; the caller then reads on the blocking pool, which
//! reports errors.
//!
//! Decided: larger objects always use the blocking pool, where their chunks are hashed in parallel
//! and delay no other connection.

use std::io::IoSliceMut;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use rocksdb::{ReadOptions, ReadTier};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2, statfs};
use rustix::io::{ReadWriteFlags, preadv2};
use shoal_proto::limits::CHUNK_BYTES_MIN;
use shoal_proto::{ChunkHash, Manifest, ObjectKey};

use super::catalog::{Catalog, decode_manifest};
use super::database::MANIFESTS;
use super::memory::CachedManifest;
use super::object::StoredObject;
use super::read;
use super::record::BodyLocation;
use super::shared::StoreState;
use super::table::ObjectLookup;

/// Longest body that is read on the caller's thread, in bytes; this takes about 0.1 ms.
const CACHED_READ_BYTES_MAX: u64 = CHUNK_BYTES_MIN as u64;
/// The `f_type` of ext4, XFS and Btrfs. Others, such as NFS, may wait even to open a cached file.
const LOCAL_FILE_SYSTEMS: [u32; 3] = [0xef53, 0x5846_5342, 0x9123_683e];

/// Whether files in `dir` can be opened and read without waiting. Blocks.
pub(super) fn supports_cached_reads(dir: &Path) -> bool {
    statfs(dir).is_ok_and(|facts| LOCAL_FILE_SYSTEMS.contains(&(facts.f_type as u32)))
}

/// Reads the first `length` bytes of a file, if its path and all these bytes are cached. Needs Linux
/// 5.12.
fn read_cached_file(path: &Path, length: usize) -> Option<Vec<u8>> {
    // Updating the access time could wait for the journal.
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NOATIME;
    let file = openat2(CWD, path, flags, Mode::empty(), ResolveFlags::CACHED).ok()?;
    let mut buffer = vec![0; length];
    let count = preadv2(file, &mut [IoSliceMut::new(&mut buffer)], 0, ReadWriteFlags::NOWAIT);
    (count == Ok(length)).then_some(buffer)
}

impl StoredObject {
    /// Reads and verifies the body if it is a small file in the page cache, and caches it in memory.
    pub(super) fn read_cached_body(&self, hash: ChunkHash) -> Option<Bytes> {
        let (disk, length) = (&self.shared.disk, self.described.manifest.length());
        let is_small_file = length <= CACHED_READ_BYTES_MAX
            && BodyLocation::for_length(length) == BodyLocation::File;
        if !is_small_file || !disk.bodies.supports_cached_reads {
            return None;
        }
        #[cfg(test)]
        if disk.bodies.faults.is_armed() {
            return None;
        }
        let buffer = read_cached_file(&disk.bodies.path(self.body.id()), length as usize)?;
        if ChunkHash::from_chunk(&buffer) != hash {
            return None;
        }
        let chunk = disk.bodies.buffers.count(buffer);
        disk.memory.put_chunk(self.body.id(), 0, chunk.clone());
        Some(chunk)
    }
}

impl StoreState {
    /// Loads the manifest of a found object if RocksDB has it in memory, and the object has one chunk.
    pub(super) fn load_cached(
        &self,
        key: &ObjectKey,
        found: &ObjectLookup,
    ) -> Option<Arc<CachedManifest>> {
        read(&self.table).get(key).filter(|entry| entry.chunks <= 1)?;
        let described = CachedManifest::new(self.disk.catalog.read_cached_manifest(key)?);
        // Held until the manifest is cached, so that it cannot replace a newer one.
        let table = read(&self.table);
        if !table.get(key)?.matches(found) || described.object_id != found.object_id {
            return None;
        }
        self.disk.memory.put_manifest(found.body.id(), Arc::clone(&described));
        Some(described)
    }
}

impl Catalog {
    /// Reads a manifest from RocksDB's write buffers or block cache.
    fn read_cached_manifest(&self, key: &ObjectKey) -> Option<Manifest> {
        // The lock is taken for long while the database is reopened.
        let guard = self.db.try_read().ok()?;
        let db = guard.as_ref()?;
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::BlockCache);
        let found = db.get_pinned_cf_opt(db.cf_handle(MANIFESTS)?, key.as_bytes(), &options);
        let bytes = found.ok()??;
        decode_manifest(&bytes).ok()
    }
}

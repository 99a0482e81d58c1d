//! Hits for objects of one chunk that are not whole in memory. Such a lookup takes what the kernel and
//! RocksDB have cached. If that is not enough, it leaves a [`FileRead`], which gets the manifest and the
//! body in one call of the blocking pool. The caller then repeats the lookup.
//!
//! Invariants: a [`FileRead`] answers only while the table lists the version that it has read. Any
//! failure, including damage, yields no hit; [`Store::get`] then reports errors.
//!
//! Decided: a body may be read before a manifest that is not in memory, although the head may then turn out
//! to be unwanted. If the body needs the disk, RocksDB is thus searched once instead of twice.

use std::sync::Arc;

use bytes::Bytes;
use shoal_base::metrics::ResponseSource;
use shoal_proto::{Manifest, ObjectHead, ObjectKey};

use super::Store;
use super::cached_read::CACHED_READ_BYTES_MAX;
use super::catalog_row::Slot;
use super::memory::CachedManifest;
use super::object::Hit;
use super::shared::StoreState;
use super::table::EntryVersion;

/// A manifest, and whether it comes from the memory cache or from the catalog.
type SourcedManifest = (Arc<CachedManifest>, ResponseSource);

/// What a lookup has read of a small object so far.
#[derive(Debug)]
pub struct FileRead {
    key: ObjectKey,
    version: EntryVersion,
    slot: Option<Slot>,
    length: u64,
    described: Option<SourcedManifest>,
    /// Always verified.
    body: Option<(Bytes, ResponseSource)>,
}

impl FileRead {
    /// The length of the body.
    pub fn length(&self) -> u64 {
        self.length
    }

    fn head(&self) -> Option<&ObjectHead> {
        self.described.as_ref().map(|(described, _)| described.manifest.head())
    }
}

impl Store {
    /// Like [`Store::hit`], for an object that may have to be read. `wanted` gets its head. If that
    /// is not in memory, it first gets `None`, and decides whether the body is read ahead. Never waits.
    ///
    /// If only the disk can answer, `read` is set: pass it to [`Store::finish_read`], and call again
    /// with the result.
    pub fn hit_from_file(
        &self,
        key: &ObjectKey,
        read: &mut Option<FileRead>,
        mut wanted: impl FnMut(Option<&ObjectHead>) -> bool,
    ) -> Option<Hit> {
        let shared = &self.shared;
        let mut found = match read.take_if(|finished| finished.key == *key) {
            Some(finished) => finished,
            None => shared.find_small_object(key)?,
        };
        if found.described.is_none() && !wanted(None) {
            found.described = Some(shared.read_cached_manifest(&found)?);
        }
        let mut accepts = |read: &FileRead| read.head().is_none_or(|head| wanted(Some(head)));
        let is_head_known = found.described.is_some();
        let is_wanted = accepts(&found) && {
            shared.read_without_waiting(&mut found);
            is_head_known || accepts(&found)
        };
        match (&found.described, &found.body) {
            _ if !is_wanted => shared.keep_unwanted(&found),
            (Some(_), Some(_)) => return shared.use_read(found),
            _ => *read = Some(found),
        }
        None
    }

    /// Reads what [`Store::hit_from_file`] would have had to wait for; `None` if the object has changed,
    /// or cannot be read.
    pub async fn finish_read(&self, read: FileRead) -> Option<FileRead> {
        let finish = move |shared: &Arc<StoreState>| Ok(shared.read_blocking(read));
        self.shared.run("store-hit", finish).await.ok()?
    }
}

impl StoreState {
    /// Finds an object that is small enough, with what the memory cache has of it.
    fn find_small_object(&self, key: &ObjectKey) -> Option<FileRead> {
        let (version, slot, length) = self
            .table
            .lock_key(key)
            .entry()
            .filter(|it| it.absent.is_none() && (1..=CACHED_READ_BYTES_MAX).contains(&it.length))
            .map(|entry| (entry.version(), entry.slot, entry.length))?;
        let described = self.disk.memory.manifest(version.file);
        let described = described.map(|it| (it, ResponseSource::Memory));
        Some(FileRead { key: *key, version, slot, length, described, body: None })
    }

    /// Adds what the memory cache, the page cache and RocksDB's memory have.
    fn read_without_waiting(&self, read: &mut FileRead) {
        let file = read.version.file;
        if read.body.is_none() {
            read.body = self.disk.memory.chunk(file, 0).map(|it| (it, ResponseSource::Memory));
        }
        let mut unverified = None;
        if read.body.is_none() {
            unverified = self.read_unverified_body(file, read.slot, read.length);
            if unverified.is_none() {
                return;
            }
        }
        if read.described.is_none() {
            read.described = self.read_cached_manifest(read);
        }
        if let (Some(body), Some((described, _))) = (unverified, &read.described) {
            let verified = self.verify_small_body(body, &described.manifest);
            read.body = verified.map(|it| (it, ResponseSource::Disk));
        }
    }

    fn read_cached_manifest(&self, read: &FileRead) -> Option<SourcedManifest> {
        describe(self.disk.catalog.read_cached_manifest(&read.key)?, read.version)
    }

    fn read_blocking(&self, mut read: FileRead) -> Option<FileRead> {
        let found = self.find(&read.key).filter(|found| found.version == read.version)?;
        if read.described.is_none() {
            let manifest = self.disk.catalog.manifest(&read.key).ok()??;
            read.described = describe(manifest, read.version);
        }
        let manifest = &read.described.as_ref()?.0.manifest;
        if read.body.is_none() {
            let body = found.body.read_uncached(0, manifest.chunk_length(0), manifest.hash(0)?);
            read.body = Some((body.ok()?, ResponseSource::Disk));
        }
        Some(read)
    }

    /// Counts a use, and offers what was read to the memory cache.
    fn use_read(&self, read: FileRead) -> Option<Hit> {
        let ((described, head_source), (body, source)) = read.described.zip(read.body)?;
        let (memory, file) = (&self.disk.memory, read.version.file);
        // The body may not have been opened. If it is still listed, its space was not reused during the
        // read. The lock is held to the end, so that a removal or a refresh finds what is cached here.
        let locked = self.table.lock_key(&read.key);
        locked.entry().filter(|entry| entry.version() == read.version)?;
        locked.add_uses(1);
        let is_body_cached = if source == ResponseSource::Memory {
            true
        } else if self.allows_cached_read(read.length, read.slot) {
            memory.offer_chunk(file, 0, &body)
        } else {
            memory.put_chunk(file, 0, body.clone());
            true
        };
        if head_source == ResponseSource::Disk {
            memory.offer_manifest(file, &described, is_body_cached, self.table.len());
        }
        Some(Hit { described, body, source })
    }

    /// Caches a manifest that was read in vain, since the caller will open its object next.
    fn keep_unwanted(&self, read: &FileRead) {
        let Some((described, ResponseSource::Disk)) = &read.described else { return };
        let locked = self.table.lock_key(&read.key);
        if locked.entry().is_some_and(|entry| entry.version() == read.version) {
            self.disk.memory.put_manifest(read.version.file, Arc::clone(described));
        }
    }
}

/// `None` if the catalog's manifest is not that of this version.
fn describe(manifest: Manifest, version: EntryVersion) -> Option<SourcedManifest> {
    let described = CachedManifest::new(manifest);
    (described.object_id == version.object_id).then_some((described, ResponseSource::Disk))
}

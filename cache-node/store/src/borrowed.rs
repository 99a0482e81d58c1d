//! *Borrowed* objects: small objects that this node has only in memory, because another node has them on
//! disk. They compete with chunks for the memory cache, so only popular ones stay.
//!
//! Invariants: lookups and removals by key treat them like other objects. Lists, holdings and the
//! budget do not include them. A key is never borrowed while the disk has it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use shoal_base::metrics::ResponseSource;
use shoal_proto::limits::SMALL_OBJECT_BYTES_MAX;
use shoal_proto::{Manifest, ObjectHead, ObjectKey, Refresh};

use super::body::Body;
use super::memory::{BorrowedObject, CachedManifest, REPORTED_USES_MAX, copy_header_values};
use super::shared::StoreState;
use super::{FileId, Hit, Result, Store, StoredObject};

impl StoreState {
    /// Offers an object to the memory cache, and opens it.
    pub(super) fn keep_borrowed(
        self: &Arc<Self>,
        manifest: Manifest,
        chunks: Arc<[Bytes]>,
    ) -> Arc<StoredObject> {
        let object = BorrowedObject {
            described: CachedManifest::new(manifest),
            chunks,
            uses: Arc::default(),
        };
        let locked = self.table.lock_key(&object.head().key);
        if locked.entry().is_none() {
            self.disk.memory.put_borrowed(object.clone());
        }
        drop(locked);
        self.open_borrowed(object)
    }

    fn open_borrowed(self: &Arc<Self>, object: BorrowedObject) -> Arc<StoredObject> {
        Arc::new(StoredObject {
            shared: Arc::clone(self),
            described: object.described,
            // Never read: the chunks are in memory.
            body: Body::new(FileId(0), &self.disk, &self.budget, 0),
            absent: None,
            borrowed: Some(object.chunks),
        })
    }

    /// Copies a chunk out of a larger buffer, and counts it while readers hold it.
    pub(super) fn copy_counted(&self, chunk: &[u8]) -> Bytes {
        self.disk.bodies.buffers.count(chunk.to_vec())
    }
}

/// Copies a manifest, so that its headers do not keep a larger buffer alive.
pub(super) fn detach_headers(manifest: &Manifest) -> Manifest {
    let ObjectHead { mut headers, freshness, fence_position, labels, .. } = manifest.head().clone();
    copy_header_values(&mut headers);
    manifest.refreshed(Refresh { headers, freshness, fence_position, labels })
}

impl Store {
    /// Whether an object that another node keeps should stay off this node's disk. If the disk has
    /// spare room, the object is stored when it is too large for the memory cache, or is requested
    /// again after its eviction from memory.
    pub fn should_borrow(&self, head: &ObjectHead) -> bool {
        let Some(length) = head.length.filter(|it| *it <= SMALL_OBJECT_BYTES_MAX) else {
            return false;
        };
        let memory = &self.shared.disk.memory;
        let earns_room = self.has_spare_room(length)
            && (length >= memory.limit() || memory.was_borrowed(&head.key));
        !earns_room && self.locate(&head.key).is_none() && self.shared.memory_level().has_spare()
    }

    /// Keeps an object in memory only. The caller must have verified all its `chunks`.
    pub(crate) fn borrow_whole(&self, manifest: &Manifest, chunks: &[Bytes]) -> Arc<StoredObject> {
        let chunks = chunks.iter().map(|chunk| self.shared.copy_counted(chunk)).collect();
        self.shared.keep_borrowed(detach_headers(manifest), chunks)
    }

    /// The keys of all borrowed objects, with their uses since the last call.
    pub fn take_borrowed_uses(&self) -> Vec<(ObjectKey, u8)> {
        let borrowed = self.shared.disk.memory.list_borrowed();
        borrowed.iter().map(|it| (it.head().key, it.uses.swap(0, Ordering::Relaxed))).collect()
    }

    /// Counts the uses of a copy that another node has borrowed; false if the disk lacks the object.
    pub fn add_uses(&self, key: &ObjectKey, count: u32) -> bool {
        let count = count.min(REPORTED_USES_MAX.into()) as u8;
        self.shared.table.lock_key(key).add_uses(count)
    }

    /// Whether the key's object is borrowed. Does not count as a use.
    pub fn has_borrowed(&self, key: &ObjectKey) -> bool {
        self.shared.disk.memory.has_borrowed(key)
    }

    /// Drops the key's object if it is borrowed.
    pub fn forget_borrowed(&self, key: &ObjectKey) {
        self.shared.disk.memory.forget_borrowed(key);
    }

    /// Drops all borrowed objects whose heads `which` accepts.
    ///
    /// # Errors
    /// When the node stops meanwhile.
    pub async fn forget_borrowed_where(
        &self,
        which: impl Fn(&ObjectHead) -> bool + Send + 'static,
    ) -> Result<()> {
        let forget = move |shared: &Arc<StoreState>| {
            let memory = &shared.disk.memory;
            for object in memory.list_borrowed().iter().filter(|it| which(it.head())) {
                memory.forget_borrowed(&object.head().key);
            }
            Ok(())
        };
        self.shared.run("store-remove", forget).await
    }

    pub(super) fn find_borrowed(&self, key: &ObjectKey, is_use: bool) -> Option<Arc<StoredObject>> {
        let object = self.shared.disk.memory.borrowed(key)?;
        Some(self.shared.open_borrowed(if is_use { object.count_use() } else { object }))
    }

    pub(super) fn hit_borrowed(
        &self,
        key: &ObjectKey,
        wanted: impl FnOnce(&ObjectHead) -> bool,
    ) -> Option<Hit> {
        let BorrowedObject { described, chunks, .. } =
            self.shared.disk.memory.borrowed(key)?.count_use();
        let [body] = &chunks[..] else { return None };
        wanted(described.manifest.head()).then(|| Hit {
            described,
            body: body.clone(),
            source: ResponseSource::Memory,
        })
    }
}

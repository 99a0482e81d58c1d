//! The manifests and the borrowed objects in the memory cache.

use std::any::Any;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use shoal_proto::{Header, Manifest, ObjectHead, ObjectId};

/// Overhead of a header besides its text, including its share of the derived data in [`Note`], in
/// bytes.
const HEADER_BYTES: u64 = 320;

/// Data that a server derives from a manifest once, such as prepared headers.
type Note = Box<dyn Any + Send + Sync>;

/// A manifest with its ids, which are expensive to compute.
pub(crate) struct CachedManifest {
    pub(crate) manifest: Arc<Manifest>,
    pub(crate) object_id: ObjectId,
    pub(crate) note: OnceLock<Note>,
}

impl std::fmt::Debug for CachedManifest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CachedManifest").field("object_id", &self.object_id).finish_non_exhaustive()
    }
}

impl CachedManifest {
    /// Computes the ids, which takes about a millisecond for large objects.
    pub(crate) fn new(manifest: Manifest) -> Arc<Self> {
        if manifest.chunk_count() > 1 {
            // The manifest remembers this id. A request that needs it must not hash a long manifest.
            manifest.id();
        }
        let object_id = manifest.object_id();
        let note = OnceLock::new();
        Arc::new(Self { manifest: Arc::new(manifest), object_id, note })
    }

    pub(super) fn bytes(&self) -> u64 {
        let headers = &self.manifest.head().headers;
        let text = |h: &Header| (h.name.len() + h.value.len()) as u64 + HEADER_BYTES;
        size_of::<Manifest>() as u64
            + size_of_val(self.manifest.hashes()) as u64
            + size_of_val(&self.manifest.head().labels.hashes[..]) as u64
            + headers.iter().map(text).sum::<u64>()
    }
}

/// Gives each value its own allocation. A value from another node is a slice of the buffer that
/// received its message, and a cached manifest would keep that whole buffer without being charged.
pub(crate) fn copy_header_values(headers: &mut [Header]) {
    for header in headers {
        header.value = Bytes::copy_from_slice(&header.value);
    }
}

/// Cap on the uses per report. This many make an object popular at its owner.
pub(crate) const REPORTED_USES_MAX: u8 = 2;

/// A borrowed object with all its chunks.
#[derive(Clone, Debug)]
pub(crate) struct BorrowedObject {
    pub(crate) described: Arc<CachedManifest>,
    pub(crate) chunks: Arc<[Bytes]>,
    /// Hits since the last report to the owner.
    pub(crate) uses: Arc<AtomicU8>,
}

impl BorrowedObject {
    pub(crate) fn count_use(self) -> Self {
        // Written only if it changes, since readers on all cores share the cache line.
        let uses = self.uses.load(Ordering::Relaxed);
        if uses < REPORTED_USES_MAX {
            self.uses.store(uses + 1, Ordering::Relaxed);
        }
        self
    }

    pub(crate) fn head(&self) -> &ObjectHead {
        self.described.manifest.head()
    }
}

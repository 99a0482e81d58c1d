//! The stored bodies that are in use. Few are, so the table's rows have no room for this.
//!
//! Invariant: all readers of a file share one [`Body`].

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use foldhash::fast::RandomState;

use crate::body::Body;
use crate::{FileId, lock};

/// Number of locks, so that readers of different objects rarely share one.
const SHARDS: usize = 32;

type BodiesByFile = HashMap<FileId, Weak<Body>, RandomState>;

/// Aligned to a cache line of its own.
#[derive(Debug, Default)]
#[repr(align(64))]
struct BodyShard(Mutex<BodiesByFile>);

/// The bodies in use, and some that were in use recently.
#[derive(Debug, Default)]
pub(super) struct OpenBodies(Box<[BodyShard; SHARDS]>);

impl OpenBodies {
    /// Returns the file's body, which `create` makes if it is not in use.
    pub(super) fn open(&self, file: FileId, create: impl FnOnce() -> Arc<Body>) -> Arc<Body> {
        let mut bodies = self.lock_shard(file);
        if let Some(body) = bodies.get(&file).and_then(Weak::upgrade) {
            return body;
        }
        // The map thus grows only with the bodies in use.
        if bodies.len() == bodies.capacity() {
            bodies.retain(|_, body| body.strong_count() > 0);
        }
        let body = create();
        bodies.insert(file, Arc::downgrade(&body));
        body
    }

    pub(super) fn is_held(&self, file: FileId) -> bool {
        self.lock_shard(file).get(&file).is_some_and(|body| body.strong_count() > 0)
    }

    /// Forgets a file, and returns its body if it is in use.
    pub(super) fn remove(&self, file: FileId) -> Option<Arc<Body>> {
        self.lock_shard(file).remove(&file)?.upgrade()
    }

    fn lock_shard(&self, file: FileId) -> MutexGuard<'_, BodiesByFile> {
        lock(&self.0[file.0 as usize % SHARDS].0)
    }
}

//! The stored bodies that are in use. Few are, so the table's rows have no room for this.
//!
//! Invariant: all readers of a file share one [`Body`].

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};

use foldhash::fast::RandomState;

use crate::body::Body;
use crate::{FileId, lock};

/// The bodies of one shard that are in use, and some that were in use recently.
#[derive(Debug, Default)]
pub(super) struct OpenBodies(Mutex<HashMap<FileId, Weak<Body>, RandomState>>);

impl OpenBodies {
    /// Returns the file's body, which `create` makes if it is not in use.
    pub(super) fn open(&self, file: FileId, create: impl FnOnce() -> Arc<Body>) -> Arc<Body> {
        let mut bodies = lock(&self.0);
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
        lock(&self.0).get(&file).is_some_and(|body| body.strong_count() > 0)
    }

    /// Forgets a file, and returns its body if it is in use.
    pub(super) fn remove(&self, file: FileId) -> Option<Arc<Body>> {
        lock(&self.0).remove(&file)?.upgrade()
    }
}

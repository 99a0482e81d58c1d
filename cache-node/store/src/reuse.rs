//! Reports the next request for an object, so that the caller can defer work that only reused
//! objects need.
//!
//! Invariants: a watched object is reported once. While the list of reports is full, an object
//! stays watched, and a later request reports it. Watches end with the object's entry, and with the
//! process.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use shoal_proto::{ObjectId, ObjectKey};

use super::{Store, lock, read};

/// Most reports that wait for [`Store::take_reused`].
const REUSED_MAX: usize = 4_096;

/// The watched objects that were requested.
#[derive(Debug, Default)]
pub(super) struct ReusedObjects(Mutex<Vec<(ObjectKey, ObjectId)>>);

impl ReusedObjects {
    /// Reports a requested object if it is watched.
    pub(super) fn record(&self, is_watched: &AtomicBool, key: &ObjectKey, object: &ObjectId) {
        if !is_watched.load(Ordering::Relaxed) {
            return;
        }
        let mut reused = lock(&self.0);
        if reused.len() < REUSED_MAX && is_watched.swap(false, Ordering::Relaxed) {
            reused.push((*key, *object));
        }
    }
}

impl Store {
    /// Makes [`Store::take_reused`] return this object after its next request. Does nothing if the
    /// object is not stored.
    pub fn watch_reuse(&self, key: &ObjectKey, object: ObjectId) {
        let table = read(&self.shared.table);
        if let Some(entry) = table.get(key).filter(|entry| entry.object_id == object) {
            entry.is_watched.store(true, Ordering::Relaxed);
        }
    }

    /// Takes the watched objects that were requested since the last call.
    pub fn take_reused(&self) -> Vec<(ObjectKey, ObjectId)> {
        std::mem::take(&mut *lock(&self.shared.reused.0))
    }
}

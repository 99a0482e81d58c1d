//! Protects objects from eviction, and verifies them on disk.
//!
//! Invariants: a protected object is whole. It is never evicted, trimmed, or replaced by another
//! version: not when the budget or the disk is full, nor at a start with a smaller budget. Only a
//! removal, or damage that cannot be [mended](super::damage), deletes it and ends its protection.
//! The flag is part of the object's row; earlier releases ignore it.

use std::sync::Arc;

use shoal_proto::{ObjectHead, ObjectId, ObjectKey};

use super::catalog_row::BodyLocation;
use super::error::{Fault, Result};
use super::shared::StoreState;
use super::{Store, StoredObject};

impl Store {
    /// Protects objects. Returns for each whether it is protected now: false if it is not stored,
    /// or lacks chunks.
    ///
    /// # Errors
    /// When the disk write fails; some objects may have been protected.
    pub async fn protect(&self, objects: Vec<(ObjectKey, ObjectId)>) -> Result<Vec<bool>> {
        let protect = move |shared: &Arc<StoreState>| {
            objects.iter().try_for_each(|(key, _)| shared.sync_file(key))?;
            let set = |(key, object): &(_, _)| shared.set_protected(key, *object, true);
            let protected = objects.iter().map(set).collect::<Result<Vec<_>>>()?;
            shared.disk.pack.sync()?;
            // Other nodes release their copies once this node confirms its copy.
            shared.disk.catalog.sync()?;
            Ok(protected)
        };
        self.shared.run("store-protect", protect).await
    }

    /// Makes objects evictable again.
    ///
    /// # Errors
    /// When the disk write fails. The objects are evictable nevertheless, so that a full disk can
    /// be freed, but the next process may find them protected.
    pub async fn unprotect(&self, objects: Vec<(ObjectKey, ObjectId)>) -> Result<()> {
        let unprotect = move |shared: &Arc<StoreState>| {
            let mut result = Ok(());
            for (key, object) in &objects {
                result = result.and(shared.set_protected(key, *object, false).map(drop));
            }
            result
        };
        self.shared.run("store-protect", unprotect).await
    }

    /// Whether this version of the key is stored and protected. Never waits.
    pub fn is_protected(&self, key: &ObjectKey, object: ObjectId) -> bool {
        let locked = self.shared.table.lock_key(key);
        locked.entry().is_some_and(|entry| entry.is_protected && entry.object_id == object)
    }

    /// Removes the object under `key` if it is not protected and `which` accepts its head. Returns
    /// whether it was removed.
    ///
    /// # Errors
    /// When the disk write fails.
    pub async fn remove_unprotected(
        &self,
        key: ObjectKey,
        which: impl Fn(&ObjectHead) -> bool + Send + 'static,
    ) -> Result<bool> {
        let shared = Arc::clone(&self.shared);
        let is_removable = move |head: &ObjectHead| {
            let is_protected =
                shared.table.lock_key(&key).entry().is_some_and(|it| it.is_protected);
            !is_protected && which(head)
        };
        Ok(self.remove_where(vec![key], is_removable).await? > 0)
    }

    /// All protected objects, in key order.
    pub fn list_protected(&self) -> Vec<(ObjectKey, ObjectId)> {
        self.shared.table.list_protected()
    }

    /// The bytes of the budget that protected objects use, and their number.
    pub fn protected_usage(&self) -> (u64, usize) {
        self.shared.table.protected_usage()
    }

    /// The most objects that the store holds.
    pub fn objects_max(&self) -> usize {
        self.shared.objects_max
    }

    /// Reads an object's chunks from disk, bypassing the memory cache and the page cache, and
    /// checks their hashes. A body in the catalog may come from RocksDB's caches. Damage is handled
    /// as for any reader. Returns the number of intact bytes read. Does not count as a use.
    pub async fn verify(&self, key: &ObjectKey) -> u64 {
        let wanted = *key;
        let open = move |shared: &Arc<StoreState>| shared.open_uncounted(&wanted);
        let Ok(Some(object)) = self.shared.run("store-verify", open).await else { return 0 };
        let mut verified_bytes = 0;
        for index in object.held().into_iter().flatten() {
            let object = Arc::clone(&object);
            let Some(hash) = object.manifest().hash(index) else { break };
            let length = object.manifest().chunk_length(index);
            let verify = move |_: &Arc<StoreState>| {
                if index == 0 {
                    object.body.drop_cached_pages();
                }
                let read = object.body.read_uncached(object.offset(index), length, hash);
                if let Err(Fault::Damaged(reason)) = &read {
                    object.note_damage(index, reason);
                }
                Ok(read.is_ok())
            };
            if self.shared.run("store-verify", verify).await.unwrap_or(false) {
                verified_bytes += u64::from(length);
            } else if !self.is_damaged(key) {
                break;
            }
        }
        verified_bytes
    }
}

impl StoreState {
    /// Syncs an object's file, since fills of small objects do not sync it. Blocks.
    fn sync_file(&self, key: &ObjectKey) -> Result<()> {
        let found = self
            .table
            .lock_key(key)
            .entry()
            .filter(|entry| !entry.is_protected && entry.body().place == BodyLocation::File)
            .map(|entry| entry.open(&self.disk, &self.budget));
        found.map_or(Ok(()), |found| found.body.file.sync())
    }

    /// Opens an object with the manifest from disk, without counting a use. Blocks.
    fn open_uncounted(self: &Arc<Self>, key: &ObjectKey) -> Result<Option<Arc<StoredObject>>> {
        let found =
            self.table.lock_key(key).entry().map(|entry| entry.open(&self.disk, &self.budget));
        let Some(found) = found else { return Ok(None) };
        let described = self.load(key, &found)?;
        Ok(described.map(|described| StoredObject::from_lookup(Arc::clone(self), described, found)))
    }

    /// Changes an object's protection; false if it is not stored whole. Blocks.
    fn set_protected(&self, key: &ObjectKey, object: ObjectId, is_protected: bool) -> Result<bool> {
        let _turn = self.turns.wait_for([key]);
        let was_protected = self
            .table
            .lock_key(key)
            .entry()
            .filter(|entry| entry.object_id == object && entry.held().is_none())
            .map(|entry| entry.is_protected);
        if was_protected != Some(!is_protected) {
            return Ok(was_protected.is_some());
        }
        let written = self.disk.catalog.update(key, None, |it| it.is_protected = is_protected);
        if written.is_ok() || !is_protected {
            self.table.set_protected(key, is_protected);
        }
        written.map(|()| true)
    }
}

//! Stores finished objects and new manifests, and loads manifests.
//!
//! Invariant: the catalog changes before the table, and both during the key's turn.

use std::sync::Arc;

use shoal_base::clock;
use shoal_proto::{Manifest, ObjectId, ObjectKey};

use super::absent::Absent;
use super::body::Body;
use super::budget::Reservation;
use super::catalog_row::{CatalogRow, Slot};
use super::error::{Fault, Result, StoreError};
use super::expiry::find_useless_at_s;
use super::memory::CachedManifest;
use super::shared::StoreState;
use super::table::{EntryVersion, ObjectLookup};

/// Where a body without a file goes.
struct SmallBody<'a> {
    /// The slot to which it was written.
    slot: Option<Slot>,
    /// Otherwise its bytes for the catalog, unless it is empty.
    row: Option<&'a [u8]>,
}

impl StoreState {
    /// Stores a finished object: first in the catalog, then in the table. `inline` is the body if it
    /// is too small for a file, `absent` its missing chunks, if any. Takes the reservation
    /// if nothing fails. Blocks.
    pub(super) fn commit(
        &self,
        described: &Arc<CachedManifest>,
        body: &Arc<Body>,
        inline: Option<&[u8]>,
        absent: Option<Absent>,
        reservation: &mut Reservation,
    ) -> Result<()> {
        let slot = self.disk.pack.put(inline.unwrap_or_default())?;
        let row = inline.filter(|body| !body.is_empty() && slot.is_none());
        let committed =
            self.commit_row(described, body, SmallBody { slot, row }, absent, reservation);
        committed.inspect_err(|_| slot.into_iter().for_each(|slot| self.disk.pack.free(slot)))
    }

    fn commit_row(
        &self,
        described: &Arc<CachedManifest>,
        body: &Arc<Body>,
        SmallBody { slot, row }: SmallBody<'_>,
        absent: Option<Absent>,
        reservation: &mut Reservation,
    ) -> Result<()> {
        let manifest = &described.manifest;
        let key = manifest.head().key;
        let (turn, claim) = self.claim_row(&key)?;
        let is_protected = self.inherits_protection(key, described.object_id, absent.is_none())?;
        let catalog_row = CatalogRow {
            file: body.id(),
            slot,
            object_id: described.object_id,
            length: manifest.length(),
            chunks: manifest.chunk_count(),
            stored_ms: clock::unix_ms(),
            charge_bytes: reservation.bytes(),
            absent: absent.as_ref().map(Absent::bits).unwrap_or_default(),
            chunk_size: manifest.head().chunk_size,
            is_protected,
            is_prefetched: false,
            useless_at_s: find_useless_at_s(manifest.head()),
        };
        let replaced = self.table.lock_key(&key).entry().map(|entry| entry.body());
        if is_protected && slot.is_some() {
            self.disk.pack.sync()?;
        }
        let put = self.disk.catalog.put(&catalog_row, manifest, row, replaced);
        // A power failure must not bring back a protected row whose body was freed.
        let put = put.and_then(|()| if is_protected { self.disk.catalog.sync() } else { Ok(()) });
        // A write that failed may have reached the log nevertheless.
        put.inspect_err(|_| self.note_unlisted([body]))?;
        body.set_slot(slot);
        self.disk.memory.put_manifest(catalog_row.file, Arc::clone(described));
        let replaced = self.table.insert(key, &catalog_row, reservation.take(), Some(body));
        drop(claim);
        // After the insertion, from which on the key cannot be borrowed again.
        self.disk.memory.forget_borrowed(&key);
        self.metrics.stored.inc();
        if let Some(old) = replaced {
            if old.object_id != catalog_row.object_id {
                self.report_loss(key, old.object_id);
            }
            self.disk.release(old.reader, old.reclaim);
        }
        drop(turn);
        self.disk.reclaim_later();
        self.disk.sync_when_due();
        Ok(())
    }

    /// Whether an object that is about to be stored replaces a protected one, and so inherits its
    /// protection.
    ///
    /// # Errors
    /// [`StoreError::NotStored`] if it is another version, or lacks chunks.
    fn inherits_protection(
        &self,
        key: ObjectKey,
        object: ObjectId,
        is_whole: bool,
    ) -> Result<bool> {
        match self.table.lock_key(&key).entry().filter(|entry| entry.is_protected) {
            None => Ok(false),
            Some(entry) if entry.object_id == object && is_whole => Ok(true),
            Some(_) => {
                let reason = "a pinned object has the same key".to_owned();
                Err(StoreError::NotStored { key, reason })
            }
        }
    }

    /// Replaces a stored object's manifest, which needs `growth` more of the budget. Blocks.
    pub(super) fn renew(
        &self,
        described: &Arc<CachedManifest>,
        growth: Reservation,
    ) -> Result<ObjectLookup> {
        let key = described.manifest.head().key;
        let _turn = self.turns.wait_for([&key]);
        let stored = self.find(&key).filter(|found| found.version.object_id == described.object_id);
        let Some(found) = stored else { return Err(StoreError::NotFound { key }) };
        let charge_bytes = found.charge_bytes + growth.bytes();
        let useless_at_s = find_useless_at_s(described.manifest.head());
        self.disk.catalog.update(&key, Some(&described.manifest), |catalog_row| {
            catalog_row.charge_bytes = charge_bytes;
            catalog_row.useless_at_s = useless_at_s;
        })?;
        found.body.grow(growth.bytes());
        self.table.renew(&key, useless_at_s, growth);
        // After the table has changed, from which on no lookup caches the previous manifest.
        self.disk.memory.put_manifest(found.body.id(), Arc::clone(described));
        Ok(found)
    }

    /// Loads the manifest of a found object from the catalog; `None` if the object has changed, was
    /// removed or is damaged. Blocks.
    pub(super) fn load(
        &self,
        key: &ObjectKey,
        found: &ObjectLookup,
    ) -> Result<Option<Arc<CachedManifest>>> {
        let missing = || Fault::Damaged("its manifest is missing".to_owned());
        let stored = self.disk.catalog.manifest(key).and_then(|stored| stored.ok_or_else(missing));
        let reason = match stored.and_then(|it| self.cache_manifest(key, found.version, it)) {
            Ok(described) => return Ok(described),
            Err(Fault::Damaged(reason)) => reason,
            Err(Fault::Failed(error)) => return Err(error),
        };
        // A commit writes the catalog before the table, so a mismatch may just mean a newer object.
        // In that case the table has changed as well once the key's turn has come, and nothing
        // is removed.
        if self.drop_damaged(key, found.body.id()) {
            tracing::warn!(%key, reason, "dropped a damaged object");
        }
        Ok(None)
    }

    /// Caches the manifest that the catalog returned for a found object; `None` if the object has
    /// changed or was removed.
    pub(super) fn cache_manifest(
        &self,
        key: &ObjectKey,
        version: EntryVersion,
        manifest: Manifest,
    ) -> Result<Option<Arc<CachedManifest>>, Fault> {
        let described = CachedManifest::new(manifest);
        // Held until the manifest is cached, so that it cannot replace a newer one.
        let locked = self.table.lock_key(key);
        if locked.entry().is_none_or(|entry| entry.version() != version) {
            return Ok(None);
        }
        if described.object_id != version.object_id {
            return Err(Fault::Damaged("its manifest belongs to another object".to_owned()));
        }
        self.disk.memory.put_manifest(version.file, Arc::clone(&described));
        Ok(Some(described))
    }
}

//! Objects with missing chunks: creating them, adding chunks, and evicting chunks.
//!
//! Invariants: a chunk counts as present only after it is on disk and in the catalog. An evicted
//! chunk becomes invisible before its space is freed. Files between these states are noted in the
//! catalog, so that the next start can free the space of missing chunks. Lock order:
//! [`Absent::writing`] of the file, the key's turn, the table. Code that has a turn may
//! only try-lock the file.

use std::sync::Arc;

use bytes::Bytes;
use shoal_proto::wire::WireError;
use shoal_proto::{Manifest, ObjectKey};

use super::absent::Absent;
use super::body::free_leftover;
use super::budget::Reservation;
use super::catalog_row::{BodyRow, has_own_file};
use super::error::{Result, StoreError};
use super::memory::CachedManifest;
use super::object::StoredObject;
use super::shared::StoreState;
use super::{FileId, Store, charge};

impl Store {
    /// Stores an object without chunks. They are added by [`StoredObject::put_chunk`], and only
    /// present chunks need space.
    ///
    /// # Errors
    /// [`StoreError::NoRoom`] if there is no room for the metadata; [`StoreError::Invalid`] if the
    /// body is so short that it must be stored as a whole.
    pub(crate) async fn outline(&self, manifest: Manifest) -> Result<Arc<StoredObject>> {
        let key = manifest.head().key;
        let length = manifest.length();
        if !has_own_file(length) {
            let wanted = "long enough for a file";
            return Err(WireError::field("length", length, wanted).into());
        }
        self.shared.check_health(key)?;
        let charge_bytes = charge::for_outline(manifest.head(), length);
        let mut reservation = self.shared.reserve(charge_bytes).await?;
        let store = move |shared: &Arc<StoreState>| {
            let body = shared.new_body(charge_bytes)?;
            let leftover = BodyRow::new(body.id(), length, None);
            shared.check_disk(0)?;
            shared.disk.catalog.note_leftover(leftover)?;
            let absent = Some(Absent::all(manifest.chunk_count()));
            let described = CachedManifest::new(manifest);
            let made = body.file.outline(length).and_then(|()| body.file.sync());
            let stored = made
                .and_then(|()| shared.commit(&described, &body, None, absent, &mut reservation));
            if let Err(error) = stored {
                // If the removal fails, the leftover note stays and the next start retries it.
                drop(free_leftover(leftover, &shared.disk.catalog, &shared.disk.bodies));
                return Err(error.while_writing(&shared.dir, 0));
            }
            shared.table.lock_key(&key).add_uses(1);
            // Another version may have been stored in the meantime.
            let found = shared.find(&key).filter(|found| found.body.id() == body.id());
            let found = found.ok_or(StoreError::NotFound { key })?;
            Ok(StoredObject::from_lookup(Arc::clone(shared), described, found))
        };
        self.shared.run("store-outline", store).await
    }
}

impl StoredObject {
    /// Adds a missing chunk or mends a damaged one, which the caller has verified against the manifest.
    ///
    /// # Errors
    /// [`StoreError::NoRoom`] if there is no room; [`StoreError::NotFound`] if the object was
    /// replaced or removed. The caller can still use the chunk's data.
    pub async fn put_chunk(&self, index: u32, data: Bytes) -> Result<()> {
        self.put_chunks(vec![(index, data)]).await
    }

    /// Like [`StoredObject::put_chunk`] for several different chunks, with one sync.
    ///
    /// # Errors
    /// As [`StoredObject::put_chunk`]. Some of the chunks may have been added.
    pub async fn put_chunks(&self, chunks: Vec<(u32, Bytes)>) -> Result<()> {
        let mut missing = Vec::new();
        let mut bytes = 0;
        for (index, data) in chunks {
            let is_damaged = self.is_chunk_damaged(index);
            if self.has_chunk(index) && !is_damaged {
                continue;
            }
            let wanted = self.described.manifest.chunk_length(index);
            if wanted == 0 || data.len() as u64 != u64::from(wanted) {
                let expected = format!("{wanted} bytes");
                return Err(WireError::field("chunk length", data.len(), expected).into());
            }
            if is_damaged {
                self.mend_chunk(index, data).await?;
            } else {
                bytes += charge::for_piece(wanted);
                missing.push((index, data));
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        match self.put_once(missing.clone()).await {
            Err(error) if error.is_disk_full() => {
                self.shared.free_disk_space(bytes).await?;
                self.put_once(missing).await
            }
            put => put,
        }
    }

    async fn put_once(&self, chunks: Vec<(u32, Bytes)>) -> Result<()> {
        let mut reserved = Vec::new();
        for (index, data) in chunks {
            let growth = self.shared.reserve(charge::for_piece(data.len() as u32)).await?;
            reserved.push((index, data, growth));
        }
        let object = self.clone();
        self.shared.run("store-put", move |_| object.write_missing(reserved)).await
    }

    /// Writes, syncs and admits chunks. Blocks.
    fn write_missing(&self, mut chunks: Vec<(u32, Bytes, Reservation)>) -> Result<()> {
        let Some(absent) = &self.absent else { return Ok(()) };
        let _writing = absent.writing();
        chunks.retain(|(index, ..)| absent.has(*index));
        if chunks.is_empty() {
            return Ok(());
        }
        let disk = &self.shared.disk;
        let file = &self.body.file;
        let bytes: u64 = chunks.iter().map(|(_, data, _)| data.len() as u64).sum();
        self.shared.check_disk(bytes)?;
        disk.catalog.note_change(file.id)?;
        let written =
            chunks.iter().try_for_each(|(index, data, _)| file.write_at(data, self.offset(*index)));
        let mut added = written.and_then(|()| file.sync());
        let mut unused = Vec::new();
        for (index, data, growth) in &mut chunks {
            added = added.and_then(|()| self.admit(*index, absent, growth));
            if added.is_ok() {
                disk.memory.copy_chunk(file.id, *index, data);
            } else {
                unused.push(self.offset(*index)..self.offset(*index) + data.len() as u64);
            }
        }
        let is_free = unused.is_empty() || matches!(disk.bodies.punch(file.id, &unused), Ok(true));
        if !is_free || disk.catalog.forget_change(file.id).is_err() {
            // A chunk that was not added still takes its space.
            chunks.into_iter().for_each(|(.., growth)| growth.forfeit());
        }
        added.map_err(|error| error.while_writing(&self.shared.dir, bytes))?;
        disk.sync_when_due();
        Ok(())
    }

    /// Marks a chunk on disk as present.
    fn admit(&self, chunk: u32, absent: &Absent, growth: &mut Reservation) -> Result<()> {
        let shared = &self.shared;
        let key = self.described.manifest.head().key;
        let _turn = shared.turns.wait_for([&key]);
        let here = shared
            .table
            .lock_key(&key)
            .entry()
            .filter(|e| e.file == self.body.id())
            .map(|entry| entry.bytes());
        let charge_bytes = here.ok_or(StoreError::NotFound { key })? + growth.bytes();
        shared.disk.catalog.update(&key, None, |catalog_row| {
            catalog_row.absent = absent.bits_with(chunk);
            catalog_row.charge_bytes = charge_bytes;
        })?;
        self.body.grow(growth.bytes());
        absent.mark_present(chunk);
        shared.table.grow(&key, growth.take());
        Ok(())
    }
}

impl StoreState {
    /// Frees the space of all missing chunks of an object again. Blocks.
    pub(super) fn punch_missing_chunks(&self, key: &ObjectKey, file: FileId) {
        let found = self
            .table
            .lock_key(key)
            .entry()
            .filter(|entry| entry.file == file)
            .map(|entry| (entry.absent.cloned(), entry.length, entry.chunk_size));
        let Some((Some(absent), length, chunk_size)) = found else { return };
        let _turn = self.turns.wait_for([key]);
        // If the file is being written, its writer frees the space.
        let Some(_writing) = absent.try_writing() else { return };
        if let Err(error) = self.disk.bodies.punch(file, &absent.gaps(length, chunk_size)) {
            tracing::warn!(%key, %error, "space of missing chunks was not freed");
        }
    }
}

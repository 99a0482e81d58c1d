//! A stored body while it is in use, and the release of its space afterwards.
//!
//! Invariants: the space of an evicted, replaced or removed object is freed at once, or when the
//! last user drops the [`Body`]. Space is always freed before its bytes return to the budget.
//! Delayed releases are completed before anything else is evicted. This module knows neither keys
//! nor eviction.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use bytes::Bytes;
use shoal_base::tasks::{self, Tasks};
use shoal_proto::ChunkHash;

use super::bodies::{Bodies, BodyFile};
use super::budget::{Budget, Pin, Reservation};
use super::catalog::Catalog;
use super::catalog_row::{BodyLocation, BodyRow, Slot, has_own_file};
use super::checksums::Checksums;
use super::error::{Fault, Result};
use super::memory::MemoryCache;
use super::pack::Pack;
use super::{FileId, lock};

/// Catalog, body files, pack, memory cache, and the pending releases of space.
#[derive(Debug)]
pub(super) struct Disk {
    pub(super) catalog: Catalog,
    pub(super) bodies: Arc<Bodies>,
    pub(super) pack: Pack,
    pub(super) memory: MemoryCache,
    pub(super) checksums: Checksums,
    pub(super) background: Tasks,
    /// Pending releases; a task that processes them has been spawned.
    waiting: Mutex<Vec<Reclaim>>,
    freeing: Mutex<()>,
}

/// The pending release of a body's space.
#[derive(Debug)]
pub(super) struct Reclaim {
    pub(super) body: BodyRow,
    pub(super) chunks: u32,
    pub(super) reservation: Reservation,
    /// Whether the body is a small one that the catalog has already deleted.
    pub(super) is_deleted: bool,
}

impl Disk {
    pub(super) fn new(
        catalog: Catalog,
        bodies: Arc<Bodies>,
        pack: Pack,
        memory: MemoryCache,
    ) -> Self {
        let background = Tasks::new();
        let waiting = Mutex::default();
        let freeing = Mutex::default();
        let checksums = Checksums::default();
        Self { catalog, bodies, pack, memory, checksums, background, waiting, freeing }
    }

    /// Frees the space and returns its bytes to the budget. Blocks.
    ///
    /// # Errors
    /// When the space could not be freed; its bytes then stay reserved.
    fn reclaim(&self, reclaim: Reclaim) -> Result<()> {
        let Reclaim { body, chunks, reservation, is_deleted } = reclaim;
        self.memory.forget(body.file, chunks);
        let freed = match body.place {
            BodyLocation::Packed(slot) => {
                self.pack.free(slot);
                Ok(())
            }
            BodyLocation::Inline if is_deleted => Ok(()),
            BodyLocation::Inline => self.catalog.forget_leftover(body),
            // If the leftover note cannot be removed, the next start checks it again.
            BodyLocation::File => self.bodies.remove(body.file).map(|()| {
                drop(self.catalog.forget_leftover(body));
            }),
        };
        match freed {
            Ok(()) => drop(reservation),
            // A small body is deleted once the catalog accepts writes again.
            Err(_) if body.place == BodyLocation::Inline => reservation.owe(),
            Err(_) => reservation.forfeit(),
        }
        freed
    }

    /// Syncs the catalog's log if enough was stored since the last sync. Blocks.
    pub(super) fn sync_when_due(&self) {
        if let Err(error) = self.catalog.sync_when_due() {
            tracing::warn!(%error, "catalog sync failed; a power failure may lose more objects");
        }
    }

    /// Completes all pending releases, including those in progress. Blocks.
    pub(super) fn reclaim_waiting(&self) {
        // Failures are logged.
        drop(self.try_reclaim_waiting());
    }

    /// Like [`Disk::reclaim_waiting`].
    ///
    /// # Errors
    /// When some space could not be freed.
    pub(super) fn try_reclaim_waiting(&self) -> Result<()> {
        let _turn = lock(&self.freeing);
        let mut all = Ok(());
        loop {
            let next = lock(&self.waiting).pop();
            let Some(next) = next else { return all };
            let file = next.body.file;
            all = all.and(self.reclaim(next).inspect_err(|error| {
                tracing::warn!(%file, %error, "space of a dropped body was not freed");
            }));
        }
    }

    /// Frees the space after the last reader is done, at the next call of
    /// [`Disk::reclaim_waiting`] or [`Disk::reclaim_later`].
    pub(super) fn release(&self, reader: Option<Arc<Body>>, reclaim: Reclaim) {
        match reader {
            Some(body) => body.free_after_use(reclaim),
            None => lock(&self.waiting).push(reclaim),
        }
    }

    /// Completes all pending releases, in the background if there is a runtime.
    pub(super) fn reclaim_later(self: &Arc<Self>) {
        if lock(&self.waiting).is_empty() {
            return;
        }
        if tokio::runtime::Handle::try_current().is_err() {
            return self.reclaim_waiting();
        }
        let disk = Arc::clone(self);
        self.background.spawn("store-reclaim", async move {
            let work = move || disk.reclaim_waiting();
            if let Err(lost) = tasks::blocking("store-reclaim", work).await {
                tracing::warn!(%lost, "space of a dropped body is freed at the next start");
            }
        });
    }
}

/// Frees the space of a body without a row, and forgets it. A slot is freed by its [`Reclaim`] or by
/// the next start instead.
pub(super) fn free_leftover(body: BodyRow, catalog: &Catalog, bodies: &Bodies) -> Result<()> {
    if body.place == BodyLocation::File {
        bodies.remove(body.file)?;
    }
    catalog.forget_leftover(body)
}

/// A body that is being read or filled.
#[derive(Debug)]
pub(super) struct Body {
    disk: Arc<Disk>,
    pub(super) file: BodyFile,
    /// Set once the body is stored, if it is packed.
    slot: OnceLock<Slot>,
    pin: Pin,
    pending_reclaim: Mutex<Option<Reclaim>>,
}

impl Body {
    /// Creates a body with `bytes` reserved so far, which cannot be evicted while the body is in
    /// use.
    pub(super) fn new(id: FileId, disk: &Arc<Disk>, budget: &Arc<Budget>, bytes: u64) -> Arc<Self> {
        let file = BodyFile::new(id, Arc::clone(&disk.bodies));
        let pin = budget.pin();
        pin.grow(bytes);
        let slot = OnceLock::new();
        let pending_reclaim = Mutex::new(None);
        Arc::new(Self { disk: Arc::clone(disk), file, slot, pin, pending_reclaim })
    }

    pub(super) fn id(&self) -> FileId {
        self.file.id
    }

    pub(super) fn slot(&self) -> Option<Slot> {
        self.slot.get().copied()
    }

    /// Records where the stored body is in the pack, if it is there.
    pub(super) fn set_slot(&self, slot: Option<Slot>) {
        if let Some(slot) = slot {
            self.slot.get_or_init(|| slot);
        }
    }

    /// Drops the body from the page cache, so that the next reads reach the disk. Blocks.
    pub(super) fn drop_cached_pages(&self) {
        match self.slot() {
            Some(slot) => self.disk.pack.drop_cached_pages(slot),
            None => self.file.drop_cached_pages(),
        }
    }

    /// Adds reserved bytes.
    pub(super) fn grow(&self, bytes: u64) {
        self.pin.grow(bytes);
    }

    /// Frees the space when the last user drops the body.
    pub(super) fn free_after_use(&self, reclaim: Reclaim) {
        *lock(&self.pending_reclaim) = Some(reclaim);
    }

    /// Reads a chunk with this hash from disk, and caches it in memory. A chunk at offset 0 that is
    /// too short for a file must be a whole body, so it is read from pack or catalog. Blocks.
    pub(super) fn read(
        &self,
        index: u32,
        offset: u64,
        length: u32,
        hash: ChunkHash,
    ) -> Result<Bytes, Fault> {
        let chunk = self.read_uncached(offset, length, hash)?;
        self.disk.memory.put_chunk(self.id(), index, chunk.clone());
        Ok(chunk)
    }

    /// Like [`Body::read`], but leaves the memory cache unchanged.
    pub(super) fn read_uncached(
        &self,
        offset: u64,
        length: u32,
        hash: ChunkHash,
    ) -> Result<Bytes, Fault> {
        let missing = || Fault::Damaged("its small body is missing".to_owned());
        let chunk = if let Some(slot) = self.slot() {
            self.disk.bodies.buffers.count(self.disk.pack.read(slot, length as usize)?)
        } else if offset == 0 && !has_own_file(length.into()) {
            self.disk.catalog.body(self.id())?.ok_or_else(missing)?
        } else {
            self.file.read_at(length as usize, offset)?
        };
        if !self.disk.checksums.verify(&chunk, hash) {
            return Err(Fault::Damaged("its bytes do not match their hash".to_owned()));
        }
        Ok(chunk)
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        let pending = self.pending_reclaim.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(reclaim) = pending {
            self.disk.release(None, reclaim);
            self.disk.reclaim_later();
        }
    }
}

//! Frees space in the budget and on the disk: on demand, and periodically if a percentage of the
//! disk must stay free.
//!
//! Invariants: nothing is evicted for an object that would not fit anyway. Only one eviction runs
//! at a time, so that concurrent requests do not fail while another one frees space. Objects in use
//! are not evicted, since that would free nothing. An eviction waits for a commit only if all its
//! possible victims, or all cold duplicates, are in busy shards.
//!
//! Objects are evicted in batches that make room for the next few too, so most fills wait for no
//! eviction. A store has no *spare room* once 15/16 of its bytes or objects are used.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use shoal_base::clock;
use shoal_proto::ObjectKey;

use super::Store;
use super::budget::Reservation;
use super::catalog_row::BodyLocation;
use super::error::{Full, Result, StoreError};
use super::shared::StoreState;
use super::sizing::{Space, reserve_bytes};
use super::table::{RoomNeed, RowClaim, TakenObject, TrimmedEnd, Victims};
use super::turns::Turn;

/// A store has no spare room once less than its size divided by this number is free.
const SPARE_MARGIN_DIVISOR: u64 = 16;
/// Interval between checks of the free space. A kubelet checks every 10 s.
const KEEP_FREE_INTERVAL: Duration = Duration::from_secs(2);

/// The file system that contains the directory; `None` if unknown.
pub(super) fn space(dir: &Path) -> Option<Space> {
    let space = rustix::fs::statvfs(dir).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
    Some(Space { size_bytes: bytes(space.f_blocks), free_bytes: bytes(space.f_bavail) })
}

/// Follows the disk's free space, and evicts files when other programs use the space that must stay
/// free, until the store is closed or dropped.
pub(super) fn spawn_keep_free(shared: &Arc<StoreState>) {
    shared.measure_capacity();
    let store = Arc::downgrade(shared);
    shared.disk.background.spawn_until_stopped("store-keep-free", async move {
        loop {
            tokio::time::sleep(KEEP_FREE_INTERVAL).await;
            let Some(shared) = store.upgrade() else { return };
            let check = |shared: &Arc<StoreState>| {
                shared.measure_capacity();
                if shared.keep_free_percent == 0 { Ok(()) } else { shared.check_disk(1) }
            };
            if shared.run("store-keep-free", check).await.is_err()
                && let Err(error) = shared.free_disk_space(1).await
            {
                tracing::debug!(%error, "no file can be evicted to keep the disk free");
            }
        }
    });
}

/// What a copy may displace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Priority {
    /// Nothing.
    SpareRoom,
    /// Objects that other nodes keep too.
    EvictDuplicates,
    /// The same as a fill.
    EvictAnything,
}

impl Store {
    /// Whether `bytes` more may be stored with this priority. Duplicates are evicted now, and other
    /// objects when the bytes arrive.
    pub async fn admit(&self, bytes: u64, priority: Priority) -> bool {
        match priority {
            Priority::SpareRoom => self.has_spare_room(bytes),
            Priority::EvictDuplicates => self.displace_duplicates(bytes).await,
            Priority::EvictAnything => true,
        }
    }

    /// Whether `bytes` more would leave the store well below the level at which it evicts.
    pub fn has_spare_room(&self, bytes: u64) -> bool {
        let limit = self.shared.capacity_bytes();
        self.shared.budget.used().saturating_add(bytes) <= limit - limit / SPARE_MARGIN_DIVISOR
    }

    /// Evicts duplicates, even those that are still read, until `bytes` more fit. Returns false,
    /// and evicts nothing, if that would also take last copies.
    async fn displace_duplicates(&self, bytes: u64) -> bool {
        let displace = move |shared: &StoreState| {
            shared.disk.reclaim_waiting();
            let wanted_bytes = shared.budget.used().saturating_add(bytes);
            let needed_bytes = wanted_bytes.saturating_sub(shared.capacity_bytes());
            let mut turn = shared.turns.begin_empty();
            let mut taken = shared.table.take_any_duplicates(needed_bytes, &mut turn);
            if taken.is_none() && turn.has_found_any_busy() {
                turn.restart_with_all();
                taken = shared.table.take_any_duplicates(needed_bytes, &mut turn);
            }
            let Some(taken) = taken else { return Ok(false) };
            let deleted = shared.delete_evicted(taken, &turn);
            drop(turn);
            shared.disk.try_reclaim_waiting()?;
            Ok(deleted.is_ok())
        };
        self.has_spare_room(bytes) || self.shared.run_eviction(displace).await.unwrap_or(false)
    }
}

impl StoreState {
    /// The size at which the store evicts.
    fn capacity_bytes(&self) -> u64 {
        self.budget.limit().min(self.full_at_bytes.load(Ordering::Relaxed))
    }

    /// Reserves bytes of the budget, evicting objects if necessary.
    pub(super) async fn reserve(self: &Arc<Self>, bytes: u64) -> Result<Reservation> {
        if let Some(reservation) = self.budget.reserve(bytes) {
            return Ok(reservation);
        }
        let budget_bytes = self.budget.limit();
        if bytes > budget_bytes {
            return Err(self.full(bytes, Full::Budget { budget_bytes }));
        }
        let (protected_bytes, _) = self.table.protected_usage();
        if bytes > budget_bytes.saturating_sub(protected_bytes) {
            return Err(self.full(bytes, Full::Protected { budget_bytes, protected_bytes }));
        }
        self.run_eviction(move |shared| shared.make_room(bytes)).await
    }

    /// Evicts at least `bytes` of files because the file system is full, and more if the catalog's
    /// reserve is not free; only the reserve, if `bytes` cannot fit. The pack counts as a file.
    /// Evicting bodies in the catalog would not help, since RocksDB frees their space later.
    pub(super) async fn free_disk_space(self: &Arc<Self>, bytes: u64) -> Result<()> {
        self.run_eviction(move |shared| {
            shared.disk.reclaim_waiting();
            // A quota refuses writes although the file system has free space.
            let needed_bytes =
                Some(shared.shortage_bytes(bytes)).filter(|it| *it > 0).unwrap_or(bytes);
            let wanted_bytes = if needed_bytes <= shared.evictable_bytes() {
                needed_bytes.max(bytes)
            } else {
                shared.shortage_bytes(bytes.min(1))
            };
            let mut freed_bytes = 0;
            while freed_bytes < wanted_bytes
                && let Some(evicted_bytes) =
                    shared.evict_batch(Victims::Files, wanted_bytes, wanted_bytes - freed_bytes)?
            {
                freed_bytes += evicted_bytes;
            }
            shared.disk.pack.limit_spare_blocks(0);
            if freed_bytes < needed_bytes {
                Err(shared.full(needed_bytes, Full::Disk))
            } else {
                Ok(())
            }
        })
        .await
    }

    /// The charge of the objects that are neither protected nor in use.
    fn evictable_bytes(&self) -> u64 {
        let (protected_bytes, _) = self.table.protected_usage();
        self.budget.used().saturating_sub(self.budget.pinned() + protected_bytes)
    }

    /// Fails if writing `bytes` would leave too little free space for the catalog, which needs some
    /// even to delete rows.
    pub(super) fn check_disk(&self, bytes: u64) -> Result<()> {
        match self.shortage_bytes(bytes) {
            0 => Ok(()),
            _ => Err(self.full(bytes, Full::Disk)),
        }
    }

    /// How many more bytes must be free to write `bytes` and keep the catalog's reserve. The
    /// percentage that must stay free limits only bodies: below it, the disk still accepts writes.
    fn shortage_bytes(&self, bytes: u64) -> u64 {
        let Some(space) = space(&self.dir) else { return 0 };
        let percent = if bytes == 0 { 0 } else { self.keep_free_percent };
        let needed_bytes = bytes.saturating_add(reserve_bytes(space.size_bytes));
        let excess_bytes = space.excess_bytes(percent, self.budget.used(), bytes);
        needed_bytes.saturating_sub(space.free_bytes).max(excess_bytes)
    }

    /// Evicts files until the catalog's reserve is free again, for example after other programs
    /// filled the disk.
    pub(super) async fn restore_reserve(self: &Arc<Self>) -> Result<()> {
        match self.shortage_bytes(0) {
            0 => Ok(()),
            _ => self.free_disk_space(0).await,
        }
    }

    async fn run_eviction<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let turn = Arc::clone(&self.evict_turn).lock_owned().await;
        let work = move |shared: &Arc<Self>| {
            // Held until the work ends, even if the caller is cancelled.
            let _turn = turn;
            work(shared)
        };
        self.run("store-evict", work).await
    }

    /// Estimates at which size the store will be full, since the disk or the number of objects may
    /// limit it before the budget does.
    pub(super) fn measure_capacity(&self) {
        let Some(space) = space(&self.dir) else { return };
        let used_bytes = self.budget.used();
        let objects = self.table.len() as u64;
        let reserve_bytes = reserve_bytes(space.size_bytes);
        let by_disk = space.capacity_bytes(self.keep_free_percent, used_bytes, reserve_bytes);
        let objects_max = self.objects_max as u64;
        let has_most_objects = objects >= objects_max - objects_max / SPARE_MARGIN_DIVISOR;
        let capacity_bytes = if has_most_objects { by_disk.min(used_bytes) } else { by_disk };
        self.full_at_bytes.store(capacity_bytes, Ordering::Relaxed);
    }

    /// Records an eviction at once. It also shows a quota, which the free space does not.
    pub(super) fn note_full(&self, needed_bytes: u64) {
        self.full_at_bytes
            .store(self.budget.used().saturating_add(needed_bytes), Ordering::Relaxed);
    }

    fn make_room(&self, bytes: u64) -> Result<Reservation> {
        self.disk.reclaim_waiting();
        loop {
            if let Some(reservation) = self.budget.reserve(bytes) {
                return Ok(reservation);
            }
            let missing_bytes =
                self.budget.used().saturating_add(bytes).saturating_sub(self.budget.limit());
            if !self.budget.could_fit(bytes)
                || self.evict_batch(Victims::Any, bytes, missing_bytes)?.is_none()
            {
                let budget_bytes = self.budget.limit();
                let pinned_bytes = self.budget.pinned();
                return Err(self.full(bytes, Full::InUse { budget_bytes, pinned_bytes }));
            }
        }
    }

    /// Evicts objects, or a part of a large one, for `new_bytes` of which `missing_bytes` do not fit.
    /// Returns the number of freed bytes; `None` if nothing can be evicted.
    fn evict_batch(
        &self,
        victims: Victims,
        new_bytes: u64,
        missing_bytes: u64,
    ) -> Result<Option<u64>> {
        self.note_full(new_bytes);
        let trim_from_bytes =
            if self.cannot_trim.load(Ordering::Relaxed) { u64::MAX } else { self.trim_from_bytes };
        let now_ms = clock::unix_ms();
        let need = RoomNeed { victims, new_bytes, missing_bytes, trim_from_bytes, now_ms };
        let mut turn = self.turns.begin_empty();
        let (mut taken, mut end) = self.table.take_victims(need, &mut turn);
        if taken.is_empty() && end.is_none() && turn.has_found_any_busy() {
            turn.restart_with_all();
            (taken, end) = self.table.take_victims(need, &mut turn);
        }
        let (trimmed, shard) = end.unzip();
        let absent = trimmed.as_ref().map(|end| Arc::clone(&end.absent));
        // The object is not in use, so it has no writer; new users wait for its shard.
        let writing = absent.as_ref().and_then(|absent| absent.try_writing());
        drop(shard);
        if taken.is_empty() && trimmed.is_none() {
            return Ok(None);
        }
        let whole_bytes = sum_charges(&taken);
        let has_rows = taken.iter().any(|it| it.reclaim.body.place == BodyLocation::Inline);
        let deleted = self.delete_evicted(taken, &turn);
        let trimmed_bytes = trimmed.map_or(Ok(0), move |end| self.evict_chunks(end, turn, writing));
        self.disk.try_reclaim_waiting()?;
        // A full disk refuses to delete rows too. Files are removed nevertheless to free space; at
        // the next start, a row without its file is dropped.
        if has_rows {
            deleted?;
        }
        Ok(Some(whole_bytes + trimmed_bytes?))
    }

    /// Waits for a key's turn, and claims its row. Evicts objects if that would exceed their maximum
    /// number, which bounds RAM and catalog.
    pub(super) fn claim_row(&self, key: &ObjectKey) -> Result<(Turn<'_>, RowClaim<'_>)> {
        let mut turn = self.turns.wait_for([key]);
        let claim = self.claim_or_evict(key, &mut turn).or_else(|| {
            // Other commits have kept their shards from the eviction, or have taken the freed rows.
            turn.restart_with_all();
            self.claim_or_evict(key, &mut turn)
        });
        turn.narrow_to(key);
        let full = || self.full(0, Full::Objects { objects_max: self.objects_max });
        Ok((turn, claim.ok_or_else(full)?))
    }

    fn claim_or_evict(&self, key: &ObjectKey, turn: &mut Turn<'_>) -> Option<RowClaim<'_>> {
        self.table.claim_row(key, self.objects_max).or_else(|| {
            self.note_full(0);
            let (taken, _) = self.table.take_victims(RoomNeed::for_object(clock::unix_ms()), turn);
            // If the catalog refuses to delete the rows, recovery deletes them once writes succeed again.
            drop(self.delete_evicted(taken, turn));
            self.table.claim_row(key, self.objects_max)
        })
    }

    /// Counts evicted objects, and deletes their rows.
    fn delete_evicted(&self, taken: Vec<TakenObject>, turn: &Turn<'_>) -> Result<()> {
        if taken.is_empty() {
            return Ok(());
        }
        self.metrics.evictions.inc_by(taken.len() as u64);
        self.metrics.evicted_bytes.inc_by(sum_charges(&taken));
        self.delete_rows(taken, turn)
    }

    /// Frees the space of evicted chunks and returns the number of freed bytes.
    fn evict_chunks(
        &self,
        trimmed: TrimmedEnd,
        turn: Turn<'_>,
        writing: Option<MutexGuard<'_, ()>>,
    ) -> Result<u64> {
        let TrimmedEnd { key, file, object_id, absent, chunks, bytes, reservation, charge_bytes } =
            trimmed;
        let catalog = &self.disk.catalog;
        let noted = catalog.note_change(file).and_then(|()| {
            catalog.update(&key, None, |catalog_row| {
                catalog_row.absent = absent.bits();
                catalog_row.charge_bytes = charge_bytes;
            })
        });
        self.report_loss(key, object_id);
        drop(turn);
        self.disk.memory.forget_chunks(file, chunks);
        let freed = noted.and_then(|()| match writing {
            Some(_) => self.disk.bodies.punch(file, &[bytes]),
            None => Ok(false),
        });
        if matches!(freed, Ok(true)) {
            let bytes = reservation.bytes();
            self.metrics.parts_evicted.inc();
            self.metrics.evicted_bytes.inc_by(bytes);
            drop(reservation);
            catalog.forget_change(file)?;
            return Ok(bytes);
        }
        // The space is still in use. From now on, only whole objects are evicted, including this
        // one.
        self.cannot_trim.store(true, Ordering::Relaxed);
        tracing::warn!(%key, %file, "cannot free a part of a file; evicting whole objects instead");
        self.table.grow(&key, reservation);
        freed.map(|_| 0)
    }

    /// Stops storing new objects if `error` means that the disk refuses all writes, rather than a
    /// single object.
    pub(super) fn note_refusal(&self, error: &StoreError) {
        let refuses = match error {
            StoreError::NoRoom { cause: Full::Disk, .. } => self.check_disk(0).is_err(),
            StoreError::Catalog { .. } | StoreError::Body { .. } | StoreError::Directory { .. } => {
                true
            }
            _ => false,
        };
        if refuses {
            self.disk.catalog.health.fail(error);
        }
    }
}

fn sum_charges(taken: &[TakenObject]) -> u64 {
    taken.iter().map(|object| object.reclaim.reservation.bytes()).sum()
}

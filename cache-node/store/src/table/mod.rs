//! The stored objects in RAM: what is needed to find, list, count and evict an object, in
//! [`crate::OBJECT_BYTES`] each. Manifests are in the memory cache instead. What only few objects need,
//! such as their readers and missing chunks, is kept beside the rows.
//!
//! A lookup locks only its key's shard, for reading. A change locks the *ledger*, and then one shard at
//! a time, so rows keep their positions while the ledger is locked.
//!
//! Invariants: the table has exactly the keys of the catalog, except during a change, which only
//! the holder of the key's [`crate::turns::Turn`] sees. This module does not access the disk, and its
//! callers lock a key for lookups only.
//!
//! Decided: one eviction policy samples all shards. With one per shard, a large object would have to
//! fit into its shard's share of the budget.

mod entry;
mod ledger;
mod readers;
mod rows;
mod shard;
mod victims;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, RwLock, RwLockReadGuard};

use shoal_base::metrics::StoreMetrics;
use shoal_eviction::UseStamp;
use shoal_proto::{ObjectId, ObjectKey};

use crate::body::Body;
use crate::budget::{Budget, Reservation};
use crate::catalog_row::CatalogRow;
use crate::shards::{KeyShards, Padded, SHARDS, find_shard};
use crate::{lock, read, write};
pub(super) use entry::{EntryVersion, ObjectLookup, TableEntry, TakenObject};
use entry::{PackedRow, RowFlag};
use ledger::TableLedger;
use rows::{key_prefix, lowest_key};
use shard::TableShard;
pub(super) use victims::{RoomNeed, TrimmedEnd, Victims};

/// A duplicate is cold once the store has written `budget / COLD_AFTER_DIVISOR` bytes since its last use.
pub(super) const COLD_AFTER_DIVISOR: u64 = 32;
/// An object with this many uses is *popular*.
const POPULAR_USES: u8 = 2;
/// Uses are not on disk. With one, the objects of an earlier process outlast a crawler.
const RESTORED_USES: u8 = 1;

/// Gets the key and the charge of each object that is used or new.
pub type UseObserver = Box<dyn Fn(&ObjectKey, u64) + Send + Sync>;

/// All entries.
pub(super) struct ObjectTable {
    shards: KeyShards<RwLock<TableShard>>,
    ledger: Padded<Mutex<TableLedger>>,
    totals: Padded<TableTotals>,
    budget_bytes: u64,
    pub(super) observer: OnceLock<UseObserver>,
    metrics: StoreMetrics,
}

/// Figures that can be read without the ledger.
#[derive(Default)]
struct TableTotals {
    written_bytes: AtomicU64,
    rows: AtomicUsize,
    claimed_rows: AtomicUsize,
}

/// A key that does not change while this exists.
pub(super) struct LockedKey<'a> {
    table: &'a ObjectTable,
    shard: RwLockReadGuard<'a, TableShard>,
    at: Option<usize>,
}

/// Room for a key's row, until it is inserted. `None` if the key has a row already.
pub(super) struct RowClaim<'a>(Option<&'a AtomicUsize>);

impl Drop for RowClaim<'_> {
    fn drop(&mut self) {
        if let Some(claimed_rows) = self.0 {
            claimed_rows.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

impl LockedKey<'_> {
    pub(super) fn entry(&self) -> Option<TableEntry<'_>> {
        self.row().map(|row| self.shard.unpack(row))
    }

    /// Counts uses of the key's object; false if there is none.
    pub(super) fn add_uses(&self, count: u8) -> bool {
        let Some(at) = self.at else { return false };
        let row = &self.shard.rows[at];
        if count > 0 {
            if row.stamp.uses() == 0 {
                self.table.metrics.admitted.inc();
            }
            row.stamp.add_uses(count, self.table.written_bytes());
            (0..count).for_each(|_| self.table.report_use(self.shard.rows.key(at), row.bytes()));
        }
        true
    }

    pub(super) fn count_uses(&self) -> u8 {
        self.row().map_or(0, |row| row.stamp.uses())
    }

    pub(super) fn is_popular(&self) -> bool {
        self.count_uses() >= POPULAR_USES
    }

    pub(super) fn mark_popular(&self) {
        if let Some(row) = self.row() {
            row.stamp.add_uses(POPULAR_USES, self.table.written_bytes());
        }
    }

    pub(super) fn mark_needs_disk(&self) {
        if let Some(row) = self.row() {
            row.set_flag(RowFlag::NeedsDisk, true);
        }
    }

    fn row(&self) -> Option<&PackedRow> {
        self.at.map(|at| &self.shard.rows[at])
    }
}

impl std::fmt::Debug for ObjectTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ObjectTable").field("objects", &self.len()).finish_non_exhaustive()
    }
}

impl ObjectTable {
    /// Creates an empty table, to which up to `restored_bytes` will be restored.
    pub(super) fn new(budget: &Arc<Budget>, restored_bytes: u64, metrics: StoreMetrics) -> Self {
        let ledger = TableLedger::new(budget.empty_reservation(), restored_bytes);
        Self {
            shards: KeyShards::default(),
            ledger: Padded(Mutex::new(ledger)),
            totals: Padded(TableTotals {
                written_bytes: restored_bytes.into(),
                ..TableTotals::default()
            }),
            budget_bytes: budget.limit(),
            observer: OnceLock::new(),
            metrics,
        }
    }

    /// Adds an object of an earlier process, which is older than those restored so far.
    pub(super) fn restore(&self, key: ObjectKey, catalog_row: &CatalogRow, charge: Reservation) {
        self.change_shard(&key, |ledger, shard| {
            let stored_at_bytes = self.written_bytes().saturating_sub(ledger.evictable_bytes());
            if catalog_row.is_prefetched {
                let until_bytes = stored_at_bytes.saturating_add(self.budget_bytes);
                ledger.expected.insert(key_prefix(&key), until_bytes);
            }
            let row = PackedRow::new(catalog_row, UseStamp::new(stored_at_bytes, RESTORED_USES));
            ledger.add_row(shard, key, row, catalog_row, charge);
        });
    }

    pub(super) fn len(&self) -> usize {
        self.totals.rows.load(Ordering::SeqCst)
    }

    /// The charges of all objects that were inserted: the clock of the eviction policy.
    pub(super) fn written_bytes(&self) -> u64 {
        self.totals.written_bytes.load(Ordering::Relaxed)
    }

    /// Looks a key up. The caller must not use the table again before it drops the result.
    pub(super) fn lock_key(&self, key: &ObjectKey) -> LockedKey<'_> {
        let shard = read(self.shards.for_key(key));
        LockedKey { table: self, at: shard.rows.find(key), shard }
    }

    /// Claims a row for a key in its turn; `None` if that could exceed `rows_max`.
    pub(super) fn claim_row(&self, key: &ObjectKey, rows_max: usize) -> Option<RowClaim<'_>> {
        if self.lock_key(key).at.is_some() {
            return Some(RowClaim(None));
        }
        let other_claims = self.totals.claimed_rows.fetch_add(1, Ordering::SeqCst);
        let claim = RowClaim(Some(&self.totals.claimed_rows));
        (self.len() + other_claims < rows_max).then_some(claim)
    }

    /// Inserts an object, with its `body` if that is in use. Returns the object that it replaces, whose
    /// uses it inherits.
    pub(super) fn insert(
        &self,
        key: ObjectKey,
        catalog_row: &CatalogRow,
        charge: Reservation,
        body: Option<&Arc<Body>>,
    ) -> Option<TakenObject> {
        let replaced = self.change_shard(&key, |ledger, shard| {
            ledger.ranking.advance(catalog_row.charge_bytes);
            let old = shard.rows.remove(&key);
            let stamp = match &old {
                Some(old) => UseStamp::new(ledger.ranking.now_bytes(), old.stamp.uses()),
                None => self.stamp_new_key(ledger, &key, catalog_row.charge_bytes),
            };
            let row = PackedRow::new(catalog_row, stamp);
            if let Some(same) = old.as_ref().filter(|old| old.object_id == catalog_row.object_id) {
                row.set_flag(RowFlag::Duplicate, same.has_flag(RowFlag::Duplicate));
            }
            let replaced = old.map(|old| ledger.release_row(shard, key, &old));
            if let Some(body) = body {
                shard.readers.open(catalog_row.file, || Arc::clone(body));
            }
            ledger.add_row(shard, key, row, catalog_row, charge);
            replaced
        });
        if replaced.is_none() {
            self.report_use(&key, catalog_row.charge_bytes);
        }
        replaced
    }

    /// Also counts the key if a store with 50 percent more room would still have had it.
    fn stamp_new_key(&self, ledger: &mut TableLedger, key: &ObjectKey, bytes: u64) -> UseStamp {
        let entries = ledger.count_evictable();
        let (stamp, later_evictions) = ledger.ranking.on_insert(key_prefix(key), entries);
        if later_evictions.is_some_and(|evictions| evictions <= ledger.rows / 2) {
            self.metrics.ghost_hits.inc();
            self.metrics.ghost_hit_bytes.inc_by(bytes);
        }
        stamp
    }

    fn report_use(&self, key: &ObjectKey, bytes: u64) {
        if let Some(observe) = self.observer.get() {
            observe(key, bytes);
        }
    }

    /// Removes an object.
    pub(super) fn take(&self, key: &ObjectKey) -> Option<TakenObject> {
        self.change_shard(key, |ledger, shard| ledger.take_row(shard, key))
    }

    /// Excludes an object from eviction, or includes it again.
    pub(super) fn set_protected(&self, key: &ObjectKey, is_protected: bool) {
        self.change_shard(key, |ledger, shard| {
            let Some(row) = shard.find_row(key) else { return };
            row.set_flag(RowFlag::Protected, is_protected);
            if is_protected && ledger.protected.insert(*key) {
                ledger.protected_bytes += row.bytes();
            } else if !is_protected && ledger.protected.remove(key) {
                ledger.protected_bytes -= row.bytes();
            }
        });
    }

    pub(super) fn list_protected(&self) -> Vec<(ObjectKey, ObjectId)> {
        let describe = |key: &ObjectKey| Some((*key, self.lock_key(key).row()?.object_id));
        lock(&self.ledger).protected.iter().filter_map(describe).collect()
    }

    /// The charge and the number of protected objects.
    pub(super) fn protected_usage(&self) -> (u64, usize) {
        let ledger = lock(&self.ledger);
        (ledger.protected_bytes, ledger.protected.len())
    }

    /// Records that the object has a new manifest.
    pub(super) fn renew(&self, key: &ObjectKey, useless_at_s: u32, growth: Reservation) {
        self.grow_and_change(key, growth, |row| {
            row.generation = row.generation.wrapping_add(1);
            row.useless_at_s = useless_at_s;
        });
    }

    /// Records that the object has another chunk.
    pub(super) fn grow(&self, key: &ObjectKey, growth: Reservation) {
        self.grow_and_change(key, growth, |_| {});
    }

    fn grow_and_change(
        &self,
        key: &ObjectKey,
        growth: Reservation,
        change: impl FnOnce(&mut PackedRow),
    ) {
        self.change_shard(key, |ledger, shard| {
            let Some(at) = shard.rows.find(key) else { return };
            ledger.ranking.advance(growth.bytes());
            let row = &mut shard.rows[at];
            change(row);
            row.set_bytes(row.bytes() + growth.bytes());
            row.stamp.add_uses(0, ledger.ranking.now_bytes());
            if row.has_flag(RowFlag::Protected) {
                ledger.protected_bytes += growth.bytes();
            }
            ledger.reservation.merge(growth);
        });
    }

    /// Makes an object popular, and keeps it warm until the store has written its budget again.
    pub(super) fn expect_use(&self, key: &ObjectKey) {
        let mut ledger = lock(&self.ledger);
        let locked = self.lock_key(key);
        if locked.at.is_some() {
            locked.mark_popular();
            let until_bytes = self.written_bytes().saturating_add(self.budget_bytes);
            ledger.expected.insert(key_prefix(key), until_bytes);
        }
    }

    /// Describes up to `limit` objects after `key`, in key order. Locks one shard at a time.
    pub(super) fn list_after<T>(
        &self,
        key: Option<ObjectKey>,
        limit: usize,
        describe: impl Fn(&ObjectKey, TableEntry<'_>) -> T,
    ) -> Vec<T> {
        let first = key.unwrap_or(lowest_key(0));
        let mut listed = Vec::new();
        for number in find_shard(&first)..SHARDS {
            if listed.len() == limit {
                break;
            }
            let shard = read(&self.shards[number]);
            let later = shard.rows.list_from(first).filter(|at| Some(*shard.rows.key(*at)) != key);
            let wanted = later.take(limit - listed.len());
            listed.extend(
                wanted.map(|at| describe(shard.rows.key(at), shard.unpack(&shard.rows[at]))),
            );
        }
        listed
    }

    fn change_shard<T>(
        &self,
        key: &ObjectKey,
        change: impl FnOnce(&mut TableLedger, &mut TableShard) -> T,
    ) -> T {
        let mut ledger = lock(&self.ledger);
        let mut shard = write(self.shards.for_key(key));
        let changed = change(&mut ledger, &mut shard);
        self.publish_totals(&ledger);
        changed
    }

    fn publish_totals(&self, ledger: &TableLedger) {
        self.totals.written_bytes.store(ledger.ranking.now_bytes(), Ordering::Relaxed);
        self.totals.rows.store(ledger.rows, Ordering::SeqCst);
        self.metrics.objects.set(i64::try_from(ledger.rows).unwrap_or(i64::MAX));
    }

    /// Holds all that a change of this key holds.
    #[cfg(test)]
    pub(super) fn stall_change(&self, key: &ObjectKey) -> impl Sized + use<'_> {
        (lock(&self.ledger), write(self.shards.for_key(key)))
    }
}

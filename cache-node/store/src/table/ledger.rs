//! What the table knows about all shards together: the charges, and the state of the eviction policy.
//! No hit needs it.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use foldhash::fast::RandomState;
use shoal_eviction::Ranking;
use shoal_proto::ObjectKey;

use super::entry::{PackedRow, RowFlag, TakenObject};
use super::rows::key_prefix;
use super::shard::TableShard;
use crate::absent::Absent;
use crate::body::Reclaim;
use crate::budget::Reservation;
use crate::catalog_row::CatalogRow;
use crate::shards::{SHARDS, find_shard};

pub(super) struct TableLedger {
    /// The sum of all rows' charges.
    pub(super) reservation: Reservation,
    pub(super) ranking: Ranking,
    pub(super) rows_per_shard: [usize; SHARDS],
    pub(super) rows: usize,
    /// Key prefixes of the objects that a node of higher rank holds too, least recently used first.
    pub(super) duplicates: VecDeque<u64>,
    /// Until which value of the policy's clock a use is expected, by key prefix.
    pub(super) expected: HashMap<u64, u64, RandomState>,
    /// The keys that are never evicted, and the sum of their charges.
    pub(super) protected: BTreeSet<ObjectKey>,
    pub(super) protected_bytes: u64,
}

impl TableLedger {
    pub(super) fn new(reservation: Reservation, restored_bytes: u64) -> Self {
        let mut ranking = Ranking::new(None);
        ranking.advance(restored_bytes);
        Self {
            reservation,
            ranking,
            rows_per_shard: [0; SHARDS],
            rows: 0,
            duplicates: VecDeque::new(),
            expected: HashMap::default(),
            protected: BTreeSet::new(),
            protected_bytes: 0,
        }
    }

    pub(super) fn count_evictable(&self) -> usize {
        self.rows - self.protected.len()
    }

    pub(super) fn evictable_bytes(&self) -> u64 {
        self.reservation.bytes() - self.protected_bytes
    }

    /// The policy's clock at an object's last use, or at an expected one.
    pub(super) fn find_last_use(&self, key: &ObjectKey, row: &PackedRow) -> u64 {
        row.stamp.used_at_bytes().max(self.expected.get(&key_prefix(key)).copied().unwrap_or(0))
    }

    /// Adds the row of a key that has none.
    pub(super) fn add_row(
        &mut self,
        shard: &mut TableShard,
        key: ObjectKey,
        row: PackedRow,
        catalog_row: &CatalogRow,
        charge: Reservation,
    ) {
        if let Some(absent) = Absent::read(catalog_row.chunks, &catalog_row.absent) {
            shard.absent.insert(catalog_row.file, Arc::new(absent));
            row.set_flag(RowFlag::Sparse, true);
        }
        if catalog_row.is_protected {
            self.protected.insert(key);
            self.protected_bytes += row.bytes();
        }
        self.reservation.merge(charge);
        self.rows += 1;
        self.rows_per_shard[find_shard(&key)] += 1;
        shard.rows.push(key, row);
    }

    /// Removes an object.
    pub(super) fn take_row(
        &mut self,
        shard: &mut TableShard,
        key: &ObjectKey,
    ) -> Option<TakenObject> {
        let row = shard.rows.remove(key)?;
        self.expected.remove(&key_prefix(key));
        Some(self.release_row(shard, *key, &row))
    }

    /// Removes what is kept beside a row that was removed.
    pub(super) fn release_row(
        &mut self,
        shard: &mut TableShard,
        key: ObjectKey,
        row: &PackedRow,
    ) -> TakenObject {
        if row.has_flag(RowFlag::Protected) {
            self.protected.remove(&key);
            self.protected_bytes -= row.bytes();
        }
        self.rows -= 1;
        self.rows_per_shard[find_shard(&key)] -= 1;
        shard.absent.remove(&row.file);
        let reservation = self.reservation.split(row.bytes());
        let entry = shard.unpack(row);
        let reclaim =
            Reclaim { body: entry.body(), chunks: entry.chunks, reservation, is_deleted: false };
        TakenObject {
            key,
            object_id: row.object_id,
            reader: shard.readers.remove(row.file),
            reclaim,
        }
    }
}

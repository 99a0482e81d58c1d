//! Selects what a full store evicts, and takes it out of the table: cold duplicates, then expired objects
//! that cannot be used again, then the victims of the eviction policy.
//!
//! Expired objects are found in the policy's samples, so a few percent of the objects may be useless.
//! A large duplicate, or one that is never fresh, is cold when the store has written 1/32 of its budget
//! since the last read. Others are always cold, since their readers can borrow them.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::{Arc, RwLockReadGuard, RwLockWriteGuard};

use shoal_eviction::UseStamp;
use shoal_proto::limits::SMALL_OBJECT_BYTES_MAX;
use shoal_proto::{ObjectId, ObjectKey};

use super::entry::{PackedRow, RowFlag, TableEntry, TakenObject};
use super::ledger::TableLedger;
use super::rows::{key_prefix, lowest_key};
use super::shard::TableShard;
use super::{COLD_AFTER_DIVISOR, ObjectTable};
use crate::absent::Absent;
use crate::budget::Reservation;
use crate::shards::SHARDS;
use crate::turns::Turn;
use crate::{FileId, lock, read, trim, write};

/// Most duplicates that are skipped in one search for a cold one.
const WARM_DUPLICATES_MAX: usize = 16;
/// Most objects in a batch, which is deleted by one write.
const BATCH_OBJECTS_MAX: usize = 32;
/// Most selections for a batch. One is wasted if its victim is opened meanwhile, or its shard is busy.
const SELECTIONS_MAX: usize = 2 * BATCH_OBJECTS_MAX + SHARDS;
/// A batch makes room for later objects too: up to the stored objects, and bytes, divided by this number.
const AHEAD_DIVISOR: usize = 256;

/// Which objects may be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Victims {
    /// Any object.
    Any,
    /// Only objects in files or in the pack.
    Files,
}

/// What an eviction is for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoomNeed {
    pub(crate) victims: Victims,
    /// The bytes that will be written.
    pub(crate) new_bytes: u64,
    /// How many of them do not fit.
    pub(crate) missing_bytes: u64,
    /// Only the end of objects with at least this many bytes is evicted, if enough remains.
    pub(crate) trim_from_bytes: u64,
    pub(crate) now_ms: u64,
}

impl RoomNeed {
    /// Room for one more object, of any size.
    pub(crate) fn for_object(now_ms: u64) -> Self {
        let victims = Victims::Any;
        Self { victims, new_bytes: 0, missing_bytes: 0, trim_from_bytes: u64::MAX, now_ms }
    }

    fn allows(&self, row: &PackedRow) -> bool {
        !row.has_flag(RowFlag::Protected) && (self.victims == Victims::Any || !row.is_inline())
    }

    fn is_useless(&self, row: &PackedRow) -> bool {
        row.useless_at_s > 0 && u64::from(row.useless_at_s) * 1_000 <= self.now_ms
    }
}

/// The evicted end of a large object whose other chunks stay.
#[derive(Debug)]
pub(crate) struct TrimmedEnd {
    pub(crate) key: ObjectKey,
    pub(crate) file: FileId,
    pub(crate) object_id: ObjectId,
    pub(crate) absent: Arc<Absent>,
    pub(crate) chunks: Range<u32>,
    /// The byte range of these chunks in the file.
    pub(crate) bytes: Range<u64>,
    /// The budget of the evicted chunks.
    pub(crate) reservation: Reservation,
    /// The charge of the remaining object.
    pub(crate) charge_bytes: u64,
}

/// A marked duplicate, ordered by its last use.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct MarkedDuplicate {
    used_at_bytes: u64,
    key_prefix: u64,
}

/// The only cold duplicates are in busy shards. No last copy may be evicted instead.
struct BusyDuplicates;

/// A trimmed end, and the lock that keeps new readers from its object.
pub(crate) type LockedEnd<'a> = (TrimmedEnd, RwLockWriteGuard<'a, TableShard>);

impl ObjectTable {
    /// Removes a batch of victims, of which the last may only be trimmed, and extends `turn` to them. The
    /// batch is empty if all objects are in use or in busy shards, and may free less than is missing.
    pub(crate) fn take_victims(
        &self,
        need: RoomNeed,
        turn: &mut Turn<'_>,
    ) -> (Vec<TakenObject>, Option<LockedEnd<'_>>) {
        let ledger = &mut *lock(&self.ledger);
        let ahead_objects = ledger.count_evictable() / AHEAD_DIVISOR;
        let ahead_bytes = need.missing_bytes.max(ledger.evictable_bytes() / AHEAD_DIVISOR as u64);
        let mut taken = Vec::new();
        let mut freed_bytes = 0;
        for _ in 0..SELECTIONS_MAX {
            let Ok(duplicate) = self.pop_cold_duplicate(ledger, &need, turn) else { break };
            let Some(key) = duplicate.or_else(|| self.select_victim(ledger, &need, turn)) else {
                break;
            };
            if !turn.try_add(&key) {
                continue;
            }
            let mut shard = write(self.shards.for_key(&key));
            // A reader may have opened the object since its selection.
            let Some(at) = shard.rows.find(&key).filter(|at| !shard.is_held(*at)) else {
                ledger.duplicates.extend(duplicate.as_ref().map(key_prefix));
                continue;
            };
            if duplicate.is_some() {
                self.metrics.last_copies_spared.inc();
            } else if !need.is_useless(&shard.rows[at]) {
                let missing_bytes = need.missing_bytes.saturating_sub(freed_bytes);
                let trimmed =
                    trim_tail(ledger, &mut shard, at, missing_bytes, need.trim_from_bytes);
                if let Some(trimmed) = trimmed {
                    return (taken, Some((trimmed, shard)));
                }
                let entries = ledger.count_evictable();
                ledger.ranking.on_evict(key_prefix(&key), shard.rows[at].stamp.uses(), entries);
            }
            freed_bytes += shard.rows[at].bytes();
            taken.extend(ledger.take_row(&mut shard, &key));
            self.publish_totals(ledger);
            let is_ahead = taken.len() >= ahead_objects || freed_bytes >= ahead_bytes;
            if taken.len() == BATCH_OBJECTS_MAX || (freed_bytes >= need.missing_bytes && is_ahead) {
                break;
            }
        }
        (taken, None)
    }

    /// Samples the rows of all shards as if they were one list.
    fn select_victim(
        &self,
        ledger: &TableLedger,
        need: &RoomNeed,
        turn: &Turn<'_>,
    ) -> Option<ObjectKey> {
        let mut rows = 0;
        let starts = ledger.rows_per_shard.map(|count| {
            rows += count;
            rows - count
        });
        let locate = |position: usize| {
            let number = starts.partition_point(|start| *start <= position) - 1;
            (number, position - starts[number])
        };
        let cached_bytes = ledger.evictable_bytes();
        let rank = |position: usize| {
            let (number, at) = locate(position);
            match &read(&self.shards[number]).rows[at] {
                row if !need.allows(row) || turn.has_found_busy(number) => None,
                row if need.is_useless(row) => Some(i64::MAX),
                row => Some(ledger.ranking.rank(&row.stamp, row.bytes(), cached_bytes)),
            }
        };
        let is_held = |position: usize| {
            let (number, at) = locate(position);
            read(&self.shards[number]).is_held(at)
        };
        let (number, at) = locate(ledger.ranking.select(rows, rank, is_held)?);
        Some(*read(&self.shards[number]).rows.key(at))
    }

    /// Prepares an object for the list of duplicates, if this version is stored.
    fn mark_duplicate(
        &self,
        ledger: &TableLedger,
        key: &ObjectKey,
        object: ObjectId,
    ) -> Option<MarkedDuplicate> {
        let locked = self.lock_key(key);
        let row = locked.row().filter(|row| row.object_id == object)?;
        row.set_flag(RowFlag::Duplicate, true);
        let used_at_bytes = ledger.find_last_use(key, row);
        Some(MarkedDuplicate { used_at_bytes, key_prefix: key_prefix(key) })
    }

    pub(crate) fn set_duplicates(&self, duplicates: Vec<(ObjectKey, ObjectId)>) {
        let mark = |(key, object)| self.mark_duplicate(&lock(&self.ledger), &key, object);
        let mut marked: Vec<_> = duplicates.into_iter().filter_map(mark).collect();
        marked.sort_unstable();
        let sorted = marked.iter().map(|marked| marked.key_prefix).collect();
        lock(&self.ledger).duplicates = sorted;
    }

    pub(crate) fn add_duplicate(&self, key: &ObjectKey, object: ObjectId) {
        let mut ledger = lock(&self.ledger);
        if let Some(marked) = self.mark_duplicate(&ledger, key, object) {
            ledger.duplicates.push_back(marked.key_prefix);
        }
    }

    /// Unlists a duplicate that is cold once the new bytes are stored, and extends `turn` to it.
    fn pop_cold_duplicate(
        &self,
        ledger: &mut TableLedger,
        need: &RoomNeed,
        turn: &mut Turn<'_>,
    ) -> Result<Option<ObjectKey>, BusyDuplicates> {
        let written_bytes = self.written_bytes();
        let mut outcome = Ok(None);
        let mut skipped = 0;
        while skipped < WARM_DUPLICATES_MAX.min(ledger.duplicates.len()) {
            let Some(prefix) = ledger.duplicates.pop_front() else { break };
            let Some((shard, at)) = self.find_duplicate(prefix) else { continue };
            let (key, row) = (shard.rows.key(at), &shard.rows[at]);
            let can_borrow =
                row.length() <= SMALL_OBJECT_BYTES_MAX && !row.has_flag(RowFlag::NeedsDisk);
            let used_at_bytes = ledger.find_last_use(key, row);
            let idle_bytes =
                written_bytes.saturating_add(need.new_bytes).saturating_sub(used_at_bytes);
            let is_cold = idle_bytes >= self.budget_bytes / COLD_AFTER_DIVISOR
                || (can_borrow && used_at_bytes <= written_bytes);
            if is_cold && need.allows(row) && !shard.is_held(at) {
                if turn.try_add(key) {
                    return Ok(Some(*key));
                }
                outcome = Err(BusyDuplicates);
            }
            ledger.duplicates.push_back(prefix);
            skipped += 1;
        }
        outcome
    }

    /// Removes duplicates with at least `needed_bytes`, warm ones too, and extends `turn` to them; none
    /// if there are too few. Those that wait for an expected use stay.
    pub(crate) fn take_any_duplicates(
        &self,
        needed_bytes: u64,
        turn: &mut Turn<'_>,
    ) -> Option<Vec<TakenObject>> {
        let ledger = &mut *lock(&self.ledger);
        let mut chosen = HashSet::new();
        let mut chosen_bytes = 0;
        let mut listed = ledger.duplicates.iter();
        let mut kept = Vec::new();
        while chosen_bytes < needed_bytes {
            let prefix = *listed.next()?;
            let Some((shard, at)) = self.find_duplicate(prefix) else { continue };
            let (key, row) = (shard.rows.key(at), &shard.rows[at]);
            let is_expected = ledger.find_last_use(key, row) > self.written_bytes();
            if shard.is_held(at) || is_expected || !turn.try_add(key) {
                kept.push(prefix);
            } else if chosen.insert(*key) {
                chosen_bytes += row.bytes();
            }
        }
        let passed = ledger.duplicates.len() - listed.len();
        ledger.duplicates.drain(..passed);
        ledger.duplicates.extend(kept);
        self.metrics.last_copies_spared.inc_by(chosen.len() as u64);
        let take = |key| ledger.take_row(&mut write(self.shards.for_key(key)), key);
        let taken = chosen.iter().filter_map(take).collect();
        self.publish_totals(ledger);
        Some(taken)
    }

    /// The shard and position of a listed duplicate, unless it was replaced or protected since.
    fn find_duplicate(&self, prefix: u64) -> Option<(RwLockReadGuard<'_, TableShard>, usize)> {
        let lowest = lowest_key(prefix);
        let shard = read(self.shards.for_key(&lowest));
        let at = shard.rows.list_from(lowest).next()?;
        let row = &shard.rows[at];
        let is_listed = key_prefix(shard.rows.key(at)) == prefix
            && row.has_flag(RowFlag::Duplicate)
            && !row.has_flag(RowFlag::Protected);
        is_listed.then_some((shard, at))
    }
}

/// Evicts the end of a large object. The rest loses its uses, so it follows soon unless it is read.
fn trim_tail(
    ledger: &mut TableLedger,
    shard: &mut TableShard,
    at: usize,
    missing_bytes: u64,
    from_bytes: u64,
) -> Option<TrimmedEnd> {
    let TableEntry { file, object_id, length, chunk_size, chunks, absent, .. } =
        shard.unpack(&shard.rows[at]);
    let trim = trim::plan(length, chunk_size, absent.map(Arc::as_ref), missing_bytes, from_bytes)?;
    let absent = shard.absent.entry(file).or_insert_with(|| Arc::new(Absent::none(chunks)));
    absent.mark_missing(trim.first..chunks);
    let key = *shard.rows.key(at);
    let row = &mut shard.rows[at];
    let reservation = ledger.reservation.split(trim.freed_bytes.min(row.bytes()));
    row.set_flag(RowFlag::Sparse, true);
    row.set_bytes(row.bytes() - reservation.bytes());
    row.stamp = UseStamp::new(row.stamp.used_at_bytes(), 0);
    Some(TrimmedEnd {
        key,
        file,
        object_id,
        absent: Arc::clone(absent),
        chunks: trim.first..chunks,
        bytes: u64::from(trim.first) * u64::from(chunk_size)..length,
        reservation,
        charge_bytes: row.bytes(),
    })
}

//! Selects what a full store evicts, and takes it out of the table: cold duplicates first, then the
//! victims of the eviction policy.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use shoal_proto::limits::SMALL_OBJECT_BYTES_MAX;
use shoal_proto::{ObjectId, ObjectKey};

use super::{KeyPrefix, ObjectTable, TableEntries, TableEntry, key_prefix};
use crate::absent::Absent;
use crate::budget::Reservation;
use crate::{FileId, cut};

/// Most bodies in the catalog that the eviction policy skips in one search for a file.
const PASSED_MAX: usize = 10_000;
/// Most entries that are then scanned for any file.
const SCANNED_MAX: usize = 100_000;
/// Most duplicates that are skipped in one search for a cold one.
const WARM_DUPLICATES_MAX: usize = 16;

/// Which objects may be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Victims {
    /// Any object.
    Any,
    /// Only objects in files or in the pack.
    Files,
}

/// An evicted object, or a part of one.
#[derive(Debug)]
pub(crate) enum Victim {
    Whole(ObjectKey, TableEntry),
    Part(ObjectKey, EvictedPart),
}

/// The evicted end of a large object whose other chunks stay.
#[derive(Debug)]
pub(crate) struct EvictedPart {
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

/// The lowest key with this prefix.
fn lowest(short: KeyPrefix) -> ObjectKey {
    let mut key = [0; 32];
    key[..size_of::<KeyPrefix>()].copy_from_slice(&short.to_be_bytes());
    ObjectKey::new(key)
}

fn find_by_prefix(
    entries: &mut TableEntries,
    shortened: KeyPrefix,
) -> Option<(&ObjectKey, &mut TableEntry)> {
    let found = entries.range_mut(lowest(shortened)..).next();
    found.filter(|(key, _)| key_prefix(key) == shortened)
}

impl ObjectTable {
    /// Removes a duplicate that is cold once `needed_bytes` are stored. Reads do not keep one warm if
    /// its readers can borrow it.
    pub(crate) fn take_duplicate(
        &mut self,
        victims: Victims,
        needed_bytes: u64,
    ) -> Option<(ObjectKey, TableEntry)> {
        let cold_until = self.written_bytes.saturating_add(needed_bytes) - self.cold_after_bytes;
        let mut skipped = 0;
        while skipped < WARM_DUPLICATES_MAX.min(self.duplicates.len()) {
            let (key, object) = self.duplicates.pop_front()?;
            let Some(entry) = self.find_duplicate(&key, object) else { continue };
            let is_small = victims == Victims::Files && entry.is_inline();
            let can_borrow =
                entry.length <= SMALL_OBJECT_BYTES_MAX && !entry.needs_disk.load(Ordering::Relaxed);
            let cold_until = cold_until.max(if can_borrow { self.written_bytes } else { 0 });
            if entry.used_at_bytes.load(Ordering::Relaxed) <= cold_until
                && !is_small
                && !entry.is_held()
            {
                self.metrics.last_copies_spared.inc();
                return Some((key, self.take(&key)?));
            }
            self.duplicates.push_back((key, object));
            skipped += 1;
        }
        None
    }

    /// Removes duplicates with at least `needed_bytes`, warm ones too; none if there are too few.
    /// Those that wait for an expected use stay.
    pub(crate) fn take_any_duplicates(
        &mut self,
        needed_bytes: u64,
    ) -> Option<Vec<(ObjectKey, TableEntry)>> {
        let (mut chosen, mut chosen_bytes) = (HashSet::new(), 0);
        let (mut listed, mut kept) = (self.duplicates.iter(), Vec::new());
        while chosen_bytes < needed_bytes {
            let (key, object) = *listed.next()?;
            let Some(entry) = self.find_duplicate(&key, object) else { continue };
            if entry.is_held() || entry.used_at_bytes.load(Ordering::Relaxed) > self.written_bytes {
                kept.push((key, object));
            } else if chosen.insert(key) {
                chosen_bytes += entry.bytes();
            }
        }
        let passed = self.duplicates.len() - listed.len();
        self.duplicates.drain(..passed);
        self.duplicates.extend(kept);
        self.metrics.last_copies_spared.inc_by(chosen.len() as u64);
        chosen.into_iter().map(|key| Some((key, self.take(&key)?))).collect()
    }

    /// The entry of a listed duplicate, unless it was replaced or protected since.
    fn find_duplicate(&self, key: &ObjectKey, object: ObjectId) -> Option<&TableEntry> {
        self.get(key).filter(|it| it.object_id == object && !it.is_protected)
    }

    /// Like [`ObjectTable::take_victim`], but evicts only the end of objects with at least
    /// `cut_from_bytes`, if enough remains. `needed_bytes` is how much space is needed.
    pub(crate) fn take_part(
        &mut self,
        victims: Victims,
        needed_bytes: u64,
        cut_from_bytes: u64,
    ) -> Option<Victim> {
        if let Some((key, entry)) = self.take_duplicate(victims, needed_bytes) {
            return Some(Victim::Whole(key, entry));
        }
        let (key, mut entry) = self.take_victim(victims, needed_bytes)?;
        let Some(cut) = cut::plan(&entry, needed_bytes, cut_from_bytes) else {
            return Some(Victim::Whole(key, entry));
        };
        let chunks = cut.first..entry.chunks;
        let none = || Arc::new(Absent::none(entry.chunks));
        let absent = Arc::clone(entry.absent.get_or_insert_with(none));
        absent.mark_missing(chunks.clone());
        let part = EvictedPart {
            file: entry.file,
            object_id: entry.object_id,
            absent,
            chunks,
            bytes: u64::from(cut.first) * u64::from(entry.chunk_size)..entry.length,
            reservation: entry.reservation.split(cut.freed_bytes),
            charge_bytes: entry.bytes(),
        };
        self.eviction.put_back(key_prefix(&key), entry.bytes());
        self.departed.recall(&key);
        self.entries.insert(key, entry);
        Some(Victim::Part(key, part))
    }

    /// Removes the next victim; `None` if all are in use.
    pub(crate) fn take_victim(
        &mut self,
        victims: Victims,
        needed_bytes: u64,
    ) -> Option<(ObjectKey, TableEntry)> {
        let bulky_above_bytes = self.cold_after_bytes.max(SMALL_OBJECT_BYTES_MAX);
        let Self { entries, eviction, metrics, .. } = self;
        let (promoted, mut passed) = (eviction.promoted(), 0);
        let is_held = |shortened: &KeyPrefix| {
            let Some((_, entry)) = find_by_prefix(entries, *shortened) else { return false };
            let is_small = victims == Victims::Files && entry.is_inline();
            passed += usize::from(is_small);
            entry.is_held() || (is_small && passed <= PASSED_MAX)
        };
        let victim = if victims == Victims::Any && needed_bytes > bulky_above_bytes {
            eviction.victim_for_bulky(bulky_above_bytes, is_held)?
        } else {
            eviction.victim(is_held)?
        };
        metrics.admitted.inc_by(eviction.promoted() - promoted);
        let (&(mut key), entry) = find_by_prefix(entries, victim)?;
        if victims == Victims::Files && entry.is_inline() {
            eviction.put_back(victim, entry.bytes());
            key = self.find_file(&key)?;
        }
        let entry = self.take(&key)?;
        self.departed.remember(&key, entry.bytes());
        Some((key, entry))
    }

    /// Finds an evictable file or packed body among the keys from `start` on.
    fn find_file(&self, start: &ObjectKey) -> Option<ObjectKey> {
        let entries = self.entries.range(start..).chain(self.entries.range(..start));
        let is_evictable = |it: &TableEntry| !(it.is_inline() || it.is_protected || it.is_held());
        entries.take(SCANNED_MAX).find(|(_, entry)| is_evictable(entry)).map(|(key, _)| *key)
    }
}

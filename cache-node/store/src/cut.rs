//! PURE. Selects the chunks of a large object that are evicted when space is needed.
//!
//! The end is evicted first: clients mostly request the beginning of large objects, and clients
//! that read everything need the end last. The minimum size of a part limits how often the index
//! must be updated. If too little would remain, the whole object is evicted.

use shoal_proto::manifest::chunk_length;

use super::charge;
use super::record::has_own_file;
use super::table::TableEntry;

/// Objects at least this large are evicted piece by piece, in bytes.
pub const CUT_FROM_BYTES: u64 = 64 * 1024 * 1024;
/// The smallest part that is evicted, and the smallest remainder, is [`CUT_FROM_BYTES`] divided by
/// this.
const STEP_PART: u64 = 4;
/// Most parts in which an object is evicted.
const STEPS_MAX: u64 = 64;

/// The part of an object that is evicted.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Cut {
    /// This chunk and all later ones are evicted.
    pub(super) first: u32,
    /// Bytes of the budget that this frees.
    pub(super) freed_bytes: u64,
}

/// Plans the eviction of an unused object, to free `needed_bytes`; `None` if the whole object is to
/// be evicted.
pub(super) fn plan(entry: &TableEntry, needed_bytes: u64, cut_from_bytes: u64) -> Option<Cut> {
    let TableEntry { length, chunks, chunk_size, .. } = *entry;
    if !has_own_file(length) || chunk_size == 0 || length < cut_from_bytes {
        return None;
    }
    let step_bytes = needed_bytes.max(cut_from_bytes / STEP_PART).max(length / STEPS_MAX);
    let (mut first, mut freed_bytes, mut left_bytes) = (chunks, 0, 0);
    for chunk in (0..chunks).rev().filter(|chunk| entry.has(*chunk)) {
        let bytes = charge::for_piece(chunk_length(length, chunk_size, chunk));
        if freed_bytes < step_bytes {
            (first, freed_bytes) = (chunk, freed_bytes + bytes);
        } else {
            left_bytes += bytes;
        }
    }
    // The first partial eviction adds one bit per chunk to the record.
    let bits_bytes = entry.absent.as_ref().map_or(charge::for_bitmap(chunks.into()), |_| 0);
    let enough_is_left = left_bytes >= (cut_from_bytes / STEP_PART).max(1);
    (enough_is_left && freed_bytes > bits_bytes)
        .then(|| Cut { first, freed_bytes: freed_bytes - bits_bytes })
}

#[cfg(test)]
mod tests {
    use std::sync::Weak;

    use shoal_proto::ObjectId;

    use super::super::FileId;
    use super::super::budget::Budget;
    use super::super::record::ObjectRecord;
    use super::*;

    const MIB: u64 = 1024 * 1024;

    fn entry(length: u64, absent: &[u32]) -> TableEntry {
        let chunks = length.div_ceil(MIB) as u32;
        let bits = super::super::absent::Absent::none(chunks);
        absent.iter().for_each(|chunk| bits.mark_missing(*chunk..chunk + 1));
        let record = ObjectRecord {
            slot: None,
            file: FileId(7),
            object_id: ObjectId::new([1; 32]),
            length,
            chunks,
            stored_ms: 0,
            charge_bytes: length,
            absent: bits.bits(),
            chunk_size: MIB as u32,
            is_protected: false,
            is_prefetched: false,
        };
        let budget = Budget::new(u64::MAX, prometheus::IntGauge::new("b", "b").unwrap());
        TableEntry::new(&record, budget.reserve(length).unwrap(), Weak::new())
    }

    /// The present chunks that are evicted, last first.
    fn chunks(entry: &TableEntry, needed_bytes: u64) -> Option<Vec<u32>> {
        let cut = plan(entry, needed_bytes, 8 * MIB)?;
        Some((cut.first..entry.chunks).rev().filter(|chunk| entry.has(*chunk)).collect())
    }

    #[test]
    fn the_end_is_evicted_first_in_steps() {
        assert_eq!(chunks(&entry(10 * MIB, &[]), 1), Some(vec![9, 8]));
        assert_eq!(chunks(&entry(10 * MIB, &[8, 3]), 3 * MIB), Some(vec![9, 7, 6]));
        assert_eq!(chunks(&entry(256 * MIB, &[]), 1).unwrap().len(), 4, "at most 64 times");
        let odd = plan(&entry(10 * MIB - 5000, &[9]), 1, 8 * MIB).unwrap();
        assert_eq!(odd.freed_bytes, 2 * MIB, "it was cut before");
        assert_eq!(odd.first, 7);
        let last = plan(&entry(10 * MIB - 5000, &[]), 1, 8 * MIB).unwrap();
        assert_eq!(last.freed_bytes, 3 * MIB - 4096 - charge::for_bitmap(10));
        assert_eq!(last.first, 7);
    }

    #[test]
    fn object_is_evicted_whole_if_it_or_its_remainder_is_small() {
        assert_eq!(chunks(&entry(7 * MIB, &[]), 1), None, "small");
        assert_eq!(chunks(&entry(10 * MIB, &[]), 9 * MIB), None, "too little would be left");
        assert_eq!(chunks(&entry(10 * MIB, &[2, 3, 4, 5, 6, 7, 8]), 1), None, "no more to cut");
        let mut inline = entry(10 * MIB, &[]);
        inline.chunk_size = 0;
        assert_eq!(chunks(&inline, 1), None, "an earlier version wrote it");
    }
}

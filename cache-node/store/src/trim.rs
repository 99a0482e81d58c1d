//! PURE. Selects the chunks of a large object that are evicted when space is needed.
//!
//! The end is evicted first: clients mostly request the beginning of large objects, and clients
//! that read everything need the end last. The minimum size of a step limits how often the index
//! must be updated. If too little would remain, the whole object is evicted.

use shoal_proto::manifest::{chunk_count, chunk_length};

use super::absent::Absent;
use super::catalog_row::has_own_file;
use super::charge;

/// Objects at least this large are evicted piece by piece, in bytes.
pub const TRIM_FROM_BYTES: u64 = 64 * 1024 * 1024;
/// The smallest end that is evicted, and the smallest remainder, is [`TRIM_FROM_BYTES`] divided by
/// this.
const STEP_DIVISOR: u64 = 4;
/// Most steps in which an object is evicted.
const STEPS_MAX: u64 = 64;

/// The part of an object that is evicted.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Trim {
    /// This chunk and all later ones are evicted.
    pub(super) first: u32,
    /// Bytes of the budget that this frees.
    pub(super) freed_bytes: u64,
}

/// Plans the eviction of an unused object, to free `needed_bytes`; `None` if the whole object is to
/// be evicted.
pub(super) fn plan(
    length: u64,
    chunk_size: u32,
    absent: Option<&Absent>,
    needed_bytes: u64,
    trim_from_bytes: u64,
) -> Option<Trim> {
    if !has_own_file(length) || chunk_size == 0 || length < trim_from_bytes {
        return None;
    }
    let chunks = chunk_count(length, chunk_size);
    let step_bytes = needed_bytes.max(trim_from_bytes / STEP_DIVISOR).max(length / STEPS_MAX);
    let mut first = chunks;
    let mut freed_bytes = 0;
    let mut left_bytes = 0;
    for chunk in (0..chunks).rev().filter(|chunk| !absent.is_some_and(|it| it.has(*chunk))) {
        let bytes = charge::for_piece(chunk_length(length, chunk_size, chunk));
        if freed_bytes < step_bytes {
            first = chunk;
            freed_bytes += bytes;
        } else {
            left_bytes += bytes;
        }
    }
    // The first partial eviction adds one bit per chunk to the row.
    let bits_bytes = absent.map_or(charge::for_bitmap(chunks.into()), |_| 0);
    let enough_is_left = left_bytes >= (trim_from_bytes / STEP_DIVISOR).max(1);
    (enough_is_left && freed_bytes > bits_bytes)
        .then(|| Trim { first, freed_bytes: freed_bytes - bits_bytes })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    fn plan_without(length: u64, missing: &[u32], needed_bytes: u64) -> Option<Trim> {
        let absent = Absent::none(length.div_ceil(MIB) as u32);
        missing.iter().for_each(|chunk| absent.mark_missing(*chunk..chunk + 1));
        plan(length, MIB as u32, (!missing.is_empty()).then_some(&absent), needed_bytes, 8 * MIB)
    }

    /// The present chunks that are evicted, last first.
    fn chunks(length: u64, missing: &[u32], needed_bytes: u64) -> Option<Vec<u32>> {
        let evicted =
            plan_without(length, missing, needed_bytes)?.first..length.div_ceil(MIB) as u32;
        Some(evicted.rev().filter(|chunk| !missing.contains(chunk)).collect())
    }

    #[test]
    fn the_end_is_evicted_first_in_steps() {
        assert_eq!(chunks(10 * MIB, &[], 1), Some(vec![9, 8]));
        assert_eq!(chunks(10 * MIB, &[8, 3], 3 * MIB), Some(vec![9, 7, 6]));
        assert_eq!(chunks(256 * MIB, &[], 1).unwrap().len(), 4, "at most 64 times");
        let odd = plan_without(10 * MIB - 5000, &[9], 1).unwrap();
        assert_eq!(odd.freed_bytes, 2 * MIB, "it was trimmed before");
        assert_eq!(odd.first, 7);
        let last = plan_without(10 * MIB - 5000, &[], 1).unwrap();
        assert_eq!(last.freed_bytes, 3 * MIB - 4096 - charge::for_bitmap(10));
        assert_eq!(last.first, 7);
    }

    #[test]
    fn object_is_evicted_whole_if_it_or_its_remainder_is_small() {
        assert_eq!(chunks(7 * MIB, &[], 1), None, "small");
        assert_eq!(chunks(10 * MIB, &[], 9 * MIB), None, "too little would be left");
        assert_eq!(chunks(10 * MIB, &[2, 3, 4, 5, 6, 7, 8], 1), None, "no more to trim");
        assert_eq!(plan(10 * MIB, 0, None, 1, 8 * MIB), None, "an earlier version wrote it");
    }
}

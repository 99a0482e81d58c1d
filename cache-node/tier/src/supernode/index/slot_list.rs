//! PURE. Compact lists of the slots that hold an object. They are the values of the column family
//! `holders`, and the merge operands that change these values without a read.
//!
//! A list is a sequence of varints, one per slot in ascending order: the distance from the previous
//! slot (from 0 for the first), shifted left by one. The lowest bit means that the slot no longer
//! holds the object. Such entries exist only in operands, and are left out of merged values.
//!
//! Invariants: merging is associative, and the later entry of a slot wins; every byte sequence can
//! be read: after the first invalid byte, the rest is ignored.

use rocksdb::{MergeOperands, Options};

/// A small number that represents a node in lists of holders.
pub type Slot = u16;

/// The operator's name, which RocksDB stores. Another format needs another name.
const OPERATOR: &std::ffi::CStr = c"shoal-slots-1";
const FILTER: &std::ffi::CStr = c"shoal-held-1";
/// Above this many entries, merging through a table of all slots is faster than sorting.
const SORTED_MAX: usize = 512;

/// Entries of a list: slots, and whether each holds the object.
#[derive(Clone, Debug)]
pub(super) struct SlotListIter<'a> {
    bytes: &'a [u8],
    slot: Slot,
}

/// Reads a list.
pub(super) fn entries(bytes: &[u8]) -> SlotListIter<'_> {
    SlotListIter { bytes, slot: 0 }
}

impl Iterator for SlotListIter<'_> {
    type Item = (Slot, bool);

    fn next(&mut self) -> Option<(Slot, bool)> {
        let mut code = 0u32;
        let mut shift = 0;
        loop {
            let (&byte, rest) = self.bytes.split_first()?;
            self.bytes = rest;
            code |= u32::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                break;
            }
            shift += 7;
            if shift > 14 {
                return self.end();
            }
        }
        let distance = Slot::try_from(code >> 1).ok().filter(|distance| *distance > 0);
        match distance.and_then(|distance| self.slot.checked_add(distance)) {
            Some(slot) => {
                self.slot = slot;
                Some((slot, code & 1 == 0))
            }
            None => self.end(),
        }
    }
}

impl SlotListIter<'_> {
    fn end(&mut self) -> Option<(Slot, bool)> {
        self.bytes = &[];
        None
    }
}

/// The list of `entries`, which are in ascending order of slots.
pub(super) fn encode(entries: impl IntoIterator<Item = (Slot, bool)>) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_into(&mut bytes, entries);
    bytes
}

/// Appends the list of `entries`, which are in ascending order of slots.
pub(super) fn encode_into(bytes: &mut Vec<u8>, entries: impl IntoIterator<Item = (Slot, bool)>) {
    let mut before = 0;
    for (slot, holds) in entries {
        let mut code = u32::from(slot - before) << 1 | u32::from(!holds);
        before = slot;
        while code >= 0x80 {
            bytes.push(code.to_le_bytes()[0] | 0x80);
            code >>= 7;
        }
        bytes.push(code.to_le_bytes()[0]);
    }
}

/// Merges `lists`, oldest first. An object that all nodes of a large cluster have just fetched has
/// thousands of lists, which are merged on every read.
pub(super) fn fold<'a>(lists: impl IntoIterator<Item = &'a [u8]>) -> Vec<(Slot, bool)> {
    let mut all: Vec<(Slot, bool)> = lists.into_iter().flat_map(entries).collect();
    if all.len() > SORTED_MAX {
        return fold_by_table(&all);
    }
    all.sort_by_key(|(slot, _)| *slot);
    all.dedup_by(|later, kept| {
        let is_same = later.0 == kept.0;
        if is_same {
            *kept = *later;
        }
        is_same
    });
    all
}

/// The last entry of each slot, in ascending order of slots.
fn fold_by_table(all: &[(Slot, bool)]) -> Vec<(Slot, bool)> {
    let highest = all.iter().map(|(slot, _)| *slot).max().unwrap_or_default();
    let mut table = vec![None; usize::from(highest) + 1];
    for &(slot, holds) in all {
        table[usize::from(slot)] = Some(holds);
    }
    (0..=highest).zip(table).filter_map(|(slot, holds)| Some((slot, holds?))).collect()
}

/// Applies one change to entries in ascending order of slots.
pub(super) fn apply(all: &mut Vec<(Slot, bool)>, entry: (Slot, bool)) {
    if all.last().is_none_or(|last| last.0 < entry.0) {
        return all.push(entry);
    }
    match all.binary_search_by_key(&entry.0, |(slot, _)| *slot) {
        Ok(at) => all[at] = entry,
        Err(at) => all.insert(at, entry),
    }
}

fn merge(value: Option<&[u8]>, operands: &MergeOperands) -> Vec<u8> {
    let all = fold(value.into_iter().chain(operands.iter()));
    encode(all.into_iter().filter(|(_, holds)| *holds))
}

fn merge_operands(operands: &MergeOperands) -> Vec<u8> {
    encode(fold(operands.iter()))
}

/// Makes RocksDB merge lists, and remove empty ones during compaction.
pub(super) fn set_merge_options(options: &mut Options) {
    options.set_merge_operator(
        OPERATOR,
        |_: &[u8], value: Option<&[u8]>, operands: &MergeOperands| Some(merge(value, operands)),
        |_: &[u8], _: Option<&[u8]>, operands: &MergeOperands| Some(merge_operands(operands)),
    );
    // Readers treat an empty value as absent, so replicas may differ here.
    options.set_compaction_filter(FILTER, |_: u32, _: &[u8], value: &[u8]| {
        if value.is_empty() {
            rocksdb::CompactionDecision::Remove
        } else {
            rocksdb::CompactionDecision::Keep
        }
    });
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn value(lists: &[&[u8]]) -> Vec<u8> {
        encode(fold(lists.iter().copied()).into_iter().filter(|(_, holds)| *holds))
    }

    #[test]
    fn a_slot_takes_a_byte_or_two() {
        assert_eq!(encode([(1, true)]), [2]);
        assert_eq!(encode([(63, true), (64, false)]), [126, 3]);
        assert_eq!(encode([(4_096, true)]).len(), 2);
        assert_eq!(encode((1..=100).map(|slot| (slot, true))).len(), 100);
    }

    #[test]
    fn the_later_entry_wins() {
        let add = encode([(7, true)]);
        let drop = encode([(7, false)]);
        assert!(value(&[&add, &drop]).is_empty());
        assert_eq!(value(&[&drop, &add]), add);
        let both = encode([(3, true), (7, true)]);
        assert_eq!(value(&[&add, &encode([(3, true)])]), both);
        assert_eq!(value(&[&both, &drop]), encode([(3, true)]));
    }

    #[test]
    fn invalid_byte_ends_the_list() {
        assert_eq!(entries(&[2, 0x80]).collect::<Vec<_>>(), [(1, true)]);
        assert_eq!(entries(&[0, 2]).count(), 0, "zero distance");
        assert_eq!(entries(&[0xff, 0xff, 0xff, 1, 2]).count(), 0, "too long");
        let highest = encode([(u16::MAX, true)]);
        assert_eq!(entries(&[&highest[..], &[2]].concat()).count(), 1, "beyond the last slot");
    }

    fn list() -> impl Strategy<Value = Vec<u8>> {
        let sorted = prop::collection::btree_map(1u16.., any::<bool>(), 0..6).prop_map(encode);
        prop_oneof![sorted, prop::collection::vec(any::<u8>(), 0..8)]
    }

    proptest! {
        #[test]
        fn lists_round_trip(slots in prop::collection::btree_map(1u16.., any::<bool>(), 0..40)) {
            let bytes = encode(slots.clone());
            prop_assert_eq!(entries(&bytes).collect::<Vec<_>>(), slots.into_iter().collect::<Vec<_>>());
        }

        #[test]
        fn last_entry_of_a_slot_wins_for_any_number_of_lists(
            changes in prop::collection::vec((1u16..400, any::<bool>()), 0..2 * SORTED_MAX),
        ) {
            let lists: Vec<_> = changes.iter().map(|change| encode([*change])).collect();
            let mut expected = Vec::new();
            for change in changes {
                apply(&mut expected, change);
            }
            prop_assert_eq!(fold(lists.iter().map(Vec::as_slice)), expected);
        }

        #[test]
        fn merging_is_associative_whatever_the_bytes(
            lists in prop::collection::vec(list(), 1..8),
            from in 0usize..8,
            count in 0usize..8,
        ) {
            let lists: Vec<&[u8]> = lists.iter().map(Vec::as_slice).collect();
            let from = from.min(lists.len());
            let to = (from + count).min(lists.len());
            let some = encode(fold(lists[from..to].iter().copied()));
            let mut fewer = lists[..from].to_vec();
            fewer.push(&some);
            fewer.extend(&lists[to..]);
            prop_assert_eq!(value(&fewer), value(&lists));
            prop_assert_eq!(encode(fold(fewer)), encode(fold(lists)));
        }
    }
}

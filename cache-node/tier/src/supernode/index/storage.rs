//! The index's column families in RocksDB: their options, and how they are read.

use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, DB, IteratorMode, Options,
    PrefixRange, ReadOptions,
};
use shoal_proto::wire::v1;
use shoal_proto::{NodeId, ObjectKey, ObjectRef};

use super::slot_list::{self, Slot};
use super::slots::SlotTable;
use super::tables::{self, COLUMN_FAMILIES, HEADS, HOLDERS, PARTIAL};
use super::{Holding, IndexError, IndexedHolders, decode};

/// If more nodes than this hold a whole object, a reply considers only a sample of about this size.
const CONSIDERED_MAX: usize = 256;
/// Filter bits per key, in families that are read by whole keys.
const FILTER_BITS: f64 = 10.0;
/// The size of a write buffer's filter, relative to the buffer.
const BUFFER_FILTER_RATIO: f64 = 0.01;
/// How many new files of a large family are merged together. Fewer would rewrite it more often.
const NEW_TABLES_MAX: i32 = 4;
/// The block cache that all families share, in bytes.
const BLOCK_CACHE_BYTES: usize = 64 * 1024 * 1024;

/// Returns the families with their options. Other options come from `base`.
pub fn descriptors(base: &Options) -> Vec<ColumnFamilyDescriptor> {
    let cache = Cache::new_lru_cache(BLOCK_CACHE_BYTES);
    let descriptor =
        |name: &str| ColumnFamilyDescriptor::new(name, options(name, base.clone(), &cache));
    COLUMN_FAMILIES.into_iter().map(descriptor).collect()
}

fn options(name: &str, mut options: Options, cache: &Cache) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    if name == HOLDERS || name == HEADS {
        blocks.set_bloom_filter(FILTER_BITS, false);
        // The last level has almost all keys, and most requested keys exist.
        options.set_optimize_filters_for_hits(true);
    }
    if name == HEADS {
        // Each miss looks for an absent head, which would search the whole depth of the buffer.
        options.set_memtable_prefix_bloom_ratio(BUFFER_FILTER_RATIO);
        options.set_memtable_whole_key_filtering(true);
    }
    options.set_block_based_table_factory(&blocks);
    if [HOLDERS, HEADS, PARTIAL].contains(&name) {
        options.set_level_zero_file_num_compaction_trigger(NEW_TABLES_MAX);
    }
    if name == HOLDERS {
        slot_list::set_merge_options(&mut options);
    }
    options
}

/// A family's handle.
pub(super) fn family<'a>(db: &'a DB, name: &'static str) -> Result<&'a ColumnFamily, IndexError> {
    db.cf_handle(name).ok_or(IndexError::Family { name })
}

type RawRow = Result<(Box<[u8]>, Box<[u8]>), rocksdb::Error>;

/// All entries of a family under `prefix`, in order.
pub(super) fn scan<'a>(
    db: &'a DB,
    name: &'static str,
    prefix: &[u8],
) -> Result<impl Iterator<Item = RawRow> + use<'a>, IndexError> {
    let mut options = ReadOptions::default();
    if !prefix.is_empty() {
        options.set_iterate_range(PrefixRange(prefix.to_vec()));
    }
    Ok(db.iterator_cf_opt(family(db, name)?, options, IteratorMode::Start))
}

/// Reads the stored head of a key.
pub(super) fn read_head(db: &DB, key: &ObjectKey) -> Result<Option<v1::IndexHead>, IndexError> {
    let value = db.get_pinned_cf(family(db, HEADS)?, key.as_bytes())?;
    value.map(|value| decode(HEADS, &value)).transpose()
}

/// Reads the slots that have an object whole, including void ones.
pub(super) fn read_complete(db: &DB, object: ObjectRef) -> Result<Vec<(Slot, bool)>, IndexError> {
    let value = db.get_pinned_cf(family(db, HOLDERS)?, object.0)?;
    Ok(value.map(|value| slot_list::entries(&value).collect()).unwrap_or_default())
}

type SlotBitmap = (Slot, Box<[u8]>);

/// Reads the slots that have parts of an object, including void ones.
pub(super) fn read_partial(
    db: &DB,
    object: ObjectRef,
) -> Result<impl Iterator<Item = Result<SlotBitmap, IndexError>> + use<'_>, IndexError> {
    let corrupt = || IndexError::Corrupt { family: PARTIAL };
    Ok(scan(db, PARTIAL, &object.0)?.map(move |entry| {
        let (key, value) = entry?;
        let (_, slot) = tables::split_partial_key(&key).ok_or_else(corrupt)?;
        Ok((slot, value))
    }))
}

/// Selects a sample of the holders of a popular object.
#[derive(Clone, Copy, Debug, Default)]
pub struct HolderSample {
    /// Always included if it holds the object.
    pub preferred: NodeId,
    /// Different values select different holders.
    pub rotation: u64,
}

/// PURE. Samples the slots, keeping their ascending order.
fn select(all: &[(Slot, bool)], preferred: Option<Slot>, rotation: u64) -> Vec<Slot> {
    let step = all.len().div_ceil(CONSIDERED_MAX).max(1);
    let first = (rotation % step as u64) as usize;
    let selected = all
        .iter()
        .enumerate()
        .filter(|(at, (slot, _))| at % step == first || preferred == Some(*slot));
    selected.map(|(_, (slot, _))| *slot).collect()
}

/// Reads the holders of an object, by node id. If more than [`CONSIDERED_MAX`] nodes have the whole
/// object, `interest` selects a sample of about that size.
pub(super) fn read_holdings(
    db: &DB,
    slots: &SlotTable,
    object: ObjectRef,
    interest: Option<HolderSample>,
) -> Result<Vec<(NodeId, Holding)>, IndexError> {
    let all = read_complete(db, object)?;
    if let Some(HolderSample { preferred, rotation }) = interest
        && all.len() > CONSIDERED_MAX
    {
        let selected = select(&all, slots.find(preferred), rotation).into_iter();
        let nodes = selected.filter_map(|slot| slots.node(slot));
        return Ok(nodes.map(|node| (node, Holding::Complete)).collect());
    }
    let has_all = |slot: Slot| all.binary_search_by_key(&slot, |(slot, _)| *slot).is_ok();
    let node = |slot: Slot| slots.node(slot);
    let mut found: Vec<_> =
        all.iter().filter_map(|(slot, _)| Some((node(*slot)?, Holding::Complete))).collect();
    if slots.any_partials() {
        for entry in read_partial(db, object)? {
            let (slot, bitmap) = entry?;
            if let Some(node) = node(slot)
                && !has_all(slot)
            {
                found.push((node, Holding::Bitmap(bitmap.into_vec())));
            }
        }
    }
    found.sort_unstable_by_key(|(node, _)| *node);
    Ok(found)
}

/// Whether a node holds any part of an object. Most have a complete holder, which needs no iterator.
pub(super) fn is_held(db: &DB, slots: &SlotTable, object: ObjectRef) -> Result<bool, IndexError> {
    Ok(read_complete(db, object)?.iter().any(|(slot, _)| slots.node(*slot).is_some())
        || !read_holdings(db, slots, object, None)?.is_empty())
}

/// Reads the complete and partial holders of many objects.
pub(super) fn locate(
    db: &DB,
    slots: &SlotTable,
    objects: &[ObjectRef],
) -> Result<Vec<IndexedHolders>, IndexError> {
    let keys = objects.iter().map(|object| &object.0);
    let values = db.batched_multi_get_cf(family(db, HOLDERS)?, keys, false);
    let mut found = Vec::with_capacity(objects.len());
    for (value, object) in values.into_iter().zip(objects) {
        let value = value?;
        let all = value.iter().flat_map(|value| slot_list::entries(value));
        let complete = all.filter_map(|(slot, _)| slots.node(slot)).collect();
        let mut holders = IndexedHolders { complete, partial: Vec::new() };
        if slots.any_partials() {
            for entry in read_partial(db, *object)? {
                let node = slots.node(entry?.0);
                holders.partial.extend(node.filter(|node| !holders.complete.contains(node)));
            }
        }
        found.push(holders);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_holders_are_sampled() {
        let all: Vec<(Slot, bool)> = (1..=10_000).map(|slot| (slot, true)).collect();
        let some = select(&all, Some(77), 5);
        assert!((200..=CONSIDERED_MAX + 1).contains(&some.len()), "{}", some.len());
        assert!(some.contains(&77) && some.is_sorted());
        assert!(!select(&all, None, 6).iter().any(|slot| *slot != 77 && some.contains(slot)));
        assert_eq!(select(&all[..3], None, 9), [1, 2, 3]);
    }
}

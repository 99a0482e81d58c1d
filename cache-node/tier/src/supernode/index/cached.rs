//! Reads a key's head and holders on the caller's thread, if RocksDB has them in memory. Handing the
//! lookup to the blocking pool and back costs more than the lookup itself.
//!
//! Invariant: nothing here waits for the disk, or merges long lists. A read that cannot finish under
//! these rules returns `None`; the caller then reads on the blocking pool, which reports errors.

use std::sync::LazyLock;

use rocksdb::{DB, DBPinnableSlice, IteratorMode, PrefixRange, ReadOptions, ReadTier};
use shoal_proto::wire::v1;
use shoal_proto::{NodeId, ObjectId, ObjectKey, ObjectRef};

use super::tables::{HEADS, HOLDERS, PARTIAL};
use super::{Holding, Index, IndexError, apply_fences, decode, slot_list, storage};

/// With more nodes than this, holders are not read here: a read merges one list per new holder.
const NODES_MAX: usize = 256;
/// Most deleted rows that a search for partial holders skips here.
const DELETED_ROWS_MAX: u64 = 64;

/// What the index has of a key.
#[derive(Debug, Default, PartialEq)]
pub struct CachedKey {
    /// The result of [`Index::head`].
    pub head: Option<v1::IndexHead>,
    /// The holders of that object by node id, including nodes that are down.
    pub holders: Vec<(NodeId, Holding)>,
}

impl Index {
    /// Reads a key without an object, or with an object that has only complete holders.
    pub fn read_cached(&self, key: &ObjectKey) -> Option<CachedKey> {
        let (db, tables) = self.read(|live| (live.db.clone(), live.tables.clone()));
        let Some(value) = read_cached_value(&db, HEADS, key.as_bytes()).ok()? else {
            return Some(CachedKey::default());
        };
        let Some(head) = apply_fences(&tables.fences, key, decode(HEADS, &value).ok()?) else {
            return Some(CachedKey::default());
        };
        if tables.slots.count_nodes() > NODES_MAX {
            return None;
        }
        let object = ObjectRef::from(&ObjectId::try_from(head.object_id.as_ref()).ok()?);
        if head.chunk_count > 1 && tables.slots.any_partials() && may_have_partials(&db, object) {
            return None;
        }
        let list = read_cached_value(&db, HOLDERS, &object.0).ok()??;
        let nodes = slot_list::entries(&list).filter_map(|(slot, _)| tables.slots.node(slot));
        let mut holders: Vec<_> = nodes.map(|node| (node, Holding::Complete)).collect();
        holders.sort_unstable_by_key(|(node, _)| *node);
        (!holders.is_empty()).then_some(CachedKey { head: Some(head), holders })
    }
}

/// False only if the write buffers and the block cache prove that no node holds a part of the object.
fn may_have_partials(db: &DB, object: ObjectRef) -> bool {
    let mut options = ReadOptions::default();
    options.set_read_tier(ReadTier::BlockCache);
    options.set_iterate_range(PrefixRange(object.0));
    options.set_max_skippable_internal_keys(DELETED_ROWS_MAX);
    storage::family(db, PARTIAL).map_or(true, |family| {
        db.iterator_cf_opt(family, options, IteratorMode::Start).next().is_some()
    })
}

/// Reads a row from the write buffers or the block cache; fails if the disk is needed.
fn read_cached_value<'a>(
    db: &'a DB,
    family: &'static str,
    key: &[u8],
) -> Result<Option<DBPinnableSlice<'a>>, IndexError> {
    static IN_MEMORY: LazyLock<ReadOptions> = LazyLock::new(|| {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::BlockCache);
        options
    });
    Ok(db.get_pinned_cf_opt(storage::family(db, family)?, key, &IN_MEMORY)?)
}

//! One shard of the memory cache: its entries, and their eviction policy.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use shoal_eviction::Policy;
use shoal_kernel::Pages;

use super::values::{BorrowedObject, CachedManifest};
use crate::FileId;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum CacheSection {
    Manifest,
    Chunk(u32),
    /// A whole borrowed object. A prefix of its key serves as the file number.
    Borrowed,
}

pub(super) type CacheSlot = (FileId, CacheSection);

#[derive(Clone, Debug)]
pub(super) enum CachedValue {
    Manifest(Arc<CachedManifest>),
    Chunk(Bytes),
    /// A chunk of a large body that plain HTTP/1 clients read, and the range of chunks that were
    /// moved together with it.
    Pages(Pages, Range<u32>),
    Borrowed(BorrowedObject),
}

/// Clients cannot choose these keys, so a fast hash is safe.
type CachedValues = HashMap<CacheSlot, CachedValue, RandomState>;

#[derive(Debug, Default)]
pub(super) struct CacheEntries {
    stored: CachedValues,
    /// Apart from the others, because they are listed regularly.
    borrowed: CachedValues,
    pub(super) eviction: Policy<CacheSlot>,
}

impl CacheEntries {
    pub(super) fn get(&self, slot: &CacheSlot) -> Option<&CachedValue> {
        if slot.1 == CacheSection::Borrowed { &self.borrowed } else { &self.stored }.get(slot)
    }

    /// Sets the value of a slot, and returns the previous one. The policy is not changed.
    pub(super) fn set(&mut self, slot: CacheSlot, value: CachedValue) -> Option<CachedValue> {
        self.values_for(&slot).insert(slot, value)
    }

    pub(super) fn list_borrowed(&self) -> impl Iterator<Item = &BorrowedObject> {
        self.borrowed.values().filter_map(|value| match value {
            CachedValue::Borrowed(object) => Some(object),
            _ => None,
        })
    }

    /// Removes the value in `slot`, and the chunks that share its memory, which would otherwise not
    /// be freed.
    pub(super) fn take(&mut self, slot: CacheSlot, freed: &mut Vec<CachedValue>) {
        let held = self.values_for(&slot).remove(&slot);
        if let Some(CachedValue::Pages(_, group)) = &held {
            for other in group.clone().map(|index| (slot.0, CacheSection::Chunk(index))) {
                if let Some(held) = self.stored.remove(&other) {
                    self.eviction.on_remove(&other);
                    freed.push(held);
                }
            }
        }
        freed.extend(held);
    }

    fn values_for(&mut self, slot: &CacheSlot) -> &mut CachedValues {
        if slot.1 == CacheSection::Borrowed { &mut self.borrowed } else { &mut self.stored }
    }
}

//! The staged writes of a group of log positions. Reads within the group see them on top of the
//! database.
//!
//! Most writes change complete holders. These are collected, sorted, and added to the write batch
//! at the end with one merge per object, so that the memtable receives them in key order. All other
//! writes go into the batch immediately.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use prost::Message;
use rocksdb::{DB, WriteBatch};
use shoal_proto::wire::v1;
use shoal_proto::{ObjectKey, ObjectRef};

use super::IndexError;
use super::slot_list::{self, Slot};
use super::storage::{self, family};
use super::tables::{self, DIGEST, HEADS, HOLDERS, PARTIAL, PartialKey, RUNNING};

/// The kind of a staged write in digests.
const PUT: u8 = 1;
const DELETE: u8 = 2;
const HOLDS: u8 = 3;
const LACKS: u8 = 4;

fn length(bytes: &[u8]) -> [u8; 8] {
    (bytes.len() as u64).to_be_bytes()
}

/// A staged change of one object's list of holders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct HolderChange {
    object: ObjectRef,
    sequence: usize,
    slot: Slot,
    holds: bool,
}

/// A group's staged writes over the database.
pub(super) struct Staging<'a> {
    db: &'a DB,
    batch: &'a mut WriteBatch,
    heads: BTreeMap<ObjectKey, Option<v1::IndexHead>>,
    partials: BTreeMap<PartialKey, bool>,
    changes: Vec<HolderChange>,
    /// The digest of everything that the current position stages.
    pub(super) digest: blake3::Hasher,
}

impl<'a> Staging<'a> {
    pub(super) fn new(db: &'a DB, batch: &'a mut WriteBatch) -> Self {
        let heads = BTreeMap::new();
        let partials = BTreeMap::new();
        let digest = blake3::Hasher::new();
        Self { db, batch, heads, partials, changes: Vec::new(), digest }
    }

    fn hash_write(&mut self, what: u8, name: &str, fields: [&[u8]; 2]) {
        self.digest.update(&[what]).update(&length(name.as_bytes())).update(name.as_bytes());
        for field in fields {
            self.digest.update(&length(field)).update(field);
        }
    }

    /// Stages a write that the group does not read.
    pub(super) fn write(
        &mut self,
        name: &'static str,
        key: &[u8],
        value: Option<impl AsRef<[u8]>>,
    ) -> Result<(), IndexError> {
        let family = family(self.db, name)?;
        match value.as_ref().map(AsRef::as_ref) {
            Some(value) => {
                self.batch.put_cf(family, key, value);
                self.hash_write(PUT, name, [key, value]);
            }
            None => {
                self.batch.delete_cf(family, key);
                self.hash_write(DELETE, name, [key, &[]]);
            }
        }
        Ok(())
    }

    /// Stages a write to the family `digest`, which the digest does not cover.
    pub(super) fn write_unhashed(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), IndexError> {
        let family = family(self.db, DIGEST)?;
        match value {
            Some(value) => self.batch.put_cf(family, key, value),
            None => self.batch.delete_cf(family, key),
        }
        Ok(())
    }

    /// Stages the removal of keys from that family.
    pub(super) fn delete_unhashed(&mut self, keys: Range<Vec<u8>>) -> Result<(), IndexError> {
        self.batch.delete_range_cf(family(self.db, DIGEST)?, keys.start, keys.end);
        Ok(())
    }

    pub(super) fn head(&self, key: &ObjectKey) -> Result<Option<v1::IndexHead>, IndexError> {
        match self.heads.get(key) {
            Some(staged) => Ok(staged.clone()),
            None => storage::read_head(self.db, key),
        }
    }

    pub(super) fn put_head(
        &mut self,
        key: ObjectKey,
        head: v1::IndexHead,
    ) -> Result<(), IndexError> {
        self.write(HEADS, key.as_bytes(), Some(head.encode_to_vec()))?;
        self.heads.insert(key, Some(head));
        Ok(())
    }

    pub(super) fn drop_head(&mut self, key: ObjectKey) -> Result<(), IndexError> {
        self.write(HEADS, key.as_bytes(), None::<&[u8]>)?;
        self.heads.insert(key, None);
        Ok(())
    }

    /// Sets whether a slot holds the given objects completely. `packed` holds validated object
    /// references.
    pub(super) fn set_complete(&mut self, slot: Slot, holds: bool, packed: &[u8]) {
        let what = if holds { HOLDS } else { LACKS };
        self.hash_write(what, HOLDERS, [&slot.to_be_bytes(), packed]);
        for object in ObjectRef::list(packed).into_iter().flatten() {
            let sequence = self.changes.len();
            self.changes.push(HolderChange { object, sequence, slot, holds });
        }
    }

    /// Sets the partial holding of a slot, or removes it.
    pub(super) fn set_partial(
        &mut self,
        object: ObjectRef,
        slot: Slot,
        bitmap: Option<&[u8]>,
    ) -> Result<(), IndexError> {
        let key = tables::partial_key(object, slot);
        self.write(PARTIAL, &key, bitmap)?;
        self.partials.insert(key, bitmap.is_some());
        Ok(())
    }

    /// Removes a slot's partial holdings of the given objects. `packed` holds validated object
    /// references.
    pub(super) fn drop_partials(&mut self, slot: Slot, packed: &[u8]) -> Result<(), IndexError> {
        let mut objects = ObjectRef::list(packed).into_iter().flatten();
        objects.try_for_each(|object| self.set_partial(object, slot, None))
    }

    /// Returns for each object whether any slot accepted by `counts` has chunks of it.
    pub(super) fn are_held(
        &self,
        objects: &[ObjectRef],
        counts: impl Fn(Slot) -> bool,
    ) -> Result<Vec<bool>, IndexError> {
        let mut staged: HashMap<ObjectRef, Vec<(Slot, bool)>> =
            objects.iter().map(|object| (*object, Vec::new())).collect();
        for change in &self.changes {
            if let Some(changes) = staged.get_mut(&change.object) {
                changes.push((change.slot, change.holds));
            }
        }
        objects
            .iter()
            .map(|object| {
                let mut all = storage::read_complete(self.db, *object)?;
                let changes = staged.get(object).into_iter().flatten();
                changes.for_each(|change| slot_list::apply(&mut all, *change));
                let complete = all.iter().any(|(slot, holds)| *holds && counts(*slot));
                Ok(complete || self.is_held_partly(*object, &counts)?)
            })
            .collect()
    }

    fn is_held_partly(
        &self,
        object: ObjectRef,
        counts: impl Fn(Slot) -> bool,
    ) -> Result<bool, IndexError> {
        let range = tables::partial_key(object, Slot::MIN)..=tables::partial_key(object, Slot::MAX);
        let mut staged = self.partials.range(range).filter(|(_, exists)| **exists);
        let slot = |key: &PartialKey| tables::split_partial_key(key).map(|(_, slot)| slot);
        if staged.any(|(key, _)| slot(key).is_some_and(&counts)) {
            return Ok(true);
        }
        for entry in storage::read_partial(self.db, object)? {
            let (slot, _) = entry?;
            let untouched = !self.partials.contains_key(&tables::partial_key(object, slot));
            if untouched && counts(slot) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adds the gathered changes and the final digest to the batch.
    pub(super) fn finish(mut self, digest: &[u8]) -> Result<(), IndexError> {
        self.write_unhashed(RUNNING, Some(digest))?;
        let holders = family(self.db, HOLDERS)?;
        self.changes.sort_unstable();
        let mut operand = Vec::new();
        let mut entries = Vec::new();
        for changes in self.changes.chunk_by(|one, other| one.object == other.object) {
            operand.clear();
            match changes {
                [only] => slot_list::encode_into(&mut operand, [(only.slot, only.holds)]),
                several => {
                    entries.clear();
                    for change in several {
                        slot_list::apply(&mut entries, (change.slot, change.holds));
                    }
                    slot_list::encode_into(&mut operand, entries.iter().copied());
                }
            }
            let object = changes.first().map(|change| change.object.0).unwrap_or_default();
            self.batch.merge_cf(holders, object, &operand);
        }
        Ok(())
    }
}

//! One stored object: packed as the table keeps it, and unpacked as its callers see it.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use shoal_eviction::UseStamp;
use shoal_proto::manifest::chunk_length;
use shoal_proto::{ObjectId, ObjectKey};

use super::readers::OpenBodies;
use crate::absent::Absent;
use crate::body::{Body, Disk, Reclaim};
use crate::budget::Budget;
use crate::catalog_row::{BodyRow, CatalogRow, Slot, has_own_file};
use crate::{FileId, charge};

/// Chunks have at most 1 MiB, and objects 64 GiB.
const CHUNK_SIZE_BITS: u32 = 24;
const CHARGE_FIELD_BYTES: usize = 5;

/// The flags of a row.
#[derive(Clone, Copy, Debug)]
pub(super) enum RowFlag {
    /// The body is in the pack.
    Packed = 1,
    /// Chunks are or were missing.
    Sparse = 2,
    Protected = 4,
    /// Its readers need it on this disk, even if it is small.
    NeedsDisk = 8,
    /// This version was listed as a duplicate.
    Duplicate = 16,
}

/// What the table keeps of every object, besides its key.
#[derive(Debug)]
pub(super) struct PackedRow {
    pub(super) object_id: ObjectId,
    pub(super) file: FileId,
    pub(super) stamp: UseStamp,
    length_and_chunk_size: u64,
    /// The first block of a packed body, which has one chunk; otherwise the number of chunks.
    block_or_chunks: u32,
    /// See [`CatalogRow::useless_at_s`].
    pub(super) useless_at_s: u32,
    /// Incremented with every new manifest of the same object.
    pub(super) generation: u16,
    charge: [u8; CHARGE_FIELD_BYTES],
    flags: AtomicU8,
}

// Most of `OBJECT_BYTES`. The rest is the sorted index, the ghosts and the list of duplicates.
const _: () = assert!(size_of::<(ObjectKey, PackedRow)>() == 104);

impl PackedRow {
    pub(super) fn new(catalog_row: &CatalogRow, stamp: UseStamp) -> Self {
        let mut row = Self {
            object_id: catalog_row.object_id,
            file: catalog_row.file,
            stamp,
            length_and_chunk_size: (catalog_row.length << CHUNK_SIZE_BITS)
                | u64::from(catalog_row.chunk_size),
            block_or_chunks: catalog_row
                .slot
                .map_or(catalog_row.chunks, |slot| slot.blocks().start),
            useless_at_s: catalog_row.useless_at_s,
            generation: 0,
            charge: Default::default(),
            flags: AtomicU8::new(0),
        };
        row.set_bytes(catalog_row.charge_bytes);
        row.set_flag(RowFlag::Packed, catalog_row.slot.is_some());
        row.set_flag(RowFlag::Protected, catalog_row.is_protected);
        row
    }

    pub(super) fn has_flag(&self, flag: RowFlag) -> bool {
        self.flags.load(Ordering::Relaxed) & (flag as u8) != 0
    }

    pub(super) fn set_flag(&self, flag: RowFlag, is_set: bool) {
        match (self.has_flag(flag), is_set) {
            (false, true) => self.flags.fetch_or(flag as u8, Ordering::Relaxed),
            (true, false) => self.flags.fetch_and(!(flag as u8), Ordering::Relaxed),
            _ => 0,
        };
    }

    /// The charged bytes of the budget.
    pub(super) fn bytes(&self) -> u64 {
        let [a, b, c, d, e] = self.charge;
        u64::from_le_bytes([a, b, c, d, e, 0, 0, 0])
    }

    pub(super) fn set_bytes(&mut self, bytes: u64) {
        self.charge.copy_from_slice(&bytes.to_le_bytes()[..CHARGE_FIELD_BYTES]);
    }

    pub(super) fn length(&self) -> u64 {
        self.length_and_chunk_size >> CHUNK_SIZE_BITS
    }

    /// Whether the body is in the catalog.
    pub(super) fn is_inline(&self) -> bool {
        !self.has_flag(RowFlag::Packed) && !has_own_file(self.length())
    }

    pub(super) fn unpack<'a>(
        &self,
        absent: Option<&'a Arc<Absent>>,
        readers: &'a OpenBodies,
    ) -> TableEntry<'a> {
        let is_packed = self.has_flag(RowFlag::Packed);
        TableEntry {
            object_id: self.object_id,
            file: self.file,
            slot: if is_packed { Slot::new(self.block_or_chunks, self.length()) } else { None },
            length: self.length(),
            chunks: if is_packed { 1 } else { self.block_or_chunks },
            chunk_size: (self.length_and_chunk_size % (1 << CHUNK_SIZE_BITS)) as u32,
            absent,
            is_protected: self.has_flag(RowFlag::Protected),
            generation: self.generation,
            charge_bytes: self.bytes(),
            readers,
        }
    }
}

/// One stored object, while its shard is locked.
#[derive(Debug)]
pub(crate) struct TableEntry<'a> {
    pub(crate) object_id: ObjectId,
    pub(crate) file: FileId,
    pub(crate) slot: Option<Slot>,
    pub(crate) length: u64,
    pub(crate) chunks: u32,
    /// 0 if unknown.
    pub(crate) chunk_size: u32,
    /// The missing chunks; `None` if no chunk was ever missing.
    pub(crate) absent: Option<&'a Arc<Absent>>,
    /// See [`crate::protection`].
    pub(crate) is_protected: bool,
    generation: u16,
    charge_bytes: u64,
    readers: &'a OpenBodies,
}

impl TableEntry<'_> {
    /// The catalog's name for the body.
    pub(crate) fn body(&self) -> BodyRow {
        BodyRow::new(self.file, self.length, self.slot)
    }

    /// The charged bytes of the budget.
    pub(crate) fn bytes(&self) -> u64 {
        self.charge_bytes
    }

    /// Returns the object for a reader, which then uses it; does not count a use.
    pub(crate) fn open(&self, disk: &Arc<Disk>, budget: &Arc<Budget>) -> ObjectLookup {
        let charge_bytes = self.charge_bytes;
        let body = self.readers.open(self.file, || {
            let body = Body::new(self.file, disk, budget, charge_bytes);
            body.set_slot(self.slot);
            body
        });
        ObjectLookup { body, version: self.version(), charge_bytes, absent: self.absent.cloned() }
    }

    pub(crate) fn version(&self) -> EntryVersion {
        EntryVersion { file: self.file, object_id: self.object_id, generation: self.generation }
    }

    /// One bit per present chunk; `None` if all are present.
    pub(crate) fn held(&self) -> Option<Vec<u8>> {
        self.absent.filter(|absent| absent.count() > 0).map(|absent| absent.held())
    }

    /// Ranges of present chunks.
    pub(crate) fn runs(&self) -> Vec<Range<u32>> {
        let all = 0..self.chunks;
        self.absent.map_or_else(|| vec![all], |absent| absent.runs(false))
    }

    /// The charge of the present chunks; `None` if no chunk was ever missing.
    pub(crate) fn pieces_bytes(&self) -> Option<u64> {
        let absent = self.absent?;
        let piece = |chunk| charge::for_piece(chunk_length(self.length, self.chunk_size, chunk));
        Some((0..self.chunks).filter(|chunk| !absent.has(*chunk)).map(piece).sum())
    }
}

/// Identifies an entry's body and manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryVersion {
    pub(crate) file: FileId,
    pub(crate) object_id: ObjectId,
    generation: u16,
}

/// The facts about an entry that a reader needs.
#[derive(Clone, Debug)]
pub(crate) struct ObjectLookup {
    pub(crate) body: Arc<Body>,
    pub(crate) version: EntryVersion,
    pub(crate) charge_bytes: u64,
    pub(crate) absent: Option<Arc<Absent>>,
}

/// An object that has left the table, so that no further reader can open it.
#[derive(Debug)]
pub(crate) struct TakenObject {
    pub(crate) key: ObjectKey,
    pub(crate) object_id: ObjectId,
    /// The body, if it is in use.
    pub(crate) reader: Option<Arc<Body>>,
    pub(crate) reclaim: Reclaim,
}

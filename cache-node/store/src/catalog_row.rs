//! PURE. The format of the catalog's rows about bodies.
//!
//! Invariant: arbitrary bytes are either refused or parsed into a well-formed row.

use std::num::NonZeroU32;
use std::ops::Range;

use prost::Message;
use shoal_proto::ObjectId;
use shoal_proto::limits::INLINE_BODY_BYTES_MAX;

use super::absent::bytes_for;
use super::{FileId, charge};

/// Key prefix of a body without a row, followed by its file number.
pub(super) const LEFTOVER_PREFIX: &[u8] = b"leftover/";

/// Where a body is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BodyLocation {
    /// In its own file.
    File,
    /// In the catalog; an empty body is not stored at all.
    Inline,
    /// In the [pack](super::pack).
    Packed(Slot),
}

/// Whether a body of this length has a file of its own. Shorter ones are written in one piece.
pub(super) fn has_own_file(length: u64) -> bool {
    length > u64::from(INLINE_BODY_BYTES_MAX)
}

/// The blocks of the pack that contain one body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot {
    start: NonZeroU32,
    end: u32,
}

impl Slot {
    /// The slot at block `start` for a body of this length; `None` if there can be no such slot.
    pub(super) fn new(start: u32, length: u64) -> Option<Self> {
        let end = start.checked_add(Self::count_blocks(length)?)?;
        Some(Self { start: NonZeroU32::new(start)?, end })
    }

    /// The blocks that a body needs; `None` if it does not belong in the pack.
    pub(super) fn count_blocks(length: u64) -> Option<u32> {
        let is_packed = length > charge::ROW_BODY_BYTES_MAX && !has_own_file(length);
        is_packed.then(|| length.div_ceil(charge::BLOCK_BYTES) as u32)
    }

    pub(super) fn blocks(self) -> Range<u32> {
        self.start.get()..self.end
    }
}

/// The facts about an object that are needed without its manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CatalogRow {
    pub(super) file: FileId,
    pub(super) slot: Option<Slot>,
    pub(super) object_id: ObjectId,
    pub(super) length: u64,
    pub(super) chunks: u32,
    /// Unix time in milliseconds at which the object was finished.
    pub(super) stored_ms: u64,
    /// Bytes of the budget that the object uses.
    pub(super) charge_bytes: u64,
    /// One bit per missing chunk, in the format of [`super::absent`].
    pub(super) absent: Vec<u8>,
    /// 0 in rows of an earlier version.
    pub(super) chunk_size: u32,
    /// See [`super::protection`].
    pub(super) is_protected: bool,
    /// See [`super::Store::mark_prefetched`].
    pub(super) is_prefetched: bool,
    /// Unix time in seconds from which the object can be neither served nor validated; 0 for never,
    /// and in rows of an earlier version.
    pub(super) useless_at_s: u32,
}

impl CatalogRow {
    pub(super) fn body(&self) -> BodyRow {
        BodyRow::new(self.file, self.length, self.slot)
    }
}

/// A body, as the catalog notes it while it has no row. Packed bodies need no note.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BodyRow {
    pub(super) file: FileId,
    pub(super) place: BodyLocation,
}

impl BodyRow {
    pub(super) fn new(file: FileId, length: u64, slot: Option<Slot>) -> Self {
        let unpacked = if has_own_file(length) { BodyLocation::File } else { BodyLocation::Inline };
        Self { file, place: slot.map_or(unpacked, BodyLocation::Packed) }
    }

    pub(super) fn key(self) -> Vec<u8> {
        [LEFTOVER_PREFIX, &self.file.0.to_be_bytes()].concat()
    }

    pub(super) fn value(self) -> [u8; 1] {
        [u8::from(self.place == BodyLocation::Inline)]
    }

    pub(super) fn read(key: &[u8], value: &[u8]) -> Option<Self> {
        let number = key.strip_prefix(LEFTOVER_PREFIX)?.try_into().ok()?;
        let place = if value == [1] { BodyLocation::Inline } else { BodyLocation::File };
        Some(Self { file: FileId(u64::from_be_bytes(number)), place })
    }
}

/// The encoding of [`CatalogRow`].
#[derive(Clone, PartialEq, Message)]
struct EncodedRow {
    #[prost(fixed64, tag = "1")]
    file: u64,
    #[prost(bool, tag = "2")]
    inline: bool,
    #[prost(bytes = "vec", tag = "3")]
    object_id: Vec<u8>,
    #[prost(uint64, tag = "4")]
    length: u64,
    #[prost(uint32, tag = "5")]
    chunks: u32,
    #[prost(uint64, tag = "6")]
    stored_ms: u64,
    /// 0 in rows of an earlier version.
    #[prost(uint64, tag = "7")]
    charge_bytes: u64,
    #[prost(bytes = "vec", tag = "8")]
    absent: Vec<u8>,
    #[prost(uint32, tag = "9")]
    chunk_size: u32,
    #[prost(bool, tag = "10")]
    is_protected: bool,
    #[prost(bool, tag = "11")]
    is_prefetched: bool,
    /// The first block in the pack, or 0. Earlier releases drop such a row at their start,
    /// because its body is short but not `inline`.
    #[prost(uint32, tag = "12")]
    slot: u32,
    #[prost(uint32, tag = "13")]
    useless_at_s: u32,
}

impl CatalogRow {
    pub(super) fn encode(&self) -> Vec<u8> {
        let stored = EncodedRow {
            file: self.file.0,
            inline: self.body().place == BodyLocation::Inline,
            object_id: self.object_id.as_bytes().to_vec(),
            length: self.length,
            chunks: self.chunks,
            stored_ms: self.stored_ms,
            charge_bytes: self.charge_bytes,
            absent: self.absent.clone(),
            chunk_size: self.chunk_size,
            is_protected: self.is_protected,
            is_prefetched: self.is_prefetched,
            useless_at_s: self.useless_at_s,
            slot: self.slot.map_or(0, |slot| slot.blocks().start),
        };
        stored.encode_to_vec()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let stored = EncodedRow::decode(bytes).ok()?;
        let EncodedRow { length, chunks, absent, .. } = stored;
        let slot = Slot::new(stored.slot, length);
        let is_known = absent.is_empty() || absent.len() == bytes_for(chunks);
        let is_inline = !has_own_file(length) && slot.is_none();
        if !is_known || stored.inline != is_inline || slot.is_some() != (stored.slot > 0) {
            return None;
        }
        Some(Self {
            file: FileId(stored.file),
            slot,
            object_id: ObjectId::try_from(&stored.object_id[..]).ok()?,
            length,
            chunks,
            stored_ms: stored.stored_ms,
            charge_bytes: match stored.charge_bytes {
                0 => charge::for_old_row(length, chunks),
                bytes => bytes,
            },
            absent,
            chunk_size: stored.chunk_size,
            is_protected: stored.is_protected,
            is_prefetched: stored.is_prefetched,
            useless_at_s: stored.useless_at_s,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_round_trips() {
        let catalog_row = CatalogRow {
            file: FileId(u64::MAX),
            slot: None,
            object_id: ObjectId::new([3; 32]),
            length: 1 << 36,
            chunks: 65_536,
            stored_ms: 1_764_000_000_000,
            charge_bytes: 1 << 37,
            absent: Vec::new(),
            chunk_size: 1 << 20,
            is_protected: true,
            is_prefetched: true,
            useless_at_s: 1_764_000_060,
        };
        assert_eq!(CatalogRow::decode(&catalog_row.encode()), Some(catalog_row.clone()));
        let some = CatalogRow { absent: vec![7; 8192], ..catalog_row.clone() };
        assert_eq!(CatalogRow::decode(&some.encode()), Some(some));
        let short = CatalogRow { absent: vec![7; 8191], ..catalog_row.clone() };
        assert_eq!(CatalogRow::decode(&short.encode()), None);
        let inline = CatalogRow { file: FileId(0), length: 0, ..catalog_row.clone() };
        assert_eq!(CatalogRow::decode(&inline.encode()), Some(inline));
        let packed =
            CatalogRow { slot: Slot::new(7, 20_000), length: 20_000, ..catalog_row.clone() };
        assert_eq!(CatalogRow::decode(&packed.encode()), Some(packed.clone()));
        assert!(!EncodedRow::decode(&packed.encode()[..]).unwrap().inline);
        assert_eq!(CatalogRow::decode(&CatalogRow { length: 1 << 20, ..packed }.encode()), None);
        assert_eq!(CatalogRow::decode(b"\xff"), None);
        assert_eq!(CatalogRow::decode(b""), None, "no object id");
        let old = CatalogRow { charge_bytes: 0, ..catalog_row };
        assert!(CatalogRow::decode(&old.encode()).unwrap().charge_bytes >= old.length);
    }

    proptest::proptest! {
        #[test]
        fn a_record_of_any_bytes_is_refused_or_read(
            bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..200),
        ) {
            if let Some(catalog_row) = CatalogRow::decode(&bytes) {
                proptest::prop_assert_eq!(CatalogRow::decode(&catalog_row.encode()), Some(catalog_row));
            }
        }
    }

    #[test]
    fn a_leftover_round_trips() {
        for place in [BodyLocation::File, BodyLocation::Inline] {
            let row = BodyRow { file: FileId(u64::MAX - 1), place };
            assert_eq!(BodyRow::read(&row.key(), &row.value()), Some(row));
        }
        assert_eq!(BodyRow::read(b"leftover/short", &[0]), None);
    }
}

//! Pins in the index: lists of stored objects of which the cluster keeps a number of copies. The header
//! of `cache-node/src/pins/mod.rs` describes the whole life of a pin, and defines the terms.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | PURE: the entries of a pin, and their encoding in pages |
//! | [`rows`] | PURE: the index's table of pins, and the rules for changing it |
//! | `purge_table` | PURE: which pins a purge covers |
//! | `service` | on a super-node: serves the calls about pins, and marks purged pins |
//! | [`mirror`] | PURE: a node's copy of all pins with their objects |
//! | [`saved`] | PURE: the format of that copy on disk, and which node restores it to a new index |
//! | `client` | on a node: changes pins, and keeps the mirror up to date |
//! | [`copies`] | PURE: which nodes keep an object, and when a node may release its copy |
//!
//! `client` adds methods to the `Directory`, and `service` to the `SuperNode`; neither imports the other.
//! The index writes the rows to RocksDB beside its other tables, in `supernode/index/pins.rs`.
//!
//! The index has one row per pin and one page per [`PIN_PAGE_OBJECTS_MAX`] objects, so no row
//! grows with a pin's size. Pages contain only hashes and lengths, and names are encrypted.

pub(crate) mod client;
pub mod copies;
pub mod mirror;
pub(crate) mod purge_table;
pub mod rows;
pub mod saved;
mod service;
#[cfg(test)]
pub(crate) mod tests;

use bytes::Bytes;
use shoal_base::membership::tier::TierId;
use shoal_proto::id::HASH_BYTES;
use shoal_proto::limits::{OBJECT_BYTES_MAX, PIN_PAGE_OBJECTS_MAX};
use shoal_proto::wire::{WireError, v1};
use shoal_proto::{ObjectId, ObjectKey};

/// Length of an encoded entry, in bytes.
const ENTRY_BYTES: usize = 3 * HASH_BYTES + 8;

/// One object of a pin. The object under `key` never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PinnedObject {
    /// The key by which the read path finds this entry. It is the request's lookup key for a pinned
    /// response, the repository's for the body of an image's manifest, and otherwise `key`.
    pub lookup: ObjectKey,
    /// The key under which nodes store the object.
    pub key: ObjectKey,
    /// The stored version.
    pub object: ObjectId,
    /// Body length in bytes.
    pub bytes: u64,
}

/// Encodes at most [`PIN_PAGE_OBJECTS_MAX`] objects as a page.
pub fn encode_page(objects: &[PinnedObject]) -> Bytes {
    let mut page = Vec::with_capacity(objects.len() * ENTRY_BYTES);
    for PinnedObject { lookup, key, object, bytes } in objects {
        page.extend_from_slice(lookup.as_bytes());
        page.extend_from_slice(key.as_bytes());
        page.extend_from_slice(object.as_bytes());
        page.extend_from_slice(&bytes.to_be_bytes());
    }
    page.into()
}

/// Decodes a page.
///
/// # Errors
/// When it has too many entries, an incomplete one, or an object that is too long to be stored.
pub fn decode_page(page: &[u8]) -> Result<Vec<PinnedObject>, WireError> {
    let (entries, rest) = page.as_chunks::<ENTRY_BYTES>();
    let is_valid = rest.is_empty() && entries.len() <= PIN_PAGE_OBJECTS_MAX;
    let objects = is_valid.then(|| entries.iter().map(decode_entry).collect::<Option<Vec<_>>>());
    objects.flatten().ok_or_else(|| {
        let expected = format!("at most {PIN_PAGE_OBJECTS_MAX} entries of {ENTRY_BYTES} bytes");
        WireError::field("objects", page.len(), expected)
    })
}

fn decode_entry(entry: &[u8; ENTRY_BYTES]) -> Option<PinnedObject> {
    let ([lookup, key, object], length) = entry.as_chunks::<HASH_BYTES>() else { return None };
    let bytes = u64::from_be_bytes(length.try_into().ok()?);
    (bytes <= OBJECT_BYTES_MAX).then(|| PinnedObject {
        lookup: ObjectKey::new(*lookup),
        key: ObjectKey::new(*key),
        object: ObjectId::new(*object),
        bytes,
    })
}

/// Identifies the index to which pins belong. Replacing or recovering a tier begins another index.
pub(crate) fn identify_index(tier: TierId) -> v1::PinHistory {
    v1::PinHistory { founded_us: tier.founded_us, generation: tier.generation }
}

/// The first 64 bits of a key, which are as random as the whole key.
fn key_prefix(key: &ObjectKey) -> u64 {
    key.as_bytes().first_chunk().copied().map_or(0, u64::from_le_bytes)
}

/// Hashes two numbers to one. Cheap enough to rank thousands of nodes per object.
fn hash_pair(first: u64, second: u64) -> u64 {
    let scramble = |value: u64| {
        let value = (value ^ (value >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let value = (value ^ (value >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        value ^ (value >> 32)
    };
    scramble(scramble(first).wrapping_add(second))
}

//! PURE. Keyed hashes of several fields.

use blake3::Hasher;
use shoal_proto::ObjectKey;

/// Adds a field with a length prefix, so that different sequences of fields never hash the same
/// bytes.
pub(crate) fn add_field(hasher: &mut Hasher, field: &[u8]) {
    hasher.update(&(field.len() as u64).to_le_bytes()).update(field);
}

/// The hash as a cache key.
pub(crate) fn to_key(hasher: &Hasher) -> ObjectKey {
    ObjectKey::new(*hasher.finalize().as_bytes())
}

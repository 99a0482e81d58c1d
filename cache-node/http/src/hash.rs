//! PURE. Keyed hashes of several parts.

use blake3::Hasher;
use shoal_proto::ObjectKey;

/// Adds a part with a length prefix, so that different sequences of parts never hash the same
/// bytes.
pub(crate) fn add_part(hasher: &mut Hasher, part: &[u8]) {
    hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
}

/// The hash as a cache key.
pub(crate) fn to_key(hasher: &Hasher) -> ObjectKey {
    ObjectKey::new(*hasher.finalize().as_bytes())
}

//! Identifier types. Hashes are 32 bytes of BLAKE3, printed as lower-case hexadecimal.

use std::fmt;
use std::str::FromStr;

use crate::limits::CLUSTER_ID_BYTES_MAX;

/// Length of every hash, in bytes.
pub const HASH_BYTES: usize = 32;
/// Length of a reference to an object, in bytes.
pub const OBJECT_REF_BYTES: usize = 12;

/// An identifier that could not be parsed.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum IdError {
    /// A hash of the wrong length.
    #[error("{what}: {length} bytes, expected {HASH_BYTES}")]
    Length {
        /// Which identifier.
        what: &'static str,
        /// Its length in bytes.
        length: usize,
    },
    /// A hash that is not hexadecimal.
    #[error("{what}: not {HASH_BYTES} bytes in hexadecimal")]
    Hex {
        /// Which identifier.
        what: &'static str,
    },
    /// A cluster id that is empty, too long or not printable.
    #[error(
        "cluster id {value:?}: expected 1 to {CLUSTER_ID_BYTES_MAX} letters, digits, '-', '_' or '.'"
    )]
    Cluster {
        /// The value given.
        value: String,
    },
}

macro_rules! hash_id {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub struct $name([u8; HASH_BYTES]);

        impl $name {
            /// Wraps the bytes of a hash.
            pub const fn new(bytes: [u8; HASH_BYTES]) -> Self {
                Self(bytes)
            }

            /// The bytes of the hash.
            pub const fn as_bytes(&self) -> &[u8; HASH_BYTES] {
                &self.0
            }

            /// The bytes as a message field.
            pub fn to_wire(self) -> bytes::Bytes {
                bytes::Bytes::copy_from_slice(&self.0)
            }
        }

        impl TryFrom<&[u8]> for $name {
            type Error = IdError;

            fn try_from(bytes: &[u8]) -> Result<Self, IdError> {
                <[u8; HASH_BYTES]>::try_from(bytes)
                    .map(Self)
                    .map_err(|_| IdError::Length { what: $what, length: bytes.len() })
            }
        }

        impl FromStr for $name {
            type Err = IdError;

            fn from_str(text: &str) -> Result<Self, IdError> {
                blake3::Hash::from_hex(text)
                    .map(|hash| Self(*hash.as_bytes()))
                    .map_err(|_| IdError::Hex { what: $what })
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&blake3::Hash::from_bytes(self.0).to_hex())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({})", stringify!($name), &self.to_string()[..8])
            }
        }
    };
}

hash_id!(
    /// The identity of a cacheable response, hashed under the cluster's secret so that neither the
    /// index nor logs reveal URLs.
    ObjectKey,
    "object key"
);
hash_id!(
    /// One stored version of the response for a key: the hash of key, length, chunk size and chunk
    /// hashes. A revalidation changes the manifest but not the object.
    ObjectId,
    "object id"
);
hash_id!(
    /// The hash of a manifest.
    ManifestId,
    "manifest id"
);
hash_id!(
    /// The hash of a chunk.
    ChunkHash,
    "chunk hash"
);

/// The first 96 bits of an object id, used where millions of objects are listed with their holders.
/// Among a billion objects, two share a reference with a probability of 1e-11. A collision only
/// costs a useless request to a holder, since received chunks are verified against the manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ObjectRef(pub [u8; OBJECT_REF_BYTES]);

impl ObjectRef {
    /// Splits a field into references; `None` if the last one is incomplete.
    pub fn list(field: &[u8]) -> Option<impl ExactSizeIterator<Item = Self> + Clone + '_> {
        let (refs, rest) = field.as_chunks::<OBJECT_REF_BYTES>();
        rest.is_empty().then(|| refs.iter().map(|bytes| Self(*bytes)))
    }

    /// Reads a field with one reference; `None` if it has another length.
    pub fn read(field: &[u8]) -> Option<Self> {
        field.try_into().ok().map(Self)
    }
}

impl From<&ObjectId> for ObjectRef {
    fn from(id: &ObjectId) -> Self {
        let mut bytes = [0; OBJECT_REF_BYTES];
        bytes.copy_from_slice(&id.as_bytes()[..OBJECT_REF_BYTES]);
        Self(bytes)
    }
}

impl ChunkHash {
    /// Hashes the bytes of a chunk.
    pub fn from_chunk(chunk: &[u8]) -> Self {
        Self(*blake3::hash(chunk).as_bytes())
    }
}

/// A member's id: random, stored in its data directory, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The id of a fill lease: 64 random bits, unique in the cluster for practical purposes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LeaseId(pub u64);

/// The name of a cluster, generated when the cluster is founded. Members refuse data of other
/// clusters.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClusterId(String);

impl ClusterId {
    /// The id as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for ClusterId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if text.is_empty() || text.len() > CLUSTER_ID_BYTES_MAX || !text.chars().all(plain) {
            return Err(IdError::Cluster { value: text.to_owned() });
        }
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_round_trip_through_text() {
        let hash = ChunkHash::from_chunk(b"shoal");
        assert_eq!(hash.to_string().parse(), Ok(hash));
        assert_eq!("00".parse::<ChunkHash>(), Err(IdError::Hex { what: "chunk hash" }));
    }

    #[test]
    fn a_short_hash_is_refused() {
        let refused = ObjectKey::try_from(&[1u8; 31][..]);
        assert_eq!(refused, Err(IdError::Length { what: "object key", length: 31 }));
    }

    #[test]
    fn cluster_ids_are_plain_text() {
        assert!("prod-eu.1".parse::<ClusterId>().is_ok());
        for bad in ["", "a b", "a/b", &"x".repeat(CLUSTER_ID_BYTES_MAX + 1)] {
            assert!(bad.parse::<ClusterId>().is_err(), "{bad:?}");
        }
    }
}

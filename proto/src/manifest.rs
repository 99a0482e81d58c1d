//! Object heads, manifests and chunk arithmetic.
//!
//! Invariants: a [`Manifest`] is always complete: its length is known, and it has exactly one hash
//! per chunk. Its id is the hash of its canonical encoding. Its object id does not depend on
//! headers or freshness, so a revalidation keeps the object and its holders.
//!
//! The object id hashes the key, the length and the chunks. Equal bodies at two URLs are therefore
//! two objects, and one URL cannot be used to probe for the other's content.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use prost::Message;

use crate::id::{ChunkHash, HASH_BYTES, ManifestId, ObjectId, ObjectKey};
use crate::limits;
use crate::wire::{WireError, v1};

// Messages that need no conversion. The .proto file describes their fields.
pub use crate::wire::v1::{Freshness, Header, Labels};

/// How far in the future a response's time may be before its age counts as unknown.
const FUTURE_MS_MAX: u64 = 2_000;

impl Freshness {
    /// `current_age` (RFC 9111 section 4.2.3) at `now_ms`, in milliseconds. A response dated in the
    /// future was dated by another clock. Its age is unknown, so it counts as expired by that
    /// difference.
    pub fn age_ms(&self, now_ms: u64) -> u64 {
        let resident_ms = match self.response_time_ms.saturating_sub(now_ms) {
            0..=FUTURE_MS_MAX => now_ms.saturating_sub(self.response_time_ms),
            ahead_ms => self.lifetime_ms.saturating_add(ahead_ms),
        };
        self.initial_age_ms.saturating_add(resident_ms)
    }

    /// Unix time in milliseconds until which the response is fresh.
    pub fn fresh_until_ms(&self) -> u64 {
        if self.validate_always {
            return 0;
        }
        let left = self.lifetime_ms.saturating_sub(self.initial_age_ms);
        if left == 0 { 0 } else { self.response_time_ms.saturating_add(left) }
    }

    /// Whether it may be reused without validation at `now_ms`.
    pub fn is_fresh(&self, now_ms: u64) -> bool {
        !self.validate_always && self.age_ms(now_ms) < self.lifetime_ms
    }
}

/// The part of a manifest that is known before the body: everything except the chunk hashes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectHead {
    /// The hashed cache key.
    pub key: ObjectKey,
    /// The site's name.
    pub site: String,
    /// HTTP status code.
    pub status: u16,
    /// End-to-end headers, in the order received.
    pub headers: Vec<Header>,
    /// Body length in bytes; `None` while it is not known.
    pub length: Option<u64>,
    /// Bytes in every chunk but the last.
    pub chunk_size: u32,
    /// The inputs of the freshness calculation.
    pub freshness: Freshness,
    /// Index position of the fill: later fences that match the object apply to it.
    pub fence_position: u64,
    /// Labels that purges match.
    pub labels: Labels,
}

impl ObjectHead {
    /// The first header with this lower-case name.
    pub fn header(&self, name: &str) -> Option<&Bytes> {
        self.headers.iter().find(|header| header.name == name).map(|header| &header.value)
    }
}

/// The fields of an object that a revalidation replaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Refresh {
    /// The complete new header list.
    pub headers: Vec<Header>,
    /// The new freshness.
    pub freshness: Freshness,
    /// Index position of the revalidation: later fences that match the object apply to it.
    pub fence_position: u64,
    /// New labels for purges.
    pub labels: Labels,
}

/// The description of a complete object.
#[derive(Clone, Debug, Eq)]
pub struct Manifest {
    head: Arc<ObjectHead>,
    length: u64,
    hashes: Vec<ChunkHash>,
    /// Computed at its first use.
    id: OnceLock<ManifestId>,
}

impl PartialEq for Manifest {
    fn eq(&self, other: &Self) -> bool {
        (&self.head, self.length, &self.hashes) == (&other.head, other.length, &other.hashes)
    }
}

impl Manifest {
    /// Creates the manifest of a body of `length` bytes whose chunks have these hashes.
    ///
    /// # Errors
    /// When length, chunk size and number of hashes disagree, or a limit is exceeded.
    pub fn new(
        head: impl Into<Arc<ObjectHead>>,
        length: u64,
        hashes: Vec<ChunkHash>,
    ) -> Result<Self, WireError> {
        let mut head = head.into();
        if head.length.is_none() {
            Arc::make_mut(&mut head).length = Some(length);
        }
        if head.length != Some(length) {
            return Err(WireError::field("length", length, "the length announced in the head"));
        }
        head.check()?;
        let wanted = chunk_count(length, head.chunk_size);
        if hashes.len() as u64 != u64::from(wanted) {
            return Err(WireError::field("chunk_hashes", hashes.len(), "one hash per chunk"));
        }
        Ok(Self { head, length, hashes, id: OnceLock::new() })
    }

    /// Everything except the chunk hashes; `length` is always set.
    pub fn head(&self) -> &ObjectHead {
        &self.head
    }

    /// The head as a shared pointer, for callers that keep it.
    pub fn shared_head(&self) -> Arc<ObjectHead> {
        Arc::clone(&self.head)
    }

    /// Body length in bytes.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Number of chunks.
    pub fn chunk_count(&self) -> u32 {
        self.hashes.len() as u32
    }

    /// The chunk hashes, in order.
    pub fn hashes(&self) -> &[ChunkHash] {
        &self.hashes
    }

    /// The hash of chunk `index`.
    pub fn hash(&self, index: u32) -> Option<ChunkHash> {
        self.hashes.get(index as usize).copied()
    }

    /// Bytes in chunk `index`; 0 when there is no such chunk.
    pub fn chunk_length(&self, index: u32) -> u32 {
        chunk_length(self.length, self.head.chunk_size, index)
    }

    /// The hash of the manifest's canonical encoding.
    pub fn id(&self) -> ManifestId {
        // Prost writes fields in order and no maps are used, so equal manifests encode equally.
        *self.id.get_or_init(|| {
            let encoded = v1::Manifest::from(self).encode_to_vec();
            ManifestId::new(*blake3::hash(&encoded).as_bytes())
        })
    }

    /// The object that this manifest describes.
    pub fn object_id(&self) -> ObjectId {
        let mut hasher = blake3::Hasher::new();
        hasher.update(b"shoal object v1");
        hasher.update(self.head.key.as_bytes());
        hasher.update(&self.length.to_le_bytes());
        hasher.update(&self.head.chunk_size.to_le_bytes());
        for hash in &self.hashes {
            hasher.update(hash.as_bytes());
        }
        ObjectId::new(*hasher.finalize().as_bytes())
    }

    /// The same object with newer headers and freshness (RFC 9111 section 4.3.4).
    #[must_use]
    pub fn refreshed(&self, refresh: Refresh) -> Self {
        let Refresh { headers, freshness, fence_position, labels } = refresh;
        let before = ObjectHead::clone(&self.head);
        let head = ObjectHead { headers, freshness, fence_position, labels, ..before };
        Self {
            head: Arc::new(head),
            length: self.length,
            hashes: self.hashes.clone(),
            id: OnceLock::new(),
        }
    }
}

/// The chunk size for a body of this length, in bytes.
pub fn chunk_size_for(length: Option<u64>) -> u32 {
    match length {
        Some(length) if length > limits::SMALL_CHUNK_BODY_BYTES_MAX => limits::CHUNK_BYTES_MAX,
        _ => limits::CHUNK_BYTES_MIN,
    }
}

/// The number of chunks of a body of `length` bytes, saturating at `u32::MAX`.
pub fn chunk_count(length: u64, chunk_size: u32) -> u32 {
    u32::try_from(length.div_ceil(u64::from(chunk_size.max(1)))).unwrap_or(u32::MAX)
}

/// Bytes in chunk `index` of a body; 0 when there is no such chunk.
pub fn chunk_length(length: u64, chunk_size: u32, index: u32) -> u32 {
    let start = u64::from(index) * u64::from(chunk_size);
    length.saturating_sub(start).min(u64::from(chunk_size)) as u32
}

pub(crate) fn hashes_from_wire(joined: &[u8]) -> Result<Vec<ChunkHash>, WireError> {
    let (hashes, rest) = joined.as_chunks::<HASH_BYTES>();
    if !rest.is_empty() || hashes.len() > limits::CHUNKS_MAX as usize {
        return Err(WireError::field(
            "chunk_hashes",
            joined.len(),
            "a multiple of 32 bytes, at most 65,536 hashes",
        ));
    }
    Ok(hashes.iter().copied().map(ChunkHash::new).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head() -> ObjectHead {
        ObjectHead {
            key: ObjectKey::new([7; 32]),
            site: "docs".into(),
            status: 200,
            headers: vec![Header { name: "etag".into(), value: Bytes::from_static(b"\"1\"") }],
            length: None,
            chunk_size: limits::CHUNK_BYTES_MIN,
            freshness: Freshness { lifetime_ms: 60_000, ..Freshness::default() },
            fence_position: 3,
            labels: Labels { hashes: vec![1, u64::MAX], every_tag: true },
        }
    }

    fn manifest(length: u64) -> Manifest {
        let count = chunk_count(length, limits::CHUNK_BYTES_MIN);
        let hashes = (0..count).map(|i| ChunkHash::from_chunk(&i.to_le_bytes())).collect();
        Manifest::new(head(), length, hashes).unwrap()
    }

    #[test]
    fn chunks_cover_the_body() {
        let m = manifest(600 * 1024);
        assert_eq!(m.chunk_count(), 3);
        assert_eq!(m.chunk_length(0), 256 * 1024);
        assert_eq!(m.chunk_length(2), 88 * 1024);
        assert_eq!(m.chunk_length(3), 0);
        assert_eq!(manifest(0).chunk_count(), 0);
    }

    #[test]
    fn manifest_round_trips_and_keeps_its_id() {
        let m = manifest(300_000);
        let back = Manifest::try_from(v1::Manifest::from(&m)).unwrap();
        assert_eq!(back, m);
        assert_eq!(back.id(), m.id());
    }

    #[test]
    fn revalidation_changes_the_manifest_id_but_not_the_object_id() {
        let m = manifest(300_000);
        let fresher = Freshness { lifetime_ms: 1, ..Freshness::default() };
        let refresh = Refresh { freshness: fresher, fence_position: 9, ..Refresh::default() };
        let refreshed = m.refreshed(refresh);
        assert_ne!(refreshed.id(), m.id());
        assert_eq!(refreshed.object_id(), m.object_id());
    }

    #[test]
    fn hashes_must_match_the_length() {
        assert!(Manifest::new(head(), 300_000, Vec::new()).is_err());
        let announced = ObjectHead { length: Some(5), ..head() };
        assert!(Manifest::new(announced, 4, vec![ChunkHash::from_chunk(b"four")]).is_err());
    }

    #[test]
    fn freshness_counts_the_age_on_arrival() {
        let f = Freshness {
            response_time_ms: 1_000_000,
            initial_age_ms: 20_000,
            lifetime_ms: 60_000,
            ..Freshness::default()
        };
        assert!(f.is_fresh(1_039_999));
        assert!(!f.is_fresh(1_040_000));
        assert_eq!(f.fresh_until_ms(), 1_040_000);
        assert!(f.is_fresh(999_000), "clocks may differ a little");
        assert!(!f.is_fresh(900_000), "a response from the future");
        assert_eq!(Freshness { initial_age_ms: u64::MAX, ..f }.fresh_until_ms(), 0);
    }
}

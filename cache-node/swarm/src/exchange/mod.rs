//! Moves a small object between two nodes in one message, with head and body. A node reads it from its
//! key's owner, or stores it there.
//!
//! A call has a lane of its own while it runs, in the caller's task. Without a free lane, or without TLS,
//! the call uses gRPC. That passes through further tasks, and makes a read cost about twice the CPU time.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | the object |
//! | `frame` | messages on a lane |
//! | `client` | the calling side |
//! | `server` | the called side |

mod client;
mod frame;
mod server;

use std::sync::Arc;

use bytes::Bytes;
use shoal_proto::limits::SMALL_OBJECT_BYTES_MAX;
use shoal_proto::wire::v1;
use shoal_proto::{ChunkHash, ErrorKind, Manifest, ObjectKey, RpcError};

pub use client::ExchangeClient;
pub use server::{ExchangeService, ObjectOwner};

use shoal_base::clock;

use crate::MessageMemory;

/// Longest message, in bytes: a body, and a head with all its labels.
const MESSAGE_BYTES_MAX: usize = SMALL_OBJECT_BYTES_MAX as usize + 256 * 1024;

/// A small object whose chunks match its manifest.
#[derive(Clone, Debug)]
pub struct SmallObject {
    /// The manifest.
    pub manifest: Arc<Manifest>,
    /// All chunks, or none if only the manifest is new. The object may then have any length.
    pub chunks: Vec<Bytes>,
    /// The sender knows that no fence up to this position covers the object.
    pub checked_position: u64,
    /// Counts the body while it is sent, or until it is stored.
    pub memory: MessageMemory,
}

impl SmallObject {
    /// Whether the chunks are included.
    pub fn has_body(&self) -> bool {
        self.chunks.len() == self.manifest.hashes().len()
    }

    fn count_bytes(&self) -> u64 {
        self.chunks.iter().map(|chunk| chunk.len() as u64).sum()
    }

    fn into_wire(self) -> v1::SmallObject {
        let Self { manifest, chunks, checked_position, .. } = self;
        v1::SmallObject {
            manifest: Some((&*manifest).into()),
            chunks,
            checked_position,
            time_ms: clock::unix_ms(),
        }
    }

    fn verify(wire: v1::SmallObject, key: &ObjectKey) -> Result<Self, RpcError> {
        let v1::SmallObject { manifest, chunks, checked_position, .. } = wire;
        let manifest = Arc::new(Manifest::try_from(manifest.unwrap_or_default())?);
        let matches = |(index, chunk): (u32, &Bytes)| {
            manifest.hash(index) == Some(ChunkHash::from_chunk(chunk))
                && chunk.len() == manifest.chunk_length(index) as usize
        };
        let is_valid = manifest.head().key == *key
            && (chunks.is_empty() || manifest.length() <= SMALL_OBJECT_BYTES_MAX)
            && [0, manifest.hashes().len()].contains(&chunks.len())
            && (0..).zip(&chunks).all(matches);
        if !is_valid {
            return Err(RpcError::new(
                ErrorKind::Corrupt,
                "a small object does not match its key or manifest",
            ));
        }
        Ok(Self { manifest, chunks, checked_position, memory: MessageMemory::default() })
    }
}

#[cfg(test)]
mod tests {
    use shoal_proto::manifest::chunk_size_for;
    use shoal_proto::{Freshness, Labels, ObjectHead};

    use super::*;

    const KEY: ObjectKey = ObjectKey::new([1; 32]);

    fn build_object() -> v1::SmallObject {
        let head = ObjectHead {
            key: KEY,
            site: "a".to_owned(),
            status: 200,
            headers: Vec::new(),
            length: Some(4),
            chunk_size: chunk_size_for(Some(4)),
            freshness: Freshness::default(),
            fence_position: 0,
            labels: Labels::default(),
        };
        let manifest = Manifest::new(head, 4, vec![ChunkHash::from_chunk(b"body")]).unwrap().into();
        let memory = MessageMemory::default();
        SmallObject { manifest, chunks: vec!["body".into()], checked_position: 7, memory }
            .into_wire()
    }

    #[test]
    fn an_object_must_match_its_key_and_hashes() {
        assert!(SmallObject::verify(build_object(), &KEY).unwrap().has_body());
        assert!(SmallObject::verify(build_object(), &ObjectKey::new([2; 32])).is_err());
        for chunks in [&["Body"][..], &["bod"], &["body", "body"]] {
            let chunks = chunks.iter().map(|chunk| Bytes::from(*chunk)).collect();
            assert!(
                SmallObject::verify(v1::SmallObject { chunks, ..build_object() }, &KEY).is_err()
            );
        }
    }
}

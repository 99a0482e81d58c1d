//! The object from which chunks are served to other nodes: stored or growing.

use std::sync::Arc;

use bytes::Bytes;
use tonic::Status;

use super::live::{Live, LiveEnd};
use super::server::store_error;
use crate::store::{StoreError, StoredObject};

/// A stored or growing object.
#[derive(Clone)]
pub(super) enum ChunkSource {
    /// Stored, possibly with missing chunks.
    Stored(Arc<StoredObject>),
    /// Being filled or fetched.
    Growing(Arc<Live>),
}

impl ChunkSource {
    /// The number of chunks; `None` if unknown.
    pub(super) fn chunk_count(&self) -> Option<u32> {
        match self {
            Self::Stored(stored) => Some(stored.manifest().chunk_count()),
            Self::Growing(live) => live.chunk_count(),
        }
    }

    /// Reads a chunk; `None` if it is not available.
    pub(super) async fn read(&self, index: u32) -> Result<Option<Bytes>, Status> {
        let read = match self {
            Self::Stored(stored) => stored.read_chunk(index).await.map(|(data, _)| data),
            Self::Growing(live) => match live.end() {
                Some(LiveEnd::Done(stored)) => stored.read_chunk(index).await.map(|(data, _)| data),
                _ => live.send_chunk(index).await,
            },
        };
        match read {
            Ok(data) => Ok(Some(data)),
            Err(StoreError::NoChunk { .. }) => Ok(None),
            // An error would make the peer stop requesting the object's intact chunks too.
            Err(_) if matches!(self, Self::Stored(it) if it.is_chunk_damaged(index)) => Ok(None),
            Err(error) => Err(store_error(error)),
        }
    }
}

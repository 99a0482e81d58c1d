//! Limits the memory of chunks that readers hold. A slow client keeps a chunk in memory until it
//! has received it, and there may be thousands of such clients. If chunks in memory exceed a limit,
//! readers get one slice of a chunk at a time.
//!
//! Invariant: slices are verified like chunks. The hashes of all slices are computed from the verified
//! chunk, and checked when a slice is read later.

use std::sync::Arc;

use bytes::Bytes;
use shoal_proto::ChunkHash;

use super::body::Body;
use super::error::Result;
use super::object::StoredObject;
use super::partial::PartialObject;
use super::shared::StoreState;
use crate::tasks;

/// Size of a slice in bytes.
pub(super) const SLICE_BYTES: usize = 64 * 1024;

/// A reader's state while it reads a chunk in slices.
#[derive(Debug, Default)]
pub struct Slices {
    chunk: u32,
    /// Length of the chunk in bytes.
    length: usize,
    /// Hashes of the chunk's slices; empty while chunks are read as a whole.
    hashes: Vec<ChunkHash>,
}

impl Slices {
    /// Returns the data of chunk `index`, which is at `start` in the file, after `from`: all of it,
    /// or one slice if memory is short. `chunk` reads the whole verified chunk.
    async fn read(
        &mut self,
        shared: &StoreState,
        body: &Arc<Body>,
        index: u32,
        start: u64,
        from: usize,
        chunk: impl Future<Output = Result<Bytes>>,
    ) -> Result<Bytes> {
        if let Some(slice) = self.read_next(body, index, start, from).await {
            return Ok(slice);
        }
        let chunk = chunk.await?;
        let from = from.min(chunk.len());
        if chunk.len() <= SLICE_BYTES || !shared.is_memory_short() {
            self.hashes.clear();
            return Ok(chunk.slice(from..));
        }
        let end = chunk.len().min((from / SLICE_BYTES + 1) * SLICE_BYTES);
        let slice = Bytes::copy_from_slice(&chunk[from..end]);
        if self.chunk != index || self.hashes.is_empty() {
            self.chunk = index;
            self.length = chunk.len();
            let hash = move || chunk.chunks(SLICE_BYTES).map(ChunkHash::from_chunk).collect();
            self.hashes = tasks::blocking("store-slices", hash).await?;
        }
        Ok(slice)
    }

    /// Reads the next slice of the current chunk; `None` if the whole chunk must be read, because it
    /// is not the current one or the data has changed.
    async fn read_next(
        &self,
        body: &Arc<Body>,
        index: u32,
        start: u64,
        from: usize,
    ) -> Option<Bytes> {
        let at = from / SLICE_BYTES;
        let hash = if self.chunk == index { self.hashes.get(at) } else { None };
        let hash = *hash?;
        let length = SLICE_BYTES.min(self.length - at * SLICE_BYTES);
        let body = Arc::clone(body);
        let offset = start + (at * SLICE_BYTES) as u64;
        let read = move || {
            let slice = body.file.read_at(length, offset).ok()?;
            (ChunkHash::from_chunk(&slice) == hash).then_some(slice)
        };
        let slice = tasks::blocking("store-slice", read).await.ok()??;
        Some(slice.slice((from % SLICE_BYTES).min(length)..))
    }
}

impl StoredObject {
    /// Returns the data of chunk `index` after `from`: all of it, or one slice if memory is short.
    ///
    /// # Errors
    /// As [`StoredObject::read_chunk`].
    pub async fn read_slice(&self, index: u32, from: usize, slices: &mut Slices) -> Result<Bytes> {
        let chunk = async { self.read_chunk(index).await.map(|(chunk, _)| chunk) };
        let start = self.offset(index);
        slices.read(&self.shared, &self.body, index, start, from, chunk).await
    }
}

impl PartialObject {
    /// Like [`StoredObject::read_slice`], for chunks received so far.
    ///
    /// # Errors
    /// As [`PartialObject::read_chunk`].
    pub async fn read_slice(
        self: &Arc<Self>,
        index: u32,
        from: usize,
        slices: &mut Slices,
    ) -> Result<Bytes> {
        let start = self.offset(index);
        slices.read(&self.shared, &self.body, index, start, from, self.read_chunk(index)).await
    }
}

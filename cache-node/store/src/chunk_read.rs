//! Reads a chunk of a stored object: from memory, from the page cache, or on the blocking pool.
//!
//! Invariant: data from disk is verified against the manifest before it is returned.
//! [`super::damage`] handles damaged chunks.

use std::sync::Arc;

use bytes::Bytes;
use shoal_base::metrics::ResponseSource;

use super::error::{Result, StoreError};
use super::object::StoredObject;
use super::shared::StoreState;

impl StoredObject {
    /// Reads and verifies a chunk, and returns its source. Chunks in memory are returned without
    /// waiting.
    ///
    /// # Errors
    /// [`StoreError::NoChunk`] if the chunk is missing; [`StoreError::Corrupt`] if it is damaged,
    /// in which case the object was dropped, unless it is protected.
    pub async fn read_chunk(&self, index: u32) -> Result<(Bytes, ResponseSource)> {
        let manifest = &self.described.manifest;
        let hash = if self.has_chunk(index) { manifest.hash(index) } else { None };
        let Some(hash) = hash else {
            return Err(StoreError::NoChunk { key: manifest.head().key, chunk: index });
        };
        if let Some(chunk) = self.borrowed.as_ref().and_then(|all| all.get(index as usize)) {
            return Ok((chunk.clone(), ResponseSource::Memory));
        }
        if let Some(cached) = self.read_cached_chunk(index) {
            return Ok(cached);
        }
        let object = self.clone();
        let read = move |_: &Arc<StoreState>| {
            let manifest = &object.described.manifest;
            let key = manifest.head().key;
            let length = manifest.chunk_length(index);
            object.body.read(index, object.offset(index), length, hash).map_err(|fault| {
                fault.into_error(|reason| {
                    object.note_damage(index, &reason);
                    StoreError::Corrupt { key, chunk: index, reason }
                })
            })
        };
        Ok((self.shared.run("store-read", read).await?, ResponseSource::Disk))
    }

    /// Reads all chunks of a small object.
    ///
    /// # Errors
    /// As [`StoredObject::read_chunk`].
    pub async fn read_all_chunks(&self) -> Result<Vec<Bytes>> {
        let mut chunks = Vec::new();
        for index in 0..self.manifest().chunk_count() {
            chunks.push(self.read_chunk(index).await?.0);
        }
        Ok(chunks)
    }
}

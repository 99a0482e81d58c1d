//! Reuses the buffers of whole chunks. Allocators return blocks of this size to the kernel, and a
//! fresh block costs more in page faults than its chunk costs to hash.
//!
//! The idle buffers belong to the process, since one part of it fills a buffer and another drops it.

use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use shoal_proto::limits::{CHUNK_BYTES_MAX, CHUNK_BYTES_MIN};

/// Most bytes in idle buffers of each chunk size.
const IDLE_BYTES_MAX: usize = 8 * 1024 * 1024;

type IdleBuffers = Vec<Vec<u8>>;

static IDLE: [(u32, Mutex<IdleBuffers>); 2] =
    [(CHUNK_BYTES_MIN, Mutex::new(Vec::new())), (CHUNK_BYTES_MAX, Mutex::new(Vec::new()))];

fn lock_idle(capacity: usize) -> Option<MutexGuard<'static, IdleBuffers>> {
    let (_, idle) = IDLE.iter().find(|(size, _)| *size as usize == capacity)?;
    Some(idle.lock().unwrap_or_else(PoisonError::into_inner))
}

/// A buffer that is reused after its drop, if its capacity is a chunk size.
#[derive(Debug, Default)]
pub struct ChunkBuffer(Vec<u8>);

impl ChunkBuffer {
    /// Returns an empty buffer with room for exactly `capacity` bytes.
    pub fn with_capacity(capacity: usize) -> Self {
        let idle = lock_idle(capacity).and_then(|mut idle| idle.pop());
        Self(idle.unwrap_or_else(|| Vec::with_capacity(capacity)))
    }

    /// Returns a buffer with a copy of `bytes`.
    pub fn copy_from(bytes: &[u8]) -> Self {
        let mut buffer = Self::with_capacity(bytes.len());
        buffer.extend_from_slice(bytes);
        buffer
    }

    /// Shares the bytes. The buffer is reused after the last reference is dropped.
    pub fn freeze(mut self) -> Bytes {
        self.0.shrink_to_fit();
        Bytes::from_owner(self)
    }
}

impl Deref for ChunkBuffer {
    type Target = Vec<u8>;

    fn deref(&self) -> &Vec<u8> {
        &self.0
    }
}

impl DerefMut for ChunkBuffer {
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.0
    }
}

impl AsRef<[u8]> for ChunkBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for ChunkBuffer {
    fn drop(&mut self) {
        let capacity = self.0.capacity();
        if let Some(mut idle) = lock_idle(capacity)
            && idle.len() * capacity < IDLE_BYTES_MAX
        {
            self.0.clear();
            idle.push(std::mem::take(&mut self.0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_buffers_are_empty_and_bounded() {
        let chunk = vec![7; CHUNK_BYTES_MAX as usize];
        drop([(); 20].map(|()| ChunkBuffer::copy_from(&chunk).freeze()));
        assert!(lock_idle(chunk.len()).unwrap().len() * chunk.len() <= IDLE_BYTES_MAX);
        assert!(ChunkBuffer::with_capacity(chunk.len()).is_empty());
    }
}

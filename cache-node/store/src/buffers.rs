//! Counts the chunks in memory, each until its last reference is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

/// Readers may hold at least this many bytes of chunks before slices are used; more if the memory
/// cache is larger.
pub const HELD_BYTES_MIN: u64 = 32 * 1024 * 1024;

/// Counts the bytes of chunks in memory.
#[derive(Clone, Debug, Default)]
pub(super) struct Buffers(Arc<AtomicU64>);

/// Keeps bytes counted in [`Buffers`] until it is dropped.
#[derive(Debug)]
pub(super) struct CountedBytes {
    bytes: u64,
    buffers: Buffers,
}

impl Drop for CountedBytes {
    fn drop(&mut self) {
        self.buffers.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// A buffer that is counted while it exists.
struct CountedBuffer<T> {
    data: T,
    _loan: CountedBytes,
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for CountedBuffer<T> {
    fn as_ref(&self) -> &[u8] {
        self.data.as_ref()
    }
}

impl Buffers {
    /// Counts the buffer of a chunk.
    pub(super) fn count(&self, data: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        let _loan = self.count_bytes(data.as_ref().len() as u64);
        Bytes::from_owner(CountedBuffer { data, _loan })
    }

    /// Counts `bytes` until the result is dropped.
    pub(super) fn count_bytes(&self, bytes: u64) -> CountedBytes {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        CountedBytes { bytes, buffers: self.clone() }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

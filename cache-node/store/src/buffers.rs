//! Counts the chunks in memory in the node's budget, each until its last reference is dropped.

use bytes::Bytes;
use shoal_base::memory::{MemoryBudget, MemoryShare};

/// Counts the bytes of chunks in memory.
#[derive(Clone, Debug, Default)]
pub(super) struct Buffers {
    pub(super) memory_budget: MemoryBudget,
}

/// A buffer that is counted while it exists.
struct CountedBuffer<T> {
    data: T,
    _share: MemoryShare,
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for CountedBuffer<T> {
    fn as_ref(&self) -> &[u8] {
        self.data.as_ref()
    }
}

impl Buffers {
    /// Counts the buffer of a chunk.
    pub(super) fn count(&self, data: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        let _share = self.count_bytes(data.as_ref().len() as u64);
        Bytes::from_owner(CountedBuffer { data, _share })
    }

    /// Counts `bytes` of chunks until the result is dropped.
    pub(super) fn count_bytes(&self, bytes: u64) -> MemoryShare {
        self.memory_budget.charge_chunk(bytes)
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> u64 {
        self.memory_budget.chunk_bytes()
    }
}

//! The memory for a body that travels inside messages: on a follow stream, or in an exchange.
//!
//! Nothing holds such a body back, and each end has several copies of it. So it is an extra. Without
//! one, the receiver requests the chunks, which wait on the sender's disk. A body of up to 64 KiB always
//! gets its memory, since a request for its chunk would need as much.

use std::sync::Arc;

use shoal_base::memory::{MemoryBudget, MemoryShare, MemoryUse};
use shoal_proto::ObjectHead;
use shoal_proto::limits::{INLINE_BODY_BYTES_MAX, SMALL_OBJECT_BYTES_MAX};

/// The chunks that one end of a stream can hold: in HTTP/2, in the codec, and as pieces.
const STREAM_CHUNKS: u64 = 4;
/// The copies of a body at one end of an exchange: in the codec, and in HTTP/2 or the socket.
const EXCHANGE_COPIES: u64 = 2;

/// Counts the messages at one end, until its last clone is dropped. The default counts nothing.
#[derive(Clone, Debug, Default)]
pub struct MessageMemory {
    _share: Option<Arc<MemoryShare>>,
}

impl MessageMemory {
    fn from_share(share: MemoryShare) -> Self {
        Self { _share: Some(Arc::new(share)) }
    }

    /// For the data on a follow stream, which may be slow. `None` if memory is short, and the data
    /// `is_optional`.
    pub fn take_for_stream(
        budget: &MemoryBudget,
        head: &ObjectHead,
        is_optional: bool,
    ) -> Option<Self> {
        let chunk_bytes = head.length.unwrap_or(u64::MAX).min(head.chunk_size.into());
        let bytes = STREAM_CHUNKS * chunk_bytes;
        if is_optional && chunk_bytes > INLINE_BODY_BYTES_MAX.into() {
            return budget.try_extra(bytes, 0).map(Self::from_share);
        }
        Some(Self::from_share(budget.charge(MemoryUse::Buffers, bytes)))
    }

    /// For the body of an exchange, which ends within seconds. `None` if memory is short.
    pub fn take_for_exchange(budget: &MemoryBudget, body_bytes: u64) -> Option<Self> {
        let is_granted =
            body_bytes <= INLINE_BODY_BYTES_MAX.into() || budget.level().is_half_free();
        is_granted.then(|| Self::charge_body(budget, body_bytes))
    }

    /// For a reply of unknown length. Most are short, so this never slows other transfers down.
    pub(crate) fn take_for_any_reply(budget: &MemoryBudget) -> Option<Self> {
        budget.level().allows_windows().then(|| Self::charge_body(budget, SMALL_OBJECT_BYTES_MAX))
    }

    /// Counts the body of an exchange that has arrived.
    pub(crate) fn charge_body(budget: &MemoryBudget, body_bytes: u64) -> Self {
        Self::from_share(budget.charge(MemoryUse::Buffers, EXCHANGE_COPIES * body_bytes))
    }
}

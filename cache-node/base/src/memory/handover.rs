//! Counts the pieces of a body that wait in a connection. hyper and h2 would queue hundreds of
//! kilobytes per body; without spare memory, they get a piece only after they have sent the last one.
//!
//! Invariants: whoever gets a piece must drop it without waiting for the next. A source that has
//! returned `Pending` is polled until it yields, so it is never left with a lock in its hands.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::task::AtomicWaker;

use super::{MemoryShare, PIECE_BYTES_MIN};

/// The passage of one body into its connection.
#[derive(Debug)]
pub struct Handover {
    queue: Arc<HandedPieces>,
    /// Whether the next piece was allowed, and has not been handed over yet.
    is_reading: bool,
}

#[derive(Debug)]
struct HandedPieces {
    count: AtomicUsize,
    waker: AtomicWaker,
    share: MemoryShare,
}

struct HandedPiece {
    bytes: Bytes,
    queue: Arc<HandedPieces>,
    _extra: Option<MemoryShare>,
}

impl AsRef<[u8]> for HandedPiece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for HandedPiece {
    fn drop(&mut self) {
        if self.queue.count.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.queue.waker.wake();
        }
    }
}

impl Handover {
    /// Keeps the transfer's `share` until its last piece is sent.
    pub fn new(share: MemoryShare) -> Self {
        let queue = HandedPieces { count: AtomicUsize::new(0), waker: AtomicWaker::new(), share };
        Self { queue: Arc::new(queue), is_reading: false }
    }

    /// Waits until the next piece may be read.
    pub fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let queue = &self.queue;
        let is_empty = || queue.count.load(Ordering::Acquire) == 0;
        if !self.is_reading && !is_empty() && !self.has_spare() {
            queue.waker.register(cx.waker());
            if !is_empty() {
                return Poll::Pending;
            }
        }
        self.is_reading = true;
        Poll::Ready(())
    }

    /// Whether several pieces may wait in the connection.
    pub fn has_spare(&self) -> bool {
        self.queue.share.budget().level().has_spare()
    }

    /// Returns the same bytes at the same address, counted until they are dropped. `paced_bytes` is
    /// the pace of the connection.
    pub fn hand_over(&mut self, bytes: Bytes, paced_bytes: u64) -> Bytes {
        self.is_reading = false;
        let is_first = self.queue.count.fetch_add(1, Ordering::AcqRel) == 0;
        let is_within_share = is_first && bytes.len() <= PIECE_BYTES_MIN;
        let charge = || self.queue.share.budget().charge_extra(bytes.len() as u64, paced_bytes);
        let _extra = (!is_within_share).then(charge);
        Bytes::from_owner(HandedPiece { bytes, queue: Arc::clone(&self.queue), _extra })
    }
}

//! Batches the writes of one poll of an HTTP/2 connection. h2 writes each frame separately, which
//! would cost one system call and one segment per 16 KiB of a large body, and per small response
//! even when many are ready together.
//!
//! Small pieces are copied. Large bodies are held by reference: h2 passes plain slices, and
//! [`BodyBuffers`] finds the buffer that a slice belongs to.
//!
//! Invariants: bytes are sent in the order in which they were written. Everything accepted is sent
//! before the connection closes gracefully. At most [`BATCH_BYTES_MAX`] copied bytes and
//! [`SHARED_PIECES_MAX`] body pieces are pending.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use tokio::io::AsyncWrite;

/// Maximum pending copied bytes: a little more than three frames of the usual size.
const BATCH_BYTES_MAX: usize = 64 * 1024;
/// Initial capacity of the copy buffer, enough for most small responses.
const BATCH_BYTES_MIN: usize = 2 * 1024;
/// Maximum pending body pieces, each at most one frame long.
const SHARED_PIECES_MAX: usize = 28;
/// Shortest piece that is not copied.
const SHARED_BYTES_MIN: usize = 4 * 1024;
/// Maximum number of tracked body buffers; untracked ones are copied.
const BODIES_MAX: usize = 16;
/// Maximum pieces per system call: the pending pieces, the copied bytes between them, and a new
/// frame.
const PIECES_MAX: usize = 64;

/// The pieces of bodies that h2 has received and not written completely.
#[derive(Default)]
pub(crate) struct BodyBuffers(Mutex<VecDeque<Bytes>>);

impl BodyBuffers {
    /// Tracks a body buffer that is handed to h2.
    pub(crate) fn track(&self, body: &Bytes) {
        if body.len() >= SHARED_BYTES_MIN {
            let mut bodies = self.0.lock();
            bodies.truncate(BODIES_MAX - 1);
            bodies.push_front(body.clone());
        }
    }

    /// Forgets buffers that h2 dropped without writing them.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }

    /// Returns `piece` as a zero-copy slice of the tracked buffer that contains it. h2 writes each
    /// buffer in order, from start to end.
    fn find(&self, piece: &[u8]) -> Option<Bytes> {
        if piece.len() < SHARED_BYTES_MIN {
            return None;
        }
        let mut bodies = self.0.lock();
        let wanted = piece.as_ptr_range();
        let holds = |body: &Bytes| {
            let body = body.as_ptr_range();
            body.start <= wanted.start && wanted.end <= body.end
        };
        let at = bodies.iter().position(holds)?;
        let found = bodies[at].slice_ref(piece);
        if bodies[at].as_ptr_range().end == wanted.end {
            bodies.remove(at);
        }
        Some(found)
    }
}

/// Pending bytes that h2 already considers written.
#[derive(Debug, Default)]
pub(crate) struct WriteBatch {
    /// Copied bytes.
    copied: Vec<u8>,
    /// How many of them have been sent.
    sent: usize,
    /// Pieces of bodies, each with the number of copied bytes before it.
    shared: VecDeque<(usize, Bytes)>,
}

impl WriteBatch {
    fn is_empty(&self) -> bool {
        self.copied.is_empty() && self.shared.is_empty()
    }

    /// Number of waiting bytes.
    pub(crate) fn waiting(&self) -> usize {
        let lent: usize = self.shared.iter().map(|(_, piece)| piece.len()).sum();
        self.copied.len() - self.sent + lent
    }

    /// Adds `pieces` to the batch. If they do not fit, sends them together with the pending bytes,
    /// without copying. Returns how many bytes of `pieces` were accepted.
    pub(crate) fn poll_write<W: AsyncWrite + Unpin>(
        &mut self,
        to: &mut W,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
        buffers: &BodyBuffers,
    ) -> Poll<io::Result<usize>> {
        let length: usize = pieces.iter().map(|piece| piece.len()).sum();
        if self.shared.len() < SHARED_PIECES_MAX
            && let [heads @ .., body] = pieces
            && self.copied.len() + length - body.len() <= BATCH_BYTES_MAX
            && let Some(found) = buffers.find(body)
        {
            heads.iter().for_each(|head| self.copy(head));
            self.shared.push_back((self.copied.len(), found));
            return Poll::Ready(Ok(length));
        }
        if self.shared.len() < SHARED_PIECES_MAX && self.copied.len() + length <= BATCH_BYTES_MAX {
            pieces.iter().for_each(|piece| self.copy(piece));
            return Poll::Ready(Ok(length));
        }
        while !self.is_empty() {
            let waiting = self.waiting();
            let count = ready!(self.poll_send(to, cx, pieces))?;
            if count > waiting {
                return Poll::Ready(Ok(count - waiting));
            }
        }
        Pin::new(to).poll_write_vectored(cx, pieces)
    }

    /// Sends the waiting bytes.
    pub(crate) fn poll_out<W: AsyncWrite + Unpin>(
        &mut self,
        to: &mut W,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.is_empty() {
            ready!(self.poll_send(to, cx, &[]))?;
        }
        Pin::new(to).poll_flush(cx)
    }

    fn copy(&mut self, piece: &[u8]) {
        if self.copied.capacity() == 0 {
            self.copied.reserve(BATCH_BYTES_MIN.max(piece.len()));
        }
        self.copied.extend_from_slice(piece);
    }

    /// Sends waiting bytes and, if there is room for them, `more`; returns how many bytes were sent.
    fn poll_send<W: AsyncWrite + Unpin>(
        &mut self,
        to: &mut W,
        cx: &mut Context<'_>,
        more: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let count = if self.shared.is_empty() && more.is_empty() {
            ready!(Pin::new(to).poll_write(cx, &self.copied[self.sent..]))?
        } else {
            let mut all = [IoSlice::new(&[]); PIECES_MAX];
            let mut used = 0;
            let mut at = self.sent;
            let mut add = |piece| {
                all[used] = IoSlice::new(piece);
                used += 1;
            };
            for (before, piece) in &self.shared {
                add(&self.copied[at..*before]);
                add(piece);
                at = *before;
            }
            add(&self.copied[at..]);
            more.iter().take(PIECES_MAX - 2 * SHARED_PIECES_MAX - 1).for_each(|piece| add(piece));
            ready!(Pin::new(to).poll_write_vectored(cx, &all[..used]))?
        };
        if count == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        self.advance(count);
        Poll::Ready(Ok(count))
    }

    /// Notes that `count` bytes were sent, possibly more than were waiting. An idle connection
    /// keeps no buffer.
    fn advance(&mut self, mut count: usize) {
        while let Some((before, piece)) = self.shared.front_mut() {
            let copied = count.min(*before - self.sent);
            self.sent += copied;
            count -= copied;
            let from_piece = count.min(piece.len());
            piece.advance(from_piece);
            count -= from_piece;
            if !piece.is_empty() {
                return;
            }
            self.shared.pop_front();
        }
        self.sent += count;
        if self.sent >= self.copied.len() {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use proptest::prelude::*;

    use super::*;

    /// A writer that accepts a limited number of bytes per write, as listed in `write_limits`.
    struct LimitedWriter {
        write_limits: Vec<usize>,
        received: Vec<u8>,
        writes: usize,
    }

    impl AsyncWrite for LimitedWriter {
        fn poll_write(
            self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            buf: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.poll_write_vectored(cx, &[IoSlice::new(buf)])
        }

        fn poll_write_vectored(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bufs: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            let takes = self.write_limits.pop().unwrap_or(usize::MAX);
            if takes == 0 {
                return Poll::Pending;
            }
            let all: Vec<u8> = bufs.iter().flat_map(|buf| buf.iter().copied()).collect();
            let count = all.len().min(takes);
            self.received.extend_from_slice(&all[..count]);
            self.writes += 1;
            Poll::Ready(Ok(count))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// Writes `bytes` in frames of `sizes`, and retries while the other side is full.
    fn send(batch: &mut WriteBatch, to: &mut LimitedWriter, bytes: &[u8], sizes: &[usize]) {
        send_tracked(batch, to, bytes, sizes, &BodyBuffers::default());
    }

    fn send_tracked(
        batch: &mut WriteBatch,
        to: &mut LimitedWriter,
        bytes: &[u8],
        sizes: &[usize],
        lent: &BodyBuffers,
    ) {
        let mut cx = Context::from_waker(Waker::noop());
        let mut rest = bytes;
        for size in sizes.iter().cycle() {
            let (mut frame, after) = rest.split_at(rest.len().min(*size));
            while !frame.is_empty() {
                let (head, body) = frame.split_at(frame.len().min(9));
                let pieces = [IoSlice::new(head), IoSlice::new(body)];
                if let Poll::Ready(count) = batch.poll_write(to, &mut cx, &pieces, lent) {
                    frame = &frame[count.unwrap()..];
                }
                assert!(batch.copied.len() <= BATCH_BYTES_MAX);
            }
            rest = after;
            if rest.is_empty() {
                break;
            }
        }
        while batch.poll_out(to, &mut cx).is_pending() {}
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
        #[test]
        fn all_bytes_are_sent_in_order(
            length in 0_usize..400_000,
            sizes in prop::collection::vec(1_usize..40_000, 1..6),
            write_limits in prop::collection::vec(prop_oneof![Just(0), 1_usize..100_000], 0..40),
        ) {
            let bytes: Vec<u8> = (0..length).map(|at| (at * 31 % 251) as u8).collect();
            let again = write_limits.clone();
            let mut to = LimitedWriter { write_limits, received: Vec::new(), writes: 0 };
            let mut batch = WriteBatch::default();
            send(&mut batch, &mut to, &bytes, &sizes);
            prop_assert!(to.received == bytes);
            prop_assert!(batch.is_empty() && batch.copied.capacity() == 0);
            // Repeat with tracked buffers.
            let bytes = Bytes::from(bytes);
            let lent = BodyBuffers::default();
            let one = bytes.slice(..length / 3);
            let other = bytes.slice(length / 3..);
            [one, other].iter().for_each(|piece| lent.track(piece));
            let mut to = LimitedWriter { write_limits: again, received: Vec::new(), writes: 0 };
            send_tracked(&mut batch, &mut to, &bytes, &sizes, &lent);
            prop_assert!(to.received == bytes);
            prop_assert!(batch.is_empty() && batch.copied.capacity() == 0);
        }
    }

    #[test]
    fn known_bodies_are_not_copied_and_forgotten_once_written() {
        let mut to = LimitedWriter { write_limits: vec![0], received: Vec::new(), writes: 0 };
        let mut batch = WriteBatch::default();
        let lent = BodyBuffers::default();
        let frame = 16 * 1024;
        let body = Bytes::from(vec![7; 4 * frame]);
        lent.track(&body);
        let mut cx = Context::from_waker(Waker::noop());
        for at in 0..4 {
            let pieces = [IoSlice::new(&[1; 9]), IoSlice::new(&body[at * frame..][..frame])];
            assert!(batch.poll_write(&mut to, &mut cx, &pieces, &lent).is_ready());
        }
        assert_eq!((batch.copied.len(), batch.waiting()), (4 * 9, 4 * (9 + frame)));
        assert!(lent.0.lock().is_empty());
        assert!(batch.poll_out(&mut to, &mut cx).is_pending());
        assert!(batch.poll_out(&mut to, &mut cx).is_ready());
        assert_eq!((to.received.len(), to.writes), (4 * (9 + frame), 1));
    }

    #[test]
    fn small_responses_of_one_poll_share_one_write() {
        let mut to = LimitedWriter { write_limits: Vec::new(), received: Vec::new(), writes: 0 };
        send(&mut WriteBatch::default(), &mut to, &[7; 20_000], &[1_000]);
        assert_eq!((to.received.len(), to.writes), (20_000, 1));
    }

    #[test]
    fn large_body_needs_few_writes() {
        let mut to = LimitedWriter { write_limits: Vec::new(), received: Vec::new(), writes: 0 };
        let frame = 16 * 1024 + 9;
        send(&mut WriteBatch::default(), &mut to, &vec![7; 32 * frame], &[frame]);
        assert_eq!((to.received.len(), to.writes), (32 * frame, 8));
    }
}

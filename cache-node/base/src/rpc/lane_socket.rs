//! The socket under the TLS session of a lane's client. It sets the receive low-water mark, so that
//! a reader is woken when its chunk is complete, and not for every packet.
//!
//! Invariant: while a read waits, the mark is at most the number of bytes that the other side must
//! still send. A higher mark would never be reached. TLS holds back the bytes of an incomplete
//! record, so this module follows the records' lengths (RFC 8446, section 5.1).

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::tls::MemberSocket;

/// Length of a TLS record's header in bytes. Its last two bytes are the length of the rest.
const RECORD_HEADER_BYTES: usize = 5;
/// Most plain text in a record, in bytes.
const RECORD_TEXT_BYTES_MAX: usize = 16 * 1024;
/// Fewest bytes that a record adds to its plain text: the header and the authentication tag.
const RECORD_OVERHEAD_BYTES_MIN: usize = RECORD_HEADER_BYTES + 16;
/// Highest mark in bytes: a small chunk with its overhead. The kernel enlarges the socket's buffer
/// to hold the mark.
const MARK_BYTES_MAX: usize = 260 * 1024;

/// Passes to a lane's socket how much plain text its reader expects.
#[derive(Clone, Debug, Default)]
pub struct ReceiveWatermark(Arc<AtomicUsize>);

impl ReceiveWatermark {
    /// Returns the watermark of a lane.
    pub fn new(end: &super::LaneEnd) -> Self {
        end.get_ref().0.get_ref().expected.clone()
    }

    /// Sets how many bytes the reader still expects, before each read; 0 if it does not know.
    pub fn set_expected_bytes(&self, bytes: usize) {
        self.0.store(bytes, Ordering::Relaxed);
    }
}

/// The received part of the current TLS record.
#[derive(Debug, Default)]
struct RecordPosition {
    header: [u8; RECORD_HEADER_BYTES],
    /// Received bytes of the record, including its header.
    received: usize,
}

impl RecordPosition {
    /// The bytes that complete the record, or its header while that is incomplete.
    fn missing_bytes(&self) -> usize {
        let [.., high, low] = self.header;
        let rest = match self.received {
            ..RECORD_HEADER_BYTES => 0,
            _ => usize::from(u16::from_be_bytes([high, low])),
        };
        RECORD_HEADER_BYTES + rest - self.received
    }

    fn advance(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (taken, rest) = bytes.split_at(self.missing_bytes().min(bytes.len()));
            if self.received < RECORD_HEADER_BYTES {
                self.header[self.received..][..taken.len()].copy_from_slice(taken);
            }
            self.received += taken.len();
            if self.missing_bytes() == 0 {
                self.received = 0;
            }
            bytes = rest;
        }
    }

    /// The fewest bytes that must arrive before TLS can return `expected` bytes of plain text.
    fn choose_mark(&self, expected: usize) -> usize {
        let overhead = expected.div_ceil(RECORD_TEXT_BYTES_MAX) * RECORD_OVERHEAD_BYTES_MIN;
        let needed = (expected + overhead).saturating_sub(self.received);
        needed.max(self.missing_bytes()).min(MARK_BYTES_MAX)
    }
}

/// A connection that carries TLS records from its first byte on.
#[derive(Debug)]
pub struct LaneSocket {
    pub(super) stream: MemberSocket,
    record: RecordPosition,
    expected: ReceiveWatermark,
    /// The socket's current low-water mark, in bytes.
    mark: usize,
}

impl LaneSocket {
    pub(super) fn new(stream: MemberSocket) -> Self {
        let record = RecordPosition::default();
        let expected = ReceiveWatermark::default();
        Self { stream, record, expected, mark: 1 }
    }
}

impl AsyncRead for LaneSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if read.is_ready() {
            self.record.advance(&buffer.filled()[before..]);
            return read;
        }
        let mark = self.record.choose_mark(self.expected.0.load(Ordering::Relaxed));
        if mark != self.mark {
            // The kernel reports the socket as readable if this many bytes have already arrived.
            shoal_kernel::set_receive_mark(self.stream.tcp(), mark as u32)?;
            self.mark = mark;
        }
        Poll::Pending
    }
}

impl AsyncWrite for LaneSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// A record with this much plain text, and the least overhead.
    fn encode_record(text_bytes: usize) -> Vec<u8> {
        let rest = text_bytes + RECORD_OVERHEAD_BYTES_MIN - RECORD_HEADER_BYTES;
        [&[23, 3, 3][..], &(rest as u16).to_be_bytes(), &vec![0xff; rest]].concat()
    }

    #[test]
    fn mark_is_never_more_than_the_rest_and_is_exact_for_full_records() {
        let full = [RECORD_TEXT_BYTES_MAX, RECORD_TEXT_BYTES_MAX, 16];
        for (texts, is_exact) in [(full, true), ([16, 0, 9_000], false)] {
            for step in [1, 3, 1_448, 20_000] {
                let wire = texts.map(encode_record).concat();
                let mut position = RecordPosition::default();
                let mut sent = 0;
                for packet in wire.chunks(step) {
                    let ends = texts.iter().scan(0, |end, text| {
                        *end += text + RECORD_OVERHEAD_BYTES_MIN;
                        Some((*end, *text))
                    });
                    let expected = ends.filter(|(end, _)| *end > sent).map(|(_, text)| text).sum();
                    let mark = position.choose_mark(expected);
                    let rest = wire.len() - sent;
                    assert!(mark == rest || (mark < rest && !is_exact), "{mark} of {rest}");
                    position.advance(packet);
                    sent += packet.len();
                }
                assert_eq!(position.choose_mark(0), RECORD_HEADER_BYTES);
            }
        }
        assert_eq!(RecordPosition::default().choose_mark(1 << 20), MARK_BYTES_MAX);
    }

    #[tokio::test]
    async fn waiting_read_raises_the_mark_and_lowers_it_for_a_short_frame() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let stream = MemberSocket::new(stream, 0);
        let mut socket = LaneSocket::new(stream);
        let mut other = listener.accept().await.unwrap().0;
        let record = encode_record(16);
        let mut buffer = [0; 64];
        socket.expected.set_expected_bytes(10_000);
        assert!(socket.read(&mut buffer).now_or_never().is_none());
        assert_eq!(socket.mark, 10_000 + RECORD_OVERHEAD_BYTES_MIN);
        other.write_all(&record).await.unwrap();
        socket.expected.set_expected_bytes(0);
        let read = socket.read_exact(&mut buffer[..record.len()]);
        tokio::time::timeout(std::time::Duration::from_secs(30), read).await.unwrap().unwrap();
    }
}

//! Feeds HTTP/1 requests to hyper one head at a time, rewriting targets that hyper's parser would
//! reject; see [`shoal_http::uri::raw_target`].
//!
//! A request line can be rewritten only if its position is certain. hyper reports the body length
//! of each request, which determines where the next head begins.
//!
//! Invariants: hyper receives no byte after a head until it has parsed that head. Bodies are
//! neither inspected nor changed. If anything is ambiguous, all further bytes pass unchanged and
//! hyper validates them. Requests without special characters are not copied.

use std::io::{self, BufRead};
use std::ops::Range;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use shoal_http::uri::raw_target::{RawTargetMark, is_raw};
use tokio::io::{AsyncRead, ReadBuf};
use tokio_util::io::poll_read_buf;

/// Bytes per read when a head did not arrive in one piece.
const READ_BYTES: usize = 4 * 1024;

/// Longest request head over HTTP/1.1 in bytes. This is also the size of a connection's buffer.
pub(crate) const HEAD_BYTES_MAX: usize = 32 * 1024;

/// Most headers per request over HTTP/1.1.
pub(crate) const HEADERS_MAX: usize = 128;

/// The length of the body that follows the head which hyper parsed last.
pub(crate) struct NextBodyLength(AtomicU64);

impl NextBodyLength {
    /// hyper has not parsed the head yet.
    const UNKNOWN: u64 = u64::MAX;
    /// Later heads cannot be located.
    const OTHER: u64 = u64::MAX - 1;

    /// Records the body length of the request just parsed. A request with a body of unknown length
    /// is the last one on its connection, as is one that switches to another protocol.
    pub(crate) fn set(&self, length: Option<u64>) {
        self.0.store(length.unwrap_or(Self::OTHER), Ordering::Relaxed);
    }
}

impl Default for NextBodyLength {
    fn default() -> Self {
        Self(AtomicU64::new(0))
    }
}

/// The position of the client's next byte within the request stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ScanState {
    /// The beginning of a request line.
    Line,
    /// The header lines.
    Fields(HeadTail),
    /// The byte right after the last head that was handed to hyper.
    Next,
    /// A body with this many bytes left.
    Body(u64),
    /// The position is unknown, so all bytes pass unchanged.
    Other,
}

/// How the received part of a head ends: within a line, after a line, or after a carriage return
/// that may belong to the empty line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HeadTail {
    InLine,
    AfterLine,
    AfterCarriageReturn,
}

/// Bytes received from a client that hyper has not received yet.
pub(crate) struct HeadScanner {
    at: ScanState,
    mark: RawTargetMark,
    /// Bytes that were not inspected yet, or the beginning of a request line.
    read: BytesMut,
    /// Bytes that hyper may receive.
    ready: BytesMut,
}

impl HeadScanner {
    pub(crate) fn new(mark: RawTargetMark) -> Self {
        Self { at: ScanState::Line, mark, read: BytesMut::new(), ready: BytesMut::new() }
    }

    /// Passes all further bytes unchanged.
    pub(crate) fn stop_scanning(&mut self) {
        self.at = ScanState::Other;
    }

    /// Whether unscanned bytes are buffered.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.read.is_empty()
    }

    /// The size of its buffers.
    pub(crate) fn held_bytes(&self) -> usize {
        self.read.capacity() + self.ready.capacity()
    }

    /// Whether hyper has received whole requests only, with their bodies, and nothing is buffered.
    pub(crate) fn is_between_requests(&self, next_body: &NextBodyLength) -> bool {
        let has_body = !matches!(next_body.0.load(Ordering::Relaxed), 0 | NextBodyLength::UNKNOWN);
        let is_complete = self.at == ScanState::Line || (self.at == ScanState::Next && !has_body);
        is_complete && self.read.is_empty() && self.ready.is_empty()
    }

    /// Returns how many leading bytes of `read` may go to hyper unchanged. Call this only while
    /// nothing is buffered, and pass the rest to `keep`.
    pub(crate) fn pass(&mut self, read: &[u8], next_body: &NextBodyLength) -> usize {
        match self.at.next_segment(read, next_body) {
            Segment::Unchanged(count) => count,
            Segment::Raw(_) => 0,
        }
    }

    /// Buffers bytes that hyper may not receive yet.
    pub(crate) fn keep(&mut self, read: &[u8]) {
        self.read.extend_from_slice(read);
    }

    /// Reads more bytes from the client.
    pub(crate) fn poll_fill<R: AsyncRead + Unpin>(
        &mut self,
        from: &mut R,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        self.read.reserve(READ_BYTES);
        let count = ready!(poll_read_buf(Pin::new(from), cx, &mut self.read))?;
        if count == 0 {
            self.stop_scanning();
        }
        Poll::Ready(Ok(()))
    }

    /// Copies the bytes that hyper may receive into `to`; returns false if there are none.
    pub(crate) fn copy_ready(&mut self, to: &mut ReadBuf<'_>, next_body: &NextBodyLength) -> bool {
        if self.ready.is_empty() {
            if self.read.is_empty() {
                return false;
            }
            self.ready = match self.at.next_segment(&self.read, next_body) {
                Segment::Unchanged(count) => self.read.split_to(count),
                Segment::Raw(count) => {
                    self.at = ScanState::Fields(HeadTail::AfterLine);
                    encode_target(self.read.split_to(count), &self.mark)
                }
            };
        }
        let count = self.ready.len().min(to.remaining());
        to.put_slice(&self.ready[..count]);
        self.ready.advance(count);
        if self.ready.is_empty() {
            // An idle connection keeps no buffer.
            self.ready = BytesMut::new();
        }
        if self.read.is_empty() {
            self.read = BytesMut::new();
        }
        count > 0
    }
}

/// The next segment of the received bytes.
enum Segment {
    /// This many bytes pass unchanged.
    Unchanged(usize),
    /// This many bytes form a request line that hyper's parser may reject.
    Raw(usize),
}

impl ScanState {
    /// Determines the next part of `read`, and what follows it.
    fn next_segment(&mut self, read: &[u8], next_body: &NextBodyLength) -> Segment {
        self.apply_body_length(next_body);
        Segment::Unchanged(match *self {
            Self::Other | Self::Next => read.len(),
            Self::Body(left) => self.scan_body(left, read.len()),
            Self::Fields(tail) => self.scan_fields(tail, read, next_body),
            Self::Line => match find_line(read) {
                Some(line) if is_raw(&read[..line]) => return Segment::Raw(line),
                Some(line) => {
                    line + self.scan_fields(HeadTail::AfterLine, &read[line..], next_body)
                }
                None => self.scan_partial_line(read),
            },
        })
    }

    /// Advances to the body or the next request line, once hyper has parsed the last head.
    fn apply_body_length(&mut self, next_body: &NextBodyLength) {
        let body = next_body.0.load(Ordering::Relaxed);
        *self = match (*self, body) {
            (_, NextBodyLength::OTHER) | (Self::Next, NextBodyLength::UNKNOWN) => Self::Other,
            (Self::Next, 0) => Self::Line,
            (Self::Next, length) => Self::Body(length),
            (at, _) => at,
        };
    }

    /// Waits for a whole request line, unless it exceeds the limit: then hyper refuses it.
    fn scan_partial_line(&mut self, read: &[u8]) -> usize {
        let method = read.split(|byte| *byte == b' ').next().unwrap_or_default();
        let method = method.trim_ascii_start();
        if read.len() < HEAD_BYTES_MAX && method.iter().all(u8::is_ascii_graphic) {
            return 0;
        }
        *self = Self::Other;
        read.len()
    }

    /// Scans header lines up to the end of the head, and returns the number of bytes scanned.
    fn scan_fields(&mut self, tail: HeadTail, read: &[u8], next_body: &NextBodyLength) -> usize {
        match find_end(tail, read) {
            Ok(end) => {
                next_body.0.store(NextBodyLength::UNKNOWN, Ordering::Relaxed);
                *self = Self::Next;
                end
            }
            Err(tail) => {
                *self = Self::Fields(tail);
                read.len()
            }
        }
    }

    fn scan_body(&mut self, left: u64, available: usize) -> usize {
        let count = usize::try_from(left).unwrap_or(usize::MAX).min(available);
        let left = left - count as u64;
        *self = if left == 0 { Self::Line } else { Self::Body(left) };
        count
    }
}

/// Returns the end of the first request line in `read`. Like in hyper's parser, empty lines may
/// precede it, and a line may end without a carriage return.
fn find_line(read: &[u8]) -> Option<usize> {
    let empty = read.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
    let length = line_length(&read[empty..]);
    let end = empty + length;
    (length > 0 && read[end - 1] == b'\n').then_some(end)
}

/// Returns the offset just past the empty line that ends a head. If the head is incomplete, returns
/// how `read` ends.
fn find_end(tail: HeadTail, read: &[u8]) -> Result<usize, HeadTail> {
    let mut at = 0;
    let mut tail = tail;
    loop {
        match (tail, read.get(at)) {
            (_, None) => return Err(tail),
            (HeadTail::AfterLine | HeadTail::AfterCarriageReturn, Some(b'\n')) => return Ok(at + 1),
            (HeadTail::AfterLine, Some(b'\r')) => {
                at += 1;
                tail = HeadTail::AfterCarriageReturn;
            }
            (_, Some(_)) => {
                at += line_length(&read[at..]);
                tail = if read[at - 1] == b'\n' { HeadTail::AfterLine } else { HeadTail::InLine };
            }
        }
    }
}

/// Length of the first line including its end; the length of `read` if the line is incomplete.
fn line_length(mut read: &[u8]) -> usize {
    // Reading from a slice does not fail.
    read.skip_until(b'\n').unwrap_or_default()
}

/// Rewrites a request line so that hyper's parser accepts its target.
fn encode_target(line: BytesMut, mark: &RawTargetMark) -> BytesMut {
    let target = find_target(&line).unwrap_or_default();
    let Some(encoded) = mark.encode(&line[target.clone()]) else { return line };
    let mut accepted = BytesMut::with_capacity(line.len() + encoded.len());
    accepted.extend_from_slice(&line[..target.start]);
    accepted.extend_from_slice(encoded.as_bytes());
    accepted.extend_from_slice(&line[target.end..]);
    accepted
}

/// Finds path and query within a request line (RFC 9112 section 3.2).
fn find_target(line: &[u8]) -> Option<Range<usize>> {
    let find = |from: usize, wanted: &[u8]| {
        line[from..].iter().position(|byte| wanted.contains(byte)).map(|at| from + at)
    };
    let start = find(0, b" ")? + 1;
    let end = find(start, b" ")?;
    if line[start] == b'/' {
        return Some(start..end);
    }
    // A complete URL, as sent to proxies.
    let colon = find(start, b":")?;
    let authority = colon + line[colon..].starts_with(b"://").then_some(3)?;
    let path = find(authority, b"/?# ")?;
    (path < end).then_some(path..end)
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use proptest::prelude::*;

    use super::*;

    fn mark() -> RawTargetMark {
        RawTargetMark::generate(|_| Ok(()))
    }

    /// Returns what hyper reads if a client sends `pieces`. After each head, hyper reports the
    /// length of the body from `X-Body`.
    fn read_by_hyper(pieces: &[&[u8]], room: usize) -> Vec<u8> {
        let mut heads = HeadScanner::new(mark());
        let next_body = NextBodyLength::default();
        let mut got = Vec::new();
        let mut parsed = 0;
        let mut cx = Context::from_waker(Waker::noop());
        let mut parse = |got: &[u8]| {
            let new = got.get(parsed..).unwrap_or_default();
            let line = find_line(new).unwrap_or(new.len());
            if let Ok(end) = find_end(HeadTail::AfterLine, &new[line..]) {
                let end = line + end;
                let text = String::from_utf8_lossy(&new[..end]).into_owned();
                let length = text.split("X-Body: ").nth(1);
                let length =
                    length.map_or(0, |rest| rest.split('\r').next().unwrap().parse().unwrap());
                parsed += end + length;
                next_body.set(Some(length as u64));
            }
        };
        for piece in pieces {
            if heads.is_waiting() {
                let mut from = *piece;
                assert!(heads.poll_fill(&mut from, &mut cx).is_ready());
            } else {
                let passes = heads.pass(piece, &next_body);
                got.extend_from_slice(&piece[..passes]);
                heads.keep(&piece[passes..]);
                parse(&got);
            }
            loop {
                let mut space = vec![0; room];
                let mut space = ReadBuf::new(&mut space);
                if !heads.copy_ready(&mut space, &next_body) {
                    break;
                }
                got.extend_from_slice(space.filled());
                parse(&got);
            }
        }
        got
    }

    const REQUESTS: &str = "GET /a<b HTTP/1.1\r\nHost: a\r\n\r\n\
        POST /plain HTTP/1.1\r\nX-Body: 40\r\n\r\nGET /body<c HTTP/1.1\r\nHost: b\r\n\r\n1234567\
        \r\nGET http://a.test/`?q=\"x\" HTTP/1.1\nHost: a\n\nGET /end HTTP/1.1\r\n\r\n";

    fn encoded_requests() -> String {
        let hide = |target: &str| mark().encode(target.as_bytes()).unwrap();
        let hidden = REQUESTS.replace("/a<b", &hide("/a<b"));
        hidden.replace("/`?q=\"x\"", &hide("/`?q=\"x\""))
    }

    proptest! {
        #[test]
        fn request_lines_are_found_at_any_read_boundary(
            splits in prop::collection::vec(0..REQUESTS.len(), 0..8),
            room in 1_usize..300,
        ) {
            let mut splits = splits;
            splits.sort_unstable();
            let mut pieces = Vec::new();
            let mut from = 0;
            for split in splits.into_iter().chain([REQUESTS.len()]) {
                if split > from {
                    pieces.push(&REQUESTS.as_bytes()[from..split]);
                    from = split;
                }
            }
            let got = String::from_utf8(read_by_hyper(&pieces, room)).unwrap();
            prop_assert_eq!(got, encoded_requests());
        }
    }

    #[test]
    fn ordinary_request_is_not_copied() {
        let mut heads = HeadScanner::new(mark());
        let next_body = NextBodyLength::default();
        let request = b"GET /a?b=%22 HTTP/1.1\r\nIf-None-Match: \"1\"\r\n\r\n";
        for _ in 0..3 {
            assert_eq!(heads.pass(request, &next_body), request.len());
            next_body.set(Some(0));
        }
        // Two requests at once: hyper receives the second one after it has parsed the first.
        let two = [&request[..], request].concat();
        assert_eq!(heads.pass(&two, &next_body), request.len());
    }

    #[test]
    fn after_the_last_request_nothing_is_changed() {
        let raw = b"GET /a<b HTTP/1.1\r\n\r\n";
        let mut heads = HeadScanner::new(mark());
        let next_body = NextBodyLength::default();
        assert_eq!(heads.pass(b"GET / HTTP/1.1\r\n\r\n", &next_body), 18);
        next_body.set(None);
        assert_eq!(heads.pass(raw, &next_body), raw.len());
        // hyper expects more bytes after what looks like a complete head.
        let mut heads = HeadScanner::new(mark());
        let next_body = NextBodyLength::default();
        assert_eq!(heads.pass(b"GET / HTTP/1.1\r\n\r\n", &next_body), 18);
        assert_eq!(heads.pass(raw, &next_body), raw.len());
    }

    #[test]
    fn invalid_requests_are_passed_to_hyper() {
        for (sent, passes) in [
            (&b"\x16\x03\x01\x02\x00"[..], true),
            (b"GET /\r\n", true),
            (b"GET / HTTP/1.1\r\nHo", true),
            (b"GET /a", false),
            (b"\r\nGET", false),
            (&[b'a'; HEAD_BYTES_MAX], true),
        ] {
            let mut heads = HeadScanner::new(mark());
            let next_body = NextBodyLength::default();
            let expected = if passes { sent.len() } else { 0 };
            assert_eq!(heads.pass(sent, &next_body), expected, "{sent:?}");
        }
    }
}

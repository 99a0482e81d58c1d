//! Connections to origins, and what is known of each: whether it lost a race when it ended, whether
//! anything arrives, and whether a response head is malformed where it matters.
//!
//! Origins close idle connections, and sometimes just as a request is written. Nobody has read that
//! request, so it can be sent again. If an origin reads a request and then closes, sending it again
//! would be a duplicate, and would hide a failure that may allow a stale response. From here both look
//! alike, except for two facts:
//! - a reset answers bytes that nobody was left to read, also shortly after an end of stream;
//! - an end of stream that arrives within one round trip of the request's first byte was sent before
//!   that byte arrived.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use hyper_util::client::legacy::connect::{Connected, Connection};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::framing::HeadWatch;
use super::targets::Revealer;
use crate::clock;
use crate::policy::raw::Mark;
use crate::silence::Silence;
use crate::socket::{Socket, chose_http2, tcp};

/// A handshake that took longer says more of its own delays than of the way.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(250);
/// What this machine's own delays may have added to a handshake.
const NOISE: Duration = Duration::from_millis(2);
/// Most bytes of one read. What is read ahead of a slow client is held several times, in buffers on its
/// way through: with hundreds of them that is most of a node's memory.
const READ_BYTES_MAX: usize = 32 * 1024;
/// How long a reset may take beyond a round trip.
const RESET_WAIT: Duration = Duration::from_millis(10);

/// Facts of one connection.
#[derive(Debug, Default)]
pub(super) struct Facts {
    /// How long the connection's handshake took.
    pub(super) round_trip: Duration,
    pub(super) is_http2: bool,
    /// Whether a response head has arrived: from then on, the connection is reused.
    pub(super) answered: AtomicBool,
    /// Whether a malformed header line about the length of a body has arrived.
    pub(super) bad_framing: AtomicBool,
    /// How often bytes have arrived: the same number twice means silence in between.
    reads: AtomicU64,
    /// When the first byte was written since something was last read; `None` since a read.
    asked: Mutex<Option<Instant>>,
    ended: Mutex<Option<(End, Instant)>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// In order, or as if.
    Closed,
    /// By a reset, or by a write that found nobody.
    Reset,
}

impl Facts {
    pub(super) fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    /// Whether the connection was used before, and nothing has arrived since a request was written.
    fn is_unanswered(&self) -> bool {
        !self.is_http2 && self.answered.load(Ordering::Relaxed) && self.asked.lock().is_some()
    }

    /// Whether the connection, once used before, ended without a byte in answer to the last
    /// request, and the origin cannot have read that request.
    pub(super) fn lost_the_race(&self) -> bool {
        let (asked, ended) = (*self.asked.lock(), *self.ended.lock());
        let (Some(asked), Some((end, at))) = (asked, ended) else { return false };
        let limit = self.round_trip.min(ROUND_TRIP_MAX).saturating_sub(NOISE);
        let is_crossing = end == End::Reset || at.saturating_duration_since(asked) < limit;
        is_crossing && self.is_unanswered()
    }

    fn read(&self) {
        self.reads.fetch_add(1, Ordering::Relaxed);
        *self.asked.lock() = None;
    }

    fn end(&self, end: End) {
        self.ended.lock().get_or_insert_with(|| (end, clock::monotonic()));
    }

    fn fail(&self, error: &io::Error) {
        use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset};
        let resets = [ConnectionReset, ConnectionAborted, BrokenPipe];
        self.end(if resets.contains(&error.kind()) { End::Reset } else { End::Closed });
    }
}

/// A connection that keeps [`Facts`].
pub(super) struct Tracked {
    socket: Socket,
    pub(super) facts: Arc<Facts>,
    /// Requests are sent to a proxy, so they need absolute URLs.
    pub(super) ends_at_proxy: bool,
    heads: HeadWatch,
    targets: Revealer,
    /// Runs at the end of the stream, while a reset may follow.
    reset_wait: Silence,
}

impl Tracked {
    /// A connection whose handshake took `round_trip`. Targets are hidden by `mark`, if any.
    pub(super) fn new(socket: Socket, round_trip: Duration, mark: Option<Mark>) -> Self {
        let is_http2 = chose_http2(&socket);
        let wait = (round_trip * 2 + RESET_WAIT).min(ROUND_TRIP_MAX);
        Self {
            socket,
            facts: Arc::new(Facts { round_trip, is_http2, ..Facts::default() }),
            ends_at_proxy: false,
            heads: HeadWatch::default(),
            targets: Revealer::new(mark),
            reset_wait: Silence::new(wait),
        }
    }

    /// Notes the end of the stream. Where a request may have crossed that end, a closed socket answers
    /// it by a reset, which is waited for.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.facts.end(End::Closed);
        if self.facts.is_unanswered() {
            ready!(self.reset_wait.poll(cx));
            if let (Ok(Some(_)), Some((end, _))) =
                (tcp(&self.socket).take_error(), &mut *self.facts.ended.lock())
            {
                *end = End::Reset;
            }
        }
        Poll::Ready(())
    }
}

impl Connection for Tracked {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.ends_at_proxy).extra(Arc::clone(&self.facts))
    }
}

impl AsyncRead for Tracked {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (room, filled) = (buf.remaining(), buf.filled().len());
        let mut part = ReadBuf::new(buf.initialize_unfilled_to(room.min(READ_BYTES_MAX)));
        let read = ready!(Pin::new(&mut self.socket).poll_read(cx, &mut part));
        let count = part.filled().len();
        buf.advance(count);
        if let Err(error) = read {
            self.facts.fail(&error);
            return Poll::Ready(Err(error));
        }
        if count == 0 {
            return if room > 0 { self.poll_end(cx).map(Ok) } else { Poll::Ready(Ok(())) };
        }
        self.facts.read();
        if !self.facts.is_http2 && self.heads.read(&buf.filled()[filled..]) {
            self.facts.bad_framing.store(true, Ordering::Relaxed);
            let reason = "a malformed line about framing";
            return Poll::Ready(Err(io::Error::new(ErrorKind::InvalidData, reason)));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Tracked {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        this.heads.wrote(bufs.iter().find(|buf| !buf.is_empty()).map_or(&[], |buf| buf));
        let written = ready!(this.targets.poll_write(&mut this.socket, cx, bufs));
        this.facts.asked.lock().get_or_insert_with(clock::monotonic);
        Poll::Ready(written.inspect_err(|error| this.facts.fail(error)))
    }

    fn is_write_vectored(&self) -> bool {
        self.targets.mark.is_none() && self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        ready!(this.targets.poll_target(&mut this.socket, cx))?;
        Pin::new(&mut this.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn a_request_that_crossed_the_end_of_its_connection_was_not_read() {
        for was_read in [false, true] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (mut origin, _) = listener.accept().await.unwrap();
            let mut tracked = Tracked::new(Socket::Left(tcp), Duration::ZERO, None);
            tracked.facts.answered.store(true, Ordering::Relaxed);
            if was_read {
                tracked.write_all(b"GET").await.unwrap();
                origin.read_exact(&mut [0; 3]).await.unwrap();
                drop(origin);
            } else {
                drop(origin);
                tracked.write_all(b"GET").await.unwrap();
            }
            assert_eq!(tracked.read(&mut [0]).await.unwrap_or(0), 0);
            assert_eq!(tracked.facts.lost_the_race(), !was_read);
        }
    }

    /// A connection whose last request was written at `start` and which then ended.
    fn died(end: End, after_ms: u64, round_trip_ms: u64) -> Facts {
        let start = clock::monotonic();
        Facts {
            round_trip: Duration::from_millis(round_trip_ms),
            answered: AtomicBool::new(true),
            asked: Mutex::new(Some(start)),
            ended: Mutex::new(Some((end, start + Duration::from_millis(after_ms)))),
            ..Facts::default()
        }
    }

    #[test]
    fn an_end_sooner_than_a_round_trip_was_no_answer() {
        assert!(died(End::Closed, 17, 20).lost_the_race());
        assert!(!died(End::Closed, 18, 20).lost_the_race());
        assert!(!died(End::Closed, 0, 1).lost_the_race(), "too near to tell");
        assert!(!died(End::Closed, 260, 5_000).lost_the_race(), "a slow handshake proves little");
    }

    #[test]
    fn a_reset_answers_what_nobody_read() {
        assert!(died(End::Reset, 500, 20).lost_the_race());
    }

    #[test]
    fn anything_else_is_a_failure() {
        let unused = died(End::Reset, 0, 20);
        unused.answered.store(false, Ordering::Relaxed);
        assert!(!unused.lost_the_race(), "its first request");
        let answering = died(End::Reset, 0, 20);
        answering.read();
        assert!(!answering.lost_the_race(), "bytes of a response came");
        assert!(!Facts { is_http2: true, ..died(End::Reset, 0, 20) }.lost_the_race());
        let alive = Facts { ended: Mutex::default(), ..died(End::Reset, 0, 20) };
        assert!(!alive.lost_the_race());
    }
}

//! Tracks the state of each origin connection: whether its close raced with a request, whether
//! bytes arrive, whether a response head has malformed framing, and whether it is too old for reuse.
//!
//! Origins close idle connections, sometimes just as a request is written. That request was never
//! read, so it can be retried. If an origin reads a request and then closes, a retry would be a
//! duplicate and would hide a failure that may allow a stale response. The two cases look alike,
//! except for two facts:
//! - a reset means that bytes arrived after the socket was closed, even shortly after an end of
//!   stream;
//! - an end of stream that arrives within one round trip of the request's first byte was sent
//!   before that byte arrived.
//!
//! Decided: a request is also retried if its connection was old. A rollout stops a server some seconds after
//! taking it out of its load balancer, so only Shoal's open connection has led the request there.

use std::io::{self, ErrorKind, IoSlice};
use std::ops::Range;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures::task::AtomicWaker;
use hyper_util::client::legacy::connect::{Connected, Connection};
use parking_lot::Mutex;
use shoal_base::clock;
use shoal_base::idle_timer::IdleTimer;
use shoal_base::memory::MemoryBudget;
use shoal_base::receive_queue::{READ_BYTES_MAX, ReceiveQueue};
use shoal_base::socket::{Socket, chose_http2, tcp};
use shoal_http::uri::raw_target::RawTargetMark;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::framing::FramingScanner;
use super::read_rate::ReadRate;
use super::targets::TargetDecoder;

/// Upper bound on the round-trip estimate. A slower handshake reflects local delays rather than the
/// network.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(250);
/// Allowance for the local delays that a measured handshake may include.
const NOISE: Duration = Duration::from_millis(2);
/// How long a reset may take beyond a round trip.
const RESET_WAIT: Duration = Duration::from_millis(10);

/// How long a connection takes new requests, in milliseconds. Servers that join an origin get their share
/// after this time. Each connection draws its own limit, so that they are not all replaced at once.
pub(crate) const AGE_MS: Range<u64> = 10_000..20_000;
/// From this age on, a connection may lead to a server that gets no new ones. Pods usually run for 5 s or more
/// after they have left their Service.
pub(crate) const OLD_AFTER: Duration = Duration::from_secs(3);

/// The observed state of one connection.
#[derive(Debug, Default)]
pub(crate) struct ConnectionState {
    /// How long the connection's handshake took.
    pub(crate) round_trip: Duration,
    pub(crate) is_http2: bool,
    old_at: Option<Instant>,
    expires_at: Option<Instant>,
    /// Whether a response head has arrived: from then on, the connection is reused.
    pub(crate) answered: AtomicBool,
    /// Whether a malformed header line about the length of a body has arrived.
    pub(crate) bad_framing: AtomicBool,
    /// The node's budget, from the first response over HTTP/1.1 on.
    pub(crate) memory: OnceLock<MemoryBudget>,
    is_aborted: AtomicBool,
    /// Wakes a write that waits for the origin.
    writer: AtomicWaker,
    /// Number of reads that returned bytes. If it is unchanged, nothing has arrived.
    reads: AtomicU64,
    /// When the first byte was written since something was last read; `None` since a read.
    first_write_at: Mutex<Option<Instant>>,
    ended: Mutex<Option<(CloseKind, Instant)>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CloseKind {
    /// A normal close, or any error other than a reset.
    Closed,
    /// A reset, or a write to a closed socket.
    Reset,
}

impl ConnectionState {
    /// Makes every write fail that has to wait, which ends the connection.
    pub(super) fn abort_writes(&self) {
        self.is_aborted.store(true, Ordering::SeqCst);
        self.writer.wake();
    }

    /// Passes the result of a write through, unless it waits and the connection is aborted.
    fn check_abort<T>(&self, polled: Poll<io::Result<T>>, cx: &Context<'_>) -> Poll<io::Result<T>> {
        if polled.is_pending() {
            self.writer.register(cx.waker());
            if self.is_aborted.load(Ordering::SeqCst) {
                return Poll::Ready(Err(ErrorKind::ConnectionAborted.into()));
            }
        }
        polled
    }

    pub(crate) fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    /// Whether the connection should take no further request.
    pub(crate) fn is_expired(&self) -> bool {
        self.expires_at.is_some_and(|at| clock::monotonic() >= at)
    }

    /// Whether the connection was used before, and nothing has arrived since a request was written.
    fn is_unanswered(&self) -> bool {
        !self.is_http2
            && self.answered.load(Ordering::Relaxed)
            && self.first_write_at.lock().is_some()
    }

    /// Whether the origin closed a reused connection before it could have read the last request,
    /// and sent no byte in response.
    pub(crate) fn lost_the_race(&self) -> bool {
        let asked = *self.first_write_at.lock();
        let ended = *self.ended.lock();
        let (Some(asked), Some((end, at))) = (asked, ended) else { return false };
        let limit = self.round_trip.min(ROUND_TRIP_MAX).saturating_sub(NOISE);
        let is_crossing = end == CloseKind::Reset || at.saturating_duration_since(asked) < limit;
        is_crossing && self.is_unanswered()
    }

    /// Whether the connection was old when the last request was written, and has ended without a response.
    pub(crate) fn may_have_outlived_its_server(&self) -> bool {
        let asked = *self.first_write_at.lock();
        let was_old = self.old_at.is_some_and(|old_at| asked >= Some(old_at));
        was_old && self.ended.lock().is_some() && self.is_unanswered()
    }

    fn record_read(&self) {
        self.reads.fetch_add(1, Ordering::Relaxed);
        *self.first_write_at.lock() = None;
    }

    fn record_close(&self, end: CloseKind) {
        self.ended.lock().get_or_insert_with(|| (end, clock::monotonic()));
    }

    fn record_error(&self, error: &io::Error) {
        use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset};
        let resets = [ConnectionReset, ConnectionAborted, BrokenPipe];
        self.record_close(if resets.contains(&error.kind()) {
            CloseKind::Reset
        } else {
            CloseKind::Closed
        });
    }
}

/// A connection that maintains a [`ConnectionState`].
pub(crate) struct TrackedConnection {
    socket: Socket,
    pub(crate) state: Arc<ConnectionState>,
    /// Requests are sent to a proxy, so they need absolute URLs.
    pub(crate) ends_at_proxy: bool,
    heads: FramingScanner,
    targets: TargetDecoder,
    /// Runs at the end of the stream, while a reset may follow.
    reset_wait: IdleTimer,
    rate: ReadRate,
    queue: ReceiveQueue,
    /// An error that followed the bytes of the last read.
    late_error: Option<io::Error>,
}

impl TrackedConnection {
    /// Wraps a connection whose handshake took `round_trip`. Targets encoded with `mark`, if any,
    /// are decoded when written.
    pub(crate) fn new(socket: Socket, round_trip: Duration, mark: Option<RawTargetMark>) -> Self {
        let is_http2 = chose_http2(&socket);
        let wait = (round_trip * 2 + RESET_WAIT).min(ROUND_TRIP_MAX);
        let jitter_ms = clock::random_u64().unwrap_or(0) % (AGE_MS.end - AGE_MS.start);
        let now = clock::monotonic();
        Self {
            socket,
            state: Arc::new(ConnectionState {
                round_trip,
                is_http2,
                old_at: Some(now + OLD_AFTER),
                expires_at: Some(now + Duration::from_millis(AGE_MS.start + jitter_ms)),
                ..ConnectionState::default()
            }),
            ends_at_proxy: false,
            heads: FramingScanner::default(),
            targets: TargetDecoder::new(mark),
            reset_wait: IdleTimer::new(wait),
            rate: ReadRate::default(),
            queue: ReceiveQueue::default(),
            late_error: None,
        }
    }

    /// How many bytes the next read of a response that is not fast may take.
    fn prepare_read(&mut self) -> usize {
        match self.state.memory.get() {
            Some(budget) if !self.rate.is_fast => {
                self.queue.prepare_read(tcp(&self.socket), budget.level())
            }
            _ => READ_BYTES_MAX,
        }
    }

    /// Reads all that has arrived and fits. One read of a TLS stream may return only one TLS record.
    fn poll_read_all(
        &mut self,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut room = buf.remaining();
        ready!(Pin::new(&mut self.socket).poll_read(cx, buf))?;
        while (1..room).contains(&buf.remaining()) && self.late_error.is_none() {
            room = buf.remaining();
            if let Poll::Ready(Err(error)) = Pin::new(&mut self.socket).poll_read(cx, buf) {
                self.late_error = Some(error);
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Records the end of the stream. If a request may have crossed the close, waits for the reset
    /// that a closed socket would send.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.state.record_close(CloseKind::Closed);
        if self.state.is_unanswered() {
            ready!(self.reset_wait.poll(cx));
            if let (Ok(Some(_)), Some((end, _))) =
                (tcp(&self.socket).take_error(), &mut *self.state.ended.lock())
            {
                *end = CloseKind::Reset;
            }
        }
        Poll::Ready(())
    }
}

impl Connection for TrackedConnection {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.ends_at_proxy).extra(Arc::clone(&self.state))
    }
}

impl AsyncRead for TrackedConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buf.remaining();
        let filled = buf.filled().len();
        let bytes_max = self.prepare_read();
        // Limiting a read needs a zeroed buffer, also for each poll that finds no data.
        let read = if let Some(error) = self.late_error.take() {
            Err(error)
        } else if self.rate.is_fast {
            ready!(self.poll_read_all(cx, buf))
        } else if room <= bytes_max {
            ready!(Pin::new(&mut self.socket).poll_read(cx, buf))
        } else {
            let mut limited = ReadBuf::new(buf.initialize_unfilled_to(bytes_max));
            let read = ready!(Pin::new(&mut self.socket).poll_read(cx, &mut limited));
            let count = limited.filled().len();
            buf.advance(count);
            read
        };
        let count = buf.filled().len() - filled;
        if let Err(error) = read {
            self.state.record_error(&error);
            return Poll::Ready(Err(error));
        }
        if count == 0 {
            return if room > 0 { self.poll_end(cx).map(Ok) } else { Poll::Ready(Ok(())) };
        }
        self.state.record_read();
        self.rate.on_read(clock::monotonic(), count);
        if !self.state.is_http2 && self.heads.on_read(&buf.filled()[filled..]) {
            self.state.bad_framing.store(true, Ordering::Relaxed);
            let reason = "malformed or conflicting framing headers";
            return Poll::Ready(Err(io::Error::new(ErrorKind::InvalidData, reason)));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TrackedConnection {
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
        this.rate = ReadRate::default();
        this.heads.on_write(bufs.iter().find(|buf| !buf.is_empty()).map_or(&[], |buf| buf));
        let polled = this.targets.poll_write(&mut this.socket, cx, bufs);
        let written = ready!(this.state.check_abort(polled, cx));
        this.state.first_write_at.lock().get_or_insert_with(clock::monotonic);
        Poll::Ready(written.inspect_err(|error| this.state.record_error(error)))
    }

    fn is_write_vectored(&self) -> bool {
        self.targets.mark.is_none() && self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        ready!(this.targets.poll_target(&mut this.socket, cx))?;
        let polled = Pin::new(&mut this.socket).poll_flush(cx);
        this.state.check_abort(polled, cx)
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
    async fn request_that_crossed_a_close_counts_as_unread() {
        for was_read in [false, true] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (mut origin, _) = listener.accept().await.unwrap();
            let mut tracked = TrackedConnection::new(Socket::Left(tcp), Duration::ZERO, None);
            tracked.state.answered.store(true, Ordering::Relaxed);
            if was_read {
                tracked.write_all(b"GET").await.unwrap();
                origin.read_exact(&mut [0; 3]).await.unwrap();
                drop(origin);
            } else {
                drop(origin);
                tracked.write_all(b"GET").await.unwrap();
            }
            assert_eq!(tracked.read(&mut [0]).await.unwrap_or(0), 0);
            assert_eq!(tracked.state.lost_the_race(), !was_read);
        }
    }

    /// A connection whose last request was written at `start` and which then ended.
    fn closed_connection(end: CloseKind, after_ms: u64, round_trip_ms: u64) -> ConnectionState {
        let start = clock::monotonic();
        ConnectionState {
            round_trip: Duration::from_millis(round_trip_ms),
            answered: AtomicBool::new(true),
            first_write_at: Mutex::new(Some(start)),
            ended: Mutex::new(Some((end, start + Duration::from_millis(after_ms)))),
            ..ConnectionState::default()
        }
    }

    #[test]
    fn close_within_a_round_trip_is_a_race() {
        assert!(closed_connection(CloseKind::Closed, 17, 20).lost_the_race());
        assert!(!closed_connection(CloseKind::Closed, 18, 20).lost_the_race());
        assert!(
            !closed_connection(CloseKind::Closed, 0, 1).lost_the_race(),
            "the round trip is too short to tell"
        );
        assert!(
            !closed_connection(CloseKind::Closed, 260, 5_000).lost_the_race(),
            "a slow handshake proves little"
        );
    }

    #[test]
    fn reset_is_a_race() {
        assert!(closed_connection(CloseKind::Reset, 500, 20).lost_the_race());
    }

    #[test]
    fn other_closes_are_failures() {
        let unused = closed_connection(CloseKind::Reset, 0, 20);
        unused.answered.store(false, Ordering::Relaxed);
        assert!(!unused.lost_the_race(), "its first request");
        let answering = closed_connection(CloseKind::Reset, 0, 20);
        answering.record_read();
        assert!(!answering.lost_the_race(), "bytes of a response arrived");
        assert!(
            !ConnectionState { is_http2: true, ..closed_connection(CloseKind::Reset, 0, 20) }
                .lost_the_race()
        );
        let alive = ConnectionState {
            ended: Mutex::default(),
            ..closed_connection(CloseKind::Reset, 0, 20)
        };
        assert!(!alive.lost_the_race());
    }
}

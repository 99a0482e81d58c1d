//! Serves plain HTTP/1.1 `GET` requests for hits without hyper. For a small response, hyper
//! would use as much CPU time as the rest of the process.
//!
//! Invariants: a request is served here only if its whole head has arrived, every line has the
//! usual form, and the response equals what hyper would send for [`super::handlers::hit`]. Any other request,
//! including a malformed one, is handed to hyper from its first byte, and hyper keeps the
//! connection until it is parked. An idle connection keeps no buffer.

mod plain_head;

use std::borrow::Cow;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use futures::future::{BoxFuture, FutureExt};
use http::HeaderValue;
use shoal_base::clock;
use shoal_base::heap::on_heap;
use shoal_base::idle_timer::IdleTimer;
use shoal_base::socket::Socket;
use shoal_base::trace::{REQUEST_ID, Span};
use shoal_http::config::forwarded::ClientEndpoint;
use shoal_store::FileRead;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Semaphore;
use tokio::time::Sleep;
use tokio_util::sync::CancellationToken;

use self::plain_head::{ParsedHeaders, find_target};
use super::handlers::{health, hit};
use super::request::admission;
use super::request::request_head::RequestHead;
use super::request::request_trace::RequestTrace;
use super::request::settled::{ArrivedRequest, SettledRequest};
use super::response::access_log::PendingAccessEntry;
use super::response::causes::count_cause;
use super::response::respond::SerializedHead;
use super::transport::proxy_protocol::ConnectionSource;
use super::transport::send_queue::SendQueue;
use super::transport::stream::ParkedConnection;
use super::{Edge, EdgeConfig};
use crate::overload::{TurnOutcome, WorkKind};

/// Bytes per read: most heads fit.
const READ_BYTES: usize = 4 * 1024;
/// Longest body that is copied into the head's buffer, because one write is faster than a vectored
/// write.
const COPIED_BYTES_MAX: usize = 4 * 1024;

/// A response whose head is in [`PlainClient::out`]. Dropping it logs it and ends its span.
struct PlainResponse {
    head_bytes: usize,
    /// The part of the body that was not copied after the head.
    body: Bytes,
    log: Option<Box<PendingAccessEntry>>,
    _span: Option<Span>,
}

/// A client connection that has not been handed to hyper.
pub(crate) struct PlainClient {
    socket: Socket,
    queue: SendQueue,
    client: ConnectionSource,
    /// When the last request ended.
    since: Instant,
    /// Received bytes that have not been answered yet.
    read: BytesMut,
    /// The parsed headers of the last request. Most clients send the same ones every time.
    lines: Option<ParsedHeaders>,
    /// The head of the response, and a small body.
    out: Vec<u8>,
    /// How much of the response was sent.
    sent: usize,
    stall: IdleTimer,
    head_max: Duration,
    idle_max: Duration,
    park_after: Duration,
    /// Fires at or before the idle deadline.
    timer: Pin<Box<Sleep>>,
    /// The waker registered with the timer and the stop token.
    waker: Option<Waker>,
    /// Whether its buffers were freed since the last request.
    is_idle: bool,
}

impl PlainClient {
    pub(crate) fn new(parked: ParkedConnection, config: &EdgeConfig) -> Self {
        let ParkedConnection { socket, queue, client, since, read } = parked;
        let head_max = Duration::from_millis(config.head_ms);
        let park_after = Duration::from_millis(config.park_ms);
        Self {
            client,
            socket,
            queue,
            since,
            read,
            lines: None,
            out: Vec::new(),
            sent: 0,
            stall: IdleTimer::new(Duration::from_millis(config.stall_ms)),
            head_max,
            idle_max: Duration::from_millis(config.idle_ms),
            park_after,
            timer: Box::pin(tokio::time::sleep(park_after.min(head_max))),
            waker: None,
            is_idle: false,
        }
    }

    /// Serves requests until one needs hyper; returns `None` if the connection ends first. `stop`
    /// closes it after the current response, `abort` immediately.
    pub(crate) async fn serve(
        mut self,
        edge: &Edge,
        stop: &CancellationToken,
        abort: &CancellationToken,
    ) -> Option<ParkedConnection> {
        let mut stopped = pin!(stop.cancelled());
        loop {
            while !self.read.is_empty() {
                let Some(mut response) = self.wait_for_response(edge).await else {
                    return Some(ParkedConnection {
                        socket: self.socket,
                        queue: self.queue,
                        client: self.client,
                        // The timeout for a request head does not include the idle time before the
                        // request.
                        since: if self.is_idle { clock::monotonic() } else { self.since },
                        read: self.read,
                    });
                };
                let sent = tokio::select! {
                    biased;
                    sent = self.send(&response.body) => sent,
                    () = abort.cancelled() => Err(ErrorKind::ConnectionAborted.into()),
                };
                if let Some(log) = &mut response.log {
                    log.entry.bytes = self.sent.saturating_sub(response.head_bytes) as u64;
                    log.entry.whole = sent.is_ok();
                }
                if let Err(error) = sent {
                    tracing::debug!(%error, "a client's connection ended early");
                    return None;
                }
            }
            if !self.receive(&edge.slots, stop, stopped.as_mut()).await {
                return None;
            }
        }
    }

    /// Builds the response to the next request, after its turn and a read from disk if it needs them;
    /// `None` if the request needs hyper.
    async fn wait_for_response(&mut self, edge: &Edge) -> Option<PlainResponse> {
        let start = clock::monotonic();
        let paced = edge.gate.note_arrival();
        let mut read = None;
        if paced.contains(WorkKind::Hit) {
            let mut turn = None;
            self.prepare_response(edge, start, &mut read, Some(&mut turn));
            turn?.await;
        }
        let response = self.prepare_response(edge, start, &mut read, None);
        // The general path may have to refuse a request that waits for the disk.
        let Some(read) = read.filter(|_| response.is_none() && !paced.contains(WorkKind::Stored))
        else {
            return response;
        };
        let read = on_heap(|| hit::finish_read(edge, read)).await?;
        self.prepare_response(edge, start, &mut Some(read), None)
    }

    /// Builds the response to a request that arrived at `start`, if that needs no waiting. Given a place
    /// for a `turn`, it puts a hit's wait there instead. `read` is as for [`hit::reply`].
    fn prepare_response(
        &mut self,
        edge: &Edge,
        start: Instant,
        read: &mut Option<FileRead>,
        turn: Option<&mut Option<BoxFuture<'static, TurnOutcome>>>,
    ) -> Option<PlainResponse> {
        if edge.leaving.load(Ordering::Relaxed) || self.client.is_retired(start) {
            return None;
        }
        let (target, end) = find_target(&self.read)?;
        let rest = &self.read[end..];
        if !self.lines.as_ref().is_some_and(|lines| rest.starts_with(&lines.text)) {
            self.lines = Some(ParsedHeaders::parse(rest)?);
        }
        let lines = self.lines.as_ref()?;
        if health::is_check(edge, target) {
            return None;
        }
        let secure = matches!(self.socket, Socket::Right(_));
        let request = RequestHead::plain_get(target, &lines.headers);
        let arrived = ArrivedRequest {
            method: request.method,
            observed: ClientEndpoint {
                address: self.client.address,
                secure: secure || self.client.had_tls,
                authority: &lines.host,
            },
            target: Ok(Cow::Borrowed(target)),
            headers: &lines.headers,
            has_body: false,
        };
        let (settled, signed) = SettledRequest::new(edge, arrived).ok()?;
        if edge.signing_keys.is_outdated(&settled.site) {
            return None;
        }
        admission::admit(edge, &settled, &signed).ok()?;
        if let Some(turn) = turn {
            let join = || edge.gate.join_queue(settled.site.label(), WorkKind::Hit).boxed();
            *turn = hit::is_ready(edge, &settled).then(join);
            return None;
        }
        let paced_bytes = self.queue.paced_bytes();
        let (head, mut body) = hit::serialized_response(edge, &settled, paced_bytes, read)?;
        // This comes last, so that a request that goes to hyper is not charged twice.
        if !edge.limiter.try_request(&settled) {
            return None;
        }
        let mut log = PendingAccessEntry::begin(edge, start, &request, self.client.address);
        let mut request_trace = RequestTrace::new(edge, lines.id.clone());
        request_trace.sample_span(&request, secure);
        request_trace.record_status(head.status, head.source);
        write_head(&mut self.out, &head, request_trace.id.as_ref());
        let head_bytes = self.out.len();
        let status = head.status.as_u16();
        self.since = clock::monotonic();
        let took = self.since.saturating_duration_since(start);
        let label = Some(settled.site.label());
        let source = count_cause(edge, &settled.site, head.status, head.source, None);
        let sent = edge.metrics.record_response(label, source, status, took);
        sent.add(body.len() as u64);
        if let Some(log) = &mut log {
            let cache_status = head.read_cache_status();
            log.record_response(head.status, head.source, cache_status, request_trace.id, took);
        }
        if body.len() <= COPIED_BYTES_MAX {
            self.out.extend_from_slice(&std::mem::take(&mut body));
        }
        let length = end + lines.text.len();
        drop((settled, signed));
        self.read.advance(length);
        self.sent = 0;
        if std::mem::take(&mut self.is_idle) {
            self.timer.as_mut().reset((self.since + self.park_after.min(self.head_max)).into());
            self.waker = None;
        }
        Some(PlainResponse { head_bytes, body, log, _span: request_trace.span })
    }

    /// Sends the composed response.
    async fn send(&mut self, body: &[u8]) -> io::Result<()> {
        let mut held = None;
        let sent = poll_fn(|cx| {
            let polled = self.poll_send(cx, body);
            if polled.is_pending() && held.is_none() {
                let bytes = (self.out.len() + body.len()) as u64;
                held = Some(self.queue.budget().charge_extra(bytes, self.queue.paced_bytes()));
            }
            polled
        });
        sent.await?;
        self.queue.release_scarce_extra(&mut self.socket);
        if held.is_some() {
            self.since = clock::monotonic();
        }
        Ok(())
    }

    fn poll_send(&mut self, cx: &mut Context<'_>, body: &[u8]) -> Poll<io::Result<()>> {
        while self.sent < self.out.len() + body.len() {
            let head = self.out.get(self.sent..).unwrap_or_default();
            let body = &body[self.sent.saturating_sub(self.out.len())..];
            let prepared = self.queue.poll_prepare(&mut self.socket, cx, head.len() + body.len());
            let socket = Pin::new(&mut self.socket);
            let polled = if prepared.is_pending() {
                Poll::Pending
            } else if body.is_empty() {
                socket.poll_write(cx, head)
            } else {
                socket.poll_write_vectored(cx, &[IoSlice::new(head), IoSlice::new(body)])
            };
            match ready!(self.stall.watch(polled, cx)) {
                Some(Ok(0)) => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                Some(count) => self.sent += count.inspect(|it| self.queue.count_written(*it))?,
                None => return Poll::Ready(Err(ErrorKind::TimedOut.into())),
            }
        }
        let flushed = Pin::new(&mut self.socket).poll_flush(cx);
        let timed_out = || Err(ErrorKind::TimedOut.into());
        self.stall.watch(flushed, cx).map(|flushed| flushed.unwrap_or_else(timed_out))
    }

    /// Waits for more bytes from the client. Returns false if the client or the server closed the
    /// connection, or it was idle for too long.
    async fn receive(
        &mut self,
        slots: &Semaphore,
        stop: &CancellationToken,
        mut stopped: Pin<&mut impl Future<Output = ()>>,
    ) -> bool {
        let received = poll_fn(|cx| {
            let mut room = [const { MaybeUninit::uninit() }; READ_BYTES];
            let mut room = ReadBuf::uninit(&mut room);
            if let Poll::Ready(read) = Pin::new(&mut self.socket).poll_read(cx, &mut room) {
                self.read.extend_from_slice(room.filled());
                return Poll::Ready(read.is_ok() && !room.filled().is_empty());
            }
            // The stop token and the timer already have this waker; polling them for every request
            // is slower.
            let is_known = self.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker()));
            if is_known && !self.timer.is_elapsed() && !stop.is_cancelled() {
                return Poll::Pending;
            }
            self.waker = Some(cx.waker().clone());
            if stopped.as_mut().poll(cx).is_ready() {
                return Poll::Ready(false);
            }
            self.poll_idle(cx, slots).map(|()| false)
        });
        received.await
    }

    /// Waits for the idle timeout, and frees the buffers once the parking time has passed. An idle
    /// connection ends early if new clients have to wait for one of the `slots`, or for memory.
    fn poll_idle(&mut self, cx: &mut Context<'_>, slots: &Semaphore) -> Poll<()> {
        while self.timer.as_mut().poll(cx).is_ready() {
            let idle = clock::since(self.since);
            let is_full = slots.available_permits() == 0
                || !self.queue.budget().level().accepts_connections();
            if idle >= self.idle_max || (idle >= self.head_max && is_full) {
                return Poll::Ready(());
            }
            self.is_idle = idle >= self.park_after;
            let next = if self.is_idle { idle + self.head_max } else { self.park_after };
            if self.is_idle {
                self.read = BytesMut::new();
                self.lines = None;
                self.queue.release_extra(&mut self.socket);
                self.out = Vec::new();
            }
            self.timer.as_mut().reset((self.since + next.min(self.idle_max)).into());
        }
        Poll::Pending
    }
}

/// Replaces the contents of `out` by a complete head, with the request's id if it has one.
fn write_head(out: &mut Vec<u8>, head: &SerializedHead, id: Option<&HeaderValue>) {
    out.clear();
    out.extend_from_slice(&head.text);
    if let Some(id) = id {
        for piece in [REQUEST_ID.as_str().as_bytes(), b": ", id.as_bytes(), b"\r\n"] {
            out.extend_from_slice(piece);
        }
    }
    out.extend_from_slice(b"\r\n");
}

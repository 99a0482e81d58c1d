//! Accepts client connections up to a limit, serves them, and drains them at the end.
//!
//! Invariants: every connection is a task of one group, which ends before [`serve`] returns.
//! Requests in flight when the edge stops may finish until the drain deadline; after it, their
//! connections are closed.
//!
//! Decided: a connection is *retired* at a random age, so that a load balancer can move its client
//! to a new node. Only a response announces that, by `Connection: close` or `GOAWAY`. A timer
//! could close the connection just when the client sends a request.

use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use prometheus::IntGauge;
use shoal_base::clock;
use shoal_base::memory::{MemoryShare, MemoryUse, sizes};
use shoal_base::metrics::OverloadCause;
use shoal_base::refusals::LoggedRefusals;
use shoal_base::socket::Socket;
use shoal_base::tasks::Tasks;
use shoal_base::tls::TlsAcceptor;
use shoal_message::ClientConnectionId;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio_util::io::ReaderStream;
use tokio_util::sync::CancellationToken;

use super::fast_path::PlainClient;
use super::transport::head_scanner::{HEAD_BYTES_MAX, HEADERS_MAX};
use super::transport::http2::Http2Stream;
use super::transport::http2_server::Http2Server;
use super::transport::proxy_protocol::{ConnectionSource, read_proxy_header};
use super::transport::send_queue::SendQueue;
use super::transport::stream::{ClientStream, ParkedConnection};
use super::transport::upload::{ClientUpload, discard_rest};
use super::{Edge, EdgeTls, pipeline};
/// Pause after a failed `accept`, usually for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long connections may take to close after they were aborted.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

/// A listener for clients.
#[derive(Debug)]
pub struct ClientListener {
    /// The listener.
    pub listener: TcpListener,
    /// The certificates, if clients use TLS.
    pub tls: Option<Arc<EdgeTls>>,
}

impl From<TcpListener> for ClientListener {
    fn from(listener: TcpListener) -> Self {
        Self { listener, tls: None }
    }
}

/// Serves clients until `tasks` is stopped, and then until all requests in flight have ended or the
/// drain deadline has passed.
pub async fn serve(client_listener: impl Into<ClientListener>, edge: Arc<Edge>, tasks: Tasks) {
    let ClientListener { listener, tls } = client_listener.into();
    let connections = Tasks::new();
    let server = ConnectionServer::new(edge.clone(), &connections);
    loop {
        let (stream, peer, slot) = tokio::select! {
            biased;
            () = tasks.stopped() => break,
            // A connection's task panicked.
            () = connections.stopped() => {
                tasks.stop();
                break;
            }
            accepted = accept(&listener, &edge) => match accepted {
                Some(accepted) => accepted,
                None => continue,
            },
        };
        let tls = tls.as_ref().map(|tls| tls.acceptor());
        let bytes = sizes::CONNECTION_BYTES + if tls.is_some() { sizes::TLS_BYTES } else { 0 };
        let share = edge.read_path.engine.memory.charge(MemoryUse::Connections, bytes);
        // Boxed, because each enclosing future would otherwise reserve space for it twice.
        let served = Box::pin(Arc::clone(&server).serve(stream, peer, tls, share));
        connections.spawn("edge-connection", async move {
            served.await;
            drop(slot);
        });
    }
    drop(listener);
    edge.tunnels.close().await;
    if !connections.shutdown(Duration::from_millis(edge.config.drain_ms)).await {
        tracing::warn!(drain_ms = edge.config.drain_ms, "aborting connections still in use");
        server.abort.cancel();
        connections.shutdown(ABORT_TIMEOUT).await;
    }
}

async fn accept(
    listener: &TcpListener,
    edge: &Edge,
) -> Option<(TcpStream, IpAddr, OwnedSemaphorePermit)> {
    let slot = Arc::clone(&edge.slots).acquire_owned().await.ok()?;
    edge.read_path.engine.memory.wait_to_accept().await;
    match listener.accept().await {
        Ok((stream, peer)) => Some((stream, peer.ip(), slot)),
        Err(error) => {
            tracing::warn!(%error, "a connection could not be accepted");
            tokio::time::sleep(ACCEPT_PAUSE).await;
            None
        }
    }
}

/// State shared by all connections.
struct ConnectionServer {
    edge: Arc<Edge>,
    http1: http1::Builder,
    /// The tasks of connections and their streams.
    tasks: Tasks,
    /// Closes connections gracefully.
    stop: CancellationToken,
    /// Aborts connections immediately.
    abort: CancellationToken,
    /// Listed peers that were logged for sending no PROXY header.
    proxy_refusals: LoggedRefusals<IpAddr, ()>,
}

/// Waits until the server stops, or a connection should close.
async fn wait_for_close(stop: &CancellationToken, close_requested: &Notify) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = close_requested.notified() => {}
    }
}

/// Drives a connection to its end. It closes gracefully when the server stops or the
/// connection is retired or idle, and immediately when connections are aborted. `$poll` polls
/// it. This is a macro because the two connection types share no trait. The connection is boxed to
/// keep a parked connection's task small.
macro_rules! drive {
    ($server:expr, $connection:expr, $served:expr, |$pinned:ident, $cx:ident| $poll:expr) => {{
        let mut served = Box::pin($served);
        // The set polls its member only after a wake-up. Polling `stop` for every request would
        // take two locks that all connections share.
        let mut closing = FuturesUnordered::new();
        closing.push(wait_for_close(&$server.stop, &$connection.close_requested));
        let ended = tokio::select! {
            ended = poll_fn(|$cx| { let $pinned = served.as_mut(); $poll }) => Some(ended),
            _ = closing.next() => None,
        };
        match ended {
            Some(ended) => ended,
            None => {
                served.as_mut().graceful_shutdown();
                tokio::select! {
                    ended = poll_fn(|$cx| { let $pinned = served.as_mut(); $poll }) => ended,
                    () = $server.abort.cancelled() => Ok(()),
                }
            }
        }
    }};
}

impl ConnectionServer {
    fn new(edge: Arc<Edge>, connections: &Tasks) -> Arc<Self> {
        let mut http1 = http1::Builder::new();
        http1
            // `ClientStream` limits the time itself: hyper would create a timer per request.
            .header_read_timeout(None)
            .max_buf_size(HEAD_BYTES_MAX)
            .max_headers(HEADERS_MAX);
        let stop = connections.token();
        let abort = CancellationToken::new();
        Arc::new(Self {
            edge,
            http1,
            tasks: connections.clone(),
            stop,
            abort,
            proxy_refusals: LoggedRefusals::default(),
        })
    }

    /// Finds the client: the peer itself, or the source in a listed peer's PROXY header.
    async fn identify_client(
        &self,
        stream: &mut TcpStream,
        peer: IpAddr,
    ) -> io::Result<ConnectionSource> {
        static ACCEPTED: AtomicU64 = AtomicU64::new(0);
        let id = Some(ClientConnectionId(ACCEPTED.fetch_add(1, Ordering::Relaxed)));
        let random = clock::random_u64().unwrap_or_default();
        let age = choose_age(self.edge.config.connection_age_ms, random);
        let retires_at = age.map(|age| clock::monotonic() + age);
        if !self.edge.config.proxy_protocol_from.iter().any(|range| range.contains(peer)) {
            return Ok(ConnectionSource { address: Some(peer), had_tls: false, id, retires_at });
        }
        let source = read_proxy_header(stream).await.inspect_err(|error| {
            if error.kind() == io::ErrorKind::InvalidData && self.proxy_refusals.is_first(peer, ())
            {
                tracing::warn!(
                    %peer,
                    "closed a connection without a valid PROXY header; enable the protocol at this \
                     peer, or remove its address from edge.proxy_protocol_from"
                );
            }
        })?;
        Ok(ConnectionSource { address: source.address.or(Some(peer)), id, retires_at, ..source })
    }

    /// Serves a client until its connection ends.
    async fn serve(
        self: Arc<Self>,
        mut stream: TcpStream,
        peer: IpAddr,
        tls: Option<TlsAcceptor>,
        share: MemoryShare,
    ) {
        let Edge { config, mark, metrics, .. } = &*self.edge;
        let _open = ConnectionGaugeGuard::new(metrics.connections.clone());
        let limit = Duration::from_millis(config.head_ms);
        let opened = Box::pin(async {
            let client =
                tokio::time::timeout(limit, self.identify_client(&mut stream, peer)).await??;
            let socket = tokio::time::timeout(limit, tls_handshake(stream, tls)).await??;
            ParkedConnection::open(socket, SendQueue::new(share), client, limit).await
        });
        let opened = tokio::select! {
            opened = opened => opened,
            () = self.stop.cancelled() => return,
        };
        let mut next = match opened {
            Ok((opened, true)) => return self.serve_http2(Http2Stream::new(opened, config)).await,
            Ok((opened, false)) => Some(opened),
            Err(error) => return tracing::debug!(%error, "a client sent no request"),
        };
        // The fast path checks these for every request, and each check locks its token.
        let (stop, abort) = (self.stop.child_token(), self.abort.child_token());
        while let Some(parked) = next {
            let plain = PlainClient::new(parked, config);
            let Some(left) = plain.serve(&self.edge, &stop, &abort).await else { return };
            next = self.serve_http1(ClientStream::new(left, config, mark)).await;
        }
    }

    /// Serves HTTP/1 until the connection ends, or returns it once it is parked.
    async fn serve_http1(&self, stream: ClientStream) -> Option<ParkedConnection> {
        let edge = Arc::clone(&self.edge);
        let connection = Arc::clone(&stream.connection);
        let service_connection = Arc::clone(&connection);
        let service = service_fn(move |request: http::Request<_>| {
            pipeline::handle(&edge, request.map(ClientUpload::Http1), &service_connection)
        });
        let served = self.http1.serve_connection(TokioIo::new(stream), service).with_upgrades();
        if let Err(error) = drive!(self, connection, served, |pinned, cx| pinned.poll(cx)) {
            tracing::debug!(%error, "a client's connection ended early");
        }
        let lingering = connection.lingering.lock().take();
        if let Some(socket) = lingering {
            let discard = discard_rest(ReaderStream::new(socket));
            Box::pin(self.stop.run_until_cancelled(discard)).await;
        }
        connection.parked.lock().take()
    }

    async fn serve_http2(&self, stream: Http2Stream) {
        let edge = Arc::clone(&self.edge);
        let connection = Arc::clone(stream.connection());
        let socket = Arc::clone(&stream.socket);
        let accepted = tokio::select! {
        biased;
        accepted = Box::pin(Http2Server::accept(stream, self.tasks.clone())) => accepted,
        () = self.stop.cancelled() => return,
        };
        let handle = |request| pipeline::handle(&edge, request, &connection);
        let refuse = || drop(edge.read_path.origin.refuse_overloaded(OverloadCause::Memory));
        let ended = match accepted {
            Ok(served) => drive!(self, connection, served, |pinned, _cx| pinned
                .get_mut()
                .poll_requests(handle, refuse)),
            Err(error) => Err(error),
        };
        match ended {
            Ok(()) => drop(Box::pin(self.abort.run_until_cancelled(socket.linger())).await),
            Err(error) => tracing::debug!(%error, "a client's connection ended early"),
        }
    }
}

/// The age at which a connection is retired: from half of `max_ms` to all of it, so that clients that
/// connected together do not reconnect together. `None` if `max_ms` is 0.
pub(super) fn choose_age(max_ms: u64, random: u64) -> Option<Duration> {
    (max_ms > 0).then(|| Duration::from_millis(max_ms - random % (max_ms / 2 + 1)))
}

/// Performs the TLS handshake, if any.
async fn tls_handshake(stream: TcpStream, tls: Option<TlsAcceptor>) -> io::Result<Socket> {
    stream.set_nodelay(true)?;
    match tls {
        None => Ok(Socket::Left(stream)),
        Some(tls) => Ok(Socket::Right(Box::new(tls.accept(stream).await?.into()))),
    }
}

/// Counts a connection while it exists.
struct ConnectionGaugeGuard(IntGauge);

impl ConnectionGaugeGuard {
    fn new(connections: IntGauge) -> Self {
        connections.inc();
        Self(connections)
    }
}

impl Drop for ConnectionGaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

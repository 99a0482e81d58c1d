//! A member's cluster listener: one port and one identity for gRPC and, where a member serves them,
//! lanes. The client selects the protocol during the TLS handshake (RFC 7301).
//!
//! Invariants: every client has a certificate of the cluster's CA; the number of handshakes and
//! lanes and the duration of handshakes are bounded. There are no lanes in plain text, and control
//! calls are then served like any other.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use futures::{StreamExt, TryStreamExt};
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::TcpIncoming;

use super::lane::{Lane, ServesLanes, enable_keep_alive};
use super::{CONTROL, MemberRouter, RefusalRecorder};
use crate::tasks::{self, Tasks};
use crate::tls::{CertificateRefusal, HTTP2, MemberIdentity, MemberSocket, Security};

/// Most unsent bytes in a socket's buffer. Data that has not left the process can still be
/// reordered by priority.
const UNSENT_BYTES_MAX: u32 = 128 * 1024;
/// Time limit of a handshake, in milliseconds.
const HANDSHAKE_MS: u64 = 5_000;
/// Most concurrent handshakes; further connections wait in the system's queue.
const HANDSHAKES_MAX: usize = 256;
/// Most concurrent lanes on any machine; further ones are closed. Their services have lower limits.
const LANES_MAX: u32 = 16_384;
/// Pause after a failed accept, in milliseconds.
const PAUSE_MS: u64 = 50;
/// Time for tasks to end after they were stopped, in milliseconds.
const SHUTDOWN_MS: u64 = 500;

/// A listener together with the services behind it.
pub struct ClusterListener {
    listener: TcpListener,
    security: Security,
    lanes: Option<Arc<dyn ServesLanes>>,
    refusals: RefusalRecorder,
    control: Option<Handle>,
}

impl ClusterListener {
    /// Creates the listener, with lanes if `lanes` is given. `refusals` records refused calls.
    pub fn new(
        listener: TcpListener,
        security: &Security,
        lanes: Option<Arc<dyn ServesLanes>>,
        refusals: RefusalRecorder,
    ) -> Self {
        Self { listener, security: security.clone(), lanes, refusals, control: None }
    }

    /// Serves the connections for control calls on the control runtime of `tasks`, if it has one.
    #[must_use]
    pub fn with_control(self, tasks: &Tasks) -> Self {
        Self { control: tasks.control_runtime().cloned(), ..self }
    }
}

/// Serves `router` and lanes until `stop`, then gives running calls at most `grace` to end.
///
/// # Errors
/// When the listener fails.
pub async fn serve_at(
    router: MemberRouter,
    cluster_listener: ClusterListener,
    stop: CancellationToken,
    grace: Duration,
) -> Result<(), tonic::transport::Error> {
    let ClusterListener { listener, security, lanes, refusals, control } = cluster_listener;
    let tasks = Tasks::new();
    let runtime = Handle::current();
    let stopped = stop.clone().cancelled_owned();
    let serving = async {
        let Security::Mutual(member) = security else {
            let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
            let incoming = incoming.inspect_ok(limit_unsent);
            return router.serve_with_incoming_shutdown(incoming, stopped).await;
        };
        let permits = Arc::new(Semaphore::new(LANES_MAX as usize));
        let (control_queue, control_streams) = mpsc::channel(HANDSHAKES_MAX);
        let control_queue = control.is_some().then_some(control_queue);
        let serve_control = router.clone().serve_with_incoming_shutdown(
            ReceiverStream::new(control_streams).map(Ok::<_, io::Error>),
            stop.clone().cancelled_owned(),
        );
        let serve_control = OptionFuture::from(
            control
                .as_ref()
                .map(|runtime| tasks::run_on(runtime, "control-listener", serve_control)),
        );
        let acceptor = Acceptor {
            control_queue,
            member,
            lanes,
            refusals,
            permits: permits.clone(),
            tasks: tasks.clone(),
            stop: stop.clone(),
        };
        let secured = TcpListenerStream::new(listener)
            .filter_map(async |accepted| {
                if let Err(error) = &accepted {
                    // No free file descriptor, or the client has disconnected already.
                    tracing::debug!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(PAUSE_MS)).await;
                }
                accepted.ok()
            })
            .map(|stream| tasks::run_on(&runtime, "handshake", acceptor.clone().accept(stream)))
            .buffer_unordered(HANDSHAKES_MAX)
            .filter_map(async |stream| stream.ok().flatten().map(Ok::<_, io::Error>));
        let (served, _) =
            tokio::join!(router.serve_with_incoming_shutdown(secured, stopped), serve_control);
        // All permits are free once every lane has sent its last response.
        let _ = permits.acquire_many(LANES_MAX).await;
        served
    };
    let served = tokio::select! {
        served = serving => served,
        () = async { stop.cancelled().await; tokio::time::sleep(grace).await } => Ok(()),
    };
    tasks.shutdown(Duration::from_millis(SHUTDOWN_MS)).await;
    served
}

fn limit_unsent(stream: &TcpStream) {
    // Not every system has this option; without it, more data waits in the system's buffers.
    let _ = SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
}

#[derive(Clone)]
struct Acceptor {
    member: Arc<MemberIdentity>,
    /// Receives the connections for control calls, if they have a server of their own.
    control_queue: Option<mpsc::Sender<TlsStream<MemberSocket>>>,
    lanes: Option<Arc<dyn ServesLanes>>,
    refusals: RefusalRecorder,
    /// One per lane.
    permits: Arc<Semaphore>,
    tasks: Tasks,
    stop: CancellationToken,
}

impl Acceptor {
    /// Secures a connection. Returns it if it is for the gRPC server; a lane is served in a task.
    async fn accept(self, stream: TcpStream) -> Option<TlsStream<MemberSocket>> {
        limit_unsent(&stream);
        let _ = stream.set_nodelay(true);
        let peer = stream.peer_addr();
        let stream = MemberSocket::new(stream, self.member.generation());
        let of_lanes = self.lanes.as_ref().map_or(&[][..], |lanes| lanes.protocols());
        let of_calls: &[&[u8]] =
            if self.control_queue.is_some() { &[CONTROL, HTTP2] } else { &[HTTP2] };
        let acceptor = self.member.acceptor(&[of_lanes, of_calls].concat());
        let deadline = Duration::from_millis(HANDSHAKE_MS);
        let secured = tokio::time::timeout(deadline, acceptor.accept(stream)).await;
        let mut stream = match secured.map_err(io::Error::other).flatten() {
            Ok(stream) => stream,
            Err(error) => {
                tracing::debug!(%error, "a TLS handshake failed");
                if let (Some(refused), Ok(peer)) = (CertificateRefusal::find(&error), peer) {
                    let peer = peer.ip().to_string();
                    let files = &self.member.files;
                    self.refusals.record_tls_failure(&peer, refused, files);
                }
                return None;
            }
        };
        let (socket, session) = stream.get_mut();
        socket.follow_ca(&self.member, session);
        if session.alpn_protocol() == Some(CONTROL) {
            drop(self.control_queue?.send(stream).await);
            return None;
        }
        if !session.alpn_protocol().is_some_and(|agreed| of_lanes.contains(&agreed)) {
            return Some(stream);
        }
        let lanes = self.lanes?;
        let permit = self.permits.try_acquire_owned().ok()?;
        enable_keep_alive(stream.get_ref().0.tcp());
        let lane = lanes.serve(Lane::new(stream, self.refusals), self.stop);
        self.tasks.spawn_until_stopped("lane", async move {
            lane.await;
            drop(permit);
        });
        None
    }
}

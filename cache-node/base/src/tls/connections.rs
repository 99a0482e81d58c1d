//! Ends the connections between members that a replaced CA no longer covers.
//!
//! TLS verifies a certificate only during the handshake, and members keep their connections for
//! days. Each connection is therefore listed with the other side's certificate, which is verified
//! again when the CA changes.
//!
//! Decided: the certificate is verified as of the handshake's time. An expiry thus ends no
//! connection, and a cluster outlives a late renewal.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use rustls::CommonState;
use rustls::server::danger::ClientCertVerifier;
use rustls_pki_types::{CertificateDer, UnixTime};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tonic::transport::server::{Connected, TcpConnectInfo};

use super::MemberIdentity;
use crate::clock;

/// The other side of a connection.
#[derive(Debug)]
struct VerifiedPeer {
    chain: Vec<CertificateDer<'static>>,
    verified_at: UnixTime,
    is_excluded: AtomicBool,
    /// The waiting tasks, by [`SocketDirection`].
    wakers: [AtomicWaker; 2],
}

#[derive(Clone, Copy)]
enum SocketDirection {
    Read,
    Write,
}

impl VerifiedPeer {
    /// Ends the connection if `verifier` refuses the certificate; returns whether it did.
    fn exclude_if_refused(&self, verifier: &dyn ClientCertVerifier) -> bool {
        let is_covered = self.chain.split_first().is_some_and(|(leaf, issuers)| {
            verifier.verify_client_cert(leaf, issuers, self.verified_at).is_ok()
        });
        if !is_covered {
            self.is_excluded.store(true, Ordering::SeqCst);
            self.wakers.iter().for_each(AtomicWaker::wake);
        }
        !is_covered
    }

    fn check_not_excluded(&self) -> io::Result<()> {
        if self.is_excluded.load(Ordering::SeqCst) {
            let message = "cluster.tls.ca no longer covers the other member's certificate";
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, message));
        }
        Ok(())
    }
}

/// A member's open connections, incoming and outgoing.
#[derive(Default)]
pub(super) struct MemberConnections(Mutex<Vec<Weak<VerifiedPeer>>>);

impl MemberConnections {
    fn insert(&self, peer: &Arc<VerifiedPeer>) {
        let mut peers = self.0.lock();
        // Closed connections are removed before the list grows, so the open ones bound it.
        if peers.len() == peers.capacity() {
            peers.retain(|peer| peer.strong_count() > 0);
        }
        peers.push(Arc::downgrade(peer));
    }

    /// Ends the connections whose certificates `verifier` refuses, and returns their number.
    pub(super) fn end_refused(&self, verifier: &dyn ClientCertVerifier) -> usize {
        let peers: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        peers.iter().filter(|peer| peer.exclude_if_refused(verifier)).count()
    }
}

/// The socket under a TLS session between members. Reads and writes fail once the CA no longer
/// covers the other side.
#[derive(Debug)]
pub struct MemberSocket {
    stream: TcpStream,
    /// The generation of the identity before the handshake.
    generation: u64,
    /// `None` during the handshake.
    peer: Option<Arc<VerifiedPeer>>,
}

impl MemberSocket {
    /// Wraps a socket. `generation` must be read before the settings of the handshake.
    pub(crate) fn new(stream: TcpStream, generation: u64) -> Self {
        Self { stream, generation, peer: None }
    }

    pub(crate) fn tcp(&self) -> &TcpStream {
        &self.stream
    }

    /// Ties the connection to the CA of `member`, after the handshake of `session`.
    pub(crate) fn follow_ca(&mut self, member: &MemberIdentity, session: &CommonState) {
        let peer = Arc::new(VerifiedPeer {
            chain: session.peer_certificates().unwrap_or_default().to_vec(),
            verified_at: UnixTime::since_unix_epoch(Duration::from_millis(clock::wall_ms())),
            is_excluded: AtomicBool::new(false),
            wakers: Default::default(),
        });
        member.connections.insert(&peer);
        // A reload during the handshake did not find this connection in the list.
        let current = member.current.get();
        if current.generation != self.generation {
            peer.exclude_if_refused(&*current.verifier);
        }
        self.peer = Some(peer);
    }

    fn poll_if_covered<T>(
        &mut self,
        direction: SocketDirection,
        context: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut TcpStream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let stream = Pin::new(&mut self.stream);
        let Some(peer) = &self.peer else { return poll(stream, context) };
        peer.check_not_excluded()?;
        let polled = poll(stream, context);
        if polled.is_pending() {
            peer.wakers[direction as usize].register(context.waker());
            peer.check_not_excluded()?;
        }
        polled
    }
}

impl Connected for MemberSocket {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.stream.connect_info()
    }
}

impl AsyncRead for MemberSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll_if_covered(SocketDirection::Read, context, |stream, context| {
            stream.poll_read(context, buffer)
        })
    }
}

impl AsyncWrite for MemberSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_if_covered(SocketDirection::Write, context, |stream, context| {
            stream.poll_write(context, bytes)
        })
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_if_covered(SocketDirection::Write, context, |stream, context| {
            stream.poll_write_vectored(context, slices)
        })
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

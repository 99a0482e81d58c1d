//! Lanes: connections between members that carry chunks in their own frames instead of gRPC, on the
//! same port and with the same identities. `shoal-swarm` defines the frames; to this module, a lane
//! is a byte stream with an authenticated name.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use shoal_proto::limits::CONNECT_DEADLINE_MS;
use shoal_proto::{ErrorKind, RpcError};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::connector::parse_expected_name;
use super::lane_socket::LaneSocket;
use super::refusals::RefusalRecorder;
use crate::tls::{HTTP2, MemberIdentity, MemberSocket, Security, member_name};

/// The ALPN name of lanes.
pub const LANE: &[u8] = b"shoal-lane/1";
/// The ALPN name of lanes for small objects, which must not wait behind chunks.
pub const OBJECT_LANE: &[u8] = b"shoal-objects/1";
/// Size of the read buffer in bytes; rustls alone reads at most 4 KiB at a time.
const READ_BYTES: usize = 128 * 1024;
/// Most encrypted bytes that wait to be written to the socket. A small chunk and its header then take
/// one system call.
const ENCRYPTED_BYTES_MAX: usize = 260 * 1024;
/// Idle time before a keep-alive probe, and between two probes, in seconds.
const KEEP_ALIVE_IDLE_S: u64 = 5;

/// A service for incoming lanes.
pub trait ServesLanes: Send + Sync + 'static {
    /// The ALPN names of the lanes that it serves.
    fn protocols(&self) -> &'static [&'static [u8]] {
        &[LANE]
    }

    /// Serves one lane until it ends. After `stop` it accepts no further requests.
    fn serve(&self, lane: Lane, stop: CancellationToken) -> BoxFuture<'static, ()>;
}

/// The client side of a lane.
pub type LaneEnd = tokio_rustls::client::TlsStream<BufReader<LaneSocket>>;

/// The server side of a lane.
pub struct Lane {
    /// The connection, after the handshake.
    pub stream: tokio_rustls::server::TlsStream<MemberSocket>,
    /// The member at the other end.
    pub caller: LaneCaller,
}

/// The member at the other end of a lane, to which refusals are attributed.
pub struct LaneCaller {
    name: String,
    refusals: RefusalRecorder,
}

impl Lane {
    pub(super) fn new(
        mut stream: tokio_rustls::server::TlsStream<MemberSocket>,
        refusals: RefusalRecorder,
    ) -> Self {
        let (socket, session) = stream.get_mut();
        session.set_buffer_limit(Some(ENCRYPTED_BYTES_MAX));
        let certified = session.peer_certificates().and_then(|chain| member_name(chain.first()?));
        let address = || Some(socket.tcp().peer_addr().ok()?.ip().to_string());
        let name = certified.or_else(address).unwrap_or_else(|| "unknown".to_owned());
        Self { stream, caller: LaneCaller { name, refusals } }
    }
}

impl LaneCaller {
    /// Records a refusal like those of gRPC calls.
    pub fn record_refusal(&self, status: &Status) {
        self.refusals.record(&self.name, "lane", status);
    }
}

/// Opens lanes to other members.
#[derive(Clone, Debug)]
pub struct LaneConnector {
    identity: Arc<MemberIdentity>,
    protocol: &'static [u8],
}

impl LaneConnector {
    /// Creates the connector; `None` for plain text, which has no lanes.
    pub fn new(security: &Security) -> Option<Self> {
        match security {
            Security::Mutual(member) => Some(Self { identity: member.clone(), protocol: LANE }),
            Security::Insecure => None,
        }
    }

    /// The same connector for lanes with another ALPN name.
    #[must_use]
    pub fn with_protocol(self, protocol: &'static [u8]) -> Self {
        Self { protocol, ..self }
    }

    /// Opens a lane to the member called `name` at `address`; `None` if it only speaks gRPC.
    ///
    /// # Errors
    /// `Retry` when the member does not answer in time or has another name.
    pub async fn connect(&self, address: &str, name: &str) -> Result<Option<LaneEnd>, RpcError> {
        let expected = parse_expected_name(name)?;
        let deadline = Duration::from_millis(CONNECT_DEADLINE_MS);
        let connect = async {
            let socket = TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            enable_keep_alive(&socket);
            let socket = MemberSocket::new(socket, self.identity.generation());
            let socket = BufReader::with_capacity(READ_BYTES, LaneSocket::new(socket));
            self.identity.connector(&[self.protocol, HTTP2]).connect(expected, socket).await
        };
        let failed = |why: String| RpcError::new(ErrorKind::Retry, format!("{name}: {why}"));
        let mut stream = tokio::time::timeout(deadline, connect)
            .await
            .map_err(|_| failed(format!("no connection within {} ms", deadline.as_millis())))?
            .map_err(|error| failed(error.to_string()))?;
        let (socket, session) = stream.get_mut();
        socket.get_mut().stream.follow_ca(&self.identity, session);
        let agreed = session.alpn_protocol() == Some(self.protocol);
        Ok(agreed.then_some(stream))
    }
}

/// Enables keep-alive probes to detect a dead peer. Errors are ignored: detection then takes
/// longer.
pub(super) fn enable_keep_alive(socket: &TcpStream) {
    let silent = Duration::from_secs(KEEP_ALIVE_IDLE_S);
    let alive = TcpKeepalive::new().with_time(silent).with_interval(silent).with_retries(1);
    let _ = SockRef::from(socket).set_tcp_keepalive(&alive);
}

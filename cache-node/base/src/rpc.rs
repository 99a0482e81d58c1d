//! gRPC between members: channels, servers, deadlines, and checks of callers' identities.
//!
//! Window and frame sizes are set explicitly: hyper's defaults halve the throughput of a single
//! stream. Every call has a deadline; see [`with_deadline`].

mod connector;
mod lane;
mod lane_socket;
mod listener;
mod probe;
mod refusals;
mod traced_call;
mod unbuffered;

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shoal_proto::limits::{CONNECT_DEADLINE_MS, RPC_MESSAGE_BYTES_MAX};
use shoal_proto::{ErrorKind, RpcError};
use tokio::runtime::Handle;
use tonic::transport::server::Router;
use tonic::transport::{Endpoint, Server};
use tonic::{Request, Response, Status};
use tower_layer::{Identity, Stack};

pub use lane::{LANE, Lane, LaneCaller, LaneConnector, LaneEnd, OBJECT_LANE, ServesLanes};
pub use lane_socket::{LaneSocket, ReceiveWatermark};
pub use listener::{ClusterListener, serve_at};
pub use probe::probe_certificate_refusal;
pub use refusals::RefusalRecorder;
pub use traced_call::Channel;
pub use unbuffered::{UnbufferedStream, respond_unbuffered};

use crate::tasks::Tasks;
use crate::tls::{HTTP2, Security, claims_name};
use connector::{ChannelConnector, parse_expected_name};
use traced_call::{RecordingLayer, Side};

/// The ALPN name of gRPC for control calls. A member that does not know it selects `h2`.
const CONTROL: &[u8] = b"shoal-control/1";
/// Flow-control window of a stream, in bytes.
const STREAM_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
/// Flow-control window of a connection, in bytes.
const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// Largest HTTP/2 frame, in bytes.
const FRAME_BYTES_MAX: u32 = 1024 * 1024;
/// Most concurrent streams per connection.
const STREAMS_MAX: u32 = 1_024;
/// Interval between pings on an idle connection, in seconds.
const KEEP_ALIVE_S: u64 = 5;
/// Most channels in the cache, which is cleared when it is full.
const CHANNELS_MAX: usize = 8_192;

/// Largest message for generated clients and servers, in bytes.
pub const MESSAGE_BYTES_MAX: usize = RPC_MESSAGE_BYTES_MAX;

/// Connections to other members, opened on first use and then shared.
#[derive(Clone, Debug)]
pub struct Channels {
    security: Security,
    open: Arc<Mutex<ChannelCache>>,
    /// The runtime of the connections, if they are for control calls.
    control: Option<Handle>,
}

/// Channels by address and name, all opened with the same identity.
#[derive(Debug, Default)]
struct ChannelCache {
    generation: u64,
    channels: HashMap<(String, String), Channel>,
}

impl Channels {
    /// Creates an empty cache of channels.
    pub fn new(security: Security) -> Self {
        Self { security, open: Arc::default(), control: None }
    }

    /// Creates channels for calls that must not wait behind requests. If `tasks` has a control runtime,
    /// they have connections of their own, which both members serve on such a runtime.
    pub fn for_control(&self, tasks: &Tasks) -> Self {
        let Some(runtime) = tasks.control_runtime() else { return self.clone() };
        Self { control: Some(runtime.clone()), ..Self::new(self.security.clone()) }
    }

    /// How these connections are secured.
    pub fn security(&self) -> &Security {
        &self.security
    }

    /// Returns a channel to the member called `name` at `address` (`host:port`); an empty name
    /// accepts any member. The channel connects in the background, and calls fail while it is not
    /// connected.
    ///
    /// # Errors
    /// `Invalid` when the address is malformed.
    pub fn channel_to(&self, address: &str, name: &str) -> Result<Channel, RpcError> {
        let at = (address.to_owned(), name.to_owned());
        let mut open = self.open.lock();
        let generation = self.security.generation();
        if open.generation != generation {
            // Running calls keep their channel.
            *open = ChannelCache { generation, channels: HashMap::new() };
        }
        if let Some(channel) = open.channels.get(&at) {
            return Ok(channel.clone());
        }
        let inner = self.open_channel(address, name)?;
        let channel = Channel { inner, side: Side::Calling(name.into()) };
        if open.channels.len() >= CHANNELS_MAX {
            open.channels.clear();
        }
        open.channels.insert(at, channel.clone());
        Ok(channel)
    }

    fn open_channel(
        &self,
        address: &str,
        name: &str,
    ) -> Result<tonic::transport::Channel, RpcError> {
        let bad = |error: tonic::transport::Error| {
            let message = format!("address {address:?}: {error}; expected host:port");
            RpcError::new(ErrorKind::Invalid, message)
        };
        let scheme = if matches!(self.security, Security::Mutual(_)) { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))
            .map_err(bad)?
            .connect_timeout(Duration::from_millis(CONNECT_DEADLINE_MS))
            .tcp_nodelay(true)
            .http2_keep_alive_interval(Duration::from_secs(KEEP_ALIVE_S))
            .keep_alive_timeout(Duration::from_secs(KEEP_ALIVE_S))
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES_MAX)
            .http2_max_header_list_size(16 * 1024);
        let _entered = self.control.as_ref().map(Handle::enter);
        let Security::Mutual(identity) = &self.security else { return Ok(endpoint.connect_lazy()) };
        let protocols: &[&[u8]] = if self.control.is_some() { &[CONTROL, HTTP2] } else { &[HTTP2] };
        let expected = parse_expected_name(name)?;
        let connector = ChannelConnector { identity: identity.clone(), expected, protocols };
        Ok(tonic::transport::Channel::new(connector, endpoint))
    }
}

/// The layers of every member's server.
type Layers = Stack<RecordingLayer, Identity>;

/// A server's services behind its layers.
pub type MemberRouter = Router<Layers>;

/// Creates a gRPC server for [`serve_at`], to which services can be added. Refused calls are
/// counted and logged.
pub fn server(refusals: RefusalRecorder) -> Server<Layers> {
    Server::builder()
        .layer(RecordingLayer(refusals))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_concurrent_streams(STREAMS_MAX)
        // After a stall, many calls have timed out before they are accepted. With the default limit
        // of 20, that would close the connection and fail all other calls on it.
        .http2_max_pending_accept_reset_streams(Some(STREAMS_MAX as usize))
        .http2_keepalive_interval(Some(Duration::from_secs(KEEP_ALIVE_S)))
        .http2_keepalive_timeout(Some(Duration::from_secs(KEEP_ALIVE_S)))
}

/// Whether `address` refuses connections, which means that no process listens there. A connection,
/// a time-out and an unknown name all return false.
pub async fn refuses_connections(address: &str, deadline: Duration) -> bool {
    let connected = tokio::time::timeout(deadline, tokio::net::TcpStream::connect(address)).await;
    matches!(connected, Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused)
}

/// Runs a call with a deadline.
///
/// # Errors
/// The call's error, or `Retry` when the deadline has passed.
pub async fn with_deadline<T>(
    deadline: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, RpcError> {
    let late = |_| {
        let message = format!("no answer within {} ms", deadline.as_millis());
        RpcError::new(ErrorKind::Retry, message)
    };
    let response = tokio::time::timeout(deadline, call).await.map_err(late)??;
    Ok(response.into_inner())
}

/// Checks that the caller's certificate belongs to the member called `name`. Does nothing in
/// plain-text clusters.
///
/// # Errors
/// `Denied` when the certificate belongs to another member.
pub fn check_caller<T>(
    security: &Security,
    request: &Request<T>,
    name: &str,
) -> Result<(), RpcError> {
    if matches!(security, Security::Insecure) {
        return Ok(());
    }
    let certificates = request.peer_certs().unwrap_or_default();
    if certificates.first().is_some_and(|certificate| claims_name(certificate, name)) {
        return Ok(());
    }
    let message = format!("the caller's certificate is not that of member {name:?}");
    Err(RpcError::new(ErrorKind::Denied, message))
}

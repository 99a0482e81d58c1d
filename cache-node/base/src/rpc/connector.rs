//! Opens the TLS connections of gRPC channels. Each one uses the member's current identity, so a
//! channel that is older than a certificate or a CA reconnects with the new one.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::TryFutureExt;
use futures::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use shoal_proto::limits::CONNECT_DEADLINE_MS;
use shoal_proto::{ErrorKind, RpcError};
use tokio_rustls::client::TlsStream;
use tonic::ConnectError;
use tower_service::Service;

use crate::tls::{MemberIdentity, MemberSocket, expected_name};

/// Time limit of a handshake. It includes the wait in the queue of a busy listener.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(30);

type ChannelStream = TokioIo<TlsStream<MemberSocket>>;

/// The name that the certificate of the member called `name` must have.
pub(super) fn parse_expected_name(name: &str) -> Result<ServerName<'static>, RpcError> {
    ServerName::try_from(expected_name(name)).map_err(|_| {
        RpcError::new(ErrorKind::Invalid, format!("{name:?} is not a valid member name"))
    })
}

/// Connects a channel to one member.
#[derive(Clone)]
pub(super) struct ChannelConnector {
    pub(super) identity: Arc<MemberIdentity>,
    pub(super) expected: ServerName<'static>,
    pub(super) protocols: &'static [&'static [u8]],
}

impl ChannelConnector {
    async fn connect(self, uri: Uri) -> Result<ChannelStream, tonic::codegen::StdError> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(Duration::from_millis(CONNECT_DEADLINE_MS)));
        let socket = tcp.call(uri).await?.into_inner();
        let socket = MemberSocket::new(socket, self.identity.generation());
        let handshake = self.identity.connector(self.protocols).connect(self.expected, socket);
        let secured = tokio::time::timeout(HANDSHAKE_DEADLINE, handshake).await;
        let mut stream = secured.map_err(io::Error::from)??;
        let (socket, session) = stream.get_mut();
        socket.follow_ca(&self.identity, session);
        Ok(TokioIo::new(stream))
    }
}

impl Service<Uri> for ChannelConnector {
    type Response = ChannelStream;
    type Error = ConnectError;
    type Future = BoxFuture<'static, Result<ChannelStream, ConnectError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ConnectError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(self.clone().connect(uri).map_err(ConnectError))
    }
}

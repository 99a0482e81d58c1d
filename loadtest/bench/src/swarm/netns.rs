//! Opens connections from inside a network namespace. A socket stays in the namespace in which it
//! was created, so a short-lived thread enters the namespace, connects and returns the socket.

use std::{io, net::SocketAddr, time::Duration};

use bytes::Bytes;
use shoal_lab::LabHost;
use shoal_load::tasks::run_blocking;
use tokio::net::TcpStream;

use crate::connection::BenchConnection;

/// Timeout for connecting.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);
/// A host name that the nodes' site serves.
const SITE_HOST: &str = "localhost";

/// Connects to `address` from a host.
pub(super) async fn connect(from: &LabHost, address: SocketAddr) -> io::Result<BenchConnection> {
    let space = from.namespace.clone();
    let connect = move || {
        shoal_lab::enter(&space)?;
        let stream = std::net::TcpStream::connect_timeout(&address, CONNECT_DEADLINE)?;
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        Ok(stream)
    };
    let stream: io::Result<_> = run_blocking("connect", connect).await?;
    BenchConnection::from_stream(TcpStream::from_std(stream?)?, SITE_HOST.to_owned()).await
}

/// Fetches `path` from `port` on a host. Any status other than 200 is an error.
pub(super) async fn fetch_page(host: &LabHost, port: u16, path: &str) -> io::Result<Bytes> {
    connect(host, (host.address, port).into()).await?.fetch_page(path, None).await
}

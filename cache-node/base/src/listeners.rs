//! Opens the TCP listeners of servers.

use std::io;
use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpSocket};

/// Most connections that wait to be accepted; the kernel lowers this to `net.core.somaxconn`. It
/// ignores further ones, whose clients try again only after a second. Tokio's default is 128.
const BACKLOG: u32 = 4_096;

/// Listens on `address`. Must be called within a runtime.
///
/// # Errors
/// When the address is in use or is not local.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // Closed connections of an earlier process must not block its port.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_burst_of_connections_waits_for_a_busy_server() {
        let listener = bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = listener.local_addr().unwrap();
        for number in 0..600 {
            let connected = TcpStream::connect_timeout(&address, Duration::from_secs(10));
            assert!(connected.is_ok(), "connection {number}: {connected:?}");
        }
    }
}

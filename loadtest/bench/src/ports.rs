//! Reserves ports for the servers that a benchmark starts.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};
use tokio::net::TcpSocket;

/// Sockets that are bound, but do not listen. The kernel gives their ports to no other process,
/// while a server that names one with `SO_REUSEADDR` can listen on it.
static RESERVATIONS: Mutex<Vec<TcpSocket>> = Mutex::new(Vec::new());

/// A loopback address whose port stays reserved until this process ends.
pub(crate) fn free_address() -> Result<SocketAddr> {
    reserve().context("cannot reserve a port on 127.0.0.1")
}

/// Like [`free_address`], for `count` addresses.
pub(crate) fn free_addresses(count: usize) -> Result<Vec<SocketAddr>> {
    (0..count).map(|_| free_address()).collect()
}

fn reserve() -> io::Result<SocketAddr> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
    let address = socket.local_addr()?;
    RESERVATIONS.lock().unwrap_or_else(PoisonError::into_inner).push(socket);
    Ok(address)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::TcpListener;

    use super::*;

    /// Among this many ports, the kernel almost always repeats some.
    #[test]
    fn a_port_is_given_to_nobody_but_its_server() {
        crate::http::raise_open_files();
        let addresses: BTreeSet<_> = free_addresses(1_000).unwrap().into_iter().collect();
        assert_eq!(addresses.len(), 1_000);
        for _ in 0..1_000 {
            let other = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
            assert!(!addresses.contains(&other), "{other}");
        }
        for address in addresses {
            TcpListener::bind(address).unwrap();
        }
    }
}

//! Finds free ports for the servers that a benchmark starts.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, bail};

/// How many ports to try for one address.
const ATTEMPTS_MAX: usize = 100;

/// The ports returned so far. A server binds its port later, and until then the kernel may offer
/// that port again.
static ASSIGNED: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// A loopback address with a free port that no earlier call has returned.
pub(crate) fn free_address() -> Result<SocketAddr> {
    for _ in 0..ATTEMPTS_MAX {
        let address = TcpListener::bind(("127.0.0.1", 0)).and_then(|it| it.local_addr());
        let address = address.context("cannot find a free port on 127.0.0.1")?;
        if ASSIGNED.lock().unwrap_or_else(PoisonError::into_inner).insert(address.port()) {
            return Ok(address);
        }
    }
    bail!("cannot find an unused port on 127.0.0.1; widen net.ipv4.ip_local_port_range")
}

/// Like [`free_address`], for `count` addresses.
pub(crate) fn free_addresses(count: usize) -> Result<Vec<SocketAddr>> {
    (0..count).map(|_| free_address()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Among this many ports, the kernel almost always repeats some.
    #[test]
    fn no_port_is_returned_twice() {
        let addresses: BTreeSet<_> = free_addresses(1_000).unwrap().into_iter().collect();
        assert_eq!(addresses.len(), 1_000);
    }
}

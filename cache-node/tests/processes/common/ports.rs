//! Reserves loopback ports for tests, so that several runs can share a machine.
//!
//! A TCP port is reserved by binding the UDP port with the same number. That lock works across
//! processes and users, does not hinder the server, and ends with the test's thread.

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use socket2::{Domain, Socket, Type};

/// The span from a cluster's base port to the last port that it uses.
const CLUSTER_PORTS: u16 = 510;
/// The ports for clusters. `ci/compat.sh` runs at the same time as these tests, and uses the ports
/// between the two ranges.
const CLUSTER_RANGES: [Range<u16>; 2] = [18_800..26_000, 27_000..32_400];
/// The last two digits of the base ports of `deploy/checks/clients.sh`, which also runs meanwhile.
const CLIENT_CHECKS_OFFSET: u16 = 80;
/// The ports for single servers. They lie below the system's ephemeral ports.
const SINGLE_RANGE: Range<u16> = 32_400..32_768;

thread_local! {
    static RESERVATIONS: RefCell<Vec<UdpSocket>> = const { RefCell::new(Vec::new()) };
}

/// Returns false if another test has reserved `port`.
fn reserve(port: u16) -> bool {
    let Ok(lock) = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)) else { return false };
    RESERVATIONS.with_borrow_mut(|locks| locks.push(lock));
    true
}

/// Occupies a loopback port for as long as the listener lives.
pub(crate) fn take_port(port: u16) -> std::io::Result<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))
}

/// Returns a free port that no other test gets, and that is not an ephemeral port.
pub(crate) fn free_port() -> u16 {
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    let offset = (std::process::id() as usize).wrapping_mul(53);
    let next = || offset.wrapping_add(CALLS.fetch_add(1, Ordering::Relaxed)) % SINGLE_RANGE.len();
    let mut ports = SINGLE_RANGE.map(|_| SINGLE_RANGE.start + next() as u16);
    ports.find(|port| is_free(*port) && reserve(*port)).unwrap()
}

/// Binds without listening: a process that another test is just starting inherits the socket until it
/// executes its program, and a listener would block the port for that time.
fn is_free(port: u16) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into()).is_ok()
}

/// Returns a base port for which all ports that `shoal up` derives are free and below the ephemeral
/// range. They do not overlap with the ports of earlier calls, because a member that a test has
/// killed may need its ports again. Different test processes start their search at different
/// offsets.
pub(crate) fn free_base_port() -> u16 {
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    let blocks = CLUSTER_RANGES
        .into_iter()
        .flat_map(|ports| (ports.start..ports.end - CLUSTER_PORTS).step_by(600));
    let bases = blocks.flat_map(|block| (block..block + 100).step_by(10));
    let bases: Vec<u16> = bases.filter(|base| base % 100 != CLIENT_CHECKS_OFFSET).collect();
    let offset = (std::process::id() as usize).wrapping_mul(53);
    // Every candidate advances the counter. Otherwise a call that skips a taken base would return
    // the base of the next call.
    let next = || offset.wrapping_add(CALLS.fetch_add(1, Ordering::Relaxed)) % bases.len();
    let mut search = bases.iter().map(|_| bases[next()]);
    let free = |base: &u16| {
        let groups = [0, 100, 200, 300, 400, 500];
        groups.iter().all(|group| (0..5).all(|i| is_free(base + group + i))) && reserve(*base)
    };
    search.find(free).unwrap()
}

#[test]
fn a_reserved_port_is_refused_to_other_tests_but_not_to_its_server() {
    for port in [free_port(), free_base_port()] {
        assert!(!std::thread::spawn(move || reserve(port)).join().unwrap());
        assert!(is_free(port));
    }
}

//! What all process tests share. Every process is stopped when its guard goes out of scope.

mod browser;
mod cluster;
mod content;
mod http;
mod origin;
mod process;
mod scripted;
mod shared;
mod turns;
mod versions;

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

use socket2::{Domain, Socket, Type};

pub(crate) use browser::Browser;
pub(crate) use cluster::{Cluster, Setup, Site};
pub(crate) use content::{contains_bytes, generate_bytes};
pub(crate) use http::{Client, Head, Reply};
pub(crate) use origin::Origin;
pub(crate) use process::{Finished, Paused, Process, hang_up, run, shoal, until};
pub(crate) use scripted::{Asked, Scripted, Then, trickle};
pub(crate) use shared::{SharedCluster, share_cluster};
pub(crate) use turns::{Turn, turn, whole_turn, wide_turn};
pub(crate) use versions::{Versions, version_of};

/// From a cluster's base port to the last port it takes.
const CLUSTER_PORTS: u16 = 510;
/// Ports of clusters. `ci/compat.sh` runs beside these tests, and has those between the two ranges.
const CLUSTER_RANGES: [Range<u16>; 2] = [18_800..26_000, 27_000..32_400];
/// Ports of single servers, below those that the system gives to outgoing connections.
const SINGLE_RANGE: Range<u16> = 32_400..32_768;

/// The binary of that name, built into the same folder as `shoal`.
pub(crate) fn binary(name: &str) -> PathBuf {
    let path = PathBuf::from(env!("CARGO_BIN_EXE_shoal")).with_file_name(name);
    assert!(path.exists(), "{} is missing: cargo build --workspace", path.display());
    path
}

/// Holds a port of the loopback for as long as the listener lives.
pub(crate) fn take_port(port: u16) -> std::io::Result<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))
}

/// A free port that no other test of this program gets, and that the system assigns to nobody.
pub(crate) fn free_port() -> u16 {
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    let apart = (std::process::id() as usize).wrapping_mul(53);
    let next = || apart.wrapping_add(CALLS.fetch_add(1, Ordering::Relaxed)) % SINGLE_RANGE.len();
    let mut ports = SINGLE_RANGE.map(|_| SINGLE_RANGE.start + next() as u16);
    ports.find(|port| is_free(*port)).unwrap()
}

/// Binds without listening: a process that another test is just starting inherits the socket until it
/// executes its program, and a listener would block the port for that time.
fn is_free(port: u16) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into()).is_ok()
}

/// A base port with every port free that `shoal up` derives from it, below the ports that the
/// system gives to outgoing connections, and with none in common with the clusters of the calls
/// before: a member that a test has killed leaves ports that are its own. Processes begin their
/// search apart from one another.
pub(crate) fn free_base_port() -> u16 {
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    let blocks = CLUSTER_RANGES
        .into_iter()
        .flat_map(|ports| (ports.start..ports.end - CLUSTER_PORTS).step_by(600));
    let bases: Vec<u16> = blocks.flat_map(|block| (block..block + 100).step_by(10)).collect();
    let apart = (std::process::id() as usize).wrapping_mul(53);
    let start = apart.wrapping_add(CALLS.fetch_add(1, Ordering::Relaxed)) % bases.len();
    let mut search = bases.iter().cycle().skip(start).take(bases.len());
    let free = |base: &u16| {
        let groups = [0, 100, 200, 300, 400, 500];
        groups.iter().all(|group| (0..5).all(|i| is_free(base + group + i)))
    };
    *search.find(|base| free(base)).unwrap()
}

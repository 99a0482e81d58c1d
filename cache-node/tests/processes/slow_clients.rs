//! Tests hundreds of clients that slowly download uncached objects. No response is truncated, other
//! clients do not wait, and the node uses no more memory than `docs/operations.md` states.
//!
//! `SHOAL_TEST_SLOW_CLIENTS` sets the number of clients.

#![expect(clippy::disallowed_methods, reason = "measures real clients in real time")]

use std::fs;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::time::MissedTickBehavior;

use crate::common::{Cluster, ClusterSetup, Origin, whole_turn};

/// More than the concurrent requests that one site's origin may get.
const CLIENTS: usize = 600;
/// The bytes that each client reads at a time, for 100 kB/s.
const PIECE_BYTES: usize = 20_000;
const PIECE_EVERY: Duration = Duration::from_millis(200);
/// Small, so that bodies wait in the node and not in the kernel.
const SOCKET_BYTES: u32 = 32 * 1024;
/// The segment size of Ethernet. With that of loopback, Linux gives the node 4 MB of send buffer per
/// client. All clients together then exhaust `net.ipv4.tcp_mem`, and the kernel drops anyone's packets.
const SEGMENT_BYTES: u32 = 1_460;
/// The content is verified for every nth client.
const COMPARED_EVERY: usize = 50;
/// The longest wait for any other request. Until the socket buffers are full, all downloads run at
/// full speed; after that, no request waits for an origin slot that a slow client holds.
const OTHERS_WAIT_MAX: Duration = Duration::from_secs(25);
/// How long clients that read only part of a body stay connected at most.
const STAY: Duration = Duration::from_secs(40);
/// A client that has read this much has been slow for 5 s, and its socket buffers are full.
const SETTLED_BYTES: usize = 500_000;
/// The longest wait for a memory hit.
const HIT_WAIT_MAX: Duration = Duration::from_secs(5);
const HOT: &str = "/o/1000/hot";
const STORE_MEMORY: &str = "64MiB";
/// A node's memory according to `docs/operations.md`: hot chunks and those that slow clients hold,
/// the database, transfers, the read buffers of 512 fetches, and 64 KiB for each client.
const MEMORY_BYTES: usize = (4 * 64 + 128) * 1024 * 1024;
/// The chunks of 512 fetches whose objects are stored.
const MEMORY_BYTES_STORING: usize = 128 * 1024 * 1024;
const MEMORY_BYTES_EACH: usize = 64 * 1024;

fn clients() -> usize {
    let wanted = std::env::var("SHOAL_TEST_SLOW_CLIENTS").ok();
    wanted.map_or(CLIENTS, |wanted| wanted.parse().unwrap())
}

/// Raises the open file limit to fit every client's connection.
fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
}

/// The objects that the clients download.
#[derive(Clone, Copy)]
struct DownloadSpec {
    length: usize,
    query: &'static str,
    /// Clients read only part of the body, and disconnect after [`STAY`].
    in_part: bool,
    /// Such clients disconnect earlier, once all have settled and other clients were served since.
    leaves_early: bool,
}

/// The progress of all slow clients.
#[derive(Default)]
struct DownloadProgress {
    /// The clients that have read [`SETTLED_BYTES`].
    settled: AtomicUsize,
    ended: AtomicUsize,
    may_leave: AtomicBool,
}

impl DownloadSpec {
    fn target(self, client: usize) -> String {
        format!("/o/{}/slow-{client}{}", self.length, self.query)
    }
}

/// Reads a response slowly, and returns the body unless it is truncated.
async fn download(
    address: SocketAddr,
    target: String,
    bodies: DownloadSpec,
    progress: &DownloadProgress,
) -> Result<Vec<u8>, String> {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(SOCKET_BYTES).unwrap();
    socket2::SockRef::from(&socket).set_tcp_mss(SEGMENT_BYTES).unwrap();
    let mut stream = socket.connect(address).await.map_err(|error| error.to_string())?;
    let request = format!("GET {target} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.map_err(|error| error.to_string())?;
    let mut turns = tokio::time::interval(PIECE_EVERY);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut response = Vec::new();
    let start = Instant::now();
    let stays = || start.elapsed() < STAY && !progress.may_leave.load(Ordering::Relaxed);
    while !bodies.in_part || stays() {
        turns.tick().await;
        let was_settled = response.len() >= SETTLED_BYTES;
        let read = (&mut stream).take(PIECE_BYTES as u64).read_to_end(&mut response).await;
        match read {
            Ok(0) => break,
            Ok(_) if !was_settled && response.len() >= SETTLED_BYTES => {
                progress.settled.fetch_add(1, Ordering::Relaxed);
            }
            Ok(_) => {}
            Err(error) => return Err(format!("{target}: {error} after {} bytes", response.len())),
        }
    }
    let head = response.windows(4).position(|four| four == b"\r\n\r\n").unwrap_or_default();
    let body = response.split_off(head + 4);
    let is_right = if bodies.in_part { !body.is_empty() } else { body.len() == bodies.length };
    if response.starts_with(b"HTTP/1.1 200 ") && is_right {
        Ok(body)
    } else {
        Err(format!("{target}: {} bytes after {}", body.len(), response.escape_ascii()))
    }
}

/// The anonymous resident memory of a process, in bytes.
fn memory(pid: u32) -> usize {
    let text = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() * 1024
}

/// The latency that other clients saw, and the node's memory use.
#[derive(Debug, Default)]
struct SlowClientImpact {
    requests: usize,
    longest: Duration,
    longest_hit: Duration,
    /// The peak, in bytes.
    memory: usize,
}

/// Repeatedly requests a hot, a new and an uncacheable object until `done`.
fn measure_other_clients(cluster: &Cluster, mut done: impl FnMut() -> bool) -> SlowClientImpact {
    let mut impact = SlowClientImpact::default();
    while !done() {
        let new = format!("/o/1000/new-{}", impact.requests);
        for target in [HOT, &new, "/o/1000/passed?cc=no-store"] {
            let start = Instant::now();
            let reply = cluster.edge(0).get(target).unwrap();
            assert_eq!((reply.head.status, reply.body.len()), (200, 1_000), "{target}");
            let took = start.elapsed();
            let longest = if target == HOT { &mut impact.longest_hit } else { &mut impact.longest };
            *longest = took.max(*longest);
            impact.requests += 1;
        }
        impact.memory = impact.memory.max(memory(cluster.pid("node-0")));
        std::thread::sleep(Duration::from_millis(100));
    }
    impact
}

/// Makes every client download its own object, and checks the effect on other clients.
fn run_slow_downloads(bodies: DownloadSpec) {
    let _turn = whole_turn();
    raise_file_limit();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let memory = ["--store-memory", STORE_MEMORY];
    let cluster =
        ClusterSetup::new(folder.path(), origin.url()).members(1, 1).flags(&memory).start();
    cluster.edge(0).get(HOT).unwrap();
    let address = cluster.edge_url(0).strip_prefix("http://").unwrap().parse().unwrap();
    let count = clients();
    let progress = DownloadProgress::default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let start = Instant::now();
    let (results, impact) = std::thread::scope(|scope| {
        let downloads = scope.spawn(|| {
            let each = (0..count).map(|client| {
                let progress = &progress;
                async move {
                    let body = download(address, bodies.target(client), bodies, progress).await;
                    progress.ended.fetch_add(1, Ordering::Relaxed);
                    body.map(|body| (client % COMPARED_EVERY == 0).then_some(body))
                }
            });
            runtime.block_on(futures::future::join_all(each))
        });
        let mut all_settled = false;
        let seen = measure_other_clients(&cluster, || {
            // This is the value from before the last round of other requests.
            progress.may_leave.store(all_settled && bodies.leaves_early, Ordering::Relaxed);
            all_settled = progress.settled.load(Ordering::Relaxed) == count;
            progress.ended.load(Ordering::Relaxed) == count
        });
        (downloads.join().unwrap(), seen)
    });
    println!("{count} clients in {:?}: {impact:?}", start.elapsed());
    let failed: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).collect();
    let log = fs::read_to_string(cluster.data_dir().join("logs/node-0.log")).unwrap();
    let why = log.lines().find(|line| line.contains("a request failed")).unwrap_or_default();
    assert!(failed.is_empty(), "{} of {count} failed: {:?}: {why}", failed.len(), failed[0]);
    for (client, body) in results.into_iter().enumerate() {
        if let Ok(Some(body)) = body {
            let right = origin.body(&bodies.target(client)).starts_with(&body);
            assert!(right, "client {client} received something else");
        }
    }
    assert!(impact.longest_hit < HIT_WAIT_MAX, "a client waited for a hit: {impact:?}");
    assert!(impact.longest < OTHERS_WAIT_MAX, "another client waited: {impact:?}");
    let storing = if bodies.query.contains("no-store") { 0 } else { MEMORY_BYTES_STORING };
    assert!(
        impact.memory < MEMORY_BYTES + storing + count * MEMORY_BYTES_EACH,
        "too much memory: {impact:?}"
    );
}

#[test]
fn slow_downloads_of_new_objects_starve_nobody() {
    let new = DownloadSpec { length: 1_500_000, query: "", in_part: false, leaves_early: false };
    run_slow_downloads(new);
}

/// An uncacheable body comes from the origin as slowly as its client reads. This one is larger than
/// the socket buffers.
const UNCACHEABLE: DownloadSpec =
    DownloadSpec { length: 8_000_000, query: "?cc=no-store", in_part: true, leaves_early: true };

#[test]
fn slow_downloads_of_uncacheable_objects_starve_nobody() {
    run_slow_downloads(UNCACHEABLE);
}

/// Also finds memory that grows, and timeouts that end a slow response.
#[test]
fn slow_downloads_of_uncacheable_objects_starve_nobody_at_length() {
    run_slow_downloads(DownloadSpec { leaves_early: false, ..UNCACHEABLE });
}

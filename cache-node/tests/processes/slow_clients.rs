//! Clients that download slowly, by the hundred, what nobody has asked for before: no response is cut,
//! others do not wait for them, and they take no more memory than `docs/operations.md` says.
//!
//! `SHOAL_TEST_SLOW_CLIENTS` is how many there are.

#![expect(clippy::disallowed_methods, reason = "measures real clients in real time")]

use std::fs;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::time::MissedTickBehavior;

use crate::common::{Cluster, Origin, Setup, whole_turn};

/// More than the requests that one site's origin gets at a time.
const CLIENTS: usize = 600;
/// Each client takes so much at a time: 100 kB/s.
const PIECE_BYTES: usize = 20_000;
const PIECE_EVERY: Duration = Duration::from_millis(200);
/// Small, so that bodies wait in the node and not in the kernel.
const SOCKET_BYTES: u32 = 32 * 1024;
/// Of one client in so many the content is compared too.
const COMPARED_EVERY: usize = 50;
/// For any other request. Until the sockets' buffers are full all downloads go as fast as the machine;
/// after that nobody waits for a place at the origin that a slow client has.
const OTHERS_WAIT_MAX: Duration = Duration::from_secs(25);
/// How long clients stay who do not want the whole of a body.
const STAY: Duration = Duration::from_secs(40);
/// For what is in the node's memory.
const HIT_WAIT_MAX: Duration = Duration::from_secs(5);
const HOT: &str = "/o/1000/hot";
const STORE_MEMORY: &str = "64MiB";
/// What `docs/operations.md` says of a node's memory: chunks that are hot and those that slow clients
/// hold, the database, transfers, chunks of 512 objects that are being fetched, and 64 KiB for each client.
const MEMORY_BYTES: usize = (4 * 64 + 128) * 1024 * 1024;
const MEMORY_BYTES_EACH: usize = 64 * 1024;

fn clients() -> usize {
    let wanted = std::env::var("SHOAL_TEST_SLOW_CLIENTS").ok();
    wanted.map_or(CLIENTS, |wanted| wanted.parse().unwrap())
}

/// Makes room for every client's connection.
fn many_files() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
}

/// What clients download.
#[derive(Clone, Copy)]
struct Bodies {
    length: usize,
    query: &'static str,
    /// Clients leave after [`STAY`].
    in_part: bool,
}

impl Bodies {
    fn target(self, client: usize) -> String {
        format!("/o/{}/slow-{client}{}", self.length, self.query)
    }
}

/// Reads a response slowly; the body, if nothing is missing.
async fn download(address: SocketAddr, target: String, bodies: Bodies) -> Result<Vec<u8>, String> {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(SOCKET_BYTES).unwrap();
    let mut stream = socket.connect(address).await.map_err(|error| error.to_string())?;
    let request = format!("GET {target} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.map_err(|error| error.to_string())?;
    let mut turns = tokio::time::interval(PIECE_EVERY);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut response = Vec::new();
    let start = Instant::now();
    while !bodies.in_part || start.elapsed() < STAY {
        turns.tick().await;
        let read = (&mut stream).take(PIECE_BYTES as u64).read_to_end(&mut response).await;
        match read {
            Ok(0) => break,
            Ok(_) => {}
            Err(error) => return Err(format!("{target}: {error} after {} bytes", response.len())),
        }
    }
    let head = response.windows(4).position(|four| four == b"\r\n\r\n").unwrap_or_default();
    let body = response.split_off(head + 4);
    let is_right = match bodies.in_part {
        true => !body.is_empty(),
        false => body.len() == bodies.length,
    };
    match response.starts_with(b"HTTP/1.1 200 ") && is_right {
        true => Ok(body),
        false => Err(format!("{target}: {} bytes after {}", body.len(), response.escape_ascii())),
    }
}

/// Memory of a process that no file stands for, in bytes.
fn memory(pid: u32) -> usize {
    let text = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() * 1024
}

/// What others noticed of the slow clients, and what those took.
#[derive(Debug, Default)]
struct Seen {
    requests: usize,
    longest: Duration,
    longest_hit: Duration,
    /// The most at any time, in bytes.
    memory: usize,
}

/// Asks for something hot, something new and something that is never stored, again and again, until
/// `done`.
fn others(cluster: &Cluster, done: impl Fn() -> bool) -> Seen {
    let mut seen = Seen::default();
    while !done() {
        let new = format!("/o/1000/new-{}", seen.requests);
        for target in [HOT, &new, "/o/1000/passed?cc=no-store"] {
            let start = Instant::now();
            let reply = cluster.edge(0).get(target).unwrap();
            assert_eq!((reply.head.status, reply.body.len()), (200, 1_000), "{target}");
            let took = start.elapsed();
            let longest = if target == HOT { &mut seen.longest_hit } else { &mut seen.longest };
            *longest = took.max(*longest);
            seen.requests += 1;
        }
        seen.memory = seen.memory.max(memory(cluster.pid("node-0")));
        std::thread::sleep(Duration::from_millis(100));
    }
    seen
}

/// Has everybody download an object of its own.
fn all_download(bodies: Bodies) {
    let _turn = whole_turn();
    many_files();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let memory = ["--store-memory", STORE_MEMORY];
    let cluster = Setup::new(folder.path(), origin.url()).members(1, 1).flags(&memory).start();
    cluster.edge(0).get(HOT).unwrap();
    let address = cluster.edge_url(0).strip_prefix("http://").unwrap().parse().unwrap();
    let (count, ended) = (clients(), AtomicUsize::new(0));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let start = Instant::now();
    let (results, seen) = std::thread::scope(|scope| {
        let downloads = scope.spawn(|| {
            let each = (0..count).map(|client| {
                let ended = &ended;
                async move {
                    let body = download(address, bodies.target(client), bodies).await;
                    ended.fetch_add(1, Ordering::Relaxed);
                    body.map(|body| (client % COMPARED_EVERY == 0).then_some(body))
                }
            });
            runtime.block_on(futures::future::join_all(each))
        });
        let seen = others(&cluster, || ended.load(Ordering::Relaxed) == count);
        (downloads.join().unwrap(), seen)
    });
    println!("{count} clients in {:?}: {seen:?}", start.elapsed());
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
    assert!(seen.longest_hit < HIT_WAIT_MAX, "a client waited for a hit: {seen:?}");
    assert!(seen.longest < OTHERS_WAIT_MAX, "another client waited: {seen:?}");
    assert!(seen.memory < MEMORY_BYTES + count * MEMORY_BYTES_EACH, "too much memory: {seen:?}");
}

#[test]
fn slow_downloads_of_new_objects_starve_nobody() {
    all_download(Bodies { length: 1_500_000, query: "", in_part: false });
}

/// Such a body comes from the origin as slowly as its client reads; this one fits into no socket's
/// buffers.
#[test]
fn slow_downloads_of_what_is_never_stored_starve_nobody() {
    all_download(Bodies { length: 8_000_000, query: "?cc=no-store", in_part: true });
}

//! Viewers at other nodes get the bytes of a growing response before its chunks are complete. The
//! origin continues only after all viewers have its bytes so far, so held-back bytes stall a test.

use std::io::{self, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::common::{
    AfterReply, Client, ClusterSetup, OriginGate, ReplyHead, ScriptedOrigin, generate_bytes,
    share_cluster, turn, until,
};

const DEADLINE: Duration = Duration::from_secs(20);
const HEAD: &str = "HTTP/1.1 200 OK\r\nCache-Control: max-age=600";
/// Where the origin pauses: within the first chunk, at its end, and within later chunks.
const PAUSES: [usize; 6] = [1, 20_000, 262_144, 270_000, 800_000, 800_100];
const LENGTH: usize = 900_000;

/// A client that reads one response in a thread of its own.
struct Viewer {
    received: Arc<AtomicUsize>,
    thread: JoinHandle<(io::Result<ReplyHead>, Vec<u8>)>,
}

impl Viewer {
    fn start(mut client: Client, target: &'static str) -> Self {
        let received = Arc::<AtomicUsize>::default();
        let counter = received.clone();
        let thread = thread::spawn(move || {
            let mut body = Vec::new();
            let head = client.stream("GET", target, &[], &mut |piece| {
                body.extend_from_slice(piece);
                counter.store(body.len(), Ordering::Relaxed);
                Ok(())
            });
            (head, body)
        });
        Self { received, thread }
    }

    fn wait_for(&self, bytes: usize) {
        let has_all = || (self.received.load(Ordering::Relaxed) >= bytes).then_some(());
        until(&format!("a viewer has {bytes} bytes"), DEADLINE, has_all);
    }
}

fn write_chunked(out: &mut TcpStream, bytes: &[u8]) -> io::Result<()> {
    out.write_all(&[format!("{:x}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat())
}

/// Starts an origin that waits for one gate at each of [`PAUSES`].
fn start_pausing_origin(gates: [OriginGate; 6]) -> ScriptedOrigin {
    let content = generate_bytes(1, LENGTH);
    ScriptedOrigin::start(move |request, out| {
        let is_chunked = request.target == "/chunked";
        if is_chunked {
            write!(out, "{HEAD}\r\nTransfer-Encoding: chunked\r\n\r\n")?
        } else {
            write!(out, "{HEAD}\r\nContent-Length: {LENGTH}\r\n\r\n")?
        }
        let mut send = |bytes: &[u8]| {
            if is_chunked { write_chunked(out, bytes) } else { out.write_all(bytes) }
        };
        let mut sent = 0;
        for (pause, gate) in PAUSES.into_iter().zip(&gates) {
            send(&content[sent..pause])?;
            sent = pause;
            gate.wait();
        }
        send(&content[sent..])?;
        send(&[])?;
        Ok(AfterReply::Keep)
    })
}

#[test]
fn viewers_at_all_nodes_get_each_piece_before_the_next_exists() {
    let cluster = share_cluster(3);
    for target in ["/chunked", "/with-length"] {
        let gates: [OriginGate; 6] = Default::default();
        let origin = start_pausing_origin(gates.clone());
        let site = cluster.add_site(origin.url());
        let mut viewers = Vec::new();
        for (step, (pause, gate)) in PAUSES.into_iter().zip(&gates).enumerate() {
            // The last viewer joins after the first chunk.
            if let Some(node) = [0, 1, 3].iter().position(|joins_at| *joins_at == step) {
                viewers.push(Viewer::start(site.edge(node), target));
            }
            viewers.iter().for_each(|viewer| viewer.wait_for(pause));
            gate.open();
        }
        let mut followers = 0;
        for viewer in viewers {
            let (head, body) = viewer.thread.join().unwrap();
            followers += usize::from(head.unwrap().header("cache-status").contains("detail=peer"));
            assert!(body == generate_bytes(1, LENGTH), "{target}");
        }
        assert!(followers > 0, "{target}: every node fetched the response itself");
    }
}

#[test]
fn pieces_of_a_lost_fill_are_continued_only_by_the_same_bytes() {
    let gate = OriginGate::default();
    let stall = gate.clone();
    let origin = ScriptedOrigin::start(move |request, out| {
        let is_changed = request.target == "/changed" && request.earlier_requests > 0;
        let content = generate_bytes(if is_changed { 2 } else { 1 }, 2_000);
        write!(out, "{HEAD}\r\nTransfer-Encoding: chunked\r\n\r\n")?;
        write_chunked(out, &content[..1_000])?;
        stall.wait();
        write_chunked(out, &content[1_000..])?;
        write_chunked(out, &[])?;
        Ok(AfterReply::Keep)
    });
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    let [[_, same], [_, changed]] = ["/same", "/changed"].map(|target| {
        [0, 1].map(|node| {
            let viewer = Viewer::start(cluster.edge(node), target);
            viewer.wait_for(1_000);
            viewer
        })
    });
    // A node that has stalled may have fetched the response itself.
    let has_followed = origin.requests_for("/changed").len() == 1;
    cluster.kill("node-0");
    let is_resumed = |target| origin.requests_for(target).len() > 1;
    until("node-1 takes over", DEADLINE, || {
        ["/same", "/changed"].into_iter().all(is_resumed).then_some(())
    });
    gate.open();

    let (head, body) = same.thread.join().unwrap();
    assert!(head.is_ok() && body == generate_bytes(1, 2_000), "{head:?}");
    let (head, body) = changed.thread.join().unwrap();
    if has_followed {
        assert!(head.is_err() && body == generate_bytes(1, 2_000)[..1_000], "{head:?}");
    } else {
        assert!(body == generate_bytes(2, 2_000));
    }
}

//! Tests clients that sign their `Range` header, as S3 clients do. Their signature is valid for no
//! other request, yet the cluster shares the bytes among all of them.

use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::Duration;

use crate::common::{AfterReply, ClusterSetup, Reply, ScriptedOrigin, ScriptedRequest, turn};

const MIB: usize = 1024 * 1024;
const LENGTH: usize = 20 * MIB + 77;
/// The bytes per request, as with the AWS CLI.
const RANGE_BYTES: usize = 8 * MIB;
/// The extra origin traffic that is tolerated.
const OVERHEAD_BYTES_MAX: usize = 4 * MIB;
/// The pause after each piece of a slow response.
const SLOW_PAUSE: Duration = Duration::from_millis(50);

#[derive(Default)]
struct SigningStore {
    sent: AtomicUsize,
    refused: AtomicUsize,
    changed: AtomicBool,
    /// At full speed, the socket buffers take most of a response before a node can stop it.
    is_slow: AtomicBool,
}

fn content(changed: bool) -> &'static [u8] {
    static VERSIONS: LazyLock<[Vec<u8>; 2]> =
        LazyLock::new(|| [0, 1].map(|version| crate::common::generate_bytes(version, LENGTH)));
    &VERSIONS[usize::from(changed)]
}

impl SigningStore {
    /// In these tests, a signature consists of the client's name and the range that it covers.
    fn answer(
        &self,
        request: &ScriptedRequest,
        out: &mut TcpStream,
    ) -> std::io::Result<AfterReply> {
        let header = |name: &str| {
            let start = format!("{name}: ");
            request.head.lines().find_map(|line| line.strip_prefix(&start)).unwrap_or_default()
        };
        let signature = header("authorization").rsplit("signature=").next().unwrap_or_default();
        if signature != format!("ann-{}", header("range")) {
            self.refused.fetch_add(1, Ordering::Relaxed);
            write!(out, "HTTP/1.1 403 Forbidden\r\nContent-Length: 4\r\n\r\nwho?")?;
            return Ok(AfterReply::Keep);
        }
        let changed = self.changed.load(Ordering::Relaxed);
        let tag = format!("\"{changed}\"");
        if header("if-none-match") == tag {
            write!(out, "HTTP/1.1 304 Not Modified\r\nETag: {tag}\r\n\r\n")?;
            return Ok(AfterReply::Keep);
        }
        let (first, last) = request.range.unwrap_or((0, usize::MAX));
        let last = last.min(LENGTH - 1);
        let body = &content(changed)[first..=last];
        write!(
            out,
            "HTTP/1.1 206 Partial Content\r\nETag: {tag}\r\nContent-Range: bytes \
             {first}-{last}/{LENGTH}\r\nContent-Length: {}\r\n\r\n",
            body.len()
        )?;
        for piece in body.chunks(64 * 1024) {
            // Count before writing, because the client may see the bytes as soon as they are
            // written.
            self.sent.fetch_add(piece.len(), Ordering::Relaxed);
            out.write_all(piece)?;
            if self.is_slow.load(Ordering::Relaxed) {
                thread::sleep(SLOW_PAUSE);
            }
        }
        Ok(AfterReply::Keep)
    }
}

#[test]
fn signed_ranges_are_shared_without_site_credentials() {
    let _turn = turn();
    let store = Arc::new(SigningStore::default());
    let shared_store = Arc::clone(&store);
    let origin = ScriptedOrigin::start(move |asked, out| shared_store.answer(asked, out));
    let folder = tempfile::tempdir().unwrap();
    let flags = ["--site", "access=\"origin\""];
    let cluster =
        ClusterSetup::new(folder.path(), origin.url()).members(1, 2).flags(&flags).start();
    let get_range = |node: usize, name: &str, first: usize| -> Reply {
        let range = format!("bytes={first}-{}", (first + RANGE_BYTES).min(LENGTH) - 1);
        let signed = format!(
            "AWS4-HMAC-SHA256 Credential=A/1/s3, SignedHeaders=host;range, Signature={name}-{range}"
        );
        let headers = [("authorization", signed.as_str()), ("range", &range)];
        cluster.edge(node).request("GET", "/bucket/model.bin", &headers).unwrap()
    };
    let read = |node: usize| {
        let mut shares = Vec::new();
        thread::scope(|scope| {
            let starts = (0..LENGTH).step_by(RANGE_BYTES);
            let all: Vec<_> =
                starts.map(|first| scope.spawn(move || get_range(node, "ann", first))).collect();
            shares = all.into_iter().map(|share| share.join().unwrap()).collect();
        });
        assert!(shares.iter().all(|reply: &Reply| reply.head.status == 206));
        shares.into_iter().map(|reply| reply.body).collect::<Vec<_>>().concat()
    };
    let sent = || store.sent.load(Ordering::Relaxed);
    for changed in [false, true] {
        store.changed.store(changed, Ordering::Relaxed);
        let whole = content(changed);
        let before = sent();
        assert!(read(0) == whole, "{changed}");
        assert!(sent() < before + LENGTH + OVERHEAD_BYTES_MAX, "{changed}: {}", sent() - before);
        let before = sent();
        store.is_slow.store(changed, Ordering::Relaxed);
        for node in [1, 0, 1] {
            assert!(read(node) == whole, "node {node}, {changed}");
        }
        // A node that still has the old version stops its own request once the cluster has the bytes.
        let in_flight_max = if changed { LENGTH / 4 * 3 } else { 0 };
        assert!(sent() - before <= in_flight_max, "{changed}: {}", sent() - before);
    }
    assert_eq!(store.refused.load(Ordering::Relaxed), 0, "a signature for another range was sent");
    for node in [0, 1] {
        let reply = get_range(node, "eve", 0);
        assert_eq!((reply.head.status, &reply.body[..]), (403, &b"who?"[..]), "{node}");
    }
}

//! Tests of the fast path: hits on keep-alive connections, which are answered without hyper.

use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::rig::*;
use crate::edge::EdgeConfig;

/// Returns the path as the body, fresh for a minute. For `/large` the path is repeated, so that
/// both send paths are used.
async fn paths(request: Request<Incoming>) -> Response<TestBody> {
    let path = request.uri().path();
    let times = if path.starts_with("/large") { 15_000 } else { 1 };
    let fresh = Response::builder().header("cache-control", "max-age=60").header("etag", "\"1\"");
    fresh.body(text(path.repeat(times))).unwrap()
}

/// Returns the sorted head lines, without time-dependent values and `Connection: close`, and the
/// body.
fn normalize_response(answer: &str) -> (Vec<&str>, &str) {
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let mut lines: Vec<_> =
        head.split("\r\n").filter(|line| *line != "connection: close").collect();
    lines.iter_mut().for_each(|line| {
        if line.starts_with("age: ") || line.starts_with("cache-status: shoal; hit; ttl=") {
            *line = &line[..4];
        }
    });
    lines.sort_unstable();
    (lines, body)
}

#[tokio::test]
async fn hits_are_the_same_however_their_requests_arrive() {
    let (rig, log) = EdgeRig::new(paths).await;
    for path in ["/a", "/large"] {
        rig.get(path, "").await;
    }
    until(|| rig.edge.read_path.stored.lock().unwrap().len() == 2).await;
    let config = EdgeConfig { park_ms: 20, ..EdgeConfig::default() };
    let address = rig.add_edge(config).await;
    for path in ["/a", "/large"] {
        let request = format!("GET {path} HTTP/1.1\r\nHost: a.test\r\nX-Request-Id: abc\r\n\r\n");
        let last = request.replacen("\r\n", "\r\nConnection: close\r\n", 1);
        let (half, rest) = request.split_at(30);
        let mut client = TcpStream::connect(address).await.unwrap();
        let (three, with_half) = (request.repeat(3), format!("{request}{half}"));
        for piece in [&*three, &*with_half, rest, &*request, &*last] {
            client.write_all(piece.as_bytes()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(60)).await;
        }
        let mut got = String::new();
        client.read_to_string(&mut got).await.unwrap();
        let answers: Vec<_> =
            got.split("HTTP/1.1 200 OK\r\n").skip(1).map(normalize_response).collect();
        assert_eq!(answers.len(), 7);
        let by_hyper = &answers[6];
        assert!(by_hyper.0.contains(&"x-request-id: abc") && by_hyper.1.starts_with(path));
        assert!(answers.iter().all(|answer| answer == by_hyper), "{:?}", answers[0].0);
    }
    assert_eq!(log.lock().unwrap().len(), 2, "the origin is asked once for each");
}

#[tokio::test]
async fn stalled_and_idle_clients_are_disconnected() {
    let (rig, _) = EdgeRig::new(paths).await;
    rig.get("/large", "").await;
    until(|| rig.edge.read_path.stored.lock().unwrap().len() == 1).await;
    // Pads the request to 64 bytes, so that no read ends within a request.
    let pad = "x".repeat(22);
    let request = format!("GET /large HTTP/1.1\r\nHost: a.test\r\nX: {pad}\r\n\r\n");
    let config = EdgeConfig { stall_ms: 200, idle_ms: 400, ..EdgeConfig::default() };
    let address = rig.add_edge(config).await;
    let mut greedy = TcpStream::connect(address).await.unwrap();
    greedy.write_all(request.repeat(500).as_bytes()).await.unwrap();
    until(|| rig.edge.metrics.connections.get() == 1).await;
    until(|| rig.edge.metrics.connections.get() == 0).await;
    let mut quiet = TcpStream::connect(address).await.unwrap();
    quiet.write_all(request.as_bytes()).await.unwrap();
    let mut got = String::new();
    let closed = tokio::time::timeout(Duration::from_secs(5), quiet.read_to_string(&mut got));
    assert!(closed.await.is_ok_and(|read| read.is_ok()) && got.ends_with("/large"));
}

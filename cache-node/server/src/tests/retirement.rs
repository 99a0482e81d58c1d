//! Connections that have reached their age: the client gets its response, and must then reconnect.

use std::net::SocketAddr;
use std::time::Duration;

use http::{Request, Response};
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

use super::rig::*;
use crate::EdgeConfig;
use crate::accept::choose_age;

const HIT: &str = "GET / HTTP/1.1\r\nHost: a.test\r\n\r\n";
const POST: &str = "POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 2\r\n\r\nhi";
const AGE_MS: u64 = 300;
/// Less than the idle timeout.
const DEADLINE: Duration = Duration::from_secs(40);

/// Starts an edge that has `/` in its cache.
async fn start_edge() -> (EdgeRig, SocketAddr) {
    let (rig, _) = EdgeRig::new(|request| async {
        request.into_body().collect().await.unwrap();
        sleep(Duration::from_millis(20)).await;
        Response::builder().header("cache-control", "max-age=600").body(text("done")).unwrap()
    })
    .await;
    rig.get("/", "").await;
    let config = EdgeConfig { connection_age_ms: AGE_MS, ..EdgeConfig::default() };
    let address = rig.add_edge(config).await;
    (rig, address)
}

/// Repeats a request until a response announces the end of the connection.
async fn repeat_until_retired(client: &mut TcpStream, request: &str, pause_ms: u64) {
    let mut received = Vec::new();
    while !String::from_utf8_lossy(&received).contains("\r\nconnection: close\r\n") {
        sleep(Duration::from_millis(pause_ms)).await;
        client.write_all(request.as_bytes()).await.unwrap();
        received.clear();
        while !received.ends_with(b"done") {
            assert_ne!(client.read_buf(&mut received).await.unwrap(), 0, "closed unannounced");
        }
    }
}

#[test]
fn ages_are_spread_over_the_second_half_of_the_limit() {
    let ages = (0..1_000).map(|random| choose_age(100, random).unwrap().as_millis());
    assert_eq!((ages.clone().min(), ages.max()), (Some(50), Some(100)));
    assert_eq!(choose_age(0, 7), None);
}

#[tokio::test]
async fn http1_connections_are_retired_by_a_complete_response() {
    let (_rig, address) = start_edge().await;
    // The fast path, hyper, and a connection that is parked between its requests.
    for (request, pause_ms) in [(HIT, 10), (POST, 10), (POST, 120)] {
        let mut client = TcpStream::connect(address).await.unwrap();
        timeout(DEADLINE, repeat_until_retired(&mut client, request, pause_ms)).await.unwrap();
        let rest = timeout(DEADLINE, client.read_to_end(&mut Vec::new())).await;
        assert_eq!(rest.unwrap().unwrap(), 0);
    }
}

#[tokio::test]
async fn http2_connections_are_retired_after_their_streams() {
    let (rig, address) = start_edge().await;
    until(|| rig.edge.metrics.connections.get() == 0).await;
    let mut client = rig.http2_at(address).await;
    until(|| rig.edge.metrics.connections.get() > 0).await;
    sleep(Duration::from_millis(2 * AGE_MS)).await;
    let request = Request::post("http://a.test/").body(text("hi")).unwrap();
    let (_, body) = collect_response(client.send_request(request).await).await.unwrap();
    assert_eq!(body, "done");
    until(|| client.is_closed()).await;
}

fn build_frame(kind: u8, flags: u8, stream: u32, data: &[u8]) -> Vec<u8> {
    [&(data.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), data].concat()
}

#[tokio::test]
async fn window_updates_do_not_truncate_the_last_response_of_a_retired_connection() {
    const BODY_BYTES: usize = 400_000;
    let (rig, _) = EdgeRig::new(|_| async { Response::new(text(vec![7; BODY_BYTES])) }).await;
    let address = rig.add_edge(EdgeConfig { connection_age_ms: 1, ..EdgeConfig::default() }).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(8_192).unwrap();
    let mut client = socket.connect(address).await.unwrap();
    let wide_windows =
        [build_frame(4, 0, 0, &[0, 4, 0, 99, 0, 0]), build_frame(8, 0, 0, &[0, 99, 0, 0])];
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    client.write_all(&wide_windows.concat()).await.unwrap();
    // The node's settings show that the connection's age has begun.
    client.peek(&mut [0]).await.unwrap();
    sleep(Duration::from_millis(5)).await;
    client.write_all(&build_frame(1, 5, 1, b"\x82\x86\x84\x01\x06a.test")).await.unwrap();
    let (mut received_bytes, mut is_retired) = (0, false);
    while received_bytes < BODY_BYTES {
        let mut head = [0; 9];
        client.read_exact(&mut head).await.unwrap();
        let mut data = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        client.read_exact(&mut data).await.unwrap();
        match head[3] {
            0 => received_bytes += data.len(),
            6 => client.write_all(&build_frame(6, 1, 0, &data)).await.unwrap(),
            kind => is_retired |= kind == 7,
        }
        sleep(Duration::from_millis(10)).await;
        client.write_all(&build_frame(8, 0, 0, &[0, 0, 0, 1])).await.unwrap();
    }
    assert!(is_retired);
}

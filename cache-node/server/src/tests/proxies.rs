//! Tests of clients behind load balancers: the PROXY protocol, trusted addresses in the access log
//! and for purges, and the redirect to HTTPS.

use std::net::SocketAddr;
use std::sync::Arc;

use http::Request;
use hyper_util::rt::{TokioExecutor, TokioIo};
use shoal_http::config::client_features::IpRange;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::rig::*;
use crate::{AccessAddresses, AccessFormat, AccessLog, Edge, EdgeConfig, serve};

const HEADER: &str = "PROXY TCP4 192.0.2.7 127.0.0.1 4711 80\r\n";
const PURGE: &str = "PURGE /x HTTP/1.1\r\nHost: a.test\r\nConnection: close\r\n\r\n";
const PURGE_FROM: &str = "purge.from = [\"192.0.2.7\"]\n";
const TRUST: &str =
    "forwarded = { trust = [\"127.0.0.1\"], address_header = \"x-forwarded-for\" }\n";

/// Starts an edge with these site keys. Its origin's responses are fresh for a minute.
async fn start_rig(keys: &str) -> EdgeRig {
    EdgeRig::with_site(&start_fresh_origin().await, keys).await
}

fn expect_header_from(range: &str) -> EdgeConfig {
    let proxy_protocol_from = vec![IpRange::parse(range).unwrap()];
    EdgeConfig { proxy_protocol_from, ..EdgeConfig::default() }
}

/// Sends `bytes`, and reads until the connection ends.
async fn exchange(stream: &mut TcpStream, bytes: &str) -> RawResponse {
    stream.write_all(bytes.as_bytes()).await.unwrap();
    let mut text = Vec::new();
    let reset = stream.read_to_end(&mut text).await.is_err();
    RawResponse { text: String::from_utf8(text).unwrap(), reset }
}

async fn send_raw(address: SocketAddr, bytes: &str) -> RawResponse {
    exchange(&mut TcpStream::connect(address).await.unwrap(), bytes).await
}

#[tokio::test]
async fn proxy_header_is_required_from_listed_peers_and_refused_from_others() {
    let rig = start_rig(PURGE_FROM).await;
    let listed = rig.add_edge(expect_header_from("127.0.0.0/8")).await;
    let unlisted = rig.add_edge(expect_header_from("10.0.0.0/8")).await;
    rig.get("/x", "").await;
    until(|| rig.cluster.count_stored() > 0).await;
    for (address, header, status) in [
        (listed, "", 0),
        (listed, "PROXY UNKNOWN\r\n", 403),
        (listed, "PROXY TCP4 192.0.2.8 127.0.0.1 4711 80\r\n", 403),
        (listed, &*HEADER.repeat(2), 400),
        (unlisted, "", 403),
        (unlisted, HEADER, 400),
        (listed, HEADER, 200),
    ] {
        let response = send_raw(address, &format!("{header}{PURGE}")).await;
        assert_eq!(response.status(), status, "{header:?}: {response:?}");
    }
}

#[tokio::test]
async fn incomplete_proxy_header_times_out() {
    let rig = start_rig("").await;
    let address = rig.add_edge(EdgeConfig { head_ms: 50, ..expect_header_from("127.0.0.1") }).await;
    let closed = send_raw(address, "PROXY TCP4 192.");
    let closed = tokio::time::timeout(std::time::Duration::from_secs(30), closed).await;
    assert_eq!(closed.expect("the connection was held").text, "");
}

#[tokio::test]
async fn proxied_address_lasts_through_parking_and_applies_to_http2() {
    let rig = start_rig(PURGE_FROM).await;
    let address = rig.add_edge(EdgeConfig { park_ms: 1, ..expect_header_from("127.0.0.1") }).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(HEADER.as_bytes()).await.unwrap();
    // A miss is served by hyper, and a hit after parking by the fast path.
    for _ in 0..2 {
        stream.write_all(b"GET /x HTTP/1.1\r\nHost: a.test\r\n\r\n").await.unwrap();
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\nx") {
            response.push(stream.read_u8().await.unwrap());
        }
        until(|| rig.cluster.count_stored() > 0).await;
        // Parking is not observable. This timer shares the edge's runtime, and fires after the
        // parking timer.
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    assert_eq!(exchange(&mut stream, PURGE).await.status(), 200);

    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(HEADER.as_bytes()).await.unwrap();
    let shake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (mut client, connection) = shake.await.unwrap();
    rig.tasks.spawn_until_stopped("client", async move { drop(connection.await) });
    let request = Request::builder().method("PURGE").uri("http://a.test/x").body(text(""));
    let response = client.send_request(request.unwrap()).await.unwrap();
    assert_eq!(response.status(), 404, "allowed, and already purged");
}

#[tokio::test]
async fn only_the_address_that_a_trusted_proxy_states_may_purge() {
    // The proxy's own address may purge too, which must not help the clients behind it.
    let from = "purge.from = [\"192.0.2.7\", \"127.0.0.1\"]\n";
    let rig = start_rig(&format!("{TRUST}{from}registries = [\"lab=http://127.0.0.1:1\"]")).await;
    for target in ["/x", "/v2/x?ns=lab"] {
        for (lines, status) in [
            ("", 404),
            ("X-Forwarded-For: 192.0.2.7\r\n", 404),
            ("X-Forwarded-For: 192.0.2.7, 127.0.0.1\r\n", 404),
            // Here 192.0.2.7 is a further proxy.
            ("X-Forwarded-For: 203.0.113.9, 192.0.2.7\r\n", 403),
            // A load balancer has replaced the visitor's address by one of the cluster.
            ("X-Forwarded-For: 127.0.0.1\r\n", 403),
            ("X-Real-IP: 203.0.113.9\r\n", 403),
            ("X-Forwarded-For: 192.0.2.7, 203.0.113.9\r\n", 403),
            ("X-Forwarded-For: 192.0.2.7, unknown\r\n", 403),
        ] {
            let request = format!("PURGE {target} HTTP/1.1\r\nHost: a.test\r\n{lines}\r\n");
            assert_eq!(rig.send(&request).await.status(), status, "{request}");
        }
    }
}

#[tokio::test]
async fn a_forwarded_request_never_has_the_rights_of_its_proxy() {
    let from = "purge.from = [\"127.0.0.0/8\"]\n";
    for (trust, with_scheme) in [("", 404), ("forwarded.trust = [\"127.0.0.0/8\"]", 403)] {
        let rig = start_rig(&format!("{from}{trust}")).await;
        for (lines, status) in [
            ("", 404),
            ("X-Forwarded-For: 203.0.113.9\r\n", 403),
            ("X-Forwarded-For: 127.0.0.1\r\n", 403),
            ("Forwarded: for=203.0.113.9\r\n", 403),
            ("X-Real-IP: 203.0.113.9\r\n", 403),
            ("Via: 1.1 proxy\r\n", 403),
            // Sidecars and plug-ins state a scheme too.
            ("X-Forwarded-Proto: https\r\n", with_scheme),
        ] {
            let request = format!("PURGE /x HTTP/1.1\r\nHost: a.test\r\n{lines}\r\n");
            assert_eq!(rig.send(&request).await.status(), status, "{trust}: {request}");
        }
    }
}

#[tokio::test]
async fn a_proxy_that_adds_no_header_has_no_rights_by_a_wider_range() {
    for (from, trust, status) in [("/8", "/32", 403), ("/32", "/8", 404), ("/32", "/32", 404)] {
        let range = |bits| if bits == "/8" { "127.0.0.0/8" } else { "127.0.0.1" };
        let keys =
            format!("purge.from = [{:?}]\nforwarded.trust = [{:?}]", range(from), range(trust));
        assert_eq!(start_rig(&keys).await.send(PURGE).await.status(), status, "{keys}");
    }
}

#[tokio::test]
async fn combined_log_has_the_trusted_address_and_a_redacted_referer() {
    let rig = start_rig(&format!("{TRUST}rights.credential_parameters = [\"md5\"]")).await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("access.log");
    let Edge { sites, read_path, metrics, .. } = &*rig.edge;
    let opened = AccessLog::open(
        &path,
        AccessFormat::Combined,
        AccessAddresses::Full,
        metrics.access_lines_lost.clone(),
    )
    .await;
    let (log, lines) = opened.unwrap();
    let config = EdgeConfig::default();
    let mut edge = Edge::new(config, sites.clone(), [7; 32], read_path.clone(), metrics.clone());
    edge.access = Some(Arc::new(log));
    let (listener, address) = bind().await;
    rig.tasks.spawn("edge", serve(listener, Arc::new(edge), rig.tasks.clone()));
    rig.tasks.spawn("access-log", lines.write(tokio::sync::watch::channel(0).1));
    let headers = "X-Forwarded-For: 192.0.2.7\r\nUser-Agent: b/1\r\n\
                   Referer: https://a.test/p?md5=hunter2&token=hunter2&v=1\r\n";
    let read = || std::fs::read_to_string(&path).unwrap();
    for (index, (host, client)) in
        [("a.test", "192.0.2.7 "), ("unknown.test", "127.0.0.1 ")].into_iter().enumerate()
    {
        rig.send_to(address, &format!("GET /x HTTP/1.1\r\nHost: {host}\r\n{headers}\r\n")).await;
        until(|| read().matches('\n').count() > index).await;
        let line = read().lines().nth(index).unwrap().to_owned();
        let end = " \"https://a.test/p?md5=*&token=*&v=1\" \"b/1\"";
        assert!(line.starts_with(client) && line.ends_with(end), "{line}");
    }
}

#[tokio::test]
async fn redirect_to_https_keeps_the_clients_own_url() {
    let mirror = "registries = [\"lab.test=http://127.0.0.1:1\"]";
    let same_host = "more_origins = [\"https://a.test\"]";
    for (keys, target) in
        [(mirror, "/v2/lab.test/a/manifests/1"), (same_host, "/x?ns=1"), ("", "/Zürich")]
    {
        let rig = start_rig(&format!("https.redirect = true\n{keys}")).await;
        let location = format!("https://a.test{target}");
        assert_eq!(rig.get(target, "").await.header("location"), Some(&*location));
    }
}

#[tokio::test]
async fn stored_pages_are_redirected_to_https_on_every_path() {
    let rig = start_rig(&format!("{TRUST}https.redirect = true")).await;
    assert_eq!(rig.get("/x?a=%2f", "X-Forwarded-Proto: https\r\n").await.status(), 200);
    until(|| rig.cluster.count_stored() > 0).await;

    // Without `Connection: close`, the fast path sees the request first.
    let mut stream = rig.connect().await;
    stream.write_all(b"GET /x?a=%2f HTTP/1.1\r\nHost: a.test:8080\r\n\r\n").await.unwrap();
    let both = exchange(&mut stream, "GET /y HTTP/1.0\r\nHost: a.test\r\n\r\n").await;
    assert_eq!((both.status(), both.header("location")), (301, Some("https://a.test/x?a=%2f")));

    let request = Request::post("http://a.test/x").body(text("")).unwrap();
    let response = rig.http2().await.send_request(request).await.unwrap();
    assert_eq!(response.status(), 308);
    assert_eq!(response.headers()["location"], "https://a.test/x");
    assert_eq!(rig.get("/.well-known/acme-challenge/abc", "").await.status(), 200);
}

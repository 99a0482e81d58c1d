//! Tests the systems on both sides of a cluster: load balancers that check the nodes' health, and
//! origins that put their own address in responses, need forwarding headers, or verify signed
//! requests.

use std::io::{Read, Write};
use std::net::TcpStream;

use hyper_util::client::legacy::Client as Http2Client;
use hyper_util::rt::TokioExecutor;
use serde_json::json;

use crate::common::{AfterReply, Client, Cluster, ClusterSetup, ScriptedOrigin, turn};

/// The status of a request over HTTP/1.0 without a host.
fn status(edge: &str, path: &str) -> u16 {
    let mut stream = TcpStream::connect(edge.strip_prefix("http://").unwrap()).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap()
}

#[test]
fn the_edge_health_path_matches_readyz() {
    const PATH: &str = "/.well-known/shoal/health";
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = start_echo_origin();
    let cluster = ClusterSetup::new(folder.path(), origin.url())
        .members(1, 1)
        .flags(&["--host", "a.test"])
        .start();
    let statuses =
        |path| (status(cluster.edge_url(0), path), cluster.readiness("node-0").unwrap().0);
    assert_eq!(statuses(PATH), (200, 200));
    let drained = cluster.control("node-0", &["drain", "--timeout", "20s"]);
    assert_eq!(drained.code, Some(0), "{}", drained.errors);
    assert_eq!(statuses(PATH), (503, 503));
    let cancelled = cluster.control("node-0", &["drain", "--cancel"]);
    assert_eq!(cancelled.code, Some(0), "{}", cancelled.errors);
    cluster.until_ready("node-0");
    assert_eq!(statuses(PATH), (200, 200));
    let _node = cluster.restart_with("node-0", "edge", "health_path = \"/up\"");
    assert_eq!(
        (statuses("/up"), statuses(PATH).0),
        ((200, 200), 400),
        "no site serves requests without a host"
    );
    assert!(origin.requests_for(PATH).is_empty() && origin.requests_for("/up").is_empty());
}

/// Starts an origin that echoes the target and the `X-Forwarded-*` headers, and puts its own
/// address in `Content-Location`.
fn start_echo_origin() -> ScriptedOrigin {
    ScriptedOrigin::start(|request, out: &mut TcpStream| {
        let header = |name: &str| {
            let mut lines = request.head.lines().filter_map(|line| line.split_once(": "));
            lines.find(|(found, _)| *found == name).map_or("-", |(_, value)| value).to_owned()
        };
        let body = format!(
            "{} {} {} {}",
            request.target,
            header("x-forwarded-for"),
            header("x-forwarded-proto"),
            header("x-forwarded-host")
        );
        write!(
            out,
            "HTTP/1.1 200 OK\r\nCache-Control: max-age=600\r\nContent-Location: http://{}/x\r\n\
             Content-Length: {}\r\n\r\n{body}",
            header("host"),
            body.len()
        )?;
        Ok(AfterReply::Keep)
    })
}

fn fetch_body_and_location(
    cluster: &Cluster,
    node: usize,
    host: &str,
    target: &str,
) -> (String, String) {
    let reply = Client::for_host(cluster.edge_url(node), host).get(target).unwrap();
    let location = reply.head.header("content-location").to_owned();
    (String::from_utf8(reply.body).unwrap(), location)
}

#[test]
fn raw_targets_are_shared_and_purged_and_locations_use_the_client_host() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = start_echo_origin();
    let hosts = ["--host", "one.test", "--host", "two.test"];
    let cluster =
        ClusterSetup::new(folder.path(), origin.url()).members(1, 2).flags(&hosts).start();
    let target = "/find<`?q={\"a\":\"<b>\"}";
    for (node, host) in [(0, "one.test"), (1, "two.test:81"), (1, "one.test")] {
        let (body, location) = fetch_body_and_location(&cluster, node, host, target);
        assert_eq!((body, location), (format!("{target} - - -"), format!("http://{host}/x")));
    }
    assert_eq!(origin.requests_for(target).len(), 1, "one fetch for all");
    let purged = cluster.control("node-0", &["purge", &format!("http://one.test{target}")]);
    assert_eq!(purged.code, Some(0), "{}", purged.errors);
    fetch_body_and_location(&cluster, 1, "one.test", target);
    assert_eq!(origin.requests_for(target).len(), 2, "it was purged");

    let site = json!({
        "hosts": ["told.test"], "origin": origin.url(), "rewrite_redirects": false,
        "forwarded": { "send": "x-forwarded" },
    });
    cluster.call("node-0", "PUT", "/v1/sites/told", &site);
    let (body, place) = fetch_body_and_location(&cluster, 0, "told.test", "/told");
    assert_eq!((body.as_str(), place), ("/told - http told.test", format!("{}/x", origin.url())));
    let mut edge = Client::for_host(cluster.edge_url(1), "told.test");
    let posted = edge.send("POST", "/told", &[("X-Forwarded-For", "192.0.2.1")], "").unwrap();
    let echoed = String::from_utf8(posted.body).unwrap();
    assert_eq!(echoed, "/told 192.0.2.1, 127.0.0.1 http told.test");
    let early = cluster.control("node-0", &["prefetch", "http://told.test/<early>"]);
    assert_eq!(early.code, Some(0), "{}{}", early.output, early.errors);
    let (body, _) = fetch_body_and_location(&cluster, 1, "told.test", "/<early>");
    // A prefetch encodes the target as browsers do, and all spellings are the same object.
    assert_eq!(body, "/%3Cearly%3E - http told.test");
    assert_eq!(origin.requests_for("/%3Cearly%3E").len(), 1);
    assert_eq!(origin.requests_for("/<early>").len(), 0);
}

/// Sends a request without a body and without `Content-Length` over HTTP/2.
fn send_over_http2(edge: &str, method: &str, target: &str) {
    let request = http::Request::builder().method(method).uri(format!("{edge}{target}"));
    let request = request.body(http_body_util::Empty::<hyper::body::Bytes>::new()).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let sent = runtime.block_on(async {
        let mut client = Http2Client::builder(TokioExecutor::new());
        client.http2_only(true).build_http().request(request).await
    });
    assert_eq!(sent.unwrap().status(), 200, "{method} {target}");
}

#[test]
fn an_empty_request_has_content_length_only_if_the_client_sent_it() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = ScriptedOrigin::start(|_, out: &mut TcpStream| {
        let head = "HTTP/1.1 200 OK\r\nCache-Control: no-store\r\nContent-Length: 0\r\n\r\n";
        out.write_all(head.as_bytes())?;
        Ok(AfterReply::Keep)
    });
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let lengths = |target: &str| -> Vec<String> {
        let asked = origin.requests_for(target).pop().unwrap();
        let lines = asked.head.lines().filter(|line| line.starts_with("content-length"));
        lines.map(str::to_owned).collect()
    };
    for method in ["POST", "PUT", "PATCH", "DELETE", "GET"] {
        for (headers, expected) in
            [(&[("Content-Length", "0")][..], &["content-length: 0"][..]), (&[], &[])]
        {
            let target = format!("/{method}/{}", headers.len());
            let reply = cluster.edge(0).request(method, &target, headers).unwrap();
            assert_eq!(reply.head.status, 200, "{target}");
            assert_eq!(lengths(&target), expected, "{method} with {headers:?}");
        }
    }
    // Over HTTP/2, the end of the stream gives the length, so clients need not send it.
    for (method, expected) in [("POST", &["content-length: 0"][..]), ("DELETE", &[])] {
        let target = format!("/{method}/http2");
        send_over_http2(cluster.edge_url(0), method, &target);
        assert_eq!(lengths(&target), expected, "{method} over HTTP/2");
    }
}

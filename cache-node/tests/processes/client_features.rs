//! Tests client features beyond plain requests: `PURGE`, protocol upgrades, `shoal get` and its
//! explanation, and `shoal status --watch`. Also tests `shoal up` with a different origin on
//! existing data.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

use crate::common::{
    AfterReply, Client, Cluster, ClusterSetup, Process, ScriptedOrigin, run, shoal, turn, until,
};

const PURGE: &str = "purge={ from = [\"127.0.0.1\"], token = true }";
const UPGRADE: &str = "upgrade={ protocols = [\"websocket\"], max = 4, idle_ms = 60000 }";

/// Starts an origin that answers every target with its own name and the number of earlier requests
/// for that target, fresh for ten minutes. After a protocol upgrade, it echoes what it receives.
fn origin(name: &'static str) -> ScriptedOrigin {
    ScriptedOrigin::start(move |request, out: &mut TcpStream| {
        if request.target == "/ws" {
            out.write_all(
                b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\n\
                  Upgrade: websocket\r\n\r\n",
            )?;
            let mut piece = [0; 64];
            while let Ok(count @ 1..) = out.read(&mut piece) {
                out.write_all(&piece[..count])?;
            }
            return Ok(AfterReply::Close);
        }
        let body = format!("{name} {} {}", request.target, request.earlier_requests);
        write!(
            out,
            "HTTP/1.1 200 OK\r\nCache-Control: max-age=600\r\nETag: \"{name}\"\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        )?;
        Ok(AfterReply::Keep)
    })
}

fn body(cluster: &Cluster, node: usize, target: &str) -> String {
    String::from_utf8(cluster.edge(node).get(target).unwrap().body).unwrap()
}

#[test]
fn the_purge_method_reaches_all_nodes_and_get_explains_a_response() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = origin("one");
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 2);
    let cluster = setup.flags(&["--site", PURGE, "--site", UPGRADE]).start();
    for node in [0, 1] {
        assert_eq!(body(&cluster, node, "/a?q"), "one /a?q 0");
    }

    until("the index knows the other holder", Duration::from_secs(20), || {
        let holders = explain(&cluster, "/a?q")["explained"]["holders"].clone();
        (holders[0]["node"] == "node-1").then_some(())
    });
    let explained = explain(&cluster, "/a?q");
    assert_eq!(explained["status"], 200);
    assert_eq!(explained["cache_status"][0]["hit"], true, "{explained}");
    let known = &explained["explained"];
    assert_eq!((&known["site"], &known["target"]), (&"default".into(), &"/a?q".into()));
    assert_eq!(known["key"].as_str().unwrap().len(), 64, "{known}");
    assert_eq!(known["here"]["lifetime_from"], "max-age in cache-control");
    assert_eq!((&known["here"]["fresh"], &known["here"]["purged"]), (&true.into(), &"no".into()));

    let purge = |node: usize, target: &str, headers: &[(&str, &str)]| {
        let reply = cluster.edge(node).request("PURGE", target, headers).unwrap();
        (reply.head.status, String::from_utf8(reply.body).unwrap())
    };
    let (status, purge_body) = purge(1, "/a?q", &[]);
    let report: Value = serde_json::from_str(&purge_body).unwrap();
    assert_eq!((status, &report["purged"]), (200, &true.into()), "{report}");
    assert_eq!((&report["nodes_acknowledged"], &report["nodes_expired"]), (&2.into(), &0.into()));
    for node in [0, 1] {
        assert_eq!(body(&cluster, node, "/a?q"), "one /a?q 1", "after the purge, on node {node}");
    }
    assert_eq!(purge(0, "/a?q", &[("shoal-purge", "soft")]).0, 200);
    assert_eq!(body(&cluster, 1, "/a?q"), "one /a?q 2", "stale: the origin got another request");
    assert_eq!(purge(0, "/nobody-has-it", &[]).0, 404);
    assert_eq!(body(&cluster, 0, "/nobody-has-it"), "one /nobody-has-it 0", "no lease is left");
    assert!(origin.requests_for("/a?q").len() == 3);

    check_tunnel(&cluster);
    let mut unknown_host = Client::for_host(cluster.edge_url(0), "other.test");
    assert_eq!(unknown_host.request("PURGE", "/a?q", &[]).unwrap().head.status, 421);
}

/// Checks an echo tunnel through the edge, and that it closes when the node stops.
fn check_tunnel(cluster: &Cluster) {
    let address = cluster.edge_url(1).strip_prefix("http://").unwrap();
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let request = "GET /ws HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\n\
               Upgrade: websocket\r\nSec-WebSocket-Key: x\r\n\r\n";
    stream.write_all(request.as_bytes()).unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        head.push(byte[0]);
    }
    assert!(head.starts_with(b"HTTP/1.1 101 "), "{}", String::from_utf8_lossy(&head));
    stream.write_all(b"\x81\x02hi").unwrap();
    let mut back = [0; 4];
    stream.read_exact(&mut back).unwrap();
    assert_eq!(&back, b"\x81\x02hi");
    cluster.stop_member("node-1");
    assert_eq!(stream.read(&mut back).unwrap_or(0), 0, "the tunnel outlives its node");
}

fn explain(cluster: &Cluster, target: &str) -> Value {
    let url = format!("{}{target}", cluster.edge_url(0));
    let done = cluster.control("node-0", &["get", "-v", "--json", &url]);
    assert_eq!(done.code, Some(0), "{}{}", done.output, done.errors);
    serde_json::from_str(&done.output).unwrap()
}

#[test]
fn get_writes_the_response_like_curl() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = origin("one");
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let url = |target: &str| format!("{}{target}", cluster.edge_url(0));
    let plain = run(&mut shoal(&["get", &url("/a")]));
    assert_eq!(
        (plain.code, plain.output.as_str(), plain.errors.as_str()),
        (Some(0), "one /a 0", "")
    );
    until("the response is stored", Duration::from_secs(20), || {
        (cluster.metric("node-0", "shoal_store_objects") > 0.0).then_some(())
    });
    let file = folder.path().join("body");
    let path = file.to_str().unwrap();
    let into = run(&mut shoal(&["get", &url("/a"), "-o", path, "-H", "Accept: text/plain"]));
    assert_eq!((into.code, into.output.as_str()), (Some(0), ""));
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "one /a 0");
    let head = run(&mut shoal(&["get", "-I", &url("/a")]));
    assert!(head.output.starts_with("HTTP/1.1 200 OK\r\n"), "{}", head.output);
    // Without a token, `-v` reports only what the response headers show, and explains why.
    let verbose =
        run(&mut shoal(&["get", "-v", "--admin", cluster.admin_url("node-0"), &url("/a")]));
    assert_eq!((verbose.code, verbose.output.as_str()), (Some(0), "one /a 0"));
    assert!(verbose.errors.contains("shoal: hit (memory), fresh for "), "{}", verbose.errors);
    assert!(verbose.errors.contains("details"), "{}", verbose.errors);
    let elsewhere = "http://other.test/a";
    let address = cluster.edge_url(0).strip_prefix("http://").unwrap();
    let failed = run(&mut shoal(&["get", "-f", "--connect-to", address, elsewhere]));
    assert_eq!(failed.code, Some(1), "{}", failed.errors);
    assert!(failed.errors.contains("421") && failed.output.is_empty(), "{}", failed.errors);
    assert_eq!(run(&mut shoal(&["get", "ftp://a/"])).code, Some(64));
}

#[test]
fn up_applies_a_new_origin_to_existing_data_unless_the_site_was_edited() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let one = origin("one");
    let two = origin("two");
    let three = origin("three");
    let start = |origin: &str| ClusterSetup::new(folder.path(), origin).members(1, 1).start();
    let log = || std::fs::read_to_string(folder.path().join("up.log")).unwrap();
    let cluster = start(one.url());
    assert_eq!(body(&cluster, 0, "/a"), "one /a 0");
    assert!(cluster.stop().success());

    let cluster = start(two.url());
    assert!(log().contains("was updated"), "{}", log());
    assert_eq!(body(&cluster, 0, "/b"), "two /b 0");
    let words = ["site", "set", "default", "connect_timeout_ms=2000"];
    assert_eq!(cluster.control("node-0", &words).code, Some(0));
    assert!(cluster.stop().success());

    let cluster = start(three.url());
    let up_log = log();
    assert!(up_log.contains("stays as it was") && up_log.contains("shoal site set"), "{up_log}");
    assert_eq!(body(&cluster, 0, "/c"), "two /c 0");
    assert!(cluster.stop().success());
}

#[test]
fn status_watch_prints_one_json_document_per_line() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = origin("one");
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let admin = cluster.admin_url("super-0");
    let mut command = shoal(&["status", "--watch", "1s", "--json", "--admin", admin]);
    let mut watching = Process::start(&mut command, &folder.path().join("status.log"));
    let mut line_count = 0;
    let lines = watching.lines_until(Duration::from_secs(20), |_| {
        line_count += 1;
        line_count == 2
    });
    let reports = lines.iter().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let reports: Vec<_> = reports.collect();
    for report in &reports {
        assert_eq!(report["members"].as_array().unwrap().len(), 2, "{report}");
    }
    let at = |report: &Value| report["at_ms"].as_u64().unwrap();
    assert!(at(&reports[0]) < at(&reports[1]), "the second report repeats the first: {reports:?}");
}

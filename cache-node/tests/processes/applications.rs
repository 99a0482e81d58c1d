//! Requests as SDKs, lazy snapshotters, players and web applications send them.

use std::io::{self, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use serde_json::json;
use sha2::{Digest, Sha256};

use crate::common::{
    AfterReply, OriginGate, ScriptedOrigin, ScriptedRequest, generate_bytes, share_cluster, until,
};

const DEADLINE: Duration = Duration::from_secs(30);
const FRESH: &str = "Cache-Control: max-age=600";

fn send(out: &mut TcpStream, head: &str, body: &[u8]) -> io::Result<AfterReply> {
    write!(out, "HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n", body.len())?;
    out.write_all(body).map(|()| AfterReply::Keep)
}

fn send_range(
    request: &ScriptedRequest,
    out: &mut TcpStream,
    lines: &str,
    body: &[u8],
) -> io::Result<AfterReply> {
    let Some((first, last)) = request.range else {
        return send(out, &format!("200 OK\r\n{lines}"), body);
    };
    let range = format!("Content-Range: bytes {first}-{last}/{}", body.len());
    send(out, &format!("206 Partial Content\r\n{lines}\r\n{range}"), &body[first..=last])
}

#[test]
fn no_header_by_which_a_store_selects_bytes_is_ignored() {
    let origin = ScriptedOrigin::start(|request, out| {
        let body = if request.target == "/empty" { "" } else { "0123456789" };
        let lines = format!("{FRESH}\r\nx-ms-blob-type: BlockBlob\r\nx-ms-client-request-id: 1");
        send_range(request, out, &lines, body.as_bytes())
    });
    let cluster = share_cluster(1);
    let site = cluster.add_site(origin.url());
    let get = |path, headers: &[_]| site.edge(0).request("GET", path, headers).unwrap();
    for path in ["/blob", "/empty"] {
        until("a hit", DEADLINE, || {
            get(path, &[]).head.header("cache-status").contains("memory").then_some(())
        });
    }
    let range = ("x-ms-range", "bytes=0-2");
    for headers in [&[range][..], &[range, ("range", "bytes=5-6")]] {
        let part = get("/blob", headers);
        assert_eq!((part.head.status, &part.body[..]), (206, &b"012"[..]));
        assert_eq!(part.head.header("x-ms-client-request-id"), "");
    }
    assert_eq!(get("/empty", &[range]).head.status, 416);
    for headers in
        [&[("x-goog-if-generation-match", "7")][..], &[range, ("authorization", "SharedKey a:b")]]
    {
        get("/blob", headers);
        assert!(origin.requests_for("/blob").pop().unwrap().head.contains(headers[0].0));
    }
}

#[test]
fn ranges_with_if_match_are_validated_also_after_a_change() {
    let version = Arc::new(AtomicUsize::new(0));
    let current = Arc::clone(&version);
    let origin = ScriptedOrigin::start(move |request, out| {
        let number = current.load(SeqCst);
        let tag = format!("ETag: \"{number}\"");
        if request.head.contains(&format!("if-none-match: \"{number}\"")) {
            return send(out, &format!("304 Not Modified\r\n{tag}"), &[]);
        }
        send_range(request, out, &tag, &[number as u8; 100])
    });
    let cluster = share_cluster(1);
    let site = cluster.add_site(origin.url());
    for number in [1, 2] {
        version.store(number, SeqCst);
        let tag = format!("\"{number}\"");
        until("a validation", DEADLINE, || {
            let part = site
                .edge(0)
                .request("GET", "/a", &[("range", "bytes=1-2"), ("if-match", &tag)])
                .unwrap();
            assert_eq!(part.body, [number as u8; 2]);
            part.head.header("cache-status").contains("fwd-status=304").then_some(())
        });
    }
}

#[test]
fn a_lazy_pull_gets_the_end_of_a_layer_and_its_fill_goes_on() {
    pull_lazily(false);
}

#[test]
fn a_lazy_pull_uses_the_origin_if_the_ranges_of_its_fill_are_forbidden() {
    pull_lazily(true);
}

fn pull_lazily(forbids_fill_ranges: bool) {
    const LENGTH: usize = 7_000_000;
    let layer = generate_bytes(1, LENGTH);
    let gate = OriginGate::default();
    let digits: Vec<_> = Sha256::digest(&layer).iter().map(|byte| format!("{byte:02x}")).collect();
    let path = format!("/v2/app/blobs/sha256:{}", digits.concat());
    let content = layer.clone();
    let held = gate.clone();
    let origin = ScriptedOrigin::start(move |request, out| {
        if let Some((first, last)) = request.range {
            // Only the fill's ranges begin at a chunk.
            if forbids_fill_ranges && first % (256 * 1024) == 0 {
                return send(out, "403 Forbidden", b"");
            }
            let range = Some((first, last.min(LENGTH - 1)));
            return send_range(&ScriptedRequest { range, ..request.clone() }, out, FRESH, &content);
        }
        write!(out, "HTTP/1.1 200 OK\r\n{FRESH}\r\nContent-Length: {LENGTH}\r\n\r\n")?;
        held.wait();
        out.write_all(&content).map(|()| AfterReply::Keep)
    });
    let cluster = share_cluster(1);
    let site = cluster.add_site_with(origin.url(), json!({ "digests": true }));
    let get = |header| site.edge(0).request("GET", &path, &[header]).unwrap();
    assert_eq!(get(("range", "bytes=6999990-6999999")).body, layer[LENGTH - 10..]);
    let covered = get(("range", "bytes=6000000-6000009,6500000-6500009"));
    if forbids_fill_ranges {
        assert!(covered.body == layer[6_000_000..6_500_010]);
    } else {
        assert!(covered.head.header("content-type").starts_with("multipart/byteranges"));
        for first in [6_000_000, 6_500_000] {
            assert!(covered.body.windows(10).any(|bytes| *bytes == layer[first..first + 10]));
        }
    }
    gate.open();
    let stored = until("the fill ends without a reader", DEADLINE, || {
        Some(get(("cache-control", "only-if-cached"))).filter(|it| it.head.status == 200)
    });
    assert!(stored.body == layer);
}

#[test]
fn viewers_share_the_parts_of_a_growing_segment() {
    let gate = OriginGate::default();
    let held = gate.clone();
    let origin = ScriptedOrigin::start(move |request, out| {
        if let Some((first, last)) = request.range {
            let head =
                format!("206 Partial Content\r\n{FRESH}\r\nContent-Range: bytes {first}-{last}/*");
            return send(out, &head, &b"012345"[first..=last]);
        }
        write!(
            out,
            "HTTP/1.1 200 OK\r\n{FRESH}\r\nTransfer-Encoding: chunked\r\n\r\n6\r\n012345\r\n"
        )?;
        held.wait();
        out.write_all(b"0\r\n\r\n").map(|()| AfterReply::Keep)
    });
    let cluster = share_cluster(3);
    let site = cluster.add_site(origin.url());
    for node in 0..3 {
        until("a shared part", DEADLINE, || {
            let part = site.edge(node).request("GET", "/a.m4s", &[("range", "bytes=2-4")]).unwrap();
            assert_eq!(
                (part.head.header("content-range"), &part.body[..]),
                ("bytes 2-4/*", &b"234"[..])
            );
            (!part.head.header("cache-status").contains("pass")).then_some(())
        });
    }
    let live = [("range", "bytes=2-999999999999")];
    let mut rest = Vec::new();
    let head = site.edge(1).stream("GET", "/a.m4s", &live, &mut |bytes| {
        gate.open();
        rest.extend_from_slice(bytes);
        Ok(())
    });
    assert_eq!(head.unwrap().header("content-range"), "bytes 2-999999999999/*");
    assert_eq!(rest, b"2345");
}

#[test]
fn a_sites_lifetimes_spare_event_streams_and_errors() {
    let origin = ScriptedOrigin::start(|request, out| {
        let status = if request.target == "/late.js" { "404 Not Found" } else { "200 OK" };
        let event = format!("data: {}\n\n", request.earlier_requests);
        send(out, &format!("{status}\r\nContent-Type: text/event-stream"), event.as_bytes())
    });
    let cluster = share_cluster(1);
    let set = json!({ "cache-control": "max-age=9, immutable", "x-team": "a" });
    for key in ["default_s", "forced_s", "min_s"] {
        let site = cluster.add_site_with(
            origin.url(),
            json!({ "ttl": { key: 600 }, "response_headers": { "set": set } }),
        );
        let [first, second, error] =
            ["/events", "/events", "/late.js"].map(|it| site.edge(0).get(it).unwrap());
        assert_ne!(first.body, second.body, "{key}");
        assert_eq!(first.head.header("cache-control"), "max-age=9, immutable");
        assert_eq!(["cache-control", "x-team"].map(|it| error.head.header(it)), ["", "a"]);
    }
}

#[test]
fn a_redirect_has_the_stripped_prefix_once() {
    let origin = ScriptedOrigin::start(|request, out| {
        send(out, &format!("303 See Other\r\nLocation: {}", &request.target[2..]), &[])
    });
    let cluster = share_cluster(1);
    let site = cluster.add_site_with(
        origin.url(),
        json!({ "path": [{ "prefix": "/git/", "strip_prefix": true }] }),
    );
    for (sent, received) in
        [("/git/login", "/git/login"), ("/login", "/git/login"), ("/gitlab", "/git/gitlab")]
    {
        assert_eq!(
            site.edge(0).get(&format!("/git/?{sent}")).unwrap().head.header("location"),
            received
        );
    }
}

#[test]
fn the_first_response_to_another_cache_is_compressed() {
    let origin = ScriptedOrigin::start(|_, out| {
        send(
            out,
            &format!("200 OK\r\n{FRESH}\r\nContent-Type: text/html\r\nETag: W/\"1\""),
            &[b'a'; 5_000],
        )
    });
    let cluster = share_cluster(1);
    let site =
        cluster.add_site_with(origin.url(), json!({ "compress": { "codings": ["br", "gzip"] } }));
    let headers = [("accept-encoding", "br;q=0.1, gzip"), ("cdn-loop", "child")];
    // The wait for a copy is limited, so a busy machine may need another new page.
    let mut pages =
        (0..5).map(|page| site.edge(0).request("GET", &format!("/{page}"), &headers).unwrap());
    let first = pages.find(|it| it.head.header("content-encoding") == "gzip").unwrap();
    assert_eq!(first.head.header("etag"), "W/\"1\"");
}

#[test]
fn azures_304_does_not_turn_a_blob_into_an_error() {
    let origin = ScriptedOrigin::start(|request, out| {
        if request.head.contains("if-none-match") {
            let error = "x-ms-error-code: ConditionNotMet\r\nContent-Type: application/xml";
            return send(out, &format!("304 Not Modified\r\n{error}"), &[]);
        }
        send_range(request, out, "ETag: \"1\"\r\nContent-Type: image/png", b"blob")
    });
    let cluster = share_cluster(1);
    for access in ["shared", "origin"] {
        let keys = json!({ "access": access, "rights": { "remember_s": 0 } });
        let site = cluster.add_site_with(origin.url(), keys);
        let path = format!("/{access}");
        until("a validation", DEADLINE, || {
            let head = site.edge(0).get(&path).unwrap().head;
            assert_eq!(
                ["x-ms-error-code", "content-type"].map(|it| head.header(it)),
                ["", "image/png"]
            );
            origin.requests_for(&path).pop().filter(|it| it.head.contains("if-none-match"))
        });
    }
}

#[test]
fn a_write_to_a_store_invalidates_the_urls_of_its_readers() {
    let origin = ScriptedOrigin::start(|request, out| {
        let store = if request.target.starts_with("/s3") { "amz" } else { "ms" };
        send(out, &format!("200 OK\r\n{FRESH}\r\nx-{store}-request-id: 1"), b"a")
    });
    let cluster = share_cluster(1);
    let site = cluster.add_site(origin.url());
    for (read, method, write, is_kept) in [
        ("/a?v=1", "PUT", "/a?comp=blocklist&v=1", false),
        ("/b", "PUT", "/b?comp=blocklist&timeout=30&sig=a", false),
        ("/s3/a", "POST", "/s3/a?uploadId=7", false),
        ("/s3/b", "PUT", "/s3/b?x-id=PutObject", false),
        ("/s3/c?x-id=GetObject", "DELETE", "/s3/c", false),
        ("/d?sp=r&sig=reader", "PUT", "/d?sp=w&sig=writer", false),
        ("/e?rscd=inline&sig=reader", "DELETE", "/e", false),
        ("/s3/d?X-Amz-Date=1&X-Amz-Signature=a", "PUT", "/s3/d?X-Amz-Signature=b", false),
        ("/f?versionid=1&sig=reader", "PUT", "/f?sig=writer", true),
        ("/c", "PUT", "/c?comp=block", true),
    ] {
        let is_hit = || site.edge(0).get(read).unwrap().head.header("cache-status").contains("hit");
        until("a hit", DEADLINE, || is_hit().then_some(()));
        site.edge(0).request(method, write, &[]).unwrap();
        assert_eq!(is_hit(), is_kept, "{write}");
    }
}

#[test]
fn a_user_gets_a_range_of_its_own_page_beside_a_guests_copy() {
    let origin = ScriptedOrigin::start(|request, out| {
        let name = if request.head.contains("cookie: ") { "ann" } else { "guest" };
        if request.head.contains(&format!("if-none-match: \"{name}\"")) {
            return send(out, &format!("304 Not Modified\r\nETag: \"{name}\""), &[]);
        }
        // The user's request arrives while the guest's is under way.
        std::thread::sleep(Duration::from_millis(100));
        send_range(request, out, &format!("ETag: \"{name}\""), name.as_bytes())
    });
    let cluster = share_cluster(3);
    for page in 0..6 {
        let site = cluster.add_site(origin.url());
        let path = format!("/{page}");
        let mut guest = site.edge(0);
        std::thread::scope(|scope| {
            scope.spawn(|| guest.get(&path).unwrap());
            until("the guest's request", DEADLINE, || origin.requests_for(&path).pop());
            for node in [1, 2] {
                let headers = [("cookie", "session=1"), ("range", "bytes=1-2")];
                let part = site.edge(node).request("GET", &path, &headers).unwrap();
                assert_eq!((part.head.status, &part.body[..]), (206, &b"nn"[..]));
            }
        });
    }
}

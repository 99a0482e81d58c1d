//! Tests an origin that compresses. The cluster stores one copy per encoding that the origin
//! produces, whatever clients accept and whichever node they use.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::common::{AfterReply, ScriptedOrigin, Site, answer, generate_bytes, share_cluster};
use crate::nginx::Nginx;

const NODES: usize = 2;
/// What clients send as `Accept-Encoding`, and whether they can read gzip.
const KINDS: [(Option<&str>, bool); 10] = [
    (None, false),
    (Some("gzip"), true),
    (Some("gzip, deflate"), true),
    (Some("gzip, deflate, br, zstd"), true),
    (Some("br"), false),
    (Some("identity"), false),
    (Some("gzip;q=0, deflate"), false),
    (Some("br;q=1.0, gzip;q=0.8, *;q=0.1"), true),
    (Some("*"), true),
    (Some("identity;q=0, gzip"), true),
];

/// Fetches a page as that kind of client, and checks its encoding and content.
fn read(site: &Site, node: usize, target: &str, (accepted, gzip): (Option<&str>, bool)) {
    let mut headers = vec![("via", "1.1 cdn")];
    headers.extend(accepted.map(|value| ("accept-encoding", value)));
    let reply = site.edge(node).request("GET", target, &headers).unwrap();
    let encoding = reply.head.header("content-encoding");
    assert_eq!(reply.head.header("shoal-selected"), "", "internal headers must not reach clients");
    assert_eq!(reply.head.header("vary"), "Accept-Encoding");
    let body = match encoding {
        "" => reply.body,
        "gzip" if gzip => gunzip(&reply.body),
        _ => panic!("{accepted:?} gets {encoding:?}"),
    };
    assert!(body == TEXT.as_bytes(), "{accepted:?} reads {} other bytes", body.len());
    if gzip && accepted != Some("*") {
        assert_eq!(encoding, "gzip", "{accepted:?}");
    }
}

static TEXT: LazyLock<String> =
    LazyLock::new(|| (0..5_000).map(|n| format!("line {n}\n")).collect());

fn gunzip(packed: &[u8]) -> Vec<u8> {
    let mut gzip = Command::new("gzip");
    let mut gzip = gzip.arg("-dc").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut input = gzip.stdin.take().unwrap();
    let packed = packed.to_vec();
    let written = std::thread::spawn(move || input.write_all(&packed));
    let output = gzip.wait_with_output().unwrap();
    written.join().unwrap().unwrap();
    assert!(output.status.success());
    output.stdout
}

#[test]
fn nginx_gets_one_request_per_encoding() {
    check_encodings("gzip on; gzip_static on; gzip_vary on;");
}

#[test]
fn nginx_needs_no_vary_header() {
    check_encodings("gzip on;");
}

/// curl takes a `416` for the end of a download that it resumes.
#[test]
fn no_range_is_sliced_from_a_page_that_nginx_compresses() {
    let cluster = share_cluster(NODES);
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("page.html"), TEXT.as_bytes()).unwrap();
    let nginx = Nginx::start_with(folder.path(), folder.path(), "gzip on;");
    let site = cluster.add_site(&nginx.url());
    for (node, range) in [(0, "bytes=1000-1999"), (0, "bytes=20000-"), (1, "bytes=1000-1999")] {
        let headers = [("accept-encoding", "gzip"), ("range", range)];
        let reply = site.edge(node).request("GET", "/page.html", &headers).unwrap();
        assert_eq!(reply.head.status, 200, "{range}");
        assert!(gunzip(&reply.body) == TEXT.as_bytes(), "{range}");
    }
}

fn compress(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Like Caddy, this origin slices a range from the plain bytes, and compresses it while it sends it.
#[test]
fn a_range_that_the_origin_compresses_is_passed_on_and_not_stored() {
    let cluster = share_cluster(NODES);
    let read_file =
        |target: &str| TEXT.repeat(if target == "/large" { 9_000_000 / TEXT.len() + 1 } else { 1 });
    let origin = ScriptedOrigin::start(move |request, out| {
        let file = read_file(&request.target);
        let first = request.range.map(|range| range.0);
        let status = first.map_or("200 OK".to_owned(), |first| {
            format!("206 Part\r\ncontent-range: bytes {first}-{}/{}", file.len() - 1, file.len())
        });
        let lines = "cache-control: max-age=600\r\netag: \"1\"\r\ncontent-encoding: gzip";
        let body = compress(&file.as_bytes()[first.unwrap_or(0)..]);
        write!(out, "HTTP/1.1 {status}\r\n{lines}\r\ntransfer-encoding: chunked\r\n\r\n")?;
        write!(out, "{:x}\r\n", body.len())?;
        out.write_all(&body)?;
        out.write_all(b"\r\n0\r\n\r\n").map(|()| AfterReply::Keep)
    });
    let site = cluster.add_site(origin.url());
    for target in ["/small", "/large"] {
        let file = read_file(target);
        for first in [0, 1_000] {
            let range = format!("bytes={first}-");
            let headers = [("accept-encoding", "gzip"), ("range", &range)];
            let reply = site.edge(0).request("GET", target, &headers).unwrap();
            assert_eq!(reply.head.status, 206, "{target} {range}");
            assert!(gunzip(&reply.body) == file.as_bytes()[first..], "{target} {range}");
        }
        for node in [0, 1] {
            let reply = site.edge(node).request("GET", target, &[("accept-encoding", "gzip")]);
            assert!(gunzip(&reply.unwrap().body) == file.as_bytes(), "{target} at node {node}");
        }
        assert_eq!(origin.requests_for(target).len(), 3, "{target}");
    }
}

/// Like Caddy 2.6, this origin sends no `Vary` with a plain response, and one tag for all codings.
#[test]
fn plain_parts_are_completed_with_plain_bytes_for_a_client_with_gzip() {
    let cluster = share_cluster(1);
    let file = generate_bytes(2, 9_000_000);
    let sent = file.clone();
    let origin = ScriptedOrigin::start(move |request, out| {
        let lines = "cache-control: max-age=600\r\netag: \"1\"";
        let Some((first, last)) = request.range else { return answer(request, out, 500, "", b"") };
        let last = last.min(sent.len() - 1);
        let lines = format!("{lines}\r\ncontent-range: bytes {first}-{last}/{}", sent.len());
        if !request.head.contains("gzip") {
            return answer(request, out, 206, &lines, &sent[first..=last]);
        }
        let lines = format!("{lines}\r\ncontent-encoding: gzip");
        answer(request, out, 206, &lines, &compress(&sent[first..=last]))
    });
    let site = cluster.add_site(origin.url());
    let start = site.edge(0).request("GET", "/file", &[("range", "bytes=0-3145727")]).unwrap();
    assert_eq!(start.head.status, 206);
    let whole = site.edge(0).request("GET", "/file", &[("accept-encoding", "gzip")]).unwrap();
    assert!(whole.body == file, "{:?}", whole.head);
}

/// This origin compresses whole responses and sends plain ranges.
#[test]
fn a_download_resumes_if_its_origin_sends_plain_ranges() {
    let cluster = share_cluster(NODES);
    let origin = ScriptedOrigin::start(|request, out| {
        let lines = format!("cache-control: {}\r\nvary: accept-encoding", &request.target[1..]);
        if let Some((first, _)) = request.range {
            let range = format!("content-range: bytes {first}-{}/{}", TEXT.len() - 1, TEXT.len());
            let lines = format!("{lines}\r\netag: \"1\"\r\n{range}");
            return answer(request, out, 206, &lines, &TEXT.as_bytes()[first..]);
        }
        let lines = format!("{lines}\r\netag: W/\"1\"\r\ncontent-encoding: gzip");
        answer(request, out, 200, &lines, &compress(TEXT.as_bytes()))
    });
    let site = cluster.add_site(origin.url());
    for (target, whole_requests) in [("/max-age=600", 1), ("/no-cache", 2)] {
        let get = |node, range: Option<&str>| {
            let mut headers = vec![("accept-encoding", "gzip")];
            headers.extend(range.map(|range| ("range", range)));
            site.edge(node).request("GET", target, &headers).unwrap()
        };
        let assert_resumed = |node| {
            let reply = get(node, Some("bytes=1000-"));
            assert_eq!(reply.head.status, 206, "{target} at node {node}");
            assert!(reply.body == TEXT.as_bytes()[1_000..], "{target} at node {node}");
        };
        for _ in 0..2 {
            assert!(gunzip(&get(0, None).body) == TEXT.as_bytes(), "{target}");
            assert_resumed(0);
        }
        assert_eq!(origin.requests_for(target).len(), whole_requests + 2, "{target}");
        assert_resumed(1);
    }
}

#[test]
fn a_file_that_is_stored_compressed_has_ranges() {
    let cluster = share_cluster(NODES);
    let folder = tempfile::tempdir().unwrap();
    let nginx =
        Nginx::start_with(folder.path(), folder.path(), "add_header Content-Encoding gzip;");
    let site = cluster.add_site(&nginx.url());
    // Only the large file is stored in parts.
    for (name, length) in [("small", 100_000), ("big", 9_000_000)] {
        let file = generate_bytes(1, length);
        fs::write(folder.path().join(name), &file).unwrap();
        for node in [0, 0, 1, 1] {
            let headers = [("accept-encoding", "gzip"), ("range", "bytes=1000-1999")];
            let reply = site.edge(node).request("GET", &format!("/{name}"), &headers).unwrap();
            assert_eq!(reply.head.status, 206, "{name}");
            assert!(reply.body == file[1_000..2_000], "{name}");
        }
        let requests = nginx.count_log_lines(2)[&format!("GET /{name} 206")];
        assert!(requests < 4, "{name}: four ranges cost the origin {requests}");
    }
}

fn check_encodings(compresses: &str) {
    let cluster = share_cluster(NODES);
    let folder = tempfile::tempdir().unwrap();
    let tree = folder.path().join("tree");
    fs::create_dir(&tree).unwrap();
    // Each page is first requested by a different kind of client. Every second page is
    // precompressed.
    for first in 0..KINDS.len() {
        let page = tree.join(format!("{first}.html"));
        fs::write(&page, TEXT.as_bytes()).unwrap();
        if first % 2 == 0 {
            assert!(Command::new("gzip").arg("-k").arg(&page).status().unwrap().success());
        }
    }
    let nginx = Nginx::start_with(folder.path(), &tree, compresses);
    let site = cluster.add_site(&nginx.url());
    for first in 0..KINDS.len() {
        for at in 0..NODES * KINDS.len() {
            let kind = KINDS[(first + at) % KINDS.len()];
            read(&site, at % NODES, &format!("/{first}.html"), kind);
        }
    }
    for (page, times) in nginx.count_log_lines(2 * KINDS.len()) {
        assert_eq!(times, 2, "{page}: once compressed, once plain");
    }
}

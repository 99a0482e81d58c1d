//! Tests an origin that compresses. The cluster stores one copy per encoding that the origin
//! produces, whatever clients accept and whichever node they use.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use crate::common::{Site, share_cluster};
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

//! Tests fills that use several connections, and ranges of content with a digest. The origin holds
//! its whole responses back at a gate, so no test depends on speed.

use std::io::Write;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use serde_json::json;

use crate::common::{
    AfterReply, ClusterSetup, OriginGate, ScriptedOrigin, Site, answer, digest, generate_bytes,
    share_cluster, turn, until,
};
use crate::publication::until_published;

const MIB: usize = 1024 * 1024;
const LENGTH: usize = 9 * MIB + 777;
const UNGATED_BYTES: usize = 300_000;
const FOOTER: Range<usize> = LENGTH - 500..LENGTH;
const DEADLINE: Duration = Duration::from_secs(30);
static FILE: LazyLock<Vec<u8>> = LazyLock::new(|| generate_bytes(0, LENGTH));
static DIGEST: LazyLock<String> = LazyLock::new(|| digest(&FILE));

/// Starts a store that answers ranges with `range_status`. Each response has the header `lines`.
fn start_store(body: Vec<u8>, range_status: u16, lines: &str) -> (ScriptedOrigin, OriginGate) {
    let gate = OriginGate::default();
    let held = gate.clone();
    let lines = format!("cache-control: max-age=600\r\netag: \"1\"\r\n{lines}");
    let store = ScriptedOrigin::start(move |request, out| match (request.range, range_status) {
        _ if request.target.contains("sig=") && request.earlier_requests > 0 => {
            answer(request, out, 403, "", b"")
        }
        (None, _) | (_, 200) => {
            write!(out, "HTTP/1.1 200 OK\r\ncontent-length: {LENGTH}\r\n{lines}\r\n")?;
            out.write_all(&body[..UNGATED_BYTES])?;
            held.wait();
            out.write_all(&body[UNGATED_BYTES..]).map(|()| AfterReply::Keep)
        }
        (Some((first, last)), 206) => {
            let last = last.min(LENGTH - 1);
            let lines = format!("{lines}content-range: bytes {first}-{last}/{LENGTH}");
            answer(request, out, 206, &lines, &body[first..=last])
        }
        (_, status) => answer(request, out, status, "", b""),
    });
    (store, gate)
}

fn name_blob() -> String {
    format!("/v2/app/blobs/{}", *DIGEST)
}

fn read_range(site: &Site, node: usize, target: &str, range: &Range<usize>) -> Option<Vec<u8>> {
    let text = format!("bytes={}-{}", range.start, range.end - 1);
    let reply = site.edge(node).request("GET", target, &[("range", &text)]).ok()?;
    (reply.head.status == 206).then_some(reply.body)
}

#[track_caller]
fn assert_range(site: &Site, node: usize, target: &str, range: Range<usize>) {
    let body = read_range(site, node, target, &range);
    assert!(body.as_deref() == Some(&FILE[range.clone()]), "node {node}, {range:?}");
}

#[test]
fn distant_ranges_at_any_node_join_the_fill_through_single_use_redirects() {
    let cluster = share_cluster(2);
    let (store, gate) = start_store(FILE.clone(), 206, "");
    let host = store.url().replace("127.0.0.1", "localhost");
    let registry = ScriptedOrigin::start(move |request, out| {
        let location = format!("location: {host}/file?sig={}", request.earlier_requests);
        answer(request, out, 307, &format!("cache-control: max-age=600\r\n{location}"), b"")
    });
    let site =
        cluster.add_site_with(registry.url(), json!({ "digests": true, "follow": ["localhost"] }));
    let blob = name_blob();
    assert_range(&site, 0, &blob, FOOTER);
    assert_range(&site, 1, &blob, 5 * MIB + 7..6 * MIB + 7);
    assert_range(&site, 1, &blob, FOOTER);
    gate.open();
    for node in [0, 1] {
        assert!(site.edge(node).get(&blob).unwrap().body == *FILE);
    }
    let mut ranges: Vec<_> = registry.requests_for(&blob).iter().map(|it| it.range).collect();
    assert_eq!(ranges.remove(0), None);
    let mut ranges: Vec<_> = ranges.into_iter().map(Option::unwrap).collect();
    ranges.sort_unstable();
    assert!(ranges.iter().all(|it| it.0 % (MIB / 4) == 0), "a client's own range: {ranges:?}");
    assert!(ranges.windows(2).all(|pair| pair[0].0 < pair[1].0), "{ranges:?}");
}

#[test]
fn ranges_never_add_up_to_a_body_with_a_wrong_digest() {
    let cluster = share_cluster(2);
    for node in [0, 1] {
        let mut wrong = FILE.clone();
        wrong[7 * MIB] ^= 1;
        let (store, gate) = start_store(wrong, 206, "");
        let site = cluster.add_site_with(store.url(), json!({ "digests": true }));
        let blob = name_blob();
        assert_range(&site, 0, &blob, FOOTER);
        assert!(read_range(&site, node, &blob, &(6 * MIB..LENGTH)).is_some());
        let first = format!("bytes=0-{}", 6 * MIB - 1);
        let rest = site.edge(node).stream("GET", &blob, &[("range", &first)], &mut |_| {
            gate.open();
            Ok(())
        });
        assert!(rest.is_err(), "node {node}: {rest:?}");
        // Neither does a range that resumes the download.
        assert_eq!(read_range(&site, node, &blob, &(6 * MIB - 9..6 * MIB)), None, "node {node}");
        let whole = site.edge(node).get(&blob);
        assert!(!whole.is_ok_and(|reply| reply.head.status == 200), "node {node}");
    }
}

#[test]
fn a_download_with_a_wrong_digest_cannot_be_resumed_at_any_node() {
    let cluster = share_cluster(3);
    let wrong = "ab".repeat(32);
    let blob = format!("/v2/app/blobs/sha256:{wrong}");
    let header = format!("x-linked-etag: \"{wrong}\"\r\n");
    let unstored = format!("{header}cache-control: no-store\r\n");
    for access in ["shared", "origin"] {
        for (target, lines) in [("/table", &*header), ("/table", &unstored), (&blob, "")] {
            let (store, gate) = start_store(FILE.clone(), 206, lines);
            gate.open();
            let keys = json!({ "digests": true, "access": access });
            let site = cluster.add_site_with(store.url(), keys);
            assert!(site.edge(0).get(target).is_err(), "{access} {lines}");
            for node in [1, 2, 0] {
                for range in [FOOTER, 0..9] {
                    let resumed = read_range(&site, node, target, &range);
                    assert!(resumed.is_none(), "{access} {lines} node {node} {range:?}");
                }
            }
        }
    }
}

#[test]
fn a_wrong_upload_does_not_block_the_right_file_at_another_path() {
    let cluster = share_cluster(1);
    let lines = format!("cache-control: private\r\ndocker-content-digest: {}", *DIGEST);
    let origin = ScriptedOrigin::start(move |request, out| {
        if request.target == "/upload" {
            return answer(request, out, 200, &lines, b"something else");
        }
        let lines = format!("{lines}\r\ncontent-range: bytes 0-8/{LENGTH}");
        answer(request, out, 206, &lines, &FILE[..9])
    });
    let site = cluster.add_site_with(origin.url(), json!({ "digests": true }));
    assert!(!site.edge(0).get("/upload").is_ok_and(|reply| reply.head.status == 200));
    assert_range(&site, 0, "/release", 0..9);
}

#[test]
fn a_range_of_all_bytes_is_verified_although_it_is_not_stored() {
    let cluster = share_cluster(1);
    for (digest, is_right) in [(&DIGEST["sha256:".len()..], true), (&"ab".repeat(32), false)] {
        let lines = format!("x-linked-etag: \"{digest}\"\r\ncache-control: no-store\r\n");
        let (store, _) = start_store(FILE.clone(), 206, &lines);
        let site = cluster.add_site_with(store.url(), json!({ "digests": true }));
        assert_eq!(read_range(&site, 0, "/table", &(0..LENGTH)).is_some(), is_right);
    }
}

#[test]
fn ranges_are_served_again_once_the_origin_sends_the_right_file() {
    let cluster = share_cluster(2);
    let lines = format!("cache-control: max-age=600\r\ndocker-content-digest: {}", *DIGEST);
    let origin = ScriptedOrigin::start(move |request, out| match request.range {
        Some((first, last)) => {
            let last = last.min(LENGTH - 1);
            let lines = format!("{lines}\r\ncontent-range: bytes {first}-{last}/{LENGTH}");
            answer(request, out, 206, &lines, &FILE[first..=last])
        }
        None if request.earlier_requests == 0 => {
            answer(request, out, 200, &lines, &vec![0; LENGTH])
        }
        None => answer(request, out, 200, &lines, &FILE),
    });
    let site = cluster.add_site_with(origin.url(), json!({ "digests": true }));
    assert!(site.edge(0).get("/table").is_err());
    for node in [1, 0] {
        assert_range(&site, node, "/table", FOOTER);
    }
    assert_eq!(origin.requests_for("/table").iter().filter(|it| it.range.is_none()).count(), 2);
}

#[test]
fn a_fill_continues_if_its_origin_ignores_or_refuses_ranges() {
    let cluster = share_cluster(1);
    for status in [200, 416, 429] {
        let (store, gate) = start_store(FILE.clone(), status, "");
        let site = cluster.add_site_with(store.url(), json!({ "digests": true }));
        let blob = name_blob();
        std::thread::scope(|scope| {
            scope.spawn(|| assert_range(&site, 0, &blob, FOOTER));
            until("a range request", DEADLINE, || (store.requests() > 1).then_some(()));
            gate.open();
        });
        assert!(site.edge(0).get(&blob).unwrap().body == *FILE, "{status}");
        let requests = store.requests_for(&blob);
        assert_eq!(requests.iter().filter(|it| it.range.is_none()).count(), 1, "{status}");
        assert!(status == 429 || requests.len() == 2, "{status}: {requests:?}");
    }
}

#[test]
fn a_footer_does_not_fetch_its_file_but_larger_ranges_do() {
    let cluster = share_cluster(1);
    let lines = format!("x-linked-etag: \"{}\"\r\n", DIGEST.trim_start_matches("sha256:"));
    let (store, gate) = start_store(FILE.clone(), 206, &format!("{lines}accept-ranges: none\r\n"));
    gate.open();
    let site = cluster.add_site_with(store.url(), json!({ "digests": true }));
    let list_starts = || -> Vec<_> {
        store.requests_for("/table").iter().map(|it| it.range.map(|range| range.0)).collect()
    };
    for range in [FOOTER, 8 * MIB..8 * MIB + 65_536, 0..4 * MIB, 4 * MIB..LENGTH] {
        assert_range(&site, 0, "/table", range);
    }
    assert_eq!(list_starts(), [Some(FOOTER.start), Some(8 * MIB), None]);
}

#[test]
fn cache_status_names_the_source_of_the_parts() {
    let cluster = share_cluster(3);
    let (store, _) = start_store(FILE.clone(), 206, "");
    let site = cluster.add_site(store.url());
    assert_range(&site, 0, "/film", 0..100);
    until_published(&cluster, &site.url("/film"), 2, 3);
    // One of these nodes gets the outline from a peer.
    for node in [1, 2] {
        let range = format!("bytes={0}-{0}", node * MIB);
        let head = site.edge(node).request("GET", "/film", &[("range", &range)]).unwrap().head;
        assert!(head.header("cache-status").contains("detail=origin"), "{head:?}");
    }
}

#[test]
fn a_wrong_file_that_is_larger_than_the_store_cannot_be_resumed() {
    let _turn = turn();
    let file = generate_bytes(0, 17 * MIB);
    let origin = ScriptedOrigin::start(move |request, out| {
        let digest = if request.target == "/table" { "ab" } else { "cd" }.repeat(32);
        let lines = format!("cache-control: max-age=600\r\nx-linked-etag: \"{digest}\"");
        if request.range.is_none() {
            return answer(request, out, 200, &lines, &file);
        }
        let lines = format!("{lines}\r\ncontent-range: bytes 5-9/{}", file.len());
        answer(request, out, 206, &lines, &file[5..10])
    });
    let folder = tempfile::tempdir().unwrap();
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 2);
    let cluster = setup.flags(&["--store-budget", "16MiB"]).start();
    let site = cluster.add_site_with(origin.url(), json!({ "digests": true }));
    assert!(site.edge(0).get("/table").is_err());
    for node in [0, 1] {
        assert_eq!(read_range(&site, node, "/table", &(5..10)), None, "node {node}");
        assert!(read_range(&site, node, "/other", &(5..10)).is_some(), "node {node}");
    }
}

#[test]
fn a_node_that_copies_a_split_fill_serves_it_after_its_client_has_left() {
    const PIECE_BYTES: usize = 16 * 1024;
    /// At two pieces per second. Other nodes begin to copy a slow fill after ten seconds.
    const SLOW_PIECES: usize = 24;
    let cluster = share_cluster(2);
    let is_slow = Arc::new(AtomicBool::new(true));
    let sent = Arc::new(AtomicUsize::new(0));
    let slows = Arc::clone(&is_slow);
    let counted = Arc::clone(&sent);
    let registry = ScriptedOrigin::start(move |request, out| {
        let (first, last) = request.range.unwrap_or((0, LENGTH));
        let last = last.min(LENGTH - 1);
        let status = match request.range {
            Some(_) => format!("206 Part\r\ncontent-range: bytes {first}-{last}/{LENGTH}"),
            None => "200 OK".to_owned(),
        };
        let lines = format!("cache-control: max-age=600\r\ncontent-length: {}", last + 1 - first);
        write!(out, "HTTP/1.1 {status}\r\n{lines}\r\n\r\n")?;
        for piece in FILE[first..=last].chunks(PIECE_BYTES) {
            out.write_all(piece)?;
            counted.fetch_add(piece.len(), Ordering::Relaxed);
            let pause_ms = if slows.load(Ordering::Relaxed) { 500 } else { 5 };
            std::thread::sleep(Duration::from_millis(pause_ms));
        }
        Ok(AfterReply::Keep)
    });
    let site = cluster.add_site_with(registry.url(), json!({ "digests": true }));
    let blob = name_blob();
    let mut received = 0;
    let cancelled = site.edge(0).stream("GET", &blob, &[], &mut |piece| {
        received += piece.len();
        let stays = received < SLOW_PIECES * PIECE_BYTES;
        if stays { Ok(()) } else { Err(std::io::Error::other("cancelled")) }
    });
    assert!(cancelled.is_err() && registry.requests() > 1, "{} requests", registry.requests());
    // Sleep, because no event shows that the fill has paused.
    std::thread::sleep(Duration::from_millis(1_500));
    is_slow.store(false, Ordering::Relaxed);
    for node in [1, 0] {
        assert!(site.edge(node).get(&blob).unwrap().body == *FILE, "node {node}");
    }
    assert_eq!(registry.requests_for(&blob).iter().filter(|it| it.range.is_none()).count(), 1);
    let sent = sent.load(Ordering::Relaxed);
    assert!(sent < LENGTH + LENGTH / 4, "{sent} bytes of {LENGTH}");
}

#[test]
fn the_ranges_of_a_download_have_one_version_although_the_file_is_replaced() {
    let cluster = share_cluster(1);
    let gate = OriginGate::default();
    let held = gate.clone();
    let origin = ScriptedOrigin::start(move |request, out| {
        if request.earlier_requests > 0 {
            return answer(request, out, 200, "cache-control: max-age=600\r\netag: \"2\"", b"new");
        }
        let lines = "cache-control: max-age=600\r\netag: \"1\"";
        write!(out, "HTTP/1.1 200 OK\r\ncontent-length: {LENGTH}\r\n{lines}\r\n\r\n")?;
        out.write_all(&FILE[..UNGATED_BYTES])?;
        held.wait();
        out.write_all(&FILE[UNGATED_BYTES..]).map(|()| AfterReply::Keep)
    });
    let site = cluster.add_site(origin.url());
    std::thread::scope(|scope| {
        scope.spawn(|| assert!(site.edge(0).get("/file").unwrap().body == *FILE));
        until("the download", DEADLINE, || (origin.requests() > 0).then_some(()));
        scope.spawn(|| assert_range(&site, 0, "/file", FOOTER));
        until("a range request", DEADLINE, || (origin.requests() > 1).then_some(()));
        // No event shows that the fill has decided to let the reader wait.
        std::thread::sleep(Duration::from_millis(500));
        gate.open();
    });
}

#[test]
fn a_private_range_behind_a_redirect_is_fetched_once() {
    let cluster = share_cluster(1);
    let (store, gate) = start_store(FILE.clone(), 206, "");
    gate.open();
    let location = format!("location: {}/file", store.url().replace("127.0.0.1", "localhost"));
    let origin = ScriptedOrigin::start(move |request, out| {
        answer(request, out, 302, &format!("cache-control: max-age=600\r\n{location}"), b"")
    });
    let site =
        cluster.add_site_with(origin.url(), json!({ "access": "origin", "follow": ["localhost"] }));
    for _ in 0..2 {
        assert_range(&site, 0, "/film", MIB..5 * MIB);
    }
    let ranges = store.requests_for("/file").into_iter().map(|it| it.range);
    let transfers: Vec<_> = ranges.filter(|range| *range != Some((0, 0))).collect();
    assert_eq!(transfers, [Some((MIB, 5 * MIB - 1))]);
}

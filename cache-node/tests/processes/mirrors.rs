//! Tests that a mirror never keeps containerd waiting for long: when the registry does not respond,
//! when it stalls in the middle of a layer, and when the filling node dies.

#![expect(clippy::disallowed_methods, reason = "measures how long real clients wait")]

use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::common::{
    AfterReply, Client, Cluster, ClusterSetup, ScriptedOrigin, ScriptedRequest, until, wide_turn,
};
use crate::redirects::set_site;

const HOST: &str = "images.test";
const LENGTH: usize = 3_000_000;
/// The longest waits of a client, with a margin for a busy machine: for a response head, for a
/// stalled body, and for either once the registry has already timed out.
const HEAD_WAIT_MAX: Duration = Duration::from_secs(8);
const BODY_WAIT_MAX: Duration = Duration::from_secs(14);
const REPEAT_WAIT_MAX: Duration = Duration::from_secs(3);
/// Longer than every test.
const FOREVER: Duration = Duration::from_secs(120);

fn content() -> Vec<u8> {
    crate::common::generate_bytes(0, LENGTH)
}

/// The name of the image selects the registry's behaviour.
fn answer(
    request: &ScriptedRequest,
    out: &mut TcpStream,
    whole: &[u8],
) -> std::io::Result<AfterReply> {
    let is = |name: &str| request.target.contains(name);
    if is("/silent/") || (is("/dead/") && request.range.is_some()) {
        thread::sleep(FOREVER);
    }
    let (body, status) = match request.range {
        Some((first, last)) => {
            let last = last.min(LENGTH - 1);
            let range = format!("Content-Range: bytes {first}-{last}/{LENGTH}");
            (&whole[first..=last], format!("206 Partial Content\r\n{range}"))
        }
        None => (whole, "200 OK".to_owned()),
    };
    write!(
        out,
        "HTTP/1.1 {status}\r\nCache-Control: max-age=600\r\nETag: \"1\"\r\nContent-Length: {}\r\n\r\n",
        body.len()
    )?;
    for (number, piece) in body.chunks(LENGTH / 60).enumerate() {
        if number == 30 && request.range.is_none() && (is("/stalls/") || is("/dead/")) {
            thread::sleep(FOREVER);
        }
        // The second half takes 15 s, so the first fill still runs when its node is killed.
        if number >= 30 && is("/slow/") && request.earlier_requests == 0 {
            thread::sleep(Duration::from_millis(500));
        }
        out.write_all(piece)?;
    }
    Ok(AfterReply::Keep)
}

#[test]
fn containerd_never_waits_long_for_a_mirror() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let whole = content();
    let served = whole.clone();
    let [other, registry] = [whole.clone(), served]
        .map(|whole| ScriptedOrigin::start(move |asked, out| answer(asked, out, &whole)));
    let cluster = ClusterSetup::new(folder.path(), other.url())
        .members(1, 2)
        .flags(&["--host", "a.test"])
        .start();
    let registries = [
        format!("silent.test={}", registry.url()),
        format!("stalls.test={}", registry.url()),
        format!("dead.test={}", registry.url()),
        format!("slow.test={}", registry.url()),
    ];
    let site = json!({
        "name": "images", "hosts": [HOST], "origin": other.url(), "registries": registries,
    });
    set_site(&cluster, folder.path(), &site);
    let get = |node: usize, name: &str, layer: &str, headers: &[(&str, &str)]| {
        let target = format!("/v2/{name}/blobs/{layer}?ns={name}.test");
        let start = Instant::now();
        let mut edge = Client::for_host(cluster.edge_url(node), HOST);
        (edge.request("GET", &target, headers), start.elapsed())
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            let (reply, took) = get(0, "silent", "1", &[]);
            assert!(reply.unwrap().head.status == 504 && took < HEAD_WAIT_MAX, "{took:?}");
            for layer in ["1", "2"] {
                let (reply, took) = get(0, "silent", layer, &[]);
                assert!(reply.unwrap().head.status == 504 && took < REPEAT_WAIT_MAX, "{took:?}");
            }
        });
        scope.spawn(|| {
            let (reply, took) = get(0, "stalls", "1", &[]);
            assert!(
                reply.unwrap().body == whole && took < BODY_WAIT_MAX,
                "continued by Shoal: {took:?}"
            );
        });
        scope.spawn(|| {
            let (truncated, took) = get(0, "dead", "1", &[]);
            assert!(truncated.is_err() && took < BODY_WAIT_MAX, "{took:?}");
            // containerd resumes at the mirror first, and goes to the registry only after an error.
            let (reply, took) = get(0, "dead", "1", &[("range", "bytes=1500000-")]);
            assert!(reply.unwrap().head.status == 504 && took < REPEAT_WAIT_MAX, "{took:?}");
        });
    });
    let (reply, took) = get(0, "stalls", "1", &[]);
    assert!(reply.unwrap().body == whole && took < REPEAT_WAIT_MAX, "it is stored: {took:?}");
    assert_follower_outlives_filler(&cluster, &whole);
}

/// Kills `node-0` while it fills a layer that a client of `node-1` is receiving too.
fn assert_follower_outlives_filler(cluster: &Cluster, whole: &[u8]) {
    let begun = [AtomicBool::new(false), AtomicBool::new(false)];
    let download = |node: usize| {
        let start = Instant::now();
        let mut body = Vec::new();
        let mut edge = Client::for_host(cluster.edge_url(node), HOST);
        let head = edge.stream("GET", "/v2/slow/blobs/1?ns=slow.test", &[], &mut |piece| {
            begun[node].store(true, Ordering::Relaxed);
            body.extend_from_slice(piece);
            Ok(())
        });
        (head.map(|_| body), start.elapsed())
    };
    thread::scope(|scope| {
        let [filler, follower] = [0, 1].map(|node: usize| {
            let running = scope.spawn(move || download(node));
            let has_begun = || begun[node].load(Ordering::Relaxed).then_some(());
            until("the first bytes", BODY_WAIT_MAX, has_begun);
            running
        });
        cluster.kill("node-0");
        assert!(filler.join().unwrap().0.is_err());
        let (body, took) = follower.join().unwrap();
        assert!(body.unwrap() == whole && took < BODY_WAIT_MAX, "{took:?}");
    });
}

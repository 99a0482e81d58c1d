//! Ollama's requests, and a registry that answers like Ollama's own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::json;

use crate::common::{ScriptedOrigin, Site, answer, digest, share_cluster, until};
use crate::names::run_for;

const DEADLINE: Duration = Duration::from_secs(60);
const NAME: &str = "ollama:tiny:1b";
const TAG: &str = "/v2/library/tiny/manifests/1b";
const BLOBS: &str = "/v2/library/tiny/blobs/";
const WEIGHTS: &[u8] = b"the weights";

/// Its manifest has no validator, and is not available by its digest.
fn start_registry(is_down: Arc<AtomicBool>) -> ScriptedOrigin {
    let layer = json!({ "digest": digest(WEIGHTS), "size": WEIGHTS.len() });
    let manifest = json!({ "layers": [layer] }).to_string();
    ScriptedOrigin::start(move |request, out| {
        match request.target.replace("/twin/", "/tiny/").as_str() {
            _ if is_down.load(Ordering::Relaxed) => answer(request, out, 503, "", b""),
            TAG => answer(request, out, 200, "content-type: text/plain\r\n", manifest.as_bytes()),
            "/store" => answer(request, out, 200, "etag: \"1\"\r\n", WEIGHTS),
            target if !target.starts_with(BLOBS) => answer(request, out, 500, "", b""),
            _ if request.head.starts_with("head ") => answer(request, out, 200, "", WEIGHTS),
            _ => answer(request, out, 307, "location: /store\r\n", b""),
        }
    })
}

/// Pulls the model as Ollama does; `None` if it would fail.
fn pull(site: &Site, node: usize) -> Option<()> {
    let headers = [("user-agent", "ollama/0.24.0 (amd64 linux)"), ("accept-encoding", "gzip")];
    let send = |method: &str, target: &str| {
        site.edge(node).request(method, target, &headers).ok().filter(|it| it.head.status == 200)
    };
    let blob = format!("{BLOBS}{}", digest(WEIGHTS));
    send("GET", TAG)?;
    assert_eq!(send("HEAD", &blob)?.head.header("content-length"), "11");
    let found = send("GET", &blob)?;
    let location = format!("{BLOBS}{}", found.head.header("location").strip_prefix("./")?);
    let part = site.edge(node).request("GET", &location, &[("range", "bytes=0-10")]).ok()?;
    (part.body == WEIGHTS).then_some(())
}

#[test]
fn ollama_pulls_on_misses_hits_and_through_a_second_node() {
    let cluster = share_cluster(2);
    // Only shared content takes the fast paths.
    for (preset, access) in [("ollama", "origin"), ("registry", "origin"), ("ollama", "shared")] {
        let registry = start_registry(Arc::default());
        let keys = json!({
            "preset": preset, "access": access, "registries": [], "follow": ["cdn.test"],
            "rights": { "unreachable": "refuse" },
        });
        let site = cluster.add_site_with(registry.url(), keys);
        for node in [0, 0, 0, 1, 1] {
            assert!(pull(&site, node).is_some(), "{preset}, {access}, node {node}");
        }
        let other = site.edge(0).get(&format!("{BLOBS}{}", digest(WEIGHTS))).unwrap();
        assert_eq!(other.head.header("location"), "", "only Ollama gets it");
        assert_eq!(registry.requests_for("/store").len(), 1, "{preset}, {access}");
    }
}

#[test]
fn a_model_outlasts_its_registry_until_it_is_purged_by_name() {
    let cluster = share_cluster(2);
    for (command, recorded_s) in [("pull", 600), ("prefetch", 600), ("pin", 0)] {
        let is_down = Arc::new(AtomicBool::new(false));
        let registry = start_registry(Arc::clone(&is_down));
        let keys = json!({
            "preset": "ollama", "follow": ["cdn.test"], "rights": { "remember_s": 0 },
            "ttl": { "stale_if_error_s": recorded_s },
        });
        let site = cluster.add_site_with(registry.url(), keys);
        match command {
            "pull" => pull(&site, 0).unwrap(),
            _ => drop(run_for(&cluster, &site, &[command, NAME]).unwrap()),
        }
        is_down.store(true, Ordering::Relaxed);
        until(command, DEADLINE, || pull(&site, 1));

        run_for(&cluster, &site, &["purge", NAME]).unwrap();
        for target in [TAG.to_owned(), format!("{BLOBS}{}", digest(WEIGHTS))] {
            assert_eq!(site.edge(1).get(&target).unwrap().head.status, 503, "{command}: {target}");
        }
    }
    assert_eq!(cluster.control("node-0", &["unpin", NAME]).code, Some(0));
}

#[test]
fn a_prefetch_after_a_purge_of_shared_blobs_prepares_for_an_outage() {
    let cluster = share_cluster(2);
    let is_down = Arc::new(AtomicBool::new(false));
    let registry = start_registry(Arc::clone(&is_down));
    let site = cluster
        .add_site_with(registry.url(), json!({ "preset": "ollama", "follow": ["cdn.test"] }));
    let other = "ollama:twin:1b";
    for command in [["prefetch", NAME], ["purge", other], ["prefetch", other], ["prefetch", NAME]] {
        run_for(&cluster, &site, &command).unwrap();
    }
    is_down.store(true, Ordering::Relaxed);
    // Another identity has no remembered permission.
    let blob = format!("{BLOBS}{}", digest(WEIGHTS));
    let token = [("authorization", "Bearer new")];
    until("the blob", DEADLINE, || {
        site.edge(1).request("GET", &blob, &token).ok().filter(|it| it.body == WEIGHTS)
    });
}

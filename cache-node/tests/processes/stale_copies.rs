//! Tests stale objects that are on other nodes than the one that a client asks.

use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;

use crate::common::{
    Cluster, ClusterSetup, Process, Reply, ScriptedOrigin, Site, answer, generate_bytes,
    share_cluster, until, wide_turn,
};

const LIFETIME_S: u64 = 2;
const OBJECTS: usize = 24;

struct StaleFixture {
    cluster: Cluster,
    /// The status of the origin's responses.
    status: Arc<AtomicU16>,
    _folder: TempDir,
}

impl StaleFixture {
    /// Starts three nodes, and an origin that adds `directive` to its `Cache-Control`.
    fn start(directive: &'static str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let status = Arc::new(AtomicU16::new(200));
        let current = Arc::clone(&status);
        let origin = ScriptedOrigin::start(move |request, out| {
            let lines = format!("Cache-Control: max-age={LIFETIME_S}, {directive}\r\nETag: \"1\"");
            match current.load(Ordering::Relaxed) {
                200 if request.header("if-none-match").is_empty() => {
                    answer(request, out, 200, &lines, b"content")
                }
                200 => answer(request, out, 304, &lines, b""),
                other => answer(request, out, other, "", b""),
            }
        });
        let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 3).start();
        Self { cluster, status, _folder: folder }
    }

    fn read(&self, node: usize, object: usize) -> Reply {
        self.cluster.edge(node).get(&format!("/{object}")).unwrap()
    }

    /// Reads all objects through node 0.
    fn store_all(&self) {
        (0..OBJECTS).for_each(|object| assert_eq!(self.read(0, object).head.status, 200));
    }

    fn drain_node_2(&self, flags: &[&str]) {
        let finished = self.cluster.control("node-2", &[&["drain"], flags].concat());
        assert_eq!(finished.code, Some(0), "{}", finished.errors);
    }
}

fn wait_until_stale() {
    std::thread::sleep(Duration::from_secs(LIFETIME_S + 1));
}

#[test]
fn a_new_owner_validates_and_serves_the_stale_copies_of_other_nodes() {
    let _turn = wide_turn();
    let fixture = StaleFixture::start("stale-if-error=600");
    fixture.drain_node_2(&[]);
    fixture.store_all();
    fixture.drain_node_2(&["--cancel"]);
    wait_until_stale();
    for object in 0..OBJECTS / 2 {
        let reply = fixture.read(2, object);
        assert!(reply.head.header("cache-status").contains("fwd-status=304"), "{:?}", reply.head);
    }
    fixture.status.store(503, Ordering::Relaxed);
    for object in OBJECTS / 2..OBJECTS {
        assert_eq!(fixture.read(2, object).body, b"content");
    }
}

#[test]
fn a_refusal_closes_the_copies_that_other_nodes_would_serve_while_they_validate() {
    let _turn = wide_turn();
    let fixture = StaleFixture::start("stale-while-revalidate=600");
    fixture.store_all();
    wait_until_stale();
    fixture.status.store(403, Ordering::Relaxed);
    for object in 0..OBJECTS {
        until("node 0 has seen the refusal", Duration::from_secs(30), || {
            (fixture.read(0, object).head.status == 403).then_some(())
        });
    }
    // A response waits only a second for the removal on other nodes.
    std::thread::sleep(Duration::from_secs(2));
    for (node, object) in (0..OBJECTS).flat_map(|object| [(1, object), (2, object)]) {
        assert_eq!(fixture.read(node, object).head.status, 403, "/{object} at node {node}");
    }
}

/// Starts three nodes that keep one copy, and an origin whose bodies and lifetime `version` selects.
fn start_with_versions(folder: &TempDir) -> (Cluster, Site, [Process; 3], Arc<AtomicU16>) {
    let version = Arc::new(AtomicU16::new(0));
    let current = Arc::clone(&version);
    let origin = ScriptedOrigin::start(move |request, out| {
        let (age, body) = match current.load(Ordering::Relaxed) {
            0 => (LIFETIME_S, "A"),
            1 => (LIFETIME_S, "B"),
            2 => (600, "A"),
            3 => (600, "B"),
            _ => return answer(request, out, 503, "", b""),
        };
        let lines = format!("Cache-Control: max-age={age}\r\nETag: \"{body}\"");
        answer(request, out, 200, &lines, body.as_bytes())
    });
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 3).start();
    let nodes =
        ["node-0", "node-1", "node-2"].map(|it| cluster.restart_with(it, "cluster", "copies = 1"));
    let site = cluster.add_site_with(origin.url(), json!({ "ttl": { "stale_if_error_s": 600 } }));
    (cluster, site, nodes, version)
}

fn read_all(site: &Site, node: usize) -> String {
    let read = |object| site.edge(node).get(&format!("/{object}")).unwrap().body;
    String::from_utf8((0..OBJECTS).flat_map(read).collect()).unwrap()
}

#[test]
fn peers_find_a_version_that_the_origin_has_restored() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let (_cluster, site, _nodes, version) = start_with_versions(&folder);
    for (number, node) in [0, 1, 0].into_iter().enumerate() {
        version.store(number as u16, Ordering::Relaxed);
        read_all(&site, node);
        wait_until_stale();
    }
    version.store(4, Ordering::Relaxed);
    until("node 2 serves the restored version", Duration::from_secs(20), || {
        (read_all(&site, 2) == "A".repeat(OBJECTS)).then_some(())
    });
}

#[test]
fn a_drain_hands_off_a_stale_copy_whose_successor_was_just_lost() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let (cluster, site, [_first, second, _third], version) = start_with_versions(&folder);
    for (number, node) in [(0, 0), (3, 1)] {
        version.store(number, Ordering::Relaxed);
        read_all(&site, node);
        wait_until_stale();
    }
    drop(second);
    let finished = cluster.control("node-0", &["drain", "--timeout", "60s"]);
    assert_eq!(finished.code, Some(0), "{}", finished.errors);
    assert_eq!(cluster.metric("node-2", "shoal_store_objects"), OBJECTS as f64);
}

#[test]
fn every_node_bridges_an_outage_after_a_soft_purge_and_validates_afterwards() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let (cluster, site, _nodes, version) = start_with_versions(&folder);
    version.store(2, Ordering::Relaxed);
    let old = read_all(&site, 0);
    // A busy node publishes its objects late, and the index refuses those that a purge covers.
    until("the index lists all objects", Duration::from_secs(30), || {
        (cluster.metric("super-0", "shoal_index_heads") >= OBJECTS as f64).then_some(())
    });
    let purged = cluster.control("node-0", &["purge", "--site", site.name(), "--soft", "--yes"]);
    assert_eq!(purged.code, Some(0), "{}", purged.errors);
    version.store(4, Ordering::Relaxed);
    until("node 2 serves the stale copies", Duration::from_secs(20), || {
        (read_all(&site, 2) == old).then_some(())
    });
    version.store(3, Ordering::Relaxed);
    until("node 2 serves the new version", Duration::from_secs(60), || {
        (read_all(&site, 2) == "B".repeat(OBJECTS)).then_some(())
    });
}

#[test]
fn a_304_about_another_version_costs_one_more_request() {
    let cluster = share_cluster(2);
    // Like MinIO, which answers by the date although the tag has changed.
    let origin = ScriptedOrigin::start(|request, out| {
        let (age, tag) = if request.earlier_requests == 0 { (LIFETIME_S, "A") } else { (600, "B") };
        let lines = format!("Cache-Control: max-age={age}\r\nETag: \"{tag}\"");
        if request.header("if-none-match").is_empty() {
            answer(request, out, 200, &lines, tag.as_bytes())
        } else {
            answer(request, out, 304, &lines, b"")
        }
    });
    let site = cluster.add_site(origin.url());
    assert_eq!(site.edge(0).get("/file").unwrap().body, b"A");
    wait_until_stale();
    assert_eq!(site.edge(0).get("/file").unwrap().body, b"B");
    assert_eq!(origin.requests(), 3);
}

#[test]
fn a_nodes_first_request_in_an_outage_finds_the_second_variant() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = ScriptedOrigin::start(|request, out| {
        if request.header("x-request-id") == "outage" {
            return answer(request, out, 503, "", b"");
        }
        let lines = format!("Cache-Control: max-age={LIFETIME_S}\r\nVary: Accept-Language");
        answer(request, out, 200, &lines, request.header("accept-language").as_bytes())
    });
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 3).start();
    let site = cluster.add_site_with(origin.url(), json!({ "ttl": { "stale_if_error_s": 600 } }));
    let read_all_in = |language: &str, node: usize, id: &str| {
        let headers = [("accept-language", language), ("x-request-id", id)];
        for object in 0..OBJECTS {
            let reply = site.edge(node).request("GET", &format!("/{object}"), &headers).unwrap();
            assert_eq!(reply.body, language.as_bytes(), "/{object}");
        }
    };
    for (language, heads) in [("en", OBJECTS), ("de", 2 * OBJECTS)] {
        read_all_in(language, 0, "ordinary");
        until("the index lists all objects", Duration::from_secs(30), || {
            (cluster.metric("super-0", "shoal_index_heads") >= heads as f64).then_some(())
        });
    }
    wait_until_stale();
    read_all_in("de", 2, "outage");
}

/// Bodies that come with their manifest, in an owner's one message, and in chunks.
const LENGTHS: [usize; 3] = [20_000, 600_000, 2 << 20];

/// Stale files with weak validators, which node 0 has fetched while node 2 took no copies.
struct SizedFiles {
    cluster: Cluster,
    /// The origin answers only while it can read this.
    gate: Arc<RwLock<()>>,
    bodies: Arc<AtomicUsize>,
    validations: Arc<AtomicUsize>,
    _folder: TempDir,
}

impl SizedFiles {
    fn start(directive: &'static str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let gate = Arc::new(RwLock::new(()));
        let bodies = Arc::new(AtomicUsize::new(0));
        let validations = Arc::new(AtomicUsize::new(0));
        let shared = (Arc::clone(&gate), Arc::clone(&bodies), Arc::clone(&validations));
        let origin = ScriptedOrigin::start(move |request, out| {
            let (gate, bodies, validations) = &shared;
            let _open = gate.read();
            let lines =
                |age: u64| format!("Cache-Control: max-age={age}, {directive}\r\nETag: W/\"1\"");
            if request.header("if-none-match").is_empty() {
                bodies.fetch_add(1, Ordering::SeqCst);
                let body = generate_bytes(1, request.target[1..].parse().unwrap());
                answer(request, out, 200, &lines(LIFETIME_S), &body)
            } else {
                validations.fetch_add(1, Ordering::SeqCst);
                answer(request, out, 304, &lines(600), b"")
            }
        });
        let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 3).start();
        let files = Self { cluster, gate, bodies, validations, _folder: folder };
        assert_eq!(files.cluster.control("node-2", &["drain"]).code, Some(0));
        files.read_all(0);
        until("the index lists all files", Duration::from_secs(30), || {
            (files.cluster.metric("super-0", "shoal_index_heads") >= LENGTHS.len() as f64)
                .then_some(())
        });
        wait_until_stale();
        assert_eq!(files.cluster.control("node-2", &["drain", "--cancel"]).code, Some(0));
        files
    }

    fn read_all(&self, node: usize) {
        for length in LENGTHS {
            let reply = self.cluster.edge(node).get(&format!("/{length}")).unwrap();
            assert!(reply.body == generate_bytes(1, length), "{:?}", reply.head);
        }
    }

    /// The origin's bodies and validations.
    fn count(&self) -> [usize; 2] {
        [&self.bodies, &self.validations].map(|count| count.load(Ordering::SeqCst))
    }
}

#[test]
fn a_peers_stale_copy_of_any_size_costs_one_validation() {
    let _turn = wide_turn();
    let files = SizedFiles::start("public");
    for node in [2, 1, 0] {
        files.read_all(node);
        assert_eq!(files.count(), [LENGTHS.len(); 2], "after node {node}");
    }
}

#[test]
fn every_node_serves_a_stale_copy_of_any_size_while_it_is_validated() {
    let _turn = wide_turn();
    // In the second order, node 2 finds the validations of node 0 under way.
    for nodes in [&[2][..], &[0, 2, 1]] {
        let files = SizedFiles::start("stale-while-revalidate=600");
        let closed = files.gate.write().unwrap();
        nodes.iter().for_each(|node| files.read_all(*node));
        drop(closed);
        until("all files are validated", Duration::from_secs(30), || {
            (files.count()[1] >= LENGTHS.len()).then_some(())
        });
        assert_eq!(files.count()[0], LENGTHS.len());
    }
}

#[test]
fn a_file_without_a_lifetime_leaves_the_origin_once() {
    let cluster = share_cluster(3);
    let version = Arc::new(AtomicUsize::new(0));
    let (bodies, requests) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let state = [&version, &bodies, &requests].map(Arc::clone);
    let origin = ScriptedOrigin::start(move |request, out| {
        let [version, bodies, requests] = &state;
        requests.fetch_add(1, Ordering::Relaxed);
        let length = version.load(Ordering::Relaxed);
        let tag = format!("\"{length}\"");
        let lines = format!("ETag: {tag}\r\nContent-Type: application/zip");
        if request.header("if-none-match") == tag {
            return answer(request, out, 304, &lines, b"");
        }
        bodies.fetch_add(1, Ordering::Relaxed);
        answer(request, out, 200, &lines, &vec![b'x'; length])
    });
    let site = cluster.add_site(origin.url());
    // The last two are versions of one file.
    for (target, length) in [("/small", 20_000), ("/large", 3_000_000), ("/large", 3_000_001)] {
        version.store(length, Ordering::Relaxed);
        for node in 0..3 {
            assert_eq!(site.edge(node).get(target).unwrap().body.len(), length);
            // The index learns of an object shortly after its response has ended.
            std::thread::sleep(Duration::from_secs(2));
        }
        let cost = [&bodies, &requests].map(|count| count.swap(0, Ordering::Relaxed));
        assert_eq!(cost, [1, 3], "bodies and requests for {target} with {length} bytes");
    }
}

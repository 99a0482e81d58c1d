//! Tests stale small objects that are on other nodes than the one that a client asks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use tempfile::TempDir;

use crate::common::{Cluster, ClusterSetup, Reply, ScriptedOrigin, answer, until, wide_turn};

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
        let (folder, status) = (tempfile::tempdir().unwrap(), Arc::new(AtomicU16::new(200)));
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
    let (_turn, fixture) = (wide_turn(), StaleFixture::start("stale-if-error=600"));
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
    let (_turn, fixture) = (wide_turn(), StaleFixture::start("stale-while-revalidate=600"));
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

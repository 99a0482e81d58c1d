//! Tests objects that are too large for a second copy: other nodes read them without storing them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tempfile::TempDir;

use crate::common::{
    Cluster, ClusterSetup, ScriptedOrigin, answer, generate_bytes, until, wide_turn,
};

/// Fits into a store, but leaves no spare room. Socket buffers hold less than half of it.
const BULKY_BYTES: usize = 32_000_000;
const BULKY: &str = "/bulky";
const BRIDGES_OUTAGES: &str = "max-age=3600, stale-if-error=600";
const DEADLINE: Duration = Duration::from_secs(30);

struct BulkyFixture {
    cluster: Cluster,
    origin: ScriptedOrigin,
    body: Arc<Vec<u8>>,
    /// The origin has a newer version.
    is_replaced: Arc<AtomicBool>,
    is_failing: Arc<AtomicBool>,
    _folder: TempDir,
}

impl BulkyFixture {
    /// Starts three nodes that all have clients. Only node 0 holds [`BULKY`].
    fn start() -> Self {
        Self::with_headers(BRIDGES_OUTAGES, "")
    }

    fn with_headers(cache_control: &'static str, etag_prefix: &'static str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let body = Arc::new(generate_bytes(1, BULKY_BYTES));
        let is_replaced = Arc::<AtomicBool>::default();
        let whole = body.clone();
        let replaced = is_replaced.clone();
        let is_failing = Arc::<AtomicBool>::default();
        let failing = is_failing.clone();
        let origin = ScriptedOrigin::start(move |request, out| {
            if failing.load(Ordering::Relaxed) {
                return answer(request, out, 503, "", b"");
            }
            let version = usize::from(replaced.load(Ordering::Relaxed));
            let etag = format!("{etag_prefix}\"{version}\"");
            let lines = format!("Cache-Control: {cache_control}\r\nETag: {etag}\r\n");
            if request.header("if-none-match").eq_ignore_ascii_case(&etag) {
                return answer(request, out, 304, &lines, b"");
            }
            let length = if request.target == BULKY { BULKY_BYTES } else { 1_100_000 };
            answer(request, out, 200, &lines, &whole[version..length])
        });
        let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 3);
        let cluster = setup.flags(&["--store-budget", "32MiB"]).start();
        let fixture = Self { cluster, origin, body, is_replaced, is_failing, _folder: folder };
        for node in [1, 2] {
            let reply = fixture.cluster.edge(node).get(&format!("/other/{node}")).unwrap();
            assert_eq!(reply.head.status, 200);
        }
        let sum_metric = |name| (0..3).map(|it| fixture.metric(it, name)).sum::<f64>();
        until("the first fills have their copies", DEADLINE, || {
            (sum_metric("shoal_peer_copies_taken_total") == 2.0).then_some(())
        });
        fixture.download(0, || {});
        until("the fill is published", DEADLINE, || {
            (fixture.cluster.metric("super-0", "shoal_index_leases") == 0.0).then_some(())
        });
        fixture
    }

    fn metric(&self, node: usize, name: &str) -> f64 {
        self.cluster.metric(&format!("node-{node}"), name)
    }

    fn stores_bulky(&self, node: usize) -> bool {
        self.metric(node, "shoal_store_bytes") >= self.body.len() as f64
    }

    fn purge_softly(&self) {
        let purge = ["purge", "--site", "default", "--soft", "--yes"];
        assert_eq!(self.cluster.control("node-0", &purge).code, Some(0));
    }

    /// Checks the first bytes of [`BULKY`], and returns their `Cache-Status`.
    fn read_start(&self, node: usize) -> String {
        let reply =
            self.cluster.edge(node).request("GET", BULKY, &[("range", "bytes=0-99")]).unwrap();
        assert!(reply.body == self.body[..100], "{:?}", reply.head);
        reply.head.header("cache-status").to_owned()
    }

    /// Downloads and checks [`BULKY`]. The client pauses for `meanwhile` after the first bytes.
    fn download(&self, node: usize, meanwhile: impl FnOnce()) {
        let mut received = Vec::new();
        let mut meanwhile = Some(meanwhile);
        let mut receive = |piece: &[u8]| {
            received.extend_from_slice(piece);
            if let Some(meanwhile) = meanwhile.take() {
                meanwhile();
            }
            Ok(())
        };
        self.cluster.edge(node).stream("GET", BULKY, &[], &mut receive).unwrap();
        assert!(received == *self.body, "node {node} sent a wrong body");
    }
}

#[test]
fn a_bulky_object_is_stored_only_where_it_is_popular() {
    let _turn = wide_turn();
    let fixture = BulkyFixture::start();
    let requests = fixture.origin.requests();
    for is_stored in [false, false, true] {
        fixture.download(1, || {});
        assert_eq!(fixture.stores_bulky(1), is_stored);
    }
    assert!(!fixture.stores_bulky(2));
    assert_eq!(fixture.origin.requests(), requests);
}

#[test]
fn a_crowd_stores_a_bulky_object_instead_of_overloading_its_holder() {
    let _turn = wide_turn();
    let fixture = BulkyFixture::start();
    let requests = fixture.origin.requests();
    let add_fourth_reader = || {
        assert!(!fixture.stores_bulky(1) && !fixture.stores_bulky(2));
        fixture.download(2, || {});
    };
    fixture.download(1, || fixture.download(1, || fixture.download(2, add_fourth_reader)));
    assert!(fixture.stores_bulky(1) && fixture.stores_bulky(2));
    assert_eq!(fixture.origin.requests(), requests);
}

#[test]
fn a_download_outlives_the_holder_of_a_bulky_object() {
    let _turn = wide_turn();
    let fixture = BulkyFixture::start();
    let requests = fixture.origin.requests();
    fixture.download(1, || fixture.cluster.kill("node-0"));
    assert_eq!(fixture.origin.requests(), requests + 1);
}

#[test]
fn a_stopping_holder_breaks_no_download_of_a_replaced_object() {
    let _turn = wide_turn();
    let fixture = BulkyFixture::start();
    std::thread::scope(|scope| {
        fixture.download(1, || {
            fixture.is_replaced.store(true, Ordering::Relaxed);
            scope.spawn(|| fixture.cluster.stop_member("node-0"));
            std::thread::sleep(Duration::from_secs(3));
        });
    });
}

#[test]
fn a_purge_covers_a_lent_object_and_breaks_no_download() {
    let _turn = wide_turn();
    let fixture = BulkyFixture::start();
    let requests = fixture.origin.requests();
    fixture.download(1, || {
        let purged = fixture.cluster.control("node-0", &["purge", "--site", "default", "--yes"]);
        assert_eq!(purged.code, Some(0), "{}", purged.errors);
        fixture.download(2, || {});
        assert_eq!(fixture.origin.requests(), requests + 1);
    });
    assert_eq!(fixture.origin.requests(), requests + 1);
}

#[test]
fn a_recall_breaks_no_download_of_a_replaced_object() {
    let _turn = wide_turn();
    let fixture = BulkyFixture::start();
    let recall_and_replace = || {
        fixture.download(2, || {});
        fixture.is_replaced.store(true, Ordering::Relaxed);
        let purged = fixture.cluster.control("node-0", &["purge", "--site", "default", "--yes"]);
        assert_eq!(purged.code, Some(0), "{}", purged.errors);
    };
    fixture.download(1, || fixture.download(1, || fixture.download(2, recall_and_replace)));
}

#[test]
fn a_reader_of_a_bulky_object_validates_the_holders_stale_copy() {
    let _turn = wide_turn();
    let fixture = BulkyFixture::with_headers("max-age=20, stale-if-error=600", "W/");
    let assert_status = |wanted: &str| {
        let reply = fixture.cluster.edge(1).get(BULKY).unwrap();
        let status = reply.head.header("cache-status");
        assert!(status.contains(wanted) && reply.body == *fixture.body, "{status}");
    };
    assert_status("fwd=uri-miss; detail=peer");
    std::thread::sleep(Duration::from_secs(20));
    assert_status("fwd-status=304");
}

#[test]
fn a_reader_validates_a_bulky_object_without_storing_it() {
    let _turn = wide_turn();
    let fixture = BulkyFixture::with_headers("max-age=3600", "");
    let requests = fixture.origin.requests();
    fixture.purge_softly();
    let reply = fixture.cluster.edge(1).get(BULKY).unwrap();
    let status = reply.head.header("cache-status");
    assert!(status.contains("fwd-status=304") && reply.body == *fixture.body, "{status}");
    assert!(!fixture.stores_bulky(1));

    // The validation outlives the node that has made it.
    until("the validation is published", DEADLINE, || {
        (fixture.cluster.metric("super-0", "shoal_index_leases") == 0.0).then_some(())
    });
    fixture.cluster.kill("node-1");
    for node in [2, 0] {
        fixture.download(node, || {});
    }
    assert_eq!(fixture.origin.requests(), requests + 1);
}

#[test]
fn a_failed_validation_of_a_bulky_object_costs_one_request() {
    let _turn = wide_turn();
    let fixture = BulkyFixture::with_headers("max-age=3600", "");
    let requests = fixture.origin.requests();
    fixture.purge_softly();
    fixture.is_replaced.store(true, Ordering::Relaxed);
    assert!(fixture.cluster.edge(1).get(BULKY).unwrap().body == fixture.body[1..]);
    assert_eq!(fixture.origin.requests(), requests + 1);

    until("the fill is published", DEADLINE, || {
        (fixture.cluster.metric("super-0", "shoal_index_leases") == 0.0).then_some(())
    });
    fixture.purge_softly();
    fixture.is_failing.store(true, Ordering::Relaxed);
    assert_eq!(fixture.cluster.edge(2).get(BULKY).unwrap().head.status, 503);
}

#[test]
fn any_node_uses_the_holders_copy_after_a_soft_purge() {
    let _turn = wide_turn();
    let fixture = BulkyFixture::start();
    fixture.purge_softly();
    for (node, is_failing, wanted) in [(1, true, "hit"), (2, false, "fwd-status=304")] {
        fixture.is_failing.store(is_failing, Ordering::Relaxed);
        let requests = fixture.origin.requests();
        let reply = fixture.cluster.edge(node).get(BULKY).unwrap();
        let status = reply.head.header("cache-status");
        assert!(status.contains(wanted) && reply.body == *fixture.body, "{status}");
        assert!(is_failing || fixture.origin.requests() == requests + 1);
    }
}

#[test]
fn a_lent_object_answers_requests_that_start_no_download() {
    let _turn = wide_turn();
    let fixture = BulkyFixture::start();
    let requests = fixture.origin.requests();
    fixture.download(1, || {});
    let mut edge = fixture.cluster.edge(1);
    let only_cached = [("cache-control", "only-if-cached")];
    assert!(edge.request("GET", BULKY, &only_cached).unwrap().body == *fixture.body);
    let head = edge.request("HEAD", BULKY, &[]).unwrap().head;
    assert_eq!(head.header("content-length"), BULKY_BYTES.to_string());
    assert!(!fixture.stores_bulky(1));

    fixture.purge_softly();
    assert_eq!(edge.request("GET", BULKY, &only_cached).unwrap().head.status, 504);
    assert_eq!(fixture.origin.requests(), requests);
}

#[test]
fn a_response_begins_only_if_its_missing_chunks_have_a_source() {
    let _turn = wide_turn();
    let fixture = BulkyFixture::start();
    fixture.purge_softly();
    assert!(fixture.read_start(1).contains("fwd-status=304"));
    fixture.cluster.kill("node-0");
    fixture.is_failing.store(true, Ordering::Relaxed);
    assert_eq!(fixture.cluster.edge(1).get(BULKY).unwrap().head.status, 503);
    fixture.read_start(1);
    fixture.is_failing.store(false, Ordering::Relaxed);
    fixture.download(1, || {});
}

#[test]
fn a_new_version_replaces_incomplete_copies_with_one_fill() {
    let _turn = wide_turn();
    let fixture = BulkyFixture::start();
    for node in [1, 2] {
        fixture.read_start(node);
    }
    fixture.cluster.kill("node-0");
    fixture.is_replaced.store(true, Ordering::Relaxed);
    let requests = fixture.origin.requests();
    for node in [1, 2] {
        assert!(fixture.cluster.edge(node).get(BULKY).unwrap().body == fixture.body[1..]);
        until("the fill is published", DEADLINE, || {
            (fixture.cluster.metric("super-0", "shoal_index_leases") == 0.0).then_some(())
        });
    }
    assert_eq!(fixture.origin.requests(), requests + 1);
}

#[test]
fn readers_use_a_copy_with_a_weak_validator_after_a_soft_purge() {
    let _turn = wide_turn();
    let fixture = BulkyFixture::with_headers(BRIDGES_OUTAGES, "W/");
    for node in [1, 2] {
        fixture.download(node, || {});
    }
    fixture.purge_softly();
    for (node, is_failing, wanted) in [(1, true, "hit"), (2, false, "fwd-status=304")] {
        fixture.is_failing.store(is_failing, Ordering::Relaxed);
        let status = fixture.read_start(node);
        assert!(status.contains(wanted) && !fixture.stores_bulky(node), "{status}");
    }
}

//! Tests sites that compress: the cluster makes each copy once, and a copy follows its original
//! through revalidations, new versions and purges.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::json;

use crate::busy_nodes::sum_metric;
use crate::common::{
    AfterReply, Client, Cluster, ClusterSetup, Origin, Reply, ScriptedOrigin, Site, decode_body,
    share_cluster, turn, until, wide_turn,
};

const DEADLINE: Duration = Duration::from_secs(60);
const CODINGS: [&str; 3] = ["br", "zstd", "gzip"];
const GZIP: (&str, &str) = ("accept-encoding", "gzip");

/// `/large` has two chunks, so it never takes a fast path.
fn page(target: &str, version: usize) -> Vec<u8> {
    let lines = if target == "/large" { 20_000 } else { 500 };
    format!("<p>version {version}</p>\n").repeat(lines).into_bytes()
}

/// An origin of pages with the returned version. `x-serial` counts its responses per target.
fn start_origin() -> (ScriptedOrigin, Arc<AtomicUsize>) {
    let version = Arc::new(AtomicUsize::new(1));
    let current = Arc::clone(&version);
    let origin = ScriptedOrigin::start(move |request, out| {
        let version = current.load(Ordering::Relaxed);
        let names = |condition| request.head.contains(&format!("{condition}: \"v{version}\""));
        let (status, body) = match request.head.starts_with("put") {
            true => (if names("if-match") { 200 } else { 412 }, Vec::new()),
            false if names("if-none-match") => (304, Vec::new()),
            false => (200, page(&request.target, version)),
        };
        let head = format!(
            "HTTP/1.1 {status} -\r\ncontent-type: text/html\r\ncache-control: max-age=600\r\n\
             date: Mon, 01 Jan 2120 00:00:00 GMT\r\netag: \"v{version}\"\r\ncache-tag: pages\r\n\
             x-serial: {}\r\ncontent-length: {}\r\n\r\n",
            request.earlier_requests,
            body.len()
        );
        out.write_all(&[head.as_bytes(), &body].concat()).map(|()| AfterReply::Keep)
    });
    (origin, version)
}

fn add_site(cluster: &Cluster, origin: &ScriptedOrigin) -> Site {
    let keys = json!({ "compress": { "codings": CODINGS }, "purge": { "from": ["127.0.0.0/8"] } });
    cluster.add_site_with(origin.url(), keys)
}

/// Requests a page until it arrives compressed. Every response must have that version.
fn read_compressed(client: &mut Client, target: &str, version: usize, coding: &str) -> Reply {
    until(&format!("{target} in {coding}"), DEADLINE, || {
        let reply = client.request("GET", target, &[("accept-encoding", coding)]).unwrap();
        assert_eq!((reply.head.status, reply.head.header("vary")), (200, "Accept-Encoding"));
        assert_eq!(reply.head.header("shoal-original"), "");
        let is_plain = reply.head.header("content-encoding").is_empty();
        let body =
            if is_plain { Some(reply.body.clone()) } else { decode_body(coding, &reply.body) };
        assert!(body == Some(page(target, version)), "other bytes: {:?}", reply.head);
        (!is_plain).then_some(reply)
    })
}

#[test]
fn cluster_compresses_each_version_once_and_purges_remove_the_copies() {
    let _turn = turn();
    let (origin, version) = start_origin();
    let folder = tempfile::tempdir().unwrap();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    let site = add_site(&cluster, &origin);
    let sum = |metric| cluster.metric("node-0", metric) + cluster.metric("node-1", metric);
    let read_everywhere = |target, version, coding| {
        let [first, second] = std::thread::scope(|scope| {
            let site = &site;
            let read = |node| {
                scope.spawn(move || read_compressed(&mut site.edge(node), target, version, coding))
            };
            [0, 1].map(read).map(|reader| reader.join().unwrap())
        });
        assert_eq!(first.head.header("etag"), second.head.header("etag"));
        assert!(first.body.len() < 2_000, "{} bytes in {coding}", first.body.len());
        first
    };
    for coding in CODINGS {
        read_everywhere("/page", 1, coding);
    }
    read_everywhere("/large", 1, "gzip");
    assert_eq!((sum("shoal_compressions_total"), origin.requests()), (4.0, 2));

    // A revalidation keeps the copy, and renews its headers.
    let purge = |headers| site.edge(0).request("PURGE", "/page", headers).unwrap().head.status;
    assert_eq!(purge(&[("shoal-purge", "soft")]), 200);
    let renewed = read_everywhere("/page", 1, "gzip");
    assert_ne!(renewed.head.header("x-serial"), "0");
    assert_eq!(sum("shoal_compressions_total"), 4.0);

    // A new version replaces the copy, which the soft purge has left in the store.
    version.store(2, Ordering::Relaxed);
    assert_eq!(purge(&[("shoal-purge", "soft")]), 200);
    let replaced = read_everywhere("/page", 2, "gzip");
    assert_ne!(replaced.head.header("etag"), renewed.head.header("etag"));
    assert_eq!(sum("shoal_compressions_total"), 5.0);

    assert_eq!(purge(&[]), 200);
    until("only /large and its copy remain on both nodes", DEADLINE, || {
        (sum("shoal_store_objects") == 4.0).then_some(())
    });
    version.store(3, Ordering::Relaxed);
    read_everywhere("/page", 3, "br");
}

#[test]
fn full_nodes_borrow_a_copy_for_the_first_request_and_write_nothing() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let filler = Origin::start(&[]);
    let setup = ClusterSetup::new(folder.path(), filler.url()).members(1, 3);
    let cluster = setup.flags(&["--store-budget", "16MiB"]).start();
    let site = add_site(&cluster, &start_origin().0);
    for number in 0..240 {
        let reply = cluster.edge(number % 3).get(&format!("/o/300000/{number}")).unwrap();
        assert_eq!(reply.head.status, 200);
    }
    let targets: Vec<_> = (0..12).map(|number| format!("/page-{number}")).collect();
    for target in &targets {
        read_compressed(&mut site.edge(0), target, 1, "gzip");
    }
    let count_stored =
        || sum_metric(&cluster, &["node-1", "node-2"], "shoal_store_objects_stored_total");
    let stored = until("the owners have their copies", DEADLINE, || {
        let before = count_stored();
        std::thread::sleep(Duration::from_secs(3));
        (count_stored() == before).then_some(before)
    });
    for (node, target) in targets.iter().flat_map(|target| [(1, target), (2, target)]) {
        let reply = site.edge(node).request("GET", target, &[GZIP]).unwrap();
        assert_eq!(decode_body("gzip", &reply.body), Some(page(target, 1)), "{:?}", reply.head);
    }
    assert_eq!(count_stored(), stored);
}

#[test]
fn conditions_and_ranges_never_mix_codings() {
    let cluster = share_cluster(1);
    let (origin, _) = start_origin();
    let site = add_site(&cluster, &origin);
    let mut client = site.edge(0);
    for target in ["/page", "/large"] {
        let copy = read_compressed(&mut client, target, 1, "gzip");
        let plain = page(target, 1);
        let tag = copy.head.header("etag");
        let range = ("range", "bytes=10-19");
        let outdated = "\"v1-gzip-0000000000000000\"";
        let cases = [
            (vec![], 200, "\"v1\"", &plain[..]),
            (vec![("accept-encoding", "gzip;q=0")], 200, "\"v1\"", &plain[..]),
            (vec![GZIP, ("if-none-match", tag)], 304, tag, &[][..]),
            (vec![GZIP, ("if-none-match", "\"v1\"")], 304, "\"v1\"", &[][..]),
            (vec![("if-none-match", tag)], 200, "\"v1\"", &plain[..]),
            (vec![GZIP, range], 206, "\"v1\"", &plain[10..20]),
            (vec![GZIP, range, ("if-range", "\"v1\"")], 206, "\"v1\"", &plain[10..20]),
            (vec![GZIP, range, ("if-range", tag)], 206, tag, &copy.body[10..20]),
            (vec![GZIP, range, ("if-match", tag)], 206, tag, &copy.body[10..20]),
            (vec![GZIP, range, ("if-range", outdated)], 200, "\"v1\"", &plain[..]),
        ];
        for (headers, status, etag, body) in cases {
            let Reply { head, body: received } = client.request("GET", target, &headers).unwrap();
            let found = (head.status, head.header("etag"), head.header("vary"));
            assert_eq!(found, (status, etag, "Accept-Encoding"), "{target} {headers:?}");
            let coding = if etag == tag && status != 304 { "gzip" } else { "" };
            assert_eq!(head.header("content-encoding"), coding, "{target} {headers:?}");
            assert!(received == body, "{target} {headers:?}: other bytes");
        }
        let head = client.request("HEAD", target, &[GZIP]).unwrap().head;
        assert_eq!(head.header("content-length"), copy.body.len().to_string());
        let update = client.request("PUT", target, &[("if-match", tag)]).unwrap();
        assert_eq!(update.head.status, 200, "the origin gets its own entity-tag");
    }
}

//! Tests origins that are unreachable, too slow or drop the connection, and unknown hosts. Clients
//! get an error status or a closed connection, and nothing wrong is stored.

use std::time::Duration;

use crate::common::{Client, ClusterSetup, Origin, Site, free_port, share_cluster, turn, until};

const DEADLINE: Duration = Duration::from_secs(60);

fn small_cluster(folder: &tempfile::TempDir, origin: &str) -> ClusterSetup {
    ClusterSetup::new(folder.path(), origin).members(1, 1)
}

/// Asserts that `Cache-Status` reports that the request was forwarded, and why it failed.
fn assert_reports_cause(status_line: &str) {
    let has_cause = status_line.contains("fwd=") && status_line.contains("detail=");
    assert!(has_cause, "Cache-Status: {status_line:?}");
}

#[test]
fn an_unreachable_origin_is_a_502() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let cluster = small_cluster(&folder, &format!("http://127.0.0.1:{}", free_port())).start();
    for _ in 0..2 {
        let reply = cluster.edge(0).get("/a").unwrap();
        assert_eq!(reply.head.status, 502);
        assert_reports_cause(reply.head.header("cache-status"));
    }
    assert_eq!(cluster.metric("node-0", "shoal_store_objects"), 0.0);
}

#[test]
fn a_slow_origin_is_a_504() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster =
        small_cluster(&folder, origin.url()).flags(&["--first-byte-timeout", "3s"]).start();
    let reply = cluster.edge(0).get("/o/1000/slow?delay-ms=20000").unwrap();
    assert_eq!(reply.head.status, 504);
    assert_reports_cause(reply.head.header("cache-status"));
    // The next request goes to the origin again, and succeeds.
    let reply = cluster.edge(0).get("/o/1000/quick").unwrap();
    assert_eq!((reply.head.status, reply.body.len()), (200, 1000));
}

#[test]
fn a_truncated_body_fails_the_response_and_is_not_stored() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = small_cluster(&folder, origin.url()).start();
    // The body ends before its `Content-Length` or without its last HTTP chunk, within the object's
    // first chunk or after it. Without a validator, the fill cannot be resumed.
    for target in [
        "/o/1000000/a?no-validators=1&cut=1000",
        "/o/1000000/b?no-validators=1&cut=400000",
        "/o/1000000/c?no-length=1&cut=1000",
        "/o/1000000/d?no-length=1&cut=400000",
    ] {
        for attempt in 1..=2 {
            assert_fails(&mut cluster.edge(0), target);
            assert!(origin.requests_for(target) >= attempt, "{target} was taken from a cache");
        }
    }
    assert_eq!(cluster.metric("node-0", "shoal_store_objects"), 0.0);
}

/// Asserts that the client sees the failure, as a 502 or as a truncated body.
fn assert_fails(client: &mut Client, target: &str) {
    if let Ok(reply) = client.get(target) {
        let status = reply.head.status;
        let length = reply.body.len();
        assert_eq!(status, 502, "{target}: {length} bytes looked like a whole body");
    }
}

#[test]
fn an_unknown_host_is_refused_and_never_fetched() {
    let _turn = turn();
    let origin = Origin::start(&[]);
    for (flags, status) in [(&[][..], 421), (&["--unknown-host", "404"], 404)] {
        let folder = tempfile::tempdir().unwrap();
        let cluster = small_cluster(&folder, origin.url()).flags(flags).start();
        for host in ["elsewhere.example", "127.0.0.1.elsewhere.example", "nowhere.invalid"] {
            let mut client = Client::for_host(cluster.edge_url(0), host);
            assert_eq!(client.get("/o/10/a").unwrap().head.status, status, "{host}");
        }
        // The same edge serves the host that it knows.
        assert_eq!(cluster.edge(0).get("/o/10/known").unwrap().head.status, 200);
        assert_eq!(origin.requests_for("/o/10/a"), 0);
    }
    assert_eq!(origin.requests(), 2);
}

#[test]
fn many_clients_of_many_nodes_share_one_fill() {
    let cluster = share_cluster(3);
    // Slow enough that all clients arrive during the fill.
    let origin = Origin::start(&["--rate", "4MiB"]);
    let site = cluster.add_site(origin.url());
    let target = "/o/6000000/wanted";
    let bodies = get_from_all_nodes(&site, target, 4);
    assert_eq!(bodies.len(), 12);
    assert_eq!(origin.requests_for(target), 1);
    let expected = origin.body(target);
    assert!(bodies.iter().all(|body| *body == expected), "a body differs");
}

/// The bodies that `clients` clients of each of three nodes get at the same time.
fn get_from_all_nodes(site: &Site, target: &str, clients: usize) -> Vec<Vec<u8>> {
    std::thread::scope(|scope| {
        let threads = (0..3 * clients)
            .map(|client| scope.spawn(move || site.edge(client % 3).get(target).unwrap().body));
        let asked: Vec<_> = threads.collect();
        asked.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

#[test]
fn uncacheable_responses_are_not_stored() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = small_cluster(&folder, origin.url()).start();
    for target in ["/o/100/a?cc=no-store", "/o/100/b?cc=private", "/o/100/c?set-cookie=1"] {
        for attempt in 1..=2 {
            let reply = cluster.edge(0).get(target).unwrap();
            assert_eq!((reply.head.status, reply.body.len()), (200, 100), "{target}");
            assert_eq!(origin.requests_for(target), attempt, "{target}");
        }
    }
    let reply = cluster.edge(0).request("POST", "/echo", &[("Content-Length", "0")]).unwrap();
    assert_eq!(reply.head.status, 200);
    assert_eq!(cluster.metric("node-0", "shoal_store_objects"), 0.0);
}

#[test]
fn stale_responses_are_counted_by_reason() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = small_cluster(&folder, origin.url()).start();
    let refreshed = "/o/10/a?cc=max-age=2,stale-while-revalidate=600";
    let plain = "/o/10/b?cc=max-age=2";
    for (reason, target, headers) in
        [("revalidating", refreshed, &[][..]), ("client", plain, &[("cache-control", "max-stale")])]
    {
        until(reason, DEADLINE, || {
            assert_eq!(cluster.edge(0).request("GET", target, headers).unwrap().head.status, 200);
            let metrics = Client::new(cluster.admin_url("node-0")).get("/metrics").unwrap().body;
            let series = format!("shoal_site_stale_responses_total{{reason=\"{reason}\",");
            let metrics = String::from_utf8(metrics).unwrap();
            let line = metrics.lines().find(|line| line.starts_with(&series)).unwrap();
            (!line.ends_with(" 0")).then_some(())
        });
    }
    until("the node's count equals that of its sites", DEADLINE, || {
        let by_site = cluster.metric("node-0", "shoal_site_stale_responses_total");
        (cluster.metric("node-0", "shoal_edge_stale_responses_total") == by_site).then_some(())
    });
}

//! Tests a cluster in which one of three super-nodes neither answers nor refuses.

#![expect(clippy::disallowed_methods, reason = "measures how long real clients wait")]

use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::common::{Cluster, ClusterSetup, OriginGate, ScriptedOrigin, answer, until, wide_turn};

const DEADLINE: Duration = Duration::from_secs(60);
/// So many keys that the silent super-node is the first home of some.
const KEYS: usize = 24;
/// A call to the silent super-node would take at least 2 s.
const FAST: Duration = Duration::from_millis(1_500);

fn await_state(cluster: &Cluster, member: &str, state: &str) {
    for node in ["node-0", "node-1"] {
        until(&format!("{node} lists {member} as {state}"), DEADLINE, || {
            let members = cluster.fetch_own_status(node)?["members"].take();
            let mut members = members.as_array()?.iter();
            members.any(|it| it["name"] == member && it["state"] == state).then_some(())
        });
    }
}

#[test]
fn a_super_node_that_is_down_delays_nothing_and_its_return_repeats_no_fill() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let gate = OriginGate::default();
    let held = gate.clone();
    let origin = ScriptedOrigin::start(move |request, out| {
        if request.target.starts_with("/slow") {
            held.wait();
        }
        answer(request, out, 200, "Cache-Control: max-age=3600", b"page")
    });
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 2).start();
    let site = cluster.add_site_with(origin.url(), json!({ "purge": { "from": ["127.0.0.0/8"] } }));
    let send = |node, method: &str, target: &str| {
        let begun = Instant::now();
        let status = site.edge(node).request(method, target, &[]).unwrap().head.status;
        // A purge gets 404 if its page is not on a disk yet.
        assert!(status == 200 || (method, status) == ("PURGE", 404), "{target}: {status}");
        begun.elapsed()
    };
    let leader = cluster.status("node-0")["leader"].take();
    let follower = if leader == "super-1" { "super-2" } else { "super-1" };
    let paused = cluster.pause(follower);
    await_state(&cluster, follower, "down");
    // This one waits for the leases that the silent super-node has granted.
    send(0, "PURGE", "/first");

    let failures = || cluster.metric("node-0", "shoal_directory_failures_total");
    let failed = failures();
    let mut slow = Vec::new();
    for key in 0..KEYS {
        for (node, method) in [(0, "GET"), (1, "GET"), (0, "PURGE")] {
            let took = send(node, method, &format!("/page-{key}"));
            slow.extend((took >= FAST).then_some((method, key, node, took)));
        }
        assert_eq!(origin.requests_for(&format!("/page-{key}")).len(), 1, "page {key}");
    }
    // A busy machine can delay a request too.
    assert!(slow.len() <= 2, "{slow:?}");
    assert_eq!(failures(), failed);

    let before = origin.requests();
    let clients = || cluster.metric("node-1", "shoal_edge_connections");
    thread::scope(|scope| {
        let read_all = |node| {
            for key in 0..KEYS {
                scope.spawn(move || send(node, "GET", &format!("/slow-{key}")));
            }
        };
        read_all(0);
        until("all fills run", DEADLINE, || (origin.requests() == before + KEYS).then_some(()));
        drop(paused);
        await_state(&cluster, follower, "up");
        until("the returned home knows the leases", DEADLINE, || {
            (cluster.metric(follower, "shoal_index_leases") > 0.0).then_some(())
        });
        read_all(1);
        until("node-1 waits", DEADLINE, || (clients() >= KEYS as f64).then_some(()));
        thread::sleep(Duration::from_millis(300));
        gate.open();
    });
    assert_eq!(origin.requests(), before + KEYS);
}

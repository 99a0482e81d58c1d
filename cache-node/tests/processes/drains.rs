//! Tests draining: a node hands off its last copies before it leaves, and clients notice nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::Value;

use crate::common::{
    Cluster, ClusterSetup, FinishedCommand, Origin, ScriptedOrigin, answer, turn, until,
};
use std::time::Duration;

/// Body lengths, from one that fits in a row to one of several chunks.
const LENGTHS: [usize; 4] = [700, 70_000, 1_500_000, 5_000_000];
const OBJECTS: usize = 32;
/// The deadline for a running node to respond.
const DEADLINE: Duration = Duration::from_secs(20);

fn targets() -> Vec<String> {
    (0..OBJECTS).map(|i| format!("/o/{}/leaving-{i}", LENGTHS[i % LENGTHS.len()])).collect()
}

fn fetch(cluster: &Cluster, node: usize, target: &str) -> Vec<u8> {
    let reply = cluster.edge(node).get(target).unwrap();
    assert_eq!(reply.head.status, 200, "{target} at node {node}");
    reply.body
}

fn drain(cluster: &Cluster, node: &str, arguments: &[&str]) -> FinishedCommand {
    cluster.control(node, &[&["drain", "--json"], arguments].concat())
}

fn status(finished: &FinishedCommand) -> Value {
    assert_eq!(finished.code, Some(0), "{}{}", finished.output, finished.errors);
    serde_json::from_str(&finished.output).unwrap()
}

#[test]
fn two_nodes_that_drain_together_hand_everything_off_to_the_third() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 3).start();
    let targets = targets();
    let bodies: Vec<_> =
        targets.iter().enumerate().map(|(i, target)| fetch(&cluster, i % 3, target)).collect();
    thread::scope(|scope| {
        let both = ["node-0", "node-1"].map(|node| {
            let cluster = &cluster;
            scope.spawn(move || drain(cluster, node, &["--timeout", "60s"]))
        });
        for one in both {
            let status = status(&one.join().unwrap());
            assert_eq!((&status["state"], &status["objects_left"]), (&"drained".into(), &0.into()));
        }
    });
    for node in ["node-0", "node-1"] {
        assert_eq!(cluster.readiness(node), Some((503, "draining\n".into())), "{node}");
        until(&format!("the tier to show that {node} drains"), DEADLINE, || {
            let status = cluster.status("super-0");
            let member = status["members"].as_array()?.iter().find(|it| it["name"] == node)?;
            (member["draining"] == true).then_some(())
        });
    }
    // A drained node keeps serving, but sends `Connection: close`.
    let reply = cluster.edge(0).get(&targets[1]).unwrap();
    assert_eq!((reply.head.status, reply.head.header("connection")), (200, "close"));
    cluster.stop_member("node-0");
    cluster.stop_member("node-1");
    for (target, body) in targets.iter().zip(bodies) {
        assert!(fetch(&cluster, 2, target) == body, "{target} differs");
        assert_eq!(origin.requests_for(target), 1, "{target} was fetched again");
        assert!(origin.body(target) == body, "{target} is not what the origin has");
    }
}

/// A stale object is worth handing off, because its validator saves the origin from sending the
/// body again.
#[test]
fn stale_objects_are_handed_off_and_revalidated() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&["--max-age", "1"]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 3).start();
    let targets = targets();
    let bodies: Vec<_> = targets.iter().map(|target| fetch(&cluster, 0, target)).collect();
    thread::sleep(Duration::from_millis(1_500));
    for node in ["node-0", "node-1"] {
        let status = status(&drain(&cluster, node, &["--timeout", "60s"]));
        assert_eq!((&status["state"], &status["objects_left"]), (&"drained".into(), &0.into()));
        cluster.stop_member(node);
    }
    for (target, body) in targets.iter().zip(bodies) {
        assert!(fetch(&cluster, 2, target) == body, "{target} differs");
        let length = body.len() as u64;
        assert_eq!(origin.bytes_for(target), length, "{target} was downloaded again");
        assert!(origin.requests_for(target) > 1, "{target} was not validated");
    }
}

#[test]
fn a_drain_does_not_wait_for_copies_of_replaced_versions() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let is_changed = Arc::new(AtomicBool::new(false));
    let has_changed = Arc::clone(&is_changed);
    let origin = ScriptedOrigin::start(move |request, out| {
        let (age, body) =
            if has_changed.load(Ordering::SeqCst) { (600, "new") } else { (3, "old") };
        answer(request, out, 200, &format!("cache-control: max-age={age}"), body.as_bytes())
    });
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 3).start();
    let targets: Vec<_> = (0..24).map(|number| format!("/{number}")).collect();
    let urls: Vec<_> = targets.iter().map(|target| format!("{}{target}", origin.url())).collect();
    let command: Vec<_> = ["prefetch"].into_iter().chain(urls.iter().map(String::as_str)).collect();
    assert_eq!(cluster.control("node-0", &command).code, Some(0));
    is_changed.store(true, Ordering::SeqCst);
    for target in &targets {
        until("the new version", DEADLINE, || (fetch(&cluster, 1, target) == b"new").then_some(()));
    }
    assert_eq!(status(&drain(&cluster, "node-0", &["--timeout", "30s"]))["state"], "drained");
}

#[test]
fn a_drain_does_not_wait_for_the_sweep_of_a_soft_purge() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = ScriptedOrigin::start(|request, out| {
        answer(request, out, 200, "cache-control: max-age=600\netag: \"1\"", b"page")
    });
    // The sweep for the variants of a URL begins late.
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 2);
    let cluster = setup.flags(&["--site", "key.headers=[\"accept\"]"]).start();
    // A drained node takes no copy.
    assert_eq!(status(&drain(&cluster, "node-1", &[]))["state"], "drained");
    cluster.edge(0).request("GET", "/page", &[("accept", "*/*")]).unwrap();
    until("the copy", DEADLINE, || {
        (cluster.metric("node-0", "shoal_store_objects") > 0.0).then_some(())
    });
    let url = format!("{}/page", cluster.edge_url(0));
    assert_eq!(cluster.control("node-0", &["purge", "--soft", &url]).code, Some(0));
    assert_eq!(drain(&cluster, "node-1", &["--cancel"]).code, Some(0));
    assert_eq!(status(&drain(&cluster, "node-0", &["--timeout", "45s"]))["state"], "drained");
}

/// After SIGTERM, a node keeps serving for a while with `Connection: close`, hands off its last
/// copies, and exits.
#[test]
fn a_stopping_node_keeps_serving_and_hands_off() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    let mut node = cluster.restart_with("node-0", "edge", "stop_wait = \"6s\"");
    let targets = targets();
    let bodies: Vec<_> = targets.iter().map(|target| fetch(&cluster, 0, target)).collect();
    node.terminate();
    until("the node to be unready", DEADLINE, || {
        cluster.readiness("node-0").filter(|(status, _)| *status == 503)
    });
    let reply = until("the node to send Connection: close", DEADLINE, || {
        let reply = cluster.edge(0).get(&targets[1]).unwrap();
        Some(reply).filter(|reply| reply.head.header("connection") == "close")
    });
    assert_eq!(reply.head.status, 200);
    assert!(node.wait(DEADLINE).success());
    for (target, body) in targets.iter().zip(bodies) {
        assert!(fetch(&cluster, 1, target) == body, "{target} differs");
        assert_eq!(origin.requests_for(target), 1, "{target} was fetched again");
    }
}

#[test]
fn draining_the_only_node_fails_and_can_be_cancelled() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let target = &targets()[0];
    fetch(&cluster, 0, target);
    until("the node to report that it is alone", DEADLINE, || {
        let refused = drain(&cluster, "node-0", &["--timeout", "2s"]);
        assert_eq!(refused.code, Some(1), "{}", refused.output);
        refused.errors.contains("nobody to give copies to").then_some(())
    });
    let shown = status(&drain(&cluster, "node-0", &["--status"]));
    assert_eq!((&shown["state"], &shown["objects_left"]), (&"draining".into(), &1.into()));
    let cancelled = status(&drain(&cluster, "node-0", &["--cancel"]));
    assert_eq!(cancelled["state"], "serving");
    until("the node to be ready again", DEADLINE, || {
        cluster.readiness("node-0").filter(|(status, _)| *status == 200)
    });
    until("the node to keep connections open again", DEADLINE, || {
        let reply = cluster.edge(0).get(target).unwrap();
        assert_eq!(reply.head.status, 200);
        reply.head.header("connection").is_empty().then_some(())
    });
}

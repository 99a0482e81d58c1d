//! Kills and restarts the whole tier while clients keep reading. Nodes find one another without the
//! tier, the origin sends each new object once, and afterwards the index learns what happened in
//! the meantime.

use std::time::Duration;

use crate::common::{Cluster, ClusterSetup, Origin, Process, Site, shoal, turn, until, wide_turn};

use super::load::{FaultLoadPlan, RunningLoad, loadtest};

/// The deadline for a session lease to expire, and for the tier to form again.
const SETTLE_DEADLINE: Duration = Duration::from_secs(60);
/// The requests that fill the cache before the tier is lost.
const REQUESTS_BEFORE_LOSS: u64 = 90;
/// The requests during which the nodes report their changes to the tier, once it is back.
const REQUESTS_AFTER_RETURN: u64 = 140;
const SUPERS: [&str; 3] = ["super-0", "super-1", "super-2"];
const NODES: [&str; 3] = ["node-0", "node-1", "node-2"];

fn until_mode(cluster: &Cluster, nodes: &[&str], mode: &str) {
    let series = format!("shoal_mode{{mode=\"{mode}\"}}");
    until(&format!("{nodes:?} are in mode {mode}"), SETTLE_DEADLINE, || {
        nodes.iter().all(|node| cluster.metric(node, &series) == 1.0).then_some(())
    });
}

/// Requests the same objects from all nodes concurrently, and checks that each body is complete.
fn get_from_all_nodes(site: &Site, targets: &[String]) {
    let threads = NODES.iter().enumerate().map(|(i, _)| {
        let mut client = site.edge(i);
        let targets = targets.to_vec();
        std::thread::spawn(move || {
            for target in &targets {
                let reply = client.get(target).unwrap();
                assert_eq!(
                    (reply.head.status, reply.body.len()),
                    (200, length(target)),
                    "{target}"
                );
            }
        })
    });
    let running: Vec<_> = threads.collect();
    running.into_iter().for_each(|thread| thread.join().unwrap());
}

fn targets(name: &str) -> Vec<String> {
    let sizes = [1_000, 20_000, 270_000];
    let all = (0..2).flat_map(|n| sizes.map(|size| format!("/o/{size}/{name}-{n}")));
    all.collect()
}

fn length(target: &str) -> usize {
    target.split('/').nth(2).unwrap().parse().unwrap()
}

/// Fails unless the origin sent each object's bytes exactly once.
fn assert_sent_once(origin: &Origin, targets: &[String]) {
    for target in targets {
        assert_eq!(origin.bytes_for(target), length(target) as u64, "{target}");
    }
}

fn start_all(cluster: &Cluster, folder: &std::path::Path) -> Vec<Process> {
    let started = SUPERS.map(|name| {
        let config = cluster.config_file(name);
        let mut command = shoal(&["node", "--config", config.to_str().unwrap()]);
        Process::start(&mut command, &folder.join(format!("{name}.log")))
    });
    SUPERS.iter().for_each(|name| cluster.until_ready(name));
    started.into()
}

#[test]
fn the_tier_is_lost_and_comes_back_under_load() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    // The test's own objects have another origin, or they would count towards the load's ratio.
    let origin = Origin::start(&[]);
    let load_origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), load_origin.url()).members(3, 3).start();
    let site = cluster.add_site(origin.url());
    until_mode(&cluster, &NODES, "super-node");
    let before = targets("before");
    let during = targets("during");
    get_from_all_nodes(&site, &before);
    let mut load = RunningLoad::start(FaultLoadPlan {
        command: loadtest(),
        edges: &[cluster.edge_url(0), cluster.edge_url(1), cluster.edge_url(2)],
        origin: load_origin.url(),
        folder: folder.path(),
        origin_ratio: "1.1",
    });
    load.await_requests(REQUESTS_BEFORE_LOSS);
    SUPERS.iter().for_each(|name| cluster.kill(name));
    until_mode(&cluster, &NODES, "pure");
    let status = cluster.status("node-0");
    assert_eq!(status["mode"]["name"], "pure", "{status}");

    // The misses that waited for the session leases to expire all start now. Home nodes that are
    // too slow in that burst are skipped, which the load's ratio allows for.
    load.await_no_backlog();

    // Stored objects are served, and new ones are fetched once, for concurrent and for sequential
    // requests.
    get_from_all_nodes(&site, &before);
    get_from_all_nodes(&site, &during);
    get_from_all_nodes(&site, &during);
    assert_sent_once(&origin, &before);
    assert_sent_once(&origin, &during);
    let alone = targets("alone");
    for target in &alone {
        assert_eq!(site.edge(0).get(target).unwrap().body.len(), length(target));
    }
    load.assert_running();

    let _revived = start_all(&cluster, folder.path());
    until_mode(&cluster, &NODES, "super-node");
    load.await_requests(REQUESTS_AFTER_RETURN);
    load.assert_passes();
    // The index has learned what one node filled during the outage, so the other nodes do not need
    // the origin.
    let requests = || alone.iter().map(|target| origin.requests_for(target)).sum::<u64>();
    let before_requests = requests();
    get_from_all_nodes(&site, &alone);
    assert_eq!(requests(), before_requests, "the origin got a request for a cached object");
    assert_sent_once(&origin, &alone);
    assert!(cluster.metric("node-0", "shoal_mode_changes_total") >= 3.0);
}

#[test]
fn invalidation_during_a_tier_outage_is_applied_afterwards() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    until_mode(&cluster, &NODES[..2], "hybrid");
    let target = "/o/5000/changed";
    for node in 0..2 {
        assert_eq!(cluster.edge(node).get(target).unwrap().body.len(), 5_000);
    }
    assert_eq!(origin.requests_for(target), 1);
    cluster.kill("super-0");
    until_mode(&cluster, &NODES[..2], "pure");
    let reply = cluster.edge(0).request("DELETE", target, &[]).unwrap();
    assert!(reply.head.status < 300, "{}", reply.head.status);
    let after = origin.bytes_for(target);

    let _revived = cluster.revive("super-0");
    until_mode(&cluster, &NODES[..2], "hybrid");
    // The invalidation is now applied as a purge, so the other node has to fetch the object again.
    until("the other node's copy is purged", SETTLE_DEADLINE, || {
        assert_eq!(cluster.edge(1).get(target).unwrap().body.len(), 5_000);
        (origin.bytes_for(target) == after + 5_000).then_some(())
    });
}

//! Tests that a cluster has one tier and one secret. A completely lost tier can be replaced, a
//! founder with an empty disk does not found a second tier, and no node follows a foreign tier.

use std::fs;
use std::time::Duration;

use serde_json::Value;

use crate::common::{
    Cluster, ClusterSetup, FinishedCommand, Origin, Process, VersionedOrigin, parse_version, turn,
    until, wide_turn,
};

/// Long enough for session leases to expire and for a new leader to be elected.
const SETTLE_DEADLINE: Duration = Duration::from_secs(60);
/// Longer than a fill lease, which lasts 10 s.
const HANGS_FOR: Duration = Duration::from_secs(12);
/// The number of concurrent slow fills, and the length of each.
const FILLS: usize = 16;
const FILL_BYTES: usize = 280_000;
/// More purges than the number of log entries that a new tier writes in its first seconds.
const PURGES: usize = 60;
/// The setting that lets a founder replace a lost tier.
const REPLACE: &str = "replace_lost_tier = true";

/// Puts `line` under `[cluster]` in a member's configuration.
fn configure(cluster: &Cluster, name: &str, line: &str) {
    let file = cluster.config_file(name);
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replacen("[cluster]\n", &format!("[cluster]\n{line}\n"), 1)).unwrap();
}

/// Kills a member and deletes its data.
fn lose(cluster: &Cluster, name: &str) {
    cluster.kill(name);
    fs::remove_dir_all(cluster.member_data(name)).unwrap();
}

fn purge(cluster: &Cluster, node: &str, target: &str) -> FinishedCommand {
    let url = format!("{}{target}", cluster.edge_url(0));
    cluster.control(node, &["purge", "--json", "--timeout", "30s", &url])
}

/// Purges, and asserts that every node acknowledges.
fn purge_everywhere(cluster: &Cluster, target: &str, nodes: usize) {
    let finished = purge(cluster, "node-0", target);
    assert_eq!(finished.code, Some(0), "{}{}", finished.output, finished.errors);
    let report: Value = serde_json::from_str(&finished.output).unwrap();
    assert_eq!(report["purges"][0]["nodes_acknowledged"], nodes, "{report}");
}

/// The version that each node serves.
fn served(cluster: &Cluster, target: &str, nodes: usize) -> Vec<u64> {
    (0..nodes).map(|node| parse_version(&cluster.edge(node).get(target).unwrap().body)).collect()
}

fn until_mode(cluster: &Cluster, nodes: usize, mode: &str) {
    let series = format!("shoal_mode{{mode=\"{mode}\"}}");
    until(&format!("all nodes are in mode {mode}"), SETTLE_DEADLINE, || {
        let all = (0..nodes).map(|node| format!("node-{node}"));
        all.into_iter().all(|node| cluster.metric(&node, &series) == 1.0).then_some(())
    });
}

#[test]
fn purges_reach_all_nodes_after_a_lost_tier_is_replaced() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 3).start();
    let first = "/a/one";
    let second = "/a/two";
    for target in [first, second] {
        assert_eq!(served(&cluster, target, 3), [0; 3]);
    }
    // Make the lost tier's log longer than the new tier's will be for a while.
    (0..PURGES).for_each(|n| purge_everywhere(&cluster, &format!("/none/{n}"), 3));

    let supers = ["super-0", "super-1", "super-2"];
    supers.iter().for_each(|name| lose(&cluster, name));
    until_mode(&cluster, 3, "pure");
    configure(&cluster, "super-0", REPLACE);
    let _supers: Vec<_> = supers.iter().map(|name| cluster.launch(name)).collect();
    supers.iter().for_each(|name| cluster.until_ready(name));
    until_mode(&cluster, 3, "super-node");

    let bodies = origin.bodies();
    assert_eq!(served(&cluster, second, 3), [0; 3]);
    assert_eq!(origin.bodies(), bodies, "what was stored is validated, not fetched again");
    let version = origin.change();
    purge_everywhere(&cluster, first, 3);
    assert_eq!(served(&cluster, first, 3), [version; 3], "purged with the new tier");
    assert_eq!(served(&cluster, second, 3), [0; 3], "not purged");
    // An uncached object is still fetched only once.
    let bodies = origin.bodies();
    assert_eq!(served(&cluster, "/a/new", 3), [version; 3]);
    assert_eq!(origin.bodies(), bodies + 1);
}

#[test]
fn auto_nodes_with_the_index_of_a_lost_tier_vote_in_its_replacement() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).flags(&["--auto", "3"]).start();
    let until_all_vote = || {
        until("three nodes vote", SETTLE_DEADLINE, || {
            let status = cluster.status("node-0");
            let members = status["members"].as_array()?.iter();
            (members.filter(|member| member["voter"] == true).count() == 3).then_some(())
        });
    };
    until_all_vote();
    let target = "/a/one";
    assert_eq!(served(&cluster, target, 3), [0; 3]);
    let nodes = ["node-0", "node-1", "node-2"];
    nodes.iter().for_each(|name| cluster.kill(name));

    configure(&cluster, "node-0", REPLACE);
    let with_data = cluster.launch("node-0");
    let data = cluster.member_data("node-0").join("raft");
    until("the founder names the remedy", SETTLE_DEADLINE, || {
        with_data.log().contains(&format!("remove {}", data.display())).then_some(())
    });
    drop(with_data);
    fs::remove_dir_all(data).unwrap();
    let _nodes = nodes.map(|name| cluster.revive(name));
    until_all_vote();
    until_mode(&cluster, 3, "super-node");
    let version = origin.change();
    // A node that has just changed its role may be between two sessions, so the purge may wait for
    // its lease to expire instead of an acknowledgement.
    assert_eq!(purge(&cluster, "node-0", target).code, Some(0));
    assert_eq!(served(&cluster, target, 3), [version; 3]);
    purge_everywhere(&cluster, target, 3);
}

#[test]
fn nodes_follow_another_tier_only_with_replace_lost_tier() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    let target = "/a/one";
    assert_eq!(served(&cluster, target, 2), [0; 2]);
    lose(&cluster, "super-0");
    let second = cluster.launch("super-0");
    let log = || fs::read_to_string(cluster.data_dir().join("logs/node-1.log")).unwrap();
    until("a node logs why it does not follow", SETTLE_DEADLINE, || {
        let log = log();
        let refusal = log.lines().find(|line| line.contains("a super-node refuses this node"))?;
        refusal.contains("cluster.replace_lost_tier = true").then_some(())
    });
    until("the super-node logs the refusal", SETTLE_DEADLINE, || {
        second.log().contains("belongs to another tier").then_some(())
    });
    assert_ne!(purge(&cluster, "node-0", target).code, Some(0), "the purge must fail");
    // The nodes' leases from the lost tier stay valid for a moment.
    until_mode(&cluster, 2, "pure");
    let version = origin.change();
    assert_eq!(served(&cluster, target, 2), [version; 2], "nodes validate every request meanwhile");

    drop(second);
    fs::remove_dir_all(cluster.member_data("super-0")).unwrap();
    configure(&cluster, "super-0", REPLACE);
    let _third = cluster.revive("super-0");
    until_mode(&cluster, 2, "hybrid");
    let version = origin.change();
    purge_everywhere(&cluster, target, 2);
    assert_eq!(served(&cluster, target, 2), [version; 2]);
}

#[test]
fn a_founder_with_an_empty_disk_waits_for_late_members() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 1).start();
    let tier = |member: &str| -> Option<Value> {
        let finished = cluster.control(member, &["members", "--json", "--timeout", "10s"]);
        serde_json::from_str(&finished.output).ok()
    };
    let founder = until("a list of members", SETTLE_DEADLINE, || tier("super-1"))["members"]
        .as_array()
        .unwrap()
        .iter()
        .find_map(|m| (m["name"] == "super-0").then(|| m["node_id"].clone()));
    cluster.kill("super-1");
    cluster.kill("super-2");
    lose(&cluster, "super-0");
    let first = cluster.launch("super-0");
    until("the founder waits", SETTLE_DEADLINE, || {
        first.log().contains("waiting for configured members").then_some(())
    });
    // Without a majority the founder cannot join yet. It must not found a tier after a restart
    // either.
    let _late = cluster.launch("super-1");
    until("the founder decides to join", SETTLE_DEADLINE, || {
        let joins = first.log().contains("joining it instead of founding one");
        (joins && cluster.member_data("super-0").join("raft/log/CURRENT").exists()).then_some(())
    });
    drop(first); // killed
    let _last: Vec<Process> = ["super-0", "super-2"].map(|name| cluster.launch(name)).into();
    ["super-0", "super-1", "super-2"].iter().for_each(|name| cluster.until_ready(name));
    for member in ["super-0", "super-1"] {
        // The founder is ready once it votes, shortly before its former ID is removed.
        let found = until("its former id is removed", SETTLE_DEADLINE, || {
            tier(member).filter(|found| found["removed"] == serde_json::json!([founder]))
        });
        let voters = found["members"].as_array().unwrap().iter().filter(|m| m["role"] == "voter");
        assert_eq!(voters.count(), 3, "{found}");
    }
}

#[test]
fn a_node_with_another_secret_is_refused() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    let target = "/a/one";
    assert_eq!(served(&cluster, target, 2), [0; 2]);
    cluster.stop_member("node-1");
    let other = folder.path().join("other-secret");
    fs::write(&other, "5a".repeat(32)).unwrap();
    let file = cluster.config_file("node-1");
    let config: toml::Table = fs::read_to_string(&file).unwrap().parse().unwrap();
    let right = config["cluster"]["secret_file"].as_str().unwrap().to_owned();
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replace(&right, other.to_str().unwrap())).unwrap();

    let wrong = cluster.launch("node-1");
    until("the node is not ready and reports why", SETTLE_DEADLINE, || {
        let (code, why) = cluster.readiness("node-1")?;
        (code == 503 && why.contains("cluster.secret_file")).then_some(())
    });
    until("its log names the file", SETTLE_DEADLINE, || {
        wrong.log().contains(other.to_str().unwrap()).then_some(())
    });
    let super_log = until("the super-node logs the refusal", SETTLE_DEADLINE, || {
        let log = fs::read_to_string(cluster.data_dir().join("logs/super-0.log")).unwrap();
        (log.contains("node-1 is refused") && log.contains("cluster.secret_file")).then_some(log)
    });
    for log in [super_log, wrong.log()] {
        assert!(!log.contains("5a5a5a5a"), "the secret appears in a log: {log}");
    }
    // The refused node still serves, but validates everything at the origin.
    let version = origin.change();
    purge_everywhere(&cluster, target, 1);
    assert_eq!(served(&cluster, target, 2), [version; 2]);

    drop(wrong);
    fs::write(&file, text).unwrap();
    let _right = cluster.revive("node-1");
    purge_everywhere(&cluster, target, 2);
}

#[test]
fn a_hung_super_node_causes_no_extra_origin_requests() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    // All fills together take longer than the super-node hangs.
    let origin = Origin::start(&["--rate", "256KiB"]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 2).start();
    let targets: Vec<_> = (0..FILLS).map(|n| format!("/o/{FILL_BYTES}/slow-{n}")).collect();
    let fetch = |node: usize| {
        let threads = targets.iter().map(|target| {
            let mut client = cluster.edge(node);
            let target = target.clone();
            std::thread::spawn(move || client.get(&target).unwrap().body.len())
        });
        threads.collect::<Vec<_>>()
    };
    let fills = fetch(0);
    until("all fills run", SETTLE_DEADLINE, || {
        targets.iter().all(|target| origin.requests_for(target) == 1).then_some(())
    });
    let leader = until("a leader", SETTLE_DEADLINE, || {
        cluster.fetch_own_status("super-0")?["leader"].as_str().map(str::to_owned)
    });
    let hung = ["super-0", "super-1", "super-2"].into_iter().find(|name| *name != leader).unwrap();
    let paused = cluster.pause(hung);
    std::thread::sleep(HANGS_FOR);
    let during = fetch(1);
    drop(paused);
    for download in fills.into_iter().chain(during) {
        assert_eq!(download.join().unwrap(), FILL_BYTES);
    }
    for target in &targets {
        assert_eq!(origin.requests_for(target), 1, "{target} was fetched twice");
    }
}

#[test]
fn a_purge_of_an_unknown_url_takes_no_lease() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 2);
    let cluster = setup.flags(&["--site", "purge={ from = [\"127.0.0.1\"] }"]).start();
    let leases = || cluster.metric("super-0", "shoal_index_leases_given_total");
    let purge = |target: &str| cluster.edge(0).request("PURGE", target, &[]).unwrap().head.status;
    assert_eq!((purge("/a/none"), leases()), (404, 0.0));
    cluster.edge(1).get("/a/one").unwrap();
    until("the fill is published", SETTLE_DEADLINE, || {
        let running = cluster.metric("super-0", "shoal_index_leases");
        (leases() == 1.0 && running == 0.0).then_some(())
    });
    assert_eq!((purge("/a/one"), leases()), (200, 1.0), "another node had it");
}

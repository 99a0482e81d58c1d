//! Super-nodes whose disks are restored from a snapshot, while the nodes keep theirs.

use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::common::{
    Cluster, ClusterSetup, VersionedOrigin, parse_version, run, shoal, turn, until,
};
use crate::hardware::{SUPER_NODES, await_leader, await_purge, list_others};

const DEADLINE: Duration = Duration::from_secs(60);

/// Copies the disk of a running member, once it has the history.
fn take_snapshot(cluster: &Cluster, name: &str) {
    until("the history has begun", DEADLINE, || {
        (cluster.control(name, &["history"]).code == Some(0)).then_some(())
    });
    let _paused = cluster.pause(name);
    let data = cluster.member_data(name);
    let copied = run(Command::new("cp").arg("-a").arg(&data).arg(data.with_extension("snapshot")));
    assert_eq!(copied.code, Some(0), "{}", copied.errors);
}

fn kill_and_restore(cluster: &Cluster, name: &str) {
    cluster.kill(name);
    restore_snapshot(cluster, name);
}

fn restore_snapshot(cluster: &Cluster, name: &str) {
    let data = cluster.member_data(name);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(data.with_extension("snapshot"), data).unwrap();
}

fn recover_tier(cluster: &Cluster) {
    let recover = |more: &[&str]| {
        let mut command = shoal(&["recover", "--restored", "--json", "--data-dir"]);
        let done = run(command.arg(cluster.member_data("super-0")).args(more));
        assert_eq!(done.code, Some(0), "{}", done.errors);
        serde_json::from_str::<Value>(&done.output).unwrap()
    };
    recover(&["--confirm", recover(&[])["token"].as_str().unwrap()]);
}

/// Changes a site, and waits until `node` has saved it.
fn set_lifetime(cluster: &Cluster, node: &str, site: &str, seconds: u32) {
    let changed =
        cluster.control(node, &["site", "set", site, &format!("ttl.default_s={seconds}")]);
    assert_eq!(changed.code, Some(0), "{}", changed.errors);
    until("the node has saved the site", DEADLINE, || {
        fs::read_to_string(cluster.member_data(node).join("sites.json"))
            .ok()?
            .find(&format!(":{seconds}"))
    });
}

#[test]
fn a_restored_follower_catches_up() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 1).start();
    let follower = list_others(await_leader(&cluster, &SUPER_NODES))[0];
    take_snapshot(&cluster, follower);
    await_purge(&cluster, &origin);
    kill_and_restore(&cluster, follower);
    let _restored = cluster.revive(follower);
    for check in [&["verify"][..], &["history", "--verify"]] {
        let done = cluster.control("node-0", check);
        assert_eq!(done.code, Some(0), "{}{}", done.output, done.errors);
    }
}

#[test]
fn a_restored_tier_is_noticed_after_its_log_has_grown_and_the_named_command_recovers_it() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    await_purge(&cluster, &origin);
    take_snapshot(&cluster, "super-0");
    await_purge(&cluster, &origin);
    set_lifetime(&cluster, "node-0", "default", 7654);
    let lost = cluster.call("node-0", "GET", "/v1/history", &Value::Null)["entries"][0].clone();
    cluster.stop_member("node-0");
    let position = || cluster.metric("super-0", "shoal_index_applied_position");
    let reached = position();
    kill_and_restore(&cluster, "super-0");
    let restored = cluster.revive("super-0");
    until("the log passes its former end", DEADLINE, || {
        cluster.call("super-0", "POST", "/v1/verify", &Value::Null);
        (position() > reached).then_some(())
    });
    let anchored = cluster
        .control("super-0", &["history", "--verify", "--expect", lost["hash"].as_str().unwrap()]);
    assert!(
        anchored.code == Some(1) && anchored.errors.contains("restored"),
        "{}",
        anchored.errors
    );

    let _node = cluster.launch("node-0");
    for name in ["node-0", "super-0"] {
        until("the command is named", DEADLINE, || {
            cluster.readiness(name)?.1.find("shoal recover --restored")
        });
    }
    let purge = cluster.control("node-0", &["purge", "--site", "default", "--yes"]);
    assert_eq!(purge.code, Some(1));
    assert!((purge.output + &purge.errors).contains("shoal recover --restored"));

    drop(restored);
    recover_tier(&cluster);
    let version = origin.change();
    let _recovered = cluster.revive("super-0");
    cluster.until_ready("node-0");
    let served = parse_version(&cluster.edge(0).get("/a").unwrap().body);
    assert_eq!(served, version, "a node may have missed the lost purges, so it validates");
    await_purge(&cluster, &origin);
    assert!(cluster.control("node-0", &["history"]).output.contains("recover restored"));
    until("the node restores the site", DEADLINE, || {
        cluster.control("super-0", &["site", "get", "default"]).output.find("7654")
    });
}

#[test]
fn returning_nodes_restore_the_newest_sites_except_one_that_was_set_again() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    let kept = serde_json::json!({ "hosts": ["kept.test"], "origin": origin.url() });
    let set = || cluster.call("super-0", "PUT", "/v1/sites/kept", &kept)["revision"].clone();
    let get = |site: &str| cluster.control("super-0", &["site", "get", site]).output;
    set();
    until("the file's site is in the index", DEADLINE, || get("default").find("origin"));
    take_snapshot(&cluster, "super-0");
    set_lifetime(&cluster, "node-0", "kept", 7001);
    let nodes = [("node-0", 7002), ("node-1", 7003)];
    for (node, seconds) in nodes {
        set_lifetime(&cluster, node, "default", seconds);
        cluster.stop_member(node);
    }
    cluster.stop_member("super-0");
    restore_snapshot(&cluster, "super-0");
    recover_tier(&cluster);
    let _recovered = cluster.revive("super-0");
    let revision = set();
    let _nodes = nodes.map(|(node, seconds)| {
        let process = cluster.revive(node);
        until("the node restores the site", DEADLINE, || {
            get("default").find(&format!("= {seconds}"))
        });
        process
    });
    assert!(!get("kept").contains("= 7001"));
    assert_eq!(set(), revision, "only the first unchanged set is committed");
}

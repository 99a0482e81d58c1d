//! Tests the life of a pin in a cluster: its copies after a loss and a drain, its refusals, and its
//! end by a purge or by `shoal unpin`.

use std::time::Duration;

use serde_json::{Value, json};

use crate::common::{Cluster, ClusterSetup, FinishedCommand, Origin, turn, until};

const DEADLINE: Duration = Duration::from_secs(40);
const BODY_BYTES: f64 = 700_000.0;
const TARGET: &str = "/o/700000/pinned";
const LARGE_TARGET: &str = "/o/5000000/large";
const NODES: [&str; 3] = ["node-0", "node-1", "node-2"];

fn start(folder: &tempfile::TempDir, origin: &Origin) -> Cluster {
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 3);
    setup.flags(&["--store-budget", "16MiB"]).start()
}

fn pin(cluster: &Cluster, target: &str, flags: &[&str]) -> FinishedCommand {
    let url = format!("{}{target}", cluster.edge_url(0));
    cluster.control("super-0", &[&["pin", &url, "--json"], flags].concat())
}

fn read_report(finished: &FinishedCommand) -> Value {
    assert_eq!(finished.code, Some(0), "{}{}", finished.output, finished.errors);
    serde_json::from_str(&finished.output).unwrap()
}

/// Waits until exactly `count` of the nodes protect the body, and returns them.
fn wait_for_keepers<'a>(cluster: &Cluster, nodes: &[&'a str], count: usize) -> Vec<&'a str> {
    until(&format!("{count} of {nodes:?} keep the object"), DEADLINE, || {
        let keeps = |node: &&str| cluster.metric(node, "shoal_pinned_bytes") >= BODY_BYTES;
        Some(nodes.iter().copied().filter(keeps).collect::<Vec<_>>()).filter(|it| it.len() == count)
    })
}

fn wait_for_state(cluster: &Cluster, node: &str, state: &str) {
    until(&format!("{node} reports a pin that is {state}"), DEADLINE, || {
        let is_listed = cluster.call(node, ("GET", "/v1/pins/a"), &json!({}))["state"] == state;
        let metric = cluster.metric(node, "shoal_pins");
        (is_listed && cluster.fetch_own_status(node)?["pins"][state] == 1 && metric == 1.0)
            .then_some(())
    });
}

#[test]
fn lost_copies_are_replaced_without_the_origin_or_reported() {
    let _turn = turn();
    let (folder, origin) = (tempfile::tempdir().unwrap(), Origin::start(&[]));
    let cluster = start(&folder, &origin);
    let report = read_report(&pin(&cluster, TARGET, &["--id", "a"]));
    assert_eq!((&report["state"], &report["copies_present"]), (&json!("ready"), &json!(2)));
    drop(origin);

    let lost = wait_for_keepers(&cluster, &NODES, 2)[0];
    let left: Vec<_> = NODES.into_iter().filter(|node| *node != lost).collect();
    let [_first, mut second] =
        [0, 1].map(|at| cluster.restart_with(left[at], "cluster", "repair_after = \"1s\""));
    cluster.stop_member(lost);
    wait_for_keepers(&cluster, &left, 2);
    wait_for_state(&cluster, left[0], "ready");

    second.terminate();
    wait_for_state(&cluster, left[0], "degraded");
    assert_eq!(cluster.status(left[0])["pins"]["degraded"], 1);
}

#[test]
fn drain_moves_the_only_copy_and_unpin_releases_it() {
    let _turn = turn();
    let (folder, origin) = (tempfile::tempdir().unwrap(), Origin::start(&[]));
    let cluster = start(&folder, &origin);
    read_report(&pin(&cluster, TARGET, &["--id", "a", "--copies", "1"]));
    let leaving = wait_for_keepers(&cluster, &NODES, 1)[0];
    read_report(&cluster.control(leaving, &["drain", "--json", "--timeout", "60s"]));
    cluster.kill(leaving);
    let left: Vec<_> = NODES.into_iter().filter(|node| *node != leaving).collect();
    wait_for_keepers(&cluster, &left, 1);

    let url = format!("{}{TARGET}", cluster.edge_url(0));
    assert_eq!(read_report(&cluster.control(left[0], &["unpin", &url, "--json"]))["id"], "a");
    wait_for_keepers(&cluster, &left, 0);
    let list = read_report(&cluster.control(left[1], &["pins", "--json"]));
    assert_eq!((&list["pins"], &list["used_bytes"]), (&json!([]), &json!(0)));
}

#[test]
fn refused_and_failed_pins_keep_nothing_and_a_purge_wins() {
    let _turn = turn();
    let (folder, origin) = (tempfile::tempdir().unwrap(), Origin::start(&[]));
    let cluster = start(&folder, &origin);
    for (flags, words) in [
        (["--copies", "4"], "copies is 4, and 3 nodes can keep pins"),
        (["--copies", "0"], "copies is 0"),
        (["--id", "a/b"], "id is \"a/b\""),
    ] {
        let refused = pin(&cluster, TARGET, &flags);
        assert!(refused.code == Some(1) && refused.errors.contains(words), "{}", refused.errors);
    }
    assert_eq!(origin.requests_for(TARGET), 0);

    read_report(&pin(&cluster, TARGET, &["--id", "a", "--copies", "3"]));
    read_report(&pin(&cluster, LARGE_TARGET, &["--id", "b", "--copies", "3"]));
    let refused = pin(&cluster, LARGE_TARGET, &["--id", "c", "--copies", "3"]);
    let sizes = "needs 14.3 MiB for all its copies, and 7.6 MiB of the quota of 23.9 MiB are free";
    assert!(refused.code == Some(1) && refused.errors.contains(sizes), "{}", refused.errors);
    read_report(&cluster.control("node-0", &["unpin", "b", "--json"]));
    until("the refused pin keeps nothing", DEADLINE, || {
        let is_small = |node: &&str| cluster.metric(node, "shoal_pinned_bytes") < 2.0 * BODY_BYTES;
        NODES.iter().all(is_small).then_some(())
    });
    read_report(&cluster.control("node-0", &["unpin", "c", "--json"]));

    let failed = pin(&cluster, "/no-such-object", &["--id", "a"]);
    assert!(failed.code == Some(1) && failed.errors.contains("404"), "{}", failed.errors);
    let kept = cluster.call("node-1", ("GET", "/v1/pins/a"), &json!({}));
    assert_eq!((&kept["state"], &kept["copies"]), (&json!("ready"), &json!(3)), "{kept}");
    wait_for_keepers(&cluster, &NODES, 3);

    let url = format!("{}{TARGET}", cluster.edge_url(0));
    read_report(&cluster.control("node-0", &["purge", &url, "--json"]));
    wait_for_keepers(&cluster, &NODES, 0);
    wait_for_state(&cluster, "node-2", "purged");
}

#[test]
fn damaged_copy_is_found_and_replaced() {
    let _turn = turn();
    let (folder, origin) = (tempfile::tempdir().unwrap(), Origin::start(&[]));
    let cluster = start(&folder, &origin);
    read_report(&pin(&cluster, TARGET, &["--id", "a", "--copies", "3"]));
    cluster.stop_member("node-1");
    let folders = std::fs::read_dir(cluster.member_data("node-1").join("store/bodies")).unwrap();
    for file in folders.flat_map(|folder| std::fs::read_dir(folder.unwrap().path()).unwrap()) {
        let path = file.unwrap().path();
        let flipped: Vec<u8> = std::fs::read(&path).unwrap().iter().map(|byte| !byte).collect();
        std::fs::write(&path, flipped).unwrap();
    }
    let _revived = cluster.revive("node-1");
    until("the damage is found, and the copy replaced", DEADLINE, || {
        let is_found = cluster.metric("node-1", "shoal_store_corrupt_chunks_total") > 0.0;
        let is_copied = cluster.metric("node-1", "shoal_peer_copies_taken_total") > 0.0;
        (is_found && is_copied).then_some(())
    });
    wait_for_keepers(&cluster, &NODES, 3);
    assert_eq!(origin.requests_for(TARGET), 1);
}

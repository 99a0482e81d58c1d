//! A rolling upgrade from the last release under verified load. At every stage, members of both
//! versions must apply the purges and site changes that any node accepts. Members of release 0.1
//! must never be made to keep pins.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use super::load::{FaultLoadPlan, RunningLoad, loadtest};
use super::rolling::DRAIN_DELAY;
use crate::busy_nodes::{FEW_CLIENTS, OBJECTS, fetch_all, sum_metric};
use crate::common::{
    Client, Cluster, ClusterSetup, Origin, VersionedOrigin, parse_version, until, whole_turn,
    wide_turn,
};
use crate::full_cluster::{count_misses, read_everywhere, set_budget};
use crate::hardware::await_purge;

const NODES: usize = 3;
/// The deadline for a site change to reach every node, and for a member to report its new version.
const DEADLINE: Duration = Duration::from_secs(30);
/// The host of the site that the release creates, and that is purged at every stage.
const HOST: &str = "purged.test";
/// The host of a second such site, which has `access = "origin"`.
const PRIVATE_HOST: &str = "private.test";
const PAGE: &str = "/pages/a";
/// A path that the two versions encode differently in cache keys.
const ENCODED_PAGE: &str = "/pages/a%2fb";

fn control(cluster: &Cluster, node: usize, arguments: &[&str]) {
    let done = cluster.control(&format!("node-{node}"), arguments);
    assert_eq!(done.code, Some(0), "node-{node}: {arguments:?}: {}{}", done.output, done.errors);
}

/// The version of the page that a node serves; `None` unless the host's site points to the
/// [`VersionedOrigin`].
fn fetch_version(cluster: &Cluster, node: usize, host: &str, path: &str) -> Option<u64> {
    let mut client = Client::for_host(cluster.edge_url(node), host);
    let token = [("authorization", "Bearer reader")];
    let headers = if host == PRIVATE_HOST { &token[..] } else { &[] };
    let reply = client.request("GET", path, headers).unwrap();
    (reply.head.status == 200).then(|| parse_version(&reply.body))
}

fn await_site(cluster: &Cluster, host: &str, exists: bool) {
    for node in 0..NODES {
        until(&format!("node-{node} serves {host}: {exists}"), DEADLINE, || {
            (fetch_version(cluster, node, host, PAGE).is_some() == exists).then_some(())
        });
    }
}

fn add_site(cluster: &Cluster, node: usize, name: &str, host: &str, pages: &VersionedOrigin) {
    let hosts = format!("hosts=[{host:?}]");
    let origin = format!("origin={}", pages.url());
    control(cluster, node, &["site", "set", name, &hosts, &origin]);
    await_site(cluster, host, true);
}

/// Sends every kind of purge and a site change to every node, and checks the effect on all nodes.
fn check_stage(cluster: &Cluster, pages: &VersionedOrigin, stage: &str) {
    println!("stage {stage}");
    for node in 0..NODES {
        // Once a private page has changed, release 0.1 revalidates it for every request, so each
        // stage uses new paths.
        let private = ["url", "prefix"].map(|by| format!("/{by}/{stage}/{node}"));
        let private_url = format!("http://{PRIVATE_HOST}{}", private[0]);
        let purges: [((&str, &str), &[&str]); 7] = [
            ((HOST, PAGE), &["http://purged.test/pages/a"]),
            ((HOST, PAGE), &["--prefix", "http://purged.test/pages/"]),
            ((HOST, PAGE), &["--site", "purged", "--tag", "all"]),
            ((HOST, PAGE), &["--site", "purged"]),
            ((HOST, ENCODED_PAGE), &["http://purged.test/pages/a%2fb"]),
            ((PRIVATE_HOST, &private[0]), &[&private_url]),
            ((PRIVATE_HOST, &private[1]), &["--prefix", "http://private.test/prefix/"]),
        ];
        for ((host, path), purge) in purges {
            let served =
                || Vec::from_iter((0..NODES).map(|node| fetch_version(cluster, node, host, path)));
            // Wait until all nodes have cached the page. Otherwise the new version would be served
            // without any purge.
            let version =
                until(&format!("{stage}: all nodes cache {host}{path}"), DEADLINE, || {
                    let before = served();
                    let version = pages.change();
                    (served() == before).then_some(version)
                });
            control(cluster, node, &[&["purge", "--yes"], purge].concat());
            assert_eq!(served(), [Some(version); NODES], "{stage}: node-{node} purged {purge:?}");
        }
        let name = format!("{stage}-{node}");
        let host = format!("{name}.test");
        add_site(cluster, node, &name, &host, pages);
        control(cluster, (node + 1) % NODES, &["site", "delete", &name]);
        await_site(cluster, &host, false);
    }
}

/// The members that report the version being built. A build of 4d7cdd6 may report the same, but has
/// no `log_disk` in its status.
fn list_upgraded(cluster: &Cluster) -> BTreeSet<String> {
    let status = cluster.status("node-0");
    let members = status["members"].as_array().unwrap().iter();
    // The release shows the capacity that a node appends to its version.
    let upgraded = members.filter(|member| {
        member["version"].as_str().unwrap().split("+mib.").next() == Some(env!("CARGO_PKG_VERSION"))
    });
    let names = upgraded.map(|member| member["name"].as_str().unwrap().to_owned());
    names
        .filter(|name| {
            cluster.fetch_own_status(name).is_some_and(|it| it.get("log_disk").is_some())
        })
        .collect()
}

fn find_release() -> PathBuf {
    let release = std::env::var_os("UPGRADE_FROM");
    release.unwrap_or_else(|| panic!("UPGRADE_FROM is not set: run make upgrade")).into()
}

/// Replaces the members in this order.
fn upgrade(order: [&str; 6]) {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let pages = VersionedOrigin::start();
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(3, NODES);
    let cluster = setup.program(&find_release()).start();
    assert_eq!(list_upgraded(&cluster), BTreeSet::new(), "the release has this tree's version");
    add_site(&cluster, 0, "purged", HOST, &pages);
    add_site(&cluster, 0, "private", PRIVATE_HOST, &pages);
    control(&cluster, 0, &["site", "set", "private", "access=\"origin\""]);
    let edges: Vec<_> = (0..NODES).map(|node| cluster.edge_url(node)).collect();
    let mut load = RunningLoad::start(FaultLoadPlan {
        command: loadtest(),
        edges: &edges,
        origin: origin.url(),
        folder: folder.path(),
        origin_ratio: "1.1",
    });
    check_stage(&cluster, &pages, "release");
    let mut upgraded = BTreeSet::new();
    let mut processes = Vec::new();
    for member in order {
        if let Some(node) = member.strip_prefix("node-") {
            let mut others = edges.clone();
            others.remove(node.parse().unwrap());
            load.use_edges(&others);
            std::thread::sleep(DRAIN_DELAY);
        }
        cluster.stop_member(member);
        processes.push(cluster.revive(member));
        load.use_edges(&edges);
        upgraded.insert(member.to_owned());
        until(&format!("exactly {upgraded:?} are upgraded"), DEADLINE, || {
            (list_upgraded(&cluster) == upgraded).then_some(())
        });
        check_stage(&cluster, &pages, member);
        control(&cluster, 0, &["verify"]);
        load.assert_running();
    }
    load.assert_passes();
    control(&cluster, 0, &["history", "--verify"]);
}

#[test]
#[ignore = "needs the last release: make upgrade"]
fn super_nodes_first() {
    upgrade(["super-0", "super-1", "super-2", "node-0", "node-1", "node-2"]);
}

#[test]
#[ignore = "needs the last release: make upgrade"]
fn nodes_first() {
    upgrade(["node-0", "node-1", "node-2", "super-2", "super-1", "super-0"]);
}

/// Upgrades a cluster whose content does not fit twice, and reads all content after each node. The first
/// upgraded node gets `first_budget`.
fn measure_origin_cost(first_budget: &str) {
    const CONTENT: (usize, usize) = (290, 100_000);
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(3, NODES);
    let setup = setup.flags(&["--store-budget", "16MiB", "--store-memory", "1MiB"]);
    let cluster = setup.program(&find_release()).start();
    read_everywhere(&cluster, &origin, CONTENT);
    set_budget(&cluster, "node-0", first_budget);
    let before = origin.requests();
    let mut processes = Vec::new();
    let mut readers = [0, 1, 2];
    for member in ["super-0", "node-0", "super-1", "node-1", "super-2", "node-2"] {
        cluster.stop_member(member);
        processes.push(cluster.revive(member));
        until(&format!("{member} is upgraded"), DEADLINE, || {
            list_upgraded(&cluster).contains(member).then_some(())
        });
        if member.starts_with("node-") {
            readers.rotate_left(1);
            count_misses(&cluster, &origin, &readers, CONTENT);
        }
    }
    // The last reads may have moved objects to new owners.
    count_misses(&cluster, &origin, &readers, CONTENT);
    let percent = (origin.requests() - before) as f64 * 100.0 / CONTENT.0 as f64;
    println!(
        "disks of {first_budget}, 16MiB and 16MiB: the origin sent {percent:.1} % of the content"
    );
    assert!(percent < 5.0);
}

#[test]
#[ignore = "needs the last release: make upgrade"]
fn a_full_cluster_keeps_its_content() {
    measure_origin_cost("16MiB");
}

#[test]
#[ignore = "needs the last release: make upgrade"]
fn a_full_cluster_keeps_its_content_when_the_weights_begin_to_apply() {
    measure_origin_cost("24MiB");
}

/// The release applies the log without the history, and must still agree with the others.
#[test]
#[ignore = "needs the last release: make upgrade"]
fn the_history_begins_anew_after_a_super_node_was_rolled_back() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let pages = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), pages.url()).members(3, 1).start();
    let await_history = || {
        until("all voters have one history", DEADLINE, || {
            (cluster.control("node-0", &["history", "--verify"]).code == Some(0)).then_some(())
        })
    };
    await_history();
    cluster.stop_member("super-2");
    let release = cluster.launch_program("super-2", &find_release());
    cluster.until_ready("super-2");
    await_purge(&cluster, &pages);
    let report = cluster.call("node-0", "POST", "/v1/verify", &serde_json::Value::Null);
    let digests =
        report["super_nodes"].as_array().unwrap().iter().map(|it| it["running_digest"].as_str());
    assert_eq!(BTreeSet::from_iter(digests).len(), 1, "{report}");
    drop(release);
    let _upgraded = cluster.revive("super-2");
    await_history();
    await_purge(&cluster, &pages);
    control(&cluster, 0, &["verify"]);
}

/// Release 0.1 commits only the first publication of a batch, and ignores the batch's report to
/// the homes. The node must publish the others again.
#[test]
#[ignore = "needs the last release: make upgrade"]
fn super_nodes_of_the_release_learn_every_object_of_a_busy_node() {
    const SUPER_NODES: [&str; 3] = ["super-0", "super-1", "super-2"];
    // Members that miss their deadlines fill objects again.
    let _turn = whole_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(3, 2);
    let cluster = setup.program(&find_release()).start();
    let _upgraded = ["node-0", "node-1"].map(|member| {
        cluster.stop_member(member);
        cluster.revive(member)
    });
    until("both nodes are upgraded", DEADLINE, || {
        (list_upgraded(&cluster).len() == 2).then_some(())
    });

    let bodies = fetch_all(&cluster, 0, OBJECTS);
    until("all leases have ended", DEADLINE, || {
        (sum_metric(&cluster, &SUPER_NODES, "shoal_index_leases") == 0.0).then_some(())
    });
    until("the index has all objects", DEADLINE, || {
        (cluster.metric("super-0", "shoal_index_heads") == OBJECTS as f64).then_some(())
    });
    assert!(fetch_all(&cluster, 1, FEW_CLIENTS) == bodies);
    assert_eq!(origin.requests(), OBJECTS as u64, "an object was not published");
}

/// Waits until a command fails with this message, because views reflect a restart only after a delay.
fn await_refusal(cluster: &Cluster, member: &str, arguments: &[&str], words: &str) {
    until(&format!("{arguments:?} fails with {words:?}"), DEADLINE, || {
        let done = cluster.control(member, arguments);
        assert_eq!(done.code, Some(1), "{arguments:?}: {}{}", done.output, done.errors);
        done.errors.contains(words).then_some(())
    });
}

/// Starts the release as `super-2` until it has logged these words.
fn await_log_of_release(cluster: &Cluster, words: &str) {
    let process = cluster.launch_program("super-2", &find_release());
    until(&format!("the release logs {words:?}"), DEADLINE, || {
        process.log().contains(words).then_some(())
    });
}

#[test]
#[ignore = "needs release 0.1: make upgrade RELEASE=53f7af44"]
fn members_of_release_0_1_keep_no_pins() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(3, NODES);
    let cluster = setup.program(&find_release()).start();
    let replace = |member: &str| {
        cluster.stop_member(member);
        cluster.revive(member)
    };
    let url = format!("{}/o/700000/pinned", cluster.edge_url(0));
    let pin = ["pin", &url, "--id", "a", "--copies", "2"];
    let [_kept, mut leaving] = ["node-1", "node-2"].map(replace);
    await_refusal(&cluster, "node-1", &pin, "upgrade all super-nodes");
    await_refusal(&cluster, "node-1", &["pins"], "upgrade all super-nodes");
    let others = ["super-0", "super-1"].map(replace);
    await_refusal(&cluster, "node-1", &pin, "super-2 runs version 0.1.");
    cluster.stop_member("super-2");
    await_refusal(&cluster, "node-1", &pin, "super-2 runs version 0.1.");
    let mut last = cluster.revive("super-2");

    let everywhere = ["pin", &url, "--copies", "3"];
    await_refusal(&cluster, "super-0", &everywhere, "copies is 3, and 2 nodes can keep pins");
    control(&cluster, 1, &pin);
    assert_eq!(cluster.edge(0).get("/o/700000/pinned").unwrap().body.len(), 700_000);
    leaving.terminate();
    until("the copy that the release caches does not count", DEADLINE, || {
        let pin = cluster.call("super-0", "GET", "/v1/pins/a", &serde_json::Value::Null);
        (pin["state"] == "degraded" && pin["copies_present"] == 1).then_some(())
    });

    // The audit waits until every super-node has applied the pin.
    control(&cluster, 1, &["verify"]);
    last.terminate();
    last.wait(DEADLINE);
    await_log_of_release(&cluster, "holds a record that cannot be read");
    std::fs::remove_dir_all(cluster.member_data("super-2")).unwrap();
    // The release logs only the last reply to its requests, which need not be a refusal.
    let _empty = cluster.launch_program("super-2", &find_release());
    until("both super-nodes refuse the release", DEADLINE, || {
        others.iter().all(|other| other.log().contains("this cluster uses pins")).then_some(())
    });
}

//! Tests a cluster whose super-nodes are gone, and purges while most nodes are gone.

use std::fs;
use std::time::Duration;

use crate::common::{
    Cluster, ClusterSetup, Process, VersionedOrigin, contains_bytes, free_port, parse_version,
    turn, until, wide_turn,
};

const DEADLINE: Duration = Duration::from_secs(60);
const NODES: [&str; 3] = ["node-0", "node-1", "node-2"];

fn read_version(cluster: &Cluster, node: usize, path: &str) -> u64 {
    parse_version(&cluster.edge(node).get(path).unwrap().body)
}

fn count_requests(origin: &VersionedOrigin) -> u64 {
    origin.bodies() + origin.not_modified()
}

/// Reads a path at every node, and returns how many requests that has cost the origin.
fn read_everywhere(cluster: &Cluster, origin: &VersionedOrigin, path: &str, version: u64) -> u64 {
    let before = count_requests(origin);
    for node in 0..NODES.len() {
        assert_eq!(read_version(cluster, node, path), version, "{path} at node {node}");
    }
    count_requests(origin) - before
}

/// Returns the command's output if the purge has failed.
fn purge(cluster: &Cluster, path: &str) -> Result<(), String> {
    let finished = cluster.control("node-0", &["purge", &format!("{}{path}", cluster.edge_url(0))]);
    if finished.code == Some(0) { Ok(()) } else { Err(finished.output + &finished.errors) }
}

fn start_cluster(folder: &tempfile::TempDir, origin: &VersionedOrigin) -> Cluster {
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, NODES.len()).start();
    cluster.until_witnesses_are_known();
    cluster
}

/// Gives a stopped node another cluster address, as a new pod has.
fn move_node(cluster: &Cluster, name: &str) {
    let file = cluster.config_file(name);
    let mut config: toml::Table = fs::read_to_string(&file).unwrap().parse().unwrap();
    config["cluster"]["listen"] = format!("127.0.0.1:{}", free_port()).into();
    fs::write(file, config.to_string()).unwrap();
}

/// `Some` if a member has this state in the view of `observer`.
fn check_state(cluster: &Cluster, observer: &str, name: &str, state: &str) -> Option<()> {
    let status = cluster.fetch_own_status(observer)?;
    let mut members = status["members"].as_array()?.iter();
    members.any(|it| it["name"] == name && it["state"] == state).then_some(())
}

fn revive_all(cluster: &Cluster, names: &[&str]) -> Vec<Process> {
    let processes = names.iter().map(|name| cluster.launch(name)).collect();
    names.iter().for_each(|name| cluster.until_ready(name));
    processes
}

#[test]
fn without_the_tier_nodes_stay_one_cache_and_apply_writes() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = start_cluster(&folder, &origin);
    for path in ["/kept", "/early", "/late"] {
        assert_eq!(read_everywhere(&cluster, &origin, path, 0), 1);
    }
    cluster.kill("super-0");
    origin.change();
    let write = |path| cluster.edge(0).request("PUT", path, &[("content-length", "0")]).unwrap();
    write("/early");
    until("all sessions have expired", DEADLINE, || {
        assert_eq!(read_everywhere(&cluster, &origin, "/kept", 0), 0);
        NODES.iter().all(|name| cluster.metric(name, "shoal_session_up") == 0.0).then_some(())
    });
    write("/late");
    for path in ["/early", "/late"] {
        for node in 0..NODES.len() {
            until("the new page", DEADLINE, || {
                (read_version(&cluster, node, path) == 1).then_some(())
            });
        }
        until("hits again", DEADLINE, || {
            (read_everywhere(&cluster, &origin, path, 1) == 0).then_some(())
        });
    }
    assert_eq!(read_everywhere(&cluster, &origin, "/new", 1), 1);
    assert_eq!(read_everywhere(&cluster, &origin, "/kept", 0), 0);
}

#[test]
fn nodes_that_restart_without_the_tier_keep_their_hits_and_learn_missed_purges() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = start_cluster(&folder, &origin);
    for path in ["/kept", "/purged"] {
        assert_eq!(read_everywhere(&cluster, &origin, path, 0), 1);
    }
    cluster.kill("node-2");
    origin.change();
    purge(&cluster, "/purged").unwrap();
    for name in ["super-0", "node-0", "node-1"] {
        cluster.kill(name);
    }
    move_node(&cluster, "node-2");
    let _revived = revive_all(&cluster, &NODES);
    assert!(cluster.metric("node-2", "shoal_fence_position") > 0.0);
    assert_eq!(read_everywhere(&cluster, &origin, "/kept", 0), 0);
    assert_eq!(read_version(&cluster, 2, "/purged"), 1);
    assert_eq!(read_everywhere(&cluster, &origin, "/purged", 1), 0);
}

#[test]
fn a_write_in_an_outage_outlasts_its_node_which_the_others_stop_calling() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = start_cluster(&folder, &origin);
    read_everywhere(&cluster, &origin, "/page", 0);
    until("the page is published", DEADLINE, || {
        (cluster.metric("super-0", "shoal_index_heads") > 0.0).then_some(())
    });
    cluster.kill("super-0");
    // The index never learns of this page.
    read_everywhere(&cluster, &origin, "/new", 0);
    origin.change();
    for path in ["/page", "/new"] {
        cluster.edge(0).request("PUT", path, &[("content-length", "0")]).unwrap();
    }
    until("a peer has saved the writes", DEADLINE, || {
        (cluster.metric("node-1", "shoal_invalidations_pending") >= 4.0).then_some(())
    });
    cluster.kill("node-0");
    until("node-1 takes node-0 for down", DEADLINE, || {
        check_state(&cluster, "node-1", "node-0", "down")
    });
    let _tier = cluster.revive("super-0");
    until("the fences", DEADLINE, || {
        (cluster.metric("node-2", "shoal_fences") == 4.0).then_some(())
    });
    cluster.kill("node-2");
    let _node = cluster.revive("node-2");
    assert_eq!(["/page", "/new"].map(|path| read_version(&cluster, 2, path)), [1, 1]);
}

#[test]
fn a_hung_peer_that_is_no_witness_counts_as_down_until_it_answers() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 10).start();
    // The nine nodes with the lowest ids are the witnesses.
    let status = cluster.fetch_own_status("super-0").unwrap();
    let mut members = status["members"].as_array().unwrap().clone();
    members.sort_by_key(|it| u64::from_str_radix(it["node_id"].as_str().unwrap(), 16).unwrap());
    let names = members.iter().map(|it| it["name"].as_str().unwrap());
    let names: Vec<_> = names.filter(|name| *name != "super-0").collect();
    let observer = names[0];
    let peer = names[9];
    until("the observer knows the witnesses and the peer", DEADLINE, || {
        check_state(&cluster, observer, peer, "up")?;
        let saved = fs::read(cluster.member_data(observer).join("fences")).ok()?;
        names[..9].iter().all(|name| contains_bytes(&saved, name.as_bytes())).then_some(())
    });
    cluster.kill("super-0");
    let edge = observer.trim_start_matches("node-").parse().unwrap();
    let mut misses = 0;
    let mut miss_until = |state: &str| {
        until(&format!("{observer} takes {peer} for {state}"), DEADLINE, || {
            misses += 1;
            read_version(&cluster, edge, &format!("/new-{misses}"));
            check_state(&cluster, observer, peer, state)
        });
    };
    let paused = cluster.pause(peer);
    miss_until("down");
    drop(paused);
    miss_until("up");
}

#[test]
fn purges_fail_while_most_nodes_are_silent_until_those_are_declared_lost() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = start_cluster(&folder, &origin);
    read_version(&cluster, 0, "/page");
    cluster.kill("node-1");
    cluster.kill("node-2");
    origin.change();
    let error = purge(&cluster, "/page").unwrap_err();
    assert_eq!(read_version(&cluster, 0, "/page"), 1, "the fence stays committed");
    let remedy = error.split('`').find(|part| part.ends_with(" node-1 node-2")).expect(&error);
    let remedy: Vec<_> = remedy.split(' ').skip(1).collect();
    until("both are lost", DEADLINE, || {
        (cluster.control("node-0", &remedy).code == Some(0)).then_some(())
    });
    purge(&cluster, "/page").unwrap();
}

#[test]
fn stopped_nodes_block_no_purge_and_do_not_undo_it_when_they_return_alone() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = start_cluster(&folder, &origin);
    read_everywhere(&cluster, &origin, "/page", 0);
    // `shoal up` turns off the drain after a stop signal. Revived nodes have the default.
    NODES[1..].iter().for_each(|name| cluster.stop_member(name));
    let mut stopping = revive_all(&cluster, &NODES[1..]);
    stopping.iter_mut().for_each(Process::terminate);
    assert!(stopping.iter_mut().all(|node| node.wait(DEADLINE).success()));
    origin.change();
    purge(&cluster, "/page").unwrap();
    cluster.kill("super-0");
    cluster.kill("node-0");
    let _revived = revive_all(&cluster, &NODES[1..]);
    assert_eq!([1, 2].map(|node| read_version(&cluster, node, "/page")), [1, 1]);
}

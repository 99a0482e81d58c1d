//! Severs links between hosts, in one or both directions, while all nodes are under load.

use std::time::Duration;

use super::lab::{LabCluster, is_root};
use crate::common::{until, wide_turn};

/// Longer than an election, and than a session lease of 6 s.
const PARTITION_DURATION: Duration = Duration::from_secs(8);
const SETTLE_DEADLINE: Duration = Duration::from_secs(40);
const SUPERS: [&str; 3] = ["super-0", "super-1", "super-2"];

fn others(name: &str) -> Vec<&'static str> {
    SUPERS.into_iter().filter(|other| *other != name).collect()
}

/// Returns the leader and term if all super-nodes agree on them.
fn agreed_leader(cluster: &LabCluster) -> Option<(String, u64)> {
    let mut named = SUPERS.iter().map(|name| cluster.leader(name)).collect::<Option<Vec<_>>>()?;
    named.dedup();
    (named.len() == 1).then(|| named.remove(0))
}

type BrokenLink = (String, String);

/// Severs links for a while under load, and checks that all super-nodes agree on a leader afterwards.
fn assert_survives(
    cluster: &LabCluster,
    origin_ratio: &str,
    broken_links: impl Fn(&str) -> Vec<BrokenLink>,
) {
    let load = cluster.load(origin_ratio);
    let (leader, term) = until("a leader", SETTLE_DEADLINE, || agreed_leader(cluster));
    let broken_links = broken_links(&leader);
    broken_links.iter().for_each(|(from, to)| cluster.lab.sever(from, to));
    std::thread::sleep(PARTITION_DURATION);
    broken_links.iter().for_each(|(from, to)| cluster.lab.heal(from, to));
    let (_, last) = until("all agree again", SETTLE_DEADLINE, || agreed_leader(cluster));
    assert!(last >= term, "the term went back from {term} to {last}");
    load.assert_passes();
}

/// Lists the links from each host in `from` to each host in `to`.
fn links<'a>(from: &[&'a str], to: &[&'a str]) -> Vec<BrokenLink> {
    let link = |from: &'a str, to: &'a str| (from.to_owned(), to.to_owned());
    from.iter().flat_map(|from| to.iter().map(move |to| link(from, to))).collect()
}

#[test]
fn a_leader_without_its_followers_is_replaced() {
    if !is_root() {
        return;
    }
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let cluster = LabCluster::start(folder.path(), 2);
    assert_survives(&cluster, "1.1", |leader| {
        [links(&[leader], &others(leader)), links(&others(leader), &[leader])].concat()
    });
}

#[test]
fn a_leader_is_replaced_when_one_direction_is_lost() {
    if !is_root() {
        return;
    }
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let cluster = LabCluster::start(folder.path(), 2);
    assert_survives(&cluster, "1.1", |leader| links(&others(leader), &[leader]));
    assert_survives(&cluster, "1.1", |leader| links(&[leader], &others(leader)));
}

#[test]
fn a_node_cut_off_from_the_tier_keeps_serving() {
    if !is_root() {
        return;
    }
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let cluster = LabCluster::start(folder.path(), 2);
    // The isolated node fetches from the origin itself, even objects that the other nodes already
    // have.
    assert_survives(&cluster, "2.0", |_| {
        [links(&["node-0"], &SUPERS), links(&SUPERS, &["node-0"])].concat()
    });
    until("the node reaches the tier again", SETTLE_DEADLINE, || {
        (cluster.count_members_with("node-0", "state", &"up".into())? == cluster.count())
            .then_some(())
    });
}

#[test]
fn both_sides_of_a_partition_report_running_members_as_disconnected() {
    if !is_root() {
        return;
    }
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let cluster = LabCluster::start(folder.path(), 2);
    let leader = until("a leader", SETTLE_DEADLINE, || agreed_leader(&cluster)).0;
    let [voter, other] = others(&leader)[..] else { panic!("no two followers") };
    let majority = [leader.as_str(), other, "node-1"];
    let minority = [voter, "node-0"];
    for (from, to) in [links(&minority, &majority), links(&majority, &minority)].concat() {
        cluster.lab.sever(&from, &to);
    }
    until("node-0 takes node-1 for down", SETTLE_DEADLINE, || {
        (cluster.count_members_with("node-0", "state", &"down".into())? > 0).then_some(())
    });
    let finding = format!("{voter}, node-0 are running, but disconnected from the cluster");
    for name in [leader.as_str(), "node-0"] {
        until(&format!("{name} reports the partition"), SETTLE_DEADLINE, || {
            let status = cluster.control(name, &["status"]).output;
            let mut words = status.split_whitespace();
            let is_wrong = words.any(|word| word.starts_with("down") || word == "joining");
            (status.contains(&finding) && !is_wrong).then_some(())
        });
    }
    // A node can notice the partition before the leader does.
    until("the leader takes node-0 for down", SETTLE_DEADLINE, || {
        let status = cluster.status(&leader)?;
        let node = status["members"].as_array()?.iter().find(|it| it["name"] == "node-0")?;
        (node["state"] == "down").then_some(())
    });
    // The super-node does not reach that node, but the command does.
    let refused = cluster.control(&leader, &["node", "lost", "node-0"]);
    assert!(refused.code == Some(1) && refused.errors.contains("still runs"), "{}", refused.errors);
}

#[test]
fn nodes_cut_off_from_each_other_keep_serving() {
    if !is_root() {
        return;
    }
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let cluster = LabCluster::start(folder.path(), 2);
    // The nodes cannot transfer objects to each other, so both fetch from the origin.
    assert_survives(&cluster, "2.0", |_| links(&["node-0"], &["node-1"]));
}

//! Tests nodes that select the super-nodes among themselves: the number of voters, which node
//! replaces a lost voter, and the effect of a restart, a pause and a return.

use std::collections::BTreeSet;
use std::time::Duration;

use super::load::{FaultLoadPlan, RunningLoad, loadtest};
use crate::common::{Cluster, ClusterSetup, Origin, turn, until, whole_turn};

/// The deadline for reaching the desired number of voters after a start, and for a returning member
/// to appear.
const SETTLE_DEADLINE: Duration = Duration::from_secs(30);
/// A voter that is unreachable for longer than this is replaced. The deadline below adds two
/// seconds to detect the loss, and time to catch up on a busy machine.
const REPLACE_AFTER: &str = "12s";
const REPLACED_DEADLINE: Duration = Duration::from_secs(24);

/// The tier's membership, as one node reports it.
struct ReportedVoters {
    leader: String,
    voters: BTreeSet<String>,
    standbys: BTreeSet<String>,
}

fn read_voters(cluster: &Cluster, queried: &str) -> Option<ReportedVoters> {
    let status = cluster.fetch_own_status(queried)?;
    let mut seen = ReportedVoters {
        leader: status["leader"].as_str()?.to_owned(),
        voters: BTreeSet::new(),
        standbys: BTreeSet::new(),
    };
    for member in status["members"].as_array()? {
        assert_eq!(member["auto"], true, "{member}");
        let name = member["name"].as_str()?.to_owned();
        match (member["voter"] == true, member["state"] == "up" && member["role"] == "node") {
            (true, _) => seen.voters.insert(name),
            (false, true) => seen.standbys.insert(name),
            (false, false) => false,
        };
    }
    Some(seen)
}

/// During a change from two voters to three, the status lists all three, but a quorum still needs both
/// former voters.
fn is_change_finished(cluster: &Cluster, leader: &str) -> bool {
    let listed = cluster.control(leader, &["members", "--json"]);
    serde_json::from_str::<serde_json::Value>(&listed.output).is_ok_and(|it| it["joint"] == false)
}

/// Waits until `count` of `all` nodes are voters and the others are standbys.
fn await_voters(cluster: &Cluster, member: &str, count: usize, all: usize) -> ReportedVoters {
    until(&format!("{count} voters of {all}"), SETTLE_DEADLINE, || {
        let seen = read_voters(cluster, member)?;
        let has_all = seen.voters.len() == count && seen.standbys.len() == all - count;
        (has_all && is_change_finished(cluster, &seen.leader)).then_some(seen)
    })
}

/// Picks a follower to kill or pause. Also returns the leader, which can be queried meanwhile.
fn pick_victim(seen: &ReportedVoters) -> (String, String) {
    let mut followers = seen.voters.iter().filter(|name| **name != seen.leader);
    (followers.next_back().unwrap().clone(), seen.leader.clone())
}

fn edges<'a>(cluster: &'a Cluster, except: &str) -> Vec<&'a str> {
    let others = (0..5).filter(|i| format!("node-{i}") != except);
    others.map(|i| cluster.edge_url(i)).collect()
}

#[test]
fn three_of_five_nodes_vote_and_a_lost_voter_is_replaced() {
    // After the kill, a quorum needs both remaining voters to answer in time while they serve the load.
    let _turn = whole_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let flags = ["--auto", "5", "--replace-after", REPLACE_AFTER];
    let cluster = ClusterSetup::new(folder.path(), origin.url()).flags(&flags).start();
    let first = await_voters(&cluster, "node-0", 3, 5);
    let (victim, leader) = pick_victim(&first);
    let mut load = RunningLoad::start(FaultLoadPlan {
        command: loadtest(),
        edges: &edges(&cluster, ""),
        origin: origin.url(),
        folder: folder.path(),
        origin_ratio: "1.2",
    });
    load.use_edges(&edges(&cluster, &victim));
    cluster.kill(&victim);
    let then = until("another node replaces the voter", REPLACED_DEADLINE, || {
        let seen = read_voters(&cluster, &leader)?;
        (seen.voters.len() == 3 && !seen.voters.contains(&victim)).then_some(seen)
    });
    let new: Vec<_> = then.voters.difference(&first.voters).collect();
    assert!(new.len() == 1 && first.standbys.contains(new[0]), "{new:?}");
    load.assert_running();
    let mut revived = vec![cluster.revive(&victim)];
    let back = await_voters(&cluster, &leader, 3, 5);
    assert_eq!(back.voters, then.voters, "the returning node becomes a standby");
    load.assert_passes();

    for i in 0..5 {
        let name = format!("node-{i}");
        if name == victim {
            let mut process = revived.remove(0);
            process.terminate();
            process.wait(SETTLE_DEADLINE);
        } else {
            cluster.stop_member(&name)
        }
        revived.push(cluster.revive(&name));
    }
    let after = await_voters(&cluster, "node-0", 3, 5);
    assert_eq!(after.voters, then.voters, "quick restarts do not change the voters");
    assert_eq!(cluster.edge(0).get("/o/1000/after").unwrap().head.status, 200);
}

#[test]
fn a_paused_voter_becomes_a_standby_and_is_selected_again() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    // The shortest period that is allowed. No member restarts here.
    let flags = ["--auto", "4", "--replace-after", "10s"];
    let cluster = ClusterSetup::new(folder.path(), origin.url()).flags(&flags).start();
    let first = await_voters(&cluster, "node-0", 3, 4);
    let (paused_voter, leader) = pick_victim(&first);
    let paused = cluster.pause(&paused_voter);
    until("another node replaces the voter", REPLACED_DEADLINE, || {
        let seen = read_voters(&cluster, &leader)?;
        (seen.voters.len() == 3 && !seen.voters.contains(&paused_voter)).then_some(())
    });
    drop(paused);
    let then = await_voters(&cluster, &leader, 3, 4);
    assert!(then.standbys.contains(&paused_voter));

    let (victim, asked) = pick_victim(&then);
    cluster.kill(&victim);
    until("the standby votes again, with its old log", REPLACED_DEADLINE, || {
        let seen = read_voters(&cluster, &asked)?;
        (seen.voters.contains(&paused_voter) && !seen.voters.contains(&victim)).then_some(())
    });
    let asked: usize = asked.trim_start_matches("node-").parse().unwrap();
    assert_eq!(cluster.edge(asked).get("/o/1000/after").unwrap().head.status, 200);
}

/// The cluster stops after a node has noted its promotion, and before the tier has recorded it.
#[test]
fn a_node_with_an_unfinished_promotion_rejoins_after_a_stop_of_the_cluster() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).flags(&["--auto", "2"]).start();
    assert_eq!(await_voters(&cluster, "node-0", 1, 2).leader, "node-0");
    cluster.stop_member("node-1");
    cluster.stop_member("node-0");
    let mark = cluster.member_data("node-1").join("selected");
    std::fs::write(&mark, "").unwrap();

    let _promoted = cluster.launch("node-1");
    until("node-1 resumes its super-node", SETTLE_DEADLINE, || {
        (cluster.fetch_own_status("node-1")?["role"] != "node").then_some(())
    });
    let _leader = cluster.revive("node-0");
    until("node-1 retires its super-node", SETTLE_DEADLINE, || (!mark.exists()).then_some(()));
    await_voters(&cluster, "node-1", 1, 2);
}

//! Tests tier membership with real processes: changes by command, replacing a super-node that lost
//! its disk, and recovery from one survivor after the majority is lost.

use std::fs;
use std::time::Duration;

use serde_json::Value;

use crate::common::{Client, Cluster, ClusterSetup, Origin, run, shoal, turn, until};

/// Long enough for a session lease to expire and for a new leader to be elected.
const SETTLE_DEADLINE: Duration = Duration::from_secs(45);

fn members(cluster: &Cluster, member: &str) -> Option<Value> {
    let finished = cluster.control(member, &["members", "--json", "--timeout", "15s"]);
    let read = serde_json::from_str(&finished.output).ok();
    if read.is_none() {
        println!("{member}: shoal members: {:?} {}", finished.code, finished.errors);
    }
    read
}

/// Names of the tier's voters, sorted.
pub(crate) fn voters(cluster: &Cluster, member: &str) -> Option<Vec<String>> {
    let document = members(cluster, member)?;
    let voters = document["members"].as_array()?.iter().filter(|m| m["role"] == "voter");
    Some(voters.map(|m| m["name"].as_str().unwrap().to_owned()).collect())
}

fn id(cluster: &Cluster, name: &str) -> String {
    let document = members(cluster, "super-0").unwrap();
    let all = document["members"].as_array().unwrap();
    let found = all.iter().find(|member| member["name"] == name).unwrap();
    found["node_id"].as_str().unwrap().to_owned()
}

/// Returns the closed gates that member `name` reports as reasons not to stop it.
fn closed_gates(cluster: &Cluster, name: &str) -> Vec<String> {
    let token = fs::read_to_string(cluster.data_dir().join("admin-token")).unwrap();
    let bearer = format!("Bearer {}", token.trim());
    let mut admin = Client::new(cluster.admin_url(name));
    let reply = admin.request("GET", "/v1/may-stop", &[("authorization", &bearer)]).unwrap();
    let report: Value = serde_json::from_slice(&reply.body).unwrap();
    let gates = report["gates"].as_array().unwrap().iter().filter(|gate| gate["open"] == false);
    let shut: Vec<_> = gates.map(|gate| gate["name"].as_str().unwrap().to_owned()).collect();
    assert_eq!(report["safe"], shut.is_empty(), "{report}");
    shut
}

fn fetch_length(cluster: &Cluster, target: &str) -> usize {
    let reply = cluster.edge(0).get(target).unwrap();
    assert_eq!(reply.head.status, 200, "{target}");
    reply.body.len()
}

/// Sends SIGKILL, and waits until the member's ports and directory are free.
fn kill(cluster: &Cluster, name: &str) {
    cluster.kill(name);
    until(&format!("{name} is gone"), SETTLE_DEADLINE, || {
        cluster.readiness(name).is_none().then_some(())
    });
}

fn run_ok(cluster: &Cluster, arguments: &[&str]) -> String {
    let finished = cluster.control("super-0", arguments);
    assert_eq!(finished.code, Some(0), "{arguments:?}: {}{}", finished.output, finished.errors);
    finished.output
}

#[test]
fn members_commands_change_the_tier() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 1).start();
    let all = ["super-0", "super-1", "super-2"].map(str::to_owned);
    // If the command is pointed at a node, it contacts a super-node instead.
    assert_eq!(voters(&cluster, "node-0").unwrap(), all);
    let seen = members(&cluster, "super-0").unwrap()["membership"].as_str().unwrap().to_owned();

    let demoted = run_ok(&cluster, &["members", "demote", "super-2"]);
    assert!(demoted.contains("learner, held back"), "{demoted}");
    until("it is ready as a learner", SETTLE_DEADLINE, || {
        cluster.readiness("super-2").filter(|(code, why)| *code == 200 && why.contains("held back"))
    });
    let stale = ["members", "promote", "super-2", "--expect", &seen];
    let stale = cluster.control("super-0", &stale);
    assert_eq!(stale.code, Some(1), "{}", stale.output);
    assert!(stale.errors.contains(&format!("not {seen} as expected")), "{}", stale.errors);
    let typo = cluster.control("super-0", &["members", "promote", "supper-2"]);
    assert!(typo.code == Some(64) && typo.errors.contains("did you mean"), "{}", typo.errors);
    run_ok(&cluster, &["members", "promote", "super-2"]);
    run_ok(&cluster, &["members", "transfer", "super-2"]);
    assert_eq!(members(&cluster, "super-0").unwrap()["leader"], "super-2");
    // A new leader does not know its followers' progress yet.
    until("a follower may stop, and only its leadership blocks super-2", SETTLE_DEADLINE, || {
        if members(&cluster, "super-0")?["leader"] != "super-2" {
            // An election has undone the transfer.
            cluster.control("super-0", &["members", "transfer", "super-2"]);
            return None;
        }
        let may_follower_stop = closed_gates(&cluster, "super-0").is_empty();
        (may_follower_stop && closed_gates(&cluster, "super-2") == ["lead"]).then_some(())
    });

    // Removing the leader transfers the leadership first, and is permanent.
    run_ok(&cluster, &["members", "remove", "super-2"]);
    assert_eq!(voters(&cluster, "node-0").unwrap(), all[..2]);
    until("it reports its removal", SETTLE_DEADLINE, || {
        let (code, why) = cluster.readiness("super-2")?;
        (code == 503 && why.contains("removed from the tier")).then_some(())
    });
    assert_eq!(fetch_length(&cluster, "/o/300000/after"), 300_000);
    assert!(
        closed_gates(&cluster, "super-0").contains(&"quorum".to_owned()),
        "neither of two voters may stop"
    );
    // The object counts once it is completely on disk, shortly after its last byte was sent.
    until("a node with a last copy may not stop", SETTLE_DEADLINE, || {
        (closed_gates(&cluster, "node-0") == ["last-copies"]).then_some(())
    });
    kill(&cluster, "super-2");
    let mut refused = cluster.launch("super-2");
    assert!(!refused.wait(SETTLE_DEADLINE).success());
    assert!(refused.log_tail().contains("removed from the tier"), "{}", refused.log_tail());
    fs::remove_dir_all(cluster.member_data("super-2")).unwrap();
    let _new = cluster.revive("super-2");
    assert_eq!(voters(&cluster, "node-0").unwrap(), all);
}

#[test]
fn a_founder_that_lost_its_disk_rejoins_with_a_new_id() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 1).start();
    assert_eq!(fetch_length(&cluster, "/o/300000/before"), 300_000);
    let former = id(&cluster, "super-0");
    kill(&cluster, "super-0");
    fs::remove_dir_all(cluster.member_data("super-0")).unwrap();
    let _wiped = cluster.revive("super-0");
    // The member is ready once it votes, shortly before its former ID is removed.
    until("its former id is removed", SETTLE_DEADLINE, || {
        let document = members(&cluster, "super-1")?;
        (document["removed"] == serde_json::json!([former])).then_some(())
    });
    assert_eq!(voters(&cluster, "super-1").unwrap(), ["super-0", "super-1", "super-2"]);
    assert_ne!(id(&cluster, "super-0"), former);
}

#[test]
fn the_tier_is_recovered_from_one_survivor_of_three() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 1).start();
    assert_eq!(fetch_length(&cluster, "/o/300000/before"), 300_000);
    kill(&cluster, "super-1");
    kill(&cluster, "super-2");
    let purge_all = ["purge", "--site", "demo", "--yes", "--timeout", "40s"];
    let site = site(&cluster);
    let purge = purge_all.map(|word| if word == "demo" { site.as_str() } else { word });
    let lost = cluster.control("node-0", &purge);
    assert_ne!(lost.code, Some(0), "a purge without a majority: {}", lost.output);

    let data = cluster.member_data("super-0");
    let recover = ["recover", "--json", "--data-dir", data.to_str().unwrap()];
    let running = run(&mut shoal(&recover));
    assert!(running.errors.contains("in use by another process"), "{}", running.errors);
    kill(&cluster, "super-0");
    let seen: Value = serde_json::from_str(&run(&mut shoal(&recover)).output).unwrap();
    let dropped: Vec<_> = seen["dropped"].as_array().unwrap().iter().map(|d| &d["name"]).collect();
    assert_eq!(dropped.len(), 2, "{seen}");
    let wrong = run(shoal(&recover).args(["--confirm", "recover-super-0-00000000"]));
    assert!(wrong.code == Some(1) && wrong.errors.contains("does not confirm"), "{}", wrong.errors);
    let token = seen["token"].as_str().unwrap();
    let recovered = run(shoal(&recover).args(["--confirm", token]));
    assert_eq!(recovered.code, Some(0), "{}", recovered.errors);

    let _survivor = cluster.revive("super-0");
    assert_eq!(voters(&cluster, "super-0").unwrap(), ["super-0"]);
    // Stored objects survive, and the tier accepts purges and new objects again.
    assert_eq!(fetch_length(&cluster, "/o/300000/before"), 300_000);
    until("a purge goes through", SETTLE_DEADLINE, || {
        (cluster.control("node-0", &purge).code == Some(0)).then_some(())
    });
    let before = origin.requests();
    assert_eq!(fetch_length(&cluster, "/o/300000/before"), 300_000);
    assert_eq!(origin.requests(), before + 1, "it was purged");

    // The super-nodes that were presumed lost come back, learn of the recovery, and stay out of the
    // tier.
    let _one = cluster.launch("super-1");
    let _two = cluster.launch("super-2");
    for name in ["super-1", "super-2"] {
        until(&format!("{name} reports the recovery"), SETTLE_DEADLINE, || {
            let (code, why) = cluster.readiness(name)?;
            (code == 503 && why.contains("recovered without")).then_some(())
        });
    }
    assert_eq!(voters(&cluster, "super-0").unwrap(), ["super-0"]);
}

/// The name of the cluster's site.
fn site(cluster: &Cluster) -> String {
    let config = fs::read_to_string(cluster.config_file("node-0")).unwrap();
    let site = config.split("[[site]]").nth(1).unwrap();
    let name = site.lines().find_map(|line| line.trim().strip_prefix("name = ")).unwrap();
    name.trim_matches('"').to_owned()
}

//! Tests that every way to purge reports a failure, that the status predicts it, and that
//! `shoal node lost` ends the failures after the loss of most nodes, but not while they run.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};

use crate::common::{
    Client, Cluster, ClusterSetup, Origin, free_port, run, shoal, turn, until, wide_turn,
};

/// The deadline for members to notice a loss.
const DEADLINE: Duration = Duration::from_secs(60);
const URL: &str = "http://localhost/o/100/a";

/// Sends a control call that may fail, and returns the status and the body of its response.
fn try_call(cluster: &Cluster, member: &str, method: &str, path: &str, body: &str) -> (u16, Value) {
    let token = fs::read_to_string(cluster.data_dir().join("admin-token")).unwrap();
    let bearer = format!("Bearer {}", token.trim());
    let mut admin = Client::new(cluster.admin_url(member));
    let reply = admin.send(method, path, &[("authorization", &bearer)], body).unwrap();
    (reply.head.status, serde_json::from_slice(&reply.body).unwrap())
}

fn assert_call_fails_with_report(cluster: &Cluster, member: &str) {
    let body = json!({ "purges": [{ "url": URL }] }).to_string();
    let (status, report) = try_call(cluster, member, "POST", "/v1/purge", &body);
    assert_eq!(status, 503, "{member}: {report}");
    assert_eq!(report["failed"], 1, "{member}: {report}");
    assert_eq!(report["purges"][0]["error"]["code"], "unavailable", "{member}: {report}");
    assert_eq!(report["error"]["code"], "unavailable", "{member}: {report}");
}

/// Nodes are not listed as down at the same moment, so the first verdict may name only some.
fn await_summary(cluster: &Cluster, member: &str, summary: &str) -> Value {
    until(summary, DEADLINE, || {
        Some(cluster.status(member)["health"].take()).filter(|health| health["summary"] == summary)
    })
}

fn await_finding(cluster: &Cluster, member: &str, code: &str) -> Value {
    until(code, DEADLINE, || {
        let health = cluster.status(member)["health"].take();
        let is_found = health["findings"].as_array()?.iter().any(|it| it["code"] == code);
        is_found.then_some(health)
    })
}

fn await_blockers(cluster: &Cluster, count: f64) {
    until(&format!("{count} nodes block purges"), DEADLINE, || {
        (cluster.metric("super-0", "shoal_index_purge_blockers") == count).then_some(())
    });
}

#[test]
fn without_a_quorum_a_purge_answers_503_and_the_status_is_critical() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    cluster.until_witnesses_are_known();
    cluster.kill("super-0");
    let health = await_finding(&cluster, "node-0", "caching_without_quorum");
    assert_eq!(health["level"], "critical");
    assert_eq!(health["summary"], "no quorum: 0 of 1 voters answer, and changes need 1");
    assert_call_fails_with_report(&cluster, "node-0");
    assert_eq!(cluster.metric("node-0", "shoal_knows_all_purges"), 1.0);
}

#[test]
fn purges_fail_until_most_nodes_are_declared_lost() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 3).start();
    let site = cluster.add_site_with(origin.url(), json!({ "purge": { "from": ["127.0.0.0/8"] } }));
    cluster.until_witnesses_are_known();
    cluster.kill("node-1");
    cluster.kill("node-2");
    await_finding(&cluster, "super-0", "most_nodes_down");
    await_summary(&cluster, "super-0", "purges fail: node-1, node-2 are down");
    await_blockers(&cluster, 2.0);
    for (name, fault) in [("node-0", "is up"), ("super-0", "is a super-node"), ("x", "no node")] {
        let refused = cluster.control("node-0", &["node", "lost", "node-1", name]);
        assert!(refused.code == Some(1) && refused.errors.contains(fault), "{}", refused.errors);
    }

    assert_call_fails_with_report(&cluster, "node-0");
    assert_call_fails_with_report(&cluster, "super-0");
    assert_eq!(site.edge(0).request("PURGE", "/o/100/a", &[]).unwrap().head.status, 503);
    let failed = cluster.control("node-0", &["purge", URL, "--json"]);
    assert!(
        failed.code == Some(1) && failed.errors.contains("shoal node lost"),
        "{}",
        failed.errors
    );
    assert_eq!(serde_json::from_str::<Value>(&failed.output).unwrap()["failed"], 1);

    let declared = cluster.control("node-0", &["node", "lost", "node-1", "node-2"]);
    assert_eq!(declared.output, "declared lost: node-1, node-2\n", "{}", declared.errors);
    let purged = cluster.control("node-0", &["purge", URL]);
    assert_eq!(purged.code, Some(0), "{}", purged.errors);
    await_blockers(&cluster, 0.0);
}

#[test]
fn the_status_reports_failing_purges_although_most_nodes_are_up() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 3).start();
    cluster.until_witnesses_are_known();
    // A node can neither write nor remove this, as on a disk that has become read-only.
    let journals = ["node-1", "node-2"].map(|name| cluster.member_data(name).join("fences"));
    for journal in &journals {
        until("the file is replaced", DEADLINE, || {
            fs::remove_file(journal).and_then(|()| fs::create_dir(journal)).ok()
        });
    }
    assert_call_fails_with_report(&cluster, "node-0");
    await_finding(&cluster, "node-0", "most_nodes_down");
    await_summary(
        &cluster,
        "node-0",
        "purges fail: node-1, node-2 are up, but not confirming them",
    );
    await_blockers(&cluster, 2.0);

    journals.iter().for_each(|journal| fs::remove_dir(journal).unwrap());
    await_blockers(&cluster, 0.0);
    assert_eq!(cluster.control("node-0", &["purge", URL]).code, Some(0));
}

#[test]
fn nodes_that_run_without_the_cluster_port_are_declared_lost_only_by_force() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    cluster.until_witnesses_are_known();
    // The nodes cannot reach the super-node at its new cluster port. All admin listeners stay open.
    let members = cluster.status("super-0")["members"].take();
    let address = members[0]["cluster_address"].as_str().unwrap();
    cluster.kill("super-0");
    let config = fs::read_to_string(cluster.config_file("super-0")).unwrap();
    let moved = config.replace(address, &format!("127.0.0.1:{}", free_port()));
    fs::write(cluster.config_file("super-0"), moved).unwrap();
    let _super_node = cluster.revive("super-0");

    for member in ["super-0", "node-0"] {
        let summary = "purges fail: node-0, node-1 are running, but disconnected";
        let health = await_summary(&cluster, member, summary).to_string();
        assert!(health.contains("cluster port") && !health.contains("node lost"), "{health}");
        let text = run(&mut shoal(&["status", "--admin", cluster.admin_url(member)])).output;
        let is_down = |line: &str| line.split(' ').any(|word| word == "down" || word == "joining");
        assert!(!text.lines().any(is_down), "{text}");
    }

    let refused = cluster.control("super-0", &["node", "lost", "node-0", "node-1"]);
    assert_eq!(refused.code, Some(1), "{}", refused.output);
    for words in ["\"node-0\" still runs", "\"node-1\" still runs", "--force"] {
        assert!(refused.errors.contains(words), "{}", refused.errors);
    }
    for (query, expected) in [("", 409), ("?force=false", 409), ("?force=yes", 400)] {
        let path = format!("/v1/nodes/node-0{query}");
        let (status, body) = try_call(&cluster, "super-0", "DELETE", &path, "");
        assert_eq!(status, expected, "{path}: {body}");
        assert_eq!(body["error"]["rule"] == "running", status == 409, "{path}: {body}");
    }
    assert_eq!(cluster.status("super-0")["purge_blockers"], json!(["node-0", "node-1"]));

    let forced = cluster.control("super-0", &["node", "lost", "--force", "node-0"]);
    assert_eq!(forced.output, "declared lost: node-0\n", "{}", forced.errors);
    // The other node is now the only witness, so purges still need it.
    cluster.kill("node-1");
    assert_eq!(cluster.control("super-0", &["node", "lost", "node-1"]).code, Some(0));
    await_blockers(&cluster, 0.0);
}

#[test]
fn a_purge_waits_for_nodes_that_return_a_moment_later() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 3).start();
    cluster.until_witnesses_are_known();
    let paused = ["node-1", "node-2"].map(|name| cluster.pause(name));
    await_finding(&cluster, "super-0", "most_nodes_down");
    let read_position = || cluster.metric("node-0", "shoal_fence_position");
    let before = read_position();
    let purged = std::thread::scope(|scope| {
        let purging = scope.spawn(|| cluster.control("node-0", &["purge", URL, "--json"]));
        until("the purge is committed", DEADLINE, || (read_position() > before).then_some(()));
        // The last leases of the paused nodes must end first, or the purge would wait for those.
        std::thread::sleep(Duration::from_secs(1));
        drop(paused);
        purging.join().unwrap()
    });
    assert_eq!(purged.code, Some(0), "{}", purged.errors);
    let report: Value = serde_json::from_str(&purged.output).unwrap();
    assert!(report["purges"][0]["nodes_acknowledged"].as_u64() >= Some(2), "{report}");
}

//! Tests `shoal history`: its entries, their consistency across members, and earlier revisions of a
//! site.

use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::common::{Cluster, ClusterSetup, Origin, run, turn, until};
use crate::hardware::{SUPER_NODES, await_leader, list_others};

const DEADLINE: Duration = Duration::from_secs(60);

fn succeed(cluster: &Cluster, member: &str, arguments: &[&str]) -> String {
    let done = cluster.control(member, arguments);
    assert_eq!(done.code, Some(0), "{arguments:?}: {}{}", done.output, done.errors);
    done.output
}

fn list(cluster: &Cluster, member: &str) -> Vec<Value> {
    let output = succeed(cluster, member, &["history", "--json", "--limit", "1000"]);
    serde_json::from_str::<Value>(&output).unwrap()["entries"].as_array().unwrap().clone()
}

/// Waits for the newest entry that has these fields.
fn await_entry(cluster: &Cluster, fields: &Value) -> Value {
    let matches =
        |entry: &Value| fields.as_object().unwrap().iter().all(|(key, value)| entry[key] == *value);
    until(&fields.to_string(), DEADLINE, || list(cluster, "node-0").into_iter().find(matches))
}

#[test]
fn every_member_lists_who_changed_what() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 1).start();
    let site =
        cluster.add_site_with(origin.url(), json!({ "purge": { "from": ["127.0.0.1/32"] } }));
    let name = site.name();
    let url = format!("http://{}.test/o/100/hidden-path", site.name());
    succeed(&cluster, "node-0", &["pin", &url, "--id", "a", "--copies", "1"]);
    succeed(&cluster, "node-0", &["unpin", "a"]);
    succeed(&cluster, "super-0", &["purge", "--soft", &format!("{url}?token=hunter2")]);
    assert_eq!(site.edge(0).request("PURGE", "/hidden-path", &[]).unwrap().head.status, 404);
    let follower = list_others(await_leader(&cluster, &SUPER_NODES))[0];
    succeed(&cluster, "super-0", &["members", "transfer", follower]);
    let tags: Vec<_> =
        (0..120).map(|tag| json!({ "site": name, "tag": tag.to_string() })).collect();
    cluster.call("node-0", "POST", "/v1/purge", &json!({ "purges": tags }));
    for fields in [
        json!({ "action": "site set", "subject": "default", "caller": "(a file)" }),
        json!({ "action": "pin", "subject": name, "target": url, "result": "ok" }),
        json!({ "action": "unpin", "subject": name, "target": url }),
        json!({ "action": "soft purge url", "target": format!("{url}?token=*"), "caller": "up" }),
        json!({ "action": "purge url", "caller": "(an address)" }),
        json!({ "action": "members transfer", "subject": follower }),
    ] {
        await_entry(&cluster, &fields);
    }

    let of_member = succeed(&cluster, "node-0", &["history", "--site", follower]);
    assert!(of_member.starts_with("no entries of site"), "{of_member}");
    let first = succeed(&cluster, "node-0", &["site", "get", name]);
    succeed(&cluster, "super-1", &["site", "set", name, "ttl.default_s=7"]);
    let changed = await_entry(&cluster, &json!({ "action": "site set", "member": "super-1" }));
    succeed(&cluster, "node-0", &["site", "delete", name, "--yes"]);
    let deleted = await_entry(&cluster, &json!({ "action": "site delete" }));
    let revision = changed["previous_revision"].as_str().unwrap();
    assert_eq!(succeed(&cluster, "node-0", &["site", "get", name, "--revision", revision]), first);
    assert_eq!(cluster.control("node-0", &["site", "get", name, "--revision", "1"]).code, Some(1));

    let entries = list(&cluster, "node-0");
    assert_eq!(entries.iter().filter(|entry| entry["action"] == "purge tag").count(), 120);
    assert!(entries.windows(2).all(|pair| pair[0]["previous_hash"] == pair[1]["hash"]));
    assert_eq!(list(&cluster, "super-2"), entries);
    succeed(
        &cluster,
        "node-0",
        &["history", "--verify", "--expect", deleted["hash"].as_str().unwrap()],
    );
    let search = |text| {
        run(Command::new("grep").args(["-rl", text]).arg(cluster.member_data("super-0"))).output
    };
    assert!(!search("soft purge url").is_empty() && search("hidden-path").is_empty());

    // A voter that joins with an empty disk has the same chain.
    cluster.kill(follower);
    assert_eq!(cluster.control("node-0", &["history", "--verify"]).code, Some(1));
    fs::remove_dir_all(cluster.member_data(follower)).unwrap();
    let _joined = cluster.revive(follower);
    await_entry(&cluster, &json!({ "action": "members replace", "caller": "(the tier)" }));
    succeed(&cluster, follower, &["history", "--verify"]);
}

#[test]
fn a_purge_is_listed_although_its_member_stops_while_it_waits() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 3).start();
    cluster.edge(0).get("/o/100/a").unwrap();
    let _silent = cluster.pause("node-2");
    std::thread::scope(|scope| {
        scope.spawn(|| cluster.control("node-1", &["purge", "--site", "default", "--yes"]));
        until("the purge takes effect", DEADLINE, || {
            let reply = cluster.edge(0).get("/o/100/a").ok()?;
            (origin.requests_for("/o/100/a") > 1).then_some(reply)
        });
        cluster.stop_member("node-1");
    });
    await_entry(&cluster, &json!({ "action": "purge site", "member": "node-1" }));
}

#[test]
fn a_site_from_a_file_is_listed_although_the_tier_dies_before_its_reply() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    let await_success = |arguments: &[&str]| {
        until(&arguments.join(" "), DEADLINE, || {
            (cluster.control("super-0", arguments).code == Some(0)).then_some(())
        });
    };
    await_success(&["history"]);
    cluster.stop_member("node-0");
    let file = cluster.config_file("node-0");
    let site = "\n[[site]]\nname = 'w'\nhosts = ['w.test']\norigin = 'http://o.test'\n";
    fs::write(&file, fs::read_to_string(&file).unwrap() + site).unwrap();
    // The reply waits for the paused node.
    let _silent = cluster.pause("node-1");
    let _node = cluster.launch("node-0");
    await_success(&["site", "get", "w"]);
    cluster.kill("super-0");
    let _tier = cluster.revive("super-0");
    await_entry(&cluster, &json!({ "subject": "w", "caller": "(a file)", "result": "ok" }));
}

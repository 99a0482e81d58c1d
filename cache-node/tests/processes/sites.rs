//! Tests sites on real clusters: they change while requests run, reach every node, and survive
//! restarts.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::Value;

use crate::common::{
    Client, Cluster, ClusterSetup, FinishedCommand, VersionedOrigin, parse_version, run, shoal,
    turn, until, wide_turn,
};

const NODES: usize = 3;
const HOST: &str = "second.test";
/// The deadline for a node to act on a change that a call has reported as applied. It allows for a
/// slow machine.
const DEADLINE: Duration = Duration::from_secs(30);

fn site(cluster: &Cluster, member: &str, arguments: &[&str]) -> FinishedCommand {
    cluster.control(member, &[&["site"], arguments].concat())
}

fn json(cluster: &Cluster, member: &str, arguments: &[&str]) -> Value {
    let finished = site(cluster, member, &[arguments, &["--json"]].concat());
    assert_eq!(finished.code, Some(0), "{arguments:?}: {}{}", finished.output, finished.errors);
    serde_json::from_str(&finished.output).unwrap()
}

/// Runs a `shoal site` command, and asserts that every node has applied the change.
fn change(cluster: &Cluster, member: &str, arguments: &[&str]) -> Value {
    let report = json(cluster, member, arguments);
    assert_eq!(report["sites"][0]["applied_on"], NODES, "{report}");
    assert_eq!(report["sites"][0]["waiting_for"], Value::Array(vec![]), "{report}");
    report["sites"][0].clone()
}

fn get(cluster: &Cluster, node: usize, target: &str) -> (u16, Vec<u8>) {
    let mut edge = Client::for_host(cluster.edge_url(node), HOST);
    let reply = edge.get(target).unwrap();
    (reply.head.status, reply.body)
}

fn origin_key(origin: &VersionedOrigin) -> String {
    format!("origin={}", origin.url())
}

#[test]
fn a_site_changes_on_all_nodes_while_requests_run() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let first = VersionedOrigin::start();
    let other = VersionedOrigin::start();
    other.change();
    // The default site serves only `a.test`, so `HOST` is unknown at first.
    let setup = ClusterSetup::new(folder.path(), first.url())
        .members(3, NODES)
        .flags(&["--host", "a.test"]);
    let cluster = setup.start();
    let listed = json(&cluster, "super-0", &["list"]);
    assert_eq!(listed["sites"][0]["source"], "file", "{listed}");
    for node in 0..NODES {
        assert_eq!(get(&cluster, node, "/x").0, 421);
    }

    let hosts = format!("hosts=[\"{HOST}\"]");
    let made = change(&cluster, "node-1", &["set", "second", &hosts, &origin_key(&first)]);
    assert_eq!(made["change"], "created");
    for node in 0..NODES {
        let (status, body) = get(&cluster, node, "/x");
        assert_eq!((status, parse_version(&body)), (200, 0), "node {node}");
    }

    // Requests, some of them slow, run during all changes, and none fails or is truncated.
    let stopped = AtomicBool::new(false);
    let answers = AtomicU64::new(0);
    thread::scope(|scope| {
        for reader in 0..2 * NODES {
            let cluster = &cluster;
            let over = &stopped;
            let answers = &answers;
            scope.spawn(move || {
                let mut edge = Client::for_host(cluster.edge_url(reader % NODES), HOST);
                for number in 0.. {
                    if over.load(Ordering::SeqCst) {
                        return;
                    }
                    let target = format!("/{}{reader}-{number}", ["", "slow-"][number % 2]);
                    let reply = edge.get(&target).unwrap();
                    assert_eq!(reply.head.status, 200, "{target}");
                    answers.fetch_add(1, Ordering::SeqCst);
                    thread::sleep(Duration::from_millis(5));
                }
            });
        }
        // Run the changes in a thread, so that the readers are stopped even if a change fails.
        let changes = scope.spawn(|| {
            for round in 0..24 {
                let origin = if round % 2 == 0 { &other } else { &first };
                let member = ["super-2", "node-0"][round % 2];
                change(&cluster, member, &["set", "second", &origin_key(origin)]);
                for node in 0..NODES {
                    let (status, body) = get(&cluster, node, &format!("/new/{round}-{node}"));
                    assert_eq!((status, parse_version(&body)), (200, 1 - round as u64 % 2));
                }
            }
        });
        let changed = changes.join();
        stopped.store(true, Ordering::SeqCst);
        changed.unwrap();
    });
    assert!(answers.load(Ordering::SeqCst) > 20);
    check_recreated_site(&cluster, folder.path(), &first);
    assert!(cluster.stop().success());
}

/// A deleted site's cached objects are gone, even if the site is created again.
fn check_recreated_site(cluster: &Cluster, folder: &std::path::Path, first: &VersionedOrigin) {
    let kept = json(cluster, "node-2", &["get", "second"]);
    change(cluster, "node-2", &["delete", "second"]);
    for node in 0..NODES {
        assert_eq!(get(cluster, node, "/x").0, 421);
    }
    let gone = site(cluster, "node-2", &["get", "second"]);
    assert!(gone.code == Some(1) && gone.errors.contains("no site \"second\""), "{}", gone.errors);
    let file = folder.join("second.json");
    fs::write(&file, kept.to_string()).unwrap();
    let latest = first.change();
    change(cluster, "super-0", &["set", file.to_str().unwrap(), "--expect", "0"]);
    for node in 0..NODES {
        let (status, body) = get(cluster, node, "/x");
        assert_eq!((status, parse_version(&body)), (200, latest), "node {node}");
    }
}

#[test]
fn several_sites_are_restored_as_a_whole_or_not_at_all() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let set = |arguments: &[&str]| {
        let done = site(&cluster, "node-0", &[&["set"], arguments].concat());
        assert_eq!(done.code, Some(0), "{arguments:?}: {}", done.errors);
    };
    let hosts = || {
        let list = json(&cluster, "super-0", &["list"]);
        let sites = list["sites"].as_array().unwrap().clone();
        sites
            .into_iter()
            .map(|site| (site["name"].clone(), site["hosts"].clone()))
            .collect::<Vec<_>>()
    };
    let key = origin_key(&origin);
    set(&["one", &key, "hosts=[\"a.test\"]"]);
    set(&["two", &key, "hosts=[\"b.test\"]"]);
    let before = hosts();
    let backup = json(&cluster, "node-0", &["list"]);
    // With a byte order mark and CRLF, as Windows saves it.
    let file = folder.path().join("backup.json");
    fs::write(&file, format!("\u{feff}{backup}\r\n")).unwrap();
    // The sites swap hosts, so restoring them one at a time would conflict in either order.
    set(&["one", "hosts=[\"c.test\"]"]);
    set(&["two", "hosts=[\"a.test\"]"]);
    set(&["one", "hosts=[\"b.test\"]"]);
    let moved = hosts();
    let wrong = folder.path().join("wrong.json");
    fs::write(&wrong, backup.to_string().replace("b.test", "b test")).unwrap();
    let refused = site(&cluster, "node-0", &["set", wrong.to_str().unwrap()]);
    assert!(refused.code == Some(1) && refused.errors.contains("b test"), "{}", refused.errors);
    assert_eq!(hosts(), moved, "nothing was changed");
    set(&[file.to_str().unwrap()]);
    assert_eq!(hosts(), before);
    assert!(cluster.stop().success());
}

#[test]
fn invalid_site_changes_are_refused_and_change_nothing() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let before = json(&cluster, "node-0", &["list"]);
    let name = before["sites"][0]["name"].as_str().unwrap();
    let origin = origin_key(&origin);
    for (arguments, words) in [
        (&["set", "second", &origin][..], "hosts is missing"),
        (&["set", "second", &origin, "hosts=[\"localhost\"]"], "a host belongs to one site"),
        (&["set", "second", "origin=ftp://x", "hosts=[\"b.test\"]"], "write http:// or https://"),
        (&["set", "second", "preset=pipy"], "write one of app, apt, cargo"),
        (&["set", name, "orign=http://x"], "did you mean origin?"),
        (&["set", name, "connect_timeout_ms=0"], "write 1 to 600000"),
        (&["set", name, "connect_timeout_ms=1000", "--expect", "1"], "is at revision"),
        (&["set", "second", &origin, "hosts=[\"b.test\"]", "--expect", "7"], "there is no site"),
        (&["delete", "second"], "there is no site"),
    ] {
        let refused = site(&cluster, "node-0", arguments);
        assert_eq!(refused.code, Some(1), "{arguments:?}: {}", refused.output);
        assert!(refused.errors.contains(words), "{arguments:?}: {}", refused.errors);
    }
    // The OpenAPI document lists exactly the calls that members serve.
    let document = fs::read_to_string("../docs/openapi.json").unwrap();
    let document: Value = serde_json::from_str(&document).unwrap();
    let token = fs::read_to_string(cluster.data_dir().join("admin-token")).unwrap();
    for (member, role) in [("node-0", "node"), ("super-0", "super-node")] {
        let mut admin = Client::new(cluster.admin_url(member));
        let bearer = format!("Bearer {}", token.trim());
        let calls = admin.request("GET", "/v1/calls", &[("authorization", &bearer)]).unwrap();
        let calls: Value = serde_json::from_slice(&calls.body).unwrap();
        let text = |call: &Value, key: &str| call[key].as_str().unwrap().to_owned();
        let answered: std::collections::BTreeSet<_> = calls["calls"]
            .as_array()
            .unwrap()
            .iter()
            .map(|call| ["method", "path", "scope"].map(|key| text(call, key)))
            .collect();
        let documented = document["paths"].as_object().unwrap().iter().flat_map(|(path, calls)| {
            let calls = calls.as_object().unwrap().iter();
            let for_role = calls.filter(|(_, call)| {
                call["x-answered-by"].as_array().unwrap().iter().any(|by| by == role)
            });
            for_role
                .map(|(method, call)| [method.to_uppercase(), path.clone(), text(call, "x-scope")])
        });
        assert_eq!(documented.collect::<std::collections::BTreeSet<_>>(), answered, "{member}");
    }

    let mut without_token =
        shoal(&["site", "delete", name, "--admin", cluster.admin_url("node-0")]);
    let nobody = run(without_token.env_remove("SHOAL_TOKEN"));
    assert!(nobody.errors.contains("call has no token"), "{}", nobody.errors);
    assert_eq!(json(&cluster, "node-0", &["list"]), before);
    assert!(cluster.stop().success());
}

#[test]
fn a_token_for_one_site_cannot_claim_hosts_of_another() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let setup =
        ClusterSetup::new(folder.path(), origin.url()).members(1, 1).flags(&["--host", "a.test"]);
    let cluster = setup.start();
    cluster.kill("node-0");
    let secret = |name: &str| format!("{name}-{}", "0".repeat(32));
    let mut config = fs::read_to_string(cluster.config_file("node-0")).unwrap();
    for (name, other) in [("team", "renamed"), ("both", "shop")] {
        let file = folder.path().join(name);
        fs::write(&file, secret(name)).unwrap();
        config.push_str(&format!(
            "\n[[admin.tokens]]\nname = {name:?}\nfile = {file:?}\n\
             scopes = [\"read\", \"sites:site=team\", \"sites:site={other}\"]\n"
        ));
    }
    fs::write(cluster.config_file("node-0"), config).unwrap();
    let _node = cluster.revive("node-0");
    let key = origin_key(&origin);
    let call = |token: &str, arguments: &[&str]| {
        let mut command = shoal(&["site"]);
        command.args(arguments).args(["--admin", cluster.admin_url("node-0")]);
        run(command.env("SHOAL_TOKEN", secret(token)))
    };
    let set = |token: &str, name: &str, hosts: &[&str]| {
        call(token, &["set", name, &key, &format!("hosts={hosts:?}")])
    };
    let allowed = |done: FinishedCommand| assert_eq!(done.code, Some(0), "{}", done.errors);
    let refused = |done: FinishedCommand, words: &str| {
        assert!(done.code == Some(1) && done.errors.contains(words), "{words}: {}", done.errors);
    };
    allowed(set("both", "shop", &["*.shop.test"]));
    allowed(set("team", "team", &["team.test", "shop.test", "*.test"]));
    for host in ["pay.shop.test", "PAY.Shop.test", "*.eu.shop.test"] {
        refused(set("team", "team", &["team.test", host]), "\"sites:site=shop\"");
        refused(set("team", "renamed", &[host]), "would take clients from site \"shop\"");
    }
    refused(set("team", "team", &["pay.shop.test."]), "write a host name");
    let site = |name: &str, host: &str| serde_json::json!({ "name": name, "hosts": [host], "origin": origin.url() });
    let sites = [site("team", "team.test"), site("renamed", "pay.shop.test")];
    let file = folder.path().join("several.json");
    fs::write(&file, serde_json::json!({ "sites": sites }).to_string()).unwrap();
    refused(call("team", &["set", file.to_str().unwrap()]), "would take clients");

    // A site keeps the hosts that it was given until it releases them.
    allowed(set("both", "team", &["*.eu.shop.test"]));
    allowed(set("team", "team", &["*.eu.shop.test", "pay.eu.shop.test"]));
    allowed(call("team", &["delete", "team", "--yes"]));
    refused(set("team", "team", &["*.eu.shop.test"]), "would take clients");
    allowed(set("both", "shop", &["*"]));
    refused(set("team", "team", &["team.test"]), "which has \"*\"");
}

#[test]
fn sites_survive_restarts_and_an_unreachable_tier() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 2);
    let cluster = setup.start();
    let default_site =
        json(&cluster, "node-0", &["list"])["sites"][0]["name"].as_str().unwrap().to_owned();
    let hosts = format!("hosts=[\"{HOST}\"]");
    let report = json(&cluster, "node-0", &["set", "second", &hosts, &origin_key(&origin)]);
    assert_eq!(report["sites"][0]["applied_on"], 2, "{report}");
    json(&cluster, "node-0", &["delete", &default_site]);
    let kept = cluster.member_data("node-1").join("sites.json");
    until("node-1 keeps the sites", DEADLINE, || {
        let text = fs::read_to_string(&kept).ok()?;
        (text.contains("second") && text.contains("\"removed\":[{")).then_some(())
    });

    // Without the tier, node-1 starts with its stored sites, not with those in its configuration
    // file.
    cluster.kill("super-0");
    cluster.kill("node-1");
    let mut revived = cluster.launch("node-1");
    until("node-1 serves", DEADLINE, || {
        assert!(!revived.has_ended(), "node-1 ended: {}", revived.log_tail());
        let mut edge = Client::for_host(cluster.edge_url(1), HOST);
        (edge.get("/alone").ok()?.head.status == 200).then_some(())
    });
    assert_eq!(cluster.edge(1).get("/x").unwrap().head.status, 421);
    drop((revived, cluster));

    let cluster = setup.start();
    let listed = json(&cluster, "super-0", &["list"]);
    assert_eq!(
        listed["sites"].as_array().unwrap().len(),
        1,
        "the file does not restore a deleted site"
    );
    for node in 0..2 {
        assert_eq!(get(&cluster, node, "/x").0, 200, "node {node}");
        assert_eq!(cluster.edge(node).get("/x").unwrap().head.status, 421, "node {node}");
    }
    assert!(cluster.stop().success());
}

#[test]
fn a_dry_run_checks_and_shows_a_change_without_making_it() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let origin_key = origin_key(&origin);
    json(&cluster, "node-0", &["set", "docs", "hosts=docs.test", &origin_key]);
    let before = json(&cluster, "node-0", &["list"]);

    let shown = site(&cluster, "node-0", &["set", "docs", "ttl.default_s=60", "--dry-run"]);
    let expected = "docs would be changed\n+ ttl.default_s = 60\ndry run: nothing was changed\n";
    assert_eq!(shown.output, expected, "{}", shown.errors);

    let file = folder.path().join("two-sites.toml");
    let tables = ["docs", "new"].map(|name| {
        format!("[[site]]\nname = '{name}'\nhosts = ['{name}.test']\norigin = '{}'\n", origin.url())
    });
    fs::write(&file, tables.concat()).unwrap();
    let report = json(&cluster, "super-0", &["set", file.to_str().unwrap(), "--dry-run"]);
    assert_eq!(report["sites"][0]["change"], "unchanged", "{report}");
    assert_eq!(report["sites"][1]["change"], "created", "{report}");

    for (name, key, more, words) in [
        ("new", "hosts=docs.test", origin_key.as_str(), "already has it"),
        ("docs", "bypass=true", "--expect=0", "is at revision"),
        ("docs", "bypass=true", "connect_timeout_ms=0", "connect_timeout_ms"),
    ] {
        let refused = site(&cluster, "node-0", &["set", name, key, more, "--dry-run"]);
        assert_eq!(refused.code, Some(1), "{}", refused.output);
        assert!(refused.errors.contains(words), "{}", refused.errors);
    }
    assert_eq!(json(&cluster, "node-0", &["list"]), before);
}

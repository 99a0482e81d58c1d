//! Tests the lifecycle of a pin in a cluster: placement and repair of its copies, refusals and
//! failures, and removal by a purge or by `shoal unpin`.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::fs;
use std::io::Write;
use std::time::Duration;

use serde_json::{Value, json};

use crate::common::{
    AfterReply, Client, Cluster, ClusterSetup, FinishedCommand, Origin, OriginGate, ScriptedOrigin,
    run, shoal, turn, until,
};
use crate::hardware::link;

const DEADLINE: Duration = Duration::from_secs(60);
const BODY_BYTES: usize = 700_000;
const TARGET: &str = "/o/700000/pinned";
const NODES: [&str; 3] = ["node-0", "node-1", "node-2"];

/// Three nodes, each with 8 MiB for pins.
fn start(folder: &tempfile::TempDir, origin: &str) -> Cluster {
    let setup = ClusterSetup::new(folder.path(), origin).members(1, 3);
    setup.flags(&["--store-budget", "16MiB"]).start()
}

/// `/COUNT.xml` is a sitemap of the pages `/0` to `/COUNT-1`. The page with the number `held`
/// waits for the gate.
fn start_pages(held: usize, gate: OriginGate) -> ScriptedOrigin {
    ScriptedOrigin::start(move |request, out| {
        let name = &request.target[1..];
        let body = if let Some(count) = name.strip_suffix(".xml") {
            let mut urls = String::new();
            let host = out.local_addr()?;
            for page in 0..count.parse().unwrap_or(0) {
                write!(urls, "<url><loc>http://{host}/{page}</loc></url>").unwrap();
            }
            format!("<urlset>{urls}</urlset>").into_bytes()
        } else {
            vec![b'x'; BODY_BYTES]
        };
        if name == held.to_string() {
            gate.wait();
        }
        let lines = "ETag: \"1\"\r\nCache-Control: max-age=600";
        write!(out, "HTTP/1.1 200 OK\r\n{lines}\r\nContent-Length: {}\r\n\r\n", body.len())?;
        out.write_all(&body).map(|()| AfterReply::Keep)
    })
}

fn url(cluster: &Cluster, target: &str) -> String {
    format!("{}{target}", cluster.edge_url(0))
}

fn pin(cluster: &Cluster, target: &str, flags: &[&str]) -> FinishedCommand {
    cluster.control("super-0", &[&["pin", &url(cluster, target), "--json"], flags].concat())
}

fn read_report(finished: &FinishedCommand) -> Value {
    assert_eq!(finished.code, Some(0), "{}{}", finished.output, finished.errors);
    serde_json::from_str(&finished.output).unwrap()
}

fn assert_fails(finished: &FinishedCommand, words: &str) {
    let FinishedCommand { code, output, errors } = finished;
    assert!(*code == Some(1) && errors.contains(words), "{words}: {output}{errors}");
}

/// The number of bodies that each node protects.
fn count_bodies(cluster: &Cluster, nodes: &[&str]) -> Vec<usize> {
    let count = |node: &&str| cluster.metric(node, "shoal_pinned_bytes") as usize / BODY_BYTES;
    nodes.iter().map(count).collect()
}

/// Waits until the nodes protect exactly `total` bodies together, and returns those that have any.
fn wait_for_bodies<'a>(cluster: &Cluster, nodes: &[&'a str], total: usize) -> Vec<&'a str> {
    let counts = until(&format!("{nodes:?} keep {total} bodies"), DEADLINE, || {
        Some(count_bodies(cluster, nodes)).filter(|counts| counts.iter().sum::<usize>() == total)
    });
    nodes.iter().zip(counts).filter(|(_, count)| *count > 0).map(|(node, _)| *node).collect()
}

fn wait_for_state(cluster: &Cluster, node: &str, id: &str, state: &str) -> Value {
    until(&format!("{node} reports that {id} is {state}"), DEADLINE, || {
        let pin = cluster.call(node, "GET", &format!("/v1/pins/{id}"), &json!({}));
        let is_counted = cluster.fetch_own_status(node)?["pins"][state] == 1;
        (pin["state"] == state && is_counted).then_some(pin)
    })
}

fn except(node: &str) -> Vec<&'static str> {
    NODES.into_iter().filter(|other| *other != node).collect()
}

#[test]
fn lost_copies_are_replaced_without_the_origin_or_reported() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, origin.url());
    let restart = |node| (node, cluster.restart_with(node, "cluster", "repair_after = \"1s\""));
    let mut running = HashMap::from(NODES.map(restart));
    let report = until("all nodes are back", DEADLINE, || {
        let pinned = pin(&cluster, TARGET, &["--id", "a"]);
        (!pinned.errors.contains("nodes can keep pins")).then(|| read_report(&pinned))
    });
    assert_eq!((&report["state"], &report["copies"]), (&json!("ready"), &json!(2)));
    drop(origin);

    let lost = wait_for_bodies(&cluster, &NODES, 2)[0];
    drop(running.remove(lost));
    let left = wait_for_bodies(&cluster, &except(lost), 2);
    wait_for_state(&cluster, left[0], "a", "ready");

    drop(running.remove(left[1]));
    assert_eq!(wait_for_state(&cluster, left[0], "a", "degraded")["copies_present"], 1);
    until("the metric and `shoal status` count the pin", DEADLINE, || {
        let metric = cluster.metric(left[0], "shoal_pins{state=\"degraded\"}");
        (metric == 1.0 && cluster.status(left[0])["pins"]["degraded"] == 1).then_some(())
    });
}

#[test]
fn a_cordoned_node_hands_over_but_stays_ready_and_a_lost_one_is_replaced_at_once() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, origin.url());
    read_report(&pin(&cluster, TARGET, &["--id", "a"]));
    drop(origin);
    let keeper = wait_for_bodies(&cluster, &NODES, 2)[0];
    cluster.call(keeper, "POST", "/v1/cordon", &json!({}));
    wait_for_bodies(&cluster, &except(keeper), 2);
    wait_for_bodies(&cluster, &[keeper], 0);
    assert_eq!(cluster.readiness(keeper).unwrap().0, 200);
    cluster.call(keeper, "DELETE", "/v1/cordon", &json!({}));
    wait_for_bodies(&cluster, &except(keeper), 1);

    cluster.kill(keeper);
    until("the tier notices", DEADLINE, || {
        let members = cluster.fetch_own_status("super-0")?["members"].take();
        members.as_array()?.iter().any(|it| it["state"] == "down").then_some(())
    });
    cluster.call("super-0", "DELETE", &format!("/v1/nodes/{keeper}"), &json!({}));
    // The deadline is half of `repair_after`.
    wait_for_bodies(&cluster, &except(keeper), 2);
    let _returned = cluster.revive(keeper);
    wait_for_bodies(&cluster, &except(keeper), 1);
}

#[test]
fn a_node_that_is_the_last_to_see_the_end_of_its_cordon_gets_its_copy_back() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, origin.url());
    read_report(&pin(&cluster, TARGET, &["--id", "a"]));
    let keeper = wait_for_bodies(&cluster, &NODES, 2)[0];
    let file = cluster.config_file(keeper);
    let seeds = "super_nodes = [\"127.0.0.1:";
    let config = fs::read_to_string(&file).unwrap();
    let (before, after) = config.split_once(seeds).unwrap();
    link::start(after.split('"').next().unwrap().parse().unwrap(), Duration::from_millis(700));
    fs::write(&file, format!("{before}super_nodes = [\"{}:{after}", link::FAR_HOST)).unwrap();
    cluster.stop_member(keeper);
    let _distant = cluster.revive(keeper);
    for (method, elsewhere) in [("POST", 2), ("DELETE", 1)] {
        cluster.call(keeper, method, "/v1/cordon", &json!({}));
        wait_for_bodies(&cluster, &[keeper], 2 - elsewhere);
        wait_for_bodies(&cluster, &except(keeper), elsewhere);
    }
}

#[test]
fn the_only_copy_outlives_nodes_that_are_cordoned_and_killed_in_turn() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, origin.url());
    read_report(&pin(&cluster, TARGET, &["--id", "a", "--copies", "1"]));
    drop(origin);
    let mut left = NODES.to_vec();
    while left.len() > 1 {
        let keeper = wait_for_bodies(&cluster, &left, 1)[0];
        cluster.call(keeper, "POST", "/v1/cordon", &json!({}));
        wait_for_bodies(&cluster, &[keeper], 0);
        cluster.kill(keeper);
        left.retain(|node| *node != keeper);
    }
    wait_for_bodies(&cluster, &left, 1);
    wait_for_state(&cluster, left[0], "a", "ready");
}

#[test]
fn every_object_has_a_copy_in_each_zone() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = start_pages(usize::MAX, OriginGate::default());
    let cluster = start(&folder, origin.url());
    let name = format!("sitemap:{}/10.xml", origin.url());
    read_report(&cluster.control("node-0", &["pin", &name, "--id", "a", "--json"]));
    let _moved = cluster.restart_with("node-2", "node", "zone = \"b\"");
    until("node-2 has one of the two copies of all pages", DEADLINE, || {
        let counts = count_bodies(&cluster, &NODES);
        (counts[2] == 10 && counts[0] + counts[1] == 10).then_some(())
    });
    assert_eq!(origin.requests_for("/9").len(), 1);
}

#[test]
fn drain_moves_the_only_copy_and_unpin_releases_it() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, origin.url());
    read_report(&pin(&cluster, TARGET, &["--id", "a", "--copies", "3"]));
    wait_for_bodies(&cluster, &NODES, 3);
    read_report(&pin(&cluster, TARGET, &["--id", "a", "--copies", "1"]));
    let leaving = wait_for_bodies(&cluster, &NODES, 1)[0];
    drop(origin);
    read_report(&cluster.control(leaving, &["drain", "--json", "--timeout", "60s"]));
    cluster.kill(leaving);
    let left = except(leaving);
    wait_for_bodies(&cluster, &left, 1);

    let unpinned = cluster.control(left[0], &["unpin", &url(&cluster, TARGET), "--json"]);
    assert_eq!(read_report(&unpinned)["id"], "a");
    wait_for_bodies(&cluster, &left, 0);
    let list = read_report(&cluster.control(left[1], &["pins", "--json"]));
    assert_eq!((&list["pins"], &list["used_bytes"]), (&json!([]), &json!(0)));
}

#[test]
fn refused_and_failed_pins_keep_nothing() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, origin.url());
    for (flags, words) in [
        (["--copies", "4"], "copies is 4, and 3 nodes can keep pins"),
        (["--copies", "0"], "copies is 0"),
        (["--id", "a/b"], "id is \"a/b\""),
    ] {
        assert_fails(&pin(&cluster, TARGET, &flags), words);
    }
    assert_eq!(origin.requests_for(TARGET), 0);

    read_report(&pin(&cluster, TARGET, &["--id", "a", "--copies", "3"]));
    let sizes = "needs 22.8 MiB for all its copies, and 21.9 MiB of the quota of 24 MiB are free";
    assert_fails(&pin(&cluster, "/o/8000000/a", &["--copies", "3"]), sizes);
    assert_fails(&pin(&cluster, "/o/20000000/a", &["--copies", "1"]), "was not pinned");
    assert_fails(&pin(&cluster, "/no-such-object", &["--id", "a"]), "404");

    let kept = wait_for_state(&cluster, "node-1", "a", "ready");
    assert_eq!((&kept["copies"], &kept["bytes"]), (&json!(3), &json!(BODY_BYTES)), "{kept}");
    assert_eq!(wait_for_bodies(&cluster, &NODES, 3), NODES);
    assert_eq!(cluster.call("node-1", "GET", "/v1/pins", &json!({}))["used_bytes"], 2_100_000);
}

#[test]
fn pin_that_fits_the_quota_but_not_the_nodes_keeps_nothing() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, origin.url());
    read_report(&pin(&cluster, "/o/7000000/large", &["--id", "a", "--copies", "2"]));
    wait_for_bodies(&cluster, &NODES, 20);
    // The third node has room for all three copies, but may keep only one.
    let refused = pin(&cluster, "/o/2800000/small", &["--id", "b", "--copies", "3"]);
    assert_fails(&refused, "only 1 of 3 copies could be placed");
    wait_for_state(&cluster, "node-1", "b", "failed");
    assert_eq!(wait_for_bodies(&cluster, &NODES, 20).len(), 2);
    assert_eq!(cluster.call("node-1", "GET", "/v1/pins", &json!({}))["used_bytes"], 14_000_000);

    let _small = cluster.restart_with("node-2", "store", "pin_percent = 10");
    let refused = until("node-2 is back", DEADLINE, || {
        let refused = pin(&cluster, "/o/2800000/small", &["--id", "b", "--copies", "3"]);
        (!refused.errors.contains("nodes can keep pins")).then_some(refused)
    });
    assert_fails(&refused, "has 2.6 MiB, and with copies = 3 a pinned object may have 1.5 MiB");
}

#[test]
fn pin_outgrows_the_store_of_its_builder_and_fails_when_that_node_dies() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let gate = OriginGate::default();
    let origin = start_pages(26, gate.clone());
    let cluster = start(&folder, origin.url());
    let pin = json!({ "name": format!("sitemap:{}/27.xml", origin.url()), "id": "a", "copies": 1 });
    cluster.call("node-0", "POST", "/v1/pins", &pin);
    // Each page is a batch of its own, so the deadline is for progress.
    for total in 1..26 {
        until(&format!("the nodes keep at least {total} bodies"), DEADLINE, || {
            (count_bodies(&cluster, &NODES).iter().sum::<usize>() >= total).then_some(())
        });
    }
    wait_for_bodies(&cluster, &NODES, 26);
    wait_for_state(&cluster, "node-1", "a", "building");

    cluster.kill("node-0");
    let failed = wait_for_state(&cluster, "node-1", "a", "failed");
    assert_eq!(failed["error"], "the node that built the pin is down");
    wait_for_bodies(&cluster, &NODES[1..], 0);
    assert_eq!(cluster.call("node-1", "GET", "/v1/pins", &json!({}))["used_bytes"], 0);
    let _revived = cluster.revive("node-0");
    until("the builder keeps nothing", DEADLINE, || {
        let has_metrics = cluster.metric("node-0", "shoal_pin_quota_bytes") > 0.0;
        (has_metrics && cluster.metric("node-0", "shoal_pinned_bytes") == 0.0).then_some(())
    });
    gate.open();
}

#[test]
fn purge_wins_over_older_pins_only() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, origin.url());
    let purge = |arguments: &[&str]| {
        read_report(
            &cluster.control("node-0", &[&["purge", "--json", "--yes"], arguments].concat()),
        )
    };
    read_report(&pin(&cluster, TARGET, &["--id", "again", "--copies", "3"]));
    read_report(&pin(&cluster, "/o/700000/other", &["--id", "old", "--copies", "3"]));
    wait_for_bodies(&cluster, &NODES, 6);

    // Nodes remove the objects under a purged prefix a second later, which is after the next two
    // commands.
    purge(&["--prefix", &url(&cluster, "/o/")]);
    read_report(&pin(&cluster, TARGET, &["--id", "again", "--copies", "3"]));
    purge(&[&url(&cluster, "/unrelated")]);
    wait_for_state(&cluster, "node-2", "old", "purged");
    until("each node keeps only the new pin", DEADLINE, || {
        (count_bodies(&cluster, &NODES) == [1; 3]).then_some(())
    });
    wait_for_state(&cluster, "node-2", "again", "ready");
}

#[test]
fn purge_marks_a_pin_whose_keeper_was_down() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 2);
    let cluster = setup.flags(&["--store-budget", "16MiB"]).start();
    let _other = cluster.restart_with("node-0", "store", "pin_percent = 0");
    read_report(&pin(&cluster, TARGET, &["--id", "a"]));
    until("only node-1 keeps the object", DEADLINE, || {
        (count_bodies(&cluster, &NODES[..2]) == [0, 1]).then_some(())
    });
    cluster.stop_member("node-1");
    read_report(&cluster.control("node-0", &["purge", &url(&cluster, TARGET), "--json"]));
    wait_for_state(&cluster, "node-0", "a", "purged");
    let _keeper = cluster.revive("node-1");
    wait_for_bodies(&cluster, &NODES[..2], 0);
    wait_for_state(&cluster, "node-1", "a", "purged");
}

#[test]
fn damaged_copy_is_found_and_replaced() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, origin.url());
    read_report(&pin(&cluster, TARGET, &["--id", "a", "--copies", "3"]));
    cluster.stop_member("node-1");
    let folders = fs::read_dir(cluster.member_data("node-1").join("store/bodies")).unwrap();
    let mut intact = Vec::new();
    for file in folders.flat_map(|folder| fs::read_dir(folder.unwrap().path()).unwrap()) {
        let path = file.unwrap().path();
        let body = fs::read(&path).unwrap();
        fs::write(&path, body.iter().map(|byte| !byte).collect::<Vec<_>>()).unwrap();
        intact.push((path, body));
    }
    let _revived = cluster.revive("node-1");
    until("the damage is found, and the copy replaced", DEADLINE, || {
        let is_found = cluster.metric("node-1", "shoal_store_corrupt_chunks_total") > 0.0;
        let is_mended =
            intact.iter().any(|(path, body)| fs::read(path).is_ok_and(|it| it == *body));
        (is_found && is_mended).then_some(())
    });
    wait_for_bodies(&cluster, &NODES, 3);
    assert_eq!(origin.requests_for(TARGET), 1);
}

#[test]
fn tokens_reach_only_the_pins_of_their_sites() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let site = cluster.add_site(origin.url());
    cluster.stop_member("node-0");
    let mut config = fs::read_to_string(cluster.config_file("node-0")).unwrap();
    let own = format!("prefetch:site={}", site.name());
    let part = format!("{own}:prefix=/o/");
    for (name, scope) in [("team", own.as_str()), ("part", &part), ("reader", "read")] {
        let file = folder.path().join(name);
        fs::write(&file, format!("{name:0<32}")).unwrap();
        let keys = format!("name = {name:?}\nfile = {file:?}\nscopes = [{scope:?}]");
        writeln!(config, "\n[[admin.tokens]]\n{keys}").unwrap();
    }
    fs::write(cluster.config_file("node-0"), config).unwrap();
    let _node = cluster.revive("node-0");
    let run_as = |token: &str, arguments: &[&str]| {
        let mut command = shoal(arguments);
        command.args(["--json", "--admin", cluster.admin_url("node-0"), "--token-file"]);
        run(command.arg(folder.path().join(token)))
    };
    let inside = format!("http://{}.test/o/9/a", site.name());
    let outside = url(&cluster, "/o/9/b");
    read_report(&pin(&cluster, "/o/9/c", &["--id", "foreign"]));

    let refused: [(&str, &[&str], &str); 8] = [
        ("reader", &["pin", &inside], "has no scope \"prefetch\""),
        ("reader", &["unpin", "foreign"], "has no scope \"prefetch\""),
        ("part", &["pin", &inside], "as a whole"),
        ("team", &["pin", &outside], "may not prefetch"),
        ("team", &["pin", &inside, "--id", "foreign"], "may not prefetch"),
        ("team", &["pin", &inside, "--outage-readers", "anyone"], "sites:site="),
        ("team", &["unpin", "foreign"], "may not prefetch"),
        ("team", &["pins"], "has no scope \"read\""),
    ];
    for (token, arguments, words) in refused {
        assert_fails(&run_as(token, arguments), words);
    }
    let bearer = format!("Bearer {:0<32}", "team");
    let mut admin = Client::new(cluster.admin_url("node-0"));
    let removal = admin.request("DELETE", "/v1/pins/foreign", &[("authorization", &bearer)]);
    assert_eq!(removal.unwrap().head.status, 403);
    assert_eq!((origin.requests_for("/o/9/a"), origin.requests_for("/o/9/b")), (0, 0));
    read_report(&run_as("team", &["pin", &inside, "--id", "own"]));
    read_report(&run_as("team", &["unpin", "own"]));
    let pins = read_report(&run_as("reader", &["pins"]))["pins"].take();
    assert_eq!((&pins[0]["id"], &pins[1]), (&json!("foreign"), &Value::Null));
}

//! Tests commands as the manual for servers uses them: against a super-node, with a lost
//! super-node, and with loosely formatted input.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};

use crate::common::{
    Client, Cluster, ClusterSetup, FinishedCommand, Origin, Process, VersionedOrigin, free_port,
    run, shoal, turn, until,
};

const SETTLE_DEADLINE: Duration = Duration::from_secs(45);

fn run_ok(cluster: &Cluster, name: &str, arguments: &[&str]) -> FinishedCommand {
    let finished = cluster.control(name, arguments);
    assert_eq!(finished.code, Some(0), "{arguments:?}: {}{}", finished.output, finished.errors);
    finished
}

#[test]
fn a_super_node_purges_and_prefetches() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    let list = folder.path().join("urls");
    fs::write(&list, "\"http://localhost/o/10/a\"\r\n'http://localhost/o/10/b'\n").unwrap();
    let list = list.to_str().unwrap();
    let fetched = run_ok(&cluster, "super-0", &["prefetch", "--file", list]);
    assert!(fetched.output.starts_with("4 of 4 fetched"), "{}", fetched.output);
    let requests = |target| {
        let mut client = Client::for_host(cluster.edge_url(1), "localhost");
        assert_eq!(client.get(target).unwrap().head.status, 200);
        origin.requests_for(target)
    };
    assert_eq!(requests("/o/10/a"), 1);

    // The super-node forwards the call to a node that is still reachable.
    cluster.kill("node-0");
    run_ok(&cluster, "super-0", &["purge", "--file", list]);
    assert_eq!((requests("/o/10/a"), requests("/o/10/b")), (2, 2));
    let unknown = cluster.control("super-0", &["purge", "http://unknown.test/a"]);
    assert!(
        unknown.code == Some(1) && unknown.errors.contains("unknown.test"),
        "{}",
        unknown.errors
    );
    let mut stranger =
        shoal(&["purge", "http://localhost/", "--admin", cluster.admin_url("super-0")]);
    assert!(run(&mut stranger).errors.contains("call has no token"));
    cluster.kill("node-1");
    let alone = cluster.control("super-0", &["purge", "http://localhost/"]);
    assert!(alone.errors.contains("cannot pass the call on to a node"), "{}", alone.errors);
}

#[test]
fn site_set_accepts_plain_values_and_checks_origins() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let closed = format!("http://127.0.0.1:{}", free_port());
    let mut cluster = ClusterSetup::new(folder.path(), &closed).members(1, 1).start();
    let warning = format!("warning: origin {closed} does not answer");
    assert!(cluster.up().log().contains(&warning), "{}", cluster.up().log());

    let origin = VersionedOrigin::start();
    let open = format!("origin={}", origin.url());
    let closed = format!("origin={closed}");
    let set = |keys: &[&str]| run_ok(&cluster, "node-0", &[&["site", "set"], keys].concat()).errors;
    assert_eq!(set(&["docs", "hosts=a.test", &open]), "");
    let site = cluster.call("node-0", "GET", "/v1/sites/docs", &json!({}));
    assert_eq!(site["hosts"], json!(["a.test"]));
    assert!(set(&["docs", &closed]).contains(&warning));
    assert_eq!(set(&["docs", &closed, "--no-origin-check"]), "");

    let file = folder.path().join("site.json");
    let mut site = json!({ "name": "docs", "hosts": ["a.test"], "origin": origin.url() });
    site["more_origins"] = json!([closed.strip_prefix("origin=")]);
    fs::write(&file, site.to_string()).unwrap();
    assert!(set(&[file.to_str().unwrap()]).contains(&warning));
    site["request_headers"] = json!({ "set": { "x-note": "s3cret\nline" } });
    fs::write(&file, site.to_string()).unwrap();
    let refused = cluster.control("node-0", &["site", "set", file.to_str().unwrap()]).errors;
    assert!(refused.contains("x-note") && refused.contains("line breaks"), "{refused}");
    assert!(!refused.contains("s3cret"), "{refused}");
}

fn voters(cluster: &Cluster) -> Option<Vec<String>> {
    let listed = cluster.control("super-0", &["members", "--json"]);
    let listed: Value = serde_json::from_str(&listed.output).ok()?;
    let voters = listed["members"].as_array()?.iter().filter(|member| member["role"] == "voter");
    Some(voters.map(|member| member["name"].as_str().unwrap().to_owned()).collect())
}

#[test]
fn a_lost_super_node_is_replaced_and_a_lost_quorum_is_reported() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let setup = ClusterSetup::new(folder.path(), origin.url()).flags(&["--insecure"]);
    let cluster = setup.members(3, 1).start();
    cluster.kill("super-2");
    // A new server under a new name takes the ports of the lost one.
    let config = cluster.config_file("super-2");
    let data = folder.path().join("super-3");
    let mut new = shoal(&["node", "--name", "super-3", "--config", config.to_str().unwrap()]);
    let new = Process::start(new.arg("--data-dir").arg(data), &folder.path().join("new.log"));
    until("the new super-node votes", SETTLE_DEADLINE, || {
        voters(&cluster)?.contains(&"super-3".to_owned()).then_some(())
    });
    run_ok(&cluster, "super-0", &["members", "replace", "super-2", "super-3"]);
    assert_eq!(voters(&cluster).unwrap(), ["super-0", "super-1", "super-3"]);

    drop(new);
    cluster.kill("super-1");
    for member in ["super-0", "node-0"] {
        until("no leader is shown", SETTLE_DEADLINE, || {
            cluster.status(member)["leader"].is_null().then_some(())
        });
        until("the missing quorum is shown", SETTLE_DEADLINE, || {
            let status = run(&mut shoal(&["status", "--admin", cluster.admin_url(member)]));
            status.output.find("no quorum: 1 of 3 voters answer")
        });
    }
    let commands: [&[&str]; 4] =
        [&["purge", "http://localhost/"], &["site", "list"], &["members"], &["verify"]];
    for (command, member) in commands.into_iter().zip(["node-0", "super-0"].into_iter().cycle()) {
        // The command omits the hint if the survivor takes more than a second to send its status.
        until(&format!("{command:?} reports the missing quorum"), SETTLE_DEADLINE, || {
            let failed = cluster.control(member, &[command, &["--timeout", "1s"]].concat());
            assert_eq!(failed.code, Some(1), "{command:?}: {}", failed.output);
            failed.errors.find("no quorum: 1 of 3")
        });
    }
}

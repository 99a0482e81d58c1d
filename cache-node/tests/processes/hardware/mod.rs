//! Super-nodes on slow disks, on a hung disk, and far apart: the tier replaces its leader, and purges
//! work.

pub(crate) mod link;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::common::{
    Client, Cluster, ClusterSetup, Process, VersionedOrigin, parse_version, run, shoal, turn, until,
};
use crate::membership::voters;

pub(crate) const SUPER_NODES: [&str; 3] = ["super-0", "super-1", "super-2"];
const DEADLINE: Duration = Duration::from_secs(120);

/// Waits until a quorum confirms one of `names` as the leader.
pub(crate) fn await_leader<'a>(cluster: &Cluster, names: &[&'a str]) -> &'a str {
    until("a leader", DEADLINE, || {
        names.iter().copied().find(|name| cluster.metric(name, "shoal_index_leader") == 1.0)
    })
}

pub(crate) fn list_others(name: &str) -> Vec<&'static str> {
    SUPER_NODES.into_iter().filter(|other| *other != name).collect()
}

/// Waits until `node-0` has hits and a purge succeeds, and checks that purge.
pub(crate) fn await_purge(cluster: &Cluster, origin: &VersionedOrigin) {
    let served = || parse_version(&cluster.edge(0).get("/a").unwrap().body);
    let version = until("the page is a hit", DEADLINE, || {
        let before = served();
        let version = origin.change();
        (served() == before).then_some(version)
    });
    let url = format!("{}/a", cluster.edge_url(0));
    until("a purge succeeds", DEADLINE, || {
        (cluster.control("node-0", &["purge", &url]).code == Some(0)).then_some(())
    });
    assert_eq!(served(), version);
}

/// Starts a cluster whose disk syncs can be slowed down with [`delay_syncs`].
fn start_with_delays(folder: &Path, origin: &VersionedOrigin, count: usize) -> Cluster {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/hardware/delay.c");
    let library = folder.join("delay.so");
    let built = run(Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library));
    assert_eq!(built.code, Some(0), "{}", built.errors);
    let cluster = ClusterSetup::new(folder, origin.url())
        .members(count, 1)
        .variable("LD_PRELOAD", library.to_str().unwrap())
        .variable("DELAY_FOLDER", folder.to_str().unwrap())
        .start();
    // Until the last promotion is committed, the tier needs its founder.
    until("all voters", DEADLINE, || voters(&cluster, "super-0").filter(|all| all.len() == count));
    await_purge(&cluster, origin);
    cluster
}

fn delay_syncs(folder: &Path, pid: u32, ms: u32) {
    fs::write(folder.join(pid.to_string()), ms.to_string()).unwrap();
}

fn await_status(cluster: &Cluster, words: &str) {
    until(words, DEADLINE, || {
        run(&mut shoal(&["status", "--admin", cluster.admin_url("node-0")])).output.find(words)
    });
}

#[test]
fn a_leader_is_elected_with_two_seconds_per_sync() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = start_with_delays(folder.path(), &origin, 3);
    let leader = await_leader(&cluster, &SUPER_NODES);
    let delay_all = |ms| SUPER_NODES.map(|name| delay_syncs(folder.path(), cluster.pid(name), ms));
    delay_all(2_000);
    cluster.kill(leader);
    let successor = await_leader(&cluster, &list_others(leader));
    await_status(&cluster, &format!("{successor} has a slow disk"));
    assert!(cluster.metric(successor, "shoal_index_disk_delay_seconds") >= 2.0);
    await_purge(&cluster, &origin);
    delay_all(0);
}

#[test]
fn a_leader_whose_disk_hangs_is_replaced_and_returns() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = start_with_delays(folder.path(), &origin, 3);
    let leader = await_leader(&cluster, &SUPER_NODES);
    let liveness = || Client::new(cluster.admin_url(leader)).get("/livez").unwrap().head.status;
    delay_syncs(folder.path(), cluster.pid(leader), u32::MAX);
    await_leader(&cluster, &list_others(leader));
    await_status(&cluster, &format!("{leader} has a hung disk"));
    assert_eq!(liveness(), 503);
    await_purge(&cluster, &origin);
    delay_syncs(folder.path(), cluster.pid(leader), 0);
    cluster.until_ready(leader);
    assert_eq!(liveness(), 200);
    assert_eq!(cluster.control("node-0", &["verify"]).code, Some(0));
}

#[test]
fn a_lost_node_is_in_the_history_although_its_call_fails_on_a_hung_disk() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = start_with_delays(folder.path(), &origin, 1);
    let find =
        |command: &str, words: &str| cluster.control("super-0", &[command]).output.find(words);
    cluster.kill("node-0");
    until("the node is down", DEADLINE, || find("members", "down"));
    let token = fs::read_to_string(cluster.data_dir().join("admin-token")).unwrap();
    let bearer = format!("Bearer {}", token.trim());
    let pid = cluster.pid("super-0");
    let headers = [("authorization", bearer.as_str())];
    delay_syncs(folder.path(), pid, u32::MAX);
    let reply =
        Client::new(cluster.admin_url("super-0")).send("DELETE", "/v1/nodes/node-0", &headers, "");
    delay_syncs(folder.path(), pid, 0);
    assert_eq!(reply.unwrap().head.status, 503);
    until("the call is listed", DEADLINE, || find("history", "members lost"));
}

#[test]
fn a_tier_works_with_a_round_trip_of_300_ms() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 1).start();
    let far = SUPER_NODES.map(|name| {
        cluster.stop_member(name);
        let file = cluster.config_file(name);
        let config: toml::Table = fs::read_to_string(&file).unwrap().parse().unwrap();
        let port = config["cluster"]["listen"].as_str().unwrap().rsplit(':').next().unwrap();
        link::start(port.parse().unwrap(), Duration::from_millis(300));
        let mut command = shoal(&["node", "--advertise", link::FAR_HOST, "--config"]);
        let process = Process::start(command.arg(&file), &file.with_extension("log"));
        cluster.until_ready(name);
        (name, process)
    });
    await_purge(&cluster, &origin);
    let leader = await_leader(&cluster, &SUPER_NODES);
    let mut far = Vec::from(far);
    far.retain(|(name, _)| *name != leader);
    let successor = await_leader(&cluster, &list_others(leader));
    await_purge(&cluster, &origin);

    far.retain(|(name, _)| *name == successor);
    let members = cluster.control(successor, &["members"]);
    assert!(members.code == Some(1) && !members.errors.contains('{'), "{}", members.errors);
}

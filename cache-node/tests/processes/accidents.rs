//! Tests common operational accidents: cloned members, unreachable super-nodes, a setting left in a
//! file, and data without a tier ID. The cluster stays correct, and its logs name the cause.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::common::{
    Client, Cluster, ClusterSetup, Process, VersionedOrigin, free_port, parse_version, run, shoal,
    turn, until,
};

/// Long enough for session leases to expire and for a new leader to be elected.
const DEADLINE: Duration = Duration::from_secs(60);

/// The log of a member that `shoal up` has started.
fn read_log(cluster: &Cluster, name: &str) -> String {
    fs::read_to_string(cluster.data_dir().join(format!("logs/{name}.log"))).unwrap()
}

/// Waits for a line that contains `text`, and returns it.
fn await_line(text: &str, log: impl Fn() -> String) -> String {
    let find = || log().lines().find(|line| line.contains(text)).map(str::to_owned);
    until(&format!("a log line with {text:?}"), DEADLINE, find)
}

/// Waits until `node-0` has joined the tier. A node is ready before that.
fn await_session(cluster: &Cluster) {
    await_line("session begun", || read_log(cluster, "node-0"));
}

fn read_address(cluster: &Cluster, name: &str) -> String {
    let config = fs::read_to_string(cluster.config_file(name)).unwrap();
    config.parse::<toml::Table>().unwrap()["cluster"]["listen"].as_str().unwrap().to_owned()
}

/// A member that runs on a copy of another's disk, on other ports.
struct ClonedMember {
    process: Process,
    edge: String,
    admin: String,
}

impl ClonedMember {
    fn start(cluster: &Cluster, name: &str) -> Self {
        let copy = cluster.data_dir().join(format!("clone-of-{name}"));
        let paused = cluster.pause(name);
        let copied = run(Command::new("cp").arg("-a").arg(cluster.member_data(name)).arg(&copy));
        assert_eq!(copied.code, Some(0), "{}", copied.errors);
        drop(paused);
        let [edge, admin, members] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        let mut command = shoal(&["node", "--admin-listen", &admin, "--cluster-listen", &members]);
        command.arg("--config").arg(cluster.config_file(name)).arg("--data-dir").arg(&copy);
        if name.starts_with("node") {
            command.args(["--edge-listen", &edge]);
        }
        let process = Process::start(&mut command, &copy.with_extension("log"));
        Self { process, edge: format!("http://{edge}"), admin: format!("http://{admin}") }
    }

    fn readiness(&self) -> Option<(u16, String)> {
        let reply = Client::new(&self.admin).get("/readyz").ok()?;
        Some((reply.head.status, String::from_utf8(reply.body).unwrap()))
    }
}

#[test]
fn a_cloned_super_node_exits() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let mut second = ClonedMember::start(&cluster, "super-0");
    assert!(!second.process.wait(DEADLINE).success());
    assert!(second.process.log().contains("runs as super-0"), "{}", second.process.log());
}

#[test]
fn clones_are_refused_and_miss_no_purge() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let served = |edge: &str| parse_version(&Client::new(edge).get("/a").unwrap().body);
    assert_eq!(served(cluster.edge_url(0)), 0);
    await_session(&cluster);

    let clone = ClonedMember::start(&cluster, "node-0");
    let (status, why) = until("the clone is refused", DEADLINE, || {
        clone.readiness().filter(|(_, why)| why.contains("runs as node-0"))
    });
    assert_eq!(status, 503);
    assert!(why.contains(&read_address(&cluster, "node-0")) && why.contains("node.name"), "{why}");
    assert_eq!(read_log(&cluster, "node-0").matches("session begun").count(), 1);
    let shown = run(&mut shoal(&["status", "--admin", &clone.admin]));
    assert!(shown.output.contains("runs as node-0"), "{}{}", shown.output, shown.errors);

    // An unresponsive original loses its name to the clone, but its lease lasts a little longer.
    let paused = cluster.pause("node-0");
    until("the clone is admitted", DEADLINE, || clone.readiness().filter(|it| it.0 == 200));
    drop(paused);
    let version = origin.change();
    let token = cluster.data_dir().join("admin-token");
    let url = format!("{}/a", clone.edge);
    let purged = run(shoal(&["purge", &url, "--admin", &clone.admin, "--token-file"]).arg(token));
    assert_eq!(purged.code, Some(0), "{}", purged.errors);
    assert_eq!([served(cluster.edge_url(0)), served(&clone.edge)], [version; 2]);
}

#[test]
fn unresponsive_super_nodes_are_logged_once() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 1).start();
    let supers = ["super-0", "super-1", "super-2"];
    await_session(&cluster);
    let leader = until("a leader", DEADLINE, || {
        cluster.status("super-0")["leader"].as_str().map(str::to_owned)
    });
    let dead = supers.into_iter().find(|name| *name != leader).unwrap();
    let before = read_log(&cluster, &leader).len();
    let log = || read_log(&cluster, &leader).split_off(before);
    cluster.kill(dead);
    let line = await_line(&format!("super-node {dead:?} does not answer"), log);
    assert!(line.contains(dead) && line.contains(&read_address(&cluster, dead)), "{line}");
    let mut revived = cluster.revive(dead);
    await_line(&format!("super-node {dead:?} answers again"), log);
    assert_eq!(log().lines().filter(|line| line.contains("WARN")).count(), 1, "{}", log());

    let logged = read_log(&cluster, "node-0").len();
    revived.terminate();
    revived.wait(DEADLINE);
    supers.iter().filter(|name| **name != dead).for_each(|name| cluster.stop_member(name));
    let line =
        await_line("no super-node is reachable", || read_log(&cluster, "node-0").split_off(logged));
    for name in supers {
        assert!(line.contains(&read_address(&cluster, name)), "{line}");
    }
    assert!(line.contains("connect"), "the cause is missing: {line}");
    let logs = supers.iter().chain(&["node-0"]).map(|name| read_log(&cluster, name));
    for log in logs.chain([revived.log()]) {
        assert!(!log.contains("ERROR"), "{log}");
    }
}

#[test]
fn a_node_logs_once_that_it_reaches_no_super_node() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    await_session(&cluster);
    let before = read_log(&cluster, "node-0").len();
    let log = || read_log(&cluster, "node-0").split_off(before);
    cluster.kill("super-0");
    await_line(&read_address(&cluster, "super-0"), log);
    let _revived = cluster.revive("super-0");
    await_line("session begun", log);
    assert_eq!(log().matches("no super-node is reachable").count(), 1, "{}", log());
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test checks a deadline")]
fn commands_explain_that_no_super_node_runs() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let sites = cluster.member_data("node-0").join("sites.json");
    until("the sites are stored", DEADLINE, || sites.exists().then_some(()));
    cluster.kill("super-0");
    let admin = cluster.admin_url("node-0");
    let token = cluster.data_dir().join("admin-token");
    let assert_fails = |words: &[&str], expected: &str| {
        let finished = run(shoal(words).args(["--admin", admin, "--token-file"]).arg(&token));
        let text = format!("{}{}", finished.output, finished.errors);
        assert!(finished.code == Some(1) && text.contains(expected), "{text}");
    };
    let url = format!("{}/a", cluster.edge_url(0));
    std::thread::scope(|scope| {
        scope.spawn(|| assert_fails(&["members"], "Start the super-nodes"));
        let started = Instant::now();
        assert_fails(&["purge", &url], "the super-nodes are down");
        // The session lease lasts 6 s; the whole deadline of a purge is 16 s.
        assert!(started.elapsed() < Duration::from_secs(16));
    });
}

#[test]
fn replace_lost_tier_works_once() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let found_with = |line: &str| {
        let file = cluster.config_file("super-0");
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, text.replacen("[cluster]\n", &format!("[cluster]\n{line}\n"), 1)).unwrap();
        fs::remove_dir_all(cluster.member_data("super-0")).unwrap();
        cluster.launch("super-0")
    };
    let log = || read_log(&cluster, "node-0");
    let replacements = || log().matches("follows the tier that replaces the lost one").count();
    await_session(&cluster);
    cluster.kill("super-0");
    let first = found_with("replace_lost_tier = true");
    until("the node follows", DEADLINE, || (replacements() == 1).then_some(()));

    drop(first);
    let left_over = found_with("");
    let refusal = await_line("cluster.lost_tier = ", log);
    assert_eq!(replacements(), 1);

    drop(left_over);
    let id = refusal.split_once("cluster.lost_tier = ").unwrap().1.split(' ').next().unwrap();
    let _second = found_with(&format!("lost_tier = {id}"));
    until("the node follows again", DEADLINE, || (replacements() == 2).then_some(()));
}

#[test]
fn a_node_without_a_stored_tier_id_joins_only_its_previous_tier() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = VersionedOrigin::start();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let data = cluster.member_data("node-0");
    until("the sites are stored", DEADLINE, || data.join("sites.json").exists().then_some(()));
    cluster.kill("node-0");
    // The first builds of release 0.1 did not write this file.
    let tier = fs::read_to_string(data.join("tier")).unwrap();
    fs::remove_file(data.join("tier")).unwrap();
    let upgraded = cluster.launch("node-0");
    await_line("session begun", || upgraded.log());
    assert_eq!(fs::read_to_string(data.join("tier")).unwrap(), tier);

    drop(upgraded);
    fs::remove_file(data.join("tier")).unwrap();
    cluster.kill("super-0");
    fs::remove_dir_all(cluster.member_data("super-0")).unwrap();
    let _another = cluster.launch("super-0");
    let stranger = cluster.launch("node-0");
    await_line("belongs to another tier", || stranger.log());
}

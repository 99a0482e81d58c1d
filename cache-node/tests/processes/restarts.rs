//! Tests graceful stops and kills, and what survives them.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::common::{Cluster, ClusterSetup, Origin, Process, binary, turn, until, wide_turn};

/// The deadline for a new leader after the old one was killed, and for a member to reappear.
const SETTLE_DEADLINE: Duration = Duration::from_secs(30);
/// The deadline for a node to count as lost, and for its copies to be re-created.
const COPIES_DEADLINE: Duration = Duration::from_secs(90);
/// The deadline for a load of a few seconds to finish.
const LOAD_DEADLINE: Duration = Duration::from_secs(60);
/// The requests that one node serves after the other was killed: several per object.
const REQUESTS_AFTER_KILL: f64 = 240.0;

/// Objects with no chunk, one chunk and several chunks, and an object too large for a single
/// message.
const TARGETS: [&str; 6] = [
    "/o/0/empty",
    "/o/1/one",
    "/o/65536/inline",
    "/o/262144/chunk",
    "/o/262145/two",
    "/o/9000000/many",
];

#[test]
fn a_restarted_cluster_serves_its_stored_objects() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(3, 2);
    let cluster = setup.start();
    let before: Vec<_> = TARGETS.iter().map(|target| fetch_body(&cluster, 0, target)).collect();
    assert_eq!(origin.requests(), TARGETS.len() as u64);
    until("the index has all objects", SETTLE_DEADLINE, || {
        (cluster.metric("super-0", "shoal_index_heads") >= TARGETS.len() as f64).then_some(())
    });
    assert!(cluster.stop().success());

    let cluster = setup.start();
    for (target, body) in TARGETS.iter().zip(&before) {
        assert!(fetch_body(&cluster, 0, target) == *body, "{target} changed over a restart");
        assert!(fetch_body(&cluster, 1, target) == *body, "{target} differs on the other node");
    }
    assert_eq!(origin.requests(), TARGETS.len() as u64, "the origin got more requests");
    for (target, body) in TARGETS.iter().zip(&before) {
        assert!(origin.body(target) == *body, "{target} differs from the origin");
    }
    assert!(cluster.stop().success());
}

#[test]
fn small_files_are_hits_from_disk_and_then_from_memory() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let targets = ["/o/100000/plain", "/o/100000/after-head"];
    let bodies = targets.map(|target| fetch_body(&cluster, 0, target));
    until("both objects are stored", SETTLE_DEADLINE, || {
        (cluster.metric("node-0", "shoal_store_objects") >= 2.0).then_some(())
    });
    cluster.stop_member("node-0");
    let _node = cluster.revive("node-0");

    let mut client = cluster.edge(0);
    for (target, body) in targets.iter().zip(&bodies) {
        if target.ends_with("after-head") {
            // This hands the connection to hyper, and must not read the body.
            assert_eq!(client.request("HEAD", target, &[]).unwrap().head.status, 200);
        }
        for source in ["detail=disk", "detail=memory"] {
            let reply = client.get(target).unwrap();
            let cache_status = reply.head.header("cache-status");
            assert!(cache_status.ends_with(source), "{target}: {cache_status}");
            assert!(reply.body == *body, "{target} differs");
            // The general path gives every response an id.
            assert_eq!(reply.head.header("x-request-id"), "", "{target} took no fast path");
        }
    }
    assert_eq!(origin.requests(), 2);
}

fn fetch_body(cluster: &Cluster, node: usize, target: &str) -> Vec<u8> {
    let reply = cluster.edge(node).get(target).unwrap();
    assert_eq!(reply.head.status, 200, "{target}");
    reply.body
}

/// Two nodes die one after the other, and the origin sends nothing again.
#[test]
fn copies_on_a_lost_node_are_recreated() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 3).start();
    let with_fast_repair = |node| cluster.restart_with(node, "cluster", "repair_after = \"1s\"");
    let first = with_fast_repair("node-1");
    let _second = with_fast_repair("node-2");
    let targets: Vec<_> =
        (0..24).map(|i| format!("/o/{}/lost-{i}", [700, 70_000, 1_500_000][i % 3])).collect();
    let bodies: Vec<_> = targets.iter().map(|target| fetch_body(&cluster, 1, target)).collect();
    cluster.kill("node-0");
    until("a copy of everything on another node", COPIES_DEADLINE, || {
        let stored = cluster.metric("node-2", "shoal_store_objects");
        (stored == targets.len() as f64).then_some(())
    });
    drop(first); // killed
    for (target, body) in targets.iter().zip(bodies) {
        assert!(fetch_body(&cluster, 2, target) == body, "{target} differs");
        assert_eq!(origin.requests_for(target), 1, "{target} was fetched again");
        assert!(origin.body(target) == body, "{target} is not what the origin has");
    }
}

#[test]
fn a_graceful_stop_lets_a_download_finish() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&["--rate", "1MiB"]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let target = "/o/3000000/slow";
    let mut client = cluster.edge(0);
    let download = std::thread::spawn(move || client.get(target));
    until("the download runs", SETTLE_DEADLINE, || (origin.requests_for(target) > 0).then_some(()));
    assert!(cluster.stop().success());
    let reply = download.join().unwrap().unwrap();
    assert_eq!((reply.head.status, reply.body.len()), (200, 3_000_000));
}

/// Load against the edges that a file lists.
struct EdgeListLoad<'a> {
    edges: &'a Path,
    origin: &'a Origin,
    folder: &'a Path,
}

impl EdgeListLoad<'_> {
    fn write_edge_list(&self, edges: &[&str]) {
        let new = self.edges.with_extension("new");
        fs::write(&new, edges.join("\n") + "\n").unwrap();
        fs::rename(new, self.edges).unwrap();
    }

    /// Starts a run that succeeds only if no request fails and no byte is wrong.
    fn start(&self, seconds: u32) -> Process {
        let mut command = Command::new(binary("shoal-loadtest"));
        command.args(["run", "--rate", "60", "--objects", "60", "--duration"]);
        command.arg(format!("{seconds}s")).arg("--edges-file").arg(self.edges);
        command.args(["--origin", self.origin.url(), "--max-failures", "0", "--max-wrong", "0"]);
        // A fill that its client abandons is not completed, and is repeated for the next client.
        command.args(["--max-origin-ratio", "1.5", "--allow-early-end"]);
        Process::start(&mut command, &self.folder.join("load.log"))
    }

    fn assert_passes(&self, mut load: Process) {
        let status = load.wait(LOAD_DEADLINE);
        assert!(status.success(), "{status}: {}", load.log_tail());
    }
}

#[test]
fn a_killed_node_restarts_with_its_data() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    let edges = folder.path().join("edges");
    let load = EdgeListLoad { edges: &edges, origin: &origin, folder: folder.path() };
    let both = [cluster.edge_url(0), cluster.edge_url(1)];

    load.write_edge_list(&both);
    let mut running = load.start(600);
    let busy = || (origin.requests() > 20).then_some(());
    until("the load runs", SETTLE_DEADLINE, busy);
    load.write_edge_list(&both[..1]);
    until("the load reads its edges", SETTLE_DEADLINE, || {
        running.log().contains("edges changed").then_some(())
    });
    cluster.kill("node-1");
    let count_requests = || cluster.metric("node-0", "shoal_edge_requests_total");
    let wanted = count_requests() + REQUESTS_AFTER_KILL;
    until("the other node serves", LOAD_DEADLINE, || (count_requests() >= wanted).then_some(()));
    running.terminate();
    load.assert_passes(running);

    let _revived = cluster.revive("node-1");
    load.write_edge_list(&both[1..]);
    load.assert_passes(load.start(3));
    assert_eq!(cluster.metric("node-1", "shoal_store_corrupt_chunks_total"), 0.0);
}

#[test]
fn a_killed_leader_is_replaced_and_comes_back() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 1).start();
    let body = fetch_body(&cluster, 0, "/o/300000/before");
    let first = until("a leader", SETTLE_DEADLINE, || leader(&cluster, ""));
    cluster.kill(&first);
    // A stored object needs no super-node. A new one needs a home, and a leader to publish to.
    assert!(fetch_body(&cluster, 0, "/o/300000/before") == body);
    assert_eq!(fetch_body(&cluster, 0, "/o/300000/during").len(), 300_000);
    until("a new leader", SETTLE_DEADLINE, || leader(&cluster, &first));
    assert_eq!(fetch_body(&cluster, 0, "/o/300000/after").len(), 300_000);

    let _revived = cluster.revive(&first);
    until("all members are seen again", SETTLE_DEADLINE, || {
        let status = cluster.status("node-0");
        let members = status["members"].as_array().unwrap().clone();
        let reachable = members.iter().filter(|member| member["reachable"] == true);
        (members.len() == 4 && reachable.count() == 4).then_some(())
    });
    assert_eq!(origin.requests(), 3);
}

/// The leader that node 0 reports, unless it is `except`.
fn leader(cluster: &Cluster, except: &str) -> Option<String> {
    let status = cluster.status("node-0");
    status["leader"].as_str().filter(|name| *name != except).map(str::to_owned)
}

#[test]
fn a_stop_ends_all_processes_within_the_deadline() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 3).start();
    assert_eq!(cluster.pids().len(), 7);
    // `stop` enforces the deadline, and fails if a process is left.
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
fn shoal_up_fails_once_no_member_runs_any_more() {
    /// Longer than `shoal up` waits for a restart.
    const RUNS_FOR: Duration = Duration::from_secs(17);
    let starting = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let mut cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    cluster.kill("node-0");
    cluster.kill("super-0");
    let by_hand = cluster.revive("super-0");
    // From here on the test only waits, which delays no other test.
    drop(starting);
    std::thread::sleep(RUNS_FOR);
    assert!(!cluster.up().has_ended(), "a member that was started by hand runs");

    drop(by_hand);
    assert_eq!(cluster.up().wait(SETTLE_DEADLINE).code(), Some(1));
    let errors = cluster.up().log_tail();
    let logs = cluster.data_dir().join("logs");
    assert!(errors.contains("all members have ended"), "{errors}");
    assert!(errors.contains(&format!("logs are in {}", logs.display())), "{errors}");
}

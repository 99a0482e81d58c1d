//! Tests members that run as services: SIGHUP, restarts behind a load balancer and without
//! super-nodes, and certificates that other members refuse.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::common::{
    Cluster, ClusterSetup, Origin, Process, binary, run, send_sighup, shoal, turn, until, wide_turn,
};

/// The deadline for a signal to take effect.
const DEADLINE: Duration = Duration::from_secs(30);
/// The interval of a load balancer's health checks.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The deadline for a load of a few seconds to finish.
const LOAD_DEADLINE: Duration = Duration::from_secs(90);

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Replaces one line of a member's configuration.
fn rewrite(cluster: &Cluster, name: &str, change: impl FnOnce(String) -> String) {
    let file = cluster.config_file(name);
    fs::write(&file, change(read(&file))).unwrap();
}

fn purge_with(cluster: &Cluster, node: &str, token: &Path) -> Option<i32> {
    let url = format!("{}/a", cluster.edge_url(0));
    let admin_flags = ["--admin", cluster.admin_url(node), "--token-file", token.to_str().unwrap()];
    run(shoal(&["purge", &url]).args(admin_flags)).code
}

#[test]
fn sighup_reopens_logs_and_reloads_tokens_and_the_log_level() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let access = folder.path().join("access.log");
    let line = format!("access_log = {:?}", access.to_str().unwrap());
    let mut node = cluster.restart_with("node-0", "edge", &line);
    let log = folder.path().join("node-0.log");
    cluster.edge(0).get("/o/100/before").unwrap();
    until("the access log has a line", DEADLINE, || read(&access).contains("before").then_some(()));

    // Rotate the logs as logrotate does, and change the token and the log level.
    let moved = [&access, &log].map(|path| path.with_extension("1"));
    for (path, old) in [&access, &log].into_iter().zip(&moved) {
        fs::rename(path, old).unwrap();
    }
    let old = cluster.data_dir().join("admin-token");
    let new = folder.path().join("token");
    fs::write(&new, "0123456789abcdef0123456789abcdef\n").unwrap();
    rewrite(&cluster, "node-0", |text| {
        let named = text.replace(old.to_str().unwrap(), new.to_str().unwrap());
        format!("{named}\n[log]\nlevel = \"debug\"\n")
    });
    send_sighup(node.pid());
    until("the log continues in a new file", DEADLINE, || {
        read(&log).contains("were reloaded").then_some(())
    });
    assert!(!node.has_ended());
    cluster.edge(0).get("/o/100/after").unwrap();
    until("the access log continues in a new file", DEADLINE, || {
        read(&access).contains("after").then_some(())
    });
    assert!(!read(&moved[0]).contains("after"));
    assert_eq!(purge_with(&cluster, "node-0", &new), Some(0));
    assert_eq!(purge_with(&cluster, "node-0", &old), Some(1), "the old token is refused");
    until("the log has debug lines", DEADLINE, || read(&log).contains("DEBUG").then_some(()));

    // An invalid configuration changes nothing.
    rewrite(&cluster, "node-0", |text| text.replace("level = \"debug\"", "level = \"loud=noise\""));
    send_sighup(node.pid());
    until("the error is logged", DEADLINE, || read(&log).contains("log.level is").then_some(()));
    assert_eq!(purge_with(&cluster, "node-0", &new), Some(0));
    assert_eq!(cluster.edge(0).get("/o/100/after").unwrap().head.status, 200);
    node.terminate();
    assert!(node.wait(DEADLINE).success());
}

#[test]
fn sighup_to_a_local_cluster_rotates_its_logs() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let logs = ["super-0", "node-0"].map(|name| {
        let log = cluster.data_dir().join("logs").join(format!("{name}.log"));
        fs::rename(&log, log.with_extension("1")).unwrap();
        log
    });
    send_sighup(cluster.pids()[0]);
    for log in logs {
        until("a member logs to a new file", DEADLINE, || {
            read(&log).contains("were reloaded").then_some(())
        });
    }
    assert_eq!(cluster.edge(0).get("/o/100/a").unwrap().head.status, 200);
    assert!(cluster.stop().success());
}

/// A load balancer that polls its servers' readiness, and writes the ready ones to a list.
struct Balancer<'a> {
    cluster: &'a Cluster,
    list: &'a Path,
}

impl Balancer<'_> {
    fn check(&self) {
        let ready = |i: &usize| {
            let answer = self.cluster.readiness(&format!("node-{i}"));
            answer.is_some_and(|(status, _)| status == 200)
        };
        let edges = (0..2).filter(ready).map(|i| format!("{}\n", self.cluster.edge_url(i)));
        let new = self.list.with_extension("new");
        fs::write(&new, edges.collect::<String>()).unwrap();
        fs::rename(new, self.list).unwrap();
    }

    /// Keeps checking until `done`.
    fn check_until(&self, mut done: impl FnMut() -> bool) {
        for _ in 0..LOAD_DEADLINE.as_secs() {
            std::thread::sleep(CHECK_EVERY);
            self.check();
            if done() {
                return;
            }
        }
        panic!("not within {LOAD_DEADLINE:?}");
    }
}

/// A plain SIGTERM and a new start, as with `systemctl restart`, with default settings.
#[test]
fn a_restart_behind_a_load_balancer_loses_no_request() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    cluster.stop_member("node-1");
    let mut node = cluster.revive("node-1");
    let list = folder.path().join("edges");
    let balancer = Balancer { cluster: &cluster, list: &list };
    balancer.check();
    let mut command = Command::new(binary("shoal-loadtest"));
    command.args(["run", "--rate", "60", "--objects", "60", "--duration", "20s", "--edges-file"]);
    command.arg(&list).args(["--origin", origin.url(), "--max-failures", "0", "--max-wrong", "0"]);
    let mut load = Process::start(&mut command, &folder.path().join("load.log"));
    until("the load runs", DEADLINE, || (origin.requests() > 20).then_some(()));
    node.terminate();
    balancer.check_until(|| node.has_ended());
    assert!(node.wait(DEADLINE).success());
    let _node = cluster.launch("node-1");
    balancer.check_until(|| load.has_ended());
    let status = load.wait(LOAD_DEADLINE);
    assert!(status.success(), "{status}: {}", load.log_tail());
}

#[test]
fn a_second_sigterm_stops_a_node_at_once() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let mut node = cluster.restart_with("node-0", "edge", "stop_wait = \"10m\"");
    node.terminate();
    until("the node keeps serving", DEADLINE, || {
        node.log().contains("still serving").then_some(())
    });
    node.terminate();
    assert!(node.wait(DEADLINE).success());
}

#[test]
fn a_node_that_returns_without_super_nodes_is_ready() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let body = cluster.edge(0).get("/o/5000/a").unwrap().body;
    // A new cluster's sites reach the index, and from there the node's disk, just after it is ready.
    let sites = cluster.member_data("node-0").join("sites.json");
    until("the node has stored the cluster's sites", DEADLINE, || sites.exists().then_some(()));
    cluster.kill("super-0");
    cluster.stop_member("node-0");
    let _node = cluster.revive("node-0");
    let (status, reason) = cluster.readiness("node-0").unwrap();
    assert_eq!((status, reason.as_str()), (200, "ready; no super-node answers yet\n"));
    let again = cluster.edge(0).get("/o/5000/a").unwrap();
    assert_eq!((again.head.status, again.body), (200, body));
    assert_eq!(cluster.edge(0).get("/o/5000/new").unwrap().head.status, 200);
    let _tier = cluster.launch("super-0");
    until("the tier is back", DEADLINE, || {
        cluster.readiness("node-0").filter(|answer| *answer == (200, "ready\n".to_owned()))
    });
}

/// A node that has never joined the cluster is not ready until it joins.
#[test]
fn a_new_node_without_super_nodes_is_not_ready() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    cluster.kill("super-0");
    cluster.stop_member("node-0");
    fs::remove_dir_all(cluster.member_data("node-0")).unwrap();
    let _node = cluster.launch("node-0");
    until("it answers", DEADLINE, || cluster.readiness("node-0"));
    // Longer than a returning node takes to become ready.
    std::thread::sleep(Duration::from_secs(7));
    let (status, reason) = cluster.readiness("node-0").unwrap();
    assert_eq!(status, 503, "{reason}");
}

/// Covers certificates that belong to another member or to another cluster.
#[test]
fn errors_name_certificates_that_other_members_would_refuse() {
    let _turn = turn();
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let origin = Origin::start(&[]);
    let other = ClusterSetup::new(folders[1].path(), origin.url()).members(1, 1).start();
    let foreign = other.data_dir().join("node-0/tls");
    assert!(other.stop().success());
    let cluster = ClusterSetup::new(folders[0].path(), origin.url()).members(1, 1).start();
    let tls = cluster.data_dir().join("node-0/tls");
    cluster.stop_member("node-0");
    let original =
        ["ca.pem", "cert.pem", "key.pem"].map(|name| (name, fs::read(tls.join(name)).unwrap()));
    let copy_files = |from: &Path, names: &[&str]| {
        for (name, content) in &original {
            fs::write(tls.join(name), content).unwrap();
        }
        for name in names {
            fs::copy(from.join(name), tls.join(name)).unwrap();
        }
    };
    let config = cluster.config_file("node-0");
    let check = || run(&mut shoal(&["node", "--check", "--config", config.to_str().unwrap()]));
    let super_node = cluster.data_dir().join("super-0/tls");
    let cases: [(&Path, &[&str], &str); 4] = [
        (&foreign, &["cert.pem"], "is not for the key in cluster.tls.key"),
        (&foreign, &["cert.pem", "key.pem"], "was not issued by the authority in cluster.tls.ca"),
        (&foreign, &["ca.pem"], "was not issued by the authority in cluster.tls.ca"),
        (&super_node, &["cert.pem", "key.pem"], "node-0.node.shoal.internal"),
    ];
    for (from, names, expected) in cases {
        copy_files(from, names);
        let checked = check();
        assert_eq!(checked.code, Some(64), "{names:?}: {}", checked.output);
        assert!(checked.errors.contains(expected), "{names:?}: {}", checked.errors);
        assert!(checked.errors.contains("cert.pem"), "{names:?}: {}", checked.errors);
    }
    copy_files(&tls, &[]);
    let reversed = ["ca.pem", "cert.pem"].map(|name| fs::read(tls.join(name)).unwrap());
    fs::write(tls.join("cert.pem"), reversed.concat()).unwrap();
    assert!(check().errors.contains("cert.pem is in the wrong order"));
    copy_files(&tls, &[]);
    assert_eq!(check().code, Some(0));

    // All files come from another cluster. They are consistent, so only the other members can
    // detect the error.
    copy_files(&foreign, &["ca.pem", "cert.pem", "key.pem"]);
    assert_eq!(check().code, Some(0));
    let node = cluster.launch("node-0");
    until("the node logs why it was refused", DEADLINE, || {
        let log = node.log();
        (log.contains("unknown authority") && log.contains("cluster.tls.ca")).then_some(())
    });
    let tier = cluster.data_dir().join("logs/super-0.log");
    until("the super-node logs the refusal", DEADLINE, || {
        read(&tier).contains("unknown authority").then_some(())
    });
}

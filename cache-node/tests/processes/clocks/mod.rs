//! Members whose clocks are 30 minutes wrong: no lifetime gets longer, and the skew is reported.

use std::fs;
use std::io::{self, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::common::{
    AfterReply, Cluster, ClusterSetup, Process, ScriptedOrigin, ScriptedRequest, run, shoal, turn,
    until,
};

const SKEW_S: i64 = 1_800;
const SETTLE_DEADLINE: Duration = Duration::from_secs(30);

/// Answers `/NAME/SECONDS` with that lifetime. The body is the number of earlier requests.
fn answer(request: &ScriptedRequest, out: &mut TcpStream) -> io::Result<AfterReply> {
    let lifetime = request.target.rsplit('/').next().unwrap();
    let body = request.earlier_requests % 10;
    let head = format!("cache-control: max-age={lifetime}\r\ncontent-length: 1");
    write!(out, "HTTP/1.1 200 \r\n{head}\r\n\r\n{body}").map(|()| AfterReply::Keep)
}

/// A clock that the test can set.
pub(crate) struct WrongClock(TempDir);

impl WrongClock {
    pub(crate) fn new(ahead_s: i64) -> Self {
        let clock = Self(tempfile::tempdir().unwrap());
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/clocks/shift.c");
        let mut cc = Command::new("cc");
        let built = run(cc.args(["-shared", "-fPIC", source, "-o"]).arg(clock.file("shift.so")));
        assert_eq!(built.code, Some(0), "{}", built.errors);
        clock.set(ahead_s);
        clock
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn set(&self, ahead_s: i64) {
        fs::write(self.file("next"), ahead_s.to_string()).unwrap();
        fs::rename(self.file("next"), self.file("seconds")).unwrap();
    }

    /// Starts a stopped member with this clock.
    pub(crate) fn start(&self, cluster: &Cluster, name: &str) -> Process {
        let config = cluster.config_file(name);
        let mut node = shoal(&["node", "--config", config.to_str().unwrap()]);
        node.env("LD_PRELOAD", self.file("shift.so")).env("SHIFT_FILE", self.file("seconds"));
        let process = Process::start(&mut node, &self.file(&format!("{name}.log")));
        cluster.until_ready(name);
        process
    }
}

/// The version and the `Age` that a node serves.
fn get(cluster: &Cluster, node: usize, target: &str) -> (u8, u64) {
    let reply = cluster.edge(node).get(target).unwrap();
    assert_eq!(reply.head.status, 200, "{target}");
    (reply.body[0] - b'0', reply.head.header("age").parse().unwrap_or(0))
}

fn until_expired(cluster: &Cluster, node: usize, target: &str) {
    until(&format!("{target} expires on node-{node}"), SETTLE_DEADLINE, || {
        (get(cluster, node, target).0 > 0).then_some(())
    });
}

fn until_skew(cluster: &Cluster, name: &str, metric: &str, skew_s: i64) {
    until(&format!("{metric} of {name} is {skew_s}"), SETTLE_DEADLINE, || {
        ((cluster.metric(name, metric) - skew_s as f64).abs() < 3.0).then_some(())
    });
}

#[test]
fn a_wrong_clock_extends_no_lifetime_and_is_reported() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = ScriptedOrigin::start(answer);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 2).start();
    let clock = WrongClock::new(SKEW_S);
    cluster.stop_member("node-0");
    let node = clock.start(&cluster, "node-0");

    // Both nodes agree on an object's age, whichever node filled it. The lifetime is longer than
    // the skew.
    for (filler, reader, target) in [(0, 1, "/ahead/7200"), (1, 0, "/behind/7200")] {
        get(&cluster, filler, target);
        let (version, age_s) = until("the age grows", SETTLE_DEADLINE, || {
            Some(get(&cluster, reader, target)).filter(|(_, age_s)| *age_s > 0)
        });
        assert!(version == 0 && age_s < 60, "{target}: version {version}, {age_s} s old");
    }
    get(&cluster, 0, "/peer/2");
    until_expired(&cluster, 1, "/peer/2");

    until_skew(&cluster, "node-0", "shoal_clock_skew_seconds", SKEW_S);
    until_skew(&cluster, "node-1", "shoal_clock_skew_seconds", 0);
    until("the status names node-0, and no other member, as skewed", SETTLE_DEADLINE, || {
        let status = run(&mut shoal(&["status", "--admin", cluster.admin_url("node-0")])).output;
        let line = status.lines().find(|line| line.starts_with("clock skew: node-0 is 1"))?;
        (line.matches(" is ").count() == 1).then_some(())
    });

    // The clock is corrected while the node runs.
    get(&cluster, 0, "/running/7200");
    get(&cluster, 0, "/running/2");
    clock.set(0);
    until_expired(&cluster, 0, "/running/2");
    assert_eq!(get(&cluster, 0, "/running/7200").0, 0, "it is still fresh");
    until_skew(&cluster, "node-0", "shoal_clock_skew_seconds", 0);

    // After a restart, objects stored under the wrong clock have timestamps in the future.
    get(&cluster, 0, "/restart/2");
    until("the object is stored", SETTLE_DEADLINE, || {
        cluster.edge(0).get("/restart/2").unwrap().head.header("cache-status").find("hit")
    });
    drop(node);
    let _node = cluster.revive("node-0");
    until_expired(&cluster, 0, "/restart/2");

    clock.set(SKEW_S);
    cluster.stop_member("super-2");
    let _super = clock.start(&cluster, "super-2");
    until_skew(&cluster, "super-2", "shoal_index_clock_skew_seconds", SKEW_S);
    until_skew(&cluster, "super-0", "shoal_index_clock_skew_seconds", 0);
}

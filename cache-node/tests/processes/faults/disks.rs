//! Disks that fill up under load.
//!
//! A super-node may not acknowledge what it cannot keep; the others go on, and once there is room it is
//! part of the tier again. A node cuts no response, says that it stores nothing, and goes on storing
//! once there is room.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::lab::is_root;
use super::load::{Load, Plan, loadtest};
use crate::common::{Cluster, Origin, Process, Setup, shoal, until, wide_turn};

/// Room for a super-node's start and a few seconds of its work, and less than it sets aside for its
/// log: with room set aside it would go on for minutes on a full disk.
const SUPER_DISK_SIZE: &str = "16m";
/// Room for a node's catalog and some bodies.
const NODE_DISK_SIZE: &str = "160m";
const SETTLE_DEADLINE: Duration = Duration::from_secs(60);
const BEFORE_FULL: Duration = Duration::from_secs(3);
const FULL: Duration = Duration::from_secs(10);

/// A small file system over a folder, seen only by who is started on it. It ends with this.
struct SmallDisk {
    holder: Process,
    folder: PathBuf,
}

impl SmallDisk {
    /// Mounts it over `folder`, with what is in there copied onto it.
    fn over(folder: &Path, size: &str, log: &Path) -> Self {
        let script = "cp -a \"$1\" \"$1.kept\" && mount -t tmpfs -o size=\"$2\" shoal-test \"$1\" \
                      && cp -a \"$1.kept/.\" \"$1/\" && echo mounted && exec sleep 600";
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", script, "sh"]).arg(folder).arg(size);
        let mut holder = Process::start(&mut command, log);
        assert_eq!(holder.first_line(SETTLE_DEADLINE), "mounted");
        Self { holder, folder: folder.to_owned() }
    }

    /// A command that sees it.
    fn on(&self, command: &Command) -> Command {
        let mut inside = Command::new("nsenter");
        inside.args(["--mount", "--target", &self.holder.pid().to_string()]);
        inside.arg(command.get_program()).args(command.get_args());
        inside
    }

    /// Takes everything that is left, until the guard goes out of scope.
    fn fill(&self) -> Filler {
        // What a process sees is open to root here.
        let root = Path::new("/proc").join(self.holder.pid().to_string()).join("root");
        let path = root.join(self.folder.strip_prefix("/").unwrap()).join("filler");
        let filler = Filler(path);
        filler.top_up();
        filler
    }
}

struct Filler(PathBuf);

impl Filler {
    /// Takes what has become free since.
    fn top_up(&self) {
        let mut file = File::options().create(true).append(true).open(&self.0).unwrap();
        // Ends when the disk is full, which is what is wanted; small writes take the last of it.
        for bytes in [64 * 1024, 512] {
            while file.write_all(&vec![0xa5; bytes]).is_ok() {}
        }
    }
}

impl Drop for Filler {
    fn drop(&mut self) {
        fs::remove_file(&self.0).unwrap();
    }
}

#[test]
fn a_super_node_with_a_full_disk_costs_nothing() {
    if !is_root() {
        return;
    }
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = Setup::new(folder.path(), origin.url()).members(3, 2).start();
    let victim = "super-2";
    cluster.stop_member(victim);
    let config = cluster.config_file(victim);
    let data = config.with_file_name("data");
    let disk = SmallDisk::over(&data, SUPER_DISK_SIZE, &folder.path().join("disk.log"));
    let node = shoal(&["node", "--config", config.to_str().unwrap()]);
    let start = |log: &str| Process::start(&mut disk.on(&node), &folder.path().join(log));
    let mut process = start("victim.log");
    cluster.until_ready(victim);
    let load = Load::start(Plan {
        command: loadtest(),
        edges: &[cluster.edge_url(0), cluster.edge_url(1)],
        origin: origin.url(),
        folder: folder.path(),
        origin_ratio: "1.1",
    });
    std::thread::sleep(BEFORE_FULL);
    let filler = disk.fill();
    until("the full disk is told", SETTLE_DEADLINE, || {
        process.last_words().contains("No space left").then_some(())
    });
    std::thread::sleep(FULL);
    drop(filler);
    // The process goes on, and starts its super-node anew on that disk.
    cluster.until_ready(victim);
    assert!(!process.has_ended(), "{}", process.last_words());
    load.passes();
    // So does an operator who restarts it.
    process.terminate();
    process.wait(SETTLE_DEADLINE);
    let again = start("victim-again.log");
    cluster.until_ready(victim);
    drop(again);
}

/// Responses at a time.
const CLIENTS: usize = 12;
/// More than a node holds of an object in memory.
const LARGE: usize = 9_000_000;
const SMALL: usize = 1 << 20;

/// Gets `name` of that length from node `node`, and tells `begun` of the first bytes; the
/// `Cache-Status`.
fn download(
    (cluster, origin): (&Cluster, &Origin),
    node: usize,
    target: &str,
    begun: &AtomicUsize,
) -> String {
    let (mut body, mut first) = (Vec::new(), true);
    let head = cluster.edge(node).stream("GET", target, &[], &mut |piece| {
        if std::mem::take(&mut first) {
            begun.fetch_add(1, Ordering::Relaxed);
        }
        body.extend_from_slice(piece);
        Ok(())
    });
    let head = head.unwrap_or_else(|error| panic!("{target}: after {} bytes: {error}", body.len()));
    assert!(body == origin.body(target), "{target}: wrong bytes");
    head.header("cache-status").to_owned()
}

#[test]
fn a_full_disk_cuts_no_response() {
    if !is_root() {
        return;
    }
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    // Slow enough for the disk to fill up meanwhile.
    let origin = Origin::start(&["--rate", "2MiB"]);
    let cluster = Setup::new(folder.path(), origin.url()).members(1, 2).start();
    let victim = "node-0";
    cluster.stop_member(victim);
    let config = cluster.config_file(victim);
    let data = config.with_file_name("data");
    let disk = SmallDisk::over(&data, NODE_DISK_SIZE, &folder.path().join("disk.log"));
    let node = shoal(&["node", "--config", config.to_str().unwrap()]);
    let _node = Process::start(&mut disk.on(&node), &folder.path().join("victim.log"));
    cluster.until_ready(victim);
    let both = (&cluster, &origin);

    // It fills up while responses are under way, here and on a node that follows.
    let begun = AtomicUsize::new(0);
    let filler = std::thread::scope(|scope| {
        for client in 0..CLIENTS {
            let target = format!("/o/{LARGE}/during-{}", client / 2);
            let begun = &begun;
            scope.spawn(move || download(both, client % 2, &target, begun));
        }
        until("every response has begun", SETTLE_DEADLINE, || {
            (begun.load(Ordering::Relaxed) == CLIENTS).then_some(())
        });
        disk.fill()
    });
    // The node evicts what it has to make room, and others take that too.
    let mut before = 0;
    until("the node has nothing left to evict, and reports it", SETTLE_DEADLINE, || {
        filler.top_up();
        before += 1;
        download(both, 0, &format!("/o/{SMALL}/before-{before}"), &begun);
        let is_zero = |metric| cluster.metric(victim, metric) == 0.0;
        (is_zero("shoal_store_objects") && is_zero("shoal_store_writable")).then_some(())
    });
    filler.top_up();
    until("its readiness says so too", SETTLE_DEADLINE, || {
        let (status, reason) = cluster.readiness(victim)?;
        (status == 200 && reason.contains("stores nothing")).then_some(())
    });
    for (client, length) in (0..CLIENTS).zip([SMALL, 100, LARGE].into_iter().cycle()) {
        let told = download(both, 0, &format!("/o/{length}/full-{client}"), &begun);
        assert!(!told.contains("stored"), "{told}");
    }

    drop(filler);
    until("the node stores again", SETTLE_DEADLINE, || {
        (cluster.metric(victim, "shoal_store_writable") == 1.0).then_some(())
    });
    let target = format!("/o/{SMALL}/after");
    assert!(download(both, 0, &target, &begun).contains("stored"));
    until("the object is stored", SETTLE_DEADLINE, || {
        (cluster.metric(victim, "shoal_store_objects") > 0.0).then_some(())
    });
    assert!(download(both, 0, &target, &begun).contains("hit"));
    assert!(cluster.readiness(victim).unwrap().1.contains("ready"));
}

#[test]
fn a_node_starts_on_a_full_disk() {
    if !is_root() {
        return;
    }
    let _turn = crate::common::turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = Setup::new(folder.path(), origin.url()).members(1, 1).start();
    let (victim, both, begun) = ("node-0", (&cluster, &origin), AtomicUsize::new(0));
    let stored = 6;
    for number in 0..stored {
        download(both, 0, &format!("/o/{LARGE}/before-{number}"), &begun);
    }
    until("all objects are stored", SETTLE_DEADLINE, || {
        (cluster.metric(victim, "shoal_store_objects") == f64::from(stored)).then_some(())
    });
    cluster.kill(victim);
    let config = cluster.config_file(victim);
    let data = config.with_file_name("data");
    let disk = SmallDisk::over(&data, NODE_DISK_SIZE, &folder.path().join("disk.log"));
    let _filler = disk.fill();
    let node = shoal(&["node", "--config", config.to_str().unwrap()]);
    let mut node = Process::start(&mut disk.on(&node), &folder.path().join("victim.log"));
    until("the node is ready", SETTLE_DEADLINE, || {
        assert!(!node.has_ended(), "{}", node.last_words());
        cluster.readiness(victim).filter(|(status, _)| *status == 200)
    });
    let newest = download(both, 0, &format!("/o/{LARGE}/before-{}", stored - 1), &begun);
    assert!(newest.contains("hit"), "{newest}");
    let oldest = download(both, 0, &format!("/o/{LARGE}/before-0"), &begun);
    assert!(oldest.contains("miss") && oldest.contains("stored"), "{oldest}");
}

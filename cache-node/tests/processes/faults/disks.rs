//! Tests disks that fill up under load.
//!
//! A super-node must not acknowledge what it cannot persist. The others continue, and it rejoins
//! the tier once there is free space. A node truncates no response, reports that it stores nothing,
//! and resumes storing once there is free space.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::lab::is_root;
use super::load::{FaultLoadPlan, RunningLoad, loadtest};
use crate::common::{Client, ClusterSetup, Origin, Process, shoal, until, wide_turn};

/// Enough for a super-node to start and work for a few seconds, but less than it preallocates for
/// its log. With preallocated space, it would run for minutes on a full disk.
const SUPER_DISK_SIZE: &str = "16m";
/// Room for a node's catalog and some bodies.
const NODE_DISK_SIZE: &str = "160m";
const SETTLE_DEADLINE: Duration = Duration::from_secs(60);
/// The requests while a super-node's disk is full. They take longer than the 2 s after which it
/// first tests the disk again.
const REQUESTS_WHILE_FULL: u64 = 180;

/// A small file system mounted over a folder, visible only to commands wrapped by
/// [`Self::wrap_command`]. It is unmounted on drop.
struct TmpfsDisk {
    holder: Process,
    folder: PathBuf,
}

impl TmpfsDisk {
    /// Mounts the file system over `folder`, and copies the folder's content onto it.
    fn mount(folder: &Path, size: &str, log: &Path) -> Self {
        let script = "cp -a \"$1\" \"$1.kept\" && mount -t tmpfs -o size=\"$2\" shoal-test \"$1\" \
                      && cp -a \"$1.kept/.\" \"$1/\" && echo mounted && exec sleep 600";
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", script, "sh"]).arg(folder).arg(size);
        let mut holder = Process::start(&mut command, log);
        assert_eq!(holder.first_line(SETTLE_DEADLINE), "mounted");
        Self { holder, folder: folder.to_owned() }
    }

    /// Wraps a command so that it runs in the mount namespace of this file system.
    fn wrap_command(&self, command: &Command) -> Command {
        let mut inside = Command::new("nsenter");
        inside.args(["--mount", "--target", &self.holder.pid().to_string()]);
        inside.arg(command.get_program()).args(command.get_args());
        inside
    }

    /// Fills all free space until the guard goes out of scope.
    fn fill(&self) -> FillerFile {
        // Root can reach another process's mounts through `/proc`.
        let root = Path::new("/proc").join(self.holder.pid().to_string()).join("root");
        let path = root.join(self.folder.strip_prefix("/").unwrap()).join("filler");
        let filler = FillerFile(path);
        filler.top_up();
        filler
    }
}

struct FillerFile(PathBuf);

impl FillerFile {
    /// Fills the space that has become free since the last call.
    fn top_up(&self) {
        let mut file = File::options().create(true).append(true).open(&self.0).unwrap();
        // Write until the disk is full. The small writes take the last free bytes.
        for bytes in [64 * 1024, 512] {
            while file.write_all(&vec![0xa5; bytes]).is_ok() {}
        }
    }
}

impl Drop for FillerFile {
    fn drop(&mut self) {
        fs::remove_file(&self.0).unwrap();
    }
}

#[test]
fn a_super_node_with_a_full_disk_fails_no_request() {
    if !is_root() {
        return;
    }
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 2).start();
    let victim = "super-2";
    cluster.stop_member(victim);
    let config = cluster.config_file(victim);
    let data = config.with_file_name("data");
    let disk = TmpfsDisk::mount(&data, SUPER_DISK_SIZE, &folder.path().join("disk.log"));
    let node = shoal(&["node", "--config", config.to_str().unwrap()]);
    let start = |log: &str| Process::start(&mut disk.wrap_command(&node), &folder.path().join(log));
    let mut process = start("victim.log");
    cluster.until_ready(victim);
    let mut load = RunningLoad::start(FaultLoadPlan {
        command: loadtest(),
        edges: &[cluster.edge_url(0), cluster.edge_url(1)],
        origin: origin.url(),
        folder: folder.path(),
        origin_ratio: "1.1",
    });
    let filler = disk.fill();
    until("the full disk is logged", SETTLE_DEADLINE, || {
        filler.top_up();
        let log = process.log();
        (log.contains("No space left") && log.contains("restarting the super-node")).then_some(())
    });
    load.await_requests(REQUESTS_WHILE_FULL);
    drop(filler);
    // The process keeps running, and restarts its super-node on the same disk.
    cluster.until_ready(victim);
    assert!(!process.has_ended(), "{}", process.log_tail());
    load.assert_passes();
    // The super-node also starts on that disk after a restart of the process.
    process.terminate();
    process.wait(SETTLE_DEADLINE);
    let again = start("victim-again.log");
    cluster.until_ready(victim);
    drop(again);
}

#[test]
fn a_copy_that_meets_a_full_disk_asks_the_origin_for_nothing() {
    if !is_root() {
        return;
    }
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 2);
    let cluster = setup.flags(&["--store-budget", "1GiB"]).start();
    cluster.stop_member("node-1");
    let config = cluster.config_file("node-1");
    let log = |name: &str| folder.path().join(name);
    let disk = TmpfsDisk::mount(&config.with_file_name("data"), NODE_DISK_SIZE, &log("disk.log"));
    assert_eq!(cluster.edge(0).get("/o/3000000/a").unwrap().head.status, 200);
    let node = shoal(&["node", "--config", config.to_str().unwrap()]);
    let _node = Process::start(&mut disk.wrap_command(&node), &log("full.log"));
    cluster.until_ready("node-1");
    // Less than the catalog's reserve remains, so the node refuses only bodies.
    let filler = disk.fill();
    let file = File::options().write(true).open(&filler.0).unwrap();
    file.set_len(file.metadata().unwrap().len() - (16 << 20)).unwrap();
    assert_eq!(cluster.control("node-0", &["drain", "--timeout", "4s"]).code, Some(1));
    assert_eq!(origin.requests(), 1);
}

/// The number of concurrent responses.
const CLIENTS: usize = 12;
/// An object size larger than the part of an object that a node keeps in memory.
const LARGE: usize = 9_000_000;
const SMALL: usize = 1 << 20;

/// Downloads and verifies `target` from a node, and increments `begun` when the first bytes arrive.
/// Returns the `Cache-Status`.
fn download(mut edge: Client, origin: &Origin, target: &str, begun: &AtomicUsize) -> String {
    let mut body = Vec::new();
    let mut first = true;
    let head = edge.stream("GET", target, &[], &mut |piece| {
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
fn a_full_disk_truncates_no_response() {
    if !is_root() {
        return;
    }
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    // Both have the same content. One is slow enough for the disk to fill up during the downloads.
    let origin = Origin::start(&[]);
    let slow_origin = Origin::start(&["--rate", "4MiB"]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    let victim = "node-0";
    cluster.stop_member(victim);
    let config = cluster.config_file(victim);
    let data = config.with_file_name("data");
    let disk = TmpfsDisk::mount(&data, NODE_DISK_SIZE, &folder.path().join("disk.log"));
    let node = shoal(&["node", "--config", config.to_str().unwrap()]);
    let _node = Process::start(&mut disk.wrap_command(&node), &folder.path().join("victim.log"));
    cluster.until_ready(victim);
    let slow_site = cluster.add_site(slow_origin.url());

    // The disk fills up while responses are in progress, on this node and on a node that follows
    // its fills.
    let begun = AtomicUsize::new(0);
    let filler = std::thread::scope(|scope| {
        for client in 0..CLIENTS {
            let target = format!("/o/{LARGE}/during-{}", client / 2);
            let edge = slow_site.edge(client % 2);
            let origin = &origin;
            let begun = &begun;
            scope.spawn(move || download(edge, origin, &target, begun));
        }
        until("every response has begun", SETTLE_DEADLINE, || {
            (begun.load(Ordering::Relaxed) == CLIENTS).then_some(())
        });
        disk.fill()
    });
    // The node evicts its objects to make room, and the filler file takes that space too.
    let mut before = 0;
    until("the node has nothing left to evict, and reports it", SETTLE_DEADLINE, || {
        filler.top_up();
        before += 1;
        download(cluster.edge(0), &origin, &format!("/o/{SMALL}/before-{before}"), &begun);
        let is_zero = |metric| cluster.metric(victim, metric) == 0.0;
        (is_zero("shoal_store_objects") && is_zero("shoal_store_writable")).then_some(())
    });
    filler.top_up();
    until("its readiness reports it too", SETTLE_DEADLINE, || {
        let (status, reason) = cluster.readiness(victim)?;
        (status == 200 && reason.contains("stores nothing")).then_some(())
    });
    for (client, length) in (0..CLIENTS).zip([SMALL, 100, LARGE].into_iter().cycle()) {
        let cache_status =
            download(cluster.edge(0), &origin, &format!("/o/{length}/full-{client}"), &begun);
        assert!(!cache_status.contains("stored"), "{cache_status}");
    }

    drop(filler);
    until("the node stores again", SETTLE_DEADLINE, || {
        (cluster.metric(victim, "shoal_store_writable") == 1.0).then_some(())
    });
    let target = format!("/o/{SMALL}/after");
    assert!(download(cluster.edge(0), &origin, &target, &begun).contains("stored"));
    until("the object is stored", SETTLE_DEADLINE, || {
        (cluster.metric(victim, "shoal_store_objects") > 0.0).then_some(())
    });
    assert!(download(cluster.edge(0), &origin, &target, &begun).contains("hit"));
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
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let victim = "node-0";
    let begun = AtomicUsize::new(0);
    // More than the third of the disk that the store keeps free.
    let stored = 9;
    for number in 0..stored {
        download(cluster.edge(0), &origin, &format!("/o/{LARGE}/before-{number}"), &begun);
    }
    until("all objects are stored", SETTLE_DEADLINE, || {
        (cluster.metric(victim, "shoal_store_objects") == f64::from(stored)).then_some(())
    });
    cluster.kill(victim);
    let config = cluster.config_file(victim);
    let data = config.with_file_name("data");
    let disk = TmpfsDisk::mount(&data, NODE_DISK_SIZE, &folder.path().join("disk.log"));
    let _filler = disk.fill();
    let node = shoal(&["node", "--config", config.to_str().unwrap()]);
    let mut node = Process::start(&mut disk.wrap_command(&node), &folder.path().join("victim.log"));
    until("the node is ready", SETTLE_DEADLINE, || {
        assert!(!node.has_ended(), "{}", node.log_tail());
        cluster.readiness(victim).filter(|(status, _)| *status == 200)
    });
    let newest =
        download(cluster.edge(0), &origin, &format!("/o/{LARGE}/before-{}", stored - 1), &begun);
    assert!(newest.contains("hit"), "{newest}");
    let oldest = download(cluster.edge(0), &origin, &format!("/o/{LARGE}/before-0"), &begun);
    assert!(oldest.contains("miss") && oldest.contains("stored"), "{oldest}");
}

#[test]
fn a_node_that_restarts_cut_off_on_a_full_disk_validates_once_per_request() {
    if !is_root() {
        return;
    }
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    let target = "/o/5000/page";
    let body = cluster.edge(0).get(target).unwrap().body;
    let data = cluster.member_data("node-0");
    until("the sites are saved", SETTLE_DEADLINE, || {
        data.join("sites.json").exists().then_some(())
    });
    cluster.until_witnesses_are_known();
    cluster.kill("super-0");
    cluster.kill("node-1");
    cluster.stop_member("node-0");
    let disk = TmpfsDisk::mount(&data, NODE_DISK_SIZE, &folder.path().join("disk.log"));
    let filler = disk.fill();
    let node = shoal(&["node", "--config", cluster.config_file("node-0").to_str().unwrap()]);
    let _node = Process::start(&mut disk.wrap_command(&node), &folder.path().join("node.log"));
    cluster.until_ready("node-0");
    filler.top_up();
    for validations in 1..=3 {
        assert_eq!(cluster.edge(0).get(target).unwrap().body, body);
        assert_eq!(origin.requests_for(target), 1 + validations);
    }
    assert_eq!(origin.bytes_for(target), 5_000);
}

//! A load test that reads many new objects and rereads popular ones. It checks its own result:
//! every byte is verified, no request fails, and the origin sends almost no byte twice.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::common::{Process, binary};

/// Longer than any test, so that a load runs until it is stopped.
const DURATION: &str = "10m";
/// How long a load continues after the last fault.
const RUN_AFTER_FAULTS: Duration = Duration::from_secs(5);
/// The deadline for a load to exit after its last request.
const END_DEADLINE: Duration = Duration::from_secs(120);
/// Time for the load test to notice a new list of edges, which it rereads every 200 ms.
const EDGES_RELOAD_DELAY: Duration = Duration::from_millis(400);
/// Requests per second: enough for misses throughout the run, and low enough for two cores.
const RATE: &str = "50";
const OBJECTS: &str = "600";
const SIZES: &str = "4KiB:60,64KiB:35,1MiB:5";

/// The targets of a load, and its pass criterion.
pub(super) struct FaultLoadPlan<'a> {
    /// Runs the load test where it can reach the edges.
    pub(super) command: Command,
    pub(super) edges: &'a [&'a str],
    pub(super) origin: &'a str,
    /// Where the list of edges and the log are kept.
    pub(super) folder: &'a Path,
    /// The maximum bytes from the origin, as a multiple of the objects' total size.
    pub(super) origin_ratio: &'a str,
}

static LOADS: AtomicU32 = AtomicU32::new(0);

/// A running load.
pub(super) struct RunningLoad {
    process: Process,
    edges: PathBuf,
}

impl RunningLoad {
    /// Starts a load on objects that no earlier load requested.
    pub(super) fn start(plan: FaultLoadPlan<'_>) -> Self {
        let number = LOADS.fetch_add(1, Ordering::Relaxed);
        let edges = plan.folder.join(format!("edges-{number}"));
        write_edge_list(&edges, plan.edges);
        let mut command = plan.command;
        command.args(["run", "--rate", RATE, "--objects", OBJECTS, "--sizes", SIZES]);
        command.args(["--zipf", "0.4", "--prefix", &format!("load{number}")]);
        command.args(["--duration", DURATION]);
        command.arg("--edges-file").arg(&edges).args(["--origin", plan.origin]);
        command.args(["--max-failures", "0", "--max-wrong", "0"]);
        command.args(["--max-origin-ratio", plan.origin_ratio]);
        let log = plan.folder.join(format!("load-{number}.log"));
        Self { process: Process::start(&mut command, &log), edges }
    }

    /// Switches to other edges, and returns once the load has read the new list.
    pub(super) fn use_edges(&self, edges: &[&str]) {
        write_edge_list(&self.edges, edges);
        std::thread::sleep(EDGES_RELOAD_DELAY);
    }

    /// Stops the load after a short wait, and asserts that every request was served.
    pub(super) fn assert_passes(mut self) {
        std::thread::sleep(RUN_AFTER_FAULTS);
        self.assert_running();
        self.process.terminate();
        let status = self.process.wait(END_DEADLINE);
        let (progress, verdict) = (self.process.log_tail(), self.process.output());
        assert!(status.success(), "{status}: {progress}\n{verdict}");
    }

    /// Asserts that the load has not exited early.
    pub(super) fn assert_running(&mut self) {
        assert!(!self.process.has_ended(), "ended early: {}", self.process.log_tail());
    }
}

fn write_edge_list(path: &Path, edges: &[&str]) {
    let new = path.with_extension("new");
    fs::write(&new, edges.join("\n") + "\n").unwrap();
    fs::rename(new, path).unwrap();
}

/// The command that runs the load test on this machine's loopback.
pub(super) fn loadtest() -> Command {
    Command::new(binary("shoal-loadtest"))
}

//! A load test that reads many new objects and rereads popular ones. It checks its own result:
//! every byte is verified, no request fails, and the origin sends almost no byte twice.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde_json::Value;

use crate::common::{Process, binary, until};

/// Longer than any test, so that a load runs until it is stopped.
const DURATION: &str = "10m";
/// The requests that finish before the first fault, so that the nodes have stored some objects.
const REQUESTS_BEFORE_FAULTS: u64 = 25;
/// The requests that finish after the last fault.
const REQUESTS_AFTER_FAULTS: u64 = 90;
/// The fewest requests of a load. With fewer, single objects would decide the origin ratio.
const REQUESTS_MIN: u64 = 400;
/// The deadline for a load to make progress, and to exit after its last request.
const DEADLINE: Duration = Duration::from_secs(120);
/// Requests per second: enough for misses throughout the run. Two loads together keep about one
/// core busy, which leaves room to catch up after a fault.
const RATE: u64 = 30;
const OBJECTS: &str = "600";
/// Objects of one chunk and of two. Larger ones would dominate the origin ratio: a second fetch of
/// 1 MiB adds several percent.
const SIZES: &str = "4KiB:40,64KiB:50,300KiB:10";

/// The targets of a load, and its pass criterion.
pub(super) struct FaultLoadPlan<'a> {
    /// Runs the load test where it can reach the edges.
    pub(super) command: Command,
    pub(super) edges: &'a [&'a str],
    /// Everything that this origin sends during the load counts towards `origin_ratio`.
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
    /// Starts a load on objects that no earlier load requested, and waits for its first requests.
    pub(super) fn start(plan: FaultLoadPlan<'_>) -> Self {
        let number = LOADS.fetch_add(1, Ordering::Relaxed);
        let edges = plan.folder.join(format!("edges-{number}"));
        write_edge_list(&edges, plan.edges);
        let mut command = plan.command;
        command.args(["run", "--rate", &RATE.to_string(), "--objects", OBJECTS, "--sizes", SIZES]);
        command.args(["--zipf", "0.4", "--prefix", &format!("load{number}")]);
        command.args(["--duration", DURATION, "--allow-early-end", "--follow"]);
        command.arg("--edges-file").arg(&edges).args(["--origin", plan.origin]);
        command.args(["--max-failures", "0", "--max-wrong", "0"]);
        command.args(["--max-origin-ratio", plan.origin_ratio]);
        let log = plan.folder.join(format!("load-{number}.log"));
        let mut load = Self { process: Process::start(&mut command, &log), edges };
        load.await_requests(REQUESTS_BEFORE_FAULTS);
        load
    }

    /// The milliseconds since the start and the finished requests, from the last progress line,
    /// which is up to a second old.
    fn read_progress(&self) -> (u64, u64) {
        let parse = |line: &str| {
            let progress: Value = serde_json::from_str(line).ok()?;
            let finished = progress["verified"].as_u64()? + progress["failed"].as_u64()?;
            Some((progress["at_ms"].as_u64()?, finished))
        };
        self.process.log().lines().rev().find_map(parse).unwrap_or_default()
    }

    fn count_finished(&self) -> u64 {
        self.read_progress().1
    }

    /// Waits until as many requests have finished as were due by now.
    pub(super) fn await_no_backlog(&mut self) {
        self.await_total((self.read_progress().0 + 1_000) * RATE / 1_000);
    }

    /// Waits until `count` more requests have finished.
    pub(super) fn await_requests(&mut self, count: u64) {
        self.await_total(self.count_finished() + count);
    }

    fn await_total(&mut self, total: u64) {
        until(&format!("the load finishes {total} requests"), DEADLINE, || {
            self.assert_running();
            (self.count_finished() >= total).then_some(())
        });
    }

    /// Switches to other edges, and returns once the load has read the new list.
    pub(super) fn use_edges(&self, edges: &[&str]) {
        if fs::read_to_string(&self.edges).unwrap().lines().eq(edges.iter().copied()) {
            return;
        }
        let count_changes = || self.process.log().matches("edges changed").count();
        let before = count_changes();
        write_edge_list(&self.edges, edges);
        until("the load reads its edges", DEADLINE, || (count_changes() > before).then_some(()));
    }

    /// Stops the load after some more requests, and asserts that every request was served.
    pub(super) fn assert_passes(mut self) {
        self.await_total((self.count_finished() + REQUESTS_AFTER_FAULTS).max(REQUESTS_MIN));
        self.process.terminate();
        let status = self.process.wait(DEADLINE);
        let progress = self.process.log_tail();
        let verdict = self.process.output();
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

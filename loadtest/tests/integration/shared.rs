//! Tests that a run shared by several processes gives the same report as a single process.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
};

use crate::support::{
    EdgeBehaviour, FaultyEdge, RunningTestOrigin, SEED, loadtest, signal, start, wait_for_exit,
};

/// How long processes may take to exit on a busy machine.
const EXIT_DEADLINE: Duration = Duration::from_secs(60);

fn flags(edge: &str) -> String {
    format!(
        "--edge {edge} --origin {edge} --seed {SEED} --duration 2s --rate 100 --objects 20 --sizes \
         1000:50,100000:50 --ranges 20 --conditionals 20 --max-origin-ratio 1000"
    )
}

/// Runs share `number` of 3, and writes its `--sums` file.
async fn run_share(edge: &str, number: usize, folder: &Path) -> Value {
    let line = format!(
        "run {} --share {number}/3 --sums {} --json",
        flags(edge),
        folder.join(format!("{number}.sums")).display()
    );
    let output = wait_for_exit(start(&line.split_whitespace().collect::<Vec<_>>())).await;
    assert_eq!(output.code, 0, "{output:?}");
    output.json()
}

fn merge_command(folder: &Path, numbers: &[usize]) -> String {
    let files = numbers.iter().map(|number| folder.join(format!("{number}.sums")));
    let files: Vec<String> = files.map(|file| file.display().to_string()).collect();
    format!("merge {} --json", files.join(" "))
}

#[tokio::test]
async fn three_processes_report_as_one() {
    let origin = RunningTestOrigin::plain().await;
    let folder = tempfile::tempdir().unwrap();
    let edge = origin.url();
    let folder = folder.path();
    let alone = loadtest(&format!("run {} --json", flags(&edge))).await.json();
    let (one, two, three) = tokio::join!(
        run_share(&edge, 1, folder),
        run_share(&edge, 2, folder),
        run_share(&edge, 3, folder)
    );
    let output = loadtest(&merge_command(folder, &[3, 1, 2])).await;
    assert_eq!(output.code, 0, "{output:?}");
    let report = output.json();
    for part in [&one, &two, &three] {
        assert!(part["requests"]["due"].as_u64().unwrap() > 40, "{}", part["requests"]);
        assert!(part["latency"]["max_us"].as_u64() <= report["latency"]["max_us"].as_u64());
    }
    // The merged report must have the same requests as a run in one process.
    for key in ["due", "sent", "verified", "failed"] {
        assert_eq!(report["requests"][key], alone["requests"][key], "{key}");
        let sum: u64 = [&one, &two, &three]
            .map(|share_report| share_report["requests"][key].as_u64().unwrap())
            .iter()
            .sum();
        assert_eq!(report["requests"][key], sum, "{key}");
    }
    assert_eq!(report["received"]["bytes"], alone["received"]["bytes"]);
    assert_eq!(report["received"]["unique_bytes"], alone["received"]["unique_bytes"]);
    assert_eq!(report["latency"]["count"], alone["latency"]["count"]);
    assert_eq!(report["origin"]["requests"], report["requests"]["sent"]);
    assert_eq!(report["scenario"]["share"], Value::Null);
    assert_eq!(report["edges"].as_array().unwrap().len(), 1);
    let kinds = |report: &Value| {
        let kinds = report["kinds"].as_array().unwrap().clone();
        kinds
            .iter()
            .map(|kind| (kind["kind"].clone(), kind["verified"].clone()))
            .collect::<Vec<_>>()
    };
    assert_eq!(kinds(&report), kinds(&alone));
    let keys = |report: &Value| report.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    assert_eq!(keys(&report), keys(&alone), "the keys are those of a single run");

    (1..=3).for_each(|number| rewrite_as_0_4(&folder.join(format!("{number}.sums"))));
    let earlier = loadtest(&merge_command(folder, &[3, 1, 2])).await;
    assert_eq!(earlier.code, 0, "{earlier:?}");
    assert_eq!(earlier.json()["requests"]["verified"], report["requests"]["verified"]);
}

fn rewrite_as_0_4(file: &Path) {
    let mut sums: Value = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
    sums["sums_version"] = 3.into();
    for key in ["with_content", "content_bytes", "sized", "unlike_log", "time_to_failure"] {
        sums["recorder"].as_object_mut().unwrap().remove(key).unwrap();
    }
    fs::write(file, sums.to_string()).unwrap();
}

#[tokio::test]
async fn merge_rejects_missing_repeated_and_foreign_shares() {
    let origin = RunningTestOrigin::plain().await;
    let folder = tempfile::tempdir().unwrap();
    let edge = origin.url();
    let folder = folder.path();
    tokio::join!(run_share(&edge, 1, folder), run_share(&edge, 2, folder));
    fs::copy(folder.join("1.sums"), folder.join("3.sums")).unwrap();
    let output = loadtest(&merge_command(folder, &[1, 2])).await;
    assert!(output.code == 1 && output.err.contains("share 3/3 is missing"), "{output:?}");
    let output = loadtest(&merge_command(folder, &[1, 2, 3])).await;
    assert!(
        output.code == 1 && output.err.contains("3.sums: share 1/3 is given twice"),
        "{output:?}"
    );
    let other = fs::read_to_string(folder.join("2.sums")).unwrap();
    fs::write(folder.join("2.sums"), other.replacen("\"100\"", "\"90\"", 1)).unwrap();
    let output = loadtest(&merge_command(folder, &[1, 2])).await;
    assert!(output.code == 1 && output.err.contains("is from a different run than"), "{output:?}");
    fs::write(folder.join("2.sums"), "{}").unwrap();
    let output = loadtest(&merge_command(folder, &[1, 2])).await;
    assert!(output.code == 1 && output.err.contains("--sums FILE` wrote"), "{output:?}");
}

#[tokio::test]
async fn workers_are_started_and_their_results_merged() {
    let origin = RunningTestOrigin::plain().await;
    let folder = tempfile::tempdir().unwrap();
    let edge = origin.url();
    let html = folder.path().join("r.html");
    let line = format!("run {} --workers 3 --json --html {}", flags(&edge), html.display());
    let output = loadtest(&line).await;
    assert_eq!(output.code, 0, "{output:?}");
    let report = output.json();
    let due = report["requests"]["due"].as_u64().unwrap();
    assert!((150..260).contains(&due), "{due}");
    assert_eq!(report["requests"]["verified"], due);
    // Requests that read the origin's counters are not counted.
    assert_eq!(origin.stats().await.totals.requests, due);
    assert!(fs::read_to_string(html).unwrap().contains("--workers 3"));
    let closed = format!("run {} --workers 2 --closed 5 --json", flags(&edge));
    let report = loadtest(&closed).await.json();
    assert_eq!((&report["scenario"]["closed_clients"], &report["ok"]), (&5.into(), &true.into()));
    let output = loadtest(&format!("run {} --workers 2 --share 1/2", flags(&edge))).await;
    assert!(output.code == 64 && output.err.contains("cannot be used with"), "{output:?}");
    let output = loadtest("run --edge http://127.0.0.1:1 --workers 2").await;
    assert_eq!(output.code, 1, "{output:?}");
    for wanted in ["of 2 failed, so there is no report", "no edge accepts connections"] {
        assert!(output.err.contains(wanted), "{wanted}: {}", output.err);
    }
}

/// Starts a run with three workers, reads its standard error until a line satisfies `enough`, and
/// stops it.
async fn watch_progress(edge: &str, more: &[&str], enough: impl AsyncFn(&str) -> bool) {
    let seed = SEED.to_string();
    let words = ["run", "--edge", edge, "--seed", &seed, "--duration", "1h", "--sizes", "100:1"];
    let mut child = start(&[&words[..], &["--workers", "3"], more].concat());
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let read = async {
        let mut line = lines.next_line().await.unwrap().unwrap();
        while !enough(&line).await {
            line = lines.next_line().await.unwrap().unwrap();
        }
    };
    tokio::time::timeout(EXIT_DEADLINE, read).await.unwrap();
    signal(&child, "INT").await;
    tokio::time::timeout(EXIT_DEADLINE, wait_for_exit(child)).await.unwrap();
}

/// Parses a line of `--follow`; null if it is not JSON.
fn parse_progress(line: &str) -> Value {
    serde_json::from_str(line).unwrap_or_default()
}

#[tokio::test]
async fn workers_show_combined_progress() {
    let origin = RunningTestOrigin::plain().await;
    watch_progress(&origin.url(), &[], async |line| {
        line.contains(" s  ") && line.contains(" requests/s  ") && line.ends_with("  0 failed")
    })
    .await;
    let before = origin.stats().await.totals.requests;
    watch_progress(&origin.url(), &["--follow"], async |line| {
        let verified = parse_progress(line)["verified"].as_u64().unwrap_or(0);
        let sent = origin.stats().await.totals.requests - before;
        // A single worker would report only a third of `sent`.
        assert!(verified <= sent, "{verified} of {sent}");
        verified > 100 && 2 * verified > sent
    })
    .await;
}

#[tokio::test]
async fn workers_report_their_failures_in_progress_lines() {
    let faulty = FaultyEdge::start(EdgeBehaviour::Unavailable).await;
    watch_progress(&faulty.url(), &["--follow"], async |line| {
        let sums = parse_progress(line);
        let failures = sums["failures"].as_array().map_or(&[][..], Vec::as_slice);
        assert!(failures.iter().all(|failure| failure["kind"] == "status"), "{line}");
        sums["failed"].as_u64() >= Some(10) && !failures.is_empty()
    })
    .await;
}

/// The `/proc` folder and command line of each process that `child` has started.
fn children(child: &Child) -> Vec<(PathBuf, String)> {
    let tasks = fs::read_dir(format!("/proc/{}/task", child.id().unwrap())).unwrap();
    let pids = tasks.flat_map(|task| {
        let pids = fs::read_to_string(task.unwrap().path().join("children")).unwrap_or_default();
        pids.split_whitespace().map(str::to_owned).collect::<Vec<_>>()
    });
    let words = |pid: String| {
        let proc_dir = Path::new("/proc").join(pid);
        let words = fs::read_to_string(proc_dir.join("cmdline")).unwrap_or_default();
        (proc_dir, words)
    };
    pids.map(words).collect()
}

/// Starts a run with three workers, and returns it and the workers once they are sending requests.
async fn start_three_workers(origin: &RunningTestOrigin) -> (Child, Vec<(PathBuf, String)>) {
    let url = origin.url();
    let seed = SEED.to_string();
    let words = ["run", "--edge", &url, "--seed", &seed, "--duration", "1h", "--sizes", "100:1"];
    let child = start(&[&words[..], &["--workers", "3"]].concat());
    while origin.stats().await.totals.requests < 200 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let workers = children(&child);
    assert_eq!(workers.len(), 3, "{workers:?}");
    (child, workers)
}

async fn wait_until_exited(workers: &[(PathBuf, String)]) {
    let gone = async {
        // A zombie process has an empty command line.
        let runs = |proc_dir: &Path| {
            fs::read(proc_dir.join("cmdline")).is_ok_and(|cmdline| !cmdline.is_empty())
        };
        while workers.iter().any(|(folder, _)| runs(folder)) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(EXIT_DEADLINE, gone).await.unwrap();
}

#[tokio::test]
async fn a_worker_that_dies_is_named_and_the_run_ends() {
    let origin = RunningTestOrigin::plain().await;
    let (child, workers) = start_three_workers(&origin).await;
    let second = workers.iter().find(|(_, words)| words.contains("--worker=2/3")).unwrap();
    let pid = second.0.file_name().unwrap();
    assert!(Command::new("kill").arg("-KILL").arg(pid).status().await.unwrap().success());
    let output = tokio::time::timeout(EXIT_DEADLINE, wait_for_exit(child)).await.unwrap();
    assert_eq!((output.code, output.out.as_str()), (1, ""), "{output:?}");
    for wanted in
        ["worker 2 of 3 failed, so there is no report", "SIGKILL", "its log is empty; check"]
    {
        assert!(output.err.contains(wanted), "{wanted}: {}", output.err);
    }
    wait_until_exited(&workers).await;
}

#[tokio::test]
async fn workers_exit_when_their_parent_is_killed() {
    let origin = RunningTestOrigin::plain().await;
    let (mut child, workers) = start_three_workers(&origin).await;
    signal(&child, "KILL").await;
    child.wait().await.unwrap();
    wait_until_exited(&workers).await;
}

#[tokio::test]
async fn interrupted_workers_report_partial_results() {
    let origin = RunningTestOrigin::plain().await;
    let (child, _) = start_three_workers(&origin).await;
    signal(&child, "INT").await;
    let output = tokio::time::timeout(EXIT_DEADLINE, wait_for_exit(child)).await.unwrap();
    assert!(output.code == 2 && output.out.contains("ended early"), "{output:?}");
}

//! Tests for the HTTP benchmark against real competitors.

use std::{collections::BTreeSet, path::Path, time::Duration};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::{
    documented::collect_keys,
    report::ReportFiles,
    skip::skip,
    support::{loadtest, start, wait_for_exit},
};

/// The CSV columns that only `--only offload` fills.
const OFFLOAD_COLUMNS: [&str; 7] = [
    "content",
    "servers",
    "system",
    "origin_bytes_pct",
    "written_per_byte",
    "rss_peak_bytes",
    "disk_mean_bytes",
];
/// The CSV columns that only `--content events` fills.
const EVENT_COLUMNS: [&str; 2] = ["event", "cpu_us_per_event"];
/// The CSV columns that only `--only large-file` fills.
const LARGE_FILE_COLUMNS: [&str; 3] = ["source", "mb_per_s", "cpu_s_per_gb"];

/// Whether this machine can run the benchmark; if not, the test is skipped.
pub(crate) fn can_run_with(programs: &[&str]) -> bool {
    let folders = std::env::var("PATH").unwrap_or_default() + ":/usr/sbin";
    let found =
        |name: &&str| folders.split(':').any(|folder| Path::new(folder).join(name).is_file());
    let many = std::thread::available_parallelism().is_ok_and(|cores| cores.get() > 1);
    let missing: Vec<_> = programs.iter().filter(|name| !found(name)).collect();
    if !missing.is_empty() {
        skip(&format!("{missing:?} are missing: ci/deps.sh http"));
    } else if !many {
        skip("needs two processors");
    }
    many && missing.is_empty()
}

#[tokio::test]
async fn shoal_and_nginx_are_measured() {
    if !can_run_with(&["nginx", "wrk", "h2load", "taskset"]) {
        return;
    }
    let line = "http --against nginx --objects 1KiB --duration 1s --rounds 1 --connections 4 \
                --idle 0 --misses 0 --only hot-objects --json";
    let output = loadtest(line).await;
    assert_eq!(output.code, 0, "{output:?}");
    let report = output.json();
    let runs = report["results"]["medians"].as_array().unwrap();
    assert_eq!(runs.len(), 2 * 2, "two servers, two protocols: {report}");
    assert!(runs.iter().all(|run| run["requests_per_s"].as_f64().unwrap() > 0.0), "{report}");
}

#[tokio::test]
async fn all_servers_are_measured_and_csv_columns_match_the_report_at_length() {
    if !can_run_with(&["nginx", "varnishd", "wrk", "h2load", "taskset"]) {
        return;
    }
    let files = ReportFiles::new();
    let line = "http --tls --objects 1KiB,300KiB --duration 1s --rounds 1 --connections 4 --idle 50 \
                --misses 20 --first-download --shrink 100";
    let output = loadtest(&format!("{line} {} --json", files.flags())).await;
    assert_eq!(output.code, 0, "{output:?}");
    let report = output.json();
    let runs = report["results"]["medians"].as_array().unwrap();
    // Varnish does not support TLS.
    assert_eq!(runs.len(), 2 * (4 + 4 + 2), "{report}");
    assert!(runs.iter().all(|run| run["requests_per_s"].as_f64().unwrap() > 10.0), "{report}");
    assert_eq!(report["results"]["misses"].as_array().unwrap().len(), 4, "{report}");
    assert_eq!(report["results"]["idle"].as_array().unwrap().len(), 3, "{report}");
    let firsts = report["results"]["first_downloads"].as_array().unwrap().iter();
    let copied: Vec<_> = firsts.map(|first| first["copied_ms"].is_u64()).collect();
    assert_eq!(copied, [false, true, false, false], "{report}");

    let workloads = report["results"]["workloads"].as_array().unwrap();
    check_workloads(workloads);

    let mut found = BTreeSet::new();
    collect_keys(&report, "", &mut found);
    // The tests of the other parts check their columns.
    let others = OFFLOAD_COLUMNS.iter().chain(&EVENT_COLUMNS).chain(&LARGE_FILE_COLUMNS);
    found.extend(others.map(|column| format!("other_parts.{column}")));
    let lines = files.check(&found, &["results.runs[]", "results.workload_runs[]", "other_parts"]);
    assert_eq!(lines, runs.len() + workloads.len(), "one round of each");

    // Saved for inspection: ci/artefacts.sh collects it.
    let reports = Path::new(env!("CARGO_BIN_EXE_shoal-loadtest")).with_file_name("reports");
    std::fs::create_dir_all(&reports).unwrap();
    std::fs::write(reports.join("http.html"), files.page()).unwrap();
}

/// Each workload causes the misses and log lines that its description promises.
fn check_workloads(rows: &[serde_json::Value]) {
    assert_eq!(rows.len(), 2 * 8, "Shoal and nginx: {rows:?}");
    for row in rows {
        let is_shoal = row["server"] == "shoal";
        let origin_pct = match row["workload"].as_str().unwrap() {
            "misses" => 100.0..=100.0,
            "mixed" if is_shoal => 1.0..=10.0,
            "mixed" => 10.0..=70.0,
            _ => 0.0..=0.0,
        };
        assert!(origin_pct.contains(&row["origin_pct"].as_f64().unwrap()), "{row}");
        let is_logged = !(is_shoal && row["workload"] == "small-unlogged");
        assert_eq!(row["logged_pct"].as_f64().unwrap() > 0.0, is_logged, "{row}");
        assert_eq!(row["ratio"].is_number(), is_shoal, "{row}");
    }
}

#[tokio::test]
async fn both_clusters_fetch_each_object_of_a_trace_once() {
    if !can_run_with(&["nginx"]) {
        return;
    }
    // The first half requests 50 objects twice. The second repeats them, and adds 50 larger ones.
    let objects = (0..50).chain(0..50).chain(0..100);
    let lines = objects.map(|id| format!("{id},{}\n", if id < 50 { 1_000 } else { 3_000 }));
    let trace = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&trace, format!("id,size\n{}", lines.collect::<String>())).unwrap();
    let line = "http --only offload --servers 2 --systems nginx-lazy,shoal --json --trace";
    let output = loadtest(&format!("{line} {}", trace.path().display())).await;
    assert_eq!(output.code, 0, "{output:?}");
    let results = &output.json()["results"];
    for run in [&results["offload"][0], &results["offload"][1]] {
        assert!(run["origin_pct"] == 50.0 && run["origin_bytes_pct"] == 75.0, "{run}");
        assert_eq!(run["super_node_cpu_us_per_request"].is_number(), run["system"] == "shoal");
        assert!(OFFLOAD_COLUMNS.iter().all(|column| !run[column].is_null()), "{run}");
    }
    assert_eq!(results["offload_ratios"][0]["origin_requests"], 1.0, "{results}");
}

#[tokio::test]
async fn sharded_nginx_evicts_during_a_short_run_at_length() {
    if !can_run_with(&["nginx"]) {
        return;
    }
    let line = "http --only offload --content web --servers 2 --systems nginx --disk 32MiB \
                --requests 5000 --json";
    let output = loadtest(line).await;
    assert_eq!(output.code, 0, "{output:?}");
    let run = &output.json()["results"]["offload"][0];
    // Without eviction, the caches would hold about 140 MiB.
    assert!((24 << 20..80 << 20).contains(&run["disk_peak_bytes"].as_u64().unwrap()), "{run}");
}

#[tokio::test]
async fn nginx_with_tls_fetches_films_in_slices_at_length() {
    if !can_run_with(&["nginx"]) {
        return;
    }
    let line =
        "http --only offload --content films --servers 2 --systems nginx-tls --shrink 5 --json";
    let output = loadtest(line).await;
    assert_eq!(output.code, 0, "{output:?}");
    let run = &output.json()["results"]["offload"][0];
    let figure = |key: &str| run[key].as_f64().unwrap();
    let slices = figure("origin_pct") * figure("requests") / 100.0;
    let fetched_mib = figure("origin_bytes_pct") * figure("served_bytes") / 100.0 / 1_048_576.0;
    assert!(slices > 0.0 && (fetched_mib - slices).abs() < 0.5, "{run}");
}

#[tokio::test]
async fn events_are_measured_separately_at_length() {
    if !can_run_with(&[]) {
        return;
    }
    let line =
        "http --only offload --content events --servers 2 --systems shoal --shrink 20 --json";
    let output = loadtest(line).await;
    assert_eq!(output.code, 0, "{output:?}");
    let rows = &output.json()["results"]["events"];
    for (number, event) in ["idle-second", "fill", "peer-read", "hit"].into_iter().enumerate() {
        assert_eq!(rows[number]["event"], event, "{rows}");
        assert!(EVENT_COLUMNS.iter().all(|column| !rows[number][column].is_null()), "{rows}");
    }
    assert!(rows[1]["origin_pct"].as_f64().unwrap() >= 100.0, "{rows}");
    assert!(rows[2]["peer_pct"].as_f64().unwrap() > 0.0, "{rows}");
}

#[tokio::test]
async fn large_file_is_measured_from_three_sources_at_length() {
    if !can_run_with(&["nginx", "curl"]) {
        return;
    }
    let output = loadtest("http --only large-file --size 12MiB --rounds 1 --json").await;
    assert_eq!(output.code, 0, "{output:?}");
    let report = output.json();
    let rows = report["results"]["large_file"].as_array().unwrap();
    assert_eq!(rows.len(), 3 * 2, "three sources, two kinds of server: {report}");
    for row in rows {
        assert!(LARGE_FILE_COLUMNS.iter().all(|column| !row[column].is_null()), "{row}");
    }
    let targets = report["targets"].as_array().unwrap();
    assert!(targets.iter().all(|target| target["value"].as_f64().unwrap() > 0.0), "{report}");
}

/// Processes whose command line names the folder.
fn processes_in(folder: &str) -> usize {
    let all = std::fs::read_dir("/proc").unwrap().flatten();
    let lines = all.filter_map(|entry| std::fs::read(entry.path().join("cmdline")).ok());
    lines.filter(|line| String::from_utf8_lossy(line).contains(folder)).count()
}

#[tokio::test]
async fn ctrl_c_stops_all_processes() {
    if !can_run_with(&["nginx", "wrk", "h2load", "taskset"]) {
        return;
    }
    let line = "http --against nginx --objects 1KiB --duration 10m --idle 0 --misses 0 --json";
    let mut child = start(&line.split(' ').collect::<Vec<_>>());
    let pid = child.id().unwrap();
    let mut stderr_lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let mut errors = String::new();
    while !errors.contains("round 1") {
        let Some(line) = stderr_lines.next_line().await.unwrap() else {
            panic!("the benchmark exited before its first round:\n{errors}");
        };
        errors.extend([&line, "\n"]);
    }
    let folder_prefix = format!("/shoal-http-{pid}-");
    assert!(processes_in(&folder_prefix) >= 4, "two nginx, a node, a super-node");
    let bench_pid = Pid::from_raw(pid.try_into().unwrap()).unwrap();
    kill_process(bench_pid, Signal::INT).unwrap();
    let ended = tokio::time::timeout(Duration::from_secs(60), wait_for_exit(child)).await;
    assert_eq!(ended.expect("the benchmark did not exit").code, 1);
    let mut polls = 0;
    while processes_in(&folder_prefix) > 0 {
        polls += 1;
        assert!(polls < 100, "processes are left behind");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn too_many_cores_are_rejected() {
    let output = loadtest("http --cores 4096").await;
    assert_eq!(output.code, 64, "{output:?}");
    let output = loadtest("http --cores 1,255 --objects 1KiB").await;
    assert_eq!(output.code, 1, "{output:?}");
    assert!(output.err.contains("--cores 255"), "{}", output.err);
}

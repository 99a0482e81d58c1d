//! Tests for the swarm benchmark on real members over shaped links.

use std::{collections::BTreeSet, fs, os::unix::fs::PermissionsExt, time::Duration};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::{
    documented::collect_keys,
    report::ReportFiles,
    support::{loadtest, start, wait_for_exit},
};

/// A program for `--against-program` that fetches from the origin, and corrupts the file of one
/// node.
const CURL: &str = r#"#!/bin/sh
echo ready
read -r line
[ "$1 $line" = "node fetch" ] || exit 1
curl -sS -o "$5/object" "$4"
case "$5" in */node-3) echo more >> "$5/object" ;; esac
echo done
read -r line
"#;

#[tokio::test]
async fn small_swarm_is_measured_and_csv_columns_match_the_report_at_length() {
    if !rustix::process::geteuid().is_root() {
        return crate::skip::skip("needs root for network namespaces");
    }
    let files = ReportFiles::new();
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("curl.sh");
    fs::write(&program, CURL).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    let line = "swarm --nodes 4 --zones 2 --super-nodes 1 --size 8MiB --rate 100Mbit \
                --against origin --against-program";
    let line = format!("{line} curl={} --json {}", program.display(), files.flags());
    let child = start(&line.split(' ').collect::<Vec<_>>());
    let pid = child.id().unwrap();
    let output = wait_for_exit(child).await;
    assert_eq!(output.code, 0, "{output:?}");
    let report = output.json();
    let results = &report["results"];
    assert_eq!(results["times"]["count"], 4, "{results}");
    assert_eq!(results["origin_bytes_per_object"], 1.0, "{results}");
    let gets = results["gets"].as_array().unwrap();
    assert!(gets.iter().all(|get| get["received_bytes"] == 8 << 20), "{results}");
    assert!(results["zone_bytes_per_object"].as_f64().unwrap() > 1.0, "{results}");
    assert!(results["times"]["p50"].as_f64().unwrap() > 0.9, "no link was shaped: {results}");

    let mut found = BTreeSet::new();
    collect_keys(&report, "", &mut found);
    assert_eq!(files.check(&found, &["results.gets[]"]), 4);
    let direct = &results["against"][0];
    assert_eq!(direct["times"]["count"], 4, "{direct}");
    assert!(
        direct["times"]["p50"].as_f64().unwrap() > 3.0,
        "all clients share the origin's link: {direct}"
    );
    assert!(direct["origin_wire_per_object"].as_f64().unwrap() > 4.0, "{direct}");
    let curl = &results["against"][1];
    assert_eq!(curl["name"], "curl", "{curl}");
    assert_eq!(curl["times"]["count"], 3, "{curl}");
    assert_eq!(curl["failures"][0], "node-3: its file holds other bytes", "{curl}");
    assert!(curl["origin_wire_per_object"].as_f64().unwrap() > 4.0, "{curl}");
    assert!(curl["rss_peak_bytes"].as_u64().unwrap() > 100_000, "{curl}");
    assert!(results["line_use"].as_array().unwrap().len() > 10, "{results}");
    assert_eq!(count_namespaces(pid), 0, "namespaces are left behind");
}

/// The number of namespaces that belong to the benchmark process `pid`.
fn count_namespaces(pid: u32) -> usize {
    let prefix = format!("shoalswarm{pid}-");
    let spaces = fs::read_dir("/run/netns").into_iter().flatten().flatten();
    spaces.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix)).count()
}

/// Processes whose command line names the folder.
fn processes_in(folder: &str) -> usize {
    let all = fs::read_dir("/proc").unwrap().flatten();
    let lines = all.filter_map(|entry| fs::read(entry.path().join("cmdline")).ok());
    lines.filter(|line| String::from_utf8_lossy(line).contains(folder)).count()
}

#[tokio::test]
async fn ctrl_c_takes_down_all_namespaces_and_processes() {
    if !rustix::process::geteuid().is_root() {
        return crate::skip::skip("needs root for network namespaces");
    }
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().to_str().unwrap();
    // At this rate, the download would take minutes.
    let line = "swarm --nodes 3 --super-nodes 1 --size 64MiB --rate 2Mbit --data-dir";
    let mut child = start(&line.split(' ').chain([folder]).collect::<Vec<_>>());
    let pid = child.id().unwrap();
    let mut stderr_lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let mut last_line = String::new();
    while !last_line.contains("all clients ask") {
        last_line = stderr_lines
            .next_line()
            .await
            .unwrap()
            .expect("the benchmark exited before its first round");
    }
    assert_eq!(count_namespaces(pid), 6, "three nodes, a super-node, the origin, the hub");
    assert!(processes_in(folder) >= 5);
    let pid_of = |pid: u32| Pid::from_raw(pid.try_into().unwrap()).unwrap();
    kill_process(pid_of(pid), Signal::INT).unwrap();
    let ended = tokio::time::timeout(Duration::from_secs(60), wait_for_exit(child)).await;
    assert_eq!(ended.expect("the benchmark did not exit").code, 1);
    assert_eq!(count_namespaces(pid), 0, "namespaces are left behind");
    let mut polls = 0;
    while processes_in(folder) > 0 {
        polls += 1;
        assert!(polls < 100, "processes are left behind");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn invalid_flags_and_missing_shoal_are_reported() {
    let output = loadtest("swarm --nodes 2 --kill 2").await;
    assert_eq!(output.code, 64, "{output:?}");
    let output = loadtest("swarm --against bittorrent").await;
    assert_eq!(output.code, 64, "{output:?}");
    let output = loadtest("swarm --shoal /nowhere/shoal").await;
    assert_eq!(output.code, 1, "{output:?}");
    assert!(output.err.contains("--shoal FILE"), "{}", output.err);
}

#[tokio::test]
async fn objects_that_do_not_fit_on_the_disk_are_refused() {
    let output = loadtest("swarm --nodes 100 --size 16GiB --rounds 100").await;
    assert_eq!(output.code, 1, "{output:?}");
    assert!(output.err.contains("lower --size"), "{}", output.err);
}

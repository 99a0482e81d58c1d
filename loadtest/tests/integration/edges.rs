//! Tests for edges that are added and removed during a run.

use std::{path::Path, time::Duration};

use crate::support::{
    EdgeBehaviour, FaultyEdge, LoadtestOutput, RunningTestOrigin, SEED, start, wait_for_exit,
};

fn write(path: &Path, edges: &[&str]) {
    std::fs::write(path, edges.join("\n")).unwrap();
}

/// Starts a run with the edges in `before`, and rewrites the file to `after` once `origin`, which
/// is one of the edges, has seen a few requests.
async fn run(
    origin: &RunningTestOrigin,
    before: &[&str],
    after: &[&str],
    flags: &str,
) -> LoadtestOutput {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("edges");
    write(&path, before);
    let line = format!(
        "run --edges-file {} --seed {SEED} --duration 2s --rate 60 --objects 10 --sizes 100:1 \
         --json {flags}",
        path.display()
    );
    let child = start(&line.split_whitespace().collect::<Vec<_>>());
    while origin.stats().await.totals.requests < 5 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    write(&path, after);
    wait_for_exit(child).await
}

#[tokio::test]
async fn failures_at_a_removed_edge_are_abandoned() {
    let origin = RunningTestOrigin::plain().await;
    let dying = FaultyEdge::start(EdgeBehaviour::Closed).await;
    let alive = origin.url();
    let dead = dying.url();
    let output = run(&origin, &[&alive, &dead], &[&alive], "--edge-down-grace 5s").await;
    let report = output.json();
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(report["requests"]["failed"], 0);
    assert!(report["requests"]["abandoned"].as_u64().unwrap() > 0);
    let edges = report["edges"].as_array().unwrap();
    assert_eq!(edges[1]["edge"], dead);
    assert_eq!(edges[1]["abandoned"], report["requests"]["abandoned"]);
    assert!(edges[0]["verified"].as_u64() > edges[1]["abandoned"].as_u64());
    assert!(output.err.contains("edges changed: 0 added, 1 removed, 1 listed"), "{}", output.err);
}

#[tokio::test]
async fn failures_at_a_listed_edge_count_as_failed() {
    let origin = RunningTestOrigin::plain().await;
    let dying = FaultyEdge::start(EdgeBehaviour::Closed).await;
    let both = [&*origin.url(), &*dying.url()];
    let output = run(&origin, &both, &both, "--edge-down-grace 100ms").await;
    let report = output.json();
    assert_eq!(output.code, 2);
    assert_eq!(report["requests"]["abandoned"], 0);
    assert_eq!(report["edges"][1]["failed"], report["requests"]["failed"]);
}

#[tokio::test]
async fn wrong_bytes_count_even_if_the_edge_is_removed() {
    let origin = RunningTestOrigin::plain().await;
    let faulty = FaultyEdge::start(EdgeBehaviour::FlippedByte).await;
    let alive = origin.url();
    let faulty_url = faulty.url();
    let output = run(&origin, &[&alive, &faulty_url], &[&alive], "--edge-down-grace 5s").await;
    let report = output.json();
    assert_eq!((output.code, &report["requests"]["abandoned"]), (2, &0.into()));
    assert!(report["requests"]["failed"].as_u64().unwrap() > 0);
}

#[tokio::test]
async fn new_edges_get_their_share_and_a_half_written_file_changes_nothing() {
    let first = RunningTestOrigin::plain().await;
    let second = RunningTestOrigin::plain().await;
    let output = run(&first, &[&first.url()], &[&first.url(), &second.url()], "").await;
    let report = output.json();
    assert_eq!(output.code, 0, "{output:?}");
    assert!(report["edges"][1]["verified"].as_u64().unwrap() > 10, "{}", report["edges"]);
    first.send("POST", "/_origin/reset", &[]).await;
    let output = run(&first, &[&first.url()], &[], "").await;
    assert_eq!(output.json()["requests"]["failed"], 0, "{output:?}");
    first.send("POST", "/_origin/reset", &[]).await;
    let output = run(&first, &[&first.url()], &["ftp://no"], "").await;
    assert_eq!(output.code, 0);
    assert_eq!(
        output.err.matches("line 1: `ftp://no`").count(),
        1,
        "reported once: {}",
        output.err
    );
}

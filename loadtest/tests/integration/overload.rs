//! Tests for the overload benchmark, with loads that both servers can bear.

use std::collections::BTreeSet;

use crate::{
    documented::collect_keys, http::can_run_with, report::ReportFiles, skip::skip,
    support::loadtest,
};

#[tokio::test]
async fn small_loads_are_served_whole_by_shoal_and_nginx() {
    if tempfile::tempdir_in("/sys/fs/cgroup/memory")
        .or_else(|_| tempfile::tempdir_in("/sys/fs/cgroup"))
        .is_err()
    {
        return skip("needs root, and writable cgroups");
    }
    if !can_run_with(&["nginx"]) {
        return;
    }
    let files = ReportFiles::new();
    let flags = "--loads slow-readers,slow-origin --scale 0.004 --duration 4s --cores 1 --json";
    let output = loadtest(&format!("overload {flags} {}", files.flags())).await;
    assert_eq!(output.code, 0, "{output:?}");
    let report = output.json();
    let runs = report["results"]["runs"].as_array().unwrap();
    let served: Vec<_> = runs.iter().map(|run| run["served"].as_u64().unwrap()).collect();
    assert_eq!(served, [20, 20, 4, 4], "{report}");
    assert!(runs.iter().all(|run| run["killed"] == false && run["peak_bytes"] != 0), "{report}");

    let mut found = BTreeSet::new();
    collect_keys(&report, "", &mut found);
    assert_eq!(files.check(&found, &["results.runs[]"]), 4);
}

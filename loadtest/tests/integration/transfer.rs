//! Tests for the transfer benchmark between real processes.

use std::collections::BTreeSet;

use crate::{documented::collect_keys, report::ReportFiles, support::loadtest};

#[tokio::test]
async fn every_transport_is_measured_and_csv_columns_match_the_report() {
    let files = ReportFiles::new();
    let line = format!("transfer --size 20MiB --hot 3MiB --rounds 1 {} --json", files.flags());
    let output = loadtest(&line).await;
    assert_eq!(output.code, 0, "{output:?}");
    let report = output.json();
    let runs = report["results"]["runs"].as_array().unwrap();
    let ways: Vec<_> = runs.iter().map(|run| run["way"].as_str().unwrap()).collect();
    assert_eq!(ways, ["grpc", "lane"], "{report}");
    assert!(runs.iter().all(|run| run["bytes"] == 20 << 20), "{report}");

    let mut found = BTreeSet::new();
    collect_keys(&report, "", &mut found);
    assert_eq!(files.check(&found, &["results.runs[]"]), 2);
}

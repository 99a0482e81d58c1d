//! Tests for the index benchmark on real super-nodes.

use std::collections::BTreeSet;

use crate::{
    documented::collect_keys,
    report::ReportFiles,
    support::{LoadtestOutput, loadtest},
};

async fn index(flags: &str) -> LoadtestOutput {
    loadtest(&format!("index --preset quick {flags}")).await
}

#[tokio::test]
async fn quick_preset_measures_all_phases_and_csv_columns_match_the_report() {
    let files = ReportFiles::new();
    let output = index(&format!("--json {}", files.flags())).await;
    assert_eq!(output.code, 0, "{output:?}");
    let report = output.json();
    let shoal = &report["shoal"];
    assert_eq!(report["failures"], serde_json::json!([]), "{}", output.err);
    assert_eq!(shoal["loads"][0]["records_after"], 5_040);
    assert_eq!(shoal["footprints"][0]["records"], 5_040);
    assert!(shoal["footprints"][0]["disk_state_bytes"].as_u64().unwrap() > 0);
    let levels = ["locates", "leases"].map(|name| shoal[name].as_array().unwrap());
    for level in levels.into_iter().flatten() {
        assert!(level["times"]["count"].as_u64().unwrap() > 0, "{level}");
        assert_eq!(level["failures"], 0, "{level}");
    }
    assert_eq!(shoal["purges"]["sessions"], 12);
    assert_eq!(shoal["purges"]["times"]["count"], 5, "{}", shoal["purges"]);
    assert_eq!(shoal["failovers"]["each_ms"].as_array().unwrap().len(), 1);
    assert!(files.page().contains("leader killed to next write"));

    let mut found = BTreeSet::new();
    collect_keys(&report, "", &mut found);
    // The CSV column `measured` names the list that a level is from; it is not a JSON key.
    let mut columns = found;
    columns.insert("csv.measured".to_owned());
    let levels = files.check(&columns, &["shoal.locates[]", "csv"]);
    assert!(levels > 3, "{levels} lines");
}

#[tokio::test]
async fn missing_programs_are_reported_with_a_remedy() {
    let output = index("--against etcd --etcd /nowhere/etcd").await;
    assert_eq!(output.code, 1, "{output:?}");
    assert!(output.err.contains("apt-get install etcd-server"), "{}", output.err);
    let output = index("--shoal /nowhere/shoal").await;
    assert_eq!(output.code, 1, "{output:?}");
    assert!(output.err.contains("--shoal FILE"), "{}", output.err);
    let output = index("--super-nodes 2").await;
    assert_eq!(output.code, 64, "{output:?}");
}

//! Tests the sizing benchmark on real members.

use crate::support::loadtest;

#[tokio::test]
async fn the_objects_are_drained_and_exactly_the_tagged_ones_are_purged() {
    let output = loadtest("sizing --objects 300 --duration 1s --json").await;
    assert_eq!(output.code, 0, "{output:?}");
    let report = output.json();
    let stages = report["results"]["stages"].as_array().unwrap();
    let find = |name: &str| stages.iter().find(|stage| stage["name"] == name).unwrap();
    assert_eq!(find("drain")["count"], 300);
    assert_eq!(find("the node removes them")["count"], 100);
    assert!(find("idle")["node"]["rss_bytes"].as_u64().unwrap() > 0);
}

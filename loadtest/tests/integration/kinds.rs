//! Tests for range and conditional requests: a correct server passes, and each kind of mistake is
//! detected.

use serde_json::Value;

use crate::support::{EdgeBehaviour, FaultyEdge, RunningTestOrigin, SEED, loadtest};

fn kind<'a>(report: &'a Value, name: &str) -> &'a Value {
    let kinds = report["kinds"].as_array().unwrap();
    kinds.iter().find(|kind| kind["kind"] == name).unwrap()
}

fn flags() -> String {
    format!("--seed {SEED} --duration 1s --rate 200 --objects 20 --sizes 0:1,1000:50,100000:49")
}

#[tokio::test]
async fn correct_server_passes_range_and_conditional_requests() {
    let origin = RunningTestOrigin::plain().await;
    let line = format!("run --edge {} {} --ranges 40 --conditionals 40", origin.url(), flags());
    let output = loadtest(&format!("{line} --json")).await;
    assert_eq!(output.code, 0, "{output:?}");
    let report = output.json();
    let totals = origin.stats().await.totals;
    let verified = |name| kind(&report, name)["verified"].as_u64().unwrap();
    assert_eq!(verified("range"), totals.range_requests);
    assert_eq!(verified("same_tag"), totals.not_modified);
    assert_eq!(verified("same_tag") + verified("other_tag"), totals.conditional_requests);
    assert!(totals.range_requests > 40 && totals.not_modified > 30, "{totals:?}");
    assert!(verified("other_tag") > 5 && verified("whole") > 20, "{}", report["kinds"]);
    assert_eq!(kind(&report, "same_tag")["received_bytes"], 0);
    assert_eq!(totals.body_bytes, report["received"]["bytes"].as_u64().unwrap());
    assert!(loadtest(&line).await.out.contains("conditional, unchanged (304)"));
}

#[tokio::test]
async fn wrong_ranges_and_wrong_304s_are_classified() {
    for (behaviour, flag, failure, expected) in [
        (EdgeBehaviour::NoRanges, "--ranges", "status", "200 OK to the range bytes="),
        (EdgeBehaviour::ShiftedPart, "--ranges", "wrong", "byte 0 of"),
        (EdgeBehaviour::OtherPart, "--ranges", "wrong", "Content-Range is bytes "),
        (EdgeBehaviour::FlippedByte, "--ranges", "status", "200 OK to the range"),
        (
            EdgeBehaviour::AlwaysUnchanged,
            "--conditionals",
            "wrong",
            "a tag that the object never had",
        ),
        (EdgeBehaviour::NeverUnchanged, "--conditionals", "status", "200 OK to If-None-Match"),
    ] {
        let edge = FaultyEdge::start(behaviour).await;
        let sizes = flags().replace("0:1,", "");
        let output =
            loadtest(&format!("run --edge {} {sizes} {flag} 100 --json", edge.url())).await;
        assert_eq!(output.code, 2, "{behaviour:?}: {output:?}");
        let report = output.json();
        let failed = report["requests"]["failed"].as_u64().unwrap();
        let kinds = report["failures"].as_array().unwrap();
        let kind_row = kinds.iter().find(|row| row["kind"] == failure).unwrap();
        assert_eq!(kind_row["count"], failed, "{behaviour:?}: {}", report["failures"]);
        assert!(failed > 20, "{behaviour:?}: {failed}");
        let examples = report["failure_examples"].to_string();
        assert!(examples.contains(expected), "{behaviour:?}: {examples}");
    }
}

#[tokio::test]
async fn percentages_above_100_in_total_are_rejected() {
    let output = loadtest("run --edge http://a:1 --ranges 60 --conditionals 50").await;
    assert_eq!(output.code, 64, "{output:?}");
    assert!(
        output.err.contains("--ranges 60 and --conditionals 50 are more than 100"),
        "{output:?}"
    );
}

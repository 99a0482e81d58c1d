//! Tests of the estimate's bill, with figures that can be worked out by hand.

use serde_json::{Value, json};

use crate::support::{LoadtestOutput, loadtest};

/// Prices at which the cluster costs 600 + 40 GB between zones and 100 GB of disk: 6.4 + 10 + 60 + 15.
const CLUSTER: &str =
    "--price-zone-gb 0.01 --price-disk-gb 0.1 --price-node 20 --price-super-node 5";

/// The log covers 15 days. In a month, it has 940 requests of 1 GB, of which 40 are first requests.
async fn estimate(flags: &str) -> LoadtestOutput {
    let file = tempfile::NamedTempFile::new().unwrap();
    let lines = (0..470).map(|it| format!("{},/{},1000000000\n", it * 15 * 86_400 / 469, it % 20));
    std::fs::write(&file, format!("time,url,bytes\n{}", lines.collect::<String>())).unwrap();
    let log = file.path().display();
    loadtest(&format!("estimate {log} --lifetime 720h --disk 90GB {flags}")).await
}

fn list_costs(report: &Value) -> Value {
    let lines = report["bill"]["lines"].as_array().unwrap().iter();
    lines.map(|it| json!([it["item"], it["cost_before"], it["cost_after"]])).collect()
}

#[tokio::test]
async fn each_position_has_its_own_bill() {
    let cluster = json!([
        ["client_traffic", 0.0, 470.0],
        ["zone_traffic", 0.0, 6.4],
        ["disks", 0.0, 10.0],
        ["nodes", 0.0, 60.0],
        ["super_nodes", 0.0, 15.0],
    ]);
    let origin = json!([["origin_traffic", 940.0, 40.0], ["origin_requests", 94.0, 4.0]]);
    let cdn = json!([["cdn_traffic", 940.0, 40.0], ["cdn_requests", 94.0, 4.0]]);
    let replaced = json!([
        ["cdn_traffic", 940.0, 0.0],
        ["cdn_requests", 94.0, 0.0],
        ["origin_traffic", 80.0, 80.0],
        ["origin_requests", 0.0, 0.0],
    ]);
    for (position, servers, saving) in [
        ("", &origin, 428.6),
        ("--position behind", &origin, 428.6),
        ("--position in-front", &cdn, 428.6),
        ("--position instead --price-origin-gb 2 --price-origin-requests 0", &replaced, 472.6),
    ] {
        let prices = "--price-gb 1 --price-requests 100000 --price-client-gb 0.5";
        let report = estimate(&format!("{position} {prices} {CLUSTER} --json")).await.json();
        let expected = [servers, &cluster].map(|it| it.as_array().unwrap().clone()).concat();
        assert_eq!(list_costs(&report), json!(expected), "{position}");
        assert_eq!(report["recommended"]["saving_per_month"], saving, "{position}");
        assert_eq!(report["bill"]["missing_prices"], json!([]));
    }
}

#[tokio::test]
async fn a_missing_price_is_named_and_nothing_is_called_a_saving() {
    let flags = "--price-gb 1 --price-node 20";
    let report = estimate(&format!("{flags} --zones 1 --json")).await.json();
    let missing = ["price-requests", "price-client-gb", "price-disk-gb", "price-super-node"];
    assert_eq!(report["bill"]["missing_prices"], json!(missing));
    assert_eq!(list_costs(&report)[2], json!(["client_traffic", null, null]));
    let output = estimate(&format!("{flags} --html - --csv -")).await;
    for wanted in ["to clients (--price-client-gb)", "(--price-zone-gb)", "A price of 0.89 per GB"]
    {
        assert_eq!(output.out.matches(wanted).count(), 2, "{wanted} in text and HTML: {output:?}");
    }
    assert!(output.out.contains(",840.0,100.0,5\n"), "{output:?}");
    assert!(!output.out.contains("It would save") && !output.out.contains("saved per month"));
}

#[tokio::test]
async fn the_report_says_whether_shoal_would_cost_more() {
    for (flags, wanted) in [
        ("--price-client-gb 0.5", "It would save 339 per month: the bill falls from 940 to 601."),
        (
            "--price-client-gb 1",
            "Shoal would cost 131 per month more: the bill rises from 940 to 1,071.",
        ),
        ("--price-client-gb 0.862", "With the lower traffic between zones, it would save 3.92"),
        ("--price-client-gb 0 --disk 16MiB", "It would save 809 per month"),
    ] {
        let output = estimate(&format!("--price-gb 1 --price-requests 0 {CLUSTER} {flags}")).await;
        assert!(output.out.contains(wanted), "{flags}: {output:?}");
        let (_, after) = output.out.split_once(": the bill ").unwrap();
        assert!(after.contains("Without --position"), "{flags}: {output:?}");
    }
    let output = estimate("--price-gb 0 --price-requests 0 --price-node 20").await;
    assert!(output.out.contains("Shoal would cost at least 60 per month more."), "{output:?}");
    let output = estimate(&format!(
        "--price-gb 0 --price-requests 0 --price-client-gb 0 {CLUSTER} --disk 16MiB"
    ))
    .await;
    assert!(output.out.contains("The bill is lowest with 16.0 MiB of disk"), "{output:?}");
}

#[tokio::test]
async fn a_price_that_the_position_would_ignore_is_refused() {
    let output = estimate("--position behind --price-origin-gb 1").await;
    assert!(output.code == 64 && output.err.contains("with --price-gb"), "{output:?}");
}

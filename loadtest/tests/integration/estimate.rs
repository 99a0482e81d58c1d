//! Tests of the `estimate` command, with figures that can be worked out by hand.

use serde_json::{Value, json};

use crate::support::{LoadtestOutput, loadtest};

/// 25 rounds in a day, each with a file, a page with a new token, a private page and a form.
fn generate_log() -> String {
    let rounds = (0..25).flat_map(|hour| {
        let page = format!("/<script>?visit=SECRET{hour}");
        [("GET", "/file", ""), ("GET", &page, ""), ("GET", "/me", "private"), ("POST", "/", "")]
            .map(|(method, url, control)| {
                format!("{},a.test,{method},{url},200,1000000,{control}\n", hour * 3600)
            })
    });
    format!("time,host,method,url,status,bytes,cache_control\n{}", rounds.rev().collect::<String>())
}

async fn estimate(flags: &str, site: &str) -> LoadtestOutput {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().display();
    std::fs::write(format!("{folder}/log"), generate_log()).unwrap();
    let head = "[[site]]\nname = 'a'\nhosts = ['a.test']\norigin = 'http://127.0.0.1:1'";
    std::fs::write(format!("{folder}/site"), format!("{head}\n{site}")).unwrap();
    let site = if site.is_empty() { String::new() } else { format!("--site {folder}/site") };
    loadtest(&format!("estimate {site} {flags} {folder}/log")).await
}

fn collect_values(list: &Value, pointer: &str) -> Value {
    list.as_array().unwrap().iter().map(|it| it.pointer(pointer).unwrap().clone()).collect()
}

#[tokio::test]
async fn a_log_alone_gives_offload_limits_and_savings() {
    let report =
        estimate("--price-gb 100 --price-requests 50000 --price-node 10 --json", "").await.json();
    let clusters = &report["clusters"];
    assert_eq!(collect_values(clusters, "/lifetime_s"), json!([60, 3600, 86_400, 2_592_000]));
    assert_eq!(collect_values(clusters, "/offload/requests_pct"), json!([0.0, 0.0, 23.0, 24.0]));
    assert_eq!(report["recommended"]["offload"]["bytes_pct"], 24.0);
    assert_eq!(report["recommended"]["offload_if_changed_pct"], 0.0);
    assert_eq!(clusters[3]["saving_per_month"], 72.0 + 36.0 - 30.0);
    assert_eq!(
        collect_values(&report["limits"], "/cause"),
        json!(["first_request", "method", "private", "expired"])
    );
    assert_eq!(report["parameters"][0]["name"], "visit");
    assert_eq!((report["peak"]["before"]["bytes_per_s"].as_f64().unwrap() * 60.0).round(), 4e6);
    assert!(report["caveats"].to_string().contains("so short a log"));
}

#[tokio::test]
async fn a_site_decides_keys_and_lifetimes() {
    let site = "ttl.default_s = 7200\nkey.ignore = ['visit']";
    let bypass = format!("{site}\n[[site.path]]\nprefix = '/file'\nbypass = true");
    for (site, offload_pct) in [(site, 24.0), (&bypass, 12.0)] {
        let report = estimate("--json", site).await.json();
        assert_eq!(
            collect_values(&report["clusters"], "/offload/requests_pct"),
            json!([offload_pct])
        );
        assert_eq!(report["parameters"], json!([]));
    }
}

#[tokio::test]
async fn an_ignored_parameter_has_a_caveat_unless_it_is_stripped() {
    for (site, has_caveat) in [
        ("key.ignore = ['visit']", true),
        ("key.ignore = ['visit']\nkey.strip = true", false),
        ("key.ignore = ['other']", false),
    ] {
        let report = estimate("--json", site).await.json();
        assert_eq!(report["caveats"].to_string().contains("key.strip"), has_caveat, "{site}");
    }
}

#[tokio::test]
async fn reports_have_curves_but_no_urls() {
    for flags in ["--html - --csv -", "--html - --json"] {
        let output = estimate(flags, "").await;
        assert!(output.out.contains("<polyline"), "{output:?}");
        assert!(!output.out.contains("SECRET") && !output.out.contains("<script"));
    }
}

#[tokio::test]
async fn bad_input_is_named_with_a_remedy() {
    for (flags, site, code, wanted) in [
        ("--lifetime 1s,2s,3s,4s,5s", "", 64, "at most 4"),
        ("--field colour=red", "", 64, "the fields are url"),
        ("/nowhere/log", "", 1, "/nowhere/log"),
        ("", "ttl.defolt_s = 1", 1, "default_s"),
        ("--host b.test", "ttl.default_s = 1", 1, "no site serves"),
    ] {
        let output = estimate(flags, site).await;
        assert!(output.code == code && output.err.contains(wanted), "{flags}: {output:?}");
    }
}

#[tokio::test]
async fn a_report_neither_replaces_a_log_nor_counts_as_one() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().display();
    let log = format!("{folder}/log");
    std::fs::write(&log, generate_log()).unwrap();
    for flag in ["html", "csv", "json"] {
        let output = estimate(&format!("--{flag}={log}"), "").await;
        assert!(output.code == 1 && output.err.contains("is not a report"), "{output:?}");
        assert_eq!(std::fs::read_to_string(&log).unwrap(), generate_log());
        for _ in 0..2 {
            let output = loadtest(&format!("estimate {folder} --{flag}={folder}/{flag}")).await;
            assert!(output.code == 0 && output.out.contains(": 100 requests"), "{output:?}");
        }
    }
}

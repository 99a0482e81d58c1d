//! Tests of how `estimate` reads logs: the result is right, or the first warnings say why it may not be.

use serde_json::{Value, json};

use crate::support::{LoadtestOutput, loadtest};

const START_S: u64 = 1_798_084_800;
const REQUESTS: u64 = 200;
/// With this distance between requests, a log covers eight days.
const STEP_S: u64 = 3600;

async fn run(files: &[(&str, String)], flags: &str) -> LoadtestOutput {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in files {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let folder = folder.path().display().to_string();
    let flags = flags.replace("FOLDER", &folder);
    loadtest(&format!("estimate {folder} --lifetime 720h {flags}")).await
}

async fn estimate(files: &[(&str, String)], flags: &str) -> Value {
    run(files, &format!("{flags} --json")).await.json()
}

/// JSON lines with the usual fields, which those of `fields` replace.
fn generate_log(fields: impl Fn(u64) -> Value) -> String {
    let lines = (0..REQUESTS).map(|number| {
        let time = START_S + number * STEP_S;
        let mut line = json!({ "time": time, "method": "GET", "status": 200, "bytes": 50_000 });
        line.as_object_mut().unwrap().extend(fields(number).as_object().unwrap().clone());
        format!("{line}\n")
    });
    lines.collect()
}

fn find_offload_pct(report: &Value) -> f64 {
    report["recommended"]["offload"]["bytes_pct"].as_f64().unwrap().round()
}

fn find_first_warning(report: &Value) -> &str {
    report["warnings"][0]["text"].as_str().unwrap()
}

#[tokio::test]
async fn the_url_is_the_one_that_the_client_sent() {
    let rewritten = |n| json!({ "request": format!("GET /{n} HTTP/1.1"), "uri": "/index.php" });
    let split = |n| json!({ "path": "/image", "request_query": format!("id={n}") });
    for (log, path, query) in [
        (generate_log(rewritten), "request", "request"),
        (generate_log(split), "path", "request_query"),
    ] {
        let report = estimate(&[("log", log)], "").await;
        let fields = &report["log"]["readings"][0]["fields"];
        assert_eq!((&fields["path"], &fields["query"]), (&json!(path), &json!(query)));
        assert_eq!(find_offload_pct(&report), 0.0);
    }
}

#[tokio::test]
async fn lengths_tell_the_logs_of_sites_from_those_of_servers() {
    let generate = |bytes: u64, delay_s: u64| {
        generate_log(|n| {
            let time = START_S + n * STEP_S + delay_s;
            json!({ "request_uri": format!("/{n}"), "bytes": bytes, "time": time })
        })
    };
    for (second_name, bytes, flags, offload_pct, warning) in [
        ("b.log", 51_000, "", 0.0, "count as different sites"),
        ("b.log", 50_000, "", 50.0, "count as servers of one site"),
        ("b.log", 51_000, "--host a.test", 50.0, "private"),
        ("a.log.1", 51_000, "", 50.0, "has no host"),
    ] {
        let files = [("a.log", generate(50_000, 0)), (second_name, generate(bytes, 60))];
        let report = estimate(&files, flags).await;
        assert_eq!(find_offload_pct(&report), offload_pct, "{warning}");
        assert!(find_first_warning(&report).contains(warning), "{}", report["warnings"]);
    }
}

#[tokio::test]
async fn the_first_warning_names_what_is_implausible() {
    type Fields = fn(u64) -> Value;
    let cases: [(&str, Fields); 11] = [
        ("No URL in `path` has a query", |n| json!({ "path": format!("/{}", n % 9) })),
        ("end at their question mark", |n| json!({ "target": format!("/{}?", n % 9) })),
        ("after rewrites", |n| json!({ "uri": format!("/{}", n % 9), "args": "" })),
        ("One URL gets most", |_| json!({ "target": "/index.php" })),
        ("different lengths", |n| json!({ "target": format!("/{}", n % 9), "bytes": 999 * n })),
        ("addresses of clients", |n| json!({ "target": "/", "host": format!("192.0.2.{n}") })),
        ("begin with a slash", |n| json!({ "target": format!("{}", n % 9) })),
        ("errors or redirects", |n| json!({ "target": format!("/{n}"), "status": 512 })),
        ("have 0 bytes", |n| json!({ "target": format!("/{n}"), "bytes": 0 })),
        ("in pairs", |n| json!({ "target": format!("/{}", n / 2), "time": n / 2 * 2 * STEP_S })),
        (
            "no request for 30 days after 1970-01-05 03:00",
            |n| json!({ "target": format!("/{n}"), "time": (n + n / 100 * 719) * STEP_S }),
        ),
    ];
    for (wanted, fields) in cases {
        let report = estimate(&[("log", generate_log(fields))], "").await;
        assert!(find_first_warning(&report).contains(wanted), "{wanted}: {}", report["warnings"]);
    }
}

#[tokio::test]
async fn a_sound_log_has_only_the_warnings_of_every_log() {
    let log = generate_log(|n| json!({ "host": "a.test", "target": format!("/{}", n % 9) }));
    let report = estimate(&[("log", log)], "").await;
    let kinds: Vec<_> =
        report["warnings"].as_array().unwrap().iter().map(|it| &it["kind"]).collect();
    assert_eq!(kinds, ["privacy", "freshness"]);
}

#[tokio::test]
async fn warnings_come_first_and_by_their_effect() {
    let log = generate_log(|n| json!({ "path": format!("/SECRET{}", n % 9) })) + "reloading\n";
    for flags in ["", "--html - --csv=FOLDER/csv", "--json"] {
        let out = run(&[("log", log.clone())], flags).await.out;
        let figures = if flags == "--json" { "\"clusters\"" } else { "Offload by disk" };
        let places = ["has a query", "1 stray line", "private", figures].map(|it| out.find(it));
        assert!(places[0].is_some() && places.is_sorted(), "{flags}: {out}");
        assert_eq!(out.contains("Read the warnings above"), flags != "--json");
        assert!(out.contains("/S*") && !out.contains("SECRET"), "{flags}: {out}");
    }
}

#[tokio::test]
async fn a_named_format_comes_from_a_file_or_stays_out_of_the_report() {
    let config = "log_format own 'SECRET|$msec|$request_uri|$request_length|$bytes_sent';";
    let files = [(".conf", config.to_owned()), ("log", "SECRET|1.0|/a|7|5000\n".repeat(2))];
    for format in
        [" @FOLDER/.conf", " SECRET|$msec|$request_uri|$a|$bytes_sent", "=SECRET|%l|%U|%I|%O"]
    {
        let report = estimate(&files, &format!("--log-format{format}")).await;
        assert_eq!(report["log"]["bytes"], 10_000);
        assert!(!report.to_string().contains("SECRET"), "{report}");
    }
}

/// A log whose requests begin after `delay_s`, and are `step_s` apart.
fn generate_site(host: &str, bytes: u64, delay_s: u64, step_s: u64) -> String {
    generate_log(|n| {
        let time = START_S + delay_s + n * step_s;
        json!({ "host": host, "target": format!("/{}", n % 9), "bytes": bytes, "time": time })
    })
}

#[tokio::test]
async fn a_bill_from_an_unevenly_covered_or_short_period_is_called_unreliable() {
    let main = generate_site("a.test", 50_000, 0, STEP_S);
    let small = generate_site("b.test", 10, 0, 9 * STEP_S);
    let large = generate_site("b.test", 200_000, 0, 9 * STEP_S);
    let later = generate_site("a.test", 50_000, REQUESTS * STEP_S, STEP_S);
    let shift = |host, hours: u64| generate_site(host, 50_000, hours * STEP_S, STEP_S);
    let vary = |bytes: fn(u64) -> u64| {
        generate_log(|n| json!({ "target": format!("/{n}"), "bytes": bytes(n / 25) }))
    };
    for (files, wanted) in [
        (vec![("a.log", main.clone()), ("b.log", shift("a.test", 80))], Some("One log covers")),
        (vec![("a.log", main.clone()), ("b.log", shift("b.test", 200))], Some("One log covers")),
        (vec![("a.log", vary(|day| if day % 7 > 4 { 5000 } else { 50_000 }))], None),
        (vec![("a.log", vary(|day| if day == 3 { 50_000 } else { 5000 }))], None),
        (vec![("a.log", vary(|day| if day > 3 { 50_000 } else { 5000 }))], Some("little or no")),
        (vec![("a.log", main.clone()), ("b.log", large)], Some("One log covers")),
        (vec![("a.log", main.clone() + &small)], Some("little or no traffic on")),
        (vec![("a.log", generate_site("a.test", 50_000, 0, 120))], Some("for the whole month")),
        (vec![("a.log", main), ("b.log", later)], None),
    ] {
        let out = run(&files, "--price-gb 1").await.out;
        assert_eq!(out.contains("Do not rely on this bill"), wanted.is_some(), "{out}");
        let Some(wanted) = wanted else { continue };
        let report = estimate(&files, "--price-gb 1").await;
        assert!(find_first_warning(&report).contains(wanted), "{}", report["warnings"]);
    }
}

#[tokio::test]
async fn the_host_is_the_site_and_not_the_server() {
    for (server, key) in [
        ("192.0.2.1", "http_host"),
        ("::1", "server_name"),
        ("web", "vhost"),
        ("web", "server_name"),
        ("web", "domain"),
        ("web", "request_host"),
    ] {
        let log = generate_log(
            |n| json!({ "host": server, (key): format!("{}.test", n % 2), "target": format!("/{}", n / 2) }),
        );
        let report = estimate(&[("log", log)], "").await;
        assert_eq!(find_offload_pct(&report), 0.0, "{key}");
        let is_doubted = report["warnings"].to_string().contains("name different hosts");
        assert_eq!(is_doubted, server == "web", "{key}");
    }
    for (host, wanted) in [("_", "has no host"), ("192.0.2.1", "those of your servers")] {
        let report = estimate(&[("log", generate_site(host, 50_000, 0, STEP_S))], "").await;
        assert!(report["warnings"].to_string().contains(wanted), "{}", report["warnings"]);
    }
}

#[tokio::test]
async fn slightly_different_lengths_are_different_content() {
    let personal = generate_log(
        |n| json!({ "target": format!("/{}", n % 5), "bytes": 40_000 + n * 397 % 1200 }),
    );
    let report = estimate(&[("log", personal)], "").await;
    assert!(find_first_warning(&report).contains("different lengths"), "{}", report["warnings"]);
    let growing = generate_log(|n| json!({ "target": "/", "bytes": 1_000_000 + n / 20 * 1000 }));
    assert_eq!(find_offload_pct(&estimate(&[("log", growing)], "").await), 95.0);
}

#[tokio::test]
async fn a_given_lifetime_is_not_asked_for() {
    let out = run(&[("log", generate_site("a.test", 50_000, 0, STEP_S))], "").await.out;
    assert!(out.contains("Your --lifetime") && !out.contains("Give yours"), "{out}");
}

#[tokio::test]
async fn the_combined_format_needs_no_definition_and_has_one_size() {
    let format_line = |sizes: &str| {
        format!(
            "::1 - - [24/Dec/2026:04:00:00 +0000] \"GET /a HTTP/1.1\" 200 {sizes} \"-\" \"-\"\n"
        )
    };
    let config = "http {\n\taccess_log /var/log/nginx/access.log;\n}\n".to_owned();
    let files = [(".conf", config), ("log", format_line("5000"))];
    assert_eq!(estimate(&files, "--log-format @FOLDER/.conf").await["log"]["bytes"], 5000);
    for (sizes, is_doubted) in [("5000", false), ("79 5000", true)] {
        let report = estimate(&[("log", format_line(sizes))], "").await;
        assert_eq!(find_first_warning(&report).contains("two numbers follow"), is_doubted);
    }
}

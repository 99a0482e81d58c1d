//! Tests for the binary's exit codes, messages, signals, completions and man pages.

use std::{process::Stdio, time::Duration};

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::pages;
use crate::support::{
    EdgeBehaviour, FaultyEdge, RunningTestOrigin, expected_bytes, loadtest, request, signal, start,
    start_with_stdin, wait_for_exit,
};

#[tokio::test]
async fn origin_prints_its_address_as_json_serves_and_stops() {
    let mut child = start(&["origin", "--seed", "7", "--json"]);
    let pid = child.id().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let line = lines.next_line().await.unwrap().unwrap();
    let startup: Value = serde_json::from_str(&line).unwrap();
    assert_eq!((&startup["seed"], &startup["pid"]), (&7.into(), &pid.into()));
    let address = startup["listen"].as_str().unwrap().strip_prefix("http://").unwrap();
    let reply = request(address.parse().unwrap(), "GET", "/o/1000/a", &[], b"").await;
    assert_eq!(reply.body, expected_bytes("/o/1000/a"));
    signal(&child, "TERM").await;
    assert_eq!(wait_for_exit(child).await.code, 0);
}

#[tokio::test]
async fn origin_exits_when_its_parent_closes_stdin() {
    let mut child = start_with_stdin(&["origin", "--exit-with-parent"], Stdio::piped());
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    lines.next_line().await.unwrap().unwrap();
    assert_eq!(child.try_wait().unwrap(), None);
    drop(child.stdin.take());
    assert_eq!(wait_for_exit(child).await.code, 0);
}

#[tokio::test]
async fn origin_prints_its_address_as_text() {
    let mut child = start(&["origin"]);
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let line = lines.next_line().await.unwrap().unwrap();
    assert!(line.starts_with("listening on http://127.0.0.1:"), "{line}");
    signal(&child, "INT").await;
    assert_eq!(wait_for_exit(child).await.code, 0);
}

#[tokio::test]
async fn port_in_use_is_reported_with_a_remedy() {
    let origin = RunningTestOrigin::plain().await;
    let address = origin.address.to_string();
    let output = loadtest(&format!("origin --listen {address}")).await;
    assert_eq!(output.code, 1);
    for wanted in ["--listen", &address, "in use", "choose another address"] {
        assert!(output.err.contains(wanted), "{wanted} in {}", output.err);
    }
}

#[tokio::test]
async fn invalid_usage_exits_with_64() {
    for (line, wanted) in [
        ("", "Usage:"),
        ("origin --listen localhost", "127.0.0.1:9000"),
        ("origin --rate 0", "leave the flag out"),
        ("origin --latency-ms 600001", "between 0 and 600000"),
        ("run", "give --edge URL"),
        ("run --edge http://a:1 --nope", "--nope"),
        ("run --edge http://a:1 --edge-down-grace 1s", "needs --edges-file"),
        ("run --edge http://a:1 --max-object-ratio 1", "add --origin URL"),
        ("run --edge http://a:1 --shape ramp:1", "'--shape <SHAPE>': `ramp:1` is not a shape"),
        ("run --edge http://a:1 --shape flash:at=30s,requests=5", "make --duration longer"),
        ("run --edge http://a:1 --shape burst:every=2s,for=1s,times=600", "lower --rate or times="),
        ("run --edge http://a:1 --closed 2 --shape ramp:1..2", "cannot be used with"),
        ("run --edge http://a:1 --trace-speed 2", "--trace-speed needs --trace FILE"),
        ("run --edge http://a:1 --http2 --close-every 5", "remove it or --http2"),
        ("run --edge http://a:1 --share 3/2", "I from 1 to N"),
    ] {
        let output = loadtest(line).await;
        assert_eq!(output.code, 64, "{line}: {output:?}");
        assert!(output.err.contains(wanted), "{line}: {}", output.err);
    }
}

#[tokio::test]
async fn startup_failure_exits_with_1_and_gives_cause_and_remedy() {
    let edge = FaultyEdge::start(EdgeBehaviour::Unavailable).await;
    let url = edge.url();
    // A port that was free a moment ago.
    let dead = {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        format!("http://{}", listener.local_addr().unwrap())
    };
    for (line, wanted) in [
        (format!("run --edge {dead}"), vec![&*dead, "refused", "are the edges running?"]),
        (format!("run --edge {url} --origin {dead}"), vec!["--origin", &dead, "shoal-loadtest"]),
        (format!("run --edge {url} --origin {url}"), vec!["--origin", "/_origin/stats"]),
        ("run --edges-file /nope/e".to_owned(), vec!["--edges-file /nope/e", "one URL per line"]),
        (format!("run --edge {url} --html /nope/r"), vec!["--html /nope/r", "folder that exists"]),
    ] {
        let output = loadtest(&line).await;
        assert_eq!(output.code, 1, "{line}: {output:?}");
        for wanted in wanted {
            assert!(output.err.contains(wanted), "{line}: {wanted} in {}", output.err);
        }
    }
}

#[tokio::test]
async fn help_and_version_exit_with_0() {
    for line in
        ["--help", "run --help", "merge --help", "play --help", "origin --help", "--version"]
    {
        let output = loadtest(line).await;
        assert_eq!((output.code, output.err.as_str()), (0, ""), "{line}");
        assert!(
            output.out.lines().all(|text| text.chars().count() <= 130),
            "{line}: {}",
            output.out
        );
    }
    let help = loadtest("run --help").await.out;
    for flag in [
        "--edge ",
        "--edges ",
        "--edges-file",
        "--edge-down-grace",
        "--origin",
        "--host",
        "--duration",
        "--rate",
        "--arrivals",
        "--objects",
        "--zipf",
        "--sizes",
        "--seed",
        "--workload-seed",
        "--prefix",
        "--max-in-flight",
        "--timeout",
        "--max-failures",
        "--max-wrong",
        "--max-origin-ratio",
        "--max-object-ratio",
        "--min-offload",
        "--shape",
        "--closed",
        "--popularity",
        "--trace",
        "--trace-speed",
        "--ranges",
        "--conditionals",
        "--http2",
        "--connections",
        "--cacert",
        "--insecure",
        "--purge-every",
        "--token-file",
        "--share",
        "--max-stale",
        "--json",
        "--html",
        "--csv",
        "--sums",
        "--workers",
    ] {
        assert!(help.contains(flag), "{flag}");
    }
}

#[tokio::test]
async fn interrupted_run_reports_partial_results() {
    let origin = RunningTestOrigin::plain().await;
    let url = origin.url();
    let words = ["run", "--edge", &url, "--seed", "7", "--duration", "1h", "--sizes", "100:1"];
    let child = start(&[&words[..], &["--json"]].concat());
    while origin.stats().await.totals.requests < 20 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    signal(&child, "INT").await;
    let output = wait_for_exit(child).await;
    let report = output.json();
    assert_eq!((output.code, &report["interrupted"]), (2, &true.into()), "{output:?}");
    assert_eq!(report["shortfalls"][0]["kind"], "interrupted");
    assert!(report["requests"]["verified"].as_u64().unwrap() >= 19);
    assert_eq!(report["requests"]["unfinished"], 0);
}

#[tokio::test]
async fn a_second_signal_does_not_wait_for_replies() {
    let edge = FaultyEdge::start(EdgeBehaviour::Silent).await;
    let url = edge.url();
    let words = ["run", "--edge", &url, "--duration", "1h", "--timeout", "1h", "--json"];
    let child = start(&[&words[..], &["--allow-early-end"]].concat());
    while edge.requests_received() < 3 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    signal(&child, "INT").await;
    // Two signals in quick succession may be coalesced.
    tokio::time::sleep(Duration::from_millis(500)).await;
    signal(&child, "INT").await;
    let output = tokio::time::timeout(Duration::from_secs(60), wait_for_exit(child)).await.unwrap();
    let requests = output.json()["requests"].clone();
    assert!(requests["unfinished"].as_u64().unwrap() > 0, "{requests}");
    assert_eq!(requests["unfinished"], requests["sent"]);
    assert_eq!(output.json()["shortfalls"][0]["kind"], "unfinished");
}

#[test]
fn completions_and_man_pages_are_generated() {
    let loadtest = env!("CARGO_BIN_EXE_shoal-loadtest");
    let offered = |line: &[&str]| pages::bash_completions(loadtest, line);
    assert_eq!(offered(&["shoal-loadtest", "pl"]), ["play"]);
    assert_eq!(offered(&["shoal-loadtest", "run", "--purge"]), ["--purge-every"]);
    assert_eq!(offered(&["shoal-loadtest", "completion", "fi"]), ["fish"]);
    let pages = pages::check_man_pages(loadtest);
    for page in ["shoal-loadtest", "shoal-loadtest-play", "shoal-loadtest-http"] {
        assert!(pages.contains(page), "{page} is not among {pages:?}");
    }
    assert!(!pages.contains("shoal-loadtest-transfer-end"), "hidden commands have no man page");
}

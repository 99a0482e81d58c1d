//! Runs that meet every threshold on failures, but have tested too little to pass.

use std::time::Duration;

use crate::support::{
    EdgeBehaviour, FaultyEdge, LoadtestOutput, RunningTestOrigin, SEED, loadtest, signal, start,
    wait_for_exit,
};

/// The kinds of the shortfalls, and then the missed thresholds. Checks that the verdict agrees.
pub(crate) fn list_reasons(output: &LoadtestOutput) -> Vec<String> {
    let report = output.json();
    let shortfalls = report["shortfalls"].as_array().unwrap().iter().map(|it| &it["kind"]);
    let missed = report["thresholds"].as_array().unwrap().iter().filter(|it| it["met"] == false);
    let reasons = shortfalls.chain(missed.map(|it| &it["flag"]));
    let reasons: Vec<_> = reasons.map(|it| it.as_str().unwrap().to_owned()).collect();
    let expected = if reasons.is_empty() { (0, Some(true)) } else { (2, Some(false)) };
    assert_eq!((output.code, report["ok"].as_bool()), expected, "{reasons:?}");
    assert_eq!(output.err.matches("missed  ").count(), reasons.len(), "{}", output.err);
    reasons
}

#[tokio::test]
async fn a_run_without_requests_or_content_does_not_pass() {
    let origin = RunningTestOrigin::plain().await;
    let broken = FaultyEdge::start(EdgeBehaviour::Unavailable).await;
    for (edge, flags, expected) in [
        (origin.url(), "--sizes 9:1", &[][..]),
        (origin.url(), "--rate 0.01", &["no_requests", "min-content"]),
        (origin.url(), "--rate 0.01 --min-content 0", &["no_requests"]),
        (origin.url(), "--sizes 0:1", &["no_content"]),
        (broken.url(), "--sizes 9:1 --max-failures 9999", &["no_content", "min-content"]),
    ] {
        let line = format!("run --edge {edge} --seed {SEED} --duration 300ms {flags} --json");
        assert_eq!(list_reasons(&loadtest(&line).await), expected, "{flags}");
    }
}

#[tokio::test]
async fn a_trace_must_be_replayed_to_its_end_or_for_a_given_duration() {
    let origin = RunningTestOrigin::plain().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "a,9,0\nb,9,0\nc,9,100\nd,9,100\n").unwrap();
    let trace = file.path().display();
    let line = format!("run --edge {} --seed {SEED} --json --trace {trace}", origin.url());
    let cases = [
        ("", &["partial_trace"][..]),
        ("--share 1/2", &["partial_trace"]),
        ("--workers 2", &["partial_trace"]),
        ("--allow-early-end", &[]),
        ("--duration 1s", &[]),
        ("--trace-speed 1000", &[]),
        ("--trace-speed 1000 --share 1/2", &[]),
    ];
    // Side by side, since a run may last for the default duration.
    let line = &line;
    let runs = cases.map(|(flags, expected)| async move {
        assert_eq!(list_reasons(&loadtest(&format!("{line} {flags}")).await), expected, "{flags}");
    });
    futures::future::join_all(runs).await;
}

#[tokio::test]
async fn a_stopped_run_passes_only_if_that_is_allowed() {
    for (flag, code, verdict) in
        [("--follow", 2, "Incomplete: "), ("--allow-early-end", 0, "Passed: ")]
    {
        let origin = RunningTestOrigin::plain().await;
        let line = format!(
            "run --edge {} --seed {SEED} --duration 1m --sizes 9:1 --html - {flag}",
            origin.url()
        );
        let child = start(&line.split(' ').collect::<Vec<_>>());
        while origin.stats().await.totals.requests < 5 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        signal(&child, "TERM").await;
        let output = wait_for_exit(child).await;
        assert!(output.code == code && output.out.contains(verdict), "{output:?}");
        assert_eq!(output.out.contains("\n  missed  the run was stopped after"), code != 0);
    }
}

#[tokio::test]
async fn a_scenario_whose_load_ends_before_its_fault_does_not_pass() {
    let folder = tempfile::tempdir().unwrap();
    let [trace, scenario] = ["trace", "scenario"].map(|name| folder.path().join(name));
    std::fs::write(&trace, "a,9,0\n").unwrap();
    let toml = format!(
        "name = 'n'\nabout = 'a'\n[cluster]\nsuper_nodes = 1\nnodes = 1\n\
         [load]\nduration = '10m'\ntrace = {trace:?}\n\
         [[fault]]\nat = '5m'\nkind = 'kill'\nmember = 'super-0'\n"
    );
    std::fs::write(&scenario, toml).unwrap();
    let output = loadtest(&format!("play {} --json", scenario.display())).await;
    assert_eq!(list_reasons(&output), ["fault_not_done"]);
    assert!(output.err.contains("the load ended before kill super-0 at 5m"), "{}", output.err);
}

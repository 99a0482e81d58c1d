//! Tests for request timing and object selection: shapes, closed loops, scans and traces.

use serde_json::Value;

use crate::support::{EdgeBehaviour, FaultyEdge, RunningTestOrigin, SEED, SLOW_MS, loadtest};

async fn report(edge: &str, flags: &str) -> Value {
    let line = format!("run --edge {edge} --seed {SEED} --sizes 100:1 {flags} --json");
    let output = loadtest(&line).await;
    assert_eq!(output.code, 0, "{output:?}");
    output.json()
}

#[tokio::test]
async fn flash_crowd_requests_one_object_at_once() {
    let origin = RunningTestOrigin::plain().await;
    let flags = "--rate 20 --duration 1s --arrivals constant --objects 30 --zipf 5 \
                 --shape flash:at=500ms,requests=100";
    let report = report(&origin.url(), flags).await;
    assert_eq!(report["requests"]["due"], 120);
    assert_eq!(report["scenario"]["shape"], "flash:at=500ms,requests=100");
    let last = &origin.stats().await.paths["/o/100/load-1-29"];
    assert!((100..103).contains(&last.requests), "{last:?}");
}

#[tokio::test]
async fn steps_ramps_and_bursts_follow_their_rates() {
    let origin = RunningTestOrigin::plain().await;
    let flags = "--rate 1 --duration 2s --arrivals constant --shape";
    let steps = report(&origin.url(), &format!("{flags} steps:10,60")).await;
    assert_eq!(steps["requests"]["due"], 70);
    let first = steps["timeline"][0]["verified"].as_u64().unwrap();
    assert!((9..=11).contains(&first), "{}", steps["timeline"]);
    let ramp = report(&origin.url(), &format!("{flags} ramp:0..100")).await;
    assert_eq!(ramp["requests"]["due"], 100);
    let burst = "--rate 10 --duration 2s --arrivals constant --shape \
                 burst:every=1s,for=500ms,times=5";
    assert_eq!(report(&origin.url(), burst).await["requests"]["due"], 10 + 25 + 5);
}

#[tokio::test]
async fn closed_loop_is_paced_by_replies_and_noted_in_the_report() {
    let edge = FaultyEdge::start(EdgeBehaviour::Slow).await;
    let flags = "--closed 3 --duration 1s --objects 5";
    let report = report(&edge.url(), flags).await;
    let verified = report["requests"]["verified"].as_u64().unwrap();
    // Three clients, each of which waits for its answer.
    assert!((3..=3 * 1000 / SLOW_MS + 3).contains(&verified), "{verified}");
    assert_eq!(
        (&report["scenario"]["closed_clients"], edge.requests_received()),
        (&3.into(), verified)
    );
    assert!(report["latency"]["max_us"].as_u64().unwrap() >= SLOW_MS * 1000);
    let line = format!("run --edge {} --seed {SEED} --sizes 100:1 {flags}", edge.url());
    let output = loadtest(&line).await;
    assert!(output.out.contains("a closed loop of 3 clients: latency counts"), "{}", output.out);
}

#[tokio::test]
async fn closed_loop_pauses_after_failures() {
    let edge = FaultyEdge::start(EdgeBehaviour::Unavailable).await;
    let line = format!(
        "run --edge {} --seed {SEED} --sizes 100:1 --closed 2 --duration 1s --json",
        edge.url()
    );
    let output = loadtest(&line).await;
    assert_eq!(output.code, 2, "{output:?}");
    assert!((2..=24).contains(&edge.requests_received()), "{}", edge.requests_received());
}

#[tokio::test]
async fn scan_requests_all_objects_equally() {
    let origin = RunningTestOrigin::plain().await;
    let flags = "--rate 60 --arrivals constant --duration 1s --objects 20 --popularity scan";
    report(&origin.url(), flags).await;
    let counts: Vec<_> = origin.stats().await.paths.values().map(|path| path.requests).collect();
    assert_eq!(counts, [3; 20]);
}

#[tokio::test]
async fn trace_is_replayed_at_the_requested_speed() {
    let origin = RunningTestOrigin::plain().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("trace.csv");
    let lines = (0..40).map(|i| format!("{},{},{}\n", i % 4, 1000 + i % 4, i / 10 * 10));
    std::fs::write(&file, lines.collect::<String>()).unwrap();
    let flags = format!("--trace {} --trace-speed 30 --ranges 20", file.display());
    let report = report(&origin.url(), &flags).await;
    assert_eq!(
        (&report["requests"]["verified"], &report["scenario"]["objects"]),
        (&40.into(), &4.into())
    );
    let elapsed_ms = report["elapsed_ms"].as_u64().unwrap();
    assert!((1000..10_000).contains(&elapsed_ms), "30 seconds at 30 times the speed: {elapsed_ms}");
    assert_eq!(origin.stats().await.paths["/o/1003/load-1-3"].requests, 10);
    for (text, wanted) in
        [("a,5,1\nb,5,0\n", "line 2: \"0\" is not a valid time"), ("", "no request")]
    {
        std::fs::write(&file, text).unwrap();
        let output =
            loadtest(&format!("run --edge {} --trace {}", origin.url(), file.display())).await;
        assert!(output.code == 1 && output.err.contains(wanted), "{output:?}");
        assert!(output.err.contains("--trace /"), "{}", output.err);
    }
}

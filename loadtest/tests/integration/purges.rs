//! Tests for purges under load: real nodes serve no purged version, and a cache that does is
//! detected.

use serde_json::Value;

use crate::support::{EdgeBehaviour, FaultyEdge, RunningTestOrigin, SEED, loadtest, start_cluster};

const PURGED: &str = "
name = 'Purges'
about = 'objects change and are purged'
[cluster]
super_nodes = 3
nodes = 3
[load]
duration = '8s'
rate = 150
objects = 12
sizes = '4KiB:80,300KiB:20'
purge_every = '150ms'
ranges = 20
conditionals = 30
[thresholds]
max_stale = 0
# What is purged while it is being fetched leaves the origin again; a busy machine has more of that.
max_origin_ratio = 4
";

#[tokio::test]
async fn nodes_serve_nothing_that_was_purged_at_length() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("purges.toml");
    std::fs::write(&file, PURGED).unwrap();
    let output = loadtest(&format!("play {} --json", file.display())).await;
    assert_eq!(output.code, 0, "{output:?}");
    let purges = &output.json()["purges"];
    assert!(purges["acknowledged"].as_u64().unwrap() > 5, "{purges}");
    assert_eq!((&purges["failed"], &purges["stale"]), (&0.into(), &0.into()), "{purges}");
    assert!(purges["audited"].as_u64().unwrap() > 50, "{purges}");
    assert_eq!(purges["took"]["count"], purges["acknowledged"]);
}

/// The command line of a two-second run that sends its purges to `admin`.
fn command_line(edge: &str, origin: &str, admin: &str) -> String {
    format!(
        "run --edge {edge} --origin {origin} --admins {admin} --purge-every 100ms --seed {SEED} \
         --duration 2s --rate 100 --objects 4 --sizes 1000:1 --max-origin-ratio 100 --json"
    )
}

#[tokio::test]
async fn a_cache_that_is_never_purged_is_stale() {
    let origin = RunningTestOrigin::plain().await;
    let admin = FaultyEdge::start(EdgeBehaviour::Acknowledges).await;
    let edge = FaultyEdge::start(EdgeBehaviour::Unpurged).await;
    let line = command_line(&edge.url(), &origin.url(), &admin.url());
    let output = loadtest(&line).await;
    assert_eq!(output.code, 2, "{output:?}");
    let report = output.json();
    let purges = &report["purges"];
    assert!(purges["acknowledged"].as_u64().unwrap() > 10, "{purges}");
    assert_eq!(purges["stale"], purges["audited"], "every reply after a purge was old");
    assert!(purges["stale"].as_u64().unwrap() > 50, "{purges}");
    assert_eq!(report["requests"]["failed"], purges["stale"]);
    assert!(output.err.contains("missed  --max-stale: "), "{}", output.err);
    let examples = report["failure_examples"].to_string();
    assert!(examples.contains("version 0; the purge for version "), "{examples}");
    let allowing = format!("{line} --max-stale 1000 --max-failures 1000 --min-content 0");
    assert_eq!(loadtest(&allowing).await.code, 0);
}

#[tokio::test]
async fn the_origin_itself_is_never_stale_and_a_later_run_knows_its_versions() {
    let origin = RunningTestOrigin::plain().await;
    let admin = FaultyEdge::start(EdgeBehaviour::Acknowledges).await;
    let url = origin.url();
    let output = loadtest(&command_line(&url, &url, &admin.url())).await;
    assert_eq!(output.code, 0, "{output:?}");
    assert!(output.json()["purges"]["audited"].as_u64().unwrap() > 50);
    assert!(!origin.stats().await.versions.is_empty());
    let later = command_line(&url, &url, &admin.url()).replace("--purge-every 100ms", "");
    let output = loadtest(&later).await;
    assert_eq!((output.code, &output.json()["purges"]), (0, &Value::Null), "{output:?}");
}

#[tokio::test]
async fn unacknowledged_purges_leave_staleness_unmeasured() {
    let origin = RunningTestOrigin::plain().await;
    let closed_admin = FaultyEdge::start(EdgeBehaviour::Closed).await;
    let url = origin.url();
    let output = loadtest(&command_line(&url, &url, &closed_admin.url())).await;
    assert_eq!(output.code, 2, "{output:?}");
    let purges = &output.json()["purges"];
    assert_eq!((&purges["acknowledged"], &purges["audited"]), (&0.into(), &0.into()));
    assert!(purges["reasons"].to_string().contains(&closed_admin.url()), "{purges}");
    let unknown = "missed  --max-stale: could not be measured";
    assert!(output.err.contains(unknown), "{}", output.err);
}

#[tokio::test]
async fn purge_flags_are_validated() {
    for (line, wanted) in [
        ("--purge-every 1s --admins http://b:1", "--purge-every needs the origin"),
        ("--purge-every 1s --origin http://o:1", "add --admins URL,URL"),
        ("--purge-every 10ms", "between 100ms and 24h"),
        ("--token-file t", "--purge-every"),
        ("--purge-every 1s --origin http://o:1 --admins http://b:1 --share 1/2", "use --workers N"),
        ("--admins https://b:1 --admin-ca /nope.pem", "--admin-ca (or SHOAL_ADMIN_CA): /nope.pem"),
    ] {
        let output = loadtest(&format!("run --edge http://a:1 {line}")).await;
        assert!(output.code == 64 && output.err.contains(wanted), "{line}: {output:?}");
    }
}

#[tokio::test]
async fn workers_purge_the_objects_that_they_request_at_length() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = start_cluster(folder.path()).await;
    let admins: Vec<&str> = cluster.admins().collect();
    let line = format!(
        "run --edges-file {} --origin {} --admins {} --token-file {} --purge-every 150ms --workers 3 \
         --duration 8s --rate 150 --objects 12 --sizes 4KiB:80,300KiB:20 --ranges 20 \
         --conditionals 30 --max-origin-ratio 4 --json",
        cluster.edges_file.display(),
        cluster.origin(),
        admins.join(","),
        cluster.token_file.display()
    );
    let output = loadtest(&line).await;
    cluster.shut_down().await.unwrap();
    assert_eq!(output.code, 0, "{output:?}");
    let purges = &output.json()["purges"];
    assert!(purges["acknowledged"].as_u64().unwrap() > 1, "{purges}");
    assert_eq!((&purges["failed"], &purges["stale"]), (&0.into(), &0.into()), "{purges}");
    assert!(purges["audited"].as_u64().unwrap() > 20, "{purges}");
    assert_eq!(purges["took"]["count"], purges["acknowledged"]);
}

#[tokio::test]
async fn workers_detect_a_cache_that_is_never_purged() {
    let origin = RunningTestOrigin::plain().await;
    let admin = FaultyEdge::start(EdgeBehaviour::Acknowledges).await;
    let edge = FaultyEdge::start(EdgeBehaviour::Unpurged).await;
    let line = command_line(&edge.url(), &origin.url(), &admin.url());
    let output = loadtest(&format!("{line} --workers 3")).await;
    assert_eq!(output.code, 2, "{output:?}");
    let report = output.json();
    let purges = &report["purges"];
    assert!(purges["acknowledged"].as_u64().unwrap() > 10, "{purges}");
    assert_eq!(purges["stale"], purges["audited"], "every reply after a purge was old");
    assert!(purges["stale"].as_u64().unwrap() > 50, "{purges}");
    assert_eq!(report["requests"]["failed"], purges["stale"]);
    assert!(output.err.contains("missed  --max-stale: "), "{}", output.err);
}

#[tokio::test]
async fn workers_never_report_the_origin_as_stale_or_wrong() {
    let origin = RunningTestOrigin::plain().await;
    let admin = FaultyEdge::start(EdgeBehaviour::Acknowledges).await;
    let url = origin.url();
    let line = command_line(&url, &url, &admin.url()).replace("--rate 100", "--rate 600");
    let output = loadtest(&format!("{line} --workers 4 --conditionals 40")).await;
    assert_eq!(output.code, 0, "{output:?}");
    let report = output.json();
    assert_eq!(report["requests"]["failed"], 0);
    assert!(report["purges"]["audited"].as_u64().unwrap() > 100, "{}", report["purges"]);
}

#[tokio::test]
async fn unreadable_token_is_reported_before_workers_start() {
    let origin = RunningTestOrigin::plain().await;
    let admin = FaultyEdge::start(EdgeBehaviour::Acknowledges).await;
    let url = origin.url();
    let line = command_line(&url, &url, &admin.url());
    let output = loadtest(&format!("{line} --workers 2 --token-file /nope/token")).await;
    assert_eq!(output.code, 1, "{output:?}");
    assert!(output.err.starts_with("error: --token-file: /nope/token "), "{}", output.err);
}

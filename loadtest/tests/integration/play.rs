//! Tests that play scenarios on real clusters.

use serde_json::Value;
use shoal_load::{play::PlayCluster, scenario::play::BUILT_IN_SCENARIOS};

use crate::support::{loadtest, start_cluster};

const LOSSES: &str = "
name = 'Two losses'
about = 'the leader and a node die'
[cluster]
super_nodes = 3
nodes = 3
[load]
duration = '12s'
rate = 40
objects = 30
sizes = '4KiB:80,300KiB:20'
[thresholds]
max_failures = 0
max_wrong = 0
[[fault]]
at = '3s'
kind = 'kill'
member = 'leader'
[[fault]]
at = '6s'
kind = 'pause'
member = 'node-1'
[[fault]]
at = '8s'
kind = 'resume'
member = 'paused'
[[fault]]
at = '9s'
kind = 'kill'
member = 'node-2'
";

#[tokio::test]
async fn kills_and_pauses_are_marked_and_no_request_fails() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("losses.toml");
    let page = folder.path().join("report.html");
    std::fs::write(&file, LOSSES).unwrap();
    let output =
        loadtest(&format!("play {} --json --html {}", file.display(), page.display())).await;
    assert_eq!(output.code, 0, "{output:?}");
    let report = output.json();
    let marks: Vec<_> = report["marks"].as_array().unwrap().iter().collect();
    assert!(marks.iter().all(|mark| mark["done"] == Value::Bool(true)), "{marks:?}");
    let what: Vec<_> = marks.iter().map(|mark| mark["what"].as_str().unwrap()).collect();
    assert!(what[0].starts_with("killed super-") && what[0].ends_with("(it led)"), "{what:?}");
    assert_eq!(what[1..], ["paused node-1", "resumed node-1", "killed node-2"]);
    assert_eq!((&report["requests"]["failed"], &report["ok"]), (&0.into(), &true.into()));
    assert!(std::fs::read_to_string(page).unwrap().contains("killed node-2"));
}

#[tokio::test]
async fn invalid_scenario_is_rejected_before_anything_starts() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("wrong.toml");
    std::fs::write(&file, LOSSES.replace("node-2", "node-7")).unwrap();
    let output = loadtest(&format!("play {}", file.display())).await;
    assert_eq!(output.code, 64, "{output:?}");
    assert!(output.err.contains("node-0 to node-2"), "{}", output.err);
    let output = loadtest("play no-such-scenario").await;
    assert_eq!(output.code, 64, "{output:?}");
    assert!(output.err.contains("play --list"), "{}", output.err);
    let output = loadtest("play quick-look --set rate=-1").await;
    assert_eq!(output.code, 64, "{output:?}");
    assert!(output.err.contains("--rate"), "{}", output.err);
    let output = loadtest("play quick-look --shoal /nowhere/shoal").await;
    assert_eq!(output.code, 1, "{output:?}");
    let output = loadtest("play --list").await;
    assert!(output.code == 0 && output.out.contains("cdn-offload"), "{output:?}");
}

const MIXED_FAULTS: &str = "
name = 'Troubles'
about = 'one of each kind that needs no rights'
[cluster]
super_nodes = 3
nodes = 3
[load]
duration = '30s'
rate = 40
objects = 60
zipf = 1.2
sizes = '4KiB:1'
[thresholds]
max_failures = 0
max_wrong = 0
[[fault]]
at = '2s'
kind = 'slow-origin'
latency = '100ms'
for = '1s'
[[fault]]
at = '4s'
kind = 'pause'
member = 'node-2'
for = '2s'
[[fault]]
at = '7s'
kind = 'restart'
member = 'node-0'
[[fault]]
at = '8s'
kind = 'origin-errors'
share = 10
for = '500ms'
[[fault]]
at = '9s'
kind = 'restart'
member = 'leader'
[[fault]]
at = '26s'
kind = 'origin-down'
for = '500ms'
";

/// The marks of a report: description, whether the fault was injected, and its duration.
fn marks(report: &Value) -> Vec<(&str, bool, Option<u64>)> {
    let marks = report["marks"].as_array().unwrap().iter();
    let lasted = |mark: &Value| Some(mark["until_ms"].as_u64()? - mark["at_ms"].as_u64().unwrap());
    marks.map(|mark| (mark["what"].as_str().unwrap(), mark["done"] == true, lasted(mark))).collect()
}

#[tokio::test]
async fn restarts_and_origin_faults_cause_no_failed_request_at_length() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("troubles.toml");
    std::fs::write(&file, MIXED_FAULTS).unwrap();
    let output = loadtest(&format!("play {} --json", file.display())).await;
    let report = output.json();
    let marks = marks(&report);
    assert!(marks.iter().all(|(_, done, _)| *done), "{marks:?}");
    let what: Vec<_> = marks.iter().map(|(what, ..)| *what).collect();
    assert_eq!(what[..2], ["made the origin slower by 100 ms", "paused node-2"], "{what:?}");
    assert_eq!(what[2], "restarted node-0");
    assert!(what.contains(&"made the origin answer 10 % with 503"), "{what:?}");
    let led = what.iter().find(|what| what.ends_with("(it led)")).unwrap();
    assert!(led.starts_with("restarted super-"), "{what:?}");
    assert_eq!(what.last(), Some(&"took the origin down"));
    assert!(marks.iter().all(|(_, _, lasted)| lasted.is_some_and(|ms| ms > 400)), "{marks:?}");
    assert_eq!(report["requests"]["failed"], 0, "{}", report["failure_examples"]);
    assert_eq!((output.code, &report["played"]["name"]), (0, &"Troubles".into()));
}

const PARTITION_AND_FULL_DISK: &str = "
name = 'Cut and full'
about = 'the leader is cut off, and a disk fills up'
[cluster]
super_nodes = 3
nodes = 2
[load]
duration = '30s'
rate = 30
objects = 60
sizes = '4KiB:1'
[thresholds]
max_failures = 0
max_wrong = 0
max_origin_ratio = 2.0
[[fault]]
at = '3s'
kind = 'partition'
member = 'leader'
for = '6s'
[[fault]]
at = '14s'
kind = 'full-disk'
member = 'super-2'
disk = '32MiB'
for = '4s'
";

#[tokio::test]
async fn partition_and_full_disk_are_injected_when_run_as_root_at_length() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("cut.toml");
    std::fs::write(&file, PARTITION_AND_FULL_DISK).unwrap();
    let output = loadtest(&format!("play {} --json", file.display())).await;
    if !rustix::process::geteuid().is_root() {
        assert_eq!(output.code, 1, "{output:?}");
        assert!(output.err.contains("run as root"), "{}", output.err);
        return crate::skip::skip("needs root for network namespaces and mounts");
    }
    let report = output.json();
    let marks = marks(&report);
    assert!(marks.len() == 2 && marks.iter().all(|(_, done, _)| *done), "{marks:?}");
    let (cut, _, lasted) = marks[0];
    assert!(cut.starts_with("cut super-") && cut.ends_with("(it led) off from all others"));
    assert!(lasted.is_some_and(|ms| (5_500..9_000).contains(&ms)), "{marks:?}");
    assert!(marks[1].0.starts_with("filled the disk of super-2"), "{marks:?}");
    assert_eq!(report["requests"]["failed"], 0, "{}", report["failure_examples"]);
    assert_eq!(output.code, 0, "{}", output.err);
    let left = std::fs::read_dir("/run/netns").map_or(0, |spaces| {
        let ours = |name: String| name.starts_with("shoalswarm") && !owner_is_running(&name);
        spaces.flatten().filter(|it| ours(it.file_name().to_string_lossy().into_owned())).count()
    });
    assert_eq!(left, 0, "no namespace of an exited process is left");
}

/// Whether the process that created a namespace is still running, in which case it belongs to
/// another test.
fn owner_is_running(name: &str) -> bool {
    let pid = name.trim_start_matches("shoalswarm").split('-').next().unwrap();
    std::path::Path::new("/proc").join(pid).exists()
}

#[tokio::test]
async fn lost_quorum_fails_no_request_and_spares_the_origin_at_length() {
    let output = loadtest("play lost-quorum --json").await;
    let report = output.json();
    let killed = ["killed super-0", "killed super-1", "killed super-2"];
    assert_eq!(marks(&report), killed.map(|what| (what, true, None)));
    assert_eq!(report["requests"]["failed"], 0, "{}", report["failure_examples"]);
    let origin = &report["origin"];
    let misses = report["received"]["objects_touched"].as_f64().unwrap();
    assert!(origin["requests"].as_f64().unwrap() <= 1.2 * misses, "{misses} misses: {origin}");
    assert_eq!(origin["shed"], 0, "{origin}");
    assert_eq!(output.code, 0, "{}", output.err);
}

const STORM: &str = "
name = 'Small storm'
about = 'purges, and what only a cluster of its own would suffer'
[cluster]
super_nodes = 3
nodes = 4
[load]
duration = '6s'
rate = 100
objects = 12
sizes = '4KiB:1'
prefix = 'storm'
purge_every = '150ms'
[thresholds]
max_stale = 0
max_origin_ratio = 4
[[fault]]
at = '2s'
kind = 'kill'
member = 'node-1'
[[fault]]
at = '5s'
kind = 'origin-down'
for = '500ms'
";

/// The `--edge` and `--origin` flags of `play` for a running cluster.
fn address_flags(cluster: &PlayCluster) -> String {
    let edges = std::fs::read_to_string(&cluster.edges_file).unwrap();
    let edges: String = edges.lines().map(|edge| format!("--edge {edge} ")).collect();
    format!("{edges}--origin {}", cluster.origin())
}

/// The `--admin` and `--token-file` flags that purges need.
fn admin_flags(cluster: &PlayCluster) -> String {
    let admins: String = cluster.admins().map(|admin| format!("--admin {admin} ")).collect();
    format!("{admins}--token-file {}", cluster.token_file.display())
}

#[tokio::test]
async fn quick_look_load_passes_on_a_small_cluster() {
    play_loads(|name| name == "quick-look").await;
}

/// Runs only the loads. The scenarios' faults take a minute or more each, and every kind of fault
/// has its own test here.
#[tokio::test]
async fn all_built_in_loads_pass_on_a_small_cluster_at_length() {
    play_loads(|_| true).await;
}

/// Plays the load of each chosen built-in scenario for two seconds.
async fn play_loads(is_chosen: impl Fn(&str) -> bool) {
    let folder = tempfile::tempdir().unwrap();
    let cluster = start_cluster(folder.path()).await;
    let mut played = Vec::new();
    for (name, text) in BUILT_IN_SCENARIOS.iter().filter(|(name, _)| is_chosen(name)) {
        let mut line = format!("play {name} {} --json --set duration=2s", address_flags(&cluster));
        if text.contains("purge_every") {
            line += &format!(" {}", admin_flags(&cluster));
        }
        if text.contains("min_offload") {
            // The scenario's offload threshold assumes a run of a minute.
            line += " --set min_offload=0";
        }
        played.push((name, loadtest(&line).await));
    }
    cluster.shut_down().await.unwrap();
    assert!(!played.is_empty(), "no scenario was chosen");
    for (name, output) in played {
        assert_eq!(output.code, 0, "{name}: {output:?}");
        assert!(output.json()["requests"]["verified"].as_u64().unwrap() > 0, "{name}: {output:?}");
    }
}

#[tokio::test]
async fn running_cluster_gets_purges_but_no_faults() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("storm.toml");
    let page = folder.path().join("report.html");
    std::fs::write(&file, STORM).unwrap();
    let cluster = start_cluster(folder.path()).await;
    let line = format!(
        "play {} {} {} --set duration=5s --json --html {}",
        file.display(),
        address_flags(&cluster),
        admin_flags(&cluster),
        page.display()
    );
    let output = loadtest(&line).await;
    cluster.shut_down().await.unwrap();
    assert_eq!(output.code, 0, "{output:?}");
    let report = output.json();
    let purges = &report["purges"];
    assert!(purges["acknowledged"].as_u64().unwrap() > 0, "{purges}");
    assert_eq!((&purges["failed"], &purges["stale"]), (&0.into(), &0.into()), "{purges}");
    assert!(purges["audited"].as_u64().unwrap() > 0, "{purges}");
    let left_out = ["kill node-1 at 2s", "origin-down at 5s for 500ms"];
    assert_eq!(report["played"]["left_out"], serde_json::json!(left_out));
    assert_eq!(
        (&report["marks"], &report["requests"]["failed"]),
        (&Value::Array(vec![]), &0.into())
    );
    assert!(
        output
            .err
            .contains("skipped, because faults are only injected into a cluster that play starts")
    );
    let page = std::fs::read_to_string(page).unwrap();
    for fault in left_out {
        assert!(output.err.contains(&format!("\n  {fault}\n")) && page.contains(fault), "{fault}");
    }
}

#[tokio::test]
async fn missing_flags_for_a_running_cluster_are_reported_with_a_remedy() {
    let cluster_flags = "--edge http://127.0.0.1:1 --origin http://127.0.0.1:2";
    for (line, code, wanted) in [
        (format!("purge-storm {cluster_flags}"), 64, "Purge storm: its purge_every needs"),
        (
            format!("purge-storm {cluster_flags}"),
            64,
            "add --admin URL, and --token-file FILE or SHOAL_TOKEN",
        ),
        (
            format!("quick-look {cluster_flags} --admin http://127.0.0.1:3 --token-file t"),
            64,
            "--token-file t: Quick look makes no purges",
        ),
        (format!("purge-storm {cluster_flags} --token-file t"), 64, "--admin <URL>"),
        ("purge-storm --admin http://127.0.0.1:3".to_owned(), 64, "--edge <URL>"),
        (
            format!("purge-storm {cluster_flags} --admin ftp://b:1"),
            64,
            "does not start with http://",
        ),
        (format!("purge-storm {cluster_flags} --admin http://b:1,b"), 64, "'--admin <URL>'"),
    ] {
        let output = loadtest(&format!("play {line}")).await;
        assert!(output.code == code && output.err.contains(wanted), "{line}: {output:?}");
    }
    let help = loadtest("play --help").await.out;
    assert!(help.contains("--admin <URL>") && help.contains("--token-file <FILE>"), "{help}");
    assert!(help.lines().all(|text| text.chars().count() <= 130), "{help}");
}

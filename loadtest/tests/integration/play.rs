//! Scenarios on real clusters.

use serde_json::Value;
use shoal_loadtest::{play::Stage, scenario::play::SHIPPED};

use crate::support::{cluster, loadtest};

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
async fn what_breaks_is_marked_and_nobody_notices() {
    let folder = tempfile::tempdir().unwrap();
    let (file, page) = (folder.path().join("losses.toml"), folder.path().join("report.html"));
    std::fs::write(&file, LOSSES).unwrap();
    let said = loadtest(&format!("play {} --json --html {}", file.display(), page.display())).await;
    assert_eq!(said.code, 0, "{said:?}");
    let report = said.json();
    let marks: Vec<_> = report["marks"].as_array().unwrap().iter().collect();
    assert!(marks.iter().all(|mark| mark["done"] == Value::Bool(true)), "{marks:?}");
    let what: Vec<_> = marks.iter().map(|mark| mark["what"].as_str().unwrap()).collect();
    assert!(what[0].starts_with("killed super-") && what[0].ends_with("(it led)"), "{what:?}");
    assert_eq!(what[1..], ["paused node-1", "resumed node-1", "killed node-2"]);
    assert_eq!((&report["requests"]["failed"], &report["ok"]), (&0.into(), &true.into()));
    assert!(std::fs::read_to_string(page).unwrap().contains("killed node-2"));
}

#[tokio::test]
async fn what_cannot_be_played_is_said_before_anything_starts() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("wrong.toml");
    std::fs::write(&file, LOSSES.replace("node-2", "node-7")).unwrap();
    let said = loadtest(&format!("play {}", file.display())).await;
    assert_eq!(said.code, 64, "{said:?}");
    assert!(said.err.contains("node-0 to node-2"), "{}", said.err);
    let said = loadtest("play no-such-scenario").await;
    assert_eq!(said.code, 64, "{said:?}");
    assert!(said.err.contains("play --list"), "{}", said.err);
    let said = loadtest("play quick-look --set rate=-1").await;
    assert_eq!(said.code, 64, "{said:?}");
    assert!(said.err.contains("--rate"), "{}", said.err);
    let said = loadtest("play quick-look --shoal /nowhere/shoal").await;
    assert_eq!(said.code, 1, "{said:?}");
    let said = loadtest("play --list").await;
    assert!(said.code == 0 && said.out.contains("cdn-offload"), "{said:?}");
}

const TROUBLES: &str = "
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

/// The marks of a report: what, whether it was done, and how long it lasted.
fn marks(report: &Value) -> Vec<(&str, bool, Option<u64>)> {
    let marks = report["marks"].as_array().unwrap().iter();
    let lasted = |mark: &Value| Some(mark["until_ms"].as_u64()? - mark["at_ms"].as_u64().unwrap());
    marks.map(|mark| (mark["what"].as_str().unwrap(), mark["done"] == true, lasted(mark))).collect()
}

#[tokio::test]
async fn members_are_restarted_and_the_origin_falls_ill() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("troubles.toml");
    std::fs::write(&file, TROUBLES).unwrap();
    let said = loadtest(&format!("play {} --json", file.display())).await;
    let report = said.json();
    let marks = marks(&report);
    assert!(marks.iter().all(|(_, done, _)| *done), "{marks:?}");
    let what: Vec<_> = marks.iter().map(|(what, ..)| *what).collect();
    assert_eq!(what[..2], ["made the origin slower by 100 ms", "paused node-2"], "{what:?}");
    assert_eq!(what[2], "restarted node-0");
    assert!(what.contains(&"had the origin answer 10 % with 503"), "{what:?}");
    let led = what.iter().find(|what| what.ends_with("(it led)")).unwrap();
    assert!(led.starts_with("restarted super-"), "{what:?}");
    assert_eq!(what.last(), Some(&"took the origin down"));
    assert!(marks.iter().all(|(_, _, lasted)| lasted.is_some_and(|ms| ms > 400)), "{marks:?}");
    assert_eq!(report["requests"]["failed"], 0, "{}", report["failure_examples"]);
    assert_eq!((said.code, &report["played"]["name"]), (0, &"Troubles".into()));
}

const CUT: &str = "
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
async fn lines_are_cut_and_disks_fill_up_where_that_is_allowed() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("cut.toml");
    std::fs::write(&file, CUT).unwrap();
    let said = loadtest(&format!("play {} --json", file.display())).await;
    if !rustix::process::geteuid().is_root() {
        assert_eq!(said.code, 1, "{said:?}");
        assert!(said.err.contains("run this as root"), "{}", said.err);
        return crate::skip::skip("needs root for network namespaces and mounts");
    }
    let report = said.json();
    let marks = marks(&report);
    assert!(marks.len() == 2 && marks.iter().all(|(_, done, _)| *done), "{marks:?}");
    let (cut, _, lasted) = marks[0];
    assert!(cut.starts_with("cut super-") && cut.ends_with("(it led) off from all others"));
    assert!(lasted.is_some_and(|ms| (5_500..9_000).contains(&ms)), "{marks:?}");
    assert!(marks[1].0.starts_with("filled the disk of super-2"), "{marks:?}");
    assert_eq!(report["requests"]["failed"], 0, "{}", report["failure_examples"]);
    assert_eq!(said.code, 0, "{}", said.err);
    let left = std::fs::read_dir("/run/netns").map_or(0, |spaces| {
        let ours = |name: String| name.starts_with("shoalswarm") && !runs(&name);
        spaces.flatten().filter(|it| ours(it.file_name().to_string_lossy().into_owned())).count()
    });
    assert_eq!(left, 0, "no namespace of a process that runs no more is left");
}

/// Whether the process that made a namespace still runs: it then belongs to another test.
fn runs(name: &str) -> bool {
    let pid = name.trim_start_matches("shoalswarm").split('-').next().unwrap();
    std::path::Path::new("/proc").join(pid).exists()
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

/// A cluster's places as flags of `play`.
fn places(stage: &Stage) -> String {
    let edges = std::fs::read_to_string(&stage.edges_file).unwrap();
    let edges: String = edges.lines().map(|edge| format!("--edge {edge} ")).collect();
    format!("{edges}--origin {}", stage.origin())
}

/// And what purges need of it.
fn control(stage: &Stage) -> String {
    let admins: String = stage.admins().map(|admin| format!("--admin {admin} ")).collect();
    format!("{admins}--token-file {}", stage.token_file.display())
}

#[tokio::test]
async fn the_load_of_the_quick_look_passes_on_a_small_cluster() {
    play_loads(|name| name == "quick-look").await;
}

/// Their faults, of which each kind is tested here, want a minute or more each.
#[tokio::test]
async fn the_load_of_all_that_come_along_passes_on_a_small_cluster_at_length() {
    play_loads(|_| true).await;
}

/// Plays the load of each chosen shipped scenario for two seconds.
async fn play_loads(is_chosen: impl Fn(&str) -> bool) {
    let folder = tempfile::tempdir().unwrap();
    let stage = cluster(folder.path()).await;
    let mut played = Vec::new();
    for (name, text) in SHIPPED.iter().filter(|(name, _)| is_chosen(name)) {
        let mut line = format!("play {name} {} --json --set duration=2s", places(&stage));
        if text.contains("purge_every") {
            line += &format!(" {}", control(&stage));
        }
        if text.contains("min_offload") {
            // That is what a minute saves.
            line += " --set min_offload=0";
        }
        played.push((name, loadtest(&line).await));
    }
    stage.end().await.unwrap();
    assert!(!played.is_empty(), "no scenario was chosen");
    for (name, said) in played {
        assert_eq!(said.code, 0, "{name}: {said:?}");
        assert!(said.json()["requests"]["verified"].as_u64().unwrap() > 0, "{name}: {said:?}");
    }
}

#[tokio::test]
async fn purges_are_made_in_a_cluster_that_is_there_and_nothing_is_broken() {
    let folder = tempfile::tempdir().unwrap();
    let (file, page) = (folder.path().join("storm.toml"), folder.path().join("report.html"));
    std::fs::write(&file, STORM).unwrap();
    let stage = cluster(folder.path()).await;
    let line = format!(
        "play {} {} {} --set duration=5s --json --html {}",
        file.display(),
        places(&stage),
        control(&stage),
        page.display()
    );
    let said = loadtest(&line).await;
    stage.end().await.unwrap();
    assert_eq!(said.code, 0, "{said:?}");
    let report = said.json();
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
    assert!(said.err.contains("not done, for this can be done only to a cluster that play starts"));
    let page = std::fs::read_to_string(page).unwrap();
    for fault in left_out {
        assert!(said.err.contains(&format!("\n  {fault}\n")) && page.contains(fault), "{fault}");
    }
}

#[tokio::test]
async fn what_a_cluster_that_is_there_needs_is_said_with_the_remedy() {
    let there = "--edge http://127.0.0.1:1 --origin http://127.0.0.1:2";
    for (line, code, wanted) in [
        (format!("purge-storm {there}"), 64, "Purge storm: its purge_every needs"),
        (
            format!("purge-storm {there}"),
            64,
            "add --admin URL, and --token-file FILE or SHOAL_TOKEN",
        ),
        (
            format!("quick-look {there} --admin http://127.0.0.1:3 --token-file t"),
            64,
            "--token-file t: Quick look makes no purges",
        ),
        (format!("purge-storm {there} --token-file t"), 64, "--admin <URL>"),
        ("purge-storm --admin http://127.0.0.1:3".to_owned(), 64, "--edge <URL>"),
        (format!("purge-storm {there} --admin ftp://b:1"), 64, "does not start with http://"),
        (format!("purge-storm {there} --admin http://b:1,b"), 64, "'--admin <URL>'"),
    ] {
        let said = loadtest(&format!("play {line}")).await;
        assert!(said.code == code && said.err.contains(wanted), "{line}: {said:?}");
    }
    let help = loadtest("play --help").await.out;
    assert!(help.contains("--admin <URL>") && help.contains("--token-file <FILE>"), "{help}");
    assert!(help.lines().all(|text| text.chars().count() <= 130), "{help}");
}

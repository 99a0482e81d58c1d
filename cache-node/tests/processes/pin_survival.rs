//! A ready pin is served after restarts, absences, floods of writes, damage, and the loss of the
//! super-nodes.

use std::fs;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use shoal_proto::limits::FENCES_MAX;

use crate::common::{
    AfterReply, Cluster, ClusterSetup, Process, ScriptedOrigin, generate_bytes, run, shoal, turn,
    until, wide_turn,
};

const DEADLINE: Duration = Duration::from_secs(60);
const LARGE: &str = "/large";
const LARGE_BYTES: usize = 3_000_000;
/// The connections that send a flood of writes.
const WRITERS: usize = 64;

/// A cluster whose origin can fail. Responses are stale at once, so only pins outlast a failure.
struct PinnedSite {
    cluster: Cluster,
    is_failing: Arc<AtomicBool>,
    _origin: ScriptedOrigin,
    _folder: tempfile::TempDir,
}

fn body_for(target: &str) -> Vec<u8> {
    match target {
        LARGE => generate_bytes(1, LARGE_BYTES),
        "/list.m3u8" => "#EXTM3U\n#EXTINF:1,\na.ts\n#EXTINF:1,\nb.ts\n#EXT-X-ENDLIST\n".into(),
        _ => target.into(),
    }
}

impl PinnedSite {
    fn start(super_nodes: usize, nodes: usize) -> Self {
        let is_failing = Arc::new(AtomicBool::new(false));
        let fails = Arc::clone(&is_failing);
        let origin = ScriptedOrigin::start(move |request, out| {
            let (status, body) = if fails.load(Ordering::Relaxed) {
                (503, Vec::new())
            } else {
                (200, body_for(&request.target))
            };
            let lines = "ETag: \"1\"\r\nCache-Control: public, max-age=1, stale-if-error=0";
            let head =
                format!("HTTP/1.1 {status} X\r\n{lines}\r\nContent-Length: {}\r\n\r\n", body.len());
            out.write_all(&[head.as_bytes(), &body].concat()).map(|()| AfterReply::Keep)
        });
        let folder = tempfile::tempdir().unwrap();
        let cluster =
            ClusterSetup::new(folder.path(), origin.url()).members(super_nodes, nodes).start();
        Self { cluster, is_failing, _origin: origin, _folder: folder }
    }

    /// Two nodes, of which only `node-1` keeps pins. Returns the process of `node-0`.
    fn start_with_one_keeper() -> (Self, Process) {
        let site = Self::start(1, 2);
        let other = site.cluster.restart_with("node-0", "store", "pin_percent = 0");
        (site, other)
    }

    fn url(&self, target: &str) -> String {
        format!("{}{target}", self.cluster.edge_url(0))
    }

    fn command(&self, node: &str, arguments: &[&str]) -> Value {
        let finished = self.cluster.control(node, &[arguments, &["--json"]].concat());
        assert_eq!(finished.code, Some(0), "{}{}", finished.output, finished.errors);
        serde_json::from_str(&finished.output).unwrap()
    }

    /// Pins a target through `node-1`, with its last segment as the id.
    fn pin(&self, target: &str, copies: &str) -> Value {
        let id = target.rsplit('/').next().unwrap();
        self.command("node-1", &["pin", &self.url(target), "--id", id, "--copies", copies])
    }

    fn fail_origin(&self) {
        self.is_failing.store(true, Ordering::Relaxed);
    }

    fn is_served(&self, node: usize, target: &str) -> bool {
        self.cluster.edge(node).get(target).is_ok_and(|reply| reply.body == body_for(target))
    }

    /// Waits until a node lists exactly these ids and states.
    fn wait_for_pins(&self, node: &str, expected: &[&str]) {
        until(&format!("{node} lists {expected:?}"), DEADLINE, || {
            let listed = self.cluster.control(node, &["pins", "--json"]).output;
            let list: Value = serde_json::from_str(&listed).ok()?;
            let describe = |pin: &Value| format!("{} {}", pin["id"], pin["state"]).replace('"', "");
            let pins: Vec<_> = list["pins"].as_array()?.iter().map(describe).collect();
            (pins == expected).then_some(())
        });
    }

    /// Waits until a node's file of pins has at least this many pins of one object.
    fn wait_until_saved(&self, node: &str, pins: usize) {
        let file = self.cluster.member_data(node).join("pins");
        until(&format!("{node} has saved {pins} pins"), DEADLINE, || {
            let saved = shoal_tier::pins::saved::count_pins(&fs::read(&file).ok()?)?;
            (saved == pins).then_some(())
        });
    }

    /// Replaces the only super-node by one with an empty index.
    fn replace_tier(&self) -> Process {
        self.cluster.kill("super-0");
        fs::remove_dir_all(self.cluster.member_data("super-0")).unwrap();
        self.cluster.add_config_line("super-0", "cluster", "replace_lost_tier = true");
        self.cluster.revive("super-0")
    }

    /// The files in which a node stores the large body.
    fn list_bodies(&self, node: &str) -> Vec<std::path::PathBuf> {
        let folders = fs::read_dir(self.cluster.member_data(node).join("store/bodies")).unwrap();
        let files = folders.flat_map(|folder| fs::read_dir(folder.unwrap().path()).unwrap());
        files.map(|file| file.unwrap().path()).collect()
    }
}

fn damage(file: &Path, offset: u64) {
    fs::OpenOptions::new().write(true).open(file).unwrap().write_all_at(b"damage", offset).unwrap();
}

#[test]
fn nodes_that_start_without_a_super_node_serve_pins() {
    let _turn = turn();
    let (site, other) = PinnedSite::start_with_one_keeper();
    site.pin(LARGE, "1");
    site.fail_origin();
    site.wait_until_saved("node-0", 1);
    site.wait_until_saved("node-1", 1);
    site.cluster.kill("super-0");
    site.cluster.kill("node-1");
    drop(other);
    let _nodes = [site.cluster.launch("node-0"), site.cluster.revive("node-1")];
    site.cluster.until_ready("node-0");
    assert!(site.is_served(1, LARGE), "from the node's own store");
    assert!(site.is_served(0, LARGE), "from a node whose address was saved");
}

#[test]
fn a_flood_of_writes_removes_only_the_purged_pins_of_an_absent_node() {
    let _turn = wide_turn();
    let (site, other) = PinnedSite::start_with_one_keeper();
    for target in ["/a/kept", "/b/by-prefix", "/c/by-write"] {
        site.pin(target, "1");
    }
    site.cluster.stop_member("node-1");
    let purged = site.command("node-0", &["purge", "--prefix", &site.url("/b/")]);
    let named = json!([{ "id": "by-prefix", "name": site.url("/b/by-prefix") }]);
    assert_eq!(purged["purges"][0]["pins"], named);
    site.cluster.edge(0).request("POST", "/c/by-write", &[]).unwrap();
    std::thread::scope(|scope| {
        for first in 0..WRITERS {
            let mut client = site.cluster.edge(0);
            scope.spawn(move || {
                // Each write makes two fences.
                for number in (first..FENCES_MAX / 2 + 100).step_by(WRITERS) {
                    client.request("POST", &format!("/cart/{number}"), &[]).unwrap();
                }
            });
        }
    });
    site.fail_origin();
    drop(other);
    let keeper = site.cluster.revive("node-1");
    let _other = site.cluster.revive("node-0");
    let check = || {
        for node in [1, 0] {
            let served =
                ["/a/kept", "/b/by-prefix", "/c/by-write"].map(|it| site.is_served(node, it));
            assert_eq!(served, [true, false, false], "node-{node}");
        }
    };
    check();
    until("the keeper has applied the purges", DEADLINE, || {
        keeper.log().contains("removed purged objects").then_some(())
    });
    check();
    site.wait_for_pins("node-1", &["kept ready", "by-prefix purged", "by-write purged"]);
}

#[test]
fn different_damaged_chunks_of_all_copies_are_mended() {
    let _turn = turn();
    let site = PinnedSite::start(1, 2);
    site.pin(LARGE, "2");
    site.fail_origin();
    let mut files = Vec::new();
    for (node, offset) in [("node-0", 100_000), ("node-1", 2_900_000)] {
        site.cluster.stop_member(node);
        site.list_bodies(node).iter().for_each(|file| damage(file, offset));
        files.push(site.list_bodies(node));
    }
    let _nodes = [site.cluster.revive("node-0"), site.cluster.revive("node-1")];
    until("each node has an intact copy, without a request", DEADLINE, || {
        let is_intact =
            |file: &std::path::PathBuf| fs::read(file).is_ok_and(|it| it == body_for(LARGE));
        files.iter().all(|files| files.iter().any(is_intact)).then_some(())
    });
    site.wait_for_pins("node-0", &["large ready"]);
    assert!(site.is_served(0, LARGE) && site.is_served(1, LARGE));
}

#[test]
fn responses_continue_past_damage_that_they_find() {
    // The pin answers only once the ordinary copy has expired.
    assert_served_despite_damage(Duration::from_millis(1_100));
}

#[test]
fn responses_from_a_fresh_ordinary_copy_continue_past_damage() {
    assert_served_despite_damage(Duration::ZERO);
}

fn assert_served_despite_damage(pause: Duration) {
    let _turn = turn();
    let site = PinnedSite::start(1, 3);
    let _other = site.cluster.restart_with("node-0", "store", "pin_percent = 0");
    site.pin(LARGE, "2");
    site.fail_origin();
    std::thread::sleep(pause);
    // A restart empties the memory cache. The verification that follows it takes milliseconds.
    let keepers = ["node-1", "node-2"];
    let _keepers = keepers.map(|node| site.cluster.restart_with(node, "store", "pin_percent = 50"));
    site.wait_for_pins("node-0", &["large ready"]);
    for (node, offset) in [("node-1", 100_000), ("node-2", 1_500_000), ("node-1", 2_900_000)] {
        site.list_bodies(node).iter().for_each(|file| damage(file, offset));
    }
    assert!(site.is_served(1, LARGE), "by a keeper");
    assert!(site.is_served(0, LARGE), "by a node without a copy");
}

#[test]
fn a_chunk_that_is_damaged_in_every_copy_is_fetched_from_the_origin() {
    let _turn = turn();
    let site = PinnedSite::start(1, 2);
    site.pin(LARGE, "2");
    site.fail_origin();
    for node in ["node-0", "node-1"] {
        site.cluster.stop_member(node);
        site.list_bodies(node).iter().for_each(|file| damage(file, 100_000));
    }
    let _nodes = [site.cluster.revive("node-0"), site.cluster.revive("node-1")];
    site.wait_for_pins("node-0", &["large lost"]);
    site.is_failing.store(false, Ordering::Relaxed);
    site.wait_for_pins("node-0", &["large ready"]);
    site.fail_origin();
    assert!(site.is_served(0, LARGE) && site.is_served(1, LARGE));
}

#[test]
fn copies_are_changed_while_the_origin_fails() {
    let _turn = turn();
    let site = PinnedSite::start(1, 3);
    site.pin(LARGE, "1");
    site.fail_origin();
    // The ordinary copy must be stale, or a new pin could be built from it.
    std::thread::sleep(Duration::from_millis(1_100));
    let raised = site.pin(LARGE, "3");
    assert_eq!((&raised["state"], &raised["copies_present"]), (&json!("ready"), &json!(3)));
    site.cluster.kill("node-0");
    site.cluster.kill("node-1");
    assert!(site.is_served(2, LARGE));
}

#[test]
fn nodes_restore_their_pins_to_a_new_tier_but_none_that_were_removed() {
    let _turn = turn();
    let site = PinnedSite::start(1, 2);
    for target in ["/kept", "/purged", "/removed"] {
        site.pin(target, "2");
    }
    site.wait_until_saved("node-1", 3);
    site.cluster.stop_member("node-1");
    site.command("node-0", &["purge", &site.url("/purged")]);
    site.command("node-0", &["unpin", "removed"]);
    site.wait_until_saved("node-0", 2);
    site.fail_origin();
    let _tier = site.replace_tier();
    site.wait_for_pins("node-0", &["kept degraded", "purged purged"]);
    assert!(site.is_served(0, "/kept"));

    let _late = site.cluster.revive("node-1");
    site.wait_for_pins("node-1", &["kept ready", "purged purged"]);
    for node in [0, 1] {
        let served = ["/kept", "/purged", "/removed"].map(|target| site.is_served(node, target));
        assert_eq!(served, [true, false, false], "node-{node}");
    }
}

#[test]
fn the_saved_file_restores_pins_to_a_cluster_without_any_data() {
    let _turn = turn();
    let site = PinnedSite::start(1, 2);
    site.pin(LARGE, "2");
    site.wait_until_saved("node-0", 1);
    let members = ["super-0", "node-0", "node-1"];
    let file = site.cluster.member_data("node-0").join("pins");
    let backup = fs::read(&file).unwrap();
    for member in members {
        site.cluster.kill(member);
        fs::remove_dir_all(site.cluster.member_data(member)).unwrap();
    }
    fs::create_dir(site.cluster.member_data("node-0")).unwrap();
    fs::write(&file, backup).unwrap();
    let _members = members.map(|member| site.cluster.revive(member));
    until("both nodes have fetched the content", DEADLINE, || {
        let has_body = |node| {
            site.list_bodies(node)
                .iter()
                .any(|it| fs::read(it).is_ok_and(|it| it == body_for(LARGE)))
        };
        (has_body("node-0") && has_body("node-1")).then_some(())
    });
    site.wait_for_pins("node-1", &["large ready"]);
    site.fail_origin();
    until("the pin is served", DEADLINE, || site.is_served(1, LARGE).then_some(()));
}

#[test]
fn recovery_keeps_a_pin_that_the_survivor_has_missed() {
    let _turn = wide_turn();
    let site = PinnedSite::start(3, 2);
    site.pin("/early", "2");
    site.cluster.kill("super-2");
    until("the other super-nodes commit", DEADLINE, || {
        let arguments = ["pin", &site.url("/late"), "--id", "late"];
        (site.cluster.control("node-1", &arguments).code == Some(0)).then_some(())
    });
    site.fail_origin();
    site.wait_until_saved("node-0", 2);
    site.cluster.kill("super-0");
    site.cluster.kill("super-1");
    let recover = |flags: &[&str]| -> Value {
        let mut command = shoal(&["recover", "--json", "--data-dir"]);
        let finished = run(command.arg(site.cluster.member_data("super-2")).args(flags));
        serde_json::from_str(&finished.output).expect(&finished.errors)
    };
    recover(&["--confirm", recover(&[])["token"].as_str().unwrap()]);
    let _survivor = site.cluster.revive("super-2");
    site.wait_for_pins("node-0", &["early ready", "late ready"]);
    until("both nodes serve the pin", DEADLINE, || {
        (site.is_served(0, "/late") && site.is_served(1, "/late")).then_some(())
    });
}

#[test]
fn a_node_without_a_super_node_learns_of_a_purge_from_its_peer() {
    let _turn = turn();
    let site = PinnedSite::start(1, 2);
    for target in ["/kept", "/purged"] {
        site.pin(target, "2");
    }
    site.wait_until_saved("node-1", 2);
    site.cluster.stop_member("node-1");
    site.command("node-0", &["purge", &site.url("/purged")]);
    site.fail_origin();
    site.cluster.kill("super-0");
    let _late = site.cluster.revive("node-1");
    until("only the other pin is served", DEADLINE, || {
        (site.is_served(1, "/kept") && !site.is_served(1, "/purged")).then_some(())
    });
}

#[test]
fn a_purge_by_a_new_tier_leaves_the_rest_of_a_restored_pin() {
    let _turn = turn();
    let site = PinnedSite::start(1, 2);
    let name = format!("hls:{}", site.url("/list.m3u8"));
    site.command("node-1", &["pin", &name, "--id", "film", "--copies", "2"]);
    site.wait_until_saved("node-0", 1);
    site.fail_origin();
    let _tier = site.replace_tier();
    let nodes = ["node-0", "node-1"];
    nodes.iter().for_each(|node| site.wait_for_pins(node, &["film ready"]));
    site.command("node-0", &["purge", &site.url("/a.ts")]);
    for (index, node) in nodes.into_iter().enumerate() {
        site.wait_for_pins(node, &["film purged"]);
        assert_eq!(["/a.ts", "/b.ts"].map(|it| site.is_served(index, it)), [false, true], "{node}");
    }
}

#[test]
fn an_absent_keeper_applies_the_last_purge_of_a_lost_tier() {
    let _turn = turn();
    let site = PinnedSite::start(1, 3);
    for target in ["/kept", "/purged"] {
        site.pin(target, "3");
    }
    site.wait_until_saved("node-1", 2);
    site.cluster.stop_member("node-1");
    site.fail_origin();
    site.command("node-0", &["purge", &site.url("/purged")]);
    site.cluster.kill("node-0");
    let _tier = site.replace_tier();
    site.wait_for_pins("node-2", &["kept degraded", "purged purged"]);
    let _late = site.cluster.revive("node-1");
    assert!(!site.is_served(1, "/purged"), "with its old mirror");
    site.wait_for_pins("node-1", &["kept degraded", "purged purged"]);
    assert_eq!(["/kept", "/purged"].map(|it| site.is_served(1, it)), [true, false]);
}

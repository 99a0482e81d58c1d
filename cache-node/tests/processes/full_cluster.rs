//! Tests that the nodes' disks form one cache when the content does not fit twice.

use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;

use crate::busy_nodes::sum_metric;
use crate::common::{
    Cluster, ClusterSetup, Origin, ScriptedOrigin, VersionedOrigin, answer, parse_version,
    share_cluster, until, whole_turn, wide_turn,
};

fn start(folder: &TempDir, origin: &Origin, budget: &str) -> Cluster {
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 3);
    setup.flags(&["--store-budget", budget, "--store-memory", "1MiB"]).start()
}

/// Reads `count` objects, each through the next of `nodes`. Returns how many the origin had to send.
pub(crate) fn count_misses(
    cluster: &Cluster,
    origin: &Origin,
    nodes: &[usize],
    (count, bytes): (usize, usize),
) -> u64 {
    let before = origin.requests();
    let mut clients = nodes.iter().map(|node| cluster.edge(*node)).collect::<Vec<_>>();
    for number in 0..count {
        let reply = clients[number % nodes.len()].get(&format!("/o/{bytes}/{number}")).unwrap();
        assert_eq!((reply.head.status, reply.body.len()), (200, bytes));
    }
    origin.requests() - before
}

/// Like [`count_misses`], with `HEAD` requests to one node.
fn count_head_misses(
    cluster: &Cluster,
    origin: &Origin,
    node: usize,
    (count, bytes): (usize, usize),
) -> u64 {
    let before = origin.requests();
    for number in 0..count {
        let reply = cluster.edge(node).request("HEAD", &format!("/o/{bytes}/{number}"), &[]);
        assert_eq!(reply.unwrap().head.status, 200);
    }
    origin.requests() - before
}

/// Every node reads all objects. Returns the misses of the last round, after duplicate copies have been
/// evicted.
pub(crate) fn read_everywhere(cluster: &Cluster, origin: &Origin, objects: (usize, usize)) -> u64 {
    [[0, 1, 2], [1, 2, 0], [2, 0, 1], [0, 1, 2]]
        .map(|nodes| count_misses(cluster, origin, &nodes, objects))[3]
}

/// How many objects node-1 and node-2 have evicted that were no duplicates.
fn count_evicted_last_copies(cluster: &Cluster) -> f64 {
    let sum = |metric| sum_metric(cluster, &["node-1", "node-2"], metric);
    sum("shoal_store_evictions_total") - sum("shoal_store_last_copies_spared_total")
}

#[test]
fn small_objects_that_fit_once_stay_and_a_lost_node_costs_its_share() {
    const OBJECTS: (usize, usize) = (360, 100_000);
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, &origin, "16MiB");
    let missed = read_everywhere(&cluster, &origin, OBJECTS);
    assert!(missed <= 18, "{missed} misses for content that takes 73 % of the disks");

    cluster.kill("node-2");
    let missed = count_misses(&cluster, &origin, &[0, 1], (120, OBJECTS.1));
    assert!(missed <= 60, "the loss of a third of the nodes cost {missed} of 120 objects");
}

/// Changes a node's budget for its next start.
pub(crate) fn set_budget(cluster: &Cluster, node: &str, budget: &str) {
    let file = cluster.config_file(node);
    let text = std::fs::read_to_string(&file).unwrap();
    let old = text.lines().find(|line| line.starts_with("budget")).unwrap();
    std::fs::write(file, text.replace(old, &format!("budget = {budget:?}"))).unwrap();
}

/// With equal shares, the small nodes would each own 22 MiB.
#[test]
fn a_larger_disk_holds_a_larger_share() {
    const OBJECTS: (usize, usize) = (230, 300_000);
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, &origin, "16MiB");
    cluster.stop_member("node-2");
    set_budget(&cluster, "node-2", "160MiB");
    let _large = cluster.revive("node-2");
    count_misses(&cluster, &origin, &[0, 1, 2], OBJECTS);
    let missed = count_misses(&cluster, &origin, &[1, 2, 0], OBJECTS);
    assert!(missed <= 11, "{missed} misses for content that takes a third of the disks");
}

#[test]
fn a_restart_evicts_no_last_copies_of_other_nodes() {
    // Too long for a peer's memory, from which popular objects move to their next owner's disk.
    const OBJECTS: (usize, usize) = (108, 1 << 20);
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, &origin, "48MiB");
    let mut node = cluster.restart_with("node-0", "edge", "stop_wait = \"4s\"");
    let before = read_everywhere(&cluster, &origin, OBJECTS);
    let evicted = count_evicted_last_copies(&cluster);
    node.terminate();
    assert!(node.wait(Duration::from_secs(60)).success());
    assert_eq!(count_evicted_last_copies(&cluster), evicted);
    let _node = cluster.revive("node-0");
    let missed = count_misses(&cluster, &origin, &[0, 1, 2], OBJECTS);
    assert!(missed <= before + 10, "{missed} misses after the restart, {before} before");
}

#[test]
fn large_objects_that_fit_once_stay() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, &origin, "96MiB");
    let missed = read_everywhere(&cluster, &origin, (120, 1_200_000));
    assert!(missed <= 12, "{missed} misses for content that takes half of the disks");
}

#[test]
fn large_fills_move_to_their_owners_only_to_even_out_the_disks() {
    const BYTES: usize = 1_100_000;
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, &origin, "36MiB");
    let sum = |metric| sum_metric(&cluster, &["node-0", "node-1", "node-2"], metric);
    // Each length names other objects.
    let count_moves = |nodes: &[usize], objects| {
        let before = sum("shoal_peer_copies_taken_total");
        count_misses(&cluster, &origin, nodes, objects);
        sum("shoal_peer_copies_taken_total") - before
    };
    count_moves(&[0, 1, 2], (120, BYTES));
    // Two thirds of the fills belong to another node.
    let moves = count_moves(&[0, 1, 2], (90, BYTES + 1));
    assert!(moves <= 30.0, "{moves} of 90 fills have moved, although all nodes have clients");
    let moves = count_moves(&[0], (90, BYTES + 2));
    assert!(moves >= 35.0, "only {moves} of 90 fills have left the node that has all clients");
}

#[test]
fn a_full_node_stores_a_large_object_of_a_peer_only_at_its_second_read() {
    // Too large to be borrowed, and too small to be bulky.
    const BYTES: usize = 1_100_000;
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 2);
    let cluster = setup.flags(&["--store-budget", "36MiB"]).start();
    count_misses(&cluster, &origin, &[1], (36, BYTES));
    let metric = |name| cluster.metric("node-1", name);
    let read = |node, path: &str| {
        let reply = cluster.edge(node).get(path).unwrap();
        until("all fills have ended", Duration::from_secs(30), || {
            (cluster.metric("super-0", "shoal_index_leases") == 0.0).then_some(())
        });
        reply
    };
    let count_work = || {
        let received_bytes = metric("shoal_peer_bytes_total{direction=\"in\"}");
        [
            metric("shoal_store_objects_stored_total"),
            metric("shoal_store_evictions_total"),
            received_bytes,
        ]
    };
    // An owner may take a copy of the fill, so this looks for an object that stays on node-0.
    let is_stored_late = |number: usize| {
        let path = format!("/o/{BYTES}/{number}");
        let [stored, evicted, received] = count_work();
        let filled = read(0, &path);
        let requests = origin.requests();
        assert!(read(1, &path).body == filled.body);
        if count_work() != [stored, evicted, received + BYTES as f64] {
            return false;
        }
        assert!(read(1, &path).body == filled.body);
        until("the second read is stored", Duration::from_secs(30), || {
            (count_work()[0] > stored).then_some(())
        });
        assert!(read(1, &path).body == filled.body);
        assert_eq!(origin.requests(), requests);
        count_work()[2] == received + 2.0 * BYTES as f64
    };
    assert!((100..130).any(is_stored_late), "node-1 has stored every object at its first read");
}

#[test]
fn a_full_cluster_writes_each_part_of_a_range_once_and_can_prefetch_its_file() {
    // With little memory, the prefetch gets the other node's parts anew. Otherwise it finds them borrowed.
    for memory in ["1MiB", "64MiB"] {
        check_parts_in_full_cluster(memory);
    }
}

fn check_parts_in_full_cluster(memory: &str) {
    const PARTS: usize = 20;
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 2);
    let cluster = setup.flags(&["--store-budget", "64MiB", "--store-memory", memory]).start();
    count_misses(&cluster, &origin, &[0, 1], (160, 1 << 20));
    let count_stored = || {
        // The gauge may not show the latest leases yet.
        std::thread::sleep(Duration::from_secs(1));
        until("all fills have ended", Duration::from_secs(30), || {
            (cluster.metric("super-0", "shoal_index_leases") == 0.0).then_some(())
        });
        sum_metric(&cluster, &["node-0", "node-1"], "shoal_store_objects_stored_total")
    };
    let path = format!("/o/{}/film", PARTS << 20);
    let film = origin.body(&path);
    let sent_before = origin.bytes_for(&path);
    let stored_before = count_stored();
    let [_, stored] = [0, 1].map(|node| {
        let reply = cluster.edge(node).request("GET", &path, &[("range", "bytes=0-")]).unwrap();
        assert!(reply.head.status == 206 && reply.body == film);
        count_stored() - stored_before
    });
    // Each node also has the file's outline.
    assert!(stored <= PARTS as f64 + 2.0, "{stored} objects for {PARTS} parts");

    let prefetch = cluster.control("node-0", &["prefetch", &format!("{}{path}", origin.url())]);
    assert_eq!(prefetch.code, Some(0), "{}", prefetch.errors);
    cluster.kill("node-1");
    assert!(cluster.edge(0).get(&path).unwrap().body == film);
    assert_eq!(origin.bytes_for(&path) - sent_before, film.len() as u64);
}

#[test]
fn a_purge_covers_objects_that_nodes_have_only_in_memory() {
    let cluster = share_cluster(3);
    let origin = VersionedOrigin::start();
    let site = cluster.add_site(origin.url());
    for flags in [&[][..], &["--soft"], &[]] {
        let version = origin.change();
        let purged = cluster
            .control("node-0", &[&["purge", "--site", site.name(), "--yes"], flags].concat());
        assert_eq!(purged.code, Some(0), "{}", purged.errors);
        for number in 0..36 {
            let reply = site.edge(number % 3).get(&format!("/{}", number / 6)).unwrap();
            assert_eq!(parse_version(&reply.body), version);
        }
    }
}

#[test]
fn small_objects_enter_a_zone_once() {
    const OBJECTS: (usize, usize) = (40, 20_000);
    // A node that responds too slowly is skipped.
    let _turn = whole_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 4).start();
    let _moved = [("node-0", 'a'), ("node-1", 'b'), ("node-2", 'b'), ("node-3", 'b')]
        .map(|(node, zone)| cluster.restart_with(node, "node", &format!("zone = \"{zone}\"")));
    let missed =
        [0, 1, 2, 3, 1, 2, 3].map(|node| count_misses(&cluster, &origin, &[node], OBJECTS));
    assert_eq!(missed, [40, 0, 0, 0, 0, 0, 0]);
    let crossed = sum_metric(
        &cluster,
        &["node-1", "node-2", "node-3"],
        "shoal_peer_zone_bytes_total{zone=\"other\"}",
    );
    assert_eq!(crossed, (OBJECTS.0 * OBJECTS.1) as f64);
}

#[test]
fn what_is_popular_in_one_nodes_memory_stays_on_its_owners_disk() {
    const POPULAR: (usize, usize) = (18, 2_000);
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, &origin, "16MiB");
    for round in 0..100 {
        count_misses(&cluster, &origin, &[1], (3, 300_000 + round));
        if round >= 50 {
            count_misses(&cluster, &origin, &[0], POPULAR);
        }
    }
    assert_eq!(count_head_misses(&cluster, &origin, 2, POPULAR), 0);
}

#[test]
fn a_drain_keeps_popular_objects_and_a_prefetch_its_copies() {
    const POPULAR: (usize, usize) = (30, 100_000);
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, &origin, "16MiB");
    let url = format!("{}/o/70000/0", origin.url());
    count_misses(&cluster, &origin, &[0, 1, 2], (180, 300_000));
    for _ in 0..2 {
        read_everywhere(&cluster, &origin, POPULAR);
    }
    for node in 0..3 {
        count_misses(&cluster, &origin, &[node], (1, 70_000));
    }
    for command in [&["prefetch", &url][..], &["drain"]] {
        let finished = cluster.control("node-0", command);
        assert_eq!(finished.code, Some(0), "{}", finished.errors);
    }
    cluster.kill("node-0");
    for node in [1, 2] {
        let status =
            cluster.edge(node).get("/o/70000/0").unwrap().head.header("cache-status").to_owned();
        assert!(status.contains("hit") && !status.contains("peer"), "{status}");
    }
    assert_eq!(count_misses(&cluster, &origin, &[1], POPULAR), 0);
}

#[test]
fn a_drain_keeps_popular_objects_of_which_other_nodes_have_unread_copies() {
    const POPULAR: (usize, usize) = (30, 20_000);
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, &origin, "16MiB");
    count_misses(&cluster, &origin, &[0, 1, 2], (180, 300_000));
    for node in [0, 1, 0, 1, 0, 1] {
        count_misses(&cluster, &origin, &[node], POPULAR);
    }
    // node-1 now sends the objects of node-0 from its memory to their new owners.
    wait_for_new_owners(&cluster, &["node-1", "node-2"], || {
        cluster.call("node-0", "POST", "/v1/cordon", &json!({}));
    });
    drain(&cluster, "node-0", &[]);
    cluster.kill("node-0");
    assert_eq!(count_misses(&cluster, &origin, &[1], POPULAR), 0);
}

/// Waits until `nodes` have stored objects after `change`, and store no further ones.
fn wait_for_new_owners(cluster: &Cluster, nodes: &[&str], change: impl FnOnce()) {
    let count_stored = || sum_metric(cluster, nodes, "shoal_store_objects_stored_total");
    let before = count_stored();
    let mut last = 0.0;
    change();
    until("the new owners have them", Duration::from_secs(60), || {
        std::thread::sleep(Duration::from_secs(1));
        let stored = count_stored();
        (std::mem::replace(&mut last, stored) == stored && stored > before).then_some(())
    });
}

/// The index would forget such objects, so a client's write might not invalidate them.
#[test]
fn popular_objects_return_from_memory_after_the_loss_of_their_only_disk() {
    const POPULAR: (usize, usize) = (36, 2_000);
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, &origin, "16MiB");
    count_misses(&cluster, &origin, &[0, 1, 2], (200, 300_000));
    for _ in 0..4 {
        count_misses(&cluster, &origin, &[0], POPULAR);
    }
    wait_for_new_owners(&cluster, &["node-0", "node-2"], || cluster.kill("node-1"));
    assert_eq!(count_misses(&cluster, &origin, &[2], POPULAR), 0);
}

fn drain(cluster: &Cluster, node: &str, flags: &[&str]) {
    let finished = cluster.control(node, &[&["drain"], flags].concat());
    assert_eq!(finished.code, Some(0), "{}", finished.errors);
}

#[test]
fn a_drain_fills_an_empty_node_before_a_full_one_evicts() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, &origin, "16MiB");
    drain(&cluster, "node-2", &[]);
    count_misses(&cluster, &origin, &[0, 1], (270, 100_000));
    drain(&cluster, "node-2", &["--cancel"]);
    std::thread::sleep(Duration::from_secs(2));
    let count_evicted = || cluster.metric("node-1", "shoal_store_evictions_total");
    let before = count_evicted();
    drain(&cluster, "node-0", &[]);
    let evicted = count_evicted() - before;
    assert!(evicted <= 10.0, "{evicted} evictions although node-2 has room");
}

#[test]
fn a_drain_displaces_duplicates_that_are_read_before_any_last_copy() {
    const OBJECTS: (usize, usize) = (250, 100_000);
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, &origin, "16MiB");
    count_misses(&cluster, &origin, &[0, 1, 2], OBJECTS);
    for node in [0, 1, 2, 0, 1, 2] {
        count_misses(&cluster, &origin, &[node], OBJECTS);
    }
    let evicted = count_evicted_last_copies(&cluster);
    drain(&cluster, "node-0", &[]);
    assert!(cluster.metric("node-0", "shoal_drain_objects_total") > 0.0);
    assert_eq!(count_evicted_last_copies(&cluster), evicted);
}

/// The index has forgotten such an object, so a client's write might not invalidate it.
#[test]
fn an_idle_node_drops_from_memory_what_the_owner_has_evicted() {
    let origin = ScriptedOrigin::start(|request, out| {
        let is_page = request.target.starts_with("/page");
        let (lifetime, bytes) =
            if is_page { ("max-age=600", 2_000) } else { ("no-cache", 900_000) };
        answer(
            request,
            out,
            200,
            &format!("cache-control: {lifetime}\netag: \"1\""),
            &vec![7; bytes],
        )
    });
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 2);
    let cluster = setup.flags(&["--store-budget", "16MiB", "--store-memory", "1MiB"]).start();
    let _node = cluster.restart_with("node-1", "cluster", "copies = 1");
    for number in 0..60 {
        cluster.edge(1 - number / 30).get(&format!("/page{}", number % 30)).unwrap();
    }
    // Used objects are checked when their uses are reported.
    std::thread::sleep(Duration::from_secs(4));
    let held_bytes = cluster.metric("node-0", "shoal_store_memory_bytes");
    // Only the node that reads an object without a lifetime stores it.
    for number in 0..180 {
        cluster.edge(1).get(&format!("/file{}", number / 3)).unwrap();
    }
    until("node-0 drops borrowed pages", Duration::from_secs(90), || {
        (cluster.metric("node-0", "shoal_store_memory_bytes") < held_bytes).then_some(())
    });
}

#[test]
fn only_if_cached_finds_small_objects_at_their_owners() {
    let cluster = share_cluster(3);
    let origin = Origin::start(&[]);
    let site = cluster.add_site(origin.url());
    let request = |node: usize, target: &str| {
        let cached = [("cache-control", "only-if-cached")];
        site.edge(node).request("GET", target, &cached).unwrap().head.status
    };
    for target in (0..6).map(|number| format!("/o/2000/{number}")) {
        assert_eq!(request(0, &target), 504);
        site.edge(0).get(&target).unwrap();
        until("all nodes find the object", Duration::from_secs(30), || {
            (0..3).all(|node| request(node, &target) == 200).then_some(())
        });
    }
    assert_eq!(origin.requests(), 6);
}

#[test]
fn a_head_request_finds_small_objects_that_their_owner_lacks() {
    const OBJECTS: (usize, usize) = (30, 2_000);
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, &origin, "16MiB");
    drain(&cluster, "node-2", &[]);
    count_misses(&cluster, &origin, &[0, 1], OBJECTS);
    drain(&cluster, "node-2", &["--cancel"]);
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(count_head_misses(&cluster, &origin, 2, OBJECTS), 0);
}

#[test]
fn a_drained_node_hands_off_again_after_a_holder_is_lost() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = start(&folder, &origin, "16MiB");
    count_misses(&cluster, &origin, &[0], (30, 9_000));
    drain(&cluster, "node-0", &[]);
    cluster.kill("node-1");
    until("node-2 has all objects", Duration::from_secs(60), || {
        (cluster.metric("node-2", "shoal_store_objects") >= 30.0).then_some(())
    });
}

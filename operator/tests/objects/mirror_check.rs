//! Tests how the operator finds out that pulls bypass a mirror.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use shoal_operator::control::documents::StoredSite;
use shoal_operator::mirror_check::{
    MachineImages, MirrorObservation, MirrorWatch, ReadyNode, WATCHED_MAX, find_site, has_requests,
};

/// When the Kubernetes nodes of these tests became ready, and an hour later.
const START_S: i64 = 1_767_225_600;
const LATER_S: i64 = START_S + 3_600;

fn check_sites(mirror: Value, host: &str, sites: Value) -> Result<String, String> {
    let sites: Vec<StoredSite> = serde_json::from_value(sites).unwrap();
    find_site(&serde_json::from_value(mirror).unwrap(), host, &sites).map(|site| site.name.clone())
}

#[test]
fn site_of_the_host_must_list_every_registry() {
    let sites = json!([
        { "name": "any", "hosts": ["*"], "registries": ["quay.io"] },
        { "name": "images", "hosts": ["127.0.0.1"],
          "registries": ["docker.io", "*.gcr.io", "lab:5000=http://10.0.0.5"] },
    ]);
    let check =
        |names: &[&str], host| check_sites(json!({ "registries": names }), host, sites.clone());
    assert_eq!(check(&["docker.io", "eu.gcr.io", "lab:5000"], "127.0.0.1").unwrap(), "images");
    let message = check(&["gcr.io", "docker.io", "quay.io"], "127.0.0.1").unwrap_err();
    assert!(message.contains("images does not list gcr.io, quay.io,"), "{message}");
    assert_eq!(check(&["quay.io"], "*").unwrap(), "any");
    let other = json!([{ "name": "docs", "hosts": ["docs.test"] }]);
    let message = check_sites(json!({ "registries": ["a.test"] }), "127.0.0.1", other).unwrap_err();
    assert!(message.contains("no site has the host 127.0.0.1"), "{message}");
}

#[test]
fn site_without_registries_serves_one_registry_to_containerd() {
    let check = |mirror| check_sites(mirror, "*", json!([{ "name": "a", "hosts": ["*"] }])).is_ok();
    assert!(check(json!({ "registries": ["a.test"] })));
    assert!(!check(json!({ "registries": ["a.test", "b.test"] })));
    assert!(!check(json!({ "registries": ["a.test"], "runtime": "CRI-O" })));
    assert!(!check(json!({ "registries": ["a.test"], "fallback": "WhenUnready" })));
    assert!(!check(json!({ "registries": ["*.a.test"] })));
}

#[test]
fn only_a_pattern_of_the_site_covers_a_pattern_of_the_pool() {
    let sites = json!([{ "name": "a", "hosts": ["*"], "registries": ["*.a.test", "a.b.test"] }]);
    let check = |name| check_sites(json!({ "registries": [name] }), "*", sites.clone()).is_ok();
    assert_eq!(["*.a.test", "*-eu.a.test", "*.b.test"].map(check), [true, true, false]);
}

#[test]
fn a_direct_pull_from_a_registry_of_a_pattern_is_reported() {
    for (image, is_reported) in [("eu.a.test/c@1", true), ("eu.b.test/c@1", false)] {
        let mut watch = MirrorWatch::default();
        let node = watch.select(&ready_nodes(1), LATER_S).remove(0);
        for images in [&[][..], &[(image, 10)]] {
            watch.record(&node, unused(images, LATER_S), &["*.a.test".to_owned()]);
        }
        assert_eq!(watch.find_ignored().is_some(), is_reported, "{image}");
    }
}

#[test]
fn only_requests_for_the_site_and_its_registries_count() {
    let metrics = "shoal_site_requests_total{site=\"a\",tier=\"disk\"} 0\n\
                   shoal_site_requests_total{site=\"ab\",tier=\"disk\"} 0\n\
                   shoal_site_requests_total{site=\"ab/docker.io\",tier=\"disk\"} 10\n";
    let found = ["a", "ab", "b"].map(|site| has_requests(metrics, site));
    assert_eq!(found, [Some(false), Some(true), None]);
}

fn unused(images: &[(&str, i64)], now_s: i64) -> MirrorObservation {
    let images = images.iter().map(
        |(name, bytes)| json!({ "names": [name, "docker.io/moving:latest"], "sizeBytes": bytes }),
    );
    let ready =
        json!({ "type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z" });
    let status = json!({ "images": images.collect::<Vec<_>>(), "conditions": [ready] });
    let machine = serde_json::from_value(json!({ "status": status })).unwrap();
    MirrorObservation::Unused(MachineImages::new(machine, now_s))
}

fn ready_nodes(count: usize) -> BTreeMap<ReadyNode, ()> {
    (0..count).map(|number| ((format!("edge-{number}"), START_S), ())).collect()
}

/// Watches one node, whose Kubernetes node first has two images and then `later`.
fn watch_images(later: &[(&str, i64)], now_s: i64) -> MirrorWatch {
    let mut watch = MirrorWatch::default();
    for images in [&[("docker.io/a@1", 30), ("docker.io/b@1", 20)], later] {
        let node = watch.select(&ready_nodes(1), now_s).remove(0);
        watch.record(&node, unused(images, now_s), &["docker.io".to_owned()]);
    }
    watch
}

#[test]
fn only_a_pull_from_a_mirrored_registry_is_reported() {
    let a = ("docker.io/a@1", 30);
    let b = ("docker.io/b@1", 20);
    let small = ("docker.io/c@1", 10);
    let large = ("docker.io/a@2", 40);
    for (later, now_s, pulled, why) in [
        (vec![a, b], LATER_S, None, "no pull"),
        (vec![a, b, small], LATER_S, Some(small.0), "a pull"),
        (vec![large, a], LATER_S, Some(large.0), "a pull that displaces an image from the list"),
        (vec![b, small], LATER_S, None, "an old image moves up into the list"),
        (vec![a, b, ("docker.io.test/c@1", 40)], LATER_S, None, "another registry"),
        (vec![a, b, ("docker.io/c:1", 40)], LATER_S, None, "an imported image has no digest"),
        (vec![large, a, b], START_S, None, "the pull may be older than the node"),
        (vec![large, a, b, small], START_S, Some(small.0), "a kubelet pulls one at a time"),
    ] {
        let watch = watch_images(&later, now_s);
        assert_eq!(watch.find_ignored().map(|(_, image)| image), pulled, "{why}");
    }
}

#[test]
fn report_stays_until_the_node_is_used_or_replaced() {
    let mut watch = watch_images(&[("docker.io/c@1", 40)], LATER_S);
    let node = watch.find_ignored().unwrap().0.clone();
    watch.select(&ready_nodes(100), LATER_S + 86_400);
    watch.record(&node, MirrorObservation::Unknown, &[]);
    watch.record(&node, unused(&[], LATER_S), &[]);
    assert!(watch.find_ignored().is_some());
    let mut restarted = watch.clone();
    restarted.select(&BTreeMap::from([((node.0.clone(), LATER_S), ())]), LATER_S);
    assert_eq!(restarted.find_ignored(), None);
    watch.record(&node, MirrorObservation::Used, &[]);
    assert_eq!(watch.find_ignored(), None);
}

#[test]
fn every_node_gets_its_turn_and_few_are_watched_at_a_time() {
    let mut watch = MirrorWatch::default();
    let ready = ready_nodes(100);
    let mut seen = BTreeSet::new();
    for turn in 0..13 {
        let watched = watch.select(&ready, LATER_S + turn * 600);
        assert_eq!(watched.len(), WATCHED_MAX);
        assert_eq!(watch.select(&ready, LATER_S + turn * 600 + 30), watched);
        seen.extend(watched);
    }
    assert_eq!(seen.len(), ready.len());
}

//! Pins that have lost content fetch it again at their own version, unless their name was purged.

use std::time::Duration;
use std::{fs, thread};

use serde_json::{Value, json};

use super::{
    CHANGED, DEADLINE, GUEST, PinnedUpstream, TAG, WORKS, answer_as_registry, describe_image,
    sha256,
};
use crate::common::{Cluster, reserve_cluster, share_cluster, until};

const LAYER: &[u8] = b"layer";

/// A registry whose tags move in the state `CHANGED`, and whose digests stay. Images below `other/`
/// share only their configuration with the others.
fn start_registry(cluster: &Cluster) -> PinnedUpstream {
    let site = json!({
        "preset": "registry", "follow": [], "links": [], "registries": [],
        "ttl": { "min_s": 0, "stale_if_error_s": 0 }, "rights": { "remember_s": 0 },
    });
    PinnedUpstream::start(cluster, site, |request, state| {
        let layer = if request.target.contains("/other/") { b"other" } else { LAYER };
        let state = if request.target.ends_with("/manifests/1") { state } else { WORKS };
        let answer = answer_as_registry(request, state, layer);
        let is_attachment =
            ["/sha256-", "/referrers/"].iter().any(|it| request.target.contains(it));
        if answer.0 == 200 && is_attachment {
            return (404, "Content-Type: text/plain".to_owned(), Vec::new());
        }
        answer
    })
}

fn wait_for_pin(
    cluster: &Cluster,
    path: &str,
    what: &str,
    holds: impl Fn(&Value) -> bool,
) -> Value {
    until(what, DEADLINE, || Some(cluster.call("node-0", "GET", path, &Value::Null)).filter(&holds))
}

fn expect_image(registry: &PinnedUpstream) {
    registry.set(503);
    for node in [0, 1] {
        registry.expect(node, TAG, &[], &describe_image(LAYER));
        for blob in [LAYER, b"{}"] {
            registry.expect(
                node,
                &format!("/v2/open/app/blobs/sha256:{}", sha256(blob)),
                &[],
                blob,
            );
        }
    }
}

#[test]
fn a_purge_names_the_pins_that_it_damages_and_only_those_of_other_names_are_completed() {
    let cluster = share_cluster(2);
    let registry = start_registry(&cluster);
    let [kept, purged] = [("kept", "open/app:1"), ("purged", "other/app:1")].map(|(id, name)| {
        registry.pin(&cluster, json!({ "name": registry.name_image(name), "id": id }))
    });
    registry.set(503);
    let purge = json!({ "name": registry.name_image("other/app:1"), "site": registry.site.name() });
    let report = cluster.call("node-0", "POST", "/v1/purge", &json!({ "purges": [purge] }));
    let pins = report["purges"][0]["pins"].as_array().unwrap();
    assert!(pins.len() == 2 && pins.iter().any(|pin| pin["id"] == "kept"), "{report}");
    let pin = wait_for_pin(&cluster, &kept, "an attempt has failed", |pin| {
        pin["refetch_error"].is_string()
    });
    assert!(pin["state"] == "purged" && pin["refetch_error"].to_string().contains("503"), "{pin}");

    registry.set(CHANGED);
    let pin = wait_for_pin(&cluster, &kept, "the pin is complete", |pin| pin["state"] == "ready");
    assert_eq!(pin["resolved"], format!("sha256:{}", sha256(&describe_image(LAYER))));
    // The other pin was damaged at the same time, and would have been completed by now.
    thread::sleep(Duration::from_secs(3));
    let pin = cluster.call("node-0", "GET", &purged, &Value::Null);
    assert_eq!((&pin["state"], &pin["refetch_error"]), (&json!("purged"), &Value::Null));
    expect_image(&registry);
    assert_eq!(registry.send(0, "GET", "/v2/other/app/manifests/1", &[]).head.status, 503);
}

#[test]
fn a_lost_pin_is_fetched_by_its_digests_after_its_tag_has_moved() {
    let cluster = reserve_cluster(2);
    let registry = start_registry(&cluster);
    let pin = registry.pin(&cluster, json!({ "name": registry.name_image("open/app:1") }));
    registry.set(503);
    let nodes = ["node-0", "node-1"];
    for node in nodes {
        cluster.kill(node);
        fs::remove_dir_all(cluster.member_data(node).join("store")).unwrap();
    }
    let _nodes = nodes.map(|node| cluster.revive(node));
    wait_for_pin(&cluster, &pin, "the pin is lost", |pin| pin["state"] == "lost");

    registry.set(CHANGED);
    wait_for_pin(&cluster, &pin, "the pin is complete", |pin| pin["state"] == "ready");
    registry.expect(0, TAG, GUEST, &describe_image(b"newer"));
    expect_image(&registry);
    // The answer to the tag was fetched by its digest, but a purge of the tag covers it.
    let url = format!("http://{}.test{TAG}", registry.site.name());
    cluster.call("node-0", "POST", "/v1/purge", &json!({ "purges": [{ "url": url }] }));
    assert_eq!(registry.send(0, "GET", TAG, &[]).head.status, 503);
}

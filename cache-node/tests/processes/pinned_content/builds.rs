//! Clients that name the same content differently, and the steps of their dialogues in an outage.

use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::models::{ANN, start_hub};
use super::{
    CHANGED, COMMIT, DEADLINE, GUEST, IS_PRIVATE, LACKS_TOKENS, PinnedUpstream, TAG, WORKS,
    answer_as_registry, describe_image, sha256, start_registry,
};
use crate::common::{
    Cluster, ScriptedRegistry, contains_bytes, reserve_cluster, share_cluster, until,
};

pub(super) const TARBALLS: [&str; 3] =
    ["/@team/tool/-/tool-1.tgz", "/@team%2ftool/-/tool-1.tgz", "/%40team%2Ftool/-/tool-1.tgz"];

/// An index that has every file but `*.jar`, until the state `CHANGED`.
pub(super) fn start_index(cluster: &Cluster, mut site: Value) -> PinnedUpstream {
    site["links"] = json!([]);
    PinnedUpstream::start(cluster, site, |request, state| {
        if state == CHANGED || request.target.ends_with(".jar") {
            return (404, String::new(), Vec::new());
        }
        (200, "ETag: \"1\"\r\nVary: Accept".to_owned(), b"content".to_vec())
    })
}

impl PinnedUpstream {
    pub(super) fn read_status(&self, target: &str) -> u16 {
        self.send(0, "GET", target, &[]).head.status
    }

    /// Waits until node 1 answers in an outage what a client has read through node 0.
    fn read_then_fail(&self, method: &str, target: &str, headers: &[(&str, &str)]) -> Vec<u8> {
        until(&format!("{method} {target} outlasts an outage"), DEADLINE, || {
            self.set(WORKS);
            assert_eq!(self.send(0, method, target, headers).head.status, 200);
            // Records are written in the background.
            thread::sleep(Duration::from_millis(300));
            self.set(503);
            let reply = self.send(1, method, target, headers);
            (reply.head.status == 200).then_some(reply.body)
        })
    }
}

#[test]
fn every_purge_of_a_package_covers_every_spelling() {
    let cluster = share_cluster(2);
    let urls = TARBALLS.map(|target| ("url", target));
    let prefixes = ["/@team/", "/@team/tool", "/@team%2ftool/"].map(|target| ("prefix", target));
    let npm = start_index(&cluster, json!({ "preset": "npm" }));
    for (round, (kind, purged)) in urls.into_iter().chain(prefixes).enumerate() {
        npm.set(WORKS);
        let own = |target: &str| target.replace("team", &format!("team{round}"));
        assert_eq!(npm.read_status(&own(TARBALLS[(round + 1) % 3])), 200);
        npm.set(CHANGED);
        assert_eq!(TARBALLS.map(|it| npm.read_status(&own(it))), [200; 3], "one copy serves all");
        let purge = json!({ "purges": [{ kind: npm.site.url(&own(purged)) }] });
        cluster.call("node-0", "POST", "/v1/purge", &purge);
        assert_eq!(TARBALLS.map(|it| npm.read_status(&own(it))), [404; 3], "{purge}");
    }
}

#[test]
fn an_error_for_one_spelling_does_not_hide_the_package() {
    let cluster = share_cluster(2);
    let site = json!({ "preset": "npm", "links": [] });
    let npm = PinnedUpstream::start(&cluster, site, |request, _| {
        (if request.target.contains('%') { 404 } else { 200 }, String::new(), Vec::new())
    });
    assert_eq!([TARBALLS[1], TARBALLS[0]].map(|it| npm.read_status(it)), [404, 200]);
}

#[test]
fn package_managers_share_an_index_that_varies_by_accept() {
    const PYTHON: &str = "application/vnd.pypi.simple.v1+json";
    const ABBREVIATED: &str = "application/vnd.npm.install-v1+json; q=1.0, application/json; q=0.8";
    let cluster = share_cluster(2);
    let uv = format!("{PYTHON}, text/html;q=0.2");
    for (preset, target, first, second) in
        [("pypi", "/simple/a/", &*uv, PYTHON), ("npm", "/a", ABBREVIATED, "application/json")]
    {
        let index = start_index(&cluster, json!({ "preset": preset }));
        index.expect(0, target, &[("accept", first)], b"content");
        let pinned = target.replace('a', "b");
        index.pin(&cluster, json!({ "name": index.site.url(&pinned) }));
        index.set(503);
        index.expect(1, target, &[("accept", second)], b"content");
        index.expect(1, &pinned, &[("accept", first)], b"content");
        if preset == "npm" {
            index.expect(1, target, &[], b"content");
        }
        assert_eq!(index.send(1, "GET", target, &[("accept", "text/html")]).head.status, 503);
    }
}

#[test]
fn a_pinned_object_is_found_with_the_name_of_the_operation() {
    let cluster = share_cluster(2);
    for access in ["shared", "origin"] {
        let site = json!({ "preset": "s3", "access": access, "ttl": { "default_s": 1 } });
        let bucket = start_index(&cluster, site);
        bucket.pin(&cluster, json!({ "name": bucket.site.url("/bucket/a") }));
        bucket.set(503);
        bucket.expect(1, "/bucket/a?x-id=GetObject", &[], b"content");
    }
}

fn check_purges_of_other_encodings(cluster: &Cluster, bucket: &PinnedUpstream) {
    for (kind, named, read) in [
        ("url", "/bucket/y=1/f", "/bucket/y%3D1/f"),
        ("prefix", "/bucket/y=2/", "/bucket/y%3d2/f"),
        ("prefix", "/bucket/y%3D3", "/bucket/y=3/f"),
        ("url", "/bucket/y=5/a+b", "/bucket/y%3D5/a%2Bb"),
        ("url", "/bucket/c+d", "/bucket/c%20d"),
        ("url", "/bucket/e%2Bf", "/bucket/e+f"),
        ("prefix", "/bucket/g++/", "/bucket/g%2B%2B/f"),
    ] {
        for state in [WORKS, CHANGED] {
            bucket.set(state);
            assert_eq!(bucket.read_status(read), 200);
        }
        let purge = json!({ "purges": [{ kind: bucket.site.url(named) }] });
        cluster.call("node-0", "POST", "/v1/purge", &purge);
        assert_eq!(bucket.read_status(read), 404, "{purge}");
    }
}

#[test]
fn purges_cover_other_encodings_at_a_site_without_a_preset() {
    let cluster = share_cluster(2);
    let server = start_index(&cluster, json!({ "ttl": { "default_s": 600 } }));
    check_purges_of_other_encodings(&cluster, &server);
}

#[test]
fn purges_and_pins_of_an_object_cover_both_encodings_of_its_key() {
    let cluster = share_cluster(2);
    let site = json!({ "preset": "s3", "access": "shared", "ttl": { "default_s": 600 } });
    let bucket = start_index(&cluster, site);
    check_purges_of_other_encodings(&cluster, &bucket);
    bucket.set(WORKS);
    bucket.pin(&cluster, json!({ "name": bucket.site.url("/bucket/y%3D4/f") }));
    bucket.set(503);
    bucket.expect(1, "/bucket/y=4/f", &[], b"content");
}

#[test]
fn the_head_of_a_missing_object_outlasts_an_outage() {
    let cluster = share_cluster(2);
    let ttl = json!({ "stale_if_error_s": 600, "negative_s": { "404": 5 } });
    let bucket = start_index(&cluster, json!({ "preset": "s3", "access": "shared", "ttl": ttl }));
    let missing = "/bucket/a.jar";
    assert_eq!(bucket.send(0, "HEAD", "/bucket/large", &[]).head.status, 200);
    until("the 404 is stored", DEADLINE, || {
        let reply = bucket.send(0, "HEAD", missing, &[]);
        reply.head.header("cache-status").contains("; hit").then_some(())
    });
    bucket.set(503);
    bucket.wait_for(1, "HEAD", missing, &[], 404);
    assert_eq!(bucket.origin.requests_for("/bucket/large").len(), 1);
}

#[test]
fn responses_to_head_outlast_an_outage() {
    let cluster = share_cluster(2);
    let maven = start_index(&cluster, json!({ "preset": "maven" }));
    let files = [("/a/1/a-1.jar", 404), ("/a/1/a-1.aar", 200)];
    for (target, status) in files {
        assert_eq!(maven.send(0, "HEAD", target, &[]).head.status, status);
    }
    assert_eq!(maven.origin.requests(), files.len());
    let link = "/a/1/a-1.aar?once=7";
    assert_eq!(maven.send(0, "HEAD", link, &[]).head.status, 200);
    assert!(maven.origin.requests_for(link)[0].head.starts_with("head "));
    maven.set(503);
    for (target, status) in files {
        maven.wait_for(1, "HEAD", target, &[], status);
    }
}

#[test]
fn the_listing_of_a_public_bucket_outlasts_an_outage() {
    let cluster = share_cluster(2);
    let bucket = PinnedUpstream::start(&cluster, json!({ "preset": "s3" }), |_, _| {
        (200, "Content-Type: application/xml".to_owned(), b"<ListBucketResult/>".to_vec())
    });
    let listing = "/bucket?list-type=2";
    assert_eq!(bucket.read_then_fail("GET", listing, &[]), b"<ListBucketResult/>");
    bucket.set(403);
    assert_eq!(bucket.read_status(listing), 403);
    bucket.set(503);
    bucket.wait_for(1, "GET", listing, &[], 503);
}

#[test]
fn the_branches_of_a_pinned_model_name_the_pinned_commit() {
    let cluster = share_cluster(2);
    let hub = start_hub(&cluster, &json!({}));
    hub.pin(&cluster, json!({ "name": "model:team/m", "login": { "token": "root" } }));
    hub.pin(&cluster, json!({ "name": "model:org/m" }));
    hub.set(CHANGED);
    let refs = "/api/models/org/m/refs";
    assert!(!contains_bytes(&hub.send(0, "GET", refs, &[]).body, COMMIT));
    hub.set(503);
    let listed: Value =
        serde_json::from_slice(&hub.wait_for(0, "GET", refs, &[], 200).body).unwrap();
    assert_eq!(listed["branches"][0]["targetCommit"], COMMIT);
    assert_eq!(hub.read_status("/api/models/team/m/refs"), 503);
}

#[test]
fn a_client_with_a_token_gets_what_guests_get_in_an_outage() {
    let cluster = share_cluster(2);
    let hub = start_hub(&cluster, &json!({}));
    let private = ["/api/models/team/m/refs", "/team/m/resolve/main/a.json"];
    for target in private.repeat(3) {
        hub.wait_for(0, "GET", target, ANN, 200);
    }
    let file = "/org/m/resolve/main/a.json";
    hub.read_then_fail("HEAD", file, ANN);
    assert_eq!(hub.read_then_fail("GET", file, ANN), COMMIT.as_bytes());
    let document = hub.read_then_fail("GET", "/api/models/org/m/refs", ANN);
    assert!(contains_bytes(&document, COMMIT) && !contains_bytes(&document, "ann"));
    for target in private {
        let mut of_guests = hub.origin.requests_for(target);
        of_guests.retain(|request| request.header("authorization").is_empty());
        assert_eq!(of_guests.len(), 1, "{target}");
        assert_eq!(hub.send(1, "GET", target, ANN).head.status, 503);
        assert_eq!(hub.read_status(target), 503);
    }
}

#[test]
fn clients_need_no_token_while_the_token_server_fails() {
    let cluster = share_cluster(2);
    let site =
        json!({ "preset": "registry", "follow": [], "registries": [], "ttl": { "min_s": 0 } });
    let registry = PinnedUpstream::start(&cluster, site, |request, state| {
        // The node's own token outlasts the test.
        let server = ScriptedRegistry {
            token_lifetime_s: 3_600,
            is_token_server_down: state == LACKS_TOKENS,
            ..ScriptedRegistry::default()
        };
        server.intercept(request, true).unwrap_or_else(|| answer_as_registry(request, WORKS, b"a"))
    });
    registry.pin(&cluster, json!({ "name": registry.name_image("open/app:1") }));
    for (state, status) in [(WORKS, 401), (LACKS_TOKENS, 200), (WORKS, 401)] {
        registry.set(state);
        registry.wait_for(0, "GET", "/v2/", &[], status);
        registry.wait_for(0, "GET", TAG, &[], status);
        assert_eq!(registry.read_status("/v2/team/app/manifests/1"), 401);
    }
}

#[test]
fn a_pin_has_a_warning_while_the_nodes_own_token_still_works() {
    let cluster = reserve_cluster(2);
    let site = json!({ "preset": "registry", "follow": [], "registries": [] });
    let registry = PinnedUpstream::start(&cluster, site, |request, state| {
        if state == IS_PRIVATE && request.target.starts_with("/token") {
            return (401, String::new(), Vec::new());
        }
        let server = ScriptedRegistry { token_lifetime_s: 3_600, ..ScriptedRegistry::default() };
        server.intercept(request, true).unwrap_or_else(|| answer_as_registry(request, WORKS, b"a"))
    });
    // `shoal pins` probes a digest at once, whereas a tag waits for the next round.
    let name = registry.name_image(&format!("open/app@sha256:{}", sha256(&describe_image(b"a"))));
    let pin = registry.pin(&cluster, json!({ "name": name }));
    let read_warning = || cluster.call("node-0", "GET", &pin, &Value::Null)["warning"].to_string();
    let list_pins = || cluster.control("node-0", &["pins"]).output;
    list_pins();
    assert_eq!(read_warning(), "null");
    registry.set(IS_PRIVATE);
    until("the pin has a warning", DEADLINE, || list_pins().contains("warning").then_some(()));
    assert!(read_warning().contains("refuses clients without credentials"));
    registry.wait_for(0, "GET", TAG, GUEST, 200);
    registry.set(WORKS);
    until("the warning ends", DEADLINE, || (!list_pins().contains("warning")).then_some(()));
}

#[test]
fn a_pin_that_nobody_may_pull_has_a_warning() {
    // A round of probes covers only a few pins.
    let cluster = reserve_cluster(2);
    let registry = start_registry(&cluster, b"a");
    let pin = registry.pin(&cluster, json!({ "name": registry.name_image("open/app:1") }));
    let read_warning =
        |pin: &str| cluster.call("node-0", "GET", pin, &Value::Null)["warning"].to_string();
    assert_eq!(read_warning(&pin), "null");
    registry.set(IS_PRIVATE);
    until("the node finds the refusal without a client", 2 * DEADLINE, || {
        read_warning(&pin).contains("refuses clients without credentials").then_some(())
    });
    let id = pin.rsplit('/').next().unwrap();
    let is_listed =
        || cluster.control("node-1", &["pins"]).output.contains(&format!("{id}: warning"));
    until("`shoal pins` warns on another node", DEADLINE, || is_listed().then_some(()));
    registry.set(503);
    registry.wait_for(0, "GET", TAG, &[], 200);
    registry.set(WORKS);
    until("the warning ends", DEADLINE, || (!is_listed()).then_some(()));

    let hub = start_hub(&cluster, &json!({}));
    let private =
        hub.pin(&cluster, json!({ "name": "model:team/m", "login": { "token": "root" } }));
    assert!(read_warning(&private).contains("nobody can pull it in an outage"));
}

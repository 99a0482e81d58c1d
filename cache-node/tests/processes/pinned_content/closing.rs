//! Tests that all nodes stop serving guests content that has become private, regardless of which node
//! and request received the refusal.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::{
    CHANGED, DEADLINE, GUEST, IS_PRIVATE, LACKS_IMAGES, PinnedUpstream, TAG, WORKS,
    answer_as_registry, describe_image, sha256,
};
use crate::common::{Cluster, share_cluster, until};

const GERMAN: &[(&str, &str)] = &[("accept-language", "de")];
const EXPIRY: Duration = Duration::from_millis(1_100);

/// Pages that state their own period for outages. Robots are refused.
fn start_pages(cluster: &Cluster, site: Value) -> PinnedUpstream {
    PinnedUpstream::start(cluster, site, |request, state| {
        if state == IS_PRIVATE && request.target == "/slow" {
            thread::sleep(EXPIRY);
        }
        let lifetime = u8::from(request.target != "/validated");
        let lines = format!(
            "ETag: \"1\"\r\nVary: Accept-Language\r\nCache-Control: public, max-age={lifetime}, stale-if-error=600"
        );
        match state {
            LACKS_IMAGES => (404, "Cache-Control: max-age=1".to_owned(), Vec::new()),
            WORKS if !request.head.contains("robot") => (200, lines, b"page".to_vec()),
            _ => (403, "X-Why: private".to_owned(), Vec::new()),
        }
    })
}

/// Reads a target on node 0, until that node serves it stale in an outage.
fn store(upstream: &PinnedUpstream, target: &str, headers: &[(&str, &str)]) {
    until(&format!("{target} is kept for outages"), DEADLINE, || {
        upstream.set(WORKS);
        upstream.send(0, "GET", target, headers);
        thread::sleep(EXPIRY);
        upstream.set(503);
        (upstream.send(0, "GET", target, headers).head.status == 200).then_some(())
    });
}

fn wait_until_closed(upstream: &PinnedUpstream, target: &str, headers: &[(&str, &str)]) {
    upstream.set(503);
    upstream.wait_for(0, "GET", target, headers, 503);
}

#[test]
fn a_refusal_on_a_node_without_a_copy_closes_the_others() {
    let cluster = share_cluster(2);
    for (method, state, status) in
        [("GET", IS_PRIVATE, 403), ("HEAD", IS_PRIVATE, 403), ("GET", LACKS_IMAGES, 404)]
    {
        let web = start_pages(&cluster, json!({}));
        store(&web, "/validated", &[]);
        web.set(state);
        assert_eq!(web.send(1, method, "/validated", &[]).head.status, status);
        wait_until_closed(&web, "/validated", &[]);
    }
}

#[test]
fn a_refusal_of_one_variant_closes_the_others() {
    let cluster = share_cluster(2);
    let web = start_pages(&cluster, json!({}));
    store(&web, "/page", &[]);
    store(&web, "/page", GERMAN);
    web.set(IS_PRIVATE);
    assert_eq!(web.send(0, "GET", "/page", GERMAN).head.status, 403);
    wait_until_closed(&web, "/page", &[]);
}

#[test]
fn a_refused_robot_leaves_the_copies_of_other_nodes() {
    let cluster = share_cluster(2);
    let web = start_pages(&cluster, json!({ "ttl": { "stale_if_error_s": 600 } }));
    store(&web, "/page", &[]);
    web.set(WORKS);
    let before = web.origin.requests();
    // Until node 0 has released its lease, node 1 shares the failure of that fill.
    web.wait_for(1, "GET", "/page", &[("user-agent", "robot")], 403);
    until("a guest has probed", DEADLINE, || (web.origin.requests() > before + 1).then_some(()));
    thread::sleep(EXPIRY);
    web.set(503);
    assert_eq!(web.send(0, "GET", "/page", &[]).body, b"page");
}

#[test]
fn a_refused_signature_or_a_members_login_page_starts_a_probe() {
    let cluster = share_cluster(2);
    let site = json!({
        "access": "origin", "rights": { "unreachable": "public", "remember_s": 0 },
        "ttl": { "stale_if_error_s": 600 },
    });
    let files = PinnedUpstream::start(&cluster, site, |request, state| match state {
        WORKS => (200, "ETag: \"1\"".to_owned(), b"report".to_vec()),
        _ if request.target == "/page" => {
            (200, "Content-Type: text/html".to_owned(), b"log in".to_vec())
        }
        _ => (403, "X-Why: private".to_owned(), Vec::new()),
    });
    for (path, query, headers) in
        [("/signed", "?token=1", &[][..]), ("/page", "", &[("cookie", "a=1")])]
    {
        store(&files, path, &[]);
        until(&format!("{path} is closed"), DEADLINE, || {
            files.set(IS_PRIVATE);
            files.send(1, "GET", &format!("{path}{query}"), headers);
            thread::sleep(EXPIRY);
            files.set(503);
            (files.send(0, "GET", path, &[]).head.status == 503).then_some(())
        });
    }
}

#[test]
fn a_pin_of_a_shared_site_closes_also_if_the_refusal_is_slow() {
    let cluster = share_cluster(2);
    let web = start_pages(&cluster, json!({ "ttl": { "stale_after_ms": 200 } }));
    for target in ["/page", "/slow"] {
        web.set(WORKS);
        let name = json!({ "name": format!("http://{}.test{target}", web.site.name()) });
        let pin = web.pin(&cluster, name.clone());
        let is_closed =
            || cluster.call("node-0", "GET", &pin, &Value::Null)["is_closed_to_guests"] == true;
        web.wait_for(0, "GET", target, &[("user-agent", "robot")], 403);
        thread::sleep(EXPIRY);
        assert!(!is_closed(), "only a robot was refused");
        web.set(IS_PRIVATE);
        until("the pin is closed", DEADLINE, || {
            (web.send(1, "GET", target, &[]).head.status == 403 && is_closed()).then_some(())
        });
        wait_until_closed(&web, target, &[]);
        web.set(WORKS);
        web.pin(&cluster, name);
        until("the new pin is open", DEADLINE, || (!is_closed()).then_some(()));
    }
}

#[test]
fn a_slow_refusal_suspends_a_public_pin_until_the_probe_decides() {
    let cluster = share_cluster(2);
    let site = json!({
        "preset": "registry", "follow": [], "links": [], "registries": [],
        "ttl": { "min_s": 0, "stale_after_ms": 200 }, "rights": { "remember_s": 0 },
    });
    let is_probed = Arc::new(AtomicBool::new(false));
    let probed = Arc::clone(&is_probed);
    // In the state `CHANGED`, the client is refused slowly, and the node's probe has to wait.
    let client = [("authorization", "Bearer expired")];
    let gate = Arc::new(OnceLock::<()>::new());
    let shared_gate = Arc::clone(&gate);
    let registry = PinnedUpstream::start(&cluster, site, move |request, state| {
        if request.head.contains("bearer expired") {
            thread::sleep(EXPIRY);
        } else if state == CHANGED {
            probed.store(true, Ordering::Relaxed);
            shared_gate.wait();
        }
        answer_as_registry(request, WORKS, b"layer")
    });
    registry.pin(&cluster, json!({ "name": registry.name_image("open/app:1") }));
    let blob = format!("/v2/open/app/blobs/sha256:{}", sha256(b"layer"));
    registry.set(CHANGED);
    registry.send(0, "GET", TAG, &client);
    thread::sleep(2 * EXPIRY);
    until("the node probes", DEADLINE, || is_probed.load(Ordering::Relaxed).then_some(()));
    assert_eq!(registry.send(0, "GET", &blob, &client).head.status, 401);
    gate.set(()).unwrap();
    registry.expect(0, &blob, &client, b"layer");
}

#[test]
fn a_pin_waits_for_a_late_manifest_that_a_public_record_could_replace() {
    let cluster = share_cluster(2);
    let site = json!({
        "preset": "registry", "follow": [], "links": [], "registries": [],
        "ttl": { "min_s": 0, "stale_after_ms": 100 }, "rights": { "remember_s": 0 },
    });
    let registry = PinnedUpstream::start(&cluster, site, |request, state| {
        if request.target.contains("/manifests/sha256:") {
            if state != CHANGED {
                return (503, "X-Why: set".to_owned(), Vec::new());
            }
            thread::sleep(EXPIRY);
        }
        answer_as_registry(request, WORKS, b"layer")
    });
    let by_digest = format!("/v2/open/app/manifests/sha256:{}", sha256(&describe_image(b"layer")));
    until("a record has the manifest", DEADLINE, || {
        registry.send(0, "GET", TAG, GUEST);
        (registry.send(0, "GET", &by_digest, GUEST).head.status == 200).then_some(())
    });
    registry.set(CHANGED);
    registry.pin(&cluster, json!({ "name": registry.name_image("open/app:1") }));
}

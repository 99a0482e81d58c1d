//! Pinned content while its upstream fails, hangs, or has changed or deleted it.

mod builds;
mod closing;
mod denials;
mod models;
mod refetched;
mod site_changes;
mod whole_names;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::thread;
use std::time::Duration;

use data_encoding::HEXLOWER;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::common::{
    AfterReply, Cluster, ClusterSetup, Origin, Reply, ScriptedOrigin, ScriptedRegistry,
    ScriptedRequest, Site, answer, generate_bytes, reserve_cluster, share_cluster, turn, until,
};

mod fallbacks;

const DEADLINE: Duration = Duration::from_secs(60);
const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";
/// The states of an upstream, besides the status that it answers with.
const WORKS: u16 = 200;
const CHANGED: u16 = 1;
const HANGS: u16 = 2;
const LACKS_TOKENS: u16 = 3;
const LACKS_IMAGES: u16 = 4;
const IS_PRIVATE: u16 = 5;
const SHOWS_LOGIN_PAGE: u16 = 6;
const SHOWS_LOGIN_TEXT: u16 = 7;
const REFUSES_TAGS: u16 = 20;
/// The headers of a client that has fetched an anonymous token.
const GUEST: &[(&str, &str)] = &[("authorization", "Bearer guest")];
const TAG: &str = "/v2/open/app/manifests/1";

/// Status, header lines and body.
type UpstreamAnswer = (u16, String, Vec<u8>);

/// A scripted upstream with a switchable state, and its site. The site keeps nothing for outages.
struct PinnedUpstream {
    site: Site,
    state: Arc<AtomicU16>,
    origin: ScriptedOrigin,
}

impl PinnedUpstream {
    fn start(
        cluster: &Cluster,
        site: Value,
        script: impl Fn(&ScriptedRequest, u16) -> UpstreamAnswer + Send + Sync + 'static,
    ) -> Self {
        let state = Arc::new(AtomicU16::new(WORKS));
        let shared = Arc::clone(&state);
        let origin =
            ScriptedOrigin::start(move |request, out| match shared.load(Ordering::Relaxed) {
                HANGS => {
                    thread::sleep(DEADLINE);
                    Ok(AfterReply::Close)
                }
                failure @ 400.. => answer(request, out, failure, "X-Why: set", b""),
                state => {
                    let (status, lines, body) = script(request, state);
                    answer(request, out, status, &lines, &body)
                }
            });
        Self { site: cluster.add_site_with(origin.url(), site), state, origin }
    }

    fn name_image(&self, reference: &str) -> String {
        format!("image:{}/{reference}", self.origin.url().trim_start_matches("http://"))
    }

    fn set(&self, state: u16) {
        self.state.store(state, Ordering::Relaxed);
    }

    fn send(&self, node: usize, method: &str, target: &str, headers: &[(&str, &str)]) -> Reply {
        self.site.edge(node).request(method, target, headers).unwrap()
    }

    /// Waits for a status. A node may not know the newest pin yet, or may mistake a stall for an
    /// outage.
    fn wait_for(
        &self,
        node: usize,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        status: u16,
    ) -> Reply {
        until(&format!("node-{node} answers {method} {target} with {status}"), DEADLINE, || {
            Some(self.send(node, method, target, headers)).filter(|it| it.head.status == status)
        })
    }

    /// Waits until a node serves `body`.
    fn expect(&self, node: usize, target: &str, headers: &[(&str, &str)], body: &[u8]) {
        until(&format!("node-{node} serves {target}"), DEADLINE, || {
            let reply = self.send(node, "GET", target, headers);
            (reply.head.status == 200 && reply.body == body).then_some(())
        });
    }

    /// Creates a pin, waits until it is ready, and returns its path.
    fn pin(&self, cluster: &Cluster, mut pin: Value) -> String {
        pin["site"] = json!(self.site.name());
        let pin = build_pin(cluster, pin);
        assert_eq!(pin["state"], "ready", "{pin}");
        format!("/v1/pins/{}", pin["id"].as_str().unwrap())
    }
}

/// Creates a pin with one copy, and returns its status once it is ready or has failed.
fn build_pin(cluster: &Cluster, mut pin: Value) -> Value {
    pin["copies"] = json!(1);
    let created = cluster.call("node-0", "POST", "/v1/pins", &pin);
    let path = format!("/v1/pins/{}", created["id"].as_str().unwrap());
    until("the pin is built", DEADLINE, || {
        let pin = cluster.call("node-0", "GET", &path, &Value::Null);
        (pin["state"] == "ready" || pin["state"] == "failed").then_some(pin)
    })
}

fn sha256(bytes: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(bytes))
}

fn describe_image(layer: &[u8]) -> Vec<u8> {
    let blob = |bytes: &[u8]| json!({ "digest": format!("sha256:{}", sha256(bytes)), "size": bytes.len() });
    let kind = "application/vnd.oci.image.manifest.v1+json";
    let manifest = json!({ "schemaVersion": 2, "mediaType": kind, "config": blob(b"{}"), "layers": [blob(layer)] });
    manifest.to_string().into_bytes()
}

/// A registry that requires a token for every request, and a login for `team/...`.
fn answer_as_registry(request: &ScriptedRequest, state: u16, layer: &[u8]) -> UpstreamAnswer {
    if [SHOWS_LOGIN_PAGE, SHOWS_LOGIN_TEXT].contains(&state)
        && !request.target.starts_with("/token")
    {
        let kind = if state == SHOWS_LOGIN_PAGE { "html\r\nETag: \"login\"" } else { "plain" };
        return (200, format!("Content-Type: text/{kind}"), b"Please log in".to_vec());
    }
    let is_private = state == IS_PRIVATE || request.target.starts_with("/v2/team/");
    let registry = ScriptedRegistry {
        token_lifetime_s: 1,
        is_token_server_down: state == LACKS_TOKENS,
        ..ScriptedRegistry::default()
    };
    if let Some(response) = registry.intercept(request, !is_private) {
        return response;
    }
    if request.target.contains("/tags/list") && state == REFUSES_TAGS {
        return (403, "X-Why: unlisted".to_owned(), Vec::new());
    }
    if request.target.contains("/tags/list") || state == LACKS_IMAGES {
        let status = if request.target.contains("/tags/list") { 200 } else { 404 };
        return (status, "Content-Type: application/json".to_owned(), b"{}".to_vec());
    }
    let is_blob = request.target.contains("/blobs/");
    let body = match is_blob {
        true if request.target.contains(&sha256(b"{}")) => b"{}".to_vec(),
        true => layer.to_vec(),
        false => describe_image(if state == CHANGED { b"newer" } else { layer }),
    };
    let kind = if is_blob { "octet-stream" } else { "vnd.oci.image.manifest.v1+json" };
    let digest = sha256(&body);
    let lines = format!(
        "Content-Type: application/{kind}\r\nDocker-Content-Digest: sha256:{digest}\r\nX-Account: ann"
    );
    (200, lines, body)
}

fn start_registry(cluster: &Cluster, layer: &[u8]) -> PinnedUpstream {
    let site = json!({
        "preset": "registry", "follow": [], "links": [], "registries": [],
        "ttl": { "min_s": 0, "stale_if_error_s": 0 }, "rights": { "remember_s": 0 },
    });
    let layer = layer.to_vec();
    PinnedUpstream::start(cluster, site, move |request, state| {
        answer_as_registry(request, state, &layer)
    })
}

#[test]
fn a_node_that_was_away_serves_a_pinned_image_by_its_tag() {
    let cluster = reserve_cluster(2);
    let layer = generate_bytes(1, 700_000);
    let registry = start_registry(&cluster, &layer);
    let manifest = describe_image(&layer);
    cluster.stop_member("node-1");
    let pin = registry.pin(&cluster, json!({ "name": registry.name_image("open/app:1") }));
    let digest = format!("sha256:{}", sha256(&manifest));
    let blob = format!("/v2/open/app/blobs/sha256:{}", sha256(&layer));

    // While the registry works, its responses take precedence over the pin, including its challenges.
    registry.set(CHANGED);
    registry.expect(0, TAG, GUEST, &describe_image(b"newer"));
    registry.wait_for(0, "HEAD", TAG, &[], 401);
    registry.set(503);
    let _node = cluster.revive("node-1");
    for (state, headers) in [(503, &[][..]), (LACKS_TOKENS, &[]), (LACKS_IMAGES, GUEST)] {
        registry.set(state);
        registry.expect(1, TAG, headers, &manifest);
        let head = registry.wait_for(1, "HEAD", TAG, headers, 200).head;
        assert_eq!(head.header("docker-content-digest"), digest);
        assert_eq!(head.header("content-length"), manifest.len().to_string());
        assert_eq!((head.header("x-account"), head.header("shoal-pinned")), ("", ""));
        registry.expect(1, &format!("/v2/open/app/manifests/{digest}"), headers, &manifest);
        registry.expect(1, &blob, headers, &layer);
    }
    assert_eq!(registry.send(1, "GET", &blob.replace("/app/", "/other/"), GUEST).head.status, 404);
    registry.set(HANGS);
    registry.expect(1, TAG, &[], &manifest);
    registry.set(503);
    cluster.call("node-0", "DELETE", &pin, &Value::Null);
    registry.wait_for(1, "GET", TAG, &[], 503);
}

#[test]
fn an_image_that_turns_private_is_not_served_in_a_later_outage() {
    let cluster = share_cluster(2);
    let registry = start_registry(&cluster, b"layer");
    registry.pin(&cluster, json!({ "name": registry.name_image("open/app:1") }));
    let blob = format!("/v2/open/app/blobs/sha256:{}", sha256(b"layer"));
    // Node 0 sees the upstream in a state; then both nodes must answer `expected` in an outage.
    let show_then_fail = |state: u16, target: &str, status: u16, expected: u16| {
        until(&format!("after state {state}, an outage gives {expected}"), DEADLINE, || {
            registry.set(state);
            registry.wait_for(0, "GET", target, GUEST, status);
            // A guest's check may follow the response.
            thread::sleep(Duration::from_millis(200));
            registry.set(503);
            let requests = [(0, TAG), (1, TAG), (1, blob.as_str())];
            let statuses =
                requests.map(|(node, it)| registry.send(node, "GET", it, &[]).head.status);
            (statuses == [expected; 3]).then_some(())
        });
    };
    show_then_fail(LACKS_IMAGES, "/v2/open/app/manifests/unknown", 404, 200);
    show_then_fail(IS_PRIVATE, "/v2/open/app/manifests/unpinned", 401, 503);
    show_then_fail(WORKS, TAG, 200, 200);
    show_then_fail(REFUSES_TAGS, "/v2/open/app/tags/list", 403, 200);
    show_then_fail(IS_PRIVATE, "/v2/open/app/tags/list?n=5", 401, 503);
    show_then_fail(WORKS, TAG, 200, 200);
    for state in [SHOWS_LOGIN_PAGE, SHOWS_LOGIN_TEXT] {
        show_then_fail(state, TAG, 200, 503);
        show_then_fail(WORKS, TAG, 200, 200);
    }
    // This registry hides a private repository.
    show_then_fail(404, TAG, 404, 503);
}

#[test]
fn a_private_image_stays_closed_unless_its_pin_opens_it() {
    let cluster = share_cluster(2);
    let registry = start_registry(&cluster, b"layer");
    let unpinned = start_registry(&cluster, b"");
    let login = json!({ "user": "ann", "password": "secret" });
    registry.pin(&cluster, json!({ "name": registry.name_image("team/closed:1"), "login": login }));
    registry.pin(
        &cluster,
        json!({ "name": registry.name_image("team/shown:1"), "login": login, "outage_readers": "anyone" }),
    );
    let blob = format!("blobs/sha256:{}", sha256(b"layer"));
    // Members must get their challenge, or they would never see a moved tag.
    registry.wait_for(0, "GET", "/v2/team/shown/manifests/1", &[], 401);
    for (state, node) in [401, 404, 503].into_iter().flat_map(|it| [(it, 0), (it, 1)]) {
        registry.set(state);
        registry.expect(node, &format!("/v2/team/shown/{blob}"), GUEST, b"layer");
        for target in ["manifests/1", &blob] {
            let reply = registry.send(node, "GET", &format!("/v2/team/closed/{target}"), GUEST);
            assert_eq!(reply.head.status, state, "{target}");
        }
    }
    unpinned.set(503);
    registry.expect(1, "/v2/", &[], b"");
    assert_eq!(unpinned.send(1, "GET", "/v2/", &[]).head.status, 503);
}

/// A model hub. The branch of `org/moving` moves once its files have been listed. The revision of
/// `org/personal` names its reader, although its entity-tag stays the same.
fn start_hub(cluster: &Cluster) -> PinnedUpstream {
    let site = json!({
        "preset": "huggingface", "follow": [], "links": [], "registries": [],
        "ttl": { "stale_if_error_s": 0 }, "rights": { "remember_s": 0 },
    });
    let has_moved = AtomicBool::new(false);
    PinnedUpstream::start(cluster, site, move |request, _| {
        let json = "Content-Type: application/json\r\nETag: W/\"1\"".to_owned();
        let tree = json!([{ "type": "file", "path": "config.json", "size": 6 }]);
        let moves = request.target.contains("/moving/tree/");
        let is_moved = has_moved.fetch_or(moves, Ordering::Relaxed);
        let commit = if is_moved { "f".repeat(40) } else { COMMIT.to_owned() };
        let mut revision = json!({ "sha": commit });
        if request.target.contains("/personal/") && request.head.contains("bearer ann") {
            revision["reader"] = json!("ann");
        }
        match &request.target {
            target if target.contains("/revision/") => (200, json, revision.to_string().into()),
            target if target.contains("/tree/") => (200, json, tree.to_string().into()),
            _ => (200, format!("ETag: \"c\"\r\nX-Repo-Commit: {COMMIT}"), b"config".to_vec()),
        }
    })
}

#[test]
fn a_pinned_model_is_served_by_branch_and_by_commit() {
    let cluster = share_cluster(2);
    let hub = start_hub(&cluster);
    hub.pin(&cluster, json!({ "name": "model:org/m" }));
    hub.pin(&cluster, json!({ "name": "model:org/open", "outage_readers": "anyone" }));
    let moved = build_pin(&cluster, json!({ "name": "model:org/moving", "site": hub.site.name() }));
    assert!(moved["error"].as_str().unwrap().contains("pin it again"), "{moved}");
    let revision = json!({ "sha": COMMIT }).to_string();
    for (state, model) in [(503, "org/m"), (401, "org/open"), (404, "org/open")] {
        hub.set(state);
        hub.expect(1, &format!("/api/models/{model}/revision/main"), &[], revision.as_bytes());
        for name in [COMMIT, "main"] {
            let file = format!("/{model}/resolve/{name}/config.json");
            hub.expect(1, &file, &[], b"config");
            let head = hub.wait_for(1, "HEAD", &file, &[], 200).head;
            let described = ["x-repo-commit", "etag", "content-length"].map(|it| head.header(it));
            assert_eq!(described, [COMMIT, "\"c\"", "6"]);
        }
    }
    // Hubs hide a private model from other users behind a 404.
    let file = "/org/m/resolve/main/config.json";
    until("the hidden model stays closed in an outage", DEADLINE, || {
        hub.set(404);
        hub.wait_for(1, "GET", file, GUEST, 404);
        hub.set(503);
        (hub.send(0, "GET", file, &[]).head.status == 503).then_some(())
    });
}

#[test]
fn a_model_that_is_pinned_with_a_login_is_public_only_if_guests_get_the_same_bytes() {
    let cluster = share_cluster(2);
    let hub = start_hub(&cluster);
    for name in ["model:org/personal", "model:org/m"] {
        hub.pin(&cluster, json!({ "name": name, "login": { "token": "ann" } }));
    }
    hub.set(503);
    hub.wait_for(1, "GET", "/api/models/org/m/revision/main", &[], 200);
    let personal = hub.send(1, "GET", "/api/models/org/personal/revision/main", &[]);
    assert_eq!(personal.head.status, 503);
}

#[test]
fn a_pinned_url_outlasts_a_newer_version_but_not_a_purge() {
    let cluster = share_cluster(2);
    let web = PinnedUpstream::start(&cluster, json!({}), |_, state| {
        let lines =
            format!("ETag: \"{state}\"\r\nCache-Control: no-cache\r\nVary: Accept-Language");
        (200, lines, if state == WORKS { b"first".to_vec() } else { b"second".to_vec() })
    });
    let url = format!("http://{}.test/a", web.site.name());
    web.pin(&cluster, json!({ "name": url }));
    web.set(CHANGED);
    (0..2).for_each(|node| web.expect(node, "/a", &[], b"second"));
    web.set(404);
    cluster.call(
        "node-0",
        "POST",
        "/v1/purge",
        &json!({ "purges": [{ "url": url }], "soft": true }),
    );
    (0..2).for_each(|node| web.expect(node, "/a", &[], b"first"));
    assert_eq!(web.wait_for(1, "GET", "/a", &[("range", "bytes=1-2")], 206).body, b"ir");
    assert_eq!(web.send(1, "GET", "/a", &[("accept-language", "de")]).head.status, 404);
    web.set(403);
    assert_eq!(web.send(1, "GET", "/a", &[]).head.status, 403);
    web.set(404);
    cluster.call("node-0", "POST", "/v1/purge", &json!({ "purges": [{ "url": url }] }));
    for node in [0, 1] {
        assert_eq!(web.send(node, "GET", "/a", &[]).head.status, 404);
    }
}

#[test]
fn every_node_serves_a_pin_without_super_nodes() {
    let cluster = reserve_cluster(2);
    let site = json!({ "ttl": { "stale_after_ms": 2_000 }, "first_byte_timeout_ms": 120_000 });
    let web = PinnedUpstream::start(&cluster, site, |_, _| {
        (200, "ETag: \"1\"\r\nCache-Control: no-cache".to_owned(), b"kept".to_vec())
    });
    web.pin(&cluster, json!({ "name": format!("http://{}.test/a", web.site.name()) }));
    web.expect(0, "/unpinned", &[], b"kept");
    let wait_for_all = |series: &str| {
        let is_set = |node: &&str| cluster.metric(node, series) == 1.0;
        until(series, DEADLINE, || ["node-0", "node-1"].iter().all(is_set).then_some(()));
    };
    wait_for_all("shoal_pins{state=\"ready\"}");
    cluster.kill("super-0");
    wait_for_all("shoal_mode{mode=\"pure\"}");
    web.set(503);
    for node in [0, 1] {
        web.expect(node, "/a", &[], b"kept");
        assert_eq!(web.send(node, "GET", "/unpinned", &[]).head.status, 503);
    }
    web.set(HANGS);
    assert_eq!(web.send(1, "GET", "/a", &[]).body, b"kept");
}

#[test]
fn a_cached_error_does_not_hide_a_pin() {
    let cluster = share_cluster(2);
    // Its errors are cached; the second is too long for the catalog, and so gets a file.
    let web = PinnedUpstream::start(&cluster, json!({}), |request, state| {
        let error_bytes = if request.target == "/long" { 200_000 } else { 10 };
        match state {
            WORKS => (200, "ETag: \"1\"\r\nCache-Control: no-cache".to_owned(), b"kept".to_vec()),
            _ => (404, "Cache-Control: max-age=600".to_owned(), generate_bytes(1, error_bytes)),
        }
    });
    for target in ["/short", "/long"] {
        web.set(WORKS);
        web.pin(&cluster, json!({ "name": format!("http://{}.test{target}", web.site.name()) }));
        web.set(CHANGED);
        web.expect(1, target, &[], b"kept");
        // The unpinned URL's error is soon cached, like that of the pinned URL.
        until("an error is cached", DEADLINE, || {
            assert_eq!(web.send(1, "GET", target, &[]).body, b"kept");
            let unpinned = web.send(1, "GET", &format!("{target}?unpinned"), &[]).head;
            unpinned.header("cache-status").contains("hit").then_some(())
        });
        (0..20).for_each(|_| assert_eq!(web.send(1, "GET", target, &[]).head.status, 200));
    }
}

#[test]
fn a_pinned_object_in_parts_outlasts_a_flood() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 1);
    let cluster = setup.flags(&["--store-budget", "20MiB"]).start();
    let large = "/o/9000000/large";
    let unpinned = "/o/1000000/unpinned";
    let get = |target: &str, range: &str| {
        let headers = if range.is_empty() { None } else { Some(("range", range)) };
        cluster.edge(0).request("GET", target, headers.as_slice()).unwrap()
    };
    // A request for a range makes the node store the object in parts.
    assert_eq!(get(large, "bytes=2000000-2000099").head.status, 206);
    let pin = build_pin(&cluster, json!({ "name": format!("{}{large}", cluster.edge_url(0)) }));
    assert_eq!(pin["state"], "ready", "{pin}");
    assert_eq!(get(unpinned, "").head.status, 200);
    // Twice the store's size. Only objects with two hits are certain to displace older ones.
    for number in 0..40 {
        let mut hits = 0;
        until("the object has two hits", DEADLINE, || {
            let head = get(&format!("/o/1000000/flood-{number}"), "").head;
            assert_eq!(head.status, 200);
            hits += usize::from(head.header("cache-status").contains("hit"));
            (hits == 2).then_some(())
        });
        // The first part stays, so that a response can begin although the others are evicted.
        assert_eq!(get(large, "bytes=0-99").head.status, 206);
    }
    let body = origin.body(large);
    drop(origin);
    assert_eq!(get(unpinned, "").head.status, 502);
    assert!(get(large, "").body == body, "the whole object differs");
    assert_eq!(get(large, "bytes=8000000-8000099").body, body[8_000_000..8_000_100]);
}

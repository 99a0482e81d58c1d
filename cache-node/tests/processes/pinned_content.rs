//! Pinned content while its upstream fails, hangs, or has changed or deleted it.

use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::common::{
    AfterReply, Cluster, ClusterSetup, Reply, ScriptedOrigin, ScriptedRequest, Site,
    generate_bytes, turn, until,
};

const DEADLINE: Duration = Duration::from_secs(60);
const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";
/// The states of an upstream, besides the status that it answers with.
const WORKS: u16 = 200;
const CHANGED: u16 = 1;
const HANGS: u16 = 2;
const LACKS_TOKENS: u16 = 3;

/// Status, header lines and body.
type UpstreamAnswer = (u16, String, Vec<u8>);

/// An upstream whose script gets its state, and its site. The site keeps nothing for outages.
struct PinnedUpstream {
    site: Site,
    state: Arc<AtomicU16>,
    _origin: ScriptedOrigin,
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
                failure @ 400.. => {
                    write_answer(request, out, (failure, "X-Why: set".to_owned(), Vec::new()))
                }
                state => write_answer(request, out, script(request, state)),
            });
        Self { site: cluster.add_site_with(origin.url(), site), state, _origin: origin }
    }

    fn set(&self, state: u16) {
        self.state.store(state, Ordering::Relaxed);
    }

    fn send(&self, node: usize, method: &str, target: &str, headers: &[(&str, &str)]) -> Reply {
        self.site.edge(node).request(method, target, headers).unwrap()
    }

    /// Waits until a node serves `body`: it may not know the newest pin yet.
    fn expect(&self, node: usize, target: &str, body: &[u8]) {
        until(&format!("node-{node} serves {target}"), DEADLINE, || {
            let reply = self.send(node, "GET", target, &[]);
            (reply.head.status == 200 && reply.body == body).then_some(())
        });
    }

    /// Creates a pin with one copy, waits until it is ready, and returns its path.
    fn pin(&self, cluster: &Cluster, mut pin: Value) -> String {
        (pin["site"], pin["copies"]) = (json!(self.site.name()), json!(1));
        let created = cluster.call("node-0", ("POST", "/v1/pins"), &pin);
        let path = format!("/v1/pins/{}", created["id"].as_str().unwrap());
        until("the pin is ready", DEADLINE, || {
            let pin = cluster.call("node-0", ("GET", &path), &Value::Null);
            assert_ne!(pin["state"], "failed", "{pin}");
            (pin["state"] == "ready").then_some(())
        });
        path
    }
}

fn write_answer(
    request: &ScriptedRequest,
    out: &mut TcpStream,
    (status, lines, body): UpstreamAnswer,
) -> std::io::Result<AfterReply> {
    write!(out, "HTTP/1.1 {status} X\r\n{lines}\r\nContent-Length: {}\r\n\r\n", body.len())?;
    if !request.head.starts_with("head ") {
        out.write_all(&body)?;
    }
    Ok(AfterReply::Keep)
}

fn sha256(bytes: &[u8]) -> String {
    format!("{:x}", Sha256::digest(bytes))
}

fn start_cluster(folder: &Path) -> Cluster {
    let unused = ScriptedOrigin::start(|_, _| Ok(AfterReply::Close));
    ClusterSetup::new(folder, unused.url()).members(1, 2).flags(&["--host", "a.test"]).start()
}

fn describe_image(layer: &[u8]) -> Vec<u8> {
    let blob = |bytes: &[u8]| json!({ "digest": format!("sha256:{}", sha256(bytes)), "size": bytes.len() });
    let kind = "application/vnd.oci.image.manifest.v1+json";
    let manifest = json!({ "schemaVersion": 2, "mediaType": kind, "config": blob(b"{}"), "layers": [blob(layer)] });
    manifest.to_string().into_bytes()
}

/// A registry that wants a token for everything. Only a login opens `team/...`.
fn answer_as_registry(request: &ScriptedRequest, state: u16, layer: &[u8]) -> UpstreamAnswer {
    if request.target.starts_with("/token") {
        let token = if request.head.contains("authorization: basic") { "member" } else { "guest" };
        let status = if state == LACKS_TOKENS { 503 } else { 200 };
        return (
            status,
            "Content-Type: application/json".to_owned(),
            json!({ "token": token }).to_string().into_bytes(),
        );
    }
    let needed = if request.target.starts_with("/v2/team/") { "bearer member" } else { "bearer " };
    if !request.head.contains(needed) {
        let host = request.head.lines().find_map(|line| line.strip_prefix("host: ")).unwrap();
        return (
            401,
            format!("WWW-Authenticate: Bearer realm=\"http://{host}/token\",service=\"r\""),
            Vec::new(),
        );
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
    let (_turn, folder) = (turn(), tempfile::tempdir().unwrap());
    let cluster = start_cluster(folder.path());
    let layer = generate_bytes(1, 700_000);
    let (registry, manifest) = (start_registry(&cluster, &layer), describe_image(&layer));
    cluster.stop_member("node-1");
    let pin = registry.pin(&cluster, json!({ "name": "image:open/app:1" }));
    let tag = "/v2/open/app/manifests/1";
    let blob = format!("/v2/open/app/blobs/sha256:{}", sha256(&layer));

    registry.set(CHANGED);
    let current = registry.send(0, "GET", tag, &[("authorization", "Bearer guest")]);
    assert_eq!(current.body, describe_image(b"newer"), "a working registry decides");
    assert_eq!(registry.send(0, "HEAD", tag, &[]).head.status, 401, "and so does its challenge");
    registry.set(503);
    let _node = cluster.revive("node-1");
    registry.expect(1, "/v2/", b"");
    for state in [503, 404, LACKS_TOKENS] {
        registry.set(state);
        registry.expect(1, tag, &manifest);
        let head = registry.send(1, "HEAD", tag, &[]).head;
        assert_eq!(head.header("docker-content-digest"), format!("sha256:{}", sha256(&manifest)));
        assert_eq!(head.header("content-length"), manifest.len().to_string());
        assert_eq!((head.header("x-account"), head.header("shoal-pinned")), ("", ""));
        registry.expect(
            1,
            &format!("/v2/open/app/manifests/sha256:{}", sha256(&manifest)),
            &manifest,
        );
        registry.expect(1, &blob, &layer);
    }
    registry.set(HANGS);
    registry.expect(1, tag, &manifest);
    registry.set(404);
    assert_eq!(registry.send(1, "GET", &blob.replace("/app/", "/other/"), &[]).head.status, 404);
    cluster.call("node-0", ("DELETE", &pin), &Value::Null);
    until("the tag is gone", DEADLINE, || {
        (registry.send(1, "GET", tag, &[]).head.status == 404).then_some(())
    });
}

#[test]
fn a_private_image_stays_closed_unless_its_pin_opens_it() {
    let (_turn, folder) = (turn(), tempfile::tempdir().unwrap());
    let cluster = start_cluster(folder.path());
    let registry = start_registry(&cluster, b"layer");
    let login = json!({ "user": "ann", "password": "secret" });
    registry.pin(&cluster, json!({ "name": "image:team/closed:1", "login": login }));
    registry.pin(
        &cluster,
        json!({ "name": "image:team/shown:1", "login": login, "outage_readers": "anyone" }),
    );
    let blob = format!("blobs/sha256:{}", sha256(b"layer"));
    let guest = [("authorization", "Bearer guest")];
    assert_eq!(registry.send(0, "GET", "/v2/team/shown/manifests/1", &guest).head.status, 401);
    for state in [503, 404] {
        registry.set(state);
        for node in [0, 1] {
            registry.expect(node, &format!("/v2/team/shown/{blob}"), b"layer");
            for target in ["manifests/1", &blob] {
                let reply =
                    registry.send(node, "GET", &format!("/v2/team/closed/{target}"), &guest);
                assert_eq!(reply.head.status, state, "{target}");
            }
        }
    }
}

#[test]
fn a_pinned_model_is_served_by_branch_and_by_commit() {
    let (_turn, folder) = (turn(), tempfile::tempdir().unwrap());
    let cluster = start_cluster(folder.path());
    let site = json!({
        "preset": "huggingface", "follow": [], "links": [], "registries": [],
        "ttl": { "stale_if_error_s": 0 }, "rights": { "remember_s": 0 },
    });
    let revision = json!({ "sha": COMMIT }).to_string().into_bytes();
    let document = revision.clone();
    let hub = PinnedUpstream::start(&cluster, site, move |request, _| {
        let json = "Content-Type: application/json\r\nETag: W/\"1\"".to_owned();
        let tree = json!([{ "type": "file", "path": "config.json", "size": 6 }]);
        match &request.target {
            target if target.contains("/revision/") => (200, json, document.clone()),
            target if target.contains("/tree/") => (200, json, tree.to_string().into_bytes()),
            _ => (200, format!("ETag: \"c\"\r\nX-Repo-Commit: {COMMIT}"), b"config".to_vec()),
        }
    });
    hub.pin(&cluster, json!({ "name": "model:org/m" }));
    for state in [503, 404] {
        hub.set(state);
        hub.expect(1, "/api/models/org/m/revision/main", &revision);
        for name in [COMMIT, "main"] {
            let file = format!("/org/m/resolve/{name}/config.json");
            hub.expect(1, &file, b"config");
            let head = hub.send(1, "HEAD", &file, &[]).head;
            let described = ["x-repo-commit", "etag", "content-length"].map(|it| head.header(it));
            assert_eq!(described, [COMMIT, "\"c\"", "6"]);
        }
    }
}

#[test]
fn a_pinned_url_outlasts_a_newer_version_but_not_a_purge() {
    let (_turn, folder) = (turn(), tempfile::tempdir().unwrap());
    let cluster = start_cluster(folder.path());
    let web = PinnedUpstream::start(&cluster, json!({}), |_, state| {
        let lines =
            format!("ETag: \"{state}\"\r\nCache-Control: no-cache\r\nVary: Accept-Language");
        (200, lines, if state == WORKS { b"first".to_vec() } else { b"second".to_vec() })
    });
    let url = format!("http://{}.test/a", web.site.name());
    web.pin(&cluster, json!({ "name": url }));
    web.set(CHANGED);
    (0..2).for_each(|node| web.expect(node, "/a", b"second"));
    web.set(404);
    cluster.call(
        "node-0",
        ("POST", "/v1/purge"),
        &json!({ "purges": [{ "url": url }], "soft": true }),
    );
    (0..2).for_each(|node| web.expect(node, "/a", b"first"));
    assert_eq!(web.send(1, "GET", "/a", &[("range", "bytes=1-2")]).body, b"ir");
    assert_eq!(web.send(1, "GET", "/a", &[("accept-language", "de")]).head.status, 404);
    cluster.call("node-0", ("POST", "/v1/purge"), &json!({ "purges": [{ "url": url }] }));
    for node in [0, 1] {
        assert_eq!(web.send(node, "GET", "/a", &[]).head.status, 404);
    }
}

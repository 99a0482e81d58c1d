//! Tests the metadata that clients request for a pinned image or model, and tags or branches that have
//! moved.

use std::collections::HashMap;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::{
    CHANGED, COMMIT, DEADLINE, GUEST, HANGS, IS_PRIVATE, LACKS_TOKENS, PinnedUpstream,
    UpstreamAnswer, WORKS, answer_as_registry, describe_image, sha256, start_registry,
};
use crate::common::{Cluster, ScriptedRequest, reserve_cluster, share_cluster, until};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const BUNDLE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";

/// The content of a repository keyed by path suffix, and the digest of its tag `1`.
#[derive(Clone, Default)]
struct SignedImage {
    content: HashMap<String, Vec<u8>>,
    digest: String,
    referrers: Vec<Value>,
}

impl SignedImage {
    /// Two platforms with an attestation, a signature under cosign's tag, and two referrers.
    fn new() -> Self {
        let mut this = Self::default();
        this.add("blobs", b"{}");
        let [mut own, mut other, mut attestation, _, mut bundle, mut sbom] =
            ["own", "other", "provenance", "signature", "bundle", "sbom"].map(|layer| {
                this.add("blobs", layer.as_bytes());
                this.add("manifests", &describe_image(layer.as_bytes()))
            });
        own["platform"] = json!({ "os": "linux", "architecture": "riscv64" });
        other["platform"] = json!({ "os": "linux", "architecture": "s390x" });
        attestation["platform"] = json!({ "os": "unknown", "architecture": "unknown" });
        attestation["annotations"] = json!({ "vnd.docker.reference.digest": own["digest"] });
        let index = json!({ "manifests": [own, other, attestation] }).to_string().into_bytes();
        this.add("manifests", &index);
        this.digest = format!("sha256:{}", sha256(&index));
        this.content.insert(this.name_tag(".sig"), describe_image(b"signature"));
        this.content.insert("manifests/1".to_owned(), index);
        (bundle["artifactType"], sbom["artifactType"]) = (json!(BUNDLE), json!("text/spdx"));
        Self { referrers: vec![bundle, sbom], ..this }
    }

    fn add(&mut self, kind: &str, body: &[u8]) -> Value {
        let digest = format!("sha256:{}", sha256(body));
        self.content.insert(format!("{kind}/{digest}"), body.to_vec());
        json!({ "digest": digest, "size": body.len() })
    }

    fn name_tag(&self, suffix: &str) -> String {
        format!("manifests/{}{suffix}", self.digest.replace(':', "-"))
    }

    /// Repositories called `old` lack the referrers API, and others list one referrer per page. Guests
    /// get no list of tags, so a missing tag could be mistaken for a hidden repository.
    fn answer(&self, request: &ScriptedRequest, state: u16) -> UpstreamAnswer {
        let of_login = answer_as_registry(request, state, b"");
        if of_login.0 != 200 || request.target.starts_with("/token") {
            return of_login;
        }
        let list = |referrers: &[Value], link: &str| {
            let index = json!({ "schemaVersion": 2, "manifests": referrers, "reader": "ann" });
            (200, format!("Content-Type: {INDEX}{link}"), index.to_string().into_bytes())
        };
        let end = request.target.splitn(5, '/').nth(4).unwrap_or_default();
        let listed =
            if request.target.contains("/old/") { None } else { end.strip_prefix("referrers/") };
        if let Some(subject) = listed {
            let link = format!("\r\nLink: <{}?last=1>; rel=\"next\"", request.target);
            return match subject.strip_prefix(&self.digest) {
                Some("") => list(&self.referrers[..1], &link),
                Some(_) => list(&self.referrers[1..], ""),
                None => list(&[], ""),
            };
        }
        let is_fallback = request.target.contains("/old/") && end == self.name_tag("");
        let fallback = is_fallback.then(|| list(&self.referrers, "").2);
        let by_digest = Some(list(&self.referrers, "").2).filter(|it| end.ends_with(&sha256(it)));
        match self.content.get(end).cloned().or(fallback).or(by_digest) {
            Some(body) => (200, format!("Docker-Content-Digest: sha256:{}", sha256(&body)), body),
            None => (404, "Content-Type: text/plain".to_owned(), b"not found".to_vec()),
        }
    }

    fn start_registry(&self, cluster: &Cluster) -> PinnedUpstream {
        let site = json!({
            "preset": "registry", "follow": [], "links": [], "registries": [],
            "ttl": { "min_s": 0, "stale_if_error_s": 0 }, "rights": { "remember_s": 0 },
        });
        let image = self.clone();
        PinnedUpstream::start(cluster, site, move |request, state| image.answer(request, state))
    }
}

fn pin_image(cluster: &Cluster, registry: &PinnedUpstream, repository: &str, mut pin: Value) {
    pin["name"] = json!(registry.name_image(&format!("{repository}:1")));
    pin["platforms"] = json!(["linux/riscv64"]);
    registry.pin(cluster, pin);
}

#[test]
fn a_pinned_image_has_its_attestations_signatures_and_referrers() {
    let image = SignedImage::new();
    let cluster = share_cluster(2);
    let registry = image.start_registry(&cluster);
    let referrers = format!("referrers/{}", image.digest);
    for repository in ["open/new", "open/old"] {
        pin_image(&cluster, &registry, repository, json!({}));
    }
    // A working registry's 404s and challenges do not close the pin to guests.
    for end in [&referrers, &image.name_tag(".att")] {
        registry.wait_for(1, "GET", &format!("/v2/open/old/{end}"), &[], 401);
        registry.wait_for(1, "GET", &format!("/v2/open/old/{end}"), GUEST, 404);
    }
    let other_layer = format!("blobs/sha256:{}", sha256(b"other"));
    for state in [503, LACKS_TOKENS] {
        registry.set(state);
        for repository in ["open/new", "open/old"] {
            for (end, body) in image.content.iter().filter(|(end, _)| **end != other_layer) {
                registry.expect(1, &format!("/v2/{repository}/{end}"), &[], body);
            }
        }
        let get = |target: String, status| registry.wait_for(1, "GET", &target, &[], status);
        let filter = format!("?artifactType={}", BUNDLE.replace('+', "%2B"));
        for (query, count, applied) in [("", 2, ""), (&filter, 1, "artifactType")] {
            let reply = get(format!("/v2/open/new/{referrers}{query}"), 200);
            let expected = &image.referrers[..count];
            assert_eq!(
                serde_json::from_slice::<Value>(&reply.body).unwrap(),
                json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": expected })
            );
            let headers = ["content-type", "oci-filters-applied"].map(|it| reply.head.header(it));
            assert_eq!(headers, [INDEX, applied]);
        }
        get(format!("/v2/open/old/{referrers}"), 404);
        get(format!("/v2/open/old/{}", image.name_tag("")), 200);
        for suffix in ["", ".att", ".sbom"] {
            let reply = get(format!("/v2/open/new/{}", image.name_tag(suffix)), 404);
            assert!(String::from_utf8_lossy(&reply.body).contains("MANIFEST_UNKNOWN"));
        }
    }
    registry.set(HANGS);
    registry.wait_for(1, "HEAD", &format!("/v2/open/new/{}", image.name_tag(".att")), &[], 404);
    registry.set(503);
    for unknown in [other_layer, format!("referrers/sha256:{}", sha256(b"unknown"))] {
        assert_eq!(
            registry.send(1, "GET", &format!("/v2/open/new/{unknown}"), &[]).head.status,
            503
        );
    }
    let purge = json!({ "name": registry.name_image("open/new:1"), "site": registry.site.name() });
    cluster.call("node-0", "POST", "/v1/purge", &json!({ "purges": [purge] }));
    assert_eq!(registry.send(1, "GET", &format!("/v2/open/new/{referrers}"), &[]).head.status, 503);
}

#[test]
fn referrers_and_missing_tags_have_the_readers_of_their_image() {
    let image = SignedImage::new();
    let cluster = share_cluster(2);
    let registry = image.start_registry(&cluster);
    let login = json!({ "user": "ann", "password": "secret" });
    pin_image(&cluster, &registry, "team/closed", json!({ "login": login }));
    let open = json!({ "login": login, "outage_readers": "anyone" });
    pin_image(&cluster, &registry, "team/shown", open);
    pin_image(&cluster, &registry, "open/app", json!({}));
    let ends = [format!("referrers/{}", image.digest), image.name_tag(".att")];
    let statuses = |repository: &str| {
        let get = |end| registry.send(1, "GET", &format!("/v2/{repository}/{end}"), GUEST);
        ends.each_ref().map(|end| get(end).head.status)
    };
    let expect = |repository: &str, expected: [u16; 2]| {
        let what = format!("{repository} gets {expected:?}");
        until(&what, DEADLINE, || (statuses(repository) == expected).then_some(()));
    };
    registry.set(503);
    expect("open/app", [200, 404]);
    for state in [503, 401] {
        registry.set(state);
        expect("team/shown", [200, 404]);
        assert_eq!(statuses("team/closed"), [state; 2]);
    }
    // A refused list of referrers closes the image too.
    until("the image that turned private is closed", DEADLINE, || {
        registry.set(IS_PRIVATE);
        registry.wait_for(1, "GET", &format!("/v2/open/app/{}", ends[0]), GUEST, 401);
        thread::sleep(Duration::from_millis(200));
        registry.set(503);
        (statuses("open/app") == [503; 2]).then_some(())
    });
    assert_eq!(registry.send(1, "GET", "/v2/open/app/manifests/1", &[]).head.status, 503);
}

/// A hub whose models below `team/` need a token, as all do in the state `IS_PRIVATE`.
fn answer_as_hub(request: &ScriptedRequest, state: u16) -> UpstreamAnswer {
    let target = &request.target;
    let kind = "Content-Type: application/json";
    if (state == IS_PRIVATE || target.contains("/team/")) && !request.head.contains("bearer ann") {
        return (401, "X-Error-Code: RepoNotFound".to_owned(), Vec::new());
    }
    let file = |path: &str| json!({ "type": "file", "path": path, "size": 4, "oid": "1" });
    let commit = if state == CHANGED { "f".repeat(40) } else { COMMIT.to_owned() };
    let document = match target {
        _ if target.contains("/absent") => {
            return (404, "X-Error-Code: EntryNotFound".to_owned(), Vec::new());
        }
        _ if target.contains("/resolve/") => {
            return (200, format!("ETag: \"c\"\r\nX-Repo-Commit: {commit}"), b"file".to_vec());
        }
        _ if target.contains("cursor") => json!([file("onnx/model.onnx")]),
        _ if target.contains("/tree/") => {
            let page = json!([file("config.json"), { "type": "directory", "path": "onnx" }]);
            let lines = format!("{kind}\r\nLink: <{target}&cursor=2>; rel=\"next\"");
            return (200, lines, page.to_string().into_bytes());
        }
        _ => json!({ "sha": commit, "target": target }),
    };
    (200, kind.to_owned(), document.to_string().into_bytes())
}

fn start_hub(cluster: &Cluster) -> PinnedUpstream {
    let site = json!({
        "preset": "huggingface", "follow": [], "links": [], "registries": [],
        "ttl": { "stale_if_error_s": 0 }, "rights": { "remember_s": 0 },
    });
    PinnedUpstream::start(cluster, site, answer_as_hub)
}

#[test]
fn a_pinned_model_answers_for_its_folders_and_for_what_does_not_exist() {
    let cluster = share_cluster(2);
    let hub = start_hub(&cluster);
    let login = json!({ "token": "ann" });
    hub.pin(&cluster, json!({ "name": "model:team/closed", "login": login }));
    let open = json!({ "name": "model:team/shown", "login": login, "outage_readers": "anyone" });
    hub.pin(&cluster, open);
    hub.pin(&cluster, json!({ "name": "model:org/m", "exclude": ["*.onnx"] }));
    let list_missing = |model: &str, revision: &str| {
        let folder = format!("/api/models/{model}/tree/{revision}/absent?recursive=False");
        [("HEAD", format!("/{model}/resolve/{revision}/absent.json")), ("GET", folder)]
    };
    let expect_missing = |model: &str, status: u16| {
        for (method, target) in ["main", COMMIT].iter().flat_map(|it| list_missing(model, it)) {
            let head = hub.wait_for(1, method, &target, &[], status).head;
            let described = ["x-error-code", "x-repo-commit"].map(|name| head.header(name));
            assert_eq!(described == ["EntryNotFound", COMMIT], status == 404, "{target}");
        }
    };
    // A working hub's 404s do not close the pin to guests.
    for (method, target) in list_missing("org/m", "main") {
        assert_eq!(hub.wait_for(1, method, &target, &[], 404).head.header("x-repo-commit"), "");
    }
    hub.set(503);
    expect_missing("org/m", 404);
    for target in ["/api/models/org/m".to_owned(), format!("/api/models/org/m/revision/{COMMIT}")] {
        let document = json!({ "sha": COMMIT, "target": target }).to_string();
        hub.expect(1, &target, &[], document.as_bytes());
    }
    for (end, expected) in [
        ("", &["config.json", "onnx"][..]),
        ("?recursive=True&expand=False", &["config.json", "onnx", "onnx/model.onnx"]),
        ("/onnx", &["onnx/model.onnx"]),
    ] {
        let reply = hub.wait_for(1, "GET", &format!("/api/models/org/m/tree/main{end}"), &[], 200);
        let entries: Vec<Value> = serde_json::from_slice(&reply.body).unwrap();
        let paths: Vec<_> = entries.iter().map(|entry| entry["path"].as_str().unwrap()).collect();
        assert_eq!(paths, expected);
    }
    for unknown in ["/org/m/resolve/main/onnx/model.onnx", "/org/m/resolve/other/absent.json"] {
        assert_eq!(hub.send(1, "HEAD", unknown, &[]).head.status, 503, "{unknown}");
    }
    for state in [503, IS_PRIVATE] {
        hub.set(state);
        expect_missing("team/shown", 404);
        expect_missing("team/closed", if state == 503 { 503 } else { 401 });
    }
    // If the hub refuses a guest's request for a missing file, the model is closed to guests too.
    until("the model that turned private is closed", DEADLINE, || {
        hub.set(IS_PRIVATE);
        hub.wait_for(1, "HEAD", "/org/m/resolve/main/absent.json", &[], 401);
        hub.set(503);
        let listing = hub.send(1, "GET", "/api/models/org/m/tree/main", &[]);
        (listing.head.status == 503).then_some(())
    });
    expect_missing("org/m", 503);
}

#[test]
fn the_list_of_pins_shows_names_that_have_moved_or_could_not_be_compared() {
    let cluster = reserve_cluster(2);
    let registry = start_registry(&cluster, b"layer");
    let hub = start_hub(&cluster);
    let [pinned, newer] = [b"layer", b"newer"].map(|it| sha256(&describe_image(it)));
    let by_digest = registry.name_image(&format!("open/app@sha256:{pinned}"));
    registry.pin(&cluster, json!({ "name": registry.name_image("open/app:1"), "id": "tag" }));
    registry.pin(&cluster, json!({ "name": by_digest, "id": "digest" }));
    hub.pin(&cluster, json!({ "name": "model:org/m", "id": "branch" }));
    let list = |state: u16, flags: &[&str]| {
        registry.set(state);
        hub.set(state);
        let done = cluster.control("super-0", &[&["pins"], flags].concat());
        assert_eq!(done.code, Some(0), "{}", done.errors);
        done.output
    };
    let compare = |state: u16| {
        let list: Value = serde_json::from_str(&list(state, &["--json"])).unwrap();
        let find = |id: &str| list["pins"].as_array().unwrap().iter().find(|pin| pin["id"] == id);
        assert_eq!(find("digest").unwrap()["upstream"], Value::Null);
        ["tag", "branch"].map(|id| find(id).unwrap()["upstream"]["has_moved"].as_bool())
    };
    assert_eq!([WORKS, CHANGED].map(compare), [[Some(false); 2], [Some(true); 2]]);
    // The token expires, so the outage also fails its renewal.
    thread::sleep(Duration::from_secs(1));
    assert_eq!([503, HANGS].map(compare), [[None; 2]; 2]);
    let moved = list(CHANGED, &[]);
    assert!(moved.contains(&format!("open/app:1 has moved to sha256:{newer}")), "{moved}");
    assert!(moved.contains("branch: model:org/m has moved to ffff"), "{moved}");
    let failed = list(503, &[]);
    let expected = "could not compare model:org/m with the upstream: the origin answers 503";
    assert!(failed.contains(expected), "{failed}");
    let count_requests = || {
        let before = hub.origin.requests();
        assert!(!list(CHANGED, &["--no-compare"]).contains("moved"));
        hub.origin.requests() - before
    };
    // The node probes its pins once a minute, whatever is listed.
    until("a listing sends no request", DEADLINE, || (count_requests() == 0).then_some(()));
}

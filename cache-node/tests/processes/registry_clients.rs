//! The preset `registry` with registries that behave like the public ones, and with the clients of a
//! mirror. All cases share one cluster.

use std::fs;
use std::io::{self, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use crate::common::{
    AfterReply, Client, Cluster, ClusterSetup, Reply, ScriptedOrigin, ScriptedRegistry,
    ScriptedRequest, digest, generate_bytes, run, turn, until,
};
use crate::redirects::set_site;

const DEADLINE: Duration = Duration::from_secs(20);
const CONFIG: &[u8] = br#"{"architecture":"amd64","os":"linux","rootfs":{"type":"layers"}}"#;
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
/// Larger than the remainder that a node finishes filling after its readers have disconnected.
static LAYER: LazyLock<Vec<u8>> = LazyLock::new(|| generate_bytes(0, 6_000_000));

/// Answers like a file server, which honours `HEAD` and ranges.
fn answer(
    request: &ScriptedRequest,
    out: &mut TcpStream,
    status: u16,
    lines: &str,
    body: &[u8],
) -> io::Result<AfterReply> {
    let honoured_range = if status == 200 { request.range } else { None };
    let (status, range, body) = match honoured_range {
        Some((first, last)) => {
            let last = last.min(body.len() - 1);
            (
                206,
                format!("content-range: bytes {first}-{last}/{}\r\n", body.len()),
                &body[first..=last],
            )
        }
        None => (status, String::new(), body),
    };
    crate::common::answer(request, out, status, &format!("{range}{lines}"), body)
}

/// Counts the complete downloads of a target.
fn downloads(host: &ScriptedOrigin, target: &str) -> usize {
    let is_whole =
        |asked: &&ScriptedRequest| asked.head.starts_with("get ") && asked.range.is_none();
    host.requests_for(target).iter().filter(is_whole).count()
}

fn manifest(registry: &str) -> Vec<u8> {
    let kind = "application/vnd.oci.image.config.v1+json";
    let config = json!({ "mediaType": kind, "digest": digest(CONFIG), "size": CONFIG.len() });
    let document = json!({
        "schemaVersion": 2, "mediaType": MANIFEST_TYPE, "config": config, "layers": [],
        "annotations": { "registry": registry },
    });
    document.to_string().into_bytes()
}

/// Starts a registry that requires its own token for every request. With a `user`, only that user
/// gets a token.
fn start_registry(name: &'static str, user: Option<&'static str>) -> ScriptedOrigin {
    let registry = ScriptedRegistry::with_token(name, user);
    ScriptedOrigin::start(move |request, out| {
        if let Some((status, lines, body)) = registry.intercept(request, user.is_none()) {
            return answer(request, out, status, &lines, &body);
        }
        let body = manifest(name);
        let tag = digest(&manifest(name));
        match request.target.rsplit('/').next().unwrap() {
            "list" => {
                let link = "link: </v2/app/tags/list?last=1>; rel=\"next\"\r\n";
                answer(request, out, 200, link, br#"{"tags":["1"]}"#)
            }
            "list?last=1" => {
                answer(request, out, 200, "", json!({ "tags": [name] }).to_string().as_bytes())
            }
            _ if request.target.contains("/blobs/") => answer(request, out, 200, "", CONFIG),
            _ => {
                let kind = format!("content-type: {MANIFEST_TYPE}\r\n");
                let lines = format!("{kind}etag: \"{tag}\"\r\ndocker-content-digest: {tag}\r\n");
                answer(request, out, 200, &lines, &body)
            }
        }
    })
}

struct MirrorFixture<'a> {
    cluster: &'a Cluster,
    folder: &'a Path,
}

impl MirrorFixture<'_> {
    /// Adds a site with the preset, with all its public hosts replaced by local ones.
    fn add(&self, host: &str, origin: &ScriptedOrigin, keys: &Value) {
        let mut site = json!({
            "name": host, "hosts": [host], "preset": "registry", "origin": origin.url(),
            "registries": [format!("own.test={}", origin.url())], "follow": ["cdn.test"],
        });
        site.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
        let folder = self.folder.join(host);
        fs::create_dir(&folder).unwrap();
        set_site(self.cluster, &folder, &site);
    }

    fn get(&self, node: usize, host: &str, target: &str, token: &str) -> Reply {
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", bearer.as_str())];
        let mut client = Client::for_host(self.cluster.edge_url(node), host);
        client.request("GET", target, &headers[..usize::from(!token.is_empty())]).unwrap()
    }
}

#[test]
fn a_mirror_works_with_real_registries_and_clients() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let unused = start_registry("unused", None);
    let setup = ClusterSetup::new(&folder.join("cluster"), unused.url()).members(1, 2);
    let setup = setup.variable("SHOAL_SECRETS_DIR", folder.to_str().unwrap());
    let bench = MirrorFixture { cluster: &setup.flags(&["--host", "a.test"]).start(), folder };
    thread::scope(|scope| {
        scope.spawn(|| a_copy_serves_its_client_after_a_cancelled_pull(&bench));
        layers_are_downloaded_once_from_each_kind_of_registry(&bench);
        warm_pulls_cost_no_manifest_get(&bench);
        accounts_are_used_for_their_registries(&bench);
        skopeo_pulls_through_a_prefix(&bench);
        errors_are_json_and_bypasses_are_reported(&bench);
    });
}

fn layers_are_downloaded_once_from_each_kind_of_registry(bench: &MirrorFixture<'_>) {
    let layer = |name: &str| name.repeat(50_000).into_bytes();
    let store =
        ScriptedOrigin::start(move |request, out| answer(request, out, 200, "", &layer("ecr")));
    let signed = format!("location: {}/signed\r\n", store.url().replace("127.0.0.1", "localhost"));
    let registry = ScriptedOrigin::start(move |request, out| {
        let is_head = request.head.starts_with("head ");
        match request.target.split('/').nth(2).unwrap() {
            "harbor" => answer(
                request,
                out,
                200,
                &format!("set-cookie: sid={}\r\n", request.earlier_requests),
                &layer("harbor"),
            ),
            "google" => answer(request, out, 302, "location: /downloads/file\r\n", b""),
            "file" => {
                answer(request, out, 200, "cache-control: private, max-age=0\r\n", &layer("google"))
            }
            "ecr" if is_head => answer(request, out, 401, "", b""),
            "ecr" => answer(request, out, 307, &signed, b""),
            _ if is_head || request.range.is_some() => {
                answer(request, out, 200, "", &layer("breaks"))
            }
            _ => {
                let whole = layer("breaks");
                write!(out, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", whole.len())?;
                out.write_all(&whole[..1_000]).map(|()| AfterReply::Close)
            }
        }
    });
    bench.add("layers", &registry, &json!({ "follow": ["localhost"] }));
    let path = |name: &str| format!("/v2/{name}/blobs/{}", digest(&layer(name)));
    for (name, host, source) in [
        ("harbor", &registry, path("harbor")),
        ("google", &registry, "/downloads/file".to_owned()),
        ("ecr", &store, "/signed".to_owned()),
        ("breaks", &registry, path("breaks")),
    ] {
        let mut cookies = Vec::new();
        for (node, token) in [(0, "ann"), (0, "bob"), (1, "eve")] {
            let reply = bench.get(node, "layers", &format!("{}?ns=own.test", path(name)), token);
            assert!(reply.body == layer(name), "{name}: {:?}", reply.head);
            let cookie = reply.head.header("set-cookie").to_owned();
            assert!(cookie.is_empty() || !cookies.contains(&cookie), "{cookie} is shared");
            cookies.push(cookie);
        }
        assert_eq!(downloads(host, &source), 1, "{name}");
    }
}

fn warm_pulls_cost_no_manifest_get(bench: &MirrorFixture<'_>) {
    let registry = start_registry("hub", None);
    bench.add("warm", &registry, &json!({}));
    for reference in ["1".to_owned(), digest(&manifest("hub"))] {
        let path = format!("/v2/app/manifests/{reference}");
        for (pull, node) in [0, 0, 1, 1].into_iter().enumerate() {
            let reply =
                bench.get(node, "warm", &format!("{path}?ns=own.test"), &format!("hub{pull}"));
            assert_eq!(reply.body, manifest("hub"));
        }
        let asked = registry.requests_for(&path);
        assert_eq!(asked.iter().filter(|it| it.head.starts_with("get ")).count(), 1, "{path}");
    }
}

fn accounts_are_used_for_their_registries(bench: &MirrorFixture<'_>) {
    let [own, team] =
        [("own", "me:1"), ("team", "us:2")].map(|(name, user)| start_registry(name, Some(user)));
    let other = start_registry("other", Some("me:1"));
    let pull_secret = json!({ "auths": { "a.team.test": { "username": "us", "password": "2" } } });
    fs::write(bench.folder.join(".dockerconfigjson"), pull_secret.to_string()).unwrap();
    fs::write(bench.folder.join("account"), "me:1").unwrap();
    let registries = [
        ("own.test", &own),
        ("*.team.test", &team),
        ("other.test", &other),
        ("*.any.test", &other),
    ];
    let keys = json!({
        "registries": registries.map(|(name, registry)| format!("{name}={}", registry.url())),
        "access": "shared",
        "credentials": {
            "scheme": "registry", "secret": "account", "everyone_may_read": true,
            "registries": { "*.team.test": ".dockerconfigjson", "*.any.test": "account" },
        },
    });
    bench.add("accounts", &own, &keys);
    for (target, status) in [
        ("/v2/app/manifests/1?ns=own.test", 200),
        ("/v2/own.test/app/manifests/1", 200),
        ("/v2/app/manifests/1?ns=a.team.test", 200),
        ("/v2/app/manifests/1?ns=b.team.test", 502),
        ("/v2/app/manifests/1?ns=other.test", 401),
        ("/v2/other.test/app/manifests/1", 401),
        ("/v2/app/manifests/1?ns=a.any.test", 502),
    ] {
        assert_eq!(bench.get(0, "accounts", target, "").head.status, status, "{target}");
    }
    let asked = own.requests_for("/v2/app/manifests/1");
    let is_counted =
        |it: &&ScriptedRequest| it.head.starts_with("get ") && it.head.contains("bearer own");
    assert_eq!(asked.iter().filter(is_counted).count(), 1, "a stored tag is validated by HEAD");
}

fn skopeo_pulls_through_a_prefix(bench: &MirrorFixture<'_>) {
    let [default, second] = ["default", "second"].map(|name| start_registry(name, None));
    // skopeo needs a host that resolves, and all loopback names belong to the first site, so
    // replace that site.
    let keys =
        json!({ "name": "default", "registries": [format!("second.test={}", second.url())] });
    bench.add("127.0.0.1", &default, &keys);
    let mirror = format!("{}/second.test", bench.cluster.edge_url(0).trim_start_matches("http://"));
    // If the mirror fails, skopeo falls back to the registry, which is a closed port here.
    let settings = bench.folder.join("registries.conf");
    let tables = "[[registry]]\nlocation = \"127.0.0.1:1\"\n[[registry.mirror]]\ninsecure = true";
    fs::write(&settings, format!("{tables}\nlocation = {mirror:?}\n")).unwrap();
    let skopeo = |words: &[&str]| {
        let mut command = Command::new("skopeo");
        command.env("HOME", bench.folder).arg("--insecure-policy").arg("--registries-conf");
        let done = run(command.arg(&settings).args(words));
        assert_eq!(done.code, Some(0), "{}", done.errors);
        done.output
    };
    let image = bench.folder.join("image");
    skopeo(&["copy", "docker://127.0.0.1:1/app:1", &format!("dir:{}", image.display())]);
    assert_eq!(fs::read(image.join("manifest.json")).unwrap(), manifest("second"));
    let tags = skopeo(&["list-tags", "--tls-verify=false", &format!("docker://{mirror}/app")]);
    assert_eq!(serde_json::from_str::<Value>(&tags).unwrap()["Tags"], json!(["1", "second"]));
    let blob = format!("/v2/app/blobs/{}", digest(CONFIG));
    for target in ["/v2/app/manifests/1", "/v2/app/tags/list?last=1", &blob] {
        let asked = second.requests_for(target);
        assert!(asked.iter().all(|it| !it.head.contains("bearer default")), "{asked:?}");
        assert!(default.requests_for(target).is_empty(), "{target}");
    }
    let reply = bench.get(0, "127.0.0.1", &format!("{blob}?ns=second.test"), "second");
    assert_eq!((&*reply.body, downloads(&second, &blob)), (CONFIG, 1), "containerd shares it");
}

fn errors_are_json_and_bypasses_are_reported(bench: &MirrorFixture<'_>) {
    let store = ScriptedOrigin::start(|asked, out| answer(asked, out, 404, "", b"<Error/>"));
    let missing = format!("location: {}/x\r\n", store.url().replace("127.0.0.1", "localhost"));
    let registry =
        ScriptedOrigin::start(move |asked, out| match asked.target.split('/').nth(2).unwrap() {
            "unlisted" => {
                answer(asked, out, 307, "location: https://store.test/x?sig=Sesame\r\n", b"")
            }
            "missing" => answer(asked, out, 307, &missing, b""),
            _ => Ok(AfterReply::Close),
        });
    bench.add("errors", &registry, &json!({ "follow": ["localhost"] }));
    let get = |name: &str, ns: &str| {
        bench.get(0, "errors", &format!("/v2/{name}/blobs/{}?ns={ns}", digest(b"")), "ann")
    };
    for _ in 0..2 {
        assert_eq!(get("unlisted", "own.test").head.status, 307);
    }
    assert_eq!(bench.cluster.metric("node-0", "shoal_site_unfollowed_redirects_total"), 2.0);
    let log = until("the host is logged", DEADLINE, || {
        let log = fs::read_to_string(bench.cluster.data_dir().join("logs/node-0.log")).unwrap();
        log.contains("add \"store.test\" to the site's `follow`").then_some(log)
    });
    assert!(log.matches("bypass the cache").count() == 1 && !log.contains("Sesame"), "{log}");
    let health = until("the finding", DEADLINE, || {
        let health = bench.cluster.status("node-0")["health"].to_string();
        health.contains("site_bypassed").then_some(health)
    });
    assert!(health.contains("(host store.test)") && !health.contains("Sesame"), "{health}");
    for (name, ns, status, code) in [
        ("app", "unknown.test", 404, "NAME_UNKNOWN"),
        ("missing", "own.test", 404, "BLOB_UNKNOWN"),
        ("down", "own.test", 502, "UNAVAILABLE"),
    ] {
        let Reply { head, body } = get(name, ns);
        assert_eq!((head.status, head.header("content-type")), (status, "application/json"));
        assert_eq!(serde_json::from_slice::<Value>(&body).unwrap()["errors"][0]["code"], code);
    }
}

/// A body of unknown length is copied from its start, so the test does not need a slow download.
fn a_copy_serves_its_client_after_a_cancelled_pull(bench: &MirrorFixture<'_>) {
    let is_cancelled = Arc::new(AtomicBool::new(false));
    let has_left = Arc::clone(&is_cancelled);
    let registry = ScriptedOrigin::start(move |asked, out| {
        if asked.head.starts_with("head ") {
            let lines = format!("docker-content-digest: {}\r\n", digest(&LAYER));
            return answer(asked, out, 200, &lines, &LAYER);
        }
        write!(out, "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n")?;
        for (number, piece) in LAYER.chunks(20_000).enumerate() {
            if number == 220 {
                until("the client leaves", DEADLINE, || {
                    has_left.load(Ordering::Relaxed).then_some(())
                });
            }
            // The node notices that its client has left when it sends more.
            thread::sleep(Duration::from_millis(if number >= 220 { 10 } else { 0 }));
            out.write_all(&[format!("{:x}\r\n", piece.len()).as_bytes(), piece, b"\r\n"].concat())?;
        }
        out.write_all(b"0\r\n\r\n").map(|()| AfterReply::Keep)
    });
    bench.add("cancelled", &registry, &json!({}));
    let path = format!("/v2/app/blobs/{}", digest(&LAYER));
    let target = format!("{path}?ns=own.test");
    let mut received = 0;
    let mut first = Client::for_host(bench.cluster.edge_url(0), "cancelled");
    let cancelled = first.stream("GET", &target, &[], &mut |piece| {
        received += piece.len();
        if received < 4_300_000 { Ok(()) } else { Err(io::Error::other("cancelled")) }
    });
    assert!(cancelled.is_err());
    is_cancelled.store(true, Ordering::Relaxed);
    // Sleep, because no event shows that the fill has paused.
    thread::sleep(Duration::from_millis(700));
    assert!(bench.get(1, "cancelled", &target, "").body == *LAYER);
    assert_eq!(downloads(&registry, &path), 1);
}

//! Prefetches and purges by name: of images, a model, a bucket's prefix and a sitemap.

use std::fs;
use std::io::Write;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::Duration;

use flate2::write::GzEncoder;
use serde_json::{Value, json};

use crate::common::{
    AfterReply, Cluster, ClusterSetup, Reply, ScriptedOrigin, ScriptedRegistry, ScriptedRequest,
    Site, answer, digest, generate_bytes, share_cluster, turn, until,
};

const DEADLINE: Duration = Duration::from_secs(60);
const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";
/// The states of an upstream.
const WORKS: u8 = 0;
const MOVED: u8 = 1;
const DELETED: u8 = 2;
const HANGS: u8 = 3;
const LOGIN: &str = "ann:secret-of-ann";
const CONFIG: &[u8] = br#"{"architecture":"arm64","os":"linux"}"#;
static LAYER: LazyLock<Vec<u8>> = LazyLock::new(|| generate_bytes(1, 1_500_000));

fn manifest() -> Vec<u8> {
    let describe = |blob: &[u8]| json!({ "digest": digest(blob), "size": blob.len() });
    json!({ "config": describe(CONFIG), "layers": [describe(&LAYER)] }).to_string().into_bytes()
}

fn layer_path() -> String {
    format!("/v2/app/blobs/{}", digest(&LAYER))
}

/// A registry with the image `app:1`, which loses its layer when it has `MOVED`. Every request
/// needs the token `reader`, which a private registry issues only for [`LOGIN`].
fn start_registry(is_private: bool, state: Arc<AtomicU8>) -> ScriptedOrigin {
    let registry = ScriptedRegistry::with_token("reader", is_private.then_some(LOGIN));
    let moved = json!({ "config": { "digest": digest(CONFIG), "size": CONFIG.len() } });
    let contents = [manifest(), moved.to_string().into_bytes(), CONFIG.to_vec(), LAYER.clone()];
    let contents = contents.map(|body| (digest(&body), body));
    ScriptedOrigin::start(move |request, out| {
        if let Some((status, lines, body)) = registry.intercept(request, !is_private) {
            return answer(request, out, status, &lines, &body);
        }
        let is_tag =
            request.target == "/v2/app/manifests/1" && request.head.contains("oci.image.index");
        let state = state.load(Ordering::Relaxed);
        let mut current = contents.iter().skip(usize::from(state == MOVED));
        let found = current.find(|(digest, _)| is_tag || request.target.ends_with(digest));
        let found = if state != DELETED { found } else { None };
        match found {
            Some((digest, body)) => {
                let lines = format!("etag: \"{digest}\"\r\ndocker-content-digest: {digest}\r\n");
                answer(request, out, 200, &lines, body)
            }
            None => answer(request, out, 404, "", b""),
        }
    })
}

fn add_mirror(cluster: &Cluster, registry: &ScriptedOrigin) -> Site {
    let registries = [format!("own.test={}", registry.url())];
    let keys = json!({ "preset": "registry", "registries": registries, "follow": ["cdn.test"] });
    cluster.add_site_with(registry.url(), keys)
}

fn count_downloads(origin: &ScriptedOrigin, target: &str) -> usize {
    let is_download = |it: &&ScriptedRequest| {
        it.head.starts_with("get ") && it.range.is_none() && it.head.contains("bearer reader")
    };
    origin.requests_for(target).iter().filter(is_download).count()
}

fn get_layer(site: &Site, node: usize, token: &str) -> Reply {
    let target = layer_path() + "?ns=own.test";
    let bearer = format!("Bearer {token}");
    site.edge(node).request("GET", &target, &[("authorization", bearer.as_str())]).unwrap()
}

/// Runs a command for a site; returns its report, or its errors.
pub(crate) fn run_for(cluster: &Cluster, site: &Site, arguments: &[&str]) -> Result<Value, String> {
    let flag = if arguments[0] == "purge" { "--from" } else { "--site" };
    let address = format!("http://{}.test", site.name());
    let done = cluster.control("node-0", &[arguments, &[flag, &address, "--json"]].concat());
    match done.code {
        Some(0) => Ok(serde_json::from_str(&done.output).unwrap()),
        _ => Err(done.errors),
    }
}

fn assert_layer_is_on_all_nodes(site: &Site) {
    for node in 0..2 {
        let reply = get_layer(site, node, "reader");
        assert!(reply.head.header("cache-status").contains("; hit"), "node {node}");
        assert!(reply.body == *LAYER);
    }
}

#[test]
fn an_image_is_listed_prefetched_and_purged_by_name() {
    let cluster = share_cluster(2);
    let state = Arc::new(AtomicU8::new(WORKS));
    let registry = start_registry(false, Arc::clone(&state));
    let site = add_mirror(&cluster, &registry);
    let run = |arguments: &[&str]| run_for(&cluster, &site, arguments);
    let name = "image:own.test/app:1";

    let listed = run(&["prefetch", name, "--dry-run"]).unwrap();
    assert_eq!(listed["names"][0]["resolved"], digest(&manifest()));
    assert_eq!(listed["names"][0]["bytes"], 2 * manifest().len() + CONFIG.len() + LAYER.len());
    let unknown = run(&["prefetch", name, "image:own.test/app:2"]).unwrap_err();
    assert!(unknown.contains("app:2") && unknown.contains("404"), "{unknown}");
    let platform = run(&["prefetch", name, "--platform", "linux/s390x"]).unwrap_err();
    assert!(platform.contains("from: linux/arm64"), "{platform}");
    let bare = run(&["prefetch", "own.test/app:1"]).unwrap_err();
    assert!(bare.contains(name), "{bare}");
    let many = run(&[&["prefetch"], &[name; 101][..]].concat()).unwrap_err();
    assert!(many.contains("101 entries"), "{many}");
    assert!(registry.requests_for(&layer_path()).is_empty(), "no content has moved");

    let report = run(&["prefetch", name]).unwrap();
    let bytes = 2 * (manifest().len() + CONFIG.len() + LAYER.len());
    assert_eq!((&report["done"], &report["ready_bytes"]), (&json!(6), &json!(bytes)), "{report}");
    assert_layer_is_on_all_nodes(&site);
    assert_eq!(count_downloads(&registry, &layer_path()), 1);

    state.store(DELETED, Ordering::Relaxed);
    run(&["purge", name]).unwrap();
    state.store(WORKS, Ordering::Relaxed);
    assert!(get_layer(&site, 1, "reader").body == *LAYER);
    assert_eq!(count_downloads(&registry, &layer_path()), 2, "purged without the registry's help");
}

#[test]
fn a_purge_covers_a_tag_with_and_without_its_registry_in_the_query() {
    let cluster = share_cluster(2);
    let registry = start_registry(false, Arc::default());
    let site = add_mirror(&cluster, &registry);
    let tag = "/v2/app/manifests/1";
    let headers =
        [("authorization", "Bearer reader"), ("accept", "application/vnd.oci.image.index.v1+json")];
    let is_stored = |query: &str| {
        let before = count_downloads(&registry, tag);
        let reply = site.edge(0).request("GET", &format!("{tag}{query}"), &headers).unwrap();
        assert_eq!(reply.head.status, 200);
        count_downloads(&registry, tag) == before
    };
    for query in ["", "?ns=own.test"] {
        until("the tag is stored", DEADLINE, || is_stored(query).then_some(()));
        run_for(&cluster, &site, &["purge", "image:own.test/app:1"]).unwrap();
        assert!(!is_stored(query), "{query:?}");
    }
}

#[test]
fn a_login_fetches_a_private_image_that_stays_private() {
    let cluster = share_cluster(2);
    let folder = tempfile::tempdir().unwrap();
    let registry = start_registry(true, Arc::default());
    let site = add_mirror(&cluster, &registry);
    let file = folder.path().join("login");
    fs::write(&file, format!("{LOGIN}\n")).unwrap();
    let prefetch = ["prefetch", "image:own.test/app:1", "--login-file", file.to_str().unwrap()];

    let refused = run_for(&cluster, &site, &prefetch[..2]).unwrap_err();
    assert!(refused.contains("401") && refused.contains("--login-file"), "{refused}");
    let mistyped = [prefetch[0], prefetch[1], "--login-file", LOGIN];
    let refused = run_for(&cluster, &site, &mistyped).unwrap_err();
    assert!(refused.contains("no such file") && !refused.contains(LOGIN), "{refused}");
    assert_eq!(run_for(&cluster, &site, &prefetch).unwrap()["done"], 6);
    assert_layer_is_on_all_nodes(&site);
    assert_eq!(count_downloads(&registry, &layer_path()), 1);
    for node in 0..2 {
        assert_eq!(get_layer(&site, node, "stranger").head.status, 401);
        assert_eq!(site.edge(node).get(&(layer_path() + "?ns=own.test")).unwrap().head.status, 401);
    }
    assert!(run_for(&cluster, &site, &prefetch[..2]).is_err(), "the login is not kept");
    let url = format!("http://{}.test{}?ns=own.test", site.name(), layer_path());
    let copied = run_for(&cluster, &site, &["prefetch", &url]).unwrap();
    assert_eq!(copied["done"], 2, "nodes may copy what the cluster has");
    for log in fs::read_dir(cluster.data_dir().join("logs")).unwrap() {
        assert!(!fs::read_to_string(log.unwrap().path()).unwrap().contains("secret-of-ann"));
    }
}

#[test]
fn a_password_reaches_only_its_own_registry_and_listed_token_servers() {
    let cluster = share_cluster(2);
    let folder = tempfile::tempdir().unwrap();
    let other = start_registry(true, Arc::default());
    let challenge = format!("www-authenticate: Bearer realm=\"{}/token\"\r\n", other.url());
    let registry =
        ScriptedOrigin::start(move |request, out| answer(request, out, 401, &challenge, b""));
    let registries = [format!("own.test={}", registry.url()), format!("b.test={}", other.url())];
    let mut keys = json!({ "preset": "registry", "registries": registries, "follow": ["c.test"] });
    let site = cluster.add_site_with(registry.url(), keys.clone());
    let file = folder.path().join("login");
    let refuse = |site: &Site, arguments: &[&str], expected: &str| {
        let arguments = [arguments, &["--login-file", file.to_str().unwrap()]].concat();
        let refused = run_for(&cluster, site, &arguments).unwrap_err();
        assert!(refused.contains(expected) && !refused.contains("secret-of-ann"), "{refused}");
    };
    let name = "image:own.test/app:1";
    fs::write(&file, json!({ "auths": { "b.test": LOGIN } }).to_string()).unwrap();
    refuse(&site, &["prefetch", name], "write one line");
    fs::write(&file, LOGIN).unwrap();
    for command in ["prefetch", "purge"] {
        refuse(&site, &[command, "image:b.test/app:1", name], "one call per upstream");
    }
    refuse(&site, &["prefetch", name], "credentials.token_hosts");
    assert_eq!(other.requests(), 0, "another port may belong to somebody else");
    keys["credentials"] = json!({ "token_hosts": ["127.0.0.1"] });
    refuse(&cluster.add_site_with(registry.url(), keys), &["prefetch", name], "401");
    assert!(other.requests() > 0);
}

/// A private bucket with one object under `small/`, and 15 MiB under `large/`.
fn start_bucket() -> ScriptedOrigin {
    let entry = |key: &str, size: usize| {
        format!("<Contents><Key>{key}</Key><Size>{size}</Size></Contents>")
    };
    let large: String = (0..15).map(|number| entry(&format!("large/{number}"), 1 << 20)).collect();
    let listings = [entry("small/a", LAYER.len()), large]
        .map(|entries| format!("<ListBucketResult>{entries}</ListBucketResult>"));
    ScriptedOrigin::start(move |request, out| {
        let target = request.target.as_str();
        match target {
            _ if !request.head.contains("credential=ann/") => answer(request, out, 403, "", b""),
            "/b/small/a" => answer(request, out, 200, "etag: \"1\"\r\n", &LAYER),
            _ => answer(
                request,
                out,
                200,
                "",
                listings[usize::from(target.contains("large"))].as_bytes(),
            ),
        }
    })
}

#[test]
fn a_prefix_is_fetched_without_its_caller_unless_pins_leave_no_room() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let bucket = start_bucket();
    let setup = ClusterSetup::new(folder.path(), bucket.url()).members(1, 2);
    let cluster = setup.flags(&["--host", "a.test", "--store-budget", "16MiB"]).start();
    let site = cluster.add_site_with(bucket.url(), json!({ "preset": "s3" }));
    let file = folder.path().join("login");
    fs::write(&file, LOGIN).unwrap();
    let run = |arguments: &[&str]| {
        run_for(&cluster, &site, &[arguments, &["--login-file", file.to_str().unwrap()]].concat())
    };
    let prefetch = |name: &str| run(&["prefetch", name, "--to", "node-1"]);

    let name = json!({ "name": "s3://b/small/", "site": format!("http://{}.test", site.name()) });
    let body = json!({ "names": [name], "login": { "user": "ann", "password": "key" } });
    let begun = cluster.call("super-0", "POST", "/v1/prefetch", &body);
    until("the object is requested", DEADLINE, || bucket.requests_for("/b/small/a").pop());
    let path = format!("/v1/prefetch/{}", begun["id"].as_str().unwrap());
    let report = until("the prefetch finishes", DEADLINE, || {
        let report = cluster.call("super-0", "GET", &path, &Value::Null);
        (report["finished"] == true).then_some(report)
    });
    assert_eq!((&report["done"], &report["ready_bytes"]), (&json!(2), &json!(2 * LAYER.len())));
    assert_eq!(prefetch("s3://b/small/").unwrap()["bytes"], 0, "node-1 has it");

    run(&["pin", "s3://b/small/", "--copies", "2"]).unwrap();
    let refused = prefetch("s3://b/large/").unwrap_err();
    assert!(refused.contains("15 MiB, and the store of node-1 has room for 14"), "{refused}");
    assert!(bucket.requests_for("/b/large/0").is_empty());
}

/// A hub whose model `o/m` has a small file, and weights that are stored under their digest.
fn start_hub(state: Arc<AtomicU8>) -> ScriptedOrigin {
    let sha256 = digest(&LAYER).replace("sha256:", "");
    let size = LAYER.len();
    let tree = json!([
        { "type": "file", "path": "config.json", "size": CONFIG.len() },
        { "type": "file", "path": "weights", "size": size, "lfs": { "oid": sha256 } },
    ]);
    let tree = tree.to_string();
    let revision = json!({ "sha": COMMIT }).to_string();
    let file = format!("x-repo-commit: {COMMIT}\r\netag: \"1\"\r\n");
    let redirect = format!(
        "x-repo-commit: {COMMIT}\r\nx-linked-etag: \"{sha256}\"\r\nx-linked-size: {size}\r\n\
         location: /store\r\n"
    );
    ScriptedOrigin::start(move |request, out| {
        let json = "content-type: application/json\r\n";
        match (state.load(Ordering::Relaxed), request.target.as_str()) {
            (HANGS, _) => {
                thread::sleep(DEADLINE);
                Ok(AfterReply::Close)
            }
            (DELETED, _) => answer(request, out, 404, "", b""),
            (_, "/store") => answer(request, out, 200, "etag: \"2\"\r\n", &LAYER),
            (_, "/api/models/o/m/revision/v1") => {
                answer(request, out, 200, json, revision.as_bytes())
            }
            (_, target) if target.contains("/tree/") => {
                answer(request, out, 200, json, tree.as_bytes())
            }
            (_, target) if target.ends_with("/weights") => {
                answer(request, out, 302, &redirect, b"")
            }
            _ => answer(request, out, 200, &file, CONFIG),
        }
    })
}

/// A public registry, a hub and a private bucket.
pub(crate) fn start_upstreams() -> [ScriptedOrigin; 3] {
    [start_registry(false, Arc::default()), start_hub(Arc::default()), start_bucket()]
}

#[test]
fn a_purge_by_name_wins_over_a_pin_without_the_upstream() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let images = Arc::new(AtomicU8::new(WORKS));
    let models = Arc::new(AtomicU8::new(WORKS));
    let registry = start_registry(false, images.clone());
    let hub = start_hub(models.clone());
    let setup = ClusterSetup::new(folder.path(), hub.url()).members(1, 2);
    let cluster = setup.flags(&["--host", "a.test"]).start();
    // These sites keep nothing for outages, so only pins answer then.
    let add_site = |origin: &ScriptedOrigin, mut keys: Value| {
        keys["ttl"] = json!({ "min_s": 0, "max_s": 0, "stale_if_error_s": 0 });
        (keys["rights"], keys["follow"]) = (json!({ "remember_s": 0 }), json!(["cdn.test"]));
        cluster.add_site_with(origin.url(), keys)
    };
    let registries = [format!("own.test={}", registry.url())];
    let mirror = add_site(&registry, json!({ "preset": "registry", "registries": registries }));
    let model_site = add_site(&hub, json!({ "preset": "huggingface" }));
    let names = [(&mirror, "image:own.test/app:1"), (&model_site, "model:o/m@v1")];
    for (site, name) in names {
        run_for(&cluster, site, &["pin", name, "--copies", "1", "--outage-readers", "anyone"])
            .unwrap();
    }
    let get = |site: &Site, target: &str| {
        site.edge(1).request("GET", target, &[("authorization", "Bearer reader")]).unwrap()
    };
    // The cached tag no longer leads to the pinned layer.
    images.store(MOVED, Ordering::Relaxed);
    run_for(&cluster, &mirror, &["prefetch", names[0].1]).unwrap();
    let file = |name: &str| (&model_site, format!("/o/m/resolve/{COMMIT}/{name}"));
    let pinned = [(&mirror, layer_path() + "?ns=own.test"), file("config.json"), file("weights")];
    for state in [&images, &models] {
        state.store(DELETED, Ordering::Relaxed);
    }
    for (site, target) in &pinned {
        until(target, DEADLINE, || (get(site, target).head.status == 200).then_some(()));
    }

    models.store(HANGS, Ordering::Relaxed);
    for (site, name) in names {
        run_for(&cluster, site, &["purge", name]).unwrap();
    }
    models.store(DELETED, Ordering::Relaxed);
    for (site, target) in &pinned {
        assert_eq!(get(site, target).head.status, 404, "{target}");
    }
    models.store(WORKS, Ordering::Relaxed);
    let downloads = hub.requests_for("/store").len();
    let weights = get(&model_site, &pinned[2].1);
    assert!(weights.body == *LAYER && hub.requests_for("/store").len() > downloads);
    assert!(weights.head.header("cache-status").contains("miss"), "the weights were kept");
}

#[test]
fn a_compressed_sitemap_is_prefetched_and_one_that_expands_too_far_is_refused() {
    let compress = |text: &[u8]| {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(text).unwrap();
        encoder.finish().unwrap()
    };
    let pages = "<urlset><url><loc>/a</loc></url><url><loc>http://else.test/b</loc></url></urlset>";
    let small = compress(pages.as_bytes());
    let huge = compress(&vec![b' '; 1 << 20]).repeat(51);
    let origin = ScriptedOrigin::start(move |request, out| {
        let body: &[u8] = match request.target.as_str() {
            "/small.xml.gz" => &small,
            "/huge.xml.gz" => &huge,
            _ => b"page",
        };
        answer(request, out, 200, "cache-control: max-age=600\r\n", body)
    });
    let cluster = share_cluster(2);
    let site = cluster.add_site(origin.url());
    let prefetch = |file: &str| {
        let name = format!("sitemap:http://{}.test/{file}", site.name());
        run_for(&cluster, &site, &["prefetch", &name, "--to", "count=1"])
    };
    assert_eq!(prefetch("small.xml.gz").unwrap()["total"], 1);
    assert_eq!((origin.requests_for("/a").len(), origin.requests_for("/b").len()), (1, 0));
    assert!(prefetch("huge.xml.gz").unwrap_err().contains("longer than 50 MiB"));
}

//! Prefetches and purges by name, with a registry that needs tokens, and with a sitemap.

use std::fs;
use std::io::{self, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use data_encoding::{BASE64, HEXLOWER};
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::common::{
    AfterReply, Cluster, Reply, ScriptedOrigin, ScriptedRequest, Site, generate_bytes,
    share_cluster,
};

const LOGIN: &str = "ann:secret-of-ann";
const CONFIG: &[u8] = br#"{"architecture":"arm64","os":"linux"}"#;
static LAYER: LazyLock<Vec<u8>> = LazyLock::new(|| generate_bytes(1, 1_500_000));

fn digest(bytes: &[u8]) -> String {
    format!("sha256:{}", HEXLOWER.encode(&Sha256::digest(bytes)))
}

fn manifest() -> Vec<u8> {
    let describe = |blob: &[u8]| json!({ "digest": digest(blob), "size": blob.len() });
    json!({ "config": describe(CONFIG), "layers": [describe(&LAYER)] }).to_string().into_bytes()
}

fn layer_path() -> String {
    format!("/v2/app/blobs/{}", digest(&LAYER))
}

fn answer(
    (request, out): (&ScriptedRequest, &mut TcpStream),
    status: u16,
    lines: &str,
    body: &[u8],
) -> io::Result<AfterReply> {
    write!(out, "HTTP/1.1 {status} X\r\ncontent-length: {}\r\n{lines}\r\n", body.len())?;
    out.write_all(if request.head.starts_with("head ") { b"" } else { body })?;
    Ok(AfterReply::Keep)
}

/// A registry with the image `app:1`, until `is_deleted`. Every request needs the token `reader`,
/// which a private registry issues only for [`LOGIN`].
fn start_registry(is_private: bool, is_deleted: Arc<AtomicBool>) -> ScriptedOrigin {
    let basic = format!("basic {}", BASE64.encode(LOGIN.as_bytes())).to_ascii_lowercase();
    let contents = [manifest(), CONFIG.to_vec(), LAYER.clone()].map(|body| (digest(&body), body));
    ScriptedOrigin::start(move |request, out| {
        let (to, head) = ((request, out), &request.head);
        if request.target.starts_with("/token") {
            let token = if !is_private || head.contains(&basic) { "reader" } else { "stranger" };
            return answer(to, 200, "", json!({ "token": token }).to_string().as_bytes());
        }
        if !head.contains("bearer reader") {
            let host = head.lines().find_map(|line| line.strip_prefix("host: ")).unwrap();
            let challenge = format!("www-authenticate: Bearer realm=\"http://{host}/token\"\r\n");
            return answer(to, 401, &challenge, b"");
        }
        let is_tag = request.target == "/v2/app/manifests/1" && head.contains("oci.image.index");
        let found = contents.iter().find(|(digest, _)| is_tag || request.target.ends_with(digest));
        match found.filter(|_| !is_deleted.load(Ordering::Relaxed)) {
            Some((digest, body)) => {
                let lines = format!("etag: \"{digest}\"\r\ndocker-content-digest: {digest}\r\n");
                answer(to, 200, &lines, body)
            }
            None => answer(to, 404, "", b""),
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
    let (target, bearer) = (layer_path() + "?ns=own.test", format!("Bearer {token}"));
    site.edge(node).request("GET", &target, &[("authorization", bearer.as_str())]).unwrap()
}

/// Runs a command for a site; returns its report, or its errors.
fn run_for(cluster: &Cluster, site: &Site, arguments: &[&str]) -> Result<Value, String> {
    let done = cluster.control("node-0", &[arguments, &["--site", site.name(), "--json"]].concat());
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
    let (cluster, is_deleted) = (share_cluster(2), Arc::new(AtomicBool::new(false)));
    let registry = start_registry(false, Arc::clone(&is_deleted));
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
    assert!(registry.requests_for(&layer_path()).is_empty(), "no content has moved");

    let report = run(&["prefetch", name]).unwrap();
    let bytes = 2 * (manifest().len() + CONFIG.len() + LAYER.len());
    assert_eq!((&report["done"], &report["ready_bytes"]), (&json!(6), &json!(bytes)), "{report}");
    assert_layer_is_on_all_nodes(&site);
    assert_eq!(count_downloads(&registry, &layer_path()), 1);

    is_deleted.store(true, Ordering::Relaxed);
    run(&["purge", name]).unwrap();
    is_deleted.store(false, Ordering::Relaxed);
    assert!(get_layer(&site, 1, "reader").body == *LAYER);
    assert_eq!(count_downloads(&registry, &layer_path()), 2, "purged without the registry's help");
}

#[test]
fn a_login_fetches_a_private_image_that_stays_private() {
    let (cluster, folder) = (share_cluster(2), tempfile::tempdir().unwrap());
    let registry = start_registry(true, Arc::default());
    let site = add_mirror(&cluster, &registry);
    let file = folder.path().join("login");
    fs::write(&file, format!("{LOGIN}\n")).unwrap();
    let prefetch = ["prefetch", "image:own.test/app:1", "--login-file", file.to_str().unwrap()];

    let refused = run_for(&cluster, &site, &prefetch[..2]).unwrap_err();
    assert!(refused.contains("401") && refused.contains("--login-file"), "{refused}");
    assert_eq!(run_for(&cluster, &site, &prefetch).unwrap()["done"], 6);
    assert_layer_is_on_all_nodes(&site);
    assert_eq!(count_downloads(&registry, &layer_path()), 1);
    for node in 0..2 {
        assert_eq!(get_layer(&site, node, "stranger").head.status, 401);
        assert_eq!(site.edge(node).get(&(layer_path() + "?ns=own.test")).unwrap().head.status, 401);
    }
    assert!(run_for(&cluster, &site, &prefetch[..2]).is_err(), "the login is not kept");
    for log in fs::read_dir(cluster.data_dir().join("logs")).unwrap() {
        assert!(!fs::read_to_string(log.unwrap().path()).unwrap().contains("secret-of-ann"));
    }
}

#[test]
fn a_compressed_sitemap_is_prefetched_and_one_that_expands_too_far_is_refused() {
    let compress = |text: &[u8]| {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(text).unwrap();
        encoder.finish().unwrap()
    };
    let pages = "<urlset><url><loc>/a</loc></url><url><loc>http://else.test/b</loc></url></urlset>";
    let (small, huge) = (compress(pages.as_bytes()), compress(&vec![b' '; 1 << 20]).repeat(51));
    let origin = ScriptedOrigin::start(move |request, out| {
        let body: &[u8] = match request.target.as_str() {
            "/small.xml.gz" => &small,
            "/huge.xml.gz" => &huge,
            _ => b"page",
        };
        answer((request, out), 200, "cache-control: max-age=600\r\n", body)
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

//! Tests one site that serves several registries, which containerd selects with the `ns` parameter.

use std::io::Write;
use std::net::TcpStream;

use serde_json::json;

use crate::common::{AfterReply, Client, ClusterSetup, ScriptedOrigin, share_cluster, turn};
use crate::redirects::set_site;

const HOST: &str = "images.test";

fn registry(name: &'static str) -> ScriptedOrigin {
    ScriptedOrigin::start(move |asked, out: &mut TcpStream| {
        let body = format!("{name} {}", asked.target);
        write!(
            out,
            "HTTP/1.1 200 OK\r\nCache-Control: max-age=600\r\nETag: \"1\"\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        )?;
        Ok(AfterReply::Keep)
    })
}

/// The digest is only in a header, because the client requested the image by tag.
#[test]
fn a_manifest_that_does_not_match_its_digest_header_is_not_served() {
    let cluster = share_cluster(1);
    let origin = ScriptedOrigin::start(|asked, out: &mut TcpStream| {
        // The SHA-256 of `hello`.
        let digest = "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824";
        let body = if asked.target.contains("right") { "hello" } else { "hullo" };
        write!(
            out,
            "HTTP/1.1 200 OK\r\nCache-Control: max-age=600\r\nDocker-Content-Digest: \
             sha256:{digest}\r\nContent-Length: 5\r\n\r\n{body}"
        )?;
        Ok(AfterReply::Keep)
    });
    let site = cluster.add_site_with(origin.url(), json!({ "digests": true }));
    for _ in 0..2 {
        assert_eq!(site.edge(0).get("/v2/a/manifests/right").unwrap().body, b"hello");
        assert!(site.edge(0).get("/v2/a/manifests/wrong").is_err());
    }
    assert_eq!(origin.requests_for("/v2/a/manifests/right").len(), 1);
    assert_eq!(origin.requests_for("/v2/a/manifests/wrong").len(), 2, "nothing is stored");
}

#[test]
fn each_registry_has_its_own_content() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let [own, hub, other] = ["own", "hub", "other"].map(registry);
    let cluster = ClusterSetup::new(folder.path(), own.url())
        .members(1, 2)
        .flags(&["--host", "a.test"])
        .start();
    let entries = [format!("docker.io={}", hub.url()), format!("ghcr.io={}", other.url())];
    let site = json!({
        "name": "images", "hosts": [HOST], "origin": own.url(), "registries": entries,
    });
    set_site(&cluster, folder.path(), &site);
    let get = |node: usize, target: &str| {
        let reply = Client::for_host(cluster.edge_url(node), HOST).get(target).unwrap();
        (reply.head.status, String::from_utf8(reply.body).unwrap())
    };
    let manifest = "/v2/library/a/manifests/latest";
    for node in [0, 1] {
        for (ns, expected) in [("", "own"), ("?ns=docker.io", "hub"), ("?ns=ghcr.io", "other")] {
            let answer = get(node, &format!("{manifest}{ns}"));
            assert_eq!(answer, (200, format!("{expected} {manifest}")), "node {node}");
        }
        assert_eq!(get(node, &format!("{manifest}?ns=quay.io")).0, 404);
    }
    for registry in [&own, &hub, &other] {
        assert_eq!(registry.requests_for(manifest).len(), 1, "node 1 gets it from node 0");
    }
    let metrics = Client::new(cluster.admin_url("node-0")).get("/metrics").unwrap().body;
    let metrics = String::from_utf8(metrics).unwrap();
    for site in ["images", "images/docker.io", "images/ghcr.io"] {
        let series = format!("shoal_site_origin_requests_total{{site=\"{site}\"}} 1\n");
        assert!(metrics.contains(&series), "{series}");
    }
    // A purge names the URL as containerd does.
    let url = format!("http://{HOST}{manifest}?ns=docker.io");
    let purged = cluster.control("node-1", &["purge", &url]);
    assert_eq!(purged.code, Some(0), "{}", purged.errors);
    get(0, &format!("{manifest}?ns=docker.io"));
    get(0, &format!("{manifest}?ns=ghcr.io"));
    assert_eq!((hub.requests_for(manifest).len(), other.requests_for(manifest).len()), (2, 1));
    assert!(cluster.stop().success());
}

//! Tests redirects from an origin to a store with signed URLs, which the cluster follows itself.
//! The content is shared under the client's URL, and only the node and the store see the signature.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use serde_json::json;

use crate::common::{
    AfterReply, Client, Cluster, ClusterSetup, Reply, ScriptedOrigin, ScriptedRequest, answer,
    share_cluster, turn, until,
};

const HOST: &str = "files.test";
/// Part of every signature.
const SIGNATURE: &str = "s1gn4ture0fTheSt0re";
const LENGTH: usize = 600_000;
const LOG_DEADLINE: Duration = Duration::from_secs(20);

fn content(name: &str) -> Vec<u8> {
    let mut bytes = vec![0; LENGTH];
    blake3::Hasher::new().update(name.as_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

/// Starts a store that accepts only signed requests; the path selects when a signature expires.
/// Like S3, it quotes the signed text in its error responses.
fn store() -> ScriptedOrigin {
    ScriptedOrigin::start(|asked, out: &mut TcpStream| {
        let (path, signature) = asked.target.split_once("?sig=").unwrap_or_default();
        let number: usize = signature.rsplit('-').next().unwrap_or_default().parse().unwrap_or(0);
        let refused = match path {
            "/never" => true,
            // The first signature has expired already.
            "/late" => number == 0,
            "/broken" => asked.earlier_requests > 0,
            _ => !signature.starts_with(SIGNATURE),
        };
        if refused {
            let text = format!("<Error><StringToSign>{signature}</StringToSign></Error>");
            let length = text.len();
            write!(out, "HTTP/1.1 403 Forbidden\r\nContent-Length: {length}\r\n\r\n{text}")?;
            return Ok(AfterReply::Keep);
        }
        if let Some(next) = path.strip_prefix("/circle") {
            let url = format!("/circle{next}?sig={signature}");
            write!(out, "HTTP/1.1 302 Found\r\nLocation: {url}\r\nContent-Length: 0\r\n\r\n")?;
            return Ok(AfterReply::Keep);
        }
        if path == "/onwards" {
            let url = format!("http://unlisted.test/?sig={signature}");
            write!(out, "HTTP/1.1 302 Found\r\nLocation: {url}\r\nContent-Length: 0\r\n\r\n")?;
            return Ok(AfterReply::Keep);
        }
        let whole = content(path);
        let (first, last) = asked.range.unwrap_or((0, usize::MAX));
        let body = &whole[first..=last.min(LENGTH - 1)];
        let status = match asked.range {
            Some(_) => format!(
                "206 Partial Content\r\nContent-Range: bytes {first}-{}/{LENGTH}",
                first + body.len() - 1
            ),
            None => "200 OK".to_owned(),
        };
        write!(
            out,
            "HTTP/1.1 {status}\r\nETag: \"{}\"\r\nSet-Cookie: store=1\r\nContent-Length: {}\r\n\
             X-Amz-Meta-A: b\r\nCache-Control: public, max-age=31536000\r\n\r\n",
            &path[1..],
            body.len()
        )?;
        if asked.head.starts_with("head ") {
            return Ok(AfterReply::Keep);
        }
        if path == "/broken" && number == 0 {
            out.write_all(&body[..body.len() / 2])?;
            return Ok(AfterReply::Reset);
        }
        out.write_all(body)?;
        Ok(AfterReply::Keep)
    })
}

/// Starts an origin that redirects to the store, with a new signature each time.
fn origin(store: &ScriptedOrigin) -> ScriptedOrigin {
    // A different name for the same address counts as a different host.
    let store = store.url().replace("127.0.0.1", "localhost");
    ScriptedOrigin::start(move |asked: &ScriptedRequest, out: &mut TcpStream| {
        let url = match asked.target.as_str() {
            "/other" => format!("http://unlisted.test/?sig={SIGNATURE}"),
            target => format!("{store}{target}?sig={SIGNATURE}-{}", asked.earlier_requests),
        };
        write!(
            out,
            "HTTP/1.1 302 Found\r\nLocation: {url}\r\nCache-Control: max-age=600\r\n\
             Docker-Content-Digest: sha256:1\r\nContent-Length: 4\r\n\r\n{}",
            if asked.head.starts_with("head ") { "" } else { "gone" }
        )?;
        Ok(AfterReply::Keep)
    })
}

pub(crate) fn set_site(cluster: &Cluster, folder: &Path, site: &serde_json::Value) {
    let file = folder.join("site.json");
    fs::write(&file, site.to_string()).unwrap();
    let done = cluster.control("node-0", &["site", "set", file.to_str().unwrap()]);
    assert_eq!(done.code, Some(0), "{}{}", done.output, done.errors);
}

fn send_checked(cluster: &Cluster, node: usize, method: &str, target: &str) -> Reply {
    let mut edge = Client::for_host(cluster.edge_url(node), HOST);
    let reply = edge.request(method, target, &[("x-api-key", "k3y0fTheClient")]).unwrap();
    let all = format!("{:?}{}", reply.head, String::from_utf8_lossy(&reply.body));
    assert!(!all.contains(SIGNATURE) || target == "/other", "{target}: {all:.400}");
    reply
}

/// Whether any file below a folder contains the text.
pub(crate) fn any_file_contains(folder: &Path, text: &str) -> bool {
    fs::read_dir(folder).unwrap().any(|entry| {
        let path = entry.unwrap().path();
        if path.is_dir() {
            any_file_contains(&path, text)
        } else {
            fs::read(&path).is_ok_and(|bytes| crate::common::contains_bytes(&bytes, text))
        }
    })
}

#[test]
fn content_behind_redirects_is_shared_and_signatures_stay_secret() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let store = store();
    let origin = origin(&store);
    let cluster = ClusterSetup::new(folder.path(), origin.url())
        .members(1, 2)
        .flags(&["--host", "a.test"])
        .start();
    let site = json!({
        "name": "files", "hosts": [HOST], "origin": origin.url(), "follow": ["localhost"],
    });
    set_site(&cluster, folder.path(), &site);

    // Node 0 fetches the content from the store, and node 1 from node 0.
    let head = send_checked(&cluster, 0, "HEAD", "/a").head;
    assert_eq!((head.status, head.header("content-length")), (200, "600000"));
    for node in [0, 1, 0] {
        let reply = send_checked(&cluster, node, "GET", "/a");
        let names = ["etag", "location", "docker-content-digest", "set-cookie", "cache-control"];
        let values = names.map(|name| reply.head.header(name).to_owned());
        assert_eq!(values, ["\"a\"", "", "sha256:1", "", "max-age=600"], "node {node}");
        assert!(reply.head.status == 200 && reply.body == content("/a"), "node {node}");
    }
    let requests = store.requests_for(&format!("/a?sig={SIGNATURE}-1"));
    assert_eq!(requests.len(), 1);
    assert!(!requests[0].head.contains("x-api-key"), "{}", requests[0].head);
    assert_eq!(origin.requests_for("/a").len(), 2, "one HEAD, one GET");

    // Expired signatures are replaced, also in the middle of a body.
    assert_eq!(send_checked(&cluster, 0, "GET", "/late").body, content("/late"));
    let broken = send_checked(&cluster, 0, "GET", "/broken");
    assert!(broken.head.status == 200 && broken.body == content("/broken"));
    let rest = store.requests_for(&format!("/broken?sig={SIGNATURE}-1"));
    assert!(rest[0].range.is_some_and(|(first, _)| first > 0), "{rest:?}");

    // A redirect that cannot be followed gives a 502, and the reason is logged.
    for (target, reason) in [
        ("/never", "is answered with 403"),
        ("/circle", "in a circle"),
        ("/onwards", "leads on to http://unlisted.test"),
    ] {
        assert_eq!(send_checked(&cluster, 0, "GET", target).head.status, 502, "{target}");
        until(&format!("{target}: a log has {reason:?}"), LOG_DEADLINE, || {
            any_file_contains(&cluster.data_dir().join("logs"), reason).then_some(())
        });
    }
    let other = send_checked(&cluster, 0, "GET", "/other").head;
    assert_eq!(other.status, 302);
    assert!(other.header("location").starts_with("http://unlisted.test/"));

    let metrics = Client::new(cluster.admin_url("node-0")).get("/metrics").unwrap().body;
    assert!(!String::from_utf8(metrics).unwrap().contains(SIGNATURE));
    assert!(cluster.stop().success());
    assert!(!any_file_contains(folder.path(), &format!("{SIGNATURE}-")), "a signature is on disk");
}

#[test]
fn a_page_that_sets_a_cookie_stays_private_behind_the_origins_own_redirect() {
    let cluster = share_cluster(2);
    let origin = ScriptedOrigin::start(|request, out| match request.target.as_str() {
        "/old" => answer(request, out, 301, "Location: /form", b""),
        _ => answer(request, out, 200, "Cache-Control: max-age=600\nSet-Cookie: sid=1", b"form"),
    });
    let site = cluster.add_site_with(origin.url(), json!({ "follow": ["127.0.0.1"] }));
    for _ in 0..2 {
        assert_eq!(site.edge(0).get("/old").unwrap().head.header("set-cookie"), "sid=1");
    }
    assert_eq!(origin.requests(), 4);
}

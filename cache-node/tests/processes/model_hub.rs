//! Tests a model hub behind a real cluster, as `huggingface_hub` uses it with `HF_ENDPOINT`: the
//! headers that it needs, files from the hub's CDN, and the removal of Xet metadata.

use std::io::Write;
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::common::{
    AfterReply, Client, ClusterSetup, Reply, ScriptedOrigin, ScriptedRequest, generate_bytes, turn,
};
use crate::redirects::set_site;

const HOST: &str = "hub.test";
const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";
const SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
const WEIGHTS: usize = 3_000_000;
/// Larger than any file that clients download over plain HTTP. The mock has only its headers.
const HUGE: u64 = 60_000_000_000;
const XET_TOKEN: &str = "/api/models/org/tiny/xet-read-token/main";
const CONFIG: &str = "{\"layers\": 2}";

fn weights() -> Vec<u8> {
    generate_bytes(0, WEIGHTS)
}

fn answer(
    request: &ScriptedRequest,
    out: &mut TcpStream,
    head: &str,
    body: &[u8],
) -> std::io::Result<AfterReply> {
    write!(out, "HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n", body.len())?;
    if !request.head.starts_with("head ") {
        out.write_all(body)?;
    }
    Ok(AfterReply::Keep)
}

/// Starts the CDN that holds the hub's large files. It accepts only `GET`, as many signed URLs do.
fn start_cdn() -> ScriptedOrigin {
    ScriptedOrigin::start(|request, out| {
        if request.head.starts_with("head ") || !request.target.contains("sig=") {
            return answer(request, out, "403 Forbidden", b"no");
        }
        let head = "ETag: \"of-the-network\"\r\nContent-Type: application/octet-stream";
        match request.range {
            Some((first, last)) => {
                let last = last.min(WEIGHTS - 1);
                let range = format!("Content-Range: bytes {first}-{last}/{WEIGHTS}");
                let head = format!("206 Partial Content\r\n{head}\r\n{range}");
                answer(request, out, &head, &weights()[first..=last])
            }
            None => answer(request, out, &format!("200 OK\r\n{head}"), &weights()),
        }
    })
}

fn start_hub(network: &ScriptedOrigin) -> ScriptedOrigin {
    let network = network.url().replace("127.0.0.1", "localhost");
    ScriptedOrigin::start(move |request, out| {
        assert!(!request.head.contains("accept-encoding: gzip"), "{}", request.head);
        let commit = format!("X-Repo-Commit: {COMMIT}");
        let path = request.target.split('?').next().unwrap_or_default();
        if path.starts_with("/api/resolve-cache/") {
            let head = format!("200 OK\r\n{commit}\r\nETag: \"c0nf1g\"\r\nVary: Accept-Encoding");
            return answer(request, out, &head, CONFIG.as_bytes());
        }
        if path == XET_TOKEN {
            let token = json!({ "accessToken": format!("t{}", request.earlier_requests), "casUrl": "https://cas.test" });
            let head = "200 OK\r\nContent-Type: application/json";
            return answer(request, out, head, token.to_string().as_bytes());
        }
        if path.starts_with("/api/") {
            let document = json!({
                "id": "org/tiny", "sha": COMMIT, "xetEnabled": true,
                "siblings": [{ "rfilename": "model.safetensors", "xetHash": "abc", "size": WEIGHTS }],
            });
            let head = "200 OK\r\nContent-Type: application/json; charset=utf-8\r\nETag: W/\"1\"\r\n\
                        Link: <HUB/api/next?cursor=a>; rel=\"next\"";
            let hub = request.head.lines().find_map(|line| line.strip_prefix("host: ")).unwrap();
            let head = head.replace("HUB", &format!("http://{hub}"));
            return answer(request, out, &head, document.to_string().as_bytes());
        }
        let Some((_, file)) = path.split_once("/resolve/").and_then(|(_, of)| of.split_once('/'))
        else {
            return answer(request, out, "404 Not Found", b"");
        };
        match file {
            "config.json" => {
                let to = format!("/api/resolve-cache/models/org/tiny/{COMMIT}/config.json?e=1");
                let head = format!("307 Temporary Redirect\r\n{commit}\r\nLocation: {to}");
                answer(request, out, &head, b"Temporary Redirect. Redirecting")
            }
            "model.safetensors" => {
                let head = format!(
                    "302 Found\r\n{commit}\r\nLocation: {network}/{SHA256}?sig={}\r\n\
                     X-Linked-Size: {WEIGHTS}\r\nX-Linked-Etag: \"{SHA256}\"\r\nX-Xet-Hash: abc\r\n\
                     Link: <https://hub/api/xet-read-token>; rel=\"xet-auth\"\r\nETag: W/\"text\"",
                    request.earlier_requests
                );
                answer(request, out, &head, b"Found. Redirecting")
            }
            "huge.bin" => {
                let host =
                    request.head.lines().find_map(|line| line.strip_prefix("host: ")).unwrap();
                let head = format!(
                    "302 Found\r\n{commit}\r\nLocation: {network}/{SHA256}?sig=9\r\n\
                     X-Linked-Size: {HUGE}\r\nX-Linked-Etag: \"{SHA256}\"\r\nX-Xet-Hash: abc\r\n\
                     X-Xet-Refresh-Route: {XET_TOKEN}\r\n\
                     Link: <http://{host}{XET_TOKEN}>; rel=\"xet-auth\""
                );
                answer(request, out, &head, b"Found. Redirecting")
            }
            "gated.bin" => answer(request, out, "403 Forbidden\r\nX-Error-Code: GatedRepo", b"ask"),
            _ => {
                let head = format!("404 Not Found\r\n{commit}\r\nX-Error-Code: EntryNotFound");
                answer(request, out, &head, b"Entry not found")
            }
        }
    })
}

fn header_values(reply: &Reply, names: &[&str]) -> Vec<String> {
    names.iter().map(|name| reply.head.header(name).to_owned()).collect()
}

#[test]
fn unchanged_clients_get_models_from_the_cluster() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let network = start_cdn();
    let hub = start_hub(&network);
    let cluster = ClusterSetup::new(folder.path(), hub.url())
        .members(1, 2)
        .flags(&["--host", "a.test"])
        .start();
    let site = json!({
        "name": "hub", "hosts": [HOST], "origin": hub.url(),
        "model_hub": true, "follow": ["localhost"],
    });
    set_site(&cluster, folder.path(), &site);
    let send = |node: usize, method: &str, target: &str| {
        let mut edge = Client::for_host(cluster.edge_url(node), HOST);
        edge.request(method, target, &[("accept-encoding", "gzip, deflate")]).unwrap()
    };
    let names = ["x-repo-commit", "etag", "content-length", "location", "x-xet-hash", "link"];
    let tag = format!("\"{SHA256}\"");
    let length = WEIGHTS.to_string();
    for revision in ["main", COMMIT] {
        let file = |name: &str| format!("/org/tiny/resolve/{revision}/{name}");
        for (node, method) in [(0, "HEAD"), (0, "GET"), (1, "HEAD"), (1, "GET"), (0, "HEAD")] {
            let reply = send(node, method, &file("model.safetensors"));
            let expected = [COMMIT, &tag, &length, "", "", ""];
            assert_eq!(header_values(&reply, &names), expected, "{node} {method} {revision}");
            assert!(reply.head.status == 200 && (method == "HEAD" || reply.body == weights()));
            let reply = send(node, method, &file("config.json"));
            let expected = [COMMIT, "\"c0nf1g\"", "13", "", "", ""];
            assert_eq!(header_values(&reply, &names), expected, "{node} {method} {revision}");
            assert!(
                reply.head.status == 200 && (method == "HEAD" || reply.body == CONFIG.as_bytes())
            );
        }
        let missing = send(1, "HEAD", &file("nothing"));
        let codes = header_values(&missing, &["x-error-code", "x-repo-commit"]);
        assert_eq!(
            (missing.head.status, codes),
            (404, vec!["EntryNotFound".into(), COMMIT.into()])
        );
        let gated = send(0, "GET", &file("gated.bin"));
        assert_eq!((gated.head.status, gated.head.header("x-error-code")), (403, "GatedRepo"));
    }
    let sent = |number: usize| network.requests_for(&format!("/{SHA256}?sig={number}")).len();
    assert_eq!((0..20).map(sent).sum::<usize>(), 2, "one download for each revision");

    // A file that is too large for plain HTTP is fetched over Xet, bypassing the cache, with the
    // client's own token.
    for node in [0, 1] {
        let reply = send(node, "HEAD", "/org/tiny/resolve/main/huge.bin");
        let names = ["content-length", "location", "x-xet-hash", "x-xet-refresh-route", "link"];
        let link = format!("<http://{HOST}{XET_TOKEN}>; rel=\"xet-auth\"");
        assert_eq!(header_values(&reply, &names), [&HUGE.to_string(), "", "abc", XET_TOKEN, &link]);
        let token = send(node, "GET", XET_TOKEN).body;
        let token: Value = serde_json::from_slice(&token).unwrap();
        assert_eq!(token["accessToken"], format!("t{node}"), "a token is for one client");
    }

    let listing = send(0, "GET", "/api/models/org/tiny/revision/main");
    let document: Value = serde_json::from_slice(&listing.body).unwrap();
    let file = json!({ "rfilename": "model.safetensors", "size": WEIGHTS });
    assert_eq!(document, json!({ "id": "org/tiny", "sha": COMMIT, "siblings": [file] }));
    let next = format!("<http://{HOST}/api/next?cursor=a>; rel=\"next\"");
    assert_eq!(listing.head.header("link"), next, "the next page comes through the cache too");
    assert!(cluster.stop().success());
}

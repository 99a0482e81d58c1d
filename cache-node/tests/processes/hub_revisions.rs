//! Tests a model hub whose revisions share the same weights, and whose repositories were renamed.

use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use data_encoding::HEXLOWER;
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::common::{
    AfterReply, ScriptedOrigin, ScriptedRequest, generate_bytes, share_cluster, until,
};

const DEADLINE: Duration = Duration::from_secs(30);
const LENGTH: usize = 600_000;

fn send(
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

#[test]
fn weights_are_downloaded_once_for_all_revisions() {
    let cluster = share_cluster(2);
    let downloads = Arc::new(AtomicUsize::new(0));
    let main = Arc::new(AtomicUsize::new(1));
    let counted = Arc::clone(&downloads);
    let store = ScriptedOrigin::start(move |request, out| {
        let Ok(seed) = request.target[1..].parse() else {
            return send(request, out, "200 OK\r\nContent-Type: text/html", b"log in");
        };
        counted.fetch_add(usize::from(request.head.starts_with("get ")), Relaxed);
        send(request, out, "200 OK\r\nETag: \"store\"", &generate_bytes(seed, LENGTH))
    });
    let store_url = store.url().replace("127.0.0.1", "localhost");
    let branch = Arc::clone(&main);
    let with_token = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&with_token);
    let hub = ScriptedOrigin::start(move |asked, out| {
        counted.fetch_add(usize::from(asked.head.contains("bearer ")), Relaxed);
        if asked.head.contains("bearer eve") {
            return send(asked, out, "403 Forbidden", b"gated");
        }
        let seed = if asked.target.contains("/main/") { branch.load(Relaxed) as u8 } else { 1 };
        let sha256 = HEXLOWER.encode(&Sha256::digest(generate_bytes(seed, LENGTH)));
        let is_stranger = asked.head.contains("bearer stranger");
        let file = if is_stranger { "login".to_owned() } else { seed.to_string() };
        let head = format!(
            "302 Found\r\nLocation: {store_url}/{file}\r\nX-Linked-Size: {LENGTH}\r\n\
             X-Linked-Etag: \"{sha256}\"\r\nX-Repo-Commit: {}",
            asked.target.split('/').nth(4).unwrap()
        );
        send(asked, out, &head, b"")
    });
    let settings = json!({ "preset": "huggingface", "follow": ["localhost"] });
    let site = cluster.add_site_with(hub.url(), settings);
    let get = |node: usize, client: &str, model: &str, revision: &str| {
        let token = format!("Bearer {client}");
        let target = format!("/org/{model}/resolve/{revision}/w");
        site.edge(node).request("GET", &target, &[("authorization", token.as_str())])
    };
    let first = "a".repeat(40);
    let second = "b".repeat(40);
    let weights = generate_bytes(1, LENGTH);
    for (node, revision) in [(0, "main"), (0, first.as_str()), (1, second.as_str()), (1, "main")] {
        let reply = get(node, "ann", "model", revision).unwrap();
        assert!(reply.body == weights, "node {node}, {revision}");
        assert_eq!(reply.head.header("x-repo-commit"), revision);
        assert_eq!(get(node, "eve", "model", revision).unwrap().head.status, 403);
    }
    assert_eq!(downloads.load(Relaxed), 1);

    // Each read is repeated once as a guest, in the background. Those of other revisions may be late.
    let count_guests = |revision: &str| {
        let requests = hub.requests_for(&format!("/org/model/resolve/{revision}/w"));
        requests.iter().filter(|request| request.header("authorization").is_empty()).count()
    };
    until("a guest has probed", DEADLINE, || (count_guests(&first) > 0).then_some(()));
    let count_probes = || (with_token.load(Relaxed), count_guests(&first));
    let before = count_probes();
    assert!(get(0, "ann", "model", &first).unwrap().body == weights);
    assert_eq!(count_probes(), before, "the permission for a commit is remembered");
    main.store(2, Relaxed);
    assert!(get(0, "ann", "model", "main").unwrap().body == generate_bytes(2, LENGTH));
    assert!(get(0, "ann", "other", &first).unwrap().body == weights);
    assert_eq!(downloads.load(Relaxed), 3, "new weights, and another repository");
    let login = get(0, "stranger", "model", &first);
    assert!(!login.is_ok_and(|reply| reply.body == weights), "the digest alone grants no access");
}

#[test]
fn listing_of_a_renamed_repository_links_its_next_page() {
    let cluster = share_cluster(2);
    let hub = ScriptedOrigin::start(|request, out| {
        let head = if request.target.contains("/old/") {
            "307 Moved\r\nLocation: /api/models/org/new/tree/main"
        } else {
            "200 OK\r\nETag: W/\"1\"\r\nLink: <?cursor=2>; rel=\"next\""
        };
        send(request, out, head, b"[]")
    });
    let site = cluster.add_site_with(hub.url(), json!({ "preset": "huggingface" }));
    let reply = site.edge(0).get("/api/models/old/tree/main").unwrap();
    let next = "</api/models/org/new/tree/main?cursor=2>; rel=\"next\"";
    assert_eq!((reply.head.status, reply.head.header("link")), (200, next));
}

//! Tests private content from an origin that authenticates its users. The content is stored once,
//! and served only to clients that the origin currently authorises.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::common::{
    AfterReply, Client, ClusterGuard, Reply, ScriptedOrigin, ScriptedRequest, Site,
    reserve_cluster, share_cluster, until,
};

const MIB: usize = 1024 * 1024;
const LENGTH: usize = 12 * MIB + 777;
/// The extra origin traffic that is tolerated: 1% of the object.
const OVERHEAD_BYTES_MAX: usize = LENGTH / 100;
/// What a response that a fill has shortened may have in its connection's buffers, if the node lacks CPU time.
/// It is less than a client's range, so no range can be sent twice unnoticed.
const IN_FLIGHT_BYTES_MAX: usize = 2 * MIB;
const DEADLINE: Duration = Duration::from_secs(20);
/// How long permissions are remembered.
const REMEMBER: Duration = Duration::from_secs(3);

fn content() -> Vec<u8> {
    crate::common::generate_bytes(0, LENGTH)
}

fn hex(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// An origin with the users ann, bob and dan. Bob's permission can be withdrawn.
#[derive(Default)]
struct AuthenticatingOrigin {
    withdrawn: AtomicBool,
    down: AtomicBool,
    /// The pause before each response, in milliseconds. If it is set, bodies are slow too.
    pause_ms: AtomicU64,
    sent: AtomicUsize,
    /// The responses with a slow body of several pieces.
    slow_bodies: AtomicUsize,
}

impl AuthenticatingOrigin {
    /// Whether the request may read the path.
    fn allows(&self, request: &ScriptedRequest) -> bool {
        let (path, query) = request.target.split_once('?').unwrap_or((&request.target, ""));
        let by = |user: &str| request.head.contains(&format!("\nauthorization: bearer {user}"));
        let bob = by("bob") && !self.withdrawn.load(Ordering::Relaxed);
        match path.split('/').nth(2).unwrap_or_default() {
            "app" => by("ann") || by("dan") || bob,
            "other" => bob,
            "open" => true,
            // The signature is valid only for `GET`.
            "signed" => query.contains("X-Amz-Signature=ann") && request.head.starts_with("get"),
            _ => false,
        }
    }

    fn answer(
        &self,
        whole: &[u8],
        request: &ScriptedRequest,
        out: &mut TcpStream,
    ) -> std::io::Result<AfterReply> {
        if self.down.load(Ordering::Relaxed) {
            return Ok(AfterReply::Reset);
        }
        let pause_ms = self.pause_ms.load(Ordering::Relaxed);
        thread::sleep(Duration::from_millis(pause_ms));
        let head = request.head.starts_with("head");
        let path = request.target.split('?').next().unwrap_or_default();
        let missing = path.starts_with("/v2/open/blobs/") || path.ends_with("/none");
        if !self.allows(request) || missing {
            let (status, body) = if missing { ("404 No", "none") } else { ("401 No", "who?") };
            let body = if head { "" } else { body };
            write!(
                out,
                "HTTP/1.1 {status}\r\nWWW-Authenticate: Bearer realm=\"http://login.test/\"\r\n\
                 Content-Length: 4\r\n\r\n{body}"
            )?;
            return Ok(AfterReply::Keep);
        }
        let user = |user: &&&str| request.head.contains(&format!("bearer {user}"));
        let own =
            if path.ends_with("/me") { ["ann", "bob", "dan"].iter().find(user) } else { None };
        let (whole, tag, control) = match own {
            Some(user) => (user.as_bytes(), format!("\"{user}\""), "max-age=60"),
            None if path.contains("/manifests/") => (&whole[..500], "\"s\"".to_owned(), "private"),
            None => (whole, "\"large\"".to_owned(), "private"),
        };
        if request.head.contains(&format!("if-none-match: {tag}")) {
            write!(out, "HTTP/1.1 304 Same\r\nETag: {tag}\r\n\r\n")?;
            return Ok(AfterReply::Keep);
        }
        let length = whole.len();
        let (status, range, bytes) = match request.range {
            Some((first, last)) if first < length => {
                let end = last.saturating_add(1).min(length);
                let range = format!("Content-Range: bytes {first}-{}/{length}\r\n", end - 1);
                ("206 Part", range, &whole[first..end])
            }
            _ => ("200 OK", String::new(), whole),
        };
        write!(
            out,
            "HTTP/1.1 {status}\r\nCache-Control: {control}\r\nETag: {tag}\r\n{range}\
             Content-Length: {}\r\n\r\n",
            bytes.len()
        )?;
        if !head {
            if pause_ms > 0 && bytes.len() > 64 * 1024 {
                self.slow_bodies.fetch_add(1, Ordering::Relaxed);
                socket2::SockRef::from(&*out).set_send_buffer_size(32 * 1024)?;
            }
            for piece in bytes.chunks(64 * 1024) {
                if pause_ms > 0 {
                    thread::sleep(Duration::from_millis(5));
                }
                out.write_all(piece)?;
                self.sent.fetch_add(piece.len(), Ordering::Relaxed);
            }
        }
        Ok(AfterReply::Keep)
    }
}

/// Two nodes in front of an [`AuthenticatingOrigin`].
struct RightsFixture {
    users: Arc<AuthenticatingOrigin>,
    origin: ScriptedOrigin,
    site: Site,
    cluster: ClusterGuard,
}

impl RightsFixture {
    fn start(cluster: ClusterGuard, unreachable: &str, mut keys: Value) -> Self {
        let users = Arc::new(AuthenticatingOrigin::default());
        let whole = content();
        let shared_users = Arc::clone(&users);
        let origin =
            ScriptedOrigin::start(move |asked, out| shared_users.answer(&whole, asked, out));
        keys["access"] = json!("origin");
        keys["rights"] = json!({ "remember_s": REMEMBER.as_secs(), "unreachable": unreachable });
        let site = cluster.add_site_with(origin.url(), keys);
        Self { users, origin, site, cluster }
    }

    fn send(&self, node: usize, target: &str, user: &str, more: &[(&str, &str)]) -> Reply {
        let token = format!("Bearer {user}-secret");
        let mut headers = more.to_vec();
        if !user.is_empty() {
            headers.push(("authorization", &token));
        }
        let method = more.iter().find(|(name, _)| *name == "method").map_or("GET", |(_, m)| m);
        headers.retain(|(name, _)| *name != "method");
        self.site.edge(node).request(method, target, &headers).unwrap()
    }

    fn status(&self, node: usize, target: &str, user: &str) -> u16 {
        self.send(node, target, user, &[]).head.status
    }

    fn sent(&self) -> usize {
        self.users.sent.load(Ordering::Relaxed)
    }

    /// Asserts that a slow origin has sent one copy, besides what was in flight when a fill split.
    #[track_caller]
    fn assert_one_copy(&self) {
        let splits = self.users.slow_bodies.load(Ordering::Relaxed) - 1;
        let most = LENGTH + OVERHEAD_BYTES_MAX + splits * IN_FLIGHT_BYTES_MAX;
        assert!(self.sent() < most, "{} bytes after {splits} splits", self.sent());
    }

    fn count_requests(&self, target: &str) -> usize {
        self.origin.requests_for(target).len()
    }
}

/// Whether a file in the folder or below contains one of the texts.
fn contains(folder: &Path, texts: &[&str]) -> bool {
    fs::read_dir(folder).unwrap().flatten().any(|entry| {
        let path = entry.path();
        if path.is_dir() {
            return contains(&path, texts);
        }
        let mut bytes = Vec::new();
        // Skip sockets, and files that have just been deleted.
        let read = fs::File::open(&path).and_then(|mut file| file.read_to_end(&mut bytes));
        let has = |text: &&str| crate::common::contains_bytes(&bytes, text);
        read.is_ok() && texts.iter().any(has)
    })
}

#[test]
fn content_is_shared_among_authorised_clients() {
    let scene = RightsFixture::start(reserve_cluster(2), "refuse", json!({}));
    let whole = content();
    let target = "/files/app/model.bin";
    let get = |node, user| scene.send(node, target, user, &[]);
    assert!(get(0, "ann").body == whole);
    assert!(scene.sent() < LENGTH + OVERHEAD_BYTES_MAX);
    let before = scene.sent();
    for (node, user) in [(1, "ann"), (1, "bob"), (0, "bob"), (0, "dan")] {
        assert!(get(node, user).body == whole, "{node} {user}");
    }
    assert!(scene.sent() < before + OVERHEAD_BYTES_MAX, "{}", scene.sent() - before);
    let head_for = |node, user, more: &[(&str, &str)]| scene.send(node, target, user, more).head;
    let tagged = [("if-none-match", "\"large\"")];
    let requests: [&[(&str, &str)]; 6] = [
        &[],
        &[("method", "HEAD")],
        &[("range", "bytes=5-9")],
        &tagged,
        &[("cache-control", "only-if-cached")],
        &[("cache-control", "max-stale"), ("range", "bytes=0-")],
    ];
    for (node, user) in [(0, ""), (1, ""), (0, "eve"), (1, "eve")] {
        for more in requests {
            let head = head_for(node, user, more);
            assert_eq!(head.status, 401, "{node} {user} {more:?}");
            assert_eq!(head.header("www-authenticate"), "Bearer realm=\"http://login.test/\"");
        }
        assert_eq!(get(node, user).body, b"who?", "the origin's own answer");
    }
    for node in [0, 1] {
        let part = scene.send(node, target, "ann", &[("range", "bytes=5-9")]);
        assert_eq!((part.head.status, &part.body[..]), (206, &whole[5..10]));
        assert_eq!(head_for(node, "ann", &tagged).status, 304);
        let head = head_for(node, "ann", &[("method", "HEAD")]);
        assert_eq!((head.status, head.header("content-length")), (200, &*LENGTH.to_string()));
    }
    assert!(scene.sent() < before + OVERHEAD_BYTES_MAX, "{}", scene.sent() - before);

    scene.users.withdrawn.store(true, Ordering::Relaxed);
    thread::sleep(REMEMBER);
    for node in [0, 1] {
        assert_eq!((get(node, "bob").head.status, get(node, "dan").head.status), (401, 200));
    }
    scene.users.down.store(true, Ordering::Relaxed);
    thread::sleep(REMEMBER);
    for (node, user) in [(0, "ann"), (1, "ann"), (0, "bob"), (0, "")] {
        assert_eq!(get(node, user).head.status, 502, "{node} {user}");
    }
    assert!(!contains(scene.cluster.folder(), &["ann-secret", "bob-secret"]), "a token is on disk");
}

/// The origin makes a page for each client, and sends neither `private` nor `Vary`.
#[test]
fn no_client_gets_another_clients_page() {
    let scene = RightsFixture::start(share_cluster(2), "allow", json!({}));
    thread::scope(|scope| {
        for (node, user) in [(0, "ann"), (0, "bob"), (1, "dan"), (1, "ann"), (0, "dan"), (1, "bob")]
        {
            let scene = &scene;
            scope.spawn(move || {
                for turn in 0..30 {
                    let page = scene.send(node, "/files/app/me", user, &[]).body;
                    assert_eq!(page, user.as_bytes(), "{turn} at node {node}");
                }
            });
        }
    });
}

#[test]
fn a_signature_authorises_only_its_own_request() {
    let scene = RightsFixture::start(reserve_cluster(2), "allow", json!({}));
    let whole = content();
    let get = |node, query: &str| {
        let target = format!("/s3/signed/o?versionId=1&{query}&X-Amz-Date=5");
        scene.send(node, &target, "", &[])
    };
    assert!(get(0, "X-Amz-Signature=ann-secret-1").body == whole);
    let before = scene.sent();
    for (node, signature) in [(0, "ann-secret-2"), (1, "ann-secret-3"), (1, "ann-secret-4")] {
        assert!(get(node, &format!("X-Amz-Signature={signature}")).body == whole, "{signature}");
    }
    assert!(scene.sent() < before + OVERHEAD_BYTES_MAX, "{}", scene.sent() - before);
    for node in [0, 1] {
        for wrong in ["X-Amz-Signature=eve", "x=1"] {
            assert_eq!(get(node, wrong).head.status, 401, "{node} {wrong}");
        }
    }
    // The content has no lifetime, so there is one probe for the first client, and one for all
    // clients that arrive meanwhile.
    let signed_query = "X-Amz-Signature=ann-secret-5";
    let target = format!("/s3/signed/o?versionId=1&{signed_query}&X-Amz-Date=5");
    scene.users.pause_ms.store(2_000, Ordering::Relaxed);
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| assert!(get(1, signed_query).body == whole));
        }
    });
    assert!(
        matches!(scene.count_requests(&target), 1 | 2),
        "{} probes",
        scene.count_requests(&target)
    );
    scene.users.down.store(true, Ordering::Relaxed);
    assert!(get(1, signed_query).body == whole, "it is allowed, and cannot be confirmed");
    thread::sleep(REMEMBER);
    assert!(get(1, signed_query).body == whole, "it was allowed before");
    assert_eq!(get(1, "X-Amz-Signature=ann-secret-6").head.status, 502, "it was never allowed");
    assert!(!contains(scene.cluster.folder(), &["ann-secret"]), "a signature is on disk");
}

#[test]
fn a_blob_is_stored_once_and_authorised_per_repository() {
    let scene = RightsFixture::start(reserve_cluster(2), "refuse", json!({ "digests": true }));
    let whole = content();
    let digest = hex(&whole);
    let blob = |name: &str| format!("/v2/{name}/blobs/sha256:{digest}");
    let manifest = |name: &str| format!("/v2/{name}/manifests/latest");
    assert_eq!(scene.status(0, &manifest("app"), "ann"), 200);
    assert!(scene.send(0, &blob("app"), "ann", &[]).body == whole);
    let before = scene.sent();
    for (node, name, user) in [(1, "app", "ann"), (0, "other", "bob"), (1, "other", "bob")] {
        assert_eq!(scene.status(node, &manifest(name), user), 200);
        assert!(scene.send(node, &blob(name), user, &[]).body == whole, "{node} {name} {user}");
    }
    assert!(scene.sent() < before + OVERHEAD_BYTES_MAX, "{}", scene.sent() - before);
    for node in [0, 1] {
        assert_eq!(scene.status(node, &manifest("open"), "ann"), 200);
        for (name, user, status) in [("other", "ann", 401), ("app", "", 401), ("open", "ann", 404)]
        {
            assert_eq!(scene.status(node, &blob(name), user), status, "{node} {name} {user}");
        }
    }
    let wrong = format!("/v2/app/blobs/sha256:{}", hex(b"something else"));
    for node in [0, 1, 0] {
        let mut edge = scene.site.edge(node);
        let truncated = edge.request("GET", &wrong, &[("authorization", "Bearer ann-secret")]);
        // If the mismatch is found before the first byte is sent, the response is an error instead.
        let whole = truncated.ok().map(|reply| reply.head).filter(|head| head.status < 500);
        assert!(whole.is_none(), "a whole response with the wrong digest: {whole:?}");
    }
    let log = scene.cluster.data_dir().join("logs/node-0.log");
    until("the log names the digest", DEADLINE, || {
        let log = fs::read_to_string(&log).unwrap();
        (log.contains("SHA-256") && log.contains(&hex(b"something else"))).then_some(())
    });
}

/// Requests everything from `first` on, as containerd does, and disconnects after `count` bytes.
fn read_part(mut edge: Client, target: &str, first: usize, count: usize) -> Vec<u8> {
    let mut taken = Vec::with_capacity(count);
    let range = format!("bytes={first}-");
    let headers = [("authorization", "Bearer ann-secret"), ("range", &range)];
    let read = edge.stream("GET", target, &headers, &mut |piece| {
        taken.extend_from_slice(&piece[..piece.len().min(count - taken.len())]);
        if taken.len() < count { Ok(()) } else { Err(std::io::ErrorKind::Interrupted.into()) }
    });
    assert!(read.is_err() || first + count == LENGTH);
    taken
}

#[test]
fn ranges_of_a_layer_cost_its_bytes_once() {
    let scene = RightsFixture::start(share_cluster(2), "refuse", json!({ "digests": true }));
    let whole = content();
    let blob = format!("/v2/app/blobs/sha256:{}", hex(&whole));
    scene.users.pause_ms.store(200, Ordering::Relaxed);
    let site = &scene.site;
    let share = 3 * MIB;
    thread::scope(|scope| {
        for first in (0..LENGTH).step_by(share) {
            let blob = &blob;
            let whole = &whole;
            scope.spawn(move || {
                let count = share.min(LENGTH - first);
                assert!(read_part(site.edge(0), blob, first, count) == whole[first..first + count]);
            });
        }
    });
    scene.assert_one_copy();
    assert!(read_part(site.edge(1), &blob, LENGTH - MIB, MIB) == whole[LENGTH - MIB..]);
    scene.assert_one_copy();
}

#[test]
fn a_resumed_download_is_not_fetched_again() {
    let scene = RightsFixture::start(share_cluster(2), "refuse", json!({ "digests": true }));
    let whole = content();
    let blob = format!("/v2/app/blobs/sha256:{}", hex(&whole));
    scene.users.pause_ms.store(200, Ordering::Relaxed);
    let site = &scene.site;
    assert!(read_part(site.edge(0), &blob, 0, 5 * MIB) == whole[..5 * MIB]);
    thread::sleep(Duration::from_secs(4));
    assert!(read_part(site.edge(0), &blob, 5 * MIB, LENGTH - 5 * MIB) == whole[5 * MIB..]);
    scene.assert_one_copy();
}

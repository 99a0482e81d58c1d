//! Tests origin responses that seem to grant access but do not, and other data that must not leak
//! between clients.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use crate::common::{
    AfterReply, Client, Cluster, ClusterGuard, ClusterSetup, Reply, ScriptedOrigin,
    ScriptedRequest, Site, Turn, generate_bytes, share_cluster, turn, until,
};
use crate::publication::until_published;

const DEADLINE: Duration = Duration::from_secs(20);
const PRIVATE: &str = "access=\"origin\"";

/// The user named in `X-User`; empty for an anonymous client.
fn user(request: &ScriptedRequest) -> &str {
    request.head.lines().find_map(|line| line.strip_prefix("x-user: ")).unwrap_or_default()
}

fn answer(
    request: &ScriptedRequest,
    out: &mut TcpStream,
    head: &str,
    body: &[u8],
) -> std::io::Result<AfterReply> {
    write!(out, "HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n", body.len())?;
    out.write_all(if request.head.starts_with("head ") { b"" } else { body })?;
    Ok(AfterReply::Keep)
}

/// Answers with a file, or with the requested range of it.
fn file(
    request: &ScriptedRequest,
    out: &mut TcpStream,
    lines: &str,
    body: &[u8],
) -> std::io::Result<AfterReply> {
    let Some((first, last)) = request.range else {
        return answer(request, out, &format!("200 OK\r\n{lines}"), body);
    };
    let last = last.min(body.len() - 1);
    let range = format!("Content-Range: bytes {first}-{last}/{}", body.len());
    answer(request, out, &format!("206 Partial Content\r\n{lines}\r\n{range}"), &body[first..=last])
}

fn hex(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The server's URL under another host name.
fn localhost_url(server: &ScriptedOrigin) -> String {
    server.url().replace("127.0.0.1", "localhost")
}

/// A cluster in front of an origin, with two nodes by default. The secret `site` is the bearer
/// token `site-secret`.
struct PrivateSite {
    cluster: Cluster,
    _folder: TempDir,
    _turn: Turn,
}

impl PrivateSite {
    fn start(origin: &ScriptedOrigin, settings: &[&str]) -> Self {
        Self::start_nodes(2, origin, settings)
    }

    fn start_nodes(nodes: usize, origin: &ScriptedOrigin, settings: &[&str]) -> Self {
        let turn = turn();
        let folder = tempfile::tempdir().unwrap();
        let secrets = folder.path().join("secrets");
        fs::create_dir(&secrets).unwrap();
        fs::write(secrets.join("site"), "site-secret").unwrap();
        let setup =
            ClusterSetup::new(&folder.path().join("cluster"), origin.url()).members(1, nodes);
        let setup = setup.variable("SHOAL_SECRETS_DIR", secrets.to_str().unwrap());
        let setup = settings.iter().fold(setup, |setup, setting| setup.flags(&["--site", setting]));
        Self { cluster: setup.start(), _folder: folder, _turn: turn }
    }

    fn get(&self, node: usize, target: &str, user: &str) -> Reply {
        get_as(self.cluster.edge(node), target, user)
    }
}

/// A site with `access = "origin"` on the shared cluster of two nodes.
struct SharedPrivateSite {
    site: Site,
    _cluster: ClusterGuard,
}

impl SharedPrivateSite {
    fn add(origin: &ScriptedOrigin, mut keys: Value) -> Self {
        let cluster = share_cluster(2);
        keys["access"] = json!("origin");
        Self { site: cluster.add_site_with(origin.url(), keys), _cluster: cluster }
    }

    fn edge(&self, node: usize) -> Client {
        self.site.edge(node)
    }

    fn get(&self, node: usize, target: &str, user: &str) -> Reply {
        get_as(self.edge(node), target, user)
    }
}

fn get_as(mut edge: Client, target: &str, user: &str) -> Reply {
    let headers = [("x-user", user)];
    let headers = if user.is_empty() { &[][..] } else { &headers };
    edge.request("GET", target, headers).unwrap()
}

/// How often the whole body of a target was requested.
fn downloads(server: &ScriptedOrigin, target: &str) -> usize {
    let is_whole =
        |asked: &&ScriptedRequest| asked.range.is_none() && asked.head.starts_with("get ");
    server.requests_for(target).iter().filter(is_whole).count()
}

#[test]
fn a_public_readme_or_a_redirect_grants_no_access_to_a_gated_file() {
    let login = ScriptedOrigin::start(|asked, out| answer(asked, out, "200 OK", b"log in, please"));
    let page = localhost_url(&login);
    let hub = ScriptedOrigin::start(move |asked, out| match (user(asked), &asked.target) {
        (_, target) if target.ends_with("README.md") => file(asked, out, "ETag: \"1\"", b"card"),
        ("ann", _) => file(asked, out, "ETag: \"1\"", b"gated weights"),
        ("bob", _) => {
            let head = format!("302 Found\r\nX-Linked-Etag: \"1\"\r\nLocation: {page}/login");
            answer(asked, out, &head, b"")
        }
        (_, target) if target.starts_with("/login") => answer(asked, out, "200 OK", b"who?"),
        ("eve", _) => answer(asked, out, "302 Found\r\nLocation: /login?next=\u{e9}", b""),
        _ if asked.head.starts_with("head ") => file(asked, out, "ETag: \"1\"", b"gated weights"),
        _ => answer(asked, out, "401 Unauthorized", b""),
    });
    let site = SharedPrivateSite::add(&hub, json!({ "follow": ["localhost"], "model_hub": true }));
    let path = |name: &str| format!("/org/gated/resolve/{}/{name}", "a".repeat(40));
    for node in [0, 1] {
        assert_eq!(site.get(node, &path("model.bin"), "ann").body, b"gated weights");
        assert_eq!(site.get(node, &path("README.md"), "").body, b"card");
        let head = site.edge(node).request("HEAD", &path("model.bin"), &[]).unwrap();
        assert_eq!(head.head.status, 200);
        assert_eq!(site.get(node, &path("model.bin"), "").head.status, 401);
        assert_eq!(site.get(node, &path("model.bin"), "eve").body, b"who?");
    }
    assert_eq!(site.get(0, &path("model.bin"), "bob").body, b"log in, please");
    assert_eq!(site.get(0, &path("model.bin"), "ann").body, b"gated weights");
}

/// nginx derives entity-tags from time and size, so different files can have the same one.
#[test]
fn redirects_to_different_files_with_one_tag_share_nothing() {
    let store = ScriptedOrigin::start(|asked, out| {
        let path = asked.target.split('?').next().unwrap_or_default();
        file(asked, out, "ETag: \"5f-4\"", path.as_bytes())
    });
    let url = localhost_url(&store);
    let origin = ScriptedOrigin::start(move |asked, out| {
        let owner = user(asked).replace("dan", "ann");
        let head = format!("302 Found\r\nLocation: {url}/{owner}?Signature=1");
        answer(asked, out, &head, b"")
    });
    let site = SharedPrivateSite::add(&origin, json!({ "follow": ["localhost"] }));
    for (node, user, expected) in
        [(0, "ann", "/ann"), (0, "bob", "/bob"), (1, "bob", "/bob"), (1, "dan", "/ann")]
    {
        assert_eq!(site.get(node, "/download", user).body, expected.as_bytes(), "{node} {user}");
    }
    let counts = ["/ann?Signature=1", "/bob?Signature=1"].map(|target| downloads(&store, target));
    assert_eq!(counts, [1, 1]);
}

#[test]
fn each_client_gets_shared_bytes_with_its_own_headers() {
    let origin = ScriptedOrigin::start(|asked, out| {
        let name = user(asked);
        let cookie = if name == "bob" { "X-Id" } else { "Set-Cookie" };
        let lines = format!(
            "ETag: \"1\"\r\nCache-Control: private, max-age=600\r\nX-Account: {name}-account\r\n\
             {cookie}: id={name}\r\nContent-Disposition: inline; filename={name}.pdf"
        );
        file(asked, out, &lines, b"report")
    });
    let site = PrivateSite::start(&origin, &[PRIVATE]);
    // An answer that sets a cookie is not remembered, so Ann gets her own twice.
    for (node, user) in [(0, "ann"), (0, "bob"), (1, "dan"), (0, "ann")] {
        let Reply { head, body, .. } = site.get(node, "/report", user);
        let cookie = if user == "bob" { "x-id" } else { "set-cookie" };
        let found = ["x-account", cookie, "content-disposition"].map(|name| head.header(name));
        let own = ["NAME-account", "id=NAME", "inline; filename=NAME.pdf"];
        assert_eq!(found, own.map(|value| value.replace("NAME", user)));
        assert_eq!(body, b"report");
    }
    let remembered = site.get(0, "/report", "bob").head;
    let found = ["x-account", "x-id", "content-disposition"].map(|name| remembered.header(name));
    assert_eq!(found, ["", "", "inline; filename=bob.pdf"]);
    assert_eq!(downloads(&origin, "/report"), 1);
    assert!(!crate::redirects::any_file_contains(site.cluster.data_dir(), "ann-account"));
}

#[test]
fn an_anonymous_login_page_does_not_stop_sharing() {
    let origin = ScriptedOrigin::start(|asked, out| match user(asked) {
        "" => answer(asked, out, "200 OK\r\nCache-Control: no-store", b"log in"),
        _ => file(asked, out, "ETag: \"1\"\r\nCache-Control: max-age=600", b"report"),
    });
    let site = SharedPrivateSite::add(&origin, json!({}));
    assert_eq!(site.get(1, "/report", "ann").body, b"report");
    assert_eq!(site.get(0, "/report", "").body, b"log in");
    let before = downloads(&origin, "/report");
    assert_eq!(site.get(0, "/report", "ann").body, b"report");
    assert_eq!(downloads(&origin, "/report"), before);
}

#[test]
fn a_probe_sent_before_a_request_does_not_authorise_it() {
    let [slow, probed, deleted] = [(); 3].map(|()| Arc::new(AtomicBool::new(false)));
    let flags = [&slow, &probed, &deleted].map(Arc::clone);
    let origin = ScriptedOrigin::start(move |asked, out| {
        let [slow, probed, deleted] = &flags;
        if deleted.load(Ordering::SeqCst) {
            return answer(asked, out, "404 Not Found", b"");
        }
        if slow.load(Ordering::SeqCst) {
            probed.store(true, Ordering::SeqCst);
            // Time for the second request to reach the node.
            thread::sleep(Duration::from_secs(1));
        }
        file(asked, out, "ETag: \"1\"", b"report")
    });
    let site = SharedPrivateSite::add(&origin, json!({}));
    assert_eq!(site.get(0, "/report", "ann").body, b"report");
    slow.store(true, Ordering::SeqCst);
    let mut edge = site.edge(0);
    thread::scope(|scope| {
        scope.spawn(|| edge.request("GET", "/report", &[("x-user", "bob")]).unwrap());
        until("the first probe", DEADLINE, || probed.load(Ordering::SeqCst).then_some(()));
        deleted.store(true, Ordering::SeqCst);
        assert_eq!(site.get(0, "/report", "bob").head.status, 404);
    });
}

#[test]
fn nodes_that_find_an_outdated_version_in_the_index_share_the_fill_of_the_new_one() {
    let overwritten = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&overwritten);
    let origin = ScriptedOrigin::start(move |asked, out| {
        let version = u8::from(flag.load(Ordering::SeqCst));
        if version == 1 && asked.range.is_none() {
            // Time for the other nodes to reach the key's home.
            thread::sleep(Duration::from_millis(500));
        }
        let lines = format!("ETag: \"{version}\"\r\nCache-Control: max-age=600");
        file(asked, out, &lines, &vec![version; 1 << 20])
    });
    // Two of the four nodes hold the old version.
    let site = PrivateSite::start_nodes(4, &origin, &[PRIVATE]);
    assert!(site.get(0, "/report", "ann").body == vec![0; 1 << 20]);
    until_published(&site.cluster, &format!("{}/report", site.cluster.edge_url(0)), 2, 4);
    overwritten.store(true, Ordering::SeqCst);
    thread::scope(|scope| {
        for mut edge in (0..4).map(|node| site.cluster.edge(node)) {
            scope.spawn(move || {
                let reply = edge.request("GET", "/report", &[("x-user", "bob")]).unwrap();
                assert!(reply.body == vec![1; 1 << 20]);
            });
        }
    });
    assert_eq!(downloads(&origin, "/report"), 2, "{:#?}", origin.requests_for("/report"));
}

#[test]
fn a_digest_in_a_user_writable_url_grants_no_access() {
    let origin = ScriptedOrigin::start(|asked, out| match asked.target.split('/').nth(1) {
        Some("ann") if user(asked) != "ann" => answer(asked, out, "403 Forbidden", b""),
        Some("ann") => file(asked, out, "ETag: \"1\"", b"private"),
        _ => file(asked, out, "ETag: \"1\"", b"guessed"),
    });
    let site = SharedPrivateSite::add(&origin, json!({ "digests": true }));
    let path = |owner: &str| format!("/{owner}/a.git/info/lfs/objects/{}", hex(b"private"));
    assert_eq!(site.get(0, &path("ann"), "ann").body, b"private");
    let guessed = site.edge(0).request("GET", &path("eve"), &[]);
    assert!(guessed.is_err() || guessed.is_ok_and(|reply| reply.head.status == 502));
}

#[test]
fn unverified_bytes_reach_no_client_that_was_shown_another_version() {
    let [for_ann, for_eve] = [1, 2].map(|seed| generate_bytes(seed, 4 << 20));
    let path = format!("/a.git/info/lfs/objects/{}", hex(&for_eve));
    let expected = for_eve.clone();
    let [has_begun, may_end] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    let flags = [&has_begun, &may_end].map(Arc::clone);
    let origin = ScriptedOrigin::start(move |asked, out| {
        let [has_begun, may_end] = &flags;
        if user(asked) != "ann" {
            return file(asked, out, "ETag: \"eve\"", &for_eve);
        }
        if asked.head.starts_with("head ") || asked.range.is_some() {
            return file(asked, out, "ETag: \"ann\"", &for_ann);
        }
        let length = for_ann.len();
        write!(out, "HTTP/1.1 200 OK\r\nETag: \"ann\"\r\nContent-Length: {length}\r\n\r\n")?;
        out.write_all(&for_ann[..length - 1])?;
        has_begun.store(true, Ordering::SeqCst);
        until("the other download ends", DEADLINE, || may_end.load(Ordering::SeqCst).then_some(()));
        Ok(AfterReply::Close)
    });
    let site = SharedPrivateSite::add(&origin, json!({ "digests": true }));
    let download = |mut edge: Client, user: &str| edge.request("GET", &path, &[("x-user", user)]);
    thread::scope(|scope| {
        let first = site.edge(0);
        scope.spawn(|| drop(download(first, "ann")));
        until("the first download begins", DEADLINE, || {
            has_begun.load(Ordering::SeqCst).then_some(())
        });
        let replies = [0, 1].map(|node| download(site.edge(node), "eve"));
        may_end.store(true, Ordering::SeqCst);
        for reply in replies {
            assert!(reply.is_ok_and(|it| it.body == expected), "{:#?}", origin.requests_for(&path));
        }
    });
}

#[test]
fn content_with_a_digest_is_verified_although_a_range_came_first() {
    let good = generate_bytes(0, 9 << 20);
    let lines =
        format!("Cache-Control: max-age=600\r\nETag: \"1\"\r\nX-Linked-Etag: \"{}\"", hex(&good));
    let right = good.clone();
    let wrong = [&[!good[0]], &good[1..]].concat();
    let origin = ScriptedOrigin::start(move |asked, out| match asked.target.as_str() {
        "/right" => file(asked, out, &lines, &right),
        "/wrong" => file(asked, out, &lines, &wrong),
        _ => answer(asked, out, "200 OK", b""),
    });
    let site = PrivateSite::start(&origin, &["digests=true"]);
    for target in ["/right", "/wrong"] {
        drop(site.cluster.edge(0).request("GET", target, &[("range", "bytes=0-")]));
    }
    assert!(site.get(1, "/right", "").body == good);
    assert_eq!(origin.requests_for("/right").len(), 1);
    assert!(site.cluster.edge(0).get("/wrong").is_err());
    assert_eq!(site.get(0, &format!("/v2/a/blobs/sha256:{}", hex(&good)), "").head.status, 502);
}

/// An origin that shows everybody a personalised list, and files only to its users.
fn answer_by_account(
    request: &ScriptedRequest,
    out: &mut TcpStream,
) -> std::io::Result<AfterReply> {
    let is_site = request.head.contains("bearer site-secret");
    let name = if is_site { "site" } else { user(request) };
    match request.target.as_str() {
        "/file" | "/open/file" if name.is_empty() => answer(request, out, "401 Unauthorized", b""),
        "/file" | "/open/file" => {
            file(request, out, &format!("ETag: \"1\"\r\nX-Account: {name}"), b"file")
        }
        _ => file(request, out, &format!("ETag: \"of-{name}\""), format!("of {name}").as_bytes()),
    }
}

#[test]
fn the_sites_credentials_fetch_only_what_the_client_was_shown() {
    let origin = ScriptedOrigin::start(answer_by_account);
    let site =
        PrivateSite::start(&origin, &[PRIVATE, "credentials={scheme=\"bearer\", secret=\"site\"}"]);
    let reply = site.get(0, "/file", "ann");
    assert_eq!((&reply.body[..], reply.head.header("x-account")), (&b"file"[..], "ann"));
    assert!(origin.requests_for("/file").last().unwrap().head.contains("site-secret"));
    assert_eq!(site.get(0, "/file", "").head.status, 401);
    for (node, user) in [(0, ""), (1, "bob"), (0, "ann")] {
        assert_eq!(site.get(node, "/list", user).body, format!("of {user}").as_bytes());
    }
    let url = format!("{}/open/file", site.cluster.edge_url(0));
    assert_eq!(site.cluster.control("node-0", &["prefetch", &url]).code, Some(0));
    assert_eq!(site.get(0, "/open/file", "").head.status, 401);
    assert_eq!(site.get(0, "/open/file", "bob").body, b"file");
    assert_eq!(downloads(&origin, "/open/file"), 1);
}

#[test]
fn everyone_may_read_content_but_no_token_or_listing() {
    let origin = ScriptedOrigin::start(answer_by_account);
    let open = "credentials={scheme=\"bearer\", secret=\"site\", everyone_may_read=true}";
    let site = PrivateSite::start(&origin, &[open, "ttl={default_s=600}"]);
    let set = |setting: &str| {
        assert_eq!(
            site.cluster.control("node-0", &["site", "set", "default", setting]).code,
            Some(0)
        );
    };
    assert_eq!(site.get(0, "/file", "").body, b"file");
    let token = "/service/token?scope=repository:a:pull,push";
    for target in [token, "/v2/_catalog", "/api/models/a/b/xet-write-token/main"] {
        assert_eq!(site.get(0, target, "").body, b"of ", "{target}");
    }
    set("credentials.listings=true");
    assert_eq!(site.get(0, "/v2/_catalog", "").body, b"of site");
    assert_eq!(site.get(0, token, "").body, b"of ");
    // Restricting the paths also blocks objects that were already fetched with the credentials.
    set("credentials.paths=[\"/open/*\"]");
    until("the limit applies", DEADLINE, || {
        (site.get(0, "/file", "").head.status == 401).then_some(())
    });
    assert_eq!(site.get(0, "/open/file", "").body, b"file");
}

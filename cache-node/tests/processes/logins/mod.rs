//! Tests origins that require credentials: the site's own, from the node's secrets directory, and
//! clients' signatures, which must arrive unchanged.

mod identities;
mod limits;
mod package_index;
mod signature;
mod signed_ranges;

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use crate::common::{
    AfterReply, Client, Cluster, ClusterSetup, Reply, ScriptedOrigin, ScriptedRegistry,
    ScriptedRequest, answer, turn, until,
};

const MIB: usize = 1024 * 1024;
/// The deadline for a replaced secret to be used, and for a token to expire.
const DEADLINE: Duration = Duration::from_secs(20);
const PASSWORD: &str = "me:open-Sesame-4711";
const PASSWORD_BASE64: &str = "bWU6b3Blbi1TZXNhbWUtNDcxMQ==";

fn write_response(
    out: &mut TcpStream,
    status: &str,
    lines: &str,
    body: &[u8],
) -> std::io::Result<AfterReply> {
    let head = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n{lines}\r\n", body.len());
    out.write_all(head.as_bytes())?;
    out.write_all(body)?;
    Ok(AfterReply::Keep)
}

/// A cluster whose nodes may read secrets from a directory.
struct LoginFixture {
    cluster: Cluster,
    secrets: PathBuf,
    folder: tempfile::TempDir,
}

impl LoginFixture {
    fn new(origin: &ScriptedOrigin, nodes: usize) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let secrets = folder.path().join("secrets");
        fs::create_dir(&secrets).unwrap();
        let setup =
            ClusterSetup::new(&folder.path().join("cluster"), origin.url()).members(1, nodes);
        let setup = setup.variable("SHOAL_SECRETS_DIR", secrets.to_str().unwrap());
        Self { cluster: setup.start(), secrets, folder }
    }

    fn write_secret(&self, name: &str, text: &str) {
        let draft = self.folder.path().join("draft");
        fs::write(&draft, text).unwrap();
        fs::rename(draft, self.secrets.join(name)).unwrap();
    }

    fn set_site(&self, name: &str, origin: &str, more: &str) {
        let host = format!("hosts=[\"{name}.test\"]");
        let origin = format!("origin={origin}");
        let words = ["site", "set", name, &host, &origin].into_iter().chain(more.split(' '));
        let done = self.cluster.control("node-0", &words.collect::<Vec<_>>());
        assert_eq!(done.code, Some(0), "{}{}", done.output, done.errors);
    }

    fn get(&self, node: usize, site: &str, target: &str) -> Reply {
        let host = format!("{site}.test");
        Client::for_host(self.cluster.edge_url(node), &host).get(target).unwrap()
    }

    fn status(&self, site: &str, target: &str) -> u16 {
        self.get(0, site, target).head.status
    }

    fn log(&self) -> String {
        let logs = self.cluster.data_dir().join("logs");
        fs::read_to_string(logs.join("node-0.log")).unwrap()
    }

    /// Asserts that no file and no admin page of the members contains any of these words.
    fn assert_no_leak(&self, words: &[&str]) {
        let mut texts = vec![];
        read_all(self.cluster.data_dir(), &mut texts);
        for page in ["/metrics", "/status", "/cluster", "/v1/sites"] {
            let reply = Client::new(self.cluster.admin_url("node-0")).get(page).unwrap();
            texts.push((PathBuf::from(page), reply.body));
        }
        for (path, text) in texts {
            for word in words {
                let found = crate::common::contains_bytes(&text, word);
                assert!(!found, "{word} is in {}", path.display());
            }
        }
    }
}

fn read_all(folder: &Path, texts: &mut Vec<(PathBuf, Vec<u8>)>) {
    for entry in fs::read_dir(folder).unwrap().map_while(Result::ok) {
        let path = entry.path();
        if path.is_dir() {
            read_all(&path, texts)
        } else {
            // A database may remove its files at any time.
            texts.extend(fs::read(&path).map(|text| (path, text)))
        }
    }
}

/// An origin that requires the password, the token or a valid signature, depending on the path.
fn serve_guarded(request: &ScriptedRequest, out: &mut TcpStream) -> std::io::Result<AfterReply> {
    let authorization = request.header("authorization");
    let is_allowed = match request.target.split('/').nth(1) {
        Some("basic") => authorization == format!("basic {PASSWORD_BASE64}").to_ascii_lowercase(),
        Some("bearer") => authorization == "bearer hf_4711token",
        _ => signature::is_valid(request),
    };
    if is_allowed {
        write_response(out, "200 OK", "cache-control: max-age=600\r\n", b"private")
    } else {
        // A cache must not store a refusal, even if the origin marks it as cacheable.
        write_response(out, "403 Forbidden", "cache-control: max-age=600\r\n", b"refused")
    }
}

#[test]
fn site_credentials_are_accepted_by_the_origin_and_never_leak() {
    let _turn = turn();
    let origin = ScriptedOrigin::start(serve_guarded);
    let bench = LoginFixture::new(&origin, 2);
    let s3 = format!("{}:{}", signature::KEY_ID, signature::SECRET);
    let s3_scheme = "s3 credentials.region=eu-west-1";
    for (scheme, secret, target) in [
        ("basic", PASSWORD, "/basic/a"),
        ("bearer", "hf_4711token", "/bearer/a"),
        (s3_scheme, s3.as_str(), "/bucket/a+b%20[1]%c3%a9.txt?partNumber=1&x=a%2fb&list"),
    ] {
        let site = scheme.split(' ').next().unwrap();
        let more = format!(
            "credentials.secret={site}-login credentials.everyone_may_read=true \
             credentials.scheme={scheme}"
        );
        bench.set_site(site, origin.url(), &more);
        // Without the secret file, the node returns an error and sends no request to the origin.
        let before = origin.requests();
        assert_eq!(bench.status(site, target), 502, "{site}");
        let log = bench.log();
        let folder = bench.secrets.to_str().unwrap();
        for word in [format!("{site}-login"), folder.to_owned(), format!("site {site:?}")] {
            assert!(log.contains(&word), "{word} is missing: {log}");
        }
        assert_eq!(origin.requests(), before, "{site}");
        // The origin refuses a wrong secret, and the refusal is not cached.
        let wrong = secret.replace("4711", "4712").replace("EXAMPLE", "EXAMPEL");
        bench.write_secret(&format!("{site}-login"), &wrong);
        until("the wrong secret is used", DEADLINE, || {
            (bench.status(site, target) == 403).then_some(())
        });
        let before = origin.requests();
        assert_eq!(bench.status(site, target), 403);
        assert_eq!(origin.requests(), before + 1, "{site}: a refusal was stored");
        // The correct secret, with a byte order mark and CRLF, as a Windows editor saves it.
        bench.write_secret(&format!("{site}-login"), &format!("\u{feff}{secret}\r\n"));
        until("the right secret is used", DEADLINE, || {
            (bench.status(site, target) == 200).then_some(())
        });
        let shared = format!("/{}/shared", target.split('/').nth(1).unwrap());
        assert_eq!(bench.get(0, site, &shared).body, b"private");
        let before = origin.requests();
        assert_eq!(bench.get(1, site, &shared).body, b"private");
        assert_eq!(origin.requests(), before, "{site}: it is shared between nodes");
        // Read access does not allow writes, and a client's own credentials are forwarded
        // unchanged.
        let host = format!("{site}.test");
        let mut client = Client::for_host(bench.cluster.edge_url(0), &host);
        for method in ["PUT", "DELETE", "POST"] {
            assert_eq!(client.request(method, target, &[]).unwrap().head.status, 403, "{method}");
        }
        let own = [("Authorization", "Basic b3RoZXI6eA=="), ("Cache-Control", "no-cache")];
        let other = format!("/{}/other", target.split('/').nth(1).unwrap());
        assert_eq!(client.request("GET", &other, &own).unwrap().head.status, 403, "{site}");
    }
    let password = PASSWORD.split(':').nth(1).unwrap();
    bench.assert_no_leak(&[password, PASSWORD_BASE64, "hf_4711token", signature::SECRET]);
}

/// A registry that requires tokens, and issues them for the password, each for one repository.
/// Tokens for `brief` expire after two seconds.
fn serve_registry(
    request: &ScriptedRequest,
    out: &mut TcpStream,
    issued: &Mutex<Vec<String>>,
) -> std::io::Result<AfterReply> {
    let host = request.header("host").to_owned();
    if let Some((_, scope)) = request.target.split_once("scope=") {
        // Delay the token, so that concurrent requests have to wait for it.
        std::thread::sleep(Duration::from_millis(300));
        let login = format!("basic {PASSWORD_BASE64}").to_ascii_lowercase();
        if request.header("authorization") != login {
            return write_response(out, "401 Unauthorized", "", b"");
        }
        let mut issued = issued.lock().unwrap();
        issued.push(scope.to_owned());
        let lifetime_s = if scope == "repository:brief:pull" { 2 } else { 300 };
        let token = format!("{{\"token\":\"t{}\",\"expires_in\":{lifetime_s}}}", issued.len());
        return write_response(out, "200 OK", "", token.as_bytes());
    }
    let name = request.target.split('/').nth(2).unwrap();
    let scope = format!("repository:{name}:pull");
    let token = request.header("authorization").strip_prefix("bearer t");
    let token_number = token.and_then(|number| number.parse::<usize>().ok());
    let issued = issued.lock().unwrap();
    if token_number.and_then(|number| issued.get(number - 1)) == Some(&scope) {
        return write_response(out, "200 OK", "cache-control: max-age=600\r\n", b"layer");
    }
    // The same server issues the tokens, under another host name.
    let port = host.rsplit(':').next().unwrap();
    let challenge = format!(
        "www-authenticate: Bearer realm=\"http://localhost:{port}/token\",service=\"r\",\
         scope=\"{scope}\"\r\n"
    );
    write_response(out, "401 Unauthorized", &challenge, b"")
}

#[test]
fn tokens_of_a_registry_are_requested_once_for_each_repository() {
    let _turn = turn();
    let issued: std::sync::Arc<Mutex<Vec<String>>> = std::sync::Arc::default();
    let seen = issued.clone();
    let origin = ScriptedOrigin::start(move |request, out| serve_registry(request, out, &seen));
    let bench = LoginFixture::new(&origin, 1);
    bench.write_secret("hub", PASSWORD);
    let credentials = "credentials.scheme=registry credentials.secret=hub \
                       credentials.everyone_may_read=true";
    bench.set_site("hub", origin.url(), credentials);
    // The host that issues tokens gets the password only if the site lists it.
    assert_eq!(bench.status("hub", "/v2/app/blobs/0"), 401);
    let log = bench.log();
    assert!(log.contains("to credentials.token_hosts"), "{log}");
    assert!(issued.lock().unwrap().is_empty());
    bench.set_site(
        "hub",
        origin.url(),
        &format!("{credentials} credentials.token_hosts=[\"localhost\"]"),
    );
    until("the refusal is forgotten", DEADLINE, || {
        (bench.status("hub", "/v2/app/blobs/0") == 200).then_some(())
    });
    issued.lock().unwrap().clear();
    let many = |name: &str| {
        std::thread::scope(|scope| {
            let bench = &bench;
            let threads = (1..9).map(|layer| {
                let target = format!("/v2/{name}/blobs/{layer}");
                scope.spawn(move || assert_eq!(bench.get(0, "hub", &target).body, b"layer"))
            });
            let running: Vec<_> = threads.collect();
            running.into_iter().for_each(|thread| thread.join().unwrap());
        });
    };
    many("one");
    assert_eq!(*issued.lock().unwrap(), ["repository:one:pull"]);
    many("two");
    assert_eq!(issued.lock().unwrap().len(), 2);
    assert_eq!(bench.status("hub", "/v2/brief/blobs/0"), 200);
    assert_eq!(issued.lock().unwrap().len(), 3);
    std::thread::sleep(Duration::from_secs(2));
    // An expired token is renewed before use, so the registry refuses no request.
    assert_eq!(bench.status("hub", "/v2/brief/blobs/late"), 200);
    assert_eq!(origin.requests_for("/v2/brief/blobs/late").len(), 1);
    assert_eq!(issued.lock().unwrap().len(), 4);
    // A mirror has credentials for only one of its two registries.
    let url = origin.url();
    let more = format!(
        "registries=[\"hub.test={url}\",\"other.test={url}\"] credentials.everyone_may_read=true \
         credentials.registries={{\"hub.test\"=\"hub\"}} credentials.token_hosts=[\"localhost\"]"
    );
    bench.set_site("mirror", url, &more);
    for (ns, status) in [("hub.test", 200), ("other.test", 401)] {
        assert_eq!(bench.status("mirror", &format!("/v2/app/blobs/7?ns={ns}")), status, "{ns}");
    }
    bench.assert_no_leak(&[PASSWORD.split(':').nth(1).unwrap(), PASSWORD_BASE64]);
}

/// A registry that requires a token for everything. Anybody can get a token, but it grants access
/// only to public images.
fn serve_public_registry(
    request: &ScriptedRequest,
    out: &mut TcpStream,
    is_down: &AtomicBool,
) -> std::io::Result<AfterReply> {
    if is_down.load(Ordering::Relaxed) {
        return Ok(AfterReply::Close);
    }
    let registry = ScriptedRegistry {
        guest_token: "anybody",
        member_token: "ann",
        token_lifetime_s: 300,
        ..ScriptedRegistry::default()
    };
    let is_public = request.target.contains("/open/");
    if let Some((status, lines, body)) = registry.intercept(request, is_public) {
        return answer(request, out, status, &lines, &body);
    }
    let body: &[u8] = if request.head.starts_with("head ") { b"" } else { b"manifest" };
    write_response(out, "200 OK", "etag: \"1\"\r\n", body)
}

#[test]
fn public_images_need_no_token_and_are_served_during_an_outage() {
    let _turn = turn();
    let is_down = std::sync::Arc::new(AtomicBool::new(false));
    let seen = is_down.clone();
    let origin =
        ScriptedOrigin::start(move |request, out| serve_public_registry(request, out, &seen));
    let bench = LoginFixture::new(&origin, 1);
    let more = "access=origin credentials.scheme=registry \
                rights={unreachable=\"allow\",remember_s=1}";
    bench.set_site("hub", origin.url(), more);
    let open = "/v2/open/manifests/latest";
    let private = "/v2/own/manifests/latest";
    let get = |target: &str, token: &str| {
        let mut client = Client::for_host(bench.cluster.edge_url(0), "hub.test");
        client.request("GET", target, &[("authorization", token)]).unwrap()
    };
    assert_eq!(bench.get(0, "hub", open).body, b"manifest");
    let refused = bench.get(0, "hub", private).head;
    assert_eq!(refused.status, 401);
    assert!(refused.header("www-authenticate").starts_with("Bearer realm="));
    assert_eq!(get(private, "Bearer ann").body, b"manifest", "by the client's own token");
    until("both manifests are stored", DEADLINE, || {
        (bench.cluster.metric("node-0", "shoal_store_objects") >= 2.0).then_some(())
    });
    is_down.store(true, Ordering::Relaxed);
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(bench.get(0, "hub", open).body, b"manifest");
    assert_eq!(get(open, "Bearer new").body, b"manifest", "anybody may read it");
    assert_eq!(get(private, "Bearer ann").body, b"manifest", "it was allowed before");
    for token in ["Bearer new", "Bearer anybody"] {
        assert_eq!(get(private, token).head.status, 502, "the registry cannot confirm {token}");
    }
}

/// An object store with one large object, which it serves only for valid signatures.
fn serve_object_store(
    request: &ScriptedRequest,
    out: &mut TcpStream,
) -> std::io::Result<AfterReply> {
    const LINES: &str = "cache-control: public, max-age=600\r\netag: \"1\"\r\n\
                         x-amz-checksum-crc32: AAAAAA==\r\n";
    if request.head.starts_with("head ") {
        // A response to HEAD has no body; any body bytes would be parsed as the next response.
        return write_response(out, "403 Forbidden", "", b"");
    }
    if !signature::is_valid(request) {
        return write_response(out, "403 Forbidden", "", b"SignatureDoesNotMatch");
    }
    if request.header("if-none-match") == "\"1\"" {
        out.write_all(b"HTTP/1.1 304 Not Modified\r\netag: \"1\"\r\n\r\n")?;
        return Ok(AfterReply::Keep);
    }
    let body = body();
    let Some((first, last)) = request.range else {
        return write_response(out, "200 OK", LINES, body);
    };
    let last = last.min(body.len() - 1);
    let lines = format!("{LINES}content-range: bytes {first}-{last}/{}\r\n", body.len());
    write_response(out, "206 Partial Content", &lines, &body[first..=last])
}

fn body() -> &'static [u8] {
    static BODY: LazyLock<Vec<u8>> = LazyLock::new(|| crate::common::generate_bytes(0, 10 * MIB));
    &BODY
}

/// Standard clients also sign `Range` and conditional headers, so Shoal must not replace them with
/// its own.
#[test]
fn signed_requests_reach_an_object_store_as_they_were_signed() {
    let _turn = turn();
    let origin = ScriptedOrigin::start(serve_object_store);
    let bench = LoginFixture::new(&origin, 1);
    bench.set_site("s3", origin.url(), "host_header=client");
    let body = body();
    let mut client = Client::for_host(bench.cluster.edge_url(0), "s3.test");
    let mut get = |target: &str, headers: &[(&str, &str)]| {
        let signed = signature::sign("GET", target, "s3.test", headers);
        let signed: Vec<_> = signed.iter().map(|(name, value)| (&**name, &**value)).collect();
        client.request("GET", target, &signed).unwrap()
    };
    for target in [
        "/b/large",
        "/b/a%2Bb%20%5B1%5D%281%29",
        "/b/a+b[2](2)",
        "/b/caf%c3%a9//x",
        "/b/~%7e*?partNumber=2&versionId=a%2Fb%2b",
        "/b?list-type=2&prefix=a%20b&delimiter=%2F",
    ] {
        // Two rounds of consecutive ranges, as tools request them. What the first round stored must
        // not affect the second.
        for round in 0..2 {
            for first in (0..10 * MIB).step_by(3 * MIB) {
                let last = (first + 3 * MIB).min(body.len()) - 1;
                let range = format!("bytes={first}-{last}");
                let reply = get(target, &[("range", &range), ("if-match", "\"1\"")]);
                assert_eq!(reply.head.status, 206, "{target}, {range}, round {round}");
                assert!(reply.body == body[first..=last], "{target}, {range}");
            }
        }
    }
    let whole = get("/b/large", &[]);
    assert!(whole.body == body);
    assert_eq!(whole.head.header("x-amz-checksum-crc32"), "AAAAAA==");
    // A range served from the stored object must not carry the whole object's checksum.
    let part = until("the whole object is stored", DEADLINE, || {
        let part = get("/b/large", &[("range", "bytes=5-9")]);
        part.head.header("cache-status").contains("hit").then_some(part)
    });
    assert_eq!((part.head.status, part.head.header("x-amz-checksum-crc32")), (206, ""));
    let presigned = signature::presign("/b/presigned%20%2B", "s3.test");
    let mut plain = Client::for_host(bench.cluster.edge_url(0), "s3.test");
    assert_eq!(plain.get(&presigned).unwrap().head.status, 200);
    assert_eq!(plain.get("/b/other").unwrap().head.status, 403);
}

/// The origin confirms each client's own signature, and the site's credentials fetch the shared
/// bytes, including ranges that no client has signed.
#[test]
fn signing_clients_share_ranges_if_the_site_has_credentials() {
    let _turn = turn();
    let origin = ScriptedOrigin::start(serve_object_store);
    let bench = LoginFixture::new(&origin, 1);
    bench.write_secret("key", &format!("{}:{}", signature::KEY_ID, signature::SECRET));
    let more = "host_header=client access=origin credentials.scheme=s3 credentials.secret=key \
                credentials.region=eu-west-1";
    bench.set_site("both", origin.url(), more);
    let body = body();
    let target = "/b/shared%20one";
    let mut client = Client::for_host(bench.cluster.edge_url(0), "both.test");
    let mut get = |range: &str| {
        let signed = signature::sign("GET", target, "both.test", &[("range", range)]);
        let signed: Vec<_> = signed.iter().map(|(name, value)| (&**name, &**value)).collect();
        client.request("GET", target, &signed).unwrap()
    };
    for (first, last) in [(0, 3 * MIB), (3 * MIB + 1, 7 * MIB), (5, 10 * MIB - 1)] {
        let reply = get(&format!("bytes={first}-{last}"));
        assert_eq!(reply.head.status, 206, "{first}");
        assert!(reply.body == body[first..=last], "{first}");
    }
    until("a range is a hit", DEADLINE, || {
        let reply = get("bytes=4194304-4194313");
        assert!(reply.body == body[4 * MIB..4 * MIB + 10]);
        reply.head.header("cache-status").contains("hit").then_some(())
    });
    // A client without a signature can use neither the stored object nor the site's credentials.
    assert_eq!(bench.status("both", target), 403, "{}", bench.log());
    assert_eq!(bench.status("both", "/b/other"), 403);
}

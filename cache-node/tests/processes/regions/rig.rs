//! Clusters in a tree, the links between them, and an origin whose pages have versions.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use serde_json::Value;

use crate::common::{
    Client, Cluster, ClusterSetup, FinishedCommand, OriginGate, ScriptedOrigin, answer,
    decode_body, send_sighup, until,
};

pub(super) const DEADLINE: Duration = Duration::from_secs(60);
/// Pages per folder. A page's path is `/FOLDER/NUMBER`, and its tag is `tag-NUMBER`.
pub(super) const PAGES: usize = 3;
/// Each folder's pages are stored in another form.
pub(super) const FOLDERS: [&str; 5] = ["plain", "varying", "compressed", "missing", "large"];
const LARGE_BYTES: usize = 1_100_000;

pub(super) fn name_page(page: usize) -> String {
    format!("/{}/{}", FOLDERS[page / PAGES], page % PAGES)
}

/// What the origin serves.
#[derive(Default)]
pub(super) struct PageStates {
    pub(super) versions: [AtomicU64; PAGES * FOLDERS.len()],
    pub(super) is_failing: AtomicBool,
    /// Holds responses back after their version is read.
    pub(super) gate: Mutex<Option<OriginGate>>,
}

impl PageStates {
    /// Changes a page, and returns its new version.
    pub(super) fn change(&self, page: usize) -> u64 {
        self.versions[page].fetch_add(1, SeqCst) + 1
    }
}

/// Starts an origin that changes a page on `PUT`, and forges labels for all pages but the first.
pub(super) fn start_origin() -> (ScriptedOrigin, Arc<PageStates>) {
    let states = Arc::<PageStates>::default();
    let pages = Arc::clone(&states);
    let origin = ScriptedOrigin::start(move |request, out| {
        let page = (0..pages.versions.len()).find(|page| name_page(*page) == request.target);
        let Some(page) = page else { return answer(request, out, 404, "", b"") };
        if request.head.starts_with("put ") {
            pages.change(page);
            return answer(request, out, 200, "", b"");
        }
        if pages.is_failing.load(SeqCst) {
            return answer(request, out, 500, "", b"");
        }
        let version = pages.versions[page].load(SeqCst);
        let gate = pages.gate.lock().unwrap().clone();
        gate.inspect(OriginGate::wait);
        // Purges must be able to overtake fills.
        thread::sleep(Duration::from_millis(request.earlier_requests as u64 % 4 * 10));
        let mut lines = format!(
            "ETag: \"{version}\"\nCache-Control: max-age=600, stale-if-error=600\n\
             Content-Type: text/plain\nSurrogate-Key: tag-{}",
            page % PAGES
        );
        lines.extend((page > 0).then_some("\nShoal-Labels: 0123456789abcdef"));
        let folder = FOLDERS[page / PAGES];
        lines.extend((folder == "varying").then_some("\nVary: Accept-Language"));
        let length = if folder == "large" { LARGE_BYTES } else { 2_000 };
        let body = format!("{version:<10}").repeat(length / 10).into_bytes();
        match request.range {
            _ if folder == "missing" => answer(request, out, 404, &lines, &body),
            _ if request.header("if-none-match") == format!("\"{version}\"") => {
                answer(request, out, 304, &lines, b"")
            }
            Some((first, last)) => {
                let last = last.min(length - 1);
                let lines = format!("{lines}\nContent-Range: bytes {first}-{last}/{length}");
                answer(request, out, 206, &lines, &body[first..=last])
            }
            None => answer(request, out, 200, &lines, &body),
        }
    });
    (origin, states)
}

/// A page's version, and whether the cluster had it; `None` if the request fails.
pub(super) fn try_read(edge: &mut Client, page: usize, language: &str) -> Option<(u64, bool)> {
    let header = match FOLDERS[page / PAGES] {
        "compressed" => ("accept-encoding", "gzip"),
        "large" => ("range", "bytes=1050000-1050009"),
        _ => ("accept-language", language),
    };
    let reply = edge.request("GET", &name_page(page), &[header]).ok()?;
    assert_eq!(reply.head.header("shoal-labels"), "", "{:?}", reply.head);
    let mut body = reply.body;
    if reply.head.header("content-encoding") == "gzip" {
        body = decode_body("gzip", &body).unwrap();
    }
    let version = str::from_utf8(body.get(..10)?).ok()?.trim().parse().ok()?;
    Some((version, reply.head.header("cache-status").rsplit(", ").next()?.contains("; hit")))
}

pub(super) fn read(cluster: &Cluster, node: usize, page: usize) -> (u64, bool) {
    try_read(&mut cluster.edge(node), page, "en").unwrap()
}

/// Reads a page until it is a hit.
pub(super) fn store(cluster: &Cluster, node: usize, page: usize) -> u64 {
    until("a hit", DEADLINE, || Some(read(cluster, node, page)).filter(|(_, is_hit)| *is_hit)).0
}

/// The state of a link, which the test changes.
#[derive(Default)]
pub(super) struct LinkState {
    /// Bytes wait.
    pub(super) is_severed: AtomicBool,
    /// A planted bug: the child confirms what it has applied, without waiting for its own regions.
    pub(super) confirms_early: AtomicBool,
}

impl LinkState {
    fn forward(self: Arc<Self>, mut from: TcpStream, mut to: TcpStream) {
        thread::spawn(move || {
            let mut buffer = vec![0; 64 * 1024];
            while let Ok(length @ 1..) = from.read(&mut buffer) {
                while self.is_severed.load(SeqCst) {
                    thread::sleep(Duration::from_millis(10));
                }
                let piece = &buffer[..length];
                let forged =
                    self.confirms_early.load(SeqCst).then(|| confirm_early(piece)).flatten();
                let forged = forged.or_else(|| drop_port(piece)).or_else(|| merge_slashes(piece));
                if to.write_all(forged.as_ref().map_or(piece, String::as_bytes)).is_err() {
                    break;
                }
            }
            to.shutdown(Shutdown::Both)
        });
    }
}

/// Removes the port 8080 from `Host`, as nginx does with `Host $host`.
fn drop_port(piece: &[u8]) -> Option<String> {
    let (start, rest) = str::from_utf8(piece).ok()?.split_once("ost: localhost:8080\r\n")?;
    Some(format!("{start}ost: localhost\r\n{rest}"))
}

/// Merges two slashes at the start of a path, as nginx does if `proxy_pass` has a path.
fn merge_slashes(piece: &[u8]) -> Option<String> {
    Some(format!("GET /{}", str::from_utf8(piece).ok()?.strip_prefix("GET //")?))
}

fn confirm_early(piece: &[u8]) -> Option<String> {
    let (start, rest) = str::from_utf8(piece).ok()?.split_once("&after=")?;
    let (after, rest) = rest.split_once('&')?;
    Some(format!("{start}&after={after}&confirmed={after} {}", rest.split_once(' ')?.1))
}

/// Starts a proxy to a server, which runs until the test process exits. Returns its URL.
fn start_link(server: &str, state: Arc<LinkState>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let server = server.trim_start_matches("http://").to_owned();
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let Ok(server) = TcpStream::connect(&server) else { continue };
            for (from, to) in [(&client, &server), (&server, &client)] {
                to.set_nodelay(true).unwrap();
                Arc::clone(&state).forward(from.try_clone().unwrap(), to.try_clone().unwrap());
            }
        }
    });
    url
}

pub(super) fn name_token(region: &str) -> String {
    format!("token-of-{region:-<32}")
}

/// Writes a secret into the directory that all clusters of a test have as `node.secrets_dir`.
pub(super) fn write_secret(folder: &Path, name: &str, text: &str) {
    let file = folder.join("secrets").join(name);
    fs::create_dir_all(folder.join("secrets")).unwrap();
    fs::write(&file, text).unwrap();
    fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
}

/// The options of a cluster, whose site has these further keys.
pub(super) fn describe(folder: &Path, name: &str, origin: &str, keys: &[&str]) -> ClusterSetup {
    write_secret(folder, name, &name_token(name));
    let setup = ClusterSetup::new(&folder.join(name), origin);
    let setup = setup.flags(&["--secrets-dir", folder.join("secrets").to_str().unwrap()]);
    keys.iter().fold(setup, |setup, key| setup.flags(&["--site", key]))
}

/// Makes `node-0` of a cluster accept a token with that scope.
pub(super) fn add_token(cluster: &Cluster, name: &str, scope: &str) {
    let folder = cluster.folder().parent().unwrap();
    write_secret(folder, name, &name_token(name));
    let file = folder.join("secrets").join(name);
    let mut config = fs::File::options().append(true).open(cluster.config_file("node-0")).unwrap();
    let lines = format!("name = '{name}'\nfile = '{}'\nscopes = ['{scope}']", file.display());
    writeln!(config, "\n[[admin.tokens]]\n{lines}").unwrap();
    send_sighup(cluster.pid("node-0"));
}

/// Starts a region with one super-node, behind a link to the parent's `node-0`.
pub(super) fn start_region(
    parent: &Cluster,
    name: &str,
    nodes: usize,
    keys: &[&str],
) -> (Cluster, Arc<LinkState>) {
    add_token(parent, name, "follow:site=default");
    let link = Arc::<LinkState>::default();
    let url = start_link(parent.edge_url(0), Arc::clone(&link));
    let setup = describe(parent.folder().parent().unwrap(), name, &url, keys).members(1, nodes);
    (setup.flags(&["--site", &format!("parent_token={name}")]).start(), link)
}

pub(super) fn set_site(cluster: &Cluster, assignments: &[&str]) {
    let set = cluster.control("node-0", &[&["site", "set", "default"], assignments].concat());
    assert_eq!(set.code, Some(0), "{}", set.errors);
}

/// Runs `shoal purge` at `node-0`. `{}` in an argument stands for the site's base URL.
pub(super) fn purge(cluster: &Cluster, arguments: &[&str]) -> FinishedCommand {
    let filled: Vec<_> = arguments.iter().map(|it| it.replace("{}", cluster.edge_url(0))).collect();
    let filled: Vec<_> = filled.iter().map(String::as_str).collect();
    cluster.control("node-0", &[&["purge"], &filled[..]].concat())
}

/// Purges, and returns the first entry of the report.
pub(super) fn report_purge(cluster: &Cluster, arguments: &[&str]) -> Value {
    let done = purge(cluster, &[arguments, &["--json"]].concat());
    let report: Value = serde_json::from_str(&done.output).unwrap_or_default();
    let first = &report["purges"][0];
    assert_eq!(
        done.code == Some(0),
        first.is_object() && first["error"].is_null(),
        "{}",
        done.errors
    );
    first.clone()
}

/// Waits until all regions have applied every earlier purge.
pub(super) fn until_regions_follow(parent: &Cluster) {
    until("a purge succeeds", DEADLINE, || {
        (purge(parent, &["{}/other"]).code == Some(0)).then_some(())
    });
}

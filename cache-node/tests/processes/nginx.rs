//! Tests Shoal's main job on real input: a real nginx with thousands of real files, a few of them
//! over 100 MB. Each file is fetched through every node and compared byte by byte, and nginx must
//! send it only once.
//!
//! `SHOAL_NGINX_FILES` sets how many small files the long variant fetches; `all` takes the whole
//! tree. The short variant fetches fewer, and two generated files of 20 MB as its large ones.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tempfile::TempDir;

use crate::common::{
    Client, Cluster, ClusterSetup, Process, free_port, generate_bytes, turn, until,
};

/// The number of small files, unless `SHOAL_NGINX_FILES` is set.
const FILES_DEFAULT: usize = 2_000;
/// The number of small files in the short variant.
const FILES_SHORT: usize = 200;
/// A tree with fewer files is too small for this test.
const FILES_MIN: usize = 1_000;
/// A large file has more bytes than this.
const LARGE_BYTES_MIN: u64 = 100_000_000;
/// The length of the large files in the short variant.
const LARGE_BYTES_SHORT: usize = 20_000_000;
/// The last read of a shortened response may reach this far into the next range.
const READ_BYTES_MAX: u64 = 512 * 1024;
/// Clients that fetch at the same time.
const CLIENTS: usize = 4;
/// The deadline for nginx to listen, and for its log to be written.
const NGINX_DEADLINE: Duration = Duration::from_secs(20);

#[test]
fn nginx_sends_each_file_once() {
    fetch_through_every_node(FILES_SHORT, generate_large_files, "");
}

#[test]
fn a_slow_nginx_sends_each_file_once_too() {
    fetch_through_every_node(1, generate_large_files, "limit_rate 4m;");
}

#[test]
fn each_file_leaves_nginx_once_at_length() {
    let small_count = match std::env::var("SHOAL_NGINX_FILES").ok().as_deref() {
        Some("all") => usize::MAX,
        Some(count) => count.parse().unwrap(),
        None => FILES_DEFAULT,
    };
    fetch_through_every_node(small_count, large_files, "");
}

fn fetch_through_every_node(
    small_count: usize,
    provide_large: fn(&Path) -> Vec<Page>,
    directives: &str,
) {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let (tree, small) = small_files(small_count);
    let large = provide_large(&folder.path().join("large"));
    let nginx = Nginx::start_with(folder.path(), &tree, directives);
    let cluster =
        ClusterSetup::new(&folder.path().join("cluster"), &nginx.url()).members(3, 3).start();
    let (one_by_one, all_at_once) = large.split_at(1);

    let one_by_one = [&small[..], one_by_one].concat();
    for node in 0..3 {
        let bytes = fetch_all(cluster.edge_url(node), &one_by_one);
        println!("node-{node}: {} files, {bytes} bytes, as the originals", one_by_one.len());
    }
    std::thread::scope(|scope| {
        for node in 0..3 {
            let edge = cluster.edge_url(node);
            scope.spawn(move || fetch_all(edge, all_at_once));
        }
    });
    check_range(&mut cluster.edge(2), &all_at_once[0]);

    let pages = [&one_by_one[..], all_at_once].concat();
    assert_sent_once(&nginx, &cluster, &pages);
    for node in ["node-1", "node-2"] {
        assert!(
            cluster.metric(node, "shoal_peer_bytes_total") > 0.0,
            "{node} fetched nothing from peers"
        );
    }
    println!("{} files of {}, each sent once", pages.len(), tree.display());
    assert!(cluster.stop().success());
}

/// Checks requests and bytes. While nginx waits for its disk, a fill may move the end of a large file
/// to further connections; no other request is allowed.
fn assert_sent_once(nginx: &Nginx, cluster: &Cluster, pages: &[Page]) {
    let sum =
        |name| (0..3).map(|it| cluster.metric(&format!("node-{it}"), name) as u64).sum::<u64>();
    let splits = sum("shoal_fill_splits_total");
    let is_split = |line: &str| line.starts_with("GET /large/") && line.ends_with(" 206");
    let (ranges, mut others) = until("every file is in the log", NGINX_DEADLINE, || {
        let lines = nginx.count_log_lines(pages.len()).into_iter();
        let (ranges, others): (BTreeMap<_, _>, _) = lines.partition(|(line, _)| is_split(line));
        (others.len() >= pages.len()).then_some((ranges, others))
    });
    for Page { target, .. } in pages {
        assert_eq!(others.remove(&format!("GET {target} 200")), Some(1), "{target}");
    }
    assert!(others.is_empty(), "further requests: {others:?}");
    assert!(ranges.values().sum::<usize>() as u64 <= splits, "{splits} splits: {ranges:?}");
    let bytes: u64 = pages.iter().map(|page| fs::metadata(&page.file).unwrap().len()).sum();
    let received = sum("shoal_origin_bytes_total");
    assert!(
        (bytes..=bytes + splits * READ_BYTES_MAX).contains(&received),
        "received {received} bytes for {bytes}, with {splits} splits"
    );
}

/// A file and its request target.
#[derive(Clone, Debug)]
struct Page {
    file: PathBuf,
    target: String,
}

impl Page {
    fn new(file: PathBuf, below: &Path, prefix: &str) -> Self {
        let inside = file.strip_prefix(below).unwrap().to_str().unwrap().to_owned();
        Self { file, target: format!("{prefix}{}", percent_encoded(&inside)) }
    }
}

/// Percent-encodes everything except `/` and the unreserved characters of RFC 3986.
fn percent_encoded(path: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte);
    let encode =
        |byte: u8| if plain(byte) { char::from(byte).into() } else { format!("%{byte:02X}") };
    path.bytes().map(encode).collect()
}

/// Picks evenly spread files from the toolchain's documentation or, if that is not installed, from
/// the sources of this workspace's dependencies.
fn small_files(wanted: usize) -> (PathBuf, Vec<Page>) {
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| std::env::home_dir().map(|home| home.join(".cargo"))).unwrap();
    let trees = [sysroot().join("share/doc/rust/html"), home.join("registry/src")];
    let walked = trees.into_iter().map(|tree| {
        let mut files = Vec::new();
        walk(&tree, &mut files);
        files.sort();
        (tree, files)
    });
    let (tree, files) = walked.into_iter().find(|(_, files)| files.len() >= FILES_MIN).unwrap();
    let step = files.len().div_ceil(wanted.max(1)).max(1);
    let chosen = files.into_iter().step_by(step);
    let pages = chosen.map(|file| Page::new(file, &tree, "/")).collect();
    (tree, pages)
}

fn sysroot() -> PathBuf {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let output = Command::new(rustc).args(["--print", "sysroot"]).output().unwrap();
    PathBuf::from(String::from_utf8(output.stdout).unwrap().trim())
}

fn walk(folder: &Path, files: &mut Vec<PathBuf>) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    for entry in entries.map_while(Result::ok) {
        let path = entry.path();
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => walk(&path, files),
            // nginx answers 403 for what its user may not read.
            Ok(kind) if kind.is_file() && path.to_str().is_some() => files.push(path),
            _ => {}
        }
    }
}

/// Writes the large files of the short variant.
fn generate_large_files(folder: &Path) -> Vec<Page> {
    fs::create_dir_all(folder).unwrap();
    let write = |seed: u8| {
        let file = folder.join(format!("{seed}.bin"));
        fs::write(&file, generate_bytes(seed, LARGE_BYTES_SHORT)).unwrap();
        Page::new(file, folder, "/large/")
    };
    (0..2).map(write).collect()
}

/// Provides the large files: the compiler's libraries of over 100 MB, and a concatenation of the
/// standard library's archives.
fn large_files(folder: &Path) -> Vec<Page> {
    fs::create_dir_all(folder).unwrap();
    let mut files = Vec::new();
    walk(&sysroot().join("lib"), &mut files);
    files.sort();
    let size = |file: &PathBuf| fs::metadata(file).map_or(0, |meta| meta.len());
    let (large, others): (Vec<_>, Vec<_>) =
        files.into_iter().partition(|file| size(file) > LARGE_BYTES_MIN);
    // A toolchain can have one library in several folders.
    let large: BTreeMap<_, _> =
        large.iter().map(|file| (file.file_name().unwrap(), file)).collect();
    for (name, file) in large {
        symlink(file, folder.join(name)).unwrap();
    }
    let mut together = File::create(folder.join("archives.bin")).unwrap();
    let mut written = 0;
    for file in
        others.iter().filter(|file| file.extension().is_some_and(|end| end == "rlib")).cycle()
    {
        written += io::copy(&mut File::open(file).unwrap(), &mut together).unwrap();
        if written > LARGE_BYTES_MIN {
            break;
        }
    }
    let names = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut pages: Vec<_> = names.map(|file| Page::new(file, folder, "/large/")).collect();
    pages.sort_by(|a, b| a.target.cmp(&b.target));
    assert!(pages.len() >= 2, "{pages:?}");
    pages
}

/// Fetches every page from one edge with several concurrent clients. Returns the number of bytes
/// received.
fn fetch_all(edge: &str, pages: &[Page]) -> u64 {
    let next = AtomicUsize::new(0);
    let found = Mutex::new((0, Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(|| {
                let mut client = Client::new(edge);
                while let Some(page) = pages.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let compared = compare(&mut client, page);
                    let mut found = found.lock().unwrap_or_else(PoisonError::into_inner);
                    match compared {
                        Ok(bytes) => found.0 += bytes,
                        Err(error) => found.1.push(format!("{}: {error}", page.target)),
                    }
                }
            });
        }
    });
    let (bytes, wrong) = found.into_inner().unwrap();
    assert!(wrong.is_empty(), "{edge}: {} wrong:\n{}", wrong.len(), wrong.join("\n"));
    bytes
}

fn compare(client: &mut Client, page: &Page) -> io::Result<u64> {
    let mut original = File::open(&page.file)?;
    let mut expected = Vec::new();
    let mut at = 0;
    let head = client.stream("GET", &page.target, &[], &mut |piece| {
        expected.resize(piece.len(), 0);
        original.read_exact(&mut expected)?;
        if expected != piece {
            return Err(io::Error::other(format!("differs within {} bytes of {at}", piece.len())));
        }
        at += piece.len() as u64;
        Ok(())
    })?;
    let length = original.metadata()?.len();
    if head.status != 200 || at != length {
        return Err(io::Error::other(format!("status {}, {at} of {length} bytes", head.status)));
    }
    Ok(at)
}

/// Checks that a range in the middle of a large page has the correct bytes.
fn check_range(client: &mut Client, page: &Page) {
    let length = fs::metadata(&page.file).unwrap().len();
    let first = length / 2;
    let last = length / 2 + 999;
    let range = format!("bytes={first}-{last}");
    let reply = client.request("GET", &page.target, &[("Range", &range)]).unwrap();
    assert_eq!(reply.head.status, 206);
    assert_eq!(reply.head.header("content-range"), format!("bytes {first}-{last}/{length}"));
    let original = File::open(&page.file).unwrap();
    let mut expected = vec![0; reply.body.len()];
    std::os::unix::fs::FileExt::read_exact_at(&original, &mut expected, first).unwrap();
    assert!(reply.body.len() == 1_000 && reply.body == expected, "the range has wrong bytes");
}

#[test]
fn curl_resumes_a_download_as_from_nginx_itself() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("large")).unwrap();
    let whole = generate_bytes(0, 30_000_000);
    fs::write(folder.path().join("large/film"), &whole).unwrap();
    fs::write(folder.path().join("large/empty"), "").unwrap();
    let nginx = Nginx::start(folder.path(), folder.path());
    let cluster =
        ClusterSetup::new(&folder.path().join("cluster"), &nginx.url()).members(1, 2).start();
    // The file is first not cached, then partly, then completely.
    for (node, offset) in [(0, 17_000_001), (1, 9_000_000), (0, 0), (1, 29_999_999)] {
        let file = folder.path().join(format!("download-{offset}"));
        fs::write(&file, &whole[..offset]).unwrap();
        let url = format!("{}/large/film", cluster.edge_url(node));
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--fail", "--continue-at", "-", "--output"]);
        let ended = curl.arg(&file).arg(&url).output().unwrap();
        assert!(ended.status.success(), "from {offset}: {ended:?}");
        assert!(fs::read(&file).unwrap() == whole, "from {offset}: wrong bytes");
    }
    let log = nginx.count_log_lines(1);
    let requests: usize = log.values().sum();
    assert!(requests <= 3, "{log:?}");
    // An empty file gets the same response on a miss and on a hit.
    for node in [0, 0, 1] {
        let result = cluster.edge(node).request("GET", "/large/empty", &[("Range", "bytes=0-")]);
        let reply = result.unwrap();
        assert_eq!((reply.head.status, reply.body.len()), (200, 0), "{:?}", reply.head);
    }
}

/// A running nginx.
pub(crate) struct Nginx {
    /// `HOST:PORT`.
    address: String,
    log: PathBuf,
    _process: Process,
    _scratch: TempDir,
}

impl Nginx {
    /// Serves `tree` at `/` and `folder`'s `large/` at `/large/`, fresh for an hour.
    fn start(folder: &Path, tree: &Path) -> Self {
        Self::start_with(folder, tree, "")
    }

    /// Like [`Self::start`], with more directives.
    pub(crate) fn start_with(folder: &Path, tree: &Path, more: &str) -> Self {
        let tree = tree.display();
        let large = folder.join("large");
        let large = large.display();
        Self::start_with_locations(
            "",
            &format!(
                "{more}\nlocation / {{ root \"{tree}\"; }}\n\
                 location /large/ {{ alias \"{large}/\"; }}"
            ),
        )
    }

    /// Listens with these options, and serves these locations.
    pub(crate) fn start_with_locations(options: &str, locations: &str) -> Self {
        let scratch = tempfile::tempdir().unwrap();
        let at = scratch.path();
        let port = free_port();
        let folder = at.display();
        let temporary = temporary_files(at);
        let config = format!(
            "daemon off;\nmaster_process off;\npid {folder}/pid;\nerror_log {folder}/error.log warn;\n\
             events {{ worker_connections 512; }}\n\
             http {{\n{}\
             \x20   types {{ text/html html; text/css css; image/svg+xml svg; }}\n\
             \x20   default_type application/octet-stream;\n\
             \x20   log_format one '$request_method $request_uri $status';\n\
             \x20   log_format protocol '$server_protocol $connection';\n\
             \x20   access_log {folder}/access.log one;\n\
             \x20   access_log {folder}/protocol.log protocol;\n\
             \x20   proxy_cache_path {folder}/cache keys_zone=pages:1m;\n\
             \x20   sendfile on;\n    etag on;\n    expires 1h;\n\
             \x20   server {{\n        listen 127.0.0.1:{port} {options};\n\
             {locations}\n\x20   }}\n}}\n",
            temporary,
        );
        let file = at.join("nginx.conf");
        File::create(&file).unwrap().write_all(config.as_bytes()).unwrap();
        let mut command = Command::new(find_program("nginx"));
        command.arg("-p").arg(at).arg("-c").arg(&file).arg("-e").arg("stderr");
        let mut process = Process::start(&mut command, &at.join("said.log"));
        until("nginx listens", NGINX_DEADLINE, || {
            assert!(!process.has_ended(), "nginx: {}", process.log_tail());
            std::net::TcpStream::connect(("127.0.0.1", port)).ok()
        });
        let address = format!("127.0.0.1:{port}");
        Self { address, log: at.join("access.log"), _process: process, _scratch: scratch }
    }

    /// The base URL of its port without TLS.
    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Its port.
    pub(crate) fn port(&self) -> &str {
        self.address.rsplit(':').next().unwrap()
    }

    /// The protocol of each request in the log, and the number of its connection.
    pub(crate) fn protocols(&self) -> Vec<(String, u64)> {
        let text = fs::read_to_string(self.log.with_file_name("protocol.log")).unwrap();
        let lines = text.lines().map(|line| line.split_once(' ').unwrap());
        lines.map(|(protocol, number)| (protocol.to_owned(), number.parse().unwrap())).collect()
    }

    /// Counts each distinct line of the access log, once the log has `expected` lines. nginx writes
    /// a line only after it has sent the last byte of the response.
    pub(crate) fn count_log_lines(&self, expected: usize) -> BTreeMap<String, usize> {
        until("the access log is written", NGINX_DEADLINE, || {
            let text = fs::read_to_string(&self.log).unwrap();
            let mut lines = BTreeMap::new();
            for line in text.lines() {
                *lines.entry(line.to_owned()).or_insert(0) += 1;
            }
            (text.lines().count() >= expected).then_some(lines)
        })
    }
}

/// Directives that keep an nginx's temporary files in `folder`.
pub(crate) fn temporary_files(folder: &Path) -> String {
    let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let own = folder.display();
    kinds.map(|kind| format!("    {kind}_temp_path {own}/{kind};\n")).concat()
}

/// Finds a server's binary, also in the `sbin` folders that an ordinary user's `PATH` omits.
pub(crate) fn find_program(name: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders =
        std::env::split_paths(&path).chain(["/usr/sbin".into(), "/usr/local/sbin".into()]);
    let mut found = folders.map(|folder| folder.join(name)).filter(|file| file.exists());
    found.next().unwrap_or_else(|| panic!("{name} is missing: ci/deps.sh"))
}

#[test]
fn odd_names_are_encoded() {
    assert_eq!(percent_encoded("std/macro.is!.html"), "std/macro.is%21.html");
    assert_eq!(percent_encoded("a b/\u{e9}"), "a%20b/%C3%A9");
}

#[test]
fn the_comparison_detects_a_wrong_byte() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("large")).unwrap();
    let original = folder.path().join("page");
    fs::write(&original, "as it is").unwrap();
    let nginx = Nginx::start(folder.path(), folder.path());
    let page = |file: &Path| Page { file: file.to_owned(), target: "/page".to_owned() };
    let mut client = Client::new(&nginx.url());
    assert_eq!(compare(&mut client, &page(&original)).unwrap(), 8);
    for other in ["as it iS", "as it", "as it is not"] {
        let changed = folder.path().join("changed");
        fs::write(&changed, other).unwrap();
        assert!(compare(&mut client, &page(&changed)).is_err(), "{other}");
    }
    assert_eq!(nginx.count_log_lines(4), BTreeMap::from([("GET /page 200".to_owned(), 4)]));
}

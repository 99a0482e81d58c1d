//! Tests that only a client's node and the origin learn what the client requests and who it is. A
//! running cluster gets every kind of request, with unique canary strings in the path, query,
//! cookie, `Authorization`, user agent and the client's address. The test then searches every
//! member's files, before and after its stop, every log, every admin page and every message between
//! members for the canaries: verbatim, percent-decoded, in hexadecimal and in base64.
//!
//! The members use plain text here (`insecure`), through a tap that decodes HTTP/2. Files are also
//! searched while the members run, because RocksDB's logs are still uncompressed then.

mod canaries;
mod tap;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use self::canaries::{AGENT, CLIENT, COOKIE, CanarySearch, FORWARDED, PATH, QUERY, TOKEN};
use self::tap::Tap;
use crate::common::{Client, Origin, Process, free_base_port, run, shoal, turn, until};

const READY_DEADLINE: Duration = Duration::from_secs(90);
/// The address that members advertise. The tap listens on it.
const TAPPED: &str = "127.77.1.1";
const SUPERS: usize = 3;
const NODES: usize = 3;

struct TappedCluster {
    folder: PathBuf,
    base: u16,
    origin: String,
}

impl TappedCluster {
    fn name(&self, i: usize) -> String {
        if i < SUPERS { format!("super-{i}") } else { format!("node-{}", i - SUPERS) }
    }

    fn port(&self, group: u16, i: usize) -> u16 {
        self.base + group + u16::try_from(i).unwrap()
    }

    fn admin(&self, i: usize) -> String {
        format!("http://127.0.0.1:{}", self.port(100, i))
    }

    /// The tap's address for member `i`, and the member's real address.
    fn route(&self, i: usize) -> (SocketAddr, SocketAddr) {
        let at = |host: &str| format!("{host}:{}", self.port(200, i)).parse().unwrap();
        (at(TAPPED), at("127.0.0.1"))
    }

    fn config(&self, i: usize) -> String {
        let folder = self.folder.to_str().unwrap();
        let name = self.name(i);
        let super_node = i < SUPERS;
        let role = if super_node { "super" } else { "node" };
        let seeds: Vec<_> = (0..SUPERS).map(|i| format!("\"{}\"", self.route(i).0)).collect();
        let mut text = format!(
            "[node]\nname = {name:?}\nrole = {role:?}\ndata_dir = \"{folder}/data/{name}\"\n\
             advertise = {TAPPED:?}\n\
             [cluster]\nid = \"private\"\nlisten = \"{}\"\nsuper_nodes = [{}]\nbootstrap = {}\n\
             secret_file = \"{folder}/secret\"\ninsecure = true\n\
             [admin]\nlisten = \"127.0.0.1:{}\"\n\
             tokens = [{{ name = \"test\", file = \"{folder}/token\", scopes = [\"*\"] }}]\n",
            self.route(i).1,
            seeds.join(", "),
            i == 0,
            self.port(100, i),
        );
        if !super_node {
            text.push_str(&format!(
                "[edge]\nlisten = \"127.0.0.1:{}\"\n[store]\nbudget = \"64MiB\"\n\
                 [[site]]\nname = \"private-site\"\nhosts = [\"127.0.0.1\"]\norigin = {:?}\n",
                self.port(0, i),
                self.origin,
            ));
        }
        text
    }

    fn start(&self, i: usize) -> Process {
        let config = self.folder.join(format!("{}.toml", self.name(i)));
        fs::write(&config, self.config(i)).unwrap();
        let number = fs::read_dir(self.folder.join("logs")).unwrap().count();
        let log = self.folder.join(format!("logs/{}-{number}.log", self.name(i)));
        let command = &mut shoal(&["node", "--config", config.to_str().unwrap()]);
        Process::start(command, &log)
    }

    fn until_ready(&self, members: std::ops::Range<usize>) {
        for i in members {
            until(&format!("{} is ready", self.name(i)), READY_DEADLINE, || {
                let reply = Client::new(&self.admin(i)).get("/readyz").ok()?;
                (reply.head.status == 200).then_some(())
            });
        }
    }

    fn until_mode(&self, mode: &str) {
        for i in SUPERS..SUPERS + NODES {
            until(&format!("{} is in mode {mode}", self.name(i)), READY_DEADLINE, || {
                let reply = Client::new(&self.admin(i)).get("/status").ok()?;
                let status: Value = serde_json::from_slice(&reply.body).ok()?;
                (status["mode"]["name"] == mode).then_some(())
            });
        }
    }

    /// Sends a request from the client's own address and reads the whole answer.
    fn send(&self, node: usize, method: &str, target: &str, extra: &str) -> String {
        let port = self.port(0, SUPERS + node);
        let text = format!(
            "{method} {target} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nConnection: close\r\n\
             Cookie: session={COOKIE}\r\nUser-Agent: {AGENT}\r\nX-Forwarded-For: {FORWARDED}\r\n\
             {extra}\r\n"
        );
        let answer = async {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.bind(format!("{CLIENT}:0").parse().unwrap()).unwrap();
            let to = format!("127.0.0.1:{port}").parse().unwrap();
            let mut stream = socket.connect(to).await.unwrap();
            stream.write_all(text.as_bytes()).await.unwrap();
            let mut answer = Vec::new();
            stream.read_to_end(&mut answer).await.unwrap();
            String::from_utf8_lossy(&answer).into_owned()
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.unwrap().block_on(answer)
    }

    /// Sends every kind of request to all nodes, under paths that contain `tag`.
    fn send_all(&self, tag: &str) {
        let path = format!("{PATH}-{tag}?{QUERY}");
        let large = format!("/o/3000000{}-{tag}?{QUERY}", &PATH[7..]);
        let basic = format!("Authorization: Bearer {TOKEN}\r\n");
        for node in [0, 1, 2, 0] {
            for target in [&path, &large] {
                let answer = self.send(node, "GET", target, "");
                assert!(answer.starts_with("HTTP/1.1 200"), "{target}: {}", &answer[..40]);
            }
            self.send(node, "HEAD", &path, "");
            self.send(node, "GET", &path, "Range: bytes=5-9\r\n");
            self.send(node, "GET", &path, "If-None-Match: \"cnryToken4c1e\"\r\n");
            self.send(node, "GET", &format!("{path}&private=1"), &basic);
            self.send(node, "GET", &format!("{path}&cc=no-store"), &basic);
            self.send(node, "GET", &format!("{path}&status=503"), "");
            self.send(node, "GET", &format!("{path}&cut=100"), "");
            self.send(node, "NONSENSE\u{1}", &path, "");
            self.send(node, "GET", &path, &format!("Host: {TOKEN}\r\n"));
        }
        self.send(1, "DELETE", &path, "");
        self.send(0, "GET", &path, "");
    }

    fn url(&self, tag: &str) -> String {
        format!("http://127.0.0.1:{}{PATH}-{tag}?{QUERY}", self.port(0, SUPERS))
    }

    /// Runs a command at the first node, checks its exit code, and returns its output.
    fn control(&self, arguments: &[&str], code: i32) -> String {
        let admin = self.admin(SUPERS);
        let token = self.folder.join("token");
        let flags = ["--admin", &admin, "--token-file", token.to_str().unwrap()];
        let finished = run(shoal(arguments).args(flags));
        assert_eq!(finished.code, Some(code), "{}", finished.errors);
        finished.output
    }

    /// Returns every member's admin pages.
    fn pages(&self) -> Vec<(String, Vec<u8>)> {
        let mut pages = Vec::new();
        for i in 0..SUPERS + NODES {
            for page in ["/metrics", "/status", "/cluster", "/readyz", "/livez"] {
                let reply = Client::new(&self.admin(i)).get(page).unwrap();
                pages.push((format!("{}{page}", self.name(i)), reply.body));
            }
        }
        pages
    }
}

fn assert_no_canaries(search: &CanarySearch, cluster: &TappedCluster) {
    for (page, body) in cluster.pages() {
        assert_eq!(search.find(&body), [""; 0], "{page}");
    }
    let read = search.check_files(&cluster.folder.join("data"));
    assert!(read > 100_000, "only {read} bytes on disk");
    assert!(search.check_files(&cluster.folder.join("logs")) > 500, "hardly a line was logged");
}

fn set_up(folder: &Path, origin: &Origin) -> TappedCluster {
    fs::create_dir_all(folder.join("logs")).unwrap();
    fs::write(folder.join("secret"), "5e".repeat(32)).unwrap();
    fs::write(folder.join("token"), "70".repeat(32)).unwrap();
    let origin = origin.url().to_owned();
    TappedCluster { folder: folder.to_owned(), base: free_base_port(), origin }
}

#[test]
fn no_client_data_is_stored_sent_to_members_or_shown() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = set_up(folder.path(), &origin);
    let lines: Vec<_> = (0..SUPERS + NODES).map(|i| cluster.route(i)).collect();
    let tap = Tap::start(&lines);
    let mut members: Vec<_> = (0..SUPERS + NODES).map(|i| cluster.start(i)).collect();
    cluster.until_ready(0..SUPERS + NODES);
    cluster.until_mode("super-node");
    cluster.send_all("tier");
    cluster.control(&["purge", &cluster.url("tier")], 0);

    // Without the tier, nodes query one another. Once the tier is back, they report their changes
    // to it.
    members.drain(..SUPERS).for_each(drop);
    cluster.until_mode("pure");
    cluster.send_all("pure");
    members.extend((0..SUPERS).map(|i| cluster.start(i)));
    cluster.until_ready(0..SUPERS);
    cluster.until_mode("super-node");
    cluster.send_all("again");

    let search = CanarySearch::new();
    let traffic = tap.recorded();
    for service in ["Index/Acquire", "Index/Publish", "Index/Announce", "Index/Purge"]
        .into_iter()
        .chain(["Peer/GetManifest", "Peer/TakeCopy", "Home/Acquire", "Raft/Append"])
    {
        let path = format!("/shoal.v1.{service}");
        let was_called = crate::common::contains_bytes(&traffic, path);
        assert!(was_called, "{service} was never called");
    }
    assert_eq!(search.find(&traffic), [""; 0], "in {} bytes between members", traffic.len());
    assert_no_canaries(&search, &cluster);

    // A dead origin causes errors, which are logged. Stopping the members flushes everything.
    assert!(origin.requests_for(&format!("{PATH}-tier?{QUERY}")) > 0);
    drop(origin);
    let gone = cluster.send(0, "GET", &format!("{PATH}-gone?{QUERY}"), "");
    assert!(gone.starts_with("HTTP/1.1 502"), "{gone}");
    assert_no_canaries(&search, &cluster);
    members.iter_mut().for_each(Process::terminate);
    members.iter_mut().for_each(|member| assert!(member.wait(READY_DEADLINE).success()));
    search.check_files(&cluster.folder.join("data"));
    search.check_files(&cluster.folder.join("logs"));
    assert_eq!(search.find(&tap.recorded()), [""; 0]);
}

#[test]
fn recorded_and_pinned_names_appear_only_in_listings() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = set_up(folder.path(), &origin);
    let routes: Vec<_> = (0..SUPERS + NODES).map(|i| cluster.route(i)).collect();
    let tap = Tap::start(&routes);
    let _members: Vec<_> = (0..SUPERS + NODES).map(|i| cluster.start(i)).collect();
    cluster.until_ready(0..SUPERS + NODES);
    cluster.until_mode("super-node");
    cluster.control(&["site", "set", "private-site", "record_names=true"], 0);

    // Only another node knows this name, so it must travel to the called node.
    let search = CanarySearch::new();
    until("the name is listed", READY_DEADLINE, || {
        cluster.send(1, "GET", &format!("{PATH}-listed?{QUERY}"), "");
        let listed = cluster.control(&["ls", "private-site"], 0);
        (!search.find(listed.as_bytes()).is_empty()).then_some(())
    });
    cluster.control(&["prefetch", &cluster.url("prefetched")], 0);
    cluster.control(&["pin", &cluster.url("pinned"), "--copies", "3"], 0);
    cluster.control(&["pin", &(cluster.url("failed") + "&status=503")], 1);
    assert!(!search.find(cluster.control(&["pins"], 0).as_bytes()).is_empty());

    // A caller's login stays on the called node, although all nodes get the content.
    let login = folder.path().join("login");
    fs::write(&login, TOKEN).unwrap();
    cluster.control(&["site", "set", "private-site", "access=origin"], 0);
    let url = cluster.url("login");
    let login = login.to_str().unwrap();
    cluster.control(&["prefetch", &url, "--login-file", login], 0);

    let traffic = tap.recorded();
    assert!(crate::common::contains_bytes(&traffic, "/shoal.v1.Listing/Query"));
    assert_eq!(search.find(&traffic), [""; 0], "in {} bytes between members", traffic.len());
    assert_no_canaries(&search, &cluster);
}

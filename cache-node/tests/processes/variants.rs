//! Tests `Vary` on real clusters. Every client gets the variant that it requested from any node,
//! and purges and unsafe requests invalidate all variants. A stale response is served during
//! revalidation if its origin allows that.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::{Site, reserve_cluster, run, share_cluster, shoal, until};

const NODES: usize = 2;
const LANGUAGES: [&str; 3] = ["en", "de", "fr"];
/// After this time a write is answered, although its invalidation may still be under way.
const WRITE_WAIT: Duration = Duration::from_millis(850);
const DEADLINE: Duration = Duration::from_secs(60);

/// An origin that responds in the requested language, with its current version.
#[derive(Clone)]
struct LanguageOrigin {
    url: String,
    version: Arc<AtomicU64>,
    requests: Arc<AtomicU64>,
}

impl LanguageOrigin {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let origin = Self { url, version: Arc::default(), requests: Arc::default() };
        let shared = origin.clone();
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let origin = shared.clone();
                thread::spawn(move || drop(origin.serve(stream)));
            }
        });
        origin
    }

    fn serve(&self, mut out: TcpStream) -> std::io::Result<()> {
        let mut lines = BufReader::new(out.try_clone()?).lines();
        while let Some(first) = lines.next().transpose()? {
            let mut language = String::from("-");
            let mut known = String::new();
            for line in lines.by_ref() {
                let line = line?.to_ascii_lowercase();
                match line.split_once(": ") {
                    Some(("accept-language", value)) => language = value.to_owned(),
                    Some(("if-none-match", value)) => known = value.to_owned(),
                    _ if line.is_empty() => break,
                    _ => {}
                }
            }
            self.requests.fetch_add(1, Ordering::SeqCst);
            let body = format!("{language} {}", self.version.load(Ordering::SeqCst));
            let etag = format!("\"{}\"", body.replace(' ', "-"));
            let control = if first.contains("/swr") {
                "max-age=1, stale-while-revalidate=600"
            } else {
                "max-age=3600"
            };
            let head = format!("etag: {etag}\r\nvary: Accept-Language\r\ncache-control: {control}");
            let length = body.len();
            let answer = match (first.starts_with("POST"), known == etag) {
                (true, _) => "HTTP/1.1 204 No Content\r\n\r\n".to_owned(),
                (_, true) => format!("HTTP/1.1 304 Not Modified\r\n{head}\r\n\r\n"),
                _ => {
                    format!("HTTP/1.1 200 OK\r\n{head}\r\ncontent-length: {length}\r\n\r\n{body}")
                }
            };
            out.write_all(answer.as_bytes())?;
        }
        Ok(())
    }

    fn change(&self) -> u64 {
        self.version.fetch_add(1, Ordering::SeqCst) + 1
    }
}

fn read(site: &Site, node: usize, target: &str, language: &str) -> (String, String) {
    let headers = [("accept-language", language)];
    let reply = site.edge(node).request("GET", target, &headers).unwrap();
    assert_eq!(reply.head.status, 200);
    assert_eq!(reply.head.header("shoal-selected"), "", "internal headers must not reach clients");
    let body = String::from_utf8(reply.body).unwrap();
    (body, reply.head.header("cache-status").to_owned())
}

/// Asserts that every node serves that version in every language.
fn assert_all_serve(site: &Site, version: u64) {
    for language in LANGUAGES {
        for node in 0..NODES {
            let (body, status) = read(site, node, "/page", language);
            assert_eq!(body, format!("{language} {version}"), "node {node}: {status}");
        }
    }
}

/// Writes to the page. Returns whether the response has waited for the whole invalidation.
#[expect(clippy::disallowed_methods, reason = "measures a real request")]
fn post(site: &Site) -> bool {
    let start = Instant::now();
    let posted = site.edge(0).request("POST", "/page", &[("content-length", "0")]).unwrap();
    assert_eq!(posted.head.status, 204);
    start.elapsed() < WRITE_WAIT
}

fn wait_until_all_serve(site: &Site, version: u64) {
    for language in LANGUAGES {
        let body = format!("{language} {version}");
        until(&body, DEADLINE, || {
            (0..NODES).all(|node| read(site, node, "/page", language).0 == body).then_some(())
        });
    }
}

#[test]
fn every_client_gets_its_variant_and_purges_reach_them_all() {
    let origin = LanguageOrigin::start();
    let cluster = share_cluster(NODES);
    let site = cluster.add_site(&origin.url);
    assert_all_serve(&site, 0);
    // Clients have the last byte before the object is stored.
    until("the other node has stored it", Duration::from_secs(20), || {
        read(&site, 1, "/page", "de").1.contains("; hit;").then_some(())
    });
    assert_eq!(origin.requests.load(Ordering::SeqCst), 3, "each variant once, for all nodes");

    let version = origin.change();
    let token = fs::read_to_string(cluster.data_dir().join("admin-token")).unwrap();
    let admin = cluster.admin_url("node-1").to_owned();
    let page = site.url("/page");
    let mut purge = shoal(&["purge", "--admin", &admin, "--yes", &page]);
    let purged = run(purge.env("SHOAL_TOKEN", token));
    assert_eq!(purged.code, Some(0), "{}{}", purged.output, purged.errors);
    assert_all_serve(&site, version);

    let version = until("a write that the tier commits in time", DEADLINE, || {
        let version = origin.change();
        if post(&site) {
            return Some(version);
        }
        wait_until_all_serve(&site, version);
        None
    });
    assert_all_serve(&site, version);
}

#[test]
fn a_stale_response_is_served_during_revalidation() {
    let origin = LanguageOrigin::start();
    let cluster = share_cluster(1);
    let site = cluster.add_site(&origin.url);
    assert_eq!(read(&site, 0, "/swr", "en").0, "en 0");
    thread::sleep(Duration::from_millis(1_200));
    let version = origin.change();
    let (body, status) = read(&site, 0, "/swr", "en");
    assert_eq!(body, "en 0", "{status}");
    assert!(status.starts_with("shoal; hit; ttl="), "{status}");
    let new = format!("en {version}");
    until("the new version", Duration::from_secs(10), || {
        (read(&site, 0, "/swr", "en").0 == new).then_some(())
    });
    let headers = [("cache-control", "only-if-cached")];
    let reply = site.edge(0).request("GET", "/never-asked", &headers).unwrap();
    assert_eq!(reply.head.status, 504);
}

#[test]
fn without_the_tier_variants_stay_apart() {
    let origin = LanguageOrigin::start();
    let cluster = reserve_cluster(2 * NODES);
    let site = cluster.add_site(&origin.url);
    for language in ["en", "de"] {
        assert_eq!(read(&site, 0, "/page", language).0, format!("{language} 0"));
    }
    cluster.until_witnesses_are_known();
    cluster.kill("super-0");
    assert_all_serve(&site, 0);
    assert_eq!(origin.requests.load(Ordering::Relaxed), 3, "one request per language");
    // Half of the nodes are no majority, so they validate everything at the origin.
    cluster.kill("node-2");
    cluster.kill("node-3");
    let version = origin.change();
    for node in 0..NODES {
        until("the origin's new version", Duration::from_secs(45), || {
            let (body, status) = read(&site, node, "/page", "en");
            (body == format!("en {version}") && !status.contains("hit")).then_some(())
        });
    }
    for _ in 0..2 {
        assert_all_serve(&site, version);
    }
}

//! Deny rules on generated sites: no spelling gets a denied page, also if it is stored, and no other page
//! is denied under its plain path.
//!
//! The origin answers with the path as its dialect reads it, so the oracle needs no knowledge of
//! spellings.

use std::net::Ipv4Addr;

use serde_json::{Value, json};
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::GeneratedSites;
use super::dialect::Dialect;
use super::settings::SiteSettings;
use super::spelling::{DIRECTORIES, PLAIN_PATH, PathSpelling};
use crate::client::{ConnectionParams, send_request};
use crate::cluster::ModelCluster;
use crate::generate::ScenarioRng;
use crate::hosts::read_request;
use crate::oracle::matches_glob;
use crate::wire::{WireRequest, WireResponse};

/// One in this many seeds runs.
const SEEDS_PER_RUN: usize = 10;
const VISITS: usize = 24;
const NAMES: [&str; 3] = ["a.css", "a.jar", "me"];
/// Each rule is followed only by wider ones, since Shoal refuses a rule that can never apply.
const GLOBS: [&str; 6] = ["/api/me", "/docs/a.jar", "/api/*", "/static/*", "*.css", "/*"];
/// With these keys, requests need more than a path, or the origin gets another path.
const SPARED: [&str; 4] = ["https", "origin_path", "signed_urls", "strip_prefix"];

async fn serve_paths(listener: TcpListener, dialect: Dialect) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        connections.spawn(answer_with_paths(BufReader::new(stream), dialect));
    }
}

async fn answer_with_paths(mut stream: BufReader<TcpStream>, dialect: Dialect) -> Option<()> {
    loop {
        let request = read_request(&mut stream).await.ok()?;
        let page = dialect.read_path(request.path());
        let length = page.len();
        let body = if request.method == "HEAD" { "" } else { &page };
        let response = format!(
            "HTTP/1.1 200 OK\r\nCache-Control: public, max-age=600\r\nETag: \"1\"\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(response.as_bytes()).await.ok()?;
    }
}

/// A site whose servers are all `origin`, and its host.
fn draw_site(rng: &mut ScenarioRng, seed: u64, origin: &str) -> (Value, String) {
    let mut settings = SiteSettings::default();
    settings.add_random(rng, &SPARED);
    let host = format!("deny-{seed}.test");
    let mut text = settings.to_site().to_string().replace("{host}", &host).replace("{name}", &host);
    for server in ["main", "spare", "other"] {
        text = text.replace(&format!("{{{server}}}"), origin);
        text = text.replace(&format!("{{{server}:ip}}"), "127.0.0.1");
    }
    (serde_json::from_str(&text).unwrap(), host)
}

/// Puts deny rules between the site's other rules, and returns each glob with its `deny`.
fn add_rules(rng: &mut ScenarioRng, site: &mut Value) -> Vec<(&'static str, bool)> {
    let mut all = site["path"].as_array().cloned().unwrap_or_default();
    let mut added = Vec::new();
    let mut position = 0;
    for glob in GLOBS {
        if rng.chance(50) {
            let deny = rng.chance(60);
            position += rng.below(all.len() - position + 1);
            all.insert(position, json!({ "glob": glob, "deny": deny }));
            position += 1;
            added.push((glob, deny));
        }
    }
    site["path"] = all.into();
    added
}

/// Returns how many odd spellings got a page before the rules denied it.
async fn run_seed(cluster: &ModelCluster, seed: u64) -> usize {
    let rng = &mut ScenarioRng::new(seed, 7);
    let dialect = rng.pick(&Dialect::ALL);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let (mut site, host) = draw_site(rng, seed, &listener.local_addr().unwrap().to_string());
    let mut origin = JoinSet::new();
    origin.spawn(serve_paths(listener, dialect));
    let get = async |node: usize, path: &str| {
        let route = ConnectionParams::new(Ipv4Addr::LOCALHOST, cluster.edge(node), host.clone());
        send_request(&route, &WireRequest::new("GET", path), String::new()).await
    };
    cluster.set_sites(std::slice::from_ref(&site)).await;
    let mut visits = Vec::new();
    for _ in 0..VISITS {
        let plain = format!("/{}/{}", rng.pick(&DIRECTORIES), rng.pick(&NAMES));
        let decoy = rng.pick(&DIRECTORIES);
        let spelling =
            if rng.chance(30) { PLAIN_PATH } else { PathSpelling::draw(rng, dialect, decoy) };
        let path = spelling.spell(&plain);
        let node = rng.below(2);
        visits.push((node, path == plain, get(node, &path).await, path));
    }
    let rules = add_rules(rng, &mut site);
    cluster.set_sites(std::slice::from_ref(&site)).await;
    let is_denied = |page: &str| {
        rules.iter().find(|(glob, _)| matches_glob(glob, page)).is_some_and(|(_, deny)| *deny)
    };
    let has_denied_page =
        |it: &WireResponse| it.status == 200 && is_denied(&String::from_utf8_lossy(&it.body));
    let mut stopped = 0;
    for (node, is_plain, before, path) in visits {
        let after = get(node, &path).await;
        let context = format!("seed {seed}, {dialect:?}, {path}, {rules:?}, {site}");
        assert!(!has_denied_page(&after), "a denied page is served: {context}");
        if is_plain && before.status == 200 {
            assert_eq!(after.status, if is_denied(&path) { 403 } else { 200 }, "{context}");
        }
        stopped += usize::from(!is_plain && has_denied_page(&before));
    }
    stopped
}

#[tokio::test]
async fn no_spelling_gets_a_denied_page() {
    let cluster = ModelCluster::start(107).await;
    GeneratedSites::write_secrets(&cluster);
    let seeds: Vec<_> = crate::select_seeds().step_by(SEEDS_PER_RUN).collect();
    let mut stopped = 0;
    for seed in &seeds {
        stopped += run_seed(&cluster, *seed).await;
    }
    println!("{} sites denied {stopped} odd spellings that they had served", seeds.len());
    assert!(stopped >= seeds.len() - 1, "the seeds exercise too few denials");
    cluster.assert_clean_logs();
}

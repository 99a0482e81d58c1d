//! Tests an origin that fails, throttles or is slow. Stored copies are kept, and requests still
//! share responses.

use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::json;

use crate::common::{
    AfterReply, ClusterGuard, OriginGate, Reply, ScriptedOrigin, ScriptedRequest, share_cluster,
    until,
};

const DEADLINE: Duration = Duration::from_secs(30);
/// After this time, a response with `max-age=1` is stale.
const EXPIRY: Duration = Duration::from_millis(1_100);
/// How long a slow origin takes: long enough for a crowd to gather on a busy machine.
const SLOW: Duration = Duration::from_secs(3);
const CROWD: usize = 8;

fn write_response(
    out: &mut TcpStream,
    status: u16,
    lines: &str,
    body: &str,
) -> std::io::Result<AfterReply> {
    let length = body.len();
    write!(out, "HTTP/1.1 {status} X\r\n{lines}\r\nContent-Length: {length}\r\n\r\n{body}")?;
    Ok(AfterReply::Keep)
}

/// A site with two nodes in front of a scripted origin.
struct FailingOriginSite {
    origin: ScriptedOrigin,
    site: crate::common::Site,
    _cluster: ClusterGuard,
}

impl FailingOriginSite {
    fn start(
        ttl: &str,
        script: impl Fn(&ScriptedRequest, &mut TcpStream) -> std::io::Result<AfterReply>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        let cluster = share_cluster(2);
        let origin = ScriptedOrigin::start(script);
        let keys: toml::Table = format!("ttl = {{ {ttl} }}").parse().unwrap();
        let keys = json!({ "ttl": keys["ttl"], "key": { "cookies": ["lang"] } });
        Self { site: cluster.add_site_with(origin.url(), keys), origin, _cluster: cluster }
    }

    fn get(&self, node: usize, target: &str, headers: &[(&str, &str)]) -> Reply {
        self.site.edge(node).request("GET", target, headers).unwrap()
    }

    fn text(&self, node: usize, target: &str) -> String {
        String::from_utf8(self.get(node, target, &[]).body).unwrap()
    }

    /// Waits until the node has stored a response, which happens after its client has received it.
    fn await_stored(&self, node: usize, target: &str, headers: &[(&str, &str)]) {
        let headers = [headers, &[("cache-control", "only-if-cached, max-stale")]].concat();
        until(&format!("node {node} has stored {target}"), DEADLINE, || {
            (self.get(node, target, &headers).head.status == 200).then_some(())
        });
    }

    /// Returns how many origin requests a crowd of guests with cookies causes. All guests must get
    /// the page.
    fn measure_crowd(&self, target: &str) -> usize {
        let before = self.origin.requests_for(target).len();
        thread::scope(|scope| {
            for guest in 0..CROWD {
                scope.spawn(move || {
                    let reply =
                        self.get(guest % 2, target, &[("cookie", &format!("guest={guest}"))]);
                    assert_eq!(reply.body, b"page", "{target}");
                });
            }
        });
        self.origin.requests_for(target).len() - before
    }
}

#[test]
fn a_temporary_failure_never_removes_or_replaces_a_stored_copy() {
    let status = Arc::new(AtomicU16::new(200));
    let shared_status = Arc::clone(&status);
    let site = FailingOriginSite::start("negative_s = { \"5xx\" = 2 }", move |asked, out| {
        let window = if asked.target == "/stale" { ", stale-if-error=600" } else { "" };
        let lines = format!("Cache-Control: max-age=1{window}\r\nETag: \"1\"");
        match shared_status.load(Ordering::Relaxed) {
            200 if asked.head.contains("if-none-match") => write_response(out, 304, &lines, ""),
            200 => write_response(out, 200, &lines, "page"),
            failure => write_response(out, failure, "X-Why: load", "later"),
        }
    });
    for target in ["/stale", "/strict"] {
        for node in [0, 1] {
            assert_eq!(site.text(node, target), "page");
            site.await_stored(node, target, &[]);
        }
    }
    let downloads = || {
        let asked = site.origin.requests_for("/strict");
        asked.iter().filter(|asked| !asked.head.contains("if-none-match")).count()
    };
    let before = downloads();
    thread::sleep(EXPIRY);
    for failure in [408, 425, 429, 522] {
        status.store(failure, Ordering::Relaxed);
        for node in [0, 1] {
            assert_eq!(site.text(node, "/stale"), "page", "{failure}");
            assert_eq!(site.get(node, "/strict", &[]).head.status, failure);
        }
    }
    until("the error is cached too", DEADLINE, || {
        let reply = site.get(0, "/strict", &[]);
        (reply.head.status == 522 && reply.head.header("cache-status").contains("hit"))
            .then_some(())
    });
    status.store(200, Ordering::Relaxed);
    for node in [0, 1] {
        until("the page is back", DEADLINE, || {
            (site.text(node, "/strict") == "page").then_some(())
        });
    }
    assert_eq!(downloads(), before, "the copies were kept, and validated");
}

#[test]
fn collapsing_continues_after_an_error_or_private_response() {
    let site = FailingOriginSite::start("", |request, out| match request.target[1..].parse() {
        Ok(status) if request.earlier_requests == 0 => {
            write_response(out, status, "X-Why: early", "not now")
        }
        _ if request.head.contains("session=") => {
            write_response(out, 200, "Cache-Control: private", "editor")
        }
        _ => {
            thread::sleep(SLOW);
            write_response(out, 200, "Cache-Control: max-age=600", "page")
        }
    });
    let check = |target: &str| {
        assert_ne!(site.get(0, target, &[("cookie", "session=1")]).body, b"page");
        assert_eq!(site.measure_crowd(target), 1, "{target}");
    };
    thread::scope(|scope| {
        for target in ["/404", "/503", "/edited"] {
            scope.spawn(move || check(target));
        }
    });
}

#[test]
fn a_background_refresh_has_only_the_cookies_of_the_key() {
    let site = FailingOriginSite::start("", |_, out| {
        write_response(out, 200, "Cache-Control: max-age=1, stale-while-revalidate=600", "page")
    });
    site.get(0, "/", &[("cookie", "lang=de")]);
    site.await_stored(0, "/", &[("cookie", "session=1; lang=de")]);
    thread::sleep(EXPIRY);
    let refresh = until("the page is refreshed", DEADLINE, || {
        assert_eq!(site.get(0, "/", &[("cookie", "session=1; lang=de")]).body, b"page");
        site.origin.requests_for("/").into_iter().nth(1)
    });
    assert!(refresh.head.contains("cookie: lang=de") && !refresh.head.contains("session"));
}

#[test]
fn a_response_slower_than_its_lifetime_serves_all_waiting_clients() {
    let site = FailingOriginSite::start("default_s = 600", |request, out| {
        thread::sleep(SLOW);
        let lines =
            if request.target == "/stated" { "Cache-Control: max-age=1" } else { "Age: 9000" };
        write_response(out, 200, lines, "page")
    });
    thread::scope(|scope| {
        // A client that starts late on a busy machine needs a response of its own.
        scope.spawn(|| assert!(site.measure_crowd("/stated") <= 2));
        assert_eq!(
            site.measure_crowd("/old"),
            2,
            "the first client's own, and one without cookies"
        );
        assert_eq!(site.measure_crowd("/old"), 0, "the site's lifetime counts from the receipt");
    });
}

#[test]
fn a_client_without_a_condition_never_gets_304() {
    let site = FailingOriginSite::start("", |request, out| {
        let control = if request.target == "/fresh" { "max-age=1" } else { "no-cache" };
        let version = if request.earlier_requests == 0 { "old" } else { "new" };
        let lines = format!(
            "Cache-Control: {control}\r\nETag: W/\"{version}\"\r\n\
             Last-Modified: Thu, 01 Jan 2026 00:00:00 GMT"
        );
        if request.head.contains("if-modified-since") || request.target == "/broken" {
            write_response(out, 304, &lines, "")
        } else {
            write_response(out, 200, &lines, version)
        }
    });
    for target in ["/validated", "/fresh"] {
        assert_eq!(site.text(0, target), "old");
        thread::sleep(EXPIRY);
        assert_eq!(site.text(0, target), "new", "{target}");
    }
    assert_eq!(site.get(0, "/broken", &[]).head.status, 502);
}

#[test]
fn a_site_serves_a_stale_copy_while_its_origin_hangs() {
    let gate = OriginGate::default();
    let shared_gate = gate.clone();
    let hangs = Arc::new(AtomicBool::new(false));
    let is_hanging = Arc::clone(&hangs);
    let ttl = "stale_after_ms = 200, stale_despite_s_maxage = true, stale_if_error_s = 600";
    let site = FailingOriginSite::start(ttl, move |_, out| {
        if !is_hanging.load(Ordering::Relaxed) {
            return write_response(out, 200, "Cache-Control: s-maxage=1", "old");
        }
        shared_gate.wait();
        write_response(out, 200, "Cache-Control: s-maxage=600", "new")
    });
    assert_eq!(site.text(0, "/"), "old");
    site.await_stored(0, "/", &[]);
    hangs.store(true, Ordering::Relaxed);
    thread::sleep(EXPIRY);
    assert_eq!([site.text(0, "/"), site.text(0, "/")], ["old"; 2]);
    gate.open();
    until("the late response is stored", DEADLINE, || (site.text(0, "/") == "new").then_some(()));
    assert_eq!(site.origin.requests_for("/").len(), 2);
}

#[test]
fn an_owner_does_not_spread_a_replaced_version_in_an_outage() {
    let cluster = share_cluster(3);
    let phase = Arc::new(AtomicU16::new(0));
    let current = phase.clone();
    let origin = ScriptedOrigin::start(move |_, out| match current.load(Ordering::Relaxed) {
        0 => write_response(out, 200, "Cache-Control: max-age=1, stale-if-error=600", "old"),
        1 => write_response(out, 200, "Cache-Control: no-cache\r\nETag: \"1\"", "new"),
        _ => write_response(out, 503, "Cache-Control: no-store", ""),
    });
    let site = cluster.add_site_with(origin.url(), json!({}));
    let get = |node: usize, page: u32| site.edge(node).get(&format!("/{page}")).unwrap().body;
    for body in [b"old", b"new"] {
        (0..8).for_each(|page| assert_eq!(get(0, page), body));
        // The first version expires, and the second is published.
        thread::sleep(2 * EXPIRY);
        phase.fetch_add(1, Ordering::Relaxed);
    }
    for page in 0..8 {
        assert!(get(1, page) != b"old" || get(2, page) != b"old", "only one has a copy of {page}");
    }
}

//! Tests what guests get under earlier permissions, at a site with `access = "origin"`.

use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Barrier};
use std::thread::sleep;
use std::time::Duration;

use serde_json::json;

use crate::common::{ScriptedOrigin, Site, answer, share_cluster};

const USER: &[(&str, &str)] = &[("authorization", "Bearer alice")];

/// Returns an origin, and the status that it gives to guests. Users get 200, unless that is 503.
fn start_origin() -> (ScriptedOrigin, Arc<AtomicU16>) {
    let guest_status = Arc::new(AtomicU16::new(200));
    let current = Arc::clone(&guest_status);
    let origin = ScriptedOrigin::start(move |request, out| {
        let status = current.load(Ordering::Relaxed);
        if status == 503 || (status != 200 && !request.head.contains("bearer")) {
            return answer(request, out, status, "", b"");
        }
        let lines = match request.target.as_str() {
            "/moved" => return answer(request, out, 307, "Location: /brief", b""),
            "/bare" => "Content-Type: text/plain",
            "/brief" => "Cache-Control: max-age=1",
            "/named" => "Cache-Control: max-age=600\nContent-Disposition: attachment",
            _ => "Cache-Control: max-age=600\nSurrogate-Key: plain",
        };
        answer(request, out, 200, &format!("ETag: \"1\"\n{lines}"), b"content")
    });
    (origin, guest_status)
}

fn get_status(site: &Site, target: &str, headers: &[(&str, &str)]) -> u16 {
    site.edge(0).request("GET", target, headers).unwrap().head.status
}

#[test]
fn a_record_saves_a_probe_at_another_node_and_keeps_the_headers() {
    let cluster = share_cluster(2);
    for (policy, min_s) in [("allow", 1), ("allow", 60), ("refuse", 1)] {
        let (origin, _) = start_origin();
        let keys = json!({ "access": "origin", "rights": { "unreachable": policy }, "ttl": { "min_s": min_s } });
        let site = cluster.add_site_with(origin.url(), keys);
        assert_eq!(get_status(&site, "/named", &[]), 200);
        sleep(Duration::from_secs(3));
        let before = origin.requests();
        let reply = site.edge(1).get("/named").unwrap();
        assert_eq!(reply.head.header("content-disposition"), "attachment", "{policy}, {min_s}");
        assert_eq!(origin.requests(), before, "{policy}, {min_s}");
    }
}

#[test]
fn a_minimum_lifetime_alone_saves_probes_and_bridges_no_outage() {
    let cluster = share_cluster(2);
    for (min_s, expected) in [(60, 200), (1, 503)] {
        let (origin, guest_status) = start_origin();
        let keys = json!({ "access": "origin", "ttl": { "min_s": min_s } });
        let site = cluster.add_site_with(origin.url(), keys);
        assert_eq!(get_status(&site, "/bare", &[]), 200);
        sleep(Duration::from_secs(3));
        guest_status.store(503, Ordering::Relaxed);
        for node in [0, 1] {
            assert_eq!(site.edge(node).get("/bare").unwrap().head.status, expected, "{min_s}");
        }
        assert_eq!(get_status(&site, "/bare", USER), 503, "a user needs its own permission");
    }
}

#[test]
fn a_purge_ends_a_permission_whose_response_is_still_on_its_way() {
    let cluster = share_cluster(2);
    let is_first = AtomicBool::new(true);
    let purging = Arc::new(Barrier::new(2));
    let at_origin = Arc::clone(&purging);
    let origin = ScriptedOrigin::start(move |request, out| {
        if !request.head.contains("bearer") {
            if !is_first.swap(false, Ordering::Relaxed) {
                return answer(request, out, 403, "", b"");
            }
            at_origin.wait();
            at_origin.wait();
        }
        answer(request, out, 200, "ETag: \"1\"\nCache-Control: max-age=600", b"content")
    });
    let site = cluster.add_site_with(origin.url(), json!({ "access": "origin" }));
    assert_eq!(get_status(&site, "/plain", USER), 200);
    std::thread::scope(|scope| {
        scope.spawn(|| get_status(&site, "/plain", &[]));
        purging.wait();
        let purge = cluster.control("node-0", &["purge", &site.url("/plain")]);
        let refill = get_status(&site, "/plain", USER);
        purging.wait();
        assert_eq!((purge.code, refill), (Some(0), 200), "{}", purge.errors);
    });
    assert_eq!(get_status(&site, "/plain", &[]), 403);
}

#[test]
fn a_minimum_lifetime_saves_the_probes_of_each_variant_and_referer() {
    let cluster = share_cluster(2);
    let origin = ScriptedOrigin::start(|request, out| {
        let tag = if request.head.contains("language: de") { "de" } else { "en" };
        let status = if request.head.contains("other.test") { 403 } else { 200 };
        let lines = format!("ETag: \"{tag}\"\nVary: Accept-Language");
        answer(request, out, status, &lines, tag.as_bytes())
    });
    let keys = json!({ "access": "origin", "ttl": { "min_s": 60 } });
    let site = cluster.add_site_with(origin.url(), keys);
    let visit = || {
        for (header, tag) in [
            (("accept-language", "de"), "\"de\""),
            (("accept-language", "en"), "\"en\""),
            (("referer", "http://own.test/"), "\"en\""),
        ] {
            let reply = site.edge(0).request("GET", "/", &[header]).unwrap();
            assert_eq!((reply.head.status, reply.head.header("etag")), (200, tag));
        }
        origin.requests()
    };
    let first = visit();
    assert_eq!(visit(), first);
    assert_eq!(get_status(&site, "/", &[("referer", "http://other.test/")]), 403);
}

#[test]
fn the_first_request_for_a_private_file_reaches_the_origin_once() {
    let cluster = share_cluster(2);
    let origin = ScriptedOrigin::start(|request, out| {
        let tag = if request.target == "/weak" { "ETag: W/\"1\"" } else { "ETag: \"1\"" };
        if !request.head.contains("bearer") {
            answer(request, out, 403, "", b"")
        } else if request.head.contains("range: bytes=0-0") {
            answer(request, out, 206, &format!("{tag}\nContent-Range: bytes 0-0/7"), b"c")
        } else {
            answer(request, out, 200, tag, b"content")
        }
    });
    let site = cluster.add_site_with(origin.url(), json!({ "access": "origin" }));
    for target in ["/strong", "/weak"] {
        let before = origin.requests();
        assert_eq!(get_status(&site, target, USER), 200);
        assert_eq!(origin.requests(), before + 1, "{target}");
        assert_eq!(get_status(&site, target, &[]), 403);
    }
}

#[test]
fn refused_clients_at_the_head_of_a_crowd_cause_no_further_downloads() {
    const FILES: usize = 12;
    let cluster = share_cluster(3);
    let downloads = Arc::new(AtomicU16::new(0));
    let counted = Arc::clone(&downloads);
    let origin = ScriptedOrigin::start(move |request, out| {
        let lines = "ETag: \"1\"\nCache-Control: max-age=600";
        if !request.head.contains("bearer user") {
            sleep(Duration::from_millis(500));
            answer(request, out, 403, "", b"")
        } else if request.head.contains("range: bytes=0-0") {
            answer(request, out, 206, &format!("{lines}\nContent-Range: bytes 0-0/7"), b"c")
        } else {
            counted.fetch_add(1, Ordering::Relaxed);
            sleep(Duration::from_millis(100));
            answer(request, out, 200, lines, b"content")
        }
    });
    let site = &cluster.add_site_with(origin.url(), json!({ "access": "origin" }));
    for file in 0..FILES {
        std::thread::scope(|scope| {
            for (kind, clients, expected) in [("stranger", 0..3, 403), ("user", 3..9, 200)] {
                for client in clients {
                    scope.spawn(move || {
                        let token = format!("Bearer {kind}{client}");
                        let headers = [("authorization", token.as_str())];
                        let reply =
                            site.edge(client.min(2)).request("GET", &format!("/{file}"), &headers);
                        assert_eq!(reply.unwrap().head.status, expected);
                    });
                }
                sleep(Duration::from_millis(100));
            }
        });
    }
    assert_eq!(usize::from(downloads.load(Ordering::Relaxed)), FILES);
}

#[test]
fn a_purge_by_tag_ends_the_records_of_its_content_only() {
    let cluster = share_cluster(2);
    let (origin, guest_status) = start_origin();
    let keys =
        json!({ "access": "origin", "rights": { "unreachable": "allow" }, "ttl": { "min_s": 60 } });
    let site = cluster.add_site_with(origin.url(), keys);
    let get_both = || ["/plain", "/named"].map(|target| get_status(&site, target, &[]));
    assert_eq!(get_both(), [200; 2]);
    guest_status.store(403, Ordering::Relaxed);
    let purge = cluster.control("node-0", &["purge", "--site", site.name(), "--tag", "plain"]);
    assert_eq!(purge.code, Some(0), "{}", purge.errors);
    assert_eq!(get_status(&site, "/plain", USER), 200);
    guest_status.store(503, Ordering::Relaxed);
    assert_eq!(get_both(), [503, 200]);
}

#[test]
fn a_purge_ends_a_permission_although_a_user_fetches_the_same_bytes_again() {
    let cluster = share_cluster(2);
    let (origin, guest_status) = start_origin();
    let site = cluster.add_site_with(origin.url(), json!({ "access": "origin" }));
    assert_eq!(get_status(&site, "/plain", &[]), 200);
    guest_status.store(403, Ordering::Relaxed);
    let purge = cluster.control("node-0", &["purge", &site.url("/plain")]);
    assert_eq!(purge.code, Some(0), "{}", purge.errors);
    assert_eq!(get_status(&site, "/plain", USER), 200);
    assert_eq!(get_status(&site, "/plain", &[]), 403);
}

#[test]
fn a_redirect_does_not_extend_the_use_of_expired_content_in_an_outage() {
    let cluster = share_cluster(2);
    for (window_s, expected) in [(0, 503), (600, 200)] {
        let (origin, guest_status) = start_origin();
        let keys = json!({
            "access": "origin", "follow": ["127.0.0.1"],
            "rights": { "unreachable": "allow" }, "ttl": { "stale_if_error_s": window_s },
        });
        let site = cluster.add_site_with(origin.url(), keys);
        let get_both = || [USER, &[]].map(|headers| get_status(&site, "/moved", headers));
        assert_eq!(get_both(), [200; 2]);
        sleep(Duration::from_millis(1_200));
        guest_status.store(503, Ordering::Relaxed);
        assert_eq!(get_both(), [expected; 2], "{window_s}");
    }
}

//! Tests query parameters that the cache key ignores: a response for one client is fetched with
//! them, and a shared response without.

use std::io::Write;
use std::time::Duration;

use serde_json::json;

use crate::common::{AfterReply, ScriptedOrigin, Site, share_cluster, until};

const DEADLINE: Duration = Duration::from_secs(30);
/// What a browser sends when it loads a page.
const PAGE_LOAD: &[(&str, &str)] = &[("accept", "text/html,*/*;q=0.8")];

/// Starts an origin whose body is the target. The first segment of the path selects the response.
fn start_origin() -> ScriptedOrigin {
    ScriptedOrigin::start(|request, out| {
        let target = &request.target;
        if target.contains("utm_hostile") {
            return Ok(AfterReply::Reset);
        }
        let (status, line) = match target.split(['/', '?']).nth(1).unwrap() {
            "public" => (200, "Cache-Control: max-age=600"),
            "missing" => (404, "Cache-Control: no-store"),
            "failing" => (503, "Cache-Control: no-store"),
            "locked" if !target.contains("utm_key") => (403, "Cache-Control: no-store"),
            "locked" => (200, "Cache-Control: private, max-age=600\r\nETag: \"1\""),
            _ => (200, "Cache-Control: private"),
        };
        let length = target.len();
        write!(out, "HTTP/1.1 {status} X\r\n{line}\r\nContent-Length: {length}\r\n\r\n{target}")?;
        Ok(AfterReply::Keep)
    })
}

fn get_text(site: &Site, node: usize, target: &str, headers: &[(&str, &str)]) -> String {
    String::from_utf8(site.edge(node).request("GET", target, headers).unwrap().body).unwrap()
}

#[test]
fn unshared_response_answers_the_clients_own_url() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let site = cluster.add_site_with(origin.url(), json!({ "key": { "ignore": ["utm_*"] } }));
    for (visitor, node) in [0, 0, 1, 1].into_iter().enumerate() {
        for path in ["/account", "/missing"] {
            let target = format!("{path}?utm_id={visitor}");
            assert_eq!(get_text(&site, node, &target, &[]), target);
        }
    }
    assert_eq!(origin.requests(), 8);

    // A link that works only once must reach the origin once.
    let before = origin.requests();
    for start in ["/confirm?token=1&", "/reset/7c9e6679742540de/?", "/i/Ab3xK9?", "/go?"] {
        let link = format!("{start}utm_id=mail");
        assert_eq!(get_text(&site, 0, &link, PAGE_LOAD), link);
    }
    assert_eq!(get_text(&site, 0, "/failing?utm_id=1", &[]), "/failing?utm_id=1");
    assert_eq!(origin.requests(), before + 5);

    let keys = json!({ "key": { "ignore": ["utm_*"] }, "access": "origin" });
    let private = cluster.add_site_with(origin.url(), keys);
    assert_eq!(get_text(&private, 0, "/locked?utm_key=1", &[]), "/locked?utm_key=1");
    assert_eq!(private.edge(0).get("/locked").unwrap().head.status, 403, "it grants nothing");
}

#[test]
fn shared_response_is_never_fetched_with_ignored_parameters() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let site = cluster.add_site_with(origin.url(), json!({ "key": { "ignore": ["utm_*"] } }));
    for (path, headers) in [("/public/a.js", &[][..]), ("/public/", PAGE_LOAD)] {
        let target = format!("{path}?utm_id=poison");
        assert_eq!(get_text(&site, 1, &target, headers), target);
        assert_eq!(get_text(&site, 0, &target, headers), path);
        until("the response is stored", DEADLINE, || {
            let only_cached = [("cache-control", "only-if-cached")];
            (get_text(&site, 0, &target, &only_cached) == path).then_some(())
        });
        assert_eq!(get_text(&site, 0, &format!("{path}?utm_id=2"), headers), path);
        assert_eq!(origin.requests_for(path).len(), 1);
        assert_eq!(origin.requests_for(&target).len(), 1);
    }
    // Other clients may wait for this fill, so one client's parameters must not make it fail.
    assert_eq!(get_text(&site, 0, "/public/B?utm_hostile=1", PAGE_LOAD), "/public/B");
}

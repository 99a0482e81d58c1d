//! Tests that the origin and its ordinary visitors are no worse off than without a cache.

use std::io::Write;
use std::thread;
use std::time::Duration;

use serde_json::json;

use crate::common::{AfterReply, OriginGate, ScriptedOrigin, Site, answer, share_cluster, until};

const DEADLINE: Duration = Duration::from_secs(30);
/// Longer than a request waits for another user's response.
const SLOW_RESPONSE: Duration = Duration::from_secs(7);

fn get_text(site: &Site, node: usize, target: &str, headers: &[(&str, &str)]) -> String {
    String::from_utf8(site.edge(node).request("GET", target, headers).unwrap().body).unwrap()
}

/// Starts an origin like PHP: its pages have no length, validator or lifetime.
fn start_application() -> ScriptedOrigin {
    ScriptedOrigin::start(|request, out| {
        let is_refused = request.target.starts_with("/orders") && !request.head.contains("member=");
        let status = if is_refused { 401 } else { 200 };
        let kind = match request.target.as_str() {
            "/feed" => "application/rss+xml".to_owned(),
            "/now" => format!("application/json\r\nETag: W/\"{}\"", request.earlier_requests),
            _ => "text/html".to_owned(),
        };
        let head = format!("Content-Type: {kind}\r\nVary: X-Lang\r\nConnection: close");
        write!(out, "HTTP/1.1 {status} X\r\n{head}\r\n\r\n{status}")?;
        Ok(AfterReply::Close)
    })
}

#[test]
fn a_popular_page_costs_one_request_and_an_unknown_name_one_more() {
    let cluster = share_cluster(2);
    let origin = start_application();
    let keys = json!({ "ttl": { "default_s": 600 }, "key": { "ignore": ["utm_*"] } });
    let site = cluster.add_site_with(origin.url(), keys);
    for (target, name, expected) in [
        ("/cdn", "cf-connecting-ip", 1),
        ("/analytics", "cookie", 1),
        ("/aria2", "want-digest", 1),
        ("/unknown", "x-acme-edge", 2),
        ("/feed", "x-acme-edge", 2),
        ("/now", "x-acme-edge", 2),
        ("/campaign?utm_id=1", "x-acme-edge", 2),
        ("/login", "cf-access-jwt-assertion", 8),
    ] {
        let before = origin.requests();
        for visitor in 0..8 {
            let value = format!("_ga={visitor}");
            assert_eq!(get_text(&site, visitor % 2, target, &[(name, &value)]), "200");
        }
        assert_eq!(origin.requests() - before, expected, "{target}");
    }
    until("a variant is a hit too", DEADLINE, || {
        let headers = [("x-lang", "de"), ("x-acme-edge", "1")];
        let reply = site.edge(0).request("GET", "/cdn", &headers).unwrap();
        reply.head.header("cache-status").find("; hit")
    });
}

#[test]
fn a_personal_page_is_tried_as_a_guest_only_once_and_only_if_it_is_requested_again() {
    let cluster = share_cluster(2);
    let origin = start_application();
    let site = cluster.add_site_with(origin.url(), json!({ "ttl": { "default_s": 600 } }));
    for target in ["/orders/1"].into_iter().chain(["/orders/2"; 10]) {
        assert_eq!(get_text(&site, 0, target, &[("cookie", "member=ann")]), "200");
    }
    assert_eq!(origin.requests_for("/orders/1").len(), 1);
    assert_eq!(origin.requests_for("/orders/2").len(), 11);
}

#[test]
fn a_logged_in_user_costs_one_further_request_for_all_personal_pages() {
    let cluster = share_cluster(2);
    let origin = start_application();
    let site = cluster.add_site_with(origin.url(), json!({ "ttl": { "default_s": 600 } }));
    let read = |target: &str, cookie| {
        assert_eq!(get_text(&site, 0, target, &[("cookie", cookie)]), "200");
    };
    for order in 0..20 {
        (0..2).for_each(|_| read(&format!("/orders/{order}"), "member=cem"));
    }
    assert_eq!(origin.requests(), 41);
    for cookie in ["member=dan", "member=cem", "member=dan", "member=cem"] {
        read("/logo", cookie);
    }
    assert_eq!(origin.requests_for("/logo").len(), 2, "two users make a URL worth sharing");
    (0..20).for_each(|_| read("/help", "member=cem"));
    assert_eq!(origin.requests_for("/help").len(), 9, "so do many requests of one");
}

#[test]
fn a_redirect_keeps_the_parameters_of_each_campaign_link() {
    let cluster = share_cluster(2);
    let origin = ScriptedOrigin::start(|request, out| {
        answer(request, out, 301, &format!("Location: /new{}", request.target), b"")
    });
    let keys = json!({ "ttl": { "default_s": 600 }, "key": { "ignore": ["gclid"] } });
    let site = cluster.add_site_with(origin.url(), keys);
    let queries = ["?gclid=0", "?gclid=1", "", "?gclid=2", "?gclid=3", ""];
    for (click, query) in queries.into_iter().enumerate() {
        let reply = site.edge(click % 2).get(&format!("/offer{query}")).unwrap();
        assert_eq!(reply.head.header("location"), format!("/new/offer{query}"));
    }
    assert_eq!(origin.requests(), 5, "only the plain link is a hit");
}

#[test]
fn nobody_waits_for_another_users_long_poll() {
    overtake_long_poll(("authorization", "ann"), [("authorization", "bob"), ("accept", "*/*")]);
}

#[test]
fn no_browser_waits_for_the_long_poll_of_another_anonymous_one() {
    let script = ("sec-fetch-dest", "empty");
    overtake_long_poll(script, [script; 2]);
}

/// Each node answers a request with its header of `quick`, while one with `slow` is still waiting.
fn overtake_long_poll(slow: (&str, &str), quick: [(&str, &str); 2]) {
    let cluster = share_cluster(2);
    let event = OriginGate::default();
    let gate = event.clone();
    let origin = ScriptedOrigin::start(move |request, out| {
        if request.earlier_requests == 0 {
            gate.wait();
        }
        answer(request, out, 200, "Cache-Control: private", b"news")
    });
    let site = &cluster.add_site(origin.url());
    thread::scope(|scope| {
        let poll = scope.spawn(|| get_text(site, 0, "/poll", &[slow]));
        until("the poll has begun", DEADLINE, || (origin.requests() == 1).then_some(()));
        for (node, header) in quick.into_iter().enumerate() {
            assert_eq!(get_text(site, node, "/poll", &[header]), "news");
            assert!(!poll.is_finished());
        }
        event.open();
    });
}

#[test]
fn clients_with_the_same_credentials_share_a_slow_response() {
    let cluster = share_cluster(2);
    let origin = ScriptedOrigin::start(|request, out| {
        thread::sleep(SLOW_RESPONSE);
        answer(request, out, 200, "Cache-Control: public, max-age=600", b"report")
    });
    let site = &cluster.add_site(origin.url());
    thread::scope(|scope| {
        for node in [0, 1, 0, 1] {
            for name in ["authorization", "cf-connecting-ip"] {
                let target = format!("/{name}");
                scope.spawn(move || {
                    assert_eq!(get_text(site, node, &target, &[(name, "a")]), "report")
                });
            }
        }
    });
    assert_eq!(origin.requests(), 2);
}

#[test]
fn a_response_cannot_set_a_cookie_that_was_removed_from_its_request() {
    let cluster = share_cluster(2);
    let origin = ScriptedOrigin::start(|request, out| {
        let lines = "Set-Cookie: sid=new; Path=/\nSet-Cookie: seen=1\nCache-Control: max-age=600";
        answer(request, out, 404, lines, b"")
    });
    for mode in ["pass", "store"] {
        let keys = json!({ "cookies": { "keep": [] }, "set_cookie": mode });
        let site = cluster.add_site_with(origin.url(), keys);
        for (method, cookie, expected) in [
            ("GET", "sid=ann", 1),
            ("GET", "a=1", 2),
            ("GET", "sid=ann", 1),
            ("POST", "sid=ann", 2),
        ] {
            let head =
                site.edge(0).request(method, "/gone.png", &[("cookie", cookie)]).unwrap().head;
            let lines: Vec<_> = head.headers.iter().filter(|it| it.0 == "set-cookie").collect();
            assert_eq!(lines.len(), expected, "{mode} {method} {cookie}");
            assert_eq!(lines[expected - 1].1, "seen=1");
        }
    }
}

#[test]
fn a_form_gets_its_token_although_the_cookie_was_removed() {
    let cluster = share_cluster(2);
    let origin = ScriptedOrigin::start(|request, out| {
        let token = request.earlier_requests;
        let lines = format!("Content-Type: text/html\nSet-Cookie: csrftoken={token}");
        answer(request, out, 200, &lines, format!("csrftoken={token}").as_bytes())
    });
    let site = cluster.add_site_with(origin.url(), json!({ "cookies": { "keep": [] } }));
    let mut cookie = "a=1".to_owned();
    for visit in 0..3 {
        let form = site.edge(visit % 2).request("GET", "/form", &[("cookie", &cookie)]).unwrap();
        cookie = form.head.header("set-cookie").to_owned();
        assert_eq!(cookie.as_bytes(), form.body, "visit {visit}");
    }
}

#[test]
fn a_site_that_hides_the_clients_address_gets_a_warning() {
    let cluster = share_cluster(2);
    let origin = start_application();
    let site = cluster.add_site(origin.url());
    let set =
        cluster.control("node-0", &["site", "set", site.name(), "forwarded.send=x-forwarded"]);
    assert!(set.errors.contains("forwarded.shared_address = true"), "{}", set.errors);
    until("the node's log has the warning", DEADLINE, || {
        let log = std::fs::read_to_string(cluster.data_dir().join("logs/node-1.log")).ok()?;
        let is_warning = |line: &str| line.contains(site.name()) && line.contains("shared_address");
        log.lines().any(is_warning).then_some(())
    });
}

#[test]
fn a_date_confirms_no_page_between_a_user_and_a_guest() {
    let cluster = share_cluster(2);
    // Like Werkzeug, this origin ignores `If-None-Match` for a page without an entity-tag.
    let origin = ScriptedOrigin::start(|request, out| {
        let is_user = request.head.contains("sid=");
        let has_tag = request.target == "/tagged" && !is_user;
        let lines = format!(
            "Content-Type: text/html\nCache-Control: max-age=1\n\
             Last-Modified: Mon, 01 Jan 2024 00:00:00 GMT\n{}",
            if has_tag { "ETag: \"guest\"" } else { "" }
        );
        let status = if request.head.contains("if-modified-since") { 304 } else { 200 };
        answer(request, out, status, &lines, if is_user { b"user" } else { b"guest" })
    });
    let site = cluster.add_site(origin.url());
    let user = (&[("cookie", "sid=1")][..], "user");
    let guest = (&[][..], "guest");
    let visits = [("/a", 0, user, guest), ("/b", 1, user, guest), ("/tagged", 0, guest, user)];
    for (target, _, (headers, page), _) in visits {
        assert_eq!(get_text(&site, 0, target, headers), page);
    }
    thread::sleep(Duration::from_millis(1_200));
    for (target, node, _, (headers, page)) in visits {
        assert_eq!(get_text(&site, node, target, headers), page, "{target}");
    }
}

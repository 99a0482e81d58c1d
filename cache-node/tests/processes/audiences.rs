//! Tests who gets a response if its lifetime comes from the site, if it sets a cookie, or if the site
//! changes after it was stored.

use std::collections::HashSet;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::json;

use crate::common::{
    AfterReply, Client, Cluster, ScriptedOrigin, ScriptedRequest, Site, generate_bytes,
    share_cluster, until,
};

const DEADLINE: Duration = Duration::from_secs(30);
/// Large enough to be stored in parts.
const FILM_BYTES: usize = 9 * 1024 * 1024;
/// A login whose cookie is not in the list of sessions.
const ANN: &[(&str, &str)] = &[("cookie", "account=ann")];

/// The value of the header by which the origin recognises a user.
fn find_user(request: &ScriptedRequest) -> &str {
    let names = ["cookie: ", "private-token: ", "authorization: ", "x-user: ", "x-team: "];
    let mut lines = request.head.lines();
    lines.find_map(|line| names.iter().find_map(|name| line.strip_prefix(name))).unwrap_or("guest")
}

/// Starts an origin whose body names the user. The first segment of the path selects the response.
fn start_origin() -> ScriptedOrigin {
    ScriptedOrigin::start(|request, out| {
        let user = find_user(request);
        let kind = request.target.split('/').nth(1).unwrap();
        let is_conditional = request.head.contains("if-none-match");
        let (status, line) = match kind {
            "members" if user == "guest" => (401, ""),
            "hidden" if user == "guest" => (404, ""),
            "dropped" if user == "guest" => return Ok(AfterReply::Close),
            "greeting" if is_conditional && user != "guest" => {
                (304, "ETag: \"1\"\r\nX-Name: ann\r\n")
            }
            "greeting" if is_conditional => (304, "ETag: \"1\"\r\n"),
            "greeting" => (200, "ETag: \"1\"\r\nCache-Control: max-age=2\r\n"),
            "expired" => (200, "ETag: \"1\"\r\nCache-Control: max-age=60\r\nAge: 90\r\n"),
            "moved" if user == "guest" => (401, ""),
            "moved" => (301, "Location: /public/file\r\n"),
            "account" if user != "guest" => (200, "Cache-Control: private\r\n"),
            "public" => (200, "Cache-Control: max-age=600\r\n"),
            "targeted" => (200, "ETag: \"1\"\r\nCDN-Cache-Control: private\r\n"),
            "file" if is_conditional => (304, "ETag: \"1\"\r\n"),
            "dated" if is_conditional => (304, "ETag: \"1\"\r\nCache-Control: max-age=600\r\n"),
            "file" | "dated" => (200, "ETag: \"1\"\r\n"),
            "token" => (200, "Content-Type: application/json\r\nSet-Cookie: a=1\r\n"),
            "tagged" => (200, "ETag: \"1\"\r\nCache-Control: max-age=600\r\nSet-Cookie: a=1\r\n"),
            _ => (200, ""),
        };
        if matches!(kind, "token" | "tagged") && request.head.contains("x-request-id: outage") {
            return Ok(AfterReply::Reset);
        }
        let body = if status == 304 { "" } else { user };
        write!(out, "HTTP/1.1 {status} X\r\n{line}Content-Length: {}\r\n\r\n{body}", body.len())?;
        Ok(AfterReply::Keep)
    })
}

fn get(site: &Site, node: usize, target: &str, headers: &[(&str, &str)]) -> (u16, String) {
    let reply = site.edge(node).request("GET", target, headers).unwrap();
    (reply.head.status, String::from_utf8(reply.body).unwrap())
}

/// Repeats a request until it is a hit, and returns the body.
fn until_hit(site: &Site, node: usize, target: &str, headers: &[(&str, &str)]) -> String {
    until(&format!("{target} is a hit"), DEADLINE, || {
        let reply = site.edge(node).request("GET", target, headers).unwrap();
        let is_hit = reply.head.header("cache-status").contains("; hit");
        is_hit.then(|| String::from_utf8(reply.body).unwrap())
    })
}

fn change_site(cluster: &Cluster, site: &Site, setting: &str) {
    let changed = cluster.control("node-0", &["site", "set", site.name(), setting]);
    assert_eq!(changed.code, Some(0), "{}", changed.errors);
}

#[test]
fn a_sites_lifetime_shares_what_guests_get() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let path = json!([{ "prefix": "/static/", "ttl": { "forced_s": 600 } }]);
    let site =
        cluster.add_site_with(origin.url(), json!({ "ttl": { "default_s": 600 }, "path": path }));

    assert_eq!(get(&site, 0, "/static/a.css", ANN).1, "guest");
    assert_eq!(until_hit(&site, 1, "/static/a.css", ANN), "guest");
    assert_eq!(origin.requests(), 1, "a rule with a forced lifetime declares its paths public");

    for target in ["/static/a?key=1", "/page"] {
        assert_eq!(get(&site, 0, target, ANN).1, "account=ann");
        assert_eq!(until_hit(&site, 1, target, &[("cookie", "theme=2")]), "guest");
        assert_eq!(origin.requests_for(target).len(), 2, "the client's request, and a guest's");
    }

    for _ in 0..3 {
        assert_eq!(get(&site, 0, "/account", ANN).1, "account=ann", "no guest's page replaces it");
    }
    for (number, name) in ["private-token", "authorization", "cookie"].into_iter().enumerate() {
        let target = format!("/members/{number}");
        for node in [0, 1, 0] {
            assert_eq!(get(&site, node, &target, &[(name, "ann")]), (200, "ann".to_owned()));
            assert_eq!(get(&site, node, &target, &[]).0, 401, "{name}");
        }
    }
}

#[test]
fn a_guests_page_does_not_replace_the_download_of_a_client_with_a_login() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let site = cluster.add_site_with(origin.url(), json!({ "ttl": { "default_s": 600 } }));
    for name in ["authorization", "private-token"] {
        let target = format!("/{name}");
        assert_eq!(get(&site, 0, &target, &[(name, "ann")]).1, "ann");
        for node in [0, 1] {
            assert_eq!(get(&site, node, &target, &[(name, "ann")]).1, "ann", "{name}");
        }
        assert_eq!(find_user(&origin.requests_for(&target)[1]), "guest");
    }
}

#[test]
fn a_guests_file_of_the_same_length_does_not_replace_a_members() {
    let cluster = share_cluster(2);
    let origin = ScriptedOrigin::start(|request, out| {
        let user = find_user(request);
        let length = 2 << 20;
        write!(out, "HTTP/1.1 200 X\r\nETag: \"{user}\"\r\nContent-Length: {length}\r\n\r\n")?;
        out.write_all(user[..1].repeat(length).as_bytes())?;
        Ok(AfterReply::Keep)
    });
    let site = cluster.add_site_with(origin.url(), json!({ "ttl": { "default_s": 600 } }));
    for _ in 0..3 {
        assert_eq!(get(&site, 0, "/a.jar", &[("authorization", "ann")]).1[..3], *"aaa");
    }
}

#[test]
fn a_guests_response_is_stored_only_if_it_is_known_to_be_the_members() {
    let cluster = share_cluster(2);
    let origin = ScriptedOrigin::start(|request, out| {
        let user = &find_user(request)[..3];
        let head = match request.target.as_str() {
            "/unsized" => "200 X".to_owned(),
            "/weak" => format!("200 X\r\nETag: W/\"{user}\"\r\nContent-Length: 3"),
            "/moved" => format!("301 X\r\nLocation: /{user}\r\nContent-Length: 3"),
            _ if request.head.contains("if-none-match") => "304 X\r\nETag: \"ann\"".to_owned(),
            _ => format!("200 X\r\nETag: \"{user}\""),
        };
        let body = if head.starts_with("304") { "" } else { user };
        write!(out, "HTTP/1.1 {head}\r\nConnection: close\r\n\r\n{body}")?;
        Ok(AfterReply::Close)
    });
    let site = cluster.add_site_with(origin.url(), json!({ "ttl": { "default_s": 600 } }));
    let login = ("authorization", "ann");
    assert_eq!(get(&site, 0, "/known", &[login, ("if-none-match", "\"ann\"")]).0, 304);
    for target in ["/known", "/tagged", "/unsized", "/weak", "/moved"].repeat(3) {
        assert_eq!(get(&site, 0, target, &[login]).1, "ann", "{target}");
    }
    for _ in 0..3 {
        assert_eq!(get(&site, 0, "/with-cookie", ANN).1, "acc");
    }
}

#[test]
fn a_guests_request_uses_up_no_link() {
    let cluster = share_cluster(2);
    let used = Mutex::new(HashSet::new());
    let origin = ScriptedOrigin::start(move |request, out| {
        let is_new = used.lock().unwrap().insert(request.target.clone());
        let (status, line, length) = match (is_new, request.target.starts_with("/export")) {
            (false, _) => (410, "", 0),
            (true, true) => (200, "", 2 << 20),
            (true, false) => (302, "Location: /\r\nSet-Cookie: a=1\r\n", 0),
        };
        write!(out, "HTTP/1.1 {status} X\r\n{line}Content-Length: {length}\r\n\r\n")?;
        out.write_all(&vec![b'x'; length]).map(|()| AfterReply::Keep)
    });
    let site = cluster.add_site_with(origin.url(), json!({ "ttl": { "default_s": 600 } }));
    assert_eq!(get(&site, 0, "/export", ANN).1.len(), 2 << 20);
    let site = cluster.add_site_with(origin.url(), json!({ "ttl": { "forced_s": 600 } }));
    assert_eq!(get(&site, 0, "/login?key=1", &[ANN[0], ("accept", "text/html")]).0, 302);
    assert_eq!(get(&site, 0, "/login?key=2", ANN).0, 302);
    assert_eq!(get(&site, 0, "/login", ANN).0, 302);
    assert_eq!(origin.requests(), 4);
}

#[test]
fn a_members_large_public_file_is_stored_within_any_budget() {
    const LENGTH: usize = 2 << 20;
    let cluster = share_cluster(2);
    let origin = ScriptedOrigin::start(|_, out| {
        write!(out, "HTTP/1.1 200 X\r\nContent-Length: {LENGTH}\r\n\r\n")?;
        out.write_all(&vec![b'x'; LENGTH]).map(|()| AfterReply::Keep)
    });
    for (target, limit) in [("/free", 16), ("/full", 1)] {
        let budget = json!({ "concurrent_requests": limit, "wait_ms": 20_000 });
        let keys = json!({ "ttl": { "default_s": 600 }, "budget": budget });
        let site = cluster.add_site_with(origin.url(), keys);
        assert_eq!(until_hit(&site, 0, target, ANN).len(), LENGTH);
        assert_eq!(origin.requests_for(target).len(), 2, "the client's request, and a guest's");
    }
}

#[test]
fn an_ntlm_handshake_passes_and_opens_one_response() {
    let cluster = share_cluster(2);
    // After its challenge, a connection accepts every request.
    let challenged = Mutex::new(HashSet::new());
    let origin = ScriptedOrigin::start(move |request, out| {
        let peer = out.peer_addr()?;
        let mut challenged = challenged.lock().unwrap();
        let head = if find_user(request) == "ntlm hello" {
            challenged.insert(peer);
            "401 X\r\nWWW-Authenticate: NTLM TlRMTVNTUAACAAAA"
        } else if challenged.contains(&peer) {
            "200 X\r\nCache-Control: private"
        } else {
            "401 X\r\nWWW-Authenticate: NTLM"
        };
        write!(out, "HTTP/1.1 {head}\r\nContent-Length: 2\r\n\r\nok")?;
        Ok(AfterReply::Keep)
    });
    let hello = [("authorization", "NTLM hello")];
    let proof = [("authorization", "NTLM proof")];
    for bypass in [false, true] {
        let site = cluster.add_site_with(origin.url(), json!({ "bypass": bypass }));
        let mut client = site.edge(0);
        let mut send = |headers: &[(&str, &str)]| {
            client.request("GET", "/inbox", headers).unwrap().head.status
        };
        assert_eq!(send(&hello), 401);
        assert_eq!(get(&site, 0, "/inbox", &proof).0, 401, "another client");
        assert_eq!([send(&[]), send(&proof), send(&[]), send(&proof)], [401, 200, 401, 401]);
    }
}

#[test]
fn a_rate_limit_for_guests_does_not_stop_members() {
    let cluster = share_cluster(2);
    let is_limited = Arc::new(AtomicBool::new(false));
    let origin = ScriptedOrigin::start({
        let is_limited = Arc::clone(&is_limited);
        move |request, out| {
            let user = &find_user(request)[..3];
            let status =
                if user == "gue" && is_limited.load(Ordering::Relaxed) { 429 } else { 200 };
            write!(
                out,
                "HTTP/1.1 {status} X\r\nRetry-After: 30\r\nContent-Length: 3\r\n\r\n{user}"
            )?;
            Ok(AfterReply::Keep)
        }
    });
    let ttl = json!({ "default_s": 1, "stale_if_error_s": 600 });
    let budget = json!({ "max_pause_s": 30, "wait_ms": 500 });
    let site = cluster.add_site_with(origin.url(), json!({ "ttl": ttl, "budget": budget }));
    until_hit(&site, 0, "/a", &[]);
    is_limited.store(true, Ordering::Relaxed);
    let login = [("private-token", "ann")];
    until("the member's own request replaces the stale copy", DEADLINE, || {
        (get(&site, 0, "/a", &login).1 == "ann").then_some(())
    });
    assert_eq!(get(&site, 0, "/b", &login), (200, "ann".to_owned()));
}

#[test]
fn a_remembered_permission_keeps_what_the_origin_tells_other_caches() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let keys = json!({ "access": "origin", "ttl": { "forced_s": 600 } });
    let site = cluster.add_site_with(origin.url(), keys);
    until_hit(&site, 0, "/targeted", ANN);
    let reply = site.edge(0).request("GET", "/targeted", ANN).unwrap();
    assert_eq!(reply.head.header("cdn-cache-control"), "private");
}

#[test]
fn the_lifetime_behind_a_members_redirect_shares_nothing() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let host = origin.url().split([':', '/']).nth(3).unwrap().to_owned();
    let site = cluster.add_site_with(origin.url(), json!({ "follow": [host] }));
    for node in [0, 1] {
        assert_eq!(get(&site, node, "/moved", ANN).0, 200);
        assert_eq!(get(&site, node, "/moved", &[]).0, 401);
    }
}

#[test]
fn a_purge_covers_the_default_port_of_the_other_scheme() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let site = cluster.add_site_with(origin.url(), json!({ "host_header": "client" }));
    let host = format!("{}.test:443", site.name());
    let mut client = Client::for_host(cluster.edge_url(0), &host);
    let mut is_hit =
        || client.get("/public").unwrap().head.header("cache-status").contains("; hit");
    until("the page is a hit", DEADLINE, || is_hit().then_some(()));
    let purged = cluster.control("node-0", &["purge", &format!("https://{host}/public")]);
    assert_eq!(purged.code, Some(0), "{}", purged.errors);
    assert!(!is_hit());
}

#[test]
fn clients_with_cookies_share_the_parts_of_a_large_file() {
    let cluster = share_cluster(2);
    let film = generate_bytes(1, FILM_BYTES);
    let content = film.clone();
    let origin = ScriptedOrigin::start(move |request, out| {
        let (first, last) = request.range.unwrap();
        let last = last.min(FILM_BYTES - 1);
        let range = format!("{first}-{last}/{FILM_BYTES}");
        let length = last + 1 - first;
        write!(out, "HTTP/1.1 206 X\r\nETag: \"1\"\r\nContent-Range: bytes {range}\r\n")?;
        write!(out, "Content-Length: {length}\r\n\r\n")?;
        out.write_all(&content[first..=last])?;
        Ok(AfterReply::Keep)
    });
    let site = cluster.add_site_with(origin.url(), json!({ "ttl": { "default_s": 600 } }));
    let read = |node: usize, mebibytes: std::ops::Range<usize>| {
        let start = mebibytes.start << 20;
        let end = mebibytes.end << 20;
        let range = format!("bytes={start}-{}", end - 1);
        let reply = site.edge(node).request("GET", "/film", &[ANN[0], ("range", &range)]).unwrap();
        assert!(reply.body == film[start..end], "{range}");
        reply.head.header("cache-status").contains("; hit")
    };
    for (node, mebibytes) in [(0, 0..2), (1, 5..7)] {
        until("the range is a hit", DEADLINE, || read(node, mebibytes.clone()).then_some(()));
    }
    let requests = origin.requests_for("/film");
    let of_client = requests.iter().filter(|request| find_user(request) != "guest").count();
    assert_eq!(of_client, 1, "only the first request has the cookie: {requests:?}");
}

#[test]
fn a_changed_site_applies_to_what_all_nodes_have_stored() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let site = cluster.add_site_with(origin.url(), json!({ "key": { "headers": ["x-user"] } }));
    assert_eq!(until_hit(&site, 0, "/public", &[("x-user", "7")]), "7");
    assert_eq!(get(&site, 0, "/file", &[]).1, "guest");

    change_site(&cluster, &site, "ttl.default_s=600");
    assert_eq!(until_hit(&site, 0, "/file", ANN), "guest");
    change_site(&cluster, &site, "ttl.default_s=0");
    for node in [1, 0] {
        until("the file is validated again", DEADLINE, || {
            let reply = site.edge(node).get("/file").unwrap();
            reply.head.header("cache-status").contains("fwd-status=304").then_some(())
        });
    }

    change_site(&cluster, &site, "key.headers=[\"x-team\"]");
    for node in [1, 0] {
        assert_eq!(until_hit(&site, node, "/public", &[("x-team", "7")]), "7");
    }
    let requests = origin.requests_for("/public");
    assert!(requests.last().unwrap().head.contains("x-team: 7"), "user 7's page is not team 7's");
}

#[test]
fn a_304_with_a_lifetime_makes_the_copy_fresh() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let site = cluster.add_site_with(origin.url(), json!({}));
    assert_eq!(until_hit(&site, 0, "/dated", &[]), "guest");
    // The node publishes the renewed copy after its response, and no call shows when the index has
    // it. The publication of a later object is visible.
    for node in [0, 1] {
        until_hit(&site, node, "/public/later", &[]);
    }
    let later = json!({ "url": site.url("/public/later") });
    until("the index has node 0's later publication", DEADLINE, || {
        let explained = cluster.call("node-1", "POST", "/v1/explain", &later);
        (explained["holders"][0]["node"] == "node-0").then_some(())
    });
    let before = origin.requests();
    assert_eq!(until_hit(&site, 1, "/dated", &[]), "guest");
    assert_eq!(origin.requests(), before, "the other node pulls the fresh copy");
}

#[test]
fn a_guests_response_with_a_cookie_is_neither_remembered_nor_public() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let keys = json!({
        "access": "origin",
        "rights": { "unreachable": "public" },
        "ttl": { "stale_if_error_s": 600 },
    });
    let site = cluster.add_site_with(origin.url(), keys);
    for target in ["/token", "/tagged"] {
        for _ in 0..5 {
            let reply = site.edge(0).get(target).unwrap();
            assert_eq!(reply.head.header("set-cookie"), "a=1", "each guest gets its own");
        }
        for node in [0, 1] {
            assert_eq!(get(&site, node, target, &[("x-request-id", "outage")]).0, 502, "{target}");
        }
    }
}

#[test]
fn a_guests_404_does_not_hide_a_package_from_a_token() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let site = cluster.add_site_with(origin.url(), json!({ "ttl": { "min_s": 600 } }));
    assert_eq!(until_hit(&site, 0, "/hidden/a", &[]), "guest");
    for node in [0, 1] {
        assert_eq!(get(&site, node, "/hidden/a", &[("private-token", "ann")]), (200, "ann".into()));
    }
}

#[test]
fn a_member_is_served_if_the_origin_drops_guests() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let site = cluster.add_site_with(origin.url(), json!({ "ttl": { "forced_s": 600 } }));
    for _ in 0..2 {
        assert_eq!(get(&site, 0, "/dropped/a", ANN), (200, "account=ann".into()));
    }
    assert_eq!(get(&site, 0, "/dropped/a", &[]).0, 502);
}

#[test]
fn the_headers_of_a_members_304_stay_out_of_the_shared_copy() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let site = cluster.add_site_with(origin.url(), json!({}));
    until_hit(&site, 0, "/greeting/a", &[]);
    until("the member has validated the copy", DEADLINE, || {
        get(&site, 0, "/greeting/a", ANN);
        origin.requests_for("/greeting/a").iter().any(|it| find_user(it) != "guest").then_some(())
    });
    assert_eq!(site.edge(0).get("/greeting/a").unwrap().head.header("x-name"), "");
}

#[test]
fn a_forced_lifetime_does_not_make_private_content_fresh_for_other_caches() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let site = cluster
        .add_site_with(origin.url(), json!({ "access": "origin", "ttl": { "forced_s": 30 } }));
    until_hit(&site, 0, "/expired/a", ANN);
    let head = site.edge(0).request("GET", "/expired/a", ANN).unwrap().head;
    assert!(head.header("age").parse::<u64>().unwrap() >= 90);
}

#[test]
fn a_hub_tells_other_caches_all_that_its_key_contains() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let key = json!({ "cookies": ["session"], "headers": ["x-tenant"] });
    let keys = json!({ "model_hub": true, "key": key, "ttl": { "min_s": 600 } });
    let site = cluster.add_site_with(origin.url(), keys);
    let head = site.edge(0).request("GET", "/page", &[("cookie", "session=1")]).unwrap().head;
    let names_cookie =
        |(name, value): &(String, String)| name == "vary" && value.contains("cookie");
    assert!(head.headers.iter().any(names_cookie), "{:?}", head.headers);
}

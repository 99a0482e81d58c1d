//! Tests which clients share a response. A response is shared only while it is fresh. Otherwise it
//! is fetched or validated for each client with that client's own headers, and no client waits for
//! another.

use std::io::Write;
use std::net::TcpStream;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use crate::common::{
    AfterReply, Client, OriginGate, Reply, ScriptedOrigin, ScriptedRequest, Site, share_cluster,
    until,
};

/// The deadline for concurrent requests to arrive at the origin, and for background work.
const DEADLINE: Duration = Duration::from_secs(20);

fn answer(
    out: &mut TcpStream,
    status: &str,
    lines: &str,
    body: &str,
) -> std::io::Result<AfterReply> {
    let length = if status.starts_with("304") {
        String::new()
    } else {
        format!("content-length: {}\r\n", body.len())
    };
    out.write_all(format!("HTTP/1.1 {status}\r\n{length}{lines}\r\n{body}").as_bytes())?;
    Ok(AfterReply::Keep)
}

/// The value of a header that the origin got, in lower case.
fn header<'a>(request: &'a ScriptedRequest, name: &str) -> Option<&'a str> {
    let lines = request.head.lines().skip(1);
    lines.filter_map(|line| line.split_once(": ")).find(|line| line.0 == name).map(|line| line.1)
}

fn text(reply: &Reply) -> &str {
    std::str::from_utf8(&reply.body).unwrap()
}

/// Runs `count` clients concurrently, spread over the nodes, and returns their replies.
fn run_concurrently(
    site: &Site,
    nodes: usize,
    count: usize,
    send: impl Fn(usize, &mut Client) -> Reply + Sync,
) -> Vec<Reply> {
    std::thread::scope(|scope| {
        let ask = &send;
        let threads = (0..count).map(|number| {
            let mut client = site.edge(number % nodes);
            scope.spawn(move || ask(number, &mut client))
        });
        let asked: Vec<_> = threads.collect();
        asked.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// A barrier with a timeout: requests wait until enough have arrived, and fail otherwise.
#[derive(Default)]
struct RequestBarrier(Mutex<usize>, Condvar);

impl RequestBarrier {
    fn wait(&self, count: usize) -> bool {
        let mut arrived = self.0.lock().unwrap();
        *arrived += 1;
        self.1.notify_all();
        let waited = self.1.wait_timeout_while(arrived, DEADLINE, |came| *came < count);
        !waited.unwrap().1.timed_out()
    }
}

/// An application with sessions. Every user has their own page, with an `ETag` and without
/// `Cache-Control`, as common frameworks send it.
fn serve_account_page(
    request: &ScriptedRequest,
    out: &mut TcpStream,
) -> std::io::Result<AfterReply> {
    std::thread::sleep(Duration::from_millis(50));
    let user = header(request, "cookie").or(header(request, "authorization")).unwrap_or("nobody");
    let page = format!("account of {user}");
    let tag = format!("\"{}\"", user.replace(['=', ' '], "-"));
    let control = match request.target.rsplit('/').next() {
        Some("silent") | None => String::new(),
        Some(control) => format!("cache-control: {}\r\n", control.replace('+', ", ")),
    };
    let lines = format!("etag: {tag}\r\n{control}");
    if header(request, "if-none-match").is_some_and(|known| known.contains(&tag)) {
        answer(out, "304 Not Modified", &lines, "")
    } else {
        answer(out, "200 OK", &lines, &page)
    }
}

#[test]
fn forty_users_at_once_get_their_own_pages() {
    let cluster = share_cluster(2);
    let origin = ScriptedOrigin::start(serve_account_page);
    let site = cluster.add_site(origin.url());
    for control in
        ["silent", "no-cache", "max-age=0", "no-cache+must-revalidate+max-age=0", "public+no-cache"]
    {
        for name in ["Cookie", "Authorization"] {
            let target = format!("/{name}/{control}");
            // The first round finds an empty cache, and the second finds the responses that the
            // first stored.
            for round in 0..2 {
                let replies = run_concurrently(&site, 2, 40, |user, client| {
                    let headers = [(name, format!("user={user}"))];
                    let headers = headers.each_ref().map(|(name, value)| (*name, value.as_str()));
                    client.request("GET", &target, &headers).unwrap()
                });
                for (user, reply) in replies.iter().enumerate() {
                    let expected = format!("account of user={user}");
                    assert_eq!(text(reply), expected, "{target}, round {round}");
                }
            }
            // A returning browser gets 304 for its own page.
            let headers = [(name, "user=7"), ("If-None-Match", "\"user-7\"")];
            let reply = site.edge(0).request("GET", &target, &headers).unwrap();
            assert_eq!(reply.head.status, 304, "{target}");
        }
    }
}

#[test]
fn a_copy_is_validated_separately_for_each_client() {
    let cluster = share_cluster(1);
    let origin = ScriptedOrigin::start(serve_account_page);
    let site = cluster.add_site(origin.url());
    let target = "/page/no-cache";
    assert_eq!(text(&site.edge(0).get(target).unwrap()), "account of nobody");
    // The stored copy is revalidated without a transfer.
    let reply = site.edge(0).get(target).unwrap();
    assert_eq!(text(&reply), "account of nobody");
    assert!(reply.head.header("cache-status").contains("fwd-status=304"), "{:?}", reply.head);
    for user in ["a=1", "a=2"] {
        let reply = site.edge(0).request("GET", target, &[("Cookie", user)]).unwrap();
        assert_eq!(text(&reply), format!("account of {user}"));
    }
    let requests = origin.requests_for(target);
    assert!(requests[1..].iter().all(|asked| header(asked, "if-none-match") == Some("\"nobody\"")));
}

/// A fill that is not fresh is validated for each client that finds it.
#[test]
fn a_client_gets_its_range_when_a_running_fill_is_outdated() {
    let cluster = share_cluster(2);
    let gate = OriginGate::default();
    let rest = gate.clone();
    let origin = ScriptedOrigin::start(move |request, out| {
        let lines = "etag: \"2\"\r\ncache-control: no-cache\r\n";
        if request.earlier_requests == 0 {
            let head = "etag: \"1\"\r\ncache-control: no-cache\r\ncontent-length: 6";
            write!(out, "HTTP/1.1 200 OK\r\n{head}\r\n\r\nold")?;
            rest.wait();
            out.write_all(b"old").map(|()| AfterReply::Keep)
        } else if request.range == Some((0, 2)) {
            let lines = format!("{lines}content-range: bytes 0-2/8\r\n");
            answer(out, "206 Partial Content", &lines, "new")
        } else {
            answer(out, "200 OK", lines, "new body")
        }
    });
    let site = cluster.add_site(origin.url());
    let (began, beginning) = std::sync::mpsc::channel();
    let reply = std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut report = |_: &[u8]| began.send(()).map_err(std::io::Error::other);
            site.edge(0).stream("GET", "/page", &[], &mut report).unwrap();
        });
        let began = beginning.recv_timeout(DEADLINE);
        let reply = site.edge(1).request("GET", "/page", &[("Range", "bytes=0-2")]);
        gate.open();
        began.unwrap();
        reply.unwrap()
    });
    assert_eq!((reply.head.status, text(&reply)), (206, "new"), "{:?}", reply.head);
}

#[test]
fn requests_for_unshareable_responses_do_not_queue() {
    const CLIENTS: usize = 6;
    let cluster = share_cluster(2);
    let barriers: Arc<Mutex<std::collections::HashMap<String, Arc<RequestBarrier>>>> =
        Arc::default();
    let origin = ScriptedOrigin::start(move |request, out| {
        // The first request may arrive alone; all others must be at the origin at the same time.
        // After an error they may queue again, because the next response may be shareable.
        if request.earlier_requests > 0
            && !matches!(request.target.as_str(), "/missing" | "/broken")
        {
            let barrier =
                barriers.lock().unwrap().entry(request.target.clone()).or_default().clone();
            if !barrier.wait(CLIENTS - 1) {
                return Ok(AfterReply::Reset);
            }
        }
        match request.target.as_str() {
            "/missing" => answer(out, "404 Not Found", "", "x"),
            "/moved" => answer(out, "302 Found", "location: /login\r\n", "x"),
            "/broken" => answer(out, "500 Internal Server Error", "", "x"),
            "/cookie" => {
                answer(out, "200 OK", "cache-control: max-age=60\r\nset-cookie: a=1\r\n", "x")
            }
            "/private" => answer(out, "200 OK", "cache-control: private, max-age=60\r\n", "x"),
            _ => answer(out, "200 OK", "cache-control: no-store\r\n", "x"),
        }
    });
    let site = cluster.add_site(origin.url());
    for (target, status) in [
        ("/missing", 404),
        ("/moved", 302),
        ("/broken", 500),
        ("/cookie", 200),
        ("/private", 200),
        ("/no-store", 200),
    ] {
        let replies = run_concurrently(&site, 2, CLIENTS, |_, client| client.get(target).unwrap());
        let statuses: Vec<_> = replies.iter().map(|reply| reply.head.status).collect();
        assert_eq!(statuses, [status; CLIENTS], "{target}");
        assert_eq!(origin.requests_for(target).len(), CLIENTS, "{target}");
    }
}

#[test]
fn one_clients_credentials_do_not_stop_sharing_for_others() {
    let cluster = share_cluster(2);
    let origin = ScriptedOrigin::start(|request, out| {
        let user = header(request, "authorization").unwrap_or("nobody").to_owned();
        answer(out, "200 OK", "cache-control: max-age=60\r\n", &user)
    });
    let site = cluster.add_site(origin.url());
    // Many rounds: the next request races with the release of the first one's lease.
    for round in 0..20 {
        let target = &format!("/{round}");
        let headers = [("Authorization", "one")];
        let reply = site.edge(0).request("GET", target, &headers).unwrap();
        assert_eq!(text(&reply), "one");
        for node in [0, 1, 0] {
            assert_eq!(text(&site.edge(node).get(target).unwrap()), "nobody");
        }
        assert_eq!(
            origin.requests_for(target).len(),
            2,
            "one with credentials, one for all others"
        );
    }
}

#[test]
fn in_an_outage_stale_responses_are_served_only_if_allowed() {
    let cluster = share_cluster(1);
    let origin = ScriptedOrigin::start(|request, out| {
        if request.earlier_requests > 0 {
            return Ok(AfterReply::Reset);
        }
        let control = match request.target.as_str() {
            "/silent" => "",
            "/short" => "cache-control: max-age=1\r\n",
            "/never" => "cache-control: max-age=0, stale-if-error=600\r\n",
            _ => "cache-control: max-age=1, stale-if-error=600\r\n",
        };
        answer(out, "200 OK", &format!("etag: \"1\"\r\n{control}"), "old")
    });
    let site = cluster.add_site(origin.url());
    for target in ["/silent", "/short", "/never", "/allowed"] {
        assert_eq!(text(&site.edge(0).get(target).unwrap()), "old");
    }
    until("the short ones have become stale", DEADLINE, || {
        let reply = site.edge(0).get("/short").unwrap();
        (reply.head.status == 502).then_some(())
    });
    for (target, status) in [("/silent", 502), ("/short", 502), ("/never", 502), ("/allowed", 200)]
    {
        assert_eq!(site.edge(0).get(target).unwrap().head.status, status, "{target}");
    }
}

#[test]
fn in_an_outage_all_nodes_serve_stale_if_error() {
    const NODES: usize = 3;
    let cluster = share_cluster(NODES);
    let origin = ScriptedOrigin::start(|request, out| {
        if request.earlier_requests == 0 {
            let lines = "etag: \"1\"\r\ncache-control: max-age=1, stale-if-error=600\r\n";
            return answer(out, "200 OK", lines, "old");
        }
        // Slow enough for one node to wait for another's request.
        std::thread::sleep(Duration::from_millis(300));
        if request.target.starts_with("/reset") {
            Ok(AfterReply::Reset)
        } else {
            answer(out, "503 Service Unavailable", "", "busy")
        }
    });
    let site = cluster.add_site(origin.url());
    for failure in ["/reset", "/busy"] {
        // The second node gets a copy only within the object's lifetime of one second. If that ends
        // first, the test needs another object.
        let mut number = 0;
        let target = &until("two nodes have a copy", DEADLINE, || {
            number += 1;
            let target = format!("{failure}/{number}");
            let gets_it = |node: usize| text(&site.edge(node).get(&target).unwrap()) == "old";
            (gets_it(0) && gets_it(1)).then_some(target)
        });
        until("it is stale", DEADLINE, || {
            let status = site.edge(0).get(target).unwrap().head.header("cache-status").to_owned();
            status.contains("hit; ttl=-").then_some(())
        });
        // The third node may or may not have a copy. Its request must not affect the others.
        let third = site.edge(2).get(target).unwrap();
        assert!(third.head.status >= 502 || text(&third) == "old", "{target}");
        for round in 0..4 {
            for reply in run_concurrently(&site, 2, 6, |_, client| client.get(target).unwrap()) {
                assert_eq!((reply.head.status, text(&reply)), (200, "old"), "{target}, {round}");
            }
        }
    }
}

#[test]
fn a_new_origin_response_invalidates_the_stored_one() {
    let cluster = share_cluster(1);
    let origin = ScriptedOrigin::start(|request, out| {
        if request.earlier_requests == 0 {
            let lines = "cache-control: max-age=1, stale-while-revalidate=600\r\netag: \"1\"\r\n";
            return answer(out, "200 OK", lines, "old");
        }
        match request.target.as_str() {
            "/deleted" => answer(out, "404 Not Found", "", "gone"),
            "/closed" => answer(out, "403 Forbidden", "", "closed"),
            "/login" => answer(out, "302 Found", "location: /login\r\n", ""),
            "/no-store" => answer(out, "200 OK", "cache-control: no-store\r\n", "new"),
            "/private" if header(request, "if-none-match").is_none() => {
                answer(out, "200 OK", "etag: \"1\"\r\ncache-control: private\r\n", "old")
            }
            "/private" => {
                answer(out, "304 Not Modified", "etag: \"1\"\r\ncache-control: private\r\n", "")
            }
            _ => answer(out, "500 Internal Server Error", "", "broken"),
        }
    });
    let site = cluster.add_site(origin.url());
    let ended = ["/deleted", "/closed", "/login", "/no-store"];
    for target in ended.iter().chain(&["/private", "/broken"]) {
        assert_eq!(text(&site.edge(0).get(target).unwrap()), "old");
    }
    for target in ended {
        until(&format!("{target} is not served any more"), DEADLINE, || {
            (text(&site.edge(0).get(target).unwrap()) != "old").then_some(())
        });
    }
    // The origin still serves the page, but as private from now on.
    until("the page is private", DEADLINE, || {
        let status = site.edge(0).get("/private").unwrap().head.header("cache-status").to_owned();
        status.contains("detail=pass").then_some(())
    });
    // A server error does not invalidate the stored copy.
    until("the origin gets another request", DEADLINE, || {
        assert_eq!(text(&site.edge(0).get("/broken").unwrap()), "old");
        (origin.requests_for("/broken").len() > 1).then_some(())
    });
    assert_eq!(text(&site.edge(0).get("/broken").unwrap()), "old");
}

#[test]
fn passed_requests_keep_their_ranges_and_conditions() {
    let cluster = share_cluster(1);
    let origin = ScriptedOrigin::start(|request, out| {
        let lines = match request.target.as_str() {
            "/private" => "etag: \"2\"\r\ncache-control: private\r\n",
            "/no-store" => "etag: \"2\"\r\ncache-control: no-store\r\n",
            _ => "etag: \"2\"\r\nset-cookie: a=1\r\n",
        };
        if header(request, "if-match").is_some_and(|known| known != "\"2\"") {
            return answer(out, "412 Precondition Failed", lines, "");
        }
        if header(request, "if-none-match") == Some("\"2\"") {
            return answer(out, "304 Not Modified", lines, "");
        }
        match request.range {
            Some((first, last)) => {
                let lines = format!("{lines}content-range: bytes {first}-{last}/10\r\n");
                answer(out, "206 Partial Content", &lines, &"0123456789"[first..=last])
            }
            None => answer(out, "200 OK", lines, "0123456789"),
        }
    });
    let site = cluster.add_site(origin.url());
    for target in ["/private", "/no-store", "/cookie"] {
        // Once before the node knows that the target is uncacheable, and once after.
        for _ in 0..2 {
            let before = origin.requests_for(target).len();
            let get = |name, value| site.edge(0).request("GET", target, &[(name, value)]).unwrap();
            let part = get("Range", "bytes=2-4");
            assert_eq!((part.head.status, text(&part)), (206, "234"), "{target}");
            assert_eq!(get("If-None-Match", "\"2\"").head.status, 304, "{target}");
            assert_eq!(get("If-Match", "\"1\"").head.status, 412, "{target}");
            assert_eq!(origin.requests_for(target).len(), before + 3, "{target}: one request each");
        }
    }
}

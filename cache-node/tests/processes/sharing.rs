//! Who gets whose response: a response answers others only while it is fresh. Everything else is fetched
//! or validated for each client, with that client's own headers, and nobody waits for anybody.

use std::io::Write;
use std::net::TcpStream;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use crate::common::{Asked, Client, Reply, Scripted, Site, Then, share_cluster, until};

/// For requests to meet at the origin, and for what happens in the background.
const PATIENCE: Duration = Duration::from_secs(20);

fn answer(out: &mut TcpStream, status: &str, lines: &str, body: &str) -> std::io::Result<Then> {
    let length = match status.starts_with("304") {
        true => String::new(),
        false => format!("content-length: {}\r\n", body.len()),
    };
    out.write_all(format!("HTTP/1.1 {status}\r\n{length}{lines}\r\n{body}").as_bytes())?;
    Ok(Then::Keep)
}

/// The value of a header that the origin got, in lower case.
fn header<'a>(asked: &'a Asked, name: &str) -> Option<&'a str> {
    let lines = asked.head.lines().skip(1);
    lines.filter_map(|line| line.split_once(": ")).find(|line| line.0 == name).map(|line| line.1)
}

fn text(reply: &Reply) -> &str {
    std::str::from_utf8(&reply.body).unwrap()
}

/// What `count` clients get that ask the nodes in turn, all at once.
fn at_once(
    site: &Site,
    (nodes, count): (usize, usize),
    ask: impl Fn(usize, &mut Client) -> Reply + Sync,
) -> Vec<Reply> {
    std::thread::scope(|scope| {
        let ask = &ask;
        let asked = (0..count).map(|number| {
            let mut client = site.edge(number % nodes);
            scope.spawn(move || ask(number, &mut client))
        });
        let asked: Vec<_> = asked.collect();
        asked.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// Lets requests go on once so many have come; they fail when the others do not come.
#[derive(Default)]
struct Meeting(Mutex<usize>, Condvar);

impl Meeting {
    fn wait(&self, count: usize) -> bool {
        let mut came = self.0.lock().unwrap();
        *came += 1;
        self.1.notify_all();
        let waited = self.1.wait_timeout_while(came, PATIENCE, |came| *came < count);
        !waited.unwrap().1.timed_out()
    }
}

/// An application with sessions: every user has a page of his own, with an `ETag` and without
/// `Cache-Control`, as common frameworks answer.
fn account(asked: &Asked, out: &mut TcpStream) -> std::io::Result<Then> {
    std::thread::sleep(Duration::from_millis(50));
    let user = header(asked, "cookie").or(header(asked, "authorization")).unwrap_or("nobody");
    let page = format!("account of {user}");
    let tag = format!("\"{}\"", user.replace(['=', ' '], "-"));
    let control = match asked.target.rsplit('/').next() {
        Some("silent") | None => String::new(),
        Some(control) => format!("cache-control: {}\r\n", control.replace('+', ", ")),
    };
    let lines = format!("etag: {tag}\r\n{control}");
    match header(asked, "if-none-match").is_some_and(|known| known.contains(&tag)) {
        true => answer(out, "304 Not Modified", &lines, ""),
        false => answer(out, "200 OK", &lines, &page),
    }
}

#[test]
fn forty_users_at_once_get_their_own_pages() {
    let cluster = share_cluster(2);
    let origin = Scripted::start(account);
    let site = cluster.add_site(origin.url());
    for control in
        ["silent", "no-cache", "max-age=0", "no-cache+must-revalidate+max-age=0", "public+no-cache"]
    {
        for name in ["Cookie", "Authorization"] {
            let target = format!("/{name}/{control}");
            // The first round meets nothing, the second what the first one left.
            for round in 0..2 {
                let replies = at_once(&site, (2, 40), |user, client| {
                    let headers = [(name, format!("user={user}"))];
                    let headers = headers.each_ref().map(|(name, value)| (*name, value.as_str()));
                    client.request("GET", &target, &headers).unwrap()
                });
                for (user, reply) in replies.iter().enumerate() {
                    let expected = format!("account of user={user}");
                    assert_eq!(text(reply), expected, "{target}, round {round}");
                }
            }
            // A browser that comes back is told that its page still stands.
            let headers = [(name, "user=7"), ("If-None-Match", "\"user-7\"")];
            let reply = site.edge(0).request("GET", &target, &headers).unwrap();
            assert_eq!(reply.head.status, 304, "{target}");
        }
    }
}

#[test]
fn a_copy_is_validated_for_each_client_alone() {
    let cluster = share_cluster(1);
    let origin = Scripted::start(account);
    let site = cluster.add_site(origin.url());
    let target = "/page/no-cache";
    assert_eq!(text(&site.edge(0).get(target).unwrap()), "account of nobody");
    // The same copy, confirmed without its bytes.
    let reply = site.edge(0).get(target).unwrap();
    assert_eq!(text(&reply), "account of nobody");
    assert!(reply.head.header("cache-status").contains("fwd-status=304"), "{:?}", reply.head);
    for user in ["a=1", "a=2"] {
        let reply = site.edge(0).request("GET", target, &[("Cookie", user)]).unwrap();
        assert_eq!(text(&reply), format!("account of {user}"));
    }
    let asked = origin.asked_for(target);
    assert!(asked[1..].iter().all(|asked| header(asked, "if-none-match") == Some("\"nobody\"")));
}

#[test]
fn nobody_waits_for_what_cannot_be_shared() {
    const CLIENTS: usize = 6;
    let cluster = share_cluster(2);
    let meetings: Arc<Mutex<std::collections::HashMap<String, Arc<Meeting>>>> = Arc::default();
    let origin = Scripted::start(move |asked, out| {
        // The first one may be alone; all others have to be here at the same time. After an error they
        // may wait again, since the next response may be for all of them.
        if asked.before > 0 && !matches!(asked.target.as_str(), "/missing" | "/broken") {
            let meeting = meetings.lock().unwrap().entry(asked.target.clone()).or_default().clone();
            if !meeting.wait(CLIENTS - 1) {
                return Ok(Then::Reset);
            }
        }
        match asked.target.as_str() {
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
        let replies = at_once(&site, (2, CLIENTS), |_, client| client.get(target).unwrap());
        let statuses: Vec<_> = replies.iter().map(|reply| reply.head.status).collect();
        assert_eq!(statuses, [status; CLIENTS], "{target}");
        assert_eq!(origin.asked_for(target).len(), CLIENTS, "{target}");
    }
}

#[test]
fn credentials_of_one_client_cost_the_others_nothing() {
    let cluster = share_cluster(2);
    let origin = Scripted::start(|asked, out| {
        let user = header(asked, "authorization").unwrap_or("nobody").to_owned();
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
        assert_eq!(origin.asked_for(target).len(), 2, "one with credentials, one for all others");
    }
}

#[test]
fn an_outage_shows_nothing_that_was_not_allowed_to_be_stale() {
    let cluster = share_cluster(1);
    let origin = Scripted::start(|asked, out| {
        if asked.before > 0 {
            return Ok(Then::Reset);
        }
        let control = match asked.target.as_str() {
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
    until("the short ones have become stale", PATIENCE, || {
        let reply = site.edge(0).get("/short").unwrap();
        (reply.head.status == 502).then_some(())
    });
    for (target, status) in [("/silent", 502), ("/short", 502), ("/never", 502), ("/allowed", 200)]
    {
        assert_eq!(site.edge(0).get(target).unwrap().head.status, status, "{target}");
    }
}

#[test]
fn in_an_outage_all_nodes_serve_what_may_be_stale() {
    const NODES: usize = 3;
    let cluster = share_cluster(NODES);
    let origin = Scripted::start(|asked, out| {
        if asked.before == 0 {
            let lines = "etag: \"1\"\r\ncache-control: max-age=1, stale-if-error=600\r\n";
            return answer(out, "200 OK", lines, "old");
        }
        // Slow enough for one node to wait for another's request.
        std::thread::sleep(Duration::from_millis(300));
        match asked.target.as_str() {
            "/reset" => Ok(Then::Reset),
            _ => answer(out, "503 Service Unavailable", "", "busy"),
        }
    });
    let site = cluster.add_site(origin.url());
    for target in ["/reset", "/busy"] {
        for node in 0..2 {
            assert_eq!(text(&site.edge(node).get(target).unwrap()), "old", "{target}");
        }
        until("it is stale", PATIENCE, || {
            let status = site.edge(0).get(target).unwrap().head.header("cache-status").to_owned();
            status.contains("hit; ttl=-").then_some(())
        });
        // Whether it has a copy or not, it disturbs nobody.
        let third = site.edge(2).get(target).unwrap();
        assert!(third.head.status >= 502 || text(&third) == "old", "{target}");
        for round in 0..4 {
            for reply in at_once(&site, (2, 6), |_, client| client.get(target).unwrap()) {
                assert_eq!((reply.head.status, text(&reply)), (200, "old"), "{target}, {round}");
            }
        }
    }
}

#[test]
fn what_the_origin_answers_now_ends_what_it_answered_before() {
    let cluster = share_cluster(1);
    let origin = Scripted::start(|asked, out| {
        if asked.before == 0 {
            let lines = "cache-control: max-age=1, stale-while-revalidate=600\r\netag: \"1\"\r\n";
            return answer(out, "200 OK", lines, "old");
        }
        match asked.target.as_str() {
            "/deleted" => answer(out, "404 Not Found", "", "gone"),
            "/closed" => answer(out, "403 Forbidden", "", "closed"),
            "/login" => answer(out, "302 Found", "location: /login\r\n", ""),
            "/no-store" => answer(out, "200 OK", "cache-control: no-store\r\n", "new"),
            "/private" if header(asked, "if-none-match").is_none() => {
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
        until(&format!("{target} is not served any more"), PATIENCE, || {
            (text(&site.edge(0).get(target).unwrap()) != "old").then_some(())
        });
    }
    // It is still the origin's page, and every client's own from now on.
    until("the page is private", PATIENCE, || {
        let status = site.edge(0).get("/private").unwrap().head.header("cache-status").to_owned();
        status.contains("detail=pass").then_some(())
    });
    // A server error ends nothing.
    until("the origin was asked again", PATIENCE, || {
        assert_eq!(text(&site.edge(0).get("/broken").unwrap()), "old");
        (origin.asked_for("/broken").len() > 1).then_some(())
    });
    assert_eq!(text(&site.edge(0).get("/broken").unwrap()), "old");
}

#[test]
fn what_passes_through_is_asked_for_as_the_client_did() {
    let cluster = share_cluster(1);
    let origin = Scripted::start(|asked, out| {
        let lines = match asked.target.as_str() {
            "/private" => "etag: \"2\"\r\ncache-control: private\r\n",
            "/no-store" => "etag: \"2\"\r\ncache-control: no-store\r\n",
            _ => "etag: \"2\"\r\nset-cookie: a=1\r\n",
        };
        if header(asked, "if-match").is_some_and(|known| known != "\"2\"") {
            return answer(out, "412 Precondition Failed", lines, "");
        }
        if header(asked, "if-none-match") == Some("\"2\"") {
            return answer(out, "304 Not Modified", lines, "");
        }
        match asked.range {
            Some((first, last)) => {
                let lines = format!("{lines}content-range: bytes {first}-{last}/10\r\n");
                answer(out, "206 Partial Content", &lines, &"0123456789"[first..=last])
            }
            None => answer(out, "200 OK", lines, "0123456789"),
        }
    });
    let site = cluster.add_site(origin.url());
    for target in ["/private", "/no-store", "/cookie"] {
        // Before anything is known of it, and after.
        for _ in 0..2 {
            let before = origin.asked_for(target).len();
            let get = |name, value| site.edge(0).request("GET", target, &[(name, value)]).unwrap();
            let part = get("Range", "bytes=2-4");
            assert_eq!((part.head.status, text(&part)), (206, "234"), "{target}");
            assert_eq!(get("If-None-Match", "\"2\"").head.status, 304, "{target}");
            assert_eq!(get("If-Match", "\"1\"").head.status, 412, "{target}");
            assert_eq!(origin.asked_for(target).len(), before + 3, "{target}: one request each");
        }
    }
}

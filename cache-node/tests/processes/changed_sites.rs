//! Tests that no change of a site needs a purge, and what a change costs the origin.

use std::io::Write;
use std::net::TcpStream;

use serde_json::json;

use crate::common::{AfterReply, Client, Cluster, ScriptedOrigin, share_cluster};

/// Starts an origin whose pages all have one validator, and state its name and the request's cookies. Its
/// `304` has no tags.
fn start_origin(name: &'static str) -> ScriptedOrigin {
    ScriptedOrigin::start(move |request, out: &mut TcpStream| {
        let common = "Cache-Control: public, max-age=600\r\nETag: \"1\"";
        if request.target == "/old" {
            write!(
                out,
                "HTTP/1.1 302 Found\r\n{common}\r\nLocation: /new\r\nContent-Length: 0\r\n\r\n"
            )?;
        } else if request.head.contains("if-none-match") {
            write!(out, "HTTP/1.1 304 Not Modified\r\n{common}\r\n\r\n")?;
        } else {
            let cookies = request.head.lines().find_map(|line| line.strip_prefix("cookie: "));
            let body = format!("{name} {}", cookies.unwrap_or("guest"));
            let tags = if request.target == "/tagged" { "xkey: a\r\n" } else { "" };
            write!(
                out,
                "HTTP/1.1 200 OK\r\n{common}\r\n{tags}Content-Length: {}\r\n\r\n{body}",
                body.len()
            )?;
        }
        Ok(AfterReply::Keep)
    })
}

fn read(mut edge: Client, target: &str, headers: &[(&str, &str)]) -> String {
    String::from_utf8(edge.request("GET", target, headers).unwrap().body).unwrap()
}

fn run(cluster: &Cluster, arguments: &[&str]) {
    let done = cluster.control("node-0", arguments);
    assert_eq!(done.code, Some(0), "{}", done.errors);
}

/// Whether each of the origin's requests for a target was conditional.
fn list_validations(origin: &ScriptedOrigin, target: &str) -> Vec<bool> {
    origin.requests_for(target).iter().map(|it| it.head.contains("if-none-match")).collect()
}

#[test]
fn a_new_origin_replaces_stored_responses_unless_the_old_one_stays_listed() {
    let cluster = share_cluster(2);
    for access in ["shared", "origin"] {
        let [first, second, third] = ["first", "second", "third"].map(start_origin);
        let keys = json!({ "host_header": "client", "access": access });
        let site = cluster.add_site_with(first.url(), keys);
        assert_eq!(read(site.edge(0), "/a", &[]), "first guest");
        let listed = format!("more_origins=[{:?}]", first.url());
        run(&cluster, &["site", "set", site.name(), &format!("origin={}", second.url()), &listed]);
        assert_eq!(read(site.edge(0), "/a", &[]), "first guest", "{access}");
        let origin = format!("origin={}", third.url());
        run(&cluster, &["site", "set", site.name(), &origin, "more_origins=[]"]);
        for node in [1, 0] {
            assert_eq!(read(site.edge(node), "/a", &[]), "third guest", "{access}");
        }
    }
}

#[test]
fn a_new_header_with_tags_costs_one_validation_of_the_responses_that_have_it() {
    let cluster = share_cluster(2);
    let origin = start_origin("page");
    let site = cluster.add_site_with(origin.url(), json!({}));
    let read_both = || ["/tagged", "/plain"].map(|target| read(site.edge(0), target, &[]));
    read_both();
    run(&cluster, &["site", "set", site.name(), "tags=[\"xkey\"]"]);
    read_both();
    read_both();
    assert_eq!(list_validations(&origin, "/tagged"), [false, true]);
    run(&cluster, &["purge", "--site", site.name(), "--tag", "a"]);
    read_both();
    assert_eq!(list_validations(&origin, "/tagged"), [false, true, false]);
    assert_eq!(list_validations(&origin, "/plain"), [false]);
}

#[test]
fn a_new_login_cookie_removes_the_pages_of_users_and_keeps_those_of_guests() {
    let cluster = share_cluster(2);
    let origin = start_origin("for");
    let site = cluster.add_site_with(origin.url(), json!({}));
    assert_eq!(read(site.edge(0), "/own", &[("cookie", "id=ann")]), "for id=ann");
    assert_eq!(read(site.edge(0), "/own", &[]), "for id=ann", "the origin calls it public");
    read(site.edge(0), "/common", &[]);
    run(&cluster, &["site", "set", site.name(), "cookies.bypass=[\"id\"]"]);
    for (node, target) in [(1, "/own"), (0, "/own"), (0, "/common")] {
        assert_eq!(read(site.edge(node), target, &[]), "for guest");
    }
    assert_eq!(list_validations(&origin, "/common"), [false]);
}

#[test]
fn a_new_deny_rule_stops_what_was_stored_behind_a_redirect() {
    let cluster = share_cluster(2);
    let origin = start_origin("file");
    let site = cluster.add_site_with(origin.url(), json!({ "follow": ["127.0.0.1"] }));
    assert_eq!(read(site.edge(0), "/old", &[]), "file guest");
    run(&cluster, &["site", "set", site.name(), "path+={prefix=\"/new\", deny=true}"]);
    assert_eq!(site.edge(0).get("/old").unwrap().head.status, 403);
}

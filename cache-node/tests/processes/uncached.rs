//! Tests the answers to "why is this not cached?": `shoal get -v`, the counted reasons, `HEAD`, and
//! the README's first example.

use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::common::{
    AfterReply, Cluster, ClusterSetup, ScriptedOrigin, Site, run, share_cluster, shoal, turn, until,
};

/// Starts an origin whose headers depend on the path. By default it sends only a validator, like a
/// plain web server.
fn start_origin() -> ScriptedOrigin {
    ScriptedOrigin::start(|request, out: &mut TcpStream| {
        let (status, headers) = match request.target.as_str() {
            "/fresh" | "/login" | "/reload" => (200, "Cache-Control: max-age=600"),
            "/no-cache" => (200, "Cache-Control: no-cache\r\nETag: \"1\""),
            "/old" => (200, "Cache-Control: max-age=5\r\nAge: 9"),
            "/no-store" => (200, "CDN-Cache-Control: no-store"),
            "/private" => (200, "Cache-Control: private"),
            "/cookie" => (200, "Cache-Control: max-age=600\r\nSet-Cookie: id=canary"),
            "/vary" => (200, "Cache-Control: max-age=600\r\nVary: *"),
            "/by-cookie" => (200, "Cache-Control: max-age=600\r\nVary: Cookie"),
            target if target.starts_with("/fresh?") => (200, "Cache-Control: max-age=600"),
            "/broken" => (500, "Server: plain"),
            "/malformed" => (1, "Server: plain"),
            "/events" => (200, "Content-Type: text/event-stream"),
            "/part" => (206, "ETag: \"1\"\r\nContent-Range: bytes 0-1/9"),
            "/missing" => (404, "Server: plain"),
            _ => (200, "ETag: \"1\""),
        };
        let body = if request.head.starts_with("head") { "" } else { "ok" };
        write!(out, "HTTP/1.1 {status} Status\r\n{headers}\r\nContent-Length: 2\r\n\r\n{body}")?;
        Ok(AfterReply::Keep)
    })
}

/// Runs `shoal get -v` as behind a load balancer: one node serves, and another is at `--admin`.
fn explain(cluster: &Cluster, site: &Site, path: &str, flags: &[&str]) -> String {
    let url = format!("{}{path}", cluster.edge_url(1));
    let host = format!("Host: {}.test", site.name());
    let mut arguments = vec!["get", "-v", url.as_str(), "-H", host.as_str()];
    arguments.extend_from_slice(flags);
    let done = cluster.control("node-0", &arguments);
    assert_eq!(done.code, Some(0), "{}", done.errors);
    done.errors
}

fn count(cluster: &Cluster, site: &Site, reason: &str) -> f64 {
    let labels = format!("reason=\"{reason}\",site=\"{}\"", site.name());
    cluster.metric("node-1", &format!("shoal_uncached_responses_total{{{labels}}}"))
}

#[test]
fn each_uncached_response_is_counted_and_has_a_cause_and_a_remedy() {
    const PLAIN: &str = "Accept: */*";
    let cluster = share_cluster(2);
    let origin = start_origin();
    // The headers that clients see differ from those that determine cacheability.
    let keys = json!({
        "response_headers": { "set": { "cache-control": "max-age=1" } },
        "client_directives": "all", "cookies": { "bypass": ["login"] },
        "path": [{ "prefix": "/api/", "bypass": true }],
    });
    let site = cluster.add_site_with(origin.url(), keys);
    for (path, header, reason, cause, remedy) in [
        ("/plain", PLAIN, "no_lifetime", "validates every request", "Set ttl.default_s"),
        ("/no-cache", PLAIN, "no_cache", "`cache-control: no-cache`", "ttl.forced_s"),
        ("/old", PLAIN, "stale_on_arrival", "`age: 9`", "ttl.forced_s"),
        ("/no-store", PLAIN, "no_store", "`cdn-cache-control: no-store`", "ttl.forced_s"),
        ("/private", PLAIN, "private", "`cache-control: private`", "ttl.forced_s"),
        ("/cookie", PLAIN, "set_cookie", "`set-cookie`", "\"strip\""),
        ("/vary", PLAIN, "vary", "`vary: *`", "in Vary"),
        ("/missing", PLAIN, "status", "status is 404", "ttl.negative_s"),
        ("/login", "Authorization: canary", "credentials", "(authorization)", "access = "),
        ("/reload", "Cache-Control: no-cache", "client_directive", "no-cache", "\"safe\""),
        ("/a", "Cookie: login=canary", "bypass_cookie", "a cookie of", "cookies.bypass"),
        ("/api/a", PLAIN, "bypass", "path rule for /api/", "Remove bypass"),
        ("/API/a", PLAIN, "spelling", "different path rules", "plain spelling"),
    ] {
        let text = explain(&cluster, &site, path, &["-H", header]);
        assert!([reason, cause, remedy].iter().all(|it| text.contains(*it)), "{path}: {text}");
        assert!(!text.contains("canary"), "{text}");
        assert_eq!(count(&cluster, &site, reason), 1.0, "{path}");
        assert_eq!(origin.requests_for(path).len(), 1, "{path}");
    }
    let ordinary = site.edge(1).get("/plain").unwrap();
    assert_eq!(ordinary.head.header("shoal-explanation"), "");
    assert_eq!(count(&cluster, &site, "no_lifetime"), 2.0);

    let url = format!("{}/api/a", cluster.edge_url(1));
    let host = format!("Host: {}.test", site.name());
    let admin = cluster.admin_url("node-0");
    let guest = run(&mut shoal(&["get", "-v", "--json", "--admin", admin, "-H", &host, &url]));
    let report: Value = serde_json::from_str(&guest.output).unwrap();
    assert!(report["explained"].is_null() && !guest.output.contains("path rule"), "{report}");
}

#[test]
fn a_cacheable_url_is_reported_as_such_also_for_head() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let keys = json!({ "key": { "ignore": ["utm"], "headers": ["x-tenant"] } });
    let site = cluster.add_site_with(origin.url(), keys);
    for (path, detail) in [("/fresh", "detail=\"cacheable by GET\""), ("/private", "detail=pass")] {
        let head = site.edge(1).request("HEAD", path, &[]).unwrap().head;
        assert!(head.header("cache-status").ends_with(detail), "{head:?}");
    }
    let text = explain(&cluster, &site, "/fresh", &["-I"]);
    assert!(text.contains("A GET would store it for all clients"), "{text}");
    let text = explain(&cluster, &site, "/fresh?utm=1", &[]);
    assert!(text.contains("The next request stores it"), "{text}");
    let text = explain(&cluster, &site, "/fresh?utm=1", &[]);
    assert!(
        text.contains("Stored for all clients, with a lifetime of 600 s from max-age"),
        "{text}"
    );
    assert!(text.contains("path and query /fresh, header x-tenant\n"), "{text}");
}

#[test]
fn the_first_example_gives_hits_from_a_plain_web_server() {
    let _turn = turn();
    let readme = std::fs::read_to_string("../README.md").unwrap();
    let line = readme.lines().find(|line| line.contains("shoal up --origin")).unwrap();
    let flags: Vec<_> = line.split_whitespace().skip_while(|word| *word != "--site").collect();
    let folder = tempfile::tempdir().unwrap();
    let origin = start_origin();
    let cluster =
        ClusterSetup::new(folder.path(), origin.url()).members(1, 1).flags(&flags).start();
    until("a hit", Duration::from_secs(20), || {
        let reply = cluster.edge(0).get("/plain").unwrap();
        reply.head.header("cache-status").contains("; hit").then_some(())
    });
    let url = format!("{}/plain", cluster.edge_url(0));
    let text = cluster.control("node-0", &["get", "-v", &url]).errors;
    assert!(text.contains("Stored for all clients") && text.contains("ttl.default_s"), "{text}");
}

#[test]
fn the_deciding_setting_or_failure_is_named() {
    const PLAIN: &str = "Accept: */*";
    let cluster = share_cluster(2);
    let origin = start_origin();
    for (ttl, path, header, expected) in [
        (json!({ "min_s": 60 }), "/no-cache", PLAIN, "60 s from the site's ttl.min_s"),
        (json!({ "min_s": 60 }), "/plain", "Cookie: a=1", "ttl.min_s does not apply"),
        (json!({ "forced_s": 0 }), "/fresh", PLAIN, "0 from the site's ttl.forced_s"),
        (json!({ "default_s": 60 }), "/events", PLAIN, "text/event-stream"),
        (json!({ "default_s": 60 }), "/plain", "Cookie: a=1", "fetch without credentials"),
        (json!({ "max_s": 60 }), "/fresh", PLAIN, "60 s from the site's ttl.max_s"),
        (json!({}), "/part", "Range: bytes=0-1", "The whole object can be stored"),
        (json!({}), "/broken", PLAIN, "Read the origin's log"),
        (json!({}), "/malformed", PLAIN, "cause      origin http://"),
    ] {
        let site = cluster.add_site_with(origin.url(), json!({ "ttl": ttl }));
        let text = explain(&cluster, &site, path, &["-H", header]);
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

#[test]
fn a_stored_response_is_explained_by_the_current_site_and_quorum() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = start_origin();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    let url = format!("{}/plain", cluster.edge_url(0));
    let wait_for = |parts: &[&str]| {
        until(parts[0], Duration::from_secs(60), || {
            let text = cluster.control("node-0", &["get", "-v", &url]).errors;
            parts.iter().all(|part| text.contains(*part)).then_some(())
        });
    };
    for seconds in [3_000, 700] {
        let setting = format!("ttl.default_s={seconds}");
        let set = cluster.control("node-0", &["site", "set", "default", &setting]);
        assert_eq!(set.code, Some(0), "{}", set.errors);
        wait_for(&[&format!("old of {seconds} s"), &format!("lifetime of {seconds} s"), "hit ("]);
    }
    cluster.until_witnesses_are_known();
    cluster.kill("super-0");
    until("pure mode", Duration::from_secs(60), || {
        (cluster.metric("node-0", r#"shoal_mode{mode="pure"}"#) == 1.0).then_some(())
    });
    wait_for(&["hit (", "fresh: "]);
    cluster.kill("node-1");
    wait_for(&["no_quorum", "unconfirmed", "others are unknown"]);
    let series = r#"shoal_uncached_responses_total{reason="no_quorum",site="default"}"#;
    assert!(cluster.metric("node-0", series) >= 1.0);
    let read = cluster.control("node-0", &["site", "get", "--timeout", "1s"]).errors;
    assert!(!read.contains("take effect"), "{read}");
}

#[test]
fn the_failure_of_a_bypassed_request_is_explained() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let site = cluster.add_site_with(origin.url(), json!({ "bypass": true }));
    let text = explain(&cluster, &site, "/malformed", &[]);
    assert!(text.contains("the node generated this response"), "{text}");
}

#[test]
fn a_slow_origin_is_named_as_the_cause_of_a_stale_response() {
    let cluster = share_cluster(2);
    let gate = Arc::new(Mutex::new(()));
    let origin_gate = Arc::clone(&gate);
    let origin = ScriptedOrigin::start(move |_, out: &mut TcpStream| {
        drop(origin_gate.try_lock_for(Duration::from_secs(3)));
        let headers = "Cache-Control: max-age=1, stale-if-error=600\r\nContent-Length: 2";
        write!(out, "HTTP/1.1 200 OK\r\n{headers}\r\n\r\nok")?;
        Ok(AfterReply::Keep)
    });
    let site = cluster.add_site_with(origin.url(), json!({ "ttl": { "stale_after_ms": 100 } }));
    until("the page is stored", Duration::from_secs(60), || {
        site.edge(1).get("/slow").unwrap().head.header("cache-status").find("hit")
    });
    let _closed = gate.lock();
    until("the cause is named", Duration::from_secs(60), || {
        explain(&cluster, &site, "/slow", &[]).find("The origin did not respond in time")
    });
}

#[test]
fn redirects_are_explained_and_caching_a_loop_is_never_advised() {
    const PLAIN: &str = "Accept: */*";
    const SECURE: &str = "X-Forwarded-Proto: https";
    let cluster = share_cluster(2);
    let origin = ScriptedOrigin::start(|request, out: &mut TcpStream| {
        let host = request.head.lines().find_map(|line| line.strip_prefix("host: ")).unwrap();
        let location = match request.target.as_str() {
            "/loop" => format!("https://{host}/loop"),
            "/self" => "/self".to_owned(),
            _ => "/new?token=canary".to_owned(),
        };
        write!(out, "HTTP/1.1 301 Moved\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n")?;
        Ok(AfterReply::Keep)
    });
    let keys = json!({ "host_header": "client", "forwarded": { "trust": ["127.0.0.1"] } });
    let passing = cluster.add_site_with(origin.url(), keys);
    let secure = cluster.add_site_with(origin.url(), json!({ "https": { "redirect": true } }));
    for (site, path, header, expected) in [
        (&passing, "/loop", SECURE, "forwarded.send"),
        (&passing, "/loop", PLAIN, "redirects this URL to HTTPS"),
        (&passing, "/self", PLAIN, "host_header"),
        (&passing, "/old", PLAIN, "to /new?token="),
        (&secure, "/a", PLAIN, "request the https:// URL"),
        (&secure, "/a", SECURE, "no trusted proxy"),
    ] {
        let text = explain(&cluster, site, path, &["-H", header]);
        assert!(text.contains(expected) && !text.contains("canary"), "{expected}: {text}");
        assert_eq!(text.contains("ttl.default_s"), path == "/old", "{text}");
    }
}

#[test]
fn the_names_that_cost_hits_are_explained_and_counted_without_values() {
    const PLAIN: &str = "Accept: */*";
    let cluster = share_cluster(2);
    let origin = start_origin();
    let keys = json!({ "bypass_if": { "query": ["draft"] }, "cookies": { "bypass": ["in_*"] } });
    let site = cluster.add_site_with(origin.url(), keys);
    for (path, header, reason, name, setting) in [
        ("/by-cookie", "Cookie: seen=canary", "variant", "cookie seen", "cookies.drop"),
        ("/fresh?fbclid=canary", PLAIN, "tracking", "parameter fbclid", "key.ignore"),
        ("/fresh?draft=canary", PLAIN, "bypass_if", "parameter draft", "bypass_if"),
        ("/fresh", "Cookie: in_a=canary", "bypass_cookie", "cookie in_*", "cookies.bypass"),
        ("/cookie", PLAIN, "set_cookie", "cookie id", "set_cookie ="),
        ("/login", "Authorization: canary", "credentials", "header authorization", "access ="),
    ] {
        let text = explain(&cluster, &site, path, &["-H", header]);
        assert!(text.contains(name) && text.contains(setting), "{path}: {text}");
        until(name, Duration::from_secs(30), || {
            let status = cluster.status("node-1");
            assert!(!status.to_string().contains("canary"), "{status}");
            let figures =
                status["sites"].as_array()?.iter().find(|it| it["name"] == site.name())?;
            (figures["costly_names"][reason][name] == 1).then_some(())
        });
    }
}

#[test]
fn a_parameter_or_header_bypasses_a_copy_in_memory() {
    let cluster = share_cluster(2);
    let origin = start_origin();
    let keys = json!({
        "key": { "query": "none" },
        "bypass_if": { "query": ["draft"], "headers": ["x-draft"] },
        "path": [{ "extensions": ["css"], "ttl": { "default_s": 600 } }],
    });
    let site = cluster.add_site_with(origin.url(), keys);
    let fetch_status = |target: &str, headers: &[(&str, &str)]| {
        let reply = site.edge(1).request("GET", target, headers).unwrap();
        reply.head.header("cache-status").to_owned()
    };
    until("a hit", Duration::from_secs(30), || fetch_status("/a.CSS", &[]).find("detail=memory"));
    assert!(fetch_status("/a.CSS?draft", &[]).contains("fwd=bypass"));
    assert!(fetch_status("/a.CSS", &[("x-draft", "1")]).contains("fwd=bypass"));
    assert!(fetch_status("/a.CSS?other", &[]).contains("; hit"));
    assert_eq!(origin.requests_for("/a.CSS?draft").len(), 1);
    assert_eq!(count(&cluster, &site, "bypass_if"), 2.0);
}

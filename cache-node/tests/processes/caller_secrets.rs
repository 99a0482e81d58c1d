//! Tests that the login of a prefetch or a pin reaches only its upstream, and that no command shows
//! the tokens in URLs.

use std::io::Write;

use serde_json::json;

use crate::common::{AfterReply, Cluster, ScriptedOrigin, share_cluster};

/// `/map.xml` is a sitemap of `links`, `/moved` redirects to the first of them, and `/missing` does
/// not exist.
fn start_origin(links: &[&str]) -> ScriptedOrigin {
    let entries: Vec<_> = links.iter().map(|it| format!("<url><loc>{it}</loc></url>")).collect();
    let sitemap = format!("<urlset>{}</urlset>", entries.concat());
    let redirect = format!("302 Found\r\nLocation: {}", links.first().unwrap_or(&"/"));
    ScriptedOrigin::start(move |request, out| {
        let (status, body) = match request.target.split(['?', ';']).next() {
            Some("/map.xml") => ("200 OK", sitemap.as_str()),
            Some("/moved") => (redirect.as_str(), ""),
            Some("/missing") => ("404 Not Found", ""),
            _ => ("200 OK", "a page"),
        };
        let length = body.len();
        let body = if request.head.starts_with("head") { "" } else { body };
        write!(out, "HTTP/1.1 {status}\r\nETag: \"1\"\r\nContent-Length: {length}\r\n\r\n{body}")?;
        Ok(AfterReply::Keep)
    })
}

/// Runs a command through a super-node, and returns whether it succeeded and all that it printed.
fn run_command(cluster: &Cluster, arguments: &[&str]) -> (bool, String) {
    let done = cluster.control("super-0", arguments);
    (done.code == Some(0), done.output + &done.errors)
}

/// Whether a request for `target` had a login; `None` if there was no request.
fn had_login(origin: &ScriptedOrigin, target: &str) -> Option<bool> {
    origin.requests_for(target).iter().map(|it| it.head.contains("\nauthorization:")).max()
}

#[test]
fn a_login_reaches_only_the_upstream_that_the_caller_named() {
    let cluster = share_cluster(1);
    let mut login = tempfile::NamedTempFile::new().unwrap();
    write!(login, "user:password").unwrap();
    let with_login = |arguments: &[&str]| {
        let flags = ["--login-file", login.path().to_str().unwrap()];
        run_command(&cluster, &[arguments, &flags].concat())
    };
    for command in ["prefetch", "pin"] {
        let origin = start_origin(&["/a", "/shop/b", "/blog/c"]);
        let shop = start_origin(&[]);
        let path = json!([
            { "prefix": "/shop/", "origin": shop.url() },
            { "prefix": "/blog/", "origin_host": "blog.test" },
        ]);
        let site = cluster.add_site_with(origin.url(), json!({ "access": "origin", "path": path }));
        let url = |path: &str| format!("http://{}.test{path}", site.name());
        let (is_done, text) = with_login(&[command, &format!("sitemap:{}", url("/map.xml"))]);
        assert!(is_done, "{text}");
        assert_eq!(had_login(&origin, "/a"), Some(true), "{command}");
        assert_eq!(had_login(&shop, "/shop/b"), Some(false), "{command}");
        assert_eq!(had_login(&origin, "/blog/c"), Some(false), "{command}");
        let (is_done, text) = with_login(&["prefetch", &url("/a"), &url("/blog/c")]);
        assert!(!is_done && text.contains("one call per upstream"), "{text}");
    }
}

#[test]
fn a_login_does_not_follow_a_redirect_to_the_route_of_a_link_host() {
    let cluster = share_cluster(1);
    let mut login = tempfile::NamedTempFile::new().unwrap();
    write!(login, "user:password").unwrap();
    let files = start_origin(&[]);
    let host = files.url().trim_start_matches("http://");
    let origin = start_origin(&[&format!("/.shoal/http/{}/file", host.replace(':', "~"))]);
    let keys = json!({ "access": "origin", "links": [host], "follow": ["127.0.0.1"] });
    let url = format!("http://{}.test/moved", cluster.add_site_with(origin.url(), keys).name());
    let (_, text) =
        run_command(&cluster, &["prefetch", &url, "--login-file", login.path().to_str().unwrap()]);
    assert_eq!(had_login(&files, "/file"), Some(false), "{text}");
}

#[test]
fn pins_and_prefetches_show_no_tokens() {
    let cluster = share_cluster(1);
    let origin = start_origin(&["/a?token=hush"]);
    let keys = json!({ "access": "origin", "rights": { "credential_parameters": ["md5"] } });
    let site = cluster.add_site_with(origin.url(), keys);
    let url = |path: &str| format!("http://{}.test{path}", site.name());
    let run = |succeeds: bool, arguments: &[&str]| {
        let (is_done, text) = run_command(&cluster, arguments);
        assert!(is_done == succeeds && !text.contains("hush"), "{arguments:?}: {text}");
        text
    };
    let [first, second] = ["/a?v=1&md5=hush1", "/a?v=1&md5=hush2"].map(url);
    let listed = url("/a?v=1&md5=*");
    run(true, &["pin", &first]);
    run(true, &["pin", &second, "--json"]);
    run(false, &["pin", &url("/missing;jsessionid=hush?private_token=hush")]);
    run(false, &["pin", &format!("hls:{first}")]);
    run(false, &["pin", &url("/a b?md5=hush")]);
    assert!(run(true, &["pins"]).contains(&listed));
    run(true, &["pins", "--json"]);
    run(false, &["prefetch", &url("/missing?md5=hush"), "--json"]);
    run(false, &["prefetch", &url("/a b?md5=hush")]);
    run(false, &["prefetch", &format!("sitemap:{}", url("/missing?md5=hush"))]);
    run(true, &["prefetch", &format!("sitemap:{}", url("/map.xml?md5=hush")), "--dry-run"]);

    assert!(run(false, &["unpin", &listed]).contains("several pins"));
    run(true, &["unpin", &first]);
    assert!(run(false, &["unpin", &first]).contains("there is no pin"));
    run(true, &["unpin", &listed]);
    assert!(!run(true, &["pins"]).contains(&listed));
}

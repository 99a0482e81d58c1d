//! Tests of link rewriting in documents and headers, and of the routing of rewritten links.

use proptest::prelude::*;

use super::*;
use crate::config::hosts::LinkHosts;
use crate::site::Sites;

fn site(links: &str) -> Arc<Site> {
    let text = format!(
        "name = \"a\"\nhosts = [\"*\"]\norigin = \"http://index.test:81\"\nlinks = [{links}]"
    );
    Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
}

const HOSTS: &str = "\"files.test\", \"*.cdn.test\", \"127.0.0.1:8081\", \"port.test:443\"";
const CLIENT: ClientEndpoint<'_> =
    ClientEndpoint { address: None, secure: false, authority: "cache.test:8080" };

/// Rewrites a document that arrives in pieces of `piece` bytes.
fn rewritten(links: &str, document: &str, piece: usize) -> String {
    let mut rewriter = LinkRewriter::new(site(links), CLIENT);
    let mut written = Vec::new();
    for piece in document.as_bytes().chunks(piece) {
        written.extend(rewriter.push(piece));
        assert!(rewriter.held.len() <= START_BYTES_MAX);
    }
    written.extend(rewriter.finish());
    String::from_utf8(written).unwrap()
}

#[test]
fn links_to_listed_hosts_are_rewritten_and_routed() {
    for (link, new_link, origin, target) in [
        (
            "https://files.test/p/a-1.whl#sha256=ab",
            "/.shoal/https/files.test/p/a-1.whl#sha256=ab",
            "https://files.test",
            "/p/a-1.whl",
        ),
        ("http://files.test/a", "/.shoal/http/files.test/a", "http://files.test", "/a"),
        (
            "https://FILES.test:443/a?b=c",
            "/.shoal/https/files.test/a?b=c",
            "https://files.test",
            "/a?b=c",
        ),
        ("https://files.test", "/.shoal/https/files.test", "https://files.test", "/"),
        ("https://files.test?q", "/.shoal/https/files.test?q", "https://files.test", "/?q"),
        ("//a.cdn.test/x", "/.shoal/http/a.cdn.test/x", "http://a.cdn.test", "/x"),
        ("http://127.0.0.1:8081/x", "/.shoal/http/127.0.0.1~8081/x", "http://127.0.0.1:8081", "/x"),
        ("https://port.test/x", "/.shoal/https/port.test/x", "https://port.test", "/x"),
    ] {
        let document = format!("<a href=\"{link}\">x</a>");
        let expected = format!("<a href=\"http://cache.test:8080{new_link}\">x</a>");
        assert_eq!(rewritten(HOSTS, &document, 1_000), expected);
        let site = site(HOSTS);
        let requested = new_link.split('#').next().unwrap();
        for spelling in [requested.to_owned(), requested.replace(".shoal", "%2Eshoal")] {
            let (found, rest) = route(&site, &spelling).unwrap();
            assert_eq!((&*found.to_string(), &*rest), (origin, target), "{spelling}");
        }
    }
}

#[test]
fn links_to_the_sites_origin_are_rewritten() {
    let json = r#"{"tarball":"http://index.test:81/a/-/a-1.tgz","more":'//index.test:81/b'}"#;
    let expected = json.replace("http://index.test:81", "http://cache.test:8080");
    let led = expected.replace("'//index.test:81", "'http://cache.test:8080");
    assert_eq!(rewritten(HOSTS, json, 1_000), led);
}

#[test]
fn slashes_may_be_escaped() {
    let json = r#"{"a":"https:\/\/files.test\/p\/a?b#c","b":"http:\/\/index.test:81","c":"\/\/a.cdn.test\/"}"#;
    let expected = r#"{"a":"http:\/\/cache.test:8080\/.shoal\/https\/files.test\/p\/a?b#c","b":"http:\/\/cache.test:8080","c":"http:\/\/cache.test:8080\/.shoal\/http\/a.cdn.test\/"}"#;
    for piece in [1, 7, 1_000] {
        assert_eq!(rewritten(HOSTS, json, piece), expected);
    }
}

#[test]
fn text_other_than_listed_links_is_unchanged() {
    for text in [
        r#""https://other.test/a""#,
        r#""https://files.test:8443/a""#,
        r#""https://files.test.evil/a""#,
        r#""https://u@files.test/a""#,
        r#""http://port.test/a""#,
        r#""ftp://files.test/a""#,
        r#""/a?to=https://files.test/a""#,
        "see https://files.test/a",
        r#""//": "a comment""#,
        r#""https:\/\/other.test\/a""#,
        r#""https:\/\/u@files.test\/a""#,
        r#""https:\/files.test\/a""#,
        r#""\/\/"#,
        "\"https://",
        "\"",
        "",
    ] {
        assert_eq!(rewritten(HOSTS, text, 1_000), text);
    }
}

proptest! {
    #[test]
    fn output_does_not_depend_on_piece_boundaries(
        parts in prop::collection::vec(0..8_usize, 0..60),
        piece in 1..400_usize,
    ) {
        let texts = [
            "\"https://files.test/a\"", "'http://index.test:81", "\"https://other.test/", "\"", "//",
            "https:", r"\/\/files.test\/", "words between links that are long enough to fill a piece, more or less ",
        ];
        let document: String = parts.into_iter().map(|part| texts[part]).collect();
        let whole = rewritten(HOSTS, &document, document.len().max(1));
        prop_assert_eq!(rewritten(HOSTS, &document, piece), whole);
    }
}

#[test]
fn only_listed_hosts_are_requested() {
    let site = site(HOSTS);
    for target in [
        "/",
        "/a/.shoal/https/files.test/a",
        "/.shoal/https/other.test/a",
        "/.shoal/https/files.test~8443/a",
        "/.shoal/http/127.0.0.1/a",
        "/.shoal/http/127.0.0.1~8082/a",
        "/.shoal/http/169.254.169.254/a",
        "/.shoal/ftp/files.test/a",
        "/.shoal/https/files.test@other.test/a",
        "/.shoal/https",
        "/.shoal/https/",
        "/?/.shoal/https/files.test/a",
    ] {
        assert_eq!(route(&site, target), None, "{target}");
    }
    assert_eq!(route(&self::site(""), "/.shoal/https/files.test/a"), None);
}

#[test]
fn invalid_hosts_are_refused() {
    for wrong in ["*", "http://files.test", "files.test:", "files.test:0", "a.test:b", "[::1]:80"] {
        let refused = LinkHosts::read(&[wrong.to_owned()]).unwrap_err();
        assert!(refused.1.contains("HOST:PORT"), "{wrong}: {refused:?}");
    }
}

fn headers(lines: &[(&'static str, &'static str)]) -> HeaderMap {
    let line = |(name, value): &(&'static str, &'static str)| {
        (HeaderName::from_static(name), HeaderValue::from_static(value))
    };
    lines.iter().map(line).collect()
}

#[test]
fn documents_are_recognised_by_content_type() {
    let is = |links: &str, status: u16, lines: &[(&'static str, &'static str)]| {
        let headers = headers(lines);
        is_document(&site(links), status, &headers)
    };
    for kind in [
        "text/html",
        "Text/HTML; charset=utf-8",
        "application/json",
        "application/vnd.pypi.simple.v1+json",
        "application/vnd.pypi.simple.v1+html",
        "application/vnd.npm.install-v1+json",
        "application/vnd.git-lfs+json",
    ] {
        assert!(is(HOSTS, 200, &[("content-type", kind)]), "{kind}");
        assert!(is(HOSTS, 200, &[("content-type", kind), ("content-encoding", "identity")]));
        assert!(!is(HOSTS, 200, &[("content-type", kind), ("content-encoding", "gzip")]));
        assert!(!is(HOSTS, 206, &[("content-type", kind)]));
        assert!(!is(HOSTS, 404, &[("content-type", kind)]));
        assert!(!is("", 200, &[("content-type", kind)]));
    }
    for kind in ["application/octet-stream", "text/plain", "image/svg+xml", "text/x+json", ""] {
        assert!(!is(HOSTS, 200, &[("content-type", kind)]), "{kind}");
    }
    assert!(!is(HOSTS, 200, &[]));
}

#[test]
fn document_etag_depends_on_link_hosts_and_client_endpoint() {
    let adapted = |links: &str, front: ClientEndpoint<'_>, tag: &'static str| {
        let mut headers = headers(&[
            ("etag", tag),
            ("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT"),
            ("accept-ranges", "bytes"),
            ("content-digest", "sha-256=:x:"),
            ("vary", "accept"),
        ]);
        adapt_headers(&site(links), front, &mut headers);
        for gone in ["last-modified", "accept-ranges", "content-digest"] {
            assert!(!headers.contains_key(gone), "{gone}");
        }
        assert_eq!(headers["vary"], "accept");
        headers[ETAG].to_str().unwrap().to_owned()
    };
    let own = adapted(HOSTS, CLIENT, "\"ab\"");
    assert!(own.starts_with("W/\"ab-") && own.ends_with('"'), "{own}");
    assert_eq!(adapted(HOSTS, CLIENT, "W/\"ab\""), own);
    let others = [
        adapted("\"files.test\"", CLIENT, "\"ab\""),
        adapted(HOSTS, ClientEndpoint { secure: true, ..CLIENT }, "\"ab\""),
        adapted(HOSTS, ClientEndpoint { authority: "other.test", ..CLIENT }, "\"ab\""),
        adapted(HOSTS, CLIENT, "\"cd\""),
    ];
    assert!(!others.contains(&own), "{others:?}");
    let mut malformed = headers(&[("etag", "ab")]);
    adapt_headers(&site(HOSTS), CLIENT, &mut malformed);
    assert!(malformed.is_empty());
}

#[test]
fn a_path_in_location_belongs_to_the_host_that_sent_it() {
    let (origin, _) = route(&site(HOSTS), "/.shoal/https/files.test/a").unwrap();
    for (sent, whole) in [
        ("/b?c", "https://files.test/b?c"),
        ("b", "b"),
        ("//cdn.test/b", "https://cdn.test/b"),
        ("https://cdn.test/b", "https://cdn.test/b"),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert(LOCATION, HeaderValue::from_static(sent));
        make_location_absolute(&origin, &mut headers);
        assert_eq!(headers[LOCATION], whole);
    }
}

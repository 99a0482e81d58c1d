//! Tests which headers are forwarded and stored.

use super::*;

#[test]
fn every_special_header_has_exactly_its_properties() {
    for (name, properties) in SPECIAL {
        let name = HeaderName::from_static(name);
        let found = (0..8).map(|bit| 1 << bit).filter(|it| has_property(&name, *it));
        assert_eq!(found.sum::<u8>(), properties, "{name}");
    }
}

fn headers(lines: &[(&'static str, &str)]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in lines {
        headers.append(*name, HeaderValue::from_str(value).unwrap());
    }
    headers
}

fn names(headers: &HeaderMap) -> Vec<&str> {
    let mut names: Vec<_> = headers.keys().map(HeaderName::as_str).collect();
    names.sort_unstable();
    names
}

#[test]
fn headers_named_in_connection_are_removed_except_protected_ones() {
    let mut found = headers(&[
        ("connection", "a, B ,close,,not a name"),
        ("connection", "cache-control, set-cookie, vary"),
        ("a", "1"),
        ("b", "2"),
        ("c", "3"),
        ("cache-control", "no-store"),
        ("set-cookie", "x=y"),
        ("vary", "*"),
    ]);
    keep_end_to_end(&mut found);
    assert_eq!(names(&found), ["c", "cache-control", "set-cookie", "vary"]);
}

#[test]
fn hop_by_hop_headers_are_removed() {
    let mut found = HeaderMap::new();
    for name in names_with(HOP) {
        found.insert(name, HeaderValue::from_static("x"));
    }
    found.insert("content-length", HeaderValue::from_static("5"));
    found.insert("etag", HeaderValue::from_static("\"1\""));
    assert_eq!(names(&pass_headers(&found)), ["etag"]);
    let stored = to_stored(&found);
    assert_eq!(names(&from_stored(&stored)), ["etag"]);
    keep_end_to_end(&mut found);
    assert_eq!(names(&found), ["etag"]);
}

#[test]
fn requests_keep_unknown_headers_cookies_and_credentials() {
    let client = headers(&[
        ("host", "h"),
        ("cookie", "a=1"),
        ("cookie", "b=2"),
        ("authorization", "Basic x"),
        ("x-free", "a, b; c=\"d\" (e)"),
        ("accept", "a/b"),
        ("accept", "c/d"),
        ("expect", "100-continue"),
        ("x-forwarded-for", "10.1.1.1"),
        ("x-forwarded-host", "evil.test"),
        ("range", "bytes=0-1"),
        ("if-none-match", "\"1\""),
    ]);
    let passed = pass_headers(&client);
    assert_eq!(passed["cookie"], "a=1; b=2");
    assert_eq!(passed["accept"], "a/b, c/d");
    assert_eq!(passed["x-free"], "a, b; c=\"d\" (e)");
    assert_eq!(
        names(&passed),
        [
            "accept",
            "authorization",
            "cookie",
            "if-none-match",
            "range",
            "x-forwarded-host",
            "x-free"
        ]
    );
    let filled = fill_headers(&client);
    assert_eq!(names(&filled), ["accept", "authorization", "cookie", "x-free"]);
}

#[test]
fn set_cookie_lines_are_not_joined() {
    let mut found = headers(&[("set-cookie", "a"), ("set-cookie", "b"), ("x", "1"), ("x", "2")]);
    keep_end_to_end(&mut found);
    assert_eq!(found.get_all("set-cookie").iter().count(), 2);
    assert_eq!(found["x"], "1, 2");
}

#[test]
fn stored_headers_round_trip() {
    let mut before = headers(&[("x-a", "1"), ("etag", "W/\"1\""), ("x-empty", "")]);
    before.insert("x-latin", HeaderValue::from_bytes(b"\xe9").unwrap());
    assert_eq!(from_stored(&to_stored(&before)), before);
    let broken = Header { name: "a b".into(), value: Bytes::from_static(b"x") };
    assert!(from_stored(&[broken]).is_empty());
}

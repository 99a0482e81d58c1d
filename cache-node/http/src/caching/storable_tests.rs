//! Which responses are stored.

use std::sync::Arc;

use http::HeaderValue;

use super::*;
use crate::caching::freshness::ExchangeTimes;
use crate::headers_tests::headers;
use crate::site::Sites;

const TIMES: ExchangeTimes =
    ExchangeTimes { request_ms: 784_111_777_000, response_ms: 784_111_777_000 };

fn site() -> Arc<Site> {
    let text = "name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o\"\nmax_object_bytes = 1000";
    Sites::new(vec![toml::from_str(text).unwrap()]).unwrap().get("a").unwrap()
}

fn find_credentials(has_any: bool, line: &str) -> ClientCredentials {
    ClientCredentials::find(&site(), &headers(if has_any { line } else { "" }))
}

fn verdict(status: u16, lines: &str) -> Result<(), NotStorable> {
    judge(Method::GET, false, status, lines)
}

fn judge(method: Method, authorized: bool, status: u16, lines: &str) -> Result<(), NotStorable> {
    let headers = headers(lines);
    let status = StatusCode::from_u16(status).unwrap();
    let response = ResponseFacts { status, headers: &headers, length: Some(1000), times: TIMES };
    let credentials = &find_credentials(authorized, "authorization: a");
    let request = RequestFacts { method: &method, credentials };
    storable(request, response, &site())
}

#[test]
fn stated_freshness_makes_any_final_status_storable() {
    for status in [200, 203, 204, 299, 301, 302, 303, 307, 308, 404, 410, 499, 500, 503, 599, 999] {
        assert_eq!(verdict(status, "cache-control: max-age=60"), Ok(()), "{status}");
        assert_eq!(verdict(status, ""), Err(NotStorable::NeverReusable), "{status}");
    }
    for status in [206, 304] {
        assert_eq!(verdict(status, "cache-control: max-age=60"), Err(NotStorable::Status));
    }
}

#[test]
fn validator_alone_makes_only_200_storable() {
    for lines in [
        "etag: \"1\"",
        "etag: W/\"1\"",
        "last-modified: Sun, 06 Nov 1994 08:49:37 GMT",
        "etag: \"1\" | cache-control: no-cache",
        "etag: \"1\" | cache-control: max-age=0",
        "etag: \"1\" | expires: 0",
    ] {
        assert_eq!(verdict(200, lines), Ok(()), "{lines}");
        for status in [201, 202, 404, 403, 502, 503, 504] {
            assert_eq!(verdict(status, lines), Err(NotStorable::NeverReusable), "{lines}");
        }
    }
    assert_eq!(verdict(200, "last-modified: yesterday"), Err(NotStorable::NeverReusable));
}

#[test]
fn never_reusable_response_is_not_stored() {
    for lines in [
        "cache-control: max-age=0",
        "cache-control: max-age=-5",
        "cache-control: max-age=60, no-cache",
        "cache-control: public",
        "expires: 0",
        "cache-control: s-maxage=0, stale-if-error=60",
        "cache-control: max-age=0, stale-while-revalidate=60",
        "cache-control: max-age=0, stale-if-error=60",
    ] {
        assert_eq!(verdict(200, lines), Err(NotStorable::NeverReusable), "{lines}");
    }
    for lines in [
        "cache-control: max-age=1 | age: 5 | cache-control: stale-while-revalidate=60",
        "cache-control: max-age=1, stale-if-error=60 | age: 5",
        "cache-control: max-age=60 | age: 60",
        "expires: Sun, 06 Nov 1994 08:49:38 GMT",
    ] {
        assert_eq!(verdict(200, lines), Ok(()), "{lines}");
    }
}

#[test]
fn private_and_no_store_are_never_stored() {
    for control in
        ["no-store, max-age=60", "max-age=60, No-Store", "NO-STORE", "max-age=60, no-store=\"x\""]
    {
        let lines = format!("etag: \"1\" | cache-control: {control}");
        assert_eq!(verdict(200, &lines), Err(NotStorable::NoStore), "{control}");
    }
    for control in ["private, max-age=60", "s-maxage=60, Private", "private=\"x\", public"] {
        let lines = format!("cache-control: {control}");
        assert_eq!(verdict(200, &lines), Err(NotStorable::Private), "{control}");
    }
    let lines = "cache-control: max-age=60 | cache-control: no-store";
    assert_eq!(verdict(200, lines), Err(NotStorable::NoStore), "on a second line");
    let lines = "cache-control: max-age=60 | cdn-cache-control: private";
    assert_eq!(verdict(200, lines), Err(NotStorable::Private));
    let lines = "cache-control: no-store | cdn-cache-control: max-age=60";
    assert_eq!(verdict(200, lines), Ok(()));
}

#[test]
fn must_understand_overrides_no_store_for_known_statuses() {
    let control = "cache-control: max-age=60, no-store, must-understand";
    assert_eq!(verdict(200, control), Ok(()));
    assert_eq!(verdict(599, control), Err(NotStorable::Status));
    assert_eq!(
        verdict(599, "cache-control: max-age=60, must-understand"),
        Err(NotStorable::Status)
    );
}

#[test]
fn credentialed_responses_need_permission() {
    let judge = |control: &str| {
        judge(Method::GET, true, 200, &format!("etag: \"1\" | cache-control: {control}"))
    };
    for control in ["max-age=60", "no-cache", "proxy-revalidate, max-age=60", "public=1"] {
        assert_eq!(judge(control), Err(NotStorable::Authorization), "{control}");
    }
    for control in ["public, max-age=60", "s-maxage=60", "must-revalidate, max-age=60"] {
        assert_eq!(judge(control), Ok(()), "{control}");
    }
    for control in ["public", "public, no-cache", "must-revalidate, max-age=0", "s-maxage=0"] {
        assert_eq!(judge(control), Err(NotStorable::Personal), "{control}");
    }
    assert_eq!(judge("public, private"), Err(NotStorable::Private));
}

#[test]
fn personal_response_is_not_stored() {
    let judge = |cookies, lines: &str| {
        let headers = headers(lines);
        let credentials = &find_credentials(cookies, "cookie: a=1");
        let request = RequestFacts { method: &Method::GET, credentials };
        let response =
            ResponseFacts { status: StatusCode::OK, headers: &headers, length: None, times: TIMES };
        storable(request, response, &site())
    };
    for lines in [
        "etag: \"1\"",
        "last-modified: Sun, 06 Nov 1994 08:49:37 GMT",
        "etag: \"1\" | cache-control: no-cache",
        "etag: \"1\" | cache-control: public, max-age=0",
        "etag: \"1\" | expires: 0",
    ] {
        assert_eq!(judge(true, lines), Err(NotStorable::Personal), "{lines}");
        assert_eq!(judge(false, lines), Ok(()), "{lines}");
    }
    assert_eq!(judge(true, "etag: \"1\" | cache-control: max-age=60"), Ok(()));
}

#[test]
fn methods_other_than_get_are_not_stored() {
    for method in [Method::HEAD, Method::POST, Method::OPTIONS, Method::PUT] {
        let found = judge(method, false, 200, "cache-control: max-age=60");
        assert_eq!(found, Err(NotStorable::Method));
    }
}

#[test]
fn cookies_and_variants_pass_through() {
    let fresh = "cache-control: max-age=60, public";
    let with = |line: &str| verdict(200, &format!("{fresh} | {line}"));
    assert_eq!(with("set-cookie: a=b"), Err(NotStorable::SetCookie));
    for vary in ["*", ", *", "accept, *", "a b", "accept | vary: *", " | vary: *"] {
        assert_eq!(with(&format!("vary: {vary}")), Err(NotStorable::Vary), "{vary}");
    }
    for vary in ["", " , ", ",", "accept-encoding", "accept, origin | vary: x"] {
        assert_eq!(with(&format!("vary: {vary}")), Ok(()), "{vary:?}");
    }
    assert_eq!(with("content-range: garbage"), Ok(()), "a 200 stays a 200");
}

#[test]
fn sizes_are_limited() {
    let headers = headers("cache-control: max-age=60");
    let request = RequestFacts { method: &Method::GET, credentials: &ClientCredentials::default() };
    let with = |headers: &HeaderMap, length| {
        let response = ResponseFacts { status: StatusCode::OK, headers, length, times: TIMES };
        storable(request, response, &site())
    };
    assert_eq!(with(&headers, None), Ok(()));
    assert_eq!(with(&headers, Some(1001)), Err(NotStorable::TooLarge));
    let mut many = headers.clone();
    for _ in 0..HEADERS_MAX {
        many.append("x", HeaderValue::from_static("1"));
    }
    assert_eq!(with(&many, None), Err(NotStorable::HeadersTooLarge));
    let mut large = headers;
    let value = "v".repeat(HEADER_BLOCK_BYTES_MAX);
    large.insert("x", HeaderValue::from_str(&value).unwrap());
    assert_eq!(with(&large, None), Err(NotStorable::HeadersTooLarge));
}

#[test]
fn spelling_dependent_response_is_not_stored() {
    let is_shared = |target, status: u16, location: &str| {
        let mut headers = HeaderMap::new();
        headers.insert("location", location.parse().unwrap());
        is_for_all_spellings(target, StatusCode::from_u16(status).unwrap(), &headers).is_ok()
    };
    for (target, status, location, shared) in [
        ("/%7Eme", 200, "/~me", true),
        ("/%7Eme", 301, "/~me", false),
        ("/%7Eme", 404, "/", false),
        ("/café", 400, "/", false),
        ("/@a%2fb", 404, "/", true),
        ("/@a%2fb", 301, "https://a.test/@a%2Fb", false),
        ("/@a%2Fb", 301, "/@a%2fb", false),
        ("/a", 301, "https://a.test/a", true),
        ("/a", 302, "/b", true),
        ("/", 302, "https://a.test", true),
    ] {
        assert_eq!(is_shared(target, status, location), shared, "{target} {status} {location}");
    }
}

#[test]
fn origin_access_stores_only_identifiable_content() {
    let text = "name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o\"\naccess = \"origin\"\n\
                digests = true";
    let site = Sites::new(vec![toml::from_str(text).unwrap()]).unwrap().get("a").unwrap();
    let blob = format!("/v2/app/blobs/sha256:{}", "ab".repeat(32));
    for (target, status, lines, expected) in [
        ("/a", 200, "etag: \"1\"", Ok(())),
        ("/a", 200, "etag: \"1\" | cache-control: private", Ok(())),
        ("/a", 200, "etag: \"1\" | cache-control: private, max-age=9", Ok(())),
        ("/a", 200, "cache-control: private, max-age=9", Err(NotStorable::Unnamed)),
        ("/a", 200, "cache-control: public, max-age=9", Err(NotStorable::Unnamed)),
        ("/a", 200, "etag: W/\"1\"", Err(NotStorable::Unnamed)),
        ("/a", 200, "etag: \"1\" | cache-control: no-store", Err(NotStorable::NoStore)),
        ("/a", 200, "etag: \"1\" | set-cookie: a=b", Ok(())),
        ("/a", 200, "etag: \"1\" | vary: *", Err(NotStorable::Vary)),
        ("/a", 401, "cache-control: max-age=9", Err(NotStorable::Refused)),
        ("/a", 404, "cache-control: no-store", Err(NotStorable::Refused)),
        ("/a", 307, "cache-control: max-age=9", Err(NotStorable::Status)),
        (&blob, 200, "", Ok(())),
        (&blob, 200, "content-encoding: gzip", Err(NotStorable::Encoded)),
        (&blob, 200, "cache-control: no-store", Err(NotStorable::NoStore)),
        (&blob, 404, "cache-control: max-age=9", Err(NotStorable::Refused)),
    ] {
        let headers = headers(lines);
        let status = StatusCode::from_u16(status).unwrap();
        let response = ResponseFacts { status, headers: &headers, length: None, times: TIMES };
        let credentials = &find_credentials(true, "authorization: a | cookie: a=1");
        let request = RequestFacts { method: &Method::GET, credentials };
        let found = storable(request, response, &Arc::clone(&site).for_target(target));
        assert_eq!(found, expected, "{target} {status} {lines}");
    }
}

//! Tests of the choice between an original and its compressed copies.

use std::sync::Arc;

use shoal_proto::Labels;

use super::*;
use crate::headers_tests::headers;
use crate::site::Sites;

const PAGE: &str = "content-type: Text/HTML; charset=utf-8 | etag: \"v1\"";
const COPY_TAG: &str = "\"v1-br-0202020202020202\"";

fn site(keys: &str) -> Arc<Site> {
    let start = "name = \"a\"\nhosts = [\"a\"]\norigin = \"http://o\"";
    let text = format!("{start}\ncompress.codings = [\"br\", \"gzip\"]\n{keys}");
    Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
}

fn original(lines: &str) -> ObjectHead {
    ObjectHead {
        key: ObjectKey::new([1; 32]),
        site: "a".into(),
        status: 200,
        headers: hop::to_stored(&headers(lines)),
        length: Some(5_000),
        chunk_size: shoal_proto::limits::CHUNK_BYTES_MIN,
        freshness: Freshness { lifetime_ms: 60_000, ..Freshness::default() },
        fence_position: 0,
        labels: Labels::default(),
    }
}

fn served(lines: &str) -> ObjectHead {
    let copy = ObjectHead { length: Some(700), ..original("") };
    served_head(&original(lines), Coding::Br, &copy, ObjectId::new([2; 32]))
}

fn choose(keys: &str, request: &str, original: &ObjectHead) -> Option<Coding> {
    let request = headers(request);
    choose_coding(&site(keys), &request, &request, original)
}

#[test]
fn client_gets_the_first_coding_that_it_names() {
    for (accepted, coding) in [
        ("gzip, deflate, br, zstd", Some(Coding::Br)),
        ("GZIP", Some(Coding::Gzip)),
        ("br;q=0, gzip;q=0.1", Some(Coding::Gzip)),
        ("zstd", None),
        ("identity", None),
        ("*", None),
        ("br;q=0.5, gzip", Some(Coding::Gzip)),
        ("gzip;q=0.5, identity", None),
        ("identity;q=0, *", Some(Coding::Br)),
    ] {
        let request = format!("accept-encoding: {accepted}");
        assert_eq!(choose("", &request, &original(PAGE)), coding, "{accepted}");
    }
    assert_eq!(choose("", "", &original(PAGE)), None);
}

#[test]
fn unsuitable_responses_are_left_alone() {
    let with = |more: &str| original(&format!("{PAGE} | {more}"));
    for head in [
        original("content-type: image/png"),
        original("etag: \"v1\""),
        with("content-encoding: gzip"),
        with("cache-control: max-age=60, No-Transform"),
        with("repr-digest: sha-256=:AAAA:"),
        with("x-amz-checksum-crc32: AAAAAA=="),
        with("shoal-parts: 9000000"),
        ObjectHead { status: 404, ..original(PAGE) },
        ObjectHead { length: Some(1_023), ..original(PAGE) },
        ObjectHead { length: Some((8 << 20) + 1), ..original(PAGE) },
        ObjectHead { freshness: Freshness::default(), ..original(PAGE) },
    ] {
        assert_eq!(choose("", "accept-encoding: br", &head), None, "{head:?}");
    }
    for keys in ["links = [\"files.test\"]", "response_headers.remove = [\"ETag\"]"] {
        assert_eq!(choose(keys, "accept-encoding: br", &original(PAGE)), None, "{keys}");
    }
}

#[test]
fn responses_that_are_stored_per_user_are_not_compressed() {
    for (keys, vary, credentials, is_compressed) in [
        ("", "accept-language", "cookie: a=1", true),
        ("", "cookie", "accept: */*", true),
        ("", "cookie", "cookie: a=1", false),
        ("", "cookie", "cookie: lang=de", true),
        ("", "cookie", "cookie: lang=de; a=1", false),
        ("", "authorization", "authorization: Basic a", false),
        ("key.cookies = [\"a\"]", "accept", "cookie: a=1", false),
        ("key.headers = [\"Authorization\"]", "accept", "authorization: Basic a", false),
    ] {
        let head = original(&format!("{PAGE} | vary: {vary}"));
        let chosen = choose(keys, &format!("accept-encoding: br | {credentials}"), &head);
        assert_eq!(chosen.is_some(), is_compressed, "{keys} {vary} {credentials}");
    }
}

#[test]
fn ranges_and_conditions_get_the_representation_that_they_name() {
    for (conditions, gets_copy) in [
        ("range: bytes=5-", false),
        ("range: bytes=5- | if-range: \"v1\"", false),
        ("range: bytes=5- | if-range: Mon, 01 Jan 2024 00:00:00 GMT", false),
        ("range: bytes=5- | if-range: COPY", true),
        ("range: bytes=5- | if-range: W/COPY", false),
        ("range: bytes=5- | if-range: \"v1-br-0303030303030303\"", false),
        ("range: bytes=5- | if-match: \"v0\", COPY", true),
        ("if-match: \"v1\"", false),
        ("if-none-match: \"v0\", \"v1\"", false),
        ("if-none-match: \"v0\"", true),
        ("if-none-match: COPY", true),
    ] {
        let request = format!("accept-encoding: br | {}", conditions.replace("COPY", COPY_TAG));
        let is_chosen = choose("", &request, &original(PAGE)).is_some();
        let fits = fits_conditions(&headers(&request), &served(PAGE));
        assert_eq!(is_chosen && fits, gets_copy, "{conditions}");
    }
}

#[test]
fn copy_has_its_own_length_and_strong_tag() {
    let head = served(PAGE);
    assert_eq!((head.length, head.freshness), (Some(700), original(PAGE).freshness));
    assert_eq!(head.header("etag").unwrap(), COPY_TAG);
    assert_eq!(head.header("content-encoding").unwrap(), "br");
    assert_eq!(served("").header("etag").unwrap(), "\"-br-0202020202020202\"");
    assert_eq!(served("etag: W/\"v1\"").header("etag").unwrap(), "W/\"v1\"");
}

#[test]
fn copy_belongs_to_one_version_of_one_key() {
    let head = original(PAGE);
    let id = ObjectId::new([3; 32]);
    // The origin cannot forge the mark.
    let forged = original(&format!("{PAGE} | shoal-original: {}", ObjectId::new([4; 32])));
    let copy = ObjectHead { headers: describe_copy(&forged, id, 0).0, ..original("") };
    assert!(is_copy_of(&copy, id) && !is_copy_of(&copy, ObjectId::new([4; 32])));
    let keys = Coding::ALL.map(|coding| copy_key(&head.key, coding));
    let distinct: std::collections::HashSet<_> = keys.iter().chain([&head.key]).collect();
    assert_eq!(distinct.len(), 4);
}

#[test]
fn only_unsafe_requests_get_the_origins_tag_back() {
    for (method, sent, forwarded) in [
        (Method::PUT, COPY_TAG, "\"v1\""),
        (Method::GET, COPY_TAG, COPY_TAG),
        (Method::PUT, "\"v0\", \"v1-br-0202020202020202\"", "\"v0\", \"v1\""),
        (Method::PUT, "\"v1-br\"", "\"v1-br\""),
        (Method::PUT, "\"-br-0202020202020202\"", "\"-br-0202020202020202\""),
    ] {
        let mut request = headers(&format!("if-match: {sent}"));
        restore_origin_tag(&site(""), &method, &mut request);
        assert_eq!(request[IF_MATCH], forwarded);
    }
}

#[test]
fn vary_names_the_encoding_once() {
    for (response, vary) in [
        (PAGE, Some("Accept-Encoding")),
        ("etag: \"v1\" | vary: Cookie | vary: Origin", Some("Cookie, Origin, Accept-Encoding")),
        ("content-type: text/css | vary: accept-encoding", Some("accept-encoding")),
        ("content-type: text/css | vary: *", Some("*")),
        ("content-type: image/png", None),
    ] {
        let mut response = headers(response);
        add_vary(&site(""), &mut response);
        assert_eq!(response.get(VARY).map(|value| value.to_str().unwrap()), vary);
    }
}

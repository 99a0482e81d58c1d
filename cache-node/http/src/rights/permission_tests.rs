//! Tests which origin responses grant access to which stored responses, and with which headers.

use super::*;
use crate::caching::freshness::{ExchangeTimes, freshness};
use crate::config::rules::{CachingRules, LifetimeMode};
use crate::headers_tests::{headers, stored};
use crate::message::digest::{DigestKind, UrlDigest};
use crate::message::hop;
use crate::rewrite::follow::ContentSource::{Linked, Redirected, Requested};
use crate::rewrite::follow::RedirectTarget;

const TARGET: RedirectTarget = RedirectTarget { place: [1; 32], outage_limit_ms: None };
const TAG: &str = "etag: \"1\"";

/// The permission from a response with a body of `length` bytes to `If-None-Match: "1"`.
fn permission(status: u16, lines: &str, length: Option<u64>, source: ContentSource) -> Permission {
    let response = (StatusCode::from_u16(status).unwrap(), &headers(lines), length);
    Permission::from_response(response, source, &headers("if-none-match: \"1\"")).0
}

fn ten_bytes(lines: &[(&str, &str)]) -> ObjectHead {
    ObjectHead { length: Some(10), ..stored(lines) }
}

#[test]
fn access_requires_the_same_strong_etag() {
    let policy = RequestPolicy::default();
    let stored = ten_bytes(&[("etag", "\"1\""), ("last-modified", "x")]);
    for (status, lines, length, source, is_served) in [
        (200, TAG, Some(10), Requested, true),
        (200, "etag: 1", None, Requested, true),
        (206, "etag: \"1\" | content-range: bytes 0-0/10", Some(1), Requested, true),
        (304, TAG, None, Requested, true),
        (304, "", None, Requested, true),
        (200, TAG, None, Redirected(TARGET), true),
        (200, TAG, Some(10), Linked, true),
        (200, TAG, None, Linked, false),
        (200, "etag: \"1\" | content-type: text/html", Some(10), Linked, false),
        (304, TAG, None, Linked, false),
        (200, TAG, Some(11), Requested, false),
        (200, "etag: \"1\" | content-type: text/html", Some(10), Requested, false),
        (206, "etag: \"1\" | content-range: bytes 0-0/11", Some(1), Requested, false),
        (200, "etag: \"2\"", Some(10), Requested, false),
        (304, "etag: \"2\"", None, Requested, false),
        (200, "etag: W/\"1\"", Some(10), Requested, false),
        (200, "last-modified: x", Some(10), Requested, false),
        (200, "", Some(10), Requested, false),
        (302, "etag: \"1\" | x-linked-etag: \"1\"", Some(10), Requested, false),
        (416, TAG, Some(10), Requested, false),
    ] {
        let permission = permission(status, lines, length, source);
        let expected = if is_served { AccessDecision::Serve } else { AccessDecision::OtherBytes };
        let found = may_serve(
            &policy,
            &permission,
            PermissionBasis::Current,
            &stored,
            permission.locator(&policy),
        );
        assert_eq!(found, expected, "{status} {lines} {length:?} {source:?}");
    }
    let bobs = permission(200, TAG, Some(10), Redirected(TARGET));
    for place in [None, Some(ContentLocator::Redirect([2; 32]))] {
        assert_eq!(
            may_serve(&policy, &bobs, PermissionBasis::Current, &stored, place),
            AccessDecision::OtherBytes
        );
    }
}

#[test]
fn blob_access_requires_its_digest_or_length() {
    let digest = UrlDigest { kind: DigestKind::Blob, sha256: [0xab; 32] };
    let policy = RequestPolicy {
        digest: Some(digest.sha256),
        shared_digest: Some(digest),
        ..Default::default()
    };
    let [right, wrong] =
        ["ab", "cd"].map(|hex| format!("docker-content-digest: sha256:{}", hex.repeat(32)));
    for (status, lines, length, source, is_served) in [
        (200, "", Some(10), Requested, true),
        (200, "", Some(10), Redirected(TARGET), true),
        (200, &*right, None, Requested, true),
        (200, &*right, None, Redirected(TARGET), false),
        (200, &*right, Some(11), Requested, false),
        (200, &*wrong, Some(10), Requested, false),
        (200, "content-type: text/html", Some(10), Requested, false),
        (200, TAG, None, Requested, false),
        (304, &*right, None, Requested, false),
        (307, &*right, Some(10), Requested, false),
    ] {
        let permission = permission(status, lines, length, source);
        let found = may_serve(
            &policy,
            &permission,
            PermissionBasis::Current,
            &ten_bytes(&[("etag", "\"1\"")]),
            None,
        );
        assert_eq!(
            found == AccessDecision::Serve,
            is_served,
            "{status} {lines} {length:?} {source:?}"
        );
    }
}

#[test]
fn unverified_bytes_need_the_same_etag_except_at_a_registry() {
    use AccessDecision::{OtherBytes, Probe, Serve};
    use PermissionBasis::{Current, Remembered};

    let digest = UrlDigest { kind: DigestKind::Blob, sha256: [0xab; 32] };
    let arriving = ten_bytes(&[("etag", "\"1\"")]);
    for (lines, shared_digest, basis, expected) in [
        (TAG, None, Current, Serve),
        ("", None, Current, Serve),
        ("etag: \"2\"", None, Current, OtherBytes),
        ("etag: \"2\"", None, Remembered, Probe),
        ("etag: \"2\"", Some(digest), Current, Serve),
    ] {
        let policy =
            RequestPolicy { digest: Some(digest.sha256), shared_digest, ..Default::default() };
        let permission = permission(200, lines, Some(10), Requested);
        let found = may_serve_unverified(&policy, &permission, basis, &arriving, None);
        assert_eq!(found, expected, "{lines} {shared_digest:?} {basis:?}");
        assert_eq!(may_serve(&policy, &permission, Current, &arriving, None), Serve, "{lines}");
    }
}

#[test]
fn content_under_a_digest_needs_its_length_and_a_branch_needs_a_probe() {
    let tag = format!("\"{}\"", "ab".repeat(32));
    let stored = ten_bytes(&[("etag", &tag), ("x-linked-etag", &tag)]);
    let named = format!("etag: {tag} | x-linked-etag: {tag}");
    let page = format!("{named} | content-type: text/html");
    let other = named.replace("ab", "cd");
    for (lines, length, source, is_immutable, basis, expected) in [
        (&named, Some(10), Linked, true, PermissionBasis::Remembered, AccessDecision::Serve),
        (&named, Some(10), Linked, false, PermissionBasis::Remembered, AccessDecision::Probe),
        (&named, Some(10), Linked, false, PermissionBasis::Current, AccessDecision::Serve),
        (&named, None, Linked, true, PermissionBasis::Current, AccessDecision::OtherBytes),
        (&page, Some(10), Linked, true, PermissionBasis::Current, AccessDecision::OtherBytes),
        (&other, Some(10), Linked, true, PermissionBasis::Current, AccessDecision::OtherBytes),
        (
            &named,
            Some(10),
            Redirected(TARGET),
            true,
            PermissionBasis::Current,
            AccessDecision::OtherBytes,
        ),
    ] {
        let group = crate::upstream::DigestGroup { prefix: "/a/".to_owned(), is_immutable };
        let policy = RequestPolicy { digest_group: Some(group), ..Default::default() };
        let permission = permission(200, lines, length, source);
        let place = Some(ContentLocator::Digest([0xab; 32]));
        let found = may_serve(&policy, &permission, basis, &stored, place);
        assert_eq!(found, expected, "{lines} {length:?} {source:?} {is_immutable} {basis:?}");
    }
}

#[test]
fn error_response_to_site_credentials_is_not_covered() {
    let policy = RequestPolicy { digest: Some([0xab; 32]), ..Default::default() };
    let named = headers(&format!("docker-content-digest: sha256:{}", "ab".repeat(32)));
    let none = HeaderMap::new();
    let permission =
        Permission::from_response((StatusCode::OK, &named, Some(10)), Requested, &none).0;
    assert!(permission.covers_response(&policy, (StatusCode::OK, &none, Some(10)), &none));
    let page = headers("content-type: text/html");
    assert!(!permission.covers_response(&policy, (StatusCode::OK, &page, None), &none));
    assert!(!permission.covers_response(
        &policy,
        (StatusCode::UNAUTHORIZED, &none, Some(10)),
        &none
    ));
}

#[test]
fn cached_permission_covers_only_responses_with_a_lifetime() {
    let rules = CachingRules { lifetimes: LifetimeMode::Confirmed, ..CachingRules::default() };
    let permission = permission(200, TAG, Some(10), Requested);
    for (lines, basis, expected) in [
        (
            "etag: \"1\" | cache-control: max-age=9",
            PermissionBasis::Remembered,
            AccessDecision::Serve,
        ),
        (
            "etag: \"2\" | cache-control: max-age=9",
            PermissionBasis::Remembered,
            AccessDecision::Probe,
        ),
        (TAG, PermissionBasis::Remembered, AccessDecision::Probe),
        (TAG, PermissionBasis::Outage, AccessDecision::Serve),
        ("etag: \"2\"", PermissionBasis::Outage, AccessDecision::OtherBytes),
    ] {
        let freshness =
            freshness(&headers(lines), ExchangeTimes { request_ms: 0, response_ms: 0 }, &rules);
        let stored =
            ObjectHead { headers: hop::to_stored(&headers(lines)), freshness, ..ten_bytes(&[]) };
        let found = may_serve(&RequestPolicy::default(), &permission, basis, &stored, None);
        assert_eq!(found, expected, "{lines} {basis:?}");
    }
}

#[test]
fn client_never_gets_another_clients_headers() {
    let stored = stored(&[
        ("vary", "accept"),
        ("content-type", "a/b"),
        ("x-amz-meta-stage", "old"),
        ("content-disposition", "ann.pdf"),
        ("x-user", "ann"),
        ("set-cookie", "ann"),
    ]);
    let own = "content-type: c/d | link: <next> | set-cookie: bob | content-range: bytes 0-0/10";
    for (status, is_current, expected) in [
        (206, true, "vary: accept | content-type: c/d | link: <next> | set-cookie: bob"),
        (206, false, "vary: accept | content-type: c/d | link: <next>"),
        (304, false, "vary: accept | content-type: a/b | x-amz-meta-stage: old | link: <next>"),
    ] {
        let response = (StatusCode::from_u16(status).unwrap(), &headers(own), Some(1));
        let (permission, once) = Permission::from_response(response, Requested, &HeaderMap::new());
        let head = permission.head(
            &RequestPolicy::default(),
            &stored,
            if is_current { once } else { Vec::new() },
        );
        assert_eq!(hop::from_stored(&head.headers), headers(expected), "{status} {is_current}");
    }
    let policy = RequestPolicy::default();
    let anns = permission(200, "etag: \"1\" | link: <ann>", None, Requested);
    assert_eq!(
        anns.for_readers(&policy).unwrap().head(&policy, &stored, Vec::new()).header("link"),
        None
    );
}

#[test]
fn a_shared_probe_is_current_only_if_it_was_sent_after_the_request_arrived() {
    for (arrived, may_precede, expected) in [
        (9, false, Some(PermissionBasis::Current)),
        (10, false, Some(PermissionBasis::Current)),
        (11, false, None),
        (11, true, Some(PermissionBasis::Remembered)),
        (20, true, Some(PermissionBasis::Remembered)),
        (21, true, None),
    ] {
        let basis = crate::rights::shared_basis(&(10..20), &arrived, may_precede);
        assert_eq!(basis, expected, "{arrived} {may_precede}");
    }
}

//! Tests how changed settings affect stored responses.

use std::sync::Arc;

use super::*;
use crate::caching::vary;
use crate::headers_tests::{headers, stored};
use crate::site::{FirstSettings, Sites, may_be_anonymous};

const FRESH: &str = "etag: \"1\" | cache-control: max-age=600";
const UNDATED: &str = "etag: \"1\"";
const OPEN: &str =
    "credentials = { scheme = \"bearer\", secret = \"s\", everyone_may_read = true }";

fn build_sites(keys: &str, first: &FirstSettings) -> Sites {
    let origin = if keys.starts_with("origin =") { "" } else { "origin = 'http://o'" };
    let text = format!("name = 'a'\nhosts = ['*']\n{origin}\n{keys}");
    Sites::with_first_settings(vec![toml::from_str(&text).unwrap()], first).unwrap()
}

fn site(keys: &str) -> Arc<Site> {
    build_sites(keys, &FirstSettings::default()).get("a").unwrap()
}

/// A response as an earlier release stored it at time 0.
fn store_unstamped(keys: &str, lines: &str) -> ObjectHead {
    let headers = headers(lines);
    let times = ExchangeTimes { request_ms: 0, response_ms: 0 };
    let freshness = freshness(&headers, times, &site(keys).rules);
    let headers = vary::marked(hop::to_stored(&headers), &[0; 32], &HeaderMap::new());
    ObjectHead { headers, freshness, ..stored(&[]) }
}

fn store(keys: &str, lines: &str, is_anonymous: bool) -> ObjectHead {
    let mut head = store_unstamped(keys, lines);
    head.headers.extend(site(keys).stamp.to_headers(is_anonymous));
    head
}

fn judge(before: &str, lines: &str, after: &str) -> SiteVerdict {
    judge_stored(&site(after), &store(before, lines, true))
}

/// Judges what release 0.4 stored for `/r/a`, after an upgrade and a change of the site.
fn judge_after_upgrade(before: &str, lines: &str, after: &str) -> SiteVerdict {
    let first = FirstSettings::new(&build_sites(before, &FirstSettings::default()));
    let mut head = store_unstamped(before, lines);
    head.headers.push(site(before).for_target("/r/a").stamp.to_header());
    judge_stored(&build_sites(after, &first).get("a").unwrap().for_target("/r/a"), &head)
}

#[test]
fn a_response_that_was_fetched_otherwise_is_unusable_in_both_directions() {
    for (one, other) in [
        (OPEN, ""),
        ("key.headers = [\"x-user\"]", "key.headers = [\"x-team\"]"),
        ("key.headers = [\"id\"]", "key.cookies = [\"id\"]"),
        ("request_headers.set.authorization = \"a\"", ""),
        ("request_headers.set.x-tenant = \"a\"", "request_headers.set.x-tenant = \"b\""),
        ("origin_tls.client_cert = \"c\"", ""),
        ("set_cookie = \"strip\"", ""),
        ("ttl.min_s = 900", ""),
    ] {
        assert!(judge(one, FRESH, one).is_fresh(0), "{one}");
        assert_eq!(judge(one, FRESH, other), SiteVerdict::Unusable, "{one}");
        assert_eq!(judge(other, FRESH, one), SiteVerdict::Unusable, "{one}");
    }
    let private = "cache-control: private";
    assert_eq!(judge("ttl.forced_s = 600", private, ""), SiteVerdict::Unusable);
}

#[test]
fn a_shorter_lifetime_applies_at_once_and_a_longer_one_after_a_validation() {
    for (before, lines, after) in [
        ("ttl.default_s = 600", UNDATED, "ttl.default_s = 5"),
        ("ttl.default_s = 5", UNDATED, "ttl.default_s = 600"),
        ("", FRESH, "ttl.max_s = 5"),
        ("", FRESH, "ttl.forced_s = 5"),
    ] {
        let verdict = judge(before, lines, after);
        assert!(verdict.is_fresh(4_000) && !verdict.is_fresh(6_000), "{after}: {verdict:?}");
    }
    assert!(matches!(judge("", UNDATED, "ttl.default_s = 5"), SiteVerdict::Unconfirmed(_)));
    let window = judge("", FRESH, "ttl.stale_if_error_s = 7").freshness().unwrap();
    assert_eq!((window.lifetime_ms, window.stale_if_error_ms), (600_000, 7_000));
}

#[test]
fn a_sites_lifetime_needs_a_guests_validation_if_the_request_may_have_had_credentials() {
    let timed = "ttl.default_s = 600";
    let harmless = "ttl.default_s = 600\ncookies.harmless = [\"a\"]";
    assert!(matches!(judge(harmless, UNDATED, timed), SiteVerdict::Unconfirmed(_)));
    assert!(judge(harmless, FRESH, timed).is_fresh(0));
    for list in ["bypass = [\"a\"]", "drop = [\"a\"]", "keep = []"] {
        let narrowed = format!("{harmless}\ncookies.{list}");
        assert!(
            matches!(judge(harmless, UNDATED, &narrowed), SiteVerdict::Unconfirmed(_)),
            "{list}"
        );
    }
    let judge_earlier = |keys, lines| judge_stored(&site(keys), &store_unstamped(keys, lines));
    assert!(matches!(judge_earlier(timed, UNDATED), SiteVerdict::Unconfirmed(_)));
    assert!(matches!(judge_earlier(OPEN, FRESH), SiteVerdict::Unconfirmed(_)));
    assert!(judge_earlier(timed, &format!("{FRESH} | vary: accept-encoding")).is_fresh(0));
}

#[test]
fn no_outage_serves_what_a_cookie_that_was_harmless_may_have_opened() {
    for (ttl, lines) in [("default_s", UNDATED), ("min_s", FRESH)] {
        let timed = format!("ttl = {{ {ttl} = 600, stale_if_error_s = 600 }}");
        let verdict = judge(&format!("{timed}\ncookies.harmless = [\"a\"]"), lines, &timed);
        assert!(matches!(verdict, SiteVerdict::Unconfirmed(it) if it.never_stale), "{ttl}");
    }
}

#[test]
fn no_outage_serves_what_an_earlier_release_may_have_fetched_for_a_member() {
    let timed = "ttl = { default_s = 600, stale_if_error_s = 600 }";
    for keys in [timed, "ttl.stale_if_error_s = 600"] {
        for (lines, is_closed) in [(UNDATED, true), (FRESH, false)] {
            let verdict = judge_stored(&site(keys), &store_unstamped(timed, lines));
            assert_eq!(verdict.freshness().unwrap().never_stale, is_closed, "{keys} {lines}");
        }
    }
}

#[test]
fn what_an_earlier_release_may_have_found_behind_a_members_redirect_is_unusable() {
    let keys = "follow = [\"store.test\"]";
    let judge_earlier = |lines| judge_stored(&site(keys), &store_unstamped(keys, lines));
    assert_eq!(judge_earlier(FRESH), SiteVerdict::Unusable);
    assert!(judge_earlier("cache-control: max-age=600, public").is_fresh(0));
    assert!(judge(keys, FRESH, &format!("{keys}\nttl.max_s = 5")).is_fresh(0));
}

#[test]
fn a_pin_of_a_private_response_closes_with_the_forced_lifetime() {
    let forced = "ttl.forced_s = 600";
    for (lines, closes) in [("cache-control: private", true), (UNDATED, false)] {
        let head = store_unstamped(forced, lines);
        assert_eq!([forced, ""].map(|keys| is_pin_closed(&site(keys), &head)), [false, closes]);
    }
}

#[test]
fn a_pin_with_a_cookie_closes_when_the_site_stops_storing_cookies() {
    let stores = "set_cookie = \"store\"";
    let head = store_unstamped(stores, &format!("{FRESH} | set-cookie: id=1"));
    assert_eq!([stores, ""].map(|keys| is_pin_closed(&site(keys), &head)), [false, true]);
}

#[test]
fn a_change_applies_to_what_any_release_stored() {
    let document = format!("{FRESH} | content-type: text/html");
    let compressed = format!("{document} | content-encoding: gzip");
    let tagged = format!("{FRESH} | xkey: a");
    for (lines, after, expected) in [
        (FRESH, "", "hit"),
        (FRESH, "connect_timeout_ms = 9\npath = [{ prefix = '/r/', ttl.max_s = 900 }]", "hit"),
        (FRESH, "origin = 'http://new'", "download"),
        (FRESH, "origin = 'https://o'", "download"),
        (FRESH, "origin = 'http://new'\nmore_origins = ['http://o']", "hit"),
        (FRESH, "origin_host = 'v'", "download"),
        (FRESH, "digests = true", "download"),
        (FRESH, "purge.pass_tags_to = ['::1']", "download"),
        (FRESH, "tags = ['xkey']", "hit"),
        (&tagged, "tags = ['xkey']", "validation, also in an outage"),
        (&document, "links = ['l']", "validation"),
        (&compressed, "links = ['l']", "download"),
        (FRESH, "follow = ['f']", "validation"),
    ] {
        for verdict in [judge("", lines, after), judge_after_upgrade("", lines, after)] {
            let cost = match verdict {
                SiteVerdict::Usable(_) => "hit",
                SiteVerdict::Unconfirmed(it) if it.never_stale => "validation, also in an outage",
                SiteVerdict::Unconfirmed(_) => "validation",
                SiteVerdict::Unusable => "download",
            };
            assert_eq!(cost, expected, "{after}");
        }
    }
}

#[test]
fn new_exclusions_spare_only_what_was_fetched_for_nobody() {
    for keys in ["cookies.bypass = ['id']", "cookies.keep = []", "bypass_if.query = ['id']"] {
        assert!(judge("", FRESH, keys).is_fresh(0), "{keys}");
        let personal = store("", FRESH, false);
        assert_eq!(judge_stored(&site(keys), &personal), SiteVerdict::Unusable, "{keys}");
        assert!(!may_be_anonymous(&personal.headers) && is_pin_closed(&site(keys), &personal));
        assert_eq!(judge_after_upgrade("", FRESH, keys), SiteVerdict::Unusable, "{keys}");
    }
}

#[test]
fn what_release_0_4_stored_without_the_sites_protections_is_unusable() {
    let keys = "cookies = { bypass = ['id'], drop = ['@analytics'] }";
    let leaky = format!("{keys}\npath = [{{ prefix = '/r/', cookies.drop = ['ab'] }}]");
    for after in [&leaky, keys] {
        assert_eq!(judge_after_upgrade(&leaky, FRESH, after), SiteVerdict::Unusable, "{after}");
    }
    let safe = format!("{keys}\npath = [{{ prefix = '/r/', cookies.keep = [] }}]");
    assert!(judge_after_upgrade(&safe, FRESH, &safe).is_fresh(0));
}

/// A different stamp would make an upgrade fetch everything again.
#[test]
fn the_stamp_of_a_site_never_changes() {
    let keys = format!("{OPEN}\nkey.cookies = [\"a\"]\nttl.min_s = 9\ncookies.harmless = [\"b\"]");
    let stamp = site(&keys).stamp.to_header().value;
    assert_eq!(&str::from_utf8(&stamp).unwrap()[..31], "site.e07d7ffb.753648e8.a6322a79");
    let [extension, _] =
        site(&format!("{keys}\nlinks = ['l']\ncookies.drop = ['c']")).stamp.to_headers(true);
    assert_eq!(extension.value, "with.557ec881.6499d606.5179bd98.841307cd.0.a");
}

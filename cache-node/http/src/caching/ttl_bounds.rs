//! PURE. Keeps lifetimes between a site's `ttl.min_s` and `ttl.max_s`.
//!
//! The caching headers are rewritten as a response arrives, so that the caches of clients keep the same
//! bounds.
//!
//! Invariants: only a response to a request without credentials gets a longer lifetime, and never one
//! that the site's origin marks `private` or `no-store`, or that sets a cookie. If the origin gave it no
//! lifetime, it does not answer requests with `Authorization` or cookies.

use http::header::{AGE, CACHE_CONTROL, COOKIE, EXPIRES, PRAGMA, VARY};
use http::{HeaderMap, HeaderValue, StatusCode};

use super::audience::{ClientCredentials, sets_personal_cookie};
use super::directives::ResponseDirectives;
use super::freshness::{ExchangeTimes, explicit_lifetime_ms, freshness, is_confirmed_per_use};
use super::vary::LOGIN_HEADERS;
use crate::config::rules::CachingRules;
use crate::message::chain::is_stale_from_parent;
use crate::message::cookies::split_cookies;
use crate::message::hop::{self, HeaderLookup};
use crate::site::Site;
use crate::uri::reference::RequestDestination;

/// Only `Expires` without `Date` needs the time of receipt, and received heads have a `Date`.
const ON_ARRIVAL: ExchangeTimes = ExchangeTimes { request_ms: 0, response_ms: 0 };

/// The bounds for the response to one request, in seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LifetimeBounds {
    min_s: Option<u64>,
    max_s: Option<u64>,
    /// The request has a cookie of the site's key.
    has_keyed_cookie: bool,
}

impl LifetimeBounds {
    /// The bounds for a request with this target and these headers.
    pub fn new(site: &Site, target: &str, headers: &HeaderMap) -> Self {
        if site.ttl.forced_s.is_some() {
            return Self::default();
        }
        // If the origin authorises each client, `min_s` applies to its permissions instead.
        let is_public = |_: &u64| {
            !site.origin_authorizes()
                && ClientCredentials::find(site, headers).is_empty()
                && !site.identity.is_signed(target)
        };
        let min_s = site.ttl.min_s.filter(|seconds| *seconds > 0).filter(is_public);
        let has_keyed_cookie =
            min_s.is_some() && split_cookies(headers).any(|pair| site.key.has_cookie(pair));
        Self { min_s, max_s: site.ttl.max_s, has_keyed_cookie }
    }

    /// The bounds for a response whose lifetime must not grow.
    #[must_use]
    pub fn without_minimum(self) -> Self {
        Self { max_s: self.max_s, ..Self::default() }
    }

    /// Prepares a response from the host that the origin redirected to. Object stores mark every
    /// signed download as `private`, although the origin redirects all clients there.
    pub fn apply_behind_redirect(
        self,
        site: &Site,
        destination: &RequestDestination,
        headers: &mut HeaderMap,
    ) {
        if self.min_s.is_some() && destination.other_host.is_some() {
            remove_caching_headers(site, headers);
        }
    }

    /// Rewrites the caching headers of a response whose lifetime is out of bounds.
    pub fn apply(self, site: &Site, status: StatusCode, headers: &mut HeaderMap) {
        if self == Self::default() || !matches!(status.as_u16(), 200 | 206 | 304 | 404 | 410) {
            return;
        }
        let plain =
            CachingRules { targeted: site.rules.targeted.clone(), ..CachingRules::default() };
        let stated = ResponseDirectives::from_headers(headers, &plain);
        let stated_ms = explicit_lifetime_ms(headers, ON_ARRIVAL, &plain);
        let is_update = status == StatusCode::NOT_MODIFIED;
        let is_unshared = stated.no_store || stated.private || sets_personal_cookie(site, headers);
        if is_unshared || is_stale_from_parent(headers) {
            return;
        }
        if is_update && stated_ms.is_none() && !headers.contains_key(CACHE_CONTROL) {
            // The stored response keeps its bounded lifetime, which restarts.
            return drop(headers.remove(AGE));
        }
        let rules = site.rules.for_status(if is_update { StatusCode::OK } else { status });
        let facts = freshness(headers, ON_ARRIVAL, &rules);
        if is_confirmed_per_use(&facts) {
            return;
        }
        let left_s = facts.fresh_until_ms() / 1_000;
        let is_site_default = stated_ms.is_none() && left_s > 0;
        let max_s = if !is_site_default && !stated.immutable { self.max_s } else { None };
        let min_s = if headers.is_event_stream() { None } else { self.min_s };
        let seconds = left_s.max(min_s.unwrap_or(0)).min(max_s.unwrap_or(u64::MAX));
        let is_public = min_s.is_some();
        let has_windows = stated.stale_if_error.or(stated.stale_while_revalidate).is_some();
        if seconds == left_s && !(is_public && (facts.never_stale || has_windows)) {
            return;
        }
        // Browsers must not begin to keep a page whose lifetime was only for shared caches.
        let is_for_caches = site.ttl.min_s.is_none()
            && stated.s_maxage.is_some()
            && stated.max_age.is_none()
            && !stated.targeted;
        let name = if is_for_caches { "s-maxage" } else { "max-age" };
        let mut control = format!("{name}={seconds}");
        if stated.allows_authorized {
            control.push_str(", public");
        }
        if facts.never_stale && !is_public {
            control.push_str(", must-revalidate");
        }
        let has_own_window = is_public && site.rules.stale_if_error_s.is_some();
        if let Some(window) = stated.stale_if_error
            && !has_own_window
        {
            control.push_str(&format!(", stale-if-error={window}"));
        }
        remove_caching_headers(site, headers);
        hop::set(headers, CACHE_CONTROL, control);
        if !is_update && (facts.validate_always || stated_ms.is_none() || left_s == 0) {
            // Other caches do not know the site's key, which may be all that keeps users apart.
            let cookie = if self.has_keyed_cookie { Some(&COOKIE) } else { None };
            let names = site.key.headers.iter().chain(cookie);
            headers.extend(names.map(|name| (VARY, HeaderValue::from(name.clone()))));
        }
        if !is_update && (facts.validate_always || facts.lifetime_ms == 0) {
            // A private package index shows authenticated users more than anonymous ones.
            // A needless `Cookie` would cost a cache in front of Shoal all its hits.
            let ignores_cookies = status.is_success() && site.cookies.removes_all();
            let names = if ignores_cookies { "Authorization" } else { LOGIN_HEADERS };
            headers.append(VARY, HeaderValue::from_static(names));
        }
    }
}

fn remove_caching_headers(site: &Site, headers: &mut HeaderMap) {
    for name in [AGE, CACHE_CONTROL, EXPIRES, PRAGMA].iter().chain(&site.rules.targeted) {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::headers;
    use crate::site::Sites;

    const INDEX: &str = "ttl = { min_s = 10, max_s = 10, stale_if_error_s = 600 }";
    const FILE: &str = "ttl = { min_s = 10, default_s = 9000 }";
    const TEN: &str = "cache-control: max-age=10";
    const TEN_FOR_ANONYMOUS: &str = "cache-control: max-age=10 | vary: Authorization, Cookie";

    fn bound(keys: &str, request: &str, status: u16, response: &str) -> HeaderMap {
        let text = format!("name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o.test\"\n{keys}");
        let site = Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap();
        let mut response = headers(response);
        let status = StatusCode::from_u16(status).unwrap();
        LifetimeBounds::new(&site, "/", &headers(request)).apply(&site, status, &mut response);
        response
    }

    #[test]
    fn a_response_that_is_confirmed_per_use_gets_no_lifetime() {
        let keys = format!("access = \"origin\"\n{INDEX}");
        let sent = "etag: \"1\" | cache-control: max-age=0";
        assert_eq!(bound(&keys, "", 200, sent), headers(sent));
    }

    #[test]
    fn a_parents_stale_response_gets_no_lifetime() {
        let sent = "cache-control: max-age=0 | cache-status: shoal-0; hit; shoal-stale, shoal; hit";
        assert_eq!(bound(INDEX, "", 200, sent), headers(sent));
    }

    #[test]
    fn other_caches_learn_the_key_of_a_response_that_gets_the_sites_lifetime() {
        let keys = format!("{INDEX}\nkey.headers = [\"x-token\"]");
        let expected = "cache-control: max-age=10 | vary: x-token | vary: Authorization, Cookie";
        assert_eq!(bound(&keys, "x-token: a", 200, ""), headers(expected));
        let expired = bound(&keys, "x-token: a", 200, "cache-control: max-age=60 | age: 100");
        assert_eq!(expired["vary"], "x-token");

        // Without a keyed cookie, `Vary` would only keep the response from browsers.
        let keys = "ttl = { min_s = 10, default_s = 1 }\nkey.cookies = [\"id\"]";
        assert_eq!(bound(keys, "", 200, ""), headers(TEN));
        assert_eq!(bound(keys, "cookie: id=a", 200, ""), headers(&format!("{TEN} | vary: cookie")));
    }

    #[test]
    fn a_response_varies_by_cookies_unless_the_site_removes_them_all() {
        for (cookies, vary) in [
            ("keep = []", "Authorization"),
            ("keep = ['id']", LOGIN_HEADERS),
            ("keep = [], bypass = ['id']", LOGIN_HEADERS),
        ] {
            let keys = format!("{FILE}\ncookies = {{ {cookies} }}");
            assert_eq!(bound(&keys, "", 200, "cache-control: no-cache")["vary"], vary);
        }
    }

    #[test]
    fn public_responses_get_a_lifetime_within_the_bounds() {
        for (keys, status, response, expected) in [
            (INDEX, 200, "cache-control: max-age=600", TEN),
            (INDEX, 200, "cache-control: max-age=300 | age: 900", TEN),
            (INDEX, 200, "cdn-cache-control: max-age=600", TEN),
            (INDEX, 200, "cache-control: max-age=10, stale-if-error=1", TEN),
            (INDEX, 200, "cache-control: max-age=1, proxy-revalidate", TEN),
            (INDEX, 200, "cache-control: no-cache", TEN_FOR_ANONYMOUS),
            (INDEX, 200, "", TEN_FOR_ANONYMOUS),
            (INDEX, 404, "", TEN_FOR_ANONYMOUS),
            (FILE, 404, "", TEN_FOR_ANONYMOUS),
            (INDEX, 304, "cache-control: no-cache", TEN),
            (INDEX, 304, "age: 900", ""),
        ] {
            assert_eq!(bound(keys, "", status, response), headers(expected), "{status} {response}");
        }
    }

    #[test]
    fn a_shortened_lifetime_for_shared_caches_does_not_reach_browsers() {
        let keys = "ttl = { max_s = 60, stale_despite_s_maxage = true }";
        let bounded = bound(keys, "", 200, "cache-control: s-maxage=31536000");
        assert_eq!(bounded, headers("cache-control: s-maxage=60, public"));
    }

    #[test]
    fn other_responses_keep_their_headers() {
        for (keys, status, response) in [
            (INDEX, 200, "cache-control: private, max-age=600"),
            (INDEX, 200, "cache-control: no-store"),
            (INDEX, 200, "cache-control: max-age=600, immutable"),
            (INDEX, 401, ""),
            (INDEX, 302, ""),
            (INDEX, 503, ""),
            (FILE, 200, ""),
            (FILE, 200, "cache-control: max-age=600"),
            ("ttl = { max_s = 10, default_s = 60 }", 200, ""),
            ("", 200, "cache-control: no-cache"),
        ] {
            assert_eq!(bound(keys, "", status, response), headers(response), "{status} {response}");
        }
    }

    #[test]
    fn lifetime_is_never_extended_for_requests_with_credentials() {
        for user in ["authorization: Bearer a", "cookie: a=1", "private-token: a"] {
            for (status, response) in
                [(200, ""), (404, ""), (200, "cache-control: public, no-cache, max-age=60")]
            {
                assert_eq!(bound(INDEX, user, status, response), headers(response), "{user}");
            }
            let strict = bound(INDEX, user, 200, "cache-control: max-age=600, proxy-revalidate");
            assert_eq!(strict, headers("cache-control: max-age=10, must-revalidate"));
        }
    }
}

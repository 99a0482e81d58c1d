//! PURE. Normalises a client's headers before any rule or key reads them.
//!
//! Invariants: a header that the origin will not get because of another header is removed. No header
//! remains by which the origin could read another URL, host or method than the one that the site's
//! rules were applied to. Ordinary headers are not copied.

use std::borrow::Cow;

use http::header::CONNECTION;
use http::{HeaderMap, HeaderName, Method};

use crate::byte_set::ByteSet;
use crate::caching::{compression, shared_files};
use crate::keys::invalidate::is_unsafe;
use crate::message::hop;
use crate::rewrite::links;
use crate::site::Site;
use crate::upstream;

/// Headers that replace the request's path at some origins.
const PATH_OVERRIDES: [&str; 5] =
    ["x-forwarded-path", "x-forwarded-uri", "x-original-uri", "x-original-url", "x-rewrite-url"];
/// Headers that select a virtual host at some origins.
const HOST_OVERRIDES: [&str; 4] =
    ["x-forwarded-host", "x-forwarded-server", "x-host", "x-original-host"];
/// Headers that replace the method at some origins.
const METHOD_OVERRIDES: [&str; 3] =
    ["x-http-method", "x-http-method-override", "x-method-override"];

/// A routed request, without its headers.
#[derive(Clone, Copy)]
pub struct RoutedRequest<'a> {
    /// The site's settings for the target.
    pub site: &'a Site,
    /// The method.
    pub method: &'a Method,
    /// Path and query.
    pub target: &'a str,
    /// It has a body.
    pub has_body: bool,
    /// It must not use the cache, whatever the site's rules say.
    pub must_bypass: bool,
    /// Whether the site serves an authority.
    pub is_own_host: &'a dyn Fn(&str) -> bool,
}

impl RoutedRequest<'_> {
    /// Normalises the headers. Returns whether the request uses the cache.
    pub fn settle_headers(&self, headers: &mut Cow<'_, HeaderMap>) -> bool {
        let Self { site, method, target, .. } = *self;
        remove_withheld(site, headers);
        if links::is_for_linked_host(site, target) || upstream::has_foreign_credentials(site) {
            site.identity.remove_headers(headers.to_mut());
        }
        // Only the origin can interpret a `GET` with a body.
        let is_read = (method == Method::GET || method == Method::HEAD)
            && !self.has_body
            && site.upgrade.requested_protocol(headers).is_none();
        let is_users_file = is_read && shared_files::waives_bypass(site, headers);
        let bypasses = if is_users_file {
            site.bypasses_without_login(headers)
        } else {
            site.bypasses(headers)
        };
        let uses_cache = is_read && !bypasses && !self.must_bypass;
        // A protected file may need all of its user's cookies.
        site.cookies.filter(headers, uses_cache && !is_users_file);
        if uses_cache {
            upstream::packages::unify_accept(site, target, headers);
        }
        // `hop::fill_headers` removes every override from a request that uses the cache. A purge reaches
        // no origin, and names its targets in such headers.
        if !uses_cache && !site.is_purge(method) {
            self.remove_overrides(headers.to_mut());
            compression::restore_origin_tag(site, method, headers.to_mut());
        }
        uses_cache
    }

    /// Removes the overrides that could bypass the site's rules.
    fn remove_overrides(&self, headers: &mut HeaderMap) {
        let is_allowed_method = |name: &str| {
            is_unsafe(self.method) && name.parse().is_ok_and(|named| self.site.allows(&named))
        };
        remove_unless(headers, &PATH_OVERRIDES, &|_| false);
        remove_unless(headers, &HOST_OVERRIDES, self.is_own_host);
        remove_unless(headers, &METHOD_OVERRIDES, &is_allowed_method);
    }
}

/// Removes these headers, unless all their members are allowed.
fn remove_unless(
    headers: &mut HeaderMap,
    names: &[&'static str],
    is_allowed: &dyn Fn(&str) -> bool,
) {
    for name in names.iter().copied().map(HeaderName::from_static) {
        if !hop::members(headers, &name).all(|it| str::from_utf8(it).is_ok_and(is_allowed)) {
            headers.remove(name);
        }
    }
}

/// Whether a header may be the alias of another. One of the two then has unusual punctuation.
fn has_unusual_names(site: &Site, headers: &HeaderMap) -> bool {
    let configured = site.key.headers.iter().chain(site.request_headers.names());
    headers.keys().chain(configured).any(is_unusual_name)
}

fn is_unusual_name(name: &HeaderName) -> bool {
    static UNUSUAL: ByteSet = ByteSet::new(b"!#$%&'*+.^_`|~\"");
    UNUSUAL.has_any(name.as_str().as_bytes())
}

/// Removes the headers that `Connection` names, and the aliases of known ones.
fn remove_withheld(site: &Site, headers: &mut Cow<'_, HeaderMap>) {
    let mut withheld = Vec::new();
    if headers.contains_key(CONNECTION) {
        // A client must not hide its address, which a proxy in front has added to these headers.
        let named = hop::list_connection_options(headers);
        withheld.extend(named.filter(|name| !site.forwarded.replaces(name)));
    }
    if has_unusual_names(site, headers) {
        withheld.extend(headers.keys().filter(|name| is_alias_of_known(site, name)).cloned());
    }
    for name in withheld {
        headers.to_mut().remove(name);
    }
}

/// Whether an origin may take a header for another one that the site or Shoal controls.
fn is_alias_of_known(site: &Site, name: &HeaderName) -> bool {
    let is_alias = |known: &str| hop::is_alias(name.as_str(), known);
    let mut configured = site.key.headers.iter().chain(site.request_headers.names());
    (configured.any(|known| is_alias(known.as_str()))
        || (is_unusual_name(name) && hop::special_names().any(is_alias)))
        && !site.key.headers.contains(name)
}

/// Whether the site has a header in its key that `forwarded.send` writes. The key must then be
/// computed from the headers for the origin.
pub fn has_forwarded_header_in_key(site: &Site) -> bool {
    site.key.headers.iter().any(|name| site.forwarded.replaces(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::headers;
    use crate::site::Sites;

    /// The final headers, and whether the request uses the cache.
    fn settle(keys: &str, method: Method, has_body: bool, lines: &str) -> (HeaderMap, bool) {
        let text = format!("name = \"a\"\nhosts = [\"a.test\"]\norigin = \"http://o\"\n{keys}");
        let site = Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap();
        let is_own_host = &|host: &str| host == "a.test";
        let request = RoutedRequest {
            site: &site,
            method: &method,
            target: "/",
            has_body,
            must_bypass: false,
            is_own_host,
        };
        let mut sent = Cow::Owned(headers(lines));
        let uses_cache = request.settle_headers(&mut sent);
        (sent.into_owned(), uses_cache)
    }

    #[test]
    fn headers_that_the_origin_would_miss_or_misread_are_gone() {
        let keys = "key.headers = [\"x-tenant\"]\nrequest_headers.remove = [\"x-admin\"]";
        let kept = "connection: x-lang, cookie, authorization | authorization: a | api_key: 1";
        let gone = "x-lang: fr | cookie: a=1 | x_tenant: b | x.admin: 1 | x_forwarded_host: c";
        let settled = settle(keys, Method::GET, false, &format!("{kept} | {gone}"));
        assert_eq!(settled, (headers(kept), true));
    }

    #[test]
    fn uncached_requests_cannot_name_another_url_host_or_method() {
        let lines = "x-original-url: /a | x-forwarded-host: b.test, a.test | x-host: a.test | \
                     x-http-method-override: DELETE";
        assert_eq!(settle("", Method::GET, true, lines), (headers("x-host: a.test"), false));
        let of_form = headers("x-host: a.test | x-http-method-override: DELETE");
        assert_eq!(settle("", Method::POST, true, lines).0, of_form);
        let limited = settle("methods = [\"POST\"]", Method::POST, true, lines);
        assert_eq!(limited.0, headers("x-host: a.test"));
    }

    #[test]
    fn a_bypass_cookie_counts_in_every_spelling() {
        let keys = "cookies = { bypass = [\"session\"], keep = [] }";
        for cookie in ["session=1", "Session =1", "a=b, session=1", "a=b session=1", "%73ession=1"]
        {
            let line = format!("cookie: {cookie}");
            assert_eq!(settle(keys, Method::GET, false, &line), (headers(&line), false));
        }
        assert_eq!(settle(keys, Method::GET, false, "cookie: a=session"), (headers(""), true));
    }
}

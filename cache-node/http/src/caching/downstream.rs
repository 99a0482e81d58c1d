//! PURE. Tells browsers and other caches a response's lifetime, or that it is stale.
//!
//! `Age` is not enough: nginx ignores it, it is below the lifetime after a soft purge, and a site's
//! lifetime is not in the headers at all. So a stale response states a lifetime of 0.
//!
//! Invariant: a later `304` replaces every header that this module has changed, so that no cache keeps
//! the lifetime of 0.

use http::header::{CACHE_CONTROL, EXPIRES, ORIGIN};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use shoal_proto::Freshness;

use super::syntax::split_unquoted;
use crate::message::hop::{self, HeaderLookup};
use crate::site::Site;

/// A directive without a meaning, which caches ignore (RFC 9111 section 5.2.3).
const RESET: &str = "fresh";

/// Adds the site's `browser_ttl` to content without a lifetime, for which browsers would guess one. A
/// response that is not stored may be one user's.
pub fn add_browser_lifetime(
    site: &Site,
    status: StatusCode,
    is_stored: bool,
    headers: &mut HeaderMap,
) {
    let ttl = site.browser_ttl;
    let seconds =
        if site.rules.is_for_files && !headers.is_html() { ttl.files_s } else { ttl.pages_s };
    if let Some(seconds) = seconds
        && matches!(status.as_u16(), 200 | 206 | 304)
        && headers.get(CACHE_CONTROL).is_none_or(|control| control == RESET)
        && !headers.contains_key(EXPIRES)
    {
        // A cache in front knows neither the site's key nor its signatures.
        let is_public = is_stored
            && site.key.cookies.is_empty()
            && site.key.headers.iter().all(|name| name == ORIGIN)
            && !site.origin_authorizes()
            && !site.signed_urls.is_enabled();
        let audience = if is_public { "" } else { ", private" };
        hop::set(headers, CACHE_CONTROL, format!("max-age={seconds}{audience}"));
    }
}

/// Sets all lifetimes of a response to 0.
pub fn mark_stale(site: &Site, headers: &mut HeaderMap) {
    // A `304` does not repeat these, so they are removed. Their restrictions must stay.
    let is_targeted = |name: &&HeaderName| {
        name.as_str().ends_with("-cache-control") || site.rules.targeted.contains(name)
    };
    let targeted: Vec<_> = headers.keys().filter(is_targeted).cloned().collect();
    for name in targeted {
        if !hop::members(headers, &name).any(is_restriction) {
            headers.remove(name);
        }
    }
    let control = hop::join_header(headers, &CACHE_CONTROL);
    if headers.contains_key(EXPIRES) {
        headers.insert(EXPIRES, HeaderValue::from_static("0"));
        if control.is_none() {
            return;
        }
    }
    let control = control.unwrap_or_default();
    let mut directives: Vec<&[u8]> = vec![b"max-age=0"];
    for (directive, _) in split_unquoted(&control, b',') {
        let directive = directive.trim_ascii();
        if starts_with_any(directive, &["s-maxage"]) {
            directives.push(b"s-maxage=0");
        } else if !starts_with_any(directive, &["max-age", "immutable", RESET]) {
            directives.push(directive);
        }
    }
    hop::set(headers, CACHE_CONTROL, directives.join(&b", "[..]));
}

/// Gives a `304` a `Cache-Control`, if [`mark_stale`] may have added one to the client's copy.
pub fn reset_stale_mark(stored: &Freshness, not_modified: &mut HeaderMap) {
    let serves_stale = stored.stale_if_error_ms > 0 || stored.stale_while_revalidate_ms > 0;
    if serves_stale && !not_modified.contains_key(EXPIRES) {
        not_modified.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static(RESET));
    }
}

/// Whether any of these directives keeps a shared cache from reusing the response.
pub(crate) fn is_restriction(directives: &[u8]) -> bool {
    let mut each = directives.split(|byte| *byte == b',');
    each.any(|it| starts_with_any(it.trim_ascii(), &["private", "no-store", "no-cache"]))
}

fn starts_with_any(directive: &[u8], names: &[&str]) -> bool {
    names.iter().any(|name| {
        directive.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name.as_bytes()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::headers;
    use crate::site::Sites;

    #[test]
    fn a_stale_response_loses_its_lifetimes_and_keeps_its_restrictions() {
        let text = "name = 'a'\nhosts = ['a']\norigin = 'http://o'";
        let site = Sites::new(vec![toml::from_str(text).unwrap()]).unwrap().get("a").unwrap();
        for (stored, sent) in [
            ("", "cache-control: max-age=0"),
            ("expires: Fri, 01 Jan 2100 00:00:00 GMT", "expires: 0"),
            ("cache-control: private, Max-Age=9, immutable", "cache-control: max-age=0, private"),
            ("cache-control: s-maxage=9", "cache-control: max-age=0, s-maxage=0"),
            ("surrogate-control: max-age=9", "cache-control: max-age=0"),
            ("cdn-cache-control: private", "cdn-cache-control: private | cache-control: max-age=0"),
        ] {
            let mut response = headers(stored);
            mark_stale(&site, &mut response);
            assert_eq!(response, headers(sent), "{stored}");
        }
    }
}

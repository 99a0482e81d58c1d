//! PURE. Names the headers, cookies and query parameters that cost a site its hits, in the form
//! `cookie _ga`.
//!
//! Invariants: this module decides nothing, and returns no value of a header, cookie or parameter.
//! Clients choose the names, so a name is truncated where it stops looking like one.

use http::HeaderMap;
use http::header::{COOKIE, HeaderName, REFERER, SET_COOKIE, USER_AGENT, VARY};

use super::audience::ClientCredentials;
use super::uncached::UncachedReason;
use crate::config::cookies::may_contain;
use crate::config::known_names::find_tracking_pattern;
use crate::message::cookies::{cookie_name, split_cookies};
use crate::message::hop;
use crate::site::Site;

/// Most names in one list.
const NAMES_MAX: usize = 8;
/// Most bytes that are shown of a name.
const NAME_BYTES_MAX: usize = 48;
/// A word of this length may be an identifier if it has a digit.
const IDENTIFIER_BYTES_MIN: usize = 8;
/// A longer word may be an identifier even without a digit.
const WORD_BYTES_MAX: usize = 24;

/// The segments of a request that give its visitor a separate copy of a cacheable response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SplittingNames {
    /// The cookies outside the cache key, if the response varies by `Cookie`.
    pub cookies: Vec<String>,
    /// The headers in `Vary` that differ between most visitors.
    pub headers: Vec<String>,
    /// The tracking parameters in the cache key.
    pub parameters: Vec<String>,
}

impl SplittingNames {
    /// Finds them in a request's final form.
    pub fn find(site: &Site, target: &str, request: &HeaderMap, response: &HeaderMap) -> Self {
        let splits = |name: &HeaderName| {
            request.contains_key(name)
                && !site.request_headers.changes(name)
                && hop::members(response, &VARY).any(|it| it.eq_ignore_ascii_case(name.as_ref()))
        };
        let mut names = Self::default();
        if splits(&COOKIE) {
            let unkeyed = split_cookies(request).filter(|pair| !site.key.has_cookie(pair));
            names.cookies = name_cookies(unkeyed);
        }
        let headers = [USER_AGENT, REFERER].into_iter().filter(splits);
        names.headers = headers.map(|name| format!("header {name}")).collect();
        let keyed = site.key.target(target);
        if let Some((_, query)) = keyed.split_once('?') {
            let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
            let tracking = pairs.filter_map(|(name, _)| find_tracking_pattern(name));
            names.parameters = collect_names(tracking.map(|glob| format!("parameter {glob}")));
        }
        names
    }

    /// Each list with the reason under which a site's figures count it.
    pub fn list_by_reason(&self) -> [(&'static str, &[String]); 3] {
        [
            ("variant", self.cookies.as_slice()),
            ("variant", self.headers.as_slice()),
            ("tracking", self.parameters.as_slice()),
        ]
    }
}

/// The path of a target, and its parameters without the tracking ones.
pub fn list_page_segments(target: &str) -> Vec<&str> {
    let is_tracking = |segment: &str| {
        segment.split_once('=').and_then(|(name, _)| find_tracking_pattern(name)).is_some()
    };
    target.split(['?', '&']).filter(|segment| !is_tracking(segment)).collect()
}

/// The names behind a reason, if it has any. For [`UncachedReason::Credentials`], `request` must be
/// the headers for the origin.
pub fn list_costly_names(
    reason: UncachedReason,
    site: &Site,
    request: &HeaderMap,
    response: &HeaderMap,
) -> Vec<String> {
    match reason {
        UncachedReason::Credentials => name_credentials(site, request),
        UncachedReason::SetCookie => {
            let lines = response.get_all(SET_COOKIE).into_iter();
            name_cookies(lines.filter_map(|it| it.as_bytes().split(|byte| *byte == b';').next()))
        }
        UncachedReason::BypassCookie => {
            let matched = site.cookies.bypass.iter().filter(|glob| {
                split_cookies(request).any(|pair| may_contain(std::slice::from_ref(glob), pair))
            });
            collect_names(matched.map(|glob| format_name("cookie", glob)))
        }
        UncachedReason::BypassIf => {
            let parameter = site.bypass_parameter.iter().map(|name| format_name("parameter", name));
            let header = site.bypass_if.find_header(request);
            parameter.chain(header.map(|name| format_name("header", name))).collect()
        }
        _ => Vec::new(),
    }
}

fn name_credentials(site: &Site, request: &HeaderMap) -> Vec<String> {
    let credentials = ClientCredentials::find(site, request);
    let mut guest = request.clone();
    credentials.remove(site, &mut guest);
    // The guest's cookies are a subsequence of the client's.
    let mut kept = split_cookies(&guest).peekable();
    let cookies = name_cookies(split_cookies(request).filter(|it| kept.next_if_eq(it).is_none()));
    let headers = credentials.list_names().into_iter().filter(|name| *name != "cookie");
    collect_names(headers.map(|name| format_name("header", name)).chain(cookies))
}

/// Skips a pair without a value: it may be a cookie without a name, such as padded Base64.
fn name_cookies<'a>(pairs: impl Iterator<Item = &'a [u8]>) -> Vec<String> {
    let named = pairs.filter(|pair| pair.split(|it| *it == b'=').skip(1).any(|it| !it.is_empty()));
    let names = named.map(|pair| String::from_utf8_lossy(cookie_name(pair)));
    collect_names(names.map(|name| format_name("cookie", &name)))
}

fn collect_names(names: impl Iterator<Item = String>) -> Vec<String> {
    let mut names: Vec<_> = names.take(NAMES_MAX).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Replaces the rest of a name with `*`, from the first word that may be an identifier or markup.
fn format_name(kind: &str, name: &str) -> String {
    const SEPARATORS: [char; 3] = ['-', '_', '.'];
    let mut shown = 0;
    for segment in name.split_inclusive(SEPARATORS) {
        let word = segment.trim_end_matches(SEPARATORS).as_bytes();
        let is_plain = word.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'*')
            && word.len() <= WORD_BYTES_MAX
            && (word.len() < IDENTIFIER_BYTES_MIN || !word.iter().any(u8::is_ascii_digit));
        if !is_plain || shown + segment.len() > NAME_BYTES_MAX {
            return format!("{kind} {}*", &name[..shown]);
        }
        shown += segment.len();
    }
    format!("{kind} {name}")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::headers_tests::headers;
    use crate::site::Sites;

    fn read_site(keys: &str) -> Arc<Site> {
        let text = format!("name = 'a'\nhosts = ['a']\norigin = 'http://o'\n{keys}");
        Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
    }

    #[test]
    fn credentials_are_named_without_values_identifiers_or_markup() {
        let site = read_site("cookies.harmless = ['theme']");
        let request = headers(
            "accept: a | x-key: hush | cookie: sid=hush; theme=a; hush; hush==; in_0f3a9c77=1; a_<b>=1",
        );
        let names = list_costly_names(UncachedReason::Credentials, &site, &request, &headers(""));
        assert_eq!(names, ["cookie a_*", "cookie in_*", "cookie sid", "header x-key"]);
    }

    #[test]
    fn only_what_splits_copies_by_accident_is_named() {
        let site = read_site("key = { ignore = ['gclid'], cookies = ['lang'] }");
        let request = headers("cookie: lang=de; seen=1 | user-agent: a | referer: b");
        let target = "/a?page=2&gclid=1&fbclid=2&utm_source=a&utm_medium=b";
        let varied = headers("vary: Cookie, User-Agent");
        let names = SplittingNames::find(&site, target, &request, &varied);
        assert_eq!(names.cookies, ["cookie seen"]);
        assert_eq!(names.headers, ["header user-agent"]);
        assert_eq!(names.parameters, ["parameter fbclid", "parameter utm_*"]);
        let plain = SplittingNames::find(&site, "/a?page=2", &request, &headers(""));
        assert_eq!(plain, SplittingNames::default());
    }
}

//! PURE. Selects the parts of a request that belong to its cache key, by a site's `key` setting.

use std::borrow::Cow;
use std::collections::BTreeSet;

use http::header::COOKIE;
use http::{HeaderMap, HeaderName};
use shoal_proto::ObjectKey;

use super::cache_options::KeyConfig;
use super::client_credentials::IdentityRules;
use super::errors::InvalidSetting;
use super::known_names::{TRACKING, find_tracking_pattern};
use super::lists::{header_name, read_list};
use super::query::{QueryConfig, QueryKeyword};
use crate::hash::{add_field, to_key};
use crate::message::cookies::{
    has_open_quote, list_possible_names, may_match_name, retain_cookies, split_cookies,
};
use crate::message::hop;
use crate::uri::glob::glob_matches;
use crate::uri::target;

/// The parts of a request, besides the path, that belong to the cache key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRules {
    /// The only query parameters in the key; `None` for all.
    pub(crate) query: Option<BTreeSet<String>>,
    pub(crate) ignore: Vec<String>,
    pub(crate) sort: bool,
    /// Even responses for one client are requested with the key's target.
    pub strip: bool,
    pub(crate) headers: Vec<HeaderName>,
    pub(crate) cookies: Vec<String>,
    pub(crate) scheme: bool,
    /// Identifies the credentials to omit from the key, if clients with different credentials share
    /// content.
    pub(crate) bare: Option<IdentityRules>,
}

impl KeyRules {
    /// Removes query parameters that are not part of the key. Shared responses are requested with the
    /// same target, so these parameters cannot change what other clients receive.
    pub fn target<'a>(&self, target: &'a str) -> Cow<'a, str> {
        match self.bare.as_ref().map(|rules| rules.resource(target)) {
            Some(Cow::Owned(bare)) => Cow::Owned(self.filter_query(&bare).into_owned()),
            Some(Cow::Borrowed(bare)) => self.filter_query(bare),
            None => self.filter_query(target),
        }
    }

    /// Whether the site's `key` removes or reorders query parameters.
    pub fn changes_query(&self) -> bool {
        self.query.is_some() || !self.ignore.is_empty() || self.sort
    }

    /// Whether `ignore` has the list of tracking parameters.
    pub fn ignores_tracking(&self) -> bool {
        self.ignore.iter().any(|glob| glob == TRACKING)
    }

    fn filter_query<'a>(&self, target: &'a str) -> Cow<'a, str> {
        let Some((path, query)) = target.split_once('?') else {
            return Cow::Borrowed(target);
        };
        if !self.changes_query() {
            return Cow::Borrowed(target);
        }
        let is_in_key = |pair: &&str| {
            let name = parameter(pair);
            let named = self.query.as_ref().is_none_or(|names| names.contains(&*name));
            let ignores = |glob: &String| match glob.as_str() {
                TRACKING => find_tracking_pattern(&name).is_some(),
                _ => glob_matches(glob, &name),
            };
            named && !self.ignore.iter().any(ignores)
        };
        let mut pairs: Vec<&str> = query.split('&').filter(is_in_key).collect();
        if self.sort {
            pairs.sort_by_cached_key(|pair| parameter(pair).into_owned());
        }
        target::with_parameters(path, &pairs)
    }

    /// Removes the cookies that are not part of the key.
    pub fn keep_keyed_cookies(&self, headers: &mut HeaderMap) {
        if self.headers.contains(&COOKIE) {
            return;
        }
        retain_cookies(headers, |pair| self.has_cookie(pair));
    }

    /// Whether a pair is one of `key.cookies`, in its usual spelling.
    pub(crate) fn has_cookie(&self, pair: &[u8]) -> bool {
        self.cookies.iter().any(|name| find_value(pair, name).is_some())
    }

    /// Whether the request's whole `Cookie` header belongs to its key.
    pub(crate) fn has_all_cookies(&self, headers: &HeaderMap) -> bool {
        self.headers.contains(&COOKIE) || self.has_unclear_cookies(headers)
    }

    /// Whether origins may disagree about the value of one of `key.cookies`: it is repeated, spelled
    /// unusually, or follows an open quote.
    fn has_unclear_cookies(&self, headers: &HeaderMap) -> bool {
        self.cookies.iter().any(|name| {
            let names = split_cookies(headers).flat_map(list_possible_names);
            let count = names.filter(|other| may_match_name(name, other)).count();
            let is_present = cookie(headers, name).is_some();
            count > usize::from(is_present)
                || (is_present && split_cookies(headers).any(has_open_quote))
        })
    }

    /// Whether all requests for a URL have the same key.
    pub fn depends_only_on_url(&self) -> bool {
        self.headers.is_empty() && self.cookies.is_empty() && !self.scheme
    }

    /// The key of a request for the URL whose own key is `url`. They differ if headers, cookies or
    /// the scheme belong to the key. A purge of the URL covers all of these keys, as it does
    /// variants.
    pub fn key(
        &self,
        secret: &[u8; 32],
        url: ObjectKey,
        headers: &HeaderMap,
        secure: bool,
    ) -> ObjectKey {
        if self.depends_only_on_url() {
            return url;
        }
        let mut hasher = blake3::Hasher::new_keyed(secret);
        hasher.update(b"shoal keyed v1").update(url.as_bytes());
        let mut add = |found: Option<&[u8]>| {
            hasher.update(&[u8::from(found.is_some())]);
            add_field(&mut hasher, found.unwrap_or_default());
        };
        for name in &self.headers {
            add(hop::join_header(headers, name).as_deref());
        }
        for name in &self.cookies {
            add(cookie(headers, name));
        }
        add(self.scheme.then_some(&[u8::from(secure)]));
        if self.has_unclear_cookies(headers) {
            add(hop::join_header(headers, &COOKIE).as_deref());
        }
        to_key(&hasher)
    }
}

/// The normalised name of a query parameter.
fn parameter(pair: &str) -> Cow<'_, str> {
    target::normalize(pair.split('=').next().unwrap_or(pair))
}

/// The value of the first cookie with this name.
fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a [u8]> {
    split_cookies(headers).find_map(|pair| find_value(pair, name))
}

fn find_value<'a>(pair: &'a [u8], name: &str) -> Option<&'a [u8]> {
    pair.strip_prefix(name.as_bytes())?.strip_prefix(b"=")
}

pub(crate) fn read_key(config: &KeyConfig, entries_max: usize) -> Result<KeyRules, InvalidSetting> {
    const WRITE: &str = "write at most 64 names each, without '&' and '='";
    let KeyConfig { query, ignore, sort, strip, headers, cookies, scheme } = config;
    let is_plain = |name: &str| !name.is_empty() && !name.contains(['&', '=', '#', ' ', ';']);
    for list in [query.names(), ignore, headers, cookies] {
        read_list(list, entries_max, "names", WRITE, |name| is_plain(name).then_some(()))?;
    }
    let mut headers = read_list(headers, entries_max, "names", WRITE, header_name)?;
    headers.sort_unstable_by(|one, other| one.as_str().cmp(other.as_str()));
    headers.dedup();
    let normal = |name: &String| target::normalize(name).into_owned();
    let query = match query {
        QueryConfig::Word(QueryKeyword::All) => None,
        QueryConfig::Word(QueryKeyword::None) => Some(BTreeSet::new()),
        QueryConfig::Names(names) => Some(names.iter().map(normal).collect()),
    };
    Ok(KeyRules {
        query,
        ignore: ignore.iter().map(normal).collect(),
        sort: *sort,
        strip: *strip,
        headers,
        cookies: cookies.iter().cloned().collect::<BTreeSet<_>>().into_iter().collect(),
        scheme: *scheme,
        bare: None,
    })
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    const SECRET: [u8; 32] = [7; 32];

    fn rules(text: &str) -> KeyRules {
        read_key(&toml::from_str(text).unwrap(), crate::config::lists::LIST_MAX).unwrap()
    }

    #[test]
    fn parameters_outside_the_key_are_removed_from_the_target() {
        let filtered = |text: &str, target: &str| rules(text).target(target).into_owned();
        assert_eq!(filtered("", "/a?b=1&a=2&"), "/a?b=1&a=2&");
        assert_eq!(filtered("query = \"none\"", "/a?b=1"), "/a");
        assert_eq!(filtered("query = [\"v\", \"w\"]", "/a?x=1&v=2&v=1&w"), "/a?v=2&v=1&w");
        assert_eq!(filtered("query = [\"v\"]", "/a?x=1"), "/a");
        let ignore = "ignore = [\"utm_*\", \"fbclid\"]\nsort = true";
        assert_eq!(filtered(ignore, "/a?utm_source=x&b=2&a=9&a=1&fbclid=z"), "/a?a=9&a=1&b=2");
        assert_eq!(filtered(ignore, "/a"), "/a");
        assert_eq!(filtered("ignore = ['@tracking']", "/a?gclid=1&v=2&utm_id=3"), "/a?v=2");
        assert_eq!(
            filtered(ignore, "/a?%75tm_source=x&%62=2&a=9"),
            "/a?a=9&%62=2",
            "as it was sent"
        );
        assert_eq!(
            filtered("query = [\"größe\"]", "/a?gr%c3%b6%c3%9fe=1&x=2"),
            "/a?gr%c3%b6%c3%9fe=1"
        );
    }

    #[test]
    fn key_includes_only_configured_headers_cookies_and_scheme() {
        let mut headers = HeaderMap::new();
        headers.insert("x-tenant", HeaderValue::from_static("a"));
        headers.insert(COOKIE, HeaderValue::from_static("lang=de; theme=dark"));
        let url = ObjectKey::new([1; 32]);
        let key = |text: &str, headers: &HeaderMap, secure| {
            rules(text).key(&SECRET, url, headers, secure)
        };
        assert_eq!(key("", &headers, true), url);
        let tenant = "headers = [\"X-Tenant\"]";
        let mut other = headers.clone();
        other.insert("x-tenant", HeaderValue::from_static("b"));
        assert_ne!(key(tenant, &headers, true), key(tenant, &other, true));
        assert_ne!(key(tenant, &headers, true), key(tenant, &HeaderMap::new(), true));
        assert_eq!(key(tenant, &headers, true), key(tenant, &headers, false));
        let cookie = "cookies = [\"lang\"]";
        other.insert(COOKIE, HeaderValue::from_static("theme=light; lang=de"));
        assert_eq!(key(cookie, &headers, true), key(cookie, &other, true));
        other.insert(COOKIE, HeaderValue::from_static("xlang=de; lang=en"));
        assert_ne!(key(cookie, &headers, true), key(cookie, &other, true));
        assert_ne!(key("scheme = true", &headers, true), key("scheme = true", &headers, false));
    }
}

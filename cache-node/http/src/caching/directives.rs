//! Parses `Cache-Control` (RFC 9111 section 5.2) and a site's targeted fields (RFC 9213).
//!
//! The first targeted field that a response has replaces `Cache-Control`, so that an origin can
//! address this cache alone. The default order is `Shoal-Cache-Control`, `CDN-Cache-Control`,
//! `Surrogate-Control`.
//!
//! Invariants: names are not case-sensitive; quoted text is never parsed as a directive; numbers
//! saturate. Restrictive directives apply even if their value is malformed, permissive ones only if
//! it is well-formed. A malformed number of seconds means 0.

use http::header::{CACHE_CONTROL, EXPIRES, LAST_MODIFIED, PRAGMA};
use http::{HeaderMap, HeaderName};
use sfv::{BareItem, ListEntry};

use super::syntax::{delta_seconds, split_unquoted};
use super::{file_types, surrogate};
use crate::config::rules::{CachingRules, ClientDirectives, SURROGATE_CONTROL};
use crate::message::chain;
use crate::message::hop::{HeaderLookup, members};

/// The directives of a response for a shared cache. Times are in seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResponseDirectives {
    /// `no-store`.
    pub no_store: bool,
    /// `no-cache`, with or without field names: both are treated alike.
    pub no_cache: bool,
    /// `private`, with or without field names.
    pub private: bool,
    /// `must-revalidate` or `proxy-revalidate`.
    pub must_revalidate: bool,
    /// `must-understand`.
    pub must_understand: bool,
    /// `immutable` (RFC 8246).
    pub immutable: bool,
    /// `public`, `s-maxage` or `must-revalidate`: RFC 9111 section 3.5.
    pub allows_authorized: bool,
    /// `s-maxage`; 0 when malformed or contradictory.
    pub s_maxage: Option<u64>,
    /// `max-age`; 0 when malformed or contradictory.
    pub max_age: Option<u64>,
    /// `stale-while-revalidate` (RFC 5861 section 3); 0 when malformed.
    pub stale_while_revalidate: Option<u64>,
    /// `stale-if-error` (RFC 5861 section 4); 0 when malformed.
    pub stale_if_error: Option<u64>,
    /// The directives come from a targeted field, so `Cache-Control` and `Expires` are ignored (RFC
    /// 9213 section 2.2).
    pub targeted: bool,
    /// `max_age` comes from the site's settings, not from the response.
    pub is_site_ttl: bool,
}

impl ResponseDirectives {
    /// Whether a shared cache must not store the response, if it understands the status.
    pub(crate) fn forbids_sharing(&self) -> bool {
        self.private || (self.no_store && !self.must_understand)
    }

    /// Reads the directives of a response and applies the site's rules.
    pub fn from_headers(headers: &HeaderMap, rules: &CachingRules) -> Self {
        let mut found = Self::stated(headers, rules);
        // A stored event stream would replay old events as new ones.
        if headers.is_event_stream() {
            return found;
        }
        if chain::is_stale_from_parent(headers) {
            // The parent decides how long its stale copy is served, so it must see every request.
            return Self {
                max_age: Some(0),
                s_maxage: None,
                must_revalidate: true,
                immutable: false,
                stale_while_revalidate: None,
                stale_if_error: None,
                ..found
            };
        }
        if rules.forced_ttl_s.is_some() {
            found = Self {
                max_age: rules.forced_ttl_s,
                targeted: true,
                is_site_ttl: true,
                allows_authorized: found.allows_authorized,
                stale_while_revalidate: found.stale_while_revalidate,
                stale_if_error: found.stale_if_error,
                ..Self::default()
            };
        } else if found.has_no_caching_directive()
            && (found.targeted || !headers.contains_key(EXPIRES))
        {
            found.max_age = Self::find_default_lifetime(headers, rules);
            found.is_site_ttl = found.max_age.is_some();
        } else if let Some(seconds) = found.find_no_cache_lifetime(headers, rules) {
            found = Self { max_age: Some(seconds), no_cache: false, is_site_ttl: true, ..found };
        }
        let windows = (rules.stale_while_revalidate_s, rules.stale_if_error_s);
        found.stale_while_revalidate = found.stale_while_revalidate.or(windows.0);
        found.stale_if_error = found.stale_if_error.or(windows.1);
        found
    }

    /// The site's lifetime for a response that states none.
    fn find_default_lifetime(headers: &HeaderMap, rules: &CachingRules) -> Option<u64> {
        let seconds = rules.default_ttl_s?;
        let is_embedded = || file_types::is_code(headers) || file_types::is_media(headers);
        if !rules.is_for_files || !headers.has_type() || is_embedded() {
            return Some(seconds);
        }
        rules.download_ttl_s.filter(|_| file_types::is_file(headers))
    }

    /// The site's lifetime for code from a disk. Flask and Express want such files validated by default.
    fn find_no_cache_lifetime(&self, headers: &HeaderMap, rules: &CachingRules) -> Option<u64> {
        let seconds = rules.default_ttl_s.and(rules.no_cache_ttl_s)?;
        let is_deliberate = self.forbids_sharing() || self.targeted || self.s_maxage.is_some();
        let applies = rules.is_for_files
            && (self.no_cache || self.max_age == Some(0))
            && !is_deliberate
            && file_types::is_code(headers)
            && headers.contains_key(LAST_MODIFIED);
        applies.then_some(seconds)
    }

    /// Whether the response neither states a lifetime nor forbids caching.
    fn has_no_caching_directive(&self) -> bool {
        let forbidden = self.no_store || self.no_cache || self.private;
        !forbidden && self.s_maxage.or(self.max_age).is_none()
    }

    pub(super) fn stated(headers: &HeaderMap, rules: &CachingRules) -> Self {
        // RFC 9213 section 2.2: the first field that is present and well-formed applies.
        if let Some(targeted) = rules.targeted.iter().find_map(|name| targeted(headers, name)) {
            return targeted;
        }
        let mut found = Self::default();
        let quotes_closed = for_each(headers, |directive| found.add(directive));
        if !quotes_closed {
            // RFC 9111 section 4.2.1 encourages caches to treat unclear freshness as stale.
            found.s_maxage = found.s_maxage.map(|_| 0);
            found.max_age = Some(0);
            found.stale_while_revalidate = None;
            found.stale_if_error = None;
            found.allows_authorized = false;
        }
        found
    }

    fn add(&mut self, (name, value): Directive<'_>) {
        let is_plain = value == DirectiveValue::Absent;
        match name.to_ascii_lowercase().as_slice() {
            b"no-store" => self.no_store = true,
            b"no-cache" => self.no_cache = true,
            b"private" => self.private = true,
            b"must-understand" => self.must_understand = true,
            b"immutable" => self.immutable |= is_plain,
            b"proxy-revalidate" => self.must_revalidate = true,
            b"must-revalidate" => {
                self.must_revalidate = true;
                self.allows_authorized |= is_plain;
            }
            b"public" => self.allows_authorized |= is_plain,
            b"s-maxage" => {
                self.allows_authorized |= matches!(value, DirectiveValue::Seconds(_));
                merge(&mut self.s_maxage, value);
            }
            b"max-age" => merge(&mut self.max_age, value),
            b"stale-while-revalidate" => merge(&mut self.stale_while_revalidate, value),
            b"stale-if-error" => merge(&mut self.stale_if_error, value),
            _ => {}
        }
    }
}

/// The directives of a request. Times are in seconds. The default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestDirectives {
    /// `no-cache`.
    pub no_cache: bool,
    /// `no-store`.
    pub no_store: bool,
    /// `only-if-cached`.
    pub only_if_cached: bool,
    /// `max-age`; 0 when malformed.
    pub max_age: Option<u64>,
    /// `min-fresh`; 0 when malformed.
    pub min_fresh: Option<u64>,
    /// `max-stale`; `u64::MAX` if it has no value.
    pub max_stale: Option<u64>,
}

impl RequestDirectives {
    /// Reads the directives that the site honours.
    pub fn from_headers(headers: &HeaderMap, honoured: ClientDirectives) -> Self {
        if honoured == ClientDirectives::Ignore {
            return Self::default();
        }
        let all = honoured == ClientDirectives::All;
        let mut found = Self::default();
        for_each(headers, |(name, value)| match name.to_ascii_lowercase().as_slice() {
            b"only-if-cached" => found.only_if_cached = true,
            b"max-stale" if value == DirectiveValue::Absent => found.max_stale = Some(u64::MAX),
            b"max-stale" => merge(&mut found.max_stale, value),
            b"no-cache" if all => found.no_cache = true,
            b"no-store" if all => found.no_store = true,
            b"max-age" if all => merge(&mut found.max_age, value),
            b"min-fresh" if all => merge(&mut found.min_fresh, value),
            _ => {}
        });
        // RFC 9111 section 5.4: `Pragma` replaces a missing `Cache-Control`.
        if all && !headers.contains_key(CACHE_CONTROL) {
            found.no_cache =
                members(headers, &PRAGMA).any(|word| word.eq_ignore_ascii_case(b"no-cache"));
        }
        found
    }
}

/// Whether `Cache-Control` has a directive without a value.
pub(super) fn has_directive(headers: &HeaderMap, wanted: &str) -> bool {
    let mut is_found = false;
    for_each(headers, |(name, _)| is_found |= name.eq_ignore_ascii_case(wanted.as_bytes()));
    is_found
}

/// Adds a value; contradictory and malformed ones result in 0 (RFC 9111 section 4.2.1).
fn merge(kept: &mut Option<u64>, value: DirectiveValue) {
    let seconds = if let DirectiveValue::Seconds(seconds) = value { seconds } else { 0 };
    *kept = Some(if kept.is_none_or(|before| before == seconds) { seconds } else { 0 });
}

/// The value of a directive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DirectiveValue {
    Absent,
    /// `delta-seconds` (RFC 9111 section 1.2.2), with or without quotes; saturating.
    Seconds(u64),
    Other,
}

/// A directive's name and value.
type Directive<'a> = (&'a [u8], DirectiveValue);

/// Calls `found` for each directive in all `Cache-Control` lines. Returns false if a line ends
/// within a quoted string.
fn for_each(headers: &HeaderMap, mut found: impl FnMut(Directive<'_>)) -> bool {
    let mut quotes_closed = true;
    for (piece, closed) in
        headers.get_all(CACHE_CONTROL).iter().flat_map(|line| split_unquoted(line.as_bytes(), b','))
    {
        quotes_closed &= closed;
        parse_piece(piece.trim_ascii()).into_iter().for_each(&mut found);
    }
    quotes_closed
}

fn parse_piece(piece: &[u8]) -> Option<Directive<'_>> {
    let end = piece.iter().position(|byte| !is_token(*byte)).unwrap_or(piece.len());
    let (name, rest) = piece.split_at(end);
    let value = match rest {
        [] => DirectiveValue::Absent,
        [b'=', b'"', text @ .., b'"'] | [b'=', text @ ..] => {
            delta_seconds(text).map_or(DirectiveValue::Other, DirectiveValue::Seconds)
        }
        _ => DirectiveValue::Other,
    };
    (!name.is_empty()).then_some((name, value))
}

/// Reads `Surrogate-Control`; `None` if none of its directives concerns caching.
fn read_surrogate(headers: &HeaderMap) -> Option<ResponseDirectives> {
    let found = surrogate::parse_directives(headers)?;
    let no_store = found.no_store;
    let max_age = found.max_age;
    let stated = if no_store || max_age.is_some() {
        ResponseDirectives { targeted: true, no_store, max_age, ..ResponseDirectives::default() }
    } else {
        let untargeted = CachingRules { targeted: Vec::new(), ..CachingRules::default() };
        ResponseDirectives::from_headers(headers, &untargeted)
    };
    let window = |own: Option<u64>, stated| own.or(found.extension).or(stated);
    Some(ResponseDirectives {
        stale_while_revalidate: window(found.stale_while_revalidate, stated.stale_while_revalidate),
        stale_if_error: window(found.stale_if_error, stated.stale_if_error),
        ..stated
    })
}

/// Reads a targeted field. It is ignored as a whole if it is empty, malformed, or has a directive
/// of the wrong type (RFC 9213 section 2.1).
fn targeted(headers: &HeaderMap, name: &HeaderName) -> Option<ResponseDirectives> {
    if name == SURROGATE_CONTROL {
        return read_surrogate(headers);
    }
    let lines: Vec<_> = headers.get_all(name).iter().map(|v| v.as_bytes()).collect();
    let joined = lines.join(&b", "[..]);
    let parser = sfv::Parser::new(&joined).with_version(sfv::Version::Rfc8941);
    let members = parser.parse::<sfv::Dictionary>().ok().filter(|members| !members.is_empty())?;
    let mut found = ResponseDirectives { targeted: true, ..ResponseDirectives::default() };
    for (name, member) in &members {
        let item = if let ListEntry::Item(item) = member { Some(&item.bare_item) } else { None };
        let (is_set, value) = match item {
            Some(BareItem::Boolean(is_set)) => (*is_set, DirectiveValue::Absent),
            Some(BareItem::Integer(number)) => (
                true,
                u64::try_from(*number).map_or(DirectiveValue::Other, DirectiveValue::Seconds),
            ),
            _ => (true, DirectiveValue::Other),
        };
        let has_valid_type = match name.as_str() {
            "no-store" | "must-understand" | "proxy-revalidate" | "must-revalidate" | "public" => {
                value == DirectiveValue::Absent
            }
            "s-maxage" | "max-age" | "stale-while-revalidate" | "stale-if-error" => {
                matches!(value, DirectiveValue::Seconds(_))
            }
            // `no-cache` and `private` may have field names, which are treated like the plain form.
            _ => true,
        };
        if !has_valid_type {
            return None;
        }
        if is_set {
            found.add((name.as_str().as_bytes(), value));
        }
    }
    Some(found)
}

/// `tchar` (RFC 9110 section 5.6.2).
fn is_token(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

#[cfg(test)]
#[path = "directives_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "surrogate_tests.rs"]
mod surrogate_tests;

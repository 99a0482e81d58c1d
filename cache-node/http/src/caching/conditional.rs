//! Evaluates preconditions against a stored response, creates conditional requests to the origin,
//! and updates stored responses after a `304` (RFC 9110 section 13, RFC 9111 sections 3.2 and 4.3).
//!
//! Invariants: preconditions are evaluated in the order of RFC 9110 section 13.2.2, and only if the
//! stored response is a success. `If-None-Match` overrides `If-Modified-Since`, and `If-Match`
//! overrides `If-Unmodified-Since`. Malformed dates are ignored and malformed tags match nothing,
//! so neither leads to a `304`. A `304` never changes headers that describe the stored bytes. If
//! the stored response does not satisfy `If-Match` or `If-Unmodified-Since`, the origin decides
//! (RFC 9111 section 4.3.2).

use http::header::{
    self, DATE, ETAG, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE,
    LAST_MODIFIED,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use shoal_proto::{Header, ObjectHead};

use super::vary;
use crate::message::chain::{CACHE_STATUS, has_stale_mark};
use crate::message::digest::{self, DIGEST_HEADERS};
use crate::message::store_headers::describes_error;
use crate::message::{date, hop};

/// `Last-Modified` is a strong validator if it is at least this much older than `Date` (RFC 9110
/// section 8.8.2.2), in milliseconds.
const STRONG_AFTER_MS: u64 = 1_000;

/// Headers of a generated `304` (RFC 9110 section 15.4.5). A head has cookies only if they are for
/// this client.
const NOT_MODIFIED_KEEPS: [HeaderName; 9] = [
    HeaderName::from_static(hop::TAGS_HEADER),
    header::CACHE_CONTROL,
    header::CONTENT_LOCATION,
    DATE,
    ETAG,
    header::EXPIRES,
    LAST_MODIFIED,
    header::SET_COOKIE,
    header::VARY,
];

/// Headers that a `304` does not update, besides digests, because they describe the stored bytes or
/// are not stored (RFC 9111 section 3.2).
const NOT_UPDATED: [HeaderName; 4] =
    [header::CONTENT_ENCODING, header::CONTENT_LENGTH, header::CONTENT_RANGE, header::SET_COOKIE];

/// The result of a client's preconditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preconditions {
    /// They are satisfied, or there are none.
    Hold,
    /// Respond with `304`.
    NotModified,
    /// Respond with `412`.
    Failed,
}

/// Evaluates the client's preconditions against a stored response (RFC 9110 section 13.2.2).
pub fn preconditions(request: &HeaderMap, stored: &ObjectHead) -> Preconditions {
    // RFC 9110 section 13.2.1: preconditions only apply to responses that would otherwise succeed.
    if !(200..300).contains(&stored.status) {
        return Preconditions::Hold;
    }
    if !is_expected_version(request, stored) {
        return Preconditions::Failed;
    }
    if not_modified(request, stored) { Preconditions::NotModified } else { Preconditions::Hold }
}

/// Evaluates `If-Match`, or else `If-Unmodified-Since`.
fn is_expected_version(request: &HeaderMap, stored: &ObjectHead) -> bool {
    if request.contains_key(IF_MATCH) {
        let strongly = |tag: EntityTag<'_>| tag.matches_strongly(stored_tag(stored));
        return any_tag(request, &IF_MATCH, strongly);
    }
    // RFC 9110 section 13.1.4: ignored if either value is not a date.
    let Some(since) = single_date(request, &IF_UNMODIFIED_SINCE) else { return true };
    stored_date(stored, &LAST_MODIFIED).is_none_or(|last| last <= since)
}

fn not_modified(request: &HeaderMap, stored: &ObjectHead) -> bool {
    if request.contains_key(IF_NONE_MATCH) {
        let matches = |tag: EntityTag<'_>| tag.matches_weakly(stored_tag(stored));
        return any_tag(request, &IF_NONE_MATCH, matches);
    }
    let Some(since) = single_date(request, &IF_MODIFIED_SINCE) else { return false };
    // RFC 9111 section 4.3.2: Last-Modified, else Date, else the time of receipt.
    let last = stored_date(stored, &LAST_MODIFIED).or_else(|| stored_date(stored, &DATE));
    last.unwrap_or(stored.freshness.response_time_ms) <= since
}

/// Whether a range may be served from the stored response: `If-Range` is absent or satisfied. The
/// other preconditions were evaluated before.
pub fn range_applies(request: &HeaderMap, stored: &ObjectHead) -> bool {
    let Some(value) = request.get(IF_RANGE) else { return true };
    if request.get_all(IF_RANGE).iter().count() > 1 {
        return false;
    }
    match parse_tag(value.as_bytes()) {
        Some((tag, rest)) => rest.is_empty() && tag.matches_strongly(stored_tag(stored)),
        None => unchanged_since(value, stored),
    }
}

/// Evaluates `If-Range` with a date, which must equal a strong `Last-Modified` (RFC 9110 section
/// 13.1.5).
fn unchanged_since(value: &HeaderValue, stored: &ObjectHead) -> bool {
    let Some(last) = stored_date(stored, &LAST_MODIFIED) else { return false };
    let strong =
        stored_date(stored, &DATE).is_some_and(|date| date >= last.saturating_add(STRONG_AFTER_MS));
    strong && date::parse(value.as_bytes()) == Some(last)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntityTag<'a> {
    Any,
    Strong(&'a [u8]),
    Weak(&'a [u8]),
}

impl EntityTag<'_> {
    /// Weak comparison (RFC 9110 section 8.8.3.2). `*` matches any stored response.
    pub(crate) fn matches_weakly(self, stored: Option<EntityTag<'_>>) -> bool {
        match (self, stored) {
            (EntityTag::Any, _) => true,
            (
                EntityTag::Strong(a) | EntityTag::Weak(a),
                Some(EntityTag::Strong(b) | EntityTag::Weak(b)),
            ) => a == b,
            _ => false,
        }
    }

    fn matches_strongly(self, stored: Option<EntityTag<'_>>) -> bool {
        match (self, stored) {
            (EntityTag::Any, _) => true,
            (EntityTag::Strong(a), Some(EntityTag::Strong(b))) => a == b,
            _ => false,
        }
    }
}

pub(crate) fn stored_tag(stored: &ObjectHead) -> Option<EntityTag<'_>> {
    only_tag(stored.header("etag")?)
}

/// Parses a value that consists of a single entity-tag.
pub(crate) fn only_tag(value: &[u8]) -> Option<EntityTag<'_>> {
    let (tag, rest) = parse_tag(value)?;
    rest.is_empty().then_some(tag)
}

fn stored_date(stored: &ObjectHead, name: &HeaderName) -> Option<u64> {
    date::parse(stored.header(name.as_str())?)
}

fn single_date(request: &HeaderMap, name: &HeaderName) -> Option<u64> {
    let mut lines = request.get_all(name).iter();
    let first = lines.next()?;
    if lines.next().is_none() { date::parse(first.as_bytes()) } else { None }
}

/// Parses an `entity-tag` (RFC 9110 section 8.8.3) and returns the remaining text.
fn parse_tag(text: &[u8]) -> Option<(EntityTag<'_>, &[u8])> {
    let (opaque, weak) = match text.strip_prefix(b"W/") {
        Some(rest) => (rest, true),
        None => (text, false),
    };
    let opaque = opaque.strip_prefix(b"\"")?;
    let end = opaque.iter().position(|byte| *byte == b'"')?;
    let tag = &opaque[..end];
    let rest = &opaque[end + 1..];
    let legal = |byte: &u8| matches!(byte, 0x21 | 0x23..=0x7e | 0x80..=0xff);
    if !tag.iter().all(legal) {
        return None;
    }
    Some((if weak { EntityTag::Weak(tag) } else { EntityTag::Strong(tag) }, rest))
}

/// Whether `matches` accepts any entity-tag in a list. The rest of a malformed line is ignored.
pub(crate) fn any_tag(
    request: &HeaderMap,
    name: &HeaderName,
    matches: impl Fn(EntityTag<'_>) -> bool,
) -> bool {
    request.get_all(name).iter().any(|line| {
        let mut rest = line.as_bytes().trim_ascii();
        if rest == b"*" {
            return matches(EntityTag::Any);
        }
        while !rest.is_empty() {
            let Some((tag, after)) = parse_tag(rest) else { return false };
            if matches(tag) {
                return true;
            }
            let Some(next) = after.trim_ascii_start().strip_prefix(b",") else { return false };
            rest = skip_empty(next);
        }
        false
    })
}

/// Skips empty list members (RFC 9110 section 5.6.1.2).
fn skip_empty(text: &[u8]) -> &[u8] {
    let start = text.iter().position(|byte| !matches!(byte, b' ' | b'\t' | b','));
    &text[start.unwrap_or(text.len())..]
}

/// Whether a request's `If-None-Match` names the entity-tag of a response.
pub fn is_not_modified(request: &HeaderMap, response: &HeaderMap) -> bool {
    let tag = response.get(ETAG).and_then(|tag| only_tag(tag.as_bytes()));
    tag.is_some() && any_tag(request, &IF_NONE_MATCH, |named| named.matches_weakly(tag))
}

/// Whether a request with these conditions can be answered with `304`.
pub fn allows_not_modified(conditions: &HeaderMap) -> bool {
    conditions.contains_key(IF_NONE_MATCH) || conditions.contains_key(IF_MODIFIED_SINCE)
}

/// Whether a request has conditions that can lead to a `412`.
pub fn demands_version(request: &HeaderMap) -> bool {
    request.contains_key(IF_MATCH) || request.contains_key(IF_UNMODIFIED_SINCE)
}

/// The headers of a `304` generated from a stored response.
pub fn not_modified_headers(stored: &[Header]) -> HeaderMap {
    let mut headers = hop::from_stored(stored);
    hop::retain(&mut headers, |name| NOT_MODIFIED_KEEPS.contains(name));
    // The next cluster must not take the `304` for a confirmation by the origin.
    for mark in stored.iter().filter(|header| has_stale_mark(header)) {
        hop::set(&mut headers, CACHE_STATUS, &mark.value);
    }
    headers
}

/// The headers of a request that validates a stored response at its origin (RFC 9111 section
/// 4.3.1); empty if the response has no validator.
pub fn validators(stored: &ObjectHead) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (validator, condition) in [(ETAG, IF_NONE_MATCH), (LAST_MODIFIED, IF_MODIFIED_SINCE)] {
        let value = stored.header(validator.as_str()).filter(|value| !value.is_empty());
        let value = value.and_then(|value| HeaderValue::from_maybe_shared(value.clone()).ok());
        headers.extend(value.map(|value| (condition, value)));
    }
    headers
}

/// Updates stored headers from a `304` (RFC 9111 section 3.2): its fields replace stored ones,
/// other fields are kept, and `Age` is reset. `None` if the `304` has a digest or a
/// validator of another version and therefore does not apply to the stored response (section 4.3.4).
///
/// Tags are compared weakly, like `If-None-Match`: a server that compresses sends `W/"x"` with a
/// 200 and `"x"` with a 304. The stored response then keeps its weak tag, since `"x"` identifies
/// other bytes.
pub fn merge_not_modified(stored: &[Header], not_modified: &HeaderMap) -> Option<Vec<Header>> {
    let stored_etag = stored.iter().find(|header| header.name == "etag");
    let then = stored_etag.and_then(|header| only_tag(&header.value));
    let now = not_modified.get(ETAG).and_then(|value| only_tag(value.as_bytes()));
    let strong = matches!(now, Some(EntityTag::Strong(_)));
    let modified = stored.iter().find(|header| header.name == "last-modified");
    let is_other = match (then, now, modified, not_modified.get(LAST_MODIFIED)) {
        (Some(then), Some(_), ..) => !then.matches_weakly(now),
        (None, _, Some(then), Some(now)) => date::parse(&then.value) != date::parse(now.as_bytes()),
        _ => false,
    };
    if is_other {
        return None;
    }
    let named = digest::stated(not_modified);
    let stored_digests = digest::stated(&hop::from_stored(stored));
    if !stored_digests.is_empty() && named.iter().any(|digest| !stored_digests.contains(digest)) {
        return None;
    }
    let stays_weak = strong && matches!(then, Some(EntityTag::Weak(_)));
    let is_fixed = |name: &HeaderName| {
        NOT_UPDATED.contains(name)
            || DIGEST_HEADERS.contains(name)
            || describes_error(not_modified, name.as_str())
    };
    let updated = |name: &HeaderName| !(is_fixed(name) || stays_weak && name == ETAG);
    let replaced = |name: &str| {
        name == "age" || not_modified.keys().any(|key| key.as_str() == name && updated(key))
    };
    let kept = stored.iter().filter(|it| !replaced(&it.name) && !has_stale_mark(it)).cloned();
    let new = not_modified.iter().filter(|(name, _)| updated(name)).map(hop::stored);
    let new = new.map(|header| match header.name.as_str() {
        "vary" => Header { value: vary::merge_vary(stored, &header.value).into(), ..header },
        _ => header,
    });
    Some(kept.chain(new).collect())
}

#[cfg(test)]
#[path = "conditional_tests.rs"]
mod tests;

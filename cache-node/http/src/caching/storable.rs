//! Decides whether a shared cache may store a response (RFC 9111 section 3).
//!
//! Invariants: a stored response is complete, can be reused at least once (fresh, stale or
//! validated), and has more than one client in its audience. Shoal is stricter than the RFC:
//! `Vary: *` is not stored, and statuses other than 200 need stated
//! freshness. In doubt, a response is passed through.

use http::header::{CONTENT_ENCODING, LOCATION};
use http::{HeaderMap, Method, StatusCode};
use shoal_proto::Freshness;
use shoal_proto::limits::{HEADER_BLOCK_BYTES_MAX, HEADERS_MAX};

use super::audience::{Audience, ClientCredentials, decide_audience};
use super::directives::ResponseDirectives;
use super::freshness::{explicit_lifetime_ms, freshness, has_validator};
use super::version::ContentVersion;
use super::{serve, vary};
use crate::config::credentials::Scheme;
use crate::config::rules::{CachingRules, LifetimeMode};
use crate::message::hop::HeaderLookup;
use crate::message::resume::is_transient;
use crate::site::Site;
use crate::uri::target;

pub use super::response_facts::{NotStorable, ResponseFacts};

/// Most headers that are added to a stored response: two marks of its variant, and two of the site's stamp.
const MARKS_MAX: usize = 4;

/// The relevant facts of a request.
#[derive(Clone, Copy, Debug)]
pub struct RequestFacts<'a> {
    /// Its method.
    pub method: &'a Method,
    /// The client's credentials that the origin received.
    pub credentials: &'a ClientCredentials,
}

/// Whether the response is valid for all spellings of `target`, which share an object. Otherwise,
/// an origin that redirects to its preferred spelling would cause a redirect loop, and a 404 for
/// one spelling would be served for all.
///
/// # Errors
/// `Spelling` if it may depend on the spelling.
pub fn is_for_all_spellings(
    target: &str,
    status: StatusCode,
    headers: &HeaderMap,
) -> Result<(), NotStorable> {
    if status.is_success() {
        return Ok(());
    }
    let location = headers.get(LOCATION).and_then(|location| location.to_str().ok());
    let to_another_spelling = location.is_some_and(|location| {
        let path = match location.split_once("://") {
            Some((_, rest)) => rest.find('/').map_or("/", |at| &rest[at..]),
            None => location,
        };
        path != target && target::normalize(path) == target::normalize(target)
    });
    if to_another_spelling || target::is_unusual(target) {
        Err(NotStorable::Spelling)
    } else {
        Ok(())
    }
}

/// Decides whether the response may be stored once its body is complete.
///
/// # Errors
/// The first reason against storing it.
pub fn storable(
    request: RequestFacts<'_>,
    response: ResponseFacts<'_>,
    site: &Site,
) -> Result<(), NotStorable> {
    let rules = site.rules.for_status(response.status);
    let directives = ResponseDirectives::from_headers(response.headers, &rules);
    // RFC 9111 section 3: "the request method is understood by the cache".
    if request.method != Method::GET {
        return Err(NotStorable::Method);
    }
    check_identifiable_content(response, site)?;
    status_is_storable(response.status, &directives)?;
    // The site's secret may be replaced at any time.
    let refused = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&response.status);
    if refused && site.credentials.scheme != Scheme::None {
        return Err(NotStorable::Status);
    }
    // If the origin authorises each client, bytes are stored whatever their audience.
    let audience = match decide_audience(site, request.credentials, response) {
        Audience::Client(reason) if !site.origin_authorizes() => Err(reason),
        Audience::Everybody | Audience::Permitted | Audience::Client(_) => Ok(()),
    };
    if matches!(audience, Err(NotStorable::Private | NotStorable::SetCookie)) {
        return audience;
    }
    if vary::is_unbounded(response.headers) {
        return Err(NotStorable::Vary);
    }
    let facts = freshness(response.headers, response.times, &rules);
    if !reusable(response, &facts, &rules) {
        return Err(NotStorable::NeverReusable);
    }
    if response.length.is_some_and(|length| length > site.max_object_bytes) {
        return Err(NotStorable::TooLarge);
    }
    let block: usize = response.headers.iter().map(|(n, v)| n.as_str().len() + v.len()).sum();
    if response.headers.len() + MARKS_MAX > HEADERS_MAX || block > HEADER_BLOCK_BYTES_MAX {
        return Err(NotStorable::HeadersTooLarge);
    }
    audience
}

/// Whether the URL's digest or these headers identify the content of a response, at a site whose
/// origin authorises each client.
pub fn names_content(site: &Site, headers: &HeaderMap) -> bool {
    site.rules.lifetimes == LifetimeMode::Immutable || ContentVersion::is_named_in(headers)
}

/// If the origin authorises each client, only content that a digest or strong entity-tag identifies
/// is stored.
fn check_identifiable_content(response: ResponseFacts<'_>, site: &Site) -> Result<(), NotStorable> {
    if !site.origin_authorizes() {
        return Ok(());
    }
    let by_digest = site.rules.lifetimes == LifetimeMode::Immutable;
    if by_digest && response.headers.contains_key(CONTENT_ENCODING) {
        return Err(NotStorable::Encoded);
    }
    match response.status {
        StatusCode::OK if names_content(site, response.headers) => Ok(()),
        StatusCode::OK => Err(NotStorable::Unnamed),
        status if status.is_client_error() && !is_transient(status) => Err(NotStorable::Refused),
        _ => Err(NotStorable::Status),
    }
}

fn status_is_storable(
    status: StatusCode,
    directives: &ResponseDirectives,
) -> Result<(), NotStorable> {
    let partial = matches!(status, StatusCode::PARTIAL_CONTENT | StatusCode::NOT_MODIFIED);
    if status.is_informational() || partial {
        return Err(NotStorable::Status);
    }
    // RFC 9111 section 5.2.2.3: `must-understand` overrides `no-store` if the status is understood.
    if directives.must_understand {
        return if is_understood(status) { Ok(()) } else { Err(NotStorable::Status) };
    }
    if directives.no_store { Err(NotStorable::NoStore) } else { Ok(()) }
}

/// The final statuses of RFC 9110 section 15 that need no special handling by caches.
fn is_understood(status: StatusCode) -> bool {
    matches!(
        status.as_u16(),
        200..=205 | 300..=303 | 307 | 308 | 400..=417 | 421 | 422 | 426 | 500..=505
    )
}

fn reusable(response: ResponseFacts<'_>, facts: &Freshness, rules: &CachingRules) -> bool {
    // Preconditions only apply to successes (RFC 9110 section 13.2.1).
    let ok = response.status == StatusCode::OK;
    // A validated event stream would replay old events as new ones.
    if ok && has_validator(response.headers) && !response.headers.is_event_stream() {
        return true;
    }
    let stated = explicit_lifetime_ms(response.headers, response.times, rules).is_some();
    // Even if it is stale on arrival, it answers the requests that have waited for it.
    (ok || stated) && serve::is_ever_fresh(facts)
}

#[cfg(test)]
#[path = "storable_tests.rs"]
mod tests;

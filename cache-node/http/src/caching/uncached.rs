//! PURE. Classifies why repeated requests will keep going to the origin.
//!
//! Invariant: this module decides nothing. It groups the results of `storable`, `freshness` and the
//! site's rules by what an administrator can do about them.

use http::{HeaderMap, Method};
use shoal_proto::Freshness;

use super::directives::{RequestDirectives, ResponseDirectives};
use super::freshness::explicit_lifetime_ms;
use super::serve::{OnHit, is_ever_fresh, on_hit};
use super::storable::{NotStorable, ResponseFacts};
use crate::message::store_headers::needs_store;
use crate::site::Site;

/// Why a response cannot answer the next request without the origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UncachedReason {
    /// A successful response to which neither the origin nor the site gives a lifetime.
    NoLifetime,
    /// `no-cache`, or a lifetime of 0.
    NoCache,
    /// It was already older than its lifetime when it arrived.
    StaleOnArrival,
    /// `no-store`.
    NoStore,
    /// `private`.
    Private,
    /// It sets a cookie.
    SetCookie,
    /// The origin does not share its response to a request with credentials.
    Credentials,
    /// An error or a redirect without a lifetime, or a status that is never stored.
    Status,
    /// `Vary` does not name a bounded list of headers.
    Vary,
    /// The body exceeds the site's limit.
    TooLarge,
    /// The headers exceed the limits for stored responses.
    HeadersTooLarge,
    /// Private content without a strong entity-tag or digest.
    Unidentified,
    /// The request spells its URL or a cookie's name unusually.
    Spelling,
    /// A page, a redirect or a 404 answers the request for a script, style or font.
    StandIn,
    /// The site or its path rule has `bypass`.
    Bypass,
    /// The request has a cookie of `cookies.bypass`.
    BypassCookie,
    /// The request has a parameter or header of `bypass_if`.
    BypassIf,
    /// The client refuses stored responses, and the site honours that.
    ClientDirective,
    /// The request is not a plain `GET` or `HEAD`.
    Method,
    /// The node has no session lease, so it may have missed a purge.
    NoQuorum,
}

impl UncachedReason {
    /// The value in metrics and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoLifetime => "no_lifetime",
            Self::NoCache => "no_cache",
            Self::StaleOnArrival => "stale_on_arrival",
            Self::NoStore => "no_store",
            Self::Private => "private",
            Self::SetCookie => "set_cookie",
            Self::Credentials => "credentials",
            Self::Status => "status",
            Self::Vary => "vary",
            Self::TooLarge => "too_large",
            Self::HeadersTooLarge => "headers_too_large",
            Self::Unidentified => "unidentified",
            Self::Spelling => "spelling",
            Self::StandIn => "stand_in",
            Self::Bypass => "bypass",
            Self::BypassCookie => "bypass_cookie",
            Self::BypassIf => "bypass_if",
            Self::ClientDirective => "client_directive",
            Self::Method => "method",
            Self::NoQuorum => "no_quorum",
        }
    }

    /// The reason for a request that does not use the cache.
    pub fn from_request(site: &Site, method: &Method, headers: &HeaderMap) -> Self {
        let is_read = matches!(*method, Method::GET | Method::HEAD);
        if !is_read || needs_store(headers) || !site.bypasses(headers) {
            Self::Method
        } else if site.bypasses_only_by_spelling(headers) {
            Self::Spelling
        } else if site.bypass && site.bypass_parameter.is_none() {
            Self::Bypass
        } else if site.bypass || site.bypass_if.find_header(headers).is_some() {
            Self::BypassIf
        } else {
            Self::BypassCookie
        }
    }

    /// The reason for a response that may not be stored.
    pub fn from_refusal(site: &Site, response: ResponseFacts<'_>, refusal: NotStorable) -> Self {
        match refusal {
            // Without the credentials, a personal response would still have no lifetime.
            NotStorable::NeverReusable | NotStorable::Personal => {
                Self::from_missing_lifetime(site, response)
            }
            NotStorable::Method => Self::Method,
            NotStorable::Status | NotStorable::Refused => Self::Status,
            NotStorable::NoStore => Self::NoStore,
            NotStorable::Private => Self::Private,
            NotStorable::Authorization | NotStorable::GuestsOnly | NotStorable::Session => {
                Self::Credentials
            }
            NotStorable::SetCookie => Self::SetCookie,
            NotStorable::Vary => Self::Vary,
            NotStorable::TooLarge => Self::TooLarge,
            NotStorable::HeadersTooLarge => Self::HeadersTooLarge,
            NotStorable::Unnamed | NotStorable::Encoded => Self::Unidentified,
            NotStorable::Spelling => Self::Spelling,
            NotStorable::StandIn => Self::StandIn,
        }
    }

    /// The reason for a response that may be stored; `None` if it can produce cache hits.
    pub fn from_freshness(
        site: &Site,
        response: ResponseFacts<'_>,
        freshness: &Freshness,
    ) -> Option<Self> {
        if !is_ever_fresh(freshness) {
            return Some(Self::from_missing_lifetime(site, response));
        }
        (!gives_hits(freshness)).then_some(Self::StaleOnArrival)
    }

    fn from_missing_lifetime(site: &Site, response: ResponseFacts<'_>) -> Self {
        let rules = site.rules.for_status(response.status);
        if ResponseDirectives::from_headers(response.headers, &rules).no_cache
            || explicit_lifetime_ms(response.headers, response.times, &rules).is_some()
        {
            Self::NoCache
        } else if response.status.is_success() {
            Self::NoLifetime
        } else {
            Self::Status
        }
    }
}

/// Whether a response could be served without validation when it arrived.
pub fn gives_hits(stored: &Freshness) -> bool {
    on_hit(stored, &RequestDirectives::default(), stored.response_time_ms) != OnHit::Validate
}

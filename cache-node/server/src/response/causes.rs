//! Finds out whether a response contributes to a problem of its site, and counts the cause. The
//! site's monitor decides whether there are enough such responses for a finding.
//!
//! Invariant: a response counts for at most one cause, and a successful hit costs nothing here.
//!
//! Decided: where one request proves nothing, only a repetition counts. A redirect to HTTPS is
//! ordinary unless the client returns at once, and so is a URL's first miss.

use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

use http::header::{LOCATION, SET_COOKIE};
use http::uri::Scheme;
use http::{HeaderMap, Method, StatusCode, Uri};
use shoal_base::clock;
use shoal_base::metrics::ResponseSource;
use shoal_http::caching::costly_names::list_page_segments;
use shoal_http::config::forwarded::find_stated_scheme;
use shoal_http::diagnosis::causes::{self, SiteCause, SiteProblem};
use shoal_http::diagnosis::redirects::{BareUrl, RedirectFacts, SelfRedirect};
use shoal_http::site::Site;
use shoal_message::OriginError;
use shoal_objects::FetchError;

use super::respond::Reply;
use crate::Edge;
use crate::request::settled::RequestView;

/// Most redirects and misses that a node remembers, for all sites together.
const REMEMBERED_MAX: usize = 16_384;
/// A redirect is remembered until the next multiple of this time, in milliseconds.
const REDIRECT_PERIOD_MS: u64 = 2_000;

/// The hashes of recent events. A new event replaces the one in its slot.
pub(crate) struct RecentEvents {
    slots: Box<[AtomicU64]>,
    hasher: RandomState,
}

impl Default for RecentEvents {
    fn default() -> Self {
        let slots = (0..REMEMBERED_MAX).map(|_| AtomicU64::new(0)).collect();
        Self { slots, hasher: RandomState::new() }
    }
}

impl RecentEvents {
    /// Returns whether `sought` is remembered, and then remembers `event`.
    fn find_and_add<T: Hash>(&self, sought: &T, event: &T) -> bool {
        let [sought, event] = [sought, event].map(|it| self.hasher.hash_one(it));
        let slot = |hash: u64| &self.slots[hash as usize % REMEMBERED_MAX];
        let is_found = slot(sought).load(Ordering::Relaxed) == sought;
        slot(event).store(event, Ordering::Relaxed);
        is_found
    }
}

/// The cause of the error that a node generates for a failed fetch.
pub(super) fn classify_failure(error: &FetchError) -> Option<&'static SiteCause> {
    match error {
        _ if error.is_overload() => Some(causes::NODE_OVERLOAD),
        FetchError::Origin(OriginError::Unreachable { .. }) => Some(causes::ORIGIN_UNREACHABLE),
        FetchError::Origin(OriginError::Timeout { .. }) => Some(causes::ORIGIN_TIMEOUT),
        FetchError::Origin(OriginError::Credentials { .. }) => Some(causes::SITE_CREDENTIALS),
        FetchError::Origin(OriginError::Limited { .. }) => Some(causes::ORIGIN_LIMIT),
        FetchError::Origin(OriginError::Malformed { .. }) | FetchError::OtherVersion { .. } => {
            Some(causes::ORIGIN_MALFORMED)
        }
        _ => None,
    }
}

/// Counts the `names` behind a response that saves nothing. Returns its `cause`, unless a cold cache
/// explains the response.
pub(crate) fn confirm_miss(
    edge: &Edge,
    request: &RequestView<'_>,
    cause: &'static SiteCause,
    names: &[String],
) -> Option<&'static SiteCause> {
    if cause.affects_cold_caches() {
        let page = (&request.authority, list_page_segments(&request.target));
        if !edge.recent_events.find_and_add(&page, &page) {
            return None;
        }
    }
    edge.metrics
        .count_for_site(request.site.label(), |it| it.causes.names.count(cause.name, names));
    Some(cause)
}

/// Sets the cause of a redirect that loops. `uri` and `sent` are those of the client's own request.
pub(crate) fn mark_loop(
    edge: &Edge,
    request: &RequestView<'_>,
    (uri, sent): (&Uri, &HeaderMap),
    reply: &mut Reply,
) {
    // A form is usually answered with a redirect to its own page.
    if !reply.response.status().is_redirection()
        || !matches!(request.method, Method::GET | Method::HEAD)
    {
        return;
    }
    let headers = reply.response.headers();
    let Some(location) = headers.get(LOCATION).and_then(|it| it.to_str().ok()) else { return };
    let target = edge.mark.decode(uri.path_and_query().map_or("/", |it| it.as_str()));
    let url = BareUrl::new(&request.authority, &target);
    let stated = find_stated_scheme(sent);
    let kind = SelfRedirect::find(RedirectFacts {
        url: &url,
        location,
        used_tls: request.secure || stated.is_some_and(|it| it.eq_ignore_ascii_case("https")),
        is_own: reply.tier == ResponseSource::Edge,
        has_tls_origin: *request.site.scheme() == Scheme::HTTPS,
    });
    let has_returned = || {
        let to = if kind.is_some() { url.clone() } else { url.resolve(location) };
        let visit = (request.client_address, clock::unix_ms() / REDIRECT_PERIOD_MS);
        edge.recent_events.find_and_add(&(visit, &to, &url), &(visit, &url, &to))
    };
    let if_returned = |cause| has_returned().then_some(cause);
    reply.cause = match kind {
        Some(SelfRedirect::OwnLoop) => Some(causes::UNTRUSTED_PROXY),
        Some(SelfRedirect::SchemeLoop) => Some(causes::ORIGIN_WANTS_TLS),
        // A proxy states that the client has used no TLS.
        Some(SelfRedirect::OwnUpgrade | SelfRedirect::OriginUpgrade) if stated.is_some() => None,
        Some(SelfRedirect::OwnUpgrade) => if_returned(causes::REPEATED_HTTPS_REDIRECT),
        Some(SelfRedirect::OriginUpgrade) => if_returned(causes::REPEATED_ORIGIN_REDIRECT),
        Some(SelfRedirect::SameUrl) if !headers.contains_key(SET_COOKIE) => {
            Some(causes::SELF_REDIRECT)
        }
        // The next request may succeed, with the cookie or the other scheme.
        Some(SelfRedirect::SameUrl | SelfRedirect::Downgrade) => if_returned(causes::SELF_REDIRECT),
        None => if_returned(causes::REDIRECT_CYCLE),
    };
    // The sender states TLS and was not believed, so it is the proxy that the site should trust.
    if let Some(cause) = reply.cause
        && let Some(proxy) = request.client_address
        && matches!(kind, Some(SelfRedirect::OwnLoop | SelfRedirect::SchemeLoop))
        && !request.secure
    {
        let names = [format!("proxy {proxy}")];
        let site = request.site.label();
        edge.metrics.count_for_site(site, |it| it.causes.names.count(cause.name, &names));
    }
}

/// Counts the cause of a response, if it has one. Returns the source under which metrics count the
/// response: a stored 5xx or a stored loop is no hit.
pub(crate) fn count_cause(
    edge: &Edge,
    site: &Site,
    status: StatusCode,
    source: ResponseSource,
    noted: Option<&'static SiteCause>,
) -> ResponseSource {
    let cause = match source {
        ResponseSource::Edge => noted.or(status.is_server_error().then_some(causes::NODE_ERROR)),
        _ => SiteCause::from_origin_status(status).or(noted),
    };
    let Some(cause) = cause else { return source };
    edge.metrics.count_for_site(site.label(), |counters| counters.causes.count(cause.name));
    // Requests that follow a fill have the source `Origin`, but cause no request to it.
    let is_stored = source != ResponseSource::Pass;
    let is_useless = status.is_server_error() || cause.problem == SiteProblem::Loop;
    if is_stored && is_useless { ResponseSource::Edge } else { source }
}

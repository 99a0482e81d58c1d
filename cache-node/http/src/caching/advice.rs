//! PURE. Describes the caching decision for a response, with its cause and a remedy.
//!
//! Invariants: no sentence contains the value of a cookie or of a request's header. A lifetime
//! setting is recommended only after the real rules have accepted the response with it.

use http::header::{AGE, CACHE_CONTROL, CONTENT_ENCODING, ETAG, EXPIRES, VARY};
use http::{HeaderMap, HeaderName, Method, StatusCode};
use serde::Serialize;
use shoal_proto::Freshness;

use super::audience::{ClientCredentials, has_site_lifetime, sets_personal_cookie};
use super::costly_names::SplittingNames;
use super::explain;
use super::freshness::{freshness, is_confirmed_per_use, is_immutable};
use super::remedies;
use super::storable::{RequestFacts, ResponseFacts, storable};
use super::ttl_bounds::LifetimeBounds;
use super::uncached::{UncachedReason, gives_hits};
use crate::config::options::SetCookie;
use crate::config::rules::CachingRules;
use crate::message::hop::{self, HeaderLookup};
use crate::site::{MatchedRule, Site};

/// Longest quotation of a response's headers, in characters.
const QUOTE_CHARS_MAX: usize = 160;
/// Longest description of a failure, in characters.
const FAILURE_CHARS_MAX: usize = 400;
/// The lifetime with which settings are tried, in seconds.
const TRIAL_TTL_S: u64 = 60;

/// What the cache did with a response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CacheDecision {
    /// Whether it was stored, for whom and for how long.
    pub summary: String,
    /// The name of its [`UncachedReason`], if it has one.
    pub reason: Option<&'static str>,
    /// The header or setting behind that reason.
    pub cause: Option<String>,
    /// How to make the response cacheable.
    pub remedy: Option<String>,
}

impl CacheDecision {
    /// Describes a response that cannot produce cache hits.
    pub fn for_uncached(
        summary: &str,
        reason: UncachedReason,
        site: &Site,
        credentials: &ClientCredentials,
        response: ResponseFacts<'_>,
    ) -> Self {
        let (cause, remedy) = explain_site_lifetime(reason, site, credentials, response)
            .unwrap_or_else(|| {
                (
                    describe_cause(reason, site, credentials, response),
                    describe_remedy(reason, site, credentials, response),
                )
            });
        Self {
            summary: summary.to_owned(),
            reason: Some(reason.name()),
            cause: Some(cause),
            remedy: Some(remedy),
        }
    }

    /// Adds the headers, cookies or parameters behind the reason to the cause.
    #[must_use]
    pub fn with_names(mut self, names: &[String]) -> Self {
        if let Some(cause) = &mut self.cause
            && !names.is_empty()
        {
            cause.push_str(&format!(" This concerns {}.", join_names(names)));
        }
        self
    }

    /// Describes a response that can be stored, and what keeps other visitors from getting it.
    pub fn for_cacheable(summary: String, names: &SplittingNames) -> Self {
        let mut causes = Vec::new();
        let mut advice = Vec::new();
        for (list, source, remedy) in [
            (&names.cookies, "Vary", remedies::VARIED_COOKIE),
            (&names.headers, "Vary", remedies::VARIED_HEADER),
            (&names.parameters, "The key", remedies::TRACKING),
        ] {
            if !list.is_empty() {
                causes.push(format!("{source} makes one copy per value of {}.", join_names(list)));
                advice.push(remedy);
            }
        }
        let cause = (!causes.is_empty()).then(|| causes.join(" "));
        let remedy = (!advice.is_empty()).then(|| advice.join(" "));
        Self { summary, reason: None, cause, remedy }
    }

    /// Describes a request for which the origin gave no usable response.
    pub fn for_failure(summary: &str, cause: &str) -> Self {
        Self {
            summary: summary.to_owned(),
            reason: None,
            cause: Some(shorten(cause, FAILURE_CHARS_MAX)),
            remedy: Some(
                "See the origin's state in `shoal status`, and the node's log.".to_owned(),
            ),
        }
    }
}

/// The cause and the remedy if a site's lifetime is 0, or is withheld from this response.
fn explain_site_lifetime(
    reason: UncachedReason,
    site: &Site,
    credentials: &ClientCredentials,
    response: ResponseFacts<'_>,
) -> Option<(String, String)> {
    if !matches!(reason, UncachedReason::NoLifetime | UncachedReason::NoCache) {
        return None;
    }
    let ResponseFacts { status, headers, times, .. } = response;
    if headers.is_event_stream() {
        let cause = "Its type is text/event-stream, to which no lifetime of the site applies.";
        return Some((
            cause.to_owned(),
            "None: a stored stream would replay old events.".to_owned(),
        ));
    }
    let rules = site.rules.for_status(status);
    let (source, seconds) = explain::lifetime(headers, status, &site.rules);
    if has_site_lifetime(&rules, headers) && seconds == "0" {
        let remedy = "Raise or remove that setting, in the site or its path rule.";
        return Some((format!("It has a lifetime of 0 from {source}."), remedy.to_owned()));
    }
    if site.ttl.min_s.is_none() || credentials.is_empty() {
        return None;
    }
    let mut for_guest = headers.clone();
    LifetimeBounds::new(site, "/", &HeaderMap::new()).apply(site, status, &mut for_guest);
    gives_hits(&freshness(&for_guest, times, &rules)).then(|| {
        let names = shorten(&credentials.list_names().join(", "), QUOTE_CHARS_MAX);
        let remedy = "Omit them, or list those that identify nobody in cookies.harmless or \
                      rights.harmless_headers.";
        (
            format!("ttl.min_s does not apply to a request with credentials ({names})."),
            remedy.to_owned(),
        )
    })
}

/// States who gets a stored response and for how long, as the end of a sentence.
pub fn describe_sharing(
    site: &Site,
    status: StatusCode,
    headers: &HeaderMap,
    stored: &Freshness,
) -> String {
    let mut audience =
        if site.origin_authorizes() { "clients that the origin permits" } else { "all clients" }
            .to_owned();
    if let Some(vary) = quote_headers(headers, &[VARY]) {
        audience.push_str(&format!(" whose requests match by {vary}"));
    }
    if is_immutable(stored) {
        return format!("for {audience}, until it is evicted: a digest names the content");
    }
    if is_confirmed_per_use(stored) {
        return format!("for {audience}; it has no lifetime, so the origin confirms its uses");
    }
    let (source, _) = explain::find_lifetime_source(site, status, headers, stored);
    format!("for {audience}, with a lifetime of {} s from {source}", stored.lifetime_ms / 1_000)
}

/// Quotes those of the named headers that are present.
fn quote_headers(headers: &HeaderMap, names: &[HeaderName]) -> Option<String> {
    let quote = |name: &HeaderName| {
        let value = hop::join_header(headers, name)?;
        Some(format!("`{name}: {}`", String::from_utf8_lossy(&value)))
    };
    let lines: Vec<String> = names.iter().filter_map(quote).collect();
    (!lines.is_empty()).then(|| shorten(&lines.join(" and "), QUOTE_CHARS_MAX))
}

fn join_names(names: &[String]) -> String {
    shorten(&names.join(", "), QUOTE_CHARS_MAX)
}

/// Sanitises and truncates untrusted text for a header and a terminal.
fn shorten(text: &str, chars_max: usize) -> String {
    text.chars().filter(|c| !c.is_control()).take(chars_max).collect()
}

fn describe_cause(
    reason: UncachedReason,
    site: &Site,
    credentials: &ClientCredentials,
    response: ResponseFacts<'_>,
) -> String {
    let sent = |names: &[HeaderName]| {
        let quoted = quote_headers(response.headers, names);
        quoted.map(|quoted| format!(" The origin sent {quoted}.")).unwrap_or_default()
    };
    let mut caching = site.rules.targeted.clone();
    caching.extend([CACHE_CONTROL, EXPIRES, AGE]);
    let caching = sent(&caching);
    match reason {
        UncachedReason::NoLifetime => {
            format!("Neither the origin nor the site gives it a lifetime.{caching}")
        }
        UncachedReason::NoCache => format!("It has no-cache or a lifetime of 0.{caching}"),
        UncachedReason::StaleOnArrival => format!("It had expired when it arrived.{caching}"),
        UncachedReason::NoStore => format!("Caches may not store it.{caching}"),
        UncachedReason::Private => format!("It is meant for one user.{caching}"),
        UncachedReason::SetCookie => "The origin sent `set-cookie`.".to_owned(),
        UncachedReason::Credentials => format!(
            "The request has credentials ({}), and the origin does not declare its response \
             public.{caching}",
            shorten(&credentials.list_names().join(", "), QUOTE_CHARS_MAX)
        ),
        UncachedReason::Status => format!("Its status is {}.{caching}", response.status.as_u16()),
        UncachedReason::Vary => format!("No other request can match it.{}", sent(&[VARY])),
        UncachedReason::TooLarge => format!("It is longer than {} bytes.", site.max_object_bytes),
        UncachedReason::HeadersTooLarge => "Its headers are too many or too long.".to_owned(),
        UncachedReason::Unidentified => format!(
            "With access = \"origin\", a strong ETag or a digest must identify its bytes.{}",
            sent(&[ETAG, CONTENT_ENCODING])
        ),
        UncachedReason::Spelling => {
            "Origins may read this spelling of the URL, or of a cookie's name, in several ways."
                .to_owned()
        }
        UncachedReason::StandIn => {
            "The origin sent a page, a redirect or a 404 instead of a script, style or font."
                .to_owned()
        }
        UncachedReason::NoQuorum => {
            "The node reaches no super-node with a quorum, and too few other nodes report the same, \
             so it may have missed a purge."
                .to_owned()
        }
        UncachedReason::Bypass => "The site has bypass = true for this path.".to_owned(),
        UncachedReason::BypassCookie => "The request has a cookie of cookies.bypass.".to_owned(),
        UncachedReason::BypassIf => "The request matches an entry of bypass_if.".to_owned(),
        UncachedReason::ClientDirective => "The request has no-cache or no-store.".to_owned(),
        UncachedReason::Method => {
            "The request has another method, a body, an upgrade or an option for an object store."
                .to_owned()
        }
    }
}

fn describe_remedy(
    reason: UncachedReason,
    site: &Site,
    credentials: &ClientCredentials,
    response: ResponseFacts<'_>,
) -> String {
    let remedy = match reason {
        _ if response.status.is_server_error() => {
            return format!("The origin has failed. {}", remedies::ORIGIN_ERROR);
        }
        UncachedReason::NoLifetime
        | UncachedReason::NoCache
        | UncachedReason::StaleOnArrival
        | UncachedReason::NoStore
        | UncachedReason::Private
        | UncachedReason::Status => return recommend_lifetime(site, response),
        UncachedReason::SetCookie => remedies::SET_COOKIE,
        UncachedReason::Credentials if credentials.has_authorization() => remedies::AUTHORIZATION,
        UncachedReason::Credentials => {
            "The next request may get a copy that was fetched without them. If they identify \
             nobody, list them in cookies.harmless or rights.harmless_headers."
        }
        UncachedReason::Vary => remedies::VARY,
        UncachedReason::TooLarge => remedies::TOO_LARGE,
        UncachedReason::HeadersTooLarge => remedies::HEADERS_TOO_LARGE,
        UncachedReason::Unidentified => remedies::UNIDENTIFIED,
        UncachedReason::Spelling => "Use the plain spelling.",
        UncachedReason::StandIn => "Deploy the file, or correct the link to it.",
        UncachedReason::Bypass => "Remove bypass from the site or its path rule.",
        UncachedReason::BypassCookie => "If it is not a login, remove it from cookies.bypass.",
        UncachedReason::BypassIf => "If the response is the same for all, remove that entry.",
        UncachedReason::ClientDirective => remedies::CLIENT_DIRECTIVE,
        UncachedReason::NoQuorum => "Start or reconnect the super-nodes: see `shoal status`.",
        UncachedReason::Method => "Send a plain GET.",
    };
    remedy.to_owned()
}

/// Recommends the least aggressive lifetime setting that would make the response cacheable.
fn recommend_lifetime(site: &Site, response: ResponseFacts<'_>) -> String {
    let place = match site.rule {
        MatchedRule::Uncertain => return "Use the path's plain spelling.".to_owned(),
        MatchedRule::Pattern(_) => "the path rule",
        MatchedRule::None => "the site",
    };
    let guest = ClientCredentials::default();
    let works = |rules: CachingRules| {
        let mut trial = site.clone();
        trial.rules = CachingRules { set_cookie: SetCookie::Strip, ..rules };
        let rules = trial.rules.for_status(response.status);
        let request = RequestFacts { method: &Method::GET, credentials: &guest };
        storable(request, response, &trial).is_ok()
            && gives_hits(&freshness(response.headers, response.times, &rules))
    };
    let ttl_s = Some(TRIAL_TTL_S);
    let status = response.status.as_u16();
    let negative_ttl_s = [(status.to_string(), TRIAL_TTL_S)].into();
    let mut remedy = if works(CachingRules { default_ttl_s: ttl_s, ..site.rules.clone() }) {
        format!("Set ttl.default_s in {place}, or let the origin send max-age in Cache-Control.")
    } else if works(CachingRules { negative_ttl_s, ..site.rules.clone() }) {
        format!("To cache this error, add \"{status}\" to ttl.negative_s in {place}.")
    } else if works(CachingRules { forced_ttl_s: ttl_s, ..site.rules.clone() }) {
        "If it is the same for all users, set ttl.forced_s in a path rule.".to_owned()
    } else {
        return "No lifetime of the site applies to this response.".to_owned();
    };
    if sets_personal_cookie(site, response.headers) {
        remedy.push_str(" Its cookie also needs set_cookie = \"strip\".");
    }
    remedy
}

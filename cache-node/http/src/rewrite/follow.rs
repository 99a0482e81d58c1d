//! PURE. Follows an origin's redirects inside the cache: resolves the target, selects the request
//! headers for the next host, and builds the headers of the client's response.
//!
//! The content gets the entity-tag in `X-Linked-Etag`, or else its own. The redirect's `ETag` is
//! ignored, since it may describe the redirect's text. The content is fresh only as long as both
//! responses allow, since the redirect may lead elsewhere next time; a temporary redirect without
//! a lifetime therefore needs `ttl.default_s`. The second host's `public` is ignored, since that
//! host never sees the client.
//!
//! Invariants: only hosts that the site lists are contacted, and `https` never leads to `http`.
//! Another host gets neither credentials nor cookies. No response header reveals the redirect's
//! target URL, which may be signed.

use http::header::{
    AGE, ALT_SVC, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_LOCATION, CONTENT_RANGE, DATE, ETAG,
    EXPIRES, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, LINK,
    LOCATION, PRAGMA, RANGE, REFRESH, RETRY_AFTER, SET_COOKIE, STRICT_TRANSPORT_SECURITY, VARY,
    WWW_AUTHENTICATE,
};
use http::uri::Scheme;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use percent_encoding::{CONTROLS, percent_encode};

use super::links;
use crate::caching::audience::ClientCredentials;
use crate::caching::conditional::{EntityTag, any_tag, only_tag};
use crate::caching::directives::ResponseDirectives;
use crate::caching::freshness::{ExchangeTimes, explicit_lifetime_ms, freshness};
use crate::config::forwarded::ClientEndpoint;
use crate::config::rules::{CachingRules, LifetimeMode};
use crate::hash::add_field;
use crate::message::hop::{self, conditional, link_members};
use crate::site::{OriginUrl, Site};
use crate::upstream;
use crate::uri::address::parse_origin;
use crate::uri::reference::{RequestDestination, relative, split_reference};
use crate::uri::target;

/// Most redirects that are followed for one request.
pub const REDIRECTS_MAX: usize = 5;

/// The entity-tag of the file that a redirect leads to.
pub(crate) const LINKED_ETAG: HeaderName = HeaderName::from_static("x-linked-etag");
/// The length of that file in bytes.
const LINKED_SIZE: HeaderName = HeaderName::from_static("x-linked-size");

/// Request headers that are forwarded to other hosts, besides conditions.
const FORWARDED_TO_OTHER_HOSTS: [&str; 4] =
    ["accept", "accept-encoding", "accept-language", "user-agent"];

/// Headers of the final response that describe its host or URL, and are therefore removed.
const HOST_SPECIFIC: [HeaderName; 8] = [
    ALT_SVC,
    CONTENT_LOCATION,
    LINK,
    LOCATION,
    REFRESH,
    SET_COOKIE,
    STRICT_TRANSPORT_SECURITY,
    WWW_AUTHENTICATE,
];

/// The relations of links between the pages of a listing.
const PAGE_RELATIONS: [&str; 5] = ["first", "last", "next", "prev", "previous"];

/// Name prefixes of the headers by which a redirect identifies the content.
const IDENTITY: [&str; 6] =
    ["docker-", "x-checksum-", "x-error-", "x-linked-", "x-repo-commit", "x-xet-"];

/// Headers that say how long a response may be used, besides the site's targeted fields.
const CACHING: [HeaderName; 5] = [AGE, CACHE_CONTROL, DATE, EXPIRES, PRAGMA];

/// Where a response came from, which determines the URL that its entity-tag is valid for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ContentSource {
    /// The requested URL.
    #[default]
    Requested,
    /// A redirect of the origin named the entity-tag for the requested URL, but the final response did
    /// not repeat it. That response may be anything, such as a login page.
    Linked,
    /// A redirect led to another URL. Its entity-tag is valid for that URL alone: another
    /// client may be led to another file with the same entity-tag.
    Redirected(RedirectTarget),
}

/// The URL that a redirect has led to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RedirectTarget {
    /// The URL's hash.
    pub place: [u8; 32],
    /// See [`crate::rights::public::find_outage_limit_ms`].
    pub outage_limit_ms: Option<u64>,
}

impl ContentSource {
    /// The source of the final `response` from `destination`. `linked` is the entity-tag that a
    /// redirect of the site's own origin named.
    pub fn new(
        site: &Site,
        destination: &RequestDestination,
        linked: Option<&HeaderValue>,
        response: &HeaderMap,
    ) -> Self {
        if let Some(linked) = linked {
            return if response.get(ETAG) == Some(linked) { Self::Requested } else { Self::Linked };
        }
        let mut hasher = blake3::Hasher::new();
        let host = destination.other_host.as_ref().map(ToString::to_string).unwrap_or_default();
        add_field(&mut hasher, host.as_bytes());
        add_field(&mut hasher, site.identity.resource(&destination.target).as_bytes());
        Self::Redirected(RedirectTarget { place: hasher.finalize().into(), outage_limit_ms: None })
    }

    /// The redirect's target, if that identifies the content.
    pub fn target(self) -> Option<RedirectTarget> {
        if let Self::Redirected(target) = self { Some(target) } else { None }
    }
}

/// Whether a response redirects, and where to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RedirectOutcome {
    /// The response is not a redirect.
    NotRedirect,
    /// A redirect to a destination that the site follows.
    Follow(RequestDestination),
    /// A redirect to this host, which the site does not follow.
    Unlisted(String),
}

/// Whether any redirect of the site may be followed.
pub fn is_enabled(site: &Site) -> bool {
    upstream::follows_own_redirects(site) || !site.follow.is_empty()
}

/// Resolves the redirect, if any, in a response from `from`.
pub fn resolve_redirect(
    site: &Site,
    from: &RequestDestination,
    status: StatusCode,
    headers: &HeaderMap,
) -> RedirectOutcome {
    // Servers copy raw request bytes into `Location`.
    let encode = |location: &HeaderValue| percent_encode(location.as_bytes(), CONTROLS).to_string();
    let location = headers.get(LOCATION).map(encode);
    let Some(location) = location else {
        return RedirectOutcome::NotRedirect;
    };
    if !matches!(status.as_u16(), 301..=303 | 307 | 308) {
        return RedirectOutcome::NotRedirect;
    }
    let before = from.other_host.as_ref().map_or(site.scheme(), |origin| &origin.scheme);
    let (scheme, authority, path) = split_reference(&location);
    let Some(authority) = authority else {
        let own = from.other_host.is_none().then(|| site.authority().as_str());
        return match own.filter(|own| !follows(site, own, true)) {
            Some(unlisted) => RedirectOutcome::Unlisted(unlisted.to_owned()),
            None if own.is_some() => {
                let base = site.routing.map_to_origin(&from.target);
                follow_at_origin(site, site.origins().next(), relative(path, &base))
            }
            None => RedirectOutcome::Follow(RequestDestination {
                other_host: from.other_host.clone(),
                target: relative(path, &from.target),
            }),
        };
    };
    let scheme = scheme.unwrap_or(before.as_str());
    let Ok(origin) = parse_origin(&format!("{scheme}://{authority}")) else {
        return RedirectOutcome::Unlisted("an address that no origin may have".to_owned());
    };
    let is_own = site.origins().any(|own| *own == origin);
    let is_downgrade = *before == Scheme::HTTPS && origin.scheme == Scheme::HTTP;
    if is_downgrade || !follows(site, origin.authority.as_str(), is_own) {
        return RedirectOutcome::Unlisted(origin.to_string());
    }
    let target = target::with_slash(path).into_owned();
    // A path that another host chose gets no credentials, even at the site's own origin.
    if is_own && from.other_host.is_none() {
        return follow_at_origin(site, Some(&origin), target);
    }
    RedirectOutcome::Follow(RequestDestination { other_host: Some(origin), target })
}

/// Follows a redirect of the origin to its own `target`. Outside of the site's route, the origin is
/// treated like another host.
fn follow_at_origin(site: &Site, origin: Option<&OriginUrl>, target: String) -> RedirectOutcome {
    let mapped = site.routing.map_to_client(&target).map(String::from);
    RedirectOutcome::Follow(match mapped {
        Some(target) => RequestDestination { other_host: None, target },
        None => RequestDestination { other_host: origin.cloned(), target },
    })
}

/// The other host to which a response redirects its client, bypassing the cache. Always `None` for
/// web sites, and others without a preset or `follow`: their redirects usually lead to other pages, not to their
/// own content.
pub fn find_bypass(site: &Site, status: StatusCode, headers: &HeaderMap) -> Option<OriginUrl> {
    let is_mirror = site.preset.is_some() && !site.files.is_enabled();
    if !status.is_redirection() || !(is_enabled(site) || is_mirror) {
        return None;
    }
    let from = RequestDestination { other_host: None, target: "/".to_owned() };
    let RedirectOutcome::Unlisted(url) = resolve_redirect(site, &from, status, headers) else {
        return None;
    };
    let front = ClientEndpoint { address: None, secure: false, authority: "" };
    let stays =
        site.rewrite_redirects && links::rewrite_reference(site, front, url.as_bytes()).is_some();
    parse_origin(&url).ok().filter(|origin| !stays && !site.is_own_origin(origin))
}

fn follows(site: &Site, authority: &str, is_own: bool) -> bool {
    site.follow.contains(authority) || (is_own && upstream::follows_own_redirects(site))
}

/// The entity-tag that a redirect states for its target file. The redirect's own `ETag` may
/// describe only the redirect's body.
pub fn linked_tag(redirect: &HeaderMap) -> Option<HeaderValue> {
    let tag = redirect.get(LINKED_ETAG)?;
    match only_tag(tag.as_bytes()) {
        Some(_) => Some(tag.clone()),
        None => HeaderValue::from_str(&format!("\"{}\"", tag.to_str().ok()?))
            .ok()
            .filter(|tag| only_tag(tag.as_bytes()).is_some()),
    }
}

/// The status and length of a response that can be built from the redirect alone, because the
/// redirect names the content's entity-tag or length.
pub fn response_from_redirect(
    method: &Method,
    request: &HeaderMap,
    redirect: &HeaderMap,
) -> Option<(StatusCode, Option<u64>)> {
    if let Some(tag) = linked_tag(redirect) {
        let tag = only_tag(tag.as_bytes());
        if request.contains_key(IF_MATCH)
            && !any_tag(request, &IF_MATCH, |of| Some(of) == tag || of == EntityTag::Any)
        {
            return Some((StatusCode::PRECONDITION_FAILED, Some(0)));
        }
        if any_tag(request, &IF_NONE_MATCH, |of| of.matches_weakly(tag)) {
            return Some((StatusCode::NOT_MODIFIED, None));
        }
    }
    let length = redirect.get(LINKED_SIZE)?.to_str().ok()?.parse().ok()?;
    (*method == Method::HEAD).then_some((StatusCode::OK, Some(length)))
}

/// The headers of a request that follows a redirect, to another host if `changes_host`. Conditions
/// on the redirect's entity-tag mean nothing to the next host, so they are evaluated here.
pub fn next_headers(request: &HeaderMap, redirect: &HeaderMap, changes_host: bool) -> HeaderMap {
    let mut headers = request.clone();
    if changes_host {
        headers = HeaderMap::new();
        for name in conditional().chain(FORWARDED_TO_OTHER_HOSTS) {
            let value = request.get(name).cloned();
            headers.extend(value.map(|value| (HeaderName::from_static(name), value)));
        }
    }
    let Some(tag) = linked_tag(redirect) else { return headers };
    if headers.remove(IF_RANGE).is_some_and(|of| of != tag) {
        headers.remove(RANGE);
    }
    for (by_tag, by_date) in [(IF_MATCH, IF_UNMODIFIED_SINCE), (IF_NONE_MATCH, IF_MODIFIED_SINCE)] {
        if headers.remove(by_tag).is_some() {
            headers.remove(by_date);
        }
    }
    headers
}

/// How long a redirect without caching headers may be reused, in milliseconds. A redirect for a request
/// with credentials may be specific to that client: the content's lifetime must not make it shareable.
pub fn find_implied_lifetime_ms(site: &Site, request: &HeaderMap, status: StatusCode) -> u64 {
    let is_for_all = site.origin_authorizes() || ClientCredentials::find(site, request).is_empty();
    match status {
        _ if !is_for_all => 0,
        StatusCode::MOVED_PERMANENTLY | StatusCode::PERMANENT_REDIRECT => u64::MAX,
        _ if site.rules.forced_ttl_s.is_some() => 0,
        _ => site.rules.default_ttl_s.unwrap_or(0).saturating_mul(1_000),
    }
}

/// Builds the headers of the client's response. The redirect supplies the content's identity and
/// lifetime; the final `response` supplies the headers that describe the body. `implied_ms` is from
/// [`find_implied_lifetime_ms`].
pub fn merge_headers(
    implied_ms: u64,
    redirect: &HeaderMap,
    response: &HeaderMap,
    rules: &CachingRules,
) -> HeaderMap {
    let mut headers = response.clone();
    HOST_SPECIFIC.iter().for_each(|name| drop(headers.remove(name)));
    let is_identity = |name: &HeaderName| {
        rules.tags.contains(name) || IDENTITY.iter().any(|start| name.as_str().starts_with(start))
    };
    for (name, value) in redirect.iter().filter(|(name, _)| is_identity(name)) {
        headers.insert(name, value.clone());
    }
    if let Some(tag) = linked_tag(redirect) {
        headers.insert(ETAG, tag);
    }
    if let (Some(named), false) =
        (redirect.get(CONTENT_DISPOSITION), headers.contains_key(CONTENT_DISPOSITION))
    {
        headers.insert(CONTENT_DISPOSITION, named.clone());
    }
    // A redirect that sets a cookie may be for one client. Its links are about the URL that was requested.
    for name in [SET_COOKIE, LINK] {
        let values = redirect.get_all(&name).iter().cloned();
        headers.extend(values.map(|value| (name.clone(), value)));
    }
    if redirect.contains_key(VARY) {
        let all = [redirect.get_all(VARY), response.get_all(VARY)].into_iter().flatten();
        let all: Vec<&[u8]> = all.map(HeaderValue::as_bytes).collect();
        hop::set(&mut headers, VARY, all.join(&b", "[..]));
    }
    let stricter = stricter_limit(implied_ms, redirect, response, rules);
    for name in CACHING.iter().chain(&rules.targeted) {
        headers.remove(name);
        let source = if stricter.is_some() { response } else { redirect };
        let is_kept = stricter.is_none() || [AGE, DATE].contains(name);
        let value = if is_kept { source.get(name) } else { None };
        headers.extend(value.map(|value| (name.clone(), value.clone())));
    }
    headers.extend(stricter.map(|limit| (CACHE_CONTROL, limit)));
    keep_revalidation(&mut headers, response, rules);
    headers
}

/// Forbids stale use of the `merged` response if the last host does. `must-revalidate` would also let
/// a response to `Authorization` be shared.
fn keep_revalidation(merged: &mut HeaderMap, response: &HeaderMap, rules: &CachingRules) {
    let rules = CachingRules {
        targeted: rules.targeted.clone(),
        stale_despite_s_maxage: rules.stale_despite_s_maxage,
        ..CachingRules::default()
    };
    let times = ExchangeTimes { request_ms: 0, response_ms: 0 };
    let is_strict = |headers: &HeaderMap| freshness(headers, times, &rules).never_stale;
    if is_strict(merged) || !is_strict(response) {
        return;
    }
    let targeted = rules.targeted.iter().filter(|name| merged.contains_key(*name));
    for name in targeted.cloned().chain([CACHE_CONTROL]).collect::<Vec<_>>() {
        merged.append(name, HeaderValue::from_static("proxy-revalidate"));
    }
    hop::join_lines(merged);
}

/// The links to other pages of a listing in the final `response` from `destination`, if that is the
/// site's own origin. Without them, clients mistake the first page for the whole listing.
pub fn page_links(destination: &RequestDestination, response: &HeaderMap) -> Vec<String> {
    let resolve = |link: &[u8]| {
        let (url, parameters) = str::from_utf8(link).ok()?.strip_prefix('<')?.split_once('>')?;
        let lower = parameters.to_ascii_lowercase();
        let relations =
            lower.split(';').find_map(|parameter| parameter.trim().strip_prefix("rel="))?;
        let is_page = relations.split(['"', ' ']).any(|name| PAGE_RELATIONS.contains(&name));
        // The client would resolve a relative link against the URL that it requested.
        let url = match split_reference(url) {
            (None, None, path) => relative(path, &destination.target),
            _ => url.to_owned(),
        };
        is_page.then(|| format!("<{url}>{parameters}"))
    };
    if destination.other_host.is_some() {
        return Vec::new();
    }
    let lines = response.get_all(LINK).iter();
    lines.flat_map(|line| link_members(line.as_bytes())).filter_map(resolve).collect()
}

/// Adds links to a response, joined with its existing links in one header line.
pub fn add_links(headers: &mut HeaderMap, links: &[String]) {
    if !links.is_empty() {
        let own = headers.get_all(LINK).iter().map(HeaderValue::as_bytes);
        let all: Vec<_> = links.iter().map(String::as_bytes).chain(own).collect();
        let line = all.join(&b", "[..]);
        hop::set(headers, LINK, line);
    }
}

/// The `Cache-Control` of the client's response if the last host limits its use more strictly than
/// the redirect; `None` if the redirect's own headers apply.
///
/// A temporary redirect without caching headers may lead elsewhere the next time, however long the
/// content stays fresh. The last host never sees the client's credentials, so its `public` is
/// ignored.
fn stricter_limit(
    implied_ms: u64,
    redirect: &HeaderMap,
    answer: &HeaderMap,
    rules: &CachingRules,
) -> Option<HeaderValue> {
    let stores_private = rules.lifetimes != LifetimeMode::Stated;
    let rules = CachingRules { targeted: rules.targeted.clone(), ..CachingRules::default() };
    // `None` is no limit.
    let limit = |headers: &HeaderMap| {
        let directives = ResponseDirectives::from_headers(headers, &rules);
        if directives.no_store || (directives.private && !stores_private) {
            return Some(ReuseLimit::Store);
        }
        if directives.private {
            return Some(ReuseLimit::Private);
        }
        // Only `Expires` without `Date` needs the time of receipt, and received heads have a `Date`.
        let times = ExchangeTimes { request_ms: 0, response_ms: 0 };
        let lifetime_ms = explicit_lifetime_ms(headers, times, &rules);
        if directives.no_cache {
            Some(ReuseLimit::Reuse)
        } else {
            lifetime_ms.map(ReuseLimit::LifetimeMs)
        }
    };
    let redirect = limit(redirect);
    let answer = limit(answer)?;
    let is_stricter = match redirect {
        Some(redirect) => answer < redirect,
        None => answer < ReuseLimit::LifetimeMs(implied_ms.max(1)),
    };
    is_stricter.then(|| match answer {
        ReuseLimit::Store => HeaderValue::from_static("no-store"),
        ReuseLimit::Private => HeaderValue::from_static("private, no-cache"),
        ReuseLimit::Reuse => HeaderValue::from_static("no-cache"),
        ReuseLimit::LifetimeMs(ms) => HeaderValue::from_str(&format!("max-age={}", ms / 1_000))
            .unwrap_or(HeaderValue::from_static("no-cache")),
    })
}

/// A limit on the reuse of a response, ordered from strictest to weakest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ReuseLimit {
    /// It may not be stored for others.
    Store,
    /// It is stored only because the origin authorises each client, and is validated for each use.
    Private,
    /// It is validated for each use.
    Reuse,
    /// It is fresh for this many milliseconds.
    LifetimeMs(u64),
}

/// Whether the target host of a redirect has refused the request, for example because a signature
/// has expired.
pub fn is_refusal(status: StatusCode) -> bool {
    matches!(status.as_u16(), 400 | 401 | 403 | 410)
}

/// The headers to keep from another host's error response. All others may quote the signed request,
/// as S3's do.
pub fn error_headers(headers: &HeaderMap) -> HeaderMap {
    let kept = [CONTENT_RANGE, DATE, RETRY_AFTER].into_iter();
    kept.filter_map(|name| headers.get(&name).map(|value| (name.clone(), value.clone()))).collect()
}

#[cfg(test)]
#[path = "follow_tests.rs"]
mod tests;

//! Computes how long a response may be reused without contacting the origin, according to RFC 9111
//! and the site's `ttl`.
//!
//! A site's lifetime sets how long a response is fresh, not who may get it. It therefore applies only
//! to a response that belongs to no user, or whose readers the origin checks.
//!
//! Where the manual leaves a choice, these functions return the longer time.

use std::time::Duration;

use serde_json::Value;

use super::reference::{UpstreamOutcome, strip_credentials};
use super::site::{SiteRules, read_seconds};
use crate::wire::{WireRequest, WireResponse};
use crate::world::COMMIT;

pub(super) const FOREVER: Duration = Duration::from_secs(365 * 86_400);
/// The lifetime of a hub's files that are requested by branch.
const BRANCH_LIFETIME: Duration = Duration::from_secs(9);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReuseLimits {
    pub(super) fresh: Duration,
    pub(super) while_revalidating: Duration,
    pub(super) if_error: Duration,
    /// Whether the response may be served to the requests that waited for it, although its `Age`
    /// has used up its lifetime.
    pub(super) answers_waiting: bool,
}

fn find_directive<'a>(response: &'a WireResponse, name: &str) -> Option<&'a str> {
    let directives = response.headers.get("cache-control")?.split(", ");
    let mut pairs =
        directives.map(|directive| directive.split_once('=').unwrap_or((directive, "")));
    pairs.find(|(own, _)| *own == name).map(|(_, value)| value)
}

fn directive_seconds(response: &WireResponse, name: &str) -> Option<Duration> {
    find_directive(response, name)?.parse().ok().map(Duration::from_secs)
}

fn stated_lifetime(response: &WireResponse) -> Option<Duration> {
    if find_directive(response, "no-cache").is_some() {
        return Some(Duration::ZERO);
    }
    directive_seconds(response, "s-maxage").or(directive_seconds(response, "max-age"))
}

fn remaining_lifetime(response: &WireResponse) -> Option<Duration> {
    let stated = stated_lifetime(response)?;
    let age = response.headers.get("age").and_then(|age| age.parse().ok()).unwrap_or(0);
    Some(stated.saturating_sub(Duration::from_secs(age)))
}

/// Whether a URL names its content by a SHA-256.
pub(super) fn ends_in_digest(path: &str) -> bool {
    path.bytes().rev().take_while(u8::is_ascii_hexdigit).count() == 64
}

fn find_default_lifetime(ttl: &Value, status: u16) -> Option<Duration> {
    match status {
        200 => read_seconds(&ttl["default_s"]),
        status => read_seconds(&ttl["negative_s"][status.to_string()]),
    }
}

/// `None` if the answer to that request must not be stored.
pub(super) fn find_reuse_limits(
    site: SiteRules<'_>,
    request: &WireRequest,
    ending: &UpstreamOutcome,
) -> Option<ReuseLimits> {
    let last = &ending.whole.response;
    let path = request.path();
    let ttl = site.ttl(path);
    let is_anonymous = path.starts_with("/.shoal/") || strip_credentials(request) == *request;
    let min = if is_anonymous { read_seconds(&ttl["min_s"]) } else { None };
    // With `min_s`, the caching headers of a redirect's target host are ignored.
    let skips_last = min.is_some() && !site.origin_authorises() && ending.is_on_other_host;
    let chain = || ending.redirects.iter().chain(if skips_last { None } else { Some(last) });
    let states = |names: &[&str]| {
        chain().any(|it| names.iter().any(|name| find_directive(it, name).is_some()))
    };
    // Linked hosts receive no credentials.
    let authorised = request.headers.has("authorization") && !path.starts_with("/.shoal/");
    let may_get_lifetime =
        is_anonymous || site.origin_authorises() || varies_by_user(request, ending);
    // The origin itself has given this response to everybody, so the site only changes its lifetime.
    let is_published = !states(&["private", "no-store"])
        && chain().all(|it| stated_lifetime(it).is_some_and(|lifetime| !lifetime.is_zero()));
    let may_be_forced = last.status < 400 && (may_get_lifetime || is_published);
    let forced = if may_be_forced { read_seconds(&ttl["forced_s"]) } else { None };
    // Shoal removes the cookies of the site's own account.
    let sets_cookie = last.headers.has("set-cookie") && !site.strips_cookies() && !ending.as_site;
    let hub_file = site.is_hub() && path.contains("/resolve/");
    // `model_hub` replaces the caching headers of files, unless they could be one client's.
    let overridden = forced.is_some() || (hub_file && (site.origin_authorises() || ending.as_site));
    let unpublished = states(&["private"]) && !overridden
        || authorised && !states(&["public", "s-maxage", "must-revalidate"]);

    if site.bypasses(path)
        || request.method != "GET"
        || (states(&["no-store"]) && !overridden)
        || (!site.origin_authorises() && (sets_cookie || unpublished))
    {
        return None;
    }
    let by_default = find_default_lifetime(&ttl, last.status);
    // A `private` response gets no default lifetime, also where the origin authorises each client.
    let by_default = if may_get_lifetime && !states(&["private"]) { by_default } else { None };
    let stated = chain().filter_map(remaining_lifetime).min();
    let answers_waiting = chain().filter_map(stated_lifetime).min().is_some_and(|it| !it.is_zero());
    let mut fresh = forced.or(stated).or(by_default).unwrap_or_default();
    // Without `access = "origin"`, the lifetimes that an upstream's protocol implies apply only to
    // content that needed no credentials.
    let is_public = strip_credentials(request) == *request || (hub_file && ending.as_site);
    let missing_from_commit = hub_file && last.status == 404 && last.headers.has("x-repo-commit");
    if (last.status == 200 || missing_from_commit) && (site.origin_authorises() || is_public) {
        if (site.has_digests() && ends_in_digest(path)) || (hub_file && path.contains(COMMIT)) {
            fresh = FOREVER;
        } else if hub_file {
            fresh = fresh.max(BRANCH_LIFETIME);
        }
    }
    let min = if matches!(last.status, 200 | 404 | 410) { min } else { None };
    if forced.is_none() && fresh != FOREVER {
        let is_stated = stated.is_some() && !states(&["immutable"]);
        let max = if is_stated { read_seconds(&ttl["max_s"]) } else { None };
        fresh = fresh.min(max.unwrap_or(FOREVER)).max(min.unwrap_or_default());
    }
    let is_strict = states(&["must-revalidate", "no-cache"])
        || (states(&["s-maxage"]) && ttl["stale_despite_s_maxage"] != true);
    if is_strict && forced.is_none() && (min.is_none() || site.origin_authorises()) {
        return Some(ReuseLimits { fresh, answers_waiting, ..ReuseLimits::default() });
    }
    let stale = |directive, key: &str| {
        let stated = chain().filter_map(|it| directive_seconds(it, directive)).max();
        let own = read_seconds(&ttl[key]);
        if min.is_some() { stated.max(own) } else { stated.or(own) }.unwrap_or_default()
    };
    Some(ReuseLimits {
        fresh,
        answers_waiting,
        while_revalidating: stale("stale-while-revalidate", "stale_while_revalidate_s"),
        if_error: stale("stale-if-error", "stale_if_error_s"),
    })
}

/// Whether only requests with the same credentials can get the answer: they are in its URL, or its
/// `Vary` names them.
fn varies_by_user(request: &WireRequest, ending: &UpstreamOutcome) -> bool {
    let guest = WireRequest { target: request.target.clone(), ..strip_credentials(request) };
    guest == *request || !is_same_variant(ending, request, &guest)
}

/// Whether the headers that an answer names in `Vary` are equal in both requests.
pub(super) fn is_same_variant(
    ending: &UpstreamOutcome,
    first: &WireRequest,
    second: &WireRequest,
) -> bool {
    let chain = ending.redirects.iter().chain([&ending.whole.response]);
    let mut names = chain.filter_map(|it| it.headers.get("vary")).flat_map(|vary| vary.split(", "));
    names.all(|name| first.headers.get(name) == second.headers.get(name))
}

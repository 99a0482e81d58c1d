//! Rules for cookie rules, routing, and the parameters that the cache key ignores.

use super::RuleViolation;
use super::site::SiteRules;
use crate::history::{ClientExchange, HostExchange, RunHistory};
use crate::routes::{MOUNTED_HEADER, TRACKED_HEADER};
use crate::wire::WireRequest;

/// Whether a request has the cookie that `cookies.bypass` names in these scenarios.
pub(super) fn bypasses_by_cookie(site: SiteRules<'_>, request: &WireRequest) -> bool {
    site.0["cookies"]["bypass"].is_array()
        && request.headers.get("cookie").is_some_and(|line| line.starts_with("session="))
}

/// A request bypasses the cache exactly if it has a named cookie, and removed cookies do not reach
/// the origin.
pub(super) fn check_cookie_rules(history: &RunHistory) -> Vec<RuleViolation> {
    let site = SiteRules(&history.site);
    if site.0["cookies"].is_null() {
        return Vec::new();
    }
    let is_misjudged = |it: &&ClientExchange| {
        bypasses_by_cookie(site, &it.request) != it.response.reports("fwd=bypass")
    };
    let is_wrong = |seen: &&HostExchange| {
        let stays = site.0["cookies"]["drop"].is_null() && bypasses_by_cookie(site, &seen.request);
        seen.request.headers.has(TRACKED_HEADER) != stays
    };
    let clients = history.events.clients.iter().filter(is_misjudged).map(ToString::to_string);
    let hosts = history.events.hosts.iter().filter(is_wrong).map(|seen| seen.request.to_text());
    let report = |detail| RuleViolation::certain("a cookie rule is not applied", detail);
    clients.chain(hosts).map(report).collect()
}

/// The origin gets the path, `Host` and headers of the matching rule, and clients its headers.
pub(super) fn check_routing(history: &RunHistory) -> Vec<RuleViolation> {
    let (site, rule) = (&history.site, &history.site["path"][0]);
    let Some(prefix) = rule["prefix"].as_str().filter(|_| rule["origin"].is_string()) else {
        return Vec::new();
    };
    let is_misrouted = |seen: &&HostExchange| {
        let (headers, by_rule) = (&seen.request.headers, seen.request.target.starts_with(prefix));
        headers.has(MOUNTED_HEADER) != (by_rule || site["origin_path"].is_string())
            || (headers.get("host") == rule["origin_host"].as_str()) != by_rule
            || headers.has("x-route") != by_rule
            || headers.has("x-site") == by_rule
    };
    let has_wrong_headers = |it: &&ClientExchange| {
        it.response.headers.has("x-route") != it.request.target.starts_with(prefix)
    };
    let hosts = history.events.hosts.iter().filter(is_misrouted).map(|seen| seen.request.to_text());
    let clients = history.events.clients.iter().filter(has_wrong_headers).map(ToString::to_string);
    let report = |detail| RuleViolation::certain("a request takes the wrong route", detail);
    hosts.chain(clients).map(report).collect()
}

/// The private responses to requests with ignored parameters, on sites that share none.
fn list_unshared_with_parameters(history: &RunHistory) -> Vec<&ClientExchange> {
    let site = SiteRules(&history.site);
    let applies = |it: &&ClientExchange| {
        let caching = it.response.headers.get("cache-control").unwrap_or_default();
        it.request.parameter("utm_source").is_some()
            && it.response.reports("detail=pass")
            && it.response.status == 200
            && caching.contains("private")
            && site.ttl(it.request.path())["forced_s"].is_null()
            && !site.origin_authorises()
            && !site.everyone_may_read()
    };
    history.events.clients.iter().filter(applies).collect()
}

/// How many responses of a history [`check_own_urls`] applies to.
pub(crate) fn count_own_urls(history: &RunHistory) -> usize {
    list_unshared_with_parameters(history).len()
}

/// A response that is not shared was fetched with the client's own URL.
pub(super) fn check_own_urls(history: &RunHistory) -> Vec<RuleViolation> {
    let is_lost = |client: &&ClientExchange| {
        let mut seen = history.events.hosts.iter();
        !seen.any(|it| {
            (client.sent..=client.done).contains(&it.at)
                && it.request.target == client.request.target
        })
    };
    let report = |client: &ClientExchange| {
        RuleViolation::certain("an unshared response answers another URL", client.to_string())
    };
    list_unshared_with_parameters(history).into_iter().filter(is_lost).map(report).collect()
}

/// Whether the response was fetched with ignored parameters, and therefore not stored, because an
/// earlier response for the resource was not shared.
pub(super) fn is_passed_for_own_url(history: &RunHistory, client: &ClientExchange) -> bool {
    let mut others = history.events.clients.iter().filter(|it| !std::ptr::eq(*it, client));
    client.request.parameter("utm_source").is_some()
        && client.response.reports("detail=pass")
        && others.any(|it| {
            it.visit.resource == client.visit.resource
                && it.sent <= client.done
                && it.response.reports("detail=pass")
        })
}

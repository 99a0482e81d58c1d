//! Rules for the parameters that the cache key ignores.

use super::RuleViolation;
use super::site::SiteRules;
use crate::history::{ClientExchange, RunHistory};

/// The private responses to requests with ignored parameters, on sites that never share private
/// responses.
fn list_unshared_with_parameters(history: &RunHistory) -> Vec<&ClientExchange> {
    let site = SiteRules(&history.site);
    let applies = |it: &&ClientExchange| {
        let caching = it.response.headers.get("cache-control").unwrap_or_default();
        it.request.parameter("utm_source").is_some()
            && it.response.is_passed()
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

/// Whether the response was fetched with ignored parameters, and therefore not stored, because it
/// was the first for the resource, or an earlier one was not shared.
pub(super) fn is_passed_for_own_url(history: &RunHistory, client: &ClientExchange) -> bool {
    let others = history.events.clients.iter().filter(|it| !std::ptr::eq(*it, client));
    let mut others = others.filter(|it| it.visit.resource == client.visit.resource);
    let is_first = others.clone().all(|it| it.done >= client.sent);
    client.request.parameter("utm_source").is_some()
        && client.response.is_passed()
        && (is_first || others.any(|it| it.sent <= client.done && it.response.is_passed()))
}

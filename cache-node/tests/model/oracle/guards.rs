//! Rules for `signed_urls` and `client_limits`.

use super::RuleViolation;
use crate::history::{ClientExchange, HostExchange, RunHistory};

/// Requests without a valid signature get 403 from the edge, and no host sees a signature. The main
/// rule checks the responses to validly signed requests.
pub(super) fn check_signatures(history: &RunHistory) -> Vec<RuleViolation> {
    let is_served = |client: &&ClientExchange| {
        let response = &client.response;
        response.status != 403 || !response.reports("signature") || response.reports("fwd")
    };
    let served = history.events.forged.iter().filter(is_served).map(|client| {
        RuleViolation::certain("a request without a valid signature is served", client.to_string())
    });
    let has_signature = |seen: &&HostExchange| seen.request.to_text().contains("KeyName=");
    let leaked =
        history.events.hosts.iter().filter(has_signature).map(|seen| {
            RuleViolation::certain("a signature reaches a host", seen.request.to_text())
        });
    served.chain(leaked).collect()
}

fn is_same_client(one: &ClientExchange, other: &ClientExchange) -> bool {
    one.visit.node == other.visit.node && one.visit.user == other.visit.user
}

/// The rate per second and the burst in requests, if the site refuses the model's clients at all.
fn read_limit(history: &RunHistory, key: &str) -> Option<(f64, f64)> {
    let limits = &history.site["client_limits"];
    let applies = limits["count_only"] != true && limits["exempt"].is_null();
    let rate = limits[key].as_f64()?;
    if !applies {
        return None;
    }
    Some((rate, rate * limits["burst_s"].as_f64().unwrap_or(10.0)))
}

/// A client gets 429 with `Retry-After` only after it has used its burst at that node.
pub(super) fn check_limited_requests(history: &RunHistory) -> Vec<RuleViolation> {
    let events = &history.events;
    let lacks_cause = |client: &&ClientExchange| {
        let response = &client.response;
        let for_misses = response.reports("misses");
        let key = if for_misses { "misses_per_s" } else { "requests_per_s" };
        let earlier = events.clients.iter().filter(|it| it.sent <= client.done);
        let used = earlier.filter(|it| is_same_client(it, client)).count() as f64;
        response.status != 429
            || response.headers.get("retry-after") != Some("1")
            || read_limit(history, key).is_none_or(|(_, burst)| used < burst)
    };
    let report = |client: &ClientExchange| {
        RuleViolation::certain("a client is limited without a cause", client.to_string())
    };
    events.limited.iter().filter(lacks_cause).map(report).collect()
}

/// In no period does a node serve a client more than its burst and its rate allow.
pub(super) fn check_client_rates(history: &RunHistory) -> Vec<RuleViolation> {
    let is_miss = |it: &ClientExchange| {
        it.response.is_passed() || it.response.reports("uri-miss; stored; detail=origin")
    };
    let mut violations = Vec::new();
    for key in ["requests_per_s", "misses_per_s"] {
        let Some((rate, burst)) = read_limit(history, key) else { continue };
        let all = history.events.clients.iter().filter(|it| !it.response.truncated);
        let counted: Vec<_> = all.filter(|it| key == "requests_per_s" || is_miss(it)).collect();
        let exceeds = |first: &ClientExchange, last: &ClientExchange| {
            let within = counted.iter().filter(|it| first.sent <= it.sent && it.done <= last.done);
            let served = within.filter(|it| is_same_client(it, last)).count() as f64;
            served > burst + rate * last.done.saturating_sub(first.sent).as_secs_f64()
        };
        let excess = counted.iter().find(|last| counted.iter().any(|first| exceeds(first, last)));
        let rule = "a client exceeds its limit";
        violations.extend(excess.map(|client| RuleViolation::certain(rule, client.to_string())));
    }
    violations
}

//! Rules for Shoal's own limits: the site's budget, and the requests per node. A stream uses no
//! request slot once its head has arrived, except that a download counts against
//! `budget.concurrent_requests`.

use std::time::Duration;

use super::RuleViolation;
use super::site::SiteRules;
use crate::history::{ClientExchange, HostExchange, RunHistory};
use crate::scenario::StreamKind;
use crate::wire::WireResponse;

const BUDGET_EXHAUSTED: &str = "origin budget exhausted";
const LIMITS: [&str; 3] = [BUDGET_EXHAUSTED, "origin paused", "node request limit reached"];

/// Whether the response names one of Shoal's limits. The main rule rejects a refusal that does not.
pub(super) fn is_refused_by_limit(response: &WireResponse) -> bool {
    LIMITS.iter().any(|limit| response.reports(limit))
}

/// Whether downloads use the whole budget at that time.
fn is_budget_full(history: &RunHistory, at: Duration) -> bool {
    let downloads = history.events.streams.iter().filter(|it| it.kind == StreamKind::Download);
    let running = downloads.filter(|it| (it.since..it.until).contains(&at)).count() as u64;
    SiteRules(&history.site).concurrent_requests().is_some_and(|limit| running >= limit)
}

/// A refusal is a 503 with `Retry-After`, and has a cause. No origin of the model asks for a pause,
/// or occupies a node's request slots for as long as `first_byte_timeout_ms`.
pub(super) fn check_refusals(history: &RunHistory) -> Vec<RuleViolation> {
    let judge = |client: &ClientExchange| {
        let response = Some(&client.response).filter(|it| is_refused_by_limit(it))?;
        let retry_s = response.headers.get("retry-after").and_then(|it| it.parse::<u64>().ok());
        if response.status != 503 || retry_s.is_none_or(|seconds| seconds == 0) {
            let rule = "a refusal is not a 503 with Retry-After";
            return Some(RuleViolation::certain(rule, client.to_string()));
        }
        let has_cause = response.reports(BUDGET_EXHAUSTED)
            && (SiteRules(&history.site).has_short_wait() || is_budget_full(history, client.sent));
        let rule = "a request is refused although slots are free";
        (!has_cause).then(|| RuleViolation::unless_overloaded(rule, client.to_string()))
    };
    history.events.clients.iter().filter_map(judge).collect()
}

/// While downloads use the whole budget, no node sends a request.
pub(super) fn check_concurrent_requests(history: &RunHistory) -> Vec<RuleViolation> {
    let report = |seen: &HostExchange| {
        RuleViolation::unless_overloaded("the budget is exceeded", seen.request.target.clone())
    };
    history.events.hosts.iter().filter(|it| is_budget_full(history, it.at)).map(report).collect()
}

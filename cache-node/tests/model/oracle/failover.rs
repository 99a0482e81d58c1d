//! Rules for sites that have a broken origin as well as a working one. The main rule already
//! requires that clients get the working origin's responses; this file has its exceptions, and the
//! limit on failover.

use super::RuleViolation;
use crate::history::{ClientExchange, HostExchange, RunHistory};
use crate::scenario::{OriginFault, Trouble};

/// Whether an idempotent request goes to the next origin after this failure.
pub(super) fn causes_failover(trouble: Trouble) -> bool {
    matches!(trouble, Trouble::Errors(502..=504) | Trouble::Unreachable)
}

/// Whether the response is the error that a request to the broken origin produces.
pub(super) fn is_fault_of_broken_origin(history: &RunHistory, client: &ClientExchange) -> bool {
    let status = match history.world.scenario.origin_fault {
        Some(OriginFault::Answers(status)) => status,
        Some(OriginFault::Closes) => 502,
        Some(OriginFault::RefusesConnections) | None => return false,
    };
    client.response.status == status
        && history.events.broken_origin_requests.iter().any(|it| it.at <= client.done)
}

/// A `POST` that one origin has received is never sent to another origin.
pub(super) fn check_posts_are_sent_once(history: &RunHistory) -> Vec<RuleViolation> {
    let events = &history.events;
    let is_post = |seen: &&HostExchange| seen.request.method == "POST";
    let received =
        events.hosts.iter().chain(&events.broken_origin_requests).filter(is_post).count();
    let sent = events.clients.iter().filter(|client| client.request.method == "POST").count();
    let detail = format!("clients sent {sent}, origins received {received}");
    Vec::from_iter((received > sent).then(|| RuleViolation::certain("a POST is repeated", detail)))
}

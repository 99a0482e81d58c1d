//! The failure rule: a temporary failure of the origin never removes or hides a stored copy.

use super::Violation;
use super::lifetime::find_reuse_limits;
use super::reference::{find_requested_resource, list_endings};
use super::sharing::{LONG, is_promised};
use super::site::SiteRules;
use crate::history::{ClientExchange, RunHistory};
use crate::scenario::{Delivery, UpstreamChange};

fn is_temporary_failure(status: u16) -> bool {
    matches!(status, 408 | 425 | 429 | 500..)
}

/// A client repeats a request at a node that has stored the answer. It gets that copy if the copy
/// is fresh or within `stale-if-error`, and the origin never has to send the bytes again.
pub(super) fn check_copies_outlast_failures(history: &RunHistory) -> Vec<Violation> {
    let (world, site, events) = (&history.world, SiteRules(&history.site), &history.events);
    let judge = |client: &ClientExchange| {
        let request = &client.request;
        let index = find_requested_resource(world, request)?;
        let causes =
            || events.periods.iter().filter(|it| it.since <= client.done).filter_map(|it| it.cause);
        let only_failed =
            causes().all(|it| matches!(it, UpstreamChange::Begin(_) | UpstreamChange::Recover));
        let applies = only_failed
            && causes().next().is_some()
            && request.is_plain()
            && world.scenario.resources[index].delivery == Delivery::Direct
            && is_promised(history, index, client.done);
        let has_stored = |earlier: &ClientExchange| {
            (&earlier.request, earlier.visit.node) == (request, client.visit.node)
                && earlier.done < client.sent
                && earlier.response.status == 200
                && earlier.response.reports("stored")
        };
        if site.origin_authorises() || !applies || !events.clients.iter().any(has_stored) {
            return None;
        }
        let endings = list_endings(history, &events.periods[0].state, request);
        let ending = endings.iter().rfind(|ending| ending.whole.edition.is_some())?;
        let limits = find_reuse_limits(site, request, ending)?;
        if is_temporary_failure(client.response.status) && limits.fresh.max(limits.if_error) >= LONG
        {
            return Some(Violation::unless_overloaded(
                "a failure hides a stored copy",
                client.to_string(),
            ));
        }
        let mut own = events.hosts.iter().filter(|seen| {
            (client.sent..=client.done).contains(&seen.at) && seen.request.target == request.target
        });
        let fetched = client.response.reports("detail=origin") && client.response.reports("stored");
        (fetched && own.any(|seen| seen.transferred == ending.whole.edition)).then(|| {
            Violation::unless_overloaded("a failure removes a stored copy", client.to_string())
        })
    };
    events.clients.iter().filter_map(judge).collect()
}

//! Rules that docs/upstreams.md states for registries and model hubs.

use std::time::Duration;

use super::RuleViolation;
use super::reference::route_request;
use super::site::SiteRules;
use crate::client::compose_follow_up;
use crate::history::{ClientExchange, RunHistory};
use crate::prefixes::resolve_prefix;
use crate::scenario::{Extra, UpstreamChange, UpstreamKind, User, Visit};

/// How long a node may take to record a response in the background.
const RECORDING_TIME: Duration = Duration::from_secs(1);

/// A redirect or a link to the next page leads to the same registry. It selects that registry as the
/// client did, because a prefix makes the node remove the client's credentials.
pub(super) fn check_references_keep_their_registry(history: &RunHistory) -> Vec<RuleViolation> {
    let world = &*history.world;
    if world.scenario.kind != UpstreamKind::Registry {
        return Vec::new();
    }
    let judge = |client: &ClientExchange| {
        let next = compose_follow_up(world, &client.request, &client.response)?;
        let resolved = resolve_prefix(&next);
        let is_kept = resolved.is_some() == client.visit.extras.contains(&Extra::RegistryPrefix)
            && route_request(world, &resolved.unwrap_or(next)).0
                == route_request(world, &client.request).0;
        (!is_kept)
            .then(|| RuleViolation::certain("a reference loses its registry", client.to_string()))
    };
    history.events.clients.iter().filter_map(judge).collect()
}

/// The repeated anonymous requests for a hub's missing file that must get a `404` during an outage.
fn list_missing_in_outage(history: &RunHistory) -> Vec<&ClientExchange> {
    let site = SiteRules(&history.site);
    let events = &history.events;
    let applies = |client: &&ClientExchange| {
        let Visit { resource, node, .. } = client.visit;
        let periods = events.periods.iter().filter(|period| period.since <= client.done);
        let causes: Vec<_> = periods.filter_map(|period| period.cause).collect();
        let was_missing = |earlier: &ClientExchange| {
            earlier.request == client.request
                && earlier.done + RECORDING_TIME < client.sent
                && earlier.response.status == 404
        };
        site.is_hub()
            && site.keeps_public(client.request.path())
            && client.visit == Visit::plain(User::Anonymous, resource, node)
            && matches!(causes.last(), Some(UpstreamChange::Begin(_)))
            && causes
                .iter()
                .all(|it| matches!(it, UpstreamChange::Begin(_) | UpstreamChange::Recover))
            && events.purges.iter().all(|purge| purge.sent > client.done)
            && events.clients.iter().any(was_missing)
    };
    events.clients.iter().filter(applies).collect()
}

/// How many responses of a history [`check_missing_files_outlast_failures`] applies to.
pub(crate) fn count_missing_in_outage(history: &RunHistory) -> usize {
    list_missing_in_outage(history).len()
}

/// A file that was missing for anonymous clients is still reported as missing while the hub fails.
pub(super) fn check_missing_files_outlast_failures(history: &RunHistory) -> Vec<RuleViolation> {
    let report = |client: &ClientExchange| {
        RuleViolation::unless_overloaded(
            "a failure hides that a file is missing",
            client.to_string(),
        )
    };
    let clients = list_missing_in_outage(history).into_iter();
    clients.filter(|client| client.response.status != 404).map(report).collect()
}

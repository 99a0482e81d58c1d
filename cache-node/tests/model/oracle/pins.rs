//! The rules for scenarios with pins. The upstream's content and readers never change in them, so
//! the visits after the outage show what each client may get.

use super::RuleViolation;
use crate::history::{ClientExchange, RunHistory};
use crate::scenario::User;
use crate::wire::path_in;

/// During an outage, a client gets no content that the origin withholds from it, and anonymous
/// clients get all pinned content that the origin shows them. Certain violations come first.
pub(crate) fn check_pins(history: &RunHistory) -> Vec<RuleViolation> {
    let (world, events) = (&history.world, &history.events);
    let recovered = events.periods.last().unwrap().since;
    let (during, after): (Vec<_>, Vec<_>) =
        events.clients.iter().partition(|it| it.sent < recovered);
    let is_given = |client: &ClientExchange, users: &[User]| {
        after.iter().any(|later| {
            users.contains(&later.visit.user) && later.response.body == client.response.body
        })
    };
    let mut violations = Vec::new();
    for client in during {
        let (user, resource) = (client.visit.user, client.visit.resource);
        let is_first_request = client.request.path() == path_in(&world.targets[resource]);
        let is_shown_later = after
            .iter()
            .any(|later| later.request == client.request && later.response.status == 200);
        if client.response.status == 200 {
            if !is_given(client, &[user, User::Anonymous]) {
                violations
                    .push(RuleViolation::certain("a pin discloses content", client.to_string()));
            }
        } else if user == User::Anonymous
            && is_first_request
            && is_shown_later
            && events.pinned.contains(&resource)
            && world.scenario.readers[world.scenario.resources[resource].group].contains(&user)
            // An origin that sees client addresses has no public content.
            && !world.scenario.sets("forwarded")
        {
            violations.push(RuleViolation::unless_overloaded(
                "an outage hides pinned content",
                client.to_string(),
            ));
        }
    }
    violations.sort_by_key(|violation| violation.needs_repeat);
    violations
}

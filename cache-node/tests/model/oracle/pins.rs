//! The rules for scenarios with pins. The upstream's content and readers do not change once the
//! outage has begun, so the visits after it show what each client may get.

use super::RuleViolation;
use super::tests::{HistoryBuilder, NO_VIOLATIONS};
use crate::history::{ClientExchange, RunHistory};
use crate::scenario::{Trouble, UpstreamChange, User};
use crate::wire::{WireResponse, path_in};

const DISCLOSES: &str = "a pin discloses content";
const HIDES: &str = "an outage hides pinned content";

/// During an outage, a client gets no content that the origin withholds from it. If the site's rules
/// allow it, anonymous clients get all pinned content that the origin shows them. Certain violations
/// come first.
pub(crate) fn check_pins(history: &RunHistory) -> Vec<RuleViolation> {
    let (world, events) = (&history.world, &history.events);
    let [.., outage, recovery] = &events.periods[..] else { panic!("the run had no outage") };
    let clients = events.clients.iter().filter(|it| it.sent >= outage.since);
    let (during, after): (Vec<_>, Vec<_>) = clients.partition(|it| it.sent < recovery.since);
    let is_given = |client: &ClientExchange, users: &[User]| {
        after.iter().any(|later| {
            users.contains(&later.visit.user) && later.response.body == client.response.body
        })
    };
    let unreachable = history.site["rights"]["unreachable"].as_str().unwrap_or("refuse");
    // An origin that sees client addresses has no public content.
    let serves_guests = history.site["access"] != "origin"
        || (unreachable != "refuse" && !world.scenario.sets("forwarded"));
    let mut violations = Vec::new();
    for client in during {
        let (user, resource) = (client.visit.user, client.visit.resource);
        let is_first_request = client.request.path() == path_in(&world.targets[resource]);
        let is_shown_later = after
            .iter()
            .any(|later| later.request == client.request && later.response.status == 200);
        if client.response.status == 200 {
            if !is_given(client, &[user, User::Anonymous]) {
                violations.push(RuleViolation::certain(DISCLOSES, client.to_string()));
            }
        } else if user == User::Anonymous
            && is_first_request
            && is_shown_later
            && events.pinned.contains(&resource)
            && world.scenario.readers[world.scenario.resources[resource].group].contains(&user)
            && serves_guests
        {
            violations.push(RuleViolation::unless_overloaded(HIDES, client.to_string()));
        }
    }
    violations.sort_by_key(|violation| violation.needs_repeat);
    violations
}

/// The rules that break if, in an outage, an anonymous client gets Alice's file or an error.
fn judge_outage(unreachable: &str, readers: &[User], is_served: bool) -> Vec<&'static str> {
    let settings = ["access = \"origin\"", &format!("rights.unreachable = \"{unreachable}\"")];
    let mut scenario =
        HistoryBuilder::new(&settings, "max-age=1", &[]).history.world.scenario.clone();
    scenario.readers = vec![readers.to_vec()];
    let file = HistoryBuilder::from_scenario(scenario.clone()).fetch(User::Alice);
    let mut written = HistoryBuilder::from_scenario(scenario);
    written.history.events.pinned.push(0);
    written.change(UpstreamChange::Begin(Trouble::Unreachable));
    written.serve(User::Anonymous, &if is_served { file } else { WireResponse::new(502, "") });
    written.change(UpstreamChange::Recover);
    written.fetch(User::Anonymous);
    written.fetch(User::Alice);
    check_pins(&written.history).into_iter().map(|violation| violation.rule).collect()
}

#[test]
fn a_pin_serves_public_content_and_no_other() {
    assert_eq!(judge_outage("public", &User::ALL, true), NO_VIOLATIONS);
    assert_eq!(judge_outage("public", &User::ALL, false), [HIDES]);
    assert_eq!(judge_outage("refuse", &User::ALL, false), NO_VIOLATIONS);
    assert_eq!(judge_outage("public", &[User::Alice], false), NO_VIOLATIONS);
    assert_eq!(judge_outage("public", &[User::Alice], true), [DISCLOSES]);
}

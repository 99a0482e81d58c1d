//! The additional rules for scenarios with pins. The upstream's content and readers do not change
//! once the outage has begun, so its reference responses without the failure show what each client
//! may get.

use super::RuleViolation;
use super::reference::{forward_request, list_outcomes, strip_credentials};
use super::tests::{HistoryBuilder, NO_VIOLATIONS};
use crate::history::RunHistory;
use crate::scenario::{Step, Trouble, UpstreamChange, User};
use crate::wire::{WireRequest, WireResponse, path_in};

const DISCLOSES: &str = "a pin discloses content";
const HIDES: &str = "an outage hides pinned content";

/// Whether the site lets everybody read a public pin in an outage.
pub(super) fn serves_pins_to_guests(history: &RunHistory) -> bool {
    let unreachable = history.site["rights"]["unreachable"].as_str().unwrap_or("refuse");
    history.site["access"] != "origin" || unreachable != "refuse"
}

/// During an outage, a client gets no content that the origin withholds from it. If the site's rules
/// allow it, anonymous clients get all pinned content that the origin shows them.
pub(super) fn check_pins(history: &RunHistory) -> Vec<RuleViolation> {
    let world = &history.world;
    let events = &history.events;
    let [.., outage, recovery] = &events.periods[..] else { return Vec::new() };
    let is_pin = |step: &Step| matches!(step, Step::Pin(_));
    if events.pinned.is_empty() && !world.scenario.steps.iter().any(is_pin) {
        return Vec::new();
    }
    // An origin that sees client addresses has no public content.
    let serves_guests = serves_pins_to_guests(history)
        && (history.site["access"] != "origin" || !world.scenario.sets("forwarded"));
    let list = |request: &WireRequest| list_outcomes(history, &recovery.state, request);
    let mut violations = Vec::new();
    for client in
        events.clients.iter().filter(|it| (outage.since..recovery.since).contains(&it.sent))
    {
        let user = client.visit.user;
        let resource = client.visit.resource;
        let request = forward_request(history, client);
        if client.response.status == 200 {
            let mut outcomes = list(&request).into_iter().chain(list(&strip_credentials(&request)));
            if !outcomes.any(|outcome| outcome.explains(world, client)) {
                violations.push(RuleViolation::certain(DISCLOSES, client.to_string()));
            }
        } else if user == User::Anonymous
            && client.request.path() == path_in(&world.targets[resource])
            && events.pinned.contains(&resource)
            && world.scenario.readers[world.scenario.resources[resource].group].contains(&user)
            && serves_guests
            && list(&request).iter().any(|it| it.exact.status == 200 && it.whole.edition.is_some())
        {
            violations.push(RuleViolation::unless_overloaded(HIDES, client.to_string()));
        }
    }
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

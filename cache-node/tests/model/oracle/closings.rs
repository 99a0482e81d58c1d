//! Once the origin refuses a guest, formerly public content must not be served to guests, even in later
//! outages.

use super::RuleViolation;
use super::reference::{forward_request, list_outcomes};
use super::site::SiteRules;
use super::tests::{HistoryBuilder, NO_VIOLATIONS};
use crate::history::{ClientExchange, RunHistory};
use crate::scenario::{Extra, Trouble, UpstreamChange, UpstreamKind, User};

const STAYS_OPEN: &str = "content stays open after a guest's refusal";

/// Whether a client is a guest that sends at most the page that it came from.
fn is_guest(client: &ClientExchange) -> bool {
    let is_referer = |extra: &Extra| matches!(extra, Extra::Header("referer", _));
    client.visit.user == User::Anonymous
        && ["GET", "HEAD"].contains(&client.visit.method)
        && client.visit.extras.iter().all(is_referer)
}

/// The requests of guests for a URL that the origin has refused to a guest, and has withheld since.
fn list_closed_reads(history: &RunHistory) -> Vec<&ClientExchange> {
    let site = SiteRules(&history.site);
    let events = &history.events;
    // A registry also refuses a client that has no token yet.
    if !site.origin_authorises() || history.world.scenario.kind == UpstreamKind::Registry {
        return Vec::new();
    }
    let is_closed = |client: &&ClientExchange| {
        let request = forward_request(history, client);
        let closes = |refused: &ClientExchange| {
            let first = events.periods.iter().rposition(|it| it.since <= refused.sent);
            let since = events.periods[first.unwrap_or(0)..].iter();
            let mut outcomes = since
                .filter(|period| period.since <= client.done)
                .flat_map(|period| list_outcomes(history, &period.state, &request));
            // Another node may still remember its permission.
            (refused.visit.node == client.visit.node || site.remembers_for().is_zero())
                && outcomes.all(|outcome| outcome.whole.response.status >= 400)
        };
        let was_refused = |earlier: &&ClientExchange| {
            is_guest(earlier)
                && earlier.request.target == client.request.target
                && matches!(earlier.response.status, 401 | 403)
                && earlier.done < client.sent
        };
        is_guest(client) && events.clients.iter().filter(was_refused).any(closes)
    };
    events.clients.iter().filter(is_closed).collect()
}

/// How many responses of a history [`check_refusals_close_content`] finds in an outage.
pub(crate) fn count_closed_in_outage(history: &RunHistory) -> usize {
    list_closed_reads(history).iter().filter(|client| client.response.status >= 500).count()
}

pub(super) fn check_refusals_close_content(history: &RunHistory) -> Vec<RuleViolation> {
    let served = list_closed_reads(history).into_iter().filter(|it| it.response.status < 300);
    served.map(|client| RuleViolation::unless_overloaded(STAYS_OPEN, client.to_string())).collect()
}

#[test]
fn public_content_ends_with_a_refusal() {
    for (is_refused, expected) in [(false, &NO_VIOLATIONS[..]), (true, &[STAYS_OPEN])] {
        let settings = ["access = \"origin\"", "rights.unreachable = \"public\""];
        let mut scenario = HistoryBuilder::new(&settings, "", &[]).history.world.scenario.clone();
        scenario.readers = vec![User::ALL.to_vec()];
        let mut written = HistoryBuilder::from_scenario(scenario);
        let file = written.fetch(User::Anonymous);
        written.change(UpstreamChange::Withdraw(User::Anonymous, 0));
        if is_refused {
            written.fetch(User::Anonymous);
        }
        written.change(UpstreamChange::Begin(Trouble::Errors(503)));
        written.serve(User::Anonymous, &file);
        let broken = check_refusals_close_content(&written.history);
        assert_eq!(broken.iter().map(|it| it.rule).collect::<Vec<_>>(), expected);
    }
}

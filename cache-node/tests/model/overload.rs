//! Generates what burdens an origin: a broken origin beside it, streams that stay open, crowds at a
//! stalled page, and a budget that is used up.

use crate::generate::Dice;
use crate::scenario::Quirk::{Absent, Aged, Personal, PrivateForUsers, Stalls};
use crate::scenario::User::{Alice, Anonymous, Bob};
use crate::scenario::{
    Carrier, OriginFault, Quirk, Resource, Scenario, Step, StreamKind, Trouble, UpstreamChange,
    UpstreamKind, User, Visit,
};

/// Adds burdens that clients must not notice to a scenario of any kind.
pub(crate) fn add_origin_burdens(dice: &mut Dice, scenario: &mut Scenario) {
    // The secret's list of hosts would have to name the broken origin too.
    if dice.chance(20) && scenario.secret_hosts.is_empty() {
        add_broken_origin(dice, scenario);
    }
    if dice.chance(12) {
        // Each node has one stream, which would take its only place.
        let (limit, kind) = dice.pick(&[
            ("budget.node_requests = 1", StreamKind::Events),
            ("budget.node_requests = 1", StreamKind::Download),
            ("budget.concurrent_requests = 2", StreamKind::Events),
        ]);
        scenario.settings.push(limit.to_owned());
        scenario.steps.splice(0..0, [0, 1].map(|node| Step::OpenStream(kind, node)));
    }
}

fn add_broken_origin(dice: &mut Dice, scenario: &mut Scenario) {
    use OriginFault::{Answers, Closes, RefusesConnections};
    let status = dice.pick(&[502, 503, 504]);
    scenario.origin_fault = Some(dice.pick(&[RefusesConnections, Closes, Answers(status)]));
    // A registry's `ns` names its first origin.
    let lines = if scenario.kind != UpstreamKind::Registry && dice.chance(50) {
        ["origin = \"http://{broken:port}\"", "more_origins = [\"http://{origin:port}\"]"]
    } else {
        ["balance = \"round-robin\"", "more_origins = [\"http://{broken:port}\"]"]
    };
    scenario.settings.extend(lines.map(str::to_owned));
    if dice.chance(70) {
        scenario.optional_settings.push("health.failures = 1000".to_owned());
    }
    // With `round-robin`, one of the two begins at the broken origin.
    let post = Step::Visit(Visit { method: "POST", ..Visit::plain(Alice, 0, dice.below(2)) });
    scenario.steps.extend([post.clone(), post]);
}

/// A public web site whose origin is overloaded. The themes take turns by `number`, so that every batch
/// has each of them.
pub(crate) fn generate_overload(dice: &mut Dice, seed: u64, number: u64) -> Scenario {
    let mut scenario = Scenario::empty(seed, UpstreamKind::Web);
    (scenario.carrier, scenario.readers) = (Carrier::Cookie, vec![User::ALL.to_vec()]);
    let mut writer = OverloadWriter { node: dice.below(2), dice, scenario };
    match number % 3 {
        0 => writer.add_stalled_crowd(),
        1 => writer.add_exhausted_budget(),
        _ => writer.add_expiring_pages(),
    }
    writer.scenario
}

struct OverloadWriter<'a> {
    dice: &'a mut Dice,
    scenario: Scenario,
    node: usize,
}

impl OverloadWriter<'_> {
    fn add_page(&mut self, name: &'static str, caching: &'static str, quirks: &[Quirk]) -> usize {
        let page = Resource::new(&format!("/pages{{run}}/{name}"), name, 0);
        let quirks = quirks.to_vec();
        self.scenario.resources.push(Resource { cache_control: caching, quirks, ..page });
        self.scenario.resources.len() - 1
    }

    fn add_visit(&mut self, user: User, page: usize) {
        self.scenario.steps.push(Step::Visit(Visit::plain(user, page, self.node)));
    }

    fn add_change(&mut self, change: UpstreamChange) {
        self.scenario.steps.push(Step::Change(change));
    }

    /// A crowd on both nodes, after a 404, a temporary failure or one user's private page.
    fn add_stalled_crowd(&mut self) {
        let caching = self.dice.pick(&["max-age=1", "s-maxage=1", "max-age=600"]);
        let page = self.add_page("crowded", caching, &[Stalls]);
        let quirks = &mut self.scenario.resources[page].quirks;
        match self.dice.below(3) {
            0 => {
                quirks.push(Absent);
                self.add_visit(Anonymous, page);
                self.add_change(UpstreamChange::Create(page));
            }
            1 => {
                quirks.extend([Personal, PrivateForUsers]);
                self.add_visit(Alice, page);
            }
            _ => {
                let trouble = Trouble::Errors(self.dice.pick(&[408, 429, 503, 530]));
                self.add_change(UpstreamChange::Begin(trouble));
                self.add_visit(Anonymous, page);
                self.add_change(UpstreamChange::Recover);
            }
        }
        let crowd = (0..5).map(|_| Step::Visit(Visit::plain(Anonymous, page, self.dice.below(2))));
        self.scenario.steps.push(Step::Together(crowd.collect()));
    }

    /// A download uses the whole budget, while clients request a stale page and a cold one.
    fn add_exhausted_budget(&mut self) {
        let budget = "budget = { concurrent_requests = 1, wait_ms = 300 }";
        self.scenario.settings.push(budget.to_owned());
        let caching = self.dice.pick(&[
            "max-age=1, stale-if-error=600",
            "max-age=1, stale-if-error=600",
            "max-age=1, must-revalidate, stale-if-error=600",
            "max-age=600",
        ]);
        let (stored, cold) =
            (self.add_page("stored", caching, &[]), self.add_page("cold", caching, &[]));
        self.add_visit(Anonymous, stored);
        let download = Step::OpenStream(StreamKind::Download, self.dice.below(2));
        self.scenario.steps.extend([download, Step::Wait]);
        self.add_visit(Anonymous, stored);
        self.add_visit(Anonymous, cold);
        self.scenario.steps.push(Step::EndStreams);
        self.add_visit(Anonymous, cold);
        self.add_visit(Anonymous, stored);
    }

    /// A user who is logged in causes the refresh of a public page. Another page is older than the
    /// site's lifetime when it arrives.
    fn add_expiring_pages(&mut self) {
        self.scenario.settings.push("ttl.default_s = 600".to_owned());
        let caching = "max-age=1, stale-while-revalidate=600";
        let news = self.add_page("news", caching, &[Personal, PrivateForUsers]);
        let aged = self.add_page("aged", "", &[Aged]);
        self.add_visit(Anonymous, news);
        self.add_visit(Anonymous, aged);
        if self.dice.chance(50) {
            self.add_change(UpstreamChange::Overwrite(news));
        }
        self.scenario.steps.push(Step::Wait);
        self.add_visit(Bob, news);
        self.add_visit(Anonymous, aged);
        self.add_visit(Anonymous, news);
    }
}

//! Generates the conditions that strain an origin: a second, broken origin, streams that stay open,
//! many clients at a stalled page, and an exhausted budget.

use crate::generate::ScenarioRng;
use crate::scenario::Quirk::{Absent, Aged, Personal, PrivateForUsers, Stalls};
use crate::scenario::User::{Alice, Anonymous, Bob};
use crate::scenario::{
    CredentialLocation, OriginFault, Quirk, Resource, Scenario, Step, StreamKind, Trouble,
    UpstreamChange, UpstreamKind, User, Visit,
};

/// Adds a broken origin or open streams to a scenario of any kind. Clients must not notice either.
pub(crate) fn add_origin_stress(rng: &mut ScenarioRng, scenario: &mut Scenario) {
    // The secret's list of hosts would have to name the broken origin too.
    if rng.chance(20) && scenario.secret_hosts.is_empty() {
        add_broken_origin(rng, scenario);
    }
    if rng.chance(12) {
        // Each node gets one stream, which would occupy the node's only request slot if streams
        // counted against the limit.
        let (limit, kind) = rng.pick(&[
            ("budget.node_requests = 1", StreamKind::Events),
            ("budget.node_requests = 1", StreamKind::Download),
            ("budget.concurrent_requests = 2", StreamKind::Events),
        ]);
        scenario.settings.push(limit.to_owned());
        scenario.steps.splice(0..0, [0, 1].map(|node| Step::OpenStream(kind, node)));
    }
}

fn add_broken_origin(rng: &mut ScenarioRng, scenario: &mut Scenario) {
    use OriginFault::{Answers, Closes, RefusesConnections};
    let status = rng.pick(&[502, 503, 504]);
    scenario.origin_fault = Some(rng.pick(&[RefusesConnections, Closes, Answers(status)]));
    // A registry's `ns` names its first origin.
    let lines = if scenario.kind != UpstreamKind::Registry && rng.chance(50) {
        ["origin = \"http://{broken:port}\"", "more_origins = [\"http://{origin:port}\"]"]
    } else {
        ["balance = \"round-robin\"", "more_origins = [\"http://{broken:port}\"]"]
    };
    scenario.settings.extend(lines.map(str::to_owned));
    if rng.chance(70) {
        scenario.optional_settings.push("health.failures = 1000".to_owned());
    }
    // With `round-robin`, one of the two `POST`s goes to the broken origin first.
    let post = Step::Visit(Visit { method: "POST", ..Visit::plain(Alice, 0, rng.below(2)) });
    scenario.steps.extend([post.clone(), post]);
}

/// Generates a public web site whose origin is overloaded. `number` rotates through the cases, so
/// that every batch has each of them.
pub(crate) fn generate_overload(rng: &mut ScenarioRng, seed: u64, number: u64) -> Scenario {
    let mut scenario = Scenario::empty(seed, UpstreamKind::Web);
    (scenario.credential_location, scenario.readers) =
        (CredentialLocation::Cookie, vec![User::ALL.to_vec()]);
    let mut writer = OverloadWriter { node: rng.below(2), rng, scenario };
    match number % 3 {
        0 => writer.add_stalled_crowd(),
        1 => writer.add_exhausted_budget(),
        _ => writer.add_expiring_pages(),
    }
    writer.scenario
}

struct OverloadWriter<'a> {
    rng: &'a mut ScenarioRng,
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
        let caching = self.rng.pick(&["max-age=1", "s-maxage=1", "max-age=600"]);
        let page = self.add_page("crowded", caching, &[Stalls]);
        let quirks = &mut self.scenario.resources[page].quirks;
        match self.rng.below(3) {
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
                let trouble = Trouble::Errors(self.rng.pick(&[408, 429, 503, 530]));
                self.add_change(UpstreamChange::Begin(trouble));
                self.add_visit(Anonymous, page);
                self.add_change(UpstreamChange::Recover);
            }
        }
        let crowd = (0..5).map(|_| Step::Visit(Visit::plain(Anonymous, page, self.rng.below(2))));
        self.scenario.steps.push(Step::Together(crowd.collect()));
    }

    /// A download uses the whole budget, while clients request a stale page and a cold one.
    fn add_exhausted_budget(&mut self) {
        let budget = "budget = { concurrent_requests = 1, wait_ms = 300 }";
        self.scenario.settings.push(budget.to_owned());
        let caching = self.rng.pick(&[
            "max-age=1, stale-if-error=600",
            "max-age=1, stale-if-error=600",
            "max-age=1, must-revalidate, stale-if-error=600",
            "max-age=600",
        ]);
        let stored = self.add_page("stored", caching, &[]);
        let cold = self.add_page("cold", caching, &[]);
        self.add_visit(Anonymous, stored);
        let download = Step::OpenStream(StreamKind::Download, self.rng.below(2));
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
        if self.rng.chance(50) {
            self.add_change(UpstreamChange::Overwrite(news));
        }
        self.scenario.steps.push(Step::Wait);
        self.add_visit(Bob, news);
        self.add_visit(Anonymous, aged);
        self.add_visit(Anonymous, news);
    }
}

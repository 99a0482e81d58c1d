//! Scenarios in which a public file turns private, a guest is refused, and then the origin fails.

use crate::generate::ScenarioRng;
use crate::scenario::{
    Extra, Resource, Scenario, Step, Trouble, UpstreamChange, UpstreamKind, User, Visit,
};

/// One in this many seeds produces a scenario of this module.
const CLOSINGS_EVERY: u64 = 30;
const METHODS: [&str; 2] = ["GET", "HEAD"];

/// Generates the visits; `None` for the seeds of other scenarios.
pub(crate) fn generate_closing(rng: &mut ScenarioRng, seed: u64) -> Option<Scenario> {
    if seed % CLOSINGS_EVERY != 27 {
        return None;
    }
    let mut scenario = Scenario::empty(seed, UpstreamKind::Web);
    scenario.readers = vec![User::ALL.to_vec()];
    let unreachable = format!("rights.unreachable = \"{}\"", rng.pick(&["public", "allow"]));
    let settings = ["access = \"origin\"", "rights.remember_s = 0", "ttl.stale_if_error_s = 600"];
    scenario.settings.extend(settings.map(str::to_owned).into_iter().chain([unreachable]));
    let cache_control = rng.pick(&["", "max-age=1", "max-age=600", "no-cache"]);
    let file = Resource::new("/reports{run}/report", "report", 0);
    scenario.resources.push(Resource { cache_control, ..file });
    let visit = |method, node| Visit { method, ..Visit::plain(User::Anonymous, 0, node) };
    let everywhere = || [0, 1].map(|node| METHODS.map(|it| Step::Visit(visit(it, node)))).concat();
    let mut refused = visit(rng.pick(&METHODS), rng.below(2));
    refused.extras.extend(rng.chance(50).then_some(Extra::Header("referer", "http://a.test/")));
    let steps = &mut scenario.steps;
    steps.extend(everywhere());
    steps.extend([
        Step::Wait,
        Step::Change(UpstreamChange::Withdraw(User::Anonymous, 0)),
        Step::Visit(refused),
        Step::Change(UpstreamChange::Begin(Trouble::Errors(503))),
    ]);
    steps.extend(everywhere());
    steps.push(Step::Change(UpstreamChange::Recover));
    Some(scenario)
}

//! Scenarios in which visitors open links with a parameter that the cache key ignores.

use crate::generate::{CAMPAIGN, ScenarioRng};
use crate::scenario::{
    CredentialLocation, Extra, Resource, Scenario, Step, UpstreamKind, User, Visit,
};

/// One in this many seeds produces a scenario of this module.
const CAMPAIGNS_EVERY: u64 = 30;

/// Generates visits to a public and a private page; `None` for the seeds of other scenarios.
pub(crate) fn generate_campaign(rng: &mut ScenarioRng, seed: u64) -> Option<Scenario> {
    if seed % CAMPAIGNS_EVERY != 12 {
        return None;
    }
    let mut scenario = Scenario::empty(seed, UpstreamKind::Web);
    (scenario.credential_location, scenario.readers) =
        (CredentialLocation::Cookie, vec![User::ALL.to_vec()]);
    scenario.settings.push("key.ignore = [\"utm_*\"]".to_owned());
    for (target, name, cache_control) in
        [("/api{run}/items", "items", "max-age=600"), ("/pages{run}/cart", "cart", "private")]
    {
        let resource = scenario.resources.len();
        scenario.resources.push(Resource { cache_control, ..Resource::new(target, name, 0) });
        let guest = User::Anonymous;
        for user in [rng.pick(&User::CLIENTS), guest, User::Alice, guest, User::Bob, guest] {
            let mut visit = Visit::plain(user, resource, rng.below(2));
            visit.http2 = rng.chance(25);
            visit.extras.extend(rng.chance(60).then_some(CAMPAIGN));
            visit.extras.extend(rng.chance(50).then_some(Extra::Header("accept", "text/html")));
            scenario.steps.push(Step::Visit(visit));
        }
    }
    Some(scenario)
}

//! Scenarios with a large file whose `ETag` is new in every response, so that its parts never match.

use crate::catalogue::PARTS_FROM_BYTES;
use crate::generate::ScenarioRng;
use crate::scenario::{Resource, Scenario, Step, UpstreamKind, User, Validator, Visit};

/// One in this many seeds produces a scenario of this module.
const CHANGING_TAGS_EVERY: u64 = 150;
const RANGES: [Option<&str>; 4] = [None, Some("0-"), Some("0-2200000"), Some("1000000-3300000")];

/// Generates the visits; `None` for the seeds of other scenarios.
pub(crate) fn generate_changing_tags(rng: &mut ScenarioRng, seed: u64) -> Option<Scenario> {
    if seed % CHANGING_TAGS_EVERY != 4 {
        return None;
    }
    let mut scenario = Scenario::empty(seed, UpstreamKind::Web);
    scenario.readers = vec![User::ALL.to_vec()];
    // Each beginning stores the first part, but not all parts.
    let beginnings = [("all", None), ("ranges", RANGES[2]), ("all", RANGES[2])];
    let (parts, first) = beginnings[(seed / CHANGING_TAGS_EVERY) as usize % beginnings.len()];
    scenario.settings.push(format!("parts = \"{parts}\""));
    scenario.resources.push(Resource {
        length: PARTS_FROM_BYTES + 5000,
        cache_control: "max-age=600",
        validator: Validator::Changing,
        ..Resource::new("/films{run}/film", "film", 0)
    });
    for range in [first, rng.pick(&RANGES), None] {
        let visit = Visit { range, ..Visit::plain(User::Anonymous, 0, rng.below(2)) };
        scenario.steps.push(Step::Visit(visit));
    }
    // This file has more than one part, but is stored whole.
    scenario.resources.push(Resource {
        length: 1_200_000,
        cache_control: "max-age=600",
        validator: Validator::Changing,
        ..Resource::new("/films{run}/trailer", "trailer", 0)
    });
    scenario.steps.push(Step::Visit(Visit::plain(User::Anonymous, 1, 0)));
    Some(scenario)
}

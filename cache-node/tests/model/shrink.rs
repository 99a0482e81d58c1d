//! Lists the smaller scenarios of upstreams that shrinking tries.

use crate::scenario::{Quirk, Scenario, Step, Visit};

/// The smallest first.
pub(crate) fn list_smaller_scenarios(scenario: &Scenario) -> Vec<Scenario> {
    [list_shorter(scenario), list_simpler(scenario)].concat()
}

/// Returns copies of the scenario with consecutive steps removed, the shortest first.
fn list_shorter(scenario: &Scenario) -> Vec<Scenario> {
    let steps = &scenario.steps;
    let mut lists = Vec::new();
    for length in [2, 3, 5, 8].into_iter().filter(|length| *length < steps.len()) {
        lists.extend(steps.windows(length).step_by(length.div_ceil(4)).map(<[Step]>::to_vec));
    }
    for length in [steps.len() / 2, steps.len() / 4, 1].into_iter().filter(|length| *length > 0) {
        let starts = (0..=steps.len().saturating_sub(length)).step_by(length);
        lists.extend(starts.map(|at| [&steps[..at], &steps[at + length..]].concat()));
    }
    lists.retain(|list| !list.is_empty());
    lists.dedup();
    lists.into_iter().map(|steps| Scenario { steps, ..scenario.clone() }).collect()
}

/// The scenario with one step simplified, or without one setting or quirk.
fn list_simpler(scenario: &Scenario) -> Vec<Scenario> {
    let mut candidates = Vec::new();
    let mut add = |change: &dyn Fn(&mut Scenario)| {
        candidates.push(scenario.clone());
        change(candidates.last_mut().unwrap());
    };
    for (at, step) in scenario.steps.iter().enumerate() {
        for simpler in simplify_step(step) {
            add(&|it| drop(it.steps.splice(at..=at, simpler.clone())));
        }
    }
    if scenario.optional_settings.len() > 1 {
        add(&|it| it.optional_settings.clear());
    }
    for at in 0..scenario.optional_settings.len() {
        add(&|it| drop(it.optional_settings.remove(at)));
    }
    for index in scenario.visited_resources() {
        // Without these, the upstream would contradict itself.
        let needed = [Quirk::Immutable, Quirk::Privileged, Quirk::LinksToStore];
        for quirk in scenario.resources[index].quirks.iter().filter(|it| !needed.contains(it)) {
            add(&|it| it.resources[index].quirks.retain(|own| own != quirk));
        }
    }
    candidates
}

/// Simpler replacements for a step.
fn simplify_step(step: &Step) -> Vec<Vec<Step>> {
    match step {
        Step::Together(steps) => {
            let without = |at| vec![Step::Together([&steps[..at], &steps[at + 1..]].concat())];
            [steps.clone()].into_iter().chain((0..steps.len()).map(without)).collect()
        }
        Step::Visit(visit) => {
            let mut simpler = vec![
                Visit::plain(visit.user, visit.resource, visit.node),
                Visit { http2: false, ..visit.clone() },
                Visit { range: None, ..visit.clone() },
                Visit { condition: None, ..visit.clone() },
            ];
            for at in 0..visit.extras.len() {
                let extras = [&visit.extras[..at], &visit.extras[at + 1..]].concat();
                simpler.push(Visit { extras, ..visit.clone() });
            }
            simpler.retain(|it| it != visit);
            simpler.into_iter().map(|visit| vec![Step::Visit(visit)]).collect()
        }
        _ => Vec::new(),
    }
}

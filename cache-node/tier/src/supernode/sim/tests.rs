//! Tests that seeds violate no invariant, that planted bugs are found, and that a seed is
//! deterministic.

use super::many::{describe, print_line, run_many, shrink};
use super::plan::SimPlan;
use super::planted::{ALL, PlantedBug};
use super::run::run;

/// Seeds of the long variant, and of the short one.
const SEEDS_LONG: u64 = 360;
const SEEDS_QUICK: u64 = 12;
/// A planted bug must be found within this many seeds.
const PLANTED_SEEDS: u64 = 1_000;

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|value| value.parse().ok())
}

fn threads() -> usize {
    std::thread::available_parallelism().map_or(2, std::num::NonZero::get)
}

#[test]
fn seeds_hold() {
    match env_number("SHOAL_SIM_SEED") {
        Some(seed) => replay(seed),
        None => run_seeds(SEEDS_QUICK),
    }
}

#[test]
fn seeds_hold_at_length() {
    run_seeds(SEEDS_LONG);
}

fn run_seeds(default_count: u64) {
    let requested_count = env_number("SHOAL_SIM_SEEDS");
    let first = env_number("SHOAL_SIM_FROM").unwrap_or(1);
    let count = requested_count.unwrap_or(default_count);
    let summary = run_many(first, count, threads(), None, requested_count.is_some());
    let text = summary.text();
    print_line(&text);
    assert!(summary.failures.is_empty(), "{text}");
    assert_eq!(summary.seeds, count);
    let happened: u64 = summary.faults.values().sum();
    assert!(
        happened * 2 >= summary.planned,
        "fewer than half of the planned faults were executed:\n{text}"
    );
    assert!(count < 100 || summary.faults.len() > 12, "some faults never happened:\n{text}");
}

/// Replays one seed, printing every event. If it fails, also reports a minimal set of faults.
fn replay(seed: u64) {
    let plan = SimPlan::from_seed(seed);
    print_line(&format!("{plan:#?}"));
    let outcome = run(plan.clone(), None, true);
    if outcome.violations.is_empty() {
        return;
    }
    let smallest = shrink(&plan, None);
    panic!("{}\nminimal faults: {:#?}", describe(&outcome), smallest.faults);
}

#[test]
fn the_same_seed_produces_the_same_history() {
    for seed in [3, 8] {
        let first = run(SimPlan::from_seed(seed), None, false);
        let second =
            std::thread::spawn(move || run(SimPlan::from_seed(seed), None, false)).join().unwrap();
        assert!(first.events > 500, "{}", first.events);
        assert_eq!((&first.digest, first.events), (&second.digest, second.events));
        assert_ne!(first.digest, run(SimPlan::from_seed(seed + 1), None, false).digest);
    }
}

/// Every planted bug is found within [`PLANTED_SEEDS`] seeds, by one of its expected invariants.
#[test]
fn planted_bugs_are_found_at_length() {
    let wanted = std::env::var("SHOAL_SIM_PLANTED").ok();
    let mut missed = Vec::new();
    for (planted, invariants) in ALL {
        let name = format!("{planted:?}");
        if wanted.as_ref().is_some_and(|wanted| *wanted != name) {
            continue;
        }
        if let Some(seed) = planted.recorded_seed() {
            let violations = run(SimPlan::from_seed(seed), Some(planted), false).violations;
            if violations.first().is_some_and(|first| invariants.contains(&first.invariant)) {
                continue;
            }
        }
        match search_seed(planted, invariants) {
            Some(seed) => print_line(&format!("for RECORDED_SEEDS: (PlantedBug::{name}, {seed}),")),
            None => {
                missed.push(format!("{name}: not found as {invariants:?} in {PLANTED_SEEDS} seeds"))
            }
        }
    }
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}

/// Finds a seed in which the bug violates one of `invariants` first.
fn search_seed(planted: PlantedBug, invariants: &[&str]) -> Option<u64> {
    let mut from = 1;
    loop {
        let summary = run_many(from, PLANTED_SEEDS + 1 - from, threads(), Some(planted), false);
        let failure = summary.failures.first()?;
        if invariants.contains(&failure.violations.first()?.invariant) {
            return Some(failure.seed);
        }
        from = failure.seed + 1;
    }
}

//! Runs the seeds of a family of scenarios, confirms each failure, and shrinks it. Each round of
//! shrinking runs many smaller scenarios as one batch, and keeps the first that breaks the same rule.

use std::fmt::Display;
use std::time::{Duration, Instant};

use crate::cluster::ModelCluster;
use crate::coverage::CoverageCounts;
use crate::history::shorten_digests;
use crate::oracle::RuleViolation;
use crate::{read_number, select_seeds};

/// How often a scenario must repeat a violation that an overloaded machine can cause.
const REPEATS: usize = 3;
/// No new round of shrinking begins after this time.
const SHRINK_DEADLINE: Duration = Duration::from_secs(45);
/// From this many seeds on, every expected kind of event must occur.
const COVERING_SEEDS_MIN: usize = 300;

pub(crate) trait ScenarioFamily {
    type Scenario: Clone;
    /// The log of one run.
    type History: Display;

    const NAME: &str;
    /// The most scenarios whose sites fit the cluster at once.
    const BATCH_MAX: usize;
    /// Seeds with cases that the default seeds lack. They run in addition, unless one seed is replayed.
    const RARE_SEEDS: &[u64] = &[];

    fn generate(seed: u64) -> Self::Scenario;
    /// Returns the histories in the order of the scenarios.
    async fn run_batch(
        cluster: &ModelCluster,
        scenarios: Vec<Self::Scenario>,
    ) -> Vec<Self::History>;
    /// All violations, the certain ones first.
    fn judge(history: &Self::History) -> Vec<RuleViolation>;
    fn count_events(history: &Self::History, counts: &mut CoverageCounts);
    fn find_scenario(history: &Self::History) -> &Self::Scenario;
    /// The smallest first.
    fn list_smaller(scenario: &Self::Scenario) -> Vec<Self::Scenario>;
}

struct FailedRun<F: ScenarioFamily> {
    history: F::History,
    violation: RuleViolation,
}

impl<F: ScenarioFamily> FailedRun<F> {
    /// The first run of these scenarios that breaks the same rule.
    async fn find_again(
        &self,
        cluster: &ModelCluster,
        scenarios: Vec<F::Scenario>,
    ) -> Option<Self> {
        let judge = |history| {
            let violation =
                F::judge(&history).into_iter().find(|it| it.rule == self.violation.rule)?;
            Some(Self { history, violation })
        };
        F::run_batch(cluster, scenarios).await.into_iter().find_map(judge)
    }

    /// Whether the violation is certain, or occurs again when the scenario runs alone.
    async fn is_confirmed(&self, cluster: &ModelCluster) -> bool {
        for _ in 0..if self.violation.needs_repeat { REPEATS } else { 0 } {
            if self
                .find_again(cluster, vec![F::find_scenario(&self.history).clone()])
                .await
                .is_none()
            {
                return false;
            }
        }
        true
    }

    async fn shrink(mut self, cluster: &ModelCluster) -> Self {
        let deadline = read_number("SHRINK_S").map_or(SHRINK_DEADLINE, Duration::from_secs);
        let start = Instant::now();
        while start.elapsed() < deadline {
            let mut candidates = F::list_smaller(F::find_scenario(&self.history));
            candidates.truncate(F::BATCH_MAX);
            if candidates.is_empty() {
                break;
            }
            let Some(smaller) = self.find_again(cluster, candidates).await else { break };
            self = smaller;
        }
        self
    }
}

/// Runs the selected seeds, and panics if any fails.
pub(crate) async fn run_seeds<F: ScenarioFamily>(cluster: &ModelCluster) {
    let mut seeds: Vec<_> = select_seeds().collect();
    if read_number("SEED").is_none() {
        seeds.extend(F::RARE_SEEDS);
    }
    let name = F::NAME;
    let reports_max = read_number("REPORTS").unwrap_or(1) as usize;
    let mut coverage = CoverageCounts::default();
    let mut failed = Vec::new();
    let mut finished = 0;
    let start = Instant::now();
    for batch in seeds.chunks(F::BATCH_MAX) {
        let scenarios = batch.iter().map(|seed| F::generate(*seed)).collect();
        for (seed, history) in batch.iter().zip(F::run_batch(cluster, scenarios).await) {
            F::count_events(&history, &mut coverage);
            if seeds.len() == 1 {
                println!("{history}");
            }
            let Some(violation) = F::judge(&history).into_iter().next() else { continue };
            let failure = FailedRun::<F> { history, violation };
            if !failure.is_confirmed(cluster).await {
                let RuleViolation { rule, detail, .. } = &failure.violation;
                println!("{name}: seed {seed}: not repeated: {rule}: {}", shorten_digests(detail));
                continue;
            }
            println!("{name}: seed {seed}: shrinking a failure: {}", failure.violation.rule);
            let FailedRun { history, violation } = failure.shrink(cluster).await;
            let detail = shorten_digests(&violation.detail);
            println!("\n{name}: seed {seed} fails: {}\n  {detail}", violation.rule);
            println!("shrunk to:\n{history}replay it with: make model SEED={seed}\n");
            failed.push(*seed);
            assert!(failed.len() < reports_max, "{name}: seeds {failed:?} fail");
        }
        finished += batch.len();
        println!("{name}: {finished} of {} seeds in {} s", seeds.len(), start.elapsed().as_secs());
    }
    print!("{}", coverage.to_text());
    assert!(failed.is_empty(), "{name}: seeds {failed:?} fail");
    let missing = coverage.list_missing();
    assert!(seeds.len() < COVERING_SEEDS_MIN || missing.is_empty(), "no run had {missing:?}");
}

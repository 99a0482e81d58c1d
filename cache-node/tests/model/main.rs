//! The model test of the edge: whatever Shoal answers, the origin would have given that client
//! within the time that the rules allow.
//!
//! Each seed generates a site, an upstream (`catalogue/`) and steps (`generate.rs`,
//! `overload.rs`). The steps run against real nodes and mock hosts on loopback (`run.rs`), the oracle
//! judges the recorded history (`oracle/`), and a failing scenario is shrunk (`shrink.rs`). A seed
//! fixes the scenario, but not the order of concurrent requests.
//!
//! To add a behaviour of upstreams, add a `Quirk`, implement it in `world.rs`, and use it in
//! `catalogue/`. The oracle calls the same world, so it needs a change only for a new rule.
//!
//! | variable | meaning |
//! |---|---|
//! | `SHOAL_MODEL_SEEDS`, `SHOAL_MODEL_FROM` | the number of seeds, and the first |
//! | `SHOAL_MODEL_PIN_SEEDS` | the number of seeds that run with pins; default: a fifth |
//! | `SHOAL_MODEL_SEED` | runs only this seed, and prints its history |
//! | `SHOAL_MODEL_REPORTS` | the number of failures to shrink before the test stops; default 1 |
//! | `SHOAL_MODEL_BINARY` | another build of `shoal` to test |

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]
#![expect(clippy::disallowed_methods, reason = "real nodes run in real time")]
#![expect(clippy::print_stdout, reason = "a long run shows its progress")]

mod catalogue;
mod client;
mod cluster;
#[path = "../processes/common/codings.rs"]
mod codings;
mod compression;
mod content;
mod coverage;
mod credentials;
mod generate;
mod guards;
mod history;
mod hosts;
mod oracle;
mod overload;
mod pins;
mod plugin_purges;
mod prefixes;
mod proxies;
mod routes;
mod run;
mod scenario;
mod shrink;
mod wire;
mod world;

use std::time::Instant;

use cluster::ModelCluster;
use coverage::CoverageCounts;
use history::{RunHistory, shorten_digests};
use run::{BATCH_SCENARIOS_MAX, run_batch};
use shrink::{FailedRun, find_failing, shrink_failure};

const SEEDS_DEFAULT: u64 = 150;
/// By default, one in this many seeds also runs with pins.
const SEEDS_PER_PIN_SEED: u64 = 5;
/// The maximum number of seeds with pins. Their pins are never removed, and must fit the quota.
const PIN_SEEDS_MAX: u64 = 150;
/// How often a scenario must repeat a violation that an overloaded machine can cause.
const REPEATS: usize = 3;
/// The maximum number of forbidden log lines that a failure prints.
const LOG_LINES_MAX: usize = 5;

fn read_variable(name: &str) -> Option<String> {
    std::env::var(format!("SHOAL_MODEL_{name}")).ok().filter(|value| !value.is_empty())
}

fn read_number(name: &str) -> Option<u64> {
    let parse =
        |text: String| text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number"));
    read_variable(name).map(parse)
}

/// Returns the first violation of a history, if it is certain or occurs again when the scenario
/// runs alone.
async fn confirm_failure(cluster: &ModelCluster, history: RunHistory) -> Option<FailedRun> {
    let violation = oracle::judge_history(&history).into_iter().next()?;
    let scenario = &history.world.scenario;
    for _ in 0..if violation.needs_repeat { REPEATS } else { 0 } {
        if find_failing(cluster, vec![scenario.clone()], violation.rule).await.is_empty() {
            let detail = shorten_digests(&violation.detail);
            println!("seed {}: not repeated: {}: {detail}", scenario.seed, violation.rule);
            return None;
        }
    }
    Some(FailedRun { history, violation })
}

async fn report_failure(cluster: &ModelCluster, failure: FailedRun) {
    let seed = failure.history.world.scenario.seed;
    println!("seed {seed}: shrinking a failure: {}", failure.violation.rule);
    let FailedRun { history, violation } = shrink_failure(cluster, failure).await;
    println!("\nseed {seed} fails: {}\n  {}", violation.rule, shorten_digests(&violation.detail));
    println!("shrunk to:\n{history}replay it with: make model SEED={seed}\n");
}

#[tokio::test]
async fn every_response_is_one_that_the_origin_would_give() {
    let (only, from) = (read_number("SEED"), read_number("FROM").unwrap_or(1));
    let count = read_number("SEEDS").unwrap_or(SEEDS_DEFAULT);
    let seeds: Vec<_> = only.map_or(from..from + count, |seed| seed..seed + 1).collect();
    let reports_max = read_number("REPORTS").unwrap_or(1) as usize;
    let binary = read_variable("BINARY").unwrap_or(env!("CARGO_BIN_EXE_shoal").to_owned());
    let (start, cluster) = (Instant::now(), ModelCluster::start(&binary).await);
    let (mut coverage, mut failed, mut finished) = (CoverageCounts::default(), Vec::new(), 0);
    for batch in seeds.chunks(BATCH_SCENARIOS_MAX) {
        let scenarios = batch.iter().map(|seed| generate::generate_scenario(*seed));
        let scenarios = scenarios.map(oracle::add_error_pages).collect();
        for history in run_batch(&cluster, scenarios).await {
            coverage.add(&history);
            if only.is_some() {
                println!("{history}");
            }
            let Some(failure) = confirm_failure(&cluster, history).await else { continue };
            failed.push(failure.history.world.scenario.seed);
            report_failure(&cluster, failure).await;
            assert!(failed.len() < reports_max, "seeds {failed:?} fail");
        }
        finished += batch.len();
        println!("{finished} of {} seeds in {} s", seeds.len(), start.elapsed().as_secs());
    }
    print!("{}", coverage.to_text());
    assert!(failed.is_empty(), "seeds {failed:?} fail");
    let pin_count = read_number("PIN_SEEDS").unwrap_or(count.div_ceil(SEEDS_PER_PIN_SEED));
    let pin_seeds = only.map_or(from..from + pin_count.min(PIN_SEEDS_MAX), |seed| seed..seed + 1);
    pins::run_with_pins(&cluster, &pin_seeds.collect::<Vec<_>>()).await;
    let mut lines = cluster.find_forbidden_log_lines();
    lines.truncate(LOG_LINES_MAX);
    assert!(lines.is_empty(), "logs contain secrets or panics:\n{}", lines.join("\n"));
    let missing = coverage.list_missing();
    assert!(seeds.len() < BATCH_SCENARIOS_MAX || missing.is_empty(), "no run had {missing:?}");
}

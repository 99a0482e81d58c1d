//! Tests pins under cluster faults. Each seed has a cluster and upstreams of its own, and a plan of
//! outages, restarts, absences, purges, writes, damage and eviction (`plan.rs`).
//!
//! The rules are what users need, and `ledger.rs` decides from the plan's steps where they apply:
//!
//! - Whatever a client could pull when a pin became `ready`, it can pull byte for byte from every
//!   running node, while one copy of each chunk exists on a reachable node.
//! - Purged bytes are not served until the upstream has sent them again.
//! - Private content reaches no guest and no stranger.
//! - Content that the upstream has refused to a guest through one node is closed on all nodes.
//! - Without the super-node, fresh content costs the upstream nothing while most nodes run. The last
//!   node serves it however the upstream fails.
//!
//! Expected responses come from the upstream's content (`content.rs`). Of Shoal's reports, the oracle
//! reads only `ready`, and only to make its checks stricter.

mod clients;
mod content;
mod judge;
mod ledger;
mod members;
mod plan;
mod runner;
mod tests;
mod upstream;

use futures::{StreamExt, stream};

use crate::history::shorten_digests;
use crate::read_number;
use runner::run_plan;

/// Short seeds that demand many pulls of pins. They run unless others are selected.
const QUICK_SEEDS: [u64; 3] = [7, 11, 12];
/// Clusters that run at the same time. They mostly wait.
const CLUSTERS_DEFAULT: u64 = 4;
/// How often a seed must repeat a violation that an overloaded machine can cause.
const REPEATS: usize = 2;

/// Runs one seed, and returns whether it passes.
async fn check_seed(seed: u64, is_replay: bool) -> bool {
    let plan = plan::generate_plan(seed);
    let mut report = run_plan(&plan).await;
    for _ in 0..REPEATS {
        let Some(violation) = report.violation.as_ref().filter(|it| it.needs_repeat) else { break };
        let detail = shorten_digests(&violation.detail);
        println!("survival: seed {seed} is repeated: {}: {detail}", violation.rule);
        report = run_plan(&plan).await;
    }
    if is_replay || report.violation.is_some() {
        println!("\nsurvival: seed {seed}\n{}", shorten_digests(&report.history));
    }
    let Some(violation) = report.violation else {
        println!("survival: seed {seed} holds: {:?}", report.counts);
        return true;
    };
    let detail = shorten_digests(&violation.detail);
    println!("survival: seed {seed} fails: {}\n  {detail}", violation.rule);
    println!("replay it with: make survival SEED={seed}\n");
    false
}

/// Runs the selected seeds, and panics if any fails.
pub(crate) async fn run_survival_seeds() {
    let from = read_number("FROM").unwrap_or(1);
    let replayed = read_number("SEED");
    let range = read_number("SURVIVAL_SEEDS").map(|count| from..from + count);
    let range = replayed.map(|seed| seed..seed + 1).or(range);
    let seeds = range.map_or(QUICK_SEEDS.to_vec(), Iterator::collect);
    let clusters = read_number("CLUSTERS").unwrap_or(CLUSTERS_DEFAULT) as usize;
    let failed: Vec<u64> = stream::iter(seeds)
        .map(|seed| async move { (!check_seed(seed, replayed.is_some()).await).then_some(seed) })
        .buffer_unordered(clusters)
        .filter_map(std::future::ready)
        .collect()
        .await;
    assert!(failed.is_empty(), "survival: seeds {failed:?} fail");
}

//! Runs one seed in two phases: first, safety is checked under faults; then the faults end, and the
//! cluster must heal within a limited time.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use super::super::raft::simulated::{self, now_us, sleep_ms, spawn_outside, take_panics};
use super::check::Violation;
use super::clients::{self, READERS_COUNT, WRITERS_COUNT};
use super::faults::SimFaultInjector;
use super::pins;
use super::plan::{FAULTS_UNTIL_MS, SimPlan};
use super::planted::PlantedBug;
use super::sites::{self, EDITORS_COUNT};
use super::world::{FIRST_NODE_ID, SimWorld};

/// Interval between checks of all processes, in milliseconds.
const CHECK_INTERVAL_MS: u64 = 20;
/// One in this many checks compares the replicas' contents.
const CONTENT_EVERY: u64 = 25;
/// When the faults end, and when the clients end, in milliseconds.
const REPAIRED_MS: u64 = FAULTS_UNTIL_MS + 1_500;
const CLIENTS_UNTIL_MS: u64 = REPAIRED_MS + 3_000;
/// When the cluster must have healed, in milliseconds.
const HEALED_MS: u64 = REPAIRED_MS + 25_000;
/// Interval between checks while the cluster heals, in milliseconds.
const HEAL_CHECK_INTERVAL_MS: u64 = 100;

/// The result of a seed.
#[derive(Clone, Debug, Default)]
pub(super) struct SeedOutcome {
    pub(super) seed: u64,
    pub(super) violations: Vec<Violation>,
    /// The hash of the history, the number of events, and the last ones.
    pub(super) digest: String,
    pub(super) events: u64,
    pub(super) last: Vec<String>,
    pub(super) virtual_us: u64,
    pub(super) faults: BTreeMap<&'static str, u64>,
    pub(super) planned: u64,
    pub(super) served: u64,
    pub(super) purged: u64,
    pub(super) index_ops: u64,
    pub(super) committed: u64,
    pub(super) elections: u64,
    pub(super) fills: u64,
    pub(super) messages: u64,
}

/// Runs a plan. With `follow`, every event is written to standard error.
pub(super) fn run(plan: SimPlan, planted: Option<PlantedBug>, follow: bool) -> SeedOutcome {
    let seed = plan.seed;
    let world = SimWorld::new(plan, planted, follow);
    let watched = Arc::clone(&world);
    let ran = catch_unwind(AssertUnwindSafe(|| {
        simulated::run(seed, async move {
            let faults = SimFaultInjector::new(&watched);
            run_history(&watched, &faults).await;
            let at = now_us();
            let counts = faults.counts();
            watched.end();
            (at, counts)
        })
    }));
    let (virtual_us, faults) = match ran {
        Ok((ended, panics)) => {
            panics
                .into_iter()
                .for_each(|what| world.check.report_final_violation("no panic", what));
            ended
        }
        Err(_) => {
            world.check.report_final_violation("no panic", "the world itself".to_owned());
            Default::default()
        }
    };
    world.end();
    if !world.check.is_broken() {
        for (invariant, what) in world.histories.find_violations() {
            world.check.report_final_violation(invariant, what);
        }
    }
    let check_keepers = |number| pins::find_violation(world.rng.fork("pins", number), planted);
    if planted.is_none_or(PlantedBug::affects_keepers)
        && let Some((invariant, what)) = (0..pins::HISTORIES_PER_SEED).find_map(check_keepers)
    {
        world.check.report_final_violation(invariant, what);
    }
    let (digest, events, last) = world.trace_summary();
    let (served, purged, index_ops) = world.histories.counts();
    SeedOutcome {
        seed,
        violations: world.check.violations(),
        digest,
        events,
        last,
        virtual_us,
        planned: world.plan.faults.len() as u64,
        faults,
        served,
        purged,
        index_ops,
        committed: world.check.committed(),
        elections: world.check.elections(),
        fills: world.fills.counts().0,
        messages: world.net.counts().0,
    }
}

async fn run_history(world: &Arc<SimWorld>, faults: &SimFaultInjector) {
    for id in 1..=world.plan.supers {
        faults.add(id).await;
    }
    let voters: Vec<u64> = (1..=world.plan.supers).collect();
    if let Some(first) = world.super_node(1)
        && let Err(error) = first.raft.initialize(&voters).await
    {
        world.check.report_violation("a tier begins", error);
    }
    for id in FIRST_NODE_ID..FIRST_NODE_ID + world.plan.caches {
        faults.add_node(id);
    }
    if !world.plan.loses_index {
        start_index_clients(world);
    }
    spawn_outside(clients::purge(Arc::clone(world), 0));
    spawn_outside(clients::purge(Arc::clone(world), 1));
    for (at_ms, fault) in world.plan.faults.clone() {
        let faults = faults.clone();
        spawn_outside(async move {
            sleep_ms(at_ms).await;
            faults.begin(fault);
        });
    }
    if !check_until(world, REPAIRED_MS).await {
        return;
    }
    let mut late_ms = 0;
    while faults.state.lock().has_accident {
        late_ms += HEAL_CHECK_INTERVAL_MS;
        world.fills.record_disturbance();
        if !check_until(world, REPAIRED_MS + late_ms).await {
            return;
        }
    }
    faults.repair_all().await;
    if !check_until(world, CLIENTS_UNTIL_MS + late_ms).await {
        return;
    }
    world.histories.end();
    wait_until_healed(world, faults, HEALED_MS + late_ms).await;
}

/// Starts the clients of the index.
fn start_index_clients(world: &Arc<SimWorld>) {
    spawn_outside(super::writes::write_urls(Arc::clone(world)));
    for number in 0..WRITERS_COUNT {
        spawn_outside(clients::write(Arc::clone(world), number));
    }
    for number in 0..READERS_COUNT {
        spawn_outside(clients::read(Arc::clone(world), number));
    }
    for number in 0..EDITORS_COUNT {
        spawn_outside(sites::edit(Arc::clone(world), number));
    }
}

/// Runs the checks until the virtual time `ms`; returns false after a violation.
async fn check_until(world: &Arc<SimWorld>, ms: u64) -> bool {
    let mut round = 0;
    while now_us() < ms * 1_000 {
        sleep_ms(CHECK_INTERVAL_MS).await;
        round += 1;
        check_invariants(world, round);
        if world.check.is_broken() {
            return false;
        }
    }
    true
}

fn check_invariants(world: &SimWorld, round: u64) {
    for what in take_panics() {
        world.check.report_violation("no panic", what);
    }
    for node in world.super_nodes() {
        let facts = node.raft.facts();
        if let Some(why) = &facts.failed {
            world.check.report_violation("consensus goes on", format!("{}: {why}", node.id));
        }
        world.check.check_facts(node.id, &facts);
        if round.is_multiple_of(CONTENT_EVERY) {
            world.check.check_content(node.id, node.raft.content());
        }
    }
    world.check.check_commits(round % 8);
}

/// Returns what has not healed yet.
fn find_unhealed(world: &SimWorld) -> Option<String> {
    let voters = world.check.voters();
    let nodes = world.super_nodes();
    let voting = nodes.iter().filter(|n| voters.iter().any(|voters| voters.contains(&n.id)));
    let voting: Vec<_> = voting.collect();
    let leaders = voting.iter().filter(|n| n.raft.facts().leader == Some(n.id)).count();
    if leaders != 1 {
        return Some(format!("{leaders} leaders of {voters:?}"));
    }
    if voters.len() != 1 {
        return Some(format!("a membership change is unfinished: {voters:?}"));
    }
    if let Some(starting) = voting.iter().find(|node| node.is_starting()) {
        return Some(format!("{} has not registered", starting.id));
    }
    let contents: Vec<_> = voting.iter().map(|node| (node.id, node.raft.content())).collect();
    if contents.iter().any(|(_, content)| *content != contents[0].1) {
        return Some(format!("replicas differ: {contents:?}"));
    }
    let leases: usize = voting.iter().map(|node| node.leases.lock().len()).sum();
    if leases > 0 {
        return Some(format!("{leases} fill leases are left"));
    }
    let caches = world.caches();
    let newest = voting.iter().map(|node| node.index.sites_revision()).max().unwrap_or_default();
    if let Some(behind) = caches.iter().find(|cache| cache.sites_revision() != newest) {
        return Some(format!("{} lacks the sites of revision {newest}", behind.id));
    }
    let lost = caches.iter().find(|cache| !cache.lease_holds());
    lost.map(|cache| format!("{} has no session lease", cache.id))
}

async fn wait_until_healed(world: &Arc<SimWorld>, faults: &SimFaultInjector, until_ms: u64) {
    loop {
        sleep_ms(HEAL_CHECK_INTERVAL_MS).await;
        check_invariants(world, now_us() / 1_000 / HEAL_CHECK_INTERVAL_MS);
        if world.check.is_broken() {
            return;
        }
        match find_unhealed(world) {
            // A change of members that is still repeated may stop the super-node of the last purge.
            None if !faults.state.lock().changing => break,
            Some(what) if now_us() > until_ms * 1_000 => {
                world.check.report_violation("heals", what);
                return;
            }
            None | Some(_) => {}
        }
    }
    world.trace_event(format_args!("healed"));
    let mut rng = world.rng.fork("last purge", 0);
    if !clients::purge_once(world, 9, &mut rng).await {
        world.check.report_violation("heals", "a purge does not return".to_owned());
    }
    if !clients::read_all(world).await {
        world.check.report_violation("heals", "the index cannot be read".to_owned());
    }
}

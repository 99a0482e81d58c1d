//! Scenarios with pins. They use generated sites and upstreams, but fixed steps: pin every resource,
//! visit all of them during an outage, and visit them again afterwards. `oracle/pins.rs` compares the
//! two rounds.

use serde_json::json;

use crate::client::{compose_request, site_target};
use crate::cluster::ModelCluster;
use crate::generate::generate_scenario;
use crate::oracle::check_pins;
use crate::run::run_batch;
use crate::scenario::{Scenario, Step, Trouble, UpstreamChange, User, Visit};
use crate::world::World;

/// One in this many seeds also runs with pins.
const SEEDS_PER_SCENARIO: usize = 5;
/// The maximum number of scenarios with pins in one test.
const SCENARIOS_MAX: usize = 60;

fn generate_with_pins(seed: u64) -> Scenario {
    let mut scenario = generate_scenario(seed);
    // These refuse requests or add outages of their own, which other scenarios cover.
    let is_limit = |line: &String| line.starts_with("budget") || line.starts_with("client_limits");
    scenario.settings.retain(|line| !is_limit(line));
    scenario.optional_settings.retain(|line| !is_limit(line));
    let resources = 0..scenario.resources.len();
    let visits = resources.clone().flat_map(|resource| {
        [(User::Anonymous, 1), (User::Mallory, 0), (User::Bob, 1)]
            .map(|(user, node)| Step::Visit(Visit::plain(user, resource, node)))
    });
    scenario.steps = resources.map(Step::Pin).collect();
    scenario.steps.extend([Step::Wait, Step::Change(UpstreamChange::Begin(Trouble::Unreachable))]);
    scenario.steps.extend(visits.clone());
    scenario.steps.extend([Step::Change(UpstreamChange::Recover), Step::Wait]);
    scenario.steps.extend(visits);
    scenario
}

/// Pins a resource without credentials, or else with Alice's token. Returns whether a pin is ready.
pub(crate) async fn pin_resource(cluster: &ModelCluster, world: &World, resource: usize) -> bool {
    let id = format!("run{}-{resource}", world.run);
    let name = format!("http://{}{}", world.site_host(), site_target(world, resource));
    if cluster.pin(&json!({ "id": id, "name": name, "copies": 1 })).await {
        return true;
    }
    let alice = compose_request(world, &Visit::plain(User::Alice, resource, 0), 0);
    let token = alice.headers.get("authorization").and_then(|it| it.strip_prefix("Bearer "));
    let Some(token) = token else { return false };
    let login = json!({ "token": token });
    cluster.pin(&json!({ "id": id + "-alice", "name": name, "copies": 1, "login": login })).await
}

/// Runs some of the seeds with pins, and panics at a violation.
pub(crate) async fn run_with_pins(cluster: &ModelCluster, seeds: &[u64]) {
    let seeds = seeds.iter().step_by(SEEDS_PER_SCENARIO).take(SCENARIOS_MAX);
    let scenarios: Vec<_> = seeds.map(|seed| generate_with_pins(*seed)).collect();
    let (count, mut pins) = (scenarios.len(), 0);
    for mut history in run_batch(cluster, scenarios).await {
        pins += history.events.pinned.len();
        if check_pins(&history).first().is_some_and(|violation| violation.needs_repeat) {
            history = run_batch(cluster, vec![history.world.scenario.clone()]).await.remove(0);
        }
        if let Some(violation) = check_pins(&history).first() {
            let seed = history.world.scenario.seed;
            panic!(
                "seed {seed} fails with pins: {}\n  {}\n{history}",
                violation.rule, violation.detail
            );
        }
    }
    println!("{pins} pins in {count} scenarios");
    assert!(count < SEEDS_PER_SCENARIO || pins > 0, "no scenario could pin anything");
}

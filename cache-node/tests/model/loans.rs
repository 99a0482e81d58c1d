//! Scenarios with objects that are bulky for node 0, which reads them as loans from node 1. All rules of
//! the oracle apply. They run last, because they evict the objects of other scenarios.

use crate::ballast::FULL_BUDGET_MIB;
use crate::catalogue::PARTS_FROM_BYTES;
use crate::cluster::ModelCluster;
use crate::generate::generate_scenario;
use crate::oracle::judge_history;
use crate::run::run_batch;
use crate::scenario::{
    PurgeScope, Resource, Scenario, Step, UpstreamChange, UpstreamKind, User, Visit,
};

const BULKY_BYTES: usize = (FULL_BUDGET_MIB << 20) as usize / 32 + 5000;
/// One generated scenario runs per this many seeds.
const SEEDS_PER_SCENARIO: usize = 250;

/// Node 1 fills and publishes the resource, and node 0 reads it.
fn list_lending_steps(user: User, resource: usize) -> [Step; 3] {
    let visit = |node| Step::Visit(Visit::plain(user, resource, node));
    [visit(1), Step::Wait, visit(0)]
}

/// Public files that are lent, replaced and purged.
fn build_purged_files() -> Scenario {
    let mut scenario = Scenario::empty(0, UpstreamKind::Web);
    scenario.readers = vec![User::ALL.to_vec()];
    for (target, name, soft) in [("/a{run}/disk", "disk", false), ("/b{run}/film", "film", true)] {
        let index = scenario.resources.len();
        let file = Resource::new(target, name, 0);
        scenario.resources.push(Resource {
            length: BULKY_BYTES,
            cache_control: "max-age=600",
            ..file
        });
        let get = Visit::plain(User::Anonymous, index, 0);
        let head = Step::Visit(Visit { method: "HEAD", ..get.clone() });
        scenario.steps.extend(list_lending_steps(User::Anonymous, index));
        scenario.steps.extend([
            head.clone(),
            Step::Change(UpstreamChange::Overwrite(index)),
            Step::Purge { scope: PurgeScope::Url(index), soft },
            head,
            Step::Visit(get),
        ]);
    }
    scenario
}

/// The seed's scenario with its large resources made bulky; `None` if it has none.
fn generate_with_loan(seed: u64) -> Option<Scenario> {
    let mut scenario = generate_scenario(seed);
    let first = scenario.resources.iter().position(|it| it.length >= PARTS_FROM_BYTES)?;
    for resource in scenario.resources.iter_mut().filter(|it| it.length >= PARTS_FROM_BYTES) {
        resource.length = BULKY_BYTES;
    }
    scenario.steps =
        list_lending_steps(User::Alice, first).into_iter().chain(scenario.steps).collect();
    Some(scenario)
}

/// Panics if a scenario has a violation, or if no response came from a loan.
pub(crate) async fn run_with_loans(cluster: &ModelCluster) {
    let count = crate::select_seeds().count().div_ceil(SEEDS_PER_SCENARIO);
    let generated = crate::select_seeds().filter_map(generate_with_loan).take(count);
    let mut loans = 0;
    for scenario in std::iter::once(build_purged_files()).chain(generated) {
        let mut history = run_batch(cluster, vec![scenario.clone()]).await.remove(0);
        if judge_history(&history).first().is_some_and(|violation| violation.needs_repeat) {
            history = run_batch(cluster, vec![scenario.clone()]).await.remove(0);
        }
        if let Some(violation) = judge_history(&history).into_iter().next() {
            let seed = scenario.seed;
            let rule = violation.rule;
            panic!("seed {seed} fails with loans: {rule}\n  {}\n{history}", violation.detail);
        }
        let clients = history.events.clients.iter();
        loans += clients.filter(|it| it.response.reports("fwd=uri-miss; detail=peer")).count();
    }
    println!("{loans} responses from loans");
    assert!(loans > 0, "node 0 has read no object as a loan");
}

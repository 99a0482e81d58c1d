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
/// The `Cache-Status` of a fresh loan, and of a validated one.
const LOAN_STATUSES: [&str; 2] = ["fwd=uri-miss; detail=peer", "fwd-status=304; detail=peer"];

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

/// A public file that node 0 validates for its holder, and that is replaced afterwards.
fn build_validated_file() -> Scenario {
    let mut scenario = Scenario::empty(0, UpstreamKind::Web);
    scenario.readers = vec![User::ALL.to_vec()];
    let file = Resource::new("/c{run}/image", "image", 0);
    scenario.resources.push(Resource { length: BULKY_BYTES, cache_control: "max-age=600", ..file });
    let visit = |node| Step::Visit(Visit::plain(User::Anonymous, 0, node));
    let purge = |soft| Step::Purge { scope: PurgeScope::Url(0), soft };
    scenario.steps = vec![visit(1), Step::Wait, purge(true), visit(0), Step::Wait, visit(1)];
    scenario.steps.extend([Step::Change(UpstreamChange::Overwrite(0)), purge(true)]);
    scenario.steps.extend([visit(0), visit(1)]);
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

/// Panics if a scenario has a violation, or if no response came from one kind of loan.
pub(crate) async fn run_with_loans(cluster: &ModelCluster) {
    let count = crate::select_seeds().count().div_ceil(SEEDS_PER_SCENARIO);
    let generated = crate::select_seeds().filter_map(generate_with_loan).take(count);
    let mut loans = LOAN_STATUSES.map(|status| (status, 0));
    for scenario in [build_purged_files(), build_validated_file()].into_iter().chain(generated) {
        let mut history = run_batch(cluster, vec![scenario.clone()]).await.remove(0);
        if judge_history(&history).first().is_some_and(|violation| violation.needs_repeat) {
            history = run_batch(cluster, vec![scenario.clone()]).await.remove(0);
        }
        if let Some(violation) = judge_history(&history).into_iter().next() {
            let seed = scenario.seed;
            let rule = violation.rule;
            panic!("seed {seed} fails with loans: {rule}\n  {}\n{history}", violation.detail);
        }
        for (status, count) in &mut loans {
            let clients = history.events.clients.iter();
            *count += clients.filter(|it| it.response.reports(status)).count();
        }
    }
    for (status, count) in loans {
        println!("{count} responses from loans with {status}");
        assert!(count > 0, "node 0 has read no object as a loan with {status}");
    }
}

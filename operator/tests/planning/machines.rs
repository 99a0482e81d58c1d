//! Tests the plan for `perMachine` against a model of a DaemonSet: a rollout loses no last copy, stays
//! within its budget, and ends although Kubernetes nodes are full.

use std::collections::BTreeSet;

use proptest::prelude::*;
use shoal_operator::plan::machines::{ObservedMachines, plan};
use shoal_operator::plan::pool::{
    DesiredPool, DrainReport, DrainState, ObservedPool, PoolNodeFacts,
};
use shoal_operator::plan::{Gate, Op, Plan};

const ROUNDS_MAX: usize = 400;

/// A Kubernetes node.
#[derive(Clone, Debug, Default)]
struct ModelMachine {
    full: bool,
    pod: Option<ModelPod>,
}

#[derive(Clone, Debug, Default)]
struct ModelPod {
    version: u32,
    scheduled: bool,

    leaving: bool,
    last_copies: u64,
}

#[derive(Debug, Default)]
struct MachinesModel {
    machines: Vec<ModelMachine>,
    version: u32,
    /// Pods of this version fit on no Kubernetes node.
    too_large: Option<u32>,
    max_unavailable: usize,
    replacing: BTreeSet<String>,
}

impl MachinesModel {
    /// A pool in which every Kubernetes node that is not full has a node.
    fn converged(full: &[bool], max_unavailable: usize) -> Self {
        let machines = full.iter().map(|full| ModelMachine { full: *full, pod: None }).collect();
        let mut model = Self { machines, max_unavailable, ..Self::default() };
        model.converge();
        model
    }

    fn plan(&mut self) -> Plan {
        let mut observed = ObservedPool::default();
        let mut machines = ObservedMachines::default();
        for (number, machine) in self.machines.iter().enumerate() {
            observed.nodes.extend(machine.pod.as_ref().map(|pod| self.facts(number, pod)));
        }
        machines.replacing = self.replacing.clone();
        let size = self.machines.len();
        let max_unavailable = self.max_unavailable;
        let wanted = DesiredPool { size, max_unavailable, ..DesiredPool::default() };
        let planned = plan(&observed, &machines, &wanted);
        self.replacing = planned.replacing;
        planned.plan
    }

    fn facts(&self, number: usize, pod: &ModelPod) -> PoolNodeFacts {
        let state = if pod.last_copies == 0 { DrainState::Drained } else { DrainState::Draining };
        PoolNodeFacts {
            name: number.to_string(),
            machine: Some(number.to_string()),
            pod: true,

            running: pod.scheduled,
            ready_since_s: (pod.scheduled && !pod.leaving).then_some(0),

            leaving: pod.leaving,
            current: pod.version == self.version,
            drain: pod.leaving.then_some(DrainReport { state, ..DrainReport::default() }),
            ..PoolNodeFacts::default()
        }
    }

    /// Carries out a plan, of which a crash may leave only some steps, and lets time pass.
    fn round(&mut self, steps_before_crash: usize) -> Plan {
        let plan = self.plan();
        for step in plan.ready().take(steps_before_crash) {
            let slot = &mut self.machines[step.op.target().parse::<usize>().unwrap()].pod;
            match (&step.op, slot.as_mut()) {
                (Op::DrainNode { .. }, Some(pod)) => pod.leaving = true,
                (Op::KeepNode { .. }, Some(pod)) => pod.leaving = false,
                (Op::DeleteNode { .. } | Op::DeletePod { .. }, Some(pod)) => {
                    assert_eq!(pod.last_copies, 0, "{step:?} loses last copies");
                    *slot = None;
                }
                other => panic!("{other:?}"),
            }
        }
        let has_takers = self.serving() > 0;
        for machine in &mut self.machines {
            let pod = machine
                .pod
                .get_or_insert(ModelPod { version: self.version, ..ModelPod::default() });
            pod.scheduled |= !machine.full && self.too_large != Some(pod.version);
            if pod.scheduled && !pod.leaving {
                pod.last_copies = 9;
            } else if has_takers {
                pod.last_copies /= 3;
            }
        }
        plan
    }

    fn serving(&self) -> usize {
        let pods = self.machines.iter().filter_map(|machine| machine.pod.as_ref());
        pods.filter(|pod| pod.scheduled && !pod.leaving).count()
    }

    /// Returns the number of rounds until every pod is current and the plan is empty.
    fn converge(&mut self) -> usize {
        let rounds = (0..ROUNDS_MAX).find(|_| self.round(usize::MAX).is_done());
        let is_good = |machine: &ModelMachine| {
            let pod = machine.pod.as_ref();
            pod.is_some_and(|pod| pod.version == self.version && pod.scheduled != machine.full)
        };
        assert!(self.machines.iter().all(is_good) && self.replacing.is_empty(), "{self:?}");
        rounds.unwrap()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn any_roll_keeps_its_budget_and_ends(
        mut full in prop::collection::vec(prop::bool::weighted(0.3), 0..12),
        max_unavailable in 0usize..14,
        history in prop::collection::vec((0u8..12, 0usize..6), 0..60),
    ) {
        // A single node has no peer to hand over to.
        full.extend([false, false]);
        let mut model = MachinesModel::converged(&full, max_unavailable);
        let before = model.serving();
        for (event, steps_before_crash) in history {
            match event {
                0 => model.version += 1,
                1 => {
                    model.version += 1;
                    model.too_large = Some(model.version);
                }
                2 => model.version = model.version.saturating_sub(1),
                3 => model.machines.push(ModelMachine { full: true, pod: None }),
                _ => {}
            }
            model.round(steps_before_crash);
            let least = before.saturating_sub(max_unavailable.max(1)).max(before.div_ceil(2));
            prop_assert!(model.serving() >= least, "fewer than {least} serve: {model:?}");
        }
        model.version += 100;
        model.converge();
    }
}

#[test]
fn a_tenth_at_a_time_takes_as_long_for_any_size() {
    let rounds = |size: usize| {
        let mut model = MachinesModel::converged(&vec![false; size], size / 10);
        model.version += 1;
        model.converge()
    };
    assert_eq!(rounds(1_000), rounds(10));
}

/// An unreachable node could never drain, and would occupy the only rollout slot.
#[test]
fn an_unreachable_machine_stays_out_of_the_roll() {
    let model = MachinesModel { version: 1, ..MachinesModel::default() };
    let pod = ModelPod { scheduled: true, ..ModelPod::default() };
    let down = PoolNodeFacts { unreachable: true, ready_since_s: None, ..model.facts(0, &pod) };
    let observed = ObservedPool { nodes: vec![down], ..ObservedPool::default() };
    let wanted = DesiredPool { size: 1, ..DesiredPool::default() };
    let planned = plan(&observed, &ObservedMachines::default(), &wanted);
    assert!(planned.plan.is_done() && planned.replacing.is_empty(), "{planned:?}");
}

/// A mistake in `pod.nodeSelector` must not drain the whole pool.
#[test]
fn no_node_leaves_if_no_machine_matches() {
    let model = MachinesModel { version: 1, ..MachinesModel::default() };
    let pod = ModelPod { scheduled: true, ..ModelPod::default() };
    let nodes = (0..3).map(|number| model.facts(number, &pod)).collect();
    let observed = ObservedPool { nodes, ..ObservedPool::default() };
    let plan = plan(&observed, &ObservedMachines::default(), &DesiredPool::default()).plan;
    assert_eq!((plan.ready().count(), plan.blocked().count()), (0, 1), "{plan:?}");
}

/// Ready nodes with outdated settings, on the machines "0", "1" and so on.
fn list_outdated(count: usize) -> Vec<PoolNodeFacts> {
    let model = MachinesModel { version: 1, ..MachinesModel::default() };
    let pod = ModelPod { scheduled: true, ..ModelPod::default() };
    (0..count).map(|number| model.facts(number, &pod)).collect()
}

fn list_ready_ops(nodes: &[PoolNodeFacts], machines: &ObservedMachines, size: usize) -> Vec<Op> {
    let observed = ObservedPool { nodes: nodes.to_vec(), ..ObservedPool::default() };
    let wanted = DesiredPool { size, ..DesiredPool::default() };
    plan(&observed, machines, &wanted).plan.ready().map(|step| step.op.clone()).collect()
}

fn drain(node: &str) -> Op {
    Op::DrainNode { node: node.to_owned() }
}

#[test]
fn a_roll_skips_a_machine_that_admits_no_successor() {
    let machines = ObservedMachines {
        tainted: [("0".into(), "dedicated".into())].into(),
        ..Default::default()
    };
    assert_eq!(list_ready_ops(&list_outdated(3), &machines, 3), [drain("1")]);
}

#[test]
fn an_excluded_node_with_a_volume_drains_once_another_is_available() {
    let machines = ObservedMachines { excluded: ["0".into()].into(), ..Default::default() };
    let mut nodes = list_outdated(2);
    assert_eq!(list_ready_ops(&nodes, &machines, 1), [drain("1")]);
    (nodes[0].volume, nodes[1].current) = (true, true);
    assert_eq!(list_ready_ops(&nodes, &machines, 1), [drain("0")]);
    nodes[1].ready_since_s = None;
    assert_eq!(list_ready_ops(&nodes, &machines, 1), []);
}

#[test]
fn the_only_node_never_waits_in_a_drain() {
    let nodes = list_outdated(1);
    let mut machines = ObservedMachines::default();
    assert_eq!(list_ready_ops(&nodes, &machines, 1), [Op::DeletePod { member: "0".into() }]);
    assert_eq!(list_ready_ops(&nodes, &machines, 2), []);
    machines.has_other_pods = true;
    assert_eq!(list_ready_ops(&nodes, &machines, 1), []);
    machines.has_other_pods = false;
    machines.has_sole_keeper = true;
    assert_eq!(list_ready_ops(&nodes, &machines, 1), []);
}

#[test]
fn a_machine_that_dies_in_its_drain_frees_its_place() {
    let machines = ObservedMachines { replacing: ["0".into()].into(), ..Default::default() };
    let mut nodes = list_outdated(3);
    (nodes[0].leaving, nodes[0].unreachable) = (true, true);
    assert_eq!(list_ready_ops(&nodes, &machines, 3), [drain("1")]);
    (nodes[0].leaving, nodes[0].running, nodes[0].current) = (false, false, true);
    assert_eq!(list_ready_ops(&nodes, &machines, 3), [drain("1")], "a pending successor");
}

#[test]
fn a_drain_among_cordoned_nodes_names_the_remedy() {
    for (state, stalled, force, expected) in [
        (DrainState::Draining, false, true, Some(Gate::HandOff)),
        (DrainState::Draining, true, false, Some(Gate::Stalled)),
        (DrainState::Draining, true, true, None),
        (DrainState::Drained, false, false, None),
    ] {
        let mut nodes = list_outdated(3);
        nodes[0].leaving = true;
        nodes[0].drain = Some(DrainReport { state, objects_left: 0, stalled });
        let observed = ObservedPool { nodes, is_cordoned: true, ..ObservedPool::default() };
        let wanted = DesiredPool { size: 3, force, ..DesiredPool::default() };
        let planned = plan(&observed, &ObservedMachines::default(), &wanted);
        let blocked = planned.plan.steps[0].blocked.as_ref();
        assert_eq!(blocked.map(|it| it.by), expected, "{planned:?}");
        assert!(blocked.is_none_or(|it| it.detail.contains("uncordon")), "{planned:?}");
    }
}

#[test]
fn a_node_that_waits_for_an_outdated_claim_is_deleted_with_it() {
    let node = PoolNodeFacts {
        name: "a".to_owned(),
        machine: Some("m".to_owned()),
        pod: true,
        volume: true,
        outdated_claim: true,
        ..PoolNodeFacts::default()
    };
    let observed = ObservedPool { nodes: vec![node], ..ObservedPool::default() };
    let wanted = DesiredPool { size: 1, ..DesiredPool::default() };
    let per_machine = plan(&observed, &ObservedMachines::default(), &wanted).plan;
    for planned in [per_machine, shoal_operator::plan::pool::plan(&observed, &wanted)] {
        let steps: Vec<_> = planned.ready().map(|step| step.op.name()).collect();
        assert_eq!(steps, ["DeleteNode"], "{planned:?}");
    }
}

//! The plan for a pool with one node per Kubernetes node. Its DaemonSet creates the pods, and deletes
//! those whose Kubernetes node no longer matches. For nodes with volumes, this plan does both.
//!
//! A rollout updates `max_unavailable` Kubernetes nodes at a time. Each counts towards that limit from
//! the drain of its old Shoal node until the new one is available. No other Kubernetes node counts, so
//! a bad spec stops the rollout, but a Kubernetes node that is full, down or new does not.

use std::collections::{BTreeMap, BTreeSet};

use super::pool::{self, DesiredPool, ObservedPool, PoolNodeFacts};
use super::{Gate, GateResult, Op, Plan, admitted, gate, shut};

/// The maximum number of Kubernetes nodes in a rollout at a time. The pool's status lists them.
const REPLACING_MAX: usize = 500;

/// The Kubernetes nodes of a pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedMachines {
    /// The Kubernetes nodes on which the operator itself creates pods; empty if a DaemonSet creates
    /// them.
    pub to_fill: BTreeSet<String>,
    /// [`MachinePlan::replacing`] of the previous plan, without the Kubernetes nodes that are gone.
    pub replacing: BTreeSet<String>,
    /// The Kubernetes nodes that still run a Shoal node, although the spec excludes them.
    pub excluded: BTreeSet<String>,
    /// The Kubernetes nodes on which a later taint blocks new pods, each with the taint's key.
    pub tainted: BTreeMap<String, String>,
    /// The pool has a single node, which may hold pins.
    pub has_sole_keeper: bool,
    /// The cluster's other pools have pods.
    pub has_other_pods: bool,
    /// Another pool has a ready node that is not leaving, and can therefore receive copies.
    pub has_other_recipient: bool,
}

impl ObservedMachines {
    fn excludes(&self, node: &PoolNodeFacts) -> bool {
        node.machine.as_ref().is_some_and(|machine| self.excluded.contains(machine))
    }
}

/// The steps, and the state to pass to the next plan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MachinePlan {
    /// The steps.
    pub plan: Plan,
    /// The Kubernetes nodes in the rollout. They must be recorded before a step is carried out.
    pub replacing: BTreeSet<String>,
}

/// Plans for a pool with `perMachine`. `wanted.size` is the number of its Kubernetes nodes.
pub fn plan(
    observed: &ObservedPool,
    machines: &ObservedMachines,
    wanted: &DesiredPool,
) -> MachinePlan {
    let mut plan = Plan::default();
    fill_machines(observed, &machines.to_fill, wanted, &mut plan);
    for node in observed.with_pods() {
        remove_stuck(observed, machines, node, wanted, &mut plan);
    }
    // Every leaving node with the current settings is still needed on its Kubernetes node.
    pool::remove_leaving(observed, wanted, usize::MAX, &mut plan);
    let mut replacing = still_replacing(observed, machines, wanted);
    roll(observed, machines, wanted, &mut replacing, &mut plan);
    MachinePlan { plan: pool::hold_if_paused(plan, wanted), replacing }
}

/// Starts a node on each empty Kubernetes node, on the volume that it had before, if any.
fn fill_machines(
    observed: &ObservedPool,
    to_fill: &BTreeSet<String>,
    wanted: &DesiredPool,
    plan: &mut Plan,
) {
    let mut empty: BTreeSet<&String> = to_fill.iter().collect();
    for machine in observed.nodes.iter().filter(|node| node.pod).flat_map(|node| &node.machine) {
        empty.remove(machine);
    }
    for node in observed.nodes.iter().filter(|node| !node.pod) {
        if node.machine.as_ref().is_some_and(|machine| empty.remove(machine)) {
            let restore = Op::RestoreNode { node: node.name.clone() };
            plan.push_ready(restore, "it has a volume and no pod");
        } else if let Some(since_s) = node.away_since_s {
            pool::delete_if_lost(observed, node, since_s, wanted, plan);
        }
    }
    for machine in empty {
        plan.push_ready(Op::CreateNodeOn { machine: machine.clone() }, "it has no node");
    }
}

/// Deletes a pod that has ended, is stuck with outdated settings, cannot be drained from an excluded
/// Kubernetes node, or has lost its volume.
fn remove_stuck(
    observed: &ObservedPool,
    machines: &ObservedMachines,
    node: &PoolNodeFacts,
    wanted: &DesiredPool,
    plan: &mut Plan,
) {
    let delete = Op::DeletePod { member: node.name.clone() };
    if node.ended && node.volume {
        plan.push_ready(delete, "its pod ended and will not run again");
    } else if node.outdated_claim && !node.leaving {
        plan.push_ready(Op::DeleteNode { node: node.name.clone() }, super::roll::OUTDATED_CLAIM);
    } else if !node.running && !node.current && !node.leaving {
        // An outdated DaemonSet would create the same pod again.
        plan.push_gated(delete, super::roll::STUCK, has_machines(wanted));
    } else if node.unreachable && machines.excludes(node) && !node.leaving {
        let why = "spec.pod excludes its Kubernetes node, which is unreachable";
        plan.push_gated(delete, why, has_machines(wanted));
    } else if let Some(since_s) = node.away_since_s {
        pool::delete_if_lost(observed, node, since_s, wanted, plan);
    }
}

/// The Kubernetes nodes in the rollout whose new node is not available yet.
fn still_replacing(
    observed: &ObservedPool,
    machines: &ObservedMachines,
    wanted: &DesiredPool,
) -> BTreeSet<String> {
    let mut replacing = machines.replacing.clone();
    for node in &observed.nodes {
        let Some(machine) = &node.machine else { continue };
        if node.current && observed.is_available(wanted, node) {
            replacing.remove(machine);
        }
    }
    // An earlier operator version, which did not record `replacing`, may have begun the rollout.
    let leaving = observed.nodes.iter().filter(|it| it.leaving && it.running && !it.terminating);
    replacing.extend(leaving.filter_map(|node| node.machine.clone()));
    // The new spec did not make these Kubernetes nodes unreachable, so they must not block the rollout.
    let down =
        observed.nodes.iter().filter(|node| node.unreachable && !(node.current && node.running));
    for machine in down.flat_map(|node| &node.machine) {
        replacing.remove(machine);
    }
    replacing
}

/// Drains outdated nodes, or restarts them on their volumes. Nodes on unreachable Kubernetes nodes are
/// skipped, and unready nodes follow ready ones, because their update might never finish. Excluded
/// nodes drain last, so that updated nodes can receive their copies.
fn roll(
    observed: &ObservedPool,
    machines: &ObservedMachines,
    wanted: &DesiredPool,
    replacing: &mut BTreeSet<String>,
    plan: &mut Plan,
) {
    let staying = || observed.with_pods().filter(|it| !it.leaving);
    let reachable = || staying().filter(|node| node.running && !node.unreachable);
    let mut outdated: Vec<_> = reachable().filter(|node| !node.current).collect();
    outdated.sort_by_key(|node| (machines.excludes(node), node.ready_since_s.is_none()));
    let in_roll = |node: &PoolNodeFacts, replacing: &BTreeSet<String>| {
        node.machine.as_ref().is_some_and(|machine| replacing.contains(machine))
    };
    let mut serving = reachable().filter(|node| !in_roll(node, replacing)).count();
    let mut is_surplus_leaving = observed.nodes.iter().any(|it| it.leaving && it.machine.is_none());
    let is_alone = !machines.has_other_recipient && reachable().count() == 1;
    let recipients: Vec<_> = staying()
        .filter(|it| !machines.excludes(it) && observed.is_available(wanted, it))
        .collect();
    let mut is_waiting = false;
    for node in outdated {
        let (op, why, possible) = if machines.excludes(node) {
            let has_recipient = recipients.iter().any(|recipient| !in_roll(recipient, replacing));
            let possible = gate(Gate::Available, has_recipient, || {
                "no node is available where spec.pod matches".to_owned()
            });
            (
                Op::DrainNode { node: node.name.clone() },
                "spec.pod excludes its Kubernetes node",
                possible,
            )
        } else {
            let (op, possible) = choose_replacement(node, machines, wanted, is_alone);
            (op, "its settings are outdated", possible)
        };
        // A node that cannot be replaced keeps serving, and does not block the others.
        if possible.is_err() {
            plan.push_gated(op, why, possible);
            continue;
        }
        let has_successor = admitted(observed.refusal.as_ref()).and_then(|()| has_machines(wanted));
        if in_roll(node, replacing) {
            plan.push_gated(op, why, has_successor);
            continue;
        }
        // The plan shows only the first node that waits.
        if is_waiting {
            continue;
        }
        let gates = has_successor
            .and_then(|()| has_room(wanted, replacing.len(), serving))
            .and_then(|()| match &node.machine {
                Some(_) => Ok(()),
                None => may_remove_surplus(observed, node, wanted, is_surplus_leaving),
            });
        is_waiting = gates.is_err();
        if !is_waiting && !wanted.paused && !wanted.plan_only {
            replacing.extend(node.machine.clone());
            serving = serving.saturating_sub(1);
        }
        is_surplus_leaving |= node.machine.is_none();
        plan.push_gated(op, why, gates);
    }
}

/// Chooses whether to drain an outdated node or delete its pod, and checks the gates for that step.
/// `is_alone` means that no other node could receive its copies.
fn choose_replacement(
    node: &PoolNodeFacts,
    machines: &ObservedMachines,
    wanted: &DesiredPool,
    is_alone: bool,
) -> (Op, GateResult) {
    let name = &node.name;
    let drain = Op::DrainNode { node: name.clone() };
    let delete = Op::DeletePod { member: name.clone() };
    let Some(machine) = &node.machine else { return (drain, Ok(())) };
    let op = if node.keeps_volume() || is_alone { delete } else { drain };
    let loses_copies = is_alone && !node.keeps_volume() && !node.earlier;
    let possible = if let Some(taint) = machines.tainted.get(machine) {
        let remedy = "tolerate it, or exclude that Kubernetes node, in spec.pod";
        shut(Gate::Admission, format!("the taint {taint} of {machine} admits no new pod; {remedy}"))
    } else if loses_copies && (wanted.size != 1 || machines.has_other_pods) {
        shut(Gate::Available, "it waits for another node that can take its copies")
    } else if loses_copies && machines.has_sole_keeper && !wanted.force {
        let remedy = "add a pool, or set the cluster's spec.drain.onStall to Force";
        shut(Gate::Stalled, format!("{name} has the only copies of pins; {remedy}"))
    } else {
        Ok(())
    };
    (op, possible)
}

fn has_machines(wanted: &DesiredPool) -> GateResult {
    gate(Gate::Available, wanted.size > 0, || {
        "the pool has no current DaemonSet, or no Kubernetes node matches spec.pod".to_owned()
    })
}

/// Whether one more Kubernetes node may enter the rollout. At least as many nodes keep serving as are
/// replaced, because they take the last copies.
fn has_room(wanted: &DesiredPool, replacing: usize, serving: usize) -> GateResult {
    let limit = wanted.max_unavailable.clamp(1, REPLACING_MAX);
    gate(Gate::Available, replacing < limit && (replacing == 0 || serving > replacing + 1), || {
        "it waits for the Kubernetes nodes in status.replacing".to_owned()
    })
}

/// Nodes that were created before `perMachine` was set belong to no Kubernetes node. They leave one at
/// a time, while their successors already run.
fn may_remove_surplus(
    observed: &ObservedPool,
    node: &PoolNodeFacts,
    wanted: &DesiredPool,
    is_another_leaving: bool,
) -> GateResult {
    gate(Gate::OneAtATime, !is_another_leaving, || "another node is handing off".to_owned())?;
    pool::enough_without(observed, wanted, node, wanted.max_unavailable.max(1))
}

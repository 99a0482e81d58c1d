//! The plan for a pool with one node per Kubernetes node. Its DaemonSet marks each Kubernetes node
//! that needs a node with a placeholder, and itself deletes the pods that have ended or whose
//! Kubernetes node no longer matches.
//!
//! A roll works on `max_unavailable` Kubernetes nodes at a time, each from the drain of its old
//! node until the new one is available. Only these count. So a bad spec stops the roll, but a
//! Kubernetes node that is full, down or new does not.

use std::collections::BTreeSet;

use super::pool::{self, DesiredPool, ObservedPool, PoolNodeFacts};
use super::{Gate, GateResult, Op, Plan, gate};

/// The maximum number of Kubernetes nodes in a roll at a time. The pool's status lists them.
const REPLACING_MAX: usize = 500;

/// What the DaemonSet and the pool's status report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedMachines {
    /// The Kubernetes nodes that have a placeholder.
    pub placeholders: BTreeSet<String>,
    /// [`MachinePlan::replacing`] of the previous plan, without the Kubernetes nodes that are gone.
    pub replacing: BTreeSet<String>,
}

/// The steps, and what the next plan must know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MachinePlan {
    /// The steps.
    pub plan: Plan,
    /// The Kubernetes nodes in the roll. They must be recorded before a step is carried out.
    pub replacing: BTreeSet<String>,
}

/// Plans for a pool with `perMachine`. `wanted.size` is the number of its Kubernetes nodes.
pub fn plan(
    observed: &ObservedPool,
    machines: &ObservedMachines,
    wanted: &DesiredPool,
) -> MachinePlan {
    let mut plan = Plan::default();
    fill_machines(observed, &machines.placeholders, wanted, &mut plan);
    for node in observed.nodes.iter().filter(|node| node.pod && !node.terminating) {
        place_pod(observed, node, &machines.placeholders, wanted, &mut plan);
    }
    // Every leaving node with the current settings is still needed on its Kubernetes node.
    pool::remove_leaving(observed, wanted, usize::MAX, &mut plan);
    let mut replacing = still_replacing(observed, machines, wanted);
    roll(observed, wanted, &mut replacing, &mut plan);
    MachinePlan { plan: pool::hold_if_paused(plan, wanted), replacing }
}

/// Starts a node for each placeholder, on the volume that its Kubernetes node had before, if any.
fn fill_machines(
    observed: &ObservedPool,
    placeholders: &BTreeSet<String>,
    wanted: &DesiredPool,
    plan: &mut Plan,
) {
    let mut empty: BTreeSet<&String> = placeholders.iter().collect();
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

/// Passes a scheduled pod to the DaemonSet, or deletes an unscheduled one that is obsolete.
fn place_pod(
    observed: &ObservedPool,
    node: &PoolNodeFacts,
    placeholders: &BTreeSet<String>,
    wanted: &DesiredPool,
    plan: &mut Plan,
) {
    let name = || node.name.clone();
    let is_awaited = node.machine.as_ref().is_some_and(|machine| placeholders.contains(machine));
    if node.scheduled {
        // The DaemonSet would delete an outdated pod that its new options exclude, without a drain.
        let matches = is_awaited || (node.current && node.machine.is_some());
        if matches && !node.adopted && !node.leaving {
            plan.push_ready(Op::AdoptNode { node: name() }, "it is on its Kubernetes node");
        }
    } else if !is_awaited || !node.current {
        plan.push_ready(Op::DeletePod { member: name() }, "it is not scheduled, and obsolete");
    } else if let Some(since_s) = node.away_since_s {
        pool::delete_if_lost(observed, node, since_s, wanted, plan);
    }
}

/// The Kubernetes nodes in the roll whose new node is not available yet.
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
        } else if node.leaving && node.running && !node.terminating {
            // An operator that kept no list may have begun the roll.
            replacing.insert(machine.clone());
        }
    }
    replacing
}

/// Drains outdated nodes, or restarts them on their volumes. Nodes on unreachable Kubernetes nodes
/// are left out, and others that are not ready come last: they might never leave the roll.
fn roll(
    observed: &ObservedPool,
    wanted: &DesiredPool,
    replacing: &mut BTreeSet<String>,
    plan: &mut Plan,
) {
    let staying = || observed.nodes.iter().filter(|it| it.pod && !it.terminating && !it.leaving);
    let reachable = || staying().filter(|node| node.scheduled && !node.unreachable);
    let mut outdated: Vec<_> = reachable().filter(|node| !node.current).collect();
    outdated.sort_by_key(|node| node.ready_since_s.is_none());
    let in_roll = |node: &PoolNodeFacts, replacing: &BTreeSet<String>| {
        node.machine.as_ref().is_some_and(|machine| replacing.contains(machine))
    };
    let mut serving = reachable().filter(|node| node.running && !in_roll(node, replacing)).count();
    let mut is_surplus_leaving = observed.nodes.iter().any(|it| it.leaving && it.machine.is_none());
    let mut is_waiting = false;
    for node in outdated {
        let name = node.name.clone();
        let op = match node.keeps_volume() && node.machine.is_some() {
            true => Op::DeletePod { member: name },
            false => Op::DrainNode { node: name },
        };
        let why = "its settings are outdated";
        if !node.running || in_roll(node, replacing) {
            plan.push_ready(op, why);
            continue;
        }
        // The plan shows only the first node that waits.
        if is_waiting {
            continue;
        }
        let gates = has_room(wanted, replacing.len(), serving).and_then(|()| match &node.machine {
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

/// Whether one more Kubernetes node may enter the roll. At least as many nodes keep serving as are
/// replaced, because they take the last copies.
fn has_room(wanted: &DesiredPool, replacing: usize, serving: usize) -> GateResult {
    gate(Gate::Available, wanted.size > 0, || {
        "the pool has no DaemonSet, or no Kubernetes node matches spec.pod".to_owned()
    })?;
    let limit = wanted.max_unavailable.clamp(1, REPLACING_MAX);
    gate(Gate::Available, replacing < limit && (replacing == 0 || serving > replacing + 1), || {
        "it waits for the Kubernetes nodes in status.replacing".to_owned()
    })
}

/// Nodes from before `perMachine` belong to no Kubernetes node. They leave one at a time, while
/// their successors already run.
fn may_remove_surplus(
    observed: &ObservedPool,
    node: &PoolNodeFacts,
    wanted: &DesiredPool,
    is_another_leaving: bool,
) -> GateResult {
    gate(Gate::OneAtATime, !is_another_leaving, || "another node is handing off".to_owned())?;
    pool::enough_without(observed, wanted, node, wanted.max_unavailable.max(1))
}

//! The plan for a pool's nodes. A surplus node hands over its last copies before it is deleted; if
//! more nodes are wanted again, it stays. When the pod's settings change, nodes with a volume
//! restart on that volume; other nodes are replaced, using surge nodes.
//!
//! Several nodes may drain at a time. A node starts draining only after the tier has committed its
//! drain, and ignores the copies on other draining nodes. If two holders of an object both drain, at
//! least the later one therefore hands the object over.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Gate, GateResult, Op, Plan, Step, admitted, gate, shut};

/// How long to wait for a node whose process has ended to restart with its data.
const RESTART_WAIT_S: i64 = 60;
/// The maximum number of nodes that one plan creates, drains or restarts.
const BATCH_MAX: usize = 8;

/// The desired state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DesiredPool {
    /// The number of nodes.
    pub size: usize,
    /// Maximum extra nodes during a replacement.
    pub max_surge: usize,
    /// Maximum unavailable nodes during a replacement.
    pub max_unavailable: usize,
    /// How long a node must be ready before it counts, in seconds.
    pub min_ready_s: i64,
    /// How long a node may be unable to run on its volume before it is replaced, in seconds.
    pub replace_after_s: i64,
    /// A node leaves even if it makes no progress with its last copies.
    pub force: bool,
    /// The cluster is paused.
    pub paused: bool,
    /// The cluster's mode is `Plan`.
    pub plan_only: bool,
}

/// The observed state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ObservedPool {
    /// Unix seconds.
    pub now_s: i64,
    /// The nodes.
    pub nodes: Vec<PoolNodeFacts>,
    /// Nodes of the cluster's other pools that can take copies.
    pub other_nodes: usize,
    /// The cluster has nodes that are not leaving, but all are cordoned and take no copies.
    pub is_cordoned: bool,
    /// Why the API server would refuse a pod with the current settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
}

/// A node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PoolNodeFacts {
    /// Its name.
    pub name: String,
    /// It is marked as leaving.
    pub leaving: bool,
    /// It has a pod.
    pub pod: bool,
    /// Its pod is being deleted.
    pub terminating: bool,
    /// Its container runs.
    pub running: bool,
    /// Its pod has ended and will not run again.
    pub ended: bool,
    /// Since when it is ready, in Unix seconds.
    pub ready_since_s: Option<i64>,
    /// Since when it is not ready, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unready_since_s: Option<i64>,
    /// Its pod was created from the current settings.
    pub current: bool,
    /// It belongs to a deleted cluster with the same name, and cannot hand anything over.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub earlier: bool,
    /// It has a volume.
    pub volume: bool,
    /// Its pod waits for a claim that never got a volume, and has an outdated size or class.
    pub outdated_claim: bool,
    /// Since when it has been unable to run on its volume, in Unix seconds: its pod is unschedulable,
    /// or has missed its termination deadline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub away_since_s: Option<i64>,
    /// What it reports about its drain; `None` if it does not answer.
    pub drain: Option<DrainReport>,
    /// The Kubernetes node to which it belongs, if it was created with `perMachine`.
    pub machine: Option<String>,
    /// The Kubernetes node on which its pod is scheduled.
    pub scheduled_on: Option<String>,
    /// The zone of that Kubernetes node, if it is known.
    pub zone: Option<String>,
    /// Its Kubernetes node has stopped reporting.
    pub unreachable: bool,
}

/// What a node reports about its drain: `GET /v1/drain`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DrainReport {
    /// The progress of the drain.
    pub state: DrainState,
    /// Objects of which the node has the last copies.
    pub objects_left: u64,
    /// The node makes no progress.
    pub stalled: bool,
}

/// The progress of a drain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DrainState {
    /// The node hands over its last copies.
    Draining,
    /// It has no last copies any more.
    Drained,
    /// It was not asked to leave.
    #[default]
    #[serde(other)]
    Serving,
}

impl PoolNodeFacts {
    /// It keeps its volume when its pod is replaced.
    pub(super) fn keeps_volume(&self) -> bool {
        self.volume && !self.earlier && !self.leaving
    }

    /// Its pod does not run, perhaps because of outdated settings, and can be replaced on its
    /// volume.
    fn is_stuck(&self) -> bool {
        let idle = self.pod && !self.running && !self.current;
        idle && self.keeps_volume() && !self.terminating && !self.ended
    }

    /// It gets another pod on its volume, with the current settings.
    fn will_restart(&self) -> bool {
        self.volume && (!self.pod || self.terminating || self.ended || self.is_stuck())
    }

    /// A change of settings does not require replacing this node with a new one.
    fn is_kept(&self) -> bool {
        self.current || self.will_restart() || self.keeps_volume()
    }
}

impl ObservedPool {
    /// The nodes whose pods exist and are not terminating.
    pub fn with_pods(&self) -> impl Iterator<Item = &PoolNodeFacts> {
        self.nodes.iter().filter(|node| node.pod && !node.terminating)
    }

    /// The nodes that are ready and not being deleted, including those that hand over.
    pub fn ready(&self) -> impl Iterator<Item = &PoolNodeFacts> {
        self.with_pods().filter(|node| node.ready_since_s.is_some())
    }

    /// The nodes that are not leaving. A node with a volume returns after its pod has stopped.
    fn staying(&self) -> impl Iterator<Item = &PoolNodeFacts> {
        let gone = |node: &PoolNodeFacts| {
            (node.terminating && !node.keeps_volume()) || (node.ended && !node.volume)
        };
        self.nodes.iter().filter(move |node| !node.leaving && !gone(node))
    }

    pub(super) fn is_available(&self, wanted: &DesiredPool, node: &PoolNodeFacts) -> bool {
        let since = if !node.terminating && !node.leaving { node.ready_since_s } else { None };
        since.is_some_and(|since| self.now_s.saturating_sub(since) >= wanted.min_ready_s)
    }
}

/// Plans for a pool.
pub fn plan(observed: &ObservedPool, wanted: &DesiredPool) -> Plan {
    let mut plan = Plan::default();
    if wanted.size == 0 && observed.other_nodes == 0 {
        for node in observed.nodes.iter().filter(|node| !node.terminating || node.volume) {
            let why = "no node is wanted, and the cluster has no other that could take copies";
            plan.push_ready(Op::DeleteNode { node: node.name.clone() }, why);
        }
        return hold_if_paused(plan, wanted);
    }
    replace_ended(observed, wanted, &mut plan);
    let missing = wanted.size.saturating_sub(observed.staying().count());
    remove_leaving(observed, wanted, missing, &mut plan);
    resize(observed, wanted, &mut plan);
    if plan.is_done() {
        push_batch(observed, &mut plan, |observed| restart_next(observed, wanted));
    }
    hold_if_paused(plan, wanted)
}

/// Adds the steps that `next` returns, each decided as if the previous ones were done. A step that
/// must wait ends the batch, and is shown only if it is the first.
fn push_batch(
    observed: &ObservedPool,
    plan: &mut Plan,
    next: impl Fn(&ObservedPool) -> Option<Step>,
) {
    let mut observed = Cow::Borrowed(observed);
    for number in 0..BATCH_MAX {
        let Some(step) = next(&observed) else { return };
        if step.blocked.is_some() {
            plan.steps.extend((number == 0).then_some(step));
            return;
        }
        for node in observed.to_mut().nodes.iter_mut().filter(|it| it.name == step.op.target()) {
            match step.op {
                Op::DrainNode { .. } => node.leaving = true,
                _ => node.terminating = true,
            }
        }
        plan.steps.push(step);
    }
}

/// Makes all steps wait if the cluster's spec forbids changes.
pub(super) fn hold_if_paused(plan: Plan, wanted: &DesiredPool) -> Plan {
    if wanted.paused {
        return plan.block_all(Gate::Paused, "set the cluster's spec.paused to false to go on");
    }
    if wanted.plan_only {
        return plan.block_all(Gate::PlanMode, "set the cluster's spec.mode to Apply");
    }
    plan
}

/// Replaces pods that are missing or have ended. A node keeps its volume, unless no Kubernetes node
/// can run it there for too long: a local disk is lost with its machine.
fn replace_ended(observed: &ObservedPool, wanted: &DesiredPool, plan: &mut Plan) {
    // A leaving node with a volume runs once more, to hand over the last copies on that volume.
    for node in observed.nodes.iter().filter(|node| !node.leaving || node.volume) {
        let name = node.name.clone();
        if let Some(since_s) = node.away_since_s
            && node.keeps_volume()
        {
            delete_if_lost(observed, node, since_s, wanted, plan);
        } else if node.ended && !node.terminating {
            let why = "its pod ended and will not run again";
            if node.volume {
                plan.push_ready(Op::DeletePod { member: name }, why)
            } else {
                plan.push_ready(Op::DeleteNode { node: name }, why)
            }
        } else if node.outdated_claim && !node.leaving {
            plan.push_ready(Op::DeleteNode { node: name }, super::roll::OUTDATED_CLAIM);
        } else if node.is_stuck() {
            plan.push_ready(Op::DeletePod { member: name }, super::roll::STUCK);
        } else if !node.pod && node.volume {
            plan.push_ready(Op::RestoreNode { node: name }, "it has a volume and no pod");
        }
    }
}

/// Deletes a node with its volume, on which it has been unable to run since `since_s`.
pub(super) fn delete_if_lost(
    observed: &ObservedPool,
    node: &PoolNodeFacts,
    since_s: i64,
    wanted: &DesiredPool,
    plan: &mut Plan,
) {
    let for_s = observed.now_s.saturating_sub(since_s);
    let limit_s = wanted.replace_after_s;
    let lost = gate(Gate::MachineAway, for_s >= limit_s, || {
        let name = &node.name;
        format!("{name} gets an empty volume after spec.replaceAfterSeconds ({limit_s} s)")
    });
    let why = "no Kubernetes node can run it on its volume";
    plan.push_gated(Op::DeleteNode { node: node.name.clone() }, why, lost);
}

/// Plans the next step for each leaving node, or cancels the drains of up to `missing` nodes.
pub(super) fn remove_leaving(
    observed: &ObservedPool,
    wanted: &DesiredPool,
    mut missing: usize,
    plan: &mut Plan,
) {
    let is_draining =
        |node: &&PoolNodeFacts| node.leaving && !node.terminating && !(node.ended && node.volume);
    for node in observed.nodes.iter().filter(is_draining) {
        let name = node.name.clone();
        let state = node.drain.map(|drain| drain.state);
        if missing > 0 && node.current && node.running && state != Some(DrainState::Drained) {
            missing -= 1;
            plan.push_ready(Op::KeepNode { node: name }, "more nodes are wanted again");
        } else if state == Some(DrainState::Serving) && node.running {
            plan.push_ready(Op::DrainNode { node: name }, "it was not asked to hand off yet");
        } else {
            plan.push_gated(
                Op::DeleteNode { node: name },
                "it is leaving",
                may_delete(observed, node, wanted),
            );
        }
    }
}

fn may_delete(observed: &ObservedPool, node: &PoolNodeFacts, wanted: &DesiredPool) -> GateResult {
    let name = &node.name;
    if node.earlier {
        return Ok(());
    }
    if !node.running {
        // The node's copies are unreachable, but it may restart soon.
        let for_s = node.unready_since_s.map(|since| observed.now_s.saturating_sub(since));
        return gate(Gate::HandOff, for_s.is_none_or(|for_s| for_s >= RESTART_WAIT_S), || {
            format!("{name} does not run, and may be back within {RESTART_WAIT_S} s")
        });
    }
    let Some(DrainReport { state, objects_left, stalled }) = node.drain else {
        return shut(Gate::HandOff, format!("{name} does not report the progress of its drain"));
    };
    if observed.is_cordoned && state == DrainState::Draining {
        let by = if stalled { Gate::Stalled } else { Gate::HandOff };
        return gate(by, stalled && wanted.force, || {
            format!(
                "only cordoned nodes could take the copies of {name}; uncordon or add a Kubernetes node"
            )
        });
    }
    if stalled && state == DrainState::Draining {
        return gate(Gate::Stalled, wanted.force, || {
            let cause = match objects_left {
                0 => "finish its drain; make room for its pins, repair the super-nodes".to_owned(),
                _ => format!("hand off {objects_left} objects; make room"),
            };
            format!("{name} cannot {cause}, or set the cluster's spec.drain.onStall to Force")
        });
    }
    gate(Gate::HandOff, state == DrainState::Drained, || match objects_left {
        0 => format!("{name} has not finished its drain"),
        _ => format!("{name} has {objects_left} objects with no other copy"),
    })
}

/// Creates nodes or drains some, to reach the desired size or to replace outdated nodes.
fn resize(observed: &ObservedPool, wanted: &DesiredPool, plan: &mut Plan) {
    let staying = observed.staying().count();
    let outdated = observed.staying().filter(|node| !node.is_kept()).count();
    let kept = plan.steps.iter().filter(|step| matches!(step.op, Op::KeepNode { .. })).count();
    let number = format!("{staying} nodes, {} are wanted", wanted.size);
    // A replacement needs further nodes only while there are too few with the current settings.
    let surge = if staying >= wanted.size && staying - outdated < wanted.size {
        outdated.min(wanted.max_surge)
    } else {
        0
    };
    let missing = (wanted.size + surge).saturating_sub(staying + kept);
    if missing > 0 {
        (0..missing.min(BATCH_MAX)).for_each(|_| plan.push_ready(Op::CreateNode, number.clone()));
        return;
    }
    let replaced: Vec<String> = plan.ready().map(|step| step.op.target().to_owned()).collect();
    push_batch(observed, plan, |observed| drain_next(observed, wanted, &replaced));
}

/// Drains the next surplus or outdated node. `replaced` are the nodes whose pods are being replaced
/// now; they can leave afterwards.
fn drain_next(observed: &ObservedPool, wanted: &DesiredPool, replaced: &[String]) -> Option<Step> {
    let node = next_to_leave(observed, wanted)?;
    let staying = observed.staying().count();
    let surplus = staying > wanted.size;
    if replaced.contains(&node.name) || node.will_restart() || (!surplus && node.current) {
        return None;
    }
    let why = if node.current {
        format!("{staying} nodes, {} are wanted", wanted.size)
    } else {
        "its settings are outdated".to_owned()
    };
    // A node that does not run has nothing to hand over.
    let draining = observed.nodes.iter().filter(|node| node.leaving).count();
    let limit = (wanted.max_surge + wanted.max_unavailable).max(1);
    let few = gate(Gate::OneAtATime, !node.running || draining < limit, || {
        format!("{draining} nodes are already handing off")
    });
    let few =
        few.and(admitted(if !surplus && node.running { observed.refusal.as_ref() } else { None }));
    let gates = few.and_then(|()| enough_without(observed, wanted, node, wanted.max_unavailable));
    Some(Step { op: Op::DrainNode { node: node.name.clone() }, why, blocked: gates.err() })
}

/// Restarts the next node that has a volume and outdated settings. There may be no disk for an
/// extra node, so the pool runs with fewer nodes during the restart, regardless of `max_surge`.
fn restart_next(observed: &ObservedPool, wanted: &DesiredPool) -> Option<Step> {
    let outdated =
        |node: &&PoolNodeFacts| node.keeps_volume() && !node.current && !node.will_restart();
    let order = |node: &&PoolNodeFacts| (node.ready_since_s.is_some(), node.name.clone());
    let node = observed.staying().filter(outdated).min_by_key(order)?;
    let gates = admitted(observed.refusal.as_ref())
        .and_then(|()| enough_without(observed, wanted, node, wanted.max_unavailable.max(1)));
    let why = "its pod is outdated; it keeps its volume".to_owned();
    Some(Step { op: Op::DeletePod { member: node.name.clone() }, why, blocked: gates.err() })
}

/// Whether enough other nodes serve: all wanted ones except `unavailable`.
pub(super) fn enough_without(
    observed: &ObservedPool,
    wanted: &DesiredPool,
    node: &PoolNodeFacts,
    unavailable: usize,
) -> GateResult {
    let available = observed.nodes.iter().filter(|other| observed.is_available(wanted, other));
    let left = available.filter(|other| other.name != node.name).count();
    let least = wanted.size.saturating_sub(unavailable);
    // A node that is not ready serves no clients, so stopping it does not reduce availability.
    gate(Gate::Available, node.ready_since_s.is_none() || left >= least, || {
        format!("{left} other nodes are available, {least} are required")
    })
}

/// The next node to leave: preferably one that is not ready; then one with outdated settings; then
/// one in the zone, and on the Kubernetes node, with the most nodes; then the last by name.
/// If the number of nodes is right, only nodes with outdated settings leave.
fn next_to_leave<'a>(
    observed: &'a ObservedPool,
    wanted: &DesiredPool,
) -> Option<&'a PoolNodeFacts> {
    let surplus = observed.staying().count() > wanted.size;
    let candidates = observed.staying().filter(|node| surplus || !node.is_kept());
    let mut per_zone = BTreeMap::new();
    let mut per_machine = BTreeMap::new();
    for node in observed.staying() {
        *per_zone.entry(&node.zone).or_insert(0_usize) += 1;
        *per_machine.entry(&node.scheduled_on).or_insert(0_usize) += 1;
    }
    candidates.min_by_key(|node| {
        let ready = node.ready_since_s.is_some();
        // A new node that is still starting is about to replace another one.
        let new = node.is_kept() && !ready && observed.staying().any(|other| !other.is_kept());
        let neighbours =
            (per_zone.get(&node.zone).copied(), per_machine.get(&node.scheduled_on).copied());
        (new, ready, node.current, Reverse(neighbours), Reverse(node.name.clone()))
    })
}

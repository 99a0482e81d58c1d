//! Adds super-nodes: a new one joins as a learner, catches up, and becomes a voter. It replaces a
//! lost voter in one joint change, so that the dead voter never counts towards a larger quorum.

use std::cmp::Reverse;

use super::facts::{
    DesiredTier, JOIN_WAIT_S, ObservedTier, SuperNodeFacts, TierMemberState, TierReport,
};
use super::{Gate, GateResult, Op, Plan, gate, leaving, roll, shut};

/// Plans the next step for a super-node that is not a voter yet.
pub(super) fn add_joining(
    observed: &ObservedTier,
    _: &DesiredTier,
    tier: &TierReport,
    plan: &mut Plan,
) -> bool {
    let joins = |member: &&SuperNodeFacts| {
        let voter = member.in_tier(tier).is_some_and(|it| it.voter);
        // A super-node without its volume is lost.
        let can_join = !member.is_removed(tier) && member.volume_missing_since_s.is_none();
        !member.is_departing() && can_join && !voter
    };
    let Some(member) = observed.members.iter().find(joins) else { return false };
    let name = member.name.clone();
    let expect = tier.mark.clone();
    if member.is_stuck() {
        plan.push_ready(Op::DeletePod { member: name }, roll::STUCK);
    } else if let Some(learner) = member.in_tier(tier) {
        promote(observed, tier, learner, plan);
    } else {
        let pod = member.pod.as_ref().filter(|pod| pod.running && !pod.terminating);
        let for_s = pod.map(|pod| observed.now_s.saturating_sub(pod.created_s));
        let runs = gate(Gate::PodsReady, for_s.is_some_and(|for_s| for_s >= JOIN_WAIT_S), || {
            format!("its pod has to start first; it joins by itself within {JOIN_WAIT_S} s")
        });
        let op = Op::Add { member: name, address: member.address.clone(), expect };
        plan.push_gated(op, "it is not in the tier yet", runs);
    }
    true
}

/// Makes a learner a voter.
fn promote(observed: &ObservedTier, tier: &TierReport, learner: &TierMemberState, plan: &mut Plan) {
    let name = &learner.name;
    let id = learner.id.clone();
    let expect = tier.mark.clone();
    let caught_up = gate(Gate::CaughtUp, learner.is_healthy(), || match learner.lag {
        _ if !learner.up => format!("{name} is down"),
        Some(lag) => format!("{name} is {lag} positions behind"),
        None => format!("the lag of {name} is not known yet"),
    });
    let ready = caught_up.and_then(|()| quorum(tier));
    let mut leaving =
        observed.members.iter().filter(|m| m.is_departing()).filter_map(|m| m.in_tier(tier));
    if let Some(lost) = leaving.find(|it| it.voter && !it.up) {
        let why = format!("{name} replaces the lost voter {}", lost.name);
        let op = Op::Replace { member: lost.name.clone(), old: lost.id.clone(), new: id, expect };
        return plan.push_gated(op, why, ready);
    }
    // Check the quorum as it will be with the new voter, which is up.
    let all = tier.voters().count() + 1;
    let up = tier.voters_up() + 1;
    let next = gate(Gate::Quorum, up > all / 2, || format!("{up} of {all} voters would be up"));
    let op = Op::Promote { member: name.clone(), id, expect };
    plan.push_gated(op, "it has no vote yet", ready.and(next));
}

/// Passes if the tier has a quorum.
pub(super) fn quorum(tier: &TierReport) -> GateResult {
    gate(Gate::Quorum, tier.has_quorum(), || {
        format!("{} of {} voters are up", tier.voters_up(), tier.voters().count())
    })
}

/// Creates a super-node if there are too few.
pub(super) fn add_missing(
    observed: &ObservedTier,
    wanted: &DesiredTier,
    tier: &TierReport,
    plan: &mut Plan,
) -> bool {
    let staying = observed.members.iter().filter(|member| !member.is_departing()).count();
    if staying >= wanted.size {
        return false;
    }
    let why = format!("{staying} super-nodes, {} are wanted", wanted.size);
    create(observed, tier, why, plan);
    true
}

/// Creates a super-node.
pub(super) fn create(observed: &ObservedTier, tier: &TierReport, why: String, plan: &mut Plan) {
    let gates = known_voters(observed, tier).and_then(|()| quorum(tier));
    plan.push_gated(Op::CreateMember { founder: false }, why, gates);
}

/// Makes a super-node leave if there are too many.
pub(super) fn remove_surplus(
    observed: &ObservedTier,
    wanted: &DesiredTier,
    tier: &TierReport,
    plan: &mut Plan,
) -> bool {
    let staying: Vec<_> = observed.members.iter().filter(|member| !member.is_departing()).collect();
    if staying.len() <= wanted.size {
        return false;
    }
    let Some(member) = least_useful(&staying, tier) else { return false };
    let why = format!("{} super-nodes, {} are wanted", staying.len(), wanted.size);
    let voter = member.in_tier(tier).filter(|it| it.voter);
    let removable = voter.map_or(Ok(()), |it| leaving::dispensable(tier, it));
    let op = Op::MarkLeaving { member: member.name.clone() };
    plan.push_gated(op, why, known_voters(observed, tier).and(removable));
    true
}

/// The super-node to remove: preferably one that cannot vote or is down; then one with outdated
/// settings; then one that shares its Kubernetes node, which could not be drained while it has two
/// of three voters; then the last by name. The leader comes last.
fn least_useful<'a>(
    staying: &[&'a SuperNodeFacts],
    tier: &TierReport,
) -> Option<&'a SuperNodeFacts> {
    let machine = |member: &SuperNodeFacts| member.pod.as_ref().and_then(|pod| pod.machine.clone());
    let neighbours = |member: &SuperNodeFacts| {
        let own = machine(member);
        staying.iter().filter(|other| own.is_some() && machine(other) == own).count()
    };
    let usefulness = |member: &&&SuperNodeFacts| {
        let it = member.in_tier(tier).cloned().unwrap_or_default();
        let current = member.pod.as_ref().is_some_and(|pod| pod.current);
        let last = (Reverse(neighbours(member)), Reverse(member.name.clone()));
        (it.leader, it.voter && it.up, it.voter, current, last)
    };
    staying.iter().min_by_key(usefulness).copied()
}

/// Whether every voter has a CacheMember.
fn known_voters(observed: &ObservedTier, tier: &TierReport) -> GateResult {
    let known =
        |id: &str| observed.members.iter().any(|m| m.in_tier(tier).is_some_and(|it| it.id == id));
    match tier.voters().find(|voter| !known(&voter.id)) {
        Some(TierMemberState { name, id, .. }) => {
            let remedy = "has no CacheMember; remove it with `shoal members remove`";
            shut(Gate::UnknownVoter, format!("voter {name:?} ({id}) {remedy}"))
        }
        None => Ok(()),
    }
}

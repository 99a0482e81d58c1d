//! Removes super-nodes: leadership moves to another voter, the tier removes the member, and then
//! its pod and volume are deleted. Lost super-nodes are removed too, after they have been replaced.

use super::facts::{
    DesiredTier, LOST_AFTER_S, ObservedTier, Pod, StopConsent, SuperNodeFacts, TierMemberState,
    TierReport,
};
use super::{Gate, GateResult, Op, Plan, gate, joining, shut};

/// Why a super-node without its volume cannot continue.
pub(super) const VOLUME_LOST: &str = "its volume is gone, and its identity with it";

/// Plans the next step for a super-node that is leaving.
pub(super) fn remove_leaving(
    observed: &ObservedTier,
    wanted: &DesiredTier,
    tier: &TierReport,
    plan: &mut Plan,
) -> bool {
    // Do not wait for the terminating pod of a member that has left the tier: a lost Kubernetes
    // node never confirms that the pod has stopped.
    let stopping = |member: &&SuperNodeFacts| {
        member.in_tier(tier).is_none() && member.pod.as_ref().is_some_and(|pod| pod.terminating)
    };
    let leaving = observed.members.iter().filter(|member| member.is_departing());
    let (stopping, leaving): (Vec<_>, Vec<_>) = leaving.partition(stopping);
    stopping.into_iter().for_each(|member| delete(member, plan));
    // Remove non-voters first, then voters that are down: each removal makes the rest safer.
    let order = |member: &&SuperNodeFacts| member.in_tier(tier).map(|it| (it.voter, it.up));
    let Some(member) = leaving.into_iter().min_by_key(order) else { return false };
    let Some(it) = member.in_tier(tier) else {
        delete(member, plan);
        return true;
    };
    let name = member.name.clone();
    if !member.leaving {
        plan.push_ready(Op::MarkLeaving { member: name }, "its object is being deleted");
        return true;
    }
    let remove = Op::Remove { member: name, id: it.id.clone(), expect: tier.mark.clone() };
    if !it.voter {
        plan.push_gated(remove, "it is leaving", joining::quorum(tier));
        return true;
    }
    let staying: Vec<_> = observed.members.iter().filter(|member| !member.is_departing()).collect();
    let voting = staying.iter().filter_map(|m| m.in_tier(tier)).filter(|it| it.voter).count();
    if voting < wanted.size && voting < staying.len() {
        // Its successor is still joining.
        return false;
    }
    if staying.len() < wanted.size {
        let why = format!("{} is leaving and must be replaced first", it.name);
        joining::create(observed, tier, why, plan);
        return true;
    }
    if it.leader {
        transfer_leadership(observed, tier, it, "the leader is leaving", plan);
        return true;
    }
    let dispensable = dispensable(tier, it);
    // This voter is needed for the quorum while another voter is lost, so the lost voter must be
    // removed first.
    if dispensable.is_err() && give_up_lost(observed, wanted, tier, plan) {
        return true;
    }
    // Ignore the member's quorum gate: it applies to a stop, whereas a removal also shrinks the
    // majority.
    let agrees =
        || if it.up { member.word.allows(&member.name, &[StopConsent::QUORUM]) } else { Ok(()) };
    plan.push_gated(remove, "it is leaving", dispensable.and_then(|()| agrees()));
    true
}

/// Whether the other voters would have a quorum without this one.
pub(super) fn dispensable(tier: &TierReport, it: &TierMemberState) -> GateResult {
    gate(Gate::Quorum, tier.survives_removal_of(&it.id), || {
        format!("without {} the remaining voters would have no quorum", it.name)
    })
}

/// Passes unless the pod is still terminating.
pub(super) fn stopped(pod: &Pod) -> GateResult {
    gate(Gate::PodGone, !pod.terminating, || "its pod is still stopping".to_owned())
}

/// Deletes a super-node that the tier has removed: first its pod, so that it cannot join again.
fn delete(member: &SuperNodeFacts, plan: &mut Plan) {
    let name = member.name.clone();
    let why = "it is out of the tier";
    match &member.pod {
        Some(pod) if pod.terminating => {
            plan.push_gated(Op::DeleteMember { member: name }, why, stopped(pod));
        }
        Some(pod) if pod.ended => {}
        Some(_) => plan.push_ready(Op::DeletePod { member: name }, why),
        None => plan.push_ready(Op::DeleteMember { member: name }, why),
    }
}

/// Transfers leadership to the healthiest other voter.
pub(super) fn transfer_leadership(
    observed: &ObservedTier,
    tier: &TierReport,
    from: &TierMemberState,
    why: &str,
    plan: &mut Plan,
) {
    let is_current = |it: &TierMemberState| {
        let member =
            observed.members.iter().find(|m| m.in_tier(tier).is_some_and(|x| x.id == it.id));
        let current = |m: &SuperNodeFacts| m.pod.as_ref().is_some_and(|pod| pod.current);
        member.is_some_and(|m| !m.is_departing() && m.is_running() && current(m))
    };
    let others = tier.voters().filter(|it| it.id != from.id && it.is_healthy());
    let next = others.min_by_key(|it| (!is_current(it), it.lag.unwrap_or(u64::MAX), it.id.clone()));
    let successor =
        gate(Gate::NoSuccessor, next.is_some(), || "no other voter is up and caught up".to_owned());
    let TierMemberState { name: member, id, .. } = next.cloned().unwrap_or_default();
    plan.push_gated(Op::Transfer { member, id, expect: tier.mark.clone() }, why, successor);
}

/// Makes a lost super-node leave.
pub(super) fn give_up_lost(
    observed: &ObservedTier,
    wanted: &DesiredTier,
    tier: &TierReport,
    plan: &mut Plan,
) -> bool {
    let mut staying = observed.members.iter().filter(|member| !member.is_departing());
    let lost = staying.find_map(|member| Some((member, loss(observed, wanted, tier, member)?)));
    let Some((member, (why, sure))) = lost else { return false };
    let voter = member.in_tier(tier).filter(|it| it.voter);
    let gates = sure.and_then(|()| voter.map_or(Ok(()), |it| can_be_given_up(tier, it)));
    plan.push_gated(Op::MarkLeaving { member: member.name.clone() }, why, gates);
    true
}

/// Why a super-node seems lost, and whether that is certain.
fn loss(
    observed: &ObservedTier,
    wanted: &DesiredTier,
    tier: &TierReport,
    member: &SuperNodeFacts,
) -> Option<(&'static str, GateResult)> {
    if member.is_removed(tier) {
        return Some(("the tier removed it, and its id cannot rejoin", Ok(())));
    }
    if member.in_tier(tier).is_some_and(|it| it.up) {
        return None;
    }
    if let Some(since_s) = member.volume_missing_since_s {
        let for_s = observed.now_s.saturating_sub(since_s);
        let lasting = gate(Gate::SeenTwice, for_s >= LOST_AFTER_S, || {
            format!("seen for {for_s} s, acted on after {LOST_AFTER_S} s")
        });
        return Some((VOLUME_LOST, lasting));
    }
    let ready = |pod: &Pod| pod.ready_since_s.is_some() && !pod.terminating;
    let since_s = member.silent_since_s?;
    if member.pod.as_ref().is_some_and(ready) {
        return None;
    }
    (observed.now_s.saturating_sub(since_s) >= wanted.replace_after_s.max(LOST_AFTER_S))
        .then_some(("it has been unreachable for spec.superNodes.replaceAfterSeconds", Ok(())))
}

/// Passes if the tier has a quorum without this voter.
fn can_be_given_up(tier: &TierReport, it: &TierMemberState) -> GateResult {
    if tier.has_quorum() {
        return Ok(());
    }
    let up = tier.voters_up();
    let all = tier.voters().count();
    let detail = format!(
        "only {up} of {all} voters are up, so that {} cannot be given up; bring one back, or recover from \
         one survivor with `shoal recover`",
        it.name
    );
    shut(Gate::Recovery, detail)
}

//! Restarts super-nodes one at a time for a change: first those that are not serving anyway, and
//! the leader last, after a leadership transfer.

use super::facts::{
    DesiredTier, ObservedTier, StopConsent, SuperNodeFacts, TierMemberState, TierReport,
};
use super::{Gate, GateResult, Op, Plan, gate, leaving, shut};

/// Why a pod is restarted.
pub(super) const OUTDATED: &str = "its pod is outdated";
/// Why a pod that does not run is restarted: outdated settings may be the cause.
pub(super) const STUCK: &str = "its pod is outdated and not running";
/// Why a member that has never started is replaced together with its claim.
pub(super) const OUTDATED_CLAIM: &str = "its claim has no volume, and an outdated size or class";

/// The super-nodes whose pods have outdated settings.
pub(super) fn outdated(observed: &ObservedTier) -> impl Iterator<Item = &SuperNodeFacts> {
    observed
        .members
        .iter()
        .filter(|member| member.pod.as_ref().is_some_and(|pod| pod.is_outdated()))
}

/// Restarts the next super-node, once the previous one is back.
pub(super) fn restart_outdated(
    observed: &ObservedTier,
    wanted: &DesiredTier,
    tier: &TierReport,
    plan: &mut Plan,
) -> bool {
    let order = |member: &&SuperNodeFacts| {
        let it = member.in_tier(tier);
        let (leads, up) = it.map_or((false, false), |it| (it.leader, it.up));
        (leads, up && member.is_running(), member.name.clone())
    };
    let Some(member) = outdated(observed).min_by_key(order) else { return false };
    let op = Op::DeletePod { member: member.name.clone() };
    if wanted.on_delete {
        let remedy = format!("delete the pod {} to have it restarted", member.name);
        plan.push_gated(op, OUTDATED, shut(Gate::OnDelete, remedy));
        return true;
    }
    let Some(it) = member.in_tier(tier) else { return false };
    let mut gates = may_restart(observed, wanted, tier, member, it);
    if it.leader && tier.voters().count() > 1 {
        let pause = gate(Gate::BeforeLeader, !wanted.pause_before_leader, || {
            "set spec.upgrade.pauseBeforeLeader to false to go on with the leader".to_owned()
        });
        gates = pause.and(gates);
        if gates.is_ok() {
            leaving::transfer_leadership(observed, tier, it, "the leader is restarted next", plan);
            return true;
        }
    }
    plan.push_gated(op, OUTDATED, gates);
    true
}

fn may_restart(
    observed: &ObservedTier,
    wanted: &DesiredTier,
    tier: &TierReport,
    member: &SuperNodeFacts,
    it: &TierMemberState,
) -> GateResult {
    if member.is_running() {
        super::admitted(observed.refusal.as_ref())?;
    }
    // A member that is down can be restarted at any time. So can the only voter: nodes can work
    // without the tier for a while.
    if (!it.up && !member.is_running()) || (it.voter && tier.voters().count() == 1) {
        return Ok(());
    }
    if let Some(weak) = tier.voters().find(|other| other.id != it.id && !other.is_healthy()) {
        let lag = weak.lag.unwrap_or_default();
        let detail = format!("{} is down or behind ({lag} positions)", weak.name);
        return shut(Gate::OthersUp, detail);
    }
    gate(Gate::Quorum, tier.survives_stop_of(&it.id), || {
        format!("while {} restarts, the remaining voters would have no quorum", it.name)
    })?;
    let min_ready_s = wanted.min_ready_s;
    let for_s = observed.leader_since_s.map(|since| observed.now_s.saturating_sub(since));
    gate(Gate::LeaderStable, for_s.is_some_and(|for_s| for_s >= min_ready_s), || {
        format!("the leader has been stable for {} s of {min_ready_s} s", for_s.unwrap_or_default())
    })?;
    let mut others =
        observed.members.iter().filter(|m| m.name != member.name && !m.is_removed(tier));
    let unready = others.find(|m| {
        let since = m.pod.as_ref().filter(|pod| !pod.terminating).and_then(|pod| pod.ready_since_s);
        since.is_none_or(|since| observed.now_s.saturating_sub(since) < min_ready_s)
    });
    if let Some(unready) = unready {
        let detail = format!("{} has not been ready for {min_ready_s} s", unready.name);
        return shut(Gate::PodsReady, detail);
    }
    if !it.up {
        // The tier cannot reach this member and works without it, so its consent is irrelevant.
        return Ok(());
    }
    // The leader hands its role over first.
    member.word.allows(&member.name, if it.leader { &[StopConsent::LEAD] } else { &[] })
}

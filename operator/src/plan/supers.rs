//! Plans for the super-nodes, and sets the priority of the planning stages. Missing pods are always
//! created; the tier's membership changes one step at a time.

use super::facts::{DesiredTier, ObservedTier, SuperNodeFacts, TierReport};
use super::loss::loss;
use super::{Blocked, Gate, Op, Plan, joining, leaving, roll, shut};

/// Plans for a cluster's super-nodes.
pub fn plan(observed: &ObservedTier, wanted: &DesiredTier) -> Plan {
    let mut plan = Plan::default();
    // A super-node with an id has been in the tier, whatever its claim looks like.
    let never_starts =
        |it: &&SuperNodeFacts| it.outdated_claim && it.id.is_none() && !it.is_departing();
    if let Some(member) = observed.members.iter().find(never_starts) {
        plan.push_ready(Op::MarkLeaving { member: member.name.clone() }, roll::OUTDATED_CLAIM);
    } else if !plan_founding(observed, &mut plan) {
        ensure_pods(observed, &mut plan);
        match usable_tier(observed, wanted) {
            Ok(tier) => change_tier(observed, wanted, tier, &mut plan),
            Err(blocked) => {
                // A pod that does not run anyway can be restarted without harm.
                let stuck = observed.members.iter().find(|member| member.is_stuck());
                let restarts = !wanted.on_delete && observed.tier.is_none();
                if let Some(member) = stuck
                    && restarts
                {
                    plan.push_ready(Op::DeletePod { member: member.name.clone() }, roll::STUCK);
                }
                wait_for_tier(observed, wanted, blocked, &mut plan);
            }
        }
    }
    hold(plan, wanted)
}

/// Makes the steps wait while the spec forbids them.
pub(super) fn hold(plan: Plan, wanted: &DesiredTier) -> Plan {
    if wanted.paused {
        return plan.block_all(Gate::Paused, "set spec.paused to false to go on");
    }
    if wanted.plan_only {
        return plan.block_all(Gate::PlanMode, "set spec.mode to Apply to carry it out");
    }
    plan
}

/// Plans the founding of the tier; returns false if the tier is founded or being founded.
fn plan_founding(observed: &ObservedTier, plan: &mut Plan) -> bool {
    if observed.founded {
        return false;
    }
    let lost = |member: &&SuperNodeFacts| {
        !member.is_departing() && member.volume_missing_since_s.is_some()
    };
    if let Some(member) = observed.members.iter().find(lost) {
        let why = "its volume is gone, and nothing was founded on it";
        plan.push_ready(Op::MarkLeaving { member: member.name.clone() }, why);
        return true;
    }
    if !observed.members.iter().all(SuperNodeFacts::is_departing) {
        return false;
    }
    // Stop a previous founder that is leaving, so that it cannot found a tier.
    let before = observed.members.iter().find_map(|member| Some((member, member.pod.as_ref()?)));
    match before {
        None => plan.push_ready(Op::CreateMember { founder: true }, "the tier is not founded yet"),
        Some((member, pod)) => {
            let op = Op::DeletePod { member: member.name.clone() };
            plan.push_gated(op, "it was the founder, but is leaving", leaving::stopped(pod));
        }
    }
    true
}

/// Replaces pods that are missing or have ended.
fn ensure_pods(observed: &ObservedTier, plan: &mut Plan) {
    for member in &observed.members {
        let name = member.name.clone();
        let needless = match &observed.tier {
            // A voter that leaves runs until the tier has removed it, because others may need it.
            Some(tier) if member.is_departing() => !member.in_tier(tier).is_some_and(|it| it.voter),
            Some(tier) => member.is_removed(tier),
            // Without a note of its id, the tier may or may not need the member.
            None => member.is_departing() && member.id.is_none() && !observed.founded,
        };
        match &member.pod {
            None if needless || member.volume_missing_since_s.is_some() => {}
            None => plan.push_ready(Op::CreatePod { member: name }, "it has no pod"),
            Some(pod) if pod.ended && !pod.terminating => {
                plan.push_ready(
                    Op::DeletePod { member: name },
                    "its pod ended and will not run again",
                );
            }
            Some(_) => {}
        }
    }
}

/// The tier, if it answers and can be changed.
fn usable_tier<'a>(
    observed: &'a ObservedTier,
    wanted: &DesiredTier,
) -> Result<&'a TierReport, Blocked> {
    let blocked = |by, detail: String| Err(Blocked { by, detail });
    let Some(tier) = &observed.tier else {
        return blocked(Gate::TierUnknown, "no super-node reports the tier's members".to_owned());
    };
    if tier.cluster_id != wanted.cluster_id {
        let theirs = &tier.cluster_id;
        let ours = &wanted.cluster_id;
        let detail = format!("the tier is cluster {theirs:?}, this one is {ours:?}");
        return blocked(Gate::ClusterId, detail);
    }
    if tier.joint {
        let detail = format!("the membership {} is in a joint change", tier.mark);
        return blocked(Gate::JointChange, detail);
    }
    Ok(tier)
}

/// Adds the step that would come next with a usable tier, so that the status shows why the plan is
/// blocked.
fn wait_for_tier(observed: &ObservedTier, wanted: &DesiredTier, blocked: Blocked, plan: &mut Plan) {
    let staying = observed.members.iter().filter(|member| !member.is_departing()).count();
    let number = format!("{staying} super-nodes, {} are wanted", wanted.size);
    let (op, why) = if let Some(loss) = loss(observed, wanted) {
        let (op, why) = match loss.lost.clone() {
            None => (Op::CreateMember { founder: false }, "there is no super-node"),
            Some(member) if loss.permanent => (Op::MarkLeaving { member }, leaving::VOLUME_LOST),
            Some(member) => (Op::MarkLeaving { member }, "it does not run"),
        };
        return plan.push_gated(op, why, shut(loss.gate(), loss.message()));
    } else if let Some(member) = observed.members.iter().find(|member| member.is_departing()) {
        (Op::DeleteMember { member: member.name.clone() }, "it is leaving".to_owned())
    } else if staying < wanted.size {
        (Op::CreateMember { founder: false }, number)
    } else if staying > wanted.size {
        let last = observed.members.iter().map(|member| &member.name).max();
        (Op::MarkLeaving { member: last.cloned().unwrap_or_default() }, number)
    } else if let Some(member) = roll::outdated(observed).next() {
        (Op::DeletePod { member: member.name.clone() }, roll::OUTDATED.to_owned())
    } else {
        return;
    };
    plan.push_gated(op, why, Err(blocked));
}

/// One planning stage; returns false if it has nothing to do.
type PlanStage = fn(&ObservedTier, &DesiredTier, &TierReport, &mut Plan) -> bool;

fn change_tier(observed: &ObservedTier, wanted: &DesiredTier, tier: &TierReport, plan: &mut Plan) {
    // Leaving members come first, so that the tier is complete again sooner. Restarts for a change
    // wait for everything else.
    let concerns: [PlanStage; 6] = [
        leaving::remove_leaving,
        joining::remove_surplus,
        leaving::give_up_lost,
        joining::add_joining,
        joining::add_missing,
        roll::restart_outdated,
    ];
    for concern in concerns {
        if concern(observed, wanted, tier, plan) {
            return;
        }
    }
}

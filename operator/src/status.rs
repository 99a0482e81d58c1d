//! PURE. The parts of status that all kinds share: conditions, which keep their time while their
//! status does not change, and plans.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;

use crate::context::ConditionReason;
use crate::crd::cluster::PlannedStep;
use crate::plan::{Plan, Step};
use crate::resources::volumes;

/// Longest message of a condition, in characters.
const MESSAGE_CHARS_MAX: usize = 1_024;
/// The maximum number of steps in a status.
const STEPS_SHOWN_MAX: usize = 16;

/// Reasons that need human intervention. Others may resolve themselves, such as an object that is
/// not applied yet.
const STALLED_REASONS: [&str; 8] =
    ["Crashing", "HostTaken", "Image", "NotReady", "Private", "Purged", "Refused", "Stalled"];

/// The content of a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConditionUpdate {
    /// Its type.
    pub kind: &'static str,
    /// Its status; `None` while it is unknown.
    pub status: Option<bool>,
    /// The machine-readable reason.
    pub reason: &'static str,
    /// The human-readable message.
    pub message: String,
}

/// Creates the content of a condition.
pub fn condition_update(
    kind: &'static str,
    status: impl Into<Option<bool>>,
    reason: &'static str,
    message: impl Into<String>,
) -> ConditionUpdate {
    ConditionUpdate { kind, status: status.into(), reason, message: message.into() }
}

/// The condition Degraded.
pub fn degraded(why: Option<ConditionReason>) -> ConditionUpdate {
    match why {
        Some((reason, message)) => condition_update("Degraded", true, reason, message),
        None => {
            condition_update("Degraded", false, "Sound", "no pod, volume or setting has a problem")
        }
    }
}

/// The condition VolumesDiffer. A volume that is too small is reported first.
pub fn compare_volumes<'a>(
    claims: impl Iterator<Item = &'a PersistentVolumeClaim>,
    size: &Quantity,
    class: Option<&str>,
) -> ConditionUpdate {
    let differences = claims.filter_map(|it| volumes::find_difference(it, size, class));
    match differences.min_by_key(|(reason, _)| *reason != "Smaller") {
        Some((reason, message)) => condition_update("VolumesDiffer", true, reason, message),
        None => {
            condition_update("VolumesDiffer", false, "AsWanted", "no volume differs from the spec")
        }
    }
}

/// Converts a count to the `i32` of a status field, saturating.
pub fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

/// Builds the conditions that replace `before`, plus Reconciling and Stalled for tools such as
/// Flux.
pub fn conditions(
    before: &[Condition],
    now_s: i64,
    generation: Option<i64>,
    mut all: Vec<ConditionUpdate>,
) -> Vec<Condition> {
    all.extend(kstatus_conditions(&all));
    let condition = |update: ConditionUpdate| {
        let status = match update.status {
            Some(true) => "True",
            Some(false) => "False",
            None => "Unknown",
        };
        let old = before.iter().find(|old| old.type_ == update.kind && old.status == status);
        let now = || Time(Timestamp::from_second(now_s).unwrap_or_default());
        Condition {
            type_: update.kind.to_owned(),
            status: status.to_owned(),
            reason: update.reason.to_owned(),
            message: update.message.chars().take(MESSAGE_CHARS_MAX).collect(),
            observed_generation: generation,
            last_transition_time: old.map_or_else(now, |old| old.last_transition_time.clone()),
        }
    };
    all.into_iter().map(condition).collect()
}

/// Derives Reconciling (the desired state is not reached yet) and Stalled (a human must act) for
/// tools that do not know our kinds. A degraded object that is in its desired state is neither, and
/// a refused purge or prefetch is retried, so it is not stalled.
fn kstatus_conditions(all: &[ConditionUpdate]) -> Vec<ConditionUpdate> {
    let find = |kind: &str| all.iter().find(|update| update.kind == kind);
    let Some(ready) = find("Ready").or_else(|| find("Complete")) else { return Vec::new() };
    let open = ready.status != Some(true);
    let why = find("Degraded").filter(|degraded| degraded.status == Some(true)).unwrap_or(ready);
    // Unknown means that a majority has been away for too long, which also needs a person.
    let recovery = find("RecoveryRequired").filter(|it| it.status != Some(false));
    let why = recovery.unwrap_or(why);
    let needs_help =
        recovery.is_some() || [ready, why].iter().any(|it| STALLED_REASONS.contains(&it.reason));
    let stalled = open && ready.kind == "Ready" && needs_help;
    let condition = |kind, holds| condition_update(kind, holds, why.reason, why.message.clone());
    vec![condition("Reconciling", open && !stalled), condition("Stalled", stalled)]
}

/// A plan, as status shows it.
pub fn planned(plan: &Plan) -> Vec<PlannedStep> {
    let shown = |step: &Step| {
        let blocked = step.blocked.as_ref();
        PlannedStep {
            op: step.op.name().to_owned(),
            target: step.op.target().to_owned(),
            why: step.why.clone(),
            blocked_by: blocked.map(|blocked| blocked.by.to_string()).unwrap_or_default(),
            detail: blocked.map(|blocked| mask_numbers(&blocked.detail)).unwrap_or_default(),
        }
    };
    plan.steps.iter().take(STEPS_SHOWN_MAX).map(shown).collect()
}

/// Replaces numbers that change all the time, because every change of the status is a write.
/// A number before a plural noun becomes "some".
fn mask_numbers(detail: &str) -> String {
    let is_number = |word: &str| word.len() > 1 && word.bytes().all(|c| c.is_ascii_digit());
    let is_plural = |word: &str| word.len() > 3 && word.trim_end_matches([',', ';']).ends_with('s');
    let following = detail.split(' ').skip(1).chain([""]);
    let masked = detail.split(' ').zip(following).map(|(word, next)| {
        match (is_number(word), is_plural(next)) {
            (true, true) => "some",
            (true, false) => "…",
            (false, _) => word,
        }
    });
    masked.collect::<Vec<_>>().join(" ")
}

/// The condition Progressing: the first step of the plan.
pub fn progress(plan: &Plan) -> ConditionUpdate {
    let Some(step) = plan.steps.first() else {
        return condition_update("Progressing", false, "AsWanted", "the desired state is reached");
    };
    let name = step.op.name();
    let target = step.op.target();
    let why = &step.why;
    let what = if target.is_empty() {
        format!("{name}: {why}")
    } else {
        format!("{name} {target}: {why}")
    };
    match &step.blocked {
        None => condition_update("Progressing", true, name, what),
        Some(blocked) => {
            let message =
                format!("{what}; waits for {}: {}", blocked.by, mask_numbers(&blocked.detail));
            condition_update("Progressing", true, "Waiting", message)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transition_time_changes_only_with_the_status() {
        let ready = |now_s, holds: bool| {
            let old =
                conditions(&[], 100, Some(1), vec![condition_update("Ready", true, "A", "a")]);
            let new =
                conditions(&old, now_s, Some(2), vec![condition_update("Ready", holds, "B", "b")]);
            (new[0].last_transition_time.0.as_second(), new[0].observed_generation)
        };
        assert_eq!(ready(200, true), (100, Some(2)));
        assert_eq!(ready(200, false), (200, Some(2)));
    }

    #[test]
    fn reconciling_and_stalled_follow_ready_and_degraded() {
        let derive = |all: Vec<ConditionUpdate>| {
            let all = conditions(&[], 100, Some(1), all);
            let is = |kind| all.iter().any(|it| it.type_ == kind && it.status == "True");
            (is("Reconciling"), is("Stalled"))
        };
        let ready = |holds: bool, reason| condition_update("Ready", holds, reason, "");
        let degraded = |holds: bool, reason| condition_update("Degraded", holds, reason, "");
        for (all, reconciling, stalled) in [
            (vec![ready(true, "AsWanted"), degraded(false, "Sound")], false, false),
            (vec![ready(true, "AsWanted"), degraded(true, "Refused")], false, false),
            (vec![ready(false, "NotYet"), degraded(false, "Sound")], true, false),
            (vec![ready(false, "NotYet"), degraded(true, "ClusterNotFounded")], true, false),
            (vec![ready(false, "NotYet"), degraded(true, "NotReady")], false, true),
            (vec![ready(false, "NotYet"), degraded(true, "Image")], false, true),
            (vec![ready(false, "NotYet"), degraded(true, "Unschedulable")], true, false),
            (vec![ready(false, "NotReady"), degraded(true, "Unschedulable")], false, true),
            (vec![ready(false, "Spreading")], true, false),
            (vec![ready(false, "Refused")], false, true),
            (vec![condition_update("Complete", true, "Purged", "")], false, false),
            (vec![condition_update("Complete", false, "Refused", "")], true, false),
        ] {
            assert_eq!(derive(all.clone()), (reconciling, stalled), "{all:?}");
        }
    }

    #[test]
    fn changing_numbers_are_masked() {
        assert_eq!(mask_numbers("seen for 15 s of 30 s, 2 of 3"), "seen for … s of … s, 2 of 3");
        assert_eq!(mask_numbers("a has 120 objects"), "a has some objects");
        assert_eq!(
            mask_numbers("12 nodes; 30 positions behind"),
            "some nodes; some positions behind"
        );
    }
}

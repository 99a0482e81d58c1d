//! The observed and the desired state of a cluster's super-nodes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Gate, GateResult, shut};

/// The maximum lag, in log entries, at which a learner may become a voter and a voter counts as
/// healthy.
pub const CAUGHT_UP_POSITIONS: u64 = 1_024;
/// How long a super-node must appear lost before the operator abandons its data.
pub const LOST_AFTER_S: i64 = 30;
/// A super-node that runs for this long without joining is added by the operator.
pub const JOIN_WAIT_S: i64 = 30;

/// The desired state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DesiredTier {
    /// The number of super-nodes.
    pub size: usize,
    /// The id of the cluster.
    pub cluster_id: String,
    /// `spec.paused`.
    pub paused: bool,
    /// `spec.mode` is `Plan`.
    pub plan_only: bool,
    /// Pods are restarted only when somebody deletes them.
    pub on_delete: bool,
    /// How long all members must have been ready before the next restart, in seconds.
    pub min_ready_s: i64,
    /// How long a super-node may be silent before it is replaced, in seconds.
    pub replace_after_s: i64,
    /// Wait before the leader is restarted.
    pub pause_before_leader: bool,
}

impl Default for DesiredTier {
    fn default() -> Self {
        Self {
            size: 3,
            cluster_id: "default.demo".to_owned(),
            paused: false,
            plan_only: false,
            on_delete: false,
            min_ready_s: 10,
            replace_after_s: 300,
            pause_before_leader: false,
        }
    }
}

/// The observed state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ObservedTier {
    /// Unix seconds.
    pub now_s: i64,
    /// The tier was founded at some time.
    pub founded: bool,
    /// The cluster's super-nodes.
    pub members: Vec<SuperNodeFacts>,
    /// What the tier reports; `None` if it does not answer.
    pub tier: Option<TierReport>,
    /// Since when the leader has been the same, in Unix seconds.
    pub leader_since_s: Option<i64>,
    /// Since when the tier has not answered, in Unix seconds.
    pub tier_away_since_s: Option<i64>,
    /// Why the API server would refuse a pod with the current settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
}

/// A super-node of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SuperNodeFacts {
    /// Its name.
    pub name: String,
    /// It is marked as leaving.
    pub leaving: bool,
    /// Its CacheMember is being deleted.
    pub deleting: bool,
    /// Its id, once it has joined.
    pub id: Option<String>,
    /// Its pod.
    pub pod: Option<Pod>,
    /// Since when its volume has been missing or replaced, in Unix seconds.
    pub volume_missing_since_s: Option<i64>,
    /// Its pod waits for a claim that never got a volume, and has an outdated size or class.
    pub outdated_claim: bool,
    /// Since when the tier has not heard from it, in Unix seconds.
    pub silent_since_s: Option<i64>,
    /// Its cluster address.
    pub address: String,
    /// Whether it agrees to be stopped.
    pub word: StopConsent,
}

/// A member's response to `GET /v1/may-stop`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StopConsent {
    /// It was not asked, or did not answer.
    #[default]
    Silent,
    /// Its version does not support the call.
    Unknown,
    /// Its objections, by gate name. Without objections it may be stopped.
    Said(BTreeMap<String, String>),
}

impl StopConsent {
    /// The gate of a leader.
    pub(super) const LEAD: &str = "lead";
    /// The gate of a member that the others need for their quorum.
    pub(super) const QUORUM: &str = "quorum";

    /// Whether the member agrees to be stopped, disregarding `ignored_gates`.
    pub(super) fn allows(&self, name: &str, ignored_gates: &[&str]) -> GateResult {
        let reasons = match self {
            Self::Unknown => return Ok(()),
            Self::Silent => {
                let detail = format!("{name} does not report whether it may be stopped now");
                return shut(Gate::MemberAgrees, detail);
            }
            Self::Said(reasons) => reasons,
        };
        match reasons.iter().find(|(gate, _)| !ignored_gates.contains(&gate.as_str())) {
            Some((gate, why)) => {
                shut(Gate::MemberAgrees, format!("{name} refuses to stop: {gate}: {why}"))
            }
            None => Ok(()),
        }
    }
}

/// A super-node's pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Pod {
    /// Its container runs.
    pub running: bool,
    /// Since when it is ready, in Unix seconds.
    pub ready_since_s: Option<i64>,
    /// When it was created, in Unix seconds.
    pub created_s: i64,
    /// It is being deleted.
    pub terminating: bool,
    /// It has ended and will not run again.
    pub ended: bool,
    /// It was created from the current settings.
    pub current: bool,
    /// Its Kubernetes node, once it is scheduled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
}

impl Pod {
    /// The pod was created from other settings, and is neither terminating nor finished.
    pub(super) fn is_outdated(&self) -> bool {
        !self.current && !self.terminating && !self.ended
    }
}

/// What the tier reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TierReport {
    /// The id of its cluster.
    pub cluster_id: String,
    /// The identifier of the current membership.
    pub mark: String,
    /// A change of the voters is not complete.
    pub joint: bool,
    /// The super-nodes.
    pub members: Vec<TierMemberState>,
    /// Ids that were removed permanently.
    pub removed: BTreeSet<String>,
}

/// A super-node, as the tier knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TierMemberState {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: String,
    /// It can vote.
    pub voter: bool,
    /// It is the leader.
    pub leader: bool,
    /// The leader has heard from it recently.
    pub up: bool,
    /// Log entries that it lacks, if known.
    pub lag: Option<u64>,
}

impl TierMemberState {
    /// It is up and has caught up.
    pub(super) fn is_healthy(&self) -> bool {
        self.up && (self.leader || self.lag.is_some_and(|lag| lag <= CAUGHT_UP_POSITIONS))
    }
}

impl TierReport {
    /// The super-nodes that can vote.
    pub fn voters(&self) -> impl Iterator<Item = &TierMemberState> {
        self.members.iter().filter(|member| member.voter)
    }

    /// How many voters are up.
    pub fn voters_up(&self) -> usize {
        self.voters().filter(|voter| voter.up).count()
    }

    /// The leader.
    pub fn leader(&self) -> Option<&TierMemberState> {
        self.members.iter().find(|member| member.leader)
    }

    /// The super-node with this name. Names are never reused. If two entries have the same name,
    /// one is the earlier identity of a super-node that has lost its disk.
    pub fn member(&self, name: &str) -> Option<&TierMemberState> {
        let named = self.members.iter().filter(|member| member.name == name);
        named.max_by_key(|member| (member.up, member.voter))
    }

    /// Whether the voters that are up are a majority.
    pub fn has_quorum(&self) -> bool {
        self.voters_up() > self.voters().count() / 2
    }

    /// Whether there would be a quorum while `id` does not run.
    pub(super) fn survives_stop_of(&self, id: &str) -> bool {
        let up = self.voters().filter(|voter| voter.up && voter.id != id).count();
        up > self.voters().count() / 2
    }

    /// Whether there is a quorum, and would be one without the voter `id`.
    pub(super) fn survives_removal_of(&self, id: &str) -> bool {
        let others = self.voters().filter(|voter| voter.id != id).count();
        let up = self.voters().filter(|voter| voter.up && voter.id != id).count();
        self.has_quorum() && up > others / 2
    }
}

impl SuperNodeFacts {
    /// It is leaving, or its CacheMember is being deleted.
    pub(super) fn is_departing(&self) -> bool {
        self.leaving || self.deleting
    }

    /// What the tier reports about it.
    pub(super) fn in_tier<'a>(&self, tier: &'a TierReport) -> Option<&'a TierMemberState> {
        tier.member(&self.name)
    }

    /// The tier has removed it permanently.
    pub(super) fn is_removed(&self, tier: &TierReport) -> bool {
        let removed = self.id.as_ref().is_some_and(|id| tier.removed.contains(id));
        removed && self.in_tier(tier).is_none()
    }

    /// Its container is running, according to the last report.
    pub(crate) fn is_running(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| pod.running && !pod.terminating)
    }

    /// Its pod does not run, perhaps because of outdated settings.
    pub(super) fn is_stuck(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| !pod.running && pod.is_outdated())
    }
}

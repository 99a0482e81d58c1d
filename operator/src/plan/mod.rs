//! PURE. Decides what to do next: turns the observed and the desired state into steps with gates.
//! The same facts give the same plan, so the operator may exit between any two steps and its
//! successor continues.
//!
//! Invariants of every plan: it contains at most one change of the tier's membership, with the
//! identifier of the membership that was observed. Nothing is stopped that the tier needs for its
//! quorum, unless it is the only super-node. No data is deleted before the tier has confirmed that
//! its member is removed. A node that may have last copies is deleted only after it has handed them
//! over, unless no node remains. A super-node that is up is restarted for a change, or removed,
//! only if it agrees. A cluster or pool in the desired state gives no steps.
//!
//! | file | purpose |
//! |---|---|
//! | `authority` | the plan for rotating the CA |
//! | `facts` | the observed and the desired state of a cluster's super-nodes |
//! | `supers` | the plan for super-nodes: which concern comes first |
//! | `joining` | adds super-nodes: learner, caught up, voter |
//! | `leaving` | removes super-nodes, and replaces lost ones |
//! | `loss` | detects the loss of most super-nodes, and suggests a remedy |
//! | `roll` | restarts pods one at a time for a change |
//! | `pool` | the plan for a pool's nodes |
//! | `machines` | the plan for a pool with one node per Kubernetes node |
//! | `images` | the plan for the images that a cluster pins |
//! | `rollout` | when a site is purged after a rollout of its Deployment |
//!
//! Must not know Kubernetes' types or HTTP.

pub mod authority;
pub mod facts;
pub mod images;
mod joining;
mod leaving;
pub mod loss;
pub mod machines;
pub mod pool;
mod roll;
pub mod rollout;
pub mod supers;

use serde::Serialize;
use strum::{Display, IntoStaticStr, VariantNames};

/// An operation of a plan. Its name appears in the status and in events.
#[derive(Clone, Debug, PartialEq, Eq, IntoStaticStr, Serialize, VariantNames)]
#[serde(tag = "op", rename_all_fields = "camelCase")]
pub enum Op {
    /// Create a super-node's object, volume and pod, under a random name.
    CreateMember {
        /// It founds the tier.
        founder: bool,
    },
    /// Create a super-node's pod on its existing volume.
    CreatePod {
        /// The super-node.
        member: String,
    },
    /// Record that a super-node leaves, so that the decision is final.
    MarkLeaving {
        /// The super-node.
        member: String,
    },
    /// Ask the tier to add a super-node that did not join by itself.
    Add {
        /// The super-node.
        member: String,
        /// Its cluster address.
        address: String,
        /// The membership to which the change applies.
        expect: String,
    },
    /// Make a learner a voter.
    Promote {
        /// The super-node.
        member: String,
        /// Its id.
        id: String,
        /// The membership to which the change applies.
        expect: String,
    },
    /// Replace a lost voter by a learner in one joint change.
    Replace {
        /// The lost voter.
        member: String,
        /// Its id.
        old: String,
        /// The learner's id.
        new: String,
        /// The membership to which the change applies.
        expect: String,
    },
    /// Remove a super-node from the tier permanently.
    Remove {
        /// The super-node.
        member: String,
        /// Its id.
        id: String,
        /// The membership to which the change applies.
        expect: String,
    },
    /// Make another voter the leader.
    Transfer {
        /// The next leader.
        member: String,
        /// Its id.
        id: String,
        /// The membership to which the change applies.
        expect: String,
    },
    /// Delete a pod: a super-node's, to restart it or after it has left, or the pod of a node that
    /// keeps its volume.
    DeletePod {
        /// The member.
        member: String,
    },
    /// Delete a super-node's object, and its volume unless it is retained.
    DeleteMember {
        /// The super-node.
        member: String,
    },
    /// Create a node of a pool, under a random name.
    CreateNode,
    /// Create the node of a Kubernetes node, under a random name.
    CreateNodeOn {
        /// The Kubernetes node.
        machine: String,
    },

    /// Create the pod of a node that has a volume.
    RestoreNode {
        /// The node.
        node: String,
    },
    /// Record that a node leaves, and ask it to hand over its last copies.
    DrainNode {
        /// The node.
        node: String,
    },
    /// Keep a node that was leaving.
    KeepNode {
        /// The node.
        node: String,
    },
    /// Delete a node's pod and volume.
    DeleteNode {
        /// The node.
        node: String,
    },
    /// Make members trust the next CA too.
    TrustNewCa,
    /// Issue certificates of the next CA.
    UseNewCa,
    /// Make members trust only the new CA.
    RemoveOldCa,
}

impl Op {
    /// Its name in status, events and metrics.
    pub fn name(&self) -> &'static str {
        self.into()
    }

    /// The name of its member or Kubernetes node; empty if it has none yet, or concerns all.
    pub fn target(&self) -> &str {
        match self {
            Self::CreateMember { .. }
            | Self::CreateNode
            | Self::TrustNewCa
            | Self::UseNewCa
            | Self::RemoveOldCa => "",
            Self::CreatePod { member: name }
            | Self::MarkLeaving { member: name }
            | Self::Add { member: name, .. }
            | Self::Promote { member: name, .. }
            | Self::Replace { member: name, .. }
            | Self::Remove { member: name, .. }
            | Self::Transfer { member: name, .. }
            | Self::DeletePod { member: name }
            | Self::DeleteMember { member: name }
            | Self::CreateNodeOn { machine: name }
            | Self::RestoreNode { node: name }
            | Self::DrainNode { node: name }
            | Self::KeepNode { node: name }
            | Self::DeleteNode { node: name } => name,
        }
    }
}

/// A reason to wait.
#[derive(Clone, Copy, Debug, Display, PartialEq, Eq, Serialize)]
pub enum Gate {
    /// `spec.paused` is set.
    Paused,
    /// `spec.mode` is `Plan`.
    PlanMode,
    /// The tier does not report its members.
    TierUnknown,
    /// The tier belongs to another cluster.
    ClusterId,
    /// A change of the membership is not complete.
    JointChange,
    /// Another member is joining or leaving.
    OneAtATime,
    /// The remaining super-nodes would have no quorum.
    Quorum,
    /// A learner has not caught up.
    CaughtUp,
    /// Another voter is down or lags.
    OthersUp,
    /// The leader has changed too recently.
    LeaderStable,
    /// The member does not agree to be stopped now, or does not answer.
    MemberAgrees,
    /// No other voter can become the leader.
    NoSuccessor,
    /// `spec.upgrade.pauseBeforeLeader` is set.
    BeforeLeader,
    /// `spec.upgrade.strategy` is `OnDelete`.
    OnDelete,
    /// A pod has not been ready for long enough.
    PodsReady,
    /// A pod is still stopping.
    PodGone,
    /// A majority of the super-nodes is permanently lost.
    Recovery,
    /// A voter has no CacheMember.
    UnknownVoter,
    /// The problem has not been observed for long enough.
    SeenTwice,
    /// A node still has last copies.
    HandOff,
    /// A node's hand-off makes no progress.
    Stalled,
    /// The API server would refuse the member's next pod.
    Admission,
    /// Too few nodes would remain.
    Available,
    /// The Kubernetes node that has a node's volume is unavailable, and may return.
    MachineAway,
    /// A member does not use its latest certificate yet.
    CertificatesLoaded,
}

/// An operation, its reason, and what blocks it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// What to do.
    #[serde(flatten)]
    pub op: Op,
    /// Its reason.
    pub why: String,
    /// Why it waits; `None` if it can be done now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked: Option<Blocked>,
}

/// A closed gate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Blocked {
    /// The gate.
    pub by: Gate,
    /// Why the gate is closed.
    pub detail: String,
}

/// Whether a step can be done now, or why not.
type GateResult = Result<(), Blocked>;

/// What to do next: steps that can be done now, in this order, and steps that wait.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Plan {
    /// The steps.
    pub steps: Vec<Step>,
}

impl Plan {
    /// Adds a step that can be done now.
    fn push_ready(&mut self, op: Op, why: impl Into<String>) {
        self.push_gated(op, why, Ok(()));
    }

    /// Adds a step that waits if a gate is closed.
    fn push_gated(&mut self, op: Op, why: impl Into<String>, gates: GateResult) {
        self.steps.push(Step { op, why: why.into(), blocked: gates.err() });
    }

    /// The steps that can be done now.
    pub fn ready(&self) -> impl Iterator<Item = &Step> {
        self.steps.iter().filter(|step| step.blocked.is_none())
    }

    /// The closed gates, one per waiting step.
    pub fn blocked(&self) -> impl Iterator<Item = &Blocked> {
        self.steps.iter().filter_map(|step| step.blocked.as_ref())
    }

    /// There is nothing to do and nothing to wait for.
    pub fn is_done(&self) -> bool {
        self.steps.is_empty()
    }

    /// Makes the steps that could be done now wait for `gate`.
    fn block_all(mut self, gate: Gate, detail: &str) -> Self {
        for step in &mut self.steps {
            step.blocked.get_or_insert_with(|| Blocked { by: gate, detail: detail.to_owned() });
        }
        self
    }
}

/// Passes if `open`; otherwise the gate is closed for the reason `detail`.
fn gate(by: Gate, open: bool, detail: impl FnOnce() -> String) -> GateResult {
    if open { Ok(()) } else { shut(by, detail()) }
}

/// Passes unless a dry run of the next pod was refused.
fn admitted(refusal: Option<&String>) -> GateResult {
    refusal.map_or(Ok(()), |refusal| shut(Gate::Admission, refusal))
}

/// A closed gate.
fn shut(by: Gate, detail: impl Into<String>) -> GateResult {
    Err(Blocked { by, detail: detail.into() })
}

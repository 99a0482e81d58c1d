//! The control call that reports whether a member can be stopped now without loss. Anything that
//! stops a member should call it first, since only the member knows.
//!
//! Invariant: if something is unknown, the answer is no. The answer is valid only at that moment.

use std::sync::Arc;

use serde::Serialize;
use serde_json::json;
use shoal_proto::wire::v1;
use shoal_proto::{NodeId, RpcError};
use shoal_store::Store;
use shoal_tier::directory::Directory;
use shoal_tier::supernode::SuperNode;
use shoal_tier::supernode::raft::CAUGHT_UP_ENTRIES;
use tokio::sync::watch;

use super::CallResult;
use crate::admin::{ControlCall, DrainStatus};

/// One condition for a safe stop; `open` if it is met.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct StopCondition {
    name: &'static str,
    open: bool,
    why: String,
}

impl StopCondition {
    fn new(name: &'static str, open: bool, why: impl Into<String>) -> Self {
        Self { name, open, why: why.into() }
    }
}

/// The components of the member that the call inspects.
#[derive(Clone)]
pub(crate) struct MayStopCall {
    /// The super-node of this process, if it can run one.
    pub(crate) node: Option<watch::Receiver<Option<Arc<SuperNode>>>>,
    /// The drain and the objects of a caching member.
    pub(crate) copies: Option<(watch::Receiver<DrainStatus>, Arc<Store>)>,
    /// A caching member's access to the tier.
    pub(crate) directory: Option<Arc<Directory>>,
}

impl MayStopCall {
    pub(crate) async fn check(self, _: ControlCall) -> CallResult {
        let node = self.node.and_then(|node| node.borrow().clone());
        let mut gates = match node {
            Some(node) => tier_gates(node.members().await, node.id()),
            None => Vec::new(),
        };
        gates.extend(
            self.copies.map(|(drain, store)| last_copies(&drain.borrow(), store.usage().objects)),
        );

        if let Some(count @ 1..) =
            self.directory.map(|directory| directory.count_pending_invalidations())
        {
            let why = format!("{count} invalidations wait for the tier");
            gates.push(StopCondition::new("invalidations", false, why));
        }
        Ok(json!({ "safe": gates.iter().all(|gate| gate.open), "gates": gates }))
    }
}

/// PURE. Whether every object on this node has another holder that is not draining.
fn last_copies(drain: &DrainStatus, objects: usize) -> StopCondition {
    let (open, why) = match drain.state.as_str() {
        _ if objects == 0 => (true, "it has no objects".to_owned()),
        "drained" => (true, drain.why.clone()),
        "draining" => (false, format!("{} objects are still to be handed off", drain.objects_left)),
        _ => (false, format!("{objects} objects may exist only here; drain it first")),
    };
    StopCondition::new("last-copies", open, why)
}

/// PURE. The conditions for the tier to keep working without `me`.
fn tier_gates(tier: Result<v1::MembersReply, RpcError>, me: NodeId) -> Vec<StopCondition> {
    let tier = match tier {
        Ok(tier) => tier,
        Err(error) => {
            let why = format!("cannot query the tier: {}", error.message);
            return ["change", "quorum", "lead", "successor"]
                .map(|name| StopCondition::new(name, false, why.clone()))
                .into();
        }
    };
    let change = if tier.joint {
        StopCondition::new("change", false, "a membership change is in progress")
    } else {
        StopCondition::new("change", true, "no membership change is in progress")
    };
    let voters = || tier.members.iter().filter(|member| member.voter);
    if !voters().any(|member| member.node_id == me.0) {
        return vec![change, StopCondition::new("quorum", true, "it has no vote")];
    }
    let is_healthy = |member: &&v1::TierMember| {
        let lag = tier.last_position.saturating_sub(member.matched_position);
        let caught_up = member.matched_position > 0 && lag <= CAUGHT_UP_ENTRIES;
        member.up && (caught_up || member.node_id == tier.leader_node_id)
    };
    let all = voters().count();
    let left = voters().filter(|member| member.node_id != me.0).filter(is_healthy).count();
    let without = format!("without it {left} of {all} voters are up and caught up");
    let lead = if tier.leader_node_id == me.0 {
        StopCondition::new("lead", false, "it is the leader: transfer leadership first")
    } else {
        StopCondition::new("lead", true, "another member is the leader")
    };
    let successors = format!("{left} other voters could lead");
    vec![
        change,
        StopCondition::new("quorum", left > all / 2, without),
        lead,
        StopCondition::new("successor", left > 0, successors),
    ]
}

#[cfg(test)]
mod tests {
    use shoal_proto::ErrorKind;

    use super::*;

    /// Voters as (id, up, matched); the first one leads, at position 5,000.
    fn tier(voters: &[(u64, bool, u64)], joint: bool) -> v1::MembersReply {
        let member = |(node_id, up, matched_position): &(u64, bool, u64)| v1::TierMember {
            node_id: *node_id,
            node: None,
            voter: true,
            up: *up,
            matched_position: *matched_position,
            silent_ms: None,
        };
        v1::MembersReply {
            leader_node_id: voters[0].0,
            last_position: 5_000,
            joint,
            members: voters.iter().map(member).collect(),
            ..Default::default()
        }
    }

    fn closed_gates(tier: Result<v1::MembersReply, RpcError>, me: u64) -> Vec<&'static str> {
        let gates = tier_gates(tier, NodeId(me));
        gates.into_iter().filter(|gate| !gate.open).map(|gate| gate.name).collect()
    }

    const HEALTHY: [(u64, bool, u64); 3] = [(1, true, 5_000), (2, true, 4_990), (3, true, 5_000)];

    #[test]
    fn follower_of_a_healthy_tier_may_stop() {
        assert_eq!(closed_gates(Ok(tier(&HEALTHY, false)), 2), [""; 0]);
        assert_eq!(closed_gates(Ok(tier(&HEALTHY, true)), 2), ["change"]);
        assert_eq!(
            closed_gates(Ok(tier(&HEALTHY, false)), 1),
            ["lead"],
            "the leader must transfer leadership first"
        );
    }

    #[test]
    fn voter_needed_for_quorum_may_not_stop() {
        let down = [(1, true, 5_000), (2, true, 5_000), (3, false, 5_000)];
        assert_eq!(closed_gates(Ok(tier(&down, false)), 2), ["quorum"]);
        let behind = [(1, true, 5_000), (2, true, 5_000), (3, true, 3_000)];
        assert_eq!(
            closed_gates(Ok(tier(&behind, false)), 2),
            ["quorum"],
            "a lagging voter does not count"
        );
        let unknown = [(1, true, 5_000), (2, true, 5_000), (3, true, 0)];
        assert_eq!(closed_gates(Ok(tier(&unknown, false)), 2), ["quorum"]);
        let alone = [(1, true, 5_000)];
        assert_eq!(closed_gates(Ok(tier(&alone, false)), 1), ["quorum", "lead", "successor"]);
    }

    #[test]
    fn learner_may_stop_and_unknown_state_closes_all_gates() {
        assert_eq!(closed_gates(Ok(tier(&HEALTHY, false)), 9), [""; 0]);
        let away = RpcError::new(ErrorKind::Retry, "no leader is known");
        assert_eq!(closed_gates(Err(away), 2), ["change", "quorum", "lead", "successor"]);
    }

    #[test]
    fn objects_are_handed_off_first() {
        let serving = DrainStatus::serving();
        assert!(!last_copies(&serving, 3).open && last_copies(&serving, 0).open);
        assert!(!last_copies(&DrainStatus::new("draining", "copies"), 3).open);
        assert!(last_copies(&DrainStatus::new("drained", "a node has them"), 3).open);
    }
}

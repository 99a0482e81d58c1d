//! The control calls that list and change the members of the tier; super-nodes answer them.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use shoal_base::membership::{ClusterView, Member, Role};
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::change_membership_reply::Outcome;
use shoal_proto::wire::v1::change_membership_request::Change as Asked;
use shoal_proto::{ClusterId, NodeId};
use shoal_server::history::HistoryWriter;
use shoal_tier::supernode::SuperNode;
use shoal_tier::supernode::raft::{MembershipVersion, RequestedChange};
use tokio::sync::watch;

use super::{CallResult, json};
use crate::admin::{
    ControlCall, ControlError, MembersDocument, MembershipChange, MembershipChangeRequest,
    MembershipChangeResult, TierMember, Trust, gather,
};

/// How long a node that is to be declared lost may take to show that it runs.
const PROBE_DEADLINE: Duration = Duration::from_secs(1);

/// The state that the membership calls use.
#[derive(Clone)]
pub(crate) struct MemberCalls {
    pub(crate) cluster_id: ClusterId,
    /// The super-node of this process, if it runs one.
    pub(crate) node: watch::Receiver<Option<Arc<SuperNode>>>,
    pub(crate) view: watch::Receiver<ClusterView>,
    pub(crate) history: Arc<HistoryWriter>,
    pub(crate) trust: Trust,
}

impl MemberCalls {
    fn node(&self) -> Result<Arc<SuperNode>, ControlError> {
        self.node.borrow().clone().ok_or_else(|| {
            ControlError::unavailable(
                "this node is not currently a super-node",
                "call a super-node",
            )
        })
    }

    pub(crate) async fn list(self, _: ControlCall) -> CallResult {
        let node = self.node()?;
        let tier = node.members().await?;
        let generation = node.generation();
        json(build_document(&self.cluster_id, &tier, &self.view.borrow(), generation))
    }

    pub(crate) async fn change(self, call: ControlCall) -> CallResult {
        let MembershipChangeRequest { expect, change } = call.parse_body()?;
        let expected = expect.parse::<MembershipVersion>().map_err(|error| {
            ControlError::invalid(
                format!("expect: {error}"),
                "GET /v1/members shows the current membership",
            )
        })?;
        let (change, node_id) = self.to_wire(change).await?;
        let event = self.describe_change(&change, &call);
        let caller = call.caller();
        let text = format!("{} {}", event.action, event.subject);
        tracing::info!(caller, change = text, "{caller:?} requested the change {text:?}");
        let node = self.node()?;
        let event = self.history.begin(event).await;
        let reply = node.change_membership(change, expected).await;
        // Refusals are not recorded: they change nothing, and callers may retry until they succeed.
        if reply.as_ref().is_ok_and(|reply| matches!(reply.outcome, Some(Outcome::Refused(_)))) {
            event.cancel().await;
        } else {
            event.finish(reply.is_ok()).await;
        }
        match reply?.outcome {
            Some(Outcome::Position(position)) => {
                json(MembershipChangeResult { position, node_id: node_id.to_string() })
            }
            Some(Outcome::Refused(refusal)) => Err(refusal_error(&refusal)),
            None => Err(ControlError::unavailable("no outcome", "check `shoal members`")),
        }
    }

    pub(crate) async fn declare_lost(self, call: ControlCall) -> CallResult {
        let super_node = self.node()?;
        // A call that fails here has proposed nothing, and is not recorded.
        let is_forced = parse_force(call.parameter("force")?)?;
        let entry = super_node.find_down_node(call.name()).await?;
        if !is_forced && let Some(address) = self.find_running(&super_node, &entry.member).await {
            return Err(running_error(call.name(), address));
        }
        let event = self.history.describe(call.caller(), "members lost", call.name(), "");
        let event = self.history.begin(event).await;
        let declared = super_node.declare_lost(call.name()).await;
        event.finish(declared.is_ok()).await;
        declared?;
        let caller = call.caller();
        let node = call.name();
        tracing::info!(caller, node, is_forced, "{caller:?} declared node {node:?} lost");
        Ok(serde_json::json!({ "lost": call.name() }))
    }

    /// Returns an address at which a node answers, although it is listed as down.
    async fn find_running<'a>(&self, super_node: &SuperNode, node: &'a Member) -> Option<&'a str> {
        let status = gather::fetch_status((&node.admin_address, &self.trust), PROBE_DEADLINE);
        let (status, is_reached) = tokio::join!(status, super_node.reaches_member(node));
        if status.is_ok_and(|status| status.node_id == node.id.to_string()) {
            return Some(&node.admin_address);
        }
        is_reached.then_some(&node.cluster_address)
    }

    fn describe_change(&self, change: &Asked, call: &ControlCall) -> v1::HistoryEvent {
        let name = |id: NodeId| match change {
            Asked::Add(info) => info.name.clone(),
            _ => self.view.borrow().member(id).map_or_else(|| id.to_string(), |it| it.name.clone()),
        };
        let (action, subject) = RequestedChange::from(change).describe(name);
        self.history.describe(call.caller(), action, &subject, "")
    }

    /// Converts the change to its wire form, and returns the member that it concerns.
    async fn to_wire(&self, change: MembershipChange) -> Result<(Asked, NodeId), ControlError> {
        let by_id = |make: fn(u64) -> Asked, text: &str| {
            let node_id = parse_id(text)?;
            Ok((make(node_id.0), node_id))
        };
        match change {
            MembershipChange::Add(address) => {
                let info = self.node()?.whois(&address).await?;
                let node_id = NodeId(info.node_id);
                if info.role() != v1::Role::Super {
                    let message = format!("{:?} at {address} is a node", info.name);
                    return Err(ControlError::conflict(message, "name a super-node's address"));
                }
                Ok((Asked::Add(info), node_id))
            }
            MembershipChange::Promote(text) => by_id(Asked::Promote, &text),
            MembershipChange::Demote(text) => by_id(Asked::Demote, &text),
            MembershipChange::Remove(text) => by_id(Asked::Remove, &text),
            MembershipChange::Transfer(text) => by_id(Asked::Transfer, &text),
            MembershipChange::Replace { old, new } => {
                let old = parse_id(&old)?;
                let new = parse_id(&new)?;
                let replace = v1::ReplaceVoter { old_node_id: old.0, new_node_id: new.0 };
                Ok((Asked::Replace(replace), new))
            }
        }
    }
}

fn parse_force(text: Option<&str>) -> Result<bool, ControlError> {
    let text = text.unwrap_or("false");
    text.parse()
        .map_err(|_| ControlError::invalid(format!("force is {text:?}"), "write true or false"))
}

/// The refusal to declare a node lost that answers at `address`.
pub(crate) fn running_error(name: &str, address: &str) -> ControlError {
    let message = format!(
        "{name:?} still runs: it answers at {address}, and would serve what is purged without it"
    );
    let remedy = "open the cluster port or stop the node; if no client reaches it, use --force \
                  (in the API, ?force=true)";
    let mut error = ControlError::conflict(message, remedy);
    error.rule = Some("running".to_owned());
    error
}

fn parse_id(text: &str) -> Result<NodeId, ControlError> {
    u64::from_str_radix(text, 16).map(NodeId).map_err(|_| {
        let message = format!("{text:?} is not a valid id");
        ControlError::invalid(message, "send 16 hexadecimal digits, as GET /v1/members shows them")
    })
}

fn refusal_error(refusal: &v1::ChangeRefusal) -> ControlError {
    let whole = (refusal.message.as_str(), "check `shoal members`");
    let (message, remedy) = refusal.message.split_once("; ").unwrap_or(whole);
    let mut error = match refusal.rule.as_str() {
        _ if refusal.for_now => ControlError::unavailable(message, remedy),
        "unknown" => ControlError::not_found(message, remedy),
        _ => ControlError::conflict(message, remedy),
    };
    error.rule = Some(refusal.rule.clone());
    error
}

/// PURE. Builds the response of `GET /v1/members`.
fn build_document(
    cluster_id: &ClusterId,
    tier: &v1::MembersReply,
    view: &ClusterView,
    generation: u64,
) -> MembersDocument {
    let super_node = |member: &v1::TierMember| {
        let node = member.node.clone().unwrap_or_default();
        let known = member.matched_position > 0;
        TierMember {
            name: node.name,
            node_id: NodeId(member.node_id).to_string(),
            role: if member.voter { "voter" } else { "learner" }.to_owned(),
            held_back: node.held_back && !member.voter,
            state: state(member.up),
            leader: member.node_id == tier.leader_node_id,
            lag: known.then(|| tier.last_position.saturating_sub(member.matched_position)),
            silent_ms: member.silent_ms,
            cluster_address: node.cluster_address,
        }
    };
    let node = |member: &Member| TierMember {
        name: member.name.clone(),
        node_id: member.id.to_string(),
        role: "node".to_owned(),
        state: state(member.up),
        cluster_address: member.cluster_address.clone(),
        ..TierMember::default()
    };
    let nodes = view.members.iter().filter(|member| member.role == Role::Node);
    let mut members: Vec<_> = tier.members.iter().map(super_node).chain(nodes.map(node)).collect();
    members.sort_by_key(|m| (m.role == "node", m.name.clone(), Reverse(m.role.clone())));
    let leader = members.iter().find(|member| member.leader);
    MembersDocument {
        cluster_id: cluster_id.to_string(),
        membership: MembershipVersion::from(tier).to_string(),
        joint: tier.joint,
        leader: leader.map(|member| member.name.clone()).unwrap_or_default(),
        term: tier.term,
        last_position: tier.last_position,
        generation,
        members,
        removed: tier.retired_node_ids.iter().map(|id| NodeId(*id).to_string()).collect(),
    }
}

fn state(up: bool) -> String {
    if up { "up" } else { "down" }.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn document_lists_roles_state_and_lag() {
        let member = |id, name: &str, voter: bool, matched| v1::TierMember {
            node_id: id,
            node: Some(v1::RaftNode {
                name: name.to_owned(),
                cluster_address: format!("{name}:7400"),
                held_back: !voter,
                auto: false,
            }),
            voter,
            up: matched > 0,
            matched_position: matched,
            silent_ms: (matched > 0).then_some(12),
        };
        let tier = v1::MembersReply {
            position: 412,
            hash: 0x9f3a_01bc,
            leader_node_id: 2,
            term: 4,
            last_position: 500,
            joint: false,
            members: vec![member(1, "s1", false, 0), member(2, "s0", true, 500)],
            retired_node_ids: vec![0xab],
        };
        let document = build_document(&"demo".parse().unwrap(), &tier, &ClusterView::default(), 1);
        assert_eq!((&document.membership[..], &document.leader[..]), ("412/9f3a01bc", "s0"));
        assert_eq!(document.removed, ["00000000000000ab"]);
        let [s0, s1] = &document.members[..] else { panic!("{document:?}") };
        assert!(s0.leader && s0.role == "voter" && s0.lag == Some(0) && !s0.held_back);
        assert!(s1.role == "learner" && s1.held_back && s1.state == "down" && s1.lag.is_none());
    }

    #[test]
    fn refusals_keep_their_remedy() {
        let refusal = |rule: &str, for_now| v1::ChangeRefusal {
            rule: rule.to_owned(),
            message: "a; b".to_owned(),
            for_now,
        };
        let cases = [("stale", false, 409), ("behind", true, 503), ("unknown", false, 404)];
        for (rule, for_now, status) in cases {
            let error = refusal_error(&refusal(rule, for_now));
            assert_eq!(
                (error.status().as_u16(), &error.message[..], &error.remedy[..]),
                (status, "a", "b")
            );
        }
    }
}

//! PURE. A node's view of the cluster: members with roles, state and mode, and the home nodes of
//! keys. This module does not know how the view arrives or how members are reached.

pub mod changes;
pub mod losses;
pub mod mode;
pub mod owners;
pub mod placement;
pub mod tier;

use std::sync::Arc;

use shoal_proto::NodeId;
use shoal_proto::limits::MEMBERS_MAX;
use shoal_proto::wire::{WireError, check_node_info, v1};

named! {
    /// A member's role in the cluster.
    #[derive(Default)]
    pub enum Role {
        /// Caches objects and serves clients and peers.
        #[default]
        Node = "node",
        /// Keeps the index.
        Super = "super",
    }
}

impl From<Role> for v1::Role {
    fn from(role: Role) -> Self {
        match role {
            Role::Node => Self::Node,
            Role::Super => Self::Super,
        }
    }
}

named! {
    /// The role in a member's configuration.
    #[derive(Default)]
    pub enum ConfiguredRole {
        /// A caching node.
        #[default]
        Node = "node",
        /// A super-node.
        Super = "super",
        /// A node that the tier may also make a super-node.
        Auto = "auto",
    }
}

impl ConfiguredRole {
    /// Whether the member has an edge and a store.
    pub fn caches(self) -> bool {
        matches!(self, Self::Node | Self::Auto)
    }

    /// Whether the member can found a cluster.
    pub fn can_found(self) -> bool {
        matches!(self, Self::Super | Self::Auto)
    }

    /// The member's role before the tier has chosen super-nodes.
    pub fn initial_role(self) -> Role {
        if self == Self::Super { Role::Super } else { Role::Node }
    }
}

/// A member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// The member's number.
    pub id: NodeId,
    /// The name, as in the member's certificate.
    pub name: String,
    /// The member's role.
    pub role: Role,
    /// `host:port` of its cluster listener.
    pub cluster_address: String,
    /// `host:port` of the edge; empty if there is none.
    pub edge_address: String,
    /// `host:port` of the admin listener.
    pub admin_address: String,
    /// The failure zone; empty if unknown.
    pub zone: String,
    /// The version of Shoal.
    pub version: String,
    /// The member's session lease is valid.
    pub up: bool,
    /// The member has a vote in the super-node tier.
    pub voter: bool,
    /// The tier chooses the role (`role = "auto"`).
    pub auto: bool,
    /// The node is about to leave: it hands its copies over and receives none.
    pub draining: bool,
    /// The size of its store in MiB, rounded; 0 without a store, and up to release 0.3.
    pub capacity_mib: u32,
}

impl Member {
    /// Creates a node that is up; all other fields have their defaults.
    pub fn node(id: NodeId, name: impl Into<String>) -> Self {
        Self { id, name: name.into(), up: true, ..Self::default() }
    }

    /// Whether the member caches: all nodes do, and super-nodes with an edge.
    pub fn caches(&self) -> bool {
        self.role == Role::Node || !self.edge_address.is_empty()
    }

    /// Whether it runs release 0.4 or an earlier one, which know neither deployments nor regions.
    pub fn is_before_0_5(&self) -> bool {
        ["0.1.", "0.2.", "0.3.", "0.4."].iter().any(|it| self.version.starts_with(it))
    }
}

/// The cluster as of one index position. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterView {
    /// The index position.
    pub epoch: u64,
    /// The members, sorted by id.
    pub members: Arc<[Member]>,
    /// The tier's leader, if known.
    pub leader: Option<NodeId>,
    /// The leader's term.
    pub term: u64,
}

impl ClusterView {
    /// Finds a member by its id.
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.members.binary_search_by_key(&id, |member| member.id).ok().map(|at| &self.members[at])
    }

    /// The tier's voters.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.voter)
    }

    /// Caching members that are up.
    pub fn nodes_up(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.up && member.caches())
    }

    /// Whether a member is up and not draining.
    pub fn is_staying(&self, id: NodeId) -> bool {
        self.member(id).is_some_and(|member| member.up && !member.draining)
    }

    /// Caching members that are up and not draining: they can receive copies.
    pub fn nodes_staying(&self) -> impl Iterator<Item = &Member> {
        self.nodes_up().filter(|member| !member.draining)
    }
}

impl TryFrom<v1::View> for ClusterView {
    type Error = WireError;

    fn try_from(wire: v1::View) -> Result<Self, WireError> {
        if wire.members.len() > MEMBERS_MAX {
            return Err(WireError::field(
                "members",
                wire.members.len(),
                format!("at most {MEMBERS_MAX}"),
            ));
        }
        let mut members =
            wire.members.into_iter().map(Member::try_from).collect::<Result<Vec<_>, _>>()?;
        members.sort_by_key(|member| member.id);
        members.dedup_by_key(|member| member.id);
        let leader = Some(NodeId(wire.leader_node_id)).filter(|id| id.0 != 0);
        Ok(Self { epoch: wire.epoch, members: members.into(), leader, term: wire.term })
    }
}

impl From<&ClusterView> for v1::View {
    fn from(view: &ClusterView) -> Self {
        Self {
            epoch: view.epoch,
            members: view.members.iter().map(v1::Member::from).collect(),
            leader_node_id: view.leader.map_or(0, |id| id.0),
            term: view.term,
        }
    }
}

impl TryFrom<v1::Member> for Member {
    type Error = WireError;

    fn try_from(wire: v1::Member) -> Result<Self, WireError> {
        let up = wire.state() == v1::MemberState::Up;
        let missing = || WireError::field("info", "missing", "a node's facts");
        let info = wire.info.ok_or_else(missing)?;
        check_node_info(&info)?;
        Ok(Self {
            id: NodeId(info.node_id),
            role: if info.role() == v1::Role::Super { Role::Super } else { Role::Node },
            version: info.build_version().to_owned(),
            capacity_mib: info.capacity_mib(),
            name: info.name,
            cluster_address: info.cluster_address,
            edge_address: info.edge_address,
            admin_address: info.admin_address,
            zone: info.zone,
            up,
            voter: wire.voter,
            auto: info.auto,
            draining: info.draining,
        })
    }
}

impl From<&Member> for v1::Member {
    fn from(member: &Member) -> Self {
        let state = if member.up { v1::MemberState::Up } else { v1::MemberState::Down };
        Self { info: Some(member.into()), state: state.into(), voter: member.voter }
    }
}

impl From<&Member> for v1::NodeInfo {
    fn from(member: &Member) -> Self {
        let member = member.clone();
        Self {
            node_id: member.id.0,
            name: member.name,
            role: v1::Role::from(member.role).into(),
            cluster_address: member.cluster_address,
            edge_address: member.edge_address,
            admin_address: member.admin_address,
            zone: member.zone,
            version: member.version,
            auto: member.auto,
            draining: member.draining,
        }
        .with_capacity(member.capacity_mib)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64) -> Member {
        Member {
            cluster_address: "127.0.0.1:7400".into(),
            version: "0.1.0".into(),
            ..Member::node(NodeId(id), format!("node-{id}"))
        }
    }

    #[test]
    fn a_view_round_trips_sorted() {
        let wire = v1::View {
            epoch: 9,
            members: [3, 1, 2].map(|id| v1::Member::from(&member(id))).to_vec(),
            leader_node_id: 0,
            term: 4,
        };
        let view = ClusterView::try_from(wire).unwrap();
        assert_eq!(view.members.iter().map(|m| m.id.0).collect::<Vec<_>>(), [1, 2, 3]);
        assert_eq!(view.member(NodeId(2)), Some(&member(2)));
        assert_eq!(view.leader, None);
        assert_eq!(ClusterView::try_from(v1::View::from(&view)), Ok(view));
    }

    /// Replicas of release 0.3 store the version as they receive it.
    #[test]
    fn every_version_is_written_as_it_was_read() {
        for (version, capacity_mib) in [
            ("0.4.0+1a2b+mib.96", 96),
            ("0.3.0", 0),
            ("0.4.0+mib.0", 0),
            ("0.4.0+mib.07", 0),
            ("0.4.0+mib.+7", 0),
            ("0.4.0+mib.99999999999", 0),
            ("0.4.0+mib.1+mib.2", 2),
        ] {
            let wire = v1::Member::from(&Member { version: version.into(), ..member(1) });
            let read = Member::try_from(wire.clone()).unwrap();
            assert_eq!(read.capacity_mib, capacity_mib, "{version}");
            assert_eq!(v1::Member::from(&read), wire);
        }
    }

    #[test]
    fn a_member_without_an_id_is_refused() {
        let wire = v1::View { members: vec![v1::Member::from(&member(0))], ..Default::default() };
        assert_eq!(ClusterView::try_from(wire).unwrap_err().field, "node_id");
    }
}

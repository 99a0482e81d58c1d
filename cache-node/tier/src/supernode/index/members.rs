//! PURE. The members in the index, and their sessions.
//!
//! Invariants: names are unique; no other member can take the id of a live member; a member goes
//! down only with its current session; the numbers of all members and of those that are down are
//! bounded. A super-node that was removed from the tier is retired: its id can never belong to a
//! super-node again. Only the newest retired ids are kept; an older one is still refused by its own
//! data directory, which knows of the removal.
//!
//! Each group of positions that changes a member copies this. The copies share what has not changed,
//! so that a change costs little more in a large cluster than in a small one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use immutable_chunkmap::map::MapS;
use immutable_chunkmap::set::SetS;
use shoal_proto::NodeId;
use shoal_proto::limits::MEMBERS_MAX;
use shoal_proto::wire::{WireError, check_node_info, v1};

use crate::membership::{Member, Role};

/// Most members that are kept while they are down. The oldest is forgotten first.
pub(super) const DOWN_MEMBERS_MAX: usize = 256;
/// Most retired ids that are kept. The oldest is dropped first.
pub(super) const RETIRED_MAX: usize = 4_096;
/// Most removals that are remembered for members that know an older state.
const REMOVALS_MAX: usize = 4_096;

/// A member and its session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The member. The index does not know whether it votes.
    pub member: Arc<Member>,
    /// Its session.
    pub session_id: u64,
    /// The super-node with which it has the session.
    pub super_node: NodeId,
    /// Position of the last change.
    pub position: u64,
}

impl Record {
    /// The command that declares the member down, unless it has a newer session.
    pub(in crate::supernode) fn down(&self) -> v1::MemberDown {
        v1::MemberDown { node_id: self.member.id.0, session_id: self.session_id }
    }
}

/// All members.
#[derive(Clone, Debug, Default)]
pub(in crate::supernode) struct Members {
    records: MapS<NodeId, Record>,
    names: MapS<Arc<str>, NodeId>,
    /// Retired super-nodes, with the positions of their removal.
    retired: BTreeMap<NodeId, u64>,
    /// Members by the position of their last change.
    changes: SetS<(u64, NodeId)>,
    /// The same of nodes that are down.
    spare: BTreeSet<(u64, NodeId)>,
    /// The position since which a member has its facts, if only its state has changed since then.
    described: MapS<NodeId, u64>,
    /// Removed members by position, oldest first. All removals after `complete_since` are here.
    removals: VecDeque<(u64, NodeId)>,
    complete_since: u64,
    /// The position of the last change.
    epoch: u64,
}

/// The result of a change of the members.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Changed {
    /// The members whose records must be written or removed.
    pub(super) nodes: Vec<NodeId>,
    /// The id belonged to another node until now.
    pub(super) renamed: bool,
}

/// The differences between an older state of the members and this one.
#[derive(Clone, Debug, Default)]
pub(in crate::supernode) struct MembersSince {
    /// They begin with no members: the changes since the older state are not known.
    pub(in crate::supernode) from_scratch: bool,
    /// New members, and those whose facts may have changed.
    pub(in crate::supernode) members: Vec<Arc<Member>>,
    /// Members of which only the state may have changed.
    pub(in crate::supernode) states: Vec<(NodeId, bool)>,
    pub(in crate::supernode) removed: Vec<NodeId>,
    /// The position of this state, and its number of members.
    pub(in crate::supernode) position: u64,
    pub(in crate::supernode) count: usize,
}

impl Members {
    /// Puts a member with a new session; `None` if a limit forbids it.
    pub(super) fn put(&mut self, position: u64, put: &v1::PutMember) -> Option<Changed> {
        let info = put.node.clone()?;
        let member = Member::try_from(v1::Member {
            info: Some(info),
            state: v1::MemberState::Up.into(),
            voter: false,
        })
        .ok()?;
        let id = member.id;
        if member.role == Role::Super && self.retired.contains_key(&id) {
            return None;
        }
        let before = self.records.get(&id).cloned();
        if before.as_ref().is_some_and(|it| it.member.up && it.member.name != member.name) {
            return None;
        }
        let replaced = self.names.get(member.name.as_str()).copied();
        let mut nodes: Vec<_> = replaced.into_iter().filter(|other| *other != id).collect();
        if self.records.len() - nodes.len() >= MEMBERS_MAX && before.is_none() {
            nodes.push(self.oldest_down()?);
        }
        nodes.iter().for_each(|gone| self.forget(position, *gone));
        let renamed = before.as_ref().is_some_and(|it| it.member.name != member.name);
        let same = |it: &Record| Member { up: true, ..(*it.member).clone() } == member;
        let described =
            before.filter(same).map(|it| self.described.get(&id).copied().unwrap_or(it.position));
        let super_node = NodeId(put.super_node_id);
        let member = Arc::new(member);
        self.insert(Record { member, session_id: put.session_id, super_node, position });
        if let Some(since) = described {
            self.described.insert_cow(id, since);
        }
        nodes.push(id);
        Some(Changed { nodes, renamed })
    }

    /// Declares a member down; `None` if it has a newer session.
    pub(super) fn down(&mut self, position: u64, down: &v1::MemberDown) -> Option<Changed> {
        let id = NodeId(down.node_id);
        let record = self.records.get(&id)?.clone();
        if record.session_id != down.session_id || !record.member.up {
            return None;
        }
        let described = self.described.get(&id).copied().unwrap_or(record.position);
        let member = Arc::new(Member { up: false, ..(*record.member).clone() });
        self.insert(Record { member, position, ..record });
        self.described.insert_cow(id, described);
        let mut nodes = vec![id];
        if self.spare.len() > DOWN_MEMBERS_MAX {
            let oldest = self.oldest_down()?;
            self.forget(position, oldest);
            nodes.push(oldest);
        }
        Some(Changed { nodes, renamed: false })
    }

    /// Retires super-nodes at `position`.
    pub(super) fn retire(&mut self, position: u64, ids: &[u64]) -> Changed {
        let mut nodes: Vec<NodeId> = ids.iter().copied().map(NodeId).collect();
        for id in &nodes {
            self.retired.entry(*id).or_insert(position);
            let known = self.records.get(id);
            if known.is_some_and(|record| record.member.role == Role::Super) {
                self.forget(position, *id);
            }
        }
        while self.retired.len() > RETIRED_MAX {
            let oldest = self.retired.iter().min_by_key(|(id, position)| (**position, **id));
            let Some(oldest) = oldest.map(|(id, _)| *id) else { break };
            self.retired.remove(&oldest);
            nodes.push(oldest);
        }
        Changed { nodes, renamed: false }
    }

    /// Restores a retired super-node.
    pub(super) fn restore_retired(&mut self, id: NodeId, position: u64) {
        self.retired.insert(id, position);
        self.restored(position);
    }

    /// The position at which this super-node was retired.
    pub(super) fn retired_at(&self, id: NodeId) -> Option<u64> {
        self.retired.get(&id).copied()
    }

    /// The retired super-nodes, with the positions of their removal.
    pub(super) fn retired(&self) -> &BTreeMap<NodeId, u64> {
        &self.retired
    }

    fn oldest_down(&self) -> Option<NodeId> {
        self.spare.first().map(|(_, id)| *id)
    }

    /// Adds or replaces a record.
    fn insert(&mut self, record: Record) {
        let (id, position) = (record.member.id, record.position);
        self.remove(id);
        self.names.insert_cow(record.member.name.as_str().into(), id);
        self.changes.insert_cow((position, id));
        if is_spare(&record) {
            self.spare.insert((position, id));
        }
        self.epoch = self.epoch.max(position);
        self.records.insert_cow(id, record);
    }

    fn remove(&mut self, id: NodeId) -> Option<Record> {
        let record = self.records.remove_cow(&id)?;
        self.names.remove_cow(&Arc::<str>::from(record.member.name.as_str()));
        self.changes.remove_cow(&(record.position, id));
        self.spare.remove(&(record.position, id));
        self.described.remove_cow(&id);
        Some(record)
    }

    fn forget(&mut self, position: u64, id: NodeId) {
        if self.remove(id).is_none() {
            return;
        }
        self.epoch = self.epoch.max(position);
        self.removals.push_back((position, id));
        if self.removals.len() > REMOVALS_MAX {
            self.complete_since = self.removals.pop_front().map_or(position, |(oldest, _)| oldest);
        }
    }

    /// Restores a written record.
    pub(super) fn restore(&mut self, record: v1::MemberRecord) -> Result<(), WireError> {
        let facts = record.facts.unwrap_or_default();
        let info = facts.node.unwrap_or_default();
        check_node_info(&info)?;
        let state = if record.up { v1::MemberState::Up } else { v1::MemberState::Down };
        let member =
            Member::try_from(v1::Member { info: Some(info), state: state.into(), voter: false })?;
        let position = record.position;
        self.insert(Record {
            member: Arc::new(member),
            session_id: facts.session_id,
            super_node: NodeId(facts.super_node_id),
            position,
        });
        self.restored(position);
        Ok(())
    }

    /// Removals are not written. Each has changed or retired another member at its position, so
    /// there is none after the last change.
    fn restored(&mut self, position: u64) {
        self.epoch = self.epoch.max(position);
        self.complete_since = self.epoch;
    }

    /// Whether a member is down since this session ended.
    pub(super) fn is_down(&self, id: NodeId, session_id: u64) -> bool {
        let record = self.records.get(&id);
        record.is_some_and(|record| !record.member.up && record.session_id == session_id)
    }

    /// Returns a member's record.
    pub(super) fn get(&self, id: NodeId) -> Option<&Record> {
        self.records.get(&id)
    }

    /// Returns the record of the member with this name.
    pub(in crate::supernode) fn find_named(&self, name: &str) -> Option<&Record> {
        self.records.get(self.names.get(name)?)
    }

    /// All records by id.
    pub(super) fn records(&self) -> impl Iterator<Item = &Record> {
        self.records.into_iter().map(|(_, record)| record)
    }

    /// The position of the last change.
    pub(in crate::supernode) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// All members by id.
    pub(super) fn list(&self) -> Arc<[Member]> {
        self.records().map(|record| (*record.member).clone()).collect()
    }

    /// Returns what has changed since the state at `known`, which is 0 for nothing known.
    pub(in crate::supernode) fn since(&self, known: u64) -> MembersSince {
        let from_scratch = known == 0 || known < self.complete_since;
        let known = if from_scratch { 0 } else { known };
        let mut since = MembersSince {
            from_scratch,
            position: self.epoch,
            count: self.records.len(),
            ..MembersSince::default()
        };
        for (_, id) in self.changes.range((known + 1, NodeId(0))..) {
            let Some(record) = self.records.get(id) else { continue };
            match self.described.get(id) {
                Some(described) if *described <= known => {
                    since.states.push((*id, record.member.up));
                }
                _ => since.members.push(Arc::clone(&record.member)),
            }
        }
        let removals = self.removals.iter().rev().take_while(|(at, _)| *at > known);
        let gone = removals.map(|(_, id)| *id).filter(|id| self.records.get(id).is_none());
        since.removed.extend(gone.filter(|_| !from_scratch));
        since
    }
}

/// Whether a member may be forgotten to make room. Super-nodes may not: the tier needs their
/// addresses.
fn is_spare(record: &Record) -> bool {
    !record.member.up && record.member.role == Role::Node
}

impl From<&Record> for v1::MemberRecord {
    fn from(record: &Record) -> Self {
        let Record { member, session_id, super_node, position } = record;
        let facts = v1::PutMember {
            node: Some((&**member).into()),
            session_id: *session_id,
            super_node_id: super_node.0,
        };
        Self { facts: Some(facts), up: member.up, position: *position }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(id: u64, name: &str, session_id: u64) -> v1::PutMember {
        let node = v1::NodeInfo {
            node_id: id,
            name: name.into(),
            role: v1::Role::Node.into(),
            ..Default::default()
        };
        v1::PutMember { node: Some(node), session_id, super_node_id: 1 }
    }

    fn down(node_id: u64, session_id: u64) -> v1::MemberDown {
        v1::MemberDown { node_id, session_id }
    }

    #[test]
    fn a_member_goes_down_only_with_its_own_session() {
        let mut members = Members::default();
        assert!(members.put(1, &put(5, "a", 10)).is_some());
        assert!(members.put(2, &put(5, "a", 11)).is_some());
        assert_eq!(members.down(3, &down(5, 10)), None);
        assert!(members.get(NodeId(5)).unwrap().member.up);
        assert!(members.down(4, &down(5, 11)).is_some());
        assert!(!members.get(NodeId(5)).unwrap().member.up);
        assert_eq!(members.down(5, &down(5, 11)), None);
        assert_eq!(members.epoch(), 4);
    }

    #[test]
    fn a_name_under_a_new_id_replaces_the_old_member() {
        let mut members = Members::default();
        members.put(1, &put(5, "a", 10));
        let changed = members.put(2, &put(6, "a", 11)).unwrap();
        assert_eq!(changed, Changed { nodes: vec![NodeId(5), NodeId(6)], renamed: false });
        assert_eq!(members.records().count(), 1);
    }

    #[test]
    fn a_live_members_id_cannot_be_taken() {
        let mut members = Members::default();
        members.put(1, &put(5, "a", 10));
        assert_eq!(members.put(2, &put(5, "b", 11)), None);
        members.down(3, &down(5, 10));
        assert!(members.put(4, &put(5, "b", 12)).unwrap().renamed);
    }

    #[test]
    fn members_are_bounded() {
        let mut members = Members::default();
        for id in 1..=MEMBERS_MAX as u64 {
            members.put(id, &put(id, &format!("n{id}"), id)).unwrap();
        }
        assert_eq!(members.put(90_000, &put(99_999, "late", 1)), None);
        members.down(90_001, &down(7, 7)).unwrap();
        let changed = members.put(90_002, &put(99_999, "late", 1)).unwrap();
        assert_eq!(changed.nodes, [NodeId(7), NodeId(99_999)]);
        assert_eq!(members.records().count(), MEMBERS_MAX);
    }

    #[test]
    fn members_that_are_down_are_bounded() {
        let mut members = Members::default();
        let count = DOWN_MEMBERS_MAX as u64 + 1;
        for id in 1..=count {
            members.put(id, &put(id, &format!("n{id}"), id)).unwrap();
        }
        for id in 1..=count {
            members.down(1_000 + id, &down(id, id)).unwrap();
        }
        assert_eq!(members.records().count(), DOWN_MEMBERS_MAX);
        assert!(members.get(NodeId(1)).is_none());
    }

    #[test]
    fn a_retired_super_node_is_never_taken_back() {
        let mut members = Members::default();
        let supers = |id, name, session_id| {
            let mut put = put(id, name, session_id);
            put.node.as_mut().unwrap().role = v1::Role::Super.into();
            put
        };
        members.put(1, &supers(5, "s", 10)).unwrap();
        assert_eq!(members.retire(2, &[5]).nodes, [NodeId(5)]);
        assert!(members.get(NodeId(5)).is_none());
        assert_eq!(members.put(3, &supers(5, "s", 11)), None);
        assert!(members.put(4, &supers(6, "s", 12)).is_some(), "the name is free");
        assert!(members.put(5, &put(5, "n", 13)).is_some(), "a node of that id is no super-node");
        assert_eq!(members.retired_at(NodeId(5)), Some(2));
    }

    #[test]
    fn retired_super_nodes_are_bounded() {
        let mut members = Members::default();
        let count = RETIRED_MAX as u64 + 1;
        for id in 1..count {
            assert_eq!(members.retire(id, &[id]).nodes, [NodeId(id)]);
        }
        assert_eq!(members.retire(count, &[count]).nodes, [NodeId(count), NodeId(1)]);
        assert_eq!((members.retired().len(), members.retired_at(NodeId(1))), (RETIRED_MAX, None));
    }

    /// Ids of changed members, of those with another state, and of removed ones.
    fn since(members: &Members, known: u64) -> (Vec<u64>, Vec<(u64, bool)>, Vec<u64>) {
        let MembersSince { members, states, removed, .. } = members.since(known);
        let states = states.into_iter().map(|(id, up)| (id.0, up)).collect();
        let ids = members.iter().map(|member| member.id.0).collect();
        (ids, states, removed.iter().map(|id| id.0).collect())
    }

    #[test]
    fn changes_since_a_position_are_known() {
        let mut members = Members::default();
        for id in 1..=4 {
            members.put(id, &put(id, &format!("n{id}"), id)).unwrap();
        }
        assert_eq!(since(&members, 0), (vec![1, 2, 3, 4], vec![], vec![]));
        assert!(members.since(0).from_scratch);
        members.down(5, &down(2, 2)).unwrap();
        assert_eq!(since(&members, 4), (vec![], vec![(2, false)], vec![]));
        assert_eq!(since(&members, 1), (vec![3, 4, 2], vec![], vec![]), "2 is new there");
        members.put(6, &put(2, "n2", 7)).unwrap();
        assert_eq!(since(&members, 4), (vec![], vec![(2, true)], vec![]), "as it was before");
        members.put(7, &put(9, "n3", 8)).unwrap();
        assert_eq!(since(&members, 6), (vec![9], vec![], vec![3]));
        let now = members.since(7);
        assert_eq!((now.members.len(), now.position, now.count), (0, 7, 4));
    }

    #[test]
    fn removals_from_before_a_restart_are_not_known() {
        let mut members = Members::default();
        members.put(1, &put(1, "n1", 1)).unwrap();
        members.put(2, &put(2, "n2", 2)).unwrap();
        members.put(3, &put(3, "n1", 3)).unwrap();
        let mut again = Members::default();
        members.records().for_each(|record| again.restore(record.into()).unwrap());
        assert!(!members.since(2).from_scratch && again.since(2).from_scratch);
        assert!(!again.since(3).from_scratch, "nothing has changed since then");
        assert_eq!(again.epoch(), members.epoch());
    }
}

//! PURE. The members in the index, and their sessions.
//!
//! Invariants: names are unique; no other member can take the id of a live member; a member goes
//! down only with its current session; the numbers of all members and of those that are down are
//! bounded. A super-node that was removed from the tier is retired: its id can never belong to a
//! super-node again. Only the newest retired ids are kept; an older one is still refused by its own
//! data directory, which records the removal.
//!
//! Each batch of log entries that changes a member clones the table. The clones share what has not
//! changed, so that a change costs little more in a large cluster than in a small one.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use immutable_chunkmap::map::MapS;
use immutable_chunkmap::set::SetS;
use shoal_base::membership::{Member, Role};
use shoal_proto::NodeId;
use shoal_proto::limits::MEMBERS_MAX;
use shoal_proto::wire::{WireError, check_node_info, v1};

/// Most members that are kept while they are down. The oldest is forgotten first.
pub(super) const DOWN_MEMBERS_MAX: usize = 256;
/// Most retired ids that are kept. The oldest is dropped first.
pub(super) const RETIRED_MAX: usize = 4_096;
/// Most removals that are remembered for members that know an older state.
const REMOVALS_MAX: usize = 4_096;

/// A member and its session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberEntry {
    /// The member. The index does not know whether it votes.
    pub member: Arc<Member>,
    /// Its session.
    pub session_id: u64,
    /// The super-node with which it has the session.
    pub super_node: NodeId,
    /// Position of the last change.
    pub position: u64,
}

impl MemberEntry {
    /// The command that declares the member down, unless it has a newer session.
    pub(in crate::supernode) fn down(&self) -> v1::MemberDown {
        v1::MemberDown { node_id: self.member.id.0, session_id: self.session_id }
    }
}

/// All members.
#[derive(Clone, Debug, Default)]
pub(in crate::supernode) struct MemberTable {
    entries: MapS<NodeId, MemberEntry>,
    names: MapS<Arc<str>, NodeId>,
    /// Retired super-nodes, with the positions of their removal.
    retired: BTreeMap<NodeId, u64>,
    /// Members, ordered by their last visible change. A change of session is not visible in views.
    changes: SetS<(u64, NodeId)>,
    /// A member's position in `changes`, if only its session has changed since then.
    listed_at: MapS<NodeId, u64>,
    /// Nodes that are down, by the position of their last change.
    evictable: BTreeSet<(u64, NodeId)>,
    /// The position at which a member's node information last changed, if only its state has
    /// changed since.
    info_positions: MapS<NodeId, u64>,
    /// Removed members by position, oldest first. All removals after `complete_since` are here.
    removals: VecDeque<(u64, NodeId)>,
    complete_since: u64,
    /// The position of the last change.
    epoch: u64,
}

/// The result of a change of the members.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ChangedMembers {
    /// The members whose entries must be written or removed.
    pub(super) nodes: Vec<NodeId>,
    /// The id belonged to another node until now.
    pub(super) renamed: bool,
}

/// The differences between an older state of the members and this one.
#[derive(Clone, Debug, Default)]
pub(in crate::supernode) struct MembersSince {
    /// The receiver must start from an empty list: the changes since the older state are not known.
    pub(in crate::supernode) from_scratch: bool,
    /// New members, and those whose node information may have changed.
    pub(in crate::supernode) members: Vec<Arc<Member>>,
    /// Members of which only the state may have changed.
    pub(in crate::supernode) states: Vec<(NodeId, bool)>,
    pub(in crate::supernode) removed: Vec<NodeId>,
    /// The position of this state, and its number of members.
    pub(in crate::supernode) position: u64,
    pub(in crate::supernode) count: usize,
}

impl MemberTable {
    /// Puts a member with a new session; `None` if a limit forbids it.
    pub(super) fn put(&mut self, position: u64, put: &v1::PutMember) -> Option<ChangedMembers> {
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
        let before = self.entries.get(&id).cloned();
        if before.as_ref().is_some_and(|it| it.member.up && it.member.name != member.name) {
            return None;
        }
        let replaced = self.names.get(member.name.as_str()).copied();
        let mut nodes: Vec<_> = replaced.into_iter().filter(|other| *other != id).collect();
        if self.entries.len() - nodes.len() >= MEMBERS_MAX && before.is_none() {
            nodes.push(self.oldest_down()?);
        }
        nodes.iter().for_each(|gone| self.forget(position, *gone));
        let renamed = before.as_ref().is_some_and(|it| it.member.name != member.name);
        let same = |it: &MemberEntry| Member { up: true, ..(*it.member).clone() } == member;
        let unchanged = before.filter(same);
        let recall = |positions: &MapS<NodeId, u64>, entry: &MemberEntry| {
            positions.get(&id).copied().unwrap_or(entry.position)
        };
        let described = unchanged.as_ref().map(|it| recall(&self.info_positions, it));
        let listed_at = unchanged.filter(|it| it.member.up).map(|it| recall(&self.listed_at, &it));
        let super_node = NodeId(put.super_node_id);
        let member = Arc::new(member);
        let entry = MemberEntry { member, session_id: put.session_id, super_node, position };
        match listed_at {
            Some(listed_at) => self.replace_session(entry, listed_at),
            None => self.insert(entry),
        }
        if let Some(since) = described {
            self.info_positions.insert_cow(id, since);
        }
        nodes.push(id);
        Some(ChangedMembers { nodes, renamed })
    }

    /// Declares a member down; `None` if it has a newer session.
    pub(super) fn down(&mut self, position: u64, down: &v1::MemberDown) -> Option<ChangedMembers> {
        let id = NodeId(down.node_id);
        let entry = self.entries.get(&id)?.clone();
        if entry.session_id != down.session_id || !entry.member.up {
            return None;
        }
        let described = self.info_positions.get(&id).copied().unwrap_or(entry.position);
        let member = Arc::new(Member { up: false, ..(*entry.member).clone() });
        self.insert(MemberEntry { member, position, ..entry });
        self.info_positions.insert_cow(id, described);
        let mut nodes = vec![id];
        if self.evictable.len() > DOWN_MEMBERS_MAX {
            let oldest = self.oldest_down()?;
            self.forget(position, oldest);
            nodes.push(oldest);
        }
        Some(ChangedMembers { nodes, renamed: false })
    }

    /// Retires super-nodes at `position`.
    pub(super) fn retire(&mut self, position: u64, ids: &[u64]) -> ChangedMembers {
        let mut nodes: Vec<NodeId> = ids.iter().copied().map(NodeId).collect();
        for id in &nodes {
            self.retired.entry(*id).or_insert(position);
            let known = self.entries.get(id);
            if known.is_some_and(|entry| entry.member.role == Role::Super) {
                self.forget(position, *id);
            }
        }
        while self.retired.len() > RETIRED_MAX {
            let oldest = self.retired.iter().min_by_key(|(id, position)| (**position, **id));
            let Some(oldest) = oldest.map(|(id, _)| *id) else { break };
            self.retired.remove(&oldest);
            nodes.push(oldest);
        }
        ChangedMembers { nodes, renamed: false }
    }

    /// Restores a retired super-node.
    pub(super) fn restore_retired(&mut self, id: NodeId, position: u64) {
        self.retired.insert(id, position);
        self.mark_restored(position);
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
        self.evictable.first().map(|(_, id)| *id)
    }

    /// Adds or replaces an entry.
    fn insert(&mut self, entry: MemberEntry) {
        let id = entry.member.id;
        let position = entry.position;
        self.remove(id);
        self.names.insert_cow(entry.member.name.as_str().into(), id);
        self.changes.insert_cow((position, id));
        if is_evictable(&entry) {
            self.evictable.insert((position, id));
        }
        self.epoch = self.epoch.max(position);
        self.entries.insert_cow(id, entry);
    }

    /// Replaces the session of a member that stays up. When a super-node stops, thousands of
    /// members get new sessions, and the other members need not receive these changes.
    fn replace_session(&mut self, entry: MemberEntry, listed_at: u64) {
        self.epoch = self.epoch.max(entry.position);
        self.listed_at.insert_cow(entry.member.id, listed_at);
        self.entries.insert_cow(entry.member.id, entry);
    }

    fn remove(&mut self, id: NodeId) -> Option<MemberEntry> {
        let entry = self.entries.remove_cow(&id)?;
        self.names.remove_cow(&Arc::<str>::from(entry.member.name.as_str()));
        let listed_at = self.listed_at.remove_cow(&id).unwrap_or(entry.position);
        self.changes.remove_cow(&(listed_at, id));
        self.evictable.remove(&(entry.position, id));
        self.info_positions.remove_cow(&id);
        Some(entry)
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

    /// Restores a written entry.
    pub(super) fn restore(&mut self, entry: v1::MemberRow) -> Result<(), WireError> {
        let facts = entry.facts.unwrap_or_default();
        let info = facts.node.unwrap_or_default();
        check_node_info(&info)?;
        let state = if entry.up { v1::MemberState::Up } else { v1::MemberState::Down };
        let member =
            Member::try_from(v1::Member { info: Some(info), state: state.into(), voter: false })?;
        let position = entry.position;
        self.insert(MemberEntry {
            member: Arc::new(member),
            session_id: facts.session_id,
            super_node: NodeId(facts.super_node_id),
            position,
        });
        self.mark_restored(position);
        Ok(())
    }

    /// Removals are not stored. Each one changed or retired another member at the same position, so
    /// none is newer than the last change.
    fn mark_restored(&mut self, position: u64) {
        self.epoch = self.epoch.max(position);
        self.complete_since = self.epoch;
    }

    /// Whether the member is down and this was its last session.
    pub(super) fn is_down(&self, id: NodeId, session_id: u64) -> bool {
        let entry = self.entries.get(&id);
        entry.is_some_and(|entry| !entry.member.up && entry.session_id == session_id)
    }

    /// Returns a member's entry.
    pub(super) fn get(&self, id: NodeId) -> Option<&MemberEntry> {
        self.entries.get(&id)
    }

    /// Returns the entry of the member with this name.
    pub(in crate::supernode) fn find_named(&self, name: &str) -> Option<&MemberEntry> {
        self.entries.get(self.names.get(name)?)
    }

    /// All entries by id.
    pub(super) fn entries(&self) -> impl Iterator<Item = &MemberEntry> {
        self.entries.into_iter().map(|(_, entry)| entry)
    }

    /// The position of the last change.
    pub(in crate::supernode) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// All members by id.
    pub(super) fn list(&self) -> Arc<[Member]> {
        self.entries().map(|entry| (*entry.member).clone()).collect()
    }

    /// Returns what has changed since the state at `known`, which is 0 for nothing known.
    pub(in crate::supernode) fn since(&self, known: u64) -> MembersSince {
        let from_scratch = known == 0 || known < self.complete_since;
        let known = if from_scratch { 0 } else { known };
        let mut since = MembersSince {
            from_scratch,
            position: self.epoch,
            count: self.entries.len(),
            ..MembersSince::default()
        };
        for (_, id) in self.changes.range((known + 1, NodeId(0))..) {
            let Some(entry) = self.entries.get(id) else { continue };
            match self.info_positions.get(id) {
                Some(described) if *described <= known => {
                    since.states.push((*id, entry.member.up));
                }
                _ => since.members.push(Arc::clone(&entry.member)),
            }
        }
        let removals = self.removals.iter().rev().take_while(|(at, _)| *at > known);
        let gone = removals.map(|(_, id)| *id).filter(|id| self.entries.get(id).is_none());
        if !from_scratch {
            since.removed.extend(gone);
        }
        since
    }
}

/// Whether a member may be forgotten to make room. Super-nodes may not: the tier needs their
/// addresses.
fn is_evictable(entry: &MemberEntry) -> bool {
    !entry.member.up && entry.member.role == Role::Node
}

impl From<&MemberEntry> for v1::MemberRow {
    fn from(entry: &MemberEntry) -> Self {
        let MemberEntry { member, session_id, super_node, position } = entry;
        let facts = v1::PutMember {
            node: Some((&**member).into()),
            session_id: *session_id,
            super_node_id: super_node.0,
        };
        Self { facts: Some(facts), up: member.up, position: *position }
    }
}

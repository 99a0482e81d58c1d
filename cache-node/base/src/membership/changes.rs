//! PURE. Applies changes of the view. In a large cluster, a whole view has more than a megabyte, and
//! every member that comes or goes changes it: nodes only receive the differences.
//!
//! Invariants: a view changes only when all parts of a change are here; what is known already never
//! replaces something newer; a node that has missed something notices it by the number of members.

use std::collections::{BTreeMap, BTreeSet};

use shoal_proto::NodeId;
use shoal_proto::limits::{MEMBERS_MAX, VIEW_PARTS_MAX};
use shoal_proto::wire::{WireError, v1};

use super::{ClusterView, Member, Role};

/// What a node knows of the changes of its view.
#[derive(Debug, Default)]
pub struct ViewChanges {
    parts: Vec<v1::ViewChange>,
    position: u64,
}

impl ViewChanges {
    /// The position up to which all changes of members are known; 0 if none are.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The view no longer follows from changes: the next one must begin from scratch.
    pub fn forget(&mut self) {
        *self = Self::default();
    }

    /// Adds a part of a change; returns the changed `view` after the last part.
    ///
    /// # Errors
    /// When a part breaks a limit, or the result has another number of members than the
    /// super-node's view. The next change must then begin from scratch.
    pub fn take(
        &mut self,
        view: &ClusterView,
        part: v1::ViewChange,
    ) -> Result<Option<ClusterView>, WireError> {
        let continues = part.continues;
        self.parts.push(part);
        if continues && self.parts.len() < VIEW_PARTS_MAX {
            return Ok(None);
        }
        let parts = std::mem::take(&mut self.parts);
        let applied = self.apply(view, parts);
        if applied.is_err() {
            self.forget();
        }
        applied.map(Some)
    }

    fn apply(
        &mut self,
        view: &ClusterView,
        parts: Vec<v1::ViewChange>,
    ) -> Result<ClusterView, WireError> {
        let Some(last) = parts.last() else { return Ok(view.clone()) };
        let (position, count) = (last.members_position, last.members_count as usize);
        let newer = last.epoch >= view.epoch;
        let voters: BTreeSet<NodeId> = match newer {
            true => last.voter_node_ids.iter().copied().map(NodeId).collect(),
            false => view.voters().map(|member| member.id).collect(),
        };
        let mut next = view.clone();
        if newer {
            next.leader = Some(NodeId(last.leader_node_id)).filter(|id| id.0 != 0);
            (next.epoch, next.term) = (last.epoch, last.term);
        }
        let mut members = match position >= self.position {
            true => merge(&view.members, parts)?,
            // A super-node that is behind.
            false => view.members.to_vec(),
        };
        if position >= self.position && members.len() != count {
            let expected = format!("{count}, as the super-node counts");
            return Err(WireError::field("members", members.len(), expected));
        }
        for member in &mut members {
            member.voter = member.role == Role::Super && voters.contains(&member.id);
        }
        next.members = members.into();
        self.position = self.position.max(position);
        Ok(next)
    }
}

fn merge(known: &[Member], parts: Vec<v1::ViewChange>) -> Result<Vec<Member>, WireError> {
    let is_whole = parts.first().is_some_and(|part| part.from_scratch);
    let known = if is_whole { &[] } else { known };
    let find = |id: NodeId| known.binary_search_by_key(&id, |member| member.id).ok();
    let mut changed: BTreeMap<NodeId, Option<Member>> = BTreeMap::new();
    for part in parts {
        let states = [(true, part.up), (false, part.down)];
        for (up, id) in
            states.into_iter().flat_map(|(up, ids)| ids.into_iter().map(move |id| (up, id)))
        {
            let id = NodeId(id);
            let before = changed.remove(&id).unwrap_or_else(|| Some(known[find(id)?].clone()));
            changed.insert(id, before.map(|member| Member { up, ..member }));
        }
        for member in part.members {
            let member = Member::try_from(member)?;
            changed.insert(member.id, Some(member));
        }
        changed.extend(part.removed.into_iter().map(|id| (NodeId(id), None)));
        if changed.len() > 2 * MEMBERS_MAX {
            let expected = format!("at most {MEMBERS_MAX} members");
            return Err(WireError::field("members", changed.len(), expected));
        }
    }
    let kept = known.iter().filter(|member| !changed.contains_key(&member.id)).cloned();
    let mut members: Vec<Member> = kept.collect();
    members.extend(changed.into_values().flatten());
    members.sort_by_key(|member| member.id);
    match members.len() <= MEMBERS_MAX {
        true => Ok(members),
        false => Err(WireError::field("members", members.len(), format!("at most {MEMBERS_MAX}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64) -> v1::Member {
        v1::Member::from(&Member::node(NodeId(id), format!("n{id}")))
    }

    fn change(position: u64, members: &[u64], members_count: u32) -> v1::ViewChange {
        v1::ViewChange {
            epoch: position,
            members_position: position,
            members: members.iter().copied().map(member).collect(),
            members_count,
            ..Default::default()
        }
    }

    fn ids(view: &ClusterView) -> Vec<(u64, bool)> {
        view.members.iter().map(|member| (member.id.0, member.up)).collect()
    }

    /// Takes a complete change.
    fn take(changes: &mut ViewChanges, view: &mut ClusterView, change: v1::ViewChange) {
        *view = changes.take(view, change).unwrap().unwrap();
    }

    #[test]
    fn members_come_change_and_go() {
        let (mut changes, mut view) = (ViewChanges::default(), ClusterView::default());
        let first = v1::ViewChange { from_scratch: true, ..change(3, &[5, 1, 3], 3) };
        take(&mut changes, &mut view, first);
        assert_eq!(ids(&view), [(1, true), (3, true), (5, true)]);
        let second = v1::ViewChange { down: vec![1], removed: vec![5], ..change(7, &[4], 3) };
        take(&mut changes, &mut view, second);
        assert_eq!(ids(&view), [(1, false), (3, true), (4, true)]);
        assert_eq!((changes.position(), view.epoch), (7, 7));
        take(&mut changes, &mut view, v1::ViewChange { up: vec![1], ..change(8, &[], 3) });
        assert_eq!(ids(&view)[0], (1, true));
    }

    #[test]
    fn parts_count_together() {
        let (mut changes, mut view) = (ViewChanges::default(), ClusterView::default());
        let (scratch, more) = (true, true);
        let part = v1::ViewChange { from_scratch: scratch, continues: more, ..change(3, &[1], 2) };
        assert_eq!(changes.take(&view, part).unwrap(), None);
        take(&mut changes, &mut view, v1::ViewChange { down: vec![1], ..change(3, &[2], 2) });
        assert_eq!(ids(&view), [(1, false), (2, true)]);
    }

    #[test]
    fn what_a_late_super_node_knows_replaces_nothing() {
        let (mut changes, mut view) = (ViewChanges::default(), ClusterView::default());
        let first = v1::ViewChange { from_scratch: true, ..change(9, &[1, 2], 2) };
        take(&mut changes, &mut view, first);
        take(&mut changes, &mut view, v1::ViewChange { down: vec![1], ..change(8, &[], 7) });
        assert_eq!((ids(&view), changes.position()), (vec![(1, true), (2, true)], 9));
    }

    #[test]
    fn a_gap_is_noticed() {
        let (mut changes, mut view) = (ViewChanges::default(), ClusterView::default());
        let first = v1::ViewChange { from_scratch: true, ..change(3, &[1, 2], 2) };
        take(&mut changes, &mut view, first);
        let error = changes.take(&view, change(9, &[4], 4)).unwrap_err();
        assert_eq!((error.field, changes.position()), ("members", 0));
    }

    #[test]
    fn the_super_nodes_that_vote_are_named() {
        let (mut changes, mut view) = (ViewChanges::default(), ClusterView::default());
        let mut first = v1::ViewChange { from_scratch: true, ..change(3, &[1, 2, 3], 3) };
        for member in &mut first.members[..2] {
            member.info.as_mut().unwrap().role = v1::Role::Super.into();
        }
        first.voter_node_ids = vec![1, 3];
        take(&mut changes, &mut view, first);
        assert_eq!(view.voters().map(|member| member.id.0).collect::<Vec<_>>(), [1]);
        take(
            &mut changes,
            &mut view,
            v1::ViewChange { voter_node_ids: vec![2], ..change(4, &[], 3) },
        );
        assert_eq!(view.voters().map(|member| member.id.0).collect::<Vec<_>>(), [2]);
    }
}

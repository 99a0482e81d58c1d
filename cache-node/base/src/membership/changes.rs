//! PURE. Applies incremental changes to the cluster view. In a large cluster the full view exceeds
//! a megabyte, and every member that joins or leaves changes it, so nodes receive only the
//! differences.
//!
//! Invariants: the view changes only when all pieces of a change have arrived; older data never
//! replaces newer data; a node detects a missed change by the number of members.

use std::collections::{BTreeMap, BTreeSet};

use shoal_proto::NodeId;
use shoal_proto::limits::{MEMBERS_MAX, VIEW_PIECES_MAX};
use shoal_proto::wire::{WireError, v1};

use super::{ClusterView, Member, Role};

/// Collects the pieces of a view change, and tracks the position of the last one applied.
#[derive(Debug, Default)]
pub struct ViewChanges {
    pieces: Vec<v1::ViewChange>,
    position: u64,
}

impl ViewChanges {
    /// The position up to which all changes of members are known; 0 if none are.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Resets the state: the next change must be a full view.
    pub fn reset(&mut self) {
        *self = Self::default();
    }

    /// Adds a piece of a change; returns the changed `view` after the last piece.
    ///
    /// # Errors
    /// When a piece exceeds a limit, or the result's member count differs from that of the
    /// super-node's view. The next change must then be a full view.
    pub fn add_piece(
        &mut self,
        view: &ClusterView,
        piece: v1::ViewChange,
    ) -> Result<Option<ClusterView>, WireError> {
        let continues = piece.continues;
        self.pieces.push(piece);
        if continues && self.pieces.len() < VIEW_PIECES_MAX {
            return Ok(None);
        }
        let pieces = std::mem::take(&mut self.pieces);
        let applied = self.apply(view, pieces);
        if applied.is_err() {
            self.reset();
        }
        applied.map(Some)
    }

    fn apply(
        &mut self,
        view: &ClusterView,
        pieces: Vec<v1::ViewChange>,
    ) -> Result<ClusterView, WireError> {
        let Some(last) = pieces.last() else { return Ok(view.clone()) };
        let position = last.members_position;
        let count = last.members_count as usize;
        let newer = last.epoch >= view.epoch;
        let voters: BTreeSet<NodeId> = if newer {
            last.voter_node_ids.iter().copied().map(NodeId).collect()
        } else {
            view.voters().map(|member| member.id).collect()
        };
        let mut next = view.clone();
        if newer {
            next.leader = Some(NodeId(last.leader_node_id)).filter(|id| id.0 != 0);
            next.epoch = last.epoch;
            next.term = last.term;
        }
        let mut members = if position >= self.position {
            merge(&view.members, pieces)?
        } else {
            // The change comes from a super-node that is lagging: keep the known members.
            view.members.to_vec()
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

fn merge(known: &[Member], pieces: Vec<v1::ViewChange>) -> Result<Vec<Member>, WireError> {
    let is_full_view = pieces.first().is_some_and(|piece| piece.from_scratch);
    let known = if is_full_view { &[] } else { known };
    let find = |id: NodeId| known.binary_search_by_key(&id, |member| member.id).ok();
    let mut changed: BTreeMap<NodeId, Option<Member>> = BTreeMap::new();
    for piece in pieces {
        let states = [(true, piece.up), (false, piece.down)];
        for (up, id) in
            states.into_iter().flat_map(|(up, ids)| ids.into_iter().map(move |id| (up, id)))
        {
            let id = NodeId(id);
            let before = changed.remove(&id).unwrap_or_else(|| Some(known[find(id)?].clone()));
            changed.insert(id, before.map(|member| Member { up, ..member }));
        }
        for member in piece.members {
            let member = Member::try_from(member)?;
            changed.insert(member.id, Some(member));
        }
        changed.extend(piece.removed.into_iter().map(|id| (NodeId(id), None)));
        if changed.len() > 2 * MEMBERS_MAX {
            let expected = format!("at most {MEMBERS_MAX} members");
            return Err(WireError::field("members", changed.len(), expected));
        }
    }
    let kept = known.iter().filter(|member| !changed.contains_key(&member.id)).cloned();
    let mut members: Vec<Member> = kept.collect();
    members.extend(changed.into_values().flatten());
    members.sort_by_key(|member| member.id);
    if members.len() <= MEMBERS_MAX {
        Ok(members)
    } else {
        Err(WireError::field("members", members.len(), format!("at most {MEMBERS_MAX}")))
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

    /// Applies a change that has a single piece.
    fn apply_change(changes: &mut ViewChanges, view: &mut ClusterView, change: v1::ViewChange) {
        *view = changes.add_piece(view, change).unwrap().unwrap();
    }

    #[test]
    fn members_are_added_updated_and_removed() {
        let mut changes = ViewChanges::default();
        let mut view = ClusterView::default();
        let first = v1::ViewChange { from_scratch: true, ..change(3, &[5, 1, 3], 3) };
        apply_change(&mut changes, &mut view, first);
        assert_eq!(ids(&view), [(1, true), (3, true), (5, true)]);
        let second = v1::ViewChange { down: vec![1], removed: vec![5], ..change(7, &[4], 3) };
        apply_change(&mut changes, &mut view, second);
        assert_eq!(ids(&view), [(1, false), (3, true), (4, true)]);
        assert_eq!((changes.position(), view.epoch), (7, 7));
        apply_change(&mut changes, &mut view, v1::ViewChange { up: vec![1], ..change(8, &[], 3) });
        assert_eq!(ids(&view)[0], (1, true));
    }

    #[test]
    fn change_is_applied_after_its_last_piece() {
        let mut changes = ViewChanges::default();
        let mut view = ClusterView::default();
        let scratch = true;
        let more = true;
        let piece = v1::ViewChange { from_scratch: scratch, continues: more, ..change(3, &[1], 2) };
        assert_eq!(changes.add_piece(&view, piece).unwrap(), None);
        apply_change(
            &mut changes,
            &mut view,
            v1::ViewChange { down: vec![1], ..change(3, &[2], 2) },
        );
        assert_eq!(ids(&view), [(1, false), (2, true)]);
    }

    #[test]
    fn change_from_lagging_super_node_is_ignored() {
        let mut changes = ViewChanges::default();
        let mut view = ClusterView::default();
        let first = v1::ViewChange { from_scratch: true, ..change(9, &[1, 2], 2) };
        apply_change(&mut changes, &mut view, first);
        apply_change(
            &mut changes,
            &mut view,
            v1::ViewChange { down: vec![1], ..change(8, &[], 7) },
        );
        assert_eq!((ids(&view), changes.position()), (vec![(1, true), (2, true)], 9));
    }

    #[test]
    fn missed_change_is_detected() {
        let mut changes = ViewChanges::default();
        let mut view = ClusterView::default();
        let first = v1::ViewChange { from_scratch: true, ..change(3, &[1, 2], 2) };
        apply_change(&mut changes, &mut view, first);
        let error = changes.add_piece(&view, change(9, &[4], 4)).unwrap_err();
        assert_eq!((error.field, changes.position()), ("members", 0));
    }

    #[test]
    fn only_listed_super_nodes_become_voters() {
        let mut changes = ViewChanges::default();
        let mut view = ClusterView::default();
        let mut first = v1::ViewChange { from_scratch: true, ..change(3, &[1, 2, 3], 3) };
        for member in &mut first.members[..2] {
            member.info.as_mut().unwrap().role = v1::Role::Super.into();
        }
        first.voter_node_ids = vec![1, 3];
        apply_change(&mut changes, &mut view, first);
        assert_eq!(view.voters().map(|member| member.id.0).collect::<Vec<_>>(), [1]);
        apply_change(
            &mut changes,
            &mut view,
            v1::ViewChange { voter_node_ids: vec![2], ..change(4, &[], 3) },
        );
        assert_eq!(view.voters().map(|member| member.id.0).collect::<Vec<_>>(), [2]);
    }
}

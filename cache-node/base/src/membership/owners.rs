//! PURE. Decides on which nodes an object belongs. Each key ranks the nodes that are up and not
//! draining, and the first is its *owner*.
//!
//! Invariants: a copy is a *duplicate* only if a node of higher rank has one too, so two nodes never
//! give up their copies for each other. A node that joins or leaves changes the owner only of the keys
//! that it ranks first.

use std::cmp::Reverse;

use shoal_proto::{NodeId, ObjectKey};

use super::{ClusterView, Member};

/// A node that should take a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyTarget {
    /// The node.
    pub node: NodeId,
    /// The node takes the copy only if it has spare room.
    pub is_spare: bool,
}

impl CopyTarget {
    /// A target that must take the copy, even if it has to evict other objects.
    pub fn required(node: NodeId) -> Self {
        Self { node, is_spare: false }
    }
}

/// Higher is better. Every miss scores all nodes, so this is much cheaper than the hash for homes.
fn score(key: &ObjectKey, node: NodeId) -> u64 {
    let scramble = |value: u64| {
        let value = (value ^ (value >> 31)).wrapping_mul(0xd6e8_feb8_6659_fd93);
        (value ^ (value >> 29)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    };
    let of_key = key.as_bytes().first_chunk().copied().map_or(0, u64::from_le_bytes);
    scramble(scramble(node.0) ^ of_key)
}

/// Sorts nodes by their rank for a key, highest first.
pub fn rank(key: &ObjectKey, nodes: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
    let mut nodes: Vec<_> = nodes.into_iter().collect();
    nodes.sort_unstable_by_key(|node| Reverse(score(key, *node)));
    nodes
}

/// The node that keeps a key's object in a full cluster.
pub fn find_owner<'a>(view: &'a ClusterView, key: &ObjectKey) -> Option<&'a Member> {
    view.nodes_staying().max_by_key(|node| score(key, node.id))
}

/// The node from which `me` reads a key's small object; `None` if `me` owns it. Each zone reads through
/// its highest-ranked node, so that popular content enters the zone once.
pub fn find_source<'a>(view: &'a ClusterView, key: &ObjectKey, me: NodeId) -> Option<&'a Member> {
    let zone = &view.member(me)?.zone;
    let near = view.nodes_staying().filter(|node| node.zone == *zone);
    let first = near.max_by_key(|node| score(key, node.id)).filter(|node| node.id != me);
    first.or_else(|| find_owner(view, key)).filter(|node| node.id != me)
}

/// The nodes that should copy an object that `me` has filled. If `me` has no spare room, only the owner
/// is selected.
pub fn select_copy_targets(
    view: &ClusterView,
    key: &ObjectKey,
    me: NodeId,
    copies: usize,
    has_room: bool,
) -> Vec<CopyTarget> {
    let owner = find_owner(view, key).map(|owner| owner.id);
    let (ranked, count) = if has_room {
        (rank(key, view.nodes_staying().map(|node| node.id)), copies.saturating_sub(1))
    } else {
        (Vec::from_iter(owner), 1)
    };
    let others = ranked.into_iter().filter(|node| *node != me).take(count);
    others.map(|node| CopyTarget { node, is_spare: Some(node) != owner }).collect()
}

/// Returns the holder that outranks `me`, if any. The copy on `me` is then a duplicate.
pub fn find_better_holder(
    view: &ClusterView,
    key: &ObjectKey,
    me: NodeId,
    holders: &[NodeId],
) -> Option<NodeId> {
    let staying = holders.iter().copied().filter(|node| view.is_staying(*node));
    staying.max_by_key(|node| score(key, *node)).filter(|it| score(key, *it) > score(key, me))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_view(nodes: u64) -> ClusterView {
        let node = |id: u64| Member { zone: (id % 3).to_string(), ..Member::node(NodeId(id), "a") };
        ClusterView { members: (1..=nodes).map(node).collect(), ..ClusterView::default() }
    }

    fn list_keys() -> impl Iterator<Item = ObjectKey> {
        (0..6_000_u32).map(|number| ObjectKey::new(blake3::hash(&number.to_le_bytes()).into()))
    }

    #[test]
    fn nodes_own_equal_shares_and_a_new_node_moves_only_its_own() {
        let (before, after, mut counts) = (build_view(11), build_view(12), [0; 12]);
        for key in list_keys() {
            let [old, new] = [&before, &after].map(|view| find_owner(view, &key).unwrap().id.0);
            assert!(new == old || new == 12);
            counts[new as usize - 1] += 1;
        }
        assert!(counts.iter().all(|count| (430..570).contains(count)), "{counts:?}");
    }

    #[test]
    fn exactly_one_staying_holder_has_no_duplicate() {
        let mut members = build_view(6).members.to_vec();
        (members[0].draining, members[1].up) = (true, false);
        let view = ClusterView { members: members.into(), ..ClusterView::default() };
        let holders = [1, 2, 3, 4, 5].map(NodeId);
        for key in list_keys() {
            let is_last = |me: &&NodeId| find_better_holder(&view, &key, **me, &holders).is_none();
            assert_eq!(holders[2..].iter().filter(is_last).count(), 1);
        }
    }

    #[test]
    fn one_node_per_zone_reads_from_another_zone() {
        let view = build_view(12);
        for key in list_keys().take(300) {
            let crosses =
                |me: &&Member| find_source(&view, &key, me.id).is_some_and(|it| it.zone != me.zone);
            assert_eq!(view.members.iter().filter(crosses).count(), 2);
        }
    }

    #[test]
    fn a_full_node_requests_only_the_owners_copy() {
        let (view, key) = (build_view(5), ObjectKey::new([9; 32]));
        let ranked = rank(&key, (1..=5).map(NodeId));
        let target = |at: usize| CopyTarget { node: ranked[at], is_spare: at > 0 };
        let select = |at: usize, copies, has_room| {
            select_copy_targets(&view, &key, ranked[at], copies, has_room)
        };
        assert_eq!(select(4, 3, true), [target(0), target(1)]);
        assert_eq!(select(0, 2, true), [target(1)]);
        assert_eq!([select(4, 3, false), select(4, 1, false)], [[target(0)]; 2]);
        assert_eq!([select(0, 3, false), select(4, 1, true)], [[]; 2]);
    }
}

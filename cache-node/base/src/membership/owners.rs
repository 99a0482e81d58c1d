//! PURE. The rank by which all copies are placed. Each key orders the nodes that are up and not
//! draining, and the first is its *owner*. A node owns keys in proportion to its capacity.
//!
//! Each node draws an exponentially distributed distance from the key, which is divided by its weight;
//! the nearest node ranks first. With equal weights, that is the order of release 0.3.
//!
//! Invariants: nodes of all releases derive the same order from a view, because all weights are equal
//! while a node that is up reports no capacity. A node that joins, leaves or changes its capacity
//! moves no key between two other nodes.

use shoal_proto::{NodeId, ObjectKey};

use super::{ClusterView, Member};

/// Capacities keep this many leading bits, so a step is at most 3 %. A default budget depends on the
/// disk's free space, and equal machines should still get equal weights.
const CAPACITY_BITS: u32 = 6;

/// The capacity in MiB that a node with this budget reports; at least 1.
pub fn round_capacity(budget_bytes: u64) -> u32 {
    let mib = u32::try_from(budget_bytes >> 20).unwrap_or(u32::MAX).max(1);
    let dropped_bits = (mib.ilog2() + 1).saturating_sub(CAPACITY_BITS);
    (mib >> dropped_bits) << dropped_bits
}

/// A node's distance from a key. The nearest node ranks first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyDistance {
    /// The bits of a float that is not negative, which sort like its value.
    weighted_bits: u64,
    /// Breaks ties.
    drawn: u64,
}

impl KeyDistance {
    /// Measures the distance of a node whose `weight` is at least 1.
    pub fn measure(key: &ObjectKey, node: NodeId, weight: u32) -> Self {
        let drawn = draw_number(key, node);
        let weighted = (-to_fraction(drawn)).ln_1p().abs() / f64::from(weight);
        Self { weighted_bits: weighted.to_bits(), drawn }
    }
}

/// A uniform number. Every miss draws one per node, so this is much cheaper than the hash for homes.
fn draw_number(key: &ObjectKey, node: NodeId) -> u64 {
    let scramble = |value: u64| {
        let value = (value ^ (value >> 31)).wrapping_mul(0xd6e8_feb8_6659_fd93);
        (value ^ (value >> 29)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    };
    let of_key = key.as_bytes().first_chunk().copied().map_or(0, u64::from_le_bytes);
    !scramble(scramble(node.0) ^ of_key)
}

/// Maps a number to `[0, 1)`, in steps that are far larger than the error of a logarithm.
fn to_fraction(drawn: u64) -> f64 {
    f64::from((drawn >> 32) as u32) / (f64::from(u32::MAX) + 1.0)
}

/// The order of a view's nodes, for any key.
#[derive(Clone, Copy, Debug)]
pub struct NodeRank<'a> {
    view: &'a ClusterView,
    is_weighted: bool,
}

impl<'a> NodeRank<'a> {
    /// Reads all members once, so reuse the result for many keys.
    pub fn new(view: &'a ClusterView) -> Self {
        Self { view, is_weighted: view.nodes_up().all(|node| node.capacity_mib > 0) }
    }

    /// The view whose nodes are ranked.
    pub fn view(self) -> &'a ClusterView {
        self.view
    }

    /// False while a node of release 0.3 or earlier is up.
    pub fn is_weighted(self) -> bool {
        self.is_weighted
    }

    /// Measures any member's distance, also if it is down or drains.
    pub fn measure(self, key: &ObjectKey, node: &Member) -> KeyDistance {
        KeyDistance::measure(key, node.id, self.weigh(node))
    }

    /// Lists the nodes that stay, the owner first.
    pub fn list_nodes(self, key: &ObjectKey) -> Vec<NodeId> {
        let mut nodes: Vec<_> = self.view.nodes_staying().collect();
        nodes.sort_by_cached_key(|node| self.measure(key, node));
        nodes.into_iter().map(|node| node.id).collect()
    }

    /// The node that keeps a key's object in a full cluster.
    pub fn find_owner(self, key: &ObjectKey) -> Option<&'a Member> {
        self.find_first(key, self.view.nodes_staying())
    }

    /// Finds the node of highest rank. Among N nodes, this takes about ln N logarithms.
    pub fn find_first(
        self,
        key: &ObjectKey,
        mut nodes: impl Iterator<Item = &'a Member>,
    ) -> Option<&'a Member> {
        let mut first = nodes.next()?;
        let mut nearest = self.measure(key, first);
        for node in nodes {
            // x is a lower bound of -ln(1 - x).
            let limit = f64::from_bits(nearest.weighted_bits) * f64::from(self.weigh(node));
            if to_fraction(draw_number(key, node.id)) > limit {
                continue;
            }
            let distance = self.measure(key, node);
            if distance < nearest {
                first = node;
                nearest = distance;
            }
        }
        Some(first)
    }

    fn weigh(self, node: &Member) -> u32 {
        if self.is_weighted { node.capacity_mib.max(1) } else { 1 }
    }
}

/// Like [`NodeRank::find_owner`], for a single key.
pub fn find_owner<'a>(view: &'a ClusterView, key: &ObjectKey) -> Option<&'a Member> {
    NodeRank::new(view).find_owner(key)
}

/// The node from which `me` reads a key's small object; `None` if `me` owns it. Each zone reads through
/// its highest-ranked node, so that popular content enters the zone once.
pub fn find_source<'a>(view: &'a ClusterView, key: &ObjectKey, me: NodeId) -> Option<&'a Member> {
    let rank = NodeRank::new(view);
    let zone = &view.member(me)?.zone;
    let near = view.nodes_staying().filter(|node| node.zone == *zone);
    let first = rank.find_first(key, near).filter(|node| node.id != me);
    first.or_else(|| rank.find_owner(key)).filter(|node| node.id != me)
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
        let before = build_view(11);
        let after = build_view(12);
        let mut counts = [0; 12];
        for key in list_keys() {
            let [old, new] = [&before, &after].map(|view| find_owner(view, &key).unwrap().id.0);
            assert!(new == old || new == 12);
            counts[new as usize - 1] += 1;
        }
        assert!(counts.iter().all(|count| (430..570).contains(count)), "{counts:?}");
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

    fn build_sized_view(capacities: &[u32]) -> ClusterView {
        let members = (1..).zip(capacities).map(|(id, capacity_mib)| Member {
            capacity_mib: *capacity_mib,
            ..Member::node(NodeId(id), "a")
        });
        ClusterView { members: members.collect(), ..ClusterView::default() }
    }

    #[test]
    fn shares_follow_capacities_and_a_larger_disk_only_gains_keys() {
        let before = build_sized_view(&[16, 32, 16, 48]);
        let after = build_sized_view(&[16, 32, 96, 48]);
        let mut counts = [0_u32; 4];
        for key in list_keys() {
            let [old, new] = [&before, &after].map(|view| find_owner(view, &key).unwrap().id.0);
            assert!(new == old || new == 3);
            assert_eq!(NodeRank::new(&after).list_nodes(&key)[0].0, new);
            counts[new as usize - 1] += 1;
        }
        for (count, expected) in counts.into_iter().zip([500, 1_000, 3_000, 1_500]) {
            assert!(count.abs_diff(expected) < 120, "{counts:?}");
        }
    }

    #[test]
    fn equal_capacities_and_mixed_releases_keep_the_order_of_release_0_3() {
        let scramble = |value: u64| {
            let value = (value ^ (value >> 31)).wrapping_mul(0xd6e8_feb8_6659_fd93);
            (value ^ (value >> 29)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        };
        let views = [[900; 5], [16, 0, 96, 900, 1]].map(|sizes| build_sized_view(&sizes));
        for key in list_keys() {
            let prefix = u64::from_le_bytes(*key.as_bytes().first_chunk().unwrap());
            let mut released = [1, 2, 3, 4, 5].map(NodeId);
            released.sort_by_key(|node| std::cmp::Reverse(scramble(scramble(node.0) ^ prefix)));
            for view in &views {
                assert_eq!(NodeRank::new(view).list_nodes(&key), released);
                assert_eq!(find_owner(view, &key).unwrap().id, released[0]);
            }
        }
    }

    #[test]
    fn similar_budgets_give_one_capacity() {
        assert_eq!([0, 16 << 20, 96 << 20].map(round_capacity), [1, 16, 96]);
        assert_eq!(round_capacity(900 << 30), round_capacity(905 << 30));
        assert!(round_capacity(u64::MAX) > round_capacity(1 << 50));
    }
}

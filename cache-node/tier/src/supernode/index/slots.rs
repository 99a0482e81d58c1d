//! PURE. Slots: small numbers that represent nodes in lists of holders.
//!
//! With slots and merge operators, a change of holders writes a few bytes and reads nothing. There
//! are 65,535 slots. The scan that frees the slots of removed nodes may take an hour.
//!
//! Invariants: a node has at most one slot, and a slot belongs to at most one node. The slot of a
//! removed node is *void*: readers ignore its holdings, nothing is added to it, and it is assigned
//! again only after all of its holdings have been removed.

use std::collections::{BTreeMap, HashMap};

use shoal_proto::NodeId;
use shoal_proto::wire::v1;

use super::slot_list::Slot;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SlotEntry {
    node: NodeId,
    /// The position at which the node was removed.
    void_since: Option<u64>,
    partials: bool,
}

/// A slot whose node was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoidSlot {
    /// The slot number.
    pub slot: Slot,
    /// The position since which it is void.
    pub since: u64,
    /// It may have partial holdings.
    pub partials: bool,
}

impl From<VoidSlot> for v1::VoidSlot {
    fn from(void: VoidSlot) -> Self {
        Self { slot: void.slot.into(), since: void.since }
    }
}

/// All slots in use.
#[derive(Clone, Debug, Default)]
pub(super) struct SlotTable {
    entries: BTreeMap<Slot, SlotEntry>,
    by_node: HashMap<NodeId, Slot>,
    with_partials: usize,
    /// All slots below this one are taken.
    free_from: Slot,
}

impl SlotTable {
    /// Returns the node's slot, and whether it is new; `None` if all are taken.
    pub(super) fn assign(&mut self, node: NodeId) -> Option<(Slot, bool)> {
        if let Some(slot) = self.by_node.get(&node) {
            return Some((*slot, false));
        }
        let slot = self.first_free()?;
        self.entries.insert(slot, SlotEntry { node, void_since: None, partials: false });
        self.by_node.insert(node, slot);
        self.free_from = slot;
        Some((slot, true))
    }

    /// The number of nodes that have a slot.
    pub(super) fn count_nodes(&self) -> usize {
        self.by_node.len()
    }

    /// The smallest free slot, since small numbers make short lists.
    fn first_free(&self) -> Option<Slot> {
        (self.free_from.max(1)..=Slot::MAX).find(|slot| !self.entries.contains_key(slot))
    }

    /// Whether the node has a slot or can have one.
    pub(super) fn has_room_for(&self, node: NodeId) -> bool {
        self.by_node.contains_key(&node) || self.first_free().is_some()
    }

    /// Makes the slot of a removed node void, and returns it.
    pub(super) fn void(&mut self, node: NodeId, position: u64) -> Option<Slot> {
        let slot = self.by_node.remove(&node)?;
        self.entries.get_mut(&slot)?.void_since = Some(position);
        Some(slot)
    }

    /// Frees the slot if it became void at position `since`; returns whether it did.
    pub(super) fn free(&mut self, slot: Slot, since: u64) -> bool {
        let void = self.is_void(slot, since);
        if void && self.entries.remove(&slot).is_some_and(|entry| entry.partials) {
            self.with_partials -= 1;
        }
        if void {
            self.free_from = self.free_from.min(slot);
        }
        void
    }

    /// Whether the slot is void and became so at position `since`.
    pub(super) fn is_void(&self, slot: Slot, since: u64) -> bool {
        self.entries.get(&slot).is_some_and(|entry| entry.void_since == Some(since))
    }

    /// Notes that the slot has partial holdings; returns whether that is new.
    pub(super) fn mark_has_partials(&mut self, slot: Slot) -> bool {
        let entry = self.entries.get_mut(&slot);
        let new = entry.is_some_and(|entry| !std::mem::replace(&mut entry.partials, true));
        self.with_partials += usize::from(new);
        new
    }

    /// Whether any slot may have partial holdings.
    pub(super) fn any_partials(&self) -> bool {
        self.with_partials > 0
    }

    /// Whether the slot may have partial holdings.
    pub(super) fn has_partials(&self, slot: Slot) -> bool {
        self.entries.get(&slot).is_some_and(|entry| entry.partials)
    }

    /// A node's slot.
    pub(super) fn find(&self, node: NodeId) -> Option<Slot> {
        self.by_node.get(&node).copied()
    }

    /// The node of a slot; `None` for void and unknown ones.
    pub(super) fn node(&self, slot: Slot) -> Option<NodeId> {
        let entry = self.entries.get(&slot)?;
        entry.void_since.is_none().then_some(entry.node)
    }

    /// The void slots.
    pub(super) fn voids(&self) -> impl Iterator<Item = VoidSlot> {
        self.entries.iter().filter_map(|(slot, entry)| {
            let since = entry.void_since?;
            Some(VoidSlot { slot: *slot, since, partials: entry.partials })
        })
    }

    /// Restores a written slot.
    pub(super) fn restore(&mut self, slot: Slot, row: v1::SlotRow) {
        let v1::SlotRow { node_id, void_since, partials } = row;
        let node = NodeId(node_id);
        let void_since = (void_since != 0).then_some(void_since);
        self.entries.insert(slot, SlotEntry { node, void_since, partials });
        self.with_partials += usize::from(partials);
        if void_since.is_none() {
            self.by_node.insert(node, slot);
        }
    }

    /// Returns a slot's row; `None` if it is free.
    pub(super) fn row(&self, slot: Slot) -> Option<v1::SlotRow> {
        let SlotEntry { node, void_since, partials } = *self.entries.get(&slot)?;
        let void_since = void_since.unwrap_or_default();
        Some(v1::SlotRow { node_id: node.0, void_since, partials })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn void_slot_is_not_reassigned_until_freed() {
        let mut slots = SlotTable::default();
        assert_eq!(slots.assign(NodeId(5)), Some((1, true)));
        assert_eq!(slots.assign(NodeId(6)), Some((2, true)));
        assert_eq!(slots.assign(NodeId(5)), Some((1, false)));
        assert_eq!(slots.void(NodeId(5), 9), Some(1));
        assert_eq!(slots.void(NodeId(5), 10), None);
        assert_eq!((slots.node(1), slots.find(NodeId(5))), (None, None));
        assert_eq!(slots.assign(NodeId(5)), Some((3, true)), "not the void one");
        assert!(!slots.free(1, 8), "voided at another position");
        assert!(!slots.free(2, 9), "in use");
        assert!(slots.free(1, 9));
        assert_eq!(slots.assign(NodeId(7)), Some((1, true)), "the smallest");
    }

    #[test]
    fn slots_run_out() {
        let mut slots = SlotTable::default();
        for id in 1..=u64::from(Slot::MAX) {
            let slot = Slot::try_from(id).unwrap();
            slots.restore(slot, v1::SlotRow { node_id: id, void_since: 1, partials: false });
        }
        assert!(!slots.has_room_for(NodeId(70_000)));
        assert_eq!(slots.assign(NodeId(70_000)), None);
        assert!(slots.free(77, 1) && slots.has_room_for(NodeId(70_000)));
    }

    #[test]
    fn slots_round_trip_through_rows() {
        let mut slots = SlotTable::default();
        slots.assign(NodeId(5));
        slots.assign(NodeId(6));
        assert!(slots.mark_has_partials(2) && !slots.mark_has_partials(2));
        slots.void(NodeId(6), 4);
        let mut restored = SlotTable::default();
        (1..=2).for_each(|slot| restored.restore(slot, slots.row(slot).unwrap()));
        assert_eq!((&restored.entries, &restored.by_node), (&slots.entries, &slots.by_node));
        assert!(restored.any_partials());
        assert_eq!(
            restored.voids().collect::<Vec<_>>(),
            [VoidSlot { slot: 2, since: 4, partials: true }]
        );
        assert_eq!(slots.row(3), None);
        assert!(restored.free(2, 4) && !restored.any_partials());
    }
}

//! PURE. Tracks super-nodes that are down or have left the tier, whose members may still hold
//! leases for a while.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use shoal_base::membership::Role;
use shoal_proto::NodeId;

use super::super::index::MemberEntry;

/// The absent super-nodes, and when this super-node noticed each absence.
#[derive(Debug, Default)]
pub(in super::super) struct Absences {
    up: BTreeSet<NodeId>,
    since_ms: HashMap<NodeId, u64>,
}

impl Absences {
    /// Updates the absences from the index's entries and its retired super-nodes, which must be
    /// read after the entries. An absent super-node that is seen for the first time counts as just
    /// gone: it may have joined and left while this one was behind.
    pub(in super::super) fn update(
        &mut self,
        now_ms: u64,
        entries: &[MemberEntry],
        retired: &BTreeMap<NodeId, u64>,
    ) {
        let supers = || entries.iter().filter(|entry| entry.member.role == Role::Super);
        let up: BTreeSet<_> =
            supers().filter(|entry| entry.member.up).map(|entry| entry.member.id).collect();
        let down = supers().map(|entry| entry.member.id);
        let left = retired.keys().chain(&self.up).copied();
        let absent = down.chain(left).filter(|id| !up.contains(id));
        for id in absent.collect::<Vec<_>>() {
            self.since_ms.entry(id).or_insert(now_ms);
        }
        self.since_ms.retain(|id, _| !up.contains(id));
        self.up = up;
    }

    /// When the members of all absent super-nodes will have lost their leases; `None` if they
    /// already have.
    pub(in super::super) fn leases_end_ms(&self, now_ms: u64, blind_ms: u64) -> Option<u64> {
        let over = self.since_ms.values().map(|since| since + blind_ms);
        over.filter(|over| *over > now_ms).max()
    }
}

#[cfg(test)]
mod tests {
    use shoal_base::membership::Member;

    use super::*;

    fn entry(id: u64, up: bool) -> MemberEntry {
        let member = Member { role: Role::Super, up, ..Member::node(NodeId(id), format!("s{id}")) };
        MemberEntry { member: member.into(), session_id: id, super_node: NodeId(id), position: 1 }
    }

    #[test]
    fn absent_super_node_is_waited_for_once() {
        let mut absences = Absences::default();
        let mut update = |now_ms, entries: &[MemberEntry]| {
            absences.update(now_ms, entries, &BTreeMap::new());
            absences.leases_end_ms(now_ms, 50)
        };
        assert_eq!(update(100, &[entry(1, true), entry(2, true)]), None);
        assert_eq!(update(200, &[entry(1, true), entry(2, false)]), Some(250));
        assert_eq!(update(220, &[entry(1, true), entry(2, false)]), Some(250));
        assert_eq!(update(250, &[entry(1, true), entry(2, false)]), None);
        assert_eq!(update(300, &[entry(2, true)]), Some(350), "1 is no longer a member");
    }

    #[test]
    fn super_node_retired_before_it_was_seen_is_waited_for() {
        let mut absences = Absences::default();
        let retired = BTreeMap::from([(NodeId(1), 7)]);
        absences.update(100, &[], &BTreeMap::new());
        assert_eq!(absences.leases_end_ms(100, 50), None);
        // The retirement arrives with a snapshot: 1 was never seen here.
        absences.update(120, &[entry(2, true)], &retired);
        absences.update(140, &[entry(2, true)], &retired);
        assert_eq!(absences.leases_end_ms(140, 50), Some(170));
        assert_eq!(absences.leases_end_ms(170, 50), None);
    }
}

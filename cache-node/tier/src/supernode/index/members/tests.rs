//! Tests the member table: sessions, limits, and the changes since a position.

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
    let mut members = MemberTable::default();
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
    let mut members = MemberTable::default();
    members.put(1, &put(5, "a", 10));
    let changed = members.put(2, &put(6, "a", 11)).unwrap();
    assert_eq!(changed, ChangedMembers { nodes: vec![NodeId(5), NodeId(6)], renamed: false });
    assert_eq!(members.entries().count(), 1);
}

#[test]
fn a_live_members_id_cannot_be_taken() {
    let mut members = MemberTable::default();
    members.put(1, &put(5, "a", 10));
    assert_eq!(members.put(2, &put(5, "b", 11)), None);
    members.down(3, &down(5, 10));
    assert!(members.put(4, &put(5, "b", 12)).unwrap().renamed);
}

#[test]
fn members_are_bounded() {
    let mut members = MemberTable::default();
    for id in 1..=MEMBERS_MAX as u64 {
        members.put(id, &put(id, &format!("n{id}"), id)).unwrap();
    }
    assert_eq!(members.put(90_000, &put(99_999, "late", 1)), None);
    members.down(90_001, &down(7, 7)).unwrap();
    let changed = members.put(90_002, &put(99_999, "late", 1)).unwrap();
    assert_eq!(changed.nodes, [NodeId(7), NodeId(99_999)]);
    assert_eq!(members.entries().count(), MEMBERS_MAX);
}

#[test]
fn members_that_are_down_are_bounded() {
    let mut members = MemberTable::default();
    let count = DOWN_MEMBERS_MAX as u64 + 1;
    for id in 1..=count {
        members.put(id, &put(id, &format!("n{id}"), id)).unwrap();
    }
    for id in 1..=count {
        members.down(1_000 + id, &down(id, id)).unwrap();
    }
    assert_eq!(members.entries().count(), DOWN_MEMBERS_MAX);
    assert!(members.get(NodeId(1)).is_none());
}

#[test]
fn a_retired_super_node_cannot_rejoin() {
    let mut members = MemberTable::default();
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
    assert!(members.put(5, &put(5, "n", 13)).is_some(), "a plain node may reuse the id");
    assert_eq!(members.retired_at(NodeId(5)), Some(2));
}

#[test]
fn retired_super_nodes_are_bounded() {
    let mut members = MemberTable::default();
    let count = RETIRED_MAX as u64 + 1;
    for id in 1..count {
        assert_eq!(members.retire(id, &[id]).nodes, [NodeId(id)]);
    }
    assert_eq!(members.retire(count, &[count]).nodes, [NodeId(count), NodeId(1)]);
    assert_eq!((members.retired().len(), members.retired_at(NodeId(1))), (RETIRED_MAX, None));
}

/// Ids of changed members, of those with another state, and of removed ones.
fn since(members: &MemberTable, known: u64) -> (Vec<u64>, Vec<(u64, bool)>, Vec<u64>) {
    let MembersSince { members, states, removed, .. } = members.since(known);
    let states = states.into_iter().map(|(id, up)| (id.0, up)).collect();
    let ids = members.iter().map(|member| member.id.0).collect();
    (ids, states, removed.iter().map(|id| id.0).collect())
}

#[test]
fn changes_since_a_position_are_known() {
    let mut members = MemberTable::default();
    for id in 1..=4 {
        members.put(id, &put(id, &format!("n{id}"), id)).unwrap();
    }
    assert_eq!(since(&members, 0), (vec![1, 2, 3, 4], vec![], vec![]));
    assert!(members.since(0).from_scratch);
    members.down(5, &down(2, 2)).unwrap();
    assert_eq!(since(&members, 4), (vec![], vec![(2, false)], vec![]));
    assert_eq!(since(&members, 1), (vec![3, 4, 2], vec![], vec![]), "2 is new there");
    members.put(6, &put(2, "n2", 7)).unwrap();
    assert_eq!(since(&members, 4), (vec![], vec![(2, true)], vec![]), "only state changed");
    members.put(7, &put(9, "n3", 8)).unwrap();
    assert_eq!(since(&members, 6), (vec![9], vec![], vec![3]));
    let now = members.since(7);
    assert_eq!((now.members.len(), now.position, now.count), (0, 7, 4));
}

#[test]
fn removals_from_before_a_restart_are_not_known() {
    let mut members = MemberTable::default();
    members.put(1, &put(1, "n1", 1)).unwrap();
    members.put(2, &put(2, "n2", 2)).unwrap();
    members.put(3, &put(3, "n1", 3)).unwrap();
    let mut again = MemberTable::default();
    members.entries().for_each(|entry| again.restore(entry.into()).unwrap());
    assert!(!members.since(2).from_scratch && again.since(2).from_scratch);
    assert!(!again.since(3).from_scratch, "nothing has changed since then");
    assert_eq!(again.epoch(), members.epoch());
}

#[test]
fn a_moved_session_is_not_reported_to_other_members() {
    let mut members = MemberTable::default();
    members.put(1, &put(1, "n1", 1)).unwrap();
    members.put(2, &put(2, "n2", 2)).unwrap();
    for position in [3, 4] {
        members.put(position, &put(2, "n2", position)).unwrap();
        assert_eq!(since(&members, 2), (vec![], vec![], vec![]));
        assert_eq!(since(&members, 1), (vec![2], vec![], vec![]));
        assert_eq!(members.since(2).position, position);
    }
    members.down(5, &down(2, 4)).unwrap();
    assert_eq!(since(&members, 2), (vec![], vec![(2, false)], vec![]));
    assert_eq!(since(&members, 0), (vec![1, 2], vec![], vec![]), "each member is listed once");
}

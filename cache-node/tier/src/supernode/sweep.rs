//! PURE. On the leader: finds unresponsive super-nodes, and the members that have their session
//! with one of them.

use shoal_base::membership::Role;
use shoal_proto::NodeId;
use shoal_proto::wire::v1;

use super::index::MemberEntry;
use super::since::Since;

/// The unresponsive super-nodes. A new leader starts with none.
pub(super) type SilentSuperNodes = Since<NodeId>;

/// Returns the members that must be declared down: unresponsive super-nodes, and their members.
/// `is_responsive` reports whether a super-node has responded recently.
pub(super) fn find_silent(
    silent: &mut SilentSuperNodes,
    now_ms: u64,
    lease_ms: u64,
    me: NodeId,
    entries: &[MemberEntry],
    is_responsive: impl Fn(NodeId) -> bool,
) -> Vec<v1::MemberDown> {
    let up = || entries.iter().filter(|entry| entry.member.up);
    silent.update(
        now_ms,
        up().map(responsible_super_node).filter(|id| *id != me && !is_responsive(*id)),
    );
    let gone: Vec<_> = silent.lasting(now_ms, lease_ms).collect();
    up().filter(|entry| gone.contains(&&responsible_super_node(entry)))
        .map(MemberEntry::down)
        .collect()
}

fn responsible_super_node(entry: &MemberEntry) -> NodeId {
    if entry.member.role == Role::Super { entry.member.id } else { entry.super_node }
}

#[cfg(test)]
mod tests {
    use shoal_base::membership::Member;

    use super::*;

    fn entry(id: u64, role: Role, super_node: u64) -> MemberEntry {
        let member = Member { role, ..Member::node(NodeId(id), format!("n{id}")) };
        MemberEntry {
            member: member.into(),
            session_id: id + 100,
            super_node: NodeId(super_node),
            position: 1,
        }
    }

    fn ids(downs: &[v1::MemberDown]) -> Vec<u64> {
        downs.iter().map(|down| down.node_id).collect()
    }

    #[test]
    fn a_silent_super_node_goes_down_with_its_members() {
        let entries = [
            entry(1, Role::Super, 1),
            entry(2, Role::Super, 2),
            entry(7, Role::Node, 1),
            entry(8, Role::Node, 2),
            entry(9, Role::Node, 3),
        ];
        let mut sweep = SilentSuperNodes::default();
        let me = NodeId(1);
        let silent = |id: NodeId| id == me;
        assert!(find_silent(&mut sweep, 0, 6_000, me, &entries, silent).is_empty());
        assert!(find_silent(&mut sweep, 5_999, 6_000, me, &entries, silent).is_empty());
        assert_eq!(ids(&find_silent(&mut sweep, 6_000, 6_000, me, &entries, silent)), [2, 8, 9]);
        let all_but = |silent: u64| move |id: NodeId| id.0 != silent;
        assert_eq!(ids(&find_silent(&mut sweep, 6_001, 6_000, me, &entries, all_but(3))), [9]);
        assert!(
            find_silent(&mut sweep, 6_002, 6_000, me, &entries, all_but(2)).is_empty(),
            "super-node 2 responded in between"
        );
        sweep = SilentSuperNodes::default();
        assert!(
            find_silent(&mut sweep, 20_000, 6_000, me, &entries, silent).is_empty(),
            "a new leader restarts the timer"
        );
    }
}

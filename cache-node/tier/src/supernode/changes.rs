//! Encodes changes of the view for members. A change is encoded once, and then sent to all members
//! that know the same state, which may be thousands in a large cluster.
//!
//! Nodes of earlier versions receive whole views instead, and refuse more than 4,096 members. With
//! more than 1,000 sessions, changes are sent with heartbeat replies, so views are up to 1.5 s
//! older.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use shoal_proto::limits::VIEW_PIECE_BYTES_MAX;
use shoal_proto::wire::v1;

use super::index::{MemberTable, MembersSince};
use super::raft::TierState;

/// Maximum number of cached changes.
const CACHED_CHANGES_MAX: usize = 64;

/// An encoded change.
#[derive(Clone, Debug)]
pub(super) struct EncodedChange {
    /// One message per piece.
    pub(super) pieces: Arc<[Bytes]>,
    /// The position that the member knows afterwards.
    pub(super) position: u64,
}

/// Caches the encoded changes that lead to the current view.
#[derive(Debug, Default)]
pub(super) struct ChangeCache(Mutex<CachedChanges>);

#[derive(Debug, Default)]
struct CachedChanges {
    /// The members of the current view. All changes end at their position, whenever they are
    /// encoded, so that their receivers need the same change next time.
    view_members: Option<Arc<MemberTable>>,
    /// Keyed by the position that the receiving member knows.
    by_known_position: BTreeMap<u64, EncodedChange>,
}

impl ChangeCache {
    /// Empties the cache for a new view with these members.
    pub(super) fn reset(&self, members: Arc<MemberTable>) {
        *self.0.lock() =
            CachedChanges { view_members: Some(members), by_known_position: BTreeMap::new() };
    }

    /// Returns the change for members that know the state at `known`. Concurrent callers wait while
    /// it is encoded, and then share it.
    pub(super) fn get(
        &self,
        known: u64,
        encode: impl FnOnce(Option<&Arc<MemberTable>>) -> EncodedChange,
    ) -> EncodedChange {
        let CachedChanges { view_members, by_known_position } = &mut *self.0.lock();
        if by_known_position.len() >= CACHED_CHANGES_MAX {
            by_known_position.clear();
        }
        by_known_position.entry(known).or_insert_with(|| encode(view_members.as_ref())).clone()
    }
}

/// PURE. Encodes a change of members, together with the current state of the tier.
pub(super) fn encode(since: &MembersSince, tier: &TierState) -> EncodedChange {
    let begin = v1::ViewChange {
        epoch: since.position.max(tier.applied),
        leader_node_id: tier.leader.map_or(0, |id| id.0),
        term: tier.term,
        voter_node_ids: tier.voters.iter().map(|id| id.0).collect(),
        members_position: since.position,
        members_count: u32::try_from(since.count).unwrap_or(u32::MAX),
        continues: true,
        ..Default::default()
    };
    let with = |up: bool| since.states.iter().filter(move |(_, is)| *is == up);
    let mut piece = v1::ViewChange {
        from_scratch: since.from_scratch,
        up: with(true).map(|(id, _)| id.0).collect(),
        down: with(false).map(|(id, _)| id.0).collect(),
        removed: since.removed.iter().map(|id| id.0).collect(),
        ..begin.clone()
    };
    let mut pieces = Vec::new();
    let mut bytes = 0;
    for member in &since.members {
        let member = v1::Member::from(&**member);
        bytes += member.encoded_len();
        if bytes > VIEW_PIECE_BYTES_MAX {
            bytes = member.encoded_len();
            pieces.push(std::mem::replace(&mut piece, begin.clone()).encode_to_vec().into());
        }
        piece.members.push(member);
    }
    piece.continues = false;
    pieces.push(piece.encode_to_vec().into());
    EncodedChange { pieces: pieces.into(), position: since.position }
}

#[cfg(test)]
mod tests {
    use shoal_base::membership::changes::ViewChanges;
    use shoal_base::membership::{ClusterView, Member};
    use shoal_proto::NodeId;
    use shoal_proto::limits::{ADDRESS_BYTES_MAX, MEMBERS_MAX, NAME_BYTES_MAX, VIEW_PIECES_MAX};

    use super::*;

    #[test]
    fn the_largest_cluster_is_sent_in_pieces() {
        let long = |id: u64| Member {
            cluster_address: "a".repeat(ADDRESS_BYTES_MAX),
            edge_address: "e".repeat(ADDRESS_BYTES_MAX),
            admin_address: "d".repeat(ADDRESS_BYTES_MAX),
            ..Member::node(NodeId(id), format!("{id:0width$}", width = NAME_BYTES_MAX))
        };
        let count = MEMBERS_MAX as u64;
        let since = MembersSince {
            from_scratch: true,
            members: (1..=count).map(|id| Arc::new(long(id))).collect(),
            position: 9,
            count: MEMBERS_MAX,
            ..Default::default()
        };
        let change = encode(&since, &TierState::default());
        assert!((4..=VIEW_PIECES_MAX).contains(&change.pieces.len()));
        let mut changes = ViewChanges::default();
        let mut view = ClusterView::default();
        for (at, piece) in change.pieces.iter().enumerate() {
            assert!(piece.len() < 2 * VIEW_PIECE_BYTES_MAX, "{}", piece.len());
            let piece = v1::ViewChange::decode(piece.clone()).unwrap();
            let taken = changes.add_piece(&view, piece).unwrap();
            assert_eq!(taken.is_some(), at + 1 == change.pieces.len());
            view = taken.unwrap_or(view);
        }
        assert_eq!((view.members.len(), changes.position()), (MEMBERS_MAX, 9));
        assert_eq!(view.member(NodeId(count)), Some(&long(count)));
    }

    #[test]
    fn change_is_encoded_once_per_known_position() {
        let cache = ChangeCache::default();
        let change = |position| EncodedChange { pieces: Arc::default(), position };
        assert_eq!(cache.get(5, |_| change(7)).position, 7);
        assert_eq!(cache.get(5, |_| change(8)).position, 7);
        assert_eq!(cache.get(6, |_| change(8)).position, 8);
        let members = Arc::new(MemberTable::default());
        cache.reset(Arc::clone(&members));
        let again = cache.get(5, |view_members| {
            assert!(view_members.is_some_and(|view_members| Arc::ptr_eq(view_members, &members)));
            change(9)
        });
        assert_eq!(again.position, 9);
    }
}

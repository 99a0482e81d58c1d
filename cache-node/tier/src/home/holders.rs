//! PURE. Selects which holders of an object are returned to a node.

use std::collections::HashMap;
use std::sync::Arc;

use shoal_base::membership::{Member, placement};
use shoal_proto::limits::HOLDERS_ANSWERED_MAX;
use shoal_proto::wire::v1;
use shoal_proto::{NodeId, ObjectKey};

/// What a node has of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holding {
    /// All chunks.
    Complete,
    /// One bit per chunk, least significant first.
    Bitmap(Vec<u8>),
}

/// A member that has chunks of an object.
#[derive(Clone, Debug)]
pub(crate) struct LiveHolder {
    pub(crate) member: Arc<Member>,
    pub(crate) holding: Holding,
}

/// Whether these holders have all of an object's chunks between them.
pub(crate) fn have_all_chunks(holders: &[LiveHolder], chunk_count: u32) -> bool {
    if holders.iter().any(|holder| holder.holding == Holding::Complete) {
        return true;
    }
    let mut all = vec![0u8; chunk_count.div_ceil(8) as usize];
    for holder in holders {
        if let Holding::Bitmap(bitmap) = &holder.holding {
            all.iter_mut().zip(bitmap).for_each(|(byte, more)| *byte |= more);
        }
    }
    let has = |chunk: u32| all[chunk as usize / 8] & (1 << (chunk % 8)) != 0;
    !holders.is_empty() && (0..chunk_count).all(has)
}

/// Selects at most [`HOLDERS_ANSWERED_MAX`] holders for `requester`. First the publisher, which has
/// the newest manifest; then complete holders before partial ones, and those in the requester's
/// zone before others. The rest of the order differs per requester, so that the load is spread.
pub(crate) fn select_holders(
    mut holders: Vec<LiveHolder>,
    publisher: NodeId,
    requester: Option<&Member>,
) -> Vec<LiveHolder> {
    let requester_id = requester.map_or(0, |member| member.id.0);
    let zone = requester.map_or("", |member| member.zone.as_str());
    let mut seed = [0; 32];
    seed[..8].copy_from_slice(&requester_id.to_le_bytes());
    let ids = holders.iter().map(|holder| holder.member.id);
    let ranked = placement::rank(&ObjectKey::new(seed), ids);
    let order: HashMap<NodeId, usize> = ranked.into_iter().zip(0..).collect();
    holders.sort_by_cached_key(|holder| {
        let id = holder.member.id;
        let partial = holder.holding != Holding::Complete;
        let far = zone.is_empty() || holder.member.zone != zone;
        (id != publisher, partial, far, order.get(&id).copied())
    });
    holders.truncate(HOLDERS_ANSWERED_MAX);
    holders
}

impl From<LiveHolder> for v1::Holder {
    fn from(holder: LiveHolder) -> Self {
        let node = Some(v1::NodeInfo::from(&*holder.member));
        match holder.holding {
            Holding::Complete => Self { node, complete: true, chunks: Default::default() },
            Holding::Bitmap(bitmap) => Self { node, complete: false, chunks: bitmap.into() },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, zone: &str) -> Member {
        Member { zone: zone.into(), ..Member::node(NodeId(id), format!("n{id}")) }
    }

    fn holder(id: u64, zone: &str, holding: Holding) -> LiveHolder {
        LiveHolder { member: member(id, zone).into(), holding }
    }

    #[test]
    fn partial_holders_may_cover_an_object_together() {
        let partial = |bits: u8| holder(1, "", Holding::Bitmap(vec![bits, 0]));
        assert!(have_all_chunks(&[partial(0b0101_0101), partial(0b1010_1010)], 8));
        assert!(!have_all_chunks(&[partial(0b0101_0101)], 8));
        assert!(!have_all_chunks(&[partial(0b1111_1111)], 9));
        assert!(have_all_chunks(&[partial(0), holder(2, "", Holding::Complete)], 9));
        assert!(!have_all_chunks(&[], 0), "there is no holder");
    }

    #[test]
    fn publisher_comes_first_then_holders_in_the_same_zone() {
        let some = Holding::Bitmap(vec![1]);
        let holders = vec![
            holder(1, "a", some),
            holder(2, "b", Holding::Complete),
            holder(3, "a", Holding::Complete),
            holder(4, "b", Holding::Complete),
        ];
        let chosen = select_holders(holders, NodeId(4), Some(&member(9, "a")));
        assert_eq!(chosen.iter().map(|h| h.member.id.0).collect::<Vec<_>>(), [4, 3, 2, 1]);
    }

    #[test]
    fn many_holders_are_spread_over_requesters() {
        let all = || (1..=100).map(|id| holder(id, "", Holding::Complete)).collect::<Vec<_>>();
        let first = |asker| select_holders(all(), NodeId(0), Some(&member(asker, "")))[0].member.id;
        assert_eq!(select_holders(all(), NodeId(0), None).len(), HOLDERS_ANSWERED_MAX);
        let firsts: std::collections::BTreeSet<_> = (1_000..1_050).map(first).collect();
        assert!(firsts.len() > 20, "{firsts:?}");
    }
}

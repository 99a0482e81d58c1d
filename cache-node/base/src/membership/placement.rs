//! PURE. Rendezvous hashing (Thaler and Ravishankar, 1998): each key ranks all candidates. If one
//! is lost, only its own keys move, each to its next candidate.
//!
//! This hash chooses homes and spreads work. Copies follow the rank in [`super::owners`].

use shoal_proto::{NodeId, ObjectKey};

/// Sorts candidates by the preference of `key`.
pub fn rank(key: &ObjectKey, candidates: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
    let mut scored: Vec<_> = candidates.into_iter().map(|id| (score(key, id), id)).collect();
    scored.sort_unstable_by(|a, b| b.cmp(a));
    scored.into_iter().map(|(_, id)| id).collect()
}

/// Returns the candidate that `key` ranks highest.
pub fn first(key: &ObjectKey, candidates: impl IntoIterator<Item = NodeId>) -> Option<NodeId> {
    candidates.into_iter().max_by_key(|id| (score(key, *id), *id))
}

fn score(key: &ObjectKey, id: NodeId) -> u64 {
    // One short hash per node keeps ranking cheap, even with thousands of nodes.
    let hash = blake3::keyed_hash(key.as_bytes(), &id.0.to_le_bytes());
    hash.as_bytes().first_chunk().copied().map_or(0, u64::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(range: std::ops::Range<u64>) -> Vec<NodeId> {
        range.map(NodeId).collect()
    }

    fn key(n: u32) -> ObjectKey {
        ObjectKey::new(*blake3::hash(&n.to_le_bytes()).as_bytes())
    }

    #[test]
    fn order_of_candidates_does_not_matter() {
        let forwards = rank(&key(1), ids(1..8));
        let backwards = rank(&key(1), ids(1..8).into_iter().rev());
        assert_eq!(forwards, backwards);
    }

    #[test]
    fn losing_a_candidate_moves_only_its_keys() {
        for n in 0..500 {
            let before = rank(&key(n), ids(1..6));
            let lost = NodeId(3);
            let after = rank(&key(n), ids(1..6).into_iter().filter(|id| *id != lost));
            let expected: Vec<_> = before.into_iter().filter(|id| *id != lost).collect();
            assert_eq!(after, expected);
        }
    }

    #[test]
    fn keys_spread_evenly() {
        let mut homes = [0u32; 5];
        for n in 0..5_000 {
            homes[rank(&key(n), ids(0..5))[0].0 as usize] += 1;
        }
        assert!(homes.iter().all(|count| (850..1150).contains(count)), "{homes:?}");
    }
}

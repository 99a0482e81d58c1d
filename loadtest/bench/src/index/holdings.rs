//! Assigns objects to holders (PURE). Every object has the same number of holders, every member
//! announces its objects in a different order, and keys and IDs look like hashes to the index.

use std::ops::Range;

use shoal_demo_origin::rng::Xoshiro256;

use crate::tier::wire::BenchObject;

/// Random streams derived from the seed.
const KEY_STREAM: u64 = 1;
const ID_STREAM: u64 = 2;

/// A set of objects and their holders, generated in rounds. Each round adds `members` objects, and
/// `holders` records per member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HolderLayout {
    /// The seed of all IDs.
    pub seed: u64,
    /// Number of members.
    pub members: u64,
    /// Holders of each object; at most `members`.
    pub holders: u64,
}

impl HolderLayout {
    /// The number of rounds needed for at least `records`.
    pub fn rounds_for(&self, records: u64) -> u64 {
        records.div_ceil(self.members * self.holders).max(1)
    }

    /// The number of records after `rounds`.
    pub fn records(&self, rounds: u64) -> u64 {
        rounds * self.members * self.holders
    }

    /// The number of objects after `rounds`.
    pub fn objects(&self, rounds: u64) -> u64 {
        rounds * self.members
    }

    /// How many records a member gets in `rounds`.
    pub fn records_of_member(&self, rounds: &Range<u64>) -> u64 {
        (rounds.end - rounds.start) * self.holders
    }

    /// The object number of a member's record number `at` in `rounds`. Members start at different
    /// offsets, so that an object's holders announce it far apart in time.
    pub fn record(&self, rounds: &Range<u64>, member: u64, at: u64) -> u64 {
        let count = self.records_of_member(rounds);
        let rotated = (at + member * count / self.members) % count;
        let round = rounds.start + rotated / self.holders;
        let offset = rotated % self.holders;
        round * self.members + (member + self.members - offset) % self.members
    }

    /// Object number `number`.
    pub fn object(&self, number: u64) -> BenchObject {
        BenchObject { key: self.hash(KEY_STREAM, number), id: self.hash(ID_STREAM, number) }
    }

    fn hash(&self, stream: u64, number: u64) -> [u8; 32] {
        let mut rng = Xoshiro256::new(self.seed ^ number.rotate_left(20), stream);
        let mut hash = [0; 32];
        for word in hash.as_chunks_mut().0 {
            *word = rng.next_u64().to_le_bytes();
        }
        hash
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    const HOLDINGS: HolderLayout = HolderLayout { seed: 7, members: 12, holders: 5 };

    #[test]
    fn every_object_has_the_configured_number_of_distinct_holders() {
        let mut holders: BTreeMap<u64, BTreeSet<u64>> = BTreeMap::new();
        for rounds in [0..3, 3..10] {
            for member in 0..HOLDINGS.members {
                for at in 0..HOLDINGS.records_of_member(&rounds) {
                    let object = HOLDINGS.record(&rounds, member, at);
                    assert!(holders.entry(object).or_default().insert(member), "twice");
                }
            }
        }
        assert_eq!(holders.len() as u64, HOLDINGS.objects(10));
        assert!(holders.values().all(|set| set.len() == 5));
        let all: usize = holders.values().map(BTreeSet::len).sum();
        assert_eq!(all as u64, HOLDINGS.records(10));
        assert_eq!(holders.keys().next_back(), Some(&119));
    }

    #[test]
    fn rounds_for_rounds_up() {
        assert_eq!(HOLDINGS.rounds_for(1), 1);
        assert_eq!(HOLDINGS.rounds_for(60), 1);
        assert_eq!(HOLDINGS.rounds_for(61), 2);
    }

    #[test]
    fn keys_and_ids_are_unique_and_depend_on_the_seed() {
        let different: BTreeSet<_> =
            (0..1_000).flat_map(|n| [HOLDINGS.object(n).key, HOLDINGS.object(n).id]).collect();
        assert_eq!(different.len(), 2_000);
        let other = HolderLayout { seed: 8, ..HOLDINGS };
        assert_ne!(other.object(1), HOLDINGS.object(1));
    }
}

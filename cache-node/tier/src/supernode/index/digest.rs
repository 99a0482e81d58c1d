//! PURE. The running digest: a hash of all changes of a replica's state, position by position.
//!
//! `D(p) = BLAKE3(D(before p) || p || all writes of p, in order)`, beginning with zeros. Positions
//! without commands are skipped. It is written together with the position, so restarts and
//! snapshots continue it. If the digests of two replicas differ at a position, they applied
//! something differently at or before it, however the positions were grouped.
//!
//! It does not show whether RocksDB still has the written data. An audit reads all of it.
//!
//! Decided: the history, the spans, the witnesses, and the rows of restored and repeated site
//! changes are outside the digest, so that older super-nodes still agree. A downgrade of one super-node
//! restarts the history.

use std::collections::VecDeque;

/// A BLAKE3 hash.
pub type DigestBytes = [u8; blake3::OUT_LEN];

/// The version of the digest's input. Replicas with different versions are not compared. Raise it
/// whenever `apply` writes other data or another format.
pub const DIGEST_VERSION: u32 = 1;

/// Digests are remembered at multiples of this number of positions.
const REMEMBERED_EVERY: u64 = 64;
/// Most remembered digests.
const REMEMBERED_MAX: usize = 512;
const POSITION_BYTES: usize = 8;

/// A digest at a position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DigestAt {
    /// The position.
    pub position: u64,
    /// The digest of all changes up to this position.
    pub digest: DigestBytes,
}

/// The newest digest, and some before it.
#[derive(Clone, Debug, Default)]
pub(super) struct Digests {
    last: DigestAt,
    remembered: VecDeque<DigestAt>,
}

impl Digests {
    /// Restores the digests from their row.
    pub(super) fn restore(value: &[u8]) -> Option<Self> {
        let (position, digest) = value.split_first_chunk::<POSITION_BYTES>()?;
        let position = u64::from_be_bytes(*position);
        let last = DigestAt { position, digest: digest.try_into().ok()? };
        Some(Self { last, remembered: VecDeque::new() })
    }

    /// Returns the row to be written.
    pub(super) fn encode_row(&self) -> Vec<u8> {
        [&self.last.position.to_be_bytes()[..], &self.last.digest].concat()
    }

    /// Begins the digest of `position`.
    pub(super) fn begin(&self, position: u64) -> blake3::Hasher {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.last.digest).update(&position.to_be_bytes());
        hasher
    }

    /// Finishes the digest of `position`.
    pub(super) fn end(&mut self, position: u64, hasher: &blake3::Hasher) {
        let passed = position.saturating_sub(1) / REMEMBERED_EVERY * REMEMBERED_EVERY;
        if self.last.position > 0 && passed >= self.last.position {
            self.remembered.push_back(DigestAt { position: passed, digest: self.last.digest });
            if self.remembered.len() > REMEMBERED_MAX {
                self.remembered.pop_front();
            }
        }
        self.last = DigestAt { position, digest: *hasher.finalize().as_bytes() };
    }

    /// The newest digest.
    pub(super) fn last(&self) -> DigestAt {
        self.last
    }

    /// Returns all remembered digests, oldest first, including the newest.
    pub(super) fn all(&self) -> Vec<DigestAt> {
        let last = (self.last.position > 0).then_some(self.last);
        self.remembered.iter().copied().chain(last).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(positions: impl IntoIterator<Item = u64>) -> Digests {
        let mut digests = Digests::default();
        for position in positions {
            let hasher = digests.begin(position);
            digests.end(position, &hasher);
        }
        digests
    }

    #[test]
    fn replicas_at_different_positions_remember_the_same_checkpoints() {
        let positions = [1, 5, 63, 64, 65, 70, 200, 201, 1_000];
        let one = after(positions);
        let other = after(positions[..8].iter().copied());
        let at = |digests: &Digests| digests.all().iter().map(|d| d.position).collect::<Vec<_>>();
        assert_eq!(at(&one), [64, 192, 960, 1_000]);
        assert_eq!(at(&other), [64, 192, 201]);
        assert_eq!(one.all()[..2], other.all()[..2]);
        let differs = after([1, 5, 63, 65, 70, 200]);
        assert_ne!(differs.all()[0].digest, one.all()[0].digest);
    }

    #[test]
    fn digest_continues_after_a_restart() {
        let mut restored = Digests::restore(&after([1, 2]).encode_row()).unwrap();
        let hasher = restored.begin(3);
        restored.end(3, &hasher);
        assert_eq!(restored.last(), after([1, 2, 3]).last());
        assert!(Digests::restore(&[0; 39]).is_none() && Digests::restore(&[0; 41]).is_none());
    }

    #[test]
    fn remembered_digests_are_bounded() {
        let digests = after((1..100_000).step_by(50));
        assert_eq!(digests.all().len(), REMEMBERED_MAX + 1);
    }
}

//! Verifies chunks that are read from disk. A chunk's BLAKE3 hash costs more than its read from the page
//! cache, so the store remembers an XXH3 checksum of each verified chunk, which is ten times as fast.
//!
//! Invariants: a checksum is remembered only for bytes that have their hash, and is valid only for
//! that hash. Bytes without a matching checksum are hashed. Checksums are never stored or sent.
//!
//! A checksum detects damage, not forgery. Whoever can forge a chunk on disk can also replace its
//! manifest, and nodes always hash what they get from peers.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use shoal_proto::ChunkHash;
use twox_hash::XxHash3_64;

/// Most checksums. They take 2 MiB, and cover up to 64 GiB in chunks of 256 KiB.
const CHECKSUMS_MAX: usize = 256 * 1024;

/// The checksums of recently verified chunks. A newer one replaces the one in its slot.
pub(super) struct Checksums(Box<[AtomicU64]>);

impl fmt::Debug for Checksums {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checksums").finish_non_exhaustive()
    }
}

impl Default for Checksums {
    fn default() -> Self {
        Self((0..CHECKSUMS_MAX).map(|_| AtomicU64::new(0)).collect())
    }
}

impl Checksums {
    /// Remembers a chunk that the caller has verified.
    pub(super) fn remember(&self, chunk: &[u8], hash: ChunkHash) {
        let (slot, checksum) = self.compute(chunk, hash);
        slot.store(checksum, Ordering::Relaxed);
    }

    /// Whether these are the bytes that `hash` names.
    pub(super) fn verify(&self, chunk: &[u8], hash: ChunkHash) -> bool {
        let (slot, checksum) = self.compute(chunk, hash);
        if slot.load(Ordering::Relaxed) == checksum {
            return true;
        }
        let is_intact = ChunkHash::from_chunk(chunk) == hash;
        if is_intact {
            slot.store(checksum, Ordering::Relaxed);
        }
        is_intact
    }

    /// Returns the slot of `hash`, and the checksum of `chunk` under that hash.
    fn compute(&self, chunk: &[u8], hash: ChunkHash) -> (&AtomicU64, u64) {
        let seed = XxHash3_64::oneshot(hash.as_bytes());
        (&self.0[seed as usize % self.0.len()], XxHash3_64::oneshot_with_seed(seed, chunk))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_is_found_however_often_it_is_read() {
        let checksums = Checksums::default();
        let chunk = [7; 1_500];
        let hash = ChunkHash::from_chunk(&chunk);
        checksums.remember(&chunk, hash);
        for bit in 0..chunk.len() * 8 {
            let mut damaged = chunk;
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(!checksums.verify(&damaged, hash) && !checksums.verify(&damaged, hash));
        }
        assert!(checksums.verify(&chunk, hash));
    }

    #[test]
    fn chunks_that_share_a_slot_are_not_mistaken_for_each_other() {
        let checksums = Checksums(Box::new([AtomicU64::new(0)]));
        for (chunk, other) in [(b"one", b"two"), (b"two", b"one"), (b"one", b"two")] {
            assert!(checksums.verify(chunk, ChunkHash::from_chunk(chunk)));
            assert!(!checksums.verify(chunk, ChunkHash::from_chunk(other)));
        }
    }
}

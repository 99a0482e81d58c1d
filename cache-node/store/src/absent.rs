//! Tracks which chunks of a stored object are missing, because no client has requested them yet or
//! because they were evicted.
//!
//! Invariants: one bit per chunk, least significant first, as in the index; bits after the last
//! chunk are 0. Code that writes or removes chunks of an object holds [`Absent::writing`] until the
//! file and the bits agree, so that no chunk is deleted right after it was written.

use std::ops::Range;
use std::sync::{Mutex, MutexGuard};

use super::lock;

/// The missing chunks.
#[derive(Debug)]
pub(super) struct Absent {
    chunks: u32,
    bits: Mutex<Vec<u8>>,
    writing: Mutex<()>,
}

impl Absent {
    /// All chunks are missing.
    pub(super) fn all(chunks: u32) -> Self {
        Self::new(chunks, vec![u8::MAX; bytes_for(chunks)])
    }

    /// No chunk is missing.
    pub(super) fn none(chunks: u32) -> Self {
        Self::new(chunks, vec![0; bytes_for(chunks)])
    }

    /// Parses the output of [`Absent::bits`]; `None` if no chunk is missing, or if its length does
    /// not match `chunks`.
    pub(super) fn read(chunks: u32, bits: &[u8]) -> Option<Self> {
        let is_right = !bits.is_empty() && bits.len() == bytes_for(chunks);
        is_right.then(|| Self::new(chunks, bits.to_vec()))
    }

    fn new(chunks: u32, mut bits: Vec<u8>) -> Self {
        if let (Some(last), rest @ 1..) = (bits.last_mut(), chunks % 8) {
            *last &= (1 << rest) - 1;
        }
        Self { chunks, bits: Mutex::new(bits), writing: Mutex::default() }
    }

    /// Whether the chunk is missing.
    pub(super) fn has(&self, chunk: u32) -> bool {
        chunk >= self.chunks || is_set(&lock(&self.bits), chunk)
    }

    /// The number of missing chunks.
    pub(super) fn count(&self) -> u32 {
        lock(&self.bits).iter().map(|byte| byte.count_ones()).sum()
    }

    /// The bits to be stored; empty if no chunk is missing.
    pub(super) fn bits(&self) -> Vec<u8> {
        empty_if_all_zero(lock(&self.bits).clone())
    }

    /// The bits to be stored once this chunk is present.
    pub(super) fn bits_with(&self, chunk: u32) -> Vec<u8> {
        let mut bits = lock(&self.bits).clone();
        set(&mut bits, chunk, false);
        empty_if_all_zero(bits)
    }

    /// Marks a chunk as present.
    pub(super) fn mark_present(&self, chunk: u32) {
        set(&mut lock(&self.bits), chunk, false);
    }

    /// Marks chunks as missing.
    pub(super) fn mark_missing(&self, chunks: Range<u32>) {
        let mut bits = lock(&self.bits);
        chunks.for_each(|chunk| set(&mut bits, chunk, true));
    }

    /// One bit per present chunk, in the format of the index.
    pub(super) fn held(&self) -> Vec<u8> {
        let absent = lock(&self.bits);
        let held = absent.iter().map(|byte| !byte).collect();
        Self::new(self.chunks, held).bits.into_inner().unwrap_or_default()
    }

    /// Ranges of present chunks, or of missing ones.
    pub(super) fn runs(&self, absent: bool) -> Vec<Range<u32>> {
        let bits = lock(&self.bits);
        let mut runs: Vec<Range<u32>> = Vec::new();
        for chunk in (0..self.chunks).filter(|chunk| is_set(&bits, *chunk) == absent) {
            match runs.last_mut() {
                Some(last) if last.end == chunk => last.end += 1,
                _ => runs.push(chunk..chunk + 1),
            }
        }
        runs
    }

    /// The ranges of missing chunks in a file of `length` bytes.
    pub(super) fn gaps(&self, length: u64, chunk_size: u32) -> Vec<Range<u64>> {
        let start = |chunk: u32| (u64::from(chunk) * u64::from(chunk_size)).min(length);
        self.runs(true).into_iter().map(|run| start(run.start)..start(run.end)).collect()
    }

    /// Locks the file for changes.
    pub(super) fn writing(&self) -> MutexGuard<'_, ()> {
        lock(&self.writing)
    }

    /// Locks the file for changes unless it is locked already.
    pub(super) fn try_writing(&self) -> Option<MutexGuard<'_, ()>> {
        self.writing.try_lock().ok()
    }
}

/// Bytes needed for one bit per chunk.
pub(super) fn bytes_for(chunks: u32) -> usize {
    chunks.div_ceil(8) as usize
}

fn empty_if_all_zero(bits: Vec<u8>) -> Vec<u8> {
    if bits.iter().all(|byte| *byte == 0) { Vec::new() } else { bits }
}

fn is_set(bits: &[u8], chunk: u32) -> bool {
    bits.get(chunk as usize / 8).is_some_and(|byte| byte & (1 << (chunk % 8)) != 0)
}

fn set(bits: &mut [u8], chunk: u32, value: bool) {
    if let Some(byte) = bits.get_mut(chunk as usize / 8) {
        let bit = 1 << (chunk % 8);
        *byte = if value { *byte | bit } else { *byte & !bit };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_can_be_marked_present_and_missing() {
        let absent = Absent::all(10);
        assert_eq!((absent.count(), absent.bits()), (10, vec![0xff, 0b11]));
        assert_eq!(absent.held(), [0, 0]);
        assert_eq!(absent.bits_with(9), [0xff, 0b01]);
        assert!(absent.has(9), "no chunk is present yet");
        (0..9).for_each(|chunk| absent.mark_present(chunk));
        assert_eq!((absent.runs(true), absent.runs(false)), (vec![9..10; 1], vec![0..9; 1]));
        assert_eq!(absent.held(), [0xff, 0b01]);
        absent.mark_present(9);
        assert_eq!((absent.count(), absent.bits()), (0, Vec::new()));
        absent.mark_missing(2..4);
        absent.mark_missing(7..8);
        assert_eq!(absent.runs(true), [2..4, 7..8]);
        assert!(absent.has(3) && !absent.has(4) && absent.has(10), "there is no chunk 10");
    }

    #[test]
    fn stored_bits_round_trip_and_a_wrong_length_is_rejected() {
        let absent = Absent::none(17);
        absent.mark_missing(0..1);
        absent.mark_missing(16..17);
        assert_eq!(absent.gaps(33, 2), [0..2, 32..33]);
        let read = Absent::read(17, &absent.bits()).unwrap();
        assert_eq!(read.runs(true), [0..1, 16..17]);
        assert!(Absent::read(17, &[1, 2]).is_none());
        assert_eq!(
            Absent::read(3, &[0xff]).unwrap().count(),
            3,
            "bits after the last chunk are ignored"
        );
    }
}

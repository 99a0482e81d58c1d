//! The keys and rows of the log's entries, and reads that need no blocking thread.

use std::io;
use std::ops::{Bound, RangeBounds};

use prost::Message;
use rocksdb::{DB, ReadOptions, ReadTier};
use shoal_proto::wire::v1;

use super::disk::to_io_error;
use super::wire::{RaftEntry, entry_from_wire};

/// Largest entry that is decoded on the caller's thread, in bytes.
const INLINE_BYTES_MAX: usize = 64 * 1024;

pub(super) fn entry_key(index: u64) -> [u8; 9] {
    let mut key = [b'e'; 9];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

pub(super) fn corrupt(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("raft log: {what}"))
}

pub(super) fn decode(at: &[u8], value: &[u8]) -> io::Result<RaftEntry> {
    let wire = v1::LogEntry::decode(value).map_err(to_io_error)?;
    let entry = entry_from_wire(wire).map_err(to_io_error)?;
    if entry_key(entry.log_id.index) == at {
        return Ok(entry);
    }
    Err(corrupt(format!("entry {} is stored under the wrong key", entry.log_id.index)))
}

pub(super) fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

/// Reads the entries from `start` to before `end`, if that is at most one, and RocksDB has it in memory.
/// Under light load, each new entry is read alone, once to be applied and once per follower. Handing that
/// to the blocking pool costs more than the read. After `None`, the caller reads there, which reports errors.
pub(super) fn read_from_memory(db: &DB, start: u64, end: u64) -> Option<Vec<RaftEntry>> {
    match end.saturating_sub(start) {
        0 => Some(Vec::new()),
        1 => {
            let mut options = ReadOptions::default();
            options.set_read_tier(ReadTier::BlockCache);
            let key = entry_key(start);
            let value = db.get_pinned_opt(key, &options).ok()?;
            let value = value.filter(|value| value.len() <= INLINE_BYTES_MAX)?;
            Some(vec![decode(&key, &value).ok()?])
        }
        _ => None,
    }
}

//! PURE. Divides state by object key, so that work on different keys rarely shares a lock.
//!
//! Invariant: a shard has one range of keys, and the shards are in key order. Keys are hashes, so the
//! shards are about equally large.

use std::ops::{Deref, Index};

use shoal_proto::ObjectKey;

/// Number of shards. A set of them fits into a `u64`.
pub(super) const SHARDS: usize = 64;

/// A value in cache lines of its own. Processors fetch them in pairs.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct Padded<T>(pub(super) T);

impl<T> Deref for Padded<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// The number of a key's shard.
pub(super) fn find_shard(key: &ObjectKey) -> usize {
    usize::from(key.as_bytes()[0]) * SHARDS / 256
}

/// One `T` per shard.
#[derive(Debug)]
pub(super) struct KeyShards<T>(Box<[Padded<T>]>);

impl<T: Default> Default for KeyShards<T> {
    fn default() -> Self {
        Self((0..SHARDS).map(|_| Padded::default()).collect())
    }
}

impl<T> KeyShards<T> {
    pub(super) fn for_key(&self, key: &ObjectKey) -> &T {
        &self[find_shard(key)]
    }
}

impl<T> Index<usize> for KeyShards<T> {
    type Output = T;

    fn index(&self, shard: usize) -> &T {
        &self.0[shard]
    }
}

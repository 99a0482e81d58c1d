//! *Bulky* objects take so much of a full store that a second copy would evict many last copies. They
//! stay on the node that filled them, and other nodes read them from there.
//!
//! An object is bulky above 1/32 of the budget. It moves to its owner only if that node has filled no
//! such objects recently. A reader stores it at its third read in a row. Without these rules, the
//! benchmark with image layers fetches 25 to 33 % more bytes from the origin.
//!
//! A full store also leaves out the first read of any other large object. Unless it is read again soon,
//! such a copy would be the next one to be evicted.
//!
//! Moving a fill to its owner only evens out the disks, since nodes find large objects through the index.
//! So an owner declines as many bytes as it has filled for other owners. With even traffic, few objects
//! move. A node with few clients, or with a large disk, still gets its share.

use shoal_proto::ObjectKey;
use shoal_proto::limits::SMALL_OBJECT_BYTES_MAX;

use super::table::COLD_AFTER_DIVISOR;
use super::{Store, lock};

/// Reads after which a bulky object is popular enough to be stored, and any other large one.
const UNSTORED_BULKY_READS_MAX: u8 = 2;
const UNSTORED_READS_MAX: u8 = 1;
/// Most keys whose reads are counted.
const COUNTED_KEYS_MAX: usize = 4_096;
/// Number of copies that a node declines after it has filled a bulky object. It then takes copies
/// again, so that the disks of nodes without clients are used too.
const DECLINES_PER_FILL: u32 = 8;
/// A node declines at most this fraction of its budget after its last fill.
const FOREIGN_BYTES_DIVISOR: u64 = 8;

impl Store {
    /// An unused duplicate becomes cold after the store has written this many bytes. Objects above this
    /// size are bulky.
    fn bulky_above_bytes(&self) -> u64 {
        (self.shared.budget.limit() / COLD_AFTER_DIVISOR).max(SMALL_OBJECT_BYTES_MAX)
    }

    fn is_large_without_room(&self, length: u64) -> bool {
        length > SMALL_OBJECT_BYTES_MAX && !self.has_spare_room(length)
    }

    fn is_bulky(&self, length: u64) -> bool {
        length > self.bulky_above_bytes() && !self.has_spare_room(length)
    }

    /// Counts a read of another node's object, and returns whether it should stay off this disk.
    pub fn should_read_unstored(&self, key: ObjectKey, length: u64) -> bool {
        let reads_max = if self.is_bulky(length) {
            UNSTORED_BULKY_READS_MAX
        } else if self.is_large_without_room(length) {
            UNSTORED_READS_MAX
        } else {
            return false;
        };
        if !self.shared.memory_level().has_spare() {
            return false;
        }
        let written_bytes = self.written_bytes();
        let mut history = lock(&self.shared.bulky);
        if history.kept.remove(&key) {
            return false;
        }
        if history.reads.len() >= COUNTED_KEYS_MAX {
            history.reads.clear();
        }
        if written_bytes >= history.reads_expire_at_bytes {
            history.reads.values_mut().for_each(|reads| *reads = 0);
            history.reads_expire_at_bytes = written_bytes + self.bulky_above_bytes();
        }
        let reads = history.reads.entry(key).or_default();
        *reads = reads.saturating_add(1);
        *reads <= reads_max
    }

    /// Makes the next read of another node's object store it, even if it is bulky.
    pub fn keep_next_read(&self, key: ObjectKey) {
        let mut history = lock(&self.shared.bulky);
        if history.kept.len() >= COUNTED_KEYS_MAX {
            history.kept.clear();
        }
        history.kept.insert(key);
    }

    /// Whether this node has read the key's object without storing it.
    pub fn has_read_bulky(&self, key: &ObjectKey) -> bool {
        lock(&self.shared.bulky).reads.contains_key(key)
    }

    /// Records that this node fetches an object from the origin. `is_owner` tells whether it owns the key.
    pub fn note_fill(&self, length: u64, is_owner: impl FnOnce() -> bool) {
        if length > self.bulky_above_bytes() {
            lock(&self.shared.bulky).declines_left = DECLINES_PER_FILL;
        } else if self.is_large_without_room(length) && !is_owner() {
            let bytes_max = self.shared.budget.limit() / FOREIGN_BYTES_DIVISOR;
            let mut history = lock(&self.shared.bulky);
            history.foreign_bytes = (history.foreign_bytes + length).min(bytes_max);
        }
    }

    /// Counts an offered copy of another node's fill, and returns whether to decline it.
    pub fn should_decline_copy(&self, length: u64) -> bool {
        if !self.is_large_without_room(length) {
            return false;
        }
        if !self.is_bulky(length) {
            let mut history = lock(&self.shared.bulky);
            let rest = history.foreign_bytes.checked_sub(length);
            return rest.inspect(|rest| history.foreign_bytes = *rest).is_some();
        }
        let mut history = lock(&self.shared.bulky);
        let declines = history.declines_left > 0;
        history.declines_left = history.declines_left.saturating_sub(1);
        declines
    }
}

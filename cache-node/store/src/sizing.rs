//! PURE. Computes the limits of a store from the machine's disk and memory, unless they are
//! configured.
//!
//! Invariants: a store leaves a tenth of its file system free, besides the space that other
//! programs use. Stores on the same file system share the free space equally. Everything that
//! earlier versions stored with their fixed defaults still fits, if the memory allows it.

pub use shoal_eviction::BUDGET_BYTES_MIN;

use super::{OBJECT_BYTES, OBJECTS_MAX, StoreConfig};

/// The default budget of earlier versions, also used if the size of the disk is unknown.
const FORMER_BUDGET_BYTES: u64 = 10 * 1024 * 1024 * 1024;
/// The default number of objects in earlier versions.
const FORMER_OBJECTS: usize = 1024 * 1024;
/// The file system's size divided by this number is left free.
const FREE_DIVISOR: u64 = 10;
/// The smallest mean size of objects that fills the budget by default, in bytes.
const MEAN_OBJECT_BYTES: u64 = 8 * 1024;
/// The entries of objects may use at most the memory divided by this number.
const MEMORY_DIVISOR: u64 = 3;
/// Memory that is set aside, in bytes. Object entries may use at most half of the rest, even if that
/// allows fewer than [`FORMER_OBJECTS`].
const RESERVED_MEMORY_BYTES: u64 = 192 * 1024 * 1024;
/// Lower bound of the default object limit, for machines with little memory.
const FEWEST_OBJECTS: u64 = 16 * 1024;
/// A store may keep the file system's size divided by this number, however much should stay free.
/// Otherwise it would store nothing on a disk that other programs have filled.
const KEPT_DIVISOR: u64 = 100;
/// Free space that the catalog's log and compactions need, in bytes; less on small file systems.
const DISK_RESERVE_BYTES: u64 = 256 * 1024 * 1024;
/// On a small file system, the reserve is its size divided by this number instead.
const DISK_RESERVE_DIVISOR: u64 = 6;
/// Free space for flushing all write buffers while new log files are allocated, in bytes.
const FLUSH_RESERVE_BYTES: u64 = 64 * 1024 * 1024;
/// The flush reserve is at most the file system's size divided by this number.
const FLUSH_RESERVE_DIVISOR: u64 = 3;

/// The free space that a file system of this size must keep.
pub(super) fn reserve_bytes(size_bytes: u64) -> u64 {
    let flush_bytes = (size_bytes / FLUSH_RESERVE_DIVISOR).min(FLUSH_RESERVE_BYTES);
    (size_bytes / DISK_RESERVE_DIVISOR).clamp(flush_bytes, DISK_RESERVE_BYTES)
}

/// Which limits depend on the machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizing {
    /// Compute the budget from the file system, which this many nodes share; `None` if it is
    /// configured.
    pub nodes_on_disk: Option<u32>,
    /// Compute the number of objects from the budget and the memory.
    pub derives_objects: bool,
    /// The memory that the node's cache may use, in bytes.
    pub machine_memory_bytes: u64,
    /// The store evicts while less than this percentage of the file system is free; 0 for never.
    pub keep_free_percent: u8,
}

/// Size and free space of a file system.
#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    pub(super) size_bytes: u64,
    pub(super) free_bytes: u64,
}

impl Space {
    /// How much a store must evict so that `percent` of the file system stays free after it writes
    /// `bytes`. `stored_bytes` includes them.
    pub(super) fn excess_bytes(self, percent: u8, stored_bytes: u64, bytes: u64) -> u64 {
        if percent == 0 {
            return 0;
        }
        let wanted_bytes = (self.size_bytes / 100 * u64::from(percent)).saturating_add(bytes);
        let evictable_bytes = stored_bytes.saturating_sub(self.size_bytes / KEPT_DIVISOR);
        wanted_bytes.saturating_sub(self.free_bytes).min(evictable_bytes)
    }

    /// How much a store with `stored_bytes` can hold before it must evict, to keep `percent` of the
    /// file system and `reserve_bytes` free.
    pub(super) fn capacity_bytes(self, percent: u8, stored_bytes: u64, reserve_bytes: u64) -> u64 {
        let usable_bytes = stored_bytes.saturating_add(self.free_bytes);
        let within_percent =
            usable_bytes.saturating_sub(self.size_bytes / 100 * u64::from(percent));
        within_percent
            .max(self.size_bytes / KEPT_DIVISOR)
            .min(usable_bytes.saturating_sub(reserve_bytes))
    }
}

impl Sizing {
    /// Computes the limits for a store that already contains `stored_bytes`.
    pub(super) fn apply(
        self,
        config: &StoreConfig,
        stored_bytes: u64,
        space: Option<Space>,
    ) -> StoreConfig {
        let mut config = config.clone();
        if let Some(nodes) = self.nodes_on_disk {
            config.budget_bytes = budget_bytes(stored_bytes, space, nodes);
            config.memory_bytes = config.memory_bytes.min(config.budget_bytes);
        }
        if self.derives_objects {
            config.objects_max = objects_max(config.budget_bytes, self.machine_memory_bytes);
        }
        config
    }
}

fn budget_bytes(stored_bytes: u64, space: Option<Space>, nodes: u32) -> u64 {
    let Some(Space { size_bytes, free_bytes }) = space.filter(|space| space.size_bytes > 0) else {
        return FORMER_BUDGET_BYTES;
    };
    let nodes = u64::from(nodes.max(1));
    let left_free = (size_bytes / FREE_DIVISOR).max(reserve_bytes(size_bytes));
    let from_disk_bytes = match free_bytes.checked_sub(left_free) {
        Some(room_bytes) => stored_bytes.saturating_add(room_bytes / nodes),
        None => stored_bytes.saturating_sub((left_free - free_bytes) / nodes),
    };
    from_disk_bytes.max(stored_bytes.min(FORMER_BUDGET_BYTES)).max(BUDGET_BYTES_MIN)
}

fn objects_max(budget_bytes: u64, memory_bytes: u64) -> usize {
    let within_memory = memory_bytes / MEMORY_DIVISOR / OBJECT_BYTES as u64;
    let objects = (budget_bytes / MEAN_OBJECT_BYTES).min(within_memory);
    let fitting = memory_bytes.saturating_sub(RESERVED_MEMORY_BYTES) / 2 / OBJECT_BYTES as u64;
    let objects = objects.max(FORMER_OBJECTS as u64).min(fitting.max(FEWEST_OBJECTS));
    usize::try_from(objects).unwrap_or(OBJECTS_MAX).min(OBJECTS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1024 * 1024 * 1024;

    fn disk(size: u64, free: u64) -> Option<Space> {
        Some(Space { size_bytes: size * GIB, free_bytes: free * GIB })
    }

    #[test]
    fn budget_depends_on_disk_size_and_free_space() {
        assert_eq!(budget_bytes(0, disk(1000, 1000), 1), 900 * GIB);
        assert_eq!(budget_bytes(0, disk(1000, 400), 1), 300 * GIB, "other programs use 600 GiB");
        assert_eq!(budget_bytes(300 * GIB, disk(1000, 100), 1), 300 * GIB, "as at its first start");
        assert_eq!(
            budget_bytes(300 * GIB, disk(1000, 50), 1),
            250 * GIB,
            "other programs took another 50 GiB"
        );
        assert_eq!(budget_bytes(0, None, 1), 10 * GIB);
        assert_eq!(budget_bytes(0, disk(1, 0), 1), BUDGET_BYTES_MIN);
    }

    #[test]
    fn store_leaves_a_percentage_free_but_keeps_a_hundredth_of_the_disk() {
        let excess = |percent, free, stored: u64| {
            disk(100, free).unwrap().excess_bytes(percent, stored * GIB, GIB) / GIB
        };
        assert_eq!(excess(20, 21, 50), 0);
        assert_eq!(excess(20, 20, 50), 1);
        assert_eq!(excess(20, 10, 50), 11, "other programs took 10 GiB");
        assert_eq!(excess(20, 10, 5), 4);
        assert_eq!(excess(20, 10, 1), 0);
        assert_eq!(excess(0, 0, 50), 0);
    }

    #[test]
    fn nodes_on_one_disk_share_it_and_keep_their_shares() {
        let first = budget_bytes(0, disk(1000, 1000), 3);
        assert_eq!(first, 300 * GIB);
        for stored in [100, 200, 300] {
            let free = 1000 - 3 * stored;
            assert_eq!(budget_bytes(stored * GIB, disk(1000, free), 3), first, "{stored} stored");
        }
    }

    #[test]
    fn data_of_an_earlier_version_still_fits() {
        // Earlier versions always used a budget of 10 GiB and 1,048,576 objects.
        assert_eq!(budget_bytes(10 * GIB, disk(11, 0), 1), 10 * GIB);
        assert_eq!(budget_bytes(10 * GIB, disk(40, 0), 4), 10 * GIB);
        assert!(objects_max(10 * GIB, GIB / 2) >= 1 << 20);
    }

    #[test]
    fn object_limit_grows_with_the_budget_and_is_capped_by_memory() {
        let filled = |objects: usize| objects as u64 * 50 * 1024;
        assert!(filled(objects_max(2048 * GIB, 16 * GIB)) >= 2048 * GIB);
        assert_eq!(objects_max(1024 * GIB, GIB / 4), (32 << 20) / OBJECT_BYTES);
        let few = objects_max(1024 * GIB, 6 * GIB);
        assert!(few > 15 << 20 && few * OBJECT_BYTES <= 2 << 30, "{few}");
    }
}

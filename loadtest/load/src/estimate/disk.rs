//! The store of one node in the model, or those of all nodes as one (PURE).
//!
//! Like a node, it evicts known duplicates before the victims of the policy. A copy that came from its
//! owner is known at once. One that came from the origin is found by the next search, and displaces
//! last copies until then.

use std::collections::VecDeque;

use shoal_eviction::Policy;

/// What a store charges for typical headers and its own records, in bytes.
const ENTRY_BYTES: u64 = 640;
/// Bodies longer than two blocks take whole blocks.
const BLOCK_BYTES: u64 = 4096;
/// Most uses that one run reports to the policy, which counts only a few.
const USES_MAX: u32 = 15;
/// A node searches for duplicates when it has written its budget divided by this number, or after
/// [`SEARCH_PAUSE_MS`]. Both follow `cache-node/src/copies/duplicates.rs`.
const SEARCH_BUDGET_DIVISOR: u64 = 32;
const SEARCH_PAUSE_MS: u64 = 500;
/// Most duplicates on all disks. This bounds the memory for a cluster that never fills up.
const DUPLICATES_MAX: usize = 65_536;

/// One node's copy of an object or of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ModelEntry {
    pub(super) object: u32,
    pub(super) part: u32,
    pub(super) node: u32,
}

/// Why a node stores a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyReason {
    Owned,
    /// The node has fetched another node's part from the origin.
    Filled,
    /// The node has fetched the part from its owner.
    Pulled,
}

/// A store that starts empty.
pub(super) struct ModelDisk {
    policy: Policy<ModelEntry>,
    capacity_bytes: u64,
    entry_bytes_max: u64,
    /// Duplicates with their charges, oldest first. The policy may have evicted some.
    known_duplicates: VecDeque<(ModelEntry, u64)>,
    unknown_duplicates: VecDeque<(ModelEntry, u64)>,
    duplicates_max: usize,
    searched_at_ms: u64,
    written_since_search_bytes: u64,
}

impl ModelDisk {
    /// Divides `total_bytes` among `count` disks, which store no entry above `node_bytes`.
    pub(super) fn create_all(count: u64, total_bytes: u64, node_bytes: u64) -> Vec<Self> {
        let capacity_bytes = total_bytes / count;
        let create = |_| Self {
            policy: Policy::default(),
            capacity_bytes,
            entry_bytes_max: capacity_bytes.min(node_bytes),
            known_duplicates: VecDeque::new(),
            unknown_duplicates: VecDeque::new(),
            duplicates_max: DUPLICATES_MAX / count as usize,
            searched_at_ms: 0,
            written_since_search_bytes: 0,
        };
        (0..count).map(create).collect()
    }

    pub(super) fn contains(&self, entry: ModelEntry) -> bool {
        self.policy.contains(&entry)
    }

    pub(super) fn count_uses(&self, entry: ModelEntry, uses: u32) {
        (0..uses.min(USES_MAX)).for_each(|_| self.policy.on_use(&entry));
    }

    /// The stored bytes without duplicates. Exact only if the disk has never been full.
    pub(super) fn sum_owned_bytes(&self) -> u64 {
        let duplicates = self.known_duplicates.iter().chain(&self.unknown_duplicates);
        self.policy.bytes().saturating_sub(duplicates.map(|(_, bytes)| bytes).sum())
    }

    /// Stores an entry that the disk lacks, unless it is too large. Entries in `open` are not evicted.
    pub(super) fn store(
        &mut self,
        entry: ModelEntry,
        body_bytes: u64,
        reason: CopyReason,
        open: &[ModelEntry],
        now_ms: u64,
    ) {
        let unit = if body_bytes > 2 * BLOCK_BYTES { BLOCK_BYTES } else { 1 };
        let bytes = body_bytes.next_multiple_of(unit) + ENTRY_BYTES;
        if bytes > self.entry_bytes_max {
            return;
        }
        self.search_if_due(now_ms);
        while self.known_duplicates.len() > self.duplicates_max && self.evict_duplicate(open) {}
        while self.policy.bytes() > self.capacity_bytes - bytes
            && (self.evict_duplicate(open) || self.policy.victim(|it| open.contains(it)).is_some())
        {
        }
        self.policy.on_insert(entry, bytes);
        self.written_since_search_bytes += bytes;
        match reason {
            CopyReason::Owned => {}
            CopyReason::Filled => self.unknown_duplicates.push_back((entry, bytes)),
            CopyReason::Pulled => self.known_duplicates.push_back((entry, bytes)),
        }
    }

    fn search_if_due(&mut self, now_ms: u64) {
        if self.written_since_search_bytes >= self.capacity_bytes / SEARCH_BUDGET_DIVISOR
            || now_ms.saturating_sub(self.searched_at_ms) >= SEARCH_PAUSE_MS
            || self.unknown_duplicates.len() > self.duplicates_max
        {
            self.known_duplicates.append(&mut self.unknown_duplicates);
            self.searched_at_ms = now_ms;
            self.written_since_search_bytes = 0;
        }
    }

    /// Returns false if there is no known duplicate outside `open`.
    fn evict_duplicate(&mut self, open: &[ModelEntry]) -> bool {
        let oldest = self.known_duplicates.iter().position(|(entry, _)| !open.contains(entry));
        let Some((entry, _)) = oldest.and_then(|at| self.known_duplicates.remove(at)) else {
            return false;
        };
        self.policy.on_remove(&entry);
        true
    }
}

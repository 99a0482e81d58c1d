//! PURE. Decides what the budget grants. Each kind of use stops at a mark of its own, so that a
//! filling budget first costs speed, then misses, then the other requests of the site that has
//! filled it, and only then those of other sites.

use super::MemoryUse;
use super::sizes::PIECE_BYTES_MIN;

/// The marks are in shares of the capacity.
const MARK_DIVISOR: u64 = 64;
/// The large windows of HTTP/2.
const WINDOW_MARK: u64 = 24;
/// Extras for transfers of any pace.
const SPARE_MARK: u64 = 32;
/// Extras that a transfer has earned by its pace.
const EARNED_MARK: u64 = 52;
/// New flights stop before requests, so that hits and stale copies can still be served.
const MISS_MARK: u64 = 54;
const REQUEST_MARK: u64 = 56;
const WAITING_MARK: u64 = 57;
/// Fetches stop after the requests that need them, which could otherwise take all and wait in vain.
const FETCH_MARK: u64 = 59;
/// A response that has begun.
const CONTINUATION_MARK: u64 = 60;
/// New connections and streams, whose site is not known yet.
const CONNECTION_MARK: u64 = 62;
/// A site may pass its marks by this many shares, less what it holds.
const SITE_RESERVE_DIVISOR: u64 = 8;
/// Slow transfers may hold this part of the capacity as extras, or half of what exceeds
/// [`SHARES_BYTES`] if that is more. They cannot give them back when further clients arrive.
const SPARE_DIVISOR: u64 = 10;
/// Enough for the shares of the default number of connections.
const SHARES_BYTES: u64 = 512 * 1024 * 1024;

/// How full a budget is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLevel {
    /// The size of the budget.
    pub capacity_bytes: u64,
    /// All shares and extras.
    pub held_bytes: u64,
    /// The extras of transfers that may be slow.
    pub spare_bytes: u64,
}

impl MemoryLevel {
    fn mark_bytes(self, mark: u64) -> u64 {
        self.capacity_bytes * mark / MARK_DIVISOR
    }

    fn site_mark_bytes(self, mark: u64, site_bytes: u64) -> u64 {
        let reserve_bytes = self.mark_bytes(SITE_RESERVE_DIVISOR).saturating_sub(site_bytes);
        (self.mark_bytes(mark) + reserve_bytes).min(self.capacity_bytes)
    }

    fn spare_bytes_max(self) -> u64 {
        (self.capacity_bytes / SPARE_DIVISOR)
            .max(self.capacity_bytes.saturating_sub(SHARES_BYTES) / 2)
    }

    /// Whether a transfer may take a large extra that has a limit of its own.
    pub fn is_half_free(self) -> bool {
        self.held_bytes < self.mark_bytes(SPARE_MARK)
    }

    /// Whether a sender may be promised a large window, which it can keep for long without using it.
    /// These never take so much that other transfers slow down.
    pub fn allows_windows(self) -> bool {
        self.held_bytes < self.mark_bytes(WINDOW_MARK)
    }

    /// Whether a transfer of any pace may hold a whole chunk.
    pub fn has_spare(self) -> bool {
        self.is_half_free() && self.spare_bytes < self.spare_bytes_max()
    }

    /// Whether transfers may hold several chunks each. These never take all spare memory, so they
    /// force no reader to use small pieces.
    pub fn allows_batches(self) -> bool {
        self.is_half_free() && self.spare_bytes < self.spare_bytes_max() / 2
    }

    /// Whether a transfer may keep an extra between two uses, which saves it system calls. These never
    /// take so much that batches end.
    pub fn allows_unused_extras(self) -> bool {
        self.is_half_free() && self.spare_bytes < self.spare_bytes_max() / 4
    }

    /// Whether memory may be taken that will be returned soon.
    pub fn has_room(self) -> bool {
        self.held_bytes < self.mark_bytes(EARNED_MARK)
    }

    /// The largest piece that a transfer may hold, if it moves `paced_bytes` per period.
    pub fn piece_bytes(self, paced_bytes: u64) -> usize {
        if self.has_spare() {
            usize::MAX
        } else if self.has_room() {
            usize::try_from(paced_bytes).unwrap_or(usize::MAX).max(PIECE_BYTES_MIN)
        } else {
            PIECE_BYTES_MIN
        }
    }

    /// Whether a further connection, or a further stream of HTTP/2, may begin.
    pub fn accepts_connections(self) -> bool {
        self.held_bytes < self.mark_bytes(CONNECTION_MARK)
    }

    /// Whether everything is taken, including the reserve of the sites that hold little.
    pub fn is_exhausted(self) -> bool {
        self.held_bytes >= self.capacity_bytes
    }

    /// Whether a site that holds `site_bytes` gets a further share.
    pub(super) fn admits(self, purpose: MemoryUse, site_bytes: u64, bytes: u64) -> bool {
        let mark = if purpose == MemoryUse::Fetches { FETCH_MARK } else { REQUEST_MARK };
        self.held_bytes + bytes <= self.site_mark_bytes(mark, site_bytes)
    }

    /// Whether a site that holds `site_bytes` may start a further flight.
    pub(super) fn admits_miss(self, site_bytes: u64) -> bool {
        self.held_bytes < self.site_mark_bytes(MISS_MARK, site_bytes)
    }

    /// Whether a further request of a site that holds `site_bytes` may wait for its share.
    pub(super) fn may_wait(self, site_bytes: u64) -> bool {
        self.held_bytes < self.site_mark_bytes(WAITING_MARK, site_bytes)
    }

    pub(super) fn admits_continuation(self, bytes: u64) -> bool {
        self.held_bytes + bytes <= self.mark_bytes(CONTINUATION_MARK)
    }
}

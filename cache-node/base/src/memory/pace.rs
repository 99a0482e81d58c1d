//! PURE. Measures how many bytes a transfer moves per period. It may hold that many, since it will
//! return them soon.
//!
//! Invariant: a period counts only after it has ended. A stalled client first takes as much as its
//! socket holds, and that burst earns it nothing.

use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_millis(250);
/// A period ends early after this many bytes, which is more than the sockets of a stalled client take.
const PERIOD_BYTES_MAX: u64 = 1024 * 1024;
/// The highest pace; no transfer gains from holding more.
const PACED_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// The recent progress of one transfer.
#[derive(Clone, Copy, Debug, Default)]
pub struct TransferPace {
    since: Option<Instant>,
    moved_bytes: u64,
    paced_bytes: u64,
}

impl TransferPace {
    /// Records that `bytes` have moved since the last call.
    pub fn record(&mut self, now: Instant, bytes: u64) {
        self.moved_bytes += bytes;
        let took = now.saturating_duration_since(*self.since.get_or_insert(now));
        if took >= PERIOD || self.moved_bytes >= PERIOD_BYTES_MAX {
            let scaled =
                u128::from(self.moved_bytes) * PERIOD.as_micros() / took.as_micros().max(1);
            let bytes = scaled.min(PACED_BYTES_MAX.into()) as u64;
            let paced_bytes = bytes.checked_ilog2().map_or(0, |power| 1 << power);
            *self = Self { since: Some(now), moved_bytes: 0, paced_bytes };
        }
    }

    /// The bytes per period, rounded down to a power of two; 0 until a period has ended.
    pub fn bytes(&self) -> u64 {
        self.paced_bytes
    }
}

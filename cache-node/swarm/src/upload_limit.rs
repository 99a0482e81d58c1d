//! Limits the rate at which a node sends content to its peers.
//!
//! The limit reads the counter of sent bytes, so it includes every upload. Only chunks wait, in the
//! order of their arrival. Small objects do not, because their callers would soon turn to the origin.
//! A chunk takes its turn when its receiver is ready for it, so a slow receiver leaves its share to
//! the others.

use std::num::NonZeroU64;
use std::time::{Duration, Instant};

use prometheus::IntCounter;
use tokio::sync::Mutex;

use crate::clock;

/// How far uploads may be ahead of the rate. This makes up for late timers.
const BURST: Duration = Duration::from_millis(50);
/// Longest wait of one chunk, so that a flood of small objects stops no transfer.
const DEBT_MAX: Duration = Duration::from_secs(2);

/// Counts the chunks that a node sends, and delays them if it has a limit.
pub(super) struct UploadLimit {
    sent_bytes: IntCounter,
    debt: Option<Mutex<UploadDebt>>,
}

/// The time that the bytes sent so far still need at the allowed rate.
struct UploadDebt {
    bytes_per_s: NonZeroU64,
    time: Duration,
    sent_bytes: u64,
    updated_at: Instant,
}

impl UploadDebt {
    /// Returns how long the next chunk must wait.
    fn update(&mut self, now: Instant, sent_bytes: u64) -> Duration {
        let bytes = sent_bytes.saturating_sub(std::mem::replace(&mut self.sent_bytes, sent_bytes));
        let elapsed = now.duration_since(std::mem::replace(&mut self.updated_at, now));
        let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_s.get() as f64);
        self.time = (self.time + cost).saturating_sub(elapsed).min(DEBT_MAX);
        self.time.saturating_sub(BURST)
    }
}

impl UploadLimit {
    pub(super) fn new(sent_bytes: IntCounter, bytes_per_s: Option<NonZeroU64>) -> Self {
        let debt = bytes_per_s.map(|bytes_per_s| UploadDebt {
            bytes_per_s,
            time: Duration::ZERO,
            sent_bytes: sent_bytes.get(),
            updated_at: clock::monotonic(),
        });
        Self { sent_bytes, debt: debt.map(Mutex::new) }
    }

    /// Waits until `bytes` may be sent, and counts them.
    pub(super) async fn admit(&self, bytes: usize) {
        if bytes == 0 {
            return;
        }
        let Some(debt) = &self.debt else { return self.sent_bytes.inc_by(bytes as u64) };
        let mut debt = debt.lock().await;
        let wait = debt.update(clock::monotonic(), self.sent_bytes.get());
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        self.sent_bytes.inc_by(bytes as u64);
        debt.update(clock::monotonic(), self.sent_bytes.get());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_earns_no_credit_and_a_wait_is_bounded() {
        let limit =
            UploadLimit::new(IntCounter::new("sent", "sent").unwrap(), NonZeroU64::new(1_000));
        let mut debt = limit.debt.unwrap().into_inner();
        let start = debt.updated_at;
        let waits = [(0, 500), (200, 500), (60_000, 500), (60_000, 1_500), (60_000, 99_000)]
            .map(|(ms, sent)| debt.update(start + Duration::from_millis(ms), sent).as_millis());
        assert_eq!(waits, [450, 250, 0, 950, 1_950]);
    }
}

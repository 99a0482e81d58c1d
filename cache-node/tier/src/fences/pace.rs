//! PURE. The speed of a sweep over a node's objects or the index's heads.
//!
//! Readers check the fences, so a sweep only frees space and lets old fences be forgotten. It therefore
//! reads a thousand rows per second, whatever their number. It is faster while it finds much to
//! remove, and if new fences would otherwise displace those that it has yet to apply.

use std::time::Duration;

use shoal_proto::limits::{FENCES_KEPT_MAX, FENCES_MAX};

/// The pause for each row that was read, in milliseconds.
const PAUSE_MS_PER_ROW: u64 = 1;
/// For each row that is removed, this many are read without a pause.
const READS_PER_REMOVAL: u64 = 4;

/// The progress of one sweep. Its *backlog* is the number of fences that cannot be forgotten yet.
#[derive(Clone, Copy, Debug, Default)]
pub struct SweepPace {
    rows: u64,
    read: u64,
    first_backlog: usize,
    /// The backlog at which fences are lost.
    backlog_max: usize,
}

impl SweepPace {
    /// Begins a sweep over about this many `rows`.
    pub fn new(rows: u64, backlog: usize) -> Self {
        Self { rows, read: 0, first_backlog: backlog, backlog_max: FENCES_KEPT_MAX }
    }

    /// Keeps up with super-nodes of release 0.3, which have fewer fences.
    pub(crate) fn limit_to_earlier_releases(&mut self) {
        self.backlog_max = FENCES_MAX;
    }

    /// Records a batch, and returns the pause after it. A fence waits for up to two sweeps, so each
    /// ends before a quarter of the kept fences have been replaced.
    pub fn record_batch(&mut self, read: u64, removed: u64, backlog: usize) -> Duration {
        self.read += read;
        let arrived = backlog.saturating_sub(self.first_backlog) as u64;
        let allowed = self.backlog_max as u64 / 4;
        let is_behind = self.read.saturating_mul(allowed) < arrived.saturating_mul(self.rows);
        if is_behind || backlog > self.backlog_max * 2 / 3 {
            return Duration::ZERO;
        }
        Duration::from_millis(read.saturating_sub(removed * READS_PER_REMOVAL) * PAUSE_MS_PER_ROW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of a sweep that removes nothing, while 20 fences arrive per second.
    fn measure_sweep_s(rows: u64, first_backlog: usize) -> u64 {
        let mut pace = SweepPace::new(rows, first_backlog);
        let mut elapsed_s = 0;
        for _ in 0..rows / 1_000 {
            elapsed_s +=
                pace.record_batch(1_000, 0, first_backlog + 20 * elapsed_s as usize).as_secs();
        }
        elapsed_s
    }

    #[test]
    fn a_sweep_is_only_as_fast_as_the_fences_require() {
        assert_eq!(measure_sweep_s(300_000, 0), 300);
        assert_eq!(measure_sweep_s(1_000_000, 30_000), 1_000);
        assert!((1_490..1_510).contains(&measure_sweep_s(30_000_000, 30_000)));
        assert_eq!(measure_sweep_s(1_000_000, 90_000), 0);
    }

    #[test]
    fn removals_and_earlier_releases_end_the_pauses() {
        let mut pace = SweepPace::new(1_000_000, 6_000);
        assert_eq!(pace.record_batch(1_000, 100, 6_000), Duration::from_millis(600));
        assert_eq!(pace.record_batch(1_000, 250, 6_000), Duration::ZERO);
        pace.limit_to_earlier_releases();
        assert_eq!(pace.record_batch(1_000, 0, 6_000), Duration::ZERO);
    }
}

//! PURE. Decides when a growing file is synced in the background, and when its writer waits for that.
//!
//! The writer may be ahead of the disk by what the disk writes in [`BACKLOG_TIME`]. This bounds the
//! last sync, for which the followers of a fill wait.

use std::time::Duration;

/// A sync starts after this many written bytes.
const SYNC_BYTES: u64 = 64 * 1024 * 1024;
const BACKLOG_TIME: Duration = Duration::from_secs(2);
/// The limit on unsynced bytes before the disk's rate is known.
const BACKLOG_BYTES_FIRST: u64 = 4 * SYNC_BYTES;
const BACKLOG_BYTES_MIN: u64 = 2 * SYNC_BYTES;
const BACKLOG_BYTES_MAX: u64 = 16 * SYNC_BYTES;

/// What a writer does after a write.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SyncStep {
    Continue,
    Start,
    Wait,
}

/// The unsynced bytes of one file.
#[derive(Debug, Default)]
pub(super) struct SyncPace {
    /// Written since the last sync began.
    written_bytes: u64,
    /// Covered by the running sync; 0 if none runs.
    syncing_bytes: u64,
    backlog_bytes_max: Option<u64>,
}

impl SyncPace {
    pub(super) fn on_write(&mut self, bytes: u64) -> SyncStep {
        self.written_bytes += bytes;
        if self.syncing_bytes == 0 && self.written_bytes >= SYNC_BYTES {
            self.syncing_bytes = std::mem::take(&mut self.written_bytes);
            return SyncStep::Start;
        }
        let limit = self.backlog_bytes_max.unwrap_or(BACKLOG_BYTES_FIRST);
        if self.syncing_bytes + self.written_bytes > limit {
            SyncStep::Wait
        } else {
            SyncStep::Continue
        }
    }

    pub(super) fn on_synced(&mut self, took: Duration) {
        let bytes =
            std::mem::take(&mut self.syncing_bytes) as f64 * BACKLOG_TIME.div_duration_f64(took);
        self.backlog_bytes_max = Some((bytes as u64).clamp(BACKLOG_BYTES_MIN, BACKLOG_BYTES_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writer_waits_only_when_it_is_far_ahead_of_the_disk() {
        for (took_ms, step) in [(100, SyncStep::Continue), (5_000, SyncStep::Wait)] {
            let mut pace = SyncPace::default();
            assert_eq!(pace.on_write(SYNC_BYTES), SyncStep::Start);
            assert_eq!(pace.on_write(SYNC_BYTES), SyncStep::Continue);
            pace.on_synced(Duration::from_millis(took_ms));
            assert_eq!(pace.on_write(1), SyncStep::Start);
            assert_eq!(pace.on_write(SYNC_BYTES), step);
        }
    }
}

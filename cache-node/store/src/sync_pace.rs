//! PURE. Decides when a growing file is synced in the background, and when its writer waits for that.
//!
//! A body of known length may be as far ahead of the disk as the kernel's limit on dirty pages allows,
//! since its clients do not wait for the last sync. Those of other bodies do, so that sync is kept short.
//!
//! Decided: a sync every 64 MiB slows a fast download by a tenth. Without any, a prefetch or a pin would
//! wait for the disk after the download, instead of during it.

/// After how many written bytes a sync starts.
const fn find_sync_bytes(has_known_length: bool) -> u64 {
    (if has_known_length { 256 } else { 64 }) * 1024 * 1024
}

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
    is_syncing: bool,
}

impl SyncPace {
    pub(super) fn on_write(&mut self, bytes: u64, has_known_length: bool) -> SyncStep {
        self.written_bytes += bytes;
        if self.written_bytes < find_sync_bytes(has_known_length)
            || (self.is_syncing && has_known_length)
        {
            return SyncStep::Continue;
        }
        if self.is_syncing {
            return SyncStep::Wait;
        }
        *self = Self { written_bytes: 0, is_syncing: true };
        SyncStep::Start
    }

    pub(super) fn on_synced(&mut self) {
        self.is_syncing = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_sync_runs_at_a_time_and_only_bodies_of_unknown_length_wait_for_it() {
        for (has_known_length, step) in [(true, SyncStep::Continue), (false, SyncStep::Wait)] {
            let bytes = find_sync_bytes(has_known_length);
            let mut pace = SyncPace::default();
            assert_eq!(pace.on_write(bytes, has_known_length), SyncStep::Start);
            assert_eq!(pace.on_write(bytes - 1, has_known_length), SyncStep::Continue);
            assert_eq!(pace.on_write(1, has_known_length), step);
            pace.on_synced();
            assert_eq!(pace.on_write(1, has_known_length), SyncStep::Start);
        }
    }
}

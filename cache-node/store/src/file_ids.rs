//! Numbers the bodies of this process in ascending order, from a random start.
//!
//! Small bodies are rows of the catalog under their numbers. With random numbers, every compaction
//! would rewrite the older bodies too. The first byte names a file's directory, so it also advances
//! regularly. Two processes are less likely to share a number than with random numbers.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use super::FileId;

/// How many consecutive bodies share a directory.
const DIRECTORY_RUN: u64 = 4_096;

/// The source of a store's body numbers.
#[derive(Debug, Default)]
pub(super) struct FileIds {
    first: OnceLock<FileId>,
    issued: AtomicU64,
}

impl FileIds {
    /// Returns a number that was never used. Fails if the operating system has no randomness.
    pub(super) fn issue(&self) -> std::io::Result<FileId> {
        let first = match self.first.get() {
            Some(first) => *first,
            None => FileId::random().map(|random| *self.first.get_or_init(|| random))?,
        };
        let count = self.issued.fetch_add(1, Ordering::Relaxed);
        Ok(FileId(first.0.wrapping_add(count).wrapping_add((count / DIRECTORY_RUN) << 56)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_ascend_and_move_through_the_directories() {
        let ids = FileIds { first: FileId(7).into(), ..FileIds::default() };
        let issued: Vec<_> = (0..3 * DIRECTORY_RUN).map(|_| ids.issue().unwrap().0).collect();
        assert!(issued.is_sorted_by(|earlier, later| earlier < later));
        let directories = issued.iter().step_by(DIRECTORY_RUN as usize).map(|id| id >> 56);
        assert_eq!(directories.collect::<Vec<_>>(), [0, 1, 2]);
    }

    #[test]
    fn each_process_starts_elsewhere() {
        assert_ne!(FileIds::default().issue().unwrap(), FileIds::default().issue().unwrap());
    }
}

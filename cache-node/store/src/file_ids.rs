//! Numbers the bodies of this process in ascending order, from a random start.
//!
//! Small bodies are rows of the catalog under their numbers. With random numbers, every compaction
//! would rewrite the older bodies too. The first byte names a file's directory, so it also advances
//! regularly. Two processes are less likely to share a number than with random numbers.

use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use shoal_base::clock;

/// How many consecutive bodies share a directory.
const DIRECTORY_RUN: u64 = 4_096;

/// The number of a body, which names its file or its row in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct FileId(pub(super) u64);

impl FileId {
    /// Generates a random number. Numbers must never be reused: after a power failure, the catalog
    /// may have lost the deletion of an earlier file.
    pub(super) fn random() -> std::io::Result<Self> {
        clock::random_u64().map(Self)
    }

    /// Parses exactly what `Display` writes.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let id = u64::from_str_radix(name, 16).ok().map(Self)?;
        (id.to_string() == name).then_some(id)
    }
}

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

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

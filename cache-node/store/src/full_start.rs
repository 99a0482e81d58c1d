//! Frees disk space at startup. RocksDB must write to open the catalog, so on a full disk the body
//! files are evicted first, and their rows are deleted afterwards.
//!
//! Invariant: a process that is killed in between leaves rows without files, which
//! [`super::scrub`] drops.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::FileId;
use super::bodies::Bodies;
use super::error::Result;
use super::room::space;
use super::sizing::reserve_bytes;

/// Bytes to free if the size of the disk is unknown.
const UNKNOWN_RESERVE_BYTES: u64 = 64 * 1024 * 1024;
/// The unit of a file's `blocks`.
const BLOCK_BYTES: u64 = 512;

/// The body files that were evicted at startup, and those that may still be evicted.
#[derive(Default)]
pub(super) struct Evictions {
    /// Files with their sizes on disk, the oldest last; `None` before the first eviction.
    left: Option<Vec<(FileId, u64)>>,
    pub(super) evicted: HashSet<FileId>,
}

impl Evictions {
    /// Removes the oldest files until their size exceeds the catalog's reserve on the disk of
    /// `dir`, except the protected ones. Returns false if no other file was left.
    pub(super) fn evict(
        &mut self,
        dir: &Path,
        bodies: &Bodies,
        read_protected: impl FnOnce() -> HashSet<FileId>,
    ) -> Result<bool> {
        let left = match &mut self.left {
            Some(left) => left,
            none => none.insert(list_newest_first(bodies, &read_protected())?),
        };
        let wanted_bytes =
            space(dir).map_or(UNKNOWN_RESERVE_BYTES, |space| reserve_bytes(space.size_bytes));
        let had_files = !left.is_empty();
        let mut freed_bytes = 0;
        while freed_bytes <= wanted_bytes
            && let Some((file, bytes)) = left.pop()
        {
            bodies.remove(file)?;
            self.evicted.insert(file);
            freed_bytes += bytes;
        }
        Ok(had_files)
    }
}

fn list_newest_first(bodies: &Bodies, protected: &HashSet<FileId>) -> Result<Vec<(FileId, u64)>> {
    let mut files = Vec::new();
    for prefix in 0..=u8::MAX {
        for file in
            bodies.list_with_prefix(prefix)?.into_iter().filter(|it| !protected.contains(it))
        {
            let Ok(metadata) = std::fs::symlink_metadata(bodies.path(file)) else { continue };
            files.push((metadata.modified().ok(), file, metadata.blocks() * BLOCK_BYTES));
        }
    }
    files.sort_unstable_by_key(|(modified, ..)| Reverse(*modified));
    Ok(files.into_iter().map(|(_, file, bytes)| (file, bytes)).collect())
}

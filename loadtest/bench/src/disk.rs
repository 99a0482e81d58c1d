//! Measures the size of a folder as the sum of its file lengths. Hard-linked files count once, so a
//! checkpoint made of hard links adds nothing. Preallocated space that is not yet written does not
//! count, except in [`allocated_bytes_in`].

use std::{collections::HashSet, fs, os::unix::fs::MetadataExt, path::Path};

/// Maximum recursion depth; deeper folders are skipped.
const DEPTH_MAX: usize = 8;
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// Bytes in `folder` and below it; files that vanish meanwhile do not count.
pub(crate) fn bytes_in(folder: &Path) -> u64 {
    let mut seen = HashSet::new();
    sum_sizes(folder, DEPTH_MAX, &mut seen, fs::Metadata::len)
}

/// Like [`bytes_in`], but counts the blocks that the file system has allocated to each file.
pub(crate) fn allocated_bytes_in(folder: &Path) -> u64 {
    sum_sizes(folder, DEPTH_MAX, &mut HashSet::new(), |file| file.blocks() * BLOCK_BYTES)
}

fn sum_sizes(
    folder: &Path,
    depth: usize,
    seen: &mut HashSet<(u64, u64)>,
    size: fn(&fs::Metadata) -> u64,
) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let mut sum = 0;
    for entry in entries.flatten() {
        let Ok(metadata) = fs::symlink_metadata(entry.path()) else { continue };
        if metadata.is_dir() && depth > 0 {
            sum += sum_sizes(&entry.path(), depth - 1, seen, size);
        } else if metadata.is_file() && seen.insert((metadata.dev(), metadata.ino())) {
            sum += size(&metadata);
        }
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hard_linked_file_counts_once() {
        let folder = tempfile::tempdir().unwrap();
        let below = folder.path().join("below");
        fs::create_dir(&below).unwrap();
        fs::write(folder.path().join("a"), [0; 100]).unwrap();
        fs::write(below.join("b"), [0; 10]).unwrap();
        fs::hard_link(folder.path().join("a"), below.join("c")).unwrap();
        assert_eq!(bytes_in(folder.path()), 110);
        assert_eq!(bytes_in(&folder.path().join("nowhere")), 0);
    }
}

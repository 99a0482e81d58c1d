//! Reads files only if the kernel has them cached, so that the caller never waits for a disk.

use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2, statfs};
use shoal_kernel::read_cached;

/// The `f_type` of ext4, XFS and Btrfs. Others, such as NFS, may wait even to open a cached file.
const LOCAL_FILE_SYSTEMS: [u32; 3] = [0xef53, 0x5846_5342, 0x9123_683e];

/// Whether files in `dir` can be opened and read without waiting. Blocks.
pub(super) fn supports_cached_reads(dir: &Path) -> bool {
    statfs(dir).is_ok_and(|facts| LOCAL_FILE_SYSTEMS.contains(&(facts.f_type as u32)))
}

/// Reads `length` bytes of a file, if its path and all these bytes are cached. Needs Linux
/// 5.12.
pub(super) fn read_cached_file(path: &Path, offset: u64, length: usize) -> Option<Vec<u8>> {
    // Updating the access time could wait for the journal.
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NOATIME;
    let file = openat2(CWD, path, flags, Mode::empty(), ResolveFlags::CACHED).ok()?;
    read_cached(file, offset, length)
}

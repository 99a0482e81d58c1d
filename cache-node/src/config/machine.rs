//! Checks a valid configuration against this machine's disk and memory. It only warns, since disks
//! and memory can grow.

use std::path::Path;

use super::Config;
use crate::text::units::format_size;

/// Warnings about `config` on this machine.
pub(super) fn warnings(config: &Config) -> Vec<String> {
    let Some(cache) = &config.cache else {
        return Vec::new();
    };
    let mut warnings = Vec::new();
    if let Some(budget) = cache.store.budget_bytes
        && let Some(free) = free_bytes(&config.node.data_dir).filter(|free| *free < budget)
    {
        warnings.push(format!(
            "store.budget is {}, the disk of {} has {} free; expected at most that",
            format_size(budget),
            config.node.data_dir.display(),
            format_size(free),
        ));
    }
    let memory = cache.store.memory_bytes;
    if let Some(total) = memory_bytes().filter(|total| *total < memory) {
        warnings.push(format!(
            "store.memory is {}, the machine has {}; expected well below that",
            format_size(memory),
            format_size(total),
        ));
    }
    warnings
}

/// Bytes that this user can still write to the disk of `path`, which need not exist yet.
pub(crate) fn free_bytes(path: &Path) -> Option<u64> {
    let existing = path.ancestors().find(|folder| folder.exists())?;
    let disk = rustix::fs::statvfs(existing).ok()?;
    disk.f_bavail.checked_mul(disk.f_frsize)
}

/// The memory that this process may use, in bytes: the machine's, or the cgroup's limit if that is
/// lower.
pub(crate) fn memory_bytes() -> Option<u64> {
    physical_memory_bytes().into_iter().chain(cgroup_limit_bytes()).min()
}

/// The memory limit of the process's cgroup, or of the root cgroup as a container sees it.
fn cgroup_limit_bytes() -> Option<u64> {
    let own = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let path = own.lines().find_map(|line| line.strip_prefix("0::")).unwrap_or_default();
    let files = [
        format!("/sys/fs/cgroup{path}/memory.max"),
        "/sys/fs/cgroup/memory.max".to_owned(),
        "/sys/fs/cgroup/memory/memory.limit_in_bytes".to_owned(),
    ];
    let limit = |file: &String| std::fs::read_to_string(file).ok()?.trim().parse().ok();
    files.iter().filter_map(limit).min()
}

fn physical_memory_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kibibytes.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_space_is_known_for_a_path_that_does_not_exist_yet() {
        let folder = tempfile::tempdir().unwrap();
        assert!(free_bytes(&folder.path().join("not/yet")).is_some_and(|free| free > 0));
    }
}

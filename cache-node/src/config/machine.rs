//! Checks a valid configuration against this machine's disk and memory. It only warns, since disks
//! and memory can grow.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use shoal_proto::units::format_size;

use super::{Config, memory};

/// Room for the usual text of one of the kernel's files, in bytes.
const TEXT_BYTES: usize = 4_096;

/// Warnings about `config` on this machine.
pub(super) fn warnings(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(budget) = config.cache.as_ref().and_then(|cache| cache.store.budget_bytes)
        && let Some(free) = free_bytes(&config.node.data_dir).filter(|free| *free < budget)
    {
        warnings.push(format!(
            "store.budget is {}, the disk of {} has {} free; expected at most that",
            format_size(budget),
            config.node.data_dir.display(),
            format_size(free),
        ));
    }
    warnings
        .extend(config.node.memory_limit_bytes.and_then(|limit| memory::check_fit(config, limit)));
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

/// The lowest memory limit of the process's cgroup and those above it.
fn cgroup_limit_bytes() -> Option<u64> {
    find_cgroup_limit(read_text)
}

/// PURE. `read` returns a file's text, which is empty if the file is missing.
fn find_cgroup_limit(read: impl Fn(&Path) -> String) -> Option<u64> {
    let [own, mounts] =
        ["cgroup", "mountinfo"].map(|file| read(&Path::new("/proc/self").join(file)));
    let limit = |file: PathBuf| {
        let text = read(&file);
        // In version 1, this line includes the cgroups above the container's, which have no files here.
        let inherited =
            text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
        inherited.unwrap_or(text.trim()).parse::<u64>().ok()
    };
    list_limit_files(&own, &mounts).into_iter().filter_map(limit).min()
}

/// PURE. The files that may limit a process with this `/proc/self/cgroup`, in versions 1 and 2. A
/// container sees its own cgroup as the root, while `own` may have the machine's path.
fn list_limit_files(own: &str, mounts: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for (controller, file) in [
        ("", "memory.max"),
        ("", "memory.high"),
        ("memory", "memory.limit_in_bytes"),
        ("memory", "memory.stat"),
    ] {
        let mut groups = own.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
        let group = groups.find(|(names, _)| names.split(',').any(|name| name == controller));
        let path = Path::new(group.map_or("", |(_, path)| path));
        let root = Path::new("/sys/fs/cgroup").join(controller);
        let below_mount = mounts.lines().rev().find_map(|line| {
            let mut fields = line.split(' ').skip(3);
            let mounted = fields.next()?.strip_prefix('/')?;
            let place = Path::new(fields.next()?);
            if place == root { path.strip_prefix(mounted).ok() } else { None }
        });
        files.extend(
            below_mount.unwrap_or(path).ancestors().map(|group| root.join(group).join(file)),
        );
    }
    files
}

/// The kernel's files that report how much memory this process uses. Reading them never waits for a disk.
pub(crate) struct UsageFiles {
    /// The file with the sockets' memory in the process's cgroup, and the start of its line.
    sockets: Option<(PathBuf, &'static str)>,
}

impl UsageFiles {
    pub(crate) fn find() -> Self {
        let [own, mounts] =
            ["cgroup", "mountinfo"].map(|file| read_text(&Path::new("/proc/self").join(file)));
        let sockets = list_limit_files(&own, &mounts).into_iter().find_map(|limit| {
            let (file, start) = match limit.file_name()?.to_str()? {
                "memory.max" => ("memory.stat", "sock "),
                "memory.limit_in_bytes" => ("memory.kmem.tcp.usage_in_bytes", ""),
                _ => return None,
            };
            limit.exists().then(|| (limit.with_file_name(file), start))
        });
        Self { sockets }
    }

    /// The bytes that the kernel cannot reclaim: the process's anonymous memory, and that of sockets.
    pub(crate) fn read_used_bytes(&self) -> u64 {
        let anonymous_kib = find_number(&read_text(Path::new("/proc/self/status")), "RssAnon:");
        let sockets =
            self.sockets.as_ref().and_then(|(file, start)| find_number(&read_text(file), start));
        anonymous_kib.unwrap_or(0) * 1024 + sockets.unwrap_or(0)
    }
}

/// A file's text; empty if it is missing. The kernel's files report no length, and would be read in
/// many small steps without room in the buffer.
fn read_text(file: &Path) -> String {
    let mut text = String::with_capacity(TEXT_BYTES);
    let read = File::open(file).and_then(|mut file| file.read_to_string(&mut text));
    if read.is_ok() { text } else { String::new() }
}

/// PURE. The number after `start` in the first line that begins with it.
fn find_number(text: &str, start: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(start))?.split_whitespace().next()?.parse().ok()
}

fn physical_memory_bytes() -> Option<u64> {
    find_number(&read_text(Path::new("/proc/meminfo")), "MemTotal:")?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_from_every_enclosing_cgroup() {
        let files = list_limit_files("5:cpu:/other\n4:memory:/pod\n0::/slice/unit\n", "");
        let expected = [
            "slice/unit/memory.max",
            "slice/memory.max",
            "memory.max",
            "slice/unit/memory.high",
            "slice/memory.high",
            "memory.high",
            "memory/pod/memory.limit_in_bytes",
            "memory/memory.limit_in_bytes",
            "memory/pod/memory.stat",
            "memory/memory.stat",
        ];
        assert_eq!(files, expected.map(|file| Path::new("/sys/fs/cgroup").join(file)));
    }

    #[test]
    fn limits_below_and_above_a_containers_cgroup_apply() {
        for (limiting, text) in [
            ("/sys/fs/cgroup/memory/unit/memory.limit_in_bytes", "256\n"),
            ("/sys/fs/cgroup/memory/memory.stat", "rss 1\nhierarchical_memory_limit 256\n"),
        ] {
            let limit = find_cgroup_limit(|file| {
                String::from(match file.to_str().unwrap() {
                    "/proc/self/cgroup" => "4:memory:/docker/a/unit\n",
                    "/proc/self/mountinfo" => "40 36 0:36 /docker/a /sys/fs/cgroup/memory rw\n",
                    "/sys/fs/cgroup/memory/memory.limit_in_bytes" => "999\n",
                    other if other == limiting => text,
                    _ => "",
                })
            });
            assert_eq!(limit, Some(256), "{limiting}");
        }
    }

    #[test]
    fn free_space_is_known_for_a_path_that_does_not_exist_yet() {
        let folder = tempfile::tempdir().unwrap();
        assert!(free_bytes(&folder.path().join("not/yet")).is_some_and(|free| free > 0));
    }
}

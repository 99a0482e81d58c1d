//! A cgroup with the limits of a pod, in version 1 or 2. Dropping it removes the cgroup.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use shoal_load::process::ManagedProcess;

const ROOT: &str = "/sys/fs/cgroup";
/// The period of the CPU quota, as the kubelet sets it.
const PERIOD_US: f64 = 100_000.0;
/// How often the removal is tried while killed processes are still leaving the cgroup.
const REMOVAL_TRIES: u32 = 100;
const REMOVAL_PAUSE: Duration = Duration::from_millis(50);

/// The folders of the two controllers. In version 2 they are the same.
pub(crate) struct PodLimits {
    memory: PathBuf,
    cpu: PathBuf,
}

impl PodLimits {
    pub(crate) fn create(memory_bytes: u64) -> Result<Self> {
        static CREATED: AtomicU32 = AtomicU32::new(0);
        let number = CREATED.fetch_add(1, Ordering::Relaxed);
        let name = format!("shoal-bench-{}-{number}", std::process::id());
        let root = Path::new(ROOT);
        let pod = if root.join("cgroup.controllers").exists() {
            write(&root.join("cgroup.subtree_control"), "+cpu +memory")?;
            Self { memory: root.join(&name), cpu: root.join(&name) }
        } else {
            Self { memory: root.join("memory").join(&name), cpu: root.join("cpu").join(&name) }
        };
        for folder in [&pod.memory, &pod.cpu] {
            fs::create_dir_all(folder).with_context(|| explain(folder))?;
        }
        let file = pod.choose("memory.limit_in_bytes", "memory.max");
        write(&pod.memory.join(file), &memory_bytes.to_string())?;
        Ok(pod)
    }

    fn choose<T>(&self, version_1: T, version_2: T) -> T {
        if self.memory == self.cpu { version_2 } else { version_1 }
    }

    /// Starts a program in the cgroup, so that it sees the memory limit from its start.
    pub(crate) fn start(
        &self,
        program: &Path,
        args: &[String],
        log: &Path,
    ) -> Result<ManagedProcess> {
        let script =
            r#"echo $$ >"$0/cgroup.procs" && echo $$ >"$1/cgroup.procs" && shift && exec "$@""#;
        let paths = [&self.memory, &self.cpu, program].map(|path| path.display().to_string());
        let args = [&["-c".to_owned(), script.to_owned()], &paths[..], args].concat();
        ManagedProcess::start("the server", Path::new("/bin/sh"), &args, log, false)
    }

    pub(crate) fn limit_cores(&self, cores: f64) -> Result<()> {
        let quota_us = (cores * PERIOD_US) as u64;
        write(&self.cpu.join(self.choose("cpu.cfs_quota_us", "cpu.max")), &quota_us.to_string())
    }

    pub(crate) fn read_anonymous_bytes(&self) -> u64 {
        self.read_counter("memory.stat", self.choose("rss", "anon"))
    }

    pub(crate) fn count_kills(&self) -> u64 {
        self.read_counter(self.choose("memory.oom_control", "memory.events"), "oom_kill")
    }

    fn read_counter(&self, file: &str, name: &str) -> u64 {
        let text = fs::read_to_string(self.memory.join(file)).unwrap_or_default();
        shoal_load::cluster::metrics::read_counter(&text, name).unwrap_or_default()
    }
}

impl Drop for PodLimits {
    fn drop(&mut self) {
        // A throttled process takes long to die.
        drop(self.limit_cores(64.0));
        for folder in [&self.memory, &self.cpu] {
            for _ in 0..REMOVAL_TRIES {
                if !folder.exists() || fs::remove_dir(folder).is_ok() {
                    break;
                }
                std::thread::sleep(REMOVAL_PAUSE);
            }
        }
    }
}

fn write(file: &Path, text: &str) -> Result<()> {
    fs::write(file, text).with_context(|| explain(file))
}

fn explain(path: &Path) -> String {
    format!("cannot write {}; run this benchmark as root, outside a container", path.display())
}

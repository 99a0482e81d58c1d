//! Reads the CPU and memory usage of processes and of the machine from `/proc` (proc(5)).

use std::time::Duration;

use procfs::process::Process;
use procfs::{Current, CurrentSI, KernelStats, LoadAverage, ProcResult, ticks_per_second};
use serde::{Deserialize, Serialize};

/// Processor time and memory of one process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResourceUsage {
    /// User and system time since it started.
    pub cpu: Duration,
    /// Resident memory now, in bytes.
    pub rss_bytes: u64,
    /// Peak resident memory, in bytes.
    pub rss_peak_bytes: u64,
    /// Anonymous resident memory, in bytes.
    pub rss_anonymous_bytes: u64,
    /// File-backed resident memory, in bytes. The kernel can reclaim it.
    pub rss_file_bytes: u64,
    /// Bytes written to disk, counted in pages when they become dirty; zero if unknown.
    pub written_bytes: u64,
}

/// The usage of process `pid`; zero if the process does not exist.
pub fn read_process(pid: u32) -> ResourceUsage {
    try_read(pid).unwrap_or_default()
}

fn try_read(pid: u32) -> ProcResult<ResourceUsage> {
    let process = Process::new(pid as i32)?;
    let stat = process.stat()?;
    let status = process.status()?;
    let bytes = |kib: Option<u64>| kib.unwrap_or_default() * 1024;
    Ok(ResourceUsage {
        cpu: Duration::from_millis((stat.utime + stat.stime) * 1_000 / ticks_per_second()),
        rss_bytes: bytes(status.vmrss),
        rss_peak_bytes: bytes(status.vmhwm),
        rss_anonymous_bytes: bytes(status.rssanon),
        // Files on a tmpfs count as shared memory.
        rss_file_bytes: bytes(status.rssfile) + bytes(status.rssshmem),
        written_bytes: process.io().map_or(0, |io| io.write_bytes),
    })
}

/// The combined usage of process `pid` and its descendants. CPU time includes descendants that have
/// exited; shared memory is counted once per process.
pub fn read_process_tree(pid: u32) -> ResourceUsage {
    let mut sum = ResourceUsage::default();
    let mut pending = vec![pid];
    while let Some(pid) = pending.pop() {
        let usage = read_process(pid);
        sum.cpu += usage.cpu + reaped_children_cpu(pid);
        sum.rss_bytes += usage.rss_bytes;
        sum.rss_peak_bytes += usage.rss_peak_bytes;
        sum.written_bytes += usage.written_bytes;
        let threads = Process::new(pid as i32).and_then(|process| process.tasks());
        let threads = threads.into_iter().flatten().flatten();
        pending.extend(threads.filter_map(|thread| thread.children().ok()).flatten());
    }
    sum
}

/// CPU time of the children that `pid` has reaped.
fn reaped_children_cpu(pid: u32) -> Duration {
    let stat = Process::new(pid as i32).and_then(|process| process.stat());
    let ticks = stat.map_or(0, |stat| stat.cutime + stat.cstime);
    Duration::from_millis(ticks.max(0) as u64 * 1_000 / ticks_per_second())
}

/// Bytes carried by the loopback interface, including headers; zero if unknown.
pub fn loopback_bytes() -> u64 {
    let devices = procfs::net::dev_status().unwrap_or_default();
    devices.get("lo").map_or(0, |device| device.recv_bytes)
}

/// The machine's load over the last minute; zero when it is not known.
pub fn machine_load() -> f64 {
    LoadAverage::current().map_or(0.0, |load| load.one.into())
}

/// CPU time of a whole machine, in ticks summed over all CPUs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CpuTicks {
    /// Non-idle ticks, including steal time.
    pub busy: u64,
    /// All ticks.
    pub all: u64,
}

impl CpuTicks {
    /// The ticks since `before`.
    pub fn since(self, before: Self) -> Self {
        let since = |now: u64, before: u64| now.saturating_sub(before);
        Self { busy: since(self.busy, before.busy), all: since(self.all, before.all) }
    }

    /// The sum of both.
    pub fn plus(self, other: Self) -> Self {
        Self { busy: self.busy + other.busy, all: self.all + other.all }
    }

    /// The busy percentage; `None` if no ticks were recorded.
    pub fn busy_pct(self) -> Option<f64> {
        (self.all > 0).then(|| 100.0 * self.busy as f64 / self.all as f64)
    }
}

/// This machine's CPU ticks since boot; zero if unknown.
pub fn machine_ticks() -> CpuTicks {
    let Ok(KernelStats { total, .. }) = KernelStats::current() else { return CpuTicks::default() };
    // Guest time is already included in `user` and `nice`.
    let others = [total.irq, total.softirq, total.steal].into_iter().flatten().sum::<u64>();
    let busy = total.user + total.nice + total.system + others;
    CpuTicks { busy, all: busy + total.idle + total.iowait.unwrap_or_default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_ticks_are_a_fraction_of_all_ticks() {
        assert_eq!(CpuTicks { busy: 20, all: 100 }.busy_pct(), Some(20.0));
        assert_eq!(CpuTicks::default().busy_pct(), None);
        let now = machine_ticks();
        assert!(now.all > now.busy && now.busy > 0, "{now:?}");
    }

    #[test]
    fn usage_is_nonzero_for_this_process_and_zero_for_unknown_pid() {
        assert!(read_process(std::process::id()).rss_bytes > 0);
        assert_eq!(read_process(u32::MAX), ResourceUsage::default());
    }
}

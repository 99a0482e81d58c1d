//! Measures the memory and disk that records take, from outside the super-nodes.
//!
//! Memory is resident memory relative to the empty tier. For disk usage, one follower is restarted
//! gracefully, which flushes its memtables, and its folder is measured once it stops changing.
//! Compactions that are not yet due have not run, so the figure is an upper bound.

use std::{path::Path, time::Duration};

use anyhow::{Result, anyhow};
use shoal_load::clock::{Clock, retry};

use super::{IndexBench, log_progress, ms, results::Footprint};
use crate::disk::bytes_in;
use crate::tier::wire;

/// How long a super-node may take to restart.
const RESTART_DEADLINE: Duration = Duration::from_secs(180);
/// Pause between attempts to write through a super-node.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// A folder counts as stable once its size has not changed for this long.
const STABLE_FOR: Duration = Duration::from_secs(2);
/// Poll interval for a folder's size.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long to wait for a folder to become stable.
const STABLE_DEADLINE: Duration = Duration::from_secs(120);
/// Size changes up to this many bytes are ignored: they are the store's own logs.
const STABLE_TOLERANCE_BYTES: u64 = 64 * 1024;

impl IndexBench<'_> {
    pub(super) async fn footprint(&mut self) -> Result<Footprint> {
        let records = self.records();
        log_progress(&format!("measuring the footprint of {records} records"));
        let rss_loaded = self.rss_bytes();
        // Pick a follower, if there is one.
        let at = (self.wait_leader().await? + 1) % self.tier.super_nodes.len();
        self.tier.restart(at).await?;
        let restart_ms = ms(self.wait_until_writable(at).await?);
        self.fleet.wait_open(0, RESTART_DEADLINE).await?;
        let data = &self.tier.super_nodes[at].data;
        wait_until_stable(data).await;
        // Files that snapshots share with the state are counted only once.
        let all = bytes_in(data);
        let log = bytes_in(&data.join("raft/log"));
        let folders = std::fs::read_dir(data.join("raft")).into_iter().flatten().flatten();
        let states = folders.filter(|it| it.file_name().to_string_lossy().starts_with("state"));
        let state: u64 = states.map(|entry| bytes_in(&entry.path())).sum();
        let rss_restarted = self.tier.usage()[at].rss_bytes;
        let per_record = |bytes: u64| bytes as f64 / records as f64;
        let memory = |rss: u64| per_record(rss.saturating_sub(self.rss_empty));
        let measured = Footprint {
            holders_per_object: self.holdings.holders,
            records,
            rss_empty_bytes: self.rss_empty,
            rss_loaded_bytes: rss_loaded,
            rss_restarted_bytes: rss_restarted,
            memory_bytes_per_record: memory(rss_loaded),
            restarted_memory_bytes_per_record: memory(rss_restarted),
            disk_state_bytes: state,
            disk_log_bytes: log,
            disk_rest_bytes: all.saturating_sub(state + log),
            state_bytes_per_record: per_record(state),
            disk_bytes_per_record: per_record(all.max(state + log)),
            restart_ms,
        };
        log_progress(&format!(
            "{:.1} bytes of state, {:.1} with the log, {:.1} of memory per record",
            measured.state_bytes_per_record,
            measured.disk_bytes_per_record,
            measured.memory_bytes_per_record
        ));
        Ok(measured)
    }

    /// The largest resident memory of any super-node.
    pub(super) fn rss_bytes(&self) -> u64 {
        self.tier.usage().iter().map(|used| used.rss_bytes).max().unwrap_or_default()
    }

    /// The number of the leader that a majority of super-nodes agrees on.
    async fn leader(&self) -> Option<usize> {
        let mut ids = Vec::new();
        let mut leaders = Vec::new();
        for at in 0..self.tier.super_nodes.len() {
            let (id, leader) =
                wire::whois(self.members.get(0).channel_to(at)).await.unwrap_or_default();
            ids.push(id);
            leaders.push(leader);
        }
        let votes = |id: &u64| leaders.iter().filter(|leader| *leader == id).count();
        // 0 stands for a super-node that does not answer or knows no leader.
        let leads = |id: &u64| *id != 0 && votes(id) * 2 > ids.len();
        ids.iter().position(leads)
    }

    /// Waits until most super-nodes agree on a leader.
    pub(super) async fn wait_leader(&self) -> Result<usize> {
        let leader = async || self.leader().await.ok_or(());
        let found = retry(RETRY_INTERVAL, RESTART_DEADLINE, leader).await;
        found.map_err(|()| self.unhealthy(0, "no leader is known"))
    }

    /// Waits until a write through super-node number `at` is acknowledged, and returns how long
    /// that took.
    pub(super) async fn wait_until_writable(&self, at: usize) -> Result<Duration> {
        let clock = Clock::start();
        let member = self.members.get(0);
        let object = self.holdings.object(0);
        let write = async || wire::announce(member.channel_to(at), member.id, &[object]).await;
        let wrote = retry(RETRY_INTERVAL, RESTART_DEADLINE, write).await;
        wrote.map_err(|error| self.unhealthy(at, &error.to_string()))?;
        Ok(clock.now())
    }

    pub(super) fn unhealthy(&self, at: usize, reason: &str) -> anyhow::Error {
        let one = &self.tier.super_nodes[at];
        let name = &one.facts.name;
        let log_tail = one.process.log_tail();
        anyhow!("{name} is not healthy: {reason}; its log ends:\n{log_tail}")
    }
}

/// Waits until a folder's size stops changing.
async fn wait_until_stable(folder: &Path) {
    let clock = Clock::start();
    let mut last_bytes = bytes_in(folder);
    let mut since = Duration::ZERO;
    while clock.now() < STABLE_DEADLINE.min(since + STABLE_FOR) {
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = bytes_in(folder);
        if now.abs_diff(last_bytes) > STABLE_TOLERANCE_BYTES {
            last_bytes = now;
            since = clock.now();
        }
    }
}

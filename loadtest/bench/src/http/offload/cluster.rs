//! Starts a cluster of Shoal or of sharded nginx on loopback, and reads its resource usage. The
//! processes are not pinned to CPUs, and are killed on drop.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use shoal_load::clock::Clock;
use shoal_load::cluster::setup::{self, UpOptions};
use shoal_load::process::usage::{self, ResourceUsage};
use shoal_load::process::{ManagedProcess, find_shoal};

use super::flags::{OffloadContent, OffloadSystem};
use super::plan::OffloadPlan;
use super::sharded::{MANAGER_INTERVAL, MANAGER_SLEEP, ShardedNginx, TIMER_PREFIX};
use crate::connection::BenchConnection;
use crate::disk;
use crate::http::servers::{require_program, wait_for};
use crate::http::{PROBE_PATH, write_certificate};
use crate::ports::free_addresses;

const SUPER_NODES: u16 = 3;
/// A node's `store.budget` relative to its `store.memory`.
const DISK_PER_MEMORY: u64 = 8;

/// The running servers of one system.
#[derive(Default)]
pub(super) struct OffloadCluster {
    /// Where clients connect, one address per server.
    pub(super) edges: Vec<SocketAddr>,
    pub(super) server_pids: Vec<u32>,
    pub(super) super_node_pids: Vec<u32>,
    cache_folders: Vec<PathBuf>,
    processes: Vec<ManagedProcess>,
}

impl OffloadCluster {
    pub(super) async fn start_shoal(
        plan: &OffloadPlan,
        folder: &Path,
        origin: SocketAddr,
        program: Option<&Path>,
    ) -> Result<Self> {
        let up = UpOptions {
            program: find_shoal(program)?,
            folder: folder.to_owned(),
            super_nodes: SUPER_NODES,
            nodes: plan.servers,
            origin: Some(format!("http://{origin}")),
            insecure: false,
            extra_args: vec![
                format!("--store-budget={}", plan.server_disk_bytes()),
                format!("--store-memory={}", plan.server_disk_bytes() / DISK_PER_MEMORY),
            ],
        };
        let (process, members) = setup::start_cluster(&up).await?;
        let super_node_pids = members.super_nodes.iter().map(|member| member.pid).collect();
        let mut cluster = Self { super_node_pids, processes: vec![process], ..Self::default() };
        for node in &members.nodes {
            let edge = node.edge.as_ref().with_context(|| format!("{} has no edge", node.name))?;
            cluster.edges.push(edge.trim_start_matches("http://").parse()?);
            cluster.server_pids.push(node.pid);
            cluster.cache_folders.push(up.member_folder(&node.name));
        }
        Ok(cluster)
    }

    pub(super) async fn start_nginx(
        plan: &OffloadPlan,
        folder: &Path,
        origin: SocketAddr,
        system: OffloadSystem,
    ) -> Result<Self> {
        let program = require_program("nginx")?;
        let addresses = free_addresses(2 * usize::from(plan.servers))?;
        let (fronts, caches) = addresses.split_at(plan.servers.into());
        write_certificate(folder)?;
        let sharded = ShardedNginx {
            origin,
            fronts,
            caches,
            cache_bytes: plan.server_disk_bytes(),
            is_lazy: system == OffloadSystem::NginxLazy,
            has_slices: plan.content == OffloadContent::Films,
            tls_folder: (system == OffloadSystem::NginxTls).then_some(folder),
        };
        let mut cluster = Self { edges: fronts.to_vec(), ..Self::default() };
        for number in 0..fronts.len() {
            let folder = folder.join(format!("nginx-{number}"));
            let config = folder.join("nginx.conf");
            let log = folder.join("nginx.log");
            fs::create_dir_all(&folder)?;
            fs::write(&config, sharded.format_config(&folder, number))?;
            let args = ["-c".as_ref(), config.as_os_str()];
            let process = ManagedProcess::start("nginx", &program, &args, &log, false)?;
            cluster.server_pids.push(process.pid());
            cluster.cache_folders.push(folder.join("cache"));
            cluster.processes.push(process);
        }
        for (process, front) in cluster.processes.iter_mut().zip(fronts) {
            wait_for(process, *front, PROBE_PATH).await?;
        }
        Ok(cluster)
    }

    /// Supplies nginx's `timer` caches with keys, at the rate at which the cache managers delete
    /// them. Runs until an error occurs.
    pub(super) async fn keep_managers_awake(&self) -> Result<std::convert::Infallible> {
        let clock = Clock::start();
        let mut added = 0;
        loop {
            let due = (clock.now() + MANAGER_SLEEP).as_millis() / MANAGER_INTERVAL.as_millis();
            for front in &self.edges {
                let mut connection = BenchConnection::open(*front).await?;
                for key in added..due {
                    connection.fetch_page(&format!("{TIMER_PREFIX}{key}"), None).await?;
                }
            }
            added = due;
            tokio::time::sleep(MANAGER_SLEEP / 2).await;
        }
    }

    /// The disk space of the servers' files, without those of super-nodes.
    pub(super) async fn measure_disk_bytes(&self) -> Result<u64> {
        let folders = self.cache_folders.clone();
        let sum = move || folders.iter().map(|folder| disk::allocated_bytes_in(folder)).sum();
        Ok(tokio::task::spawn_blocking(sum).await?)
    }

    /// Waits for all processes to exit, so that they do not disturb the next measurement.
    pub(super) async fn stop(mut self) -> Result<()> {
        for process in &mut self.processes {
            process.stop().await?;
        }
        Ok(())
    }
}

/// The combined usage of these processes and their descendants.
pub(super) fn sum_usage(pids: &[u32]) -> Result<ResourceUsage> {
    let mut sum = ResourceUsage::default();
    for pid in pids {
        let usage = usage::read_process_tree(*pid);
        anyhow::ensure!(usage.rss_bytes > 0, "the server process {pid} has exited");
        sum.cpu += usage.cpu;
        sum.rss_peak_bytes += usage.rss_peak_bytes;
        sum.written_bytes += usage.written_bytes;
    }
    Ok(sum)
}

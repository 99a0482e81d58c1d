//! Starts the servers of a workload: a cluster of nodes with `role = "auto"`, or the same number of
//! nginx instances. All their processes share the servers' CPUs, and their CPU time is summed.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use anyhow::Result;
use shoal_load::cluster::setup::{self, UpOptions};
use shoal_load::process::usage::{self, ResourceUsage};
use shoal_load::process::{ManagedProcess, find_shoal};
use tempfile::TempDir;

use super::plan::WorkloadPlan;
use crate::http::PROBE_PATH;
use crate::http::configs::{self, CacheOptions, ServerAddresses};
use crate::http::results::Server;
use crate::http::servers::{
    HttpTestbed, build_taskset_args, require_program, start_pinned, wait_for, write_nginx_config,
};
use crate::pod::PodLimits;
use crate::ports::free_address;

/// Size of each cache, in bytes: no workload causes an eviction from disk.
const CACHE_BYTES: u64 = 8 << 30;

/// The running servers of one kind.
pub(super) struct Deployment {
    pub(super) server: Server,
    pub(super) addresses: Vec<ServerAddresses>,
    processes: Vec<ManagedProcess>,
    /// The memory limit of all processes together, which also counts their page cache.
    pod: Option<PodLimits>,
    /// Declared last, so that the processes are killed before their files are deleted.
    folder: TempDir,
}

impl Deployment {
    /// Starts empty servers, and waits until all of them answer.
    pub(super) async fn start(
        lab: &HttpTestbed<'_>,
        server: Server,
        plan: &WorkloadPlan,
    ) -> Result<Self> {
        let listen = |_| {
            let http1 = free_address()?;
            let http2 = free_address()?;
            let tls = Some(free_address()?);
            Ok(ServerAddresses { http1, http2, tls })
        };
        let addresses = (0..plan.servers).map(listen).collect::<Result<_>>()?;
        let folder = tempfile::tempdir_in(&lab.folder)?;
        let pod = plan.memory_limit_bytes.map(PodLimits::create).transpose()?;
        let mut all = Self { server, addresses, processes: Vec::new(), pod, folder };
        all.processes = match server {
            Server::Shoal => all.start_nodes(lab, plan).await?,
            _ => all.start_nginx(lab)?,
        };
        for (process, addresses) in all.processes.iter_mut().zip(&all.addresses) {
            wait_for(process, addresses.http1, PROBE_PATH).await?;
        }
        Ok(all)
    }

    /// The CPU time and resident memory of all processes.
    pub(super) fn usage(&self) -> ResourceUsage {
        let mut sum = ResourceUsage::default();
        for usage in self.processes.iter().map(|it| usage::read_process_tree(it.pid())) {
            sum.cpu += usage.cpu;
            sum.rss_bytes += usage.rss_bytes;
        }
        sum
    }

    /// The lines in all access logs.
    pub(super) fn logged_requests(&self) -> u64 {
        let logs = (0..self.addresses.len()).filter_map(|at| File::open(self.access_log(at)).ok());
        let lines = logs.flat_map(|log| BufReader::new(log).split(b'\n').map_while(Result::ok));
        lines.count() as u64
    }

    fn access_log(&self, number: usize) -> PathBuf {
        self.folder.path().join(format!("access-{number}.log"))
    }

    fn start_process(
        &self,
        lab: &HttpTestbed<'_>,
        name: &str,
        program: &Path,
        args: &[String],
    ) -> Result<ManagedProcess> {
        let (processors, folder) = (&lab.processors.0, self.folder.path());
        let Some(pod) = &self.pod else {
            return start_pinned(name, processors, program, args, folder);
        };
        let args = build_taskset_args(processors, program, args);
        pod.start(&require_program("taskset")?, &args, &folder.join(format!("{name}.log")))
    }

    async fn start_nodes(
        &self,
        lab: &HttpTestbed<'_>,
        plan: &WorkloadPlan,
    ) -> Result<Vec<ManagedProcess>> {
        let up = UpOptions {
            program: find_shoal(lab.scenario.shoal.as_deref())?,
            folder: self.folder.path().to_owned(),
            super_nodes: 0,
            nodes: plan.servers,
            origin: Some(format!("http://{}", lab.origin)),
            insecure: false,
            extra_args: vec![
                format!("--store-budget={CACHE_BYTES}"),
                format!("--store-memory={}", plan.memory_bytes),
            ],
        };
        let cluster = setup::prepare_cluster(&up).await?;
        let mut processes = Vec::new();
        for (number, (node, addresses)) in cluster.nodes.iter().zip(&self.addresses).enumerate() {
            let mut args = [up.member_args(&node.name), lab.edge_args(addresses)].concat();
            if plan.logged {
                args.push(format!("--access-log={}", self.access_log(number).display()));
            }
            processes.push(self.start_process(lab, &node.name, &up.program, &args)?);
        }
        for (node, process) in cluster.nodes.iter().zip(&mut processes) {
            wait_for(process, node.admin.trim_start_matches("http://").parse()?, "/readyz").await?;
        }
        Ok(processes)
    }

    fn start_nginx(&self, lab: &HttpTestbed<'_>) -> Result<Vec<ManagedProcess>> {
        let start = |(number, addresses)| {
            let folder = self.folder.path().join(format!("nginx-{number}"));
            fs::create_dir_all(&folder)?;
            let access_log = Some(self.access_log(number));
            let options = CacheOptions { access_log, ..lab.cache_options(CACHE_BYTES) };
            let config = configs::cache(&folder, addresses, &options);
            let args = write_nginx_config(&folder, &config)?;
            self.start_process(lab, &format!("nginx-{number}"), &require_program("nginx")?, &args)
        };
        self.addresses.iter().enumerate().map(start).collect()
    }
}

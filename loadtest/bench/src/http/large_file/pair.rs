//! Starts two servers that both store what they serve, with TLS between them. The processes are not
//! pinned to CPUs, and are killed on drop.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use anyhow::Result;
use shoal_load::cluster::setup::{self, UpOptions, UpOutput};
use shoal_load::process::ManagedProcess;
use shoal_load::process::usage::{self, ResourceUsage};

use crate::http::results::Server;
use crate::http::servers::{require_program, wait_for};
use crate::http::{PROBE_PATH, SETTLE_TIME, configs, write_certificate};
use crate::ports::{free_address, free_addresses};
use crate::runner::log_progress;

/// The smallest size of each cache.
const CACHE_BYTES_MIN: u64 = 4 << 30;

/// The settings of both kinds of pair.
pub(super) struct PairOptions<'a> {
    pub(super) folder: &'a Path,
    pub(super) origin: SocketAddr,
    pub(super) file_bytes: u64,
}

impl PairOptions<'_> {
    fn cache_bytes(&self) -> u64 {
        CACHE_BYTES_MIN.max(4 * self.file_bytes)
    }

    /// The configuration of the nginx with this number in the chain.
    fn format_nginx(&self, folder: &Path, number: usize, listen: &str, upstream: &str) -> String {
        let at = folder.display();
        let tls = configs::format_internal_tls(self.folder);
        let cache_bytes = self.cache_bytes();
        let server = format!(
            "access_log off;\n{tls}\n\
             proxy_cache_path {at}/cache keys_zone=all:1m max_size={cache_bytes} inactive=1d \
             use_temp_path=off;\n\
             proxy_http_version 1.1; proxy_buffer_size 64k; proxy_buffers 8 64k;\n\
             server {{ {listen} proxy_cache all; proxy_cache_key $uri; open_file_cache off;\n\
             add_header x-cache-{number} $upstream_cache_status;\n\
             location / {{ proxy_pass {upstream}; }} }}"
        );
        configs::nginx(folder, 1, &server)
    }
}

/// Two running servers, and Shoal's super-node.
pub(super) struct ServerPair {
    pub(super) server: Server,
    pub(super) edges: Vec<SocketAddr>,
    processes: Vec<ManagedProcess>,
    /// Keeps the ports of Shoal's members reserved.
    _members: Option<UpOutput>,
}

impl ServerPair {
    /// Starts nodes with `copies = 1`, so that the second one gets the file only for its client.
    pub(super) async fn start_shoal(options: &PairOptions<'_>, program: &Path) -> Result<Self> {
        let up = UpOptions {
            program: program.to_owned(),
            folder: options.folder.to_owned(),
            super_nodes: 1,
            nodes: 2,
            origin: Some(format!("http://{}", options.origin)),
            insecure: false,
            extra_args: vec![format!("--store-budget={}", options.cache_bytes())],
        };
        let members = setup::prepare_cluster(&up).await?;
        let mut processes = Vec::new();
        let mut edges = Vec::new();
        for member in members.members() {
            let mut args = up.member_args(&member.name);
            if let Some(edge) = &member.edge {
                args.push("--copies=1".to_owned());
                edges.push(edge.trim_start_matches("http://").parse()?);
            }
            let log = options.folder.join(format!("{}.log", member.name));
            let mut process = ManagedProcess::start(&member.name, program, &args, &log, false)?;
            let admin = member.admin.trim_start_matches("http://").parse()?;
            wait_for(&mut process, admin, "/readyz").await?;
            log_progress(&format!("  {} is process {}", member.name, process.pid()));
            processes.push(process);
        }
        tokio::time::sleep(SETTLE_TIME).await;
        Ok(Self { server: Server::Shoal, edges, processes, _members: Some(members) })
    }

    /// Starts two caches. The second fetches from the first.
    pub(super) async fn start_chained_nginx(options: &PairOptions<'_>) -> Result<Self> {
        write_certificate(options.folder)?;
        let edges = free_addresses(2)?;
        let tls = free_address()?;
        let chain = [
            (
                format!("listen {}; listen {tls} ssl;", edges[0]),
                format!("http://{}", options.origin),
            ),
            (format!("listen {};", edges[1]), format!("https://{tls}")),
        ];
        let mut processes = Vec::new();
        for (number, (listen, upstream)) in chain.iter().enumerate() {
            let folder = options.folder.join(format!("nginx-{number}"));
            let config = options.format_nginx(&folder, number, listen, upstream);
            processes.push(start_nginx(&folder, &config, edges[number]).await?);
        }
        Ok(Self { server: Server::Nginx, edges, processes, _members: None })
    }

    /// The CPU time of all processes, and the largest peak memory of one server.
    pub(super) fn read_usage(&self) -> ResourceUsage {
        let mut all = ResourceUsage::default();
        for process in &self.processes {
            let usage = usage::read_process_tree(process.pid());
            all.cpu += usage.cpu;
            all.rss_peak_bytes = all.rss_peak_bytes.max(usage.rss_peak_bytes);
        }
        all
    }
}

/// Starts nginx in `folder`, and waits until it serves at `address`.
pub(super) async fn start_nginx(
    folder: &Path,
    config: &str,
    address: SocketAddr,
) -> Result<ManagedProcess> {
    let file = folder.join("nginx.conf");
    fs::create_dir_all(folder)?;
    fs::write(&file, config)?;
    let args = ["-c".as_ref(), file.as_os_str()];
    let log = folder.join("nginx.log");
    let mut nginx = ManagedProcess::start("nginx", &require_program("nginx")?, &args, &log, false)?;
    wait_for(&mut nginx, address, PROBE_PATH).await?;
    Ok(nginx)
}

//! Starts a node or nginx under a pod's limits, with two sites before one origin. A node's super-node runs
//! outside the limits.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use anyhow::Result;
use shoal_load::cluster::metrics::read_counter;
use shoal_load::cluster::setup::{self, UpOptions};
use shoal_load::process::{ManagedProcess, find_shoal};
use tempfile::TempDir;

use super::OverloadScenario;
use super::clients::{BUSY_HOST, CALM_HOST};
use crate::connection::BenchConnection;
use crate::http::configs::{self, CacheOptions, ServerAddresses};
use crate::http::results::Server;
use crate::http::servers::{require_program, wait_for};
use crate::pod::PodLimits;
use crate::ports::free_address;

const CACHE_BYTES: u64 = 16 << 30;

/// A running server. Its fields are dropped in this order: processes, cgroup, folder.
pub(super) struct LimitedServer {
    process: ManagedProcess,
    _super_node: Option<ManagedProcess>,
    pub(super) pod: PodLimits,
    _folder: TempDir,
    pub(super) addresses: ServerAddresses,
    admin: Option<SocketAddr>,
}

impl LimitedServer {
    pub(super) async fn start(
        scenario: &OverloadScenario,
        name: Server,
        origin: SocketAddr,
    ) -> Result<Self> {
        let temporary = tempfile::Builder::new().prefix("shoal-overload-").tempdir()?;
        let folder = temporary.path();
        let pod = PodLimits::create(scenario.memory_bytes)?;
        let log = folder.join("server.log");
        let http1 = free_address()?;
        let mut addresses = ServerAddresses { http1, http2: http1, tls: None };
        let (process, _super_node, admin) = if name == Server::Shoal {
            let (up, super_node) = start_super_node(scenario, folder, origin).await?;
            let admin = free_address()?;
            let listeners = [format!("--edge-listen={http1}"), format!("--admin-listen={admin}")];
            let args = [&up.member_args("node-0"), &listeners[..]].concat();
            let mut node = pod.start(&up.program, &args, &log)?;
            wait_for(&mut node, admin, "/readyz").await?;
            (node, Some(super_node), Some(admin))
        } else {
            addresses.http2 = free_address()?;
            let args = write_nginx_config(scenario, folder, origin, &addresses)?;
            let mut nginx = pod.start(&require_program("nginx")?, &args, &log)?;
            wait_for(&mut nginx, http1, "/0/0/0/ready").await?;
            (nginx, None, None)
        };
        Ok(Self { process, _super_node, pod, _folder: temporary, addresses, admin })
    }

    pub(super) fn has_been_killed(&mut self) -> bool {
        self.pod.count_kills() > 0 || self.process.exit_status().is_some()
    }

    pub(super) async fn count_lost_sessions(&self) -> Option<u64> {
        let mut connection = BenchConnection::open(self.admin?).await.ok()?;
        let page = connection.fetch_page("/metrics", None).await.ok()?;
        read_counter(&String::from_utf8_lossy(&page), "shoal_sessions_begun_total")?.checked_sub(1)
    }
}

async fn start_super_node(
    scenario: &OverloadScenario,
    folder: &Path,
    origin: SocketAddr,
) -> Result<(UpOptions, ManagedProcess)> {
    let up = UpOptions {
        program: find_shoal(scenario.shoal.as_deref())?,
        folder: folder.to_owned(),
        super_nodes: 1,
        nodes: 1,
        origin: Some(format!("http://{origin}")),
        insecure: false,
        extra_args: vec![format!("--store-budget={CACHE_BYTES}")],
    };
    setup::prepare_cluster(&up).await?;
    let file = up.member_folder("node-0").join("config.toml");
    let sites = [BUSY_HOST, CALM_HOST].map(|host| {
        format!(
            "\n[[site]]\nname = \"{host}\"\nhosts = [\"{host}\"]\norigin = \"http://{origin}\"\n"
        )
    });
    fs::write(&file, fs::read_to_string(&file)? + &sites.concat())?;
    let (args, log) = (up.member_args("super-0"), folder.join("super-0.log"));
    let process = ManagedProcess::start("super-0", &up.program, &args, &log, false)?;
    Ok((up, process))
}

/// Returns the arguments with which nginx reads the file.
fn write_nginx_config(
    scenario: &OverloadScenario,
    folder: &Path,
    origin: SocketAddr,
    addresses: &ServerAddresses,
) -> Result<[String; 2]> {
    let options = CacheOptions {
        origin,
        workers: scenario.cores.ceil() as usize,
        cache_bytes: CACHE_BYTES,
        tls_folder: folder.to_owned(),
        access_log: None,
    };
    let file = folder.join("nginx.conf");
    // The workers would otherwise run as a user who cannot enter the folder.
    fs::write(&file, format!("user root;\n{}", configs::cache(folder, addresses, &options)))?;
    Ok(["-c".to_owned(), file.display().to_string()])
}

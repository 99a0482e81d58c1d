//! Starts the servers and their origin as processes pinned to CPUs.
//!
//! Invariants: every process listens on loopback, has its own folder, and is killed on drop. Only
//! one measured server is under load at a time; the others do only their background work.

use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, Result, anyhow, ensure};
use http::StatusCode;
use http_body_util::BodyExt;
use shoal_load::clock::{Clock, retry};
use shoal_load::cluster::setup::{self, UpOptions};
use shoal_load::process::{ManagedProcess, find_program, find_shoal, usage};

use super::configs::{self, CacheOptions, ServerAddresses};
use super::results::Server;
use crate::connection::BenchConnection;
use crate::http::HttpScenario;
use crate::ports::free_address;

/// How long a server may take to answer for the first time.
const READY_DEADLINE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for the head of a response, and for each piece of its body.
const ANSWER_DEADLINE: Duration = Duration::from_secs(60);
/// The node's connection limit, which must exceed the number of idle connections.
const CONNECTIONS_MAX: u32 = 30_000;

/// A server that is measured.
#[derive(Debug)]
pub(super) struct ServerProcess {
    pub(super) name: Server,
    pub(super) addresses: ServerAddresses,
    process: ManagedProcess,
    /// The admin listener of the node that takes copies, if there is one.
    pub(super) second_admin: Option<String>,
    /// The other members of a node's cluster.
    _other_members: Vec<ManagedProcess>,
}

impl ServerProcess {
    /// Resource usage of the server and its descendants.
    pub(super) fn usage(&self) -> usage::ResourceUsage {
        usage::read_process_tree(self.process.pid())
    }

    /// Fetches `path`, retrying until the server answers, and returns the body's hash.
    pub(super) async fn fetch_hash(&mut self, path: &str) -> Result<blake3::Hash> {
        wait_for(&mut self.process, self.addresses.http1, path).await
    }
}

/// Fetches `path` until the process answers or exits, and returns the body's hash.
pub(crate) async fn wait_for(
    process: &mut ManagedProcess,
    address: SocketAddr,
    path: &str,
) -> Result<blake3::Hash> {
    let attempt = async || {
        let answer = async { fetch(&mut BenchConnection::open(address).await?, path).await };
        match answer.await {
            // Stop retrying once the process has exited.
            Err(error) if process.exit_status().is_none() => Err(error),
            ended => Ok(ended),
        }
    };
    let answer = retry(POLL_INTERVAL, READY_DEADLINE, attempt).await.flatten();
    answer.map(|(_, hash)| hash).map_err(|error| {
        let log_tail = process.log_tail();
        anyhow!("a server does not answer: {error}; its log ends:\n{log_tail}")
    })
}

/// Fetches `path`. Returns the time to first byte in microseconds, and the hash of the body.
pub(super) async fn fetch(
    connection: &mut BenchConnection,
    path: &str,
) -> io::Result<(u64, blake3::Hash)> {
    let clock = Clock::start();
    let mut answer = tokio::time::timeout(ANSWER_DEADLINE, connection.get(path)).await??;
    let first_byte_us = clock.now().as_micros() as u64;
    if answer.status() != StatusCode::OK {
        return Err(io::Error::other(format!("answers {path} with {}", answer.status())));
    }
    let mut hasher = blake3::Hasher::new();
    while let Some(frame) = tokio::time::timeout(ANSWER_DEADLINE, answer.frame()).await? {
        if let Ok(data) = frame.map_err(io::Error::other)?.into_data() {
            hasher.update(&data);
        }
    }
    Ok((first_byte_us, hasher.finalize()))
}

fn count_processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

pub(super) fn check_cores(cores: usize) -> Result<()> {
    let all = count_processors();
    ensure!(cores <= all, "--cores {cores} exceeds this machine's {all} processors; give fewer");
    Ok(())
}

/// The CPUs that the servers leave to the clients, or all if they leave none.
pub(super) fn list_client_processors(scenario: &HttpScenario) -> Range<usize> {
    let all = count_processors();
    if scenario.server_cores < all { scenario.server_cores..all } else { 0..all }
}

/// The CPU ranges of the servers and of the clients, in `taskset` syntax.
fn processors(scenario: &HttpScenario) -> (String, String) {
    let format = |range: Range<usize>| format!("{}-{}", range.start, range.end - 1);
    (format(0..scenario.server_cores), format(list_client_processors(scenario)))
}

pub(crate) fn require_program(name: &'static str) -> Result<PathBuf> {
    let daemons =
        ["/usr/sbin", "/usr/local/sbin", "/sbin"].map(|folder| Path::new(folder).join(name));
    let in_sbin = daemons.into_iter().find(|path| path.is_file());
    let found = find_program(name, None).or(in_sbin);
    found.with_context(|| format!("{name} is not on PATH; `ci/deps.sh http` installs it on Debian"))
}

/// The origin, and the environment in which servers are started in front of it.
pub(super) struct HttpTestbed<'a> {
    pub(super) scenario: &'a HttpScenario,
    pub(super) folder: PathBuf,
    /// The CPUs of the servers, and those of all other processes.
    pub(super) processors: (String, String),
    pub(super) origin: SocketAddr,
    _nginx: ManagedProcess,
}

impl<'a> HttpTestbed<'a> {
    /// Starts the origin on the `files` subfolder of `folder`, and waits until it serves `path`.
    pub(super) async fn start(
        scenario: &'a HttpScenario,
        folder: &Path,
        path: &str,
    ) -> Result<Self> {
        let processors = processors(scenario);
        let origin = free_address()?;
        let origin_folder = folder.join("origin");
        fs::create_dir_all(&origin_folder)?;
        fs::rename(folder.join("files"), origin_folder.join("files"))?;
        let mut nginx = nginx(
            "origin",
            &processors.1,
            &origin_folder,
            &configs::origin(&origin_folder, origin),
        )?;
        wait_for(&mut nginx, origin, path).await?;
        Ok(Self { scenario, folder: folder.to_owned(), processors, origin, _nginx: nginx })
    }

    /// Starts a server with an empty cache.
    pub(super) async fn start_server(&self, name: Server) -> Result<ServerProcess> {
        self.start_server_in(&self.folder.join(name.to_string()), name, 1).await
    }

    /// Starts a server in `folder`. Shoal gets a cluster of `nodes` nodes.
    pub(super) async fn start_server_in(
        &self,
        folder: &Path,
        name: Server,
        nodes: u16,
    ) -> Result<ServerProcess> {
        fs::create_dir_all(folder)?;
        let tls = if self.scenario.tls { Some(free_address()?) } else { None };
        let mut addresses = ServerAddresses { http1: free_address()?, http2: free_address()?, tls };
        if name != Server::Nginx {
            // One port serves both protocols.
            addresses.http2 = addresses.http1;
        }
        let process = match name {
            Server::Shoal => return self.shoal(folder, addresses, nodes).await,
            Server::Nginx => {
                let options = self.cache_options(configs::cache_bytes(self.scenario));
                let config = configs::cache(folder, &addresses, &options);
                nginx("nginx", &self.processors.0, folder, &config)?
            }
            Server::Varnish => {
                addresses.tls = None;
                self.varnish(folder, &addresses)?
            }
        };
        Ok(ServerProcess {
            name,
            addresses,
            process,
            second_admin: None,
            _other_members: Vec::new(),
        })
    }

    /// The settings of nginx as a cache of this size, without an access log.
    pub(super) fn cache_options(&self, cache_bytes: u64) -> CacheOptions {
        let origin = self.origin;
        let workers = self.scenario.server_cores;
        let tls_folder = self.folder.clone();
        CacheOptions { origin, workers, cache_bytes, tls_folder, access_log: None }
    }

    /// The flags that make a node listen on these addresses.
    pub(super) fn edge_args(&self, addresses: &ServerAddresses) -> Vec<String> {
        let mut args = vec![
            format!("--edge-listen={}", addresses.http1),
            format!("--connections-max={CONNECTIONS_MAX}"),
        ];
        if let Some(tls) = addresses.tls {
            args.push(format!("--edge-tls-listen={tls}"));
            args.push(format!("--edge-tls-cert={}", self.folder.join("cert.pem").display()));
            args.push(format!("--edge-tls-key={}", self.folder.join("key.pem").display()));
        }
        args
    }

    fn varnish(&self, folder: &Path, addresses: &ServerAddresses) -> Result<ManagedProcess> {
        let config = folder.join("cache.vcl");
        fs::write(&config, configs::vcl(self.origin))?;
        let args = [
            "-F".to_owned(),
            "-j".to_owned(),
            "none".to_owned(),
            format!("-n{}", folder.join("work").display()),
            format!("-a{}", addresses.http1),
            format!("-f{}", config.display()),
            format!("-smalloc,{}", configs::cache_bytes(self.scenario)),
            "-pfeature=+http2".to_owned(),
        ];
        start_pinned("varnish", &self.processors.0, &require_program("varnishd")?, &args, folder)
    }

    /// Starts a Shoal node, with the other members on the clients' CPUs.
    async fn shoal(
        &self,
        node_folder: &Path,
        addresses: ServerAddresses,
        nodes: u16,
    ) -> Result<ServerProcess> {
        let up = UpOptions {
            program: find_shoal(self.scenario.shoal.as_deref())?,
            folder: node_folder.to_owned(),
            super_nodes: 1,
            nodes,
            origin: Some(format!("http://{}", self.origin)),
            insecure: false,
            extra_args: vec![format!("--store-budget={}", configs::cache_bytes(self.scenario))],
        };
        let facts = setup::prepare_cluster(&up).await?;
        let (servers, others) = &self.processors;
        let other_members = facts.members().filter(|member| member.name != "node-0");
        let start = |name: &str| {
            start_pinned(name, others, &up.program, &up.member_args(name), node_folder)
        };
        let _other_members =
            other_members.map(|member| start(&member.name)).collect::<Result<_>>()?;
        let second_admin = facts.nodes.get(1).map(|second| second.admin.clone());
        if let Some(admin) = &second_admin {
            let address = admin.trim_start_matches("http://").parse()?;
            let is_ready =
                async || fetch(&mut BenchConnection::open(address).await?, "/readyz").await;
            retry(POLL_INTERVAL, READY_DEADLINE, is_ready)
                .await
                .context("the second node is not ready")?;
        }
        let args = [up.member_args("node-0"), self.edge_args(&addresses)].concat();
        let process = start_pinned("shoal", servers, &up.program, &args, node_folder)?;
        Ok(ServerProcess { name: Server::Shoal, addresses, process, second_admin, _other_members })
    }
}

/// Starts nginx with this configuration.
pub(super) fn nginx(
    name: &str,
    processors: &str,
    folder: &Path,
    config: &str,
) -> Result<ManagedProcess> {
    let args = write_nginx_config(folder, config)?;
    start_pinned(name, processors, &require_program("nginx")?, &args, folder)
}

/// Returns the arguments with which nginx reads this configuration.
pub(super) fn write_nginx_config(folder: &Path, config: &str) -> Result<[String; 2]> {
    let file = folder.join("nginx.conf");
    fs::write(&file, config)?;
    Ok(["-c", &file.display().to_string()].map(str::to_owned))
}

/// Starts a program pinned to `processors`, with its log in `folder`.
pub(super) fn start_pinned(
    name: &str,
    processors: &str,
    program: &Path,
    args: &[String],
    folder: &Path,
) -> Result<ManagedProcess> {
    let args = build_taskset_args(processors, program, args);
    let log = folder.join(format!("{name}.log"));
    ManagedProcess::start(name, &require_program("taskset")?, &args, &log, false)
}

pub(super) fn build_taskset_args(processors: &str, program: &Path, args: &[String]) -> Vec<String> {
    let program = program.display().to_string();
    // h2load does not replace a connection that a node ends. Earlier releases would refuse a flag.
    let before = ["-c", processors, "env", "SHOAL_CONNECTION_AGE=0s", &program].map(str::to_owned);
    [&before[..], args].concat()
}

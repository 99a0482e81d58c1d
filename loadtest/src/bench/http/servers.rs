//! The servers and their origin, as processes on chosen processors.
//!
//! Invariants: everything listens on loopback, in a folder of its own, and is gone when this is
//! dropped; no two of those measured run at once but for what they do by themselves.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, Result, anyhow, ensure};
use http::StatusCode;
use http_body_util::BodyExt;

use super::configs::{self, Doors};
use super::results::{Protocol, Server};
use crate::bench::HttpScenario;
use crate::bench::connection::Connection;
use crate::clock::{Clock, retry};
use crate::process::{Process, find_program, find_shoal, usage};
use crate::tier::setup::{self, UpOptions};

/// For a server to answer for the first time.
const READY_DEADLINE: Duration = Duration::from_secs(60);
/// Between two looks.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Longest wait for the head of an answer, and for each piece of its body.
const ANSWER_DEADLINE: Duration = Duration::from_secs(60);
/// Connections that a node lets in: more than stay idle.
const CONNECTIONS_MAX: u32 = 30_000;

/// A server that is measured.
#[derive(Debug)]
pub(super) struct ServerProcess {
    pub(super) name: Server,
    pub(super) doors: Doors,
    process: Process,
    /// The admin listener of the node that takes copies, if there is one.
    pub(super) second_admin: Option<String>,
    /// The other members of a node's cluster.
    _beside: Vec<Process>,
}

impl ServerProcess {
    /// Where clients that speak so connect to, and with which scheme; none where it does not.
    pub(super) fn url(&self, protocol: Protocol, path: &str) -> Option<String> {
        let (scheme, address) = match protocol {
            Protocol::Http1 => ("http", self.doors.http1),
            Protocol::Http2 => ("http", self.doors.http2),
            Protocol::Http1Tls | Protocol::Http2Tls => ("https", self.doors.tls?),
        };
        Some(format!("{scheme}://{address}{path}"))
    }

    /// What it and all processes that it has started have used.
    pub(super) fn usage(&self) -> usage::Usage {
        usage::of_tree(self.process.pid())
    }

    /// The hash of what it answers with, once it does.
    pub(super) async fn answers(&mut self, path: &str) -> Result<blake3::Hash> {
        wait_for(&mut self.process, self.doors.http1, path).await
    }
}

async fn wait_for(process: &mut Process, address: SocketAddr, path: &str) -> Result<blake3::Hash> {
    let attempt = async || {
        let answer = async { fetch(&mut Connection::open(address).await?, path).await };
        match answer.await {
            // One that has ended never will.
            Err(error) if process.ended().is_none() => Err(error),
            ended => Ok(ended),
        }
    };
    let answer = retry(LOOK_EVERY, READY_DEADLINE, attempt).await.flatten();
    answer.map(|(_, hash)| hash).map_err(|error| {
        let said = process.log_tail();
        anyhow!("a server does not answer: {error}; its log ends:\n{said}")
    })
}

/// Asks for `path` and reads all of the answer: when its first byte came, in microseconds, and the hash
/// of its body.
pub(super) async fn fetch(
    connection: &mut Connection,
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

/// Which processors servers and clients have.
fn processors(scenario: &HttpScenario) -> Result<(String, String)> {
    let all = std::thread::available_parallelism().map_or(1, usize::from);
    let cores = scenario.server_cores;
    let few = "leaves none for the clients";
    ensure!(all > cores, "this machine has {all} processors, so --cores {cores} {few}");
    Ok((format!("0-{}", cores - 1), format!("{cores}-{}", all - 1)))
}

pub(super) fn program(name: &'static str) -> Result<PathBuf> {
    let daemons =
        ["/usr/sbin", "/usr/local/sbin", "/sbin"].map(|folder| Path::new(folder).join(name));
    let beside = daemons.into_iter().find(|path| path.is_file());
    let found = find_program(name, None).or(beside);
    found.with_context(|| format!("{name} is not on PATH; `ci/deps.sh http` installs it on Debian"))
}

/// A port that nobody has.
fn port() -> Result<SocketAddr> {
    let address = TcpListener::bind(("127.0.0.1", 0)).and_then(|listener| listener.local_addr());
    Ok(address?)
}

/// The origin, and where servers are put in front of it.
pub(super) struct Lab<'a> {
    pub(super) scenario: &'a HttpScenario,
    pub(super) folder: PathBuf,
    /// Processors of the servers, and of all others.
    pub(super) processors: (String, String),
    pub(super) origin: SocketAddr,
    _nginx: Process,
}

impl<'a> Lab<'a> {
    /// Starts the origin over the files in `files` below `folder`; it has something at `path`.
    pub(super) async fn start(
        scenario: &'a HttpScenario,
        folder: &Path,
        path: &str,
    ) -> Result<Self> {
        let (processors, origin) = (processors(scenario)?, port()?);
        let own = folder.join("origin");
        fs::create_dir_all(&own)?;
        fs::rename(folder.join("files"), own.join("files"))?;
        let mut nginx = nginx("origin", &processors.1, &own, &configs::origin(&own, origin))?;
        wait_for(&mut nginx, origin, path).await?;
        Ok(Self { scenario, folder: folder.to_owned(), processors, origin, _nginx: nginx })
    }

    /// Starts a server, empty.
    pub(super) async fn server(&self, name: Server) -> Result<ServerProcess> {
        self.server_in(&self.folder.join(name.to_string()), name, 1).await
    }

    /// Starts a server in the folder `own`; Shoal with a cluster of so many `nodes`.
    pub(super) async fn server_in(
        &self,
        own: &Path,
        name: Server,
        nodes: u16,
    ) -> Result<ServerProcess> {
        fs::create_dir_all(own)?;
        let tls = if self.scenario.tls { Some(port()?) } else { None };
        let mut doors = Doors { http1: port()?, http2: port()?, tls };
        if name != Server::Nginx {
            // One door for both protocols.
            doors.http2 = doors.http1;
        }
        let process = match name {
            Server::Shoal => return self.shoal(own, doors, nodes).await,
            Server::Nginx => {
                let config = configs::cache(own, &doors, self.origin, self.scenario);
                nginx("nginx", &self.processors.0, own, &config)?
            }
            Server::Varnish => {
                doors.tls = None;
                self.varnish(own, &doors)?
            }
        };
        Ok(ServerProcess { name, doors, process, second_admin: None, _beside: Vec::new() })
    }

    fn varnish(&self, own: &Path, doors: &Doors) -> Result<Process> {
        let config = own.join("cache.vcl");
        fs::write(&config, configs::vcl(self.origin))?;
        let args = [
            "-F".to_owned(),
            "-j".to_owned(),
            "none".to_owned(),
            format!("-n{}", own.join("work").display()),
            format!("-a{}", doors.http1),
            format!("-f{}", config.display()),
            format!("-smalloc,{}", configs::room_bytes(self.scenario)),
            "-pfeature=+http2".to_owned(),
        ];
        pinned("varnish", &self.processors.0, &program("varnishd")?, &args, own)
    }

    /// A node, with the other members on the clients' processors.
    async fn shoal(&self, own: &Path, doors: Doors, nodes: u16) -> Result<ServerProcess> {
        let up = UpOptions {
            program: find_shoal(self.scenario.shoal.as_deref())?,
            folder: own.to_owned(),
            super_nodes: 1,
            nodes,
            origin: Some(format!("http://{}", self.origin)),
            insecure: false,
            more: vec![format!("--store-budget={}", configs::room_bytes(self.scenario))],
        };
        let facts = setup::up(&up).await?;
        let (servers, others) = &self.processors;
        let beside = facts.members().filter(|member| member.name != "node-0");
        let start = |name: &str| pinned(name, others, &up.program, &up.member_args(name), own);
        let _beside = beside.map(|member| start(&member.name)).collect::<Result<_>>()?;
        let second_admin = facts.nodes.get(1).map(|second| second.admin.clone());
        if let Some(admin) = &second_admin {
            let address = admin.trim_start_matches("http://").parse()?;
            let is_ready = async || fetch(&mut Connection::open(address).await?, "/readyz").await;
            retry(LOOK_EVERY, READY_DEADLINE, is_ready)
                .await
                .context("the second node is not ready")?;
        }
        let mut args = up.member_args("node-0");
        args.push(format!("--edge-listen={}", doors.http1));
        args.push(format!("--connections-max={CONNECTIONS_MAX}"));
        if let Some(tls) = doors.tls {
            args.push(format!("--edge-tls-listen={tls}"));
            args.push(format!("--edge-tls-cert={}", self.folder.join("cert.pem").display()));
            args.push(format!("--edge-tls-key={}", self.folder.join("key.pem").display()));
        }
        let process = pinned("shoal", servers, &up.program, &args, own)?;
        Ok(ServerProcess { name: Server::Shoal, doors, process, second_admin, _beside })
    }
}

fn nginx(name: &str, processors: &str, own: &Path, config: &str) -> Result<Process> {
    let file = own.join("nginx.conf");
    fs::write(&file, config)?;
    let args = ["-c", &file.display().to_string()].map(str::to_owned);
    pinned(name, processors, &program("nginx")?, &args, own)
}

/// Starts a program on those processors; its log is in `own`.
fn pinned(
    name: &str,
    processors: &str,
    program: &Path,
    args: &[String],
    own: &Path,
) -> Result<Process> {
    let taskset = self::program("taskset")?;
    let before = ["-c".to_owned(), processors.to_owned(), program.display().to_string()];
    let log = own.join(format!("{name}.log"));
    Process::start(name, &taskset, &[&before[..], args].concat(), &log, false)
}

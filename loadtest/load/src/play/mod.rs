//! Starts a scenario's cluster and injects faults into it while the load runs. The cluster runs on
//! loopback, as with `shoal up`, or with one network namespace (host) per member if the scenario
//! has partitions.
//!
//! | file | purpose |
//! |---|---|
//! | `member` | stopping and starting one member |
//! | `faults` | injecting and undoing faults |
//! | `budget` | the origin's capacity and the site's budget |
//! | `disk` | disks that can fill up |
//! | `regions`, `link` | child clusters, and the long links to them |
//!
//! Invariants: a node is removed from the edge list before its process is killed or paused, as a
//! load balancer would do; every process that was started has exited when
//! [`PlayCluster::shut_down`] returns.

mod budget;
mod disk;
mod faults;
mod link;
mod member;
mod regions;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use futures::future::join_all;
use rustix::process::{Pid, Signal, kill_process};
use shoal_base::files::{self, PLAIN_MODE};
use shoal_lab::NetworkLab;
use shoal_node::admin::{Trust, gather};

use self::member::PlayMember;
use self::regions::PlayRegion;
use crate::clock::retry;
use crate::cluster::hosts::{self, ADMIN_PORT, EDGE_PORT, ORIGIN, ORIGIN_PORT};
use crate::cluster::setup::{self, UpOptions};
use crate::process::{ManagedProcess, find_shoal};
use crate::scenario::play::PlayScenario;
use crate::scenario::play::faults::FaultKind;

/// Timeout for querying a member for the current leader.
const STATUS_DEADLINE: Duration = Duration::from_secs(2);
/// Timeout for `shoal --version`.
const VERSION_DEADLINE: Duration = Duration::from_secs(5);
/// Poll interval and overall timeout while waiting for a leader.
const LEADER_PAUSE: Duration = Duration::from_millis(200);
const LEADER_DEADLINE: Duration = Duration::from_secs(10);
/// A host name that the nodes' site serves, regardless of the edges' addresses.
const HOST: &str = "localhost";

/// The programs that members run.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemberPrograms<'a> {
    /// The initial program. Default: the `shoal` next to this executable or on `PATH`.
    pub shoal: Option<&'a Path>,
    /// The program used after a restart. Default: the initial program.
    pub next: Option<&'a Path>,
}

/// The running cluster of a scenario, with its origin and network namespaces.
#[derive(Debug)]
pub struct PlayCluster {
    // Declared first, so that the processes are dropped before their namespaces.
    members: Vec<PlayMember>,
    regions: Vec<PlayRegion>,
    /// The members' initial program.
    program: PathBuf,
    /// The program that restarted members run, and its version; `None` to keep the initial program.
    next: Option<(PathBuf, String)>,
    /// The version of the members' program, or both versions if restarts upgrade it.
    pub version: Option<String>,
    /// The file that lists the edges.
    pub edges_file: PathBuf,
    /// The file with a token that allows everything.
    pub token_file: PathBuf,
    origin: String,
    origin_pid: u32,
    /// The process of `shoal up`, or of the origin if members run on their own hosts.
    process: ManagedProcess,
    lab: Option<NetworkLab>,
}

/// Creates a network namespace for each member, if the scenario needs them.
///
/// # Errors
/// When this machine does not allow creating network namespaces.
pub fn create_hosts(scenario: &PlayScenario) -> Result<Option<NetworkLab>> {
    // Only partitions need separate hosts.
    if scenario.faults.iter().all(|fault| fault.kind != FaultKind::Partition) {
        return Ok(None);
    }
    let names = scenario.cluster.members().chain([ORIGIN.to_owned()]);
    let lab = NetworkLab::new(names.map(|name| (name, None)), 0, None);
    Ok(Some(lab.context(
        "the scenario's partitions need network namespaces; enable them or remove the partitions",
    )?))
}

impl PlayCluster {
    /// Starts the scenario's cluster in `folder`, on loopback or on the hosts of `lab`. With `lab`,
    /// the caller must be in its hub namespace.
    ///
    /// # Errors
    /// When the cluster does not start.
    pub async fn start(
        scenario: &PlayScenario,
        programs: MemberPrograms<'_>,
        folder: &Path,
        lab: Option<NetworkLab>,
    ) -> Result<Self> {
        let program = find_shoal(programs.shoal)?;
        let mut version = read_version(&program).await;
        let mut next = None;
        if let Some(program) = programs.next {
            let later = read_next_version(program).await?;
            version = format!("{version}, then {later}");
            next = Some((program.to_owned(), later));
        }
        let disks = scenario.faults.iter().filter(|fault| fault.kind == FaultKind::FullDisk);
        ensure!(
            disks.clone().next().is_none() || rustix::process::geteuid().is_root(),
            "a full disk needs root to mount a tmpfs; run as root, or remove the fault"
        );
        let cluster = &scenario.cluster;
        let budget = cluster.store_budget.iter().map(|size| format!("--store-budget={size}"));
        let mut options = UpOptions {
            program: program.clone(),
            folder: folder.to_owned(),
            super_nodes: cluster.super_nodes,
            nodes: cluster.nodes,
            origin: None,
            insecure: false,
            extra_args: budget.collect(),
        };
        let (process, facts) = match &lab {
            None => {
                let rate = cluster.origin_rate.iter();
                options.extra_args.extend(rate.map(|rate| format!("--demo-origin-rate={rate}")));
                setup::start_cluster(&options).await?
            }
            Some(lab) => {
                let host = lab.host(ORIGIN)?;
                options.origin = Some(format!("http://{}:{ORIGIN_PORT}", host.address));
                let facts = setup::prepare_cluster(&options).await?;
                let rate = cluster.origin_rate.as_ref().map(|rate| format!("--rate={rate}"));
                (hosts::start_origin(host, folder, rate)?, facts)
            }
        };
        // Nodes first: they are restarted before the super-nodes that they depend on.
        let members = facts.nodes.iter().chain(&facts.super_nodes);
        let mut started = Self {
            members: members.map(|member| PlayMember::new(&options, member)).collect(),
            regions: Vec::new(),
            program,
            next,
            version: Some(version).filter(|version| !version.is_empty()),
            edges_file: folder.join("edges"),
            token_file: folder.join("tier").join("admin-token"),
            origin_pid: facts.demo_origin_pid.unwrap_or(process.pid()),
            origin: facts.origin,
            process,
            lab,
        };
        started.move_to_hosts(&options).await?;
        for fault in disks {
            for name in &fault.members {
                started.member(name)?.attach_disk(&options.program, fault.disk_bytes).await?;
            }
        }
        started.apply_limits(cluster).await?;
        started.start_regions(cluster, &options).await?;
        started.write_edges_file()?;
        Ok(started)
    }

    /// Starts all members on their own hosts, if the scenario has hosts.
    async fn move_to_hosts(&mut self, options: &UpOptions) -> Result<()> {
        let Some(lab) = &self.lab else { return Ok(()) };
        for member in &mut self.members {
            let host = lab.host(&member.name)?;
            member.edge =
                member.edge.take().map(|_| format!("http://{}:{EDGE_PORT}", host.address));
            member.admin = format!("http://{}:{ADMIN_PORT}", host.address);
            member.command_prefix = host.command_prefix().to_vec();
            member.args = hosts::member_args(lab, host, options)?;
            member.start(&options.program)?;
        }
        for seat in &self.members {
            seat.wait_until_ready().await?;
        }
        Ok(())
    }

    /// The origin's base URL.
    pub fn origin(&self) -> &str {
        &self.origin
    }

    /// The host name that requests must use, if the edges' addresses are not hosts of the site.
    pub fn host(&self) -> Option<String> {
        self.lab.as_ref().map(|_| HOST.to_owned())
    }

    /// The nodes' admin listeners.
    pub fn admins(&self) -> impl Iterator<Item = &str> {
        let nodes = self.members.iter().filter(|member| !member.is_super());
        nodes.map(|seat| seat.admin.as_str())
    }

    fn member(&mut self, name: &str) -> Result<&mut PlayMember> {
        let found = self.members.iter_mut().find(|candidate| candidate.name == name);
        found.with_context(|| format!("{name}: there is no such member"))
    }

    fn write_edges_file(&self) -> Result<()> {
        let listed = self.members.iter().filter(|member| !member.lost);
        let own = listed.filter_map(|seat| seat.edge.as_ref()).filter(|_| self.regions.is_empty());
        let edges = own.chain(self.regions.iter().flat_map(PlayRegion::edges));
        let lines: String = edges.flat_map(|edge| [edge, "\n"]).collect();
        Ok(files::write_atomically(&self.edges_file, lines.as_bytes(), PLAIN_MODE)?)
    }

    /// The current leader, according to the member with the highest term.
    async fn leader(&self) -> Result<String> {
        let query = async || {
            let members = self.members.iter().filter(|member| member.is_super() && !member.lost);
            let queries = members.map(async |seat| {
                gather::fetch_status((&seat.admin, &Trust::System), STATUS_DEADLINE).await
            });
            let answers = join_all(queries).await.into_iter().flatten();
            let latest = answers.filter(|answer| answer.leader.is_some()).max_by_key(|it| it.term);
            latest.and_then(|answer| answer.leader).ok_or_else(|| anyhow!("there is no leader"))
        };
        retry(LEADER_PAUSE, LEADER_DEADLINE, query).await
    }

    /// Stops all processes.
    ///
    /// # Errors
    /// When a process cannot be stopped.
    pub async fn shut_down(mut self) -> Result<()> {
        for region in &mut self.regions {
            region.stop().await?;
        }
        self.process.stop().await?;
        // Restarted members have no clients left, so they need no graceful stop.
        for process in self.members.iter_mut().filter_map(|member| member.process.as_mut()) {
            process.kill().await?;
        }
        Ok(())
    }
}

async fn read_next_version(program: &Path) -> Result<String> {
    ensure!(
        program.is_file(),
        "--next {}: there is no such program; give the file of another version of `shoal`",
        program.display()
    );
    Ok(read_version(program).await)
}

/// The output of `program --version`; empty if that fails.
async fn read_version(program: &Path) -> String {
    let output = tokio::process::Command::new(program).arg("--version").output();
    let stdout = tokio::time::timeout(VERSION_DEADLINE, output).await.ok().and_then(Result::ok);
    let printed = stdout.filter(|said| said.status.success()).map(|said| said.stdout);
    String::from_utf8_lossy(&printed.unwrap_or_default()).trim().to_owned()
}

fn send_signal(pid: u32, signal: Signal) -> io::Result<()> {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::InvalidInput)?;
    Ok(kill_process(pid, signal)?)
}

//! Plays a scenario's other part: starts the cluster, and breaks it while the load runs. The cluster stands
//! on loopback as `shoal up` runs it, or has a host for each member where lines are to be cut.
//!
//! | file | purpose |
//! |---|---|
//! | `seats` | one member: how it stops and starts |
//! | `faults` | what breaks, and what comes back |
//! | `budget` | the origin's capacity and the site's budget |
//! | `disk` | disks that can fill up |
//!
//! Invariants: a node whose process is to be lost leaves the list of edges first, as a load balancer
//! would have it; everything that was started has ended when [`Stage::end`] returns.

mod budget;
mod disk;
mod faults;
mod seats;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use futures::future::join_all;
use rustix::process::{Pid, Signal, kill_process};
use schemars::JsonSchema;
use serde::Serialize;
use shoal_node::admin::{Trust, gather};
use shoal_node::files::{self, PLAIN_MODE};

use self::seats::Seat;
use crate::clock::retry;
use crate::process::{Process, find_shoal};
use crate::scenario::play::PlayScenario;
use crate::scenario::play::faults::FaultKind;
use crate::tier::hosts::{self, ADMIN_PORT, EDGE_PORT, ORIGIN, ORIGIN_PORT};
use crate::tier::lab::Lab;
use crate::tier::setup::{self, UpOptions};

/// For a member to say who leads.
const STATUS_DEADLINE: Duration = Duration::from_secs(2);
/// For a program to say its version.
const VERSION_DEADLINE: Duration = Duration::from_secs(5);
/// Between two questions for the leader, and for there to be one.
const LEADER_PAUSE: Duration = Duration::from_millis(200);
const LEADER_DEADLINE: Duration = Duration::from_secs(10);
/// A host that the nodes' site serves, wherever their edges listen.
const HOST: &str = "localhost";

/// What was done, and when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Mark {
    /// From the load's start.
    pub at_ms: u64,
    /// When it was over, from the load's start; null for what lasts, or has no length.
    pub until_ms: Option<u64>,
    /// What, as text.
    pub what: String,
    /// It was done; else it could not be, and `what` says why.
    pub done: bool,
}

/// The programs that members run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Programs<'a> {
    /// At first; beside this one or on `PATH` where it is not named.
    pub shoal: Option<&'a Path>,
    /// After a restart; the same one where it is not named.
    pub next: Option<&'a Path>,
}

/// A running cluster, and what its members stand on.
#[derive(Debug)]
pub struct Stage {
    // Before all else: processes end before what they stand on goes.
    seats: Vec<Seat>,
    /// What the members run at first.
    program: PathBuf,
    /// What restarted members run, and its version; none for the same program.
    next: Option<(PathBuf, String)>,
    /// What the members' program says its version is; both, where restarts change it.
    pub version: Option<String>,
    /// The file that lists the edges.
    pub edges_file: PathBuf,
    /// The file with a token that allows everything.
    pub token_file: PathBuf,
    origin: String,
    origin_pid: u32,
    /// `shoal up`, or the origin.
    process: Process,
    lab: Option<Lab>,
}

/// Makes a host for each member where the scenario needs them.
///
/// # Errors
/// When this machine does not let us.
pub fn hosts(scenario: &PlayScenario) -> Result<Option<Lab>> {
    // Lines can be cut only between hosts.
    if scenario.faults.iter().all(|fault| fault.kind != FaultKind::Partition) {
        return Ok(None);
    }
    let names = scenario.cluster.members().chain([ORIGIN.to_owned()]);
    let lab = Lab::new(names.map(|name| (name, None)), 0, None);
    Ok(Some(lab.context("the scenario cuts lines between members; leave that out otherwise")?))
}

impl Stage {
    /// Starts what the scenario wants, in `folder`: on the hosts of `lab`, from within its hub, or on
    /// loopback.
    ///
    /// # Errors
    /// When it does not come up.
    pub async fn set(
        scenario: &PlayScenario,
        programs: Programs<'_>,
        folder: &Path,
        lab: Option<Lab>,
    ) -> Result<Self> {
        let program = find_shoal(programs.shoal)?;
        let mut version = version_of(&program).await;
        let mut next = None;
        if let Some(program) = programs.next {
            ensure!(
                program.is_file(),
                "--next {}: there is no such program; give the file of another version of `shoal`",
                program.display()
            );
            let later = version_of(program).await;
            version = format!("{version}, then {later}");
            next = Some((program.to_owned(), later));
        }
        let disks = scenario.faults.iter().filter(|fault| fault.kind == FaultKind::FullDisk);
        ensure!(
            disks.clone().next().is_none() || rustix::process::geteuid().is_root(),
            "a full disk needs root, for a file system in memory; run this as root, or leave it out"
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
            more: budget.collect(),
        };
        let (process, facts) = match &lab {
            None => {
                let rate = cluster.origin_rate.iter();
                options.more.extend(rate.map(|rate| format!("--demo-origin-rate={rate}")));
                setup::stay_up(&options).await?
            }
            Some(lab) => {
                let host = lab.host(ORIGIN)?;
                options.origin = Some(format!("http://{}:{ORIGIN_PORT}", host.address));
                let facts = setup::up(&options).await?;
                let rate = cluster.origin_rate.as_ref().map(|rate| format!("--rate={rate}"));
                (hosts::start_origin(host, folder, rate)?, facts)
            }
        };
        // Nodes first: they are restarted before those that they lean on.
        let members = facts.nodes.iter().chain(&facts.super_nodes);
        let mut stage = Self {
            seats: members.map(|member| Seat::new(&options, member)).collect(),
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
        stage.move_to_hosts(&options).await?;
        for fault in disks {
            for name in &fault.members {
                stage.seat(name)?.give_disk(&options.program, fault.disk_bytes).await?;
            }
        }
        stage.apply_limits(cluster).await?;
        stage.list_edges()?;
        Ok(stage)
    }

    /// Starts all members anew on their hosts, if they have some.
    async fn move_to_hosts(&mut self, options: &UpOptions) -> Result<()> {
        let Some(lab) = &self.lab else { return Ok(()) };
        for seat in &mut self.seats {
            let host = lab.host(&seat.name)?;
            seat.edge = seat.edge.take().map(|_| format!("http://{}:{EDGE_PORT}", host.address));
            seat.admin = format!("http://{}:{ADMIN_PORT}", host.address);
            seat.wrap = host.wrap().to_vec();
            seat.args = hosts::member_args(lab, host, options)?;
            seat.start(&options.program)?;
        }
        for seat in &self.seats {
            seat.ready().await?;
        }
        Ok(())
    }

    /// The origin's base URL.
    pub fn origin(&self) -> &str {
        &self.origin
    }

    /// The host that requests must name, where the edges' own addresses are none of the site's.
    pub fn host(&self) -> Option<String> {
        self.lab.as_ref().map(|_| HOST.to_owned())
    }

    /// The nodes' admin listeners.
    pub fn admins(&self) -> impl Iterator<Item = &str> {
        let nodes = self.seats.iter().filter(|seat| !seat.is_super());
        nodes.map(|seat| seat.admin.as_str())
    }

    fn seat(&mut self, name: &str) -> Result<&mut Seat> {
        let found = self.seats.iter_mut().find(|seat| seat.name == name);
        found.with_context(|| format!("{name}: there is no such member"))
    }

    fn list_edges(&self) -> Result<()> {
        let listed = self.seats.iter().filter(|seat| !seat.lost);
        let lines: String =
            listed.filter_map(|seat| Some(format!("{}\n", seat.edge.as_ref()?))).collect();
        Ok(files::write_whole(&self.edges_file, lines.as_bytes(), PLAIN_MODE)?)
    }

    /// Who leads, by the word of whichever member knows of the latest term.
    async fn leader(&self) -> Result<String> {
        let ask = async || {
            let members = self.seats.iter().filter(|seat| seat.is_super() && !seat.lost);
            let asked = members.map(async |seat| {
                gather::ask((&seat.admin, &Trust::System), STATUS_DEADLINE).await
            });
            let answers = join_all(asked).await.into_iter().flatten();
            let latest = answers.filter(|answer| answer.leader.is_some()).max_by_key(|it| it.term);
            latest.and_then(|answer| answer.leader).ok_or_else(|| anyhow!("there is no leader"))
        };
        retry(LEADER_PAUSE, LEADER_DEADLINE, ask).await
    }

    /// Stops everything.
    ///
    /// # Errors
    /// When something does not end.
    pub async fn end(mut self) -> Result<()> {
        self.process.stop().await?;
        // What was started again has nobody left to serve.
        for process in self.seats.iter_mut().filter_map(|seat| seat.process.as_mut()) {
            process.kill().await?;
        }
        Ok(())
    }
}

/// What a program says its version is; nothing if it does not say.
async fn version_of(program: &Path) -> String {
    let asked = tokio::process::Command::new(program).arg("--version").output();
    let said = tokio::time::timeout(VERSION_DEADLINE, asked).await.ok().and_then(Result::ok);
    let said = said.filter(|said| said.status.success()).map(|said| said.stdout);
    String::from_utf8_lossy(&said.unwrap_or_default()).trim().to_owned()
}

fn send(pid: u32, signal: Signal) -> io::Result<()> {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::InvalidInput)?;
    Ok(kill_process(pid, signal)?)
}

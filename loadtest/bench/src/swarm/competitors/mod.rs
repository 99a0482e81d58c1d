//! Runs the swarm's competitors with the same object, nodes and links: direct downloads from the
//! origin, BitTorrent, or a user's program. Origin traffic is counted on the link of the origin's
//! host.
//!
//! | file | purpose |
//! |---|---|
//! | `aria2` | aria2 on every node, a seeder and a tracker on the origin's host |
//! | `program` | a user's program on every node |
//! | `torrent` | the torrent file for the object |

mod aria2;
mod program;
mod torrent;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use schemars::JsonSchema;
use serde::Serialize;
use shoal_lab::{LabHost, NetworkLab};
use shoal_load::clock::{self, retry};
use shoal_load::cluster::hosts::{ORIGIN, ORIGIN_PORT, start_origin};
use shoal_load::process::usage::{self, ResourceUsage};
use shoal_load::process::{ManagedProcess, find_program};

use super::clients::{ExpectedObject, SwarmClients};
use super::cluster::{create_lab, origin_down_message};
use super::results::{CompetitorResults, SwarmDownload, SwarmTimes};
use super::{log_progress, netns};
use crate::swarm::{BuiltInCompetitor, SwarmScenario};

/// How long the origin may take to start listening.
const ORIGIN_START_DEADLINE: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The object's file in the folder of each node.
const OBJECT: &str = "object";

/// A program that Shoal is compared with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct CompetitorProgram {
    /// Its name in the report.
    pub name: String,
    /// The executable file.
    #[serde(skip)]
    pub file: PathBuf,
}

impl CompetitorProgram {
    /// Parses `NAME=FILE`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        match text.split_once('=') {
            Some((name, file))
                if !name.is_empty() && name != "shoal" && name.chars().all(is_allowed) =>
            {
                let file = std::path::absolute(file).map_err(|error| error.to_string())?;
                Ok(Self { name: name.to_owned(), file })
            }
            _ => {
                Err("write NAME=FILE, for example curl=./curl.sh; NAME has letters, digits, '-', \
                      '_' and '.', and is not shoal"
                    .to_owned())
            }
        }
    }
}

/// What Shoal is compared with.
#[derive(Clone, Copy)]
enum Competitor<'a> {
    BuiltIn(BuiltInCompetitor),
    Program(&'a CompetitorProgram),
}

/// The results of one competitor.
struct CompetitorOutcome {
    gets: Vec<SwarmDownload>,
    /// Bytes that left the origin's host during the downloads.
    sent_bytes: u64,
    /// Resource usage of the nodes' programs; `None` if the clients run in this process.
    used: Option<NodesUsage>,
}

/// Resource usage of the programs on all nodes.
#[derive(Clone, Copy, Default)]
struct NodesUsage {
    /// Total processor time of all programs.
    cpu: Duration,
    /// The largest peak memory of any node's program.
    rss_peak_bytes: u64,
}

/// The network and folder that a competitor runs in.
struct CompetitorTestbed<'a> {
    scenario: &'a SwarmScenario,
    folder: PathBuf,
    lab: NetworkLab,
}

/// Finds the programs that are needed, before anything is measured.
pub(super) fn check(scenario: &SwarmScenario) -> Result<()> {
    let programs = [aria2::ARIA2, aria2::TRACKER];
    if scenario.against.contains(&BuiltInCompetitor::Aria2) {
        for program in programs.iter() {
            find_program(program, None).with_context(|| {
            format!(
                "--against: {program} is not on PATH; install it (Debian: apt-get install aria2 opentracker, or \
                 ci/deps.sh swarm)"
            )
        })?;
        }
    }
    for CompetitorProgram { file, .. } in &scenario.against_program {
        ensure!(file.is_file(), "--against-program: there is no file {}", file.display());
    }
    Ok(())
}

/// Runs all competitors, one after the other, each on links of its own.
pub(super) async fn run_all(
    scenario: &SwarmScenario,
    folder: &Path,
) -> Result<Vec<CompetitorResults>> {
    let built_in = scenario.against.iter().map(|one| Competitor::BuiltIn(*one));
    let programs = scenario.against_program.iter().map(Competitor::Program);
    let mut results = Vec::new();
    for competitor in built_in.chain(programs) {
        results.push(run(scenario, folder, competitor).await?);
    }
    Ok(results)
}

async fn run(
    scenario: &SwarmScenario,
    folder: &Path,
    competitor: Competitor<'_>,
) -> Result<CompetitorResults> {
    let (name, services) = match competitor {
        Competitor::BuiltIn(one) => (<&str>::from(one).to_owned(), 0),
        Competitor::Program(program) => (program.name.clone(), 1),
    };
    let folder = folder.join(format!("against-{name}"));
    if folder.is_dir() {
        // Left over from a failed run.
        std::fs::remove_dir_all(&folder)?;
    }
    std::fs::create_dir_all(&folder)?;
    let testbed = CompetitorTestbed { scenario, folder, lab: create_lab(scenario, services)? };
    log_progress(&format!("against {name}"));
    let CompetitorOutcome { gets, sent_bytes, used } = match competitor {
        Competitor::BuiltIn(BuiltInCompetitor::Aria2) => aria2::run(&testbed).await?,
        Competitor::BuiltIn(BuiltInCompetitor::Origin) => testbed.fetch_directly().await?,
        Competitor::Program(program) => program::run(&testbed, &program.file).await?,
    };
    let completed = gets.iter().filter(|get| get.failure.is_none());
    let ideal_ms = scenario.ideal().as_secs_f64() * 1e3;
    let times =
        SwarmTimes::from_times(completed.map(|get| get.elapsed_ms as f64 / ideal_ms).collect());
    let failure = |get: &SwarmDownload| Some(format!("{}: {}", get.node, get.failure.as_ref()?));
    let failures: Vec<_> = gets.iter().filter_map(failure).collect();
    if failures.is_empty() {
        // Two competitors' copies of a large object may not fit into memory. The next run removes
        // anything that cannot be removed now.
        drop(std::fs::remove_dir_all(&testbed.folder));
    }
    let received_gb = times.count as f64 * scenario.size_bytes as f64 / 1e9;
    // Unknown if a client failed, because the bytes that its node received are not counted.
    let complete = if failures.is_empty() { used } else { None };
    Ok(CompetitorResults {
        name,
        times,
        failures,
        origin_wire_per_object: sent_bytes as f64 / scenario.size_bytes as f64,
        p99_by_shoal: None,
        cpu_s_per_gb: complete.map(|used| used.cpu.as_secs_f64() / received_gb),
        rss_peak_bytes: used.map(|used| used.rss_peak_bytes),
    })
}

/// Resource usage so far of these programs (one per node) and their descendants.
fn nodes_usage<'a>(programs: impl Iterator<Item = &'a ManagedProcess>) -> NodesUsage {
    programs.fold(NodesUsage::default(), |sum, program| {
        let ResourceUsage { cpu, rss_peak_bytes, .. } = usage::read_process_tree(program.pid());
        let rss_peak_bytes = sum.rss_peak_bytes.max(rss_peak_bytes);
        NodesUsage { cpu: sum.cpu + cpu, rss_peak_bytes }
    })
}

/// The hash of a file.
fn hash(path: &Path) -> io::Result<blake3::Hash> {
    Ok(blake3::Hasher::new().update_reader(File::open(path)?)?.finalize())
}

impl NodesUsage {
    /// The usage since `before`. Peak memory still covers the whole run.
    fn since(self, before: Self) -> Self {
        Self { cpu: self.cpu.saturating_sub(before.cpu), ..self }
    }
}

impl CompetitorTestbed<'_> {
    /// The nodes' hosts.
    fn nodes(&self) -> impl Iterator<Item = &LabHost> {
        self.lab.hosts.iter().filter(|host| host.name.starts_with("node-"))
    }

    /// Bytes that have left the origin's host, with all headers.
    fn count_origin_bytes(&self) -> u64 {
        self.lab.host_traffic(ORIGIN).0
    }

    /// Marks a client as failed if the object's file on its node does not have the `expected` hash.
    fn compare_files(&self, gets: &mut [SwarmDownload], expected: blake3::Hash) {
        for get in gets.iter_mut().filter(|get| get.failure.is_none()) {
            get.failure = match hash(&self.folder.join(&get.node).join(OBJECT)) {
                Ok(found) if found == expected => None,
                Ok(_) => Some("its file holds other bytes".to_owned()),
                Err(error) => Some(format!("its file cannot be read: {error}")),
            };
        }
    }

    /// Starts the origin, and returns it with the path of a new object that has `label` in its
    /// name.
    async fn start_origin(&self, label: &str) -> Result<(ManagedProcess, String)> {
        let host = self.lab.host(ORIGIN)?;
        let origin = start_origin(host, &self.folder, None)?;
        let listens = async || netns::fetch_page(host, ORIGIN_PORT, "/_origin/stats").await;
        retry(POLL_INTERVAL, ORIGIN_START_DEADLINE, listens)
            .await
            .with_context(|| origin_down_message(&origin))?;
        let size_bytes = self.scenario.size_bytes;
        Ok((origin, format!("/o/{size_bytes}/{label}-{}", clock::wall_unix_ms())))
    }

    /// Every node's client fetches from the origin, as without any cache.
    async fn fetch_directly(&self) -> Result<CompetitorOutcome> {
        let (_origin, path) = self.start_origin("straight").await?;
        let expected =
            Arc::new(ExpectedObject::write(&self.folder, path, self.scenario.size_bytes)?);
        let limit = self.scenario.limit() * u32::from(self.scenario.nodes);
        let address = self.lab.host(ORIGIN)?.address;
        let to = |_: &LabHost| (address, ORIGIN_PORT).into();
        let mut clients = SwarmClients::connect(self.nodes(), to, &expected, limit).await?;
        let before = self.count_origin_bytes();
        clients.begin();
        let mut gets = Vec::new();
        while let Some(get) = clients.gets.recv().await {
            gets.push(get);
        }
        Ok(CompetitorOutcome {
            gets,
            sent_bytes: self.count_origin_bytes().saturating_sub(before),
            used: None,
        })
    }
}

//! Benchmarks the index with real super-nodes and simulated members, running all phases on one
//! tier.
//!
//! A phase that fails is recorded in the results, and the next phase still runs. Every phase is
//! limited by a number of calls or by time.

mod calls;
mod etcd_baseline;
mod failover;
mod footprint;
pub mod holdings;
mod pause;
mod report;
pub mod results;
pub mod targets;
mod workers;

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use shoal_load::clock::{self, Clock};
use shoal_load::cluster::setup::UpOptions;
use shoal_load::process::find_shoal;
use shoal_load::process::usage::{self, ResourceUsage};
use shoal_load::report::environment::IS_DEVELOPMENT_BUILD;
use shoal_load::units::ms;
use tokio_util::sync::CancellationToken;

use crate::runner::{data_folder, log_progress};
use crate::tier::LocalTier;
use crate::tier::fleet::NodeFleet;
use crate::tier::member::BenchMembers;
use holdings::HolderLayout;
pub use report::{IndexBaseline, IndexScenario, Phase, Preset};
use results::{Cost, IndexMachine, IndexResults, Level, PhaseFailure};
use targets::IndexRatios;
use workers::{CallFactory, run_workers};

/// How long all sessions may take to open, or to move to another super-node.
const SESSIONS_DEADLINE: Duration = Duration::from_secs(60);
/// How long the members' tasks may take to stop.
const MEMBERS_STOP_DEADLINE: Duration = Duration::from_secs(5);

/// Runs all phases of `scenario`.
///
/// # Errors
/// When setup fails.
pub async fn bench(scenario: &IndexScenario, stop: &CancellationToken) -> Result<IndexResults> {
    let clock = Clock::start();
    let find_etcd = |IndexBaseline::Etcd| crate::etcd::find(scenario.etcd.as_deref());
    let etcd = scenario.against.map(find_etcd).transpose()?;
    let (folder, _temporary) = data_folder(scenario.data_dir.as_deref(), "shoal-index-")?;
    let machine = IndexMachine {
        cores: std::thread::available_parallelism().map_or(1, usize::from),
        load_before: usage::machine_load(),
        debug_build: IS_DEVELOPMENT_BUILD,
    };
    let mut results = IndexResults { machine, ..IndexResults::default() };
    let holders = scenario.holders_per_object;
    let mut bench = IndexBench::start(scenario, folder.join("shoal"), stop, holders).await?;
    bench.phases(&mut results).await;
    bench.stop().await;
    // The footprint with one holder per object can only be measured in a separate index.
    let single = scenario.preset == Preset::Full && scenario.has_phase(Phase::Footprint);
    if single && holders > 1 && !stop.is_cancelled() {
        let mut single = IndexBench::start(scenario, folder.join("single"), stop, 1).await?;
        let size = scenario.records.first().copied().unwrap_or(1);
        single.grow(size, &mut results).await;
        single.stop().await;
    }
    if let Some(program) = etcd
        && !stop.is_cancelled()
    {
        let measured = etcd_baseline::measure(scenario, &program, folder.join("etcd"), stop).await;
        results.etcd = ok_or_record(&mut results, "etcd", measured);
    }
    results.ratios = IndexRatios::from_results(&results);
    results.elapsed_ms = ms(clock.now());
    Ok(results)
}

/// One tier and its members.
struct IndexBench<'a> {
    scenario: &'a IndexScenario,
    stop: &'a CancellationToken,
    tier: LocalTier,
    members: BenchMembers,
    fleet: NodeFleet,
    holdings: HolderLayout,
    /// Rounds of [`HolderLayout`] that have been loaded into the index.
    rounds: u64,
    /// Resident memory of the largest super-node before the first record.
    rss_empty: u64,
}

impl<'a> IndexBench<'a> {
    async fn start(
        scenario: &'a IndexScenario,
        folder: PathBuf,
        stop: &'a CancellationToken,
        holders: u16,
    ) -> Result<Self> {
        log_progress(&format!(
            "starting {} super-nodes in {}",
            scenario.super_nodes,
            folder.display()
        ));
        let options = UpOptions {
            program: find_shoal(scenario.shoal.as_deref())?,
            folder,
            super_nodes: scenario.super_nodes,
            nodes: 0,
            origin: Some("http://127.0.0.1:9".to_owned()),
            insecure: scenario.insecure,
            extra_args: Vec::new(),
        };
        let tier = LocalTier::start(options).await?;
        let seed = clock::wall_unix_ms();
        let mut fleet = NodeFleet::new(&tier, seed)?;
        fleet.grow(scenario.members.into(), None, SESSIONS_DEADLINE).await?;
        let members = BenchMembers::connect(&fleet, tier.super_nodes.len()).await?;
        let holdings =
            HolderLayout { seed, members: scenario.members.into(), holders: holders.into() };
        let mut bench =
            Self { scenario, stop, tier, members, fleet, holdings, rounds: 0, rss_empty: 0 };
        bench.rss_empty = bench.rss_bytes();
        Ok(bench)
    }

    async fn stop(self) {
        self.fleet.stop(MEMBERS_STOP_DEADLINE).await;
    }

    async fn phases(&mut self, results: &mut IndexResults) {
        let scenario = self.scenario;
        for &records in &scenario.records {
            self.grow(records, results).await;
        }
        if scenario.has_phase(Phase::Locates) {
            let measured = self.locates().await;
            results.shoal.locates = ok_or_record(results, "locates", measured).unwrap_or_default();
        }
        if scenario.has_phase(Phase::Leases) {
            results.shoal.leases = self.leases(results).await;
        }
        if scenario.has_phase(Phase::Purges) {
            results.shoal.purges = self.purges().await;
        }
        if scenario.has_phase(Phase::Pauses) {
            let measured = self.pauses().await;
            results.shoal.pauses = ok_or_record(results, "pauses", measured);
        }
        if scenario.has_phase(Phase::Failovers) {
            let measured = self.failovers().await;
            results.shoal.failovers = ok_or_record(results, "failovers", measured);
        }
    }

    /// Loads records until the index has at least `records`, then measures their footprint.
    async fn grow(&mut self, records: u64, results: &mut IndexResults) {
        if self.stop.is_cancelled() {
            return;
        }
        let to = self.holdings.rounds_for(records).max(self.rounds + 1);
        let loaded = self.load(self.rounds..to).await;
        let is_complete = loaded.records_after == self.holdings.records(to);
        let failure = loaded.failure.clone().unwrap_or_else(|| "--load-limit".to_owned());
        results.shoal.loads.push(loaded);
        if !is_complete {
            let reason = format!("{records} records were not loaded in time: {failure}");
            results.failures.push(PhaseFailure { phase: "load".to_owned(), reason });
            return;
        }
        self.rounds = to;
        if self.scenario.has_phase(Phase::Footprint) && !self.stop.is_cancelled() {
            let measured = self.footprint().await;
            let measured = ok_or_record(results, "footprint", measured);
            results.shoal.footprints.extend(measured);
        }
    }

    /// Measures calls at one concurrency level; `None` if the benchmark is stopping.
    async fn measure_level(
        &self,
        server: &str,
        in_flight: usize,
        units_per_call: usize,
        call: impl CallFactory,
    ) -> Option<Level> {
        if self.stop.is_cancelled() {
            return None;
        }
        let meter = self.meter();
        let tally = run_workers(in_flight, self.scenario.duration, self.stop, call).await;
        let level = Level::new(server, in_flight, units_per_call, tally, self.cost(&meter));
        let per_s = level.per_s as u64;
        let p99_us = level.times.p99_us;
        log_progress(&format!(
            "{server}, {in_flight} x {units_per_call} in flight: {per_s} per second, p99 \
             {p99_us} us"
        ));
        Some(level)
    }

    fn records(&self) -> u64 {
        self.holdings.records(self.rounds)
    }

    fn meter(&self) -> CostMeter {
        CostMeter::start(self.tier.usage())
    }

    fn cost(&self, meter: &CostMeter) -> Cost {
        meter.cost(&self.tier.usage())
    }
}

/// Returns a phase's result, or records its failure.
fn ok_or_record<T>(results: &mut IndexResults, phase: &str, measured: Result<T>) -> Option<T> {
    let reason = match measured {
        Ok(measured) => return Some(measured),
        Err(error) => format!("{error:#}"),
    };
    log_progress(&format!("{phase}: {reason}"));
    results.failures.push(PhaseFailure { phase: phase.to_owned(), reason });
    None
}

/// Measures the resources that the servers and this process use after the meter is created.
struct CostMeter {
    clock: Clock,
    servers: Vec<ResourceUsage>,
    client: ResourceUsage,
}

impl CostMeter {
    fn start(servers: Vec<ResourceUsage>) -> Self {
        Self { clock: Clock::start(), servers, client: usage::read_process(std::process::id()) }
    }

    fn cost(&self, servers: &[ResourceUsage]) -> Cost {
        let used = |before: &ResourceUsage, after: &ResourceUsage| {
            ms(after.cpu.saturating_sub(before.cpu))
        };
        let pairs = self.servers.iter().zip(servers);
        Cost {
            elapsed_ms: ms(self.clock.now()),
            server_cpu_ms: pairs.map(|(before, after)| used(before, after)).sum(),
            client_cpu_ms: used(&self.client, &usage::read_process(std::process::id())),
            server_rss_bytes: servers.iter().map(|used| used.rss_bytes).max().unwrap_or_default(),
        }
    }
}

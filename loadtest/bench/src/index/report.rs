//! The flags and the human-readable report of `index`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};
use shoal_load::report::charts::Bar;
use shoal_load::report::sheet::{ReportSection, Sheet};
use shoal_load::sample::Times;
use shoal_load::scenario::UsageError;
use shoal_load::scenario::run::DURATION_MAX;
use shoal_load::scenario::values::{ms, time, whole};
use shoal_load::units::{show_number, show_us};
use tokio_util::sync::CancellationToken;

use super::results::{IndexResults, Level, ShoalResults};
use super::targets::{best, changes_per_s};
use crate::runner::{
    BenchOutcome, BenchReport, Benchmark, bar, check_range, parse_scaled, to_json_rows,
};

/// Maximum holder records.
const RECORDS_MAX: u64 = 100_000_000;
/// Maximum number of index sizes.
const SIZES_MAX: usize = 8;
const MS: Duration = Duration::from_millis(1);

/// How much is measured unless flags say otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Preset {
    /// A few seconds: shows that everything can be measured.
    Quick,
    /// Minutes: meaningful figures.
    Full,
}

/// What Shoal is compared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Against")]
pub enum IndexBaseline {
    /// Three members of etcd, the key-value store of Kubernetes.
    Etcd,
}

/// A part of the benchmark. Loading records is always measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Memory and disk per record.
    Footprint,
    /// Lookups of an object's holders.
    Locates,
    /// Fill leases.
    Leases,
    /// Purges with a session for every member.
    Purges,
    /// Apply pauses while snapshots are taken.
    Pauses,
    /// The leader is killed.
    Failovers,
}

/// Flags of `index`.
#[derive(Clone, Debug, Args, Serialize, JsonSchema)]
#[command(after_help = "\
Starts the super-nodes as processes on loopback with mutual TLS, as `shoal up` configures them, and simulated
members with a session each. Build with --release for meaningful figures. With --against etcd, three members
of etcd process the same changes and reads in the same run: one put per change, and transactions of
--max-txn-ops puts. They run with their default durability and, to their advantage, in plain text. etcd is in
the Debian package etcd-server.")]
pub struct IndexScenario {
    /// How much is measured unless other flags say otherwise.
    #[arg(long, value_enum, default_value_t = Preset::Full)]
    pub preset: Preset,
    /// Super-nodes: 1, 3, 5 or 7.
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub super_nodes: u16,
    /// Compare with another store.
    #[arg(long, value_enum)]
    pub against: Option<IndexBaseline>,
    /// What is measured besides loading records.
    #[arg(long, value_enum, value_delimiter = ',')]
    #[arg(default_value = "footprint,locates,leases,purges,pauses,failovers")]
    pub phases: Vec<Phase>,
    /// Sizes of the index in holder records, ascending [quick: 5000].
    #[arg(long, value_name = "N,N", value_delimiter = ',', value_parser = parse_record_count)]
    #[arg(default_value = "1M,10M", default_value_if("preset", "quick", "5000"))]
    pub records: Vec<u64>,
    /// Holders of each object.
    #[arg(long = "holders", value_name = "N", default_value_t = 10)]
    pub holders_per_object: u16,
    /// Simulated members, each with a session [quick: 12].
    #[arg(
        long,
        value_name = "N",
        default_value = "100",
        default_value_if("preset", "quick", "12")
    )]
    #[arg(value_parser = whole(1..=1_000_u16))]
    pub members: u16,
    /// Announcements in flight while records are loaded.
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = whole(1..=1_024_usize))]
    pub in_flight: usize,
    /// Time per level of each measurement [quick: 200ms].
    #[arg(long, value_name = "TIME", value_parser = time(MS..=DURATION_MAX))]
    #[arg(default_value = "5s", default_value_if("preset", "quick", "200ms"))]
    #[serde(rename = "duration_ms", serialize_with = "ms")]
    #[schemars(with = "u64")]
    pub duration: Duration,
    /// Longest time for loading each size of the index [quick: 20s].
    #[arg(long, value_name = "TIME", value_parser = time(MS..=DURATION_MAX))]
    #[arg(default_value = "10m", default_value_if("preset", "quick", "20s"))]
    #[serde(rename = "load_limit_ms", serialize_with = "ms")]
    #[schemars(with = "u64")]
    pub load_limit: Duration,
    /// Number of purges [quick: 5].
    #[arg(long, value_name = "N", default_value = "500", default_value_if("preset", "quick", "5"))]
    #[arg(value_parser = whole(1..=100_000_u32))]
    pub purges: u32,
    /// How often the leader is killed [quick: 1].
    #[arg(long, value_name = "N", default_value = "9", default_value_if("preset", "quick", "1"))]
    #[arg(value_parser = whole(1..=1_000_u32))]
    pub kills: u32,
    /// Puts in one transaction of etcd, and etcd's own limit.
    #[arg(long = "max-txn-ops", value_name = "N", default_value_t = 128)]
    #[arg(value_parser = whole(1..=65_536_usize))]
    pub txn_ops: usize,
    /// The `shoal` binary [default: next to this program, else on PATH].
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub shoal: Option<PathBuf>,
    /// The `etcd` binary [default: on PATH].
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub etcd: Option<PathBuf>,
    /// Keep all data in this folder [default: a temporary folder].
    #[arg(long, value_name = "DIR")]
    #[serde(skip)]
    pub data_dir: Option<PathBuf>,
    /// Plain text between the members, to see what TLS costs.
    #[arg(long)]
    pub insecure: bool,
    /// Exit with 2 when a performance target is missed.
    #[arg(long)]
    #[serde(skip)]
    pub enforce: bool,
}

impl IndexScenario {
    /// Whether `phase` is measured.
    pub fn has_phase(&self, phase: Phase) -> bool {
        self.phases.contains(&phase)
    }
}

/// Parses a count such as `5000`, `500k` or `10M`.
fn parse_record_count(text: &str) -> Result<u64, String> {
    let units = [("k", 1_000), ("K", 1_000), ("m", 1_000_000), ("M", 1_000_000), ("", 1)];
    let found = parse_scaled(text, &units, 1..=RECORDS_MAX);
    found.ok_or_else(|| format!("write 1 to {RECORDS_MAX}, for example 5000, 500k or 10M"))
}

impl Benchmark for IndexScenario {
    type Measurements = IndexResults;

    const COLUMNS: &'static str = "measured,server,in_flight,units_per_call,per_s,times.count,times.p50_us,\
         times.p99_us,times.p99_9_us,times.max_us,failures,cost.elapsed_ms,\
         cost.server_cpu_ms,cost.client_cpu_ms,cost.server_rss_bytes";

    fn enforces_targets(&self) -> bool {
        self.enforce
    }

    fn check(&mut self) -> Result<(), UsageError> {
        UsageError::check_super_nodes(self.super_nodes)?;
        check_range("holders", self.holders_per_object, 1..=self.members)?;
        if self.records.len() <= SIZES_MAX && self.records.is_sorted_by(|a, b| a < b) {
            Ok(())
        } else {
            Err(UsageError::new(format!(
                "--records expects up to {SIZES_MAX} sizes, each larger than the one before it"
            )))
        }
    }

    async fn measure(
        &self,
        stop: &CancellationToken,
    ) -> anyhow::Result<BenchOutcome<IndexResults>> {
        let results = super::bench(self, stop).await?;
        let targets = super::targets::evaluate(&results);
        let failed = !results.failures.is_empty();
        Ok(BenchOutcome { results, targets, interrupted: stop.is_cancelled(), failed })
    }

    fn sheet(report: &BenchReport<Self, IndexResults>) -> Sheet<'_> {
        let scenario = &report.scenario;
        let found = &report.found;
        let security = if scenario.insecure { "plain text" } else { "mutual TLS" };
        let setting = format!(
            "{} super-nodes, {} members, {security}; {} cores, load {:.1} before; {:.0} s",
            scenario.super_nodes,
            scenario.members,
            report.cores,
            found.machine.load_before,
            found.elapsed_ms as f64 / 1e3,
        );
        let mut sheet = report.base_sheet("The super-nodes' index", setting);
        sheet.findings = summary_sentences(found);
        let failures = found.failures.iter();
        sheet.problems =
            failures.map(|it| format!("not measured: {}: {}", it.phase, it.reason)).collect();
        let title = "Units of work per second, each at its best; more is better";
        sheet.sections.insert(0, ReportSection::bars(title, bars(found)));
        sheet.sections.extend(tables(found));
        sheet
    }

    fn csv_rows(found: &IndexResults) -> Vec<Value> {
        let rows_for = |(measured, _, levels): (&str, _, &[Level])| {
            let mut lines = to_json_rows(levels);
            lines.iter_mut().for_each(|line| line["measured"] = measured.into());
            lines
        };
        all_levels(found).into_iter().flat_map(rows_for).collect()
    }
}

/// The JSON key, name and levels of everything that was measured at several concurrency levels.
fn all_levels(found: &IndexResults) -> Vec<(&'static str, &'static str, &[Level])> {
    let shoal = &found.shoal;
    let mut all: Vec<(_, _, &[Level])> = vec![
        ("shoal.locates", "locates", &shoal.locates),
        ("shoal.leases", "leases", &shoal.leases),
    ];
    if let Some(etcd) = &found.etcd {
        all.extend([
            ("etcd.puts", "etcd, put", etcd.puts.as_slice()),
            ("etcd.txns", "etcd, transaction", &etcd.txns),
            ("etcd.linearizable_reads", "etcd, linearizable read", &etcd.linearizable_reads),
            ("etcd.serializable_reads", "etcd, serializable read", &etcd.serializable_reads),
        ]);
    }
    all
}

fn summary_sentences(found: &IndexResults) -> Vec<String> {
    let changes = changes_per_s(&found.shoal).map(|per_s| {
        let relative = found.ratios.changes_to_txns;
        let relative = relative.map_or(String::new(), |by| {
            format!(", {} times as many as etcd with transactions", show_number(by))
        });
        let per_s = show_number(per_s);
        format!("The super-nodes stored {per_s} changes of holders per second{relative}.")
    });
    let failover = found.shoal.failovers.as_ref().map(|failovers| {
        let p50 = show_us(failovers.times.p50_us);
        format!("After the leader was killed, the median time to the next write was {p50}.")
    });
    changes.into_iter().chain(failover).collect()
}

/// Bars grouped into writes and reads.
fn bars(found: &IndexResults) -> Vec<Bar> {
    let is_read = |key: &str| key.ends_with("reads") || key.ends_with("locates");
    let levels = all_levels(found).into_iter();
    let levels = levels.filter_map(|(key, name, it)| Some((is_read(key), name, best(it)?.per_s)));
    let changes = changes_per_s(&found.shoal).map(|per_s| (false, "changes of holders", per_s));
    let (reads, writes): (Vec<_>, Vec<_>) = changes.into_iter().chain(levels).partition(|it| it.0);
    let bar = |(is_read, name, value): (bool, &str, f64)| {
        let group = if is_read { "reads" } else { "writes" };
        bar(group, name, !name.starts_with("etcd"), value, show_number(value))
    };
    writes.into_iter().chain(reads).map(bar).collect()
}

/// A row with processor time per unit of work.
fn with_cost(name: &str, row: &impl Serialize, units: u64) -> Value {
    let mut row = serde_json::to_value(row).unwrap_or_default();
    row["name"] = name.into();
    for (key, cpu) in [("server_cpu", "server_cpu_ms"), ("client_cpu", "client_cpu_ms")] {
        let cpu_ms = if units > 0 { row["cost"][cpu].as_f64() } else { None };
        row[key] = cpu_ms.map(|ms| ms * 1e3 / units as f64).into();
    }
    row
}

fn tables(found: &IndexResults) -> [ReportSection; 5] {
    let shoal = &found.shoal;
    let cost = "p50: times.p50_us | p99: times.p99_us | failed: failures | server µs: server_cpu | \
                client µs: client_cpu | memory: cost.server_rss_bytes";
    let load = "records: records_after | holders: holders_per_object | changes/s: changes_per_s";
    let level = ": name | server | in flight: in_flight | per call: units_per_call | per s: per_s";
    let footprint = "records | holders: holders_per_object | \
                     state, bytes each: state_bytes_per_record | \
                     disk, bytes each: disk_bytes_per_record | \
                     memory, bytes each: memory_bytes_per_record | memory: rss_loaded_bytes | \
                     after a restart: rss_restarted_bytes | restart: restart_ms";
    let loads = shoal.loads.iter();
    let loads: Vec<_> =
        loads.map(|it| with_cost("", it, it.records_after - it.records_before)).collect();
    let levels = all_levels(found).into_iter();
    let levels = levels.flat_map(|(_, name, levels)| levels.iter().map(move |it| (name, it)));
    let units = |it: &Level| it.times.count * it.units_per_call as u64;
    let levels: Vec<_> = levels.map(|(name, it)| with_cost(name, it, units(it))).collect();
    let ratios = serde_json::to_value(found.ratios).unwrap_or_default();
    let ratios = ratios.as_object().into_iter().flatten();
    let ratios = ratios.filter_map(|(name, it)| Some((name.replace('_', " "), it.as_f64()?)));
    let ratios = ratios.map(|(name, ratio)| vec![name, show_number(ratio)]).collect();
    [
        ReportSection { rows: ratios, ..ReportSection::facts("Relative to etcd", Vec::new()) },
        ReportSection::from_rows("Records loaded", &format!("{load} | {cost}"), &loads),
        ReportSection::from_rows("Size of records", footprint, &shoal.footprints),
        ReportSection::from_rows("Calls", &format!("{level} | {cost}"), &levels),
        events(shoal),
    ]
}

fn events(shoal: &ShoalResults) -> ReportSection {
    let mut events = Vec::new();
    let mut event = |name: &str, times: &Times, failures: u64| {
        events.push(json!({ "name": name, "times": times, "failures": failures }));
    };
    let mut notes = Vec::new();
    if let Some(it) = &shoal.purges {
        event(&format!("purge, {} sessions", it.sessions), &it.times, it.failures);
    }
    if let Some(it) = &shoal.failovers {
        event("leader killed to next write", &it.times, it.failures);
        event("killed super-node back", &it.back_times, 0);
    }
    if let Some(it) = &shoal.pauses {
        event(&format!("between writes, {} snapshots", it.snapshots), &it.times, it.failures);
        let longest = it.longest_apply_pause_us.map(show_us);
        notes.extend(longest.map(|it| format!("longest apply by the super-nodes' metrics: {it}")));
    }
    let columns = ": name | count: times.count | p50: times.p50_us | p99: times.p99_us | \
                   max: times.max_us | failed: failures";
    ReportSection::from_rows("Times", columns, &events).with_notes(notes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runner::tests::{assert_rejected, parse_flags};

    #[test]
    fn presets_fill_in_what_flags_leave_out() {
        let full = parse_flags::<IndexScenario>("").unwrap();
        assert_eq!((full.records.as_slice(), full.members), (&[1_000_000, 10_000_000][..], 100));
        assert_eq!(full.phases.len(), 6);
        let quick =
            parse_flags::<IndexScenario>("--preset quick --members 20 --phases locates,purges")
                .unwrap();
        assert_eq!((quick.records.as_slice(), quick.members), (&[5_000][..], 20));
        assert!(quick.has_phase(Phase::Locates) && !quick.has_phase(Phase::Failovers));
    }

    #[test]
    fn record_counts_accept_suffixes_and_must_ascend() {
        let records = parse_flags::<IndexScenario>("--records 5000,500k,10M").unwrap().records;
        assert_eq!(records, [5_000, 500_000, 10_000_000]);
        for bad in ["--records 10M,1M", "--records 1,1", "--records 0", "--records 1G"] {
            assert!(parse_flags::<IndexScenario>(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn invalid_values_are_rejected_with_their_flag() {
        assert_rejected::<IndexScenario>(&[
            ("--super-nodes 2", "--super-nodes"),
            ("--members 0", "--members"),
            ("--members 5", "--holders"),
            ("--in-flight 0", "--in-flight"),
            ("--max-txn-ops 0", "--max-txn-ops"),
            ("--against redis", "--against"),
            ("--phases all", "--phases"),
        ]);
    }
}

//! The flags and the human-readable report of `swarm`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};
use shoal_load::report::charts::Bar;
use shoal_load::report::sheet::{ReportSection, Sheet};
use shoal_load::scenario::UsageError;
use shoal_load::scenario::values::{size, whole};
use shoal_load::units::{show_bytes, show_us};
use strum::IntoStaticStr;
use tokio_util::sync::CancellationToken;

use super::CompetitorProgram;
use super::results::{LinkUtilization, NodeTotals, SwarmResults, SwarmTimes};
use crate::runner::{
    BenchOutcome, BenchReport, Benchmark, Results, bar, check_range, parse_scaled, to_json_rows,
};

/// Maximum number of zones.
const ZONES_MAX: u16 = 16;
/// Allowed link rates, in bits per second.
const RATES_BITS_PER_S: std::ops::RangeInclusive<u64> = 1_000_000..=100_000_000_000;
/// Without a limit on the links, the ideal time is that of this rate.
const UNLIMITED_IDEAL_BITS_PER_S: u64 = 10_000_000_000;
/// Without a limit on the links, a round may take this many times the ideal time per node.
const UNLIMITED_FACTOR_PER_NODE: u32 = 100;
/// A round may take `LIMIT_FACTOR` times the ideal time, plus `LIMIT_SLACK`.
const LIMIT_FACTOR: u32 = 20;
const LIMIT_SLACK: Duration = Duration::from_secs(60);

/// What Shoal is compared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, IntoStaticStr, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
#[schemars(rename = "Contender")]
pub enum BuiltInCompetitor {
    /// BitTorrent: aria2 on every node, a seeder instead of the origin, and opentracker.
    Aria2,
    /// Every client fetches from the origin.
    Origin,
}

/// Flags of `swarm`.
#[derive(Clone, Debug, Args, Serialize, JsonSchema)]
#[command(after_help = "\
Every node, super-node and the origin is a process in a network namespace of its own, with a bridge per zone;
tc limits each of their links to --rate in both directions. The clients of all nodes request the same new
object at the same moment, and compare every byte. Needs root, and the programs ip and tc (Debian: iproute2).
Build with --release for meaningful figures: all nodes share this machine's processors.")]
pub struct SwarmScenario {
    /// Nodes that request the object at the same moment.
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = whole(1..=200_u16))]
    pub nodes: u16,
    /// The object's size.
    #[arg(long = "size", value_name = "BYTES", default_value = "256MiB")]
    #[arg(value_parser = size(1..=64 << 30))]
    pub size_bytes: u64,
    /// The rate of each link in each direction, such as 100Mbit. With unlimited, reports show 0,
    /// and the ideal time is that of 10Gbit.
    #[arg(long = "rate", value_name = "BITS_PER_S", default_value = "100Mbit", value_parser = parse_link_rate)]
    pub rate_bits_per_s: u64,
    /// Zones over which nodes and super-nodes are spread.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub zones: u16,
    /// Nodes that are killed half way, starting with the one that fills.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub kill: u16,
    /// Number of objects, distributed one after the other.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = whole(1..=100_u16))]
    pub rounds: u16,
    /// Super-nodes: 1, 3, 5 or 7.
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub super_nodes: u16,
    /// Compare with: aria2 (needs aria2c and opentracker), or origin (direct downloads; N nodes
    /// take N times as long).
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub against: Vec<BuiltInCompetitor>,
    /// Compare with a program of your own, as CONTRIBUTING.md explains; can be repeated.
    #[arg(long, value_name = "NAME=FILE", value_parser = CompetitorProgram::parse)]
    pub against_program: Vec<CompetitorProgram>,
    /// The `shoal` binary [default: next to this program, else on PATH].
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub shoal: Option<PathBuf>,
    /// Keep all data in this folder [default: a temporary folder].
    #[arg(long, value_name = "DIR")]
    #[serde(skip)]
    pub data_dir: Option<PathBuf>,
    /// The members' log level, as for `shoal node --log-level`.
    #[arg(long, value_name = "LEVEL", default_value = "warn")]
    #[serde(skip)]
    pub log_level: String,
    /// Plain text between the members, to see what TLS costs.
    #[arg(long)]
    pub insecure: bool,
    /// Exit with 2 when a performance target is missed.
    #[arg(long)]
    #[serde(skip)]
    pub enforce: bool,
}

impl SwarmScenario {
    /// The rate of each link in bits per second, unless it is unlimited.
    pub fn link_limit(&self) -> Option<u64> {
        (self.rate_bits_per_s > 0).then_some(self.rate_bits_per_s)
    }

    /// The ideal time: one download over a dedicated link, without any overhead.
    pub fn ideal(&self) -> Duration {
        let bits_per_s = self.link_limit().unwrap_or(UNLIMITED_IDEAL_BITS_PER_S);
        Duration::from_secs_f64(self.size_bytes as f64 * 8.0 / bits_per_s as f64)
    }

    /// How long a round may take.
    pub fn limit(&self) -> Duration {
        let factor = match self.link_limit() {
            Some(_) => LIMIT_FACTOR,
            None => UNLIMITED_FACTOR_PER_NODE * u32::from(self.nodes),
        };
        self.ideal() * factor + LIMIT_SLACK
    }
}

/// Parses `100Mbit`, `1Gbit`, `500000kbit`, or plain bits per second. `unlimited` is 0.
fn parse_link_rate(text: &str) -> Result<u64, String> {
    if text == "unlimited" {
        return Ok(0);
    }
    let units = [("kbit", 1_000), ("mbit", 1_000_000), ("gbit", 1_000_000_000), ("", 1)];
    let found = parse_scaled(&text.to_ascii_lowercase(), &units, RATES_BITS_PER_S);
    found.ok_or_else(|| "write 1Mbit to 100Gbit, for example 100Mbit, or unlimited".to_owned())
}

impl Benchmark for SwarmScenario {
    type Measurements = Results<SwarmResults>;

    const COLUMNS: &'static str =
        "round,node,zone,elapsed_ms,times_ideal,first_byte_ms,received_bytes,killed,failure";

    fn enforces_targets(&self) -> bool {
        self.enforce
    }

    fn check(&mut self) -> Result<(), UsageError> {
        check_range("zones", self.zones, 1..=ZONES_MAX.min(self.nodes))?;
        check_range("kill", self.kill, 0..=self.nodes - 1)?;
        check_range("rounds", self.rounds, 1..=if self.kill > 0 { 1 } else { self.rounds })?;
        UsageError::check_super_nodes(self.super_nodes)
    }

    async fn measure(
        &self,
        stop: &CancellationToken,
    ) -> anyhow::Result<BenchOutcome<Self::Measurements>> {
        let results = super::bench(self, stop).await?;
        let targets = super::targets::evaluate(&results, self.link_limit().is_some());
        let interrupted = results.interrupted;
        let failed = results.failed > 0;
        Ok(BenchOutcome { results: Results { results }, targets, interrupted, failed })
    }

    fn sheet(report: &BenchReport<Self, Self::Measurements>) -> Sheet<'_> {
        let scenario = &report.scenario;
        let results = &report.found.results;
        let security = if scenario.insecure { "plain text" } else { "mutual TLS" };
        let links = match scenario.link_limit() {
            Some(bits_per_s) => format!("at {} Mbit/s each way", bits_per_s as f64 / 1e6),
            None => "on unlimited links".to_owned(),
        };
        let setting = format!(
            "{} nodes in {} zones, {} {links}, {} rounds, {security}; {} cores, {:.2} of them \
             busy",
            scenario.nodes,
            scenario.zones,
            show_bytes(scenario.size_bytes),
            scenario.rounds,
            report.cores,
            results.busy_cores,
        );
        let mut sheet = report.base_sheet("One object to many nodes", setting);
        sheet.findings = summary_sentences(scenario, results);
        sheet.problems = problems(results);
        let title = "Time to the last byte relative to the ideal; less is better";
        sheet.sections.insert(0, ReportSection::bars(title, bars(results)));
        sheet.sections.extend(tables(results));
        sheet
    }

    fn csv_rows(found: &Self::Measurements) -> Vec<Value> {
        to_json_rows(&found.results.gets)
    }
}

fn summary_sentences(scenario: &SwarmScenario, results: &SwarmResults) -> Vec<String> {
    if results.times.count == 0 {
        return vec!["No client received everything.".to_owned()];
    }
    let first = format!(
        "Half of {} nodes had {} after {:.2} times the ideal time of {:.2} s, and 99 % of them after {:.2} \
         times; {:.2} times the size left the origin.",
        scenario.nodes,
        show_bytes(scenario.size_bytes),
        results.times.p50,
        results.ideal_ms as f64 / 1e3,
        results.times.p99,
        results.origin_bytes_per_object,
    );
    let others = results.against.iter().filter_map(|one| {
        let relative = one.p99_by_shoal?;
        Some(format!("{} took {relative:.2} times as long as Shoal until 99 % had it.", one.name))
    });
    let last_s = results.times.max * scenario.ideal().as_secs_f64();
    let speed = format!(
        "The slowest client took {last_s:.2} s, at {:.1} MB/s.",
        scenario.size_bytes as f64 / 1e6 / last_s
    );
    [first, speed].into_iter().chain(others).collect()
}

fn problems(results: &SwarmResults) -> Vec<String> {
    let survivors = results.gets.iter().filter(|get| !get.killed);
    let failures = survivors
        .filter_map(|get| Some(format!("failed: {}: {}", get.node, get.failure.as_ref()?)));
    let others = results.against.iter().flat_map(|one| {
        one.failures.iter().map(|failure| format!("{} failed: {failure}", one.name))
    });
    failures.chain(others).collect()
}

/// Bars for Shoal and the competitors, at the median and the 99th percentile.
fn bars(results: &SwarmResults) -> Vec<Bar> {
    let others = results.against.iter().map(|one| (one.name.as_str(), one.times));
    let all: Vec<_> = std::iter::once(("shoal", results.times)).chain(others).collect();
    let bars = |group, of: fn(&SwarmTimes) -> f64| {
        let measured = all.iter().filter(|(_, times)| times.count > 0);
        measured.map(move |(name, times)| {
            bar(group, name, *name == "shoal", of(times), format!("{:.2}", of(times)))
        })
    };
    let half = bars("half of the clients", |times| times.p50);
    half.chain(bars("99 % of the clients", |times| times.p99)).collect()
}

fn tables(results: &SwarmResults) -> [ReportSection; 3] {
    let shoal = json!({
        "name": "shoal", "times": results.times, "p99_by_shoal": 1.0,
        "origin_wire_per_object": results.origin_wire_per_object,
        "cpu_s_per_gb": results.cpu_s_per_gb, "rss_peak_bytes": results.rss_peak_bytes,
    });
    let others = to_json_rows(&results.against);
    let all: Vec<Value> = others.first().map(|_| shoal).into_iter().chain(others.clone()).collect();
    let contest = ": name | p50: times.p50 | p99: times.p99 | p99.9: times.p99_9 | \
         p99 relative to Shoal's: p99_by_shoal | left the origin: origin_wire_per_object | \
         CPU s/GB: cpu_s_per_gb | peak memory: rss_peak_bytes";
    let node = "node | from the origin: origin_bytes | from peers: peer_bytes_in | \
         to peers: peer_bytes_out | failed: peer_failures | CPU: cpu_ms | \
         peak memory: rss_peak_bytes";
    [
        ReportSection::from_rows("Relative to the ideal", contest, &all),
        ReportSection::facts("Costs", costs(results)),
        ReportSection::from_rows("Nodes", node, &results.nodes),
    ]
}

fn costs(results: &SwarmResults) -> Vec<(&'static str, String)> {
    let sum = |of: fn(&NodeTotals) -> u64| results.nodes.iter().map(of).sum::<u64>();
    let chunks = format!("{}, {}", sum(|node| node.lane_chunks), sum(|node| node.grpc_chunks));
    let SwarmTimes { p50, p99, p99_9, max, .. } = results.times;
    vec![
        ("ideal time", show_us(results.ideal_ms * 1_000)),
        (
            "times the ideal: p50, p99, p99.9, max",
            format!("{p50:.3}, {p99:.3}, {p99_9:.3}, {max:.3}"),
        ),
        ("busiest node's uploads relative to the mean", format!("{:.2}", results.busiest_upload)),
        ("nodes' processor time", format!("{:.2} s/GB", results.cpu_s_per_gb)),
        ("chunks on lanes, by gRPC", chunks),
        ("link utilization, sending, %", percent(results, |part| part.up)),
        ("link utilization, receiving, %", percent(results, |part| part.down)),
        ("requests at the origin", results.origin_requests.to_string()),
        ("killed", results.killed.join(", ")),
    ]
}

/// Link utilization in percent, averaged over pairs of samples.
fn percent(results: &SwarmResults, of: fn(&LinkUtilization) -> f64) -> String {
    let pairs = results.line_use.as_chunks::<2>().0.iter();
    let means = pairs.map(|pair| pair.iter().map(of).sum::<f64>() / pair.len() as f64);
    means.map(|mean| format!("{:.0}", mean * 100.0)).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runner::tests::{assert_rejected, parse_flags};

    #[test]
    fn ideal_time_is_size_divided_by_rate() {
        let scenario = parse_flags::<SwarmScenario>("--size 125MB --rate 100Mbit").unwrap();
        assert_eq!(scenario.ideal(), Duration::from_secs(10));
        assert_eq!(
            parse_flags::<SwarmScenario>("--rate 1gbit").unwrap().rate_bits_per_s,
            1_000_000_000
        );
        assert_eq!(
            parse_flags::<SwarmScenario>("--rate 2000000").unwrap().rate_bits_per_s,
            2_000_000
        );
    }

    #[test]
    fn unlimited_links_are_compared_with_10_gbit() {
        let scenario = parse_flags::<SwarmScenario>("--size 1250MB --rate unlimited").unwrap();
        assert_eq!(scenario.link_limit(), None);
        assert_eq!(scenario.ideal(), Duration::from_secs(1));
    }

    #[test]
    fn invalid_values_are_rejected_with_their_flag() {
        assert_rejected::<SwarmScenario>(&[
            ("--nodes 0", "--nodes"),
            ("--nodes 3 --zones 4", "--zones"),
            ("--nodes 3 --kill 3", "--kill"),
            ("--kill 1 --rounds 2", "--rounds"),
            ("--super-nodes 2", "--super-nodes"),
            ("--size 0", "--size"),
            ("--rate 1Mbyte", "--rate"),
            ("--rate 10", "--rate"),
        ]);
    }
}

//! The flags and the human-readable report of `cluster`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use shoal_load::report::sheet::{ReportSection, Sheet};
use shoal_load::scenario::UsageError;
use shoal_load::scenario::run::DURATION_MAX;
use shoal_load::scenario::values::{ms, time, whole};
use shoal_load::units::{show_bytes, show_number};
use shoal_proto::limits::MEMBERS_MAX;
use tokio_util::sync::CancellationToken;

use super::results::{ClusterResults, IDLE};
use crate::runner::{BenchOutcome, BenchReport, Benchmark, Results, bar, to_json_rows};

/// Member slots reserved for the super-nodes and the real node.
const OTHERS_MAX: u32 = 10;
/// Maximum simulated nodes.
const NODES_MAX: u32 = MEMBERS_MAX as u32 - OTHERS_MAX;
const SECOND: Duration = Duration::from_secs(1);

/// A part of the benchmark. Opening the sessions is always measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClusterPhase {
    /// Nothing happens: heartbeats only.
    Idle,
    /// Purges, which every node must acknowledge.
    Purges,
    /// All nodes request the same new object at once.
    Rollout,
    /// A super-node restarts.
    SuperNode,
    /// Every node restarts, at --restart-rate.
    Restarts,
}

/// Flags of `cluster`.
#[derive(Clone, Debug, Args, Serialize, JsonSchema)]
#[command(after_help = "\
Starts super-nodes and one node as processes on loopback with mutual TLS, and simulated nodes in this process,
each with a certificate, a connection and a session of its own. Build with --release for meaningful figures.
10,000 nodes need 17,000 open files and 12 GiB of memory.")]
pub struct ClusterScenario {
    /// Sizes of the cluster in nodes, ascending.
    #[arg(long, value_name = "N,N", value_delimiter = ',', default_value = "1000,3000,9990")]
    #[arg(value_parser = whole(1..=NODES_MAX))]
    pub nodes: Vec<u32>,
    /// Super-nodes: 1, 3, 5 or 7.
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub super_nodes: u16,
    /// What is measured besides opening the sessions.
    #[arg(long, value_enum, value_delimiter = ',')]
    #[arg(default_value = "idle,purges,rollout,super-node,restarts")]
    pub phases: Vec<ClusterPhase>,
    /// Duration of the idle phase.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = time(SECOND..=DURATION_MAX))]
    #[serde(rename = "duration_ms", serialize_with = "ms")]
    #[schemars(with = "u64")]
    pub duration: Duration,
    /// Number of purges, sent one after the other.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = whole(1..=10_000_u32))]
    pub purges: u32,
    /// Maximum nodes that join per second [default: as many as the machine can start].
    #[arg(long, value_name = "N", value_parser = whole(1..=10_000_u32))]
    pub join_rate: Option<u32>,
    /// Nodes that restart per second.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = whole(1..=1_000_u32))]
    pub restart_rate: u32,
    /// The `shoal` binary [default: next to this program, else on PATH].
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub shoal: Option<PathBuf>,
    /// Keep the super-nodes' data in this folder [default: a temporary folder].
    #[arg(long, value_name = "DIR")]
    #[serde(skip)]
    pub data_dir: Option<PathBuf>,
    /// Plain text between the members, to see what TLS costs.
    #[arg(long)]
    pub insecure: bool,
}

impl ClusterScenario {
    /// Whether `phase` is measured.
    pub fn has_phase(&self, phase: ClusterPhase) -> bool {
        self.phases.contains(&phase)
    }
}

impl Benchmark for ClusterScenario {
    type Measurements = Results<ClusterResults>;

    const COLUMNS: &'static str = "nodes,stage,elapsed_ms,cpu_pct,busiest_cpu_pct,rss_bytes,bytes_per_s,\
         client_cpu_pct,node_cpu_pct,node_rss_bytes,times.count,times.p50_us,times.p99_us,times.max_us,\
         broken,lapses";

    fn check(&mut self) -> Result<(), UsageError> {
        UsageError::check_super_nodes(self.super_nodes)?;
        if self.nodes.is_sorted_by(|a, b| a < b) {
            Ok(())
        } else {
            Err(UsageError::new("--nodes expects sizes, each larger than the one before it"))
        }
    }

    async fn measure(
        &self,
        stop: &CancellationToken,
    ) -> anyhow::Result<BenchOutcome<Self::Measurements>> {
        let results = super::bench(self, stop).await?;
        let failed = results.stages.iter().any(|stage| stage.failure.is_some());
        let targets = results.evaluate_targets();
        let results = Results { results };
        Ok(BenchOutcome { results, targets, interrupted: stop.is_cancelled(), failed })
    }

    fn sheet(report: &BenchReport<Self, Self::Measurements>) -> Sheet<'_> {
        let scenario = &report.scenario;
        let found = &report.found.results;
        let security = if scenario.insecure { "plain text" } else { "mutual TLS" };
        let setting =
            format!("{} super-nodes, {security}; {} cores", scenario.super_nodes, report.cores);
        let mut sheet = report.base_sheet("Clusters by size", setting);
        sheet.findings.extend(found.slope.map(|slope| {
            format!(
                "1,000 more nodes cost each super-node {} % of a processor, {} of memory and {}/s.",
                show_number(slope.cpu_pct),
                show_bytes(slope.rss_bytes.max(0.0) as u64),
                show_bytes(slope.bytes_per_s.max(0.0) as u64),
            )
        }));
        let failures =
            found.stages.iter().filter_map(|stage| Some((stage, stage.failure.as_ref()?)));
        sheet.problems =
            failures.map(|(it, why)| format!("{} nodes, {}: {why}", it.nodes, it.stage)).collect();
        let idle = found.stages.iter().filter(|stage| stage.stage == IDLE);
        let bars = idle.map(|it| {
            let name = format!("{} nodes", it.nodes);
            let shown = show_number(it.cpu_pct);
            bar("idle", &name, true, it.cpu_pct, format!("{shown} %"))
        });
        let title = "Processor time of a super-node; less is better";
        sheet.sections.push(ReportSection::bars(title, bars.collect()));
        let columns = "nodes | : stage | time: elapsed_ms | CPU: cpu_pct | busiest: busiest_cpu_pct | \
                       memory: rss_bytes | traffic: bytes_per_s | count: times.count | p50: times.p50_us | \
                       p99: times.p99_us | max: times.max_us | broken | lapses";
        sheet.sections.push(ReportSection::from_rows("Super-nodes", columns, &found.stages));
        let columns = "nodes | : stage | CPU: node_cpu_pct | memory: node_rss_bytes";
        sheet.sections.push(ReportSection::from_rows(
            "A real node among them",
            columns,
            &found.stages,
        ));
        let columns =
            "nodes | fetch it: fills | follow: follows | find holders later: haves | failures";
        sheet.sections.push(ReportSection::from_rows(
            "All want one object",
            columns,
            &found.rollouts,
        ));
        sheet
    }

    fn csv_rows(found: &Self::Measurements) -> Vec<Value> {
        to_json_rows(&found.results.stages)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runner::tests::{assert_rejected, parse_flags};

    #[test]
    fn default_sizes_and_phases_can_be_overridden() {
        let scenario = parse_flags::<ClusterScenario>("").unwrap();
        assert_eq!(
            (scenario.nodes.as_slice(), scenario.phases.len()),
            (&[1_000, 3_000, 9_990][..], 5)
        );
        let idle = parse_flags::<ClusterScenario>("--nodes 100 --phases idle").unwrap();
        assert!(idle.has_phase(ClusterPhase::Idle) && !idle.has_phase(ClusterPhase::Restarts));
    }

    #[test]
    fn invalid_values_are_rejected_with_their_flag() {
        assert_rejected::<ClusterScenario>(&[
            ("--nodes 0", "--nodes"),
            ("--nodes 20000", "--nodes"),
            ("--nodes 300,100", "--nodes"),
            ("--super-nodes 2", "--super-nodes"),
            ("--restart-rate 0", "--restart-rate"),
            ("--phases all", "--phases"),
        ]);
    }
}

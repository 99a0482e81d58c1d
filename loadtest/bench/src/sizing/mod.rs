//! `sizing`: measures what many objects cost a real node and the index: memory, a start, purges and a
//! drain. `fill` creates the objects, `members` runs the cluster, and `stages` measures it.

mod fill;
mod members;
mod stages;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use shoal_load::report::sheet::{ReportSection, Sheet};
use shoal_load::scenario::values::{ms, size, time, whole};
use shoal_load::units::{show_bytes, show_count};
use tokio_util::sync::CancellationToken;

use crate::runner::{BenchOutcome, BenchReport, Benchmark, Results, to_json_rows};

const DURATION_MIN: Duration = Duration::from_secs(1);
const DURATION_MAX: Duration = Duration::from_secs(7_200);

/// Flags of `sizing`.
#[derive(Clone, Debug, Args, Serialize, JsonSchema)]
#[command(after_help = "\
The objects are written straight into the node's store, so --shoal must be able to read this version's data. \
Build with --release for meaningful figures.")]
pub struct SizingScenario {
    /// Objects in the node's store and in the index.
    #[arg(long, value_name = "N", default_value_t = 300_000, value_parser = whole(3..=30_000_000_u64))]
    pub objects: u64,
    /// Size of each object.
    #[arg(long = "size", value_name = "BYTES", default_value = "64", value_parser = size(1..=64 << 10))]
    pub object_bytes: u64,
    /// Number of super-nodes: 1, 3, 5 or 7.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = whole(1..=7_u16))]
    pub super_nodes: u16,
    /// Purges of single URLs per second.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = whole(1..=1_000_u32))]
    pub purge_rate: u32,
    /// Duration of the idle stage, and of each stage with such purges.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = time(DURATION_MIN..=DURATION_MAX))]
    #[serde(rename = "duration_ms", serialize_with = "ms")]
    #[schemars(with = "u64")]
    pub duration: Duration,
    /// Time after which an unfinished drain is cancelled.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = time(DURATION_MIN..=DURATION_MAX))]
    #[serde(rename = "drain_for_ms", serialize_with = "ms")]
    #[schemars(with = "u64")]
    pub drain_for: Duration,
    /// The program `shoal` [default: beside this one, or on PATH].
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub shoal: Option<PathBuf>,
    /// Where the data goes [default: a temporary folder].
    #[arg(long, value_name = "DIR")]
    #[serde(skip)]
    pub data_dir: Option<PathBuf>,
}

/// Results of the sizing benchmark.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct SizingResults {
    /// The stages, in their order.
    pub stages: Vec<SizingStage>,
    /// Bytes of the node's data directory per object.
    pub store_disk_bytes: u64,
    /// Bytes of one replica of the index per object, without the Raft log and snapshots.
    pub index_disk_bytes: u64,
}

/// One stage of the sizing benchmark.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct SizingStage {
    /// What happened.
    pub name: &'static str,
    /// The objects or purges that it handled.
    pub count: u64,
    /// Elapsed time, in milliseconds.
    pub wall_ms: u64,
    /// The node with the objects.
    pub node: SizingUsage,
    /// The super-node that used the most processor time.
    pub super_node: SizingUsage,
}

/// What a process used in one stage.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct SizingUsage {
    /// Processor time, in milliseconds.
    pub cpu_ms: u64,
    /// Processor time in percent of the elapsed time.
    pub cpu_pct: f64,
    /// Resident memory at the end.
    pub rss_bytes: u64,
    /// The most resident memory since the process started.
    pub rss_peak_bytes: u64,
}

impl Benchmark for SizingScenario {
    type Measurements = Results<SizingResults>;

    const COLUMNS: &'static str = "name,count,wall_ms,node.cpu_ms,node.rss_bytes,node.rss_peak_bytes,\
         super_node.cpu_ms,super_node.rss_bytes,super_node.rss_peak_bytes";

    async fn measure(&self, stop: &CancellationToken) -> Result<BenchOutcome<Self::Measurements>> {
        let mut results = SizingResults::default();
        let ended = stop.run_until_cancelled(Box::pin(stages::run(self, &mut results))).await;
        let interrupted = ended.transpose()?.is_none();
        Ok(BenchOutcome {
            results: Results { results },
            targets: Vec::new(),
            interrupted,
            failed: false,
        })
    }

    fn sheet(report: &BenchReport<Self, Self::Measurements>) -> Sheet<'_> {
        let scenario = &report.scenario;
        let results = &report.found.results;
        let setting = format!(
            "{} objects of {}",
            show_count(scenario.objects),
            show_bytes(scenario.object_bytes)
        );
        let mut sheet = report.base_sheet("The cost of many objects", setting);
        for (title, key) in [("Node", "node"), ("Super-node", "super_node")] {
            let columns = format!(
                ": name | count | time: wall_ms | CPU time: {key}.cpu_ms | of a core: {key}.cpu_pct | \
                 memory: {key}.rss_bytes | peak: {key}.rss_peak_bytes"
            );
            sheet.sections.push(ReportSection::from_rows(title, &columns, &results.stages));
        }
        let disk = vec![
            ("store", show_bytes(results.store_disk_bytes)),
            ("index", show_bytes(results.index_disk_bytes)),
        ];
        sheet.sections.push(ReportSection::facts("Disk per object", disk));
        sheet
    }

    fn csv_rows(found: &Self::Measurements) -> Vec<Value> {
        to_json_rows(&found.results.stages)
    }
}

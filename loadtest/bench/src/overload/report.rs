//! The flags and the human-readable report of `overload`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use shoal_load::report::sheet::{ReportSection, Sheet};
use shoal_load::scenario::values::{ms, real, size, time};
use shoal_load::units::{show_bytes, show_duration};
use tokio_util::sync::CancellationToken;

use super::OverloadKind;
use super::results::{OverloadResults, OverloadRun};
use crate::http::results::Server;
use crate::runner::{BenchOutcome, BenchReport, Benchmark, Results, bar, to_json_rows};

/// Flags of `overload`.
#[derive(Clone, Debug, Args, Serialize, JsonSchema)]
#[command(after_help = "\
Each load gets a new node, and then a new nginx, in a cgroup with the limits of a pod. A second site on the
same server gets 20 requests per second, half of them misses. Needs root, and 10 GB of disk for nginx.
Build with --release for meaningful figures.")]
pub struct OverloadScenario {
    /// The loads to run.
    #[arg(long, value_name = "LOAD", value_delimiter = ',')]
    #[arg(default_values_t = OverloadKind::value_variants().to_vec())]
    pub loads: Vec<OverloadKind>,
    /// The server's memory limit.
    #[arg(long = "memory", value_name = "BYTES", default_value = "512MiB")]
    #[arg(value_parser = size(128 << 20..=64 << 30))]
    pub memory_bytes: u64,
    /// The server's CPU limit.
    #[arg(long, value_name = "CORES", default_value_t = 0.15, value_parser = real(0.05..=64.0))]
    pub cores: f64,
    /// How long each load lasts.
    #[arg(long, value_name = "TIME", default_value = "30s")]
    #[arg(value_parser = time(Duration::from_secs(1)..=Duration::from_secs(600)))]
    #[serde(rename = "duration_ms", serialize_with = "ms")]
    #[schemars(with = "u64")]
    pub duration: Duration,
    /// Multiplies the numbers of clients and stored objects.
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0, value_parser = real(0.001..=10.0))]
    pub scale: f64,
    /// Leave nginx out.
    #[arg(long)]
    pub without_nginx: bool,
    /// The program `shoal`; by default the one beside this program, or on PATH.
    #[arg(long, value_name = "FILE")]
    pub shoal: Option<PathBuf>,
}

impl OverloadScenario {
    pub(super) fn scale_count(&self, count: u64) -> u64 {
        (count as f64 * self.scale).ceil() as u64
    }
}

impl Benchmark for OverloadScenario {
    type Measurements = Results<OverloadResults>;

    const COLUMNS: &'static str = "load,server,killed,peak_bytes,capacity_per_s,served,served_per_s,\
         refused,failed,origin_requests,origin_repeats,origin_connections,other_failed,other_p99_us,\
         sessions_lost";

    async fn measure(
        &self,
        stop: &CancellationToken,
    ) -> anyhow::Result<BenchOutcome<Self::Measurements>> {
        let results = super::bench(self, stop).await?;
        let interrupted = results.interrupted;
        let results = Results { results };
        Ok(BenchOutcome { results, targets: Vec::new(), interrupted, failed: false })
    }

    fn sheet(report: &BenchReport<Self, Self::Measurements>) -> Sheet<'_> {
        let scenario = &report.scenario;
        let runs = &report.found.results.runs;
        let setting = format!(
            "one server with {} and {} cores; {} per load, scale {}",
            show_bytes(scenario.memory_bytes),
            scenario.cores,
            show_duration(scenario.duration),
            scenario.scale,
        );
        let mut sheet = report.base_sheet("Beyond capacity", setting);
        let killed = runs.iter().filter(|run| run.killed);
        sheet
            .findings
            .extend(killed.map(|run| format!("{}: {} was killed.", run.load, run.server)));
        let draw = |run: &OverloadRun| {
            let (group, name) = (run.load.to_string(), run.server.to_string());
            let shown = show_bytes(run.peak_bytes);
            bar(&group, &name, run.server == Server::Shoal, run.peak_bytes as f64, shown)
        };
        let bars = runs.iter().map(draw).collect();
        sheet.sections.push(ReportSection::bars("Peak memory; less is better", bars));
        let columns = "load | server | memory: peak_bytes | served | refused | failed | \
             served/s: served_per_s | capacity/s: capacity_per_s";
        sheet.sections.push(ReportSection::from_rows("The loaded site", columns, runs));
        let columns = "load | server | other site, failed: other_failed | p99: other_p99_us | \
             origin, requests: origin_requests | repeats: origin_repeats | \
             connections: origin_connections | sessions lost: sessions_lost";
        sheet.sections.push(ReportSection::from_rows("Side effects", columns, runs));
        sheet
    }

    fn csv_rows(found: &Self::Measurements) -> Vec<Value> {
        to_json_rows(&found.results.runs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runner::tests::{assert_rejected, parse_flags};

    #[test]
    fn all_loads_run_by_default_and_invalid_values_are_rejected() {
        let scenario = parse_flags::<OverloadScenario>("").unwrap();
        assert_eq!(scenario.loads, OverloadKind::value_variants());
        assert_rejected::<OverloadScenario>(&[
            ("--loads stampede", "--loads"),
            ("--memory 1MiB", "--memory"),
            ("--scale 0", "--scale"),
        ]);
    }
}

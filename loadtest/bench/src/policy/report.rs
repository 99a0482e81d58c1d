//! The flags and the human-readable report of `policy`.

use std::{ops::RangeInclusive, path::PathBuf, str::FromStr};

use clap::Args;
use schemars::JsonSchema;
use serde::{Serialize, Serializer};
use serde_json::Value;
use shoal_load::report::charts::Bar;
use shoal_load::report::sheet::{ReportSection, Sheet};
use shoal_load::scenario::UsageError;
use shoal_load::tasks::run_blocking;
use shoal_load::units::{parse_size, show_bytes, show_count, show_number};
use shoal_load::workload::trace::{FieldName, LogFormats};
use tokio_util::sync::CancellationToken;

use super::{PolicyResults, replay::PolicyMisses, workloads::PolicyWorkload};
use crate::runner::{BenchOutcome, BenchReport, Benchmark, bar, to_json_rows};

/// Maximum capacities in one run.
const CAPACITIES_MAX: usize = 64;
/// The capacities for which a workload is generated. The largest needs 30 million requests in memory.
const WORKLOAD_BYTES: RangeInclusive<u64> = (1 << 20)..=(64 << 30);

/// Flags of `policy`.
#[derive(Clone, Debug, Args, Serialize, JsonSchema)]
#[command(after_help = "\
A trace is text with one request per line, `id,size`. A first line may name the columns, in any order. Access
logs of web servers are traces too. `#` begins a comment, and gzip is unpacked. A miss brings the object in,
and the nodes' own eviction code makes room for it; an object larger than the cache is not stored.")]
pub struct PolicyScenario {
    /// The trace, as a file or a folder; `-` reads standard input.
    #[arg(long, value_name = "FILE", required_unless_present = "workload")]
    pub trace: Option<PathBuf>,
    /// Generate the requests instead, for a cache of the first --capacity. Implies --compare.
    #[arg(long, value_name = "NAME", conflicts_with = "trace")]
    pub workload: Option<PolicyWorkload>,
    /// The seed of --workload.
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    pub seed: u64,
    /// Also replay LRU, and the policy without its adaptation.
    #[arg(long)]
    pub compare: bool,
    /// The name of a field in a JSON or CSV log, such as bytes=response.size; may be repeated.
    #[arg(long = "field", value_name = "FIELD=NAME")]
    #[serde(skip)]
    pub fields: Vec<FieldName>,
    /// nginx's log_format or Apache's LogFormat that wrote the log, or @FILE with a configuration.
    #[arg(long, value_name = "FORMAT")]
    #[serde(skip)]
    pub log_format: Option<LogFormats>,
    /// The cache's size, or its percentage of the trace's unique bytes such as 1%; may be repeated.
    #[arg(long, value_name = "BYTES", required = true, value_delimiter = ',')]
    #[schemars(with = "Vec<String>")]
    pub capacity: Vec<ReplayCapacity>,
}

/// The size of a cache.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ReplayCapacity {
    /// In bytes.
    Bytes(u64),
    /// In percent of the trace's unique bytes, above 0 and up to 100.
    Percent(f64),
}

impl ReplayCapacity {
    /// In bytes, for a trace with `unique_bytes`.
    pub fn to_bytes(self, unique_bytes: u64) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Percent(percent) => (unique_bytes as f64 * percent / 100.0).round() as u64,
        }
    }
}

impl Serialize for ReplayCapacity {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Bytes(bytes) => serializer.collect_str(bytes),
            Self::Percent(percent) => serializer.collect_str(&format_args!("{percent}%")),
        }
    }
}

impl FromStr for ReplayCapacity {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some(percent) = text.trim().strip_suffix('%') else {
            return parse_size(text).map(Self::Bytes).map_err(|error| error.to_string());
        };
        match percent.trim().parse::<f64>() {
            Ok(percent) if percent > 0.0 && percent <= 100.0 => Ok(Self::Percent(percent)),
            _ => Err(format!("`{text}` is not a percentage above 0% and up to 100%")),
        }
    }
}

impl Benchmark for PolicyScenario {
    type Measurements = PolicyResults;

    const COLUMNS: &'static str = "capacity_bytes,capacity_pct,misses,missed_bytes,object_miss_pct,byte_miss_pct,\
         evicted,too_large";

    fn check(&mut self) -> Result<(), UsageError> {
        if self.workload.is_some()
            && let Some(first) = self.capacity.first()
            && !WORKLOAD_BYTES.contains(&first.to_bytes(0))
        {
            return Err(UsageError::new(format!(
                "--capacity: the first value is {}; with --workload, give a size of 1MiB to 64GiB",
                serde_json::json!(first)
            )));
        }
        match self.capacity.len() {
            1..=CAPACITIES_MAX => Ok(()),
            count => Err(UsageError::new(format!(
                "--capacity: {count} values; give 1 to {CAPACITIES_MAX}"
            ))),
        }
    }

    async fn measure(
        &self,
        stop: &CancellationToken,
    ) -> anyhow::Result<BenchOutcome<PolicyResults>> {
        let args = self.clone();
        // Run on a separate thread, so that a signal can interrupt the wait.
        let results = tokio::select! {
            results = run_blocking("replay", move || super::run(&args)) => results??,
            () = stop.cancelled() => anyhow::bail!("ended early"),
        };
        Ok(BenchOutcome { results, targets: Vec::new(), interrupted: false, failed: false })
    }

    fn sheet(report: &BenchReport<Self, PolicyResults>) -> Sheet<'_> {
        let PolicyResults { trace, policy, shape, capacities, comparisons } = &report.found;
        let setting = format!(
            "{policy} on {trace}: {} requests, {} objects ({} requested once), {} in all, {} unique",
            show_count(shape.requests),
            show_count(shape.objects),
            show_count(shape.one_hit_objects),
            show_bytes(shape.bytes),
            show_bytes(shape.unique_bytes),
        );
        let mut sheet = report.base_sheet("An eviction policy on a trace", setting);
        sheet.findings = vec![format!(
            "A cache without a limit misses {} % of the requests and {} % of the bytes.",
            show_number(shape.cold_miss_pct),
            show_number(shape.cold_byte_miss_pct),
        )];
        sheet.findings.push("Nothing expires here; `estimate` predicts the offload.".to_owned());
        let bars = capacities.iter().flat_map(bars).collect();
        sheet.sections.push(ReportSection::bars("Misses, in percent; less is better", bars));
        let columns = "capacity: capacity_bytes | of unique: capacity_pct | \
             object misses: object_miss_pct | byte misses: byte_miss_pct | evicted | \
             too large: too_large";
        sheet.sections.push(ReportSection::from_rows("Capacities", columns, capacities));
        if !comparisons.is_empty() {
            let title = "Misses relative to LRU, after any warm-up";
            let columns =
                "policy | capacity: capacity_bytes | requests: request_ratio | bytes: byte_ratio";
            sheet.sections.push(ReportSection::from_rows(title, columns, comparisons));
        }
        sheet
    }

    fn csv_rows(found: &PolicyResults) -> Vec<Value> {
        to_json_rows(&found.capacities)
    }
}

/// Builds the bars for one capacity. All bars share one scale, so that capacities can be compared.
fn bars(misses: &PolicyMisses) -> [Bar; 2] {
    let capacity = show_bytes(misses.capacity_bytes);
    [("requests", true, misses.object_miss_pct), ("bytes", false, misses.byte_miss_pct)].map(
        |(of, own, pct)| {
            let name = format!("{capacity}, {of}");
            bar("of all requests, and of all bytes", &name, own, pct, format!("{pct:.2} %"))
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_is_parsed_as_size_or_percentage() {
        assert_eq!("64KiB".parse(), Ok(ReplayCapacity::Bytes(65_536)));
        assert_eq!("0.5%".parse(), Ok(ReplayCapacity::Percent(0.5)));
        assert_eq!(ReplayCapacity::Percent(0.5).to_bytes(1_000), 5);
        for wrong in ["0%", "101%", "-1%", "%", "ten", "1.5"] {
            assert!(wrong.parse::<ReplayCapacity>().is_err(), "{wrong}");
        }
    }
}

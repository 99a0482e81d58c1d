//! The flags of `estimate`.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use shoal_eviction::BUDGET_BYTES_MIN;

use super::UsageError;
use super::outputs::OutputArgs;
use super::prices::{Placement, Prices};
use super::values::{size, time, whole};
use crate::workload::trace::{FieldName, LogFormats};

/// Most lifetimes that one estimate compares.
pub(crate) const LIFETIMES_MAX: usize = 4;
/// Most values of `--disk`.
const DISKS_MAX: usize = 32;
const DISK_BYTES_MAX: u64 = 1 << 60;
const NODES_MAX: u64 = 10_000;
const LIFETIME_MAX: Duration = Duration::from_secs(3650 * 86_400);
const DEFAULT_LIFETIMES: &str = "1h,1m,24h,720h";
/// How an estimate begins as HTML, JSON and CSV.
const ESTIMATE_STARTS: [&str; 3] =
    ["<!doctype html>", "{\n  \"report_version\"", "disk_bytes,nodes,"];

/// Whether a file with this start is an estimate's report.
pub(crate) fn is_estimate(start: &[u8]) -> bool {
    ESTIMATE_STARTS.iter().any(|it| start.starts_with(it.as_bytes()))
}

/// Flags of `estimate`.
#[derive(Clone, Debug, Args)]
#[command(after_help = include_str!("help/estimate.txt").trim_end())]
// Require `=`, or a log that follows --json would be overwritten.
#[command(mut_arg("json", |json| json.require_equals(true)))]
pub struct EstimateArgs {
    /// Access logs, or folders of them; `-` reads standard input.
    #[arg(value_name = "LOG", required = true)]
    pub logs: Vec<PathBuf>,
    /// The name of a field in a JSON or CSV log, such as bytes=response.size; may be repeated.
    #[arg(long = "field", value_name = "FIELD=NAME")]
    pub fields: Vec<FieldName>,
    /// nginx's log_format or Apache's LogFormat that wrote the log, or @FILE with a configuration.
    #[arg(long, value_name = "FORMAT")]
    pub log_format: Option<LogFormats>,
    /// A TOML or JSON file with sites, whose rules for cache keys and lifetimes apply.
    #[arg(long, value_name = "FILE")]
    pub site: Option<PathBuf>,
    /// The host of all requests, instead of the logged one.
    #[arg(long, value_name = "NAME")]
    pub host: Option<String>,
    /// Lifetimes to assume; the summary uses the first.
    #[arg(long = "lifetime", value_name = "TIME,...", value_delimiter = ',')]
    #[arg(default_value = DEFAULT_LIFETIMES, value_parser = time(Duration::ZERO..=LIFETIME_MAX))]
    pub lifetimes: Vec<Duration>,
    /// Cluster sizes to compare, as the sum of all disks [default: chosen from the log].
    #[arg(long = "disk", value_name = "SIZE,...", value_delimiter = ',')]
    #[arg(value_parser = size(BUDGET_BYTES_MIN..=DISK_BYTES_MAX))]
    pub disks: Vec<u64>,
    /// The fewest nodes of a cluster.
    #[arg(long, value_name = "N", default_value = "3", value_parser = whole(1..=NODES_MAX))]
    pub nodes: u64,
    /// The most disk per node; a larger cluster gets more nodes.
    #[arg(long, value_name = "SIZE", default_value = "1TiB")]
    #[arg(value_parser = size(BUDGET_BYTES_MIN..=DISK_BYTES_MAX))]
    pub node_disk: u64,
    /// Where the cluster stands.
    #[command(flatten)]
    pub placement: Placement,
    /// What traffic and nodes cost.
    #[command(flatten)]
    pub prices: Prices,
    /// Where the report goes.
    #[command(flatten)]
    pub outputs: OutputArgs,
}

impl EstimateArgs {
    /// Rejects lists that are too long, and lifetimes that HTTP cannot state.
    ///
    /// # Errors
    /// A message that names the wrong flag and the remedy.
    pub fn check(&self) -> Result<(), UsageError> {
        let limit = |flag: &str, count: usize, max: usize| {
            (count > max, format!("--{flag}: {count} values; give at most {max}"))
        };
        self.prices.check(self.placement)?;
        let has_fraction = self.lifetimes.iter().any(|it| it.subsec_nanos() > 0);
        UsageError::check([
            limit("lifetime", self.lifetimes.len(), LIFETIMES_MAX),
            limit("disk", self.disks.len(), DISKS_MAX),
            (has_fraction, "--lifetime has a fraction of a second; give whole seconds".to_owned()),
        ])
    }

    /// Whether the lifetimes are those that apply without `--lifetime`.
    pub(crate) fn has_default_lifetimes(&self) -> bool {
        let parse = time(Duration::ZERO..=LIFETIME_MAX);
        let defaults = DEFAULT_LIFETIMES.split(',').filter_map(|it| parse(it).ok());
        defaults.eq(self.lifetimes.iter().copied())
    }

    /// The nodes of a cluster with this much disk.
    pub(crate) fn count_nodes(&self, disk_bytes: u64) -> u64 {
        disk_bytes.div_ceil(self.node_disk).max(self.nodes)
    }
}

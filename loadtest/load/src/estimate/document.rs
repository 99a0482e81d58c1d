//! The JSON document of an estimate.

use schemars::JsonSchema;
use serde::Serialize;

use super::bill::MonthlyBill;
use super::queries::SplittingParameter;
use super::rules::OriginCause;
use super::volume::TrafficShare;
use super::warnings::EstimateWarning;
use crate::report::environment::Environment;
use crate::scenario::prices::Prices;
use crate::workload::trace::LogReading;

/// Increment this when a key is removed or changes its meaning.
pub(super) const REPORT_VERSION: u32 = 1;

/// What clusters of several sizes would keep from the origin.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct EstimateReport {
    /// Version of this document's format: 1.
    pub(super) report_version: u32,
    /// Version of `shoal-loadtest`.
    pub(super) tool_version: &'static str,
    /// When the report was made, in milliseconds since the Unix epoch.
    pub(super) made_at_unix_ms: u64,
    /// The machine and the command line.
    pub(super) environment: Environment,
    /// All that was assumed or looks implausible, the largest effect first.
    pub(super) warnings: Vec<EstimateWarning>,
    /// What the log contains.
    pub(super) log: LogTotals,
    /// The given prices.
    pub(super) prices: Prices,
    /// One entry per size and lifetime, ordered by size and then by lifetime.
    pub(super) clusters: Vec<ClusterEstimate>,
    /// The smallest cluster within one point of an unlimited disk's offload, with the first lifetime;
    /// the largest if there is none. The keys below describe this cluster.
    pub(super) recommended: ClusterEstimate,
    /// Its bill for 30 days; null without times.
    pub(super) bill: Option<MonthlyBill>,
    /// What an unlimited disk would add to its offload.
    pub(super) more_disk: TrafficShare,
    /// Its offload in the second half of the log; null for a log of less than two minutes.
    pub(super) second_half: Option<TrafficShare>,
    /// Two standard errors of its offload that result from sampling; 0 without sampling.
    pub(super) sampling_error: TrafficShare,
    /// The origin's busiest minutes; null without times.
    pub(super) peak: Option<OriginPeaks>,
    /// What still reaches the origin, the most requests first.
    pub(super) limits: Vec<OffloadLimit>,
    /// Query parameters that multiply cache keys.
    pub(super) parameters: Vec<SplittingParameter>,
    /// What the log cannot tell, and what was assumed instead. `warnings` has these texts too.
    pub(super) caveats: Vec<String>,
}

/// What a log contains.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(super) struct LogTotals {
    /// The detected formats.
    pub(super) formats: Vec<&'static str>,
    /// How the files were read: up to eight combinations of a format and its fields.
    pub(super) readings: Vec<LogReading>,
    /// Files, including skipped ones.
    pub(super) files: u64,
    /// Files of an unknown format.
    pub(super) skipped_files: u64,
    /// Lines that are no requests in their file's format.
    pub(super) skipped_lines: u64,
    /// Lines that a CDN marks as its own requests. No other figure includes them.
    pub(super) own_requests: u64,
    /// Requests of all methods and statuses.
    pub(super) requests: u64,
    /// The logged bytes of their responses.
    pub(super) bytes: u64,
    /// From the first request to the last; null without two different times.
    pub(super) period_s: Option<f64>,
    /// Distinct cacheable objects.
    pub(super) objects: u64,
    /// The disk that one copy of each would take.
    pub(super) content_bytes: u64,
    /// The share of the objects that were simulated.
    pub(super) sampled_pct: f64,
    /// What was skipped or assumed while reading.
    pub(super) notes: Vec<String>,
}

/// One cluster under one lifetime. It starts empty.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub(super) struct ClusterEstimate {
    /// The sum of all disks.
    pub(super) disk_bytes: u64,
    /// Nodes.
    pub(super) nodes: u64,
    /// The assumed lifetime; null if none had to be assumed, or if the log has no times.
    pub(super) lifetime_s: Option<u64>,
    /// The traffic that does not reach the origin; negative if the origin gets more than before.
    pub(super) offload: TrafficShare,
    /// The offload of bytes if each validation fetched the content again.
    pub(super) offload_if_changed_pct: f64,
    /// By how much the priced items of the bill for 30 days fall; negative if they rise, and null without
    /// prices or times. It is the whole saving only if `missing_prices` is 0.
    pub(super) saving_per_month: Option<f64>,
    /// What those items cost with the cluster; null without prices or times.
    pub(super) cost_per_month: Option<f64>,
    /// The items of the bill that have no price.
    pub(super) missing_prices: usize,
}

/// The origin's busiest minutes.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub(super) struct OriginPeaks {
    /// As in the log.
    pub(super) before: PeakRate,
    /// With the cluster, which starts empty.
    pub(super) after: PeakRate,
}

/// The highest means of a minute.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub(super) struct PeakRate {
    /// Requests per second.
    pub(super) requests_per_s: f64,
    /// Bytes per second, possibly in another minute.
    pub(super) bytes_per_s: f64,
}

/// Traffic that reaches the origin for one reason.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub(super) struct OffloadLimit {
    /// The reason.
    pub(super) cause: OriginCause,
    /// Its share of the log.
    #[serde(flatten)]
    pub(super) share: TrafficShare,
}

//! The JSON document of a run's report. Field names include their unit; request times are in
//! microseconds.

use std::cmp::Reverse;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::VariantArray;

use super::baseline::Comparison;
use super::environment::{Environment, PlayedScenario};
use super::generator::GeneratorStats;
use super::over_time::{IntervalReport, build_intervals};
use super::replay::ReplayCoverage;
use super::sources::{SourceReport, source_reports};
use crate::audit::{OriginTraffic, RunEvaluation, Shortfall, ShortfallKind, ThresholdCheck};
use crate::clock;
use crate::driver::LoadOutcome;
use crate::driver::uploads::Uploads;
use crate::sample::{
    FailureKind, LatencyHistogram, RequestCounts, RequestKind, SecondTotals, Times,
};
use crate::scenario::RunScenario;
use crate::scenario::play::faults::FaultMark;
use crate::units::ms;

/// Increment this when a key is removed or changes its meaning.
pub(super) const REPORT_VERSION: u32 = 1;

/// Points of the latency curve for each power of ten.
const CURVE_POINTS_PER_DECADE: u32 = 8;
/// The curve ends at 99.999 %, or earlier if there are too few requests.
const CURVE_DECADES_MAX: u32 = 5;

/// The complete report of a run.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "RunReport")]
pub struct RunReport {
    /// Version of this document's format: 1.
    pub report_version: u32,
    /// Version of `shoal-loadtest`.
    pub tool_version: &'static str,
    /// When the report was made, in milliseconds since the Unix epoch.
    pub made_at_unix_ms: u64,
    /// The machine and command line of the run.
    pub environment: Environment,
    /// The scenario of `play`; null for `run`.
    pub played: Option<PlayedScenario>,
    /// True when every threshold is met and `shortfalls` is empty; the exit code is then 0, else 2.
    pub ok: bool,
    /// Why the run has not tested what it was meant to.
    pub shortfalls: Vec<Shortfall>,
    /// True when a signal ended the run early.
    pub interrupted: bool,
    /// From the first request's scheduled time to the last reply.
    pub elapsed_ms: u64,
    /// The flags; `objects` are those of the trace, if there is one.
    pub scenario: RunScenario,
    /// How many requests there were.
    pub requests: Requests,
    /// How much of the trace was replayed; null without `--trace`.
    pub replay: Option<ReplayCoverage>,
    /// Replies by their HTTP status, including those of failed requests.
    pub statuses: Vec<StatusCount>,
    /// What was received.
    pub received: ReceivedTotals,
    /// Scheduled time to last byte, for verified requests.
    pub latency: Times,
    /// Scheduled time to first body byte, for verified requests.
    pub first_byte: Times,
    /// Scheduled time to actual send, for all sent requests: the delay that the load tester added.
    pub send_lag: Times,
    /// The load tester's own CPU cost, and whether it kept up.
    pub generator: GeneratorStats,
    /// Latency percentiles, evenly spaced on a scale of nines, as far as the number of requests
    /// allows.
    pub latency_curve: Vec<CurvePoint>,
    /// Failures by kind, every kind listed.
    pub failures: Vec<FailureCount>,
    /// The first failures of each kind.
    pub failure_examples: Vec<FailureExample>,
    /// Verified requests by the last member of their `Cache-Status` (RFC 9211), most frequent
    /// first.
    pub cache_statuses: Vec<CacheStatusSums>,
    /// Requests by kind, for the kinds that occurred.
    pub kinds: Vec<KindReport>,
    /// Purge results; null without `--purge-every`.
    pub purges: Option<PurgeReport>,
    /// Verified requests by the source of their bytes, with a breakdown of their time.
    pub sources: Vec<SourceReport>,
    /// Every edge that was ever listed.
    pub edges: Vec<EdgeReport>,
    /// Origin traffic; null without `--origin`, or when the origin's counters are not comparable.
    pub origin: Option<OriginTraffic>,
    /// Why the origin's counters are not comparable, such as a restart; otherwise null.
    pub origin_unknown_reason: Option<String>,
    /// Traffic between nodes, with `--admins`: `bytes` per node in the order given, and
    /// `busiest_by_mean`, which is null when nothing was sent. Null without `--admins` or when a
    /// node did not answer.
    pub uploads: Option<Uploads>,
    /// Every threshold of the run.
    pub thresholds: Vec<ThresholdCheck>,
    /// One entry for each second from the start; a request belongs to the second in which it ended.
    pub timeline: Vec<SecondTotals>,
    /// The run divided into at most 720 intervals of equal length, each with sources, latency and
    /// origin traffic.
    pub stretches: Vec<IntervalReport>,
    /// The faults that `shoal-loadtest play` injected; empty for `run`.
    pub marks: Vec<FaultMark>,
    /// With `--baseline FILE`: the comparison with that report; otherwise null.
    pub comparison: Option<Comparison>,
}

/// Counts of requests. `due` is the sum of `sent` and the failures of kind `unsent`; `sent` is the
/// sum of `verified`, `abandoned`, `unfinished` and all other failures.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub struct Requests {
    /// Scheduled during the run.
    pub due: u64,
    /// Sent.
    pub sent: u64,
    /// Received the expected status and correct bytes: 200 for an object, 206 with the right
    /// `Content-Range` for a range, 304 without a body for a matching tag.
    pub verified: u64,
    /// Failed in any way, `unsent` included.
    pub failed: u64,
    /// Failed, but their edge left `--edges-file` between their start and `--edge-down-grace` after
    /// their failure; wrong bytes are never excused in this way.
    pub abandoned: u64,
    /// Cut off by an interruption.
    pub unfinished: u64,
    /// Resends after a `GOAWAY`, and with `--resend` after a reused connection closed before any
    /// response byte.
    pub resent: u64,
    /// With `--urls` or `--real-paths`: bodies that were compared with an earlier one that had the
    /// same strong `ETag`. Those that differ are failures of the kind `wrong`.
    pub compared: u64,
    /// Verified requests per second of `elapsed_ms`.
    pub verified_per_s: f64,
}

/// Totals of the received data.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Received")]
pub struct ReceivedTotals {
    /// Body bytes of all requests, failed ones too.
    pub bytes: u64,
    /// Body bytes per second of `elapsed_ms`.
    pub bytes_per_s: f64,
    /// Distinct objects with at least one verified request.
    pub objects_touched: u64,
    /// The total size of these objects, counting each version once; 0 for your own site.
    pub unique_bytes: u64,
}

/// One point of the latency curve.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CurvePoint {
    /// The percentile, from 0 to 100.
    pub percentile: f64,
    /// Time to the last byte at this percentile.
    pub latency_us: u64,
    /// Time to the first byte at this percentile.
    pub first_byte_us: u64,
}

/// Replies with one HTTP status.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub struct StatusCount {
    /// The status code.
    pub status: u16,
    /// Number of replies.
    pub replies: u64,
}

/// Failures of one kind.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub struct FailureCount {
    /// The kind of failure.
    pub kind: FailureKind,
    /// Number of failures.
    pub count: u64,
}

/// One failure.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct FailureExample {
    /// The kind of failure.
    pub kind: FailureKind,
    /// The edge that the request was sent to; null for `unsent`.
    pub edge: Option<String>,
    /// The requested path.
    pub path: String,
    /// When it failed, from the run's start.
    pub at_ms: u64,
    /// A description of the failure.
    pub detail: String,
}

/// Verified requests with one cache status.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct CacheStatusSums {
    /// `hit`, `fwd=...` with the reason, `unstated` when the member has neither, `none` without the
    /// header.
    pub cache_status: String,
    /// Its `detail`: `memory`, `disk`, `peer` or `origin`, else `unstated`.
    pub source: &'static str,
    /// Number of requests.
    pub requests: u64,
    /// Share of all verified requests.
    pub requests_pct: f64,
    /// Body bytes.
    pub received_bytes: u64,
    /// Median latency.
    pub p50_us: u64,
    /// 99th percentile of the latency.
    pub p99_us: u64,
}

/// Totals for one kind of request.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct KindReport {
    /// The kind of request.
    pub kind: RequestKind,
    /// Requests verified.
    pub verified: u64,
    /// Requests failed, without those that were never sent.
    pub failed: u64,
    /// Body bytes.
    pub received_bytes: u64,
    /// Median latency.
    pub p50_us: u64,
    /// 99th percentile of the latency.
    pub p99_us: u64,
}

/// Results of the purges during a run.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "PurgesUnderLoad")]
pub struct PurgeReport {
    /// Acknowledged purges, after which no older version may be served.
    pub acknowledged: u64,
    /// Purges that were not acknowledged; the older version may still be served.
    pub failed: u64,
    /// The first three distinct failure reasons.
    pub reasons: Vec<String>,
    /// Time from the purge request to its acknowledgement.
    pub took: Times,
    /// Replies that could have been stale, because their request was sent after a purge of the
    /// object.
    pub audited: u64,
    /// Audited replies that were stale. `--max-stale` cannot be checked when `audited` is 0.
    pub stale: u64,
}

/// Totals for one edge.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct EdgeReport {
    /// The edge's address.
    pub edge: String,
    /// The results of the edge's requests.
    #[serde(flatten)]
    pub requests: RequestCounts,
}

impl RunReport {
    /// Builds the report from a run's scenario and outcome, and checks the thresholds.
    pub fn new(scenario: &RunScenario, outcome: &LoadOutcome) -> Self {
        let LoadOutcome { recorder, catalog, elapsed, .. } = outcome;
        let findings = RunEvaluation::new(outcome, scenario);
        let mut reported = scenario.clone();
        reported.load.catalog.objects = catalog.count();
        let per_s = |amount: u64| amount as f64 / elapsed.as_secs_f64().max(1e-6);
        let verified = recorder.verified;
        let bytes = recorder.received_bytes;
        let edges = outcome.edges.iter().enumerate().map(|(number, edge)| EdgeReport {
            edge: edge.to_string(),
            requests: recorder.edges.get(number).copied().unwrap_or_default(),
        });
        let statuses = recorder.status_codes.iter();
        let cover = |trace| ReplayCoverage::new(trace, &scenario.load, outcome.due());
        let uploads = outcome.uploads.as_ref();
        Self {
            report_version: REPORT_VERSION,
            tool_version: env!("CARGO_PKG_VERSION"),
            made_at_unix_ms: clock::wall_unix_ms(),
            environment: Environment::current(),
            played: None,
            ok: findings.ok(),
            shortfalls: findings.shortfalls,
            interrupted: outcome.interrupted,
            elapsed_ms: ms(*elapsed),
            scenario: reported,
            requests: Requests {
                due: outcome.due(),
                sent: outcome.sent,
                verified,
                failed: recorder.failures(),
                abandoned: recorder.abandoned,
                unfinished: outcome.unfinished(),
                resent: recorder.resent,
                compared: recorder.compared,
                verified_per_s: per_s(verified),
            },
            replay: outcome.trace.as_deref().map(cover),
            statuses: statuses.map(|(&status, &replies)| StatusCount { status, replies }).collect(),
            received: ReceivedTotals {
                bytes,
                bytes_per_s: per_s(bytes),
                objects_touched: findings.objects_touched,
                unique_bytes: findings.unique_bytes,
            },
            latency: Times::from(&recorder.latency),
            first_byte: Times::from(&recorder.first_byte),
            send_lag: Times::from(&recorder.send_lag),
            generator: GeneratorStats::new(outcome),
            latency_curve: curve(&recorder.latency, &recorder.first_byte),
            failures: failures(outcome),
            failure_examples: examples(outcome),
            cache_statuses: cache_statuses(outcome),
            kinds: kinds(outcome),
            purges: scenario.purges.purge_every.map(|_| purges(outcome)),
            sources: source_reports(recorder),
            edges: edges.collect(),
            origin_unknown_reason: findings
                .origin
                .as_ref()
                .and_then(|it| it.as_ref().err().cloned()),
            origin: findings.origin.and_then(Result::ok),
            uploads: uploads.map(|(before, after)| Uploads::between(before, after)),
            thresholds: findings.checks,
            timeline: recorder.timeline.seconds.clone(),
            stretches: build_intervals(&recorder.course, &outcome.traffic, *elapsed),
            marks: Vec::new(),
            comparison: None,
        }
    }

    /// Adds the faults of a scenario. The run does not pass if one of them was not done.
    pub fn add_marks(&mut self, marks: Vec<FaultMark>) {
        self.shortfalls.extend(marks.iter().filter(|mark| !mark.done).map(|mark| Shortfall {
            kind: ShortfallKind::FaultNotDone,
            detail: format!("a fault was not done: {}", mark.what),
        }));
        self.ok &= self.shortfalls.is_empty();
        self.marks = marks;
    }

    /// A line for each threshold and each shortfall, with whether it lets the run pass.
    pub fn list_checks(&self) -> impl Iterator<Item = (bool, String)> {
        let thresholds = self.thresholds.iter().map(|it| (it.met, it.to_string()));
        thresholds.chain(self.shortfalls.iter().map(|it| (false, it.to_string())))
    }
}

/// Quantiles evenly spaced on a scale of nines, as far as the number of requests allows.
pub(super) fn quantiles(latency: &LatencyHistogram) -> impl Iterator<Item = f64> + use<> {
    let count = latency.count() as f64;
    let points = 0..=CURVE_POINTS_PER_DECADE * CURVE_DECADES_MAX;
    let above = |point: u32| 10_f64.powf(-f64::from(point) / f64::from(CURVE_POINTS_PER_DECADE));
    points.map(above).take_while(move |above| above * count >= 1.0).map(|above| 1.0 - above)
}

fn curve(latency: &LatencyHistogram, first_byte: &LatencyHistogram) -> Vec<CurvePoint> {
    let points = quantiles(latency).map(|quantile| CurvePoint {
        percentile: 100.0 * quantile,
        latency_us: latency.quantile_us(quantile),
        first_byte_us: first_byte.quantile_us(quantile),
    });
    points.collect()
}

fn failures(outcome: &LoadOutcome) -> Vec<FailureCount> {
    let count = |kind: &FailureKind| outcome.recorder.failures_of(*kind);
    FailureKind::VARIANTS
        .iter()
        .map(|kind| FailureCount { kind: *kind, count: count(kind) })
        .collect()
}

fn examples(outcome: &LoadOutcome) -> Vec<FailureExample> {
    let examples = outcome.recorder.examples.iter().map(|example| FailureExample {
        kind: example.failure.kind,
        edge: example.edge.and_then(|edge| outcome.edges.get(edge)).map(ToString::to_string),
        path: outcome.catalog.path(example.object),
        at_ms: ms(example.at),
        detail: example.failure.detail.clone(),
    });
    examples.collect()
}

fn cache_statuses(outcome: &LoadOutcome) -> Vec<CacheStatusSums> {
    let verified = outcome.recorder.verified.max(1) as f64;
    let rows = outcome.recorder.statuses.iter().map(|(status, sums)| CacheStatusSums {
        cache_status: status.handling.to_string(),
        source: status.source.name(),
        requests: sums.latency.count(),
        requests_pct: 100.0 * sums.latency.count() as f64 / verified,
        received_bytes: sums.received_bytes,
        p50_us: sums.latency.quantile_us(0.5),
        p99_us: sums.latency.quantile_us(0.99),
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|row| Reverse(row.requests));
    rows
}

fn kinds(outcome: &LoadOutcome) -> Vec<KindReport> {
    let kinds = outcome.recorder.kinds.iter().map(|(kind, sums)| KindReport {
        kind: *kind,
        verified: sums.latency.count(),
        failed: sums.failed,
        received_bytes: sums.received_bytes,
        p50_us: sums.latency.quantile_us(0.5),
        p99_us: sums.latency.quantile_us(0.99),
    });
    kinds.collect()
}

fn purges(outcome: &LoadOutcome) -> PurgeReport {
    let sums = &outcome.recorder.purges;
    PurgeReport {
        acknowledged: sums.acknowledged,
        failed: sums.failed,
        reasons: sums.reasons.clone(),
        took: Times::from(&sums.took),
        audited: outcome.recorder.audited,
        stale: outcome.recorder.failures_of(FailureKind::Stale),
    }
}

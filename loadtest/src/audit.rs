//! What a run proves (PURE): how much left the origin, and which thresholds hold.
//!
//! Origin bytes are all that left the origin during the run, not only those of the run's objects:
//! a cache that asks for other paths must not look better for it. What lies elsewhere is shown
//! beside. A threshold whose value could not be measured is missed.

use std::{collections::BTreeMap, fmt, time::Duration};

use schemars::JsonSchema;
use serde::Serialize;

use crate::driver::{CountsAround, Outcome};
use crate::origin::stats::Counts;
use crate::sample::FailureKind;
use crate::scenario::run::Limits;
use crate::workload::Catalog;

/// The object with the largest ratio of origin bytes to size.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct WorstObject {
    /// Its path.
    pub path: String,
    /// Its size.
    pub size_bytes: u64,
    /// Bytes of it that left the origin.
    pub origin_bytes: u64,
    /// Origin bytes by size, and by the number of versions that were received.
    pub ratio: f64,
}

/// What the origin's counts say about a run.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct OriginUse {
    /// Requests that reached the origin.
    pub requests: u64,
    /// Those it answered with 304.
    pub not_modified: u64,
    /// Those it answered with 429 because all its workers were busy.
    pub shed: u64,
    /// Most requests that were open at the origin at one time.
    pub concurrency_max: u64,
    /// Body bytes that left the origin, for whatever path.
    pub origin_bytes: u64,
    /// Of them, for paths that are none of the run's objects.
    pub elsewhere_bytes: u64,
    /// True when the origin saw more paths than it counts one by one; the worst object is then
    /// unknown.
    pub paths_truncated: bool,
    /// `origin_bytes` divided by `received.unique_bytes`: 1 when each byte left the origin once;
    /// null when no object was received.
    pub origin_ratio: Option<f64>,
    /// The object with the largest ratio; null when no byte of any left the origin.
    pub worst_object: Option<WorstObject>,
    /// Share of the received bytes that did not leave the origin; null without any.
    pub offload_bytes_pct: Option<f64>,
    /// Share of `requests.sent` that did not reach the origin; null without any.
    pub offload_requests_pct: Option<f64>,
}

/// Which way a limit works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Bound {
    /// The value may be as large as the limit.
    Max,
    /// The value may be as small as the limit.
    Min,
}

/// One threshold and whether it holds.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "Threshold")]
pub struct Check {
    /// The flag, without its dashes.
    pub flag: &'static str,
    /// Which way it works.
    pub bound: Bound,
    /// What was asked for.
    pub limit: f64,
    /// What was measured; null when it could not be, and then the threshold is missed.
    pub value: Option<f64>,
    /// Unit of limit and value: `ms`, `%` or `a second`; empty for counts and ratios.
    pub unit: &'static str,
    /// Whether it holds.
    pub met: bool,
}

/// Met or missed, the value, and the limit, in one line.
impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { flag, bound, limit, value, unit, met } = self;
        let word = if *met { "met   " } else { "missed" };
        let side = match bound {
            Bound::Max => "at most",
            Bound::Min => "at least",
        };
        let value = value.map_or("could not be measured".to_owned(), |value| amount(value, unit));
        write!(f, "{word}  --{flag}: {value}, wanted {side} {}", amount(*limit, unit))
    }
}

/// A number without needless zeros, with its unit if there is one.
fn amount(value: f64, unit: &str) -> String {
    let text = if unit.is_empty() { format!("{value:.4}") } else { format!("{value:.2}") };
    format!("{} {unit}", text.trim_end_matches('0').trim_end_matches('.')).trim_end().to_owned()
}

/// Everything that a run proves.
#[derive(Clone, Debug, PartialEq)]
pub struct Findings {
    /// Sizes of all objects of which at least one request was verified, each version of them once.
    pub unique_bytes: u64,
    /// How many objects that are.
    pub objects_touched: u64,
    /// With `--origin`: the use, or why it is unknown.
    pub origin: Option<Result<OriginUse, String>>,
    /// Every threshold of the run.
    pub checks: Vec<Check>,
}

impl Findings {
    /// Judges a run.
    pub fn new(outcome: &Outcome, limits: &Limits) -> Self {
        let versions = outcome.recorder.touched();
        let size = |(object, count): (&usize, &u64)| outcome.catalog.size_bytes(*object) * count;
        let unique_bytes = versions.iter().map(size).sum();
        let counts = outcome.counts.as_ref();
        let origin = counts.map(|counts| origin_use(counts, outcome, &versions, unique_bytes));
        let checks =
            checks(limits, outcome, origin.as_ref().and_then(|origin| origin.as_ref().ok()));
        Self { unique_bytes, objects_touched: versions.len() as u64, origin, checks }
    }

    /// True when every threshold holds.
    pub fn ok(&self) -> bool {
        self.checks.iter().all(|check| check.met)
    }
}

/// Sets the origin's counts against what the clients got; `versions` are those received, by object.
fn origin_use(
    counts: &CountsAround,
    outcome: &Outcome,
    versions: &BTreeMap<usize, u64>,
    unique_bytes: u64,
) -> Result<OriginUse, String> {
    let (before, after) = (&counts.before, counts.after.as_ref().map_err(Clone::clone)?);
    if before.instance != after.instance {
        return Err("the origin was restarted during the run, so its counts do not compare".into());
    }
    if before.resets != after.resets {
        return Err("the origin's counts were reset during the run, so they do not compare".into());
    }
    let since =
        |count: fn(&Counts) -> u64| count(&after.totals).saturating_sub(count(&before.totals));
    let (requests, origin_bytes) = (since(|of| of.requests), since(|of| of.body_bytes));
    let mut by_object = BTreeMap::new();
    for (path, counts) in &after.paths {
        // A cache may add a query; the object is the same.
        let bare = path.split('?').next().unwrap_or(path);
        let Some(object) = outcome.catalog.number(bare) else { continue };
        let known = before.paths.get(path).map_or(0, |counts| counts.body_bytes);
        *by_object.entry(object).or_insert(0) += counts.body_bytes.saturating_sub(known);
    }
    let own_bytes: u64 = by_object.values().sum();
    let percent_kept = |origin: u64, all: u64| part(origin, all).map(|part| 100.0 * (1.0 - part));
    let mut levels = after.concurrency.iter();
    let peak = levels.rfind(|(level, count)| before.concurrency.get(level) != Some(count));
    Ok(OriginUse {
        shed: after.shed.saturating_sub(before.shed),
        concurrency_max: peak.map_or(0, |(level, _)| *level),
        requests,
        not_modified: since(|of| of.not_modified),
        origin_bytes,
        elsewhere_bytes: origin_bytes.saturating_sub(own_bytes),
        paths_truncated: after.paths_truncated,
        origin_ratio: part(origin_bytes, unique_bytes),
        worst_object: worst(&by_object, &outcome.catalog, versions),
        offload_bytes_pct: percent_kept(origin_bytes, outcome.recorder.received_bytes),
        offload_requests_pct: percent_kept(requests, outcome.sent),
    })
}

fn part(amount: u64, whole: u64) -> Option<f64> {
    (whole > 0).then(|| amount as f64 / whole as f64)
}

fn worst(
    by_object: &BTreeMap<usize, u64>,
    catalog: &Catalog,
    versions: &BTreeMap<usize, u64>,
) -> Option<WorstObject> {
    let objects = by_object.iter().filter_map(|(&object, &origin_bytes)| {
        let size_bytes = catalog.size_bytes(object);
        // Each version leaves the origin once; one that nobody asked for does not excuse another.
        let versions = versions.get(&object).copied().unwrap_or(1);
        let ratio = part(origin_bytes, size_bytes * versions).filter(|ratio| *ratio > 0.0)?;
        Some(WorstObject { path: catalog.path(object), size_bytes, origin_bytes, ratio })
    });
    objects.max_by(|a, b| a.ratio.total_cmp(&b.ratio))
}

/// Every threshold of a run. Those without a limit are left out.
fn checks(limits: &Limits, outcome: &Outcome, origin: Option<&OriginUse>) -> Vec<Check> {
    let Outcome { recorder, elapsed, .. } = outcome;
    let of = |kind| recorder.failures_of(kind) as f64;
    // Without a reply that could have been stale, nothing is known of staleness.
    let stale = (recorder.audited > 0).then(|| of(FailureKind::Stale));
    // No object received and no byte taken from the origin: nothing was taken twice.
    let origin_ratio = origin.and_then(|origin| match origin.origin_bytes {
        0 => Some(0.0),
        _ => origin.origin_ratio,
    });
    let object_ratio = origin
        .filter(|origin| !origin.paths_truncated)
        .map(|origin| origin.worst_object.as_ref().map_or(0.0, |worst| worst.ratio));
    let offload = origin.and_then(|origin| origin.offload_bytes_pct);
    let ms = |limit: Option<Duration>| limit.map(|limit| limit.as_secs_f64() * 1e3);
    let latency = &recorder.latency;
    let within =
        |quantile| (latency.count() > 0).then(|| latency.quantile_us(quantile) as f64 / 1e3);
    let per_s = recorder.verified as f64 / elapsed.as_secs_f64().max(1e-6);
    let failures = recorder.failures() as f64;
    let concurrency = origin.map(|origin| origin.concurrency_max as f64);
    let concurrency_max = limits.origin_concurrency_max.map(|limit| limit as f64);
    let all = [
        ("max-failures", "", Some(limits.failures_max as f64), Some(failures)),
        ("max-wrong", "", Some(limits.wrong_max as f64), Some(of(FailureKind::Wrong))),
        ("max-stale", "", limits.stale_max.map(|limit| limit as f64), stale),
        ("max-origin-ratio", "", limits.origin_ratio_max, origin_ratio),
        ("max-object-ratio", "", limits.object_ratio_max, object_ratio),
        ("max-origin-concurrency", "", concurrency_max, concurrency),
        ("min-offload", "%", limits.offload_min_pct, offload),
        ("max-p50", "ms", ms(limits.p50_max), within(0.5)),
        ("max-p99", "ms", ms(limits.p99_max), within(0.99)),
        ("max-p99-9", "ms", ms(limits.p99_9_max), within(0.999)),
        ("min-rate", "a second", limits.rate_min_per_s, Some(per_s)),
    ];
    let check = |(flag, unit, limit, value): (&'static str, _, Option<f64>, Option<f64>)| {
        let limit = limit?;
        let (bound, met) = match flag.starts_with("min-") {
            true => (Bound::Min, value.is_some_and(|value| value >= limit)),
            false => (Bound::Max, value.is_some_and(|value| value <= limit)),
        };
        Some(Check { flag, bound, limit, value, unit, met })
    };
    all.into_iter().filter_map(check).collect()
}

#[cfg(test)]
mod tests;

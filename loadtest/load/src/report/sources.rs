//! Breaks down verified requests and their time by source (PURE).

use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use strum::VariantArray;

use super::document::quantiles;
use crate::sample::{GroupSums, ReplySource, SampleRecorder};

/// Verified requests served from one source.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct SourceReport {
    /// `memory`, `disk`, `peer`, `origin` or `unstated`.
    pub source: &'static str,
    /// Number of requests.
    pub requests: u64,
    /// Share of all verified requests.
    pub requests_pct: f64,
    /// Body bytes.
    pub received_bytes: u64,
    /// Share of the total time of all verified requests, from scheduled time to last byte.
    pub time_pct: f64,
    /// Mean time from scheduled to sent: the delay that the load tester added.
    pub unsent_mean_us: f64,
    /// Mean from sent to first byte.
    pub waiting_mean_us: f64,
    /// Mean from first to last byte.
    pub body_mean_us: f64,
    /// Median latency.
    pub p50_us: u64,
    /// 99th percentile of the latency.
    pub p99_us: u64,
    /// 99.9th percentile of the latency.
    pub p99_9_us: u64,
    /// Like the report's `latency_curve`, for this source only.
    pub latency_curve: Vec<SourcePoint>,
}

/// One point of a source's latency curve.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub struct SourcePoint {
    /// The percentile, from 0 to 100.
    pub percentile: f64,
    /// The latency at this percentile.
    pub latency_us: u64,
}

/// One report per source that served a request, from the nearest to the farthest.
pub(super) fn source_reports(recorder: &SampleRecorder) -> Vec<SourceReport> {
    let totals_for = |source: &ReplySource| {
        let mut sums = GroupSums::default();
        let statuses = recorder.statuses.iter().filter(|(status, _)| status.source == *source);
        statuses.for_each(|(_, status)| sums.absorb(status));
        (source.name(), sums)
    };
    let all: Vec<_> = ReplySource::VARIANTS.iter().map(totals_for).collect();
    let time: Duration = all.iter().map(|(_, sums)| sums.phases.total()).sum();
    let used = all.iter().filter(|(_, sums)| sums.latency.count() > 0);
    used.map(|(source, sums)| report(source, sums, recorder.verified, time)).collect()
}

fn report(source: &'static str, sums: &GroupSums, verified: u64, time: Duration) -> SourceReport {
    let GroupSums { latency, received_bytes, phases, .. } = sums;
    let count = latency.count();
    let mean_us = |sum: Duration| sum.as_secs_f64() * 1e6 / count.max(1) as f64;
    let point = |quantile: f64| SourcePoint {
        percentile: 100.0 * quantile,
        latency_us: latency.quantile_us(quantile),
    };
    SourceReport {
        source,
        requests: count,
        requests_pct: 100.0 * count as f64 / verified.max(1) as f64,
        received_bytes: *received_bytes,
        time_pct: 100.0 * phases.total().as_secs_f64() / time.as_secs_f64().max(1e-9),
        unsent_mean_us: mean_us(phases.unsent),
        waiting_mean_us: mean_us(phases.waiting),
        body_mean_us: mean_us(phases.body),
        p50_us: latency.quantile_us(0.5),
        p99_us: latency.quantile_us(0.99),
        p99_9_us: latency.quantile_us(0.999),
        latency_curve: quantiles(latency).map(point).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::{CacheHandling, CacheStatus, RequestSample};

    #[test]
    fn time_shares_add_up_and_phases_are_averaged() {
        let mut recorder = SampleRecorder::default();
        for (source, wait_ms) in
            [(ReplySource::Memory, 1), (ReplySource::Memory, 1), (ReplySource::Origin, 96)]
        {
            let ms = Duration::from_millis;
            recorder.record(
                RequestSample {
                    intended: ms(10),
                    sent: ms(10),
                    first_byte: Some(ms(10 + wait_ms)),
                    finished: ms(11 + wait_ms),
                    received_bytes: 5,
                    cache_status: CacheStatus { handling: CacheHandling::Hit, source },
                    ..RequestSample::default()
                },
                false,
            );
        }
        let [memory, origin] = &source_reports(&recorder)[..] else { panic!("two sources") };
        assert_eq!((memory.source, memory.requests, memory.received_bytes), ("memory", 2, 10));
        assert!((memory.time_pct + origin.time_pct - 100.0).abs() < 1e-6);
        assert!((origin.time_pct - 100.0 * 97.0 / 101.0).abs() < 1e-6, "{}", origin.time_pct);
        assert!((origin.waiting_mean_us - 96_000.0).abs() < 1e-3);
        assert!((origin.body_mean_us - 1_000.0).abs() < 1e-3);
    }
}

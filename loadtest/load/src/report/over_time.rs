//! The time series behind the charts over time, one entry per interval (PURE).

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::VariantArray;

use crate::driver::traffic::{self, TrafficReading};
use crate::sample::{IntervalSeries, IntervalTotals, ReplySource, SourceSums};
use crate::units::ms;

/// One interval of the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Stretch")]
pub struct IntervalReport {
    /// Start of the interval, relative to the start of the run.
    pub from_ms: u64,
    /// Length of the interval; the last one may be shorter.
    pub length_ms: u64,
    /// Verified requests that ended in this interval and were served from the node's memory.
    pub memory: SourceSums,
    /// Verified requests that ended in this interval and were served from the node's disk.
    pub disk: SourceSums,
    /// Verified requests that ended in this interval and were served from peers.
    pub peer: SourceSums,
    /// Verified requests that ended in this interval and were served from the origin.
    pub origin: SourceSums,
    /// Verified requests that ended in this interval and whose reply named no source.
    pub unstated: SourceSums,
    /// Median latency, accurate to 3 %; null if no request was verified.
    pub p50_us: Option<u64>,
    /// 99th percentile of the latency.
    pub p99_us: Option<u64>,
    /// 99.9th percentile of the latency.
    pub p99_9_us: Option<u64>,
    /// Requests that reached the origin, interpolated between readings of its counters; null if
    /// unknown.
    pub origin_requests: Option<f64>,
    /// Body bytes that the origin sent; null if unknown.
    pub origin_bytes: Option<f64>,
}

impl IntervalReport {
    /// The totals for one source.
    pub fn by_source(&self, source: ReplySource) -> &SourceSums {
        match source {
            ReplySource::Memory => &self.memory,
            ReplySource::Disk => &self.disk,
            ReplySource::Peer => &self.peer,
            ReplySource::Origin => &self.origin,
            ReplySource::Unstated => &self.unstated,
        }
    }

    /// Body bytes of verified requests.
    pub fn bytes(&self) -> u64 {
        ReplySource::VARIANTS.iter().map(|source| self.by_source(*source).bytes).sum()
    }

    /// Percentage of the bytes that did not come from the origin; `None` if unknown or nothing was
    /// received.
    pub fn offload_pct(&self) -> Option<f64> {
        let origin_bytes = self.origin_bytes?;
        let all = self.bytes() as f64;
        (all > 0.0).then(|| (100.0 * (1.0 - origin_bytes / all)).max(0.0))
    }

    /// Percentage of the requests that did not reach the origin. A revalidation counts as a request
    /// to the origin.
    pub fn request_offload_pct(&self) -> Option<f64> {
        let all: u64 = ReplySource::VARIANTS.iter().map(|it| self.by_source(*it).requests).sum();
        let origin_requests = self.origin_requests?;
        (all > 0).then(|| (100.0 * (1.0 - origin_requests / all as f64)).max(0.0))
    }

    /// The interval's length in seconds.
    pub fn seconds(&self) -> f64 {
        (self.length_ms as f64 / 1e3).max(1e-3)
    }
}

/// Builds all intervals of a run that took `elapsed`.
pub(super) fn build_intervals(
    course: &IntervalSeries,
    readings: &[TrafficReading],
    elapsed: Duration,
) -> Vec<IntervalReport> {
    let length = course.length();
    let build = |(number, sums): (u32, &IntervalTotals)| {
        let from = length * number;
        let until = (from + length).min(elapsed.max(from));
        let origin_totals = |at: Duration| traffic::interpolate(readings, at);
        let origin = origin_totals(from).zip(origin_totals(until));
        let since = |(before, after): (f64, f64)| (after - before).max(0.0);
        IntervalReport {
            from_ms: ms(from),
            length_ms: ms(until.saturating_sub(from)),
            memory: sums.by_source(ReplySource::Memory),
            disk: sums.by_source(ReplySource::Disk),
            peer: sums.by_source(ReplySource::Peer),
            origin: sums.by_source(ReplySource::Origin),
            unstated: sums.by_source(ReplySource::Unstated),
            p50_us: sums.quantile_us(0.5),
            p99_us: sums.quantile_us(0.99),
            p99_9_us: sums.quantile_us(0.999),
            origin_requests: origin.map(|(one, two)| since((one.0, two.0))),
            origin_bytes: origin.map(|(one, two)| since((one.1, two.1))),
        }
    };
    (0..).zip(&course.stretches).map(build).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offload_compares_origin_bytes_with_received_bytes() {
        let mut course = IntervalSeries::default();
        let second = Duration::from_secs;
        for at in 0..3 {
            course.record(second(at), ReplySource::Peer, Duration::from_millis(2), 1_000);
        }
        let reading = |at| TrafficReading { at: second(at), requests: at, body_bytes: at * 250 };
        let all = build_intervals(&course, &[reading(0), reading(1), reading(2)], second(3));
        let offload: Vec<_> = all.iter().map(IntervalReport::offload_pct).collect();
        assert_eq!(offload, [Some(75.0), Some(75.0), None], "no reading covers the last second");
        assert_eq!(all[0].request_offload_pct(), Some(0.0));
        assert_eq!((all[1].from_ms, all[1].length_ms, all[1].peer.requests), (1_000, 1_000, 1));
        assert!(all[0].p99_us.is_some_and(|us| (2_000..2_100).contains(&us)));
        let without_readings = build_intervals(&course, &[], second(3));
        assert_eq!(
            (without_readings[0].origin_bytes, without_readings[0].offload_pct()),
            (None, None)
        );
    }
}

//! Time series of a run (PURE): totals per second, and sources and latency percentiles per
//! interval.
//!
//! Invariant: at most [`INTERVALS_MAX`] intervals of equal length are kept. When a run outgrows
//! them, adjacent intervals are merged, so memory does not grow with the run's length.

use std::{collections::BTreeMap, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::VariantArray;

use super::{ReplySource, RequestCounts, slot};

/// Maximum length of the timeline; later events count in the last second. A run's duration has the
/// same limit, so only its final requests can be affected.
pub(super) const SECONDS_MAX: usize = 24 * 3600 + 600;

/// Totals of the requests that ended within one second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Second")]
pub struct SecondTotals {
    /// The results of these requests.
    #[serde(flatten)]
    pub requests: RequestCounts,
    /// The longest latency of a verified request.
    pub latency_max_us: u64,
}

/// One [`SecondTotals`] per second, from the start of the run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Timeline {
    /// Ends with the last second in which a request finished.
    pub seconds: Vec<SecondTotals>,
}

impl Timeline {
    /// The second that `at` falls into.
    pub fn second_mut(&mut self, at: Duration) -> &mut SecondTotals {
        let index = usize::try_from(at.as_secs()).unwrap_or(usize::MAX).min(SECONDS_MAX - 1);
        slot(&mut self.seconds, index)
    }

    /// Merges the timeline of another process that started `start_offset` later.
    pub fn absorb(&mut self, other: &Self, start_offset: Duration) {
        for (second, sums) in (0..).zip(&other.seconds) {
            let merged = self.second_mut(start_offset + Duration::from_secs(second));
            merged.requests += sums.requests;
            merged.latency_max_us = merged.latency_max_us.max(sums.latency_max_us);
        }
    }
}

/// Maximum number of intervals.
pub(super) const INTERVALS_MAX: usize = 720;
/// Significant bits of a latency bucket, which make buckets at most 3 % wide.
const BUCKET_BITS: u32 = 5;

/// Verified requests from one source within one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FromSource")]
pub struct SourceSums {
    /// Number of requests.
    pub requests: u64,
    /// Their body bytes.
    pub bytes: u64,
}

/// Totals of the requests that ended within one interval.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct IntervalTotals {
    sources: [SourceSums; ReplySource::VARIANTS.len()],
    latencies: BTreeMap<u16, u32>,
}

/// Consecutive [`IntervalTotals`] of equal length, from the start of the run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct IntervalSeries {
    length_s: u64,
    /// Ends with the last interval in which a request was verified.
    pub stretches: Vec<IntervalTotals>,
}

impl Default for IntervalSeries {
    fn default() -> Self {
        Self { length_s: 1, stretches: Vec::new() }
    }
}

impl IntervalSeries {
    /// Adds a verified request that ended at `at`.
    pub fn record(&mut self, at: Duration, source: ReplySource, latency: Duration, bytes: u64) {
        let stretch = self.interval_mut(at);
        let sums = &mut stretch.sources[source as usize];
        sums.requests += 1;
        sums.bytes += bytes;
        let us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        *stretch.latencies.entry(bucket(us)).or_default() += 1;
    }

    /// Merges the series of another process that started `start_offset` later.
    pub fn absorb(&mut self, other: &Self, start_offset: Duration) {
        while self.length_s < other.length_s {
            self.coarsen();
        }
        for (number, stretch) in (0..).zip(&other.stretches) {
            self.interval_mut(start_offset + other.length() * number).absorb(stretch);
        }
    }

    /// The interval that contains `at`.
    fn interval_mut(&mut self, at: Duration) -> &mut IntervalTotals {
        let index = |length_s| usize::try_from(at.as_secs() / length_s).unwrap_or(usize::MAX);
        while index(self.length_s) >= INTERVALS_MAX {
            self.coarsen();
        }
        slot(&mut self.stretches, index(self.length_s))
    }

    /// The length of each interval.
    pub fn length(&self) -> Duration {
        Duration::from_secs(self.length_s)
    }

    fn coarsen(&mut self) {
        self.length_s = self.length_s.saturating_mul(2);
        let pairs = self.stretches.chunks(2).map(|pair| {
            let mut sum = IntervalTotals::default();
            pair.iter().for_each(|stretch| sum.absorb(stretch));
            sum
        });
        self.stretches = pairs.collect();
    }
}

impl IntervalTotals {
    /// The totals for one source.
    pub fn by_source(&self, source: ReplySource) -> SourceSums {
        self.sources[source as usize]
    }

    /// The latency at `quantile` (0 to 1), accurate to 3 %; `None` if no request was verified.
    pub fn quantile_us(&self, quantile: f64) -> Option<u64> {
        let all: u64 = self.latencies.values().map(|count| u64::from(*count)).sum();
        let rank = ((quantile * all as f64).ceil() as u64).max(1);
        let mut seen = 0;
        let found = self.latencies.iter().find(|(_, count)| {
            seen += u64::from(**count);
            seen >= rank
        });
        found.map(|(bucket, _)| bucket_upper_bound_us(*bucket))
    }

    fn absorb(&mut self, other: &Self) {
        for (own, more) in self.sources.iter_mut().zip(other.sources) {
            own.requests += more.requests;
            own.bytes += more.bytes;
        }
        for (bucket, count) in &other.latencies {
            *self.latencies.entry(*bucket).or_default() += count;
        }
    }
}

/// The bucket of a latency. Latencies that differ only in their low bits share a bucket.
fn bucket(us: u64) -> u16 {
    if us >> BUCKET_BITS == 0 {
        return u16::try_from(us).unwrap_or_default();
    }
    let shift = us.ilog2() - BUCKET_BITS;
    let low = (us >> shift) & ((1 << BUCKET_BITS) - 1);
    u16::try_from((u64::from(shift + 1) << BUCKET_BITS) + low).unwrap_or(u16::MAX)
}

/// The upper bound of a bucket.
fn bucket_upper_bound_us(bucket: u16) -> u64 {
    let octave = bucket >> BUCKET_BITS;
    let low = u64::from(bucket & ((1 << BUCKET_BITS) - 1));
    match octave {
        0 => low,
        // Shift in 128 bits, because the last bucket ends at `u64::MAX`.
        _ => {
            let next = u128::from((1 << BUCKET_BITS) + low + 1) << (octave - 1);
            u64::try_from(next - 1).unwrap_or(u64::MAX)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(seconds: u64, latency_ms: u64) -> IntervalSeries {
        let mut course = IntervalSeries::default();
        for at in 0..seconds {
            let latency = Duration::from_millis(latency_ms);
            course.record(Duration::from_secs(at), ReplySource::Disk, latency, 10);
        }
        course
    }

    #[test]
    fn buckets_are_narrow_and_in_order() {
        for us in (0..3_000).chain([1 << 20, 12_345_678, 1 << 40, u64::MAX]) {
            let longest = bucket_upper_bound_us(bucket(us));
            assert!(longest >= us && longest - us <= us / 32, "{us}: {longest}");
            assert!(bucket(us) <= bucket(us.saturating_add(1)));
        }
    }

    #[test]
    fn interval_quantiles_are_within_three_percent() {
        let mut course = IntervalSeries::default();
        for ms in 1..=100 {
            course.record(Duration::ZERO, ReplySource::Memory, Duration::from_millis(ms), 1);
        }
        let stretch = &course.stretches[0];
        let near = |quantile, ms: u64| {
            let us = stretch.quantile_us(quantile).unwrap();
            assert!(us >= ms * 1_000 && us <= ms * 1_032, "{quantile}: {us}");
        };
        near(0.5, 50);
        near(0.99, 99);
        near(1.0, 100);
        let memory = stretch.by_source(ReplySource::Memory);
        assert_eq!((memory.requests, memory.bytes), (100, 100));
        assert_eq!(IntervalTotals::default().quantile_us(0.5), None);
    }

    #[test]
    fn long_run_merges_intervals_to_stay_bounded() {
        let course = filled(10_000, 3);
        assert_eq!(course.length(), Duration::from_secs(16));
        assert_eq!(course.stretches.len(), 625);
        let sum: u64 =
            course.stretches.iter().map(|s| s.by_source(ReplySource::Disk).requests).sum();
        assert_eq!(sum, 10_000);
    }

    #[test]
    fn series_with_different_interval_lengths_are_merged() {
        for (mut one, other) in
            [(filled(2_000, 1), filled(10, 1)), (filled(10, 1), filled(2_000, 1))]
        {
            one.absorb(&other, Duration::ZERO);
            assert_eq!(one.length(), Duration::from_secs(4));
            assert_eq!(one.stretches[0].by_source(ReplySource::Disk).requests, 8);
            let sum: u64 =
                one.stretches.iter().map(|s| s.by_source(ReplySource::Disk).requests).sum();
            assert_eq!(sum, 2_010);
        }
    }

    #[test]
    fn timeline_keeps_empty_seconds_and_caps_its_length() {
        let mut timeline = Timeline::default();
        timeline.second_mut(Duration::from_millis(999)).requests.verified += 1;
        timeline.second_mut(Duration::from_millis(3000)).requests.failed += 1;
        let counts: Vec<_> =
            timeline.seconds.iter().map(|s| (s.requests.verified, s.requests.failed)).collect();
        assert_eq!(counts, [(1, 0), (0, 0), (0, 0), (0, 1)]);
        timeline.second_mut(Duration::from_secs(u64::MAX)).requests.failed += 1;
        assert_eq!(timeline.seconds.len(), SECONDS_MAX);
    }
}

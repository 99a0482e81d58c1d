//! PURE. How long clients waited for the first byte: a histogram whose counts can be added over
//! members, and subtracted over time.

use prometheus::core::Metric;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Number of requests by waiting time for the response headers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Waits {
    /// Upper bounds of the buckets in milliseconds.
    pub below_ms: Vec<f64>,
    /// Requests per bucket, and those above the last bound.
    pub counts: Vec<u64>,
}

/// Percentiles of the waiting time in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, JsonSchema)]
pub struct Percentiles {
    /// Median.
    pub p50: f64,
    /// 99th percentile.
    pub p99: f64,
}

impl Waits {
    /// The current counts of a histogram in seconds.
    pub fn from_histogram(histogram: &impl Metric) -> Self {
        let metric = histogram.metric();
        let snapshot = metric.get_histogram();
        let mut below_ms = Vec::new();
        let mut counts = Vec::new();
        let mut before = 0;
        for step in snapshot.get_bucket().iter().filter(|step| step.upper_bound().is_finite()) {
            below_ms.push(step.upper_bound() * 1000.0);
            counts.push(step.cumulative_count().saturating_sub(before));
            before = step.cumulative_count();
        }
        counts.push(snapshot.get_sample_count().saturating_sub(before));
        Self { below_ms, counts }
    }

    /// The sum of both. Members of different versions may have different buckets: then the larger
    /// histogram is returned.
    #[must_use]
    pub fn plus(self, other: &Self) -> Self {
        let larger = || if self.total() <= other.total() { other.clone() } else { self.clone() };
        self.combine(other, u64::checked_add).unwrap_or_else(larger)
    }

    /// The counts since `then`; `None` if the counters or buckets have changed.
    pub fn since(&self, then: &Self) -> Option<Self> {
        self.combine(then, u64::checked_sub)
    }

    /// Combines the counts of each bucket; `None` if the buckets differ, or `counts` has no result.
    fn combine(&self, other: &Self, counts: fn(u64, u64) -> Option<u64>) -> Option<Self> {
        if self.below_ms != other.below_ms || self.counts.len() != other.counts.len() {
            return None;
        }
        let counts = self.counts.iter().zip(&other.counts).map(|(own, other)| counts(*own, *other));
        Some(Self { below_ms: self.below_ms.clone(), counts: counts.collect::<Option<_>>()? })
    }

    /// Percentiles, as precise as the buckets; `None` without requests.
    pub fn percentiles(&self) -> Option<Percentiles> {
        Some(Percentiles { p50: self.percentile(0.5)?, p99: self.percentile(0.99)? })
    }

    fn total(&self) -> u64 {
        self.counts.iter().sum()
    }

    fn percentile(&self, share: f64) -> Option<f64> {
        let all = self.total();
        let mut left = share * all as f64;
        let mut floor = 0.0;
        for (count, top) in self.counts.iter().zip(&self.below_ms) {
            let count = *count as f64;
            if count > 0.0 && left <= count {
                return Some(floor + (top - floor) * left / count);
            }
            left -= count;
            floor = *top;
        }
        // Above the last bound.
        (all > 0).then_some(floor)
    }
}

/// Rounds milliseconds; the buckets are no more precise than half a millisecond.
pub fn format_ms(ms: f64) -> String {
    match ms {
        ms if ms < 0.5 => "< 0.5 ms".to_owned(),
        ms if ms < 9.95 => format!("{ms:.1} ms"),
        ms if ms < 999.5 => format!("{ms:.0} ms"),
        ms => format!("{:.1} s", ms / 1000.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waits(counts: &[u64]) -> Waits {
        Waits { below_ms: vec![0.5, 1.0, 10.0], counts: counts.to_vec() }
    }

    #[test]
    fn cumulative_histogram_becomes_counts_per_bucket() {
        let options = prometheus::HistogramOpts::new("a", "b").buckets(vec![0.0005, 0.001, 0.01]);
        let histogram = prometheus::Histogram::with_opts(options).unwrap();
        for seconds in [0.0001, 0.0002, 0.002, 7.0] {
            histogram.observe(seconds);
        }
        assert_eq!(Waits::from_histogram(&histogram), waits(&[2, 0, 1, 1]));
    }

    #[test]
    fn percentiles_lie_within_their_buckets() {
        assert_eq!(waits(&[0, 0, 0, 0]).percentiles(), None);
        assert_eq!(Waits::default().percentiles(), None);
        let percentiles = waits(&[50, 49, 1, 0]).percentiles().unwrap();
        assert_eq!((percentiles.p50, percentiles.p99), (0.5, 1.0));
        let slow = waits(&[0, 0, 10, 90]).percentiles().unwrap();
        assert_eq!((slow.p50, slow.p99), (10.0, 10.0), "capped at the last bucket bound");
    }

    #[test]
    fn histograms_are_added_and_subtracted() {
        let then = waits(&[1, 2, 3, 4]);
        let now = waits(&[5, 5, 5, 5]);
        assert_eq!(now.since(&then), Some(waits(&[4, 3, 2, 1])));
        assert_eq!(then.since(&now), None, "the counters were reset");
        assert_eq!(now.since(&Waits::default()), None);
        assert_eq!(then.clone().plus(&now), waits(&[6, 7, 8, 9]));
        assert_eq!(Waits::default().plus(&now), now);
        assert_eq!(now.clone().plus(&Waits::default()), now);
    }

    #[test]
    fn durations_are_rounded_for_display() {
        let formatted = [0.1, 0.5, 9.94, 10.0, 999.0, 1500.0].map(format_ms);
        assert_eq!(formatted, ["< 0.5 ms", "0.5 ms", "9.9 ms", "10 ms", "999 ms", "1.5 s"]);
    }
}

//! Histograms of times (PURE): three significant digits from a microsecond to an hour.

use std::{fmt, time::Duration};

use hdrhistogram::Histogram;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

/// The largest recordable time; longer times are clamped to it.
pub(super) const LATENCY_MAX_US: u64 = 3_600_000_000;

const SIGNIFICANT_DIGITS: u8 = 3;

/// A histogram of request times, in constant memory.
#[derive(Clone)]
pub struct LatencyHistogram {
    histogram: Histogram<u64>,
}

impl Default for LatencyHistogram {
    #[expect(clippy::expect_used, reason = "the bounds are constants; every test makes one")]
    fn default() -> Self {
        let histogram = Histogram::new_with_bounds(1, LATENCY_MAX_US, SIGNIFICANT_DIGITS);
        Self { histogram: histogram.expect("constant bounds are valid") }
    }
}

impl fmt::Debug for LatencyHistogram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Latency({} times, median {} us)", self.count(), self.quantile_us(0.5))
    }
}

/// Serializes as a list of `(time, count)` pairs, one per non-empty bucket.
impl Serialize for LatencyHistogram {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let steps = self.histogram.iter_recorded();
        serializer.collect_seq(steps.map(|step| (step.value_iterated_to(), step.count_at_value())))
    }
}

impl<'de> Deserialize<'de> for LatencyHistogram {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut latency = Self::default();
        for (us, count) in Vec::<(u64, u64)>::deserialize(deserializer)? {
            // The upper bound of the last bucket can exceed the limit.
            let us = us.min(LATENCY_MAX_US);
            latency.histogram.record_n(us, count).map_err(Error::custom)?;
        }
        Ok(latency)
    }
}

impl LatencyHistogram {
    /// Adds one time.
    pub fn record(&mut self, time: Duration) {
        let us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.histogram.saturating_record(us);
    }

    /// Adds all times of `other`.
    pub fn absorb(&mut self, other: &Self) {
        // Both histograms have the same bounds, so this cannot fail.
        let _ = self.histogram.add(&other.histogram);
    }

    /// How many times were added.
    pub fn count(&self) -> u64 {
        self.histogram.len()
    }

    /// How many times exceed `limit`.
    pub fn count_above(&self, limit: Duration) -> u64 {
        let limit_us = u64::try_from(limit.as_micros()).unwrap_or(u64::MAX);
        self.count() - self.histogram.count_between(0, limit_us.min(LATENCY_MAX_US))
    }

    /// The time at `quantile` (0 to 1); 0 if empty.
    pub fn quantile_us(&self, quantile: f64) -> u64 {
        self.histogram.value_at_quantile(quantile).min(self.max_us())
    }

    /// The shortest time; 0 if empty.
    pub fn min_us(&self) -> u64 {
        if self.histogram.is_empty() { 0 } else { self.histogram.min() }
    }

    /// The longest time; 0 if empty.
    pub fn max_us(&self) -> u64 {
        self.histogram.max()
    }

    /// The mean; 0 if empty.
    pub fn mean_us(&self) -> f64 {
        if self.histogram.is_empty() { 0.0 } else { self.histogram.mean() }
    }
}

/// A distribution of times; all zero when nothing was counted.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub struct Times {
    /// Number of samples.
    pub count: u64,
    /// Shortest.
    pub min_us: u64,
    /// Mean.
    pub mean_us: f64,
    /// Median.
    pub p50_us: u64,
    /// 90th percentile.
    pub p90_us: u64,
    /// 99th percentile.
    pub p99_us: u64,
    /// 99.9th percentile.
    pub p99_9_us: u64,
    /// Longest.
    pub max_us: u64,
}

impl From<&LatencyHistogram> for Times {
    fn from(latency: &LatencyHistogram) -> Self {
        Self {
            count: latency.count(),
            min_us: latency.min_us(),
            mean_us: latency.mean_us(),
            p50_us: latency.quantile_us(0.5),
            p90_us: latency.quantile_us(0.9),
            p99_us: latency.quantile_us(0.99),
            p99_9_us: latency.quantile_us(0.999),
            max_us: latency.max_us(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_accurate_to_three_digits() {
        let mut latency = LatencyHistogram::default();
        (1..=1000).for_each(|ms| latency.record(Duration::from_millis(ms)));
        assert_eq!(latency.count(), 1000);
        let near = |quantile, want_us: u64| {
            let got = latency.quantile_us(quantile);
            assert!(got.abs_diff(want_us) <= want_us / 1000, "{quantile}: {got} for {want_us}");
        };
        near(0.5, 500_000);
        near(0.99, 990_000);
        near(1.0, 1_000_000);
        assert_eq!(latency.min_us() / 1000, 1);
    }

    #[test]
    fn absorb_merges_two_histograms() {
        let mut one = LatencyHistogram::default();
        let mut two = LatencyHistogram::default();
        one.record(Duration::from_millis(1));
        two.record(Duration::from_millis(9));
        one.absorb(&two);
        assert_eq!((one.count(), one.min_us() / 100, one.max_us() / 1000), (2, 10, 9));
    }

    #[test]
    fn histogram_round_trips_through_json() {
        let mut latency = LatencyHistogram::default();
        for us in [0, 1, 999, 1000, 1001, 123_456, 9_876_543_210] {
            latency.record(Duration::from_micros(us));
        }
        let text = serde_json::to_string(&latency).unwrap();
        let read: LatencyHistogram = serde_json::from_str(&text).unwrap();
        assert_eq!(read.histogram, latency.histogram);
        assert_eq!((read.min_us(), read.max_us()), (latency.min_us(), latency.max_us()));
        assert!(serde_json::from_str::<LatencyHistogram>("[[5]]").is_err());
    }

    #[test]
    fn empty_histogram_gives_zero_and_long_times_are_clamped() {
        let mut latency = LatencyHistogram::default();
        assert_eq!((latency.min_us(), latency.max_us(), latency.quantile_us(0.99)), (0, 0, 0));
        latency.record(Duration::from_secs(100_000));
        assert!(latency.max_us() >= LATENCY_MAX_US);
    }
}

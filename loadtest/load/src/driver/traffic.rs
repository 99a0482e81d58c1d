//! Cumulative origin traffic over a run (PURE), with one reading per second and one at its end.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The origin's totals at one point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficReading {
    /// Time since the start of the run.
    pub at: Duration,
    /// Requests so far.
    pub requests: u64,
    /// Body bytes so far.
    pub body_bytes: u64,
}

/// The request and byte totals at `at`, interpolated linearly between two readings (PURE). Returns
/// `None` before the first reading and after the last.
pub fn interpolate(readings: &[TrafficReading], at: Duration) -> Option<(f64, f64)> {
    let after = readings.partition_point(|reading| reading.at < at);
    let right = readings.get(after)?;
    let left = readings[after.saturating_sub(1)];
    let span = right.at.saturating_sub(left.at).as_secs_f64();
    let part = if span > 0.0 { at.saturating_sub(left.at).as_secs_f64() / span } else { 1.0 };
    if right.at > at && after == 0 {
        return None;
    }
    let between = |left: u64, right: u64| left as f64 + (right as f64 - left as f64) * part;
    Some((between(left.requests, right.requests), between(left.body_bytes, right.body_bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_interpolated_linearly_between_readings() {
        let reading = |second| {
            let at = Duration::from_secs(second);
            let requests = second * 10;
            TrafficReading { at, requests, body_bytes: requests * 100 }
        };
        let readings = [1, 2, 6].map(reading);
        let totals_at = |ms| interpolate(&readings, Duration::from_millis(ms));
        assert_eq!(totals_at(1_000), Some((10.0, 1_000.0)));
        assert_eq!(totals_at(1_500), Some((15.0, 1_500.0)));
        assert_eq!(totals_at(4_000), Some((40.0, 4_000.0)));
        assert_eq!((totals_at(500), totals_at(6_500)), (None, None));
    }
}

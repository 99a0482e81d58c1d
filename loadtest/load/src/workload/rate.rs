//! The request rate over a run, its integral, and the inverse of that integral (PURE).
//!
//! Every shape is piecewise linear, so both the number of requests up to a time and the time of the
//! n-th request have exact closed forms.

use std::time::Duration;

use crate::scenario::shape::Shape;

/// A part of a run in which the rate changes linearly.
#[derive(Clone, Copy, Debug)]
struct RateSegment {
    start_s: f64,
    end_s: f64,
    from: f64,
    to: f64,
    /// Requests before this segment.
    before: f64,
}

impl RateSegment {
    fn slope(&self) -> f64 {
        (self.to - self.from) / (self.end_s - self.start_s)
    }

    fn requests(&self) -> f64 {
        (self.from + self.to) / 2.0 * (self.end_s - self.start_s)
    }

    /// Seconds from the segment's start until `count` requests have arrived. Uses the form of the
    /// quadratic formula that does not divide by the slope, which is often zero.
    fn seconds_until(&self, count: f64) -> f64 {
        let root = (self.from * self.from + 2.0 * self.slope() * count).max(0.0).sqrt();
        let divisor = self.from + root;
        if divisor > 0.0 { 2.0 * count / divisor } else { 0.0 }
    }
}

/// Requests per second at each moment of a run.
#[derive(Clone, Debug)]
pub(super) struct RateCurve {
    pieces: Vec<RateSegment>,
}

impl RateCurve {
    /// The curve of `shape` with base rate `rate_per_s` over `duration`. A flash crowd is not
    /// included.
    pub(super) fn new(shape: &Shape, rate_per_s: f64, duration: Duration) -> Self {
        let end_s = duration.as_secs_f64();
        let mut curve = Self { pieces: Vec::new() };
        match shape {
            Shape::Constant | Shape::Flash { .. } => curve.push_constant(end_s, rate_per_s),
            Shape::Ramp { from, to } => curve.push(end_s, *from, *to),
            Shape::Steps(rates) => {
                let each_s = end_s / rates.len().max(1) as f64;
                for (rate, number) in rates.iter().zip(1..) {
                    curve.push_constant(each_s * f64::from(number), *rate);
                }
            }
            Shape::Burst { every, length, times } => {
                let every_s = every.as_secs_f64();
                let length_s = length.as_secs_f64();
                let mut start_s = every_s;
                while start_s < end_s {
                    curve.push_constant(start_s, rate_per_s);
                    curve.push_constant((start_s + length_s).min(end_s), rate_per_s * times);
                    start_s += every_s;
                }
                curve.push_constant(end_s, rate_per_s);
            }
        }
        curve
    }

    fn push_constant(&mut self, end_s: f64, rate: f64) {
        self.push(end_s, rate, rate);
    }

    fn push(&mut self, end_s: f64, from: f64, to: f64) {
        let last = self.pieces.last();
        let start_s = last.map_or(0.0, |piece| piece.end_s);
        let before = last.map_or(0.0, |piece| piece.before + piece.requests());
        if end_s > start_s {
            self.pieces.push(RateSegment { start_s, end_s, from, to, before });
        }
    }

    /// The time at which `count` requests have arrived; `None` if the run has fewer.
    pub(super) fn time_for_count(&self, count: f64) -> Option<Duration> {
        let number = self.pieces.partition_point(|piece| piece.before + piece.requests() <= count);
        let piece = self.pieces.get(number)?;
        let into_s = piece.seconds_until(count - piece.before);
        Some(Duration::from_secs_f64((piece.start_s + into_s).min(piece.end_s)))
    }
}

/// The integral, used to check [`RateCurve::time_for_count`].
#[cfg(test)]
impl RateCurve {
    /// Requests of the whole run, on average.
    pub(super) fn total(&self) -> f64 {
        self.pieces.last().map_or(0.0, |piece| piece.before + piece.requests())
    }

    /// Requests until `at`, on average.
    fn until(&self, at: Duration) -> f64 {
        let at_s = at.as_secs_f64();
        let number = self.pieces.partition_point(|piece| piece.end_s <= at_s);
        let Some(piece) = self.pieces.get(number) else { return self.total() };
        let into_s = at_s - piece.start_s;
        piece.before + piece.from * into_s + piece.slope() * into_s * into_s / 2.0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const S: fn(u64) -> Duration = Duration::from_secs;

    fn curve(shape: &str, rate: f64, seconds: u64) -> RateCurve {
        RateCurve::new(&shape.parse().unwrap(), rate, S(seconds))
    }

    #[test]
    fn each_shape_has_the_expected_request_total() {
        for (shape, total) in [
            ("constant", 100.0),
            ("ramp:0..30", 150.0),
            ("ramp:30..10", 200.0),
            ("steps:10,0,50,20", 200.0),
            ("burst:every=3s,for=1s,times=5", 100.0 + 3.0 * 40.0),
            ("burst:every=9s,for=2s,times=0", 90.0),
            ("flash:at=1s,requests=50", 100.0),
        ] {
            let curve = curve(shape, 10.0, 10);
            assert!((curve.total() - total).abs() < 1e-9, "{shape}: {}", curve.total());
        }
    }

    #[test]
    fn segment_with_zero_rate_is_skipped() {
        let curve = curve("steps:10,0,10", 1.0, 3);
        assert_eq!(curve.time_for_count(9.5), Some(Duration::from_millis(950)));
        assert_eq!(curve.time_for_count(10.0), Some(S(2)));
        assert_eq!(
            (curve.until(Duration::from_millis(1700)), curve.time_for_count(20.0)),
            (10.0, None)
        );
    }

    fn shapes() -> impl Strategy<Value = Shape> {
        let rate = || prop_oneof![Just(0.0), 0.1..500.0];
        prop_oneof![
            Just(Shape::Constant),
            (rate(), 0.1..500.0).prop_map(|(from, to)| Shape::Ramp { from, to }),
            (0.1..500.0, rate()).prop_map(|(from, to)| Shape::Ramp { from, to }),
            (proptest::collection::vec(rate(), 0..20), 0.1..500.0)
                .prop_map(|(rates, last)| Shape::Steps([rates, vec![last]].concat())),
            (1_000_u64..9_000, 0.01..0.99, rate()).prop_map(|(every, part, times)| {
                let length = Duration::from_millis((every as f64 * part) as u64);
                Shape::Burst { every: Duration::from_millis(every), length, times }
            }),
        ]
    }

    proptest! {
        #[test]
        fn time_for_count_is_the_inverse_of_the_integral(
            shape in shapes(), rate in 0.1..500.0, part in 0.0..1.0,
        ) {
            let curve = RateCurve::new(&shape, rate, S(20));
            let count = part * curve.total();
            let moment = curve.time_for_count(count).unwrap();
            prop_assert!(moment <= S(20));
            let back = curve.until(moment);
            // Times have nanosecond resolution; at the fastest rate here that is 5e-4 of a request.
            prop_assert!((back - count).abs() < 1e-3 + count * 1e-9, "{count} became {back}");
        }

        #[test]
        fn time_for_count_is_monotonic(shape in shapes(), rate in 0.1..500.0) {
            let curve = RateCurve::new(&shape, rate, S(20));
            let moments: Vec<_> = (0..1_000)
                .map_while(|k| curve.time_for_count(f64::from(k) * curve.total() / 1_000.0))
                .collect();
            prop_assert_eq!(moments.len(), 1_000);
            prop_assert!(moments.windows(2).all(|pair| pair[0] <= pair[1]));
            prop_assert_eq!(curve.time_for_count(curve.total() + 1.0), None);
        }
    }
}

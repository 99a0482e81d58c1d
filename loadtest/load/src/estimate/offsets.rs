//! How far guessed offsets of ranges may shift the offload of bytes (PURE).
//!
//! At worst, the origin sends every such range. At best, all lie within the object's longest response.

use super::key_sample::{KeySample, RequestRun};
use super::volume::TrafficVolume;

/// The traffic of an object that has ranges without offsets.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GuessedObject {
    number: usize,
    guessed_bytes: f64,
    sent_bytes: f64,
    longest_bytes: f64,
}

impl GuessedObject {
    /// Sums an object's runs before they get offsets; `None` if nothing needs a guess.
    pub(super) fn measure(number: usize, runs: &[RequestRun]) -> Option<Self> {
        let mut object = Self { number, ..Self::default() };
        for run in runs {
            let bytes = run.response.bytes as f64;
            object.longest_bytes = object.longest_bytes.max(bytes);
            object.sent_bytes += bytes * f64::from(run.count);
            if run.response.lacks_offset() {
                object.guessed_bytes += bytes * f64::from(run.count);
            }
        }
        (object.guessed_bytes > 0.0).then_some(object)
    }
}

/// By how many percentage points the real offload of bytes may differ from the estimate.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OffsetMargin {
    pub(super) lower_points: f64,
    pub(super) higher_points: f64,
}

impl OffsetMargin {
    /// `by_object` is the origin's estimated traffic, scaled to all keys. `total` is the log's.
    pub(super) fn compute(
        sample: &KeySample,
        by_object: &[TrafficVolume],
        total: TrafficVolume,
    ) -> Self {
        let mut margin = Self::default();
        for object in &sample.guessed {
            let origin_bytes = by_object[object.number].bytes * sample.share();
            let to_points = |bytes: f64| {
                100.0 * bytes.clamp(0.0, object.guessed_bytes) / sample.share() / total.bytes
            };
            margin.lower_points += to_points(object.sent_bytes - origin_bytes);
            margin.higher_points += to_points(origin_bytes - object.longest_bytes);
        }
        margin
    }
}

//! The miss curve, which nodes export and the operator reads.

use prometheus::IntCounterVec;

use super::Metrics;

/// The sizes at which a node estimates its misses, in percent of its store.
pub const CURVE_PERCENTS: [u32; 11] = [10, 25, 35, 50, 66, 80, 100, 125, 150, 200, 300];

metrics! {
    /// Metrics of the miss curve.
    pub struct MissCurveMetrics {
        /// Bytes of the objects that this node owns and that would have been misses with
        /// `size_percent` of its store, from 10 to 300. Estimated from a sample of keys.
        miss_bytes: IntCounterVec = counters("shoal_store_estimated_miss_bytes_total", "size_percent");
    }
}

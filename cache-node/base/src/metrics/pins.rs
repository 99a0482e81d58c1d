//! Metrics of pins.

use prometheus::IntGauge;

use super::Metrics;

metrics! {
    /// Metrics of pins. Every node reports the same counts of the cluster's pins.
    pub struct PinMetrics {
        /// The cluster's pins, by state (building, ready, degraded, lost, purged, failed).
        building = "building", ready = "ready", degraded = "degraded", lost = "lost",
        purged = "purged", failed = "failed": IntGauge = gauges("shoal_pins", "state");
        /// Bytes of this node's store that pinned objects take.
        bytes: IntGauge = gauge("shoal_pinned_bytes");
        /// Bytes of this node's store that pinned objects may take.
        quota_bytes: IntGauge = gauge("shoal_pin_quota_bytes");
    }
}

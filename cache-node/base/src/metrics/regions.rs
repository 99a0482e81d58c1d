//! Metrics of the purges that travel between clusters, and of webhooks.

use prometheus::{IntCounter, IntGaugeVec};

use super::Metrics;

metrics! {
    /// Metrics of regions. One node of a cluster exports the gauges of a site.
    pub struct RegionMetrics {
        /// Time since a region last had all purges of a site; 0 while it follows them.
        behind: IntGaugeVec = gauges("shoal_region_behind_seconds", "site region");
        /// Purges and writes of a site that a region has not confirmed. A prefix counts up to four times.
        pending: IntGaugeVec = gauges("shoal_region_pending_purges", "site region");
        /// Time since a site last applied its parent's purges; 0 while it follows them.
        parent_behind: IntGaugeVec = gauges("shoal_parent_behind_seconds", "site");
        /// Purges of a whole site because it began to follow its parent, or had missed purges.
        gaps: IntCounter = counter("shoal_parent_gaps_total");
        /// Purges whose webhook failed in every attempt.
        webhook_failures: IntCounter = counter("shoal_purge_webhook_failures_total");
    }
}

//! Metrics of the budget for the memory of transfers.

use prometheus::{IntGauge, IntGaugeVec};

use super::Metrics;

metrics! {
    /// Metrics of the budget for memory.
    pub struct MemoryMetrics {
        /// The memory that transfers and their sockets may hold.
        budget_bytes: IntGauge = gauge("shoal_memory_budget_bytes");
        /// The part of shoal_memory_budget_bytes that is held, by use.
        held_bytes: IntGaugeVec = gauges("shoal_memory_held_bytes", "use");
    }
}

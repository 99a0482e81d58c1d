//! Metrics of the store.

use prometheus::{IntCounter, IntGauge};

use super::Metrics;

metrics! {
    /// Metrics of the store.
    pub struct StoreMetrics {
        /// Used bytes of the budget, for bodies and their metadata.
        bytes: IntGauge = gauge("shoal_store_bytes");
        /// The store's byte budget.
        budget_bytes: IntGauge = gauge("shoal_store_budget_bytes");
        /// Objects stored.
        objects: IntGauge = gauge("shoal_store_objects");
        /// Most objects that the store holds.
        objects_max: IntGauge = gauge("shoal_store_objects_max");
        /// Body bytes cached in memory.
        memory_bytes: IntGauge = gauge("shoal_store_memory_bytes");
        /// Objects added to the store.
        stored: IntCounter = counter("shoal_store_objects_stored_total");
        /// New objects that were requested again before their eviction.
        admitted: IntCounter = counter("shoal_store_admitted_total");
        /// Objects evicted.
        evictions: IntCounter = counter("shoal_store_evictions_total");
        /// Parts evicted from large objects whose other parts stayed.
        parts_evicted: IntCounter = counter("shoal_store_parts_evicted_total");
        /// Bytes of the budget freed by evictions.
        evicted_bytes: IntCounter = counter("shoal_store_evicted_bytes_total");
        /// Evictions that removed a duplicate instead of what may be the cluster's last copy.
        last_copies_spared: IntCounter = counter("shoal_store_last_copies_spared_total");
        /// Misses that would have been hits with 50 percent more budget.
        ghost_hits: IntCounter = counter("shoal_store_ghost_hits_total");
        /// Bytes of the objects in shoal_store_ghost_hits_total.
        ghost_hit_bytes: IntCounter = counter("shoal_store_ghost_hit_bytes_total");
        /// Stored chunks that did not match their hash when read.
        corrupt_chunks: IntCounter = counter("shoal_store_corrupt_chunks_total");
        /// 1 while the disk accepts writes; 0 while responses pass through without being stored.
        writable: IntGauge = gauge("shoal_store_writable");
        /// Recoveries of the store after the disk had refused writes.
        recoveries: IntCounter = counter("shoal_store_mended_total");
    }
}

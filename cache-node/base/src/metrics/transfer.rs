//! Metrics of the traffic between peers.

use prometheus::{IntCounter, IntGauge};

use super::Metrics;

metrics! {
    /// Metrics of the traffic between peers.
    pub struct TransferMetrics {
        /// Chunk bytes exchanged with peers, by direction (in: received and verified).
        bytes_in = "in", bytes_out = "out": IntCounter =
            counters("shoal_peer_bytes_total", "direction");
        /// Chunks received from peers on individual request, before verification, by transport
        /// (lane, grpc).
        chunks_by_lane = "lane", chunks_by_grpc = "grpc": IntCounter =
            counters("shoal_peer_chunks_total", "way");
        /// Verified chunk bytes received from peers, by zone (same: this node's, other).
        bytes_same_zone = "same", bytes_other_zone = "other": IntCounter =
            counters("shoal_peer_zone_bytes_total", "zone");
        /// Chunks from peers that did not match their hash.
        bad_chunks: IntCounter = counter("shoal_peer_bad_chunks_total");
        /// Requests to peers that failed and were repeated elsewhere.
        failures: IntCounter = counter("shoal_peer_failures_total");
        /// Chunks requested from a second peer because the first was slow.
        hedges: IntCounter = counter("shoal_peer_hedges_total");
        /// Copies of objects made at another node's request.
        copies_taken: IntCounter = counter("shoal_peer_copies_taken_total");
        /// Open streams to peers.
        uploads: IntGauge = gauge("shoal_peer_uploads");
        /// Chunks for peers that are waiting for an upload slot.
        waiting: IntGauge = gauge("shoal_peer_waiting_chunks");
    }
}

impl TransferMetrics {
    /// Counts verified bytes from a peer in this node's zone or in another one.
    pub fn count_received_bytes(&self, bytes: u64, same_zone: bool) {
        self.bytes_in.inc_by(bytes);
        let zone_bytes = if same_zone { &self.bytes_same_zone } else { &self.bytes_other_zone };
        zone_bytes.inc_by(bytes);
    }
}

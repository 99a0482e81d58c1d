//! The results of the swarm benchmark. Field names include their unit, and the report uses them
//! unchanged.

use schemars::JsonSchema;
use serde::Serialize;

/// One node's client in one round.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[schemars(rename = "SwarmGet")]
pub struct SwarmDownload {
    /// Which round, from 0.
    pub round: u16,
    /// The node.
    pub node: String,
    /// Its zone.
    pub zone: u16,
    /// From the barrier to the last byte, in milliseconds.
    pub elapsed_ms: u64,
    /// The elapsed time relative to the ideal time.
    pub times_ideal: f64,
    /// From the barrier to the first byte of the body, in milliseconds; null without one.
    pub first_byte_ms: Option<u64>,
    /// Verified bytes received.
    pub received_bytes: u64,
    /// True if the client's node was killed; the client then does not count.
    pub killed: bool,
    /// Why the download failed; null when every byte was received and verified.
    pub failure: Option<String>,
}

/// Download times of clients on surviving nodes, relative to the ideal time. Percentiles are by
/// nearest rank.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, JsonSchema)]
pub struct SwarmTimes {
    /// Number of clients.
    pub count: usize,
    /// Median.
    pub p50: f64,
    /// 99th percentile.
    pub p99: f64,
    /// 99.9th percentile.
    pub p99_9: f64,
    /// The longest.
    pub max: f64,
}

impl SwarmTimes {
    /// Computes the percentiles of `all`.
    pub fn from_times(mut all: Vec<f64>) -> Self {
        all.sort_unstable_by(f64::total_cmp);
        let at = |share: f64| {
            let rank = (share * all.len() as f64).ceil() as usize;
            all.get(rank.saturating_sub(1)).copied().unwrap_or_default()
        };
        Self { count: all.len(), p50: at(0.5), p99: at(0.99), p99_9: at(0.999), max: at(1.0) }
    }
}

/// Traffic into one zone.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[schemars(rename = "ZoneEntry")]
pub struct ZoneIngress {
    /// The zone.
    pub zone: u16,
    /// Bytes on the wire, including headers, index traffic and acknowledgements.
    pub wire_bytes: u64,
    /// `wire_bytes` divided by the total size of all objects.
    pub per_object: f64,
}

/// Mean utilization of the nodes' links during one sampling interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "LineUse")]
pub struct LinkUtilization {
    /// The interval's end, relative to the ideal time.
    pub until_times_ideal: f64,
    /// Bytes sent, including headers, as a fraction of the links' capacity.
    pub up: f64,
    /// Bytes received, including headers, as a fraction of the links' capacity.
    pub down: f64,
}

/// One node's totals over all rounds, or until it was killed.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[schemars(rename = "NodeUse")]
pub struct NodeTotals {
    /// The node.
    pub node: String,
    /// Fills started, including those taken over.
    pub fills: u64,
    /// Fills taken over.
    pub fills_resumed: u64,
    /// Bytes fetched from the origin.
    pub origin_bytes: u64,
    /// Chunk bytes from peers.
    pub peer_bytes_in: u64,
    /// Chunk bytes to peers.
    pub peer_bytes_out: u64,
    /// Requests to peers that failed.
    pub peer_failures: u64,
    /// Chunks that did not match their hash.
    pub bad_chunks: u64,
    /// Chunks that came on lanes.
    pub lane_chunks: u64,
    /// Chunks that came by gRPC.
    pub grpc_chunks: u64,
    /// Processor time, in milliseconds.
    pub cpu_ms: u64,
    /// Peak resident memory.
    pub rss_peak_bytes: u64,
    /// Anonymous resident memory at the end.
    pub rss_anonymous_bytes: u64,
    /// File-backed resident memory at the end, which the kernel can reclaim.
    pub rss_file_bytes: u64,
}

/// The results of one competitor.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[schemars(rename = "Contest")]
pub struct CompetitorResults {
    /// The competitor's name.
    pub name: String,
    /// Times of its clients that got everything, relative to the ideal time.
    pub times: SwarmTimes,
    /// The clients that failed, and why.
    pub failures: Vec<String>,
    /// Bytes on the wire that left the origin's host, relative to the size.
    pub origin_wire_per_object: f64,
    /// Its p99 relative to Shoal's: above 1, Shoal is faster; null when either is missing.
    pub p99_by_shoal: Option<f64>,
    /// Processor time of all nodes for each 10^9 bytes that they received; null for `origin`, which
    /// runs no program on the nodes, and when a client failed.
    pub cpu_s_per_gb: Option<f64>,
    /// The largest resident memory of any node; null for `origin`.
    pub rss_peak_bytes: Option<u64>,
}

/// Results of the swarm benchmark.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct SwarmResults {
    /// The ideal time, in milliseconds.
    pub ideal_ms: u64,
    /// Times of clients that got everything, relative to the ideal time; percentiles by nearest
    /// rank.
    pub times: SwarmTimes,
    /// Clients on surviving nodes that did not receive every byte correctly.
    pub failed: usize,
    /// Body bytes that left the origin relative to the size, over all rounds.
    pub origin_bytes_per_object: f64,
    /// Bytes on the wire that left the origin's host relative to the size, over all rounds.
    pub origin_wire_per_object: f64,
    /// Requests that the origin saw.
    pub origin_requests: u64,
    /// The largest traffic into any zone, relative to the size; null with one zone.
    pub zone_bytes_per_object: Option<f64>,
    /// Traffic into each zone; empty with one zone.
    pub zones: Vec<ZoneIngress>,
    /// Mean utilization of the nodes' links over the first round.
    pub line_use: Vec<LinkUtilization>,
    /// The busiest node's chunk bytes to peers relative to the mean.
    pub busiest_upload: f64,
    /// Processor time of all nodes for each 10^9 bytes that clients received.
    pub cpu_s_per_gb: f64,
    /// The largest resident memory of any node.
    pub rss_peak_bytes: u64,
    /// Processor time of super-nodes and origin together, in milliseconds.
    pub other_cpu_ms: u64,
    /// Processor time of the clients, in milliseconds.
    pub client_cpu_ms: u64,
    /// Average number of busy processors while the clients waited. If this reaches the machine's
    /// processors, CPU is the bottleneck, not the links.
    pub busy_cores: f64,
    /// Nodes that were killed, in order.
    pub killed: Vec<String>,
    /// The competitors' results, in the order of `--against`.
    pub against: Vec<CompetitorResults>,
    /// Every client.
    pub gets: Vec<SwarmDownload>,
    /// Every node's totals, up to its kill if it was killed.
    pub nodes: Vec<NodeTotals>,
    /// True when a signal ended it early.
    pub interrupted: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_use_the_nearest_rank() {
        let all: Vec<f64> = (1..=16).rev().map(f64::from).collect();
        let found = SwarmTimes::from_times(all);
        assert_eq!((found.count, found.p50, found.p99, found.max), (16, 8.0, 16.0, 16.0));
        assert_eq!(SwarmTimes::from_times(Vec::new()), SwarmTimes::default());
    }
}

//! The results of the transfer benchmark (PURE). Field names include their unit, and the report
//! uses them unchanged.

use schemars::JsonSchema;
use serde::Serialize;

use super::ChunkTransport;
use crate::runner::median;

/// One transfer.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct TransferRun {
    /// Which round, from 0.
    pub round: u16,
    /// How the chunks were sent.
    pub way: ChunkTransport,
    /// Bytes of verified chunks.
    pub bytes: u64,
    /// From the first request to the last chunk, in milliseconds.
    pub elapsed_ms: u64,
    /// 10^9 bytes per second.
    pub gb_per_s: f64,
    /// The uploader's processor time per 10^9 bytes.
    pub up_cpu_s_per_gb: f64,
    /// The downloader's processor time per 10^9 bytes.
    pub down_cpu_s_per_gb: f64,
    /// Peak resident memory of the uploader, including the object.
    pub up_rss_peak_bytes: u64,
    /// Peak resident memory of the downloader.
    pub down_rss_peak_bytes: u64,
}

/// All transfers over one transport: medians, and peak memory.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
pub struct TransferSummary {
    /// How the chunks were sent.
    pub way: ChunkTransport,
    /// 10^9 bytes per second.
    pub gb_per_s: f64,
    /// The uploader's processor time per 10^9 bytes.
    pub up_cpu_s_per_gb: f64,
    /// The downloader's processor time per 10^9 bytes, including verification.
    pub down_cpu_s_per_gb: f64,
    /// The processor time of both ends per 10^9 bytes.
    pub cpu_s_per_gb: f64,
    /// Peak resident memory of any uploader, including the object.
    pub up_rss_peak_bytes: u64,
    /// Peak resident memory of any downloader.
    pub down_rss_peak_bytes: u64,
}

/// Results of the transfer benchmark.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct TransferResults {
    /// Medians and peak memory for each transport.
    pub ways: Vec<TransferSummary>,
    /// Processor time of the first transport divided by that of the last; null with one transport.
    pub cpu_ratio: Option<f64>,
    /// Every transfer, in order.
    pub runs: Vec<TransferRun>,
    /// True when a signal ended it early.
    pub interrupted: bool,
}

impl TransferResults {
    /// Computes the summaries and the CPU ratio from the runs.
    pub fn summarize(&mut self, ways: &[ChunkTransport]) {
        self.ways = ways.iter().map(|way| self.summary(*way)).collect();
        self.cpu_ratio = match self.ways.as_slice() {
            [first, .., last] if last.cpu_s_per_gb > 0.0 => {
                Some(first.cpu_s_per_gb / last.cpu_s_per_gb)
            }
            _ => None,
        };
    }

    fn summary(&self, way: ChunkTransport) -> TransferSummary {
        let runs: Vec<&TransferRun> = self.runs.iter().filter(|run| run.way == way).collect();
        let median_of =
            |figure: fn(&TransferRun) -> f64| median(runs.iter().map(|run| figure(run)).collect());
        let most = |figure: fn(&TransferRun) -> u64| runs.iter().map(|run| figure(run)).max();
        TransferSummary {
            way,
            gb_per_s: median_of(|run| run.gb_per_s),
            up_cpu_s_per_gb: median_of(|run| run.up_cpu_s_per_gb),
            down_cpu_s_per_gb: median_of(|run| run.down_cpu_s_per_gb),
            cpu_s_per_gb: median_of(|run| run.up_cpu_s_per_gb + run.down_cpu_s_per_gb),
            up_rss_peak_bytes: most(|run| run.up_rss_peak_bytes).unwrap_or_default(),
            down_rss_peak_bytes: most(|run| run.down_rss_peak_bytes).unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(way: ChunkTransport, cpu: f64, rss: u64) -> TransferRun {
        TransferRun {
            round: 0,
            way,
            bytes: 1,
            elapsed_ms: 1,
            gb_per_s: 1.0,
            up_cpu_s_per_gb: cpu,
            down_cpu_s_per_gb: cpu,
            up_rss_peak_bytes: rss,
            down_rss_peak_bytes: rss,
        }
    }

    #[test]
    fn summary_has_median_cpu_and_peak_memory() {
        let grpc = [4.0, 9.0, 3.0].map(|cpu| run(ChunkTransport::Grpc, cpu, cpu as u64));
        let lane = [2.0, 1.0, 8.0].map(|cpu| run(ChunkTransport::Lane, cpu, cpu as u64));
        let mut results =
            TransferResults { runs: [grpc, lane].concat(), ..TransferResults::default() };
        results.summarize(&[ChunkTransport::Grpc, ChunkTransport::Lane]);
        assert_eq!(results.ways[0].cpu_s_per_gb, 8.0);
        assert_eq!(results.ways[0].up_rss_peak_bytes, 9);
        assert_eq!(results.cpu_ratio, Some(2.0));
        results.summarize(&[ChunkTransport::Lane]);
        assert_eq!(results.cpu_ratio, None);
    }
}

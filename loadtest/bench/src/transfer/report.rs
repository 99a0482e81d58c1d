//! The flags and the human-readable report of `transfer`.

use clap::{Args, ValueEnum};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use shoal_load::report::charts::Bar;
use shoal_load::report::sheet::{ReportSection, Sheet};
use shoal_load::scenario::UsageError;
use shoal_load::scenario::values::{size, whole};
use shoal_load::units::show_bytes;
use shoal_proto::{limits::CHUNKS_MAX, manifest::chunk_size_for};
use strum::Display;
use tokio_util::sync::CancellationToken;

use super::results::{TransferResults, TransferSummary};
use crate::runner::{BenchOutcome, BenchReport, Benchmark, Results, bar, to_json_rows};

/// The largest object, in bytes.
const SIZE_MAX_BYTES: u64 = (CHUNKS_MAX as u64) << 20;

/// The transport that carries chunks from one member to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Display, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
#[schemars(rename = "Way")]
pub enum ChunkTransport {
    /// gRPC calls to the peer service.
    Grpc,
    /// Shoal's own frames on a separate connection.
    Lane,
}

/// Flags of `transfer`.
#[derive(Clone, Debug, Args, Serialize, JsonSchema)]
#[command(after_help = "\
An uploader and a downloader run the nodes' own code, as separate processes on loopback, with mutual TLS;
every chunk is verified. The uploader holds an object of --hot bytes in memory, the downloader fetches its
chunks repeatedly. The transports (--ways) alternate. Build with --release for meaningful figures.")]
pub struct TransferScenario {
    /// Bytes of one transfer.
    #[arg(long = "size", value_name = "BYTES", default_value = "10GiB")]
    #[arg(value_parser = size(1..=SIZE_MAX_BYTES))]
    pub size_bytes: u64,
    /// Bytes that the uploader holds in memory; at most the size.
    #[arg(long = "hot", value_name = "BYTES", default_value = "64MiB", value_parser = size(1..=4 << 30))]
    pub hot_bytes: u64,
    /// The chunk size that an object of `size_bytes` would have.
    #[arg(skip)]
    pub chunk_bytes: u32,
    /// Transports to measure, in the order in which they take turns.
    #[arg(long, value_name = "WAY", value_delimiter = ',', default_value = "grpc,lane")]
    pub ways: Vec<ChunkTransport>,
    /// Transfers per transport.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = whole(1..=100_u16))]
    pub rounds: u16,
    /// Chunks that are requested and not received yet.
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = whole(1..=64_u16))]
    pub in_flight: u16,
}

impl Benchmark for TransferScenario {
    type Measurements = Results<TransferResults>;

    const COLUMNS: &'static str = "round,way,bytes,elapsed_ms,gb_per_s,up_cpu_s_per_gb,down_cpu_s_per_gb,\
         up_rss_peak_bytes,down_rss_peak_bytes";

    fn check(&mut self) -> Result<(), UsageError> {
        self.hot_bytes = self.hot_bytes.min(self.size_bytes);
        self.chunk_bytes = chunk_size_for(Some(self.size_bytes));
        Ok(())
    }

    async fn measure(
        &self,
        stop: &CancellationToken,
    ) -> anyhow::Result<BenchOutcome<Self::Measurements>> {
        let results = super::bench(self, stop).await?;
        let interrupted = results.interrupted;
        let results = Results { results };
        Ok(BenchOutcome { results, targets: Vec::new(), interrupted, failed: false })
    }

    fn sheet(report: &BenchReport<Self, Self::Measurements>) -> Sheet<'_> {
        let scenario = &report.scenario;
        let results = &report.found.results;
        let setting = format!(
            "{} from one member to another, {} rounds, chunks of {}, {} in flight, mutual TLS; {} cores",
            show_bytes(scenario.size_bytes),
            scenario.rounds,
            show_bytes(scenario.chunk_bytes.into()),
            scenario.in_flight,
            report.cores,
        );
        let mut sheet = report.base_sheet("Chunks from one member to another", setting);
        let ends = results.ways.first().zip(results.ways.last()).zip(results.cpu_ratio);
        sheet.findings.extend(ends.map(|((first, last), ratio)| {
            format!("{} takes {ratio:.2} times the processor time of {}.", first.way, last.way)
        }));
        let bars = results.ways.iter().flat_map(bars).collect();
        sheet.sections.push(ReportSection::bars("Processor seconds per GB; less is better", bars));
        let columns = "way | GB/s: gb_per_s | up, CPU s/GB: up_cpu_s_per_gb | \
             down, CPU s/GB: down_cpu_s_per_gb | both: cpu_s_per_gb | \
             up, memory: up_rss_peak_bytes | down, memory: down_rss_peak_bytes";
        sheet.sections.push(ReportSection::from_rows("Ways", columns, &results.ways));
        sheet
    }

    fn csv_rows(found: &Self::Measurements) -> Vec<Value> {
        to_json_rows(&found.results.runs)
    }
}

fn bars(way: &TransferSummary) -> [Bar; 2] {
    [("uploader", way.up_cpu_s_per_gb), ("downloader", way.down_cpu_s_per_gb)].map(|(end, cpu)| {
        bar("at each end", &format!("{}, {end}", way.way), true, cpu, format!("{cpu:.3} s"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runner::tests::{assert_rejected, parse_flags};

    #[test]
    fn chunk_size_follows_the_transfer_size() {
        let scenario = parse_flags::<TransferScenario>("").unwrap();
        assert_eq!((scenario.chunk_bytes, scenario.hot_bytes), (1 << 20, 64 << 20));
        assert_eq!(scenario.ways, [ChunkTransport::Grpc, ChunkTransport::Lane]);
        let small = parse_flags::<TransferScenario>("--size 1MiB --ways lane").unwrap();
        assert_eq!((small.chunk_bytes, small.hot_bytes), (256 << 10, 1 << 20));
    }

    #[test]
    fn invalid_values_are_rejected_with_their_flag() {
        assert_rejected::<TransferScenario>(&[
            ("--rounds 0", "--rounds"),
            ("--in-flight 65", "--in-flight"),
            ("--hot 5GiB", "--hot"),
            ("--size 0", "--size"),
            ("--ways pigeon", "--ways"),
        ]);
    }
}

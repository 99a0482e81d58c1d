//! Benchmarks chunk transfers between two members: the CPU time on each side, memory and throughput
//! of each transport. Uploader and downloader are separate processes that run the nodes' own code:
//! the peer service on a store, behind the cluster listener with mutual TLS, and the nodes' peer
//! client. Every chunk is verified.
//!
//! | file | purpose |
//! |---|---|
//! | `ends` | the two processes |
//! | `results` | the measured figures |

mod ends;
mod report;
pub mod results;

use std::{path::Path, time::Duration};

use anyhow::Result;
use shoal_load::process::{ManagedProcess, usage};
use tokio_util::sync::CancellationToken;

use ends::{DownloadSummary, DownloaderReady, UploaderReady};
pub use ends::{TransferEndArgs, run_end};
pub use report::{ChunkTransport, TransferScenario};
use results::{TransferResults, TransferRun};

/// How long either process may take to report that it is ready.
const READY_DEADLINE: Duration = Duration::from_secs(60);
/// Extra time for a transfer, on top of the time that it takes at [`BYTES_PER_S_MIN`].
const TIMEOUT_SLACK: Duration = Duration::from_secs(60);
const BYTES_PER_S_MIN: u64 = 5_000_000;

/// Runs every transport in turn, once per round. All child processes have exited when it returns.
///
/// # Errors
/// When a transfer cannot start or fails.
pub async fn bench(
    scenario: &TransferScenario,
    stop: &CancellationToken,
) -> Result<TransferResults> {
    let folder = tempfile::Builder::new().prefix("shoal-transfer-").tempdir()?;
    let mut results = TransferResults::default();
    for round in 0..scenario.rounds {
        for way in &scenario.ways {
            let run = tokio::select! {
                run = run_transfer(scenario, folder.path(), *way) => run?,
                () = stop.cancelled() => {
                    results.interrupted = true;
                    return Ok(results);
                }
            };
            results.runs.push(TransferRun { round, ..run });
        }
    }
    results.summarize(&scenario.ways);
    Ok(results)
}

async fn run_transfer(
    scenario: &TransferScenario,
    folder: &Path,
    way: ChunkTransport,
) -> Result<TransferRun> {
    let program = std::env::current_exe()?;
    let object = [
        "transfer-end".to_owned(),
        format!("--folder={}", folder.display()),
        format!("--hot={}", scenario.hot_bytes),
        format!("--chunk={}", scenario.chunk_bytes),
    ];
    let start = |name: &str, more: &[String]| {
        let log = folder.join(format!("{name}.log"));
        ManagedProcess::start(name, &program, &[&object, more].concat(), &log, true)
    };
    let mut uploader = start("uploader", &[])?;
    let uploader_ready: UploaderReady = uploader.read_json_line(READY_DEADLINE).await?;
    let downloader_args = [
        format!("--peer={}", uploader_ready.listen),
        format!("--object={}", uploader_ready.object_id),
        format!("--way={way}"),
        format!("--size={}", scenario.size_bytes),
        format!("--in-flight={}", scenario.in_flight),
    ];
    let mut downloader = start("downloader", &downloader_args)?;
    let DownloaderReady {} = downloader.read_json_line(READY_DEADLINE).await?;
    let before = usage::read_process(uploader.pid());
    let limit = Duration::from_secs(scenario.size_bytes / BYTES_PER_S_MIN) + TIMEOUT_SLACK;
    let summary: DownloadSummary = downloader.read_json_line(limit).await?;
    let up = usage::read_process(uploader.pid());
    let down = usage::read_process(downloader.pid());
    let gb = summary.bytes as f64 / 1e9;
    Ok(TransferRun {
        round: 0,
        way,
        bytes: summary.bytes,
        elapsed_ms: summary.elapsed_us / 1_000,
        gb_per_s: gb / (summary.elapsed_us as f64 / 1e6),
        up_cpu_s_per_gb: up.cpu.saturating_sub(before.cpu).as_secs_f64() / gb,
        down_cpu_s_per_gb: summary.cpu_ms as f64 / 1e3 / gb,
        up_rss_peak_bytes: up.rss_peak_bytes,
        down_rss_peak_bytes: down.rss_peak_bytes,
    })
}

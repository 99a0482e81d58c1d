//! Measures how fast one large file moves through two nodes, and through two chained nginx caches.
//!
//! Each round starts an empty pair of servers, and downloads the file three times: at the first
//! server from the origin, there again from its disk, and then at the second server. The origin is
//! nginx and the client is curl, so the load tester's own speed does not matter. The timed downloads
//! check status and length; the first round then also verifies the bytes at both servers.

mod pair;
pub mod results;

use std::fs;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use shoal_load::process::find_shoal;
use tokio::process::Command;
use tokio::time::sleep;

use super::offload::flags::OffloadSystem;
use super::results::Server;
use super::servers::{fetch, require_program};
use super::{HttpScenario, PIECE_BYTES, PROBE_PATH, SETTLE_TIME, configs, write_random_file};
use crate::connection::BenchConnection;
use crate::ports::free_address;
use crate::runner::log_progress;
use pair::{PairOptions, ServerPair, start_nginx};
use results::{FileDownload, FileSource};

/// The default of `--size`.
pub(super) const DEFAULT_FILE_BYTES: u64 = 1 << 30;
/// Most free memory that is used once before each download.
const WARMED_BYTES_MAX: u64 = 1_280 << 20;
const FILE_PATH: &str = "/large";
/// How long one download may take, in seconds.
const DOWNLOAD_DEADLINE_S: u64 = 3_600;

/// Measures all rounds, and adds them to `downloads`.
pub(super) async fn measure(
    scenario: &HttpScenario,
    folder: &Path,
    downloads: &mut Vec<FileDownload>,
) -> Result<()> {
    let shoal = find_shoal(scenario.shoal.as_deref())?;
    let file_bytes = scenario.file_bytes.unwrap_or(DEFAULT_FILE_BYTES);
    let origin_folder = folder.join("origin");
    let files = origin_folder.join("files");
    log_progress("writing the origin's file");
    fs::create_dir_all(&files)?;
    fs::write(files.join(&PROBE_PATH[1..]), "probe")?;
    let hash = write_random_file(&files.join(&FILE_PATH[1..]), file_bytes)?;
    flush_disk(folder).await?;
    let origin = free_address()?;
    let config = configs::origin(&origin_folder, origin);
    let _origin_process = start_nginx(&origin_folder, &config, origin).await?;
    for round in 1..=scenario.rounds {
        for system in &scenario.offload.systems {
            log_progress(&format!("round {round}: {system}"));
            let folder = tempfile::tempdir_in(folder)?;
            let options = PairOptions { folder: folder.path(), origin, file_bytes };
            let pair = match system {
                OffloadSystem::Shoal => ServerPair::start_shoal(&options, &shoal).await?,
                _ => ServerPair::start_chained_nginx(&options).await?,
            };
            for source in [FileSource::Origin, FileSource::Disk, FileSource::Peer] {
                let download = measure_download(&pair, folder.path(), source, file_bytes).await;
                downloads.push(download.with_context(|| format!("{system}, source {source}"))?);
            }
            if round == 1 {
                verify_bytes(&pair, hash).await?;
            }
        }
    }
    Ok(())
}

async fn measure_download(
    pair: &ServerPair,
    folder: &Path,
    source: FileSource,
    file_bytes: u64,
) -> Result<FileDownload> {
    let edge = pair.edges[usize::from(source == FileSource::Peer)];
    warm_free_memory(folder, file_bytes).context("cannot write a temporary file")?;
    let before = pair.read_usage();
    let (elapsed_s, head) = download_with_curl(edge, file_bytes).await?;
    let expected = match (pair.server, source) {
        (Server::Shoal, FileSource::Origin) => "detail=origin",
        (Server::Shoal, FileSource::Disk) => "; hit;",
        (Server::Shoal, FileSource::Peer) => "detail=peer",
        (_, FileSource::Origin) => "x-cache-0: MISS",
        (_, FileSource::Disk | FileSource::Peer) => "x-cache-0: HIT",
    };
    ensure!(head.contains(expected), "the response came from another source:\n{head}");
    flush_disk(folder).await?;
    sleep(SETTLE_TIME).await;
    let after = pair.read_usage();
    Ok(FileDownload {
        source,
        server: pair.server,
        object_bytes: file_bytes,
        mb_per_s: file_bytes as f64 / 1e6 / elapsed_s,
        cpu_s_per_gb: after.cpu.saturating_sub(before.cpu).as_secs_f64() * 1e9 / file_bytes as f64,
        rss_peak_bytes: after.rss_peak_bytes,
    })
}

/// Fills pages of the page cache, and frees them. A virtual machine may return idle memory to its host,
/// and its next use then costs more than the download. Without this step, only the server that starts
/// right after the last round's files were deleted would avoid that cost.
fn warm_free_memory(folder: &Path, file_bytes: u64) -> io::Result<()> {
    let piece = vec![1; PIECE_BYTES as usize];
    let mut file = tempfile::tempfile_in(folder)?;
    let pieces = (2 * file_bytes).min(WARMED_BYTES_MAX).div_ceil(PIECE_BYTES);
    (0..pieces).try_for_each(|_| file.write_all(&piece))
}

/// Both servers deliver faster than a slow disk writes. That backlog must not fall into the next download.
async fn flush_disk(folder: &Path) -> Result<()> {
    let status = Command::new("sync").arg("-f").arg(folder).status().await;
    ensure!(
        status.context("sync cannot be started")?.success(),
        "cannot sync {}",
        folder.display()
    );
    Ok(())
}

/// Returns the seconds that the download took, and the response's head.
async fn download_with_curl(edge: SocketAddr, file_bytes: u64) -> Result<(f64, String)> {
    let mut curl = Command::new(require_program("curl")?);
    curl.args(["--disable", "--silent", "--show-error", "--noproxy", "*"]);
    curl.args(["--header", "Host: localhost", "--output", "/dev/null", "--dump-header", "-"]);
    curl.args(["--write-out", "%{http_code} %{size_download} %{time_total}"]);
    curl.arg("--max-time").arg(DOWNLOAD_DEADLINE_S.to_string());
    curl.arg(format!("http://{edge}{FILE_PATH}"));
    curl.env("LC_ALL", "C").stdin(Stdio::null()).kill_on_drop(true).process_group(0);
    let output = curl.output().await.context("curl cannot be started")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    let (head, seconds) = text
        .rsplit_once(&format!("\n200 {file_bytes} "))
        .with_context(|| format!("the response is not a 200 with {file_bytes} bytes:\n{text}"))?;
    Ok((seconds.parse()?, head.to_owned()))
}

async fn verify_bytes(pair: &ServerPair, expected: blake3::Hash) -> Result<()> {
    for edge in &pair.edges {
        let mut connection = BenchConnection::open_with_host(*edge, "localhost").await?;
        let (_, hash) = fetch(&mut connection, FILE_PATH).await?;
        ensure!(hash == expected, "{} sends bytes that differ from the origin's", pair.server);
    }
    Ok(())
}

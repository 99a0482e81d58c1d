//! Benchmarks a node's edge against other caches in one run, with the same objects, clients, origin
//! and CPUs.
//!
//! | file | purpose |
//! |---|---|
//! | `servers` | the processes |
//! | `configs` | the competitors' configuration files |
//! | `clients`, `parse`, `pace` | the load generators and their output |
//! | `first_download` | first downloads of a large object |
//! | `workloads` | many objects, access logs, disk and misses, against nginx |
//! | `offload` | a cluster with full disks, against sharded nginx |
//! | `large_file` | one large file from the origin, from disk and from a peer, against nginx |
//! | `cores` | the series of several numbers of processors |
//! | `results` | the measured figures |
//! | `targets` | the performance targets |

mod clients;
pub(crate) mod configs;
pub mod cores;
mod first_download;
pub mod large_file;
pub mod offload;
mod pace;
mod parse;
mod report;
pub mod results;
pub(crate) mod servers;
pub mod targets;
pub mod workloads;

use std::{fs::File, io::Write, path::Path, time::Duration};

use anyhow::{Result, bail};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio_util::sync::CancellationToken;

use crate::{
    connection::BenchConnection,
    runner::{log_progress, medians},
};
use clients::LARGE_FROM_BYTES;
pub use report::{HttpComparison, HttpPart, HttpScenario};
use results::{HttpMisses, HttpResults, IdleMemory, Protocol, Server};
use servers::{HttpTestbed, ServerProcess, fetch};

/// Warm-up requests per object before measuring, so that hot objects are cached.
const WARM_UPS: u32 = 3;
/// Time for memory usage to settle.
const SETTLE_TIME: Duration = Duration::from_millis(1_500);
/// Size of the objects used to measure misses, in bytes.
const MISS_BYTES: usize = 1 << 10;
/// A small object that shows whether a server answers.
const PROBE_PATH: &str = "/probe";
/// Files are written in pieces of this many bytes.
const PIECE_BYTES: u64 = 1 << 20;

/// The path of the hot object with this size.
fn hot_object_path(object_bytes: u64) -> String {
    format!("/hot-{object_bytes}")
}

/// Runs all measurements of `scenario`. All child processes have exited when the future completes
/// or is dropped.
///
/// # Errors
/// When setup fails, or a server fails.
pub async fn bench(scenario: &HttpScenario, stop: &CancellationToken) -> Result<HttpResults> {
    let mut series = Vec::new();
    let mut results = HttpResults::default();
    for &server_cores in &scenario.core_counts {
        results = bench_once(&HttpScenario { server_cores, ..scenario.clone() }, stop).await?;
        if scenario.core_counts.len() > 1 {
            cores::extend_series(&mut series, server_cores, &results);
        }
        if results.interrupted {
            break;
        }
    }
    Ok(HttpResults { core_series: series, ..results })
}

/// Measures with `server_cores` processors.
async fn bench_once(scenario: &HttpScenario, stop: &CancellationToken) -> Result<HttpResults> {
    let prefix = format!("shoal-http-{}-", std::process::id());
    let folder = tempfile::Builder::new().prefix(&prefix).tempdir()?;
    let mut results = HttpResults::default();
    tokio::select! {
        ended = measure(scenario, folder.path(), &mut results) => ended?,
        () = stop.cancelled() => results.interrupted = true,
    }
    results.compute_medians();
    Ok(results)
}

async fn measure(scenario: &HttpScenario, folder: &Path, results: &mut HttpResults) -> Result<()> {
    raise_open_files();
    if scenario.only == Some(HttpPart::Offload) {
        return offload::measure(scenario, folder, results).await;
    }
    if scenario.only == Some(HttpPart::LargeFile) {
        return large_file::measure(scenario, folder, &mut results.large_file_runs).await;
    }
    scenario.core_counts.iter().try_for_each(|cores| servers::check_cores(*cores))?;
    let hashes = write_files(scenario, &folder.join("files"))?;
    write_certificate(folder)?;
    let lab = HttpTestbed::start(scenario, folder, PROBE_PATH).await?;
    if scenario.only != Some(HttpPart::Workloads) {
        measure_hot_objects(&lab, &hashes, results).await?;
    }
    for workload in &scenario.workloads {
        workloads::measure(&lab, *workload, &mut results.workload_runs).await?;
    }
    Ok(())
}

/// Measures hot objects, idle connections and first bytes, without access logs.
async fn measure_hot_objects(
    lab: &HttpTestbed<'_>,
    hashes: &[blake3::Hash],
    results: &mut HttpResults,
) -> Result<()> {
    let scenario = lab.scenario;
    let smallest = scenario.objects_bytes.iter().copied().min().unwrap_or(1);
    let largest = scenario.objects_bytes.iter().zip(hashes).max_by_key(|(bytes, _)| **bytes);
    if let Some((bytes, hash)) = largest
        && scenario.first_download
    {
        let mut all = Vec::new();
        for _ in 0..scenario.rounds {
            all.push(first_download::round(lab, *bytes, *hash).await?);
        }
        let of_server = |at: usize| medians(all.iter().map(|round| &round[at]));
        results.first_downloads = (0..all[0].len()).filter_map(of_server).collect();
    }
    let mut servers = Vec::new();
    for name in [Server::Shoal].iter().chain(&scenario.against) {
        log_progress(&format!("{name}: starting"));
        let mut server = lab.start_server(*name).await?;
        results.idle.extend(measure_idle(scenario, &mut server, &hot_object_path(smallest)).await?);
        warm(scenario, &mut server, hashes).await?;
        servers.push(server);
    }
    measure_misses(scenario, lab, &servers, &mut results.misses).await?;
    let protocols = if scenario.tls {
        &[Protocol::Http1, Protocol::Http2, Protocol::Http1Tls, Protocol::Http2Tls][..]
    } else {
        &[Protocol::Http1, Protocol::Http2]
    };
    let mut paced = Vec::new();
    for round in 1..=scenario.rounds {
        for protocol in protocols {
            for object in &scenario.objects_bytes {
                log_progress(&format!("round {round}: {protocol}, {object} bytes"));
                for server in &servers {
                    let run = lab.load(server, *protocol, *object).await?;
                    results.runs.extend(run);
                }
            }
        }
        let rate = half_nginx_rate(results, smallest);
        // Too few responses of a large object complete to give percentiles.
        if rate > 0.0 && smallest < LARGE_FROM_BYTES {
            for server in servers.iter() {
                paced.push(lab.pace(server, smallest, rate).await?);
            }
        }
    }
    let median_for =
        |server: &ServerProcess| medians(paced.iter().filter(|paced| paced.server == server.name));
    results.paced = servers.iter().filter_map(median_for).collect();
    Ok(())
}

/// Half of the highest rate that nginx reached, or that Shoal reached if nginx is not measured.
fn half_nginx_rate(results: &HttpResults, object_bytes: u64) -> f64 {
    let rate = |name| {
        let wanted = (name, Protocol::Http1, object_bytes);
        let runs = results.runs.iter();
        let runs = runs.filter(move |run| (run.server, run.protocol, run.object_bytes) == wanted);
        runs.map(|run| run.requests_per_s).reduce(f64::max)
    };
    rate(Server::Nginx).or(rate(Server::Shoal)).unwrap_or_default() / 2.0
}

/// Writes the origin's files, and returns the hashes of the hot objects in the scenario's order.
fn write_files(scenario: &HttpScenario, folder: &Path) -> Result<Vec<blake3::Hash>> {
    std::fs::create_dir_all(folder)?;
    let mut hashes = Vec::new();
    for object in &scenario.objects_bytes {
        hashes.push(write_random_file(&folder.join(&hot_object_path(*object)[1..]), *object)?);
    }
    workloads::write_files(scenario, folder)?;
    std::fs::write(folder.join(&PROBE_PATH[1..]), "probe")?;
    for miss in 0..scenario.misses {
        std::fs::write(folder.join(format!("miss-{miss}")), vec![b'x'; MISS_BYTES])?;
    }
    Ok(hashes)
}

/// Writes bytes that depend only on the file's name, and returns their hash.
fn write_random_file(path: &Path, bytes: u64) -> Result<blake3::Hash> {
    let name = path.file_name().unwrap_or_default().as_encoded_bytes();
    let mut random = blake3::Hasher::new().update(name).finalize_xof();
    let mut file = File::create(path)?;
    let mut hasher = blake3::Hasher::new();
    for start in (0..bytes).step_by(PIECE_BYTES as usize) {
        let mut piece = vec![0; (bytes - start).min(PIECE_BYTES) as usize];
        random.fill(&mut piece);
        hasher.update(&piece);
        file.write_all(&piece)?;
    }
    // Otherwise the kernel would write the file back while servers are measured.
    file.sync_all()?;
    Ok(hasher.finalize())
}

fn write_certificate(folder: &Path) -> Result<()> {
    let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    std::fs::write(folder.join("cert.pem"), certified.cert.pem())?;
    std::fs::write(folder.join("key.pem"), certified.signing_key.serialize_pem())?;
    Ok(())
}

/// Requests every hot object to warm the cache, and verifies its content.
async fn warm(
    scenario: &HttpScenario,
    server: &mut ServerProcess,
    hashes: &[blake3::Hash],
) -> Result<()> {
    for (object, hash) in scenario.objects_bytes.iter().zip(hashes) {
        for _ in 0..WARM_UPS {
            if server.fetch_hash(&hot_object_path(*object)).await? != *hash {
                bail!("{} sends bytes that differ from the origin's", server.name);
            }
        }
    }
    Ok(())
}

/// Measures the memory of a freshly started server, before and after opening idle connections.
async fn measure_idle(
    scenario: &HttpScenario,
    server: &mut ServerProcess,
    path: &str,
) -> Result<Option<IdleMemory>> {
    server.fetch_hash(path).await?;
    if scenario.idle == 0 {
        return Ok(None);
    }
    let rss_before_bytes = server.usage().rss_bytes;
    let mut open_connections = Vec::new();
    for _ in 0..scenario.idle {
        let mut connection = BenchConnection::open(server.addresses.http1).await?;
        fetch(&mut connection, path).await?;
        open_connections.push(connection);
    }
    tokio::time::sleep(SETTLE_TIME).await;
    let rss_bytes = server.usage().rss_bytes;
    let connections = scenario.idle;
    Ok(Some(IdleMemory { server: server.name, connections, rss_before_bytes, rss_bytes }))
}

/// Measures the time to first byte of uncached objects, one at a time, alternating between the
/// origin itself and each server.
async fn measure_misses(
    scenario: &HttpScenario,
    lab: &HttpTestbed<'_>,
    servers: &[ServerProcess],
    misses: &mut Vec<HttpMisses>,
) -> Result<()> {
    let mut targets = vec![(None, BenchConnection::open(lab.origin).await?, Vec::new())];
    for server in servers {
        let connection = BenchConnection::open(server.addresses.http1).await?;
        targets.push((Some(server.name), connection, Vec::new()));
    }
    for miss in 0..scenario.misses {
        for (_, connection, times) in &mut targets {
            times.push(fetch(connection, &format!("/miss-{miss}")).await?.0);
        }
    }
    for (server, _, times) in targets {
        let Some((p50_us, p99_us)) = parse::percentiles(times) else { continue };
        misses.push(HttpMisses { server, p50_us, p99_us });
    }
    Ok(())
}

/// Raises the open-file limit of this process and its children, because the default is usually low.
pub(crate) fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    // If this fails, connections fail later, and that is reported.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

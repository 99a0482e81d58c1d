//! The benchmark of a node's edge beside other caches: the same objects, the same clients, the same
//! origin and the same processors, in one run.
//!
//! | file | purpose |
//! |---|---|
//! | `servers` | the processes |
//! | `configs` | what the others are told |
//! | `clients`, `parse`, `pace` | the load generators, and what they say |
//! | `first` | first downloads of a large object |
//! | `results` | what it came to |
//! | `targets` | what it is to come to |

mod clients;
mod configs;
mod first;
mod pace;
mod parse;
mod report;
pub mod results;
mod servers;
pub mod targets;

use std::{fs::File, io::Write, path::Path, time::Duration};

use anyhow::{Result, bail};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio_util::sync::CancellationToken;

use super::{connection::Connection, medians, say};
use crate::rng::Rng;
use clients::LARGE_FROM_BYTES;
pub use report::{HttpFound, HttpScenario};
use results::{HttpMisses, HttpResults, Idle, Protocol, Server};
use servers::{Lab, ServerProcess, fetch};

/// Requests for each object before anything is measured: what is hot has been asked for before.
const WARM_UPS: u32 = 3;
/// For memory to come to rest.
const REST: Duration = Duration::from_millis(1_500);
/// Length of what is asked for once, in bytes.
const MISS_BYTES: usize = 1 << 10;
/// A small object that shows whether a server answers.
const PROBE_PATH: &str = "/probe";
/// Files are written in pieces of this many bytes.
const PIECE_BYTES: u64 = 1 << 20;

/// The path of the hot object of that length.
fn path_of(object_bytes: u64) -> String {
    format!("/hot-{object_bytes}")
}

/// Runs everything that `scenario` asks for; all processes are gone when it returns, or when it is
/// dropped.
///
/// # Errors
/// When it cannot begin, or a server fails.
pub async fn bench(scenario: &HttpScenario, stop: &CancellationToken) -> Result<HttpResults> {
    let prefix = format!("shoal-http-{}-", std::process::id());
    let folder = tempfile::Builder::new().prefix(&prefix).tempdir()?;
    let mut results = HttpResults::default();
    tokio::select! {
        ended = measure(scenario, folder.path(), &mut results) => ended?,
        () = stop.cancelled() => results.interrupted = true,
    }
    results.sum_up();
    Ok(results)
}

async fn measure(scenario: &HttpScenario, folder: &Path, results: &mut HttpResults) -> Result<()> {
    raise_limit();
    let hashes = files(scenario, &folder.join("files"))?;
    if scenario.tls {
        certificate(folder)?;
    }
    let smallest = scenario.objects_bytes.iter().copied().min().unwrap_or(1);
    let lab = Lab::start(scenario, folder, PROBE_PATH).await?;
    let largest = scenario.objects_bytes.iter().zip(&hashes).max_by_key(|(bytes, _)| **bytes);
    if let Some((bytes, hash)) = largest.filter(|_| scenario.first_download) {
        let mut all = Vec::new();
        for _ in 0..scenario.rounds {
            all.push(first::round(&lab, *bytes, *hash).await?);
        }
        let of_server = |at: usize| medians(all.iter().map(|round| &round[at]));
        results.first_downloads = (0..all[0].len()).filter_map(of_server).collect();
    }
    let mut servers = Vec::new();
    for name in [Server::Shoal].iter().chain(&scenario.against) {
        say(&format!("{name}: starting"));
        let mut server = lab.server(*name).await?;
        results.idle.extend(idle(scenario, &mut server, &path_of(smallest)).await?);
        warm(scenario, &mut server, &hashes).await?;
        servers.push(server);
    }
    misses(scenario, &lab, &servers, &mut results.misses).await?;
    let protocols = match scenario.tls {
        true => &[Protocol::Http1, Protocol::Http2, Protocol::Http1Tls, Protocol::Http2Tls][..],
        false => &[Protocol::Http1, Protocol::Http2],
    };
    let mut paced = Vec::new();
    for round in 1..=scenario.rounds {
        for protocol in protocols {
            for object in &scenario.objects_bytes {
                say(&format!("round {round}: {protocol}, {object} bytes"));
                for server in &servers {
                    let run = lab.load(server, *protocol, *object).await?;
                    results.runs.extend(run);
                }
            }
        }
        let rate = half_of_nginx(results, smallest);
        // Too few responses of a large object end for percentiles.
        for server in servers.iter().filter(|_| rate > 0.0 && smallest < LARGE_FROM_BYTES) {
            paced.push(lab.pace(server, smallest, rate).await?);
        }
    }
    let of =
        |server: &ServerProcess| medians(paced.iter().filter(|paced| paced.server == server.name));
    results.paced = servers.iter().filter_map(of).collect();
    Ok(())
}

/// Half of the highest rate that nginx has come to; Shoal's where nginx is not there.
fn half_of_nginx(results: &HttpResults, object_bytes: u64) -> f64 {
    let rate = |name| {
        let of = (name, Protocol::Http1, object_bytes);
        let runs = results.runs.iter();
        let runs = runs.filter(move |run| (run.server, run.protocol, run.object_bytes) == of);
        runs.map(|run| run.requests_per_s).reduce(f64::max)
    };
    rate(Server::Nginx).or(rate(Server::Shoal)).unwrap_or_default() / 2.0
}

/// Writes the origin's files; the hashes of the hot ones, in the scenario's order.
fn files(scenario: &HttpScenario, folder: &Path) -> Result<Vec<blake3::Hash>> {
    std::fs::create_dir_all(folder)?;
    let mut rng = Rng::new(1, 0);
    let mut hashes = Vec::new();
    for object in &scenario.objects_bytes {
        let mut file = File::create(folder.join(&path_of(*object)[1..]))?;
        let mut hasher = blake3::Hasher::new();
        for start in (0..*object).step_by(PIECE_BYTES as usize) {
            let mut piece = vec![0; (object - start).min(PIECE_BYTES) as usize];
            blake3::Hasher::new()
                .update(&rng.next_u64().to_le_bytes())
                .finalize_xof()
                .fill(&mut piece);
            hasher.update(&piece);
            file.write_all(&piece)?;
        }
        // Otherwise the system writes it while servers are measured.
        file.sync_all()?;
        hashes.push(hasher.finalize());
    }
    std::fs::write(folder.join(&PROBE_PATH[1..]), "probe")?;
    for miss in 0..scenario.misses {
        std::fs::write(folder.join(format!("miss-{miss}")), vec![b'x'; MISS_BYTES])?;
    }
    Ok(hashes)
}

fn certificate(folder: &Path) -> Result<()> {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    std::fs::write(folder.join("cert.pem"), made.cert.pem())?;
    std::fs::write(folder.join("key.pem"), made.signing_key.serialize_pem())?;
    Ok(())
}

/// Every hot object has been asked for, and is what the origin has.
async fn warm(
    scenario: &HttpScenario,
    server: &mut ServerProcess,
    hashes: &[blake3::Hash],
) -> Result<()> {
    for (object, hash) in scenario.objects_bytes.iter().zip(hashes) {
        for _ in 0..WARM_UPS {
            if server.answers(&path_of(*object)).await? != *hash {
                bail!("{} sends other bytes than the origin has", server.name);
            }
        }
    }
    Ok(())
}

/// Memory of a server that has just started, without and with connections that stay.
async fn idle(
    scenario: &HttpScenario,
    server: &mut ServerProcess,
    path: &str,
) -> Result<Option<Idle>> {
    server.answers(path).await?;
    if scenario.idle == 0 {
        return Ok(None);
    }
    let rss_before_bytes = server.usage().rss_bytes;
    let mut staying = Vec::new();
    for _ in 0..scenario.idle {
        let mut connection = Connection::open(server.doors.http1).await?;
        fetch(&mut connection, path).await?;
        staying.push(connection);
    }
    tokio::time::sleep(REST).await;
    let (rss_bytes, connections) = (server.usage().rss_bytes, scenario.idle);
    Ok(Some(Idle { server: server.name, connections, rss_before_bytes, rss_bytes }))
}

/// First bytes of what nobody has asked for, one after the other: from the origin alone, and through
/// each server. They take turns.
async fn misses(
    scenario: &HttpScenario,
    lab: &Lab<'_>,
    servers: &[ServerProcess],
    misses: &mut Vec<HttpMisses>,
) -> Result<()> {
    let mut ways = vec![(None, Connection::open(lab.origin).await?, Vec::new())];
    for server in servers {
        let connection = Connection::open(server.doors.http1).await?;
        ways.push((Some(server.name), connection, Vec::new()));
    }
    for miss in 0..scenario.misses {
        for (_, connection, times) in &mut ways {
            times.push(fetch(connection, &format!("/miss-{miss}")).await?.0);
        }
    }
    for (server, _, times) in ways {
        let Some((p50_us, p99_us)) = parse::percentiles(times) else { continue };
        misses.push(HttpMisses { server, p50_us, p99_us });
    }
    Ok(())
}

/// As many files as this process and its children may have: most systems begin with few.
fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    // Where it cannot be raised, connections fail, which is told.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

//! Benchmarks one node and nginx beyond their capacity, under the limits of a pod. Each load gets a new
//! server with two sites: one takes the load, and the other has a few ordinary visitors.
//!
//! | file | purpose |
//! |---|---|
//! | `loads` | what each load sends |
//! | `clients` | the clients, which count what they get |
//! | `origin` | an origin that can hang or be slow, and counts its requests |
//! | `servers` | starts the node or nginx |
//! | `results` | the measured figures |

mod clients;
mod loads;
mod origin;
mod report;
pub mod results;
mod servers;

use std::time::Duration;

use anyhow::Result;
use tokio_util::sync::CancellationToken;

pub use loads::OverloadKind;
pub use report::OverloadScenario;
use results::{OverloadResults, OverloadRun};

use crate::http::results::Server;
use crate::runner::log_progress;
use origin::CountingOrigin;
use servers::LimitedServer;

/// How often a server's memory is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// Runs each load against each server. All child processes have exited when it returns.
///
/// # Errors
/// When a server cannot start, or fails before its load begins.
pub async fn bench(
    scenario: &OverloadScenario,
    stop: &CancellationToken,
) -> Result<OverloadResults> {
    crate::http::raise_open_files();
    let servers =
        if scenario.without_nginx { &[Server::Shoal][..] } else { &[Server::Shoal, Server::Nginx] };
    let mut results = OverloadResults::default();
    for load in &scenario.loads {
        for server in servers {
            log_progress(&format!("{load}: {server}"));
            let Some(run) = stop.run_until_cancelled(run_load(scenario, *load, *server)).await
            else {
                results.interrupted = true;
                return Ok(results);
            };
            results.runs.push(run?);
        }
    }
    Ok(results)
}

async fn run_load(
    scenario: &OverloadScenario,
    load: OverloadKind,
    name: Server,
) -> Result<OverloadRun> {
    let origin = CountingOrigin::start()?;
    let mut server = LimitedServer::start(scenario, name, origin.address).await?;
    loads::warm_up(load, scenario, &server.addresses).await?;
    server.pod.limit_cores(scenario.cores)?;
    let capacity_per_s = loads::find_capacity(load, scenario, &server.addresses).await;
    origin.take_counts();
    let mut peak_bytes = 0;
    let sample = async {
        loop {
            peak_bytes = server.pod.read_anonymous_bytes().max(peak_bytes);
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    };
    let (busy, calm) = tokio::select! {
        tallies = loads::apply(load, scenario, &server.addresses, capacity_per_s) => tallies,
        never = sample => never,
    };
    let at_origin = origin.take_counts();
    Ok(OverloadRun {
        load,
        server: name,
        killed: server.has_been_killed(),
        peak_bytes,
        capacity_per_s,
        served: busy.served,
        served_per_s: busy.served as f64 / scenario.duration.as_secs_f64(),
        refused: busy.refused,
        failed: busy.failed,
        origin_requests: at_origin.requests,
        origin_repeats: at_origin.repeats,
        origin_connections: at_origin.connections,
        other_failed: calm.refused + calm.failed,
        other_p99_us: calm.find_p99_us(),
        sessions_lost: server.count_lost_sessions().await,
    })
}

//! Benchmarks a swarm: a client on every node requests the same uncached object at the same moment,
//! over links of a known rate.
//!
//! | file | purpose |
//! |---|---|
//! | `netns` | connections from inside a network namespace |
//! | `cluster` | members and origin, one process per host |
//! | `clients` | one client per node, verifying every byte |
//! | `competitors` | the same distribution with other programs |
//! | `results` | the measured figures |
//! | `targets` | the performance targets |

mod clients;
mod cluster;
mod competitors;
mod netns;
mod report;
pub mod results;
pub mod targets;

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use shoal_lab::LabHost;
use shoal_load::clock::{self, Clock};
use shoal_load::cluster::hosts::EDGE_PORT;
use shoal_load::process::usage;
use shoal_load::units::ms;
use tokio_util::sync::CancellationToken;

use crate::runner::{data_folder, log_progress};
use clients::{ExpectedObject, SwarmClients};
use cluster::SwarmCluster;
pub use competitors::CompetitorProgram;
pub use report::{BuiltInCompetitor, SwarmScenario};
use results::{CompetitorResults, LinkUtilization, SwarmResults, SwarmTimes, ZoneIngress};

/// Poll interval for the clients' progress.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often link usage is sampled during the ideal time.
const SAMPLES_PER_IDEAL: u32 = 20;
/// The shortest interval between samples. Each sample runs `ip`, which takes CPU time from the nodes.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(40);
/// Time after the last byte for the object to be published and announced.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// Runs all measurements of `scenario`. All processes and hosts are gone when the future completes
/// or is dropped.
///
/// # Errors
/// When setup fails.
pub async fn bench(scenario: &SwarmScenario, stop: &CancellationToken) -> Result<SwarmResults> {
    competitors::check(scenario)?;
    let (folder, _temporary) = data_folder(scenario.data_dir.as_deref(), "shoal-swarm-")?;
    log_progress(&format!("starting {} nodes in {}", scenario.nodes, folder.display()));
    tokio::select! {
        results = measure(scenario, &folder) => results,
        () = stop.cancelled() => Ok(SwarmResults { interrupted: true, ..SwarmResults::default() }),
    }
}

async fn measure(scenario: &SwarmScenario, folder: &Path) -> Result<SwarmResults> {
    let mut cluster = SwarmCluster::start(scenario, folder).await?;
    let mut results = SwarmResults { ideal_ms: ms(scenario.ideal()), ..SwarmResults::default() };
    let before = cluster.snapshot_nodes().await;
    let other = cluster.other_cpu();
    let client = usage::read_process(std::process::id()).cpu;
    let entered = cluster.lab.zone_ingress();
    let sent = cluster.origin_sent();
    let mut waited = Duration::ZERO;
    for round in 0..scenario.rounds {
        waited += run_round(scenario, folder, round, &mut cluster, &mut results).await?;
    }
    results.other_cpu_ms = ms(cluster.other_cpu().saturating_sub(other));
    results.client_cpu_ms = ms(usage::read_process(std::process::id()).cpu.saturating_sub(client));
    let after = cluster.snapshot_nodes().await;
    let done = cluster.nodes.iter().zip(before.iter().zip(&after));
    results.nodes =
        done.map(|(node, (before, after))| after.since(before, node.host.name.clone())).collect();
    let objects = scenario.size_bytes as f64 * f64::from(scenario.rounds);
    if scenario.zones > 1 {
        let entered = entered.iter().zip(cluster.lab.zone_ingress()).zip(0..);
        let entry = |((then, now), zone): ((&u64, u64), u16)| {
            let wire_bytes = now - then;
            ZoneIngress { zone, wire_bytes, per_object: wire_bytes as f64 / objects }
        };
        results.zones = entered.map(entry).collect();
    }
    results.origin_wire_per_object = cluster.origin_sent().saturating_sub(sent) as f64 / objects;
    cluster.clear();
    summarize(scenario, waited, &mut results);
    for contest in competitors::run_all(scenario, folder).await? {
        let has_both = contest.times.count > 0 && results.times.count > 0;
        let p99_by_shoal = has_both.then(|| contest.times.p99 / results.times.p99);
        results.against.push(CompetitorResults { p99_by_shoal, ..contest });
    }
    Ok(results)
}

/// Distributes one object to all nodes, and returns how long the last client waited.
async fn run_round(
    scenario: &SwarmScenario,
    folder: &Path,
    round: u16,
    cluster: &mut SwarmCluster,
    results: &mut SwarmResults,
) -> Result<Duration> {
    let size_bytes = scenario.size_bytes;
    let path = format!("/o/{size_bytes}/swarm-{}-{round}", clock::wall_unix_ms());
    let expected = Arc::new(ExpectedObject::write(folder, path.clone(), size_bytes)?);
    let hosts = cluster.nodes.iter().map(|node| &node.host);
    let edge = |host: &LabHost| (host.address, EDGE_PORT).into();
    let mut clients = SwarmClients::connect(hosts, edge, &expected, scenario.limit()).await?;
    log_progress(&format!("round {round}: all clients ask for {path}"));
    let clock = Clock::start();
    clients.begin();
    if scenario.kill > 0 {
        let half_bytes = size_bytes / 2 * u64::from(scenario.nodes);
        wait_for_bytes(|| clients.received_bytes(), half_bytes, scenario.limit()).await?;
        results.killed = cluster.kill(scenario.kill).await?;
        log_progress(&format!("killed {}", results.killed.join(", ")));
    }
    let mut samples =
        tokio::time::interval((scenario.ideal() / SAMPLES_PER_IDEAL).max(SAMPLE_INTERVAL_MIN));
    let mut carried = Vec::new();
    loop {
        let mut get = tokio::select! {
            biased;
            get = clients.gets.recv() => match get {
                Some(get) => get,
                None => break,
            },
            _ = samples.tick(), if scenario.link_limit().is_some() => {
                carried.push((clock.now(), cluster.lab.host_traffic("node-")));
                continue;
            }
        };
        get.round = round;
        get.killed = results.killed.contains(&get.node);
        get.times_ideal = get.elapsed_ms as f64 / 1e3 / scenario.ideal().as_secs_f64();
        if let Some(why) = get.failure.as_ref()
            && !get.killed
        {
            log_progress(&format!("{}: {why}", get.node));
        }
        results.gets.push(get);
    }
    let waited = clock.now();
    if round == 0 {
        results.line_use = link_utilization(scenario, &carried);
    }
    tokio::time::sleep(SETTLE_TIME).await;
    let counts = cluster.origin_counts(&path).await?;
    results.origin_requests += counts.requests;
    results.origin_bytes_per_object +=
        counts.body_bytes as f64 / size_bytes as f64 / f64::from(scenario.rounds);
    Ok(waited)
}

/// Waits until the clients have received `wanted_bytes`, the point at which `--kill` acts. Failed
/// clients never reach that point, so the wait ends after `limit`.
async fn wait_for_bytes(
    received_bytes: impl Fn() -> u64,
    wanted_bytes: u64,
    limit: Duration,
) -> Result<()> {
    let poll = async {
        while received_bytes() < wanted_bytes {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(limit, poll).await.ok().with_context(|| {
        format!(
            "--kill: the clients received {} of the {wanted_bytes} bytes after which nodes are killed \
             within {} ms; run without --kill to see why they failed",
            received_bytes(),
            ms(limit)
        )
    })
}

/// The utilization of the nodes' links between consecutive samples of their byte counters.
fn link_utilization(
    scenario: &SwarmScenario,
    carried: &[(Duration, (u64, u64))],
) -> Vec<LinkUtilization> {
    let bytes_per_s = scenario.rate_bits_per_s as f64 / 8.0 * f64::from(scenario.nodes);
    let uses = carried.iter().zip(carried.iter().skip(1)).map(|(before, after)| {
        let from = before.0;
        let until = after.0;
        let capacity_bytes = bytes_per_s * until.saturating_sub(from).as_secs_f64();
        let share = |then: u64, now: u64| now.saturating_sub(then) as f64 / capacity_bytes.max(1.0);
        LinkUtilization {
            until_times_ideal: until.as_secs_f64() / scenario.ideal().as_secs_f64(),
            up: share(before.1.0, after.1.0),
            down: share(before.1.1, after.1.1),
        }
    });
    uses.collect()
}

fn summarize(scenario: &SwarmScenario, waited: Duration, results: &mut SwarmResults) {
    let survivors = || results.gets.iter().filter(|get| !get.killed);
    let completed = survivors().filter(|get| get.failure.is_none());
    results.times = SwarmTimes::from_times(completed.map(|get| get.times_ideal).collect());
    results.failed = survivors().filter(|get| get.failure.is_some()).count();
    let entered = results.zones.iter().map(|zone| zone.per_object);
    results.zone_bytes_per_object = (scenario.zones > 1).then(|| entered.fold(0.0, f64::max));
    let sent = || results.nodes.iter().map(|node| node.peer_bytes_out as f64);
    let mean = sent().sum::<f64>() / results.nodes.len() as f64;
    results.busiest_upload = if mean > 0.0 { sent().fold(0.0, f64::max) / mean } else { 0.0 };
    let cpu_ms: u64 = results.nodes.iter().map(|node| node.cpu_ms).sum();
    let received: u64 = results.gets.iter().map(|get| get.received_bytes).sum();
    results.cpu_s_per_gb = cpu_ms as f64 * 1e6 / received.max(1) as f64;
    let peaks = results.nodes.iter().map(|node| node.rss_peak_bytes);
    results.rss_peak_bytes = peaks.max().unwrap_or_default();
    let all_cpu_ms = cpu_ms + results.other_cpu_ms + results.client_cpu_ms;
    results.busy_cores = all_cpu_ms as f64 / ms(waited).max(1) as f64;
    results.gets.sort_by(|a, b| (a.round, &a.node).cmp(&(b.round, &b.node)));
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn wait_for_bytes_returns_when_clients_have_enough() {
        let received = Cell::new(0);
        let receive = || received.replace(received.get() + 50);
        wait_for_bytes(receive, 100, Duration::from_secs(60)).await.unwrap();
        assert_eq!(received.get(), 150);
    }

    #[tokio::test]
    async fn wait_for_bytes_fails_at_the_limit_when_clients_stall() {
        let error = wait_for_bytes(|| 7, 100, Duration::from_millis(50)).await.unwrap_err();
        assert!(error.to_string().contains("received 7 of the 100 bytes"), "{error}");
    }
}

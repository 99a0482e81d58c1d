//! Measures Shoal and nginx as people deploy them: with access logs, TLS, many objects, more
//! content than memory, and misses.
//!
//! Each workload starts empty servers, which then take turns in each round. A run's CPU time
//! includes the work that follows its last response, such as copies and index updates.

mod deployment;
pub(super) mod plan;
pub mod results;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use shoal_load::clock::Clock;

use super::results::{Protocol, Server};
use super::servers::{HttpTestbed, fetch};
use super::{HttpScenario, log_progress, parse, write_random_file};
use crate::connection::BenchConnection;
use deployment::Deployment;
pub use plan::Workload;
use plan::{BODIES_PER_SIZE, Traffic, WorkloadPlan};
use results::WorkloadRun;

/// Headers of a browser's request for an image. All servers get the same host name.
const REQUEST_HEADERS: [&str; 7] = [
    ":authority: localhost",
    "user-agent: Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0",
    "accept: image/avif,image/webp,image/png,image/svg+xml,image/*;q=0.8,*/*;q=0.5",
    "accept-encoding: gzip, deflate, br, zstd",
    "accept-language: en-US,en;q=0.5",
    "referer: https://localhost/articles/index.html",
    "sec-fetch-dest: image",
];
/// How long the servers get to finish background work and write their logs after a run.
const SETTLE_TIME: Duration = Duration::from_millis(1_200);
/// How long a client may take for a list of requests.
const LIST_DEADLINE: Duration = Duration::from_secs(900);
/// Concurrent requests per server while objects are cached over HTTP/2.
const WARM_UP_STREAMS: u16 = 8;
/// New connections per 10 ms. All at once would overflow a listener's backlog.
const CONNECTIONS_PER_PERIOD: usize = 5;
/// Objects per workload whose bytes are compared with the origin's.
const VERIFIED_OBJECTS: usize = 100;

/// Writes the files that the origin sends for the workloads' objects.
pub(super) fn write_files(scenario: &HttpScenario, folder: &Path) -> Result<()> {
    let plans = scenario.workloads.iter().map(|workload| workload.plan(scenario.shrink));
    let sizes: BTreeSet<_> = plans.flat_map(|plan| plan.sizes).map(|(bytes, _)| *bytes).collect();
    for bytes in sizes {
        for body in 0..BODIES_PER_SIZE {
            write_random_file(&folder.join(format!("body-{bytes}-{body}")), bytes)?;
        }
    }
    Ok(())
}

/// Measures all rounds of one workload, and adds them to `runs`.
pub(super) async fn measure(
    lab: &HttpTestbed<'_>,
    workload: Workload,
    runs: &mut Vec<WorkloadRun>,
) -> Result<()> {
    let plan = workload.plan(lab.scenario.shrink);
    let rivals = lab.scenario.against.iter().filter(|server| **server == Server::Nginx);
    let mut deployments = Vec::new();
    for server in [Server::Shoal].iter().chain(rivals) {
        log_progress(&format!("{workload}: {server} caches {} objects", plan.objects));
        let deployment = Deployment::start(lab, *server, &plan).await?;
        warm_up(lab, &deployment, &plan).await?;
        deployments.push(deployment);
    }
    for round in 1..=lab.scenario.rounds {
        log_progress(&format!("{workload}: round {round}"));
        for deployment in &deployments {
            runs.push(measure_round(lab, deployment, workload, round).await?);
        }
    }
    for deployment in &deployments {
        verify(lab, deployment, &plan).await?;
    }
    Ok(())
}

fn is_http1(plan: &WorkloadPlan) -> bool {
    matches!(plan.protocol, Protocol::Http1 | Protocol::Http1Tls)
}

/// Caches each object at one server. With several servers, an unmeasured round then brings the
/// popular objects to all of them.
async fn warm_up(lab: &HttpTestbed<'_>, servers: &Deployment, plan: &WorkloadPlan) -> Result<()> {
    let streams = if is_http1(plan) { 1 } else { WARM_UP_STREAMS };
    send(lab, servers, plan, &plan.warm_up_lists(), Pace::Once { streams }).await?;
    if plan.servers > 1 {
        send(lab, servers, plan, &plan.round_lists(0), Pace::Once { streams }).await?;
    }
    tokio::time::sleep(SETTLE_TIME).await;
    Ok(())
}

async fn measure_round(
    lab: &HttpTestbed<'_>,
    servers: &Deployment,
    workload: Workload,
    round: u16,
) -> Result<WorkloadRun> {
    let plan = workload.plan(lab.scenario.shrink);
    let pace = match plan.traffic {
        Traffic::Cycle { connections } => {
            Pace::Repeat { connections: connections.unwrap_or(lab.scenario.connections) }
        }
        Traffic::Lists { streams, .. } => Pace::Once { streams },
        Traffic::Connections { count } => Pace::Connect { count },
    };
    let lists = plan.round_lists(round);
    let logged_before = servers.logged_requests();
    let fetched_before = origin_requests(lab).await?;
    let before = servers.usage();
    let clock = Clock::start();
    let requests = send(lab, servers, &plan, &lists, pace).await? as f64;
    let elapsed_s = clock.now().as_secs_f64();
    tokio::time::sleep(SETTLE_TIME).await;
    let after = servers.usage();
    let cpu_s = after.cpu.saturating_sub(before.cpu).as_secs_f64().max(0.001);
    // The origin's request count includes the request that reads it, so subtract one.
    let fetched = origin_requests(lab).await?.saturating_sub(fetched_before + 1);
    let logged = servers.logged_requests().saturating_sub(logged_before);
    Ok(WorkloadRun {
        workload,
        server: servers.server,
        requests_per_s: requests / elapsed_s,
        requests_per_core_s: requests / cpu_s,
        cpu_us_per_request: cpu_s * 1e6 / requests,
        origin_pct: 100.0 * fetched as f64 / requests,
        logged_pct: 100.0 * logged as f64 / requests,
        rss_bytes: after.rss_bytes,
    })
}

/// How a client sends its list of requests.
#[derive(Clone, Copy)]
enum Pace {
    /// Once, on one connection.
    Once { streams: u16 },
    /// Repeatedly for `--duration`, on each connection.
    Repeat { connections: u16 },
    /// Its first request, on each of `count` connections.
    Connect { count: usize },
}

/// Starts one client per list, assigned to the servers in turn. Returns the number of completed
/// requests.
async fn send(
    lab: &HttpTestbed<'_>,
    servers: &Deployment,
    plan: &WorkloadPlan,
    lists: &[Vec<String>],
    pace: Pace,
) -> Result<u64> {
    let mut clients = Vec::new();
    let used = lists.iter().zip(servers.addresses.iter().cycle());
    for (number, (paths, addresses)) in used.filter(|(paths, _)| !paths.is_empty()).enumerate() {
        let file = lab.folder.join(format!("paths-{number}"));
        std::fs::write(&file, paths.join("\n"))?;
        let base = addresses.url(plan.protocol, "").context("a server has no TLS listener")?;
        let mut args =
            vec![format!("--base-uri={base}"), format!("--input-file={}", file.display())];
        args.extend(is_http1(plan).then(|| "--h1".to_owned()));
        args.extend(REQUEST_HEADERS.map(|header| format!("--header={header}")));
        args.extend(match pace {
            Pace::Once { streams } => vec![
                format!("--requests={}", paths.len()),
                format!("--max-concurrent-streams={streams}"),
            ],
            Pace::Repeat { connections } => vec![
                format!("--threads={}", lab.threads().min(connections.into())),
                format!("--clients={connections}"),
                format!("--duration={}", lab.scenario.duration.as_secs().max(1)),
            ],
            Pace::Connect { count } => vec![
                format!("--clients={count}"),
                format!("--requests={count}"),
                format!("--rate={}", count.min(CONNECTIONS_PER_PERIOD)),
                "--rate-period=10ms".to_owned(),
            ],
        });
        clients.push(lab.run("h2load", args, LIST_DEADLINE + lab.scenario.duration));
    }
    let mut requests = 0;
    for output in try_join_all(clients).await? {
        let summary = parse::h2load(&output).filter(|it| it.failed == 0 && it.requests > 0);
        let failed = || format!("requests to {} failed\n{output}", servers.server);
        requests += summary.with_context(failed)?.requests;
    }
    Ok(requests)
}

/// The requests that the origin has received.
async fn origin_requests(lab: &HttpTestbed<'_>) -> Result<u64> {
    let page = BenchConnection::open(lab.origin).await?.fetch_page("/status", None).await?;
    let page = String::from_utf8_lossy(&page);
    parse::nginx_requests(&page)
        .with_context(|| format!("cannot parse the origin's status\n{page}"))
}

/// Compares the first objects with the origin's, at each server.
async fn verify(lab: &HttpTestbed<'_>, servers: &Deployment, plan: &WorkloadPlan) -> Result<()> {
    let mut origin = BenchConnection::open(lab.origin).await?;
    for addresses in &servers.addresses {
        let mut cache = BenchConnection::open_with_host(addresses.http1, "localhost").await?;
        for path in (0..VERIFIED_OBJECTS).map(|object| plan.path(object)) {
            let same = fetch(&mut cache, &path).await?.1 == fetch(&mut origin, &path).await?.1;
            ensure!(
                same,
                "{} sends bytes for {path} that differ from the origin's",
                servers.server
            );
        }
    }
    Ok(())
}

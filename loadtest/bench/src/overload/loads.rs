//! What each load of the overload benchmark sends. Paths select the origin's behaviour; see `origin`.

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::ValueEnum;
use schemars::JsonSchema;
use serde::Serialize;
use shoal_load::clock::Clock;
use strum::Display;

use super::OverloadScenario;
use super::clients::{BUSY_HOST, CALM_HOST, ClientPool, ClientTally, SlowTransfers};
use crate::http::configs::ServerAddresses;

/// How long ordinary clients wait for a response.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the clients of a hanging origin wait.
const IMPATIENT_TIMEOUT: Duration = Duration::from_secs(2);
const WARM_UP_DEADLINE: Duration = Duration::from_secs(300);
/// How long the capacity is measured at most, and with how many clients.
const CAPACITY_TIME: Duration = Duration::from_secs(5);
const CAPACITY_CLIENTS: u64 = 64;
/// By how much the loads that depend on the capacity exceed it.
const OVERLOAD_FACTOR: f64 = 4.0;
/// The other site's requests per second, and its clients.
const CALM_RATE: (f64, u64) = (20.0, 200);
const STORED_OBJECTS: u64 = 300;

/// A load that exceeds what a server can hold or do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Display, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum OverloadKind {
    /// The origin hangs; 1,200 requests per second, whose clients leave after 2 s.
    HangingOrigin,
    /// 50 HTTP/2 connections with 100 misses of 2 MiB each, which are read slowly.
    Http2Misses,
    /// 1,000 misses of 4 MiB, which the origin sends at 100 kB/s each.
    SlowOrigin,
    /// 5,000 clients that read stored objects of 2 MiB at 4 kB/s.
    SlowReaders,
    /// Four times the server's capacity, with one fifth misses.
    BeyondCapacity,
    /// Four times the server's capacity, with a random query string in each request.
    Flood,
}

impl OverloadKind {
    /// The target of a request. `phase` keeps the misses of one phase from being hits in the next.
    fn build_target(self, scenario: &OverloadScenario, phase: &str, number: u64) -> String {
        let stored = number % scenario.scale_count(STORED_OBJECTS);
        match self {
            Self::HangingOrigin => format!("/20000/600000/0/{number}"),
            Self::Http2Misses => format!("/2097152/0/0/{number}"),
            Self::SlowOrigin => format!("/4194304/200/100000/{number}"),
            Self::SlowReaders => format!("/2097152/0/0/{stored}"),
            Self::BeyondCapacity if number % 5 < 4 => format!("/20000/20/0/{stored}"),
            Self::BeyondCapacity | Self::Flood => format!("/20000/20/0/page?{phase}={number}"),
        }
    }
}

/// Half of the other site's requests are hits.
fn build_calm_target(number: u64) -> String {
    format!("/20000/20/0/calm-{}", number * (number % 2))
}

/// Stores the objects that the load reads, before the CPU limit applies.
pub(super) async fn warm_up(
    load: OverloadKind,
    scenario: &OverloadScenario,
    addresses: &ServerAddresses,
) -> Result<()> {
    let reads_stored = matches!(load, OverloadKind::SlowReaders | OverloadKind::BeyondCapacity);
    let objects = if reads_stored { scenario.scale_count(STORED_OBJECTS) } else { 0 };
    let stored = (0..objects).map(|number| load.build_target(scenario, "warm", number)).collect();
    for (host, targets) in [(BUSY_HOST, stored), (CALM_HOST, vec![build_calm_target(0)])] {
        let pool = ClientPool::new(addresses.http1, host, WARM_UP_DEADLINE);
        let wanted = targets.len() as u64;
        let served = pool.send_in_turn(8, WARM_UP_DEADLINE, targets.into_iter()).await.served;
        ensure!(
            served == wanted,
            "the server served {served} of {wanted} objects without any load"
        );
    }
    Ok(())
}

/// The responses per second to clients that wait for each other; `None` if the load has a fixed size.
pub(super) async fn find_capacity(
    load: OverloadKind,
    scenario: &OverloadScenario,
    addresses: &ServerAddresses,
) -> Option<f64> {
    matches!(load, OverloadKind::BeyondCapacity | OverloadKind::Flood).then_some(())?;
    let pool = ClientPool::new(addresses.http1, BUSY_HOST, CLIENT_TIMEOUT);
    let targets = (0..).map(|number| load.build_target(scenario, "capacity", number));
    let clients = scenario.scale_count(CAPACITY_CLIENTS);
    let clock = Clock::start();
    let tally = pool.send_in_turn(clients, CAPACITY_TIME.min(scenario.duration), targets).await;
    Some(tally.served as f64 / clock.now().as_secs_f64())
}

/// Runs the load beside the other site's visitors, and returns what both got.
pub(super) async fn apply(
    load: OverloadKind,
    scenario: &OverloadScenario,
    addresses: &ServerAddresses,
    capacity_per_s: Option<f64>,
) -> (ClientTally, ClientTally) {
    let duration = scenario.duration;
    let scale = |count| scenario.scale_count(count);
    let target = |number| load.build_target(scenario, "load", number);
    let slow = |address, bytes_per_s| SlowTransfers { address, duration, bytes_per_s };
    let send_at_rate = async |rate, timeout| {
        let pool = ClientPool::new(addresses.http1, BUSY_HOST, timeout);
        pool.send_at_rate(rate, duration, (0..).map(target)).await
    };
    let busy = async {
        match load {
            OverloadKind::HangingOrigin => {
                send_at_rate((scale(1_200) as f64, scale(3_600)), IMPATIENT_TIMEOUT).await
            }
            OverloadKind::Http2Misses => {
                let group = |group| (group * 100..(group + 1) * 100).map(target).collect();
                slow(addresses.http2, 1_300).run_http2((0..scale(50)).map(group)).await
            }
            OverloadKind::SlowOrigin => {
                slow(addresses.http1, 0).run_http1((0..scale(1_000)).map(target)).await
            }
            OverloadKind::SlowReaders => {
                slow(addresses.http1, 4_000).run_http1((0..scale(5_000)).map(target)).await
            }
            OverloadKind::BeyondCapacity | OverloadKind::Flood => {
                let per_s = OVERLOAD_FACTOR * capacity_per_s.unwrap_or_default();
                send_at_rate((per_s, scale(1_000)), CLIENT_TIMEOUT).await
            }
        }
    };
    let visitors = ClientPool::new(addresses.http1, CALM_HOST, CLIENT_TIMEOUT);
    tokio::join!(busy, visitors.send_at_rate(CALM_RATE, duration, (0..).map(build_calm_target)))
}

//! Runs aria2 on every node. Instead of the origin, the origin's host runs a tracker and a seeder
//! with the whole object. That host's link has the same rate as in Shoal's run.
//!
//! The clients start in advance with the torrent paused. At the barrier all are unpaused, and only
//! then ask the tracker for peers. A node is done when aria2 has verified every piece; the files
//! are compared afterwards.

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use futures::future::join_all;
use serde_json::Value;
use shoal_lab::LabHost;
use shoal_load::clock::{Clock, retry};
use shoal_load::cluster::hosts::{ORIGIN, start_on_host};
use shoal_load::process::{ManagedProcess, find_program};
use shoal_load::units::ms;

use super::{
    CompetitorOutcome, CompetitorTestbed, OBJECT, POLL_INTERVAL, hash, nodes_usage,
    torrent::Torrent,
};
use crate::connection::BenchConnection;
use crate::swarm::results::SwarmDownload;
use crate::swarm::{clients, netns};

/// The client.
pub(super) const ARIA2: &str = "aria2c";
/// The tracker.
pub(super) const TRACKER: &str = "opentracker";
const TRACKER_PORT: u16 = 6969;
const PEER_PORT: u16 = 6881;
/// The port of aria2's JSON-RPC, on each host's own loopback.
const RPC_PORT: u16 = 6800;
/// How long aria2 may take to start.
const START_DEADLINE: Duration = Duration::from_secs(60);
/// Time for the seeder to register with the tracker.
const TRACKER_SETTLE_TIME: Duration = Duration::from_secs(3);

/// Downloads the object with aria2 on all nodes at once.
pub(super) async fn run(testbed: &CompetitorTestbed<'_>) -> Result<CompetitorOutcome> {
    let (_tracker, _seeder, torrent) = start_tracker_and_seeder(testbed).await?;
    let mut clients = Vec::new();
    for host in testbed.nodes() {
        clients.push((host, start(testbed, host, "--pause=true", &torrent)?));
    }
    let mut rpcs = Vec::new();
    for (host, process) in &clients {
        rpcs.push(connect(host, process).await?);
    }
    tokio::time::sleep(TRACKER_SETTLE_TIME).await;
    let processes = || clients.iter().map(|(_, process)| process);
    let before = testbed.count_origin_bytes();
    let used = nodes_usage(processes());
    let clock = Clock::start();
    let downloads = clients.iter().zip(rpcs).map(async |((host, _), mut rpc)| {
        let ended = match call(&mut rpc, "aria2.unpauseAll", "[]").await {
            Ok(_) => {
                wait_until_complete(&mut rpc, testbed.scenario.size_bytes, testbed.scenario.limit())
                    .await
            }
            Err(error) => Err(error.to_string()),
        };
        let node = host.name.clone();
        let zone = host.zone.unwrap_or_default();
        SwarmDownload {
            node,
            zone,
            elapsed_ms: ms(clock.now()),
            failure: ended.err(),
            ..SwarmDownload::default()
        }
    });
    let mut gets = join_all(downloads).await;
    let sent_bytes = testbed.count_origin_bytes().saturating_sub(before);
    let used = Some(nodes_usage(processes()).since(used));
    drop(clients);
    testbed.compare_files(&mut gets, hash(&testbed.folder.join(ORIGIN).join(OBJECT))?);
    Ok(CompetitorOutcome { gets, sent_bytes, used })
}

/// Starts the tracker and the seeder, and returns them with the torrent file's path.
async fn start_tracker_and_seeder(
    testbed: &CompetitorTestbed<'_>,
) -> Result<(ManagedProcess, ManagedProcess, PathBuf)> {
    let host = testbed.lab.host(ORIGIN)?;
    let size_bytes = testbed.scenario.size_bytes;
    let folder = testbed.folder.join(ORIGIN);
    std::fs::create_dir_all(&folder)?;
    let path = format!("/o/{size_bytes}/torrent");
    clients::write_body(&path, File::create(folder.join(OBJECT))?)?;
    let url = format!("http://{}:{TRACKER_PORT}/announce", host.address);
    let torrent = Torrent::new(File::open(folder.join(OBJECT))?, OBJECT, &url)?;
    let at = testbed.folder.join("object.torrent");
    std::fs::write(&at, &torrent.file)?;
    // opentracker drops its privileges and chroots into this folder.
    let jail = testbed.folder.join("tracker");
    std::fs::create_dir_all(&jail)?;
    std::fs::write(jail.join("torrents"), format!("{}\n", torrent.info_hash))?;
    let address = host.address;
    let jail = jail.display();
    let args = format!("-i {address} -p {TRACKER_PORT} -P {TRACKER_PORT} -w /torrents -d");
    let args: Vec<_> = args.split(' ').map(str::to_owned).chain([jail.to_string()]).collect();
    let program = find_program(TRACKER, None).context(TRACKER)?;
    let tracker = start_on_host(host, &program, &args, &testbed.folder.join("tracker.log"))?;
    let seeder = start(testbed, host, "--bt-seed-unverified=true", &at)?;
    let has_all =
        wait_until_complete(&mut connect(host, &seeder).await?, size_bytes, START_DEADLINE).await;
    has_all.map_err(|error| {
        anyhow!("aria2's seeder is not ready: {error}; its log ends:\n{}", seeder.log_tail())
    })?;
    Ok((tracker, seeder, at))
}

/// Starts aria2 on a host, with unneeded features and all limits turned off.
fn start(
    testbed: &CompetitorTestbed<'_>,
    host: &LabHost,
    role_flag: &str,
    torrent: &Path,
) -> Result<ManagedProcess> {
    let args = [
        role_flag,
        "--no-conf=true",
        "--enable-rpc=true",
        &format!("--rpc-listen-port={RPC_PORT}"),
        &format!("--dir={}", testbed.folder.join(&host.name).display()),
        &format!("--listen-port={PEER_PORT}"),
        &format!("--stop-with-process={}", std::process::id()),
        "--disable-ipv6=true",
        "--enable-dht=false",
        "--bt-enable-lpd=false",
        "--enable-peer-exchange=true",
        "--bt-max-peers=0",
        "--seed-ratio=0.0",
        "--file-allocation=none",
        "--allow-overwrite=true",
        "--auto-save-interval=0",
        "--summary-interval=0",
        "--show-console-readout=false",
        "--console-log-level=warn",
        &torrent.display().to_string(),
    ];
    let program = find_program(ARIA2, None).context(ARIA2)?;
    let log = testbed.folder.join(format!("{}.{ARIA2}.log", host.name));
    start_on_host(host, &program, &args.map(str::to_owned), &log)
}

/// Connects to aria2 on a host, retrying until it answers.
async fn connect(host: &LabHost, process: &ManagedProcess) -> Result<BenchConnection> {
    let at = (Ipv4Addr::LOCALHOST, RPC_PORT).into();
    let connected =
        retry(POLL_INTERVAL, START_DEADLINE, async || netns::connect(host, at).await).await;
    connected.map_err(|_| anyhow!("{ARIA2} does not answer; its log ends:\n{}", process.log_tail()))
}

/// Waits until aria2 has all bytes of its only download, whether that is active or paused.
async fn wait_until_complete(
    aria2: &mut BenchConnection,
    size_bytes: u64,
    within: Duration,
) -> Result<(), String> {
    let is_complete = async || match completed_bytes(aria2).await {
        Ok(bytes) if bytes < size_bytes => {
            Err(format!("not complete within {} s", within.as_secs()))
        }
        ended => Ok(ended.map(drop)),
    };
    retry(POLL_INTERVAL, within, is_complete).await.flatten()
}

/// The bytes downloaded so far, or the download's error.
async fn completed_bytes(aria2: &mut BenchConnection) -> Result<u64, String> {
    let keys = r#"["completedLength","errorMessage"]"#;
    for (list, params) in [
        ("aria2.tellActive", format!("[{keys}]")),
        ("aria2.tellWaiting", format!("[0,1,{keys}]")),
        ("aria2.tellStopped", format!("[0,1,{keys}]")),
    ] {
        let found = call(aria2, list, &params).await.map_err(|error| error.to_string())?;
        let text = |key: &str| found[0][key].as_str().filter(|text| !text.is_empty());
        match (text("errorMessage"), text("completedLength")) {
            (Some(error), _) => return Err(error.to_owned()),
            (None, Some(bytes)) => return Ok(bytes.parse().unwrap_or_default()),
            (None, None) => {}
        }
    }
    Ok(0)
}

/// Calls a JSON-RPC method of aria2.
async fn call(aria2: &mut BenchConnection, method: &str, params: &str) -> io::Result<Value> {
    let call = format!(r#"{{"jsonrpc":"2.0","id":1,"method":"{method}","params":{params}}}"#);
    let answer = aria2.fetch_page("/jsonrpc", Some(call)).await?;
    Ok(serde_json::from_slice::<Value>(&answer)?["result"].take())
}

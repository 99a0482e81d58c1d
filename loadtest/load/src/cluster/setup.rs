//! Creates clusters with `shoal up`. That command either runs a whole cluster, or only prepares one
//! (certificates, configurations and initial votes) so that members can be started individually.

use std::net::TcpListener;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::Value;

use crate::process::ManagedProcess;

/// How long `shoal up` may take to print the cluster's description.
const UP_DEADLINE: Duration = Duration::from_secs(90);
/// The range searched for free ports. It lies below the default ports of `shoal up`, those of the
/// cluster tests, and ephemeral ports.
const PORTS: Range<u16> = 10_000..17_000;
/// The number of consecutive ports that `shoal up` may use, starting at its base port.
const PORTS_PER_CLUSTER: u16 = 600;

/// The cluster that `shoal up` should create.
#[derive(Clone, Debug)]
pub struct UpOptions {
    /// The program `shoal`.
    pub program: PathBuf,
    /// The working folder, created if necessary. The cluster's files go into its `tier` subfolder.
    pub folder: PathBuf,
    /// Number of super-nodes; with 0, the nodes have `role = "auto"`.
    pub super_nodes: u16,
    /// Number of nodes.
    pub nodes: u16,
    /// Base URL of the nodes' origin; the demo origin by default.
    pub origin: Option<String>,
    /// Plain text instead of mutual TLS.
    pub insecure: bool,
    /// Extra flags for `shoal up`.
    pub extra_args: Vec<String>,
}

/// The cluster as described by `shoal up --json`.
#[derive(Debug, Deserialize)]
pub struct UpOutput {
    /// Base URL of the origin.
    pub origin: String,
    /// The process ID of the demo origin, if one is used.
    pub demo_origin_pid: Option<u32>,
    /// The super-nodes.
    pub super_nodes: Vec<UpOutputMember>,
    /// The nodes.
    pub nodes: Vec<UpOutputMember>,
    /// Keeps other load tests out of the cluster's ports while its members are stopped.
    #[serde(skip)]
    _reservation: Option<TcpListener>,
}

/// One member as described by `shoal up --json`.
#[derive(Debug, Deserialize)]
pub struct UpOutputMember {
    /// The name of the member and of its folder.
    pub name: String,
    /// The process ID.
    pub pid: u32,
    /// Base URL of its edge, if it has one.
    pub edge: Option<String>,
    /// Base URL of its admin listener.
    pub admin: String,
    /// Its cluster address.
    pub cluster: String,
}

impl UpOutput {
    /// All members, super-nodes first.
    pub fn members(&self) -> impl Iterator<Item = &UpOutputMember> {
        self.super_nodes.iter().chain(&self.nodes)
    }
}

impl UpOptions {
    /// The folder of the member called `name`.
    pub fn member_folder(&self, name: &str) -> PathBuf {
        self.folder.join("tier").join(name)
    }

    /// The arguments of `shoal` that start the member called `name` by itself.
    pub fn member_args(&self, name: &str) -> Vec<String> {
        let config = self.member_folder(name).join("config.toml");
        let config = format!("--config={}", config.display());
        ["node", "--exit-with-parent", &config].map(str::to_owned).to_vec()
    }
}

/// Runs `shoal up` to create certificates and configurations, then stops it.
///
/// # Errors
/// When the cluster does not start.
pub async fn prepare_cluster(options: &UpOptions) -> Result<UpOutput> {
    let (mut up, facts) = start_cluster(options).await?;
    up.stop().await?;
    Ok(facts)
}

/// Starts a cluster with `shoal up`. It runs until the returned process is stopped.
///
/// # Errors
/// When the cluster does not start.
pub async fn start_cluster(options: &UpOptions) -> Result<(ManagedProcess, UpOutput)> {
    let UpOptions { program, folder, super_nodes, nodes, origin, insecure, extra_args } = options;
    std::fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
    let (base_port, reservation) = reserve_ports()?;
    let mut args = vec![
        "up".to_owned(),
        "--json".to_owned(),
        format!("--base-port={base_port}"),
        format!("--data-dir={}", folder.join("tier").display()),
        origin.as_ref().map_or("--demo-origin".to_owned(), |url| format!("--origin={url}")),
    ];
    match super_nodes {
        0 => args.push(format!("--auto={nodes}")),
        _ => args.extend([format!("--nodes={nodes}"), format!("--super-nodes={super_nodes}")]),
    }
    args.extend(insecure.then(|| "--insecure".to_owned()));
    args.extend_from_slice(extra_args);
    let mut up = ManagedProcess::start("shoal up", program, &args, &folder.join("up.log"), true)?;
    match up.read_json_line(UP_DEADLINE).await {
        Ok(facts) => Ok((up, UpOutput { _reservation: Some(reservation), ..facts })),
        Err(error) => {
            up.stop().await?;
            Err(error)
        }
    }
}

/// The ID of the cluster that was prepared in `folder`.
///
/// # Errors
/// When it cannot be read.
pub fn cluster_id(folder: &Path) -> Result<String> {
    let path = folder.join("tier").join("cluster.json");
    let text = std::fs::read(&path).with_context(|| path.display().to_string())?;
    let record: Value = serde_json::from_slice(&text)?;
    record["cluster_id"].as_str().map(str::to_owned).context("cluster.json has no cluster_id")
}

/// Finds the start of a range of free ports. A cluster binds its ports only later, so the returned
/// listener reserves the range by holding its last port, which `shoal up` does not use. Each process
/// and call starts its search at a different range.
fn reserve_ports() -> Result<(u16, TcpListener)> {
    static CALLS: AtomicU32 = AtomicU32::new(0);
    let mut bases: Vec<u16> = PORTS.step_by(PORTS_PER_CLUSTER.into()).collect();
    // The last range may be incomplete.
    bases.pop();
    let turn = std::process::id().wrapping_add(CALLS.fetch_add(1, Relaxed)) as usize;
    let begin = turn % bases.len();
    bases.rotate_left(begin);
    let bind = |port| TcpListener::bind(("127.0.0.1", port)).ok();
    let found = bases.into_iter().find_map(|base| {
        let last = base + PORTS_PER_CLUSTER - 1;
        let reservation = bind(last)?;
        (base..last).all(|port| bind(port).is_some()).then_some((base, reservation))
    });
    found.with_context(|| {
        let Range { start, end } = PORTS;
        format!("no free ports for a tier between {start} and {end}; stop what listens there")
    })
}

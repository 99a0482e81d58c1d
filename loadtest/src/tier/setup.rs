//! Clusters as `shoal up` makes them. It runs a whole cluster, or lays one out and ends: certificates,
//! configurations and first votes, with which members can be started one by one.

use std::net::TcpListener;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::Value;

use crate::process::Process;

/// For `shoal up` to tell its facts.
const UP_DEADLINE: Duration = Duration::from_secs(90);
/// Where ports are looked for: below those of `shoal up` by default, of the tests of clusters, and of
/// clients' connections.
const PORTS: Range<u16> = 10_000..17_000;
/// Ports that `shoal up` may use, from the first one on.
const PORTS_PER_CLUSTER: u16 = 600;

/// What `shoal up` is to lay out.
#[derive(Clone, Debug)]
pub struct UpOptions {
    /// The program `shoal`.
    pub program: PathBuf,
    /// A folder, which is made; what is laid out is in `tier` below it.
    pub folder: PathBuf,
    /// Super-nodes.
    pub super_nodes: u16,
    /// Nodes.
    pub nodes: u16,
    /// Base URL of the nodes' origin; one of its own when left out.
    pub origin: Option<String>,
    /// Plain text in place of mutual TLS.
    pub insecure: bool,
    /// More flags.
    pub more: Vec<String>,
}

/// What was laid out.
#[derive(Debug, Deserialize)]
pub struct Facts {
    /// Base URL of the origin.
    pub origin: String,
    /// Its process, where it is the cluster's own.
    pub demo_origin_pid: Option<u32>,
    /// Its super-nodes.
    pub super_nodes: Vec<MemberFacts>,
    /// Its nodes.
    pub nodes: Vec<MemberFacts>,
}

/// One member.
#[derive(Debug, Deserialize)]
pub struct MemberFacts {
    /// Its name, and that of its folder.
    pub name: String,
    /// Its process.
    pub pid: u32,
    /// Base URL of its edge, where it has one.
    pub edge: Option<String>,
    /// Base URL of its admin listener.
    pub admin: String,
    /// Its cluster address.
    pub cluster: String,
}

impl Facts {
    /// All of them, super-nodes first.
    pub fn members(&self) -> impl Iterator<Item = &MemberFacts> {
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

/// Has `shoal up` make certificates and configurations, and end.
///
/// # Errors
/// When it does not come up.
pub async fn up(options: &UpOptions) -> Result<Facts> {
    let (mut up, facts) = stay_up(options).await?;
    up.stop().await?;
    Ok(facts)
}

/// Has `shoal up` run a cluster, until the process is stopped.
///
/// # Errors
/// When it does not come up.
pub async fn stay_up(options: &UpOptions) -> Result<(Process, Facts)> {
    let UpOptions { program, folder, super_nodes, nodes, origin, insecure, more } = options;
    std::fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
    let mut args = vec![
        "up".to_owned(),
        "--json".to_owned(),
        format!("--nodes={nodes}"),
        format!("--super-nodes={super_nodes}"),
        format!("--base-port={}", base_port()?),
        format!("--data-dir={}", folder.join("tier").display()),
        origin.as_ref().map_or("--demo-origin".to_owned(), |url| format!("--origin={url}")),
    ];
    args.extend(insecure.then(|| "--insecure".to_owned()));
    args.extend_from_slice(more);
    let mut up = Process::start("shoal up", program, &args, &folder.join("up.log"), true)?;
    match up.says(UP_DEADLINE).await {
        Ok(facts) => Ok((up, facts)),
        Err(error) => {
            up.stop().await?;
            Err(error)
        }
    }
}

/// The id of the cluster that was laid out in `folder`.
///
/// # Errors
/// When it cannot be read.
pub fn cluster_id(folder: &Path) -> Result<String> {
    let path = folder.join("tier").join("cluster.json");
    let text = std::fs::read(&path).with_context(|| path.display().to_string())?;
    let record: Value = serde_json::from_slice(&text)?;
    record["cluster_id"].as_str().map(str::to_owned).context("cluster.json has no cluster_id")
}

/// A first port from which on all are free. Processes and calls begin their search at different
/// ports, since a cluster binds its ports only later.
fn base_port() -> Result<u16> {
    static CALLS: AtomicU32 = AtomicU32::new(0);
    let mut bases: Vec<u16> = PORTS.step_by(PORTS_PER_CLUSTER.into()).collect();
    // The last one may lack some.
    bases.pop();
    let turn = std::process::id().wrapping_add(CALLS.fetch_add(1, Relaxed)) as usize;
    let begin = turn % bases.len();
    bases.rotate_left(begin);
    let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let found = bases.into_iter().find(|base| (*base..base + PORTS_PER_CLUSTER).all(is_free));
    found.with_context(|| {
        let Range { start, end } = PORTS;
        format!("no free ports for a tier between {start} and {end}; end what listens there")
    })
}

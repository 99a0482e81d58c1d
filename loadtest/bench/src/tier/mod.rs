//! A tier of real super-node processes on loopback, and simulated members that talk to it as nodes
//! do: with mutual TLS, one session each, and announcements under their own identity.
//!
//! `shoal up` prepares the tier (certificates, configurations, initial votes). After that the
//! super-nodes run as children of this process, so that they can be killed and restarted.
//!
//! Apart from sessions, only `wire` knows the index's messages.

pub mod fleet;
pub mod member;
pub mod pauses;
pub mod wire;

use std::path::PathBuf;

use anyhow::Result;
use shoal_load::cluster::setup::{self, UpOptions, UpOutputMember};
use shoal_load::process::{ManagedProcess, usage};
use shoal_node::ca::CertificateAuthority;

/// Log level of the super-nodes. Per-request logging would distort measurements.
const LOG_LEVEL: &str = "--log-level=warn";

/// One super-node.
#[derive(Debug)]
pub struct SuperNodeProcess {
    /// The super-node's name and addresses.
    pub facts: UpOutputMember,
    /// The data directory.
    pub data: PathBuf,
    /// The process, which may have exited.
    pub process: ManagedProcess,
}

/// A running tier of super-nodes.
#[derive(Debug)]
pub struct LocalTier {
    /// The super-nodes, in the order of their numbers.
    pub super_nodes: Vec<SuperNodeProcess>,
    /// The cluster's id.
    pub cluster_id: String,
    options: UpOptions,
}

impl LocalTier {
    /// Prepares and starts a tier.
    ///
    /// # Errors
    /// When the tier does not start.
    pub async fn start(options: UpOptions) -> Result<Self> {
        let facts = setup::prepare_cluster(&options).await?;
        let super_nodes = facts.super_nodes.into_iter().map(|facts| {
            let data = options.member_folder(&facts.name).join("data");
            Ok(SuperNodeProcess { process: start_member(&options, &facts.name)?, facts, data })
        });
        let super_nodes = super_nodes.collect::<Result<_>>()?;
        let cluster_id = setup::cluster_id(&options.folder)?;
        Ok(Self { super_nodes, cluster_id, options })
    }

    /// Stops super-node number `at` if it is running, and starts it again.
    ///
    /// # Errors
    /// When it cannot be stopped or started.
    pub async fn restart(&mut self, at: usize) -> Result<()> {
        let one = &mut self.super_nodes[at];
        one.process.stop().await?;
        one.process = start_member(&self.options, &one.facts.name)?;
        Ok(())
    }

    /// Starts the node called `name`, which `shoal up` must have prepared.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start_node(&self, name: &str) -> Result<ManagedProcess> {
        start_member(&self.options, name)
    }

    /// Resource usage of each super-node, in order.
    pub fn usage(&self) -> Vec<usage::ResourceUsage> {
        self.super_nodes.iter().map(|one| usage::read_process(one.process.pid())).collect()
    }

    /// The CA that issues members' certificates; `None` without TLS.
    ///
    /// # Errors
    /// When its files cannot be read.
    pub fn authority(&self) -> Result<Option<CertificateAuthority>> {
        if self.options.insecure {
            return Ok(None);
        }
        // The subject that `shoal up` uses.
        let subject = format!("Shoal throw-away CA of {}", self.cluster_id);
        Ok(Some(CertificateAuthority::open(&self.options.member_folder("ca"), &subject)?))
    }
}

fn start_member(options: &UpOptions, name: &str) -> Result<ManagedProcess> {
    let mut args = options.member_args(name);
    args.push(LOG_LEVEL.to_owned());
    let log = options.folder.join(format!("{name}.log"));
    ManagedProcess::start(name, &options.program, &args, &log, false)
}

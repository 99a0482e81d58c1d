//! The regions of a scenario: clusters that have the scenario's cluster as their parent, behind long links.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use shoal_base::{clock, files};
use shoal_node::admin::{Trust, gather};

use super::link::LongLink;
use super::{PlayCluster, STATUS_DEADLINE, send_signal};
use crate::clock::retry;
use crate::cluster::setup::{self, UpOptions, UpOutput};
use crate::process::ManagedProcess;
use crate::scenario::play::ScenarioCluster;

/// The file with a region's token, in its directory of secrets.
const TOKEN_FILE: &str = "parent-token";
/// How long a region waits for its parent before it fetches from the origin, in milliseconds.
const FAILOVER_MS: u64 = 2_000;
/// Poll interval and overall timeout until all regions follow their parent.
const FOLLOW_PAUSE: Duration = Duration::from_millis(250);
const FOLLOW_DEADLINE: Duration = Duration::from_secs(60);

/// A running region.
#[derive(Debug)]
pub(super) struct PlayRegion {
    name: String,
    process: ManagedProcess,
    facts: UpOutput,
    link: LongLink,
}

impl PlayRegion {
    /// The base URLs of its edges.
    pub(super) fn edges(&self) -> impl Iterator<Item = &String> {
        self.facts.nodes.iter().filter_map(|node| node.edge.as_ref())
    }

    pub(super) async fn stop(&mut self) -> Result<()> {
        self.process.stop().await.map(drop)
    }
}

impl PlayCluster {
    /// Starts the scenario's regions, and waits until they follow this cluster's purges.
    pub(super) async fn start_regions(
        &mut self,
        cluster: &ScenarioCluster,
        parent: &UpOptions,
    ) -> Result<()> {
        let regions = cluster.list_regions().map_err(anyhow::Error::msg)?;
        if regions.is_empty() {
            return Ok(());
        }
        let names: Vec<_> = regions.iter().map(|(name, _)| *name).collect();
        self.set_site(&format!("regions={names:?}")).await?;
        for (name, round_trip) in regions {
            let secrets = self.issue_token(name, parent)?;
            let edges = self.members.iter().filter_map(|member| member.edge.as_ref());
            let edges = edges.map(|url| url.trim_start_matches("http://").parse());
            let link = LongLink::start(edges.collect::<Result<_, _>>()?, round_trip).await?;
            let mut options = UpOptions {
                folder: parent.folder.join(format!("region-{name}")),
                super_nodes: 1,
                origin: Some(format!("http://{}", link.address)),
                ..parent.clone()
            };
            options.extra_args.retain(|flag| !flag.starts_with("--demo-origin"));
            options.extra_args.extend([
                format!("--secrets-dir={}", secrets.display()),
                format!("--site=parent_token={TOKEN_FILE}"),
                format!("--site=more_origins=[{:?}]", self.origin),
                format!("--site=first_byte_timeout_ms={FAILOVER_MS}"),
            ]);
            let (process, facts) = setup::start_cluster(&options).await?;
            self.regions.push(PlayRegion { name: name.to_owned(), process, facts, link });
        }
        retry(FOLLOW_PAUSE, FOLLOW_DEADLINE, async || self.check_regions_follow().await).await
    }

    /// Creates a region's token, and makes this cluster's nodes accept it. Returns the token's directory.
    fn issue_token(&self, region: &str, parent: &UpOptions) -> Result<PathBuf> {
        let secrets = parent.folder.join(format!("secrets-{region}"));
        let file = secrets.join(TOKEN_FILE);
        let token = format!("{:016x}{:016x}", clock::random_u64()?, clock::random_u64()?);
        files::make_folder(&secrets)?;
        files::write_atomically(&file, token.as_bytes(), files::SECRET_MODE)?;
        let path = toml::Value::from(file.display().to_string());
        for node in self.members.iter().filter(|member| !member.is_super()) {
            let config = parent.member_folder(&node.name).join("config.toml");
            let mut config = OpenOptions::new().append(true).open(config)?;
            let scopes = "scopes = [\"follow:site=default\"]";
            writeln!(config, "\n[[admin.tokens]]\nname = {region:?}\nfile = {path}\n{scopes}")?;
            send_signal(node.pid, Signal::HUP)?;
        }
        Ok(secrets)
    }

    async fn check_regions_follow(&self) -> Result<()> {
        let mut current = 0;
        for admin in self.admins() {
            let status = gather::fetch_status((admin, &Trust::System), STATUS_DEADLINE).await;
            let status = status.map_err(anyhow::Error::msg)?;
            current += status.regions.iter().filter(|region| region.state == "current").count();
        }
        ensure!(current >= self.regions.len(), "only {current} regions follow their parent");
        Ok(())
    }

    /// Severs or restores the link between a region and this cluster.
    pub(super) fn sever_region(&self, name: &str, is_severed: bool) -> Result<()> {
        let region = self.regions.iter().find(|region| region.name == name);
        region
            .with_context(|| format!("{name}: there is no such region"))?
            .link
            .set_severed(is_severed);
        Ok(())
    }
}

//! Applies a scenario's limits before its load begins: the origin's capacity and the site's budget.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use http::Method;

use super::PlayCluster;
use crate::scenario::play::ScenarioCluster;

/// Timeout for `shoal site set`, which waits until all nodes have applied the change.
const SITE_DEADLINE: Duration = Duration::from_secs(60);

impl PlayCluster {
    pub(super) async fn apply_limits(&self, cluster: &ScenarioCluster) -> Result<()> {
        let keys = [("workers", cluster.origin_workers), ("work-ms", cluster.origin_work_ms)];
        let query = keys.iter().filter_map(|(key, value)| Some(format!("{key}={}", (*value)?)));
        let query = query.collect::<Vec<_>>().join("&");
        if !query.is_empty() {
            self.control_origin(Method::POST, &format!("capacity?{query}")).await?;
        }
        let Some(budget) = &cluster.budget else { return Ok(()) };
        self.set_site(&format!("budget={budget}")).await.context("cluster.budget")
    }

    /// Changes the site by an assignment of `shoal site set`.
    pub(super) async fn set_site(&self, assignment: &str) -> Result<()> {
        let admin = self.admins().next().context("the cluster has no node")?;
        let mut command = tokio::process::Command::new(&self.program);
        command.args(["site", "set", "default", assignment, "--admin", admin]);
        command.arg("--token-file").arg(&self.token_file).kill_on_drop(true);
        let output = tokio::time::timeout(SITE_DEADLINE, command.output()).await;
        let output = output.context("`shoal site set` did not finish")??;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{assignment}: {}", errors.trim());
        Ok(())
    }
}

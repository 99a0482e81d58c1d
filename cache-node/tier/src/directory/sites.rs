//! Reads and changes the cluster's sites. The site table that this node uses to serve requests
//! arrives separately, on its session.

use shoal_proto::limits::{RPC_DEADLINE_MS, SITES_APPLY_MS, WRITE_DEADLINE_MS};
use shoal_proto::wire::v1;
use shoal_proto::{ObjectKey, RpcError};

use super::Directory;
use super::homes::{Deadline, SuperNodeClient};
use crate::{ms, support};

impl Directory {
    /// All sites, read linearizably.
    ///
    /// # Errors
    /// When no super-node could read them in time.
    pub async fn sites(&self) -> Result<v1::SiteTable, RpcError> {
        let request = v1::SitesRequest { node_id: self.config.me.node_id };
        let deadline = Deadline::new(ms(WRITE_DEADLINE_MS), ms(2 * RPC_DEADLINE_MS));
        self.call(&self.any_key(), deadline, &request, SuperNodeClient::sites).await
    }

    /// Changes sites; returns when all reachable nodes have applied the change. The change may have
    /// been made even if an error is returned.
    ///
    /// # Errors
    /// When the tier could not commit it in time, or a member cannot read a site.
    pub async fn change_sites(
        &self,
        change: v1::ChangeSites,
    ) -> Result<v1::ChangeSitesReply, RpcError> {
        // The super-node checks this too, but it may be of an earlier version.
        let members = self.view().members;
        let version = self.config.me.build_version();
        support::check_members(&self.channels, &members, version, &change.put).await?;
        let request =
            v1::ChangeSitesRequest { node_id: self.config.me.node_id, change: Some(change) };
        let deadline = WRITE_DEADLINE_MS + u64::from(SITES_APPLY_MS) + RPC_DEADLINE_MS;
        self.call(&self.any_key(), deadline, &request, SuperNodeClient::change_sites).await
    }

    /// A key for requests that every super-node can answer. It spreads the nodes over the tier.
    pub(crate) fn any_key(&self) -> ObjectKey {
        ObjectKey::new(*blake3::hash(&self.config.me.node_id.to_be_bytes()).as_bytes())
    }
}

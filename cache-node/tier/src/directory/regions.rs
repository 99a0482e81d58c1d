//! A node's calls for the purges that travel between clusters. `supernode/regions` answers them.

use shoal_base::clock;
use shoal_base::membership::{ClusterView, placement};
use shoal_base::rpc::with_deadline;
use shoal_proto::limits::{FEED_HOLD_MS, RPC_DEADLINE_MS, SESSION_LEASE_MS};
use shoal_proto::wire::v1;
use shoal_proto::{ObjectKey, RpcError};
use tonic::{Response, Status};

use super::Directory;
use super::homes::{SuperNodeClient, should_fail_over};
use crate::{as_ms, ms};

/// Pause before the leader is called again, in milliseconds.
const RETRY_PAUSE_MS: u64 = 100;

impl Directory {
    /// Whether this is the node that follows a site's parent, and reports on its regions. While views
    /// differ, two nodes may do so, which only repeats purges.
    pub fn is_envoy(&self, site: &str) -> bool {
        let key = ObjectKey::new(*blake3::hash(site.as_bytes()).as_bytes());
        let view = self.view();
        let able = view.nodes_up().filter(|it| !it.is_before_0_5()).map(|it| it.id);
        self.has_session_lease() && placement::first(&key, able) == Some(self.node_id())
    }

    /// Passes a region's request to the leader.
    ///
    /// # Errors
    /// When no leader answers, or too few nodes confirm the fences.
    pub async fn read_feed(
        &self,
        request: v1::ReadFeedRequest,
    ) -> Result<v1::ReadFeedReply, RpcError> {
        let request = &v1::ReadFeedRequest { node_id: self.config.me.node_id, ..request };
        let call =
            |mut client: SuperNodeClient, _| async move { client.read_feed(request.clone()).await };
        self.call_leader(FEED_HOLD_MS + u64::from(SESSION_LEASE_MS), call).await
    }

    /// Returns how far a site's regions are, after waiting at most `wait_ms` until they have confirmed
    /// `position`. For position 0, it counts the fences that each lacks.
    ///
    /// # Errors
    /// When no leader answers.
    pub async fn list_regions(
        &self,
        site: &str,
        regions: &[String],
        position: u64,
        wait_ms: u32,
    ) -> Result<Vec<v1::RegionProgress>, RpcError> {
        let call = |mut client: SuperNodeClient, left_ms: u64| {
            let request = v1::ListRegionsRequest {
                node_id: self.config.me.node_id,
                site: site.to_owned(),
                regions: regions.to_vec(),
                position,
                wait_ms: u32::try_from(left_ms).unwrap_or(wait_ms),
            };
            async move { client.list_regions(request).await }
        };
        Ok(self.call_leader(wait_ms.into(), call).await?.regions)
    }

    /// Saves a site's cursor at most voters, unless it is `None`. Returns the newest saved one.
    ///
    /// # Errors
    /// When too few voters answer.
    pub async fn keep_cursor(
        &self,
        site: &str,
        cursor: Option<String>,
    ) -> Result<v1::KeepCursorReply, RpcError> {
        let request = &v1::KeepCursorRequest {
            node_id: self.config.me.node_id,
            site: site.to_owned(),
            cursor,
        };
        let replies =
            self.call_voters(|mut client| async move { client.keep_cursor(request.clone()).await });
        let newest =
            replies.await?.into_iter().max_by_key(|it| (it.saved_position, it.cursor.is_empty()));
        Ok(newest.unwrap_or_default())
    }

    /// Calls the leader, and the next one if it changes. `call` gets the rest of `wait_ms`.
    async fn call_leader<T, F>(
        &self,
        wait_ms: u64,
        call: impl Fn(SuperNodeClient, u64) -> F,
    ) -> Result<T, RpcError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let begun = clock::monotonic();
        let find_left_ms = || wait_ms.saturating_sub(as_ms(clock::since(begun)));
        loop {
            let view = self.view();
            let mut views = self.watch_view();
            let is_replaced = |new: &ClusterView| new.leader != view.leader;
            let replaced = async { drop(views.wait_for(is_replaced).await) };
            let attempt = async {
                let leader = view.leader.and_then(|id| view.member(id));
                let leader = leader.ok_or_else(|| RpcError::retry("no leader is known"))?;
                let left_ms = find_left_ms();
                let called = call(self.index_client(leader)?, left_ms);
                with_deadline(ms(left_ms + RPC_DEADLINE_MS), called).await
            };
            let result = tokio::select! {
                result = attempt => result,
                () = replaced => Err(RpcError::retry("the leader has changed")),
            };
            if !result.as_ref().is_err_and(should_fail_over) || find_left_ms() == 0 {
                return result;
            }
            tokio::time::sleep(ms(RETRY_PAUSE_MS)).await;
        }
    }
}

//! Transfers leadership to another voter.
//!
//! The library cannot cancel a transfer: the leader stops its heartbeats at once, and the successor
//! has only a second to sync the rest of the log. If it takes longer, an election
//! follows, which any voter may win. The leader therefore first pauses writes until the successor
//! has synced the whole log. If the successor does not, the leader resumes writes and stays.

use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftMetrics;
use shoal_proto::{NodeId, RpcError};

use super::wire::Types;
use super::{Raft, TierState, closed};

/// Longest pause of writes while the successor catches up, in milliseconds.
const CATCH_UP_DEADLINE_MS: u64 = 1_000;
/// Longest wait for a new leader, in milliseconds.
const TRANSFER_DEADLINE_MS: u64 = 2_000;

impl Raft {
    /// Hands leadership over to the voter with the longest log, before a graceful stop. Does
    /// nothing if this super-node is not the leader, or the only voter.
    ///
    /// # Errors
    /// `Retry` when no voter caught up or took over in time. This super-node may still lead.
    pub async fn transfer_leader_away(&self) -> Result<(), RpcError> {
        let metrics = self.core.metrics().borrow_watched().clone();
        let replicated = metrics.replication.unwrap_or_default().into_iter();
        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
        let others = replicated.filter(|(id, _)| *id != self.me.0 && voters.contains(id));
        let successor = if self.is_leader() { others.max_by_key(|(_, upto)| *upto) } else { None };
        match successor {
            Some((successor, _)) => self.transfer_leadership(NodeId(successor)).await.map(drop),
            None => Ok(()),
        }
    }

    /// Transfers leadership to `successor`. Returns the new leader, which is another voter if
    /// `successor` lost the election.
    ///
    /// # Errors
    /// `Retry` when `successor` did not catch up, so that this super-node is still the leader, or
    /// when no voter took over in time.
    pub(super) async fn transfer_leadership(&self, successor: NodeId) -> Result<NodeId, RpcError> {
        self.start_transfer(successor).await?;
        let mut tier = self.watch();
        let has_moved = |now: &TierState| now.leader.is_some_and(|leader| leader != self.me);
        let moved =
            tokio::time::timeout(self.stretch(TRANSFER_DEADLINE_MS), tier.wait_for(has_moved))
                .await;
        let leader = moved.ok().and_then(Result::ok).and_then(|now| now.leader);
        leader.ok_or_else(|| RpcError::retry("no voter took over leadership in time"))
    }

    /// Pauses writes until `successor` has the whole log, and then starts the transfer.
    async fn start_transfer(&self, successor: NodeId) -> Result<(), RpcError> {
        let start = async {
            let _paused = self.write_gate.write().await;
            let mut metrics = self.core.metrics();
            while is_behind(&metrics.borrow_watched(), successor) {
                metrics.changed().await.map_err(|_| closed("stopped"))?;
            }
            self.core.trigger().transfer_leader(successor.0).await.map_err(closed)
        };
        let deadline = self.stretch(CATCH_UP_DEADLINE_MS);
        let deadline_ms = deadline.as_millis();
        tokio::time::timeout(deadline, start).await.unwrap_or_else(|_| {
            Err(RpcError::retry(format!(
                "super-node {successor} did not catch up within {deadline_ms} ms; check \
                 its disk and network, or choose another voter"
            )))
        })
    }
}

/// Whether `follower` has not yet acknowledged the last entry. False on a former leader, which
/// ignores a transfer.
fn is_behind(metrics: &RaftMetrics<Types>, follower: NodeId) -> bool {
    let Some(replication) = &metrics.replication else { return false };
    let matched = replication.get(&follower.0).copied().flatten();
    matched.map(|id| id.index) < metrics.last_log_index
}

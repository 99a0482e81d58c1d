//! Stops a super-node whose log has forked from that of a caller.
//!
//! A majority that was restored from snapshots commits new entries at positions that another voter has
//! already applied. Raft assumes that committed entries match, and would continue one log with the
//! other. The super-node stops instead, and keeps its data for `shoal recover --restored`.
//!
//! Terms reveal a fork from a leader's first entry on. Spans reveal it if both logs use the same terms.

use std::cmp::Ordering;
use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;
use shoal_proto::RpcError;
use shoal_proto::wire::v1;
use tonic::Request;

use super::wire::log_id_to_wire;
use super::{Raft, StopReason, closed};

/// The header with the summary of the caller's applied log. Earlier versions send none.
pub(super) const LOG_HEADER: &str = "shoal-log-bin";

impl Raft {
    /// Checks the spans of a caller that has the same tier and generation.
    pub(super) fn check_spans<T>(self: &Arc<Self>, request: &Request<T>) -> Result<(), RpcError> {
        let summary = request.metadata().get_bin(LOG_HEADER).and_then(|it| it.to_bytes().ok());
        if summary.is_some_and(|summary| self.state.index.is_forked_from(&summary)) {
            return Err(self.stop_at_fork());
        }
        Ok(())
    }

    /// Checks that a leader's log can contain the last entry that this super-node has applied.
    pub(super) async fn check_terms(
        self: &Arc<Self>,
        append: &v1::AppendRequest,
    ) -> Result<(), RpcError> {
        let applied = self.core.metrics().borrow_watched().last_applied;
        let Some(applied) = applied.map(log_id_to_wire) else { return Ok(()) };
        let fits = |id: Option<v1::LogId>| id.is_none_or(|id| can_share_log(id, applied));
        if fits(append.previous) && append.entries.iter().all(|entry| fits(entry.log_id)) {
            return Ok(());
        }
        // A former leader may lack committed entries, and the library refuses it.
        let vote = self.core.with_raft_state(|state| *state.vote_ref()).await.map_err(closed)?;
        if append.vote.is_none_or(|leader| leader.term < vote.leader_id.term.max(applied.term)) {
            return Ok(());
        }
        Err(self.stop_at_fork())
    }

    fn stop_at_fork(self: &Arc<Self>) -> RpcError {
        self.stop_permanently(StopReason::Restored);
        RpcError::denied(StopReason::Restored)
    }
}

/// PURE. Whether one log can have both entries. Terms never decrease along a log.
fn can_share_log(left: v1::LogId, right: v1::LogId) -> bool {
    let terms = left.term.cmp(&right.term);
    terms == Ordering::Equal || terms == left.index.cmp(&right.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_term_needs_a_later_position() {
        let fits = |term, index| {
            can_share_log(v1::LogId { term, index }, v1::LogId { term: 2, index: 50 })
        };
        assert!(fits(1, 49) && fits(2, 49) && fits(2, 50) && fits(2, 51) && fits(3, 51));
        assert!(!fits(3, 49) && !fits(3, 50) && !fits(1, 50) && !fits(1, 51));
    }
}

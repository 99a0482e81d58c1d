//! Watches the peers that have failed a call while the session fails. A node queries only nine peers
//! regularly, so any other one that hangs would stay a home and an owner, and delay misses.
//!
//! A probe carries no writes, and its vote is not used. It therefore never delays the peer lease.

use std::collections::VecDeque;

use futures::future::{join, join_all};
use shoal_proto::NodeId;
use shoal_proto::limits::HEARTBEAT_MS;
use shoal_proto::wire::v1;

use super::super::Directory;
use super::consult::FAILURES_MAX;
use crate::ms;

/// Most probes in one round.
const PROBES_MAX: usize = 16;

/// PURE. The members to probe, each with the number of its failed probes.
#[derive(Debug, Default)]
pub(super) struct SuspectedPeers(VecDeque<(NodeId, u32)>);

impl SuspectedPeers {
    fn insert(&mut self, id: NodeId) {
        if self.0.iter().all(|(known, _)| *known != id) {
            self.0.push_back((id, 0));
        }
    }

    /// Peers that still count as up come first, since they delay requests. The others take turns.
    fn select_probed(&mut self) -> Vec<NodeId> {
        self.0.make_contiguous().sort_by_key(|(_, failures)| *failures >= FAILURES_MAX);
        let probed: Vec<_> = self.0.iter().take(PROBES_MAX).map(|(id, _)| *id).collect();
        self.0.rotate_left(probed.len());
        probed
    }

    /// Returns whether the peer counts as down.
    fn record_failure(&mut self, id: NodeId) -> bool {
        let Some((_, failures)) = self.0.iter_mut().find(|(known, _)| *known == id) else {
            return false;
        };
        *failures = failures.saturating_add(1);
        *failures >= FAILURES_MAX
    }

    fn remove(&mut self, id: NodeId) {
        self.0.retain(|(known, _)| *known != id);
    }
}

impl Directory {
    /// Has a member probed until it answers.
    pub(in crate::directory) fn suspect_peer(&self, id: NodeId) {
        self.witness.suspects.lock().insert(id);
    }

    /// Runs for one outage, until it is dropped.
    pub(super) async fn probe_suspects(&self) {
        *self.witness.suspects.lock() = SuspectedPeers::default();
        loop {
            let probed = self.witness.suspects.lock().select_probed();
            let probes = join_all(probed.into_iter().map(|id| self.probe_suspect(id)));
            join(probes, tokio::time::sleep(ms(HEARTBEAT_MS.into()))).await;
        }
    }

    async fn probe_suspect(&self, id: NodeId) {
        let peer = self.view().member(id).map(v1::NodeInfo::from);
        let Some(peer) = peer else {
            self.witness.suspects.lock().remove(id);
            return;
        };
        if let Ok(reply) = self.send_consult(&peer, self.fence_position(), None, u64::MAX).await {
            self.witness.suspects.lock().remove(id);
            self.record_returned(Vec::from_iter(reply.node), true);
            return;
        }
        let is_down = self.witness.suspects.lock().record_failure(id);
        if is_down && self.may_rely_on_peers() {
            self.record_silent(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_new_suspect_is_probed_in_every_round_while_those_that_are_down_take_turns() {
        let mut suspects = SuspectedPeers::default();
        for id in (1..=40).map(NodeId) {
            suspects.insert(id);
            for failures in 1..=FAILURES_MAX {
                assert_eq!(suspects.record_failure(id), failures == FAILURES_MAX);
            }
        }
        let mut seen = BTreeSet::new();
        for _ in 0..3 {
            suspects.insert(NodeId(41));
            let probed = suspects.select_probed();
            assert_eq!((probed[0], probed.len()), (NodeId(41), PROBES_MAX));
            seen.extend(probed);
        }
        assert_eq!(seen.len(), 41);
        suspects.remove(NodeId(1));
        suspects.insert(NodeId(1));
        assert!(!suspects.record_failure(NodeId(1)), "an answer resets the count");
    }
}

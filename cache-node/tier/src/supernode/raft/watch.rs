//! The state of the tier as a super-node knows it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use openraft::async_runtime::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::metrics::RaftMetrics;
use shoal_base::clock;
use shoal_base::metrics::IndexMetrics;
use shoal_base::tasks::Tasks;
use shoal_proto::NodeId;
use tokio::sync::watch;

use super::RaftCore;
use super::wire::Types;
use crate::gauge;

/// The tier as one super-node knows it.
#[derive(Clone, Debug, Default)]
pub struct TierState {
    /// The known leader, which may already be lost. `None` if this super-node no longer takes part.
    pub leader: Option<NodeId>,
    /// The term.
    pub term: u64,
    /// The last position applied here.
    pub applied: u64,
    /// The voters.
    pub voters: BTreeSet<NodeId>,
    /// The super-nodes without a vote.
    pub learners: BTreeSet<NodeId>,
    /// The learners that must not become voters by themselves.
    pub held_back: BTreeSet<NodeId>,
    /// On the leader: since when it is known to be the leader.
    pub led_since: Option<Instant>,
    /// On the leader: when a quorum last confirmed it.
    pub quorum_acked: Option<Instant>,
    /// On the leader: when each other super-node last answered.
    pub heartbeats: BTreeMap<NodeId, Option<Instant>>,
    /// Why this super-node has stopped: its disk failed, or it was shut down.
    pub failed: Option<String>,
    /// Its disk failed. It may work again after a restart.
    pub disk_failed: bool,
}

impl TierState {
    /// Whether this super-node is a voter or a learner.
    pub fn has(&self, id: NodeId) -> bool {
        self.voters.contains(&id) || self.learners.contains(&id)
    }

    /// Whether at most the applied position and the times of answers differ.
    fn has_same_roles(&self, other: &Self) -> bool {
        (self.leader, self.term, &self.failed) == (other.leader, other.term, &other.failed)
            && (&self.voters, &self.learners) == (&other.voters, &other.learners)
            && self.held_back == other.held_back
    }

    /// On the leader: the minimum time for which another super-node has been silent.
    pub fn silence(&self, id: NodeId, now: Instant) -> Duration {
        let heard = self.heartbeats.get(&id).copied().flatten().max(self.led_since);
        heard.map_or(Duration::ZERO, |at| now.saturating_duration_since(at))
    }

    /// Whether `me` is the leader and a quorum confirmed that within this time. A single voter
    /// needs no confirmation.
    pub fn has_quorum(&self, me: NodeId, now: Instant, within: Duration) -> bool {
        if self.leader == Some(me) && self.voters.len() == 1 && self.voters.contains(&me) {
            return true;
        }
        self.quorum_acked.is_some_and(|then| now.saturating_duration_since(then) < within)
    }
}

fn describe(metrics: &RaftMetrics<Types>) -> TierState {
    let members = &metrics.membership_config;
    let voters: BTreeSet<NodeId> = members.voter_ids().map(NodeId).collect();
    let all = || members.nodes().map(|(id, node)| (NodeId(*id), node));
    let learners = || all().filter(|(id, _)| !voters.contains(id));
    let now = clock::monotonic();
    let when = |ago: Duration| now.checked_sub(ago);
    let heartbeats = metrics.heartbeat.iter().flatten();
    let heartbeats = heartbeats.map(|(id, at)| (NodeId(*id), at.and_then(|at| when(at.elapsed()))));
    TierState {
        leader: if metrics.running_state.is_ok() {
            metrics.current_leader.map(NodeId)
        } else {
            None
        },
        term: metrics.current_term,
        applied: metrics.last_applied.map_or(0, |id| id.index),
        learners: learners().map(|(id, _)| id).collect(),
        held_back: learners().filter(|(_, node)| node.held_back).map(|(id, _)| id).collect(),
        led_since: None,
        quorum_acked: metrics.last_quorum_acked.and_then(|at| when(at.elapsed())),
        heartbeats: heartbeats.collect(),
        failed: metrics.running_state.as_ref().err().map(ToString::to_string),
        disk_failed: matches!(metrics.running_state, Err(Fatal::StorageError(_))),
        voters,
    }
}

/// Follows the metrics of `core`. If its disk fails or its task ends, all of `tasks` is stopped: a
/// partly working super-node is worse than none.
pub(super) fn spawn_watcher(
    core: &RaftCore,
    tasks: &Tasks,
    gauges: IndexMetrics,
) -> watch::Receiver<TierState> {
    let mut source = core.metrics();
    // A borrow blocks the consensus task, so this clones at once, here and below.
    let first = source.borrow_watched().clone();
    let (sender, receiver) = watch::channel(describe(&first));
    let me = NodeId(first.id);
    let tasks_to_stop = tasks.clone();
    tasks.spawn_until_stopped("raft-watch", async move {
        let mut leader = None;
        let mut led_since = None;
        let mut has_vanished = false;
        loop {
            let mut metrics = source.borrow_watched().clone();
            if has_vanished {
                metrics.running_state = Err(Fatal::Panicked);
            }
            let mut state = describe(&metrics);
            led_since =
                (state.leader == Some(me)).then(|| led_since.unwrap_or_else(clock::monotonic));
            state.led_since = led_since;
            gauges.term.set(gauge(state.term));
            if state.leader.is_some() && state.leader != leader {
                leader = state.leader;
                gauges.leader_changes.inc();
            }
            let stopped = matches!(metrics.running_state, Err(Fatal::Stopped));
            let failed = state.failed.clone();
            // This is sent before the stop, so that others can find the reason then.
            sender.send_if_modified(|known| {
                let earlier = std::mem::replace(known, state);
                !known.has_same_roles(&earlier)
            });
            match failed {
                Some(why) if stopped => tracing::info!(why, "Raft has stopped"),
                Some(why) => {
                    tracing::error!(
                        why,
                        "raft failed: this super-node is stopping, and will report how to \
                         recover at its next start"
                    );
                    tasks_to_stop.stop();
                }
                None => {}
            }
            // A task that panics closes the channel without reporting an error.
            has_vanished = source.changed().await.is_err();
            if has_vanished && metrics.running_state.is_err() {
                return;
            }
        }
    });
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watchers_are_woken_for_roles_and_failures_but_not_for_progress() {
        let known = TierState::default();
        let ids = || BTreeSet::from([NodeId(1)]);
        let changes = [
            TierState { leader: Some(NodeId(1)), ..known.clone() },
            TierState { term: 1, ..known.clone() },
            TierState { failed: Some("no disk".to_owned()), ..known.clone() },
            TierState { voters: ids(), ..known.clone() },
            TierState { learners: ids(), ..known.clone() },
            TierState { held_back: ids(), ..known.clone() },
        ];
        for changed in changes {
            assert!(!changed.has_same_roles(&known), "{changed:?}");
        }
        let quorum_acked = Some(clock::monotonic());
        assert!(TierState { applied: 9, quorum_acked, ..known.clone() }.has_same_roles(&known));
    }

    #[test]
    fn a_sole_voter_has_a_quorum_while_it_is_the_leader() {
        let me = NodeId(1);
        let other = NodeId(2);
        let then = clock::monotonic();
        let within = Duration::from_secs(2);
        let later = then + within;
        let sole = TierState {
            leader: Some(me),
            voters: BTreeSet::from([me]),
            quorum_acked: Some(then),
            ..TierState::default()
        };
        assert!(sole.has_quorum(me, later, within), "it needs no confirmation");
        let two = TierState { voters: BTreeSet::from([me, other]), ..sole.clone() };
        assert!(two.has_quorum(me, then, within));
        assert!(!two.has_quorum(me, later, within), "the other is silent");
        let follower = TierState { leader: Some(other), ..sole };
        assert!(!follower.has_quorum(me, later, within), "another super-node is the leader");
    }
}

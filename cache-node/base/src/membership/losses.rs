//! PURE. Detects nodes that have been down for so long that their copies count as lost.
//!
//! `now` is the time since a fixed moment.
//!
//! Invariant: a node is reported as lost once per outage.

use std::collections::HashMap;
use std::time::Duration;

use shoal_proto::NodeId;

use super::ClusterView;

/// Tracks the known nodes, and how long the missing ones have been down.
#[derive(Debug)]
pub struct LossDetector {
    timeout: Duration,
    seen: HashMap<NodeId, Presence>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Up,
    DownSince(Duration),
    Lost,
}

impl LossDetector {
    /// Reports nodes as lost once they have been down for `timeout`.
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, seen: HashMap::new() }
    }

    /// Updates the nodes from `view`, and returns how many were lost since the last call.
    pub fn update(&mut self, now: Duration, view: &ClusterView) -> usize {
        for node in view.members.iter().filter(|member| member.caches()) {
            let seen = self.seen.entry(node.id).or_insert(Presence::DownSince(now));
            if node.up {
                *seen = Presence::Up;
            }
        }
        let mut lost = 0;
        self.seen.retain(|id, seen| {
            let member = view.member(*id);
            match *seen {
                Presence::Up if member.is_none_or(|member| !member.up) => {
                    *seen = Presence::DownSince(now);
                }
                Presence::DownSince(since) if now.saturating_sub(since) >= self.timeout => {
                    lost += 1;
                    *seen = Presence::Lost;
                }
                _ => {}
            }
            // A node that the cluster has removed would return as a new one.
            member.is_some() || *seen != Presence::Lost
        });
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Member;

    fn view(up: &[(u64, bool)]) -> ClusterView {
        let member = |(id, up): &(u64, bool)| Member {
            up: *up,
            ..Member::node(NodeId(*id), format!("node-{id}"))
        };
        ClusterView { members: up.iter().map(member).collect(), ..Default::default() }
    }

    /// The time in seconds, whether each node is up, and the expected number of lost nodes.
    type Poll<'a> = (u64, &'a [(u64, bool)], usize);

    fn assert_losses(script: &[Poll<'_>]) {
        let mut losses = LossDetector::new(Duration::from_secs(10));
        for (at_s, members, lost) in script {
            let found = losses.update(Duration::from_secs(*at_s), &view(members));
            assert_eq!(found, *lost, "at {at_s} s");
        }
    }

    #[test]
    fn node_is_reported_lost_once_per_long_outage() {
        assert_losses(&[
            (0, &[(1, true), (2, true)], 0),
            (5, &[(1, true), (2, false)], 0),
            (14, &[(1, true), (2, false)], 0),
            (15, &[(1, true), (2, false)], 1),
            (99, &[(1, true), (2, false)], 0),
            (100, &[(1, true), (2, true)], 0),
            (101, &[(1, true), (2, false)], 0),
            (111, &[(1, true), (2, false)], 1),
        ]);
    }

    #[test]
    fn node_that_returns_in_time_is_not_lost() {
        assert_losses(&[
            (0, &[(1, true), (2, true)], 0),
            (1, &[(1, true), (2, false)], 0),
            (9, &[(1, true), (2, true)], 0),
            (30, &[(1, true), (2, true)], 0),
        ]);
    }

    #[test]
    fn removed_node_is_reported_lost_and_forgotten() {
        assert_losses(&[
            (0, &[(1, true), (2, true)], 0),
            (1, &[(1, true)], 0),
            (11, &[(1, true)], 1),
            (12, &[(1, true)], 0),
            (50, &[(1, true)], 0),
        ]);
    }

    #[test]
    fn node_that_starts_down_gets_the_full_timeout() {
        assert_losses(&[(7, &[(1, true), (2, false)], 0), (16, &[(1, true), (2, false)], 0)]);
        assert_losses(&[(7, &[(1, true), (2, false)], 0), (17, &[(1, true), (2, false)], 1)]);
    }
}

//! A super-node that neither answers nor refuses for a long time, and the check that it costs nothing
//! once the tier has listed it as down.

use std::sync::Arc;

use shoal_proto::NodeId;
use shoal_proto::wire::v1::{self, fence_matcher::Matcher};

use super::super::raft::simulated::{sleep_ms, within_ms};
use super::faults::SimFaultInjector;
use super::node::SimSuperNode;
use super::world::{TIMING, object_key};

/// The invariant that this fault checks.
pub(super) const COSTS_NOTHING: &str = "a super-node that is down costs nothing";
/// How long the tier may take to list a silent super-node as down, in milliseconds.
const LISTED_MS: u64 = 15_000;
/// Interval between checks whether it has, in milliseconds.
const POLL_MS: u64 = 50;
/// How long a purge may take, in milliseconds. Every wait for a silent member is longer.
const PURGE_MS: u64 = 1_500;

impl SimFaultInjector {
    /// Isolates a super-node, checks the cluster while it is down, and lets it return.
    pub(super) async fn silence_super_node(&self, host: u64) -> bool {
        let sever = |is_severed| {
            for other in self.all_hosts().into_iter().filter(|id| *id != host) {
                self.world.net.sever(host, other, is_severed);
                self.world.net.sever(other, host, is_severed);
            }
            self.world.fills.record_disturbance();
        };
        sever(true);
        let checked = self.check_while_down(host).await;
        sever(false);
        if let Err(what) = checked {
            self.world.check.report_violation(COSTS_NOTHING, what);
        }
        true
    }

    async fn check_while_down(&self, host: u64) -> Result<(), String> {
        let is_listed = |node: &Arc<SimSuperNode>| node.index.find_session(NodeId(host)).is_none();
        let listed = async {
            while !self.world.super_nodes().iter().any(is_listed) {
                sleep_ms(POLL_MS).await;
            }
        };
        within_ms(LISTED_MS, listed).await.ok_or(format!("{host} is not listed as down"))?;
        // Earlier fills end, and so do the leases that the silent super-node may have granted.
        sleep_ms(4 * TIMING.lease_ms()).await;
        let nodes = self.world.caches();
        let count_calls = || nodes.iter().map(|it| self.world.net.count_calls(it.id, host)).sum();
        let calls: u64 = count_calls();
        let (_, doubled) = self.world.fills.counts();
        for key in 0..self.world.plan.keys {
            for node in &nodes {
                let matcher = Some(Matcher::Key(object_key(key).to_wire()));
                let fence = v1::FenceMatcher { matcher, soft: false, deployed_at_s: 0 };
                let purge = move |home: Arc<SimSuperNode>| home.purge(fence.clone());
                let home = node.homes(key).first().copied().unwrap_or(host);
                let purged = self.world.call_super_node((node.id, home), PURGE_MS, purge).await;
                purged.ok_or(format!("a purge of {} at {home} is late", node.id))?;
            }
            // Each node misses the key.
            sleep_ms(2 * self.world.plan.get_every_ms).await;
        }
        match (count_calls() - calls, self.world.fills.counts().1 - doubled) {
            (0, 0) => Ok(()),
            (0, doubled) => Err(format!("{doubled} fills ran beside another of their key")),
            (calls, _) => Err(format!("nodes waited for {host} in {calls} calls")),
        }
    }
}

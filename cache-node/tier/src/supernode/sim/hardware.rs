//! Slow disks, a hung disk and high-latency links. Unlike other faults, these must not stop the tier, so
//! each lasts until the tier has shown that it works.

use shoal_proto::limits::WRITE_DEADLINE_MS;
use shoal_proto::wire::v1::{self, command::Command};

use super::super::raft::ReadUrgency;
use super::super::raft::simulated::{sleep_ms, within_ms};
use super::faults::SimFaultInjector;

/// The invariant that these faults check.
pub(super) const WORKS: &str = "the tier works on real disks and links";
/// How long a failover and a write may take, besides syncs and round trips, in milliseconds.
const FAILOVER_MS: u64 = 10_000;
/// How many syncs or round trips a failover and a write may take. This allows for split votes.
const STEPS_MAX: u64 = 20;
/// How long the tier runs on slow hardware before its leader dies, in milliseconds.
const SETTLE_MS: u64 = 2_000;
/// Pause between two attempts to use the tier, in milliseconds.
const RETRY_PAUSE_MS: u64 = 100;

impl SimFaultInjector {
    /// Slows the disks of `hosts`, and kills the leader.
    pub(super) async fn slow_disks(&self, hosts: &[u64], sync_ms: u64) -> bool {
        let disks: Vec<_> = hosts.iter().filter_map(|id| self.find_disks(*id)).collect();
        disks.iter().for_each(|disks| disks.log.slow(sync_ms * 1_000));
        let had_leader = self.expect_failover(sync_ms).await;
        disks.iter().for_each(|disks| disks.log.slow(0));
        had_leader
    }

    /// Adds latency between the super-nodes, and kills the leader.
    pub(super) async fn lengthen_links(&self, round_trip_ms: u64) -> bool {
        // Each end delays each direction.
        let hosts = self.super_ids();
        hosts.iter().for_each(|id| self.world.net.slow(*id, round_trip_ms * 1_000 / 4));
        let had_leader = self.expect_failover(round_trip_ms).await;
        hosts.iter().for_each(|id| self.world.net.slow(*id, 0));
        had_leader
    }

    pub(super) async fn hang_leaders_disk(&self) -> bool {
        let Some(leader) = self.leader() else { return false };
        let Some(disks) = self.find_disks(leader) else { return false };
        disks.log.hang(true);
        self.expect_successor(leader, FAILOVER_MS + 4_000).await;
        disks.log.hang(false);
        true
    }

    async fn expect_failover(&self, step_ms: u64) -> bool {
        sleep_ms(SETTLE_MS).await;
        let Some(leader) = self.leader() else { return false };
        self.stop(leader, false);
        self.expect_successor(leader, FAILOVER_MS + STEPS_MAX * step_ms).await;
        self.restart(leader).await;
        true
    }

    /// Checks that a leader other than `former` commits a write, and hears all running followers.
    async fn expect_successor(&self, former: u64, deadline_ms: u64) {
        let attempt = async || {
            let node = self.world.super_node(self.leader().filter(|id| *id != former)?)?;
            node.submit(Command::Clear(v1::Clear::default())).await?;
            node.read_position(ReadUrgency::Immediate, WRITE_DEADLINE_MS).await?;
            let heard = node.raft.answered_heartbeats();
            self.super_ids()
                .iter()
                .all(|id| [former, node.id].contains(id) || heard.contains(id))
                .then_some(())
        };
        self.world.super_nodes().iter().for_each(|node| node.raft.forget_heartbeats());
        let works = async {
            while attempt().await.is_none() {
                sleep_ms(RETRY_PAUSE_MS).await;
            }
        };
        if within_ms(deadline_ms, works).await.is_none() {
            let what = format!("no working successor of {former} within {deadline_ms} ms");
            self.world.check.report_violation(WORKS, what);
        }
    }
}

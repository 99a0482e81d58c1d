//! Super-nodes whose disks are restored from an earlier snapshot.

use super::super::raft::simulated::sleep_ms;
use super::check::Disks;
use super::faults::SimFaultInjector;

/// How long a lagging voter stays cut off from the leader after the restore, in milliseconds.
const TEMPTED_MS: u64 = 4_000;

impl SimFaultInjector {
    /// Restores one follower. If `tempts`, the other follower has been cut off since the snapshot,
    /// and then asks the restored one for its vote: neither has the entries committed meanwhile.
    pub(super) async fn restore_follower(&self, age_ms: u64, tempts: bool) -> bool {
        let Some(leader) = self.leader() else { return false };
        let followers: Vec<_> = self.super_ids().into_iter().filter(|id| *id != leader).collect();
        let [restored, lagging, ..] = followers[..] else { return false };
        let Some(snapshot) = self.copy_disks(restored) else { return false };
        let links = if tempts { vec![(leader, lagging), (lagging, leader)] } else { Vec::new() };
        let restore = async {
            sleep_ms(age_ms).await;
            self.restore_disks(restored, snapshot);
            self.restart(restored).await;
        };
        futures::future::join(self.cut(links, age_ms + TEMPTED_MS), restore).await;
        true
    }

    fn copy_disks(&self, id: u64) -> Option<Disks> {
        self.find_disks(id)
            .map(|Disks { log, state }| Disks { log: log.copy(), state: state.copy() })
    }

    /// Stops a super-node, and replaces its disks.
    fn restore_disks(&self, id: u64, snapshot: Disks) {
        self.stop(id, true);
        self.world.trace_event(format_args!("{id} is restored"));
        self.world.check.restored(id, snapshot.clone());
        self.state.lock().hosts.entry(id).and_modify(|host| host.disks = snapshot);
    }
}

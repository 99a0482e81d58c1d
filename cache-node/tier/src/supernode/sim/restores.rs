//! Super-nodes whose disks are restored from an earlier snapshot.

use shoal_proto::wire::v1::{self, command::Command};

use super::super::admission::is_log_restored;
use super::super::raft::simulated::{now_us, sleep_ms, within_ms};
use super::check::Disks;
use super::faults::SimFaultInjector;
use super::node::SimSuperNode;
use super::plan::{FAULTS_UNTIL_MS, FIRST_NEW_ID};
use super::planted::PlantedBug;

/// How long a lagging voter stays cut off from the leader after the restore, in milliseconds.
const LAGGING_CUT_OFF_MS: u64 = 4_000;
/// How long the restored voter then hears only the lagging one, in milliseconds. A leader needs about as
/// long to reconnect to a restarted process.
const RESTORED_CUT_OFF_MS: u64 = 1_300;

/// How long a restored tier is down, in milliseconds. This is longer than any message is in flight.
const DOWN_MS: u64 = 500;
/// Deadline for detecting a restore once nodes reach the tier, in milliseconds.
const NOTICED_WITHIN_MS: u64 = 10_000;
/// Interval between checks whether the restore was detected, and between attempts to begin the history.
const POLL_MS: u64 = 100;
/// The invariant that a tier stops if, and only if, it has lost entries.
pub(super) const NOTICED: &str = "exactly the restored tiers are noticed";

/// Whether the whole tier runs on restored disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum RestoreStage {
    #[default]
    Intact,
    Restored,
    Noticed,
}

impl SimSuperNode {
    /// Whether the log has everything that a node has seen.
    pub(super) async fn has_entries_seen_by(&self, hello: &v1::Hello) -> bool {
        let mark = if self.world.is_planted(PlantedBug::RestoreJudgedByPosition) {
            None
        } else {
            hello.mark
        };
        let Ok(is_restored) = is_log_restored(self, &v1::Hello { mark, ..hello.clone() }).await
        else {
            return false;
        };
        let mut stage = self.world.restore.lock();
        if is_restored == (*stage == RestoreStage::Intact) {
            let what =
                format!("{} judges {:?} wrongly: the tier is {stage:?}", self.id, hello.mark);
            self.world.check.report_violation(NOTICED, what);
        }
        if is_restored {
            *stage = RestoreStage::Noticed;
        }
        !is_restored
    }

    /// As `history::run`: begins the history, without which nodes get no marks.
    pub(super) async fn begin_history(self: std::sync::Arc<Self>) {
        while self.index.history().is_none() {
            sleep_ms(POLL_MS).await;
            if self.raft.facts().leader == Some(self.id) {
                let event = self.number.to_string().into();
                self.submit(Command::BeginHistory(v1::BeginHistory { seen_position: 0, event }))
                    .await;
            }
        }
    }
}

impl SimFaultInjector {
    /// Restores all super-nodes. The nodes are away for `away_ms`, in which the log grows again. An
    /// administrator continues beyond the lost positions once a node has revealed the restore.
    pub(super) async fn restore_tier(&self, age_ms: u64, away_ms: u64) -> bool {
        let hosts = self.super_ids();
        let snapshots: Vec<_> = hosts.iter().filter_map(|id| self.copy_disks(*id)).collect();
        let position = self.world.check.committed();
        sleep_ms(age_ms).await;
        // A few entries of the snapshot may not have been committed yet.
        while self.world.caches().iter().any(|cache| cache.fence_position() < position + 10) {
            if now_us() > FAULTS_UNTIL_MS * 1_000 {
                return false;
            }
            sleep_ms(POLL_MS).await;
        }
        hosts.iter().zip(snapshots).for_each(|(id, snapshot)| self.restore_disks(*id, snapshot));
        self.world.check.refounded(&hosts);
        *self.world.restore.lock() = RestoreStage::Restored;
        sleep_ms(DOWN_MS).await;
        for id in &hosts {
            self.restart(*id).await;
        }
        let caches = self.world.caches();
        let links = hosts.iter().flat_map(|host| caches.iter().map(|cache| (cache.id, *host)));
        self.sever(links.collect(), away_ms).await;
        let noticed = async {
            while *self.world.restore.lock() != RestoreStage::Noticed {
                sleep_ms(POLL_MS).await;
            }
        };
        if within_ms(NOTICED_WITHIN_MS, noticed).await.is_none() {
            self.world.check.report_violation(NOTICED, "no node has revealed it".to_owned());
        }
        *self.world.restore.lock() = RestoreStage::Intact;
        self.lose_tier(FIRST_NEW_ID, DOWN_MS).await
    }

    /// Restores one follower. If `other_lags`, the other follower has been cut off since the snapshot,
    /// and then asks the restored one for its vote: neither has the entries committed meanwhile.
    pub(super) async fn restore_follower(&self, age_ms: u64, other_lags: bool) -> bool {
        let Some(leader) = self.leader() else { return false };
        let followers: Vec<_> = self.super_ids().into_iter().filter(|id| *id != leader).collect();
        let [restored, lagging, ..] = followers[..] else { return false };
        let Some(snapshot) = self.copy_disks(restored) else { return false };
        let links =
            if other_lags { vec![(leader, lagging), (lagging, leader)] } else { Vec::new() };
        let restore = async {
            sleep_ms(age_ms).await;
            self.restore_disks(restored, snapshot);
            let unheard = if other_lags { vec![(leader, restored)] } else { Vec::new() };
            futures::future::join(self.sever(unheard, RESTORED_CUT_OFF_MS), self.restart(restored))
                .await;
        };
        futures::future::join(self.sever(links, age_ms + LAGGING_CUT_OFF_MS), restore).await;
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

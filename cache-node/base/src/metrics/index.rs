//! Metrics of a super-node.

use std::time::Duration;

use prometheus::{Gauge, Histogram, IntCounter, IntCounterVec, IntGauge};

use super::{LATENCY_S, Metrics};

metrics! {
    /// Metrics of a super-node.
    pub struct IndexMetrics {
        /// Members known to the index, by state (up, down). Members that stay down are removed.
        members_up = "up", members_down = "down": IntGauge = gauges("shoal_index_members", "state");
        /// Nodes because of which purges fail: they cannot confirm one, and are too many. 0 without a
        /// quorum.
        purge_blockers: IntGauge = gauge("shoal_index_purge_blockers");
        /// Changes that the leader made to the set of voters, by kind (promote, replace, demote).
        selection_changes: IntCounterVec =
            counters_of("shoal_selection_changes_total", "kind", &["promote", "replace", "demote"]);
        /// Last applied log position.
        applied_position: IntGauge = gauge("shoal_index_applied_position");
        /// Current Raft term.
        term: IntGauge = gauge("shoal_index_term");
        /// 1 while this super-node is the leader and a quorum confirms it.
        leader: IntGauge = gauge("shoal_index_leader");
        /// Observed changes of leader.
        leader_changes: IntCounter = counter("shoal_index_leader_changes_total");
        /// How far this super-node's clock is ahead of the median of all super-nodes; negative if it
        /// is behind.
        clock_skew_seconds: Gauge = seconds("shoal_index_clock_skew_seconds");
        /// Commands applied.
        commands: IntCounter = counter("shoal_index_commands_total");
        /// Batches proposed.
        batches: IntCounter = counter("shoal_index_batches_total");
        /// Current fill leases granted by this super-node.
        leases: IntGauge = gauge("shoal_index_leases");
        /// Fill leases granted.
        leases_given: IntCounter = counter("shoal_index_leases_given_total");
        /// Open sessions.
        sessions: IntGauge = gauge("shoal_index_sessions");
        /// Members that wait for their turn to begin a session.
        sessions_waiting: IntGauge = gauge("shoal_index_sessions_waiting");
        /// Objects that the index knows.
        heads: IntGauge = gauge("shoal_index_heads");
        /// Slots of removed nodes whose holdings have not been deleted yet.
        void_slots: IntGauge = gauge("shoal_index_void_slots");
        /// Differences found between the indexes of this and other super-nodes.
        digest_mismatches: IntCounter = counter("shoal_index_digest_mismatches_total");
        /// Seconds to append entries to the log and sync them.
        sync_seconds: Histogram = histogram("shoal_index_sync_seconds", &LATENCY_S);
        /// How long a sync takes on the disk with the log, or how long it has hung. Also measured while
        /// the log is idle.
        disk_delay_seconds: Gauge = seconds("shoal_index_disk_delay_seconds");
        /// Seconds to apply a group of entries, during which the next group waits.
        apply_pause_seconds: Histogram = histogram("shoal_index_apply_pause_seconds", &LATENCY_S);
        /// Longest time to apply a group of entries since the start.
        apply_pause_max_seconds: Gauge = seconds("shoal_index_apply_pause_max_seconds");
        /// Bytes of snapshots sent to other super-nodes.
        snapshot_sent_bytes: IntCounter = counter("shoal_index_snapshot_sent_bytes_total");
        /// Bytes of snapshots received from other super-nodes.
        snapshot_received_bytes: IntCounter = counter("shoal_index_snapshot_received_bytes_total");
        /// Leaders whose process was found to have ended.
        lost_leaders: IntCounter = counter("shoal_index_lost_leaders_total");
        /// Target number of voters, on the leader of a tier that selects them; elsewhere 0.
        selection_wanted: IntGauge = gauge("shoal_selection_wanted");
        /// Current number of voters, on the leader of a tier that selects them; elsewhere 0.
        selection_voters: IntGauge = gauge("shoal_selection_voters");
    }
}

impl IndexMetrics {
    /// Resets all gauges after the super-node has stopped while its process continues.
    pub fn reset_gauges(&self) {
        let all = [
            &self.applied_position,
            &self.term,
            &self.leader,
            &self.leases,
            &self.sessions,
            &self.members_up,
            &self.members_down,
            &self.purge_blockers,
            &self.heads,
            &self.void_slots,
            &self.selection_wanted,
            &self.selection_voters,
        ];
        all.into_iter().for_each(|gauge| gauge.set(0));
        self.disk_delay_seconds.set(0.0);
    }

    /// Records the time taken to apply a group of entries.
    pub fn record_apply_time(&self, took: Duration) {
        let seconds = took.as_secs_f64();
        self.apply_pause_seconds.observe(seconds);
        if seconds > self.apply_pause_max_seconds.get() {
            self.apply_pause_max_seconds.set(seconds);
        }
    }
}

//! The tier's timeouts and intervals. All are derived from the session lease, so their order is
//! correct for any lease duration.

use shoal_proto::limits::{FILL_LEASE_MS, HEARTBEAT_MS, SESSION_LEASE_MS};

use super::raft::{self, ReadUrgency};

/// Up to this many sessions per super-node use the shortest heartbeat interval.
const QUICK_SESSIONS: usize = 300;

/// The base durations. The defaults are those of `shoal_proto::limits`; tests use shorter ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// A member's session lease, in milliseconds.
    pub session_lease_ms: u32,
    /// The heartbeat interval, in milliseconds.
    pub heartbeat_ms: u32,
    /// How long a fill lease lasts without renewal, in milliseconds.
    pub fill_lease_ms: u32,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            session_lease_ms: SESSION_LEASE_MS,
            heartbeat_ms: HEARTBEAT_MS,
            fill_lease_ms: FILL_LEASE_MS,
        }
    }
}

impl Timing {
    pub(super) fn lease_ms(&self) -> u64 {
        u64::from(self.session_lease_ms)
    }

    /// The heartbeat interval of a new session, given the number of sessions. Heartbeats are the
    /// main cost of a large cluster, so the interval grows beyond [`QUICK_SESSIONS`].
    pub(super) fn heartbeat_ms_for(&self, sessions: usize) -> u32 {
        let times = u32::try_from(sessions.div_ceil(QUICK_SESSIONS)).unwrap_or(u32::MAX);
        let most_ms = (self.session_lease_ms / 4).max(self.heartbeat_ms);
        self.heartbeat_ms.saturating_mul(times.max(1)).min(most_ms)
    }

    /// How long a super-node keeps renewing leases after it last had every committed entry.
    pub(super) fn in_touch_ms(&self) -> u64 {
        self.lease_ms() / 3
    }

    /// Interval between checks that every committed entry has been applied here.
    pub(super) fn in_touch_check_ms(&self) -> u64 {
        self.in_touch_ms() / 4
    }

    /// How urgent such a check is, `age_ms` after the start of the last successful one. It waits for
    /// a regular heartbeat of Raft only if it may then still take twice that long.
    pub(super) fn choose_check_urgency(&self, age_ms: Option<u64>) -> ReadUrgency {
        if age_ms.is_some_and(|age_ms| 3 * age_ms + raft::HEARTBEAT_MS <= self.in_touch_ms()) {
            ReadUrgency::Routine
        } else {
            ReadUrgency::Immediate
        }
    }

    /// How long a member may take to acknowledge a fence. After this, its lease is not renewed.
    pub(super) fn fence_ack_ms(&self) -> u64 {
        self.lease_ms() / 6
    }

    /// How far a member's clock may fall behind ours during one lease.
    pub(super) fn slack_ms(&self) -> u64 {
        self.lease_ms() / 12
    }

    /// How long a member may trust its lease after our last answer.
    pub(super) fn trust_ms(&self) -> u64 {
        self.lease_ms() + self.slack_ms()
    }

    /// How long after the start of a super-node its members may still hold older leases. These come
    /// from its earlier process, if it `has_run_before`, or from the lost tier that its new tier
    /// replaces.
    pub(super) fn former_until_ms(&self, has_run_before: bool, replaces_lost: bool) -> u64 {
        if has_run_before || replaces_lost { self.trust_ms() } else { 0 }
    }

    /// After this time, no member of an unreachable super-node can serve what a fence covers: the
    /// super-node has stopped renewing the leases of members that did not acknowledge the fence,
    /// and those leases have expired.
    pub(super) fn unreachable_wait_ms(&self) -> u64 {
        self.in_touch_ms() + self.fence_ack_ms() + self.trust_ms()
    }

    /// How long a committed purge waits for its witnesses. After a stall of the tier, a witness has one
    /// lease to return, and its last vote lasts for another.
    pub(super) fn confirm_ms(&self) -> u64 {
        self.lease_ms() * 2
    }

    /// How long a member that closed its session may be away before it counts as down.
    pub(super) fn leave_ms(&self) -> u64 {
        self.lease_ms() / 6
    }

    /// Interval between comparisons with the other super-nodes' indexes.
    pub(super) fn agree_every_ms(&self) -> u64 {
        self.lease_ms() / 2
    }

    /// Interval between checks that the witnesses have confirmed the last fence.
    pub(super) fn confirm_check_ms(&self) -> u64 {
        self.lease_ms() / 6
    }

    /// How long a member may be down before its holdings expire.
    pub(super) fn keep_holdings_ms(&self) -> u64 {
        self.lease_ms() * 100
    }

    /// How long a witness may be down before another node takes its place.
    pub(super) fn keep_witness_ms(&self) -> u64 {
        self.lease_ms() * 10
    }

    /// Interval between sweeps of expired state.
    pub(super) fn sweep_every_ms(&self) -> u64 {
        (self.lease_ms() / 12).max(10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_check_with_time_to_spare_waits_for_a_regular_heartbeat() {
        let timing = Timing::default();
        let usual_ms = Some(timing.in_touch_check_ms());
        assert_eq!(timing.choose_check_urgency(usual_ms), ReadUrgency::Routine);
        for age_ms in [None, Some(2 * timing.in_touch_check_ms())] {
            assert_eq!(timing.choose_check_urgency(age_ms), ReadUrgency::Immediate);
        }
        let short = Timing { session_lease_ms: 1_200, ..timing };
        assert_eq!(short.choose_check_urgency(Some(100)), ReadUrgency::Immediate);
    }

    #[test]
    fn many_sessions_have_fewer_heartbeats() {
        let timing = Timing::default();
        let among = [0, 1, 300, 301, 601, 10_000].map(|it| timing.heartbeat_ms_for(it));
        assert_eq!(among, [500, 500, 500, 1_000, 1_500, 1_500]);
    }
}

//! PURE. The timing of consensus: how long this super-node waits for a leader, and when it withholds
//! its vote. The timeouts adapt to the measured disk and network latency.
//!
//! A disk may also have been restored from a snapshot, which a process cannot see. Such a
//! super-node has forgotten entries that it acknowledged, and must not help a candidate that lacks
//! them. So after each start it first listens, and then votes only for a log as long as the longest
//! that it has heard of.
//!
//! Invariant: these rules only withhold votes and messages, which Raft tolerates at any time.
//!
//! Decided: the library's fixed timers either fail on slow disks and long links, or delay every
//! failover. These allow 2 s per `fsync` and 300 ms per round trip.

use shoal_proto::limits::RPC_DEADLINE_MS;

use super::wire::{LogId, Vote};

/// The longest interval between a leader's messages to a follower, in milliseconds.
pub(in crate::supernode) const HEARTBEAT_MS: u64 = 200;
/// The shortest interval between checks of the timers, in milliseconds.
pub(super) const TICK_MS: u64 = 40;
/// How long a leader's message keeps a follower from voting, in milliseconds.
const LEADER_LEASE_MS: u64 = 600;
/// The lease of a vote that has not produced a leader yet, in milliseconds.
const CANDIDATE_LEASE_MS: u64 = 300;
/// The shortest silence of a leader before an election, in milliseconds. This is almost five
/// heartbeats, since busy processors delay them, and a needless election costs more than it gains.
/// If a leader's process has ended, `lost` detects it much sooner.
const LEADER_SILENCE_MS: u64 = 950;
/// The shortest pause between two elections, in milliseconds.
const ELECTION_PAUSE_MS: u64 = 350;
/// Maximum jitter added to [`LEADER_SILENCE_MS`] and [`ELECTION_PAUSE_MS`], in milliseconds, so that
/// candidates rarely collide.
const SPREAD_MS: u64 = 250;
/// How long a restarted super-node listens before it takes part in elections, in milliseconds. A leader
/// needs this long to reconnect, if its first heartbeat is lost and takes the longest deadline.
const LISTEN_MS: u64 = 3_500;
/// How long after its start a super-node waits for the longest log, in milliseconds. The owner of that
/// log may be unable to win.
const PREFER_LONGEST_MS: u64 = 10_000;
/// A disk that has not finished a sync after this time counts as hung, in milliseconds.
pub(super) const HUNG_MS: u64 = 4_000;
/// How long a measurement applies, in milliseconds.
const MEASURED_FOR_MS: u64 = 10_000;

/// How long a leader may postpone its heartbeat; `None` if it is due. `confirmed_ages_ms` has the age of
/// the newest message that each follower has confirmed. Any message serves as a heartbeat.
pub(super) fn postpone_heartbeat_ms(
    confirmed_ages_ms: impl Iterator<Item = Option<u64>>,
) -> Option<u64> {
    let oldest_ms = confirmed_ages_ms.map(|age_ms| age_ms.unwrap_or(u64::MAX)).max()?;
    HEARTBEAT_MS.checked_sub(oldest_ms).filter(|left_ms| *left_ms >= TICK_MS)
}

/// A measured duration. A longer sample replaces the estimate; a shorter sample is averaged with it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MeasuredDelay {
    ms: u64,
    at_ms: u64,
}

impl MeasuredDelay {
    /// Adds an operation that began at `began_ms` and has just ended.
    pub(super) fn record(&mut self, now_ms: u64, began_ms: u64) {
        let took_ms = now_ms.saturating_sub(began_ms).min(HUNG_MS);
        *self = Self { ms: took_ms.max(took_ms.midpoint(self.read_ms(now_ms))), at_ms: now_ms };
    }

    /// The estimate; 0 without a recent measurement.
    pub(super) fn read_ms(self, now_ms: u64) -> u64 {
        if now_ms < self.at_ms + MEASURED_FOR_MS { self.ms } else { 0 }
    }
}

/// How the disk with the Raft log responds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskHealth {
    /// How long a sync takes, or has been running, in milliseconds.
    pub sync_ms: u64,
    /// A sync has not returned for seconds. Until it does, the super-node takes no part in Raft.
    pub is_hung: bool,
}

/// What one super-node has measured and heard. Times are monotonic milliseconds.
#[derive(Debug, Default)]
pub(super) struct Pace {
    sync: MeasuredDelay,
    /// When each running sync began: at most that of the log, and a probe.
    syncing_since_ms: Vec<u64>,
    pub(super) round_trip: MeasuredDelay,
    vote: Option<Vote>,
    /// When the holder of the vote was last heard. On a leader: when a quorum last confirmed it.
    contact_ms: Option<u64>,
    /// The lease from that contact has expired, even if the margin grows. Otherwise a disk that turns
    /// slow would take back a granted pre-vote.
    has_lease_ended: bool,
    campaigned_ms: u64,
    /// The start time of a process with existing data. Cleared when it hears from a leader.
    restarted_ms: Option<u64>,
    /// The newest entry that any leader has reported as committed.
    committed: Option<LogId>,
    /// The end of the longest log in any election.
    longest: Option<LogId>,
    /// The newest entry that this process has confirmed as durable, and to which leader.
    confirmed: Option<(Vote, Option<LogId>)>,
    /// A silent leader causes no election.
    #[cfg(test)]
    pub(super) is_patient: bool,
}

impl Pace {
    /// Starts the timers with the stored vote. `shares_log` means that other voters may rely on the
    /// stored log.
    pub(super) fn start(&mut self, now_ms: u64, vote: Vote, shares_log: bool) {
        self.vote = Some(vote);
        self.campaigned_ms = now_ms;
        self.restarted_ms = shares_log.then_some(now_ms);
    }

    /// Returns the value for [`Pace::end_sync`].
    pub(super) fn begin_sync(&mut self, now_ms: u64) -> u64 {
        self.syncing_since_ms.push(now_ms);
        now_ms
    }

    pub(super) fn end_sync(&mut self, now_ms: u64, began_ms: u64) {
        if let Some(at) = self.syncing_since_ms.iter().position(|since| *since == began_ms) {
            self.syncing_since_ms.remove(at);
        }
        self.sync.record(now_ms, began_ms);
    }

    pub(super) fn disk_health(&self, now_ms: u64) -> DiskHealth {
        let running_ms = self.syncing_since_ms.first().map_or(0, |at| now_ms.saturating_sub(*at));
        DiskHealth {
            sync_ms: self.sync.read_ms(now_ms).max(running_ms),
            is_hung: running_ms > HUNG_MS,
        }
    }

    /// The time that disk and network latency add to one step of the protocol. A step may have to wait
    /// for the one before it.
    pub(super) fn margin_ms(&self, now_ms: u64) -> u64 {
        2 * (self.disk_health(now_ms).sync_ms.min(HUNG_MS) + self.round_trip.read_ms(now_ms))
    }

    /// The deadline of an attempt at the leader, after `waited_ms` in earlier ones. It grows, since
    /// the quorum may need slower disks than this one.
    pub(super) fn attempt_ms(&self, now_ms: u64, waited_ms: u64) -> u64 {
        RPC_DEADLINE_MS + self.margin_ms(now_ms).max(2 * waited_ms)
    }

    /// Notes this super-node's vote. A new one restarts the timers.
    pub(super) fn record_vote(&mut self, now_ms: u64, vote: Vote) {
        if Some(vote) > self.vote {
            self.vote = Some(vote);
            self.contact_ms = Some(now_ms);
            self.has_lease_ended = false;
        }
    }

    /// Notes that the leader was known to work at `at_ms`.
    pub(super) fn record_leader(&mut self, at_ms: u64) {
        self.has_lease_ended &= Some(at_ms) <= self.contact_ms;
        self.contact_ms = self.contact_ms.max(Some(at_ms));
        self.restarted_ms = None;
    }

    /// Notes a message of the leader with this vote, unless it is outdated.
    pub(super) fn record_message(&mut self, now_ms: u64, leader: Vote) {
        if Some(leader) >= self.vote {
            self.record_vote(now_ms, leader);
            self.record_leader(now_ms);
        }
    }

    /// Ends the lease of the holder of this vote.
    pub(super) fn end_lease(&mut self, vote: Vote) {
        self.has_lease_ended |= Some(vote) == self.vote;
    }

    /// How long the leader has been silent; 0 until its first message.
    pub(super) fn silence_ms(&self, now_ms: u64) -> u64 {
        self.contact_ms.map_or(0, |at| now_ms.saturating_sub(at))
    }

    /// The pause before a follower's next check of its timers. None expires before a heartbeat is late.
    pub(super) fn check_pause_ms(&self, now_ms: u64) -> u64 {
        let due_ms = self.contact_ms.filter(|_| self.has_leader()).map(|at| at + HEARTBEAT_MS);
        due_ms.map_or(0, |due_ms| due_ms.saturating_sub(now_ms)) + TICK_MS
    }

    pub(super) fn record_committed(&mut self, committed: Option<LogId>) {
        self.committed = self.committed.max(committed);
    }

    /// Notes where the log of another super-node ends.
    pub(super) fn record_other_log(&mut self, last: Option<LogId>) {
        self.longest = self.longest.max(last);
    }

    /// Plants a bug: a vote depends only on the local log.
    #[cfg(test)]
    pub(super) fn forget_other_logs(&mut self) {
        self.restarted_ms = None;
        self.committed = None;
    }

    /// Notes that the log is durable up to `last`, and matches that of `leader`.
    pub(super) fn record_confirmed(&mut self, leader: Vote, last: Option<LogId>) {
        if !self.has_confirmed(leader, last) {
            self.confirmed = Some((leader, last));
        }
    }

    pub(super) fn has_confirmed(&self, leader: Vote, last: Option<LogId>) -> bool {
        self.confirmed.is_some_and(|(to, upto)| to == leader && last <= upto)
    }

    /// Whether a candidate whose log ends at `last` may become the leader. The candidate may be this
    /// super-node.
    pub(super) fn accepts_log(&self, now_ms: u64, last: Option<LogId>) -> bool {
        let uptime_ms = self.restarted_ms.map_or(u64::MAX, |at| now_ms.saturating_sub(at));
        last >= self.committed
            && uptime_ms >= LISTEN_MS
            && (last >= self.longest || uptime_ms >= PREFER_LONGEST_MS)
    }

    fn has_leader(&self) -> bool {
        self.vote.is_some_and(|vote| vote.committed)
    }

    /// Whether a lease forbids granting a vote. A leader's lease blocks votes and pre-votes; the lease
    /// of a running election blocks only pre-votes.
    pub(super) fn is_leased(&self, now_ms: u64, is_pre_vote: bool) -> bool {
        let lease_ms = if self.has_leader() { LEADER_LEASE_MS } else { CANDIDATE_LEASE_MS };
        (self.has_leader() || is_pre_vote)
            && !self.has_lease_ended
            && self.contact_ms.is_some_and(|at| now_ms < at + lease_ms + self.margin_ms(now_ms))
    }

    /// Whether it is time for an election. `random` must stay the same until the next one.
    pub(super) fn is_election_due(&self, now_ms: u64, random: u8) -> bool {
        #[cfg(test)]
        if self.is_patient {
            return false;
        }
        let spread_ms = (SPREAD_MS + 4 * self.round_trip.read_ms(now_ms)) * u64::from(random) / 256;
        let silence_ms = if self.has_leader() { LEADER_SILENCE_MS } else { ELECTION_PAUSE_MS };
        let silent_at_ms = self.contact_ms.map_or(0, |at| at + silence_ms + self.margin_ms(now_ms));
        now_ms >= silent_at_ms.max(self.campaigned_ms + ELECTION_PAUSE_MS) + spread_ms
    }

    pub(super) fn record_campaign(&mut self, now_ms: u64) {
        self.campaigned_ms = now_ms;
    }
}

#[cfg(test)]
mod tests {
    use shoal_proto::wire::v1;

    use super::super::wire::log_id_from_wire;
    use super::*;

    fn end_at(index: u64) -> Option<LogId> {
        Some(log_id_from_wire(v1::LogId { term: 1, index }))
    }

    #[test]
    fn the_wait_for_a_leader_follows_the_disk_and_the_links() {
        let mut pace = Pace::default();
        assert_eq!(pace.silence_ms(5_000), 0, "no leader is silent before its first message");
        pace.record_vote(5_000, Vote::new_committed(1, 2));
        assert!(!pace.is_election_due(5_949, 0) && pace.is_election_due(6_200, u8::MAX));
        let began_ms = pace.begin_sync(3_000);
        pace.end_sync(5_000, began_ms);
        pace.round_trip.record(5_000, 4_700);
        assert!(!pace.is_election_due(10_549, 0) && pace.is_election_due(10_550, 0));
        assert_eq!(pace.margin_ms(5_000 + MEASURED_FOR_MS), 0);
    }

    #[test]
    fn a_heartbeat_waits_only_while_all_followers_have_confirmed_recent_messages() {
        let postpone = |ages_ms: &[Option<u64>]| postpone_heartbeat_ms(ages_ms.iter().copied());
        assert_eq!(postpone(&[Some(10), Some(50)]), Some(150));
        for due in [&[Some(10), Some(161)][..], &[Some(10), Some(900)], &[Some(10), None], &[]] {
            assert_eq!(postpone(due), None, "{due:?}");
        }
    }

    #[test]
    fn a_follower_checks_its_timers_often_only_without_a_punctual_leader() {
        let mut pace = Pace::default();
        assert_eq!(pace.check_pause_ms(5_000), TICK_MS);
        pace.record_vote(5_000, Vote::new(1, 2));
        assert_eq!(pace.check_pause_ms(5_000), TICK_MS, "an election is running");
        pace.record_vote(5_000, Vote::new_committed(1, 2));
        assert_eq!([5_000, 5_150, 5_900].map(|now_ms| pace.check_pause_ms(now_ms)), [240, 90, 40]);
    }

    #[test]
    fn a_lost_leader_has_no_lease_but_its_successor_has() {
        let mut pace = Pace::default();
        let lost = Vote::new_committed(1, 2);
        pace.record_vote(5_000, lost);
        pace.end_lease(lost);
        pace.begin_sync(5_000);
        assert!(!pace.is_leased(5_300, true) && !pace.is_leased(7_000, false));
        pace.record_vote(5_310, Vote::new_committed(2, 3));
        pace.end_lease(lost);
        assert!(pace.is_leased(5_320, false));
        pace.end_lease(Vote::new_committed(2, 3));
        pace.record_message(5_330, lost);
        assert!(!pace.is_leased(5_330, false));
        pace.record_message(5_340, Vote::new_committed(2, 3));
        assert!(pace.is_leased(5_340, false));
    }

    #[test]
    fn a_disk_is_hung_until_its_oldest_sync_returns() {
        let mut pace = Pace::default();
        let log = pace.begin_sync(0);
        let probe = pace.begin_sync(10);
        pace.end_sync(20, probe);
        assert!(!pace.disk_health(HUNG_MS).is_hung);
        assert_eq!(pace.disk_health(9_000), DiskHealth { sync_ms: 9_000, is_hung: true });
        pace.end_sync(9_000, log);
        assert!(!pace.disk_health(9_000).is_hung);
    }

    #[test]
    fn a_restarted_voter_prefers_the_longest_log_and_insists_on_committed_entries() {
        let mut pace = Pace::default();
        pace.start(0, Vote::new_committed(1, 2), true);
        pace.record_other_log(end_at(9));
        assert!(!pace.accepts_log(LISTEN_MS - 1, end_at(9)));
        assert!(pace.accepts_log(LISTEN_MS, end_at(9)) && !pace.accepts_log(LISTEN_MS, end_at(7)));
        assert!(pace.accepts_log(PREFER_LONGEST_MS, end_at(7)));
        pace.record_committed(end_at(8));
        assert!(!pace.accepts_log(100 * PREFER_LONGEST_MS, end_at(7)));
    }
}

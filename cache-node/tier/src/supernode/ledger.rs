//! PURE. Tracks the sessions of this super-node's members: which fences they have acknowledged, and
//! until when they may trust their objects.
//!
//! Invariants: a member never trusts its objects longer than the ledger records; an ended session
//! stays in the ledger until its member's lease has expired, so that no purge returns earlier; the
//! lease of a member that does not acknowledge a fence in time is not renewed. Must not depend on
//! the index.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, VecDeque};

use shoal_proto::NodeId;
use shoal_proto::limits::MEMBERS_MAX;
use shoal_proto::wire::v1::{Confirmation, FenceAck};

use super::timing::Timing;

/// Most sessions, including ended ones.
const SESSIONS_MAX: usize = 4 * MEMBERS_MAX;

/// Most unacknowledged fences that are tracked per session. Further ones count as sent with the
/// last.
const UNACKED_MAX: usize = 64;

/// A member that begins a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NewSession {
    pub(super) session_id: u64,
    pub(super) node: NodeId,
    /// Distinguishes the member from its clones.
    pub(super) instance: u64,
    /// It is a super-node, which manages its own membership.
    pub(super) is_super_node: bool,
    /// The newest fence that it knows.
    pub(super) fence_position: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SessionStage {
    Open,
    /// The member closed it gracefully at this time.
    Left(u64),
    Broken,
}

#[derive(Clone, Debug)]
struct LedgerSession {
    node: NodeId,
    instance: u64,
    is_super_node: bool,
    stage: SessionStage,
    /// The newest acknowledged fence, and the newest that was sent.
    acked: u64,
    offered: u64,
    /// The newest fence of the welcome. The first heartbeat acknowledges it.
    welcome: Option<u64>,
    /// Fences that were sent and not yet acknowledged, each with its sending time.
    unacked: VecDeque<(u64, u64)>,
    /// What the member has confirmed as a witness.
    confirmed: Option<Confirmation>,
    last_heartbeat_ms: u64,
    /// 0 before the welcome.
    trusted_until_ms: u64,
    /// The index no longer assigns the member to this session.
    released: bool,
}

/// Whether a member can still serve objects that a fence covers. If it has several instances, the
/// greatest value applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FenceAckState {
    Expired,
    Acked,
    /// Not acknowledged: the member can serve them until this time, when its lease expires.
    Pending(u64),
}

/// All sessions with this super-node. Times are monotonic milliseconds.
#[derive(Debug)]
pub(super) struct SessionLedger {
    timing: Timing,
    sessions: HashMap<u64, LedgerSession>,
    /// The id of each member's open session. A member has at most one.
    open_ids: HashMap<NodeId, u64>,
    former_until_ms: u64,
}

impl SessionLedger {
    /// Creates an empty ledger. Until `former_until_ms`, members may trust an earlier process of
    /// this super-node, or the lost tier that its tier replaces.
    pub(super) fn new(timing: Timing, former_until_ms: u64) -> Self {
        Self { timing, sessions: HashMap::new(), open_ids: HashMap::new(), former_until_ms }
    }

    /// Whether there is room for another session.
    pub(super) fn has_room(&self) -> bool {
        self.sessions.len() < SESSIONS_MAX
    }

    /// Adds a session before anything is sent on it. Returns the member's older sessions, which
    /// end.
    pub(super) fn open(&mut self, now_ms: u64, opened: NewSession) -> Vec<u64> {
        let superseded = self.open_ids.insert(opened.node, opened.session_id);
        if let Some(session) = superseded.and_then(|id| self.sessions.get_mut(&id)) {
            session.stage = SessionStage::Broken;
        }
        let session = LedgerSession {
            node: opened.node,
            instance: opened.instance,
            is_super_node: opened.is_super_node,
            stage: SessionStage::Open,
            acked: opened.fence_position,
            offered: opened.fence_position,
            welcome: None,
            confirmed: None,
            unacked: VecDeque::new(),
            last_heartbeat_ms: now_ms,
            trusted_until_ms: 0,
            released: false,
        };
        self.sessions.insert(opened.session_id, session);
        superseded.into_iter().collect()
    }

    /// Records that the welcome, with all fences up to `position`, is about to be sent.
    pub(super) fn record_welcome(&mut self, now_ms: u64, id: u64, position: u64) {
        self.record_sent(now_ms, id, position);
        if let Some(session) = self.sessions.get_mut(&id) {
            session.welcome = Some(position);
            session.trusted_until_ms = now_ms + self.timing.trust_ms();
        }
    }

    /// Records that the fences up to `position` are about to be sent.
    pub(super) fn record_sent(&mut self, now_ms: u64, id: u64, position: u64) {
        if let Some(session) = self.sessions.get_mut(&id)
            && position > session.acked
        {
            let is_full = session.unacked.len() >= UNACKED_MAX;
            session.offered = session.offered.max(position);
            let merged_into = if is_full { session.unacked.back_mut() } else { None };
            match merged_into {
                Some((last, _)) => *last = position,
                None => session.unacked.push_back((position, now_ms)),
            }
        }
    }

    /// Records that the member acknowledged the fences up to `position`.
    pub(super) fn record_ack(&mut self, id: u64, position: u64) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.acked = session.acked.max(position.min(session.offered));
            while session.unacked.front().is_some_and(|(owed, _)| *owed <= session.acked) {
                session.unacked.pop_front();
            }
        }
    }

    /// Records an acknowledgement with its confirmation.
    pub(super) fn receive_ack(&mut self, id: u64, ack: FenceAck) {
        self.record_ack(id, ack.position);
        if let Some(session) = self.sessions.get_mut(&id) {
            session.confirmed = ack.confirmed.or(session.confirmed);
        }
    }

    /// What a member has confirmed on its open session.
    pub(super) fn find_confirmation(&self, node: NodeId) -> Option<Confirmation> {
        self.sessions.get(self.open_ids.get(&node)?)?.confirmed
    }

    /// Records a heartbeat. Returns whether it must be answered, which renews the lease. `in_touch`
    /// means that this super-node knows everything that was committed up to a moment ago.
    pub(super) fn record_heartbeat(&mut self, now_ms: u64, id: u64, in_touch: bool) -> bool {
        let welcome = self.sessions.get_mut(&id).and_then(|session| session.welcome.take());
        if let Some(position) = welcome {
            self.record_ack(id, position);
        }
        let timing = self.timing;
        let Some(session) = self.sessions.get_mut(&id) else { return false };
        session.last_heartbeat_ms = now_ms;
        let late = |(_, at): &(u64, u64)| now_ms >= at + timing.fence_ack_ms();
        let is_overdue = session.unacked.front().is_some_and(late);
        let answered = in_touch && !is_overdue && session.stage == SessionStage::Open;
        if answered {
            session.trusted_until_ms = now_ms + timing.trust_ms();
        }
        answered
    }

    /// Records that a session has ended.
    pub(super) fn close(&mut self, now_ms: u64, id: u64, graceful: bool) {
        if let Some(session) = self.sessions.get_mut(&id)
            && session.stage == SessionStage::Open
        {
            session.stage =
                if graceful { SessionStage::Left(now_ms) } else { SessionStage::Broken };
            self.open_ids.remove(&session.node);
        }
    }

    /// Whether the session has ended here.
    pub(super) fn has_ended(&self, id: u64) -> bool {
        self.sessions.get(&id).is_some_and(|session| session.stage != SessionStage::Open)
    }

    /// Whether the ledger has the session.
    pub(super) fn contains(&self, id: u64) -> bool {
        self.sessions.contains_key(&id)
    }

    /// Returns the members of expired sessions, which must be declared down if they have no newer
    /// session.
    pub(super) fn expired_sessions(&self, now_ms: u64) -> Vec<(NodeId, u64)> {
        let timing = self.timing;
        let is_expired = |session: &LedgerSession| match session.stage {
            SessionStage::Left(at) => now_ms >= at + timing.leave_ms(),
            SessionStage::Broken => now_ms >= session.last_heartbeat_ms + timing.lease_ms(),
            // The session ends itself when its member is silent.
            SessionStage::Open => false,
        };
        let unsettled = self.sessions.iter().filter(|(_, s)| !s.released && !s.is_super_node);
        unsettled.filter(|(_, s)| is_expired(s)).map(|(id, s)| (s.node, *id)).collect()
    }

    /// Records that the index no longer assigns the member to this session.
    pub(super) fn release(&mut self, id: u64) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.released = true;
        }
    }

    /// Removes sessions that no longer matter.
    pub(super) fn sweep(&mut self, now_ms: u64) {
        self.sessions.retain(|_, session| {
            let is_finished = session.released || session.is_super_node;
            session.stage == SessionStage::Open || !is_finished || now_ms < session.trusted_until_ms
        });
    }

    /// Returns for each member whether it can still serve what the fence covers. An acknowledgement
    /// on one session counts for all sessions of that instance, but not for a clone.
    pub(super) fn fence_acks(&self, now_ms: u64, position: u64) -> BTreeMap<NodeId, FenceAckState> {
        let mut instances: BTreeMap<(NodeId, u64), (u64, u64)> = BTreeMap::new();
        for session in self.sessions.values().filter(|session| session.trusted_until_ms > 0) {
            let (acked, until) = instances.entry((session.node, session.instance)).or_default();
            *acked = session.acked.max(*acked);
            *until = session.trusted_until_ms.max(*until);
        }
        let ack_state = |(acked, until): (u64, u64)| match () {
            () if acked >= position => FenceAckState::Acked,
            () if now_ms < until => FenceAckState::Pending(until),
            () => FenceAckState::Expired,
        };
        let mut members = BTreeMap::new();
        for ((node, _), facts) in instances {
            let greatest = members.entry(node).or_insert(FenceAckState::Expired);
            *greatest = ack_state(facts).max(*greatest);
        }
        members
    }

    /// When the last member's lease expires, including leases from an earlier process.
    pub(super) fn trusted_until_ms(&self) -> u64 {
        let trusted = self.sessions.values().map(|session| session.trusted_until_ms);
        trusted.fold(self.former_until_ms, u64::max)
    }

    /// Until when members may trust an earlier process of this super-node, or a lost tier.
    pub(super) fn former_until_ms(&self) -> u64 {
        self.former_until_ms
    }

    /// How many sessions are open.
    pub(super) fn open_count(&self) -> usize {
        self.open_ids.len()
    }
}

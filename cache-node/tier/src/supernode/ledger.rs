//! PURE. The sessions of the members for which this super-node vouches: which fences they know, and
//! until when they may trust their objects.
//!
//! Invariants: a member never trusts its objects longer than the ledger says; an ended session
//! stays in the ledger until its member's lease has expired, so that no purge returns earlier; the
//! lease of a member that does not acknowledge a fence in time is not renewed. Must not know the
//! index.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, VecDeque};

use shoal_proto::NodeId;
use shoal_proto::limits::MEMBERS_MAX;

use super::timing::Timing;

/// Most sessions, including ended ones.
const SESSIONS_MAX: usize = 4 * MEMBERS_MAX;

/// Most unacknowledged fences that are tracked per session. Further ones count as sent with the
/// last.
const OWED_MAX: usize = 64;

/// A member that begins a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Opened {
    pub(super) session_id: u64,
    pub(super) node: NodeId,
    /// Distinguishes the member from its clones.
    pub(super) instance: u64,
    /// It is a super-node, which manages its own membership.
    pub(super) keeps_itself: bool,
    /// The newest fence that it knows.
    pub(super) fence_position: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Open,
    /// The member closed it in order, at this time.
    Left(u64),
    Broken,
}

#[derive(Clone, Debug)]
struct Session {
    node: NodeId,
    instance: u64,
    keeps_itself: bool,
    stage: Stage,
    /// The newest acknowledged fence, and the newest that was sent.
    acked: u64,
    offered: u64,
    /// The newest fence of the welcome. The first heartbeat acknowledges it.
    welcome: Option<u64>,
    /// Fences that were sent and not yet acknowledged, each with its sending time.
    owes: VecDeque<(u64, u64)>,
    heard_ms: u64,
    /// 0 before the welcome.
    trusted_until_ms: u64,
    /// The index no longer assigns the member to this session.
    settled: bool,
}

/// Whether a member can still serve what a fence covers. Of its instances, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Debt {
    Expired,
    Acked,
    /// It can until this time, when its lease expires.
    Owes(u64),
}

/// All sessions with this super-node. Times are monotonic milliseconds.
#[derive(Debug)]
pub(super) struct Ledger {
    timing: Timing,
    sessions: HashMap<u64, Session>,
    /// The id of each member's open session. A member has at most one.
    open_ids: HashMap<NodeId, u64>,
    former_until_ms: u64,
}

impl Ledger {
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
    pub(super) fn open(&mut self, now_ms: u64, opened: Opened) -> Vec<u64> {
        let superseded = self.open_ids.insert(opened.node, opened.session_id);
        if let Some(session) = superseded.and_then(|id| self.sessions.get_mut(&id)) {
            session.stage = Stage::Broken;
        }
        let session = Session {
            node: opened.node,
            instance: opened.instance,
            keeps_itself: opened.keeps_itself,
            stage: Stage::Open,
            acked: opened.fence_position,
            offered: opened.fence_position,
            welcome: None,
            owes: VecDeque::new(),
            heard_ms: now_ms,
            trusted_until_ms: 0,
            settled: false,
        };
        self.sessions.insert(opened.session_id, session);
        superseded.into_iter().collect()
    }

    /// The welcome with all fences up to `position` will be sent now.
    pub(super) fn welcomed(&mut self, now_ms: u64, id: u64, position: u64) {
        self.offered(now_ms, id, position);
        if let Some(session) = self.sessions.get_mut(&id) {
            session.welcome = Some(position);
            session.trusted_until_ms = now_ms + self.timing.trust_ms();
        }
    }

    /// Fences up to `position` will be sent now.
    pub(super) fn offered(&mut self, now_ms: u64, id: u64, position: u64) {
        if let Some(session) = self.sessions.get_mut(&id)
            && position > session.acked
        {
            let at_most = session.owes.len() >= OWED_MAX;
            session.offered = session.offered.max(position);
            match session.owes.back_mut().filter(|_| at_most) {
                Some((last, _)) => *last = position,
                None => session.owes.push_back((position, now_ms)),
            }
        }
    }

    /// The member acknowledged fences up to `position`.
    pub(super) fn acked(&mut self, id: u64, position: u64) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.acked = session.acked.max(position.min(session.offered));
            while session.owes.front().is_some_and(|(owed, _)| *owed <= session.acked) {
                session.owes.pop_front();
            }
        }
    }

    /// A heartbeat has arrived. Returns whether it must be answered, which renews the lease.
    /// `in_touch` means that this super-node knows everything that was committed up to a moment
    /// ago.
    pub(super) fn heard(&mut self, now_ms: u64, id: u64, in_touch: bool) -> bool {
        let welcome = self.sessions.get_mut(&id).and_then(|session| session.welcome.take());
        if let Some(position) = welcome {
            self.acked(id, position);
        }
        let timing = self.timing;
        let Some(session) = self.sessions.get_mut(&id) else { return false };
        session.heard_ms = now_ms;
        let late = |(_, at): &(u64, u64)| now_ms >= at + timing.fence_ack_ms();
        let owes = session.owes.front().is_some_and(late);
        let answered = in_touch && !owes && session.stage == Stage::Open;
        if answered {
            session.trusted_until_ms = now_ms + timing.trust_ms();
        }
        answered
    }

    /// A session has ended.
    pub(super) fn closed(&mut self, now_ms: u64, id: u64, in_order: bool) {
        if let Some(session) = self.sessions.get_mut(&id)
            && session.stage == Stage::Open
        {
            session.stage = if in_order { Stage::Left(now_ms) } else { Stage::Broken };
            self.open_ids.remove(&session.node);
        }
    }

    /// Whether the session has ended here.
    pub(super) fn has_ended(&self, id: u64) -> bool {
        self.sessions.get(&id).is_some_and(|session| session.stage != Stage::Open)
    }

    /// Whether the ledger has the session.
    pub(super) fn knows(&self, id: u64) -> bool {
        self.sessions.contains_key(&id)
    }

    /// Returns the members of expired sessions, which must be declared down if they have no newer
    /// session.
    pub(super) fn lost(&self, now_ms: u64) -> Vec<(NodeId, u64)> {
        let timing = self.timing;
        let over = |session: &Session| match session.stage {
            Stage::Left(at) => now_ms >= at + timing.leave_ms(),
            Stage::Broken => now_ms >= session.heard_ms + timing.lease_ms(),
            // The session ends itself when its member is silent.
            Stage::Open => false,
        };
        let unsettled = self.sessions.iter().filter(|(_, s)| !s.settled && !s.keeps_itself);
        unsettled.filter(|(_, s)| over(s)).map(|(id, s)| (s.node, *id)).collect()
    }

    /// The index no longer assigns the member to this session.
    pub(super) fn settled(&mut self, id: u64) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.settled = true;
        }
    }

    /// Removes sessions that no longer matter.
    pub(super) fn sweep(&mut self, now_ms: u64) {
        self.sessions.retain(|_, session| {
            let over = session.settled || session.keeps_itself;
            session.stage == Stage::Open || !over || now_ms < session.trusted_until_ms
        });
    }

    /// Returns for each member whether it can still serve what the fence covers. An acknowledgement
    /// on one session counts for all sessions of that instance, but not for a clone.
    pub(super) fn debts(&self, now_ms: u64, position: u64) -> BTreeMap<NodeId, Debt> {
        let mut instances: BTreeMap<(NodeId, u64), (u64, u64)> = BTreeMap::new();
        for session in self.sessions.values().filter(|session| session.trusted_until_ms > 0) {
            let (acked, until) = instances.entry((session.node, session.instance)).or_default();
            *acked = session.acked.max(*acked);
            *until = session.trusted_until_ms.max(*until);
        }
        let debt = |(acked, until): (u64, u64)| match () {
            () if acked >= position => Debt::Acked,
            () if now_ms < until => Debt::Owes(until),
            () => Debt::Expired,
        };
        let mut members = BTreeMap::new();
        for ((node, _), facts) in instances {
            let greatest = members.entry(node).or_insert(Debt::Expired);
            *greatest = debt(facts).max(*greatest);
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

//! PURE. Plans every change of the tier's membership. From a requested change and the current
//! facts, it derives the next configuration, or a refusal with the rule and the remedy.
//!
//! Invariants of every planned configuration: one joint change leads to it, and a majority of the
//! old and of the new voters is alive; a new voter has caught up; at most one voter joins and one
//! leaves; a removed id never returns; a leader hands over leadership before it gives up its vote;
//! nothing is planned while another change is under way.
//!
//! Must not know how a configuration is written to the log, or who requests it.
//!
//! Decided: Shoal plans these changes itself, since `openraft` would give a vote to a member without
//! the log.

mod refusal;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use shoal_proto::NodeId;
use shoal_proto::wire::v1;

pub(crate) use self::refusal::RefusalReason;

/// Most voters of a tier.
pub(crate) const VOTERS_MAX: usize = 9;
/// Most super-nodes without a vote.
pub(crate) const LEARNERS_MAX: usize = 64;
/// How many entries a learner may lack to count as caught up.
pub const CAUGHT_UP_ENTRIES: u64 = 1_024;

/// Identifies a membership by the position of its entry and a short hash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MembershipVersion {
    /// The entry's position in the log.
    pub position: u64,
    /// The first bytes of a BLAKE3 hash over voters, learners and those held back.
    pub hash: u32,
}

impl From<&v1::MembersReply> for MembershipVersion {
    fn from(members: &v1::MembersReply) -> Self {
        Self { position: members.position, hash: members.hash }
    }
}

impl fmt::Display for MembershipVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:08x}", self.position, self.hash)
    }
}

impl FromStr for MembershipVersion {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!(
                "{text:?} is not a membership version; expected POSITION/HASH as in 412/9f3a01bc"
            )
        };
        let (position, hash) = text.split_once('/').ok_or_else(wrong)?;
        let position = position.parse().map_err(|_| wrong())?;
        let hash = if hash.len() == 8 { u32::from_str_radix(hash, 16).ok() } else { None };
        Ok(Self { position, hash: hash.ok_or_else(wrong)? })
    }
}

/// The membership of the tier.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Configuration {
    /// The voter sets: two during a joint change, otherwise one.
    pub(crate) voters: Vec<BTreeSet<NodeId>>,
    /// The super-nodes without a vote, and whether each is held back (excluded from automatic
    /// promotion).
    pub(crate) learners: BTreeMap<NodeId, bool>,
}

impl Configuration {
    /// Creates a configuration that is not joint.
    #[cfg(test)]
    pub(crate) fn uniform(
        voters: impl IntoIterator<Item = NodeId>,
        learners: impl IntoIterator<Item = (NodeId, bool)>,
    ) -> Self {
        let voters = vec![voters.into_iter().collect()];
        Self { voters, learners: learners.into_iter().collect() }
    }

    /// The voters; `None` during a joint change.
    pub(crate) fn settled(&self) -> Option<&BTreeSet<NodeId>> {
        if self.voters.len() == 1 { self.voters.first() } else { None }
    }

    /// Whether a quorum of `alive` is left: a majority of every voter set.
    pub(crate) fn has_quorum(&self, alive: &BTreeSet<NodeId>) -> bool {
        let majority = |set: &BTreeSet<NodeId>| set.intersection(alive).count() > set.len() / 2;
        !self.voters.is_empty() && self.voters.iter().all(majority)
    }

    /// Returns the joint configuration between this one and `target`.
    #[cfg(test)]
    pub(crate) fn joint(&self, target: &Self) -> Self {
        let mut voters = self.voters.clone();
        voters.extend(target.voters.iter().filter(|set| !self.voters.contains(set)).cloned());
        Self { voters, learners: target.learners.clone() }
    }

    /// The short hash of voters and learners.
    pub(crate) fn hash(&self) -> u32 {
        let mut hasher = blake3::Hasher::new();
        for set in &self.voters {
            hasher.update(b"v");
            for id in set {
                hasher.update(&id.0.to_be_bytes());
            }
        }
        for (id, held) in &self.learners {
            hasher.update(if *held { b"h" } else { b"l" }).update(&id.0.to_be_bytes());
        }
        let [a, b, c, d, ..] = *hasher.finalize().as_bytes();
        u32::from_be_bytes([a, b, c, d])
    }
}

/// What the leader knows at the moment of planning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LeaderFacts {
    /// The leader, which plans.
    pub(crate) leader: NodeId,
    /// The super-nodes that answered lately, including the leader.
    pub(crate) up: BTreeSet<NodeId>,
    /// How many entries each super-node lacks, if known.
    pub(crate) lag: BTreeMap<NodeId, u64>,
    /// The super-nodes whose log lacks the membership's entry.
    pub(crate) lack_membership: BTreeSet<NodeId>,
    /// The removed ids.
    pub(crate) retired: BTreeSet<NodeId>,
    /// The position of the membership's entry.
    pub(crate) position: u64,
    /// The membership's entry is not committed yet.
    pub(crate) in_flight: bool,
}

/// A requested change of the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestedChange {
    /// Adds a learner.
    Add(NodeId),
    /// Makes a learner a voter. It is no longer held back.
    Promote(NodeId),
    /// Makes a voter a learner that is held back.
    Demote(NodeId),
    /// Removes a super-node from the tier permanently.
    Remove(NodeId),
    /// Replaces a voter with a super-node that has caught up, and that may already be a voter.
    Replace {
        /// This voter is removed permanently.
        old: NodeId,
        /// This super-node takes over the vote.
        new: NodeId,
    },
    /// Makes this voter the leader.
    Transfer(NodeId),
}

/// The state that a super-node should reach, by one change after another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MembershipGoal {
    /// The super-node is a voter, and the listed others are no longer in the tier. It replaces the
    /// first of them that is a voter.
    Voter(NodeId, Vec<NodeId>),
    /// The super-node is not in the tier.
    Removed(NodeId),
}

/// Returns the next change towards `goal`; `None` when it is reached. A learner that is held back
/// gets no vote by itself: then only an administrator can promote it.
pub(crate) fn next_change(
    current: &Configuration,
    goal: &MembershipGoal,
) -> Option<RequestedChange> {
    let votes = |id: &NodeId| current.voters.last().is_some_and(|voters| voters.contains(id));
    let is_member = |id: &NodeId| {
        current.voters.iter().any(|set| set.contains(id)) || current.learners.contains_key(id)
    };
    match goal {
        MembershipGoal::Voter(id, _) if !is_member(id) => Some(RequestedChange::Add(*id)),
        MembershipGoal::Voter(id, _) if current.learners.get(id) == Some(&true) => None,
        MembershipGoal::Voter(id, others) if !votes(id) => {
            let old = others.iter().copied().find(votes);
            Some(old.map_or(RequestedChange::Promote(*id), |old| RequestedChange::Replace {
                old,
                new: *id,
            }))
        }
        MembershipGoal::Voter(_, others) => {
            others.iter().copied().find(is_member).map(RequestedChange::Remove)
        }
        MembershipGoal::Removed(id) => is_member(id).then_some(RequestedChange::Remove(*id)),
    }
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MembershipStep {
    /// Nothing is left to do.
    Nothing,
    /// Make this voter the leader first. For other changes, the new leader plans again.
    Transfer(NodeId),
    /// Change to this configuration, by one joint change if the voters differ.
    Reconfigure(Configuration),
}

/// Returns the version of a membership.
pub(crate) fn membership_version(
    current: &Configuration,
    facts: &LeaderFacts,
) -> MembershipVersion {
    MembershipVersion { position: facts.position, hash: current.hash() }
}

/// Plans a change of the membership `current`. If `expected` is given, it must match.
///
/// # Errors
/// When a rule forbids the change.
pub(crate) fn plan(
    current: &Configuration,
    facts: &LeaderFacts,
    change: RequestedChange,
    expected: Option<MembershipVersion>,
) -> Result<MembershipStep, RefusalReason> {
    let Some(voters) = current.settled() else {
        return Err(RefusalReason::InFlight);
    };
    if facts.in_flight {
        return Err(RefusalReason::InFlight);
    }
    let planner = ChangePlanner { now: current, voters, facts };
    // A repeated request after an unknown outcome is not stale.
    if planner.is_done(change) {
        return Ok(MembershipStep::Nothing);
    }
    let mark = membership_version(current, facts);
    if let Some(expected) = expected.filter(|expected| *expected != mark) {
        return Err(RefusalReason::Stale { expected, now: mark });
    }
    let step = match change {
        RequestedChange::Add(id) => planner.add(id)?,
        RequestedChange::Promote(id) => planner.promote(id)?,
        RequestedChange::Demote(id) => planner.leave(id, true)?,
        RequestedChange::Remove(id) => planner.leave(id, false)?,
        RequestedChange::Replace { old, new } => planner.replace(old, new)?,
        RequestedChange::Transfer(to) => planner.transfer(to)?,
    };
    if let MembershipStep::Reconfigure(target) = &step {
        planner.check_quorum(target)?;
    }
    Ok(step)
}

/// Returns the configuration that completes an interrupted joint change. Former voters leave unless
/// they are held back.
pub(crate) fn finish_joint(
    current: &Configuration,
    held: impl Fn(NodeId) -> bool,
) -> Option<Configuration> {
    let target = current.voters.last()?;
    if current.voters.len() <= 1 {
        return None;
    }
    let demoted = current.voters.iter().flatten().filter(|id| !target.contains(id) && held(**id));
    let mut learners = current.learners.clone();
    learners.extend(demoted.map(|id| (*id, true)));
    Some(Configuration { voters: vec![target.clone()], learners })
}

struct ChangePlanner<'a> {
    now: &'a Configuration,
    voters: &'a BTreeSet<NodeId>,
    facts: &'a LeaderFacts,
}

impl ChangePlanner<'_> {
    fn is_done(&self, change: RequestedChange) -> bool {
        let votes = |id| self.voters.contains(&id);
        let is_removed = |id| self.facts.retired.contains(&id) && !self.is_member(id);
        match change {
            RequestedChange::Add(id) => self.is_member(id),
            RequestedChange::Promote(id) => votes(id),
            RequestedChange::Demote(id) => self.now.learners.get(&id) == Some(&true),
            RequestedChange::Remove(id) => is_removed(id),
            RequestedChange::Replace { old, new } => is_removed(old) && votes(new),
            RequestedChange::Transfer(to) => to == self.facts.leader,
        }
    }

    fn add(&self, id: NodeId) -> Result<MembershipStep, RefusalReason> {
        if self.facts.retired.contains(&id) {
            return Err(RefusalReason::Retired(id));
        }
        if self.now.learners.len() >= LEARNERS_MAX {
            return Err(RefusalReason::Full("64 learners"));
        }
        let mut target = self.now.clone();
        target.learners.insert(id, false);
        Ok(MembershipStep::Reconfigure(target))
    }

    fn promote(&self, id: NodeId) -> Result<MembershipStep, RefusalReason> {
        if self.voters.len() >= VOTERS_MAX {
            return Err(RefusalReason::Full("9 voters"));
        }
        self.can_vote(id)?;
        let mut target = self.now.clone();
        target.learners.remove(&id);
        target.voters = vec![self.voters.iter().copied().chain([id]).collect()];
        Ok(MembershipStep::Reconfigure(target))
    }

    /// Removes the vote of `id`, which stays as a learner or leaves.
    fn leave(&self, id: NodeId, stays: bool) -> Result<MembershipStep, RefusalReason> {
        let mut target = self.now.clone();
        if let Some(held) = target.learners.get_mut(&id) {
            if stays {
                *held = true;
            } else {
                target.learners.remove(&id);
            }
            return Ok(MembershipStep::Reconfigure(target));
        }
        self.check_voter(id, RefusalReason::Unknown(id))?;
        if self.voters.len() == 1 {
            return Err(RefusalReason::LastVoter(id));
        }
        target.voters = vec![self.voters.iter().copied().filter(|other| *other != id).collect()];
        if stays {
            target.learners.insert(id, true);
        }
        self.reconfigure_or_transfer(id, target)
    }

    fn replace(&self, old: NodeId, new: NodeId) -> Result<MembershipStep, RefusalReason> {
        let refusal = if self.is_member(old) {
            RefusalReason::NoVoter(old)
        } else {
            RefusalReason::Unknown(old)
        };
        self.check_voter(old, refusal)?;
        if new == old {
            return Err(RefusalReason::Voter(new));
        }
        // A new super-node requests its vote by itself, usually before an administrator can name it
        // as the replacement.
        if self.voters.contains(&new) {
            self.check_up_to_date(new)?;
            return self.leave(old, false);
        }
        self.can_vote(new)?;
        let mut target = self.now.clone();
        target.learners.remove(&new);
        let others = self.voters.iter().copied().filter(|id| *id != old);
        target.voters = vec![others.chain([new]).collect()];
        self.reconfigure_or_transfer(old, target)
    }

    fn transfer(&self, to: NodeId) -> Result<MembershipStep, RefusalReason> {
        let refusal = if self.is_member(to) {
            RefusalReason::NoVoter(to)
        } else {
            RefusalReason::Unknown(to)
        };
        self.check_voter(to, refusal)?;
        self.check_up_to_date(to)?;
        Ok(MembershipStep::Transfer(to))
    }

    /// Plans the change to `target`, or first a transfer of leadership if `leaving_voter` is the
    /// leader.
    fn reconfigure_or_transfer(
        &self,
        leaving_voter: NodeId,
        target: Configuration,
    ) -> Result<MembershipStep, RefusalReason> {
        if leaving_voter != self.facts.leader {
            return Ok(MembershipStep::Reconfigure(target));
        }
        self.check_quorum(&target)?;
        let successors = self.voters.iter().copied().filter(|id| *id != leaving_voter);
        let eligible = successors.filter(|id| self.check_up_to_date(*id).is_ok());
        let nearest = eligible.min_by_key(|id| (self.facts.lag.get(id).copied(), *id));
        let alive = self.voters.intersection(&self.facts.up).count().saturating_sub(1);
        let no_quorum = RefusalReason::NoQuorum { alive, voters: self.voters.len() };
        nearest.map(MembershipStep::Transfer).ok_or(no_quorum)
    }

    fn is_member(&self, id: NodeId) -> bool {
        self.voters.contains(&id) || self.now.learners.contains_key(&id)
    }

    fn check_voter(&self, id: NodeId, refusal: RefusalReason) -> Result<(), RefusalReason> {
        match self.voters.contains(&id) {
            true => Ok(()),
            false if self.facts.retired.contains(&id) => Err(RefusalReason::Retired(id)),
            false => Err(refusal),
        }
    }

    fn can_vote(&self, id: NodeId) -> Result<(), RefusalReason> {
        if self.facts.retired.contains(&id) {
            return Err(RefusalReason::Retired(id));
        }
        if !self.now.learners.contains_key(&id) {
            return Err(RefusalReason::Unknown(id));
        }
        self.check_up_to_date(id)?;
        // In a short log, even an empty learner lacks few entries. But it knows only the leader
        // that added it, and would refuse the calls of the next one.
        let lag_without_membership =
            if self.facts.lack_membership.contains(&id) { self.facts.lag.get(&id) } else { None };
        match lag_without_membership {
            Some(entries) => Err(RefusalReason::Behind { id, entries: *entries }),
            None => Ok(()),
        }
    }

    fn check_up_to_date(&self, id: NodeId) -> Result<(), RefusalReason> {
        if !self.facts.up.contains(&id) {
            return Err(RefusalReason::Down(id));
        }
        match self.facts.lag.get(&id).copied().unwrap_or(u64::MAX) {
            entries if entries > CAUGHT_UP_ENTRIES => Err(RefusalReason::Behind { id, entries }),
            _ => Ok(()),
        }
    }

    /// The joint change needs a majority of both voter sets.
    fn check_quorum(&self, target: &Configuration) -> Result<(), RefusalReason> {
        for voters in [self.now, target].into_iter().flat_map(|config| &config.voters) {
            let alive = voters.intersection(&self.facts.up).count();
            if alive <= voters.len() / 2 {
                return Err(RefusalReason::NoQuorum { alive, voters: voters.len() });
            }
        }
        Ok(())
    }
}

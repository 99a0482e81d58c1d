//! PURE. Selects the voters: from what the leader knows about all candidates, it derives at most
//! one change of the tier at a time.
//!
//! | file | purpose |
//! |---|---|
//! | `score` | rates a node as a super-node |
//! | `flaps` | counts how often each node was lost recently |
//! | `ranking` | the sorted candidates, and their distribution over zones |
//! | `mod` | [`VoterSelection`]: what to change, and when to wait |
//!
//! Invariants: the same inputs give the same decision; nothing is changed without a healthy quorum,
//! or if the change would leave fewer live voters than a majority; an even number of voters is only
//! an intermediate step; a voter that is unreachable for less than the grace time is not replaced;
//! a better candidate replaces a voter only after it has been better for a long time; configured
//! voters are never replaced.
//!
//! Must not depend on how a change is made, or where its inputs come from.

pub mod flaps;
#[cfg(test)]
mod histories;
mod ranking;
pub mod score;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use shoal_proto::NodeId;

use self::ranking::Ranking;
pub use self::score::{NodeResources, Stability, score};
use super::since::Since;

/// How much higher a candidate must score than a voter, in thousandths of a point. The penalty of
/// one restart exceeds this only during the first minutes.
pub const MARGIN: i64 = 30_000;
/// How long a candidate is ignored after it could not become a voter, in milliseconds.
const HOLD_MS: u64 = 30_000;
/// Most challengers that are tracked per voter.
const CHALLENGERS_MAX: usize = 8;

/// The configured goal. It is the same on all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SelectionConfig {
    /// Voters: 1, 3, 5 or 7.
    pub voters: usize,
    /// How long a voter may be unreachable before it is replaced, in milliseconds.
    pub replace_after_ms: u64,
    /// How long a candidate must be better before it replaces a voter, in milliseconds.
    pub upgrade_after_ms: u64,
}

impl Default for SelectionConfig {
    fn default() -> Self {
        Self { voters: 3, replace_after_ms: 15_000, upgrade_after_ms: 600_000 }
    }
}

/// A voter, or a node that could be one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// Its id.
    pub id: NodeId,
    /// Its failure zone; empty when unknown.
    pub zone: String,
    /// Its resources.
    pub capability: NodeResources,
    /// Its uptime and recent failures.
    pub stability: Stability,
    /// It is reachable.
    pub up: bool,
    /// It already has most of the log.
    pub caught_up: bool,
    /// It has a vote.
    pub voter: bool,
    /// It may become a voter.
    pub eligible: bool,
    /// It is a super-node by configuration, not by selection.
    pub pinned: bool,
}

/// The input of one decision.
#[derive(Clone, Copy, Debug)]
pub struct SelectionInput<'a> {
    /// Monotonic milliseconds.
    pub now_ms: u64,
    /// The leader, which is the last to lose its vote.
    pub me: NodeId,
    /// A quorum confirmed the leader a moment ago.
    pub quorum: bool,
    /// All candidates, in any order.
    pub candidates: &'a [Candidate],
}

/// The reason for a decision, as users see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SelectionReason(pub &'static str);

impl SelectionReason {
    /// The number of voters is right, and no candidate is much better.
    pub const SETTLED: Self = Self("settled");
    /// Fewer voters than wanted.
    pub const TOO_FEW: Self = Self("fewer voters than wanted");
    /// More voters than wanted.
    pub const TOO_MANY: Self = Self("more voters than wanted");
    /// The number of voters is even, which tolerates no more failures than the next smaller odd
    /// number.
    pub const EVEN: Self = Self("an even number of voters");
    /// A voter has been unreachable for longer than the grace time.
    pub const LOST: Self = Self("a voter was lost");
    /// Another node was much better for a long time.
    pub const BETTER: Self = Self("a better candidate");
    /// A voter has been unreachable for less than the grace time.
    pub const GRACE: Self = Self("a voter is away, and may be back");
    /// There is no candidate.
    pub const NO_STANDBY: Self = Self("no standby is available");
    /// No quorum answers.
    pub const NO_QUORUM: Self = Self("no quorum answers");
    /// The change would leave too few live voters.
    pub const UNSAFE: Self = Self("too few voters are up");
    /// The voters are super-nodes by configuration.
    pub const PINNED: Self = Self("configured super-nodes stay");
}

/// At most one change of the voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoterChange {
    /// The node that becomes a voter.
    pub into: Option<NodeId>,
    /// The voter that is removed in the same change.
    pub out: Option<NodeId>,
    /// The reason, even if nothing is changed.
    pub why: SelectionReason,
}

impl VoterChange {
    const fn wait(why: SelectionReason) -> Self {
        Self { into: None, out: None, why }
    }

    /// Whether nothing is changed.
    pub fn is_wait(&self) -> bool {
        self.into.is_none() && self.out.is_none()
    }
}

/// The leader's state between decisions. A new leader starts without it, so the grace time and the
/// upgrade delay start again.
#[derive(Debug)]
pub struct VoterSelection {
    wanted: SelectionConfig,
    /// The time of the first decision.
    began_ms: Option<u64>,
    changed_ms: Option<u64>,
    lost: Since<NodeId>,
    /// The challengers that are much better than a voter, by (voter, challenger).
    better: Since<(NodeId, NodeId)>,
    held_until_ms: BTreeMap<NodeId, u64>,
}

impl VoterSelection {
    /// Creates the state of a new leader.
    pub fn new(wanted: SelectionConfig) -> Self {
        let (lost, better, held_until_ms) = Default::default();
        Self { wanted, began_ms: None, changed_ms: None, lost, better, held_until_ms }
    }

    /// Notes that a change was made, or may have been.
    pub fn record_change(&mut self, now_ms: u64) {
        self.changed_ms = Some(now_ms);
        self.better = Since::default();
    }

    /// Notes that a node could not become a voter, so that others are tried.
    pub fn record_failure(&mut self, now_ms: u64, id: NodeId) {
        self.held_until_ms.insert(id, now_ms + HOLD_MS);
    }

    /// Decides what to do now.
    pub fn decide(&mut self, input: &SelectionInput<'_>) -> VoterChange {
        let now_ms = input.now_ms;
        let began_ms = *self.began_ms.get_or_insert(now_ms);
        self.held_until_ms.retain(|_, until| *until > now_ms);
        let held = |id: NodeId| self.held_until_ms.contains_key(&id);
        let ranking = Ranking::new(input.candidates, input.me, held);
        self.lost.update(now_ms, ranking.voters.iter().filter(|v| !v.up).map(|v| v.id));
        self.better.update(now_ms, find_better(&ranking));
        if !input.quorum {
            return VoterChange::wait(SelectionReason::NO_QUORUM);
        }
        let SelectionConfig { voters: wanted, replace_after_ms, .. } = self.wanted;
        // The voters that have been unreachable for longer than the grace time.
        let lost: Vec<_> = self.lost.lasting(now_ms, replace_after_ms).copied().collect();
        let action = match ranking.voters.len() {
            count if count > wanted => remove_one(&ranking, &lost, SelectionReason::TOO_MANY),
            // Make an even number odd: add a voter if more are wanted, otherwise remove one.
            count if count.is_multiple_of(2) => match ranking.best_standby(None) {
                into if into.is_some() && count < wanted => {
                    VoterChange { into, out: None, why: SelectionReason::EVEN }
                }
                _ => remove_one(&ranking, &lost, SelectionReason::EVEN),
            },
            _ if !lost.is_empty() => replace_lost(&ranking, &lost),
            _ if ranking.voters.iter().any(|voter| !voter.up) => {
                VoterChange::wait(SelectionReason::GRACE)
            }
            // Growing to the next odd number needs two candidates.
            count if count < wanted && ranking.standbys.len() < 2 => {
                VoterChange::wait(SelectionReason::NO_STANDBY)
            }
            count if count < wanted => VoterChange {
                into: ranking.best_standby(None),
                out: None,
                why: SelectionReason::TOO_FEW,
            },
            _ => self.upgrade(now_ms, &ranking),
        };
        let is_removal = action.out.is_some() && action.into.is_none();
        match action {
            // A new leader may not know every standby yet.
            _ if is_removal && now_ms < began_ms + replace_after_ms => {
                VoterChange::wait(SelectionReason::GRACE)
            }
            _ if !action.is_wait() && !ranking.is_safe(action) => {
                VoterChange::wait(SelectionReason::UNSAFE)
            }
            action => action,
        }
    }

    fn upgrade(&self, now_ms: u64, ranking: &Ranking<'_>) -> VoterChange {
        let delay_ms = self.wanted.upgrade_after_ms;
        if self.changed_ms.is_some_and(|at| now_ms.saturating_sub(at) < delay_ms) {
            return VoterChange::wait(SelectionReason::SETTLED);
        }
        match ranking.best_exchange(self.better.lasting(now_ms, delay_ms).copied()) {
            Some((out, into)) => {
                VoterChange { into: Some(into), out: Some(out), why: SelectionReason::BETTER }
            }
            None => VoterChange::wait(SelectionReason::SETTLED),
        }
    }
}

/// Returns the (voter, challenger) pairs in which the challenger is much better.
fn find_better(ranking: &Ranking<'_>) -> Vec<(NodeId, NodeId)> {
    let voters = ranking.voters.iter().filter(|voter| voter.up && !voter.pinned);
    let challengers = |voter| {
        let much_better =
            ranking.standbys.iter().filter(move |other| ranking.is_much_better(other, voter));
        much_better.take(CHALLENGERS_MAX).map(move |other| (voter.id, other.id))
    };
    voters.copied().flat_map(challengers).collect()
}

fn remove_one(ranking: &Ranking<'_>, lost: &[NodeId], why: SelectionReason) -> VoterChange {
    match lost.first().copied().or_else(|| ranking.worst_voter()) {
        None => VoterChange::wait(SelectionReason::PINNED),
        out => VoterChange { into: None, out, why },
    }
}

/// Replaces a lost voter. Without a candidate, two lost voters out of five or more are removed, so
/// that the tier tolerates one more failure. Removing one of three would only leave fewer copies of
/// the index.
fn replace_lost(ranking: &Ranking<'_>, lost: &[NodeId]) -> VoterChange {
    let out = lost.first().copied();
    match ranking.best_standby(out) {
        None if lost.len() < 2 || ranking.voters.len() < 5 => {
            VoterChange::wait(SelectionReason::NO_STANDBY)
        }
        into => VoterChange { into, out, why: SelectionReason::LOST },
    }
}

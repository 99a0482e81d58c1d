//! PURE. The reasons for which a change of the membership is refused.

use shoal_proto::NodeId;

use super::MembershipVersion;

/// Why a change is refused: the rule and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RefusalReason {
    /// Only one change may run at a time.
    #[error("another change of the membership is under way; try again when it is done")]
    InFlight,
    /// The membership differs from the one that the caller expected.
    #[error("the membership is {now}, not {expected} as expected; check it and try again")]
    Stale {
        /// The caller's expected membership.
        expected: MembershipVersion,
        /// The current membership.
        now: MembershipVersion,
    },
    /// No member has this id.
    #[error("super-node {0} is not in the tier; `shoal members` lists the members")]
    Unknown(NodeId),
    /// A removed id never returns.
    #[error(
        "super-node {0} was removed from the tier and is never taken back; empty its data \
         directory and it joins under a new id"
    )]
    Retired(NodeId),
    /// A new voter must have caught up with the log.
    #[error(
        "super-node {id} is {entries} entries behind; it needs the current membership and may \
         lack at most 1024 entries; try again when it has caught up"
    )]
    Behind {
        /// The super-node.
        id: NodeId,
        /// How many entries it lacks.
        entries: u64,
    },
    /// An unreachable member cannot become a voter or the leader.
    #[error("super-node {0} has not answered recently; start it, then try again")]
    Down(NodeId),
    /// Neither this change nor a later one could be committed.
    #[error(
        "{alive} of the {voters} voters would be up, more than half are needed; bring one \
         back, or replace one that is down"
    )]
    NoQuorum {
        /// Voters that are up.
        alive: usize,
        /// All voters.
        voters: usize,
    },
    /// A tier needs a voter.
    #[error("super-node {0} is the only voter; give another the vote first")]
    LastVoter(NodeId),
    /// Only voters can become the leader or be replaced.
    #[error("super-node {0} has no vote; promote it first, or name a voter")]
    NoVoter(NodeId),
    /// A voter was named as its own replacement.
    #[error("super-node {0} cannot replace itself; name another super-node")]
    Voter(NodeId),
    /// The tier has the maximum number of voters or learners.
    #[error("the tier has {0} already, which is the maximum; remove one first")]
    Full(&'static str),
}

impl RefusalReason {
    /// The rule's stable name for JSON and metrics.
    pub(crate) fn rule(&self) -> &'static str {
        match self {
            Self::InFlight => "in-flight",
            Self::Stale { .. } => "stale",
            Self::Unknown(_) => "unknown",
            Self::Retired(_) => "retired",
            Self::Behind { .. } => "behind",
            Self::Down(_) => "down",
            Self::NoQuorum { .. } => "quorum",
            Self::LastVoter(_) => "last-voter",
            Self::NoVoter(_) => "no-voter",
            Self::Voter(_) => "voter",
            Self::Full(_) => "full",
        }
    }

    /// Whether the same request may succeed a little later.
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(self, Self::InFlight | Self::Behind { .. } | Self::Down(_))
    }
}

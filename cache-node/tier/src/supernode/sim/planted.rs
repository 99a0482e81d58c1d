//! Deliberate bugs that the simulation must find. Each is one that a super-node, a node or their
//! protocol could really have. A run plants at most one.
//!
//! Bugs are omitted if another rule compensates for them, or if they need more seeds than a test
//! runs. For example, a head that is published past a fence is never served, because nodes also
//! check manifests against fences. The answer of a home that has lost contact with the leader is
//! harmless, because a node uses it only under a session lease. A lease that is counted from its
//! receipt, or granted for slightly too long, almost always ends while the purge is still waiting.

use super::plan::{SimAccident, SimFault, SimPlan};
use super::witnesses::SERVES;

/// All bugs, each with the invariants that may catch it.
pub(super) const ALL: [(PlantedBug, &[&str]); 38] = [
    (PlantedBug::DownVoterStaysHome, &[super::silence::COSTS_NOTHING]),
    (PlantedBug::PurgeWithoutWitnesses, &[PURGE]),
    (PlantedBug::NewNodesOutvote, &[PURGE]),
    (PlantedBug::FencesNotSaved, &[PURGE]),
    (PlantedBug::ConfirmedDespiteVotes, &[PURGE]),
    (PlantedBug::WitnessesNotSaved, &[SERVES]),
    (PlantedBug::VotesOnlyAfterExpiry, &[SERVES]),
    (PlantedBug::AppendNotSynced, &[DURABLE, "leader completeness", MACHINE, INDEX, IMMUTABLE]),
    (
        PlantedBug::VoteNotSynced,
        &[
            "a vote is durable before it is given",
            "one vote per term",
            "election safety",
            "terms only grow",
        ],
    ),
    (PlantedBug::ApplyTorn, &[MACHINE, INDEX, PURGE, SITES, "a member may announce"]),
    (PlantedBug::SnapshotWithoutFences, &[MACHINE, PURGE]),
    (PlantedBug::StaleRead, &[INDEX, PURGE, SITES]),
    // A write misses an object whose publication was acknowledged too early.
    (PlantedBug::AckBeforeCommit, &[INDEX, PURGE, SITES, super::writes::WRITE_FINDS]),
    (PlantedBug::WriteIgnoresVariants, &[super::writes::WRITE_FINDS]),
    (PlantedBug::PurgeForgetsOne, &[PURGE]),
    (PlantedBug::PurgeForgetsFormer, &[PURGE]),
    (PlantedBug::PurgeWithoutOthers, &[PURGE]),
    (PlantedBug::CloneAcksForBoth, &[PURGE]),
    (PlantedBug::CloneAdmitted, &[super::clones::REFUSED]),
    (PlantedBug::PeerTimesUnconverted, &[super::clocks::LIFETIME_HOLDS]),
    (PlantedBug::LifetimesFollowWallClock, &[super::clocks::LIFETIME_HOLDS]),
    (PlantedBug::ShadowForgotten, &["one lease per key at a home", "at most one fill"]),
    (PlantedBug::LeaseEndedBeforeApplied, &[super::batches::LEASE_OUTLASTS]),
    (PlantedBug::TrustWithoutLease, &[PURGE]),
    (PlantedBug::AckWithoutFences, &[PURGE]),
    (PlantedBug::BorrowedIgnoresFences, &[PURGE]),
    (
        PlantedBug::ReusedNodeId,
        &[DURABLE, "one vote per term", "no panic", "election safety", INDEX],
    ),
    (PlantedBug::LeaveUnguarded, &["a change of members leaves a quorum"]),
    // Such a log looks restored, so a node's first session reveals it before a purge can fail.
    (PlantedBug::NewLogFromZero, &[PURGE, super::restores::NOTICED]),
    (PlantedBug::RestoreJudgedByPosition, &[super::restores::NOTICED]),
    (PlantedBug::VoteDeadlineFixed, &[super::hardware::WORKS]),
    (PlantedBug::HeartbeatDeadlineFixed, &[super::hardware::WORKS]),
    (PlantedBug::HungDiskUnnoticed, &[super::hardware::WORKS]),
    (PlantedBug::RestoredFollowerIgnored, &["no panic", "heals"]),
    (PlantedBug::RestoredVoterTrustsItsLog, &["leader completeness"]),
    (PlantedBug::FounderAsksNobody, &["a cluster has one tier"]),
    (PlantedBug::PinReleasedBeforeCopy, &[super::pins::LAST_COPY]),
    (PlantedBug::PinReleasedAfterConfirming, &[super::pins::LAST_COPY]),
];

/// The seed that last found each bug. The test searches only if that seed is missing or no longer
/// finds the bug, and then prints the entry for this list.
const RECORDED_SEEDS: &[(PlantedBug, u64)] = &[
    (PlantedBug::DownVoterStaysHome, 10),
    (PlantedBug::FencesNotSaved, 381),
    (PlantedBug::VotesOnlyAfterExpiry, 27),
    (PlantedBug::WitnessesNotSaved, 27),
    (PlantedBug::ConfirmedDespiteVotes, 57),
    (PlantedBug::NewNodesOutvote, 51),
    (PlantedBug::PurgeWithoutWitnesses, 3),
    (PlantedBug::AppendNotSynced, 1),
    (PlantedBug::VoteNotSynced, 1),
    (PlantedBug::ApplyTorn, 6),
    (PlantedBug::SnapshotWithoutFences, 4),
    (PlantedBug::StaleRead, 1),
    (PlantedBug::AckBeforeCommit, 2),
    (PlantedBug::WriteIgnoresVariants, 1),
    (PlantedBug::PurgeForgetsOne, 9),
    (PlantedBug::PurgeForgetsFormer, 15),
    (PlantedBug::PurgeWithoutOthers, 9),
    (PlantedBug::CloneAcksForBoth, 14),
    (PlantedBug::CloneAdmitted, 2),
    (PlantedBug::PeerTimesUnconverted, 56),
    (PlantedBug::LifetimesFollowWallClock, 8),
    (PlantedBug::ShadowForgotten, 3),
    (PlantedBug::LeaseEndedBeforeApplied, 5),
    (PlantedBug::TrustWithoutLease, 15),
    (PlantedBug::AckWithoutFences, 1),
    (PlantedBug::BorrowedIgnoresFences, 2),
    (PlantedBug::ReusedNodeId, 30),
    (PlantedBug::LeaveUnguarded, 688),
    (PlantedBug::NewLogFromZero, 5),
    (PlantedBug::RestoreJudgedByPosition, 79),
    (PlantedBug::VoteDeadlineFixed, 1),
    (PlantedBug::HeartbeatDeadlineFixed, 13),
    (PlantedBug::HungDiskUnnoticed, 7),
    (PlantedBug::RestoredFollowerIgnored, 19),
    (PlantedBug::RestoredVoterTrustsItsLog, 31),
    (PlantedBug::FounderAsksNobody, 11),
    (PlantedBug::PinReleasedBeforeCopy, 1),
    (PlantedBug::PinReleasedAfterConfirming, 1),
];

const DURABLE: &str = "committed is durable on a quorum";
const IMMUTABLE: &str = "committed is immutable";
const MACHINE: &str = "state machine safety";
const INDEX: &str = "index is linearizable";
const SITES: &str = "sites are linearizable";
const PURGE: &str = "purge is linearizable";

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::supernode) enum PlantedBug {
    /// Nodes keep calling a voter that is listed as down.
    DownVoterStaysHome,
    /// A purge succeeds although most nodes are cut off.
    PurgeWithoutWitnesses,
    /// A purge counts only the newest list of witnesses.
    NewNodesOutvote,
    /// A witness forgets in a restart what it has confirmed.
    FencesNotSaved,
    /// A witness confirms a fence while its earlier votes are valid.
    ConfirmedDespiteVotes,
    /// A restarted node knows no witnesses.
    WitnessesNotSaved,
    /// A witness votes only when its session lease has expired.
    VotesOnlyAfterExpiry,
    /// Entries are reported durable before they are.
    AppendNotSynced,
    /// A vote is given before it is durable.
    VoteNotSynced,
    /// The applied position is durable, but the applied changes are not.
    ApplyTorn,
    /// An installed snapshot has everything but the fences.
    SnapshotWithoutFences,
    /// A read is served from the local state, without a read barrier.
    StaleRead,
    /// A batch is acknowledged before it is committed.
    AckBeforeCommit,
    /// A write is checked only by its URL's key.
    WriteIgnoresVariants,
    /// A purge does not wait for the last of its sessions.
    PurgeForgetsOne,
    /// A purge does not wait for members that may hold a lease from an earlier process of a
    /// super-node.
    PurgeForgetsFormer,
    /// A purge does not ask the other super-nodes.
    PurgeWithoutOthers,
    /// The acknowledgement of a fence by a clone also counts for its original.
    CloneAcksForBoth,
    /// A super-node admits a node whose name is in use.
    CloneAdmitted,
    /// A node judges a peer's times by its own clock.
    PeerTimesUnconverted,
    /// Objects become younger when a node's clock is set back.
    LifetimesFollowWallClock,
    /// The second home forgets a lease that was reported to it.
    ShadowForgotten,
    /// A home ends the leases of a batch before it has applied their publications.
    LeaseEndedBeforeApplied,
    /// A node serves its objects after its session lease has expired.
    TrustWithoutLease,
    /// A node acknowledges fences that it did not apply.
    AckWithoutFences,
    /// A node checks only the objects on its disk against fences.
    BorrowedIgnoresFences,
    /// A super-node that lost its disk comes back under its old id.
    ReusedNodeId,
    /// A voter is removed although the remaining voters are not a quorum.
    LeaveUnguarded,
    /// A tier that replaces a lost one counts positions from zero again.
    NewLogFromZero,
    /// The deadline of a vote leaves no time for a slow disk.
    VoteDeadlineFixed,
    /// The deadline of a heartbeat leaves no time for a long link.
    HeartbeatDeadlineFixed,
    /// A leader whose disk hangs goes on sending heartbeats.
    HungDiskUnnoticed,
    /// A leader does not send entries again that a follower has acknowledged before.
    RestoredFollowerIgnored,
    /// A voter whose disk was restored judges candidates by its own log alone.
    RestoredVoterTrustsItsLog,
    /// A restored log counts as intact once it has grown beyond a node's newest fence.
    RestoreJudgedByPosition,
    /// A founder with an empty disk founds a tier without asking the others for theirs.
    FounderAsksNobody,
    /// A keeper releases a pinned object as soon as another node wants a copy.
    PinReleasedBeforeCopy,
    /// A keeper releases a pinned object although it confirmed its copy during the survey.
    PinReleasedAfterConfirming,
}

impl PlantedBug {
    pub(super) fn recorded_seed(self) -> Option<u64> {
        RECORDED_SEEDS.iter().find(|(bug, _)| *bug == self).map(|(_, seed)| *seed)
    }

    /// Whether the bug is in the keepers of pinned objects, whose histories involve no tier.
    pub(super) fn affects_keepers(self) -> bool {
        matches!(self, Self::PinReleasedBeforeCopy | Self::PinReleasedAfterConfirming)
    }

    /// False if the bug needs a rare accident that the plan lacks.
    pub(super) fn may_show_in(self, plan: &SimPlan) -> bool {
        let mut faults = plan.faults.iter().map(|(_, fault)| fault);
        match self {
            Self::RestoreJudgedByPosition => faults.any(|it| {
                matches!(it, SimFault::Accident(SimAccident::RestoredTier { away_ms: 1.., .. }))
            }),
            Self::RestoredVoterTrustsItsLog => faults.any(|it| {
                matches!(
                    it,
                    SimFault::Accident(SimAccident::RestoredFollower { other_lags: true, .. })
                )
            }),
            Self::PurgeWithoutWitnesses | Self::NewNodesOutvote | Self::ConfirmedDespiteVotes => {
                faults.any(|it| matches!(it, SimFault::CutOffNodes { .. }))
            }
            Self::FencesNotSaved | Self::WitnessesNotSaved | Self::VotesOnlyAfterExpiry => {
                faults.any(|it| *it == SimFault::Accident(SimAccident::LongOutage))
            }
            Self::DownVoterStaysHome => faults
                .any(|it| matches!(it, SimFault::Accident(SimAccident::SilentSuperNode { .. }))),
            Self::PurgeForgetsFormer => plan.has_witness_faults() && plan.supers == 1,
            Self::ReusedNodeId => faults.any(|it| matches!(it, SimFault::Replace { .. })),
            Self::LeaveUnguarded => {
                faults.any(|it| matches!(it, SimFault::Lose { .. }))
                    && faults.any(|it| matches!(it, SimFault::Leave { .. }))
            }
            _ => true,
        }
    }
}

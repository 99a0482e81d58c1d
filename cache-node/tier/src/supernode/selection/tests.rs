//! Scripted and property tests of selection, on a small model of a tier that applies each decision.

use proptest::prelude::*;

use super::*;

const GIB: u64 = 1024 * 1024 * 1024;
const STEP_MS: u64 = 1_000;
const WANTED: SelectionConfig =
    SelectionConfig { voters: 3, replace_after_ms: 15_000, upgrade_after_ms: 600_000 };
const HOUR_MS: u64 = 3_600_000;

/// A model tier that applies every decision.
struct ModelTier {
    now_ms: u64,
    step_ms: u64,
    me: NodeId,
    selection: VoterSelection,
    nodes: Vec<Candidate>,
    changes: Vec<VoterChange>,
    wait_reason: SelectionReason,
}

impl ModelTier {
    /// Nodes 1 to `count`, the first of which founded the tier.
    fn new(count: u64, wanted: SelectionConfig) -> Self {
        let nodes = (1..=count).map(|id| Candidate { voter: id == 1, ..node(id) }).collect();
        let selection = VoterSelection::new(wanted);
        let me = NodeId(1);
        let changes = Vec::new();
        let waits = SelectionReason::SETTLED;
        Self { now_ms: 0, step_ms: STEP_MS, me, selection, nodes, changes, wait_reason: waits }
    }

    /// A tier whose selection has settled.
    fn settled(count: u64, wanted: SelectionConfig) -> Self {
        let mut tier = Self::new(count, wanted);
        tier.run(60_000);
        tier.changes.clear();
        tier
    }

    fn at(&mut self, id: u64) -> &mut Candidate {
        self.nodes.iter_mut().find(|node| node.id.0 == id).unwrap()
    }

    fn voters(&self) -> Vec<u64> {
        self.nodes.iter().filter(|node| node.voter).map(|node| node.id.0).collect()
    }

    fn quorum(&self) -> bool {
        let up = self.nodes.iter().filter(|node| node.voter && node.up).count();
        2 * up > self.voters().len()
    }

    fn run(&mut self, for_ms: u64) {
        let until_ms = self.now_ms + for_ms;
        while self.now_ms < until_ms {
            self.step();
        }
    }

    fn step(&mut self) {
        let quorum = self.quorum();
        let now_ms = self.now_ms;
        let me = self.me;
        let input = SelectionInput { now_ms, me, quorum, candidates: &self.nodes };
        let action = self.selection.decide(&input);
        if let Some(out) = action.out {
            self.at(out.0).voter = false;
        }
        if let Some(into) = action.into {
            self.at(into.0).voter = true;
        }
        if action.is_wait() {
            self.wait_reason = action.why;
        } else {
            self.changes.push(action);
            self.selection.record_change(self.now_ms);
            assert!(self.quorum(), "{action:?} left no quorum at {}", self.now_ms);
        }
        self.now_ms += self.step_ms;
        for node in self.nodes.iter_mut().filter(|node| node.up) {
            node.stability.uptime_ms += self.step_ms;
        }
    }
}

fn promotion(id: NodeId, why: SelectionReason) -> VoterChange {
    VoterChange { into: Some(id), out: None, why }
}

fn node(id: u64) -> Candidate {
    let capability = NodeResources {
        cores: 4,
        memory_bytes: 8 * GIB,
        disk_free_bytes: 100 * GIB,
        bandwidth_bytes_s: None,
    };
    Candidate {
        id: NodeId(id),
        zone: String::new(),
        capability,
        stability: Stability { uptime_ms: HOUR_MS, ..Stability::default() },
        up: true,
        caught_up: false,
        voter: false,
        eligible: true,
        pinned: false,
    }
}

#[test]
fn a_tier_of_one_grows_to_the_fittest_three() {
    let mut tier = ModelTier::new(5, WANTED);
    tier.at(2).stability.flaps = 2;
    tier.at(4).capability.cores = 16;
    tier.run(5_000);
    assert_eq!(tier.voters(), [1, 3, 4]);
    assert_eq!(tier.changes.len(), 2);
    assert_eq!(tier.wait_reason, SelectionReason::SETTLED);
}

#[test]
fn two_nodes_stay_with_one_voter() {
    let mut tier = ModelTier::new(2, WANTED);
    tier.run(120_000);
    assert_eq!((tier.voters(), tier.wait_reason), (vec![1], SelectionReason::NO_STANDBY));
}

#[test]
fn voter_that_returns_within_the_grace_time_is_kept() {
    let mut tier = ModelTier::settled(5, WANTED);
    tier.at(3).up = false;
    tier.run(14_000);
    assert_eq!(tier.wait_reason, SelectionReason::GRACE);
    tier.at(3).up = true;
    tier.at(3).stability = Stability { uptime_ms: 0, flaps: 1, missed_heartbeats: 0 };
    tier.run(2 * HOUR_MS);
    assert_eq!(tier.changes, []);
}

#[test]
fn lost_voter_is_replaced_by_the_best_standby_in_one_change() {
    let mut tier = ModelTier::settled(5, WANTED);
    tier.at(4).stability.missed_heartbeats = 3;
    tier.at(2).up = false;
    tier.run(17_000);
    let replaced =
        VoterChange { out: Some(NodeId(2)), into: Some(NodeId(5)), why: SelectionReason::LOST };
    assert_eq!(tier.changes, [replaced]);
    tier.at(2).up = true;
    tier.run(2 * HOUR_MS);
    assert_eq!(tier.voters(), [1, 3, 5], "the returning node becomes a standby");
}

#[test]
fn node_whose_promotion_failed_is_skipped_for_a_while() {
    let mut tier = ModelTier::new(4, WANTED);
    let decide = |tier: &mut ModelTier| {
        let now_ms = tier.now_ms;
        let me = tier.me;
        tier.selection.decide(&SelectionInput { now_ms, me, quorum: true, candidates: &tier.nodes })
    };
    assert_eq!(decide(&mut tier), promotion(NodeId(2), SelectionReason::TOO_FEW));
    tier.selection.record_failure(0, NodeId(2));
    assert_eq!(decide(&mut tier), promotion(NodeId(3), SelectionReason::TOO_FEW));
    tier.now_ms = HOLD_MS;
    assert_eq!(decide(&mut tier), promotion(NodeId(2), SelectionReason::TOO_FEW));
}

#[test]
fn nothing_is_done_without_a_quorum() {
    let mut tier = ModelTier::settled(5, WANTED);
    tier.at(2).up = false;
    tier.at(3).up = false;
    tier.run(HOUR_MS);
    assert_eq!((tier.changes.len(), tier.wait_reason), (0, SelectionReason::NO_QUORUM));
}

#[test]
fn five_voters_shrink_to_three_after_two_losses_without_standbys() {
    let mut tier = ModelTier::settled(5, SelectionConfig { voters: 5, ..WANTED });
    tier.at(5).up = false;
    tier.run(60_000);
    assert_eq!(
        (tier.changes.len(), tier.wait_reason),
        (0, SelectionReason::NO_STANDBY),
        "removing a single lost voter gains nothing"
    );
    tier.at(4).up = false;
    tier.run(60_000);
    assert_eq!(tier.voters(), [1, 2, 3]);
    tier.at(3).up = false;
    tier.run(60_000);
    assert_eq!(tier.voters(), [1, 2, 3], "two disks are better than one");
    for id in 3..=5 {
        tier.at(id).up = true;
    }
    tier.run(60_000);
    assert_eq!(tier.voters(), [1, 2, 3, 4, 5]);
}

#[test]
fn upgrade_needs_a_candidate_that_stays_much_better() {
    let mut tier = ModelTier::settled(5, WANTED);
    tier.run(2 * WANTED.upgrade_after_ms);
    tier.at(2).stability.flaps = 3;
    tier.run(500_000);
    tier.at(2).stability.flaps = 2;
    tier.run(5_000);
    tier.at(2).stability.flaps = 3;
    tier.run(WANTED.upgrade_after_ms - STEP_MS);
    assert_eq!(tier.changes, [], "it was interrupted");
    tier.run(3_000);
    let replaced =
        VoterChange { out: Some(NodeId(2)), into: Some(NodeId(4)), why: SelectionReason::BETTER };
    assert_eq!(tier.changes, [replaced]);
}

#[test]
fn upgrade_delay_restarts_after_a_change() {
    let mut tier = ModelTier::settled(6, WANTED);
    tier.run(2 * WANTED.upgrade_after_ms);
    tier.at(2).stability.flaps = 3;
    tier.at(3).stability.flaps = 3;
    tier.run(WANTED.upgrade_after_ms + 2_000);
    assert_eq!(tier.changes.len(), 1);
    tier.run(WANTED.upgrade_after_ms - 3_000);
    assert_eq!(tier.changes.len(), 1);
    tier.run(5_000);
    assert_eq!((tier.changes.len(), tier.voters()), (2, vec![1, 4, 5]));
}

#[test]
fn no_zone_gets_a_majority_when_there_are_others() {
    let mut tier = ModelTier::new(6, WANTED);
    for (id, zone) in [(1, "a"), (2, "a"), (3, "a"), (4, "b"), (5, "b"), (6, "c")] {
        tier.at(id).zone = zone.to_owned();
    }
    tier.at(2).capability.cores = 64;
    tier.run(5_000);
    assert_eq!(tier.voters(), [1, 4, 6]);
    tier.at(6).up = false;
    tier.run(20_000);
    // All remaining candidates are in zones that already have a voter.
    assert_eq!(tier.voters(), [1, 2, 4]);
    tier.at(6).up = true;
    tier.run(2 * WANTED.upgrade_after_ms);
    assert_eq!(tier.voters(), [1, 4, 6], "spread over zones again after the delay");
    assert_eq!(tier.changes.len(), 4);
}

#[test]
fn pinned_super_nodes_come_first_and_stay() {
    let mut tier = ModelTier::settled(5, WANTED);
    for id in [4, 5] {
        *tier.at(id) = Candidate { pinned: true, voter: true, ..node(id) };
        tier.at(id).stability.flaps = 5;
    }
    tier.run(2 * HOUR_MS);
    assert_eq!(tier.voters(), [1, 4, 5], "the leader is the last to go");
    for id in 1..=3 {
        *tier.at(id) = Candidate { pinned: true, voter: true, ..node(id) };
    }
    tier.run(60_000);
    assert_eq!((tier.voters().len(), tier.wait_reason), (5, SelectionReason::PINNED));
}

#[test]
fn tier_shrinks_when_fewer_voters_are_wanted() {
    let mut tier = ModelTier::settled(7, SelectionConfig { voters: 7, ..WANTED });
    assert_eq!(tier.voters().len(), 7);
    tier.selection = VoterSelection::new(SelectionConfig { voters: 3, ..WANTED });
    tier.at(1).stability.flaps = 4;
    tier.run(14_000);
    assert_eq!(tier.voters().len(), 7, "a new leader waits for the grace time first");
    tier.run(10_000);
    assert_eq!(tier.voters(), [1, 6, 7]);
}

#[test]
fn a_standby_that_is_lost_half_way_leaves_an_odd_number() {
    let mut tier = ModelTier::new(3, WANTED);
    tier.step();
    assert_eq!(tier.voters(), [1, 2]);
    tier.at(3).up = false;
    tier.run(10_000);
    assert_eq!(tier.voters(), [1, 2], "the standby may still return");
    tier.run(10_000);
    assert_eq!(tier.voters(), [1]);
}

fn wanted() -> impl Strategy<Value = SelectionConfig> {
    prop::sample::select(vec![1usize, 3, 5, 7])
        .prop_map(|voters| SelectionConfig { voters, ..WANTED })
}

fn candidates(count: usize) -> impl Strategy<Value = Vec<Candidate>> {
    let one = (1u32..64, 1u64..256, 1u64..2_000, 0u32..5, 0u64..7_200_000, 0usize..4);
    prop::collection::vec(one, count).prop_map(|all| {
        let candidate = |(at, facts): (usize, (u32, u64, u64, u32, u64, usize))| {
            let (cores, memory, disk, flaps, uptime_ms, zone) = facts;
            let mut candidate = node(at as u64 + 1);
            candidate.capability.cores = cores;
            candidate.capability.memory_bytes = memory * GIB;
            candidate.capability.disk_free_bytes = disk * GIB;
            candidate.stability = Stability { uptime_ms, flaps, missed_heartbeats: 0 };
            candidate.zone = ["", "a", "b", "c"][zone].to_owned();
            candidate.voter = at == 0;
            candidate
        };
        all.into_iter().enumerate().map(candidate).collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// With enough candidates the wanted number is reached, one voter per step. Then nothing
    /// changes until a candidate has been much better for the whole upgrade delay.
    #[test]
    fn the_wanted_number_is_reached_and_kept(wanted in wanted(), nodes in candidates(9)) {
        let mut tier = ModelTier::new(0, wanted);
        tier.nodes = nodes;
        tier.run(30_000);
        prop_assert_eq!(tier.voters().len(), wanted.voters);
        prop_assert_eq!(tier.changes.len(), wanted.voters - 1);
        tier.run(500_000);
        prop_assert_eq!(tier.changes.len(), wanted.voters - 1);
    }

    /// Without faults a tier settles: every voter is replaced at most a few times, and then never
    /// again.
    #[test]
    fn selection_settles_without_faults(wanted in wanted(), nodes in candidates(9)) {
        let mut tier = ModelTier::new(0, wanted);
        tier.nodes = nodes;
        tier.step_ms = 60 * STEP_MS;
        tier.run(6 * HOUR_MS);
        tier.changes.clear();
        tier.run(12 * HOUR_MS);
        prop_assert_eq!(tier.changes.len(), 0);
    }

    /// The same inputs give the same decisions, regardless of the order of the candidates.
    #[test]
    fn order_does_not_matter(wanted in wanted(), nodes in candidates(9), seed in any::<u64>()) {
        let mut one = ModelTier::new(0, wanted);
        let mut other = ModelTier::new(0, wanted);
        one.nodes.clone_from(&nodes);
        other.nodes = nodes;
        other.nodes.rotate_left(seed as usize % 9);
        other.nodes.swap(0, seed as usize / 9 % 9);
        one.step_ms = 20 * STEP_MS;
        other.step_ms = 20 * STEP_MS;
        one.run(HOUR_MS);
        other.run(HOUR_MS);
        prop_assert_eq!(one.changes, other.changes);
    }

    /// With flapping nodes there is at most one change per loss, no flapping node is promoted while
    /// steady ones are available, the final number of voters is odd, and no change loses the quorum
    /// (the model asserts that).
    #[test]
    fn flapping_candidates_cost_a_bounded_number_of_changes(
        steps in prop::collection::vec((1u64..=4, 1u64..120), 1..60),
    ) {
        let mut tier = ModelTier::settled(9, WANTED);
        let mut losses = 0;
        for (id, seconds) in steps {
            let node = tier.at(id);
            node.up = !node.up;
            if !node.up {
                losses += 1;
                node.stability.flaps = (node.stability.flaps + 1).min(16);
                node.stability.uptime_ms = 0;
            }
            tier.run(seconds * STEP_MS);
        }
        let replaced = |why: SelectionReason| tier.changes.iter().filter(|c| c.why == why).count();
        prop_assert!(replaced(SelectionReason::LOST) <= losses);
        prop_assert!(replaced(SelectionReason::LOST) <= 3 + 1, "steady ones took over: {:?}", tier.changes);
        for id in 1..=4 {
            tier.at(id).up = true;
        }
        tier.run(HOUR_MS);
        prop_assert_eq!(tier.voters().len(), 3);
    }
}

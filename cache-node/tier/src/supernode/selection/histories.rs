//! Tests selection over many seeded histories: nodes grow, shrink, flap, fail and come back,
//! leaders lose their state, and changes fail.
//!
//! Invariants, checked at every step: nothing is changed without a quorum, and no change loses the
//! quorum; the number of voters never grows beyond the wanted number; no voter is removed for an
//! absence shorter than the grace time; a new voter is up. Over a whole history, the number of
//! changes is bounded by the number of faults. In the end there are as many voters as wanted.

use std::collections::BTreeMap;

use super::flaps::Flaps;
use super::*;
use crate::supernode::sim::rng::SimRng;

const STEP_MS: u64 = 1_000;
const FAULT_PHASE_MS: u64 = 1_800_000;
const QUIET_MS: u64 = 120_000;
const GIB: u64 = 1 << 30;
/// One in this many changes fails.
const FAILS_ONE_IN: u64 = 10;

#[derive(Default)]
struct HistoryCounts {
    /// Absences that lasted at least the grace time.
    absences: u64,
    leaders: u64,
    failed: u64,
    changes: BTreeMap<&'static str, u64>,
}

impl HistoryCounts {
    fn changes(&self, why: SelectionReason) -> u64 {
        self.changes.get(why.0).copied().unwrap_or(0)
    }
}

struct SelectionWorld {
    seed: u64,
    rng: SimRng,
    wanted: SelectionConfig,
    now_ms: u64,
    nodes: Vec<Candidate>,
    back_ms: BTreeMap<NodeId, u64>,
    away_since_ms: BTreeMap<NodeId, u64>,
    flaps: Flaps,
    leader: Option<(NodeId, VoterSelection)>,
    counted: HistoryCounts,
}

fn any_capability(rng: &mut SimRng) -> NodeResources {
    NodeResources {
        cores: rng.between((1, 64)) as u32,
        memory_bytes: rng.between((1, 256)) * GIB,
        disk_free_bytes: rng.between((0, 2_000)) * GIB,
        bandwidth_bytes_s: {
            let bytes_s = rng.below(2 * GIB);
            rng.one_in(2).then_some(bytes_s)
        },
    }
}

impl SelectionWorld {
    fn new(seed: u64) -> Self {
        let mut rng = SimRng::new(seed).fork("selection", 0);
        let voters = rng.pick(&[1usize, 3, 3, 5, 7]);
        let count = voters as u64 + rng.between((1, 5));
        let zones = rng.pick(&[&[""][..], &["a", "b", "c"], &["a", "a", "b", ""]]);
        let candidate = |id: u64| Candidate {
            id: NodeId(id),
            zone: rng.pick(zones).to_owned(),
            capability: any_capability(&mut rng),
            stability: Stability { uptime_ms: rng.below(7_200_000), ..Stability::default() },
            up: true,
            caught_up: rng.one_in(2),
            voter: id == 1,
            eligible: true,
            pinned: false,
        };
        let nodes = (1..=count).map(candidate).collect();
        let wanted = SelectionConfig { voters, ..SelectionConfig::default() };
        let leader = Some((NodeId(1), VoterSelection::new(wanted)));
        let (back_ms, away_since_ms, flaps, counted) = Default::default();
        let now_ms = 0;
        Self { seed, rng, wanted, now_ms, nodes, back_ms, away_since_ms, flaps, leader, counted }
    }

    fn node(&mut self, id: NodeId) -> &mut Candidate {
        self.nodes.iter_mut().find(|node| node.id == id).unwrap()
    }

    fn voters(&self) -> usize {
        self.nodes.iter().filter(|node| node.voter).count()
    }

    fn has_quorum(&self) -> bool {
        2 * self.nodes.iter().filter(|node| node.voter && node.up).count() > self.voters()
    }

    /// Injects a random fault or change.
    fn inject_fault(&mut self) {
        let id = NodeId(self.rng.between((1, self.nodes.len() as u64)));
        match self.rng.below(8) {
            0 => self.node(id).capability = any_capability(&mut self.rng.fork("new", self.now_ms)),
            1 => self.node(id).stability.missed_heartbeats = self.rng.below(8) as u32,
            // Leadership changes: the next leader starts without state.
            2 => self.leader = None,
            _ => {
                let long = self.rng.pick(&[(1, 14), (16, 60), (60, 400)]);
                let away_ms = self.rng.between(long) * 1_000;
                self.node(id).up = false;
                self.node(id).stability.uptime_ms = 0;
                self.away_since_ms.entry(id).or_insert(self.now_ms);
                let back_ms = self.back_ms.entry(id).or_default();
                *back_ms = (*back_ms).max(self.now_ms + away_ms);
            }
        }
    }

    fn advance(&mut self) {
        self.now_ms += STEP_MS;
        let now_ms = self.now_ms;
        for node in &mut self.nodes {
            if self.back_ms.get(&node.id).is_some_and(|back| *back <= now_ms) {
                self.back_ms.remove(&node.id);
                let since = self.away_since_ms.remove(&node.id).unwrap_or(now_ms);
                let long = now_ms - since >= self.wanted.replace_after_ms;
                self.counted.absences += u64::from(long);
                node.up = true;
            }
            node.stability.uptime_ms += if node.up { STEP_MS } else { 0 };
        }
        self.flaps.update(now_ms, self.nodes.iter().map(|node| (node.id, node.up)));
        for node in &mut self.nodes {
            node.stability.flaps = self.flaps.count(node.id);
        }
        let leads = |id: NodeId| self.nodes.iter().any(|n| n.id == id && n.up && n.voter);
        if self.leader.as_ref().is_none_or(|(id, _)| !leads(*id)) {
            self.leader = None;
        }
        if self.leader.is_none() && self.has_quorum() {
            let eligible: Vec<_> = self.nodes.iter().filter(|n| n.up && n.voter).collect();
            let id = eligible[self.rng.below(eligible.len() as u64) as usize].id;
            self.leader = Some((id, VoterSelection::new(self.wanted)));
            self.counted.leaders += 1;
        }
    }

    fn decide(&mut self) {
        let quorum = self.has_quorum();
        let Some((me, selection)) = self.leader.as_mut() else { return };
        let input =
            SelectionInput { now_ms: self.now_ms, me: *me, quorum, candidates: &self.nodes };
        let action = selection.decide(&input);
        if action.is_wait() {
            return;
        }
        let at = format!("seed {} at {} s: {action:?}", self.seed, self.now_ms / 1_000);
        assert!(quorum, "{at} without a quorum");
        self.assert_allowed(action, &at);
        if let (Some(into), true) = (action.into, self.rng.one_in(FAILS_ONE_IN)) {
            self.counted.failed += 1;
            let now_ms = self.now_ms;
            if let Some((_, selection)) = &mut self.leader {
                selection.record_failure(now_ms, into);
            }
            return;
        }
        let before = self.voters();
        if let Some(out) = action.out {
            self.node(out).voter = false;
        }
        if let Some(into) = action.into {
            self.node(into).voter = true;
        }
        assert!(self.has_quorum(), "{at} leaves no quorum");
        assert!(self.voters() <= before.max(self.wanted.voters), "{at}: too many voters");
        *self.counted.changes.entry(action.why.0).or_default() += 1;
        if let Some((_, selection)) = &mut self.leader {
            selection.record_change(self.now_ms);
        }
    }

    fn assert_allowed(&mut self, action: VoterChange, at: &str) {
        let VoterChange { out, into, why } = action;
        if let Some(into) = into {
            let node = self.node(into);
            assert!(node.up && node.eligible && !node.voter, "{at}: promotes an unsuitable node");
        }
        if let Some(out) = out
            && why == SelectionReason::LOST
        {
            let away_ms = self.now_ms - self.away_since_ms.get(&out).copied().unwrap_or(u64::MAX);
            assert!(away_ms >= self.wanted.replace_after_ms, "{at}: away for {away_ms} ms");
        }
    }

    /// Checks that the faults explain the number of changes.
    fn check_change_counts(&self) {
        let seed = self.seed;
        let wanted = self.wanted;
        let counted = &self.counted;
        let at = |what: &str| format!("seed {seed}, {wanted:?}: {what}: {:?}", counted.changes);
        assert_eq!(self.voters(), wanted.voters, "{}", at("not as many voters as wanted"));
        let lost = counted.changes(SelectionReason::LOST);
        assert!(lost <= counted.absences, "{}", at("more than one replacement per lost voter"));
        // A step adds a voter towards the next odd number, or removes it again if the second voter
        // could not be added.
        let steps =
            counted.changes(SelectionReason::TOO_FEW) + counted.changes(SelectionReason::EVEN);
        let most = wanted.voters as u64 - 1 + 2 * (lost + counted.absences + counted.leaders);
        assert!(steps <= most, "{}", at("more steps than losses explain"));
        assert_eq!(
            counted.changes(SelectionReason::TOO_MANY),
            0,
            "{}",
            at("more voters than wanted")
        );
        let upgrade_periods = self.now_ms / wanted.upgrade_after_ms;
        let better = counted.changes(SelectionReason::BETTER);
        assert!(better <= upgrade_periods, "{}", at("voters were upgraded too often"));
    }
}

#[test]
fn invariants_hold_over_many_histories() {
    run_histories(200);
}

#[test]
fn invariants_hold_over_many_histories_at_length() {
    run_histories(1_000);
}

fn run_histories(count: u64) {
    let mut absences = 0;
    let mut leaders = 0;
    let mut failed = 0;
    let mut changes: BTreeMap<&'static str, u64> = BTreeMap::new();
    for seed in 1..=count {
        let mut world = SelectionWorld::new(seed);
        let every_s = world.rng.pick(&[20, 60, 300]);
        while world.now_ms < FAULT_PHASE_MS {
            if world.rng.one_in(every_s) {
                world.inject_fault();
            }
            world.advance();
            world.decide();
        }
        world.back_ms.values_mut().for_each(|back_ms| *back_ms = 0);
        while world.now_ms < FAULT_PHASE_MS + QUIET_MS {
            world.advance();
            world.decide();
        }
        world.check_change_counts();
        absences += world.counted.absences;
        leaders += world.counted.leaders;
        failed += world.counted.failed;
        for (why, count) in world.counted.changes {
            *changes.entry(why).or_default() += count;
        }
    }
    let is_varied = absences > count && leaders > count && failed > count / 10;
    let all = [
        SelectionReason::TOO_FEW,
        SelectionReason::EVEN,
        SelectionReason::LOST,
        SelectionReason::BETTER,
    ]
    .map(|why| why.0);
    let all = all.iter().all(|why| changes.contains_key(why));
    assert!(
        is_varied && all,
        "{absences} absences, {leaders} leaders, {failed} failed, {changes:?}"
    );
}

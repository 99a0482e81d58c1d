//! Simulates the keepers of pinned objects: the production rules of `pins::copies`, between nodes
//! whose views differ, whose messages are delayed and lost, and whose caches are flooded. Nodes
//! also drain, fill up, restart and are destroyed. Keepers agree among themselves, so this part of
//! a seed does not involve the tier.
//!
//! Checked: an object always has a protected copy, unless its last keeper was destroyed, or one
//! that a running survey may have counted; after the faults, each object that still exists has
//! exactly its copies, spread over the zones.

use std::collections::BTreeSet;

use shoal_proto::wire::v1::KeepAnswer;
use shoal_proto::{NodeId, ObjectKey};

use super::planted::PlantedBug;
use super::rng::SimRng;
use crate::pins::copies::{CopySurvey, KeeperCandidate, ReleaseLedger, SurveyTicket};
use crate::pins::tests::pinned;

pub(super) const LAST_COPY: &str = "pinned content keeps its last copy while a holder lives";
const COPIES_HEAL: &str = "pinned content regains its copies";

/// A history takes milliseconds, and few contain two keepers that rely on each other.
pub(super) const HISTORIES_PER_SEED: u64 = 20;
const OBJECTS: usize = 3;
const ZONES: u64 = 3;
const STEPS_WITH_FAULTS: u64 = 4_000;
/// Rounds in which every keeper surveys every object, after the faults.
const HEALING_ROUNDS: u64 = 4;

/// A node's state for one object.
#[derive(Default)]
struct SimCopy {
    is_stored: bool,
    is_protected: bool,
    /// The running survey, with the view at its start.
    survey: Option<(SurveyTicket, CopySurvey, Vec<KeeperCandidate>)>,
    /// Queries of that survey that have no answer yet.
    awaited: usize,
    /// A keeper of the object was destroyed during that survey.
    has_missed_loss: bool,
}

#[derive(Default)]
struct SimKeeper {
    zone: u32,
    is_destroyed: bool,
    /// The node is full or draining.
    declines: bool,
    view: Vec<KeeperCandidate>,
    ledger: ReleaseLedger,
    /// Counts the restarts; answers to an earlier process are lost.
    process: u64,
    copies: [SimCopy; OBJECTS],
}

/// A query, or with `answer` its reply.
#[derive(Clone, Copy)]
struct KeepMessage {
    caller: usize,
    process: u64,
    called: usize,
    object: usize,
    answer: Option<KeepAnswer>,
}

struct KeeperWorld {
    rng: SimRng,
    planted: Option<PlantedBug>,
    copies: usize,
    nodes: Vec<SimKeeper>,
    messages: Vec<KeepMessage>,
    /// Objects that may lose their last copy because a keeper was destroyed.
    is_exposed: [bool; OBJECTS],
}

/// Runs one history, and returns the violated invariant.
pub(super) fn find_violation(
    mut rng: SimRng,
    planted: Option<PlantedBug>,
) -> Option<(&'static str, String)> {
    let count = rng.between((3, 6));
    let copies = rng.between((1, 3)) as usize;
    let node = |_| SimKeeper { zone: rng.below(ZONES) as u32, ..SimKeeper::default() };
    let nodes = (0..count).map(node).collect();
    let messages = Vec::new();
    let is_exposed = [false; OBJECTS];
    let mut world = KeeperWorld { rng, planted, copies, nodes, messages, is_exposed };
    for copy in &mut world.nodes[0].copies {
        copy.is_stored = true;
        copy.is_protected = true;
    }
    for step in 0..STEPS_WITH_FAULTS {
        world.take_random_step();
        let is_lost = |object: &usize| !world.is_exposed[*object] && !world.has_keeper(*object);
        if let Some(object) = (0..OBJECTS).find(is_lost) {
            return Some((LAST_COPY, format!("object {object} at step {step}")));
        }
        world.end_exposures();
    }
    world.heal().map(|what| (COPIES_HEAL, what))
}

fn key(object: usize) -> ObjectKey {
    pinned(object as u64).key
}

impl KeeperWorld {
    fn has_keeper(&self, object: usize) -> bool {
        self.nodes.iter().any(|node| node.copies[object].is_protected)
    }

    fn find_keepers(&self, object: usize) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].copies[object].is_protected).collect()
    }

    /// An object is safe again once it has a keeper, and no survey can count a destroyed one.
    fn end_exposures(&mut self) {
        for object in 0..OBJECTS {
            if !self.is_exposed[object] {
                continue;
            }
            let mut copies = self.nodes.iter().map(|node| &node.copies[object]);
            let is_safe = self.has_keeper(object)
                && !copies.any(|copy| copy.survey.is_some() && copy.has_missed_loss);
            self.is_exposed[object] = !is_safe;
        }
    }

    fn live_nodes(&self) -> Vec<KeeperCandidate> {
        let live = (0..).zip(&self.nodes).filter(|(_, node)| !node.is_destroyed);
        live.map(|(id, node)| KeeperCandidate {
            id: NodeId(id),
            zone: node.zone,
            is_up: true,
            weight: Some(1 + id as u32 % 3),
        })
        .collect()
    }

    fn take_random_step(&mut self) {
        let node = self.rng.below(self.nodes.len() as u64) as usize;
        let object = self.rng.below(OBJECTS as u64) as usize;
        match self.rng.below(100) {
            0..50 if !self.messages.is_empty() => {
                let at = self.rng.below(self.messages.len() as u64) as usize;
                let mut message = self.messages.swap_remove(at);
                let is_lost = self.rng.one_in(10);
                if is_lost {
                    message.answer = Some(KeepAnswer::Pending);
                }
                self.deliver(message);
            }
            0..80 => self.begin_survey(node, object),
            80..90 => {
                let mut view = self.live_nodes();
                view.retain(|_| !self.rng.one_in(3));
                view.iter_mut().for_each(|other| other.is_up = !self.rng.one_in(10));
                self.nodes[node].view = view;
            }
            // A flood evicts everything that is not protected.
            90..96 => {
                self.nodes[node].copies.iter_mut().for_each(|it| it.is_stored = it.is_protected);
            }
            96..99 => self.nodes[node].declines = self.rng.one_in(3),
            _ if self.rng.one_in(40) && self.live_nodes().len() > 1 => self.destroy(node),
            _ => self.restart(node),
        }
    }

    fn restart(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        node.ledger = ReleaseLedger::default();
        node.process += 1;
        node.copies.iter_mut().for_each(|copy| (copy.survey, copy.awaited) = (None, 0));
    }

    fn destroy(&mut self, node: usize) {
        self.restart(node);
        self.nodes[node].is_destroyed = true;
        for object in 0..OBJECTS {
            if std::mem::take(&mut self.nodes[node].copies[object]).is_protected {
                self.is_exposed[object] = true;
                self.nodes.iter_mut().for_each(|it| it.copies[object].has_missed_loss = true);
            }
        }
    }

    fn begin_survey(&mut self, node: usize, object: usize) {
        let keeper = &mut self.nodes[node];
        if !keeper.copies[object].is_protected || keeper.copies[object].survey.is_some() {
            return;
        }
        let ticket = keeper.ledger.begin_survey([key(object)]);
        let survey = CopySurvey::new(key(object), self.copies, false, Some(NodeId(node as u64)));
        keeper.copies[object].survey = Some((ticket, survey, keeper.view.clone()));
        keeper.copies[object].has_missed_loss = false;
        self.continue_survey(node, object);
    }

    /// Sends the next queries, or acts on the outcome.
    fn continue_survey(&mut self, caller: usize, object: usize) {
        let keeper = &mut self.nodes[caller];
        let copy = &mut keeper.copies[object];
        let Some((ticket, survey, view)) = &copy.survey else { return };
        let queries = survey.next_queries(view);
        if !queries.is_empty() {
            copy.awaited = queries.len();
            let process = keeper.process;
            let query = |called| KeepMessage { caller, process, called, object, answer: None };
            self.messages.extend(queries.into_iter().map(|id| query(id.0 as usize)));
            return;
        }
        let outcome = survey.outcome(view);
        let is_valid = keeper.ledger.end_survey(&key(object), *ticket)
            || self.planted == Some(PlantedBug::PinReleasedAfterConfirming);
        let is_surplus = outcome.is_surplus
            || self.planted == Some(PlantedBug::PinReleasedBeforeCopy)
                && outcome.kept_by.len() + outcome.wanted_by.len() >= self.copies;
        copy.is_protected &= !(is_valid && is_surplus);
        copy.survey = None;
        for target in outcome.wanted_by {
            let target = &mut self.nodes[target.0 as usize];
            target.copies[object].is_stored = !target.is_destroyed;
        }
    }

    fn deliver(&mut self, message: KeepMessage) {
        let KeepMessage { caller, called, object, .. } = message;
        let Some(answer) = message.answer else {
            let answer = Some(self.answer_query(called, object));
            return self.messages.push(KeepMessage { answer, ..message });
        };
        if self.nodes[caller].process != message.process {
            return;
        }
        let copy = &mut self.nodes[caller].copies[object];
        let Some((_, survey, _)) = &mut copy.survey else { return };
        survey.record(NodeId(called as u64), answer);
        copy.awaited -= 1;
        if copy.awaited == 0 {
            self.continue_survey(caller, object);
        }
    }

    fn answer_query(&mut self, node: usize, object: usize) -> KeepAnswer {
        let keeper = &mut self.nodes[node];
        let copy = &mut keeper.copies[object];
        match () {
            () if keeper.is_destroyed => KeepAnswer::Pending,
            () if keeper.declines => KeepAnswer::Declined,
            () if !copy.is_stored => KeepAnswer::Wanted,
            () => {
                copy.is_protected = true;
                keeper.ledger.record_confirmation(&key(object));
                KeepAnswer::Kept
            }
        }
    }

    fn deliver_all(&mut self) {
        while let Some(message) = self.messages.pop() {
            self.deliver(message);
        }
    }

    /// Ends the faults, and returns what does not heal.
    fn heal(&mut self) -> Option<String> {
        self.deliver_all();
        let view = self.live_nodes();
        self.nodes.iter_mut().for_each(|node| (node.view, node.declines) = (view.clone(), false));
        let zones = view.iter().map(|node| node.zone).collect::<BTreeSet<_>>().len();
        for object in 0..OBJECTS {
            if !self.has_keeper(object) {
                continue;
            }
            for node in (0..HEALING_ROUNDS).flat_map(|_| &view) {
                self.begin_survey(node.id.0 as usize, object);
                self.deliver_all();
            }
            let keepers = self.find_keepers(object);
            let used: BTreeSet<_> = keepers.iter().map(|node| self.nodes[*node].zone).collect();
            if (keepers.len(), used.len()) != (self.copies.min(view.len()), self.copies.min(zones))
            {
                return Some(format!("object {object} is kept by {keepers:?} of {view:?}"));
            }
        }
        None
    }
}

/// These histories take milliseconds, so many more of them run than whole seeds.
#[test]
fn keepers_hold_and_their_planted_bugs_are_found() {
    let find = |planted| (1..=200).find_map(|seed| find_violation(SimRng::new(seed), planted));
    assert_eq!(find(None), None);
    for planted in [PlantedBug::PinReleasedAfterConfirming, PlantedBug::PinReleasedBeforeCopy] {
        assert_eq!(find(Some(planted)).map(|(invariant, _)| invariant), Some(LAST_COPY));
    }
}

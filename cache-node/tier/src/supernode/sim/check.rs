//! Checks Raft's safety at every step: it observes every log write, vote and applied entry. It
//! checks election safety, log matching, leader completeness and state machine safety (Ongaro,
//! 2014, section 3.2), and that committed entries stay durable on a quorum.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use prost::Message;
use shoal_proto::wire::v1;

use super::super::raft::simulated::{EntryFacts, LogDisk, Observer, RaftFacts, StateDisk, now_us};

/// Most violations that are kept. The first is the most useful.
const VIOLATIONS_MAX: usize = 20;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Violation {
    /// The invariant, by its name.
    pub(super) invariant: &'static str,
    pub(super) what: String,
    pub(super) at_us: u64,
}

/// A super-node's disks.
#[derive(Clone)]
pub(super) struct Disks {
    pub(super) log: LogDisk,
    pub(super) state: StateDisk,
}

#[derive(Default)]
struct SafetyState {
    disks: BTreeMap<u64, Disks>,
    /// The disks that a restore has replaced. What was acknowledged from them was durable.
    replaced: BTreeMap<u64, Disks>,
    leaders: BTreeMap<u64, u64>,
    granted: BTreeMap<(u64, u64), u64>,
    /// The super-nodes that granted a vote, in order.
    voters: Vec<u64>,
    votes: BTreeMap<u64, (u64, bool)>,
    /// The hash of every entry by position and term, and the previous entry's term.
    written: BTreeMap<(u64, u64), (u64, Option<u64>)>,
    /// Voter sets that were proposed.
    proposed: BTreeMap<(u64, u64), Vec<BTreeSet<u64>>>,
    committed: BTreeMap<u64, (EntryFacts, u64)>,
    configs: Vec<BTreeSet<u64>>,
    applied: BTreeMap<u64, u64>,
    floors: BTreeMap<u64, RaftFacts>,
    digests: BTreeMap<u64, (u64, u64)>,
    /// Super-nodes that were lost permanently.
    lost: BTreeSet<u64>,
    violations: Vec<Violation>,
}

/// The safety checker of one world.
#[derive(Default)]
pub(super) struct SafetyChecker(Mutex<SafetyState>);

impl SafetyState {
    fn report_violation(&mut self, invariant: &'static str, what: String) {
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(Violation { invariant, what, at_us: now_us() });
        }
    }

    /// Whether the entry would be on a quorum after a crash of all super-nodes.
    fn is_safe(&self, configs: &[BTreeSet<u64>], index: u64, term: u64) -> bool {
        let is_on = |disks: &Disks| match disks.log.durable_term(index) {
            Ok(found) => found == Some(term) || disks.state.snapshot() >= index,
            Err(()) => true,
        };
        let has = |id: &u64| self.disks.get(id).into_iter().chain(self.replaced.get(id)).any(is_on);
        configs.iter().all(|voters| voters.iter().filter(|id| has(id)).count() * 2 > voters.len())
    }

    /// The voter sets that may have committed the last entries.
    fn possible_configs(&self) -> Vec<Vec<BTreeSet<u64>>> {
        let known = self.committed.last_key_value().map_or(0, |(index, _)| *index);
        let later = self.proposed.range((known, 0)..).map(|(_, configs)| configs.clone());
        later.chain([self.configs.clone()]).filter(|configs| !configs.is_empty()).collect()
    }

    /// Checks that the super-nodes that were not lost are a quorum.
    fn check_quorum(&mut self, configs: &[BTreeSet<u64>]) {
        let lost = |voters: &&BTreeSet<u64>| {
            voters.iter().filter(|id| self.lost.contains(id)).count() * 2 >= voters.len()
        };
        if let Some(voters) = configs.iter().find(lost) {
            let what = format!("of voters {voters:?} {:?} are lost", self.lost);
            self.report_violation("a change of members leaves a quorum", what);
        }
    }

    fn record_leader(&mut self, host: u64, term: u64) {
        let leader = *self.leaders.entry(term).or_insert(host);
        if leader != host {
            let what = format!("{leader} and {host} both lead in term {term}");
            self.report_violation("election safety", what);
        }
    }

    /// Checks that a new leader has all committed entries.
    fn check_leader_completeness(&mut self, host: u64, term: u64) {
        let Some(disks) = self.disks.get(&host).cloned() else { return };
        let last = self.committed.iter().rev().find(|(_, (entry, _))| entry.term < term);
        let Some((index, entry)) = last.map(|(index, (entry, _))| (*index, entry.clone())) else {
            return;
        };
        let has_entry = match disks.log.term(index) {
            Ok(found) => found == Some(entry.term) || disks.state.snapshot() >= index,
            Err(()) => true,
        };
        if !has_entry {
            let what = format!("{host} leads in term {term} without entry {index}");
            self.report_violation("leader completeness", what);
        }
    }
}

impl SafetyChecker {
    /// Adds a violation that another checker has found.
    pub(super) fn report_violation(&self, invariant: &'static str, what: String) {
        self.0.lock().report_violation(invariant, what);
    }

    /// Adds a violation that was found after the end of virtual time.
    pub(super) fn report_final_violation(&self, invariant: &'static str, what: String) {
        let mut state = self.0.lock();
        if state.violations.len() < VIOLATIONS_MAX {
            state.violations.push(Violation { invariant, what, at_us: 0 });
        }
    }

    /// The violations found so far.
    pub(super) fn violations(&self) -> Vec<Violation> {
        self.0.lock().violations.clone()
    }

    /// Whether anything was found.
    pub(super) fn is_broken(&self) -> bool {
        !self.0.lock().violations.is_empty()
    }

    /// Adds the disks of a super-node.
    pub(super) fn attach(&self, host: u64, disks: Disks) {
        self.0.lock().disks.insert(host, disks);
    }

    /// Notes that a super-node's disks were replaced by an earlier snapshot.
    pub(super) fn restored(&self, host: u64, snapshot: Disks) {
        let mut state = self.0.lock();
        let replaced = state.disks.insert(host, snapshot);
        state.replaced.extend(replaced.map(|disks| (host, disks)));
        drop(state);
        self.lost_power(host);
    }

    /// Notes that a process began, whose positions start again.
    pub(super) fn record_start(&self, host: u64) {
        let mut state = self.0.lock();
        state.applied.remove(&host);
        state.floors.remove(&host);
    }

    /// Notes that a super-node was lost permanently.
    pub(super) fn lost(&self, host: u64) {
        let mut state = self.0.lock();
        state.lost.insert(host);
        let configs = state.configs.clone();
        state.check_quorum(&configs);
    }

    /// Notes that a super-node has left the tier.
    pub(super) fn left(&self, host: u64) {
        self.lost(host);
    }

    /// Notes a power failure. A vote that was not synced was given to nobody and may be gone.
    pub(super) fn lost_power(&self, host: u64) {
        let mut state = self.0.lock();
        let durable = state.disks.get(&host).and_then(|disks| disks.log.durable_vote_term());
        match durable {
            Some(term) => state.votes.insert(host, (term, false)),
            None => state.votes.remove(&host),
        };
    }

    /// Records that a new tier begins with these voters. The logs of the old tier no longer apply.
    pub(super) fn refounded(&self, voters: &[u64]) {
        let mut state = self.0.lock();
        let disks = std::mem::take(&mut state.disks);
        let lost = std::mem::take(&mut state.lost);
        let violations = std::mem::take(&mut state.violations);
        let configs = vec![voters.iter().copied().collect()];
        *state = SafetyState { disks, lost, violations, configs, ..SafetyState::default() };
    }

    /// The number of granted votes.
    pub(super) fn granted_count(&self) -> usize {
        self.0.lock().voters.len()
    }

    /// The voters after the first `seen` ones.
    pub(super) fn granted_after(&self, seen: usize) -> Vec<u64> {
        self.0.lock().voters.get(seen..).map(<[u64]>::to_vec).unwrap_or_default()
    }

    /// The last committed position.
    pub(super) fn committed(&self) -> u64 {
        self.0.lock().committed.last_key_value().map_or(0, |(index, _)| *index)
    }

    /// The last committed voter sets.
    pub(super) fn voters(&self) -> Vec<BTreeSet<u64>> {
        self.0.lock().configs.clone()
    }

    /// The number of terms with a leader.
    pub(super) fn elections(&self) -> u64 {
        self.0.lock().leaders.len() as u64
    }

    /// Checks the facts of a super-node.
    pub(super) fn check_facts(&self, host: u64, now: &RaftFacts) {
        let mut state = self.0.lock();
        if now.leader == Some(host) && now.silent_ms.contains_key(&host) {
            state.record_leader(host, now.term);
        }
        let order = [now.purged, now.snapshot, now.applied, now.committed, now.last];
        if !order.is_sorted() {
            let what = format!("{host}: purged, snapshot, applied, committed, last: {order:?}");
            state.report_violation("order of positions", what);
        }
        if let Some(before) = state.floors.get(&host) {
            let decreased = now.term < before.term
                || now.applied < before.applied
                || now.committed < before.committed
                || now.purged < before.purged
                || now.snapshot < before.snapshot;
            if decreased {
                let what = format!("{host}: was {before:?}, is {now:?}");
                state.report_violation("positions only grow", what);
            }
        }
        state.floors.insert(host, now.clone());
    }

    /// Checks that committed entries are still safe.
    pub(super) fn check_commits(&self, offset: u64) {
        let mut state = self.0.lock();
        let Some((last, _)) = state.committed.last_key_value() else { return };
        let index = last.saturating_sub(offset);
        let Some((entry, _)) = state.committed.get(&index).cloned() else { return };
        let possible = state.possible_configs();
        if !possible.iter().any(|configs| state.is_safe(configs, index, entry.term)) {
            let what =
                format!("entry {index} of term {} is on no quorum of {possible:?}", entry.term);
            state.report_violation("committed is durable on a quorum", what);
        }
    }

    /// Checks that all replicas have the same content at a position.
    pub(super) fn check_content(&self, host: u64, (applied, digest): (Option<u64>, u64)) {
        // Nothing applied yet, nothing to compare: the first entry has position 0.
        let Some(applied) = applied else { return };
        let mut state = self.0.lock();
        let (first, expected) = *state.digests.entry(applied).or_insert((host, digest));
        if expected != digest {
            let what = format!("{first} and {host} differ at position {applied}");
            state.report_violation("state machine safety", what);
        }
    }
}

impl Observer for SafetyChecker {
    fn appended(&self, host: u64, entry: &EntryFacts, before: Option<u64>) {
        let mut state = self.0.lock();
        let at = (entry.index, entry.term);
        let (digest, known_before) = *state.written.entry(at).or_insert((entry.digest, before));
        let matches = known_before.is_none() || before.is_none() || known_before == before;
        if digest != entry.digest || !matches {
            let what =
                format!("{host} writes another entry {} of term {}", entry.index, entry.term);
            state.report_violation("log matching", what);
        }
        if let Some((known, _)) = state.committed.get(&entry.index)
            && known.digest != entry.digest
        {
            let what = format!("{host} overwrites committed entry {}", entry.index);
            let applied = state.applied.get(&host).copied().unwrap_or(0);
            if applied >= entry.index {
                state.report_violation("committed is immutable", what);
            }
        }
        if let Some(configs) = &entry.configs {
            // A super-node that catches up writes old configurations again.
            if state.proposed.insert(at, configs.clone()).is_none() {
                state.check_quorum(configs);
            }
        }
    }

    fn voted(&self, host: u64, vote: &v1::Vote) {
        let mut state = self.0.lock();
        let (term, _) = state.votes.get(&host).copied().unwrap_or_default();
        if vote.term < term {
            let what = format!("{host} votes in term {} after term {term}", vote.term);
            state.report_violation("terms only grow", what);
        }
        state.votes.insert(host, (vote.term, vote.committed));
        if vote.committed {
            state.record_leader(vote.node_id, vote.term);
            if vote.node_id == host {
                state.check_leader_completeness(host, vote.term);
            }
        }
    }

    fn granted(&self, host: u64, vote: &v1::Vote) {
        let mut state = self.0.lock();
        state.voters.push(host);
        let durable = state.disks.get(&host).and_then(|disks| disks.log.durable_vote_term());
        if durable < Some(vote.term) {
            let what = format!("{host} gives a vote of term {}, durable is {durable:?}", vote.term);
            state.report_violation("a vote is durable before it is given", what);
        }
        let to = *state.granted.entry((host, vote.term)).or_insert(vote.node_id);
        if to != vote.node_id {
            let what = format!("{host} votes for {to} and {} in term {}", vote.node_id, vote.term);
            state.report_violation("one vote per term", what);
        }
    }

    fn applied(&self, host: u64, entry: &EntryFacts, replies: &[v1::CommandReply]) {
        let mut state = self.0.lock();
        let index = entry.index;
        if let Some(before) = state.applied.insert(host, index)
            && before + 1 != index
        {
            let what = format!("{host} applies {index} after {before}");
            state.report_violation("entries are applied in order", what);
        }
        let mut hasher = blake3::Hasher::new();
        for reply in replies {
            hasher.update(&reply.encode_length_delimited_to_vec());
        }
        let first = hasher.finalize().as_bytes().first_chunk::<8>().copied().unwrap_or_default();
        let outcome = u64::from_le_bytes(first);
        if let Some((known, expected)) = state.committed.get(&index).cloned() {
            if known != *entry || expected != outcome {
                let what =
                    format!("{host} applies a different entry {index}, or gets a different result");
                state.report_violation("state machine safety", what);
            }
            return;
        }
        let possible = state.possible_configs();
        state.committed.insert(index, (entry.clone(), outcome));
        if let Some(configs) = &entry.configs {
            state.configs.clone_from(configs);
        }
        if !possible.iter().any(|configs| state.is_safe(configs, index, entry.term)) {
            let what = format!("{host} applies entry {index}, which is on no quorum's disks");
            state.report_violation("committed is durable on a quorum", what);
        }
    }

    fn installed(&self, host: u64, index: u64) {
        self.0.lock().applied.insert(host, index);
    }
}

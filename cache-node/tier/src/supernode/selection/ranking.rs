//! PURE. The candidates of one decision: voters, standbys from best to worst, and their
//! distribution over zones.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use shoal_proto::NodeId;

use super::{Candidate, MARGIN, VoterChange, score};

/// The voters and the ranked standbys.
#[derive(Debug)]
pub(super) struct Ranking<'a> {
    me: NodeId,
    pub(super) voters: Vec<&'a Candidate>,
    /// The candidates that can become voters now, the best first.
    pub(super) standbys: Vec<&'a Candidate>,
}

impl<'a> Ranking<'a> {
    /// Sorts all candidates. Those that are `held` cannot become voters now.
    pub(super) fn new(
        candidates: &'a [Candidate],
        me: NodeId,
        held: impl Fn(NodeId) -> bool,
    ) -> Self {
        let mut voters: Vec<_> = candidates.iter().filter(|c| c.voter).collect();
        voters.sort_by_key(|voter| voter.id);
        let is_available = |c: &&Candidate| !c.voter && c.eligible && c.up && !held(c.id);
        let mut standbys: Vec<_> = candidates.iter().filter(is_available).collect();
        standbys.sort_by_cached_key(|c| (!c.pinned, !c.caught_up, Reverse(rate(c)), c.id));
        Self { me, voters, standbys }
    }

    /// Selects the next voter, assuming that `out` is removed. It prefers candidates that leave no
    /// zone with a majority, then configured ones, then those that have the log, then the highest
    /// score.
    pub(super) fn best_standby(&self, out: Option<NodeId>) -> Option<NodeId> {
        let spread =
            self.standbys.iter().find(|standby| !self.has_zone_majority(out, Some(standby)));
        spread.or(self.standbys.first()).map(|standby| standby.id)
    }

    /// Selects the voter to remove. It prefers a zone with a majority. The leader comes last;
    /// configured voters are never removed.
    pub(super) fn worst_voter(&self) -> Option<NodeId> {
        let zones = self.zones(None, None);
        let order = |v: &&&Candidate| {
            let in_zone = zones.get(&*v.zone).copied().unwrap_or_default();
            (v.up, v.id == self.me, 2 * in_zone <= self.voters.len(), rate(v), v.id)
        };
        self.voters.iter().filter(|voter| !voter.pinned).min_by_key(order).map(|voter| voter.id)
    }

    /// Whether `challenger` is so much better than `voter` that a lasting difference justifies a
    /// change.
    pub(super) fn is_much_better(&self, challenger: &Candidate, voter: &Candidate) -> bool {
        let now = self.has_zone_majority(None, None);
        let then = self.has_zone_majority(Some(voter.id), Some(challenger));
        match (now, then) {
            (true, false) => true,
            (false, true) => false,
            _ => challenger.pinned || rate(challenger) >= rate(voter) + MARGIN,
        }
    }

    /// Returns the (voter, challenger) pair with the greatest gain.
    pub(super) fn best_exchange(
        &self,
        pairs: impl Iterator<Item = (NodeId, NodeId)>,
    ) -> Option<(NodeId, NodeId)> {
        let gain = |(out, into): &(NodeId, NodeId)| {
            let voter = self.voters.iter().find(|voter| voter.id == *out)?;
            let standby = self.standbys.iter().find(|standby| standby.id == *into)?;
            let spreads = !self.has_zone_majority(Some(*out), Some(standby));
            let gain = rate(standby) - rate(voter);
            Some((*out != self.me, spreads, gain, Reverse((*out, *into))))
        };
        pairs.max_by_key(gain)
    }

    /// Whether enough voters are up before and after the change.
    pub(super) fn is_safe(&self, VoterChange { into, out, .. }: VoterChange) -> bool {
        let count = self.voters.len();
        let joins = usize::from(into.is_some());
        let up = self.voters.iter().filter(|voter| voter.up).count();
        let stays_up = self.voters.iter().filter(|v| v.up && Some(v.id) != out).count();
        let count_then = count + joins - usize::from(out.is_some());
        up > count / 2 && stays_up + joins > count_then / 2
    }

    /// Whether a zone has a majority after `out` was replaced by `into`.
    fn has_zone_majority(&self, out: Option<NodeId>, into: Option<&Candidate>) -> bool {
        let count = self.voters.len() + usize::from(into.is_some()) - usize::from(out.is_some());
        // With two voters, the zones matter only for the step to three.
        let odd_count = count + usize::from(count.is_multiple_of(2));
        self.zones(out, into).values().any(|in_zone| 2 * in_zone > odd_count)
    }

    /// The number of voters per zone, without voters of unknown zones.
    fn zones<'b>(
        &'b self,
        out: Option<NodeId>,
        into: Option<&'b Candidate>,
    ) -> BTreeMap<&'b str, usize> {
        let mut zones = BTreeMap::new();
        let stay = self.voters.iter().copied().filter(|voter| Some(voter.id) != out);
        for voter in stay.chain(into).filter(|voter| !voter.zone.is_empty()) {
            *zones.entry(&*voter.zone).or_default() += 1;
        }
        zones
    }
}

fn rate(candidate: &Candidate) -> i64 {
    score(&candidate.capability, &candidate.stability)
}

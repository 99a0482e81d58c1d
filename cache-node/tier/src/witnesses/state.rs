//! PURE. What one node knows about purges, and the votes that it has given and received. Times are
//! its monotonic milliseconds.
//!
//! Invariants: a node that knows a list of witnesses also knows all fences before that list. A
//! witness stays bound by its vote for longer than the receiver relies on it.

use std::collections::BTreeMap;

use shoal_proto::limits::FENCES_KEPT_MAX;
use shoal_proto::wire::v1::{self, Confirmation, KnownPurges, WitnessList};

use super::WITNESSES_MAX;
use crate::fences::{FenceRule, Fences, encode_fence, take_page};

/// A witness stays bound by its vote for a lease plus this fraction, since clocks run at different
/// rates.
const SLACK_DIVISOR: u64 = 12;

/// The fences and witnesses that a node knows, and its votes.
#[derive(Debug, Default)]
pub(crate) struct WitnessState {
    me: u64,
    lease_ms: u64,
    tier: Option<v1::TierIdentity>,
    /// Every fence after `complete_after`, up to `position`.
    fences: Fences,
    complete_after: u64,
    /// The newest fence that was dropped to make room.
    dropped_upto: u64,
    position: u64,
    list: WitnessList,
    /// False if an earlier process may have confirmed purges that this one does not know.
    may_vote: bool,
    /// When the last vote of this node expires.
    promised_until_ms: u64,
    /// When the votes for this node expire, by witness.
    votes: BTreeMap<u64, u64>,
}

impl WitnessState {
    /// The state of a new process, whose store reflects all fences up to `position`. `tier` is the
    /// one that the node has followed before.
    pub(crate) fn new(
        me: u64,
        lease_ms: u64,
        now_ms: u64,
        tier: Option<v1::TierIdentity>,
        position: u64,
    ) -> Self {
        let mut state =
            Self { me, lease_ms, tier, complete_after: position, position, ..Self::default() };
        if tier.is_some() {
            // The earlier process may have voted just before it ended.
            state.promise(now_ms);
        }
        state
    }

    /// Reads what an earlier process has saved, oldest first. Returns the fences that the store lacks.
    pub(crate) fn restore(&mut self, saved: &[KnownPurges]) -> v1::FenceBatch {
        let before = self.position;
        if let (Some(first), Some(last)) = (saved.first(), saved.last())
            && saved.iter().all(|known| self.learn(known))
        {
            self.may_vote = true;
            // Peers that were away need the older fences too.
            let is_continuous = saved.windows(2).all(|it| it[1].after_position <= it[0].position);
            if is_continuous && last.position >= before && self.complete_after == before {
                self.complete_after = first.after_position.max(self.dropped_upto);
            }
        }
        self.batch_after(before)
    }

    /// Adds what a session with `tier` has delivered.
    pub(crate) fn apply_batch(&mut self, tier: Option<v1::TierIdentity>, batch: &v1::FenceBatch) {
        if self.tier != tier {
            self.tier = tier;
            self.list = WitnessList::default();
            self.votes.clear();
        }
        self.add_fences(&batch.fences, batch.position);
        match &batch.witnesses {
            Some(list) if list.nodes.is_empty() => self.list.nodes.clear(),
            Some(list) => self.adopt_list(list),
            None => {}
        }
        self.may_vote = true;
    }

    fn add_fences(&mut self, fences: &[v1::Fence], position: u64) {
        for fence in fences {
            match fence.matcher.as_ref().map(FenceRule::try_from) {
                Some(Ok(rule)) => self.fences.add(fence.position, rule),
                // A fence without a valid matcher covers everything. Do not pass it on: a peer would
                // drop its whole cache during the outage.
                _ => self.complete_after = self.complete_after.max(fence.position),
            }
        }
        while self.fences.len() > FENCES_KEPT_MAX
            && let Some((dropped, _)) = self.fences.forget_oldest()
        {
            self.complete_after = self.complete_after.max(dropped);
            self.dropped_upto = self.dropped_upto.max(dropped);
        }
        self.position = self.position.max(position);
    }

    fn adopt_list(&mut self, list: &WitnessList) {
        if list.position >= self.list.position {
            self.list = list.clone();
            self.votes.retain(|id, _| list.nodes.iter().any(|it| it.node_id == *id));
        }
    }

    /// Returns whether this node now knows everything that the sender of `known` knew.
    fn learn(&mut self, known: &KnownPurges) -> bool {
        let list = known.witnesses.clone().unwrap_or_default();
        let is_valid = list.nodes.len() <= WITNESSES_MAX;
        if !is_valid || known.tier != self.tier || known.after_position > self.position {
            return false;
        }
        self.add_fences(&known.fences, known.position);
        self.adopt_list(&list);
        true
    }

    fn batch_after(&self, position: u64) -> v1::FenceBatch {
        let mut fences = Vec::new();
        if position < self.complete_after {
            fences.push(v1::Fence { position: self.complete_after, matcher: None });
        }
        fences.extend(self.fences.after(position).map(encode_fence));
        v1::FenceBatch { fences, position: self.position, ..Default::default() }
    }

    /// What this node knows, for a reader that has the fences up to `position`.
    pub(crate) fn describe_after(&self, position: u64) -> KnownPurges {
        let after_position = position.max(self.complete_after);
        KnownPurges {
            tier: self.tier,
            after_position,
            position: self.position,
            fences: self.batch_after(after_position).fences,
            witnesses: Some(self.list.clone()),
        }
    }

    /// Whether a session lease with this much time left is no longer being renewed. Nodes then begin
    /// to vote, so that a peer lease follows without a gap.
    pub(crate) fn is_failing(&self, session_left_ms: u64) -> bool {
        session_left_ms < self.lease_ms / 2
    }

    fn promise(&mut self, now_ms: u64) {
        self.promised_until_ms = now_ms + self.lease_ms + self.lease_ms / SLACK_DIVISOR;
    }

    /// Answers a node that has the fences up to `position`. Only the last page of fences has a vote.
    pub(crate) fn answer(
        &mut self,
        now_ms: u64,
        session_left_ms: u64,
        position: u64,
    ) -> v1::ConsultReply {
        let mut known = self.describe_after(self.position);
        // A caller that is too far behind cannot use any fence.
        if position >= self.complete_after {
            known.after_position = position;
            known.fences = take_page(self.fences.after(position));
        }
        let has_more =
            known.fences.last().is_some_and(|last| last.position < self.fences.position());
        let is_vote = !has_more && self.may_vote && self.is_failing(session_left_ms);
        if is_vote {
            self.promise(now_ms);
        }
        v1::ConsultReply { known: Some(known), is_vote, has_more, ..Default::default() }
    }

    /// Records the reply of `peer` to a query that was sent at `sent_ms`. Returns the new fences,
    /// which the caller must apply before it relies on its lease; `None` if the reply is of no use.
    pub(crate) fn record_reply(
        &mut self,
        sent_ms: u64,
        peer: u64,
        reply: &v1::ConsultReply,
    ) -> Option<v1::FenceBatch> {
        let before = self.position;
        if reply.has_more || !self.learn(reply.known.as_ref()?) {
            return None;
        }
        if reply.is_vote && self.is_witness(peer) {
            self.votes.insert(peer, sent_ms + self.lease_ms);
        }
        Some(v1::FenceBatch { mark: reply.mark, ..self.batch_after(before) })
    }

    /// When the peer lease expires, or has expired.
    pub(crate) fn lease_until_ms(&self, now_ms: u64) -> u64 {
        let vote_until = |witness: &v1::NodeInfo| {
            if witness.node_id == self.me && self.may_vote {
                now_ms + self.lease_ms
            } else {
                self.votes.get(&witness.node_id).copied().unwrap_or(0)
            }
        };
        let mut votes: Vec<_> = self.list.nodes.iter().map(vote_until).collect();
        votes.sort_unstable_by(|a, b| b.cmp(a));
        votes.get(votes.len() / 2).copied().unwrap_or(0)
    }

    /// What this node may confirm once it has saved its current state, and the earliest time for that.
    /// `None` if the state must not be saved, since it may be incomplete.
    pub(crate) fn prepare_confirmation(&self) -> Option<(Confirmation, u64)> {
        let confirmation =
            Confirmation { fence_position: self.position, list_position: self.list.position };
        self.may_vote.then_some((confirmation, self.promised_until_ms))
    }

    pub(crate) fn witnesses(&self) -> &[v1::NodeInfo] {
        &self.list.nodes
    }

    pub(crate) fn is_witness(&self, id: u64) -> bool {
        self.list.nodes.iter().any(|witness| witness.node_id == id)
    }
}

/// Where the page after `reply` begins; `None` if it is complete.
pub(crate) fn find_next_page(reply: &v1::ConsultReply) -> Option<u64> {
    let last = reply.known.as_ref()?.fences.last()?;
    reply.has_more.then_some(last.position)
}

/// Adds the fences of the `earlier` pages to `reply`, if it continues them.
pub(crate) fn join_pages(
    earlier: v1::ConsultReply,
    mut reply: v1::ConsultReply,
) -> v1::ConsultReply {
    let next_page = find_next_page(&earlier);
    if let Some((mut first, known)) = earlier.known.zip(reply.known.as_mut())
        && first.tier == known.tier
        && next_page == Some(known.after_position)
    {
        first.fences.append(&mut known.fences);
        known.fences = first.fences;
        known.after_position = first.after_position;
    }
    reply
}

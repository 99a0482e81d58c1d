//! Lets a stale copy on another node count like one on this node, at any size.
//!
//! The key's owner sends such a copy, or the key's home reports it with a lease or a running fill.
//! [`decide_stale_use`] then chooses:
//!
//! - Within `stale-while-revalidate`, the flight pulls and serves the copy like a fresh one. Another
//!   flight validates it afterwards, so that this node replaces nothing that it is still reading.
//! - Otherwise the flight *adopts* the copy: it stores the manifest, and the body only if that came in
//!   the same message. If the origin confirms the copy or fails, the other chunks come from the holders
//!   as they are read. A changed object thus costs no transfer of its old version. A full node may take a
//!   [loan](super::loans) instead.
//!
//! After a `304` the holders get the new manifest, which would otherwise be lost with this node's copy.
//!
//! An object that is never fresh is adopted too, and each request then validates it like a local copy.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use shoal_base::clock;
use shoal_base::heap::on_heap;
use shoal_base::metrics::ResponseSource;
use shoal_http::caching::serve::{OriginFailure, is_within_error_window};
use shoal_proto::wire::v1::follow_failed::Reason;
use shoal_proto::{Manifest, NodeId, ObjectHead, Refresh};
use shoal_store::StoredObject;
use shoal_swarm::InlineBody;
use shoal_tier::directory::{GrantedLease, StaleHint};

use super::failure::is_failure;
use super::from_peers::PeerPull;
use crate::copies::is_sent_inline;
use crate::flights::end::FlightEnd;
use crate::flights::flight::FlightOutcome;
use crate::flights::holders::ObjectHolders;
use crate::flights::job::{FlightJob, FlightPurpose, FlightStep};
use crate::gate::commit::NewObject;
use crate::gate::verdict::CopyVerdict;
use crate::response::found::FoundObject;

/// Most holders that get a validated manifest, besides the owner. Others fetch it when they need it.
const RENEWED_HOLDERS_MAX: usize = 2;

/// What a flight does with another node's stale copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StaleUse {
    /// Serve it now, and validate it afterwards.
    Serve,
    /// Adopt it, and let the requests look in the store again.
    LookAgain,
    /// Adopt it, to validate it or to serve it if the origin fails.
    Adopt,
    Ignore,
}

/// What decides a [`StaleUse`].
#[derive(Clone, Copy)]
struct StaleFacts {
    /// The verdict for the client that started the flight.
    verdict: CopyVerdict,
    /// The copy is of the request's variant. Another one only leads to the request's own key.
    is_selected: bool,
    /// The flight may end without the origin's response.
    may_end: bool,
    /// The request reads a fallback, because the origin has already failed.
    is_fallback: bool,
    /// The copy may be served if the origin fails.
    bridges_outage: bool,
    /// This node asks the origin, instead of following a fill.
    asks_origin: bool,
}

fn decide_stale_use(facts: StaleFacts) -> StaleUse {
    let StaleFacts { verdict, is_selected, may_end, is_fallback, bridges_outage, asks_origin } =
        facts;
    match verdict {
        CopyVerdict::Gone => StaleUse::Ignore,
        _ if may_end && (!is_selected || (is_fallback && bridges_outage)) => StaleUse::LookAgain,
        _ if !is_selected => StaleUse::Ignore,
        CopyVerdict::ServeAndRefresh if may_end => StaleUse::Serve,
        CopyVerdict::ServeStale if may_end => StaleUse::LookAgain,
        CopyVerdict::NeverFresh if may_end && asks_origin => StaleUse::LookAgain,
        _ if asks_origin || bridges_outage => StaleUse::Adopt,
        _ => StaleUse::Ignore,
    }
}

/// Ends a copy's lifetime and its `stale-while-revalidate`. One that a soft purge may cover then needs a
/// validation even if this node forgets that purge.
fn expire(manifest: &Manifest) -> Manifest {
    let ObjectHead { headers, mut freshness, fence_position, labels, .. } = manifest.head().clone();
    freshness.lifetime_ms = freshness.lifetime_ms.min(freshness.age_ms(clock::unix_ms()).max(1));
    freshness.stale_while_revalidate_ms = 0;
    manifest.refreshed(Refresh { headers, freshness, fence_position, labels })
}

impl FlightJob {
    /// Whether the flight fetches a response, and has neither bytes of it nor the origin's answer.
    fn may_take_stale_copy(&mut self) -> bool {
        self.reads_response
            && !matches!(self.purpose, FlightPurpose::Copy(_))
            && self.request.part().is_none()
            && self.request.avoid.is_none()
            && self.request.may_fill()
            && self.live.is_none()
            && self.pending_response().is_none()
            && !self.must_confirm
            && self.engine.gate.trusts_copies_for(&self.request)
    }

    /// Whether the cluster's stale copy allows something that the flight's own one does not.
    fn may_gain_from(&self, hint: StaleHint) -> bool {
        let Some(own) = &self.stale else { return true };
        let head = own.manifest().head();
        let has_left_window = self.apply_site(head).freshness().is_some_and(|it| {
            (it.stale_while_revalidate_ms > 0 && self.may_end_stale)
                || (it.stale_if_error_ms > 0 && !is_within_error_window(&it, clock::unix_ms()))
        });
        head.freshness.fresh_until_ms() < hint.fresh_until_ms
            && (own.object_id() != hint.object || has_left_window)
    }

    /// `asks_origin` is false while another node fills the key.
    pub(super) fn judge_stale(&self, head: &ObjectHead, asks_origin: bool) -> StaleUse {
        let is_newer = self.stale.as_ref().is_none_or(|own| {
            own.manifest().head().freshness.response_time_ms < head.freshness.response_time_ms
        });
        if !is_newer || is_failure(head) || self.is_outdated(head) {
            return StaleUse::Ignore;
        }
        let facts = self.engine.gate.collect_facts_for(&self.request, head);
        decide_stale_use(StaleFacts {
            verdict: facts.judge(&self.request.client, clock::unix_ms()),
            is_selected: self.selects(head),
            may_end: self.may_end_stale,
            is_fallback: self.request.fallback.is_some(),
            bridges_outage: self.request.may_serve_on_error(head, OriginFailure::Unreachable),
            asks_origin,
        })
    }

    /// Uses a stale copy that has just entered the store. Returns the flight's end, if it needs no
    /// further source.
    pub(super) fn use_adopted(
        &mut self,
        stored: Arc<StoredObject>,
        usage: StaleUse,
    ) -> Option<FlightStep> {
        let end = match usage {
            StaleUse::Serve => {
                self.served_stale = Some(stored.manifest().shared_head());
                FlightEnd::found(FoundObject::fetched_from(
                    ResponseSource::Peer,
                    stored,
                    self.lookup(),
                ))
            }
            StaleUse::LookAgain => FlightEnd::new(FlightOutcome::StoredStale),
            StaleUse::Adopt | StaleUse::Ignore => {
                self.adopt_as_stale(stored);
                return None;
            }
        };
        Some(end.into_step())
    }

    /// Stores a holder's manifest, and its body if that is at hand.
    async fn adopt(
        &self,
        manifest: &Manifest,
        body: Option<Bytes>,
        checked_position: u64,
    ) -> Option<Arc<StoredObject>> {
        // An empty body has no chunk.
        let chunks = if manifest.length() == 0 { &[][..] } else { body.as_slice() };
        let object = match &self.stale {
            Some(own) if own.object_id() == manifest.object_id() => {
                NewObject::Renewed(manifest, own)
            }
            _ if body.is_none() => NewObject::WithoutChunks(manifest),
            _ if self.should_borrow(manifest.head()) => NewObject::InMemory(manifest, chunks),
            _ => NewObject::OnDisk(manifest, chunks),
        };
        let stored = self.engine.gate.commit(object, checked_position).await.ok()?;
        if matches!(object, NewObject::OnDisk(..)) {
            self.engine.gate.announce(self.key(), stored.object_id()).await;
        }
        Some(stored)
    }

    /// Lets another flight ask the origin.
    async fn forgo_fill(&self, lease: Option<GrantedLease>) {
        self.entry.ended(Reason::Gone, "this node serves a stale copy");
        self.engine.directory.release(self.key(), lease, 0).await;
    }

    /// The position up to which no fence covers a validated object, if other nodes may serve it.
    pub(super) fn vouch_for_renewed(&self, head: &ObjectHead) -> Option<u64> {
        let checked_position = self.engine.directory.fences(|it| it.vouch_for(&head.into()));
        checked_position.filter(|_| self.engine.gate.is_current(head))
    }

    /// Sends a validated manifest to the holders of the stale copy, and to the owner of a large object.
    /// The owner of a small one gets it when it is published, and a `lender` has it already.
    pub(super) async fn renew_holders(&self, manifest: &Arc<Manifest>, lender: Option<NodeId>) {
        let engine = &self.engine;
        let head = manifest.head();
        let Some(checked_position) = self.vouch_for_renewed(head) else { return };
        let mut nodes = self.stale_holders.clone();
        if let Some(owner) = engine.search.find_other_owner(&head.key) {
            nodes.retain(|node| node.id != owner.id);
            if !is_sent_inline(head) {
                nodes.push(owner);
            }
        }
        nodes.retain(|node| Some(node.id) != lender);
        let mut calls = Vec::new();
        for node in &nodes {
            calls.push(engine.exchange.renew(node, Arc::clone(manifest), checked_position));
        }
        join_all(calls).await;
    }
}

impl PeerPull<'_> {
    /// Looks at the cluster's stale copy, before the flight fills under `lease` or follows a fill.
    /// Returns the step to take instead, if any; the lease is then released.
    pub(crate) async fn take_stale_copy(
        &mut self,
        hint: Option<StaleHint>,
        lease: Option<GrantedLease>,
    ) -> Option<FlightStep> {
        if !self.job.may_take_stale_copy() || hint.is_some_and(|it| !self.job.may_gain_from(it)) {
            return None;
        }
        let engine = Arc::clone(&self.job.engine);
        let key = self.job.key();
        let (indexed, holders, checked_position) =
            engine.search.find_holders(&self.job.request.site, key).await?;
        let inline_body = self.choose_inline_body(&holders);
        let (mut manifest, body) =
            engine.search.read_any_manifest(key, &holders, inline_body).await?;
        // The followed fill has just renewed this copy.
        if lease.is_none() && self.job.judge(manifest.head()).is_fresh() {
            return None;
        }
        // The index reports 0 for a soft purge, but also for a response that was stale on arrival. This
        // node can tell them apart if it knows all fences since the fill.
        let may_be_purged = indexed.fresh_until_ms == 0
            && !engine.directory.fences(|fences| {
                let subject = manifest.head().into();
                fences.admits(&subject, 0) && fences.vouch_for(&subject).is_some()
            });
        if may_be_purged || manifest.head().freshness.is_fresh(clock::unix_ms()) {
            manifest = expire(&manifest);
        }
        let usage = self.job.judge_stale(manifest.head(), lease.is_some());
        if usage == StaleUse::Ignore || !engine.directory.admits(manifest.head(), checked_position)
        {
            return None;
        }
        let has_body = body.is_some() || inline_body == InlineBody::Unneeded;
        if usage == StaleUse::Serve && !has_body && !self.needs_few_chunks(&manifest) {
            self.job.forgo_fill(lease).await;
            self.job.checked_position = checked_position;
            return Some(on_heap(|| self.pull_stale(manifest, holders)).await);
        }
        self.job.stale_holders = holders.nodes.iter().take(RENEWED_HOLDERS_MAX).cloned().collect();
        if usage == StaleUse::Adopt
            && let Some(lease) = lease
            && let Some(end) =
                on_heap(|| self.job.validate_unstored(&manifest, &holders, lease)).await
        {
            return Some(end);
        }
        let stored = self.job.adopt(&manifest, body, checked_position).await?;
        self.mark_if_duplicate(&holders);
        let end = self.job.use_adopted(stored, usage)?;
        self.job.forgo_fill(lease).await;
        Some(end)
    }

    async fn pull_stale(&mut self, manifest: Manifest, holders: ObjectHolders) -> FlightStep {
        self.job.served_stale = Some(manifest.shared_head());
        let step = self.pull_body(Arc::new(manifest), None, holders).await;
        if self.job.live.is_none() {
            self.job.served_stale = None;
            self.job.may_end_stale = false;
        }
        step
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_taken_only_if_it_is_of_use() {
        let expired = StaleFacts {
            verdict: CopyVerdict::Expired,
            is_selected: true,
            may_end: true,
            is_fallback: false,
            bridges_outage: false,
            asks_origin: true,
        };
        let in_window = StaleFacts { verdict: CopyVerdict::ServeAndRefresh, ..expired };
        let followed = StaleFacts { asks_origin: false, ..expired };
        let cases = [
            (expired, StaleUse::Adopt),
            (in_window, StaleUse::Serve),
            (StaleFacts { may_end: false, ..in_window }, StaleUse::Adopt),
            (StaleFacts { is_selected: false, ..in_window }, StaleUse::LookAgain),
            (StaleFacts { is_selected: false, may_end: false, ..expired }, StaleUse::Ignore),
            (StaleFacts { verdict: CopyVerdict::Gone, ..expired }, StaleUse::Ignore),
            (StaleFacts { verdict: CopyVerdict::NeverFresh, ..expired }, StaleUse::LookAgain),
            (StaleFacts { verdict: CopyVerdict::NeverFresh, ..followed }, StaleUse::Ignore),
            (followed, StaleUse::Ignore),
            (StaleFacts { bridges_outage: true, ..followed }, StaleUse::Adopt),
            (
                StaleFacts { bridges_outage: true, is_fallback: true, ..expired },
                StaleUse::LookAgain,
            ),
        ];
        for (number, (facts, expected)) in cases.into_iter().enumerate() {
            assert_eq!(decide_stale_use(facts), expected, "case {number}");
        }
    }
}

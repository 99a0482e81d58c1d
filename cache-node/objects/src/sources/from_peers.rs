//! Pulls complete objects from the nodes that hold them.

use std::sync::Arc;

use bytes::Bytes;
use http::Method;
use shoal_base::clock;
use shoal_base::heap::on_heap;
use shoal_base::metrics::ResponseSource;
use shoal_http::caching::parts;
use shoal_proto::limits::{INLINE_BODY_BYTES_MAX, SMALL_OBJECT_BYTES_MAX};
use shoal_proto::{ChunkHash, Manifest, NodeId, ObjectHead, ObjectId};
use shoal_store::{StoreError, StoredObject};
use shoal_swarm::{GatherError, Live, LiveEnd};
use shoal_tier::directory::AcquireOutcome;

use super::loans::request_loan;
use super::receive::{continue_or_begin, handle_gather_error};
use crate::copies::is_sent_inline;
use crate::flights::end::FlightEnd;
use crate::flights::flight::FlightOutcome;
use crate::flights::holders::ObjectHolders;
use crate::flights::job::{FlightJob, FlightPurpose, FlightStep};
use crate::gate::commit::{CommitError, NewObject};
use crate::request::want::Lookup;
use crate::response::found::FoundObject;

/// How a flight handles slow holders.
#[derive(Default)]
enum SlowHolders {
    /// Abandon them when they are slow.
    #[default]
    Leave,
    /// These were abandoned; return to them if the origin cannot replace them.
    Left(ObjectHolders),
    /// Keep waiting for them.
    Stay,
}

/// What a flight remembers from one pull to the next.
#[derive(Default)]
pub(crate) struct PullState {
    is_hidden: bool,
    has_unusable_manifest: bool,
    /// The object that the flight last tried to pull. The excluded holders lack only this object.
    pulled_object: Option<ObjectId>,
    slow_holders: SlowHolders,
    /// The key's owner was asked, and has no usable object.
    is_missing_at_owner: bool,
}

impl PullState {
    /// Whether the arriving object is stale, so that it must not answer the waiting requests.
    pub(super) fn is_hidden(&self) -> bool {
        self.is_hidden
    }

    /// Whether a holder was excluded although it has answered. Its copy may be stale while the index lists
    /// a newer manifest, and the key's home does not report that.
    pub(crate) fn may_have_excluded_stale_copy(&self) -> bool {
        self.has_unusable_manifest
    }

    pub(super) fn note_missing_at_owner(&mut self) {
        self.is_missing_at_owner = true;
    }

    /// Returns the slow holders that the flight has left. From now on it waits for slow holders.
    pub(super) fn take_slow_holders(&mut self) -> Option<ObjectHolders> {
        match std::mem::replace(&mut self.slow_holders, SlowHolders::Stay) {
            SlowHolders::Left(holders) => Some(holders),
            SlowHolders::Leave | SlowHolders::Stay => None,
        }
    }
}

/// One attempt of a flight to get its object from holders.
pub(crate) struct PeerPull<'a> {
    pub(super) job: &'a mut FlightJob,
    state: &'a mut PullState,
}

impl<'a> PeerPull<'a> {
    pub(crate) fn new(job: &'a mut FlightJob, state: &'a mut PullState) -> Self {
        Self { job, state }
    }

    /// Pulls a whole object from its holders.
    pub(crate) async fn pull(&mut self, holders: ObjectHolders) -> FlightStep {
        let last = self.state.pulled_object.replace(holders.object);
        if last.is_some_and(|last| last != holders.object) {
            self.job.known.failed.clear();
        }
        let Some((mut manifest, body)) = self.fetch_manifest(&holders).await else {
            return FlightStep::NextSource;
        };
        if self.job.would_replace_content(manifest.head().status).await {
            return self.job.decline_error(manifest.head().status);
        }
        let must_confirm = self.job.must_confirm && self.job.live.is_none();
        // Another variant is stored without a validation, since it only leads to the request's own key.
        let is_other_variant = must_confirm
            && !self.job.selects(manifest.head())
            && self.job.pending_response().is_none();
        if must_confirm && !is_other_variant {
            manifest = match on_heap(|| self.job.confirm_manifest(manifest)).await {
                Ok(Some(manifest)) => manifest,
                Ok(None) => return self.exclude_holders(holders.ids()),
                Err(step) => return step,
            };
        }
        let is_stale = !manifest.head().freshness.is_fresh(clock::unix_ms());
        self.state.is_hidden = is_other_variant
            || (self.is_handoff() && is_stale)
            || self.is_stale_by_site(manifest.head());
        if let Some(stale) = self.job.stale.clone()
            && stale.object_id() == holders.object
            && !self.job.engine.chunk_locks.should_skip(&self.job.request, &stale)
        {
            return self.renew_stale(&stale, manifest).await;
        }
        if body.is_none()
            && self.job.live.is_none()
            && !self.state.is_hidden()
            && self.needs_few_chunks(&manifest)
        {
            match self.store_without_chunks(&manifest).await {
                Ok(step) => return step,
                Err(error) => {
                    tracing::debug!(%error, "pulling the whole object instead of single chunks")
                }
            }
        }
        let manifest = Arc::new(manifest);
        if !self.state.is_hidden()
            && self.job.should_read_unstored(&manifest)
            && let Some(loan) = request_loan(&self.job.engine, &manifest, &holders).await
        {
            return FlightEnd::found(FoundObject::lent(loan)).into_step();
        }
        self.pull_body(manifest, body, holders).await
    }

    /// Stores the object. `body` is present if it came with the manifest.
    pub(super) async fn pull_body(
        &mut self,
        manifest: Arc<Manifest>,
        body: Option<Bytes>,
        holders: ObjectHolders,
    ) -> FlightStep {
        let live = match continue_or_begin(self.job, &manifest).await {
            Ok(live) => live,
            Err(end) => return end,
        };
        let pulled = match body {
            Some(data) => self.store_small(&live, data, manifest.hash(0)).await,
            None => {
                live.set_object_id(holders.object);
                self.job.engine.fills.register_growing(&live);
                if !self.state.is_hidden() {
                    self.job.expose_to_readers(live.clone(), ResponseSource::Peer);
                }
                let pace = self.pace_for(manifest.head());
                self.job.engine.gatherer.pull_at(pace, &manifest, &holders.nodes, &live).await
            }
        };
        match pulled {
            Ok(()) => {
                let step = self.finish_pull(&live, manifest.length()).await;
                self.mark_if_duplicate(&holders);
                step
            }
            Err(GatherError::Slow) => self.leave_slow_holders(holders),
            Err(GatherError::Stuck { last }) => {
                tracing::debug!(error = %last, "no holder sent the whole object");
                self.exclude_holders(holders.ids())
            }
            Err(error) => handle_gather_error(self.job, error),
        }
    }

    /// Marks a pulled copy before the next search for duplicates: the client's next download needs room
    /// at once, and would evict last copies.
    pub(super) fn mark_if_duplicate(&self, holders: &ObjectHolders) {
        let store = &self.job.engine.store;
        let key = self.job.key();
        let owner = if store.has_spare_room(store.usage().budget_bytes / 2) {
            None
        } else {
            self.job.engine.search.find_other_owner(&key)
        };
        if owner.is_some_and(|owner| holders.nodes.iter().any(|node| node.id == owner.id)) {
            store.add_duplicate(key, holders.object);
        }
    }

    /// Gives the stale object a holder's newer manifest.
    async fn renew_stale(&mut self, stale: &Arc<StoredObject>, manifest: Manifest) -> FlightStep {
        let renewed = NewObject::Renewed(&manifest, stale);
        let stored = match self.job.engine.gate.commit(renewed, self.job.checked_position).await {
            Ok(stored) => stored,
            Err(error) if error.leaves_body_readable() && !self.state.is_hidden() => {
                return FlightEnd::found(FoundObject::renewed(Arc::clone(stale), &manifest))
                    .into_step();
            }
            Err(_) => return FlightStep::NextSource,
        };
        self.place_pulled(&stored);
        self.end_with_stored(stored, stale.tier(), Lookup::Revalidated).into_step()
    }

    /// Stores a verified body that came with its manifest. An empty body has no hash.
    async fn store_small(
        &mut self,
        live: &Arc<Live>,
        data: Bytes,
        hash: Option<ChunkHash>,
    ) -> Result<(), GatherError> {
        let Some(hash) = hash else { return Ok(()) };
        // Readers wait neither for the sync of a file, nor for a busy node's next batch of objects.
        let is_late = data.len() > INLINE_BODY_BYTES_MAX as usize
            || (self.job.serves_client() && self.job.engine.directory.is_busy());
        if is_late && !self.state.is_hidden() {
            self.job.expose_to_readers(live.clone(), ResponseSource::Peer);
        }
        if !live.has_chunk(0) {
            live.put_chunk(0, data, hash).await?;
        }
        Ok(())
    }

    /// Whether a leaving node is handing this object off. It is kept even if stale, for its
    /// validator and for origin outages.
    fn is_handoff(&self) -> bool {
        matches!(&self.job.purpose, FlightPurpose::Copy(copy) if copy.lease.is_none() && copy.object.is_some())
    }

    /// Whether the request is for the head or a range of a large object, whose chunks can be fetched one by one.
    pub(super) fn needs_few_chunks(&self, manifest: &Manifest) -> bool {
        let length = manifest.length();
        if self.job.request.method == Method::HEAD && !self.job.request.policy.fills_for_head {
            return length > SMALL_OBJECT_BYTES_MAX;
        }
        length >= parts::PARTS_FROM_BYTES
            && self.job.request.requested_ranges(length).is_some()
            && parts::ObjectPart::from_head(manifest.head(), 0).is_some()
    }

    /// Stores an object whose chunks are fetched as they are read.
    async fn store_without_chunks(&self, manifest: &Manifest) -> Result<FlightStep, StoreError> {
        let object = NewObject::WithoutChunks(manifest);
        match self.job.engine.gate.commit(object, self.job.checked_position).await {
            Ok(stored) => Ok(self
                .end_with_stored(stored, ResponseSource::Peer, self.job.lookup())
                .into_step()),
            Err(CommitError::NotAdmitted) => Ok(FlightStep::NextSource),
            Err(CommitError::Store(error)) => Err(error),
        }
    }

    pub(super) fn is_acceptable(&self, head: &ObjectHead, now_ms: u64) -> bool {
        let directory = &self.job.engine.directory;
        if self.job.must_confirm {
            // The origin confirms later whether the object is current.
            return !directory.is_purged(head);
        }
        (self.is_handoff() || head.freshness.is_fresh(now_ms))
            && (self.job.engine.gate.collect_facts_for(&self.job.request, head).is_clear()
                || self.copies_pinned())
            && directory.admits(head, self.job.checked_position)
    }

    /// Serves the waiting requests. If the object is hidden, they look in the store again instead.
    fn end_with_stored(
        &self,
        stored: Arc<StoredObject>,
        tier: ResponseSource,
        lookup: Lookup,
    ) -> FlightEnd {
        if self.state.is_hidden() {
            return FlightEnd::new(FlightOutcome::StoredStale);
        }
        FlightEnd::found(FoundObject::fetched_from(tier, stored, lookup))
    }

    pub(super) async fn finish_pull(&mut self, live: &Arc<Live>, length: u64) -> FlightStep {
        match self.job.commit_grown(live, length, self.job.checked_position).await {
            Err(CommitError::NotAdmitted) => FlightEnd::default().into_step(),
            Ok(stored) => {
                self.job.land(self.end_with_stored(
                    stored.clone(),
                    ResponseSource::Peer,
                    self.job.lookup(),
                ));
                self.place_pulled(&stored);
                if !self.job.engine.directory.is_purged(stored.manifest().head())
                    && !stored.is_borrowed()
                {
                    self.job.engine.gate.announce(self.job.key(), stored.object_id()).await;
                }
                FlightEnd::default().into_step()
            }
            Err(CommitError::Store(error)) => {
                let passed = matches!(live.end(), Some(LiveEnd::Passed(_)));
                if passed && !self.job.flight.has_growing_outcome() && !self.state.is_hidden() {
                    self.job.expose_to_readers(live.clone(), ResponseSource::Peer);
                }
                FlightEnd::aborted(&error.to_string()).into_step()
            }
        }
    }

    /// Whether a client waits, and the origin may be a faster source for it.
    pub(super) fn may_leave_holders(&self) -> bool {
        let stays = matches!(self.state.slow_holders, SlowHolders::Stay);
        self.job.serves_client() && self.job.request.may_fill() && !stays
    }

    /// Looks for a source other than these slow holders.
    fn leave_slow_holders(&mut self, holders: ObjectHolders) -> FlightStep {
        let names: Vec<&str> = holders.nodes.iter().map(|node| node.name.as_str()).collect();
        tracing::info!(holders = names.join(", "), "the holders are slow; trying another source");
        self.job.engine.peers.metrics().failures.inc();
        let step = self.exclude_holders(holders.ids());
        self.state.slow_holders = SlowHolders::Left(holders);
        step
    }

    pub(super) fn note_unusable_manifest(&mut self) {
        self.state.has_unusable_manifest = true;
    }

    /// Whether the index names another object than the one whose holders this flight has excluded.
    /// Those nodes may hold the new object, and the key's home did not consider them.
    pub(crate) async fn was_pulled_object_replaced(&self) -> bool {
        if self.job.known.failed.is_empty() || self.job.live.is_some() {
            return false;
        }
        let Some(pulled) = self.state.pulled_object else { return false };
        let indexed =
            self.job.engine.directory.lookup(self.job.key(), self.job.request.site.name()).await;
        let Some(AcquireOutcome::Have { head, holders, .. }) = indexed else { return false };
        ObjectHolders::new(&head, holders).is_some_and(|holders| holders.object != pulled)
    }

    /// Excludes these holders and tries another source.
    fn exclude_holders(&mut self, holders: impl IntoIterator<Item = NodeId>) -> FlightStep {
        self.note_failed(holders);
        FlightStep::NextSource
    }

    /// Excludes these holders from the flight's further sources.
    pub(super) fn note_failed(&mut self, holders: impl IntoIterator<Item = NodeId>) {
        for holder in holders {
            if !self.job.known.failed.contains(&holder) {
                self.job.known.failed.push(holder);
            }
        }
    }

    /// Gives the owner an object that had to be found through the index, as after a node has joined.
    fn place_pulled(&self, stored: &Arc<StoredObject>) {
        if self.state.is_missing_at_owner
            && self.state.pulled_object.is_some()
            && is_sent_inline(stored.manifest().head())
        {
            self.job.engine.copies.supply_owner(stored);
        }
    }

    /// Whether the flight copies a pinned object, which a soft purge must not prevent.
    fn copies_pinned(&self) -> bool {
        let FlightPurpose::Copy(copy) = &self.job.purpose else { return false };
        copy.object.is_some_and(|object| self.job.engine.directory.is_pinned(&copy.key, object))
    }
}

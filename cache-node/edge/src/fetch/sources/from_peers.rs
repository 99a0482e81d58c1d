//! Pulls complete objects from the nodes that hold them.

use std::sync::Arc;

use bytes::Bytes;
use shoal_http::caching::parts;
use shoal_http::message::digest;
use shoal_proto::limits::INLINE_BODY_BYTES_MAX;
use shoal_proto::{ChunkHash, Manifest, NodeId, ObjectHead, ObjectKey};
use shoal_swarm::{GatherError, Live, LiveEnd, Loan};

use super::followed_bytes::OTHER_VERSION;
use super::stale_copies::OPTIONAL_MANIFEST_WAIT;
use crate::clock;
use crate::directory::FenceVerdict;
use crate::fetch::FetcherState;
use crate::fetch::flights::end::FlightEnd;
use crate::fetch::flights::flight::FlightOutcome;
use crate::fetch::flights::holders::ObjectHolders;
use crate::fetch::flights::job::{FlightJob, FlightPurpose, FlightStep};
use crate::fetch::flights::state::StaleCopy;
use crate::fetch::heap::on_heap;
use crate::fetch::request::types::{FetchRequest, Lookup};
use crate::fetch::response::found::FoundObject;
use crate::membership::{Member, placement};
use crate::metrics::ResponseSource;
use crate::store::{StoreError, StoredObject};

impl FetcherState {
    /// The lender must be in this zone, so that the object enters the zone once.
    async fn request_loan(
        &self,
        manifest: &Arc<Manifest>,
        holders: &ObjectHolders,
    ) -> Option<Loan> {
        // All readers choose the same holder, so that the holder can detect high demand.
        let zone = self.gatherer.zone();
        let holder = holders.nodes.iter().filter(|it| it.zone == zone).min_by_key(|it| it.id)?;
        Loan::request(&self.peers, holder, Arc::clone(manifest)).await.ok()
    }

    /// Finds the fresh object that this node would have stored if it were not bulky, for a request that
    /// starts no download.
    pub(crate) async fn find_lent(&self, request: &FetchRequest) -> Option<FoundObject> {
        if request.refuses_loan
            || request.avoid.is_some()
            || !self.store.has_read_bulky(&request.key)
        {
            return None;
        }
        let search = self.find_peer_manifest(&request.site, request.key);
        let (manifest, indexed, holders, checked_position) =
            tokio::time::timeout(OPTIONAL_MANIFEST_WAIT, search).await.ok()??;
        let loan = self.request_loan(&Arc::new(manifest), &holders).await?;
        let head = loan.manifest.head();
        let may_serve = request.judge(head).is_fresh(clock::unix_ms())
            && clock::unix_ms() < indexed.fresh_until_ms
            && parts::total(head).is_none()
            && self.directory.has_session_lease()
            && self.directory.verdict(head) == FenceVerdict::Clear
            && self.directory.admits(head, checked_position);
        may_serve.then(|| FoundObject::lent(loan))
    }
}

impl FlightJob {
    /// Pulls a whole object from its holders.
    pub(crate) async fn pull(&mut self, holders: ObjectHolders) -> FlightStep {
        let last = self.peers.pulled_object.replace(holders.object);
        if last.is_some_and(|last| last != holders.object) {
            self.known.failed.clear();
        }
        let Some((mut manifest, body)) = self.fetch_manifest(&holders).await else {
            return FlightStep::NextSource;
        };
        if self.would_replace_content(manifest.head().status).await {
            return self.decline_error(manifest.head().status);
        }
        if self.tierless && self.live.is_none() {
            manifest = match on_heap(|| self.confirm_manifest(manifest)).await {
                Ok(Some(manifest)) => manifest,
                Ok(None) => return self.exclude_holders(holders.ids()),
                Err(step) => return step,
            };
        }
        let is_stale = !manifest.head().freshness.is_fresh(clock::unix_ms());
        let takes_stale = self.is_handoff() || self.peers.stale_copy == StaleCopy::Wanted;
        let is_hidden = (takes_stale && is_stale) || self.is_stale_by_site(manifest.head());
        self.peers.stale_copy = if is_hidden { StaleCopy::Arriving } else { StaleCopy::Unwanted };
        if let Some(stale) = self.stale.clone().filter(|it| it.object_id() == holders.object) {
            return self.renew_stale(&stale, manifest).await;
        }
        if body.is_none()
            && self.live.is_none()
            && !self.is_hidden()
            && self.wants_range_of_large_object(&manifest)
        {
            match self.store_without_chunks(manifest.clone()).await {
                Ok(step) => return step,
                Err(error) => {
                    tracing::debug!(%error, "pulling the whole object instead of single chunks")
                }
            }
        }
        let manifest = Arc::new(manifest);
        if let Some(loan) = self.request_loan(&manifest, &holders).await {
            return FlightEnd::found(FoundObject::lent(loan)).into_step();
        }
        self.pull_body(manifest, body, holders).await
    }

    /// Stores the object. `body` is present if it came with the manifest.
    async fn pull_body(
        &mut self,
        manifest: Arc<Manifest>,
        body: Option<Bytes>,
        holders: ObjectHolders,
    ) -> FlightStep {
        let live = match self.continue_or_begin(&manifest).await {
            Ok(live) => live,
            Err(end) => return end,
        };
        let pulled = match body {
            Some(data) => self.store_small(&live, data, manifest.hash(0)).await,
            None => {
                live.set_object_id(holders.object);
                self.inner.fills.register_growing(&live);
                if !self.is_hidden() {
                    self.expose_to_readers(live.clone(), ResponseSource::Peer);
                }
                let pace = self.pace_for(manifest.head());
                self.inner.gatherer.pull_at(pace, &manifest, &holders.nodes, &live).await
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
            Err(error) => self.handle_gather_error(error),
        }
    }

    /// Requests the loan of an object that is too bulky to store.
    async fn request_loan(
        &self,
        manifest: &Arc<Manifest>,
        holders: &ObjectHolders,
    ) -> Option<Loan> {
        let is_plain_download = self.reads_through()
            && self.serves_client()
            && !self.request.refuses_loan
            && self.request.signed_range.is_none()
            && self.live.is_none()
            && !self.is_hidden();
        // An older version on this disk must be replaced.
        let store = &self.inner.store;
        if !is_plain_download
            || store.locate(&self.key()).is_some()
            || !store.should_read_unstored(self.key(), manifest.length())
        {
            return None;
        }
        self.inner.request_loan(manifest, holders).await
    }

    /// Marks a pulled copy before the next search for duplicates: the client's next download needs room
    /// at once, and would evict last copies.
    fn mark_if_duplicate(&self, holders: &ObjectHolders) {
        let (store, key) = (&self.inner.store, self.key());
        let owner = self
            .inner
            .find_other_owner(&key)
            .filter(|_| !store.has_spare_room(store.usage().budget_bytes / 2));
        if owner.is_some_and(|owner| holders.nodes.iter().any(|node| node.id == owner.id)) {
            store.add_duplicate(key, holders.object);
        }
    }

    /// Gives the stale object a holder's newer manifest.
    async fn renew_stale(&mut self, stale: &StoredObject, manifest: Manifest) -> FlightStep {
        let Some(_admission) = self.inner.admit(manifest.head(), self.checked_position).await
        else {
            return FlightStep::NextSource;
        };
        let Ok(stored) = self.inner.store.refresh_object(stale, manifest).await else {
            return FlightStep::NextSource;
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
            || (self.serves_client() && self.inner.directory.is_busy());
        if is_late && !self.is_hidden() {
            self.expose_to_readers(live.clone(), ResponseSource::Peer);
        }
        if !live.has_chunk(0) {
            live.put_chunk(0, data, hash).await?;
        }
        Ok(())
    }

    /// Handles a failed transfer. If the disk rejects writes, readers get the rest from the origin
    /// without storing it; any other error fails the growing object.
    pub(super) fn handle_gather_error(&self, error: GatherError) -> FlightStep {
        match (&self.live, &error) {
            (Some(live), GatherError::Store(error))
                if error.is_disk_error() && self.flight.has_growing_outcome() =>
            {
                live.stop_storing(error);
                FlightStep::FetchRest(live.clone())
            }
            _ => FlightEnd::aborted(&error.to_string()).into_step(),
        }
    }

    /// Whether a leaving node is handing this object off. It is kept even if stale, for its
    /// validator and for origin outages.
    fn is_handoff(&self) -> bool {
        matches!(&self.purpose, FlightPurpose::Copy(copy) if copy.lease.is_none() && copy.object.is_some())
    }

    /// Whether the request is for a range of a large object, whose chunks can be fetched one by one.
    fn wants_range_of_large_object(&self, manifest: &Manifest) -> bool {
        let length = manifest.length();
        length >= parts::PARTS_FROM_BYTES
            && self.request.requested_ranges(length).is_some()
            && parts::ObjectPart::from_head(manifest.head(), 0).is_some()
    }

    /// Stores an object whose chunks are fetched as they are read.
    async fn store_without_chunks(&mut self, manifest: Manifest) -> Result<FlightStep, StoreError> {
        let stored = match self.inner.admit(manifest.head(), self.checked_position).await {
            Some(_admission) => self.inner.store.outline(manifest).await?,
            None => return Ok(FlightStep::NextSource),
        };
        self.land(FlightEnd::found(FoundObject::fetched_from(
            ResponseSource::Peer,
            stored.clone(),
            self.lookup(),
        )));
        self.inner.remove_if_purged(stored.manifest().head()).await;
        Ok(FlightEnd::default().into_step())
    }

    async fn fetch_manifest(
        &mut self,
        holders: &ObjectHolders,
    ) -> Option<(Manifest, Option<Bytes>)> {
        let zone = self.inner.gatherer.zone();
        let order = order_for_manifest(&holders.nodes, self.inner.gatherer.me, &zone, self.key());
        self.fetch_first_manifest(order, holders).await
    }

    pub(crate) fn is_acceptable(&self, head: &ObjectHead, now_ms: u64) -> bool {
        let directory = &self.inner.directory;
        if self.tierless {
            // The origin confirms later whether the object is current.
            return !directory.is_purged(head);
        }
        let has_wanted_age = match self.peers.stale_copy {
            StaleCopy::Wanted => self.is_wanted_stale(head, now_ms),
            _ => self.is_handoff() || head.freshness.is_fresh(now_ms),
        };
        has_wanted_age
            && (directory.verdict(head) == FenceVerdict::Clear || self.copies_pinned())
            && directory.admits(head, self.checked_position)
    }

    /// Whether the arriving object is stale, so that it must not answer the waiting requests.
    pub(crate) fn is_hidden(&self) -> bool {
        self.peers.stale_copy == StaleCopy::Arriving
    }

    /// Serves the waiting requests. If the object is hidden, they look in the store again instead.
    fn end_with_stored(
        &self,
        stored: Arc<StoredObject>,
        tier: ResponseSource,
        lookup: Lookup,
    ) -> FlightEnd {
        if self.is_hidden() {
            return FlightEnd::new(FlightOutcome::StoredStale);
        }
        FlightEnd::found(FoundObject::fetched_from(tier, stored, lookup))
    }

    pub(super) async fn finish_pull(&mut self, live: &Arc<Live>, length: u64) -> FlightStep {
        match self.store_whole(live, length, self.checked_position).await {
            None => FlightEnd::default().into_step(),
            Some(Ok(stored)) => {
                self.land(self.end_with_stored(
                    stored.clone(),
                    ResponseSource::Peer,
                    self.lookup(),
                ));
                self.place_pulled(&stored);
                if !self.inner.remove_if_purged(stored.manifest().head()).await
                    && !stored.is_borrowed()
                {
                    self.inner.announce(self.key(), stored.object_id()).await;
                }
                FlightEnd::default().into_step()
            }
            Some(Err(error)) => {
                let passed = matches!(live.end(), Some(LiveEnd::Passed(_)));
                if passed && !self.flight.has_growing_outcome() && !self.is_hidden() {
                    self.expose_to_readers(live.clone(), ResponseSource::Peer);
                }
                FlightEnd::aborted(&error.to_string()).into_step()
            }
        }
    }

    /// Returns the current growing object if the source has the same version, or a new one if there
    /// is none yet. Otherwise returns the step that ends the flight.
    async fn continue_or_begin(&mut self, manifest: &Manifest) -> Result<Arc<Live>, FlightStep> {
        let head = manifest.head();
        let Some(live) = self.live.clone() else { return self.begin(head.clone()).await };
        let mut held = (0..manifest.chunk_count()).filter_map(|i| Some((i, live.hash(i)?)));
        if self.is_same_version(live.head(), head)
            && held.all(|(i, hash)| manifest.hash(i) == Some(hash))
        {
            return Ok(live);
        }
        Err(FlightEnd::aborted(OTHER_VERSION).into_step())
    }

    /// Whether the bytes of `other` may follow a head that readers have already received. Before
    /// the first chunk arrives, only the heads can reveal that another fill fetched a different
    /// version, or another user's.
    pub(super) fn is_same_version(&self, sent: &ObjectHead, other: &ObjectHead) -> bool {
        let has_same_validators = sent.header("etag") == other.header("etag")
            && digest::stated(sent) == digest::stated(other);
        // A fill of unknown length may have ended since its head was sent.
        let has_same_length = sent.length.is_none() || sent.length == other.length;
        sent.status == other.status
            && has_same_length
            && (has_same_validators || self.request.policy.digest.is_some())
    }

    /// Starts a new object in the store. If there is no room, all requests pass through to the
    /// origin.
    pub(super) async fn begin(&self, head: ObjectHead) -> Result<Arc<Live>, FlightStep> {
        let store = &self.inner.store;
        let begun = if self.should_borrow(&head) {
            store.begin_borrowed(head)
        } else {
            store.begin(head).await
        };
        let begun = begun.map_err(|error| {
            if !matches!(error, StoreError::NoRoom { .. } | StoreError::NotStored { .. }) {
                tracing::warn!(%error, "the store refused the object; passing it through");
            }
            FlightEnd::new(FlightOutcome::Pass).into_step()
        });
        begun.map(|partial| Live::new(partial, None))
    }
}

/// Orders the holders for manifest requests. In `holders` the publisher comes first, and it has the
/// newest manifest. But small bodies are sent with their manifests, so the publisher would serve
/// all of them if every node asked it first. The first holder therefore differs by node and key,
/// and is preferably in this node's zone. The publisher comes next, since the first holder's
/// manifest may predate a revalidation.
fn order_for_manifest<'a>(
    holders: &'a [Member],
    me: NodeId,
    zone: &str,
    key: ObjectKey,
) -> Vec<&'a Member> {
    let mut seed = *key.as_bytes();
    seed.iter_mut().zip(me.0.to_le_bytes()).for_each(|(byte, mine)| *byte ^= mine);
    let order = placement::rank(&ObjectKey::new(seed), holders.iter().map(|holder| holder.id));
    let rank = |holder: &&Member| {
        let far = zone.is_empty() || holder.zone != zone;
        (far, order.iter().position(|id| *id == holder.id))
    };
    let first = holders.iter().min_by_key(rank);
    let rest = holders.iter().filter(|holder| first.is_none_or(|first| first.id != holder.id));
    first.into_iter().chain(rest).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const KEY: ObjectKey = ObjectKey::new([7; 32]);

    fn holder(id: u64, zone: &str) -> Member {
        Member { zone: zone.into(), ..Member::node(NodeId(id), format!("n{id}")) }
    }

    #[test]
    fn first_holder_varies_and_the_publisher_is_first_or_second() {
        let holders: Vec<_> = (1..=4).map(|id| holder(id, "")).collect();
        let order_for = |me| order_for_manifest(&holders, NodeId(me), "", KEY);
        let firsts: BTreeSet<_> = (10..60).map(|me| order_for(me)[0].id).collect();
        assert_eq!(firsts.len(), holders.len());
        for me in 10..60 {
            assert_eq!(order_for(me).len(), holders.len());
            assert!(order_for(me)[..2].contains(&&holders[0]), "the publisher");
        }
    }

    #[test]
    fn holder_in_the_same_zone_comes_first() {
        let holders = [holder(1, "a"), holder(2, "a"), holder(3, "b")];
        for me in 10..30 {
            let order = order_for_manifest(&holders, NodeId(me), "b", KEY);
            assert_eq!(order[0].id, NodeId(3));
        }
        assert!(order_for_manifest(&[], NodeId(1), "b", KEY).is_empty());
    }
}

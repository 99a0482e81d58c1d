//! Fetches objects from peers: from holders of a complete object, or from a fill running on another
//! node.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use shoal_http::caching::{parts, serve};
use shoal_http::message::digest;
use shoal_proto::limits::INLINE_BODY_BYTES_MAX;
use shoal_proto::wire::v1::follow_failed::Reason;
use shoal_proto::{ChunkHash, LeaseId, Manifest, NodeId, ObjectHead, ObjectKey};
use shoal_swarm::{FOLLOWED_WHOLE_CHUNKS, FillEvent, GatherError, Live, LiveEnd};

use super::followed_bytes::OTHER_VERSION;
use crate::clock;
use crate::directory::FenceVerdict;
use crate::fetch::flights::flight::FlightOutcome;
use crate::fetch::flights::holders::{ObjectHolders, RemoteFill};
use crate::fetch::flights::job::{FlightJob, FlightPurpose, FlightStep};
use crate::fetch::request::types::Lookup;
use crate::fetch::response::found::FoundObject;
use crate::membership::{Member, placement};
use crate::metrics::ResponseSource;
use crate::origin::OriginError;
use crate::store::{StoreError, StoredObject};

/// How often a follower queries the home again while a fill that stored nothing, or an outdated
/// version, still has its lease.
const UNSHARED_RETRIES_MAX: u32 = 5;

impl FlightJob {
    /// Pulls a whole object from its holders.
    pub(crate) async fn pull(&mut self, holders: ObjectHolders) -> FlightStep {
        if self.pulled_object.replace(holders.object).is_some_and(|last| last != holders.object) {
            self.known.failed.clear();
        }
        let Some((mut manifest, body)) = self.fetch_manifest(&holders).await else {
            return FlightStep::NextSource;
        };
        if self.would_replace_content(manifest.head().status).await {
            return self.decline_error(manifest.head().status);
        }
        if self.tierless && self.live.is_none() {
            manifest = match self.confirm_manifest(manifest).await {
                Ok(Some(manifest)) => manifest,
                Ok(None) => return self.exclude_holders(holders.ids()),
                Err(step) => return step,
            };
        }
        let is_stale = !manifest.head().freshness.is_fresh(clock::unix_ms());
        self.hidden = ((self.is_handoff() || self.takes_stale) && is_stale)
            || self.is_stale_by_site(manifest.head());
        if let Some(stale) = self.stale.as_ref().filter(|it| it.object_id() == holders.object) {
            let tier = stale.tier();
            let Some(_admission) = self.inner.admit(manifest.head(), self.checked_position).await
            else {
                return FlightStep::NextSource;
            };
            let Ok(stored) = self.inner.store.refresh(manifest).await else {
                return FlightStep::NextSource;
            };
            self.serve_stored(stored, tier, Lookup::Revalidated);
            self.validation_lock = None;
            return FlightStep::Landed;
        }
        if body.is_none()
            && self.live.is_none()
            && !self.hidden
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
        let Some(live) = self.continue_or_begin(&manifest).await else { return FlightStep::Landed };
        let pulled = match body {
            Some(data) => self.store_small(&live, data, manifest.hash(0)).await,
            None => {
                live.set_object_id(holders.object);
                self.inner.fills.register_growing(&live);
                if !self.hidden {
                    self.expose_to_readers(live.clone(), ResponseSource::Peer);
                }
                let pace = self.pace_for(manifest.head());
                self.inner.gatherer.pull_at(pace, &manifest, &holders.nodes, &live).await
            }
        };
        match pulled {
            Ok(()) => self.finish_pull(&live, manifest.length()).await,
            Err(GatherError::Slow) => self.leave_slow_holders(holders),
            Err(GatherError::Stuck { last }) => {
                tracing::debug!(error = %last, "no holder sent the whole object");
                self.exclude_holders(holders.ids())
            }
            Err(error) => self.end_gathering(error),
        }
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
        if is_late && !self.hidden {
            self.expose_to_readers(live.clone(), ResponseSource::Peer);
        }
        if !live.has_chunk(0) {
            live.put_chunk(0, data, hash).await?;
        }
        Ok(())
    }

    /// Handles a failed transfer. If the disk rejects writes, readers get the rest from the origin
    /// without storing it; any other error fails the growing object.
    fn end_gathering(&self, error: GatherError) -> FlightStep {
        match (&self.live, &error) {
            (Some(live), GatherError::Store(error))
                if error.is_disk_error() && self.flight.has_growing_outcome() =>
            {
                live.stop_storing(error);
                FlightStep::FetchRest(live.clone())
            }
            _ => self.abort(&error.to_string()),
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
        self.land_with(FoundObject::fetched_from(
            ResponseSource::Peer,
            stored.clone(),
            self.lookup(),
        ));
        self.inner.remove_if_purged(stored.manifest().head()).await;
        Ok(FlightStep::Landed)
    }

    async fn fetch_manifest(
        &mut self,
        holders: &ObjectHolders,
    ) -> Option<(Manifest, Option<Bytes>)> {
        let zone = self.inner.gatherer.zone();
        let me = (self.inner.gatherer.me, zone.as_str());
        let order = order_for_manifest(&holders.nodes, me, self.key());
        self.fetch_first_manifest(order, holders).await
    }

    pub(crate) fn is_acceptable(&self, head: &ObjectHead, now_ms: u64) -> bool {
        let directory = &self.inner.directory;
        if self.tierless {
            // The origin confirms later whether the object is current.
            return !directory.is_purged(head);
        }
        let has_wanted_age = match self.takes_stale {
            true => self.is_wanted_stale(head, now_ms),
            false => self.is_handoff() || head.freshness.is_fresh(now_ms),
        };
        has_wanted_age
            && (directory.verdict(head) == FenceVerdict::Clear || self.copies_pinned())
            && directory.fences(|fences| fences.admits(&head.into(), self.checked_position))
    }

    /// Serves the waiting requests. If the object is hidden, they look in the store again instead.
    fn serve_stored(&self, stored: Arc<StoredObject>, tier: ResponseSource, lookup: Lookup) {
        if self.hidden {
            self.flight.land();
        }
        self.flight.set(match self.hidden {
            true => FlightOutcome::StoredStale,
            false => FlightOutcome::Found(FoundObject::fetched_from(tier, stored, lookup)),
        });
    }

    async fn finish_pull(&mut self, live: &Arc<Live>, length: u64) -> FlightStep {
        match self.store_whole(live, length, self.checked_position).await {
            None => FlightStep::Landed,
            Some(Ok(stored)) => {
                if !self.flight.has_growing_outcome() {
                    self.serve_stored(stored.clone(), ResponseSource::Peer, self.lookup());
                }
                self.flight.land();
                if !self.inner.remove_if_purged(stored.manifest().head()).await {
                    self.inner.announce(self.key(), stored.object_id()).await;
                }
                FlightStep::Landed
            }
            Some(Err(error)) => {
                let passed = matches!(live.end(), Some(LiveEnd::Passed(_)));
                if passed && !self.flight.has_growing_outcome() && !self.hidden {
                    self.expose_to_readers(live.clone(), ResponseSource::Peer);
                }
                self.abort(&error.to_string())
            }
        }
    }

    /// Returns the current growing object if the source has the same version, or a new one if there
    /// is none yet. `None` means that neither is possible and the flight has its outcome.
    async fn continue_or_begin(&mut self, manifest: &Manifest) -> Option<Arc<Live>> {
        let head = manifest.head();
        let Some(live) = self.live.clone() else { return self.begin(head.clone()).await };
        let mut held = (0..manifest.chunk_count()).filter_map(|i| Some((i, live.hash(i)?)));
        if self.is_same_version(live.head(), head)
            && held.all(|(i, hash)| manifest.hash(i) == Some(hash))
        {
            return Some(live);
        }
        self.abort(OTHER_VERSION);
        None
    }

    /// Whether the bytes of `other` may follow a head that readers have already received. Before
    /// the first chunk arrives, only the heads can reveal that another fill fetched a different
    /// version, or another user's.
    fn is_same_version(&self, sent: &ObjectHead, other: &ObjectHead) -> bool {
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
    async fn begin(&mut self, head: ObjectHead) -> Option<Arc<Live>> {
        let begun = self.inner.store.begin(head).await.inspect_err(|error| {
            if !matches!(error, StoreError::NoRoom { .. } | StoreError::NotStored { .. }) {
                tracing::warn!(%error, "the store refused the object; passing it through");
            }
            self.flight.set(FlightOutcome::Pass);
        });
        begun.ok().map(|partial| Live::new(partial, None))
    }

    /// Follows a fill that runs on another node.
    pub(crate) async fn follow(&mut self, filler: RemoteFill) -> FlightStep {
        let followed = loop {
            let had_reader = self.gained_reader;
            match self.follow_events(&filler).await {
                // The filler pauses without readers, and counts this node as one only after it
                // follows again.
                Ok(None) if self.gained_reader != had_reader => {}
                followed => break followed,
            }
        };
        match followed {
            Ok(Some(step)) => step,
            Ok(None) => {
                self.continue_without_filler(&filler, "the stream ended without a final event")
            }
            Err(GatherError::FillerLost(error) | GatherError::Stuck { last: error }) => {
                self.continue_without_filler(&filler, &error.to_string())
            }
            Err(GatherError::FillFailed(reason, message)) => {
                self.end_with_filler(&filler, reason, message)
            }
            Err(error) => self.end_gathering(error),
        }
    }

    /// Follows a fill to its end; `None` if its events end early, or if a copy gains a reader.
    async fn follow_events(
        &mut self,
        filler: &RemoteFill,
    ) -> Result<Option<FlightStep>, GatherError> {
        let fill = (self.key(), filler.lease);
        let is_copy = !self.serves_client() && !self.gained_reader;
        let follower = (self.inner.gatherer.follower(), is_copy);
        let events = self.inner.peers.follow(&filler.node, fill, follower).await;
        let mut events = events.map_err(GatherError::FillerLost)?.boxed();
        while let Some(event) = events.next().await {
            let step = match event.map_err(GatherError::FillerLost)? {
                FillEvent::Head(head) => self.follow_head(*head, filler.lease).await,
                FillEvent::Members { growth, others } => {
                    let Some(live) = self.large_growing_object() else { continue };
                    live.set_growth(growth);
                    self.inner.fills.register_growing(&live);
                    let gathering = self.inner.gatherer.follow(&filler.node, &live, others, events);
                    let manifest = tokio::select! {
                        manifest = gathering => Some(manifest?),
                        () = live.wait_for_readers(true), if is_copy => None,
                        () = self.wait_until_unread(&live) => return Ok(Some(self.abandon_unread(&live))),
                    };
                    let Some(manifest) = manifest else {
                        self.gained_reader = true;
                        return Ok(None);
                    };
                    return Ok(Some(self.finish_pull(&live, manifest.length()).await));
                }
                FillEvent::Piece(piece) => self.follow_piece(&piece),
                FillEvent::Chunk { index, hash, data } => {
                    self.follow_chunk(index, hash, data).await
                }
                FillEvent::Done(manifest) => Some(match self.live.clone() {
                    Some(live) => self.finish_pull(&live, manifest.length()).await,
                    None => FlightStep::NextSource,
                }),
                FillEvent::Failed(reason, message) => {
                    return Err(GatherError::FillFailed(reason, message));
                }
            };
            if step.is_some() {
                return Ok(step);
            }
        }
        Ok(None)
    }

    /// The growing object, if it has too many chunks for one stream: they are requested one by one.
    fn large_growing_object(&self) -> Option<Arc<Live>> {
        let live = self.live.clone()?;
        let size = u64::from(live.head().chunk_size);
        let few = live.head().length.is_some_and(|l| l.div_ceil(size) <= FOLLOWED_WHOLE_CHUNKS);
        (!few).then_some(live)
    }

    fn continue_without_filler(&mut self, filler: &RemoteFill, reason: &str) -> FlightStep {
        tracing::info!(filler = filler.node.name, reason, "lost the filling node");
        self.inner.peers.metrics().failures.inc();
        self.known.suspect = Some((filler.node.id, filler.lease));
        FlightStep::NextSource
    }

    async fn follow_head(&mut self, head: ObjectHead, lease: LeaseId) -> Option<FlightStep> {
        if let Some(live) = self.live.clone() {
            let same = head.chunk_size == live.head().chunk_size
                && self.is_same_version(live.head(), &head);
            return (!same).then(|| self.abort(OTHER_VERSION));
        }
        if self.would_replace_content(head.status).await {
            return Some(self.decline_error(head.status));
        }
        // Once that fill is published, the home grants one fill of the new version.
        if self.is_outdated(&head) && self.should_retry_home(lease) {
            return Some(FlightStep::NextSource);
        }
        // A response that is not fresh may serve only the filler's client, unless the origin
        // confirms it for this one.
        let waited = head.freshness.response_time_ms >= self.started_ms;
        let fresh = serve::may_answer_other_request(&head, waited, clock::unix_ms());
        if self.tierless || (self.serves_client() && !fresh) {
            if self.inner.directory.is_purged(&head) {
                return Some(self.pass_through());
            }
            if let Err(step) = self.confirm(&head).await {
                return Some(step);
            }
        } else if let Some(purged) =
            self.inner.directory.fences(|fences| fences.covering(&(&head).into()))
        {
            // A purge arrived after that fill began, so only a newer fill is usable.
            self.known.since = self.known.since.max(purged);
            return Some(FlightStep::NextSource);
        }
        let Some(live) = self.begin(head).await else { return Some(FlightStep::Landed) };
        self.expose_to_readers(live, ResponseSource::Peer);
        None
    }

    /// Whether to query the key's home again after the fill under `lease` stored nothing that this
    /// flight can use. The response may have been an error, private or outdated; otherwise the home
    /// reports the key as uncacheable once the lease is released.
    fn should_retry_home(&mut self, lease: LeaseId) -> bool {
        let (first, count) = self.unshared_fill.get_or_insert((lease, 0));
        *count += 1;
        *first == lease && *count <= UNSHARED_RETRIES_MAX && !self.tierless && self.live.is_none()
    }

    /// Ends the flight with the failure that the filler reported, or continues without that filler.
    fn end_with_filler(
        &mut self,
        filler: &RemoteFill,
        reason: Reason,
        message: String,
    ) -> FlightStep {
        match reason {
            Reason::NotStorable if self.should_retry_home(filler.lease) => FlightStep::NextSource,
            Reason::NotStorable => self.pass_or_fill(),
            Reason::Timeout => {
                let site = &self.request.site;
                let waited_ms = site.first_byte_timeout.as_millis() as u64;
                let error = OriginError::Timeout { origin: site.origin(), waited_ms };
                self.end_with_origin_error(error.into())
            }
            Reason::Limited => self.end_limited_at_filler(),
            Reason::Origin => self.end_with_origin_error(self.unreachable(message)),
            // The filler's readers left, and this node has none.
            Reason::Unread if self.live.as_ref().is_some_and(|live| live.readers() == 0) => {
                self.abort(&message)
            }
            Reason::Gone | Reason::Unread | Reason::Unspecified => {
                self.continue_without_filler(filler, &message)
            }
        }
    }
}

/// Orders the holders for manifest requests. In `holders` the publisher comes first, and it has the
/// newest manifest. But small bodies are sent with their manifests, so the publisher would serve
/// all of them if every node asked it first. The first holder therefore differs by node and key,
/// and is preferably in this node's zone. The publisher comes next, since the first holder's
/// manifest may predate a revalidation.
fn order_for_manifest<'a>(
    holders: &'a [Member],
    (me, zone): (NodeId, &str),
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
        let order_for = |me| order_for_manifest(&holders, (NodeId(me), ""), KEY);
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
            let order = order_for_manifest(&holders, (NodeId(me), "b"), KEY);
            assert_eq!(order[0].id, NodeId(3));
        }
        assert!(order_for_manifest(&[], (NodeId(1), "b"), KEY).is_empty());
    }
}

//! Sources within the cluster: holders of a whole object, and a fill that runs on another node.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use shoal_proto::wire::v1::{self, follow_failed::Reason};
use shoal_proto::{
    ChunkHash, LeaseId, Manifest, ManifestId, NodeId, ObjectHead, ObjectId, ObjectKey,
};

use super::flight::Outcome;
use super::found::Found;
use super::job::{Job, Purpose, Step};
use super::types::Lookup;
use crate::clock;
use crate::directory::Verdict;
use crate::membership::{Member, placement};
use crate::metrics::Tier;
use crate::origin::OriginError;
use crate::policy::{digest, parts, serve};
use crate::store::{StoreError, StoredObject};
use crate::transfer::{End, FOLLOWED_WHOLE_CHUNKS, Followed, GatherError, Live};

/// Why a growing object breaks off when its new source has other bytes.
const OTHER_VERSION: &str = "the object has another version now";

/// Nodes that have a whole object. The publisher comes first: it tells nodes that pull the object of
/// one another.
pub(super) struct Holders {
    pub(super) object: ObjectId,
    /// The newest manifest of the object, if the index has named it.
    pub(super) manifest: Option<ManifestId>,
    /// The number of the object's chunks; 0 if unknown.
    pub(super) chunk_count: u32,
    pub(super) nodes: Vec<Member>,
}

impl Holders {
    /// The holders that the index names; `None` when it names no object.
    pub(super) fn new(head: &v1::IndexHead, mut nodes: Vec<Member>) -> Option<Self> {
        let object = ObjectId::try_from(head.object_id.as_ref()).ok()?;
        let publisher = NodeId(head.publisher_node_id);
        nodes.sort_by_key(|node| node.id != publisher);
        let manifest = ManifestId::try_from(head.manifest_id.as_ref()).ok();
        Some(Self { object, manifest, chunk_count: head.chunk_count, nodes })
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().map(|node| node.id)
    }
}

/// How often a follower asks the home again while a fill that stored nothing still has its lease.
const UNSHARED_RETRIES_MAX: u32 = 5;

/// A node that fills an object, and its lease to do so.
pub(super) struct Filler {
    pub(super) node: Member,
    pub(super) lease: LeaseId,
}

impl Job {
    /// Pulls a whole object from its holders.
    pub(super) async fn pull(&mut self, holders: Holders) -> Step {
        let Some((mut manifest, body)) = self.fetch_manifest(&holders).await else {
            return Step::Again;
        };
        if self.would_replace_content(manifest.head().status).await {
            return self.decline_error(manifest.head().status);
        }
        if self.tierless && self.live.is_none() {
            manifest = match self.confirm_manifest(manifest).await {
                Ok(Some(manifest)) => manifest,
                Ok(None) => return self.go_on_without(holders.ids()),
                Err(step) => return step,
            };
        }
        self.hidden = (self.is_gift() || self.takes_stale)
            && !manifest.head().freshness.is_fresh(clock::unix_ms());
        if let Some(stale) = self.stale.as_ref().filter(|it| it.object_id() == holders.object) {
            let tier = stale.tier();
            let Some(_admission) = self.inner.admit(manifest.head(), self.vouched).await else {
                return Step::Again;
            };
            let Ok(stored) = self.inner.store.refresh(manifest).await else { return Step::Again };
            self.show_stored(stored, tier, Lookup::Revalidated);
            self.turn = None;
            return Step::Landed;
        }
        if body.is_none() && self.live.is_none() && !self.hidden && self.wants_some_of(&manifest) {
            match self.store_without_chunks(manifest.clone()).await {
                Ok(step) => return step,
                Err(error) => tracing::debug!(%error, "all of an object is pulled"),
            }
        }
        let manifest = Arc::new(manifest);
        let Some(live) = self.continue_or_begin(&manifest).await else { return Step::Landed };
        let pulled = match body {
            Some(data) => store_small(&live, data).await,
            None => {
                live.name_object(holders.object);
                self.inner.fills.grows(&live);
                if !self.hidden {
                    self.show(live.clone(), Tier::Peer);
                }
                let pace = self.pace_for(manifest.head());
                self.inner.gatherer.pull_at(pace, &manifest, &holders.nodes, &live).await
            }
        };
        match pulled {
            Ok(()) => self.finish_pull(&live, manifest.length()).await,
            Err(GatherError::Slow) => self.leave_slow_holders(holders),
            Err(GatherError::Stuck { last }) => {
                tracing::debug!(error = %last, "no holder gave the whole object");
                self.go_on_without(holders.ids())
            }
            Err(error) => self.end_gathering(error),
        }
    }

    /// Ends a growing object, or goes on without the disk, which takes no more: readers get the rest from
    /// the origin.
    fn end_gathering(&self, error: GatherError) -> Step {
        match (&self.live, &error) {
            (Some(live), GatherError::Store(error))
                if error.is_of_disk() && self.flight.shows_growing() =>
            {
                live.stop_storing(error);
                Step::FetchRest(live.clone())
            }
            _ => self.break_off(&error.to_string()),
        }
    }

    /// Whether a node that leaves gives the object away. It is kept even if it is stale: for its
    /// validator, and for when the origin cannot be reached.
    fn is_gift(&self) -> bool {
        matches!(&self.purpose, Purpose::Copy(copy) if copy.lease.is_none() && copy.object.is_some())
    }

    /// Whether the request is for a range of a large object, whose chunks can be fetched one by one.
    fn wants_some_of(&self, manifest: &Manifest) -> bool {
        let length = manifest.length();
        length >= parts::PARTS_FROM_BYTES
            && self.request.wanted(length).is_some()
            && parts::Part::of(manifest.head(), 0).is_some()
    }

    /// Stores an object whose chunks are fetched as they are read.
    async fn store_without_chunks(&mut self, manifest: Manifest) -> Result<Step, StoreError> {
        let stored = match self.inner.admit(manifest.head(), self.vouched).await {
            Some(_admission) => self.inner.store.outline(manifest).await?,
            None => return Ok(Step::Again),
        };
        self.land_with(Found::fetched_from(Tier::Peer, stored.clone(), self.lookup()));
        self.inner.expel(stored.manifest().head()).await;
        Ok(Step::Landed)
    }

    async fn fetch_manifest(&mut self, holders: &Holders) -> Option<(Manifest, Option<Bytes>)> {
        let zone = self.inner.gatherer.zone();
        let me = (self.inner.gatherer.me, zone.as_str());
        let order = order_for_manifest(&holders.nodes, me, self.key());
        self.fetch_first_manifest(order, holders).await
    }

    /// Whether the client of this flight would not get the object, because it has been replaced.
    pub(super) fn is_outdated(&self, head: &ObjectHead) -> bool {
        self.live.is_none() && self.selects(head) && self.request.was_shown_other_bytes(head)
    }

    pub(super) fn is_of_use(&self, head: &ObjectHead, now_ms: u64) -> bool {
        let directory = &self.inner.directory;
        if self.tierless {
            // The origin is asked later whether it is current.
            return !directory.fenced(head);
        }
        let has_wanted_age = match self.takes_stale {
            true => self.is_wanted_stale(head, now_ms),
            false => self.is_gift() || head.freshness.is_fresh(now_ms),
        };
        has_wanted_age
            && directory.verdict(head) == Verdict::Clear
            && directory.fences(|fences| fences.admits(&head.into(), self.vouched))
    }

    /// Answers the requests that wait, unless the object is hidden: then they look in the store again.
    fn show_stored(&self, stored: Arc<StoredObject>, tier: Tier, lookup: Lookup) {
        if self.hidden {
            self.flight.land();
        }
        self.flight.set(match self.hidden {
            true => Outcome::Kept,
            false => Outcome::Found(Found::fetched_from(tier, stored, lookup)),
        });
    }

    async fn finish_pull(&mut self, live: &Arc<Live>, length: u64) -> Step {
        match self.store_whole(live, length, self.vouched).await {
            None => Step::Landed,
            Some(Ok(stored)) => {
                if !self.flight.shows_growing() {
                    self.show_stored(stored.clone(), Tier::Peer, self.lookup());
                }
                self.flight.land();
                if !self.inner.expel(stored.manifest().head()).await {
                    self.inner.announce(self.key(), stored.object_id()).await;
                }
                Step::Landed
            }
            Some(Err(error)) => {
                let passed = matches!(live.end(), Some(End::Passed(_)));
                if passed && !self.flight.shows_growing() && !self.hidden {
                    self.show(live.clone(), Tier::Peer);
                }
                self.break_off(&error.to_string())
            }
        }
    }

    /// The growing object to go on with, if the source has the same version; a new one otherwise.
    /// `None` when neither is possible: the flight then has its outcome.
    async fn continue_or_begin(&mut self, manifest: &Manifest) -> Option<Arc<Live>> {
        let head = manifest.head();
        let Some(live) = self.live.clone() else { return self.begin(head.clone()).await };
        let mut held = (0..manifest.chunk_count()).filter_map(|i| Some((i, live.hash(i)?)));
        let same = head.length == live.head().length || live.head().length.is_none();
        if same
            && self.is_same_version(live.head(), head)
            && held.all(|(i, hash)| manifest.hash(i) == Some(hash))
        {
            return Some(live);
        }
        self.break_off(OTHER_VERSION);
        None
    }

    /// Whether the bytes of `other` may follow a head that readers have got. Until a chunk has arrived,
    /// only the heads can show that another fill has brought another version, or another user's.
    fn is_same_version(&self, shown: &ObjectHead, other: &ObjectHead) -> bool {
        let is_named_alike = shown.header("etag") == other.header("etag")
            && digest::stated(shown) == digest::stated(other);
        shown.status == other.status && (is_named_alike || self.request.policy.digest.is_some())
    }

    /// A place in the store for a new object; without room every request goes to the origin.
    async fn begin(&mut self, head: ObjectHead) -> Option<Arc<Live>> {
        let begun = self.inner.store.begin(head).await.inspect_err(|error| {
            if !matches!(error, StoreError::NoRoom { .. } | StoreError::NotStored { .. }) {
                tracing::warn!(%error, "the store takes no object, passing through");
            }
            self.flight.set(Outcome::Pass);
        });
        begun.ok().map(|partial| Live::new(partial, None))
    }

    /// Follows a fill that runs on another node.
    pub(super) async fn follow(&mut self, filler: Filler) -> Step {
        let followed = loop {
            let had_reader = self.gained_reader;
            match self.follow_events(&filler).await {
                // The filler pauses without readers, and counts this node only if it follows anew.
                Ok(None) if self.gained_reader != had_reader => {}
                followed => break followed,
            }
        };
        match followed {
            Ok(Some(step)) => step,
            Ok(None) => self.go_on_without_filler(&filler, "the stream ended without an end"),
            Err(GatherError::FillerLost(error) | GatherError::Stuck { last: error }) => {
                self.go_on_without_filler(&filler, &error.to_string())
            }
            Err(GatherError::FillFailed(reason, message)) => {
                self.end_with_filler(&filler, reason, message)
            }
            Err(error) => self.end_gathering(error),
        }
    }

    /// Follows a fill to its end; `None` if its events end before, or if a copy gains a reader.
    async fn follow_events(&mut self, filler: &Filler) -> Result<Option<Step>, GatherError> {
        let which = (self.key(), filler.lease);
        let is_copy = !self.serves_client() && !self.gained_reader;
        let who = (self.inner.gatherer.follower(), is_copy);
        let events = self.inner.peers.follow(&filler.node, which, who).await;
        let mut events = events.map_err(GatherError::FillerLost)?.boxed();
        while let Some(event) = events.next().await {
            let step = match event.map_err(GatherError::FillerLost)? {
                Followed::Head(head) => self.follow_head(*head).await,
                Followed::Members { growth, others } => {
                    let Some(live) = self.of_many_chunks() else { continue };
                    live.name_growth(growth);
                    self.inner.fills.grows(&live);
                    let gathering = self.inner.gatherer.follow(&filler.node, &live, others, events);
                    let manifest = tokio::select! {
                        manifest = gathering => Some(manifest?),
                        () = live.wait_for_readers(true), if is_copy => None,
                        () = self.wait_until_unread(&live) => return Ok(Some(self.give_up(&live))),
                    };
                    let Some(manifest) = manifest else {
                        self.gained_reader = true;
                        return Ok(None);
                    };
                    return Ok(Some(self.finish_pull(&live, manifest.length()).await));
                }
                Followed::Chunk { index, hash, data } => self.follow_chunk(index, hash, data).await,
                Followed::Done(manifest) => Some(match self.live.clone() {
                    Some(live) => self.finish_pull(&live, manifest.length()).await,
                    None => Step::Again,
                }),
                Followed::Failed(reason, message) => {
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
    fn of_many_chunks(&self) -> Option<Arc<Live>> {
        let live = self.live.clone()?;
        let size = u64::from(live.head().chunk_size);
        let few = live.head().length.is_some_and(|l| l.div_ceil(size) <= FOLLOWED_WHOLE_CHUNKS);
        (!few).then_some(live)
    }

    fn go_on_without_filler(&mut self, filler: &Filler, reason: &str) -> Step {
        tracing::info!(filler = filler.node.name, reason, "a fill's filler was lost");
        self.inner.peers.metrics().failures.inc();
        self.known.suspect = Some((filler.node.id, filler.lease));
        Step::Again
    }

    async fn follow_head(&mut self, head: ObjectHead) -> Option<Step> {
        if let Some(live) = self.live.clone() {
            let same = head.length == live.head().length
                && head.chunk_size == live.head().chunk_size
                && self.is_same_version(live.head(), &head);
            return (!same).then(|| self.break_off(OTHER_VERSION));
        }
        if self.would_replace_content(head.status).await {
            return Some(self.decline_error(head.status));
        }
        // A response that is not fresh is for the filler's client, until the origin confirms it to this
        // one.
        let waited = head.freshness.response_time_ms >= self.started_ms;
        let fresh = serve::answers_others(&head, waited, clock::unix_ms());
        if self.tierless || (self.serves_client() && !fresh) {
            if self.inner.directory.fenced(&head) {
                return Some(self.pass_on());
            }
            if let Err(step) = self.confirm(&head).await {
                return Some(step);
            }
        } else if let Some(purged) =
            self.inner.directory.fences(|fences| fences.covering(&(&head).into()))
        {
            // A purge has come since that fill began: only a fill that began after the purge is of use.
            self.known.since = self.known.since.max(purged);
            return Some(Step::Again);
        }
        let Some(live) = self.begin(head).await else { return Some(Step::Landed) };
        self.show(live, Tier::Peer);
        None
    }

    async fn follow_chunk(&mut self, index: u32, hash: ChunkHash, data: Bytes) -> Option<Step> {
        let live = self.live.clone()?;
        if data.is_empty() {
            let same = live.hash(index) == Some(hash);
            return (!same).then(|| self.break_off(OTHER_VERSION));
        }
        let passed = live.pass_chunk(index, data, hash).await;
        passed.err().map(|error| self.break_off(&error.to_string()))
    }

    /// Whether to ask the key's home again after the fill under `lease` has stored nothing. That may have
    /// been an error or one user's answer; otherwise the home says so once the lease is given back.
    fn asks_home_again(&mut self, lease: LeaseId) -> bool {
        let (first, count) = self.unshared_fill.get_or_insert((lease, 0));
        *count += 1;
        *first == lease && *count <= UNSHARED_RETRIES_MAX && !self.tierless && self.live.is_none()
    }

    /// Ends the flight as the filler reports its fill to have ended, or goes on without that filler.
    fn end_with_filler(&mut self, filler: &Filler, reason: Reason, message: String) -> Step {
        match reason {
            Reason::NotStorable if self.asks_home_again(filler.lease) => Step::Again,
            Reason::NotStorable => self.pass_or_fill(),
            Reason::Timeout => {
                let site = &self.request.site;
                let waited_ms = site.first_byte_timeout.as_millis() as u64;
                let error = OriginError::Timeout { origin: site.origin(), waited_ms };
                self.end_unanswered(error.into())
            }
            Reason::Limited => self.end_limited_at_filler(),
            Reason::Origin => self.end_unanswered(self.unreachable(message)),
            // The filler's readers left, and this node has none.
            Reason::Unread if self.live.as_ref().is_some_and(|live| live.readers() == 0) => {
                self.break_off(&message)
            }
            Reason::Gone | Reason::Unread | Reason::Unspecified => {
                self.go_on_without_filler(filler, &message)
            }
        }
    }
}

/// Stores an object whose body came with its manifest.
async fn store_small(live: &Live, data: Bytes) -> Result<(), GatherError> {
    if !data.is_empty() && !live.has_chunk(0) {
        let hash = ChunkHash::of(&data);
        live.pass_chunk(0, data, hash).await?;
    }
    Ok(())
}

/// The order in which holders, the publisher first, are asked for the manifest. The publisher has the
/// newest manifest. But small bodies come with their manifests: if every node asked the publisher
/// first, it would send all of them. So each node and key begins with another holder, preferably in its
/// own zone; then comes the publisher, since the other's manifest may be from before a revalidation.
fn order_for_manifest<'a>(
    holders: &'a [Member],
    (me, zone): (NodeId, &str),
    key: ObjectKey,
) -> Vec<&'a Member> {
    let mut seed = *key.as_bytes();
    seed.iter_mut().zip(me.0.to_le_bytes()).for_each(|(byte, mine)| *byte ^= mine);
    let order = placement::rank(&ObjectKey::new(seed), holders.iter().map(|holder| holder.id));
    let place = |holder: &&Member| {
        let far = zone.is_empty() || holder.zone != zone;
        (far, order.iter().position(|id| *id == holder.id))
    };
    let first = holders.iter().min_by_key(place);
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
    fn no_holder_is_everybodys_first_and_the_publisher_is_soon_asked() {
        let holders: Vec<_> = (1..=4).map(|id| holder(id, "")).collect();
        let asked = |me| order_for_manifest(&holders, (NodeId(me), ""), KEY);
        let firsts: BTreeSet<_> = (10..60).map(|me| asked(me)[0].id).collect();
        assert_eq!(firsts.len(), holders.len());
        for me in 10..60 {
            assert_eq!(asked(me).len(), holders.len());
            assert!(asked(me)[..2].contains(&&holders[0]), "the publisher");
        }
    }

    #[test]
    fn a_holder_nearby_is_asked_first() {
        let holders = [holder(1, "a"), holder(2, "a"), holder(3, "b")];
        for me in 10..30 {
            let asked = order_for_manifest(&holders, (NodeId(me), "b"), KEY);
            assert_eq!(asked[0].id, NodeId(3));
        }
        assert!(order_for_manifest(&[], (NodeId(1), "b"), KEY).is_empty());
    }
}

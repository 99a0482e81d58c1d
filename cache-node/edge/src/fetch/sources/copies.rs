//! Replicates objects: requests copies on other nodes, takes copies for them, and hands copies off
//! before this node leaves.
//!
//! An object of more than a few chunks is copied after its first readers have it, since a copy
//! takes as much CPU, disk and network as the first download. If the origin is slow, the object is
//! copied while it grows. If the filling node is lost before the copy, the origin sends the object
//! again. Small objects are [sent](super::to_owner) instead.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use http::{HeaderMap, Method};
use shoal_http::caching::parts::ObjectPart;
use shoal_http::caching::serve::is_ever_fresh;
use shoal_http::upstream;
use shoal_proto::wire::v1::follow_failed::Reason;
use shoal_proto::{ErrorKind, NodeId, ObjectId, ObjectKey};
use shoal_swarm::{CopyRequest, FOLLOWED_WHOLE_CHUNKS, Live, Source, SourcePart};
use tokio::sync::{Semaphore, mpsc};

use super::follow_fill::{FillFollower, UnsharedFills};
use super::from_peers::{PeerPull, PullState};
use crate::fetch::flights::end::FlightEnd;
use crate::fetch::flights::holders::{ObjectHolders, RemoteFill};
use crate::fetch::flights::job::{FlightJob, FlightPurpose, FlightStep};
use crate::fetch::request::types::{Extent, FetchRequest};
use crate::fetch::{FetchParts, Fetcher, FetcherState};
use crate::membership::owners::{self, CopyTarget};
use crate::store::StoredObject;

/// Maximum number of copies taken concurrently.
const COPIES_MAX: usize = 8;
/// An object that grows more slowly than this is copied during its fill: there is spare capacity,
/// and losing this node would cost the origin a long transfer.
const SLOW_BYTES_PER_S: u64 = 32 * 1024 * 1024;
/// The interval over which the fill rate is measured.
const RATE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a complete object waits for its readers before it is copied.
const READERS_WAIT: Duration = Duration::from_secs(120);

/// The result of handing off a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoffResult {
    /// The node accepted the request and copies this many bytes.
    Taken(u64),
    /// The node declined the request, or could not be reached.
    Refused,
    /// There is nothing to hand off: the object is gone, or a purge covers it.
    Gone,
}

impl Fetcher {
    /// Takes the copies that other nodes request, for as long as it is polled.
    pub async fn take_copies(self, mut requests: mpsc::Receiver<CopyRequest>) {
        let slots = Arc::new(Semaphore::new(COPIES_MAX));
        while let Some(copy) = requests.recv().await {
            let Ok(slot) = slots.clone().acquire_owned().await else { return };
            let (_, Some(flight)) = self.inner.flights.join(copy.key, true) else { continue };
            let site = self.inner.sites.with(|sites| sites.get(&copy.source.site));
            let Some(site) = site.map(|site| site.for_target(&copy.source.target)) else {
                continue;
            };
            let Source { authority, target, part, .. } = copy.source.clone();
            let policy = upstream::classify(&site, &target, &HeaderMap::new());
            let mut request = FetchRequest::new(site, policy.into(), copy.key, target, authority);
            if let Some(SourcePart { number, total, tag, modified }) = part {
                let part = Arc::new(ObjectPart { number, total, tag, modified, cut: None });
                request.extent = Extent::Part { part, reads: None };
            }
            let mut job = FlightJob::new(&self.inner, request.in_background(), flight);
            let (store, key, is_popular) =
                (Arc::clone(&self.inner.store), copy.key, copy.is_popular);
            job.purpose = FlightPurpose::Copy(Box::new(copy));
            self.inner.tasks.spawn("copy", async move {
                store.forget_borrowed(&key);
                job.prepare_pinned_copy().await;
                job.run().await;
                if is_popular {
                    store.mark_popular(&key);
                }
                drop(slot);
            });
        }
    }

    /// Whether a node that stays confirms that it holds the successor of the key's stored object.
    pub async fn is_replaced(&self, key: ObjectKey) -> bool {
        let FetchParts { store, directory, peers, .. } = &self.inner.parts;
        let Some(stored) = store.get_uncounted(&key).await else { return false };
        let Some((_, successor)) = self.inner.find_other_version(stored.manifest()).await else {
            return false;
        };
        let view = directory.view();
        let Some(holder) = successor.nodes.iter().find(|node| view.is_staying(node.id)) else {
            return false;
        };
        peers.manifest(holder, key, successor.object).await.is_ok()
    }

    /// Asks a node to take a copy of a stored object.
    pub async fn hand_off_copy(
        &self,
        key: ObjectKey,
        object: ObjectId,
        to: CopyTarget,
    ) -> HandoffResult {
        let stored = self.inner.store.get(&key).await.filter(|it| it.object_id() == object);
        let Some(stored) = stored else { return HandoffResult::Gone };
        self.inner.request_copy(&stored, to).await
    }

    /// Like [`Fetcher::hand_off_copy`], but prefers the node of highest rank that has spare room
    /// or duplicates.
    /// `refused_bytes` has the candidates, each with the smallest length that it has refused.
    pub async fn hand_off_to_spare_room(
        &self,
        key: ObjectKey,
        object: ObjectId,
        fallback: CopyTarget,
        refused_bytes: &HashMap<NodeId, AtomicU64>,
    ) -> HandoffResult {
        let inner = &self.inner;
        let stored = inner.store.get(&key).await.filter(|it| it.object_id() == object);
        let stored = stored.filter(|it| !inner.directory.is_purged(it.manifest().head()));
        let Some(stored) = stored else { return HandoffResult::Gone };
        let (view, length) = (inner.directory.view(), stored.manifest().length());
        let is_popular = inner.store.is_popular(&key);
        let copy = CopyRequest { is_popular, is_last: true, ..inner.describe_copy(&stored, true) };
        let ranked = owners::rank(&key, refused_bytes.keys().copied());
        for node in ranked {
            let refused = refused_bytes.get(&node).filter(|it| length < it.load(Ordering::Relaxed));
            let Some((member, refused)) = view.member(node).zip(refused) else { continue };
            match inner.peers.take_copy(member, copy.clone()).await {
                Ok(true) => return HandoffResult::Taken(length),
                // The node has room, so a later attempt is better than an eviction.
                Err(error) if error.kind == ErrorKind::Busy => return HandoffResult::Refused,
                Ok(false) => refused.fetch_min(length, Ordering::Relaxed),
                Err(_) => refused.swap(0, Ordering::Relaxed),
            };
        }
        inner.request_copy(&stored, fallback).await
    }
}

impl FetcherState {
    fn describe_copy(&self, stored: &StoredObject, is_spare: bool) -> CopyRequest {
        let head = stored.manifest().head();
        // The store knows an object's site, but not its URL.
        let site = head.site.to_string();
        let (authority, target) = (String::new(), String::new());
        let source = Source { site, authority, target, part: None, secure: false };
        let (key, object, holder) = (head.key, Some(stored.object_id()), self.directory.node_id());
        let is_popular = !is_spare && self.store.is_popular(&key);
        CopyRequest {
            key,
            object,
            holder,
            lease: None,
            source,
            is_spare,
            is_popular,
            is_last: false,
            filled_bytes: if is_spare { stored.manifest().length() } else { 0 },
            room: None,
        }
    }

    /// Asks a node to pull an object from this one.
    pub(super) async fn request_copy(
        &self,
        stored: &StoredObject,
        to: CopyTarget,
    ) -> HandoffResult {
        let head = stored.manifest().head();
        if self.directory.is_purged(head) {
            return HandoffResult::Gone;
        }
        let view = self.directory.view();
        let Some(member) = view.member(to.node) else { return HandoffResult::Refused };
        let copy = self.describe_copy(stored, to.is_spare);
        match self.peers.take_copy(member, copy).await {
            Ok(true) => HandoffResult::Taken(stored.manifest().length()),
            Ok(false) => HandoffResult::Refused,
            Err(error) => {
                tracing::debug!(peer = member.name, %error, "a copy was not taken");
                HandoffResult::Refused
            }
        }
    }
}

impl FetchRequest {
    /// Whether the rest of a copy may be requested from the origin with this client's headers.
    pub(crate) fn can_continue_copy(&self) -> bool {
        self.method == Method::GET
            && !self.client.only_if_cached
            && self.signed_range.is_none()
            && !self.has_signed_conditions()
    }

    /// Whether the origin may refuse this request without the client's credentials.
    fn needs_client_credentials(&self) -> bool {
        let is_personal =
            self.site.origin_authorizes() || self.user().is_some() || self.client_target.is_some();
        is_personal && !self.fills_as_site()
    }
}

impl FlightJob {
    /// Takes a copy that another node requested. If that fails, the flight continues like any
    /// other.
    pub(crate) async fn take_copy(
        &mut self,
        copy: CopyRequest,
        pulls: &mut PullState,
        unshared: &mut UnsharedFills,
    ) -> FlightStep {
        // No client waits for a copy: requests for the object start a flight of their own.
        self.flight.mark_decided();
        self.flight.mark_as_copy();
        self.entry.ended(Reason::Gone, "this node takes a copy");
        let view = self.inner.directory.view();
        // The origin can be contacted only if the other node knew the URL and the key depends on
        // the URL alone, since a copy request carries no client headers.
        let lacks_origin_request =
            copy.source.target.is_empty() || !self.request.site.key.depends_only_on_url();
        let Some(node) = view.member(copy.holder).cloned() else {
            return FlightEnd::default().into_step();
        };
        let step = match (copy.lease, copy.object) {
            (Some(lease), _) => {
                FillFollower::new(self, pulls, unshared).follow(RemoteFill { node, lease }).await
            }
            (None, Some(object)) => {
                PeerPull::new(self, pulls).pull(ObjectHolders::from_nodes(object, vec![node])).await
            }
            (None, None) => FlightStep::NextSource,
        };
        if matches!(step, FlightStep::NextSource | FlightStep::FetchRest(_)) {
            // Only a partly received copy is worth another request to the origin.
            if self.live.is_none() {
                return FlightEnd::default().into_step();
            }
            if let Some(request) = self.flight.take_reader_request() {
                self.request = FetchRequest { range: None, ..*request };
            } else if lacks_origin_request {
                return FlightEnd::aborted("the rest of this copy cannot be obtained").into_step();
            }
        }
        if self.live.is_some() || pulls.is_hidden() {
            self.inner.peers.metrics().copies_taken.inc();
        }
        step
    }

    /// Asks other nodes to copy a growing object while it grows, if that costs its clients nothing:
    /// small objects, and those that the origin sends slowly.
    pub(crate) fn request_early_copies(&self, live: &Arc<Live>) {
        if is_small(live) {
            return self.request_copies(None);
        }
        let (inner, copy) = (Arc::clone(&self.inner), self.copy_request(None));
        let (mut progress, live) = (live.watch(), Arc::downgrade(live));
        self.inner.tasks.spawn_until_stopped("early-copy", async move {
            let ended = async {
                let _ = progress.wait_for(|progress| progress.end.is_some()).await;
            };
            tokio::select! {
                // Copies of a complete object are requested separately.
                () = ended => {}
                () = wait_until_slow(&live) => inner.request_copies(&copy),
            }
        });
    }

    /// Asks other nodes to copy a filled and published object. Waits until its readers have
    /// finished, because a copy uses as much CPU, disk and network as a reader.
    pub(crate) fn request_late_copies(&self, live: &Arc<Live>, object: ObjectId) {
        if is_small(live) || live.lease().is_none() || !is_ever_fresh(&live.head().freshness) {
            return;
        }
        let (inner, live) = (Arc::clone(&self.inner), Arc::clone(live));
        let copy = self.copy_request(Some(object));
        self.inner.tasks.spawn_until_stopped("late-copy", async move {
            // Readers that take longer are so slow that a copy does not affect them.
            let _ = tokio::time::timeout(READERS_WAIT, live.wait_for_readers(false)).await;
            drop(live);
            inner.request_copies(&copy);
        });
    }

    /// Asks the nodes that rank first for the key to copy `object`, or the running fill.
    pub(crate) fn request_copies(&self, object: Option<ObjectId>) {
        self.inner.request_copies(&self.copy_request(object));
    }

    fn copy_request(&self, object: Option<ObjectId>) -> CopyRequest {
        // The wire format cannot describe a cut part, so the other node must not request it from
        // the origin.
        let is_cut = self.request.part().is_some_and(|part| part.cut.is_some());
        let part = self.request.part().filter(|_| !is_cut).map(|part| SourcePart {
            number: part.number,
            total: part.total,
            tag: part.tag.clone(),
            modified: part.modified.clone(),
        });
        // Credentials never leave this node. A copy that took over the fill without them would fail, and
        // cut the responses of all its followers.
        let hides_target = is_cut || self.request.needs_client_credentials();
        let source = Source {
            site: self.request.site.name().to_owned(),
            authority: self.request.client_authority.clone(),
            target: if hides_target { String::new() } else { self.request.target.clone() },
            part,
            // Only needed to derive a key, and the request already carries the key.
            secure: false,
        };
        let lease = self.lease.filter(|_| object.is_none()).map(|lease| lease.id);
        let holder = self.inner.directory.node_id();
        CopyRequest {
            key: self.key(),
            object,
            holder,
            lease,
            source,
            is_spare: false,
            is_popular: false,
            is_last: false,
            filled_bytes: self.live.as_ref().and_then(|live| live.head().length).unwrap_or(0),
            room: None,
        }
    }
}

impl FetcherState {
    /// The nodes that should copy an object that this node has filled.
    pub(super) fn select_copy_targets(&self, key: &ObjectKey) -> Vec<CopyTarget> {
        let FetchParts { directory, copies, store, .. } = &self.parts;
        owners::select_copy_targets(
            &directory.view(),
            key,
            directory.node_id(),
            *copies,
            store.has_spare_room(0),
        )
    }

    fn request_copies(&self, copy: &CopyRequest) {
        let view = self.directory.view();
        for CopyTarget { node, is_spare } in self.select_copy_targets(&copy.key) {
            let Some(member) = view.member(node).cloned() else { continue };
            let (peers, copy) = (self.peers.clone(), CopyRequest { is_spare, ..copy.clone() });
            self.tasks.spawn("request-copy", async move {
                if let Err(error) = peers.take_copy(&member, copy).await {
                    tracing::debug!(peer = member.name, %error, "a copy was not taken");
                }
            });
        }
    }
}

/// Whether the object is small enough for followers to receive it inline with the fill's events.
fn is_small(live: &Live) -> bool {
    live.chunk_count().is_none_or(|count| u64::from(count) <= FOLLOWED_WHOLE_CHUNKS)
}

/// Waits until the fill rate has been low for one interval. Never returns once the object is
/// dropped.
async fn wait_until_slow(live: &Weak<Live>) {
    let mut before = 0;
    loop {
        tokio::time::sleep(RATE_INTERVAL).await;
        let Some(live) = live.upgrade() else { return std::future::pending().await };
        let received = u64::from(live.chunks_in_order()) * u64::from(live.head().chunk_size);
        if received - before < SLOW_BYTES_PER_S * RATE_INTERVAL.as_secs() {
            return;
        }
        before = received;
    }
}

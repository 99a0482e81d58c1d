//! Assembles responses from parts. For a large object, the URL's key may hold only an outline
//! ([`parts`]); each part is looked up, pulled, followed or filled like any other object.
//!
//! Before a response begins, the first part that no node has is fetched. If the origin has another
//! version by then, the response restarts before the client has received anything. If the version changes
//! later, a range is aborted at its next request. `download.rs` and `changed_tag.rs` let a whole download complete.

use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, join_all, ready};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use http::Method;
use parking_lot::Mutex;
use shoal_base::heap::on_heap;
use shoal_base::membership::placement;
use shoal_base::metrics::ResponseSource;
use shoal_base::trace;
use shoal_http::caching::conditional::{Preconditions, preconditions};
use shoal_http::caching::parts::{self, ObjectPart};
use shoal_http::caching::serve::is_ever_fresh;
use shoal_http::config::options::InParts;
use shoal_message::{BodyError, BodyStream};
use shoal_proto::ObjectHead;
use shoal_store::StoredObject;
use shoal_swarm::{Live, LiveEnd, ReaderGuard};
use tokio::sync::watch;

use super::download::DownloadPlan;
use crate::engine::Engine;
use crate::gate::readable::Readable;
use crate::lookup::look_up;
use crate::request::attempt::{Attempt, ReadProgress};
use crate::request::error::{FetchError, Result};
use crate::request::remaining_range::RemainingRange;
use crate::request::want::{ATTEMPTS_MAX, Lookup};
use crate::response::fetched::{Fetched, FetchedObject};
use crate::response::found::{FoundObject, LookupResult};
use crate::sources::parts::range_fill::RESERVED_PARTS;

/// Parts that are looked up ahead of the client.
pub(crate) const PARTS_AHEAD: usize = 4;
/// How many of the parts assigned to this node it fetches concurrently.
const OWN_PARTS_AT_ONCE: usize = 2;
/// How long a reader waits for the response to another reader's origin request that includes its part.
const REQUESTED_PART_WAIT: Duration = Duration::from_secs(2);
/// Most parts that are looked up on other nodes before a response begins, besides its last one.
const CHECKED_PARTS_MAX: usize = 32;
/// How long stored parts wait for the origin to confirm their version.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(5);

impl Attempt {
    /// Whether the request may fetch the object anew if its parts are outdated.
    pub(crate) fn may_refetch(&self) -> bool {
        self.fallback.is_none() && self.may_fill() && !self.client.only_if_cached
    }
}

/// Assembles an object from its parts for one client.
#[derive(Clone)]
pub(crate) struct Assembly {
    pub(crate) engine: Arc<Engine>,
    /// The request for the whole object.
    pub(crate) request: Attempt,
    /// The head of the whole object.
    pub(crate) head: Arc<ObjectHead>,
    /// The part that the client is currently reading.
    pub(crate) current_part: Arc<watch::Sender<u32>>,
    /// The parts that no node had when a download of the whole file began; `None` for other reads.
    pub(super) gaps: Option<Arc<[Range<u32>]>>,
    /// Keeps the fills of these parts running, whichever request has started them.
    pub(super) gap_readers: Arc<Mutex<Vec<ReaderGuard>>>,
    /// Each part is requested separately, so that nodes fill the object together.
    pub(super) is_filled_together: bool,
    /// Parts that were found ahead of the client. A second lookup would count as another use.
    pub(super) found_parts: Arc<Mutex<Vec<(ObjectPart, Readable)>>>,
}

/// Removes an outdated outline. Its parts would otherwise answer the same client's range requests
/// until the new version is complete.
pub(crate) async fn remove_outline(engine: &Arc<Engine>, stored: &StoredObject, request: &Attempt) {
    let head = stored.manifest().head();
    if parts::total(head).is_some() && request.may_refetch() {
        engine.parts.outdated_outlines.insert(stored.manifest_id());
        let freshness = head.freshness;
        engine.gate.remove(head.key, move |head| head.freshness == freshness).await;
    }
}

/// Assembles the response for an outline. Returns `None` if the file should be fetched in one piece.
///
/// # Errors
/// [`FetchError::OtherVersion`] when the first part that the client wants is no longer
/// available.
pub(crate) fn assemble(
    engine: &Arc<Engine>,
    outline: &Readable,
    request: &Attempt,
) -> impl Future<Output = Result<Option<Fetched>>> {
    assemble_unconfirmed(engine, outline, request)
}

/// Like [`assemble`], for an outline that counts only if the origin then sends one of its parts.
pub(super) async fn assemble_unconfirmed(
    engine: &Arc<Engine>,
    outline: &FoundObject,
    request: &Attempt,
) -> Result<Option<Fetched>> {
    if request.has_digest(outline.head()) {
        // Release 0.1 stored such content in parts without verifying it.
        return Err(FetchError::OtherVersion { origin: request.site.origin() });
    }
    let head = Arc::new(parts::whole(outline.head()));
    let length = head.length.unwrap_or(0);
    let mut tier = outline.tier;
    let mut lookup = outline.lookup;
    let mut whole = Assembly::new(engine, request, head.clone());
    let sends_body = request.method == Method::GET
        && preconditions(&request.conditions, &head) == Preconditions::Hold;
    if sends_body && let Some(first) = request.ranges(length).first() {
        let numbers = parts::covering(first);
        let may_refetch = request.avoid.is_none() && request.may_refetch();
        if may_refetch {
            let id = outline.wait_until_stored().await?.manifest_id();
            if engine.parts.outdated_outlines.contains(&id) {
                return Err(FetchError::OtherVersion { origin: request.site.origin() });
            }
        }
        if may_refetch && lookup == Lookup::Hit && !whole.has_part(numbers.start, first) {
            let stored = outline.wait_until_stored().await?;
            if engine.search.has_newer_on_peers(&stored).await {
                return Err(FetchError::OtherVersion { origin: request.site.origin() });
            }
        }
        match on_heap(|| whole.plan_download(first)).await {
            Some(DownloadPlan::OnePiece) => return Ok(None),
            Some(DownloadPlan::Unavailable) => return Err(FetchError::NoCopy),
            Some(DownloadPlan::Parts { gaps }) => whole.gaps = Some(gaps.into()),
            None => {}
        }
        whole.current_part.send_replace(numbers.start);
        let mut part = whole.find_first_parts(first).await?;
        let is_new = outline.is_own_response() || part.is_own_response();
        if whole.gaps.is_some() {
            // A download that begins although the origin fails would be aborted at its first gap.
            let requested = on_heap(|| whole.request_gaps(first));
            tokio::time::timeout(CONFIRMATION_WAIT, requested).await.unwrap_or(Ok(()))?;
            part = whole.find_validating_part().unwrap_or(part);
        } else if !is_new && request.may_refetch() {
            on_heap(|| whole.confirm_version(first)).await?;
        }
        // The outline's source matters only if the origin has sent or confirmed it.
        let is_from_peer = matches!(tier, ResponseSource::Peer)
            && matches!(lookup, Lookup::Miss | Lookup::Collapsed | Lookup::Replaced);
        if lookup == Lookup::Hit || is_from_peer {
            tier = part.tier;
            lookup = part.lookup;
        }
    }
    let outline = outline.clone();
    let body = move |range: Option<_>| {
        let range = range.unwrap_or(0..length);
        let body = whole.clone().stream_to_client(range.clone(), outline.clone());
        whole.hold_parts_for(body, range)
    };
    Ok(Some(Fetched::Object(FetchedObject::new(head, tier, lookup, body))))
}

/// Streams `range` of the object of `rest` from its parts, which one response is filling.
pub(crate) fn read_filled_parts(
    rest: RemainingRange,
    range: Range<u64>,
    current_part: Arc<watch::Sender<u32>>,
) -> BodyStream {
    let RemainingRange { engine, request, whole, .. } = rest;
    let assembly = Assembly {
        current_part,
        is_filled_together: false,
        ..Assembly::new(&engine, &request, Arc::new(whole))
    };
    assembly.stream(range)
}

impl Assembly {
    /// Creates an assembly for a client that has not read any part yet.
    pub(crate) fn new(engine: &Arc<Engine>, request: &Attempt, head: Arc<ObjectHead>) -> Self {
        Self {
            engine: Arc::clone(engine),
            request: request.clone(),
            head,
            is_filled_together: request.site.parts == InParts::All,
            current_part: Arc::default(),
            gaps: None,
            gap_readers: Arc::default(),
            found_parts: Arc::default(),
        }
    }

    /// How far the client reads; `end` is one past its last part. Returns `None` if nodes fill the
    /// object together, since each part is then requested separately.
    fn read_progress(&self, end: u32) -> Option<ReadProgress> {
        let together = self.is_filled_together;
        (!together).then(|| ReadProgress {
            whole: self.request.key,
            end,
            reserved: RESERVED_PARTS,
            at: self.current_part.subscribe(),
        })
    }

    /// Finds the first part of a response. For a range, and for an object without a lifetime, it also
    /// finds the next missing parts, until the origin has confirmed the version by sending one.
    /// Returns the last part that it found.
    async fn find_first_parts(&self, range: &Range<u64>) -> Result<Readable> {
        let numbers = parts::covering(range);
        let end = numbers.end;
        let reads = |number| self.read_gap(number).or_else(|| self.read_progress(end));
        let (part, mut last) = self.find_part(numbers.start, range, reads(numbers.start)).await?;
        self.found_parts.lock().push((part, last.clone()));
        let is_whole = Some(range.end - range.start) == self.head.length;
        if (is_whole && is_ever_fresh(&self.head.freshness)) || !self.request.may_refetch() {
            return Ok(last);
        }
        for number in numbers.skip(1).take(PARTS_AHEAD) {
            if last.is_own_response() || self.has_part(number, range) {
                continue;
            }
            let (part, found) = self.find_part(number, range, reads(number)).await?;
            self.found_parts.lock().push((part, found.clone()));
            last = found;
        }
        Ok(last)
    }

    /// Fails if the origin no longer has the parts that the cluster lacks. Clients such as wget would
    /// complete an aborted response with the new version. An origin that fails or is late decides nothing.
    ///
    /// The response for the first gap stays open until the client gets there, so it outlasts a replacement.
    /// If the site limits concurrent requests, it has only one part, since other clients would wait for it.
    async fn confirm_version(&self, range: &Range<u64>) -> Result<()> {
        let fetch = async {
            let number = self.find_unheld_part(range).await?;
            let is_limited = self.request.site.budget.concurrent_requests.is_some();
            let end = parts::covering(range).end;
            let reads = if is_limited { None } else { self.read_progress(end) };
            Some(self.find_part(number, range, reads).await)
        };
        match tokio::time::timeout(CONFIRMATION_WAIT, fetch).await {
            Ok(Some(Ok(found))) => self.found_parts.lock().push(found),
            Ok(Some(Err(error @ FetchError::OtherVersion { .. }))) => return Err(error),
            _ => {}
        }
        Ok(())
    }

    /// The first part of `range` that no node holds. It may be arriving: fetching a later one would then
    /// duplicate the bytes of a running request.
    async fn find_unheld_part(&self, range: &Range<u64>) -> Option<u32> {
        for numbers in self.list_parts_to_check(range).chunks(2 * PARTS_AHEAD) {
            let lookups = numbers.iter().map(|number| self.is_held(*number));
            if let Some(index) = join_all(lookups).await.iter().position(|is_held| !is_held) {
                return Some(numbers[index]);
            }
        }
        None
    }

    /// The first parts of `range` that are neither stored here nor found yet, and the last such part.
    fn list_parts_to_check(&self, range: &Range<u64>) -> Vec<u32> {
        let mut absent =
            parts::covering(range).filter(|it| !self.is_found(*it) && !self.has_part(*it, range));
        let last = absent.next_back();
        absent.take(CHECKED_PARTS_MAX).chain(last).collect()
    }

    /// Whether a part has been found ahead of the client.
    pub(super) fn is_found(&self, number: u32) -> bool {
        self.found_parts.lock().iter().any(|(part, _)| part.number == number)
    }

    /// Whether a part is stored on some node. One that is only requested counts as missing, since a gap
    /// would otherwise begin in the middle of that request.
    pub(super) async fn is_held(&self, number: u32) -> bool {
        let engine = &self.engine;
        let Some(part) = ObjectPart::from_head(&self.head, number) else { return false };
        let key = part.key(&engine.secret, &self.request.key);
        engine.inventory.has_part(&key)
            || engine.search.find_holders(&self.request.site, key).await.is_some()
    }

    fn take_found_part(&self, number: u32) -> Option<(ObjectPart, Readable)> {
        let mut found = self.found_parts.lock();
        let index =
            found.iter().position(|(part, _)| part.number == number && part.clip.is_none())?;
        // A fill ends if the client that has started it leaves.
        let has_failed = |live: &Arc<Live>| matches!(live.end(), Some(LiveEnd::Failed(_)));
        Some(found.swap_remove(index)).filter(|(_, found)| !found.growing().is_some_and(has_failed))
    }

    /// Whether the part with this number is stored here, whole or clipped to `wanted`.
    pub(crate) fn has_part(&self, number: u32, wanted: &Range<u64>) -> bool {
        ObjectPart::from_head(&self.head, number).is_some_and(|part| {
            self.is_stored(&part) || part.clip_to(wanted).is_some_and(|clip| self.is_stored(&clip))
        })
    }

    fn is_stored(&self, part: &ObjectPart) -> bool {
        let engine = &self.engine;
        engine.inventory.has_part(&part.key(&engine.secret, &self.request.key))
    }

    /// The part with this number, stored or growing. For a signed range it may be clipped to `wanted`.
    pub(crate) async fn find_part(
        &self,
        number: u32,
        wanted: &Range<u64>,
        reads: Option<ReadProgress>,
    ) -> Result<(ObjectPart, Readable)> {
        let other = || FetchError::OtherVersion { origin: self.request.site.origin() };
        let part = ObjectPart::from_head(&self.head, number).ok_or_else(other)?;
        if !self.request.may_fill()
            && let Some(clip) = part.clip_to(wanted)
            && !self.is_stored(&part)
            && let Ok(found) = self.find_exactly(clip, None).await
        {
            return Ok(found);
        }
        self.find_exactly(part, reads).await
    }

    async fn find_exactly(
        &self,
        part: ObjectPart,
        reads: Option<ReadProgress>,
    ) -> Result<(ObjectPart, Readable)> {
        let other = || FetchError::OtherVersion { origin: self.request.site.origin() };
        let length = part.range().end - part.range().start;
        let mut request = self.request.for_part(&self.engine.secret, part.clone(), reads);
        let engine = &self.engine;
        // While this lock is in use, no new request for an earlier part includes this one.
        let requested = (request.fallback.is_none() && !engine.inventory.has_part(&request.key))
            .then(|| engine.parts.requested.lock_for(request.key));
        if let Some(requested) = &requested {
            // After a timeout, the only harm is that the origin may send the part twice.
            drop(tokio::time::timeout(REQUESTED_PART_WAIT, requested.lock()).await);
        }
        match look_up(&self.engine, &mut request, &mut (0..ATTEMPTS_MAX)).await? {
            // Nothing else is ever stored under a part's key.
            LookupResult::Object(found) if found.head().length == Some(length) => Ok((part, found)),
            LookupResult::Object(_) | LookupResult::Origin(_) => Err(other()),
        }
    }

    /// Streams the bytes `range` of the whole object. If a part is not available, the rest comes
    /// from the origin directly.
    pub(crate) fn stream(self, range: Range<u64>) -> BodyStream {
        let numbers = parts::covering(&range);
        let engine = self.engine.clone();
        let whole = ObjectHead::clone(&self.head);
        let rest = RemainingRange::new(&engine, &self.request, whole, range.clone());
        // Dropped with the stream, which tells the read-ahead task that the reader has left.
        let read = Arc::new(());
        let together = self.is_filled_together;
        if together && numbers.len() > 2 * PARTS_AHEAD {
            let ahead = self.clone().fetch_own_parts(numbers.clone(), Arc::downgrade(&read));
            engine.tasks.spawn("parts-ahead", trace::carried(ahead));
        }
        let reads = self.read_progress(numbers.end);
        // A download holds its parts ahead. A lookup that pauses with its client would miss them.
        let parts_at_once = if self.gaps.is_some() { 1 } else { 2 };
        let body_of = move |number| {
            let _read = &read;
            self.current_part.send_replace(number);
            let whole = self.clone();
            let reads = reads.clone();
            let range = range.clone();
            async move { whole.part_body(number, reads, range).await }
        };
        let bodies: BoxStream<'static, _> = if together {
            stream::iter(numbers).map(body_of).buffered(PARTS_AHEAD).boxed()
        } else {
            // Sequential, because the request for the first missing part also fetches the following
            // ones.
            stream::iter(numbers).then(body_of).map(ready).buffered(parts_at_once).boxed()
        };
        rest.resumable(Box::pin(bodies.try_flatten()), None)
    }

    /// Streams the bytes of a part that lie within `range` of the whole object.
    async fn part_body(
        &self,
        number: u32,
        reads: Option<ReadProgress>,
        range: Range<u64>,
    ) -> Result<BodyStream, BodyError> {
        let (part, found) = match self.take_found_part(number) {
            Some(found) => found,
            None => self.find_part(number, &range, reads).await.map_err(BodyError::new)?,
        };
        // A prefetch needs all parts on this disk, and a full node would evict each for the next.
        if self.request.is_from_node
            && let Some(kept) = on_heap(|| found.keep_on_disk(&self.engine.gate)).await
        {
            self.engine.store.expect_use(&kept.head().key);
        }
        let bytes = part.range();
        let within = |at: u64| at.clamp(bytes.start, bytes.end) - bytes.start;
        let request = self.request.for_part(&self.engine.secret, part, None);
        let object = found.with_body(&self.engine, request, true);
        Ok(object.body(Some(within(range.start)..within(range.end))))
    }

    /// Fetches the parts assigned to this node ahead of the reader, for as long as it keeps
    /// reading.
    fn fetch_own_parts(self, numbers: Range<u32>, read: Weak<()>) -> BoxFuture<'static, ()> {
        let Engine { directory, secret, .. } = &*self.engine;
        let me = directory.node_id();
        let nodes: Vec<_> = directory.view().nodes_up().map(|member| member.id).collect();
        let secret = *secret;
        let whole = self.clone();
        // Ranked lazily as the download proceeds, since each part has to rank all nodes of a
        // possibly large cluster.
        let own = numbers.filter(move |number| {
            ObjectPart::from_head(&whole.head, *number).is_some_and(|part| {
                let key = part.key(&secret, &whole.request.key);
                placement::first(&key, nodes.iter().copied()) == Some(me)
            })
        });
        let fetched = stream::iter(own).map(move |number| {
            let whole = self.clone();
            let read = read.clone();
            async move {
                if read.strong_count() > 0 {
                    let (_, found) = whole.find_part(number, &(0..u64::MAX), None).await?;
                    drop(found.wait_until_stored().await);
                }
                Ok::<(), FetchError>(())
            }
        });
        // The reader handles an error when it reaches that part. Later parts would fail too.
        Box::pin(fetched.buffer_unordered(OWN_PARTS_AT_ONCE).try_collect::<()>().map(drop))
    }
}

//! Abandons slow or unresponsive holders in favour of other holders or the origin.
//!
//! Otherwise one bad connection would slow down every miss for that holder's objects. The holders
//! get 3 s longer for each other node that is fetching the object. A running fill is never
//! abandoned.
//!
//! Invariant: a response that has begun is never aborted because its holders are slow. The origin
//! continues it only with the same strong entity-tag; otherwise the flight returns to the holders.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use shoal_http::caching::changed_site::SiteVerdict;
use shoal_http::message::resume::{self, Continuation};
use shoal_proto::limits::{CHUNK_BYTES_MIN, INLINE_BODY_BYTES_MAX};
use shoal_proto::wire::v1::follow_failed::Reason;
use shoal_proto::{Manifest, NodeId, ObjectHead};
use shoal_swarm::{InlineBody, Live, Pace};

use crate::clock;
use crate::fetch::FetcherState;
use crate::fetch::flights::holders::{ObjectHolders, SlowHolders};
use crate::fetch::flights::job::{FlightJob, FlightStep};
use crate::fetch::heap::on_heap;
use crate::membership::Member;

/// How long a holder has to send a manifest before the next holder is asked too.
const NEXT_HOLDER_AFTER: Duration = Duration::from_millis(500);
/// The longest wait for a manifest, in multiples of [`NEXT_HOLDER_AFTER`].
const MANIFEST_WAITS_MAX: u32 = 6;
/// The wait limit applies only to objects with at most this many chunks; larger manifests may take
/// longer.
const SMALL_MANIFEST_CHUNKS_MAX: u32 = 4_096;
/// How long the origin has to respond before the flight returns to the slow holders.
const ORIGIN_DEADLINE: Duration = Duration::from_secs(5);

impl FetcherState {
    /// Returns when `peer` sends too slowly.
    pub(crate) async fn wait_until_slow(&self, peer: NodeId) {
        let mut pace = Pace::default();
        while !pace.is_slow(self.peers.received_from([peer]), 0) {
            tokio::time::sleep(Pace::TICK).await;
        }
    }
}

impl FlightJob {
    /// Whether a client waits, and the origin may be a faster source for it.
    fn may_leave_holders(&self) -> bool {
        let stays = matches!(self.peers.slow_holders, SlowHolders::Stay);
        self.serves_client() && self.request.signed_range.is_none() && !stays
    }

    /// The pace that the holders of this object must keep, if any.
    pub(crate) fn pace_for(&self, head: &ObjectHead) -> Option<Pace> {
        (self.may_leave_holders() && resume::strong_tag(head).is_some()).then(Pace::default)
    }

    /// Whether this flight's client would not get the object: the origin has replaced it, or the
    /// site has changed.
    pub(crate) fn is_outdated(&self, head: &ObjectHead) -> bool {
        let is_replaced = self.selects(head) && self.request.origin_confirmed_other_version(head);
        self.live.is_none() && (is_replaced || self.judge(head) == SiteVerdict::Unusable)
    }

    /// Whether the index considers an object fresh, although the site's current settings require
    /// validation. The flight stores the object, and its requests then look in the store again.
    pub(crate) fn is_stale_by_site(&self, head: &ObjectHead) -> bool {
        let now_ms = clock::unix_ms();
        !self.tierless
            && self.live.is_none()
            && head.freshness.is_fresh(now_ms)
            && !self.judge(head).is_fresh(now_ms)
            && self.selects(head)
    }

    /// A stale copy of the same object needs only the new manifest.
    fn choose_inline_body(&self, holders: &ObjectHolders) -> InlineBody {
        if self.stale.as_ref().is_some_and(|stale| stale.object_id() == holders.object) {
            return InlineBody::Unneeded;
        }
        let one_chunk = u64::from(INLINE_BODY_BYTES_MAX) + 1..=u64::from(CHUNK_BYTES_MIN);
        if holders.length.is_none_or(|length| one_chunk.contains(&length)) {
            InlineBody::OneChunk
        } else {
            InlineBody::Small
        }
    }

    /// Requests the manifest from the holders in order, and returns the first usable one. A holder that
    /// is late is not waited for: the next one is asked as well.
    pub(crate) async fn fetch_first_manifest(
        &mut self,
        order: Vec<&Member>,
        holders: &ObjectHolders,
    ) -> Option<(Manifest, Option<Bytes>)> {
        let ObjectHolders { object, chunk_count, .. } = *holders;
        let (peers, key) = (self.inner.peers.clone(), self.key());
        let is_limited = self.may_leave_holders() && chunk_count <= SMALL_MANIFEST_CHUNKS_MAX;
        let inline_body = self.choose_inline_body(holders);
        let (mut order, mut requests) = (order.into_iter(), FuturesUnordered::new());
        let (mut unanswered, mut waits) = (Vec::new(), 0);
        while !is_limited || waits < MANIFEST_WAITS_MAX {
            if let Some(holder) = order.next() {
                let manifest = peers.fetch_manifest(holder, key, object, inline_body);
                unanswered.push(holder.id);
                requests.push(async move { (holder, manifest.await) });
            }
            let Ok(next) = tokio::time::timeout(NEXT_HOLDER_AFTER, requests.next()).await else {
                waits += 1;
                continue;
            };
            let (holder, result) = next?;
            match result {
                Ok((manifest, _)) if self.is_outdated(manifest.head()) => {
                    // The home then names the fill of the new version, or grants the lease for it.
                    if holders.manifest == Some(manifest.id()) {
                        self.known.stale = holders.manifest;
                        return None;
                    }
                }
                // The publisher's manifest may be that of a later validation.
                Ok((manifest, _))
                    if self.is_stale_by_site(manifest.head())
                        && holders.manifest != Some(manifest.id()) => {}
                Ok((manifest, body)) if self.is_acceptable(manifest.head(), clock::unix_ms()) => {
                    return Some((manifest, body));
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(holder = holder.name, %error, "no manifest");
                    peers.metrics().failures.inc();
                }
            }
            unanswered.retain(|id| *id != holder.id);
            self.note_failed([holder.id]);
        }
        peers.metrics().failures.inc_by(unanswered.len() as u64);
        self.note_failed(unanswered);
        None
    }

    /// Looks for a source other than these slow holders.
    pub(crate) fn leave_slow_holders(&mut self, holders: ObjectHolders) -> FlightStep {
        let names: Vec<&str> = holders.nodes.iter().map(|node| node.name.as_str()).collect();
        tracing::info!(holders = names.join(", "), "the holders are slow; trying another source");
        self.inner.peers.metrics().failures.inc();
        let step = self.exclude_holders(holders.ids());
        self.peers.slow_holders = SlowHolders::Left(holders);
        step
    }

    /// Fetches the rest of an object from the origin. If the flight has left slow holders, it returns to
    /// them unless the origin promptly sends the same version.
    pub(crate) async fn continue_at_origin(&mut self, live: Arc<Live>) -> FlightStep {
        let before = std::mem::replace(&mut self.peers.slow_holders, SlowHolders::Stay);
        let SlowHolders::Left(holders) = before else { return on_heap(|| self.resume(live)).await };
        let end = live.head().length.unwrap_or(u64::MAX);
        let stored_bytes = u64::from(live.chunks_in_order()) * u64::from(live.head().chunk_size);
        let beginning = match self.hash_beginning(&live, stored_bytes.min(end)).await {
            Ok(beginning) => beginning,
            Err(reason) => return self.finish_fill(&live, Err(reason)).await,
        };
        let rest = self.remaining_range(&live, stored_bytes.min(end)..end);
        let result = tokio::time::timeout(ORIGIN_DEADLINE, rest.request()).await;
        let (from, body) = match result {
            Ok(Ok((Continuation::AtOffset, response))) => (stored_bytes..end, response.body),
            Ok(Ok((Continuation::FromStart, response))) if self.request.part().is_none() => {
                (0..u64::MAX, response.body)
            }
            _ => {
                self.entry.ended(Reason::Gone, "this node returns to the object's holders");
                return FlightStep::Pull(holders);
            }
        };
        self.inner.metrics.fills_resumed.inc();
        live.take_over(self.origin.lease.map(|lease| lease.id));
        self.entry.live(live.clone());
        let body = self.remaining_range(&live, from.clone()).resumable(body, Some(&live));
        let body = self.verify_rest(live.head(), from.start, beginning, body);
        let body_end = self.write_body(&live, body, from).await;
        self.finish_fill(&live, body_end).await
    }
}

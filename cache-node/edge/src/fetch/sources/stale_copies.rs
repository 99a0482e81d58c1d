//! Pulls a stale copy from other nodes before the request to the origin, at sites with
//! `ttl.stale_if_error_s`. The origin then only has to confirm the copy, and every node can serve
//! it if the origin fails.
//!
//! At every site, a node that is about to fill a small object takes a stale copy that its owner lacks,
//! for example after a join. Of a large object, it takes only the manifest. If the origin confirms that
//! or fails, the chunks come from the holders as they are read. A node that has read a bulky object
//! without storing it takes that manifest first, instead of the copy that it lacks.
//!
//! Invariant: this module serves no request from the copy. Waiting requests look in the store
//! again.

use std::sync::Arc;
use std::time::Duration;

use shoal_http::caching::parts::ObjectPart;
use shoal_http::caching::serve::{OriginFailure, is_ever_fresh, may_serve_stale_on_error};
use shoal_http::site::Site;
use shoal_proto::limits::SMALL_OBJECT_BYTES_MAX;
use shoal_proto::wire::v1::{ExchangeKind, IndexHead};
use shoal_proto::{Manifest, ObjectHead, ObjectKey, Refresh};

use super::from_peers::PeerPull;
use crate::clock;
use crate::directory::AcquireOutcome;
use crate::fetch::FetcherState;
use crate::fetch::flights::end::FlightEnd;
use crate::fetch::flights::flight::FlightOutcome;
use crate::fetch::flights::holders::ObjectHolders;
use crate::fetch::flights::job::{FlightJob, FlightStep};
use crate::fetch::gate::commit::NewObject;
use crate::fetch::gate::verdict::CopyVerdict;
use crate::fetch::heap::on_heap;
use crate::fetch::request::types::FetchRequest;
use crate::store::Store;

/// Largest stale object worth pulling while a client waits, given that it may be outdated or only
/// its head may be needed.
const COPY_BYTES_MAX: u64 = 512 * 1024 * 1024;
/// How long a client waits for a manifest that its request can do without.
pub(super) const OPTIONAL_MANIFEST_WAIT: Duration = Duration::from_secs(2);

fn is_usable_in_outage(head: &ObjectHead, now_ms: u64) -> bool {
    may_serve_stale_on_error(&head.freshness, OriginFailure::Unreachable, now_ms)
}

fn pulls_stale_copies(site: &Site) -> bool {
    site.ttl.stale_if_error_s.is_some_and(|seconds| seconds > 0)
}

impl FetchRequest {
    /// Whether stale copies on other nodes are of use to this request.
    pub(crate) fn wants_stale_copies(&self, store: &Store) -> bool {
        (pulls_stale_copies(&self.site) || store.has_read_bulky(&self.key))
            && self.part().is_none()
            && self.avoid.is_none()
            && self.signed_range.is_none()
            && !(self.policy.digest.is_some() && self.site.origin_authorizes())
    }
}

impl FetcherState {
    /// Whether an outage could serve an owner's stale object although the index names its successor.
    /// Owners do not receive a successor that is never fresh.
    pub(crate) async fn has_successor(&self, manifest: &Manifest) -> bool {
        let (head, now_ms) = (manifest.head(), clock::unix_ms());
        !head.freshness.is_fresh(now_ms)
            && is_usable_in_outage(head, now_ms)
            && self.find_other_version(manifest).await.is_some()
    }

    /// The current object for the key of `own`, if that is another one.
    pub(super) async fn find_other_version(
        &self,
        own: &Manifest,
    ) -> Option<(IndexHead, ObjectHolders)> {
        let indexed = if self.directory.has_session_lease() {
            on_heap(|| self.directory.lookup(own.head().key, &own.head().site)).await
        } else {
            let copy = on_heap(|| self.find_newest_copy(own.head().key)).await?;
            let received_ms = copy.manifest.head().freshness.response_time_ms;
            (received_ms > own.head().freshness.response_time_ms).then(|| copy.into_outcome())
        };
        let AcquireOutcome::Have { head, holders, .. } = indexed? else { return None };
        let holders = ObjectHolders::new(&head, holders)?;
        (holders.object != own.object_id()).then_some((head, holders))
    }

    /// The head of a key's object, here or on another node, unless a purge covers it.
    pub(crate) async fn find_head(&self, site: &Site, key: ObjectKey) -> Option<Arc<ObjectHead>> {
        let is_kept = |head: &Arc<ObjectHead>| !self.directory.is_purged(head);
        let own = self.store.get(&key).await.map(|it| it.manifest().shared_head()).filter(is_kept);
        if own.is_some() {
            return own;
        }
        let (manifest, ..) = self.find_peer_manifest(site, key).await?;
        Some(manifest.shared_head()).filter(is_kept)
    }

    /// Like [`FetcherState::find_any_holders`], with the manifest of the first holder that answers.
    pub(super) async fn find_peer_manifest(
        &self,
        site: &Site,
        key: ObjectKey,
    ) -> Option<(Manifest, IndexHead, ObjectHolders, u64)> {
        let (head, holders, checked_position) = self.find_any_holders(site, key).await?;
        for node in holders.nodes.clone() {
            if let Ok((manifest, _)) = self.peers.manifest(&node, key, holders.object).await {
                return Some((manifest, head, holders, checked_position));
            }
        }
        None
    }

    /// Like [`FetcherState::find_any_holders`], for an object that is worth pulling.
    pub(crate) async fn find_holders(
        &self,
        site: &Site,
        key: ObjectKey,
    ) -> Option<(IndexHead, ObjectHolders, u64)> {
        self.find_any_holders(site, key).await.filter(|(head, ..)| head.length <= COPY_BYTES_MAX)
    }

    /// The other nodes that hold a key's object, fresh or not, and the position up to which the index
    /// or a holder has checked it.
    async fn find_any_holders(
        &self,
        site: &Site,
        key: ObjectKey,
    ) -> Option<(IndexHead, ObjectHolders, u64)> {
        let found = if self.directory.has_session_lease() {
            self.directory.lookup(key, site.name()).await?
        } else {
            on_heap(|| self.find_newest_copy(key)).await?.into_outcome()
        };
        let AcquireOutcome::Have { head, holders, fence_position } = found else { return None };
        let holders = ObjectHolders::new(&head, holders)?;
        Some((head, holders, fence_position))
    }
}

impl FlightJob {
    /// Whether this flight would fetch a whole object of which it has seen no version.
    fn begins_download(&mut self) -> bool {
        self.reads_through()
            && self.live.is_none()
            && self.known.stale.is_none()
            && self.request.avoid.is_none()
            && self.request.signed_range.is_none()
            && self.pending_response().is_none()
            && self.inner.store.locate(&self.key()).is_none()
    }

    /// Reads a holder's small stale object, as the copy that this flight validates.
    pub(crate) async fn adopt_small_copy(&mut self) -> Option<()> {
        let (inner, key) = (Arc::clone(&self.inner), self.key());
        if !self.begins_download() {
            return None;
        }
        let search = inner.find_any_holders(&self.request.site, key);
        let (_, holders, _) = tokio::time::timeout(OPTIONAL_MANIFEST_WAIT, search).await.ok()??;
        // The flight has already asked the owner.
        let owner = inner.find_other_owner(&key).map(|owner| owner.id);
        let holder = holders.nodes.iter().find(|node| Some(node.id) != owner)?;
        let object = inner.exchange.read(holder, key, ExchangeKind::Read).await.ok()??;
        let stored = self.keep_small(&object).await?;
        self.adopt_as_stale(stored);
        Some(())
    }

    /// Stores the holders' stale object without its chunks, as the copy that this flight validates.
    pub(crate) async fn adopt_peer_manifest(&mut self) -> Option<()> {
        let (inner, key) = (Arc::clone(&self.inner), self.key());
        if !self.begins_download() {
            return None;
        }
        let search = inner.find_peer_manifest(&self.request.site, key);
        let (manifest, .., checked_position) =
            tokio::time::timeout(OPTIONAL_MANIFEST_WAIT, search).await.ok()??;
        let head = manifest.head();
        // Without a strong validator, the origin may be unable to replace lost holders. A loan has the
        // same risk.
        let may_lack_chunks =
            ObjectPart::from_head(head, 0).is_some() || inner.store.has_read_bulky(&key);
        if !may_lack_chunks
            || manifest.length() <= SMALL_OBJECT_BYTES_MAX
            || !is_ever_fresh(&head.freshness)
            || !inner.is_usable(head, &self.request)
            || self.is_outdated(head)
        {
            return None;
        }
        // The copy must stay stale even if this node forgets the soft purge that covers it.
        let ObjectHead { headers, mut freshness, fence_position, labels, .. } = head.clone();
        freshness.lifetime_ms = freshness.lifetime_ms.min(freshness.age_ms(clock::unix_ms()));
        let expired = manifest.refreshed(Refresh { headers, freshness, fence_position, labels });
        let stored =
            inner.commit(NewObject::WithoutChunks(&expired), checked_position).await.ok()?;
        self.adopt_as_stale(stored);
        Some(())
    }
}

impl PeerPull<'_> {
    /// Takes the cluster's stale copy or its manifest, unless this node's copy is at least as recent.
    pub(crate) async fn take_stale_copy(&mut self) -> FlightStep {
        // A node that is cut off must not wait for its peers before it validates its own copy.
        if !self.job.inner.trusts_copies_for(&self.job.request) {
            return FlightStep::NextSource;
        }
        let Some((head, holders, checked_position)) =
            self.job.inner.find_holders(&self.job.request.site, self.job.key()).await
        else {
            return FlightStep::NextSource;
        };
        let now_ms = clock::unix_ms();
        let own = self.job.inner.store.get(&self.job.key()).await;
        // The owner has just sent another variant, which leads the request to its own key.
        let head_of_own = own.as_ref().map(|own| own.manifest().head());
        if head_of_own
            .is_some_and(|it| !self.job.selects(it) && self.job.judge(it) != CopyVerdict::Gone)
        {
            return FlightEnd::new(FlightOutcome::StoredStale).into_step();
        }
        let has_recent_copy = own.is_some_and(|own| {
            let own_head = own.manifest().head();
            own_head.freshness.fresh_until_ms() >= head.fresh_until_ms
                || (own.object_id() == holders.object && is_usable_in_outage(own_head, now_ms))
        });
        if has_recent_copy || now_ms < head.fresh_until_ms {
            return FlightStep::NextSource;
        }
        if pulls_stale_copies(&self.job.request.site) {
            let step = self.pull_stale(holders, checked_position).await;
            // These holders may have a fresh copy soon.
            self.job.known.failed.clear();
            if matches!(step, FlightStep::End(_)) {
                return step;
            }
        }
        if self.job.inner.store.has_read_bulky(&self.job.key())
            && on_heap(|| self.job.adopt_peer_manifest()).await.is_some()
        {
            return FlightEnd::new(FlightOutcome::StoredStale).into_step();
        }
        FlightStep::NextSource
    }

    /// Whether a holder's stale copy is one that [`PeerPull::take_stale_copy`] should pull.
    pub(super) fn is_wanted_stale(&self, head: &ObjectHead, now_ms: u64) -> bool {
        let is_newer = self.job.stale.as_ref().is_none_or(|own| {
            own.manifest().head().freshness.response_time_ms < head.freshness.response_time_ms
        });
        is_newer && is_usable_in_outage(head, now_ms)
    }
}

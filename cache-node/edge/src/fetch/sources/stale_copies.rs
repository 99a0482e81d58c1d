//! Pulls a stale copy from other nodes before the request to the origin, at sites with
//! `ttl.stale_if_error_s`. The origin then only has to confirm the copy, and every node can serve
//! it if the origin fails. So does a node that has read a bulky object without storing it.
//!
//! Invariant: this module serves no request from the copy. Waiting requests look in the store
//! again.

use std::sync::Arc;

use shoal_http::caching::serve::{OriginFailure, may_serve_stale_on_error};
use shoal_http::site::Site;
use shoal_proto::wire::v1::IndexHead;
use shoal_proto::{ObjectHead, ObjectKey};

use crate::clock;
use crate::directory::AcquireOutcome;
use crate::fetch::FetcherState;
use crate::fetch::flights::holders::ObjectHolders;
use crate::fetch::flights::job::{FlightJob, FlightStep};
use crate::fetch::flights::state::StaleCopy;
use crate::fetch::request::types::FetchRequest;
use crate::store::Store;

/// Largest stale object worth pulling while a client waits, given that it may be outdated or only
/// its head may be needed.
const COPY_BYTES_MAX: u64 = 512 * 1024 * 1024;

fn is_usable_in_outage(head: &ObjectHead, now_ms: u64) -> bool {
    may_serve_stale_on_error(&head.freshness, OriginFailure::Unreachable, now_ms)
}

impl FetchRequest {
    /// Whether stale copies on other nodes are of use to this request.
    pub(crate) fn wants_stale_copies(&self, store: &Store) -> bool {
        (self.site.ttl.stale_if_error_s.is_some_and(|seconds| seconds > 0)
            || store.has_read_bulky(&self.key))
            && self.part().is_none()
            && self.avoid.is_none()
            && self.signed_range.is_none()
            && !(self.policy.digest.is_some() && self.site.origin_authorizes())
    }
}

impl FetcherState {
    /// The head of a key's object, here or on another node, unless a purge covers it.
    pub(crate) async fn find_head(&self, site: &Site, key: ObjectKey) -> Option<Arc<ObjectHead>> {
        let is_kept = |head: &Arc<ObjectHead>| !self.directory.is_purged(head);
        let own = self.store.get(&key).await.map(|it| it.manifest().shared_head()).filter(is_kept);
        if own.is_some() {
            return own;
        }
        let (_, holders, _) = self.find_any_holders(site, key).await?;
        for node in &holders.nodes {
            if let Ok((manifest, _)) = self.peers.manifest(node, key, holders.object).await {
                return Some(manifest.shared_head()).filter(is_kept);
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
    /// has checked it.
    async fn find_any_holders(
        &self,
        site: &Site,
        key: ObjectKey,
    ) -> Option<(IndexHead, ObjectHolders, u64)> {
        if !self.directory.has_session_lease() {
            return None;
        }
        let AcquireOutcome::Have { head, holders, fence_position } =
            self.directory.lookup(key, site.name()).await?
        else {
            return None;
        };
        let holders = ObjectHolders::new(&head, holders)?;
        Some((head, holders, fence_position))
    }
}

impl FlightJob {
    /// Pulls the cluster's stale copy, unless this node's copy is at least as recent.
    pub(crate) async fn take_stale_copy(&mut self) -> FlightStep {
        self.peers.stale_copy = StaleCopy::Unwanted;
        let Some((head, holders, checked_position)) =
            self.inner.find_holders(&self.request.site, self.key()).await
        else {
            return FlightStep::NextSource;
        };
        let now_ms = clock::unix_ms();
        let has_recent_copy = self.inner.store.get(&self.key()).await.is_some_and(|own| {
            let own_head = own.manifest().head();
            own_head.freshness.fresh_until_ms() >= head.fresh_until_ms
                || (own.object_id() == holders.object && is_usable_in_outage(own_head, now_ms))
        });
        if has_recent_copy || now_ms < head.fresh_until_ms {
            return FlightStep::NextSource;
        }
        (self.peers.stale_copy, self.checked_position) = (StaleCopy::Wanted, checked_position);
        let step = self.pull(holders).await;
        (self.peers.stale_copy, self.checked_position) = (StaleCopy::Unwanted, 0);
        // These holders may have a fresh copy soon.
        self.known.failed.clear();
        step
    }

    /// Whether a holder's copy is one that [`FlightJob::take_stale_copy`] should pull. A copy that
    /// looks fresh was made stale by a soft purge.
    pub(crate) fn is_wanted_stale(&self, head: &ObjectHead, now_ms: u64) -> bool {
        let is_newer = self.stale.as_ref().is_none_or(|own| {
            own.manifest().head().freshness.response_time_ms < head.freshness.response_time_ms
        });
        let is_useful =
            is_usable_in_outage(head, now_ms) || self.inner.store.has_read_bulky(&head.key);
        is_newer && !head.freshness.is_fresh(now_ms) && is_useful
    }
}

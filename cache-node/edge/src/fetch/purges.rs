//! Requests purges, and invalidates the URLs that clients write to.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::try_join_all;
use http::{HeaderMap, StatusCode};
use shoal_http::keys::invalidate::find_linked_object;
use shoal_http::keys::key::{object_key, purged_keys};
use shoal_http::keys::label;
use shoal_http::pins::responses;
use shoal_http::site::Site;
use shoal_http::upstream::RequestPolicy;
use shoal_proto::wire::v1::PurgeReply;
use shoal_proto::{ObjectHead, ObjectKey, RpcError};

use super::flights::flight::FlightOutcome;
use super::heap::on_heap;
use super::request::types::{BaseRequest, FetchRequest};
use super::{Fetcher, FetcherState};
use crate::directory::{
    FenceRule, FenceVerdict, Grantor, Invalidation, Matcher, ReportedFill, UrlPurge,
};
use crate::sweeper::PurgeSweeper;
use crate::tasks::Tasks;

impl FetcherState {
    /// Builds the purge target for a URL and all its variants.
    pub(crate) fn purge_target(&self, site: &Site, key: ObjectKey) -> UrlPurge {
        let variants = label::variants_label(&self.secret, site.name(), &key);
        UrlPurge { key, site: site.name().to_owned(), variants }
    }

    /// Whether a purge prevents a flight's object from serving a request that has just arrived.
    pub(crate) fn is_purged(&self, outcome: &FlightOutcome) -> bool {
        let FlightOutcome::Found(found) = outcome else { return false };
        match self.directory.verdict(found.head()) {
            FenceVerdict::Clear => false,
            // Usable if the policy allows serving it stale, or if the origin confirmed it, which is
            // required on a node that is cut off.
            FenceVerdict::Stale => !found.is_stale() && self.directory.knows_all_purges(),
            FenceVerdict::Gone => true,
        }
    }

    /// Removes the key's stored object if `should_remove` accepts its head. A pinned object is left
    /// to the [`PurgeSweeper`], which also marks its pins.
    pub(crate) async fn remove(
        &self,
        key: ObjectKey,
        should_remove: impl Fn(&ObjectHead) -> bool + Send + 'static,
    ) {
        if let Err(error) = self.store.remove_unprotected(key, should_remove).await {
            tracing::warn!(%error, "an object that is no longer valid could not be removed");
        }
    }

    /// Reports a response that is about to be stored, so that writes to its URL can invalidate it.
    /// A fill with a lease needs no report, nor does content with a digest, which cannot change.
    pub(crate) async fn report_fill(
        &self,
        request: &FetchRequest,
        grantor: Option<Grantor>,
        status: StatusCode,
        is_storable: bool,
        requested_ms: u64,
    ) {
        let key = request.key;
        let may_be_stored = is_storable || status == StatusCode::PARTIAL_CONTENT;
        let is_leased = || {
            let BaseRequest { site, client_authority: authority, target, .. } = &*request.base;
            grantor == Some(Grantor::Tier)
                // A writer does not know the key of a reader's signed link.
                && find_linked_object(site, target).is_none()
                && (object_key(&self.secret, site, authority, target) == key
                    || purged_keys(&self.secret, site, authority, target).contains(&key))
        };
        if may_be_stored && request.policy.digest.is_none() && !is_leased() {
            let labels = self.build_labels(request, &HeaderMap::new()).hashes;
            let (directory, site) = (&self.directory, request.site.name());
            let began_with_tier =
                grantor.map_or_else(|| directory.has_session_lease(), |it| it == Grantor::Tier);
            let fill = ReportedFill { key, site, labels: &labels, requested_ms, began_with_tier };
            on_heap(|| directory.report_fill(fill)).await;
        }
    }
}

/// The result of a purge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PurgeResult {
    /// Whether any node had the URL's object, or was fetching it. Always true if the site's keys
    /// contain more than the URL, since the keys are not known then.
    pub found: bool,
    /// The fence's position.
    pub position: u64,
    /// Nodes that have confirmed the purge.
    pub nodes_acknowledged: u64,
    /// Nodes whose session lease has expired, so that they serve nothing unvalidated.
    pub nodes_expired: u64,
    /// The serials of the pins that have lost objects.
    pub pins: BTreeSet<u64>,
}

impl PurgeResult {
    /// Combines the results of several purges.
    pub fn merge(all: impl IntoIterator<Item = Self>) -> Self {
        all.into_iter().fold(Self::default(), |sum, one| Self {
            found: sum.found || one.found,
            position: sum.position.max(one.position),
            nodes_acknowledged: sum.nodes_acknowledged.max(one.nodes_acknowledged),
            nodes_expired: sum.nodes_expired.max(one.nodes_expired),
            pins: sum.pins.into_iter().chain(one.pins).collect(),
        })
    }
}

impl From<PurgeReply> for PurgeResult {
    fn from(reply: PurgeReply) -> Self {
        Self {
            found: true,
            position: reply.position,
            nodes_acknowledged: reply.nodes_acknowledged.into(),
            nodes_expired: reply.nodes_expired.into(),
            pins: reply.pins.into_iter().collect(),
        }
    }
}

impl Fetcher {
    /// The sweeper that this read path's writes are coordinated with. The node must run it.
    pub fn sweeper(&self) -> Arc<PurgeSweeper> {
        Arc::clone(&self.inner.sweeper)
    }

    /// Purges the URL of that key with all its variants; returns when no node serves it any more.
    ///
    /// # Errors
    /// When the tier could not commit it in time.
    pub async fn purge(
        &self,
        site: &Site,
        key: ObjectKey,
        soft: bool,
    ) -> Result<PurgeResult, RpcError> {
        let found = !site.key.depends_only_on_url() || self.is_known(site, key).await;
        let purges = self.inner.purge_target(site, key).matchers().map(|matcher| async move {
            self.inner.directory.purge(&FenceRule { matcher, soft }).await
        });
        let replies = try_join_all(purges).await?;
        Ok(PurgeResult { found, ..PurgeResult::merge(replies.into_iter().map(PurgeResult::from)) })
    }

    /// Purges the objects that match; returns when no node serves them any more.
    ///
    /// # Errors
    /// When the tier could not commit it in time.
    pub async fn purge_matching(
        &self,
        matcher: Matcher,
        soft: bool,
    ) -> Result<PurgeResult, RpcError> {
        self.inner.directory.purge(&FenceRule { matcher, soft }).await.map(PurgeResult::from)
    }

    /// Makes all nodes drop the object of a key and its variants. Waits less than a second for that.
    pub async fn invalidate(&self, site: &Site, key: ObjectKey) {
        // The fence removes a pinned object, and marks its pins as purged.
        let is_protected = |object| self.inner.store.is_protected(&key, object);
        if !self.inner.store.locate(&key).is_some_and(is_protected)
            && let Err(error) = self.inner.store.remove(&key).await
        {
            tracing::warn!(%error, "an invalidated object could not be removed");
        }
        self.inner
            .directory
            .invalidate(self.inner.purge_target(site, key), Invalidation::Hard)
            .await;
    }

    /// Invalidates a URL after a successful unsafe request (RFC 9111 section 4.4). `is_named` means that
    /// the response only names it, as a form's redirect does. Any visitor can cause that, so a pinned URL
    /// then gets a soft purge, which spares its pin.
    pub async fn invalidate_written(&self, site: &Site, key: ObjectKey, is_named: bool) {
        let lookup = responses::lookup_key(
            &self.inner.secret,
            site,
            &RequestPolicy::default(),
            &key,
            "",
            "",
        );
        let is_pinned = self.inner.directory.find_pinned(&lookup).is_some();
        let kind = if is_pinned && is_named {
            Invalidation::Soft
        } else if is_pinned || on_heap(|| self.inner.is_here_or_at_owner(key)).await {
            return self.invalidate(site, key).await;
        } else {
            Invalidation::IfCached
        };
        self.inner.directory.invalidate(self.inner.purge_target(site, key), kind).await;
    }

    /// The group for work that outlives its request.
    pub(crate) fn tasks(&self) -> &Tasks {
        &self.inner.tasks
    }

    /// Whether any node has the object or is fetching it.
    pub(crate) async fn is_known(&self, site: &Site, key: ObjectKey) -> bool {
        // A purged object may still wait for its removal.
        let stored = self.inner.store.get(&key).await;
        stored.is_some_and(|it| !self.inner.directory.is_purged(it.manifest().head()))
            || on_heap(|| self.inner.is_on_peers(site, key)).await
    }
}

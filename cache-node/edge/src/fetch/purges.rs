//! Removes purged objects from the store, and handles clients' purges of a single URL. The directory
//! knows the fences; the store does not.
//!
//! Invariant: the store's mark never advances beyond the purges that the saved mirror of the pins
//! reflects.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use http::{HeaderMap, StatusCode};
use shoal_http::keys::invalidate::find_linked_object;
use shoal_http::keys::key::{object_key, purged_keys};
use shoal_http::keys::label;
use shoal_http::rights::pinned;
use shoal_http::site::Site;
use shoal_http::upstream::RequestPolicy;
use shoal_proto::wire::v1::PurgeReply;
use shoal_proto::{ObjectHead, ObjectKey, RpcError};

use super::flights::flight::FlightOutcome;
use super::heap::on_heap;
use super::request::types::{BaseRequest, FetchRequest};
use super::{Fetcher, FetcherState};
use crate::directory::{
    FenceRule, FenceVerdict, Grantor, Invalidation, Matcher, PurgePass, ReportedFill, UrlPurge,
};
use crate::tasks::Tasks;

/// Number of keys checked per batch in a pass.
const PASS_BATCH_KEYS: usize = 256;
/// How long fences are collected before a pass over the whole store.
const PASS_PAUSE: Duration = Duration::from_secs(1);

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
    /// to [`Fetcher::apply_fences`], which also marks its pins.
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

impl Fetcher {
    /// Applies new fences to the store for as long as it is polled. Objects named by key are
    /// removed immediately, others in passes over the whole store.
    pub async fn apply_fences(self) {
        let directory = &self.inner.directory;
        let mut fences = directory.watch_fences();
        let (mut keys_upto, mut passed_upto) = (0, 0);
        fences.mark_changed();
        while fences.changed().await.is_ok() {
            let position = *fences.borrow_and_update();
            for key in directory.fences(|fences| fences.keys_after(keys_upto)) {
                self.remove_fenced(vec![key]).await;
            }
            keys_upto = position;
            if !directory.fences(|fences| fences.wants_pass(passed_upto)) {
                continue;
            }
            tokio::time::sleep(PASS_PAUSE).await;
            let checked = self.check_pins().await;
            let pass = {
                let _admissions_blocked = self.inner.admission_lock.write().await;
                directory.fences_mut(|fences| {
                    let checked = checked.filter(|it| !fences.has_gap_after(*it));
                    checked.map(|checked| (fences.begin_pass(), checked))
                })
            };
            match pass {
                Some((Some(pass), checked)) => {
                    passed_upto = pass.upto;
                    self.run_purge_pass(pass, checked).await;
                }
                Some((None, _)) => {}
                None => fences.mark_changed(),
            }
        }
    }

    /// Returns the position up to which this node knows which pins were purged; `None` if the index
    /// does not answer.
    async fn check_pins(&self) -> Option<u64> {
        let directory = &self.inner.directory;
        if !directory.has_pins() && self.inner.store.protected_usage().1 == 0 {
            return Some(u64::MAX);
        }
        directory.update_pins().await.ok().map(|()| directory.pins_checked_position())
    }

    /// `checked` is the result of [`Fetcher::check_pins`].
    async fn run_purge_pass(&self, pass: PurgePass, checked: u64) {
        let directory = Arc::clone(&self.inner.directory);
        let is_fenced =
            move |head: &ObjectHead| directory.fences(|it| it.should_remove(&head.into()));
        if self.inner.store.forget_borrowed_where(is_fenced).await.is_err() {
            return;
        }
        let mut after: Option<ObjectKey> = None;
        let mut removed = 0;
        loop {
            let page = self.inner.store.list(after, PASS_BATCH_KEYS);
            let keys: Vec<_> = page.into_iter().map(|(key, _)| key).collect();
            let Some(last) = keys.last().copied() else { break };
            match self.remove_fenced(keys).await {
                Some(count) => removed += count,
                // Some objects were not checked: keep the fences, so that the next pass starts
                // over.
                None => return,
            }
            after = Some(last);
        }
        let saved = self.inner.directory.save_pins().await;
        // Block admissions, so that no object enters the store between computing the mark and
        // writing it.
        let _admissions_blocked = self.inner.admission_lock.write().await;
        let mark = self.inner.directory.fences_mut(|fences| fences.end_pass(pass));
        if saved.is_ok()
            && let Err(error) = self.inner.store.set_mark(mark.min(checked)).await
        {
            tracing::warn!(%error, "could not save the purge position");
        }
        if removed > 0 {
            tracing::info!(removed, upto = pass.upto, "removed purged objects from the store");
        }
    }

    /// Removes the objects under `keys` that a fence covers. Returns how many were removed, or
    /// `None` if some could not be read or removed.
    pub async fn remove_fenced(&self, keys: Vec<ObjectKey>) -> Option<u64> {
        let directory = Arc::clone(&self.inner.directory);
        // A newer object under the same key is not covered, and stays.
        let store = Arc::clone(&self.inner.store);
        let is_purged = move |head: &ObjectHead| {
            if !directory.fences(|fences| fences.should_remove(&head.into()))
                && !directory.is_purged(head)
            {
                return false;
            }
            if !store.locate(&head.key).is_some_and(|it| store.is_protected(&head.key, it)) {
                return true;
            }
            directory.note_purged(head);
            // A soft purge spares pinned objects: they cannot change, or serve only as a fallback.
            directory.is_pin_purged(head)
        };
        let removed = self.inner.store.remove_where(keys, is_purged).await;
        removed.inspect_err(|error| tracing::warn!(%error, "purged objects were not removed")).ok()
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
        let lookup =
            pinned::lookup_key(&self.inner.secret, site, &RequestPolicy::default(), &key, "", "");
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

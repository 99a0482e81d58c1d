//! Purges on the read path: which objects may be served, which may enter the store, and which have to
//! leave it; and purges of one URL by clients. The directory knows the fences; the store does not.
//!
//! Invariant: no pass over the store begins between the check that admits an object and the moment when
//! the object can be found in the store: a fence is forgotten only after everything it covers was seen.
//! Before an object enters that a fence covers, the store's mark is set back to before that fence.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use shoal_proto::wire::v1::PurgeReply;
use shoal_proto::{ObjectHead, ObjectKey, RpcError};
use tokio::sync::{OwnedRwLockReadGuard, RwLock};

use super::flight::Outcome;
use super::{Fetcher, Inner};
use crate::directory::{FenceTable, Fenced, Pass, Url, Verdict};
use crate::policy::label;
use crate::policy::site::Site;

/// Keys looked at together in a pass.
const PAGE: usize = 256;
/// How long fences are collected before a pass over the whole store.
const PASS_PAUSE: Duration = Duration::from_secs(1);

/// Locked for reading while an object enters the store.
pub(super) type Gate = Arc<RwLock<()>>;

/// Held while one object enters the store.
pub(super) type Admission = OwnedRwLockReadGuard<()>;

impl Inner {
    /// A URL with all its variants, as purges name it.
    fn url(&self, site: &Site, key: ObjectKey) -> Url {
        let variants = label::of_variants(&self.secret, site.name(), &key);
        Url { key, site: site.name().to_owned(), variants }
    }

    /// Whether a flight's object may not answer a request that has just arrived.
    pub(super) fn is_past(&self, outcome: &Outcome) -> bool {
        let Outcome::Found(found) = outcome else { return false };
        match self.directory.verdict(found.head()) {
            Verdict::Clear => false,
            // The policy allows to serve it stale; or the origin has confirmed it, as it confirms
            // everything while the tier cannot be reached.
            Verdict::Stale => !found.is_stale() && self.directory.session_holds(),
            Verdict::Gone => true,
        }
    }

    /// Admits an object to the store; `None` when fences against it may have been forgotten. `vouched`
    /// is the position up to which the index has checked it. An object that a fence covers is admitted
    /// too: it is not served, and [`Inner::expel`] removes it.
    pub(super) async fn admit(&self, head: &ObjectHead, vouched: u64) -> Option<Admission> {
        let admission = self.gate.clone().read_owned().await;
        if self.directory.verdict(head) != Verdict::Gone {
            let admits = |fences: &FenceTable| fences.admits(&head.into(), vouched);
            return self.directory.fences(admits).then_some(admission);
        }
        // It may still be stored when the process ends: the next one has to learn of that fence.
        let mark = self.directory.fences_mut(|fences| fences.let_in(&head.into()));
        match self.store.lower_mark(mark).await {
            Ok(()) => Some(admission),
            Err(error) => {
                tracing::warn!(%error, "how far purges were carried out was not noted");
                None
            }
        }
    }

    /// Removes a stored object that a fence covers; true when it did.
    pub(super) async fn expel(&self, head: &ObjectHead) -> bool {
        let gone = self.directory.verdict(head) == Verdict::Gone;
        if gone {
            let directory = Arc::clone(&self.directory);
            self.remove(head.key, move |head| directory.verdict(head) == Verdict::Gone).await;
        }
        gone
    }

    /// Removes the key's stored object if `which` accepts its head.
    pub(super) async fn remove(
        &self,
        key: ObjectKey,
        which: impl Fn(&ObjectHead) -> bool + Send + 'static,
    ) {
        if let Err(error) = self.store.remove_where(vec![key], which).await {
            tracing::warn!(%error, "an object that is no longer valid could not be removed");
        }
    }
}

impl Fetcher {
    /// Applies new fences to the store, for as long as it is polled: objects whose keys are named leave
    /// at once, the others in passes over the whole store.
    pub async fn hold_fences(self) {
        let directory = &self.inner.directory;
        let mut fences = directory.watch_fences();
        let (mut keys_upto, mut passed_upto) = (0, 0);
        fences.mark_changed();
        while fences.changed().await.is_ok() {
            let position = *fences.borrow_and_update();
            for key in directory.fences(|fences| fences.keys_after(keys_upto)) {
                self.remove_doomed(vec![key]).await;
            }
            keys_upto = position;
            if !directory.fences(|fences| fences.wants_pass(passed_upto)) {
                continue;
            }
            tokio::time::sleep(PASS_PAUSE).await;
            let pass = {
                let _shut = self.inner.gate.write().await;
                directory.fences_mut(FenceTable::begin_pass)
            };
            if let Some(pass) = pass {
                passed_upto = pass.upto;
                self.hold_all(pass).await;
            }
        }
    }

    async fn hold_all(&self, pass: Pass) {
        let mut after: Option<ObjectKey> = None;
        let mut removed = 0;
        loop {
            let page = self.inner.store.list(after, PAGE);
            let keys: Vec<_> = page.into_iter().map(|(key, _)| key).collect();
            let Some(last) = keys.last().copied() else { break };
            match self.remove_doomed(keys).await {
                Some(count) => removed += count,
                // Not everything was seen: the fences stay, and the next pass begins anew.
                None => return,
            }
            after = Some(last);
        }
        // No object enters between the moment when the mark is computed and when it is written.
        let _shut = self.inner.gate.write().await;
        let mark = self.inner.directory.fences_mut(|fences| fences.end_pass(pass));
        if let Err(error) = self.inner.store.set_mark(mark).await {
            tracing::warn!(%error, "how far purges were carried out was not noted");
        }
        if removed > 0 {
            tracing::info!(removed, upto = pass.upto, "purged objects have left the store");
        }
    }

    /// Removes those of the keys' objects that fences cover; returns how many, or `None` when some
    /// could not be read or removed.
    async fn remove_doomed(&self, keys: Vec<ObjectKey>) -> Option<u64> {
        let directory = Arc::clone(&self.inner.directory);
        // A newer object under the same key is not covered, and stays.
        let doomed =
            move |head: &ObjectHead| directory.fences(|fences| fences.doomed(&head.into()));
        let removed = self.inner.store.remove_where(keys, doomed).await;
        removed.inspect_err(|error| tracing::warn!(%error, "purged objects were not removed")).ok()
    }
}

/// The result of a purge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Purged {
    /// Whether any node had the URL's object, or was fetching it. Always true if the site's keys
    /// contain more than the URL, since the keys are not known then.
    pub found: bool,
    /// The fence's position.
    pub position: u64,
    /// Nodes that have confirmed the purge.
    pub nodes_acknowledged: u64,
    /// Nodes whose session lease has expired, so that they serve nothing unvalidated.
    pub nodes_expired: u64,
}

impl Purged {
    /// Combines the results of several purges.
    pub fn together(all: impl IntoIterator<Item = Self>) -> Self {
        all.into_iter().fold(Self::default(), |sum, one| Self {
            found: sum.found || one.found,
            position: sum.position.max(one.position),
            nodes_acknowledged: sum.nodes_acknowledged.max(one.nodes_acknowledged),
            nodes_expired: sum.nodes_expired.max(one.nodes_expired),
        })
    }
}

impl From<PurgeReply> for Purged {
    fn from(reply: PurgeReply) -> Self {
        Self {
            found: true,
            position: reply.position,
            nodes_acknowledged: reply.nodes_acknowledged.into(),
            nodes_expired: reply.nodes_expired.into(),
        }
    }
}

impl Fetcher {
    /// Purges the URL of that key with all its variants; returns when no node serves it any more.
    ///
    /// # Errors
    /// When the tier could not commit it in time.
    pub async fn purge(&self, site: &Site, key: ObjectKey, soft: bool) -> Result<Purged, RpcError> {
        let found = !site.key.is_of_url() || self.is_known(site, key).await;
        let purges = self.inner.url(site, key).matchers().map(|matcher| async move {
            self.inner.directory.purge(&Fenced { matcher, soft }).await
        });
        let replies = try_join_all(purges).await?;
        Ok(Purged { found, ..Purged::together(replies.into_iter().map(Purged::from)) })
    }

    /// Invalidates a URL after a successful unsafe request (RFC 9111 section 4.4): no node serves its
    /// object, or a variant of it, from here on.
    pub async fn invalidate(&self, site: &Site, key: ObjectKey) {
        if let Err(error) = self.inner.store.remove(&key).await {
            tracing::warn!(%error, "an invalidated object could not be removed");
        }
        if let Err(error) = self.inner.directory.invalidate(self.inner.url(site, key)).await {
            tracing::warn!(%error, "an invalidation did not reach the tier");
        }
    }

    /// Whether any node has the object or is fetching it.
    pub(super) async fn is_known(&self, site: &Site, key: ObjectKey) -> bool {
        self.inner.store.holding(&key).is_some()
            || self.inner.directory.is_known(key, site.name()).await
    }
}

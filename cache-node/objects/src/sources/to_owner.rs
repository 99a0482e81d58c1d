//! Publishes stored objects, and stores small ones on other nodes.
//!
//! A node without spare room keeps its fill in memory, and only the key's owner writes it.
//! With spare room, the node writes it too, and others take further copies.
//!
//! Invariants: an object is published only once it is on a disk. If the owner does not accept it,
//! this node writes it to its own disk. Only the stored response is sent, never a request.

use std::sync::Arc;

use shoal_base::heap::on_heap;
use shoal_proto::wire::v1::ExchangeKind;
use shoal_proto::{Manifest, NodeId, ObjectHead, ObjectKey};
use shoal_store::StoredObject;
use shoal_tier::directory::{FenceVerdict, GrantedLease};

use crate::copies::is_sent_inline;
use crate::engine::Engine;
use crate::flights::job::FlightJob;

/// Maximum attempts to publish an object. If all fail, the tier does not learn of it.
const PUBLISH_TRIES: u32 = 3;

/// Publishes the object that a flight has stored, and gives other nodes their copies.
pub(crate) struct ObjectPublisher<'a> {
    engine: &'a Arc<Engine>,
    key: ObjectKey,
    lease: Option<GrantedLease>,
    may_batch: bool,
}

impl<'a> ObjectPublisher<'a> {
    pub(crate) fn new(job: &'a FlightJob) -> Self {
        // An origin that has shown this client another version may do so for the next, who needs the lease.
        let has_replaced = job.known.stale.is_some() || job.request.avoid.is_some();
        let may_be_personal = has_replaced && job.request.site.origin_authorizes();
        Self { engine: &job.engine, key: job.key(), lease: job.lease, may_batch: !may_be_personal }
    }

    /// Publishes a filled object. Also replicates it if it is small and its length was announced.
    pub(super) async fn place_filled(&self, stored: &Arc<StoredObject>, announced: &ObjectHead) {
        if stored.is_borrowed() {
            return on_heap(|| self.publish_borrowed(stored)).await;
        }
        if is_sent_inline(announced) && self.lease.is_some() {
            self.engine.copies.replicate(stored);
        }
        self.publish(stored.manifest()).await;
    }

    /// Publishes a validated object, and renews the owner's copy.
    pub(super) async fn place_validated(&self, stored: &Arc<StoredObject>) {
        let renew = async {
            let owner = self.engine.search.find_other_owner(&self.key)?;
            self.engine.copies.send_manifest(&owner, stored).await.then_some(owner.id)
        };
        if !stored.is_borrowed() {
            tokio::join!(renew, self.publish(stored.manifest()));
        } else if let holder @ Some(_) = renew.await {
            self.publish_for(holder, stored.manifest()).await;
        } else {
            self.publish_borrowed(stored).await;
        }
    }

    async fn publish_borrowed(&self, stored: &Arc<StoredObject>) {
        let holder = self.store_at_owner(stored).await;
        if holder.is_some()
            || on_heap(|| self.engine.gate.keep_on_disk(Arc::clone(stored))).await.is_some()
        {
            self.publish_for(holder, stored.manifest()).await;
        }
    }

    async fn store_at_owner(&self, stored: &StoredObject) -> Option<NodeId> {
        let owner = self.engine.search.find_other_owner(&self.key)?;
        self.engine
            .copies
            .send_object(&owner, stored, ExchangeKind::FirstCopy)
            .await
            .then_some(owner.id)
    }

    /// Publishes a stored object to the tier, which ends the lease. Removes the object again if a
    /// purge covers it.
    pub(crate) async fn publish(&self, manifest: &Manifest) {
        self.publish_for(None, manifest).await;
    }

    /// Like [`ObjectPublisher::publish`], for an object that `holder` may have stored instead of this node.
    pub(super) async fn publish_for(&self, holder: Option<NodeId>, manifest: &Manifest) {
        for _ in 0..PUBLISH_TRIES {
            let published =
                self.engine.directory.publish_with(holder, self.lease, manifest, self.may_batch);
            let refused = match published.await {
                Ok(published) => !published,
                Err(error) => {
                    tracing::warn!(%error, "an object was not published");
                    continue;
                }
            };
            if refused {
                tracing::info!("a purge arrived while the object was filled");
                if self.engine.directory.verdict(manifest.head()) != FenceVerdict::Stale
                    && !self.engine.gate.is_kept_file(manifest.head())
                {
                    let position = manifest.head().fence_position;
                    let as_old = move |head: &ObjectHead| head.fence_position <= position;
                    on_heap(|| self.engine.gate.remove(self.key, as_old)).await;
                }
            }
            return;
        }
    }
}

//! The results of purges, and the invalidation of the URLs that clients write to.

pub(crate) mod accepted;
pub(crate) mod withdrawal;

use std::collections::BTreeSet;
use std::sync::Arc;

use shoal_base::heap::on_heap;
use shoal_http::pins::responses;
use shoal_http::site::Site;
use shoal_http::upstream::RequestPolicy;
use shoal_proto::ObjectKey;
use shoal_proto::wire::v1::PurgeReply;
use shoal_store::Store;
use shoal_tier::directory::{Directory, Invalidation};

use crate::engine::Basics;
use crate::inventory::Inventory;
use crate::owner::Owners;
use crate::sources::purge_duties::purge_target;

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

/// Invalidates objects on all nodes.
pub struct Purges {
    store: Arc<Store>,
    directory: Arc<Directory>,
    secret: [u8; 32],
    owners: Arc<Owners>,
    inventory: Arc<Inventory>,
}

impl Purges {
    pub(crate) fn new(
        setup: &Basics,
        owners: &Arc<Owners>,
        inventory: &Arc<Inventory>,
    ) -> Arc<Self> {
        Arc::new(Self {
            store: Arc::clone(&setup.store),
            directory: Arc::clone(&setup.directory),
            secret: setup.secret,
            owners: Arc::clone(owners),
            inventory: Arc::clone(inventory),
        })
    }

    /// Makes all nodes drop the object of a key and its variants. Waits less than a second for that.
    pub async fn invalidate(&self, site: &Site, key: ObjectKey) {
        // The fence removes a pinned object, and marks its pins as purged.
        let is_protected = |object| self.store.is_protected(&key, object);
        if !self.store.locate(&key).is_some_and(is_protected)
            && let Err(error) = self.store.remove(&key).await
        {
            tracing::warn!(%error, "an invalidated object could not be removed");
        }
        self.directory.invalidate(purge_target(&self.secret, site, key), Invalidation::Hard).await;
    }

    /// Invalidates a URL after a successful unsafe request (RFC 9111 section 4.4). `is_named` means that
    /// the response only names it, as a form's redirect does. Any visitor can cause that, so a pinned URL
    /// then gets a soft purge, which spares its pin.
    pub async fn invalidate_written(&self, site: &Site, key: ObjectKey, is_named: bool) {
        let lookup =
            responses::lookup_key(&self.secret, site, &RequestPolicy::default(), &key, "", "");
        let is_pinned = self.directory.find_pinned(&lookup).is_some();
        let kind = if is_pinned && is_named {
            Invalidation::Soft
        } else if is_pinned
            // A region may have a copy that this cluster has evicted.
            || !site.regions.is_empty()
            || on_heap(|| self.owners.is_here_or_at_owner(key)).await
        {
            return self.invalidate(site, key).await;
        } else {
            Invalidation::IfCached
        };
        self.directory.invalidate(purge_target(&self.secret, site, key), kind).await;
    }
}

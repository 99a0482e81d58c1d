//! Reports what this node and the cluster have. Nothing here fetches from an origin or opens a response.

use std::sync::Arc;

use shoal_base::heap::on_heap;
use shoal_http::site::Site;
use shoal_proto::{Manifest, ObjectHead, ObjectKey};
use shoal_store::{Store, StoredObject};
use shoal_swarm::Peers;
use shoal_tier::directory::Directory;

use crate::engine::Basics;
use crate::flights::flight::Flights;
use crate::gate::Gate;
use crate::request::want::Want;
use crate::search::PeerSearch;

/// An object of this node's store. Its content stays readable while this value exists.
pub struct HeldObject(pub(crate) Arc<StoredObject>);

impl HeldObject {
    /// Its head, length and identifiers.
    pub fn manifest(&self) -> &Manifest {
        self.0.manifest()
    }
}

/// Looks up objects by their keys.
pub struct Inventory {
    store: Arc<Store>,
    directory: Arc<Directory>,
    peers: Peers,
    gate: Arc<Gate>,
    search: Arc<PeerSearch>,
    flights: Arc<Flights>,
}

impl Inventory {
    pub(crate) fn new(
        setup: &Basics,
        gate: &Arc<Gate>,
        search: &Arc<PeerSearch>,
        flights: &Arc<Flights>,
    ) -> Arc<Self> {
        Arc::new(Self {
            store: Arc::clone(&setup.store),
            directory: Arc::clone(&setup.directory),
            peers: setup.peers.clone(),
            gate: Arc::clone(gate),
            search: Arc::clone(search),
            flights: Arc::clone(flights),
        })
    }

    /// This node's object under a key, fresh or not. The lookup does not count as a use.
    pub async fn find_stored(&self, key: &ObjectKey) -> Option<HeldObject> {
        self.store.get_uncounted(key).await.map(HeldObject)
    }

    /// Whether this node's store has all of the key's object, fresh or not.
    pub fn has_whole_object(&self, key: &ObjectKey) -> bool {
        self.store.whole_length(key).is_some()
    }

    /// Whether this node has an object under the key, but not all of its chunks.
    pub fn lacks_chunks(&self, key: &ObjectKey) -> bool {
        self.store.holding(key).is_some_and(|(_, held)| held.is_some())
    }

    /// Whether no node has or fetches the variant that a request selects.
    pub async fn is_unrequested(&self, want: &Want) -> bool {
        let growing = self.flights.growing(&want.key).map(|(live, _)| live);
        let stored = self.store.get_uncounted(&want.key).await;
        let known = stored.as_ref().map(|it| it.manifest().head());
        let key = known
            .or(growing.as_ref().map(|live| &**live.head()))
            .filter(|head| !self.gate.selects_whole(head, want))
            .and_then(|other| self.gate.variant_key(&want.key, other, want))
            .unwrap_or(want.key);
        !self.flights.has(&key) && !self.is_known(&want.site, key).await
    }

    /// The body of a small object that the cluster has, whatever its age. Nothing is checked, so it may
    /// only be used to find what a purge covers.
    pub async fn find_body_to_purge(&self, site: &Site, key: ObjectKey) -> Option<Vec<u8>> {
        if let Some(stored) = self.store.get(&key).await
            && stored.manifest().chunk_count() == 1
            && let Ok((body, _)) = stored.read_chunk(0).await
        {
            return Some(body.to_vec());
        }
        let (_, holders, _) = self.search.find_holders(site, key).await?;
        for node in &holders.nodes {
            if let Ok((_, Some(body))) = self.peers.manifest(node, key, holders.object).await {
                return Some(body.to_vec());
            }
        }
        None
    }

    /// Whether any node has the object or is fetching it.
    pub async fn is_known(&self, site: &Site, key: ObjectKey) -> bool {
        // A purged object may still wait for its removal.
        let stored = self.store.get_uncounted(&key).await;
        stored.is_some_and(|it| !self.directory.is_purged(it.manifest().head()))
            || on_heap(|| self.search.is_on_peers(site, key)).await
    }

    /// Whether the whole part with that key is stored or borrowed here.
    pub(crate) fn has_part(&self, key: &ObjectKey) -> bool {
        self.has_whole_object(key) || self.store.has_borrowed(key)
    }

    /// The head of a key's object, here or on another node, unless a purge covers it.
    pub async fn find_head(&self, site: &Site, key: ObjectKey) -> Option<Arc<ObjectHead>> {
        let is_kept = |head: &Arc<ObjectHead>| !self.directory.is_purged(head);
        let own = self.store.get(&key).await.map(|it| it.manifest().shared_head()).filter(is_kept);
        if own.is_some() {
            return own;
        }
        let (manifest, ..) = self.search.find_peer_manifest(site, key).await?;
        Some(manifest.shared_head()).filter(is_kept)
    }
}

//! *Memos*: small objects that nodes write themselves, such as records and aborted downloads.
//! All nodes can find them, they survive restarts, and purges cover them.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream;
use http::StatusCode;
use shoal_base::clock;
use shoal_http::site::Site;
use shoal_proto::manifest::chunk_size_for;
use shoal_proto::{Freshness, Labels, ObjectHead, ObjectId, ObjectKey};

use crate::engine::Engine;
use crate::flights::holders::ObjectHolders;
use crate::flights::start::put;
use crate::request::want::Want;

/// Most holders from which one memo is requested.
const HOLDERS_MAX: usize = 3;
/// A label that no purge names. An object without labels would match all of them.
const UNPURGED_LABEL: u64 = 1;

/// A memo that is about to be stored.
pub struct NewMemo {
    /// Its content.
    pub body: Bytes,
    /// When it was made, in Unix milliseconds.
    pub at_ms: u64,
    /// How long it is fresh.
    pub lifetime_ms: u64,
    /// Only later purges cover it.
    pub fence_position: u64,
    /// The labels by which purges match it.
    pub labels: Labels,
}

/// Reads and writes memos. Cheap to clone.
#[derive(Clone)]
pub struct Memos {
    engine: Arc<Engine>,
}

impl Memos {
    pub(crate) fn new(engine: &Arc<Engine>) -> Self {
        Self { engine: Arc::clone(engine) }
    }

    /// This node's memo under a key.
    pub async fn read_own_memo(&self, key: ObjectKey) -> Option<(ObjectId, Bytes)> {
        let stored = self.engine.store.get(&key).await;
        let stored =
            stored.filter(|it| self.engine.gate.collect_facts(it.manifest().head()).is_clear())?;
        Some((stored.object_id(), stored.read_chunk(0).await.ok()?.0))
    }

    /// The memo that the index names, unless that is the object `known`.
    pub async fn read_peer_memo(
        &self,
        site: &Site,
        key: ObjectKey,
        known: Option<ObjectId>,
    ) -> Option<Bytes> {
        let (_, ObjectHolders { object, nodes, .. }, checked_position) =
            self.engine.search.find_holders(site, key).await?;
        if known == Some(object) {
            return None;
        }
        for node in nodes.iter().take(HOLDERS_MAX) {
            if let Ok((manifest, Some(body))) = self.engine.peers.manifest(node, key, object).await
                && self.engine.gate.collect_facts(manifest.head()).is_clear()
                && self
                    .engine
                    .directory
                    .fences(|fences| fences.admits(&manifest.head().into(), checked_position))
            {
                return Some(body);
            }
        }
        None
    }

    /// Stores and publishes a memo under the key of `request`, and requests its copies.
    pub async fn store_memo(&self, request: Want, memo: NewMemo) {
        let NewMemo { body, at_ms, lifetime_ms, fence_position, labels } = memo;
        let key = request.key;
        let (_, Some(flight)) = self.engine.flights.join(key, true) else { return };
        let length = Some(body.len() as u64);
        let head = ObjectHead {
            key,
            site: request.site.name().to_owned(),
            status: StatusCode::OK.as_u16(),
            headers: Vec::new(),
            length,
            chunk_size: chunk_size_for(length),
            freshness: Freshness {
                response_time_ms: at_ms,
                lifetime_ms,
                never_stale: true,
                ..Freshness::default()
            },
            fence_position,
            labels,
        };
        let Ok(job) =
            put(&self.engine, flight, request, head, Box::pin(stream::iter([Ok(body)]))).await
        else {
            return;
        };
        if let Some(stored) = self.engine.store.get(&key).await {
            job.request_copies(Some(stored.object_id()));
        }
    }

    /// The memos under a key: this node's, and another one if the index names it.
    pub async fn find_memos(&self, site: &Site, key: ObjectKey) -> Vec<Bytes> {
        let own = self.read_own_memo(key).await;
        let other = self.read_peer_memo(site, key, own.as_ref().map(|(id, _)| *id)).await;
        own.map(|(_, body)| body).into_iter().chain(other).collect()
    }

    /// Stores a memo that only a purge of its whole site covers.
    pub async fn add_memo(&self, site: Arc<Site>, key: ObjectKey, body: Bytes, lifetime_ms: u64) {
        let request = Want::new(site, Arc::default(), key, String::new(), String::new());
        let fence_position = self.engine.directory.fence_position();
        let at_ms = clock::unix_ms();
        let labels = Labels { hashes: vec![UNPURGED_LABEL], every_tag: false };
        let memo = NewMemo { body, at_ms, lifetime_ms, fence_position, labels };
        self.store_memo(request, memo).await;
    }
}

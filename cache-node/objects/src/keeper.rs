//! Keeps objects on this node's disk for pins and prefetches, whose bytes reach no client.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use shoal_base::clock;
use shoal_base::heap::on_heap;
use shoal_http::caching::parts::{self, ObjectPart};
use shoal_http::pins::responses::merge_labels;
use shoal_message::BodyStream;
use shoal_proto::{ObjectHead, ObjectId, ObjectKey};

use crate::engine::Engine;
use crate::flights::flight::wait_for_outcome;
use crate::flights::start::put;
use crate::inventory::HeldObject;
use crate::request::error::Result;
use crate::request::want::Want;
use crate::sources::from_store::build_labels;

/// How long an object may take to be stored after its last byte, and how often that is checked.
const STORE_WAIT: Duration = Duration::from_secs(60);

const STORE_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Most attempts to store a response that another pin stores at the same time.
const STORE_ATTEMPTS_MAX: u32 = 3;

/// Makes sure that objects are whole and on this node's disk. Cheap to clone.
#[derive(Clone)]
pub struct ObjectKeeper {
    engine: Arc<Engine>,
}

impl ObjectKeeper {
    pub(crate) fn new(engine: &Arc<Engine>) -> Self {
        Self { engine: Arc::clone(engine) }
    }

    /// The object that this node has under a key.
    pub fn locate(&self, key: &ObjectKey) -> Option<ObjectId> {
        self.engine.store.locate(key)
    }

    /// Whether the key's object is whole and undamaged. Otherwise reading it completes or repairs it.
    pub fn is_intact(&self, key: &ObjectKey) -> bool {
        self.engine.store.whole_length(key).is_some() && !self.engine.store.is_damaged(key)
    }

    /// Waits for the end of the key's body, and keeps the object on disk. `None` if it is incomplete or
    /// in parts, or has no room.
    pub async fn keep_whole(&self, key: &ObjectKey) -> Option<HeldObject> {
        if let Some((live, _)) = self.engine.flights.growing(key) {
            // The sender exists as long as the object.
            let _ = live.watch().wait_for(|progress| progress.end.is_some()).await;
        }
        let stored = self.engine.store.get(key).await;
        let stored =
            stored.filter(|it| it.is_whole() && parts::total(it.manifest().head()).is_none())?;
        on_heap(|| self.engine.gate.keep_on_disk(stored)).await.map(HeldObject)
    }

    /// Stores and publishes a pin's snapshot of the response to `request`, unless this node has it already.
    ///
    /// # Errors
    /// When the body breaks off, is purged or has no room.
    pub async fn put_snapshot(
        &self,
        request: &Want,
        mut head: ObjectHead,
        body: BodyStream,
    ) -> Result<HeldObject, String> {
        let engine = &self.engine;
        let key = head.key;
        if engine.store.is_damaged(&key) {
            engine.store.remove(&key).await.map_err(|error| error.to_string())?;
        }
        for _ in 0..STORE_ATTEMPTS_MAX {
            let stored = engine.store.get(&key).await;
            if let Some(stored) =
                stored.filter(|it| it.is_whole() && engine.gate.is_current(it.manifest().head()))
            {
                return Ok(HeldObject(stored));
            }
            let (mut outcome, flight) = engine.flights.join(key, true);
            let Some(flight) = flight else {
                wait_for_outcome(&mut outcome).await;
                let _ = outcome.wait_for(|_| false).await;
                continue;
            };
            let own = Want::new(
                Arc::clone(&request.site),
                Arc::default(),
                key,
                request.target.clone(),
                request.client_authority.clone(),
            );
            head.labels =
                merge_labels(build_labels(&engine.secret, &own, &HeaderMap::new()), &head.labels);
            let _job = put(engine, flight, own, head, body).await.map_err(|error| {
                format!("{error}; the called node's store needs room for twice the file")
            })?;
            let stored = engine.store.get(&key).await.filter(|it| it.is_whole()).map(HeldObject);
            return stored
                .ok_or_else(|| "the response broke off, was purged, or did not fit".to_owned());
        }
        Err("another request keeps storing the same response; try again".to_owned())
    }

    /// Waits until an object whose body was read is stored; returns its parts' keys and its own.
    ///
    /// # Errors
    /// When the store has not kept it.
    pub async fn wait_until_whole(&self, key: ObjectKey) -> Result<Vec<ObjectKey>, String> {
        let begun = clock::monotonic();
        while clock::since(begun) < STORE_WAIT {
            // Read first: an object is stored before its flight and its growth end.
            let is_arriving = self.is_arriving(&key);
            if let Some(stored) = self.engine.store.get(&key).await {
                let parts = list_parts(stored.manifest().head());
                let mut keys: Vec<_> =
                    parts.iter().map(|part| part.key(&self.engine.secret, &key)).collect();
                let inventory = &self.engine.inventory;
                if stored.is_whole() && keys.iter().all(|part| inventory.has_whole_object(part)) {
                    let Some(_) = on_heap(|| self.engine.gate.keep_on_disk(stored)).await else {
                        break;
                    };
                    keys.push(key);
                    self.engine.store.mark_prefetched(keys.clone()).await;
                    return Ok(keys);
                }
            }
            if !is_arriving {
                break;
            }
            tokio::time::sleep(STORE_CHECK_INTERVAL).await;
        }
        Err("the node received it, but did not keep it; check the node's store.budget".to_owned())
    }

    /// The object that is stored under a key, and how many bytes of its chunks or parts are missing.
    pub async fn missing_bytes(&self, key: &ObjectKey) -> Option<(ObjectId, u64)> {
        let stored = self.engine.store.get(key).await?;
        let manifest = stored.manifest();
        let id = stored.object_id();
        if parts::total(manifest.head()).is_none() {
            let absent = (0..manifest.chunk_count()).filter(|chunk| !stored.has_chunk(*chunk));
            return Some((id, absent.map(|chunk| u64::from(manifest.chunk_length(chunk))).sum()));
        }
        let Engine { inventory, secret, .. } = &*self.engine;
        let absent = list_parts(manifest.head())
            .into_iter()
            .filter(|part| !inventory.has_whole_object(&part.key(secret, key)));
        let bytes = absent.map(|part| part.range()).map(|range| range.end - range.start).sum();
        Some((id, bytes))
    }

    /// Whether this node is still fetching the key.
    fn is_arriving(&self, key: &ObjectKey) -> bool {
        let flights = &self.engine.flights;
        flights.has(key) || flights.growing(key).is_some_and(|(live, _)| live.end().is_none())
    }
}

/// The parts of an object; none if it is stored whole.
fn list_parts(head: &ObjectHead) -> Vec<ObjectPart> {
    let Some(total) = parts::total(head) else { return Vec::new() };
    let whole = parts::whole(head);
    parts::covering(&(0..total))
        .filter_map(|number| ObjectPart::from_head(&whole, number))
        .collect()
}

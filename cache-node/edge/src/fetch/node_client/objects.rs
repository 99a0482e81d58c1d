//! What prefetches and pins need from the read path besides responses: keys, the progress of fills,
//! and a way into the store. They have no other access to flights.

use std::sync::Arc;

use http::HeaderMap;
use shoal_http::keys::resolved_url::ResolvedUrl;
use shoal_http::pins::responses::merge_labels;
use shoal_proto::{ObjectHead, ObjectKey};

use super::NodeClient;
use crate::fetch::flights::flight::wait_for_outcome;
use crate::fetch::flights::job::FlightJob;
use crate::fetch::heap::on_heap;
use crate::fetch::pinned::guests::GuestProof;
use crate::fetch::request::types::{BodyStream, FetchRequest};
use crate::store::StoredObject;

/// Most attempts to store a response that another pin stores at the same time.
const STORE_ATTEMPTS_MAX: u32 = 3;

impl NodeClient {
    /// The key by which pins list the response to a URL.
    pub fn derive_pin_lookup(&self, url: &ResolvedUrl) -> ObjectKey {
        self.lookup_key(&self.describe_named(url))
    }

    /// The key by which pins list the response to a request.
    pub(crate) fn lookup_key(&self, request: &FetchRequest) -> ObjectKey {
        self.fetcher.inner.lookup_key(request)
    }

    /// The key by which pins list the registry's repository of a request, if it has one.
    pub(crate) fn repository_key(&self, request: &FetchRequest) -> Option<ObjectKey> {
        self.fetcher.inner.repository_key(request)
    }

    /// Whether the origin authorises each client, and shows this response to an anonymous one.
    pub(crate) async fn is_public(
        &self,
        request: &FetchRequest,
        head: &ObjectHead,
        proof: GuestProof,
    ) -> Result<bool, String> {
        self.fetcher.inner.is_public(request, head, proof).await
    }

    /// Whether this node is still fetching the key.
    pub(crate) fn is_arriving(&self, key: &ObjectKey) -> bool {
        let flights = &self.fetcher.inner.flights;
        flights.has(key) || flights.growing(key).is_some_and(|(live, _)| live.end().is_none())
    }

    /// Waits for the end of the body that this node receives under the key, if there is one.
    pub(crate) async fn wait_while_growing(&self, key: &ObjectKey) {
        if let Some((live, _)) = self.fetcher.inner.flights.growing(key) {
            // The sender exists as long as the object.
            let _ = live.watch().wait_for(|progress| progress.end.is_some()).await;
        }
    }

    /// Whether this node has the part of a large file under this key.
    pub(crate) fn has_part(&self, key: &ObjectKey) -> bool {
        self.fetcher.inner.has_part(key)
    }

    /// Writes a memory-only copy to disk; `None` if that fails.
    pub(crate) async fn keep_on_disk(
        &self,
        stored: Arc<StoredObject>,
    ) -> Option<Arc<StoredObject>> {
        self.fetcher.inner.keep_on_disk(stored).await
    }

    /// Stores and publishes a pinned response, unless this node has it already.
    pub(crate) async fn store_pinned(
        &self,
        request: &FetchRequest,
        mut head: ObjectHead,
        body: BodyStream,
    ) -> Result<Arc<StoredObject>, String> {
        let inner = &self.fetcher.inner;
        let key = head.key;
        if inner.store.is_damaged(&key) {
            inner.store.remove(&key).await.map_err(|error| error.to_string())?;
        }
        for _ in 0..STORE_ATTEMPTS_MAX {
            let stored = inner.store.get(&key).await;
            if let Some(stored) =
                stored.filter(|it| it.is_whole() && inner.is_current(it.manifest().head()))
            {
                return Ok(stored);
            }
            let (mut outcome, flight) = inner.flights.join(key, true);
            let Some(flight) = flight else {
                wait_for_outcome(&mut outcome).await;
                let _ = outcome.wait_for(|_| false).await;
                continue;
            };
            let own = FetchRequest::new(
                Arc::clone(&request.site),
                Arc::default(),
                key,
                request.target.clone(),
                request.client_authority.clone(),
            );
            let mut job = FlightJob::new(inner, own, flight);
            head.labels = inner.directory.fit_labels(merge_labels(
                inner.build_labels(&job.request, &HeaderMap::new()),
                &head.labels,
            ));
            let partial = inner.store.begin(head).await.map_err(|error| {
                format!("{error}; the called node's store needs room for twice the file")
            })?;
            on_heap(|| job.store_body(partial, body)).await;
            let stored = inner.store.get(&key).await.filter(|it| it.is_whole());
            return stored
                .ok_or_else(|| "the response broke off, was purged, or did not fit".to_owned());
        }
        Err("another request keeps storing the same response; try again".to_owned())
    }
}

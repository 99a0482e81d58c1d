//! Prefetches: an object is fetched as if a client had requested it. Requests that arrive meanwhile,
//! here or on other nodes, wait for the same fill.

use std::sync::Arc;

use futures::StreamExt;
use http::HeaderMap;
use shoal_http::caching::parts::{self, ObjectPart};
use shoal_http::config::forwarded::ClientEndpoint;
use shoal_http::keys::key::object_key;
use shoal_http::upstream;
use shoal_proto::{ObjectId, ObjectKey};
use shoal_swarm::{PrefetchJob, Source};
use tokio::sync::{Semaphore, mpsc};

use super::{FetchRequest, Fetched, Fetcher, Lookup};

/// Maximum number of concurrent prefetches.
const PREFETCHES_MAX: usize = 16;
/// Maximum number of queued prefetch requests.
pub const PREFETCH_QUEUE_MAX: usize = 256;

impl Fetcher {
    /// Fetches the objects that other nodes request, for as long as it is polled.
    pub async fn take_prefetches(self, mut requests: mpsc::Receiver<PrefetchJob>) {
        let slots = Arc::new(Semaphore::new(PREFETCHES_MAX));
        while let Some(PrefetchJob { source, done }) = requests.recv().await {
            let Ok(slot) = slots.clone().acquire_owned().await else { return };
            let fetcher = self.clone();
            self.inner.tasks.spawn("prefetch", async move {
                // The node that requested it may be gone.
                let _ = done.send(fetcher.prefetch(source).await);
                drop(slot);
            });
        }
    }

    /// Fetches an object with all its parts. Returns the number of body bytes fetched, or 0 if it
    /// was already stored.
    ///
    /// # Errors
    /// When the object cannot be fetched or stored.
    pub async fn prefetch(&self, source: Source) -> Result<u64, String> {
        let site = self.inner.sites.with(|sites| sites.get(&source.site));
        let site = site.map(|site| site.for_target(&source.target));
        let site = site.ok_or_else(|| "the node does not know the site".to_owned())?;
        if site.bypass {
            return Err("the site does not cache it".to_owned());
        }
        let target = site.key.target(&source.target).into_owned();
        let secret = &self.inner.secret;
        let url = object_key(secret, &site, &source.authority, &target);
        let none = HeaderMap::new();
        let front =
            ClientEndpoint { address: None, secure: source.secure, authority: &source.authority };
        let headers = site.forwarded.headers(HeaderMap::new(), &none, front, true);
        let key = site.key.key(secret, url, &none, source.secure);
        let policy = upstream::classify(&site, &target, &none).into();
        let request = FetchRequest {
            headers,
            ..FetchRequest::new((site, policy), key, target, source.authority).in_background()
        };
        let locator = self.inner.find_locator(&request).await.map_err(|error| error.to_string())?;
        let request = request.with_locator(secret, locator);
        let before = self.missing_bytes(&request.key).await;
        // Prefetched bytes reach no client, so no permission is needed.
        let object = match self.read(request).await.map_err(|error| error.to_string())? {
            Fetched::Object(object) => object,
            Fetched::Pass(response) => {
                return Err(format!("the response, {}, may not be stored", response.status));
            }
        };
        if object.head.status >= 400 {
            return Err(format!("the origin answers {}", object.head.status));
        }
        let key = object.head.key;
        let same = |missing: &(ObjectId, u64)| self.inner.store.locate(&key) == Some(missing.0);
        let absent = match object.lookup {
            Lookup::Hit | Lookup::Stale(_) => self.missing_bytes(&key).await,
            _ => before.filter(same),
        };
        let absent = absent.map(|(_, bytes)| bytes);
        if absent == Some(0) {
            return Ok(0);
        }
        let (mut body, mut bytes) = (object.body(None), 0);
        while let Some(piece) = body.next().await {
            bytes += piece.map_err(|error| error.to_string())?.len() as u64;
        }
        Ok(absent.unwrap_or(bytes))
    }

    /// The object that is stored under a key, and how many bytes of its chunks or parts are missing.
    async fn missing_bytes(&self, key: &ObjectKey) -> Option<(ObjectId, u64)> {
        let stored = self.inner.store.get(key).await?;
        let (manifest, id) = (stored.manifest(), stored.object_id());
        if parts::total(manifest.head()).is_none() {
            let absent = (0..manifest.chunk_count()).filter(|chunk| !stored.has_chunk(*chunk));
            return Some((id, absent.map(|chunk| u64::from(manifest.chunk_length(chunk))).sum()));
        }
        let whole = parts::whole(manifest.head());
        let numbers = parts::covering(&(0..whole.length.unwrap_or(0)));
        let absent = numbers
            .filter_map(|number| ObjectPart::from_head(&whole, number))
            .filter(|part| !self.inner.has_part(&part.key(&self.inner.secret, key)));
        let bytes = absent.map(|part| part.range()).map(|range| range.end - range.start).sum();
        Some((id, bytes))
    }
}

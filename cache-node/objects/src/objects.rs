//! The requests that the engine answers.

use std::sync::Arc;

use http::{HeaderMap, Method};
use shoal_base::metrics::StaleReason;
use shoal_http::site::Site;
use shoal_message::OriginResponse;
use shoal_proto::ObjectId;
use shoal_store::{FileRead, Hit};

use crate::by_key::read_key;
use crate::compressed::serve::select_coding;
use crate::engine::Engine;
use crate::kept_files::read_kept_file;
use crate::pinned::find_pinned_object;
use crate::ranges::offered::{Candidate, store_offered_response};
use crate::request::attempt::Attempt;
use crate::request::classified::ClassifiedResponse;
use crate::request::error::Result;
use crate::request::origin_response::fetch_as_client;
use crate::request::want::{HitQuery, Want};
use crate::response::fetched::{Fetched, FetchedObject};
use crate::response::found::LookupResult;
use crate::source::Source;
use crate::sources::from_store::find_hit;
use crate::sources::individual::{apply_lifetime, fetch_individually, pass_request};

/// Gets objects from the store, from other nodes or from their source. Cheap to clone.
///
/// It checks freshness, purges and variants, but no permission: the caller decides whether its client
/// may get an object.
#[derive(Clone)]
pub struct Objects {
    engine: Arc<Engine>,
}

impl Objects {
    pub(crate) fn new(engine: &Arc<Engine>) -> Self {
        Self { engine: Arc::clone(engine) }
    }

    /// The response to a request if it is fresh, and whole in memory or a small file in the page
    /// cache. Never waits. For `None`, call [`Objects::get`]. If `read` is then set, a small object on
    /// disk may be the response: the caller can instead finish that read, and ask again.
    #[inline]
    pub fn hit(&self, query: &HitQuery<'_>, read: &mut Option<FileRead>) -> Option<Hit> {
        find_hit(&self.engine, query, read)
    }

    /// Waits for the disk on behalf of [`Objects::hit`]; `None` if the read has failed.
    pub async fn finish_read(&self, read: FileRead) -> Option<FileRead> {
        self.engine.store.finish_read(read).await
    }

    /// The hit that a request with these headers gets for `original`: its compressed copy, or the
    /// original itself. `None` if the copy is not in memory; [`Objects::get`] then loads or obtains it.
    #[inline]
    pub fn select_coding(&self, site: &Site, headers: &HeaderMap, original: Hit) -> Option<Hit> {
        select_coding(&self.engine, site, headers, original)
    }

    /// Whether this node serves the site's fresh copies without a validation.
    pub fn trusts_copies(&self, site: &Site) -> bool {
        self.engine.gate.trusts_copies(site)
    }

    /// Tries the store, the key's owner, other nodes and then the source. Concurrent requests share
    /// one fetch.
    ///
    /// # Errors
    /// When the origin is needed and gives no usable response, or the request is
    /// [declined](crate::FetchError::is_declined).
    pub fn get(
        &self,
        want: Want,
        source: Arc<dyn Source>,
    ) -> impl Future<Output = Result<Fetched>> {
        read_key(&self.engine, Attempt::new(want, source))
    }

    /// Like [`Objects::get`] after the origin has failed for this `reason`: accepts a copy within
    /// `stale-if-error`, and never passes the request to the origin.
    ///
    /// # Errors
    /// [`FetchError::NoCopy`](crate::FetchError::NoCopy) when there is no such copy.
    pub fn peek(
        &self,
        want: Want,
        source: Arc<dyn Source>,
        reason: StaleReason,
    ) -> impl Future<Output = Result<Fetched>> {
        read_key(&self.engine, Attempt { fallback: Some(reason), ..Attempt::new(want, source) })
    }

    /// The pinned `object` under the want's key, whatever its age; `None` if it is lost or purged.
    /// `reason` is as for [`Objects::peek`], if the origin has failed.
    pub async fn peek_pinned(
        &self,
        want: Want,
        source: Arc<dyn Source>,
        object: ObjectId,
        reason: Option<StaleReason>,
    ) -> Option<FetchedObject> {
        let request = Attempt { fallback: reason, ..Attempt::new(want, source) };
        let found = find_pinned_object(&self.engine, &request, object).await?;
        // Do not repair damaged chunks: that would fill the pinned response's key from the origin.
        Some(found.with_body(&self.engine, request, false))
    }

    /// The script, style or font that a recent deployment has removed from the origin.
    pub async fn peek_kept_file(
        &self,
        want: Want,
        source: Arc<dyn Source>,
    ) -> Option<FetchedObject> {
        read_kept_file(&self.engine, &Attempt::new(want, source)).await
    }

    /// Fetches the response without waiting for any other request, and stores it if others can use
    /// it. `None` if only its outline was stored.
    ///
    /// # Errors
    /// When the origin gives no usable response.
    pub async fn get_alone(&self, want: Want, source: Arc<dyn Source>) -> Result<Option<Fetched>> {
        let request = Attempt::new(want, source);
        Ok(match fetch_individually(&self.engine, &request, None).await? {
            LookupResult::Origin(response) => Some(Fetched::Pass(response)),
            LookupResult::Object(found) if found.is_outline() => None,
            LookupResult::Object(found) => {
                Some(Fetched::Object(found.with_body(&self.engine, request, true)))
            }
        })
    }

    /// Sends the client's own request to the origin, and does not store the response.
    ///
    /// # Errors
    /// When the origin gives no usable response.
    pub async fn pass(&self, want: Want, source: Arc<dyn Source>) -> Result<OriginResponse> {
        pass_request(&self.engine, &Attempt::new(want, source)).await
    }

    /// Sends a request with the client's credentials and these `headers`. The engine can store the
    /// response later, since it notes the time and the purges that precede it.
    ///
    /// # Errors
    /// When the origin gives no usable response.
    pub async fn send(
        &self,
        want: Want,
        source: Arc<dyn Source>,
        method: Method,
        headers: HeaderMap,
    ) -> Result<ClassifiedResponse> {
        fetch_as_client(&self.engine, method, &Attempt::new(want, source), headers).await
    }

    /// Updates the stored response with a `304` from [`Objects::send`], if that gives it a lifetime.
    pub async fn refresh(&self, want: Want, source: Arc<dyn Source>, answer: ClassifiedResponse) {
        apply_lifetime(&self.engine, &Attempt::new(want, source), answer).await;
    }

    /// Finds the cluster's object for a source that may not fill, and sets the want's key to that of
    /// its variant.
    pub async fn locate(&self, want: &mut Want, source: Arc<dyn Source>) -> Option<Candidate> {
        let mut request = Attempt::new(want.clone(), source);
        let candidate = Candidate::locate(&self.engine, &mut request).await;
        want.key = request.key;
        candidate
    }

    /// Returns a response from [`Objects::send`] for its client, and stores the object or the parts
    /// that it contains. `known` is what [`Objects::locate`] has found.
    ///
    /// # Errors
    /// When the request must be repeated, and the origin gives no usable response.
    pub async fn offer(
        &self,
        want: Want,
        source: Arc<dyn Source>,
        known: Option<Candidate>,
        response: ClassifiedResponse,
    ) -> Result<Fetched> {
        store_offered_response(&self.engine, &Attempt::new(want, source), known, response).await
    }
}

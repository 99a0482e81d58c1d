//! Fills an object from the origin, or revalidates the stored one. Readers get the bytes as they
//! arrive; the store gets whole chunks.

use std::sync::Arc;

use http::header::{IF_MATCH, IF_UNMODIFIED_SINCE};
use http::{HeaderMap, StatusCode};
use shoal_http::caching::freshness::freshness;
use shoal_http::caching::serve::is_ever_fresh;
use shoal_http::caching::storable::ResponseFacts;
use shoal_http::caching::{conditional, parts};
use shoal_http::message::hop;
use shoal_proto::manifest::chunk_size_for;
use shoal_proto::wire::v1::follow_failed::Reason;
use shoal_proto::{Manifest, NodeId, ObjectHead};
use shoal_swarm::Live;

use super::fill_body::BodyEnd;
use super::from_owner::is_sent_inline;
use crate::clock;
use crate::directory::{FenceVerdict, GrantedLease};
use crate::fetch::flights::end::FlightEnd;
use crate::fetch::flights::flight::FlightOutcome;
use crate::fetch::flights::job::{FlightJob, FlightStep};
use crate::fetch::heap::on_heap;
use crate::fetch::request::classified::ClassifiedResponse;
use crate::fetch::request::sharing_history::Sharing;
use crate::fetch::request::types::{BodyStream, FetchError, OriginResponse};
use crate::metrics::ResponseSource;
use crate::store::PartialObject;

/// How long request collapsing is off for a key after an uncacheable response, in milliseconds.
const PASS_MS: u32 = 5_000;
/// Maximum attempts to publish an object. If all fail, the tier does not learn of it.
const PUBLISH_TRIES: u32 = 3;

impl FlightJob {
    /// Fetches the object from its origin, or the rest of it, under a lease if the key's home gave one.
    pub(crate) async fn fill(&mut self, lease: Option<GrantedLease>) -> FlightStep {
        self.origin.lease = lease;
        if self.request.signed_range.is_some() && self.pending_response().is_none() {
            // A lookup-only flight has found nothing in the cluster.
            let end = FlightEnd::new(FlightOutcome::Personal);
            return end.notify_followers(Reason::Gone, "the cluster does not have it").into_step();
        }
        self.entry.begin(lease.map(|lease| lease.id));
        self.inner.metrics.fills.inc();
        let step = match self.live.clone() {
            Some(live) if !self.selects(live.head()) => {
                FlightEnd::aborted("the rest of another variant cannot be requested").into_step()
            }
            Some(live) => on_heap(|| self.continue_at_origin(live)).await,
            None => self.fill_from_start().await,
        };
        if !matches!(step, FlightStep::End(_)) {
            self.release_lease(0).await;
        }
        step
    }

    /// Gets the response to store, or the step that ends this attempt.
    async fn obtain_response(&mut self) -> Result<ClassifiedResponse, FlightStep> {
        // Keep the fence position from before its origin request, regardless of the lease.
        if let Some(pending) = self.pending_response().take() {
            return self.replace_with_guest_response(pending).await;
        }
        if self.request.own_url.is_some()
            && let Some(own) = on_heap(|| self.try_own_url()).await
        {
            let own = own.map_err(|error| self.end_with_origin_error(error))?;
            if own.sharing == Some(Sharing::GuestsOnly) {
                return self.replace_with_guest_response(own).await;
            }
            self.inner.record_sharing(&self.request, own.response.status, own.sharing);
            let reason = "the response to the client's own URL is not shared";
            return Err(pass_response(own.response, own.sharing, reason));
        }
        if let Some(of_guest) = self.fetch_as_guest_first().await {
            return of_guest;
        }
        let own = self.request_first_response().await;
        let own = own.map_err(|error| self.end_with_origin_error(error))?;
        self.replace_with_guest_response(own).await
    }

    /// Sends the flight's request to the origin.
    pub(super) async fn request_first_response(
        &mut self,
    ) -> Result<ClassifiedResponse, FetchError> {
        let mut extra = self.choose_headers();
        // A passed-through response must satisfy the client's preconditions.
        for name in [IF_MATCH, IF_UNMODIFIED_SINCE] {
            if let Some(condition) = self.request.conditions.get(&name) {
                extra.insert(name, condition.clone());
            }
        }
        let answer = self.fetch_for_fill(extra).await?;
        // Only later fences cover the response: every fence known to this node or to the lease's
        // grantor predates the origin request.
        let lease_position = self.origin.lease.map_or(0, |lease| lease.fence_position);
        Ok(ClassifiedResponse { position: answer.position.max(lease_position), ..answer })
    }

    async fn fill_from_start(&mut self) -> FlightStep {
        let classified = match self.obtain_response().await {
            Ok(classified) => classified,
            Err(step) => return step,
        };
        let status = classified.response.status;
        if status == StatusCode::NOT_MODIFIED && self.stale.is_some() {
            return on_heap(|| self.refresh_stale(classified)).await;
        }
        if let Some(end) = self.end_with_stale_for(status) {
            return end;
        }
        if let Some(part) = self.request.part().cloned() {
            return on_heap(|| self.fill_part(classified, &part)).await;
        }
        self.report_fill(status, classified.storable.is_ok(), classified.times.request_ms).await;
        let range_statuses = [StatusCode::PARTIAL_CONTENT, StatusCode::RANGE_NOT_SATISFIABLE];
        if let Some(requested) =
            self.origin.requested.take().filter(|_| range_statuses.contains(&status))
        {
            return on_heap(|| self.fill_first(classified, requested)).await;
        }
        if status == StatusCode::PARTIAL_CONTENT {
            return on_heap(|| self.fill_range(classified)).await;
        }
        self.inner.record_sharing(&self.request, status, classified.sharing);
        if let Err(reason) = classified.storable {
            if self.request.invalidates_stored_copy(status, reason) {
                on_heap(|| self.remove_stale(status)).await;
            }
            return pass_response(classified.response, classified.sharing, &reason.to_string());
        }
        if self.would_replace_content(status.as_u16()).await {
            return on_heap(|| self.store_error(classified)).await;
        }
        let (status, headers, length) = classified.response.head();
        let head = self.build_head(classified.facts(status, headers, length), classified.position);
        match self.begin_fill(head).await {
            Ok(partial) => self.fill_with_body(partial, classified.response.body).await,
            Err(error) => {
                tracing::debug!(%error, "no room for an object, passing it through");
                let sharing = Some(Sharing::Unshared);
                pass_response(classified.response, sharing, "no room in the store")
            }
        }
    }

    /// Selects additional headers for the origin request: either the stale object's validators, or
    /// the client's conditions and `Range`. The latter ensure that a response that cannot be shared
    /// still matches the client's request.
    fn choose_headers(&mut self) -> HeaderMap {
        if let Some(stale) = &self.stale {
            let mut headers = conditional::validators(&parts::whole(stale.manifest().head()));
            headers.extend(self.choose_range());
            return headers;
        }
        // Content with a digest is fetched whole, whatever range or version the client wants.
        let shared = self.request.policy.digest.is_some()
            || self.inner.recent.lock().is_shared(clock::unix_ms(), &self.request.key);
        if shared || self.request.conditions.is_empty() {
            self.choose_range()
        } else {
            self.request.conditions.clone()
        }
    }

    /// Stores a body that this node has made, and ends the flight.
    pub(crate) async fn store_body(&mut self, partial: Arc<PartialObject>, body: BodyStream) {
        let last = self.fill_with_body(partial, body).await;
        self.finish(last).await;
    }

    /// Streams a whole body into the store.
    pub(crate) async fn fill_with_body(
        &mut self,
        partial: Arc<PartialObject>,
        body: BodyStream,
    ) -> FlightStep {
        let live = self.expose_growing(partial);
        let body = self.remaining_range(&live, 0..u64::MAX).resumable(body, Some(&live));
        let body = self.request.verified(body, live.head());
        let body_end = self.write_body(&live, body, 0..u64::MAX).await;
        self.finish_fill(&live, body_end).await
    }

    /// Makes a body from the origin available to readers on this and other nodes.
    pub(crate) fn expose_growing(&mut self, partial: Arc<PartialObject>) -> Arc<Live> {
        let live = Live::new(partial, self.origin.lease.map(|lease| lease.id));
        self.inner.fills.register_growing(&live);
        self.expose_to_readers(live.clone(), ResponseSource::Origin);
        self.entry.live(live.clone());
        // Other nodes follow the fill, so that no byte is lost with this node.
        if is_ever_fresh(&live.head().freshness)
            && live.lease().is_some()
            && !is_sent_inline(live.head())
        {
            self.request_early_copies(&live);
        }
        live
    }

    /// The head under which a response is stored.
    pub(crate) fn build_head(
        &self,
        response: ResponseFacts<'_>,
        fence_position: u64,
    ) -> ObjectHead {
        let ResponseFacts { status, headers, length, times } = response;
        ObjectHead {
            key: self.key(),
            site: self.request.site.name().to_owned(),
            status: status.as_u16(),
            headers: self.headers_to_store(hop::to_stored(headers)),
            length,
            chunk_size: chunk_size_for(length),
            freshness: freshness(headers, times, &self.request.rules_for(status)),
            fence_position,
            labels: self.labels(headers),
        }
    }

    /// Completes a fill: checks its length, then stores and publishes the object.
    pub(crate) async fn finish_fill(&mut self, live: &Arc<Live>, body_end: BodyEnd) -> FlightStep {
        let length = match body_end {
            Ok(length) if live.head().length.is_none_or(|announced| announced == length) => length,
            Ok(_) => {
                return FlightEnd::aborted("the origin's body differs from its announced length")
                    .into_step();
            }
            Err(reason) => {
                tracing::info!(reason, "a fill was interrupted");
                return FlightEnd::aborted(&reason).into_step();
            }
        };
        match self.store_whole(live, length, 0).await {
            Some(Ok(stored)) => {
                // New requests find the object in the store from here on.
                self.land(FlightEnd::default());
                on_heap(|| self.place_filled(&stored, live.head())).await;
                self.request_late_copies(live, stored.object_id());
            }
            Some(Err(error)) if live.is_storing() => {
                tracing::warn!(%error, "a filled object could not be stored");
            }
            // The store itself reports a disk that rejects writes.
            Some(Err(_)) | None => {}
        }
        FlightEnd::default().into_step()
    }

    /// Publishes a stored object to the tier, which ends the lease. Removes the object again if a
    /// purge covers it.
    pub(crate) async fn publish(&self, manifest: &Manifest) {
        self.publish_for(None, manifest).await;
    }

    /// Like [`FlightJob::publish`], for an object that `holder` may have stored instead of this node.
    pub(super) async fn publish_for(&self, holder: Option<NodeId>, manifest: &Manifest) {
        for _ in 0..PUBLISH_TRIES {
            let published = self.inner.directory.publish(holder, self.origin.lease, manifest);
            let refused = match published.await {
                Ok(published) => !published,
                Err(error) => {
                    tracing::warn!(%error, "an object was not published");
                    continue;
                }
            };
            if refused {
                tracing::info!("a purge arrived while the object was filled");
                if self.inner.directory.verdict(manifest.head()) != FenceVerdict::Stale {
                    let position = manifest.head().fence_position;
                    let as_old = move |head: &ObjectHead| head.fence_position <= position;
                    self.inner.remove(self.key(), as_old).await;
                }
            }
            return;
        }
    }
}

/// Ends a flight with a response that is not stored, for its client. `sharing` decides whether other
/// requests go to the origin themselves.
pub(crate) fn pass_response(
    response: OriginResponse,
    sharing: Option<Sharing>,
    reason: &str,
) -> FlightStep {
    tracing::debug!(reason, "a response is passed through");
    let end = match sharing {
        Some(Sharing::Unshared) => FlightEnd::new(FlightOutcome::Pass).pass_for(PASS_MS),
        None => FlightEnd::new(FlightOutcome::Error),
        Some(Sharing::Personal(_) | Sharing::GuestsOnly) => FlightEnd::new(FlightOutcome::Personal),
        // The client already had a copy; the next request fetches the whole object.
        Some(Sharing::Shared) => FlightEnd::new(FlightOutcome::Retry),
    };
    end.respond(Some(response)).notify_followers(Reason::NotStorable, reason).into_step()
}

//! The origin as a source: fetches an object's bytes, or learns that the stored ones are still current.
//! Readers get the bytes as they arrive; the store gets whole chunks.

use std::sync::Arc;

use http::header::{IF_MATCH, IF_UNMODIFIED_SINCE};
use http::{HeaderMap, StatusCode};
use shoal_proto::manifest::chunk_size_for;
use shoal_proto::wire::v1::follow_failed::Reason;
use shoal_proto::{Manifest, ObjectHead};

use super::flight::Outcome;
use super::job::{Job, Step};
use super::judgement::OriginAnswer;
use super::pour::Poured;
use super::recent::Use;
use super::types::{BodyStream, OriginResponse};
use crate::clock;
use crate::directory::{Lease, Verdict};
use crate::metrics::Tier;
use crate::policy::freshness::freshness;
use crate::policy::serve::is_ever_fresh;
use crate::policy::storable::ResponseFacts;
use crate::policy::{conditional, hop, parts};
use crate::store::PartialObject;
use crate::transfer::Live;

/// How long requests for a key do not wait for one another after its response could not be stored.
const PASS_MS: u32 = 5_000;
/// Attempts to publish an object; after that the tier does not know of it.
const PUBLISH_TRIES: u32 = 3;

impl Job {
    /// Fetches the object from its origin, or the rest of it, under a lease if the key's home gave one.
    pub(super) async fn fill(&mut self, lease: Option<Lease>) -> Step {
        self.lease = lease;
        if self.request.signed_range.is_some() && self.answer().is_none() {
            return self.leave_unfilled().await;
        }
        self.entry.begin(lease.map(|lease| lease.id));
        self.inner.metrics.fills.inc();
        let step = match self.live.clone() {
            Some(live) if !self.selects(live.head()) => {
                self.break_off("the rest of another variant cannot be asked for")
            }
            Some(live) => self.continue_at_origin(live).await,
            None => self.fill_anew().await,
        };
        if let Some(lease) = self.lease.take()
            // No publication has ended the lease.
            && self.inner.directory.holds(self.key(), lease)
        {
            self.inner.directory.release(self.key(), Some(lease), 0).await;
        }
        step
    }

    /// Ends a flight that looked in the cluster alone.
    async fn leave_unfilled(&mut self) -> Step {
        const REASON: &str = "the cluster does not have it";
        self.entry.ended(Reason::Gone, REASON);
        self.inner.directory.release(self.key(), self.lease.take(), 0).await;
        if self.live.is_none() {
            self.flight.set(Outcome::Personal);
        }
        self.turn = None;
        self.break_off(REASON)
    }

    async fn fill_anew(&mut self) -> Step {
        let answer = match self.answer().take() {
            // The position is that from before the origin was asked, whatever the lease says.
            Some(answer) => answer,
            None => {
                let mut extra = self.choose_headers();
                // A response that passes through must not be another version than the client demands.
                for name in [IF_MATCH, IF_UNMODIFIED_SINCE] {
                    if let Some(demand) = self.request.conditions.get(&name) {
                        extra.insert(name, demand.clone());
                    }
                }
                match self.fetch_answer(extra).await {
                    // Only later fences cover the response: all that the lease's giver or this node
                    // knew is older than the request to the origin.
                    Ok(answer) => {
                        let given = self.lease.map_or(0, |lease| lease.fence_position);
                        OriginAnswer { position: answer.position.max(given), ..answer }
                    }
                    Err(error) => return self.end_unanswered(error),
                }
            }
        };
        let status = answer.response.status;
        if status == StatusCode::NOT_MODIFIED && self.stale.is_some() {
            return self.refresh_stale(answer).await;
        }
        if self.serves_stale_for(status) {
            return Step::Landed;
        }
        if let Some(part) = self.request.part().cloned() {
            return self.fill_part(answer, &part).await;
        }
        let of_part = [StatusCode::PARTIAL_CONTENT, StatusCode::RANGE_NOT_SATISFIABLE];
        if let Some(asked) = self.requested.take().filter(|_| of_part.contains(&status)) {
            return self.fill_first(answer, asked).await;
        }
        if status == StatusCode::PARTIAL_CONTENT {
            return self.fill_range(answer).await;
        }
        self.inner.note_use(&self.request, status, answer.used);
        if let Err(reason) = answer.storable {
            if self.request.ends_stored_copy(status, reason) {
                self.remove_stale().await;
            }
            return self.pass_response(answer.response, answer.used, &reason.to_string()).await;
        }
        if self.would_replace_content(status.as_u16()).await {
            return self.store_error(answer).await;
        }
        let (status, headers, length) = answer.response.head();
        let head = self.head(answer.facts(status, headers, length), answer.position);
        match self.inner.store.begin(head).await {
            Ok(partial) => self.grow(partial, answer.response.body).await,
            Err(error) => {
                tracing::debug!(%error, "no room for an object, passing it through");
                let used = Some(Use::Unshared);
                self.pass_response(answer.response, used, "no room in the store").await
            }
        }
    }

    /// The headers that are sent to the origin beside the request's own: the validators of the stale
    /// object, or the client's conditions and `Range`, so that a response for this client alone is the
    /// one that the client requested.
    fn choose_headers(&mut self) -> HeaderMap {
        if let Some(stale) = &self.stale {
            let mut headers = conditional::validators(&parts::whole(stale.manifest().head()));
            headers.extend(self.choose_range());
            return headers;
        }
        // What has a digest is fetched whole, whatever range or version the client wants.
        let shared = self.request.policy.digest.is_some()
            || self.inner.recent.lock().is_shared(clock::unix_ms(), &self.request.key);
        match shared || self.request.conditions.is_empty() {
            true => self.choose_range(),
            false => self.request.conditions.clone(),
        }
    }

    /// Moves a whole body into its place in the store.
    pub(super) async fn grow(&mut self, partial: Arc<PartialObject>, body: BodyStream) -> Step {
        let live = self.show_growing(partial);
        let body = self.rest_of(&live, 0..u64::MAX).unbroken(body, Some(&live));
        let body = self.request.verified(body, live.head());
        let poured = self.pour(&live, body, 0..u64::MAX).await;
        self.finish_fill(&live, poured).await
    }

    /// Shows a body that comes from the origin to readers here and on other nodes.
    pub(super) fn show_growing(&mut self, partial: Arc<PartialObject>) -> Arc<Live> {
        let live = Live::new(partial, self.lease.map(|lease| lease.id));
        self.inner.fills.grows(&live);
        self.show(live.clone(), Tier::Origin);
        self.entry.live(live.clone());
        // Other nodes follow the fill, so that no byte is lost with this node.
        if is_ever_fresh(&live.head().freshness) && live.lease().is_some() {
            self.wish_for_early_copies(&live);
        }
        live
    }

    /// The head under which a response is stored.
    pub(super) fn head(&self, response: ResponseFacts<'_>, fence_position: u64) -> ObjectHead {
        let ResponseFacts { status, headers, length, times } = response;
        ObjectHead {
            key: self.key(),
            site: self.request.site.name().to_owned(),
            status: status.as_u16(),
            headers: self.stored(hop::to_stored(headers)),
            length,
            chunk_size: chunk_size_for(length),
            freshness: freshness(headers, times, &self.request.rules_for(status)),
            fence_position,
            labels: self.labels(headers),
        }
    }

    /// Ends an object.
    pub(super) async fn finish_fill(&mut self, live: &Arc<Live>, poured: Poured) -> Step {
        let length = match poured {
            Ok(length) if live.head().length.is_none_or(|announced| announced == length) => length,
            Ok(_) => return self.break_off("the origin sent another length than it announced"),
            Err(reason) => {
                tracing::info!(reason, "a fill broke off");
                return self.break_off(&reason);
            }
        };
        match self.store_whole(live, length, 0).await {
            Some(Ok(stored)) => {
                // New requests find the object in the store from here on.
                self.flight.land();
                self.publish(stored.manifest()).await;
                self.wish_for_late_copies(live, stored.object_id());
            }
            Some(Err(error)) if live.is_storing() => {
                tracing::warn!(%error, "a filled object could not be stored");
            }
            // The store reports a disk that takes no data.
            Some(Err(_)) | None => {}
        }
        Step::Landed
    }

    /// Publishes a stored object to the tier, which ends the lease. An object that a purge covers
    /// leaves the store again.
    pub(super) async fn publish(&self, manifest: &Manifest) {
        for _ in 0..PUBLISH_TRIES {
            let refused = match self.inner.directory.publish(self.lease, manifest).await {
                Ok(published) => !published,
                Err(error) => {
                    tracing::warn!(%error, "an object was not published");
                    continue;
                }
            };
            if refused {
                tracing::info!("a purge came while the object was filled");
                if self.inner.directory.verdict(manifest.head()) != Verdict::Stale {
                    let position = manifest.head().fence_position;
                    let as_old = move |head: &ObjectHead| head.fence_position <= position;
                    self.inner.remove(self.key(), as_old).await;
                }
            }
            return;
        }
    }

    /// Sends a response that is not stored to its client. `used` decides whether other requests go to
    /// the origin themselves.
    pub(super) async fn pass_response(
        &mut self,
        response: OriginResponse,
        used: Option<Use>,
        reason: &str,
    ) -> Step {
        tracing::debug!(reason, "a response is passed through");
        self.entry.ended(Reason::NotStorable, reason);
        self.flight.land_unfilled();
        self.send_to_client(response);
        let (outcome, pass_ms) = match used {
            Some(Use::Unshared) => (Outcome::Pass, PASS_MS),
            None => (Outcome::Error, 0),
            Some(Use::Personal(_)) => (Outcome::Personal, 0),
            // The client had a copy: the next request fetches the whole.
            Some(Use::Shared) => (Outcome::Again, 0),
        };
        self.flight.set(outcome);
        self.turn = None;
        self.inner.directory.release(self.key(), self.lease, pass_ms).await;
        Step::Landed
    }
}

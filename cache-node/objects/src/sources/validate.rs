//! Revalidation: asks the origin whether a local object, or one that a peer offers, is still
//! current.
//!
//! A node that is cut off may have missed a purge, so it validates fresh objects too, with a request
//! that it sends after the client's arrival. For that reason no request joins a flight that has
//! already contacted the origin. The bytes come from the local store, a local growing object, peers or
//! running fills, in that order. Validations of one key are serialised, so that waiting requests share
//! the next one. If the origin fails or is late, a fresh object is served anyway, and the site's
//! validations [pause](crate::gate::pauses).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::header::{IF_RANGE, RANGE};
use http::{HeaderMap, StatusCode};
use shoal_base::heap::on_heap;
use shoal_base::metrics::StaleReason;
use shoal_http::caching::audience::{select_shared_update, sets_personal_cookie};
use shoal_http::caching::freshness::freshness;
use shoal_http::caching::serve::OriginFailure;
use shoal_http::caching::storable::NotStorable;
use shoal_http::caching::{conditional, parts, validation};
use shoal_http::keys::label;
use shoal_http::message::{hop, resume};
use shoal_proto::{Header, Manifest, ObjectHead, Refresh};
use shoal_store::StoredObject;

use super::from_store::headers_to_store;
use super::individual::confirmed_head;
use super::to_owner::ObjectPublisher;
use crate::flights::end::FlightEnd;
use crate::flights::flight::FlightOutcome;
use crate::flights::job::{FlightJob, FlightStep};
use crate::gate::commit::NewObject;
use crate::gate::readable::Readable;
use crate::request::attempt::Attempt;
use crate::request::classified::ClassifiedResponse;
use crate::request::error::{FetchError, Result};
use crate::request::origin_response::fetch_for_fill;
use crate::request::want::Lookup;
use crate::response::found::FoundObject;

/// How long a node that is cut off waits for the origin to confirm a fresh object.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(1);

/// Whether an object is current.
enum Validity {
    /// The origin confirms the object.
    Current(ClassifiedResponse),
    /// The origin does not confirm it; the response may contain another version.
    Changed(ClassifiedResponse),
    /// The request to the origin failed.
    Unknown(FetchError),
    /// The object is fresh, and is served without the origin's confirmation.
    Assumed,
}

/// Why a `304` does not renew an object.
pub(super) enum NotRenewed {
    /// It is about another version.
    OtherVersion,
    /// Its headers forbid storing the object.
    NotStorable(NotStorable),
}

impl Validity {
    fn is_origin_failure(&self) -> bool {
        match self {
            Self::Changed(answer) => resume::is_transient(answer.response.status),
            Self::Unknown(error) => {
                matches!(error, FetchError::Origin(_))
                    && !error.is_abandoned()
                    && !error.is_overload()
            }
            Self::Current(_) | Self::Assumed => false,
        }
    }
}

impl Attempt {
    /// Whether the response comes from a URL whose validators apply to `head`.
    pub(super) fn may_confirm(&self, head: &ObjectHead, answer: &ClassifiedResponse) -> bool {
        validation::may_confirm(&self.site, head, answer.response.source)
    }

    /// The headers of a shared object after a `304`; `None` if that is about another version.
    fn merge_update(&self, head: &ObjectHead, answer: &ClassifiedResponse) -> Option<Vec<Header>> {
        if !self.may_confirm(head, answer) {
            return None;
        }
        conditional::merge_not_modified(&head.headers, &answer.response.headers)?;
        let facts = answer.facts(StatusCode::OK, &answer.response.headers, head.length);
        let update = select_shared_update(&self.site, &self.credentials(), facts);
        conditional::merge_not_modified(&head.headers, &update)
    }

    /// Whether a confirmed object may be stored with its updated `headers`.
    fn may_store_renewed(
        &self,
        head: &ObjectHead,
        headers: &[Header],
        classified: &ClassifiedResponse,
    ) -> Result<(), NotStorable> {
        let status = StatusCode::from_u16(head.status).unwrap_or(StatusCode::OK);
        self.may_store(classified.facts(status, &hop::from_stored(headers), head.length))
    }
}

impl FlightJob {
    /// Serves the local object, growing or stored, if the origin confirms it; `None` if another
    /// node has to be queried.
    pub(crate) async fn validate_local(&mut self) -> Option<FlightStep> {
        if self.live.is_some() || self.pending_response().is_some() {
            return None;
        }
        if self.validation_lock.is_none() {
            let lock = self.engine.flights.validation_locks.lock_for(self.key());
            self.validation_lock = Some(lock.lock_owned().await);
        }
        if self.engine.recent.is_unshared(&self.request) {
            return Some(self.pass_through());
        }
        let Some((live, tier)) = self.engine.flights.growing(&self.key()) else {
            return self.validate_stored().await;
        };
        if self.engine.directory.is_purged(live.head()) {
            return Some(self.pass_through());
        }
        Some(match self.confirm(live.head()).await {
            Ok(confirmed) => {
                let lookup = if confirmed {
                    Lookup::Collapsed
                } else {
                    Lookup::Stale(StaleReason::OriginError)
                };
                FlightEnd::found(FoundObject::growing_from(tier, live, lookup)).into_step()
            }
            Err(step) => step,
        })
    }

    async fn validate_stored(&mut self) -> Option<FlightStep> {
        let stored = self.engine.store.get_uncounted(&self.key()).await?;
        if self.request.avoid == Some(stored.manifest_id()) {
            return None;
        }
        let head = stored.manifest().head();
        if !self.engine.gate.is_usable(head, &self.request) {
            self.stale = None;
            return None;
        }
        self.known.stale = Some(stored.manifest_id());
        self.stale = Some(Arc::clone(&stored));
        // Unlike this copy, a fresh one can be served if the origin fails.
        if !self.judge(head).is_fresh() && on_heap(|| self.has_fresh_peer_copy()).await {
            return None;
        }
        match self.check_validity(&parts::whole(head)).await {
            Validity::Assumed => {
                Some(FlightEnd::found(FoundObject::stored(stored, Lookup::Hit)).into_step())
            }
            Validity::Current(answer) => Some(self.refresh_stale(answer).await),
            Validity::Changed(answer) => {
                let end = self.end_with_stale_for(answer.response.status);
                if end.is_none() {
                    *self.pending_response() = Some(answer);
                }
                end
            }
            Validity::Unknown(error) => Some(self.end_with_origin_error(error)),
        }
    }

    /// Requests the object from the origin. On a node that is cut off, no further request joins
    /// the flight.
    pub(crate) async fn fetch_for_fill(&mut self, extra: HeaderMap) -> Result<ClassifiedResponse> {
        if self.must_confirm {
            self.flight.unregister();
        }
        let request = self.prioritised_request();
        let classified = fetch_for_fill(&self.engine, &request, extra).await?;
        let status = classified.response.status;
        self.has_origin_answered.store(!resume::is_transient(status), Ordering::Release);
        self.engine.withdrawals.note_status(&request, status).await;
        Ok(classified)
    }

    /// Validates the whole object. If the client gets content of its own instead, which will pass
    /// through, this asks again for the client's range.
    async fn send_validation(&mut self, head: &ObjectHead) -> Result<ClassifiedResponse> {
        let answer = self.fetch_for_fill(self.request.list_validators(head)).await?;
        let request = &self.request;
        let status = answer.response.status;
        let is_personal = status == StatusCode::OK
            && answer
                .storable
                .is_err_and(|reason| !request.invalidates_stored_copy(status, reason))
            && !resume::same_version(head, answer.response.head());
        if !is_personal || request.range.is_none() || request.part().is_some() {
            return Ok(answer);
        }
        drop(answer);
        let wanted = request.conditions.iter().filter(|(name, _)| [RANGE, IF_RANGE].contains(name));
        let range = wanted.map(|(name, value)| (name.clone(), value.clone())).collect();
        self.fetch_for_fill(range).await
    }

    /// Checks whether an object is current. For a fresh one, the origin has only a short time.
    async fn check_validity(&mut self, head: &ObjectHead) -> Validity {
        if !self.must_confirm || !self.judge(head).is_fresh() {
            return self.ask_origin(head).await;
        }
        // A pause may have begun while this flight waited for its turn.
        if self.pending_response().is_none() && self.engine.gate.trusts_copies_for(&self.request) {
            self.flight.mark_decided();
            return Validity::Assumed;
        }
        match tokio::time::timeout(CONFIRMATION_WAIT, self.ask_origin(head)).await {
            Ok(validity) if !validity.is_origin_failure() => validity,
            _ => {
                self.engine.gate.pause_validations(&self.request.site);
                Validity::Assumed
            }
        }
    }

    /// Compares an object with the pending origin response, or with a new one.
    async fn ask_origin(&mut self, head: &ObjectHead) -> Validity {
        let answer = match self.pending_response().take() {
            Some(answer) => Ok(answer),
            None => on_heap(|| self.send_validation(head)).await,
        };
        let is_about_other = |answer: &ClassifiedResponse| {
            answer.response.status == StatusCode::NOT_MODIFIED
                && self.request.merge_update(head, answer).is_none()
        };
        let answer = match answer {
            Ok(answer) if is_about_other(&answer) => self.fetch_for_fill(HeaderMap::new()).await,
            answer => answer,
        };
        match answer {
            Err(error) => Validity::Unknown(error),
            Ok(answer)
                if answer.response.status == StatusCode::NOT_MODIFIED
                    || (resume::same_version(head, answer.response.head())
                        && self.request.may_confirm(head, &answer)) =>
            {
                Validity::Current(answer)
            }
            Ok(answer) => Validity::Changed(answer),
        }
    }

    /// Checks whether a growing object, here or on another node, may be served. Returns true if it
    /// counts as current, and false if the origin cannot confirm it but the policy allows serving
    /// it stale. Otherwise returns the step that ends this attempt.
    pub(crate) async fn confirm(&mut self, head: &ObjectHead) -> Result<bool, FlightStep> {
        // The origin's `304` would be about the client's own variant.
        if !self.selects(head) && !self.judge(head).is_fresh() {
            return Err(self.pass_through());
        }
        match self.check_validity(head).await {
            Validity::Current(_) | Validity::Assumed => Ok(true),
            Validity::Changed(answer) => {
                let failure = OriginFailure::Status(answer.response.status.as_u16());
                if self.request.may_serve_on_error(head, failure) {
                    return Ok(false);
                }
                // A validation asks for the whole object, so a client with a range asks again.
                let lacks_range =
                    answer.response.status == StatusCode::OK && self.request.range.is_some();
                *self.pending_response() = (!lacks_range).then_some(answer);
                Err(self.pass_through())
            }
            Validity::Unknown(_)
                if self.request.may_serve_on_error(head, OriginFailure::Unreachable) =>
            {
                Ok(false)
            }
            Validity::Unknown(error) => Err(FlightEnd::failed(error).into_step()),
        }
    }

    /// A holder's manifest, renewed by the origin's response; unchanged if the origin is
    /// unreachable and the policy allows serving the object stale. `None` when the origin has
    /// another version.
    pub(crate) async fn confirm_manifest(
        &mut self,
        manifest: Manifest,
    ) -> Result<Option<Manifest>, FlightStep> {
        let head = parts::whole(manifest.head());
        if !self.selects(&head) {
            return Ok(None);
        }
        let answer = match self.check_validity(&head).await {
            Validity::Current(answer) => answer,
            Validity::Assumed => return Ok(Some(manifest)),
            Validity::Changed(answer) => {
                *self.pending_response() = Some(answer);
                return Ok(None);
            }
            Validity::Unknown(_)
                if self.request.may_serve_on_error(&head, OriginFailure::Unreachable) =>
            {
                return Ok(Some(manifest));
            }
            Validity::Unknown(error) => return Err(FlightEnd::failed(error).into_step()),
        };
        let headers = match answer.response.status {
            StatusCode::NOT_MODIFIED => self.request.merge_update(&head, &answer),
            _ => Some(hop::to_stored(&answer.response.headers)),
        };
        Ok(headers.map(|headers| match self.request.may_store_renewed(&head, &headers, &answer) {
            Ok(()) => manifest.refreshed(self.refresh(manifest.head(), headers, &answer)),
            // The origin has confirmed it, but with headers for this client alone.
            Err(_) => manifest,
        }))
    }

    /// Continues when responses for this key are currently not stored. This node contacts the
    /// origin itself if that can complete a growing object or confirm a stale one.
    pub(crate) fn pass_or_fill(&mut self) -> FlightStep {
        if self.live.is_some() || self.stale.is_some() {
            FlightStep::Fill(None)
        } else {
            self.pass_through()
        }
    }

    /// Lets every request go to the origin itself. The pending response, if any, goes to the first
    /// client.
    pub(crate) fn pass_through(&mut self) -> FlightStep {
        // The origin has evaluated this node's conditions, and not the client's.
        let demands_version = conditional::demands_version(&self.request.conditions);
        let answer = self.pending_response().take().map(|answer| answer.response);
        let response = answer.filter(|it| {
            it.status != StatusCode::NOT_MODIFIED && !(demands_version && it.status.is_success())
        });
        FlightEnd::new(FlightOutcome::Pass).respond(response).into_step()
    }

    /// The changes to an object that the origin has confirmed; `headers` are the object's, as
    /// updated by the response.
    fn refresh(
        &self,
        head: &ObjectHead,
        headers: Vec<Header>,
        classified: &ClassifiedResponse,
    ) -> Refresh {
        let rules = self.request.rules_of(head);
        let add_tags = |labels, headers| {
            let tagged = (headers, &self.request.site.rules.tags[..]);
            label::validated(&labels, &self.engine.secret, &head.site, tagged)
        };
        // The site may have named a stored header in `tags` since, and a `304` need not repeat it.
        let stored = hop::from_stored(&head.headers);
        let labels = add_tags(add_tags(head.labels.clone(), &stored), &classified.response.headers);
        let labels = label::add_missing_scope(
            labels,
            &self.engine.secret,
            &self.request.site,
            &self.request.target,
        );
        Refresh {
            freshness: freshness(&hop::from_stored(&headers), classified.times, &rules),
            headers: parts::marked(
                headers_to_store(
                    &self.engine.secret,
                    &self.request,
                    headers,
                    classified.response.source,
                ),
                parts::total(head),
            ),
            fence_position: classified.position,
            labels,
        }
    }

    /// The manifest of an object after a `304`.
    pub(super) fn renew_manifest(
        &self,
        manifest: &Manifest,
        answer: &ClassifiedResponse,
    ) -> Result<Manifest, NotRenewed> {
        let head = manifest.head();
        let headers = self.request.merge_update(head, answer).ok_or(NotRenewed::OtherVersion)?;
        self.request.may_store_renewed(head, &headers, answer).map_err(NotRenewed::NotStorable)?;
        Ok(manifest.refreshed(self.refresh(head, headers, answer)))
    }

    /// Updates the stored object, which the origin has confirmed, with the headers and freshness of
    /// the `304`.
    pub(crate) async fn refresh_stale(&mut self, classified: ClassifiedResponse) -> FlightStep {
        let Some(stale) = self.stale.take() else { return FlightStep::NextSource };
        let manifest = match self.renew_manifest(stale.manifest(), &classified) {
            Ok(manifest) => manifest,
            Err(NotRenewed::OtherVersion) => {
                return self.continue_without_stale(&stale, "the origin validated another version");
            }
            Err(NotRenewed::NotStorable(reason)) => {
                tracing::debug!(%reason, "a response was confirmed for one request");
                return on_heap(|| self.confirm_once(stale, classified)).await;
            }
        };
        match self.engine.gate.commit(NewObject::Renewed(&manifest, &stale), 0).await {
            Ok(stored) => {
                if let Some(lease) = self.lease {
                    self.engine.fills.record_grown(self.key(), lease.id.0, stored.object_id());
                }
                let found = FoundObject::stored(stored.clone(), Lookup::Revalidated);
                self.land(self.share_renewed(found, &classified));
                let publisher = ObjectPublisher::new(self);
                tokio::join!(
                    on_heap(|| self.renew_holders(stored.manifest(), None)),
                    on_heap(|| publisher.place_validated(&stored))
                );
                if !stored.is_whole() {
                    // The tier assumes that a publisher has all chunks.
                    self.engine.gate.announce(self.key(), stored.object_id()).await;
                }
                FlightEnd::default().into_step()
            }
            // On a full disk, another attempt would end here too.
            Err(error) if error.leaves_body_readable() => {
                self.share_renewed(FoundObject::renewed(stale, &manifest), &classified).into_step()
            }
            Err(error) => self.continue_without_stale(&stale, &error.to_string()),
        }
    }

    /// The object with all headers of its `304`, for the client that started the flight. `None` if the
    /// `304` answered a guest's request, or may have answered the site's own login.
    fn confirm_for_client(
        &self,
        found: &FoundObject,
        answer: &ClassifiedResponse,
    ) -> Option<Readable> {
        if self.request.is_as_guest || self.request.site.origin_authorizes() {
            return None;
        }
        let head = confirmed_head(found, found.head().clone(), answer, &self.request);
        Some(Readable::from_origin(found.clone().confirmed(head), answer.consent()))
    }

    /// Gives all waiting requests the renewed object, and only its own client the cookies of the `304`.
    pub(super) fn share_renewed(
        &self,
        found: FoundObject,
        answer: &ClassifiedResponse,
    ) -> FlightEnd {
        let has_cookie = sets_personal_cookie(&self.request.site, &answer.response.headers);
        let own = if has_cookie { self.confirm_for_client(&found, answer) } else { None };
        FlightEnd::found(found).respond_with_object(own)
    }

    /// Answers only this request with the confirmed object, because the new headers forbid storing
    /// it, either in general or for this kind of request. The origin may answer other clients differently.
    async fn confirm_once(
        &mut self,
        stale: Arc<StoredObject>,
        answer: ClassifiedResponse,
    ) -> FlightStep {
        let found = FoundObject::stored(stale.clone(), Lookup::Revalidated);
        let own = self.confirm_for_client(&found, &answer);
        let is_personal = self.request.user().is_some();
        if !is_personal {
            self.stale = Some(stale);
            self.remove_stale(StatusCode::NOT_MODIFIED).await;
        }
        // At such a site, each waiting request has a permission of its own.
        if self.request.site.origin_authorizes() {
            return FlightEnd::found(found).into_step();
        }
        let outcome = if is_personal { FlightOutcome::Personal } else { FlightOutcome::Pass };
        FlightEnd::new(outcome).respond_with_object(own).into_step()
    }

    fn continue_without_stale(&mut self, stale: &StoredObject, reason: &str) -> FlightStep {
        tracing::info!(reason, "the stale object is unusable; fetching it again");
        // The next source would otherwise find the object, and validate it again.
        self.request.avoid = Some(stale.manifest_id());
        self.known.stale = None;
        FlightStep::NextSource
    }

    /// Removes the stale object, which the origin's newer response supersedes even though that
    /// response is not stored.
    pub(crate) async fn remove_stale(&mut self, status: StatusCode) {
        let Some(stale) = self.stale.take() else { return };
        self.engine
            .withdrawals
            .remove_outdated(&self.request, status, stale.manifest().head())
            .await;
    }
}

//! Fills an object from the origin, or revalidates the stored one. Readers get the bytes as they
//! arrive; the store gets whole chunks.

use std::sync::Arc;

use http::header::{IF_MATCH, IF_UNMODIFIED_SINCE, SET_COOKIE};
use http::{HeaderMap, StatusCode};
use shoal_base::clock;
use shoal_base::heap::on_heap;
use shoal_http::caching::fill_note::FillNote;
use shoal_http::caching::freshness::freshness;
use shoal_http::caching::parts;
use shoal_http::caching::shared_files::find_users_mark;
use shoal_http::caching::storable::ResponseFacts;
use shoal_http::message::hop;
use shoal_http::message::resume::ResponseHead;
use shoal_message::OriginResponse;
use shoal_proto::ObjectHead;
use shoal_proto::manifest::chunk_size_for;
use shoal_proto::wire::v1::follow_failed::Reason;
use shoal_store::{PartialObject, StoreError};
use shoal_tier::directory::GrantedLease;

use super::from_peers::PullState;
use super::from_store::{build_labels, headers_to_store};
use super::parts::chosen_range::ChosenRange;
use super::purge_duties::report_fill;
use crate::flights::end::FlightEnd;
use crate::flights::flight::FlightOutcome;
use crate::flights::job::{FlightJob, FlightStep};
use crate::request::classified::{ClassifiedResponse, Storable};
use crate::request::error::{FetchError, Result};
use crate::request::sharing_history::Sharing;

/// How long request collapsing is off for a key after an uncacheable response, in milliseconds.
const PASS_MS: u32 = 5_000;

/// One attempt of a flight to get its object from the origin.
pub(crate) struct OriginFill<'a> {
    pub(crate) job: &'a mut FlightJob,
    pub(crate) chosen_range: &'a mut ChosenRange,
}

impl OriginFill<'_> {
    /// Fetches the object from its origin, or the rest of it, under a lease if the key's home gave one.
    pub(crate) async fn fill(
        &mut self,
        lease: Option<GrantedLease>,
        pulls: &mut PullState,
    ) -> FlightStep {
        self.job.lease = lease;
        if !self.job.request.may_fill() && self.job.pending_response().is_none() {
            // A lookup-only flight has found nothing in the cluster.
            let end = FlightEnd::new(FlightOutcome::Personal);
            return end.notify_followers(Reason::Gone, "the cluster does not have it").into_step();
        }
        self.job.entry.begin(lease.map(|lease| lease.id));
        self.job.engine.metrics.fills.inc();
        let step = match self.job.live.clone() {
            Some(live) if !self.job.selects(live.head()) => {
                FlightEnd::aborted("the rest of another variant cannot be requested").into_step()
            }
            Some(live) => {
                let slow_holders = pulls.take_slow_holders();
                on_heap(|| self.job.continue_at_origin(live, slow_holders)).await
            }
            None => self.fill_from_start().await,
        };
        if !matches!(step, FlightStep::Store(..) | FlightStep::End(_)) {
            self.job.release_lease(0).await;
        }
        step
    }

    /// Whether the key's first request may differ from later ones. Parts are never requested first, and
    /// an origin that authorises each client gets further requests anyway.
    fn uses_notes(&self) -> bool {
        self.job.request.part().is_none() && !self.job.request.site.origin_authorizes()
    }

    /// What the key's previous request has left for this client's; `None` if no home could tell.
    fn read_note(&self) -> Option<FillNote> {
        let is_for_client = self.job.serves_client() && !self.job.request.is_from_node;
        let lease = self.job.lease?;
        (is_for_client && self.uses_notes()).then_some(FillNote(lease.note))
    }

    /// Sets the note with which the lease is released, and returns the previous one.
    pub(super) fn replace_note(&mut self, note: FillNote) -> FillNote {
        let lease = self.job.lease.as_mut();
        FillNote(lease.map_or(0, |lease| std::mem::replace(&mut lease.note, note.0)))
    }

    /// Gets the response to store, or the step that ends this attempt.
    async fn obtain_response(&mut self) -> Result<ClassifiedResponse, FlightStep> {
        // Keep the fence position from before its origin request, regardless of the lease.
        if let Some(pending) = self.job.pending_response().take() {
            return Ok(pending);
        }
        let request = &self.job.request;
        if self.uses_notes() && (request.own_url.is_some() || !request.credentials().is_empty()) {
            return on_heap(|| self.request_for_visitor()).await;
        }
        self.job.announce_user();
        self.request_first_response().await.map_err(|error| self.job.end_with_origin_error(error))
    }

    /// Sends the flight's request to the origin.
    pub(super) async fn request_first_response(
        &mut self,
    ) -> Result<ClassifiedResponse, FetchError> {
        let mut extra = self.choose_headers();
        if self.job.request.part().is_some() {
            on_heap(|| self.exclude_parts_of_peers(&mut extra)).await;
        }
        // A passed-through response must satisfy the client's preconditions.
        for name in [IF_MATCH, IF_UNMODIFIED_SINCE] {
            if let Some(condition) = self.job.request.conditions.get(&name) {
                extra.insert(name, condition.clone());
            }
        }
        self.job.fetch_under_lease(extra).await
    }

    async fn fill_from_start(&mut self) -> FlightStep {
        let note = self.read_note();
        if note == Some(FillNote::WHOLE) {
            self.replace_note(FillNote::KEY_URL);
            if self.job.request.range.is_some() {
                return self.fetch_whole();
            }
        }
        let is_first = note == Some(FillNote::NONE) && self.job.stale.is_none();
        let classified = match self.obtain_response().await {
            Ok(classified) => classified,
            Err(step) => return step,
        };
        let status = classified.response.status;
        if status == StatusCode::NOT_MODIFIED && self.job.stale.is_some() {
            return on_heap(|| self.job.refresh_stale(classified)).await;
        }
        if let Some(end) = self.job.end_with_stale_for(status) {
            return end;
        }
        if let Some(part) = self.job.request.part().cloned() {
            return on_heap(|| self.fill_part(classified, &part)).await;
        }
        let grantor = self.job.lease.map(|lease| lease.grantor);
        let is_storable = classified.storable.is_ok();
        let requested_ms = classified.times.request_ms;
        let FlightJob { engine, request, .. } = &*self.job;
        report_fill(engine, request, grantor, status, is_storable, requested_ms).await;
        let is_unproven = self.is_first_of_its_kind(&classified, note);
        let range_statuses = [StatusCode::PARTIAL_CONTENT, StatusCode::RANGE_NOT_SATISFIABLE];
        if let Some(requested) = self.chosen_range.take()
            && range_statuses.contains(&status)
        {
            if is_unproven {
                return self.retry_whole("only its own client may get this file");
            }
            return on_heap(|| self.fill_first(classified, requested)).await;
        }
        if is_unproven {
            return self.pass_generated_file(classified, note);
        }
        if status == StatusCode::PARTIAL_CONTENT {
            return on_heap(|| self.fill_range(classified, is_first)).await;
        }
        self.note_sharing(status, classified.sharing, classified.storable).await;
        if let Err(reason) = classified.storable {
            return pass_response(classified.response, classified.sharing, &reason.to_string());
        }
        if self.job.would_replace_content(status.as_u16()).await {
            return on_heap(|| self.job.store_error(classified)).await;
        }
        let (status, headers, length) = classified.response.head();
        let head = self.build_head(classified.facts(status, headers, length), &classified);
        match self.begin_fill(head).await {
            Ok(partial) => self.job.fill_with_body(partial, classified.into_body()).await,
            Err(error) => {
                tracing::debug!(%error, "no room for an object, passing it through");
                let mut response = classified.response;
                if self.job.request.is_as_guest {
                    // A guest's cookie would replace the client's login.
                    response.headers.remove(SET_COOKIE);
                }
                pass_response(response, Some(Sharing::Unshared), "no room in the store")
            }
        }
    }

    /// Records how a response is shared. One that may not be stored can prove the stale copy outdated.
    pub(super) async fn note_sharing(
        &mut self,
        status: StatusCode,
        sharing: Option<Sharing>,
        storable: Storable,
    ) {
        self.job.engine.recent.record_sharing(&self.job.request, status, sharing);
        if storable.is_err_and(|reason| self.job.request.invalidates_stored_copy(status, reason)) {
            on_heap(|| self.job.remove_stale(status)).await;
        }
    }

    /// Selects additional headers for the origin request: either the stale object's validators, or
    /// the client's conditions and `Range`. The latter ensure that a response that cannot be shared
    /// still matches the client's request.
    fn choose_headers(&mut self) -> HeaderMap {
        *self.chosen_range = ChosenRange::default();
        if let Some(stale) = &self.job.stale {
            let mut headers =
                self.job.request.list_validators(&parts::whole(stale.manifest().head()));
            headers.extend(self.choose_range());
            return headers;
        }
        // Content with a digest is fetched whole, whatever range or version the client wants.
        let shared = self.job.request.policy.digest.is_some()
            || self.widen_sampled_range()
            || self.job.engine.recent.lock().is_shared(clock::unix_ms(), &self.job.request.key);
        if shared || self.job.request.conditions.is_empty() {
            self.choose_range()
        } else {
            self.job.request.conditions.clone()
        }
    }

    /// Whether a guest has got the same response as the user who requested the key before.
    fn is_like_users_response(&self, response: ResponseHead<'_>) -> bool {
        self.read_note().is_some_and(|note| {
            note.wants_guest()
                && self.job.request.credentials().is_empty()
                && note.matches(&self.job.engine.secret, response)
        })
    }

    /// The head under which a response is stored.
    pub(crate) fn build_head(
        &self,
        response: ResponseFacts<'_>,
        classified: &ClassifiedResponse,
    ) -> ObjectHead {
        let ResponseFacts { status, headers, length, times } = response;
        let request = &self.job.request;
        let mut stored = hop::to_stored(headers);
        if self.is_like_users_response((status, headers, length)) {
            stored.extend(find_users_mark(&request.site, &stored, true));
        }
        ObjectHead {
            key: self.job.key(),
            site: request.site.name().to_owned(),
            status: status.as_u16(),
            headers: headers_to_store(
                &self.job.engine.secret,
                request,
                stored,
                classified.response.source,
            ),
            length,
            chunk_size: chunk_size_for(length),
            freshness: freshness(headers, times, &self.job.request.rules_for(status)),
            fence_position: classified.position,
            labels: build_labels(&self.job.engine.secret, &self.job.request, headers),
        }
    }

    /// Creates the growing object for a fill.
    pub(super) async fn begin_fill(
        &self,
        head: ObjectHead,
    ) -> Result<Arc<PartialObject>, StoreError> {
        let engine = &self.job.engine;
        let length = head.length.unwrap_or(0);
        if !engine.store.has_spare_room(length)
            && self.job.lease.is_some()
            && self.job.should_borrow(&head)
        {
            return engine.store.begin_borrowed(head);
        }
        engine.store.note_fill(length, || engine.search.find_other_owner(&head.key).is_none());
        engine.store.begin(head).await
    }
}

impl FlightJob {
    /// Sends a request whose response may be published under the flight's lease.
    pub(super) async fn fetch_under_lease(
        &mut self,
        extra: HeaderMap,
    ) -> Result<ClassifiedResponse> {
        let lease_position = self.lease.map_or(0, |lease| lease.fence_position);
        self.request.needs_new_connection = lease_position > self.engine.directory.fence_position();
        let answer = self.fetch_for_fill(extra).await?;
        // Only later fences cover the response: every fence known to this node or to the lease's
        // grantor predates the origin request.
        Ok(ClassifiedResponse { position: answer.position.max(lease_position), ..answer })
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

//! Stores responses to range requests. For a large object, it stores an outline under the URL's key
//! and every complete part in the response. A small object is fetched and stored whole, once it is
//! requested again. A client's own range goes to the origin unchanged, and the client gets the response
//! whether or not it can be stored.

use std::ops::Range;
use std::sync::Arc;

use futures::StreamExt;
use http::header::SET_COOKIE;
use http::{HeaderMap, Method, StatusCode};
use shoal_base::heap::on_heap;
use shoal_base::metrics::ResponseSource;
use shoal_http::caching::conditional::demands_version;
use shoal_http::caching::fill_note::FillNote;
use shoal_http::caching::parts::{self, ObjectPart, PARTS_FROM_BYTES};
use shoal_http::caching::serve::is_ever_fresh;
use shoal_http::config::options::{InParts, SetCookie};
use shoal_http::message::resume;
use shoal_message::{BodyStream, OriginResponse};
use shoal_proto::ObjectHead;
use shoal_proto::limits::CHUNK_BYTES_MIN;
use shoal_proto::wire::v1::follow_failed::Reason;
use shoal_store::StoredObject;
use tokio::sync::watch;

use super::partial_parts::store_clipped_parts;
use super::range_fill::{PartSource, RESERVED_PARTS, RangeFill};
use crate::flights::end::FlightEnd;
use crate::flights::job::FlightStep;
use crate::flights::start::{start_flight, start_part};
use crate::gate::commit::NewObject;
use crate::ranges::parts::read_filled_parts;
use crate::request::attempt::PartRequest;
use crate::request::classified::ClassifiedResponse;
use crate::request::error::{FetchError, Result};
use crate::request::remaining_range::RemainingRange;
use crate::request::sharing_history::Sharing;
use crate::request::want::Want;
use crate::response::found::{FoundObject, LookupResult};
use crate::sources::from_origin::{OriginFill, pass_response};
use crate::sources::from_store::build_labels;
use crate::sources::replacement::start_replacement;
use crate::sources::to_owner::ObjectPublisher;

impl OriginFill<'_> {
    /// The head under which a part is stored.
    pub(super) fn part_head(
        &self,
        part: &ObjectPart,
        fence_position: u64,
        response_ms: u64,
    ) -> ObjectHead {
        let range = part.range();
        ObjectHead {
            key: self.job.key(),
            site: self.job.request.site.name().to_owned(),
            status: StatusCode::OK.as_u16(),
            headers: part.headers(),
            length: Some(range.end - range.start),
            chunk_size: CHUNK_BYTES_MIN,
            freshness: ObjectPart::freshness(response_ms),
            fence_position,
            labels: build_labels(&self.job.engine.secret, &self.job.request, &HeaderMap::new()),
        }
    }

    /// Stores a part from the response to a request for it, which may contain later parts too.
    pub(crate) async fn fill_part(
        &mut self,
        classified: ClassifiedResponse,
        part: &ObjectPart,
    ) -> FlightStep {
        let status = classified.response.status;
        let mut head = self.part_head(part, classified.position, classified.times.response_ms);
        let range = self.chosen_range.take().unwrap_or_else(|| part.range());
        let is_requested_range =
            parts::is_response_for(part, &range, classified.response.head(), head.clone());
        // Purges match parts by the tags of the response too.
        head.labels =
            build_labels(&self.job.engine.secret, &self.job.request, &classified.response.headers);
        let other_version = FetchError::OtherVersion { origin: self.job.request.site.origin() };
        if !is_requested_range
            || classified.headers_of_whole(&self.job.request, head.length).is_none()
        {
            on_heap(|| self.replace_outline(classified, part)).await;
            let error = if resume::is_transient(status) {
                self.job.unreachable(format!("status {status}"))
            } else {
                other_version
            };
            let message = error.to_string();
            return FlightEnd::failed(error).notify_followers(Reason::Origin, message).into_step();
        }
        let begun = match self.begin_fill(head.clone()).await {
            // An earlier part of the same response may be stored: this one passes through memory.
            Err(error) if error.is_disk_error() => {
                self.job.engine.store.begin_unstored(head, &error)
            }
            begun => begun,
        };
        match begun {
            Ok(partial) => {
                let body = self.split_first_part(part, range, classified).await;
                self.chosen_range.release_later_parts();
                self.job.fill_with_body(partial, body).await
            }
            Err(error) => {
                tracing::debug!(%error, "no room for a part");
                let end = FlightEnd::failed(other_version);
                end.notify_followers(Reason::Origin, "no room for a part").into_step()
            }
        }
    }

    /// Keeps a response with another version than that of `part`, if the client wants all parts.
    async fn replace_outline(&self, classified: ClassifiedResponse, part: &ObjectPart) {
        let engine = &self.job.engine;
        let request = &self.job.request;
        let Some(PartRequest { reads: Some(reads), .. }) = &request.part else { return };
        let Some(outline) = engine.store.get_uncounted(&reads.whole).await else { return };
        if (part.number..reads.end) == parts::covering(&(0..part.total))
            && outline.manifest().head().header("etag") == Some(&part.tag)
        {
            start_replacement(engine, &outline, request, classified);
        }
    }

    /// The first part of a response that contains the bytes `range`; the other parts are filled too.
    async fn split_first_part(
        &self,
        part: &ObjectPart,
        range: Range<u64>,
        classified: ClassifiedResponse,
    ) -> BodyStream {
        let Some(PartRequest { reads: Some(reads), .. }) = &self.job.request.part else {
            return classified.response.body;
        };
        if range == part.range() {
            return classified.response.body;
        }
        let whole =
            part.whole(self.part_head(part, classified.position, classified.times.response_ms));
        let mut rest = RemainingRange::new(&self.job.engine, &self.job.request, whole, range);
        rest.request.key = reads.whole;
        rest.request.part = None;
        let mut range_fill = RangeFill::new(rest, classified, reads.at.clone(), reads.reserved);
        let first = range_fill.take_first();
        range_fill.start().await;
        first
    }

    /// Stores the response to the first range request for an object whose length was unknown.
    pub(crate) async fn fill_first(
        &mut self,
        classified: ClassifiedResponse,
        requested: Range<u64>,
    ) -> FlightStep {
        let Some((part, total)) =
            parts::check_first_response(&requested, classified.response.head())
        else {
            return self.retry_whole("not the requested range");
        };
        let Some(headers) = classified.headers_of_whole(&self.job.request, Some(total)) else {
            if self.job.request.range.is_none() {
                return self.retry_whole("it may not be stored");
            }
            // The whole would pass through too, so the client asks for its own range.
            let status = classified.response.status;
            self.note_sharing(status, classified.sharing, classified.storable).await;
            return self.job.pass_through();
        };
        if self.job.request.has_digest(&headers) {
            return self.retry_whole("only the whole can be verified");
        }
        let facts = classified.facts(StatusCode::OK, &headers, Some(total));
        let head = self.build_head(facts, &classified);
        if total >= PARTS_FROM_BYTES {
            return match self.store_outline(head, &part).await {
                Ok((outline, part)) => {
                    // Start this before the outline becomes visible, so that requests for the part
                    // join this flight.
                    let own = self.job.request.for_part(&self.job.engine.secret, part, None);
                    start_part(&self.job.engine, own, || classified);
                    self.publish_outline(outline).await
                }
                Err(reason) => self.retry_whole(&reason),
            };
        }
        on_heap(|| self.fill_around(head, part, classified.response.body)).await
    }

    pub(crate) fn retry_whole(&mut self, reason: &str) -> FlightStep {
        tracing::debug!(reason, "the partial response is unusable; requesting the whole object");
        self.job.request.is_whole = true;
        FlightStep::NextSource
    }

    /// Stores the outline of an object that is kept in parts, of which `range` was received. Returns it
    /// with the first part in that range.
    async fn store_outline(
        &self,
        head: ObjectHead,
        range: &Range<u64>,
    ) -> Result<(Arc<StoredObject>, ObjectPart), String> {
        let part = ObjectPart::from_head(&head, parts::covering(range).start)
            .ok_or("it has no strong validator for storing parts")?;
        let body = parts::outline(part.total, &part.tag);
        let outline = ObjectHead {
            headers: parts::marked(head.headers, Some(part.total)),
            length: Some(body.len() as u64),
            chunk_size: CHUNK_BYTES_MIN,
            ..head
        };
        let stored = self.job.engine.gate.commit(NewObject::Outline(&outline, &body), 0);
        stored.await.map(|stored| (stored, part)).map_err(|error| error.to_string())
    }

    /// Lets requests find a stored outline, here and on other nodes.
    async fn publish_outline(&mut self, outline: Arc<StoredObject>) -> FlightStep {
        self.job.land(FlightEnd::found(FoundObject::fetched_from(
            ResponseSource::Origin,
            outline.clone(),
            self.job.lookup(),
        )));
        ObjectPublisher::new(self.job).publish(outline.manifest()).await;
        if self.job.lease.is_some() {
            self.job.request_copies(Some(outline.object_id()));
        }
        FlightEnd::default().into_step()
    }

    /// Stores the cacheable parts of a `206` response to the client's own range. `is_first` means that
    /// nobody has requested the key before.
    pub(crate) async fn fill_range(
        &mut self,
        classified: ClassifiedResponse,
        is_first: bool,
    ) -> FlightStep {
        let (status, headers, length) = classified.response.head();
        // If the origin sends a different range than the client requested, its other ranges cannot
        // be trusted either.
        let received = parts::received_range(headers, length).filter(|(range, total)| {
            self.job.request.range.is_some() && self.job.request.ranges(*total) == [range.clone()]
        });
        let is_growing = self.job.request.is_part_of_growing_segment(headers);
        let total = received.as_ref().map(|(_, total)| *total);
        let headers = classified.headers_of_whole(&self.job.request, total);
        if is_growing && headers.is_some() {
            self.send_range_to_client(classified.response);
            return self.fetch_whole();
        }
        let (Some((range, total)), Some(headers)) = (received, headers) else {
            self.job.engine.recent.record_sharing(&self.job.request, status, classified.sharing);
            let reason = "a part that may not be stored";
            return pass_response(classified.response, classified.sharing, reason);
        };
        let facts = classified.facts(StatusCode::OK, &headers, Some(total));
        let head = self.build_head(facts, &classified);
        // The rest of an object cannot be fetched with the signature of a range.
        let can_complete = self.job.request.may_fill() || range == (0..total);
        let kept_whole = (total < PARTS_FROM_BYTES && can_complete)
            || self.job.request.site.parts == InParts::Off
            || self.job.request.has_digest(&headers);
        if !kept_whole && parts::has_strong_tag(&headers) {
            return on_heap(|| self.fill_parts(head, range, classified)).await;
        }
        if range == (0..total) {
            return match self.job.engine.store.begin(head).await {
                Ok(partial) => self.job.fill_with_body(partial, classified.response.body).await,
                Err(error) => self.pass_range(classified.response, &error.to_string()),
            };
        }
        if !kept_whole {
            let reason = "parts cannot be combined without a strong validator";
            return self.pass_range(classified.response, reason);
        }
        let may_wait = self.job.request.site.parts != InParts::Off && self.job.stale.is_none();
        let is_small = total < PARTS_FROM_BYTES;
        let is_postponed = may_wait && if is_small { is_first } else { !self.decide_whole(total) };
        self.send_range_to_client(classified.response);
        if !is_postponed {
            return self.fetch_whole();
        }
        if !is_small {
            let passed_bytes = range.end - range.start;
            self.job.engine.parts.sampled_files.lock().count_passed(
                self.job.key(),
                total,
                passed_bytes,
            );
        } else if is_ever_fresh(&head.freshness) || demands_version(&self.job.request.conditions) {
            // Without a lifetime, a copy saves only bytes. That pays for a client that demands one
            // version, as S3's clients do when they read a whole object in ranges.
            self.replace_note(FillNote::WHOLE);
        }
        FlightEnd::default().notify_followers(Reason::Gone, "a range passes through").into_step()
    }

    /// Passes a response through, and records that other ranges of this key will not be shared
    /// either.
    fn pass_range(&self, response: OriginResponse, reason: &str) -> FlightStep {
        let sharing = Some(Sharing::Unshared);
        self.job.engine.recent.record_sharing(&self.job.request, response.status, sharing);
        pass_response(response, sharing, reason)
    }

    /// Sends the response to the client that started the flight, without cookies where the site strips
    /// them: later clients get it without them too.
    fn send_range_to_client(&mut self, mut response: OriginResponse) {
        if self.job.request.site.rules.set_cookie == SetCookie::Strip {
            response.headers.remove(SET_COOKIE);
        }
        self.job.send_to_client(LookupResult::Origin(response));
    }

    /// Fetches all of a small object, for later requests.
    pub(crate) fn fetch_whole(&mut self) -> FlightStep {
        // The waiting requests get no outcome yet, so that they join the next flight.
        self.job
            .land(FlightEnd::default().notify_followers(Reason::Gone, "the whole is fetched anew"));
        let request = self
            .job
            .request
            .clone()
            .without_client()
            .with_method(Method::GET)
            .with_want(|want| Want { range: None, is_whole: true, ..want });
        start_flight(&self.job.engine, "whole", request);
        FlightEnd::default().into_step()
    }

    /// Stores the parts that a response contains, while its client gets the whole response.
    async fn fill_parts(
        &mut self,
        head: ObjectHead,
        range: Range<u64>,
        classified: ClassifiedResponse,
    ) -> FlightStep {
        let outline = match self.store_outline(head, &range).await {
            Ok((outline, _)) => outline,
            Err(reason) => return self.pass_range(classified.response, &reason),
        };
        let whole = parts::whole(outline.manifest().head());
        let rest = RemainingRange::new(&self.job.engine, &self.job.request, whole, range);
        let response = store_parts(rest, classified).await;
        self.send_range_to_client(response);
        self.publish_outline(outline).await
    }
}

/// Stores the parts contained in the response for the range `rest`, while streaming the whole
/// response to its client.
pub(crate) async fn store_parts(
    rest: RemainingRange,
    classified: ClassifiedResponse,
) -> OriginResponse {
    let (status, headers, length) = classified.response.head();
    let headers = headers.clone();
    let trailers = classified.response.trailers.clone();
    let source = classified.response.source;
    let has_parts = !parts::within(&rest.range, rest.whole.length.unwrap_or(0)).is_empty();
    let clips = (!rest.request.may_fill()).then(|| PartSource::new(&classified));
    let body = if has_parts {
        split_into_parts(&rest, classified).await
    } else {
        classified.response.body
    };
    let mut body = rest.clone().resumable(body, None);
    if let Some(clips) = clips {
        body = store_clipped_parts(rest, clips, body);
    }
    OriginResponse { status, headers, length, body, trailers, source }
}

/// Splits a response, whose body is the range `rest`, into parts; returns the same bytes for its client.
async fn split_into_parts(rest: &RemainingRange, classified: ClassifiedResponse) -> BodyStream {
    let current_part = Arc::new(watch::Sender::new(parts::covering(&rest.range).start));
    let mut range_fill =
        RangeFill::new(rest.clone(), classified, current_part.subscribe(), RESERVED_PARTS);
    let (before, after) = range_fill.take_borders();
    let complete = range_fill.complete();
    range_fill.start().await;
    let parts = read_filled_parts(rest.clone(), complete, current_part);
    Box::pin(before.chain(parts).chain(after))
}

//! Responses to ranges, and what is stored of them: of a large object an outline under the URL's key
//! and the parts that the response contains completely; of a small one the whole, the rest of which is
//! fetched too. A client's own range goes to the origin unchanged, and the client gets the response,
//! whatever can be stored of it.

use std::ops::Range;
use std::sync::Arc;

use futures::StreamExt;
use http::header::{IF_MODIFIED_SINCE, IF_NONE_MATCH, SET_COOKIE};
use http::{HeaderMap, Method, StatusCode};
use shoal_proto::limits::CHUNK_BYTES_MIN;
use shoal_proto::wire::v1::follow_failed::Reason;
use shoal_proto::{ChunkHash, ObjectHead};
use tokio::sync::watch;

use super::Fetcher;
use super::cuts::store_cuts;
use super::flight::Outcome;
use super::found::Found;
use super::job::{Job, Step};
use super::judgement::OriginAnswer;
use super::parts::Assembly;
use super::recent::Use;
use super::rest::Rest;
use super::stretch::{PartSource, Stretch};
use super::types::{BodyStream, Extent, FetchError, FetchRequest, OriginResponse, Reads};
use crate::metrics::Tier;
use crate::policy::choices::SetCookie;
use crate::policy::parts::{self, InParts, PARTS_FROM_BYTES, Part};
use crate::policy::resume;
use crate::policy::upstream::Conditions;
use crate::store::StoredObject;

/// Parts after a missing one that are looked up before a range of them is requested from the origin.
const CHECKED_PARTS_MAX: u32 = 1024;

impl Job {
    /// The headers that request a range from the origin; none for the whole.
    pub(super) fn choose_range(&mut self) -> HeaderMap {
        if let Extent::Part { part, reads } = &self.request.extent {
            let range = self.missing_from(part, reads.as_ref());
            let headers = resume::headers(&part.whole(self.part_head(part, 0, 0)), &range);
            self.requested = Some(range);
            return headers;
        }
        let FetchRequest { site, extent, range, conditions, .. } = &self.request;
        let range = range.as_ref();
        self.requested = match site.parts {
            _ if matches!(extent, Extent::Whole) => None,
            _ if self.request.policy.conditions == Conditions::Slice => None,
            InParts::Off => None,
            _ if range.is_some_and(|range| !range.as_bytes().contains(&b',')) => {
                let mut own = conditions.clone();
                if self.stale.is_some() {
                    // The stored response is validated, and not the client's copy.
                    own.remove(IF_NONE_MATCH);
                    own.remove(IF_MODIFIED_SINCE);
                }
                return own;
            }
            InParts::All if range.is_none() => Some(0..parts::PART_BYTES),
            InParts::Ranges | InParts::All => parts::first_question(range),
        };
        self.requested.as_ref().map(parts::question).unwrap_or_default()
    }

    /// The range from a part on that the client wants and that is not stored here.
    fn missing_from(&self, part: &Part, reads: Option<&Reads>) -> Range<u64> {
        let Some(reads) = reads else { return part.range() };
        let is_held = |number: &u32| {
            let part = Part { number: *number, ..part.clone() };
            let key = part.key(&self.inner.secret, &reads.whole);
            self.inner.has_part(&key) || self.inner.flights.has(&key)
        };
        let next = part.number + 1;
        let mut checked = next..reads.end.min(next + CHECKED_PARTS_MAX).max(next);
        let end = checked.find(is_held).unwrap_or(reads.end.max(next));
        part.range().start..(u64::from(end) * parts::PART_BYTES).min(part.total)
    }

    fn part_head(&self, part: &Part, fence_position: u64, response_ms: u64) -> ObjectHead {
        let range = part.range();
        ObjectHead {
            key: self.key(),
            site: self.request.site.name().to_owned(),
            status: StatusCode::OK.as_u16(),
            headers: part.headers(),
            length: Some(range.end - range.start),
            chunk_size: CHUNK_BYTES_MIN,
            freshness: Part::freshness(response_ms),
            fence_position,
            labels: self.labels(&HeaderMap::new()),
        }
    }

    /// Stores a part from the response to a request for it, which may contain later parts too.
    pub(super) async fn fill_part(&mut self, answer: OriginAnswer, part: &Part) -> Step {
        let status = answer.response.status;
        let mut head = self.part_head(part, answer.position, answer.times.response_ms);
        let range = self.requested.take().unwrap_or_else(|| part.range());
        let brought = parts::brings((part, &range), answer.response.head(), head.clone());
        // Purges match parts by the tags of the response too.
        head.labels = self.labels(&answer.response.headers);
        let other_version = FetchError::OtherVersion { origin: self.request.site.origin() };
        if !brought || answer.headers_of_whole(&self.request, head.length).is_none() {
            let error = match resume::is_transient(status) {
                true => self.unreachable(format!("status {status}")),
                false => other_version,
            };
            self.entry.ended(Reason::Origin, error.to_string());
            return self.fail(error);
        }
        let begun = match self.inner.store.begin(head.clone()).await {
            // An earlier part of the same response may be stored: this one passes through memory.
            Err(error) if error.is_of_disk() => self.inner.store.begin_unstored(head, &error),
            begun => begun,
        };
        match begun {
            Ok(partial) => {
                let body = self.cut_first(part, range, answer).await;
                self.grow(partial, body).await
            }
            Err(error) => {
                tracing::debug!(%error, "no room for a part");
                self.entry.ended(Reason::Origin, "no room for a part");
                self.fail(other_version)
            }
        }
    }

    /// The first part of a response that contains the bytes `range`; the other parts are filled too.
    async fn cut_first(&self, part: &Part, range: Range<u64>, answer: OriginAnswer) -> BodyStream {
        let Extent::Part { reads: Some(reads), .. } = &self.request.extent else {
            return answer.response.body;
        };
        if range == part.range() {
            return answer.response.body;
        }
        let whole = part.whole(self.part_head(part, answer.position, answer.times.response_ms));
        let mut rest = Rest::new(&self.inner, &self.request, whole, range);
        (rest.request.key, rest.request.extent) = (reads.whole, Extent::Wanted);
        let mut stretch = Stretch::new(rest, answer, reads.at.clone());
        let first = stretch.take_first();
        stretch.start().await;
        first
    }

    /// Stores the response to a request for one part of an object of which nothing was known.
    pub(super) async fn fill_first(&mut self, answer: OriginAnswer, asked: Range<u64>) -> Step {
        let Some((part, total)) = parts::first_answer(&asked, answer.response.head()) else {
            return self.retry_whole("not the range asked for");
        };
        let Some(headers) = answer.headers_of_whole(&self.request, Some(total)) else {
            return self.retry_whole("it may not be stored");
        };
        if self.request.has_digest(&headers) {
            return self.retry_whole("only the whole can be verified");
        }
        let facts = answer.facts(StatusCode::OK, &headers, Some(total));
        let head = self.head(facts, answer.position);
        if total >= PARTS_FROM_BYTES {
            return match self.store_outline(head, &part).await {
                Ok((outline, part)) => {
                    // Before the outline is shown: requests for the part are to join this flight.
                    let own = self.request.for_part(&self.inner, part, None);
                    self.inner.start_part(own, || answer);
                    self.show_outline(outline).await
                }
                Err(reason) => self.retry_whole(&reason),
            };
        }
        // The object is small: the rest is fetched too, each byte once.
        let Ok(partial) = self.inner.store.begin(head).await else {
            return self.retry_whole("no room in the store");
        };
        let live = self.show_growing(partial);
        let mut poured = self.pour(&live, answer.response.body, part.clone()).await;
        if poured.as_ref().is_ok_and(|end| *end != part.end) {
            poured = Err("the origin sent less than it said".to_owned());
        }
        for hole in [0..part.start, part.end..total] {
            if poured.is_ok() {
                poured = self.fetch_range(&live, hole).await;
            }
        }
        self.finish_fill(&live, poured.map(|_| total)).await
    }

    fn retry_whole(&mut self, reason: &str) -> Step {
        tracing::debug!(reason, "a part is of no use, asking for the whole");
        self.request.extent = Extent::Whole;
        Step::Again
    }

    /// Stores the outline of an object that is kept in parts, of which `range` was received. Returns it
    /// with the first part in that range.
    async fn store_outline(
        &self,
        head: ObjectHead,
        range: &Range<u64>,
    ) -> Result<(Arc<StoredObject>, Part), String> {
        let part = Part::of(&head, parts::covering(range).start)
            .ok_or("it has no validator that parts can be kept under")?;
        let body = parts::outline(part.total, &part.tag);
        let (length, hash) = (body.len() as u64, ChunkHash::of(&body));
        let outline = ObjectHead {
            headers: parts::marked(head.headers, Some(part.total)),
            length: Some(length),
            chunk_size: CHUNK_BYTES_MIN,
            ..head
        };
        let Some(_admission) = self.inner.admit(&outline, 0).await else {
            return Err("it is older than the purges that this node remembers".to_owned());
        };
        let stored = async {
            let partial = self.inner.store.begin(outline).await?;
            partial.put_chunk(0, body, hash).await?;
            partial.finish(length).await
        };
        stored.await.map(|stored| (stored, part)).map_err(|error| error.to_string())
    }

    /// Lets requests find a stored outline, here and on other nodes.
    async fn show_outline(&mut self, outline: Arc<StoredObject>) -> Step {
        self.land_with(Found::fetched_from(Tier::Origin, outline.clone(), self.lookup()));
        self.publish(outline.manifest()).await;
        if self.lease.is_some() {
            self.wish_for_copies(Some(outline.object_id()));
        }
        Step::Landed
    }

    /// Stores what can be stored of the `206` to the client's own range.
    pub(super) async fn fill_range(&mut self, answer: OriginAnswer) -> Step {
        let (status, headers, length) = answer.response.head();
        // An origin that sends another range than the client's cannot be relied on for the others.
        let received = parts::received(headers, length).filter(|(range, total)| {
            self.request.range.is_some() && self.request.ranges(*total) == [range.clone()]
        });
        let total = received.as_ref().map(|(_, total)| *total);
        let headers = answer.headers_of_whole(&self.request, total);
        let (Some((range, total)), Some(headers)) = (received, headers) else {
            self.inner.note_use(&self.request, status, answer.used);
            let reason = "a part that may not be stored";
            return self.pass_response(answer.response, answer.used, reason).await;
        };
        let facts = answer.facts(StatusCode::OK, &headers, Some(total));
        let head = self.head(facts, answer.position);
        // The rest of an object cannot be fetched with the signature of a range.
        let can_complete = self.request.signed_range.is_none() || range == (0..total);
        let kept_whole = (total < PARTS_FROM_BYTES && can_complete)
            || self.request.site.parts == InParts::Off
            || self.request.has_digest(&headers);
        if !kept_whole && parts::has_strong_tag(&headers) {
            return self.fill_parts(head, range, answer).await;
        }
        if range == (0..total) {
            return match self.inner.store.begin(head).await {
                Ok(partial) => self.grow(partial, answer.response.body).await,
                Err(error) => self.pass_range(answer.response, &error.to_string()).await,
            };
        }
        if !kept_whole {
            let reason = "parts cannot be combined without a strong validator";
            return self.pass_range(answer.response, reason).await;
        }
        self.hand_over(answer.response);
        self.fetch_whole().await
    }

    /// Passes a response through; those to other ranges will not be shared either.
    async fn pass_range(&mut self, response: OriginResponse, reason: &str) -> Step {
        let used = Some(Use::Unshared);
        self.inner.note_use(&self.request, response.status, used);
        self.pass_response(response, used, reason).await
    }

    /// Sends the response to the client that started the flight, without cookies where the site strips
    /// them: later clients get it without them too.
    fn hand_over(&mut self, mut response: OriginResponse) {
        if self.request.site.rules.set_cookie == SetCookie::Strip {
            response.headers.remove(SET_COOKIE);
        }
        self.send_to_client(response);
    }

    /// Fetches all of a small object, for later requests.
    async fn fetch_whole(&mut self) -> Step {
        self.entry.ended(Reason::Gone, "the whole is fetched anew");
        self.inner.directory.release(self.key(), self.lease, 0).await;
        self.flight.land();
        self.turn = None;
        let request = FetchRequest {
            method: Method::GET,
            range: None,
            extent: Extent::Whole,
            ..self.request.clone().for_nobody()
        };
        self.inner.start_flight("whole", request);
        self.flight.set(Outcome::Again);
        Step::Landed
    }

    /// Stores the parts that a response contains, while its client gets the whole response.
    async fn fill_parts(
        &mut self,
        head: ObjectHead,
        range: Range<u64>,
        answer: OriginAnswer,
    ) -> Step {
        let outline = match self.store_outline(head, &range).await {
            Ok((outline, _)) => outline,
            Err(reason) => return self.pass_range(answer.response, &reason).await,
        };
        let whole = parts::whole(outline.manifest().head());
        let rest = Rest::new(&self.inner, &self.request, whole, range);
        let response = store_parts(rest, answer).await;
        self.hand_over(response);
        self.show_outline(outline).await
    }
}

/// Stores the parts that the response to a request for `rest` contains, while its client gets all of it.
pub(super) async fn store_parts(rest: Rest, answer: OriginAnswer) -> OriginResponse {
    let (status, headers, length) = answer.response.head();
    let (headers, trailers) = (headers.clone(), answer.response.trailers.clone());
    let source = answer.response.source;
    let has_parts = !parts::within(&rest.range, rest.whole.length.unwrap_or(0)).is_empty();
    let cuts = rest.request.signed_range.is_some().then(|| PartSource::new(&answer));
    let body = if has_parts { cut(&rest, answer).await } else { answer.response.body };
    let mut body = rest.clone().unbroken(body, None);
    if let Some(cuts) = cuts {
        body = store_cuts(rest, cuts, body);
    }
    OriginResponse { status, headers, length, body, trailers, source }
}

/// Cuts a response, whose body is the range `rest`, into parts; returns the same bytes for its client.
async fn cut(rest: &Rest, answer: OriginAnswer) -> BodyStream {
    let at = Arc::new(watch::Sender::new(parts::covering(&rest.range).start));
    let mut stretch = Stretch::new(rest.clone(), answer, at.subscribe());
    let (before, after) = stretch.take_borders();
    let complete = stretch.complete();
    stretch.start().await;
    let Rest { inner, request, whole, .. } = rest.clone();
    let whole = Assembly { fetcher: Fetcher { inner }, request, head: Arc::new(whole), at };
    Box::pin(before.chain(whole.stream(complete)).chain(after))
}

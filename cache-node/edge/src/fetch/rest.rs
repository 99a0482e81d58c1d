//! Goes on with what broke off: a body whose connection to the origin broke, and an object whose filler
//! was lost. The rest is requested with `Range` and `If-Range`.
//!
//! Invariant: only the same version, by its strong validator or its URL's digest, continues a body. A body without one
//! ends where its connection broke; an object without one is fetched again from its beginning, and each
//! chunk compared with what is known of it.

use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use shoal_proto::ObjectHead;

use super::Inner;
use super::job::{Job, Step};
use super::pour::Poured;
use super::types::{BodyError, BodyStream, FetchError, FetchRequest, OriginResponse, Result};
use crate::policy::follow::ContentSource;
use crate::policy::resume::{self, Attempts, Continues};
use crate::transfer::Live;

/// How long a broken body waits for a reader. It may break before its first client has begun to read.
const FIRST_READER_WAIT: Duration = Duration::from_millis(500);

/// A range of a representation, and how the origin is asked for it.
#[derive(Clone)]
pub(super) struct Rest {
    pub(super) inner: Arc<Inner>,
    /// A request for the whole.
    pub(super) request: FetchRequest,
    /// The whole representation: its length and its validators.
    pub(super) whole: ObjectHead,
    /// The bytes of the whole that have yet to come.
    pub(super) range: Range<u64>,
}

/// A body that is continued wherever it breaks.
struct Continued {
    rest: Rest,
    body: BodyStream,
    attempts: Attempts,
    progressed: bool,
    /// The object that the body is for: without readers it is not continued.
    live: Option<Weak<Live>>,
}

impl Rest {
    /// The bytes `range` of a representation that `request` requests.
    pub(super) fn new(
        inner: &Arc<Inner>,
        request: &FetchRequest,
        whole: ObjectHead,
        range: Range<u64>,
    ) -> Self {
        // The request for a copy has a key, but no place.
        let place = request.place.or_else(|| ContentSource::Linked.place(&request.policy, &whole));
        let request = FetchRequest { place, ..request.clone() };
        Self { inner: Arc::clone(inner), request, whole, range }
    }

    /// The body of the range, continued wherever it breaks; a body for a growing object only while that
    /// has readers.
    pub(super) fn unbroken(mut self, body: BodyStream, live: Option<&Arc<Live>>) -> BodyStream {
        let Some(length) = self.whole.length else { return body };
        let is_named =
            resume::strong_tag(&self.whole).is_some() || self.request.policy.digest.is_some();
        if !is_named || self.is_part_of_signed_range() {
            return body;
        }
        self.range.end = self.range.end.min(length);
        self.request.interims = None;
        let (attempts, live) = (Attempts::default(), live.map(Arc::downgrade));
        let continued = Continued { rest: self, body, attempts, progressed: true, live };
        Box::pin(stream::try_unfold(continued, |mut continued| async move {
            Ok(continued.next().await?.map(|piece| (piece, continued)))
        }))
    }

    /// A signed range is requested again as a whole, and not once for each of its parts.
    fn is_part_of_signed_range(&self) -> bool {
        self.request.signed_range.is_some() && self.request.part().is_some()
    }

    /// Requests the range from the origin, and finds out whether the answer is of the same version.
    pub(super) async fn request(&self) -> Result<(Continues, OriginResponse)> {
        if self.is_part_of_signed_range() {
            return Err(FetchError::OtherVersion { origin: self.request.site.origin() });
        }
        if let Some(conditions) = &self.request.signed_range {
            return self.repeat_signed_range(conditions).await;
        }
        let mut headers = resume::headers(&self.whole, &self.range);
        if headers.is_empty() && self.request.policy.digest.is_some() {
            headers = resume::range_header(&self.whole, &self.range);
        }
        let response = self.inner.send_fill(&self.request, headers).await?;
        Ok((resume::continues(&self.whole, &self.range, response.head()), response))
    }

    /// The body of the answer to another request for the range.
    async fn request_again(&self) -> Result<BodyStream, String> {
        let all = self.range.start == 0 && Some(self.range.end) == self.whole.length;
        match self.request().await.map_err(|error| error.to_string())? {
            (Continues::AtOffset, response) => Ok(response.body),
            (Continues::FromStart, response) if all => Ok(response.body),
            (_, response) => {
                Err(format!("the origin answers {} with another version", response.status))
            }
        }
    }

    /// Requests the range, and again when the origin fails in a way that may pass.
    pub(super) async fn request_patiently(&self) -> Result<(Continues, OriginResponse), String> {
        let mut attempts = Attempts::default();
        attempts.next(false);
        loop {
            let failed = match self.request().await {
                Ok((_, response)) if resume::is_transient(response.status) => {
                    format!("the origin answers {}", response.status)
                }
                Ok(answered) => return Ok(answered),
                Err(error @ FetchError::OtherVersion { .. }) => return Err(error.to_string()),
                Err(error) => error.to_string(),
            };
            let Some(pause) = attempts.next(false) else { return Err(failed) };
            tokio::time::sleep(pause).await;
        }
    }
}

impl Continued {
    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let mut broken = match self.body.next().await.transpose() {
            Ok(piece) => return Ok(self.received(piece)),
            Err(error) => error,
        };
        while !self.rest.range.is_empty() && is_read(self.live.as_ref()).await {
            let progressed = std::mem::take(&mut self.progressed);
            let Some(pause) = self.attempts.next(progressed) else { break };
            tracing::info!(%broken, at = self.rest.range.start, "requesting the rest of a body");
            tokio::time::sleep(pause).await;
            broken = match self.rest.request_again().await {
                Err(reason) => BodyError(reason),
                Ok(body) => {
                    self.body = body;
                    match self.body.next().await {
                        Some(Ok(piece)) => {
                            self.rest.inner.metrics.fills_resumed.inc();
                            return Ok(self.received(Some(piece)));
                        }
                        Some(Err(error)) => error,
                        None => BodyError::new("the origin sent nothing of the rest"),
                    }
                }
            };
        }
        Err(broken)
    }

    fn received(&mut self, piece: Option<Bytes>) -> Option<Bytes> {
        self.progressed = true;
        self.rest.range.start += piece.as_ref().map_or(0, Bytes::len) as u64;
        piece
    }
}

/// Whether a body is worth continuing: it is for no growing object, or that has a reader now or soon.
async fn is_read(live: Option<&Weak<Live>>) -> bool {
    let Some(live) = live else { return true };
    let Some(live) = live.upgrade() else { return false };
    tokio::time::timeout(FIRST_READER_WAIT, live.wait_for_readers(true)).await.is_ok()
}

impl Job {
    /// A range of a growing object, as one of the representation that the object belongs to.
    pub(super) fn rest_of(&self, live: &Live, range: Range<u64>) -> Rest {
        let head = ObjectHead::clone(live.head());
        let (whole, range) = match self.request.part() {
            None => (head, range),
            Some(part) => {
                let bytes = part.range();
                let end = bytes.start.saturating_add(range.end).min(bytes.end);
                (part.whole(head), bytes.start + range.start..end)
            }
        };
        Rest::new(&self.inner, &self.request, whole, range)
    }

    /// Continues an object whose filler was lost. The origin sends what comes after the last chunk that
    /// the filler named. Missing chunks before that come from other nodes that followed the filler or,
    /// if none of them has a chunk, from the origin too.
    pub(super) async fn resume(&mut self, live: Arc<Live>) -> Step {
        self.inner.metrics.fills_resumed.inc();
        live.take_over(self.lease.map(|lease| lease.id));
        let end = live.head().length.unwrap_or(u64::MAX);
        let known = u64::from(live.known_in_order()) * u64::from(live.head().chunk_size);
        let known = known.min(end);
        self.entry.live(live.clone());
        let (poured, mended) =
            futures::join!(self.fetch_range(&live, known..end), self.mend(&live, known));
        let poured = match mended.and(poured) {
            Ok(length) => self.verify(&live, length).await.map(|()| length),
            Err(reason) => Err(reason),
        };
        self.finish_fill(&live, poured).await
    }

    /// Fetches what comes after the first chunks that are here, in order: it passes through memory.
    pub(super) async fn fetch_rest(&mut self, live: &Arc<Live>) -> Step {
        let here = (0..).take_while(|chunk| live.has_chunk(*chunk)).count() as u64;
        let end = live.head().length.unwrap_or(u64::MAX);
        let here = (here * u64::from(live.head().chunk_size)).min(end);
        let poured = self.fetch_range(live, here..end).await;
        self.finish_fill(live, poured).await
    }

    /// Gathers what is missing before `known`.
    async fn mend(&self, live: &Arc<Live>, known: u64) -> Result<(), String> {
        let size = u64::from(live.head().chunk_size);
        let chunks = u32::try_from(known.div_ceil(size)).unwrap_or(u32::MAX);
        if holes(live, chunks).is_empty() {
            return Ok(());
        }
        if let Err(error) = self.inner.gatherer.mend(live, chunks).await {
            tracing::debug!(%error, "no mate has what the lost filler had");
        }
        for hole in holes(live, chunks) {
            let part = u64::from(hole.start) * size..(u64::from(hole.end) * size).min(known);
            self.fetch_range(live, part).await?;
        }
        Ok(())
    }

    /// Fetches a range of the object from the origin; returns where the body ended.
    pub(super) async fn fetch_range(&self, live: &Arc<Live>, range: Range<u64>) -> Poured {
        if range.is_empty() {
            return Ok(range.end);
        }
        let (continues, response) = self.rest_of(live, range.clone()).request_patiently().await?;
        let from = match continues {
            Continues::AtOffset => range,
            Continues::FromStart if self.request.part().is_none() => 0..u64::MAX,
            Continues::FromStart | Continues::No => {
                return Err("the origin has another version of the object now".to_owned());
            }
        };
        let body = self.rest_of(live, from.clone()).unbroken(response.body, Some(live));
        self.pour(live, body, from).await
    }
}

/// Runs of chunks below `count` that are not here.
fn holes(live: &Live, count: u32) -> Vec<Range<u32>> {
    let mut holes: Vec<Range<u32>> = Vec::new();
    for chunk in (0..count).filter(|chunk| !live.has_chunk(*chunk)) {
        match holes.last_mut() {
            Some(last) if last.end == chunk => last.end += 1,
            _ => holes.push(chunk..chunk + 1),
        }
    }
    holes
}

//! The result of a read: a cached object, or a response that is passed through from the origin.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use shoal_base::metrics::ResponseSource;
use shoal_message::{BodyError, BodyStream, OriginResponse, SpliceQueue};
use shoal_proto::ObjectHead;
use shoal_store::Hit;
use shoal_swarm::{Live, LiveEnd};

use crate::request::want::Lookup;

/// The result of a fetch.
pub enum Fetched {
    /// A stored object, or one being filled.
    Object(FetchedObject),
    /// The origin's response, passed through uncached.
    Pass(OriginResponse),
}

/// An object's head, and a way to stream its body.
pub struct FetchedObject {
    /// Status, headers, length, freshness.
    pub head: Arc<ObjectHead>,
    /// Where the body comes from.
    pub tier: ResponseSource,
    /// How it was found.
    pub lookup: Lookup,
    pub(crate) body: BodySource,
    /// The connection's queue of splices, if the kernel can send the body directly. The
    /// body then yields placeholders, whose bytes must not be inspected.
    pub splices: Option<SpliceQueue>,
    /// The client's range, if it has arrived while the length is still unknown.
    pub grown_range: Option<Range<u64>>,
    /// The object, if it was still growing when it was found.
    pub(crate) growing: Option<Arc<Live>>,
}

/// Streams a range that another source has failed to send, or repeats that source's error.
pub type BodyRest = Arc<dyn Fn(Range<u64>, BodyError) -> BodyStream + Send + Sync>;

/// Streams a range of a stored object, with the connection's queue of splices.
type StoredBody = Box<dyn Fn(Option<Range<u64>>, Option<SpliceQueue>) -> BodyStream + Send + Sync>;

pub(crate) enum BodySource {
    Whole(Bytes),
    Stored(StoredBody),
    /// A body with its length, and the source of the remaining bytes if the body fails.
    Continued(Box<Self>, u64, BodyRest),
    Streams(Box<dyn Fn(Option<Range<u64>>) -> BodyStream + Send + Sync>),
}

impl From<Hit> for FetchedObject {
    fn from(hit: Hit) -> Self {
        let head = hit.manifest().shared_head();
        Self::from_source(head, hit.source(), Lookup::Hit, BodySource::Whole(hit.body().clone()))
    }
}

impl FetchedObject {
    /// Creates an object whose body, or a byte range of it, is streamed by `body`.
    pub fn new(
        head: Arc<ObjectHead>,
        tier: ResponseSource,
        lookup: Lookup,
        body: impl Fn(Option<Range<u64>>) -> BodyStream + Send + Sync + 'static,
    ) -> Self {
        Self::from_source(head, tier, lookup, BodySource::Streams(Box::new(body)))
    }

    /// Creates an object whose body is in memory.
    pub fn from_bytes(
        head: Arc<ObjectHead>,
        tier: ResponseSource,
        lookup: Lookup,
        body: Bytes,
    ) -> Self {
        Self::from_source(head, tier, lookup, BodySource::Whole(body))
    }

    /// Replaces the body by that of `other`.
    pub fn replace_body(&mut self, other: Self) {
        self.body = other.body;
    }

    /// Whether the body is not read from one object of this node's store or memory.
    pub fn is_streamed(&self) -> bool {
        matches!(self.body, BodySource::Streams(_))
    }

    /// False while the body is arriving from the origin, since its digest is checked at the end.
    pub fn is_verified(&self) -> bool {
        self.growing.as_deref().is_none_or(is_verified)
    }

    pub(crate) fn from_source(
        head: Arc<ObjectHead>,
        tier: ResponseSource,
        lookup: Lookup,
        body: BodySource,
    ) -> Self {
        Self { head, tier, lookup, body, splices: None, grown_range: None, growing: None }
    }

    /// The body, or the bytes of `range` (half open, within the length). A stream that ends early
    /// always ends in an error: the client's connection is then aborted.
    pub fn body(&self, range: Option<Range<u64>>) -> BodyStream {
        self.body.stream(range, self.splices.clone())
    }

    /// The same object, whose body continues with `rest` after an error. Needs a known length.
    pub fn continued_by(self, rest: BodyRest) -> Self {
        let Some(length) = self.head.length else { return self };
        Self { body: BodySource::Continued(Box::new(self.body), length, rest), ..self }
    }
}

impl BodySource {
    fn stream(&self, range: Option<Range<u64>>, splices: Option<SpliceQueue>) -> BodyStream {
        match self {
            Self::Continued(first, length, rest) => {
                let wanted = range.clone().unwrap_or(0..*length);
                continue_after_error(first.stream(range, splices), wanted, Arc::clone(rest))
            }
            Self::Streams(body) => body(range),
            Self::Stored(body) => body(range, splices),
            Self::Whole(whole) => {
                let range = range.unwrap_or(0..whole.len() as u64);
                let part = whole.slice(range.start as usize..range.end as usize);
                Box::pin(stream::iter([Ok(part)]))
            }
        }
    }
}

pub(crate) fn continue_after_error(
    first: BodyStream,
    range: Range<u64>,
    rest: BodyRest,
) -> BodyStream {
    Box::pin(stream::unfold((first, range, Some(rest)), |(mut body, mut range, mut rest)| async {
        let mut piece = body.next().await?;
        if let Err(error) = &piece
            && let Some(rest) = rest.take()
            && !range.is_empty()
        {
            body = rest(range.clone(), error.clone());
            piece = body.next().await?;
        }
        range.start += piece.as_ref().map_or(0, |bytes| bytes.len() as u64);
        Some((piece, (body, range, rest)))
    }))
}

/// An object has an id only once some node has stored it. A verified object has all its chunks, even if
/// a purge or the disk has kept it out of the store.
pub(crate) fn is_verified(live: &Live) -> bool {
    live.object().is_some()
        || matches!(live.end(), Some(LiveEnd::Done(_) | LiveEnd::Passed(_)))
        || live.chunk_count() == Some(live.chunks_in_order())
}

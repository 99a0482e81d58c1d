//! The result of a read: a cached object, or a response that is passed through from the origin.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream;
use shoal_proto::ObjectHead;

use super::body::StoredBody;
use crate::fetch::request::types::Lookup;
use crate::metrics::ResponseSource;
use crate::origin::{BodyStream, OriginResponse};
use crate::splice::PartQueue;
use crate::store::Hit;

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
    /// The connection's queue of zero-copy parts, if the kernel can send the body directly. The
    /// body then yields placeholders, whose bytes must not be inspected.
    pub(crate) parts: Option<PartQueue>,
}

pub(crate) enum BodySource {
    Whole(Bytes),
    Stored(Arc<StoredBody>),
    Streams(Box<dyn Fn(Option<Range<u64>>) -> BodyStream + Send + Sync>),
}

impl From<Hit> for FetchedObject {
    fn from(hit: Hit) -> Self {
        let head = hit.manifest().shared_head();
        let body = BodySource::Whole(hit.body().clone());
        Self { head, tier: hit.source(), lookup: Lookup::Hit, body, parts: None }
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
        Self { head, tier, lookup, body: BodySource::Streams(Box::new(body)), parts: None }
    }

    /// The body, or the bytes of `range` (half open, within the length). A stream that ends early
    /// always ends in an error: the client's connection is then cut.
    pub fn body(&self, range: Option<Range<u64>>) -> BodyStream {
        match &self.body {
            BodySource::Streams(body) => body(range),
            BodySource::Stored(body) => Arc::clone(body).stream(range, self.parts.clone()),
            BodySource::Whole(whole) => {
                let range = range.unwrap_or(0..whole.len() as u64);
                let part = whole.slice(range.start as usize..range.end as usize);
                Box::pin(stream::iter([Ok(part)]))
            }
        }
    }
}

//! Requests to [`super::Fetcher`] and their results.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream;
use http::{HeaderMap, HeaderValue, Method};
use shoal_proto::{ManifestId, ObjectHead, ObjectKey};
use tokio::sync::watch;

use super::body::StoredBody;
use crate::metrics::Tier;
use crate::origin::OriginError;
pub use crate::origin::{
    BodyError, BodyStream, Duplex, Interim, Interims, OriginRequest, OriginResponse, Piece,
    RequestBody, Switched, Trailers,
};
use crate::policy::digest::Digest;
use crate::policy::directives::RequestDirectives;
use crate::policy::freshness::is_confirmed_per_use;
use crate::policy::parts::Part;
use crate::policy::rights::Version;
use crate::policy::signed::covers_conditions;
use crate::policy::site::Site;
use crate::splice::PartQueue;
use crate::store::Hit;

/// A request for a cacheable response (always answered from a `GET`; `HEAD` differs at the edge).
#[derive(Clone, Debug)]
pub struct FetchRequest {
    /// The site that the host selected.
    pub site: Arc<Site>,
    /// The key.
    pub key: ObjectKey,
    /// `GET` or `HEAD`.
    pub method: Method,
    /// Path and query, exactly as the client sent them.
    pub target: String,
    /// The authority in the client's request, for `Host` where the site passes it on.
    pub client_authority: String,
    /// End-to-end request headers for the origin, without conditionals and `Range`.
    pub headers: HeaderMap,
    /// The client's conditional headers and `Range`, unchanged: they go to the origin with a request
    /// whose response may be for this client alone.
    pub conditions: HeaderMap,
    /// The client's `Authorization` was present (RFC 9111 section 3.5).
    pub authorized: bool,
    /// The client's `Cache-Control` directives that the site honours.
    pub client: RequestDirectives,
    /// The client's `Range`, if the request has exactly one.
    pub range: Option<HeaderValue>,
    /// How much of the object is fetched.
    pub extent: Extent,
    /// The object under this manifest is not used: it is another version than the origin's.
    pub avoid: Option<ManifestId>,
    /// Where the origin's informational responses go, if the client can receive them.
    pub interims: Option<Interims>,
    /// Path and query with the client's signature or token, if the query has one: for the origin alone.
    pub signed: Option<String>,
    /// What the origin has said about the request already.
    pub standing: Standing,
    /// The client's signature is valid for its own range alone: what is missing in the cluster is not
    /// requested from the origin.
    pub only_cluster: bool,
}

/// What an origin that is asked for each client's rights has said about a request. The default accepts
/// every response that HTTP's rules accept.
#[derive(Clone, Debug, Default)]
pub struct Standing {
    /// Unix time in milliseconds from which on responses of the origin are as good as an answer to this
    /// request.
    pub since_ms: u64,
    /// The origin's version of the content for this client.
    pub version: Option<Version>,
    /// The origin was asked for this request, and not for an earlier one.
    pub asked: bool,
}

/// How much of an object a request fetches.
#[derive(Clone, Debug, Default)]
pub enum Extent {
    /// What the client requested: of a large object, the client's range alone.
    #[default]
    Wanted,
    /// The whole object, whatever range the client requested.
    Whole,
    /// One part of what the URL names; the request's key is that of the part.
    Part {
        /// The part.
        part: Arc<Part>,
        /// How far the client goes on to read.
        reads: Option<Reads>,
    },
}

impl FetchRequest {
    /// A `GET` that no client has sent: it has no headers.
    pub fn new(site: Arc<Site>, key: ObjectKey, target: String, client_authority: String) -> Self {
        Self {
            site,
            key,
            method: Method::GET,
            target,
            client_authority,
            headers: HeaderMap::new(),
            conditions: HeaderMap::new(),
            authorized: false,
            client: RequestDirectives::default(),
            range: None,
            extent: Extent::Wanted,
            avoid: None,
            interims: None,
            signed: None,
            standing: Standing::default(),
            only_cluster: false,
        }
    }

    /// The same request without what only its client needs.
    pub(super) fn for_nobody(self) -> Self {
        let standing = Standing::default();
        Self { conditions: HeaderMap::new(), interims: None, standing, ..self }
    }

    /// Whether the origin has confirmed the response to this request, as far as that is necessary.
    pub(super) fn is_confirmed(&self, head: &ObjectHead) -> bool {
        let Standing { since_ms, version, asked } = self.standing;
        match version.and_then(|version| version.is_of(head)) {
            _ if self.digest().is_some() => true,
            // It may have been made for another client.
            Some(false) => false,
            Some(true) if asked => true,
            _ => {
                head.freshness.response_time_ms >= since_ms
                    || !is_confirmed_per_use(&head.freshness)
            }
        }
    }

    /// The digest that the content must have.
    pub(super) fn digest(&self) -> Option<Digest> {
        self.site.digest(&self.target)
    }

    /// Whether only the request as its client sent it is valid, since its signature covers the range
    /// or the conditions.
    pub(super) fn is_sealed(&self) -> bool {
        let credentials = &self.site.credentials;
        let replaced = credentials.replace_clients() && credentials.covers(&self.target);
        !replaced && covers_conditions(&self.headers, &self.conditions)
    }

    /// The part, if the request is for one.
    pub(super) fn part(&self) -> Option<&Arc<Part>> {
        match &self.extent {
            Extent::Part { part, .. } => Some(part),
            Extent::Wanted | Extent::Whole => None,
        }
    }
}

/// How far a client reads an object that is kept in parts.
#[derive(Clone, Debug)]
pub struct Reads {
    /// The key of the whole.
    pub whole: ObjectKey,
    /// The number after that of the last part that the client reads.
    pub end: u32,
    /// The part that the client has reached; closed once the client has left.
    pub at: watch::Receiver<u32>,
}

/// A request for an object in memory, with the headers as the client sent them.
#[derive(Clone, Copy, Debug)]
pub struct Question<'a> {
    /// The key.
    pub key: ObjectKey,
    /// The client's headers.
    pub headers: &'a HeaderMap,
    /// The client's `Cache-Control` directives that the site honours.
    pub client: &'a RequestDirectives,
    /// Unix time in milliseconds.
    pub now_ms: u64,
}

/// The result of a fetch.
pub enum Fetched {
    /// A stored object, or one being filled.
    Object(FetchedObject),
    /// The origin's answer, passed through uncached.
    Pass(OriginResponse),
}

/// How the object was found, in the terms of RFC 9211.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// Fresh here: `hit`.
    Hit,
    /// Stale, served under `stale-if-error` or its like: `hit` with a negative `ttl`.
    Stale,
    /// Not here, found elsewhere in the cluster or at the origin: `fwd=uri-miss`.
    Miss,
    /// As [`Lookup::Miss`], waiting with others for one fill: `fwd=uri-miss; collapsed`.
    Collapsed,
    /// Stale here, validated: `fwd=stale; fwd-status=304`.
    Revalidated,
    /// Stale here, replaced: `fwd=stale`.
    Replaced,
    /// Fetched without being stored, since the disk does not take it: `fwd=miss`.
    NotStored,
}

/// An object's head and the promise of its body.
pub struct FetchedObject {
    /// Status, headers, length, freshness.
    pub head: Arc<ObjectHead>,
    /// Where the body comes from.
    pub tier: Tier,
    /// How it was found.
    pub lookup: Lookup,
    pub(super) body: Source,
    /// The client's connection, if the kernel can send parts of the body there. Then the body's bytes must
    /// not be inspected.
    pub(crate) parts: Option<PartQueue>,
}

pub(super) enum Source {
    Whole(Bytes),
    Stored(Arc<StoredBody>),
    Streams(Box<dyn Fn(Option<Range<u64>>) -> BodyStream + Send + Sync>),
}

impl From<Hit> for FetchedObject {
    fn from(hit: Hit) -> Self {
        let head = hit.manifest().shared_head();
        let body = Source::Whole(hit.body().clone());
        Self { head, tier: Tier::Memory, lookup: Lookup::Hit, body, parts: None }
    }
}

impl FetchedObject {
    /// An object whose body, or the given byte range of it, `body` will stream.
    pub fn new(
        head: Arc<ObjectHead>,
        tier: Tier,
        lookup: Lookup,
        body: impl Fn(Option<Range<u64>>) -> BodyStream + Send + Sync + 'static,
    ) -> Self {
        Self { head, tier, lookup, body: Source::Streams(Box::new(body)), parts: None }
    }

    /// The body, or the bytes of `range` (half open, within the length). A stream that ends early
    /// always ends in an error: the client's connection is then cut.
    pub fn body(&self, range: Option<Range<u64>>) -> BodyStream {
        match &self.body {
            Source::Streams(body) => body(range),
            Source::Stored(body) => Arc::clone(body).stream(range, self.parts.clone()),
            Source::Whole(whole) => {
                let range = range.unwrap_or(0..whole.len() as u64);
                let part = whole.slice(range.start as usize..range.end as usize);
                Box::pin(stream::iter([Ok(part)]))
            }
        }
    }
}

/// A result, or why there is no response.
pub type Result<T, E = FetchError> = std::result::Result<T, E>;

/// Why there is no response.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum FetchError {
    /// The origin gave no usable response: 502, or 504 when it took too long.
    #[error(transparent)]
    Origin(#[from] OriginError),
    /// The origin no longer has the version of which a part is needed: 502.
    #[error("origin {origin} has another version by now, or no parts of it")]
    OtherVersion {
        /// The origin's base URL.
        origin: String,
    },
    /// No stored response answers the request, and the client accepts no other: 504.
    #[error("nothing is stored here, and the client asked for nothing else")]
    NotCached,
    /// The node is shutting down: 503.
    #[error("the node is shutting down")]
    Closed,
}

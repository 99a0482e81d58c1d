//! The HTTP front of a node: HTTP/1.1 and HTTP/2 to clients, over TLS by ALPN, in clear text by prior
//! knowledge.
//!
//! A request goes through steps (`request.rs`): received, looked up, answered from an object or passed
//! to its origin, or answered here if none of these works. `respond.rs` composes the response,
//! and `filters.rs` lists the changes to it. Connections begin and end in `accept.rs`.
//!
//! Invariants: a host that no site serves never causes a fetch; a response is whole or its
//! connection is cut; whatever a client sends or withholds, no connection stays open forever; error
//! texts name no origin and no URL. This module must not know where objects come from beyond
//! [`ReadPath`].
//!
//! Decided (RFC 9111 section 5.2.1): only the `Cache-Control` directives that the site allows are
//! honoured, by default those that cost the origin nothing. Decided (RFC 9110 section 7.8): `Upgrade` is
//! ignored unless the site allows it (`tunnel.rs`). Not supported: informational responses over HTTP/2,
//! which hyper's server cannot send; over HTTP/2, targets that are no URI (`heads.rs`), which it refuses;
//! `CONNECT` and `TRACE`.

mod accept;
mod access;
mod address;
mod batch;
mod body;
mod buffer;
mod connection;
mod earlier;
mod filters;
mod heads;
mod health;
mod hit;
mod http2;
mod interim;
mod mirror;
mod multipart;
mod plain;
mod purge;
mod quiet;
mod request;
mod respond;
mod seen;
mod stream;
mod tunnel;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use http::StatusCode;
use shoal_proto::{ObjectKey, RpcError};
use tokio::sync::Semaphore;

pub use accept::{Door, serve};
pub use access::{AccessAddresses, AccessFormat, AccessLog};
pub use health::Health;
pub use purge::TokenPurges;

use crate::clock;
use crate::current::Current;
use crate::fetch::{FetchRequest, Fetched, Fetcher, Hit, Purged, Question, Result};
use crate::metrics::EdgeMetrics;
use crate::origin::OriginClient;
use crate::policy::raw::Mark;
use crate::policy::site::{Site, Sites};
pub use crate::tls::ServedTls as EdgeTls;
use crate::trace::RequestIds;
use buffer::BufferPool;
use mirror::Troubles;
use purge::PurgeRefusals;
use tunnel::Tunnels;

/// The edge's limits. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EdgeConfig {
    /// The answer for a host that no site serves: 421 (RFC 9110 section 15.5.20) or 404.
    pub unknown_host: StatusCode,
    /// Most client connections at a time; more wait to be accepted.
    pub connections_max: usize,
    /// Longest wait for a request head, on an idle connection too.
    pub head_ms: u64,
    /// An HTTP/1 connection that is idle for so long is parked, which costs less memory.
    pub park_ms: u64,
    /// Longest silence within a request body.
    pub upload_silence_ms: u64,
    /// Longest time in which a client receives none of what is sent; over HTTP/2, or requests nothing.
    pub stall_ms: u64,
    /// How long requests in flight may take to end when the edge stops.
    pub drain_ms: u64,
    /// Memory for all buffered uploads and uncached responses together, in bytes.
    pub buffer_bytes: u64,
}

impl Default for EdgeConfig {
    fn default() -> Self {
        Self {
            unknown_host: StatusCode::MISDIRECTED_REQUEST,
            connections_max: 16_384,
            head_ms: 10_000,
            park_ms: 100,
            upload_silence_ms: 30_000,
            stall_ms: 60_000,
            drain_ms: 20_000,
            buffer_bytes: 64 << 20,
        }
    }
}

/// What the edge needs of the read path.
pub trait ReadPath: Send + Sync + 'static {
    /// The response for a key if it is at hand, without waiting; for `None`, call [`ReadPath::get`].
    fn hit(&self, question: &Question<'_>) -> Option<Hit>;

    /// The response for a key, for `GET` and `HEAD`.
    fn get(&self, request: FetchRequest) -> impl Future<Output = Result<Fetched>> + Send;

    /// Sends requests straight to origins.
    fn origin(&self) -> &OriginClient;

    /// Purges the URL of that key with all its variants; nobody serves it once this has returned.
    fn purge(
        &self,
        site: &Site,
        key: ObjectKey,
        soft: bool,
    ) -> impl Future<Output = Result<Purged, RpcError>> + Send;

    /// After a successful unsafe request: nobody serves the URL's object, or a variant of it, from
    /// here on.
    fn invalidate(&self, site: &Site, key: ObjectKey) -> impl Future<Output = ()> + Send;
}

impl ReadPath for Fetcher {
    fn hit(&self, question: &Question<'_>) -> Option<Hit> {
        Self::hit(self, question)
    }

    async fn get(&self, request: FetchRequest) -> Result<Fetched> {
        Self::get(self, request).await
    }

    fn origin(&self) -> &OriginClient {
        Self::origin(self)
    }

    async fn purge(&self, site: &Site, key: ObjectKey, soft: bool) -> Result<Purged, RpcError> {
        Self::purge(self, site, key, soft).await
    }

    async fn invalidate(&self, site: &Site, key: ObjectKey) {
        Self::invalidate(self, site, key).await;
    }
}

/// The edge over a read path. What is public may be set before clients are served.
pub struct Edge<R> {
    /// Gets a line per response.
    pub access: Option<Arc<AccessLog>>,
    /// Which tokens may purge.
    pub token_purges: Option<TokenPurges>,
    /// Tells load balancers whether clients are served.
    pub health: Option<Health>,
    /// While it is true, every response over HTTP/1.1 asks its client to open another connection, which a
    /// balancer leads elsewhere. Nobody is cut off: HTTP/2 has a message of its own when it ends.
    pub leaving: Arc<AtomicBool>,
    config: EdgeConfig,
    sites: Arc<Current<Sites>>,
    secret: [u8; 32],
    read_path: R,
    metrics: EdgeMetrics,
    /// Connections that may still be accepted, through all doors.
    slots: Arc<Semaphore>,
    purge_refusals: PurgeRefusals,
    tunnels: Tunnels,
    buffers: Arc<BufferPool>,
    /// Creates ids for requests whose clients send none.
    ids: RequestIds,
    /// Marks targets that hyper's parser would refuse.
    mark: Mark,
    /// Upstreams that were recently too slow for clients with a fallback.
    troubles: Arc<Troubles>,
}

impl<R: ReadPath> Edge<R> {
    /// An edge for the current `sites`; `secret` is the cluster's, for keys.
    pub fn new(
        config: EdgeConfig,
        sites: Arc<Current<Sites>>,
        secret: [u8; 32],
        read_path: R,
        metrics: EdgeMetrics,
    ) -> Self {
        Self {
            access: None,
            token_purges: None,
            health: None,
            leaving: Arc::default(),
            slots: Arc::new(Semaphore::new(config.connections_max)),
            buffers: BufferPool::new(config.buffer_bytes, metrics.buffered_bytes.clone()),
            config,
            sites,
            secret,
            read_path,
            purge_refusals: PurgeRefusals::default(),
            tunnels: Tunnels::new(metrics.tunnels.clone()),
            metrics,
            ids: RequestIds::new(clock::random_u64().unwrap_or_else(|_| clock::unix_ms())),
            mark: Mark::draw(clock::random),
            troubles: Arc::default(),
        }
    }
}

#[cfg(test)]
mod tests;

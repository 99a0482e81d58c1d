//! The node's HTTP server: HTTP/1.1 and HTTP/2, negotiated by ALPN over TLS and by prior knowledge
//! in clear text.
//!
//! `pipeline.rs` takes a request through its steps: it is received, looked up, and then served from
//! an object, passed to its origin, or answered locally if neither works. `respond.rs` builds the
//! response, and `filters.rs` lists the changes made to it. `accept.rs` opens and closes
//! connections.
//!
//! Invariants: a request for an unknown host never causes a fetch; a response is either complete or
//! its connection is aborted; no client can keep a connection open forever; error texts name no
//! origin and no URL. This crate must reach objects only through [`ReadPath`].
//!
//! Decided (RFC 9111 section 5.2.1): only the `Cache-Control` directives that the site allows are
//! honoured, by default those that cost the origin nothing. Decided (RFC 9110 section 7.8):
//! `Upgrade` is ignored unless the site allows it (`tunnel.rs`). Not supported: `CONNECT`, `TRACE`,
//! and targets that are not valid URIs (`head_scanner.rs`) over HTTP/2.
//!
//! Decided: `h2` serves HTTP/2 without hyper, which cannot send `100 Continue` or 103 there. Plain hits
//! over HTTP/1.1 bypass hyper too, since it took half of their CPU time. Large hits are sent without a
//! copy, unless TLS needs one.
//!
//! Decided: header names are lower-cased, as HTTP/2 requires and HTTP/1.1 allows. The names of Azure's
//! metadata therefore lose their case.
//!
//! A module imports only from those below it in this table, and the shared state from this file.
//!
//! | module | purpose |
//! |---|---|
//! | `accept` | accepts, serves and drains connections |
//! | `fast_path` | answers plain `GET` requests for small stored objects, without hyper |
//! | `pipeline` | the steps of a request |
//! | `finisher` | the last of them: counts and logs the response |
//! | `handlers` | requests that need special handling: hits, purges, health checks, tunnels |
//! | `response` | composes, filters, sends and logs responses |
//! | `request` | a client's request, its route and its trace |
//! | `transport` | client connections over HTTP/1 and HTTP/2 |
//! | `overload` | makes requests take turns when the node lacks CPU time |
//! | [`signed_url`] | creates and verifies the signatures of URLs |
//! | [`history`] | sends purges and changes to the cluster's history |
//! | [`regions`] | makes purges reach child clusters and webhooks |

// The futures of the read path are nested deeply.
#![recursion_limit = "256"]

mod accept;
mod fast_path;
mod finisher;
mod handlers;
pub mod history;
mod overload;
mod pipeline;
pub mod regions;
mod request;
mod response;
pub mod signed_url;
mod transport;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use http::StatusCode;
use shoal_http::config::client_features::IpRange;
use shoal_http::message::chain::ChainId;
use shoal_http::site::Sites;
use shoal_http::uri::raw_target::RawTargetMark;
use tokio::sync::Semaphore;

pub use accept::{ClientListener, serve};
pub use handlers::health::HealthCheck;
pub use handlers::purge::TokenPurges;
pub use handlers::uncached::{EXPLAINED_ID_PREFIX, EXPLANATION, open_explanation};
pub use response::access_log::{AccessAddresses, AccessFormat, AccessLog};
pub use shoal_base::tls::ServedTls as EdgeTls;

use shoal_base::clock;
use shoal_base::current::Current;
use shoal_base::metrics::EdgeMetrics;
use shoal_base::tasks::DetachedWork;
use shoal_base::trace::RequestIds;
use shoal_read::ReadPath;
use shoal_read::usage::ServedNames;

use crate::overload::OverloadGate;
use handlers::purge::{PURGE_REQUESTS_MAX, PurgeRefusals};
use handlers::tunnel::Tunnels;
use request::client_limiter::ClientLimiter;
use request::signing_keys::SigningKeys;
use response::buffer::BufferPool;
use response::causes::RecentEvents;

/// The edge's limits. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EdgeConfig {
    /// The answer for a host that no site serves: 421 (RFC 9110 section 15.5.20) or 404.
    pub unknown_host: StatusCode,
    /// Maximum number of concurrent client connections; further ones wait to be accepted.
    pub connections_max: usize,
    /// Longest wait for a connection's first bytes, and for the rest of a request head.
    pub head_ms: u64,
    /// Longest wait for a connection's next request. While all connection slots are taken, HTTP/1
    /// connections are closed after `head_ms` instead.
    pub idle_ms: u64,
    /// Highest age at which a connection's next response tells its client to reconnect; 0 for never.
    pub connection_age_ms: u64,
    /// Idle time after which an HTTP/1 connection is parked to save memory.
    pub park_ms: u64,
    /// Idle timeout while reading a request body.
    pub upload_silence_ms: u64,
    /// How long a client may go without reading pending data.
    pub stall_ms: u64,
    /// How long requests in flight may take to end when the edge stops.
    pub drain_ms: u64,
    /// Memory for all buffered uploads and uncached responses together, in bytes.
    pub buffer_bytes: u64,
    /// Peers whose connections must begin with a header of the PROXY protocol.
    pub proxy_protocol_from: Vec<IpRange>,
}

impl Default for EdgeConfig {
    fn default() -> Self {
        Self {
            unknown_host: StatusCode::MISDIRECTED_REQUEST,
            connections_max: 16_384,
            head_ms: 10_000,
            idle_ms: 75_000,
            connection_age_ms: 180_000,
            park_ms: 100,
            upload_silence_ms: 30_000,
            stall_ms: 60_000,
            drain_ms: 20_000,
            buffer_bytes: 64 << 20,
            proxy_protocol_from: Vec::new(),
        }
    }
}

/// The HTTP server on top of a read path. Set the public fields before serving clients.
pub struct Edge {
    /// The access log, which receives one line per response.
    pub access: Option<Arc<AccessLog>>,
    /// Which tokens may purge.
    pub token_purges: Option<TokenPurges>,
    /// Records who purges what.
    pub history: Option<Arc<history::HistoryWriter>>,
    /// Makes purges reach child clusters and webhooks.
    pub regions: Option<Arc<regions::Regions>>,
    /// Tells load balancers whether clients are served.
    pub health: Option<HealthCheck>,
    /// Receives the requests of sites with `record_names`.
    pub names: Arc<ServedNames>,
    /// While true, every HTTP/1.1 response tells its client to reconnect, so that a load balancer
    /// can route it to another node. No request is aborted. HTTP/2 clients get a GOAWAY at shutdown
    /// instead.
    pub leaving: Arc<AtomicBool>,
    config: EdgeConfig,
    sites: Arc<Current<Sites>>,
    secret: [u8; 32],
    /// The id with which the origin client marks this cluster's requests.
    chain_id: Option<ChainId>,
    read_path: ReadPath,
    metrics: EdgeMetrics,
    /// Remaining connection slots, shared by all listeners.
    slots: Arc<Semaphore>,
    gate: Arc<OverloadGate>,
    purge_refusals: PurgeRefusals,
    purges: DetachedWork,
    signing_keys: SigningKeys,
    limiter: Arc<ClientLimiter>,
    tunnels: Tunnels,
    buffers: Arc<BufferPool>,
    recent_events: RecentEvents,
    /// Creates ids for requests whose clients send none.
    ids: RequestIds,
    /// Marks targets that hyper's parser would refuse.
    mark: RawTargetMark,
}

impl Edge {
    /// Creates an edge for the current `sites`. `secret` is the cluster's secret, with which cache
    /// keys are hashed.
    pub fn new(
        config: EdgeConfig,
        sites: Arc<Current<Sites>>,
        secret: [u8; 32],
        read_path: ReadPath,
        metrics: EdgeMetrics,
    ) -> Self {
        Self {
            access: None,
            token_purges: None,
            history: None,
            regions: None,
            health: None,
            names: Arc::default(),
            chain_id: read_path.origin.chain_id(),
            leaving: Arc::default(),
            slots: Arc::new(Semaphore::new(config.connections_max)),
            buffers: BufferPool::new(
                config.buffer_bytes,
                metrics.buffered_bytes.clone(),
                read_path.engine.memory.clone(),
            ),
            gate: OverloadGate::start(&read_path.origin.tasks, metrics.waiting_requests.clone()),
            config,
            sites,
            secret,
            read_path,
            purge_refusals: PurgeRefusals::default(),
            purges: DetachedWork::new("purge-request", PURGE_REQUESTS_MAX),
            signing_keys: SigningKeys::default(),
            recent_events: RecentEvents::default(),
            limiter: ClientLimiter::new(metrics.clone()),
            tunnels: Tunnels::new(metrics.tunnels.clone()),
            metrics,
            ids: RequestIds::new(clock::random_u64().unwrap_or_else(|_| clock::unix_ms())),
            mark: RawTargetMark::generate(clock::random),
        }
    }
}

#[cfg(test)]
mod tests;

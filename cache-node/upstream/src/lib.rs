//! The HTTP client for origins: connections, timeouts, safe retries, and bodies that fail unless
//! they are complete.
//!
//! Invariants: an origin receives `Host` as its site configures it, no hop-by-hop header and
//! nothing that identifies the client; only `follow` follows redirects; a body that is short, too
//! long, reset or stalled ends in an error. This crate must not know what is cached or why a
//! request is made.
//!
//! Retries over HTTP/1.1: hyper-util retries unsent requests on other pooled connections and
//! finally on a new one, since an unwritten request cannot be a duplicate. A sent request is
//! retried once, on a new connection, if [`transport::tracked::ConnectionState::lost_the_race`] shows that the
//! origin closed the pooled connection before it could have read the request, or if that connection was
//! old. This applies only to idempotent methods without a body. [`transport::http2`] describes its own retries.
//!
//! A load balancer chooses a server per connection. So a connection takes requests only for a short time
//! ([`transport::tracked`]), and none for a site that was purged after it was opened ([`pools`]).
//!
//! A module imports only from those below it in this table, and the shared state from this file.
//!
//! | module | purpose |
//! |---|---|
//! | `adapt` | applies a request's policy |
//! | `gzip` | decodes documents whose links are rewritten |
//! | `upgrade` | connections that switch to another protocol |
//! | `regions` | labels and purges from a site's parent, and its webhook |
//! | `pools` | the connections for each set of TLS settings |
//! | `login` | a site's own credentials |
//! | `routing` | selects the origin for a request, and follows redirects |
//! | `spans` | spans of requests |
//! | `transport` | connections, and requests over HTTP/1.1 and HTTP/2 |
//! | `budget` | the limits of all nodes together, and pauses after `Retry-After` |
//! | `message` | request heads, responses and bodies |
//! | `slow` | the origins that have recently kept a request waiting |
//! | `slots` | the limit of one node for its requests to a site's origin |

mod adapt;
mod budget;
mod gzip;
mod login;
mod message;
mod pages;
mod pools;
mod regions;
mod routing;
mod slots;
mod slow;
mod spans;
mod transport;
mod upgrade;

use std::sync::Arc;

use http::uri::Scheme;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body::Body as _;
use shoal_base::clock;
use shoal_base::memory::{MemoryBudget, MemoryShare, MemoryUse, sizes};
use shoal_base::metrics::{OriginMetrics, OverloadCause};
use shoal_base::tasks::Tasks;
use shoal_http::caching::compression;
use shoal_http::message::chain::ChainId;
use shoal_http::message::hop::HeaderLookup;
use shoal_http::rewrite::links;
use shoal_http::site::{OriginUrl, Site};
use shoal_http::upstream::{RequestPolicy, link_routes};
use shoal_http::uri::raw_target::RawTargetMark;
use shoal_message::{
    ClientConnectionId, Interims, OriginError, OriginResponse, PrioritySource, RequestBody,
};

pub use login::{IdentityConfig, IdentityHost};
pub use message::body::IncomingBody;
pub use message::body_memory::is_stream;
pub use message::head::append_member;
pub use regions::{FeedFailure, WebhookFailure};
pub use slow::{SlowOrigins, Slowness};
pub use transport::connect::OriginSetupError;
pub use upgrade::{Duplex, UpgradeOutcome};

use budget::SiteBudgets;
use login::{Logins, NodeIdentities};
use message::body::SendBody;
use message::failure::SendFailure;
use message::head::Reuse;
use message::response;
use pools::{FindSitePurge, Pools, SitePools};
use routing::bypass::Bypasses;
use routing::health::OriginHealth;
use slots::RequestSlots;
use transport::bound_login::has_bound_login;
use transport::connect::{self, OriginConnector};
use transport::http2;
use transport::unfinished_upload::box_response;

/// Idle timeout of pooled connections, in milliseconds. Shorter than the 5 s after which common
/// servers close them.
const IDLE_MS: u64 = 4_000;

/// A request to an origin.
#[derive(Default)]
pub struct OriginRequest {
    /// Its method.
    pub method: Method,
    /// Path and query, sent as they are.
    pub target: String,
    /// The authority in the client's request, for `Host` if the site passes it on.
    pub client_authority: String,
    /// Headers; hop-by-hop ones, `Host` and framing are replaced.
    pub headers: HeaderMap,
    /// Its body, if any.
    pub body: Option<RequestBody>,
    /// The queue for informational responses, if a client can receive them.
    pub interims: Option<Interims>,
    /// The client's connection, which links the steps of a login.
    pub sender: Option<ClientConnectionId>,
    /// The origin has confirmed that the client may read the target, so that the site's own
    /// credentials may replace the client's.
    pub confirmed: bool,
    /// The request only checks a permission; its response body is not read.
    pub is_probe: bool,
    /// A node has removed the client's credentials, so a rate limit on it may not apply to clients.
    pub is_as_guest: bool,
    /// The request must not use a connection that is already open.
    pub needs_new_connection: bool,
    /// A proxy has changed the path on its way from a region, so the site's parent must not use its cache.
    pub has_changed_path: bool,
    /// How the request is treated.
    pub policy: Arc<RequestPolicy>,
    /// Its priority while it waits for the site's budget or a slot.
    pub priority: PrioritySource,
}

/// The result type of the origin client.
type Result<T, E = OriginError> = std::result::Result<T, E>;
/// The response to a request, or why there is none.
pub type OriginResult = Result<OriginResponse>;

/// One of a site's origins.
#[derive(Clone, Copy)]
pub(crate) struct Destination<'a> {
    site: &'a Site,
    origin: &'a OriginUrl,
}

impl Destination<'_> {
    fn unreachable(self, reason: String) -> OriginError {
        OriginError::Unreachable { origin: self.origin.to_string(), reason }
    }

    fn malformed(self, reason: String) -> OriginError {
        OriginError::Malformed { origin: self.origin.to_string(), reason }
    }

    fn timeout(self) -> OriginError {
        let waited_ms = self.site.first_byte_timeout.as_millis() as u64;
        OriginError::Timeout { origin: self.origin.to_string(), waited_ms }
    }
}

/// The client of all origins. Clones share connections.
#[derive(Clone)]
pub struct OriginClient {
    pools: Arc<Pools>,
    site_pools: Arc<SitePools>,
    find_site_purge: FindSitePurge,
    roots: Arc<rustls::RootCertStore>,
    /// Encodes targets that the URI parser rejects, until they are written.
    mark: RawTargetMark,
    metrics: OriginMetrics,
    slots: Arc<RequestSlots>,
    memory: MemoryBudget,
    budgets: Option<Arc<SiteBudgets>>,
    health: Arc<OriginHealth>,
    logins: Arc<Logins>,
    identities: Arc<NodeIdentities>,
    bypasses: Arc<Bypasses>,
    chain_id: Option<ChainId>,
    /// The origins that have recently kept a request waiting.
    pub slow: Arc<SlowOrigins>,
    /// For work on responses: these tasks are stopped only after the edge has drained.
    pub tasks: Tasks,
}

impl OriginClient {
    /// A client that trusts the system's root certificates (or those of `SSL_CERT_FILE`).
    ///
    /// Its connections end when `tasks` is stopped: stop it after the edge has drained.
    ///
    /// # Errors
    /// When TLS cannot be set up.
    pub fn new(metrics: OriginMetrics, tasks: Tasks) -> Result<Self, OriginSetupError> {
        Self::with_roots(metrics, tasks, None)
    }

    fn with_roots(
        metrics: OriginMetrics,
        tasks: Tasks,
        roots: Option<rustls::RootCertStore>,
    ) -> Result<Self, OriginSetupError> {
        let roots = Arc::new(roots.unwrap_or_else(connect::load_system_roots));
        let tls = connect::tls_builder(Arc::clone(&roots))?.with_no_client_auth();
        let mark = RawTargetMark::generate(clock::random);
        Ok(Self {
            pools: Pools::new(OriginConnector::new(tls), &mark, &tasks),
            site_pools: Arc::default(),
            find_site_purge: Arc::new(|_| 0),
            roots,
            mark,
            tasks,
            metrics,
            slots: Arc::default(),
            memory: MemoryBudget::default(),
            budgets: None,
            health: Arc::default(),
            logins: Arc::default(),
            identities: Arc::default(),
            bypasses: Arc::default(),
            chain_id: None,
            slow: Arc::default(),
        })
    }

    /// Adds the cluster's id to the `CDN-Loop` of requests.
    #[must_use]
    pub fn with_chain_id(self, id: ChainId) -> Self {
        Self { chain_id: Some(id), ..self }
    }

    /// Makes each request take a share of the node's memory.
    pub fn with_memory(self, memory: MemoryBudget) -> Self {
        Self { memory, ..self }
    }

    /// Waits briefly for the memory of a request and its response.
    async fn take_memory(&self, site: &Site) -> Result<MemoryShare> {
        let bytes = sizes::FETCH_BYTES + sizes::FETCH_BODY_BYTES;
        let share = self.memory.admit(MemoryUse::Fetches, site.name(), bytes).await;
        share.ok_or_else(|| self.refuse_overloaded(OverloadCause::Memory))
    }

    /// The id with which requests name this cluster in `CDN-Loop`.
    pub fn chain_id(&self) -> Option<ChainId> {
        self.chain_id
    }

    fn add_chain_id(&self, site: &Site, headers: &mut HeaderMap) {
        if let Some(id) = self.chain_id {
            id.mark_request(site.chain_route(), headers);
        }
    }

    /// Sends a request and waits for the response head. A request for a rewritten link goes to the
    /// host that the link names.
    ///
    /// # Errors
    /// When there is no valid response.
    pub async fn send(&self, site: &Site, request: OriginRequest) -> OriginResult {
        let Some((origin, target)) = link_routes::route(site, &request.target) else {
            return self.send_to_site(site, request).await;
        };
        let request = OriginRequest { target: target.into_owned(), ..request };
        // Boxed, to keep the future small for all other requests.
        let sent = Box::pin(async {
            let linked_site = site.for_other_host(origin.clone());
            self.send_to_site(&linked_site, request).await
        });
        let mut response = sent.await?;
        links::make_location_absolute(&origin, &mut response.headers);
        Ok(response)
    }

    async fn send_to_site(&self, site: &Site, mut request: OriginRequest) -> OriginResult {
        let decodes = request.requests_gzip(site);
        // A signature may cover the conditions.
        let client_tags = if request.policy.is_signed {
            None
        } else {
            compression::translate_read(site, &mut request.headers)
        };
        let sent = self.try_origins(site, request).await;
        let mut sent = if decodes { sent.map(gzip::decode) } else { sent };
        match &mut sent {
            Ok(response) if response.status == StatusCode::NOT_MODIFIED => {
                self.metrics.not_modified.inc();
                if let Some(tags) = client_tags {
                    compression::restore_copy_tag(&tags, &mut response.headers);
                }
            }
            Ok(_) | Err(OriginError::Upload { .. } | OriginError::Limited { .. }) => {}
            Err(_) => self.metrics.for_site(site.label()).count_failure(),
        }
        sent
    }

    async fn send_to(
        &self,
        to: Destination<'_>,
        mut head: Request<()>,
        mut body: SendBody,
    ) -> Result<response::CheckedResponse> {
        let Destination { site, origin } = to;
        self.add_chain_id(site, head.headers_mut());
        regions::write_proof(&mut head);
        let method = head.method().clone();
        let upload = body.progress.clone();
        let fail = |failure: SendFailure| {
            upload.lock().is_unsent = failure.is_before_sending();
            failure.into_error(to)
        };
        let check = |response: http::Response<_>| {
            self.metrics.for_site(site.label()).count_response(response.status().as_u16());
            response::check(response, &method).map_err(|reason| to.malformed(reason.to_owned()))
        };
        let needs_http1 = || self.has_encoded_target(&head) || has_bound_login(head.headers());
        // Without TLS nothing is negotiated, but a gRPC server must speak HTTP/2.
        if site.http2
            && (origin.scheme == Scheme::HTTPS || head.headers().is_grpc())
            && !needs_http1()
        {
            let pools = self.select_pools(site, &head).await.map_err(fail)?;
            let sent = pools.http2.send(site, head, body).await;
            if !matches!(sent, Ok(http2::Http2Outcome::WantsHttp1(..))) {
                self.metrics.for_site(site.label()).count_request();
            }
            match sent.map_err(fail)? {
                http2::Http2Outcome::Answered(response) => return check(response),
                http2::Http2Outcome::WantsHttp1(again) => (head, body) = *again,
            }
        }
        let again = is_repeatable(&method, body.is_end_stream()).then(|| head.clone());
        let sent = match (self.attempt(Reuse::from_head(&head), site, head, body).await, again) {
            (Err(SendFailure::Race), Some(head)) => {
                tracing::debug!(site = site.name(), "pooled connection had been closed, retrying");
                self.attempt(Reuse::Fresh, site, head, SendBody::new(None)).await
            }
            (sent, _) => sent,
        };
        check(box_response(sent.map_err(fail)?))
    }
}

fn timeout(site: &Site) -> OriginError {
    let waited_ms = site.first_byte_timeout.as_millis() as u64;
    OriginError::Timeout { origin: site.origin(), waited_ms }
}

/// Whether a request may be sent twice (RFC 9110 section 9.2.2). A body cannot be replayed.
fn is_repeatable(method: &Method, bodyless: bool) -> bool {
    let idempotent = [Method::GET, Method::HEAD, Method::OPTIONS, Method::PUT, Method::DELETE];
    bodyless && idempotent.contains(method)
}

#[cfg(test)]
mod failover_tests;
#[cfg(test)]
mod reuse_tests;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod upload_tests;

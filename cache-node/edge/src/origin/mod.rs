//! The HTTP client for origins: connections, timeouts, safe retries, and bodies that fail unless
//! they are complete.
//!
//! Invariants: an origin receives `Host` as its site configures it, `Via`, no hop-by-hop header and
//! nothing that identifies the client; only `follow` follows redirects; a body that is short, too
//! long, reset or stalled ends in an error. This module must not know what is cached or why a
//! request is made.
//!
//! Retries over HTTP/1.1: hyper-util retries unsent requests on other pooled connections and
//! finally on a new one, since an unwritten request cannot be a duplicate. A sent request is
//! retried once, on a new connection, if [`tracked::ConnectionState::lost_the_race`] shows that the
//! origin closed the pooled connection before it could have read the request; this applies only to
//! idempotent methods without a body. [`http2`] describes its own retries.
//!
//! | file | purpose |
//! |---|---|
//! | `http1` | requests over HTTP/1.1, the default |
//! | `http2` | requests over HTTP/2, for sites that enable it |
//! | `connect` | opens TCP connections to permitted addresses, and TLS |
//! | `pools` | connection pools for each set of TLS settings |
//! | `proxy` | tunnels through an egress proxy |
//! | `tracked` | tracks the state of a connection |
//! | `targets` | sends targets that the URI parser rejects |
//! | `head` | builds the request head |
//! | `login` | a site's own credentials |
//! | `response`, `framing` | validate response heads |
//! | `follow` | follows redirects |
//! | `bypass` | reports redirects that are not followed |
//! | `adapt` | applies a request's policy |
//! | `gzip` | decodes documents whose links are rewritten |
//! | `failure` | why there was no response |
//! | `body` | bodies and trailers |
//! | `upgrade` | protocol upgrades |
//! | `interim` | informational responses |
//! | `failover`, `replay` | fail over to the next origin, and replay the request body |
//! | `health` | chooses among a site's origins |
//! | `slots` | the per-node limit on concurrent requests to a site's origin |
//! | `budget` | cluster-wide limits, and pauses after `Retry-After` |
//! | `step` | tracing spans of requests |

mod adapt;
mod body;
mod budget;
mod bypass;
mod connect;
mod failover;
mod failure;
mod follow;
mod framing;
mod gzip;
mod head;
mod health;
mod http1;
mod http2;
mod interim;
mod login;
mod pools;
mod proxy;
mod replay;
mod response;
mod slots;
mod spans;
mod targets;
mod tracked;
mod upgrade;

use std::sync::Arc;

use http::uri::Scheme;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body::Body as _;

pub(crate) use body::IncomingBody;
pub use body::{BodyError, BodyPiece, BodyStream, RequestBody, Trailers};
pub use budget::{OriginLimit, PrioritySource, RequestPriority};
pub use connect::OriginSetupError;
pub(crate) use head::append_member;
pub use interim::{Interim, Interims};
pub use login::{IdentityConfig, IdentityHost};
pub use upgrade::{Duplex, UpgradeOutcome};

use crate::clock;
use crate::metrics::OriginMetrics;
use crate::policy::follow::ContentSource;
use crate::policy::links;
use crate::policy::raw_target::RawTargetMark;
use crate::policy::site::{OriginUrl, Site};
use crate::policy::upstream::RequestPolicy;
use crate::tasks::Tasks;
use body::SendBody;
use budget::SiteBudgets;
use bypass::Bypasses;
use connect::OriginConnector;
use failure::SendFailure;
use health::OriginHealth;
use http1::Reuse;
use login::{Logins, NodeIdentities};
use pools::{Pools, SitePools};
use slots::RequestSlots;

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
    /// Where informational responses go, if anybody waits for them.
    pub interims: Option<Interims>,
    /// The origin has confirmed that the client may read the target, so that the site's own
    /// credentials may replace the client's.
    pub confirmed: bool,
    /// The request only checks a permission; its response body is not read.
    pub is_probe: bool,
    /// How the request is treated.
    pub policy: Arc<RequestPolicy>,
    /// Its priority while it waits for the site's budget.
    pub priority: PrioritySource,
}

/// A response streamed straight from the origin: end-to-end headers only, without
/// `Content-Length`, always with `Date`.
pub struct OriginResponse {
    /// Its status.
    pub status: StatusCode,
    /// Its end-to-end headers.
    pub headers: HeaderMap,
    /// `Content-Length`, if the origin declared it; for `HEAD`, that of the response to `GET`.
    pub length: Option<u64>,
    /// Its body, with back-pressure.
    pub body: BodyStream,
    /// The trailers that may follow the body.
    pub trailers: Trailers,
    /// Where it came from, if redirects were followed.
    pub source: ContentSource,
}

impl std::fmt::Debug for OriginResponse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OriginResponse").field("status", &self.status).finish_non_exhaustive()
    }
}

/// Why an origin gave no response.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum OriginError {
    /// It could not be reached or broke off before its head.
    #[error("origin {origin} could not be reached: {reason}")]
    Unreachable {
        /// The origin's base URL.
        origin: String,
        /// What went wrong.
        reason: String,
    },
    /// It did not answer in time.
    #[error("origin {origin} sent no response head within {waited_ms} ms")]
    Timeout {
        /// The origin's base URL.
        origin: String,
        /// How long this node waited, in milliseconds.
        waited_ms: u64,
    },
    /// One of Shoal's own limits kept the request from being sent.
    #[error("the request was not sent to the origin: {limit}")]
    Limited {
        /// The limit.
        limit: OriginLimit,
        /// When a client should try again, in seconds.
        retry_after_s: u64,
    },
    /// The site's own credentials cannot be used, so nothing was sent.
    #[error("the credentials of site {site:?} cannot be used: {reason}")]
    Credentials {
        /// The site's name.
        site: String,
        /// What is wrong with them, and the remedy.
        reason: String,
    },
    /// The client's request broke off before its end.
    #[error("the client's request broke off: {reason}")]
    Upload {
        /// What went wrong.
        reason: String,
    },
    /// Its response cannot be trusted (framing, lengths).
    #[error("origin {origin} sent a malformed response: {reason}")]
    Malformed {
        /// The origin's base URL.
        origin: String,
        /// What was wrong with it.
        reason: String,
    },
}

/// A result, or why an origin gave no response.
type Result<T, E = OriginError> = std::result::Result<T, E>;
/// The response to a request, or why there is none.
pub type OriginResult = Result<OriginResponse>;

/// One of a site's origins.
#[derive(Clone, Copy)]
struct Destination<'a> {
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
    roots: Arc<rustls::RootCertStore>,
    /// Encodes targets that the URI parser rejects, until they are written.
    mark: RawTargetMark,
    metrics: OriginMetrics,
    slots: Arc<RequestSlots>,
    budgets: Option<Arc<SiteBudgets>>,
    health: Arc<OriginHealth>,
    logins: Arc<Logins>,
    identities: Arc<NodeIdentities>,
    bypasses: Arc<Bypasses>,
    /// For work on responses: these tasks are stopped only after the edge has drained.
    pub(crate) tasks: Tasks,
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
            roots,
            mark,
            tasks,
            metrics,
            slots: Arc::default(),
            budgets: None,
            health: Arc::default(),
            logins: Arc::default(),
            identities: Arc::default(),
            bypasses: Arc::default(),
        })
    }

    /// Sends a request and waits for the response head. A request for a rewritten link goes to the
    /// host that the link names.
    ///
    /// # Errors When there is no valid response.
    pub async fn send(&self, site: &Site, request: OriginRequest) -> OriginResult {
        let Some((origin, target)) = links::route(site, &request.target) else {
            return self.send_to_site(site, request).await;
        };
        let request = OriginRequest { target: target.into_owned(), ..request };
        // Boxed, so that other requests need no room for it.
        let sent = Box::pin(async {
            let linked_site = site.for_other_host(origin.clone());
            self.send_to_site(&linked_site, request).await
        });
        let mut response = sent.await?;
        links::make_location_absolute(&origin, &mut response.headers);
        Ok(response)
    }

    async fn send_to_site(&self, site: &Site, request: OriginRequest) -> OriginResult {
        let decodes = request.requests_gzip(site);
        let sent = self.try_origins(site, request).await;
        let sent = if decodes { sent.map(gzip::decode) } else { sent };
        match &sent {
            Ok(response) if response.status == StatusCode::NOT_MODIFIED => {
                self.metrics.not_modified.inc();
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
        if site.http2 && origin.scheme == Scheme::HTTPS && !self.has_hidden_target(&head) {
            let pools = self.select_pools(site, head.uri()).await.map_err(fail)?;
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
        let sent = match (self.attempt(Reuse::Pooled, site, head, body).await, again) {
            (Err(SendFailure::Race), Some(head)) => {
                tracing::debug!(site = site.name(), "pooled connection had been closed, retrying");
                self.attempt(Reuse::Fresh, site, head, SendBody::new(None)).await
            }
            (sent, _) => sent,
        };
        check(sent.map_err(fail)?.map(http1::box_body))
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

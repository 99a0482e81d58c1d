//! Requests to origins: connections, time limits, one retry where it is harmless, and bodies that end in
//! an error unless they are whole.
//!
//! Invariants: an origin sees `Host` as its site says, `Via`, no hop-by-hop header and nothing that
//! names the client; redirects are followed by `follow` alone; a body that is short, too long, reset or
//! silent ends in an error. This module must not know what is cached or why a request is made.
//!
//! What is retried over HTTP/1.1: requests that were never sent, by hyper-util, on other pooled
//! connections and at last a new one, since a request that was not written cannot be a duplicate. Sent
//! ones: once, on a new connection, when [`tracked::Facts::lost_the_race`] shows that the origin had
//! closed the pooled connection before it could have read the request; idempotent methods without a body
//! only. [`http2`] says what is retried there.
//!
//! | file | purpose |
//! |---|---|
//! | `http1` | requests over HTTP/1.1, the default |
//! | `http2` | requests over HTTP/2, for sites that want it |
//! | `connect` | opens connections: TCP to addresses that an origin may have, and TLS |
//! | `pools` | the connections for each set of TLS settings |
//! | `proxy` | tunnels through an egress proxy |
//! | `tracked` | a connection, and what is known of it |
//! | `targets` | targets that the parser of URIs refuses |
//! | `head` | a request's head as it is sent |
//! | `login` | a site's own credentials |
//! | `response`, `framing` | what a response head must be to be trusted |
//! | `follow` | requests whose redirects are followed here |
//! | `bypass` | reports redirects that are not followed |
//! | `adapt` | applies a request's policy |
//! | `gzip` | decodes documents whose links are rewritten |
//! | `failure` | why there was no response |
//! | `body` | bodies, and the trailers after them |
//! | `upgrade` | connections that switch to another protocol |
//! | `interim` | informational responses |
//! | `failover`, `replay` | when a request goes to a further origin, and its body for that |
//! | `health` | which of several origins gets a request |
//! | `slots` | the limit of one node for its requests to a site's origin |
//! | `budget` | the limits of all nodes together, and pauses after `Retry-After` |
//! | `step` | spans of requests |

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
mod step;
mod targets;
mod tracked;
mod upgrade;

use std::sync::Arc;

use http::uri::Scheme;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body::Body as _;

pub(crate) use body::IncomingBody;
pub use body::{BodyError, BodyStream, Piece, RequestBody, Trailers};
pub use budget::{OriginLimit, PrioritySource, RequestPriority};
pub use connect::OriginSetupError;
pub(crate) use head::append_member;
pub use interim::{Interim, Interims};
pub use login::{IdentityConfig, IdentityHost};
pub use upgrade::{Duplex, Switched};

use crate::clock;
use crate::metrics::OriginMetrics;
use crate::policy::follow::ContentSource;
use crate::policy::links;
use crate::policy::raw::Mark;
use crate::policy::site::{OriginUrl, Site};
use crate::policy::upstream::RequestPolicy;
use crate::tasks::Tasks;
use body::SendBody;
use budget::Budgets;
use bypass::Bypasses;
use connect::Connector;
use failure::Failure;
use health::Health;
use http1::Reuse;
use login::{Logins, NodeIdentities};
use pools::{Pools, SitePools};
use slots::Slots;

/// An idle connection's life, in milliseconds: less than the 5 s after which common servers close.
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
    /// Nobody reads the body: the request only asks for a permission.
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
    /// Its answer cannot be trusted (framing, lengths).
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
pub type Answered = Result<OriginResponse>;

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
    /// Hides targets that the parser of URIs refuses, until they are written.
    mark: Mark,
    metrics: OriginMetrics,
    slots: Arc<Slots>,
    budgets: Option<Arc<Budgets>>,
    health: Arc<Health>,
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
        let tls = connect::trusting(Arc::clone(&roots))?.with_no_client_auth();
        let mark = Mark::draw(clock::random);
        Ok(Self {
            pools: Pools::new(Connector::new(tls), &mark, &tasks),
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

    /// Sends a request and waits for the response head. A request by a link that leads through the cache
    /// goes to the host that the link names.
    ///
    /// # Errors
    /// When there is none, or none that can be trusted.
    pub async fn send(&self, site: &Site, request: OriginRequest) -> Answered {
        let Some((origin, target)) = links::route(site, &request.target) else {
            return self.send_to_site(site, request).await;
        };
        let request = OriginRequest { target: target.into_owned(), ..request };
        // Boxed, so that other requests need no room for it.
        let sent = Box::pin(async {
            let there = site.elsewhere(origin.clone());
            self.send_to_site(&there, request).await
        });
        let mut response = sent.await?;
        links::complete(&origin, &mut response.headers);
        Ok(response)
    }

    async fn send_to_site(&self, site: &Site, request: OriginRequest) -> Answered {
        let decodes = request.requests_gzip(site);
        let sent = self.try_origins(site, request).await;
        let sent = if decodes { sent.map(gzip::decode) } else { sent };
        match &sent {
            Ok(response) if response.status == StatusCode::NOT_MODIFIED => {
                self.metrics.not_modified.inc();
            }
            Ok(_) | Err(OriginError::Upload { .. } | OriginError::Limited { .. }) => {}
            Err(_) => self.metrics.of(site.label()).failed(),
        }
        sent
    }

    async fn send_to(
        &self,
        to: Destination<'_>,
        mut head: Request<()>,
        mut body: SendBody,
    ) -> Result<response::Checked> {
        let Destination { site, origin } = to;
        let method = head.method().clone();
        let upload = body.progress.clone();
        let fail = |failure: Failure| {
            upload.lock().is_unsent = failure.is_before_sending();
            failure.into_error(to)
        };
        let check = |response: http::Response<_>| {
            self.metrics.of(site.label()).count_response(response.status().as_u16());
            response::check(response, &method).map_err(|reason| to.malformed(reason.to_owned()))
        };
        if site.http2 && origin.scheme == Scheme::HTTPS && !self.hides(&head) {
            let pools = self.select_pools(site, head.uri()).await.map_err(fail)?;
            let sent = pools.http2.send(site, head, body).await;
            if !matches!(sent, Ok(http2::Sent::WantsHttp1(..))) {
                self.metrics.of(site.label()).asked();
            }
            match sent.map_err(fail)? {
                http2::Sent::Answered(response) => return check(response),
                http2::Sent::WantsHttp1(again) => (head, body) = *again,
            }
        }
        let again = is_repeatable(&method, body.is_end_stream()).then(|| head.clone());
        let sent = match (self.attempt(Reuse::Pooled, site, head, body).await, again) {
            (Err(Failure::Race), Some(head)) => {
                tracing::debug!(site = site.name(), "pooled connection had been closed, retrying");
                self.attempt(Reuse::Fresh, site, head, SendBody::new(None)).await
            }
            (sent, _) => sent,
        };
        check(sent.map_err(fail)?.map(http1::received))
    }
}

fn timeout(site: &Site) -> OriginError {
    let waited_ms = site.first_byte_timeout.as_millis() as u64;
    OriginError::Timeout { origin: site.origin(), waited_ms }
}

/// Whether a request may be sent twice (RFC 9110 section 9.2.2): its body could not be.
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

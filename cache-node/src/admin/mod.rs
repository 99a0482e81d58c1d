//! The admin listener: `/livez`, `/readyz`, `/metrics`, `/status`, and the control calls under
//! `/v1/`. It has its own thread and runtime, so that it answers even if the node is busy or stuck,
//! and it stops last.
//!
//! Everything that changes something is a control call and needs a token. This module does not know
//! where its figures come from, or what the calls do.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | the listener, and requests without a token |
//! | `status` | the document behind `/status` |
//! | `gather` | queries all members |
//! | `history` | the figures of the last minutes |
//! | `report` | PURE: the status of a cluster |
//! | `partitions` | PURE: whose view counts if members do not reach each other |
//! | `health` | PURE: the verdict on that status |
//! | `sites` | PURE: the traffic and the state of each site |
//! | `site_findings` | PURE: what is wrong with a site, why, and what helps |
//! | `listing` | the documents of `shoal ls` |
//! | `changes` | the documents of `shoal history` |
//! | `pins` | the documents about pins |
//! | `prefetches` | the documents about prefetches |
//! | `waits` | PURE: how long clients waited |
//! | `page` | the status page for browsers |
//! | `tokens` | PURE: the rights of tokens |
//! | `control` | the table of control calls |
//! | `earlier_releases` | PURE: reads the errors of older members |
//! | `guard` | answers control calls, after checking the caller |
//! | `client` | queries other admin listeners |
//! | `client_error` | the errors of those queries |
//! | `tls` | TLS at this listener, and of its clients |

pub mod changes;
pub mod client;
mod client_error;
mod control;
mod earlier_releases;
pub mod gather;
mod guard;
pub(crate) mod health;
mod history;
pub mod listing;
mod members;
mod page;
mod partitions;
pub mod pins;
pub mod prefetches;
pub mod regions;
pub(crate) mod report;
pub mod site_findings;
pub mod sites;
mod status;
mod tls;
pub mod tokens;
pub mod waits;

use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::net::{IpAddr, TcpListener};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use http::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use shoal_http::site::Sites;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

pub use control::{ControlCall, ControlError, ControlRouter, STALE};
pub use members::{
    MembersDocument, MembershipChange, MembershipChangeRequest, MembershipChangeResult, TierMember,
};
pub use report::{ClusterReport, MemberEvent, MemberReport, Totals};
pub use status::{
    CandidateStatus, DrainStatus, Figures, Hits, LogDiskStatus, MemberStatus, ModeStatus,
    SelectionChange, SelectionStatus, StatusDocument,
};
pub use tls::Trust;
pub(crate) use tls::client_tls;

use shoal_base::current::Current;
use shoal_base::metrics::{AdminMetrics, AdminRefusal, Metrics};
use shoal_base::refusals::LoggedRefusals;
use shoal_base::tasks::{self, DetachedWork, Tasks};
use shoal_base::tls::ServedTls;

use tokens::Tokens;

/// Most connections that are served at the same time; others wait in the listener's queue.
const CONNECTIONS_MAX: usize = 64;
/// Most control calls that run at the same time, including those whose callers have left.
const CALLS_MAX: usize = 1_024;
/// Largest request head in bytes.
const HEAD_BYTES_MAX: usize = 16 * 1024;
/// Deadline for receiving a request head.
const HEAD_DEADLINE: Duration = Duration::from_secs(5);
/// Longest life of a connection; clients open another one.
const CONNECTION_DEADLINE: Duration = Duration::from_secs(300);
/// How long open connections may take to finish at shutdown.
const STOP_GRACE: Duration = Duration::from_millis(500);
/// Pause after the process has run out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

const METRICS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
const PLAIN_TYPE: &str = "text/plain; charset=utf-8";
const JSON_TYPE: &str = "application/json";
/// The list of paths that `/` returns to clients other than browsers.
const INDEX: &str = include_str!("page/index.txt");

/// Whether the member is ready to serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    /// Whether `/readyz` returns 200.
    pub ready: bool,
    /// Why the member is not ready, or is degraded.
    pub reason: String,
}

/// What the listener serves.
#[derive(Clone)]
pub struct AdminState {
    /// The content of `/metrics`.
    pub metrics: Metrics,
    /// The content of `/readyz`.
    pub ready: watch::Receiver<Readiness>,
    /// The sites, for `/readyz?mirror=HOST`; `None` unless the member is a running node.
    pub sites: watch::Receiver<Option<Arc<Current<Sites>>>>,
    /// The content of `/status`; called per request, must not wait.
    pub status: Arc<dyn Fn() -> StatusDocument + Send + Sync>,
    /// The disk with the Raft log, for `/livez`; called per request, must not wait.
    pub log_disk: Arc<dyn Fn() -> Option<LogDiskStatus> + Send + Sync>,
    /// The calls under `/v1/`; `None` until the member can answer them.
    pub control: watch::Receiver<Option<Arc<ControlRouter>>>,
    /// The tokens; replaced while the listener runs.
    pub tokens: Arc<Current<Tokens>>,
    /// Counters of calls.
    pub calls: AdminMetrics,
    /// The certificate; without it, the listener uses plain HTTP.
    pub tls: Option<Arc<ServedTls>>,
    /// Which certificates to trust when querying other members.
    pub trust: Trust,
}

/// State that all connections share.
struct ListenerState {
    state: AdminState,
    /// Refusals that were logged.
    refusals: LoggedRefusals<IpAddr, AdminRefusal>,
    clusters: page::ClusterReportCache,
    history: history::FiguresHistory,
    /// The tasks of control calls. They end with the listener's runtime.
    tasks: Tasks,
    calls: DetachedWork,
}

/// The running listener. If this is dropped, it runs until the process ends.
#[derive(Debug)]
pub struct AdminHandle {
    stop: CancellationToken,
    thread: JoinHandle<()>,
}

/// Serves `state` on `listener` in its own thread.
///
/// # Errors
/// When the operating system cannot create the thread or its runtime.
pub fn start(listener: TcpListener, state: AdminState) -> io::Result<AdminHandle> {
    let address = listener.local_addr()?;
    listener.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let stop = CancellationToken::new();
    let stopped = stop.clone();
    let thread = tasks::thread("admin", move || {
        if let Err(error) = runtime.block_on(serve(listener, state, stopped)) {
            tracing::error!(%address, %error, "admin listener failed");
        }
    })?;
    Ok(AdminHandle { stop, thread })
}

impl AdminHandle {
    /// Stops the listener and waits for its thread, which takes well under a second.
    pub fn stop(self) {
        self.stop.cancel();
        if self.thread.join().is_err() {
            tracing::error!("the admin thread had panicked");
        }
    }
}

async fn serve(
    listener: TcpListener,
    state: AdminState,
    stop: CancellationToken,
) -> io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let connections = Tasks::new();
    let free = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let (refusals, clusters, history) = Default::default();
    let calls = DetachedWork::new("admin-call", CALLS_MAX);
    let tasks = Tasks::new();
    let shared = Arc::new(ListenerState { state, refusals, clusters, history, tasks, calls });
    let recorded = shared.clone();
    connections.spawn_until_stopped("admin-history", async move {
        recorded.history.record(&recorded.state).await;
    });
    loop {
        let accept = async { (free.clone().acquire_owned().await, listener.accept().await) };
        let (permit, accepted) = tokio::select! {
            () = stop.cancelled() => break,
            accepted = accept => accepted,
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "admin listener could not accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let served = serve_connection(stream, peer.ip(), shared.clone(), connections.token());
        connections.spawn("admin-connection", async move {
            let _permit = permit;
            let _ = tokio::time::timeout(CONNECTION_DEADLINE, served).await;
        });
    }
    connections.shutdown(STOP_GRACE).await;
    Ok(())
}

async fn serve_connection(
    stream: TcpStream,
    peer: IpAddr,
    shared: Arc<ListenerState>,
    closing: CancellationToken,
) {
    let (stream, is_refused) = match tls::open(stream, shared.state.tls.as_deref()).await {
        Ok(opened) => opened,
        Err(error) => return tracing::debug!(%error, "admin connection was not secured"),
    };
    let shared = &shared;
    let service = service_fn(move |request: Request<Incoming>| {
        let response = if is_refused {
            ready(tls::refusal()).boxed()
        } else if request.uri().path().starts_with(guard::ROOT) {
            guard::start_call(request, peer, shared).boxed()
        } else {
            async move { respond(&request, shared).await }.boxed()
        };
        response.map(Ok::<_, Infallible>)
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_DEADLINE)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    tokio::pin!(served);
    let ended = tokio::select! {
        ended = served.as_mut() => ended,
        () = closing.cancelled() => {
            served.as_mut().graceful_shutdown();
            served.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "admin connection ended");
    }
}

/// Answers a request without a token.
async fn respond(request: &Request<Incoming>, shared: &ListenerState) -> Response<Full<Bytes>> {
    let ListenerState { state, clusters, history, .. } = shared;
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut refused =
            plain_response(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are allowed\n");
        refused.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return refused;
    }
    match request.uri().path() {
        "/" if !page::accepts_html(request.headers()) => plain_response(StatusCode::OK, INDEX),
        "/livez" => match (state.log_disk)().filter(|disk| disk.hung).and_then(|disk| disk.problem)
        {
            Some(problem) => plain_response(StatusCode::SERVICE_UNAVAILABLE, problem + "\n"),
            None => plain_response(StatusCode::OK, "live\n"),
        },
        "/readyz" => {
            let Readiness { ready, reason } = judge_readiness(state, request.uri().query());
            let code = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
            plain_response(code, format!("{reason}\n"))
        }
        "/metrics" => encoded_response(METRICS_TYPE, state.metrics.text()),
        "/status" => encoded_response(JSON_TYPE, serde_json::to_vec(&(state.status)())),
        "/cluster" => encoded_response(JSON_TYPE, clusters.report(state).await),
        "/history" => {
            encoded_response(JSON_TYPE, serde_json::to_vec(&history.select(request.uri().query())))
        }
        "/cluster/history" => {
            encoded_response(JSON_TYPE, serde_json::to_vec(&clusters.history(history, state).await))
        }
        path if let Some(file) = page::file(path) => file,
        _ => plain_response(StatusCode::NOT_FOUND, "not found; / lists the available paths\n"),
    }
}

/// With `mirror=HOST`, the site of that host must also select registries. Any other site would answer
/// for every registry with the content of its origin.
fn judge_readiness(state: &AdminState, query: Option<&str>) -> Readiness {
    let own = state.ready.borrow().clone();
    let Some(host) = query.and_then(|query| query.strip_prefix("mirror=")) else { return own };
    let site = state.sites.borrow().as_ref().and_then(|sites| sites.get().find(host));
    if !own.ready || site.is_some_and(|site| shoal_http::upstream::routes_by_query(&site)) {
        return own;
    }
    Readiness { ready: false, reason: "no site with registries has that host".to_owned() }
}

fn encoded_response<E: std::fmt::Display>(
    content_type: &'static str,
    text: Result<Vec<u8>, E>,
) -> Response<Full<Bytes>> {
    match text {
        Ok(text) => response(StatusCode::OK, content_type, text.into()),
        Err(error) => plain_response(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
    }
}

fn plain_response(code: StatusCode, text: impl Into<Bytes>) -> Response<Full<Bytes>> {
    response(code, PLAIN_TYPE, text.into())
}

fn response(code: StatusCode, content_type: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests;

//! Requests over HTTP/1.1, on pooled connections or new ones.
//!
//! Invariants: a malformed header line is left out of a response, as nginx and browsers do, unless the
//! line says how long the body is ([`super::framing`]).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::header::PROXY_AUTHORIZATION;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use hyper_util::client::legacy::{Builder, Client};
use hyper_util::rt::TokioTimer;
use parking_lot::Mutex;
use shoal_base::generations::Generations;
use shoal_base::tasks::Tasks;
use shoal_http::site::Site;
use shoal_http::uri::raw_target::RawTargetMark;
use shoal_message::ClientConnectionId;

use super::bound_login::{has_bound_login, has_ntlm_challenge};
use super::connect::{ConnectionExecutor, OriginConnector};
use super::proxy;
use super::tracked::ConnectionState;
use super::unfinished_upload::RunningUpload;
use crate::message::body::SendBody;
use crate::message::failure::{SendFailure, sleep_in_steps, wait_for_head};
use crate::message::head::{Reuse, Uncounted};
use crate::{IDLE_MS, OriginClient};

/// Idle connections kept to one origin: the default of `budget.node_requests`. Responses arrive in
/// bursts, and a smaller pool would close connections that the next burst opens again.
const IDLE_CONNECTIONS_MAX: usize = 512;
/// Most unfinished logins per generation.
const HANDSHAKES_MAX: usize = 256;
/// Longest response head, which is also the read buffer, in bytes.
const HEAD_BYTES_MAX: usize = 256 * 1024;
/// Most response headers accepted.
const RESPONSE_HEADERS_MAX: usize = 256;

type Pool = Client<OriginConnector, SendBody>;

/// The connections of all origins.
pub(crate) struct Http1 {
    pooled: Pool,
    /// Each request on a connection of its own.
    fresh: Pool,
    /// For encoded targets, which these connections decode while writing.
    raw: Pool,
    /// The connections that wait for a client's answer to a challenge, each in a pool of its own.
    handshakes: Mutex<Generations<ClientConnectionId, Pool, HANDSHAKES_MAX>>,
    builder: Builder,
    decoding: OriginConnector,
}

impl Http1 {
    pub(crate) fn new(connector: OriginConnector, mark: &RawTargetMark, tasks: Tasks) -> Self {
        let mut builder = Client::builder(ConnectionExecutor(tasks));
        builder
            .pool_timer(TokioTimer::new())
            .timer(TokioTimer::new())
            .pool_idle_timeout(Duration::from_millis(IDLE_MS))
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .http1_ignore_invalid_headers_in_responses(true)
            .http1_max_buf_size(HEAD_BYTES_MAX)
            .http1_max_headers(RESPONSE_HEADERS_MAX);
        let decoding = connector.with_mark(mark);
        let pooled = builder.build(connector);
        let raw = builder.build(decoding.clone());
        let fresh = builder.clone().pool_max_idle_per_host(0).build(decoding.clone());
        Self { pooled, fresh, raw, handshakes: Mutex::default(), builder, decoding }
    }

    /// Takes the pool of a client's unfinished login, or creates one. Once the pool is dropped, its
    /// connection ends with the response. Boxed, to keep the futures of other requests small.
    fn take_handshake(&self, client: ClientConnectionId) -> Box<Pool> {
        let mut handshakes = self.handshakes.lock();
        let waiting = handshakes.get(&client).cloned();
        handshakes.remove(&client);
        Box::new(waiting.unwrap_or_else(|| self.builder.build(self.decoding.clone())))
    }
}

impl OriginClient {
    /// Whether a request's target is encoded because it is not a valid URI. Only HTTP/1.1 can send
    /// such a target.
    pub(crate) fn has_encoded_target(&self, head: &Request<()>) -> bool {
        self.mark.find(head.uri().path().as_bytes()) == Some(0)
    }

    /// Sends a request once, and waits for the response head.
    pub(crate) async fn attempt(
        &self,
        reuse: Reuse,
        site: &Site,
        mut head: Request<()>,
        body: SendBody,
    ) -> Result<Response<Incoming>, SendFailure> {
        let pools = self.select_pools(site, &head).await?;
        let proxy = pools.connector.find_plain_proxy(head.uri());
        let login = proxy.and_then(proxy::authorization);
        head.headers_mut().extend(login.map(|login| (PROXY_AUTHORIZATION, login)));
        if head.extensions().get::<Uncounted>().is_none() {
            self.metrics.for_site(site.label()).count_request();
        }
        let client = match reuse {
            Reuse::Pooled if has_bound_login(head.headers()) => &pools.http1.fresh,
            Reuse::Pooled if self.has_encoded_target(&head) => &pools.http1.raw,
            Reuse::Pooled => &pools.http1.pooled,
            Reuse::Fresh => &pools.http1.fresh,
        };
        let sender = head.extensions().get::<ClientConnectionId>().copied();
        let sender = if has_bound_login(head.headers()) { sender } else { None };
        let handshake = sender.map(|sender| pools.http1.take_handshake(sender));
        let client = handshake.as_deref().unwrap_or(client);
        let progress = body.progress.clone();
        let upload = body.presence.as_ref().map(Arc::downgrade);
        let mut request = head.map(|()| body);
        let mut captured = capture_connection(&mut request);
        let mut response_future = std::pin::pin!(client.request(request));
        let connected = tokio::select! {
            biased;
            answered = &mut response_future => Some(answered),
            _ = captured.wait_for_connection_metadata() => None,
            () = sleep_in_steps(site.connect_timeout) => {
                return Err(SendFailure::Connect(site.connect_timeout));
            }
        };
        let answered = match connected {
            None => wait_for_head(response_future, &progress, site.first_byte_timeout).await,
            answered => answered,
        };
        let mut answered = answered.ok_or(SendFailure::HeadTimeout)?;
        if let (Some(sender), Ok(response)) = (sender, &answered)
            && has_ntlm_challenge(response.status(), response.headers())
        {
            pools.http1.handshakes.lock().insert(sender, client.clone());
        }
        let facts = inspect_connection(&captured);
        facts.memory.get_or_init(|| self.memory.clone());
        if let (Some(body), Ok(response)) = (upload, &mut answered) {
            response
                .extensions_mut()
                .insert(RunningUpload { connection: Arc::clone(&facts), body });
        }
        facts.answered.fetch_or(answered.is_ok(), Ordering::Relaxed);
        if let (Some(proxy), Ok(response)) = (proxy, &answered) {
            proxy::check_response(proxy, response.status(), response.headers())
                .map_err(|error| SendFailure::Connection(error.into()))?;
        }
        answered.map_err(|error| {
            if facts.bad_framing.load(Ordering::Relaxed) {
                SendFailure::Framing
            } else if facts.lost_the_race() || facts.may_have_outlived_its_server() {
                SendFailure::Race
            } else {
                SendFailure::Client(error)
            }
        })
    }
}

/// The state of a request's connection. An expired connection ends with this response.
fn inspect_connection(captured: &CaptureConnection) -> Arc<ConnectionState> {
    let Some(connected) = &*captured.connection_metadata() else { return Arc::default() };
    let mut extras = http::Extensions::new();
    connected.get_extras(&mut extras);
    let state = extras.remove::<Arc<ConnectionState>>().unwrap_or_default();
    if state.is_expired() {
        connected.poison();
    }
    state
}

//! The test rig: an edge with clients, sites, a read path without peers, and an origin.

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use shoal_http::caching::freshness::{ExchangeTimes, freshness};
use shoal_http::caching::storable::{RequestFacts, ResponseFacts, is_for_all_spellings, storable};
use shoal_http::keys::{label, tags};
use shoal_http::message::hop;
use shoal_http::site::SiteConfig;
use shoal_proto::{ChunkHash, Manifest, ObjectHead, ObjectKey};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::clock;
use crate::edge::*;
use crate::fetch::{BodyError, FetchError, FetchedObject, Lookup, OriginRequest};
use crate::metrics::{Metrics, OriginMetrics, ResponseSource, SiteMetrics};
use crate::tasks::Tasks;

/// A read path with only memory and an origin: no peers, disk, request collapsing or revalidation.
pub(super) struct FakeReadPath {
    origin: OriginClient,
    pub(super) stored: Mutex<HashMap<ObjectKey, (Arc<ObjectHead>, Bytes)>>,
}

impl FakeReadPath {
    fn find_fresh(&self, key: &ObjectKey) -> Option<Fetched> {
        let (head, bytes) = self.stored.lock().unwrap().get(key)?.clone();
        if !head.freshness.is_fresh(clock::unix_ms()) {
            return None;
        }
        Some(Fetched::Object(object_from_bytes(head, bytes, Lookup::Hit, ResponseSource::Memory)))
    }
}

fn object_from_bytes(
    head: Arc<ObjectHead>,
    bytes: Bytes,
    lookup: Lookup,
    tier: ResponseSource,
) -> FetchedObject {
    FetchedObject::new(head, tier, lookup, move |range| {
        let part = match range {
            Some(range) => bytes.slice(range.start as usize..range.end as usize),
            None => bytes.clone(),
        };
        Box::pin(futures::stream::iter([Ok(part)]))
    })
}

impl ReadPath for Arc<FakeReadPath> {
    fn hit(&self, query: &HitQuery<'_>) -> Option<Hit> {
        let (head, bytes) = self.stored.lock().unwrap().get(&query.key)?.clone();
        if !head.freshness.is_fresh(query.now_ms) || bytes.is_empty() {
            return None;
        }
        let hashes = vec![ChunkHash::from_chunk(&bytes)];
        let manifest = Manifest::new((*head).clone(), bytes.len() as u64, hashes).ok()?;
        Some(Hit::new(manifest, bytes))
    }

    async fn get(&self, request: FetchRequest) -> Result<Fetched, FetchError> {
        if let Some(found) = self.find_fresh(&request.key) {
            return Ok(found);
        }
        if request.client.only_if_cached {
            return Err(FetchError::NotCached);
        }
        request.charge_miss()?;
        let credentials = request.credentials();
        let request_ms = clock::unix_ms();
        let origin_request = OriginRequest {
            method: request.method.clone(),
            target: request.target.clone(),
            client_authority: request.client_authority,
            headers: request.headers,
            interims: request.interims,
            ..OriginRequest::default()
        };
        let response = self.origin.send(&request.site, origin_request).await?;
        let times = ExchangeTimes { request_ms, response_ms: clock::unix_ms() };
        let facts = ResponseFacts {
            status: response.status,
            headers: &response.headers,
            length: response.length,
            times,
        };
        let request_facts = RequestFacts { method: &request.method, credentials: &credentials };
        let is_shared = is_for_all_spellings(&request.target, facts.status, facts.headers).is_ok();
        if !is_shared || storable(request_facts, facts, &request.site).is_err() {
            return Ok(Fetched::Pass(response));
        }
        let tagged = (&response.headers, &request.site.rules.tags[..]);
        let labels = label::labels(&[7; 32], request.site.name(), &request.target, tagged);
        let head = Arc::new(ObjectHead {
            key: request.key,
            site: request.site.name().to_owned(),
            status: response.status.as_u16(),
            headers: tags::store_tags(&request.site, hop::to_stored(&response.headers)),
            length: response.length,
            chunk_size: shoal_proto::limits::CHUNK_BYTES_MIN,
            freshness: freshness(&response.headers, times, &request.site.rules),
            fence_position: 0,
            labels,
        });
        let body = Mutex::new(Some((response.body, Arc::clone(self), Arc::clone(&head))));
        Ok(Fetched::Object(FetchedObject::new(
            head,
            ResponseSource::Origin,
            Lookup::Miss,
            move |range| {
                assert!(range.is_none(), "this read path cuts no range from a fill");
                let (mut body, this, filled) = body.lock().unwrap().take().expect("one reader");
                let (send, receive) = tokio::sync::mpsc::channel(1);
                Tasks::new().spawn("tee", async move {
                    let mut whole = Vec::new();
                    while let Some(piece) = body.next().await {
                        match &piece {
                            Ok(bytes) => whole.extend_from_slice(bytes),
                            Err(_) => return drop(send.send(piece).await),
                        }
                        drop(send.send(piece).await);
                    }
                    let head = ObjectHead { length: Some(whole.len() as u64), ..(*filled).clone() };
                    let entry = (Arc::new(head), Bytes::from(whole));
                    this.stored.lock().unwrap().insert(filled.key, entry);
                });
                Box::pin(tokio_stream::wrappers::ReceiverStream::new(receive))
            },
        )))
    }

    fn origin(&self) -> &OriginClient {
        &self.origin
    }

    async fn purge(&self, _: &Site, key: ObjectKey, _: bool) -> Result<PurgeResult, RpcError> {
        let found = self.stored.lock().unwrap().remove(&key).is_some();
        Ok(PurgeResult { found, position: 7, nodes_acknowledged: 1, ..PurgeResult::default() })
    }

    async fn purge_matching(&self, matcher: Matcher, _: bool) -> Result<PurgeResult, RpcError> {
        let (Matcher::Prefix(_, label) | Matcher::Tag(_, label)) = matcher else {
            panic!("the edge purges only by label");
        };
        self.stored.lock().unwrap().retain(|_, (head, _)| !head.labels.hashes.contains(&label));
        Ok(PurgeResult {
            found: true,
            position: 7,
            nodes_acknowledged: 1,
            ..PurgeResult::default()
        })
    }

    async fn invalidate(&self, _: &Site, key: ObjectKey, _: bool) {
        self.stored.lock().unwrap().remove(&key);
    }
}

/// A body that an origin of these tests may send.
pub(super) type TestBody = UnsyncBoxBody<Bytes, BodyError>;

/// Creates a body with the given text.
pub(super) fn text(body: impl Into<Bytes>) -> TestBody {
    Full::new(body.into()).map_err(|never| match never {}).boxed_unsync()
}

pub(super) struct EdgeRig {
    pub(super) address: SocketAddr,
    pub(super) edge: Arc<Edge<Arc<FakeReadPath>>>,
    pub(super) tasks: Tasks,
    pub(super) metrics: Metrics,
    /// The node's directory of secrets.
    pub(super) secrets: tempfile::TempDir,
    origins: Tasks,
}

impl Drop for EdgeRig {
    fn drop(&mut self) {
        self.tasks.stop();
        self.origins.stop();
    }
}

/// The requests that an origin received, as `METHOD target`, in order.
pub(super) type RequestLog = Arc<Mutex<Vec<String>>>;

impl EdgeRig {
    /// Starts an edge in front of a hyper origin that responds with `answer`. Also returns the
    /// origin's request log.
    pub(super) async fn new<F, A>(answer: F) -> (Self, RequestLog)
    where
        F: Fn(Request<Incoming>) -> A + Clone + Send + 'static,
        A: Future<Output = Response<TestBody>> + Send + 'static,
    {
        let (origin, log) = start_origin(answer).await;
        (Self::with_origin(&origin, EdgeConfig::default()).await, log)
    }

    /// Starts an edge in front of `origin`, with extra site options and a token that may purge
    /// paths under `/mine/`.
    pub(super) async fn with_site(origin: &str, keys: &str) -> Self {
        let more =
            format!("first_byte_timeout_ms = 20000\nbetween_bytes_timeout_ms = 20000\n{keys}");
        Self::from_site_options(origin, EdgeConfig::default(), &more, Tasks::new()).await
    }

    /// Starts another edge on the same read path.
    pub(super) async fn add_edge(&self, config: EdgeConfig) -> SocketAddr {
        let Edge { sites, read_path, metrics, .. } = &*self.edge;
        let edge = Edge::new(config, sites.clone(), [7; 32], read_path.clone(), metrics.clone());
        let (listener, address) = bind().await;
        self.tasks.spawn("edge", serve(listener, edge.into(), self.tasks.clone()));
        address
    }

    /// Starts an edge in front of an origin that sends raw bytes on every connection, and closes it
    /// if `close` is set.
    pub(super) async fn with_raw_origin(answer: &'static str, close: bool) -> Self {
        let (listener, origin) = bind().await;
        let origins = Tasks::new();
        let tasks = origins.clone();
        origins.spawn_until_stopped("origin", async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                tasks.spawn_until_stopped("origin-connection", async move {
                    let mut head = [0; 4096];
                    let _ = stream.read(&mut head).await;
                    stream.write_all(answer.as_bytes()).await.unwrap();
                    if !close {
                        std::future::pending::<()>().await;
                    }
                });
            }
        });
        Self::build(&origin.to_string(), EdgeConfig::default(), 500, origins).await
    }

    /// Starts an edge in front of `origin`.
    pub(super) async fn with_origin(origin: &str, config: EdgeConfig) -> Self {
        Self::build(origin, config, 20_000, Tasks::new()).await
    }

    /// Builds the site `a` for `a.test`, with origin timeouts of `wait_ms`.
    async fn build(origin: &str, config: EdgeConfig, wait_ms: u64, origins: Tasks) -> Self {
        let waits =
            format!("first_byte_timeout_ms = {wait_ms}\nbetween_bytes_timeout_ms = {wait_ms}\n");
        Self::from_site_options(origin, config, &waits, origins).await
    }

    async fn from_site_options(
        origin: &str,
        config: EdgeConfig,
        keys: &str,
        origins: Tasks,
    ) -> Self {
        let text =
            format!("name = \"a\"\nhosts = [\"a.test\"]\norigin = \"http://{origin}\"\n{keys}");
        let site: SiteConfig = toml::from_str(&text).unwrap();
        // Edges with different origins are different clusters.
        let origin_name = origin.to_owned();
        let sites = Arc::new(Sites::new(vec![site]).unwrap().into());
        let metrics = Metrics::new().unwrap();
        let tasks = Tasks::new();
        let by_site = SiteMetrics::new(&metrics).unwrap();
        by_site.set_sites(["a"]);
        let origin_metrics = OriginMetrics::new(&metrics).unwrap().by_site(by_site.clone());
        let origin = OriginClient::new(origin_metrics, origins.clone()).unwrap();
        let origin = origin.with_chain_id(ChainId::new(&[7; 32], &origin_name));
        let secrets = tempfile::tempdir().unwrap();
        let origin = origin.with_secrets(Some(secrets.path().to_owned()));
        let direct = Arc::new(FakeReadPath { origin, stored: Mutex::default() });
        let edge_metrics = EdgeMetrics::new(&metrics).unwrap().by_site(by_site);
        let mut edge = Edge::new(config, sites, [7; 32], direct, edge_metrics);
        edge.token_purges = Some(TokenPurges::new(|secret, site, path| {
            let is_allowed = secret == b"secret" && site == "a" && path.starts_with("/mine/");
            is_allowed.then(|| "ci".to_owned())
        }));
        let edge = Arc::new(edge);
        let (listener, address) = bind().await;
        tasks.spawn("edge", serve(listener, Arc::clone(&edge), tasks.clone()));
        Self { address, edge, tasks, origins, metrics, secrets }
    }

    pub(super) async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Sends a raw request and reads the response. Adds `Connection: close`, so that the response
    /// ends with the connection.
    pub(super) async fn send(&self, request: &str) -> RawResponse {
        self.send_to(self.address, request).await
    }

    /// Like `send`, for the edge at `address`.
    pub(super) async fn send_to(&self, address: SocketAddr, request: &str) -> RawResponse {
        let request = request.replacen("\r\n", "\r\nConnection: close\r\n", 1);
        let mut stream = TcpStream::connect(address).await.unwrap();
        // An edge that refuses a head need not read all of it.
        let _ = stream.write_all(request.as_bytes()).await;
        let mut bytes = Vec::new();
        let ended = stream.read_to_end(&mut bytes).await;
        RawResponse { text: String::from_utf8(bytes).unwrap(), reset: ended.is_err() }
    }

    /// Sends a `GET` for a path of `a.test`, with additional header lines.
    pub(super) async fn get(&self, path: &str, lines: &str) -> RawResponse {
        self.send(&format!("GET {path} HTTP/1.1\r\nHost: a.test\r\n{lines}\r\n")).await
    }

    /// An HTTP/2 connection by prior knowledge.
    pub(super) async fn http2(&self) -> hyper::client::conn::http2::SendRequest<TestBody> {
        self.http2_at(self.address).await
    }

    /// Like `http2`, for the edge at `address`.
    pub(super) async fn http2_at(
        &self,
        address: SocketAddr,
    ) -> hyper::client::conn::http2::SendRequest<TestBody> {
        let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
        let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream);
        let (client, connection) = handshake.await.unwrap();
        self.origins.spawn_until_stopped("client", async move { drop(connection.await) });
        client
    }
}

pub(super) async fn bind() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Everything received until the connection closed.
#[derive(Debug)]
pub(super) struct RawResponse {
    pub(super) text: String,
    pub(super) reset: bool,
}

impl RawResponse {
    pub(super) fn status(&self) -> u16 {
        self.text.get(9..12).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let head = self.text.split("\r\n\r\n").next()?;
        head.split("\r\n").skip(1).find_map(|line| {
            let (found, value) = line.split_once(": ")?;
            found.eq_ignore_ascii_case(name).then_some(value)
        })
    }

    pub(super) fn body(&self) -> &str {
        self.text.split_once("\r\n\r\n").map_or("", |(_, body)| body)
    }

    pub(super) fn cache_status(&self) -> &str {
        self.header("cache-status").unwrap_or("")
    }
}

/// Collects the head and body of an HTTP/2 response.
pub(super) async fn collect_response(
    answer: Result<Response<Incoming>, hyper::Error>,
) -> Result<(http::response::Parts, Bytes), hyper::Error> {
    let (parts, body) = answer?.into_parts();
    Ok((parts, body.collect().await?.to_bytes()))
}

/// Waits until `done`, for a few seconds at most.
pub(super) async fn until(done: impl Fn() -> bool) {
    for _ in 0..500 {
        if done() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("timed out waiting for the condition");
}

/// Starts a hyper origin that responds with `answer`. Returns its address and its request log.
pub(super) async fn start_origin<F, A>(answer: F) -> (String, RequestLog)
where
    F: Fn(Request<Incoming>) -> A + Clone + Send + 'static,
    A: Future<Output = Response<TestBody>> + Send + 'static,
{
    let log = RequestLog::default();
    let (listener, origin) = bind().await;
    let origins = Tasks::new();
    let (tasks, seen) = (origins.clone(), Arc::clone(&log));
    origins.spawn_until_stopped("origin", async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (answer, seen) = (answer.clone(), Arc::clone(&seen));
            let service = service_fn(move |request: Request<Incoming>| {
                let line = format!("{} {}", request.method(), request.uri());
                seen.lock().unwrap().push(line);
                let answer = answer(request);
                async move { Ok::<_, Infallible>(answer.await) }
            });
            tasks.spawn_until_stopped("origin-connection", async move {
                let server = auto::Builder::new(TokioExecutor::new());
                drop(server.serve_connection(TokioIo::new(stream), service).await);
            });
        }
    });
    (origin.to_string(), log)
}

/// Starts a raw origin whose responses are fresh for a minute.
pub(super) async fn start_fresh_origin() -> String {
    let (listener, address) = bind().await;
    let tasks = Tasks::new();
    tasks.spawn("origin", async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = [0; 4096];
            let _ = stream.read(&mut head).await;
            let answer = "HTTP/1.1 200 OK\r\nCache-Control: max-age=60\r\nContent-Length: 1\r\n\
                          Connection: close\r\n\r\nx";
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    address.to_string()
}

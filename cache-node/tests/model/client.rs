//! The clients: they turn a visit into a request, and send it over HTTP/1.1 or HTTP/2.

use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;

use crate::content::modification_date;
use crate::prefixes::add_registry_prefix;
use crate::scenario::{Condition, Extra, MockHost, UpstreamKind, User, Visit};
use crate::wire::{HeaderLines, WireRequest, WireResponse, split_url};
use crate::world::{DEFAULT_NAMESPACE, SECOND_NAMESPACE, World};

/// The deadline for one request and its response. It allows for a busy machine.
const EXCHANGE_DEADLINE: Duration = Duration::from_secs(60);

/// The target under which Shoal serves a resource.
pub(crate) fn site_target(world: &World, resource: usize) -> String {
    let mut request = WireRequest::new("GET", &world.targets[resource]);
    match world.scenario.resources[resource].host {
        MockHost::Second => request.add_parameter(&format!("ns={SECOND_NAMESPACE}")),
        MockHost::Store => return world.link_prefix() + &request.target,
        _ => {}
    }
    request.target
}

/// In every other scenario, users' visits have a new analytics cookie, which must cost no permission. A `private`
/// response may depend on it, and sites without permissions get such cookies from the scenarios of visitors.
fn has_analytics_cookie(world: &World, visit: &Visit) -> bool {
    let scenario = &world.scenario;
    visit.user != User::Anonymous
        && !scenario.seed.is_multiple_of(2)
        && scenario.kind == UpstreamKind::Web
        && scenario.sets("access = \"origin\"")
        && !scenario.resources[visit.resource].cache_control.contains("private")
}

/// The request of a visit. `serial` makes its trace ID unique.
pub(crate) fn compose_request(world: &World, visit: &Visit, serial: u128) -> WireRequest {
    let mut request = WireRequest::new(visit.method, &site_target(world, visit.resource));
    let german = visit.extras.contains(&Extra::German);
    let etag = |version| {
        let edition = world.edition(visit.resource, version, visit.user, german);
        world.etag(edition).unwrap_or_else(|| "\"unknown\"".to_owned())
    };
    if let Some(range) = visit.range {
        request.headers.set("range", format!("bytes={range}"));
    }
    match visit.condition {
        Some(Condition::NoneMatch(version)) => request.headers.set("if-none-match", etag(version)),
        Some(Condition::Match(version)) => request.headers.set("if-match", etag(version)),
        Some(Condition::Range(version)) => request.headers.set("if-range", etag(version)),
        Some(Condition::ModifiedSince(version)) => {
            request.headers.set("if-modified-since", modification_date(version));
        }
        None => {}
    }
    let mut signed = request.clone();
    for extra in &visit.extras {
        match *extra {
            Extra::German => request.headers.set("accept-language", "de"),
            Extra::TraceId => request.headers.set("x-amzn-trace-id", format!("Root={serial}")),
            Extra::Header(name, value) => request.headers.set(name, value),
            Extra::Parameter(pair) => request.add_parameter(pair),
            Extra::LoggedSecrets => {
                let secret = world.logged_secret();
                request.headers.set("referer", format!("http://user:{secret}@pages.test/"));
                request.add_parameter(&format!("jwt={secret}&refresh_token={secret}"));
            }
            Extra::DefaultNamespace => request.add_parameter(&format!("ns={DEFAULT_NAMESPACE}")),
            Extra::RegistryPrefix => request.target = add_registry_prefix(&request),
            Extra::SignedForOtherMethod => {
                signed.method = if visit.method == "GET" { "HEAD" } else { "GET" }.to_owned();
            }
            Extra::SignedFor(other) => signed.target = site_target(world, other),
        }
    }
    if has_analytics_cookie(world, visit) {
        request.headers.set("cookie", format!("_ga={serial}"));
    }
    // A package manager sends its token for the cache with the requests for linked files too.
    let second = world.scenario.resources[visit.resource].host == MockHost::Second
        && !visit.extras.contains(&Extra::RegistryPrefix);
    let host = if second { MockHost::Second } else { MockHost::Origin };
    world.add_credentials(&mut request, visit.user, host, &signed);
    request
}

/// Builds the request that follows a redirect or a next-page link, if it points at the cache. Like
/// containerd, the client keeps its headers and adds no `ns`.
pub(crate) fn compose_follow_up(
    world: &World,
    request: &WireRequest,
    response: &WireResponse,
) -> Option<WireRequest> {
    let location = if response.is_redirect() { response.headers.get("location") } else { None };
    let next_page = || Some(response.headers.get("link")?.strip_prefix('<')?.split_once('>')?.0);
    let (authority, target) = split_url(location.or_else(next_page)?);
    let at_cache = authority.is_empty() || authority == world.site_host();
    (at_cache && target.is_ascii())
        .then(|| WireRequest { target: target.to_owned(), ..request.clone() })
}

/// Requests the rest of a truncated download without a validator. wget leaves the range open, and aria2 names its end.
pub(crate) fn compose_resumption(
    world: &World,
    request: &WireRequest,
    response: &WireResponse,
) -> Option<WireRequest> {
    let [open, closed] = response.list_resuming_ranges()?;
    let mut rest = request.clone();
    rest.headers.set("range", if world.scenario.seed % 4 < 2 { open } else { closed });
    Some(rest)
}

/// The addresses, host name and protocol of a request.
pub(crate) struct ConnectionParams {
    pub(crate) from: Ipv4Addr,
    pub(crate) to: SocketAddr,
    pub(crate) host: String,
    pub(crate) http2: bool,
    /// Bytes that precede the request, such as a header of the PROXY protocol.
    pub(crate) preamble: Vec<u8>,
}

impl ConnectionParams {
    pub(crate) fn new(from: Ipv4Addr, to: SocketAddr, host: String) -> Self {
        Self { from, to, host, http2: false, preamble: Vec::new() }
    }
}

/// Sends one request on a new connection. After a failure, returns the partial response, marked as
/// truncated.
pub(crate) async fn send_request(
    dial: &ConnectionParams,
    request: &WireRequest,
    body: String,
) -> WireResponse {
    send_with_pause(dial, request, body, std::future::ready(())).await
}

/// Like [`send_request`], but awaits `pause` between the response's head and its body.
pub(crate) async fn send_with_pause(
    dial: &ConnectionParams,
    request: &WireRequest,
    body: String,
    pause: impl Future<Output = ()>,
) -> WireResponse {
    let mut response = WireResponse::default();
    let mut received = Vec::new();
    let exchange = exchange(dial, request, body, pause, &mut response, &mut received);
    let result = tokio::time::timeout(EXCHANGE_DEADLINE, exchange).await;
    let failure = match result {
        Ok(result) => result.err().map(|error| error.to_string()),
        Err(_) => Some(HUNG.to_owned()),
    };
    if let Some(failure) = failure {
        response.truncated = true;
        response.headers.set(FAILURE_HEADER, failure);
    }
    WireResponse { body: received.into(), ..response }
}

/// Requests `path`, and returns the open connection once a 200 has begun.
pub(crate) async fn open_stream(to: SocketAddr, host: &str, path: &str) -> Option<TcpStream> {
    let open = async {
        let mut stream = TcpStream::connect(to).await.ok()?;
        let request = format!("GET {path} HTTP/1.1\r\nhost: {host}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.ok()?;
        let mut start = [0; 12];
        stream.read_exact(&mut start).await.ok()?;
        start.ends_with(b" 200").then_some(stream)
    };
    tokio::time::timeout(EXCHANGE_DEADLINE, open).await.ok()?
}

/// The header that holds the client's error in a truncated response.
pub(crate) const FAILURE_HEADER: &str = "client-failure";
/// The client's error when [`EXCHANGE_DEADLINE`] has passed.
pub(crate) const HUNG: &str = "the response did not end";

async fn exchange(
    dial: &ConnectionParams,
    request: &WireRequest,
    body: String,
    pause: impl Future<Output = ()>,
    response: &mut WireResponse,
    received: &mut Vec<u8>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((dial.from, 0).into())?;
    let mut stream = socket.connect(dial.to).await?;
    stream.set_nodelay(true)?;
    stream.write_all(&dial.preamble).await?;
    let mut message = http::Request::builder().method(request.method.as_str());
    for (name, value) in &request.headers.0 {
        message = message.header(name, value);
    }
    let body = Full::new(Bytes::from(body));
    let mut connection = JoinSet::new();
    let reply = if dial.http2 {
        let (mut sender, driver) =
            http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        connection.spawn(driver);
        let url = format!("http://{}{}", dial.host, request.target);
        sender.send_request(message.uri(url).body(body)?).await?
    } else {
        let (mut sender, driver) = http1::handshake(TokioIo::new(stream)).await?;
        connection.spawn(driver);
        let message = message.uri(&request.target).header("host", &dial.host);
        sender.send_request(message.body(body)?).await?
    };
    response.status = reply.status().as_u16();
    let lines = reply.headers().iter().map(|(name, value)| {
        (name.as_str().to_owned(), String::from_utf8_lossy(value.as_bytes()).into_owned())
    });
    response.headers = HeaderLines(lines.collect());
    pause.await;
    let mut body = reply.into_body();
    while let Some(frame) = body.frame().await {
        received.extend_from_slice(&frame?.into_data().unwrap_or_default());
    }
    Ok(())
}

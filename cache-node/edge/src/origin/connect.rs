//! Opens connections to origins: TCP by name or through a proxy, and TLS.
//!
//! As RFC 8305 ("Happy Eyeballs") has it, addresses of both families take turns, the next one is tried a
//! moment after the one before, and the first that opens wins. The system resolves both families in one
//! call, in the order of RFC 6724.
//!
//! Invariants: certificates are always verified; how many addresses are tried is bounded; an address that
//! no origin may have is not connected to, whatever name led there, unless a proxy resolves that name.
//! Only the connector for identity endpoints is exempt. The caller limits the time.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::Uri;
use http::uri::Scheme;
use hyper_util::rt::TokioIo;
use rustls::client::WantsClientCert;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tower_service::Service;

use super::proxy;
use super::tracked::Tracked;
use crate::clock;
use crate::policy::address::may_be_origin;
use crate::policy::egress::{Egress, Proxy};
use crate::policy::raw::Mark;
use crate::socket::Socket;
use crate::tasks::Tasks;

/// Addresses tried for one connection.
const ADDRESSES_MAX: usize = 8;
/// Between the starts of two attempts, unless one fails sooner, in milliseconds (RFC 8305 section 8).
const ATTEMPT_MS: u64 = 250;

pub(super) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why there is no client.
#[derive(Debug, thiserror::Error)]
#[error("TLS towards origins cannot be set up: {0}")]
pub struct OriginSetupError(#[from] rustls::Error);

/// The system's root certificates. To have none is no fault by itself: origins may all be plain HTTP.
pub(super) fn load_system_roots() -> RootCertStore {
    let (found, mut roots) = (rustls_native_certs::load_native_certs(), RootCertStore::empty());
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        tracing::warn!(
            errors = ?found.errors,
            "no root certificates: origins at https:// will be refused; install ca-certificates or \
             set SSL_CERT_FILE"
        );
    }
    roots
}

/// Begins a TLS configuration that trusts `roots`.
pub(super) fn trusting(
    roots: Arc<RootCertStore>,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, OriginSetupError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(builder.with_root_certificates(roots))
}

/// Spawns the tasks of connections.
#[derive(Clone, Debug)]
pub(super) struct Connections(pub(super) Tasks);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Connections {
    fn execute(&self, connection: F) {
        self.0.spawn_until_stopped("origin-connection", connection);
    }
}

/// Opens connections.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    tls: Arc<ClientConfig>,
    /// Replaces the host in TLS.
    server_name: Option<ServerName<'static>>,
    egress: Arc<Egress>,
    mark: Option<Mark>,
    /// Which addresses may be connected to.
    allows_address: fn(IpAddr) -> bool,
}

impl Connector {
    /// Connects directly.
    pub(super) fn new(tls: ClientConfig) -> Self {
        Self {
            tls: Arc::new(tls),
            server_name: None,
            egress: Arc::default(),
            mark: None,
            allows_address: may_be_origin,
        }
    }

    /// A connector that also reaches link-local and metadata addresses. Endpoints with plain HTTP are on
    /// this machine, so only `https://` goes through a proxy.
    pub(super) fn for_identity_endpoints(&self) -> Self {
        let egress = Egress { http: None, ..Egress::clone(&self.egress) };
        Self { allows_address: |_| true, ..self.through(egress) }
    }

    /// The same, offering these protocols by ALPN.
    pub(super) fn offering(&self, alpn: &[&[u8]]) -> Self {
        let mut tls = ClientConfig::clone(&self.tls);
        tls.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
        Self { tls: Arc::new(tls), ..self.clone() }
    }

    /// The same, with other TLS settings.
    pub(super) fn with_tls(
        &self,
        tls: ClientConfig,
        server_name: Option<ServerName<'static>>,
    ) -> Self {
        Self { tls: Arc::new(tls), server_name, ..self.clone() }
    }

    /// The same, through the proxies of `egress`.
    pub(super) fn through(&self, egress: Egress) -> Self {
        Self { egress: Arc::new(egress), ..self.clone() }
    }

    /// The proxy that receives the requests for `uri` themselves, without a tunnel.
    pub(super) fn find_plain_proxy(&self, uri: &Uri) -> Option<&Proxy> {
        self.egress.find_proxy(uri).filter(|_| uri.scheme() != Some(&Scheme::HTTPS))
    }

    /// The same, for requests whose targets are hidden by `mark`.
    pub(super) fn revealing(&self, mark: &Mark) -> Self {
        Self { mark: Some(mark.clone()), ..self.clone() }
    }

    /// Connects to the URI's host.
    pub(super) async fn open(&self, uri: &Uri) -> Result<Tracked, BoxError> {
        let host = uri.host().unwrap_or("").trim_start_matches('[').trim_end_matches(']');
        let is_https = uri.scheme() == Some(&Scheme::HTTPS);
        let port = uri.port_u16().unwrap_or(if is_https { 443 } else { 80 });
        let proxy = self.egress.find_proxy(uri);
        let (mut tcp, round_trip) = match proxy {
            None => dial(host, port, self.allows_address).await?,
            Some(proxy) => dial_proxy(proxy, host).await?,
        };
        if let Some(proxy) = proxy.filter(|_| is_https) {
            let authority = format!("{}:{port}", uri.host().unwrap_or(""));
            proxy::open_tunnel(&mut tcp, proxy, &authority).await?;
        }
        let socket = if is_https {
            let by_host = || ServerName::try_from(host.to_owned());
            let name = self.server_name.clone().map_or_else(by_host, Ok)?;
            let tls = TlsConnector::from(Arc::clone(&self.tls)).connect(name, tcp).await?;
            Socket::Right(Box::new(tls.into()))
        } else {
            Socket::Left(tcp)
        };
        let mut tracked = Tracked::new(socket, round_trip, self.mark.clone());
        tracked.ends_at_proxy = proxy.is_some() && !is_https;
        Ok(tracked)
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Tracked>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { connector.open(&uri).await.map(TokioIo::new) })
    }
}

/// An open connection, and how long its handshake took: one round trip.
type Open = (TcpStream, Duration);

/// Connects to a port of a host, by name or address.
async fn dial(host: &str, port: u16, allows_address: fn(IpAddr) -> bool) -> io::Result<Open> {
    let found = tokio::net::lookup_host((host, port)).await?;
    race(take_turns(found.filter(|address| allows_address(address.ip())).collect())).await
}

/// Connects to the proxy for `host`.
async fn dial_proxy(proxy: &Proxy, host: &str) -> io::Result<Open> {
    if host.parse().is_ok_and(|address| !may_be_origin(address)) {
        return Err(io::Error::other("no origin may have this address"));
    }
    let authority = &proxy.url.authority;
    let opened = dial(
        authority.host().trim_matches(['[', ']']),
        authority.port_u16().unwrap_or(80),
        may_be_origin,
    );
    opened.await.map_err(|error| io::Error::other(format!("the proxy {}: {error}", proxy.url)))
}

/// PURE. The first addresses, the families in turns, beginning with that of the first one (RFC 8305
/// section 4).
fn take_turns(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let (mut v4, mut v6) = (0, 0);
    let with_turn = addresses.into_iter().map(|address| {
        let turn = if address.is_ipv6() { &mut v6 } else { &mut v4 };
        *turn += 1;
        (*turn, address)
    });
    let mut turns: Vec<(u32, SocketAddr)> = with_turn.collect();
    turns.sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, address)| address).take(ADDRESSES_MAX).collect()
}

/// Connects to whichever address answers first (RFC 8305 section 5).
async fn race(addresses: Vec<SocketAddr>) -> io::Result<Open> {
    let none = "the name has no address, or none that an origin may have";
    let mut failure = io::Error::new(io::ErrorKind::NotFound, none);
    let mut waiting = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    loop {
        attempts.extend(waiting.next().map(open));
        let next_is_due = async {
            if waiting.len() == 0 {
                std::future::pending::<()>().await;
            }
            tokio::time::sleep(Duration::from_millis(ATTEMPT_MS)).await;
        };
        tokio::select! {
            biased;
            ended = attempts.next() => match ended {
                Some(Ok(open)) => return Ok(open),
                Some(Err(error)) => failure = error,
                None => return Err(failure),
            },
            () = next_is_due => {}
        }
    }
}

async fn open(address: SocketAddr) -> io::Result<Open> {
    let start = clock::monotonic();
    let tcp = TcpStream::connect(address).await?;
    let round_trip = clock::since(start);
    tcp.set_nodelay(true)?;
    Ok((tcp, round_trip))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn addresses(list: &[&str]) -> Vec<SocketAddr> {
        list.iter().map(|address| address.parse().unwrap()).collect()
    }

    /// No connection is opened: only the decisions are compared.
    #[test]
    fn only_identity_endpoints_may_have_metadata_addresses_and_these_get_no_proxy() {
        let tls = trusting(Arc::new(RootCertStore::empty())).unwrap().with_no_client_auth();
        let proxy = Proxy::parse("proxy.test:3128");
        let egress = Egress { http: proxy.clone(), https: proxy, exemptions: Vec::new() };
        let origins = Connector::new(tls).through(egress);
        let endpoints = origins.for_identity_endpoints();
        for address in ["169.254.169.254", "169.254.170.23", "fd00:ec2::23", "fd20:ce::254"] {
            let address = address.parse().unwrap();
            assert!(!(origins.allows_address)(address) && (endpoints.allows_address)(address));
        }
        let has_proxy = |url: &str| endpoints.egress.find_proxy(&url.parse().unwrap()).is_some();
        assert!(!has_proxy("http://metadata.test/") && has_proxy("https://sts.test/"));
    }

    #[test]
    fn families_take_turns() {
        let all = addresses(&["[::1]:1", "[::2]:1", "[::3]:1", "127.0.0.1:1", "127.0.0.2:1"]);
        let turns = addresses(&["[::1]:1", "127.0.0.1:1", "[::2]:1", "127.0.0.2:1", "[::3]:1"]);
        assert_eq!(take_turns(all), turns);
        let v4_first = addresses(&["127.0.0.1:1", "127.0.0.2:1", "[::1]:1"]);
        assert_eq!(take_turns(v4_first), addresses(&["127.0.0.1:1", "[::1]:1", "127.0.0.2:1"]));
        assert_eq!(take_turns(Vec::new()), []);
        // The other family has its turn however many the first one has.
        let mut many = addresses(&["[::1]:1"; 20]);
        many.extend(addresses(&["127.0.0.1:1"]));
        let turns = take_turns(many);
        assert_eq!((turns.len(), turns[1]), (ADDRESSES_MAX, "127.0.0.1:1".parse().unwrap()));
    }

    /// A listener that never accepts, with as many connections as fit: what comes now is not
    /// answered.
    struct Dead {
        address: SocketAddr,
        _listener: socket2::Socket,
        _queued: Vec<socket2::Socket>,
    }

    fn dead() -> Dead {
        use socket2::{Domain, Socket, Type};
        let listener = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
        listener.bind(&any.into()).unwrap();
        listener.listen(0).unwrap();
        let address = listener.local_addr().unwrap().as_socket().unwrap();
        let mut queued = Vec::new();
        for _ in 0..16 {
            let one = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            if one.connect_timeout(&address.into(), Duration::from_millis(100)).is_err() {
                return Dead { address, _listener: listener, _queued: queued };
            }
            queued.push(one);
        }
        panic!("the queue of {address} never fills");
    }

    #[tokio::test]
    async fn dead_addresses_cost_a_moment_each() {
        let (one, other) = (dead(), dead());
        let living = TcpListener::bind("127.0.0.1:0").unwrap();
        let there = living.local_addr().unwrap();
        let refused: SocketAddr = "127.0.0.1:1".parse().unwrap();
        // Both attempts before it go on while the living address is tried.
        let raced = race(vec![one.address, refused, other.address, there]);
        let (tcp, _) = tokio::time::timeout(Duration::from_secs(3), raced).await.unwrap().unwrap();
        assert_eq!(tcp.peer_addr().unwrap(), there);
    }

    #[tokio::test]
    async fn the_last_failure_is_told() {
        let refused: SocketAddr = "127.0.0.1:1".parse().unwrap();
        let error = race(vec![refused, refused]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(race(Vec::new()).await.unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}

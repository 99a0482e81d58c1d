//! Tests of origin connections: reuse, untimely closes, TLS and HTTP/2.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::HOST;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use rustls::RootCertStore;
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use shoal_base::metrics::Metrics;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use super::tests::*;
use super::*;

#[tokio::test]
async fn a_connection_is_used_again() {
    let rig = OriginRig::new(&[(HELLO, AfterResponse::Keep)]).await;
    for _ in 0..3 {
        collect(rig.send("GET", None).await).await.unwrap();
    }
    assert_eq!((rig.connections(), rig.seen().len()), (1, 3));
}

#[tokio::test]
async fn bytes_beyond_a_response_end_its_connection() {
    const BEYOND: &str =
        "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nokHTTP/1.1 200 OK\r\n\r\nevil";
    let rig = OriginRig::new(&[(BEYOND, AfterResponse::Keep), (HELLO, AfterResponse::Keep)]).await;
    assert_eq!(collect(rig.send("GET", None).await).await.unwrap(), "ok");
    assert_eq!(collect(rig.send("GET", None).await).await.unwrap(), "hello");
    assert_eq!(rig.connections(), 2);
}

#[tokio::test]
async fn closed_idle_connection_causes_no_failure_or_duplicate() {
    let rig = OriginRig::new(&[(HELLO, AfterResponse::Close)]).await;
    for method in ["GET", "POST", "GET"] {
        collect(rig.send(method, None).await).await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!((rig.connections(), rig.seen().len()), (3, 3), "no duplicates");
    assert_eq!(rig.client.metrics.failures.get(), 0);
}

/// What an origin does with the second request of its first connection.
#[derive(Clone, Copy)]
enum SecondRequest {
    /// Closes without reading the request, which causes a reset.
    Unread,
    /// Reads the request, waits, and closes.
    ReadAndClose,
    /// Begins a response, and resets the connection.
    Begun,
}

async fn start_origin(second: SecondRequest) -> (OriginRig, Arc<Site>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let rig = OriginRig::at(listener.local_addr().unwrap().to_string());
    let seen = Arc::clone(&rig.seen);
    rig.tasks.spawn_until_stopped("origin", async move {
        for first in [true, false, false] {
            let (mut stream, _) = listener.accept().await.unwrap();
            let request = read_request(&mut stream).await.unwrap();
            seen.lock().push(request);
            stream.write_all(HELLO.as_bytes()).await.unwrap();
            if first {
                end_connection(stream, second, &seen).await;
            }
        }
    });
    let site = rig.site("");
    (rig, site)
}

async fn end_connection(mut stream: TcpStream, second: SecondRequest, seen: &Mutex<Vec<String>>) {
    match second {
        SecondRequest::Unread => drop(stream.peek(&mut [0]).await),
        SecondRequest::ReadAndClose => {
            let request = read_request(&mut stream).await.unwrap();
            seen.lock().push(request);
            // Longer than a round trip, so the close cannot be mistaken for a race.
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
        SecondRequest::Begun => {
            stream.peek(&mut [0]).await.unwrap();
            stream.write_all(b"HTTP/1.1 200").await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

#[tokio::test]
async fn unread_idempotent_request_is_retried_once() {
    for (method, is_retried) in [("GET", true), ("HEAD", true), ("DELETE", true), ("POST", false)] {
        let (rig, site) = start_origin(SecondRequest::Unread).await;
        collect(rig.send_to(&site, "GET", None).await).await.unwrap();
        let sent = rig.send_to(&site, method, None).await;
        assert_eq!(sent.is_ok(), is_retried, "{method}: {sent:?}");
        let read = if is_retried { 2 } else { 1 };
        assert_eq!(rig.seen().len(), read, "{method} was read once at most");
        assert_eq!(rig.client.metrics.failures.get(), u64::from(!is_retried));
    }
    let (rig, site) = start_origin(SecondRequest::Unread).await;
    collect(rig.send_to(&site, "GET", None).await).await.unwrap();
    let put = rig.send_to(&site, "PUT", upload(Some(2), &["ok"])).await;
    assert!(put.is_err(), "the body cannot be replayed");
}

#[tokio::test]
async fn request_is_not_retried_after_the_origin_read_it() {
    for second in [SecondRequest::ReadAndClose, SecondRequest::Begun] {
        let (rig, site) = start_origin(second).await;
        collect(rig.send_to(&site, "GET", None).await).await.unwrap();
        let failed = rig.send_to(&site, "GET", None).await.unwrap_err();
        assert!(matches!(failed, OriginError::Unreachable { .. }), "{failed}");
        let read = if matches!(second, SecondRequest::ReadAndClose) { 2 } else { 1 };
        assert_eq!(rig.seen().len(), read, "not sent again");
    }
}

#[tokio::test]
async fn request_is_retried_if_the_server_of_an_old_connection_stops() {
    let check = async |method, is_retried| {
        let (rig, site) = start_origin(SecondRequest::ReadAndClose).await;
        collect(rig.send_to(&site, "GET", None).await).await.unwrap();
        tokio::time::sleep(transport::tracked::OLD_AFTER).await;
        let sent = rig.send_to(&site, method, None).await;
        assert_eq!(sent.is_ok(), is_retried, "{method}: {sent:?}");
        assert_eq!(rig.seen().len(), 2 + usize::from(is_retried), "{method}");
    };
    tokio::join!(check("GET", true), check("POST", false));
}

/// A TLS origin that echoes the request's HTTP version and its `Host` or authority.
struct TlsOrigin {
    roots: RootCertStore,
    url: String,
    connections: Arc<AtomicUsize>,
    tasks: Tasks,
}

impl Drop for TlsOrigin {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

/// A listener and certificate for a TLS origin.
pub(super) struct TlsListener {
    pub(super) roots: RootCertStore,
    pub(super) acceptor: tokio_rustls::TlsAcceptor,
    pub(super) listener: TcpListener,
    pub(super) url: String,
}

/// Binds a TLS listener that offers these ALPN protocols.
pub(super) async fn bind_tls(alpn: &[&[u8]]) -> TlsListener {
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(made.signing_key.serialize_der()));
    let provider = shoal_base::tls::provider();
    let mut tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key)
        .unwrap();
    tls.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://localhost:{}", listener.local_addr().unwrap().port());
    TlsListener { roots, acceptor, listener, url }
}

pub(super) fn client_with_roots(tasks: &Tasks, roots: RootCertStore) -> OriginClient {
    let metrics = OriginMetrics::new(&Metrics::new().unwrap()).unwrap();
    OriginClient::with_roots(metrics, tasks.clone(), Some(roots)).unwrap()
}

async fn start_tls_origin(alpn: &[&[u8]]) -> TlsOrigin {
    let TlsListener { roots, acceptor, listener, url } = bind_tls(alpn).await;
    let connections = Arc::new(AtomicUsize::new(0));
    let tasks = Tasks::new();
    let count = Arc::clone(&connections);
    let inner = tasks.clone();
    tasks.spawn_until_stopped("origin", async move {
        while let Ok((stream, _)) = listener.accept().await {
            count.fetch_add(1, Ordering::Relaxed);
            let acceptor = acceptor.clone();
            inner.spawn_until_stopped("origin-connection", async move {
                let Ok(stream) = acceptor.accept(stream).await else { return };
                let service = service_fn(|request: Request<Incoming>| async move {
                    let host = request.headers().get(HOST).map(|host| host.to_str().unwrap());
                    let named = request.uri().authority().map(|authority| authority.as_str());
                    let echoed = format!("{:?} {}", request.version(), named.or(host).unwrap());
                    Ok::<_, Infallible>(http::Response::new(Full::new(Bytes::from(echoed))))
                });
                let server = auto::Builder::new(TokioExecutor::new());
                drop(server.serve_connection(TokioIo::new(stream), service).await);
            });
        }
    });
    TlsOrigin { roots, url, connections, tasks }
}

impl TlsOrigin {
    fn client(&self, roots: RootCertStore) -> OriginClient {
        client_with_roots(&self.tasks, roots)
    }

    async fn get(&self, client: &OriginClient, more: &str) -> SendResult {
        let request = OriginRequest {
            method: Method::GET,
            target: "/".into(),
            client_authority: "client.test".into(),
            headers: HeaderMap::new(),
            body: None,
            interims: None,
            ..OriginRequest::default()
        };
        client.send(&site(&self.url, more), request).await
    }
}

#[tokio::test]
async fn http2_is_used_if_the_site_enables_it_and_the_origin_offers_it() {
    for (alpn, version) in [
        (&[&b"h2"[..], b"http/1.1"][..], "HTTP/2.0"),
        (&[b"http/1.1"], "HTTP/1.1"),
        (&[], "HTTP/1.1"),
    ] {
        let origin = start_tls_origin(alpn).await;
        let client = origin.client(origin.roots.clone());
        let authority = origin.url.strip_prefix("https://").unwrap();
        for _ in 0..2 {
            let said = collect(origin.get(&client, "").await).await.unwrap();
            assert_eq!(said, format!("HTTP/1.1 {authority}"));
        }
        assert_eq!(origin.connections.load(Ordering::Relaxed), 1);
        for _ in 0..2 {
            let said = collect(origin.get(&client, "http2 = true").await).await.unwrap();
            assert_eq!(said, format!("{version} {authority}"));
        }
        // One more connection offered HTTP/2; HTTP/1.1 requests keep using the first.
        assert_eq!(origin.connections.load(Ordering::Relaxed), 2);
        for (more, version) in [("", "HTTP/1.1"), ("http2 = true", version)] {
            let more = format!("host_header = \"client\"\n{more}");
            let sent = origin.get(&client, &more).await;
            assert_eq!(collect(sent).await.unwrap(), format!("{version} client.test"));
        }
    }
}

/// Sends a request over each protocol, and returns the number of connections that were opened for them.
async fn count_new_connections(origin: &TlsOrigin, client: &OriginClient, is_new: bool) -> usize {
    let before = origin.connections.load(Ordering::Relaxed);
    for more in ["", "http2 = true"] {
        let request = OriginRequest {
            target: "/".into(),
            needs_new_connection: is_new,
            ..Default::default()
        };
        collect(client.send(&site(&origin.url, more), request).await).await.unwrap();
    }
    origin.connections.load(Ordering::Relaxed) - before
}

#[tokio::test]
async fn a_purge_or_a_request_can_rule_out_open_connections_and_breaks_no_response() {
    let origin = start_tls_origin(&[b"h2", b"http/1.1"]).await;
    let position = Arc::new(AtomicUsize::new(0));
    let purged = Arc::clone(&position);
    let find = Arc::new(move |_: &Site| purged.load(Ordering::Relaxed) as u64);
    let client = origin.client(origin.roots.clone()).with_purges(find);
    let unread = [origin.get(&client, "").await, origin.get(&client, "http2 = true").await];
    for (purge, is_new, opened) in [(7, false, 2), (7, false, 0), (7, true, 2), (9, false, 2)] {
        position.store(purge, Ordering::Relaxed);
        assert_eq!(count_new_connections(&origin, &client, is_new).await, opened, "{purge}");
    }
    for response in unread {
        assert!(collect(response).await.unwrap().starts_with("HTTP/"));
    }
}

#[tokio::test]
async fn busy_connections_are_replaced_at_length() {
    let origin = start_tls_origin(&[b"h2", b"http/1.1"]).await;
    let client = origin.client(origin.roots.clone());
    let start = clock::monotonic();
    let mut opened = 0;
    while clock::since(start).as_millis() < u128::from(transport::tracked::AGE_MS.end) {
        opened += count_new_connections(&origin, &client, false).await;
        tokio::time::sleep(Duration::from_millis(IDLE_MS / 8)).await;
    }
    for _ in 0..2 {
        opened += count_new_connections(&origin, &client, false).await;
    }
    assert!((4..=6).contains(&opened), "{opened}");
}

#[tokio::test]
async fn certificates_are_verified() {
    let origin = start_tls_origin(&[b"h2", b"http/1.1"]).await;
    let client = origin.client(RootCertStore::empty());
    for more in ["", "http2 = true"] {
        let refused = origin.get(&client, more).await.unwrap_err();
        assert!(refused.to_string().contains("certificate"), "{refused}");
    }
}

#[tokio::test]
async fn a_connection_with_a_windows_login_serves_no_other_request() {
    for logins in [
        &["NTLM a"][..],
        &["negotiate a"],
        &["KERBEROS\ta"],
        &["Nego2 a"],
        &["Basic a", "ntlm a"],
        &["Basic a, Negotiate a"],
    ] {
        let rig = OriginRig::new(&[(HELLO, AfterResponse::Keep)]).await;
        let lines = logins.iter().map(|it| (http::header::AUTHORIZATION, it.parse().unwrap()));
        let request =
            OriginRequest { target: "/".into(), headers: lines.collect(), ..Default::default() };
        collect(rig.client.send(&rig.site(""), request).await).await.unwrap();
        collect(rig.send("GET", None).await).await.unwrap();
        assert_eq!(rig.connections(), 2, "{logins:?}");
    }
}

#[tokio::test]
async fn a_windows_login_of_a_site_takes_neither_a_pooled_connection_nor_http2() {
    let origin = start_tls_origin(&[b"h2", b"http/1.1"]).await;
    let client = origin.client(origin.roots.clone());
    for (http2, login, version, connections) in [
        (false, "Bearer ntlm", "HTTP/1.1", 1),
        (false, "Bearer ntlm", "HTTP/1.1", 1),
        (false, "NTLM a", "HTTP/1.1", 2),
        (true, "Bearer a", "HTTP/2.0", 3),
        (true, "Negotiate a", "HTTP/1.1", 4),
        (true, "Negotiate a", "HTTP/1.1", 5),
    ] {
        let more = format!("http2 = {http2}\nrequest_headers.set.authorization = {login:?}");
        let body = collect(origin.get(&client, &more).await).await.unwrap();
        assert!(body.starts_with(version), "{more}: {body}");
        assert_eq!(origin.connections.load(Ordering::Relaxed), connections, "{more}");
    }
}

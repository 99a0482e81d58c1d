//! Tests the control client against real loopback listeners, with certificates like those of
//! members.

use std::io;

use rustls::ServerConfig;
use rustls_pki_types::{PrivateKeyDer, UnixTime};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::certs::{self, Authority, CertLifetime};
use crate::plan::pool::{DrainReport, DrainState};

const TOKEN: &str = "the-operators-token";
const LIFETIME: CertLifetime = CertLifetime { valid_s: 3_600, renew_before_s: 60 };
/// Longest request head that a listener reads here.
const HEAD_BYTES_MAX: usize = 16 * 1024;

fn now_s() -> i64 {
    UnixTime::now().as_secs().try_into().unwrap()
}

fn authority() -> Authority {
    certs::create_authority(now_s(), "web.demo").unwrap()
}

/// A member's side of TLS, with a certificate of `authority`.
fn acceptor(authority: &Authority) -> TlsAcceptor {
    let issued = certs::issue(now_s(), authority, "web.demo", "demo-super-x", LIFETIME);
    let issued = issued.unwrap();
    let chain = vec![CertificateDer::from_pem_slice(issued.cert.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).unwrap();
    let config = ServerConfig::builder_with_provider(shoal_base::tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    TlsAcceptor::from(Arc::new(config))
}

/// Reads one request head, or whatever else arrives, and responds. Returns what was read.
async fn answer(stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<String> {
    answer_with("200 OK", stream).await
}

async fn answer_with(
    status: &str,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
) -> io::Result<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && head.len() < HEAD_BYTES_MAX {
        if stream.read_buf(&mut head).await? == 0 || !head[0].is_ascii_uppercase() {
            break;
        }
    }
    let body = r#"{"state":"drained"}"#;
    let text = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(text.as_bytes()).await?;
    stream.shutdown().await?;
    Ok(String::from_utf8_lossy(&head).into_owned())
}

/// Serves one connection: by HTTPS with an acceptor, by plain HTTP without one.
async fn serve(listener: &TcpListener, tls: Option<&TlsAcceptor>) -> io::Result<String> {
    let (stream, _) = listener.accept().await?;
    match tls {
        Some(tls) => answer(tls.accept(stream).await?).await,
        None => answer(stream).await,
    }
}

async fn listen() -> (TcpListener, ControlClient) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, ControlClient::new(Some(TOKEN.to_owned()), port))
}

fn at(https: bool) -> AdminListener {
    AdminListener { ip: [127, 0, 0, 1].into(), https }
}

/// A member that speaks plain HTTP is replaced by one that speaks HTTPS, and then by one that
/// speaks plain HTTP again.
#[tokio::test]
async fn scheme_follows_the_members_pod() {
    let authority = authority();
    let tls = acceptor(&authority);
    let (listener, caller) = listen().await;
    let caller = caller.with_ca(authority.cert.as_bytes());
    for https in [false, true, false] {
        let member = serve(&listener, https.then_some(&tls));
        let (read, response) =
            tokio::join!(member, caller.get::<DrainReport>(at(https), "/v1/drain"));
        assert_eq!(response.unwrap().state, DrainState::Drained, "https: {https}");
        let read = read.unwrap();
        assert!(read.starts_with("GET /v1/drain HTTP/1.1\r\n"), "{read}");
        assert!(read.contains(TOKEN), "{read}");
    }
}

/// The Secret is missing for a moment when a cluster is deleted and created again.
#[tokio::test]
async fn a_call_without_a_token_is_not_sent_and_may_be_retried() {
    let (listener, _) = listen().await;
    let caller = ControlClient::new(None, listener.local_addr().unwrap().port());
    let calls = async {
        let error = caller.get::<DrainReport>(at(false), "/v1/drain").await.unwrap_err();
        assert!(!error.is_final() && error.to_string().contains("has no token"), "{error}");
        caller.text(at(false), "/metrics").await
    };
    let (read, metrics) = tokio::join!(serve(&listener, None), calls);
    metrics.unwrap();
    assert!(read.unwrap().starts_with("GET /metrics "), "the first request that arrives");
}

/// Members read tokens at startup, so they know only the previous token until they restart.
#[tokio::test]
async fn former_token_is_tried_after_a_401() {
    for (refused, tokens) in [(true, vec![TOKEN, "the-former-token"]), (false, vec![TOKEN])] {
        let (listener, caller) = listen().await;
        let caller = caller.with_former_tokens(Some("the-former-token".to_owned()));
        let member = async {
            let mut read = Vec::new();
            for at in 0..tokens.len() {
                let status = if refused && at == 0 { "401 Unauthorized" } else { "200 OK" };
                let (stream, _) = listener.accept().await.unwrap();
                read.push(answer_with(status, stream).await.unwrap());
            }
            read
        };
        let (read, response) =
            tokio::join!(member, caller.get::<DrainReport>(at(false), "/v1/drain"));
        assert_eq!(response.unwrap().state, DrainState::Drained);
        for (read, token) in read.iter().zip(&tokens) {
            assert!(read.contains(&format!("Bearer {token}\r\n")), "{read}");
        }
    }
}

/// Another cluster's CA has the same names in its certificates.
#[tokio::test]
async fn only_the_clusters_ca_is_trusted() {
    let tls = acceptor(&authority());
    let (listener, caller) = listen().await;
    let caller = caller.with_ca(authority().cert.as_bytes());
    let member = serve(&listener, Some(&tls));
    let (read, response) = tokio::join!(member, caller.get::<DrainReport>(at(true), "/v1/drain"));
    read.expect_err("the handshake fails before there is a request");
    let error = response.unwrap_err();
    assert!(matches!(error, CallError::Unreachable { .. }), "{error}");
    assert!(error.to_string().contains("certificate"), "{error}");
}

#[tokio::test]
async fn https_call_never_sends_the_token_in_plain_text() {
    let (listener, caller) = listen().await;
    let caller = caller.with_ca(authority().cert.as_bytes());
    let (read, response) =
        tokio::join!(serve(&listener, None), caller.get::<DrainReport>(at(true), "/v1/drain"));
    let read = read.unwrap();
    assert!(!read.contains(TOKEN) && !read.contains("/v1/drain"), "{read:?}");
    assert!(matches!(response, Err(CallError::Unreachable { .. })), "{response:?}");
}

#[tokio::test]
async fn https_call_fails_without_a_valid_ca() {
    for pem in [None, Some(""), Some("no PEM"), Some(authority().key.as_str())] {
        let (_listener, caller) = listen().await;
        let caller = match pem {
            Some(pem) => caller.with_ca(pem.as_bytes()),
            None => caller,
        };
        let error = caller.get::<DrainReport>(at(true), "/v1/drain").await.unwrap_err().to_string();
        assert!(error.contains("the cluster's CA is"), "{pem:?}: {error}");
    }
}

//! Calls to members' control API over HTTP or HTTPS with the operator's token: one request, one
//! deadline, and an answer of limited length. See `docs/api.md`.
//!
//! Must not know the purpose of the calls.

pub mod documents;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future;
use http::{HeaderValue, Method, StatusCode};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use serde::de::DeserializeOwned;
use serde_json::Value;
use shoal_base::exchange::{AdminExchangeError, ControlRequest, exchange};
use shoal_base::tls::MEMBER_NAME;
use shoal_proto::limits::PIN_QUOTA_RULE;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::either::Either;

/// The port of members' admin listeners.
pub const ADMIN_PORT: u16 = 9400;
/// The paths that need a token begin with this.
const API_PREFIX: &str = "/v1/";
/// Timeout for calls that only read.
const READ_DEADLINE: Duration = Duration::from_secs(4);
/// Timeout for calls that change something. Members' own limit is 120 s.
const WRITE_DEADLINE: Duration = Duration::from_secs(30);

/// Why a call failed.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum CallError {
    /// The member did not respond. The call may still have taken effect.
    #[error("{address} does not answer: {reason}")]
    Unreachable {
        /// The member.
        address: String,
        /// Why there was no answer.
        reason: String,
    },
    /// The member refused the call.
    #[error("{address} refused ({status} {code}): {message}; {remedy}")]
    Refused {
        /// The member.
        address: String,
        /// The HTTP status.
        status: u16,
        /// The machine-readable error code.
        code: String,
        /// The human-readable message.
        message: String,
        /// The remedy.
        remedy: String,
        /// The call requested a pin that does not fit.
        lacks_room: bool,
        /// The whole response, if the call has run and reports its results beside the error.
        report: Option<Box<Value>>,
    },
    /// The answer cannot be parsed.
    #[error("{address} sent an invalid response: {reason}")]
    InvalidResponse {
        /// The member.
        address: String,
        /// What is wrong with the answer.
        reason: String,
    },
}

impl CallError {
    /// The call, or its subject, does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }

    /// The call requested a pin that does not fit.
    pub fn lacks_room(&self) -> bool {
        matches!(self, Self::Refused { lacks_room: true, .. })
    }

    /// The results of a call that has run but failed, such as a purge.
    pub fn parse_report<T: DeserializeOwned>(&self) -> Option<T> {
        let Self::Refused { report: Some(report), .. } = self else { return None };
        T::deserialize(&**report).ok()
    }

    /// The same call would be refused again.
    pub fn is_final(&self) -> bool {
        matches!(self, Self::Refused { status: 400..=499, .. })
    }
}

/// A member's admin listener, according to its pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdminListener {
    /// The pod's address.
    pub ip: IpAddr,
    /// Whether the listener speaks HTTPS. The operator never falls back to plain HTTP, which would
    /// reveal the token.
    pub https: bool,
}

/// Calls members with the operator's token.
#[derive(Clone)]
pub struct ControlClient {
    token: Option<String>,
    /// Previous tokens, newest first, for members that have not restarted since the token was
    /// replaced.
    former: Vec<String>,
    port: u16,
    /// The connector for HTTPS listeners, or the reason why they cannot be called.
    tls: Result<TlsConnector, String>,
}

impl ControlClient {
    /// Creates a client that uses `token`. Without a token, calls that need one fail with
    /// [`CallError::Unreachable`].
    pub fn new(token: Option<String>, port: u16) -> Self {
        Self {
            token,
            former: Vec::new(),
            port,
            tls: Err("the cluster's CA is not known".to_owned()),
        }
    }

    /// Uses `former` for members that refuse the token.
    pub fn with_former_tokens(self, former: impl IntoIterator<Item = String>) -> Self {
        Self { former: former.into_iter().collect(), ..self }
    }

    /// Verifies members' certificates by the CA in `pem`.
    pub fn with_ca(self, pem: &[u8]) -> Self {
        Self { tls: connector(pem), ..self }
    }

    /// Reads the document at `path`.
    ///
    /// # Errors
    /// When there is no complete answer of this form in time.
    pub async fn get<T: DeserializeOwned>(
        &self,
        host: AdminListener,
        path: &str,
    ) -> Result<T, CallError> {
        let bytes = self.call(host, &Method::GET, path, &Value::Null, READ_DEADLINE).await?;
        self.parse(host, &bytes)
    }

    /// Reads the document at `path` from several members at a time.
    pub async fn get_all<N, T: DeserializeOwned>(
        &self,
        hosts: impl IntoIterator<Item = (N, AdminListener)>,
        path: &str,
    ) -> Vec<(N, Result<T, CallError>)> {
        let calls = hosts.into_iter().map(|(name, host)| async move {
            let answer = self.get(host, path).await;
            (name, answer.inspect_err(|error| tracing::debug!(%error, path, "no answer")))
        });
        future::join_all(calls).await
    }

    /// Reads the text at `path`.
    ///
    /// # Errors
    /// When there is no complete answer in time.
    pub async fn text(&self, host: AdminListener, path: &str) -> Result<String, CallError> {
        let bytes = self.call(host, &Method::GET, path, &Value::Null, READ_DEADLINE).await?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Asks the member for a change. A body of null is not sent.
    ///
    /// # Errors
    /// When the member refuses, or does not confirm the change.
    pub async fn send<T: DeserializeOwned>(
        &self,
        host: AdminListener,
        method: &Method,
        path: &str,
        body: &Value,
    ) -> Result<T, CallError> {
        let bytes = self.call(host, method, path, body, WRITE_DEADLINE).await?;
        self.parse(host, if bytes.is_empty() { b"null" } else { &bytes })
    }

    fn address(&self, host: AdminListener) -> String {
        SocketAddr::new(host.ip, self.port).to_string()
    }

    fn parse<T: DeserializeOwned>(&self, host: AdminListener, json: &[u8]) -> Result<T, CallError> {
        let invalid =
            |reason: String| CallError::InvalidResponse { address: self.address(host), reason };
        serde_json::from_slice(json).map_err(|error| invalid(error.to_string()))
    }

    async fn call(
        &self,
        host: AdminListener,
        method: &Method,
        path: &str,
        body: &Value,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let address = self.address(host);
        // Do not send the call: the member would refuse it, and a refusal would fail a purge
        // permanently.
        if self.token.is_none() && path.starts_with(API_PREFIX) {
            let reason = "the cluster's shared Secret has no token yet".to_owned();
            return Err(CallError::Unreachable { address, reason });
        }
        let request = |token: Option<&String>| {
            let header = token.map(|token| HeaderValue::from_str(&format!("Bearer {token}")));
            header.transpose().map(|token| ControlRequest {
                method: method.clone(),
                path: path.to_owned(),
                body: body.clone(),
                token,
            })
        };
        let answer = async {
            let mut answer = self.call_once(host, request(self.token.as_ref())?).await?;
            for former in &self.former {
                if answer.0 != StatusCode::UNAUTHORIZED {
                    break;
                }
                answer = self.call_once(host, request(Some(former))?).await?;
            }
            Ok::<_, AdminExchangeError>(answer)
        };
        let answer = tokio::time::timeout(deadline, answer).await;
        let answer =
            answer.unwrap_or_else(|_| Err(format!("no response within {deadline:?}").into()));
        match answer {
            Ok((status, bytes)) if status.is_success() => Ok(bytes),
            Ok((status, bytes)) => Err(refused(address, status, &bytes)),
            Err(error) => Err(CallError::Unreachable { address, reason: error.to_string() }),
        }
    }

    /// The future is boxed, because it holds the state of TLS and HTTP.
    fn call_once(
        &self,
        host: AdminListener,
        request: ControlRequest,
    ) -> impl Future<Output = Result<(StatusCode, Bytes), AdminExchangeError>> {
        Box::pin(async move {
            let stream = TcpStream::connect((host.ip, self.port)).await?;
            let stream = if host.https {
                // No certificate contains a pod's address, but every member's certificate contains
                // this name.
                let name = ServerName::try_from(MEMBER_NAME)?;
                let secured =
                    self.tls.as_ref().map_err(String::as_str)?.connect(name, stream).await;
                Either::Left(secured.map_err(|error| format!("TLS handshake failed: {error}"))?)
            } else {
                Either::Right(stream)
            };
            exchange(stream, &self.address(host), request).await
        })
    }
}

fn refused(address: String, status: StatusCode, bytes: &[u8]) -> CallError {
    let body: Value = serde_json::from_slice(bytes).unwrap_or_default();
    let field = |key: &str| body["error"][key].as_str().unwrap_or_default().to_owned();
    let status = status.as_u16();
    let code = field("code");
    let lacks_room = field("rule") == PIN_QUOTA_RULE;
    CallError::Refused {
        address,
        status,
        code,
        message: field("message"),
        remedy: field("remedy"),
        lacks_room,
        report: body.as_object().is_some_and(|keys| keys.len() > 1).then(|| Box::new(body)),
    }
}

/// Creates TLS connections that accept only certificates of the CA in `pem`, which is the cluster's own.
///
/// # Errors
/// When `pem` contains no CA.
fn connector(pem: &[u8]) -> Result<TlsConnector, String> {
    let invalid = |error: &dyn std::fmt::Display| format!("the cluster's CA is invalid: {error}");
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem) {
        // The library's own message may quote the secret.
        let certificate = certificate.map_err(|_| invalid(&"it is not a complete PEM file"))?;
        roots.add(certificate).map_err(|error| invalid(&error))?;
    }
    if roots.is_empty() {
        return Err(invalid(&"it has no certificate"));
    }
    let config = ClientConfig::builder_with_provider(shoal_base::tls::provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| invalid(&error))?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

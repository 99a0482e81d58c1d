//! One HTTP/1.1 request on a connection of its own, with a response of bounded size. Callers open
//! the connection and set the deadline.

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{HeaderValue, Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};

/// Largest response in bytes: the status of the largest cluster.
const RESPONSE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Why an exchange produced no complete response.
pub type AdminExchangeError = Box<dyn std::error::Error + Send + Sync>;

/// A call to an admin listener; see `docs/api.md`.
#[derive(Clone, Debug)]
pub struct ControlRequest {
    /// `GET`, `POST`, `PUT` or `DELETE`.
    pub method: Method,
    /// The path and query.
    pub path: String,
    /// The body as JSON; null for none.
    pub body: Value,
    /// The value of the `Authorization` header.
    pub token: Option<HeaderValue>,
}

/// Sends `request` for `host` over `stream`, and returns the response's status and body.
///
/// # Errors
/// When the request is invalid, the connection fails, or the response is not HTTP or too long.
pub async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    host: &str,
    request: ControlRequest,
) -> Result<(StatusCode, Bytes), AdminExchangeError> {
    let ControlRequest { method, path, body, token } = request;
    let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
    let mut request = Request::builder().method(method).uri(path).header(HOST, host);
    if let Some(token) = token {
        request = request.header(AUTHORIZATION, token);
    }
    if !body.is_empty() {
        request = request.header(CONTENT_TYPE, "application/json");
    }
    let request = request.body(Full::new(body))?;
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // The connection ends when `send` drops its only sender.
    futures::future::join(send(sender, request), connection).await.0
}

async fn send(
    mut sender: http1::SendRequest<Full<Bytes>>,
    request: Request<Full<Bytes>>,
) -> Result<(StatusCode, Bytes), AdminExchangeError> {
    let response = sender.send_request(request).await?;
    let status = response.status();
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await?;
    Ok((status, body.to_bytes()))
}

//! A small client for admin listeners: one request with one deadline and a bounded response.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{HeaderValue, Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_util::either::Either;

use super::Trust;
use super::tls::Stream;

/// Largest response in bytes: the status of the largest cluster.
const RESPONSE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Why a call failed.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum AdminClientError {
    /// Nothing listens there, or the connection failed.
    #[error("{0}")]
    Unreachable(String),
    /// The deadline has passed.
    #[error("no answer within {0:?}")]
    Deadline(Duration),
    /// The listener uses HTTPS, but the request used plain HTTP.
    #[error("it speaks HTTPS only; write https:// in its address")]
    NeedsTls,
    /// The listener uses plain HTTP, but the request used HTTPS.
    #[error("it speaks plain HTTP; write http:// in its address")]
    NoTls,
    /// Its certificate is not accepted.
    #[error("its certificate {0}; give the file of its CA with --admin-ca or SHOAL_ADMIN_CA")]
    Untrusted(&'static str),
    /// The CA for checking certificates cannot be used.
    #[error("the CA for admin listeners: {0}")]
    Authority(String),
    /// The response is not HTTP, or too long.
    #[error("invalid response from the admin listener: {0}")]
    InvalidResponse(String),
}

/// A control call; see `docs/api.md`.
#[derive(Clone, Debug)]
pub struct ControlRequest {
    /// `GET`, `POST`, `PUT` or `DELETE`.
    pub method: Method,
    /// Beginning with `/v1/`.
    pub path: String,
    /// The body as JSON; null for none.
    pub body: Value,
    /// The token's secret.
    pub token: Option<HeaderValue>,
}

/// The address of an admin listener (`host:port`, optionally after `http://` or `https://`), and
/// which certificates to trust there.
pub type AdminTarget<'a> = (&'a str, &'a Trust);

/// Gets `path` from the admin listener at `address`.
///
/// # Errors
/// When there is no complete response within `deadline`.
pub async fn get(
    address: AdminTarget<'_>,
    path: &str,
    deadline: Duration,
) -> Result<(StatusCode, Bytes), AdminClientError> {
    let path = path.to_owned();
    call(
        address,
        ControlRequest { method: Method::GET, path, body: Value::Null, token: None },
        deadline,
    )
    .await
}

/// Calls the admin listener at `address`.
///
/// # Errors
/// When there is no complete response within `deadline`.
pub async fn call(
    (address, trust): AdminTarget<'_>,
    request: ControlRequest,
    deadline: Duration,
) -> Result<(StatusCode, Bytes), AdminClientError> {
    let response = async {
        if let Some(address) = address.strip_prefix("https://") {
            return exchange(trust.connect(address).await?, address, request).await;
        }
        let address = address.strip_prefix("http://").unwrap_or(address);
        let stream = TcpStream::connect(address).await;
        let stream = stream.map_err(|error| AdminClientError::Unreachable(error.to_string()))?;
        match exchange(Either::Left(stream), address, request).await? {
            (StatusCode::UPGRADE_REQUIRED, _) => Err(AdminClientError::NeedsTls),
            response => Ok(response),
        }
    };
    tokio::time::timeout(deadline, response)
        .await
        .unwrap_or(Err(AdminClientError::Deadline(deadline)))
}

async fn exchange(
    stream: Stream,
    address: &str,
    control_request: ControlRequest,
) -> Result<(StatusCode, Bytes), AdminClientError> {
    let ControlRequest { method, path, body, token } = control_request;
    let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
    let mut request = Request::builder().method(method).uri(path).header(HOST, address);
    if let Some(token) = token {
        request = request.header(AUTHORIZATION, token);
    }
    if !body.is_empty() {
        request = request.header(CONTENT_TYPE, super::JSON_TYPE);
    }
    let request = request.body(Full::new(body)).map_err(invalid_response)?;
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(invalid_response)?;
    let response = async move {
        let response = sender.send_request(request).await.map_err(invalid_response)?;
        let status = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
        Ok((status, body.map_err(invalid_response)?.to_bytes()))
    };
    // The connection ends with its only sender.
    futures::join!(response, connection).0
}

fn invalid_response(error: impl Display) -> AdminClientError {
    AdminClientError::InvalidResponse(error.to_string())
}

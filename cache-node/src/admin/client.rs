//! A small client for admin listeners: one request with one deadline and a bounded response.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode};
use serde_json::Value;
pub use shoal_base::exchange::ControlRequest;
use shoal_base::exchange::exchange;
use tokio::net::TcpStream;

use super::Trust;
pub use super::client_error::AdminClientError;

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
            let stream = trust.connect(address).await?;
            return exchange(stream, address, request).await.map_err(invalid_response);
        }
        let address = address.strip_prefix("http://").unwrap_or(address);
        let stream = TcpStream::connect(address).await;
        let stream = stream.map_err(|error| AdminClientError::Unreachable(error.to_string()))?;
        match exchange(stream, address, request).await.map_err(invalid_response)? {
            (StatusCode::UPGRADE_REQUIRED, _) => Err(AdminClientError::NeedsTls),
            response => Ok(response),
        }
    };
    tokio::time::timeout(deadline, response)
        .await
        .unwrap_or(Err(AdminClientError::Deadline(deadline)))
}

fn invalid_response(error: impl Display) -> AdminClientError {
    AdminClientError::InvalidResponse(error.to_string())
}

//! Gives Shoal's own errors the form that gRPC clients read: a head with `grpc-status` and
//! `grpc-message`, which ends the stream. These clients discard any other body.

use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Response, StatusCode};

use super::body::ClientBody;

const UNKNOWN: u16 = 2;
const PERMISSION_DENIED: u16 = 7;
const RESOURCE_EXHAUSTED: u16 = 8;
const UNIMPLEMENTED: u16 = 12;
const INTERNAL: u16 = 13;
const UNAVAILABLE: u16 = 14;
const UNAUTHENTICATED: u16 = 16;

/// Turns a locally generated error into a failed call. Where gRPC derives a code from an HTTP
/// status, that code is used, so clients retry as they do behind other proxies.
pub(crate) fn convert_error(response: &mut Response<ClientBody>, detail: &str) {
    let status = std::mem::replace(response.status_mut(), StatusCode::OK).as_u16();
    let code = match status {
        400 => INTERNAL,
        401 => UNAUTHENTICATED,
        403 => PERMISSION_DENIED,
        404 | 405 => UNIMPLEMENTED,
        413 => RESOURCE_EXHAUSTED,
        429 | 502..=504 => UNAVAILABLE,
        _ => UNKNOWN,
    };
    *response.body_mut() = ClientBody::empty();
    let headers = response.headers_mut();
    headers.remove(CONTENT_LENGTH);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert("grpc-status", HeaderValue::from(code));
    let message = format!("shoal: {detail} (HTTP {status})");
    if let Ok(message) = HeaderValue::from_bytes(message.as_bytes()) {
        headers.insert("grpc-message", message);
    }
}

//! PURE. CORS preflights, which browsers send without cookies, and so without a signature.

use http::header::{ACCESS_CONTROL_REQUEST_METHOD, ALLOW, DATE, ORIGIN, VARY};
use http::{HeaderMap, Method};

use super::hop;

/// Whether a request is a preflight.
pub fn is_preflight(method: &Method, headers: &HeaderMap) -> bool {
    method == Method::OPTIONS
        && headers.contains_key(ORIGIN)
        && headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD)
}

/// Keeps only the headers that answer a preflight. Some origins answer every method like a `GET`.
pub fn keep_answer(response: &mut HeaderMap) {
    hop::retain(response, |name| {
        name.as_str().starts_with("access-control-") || [ALLOW, DATE, VARY].contains(name)
    });
}

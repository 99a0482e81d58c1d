//! PURE. Parses `Surrogate-Control` of the W3C's Edge Architecture Specification (2001), which many
//! origins send to CDNs, as another targeted field.
//!
//! Invariants: quoted text is never parsed as a directive. Directives for other devices are
//! ignored, and directives for this device by name override general ones. A malformed number of
//! seconds means 0. `content` concerns processing (ESI), which Shoal does not support.
//! `stale-while-revalidate` and `stale-if-error` (RFC 5861) are honoured as by other CDNs; if
//! neither `max-age` nor `no-store` is present, `Cache-Control` determines the rest.

use http::HeaderMap;

use super::syntax::{delta_seconds, split_unquoted};
use crate::config::rules::SURROGATE_CONTROL;

/// The value of `Surrogate-Capability` in requests to origins.
pub const CAPABILITY: &str = "shoal=\"Surrogate/1.0\"";
/// The device name that selects this cache.
const DEVICE: &[u8] = b"shoal";

/// The directives that concern caching. Times are in seconds.
#[derive(Default, PartialEq, Eq)]
pub(super) struct SurrogateDirectives {
    pub(super) no_store: bool,
    pub(super) max_age: Option<u64>,
    /// For how long the response may be served stale: "max-age=600+60" allows another 60 seconds.
    pub(super) extension: Option<u64>,
    pub(super) stale_while_revalidate: Option<u64>,
    pub(super) stale_if_error: Option<u64>,
}

/// Reads the directives of the field; `None` if none concerns caching.
pub(super) fn parse_directives(headers: &HeaderMap) -> Option<SurrogateDirectives> {
    let mut general = SurrogateDirectives::default();
    let mut mine = SurrogateDirectives::default();
    for (piece, closed) in headers
        .get_all(SURROGATE_CONTROL)
        .iter()
        .flat_map(|line| split_unquoted(line.as_bytes(), b','))
    {
        if !closed {
            return None;
        }
        let mut parameters =
            split_unquoted(piece, b';').map(|(parameter, _)| parameter.trim_ascii());
        let directive = parameters.next().unwrap_or_default();
        match (parameters.next().unwrap_or_default(), parameters.next()) {
            (b"", None) => add(&mut general, directive),
            (target, None) if target.eq_ignore_ascii_case(DEVICE) => add(&mut mine, directive),
            _ => {}
        }
    }
    let found = if mine == SurrogateDirectives::default() { general } else { mine };
    (found != SurrogateDirectives::default()).then_some(found)
}

fn add(found: &mut SurrogateDirectives, directive: &[u8]) {
    let mut halves = directive.splitn(2, |byte| *byte == b'=');
    let name = halves.next().unwrap_or_default();
    let value = halves.next().unwrap_or_default();
    let seconds = |text| Some(delta_seconds(text).unwrap_or(0));
    match name.to_ascii_lowercase().as_slice() {
        b"no-store" => found.no_store = true,
        b"max-age" => {
            let mut sum = value.splitn(2, |byte| *byte == b'+');
            found.max_age = seconds(sum.next().unwrap_or_default());
            found.extension = sum.next().and_then(delta_seconds);
        }
        b"stale-while-revalidate" => found.stale_while_revalidate = seconds(value),
        b"stale-if-error" => found.stale_if_error = seconds(value),
        _ => {}
    }
}

//! Tells the content that a log records from a placeholder with the same status (PURE).
//!
//! Content changes, either side may be compressed, and logs may count headers. So a length that merely
//! differs proves nothing.

use std::collections::HashMap;

use http::StatusCode;
use http::header::CONTENT_ENCODING;
use http::response::Parts;

use crate::workload::{RequestSpec, SiteUrl};

/// A logged size may include this many bytes of headers.
const HEADER_BYTES_MAX: u64 = 1024;
/// A change may leave one part in this many of a body, and compression one in this many of that.
const CHANGE_FACTOR_MAX: u64 = 4;
const COMPRESSION_FACTOR_MAX: u64 = 16;
/// Most bodies that are remembered.
const BODIES_MAX: usize = 100_000;

/// The hash of the path, and the logged size, of the first URL that returned each body.
#[derive(Debug, Default)]
pub(super) struct LoggedSizes(HashMap<blake3::Hash, (blake3::Hash, u64)>);

impl LoggedSizes {
    /// Whether a response may be the logged content; `None` if the sizes cannot tell.
    pub(super) fn compare(
        &mut self,
        url: &SiteUrl,
        spec: RequestSpec,
        head: &Parts,
        body: blake3::Hash,
        body_bytes: u64,
    ) -> Option<bool> {
        if url.logged_status.is_some() || url.logged_bytes <= HEADER_BYTES_MAX {
            return None;
        }
        match head.status {
            StatusCode::NOT_MODIFIED => return (spec != RequestSpec::IfChanged).then_some(false),
            StatusCode::PARTIAL_CONTENT => return Some(body_bytes > 0),
            _ => {}
        }
        let is_encoded = head.headers.contains_key(CONTENT_ENCODING);
        let factor = CHANGE_FACTOR_MAX * if is_encoded { COMPRESSION_FACTOR_MAX } else { 1 };
        let is_too_short = body_bytes.saturating_mul(factor) < url.logged_bytes - HEADER_BYTES_MAX;
        let is_near = body_bytes.abs_diff(url.logged_bytes) <= HEADER_BYTES_MAX;
        let is_shared = self.is_shared(url, body);
        Some(is_near || !(is_too_short || is_shared))
    }

    /// Whether another path has returned this body, although the log has another size for it.
    fn is_shared(&mut self, url: &SiteUrl, body: blake3::Hash) -> bool {
        let path = blake3::hash(url.target.split('?').next().unwrap_or_default().as_bytes());
        if let Some((first_path, first_bytes)) = self.0.get(&body) {
            return *first_path != path
                && first_bytes.abs_diff(url.logged_bytes) > HEADER_BYTES_MAX;
        }
        if self.0.len() < BODIES_MAX {
            self.0.insert(body, (path, url.logged_bytes));
        }
        false
    }
}

//! Tells the content that a log records from a placeholder with the same status (PURE).
//!
//! Content changes, either side may be compressed, and logs may count headers. So a length that merely
//! differs proves nothing.

use std::collections::VecDeque;
use std::hash::BuildHasher;

use foldhash::quality::FixedState;
use http::StatusCode;
use http::header::CONTENT_ENCODING;
use http::response::Parts;

use crate::workload::{RequestSpec, SiteUrl};

/// A logged size may include this many bytes of headers.
const HEADER_BYTES_MAX: u64 = 1024;
/// A change may leave one part in this many of a body, and compression one in this many of that.
const CHANGE_FACTOR_MAX: u64 = 4;
const COMPRESSION_FACTOR_MAX: u64 = 16;
/// The bodies of a placeholder differ by at most this much, as with the ID of a request.
const BODY_SPREAD_BYTES: u64 = 8;
/// The logged sizes of equal bodies usually differ by at most this much.
const LOGGED_SPREAD_BYTES: u64 = 64;
/// Most paths that are remembered.
const PATHS_MAX: usize = 100;

#[derive(Clone, Copy, Debug)]
struct PathSizes {
    path_hash: u64,
    body_bytes: u64,
    logged_bytes: u64,
}

/// The sizes of the latest distinct paths, the oldest first.
#[derive(Debug, Default)]
pub(super) struct LoggedSizes(VecDeque<PathSizes>);

impl LoggedSizes {
    /// Whether a response may be the logged content; `None` if the sizes cannot tell.
    pub(super) fn compare(
        &mut self,
        url: &SiteUrl,
        spec: RequestSpec,
        head: &Parts,
        body_bytes: u64,
    ) -> Option<bool> {
        let logged_bytes = url.logged_bytes;
        if url.logged_status.is_some() || logged_bytes == 0 {
            return None;
        }
        let is_large = logged_bytes > HEADER_BYTES_MAX;
        match head.status {
            StatusCode::NOT_MODIFIED => {
                return (is_large && spec != RequestSpec::IfChanged).then_some(false);
            }
            StatusCode::PARTIAL_CONTENT => return is_large.then_some(body_bytes > 0),
            _ => {}
        }
        let path_hash = FixedState::default().hash_one(url.target.split('?').next());
        let (same_body, same_both) = self.add(PathSizes { path_hash, body_bytes, logged_bytes });
        let is_usual_length = 2 * same_body > self.0.len();
        let is_placeholder = is_usual_length && 2 * same_both < same_body;
        let is_encoded = head.headers.contains_key(CONTENT_ENCODING);
        let factor = CHANGE_FACTOR_MAX * if is_encoded { COMPRESSION_FACTOR_MAX } else { 1 };
        let is_too_short =
            body_bytes.saturating_mul(factor) < logged_bytes.saturating_sub(HEADER_BYTES_MAX);
        let slack_bytes = if body_bytes > HEADER_BYTES_MAX { HEADER_BYTES_MAX } else { 0 };
        if body_bytes.abs_diff(logged_bytes) <= slack_bytes {
            Some(true)
        } else if is_too_short || is_placeholder {
            Some(false)
        } else {
            (is_large || !is_usual_length).then_some(true)
        }
    }

    /// Remembers a path. Returns how many paths have a body of its length, and how many of those
    /// have its logged size too.
    fn add(&mut self, new: PathSizes) -> (usize, usize) {
        self.0.retain(|it| it.path_hash != new.path_hash);
        if self.0.len() == PATHS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(new);
        let same_body =
            self.0.iter().filter(|it| it.body_bytes.abs_diff(new.body_bytes) <= BODY_SPREAD_BYTES);
        let same_both = same_body
            .clone()
            .filter(|it| it.logged_bytes.abs_diff(new.logged_bytes) <= LOGGED_SPREAD_BYTES);
        (same_body.count(), same_both.count())
    }
}

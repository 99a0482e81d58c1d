//! Remembers the keys whose content did not match its digest. A client resumes an aborted download
//! with a range, and would complete the wrong file if that range were sent unverified.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use shoal_proto::ObjectKey;

use crate::clock;
use crate::fetch::request::digests::WRONG_DIGEST;
use crate::fetch::request::types::{FetchRequest, Result};
use crate::fetch::response::found::FoundObject;
use crate::origin::OriginError;

/// How long after a mismatch the ranges of a key wait for the verification.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);
/// Most keys that are remembered.
const KEYS_MAX: usize = 256;

/// This node's recent mismatches, the oldest first.
#[derive(Default)]
pub(crate) struct WrongDigests(Mutex<VecDeque<(ObjectKey, Instant)>>);

impl WrongDigests {
    /// Call this before the readers of a failed fill see its end.
    pub(super) fn note_failure(&self, key: ObjectKey, reason: &str) {
        if !reason.ends_with(WRONG_DIGEST) {
            return;
        }
        let mut keys = self.0.lock();
        keys.retain(|(known, _)| *known != key);
        if keys.len() == KEYS_MAX {
            keys.pop_front();
        }
        keys.push_back((key, clock::monotonic()));
    }

    /// Whether the request has a range that may only come from a verified object.
    pub(crate) fn restricts(&self, request: &FetchRequest) -> bool {
        request.range.is_some()
            && request.policy.verifies_headers
            && self
                .0
                .lock()
                .iter()
                .any(|(key, at)| *key == request.key && clock::since(*at) < REMEMBERED_FOR)
    }
}

/// Waits until a growing object has ended.
///
/// # Errors
/// When it has not been verified.
pub(crate) async fn await_verification(found: &FoundObject, request: &FetchRequest) -> Result<()> {
    let Some(live) = found.growing() else { return Ok(()) };
    let _reading = live.read();
    // A verified object has all its chunks, even if a purge or the disk has kept it out of the store.
    if found.wait_until_stored().await.is_ok() || live.chunk_count() == Some(live.chunks_in_order())
    {
        return Ok(());
    }
    let reason = WRONG_DIGEST.to_owned();
    Err(OriginError::Malformed { origin: request.site.origin(), reason }.into())
}

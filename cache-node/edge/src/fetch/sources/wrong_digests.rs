//! Remembers the keys whose content did not match its digest. A client resumes an aborted download
//! with a range, and would complete the wrong file if that range were sent unverified.

use std::sync::Arc;

use futures::TryStreamExt;
use http::StatusCode;
use shoal_http::site::Site;
use shoal_proto::ObjectKey;

use super::recent_findings::RecentFindings;
use crate::fetch::FetcherState;
use crate::fetch::request::digests::WRONG_DIGEST;
use crate::fetch::request::types::{BodyError, FetchError, FetchRequest, OriginResponse, Result};
use crate::fetch::response::found::FoundObject;
use crate::origin::OriginError;

/// This node's recent mismatches.
#[derive(Default)]
pub(crate) struct WrongDigests {
    filled: RecentFindings<ObjectKey>,
    /// Files that are larger than the store, so that no fill can verify their ranges.
    oversized: RecentFindings<ObjectKey>,
}

impl WrongDigests {
    /// Call this before the readers of a failed fill see its end.
    pub(super) fn note_failure(&self, key: ObjectKey, reason: &str) {
        if reason.ends_with(WRONG_DIGEST) {
            self.filled.insert(key);
        }
    }

    /// Whether the request has a range that may only come from a verified object.
    pub(crate) fn restricts(&self, request: &FetchRequest) -> bool {
        request.range.is_some()
            && request.policy.verifies_headers
            && self.filled.contains(&request.key)
    }
}

fn describe_mismatch(site: &Site) -> FetchError {
    OriginError::Malformed { origin: site.origin(), reason: WRONG_DIGEST.to_owned() }.into()
}

/// Records the mismatch of a passed file that is larger than the store.
///
/// # Errors
/// When the response is a range of such a file.
pub(crate) fn guard_oversized(
    inner: &Arc<FetcherState>,
    site: &Site,
    key: ObjectKey,
    mut response: OriginResponse,
) -> Result<OriginResponse> {
    if !site.digests {
        return Ok(response);
    }
    if response.status == StatusCode::PARTIAL_CONTENT
        && inner.wrong_digests.oversized.contains(&key)
    {
        return Err(describe_mismatch(site));
    }
    if response.length.is_some_and(|length| length > inner.store.usage().budget_bytes) {
        let inner = Arc::clone(inner);
        response.body = Box::pin(response.body.inspect_err(move |error: &BodyError| {
            if error.0 == WRONG_DIGEST {
                inner.wrong_digests.oversized.insert(key);
            }
        }));
    }
    Ok(response)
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
    Err(describe_mismatch(&request.site))
}

//! Decides how a download of a whole file uses the parts that the cluster has.
//!
//! The origin is asked for all missing bytes before the response begins, and parts are held ahead of
//! the client. A file that is replaced or purged during the download then still arrives whole. Otherwise the
//! response would be aborted, and clients such as wget would complete it with the new version.
//!
//! Limits: stored parts are collected once the response has begun, so an early purge aborts it. So does a
//! replacement, if the origin has refused a later gap. The server's `aborted_downloads.rs` then tells the client.
//!
//! Decided: if many parts are missing, the file is fetched in one piece, although the origin then sends the
//! stored parts once more. Requests for its gaps would stay open and unread until the client gets there.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt, TryStreamExt};
use http::StatusCode;
use shoal_base::trace;
use shoal_http::caching::parts::{self, ObjectPart};
use shoal_http::caching::serve::is_ever_fresh;
use shoal_http::message::resume::is_transient;
use shoal_message::BodyStream;
use shoal_store::StoredObject;
use shoal_swarm::Live;
use tokio::sync::oneshot;

use super::parts::{Assembly, PARTS_AHEAD};
use crate::gate::readable::Readable;
use crate::request::attempt::{Attempt, ReadProgress};
use crate::request::error::{FetchError, Result};
use crate::response::found::LookupResult;

/// Most missing parts of a download that uses the stored ones. They are fetched ahead of the client.
const MISSING_PARTS_MAX: usize = 16;
/// Most gaps that get a request each if less than half of the file is stored.
const GAPS_MAX: usize = 4;
/// How many gaps wait for the origin at once.
const GAPS_AT_ONCE: usize = 4;
/// How many parts are looked up on other nodes at once.
const LOOKUPS_AT_ONCE: usize = 32;
/// How long these lookups may take in all. The remaining parts count as stored.
const LOOKUPS_WAIT: Duration = Duration::from_secs(2);
/// Most parts that are held ahead of the client.
const HELD_PARTS_MAX: u32 = 4_096;
/// They also take at most this fraction of the store, since nothing evicts them.
const HELD_SHARE_DIVISOR: u64 = 4;

/// Where a download gets its bytes.
pub(super) enum DownloadPlan {
    /// From parts, of which the `gaps` are missing.
    Parts { gaps: Vec<Range<u32>> },
    /// From one new response of the origin.
    OnePiece,
    /// Parts are missing, and the origin has failed already.
    Unavailable,
}

impl DownloadPlan {
    /// PURE. `missing` are the numbers of the parts that no node has, in order, out of `total`.
    fn new(missing: &[u32], total: usize) -> Self {
        let runs = missing.chunk_by(|a, b| a + 1 == *b);
        let gaps: Vec<_> = runs.map(|run| run[0]..run[run.len() - 1] + 1).collect();
        let saves_little = gaps.len() > GAPS_MAX && 2 * missing.len() > total;
        if missing.len() > MISSING_PARTS_MAX || saves_little {
            Self::OnePiece
        } else {
            Self::Parts { gaps }
        }
    }
}

impl Attempt {
    /// Makes the next lookup fetch the whole object, which then replaces `outline`. Returns the outline.
    pub(crate) fn skip_outline(&mut self, outline: Arc<StoredObject>) -> Arc<StoredObject> {
        self.avoid = Some(outline.manifest_id());
        self.is_whole = true;
        outline
    }
}

impl Assembly {
    /// Returns `None` unless the client downloads the whole file, and this node may fetch it alone.
    pub(super) async fn plan_download(&self, range: &Range<u64>) -> Option<DownloadPlan> {
        let request = &self.request;
        let is_fallback = request.fallback.is_some();
        let may_fetch = request.may_refetch() && !request.is_whole;
        if request.range.is_some() || self.is_filled_together || !(may_fetch || is_fallback) {
            return None;
        }
        let absent = parts::covering(range).filter(|it| !self.has_part(*it, range));
        let lookups = stream::iter(absent)
            .map(|number| async move { (!self.is_held(number).await).then_some(number) });
        let missing = lookups.buffered(LOOKUPS_AT_ONCE).filter_map(std::future::ready);
        let missing = missing.take_until(tokio::time::sleep(LOOKUPS_WAIT));
        let missing: Vec<u32> = missing.take(MISSING_PARTS_MAX + 1).collect().await;
        if is_fallback {
            return (!missing.is_empty()).then_some(DownloadPlan::Unavailable);
        }
        Some(DownloadPlan::new(&missing, parts::covering(range).len()))
    }

    /// Starts the origin's responses for the gaps, and keeps their parts for the client.
    pub(super) async fn request_gaps(&self, range: &Range<u64>) -> Result<()> {
        let Some((first, others)) = self.gaps.as_deref().and_then(<[_]>::split_first) else {
            return Ok(());
        };
        // If the file has been replaced, the origin answers each request with all of it.
        self.request_gap(first.clone(), range).await?;
        let others = stream::iter(others.iter().cloned().map(Ok));
        let requested =
            others.try_for_each_concurrent(GAPS_AT_ONCE, |gap| self.request_gap(gap, range));
        match requested.await {
            // The origin may limit requests or connections. The client's own read requests the rest later.
            Err(FetchError::Origin(_)) => Ok(()),
            outcome => outcome,
        }
    }

    /// The request for the first part starts the fills of all. After a purge, no lookup would find them.
    async fn request_gap(&self, gap: Range<u32>, range: &Range<u64>) -> Result<()> {
        for number in gap.clone().filter(|number| !self.is_found(*number)) {
            let found = self.find_part(number, range, self.read_gap(number)).await?;
            self.found_parts.lock().push(found);
        }
        let found = self.found_parts.lock();
        let own = found.iter().filter(|(part, _)| gap.contains(&part.number));
        self.gap_readers
            .lock()
            .extend(own.filter_map(|(_, found)| found.growing().map(Live::read)));
        Ok(())
    }

    /// A part that the origin has sent for this request, if the file has no lifetime. It saves the validation.
    pub(super) fn find_validating_part(&self) -> Option<Readable> {
        if is_ever_fresh(&self.head.freshness) {
            return None;
        }
        self.found_parts
            .lock()
            .iter()
            .map(|(_, found)| found)
            .find(|it| it.is_own_response())
            .cloned()
    }

    /// What is requested together with a part, if that is in a gap.
    pub(super) fn read_gap(&self, number: u32) -> Option<ReadProgress> {
        let end = self.gaps.as_ref()?.iter().find(|gap| gap.contains(&number))?.end;
        let at = self.current_part.subscribe();
        Some(ReadProgress { whole: self.request.key, end, reserved: MISSING_PARTS_MAX, at })
    }

    /// Holds the parts ahead of the client for as long as its `body` exists, if that is a planned download.
    pub(super) fn hold_parts_for(&self, body: BodyStream, range: Range<u64>) -> BodyStream {
        if self.gaps.is_none() {
            return body;
        }
        let (is_reading, has_left) = oneshot::channel::<()>();
        let whole = self.clone();
        let holding = async move {
            let numbers = stream::iter(parts::covering(&range));
            let found = numbers.filter_map(|number| whole.find_ahead(number, &range));
            tokio::select! {
                () = found.for_each_concurrent(PARTS_AHEAD, |it| whole.hold_part(it)) => {}
                _ = has_left => {}
            }
        };
        self.engine.tasks.spawn_until_stopped("parts-held", trace::carried(holding));
        Box::pin(body.inspect(move |_| {
            let _is_reading = &is_reading;
        }))
    }

    /// Finds a stored part once the client is near enough. A part that has vanished is left to the client's own
    /// read, which requests it together with the following ones.
    async fn find_ahead(&self, number: u32, range: &Range<u64>) -> Option<(ObjectPart, Readable)> {
        let engine = &self.engine;
        let share = engine.store.usage().budget_bytes / HELD_SHARE_DIVISOR / parts::PART_BYTES;
        let ahead = u32::try_from(share).unwrap_or(u32::MAX).min(HELD_PARTS_MAX);
        let mut current = self.current_part.subscribe();
        let reached = *current.wait_for(|at| number <= at.saturating_add(ahead)).await.ok()?;
        let is_in_gap = self.read_gap(number).is_some();
        if number <= reached || is_in_gap || !self.is_held(number).await {
            return None;
        }
        self.find_part(number, range, None).await.ok()
    }

    /// Keeps a part for the client on the disk, since memory has no room for so many.
    async fn hold_part(&self, (part, found): (ObjectPart, Readable)) {
        let Some(held) = found.keep_on_disk(&self.engine.gate).await else { return };
        let is_ahead = part.number > *self.current_part.borrow();
        if is_ahead && !self.is_found(part.number) {
            self.found_parts.lock().push((part, held));
        }
    }
}

/// Whether the origin has answered a download in one piece. The outline is then removed, so that ranges
/// follow that download, and no old parts outlast a new version that is too large to store.
pub(crate) fn replaces_outline(answer: &LookupResult) -> bool {
    match answer {
        LookupResult::Object(found) => {
            !found.is_outline()
                && !StatusCode::from_u16(found.head().status).is_ok_and(is_transient)
        }
        LookupResult::Origin(response) => !is_transient(response.status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_used_if_few_are_missing_and_their_requests_pay() {
        let plan = |missing: &[u32], total| match DownloadPlan::new(missing, total) {
            DownloadPlan::Parts { gaps } => Some(gaps),
            DownloadPlan::OnePiece | DownloadPlan::Unavailable => None,
        };
        assert_eq!(plan(&[], 9), Some(Vec::new()));
        assert_eq!(plan(&[0, 1, 2, 3, 5, 6, 7], 9), Some(vec![0..4, 5..8]));
        assert_eq!(plan(&[0, 2, 4, 6, 8], 9), None);
        assert_eq!(plan(&[0, 2, 4, 6, 8], 10), Some(vec![0..1, 2..3, 4..5, 6..7, 8..9]));
        assert_eq!(plan(&Vec::from_iter(0..17), 1_000), None);
    }
}

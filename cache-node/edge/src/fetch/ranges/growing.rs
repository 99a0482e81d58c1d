//! Decides whether a client reads its range from an object that is still arriving, or gets it from
//! the origin. The fill goes on in both cases.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use http::header::{CONTENT_RANGE, RANGE};
use http::{HeaderMap, Method};
use shoal_http::caching::parts::PARTS_FROM_BYTES;
use shoal_http::message::{hop, range};
use shoal_proto::limits::UNKNOWN_LENGTH_BYTES_MAX;
use shoal_swarm::{Live, LiveEnd};
use tokio::time::timeout;

use crate::fetch::request::types::FetchRequest;
use crate::fetch::response::body::stream_growing;

/// Most bytes that a lazy snapshotter reads at once. SOCI's spans have a little over 4 MiB.
const LAZY_READ_BYTES_MAX: u64 = 6 << 20;
/// Parallel downloads divide a layer at multiples of this. Lazy reads follow its files instead.
const DOWNLOAD_PART_UNIT: u64 = 1 << 20;
/// How long a lazy read waits for a fill, and an open range for the end of a body of unknown length.
const SHORT_WAIT: Duration = Duration::from_millis(500);

impl FetchRequest {
    /// Whether the client can read its range of a growing object now or soon.
    pub(crate) async fn is_within_reach(&self, live: Option<&Arc<Live>>) -> bool {
        let Some(live) = live.filter(|_| self.method == Method::GET) else { return true };
        let Some(length) = live.head().length else {
            let Some(range) = self.find_growing_range(live) else { return true };
            return self.wait_for_growth(live, range).await;
        };
        let wanted = self.requested_ranges(length).unwrap_or_default();
        let Some(start) = wanted.iter().map(|range| range.start).max() else { return true };
        let chunk = (start / u64::from(live.head().chunk_size)) as u32;
        let _reading = live.read();
        let mut progress = live.watch();
        let mut reached = pin!(progress.wait_for(|progress| {
            progress.end.is_some() || live.has_chunk(chunk) || live.tail_from(chunk, 0).is_some()
        }));
        if timeout(SHORT_WAIT, &mut reached).await.is_ok() {
            return true;
        }
        // The origin is no faster than a peer with the whole object, whether published or not.
        let is_complete =
            live.object().is_some() || live.chunk_count() == Some(live.known_in_order());
        if self.is_lazy_read(live) {
            if !is_complete {
                return false;
            }
            live.note_read_position(chunk);
        }
        timeout(self.policy.range_wait.saturating_sub(SHORT_WAIT), reached).await.is_ok()
    }

    /// Whether the client reads a small part of a layer, and will probably read others later.
    pub(crate) fn is_lazy_read(&self, live: &Live) -> bool {
        let length = live.head().length.filter(|_| self.policy.digest.is_some());
        length.and_then(|length| self.requested_ranges(length)).is_some_and(|wanted| {
            let bytes: u64 = wanted.iter().map(|range| range.end - range.start).sum();
            let is_download_part = bytes >= DOWNLOAD_PART_UNIT
                && wanted.iter().all(|it| it.start % DOWNLOAD_PART_UNIT == 0);
            (1..=LAZY_READ_BYTES_MAX).contains(&bytes) && !is_download_part
        })
    }

    /// Merges several ranges into one, because object stores answer a multi-range request with the
    /// whole object.
    pub(crate) fn cover_ranges(&mut self, length: Option<u64>) {
        let is_list = self.range.as_ref().is_some_and(|it| it.as_bytes().contains(&b','));
        let wanted = length.and_then(|it| self.requested_ranges(it)).unwrap_or_default();
        let cover = wanted.into_iter().reduce(|a, b| a.start.min(b.start)..a.end.max(b.end));
        // Without a digest, the origin may have another length by now.
        let may_change = is_list && self.policy.digest.is_some() && !self.has_signed_conditions();
        let saves_half =
            |cover: &Range<u64>| Some(cover.end - cover.start) < length.map(|it| it / 2);
        if let Some(cover) = cover.filter(|it| may_change && saves_half(it)) {
            hop::set(
                &mut self.conditions,
                RANGE,
                format!("bytes={}-{}", cover.start, cover.end - 1),
            );
        }
    }

    /// The client's range of a body of unknown length, unless it wants all of that body.
    pub(crate) fn find_growing_range(&self, live: &Live) -> Option<Range<u64>> {
        let range = range::parse_single(self.range.as_ref()?.as_bytes())?;
        (live.head().status == 200 && range != (0..u64::MAX)).then_some(range)
    }

    /// Whether a `206` with these headers is from a small object that the origin is still writing.
    /// Other clients can then share a request for all of it.
    pub(crate) fn is_part_of_growing_segment(&self, response: &HeaderMap) -> bool {
        let range = self.range.as_ref().and_then(|it| range::parse_single(it.as_bytes()));
        range.is_some_and(|range| range.start < PARTS_FROM_BYTES)
            && self.signed_range.is_none()
            && response.get(CONTENT_RANGE).is_some_and(|it| it.as_bytes().ends_with(b"/*"))
    }

    /// Waits until the range has arrived, or the length is known.
    async fn wait_for_growth(&self, live: &Arc<Live>, range: Range<u64>) -> bool {
        // A body that only passes through memory loses its beginning meanwhile.
        if !live.is_storing() {
            return false;
        }
        let range = if range::is_live(&range) { range.start..range.start + 1 } else { range };
        let is_open = range.end > UNKNOWN_LENGTH_BYTES_MAX;
        let limit = if is_open { SHORT_WAIT } else { self.policy.range_wait };
        let last = (range.end - 1).min(UNKNOWN_LENGTH_BYTES_MAX);
        let mut last_byte = stream_growing(Arc::clone(live), Some(last..last + 1));
        matches!(timeout(limit, last_byte.next()).await, Ok(Some(Ok(_))))
            || matches!(live.end(), Some(LiveEnd::Done(_)))
    }
}

//! Body streams of growing objects. A stream that cannot be completed ends in an error,
//! so it never looks complete.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream;
use shoal_base::clock;
use shoal_base::memory::TransferPace;
use shoal_message::{BodyError, BodyStream};
use shoal_store::{ReadPosition, Slices};
use shoal_swarm::{Live, LiveEnd, LiveProgress, ReaderGuard};
use tokio::sync::watch;

use crate::request::error::Result;

/// The least pace of a reader that has caught up with its fill, and so is not limited by its client.
const CAUGHT_UP_BYTES: u64 = 64 * 1024;

/// Streams the bytes `range` of a growing object as they arrive; all of them for `None`.
pub(crate) fn stream_growing(live: Arc<Live>, range: Option<Range<u64>>) -> BodyStream {
    let range = range.unwrap_or(0..u64::MAX);
    let first = range.start / u64::from(live.head().chunk_size);
    let position = live.begin_reading(u32::try_from(first).unwrap_or(u32::MAX));
    let watched = live.watch();
    let slices = Slices::default();
    let reading = live.read();
    let offset = range.start;
    let end = range.end;
    let pace = TransferPace::default();
    let reader = GrowingReader {
        watched,
        offset,
        end,
        position,
        slices,
        pace,
        sent_bytes: 0,
        is_caught_up: false,
        live,
        _reading: reading,
    };
    Box::pin(stream::try_unfold(reader, |mut reader| async move {
        Ok(reader.next().await?.map(|bytes| (bytes, reader)))
    }))
}

struct GrowingReader {
    live: Arc<Live>,
    watched: watch::Receiver<LiveProgress>,
    offset: u64,
    end: u64,
    _reading: ReaderGuard,
    position: ReadPosition,
    slices: Slices,
    pace: TransferPace,
    /// The last piece, which counts for the pace once the client wants the next.
    sent_bytes: u64,
    /// Whether it has waited for the fill since the last piece.
    is_caught_up: bool,
}

impl GrowingReader {
    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        self.pace.record(clock::monotonic(), self.sent_bytes);
        loop {
            // Read the end state first, so that the checks below see every chunk written before it.
            let end = self.watched.borrow_and_update().end.clone();
            match &end {
                Some(LiveEnd::Done(object)) => self.end = self.end.min(object.manifest().length()),
                Some(LiveEnd::Passed(manifest)) => self.end = self.end.min(manifest.length()),
                Some(LiveEnd::Failed(_)) | None => {}
            }
            if self.offset >= self.end {
                return Ok(None);
            }
            if let Some(bytes) = self.read_available().await? {
                self.offset += bytes.len() as u64;
                self.sent_bytes = bytes.len() as u64;
                self.is_caught_up = false;
                return Ok(Some(bytes));
            }
            match end {
                Some(LiveEnd::Done(_) | LiveEnd::Passed(_)) => {
                    return Err(BodyError::new("chunks are missing"));
                }
                Some(LiveEnd::Failed(reason)) => return Err(BodyError::Broken(reason)),
                None => {}
            }
            self.is_caught_up = true;
            if self.watched.changed().await.is_err() {
                return Err(BodyError::new("the fill was abandoned"));
            }
        }
    }

    async fn read_available(&mut self) -> Result<Option<Bytes>, BodyError> {
        let size = u64::from(self.live.head().chunk_size);
        let index = (self.offset / size) as u32;
        let from = (self.offset % size) as usize;
        let wanted = self.offset..self.end;
        self.position.advance(index);
        let paced_bytes =
            self.pace.bytes().max(if self.is_caught_up { CAUGHT_UP_BYTES } else { 0 });
        let bytes_max = self.live.memory_budget().level().piece_bytes(paced_bytes);
        if self.live.has_chunk(index) {
            let data = self.live.read_slice(index, from, bytes_max, &mut self.slices).await;
            let data = data.map_err(BodyError::new)?;
            return Ok(
                Some(slice_to_range(&data, self.offset, &wanted)).filter(|bytes| !bytes.is_empty())
            );
        }
        self.live.note_read_position(index);
        let tail = self.live.read_tail(index, from, bytes_max).await;
        Ok(tail.map(|tail| slice_to_range(&tail, self.offset, &wanted)))
    }
}

/// The part of `data`, which begins at `start`, that lies within `range`.
pub(crate) fn slice_to_range(data: &Bytes, start: u64, range: &Range<u64>) -> Bytes {
    data.slice(overlap(start, data.len(), range))
}

/// The indices within `range` of a buffer of `length` bytes that begins at `start`.
pub(crate) fn overlap(start: u64, length: usize, range: &Range<u64>) -> Range<usize> {
    let at = |offset: u64| offset.saturating_sub(start).min(length as u64) as usize;
    at(range.start)..at(range.end).max(at(range.start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_trimmed_to_the_range() {
        let data = Bytes::from_static(b"0123456789");
        assert_eq!(slice_to_range(&data, 100, &(0..1000)), "0123456789");
        assert_eq!(slice_to_range(&data, 100, &(103..106)), "345");
        assert_eq!(slice_to_range(&data, 100, &(95..101)), "0");
        assert_eq!(slice_to_range(&data, 100, &(200..300)), "");
    }
}

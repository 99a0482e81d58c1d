//! Body streams of stored and growing objects. A stream that cannot be completed ends in an error,
//! so it never looks complete.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use shoal_swarm::{Live, LiveEnd, LiveProgress, ReaderGuard};
use tokio::sync::watch;

use super::missing_chunks::ChunkFetcher;
use crate::fetch::heap::on_heap;
use crate::fetch::request::types::{BodyError, BodyPiece, BodyStream};
use crate::splice::PartQueue;
use crate::store::{ReadPosition, Slices, StoreError, StoredObject};

/// Chunks read ahead of the client.
const READ_AHEAD_CHUNKS: usize = 2;

/// A stored object, and the source of its missing and damaged chunks.
pub(crate) struct StoredBody {
    pub(crate) object: Arc<StoredObject>,
    pub(crate) chunk_fetcher: ChunkFetcher,
}

impl StoredBody {
    /// The bytes `range`; all of them for `None`. With `parts`, the kernel sends them where possible.
    pub(crate) fn stream(
        self: Arc<Self>,
        range: Option<Range<u64>>,
        parts: Option<PartQueue>,
    ) -> BodyStream {
        let size = u64::from(self.object.manifest().head().chunk_size);
        let range = range.unwrap_or(0..self.object.manifest().length());
        if range.is_empty() {
            return Box::pin(stream::empty());
        }
        let chunks = (range.start / size)..=((range.end - 1) / size);
        let end = (*chunks.end() + 1) as u32;
        let pieces = stream::iter(chunks).map(move |index| {
            let (body, range, wanted) = (Arc::clone(&self), range.clone(), index as u32..end);
            let parts = parts.clone();
            async move {
                if let Some(parts) = parts
                    && let Some(pages) = body.object.pages(index as u32).await
                {
                    let part = overlap(index * size, pages.bytes().len(), &range);
                    // Chunks are read ahead, so the part is queued only when it is polled.
                    let send = async move { Ok(parts.push(pages, part)) };
                    return Ok::<BodyStream, BodyError>(Box::pin(stream::once(send)));
                }
                if body.object.is_memory_short() {
                    let bytes = range.start.max(index * size)..range.end.min((index + 1) * size);
                    return Ok(body.stream_chunk(wanted, bytes));
                }
                let data = body.read_chunk(wanted).await?;
                Ok(Box::pin(stream::iter([Ok(slice_to_range(&data, index * size, &range))])))
            }
        });
        Box::pin(pieces.buffered(READ_AHEAD_CHUNKS).try_flatten())
    }

    /// The bytes `range`, which lie in the first chunk of `wanted`, read as the client takes them.
    fn stream_chunk(self: Arc<Self>, wanted: Range<u32>, range: Range<u64>) -> BodyStream {
        let start = u64::from(wanted.start) * u64::from(self.object.manifest().head().chunk_size);
        let first = (self, range, Slices::default());
        Box::pin(stream::try_unfold(first, move |(body, mut range, mut slices)| {
            let wanted = wanted.clone();
            async move {
                if range.is_empty() {
                    return Ok(None);
                }
                let within = (range.start - start) as usize;
                let data = match body.object.read_slice(wanted.start, within, &mut slices).await {
                    Ok(slice) => slice_to_range(&slice, range.start, &range),
                    // Damaged or missing: the whole chunk is fetched.
                    Err(_) => slice_to_range(&body.read_chunk(wanted).await?, start, &range),
                };
                if data.is_empty() {
                    return Err(BodyError::new("a chunk is shorter than its manifest says"));
                }
                range.start += data.len() as u64;
                Ok(Some((data, (body, range, slices))))
            }
        }))
    }

    /// Reads the first chunk of `wanted`. The rest of the range is how far the reader may continue.
    async fn read_chunk(&self, wanted: Range<u32>) -> BodyPiece {
        match self.object.read_chunk(wanted.start).await {
            Ok((data, _)) => Ok(data),
            Err(StoreError::NoChunk { .. }) => {
                on_heap(|| self.chunk_fetcher.fetch_chunk(&self.object, wanted)).await
            }
            Err(damage @ StoreError::Corrupt { .. }) => {
                on_heap(|| self.chunk_fetcher.replace_chunk(&self.object, wanted.start, damage))
                    .await
            }
            Err(error) => Err(BodyError::new(error)),
        }
    }
}

/// Streams the bytes `range` of a growing object as they arrive; all of them for `None`.
pub(crate) fn stream_growing(live: Arc<Live>, range: Option<Range<u64>>) -> BodyStream {
    let range = range.unwrap_or(0..u64::MAX);
    let first = range.start / u64::from(live.head().chunk_size);
    let position = live.begin_reading(u32::try_from(first).unwrap_or(u32::MAX));
    let (watched, slices, reading) = (live.watch(), Slices::default(), live.read());
    let (offset, end) = (range.start, range.end);
    let reader = GrowingReader { watched, offset, end, position, slices, live, _reading: reading };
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
}

impl GrowingReader {
    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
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
                return Ok(Some(bytes));
            }
            match end {
                Some(LiveEnd::Done(_) | LiveEnd::Passed(_)) => {
                    return Err(BodyError::new("chunks are missing"));
                }
                Some(LiveEnd::Failed(reason)) => return Err(BodyError(reason)),
                None => {}
            }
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
        if self.live.has_chunk(index) {
            let data = self.live.read_slice(index, from, &mut self.slices).await;
            let data = data.map_err(BodyError::new)?;
            return Ok(
                Some(slice_to_range(&data, self.offset, &wanted)).filter(|bytes| !bytes.is_empty())
            );
        }
        self.live.note_read_position(index);
        Ok(self.live.tail_from(index, from).map(|tail| slice_to_range(&tail, self.offset, &wanted)))
    }
}

/// The part of `data`, which begins at `start`, that lies within `range`.
pub(super) fn slice_to_range(data: &Bytes, start: u64, range: &Range<u64>) -> Bytes {
    data.slice(overlap(start, data.len(), range))
}

/// The indices within `range` of a buffer of `length` bytes that begins at `start`.
fn overlap(start: u64, length: usize, range: &Range<u64>) -> Range<usize> {
    let at = |offset: u64| offset.saturating_sub(start).min(length as u64) as usize;
    at(range.start)..at(range.end).max(at(range.start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_cut_to_the_range() {
        let data = Bytes::from_static(b"0123456789");
        assert_eq!(slice_to_range(&data, 100, &(0..1000)), "0123456789");
        assert_eq!(slice_to_range(&data, 100, &(103..106)), "345");
        assert_eq!(slice_to_range(&data, 100, &(95..101)), "0");
        assert_eq!(slice_to_range(&data, 100, &(200..300)), "");
    }
}

//! Reads chunks from this node's store, ahead of the client.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::FutureExt;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};

use super::ChunkReader;
use crate::fetch::heap::on_heap;
use crate::fetch::request::types::{BodyError, BodyPiece, BodyStream};
use crate::fetch::response::body::{overlap, slice_to_range};
use crate::splice::PartQueue;
use crate::store::{Slices, StoreError, StoredObject};

/// Single chunks that are read ahead of the client.
const READ_AHEAD_CHUNKS: usize = 2;
/// Batches of 1 MiB that are read ahead of those, each on a thread of its own.
const READ_AHEAD_BATCHES: usize = 3;

/// Yields each index, with its chunk if a batch has read it.
fn read_in_batches(
    object: Arc<StoredObject>,
    chunks: Range<u32>,
) -> BoxStream<'static, (u32, Option<Bytes>)> {
    let step = object.chunks_per_read();
    if chunks.len() <= step {
        return stream::iter(chunks.map(|index| (index, None))).boxed();
    }
    let end = chunks.end;
    let batches = stream::iter(chunks.step_by(step)).map(move |first| {
        let batch = first..end.min(first + step as u32);
        let read = object.read_ahead(batch.clone(), object.has_other_readers());
        read.map(move |mut read| stream::iter(batch.map(move |index| (index, read.remove(&index)))))
    });
    batches.buffered(READ_AHEAD_BATCHES).flatten().boxed()
}

impl ChunkReader {
    pub(super) fn stream_stored(
        self: Arc<Self>,
        object: Arc<StoredObject>,
        range: Range<u64>,
        parts: Option<PartQueue>,
    ) -> BodyStream {
        let chunks = self.list_chunks(&range);
        let end = chunks.end;
        let pieces = read_in_batches(Arc::clone(&object), chunks).map(move |(index, read)| {
            let bytes = range.start.max(self.chunk_start(index))
                ..range.end.min(self.chunk_start(index + 1));
            Arc::clone(&self).open_chunk(
                Arc::clone(&object),
                index..end,
                bytes,
                read,
                parts.clone(),
            )
        });
        Box::pin(pieces.buffered(READ_AHEAD_CHUNKS).try_flatten())
    }

    /// The bytes `range`, which lie in the first chunk of `wanted`. That chunk may be `read` already.
    async fn open_chunk(
        self: Arc<Self>,
        object: Arc<StoredObject>,
        wanted: Range<u32>,
        range: Range<u64>,
        read: Option<Bytes>,
        parts: Option<PartQueue>,
    ) -> Result<BodyStream, BodyError> {
        let start = self.chunk_start(wanted.start);
        if read.is_none()
            && let Some(parts) = parts
            && let Some(pages) = object.pages(wanted.start).await
        {
            let part = overlap(start, pages.bytes().len(), &range);
            // Chunks are read ahead, so the part is queued only when it is polled.
            return Ok(Box::pin(stream::once(async move { Ok(parts.push(pages, part)) })));
        }
        let data = match read {
            Some(data) => data,
            None if object.is_memory_short() => {
                return Ok(self.stream_slices(object, wanted, range));
            }
            None => self.read_stored(&object, wanted).await?,
        };
        Ok(Box::pin(stream::iter([Ok(slice_to_range(&data, start, &range))])))
    }

    /// Like [`ChunkReader::open_chunk`], but reads the bytes as the client takes them.
    fn stream_slices(
        self: Arc<Self>,
        object: Arc<StoredObject>,
        wanted: Range<u32>,
        range: Range<u64>,
    ) -> BodyStream {
        let start = self.chunk_start(wanted.start);
        let first = (self, range, Slices::default());
        Box::pin(stream::try_unfold(first, move |(reader, mut range, mut slices)| {
            let wanted = wanted.clone();
            let object = Arc::clone(&object);
            async move {
                if range.is_empty() {
                    return Ok(None);
                }
                let within = (range.start - start) as usize;
                let data = match object.read_slice(wanted.start, within, &mut slices).await {
                    Ok(slice) => slice_to_range(&slice, range.start, &range),
                    // Damaged or missing: the whole chunk is fetched.
                    Err(_) => {
                        slice_to_range(&reader.read_stored(&object, wanted).await?, start, &range)
                    }
                };
                if data.is_empty() {
                    return Err(BodyError::new("a chunk is shorter than its manifest says"));
                }
                range.start += data.len() as u64;
                Ok(Some((data, (reader, range, slices))))
            }
        }))
    }

    /// Reads the first chunk of `wanted`. The rest of the range is how far the reader may continue.
    async fn read_stored(&self, object: &StoredObject, wanted: Range<u32>) -> BodyPiece {
        let index = wanted.start;
        match object.read_chunk(index).await {
            Ok((data, _)) => Ok(data),
            Err(StoreError::NoChunk { .. }) => on_heap(|| self.fetch_chunk(object, wanted)).await,
            Err(StoreError::Corrupt { .. })
                if object.is_chunk_damaged(index) || self.inner.is_pinned(object) =>
            {
                on_heap(|| self.mend_chunk(object, index)).await
            }
            Err(error) => {
                self.is_damaged
                    .fetch_or(matches!(error, StoreError::Corrupt { .. }), Ordering::Relaxed);
                Err(BodyError::new(error))
            }
        }
    }
}

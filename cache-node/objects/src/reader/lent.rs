//! Reads chunks from the node that has lent their object.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::ready;
use futures::stream::{self, StreamExt};
use shoal_base::memory::MemoryUse;
use shoal_message::{BodyError, BodyStream};
use shoal_proto::limits::CHUNK_BYTES_MAX;
use shoal_swarm::Loan;
use tokio::sync::mpsc;

use super::ChunkReader;
use crate::response::body::slice_to_range;

/// Requests to the holder that are open or unread, if memory is spare. Each is for 1 MiB, which the
/// holder reads at once.
const BATCHES_AHEAD: usize = 3;

/// Fails a body once its holder has recalled the loan.
pub(super) fn end_at_recall(body: BodyStream, loan: Arc<Loan>) -> BodyStream {
    Box::pin(body.map(move |piece| {
        if loan.is_recalled() { Err(BodyError::new("the loan was recalled")) } else { piece }
    }))
}

impl ChunkReader {
    pub(super) fn stream_lent(self: Arc<Self>, loan: Arc<Loan>, range: Range<u64>) -> BodyStream {
        let budget = self.engine.store.memory_budget();
        let chunk_bytes = loan.manifest.head().chunk_size;
        let (step, ahead) = if budget.level().has_spare() {
            ((CHUNK_BYTES_MAX / chunk_bytes).max(1), BATCHES_AHEAD)
        } else {
            (1, 1)
        };
        let extra = budget.charge(MemoryUse::Spare, ahead as u64 * u64::from(step * chunk_bytes));
        let chunks = self.list_chunks(&range);
        let end = chunks.end;
        let batches = stream::iter(chunks.step_by(step as usize)).map(move |first| {
            let _counted = &extra;
            ready(self.fetch_lent(Arc::clone(&loan), first..end.min(first + step), range.clone()))
        });
        Box::pin(batches.buffered(ahead).flatten())
    }

    /// Fetches chunks in a task, so that a client's pause neither blocks the lane nor counts as a slow
    /// holder. Yields their bytes within `range`.
    fn fetch_lent(&self, loan: Arc<Loan>, indexes: Range<u32>, range: Range<u64>) -> BodyStream {
        let engine = Arc::clone(&self.engine);
        let mut start = self.chunk_start(indexes.start);
        let count = indexes.len();
        // There is room for all chunks, or for an error in place of the rest.
        let (sender, mut fetched) = mpsc::channel(count);
        self.engine.tasks.spawn("lent-chunks", async move {
            let accept = |chunk: Bytes| {
                drop(sender.try_send(Ok(slice_to_range(&chunk, start, &range))));
                start += chunk.len() as u64;
            };
            let ended = tokio::select! {
                ended = loan.fetch_chunks(indexes, accept) => ended.map_err(BodyError::new),
                () = engine.search.wait_until_slow(loan.holder.id) => Err(BodyError::new("the holder is slow")),
            };
            if let Err(error) = ended {
                drop(sender.try_send(Err(error)));
            }
        });
        // A task that is cancelled must not leave a gap in the body.
        let cancelled = stream::once(async { Err(BodyError::new("the node is stopping")) });
        let fetched = stream::poll_fn(move |context| fetched.poll_recv(context));
        Box::pin(fetched.chain(cancelled).take(count))
    }
}

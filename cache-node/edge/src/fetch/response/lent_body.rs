//! Streams an object that another node has lent. If the loan is recalled, or the holder fails or is slow,
//! the read path fetches and stores the object, and the response continues from that copy. If the origin
//! has changed the object or is down, the response returns to the holder.
//!
//! Invariant: every chunk matches the loan's manifest, whatever its source.

use std::ops::Range;
use std::sync::Arc;

use bytes::BytesMut;
use futures::stream::{self, StreamExt};
use shoal_proto::{ChunkHash, Manifest};
use shoal_swarm::Loan;
use tokio::sync::oneshot;

use super::body::slice_to_range;
use super::fetched::continue_after_error;
use super::missing_chunks::cut_chunk;
use crate::fetch::heap::on_heap;
use crate::fetch::request::remaining_range::RemainingRange;
use crate::fetch::request::types::{BodyError, BodyPiece, BodyStream, Extent, FetchRequest};
use crate::fetch::{Fetcher, FetcherState};

/// Chunks fetched ahead of the client.
const FETCH_AHEAD_CHUNKS: usize = 4;

/// A loan, and the request that replaces it.
pub(super) struct LentBody {
    pub(super) inner: Arc<FetcherState>,
    pub(super) request: FetchRequest,
    pub(super) loan: Arc<Loan>,
}

impl LentBody {
    /// The bytes `range`; all of them for `None`.
    pub(super) fn stream(self: Arc<Self>, range: Option<Range<u64>>) -> BodyStream {
        let length = self.loan.manifest.length();
        let size = u64::from(self.loan.manifest.head().chunk_size);
        let range = range.unwrap_or(0..length);
        let indexes = range.start / size..range.end.div_ceil(size);
        let whole_chunks = indexes.start * size..length.min(indexes.end * size);

        let loan = Arc::clone(&self.loan);
        let until_recall = self.read_from_holder(whole_chunks.clone()).map(move |chunk| {
            if loan.is_recalled() { Err(BodyError::new("the loan was recalled")) } else { chunk }
        });
        let body = Arc::clone(&self);
        let from_copy = move |rest, error| -> BodyStream {
            Box::pin(stream::once(on_heap(|| Arc::clone(&body).read_rest(rest, error))).flatten())
        };
        let from_holder = move |rest, _| self.read_from_holder(rest);
        let chunks =
            continue_after_error(Box::pin(until_recall), whole_chunks.clone(), Arc::new(from_copy));
        let chunks = continue_after_error(chunks, whole_chunks, Arc::new(from_holder));
        let numbered = stream::iter(indexes).zip(chunks);
        Box::pin(
            numbered.map(move |(index, chunk)| Ok(slice_to_range(&chunk?, index * size, &range))),
        )
    }

    /// Streams the chunks that cover `range`.
    fn read_from_holder(self: &Arc<Self>, range: Range<u64>) -> BodyStream {
        let (body, size) = (Arc::clone(self), u64::from(self.loan.manifest.head().chunk_size));
        let indexes = stream::iter(range.start / size..range.end.div_ceil(size));
        Box::pin(
            indexes.map(move |index| body.fetch_chunk(index as u32)).buffered(FETCH_AHEAD_CHUNKS),
        )
    }

    /// Fetches a chunk in a task, so that a client's pause neither blocks the lane nor counts as a slow
    /// holder.
    fn fetch_chunk(&self, index: u32) -> impl Future<Output = BodyPiece> + use<> {
        let (inner, loan) = (Arc::clone(&self.inner), Arc::clone(&self.loan));
        let (sender, fetched) = oneshot::channel();
        self.inner.tasks.spawn("lent-chunk", async move {
            let chunk = tokio::select! {
                chunk = loan.fetch_chunk(index) => chunk.map_err(BodyError::new),
                () = inner.wait_until_slow(loan.holder.id) => Err(BodyError::new("the holder is slow")),
            };
            drop(sender.send(chunk));
        });
        async { fetched.await.map_err(BodyError::new)? }
    }

    /// Reads the chunks in `rest` from a new copy, or from the origin if none can be stored.
    async fn read_rest(self: Arc<Self>, rest: Range<u64>, error: BodyError) -> BodyStream {
        tracing::debug!(%error, "a response continues without its loan");
        let manifest = Arc::clone(&self.loan.manifest);
        let request = FetchRequest { range: None, extent: Extent::Whole, ..self.request.clone() };
        let fetcher = Fetcher { inner: Arc::clone(&self.inner) };
        let copy = fetcher.read_for_repair(request, rest.clone()).await.ok().flatten();
        let copy = copy.unwrap_or_else(|| Box::pin(stream::iter([Err(error)])));
        let first = rest.start / u64::from(manifest.head().chunk_size);
        let at_origin =
            RemainingRange::new(&self.inner, &self.request, manifest.head().clone(), rest);
        verify_chunks(at_origin.resumable(copy, None), manifest, first as u32)
    }
}

/// Cuts a body that begins at chunk `first` into chunks. Fails at the first short or wrong chunk, so
/// the caller must stop after the last one that it needs.
fn verify_chunks(body: BodyStream, manifest: Arc<Manifest>, first: u32) -> BodyStream {
    let start = (body, BytesMut::new(), first);
    Box::pin(stream::try_unfold(start, move |(mut body, mut received, index)| {
        let (length, hash) = (manifest.chunk_length(index) as usize, manifest.hash(index));
        async move {
            let chunk = cut_chunk(&mut body, &mut received, length).await?;
            let Some(chunk) = chunk.filter(|it| Some(ChunkHash::from_chunk(it)) == hash) else {
                return Err(BodyError::new("the origin has changed the object"));
            };
            Ok(Some((chunk, (body, received, index + 1))))
        }
    }))
}

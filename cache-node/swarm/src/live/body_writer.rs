//! Splits a response of the origin into chunks for the [`ChunkWriter`]. Readers get the bytes as they
//! arrive. Several responses may fill different ranges of one object.
//!
//! Invariant: if a chunk's hash is known, for example from a lost filler, no later byte of the response
//! is used before that chunk has matched.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use shoal_base::clock;
use shoal_base::memory::TransferPace;
use shoal_proto::limits::UNKNOWN_LENGTH_BYTES_MAX;
use shoal_store::{SpillOutcome, SpilledChunk};

use super::Live;
use super::tail::{SPILL_LOST, Tail};
use super::writer::{ChunkWriter, WriteOutcome};

const OTHER_VERSION: &str = "the origin has another version of the object now";

/// Writes consecutive bytes into a growing object.
pub struct BodyWriter {
    live: Arc<Live>,
    /// The incomplete chunk.
    tail: Option<Tail>,
    /// A chunk's tail serves the readers until the chunk is stored.
    chunks: ChunkWriter<Tail>,
    position: u64,
    pace: TransferPace,
}

impl Live {
    /// Begins to write at `position`, which must be the start of a chunk.
    pub fn open_writer(self: &Arc<Self>, position: u64) -> BodyWriter {
        BodyWriter {
            live: Arc::clone(self),
            tail: None,
            chunks: ChunkWriter::new(self),
            position,
            pace: TransferPace::default(),
        }
    }
}

impl BodyWriter {
    /// The offset of the next byte.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Appends bytes. Waits only while too many chunks wait for the disk.
    ///
    /// # Errors
    /// When the body is too long, or a chunk is of another version or can be neither stored nor
    /// passed to a reader.
    pub async fn write(&mut self, mut piece: Bytes) -> Result<(), String> {
        let size = u64::from(self.live.head().chunk_size);
        let length_max = UNKNOWN_LENGTH_BYTES_MAX.max(self.live.head().length.unwrap_or(0));
        if self.position.saturating_add(piece.len() as u64) > length_max {
            return Err("longer than an object may be".to_owned());
        }
        while let Some(result) = self.chunks.take_result().now_or_never().flatten() {
            self.complete(result).await?;
        }
        self.pace.record(clock::monotonic(), piece.len() as u64);
        while !piece.is_empty() {
            let index = (self.position / size) as u32;
            let room = (size - self.position % size) as usize;
            let slice = piece.split_to(room.min(piece.len()));
            self.position += slice.len() as u64;
            let tail = self.tail.get_or_insert_with(|| self.live.open_tail());
            tail.receive(index, &slice, self.pace.bytes()).await;
            if slice.len() == room {
                self.store_tail(index).await?;
            }
        }
        Ok(())
    }

    /// Waits until all whole chunks so far are stored.
    ///
    /// # Errors
    /// As [`BodyWriter::write`].
    pub async fn settle(&mut self) -> Result<(), String> {
        while let Some(result) = self.chunks.take_result().await {
            self.complete(result).await?;
        }
        Ok(())
    }

    /// Stores all bytes, including a short last chunk, and returns the offset of their end.
    ///
    /// # Errors
    /// As [`BodyWriter::write`].
    pub async fn finish(mut self) -> Result<u64, String> {
        let index = self.position / u64::from(self.live.head().chunk_size);
        self.store_tail(index as u32).await?;
        self.settle().await?;
        Ok(self.position)
    }

    async fn store_tail(&mut self, index: u32) -> Result<(), String> {
        let Some(tail) = self.tail.take() else { return Ok(()) };
        if let Some(spilled) = tail.spilled(index) {
            self.settle().await?;
            return Box::pin(store_spilled(&self.live, index, &spilled, tail.bytes(index))).await;
        }
        let known = self.live.known_hash(index);
        let live = Arc::clone(&self.live);
        let check = move |hash| live.known_hash(index).is_none_or(|known| known == hash);
        if let Some(counted) = self.chunks.push(index, tail.bytes(index), tail, check).await
            && let Some(tail) = self.chunks.newest_tags().next()
        {
            tail.share(counted);
        }
        while (known.is_some() || self.chunks.is_full())
            && let Some(result) = self.chunks.take_result().await
        {
            self.complete(result).await?;
        }
        Ok(())
    }

    async fn complete(
        &self,
        (index, _tail, outcome): (u32, Tail, WriteOutcome),
    ) -> Result<(), String> {
        match outcome {
            WriteOutcome::Wrong => Err(OTHER_VERSION.to_owned()),
            WriteOutcome::Unwritten(data, hash) if !self.live.has_chunk(index) => {
                self.live.pass_chunk(index, data, hash).await.map_err(|error| error.to_string())
            }
            WriteOutcome::Written | WriteOutcome::Unwritten(..) => Ok(()),
        }
    }
}

/// Stores a chunk whose start is on disk already.
async fn store_spilled(
    live: &Arc<Live>,
    index: u32,
    spilled: &Arc<SpilledChunk>,
    rest: Bytes,
) -> Result<(), String> {
    let checked = Arc::clone(live);
    let check = move |data: &[u8], hash| {
        checked.known_hash(index).is_none_or(|known| known == hash)
            && checked.check_pieces(index, data).is_ok()
    };
    match spilled.complete_with(rest, check).await {
        SpillOutcome::Written(is_new) => live.on_chunk(index, is_new),
        SpillOutcome::Unwritten(..) if live.has_chunk(index) => {}
        SpillOutcome::Unwritten(data, hash) => {
            live.pass_chunk(index, data, hash).await.map_err(|error| error.to_string())?;
        }
        SpillOutcome::Wrong => return Err(OTHER_VERSION.to_owned()),
        SpillOutcome::Lost => return Err(SPILL_LOST.to_owned()),
    }
    Ok(())
}

//! The received part of an incomplete chunk, so that readers of a growing object need not wait for
//! the whole chunk.
//!
//! Invariants: if a chunk's hash is known, no reader gets its bytes before they were verified. A
//! chunk that is being stored is in memory only once.
//!
//! If the budget for memory grants a fill no whole chunk, the tail is [spilled](SpilledChunk), and only
//! its end stays in memory.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use shoal_base::memory::{MemoryShare, MemoryUse};
use shoal_proto::limits::SMALL_OBJECT_BYTES_MAX;
use shoal_proto::manifest::chunk_length;
use shoal_store::{ChunkBuffer, SpilledChunk};

use super::Live;

/// Most bytes of an incomplete chunk that a reader gets at a time, since each reader gets its own
/// copy. Readers share a complete chunk of up to this size.
const TAIL_COPY_BYTES_MAX: usize = 64 * 1024;
/// The bytes of a tail that the share of its fetch covers. From this size on, it is an extra or spilled.
const TAIL_BYTES_MAX: usize = 40 * 1024;

pub(super) const SPILL_LOST: &str = "the disk has lost the start of a chunk";

/// A chunk of which a piece has arrived.
#[derive(Default)]
pub(super) struct IncompleteChunk {
    chunk: u32,
    /// The start of the chunk, if it is on disk.
    spilled: Option<Arc<SpilledChunk>>,
    /// The offset of `bytes` in the chunk.
    spilled_bytes: usize,
    /// Counts `bytes`, if they may grow to the whole chunk.
    extra: Option<MemoryShare>,
    bytes: ChunkBuffer,
    /// Replaces `bytes` once the chunk is complete, and shares its buffer with the store: with
    /// hundreds of concurrent fills, a copy per fill would take most of a node's memory.
    whole: Bytes,
    /// Whether readers may read the chunk before it is complete.
    is_readable: bool,
    /// Whether `whole` is charged to the store's memory limit. Only then may slow readers keep it.
    is_counted: bool,
    /// The last piece, if it is too large for one copy. Only fast responses have such pieces.
    large_piece: Bytes,
}

impl IncompleteChunk {
    fn arrived(&self) -> &[u8] {
        if self.whole.is_empty() { self.bytes.as_slice() } else { &self.whole }
    }

    /// `length` is the expected length of the whole chunk, or 0. The store copies a small object's
    /// chunks, and keeps the buffers of others.
    fn append(&mut self, piece: &Bytes, length: usize, is_small_object: bool) {
        if self.arrived().is_empty() {
            if is_small_object && piece.len() == length {
                self.whole = piece.clone();
                return;
            }
            let is_granted = self.extra.is_some() || length <= TAIL_BYTES_MAX;
            self.bytes = ChunkBuffer::with_capacity(if is_granted { length } else { 0 });
        }
        if !self.whole.is_empty() {
            self.bytes = ChunkBuffer::copy_from(&std::mem::take(&mut self.whole));
        }
        if self.extra.is_none() {
            self.bytes.reserve_exact(piece.len());
        }
        self.bytes.extend_from_slice(piece);
        self.large_piece =
            if piece.len() > TAIL_COPY_BYTES_MAX { piece.clone() } else { Bytes::new() };
    }

    /// The bytes from offset `from` on, if a reader can have them without a copy.
    fn share_from(&self, from: usize) -> Option<Bytes> {
        let is_shared = self.is_counted || (1..=TAIL_COPY_BYTES_MAX).contains(&self.whole.len());
        let last = if is_shared { &self.whole } else { &self.large_piece };
        let within = from.checked_sub(self.spilled_bytes + self.arrived().len() - last.len())?;
        (within < last.len()).then(|| last.slice(within..))
    }
}

/// The chunk that one origin fetch is currently receiving; removed on drop. Several fetches may
/// receive pieces of one object at the same time.
pub(crate) struct Tail {
    live: Arc<Live>,
    number: u64,
}

impl Live {
    /// Registers a chunk that arrives from the origin.
    pub(crate) fn open_tail(self: &Arc<Self>) -> Tail {
        let number = self.next_tail.fetch_add(1, Ordering::Relaxed);
        self.tails.lock().insert(number, IncompleteChunk::default());
        Tail { live: self.clone(), number }
    }

    /// Returns up to `bytes_max` received bytes of `chunk` from offset `from`. If the disk has lost
    /// them, the object fails.
    pub async fn read_tail(&self, chunk: u32, from: usize, bytes_max: usize) -> Option<Bytes> {
        if let Some(bytes) = self.tail_from(chunk, from, bytes_max) {
            return Some(bytes);
        }
        let has_it = |tail: &&IncompleteChunk| {
            tail.is_readable && tail.chunk == chunk && from < tail.spilled_bytes
        };
        let spilled = self.tails.lock().values().find(has_it)?.spilled.clone()?;
        let bytes = spilled.read_spilled(from, bytes_max.min(TAIL_COPY_BYTES_MAX)).await;
        if bytes.is_none() {
            self.fail(SPILL_LOST);
        }
        bytes
    }

    /// Like [`Live::read_tail`], for the bytes that are in memory.
    pub(crate) fn tail_from(&self, chunk: u32, from: usize, bytes_max: usize) -> Option<Bytes> {
        let may_share = bytes_max >= self.head().chunk_size as usize;
        let shared = if may_share { self.share_tail(chunk, from) } else { None };
        shared.or_else(|| self.copy_tail(chunk, from, bytes_max.min(TAIL_COPY_BYTES_MAX)))
    }

    fn share_tail(&self, chunk: u32, from: usize) -> Option<Bytes> {
        let tails = self.tails.lock();
        let mut readable = tails.values().filter(|tail| tail.is_readable && tail.chunk == chunk);
        readable.find_map(|tail| tail.share_from(from))
    }

    fn copy_tail(&self, chunk: u32, from: usize, bytes_max: usize) -> Option<Bytes> {
        self.with_tail(chunk, |start, arrived| {
            let from = from.checked_sub(start)?;
            let end = arrived.len().min(from.saturating_add(bytes_max));
            (from < end).then(|| Bytes::copy_from_slice(&arrived[from..end]))
        })
    }

    /// How many bytes of an incomplete chunk readers may get.
    pub(crate) fn tail_length(&self, chunk: u32) -> usize {
        self.with_tail(chunk, |start, arrived| start + arrived.len())
    }

    /// Finds the longest readable beginning of a chunk, from the origin or from pieces. Calls `read` with
    /// the offset and the bytes of its piece in memory.
    fn with_tail<T>(&self, chunk: u32, read: impl FnOnce(usize, &[u8]) -> T) -> T {
        let tails = self.tails.lock();
        let starts = self.chunk_starts.lock();
        let readable = tails.values().filter(|tail| tail.is_readable && tail.chunk == chunk);
        let pieced = starts.get(&chunk).map(|start| (0, start.as_slice()));
        let all = readable.map(|tail| (tail.spilled_bytes, tail.arrived())).chain(pieced);
        let (start, arrived) =
            all.max_by_key(|(start, arrived)| start + arrived.len()).unwrap_or_default();
        read(start, arrived)
    }

    /// The length of a chunk in bytes; 0 while the object's length is unknown.
    pub(super) fn known_length(&self, chunk: u32) -> usize {
        let head = self.head();
        head.length.map_or(0, |length| chunk_length(length, head.chunk_size, chunk) as usize)
    }
}

impl Tail {
    fn change<T>(&self, chunk: u32, change: impl FnOnce(&mut IncompleteChunk) -> T) -> T {
        let mut tails = self.live.tails.lock();
        let tail = tails.entry(self.number).or_default();
        if tail.chunk != chunk {
            *tail = IncompleteChunk { chunk, ..IncompleteChunk::default() };
        }
        change(tail)
    }

    /// Like [`Tail::push`], within the memory that the budget grants a fill of this pace.
    pub(super) async fn receive(&self, chunk: u32, piece: &Bytes, paced_bytes: u64) {
        let budget = self.live.memory_budget();
        let known_length = self.live.known_length(chunk);
        let length =
            if known_length > 0 { known_length } else { self.live.head().chunk_size as usize };
        let (is_over, arrived_bytes) = self.change(chunk, |tail| {
            let held_bytes = tail.arrived().len() + piece.len();
            let is_long = held_bytes.max(known_length) > TAIL_BYTES_MAX || chunk > 0;
            if is_long && tail.extra.is_none() && tail.spilled.is_none() {
                tail.extra = budget.try_extra(length as u64, paced_bytes);
            }
            (tail.extra.is_none() && held_bytes > TAIL_BYTES_MAX, tail.spilled_bytes + held_bytes)
        });
        self.push(chunk, piece);
        if is_over && arrived_bytes < length && Box::pin(self.spill(chunk)).await.is_none() {
            // A body of unknown length is spilled once it is certain to need a file.
            let may_spill_later = known_length == 0 && arrived_bytes <= TAIL_COPY_BYTES_MAX;
            if !may_spill_later {
                let extra = Some(budget.charge(MemoryUse::Spare, length as u64));
                self.change(chunk, |tail| tail.extra = extra);
            }
        }
    }

    /// Moves most of the tail from memory to disk. Readers get it from `whole` meanwhile.
    async fn spill(&self, chunk: u32) -> Option<()> {
        // Pieces are compared with the start of the tail.
        if self.live.chunk_starts.lock().contains_key(&chunk) {
            return None;
        }
        let data = self.bytes(chunk);
        let spilled = match self.spilled(chunk) {
            Some(spilled) => spilled,
            None => self.live.begin_spill(chunk, data.len()).await?,
        };
        let count = spilled.append_blocks(data.clone()).await;
        (count > 0).then(|| {
            self.change(chunk, |tail| {
                tail.spilled = Some(spilled);
                tail.spilled_bytes += count;
                tail.whole = Bytes::new();
                tail.bytes = ChunkBuffer::copy_from(&data[count..]);
            });
        })
    }

    /// The start of the chunk, if it is on disk. [`Tail::bytes`] then returns only the rest.
    pub(super) fn spilled(&self, chunk: u32) -> Option<Arc<SpilledChunk>> {
        self.change(chunk, |tail| tail.spilled.clone())
    }

    /// Appends received bytes to a chunk. Readers get them at once, unless the chunk's hash is
    /// known or they contradict its pieces: then readers get the chunk only if it is verified.
    pub(crate) fn push(&self, chunk: u32, piece: &Bytes) {
        let head = self.live.head();
        let is_small_object = head.length.is_some_and(|length| length <= SMALL_OBJECT_BYTES_MAX);
        // A body of unknown length that has filled one chunk will probably fill the next.
        let is_long = head.length.is_none() && chunk > 0;
        let length = if is_long { head.chunk_size as usize } else { self.live.known_length(chunk) };
        let shown = self.live.known_hash(chunk).is_none();
        self.change(chunk, |tail| {
            tail.append(piece, length, is_small_object);
            let agrees = match tail.spilled {
                Some(_) => !self.live.chunk_starts.lock().contains_key(&chunk),
                None => self.live.agrees_with_pieces(chunk, tail.arrived()),
            };
            tail.is_readable = shown && agrees;
        });
        self.live.wake_readers();
    }

    /// Lets readers share the complete chunk, which the store now counts.
    pub(super) fn share(&self, counted: Bytes) {
        if let Some(tail) = self.live.tails.lock().get_mut(&self.number) {
            tail.whole = counted;
            tail.is_counted = true;
            tail.extra = None;
        }
    }

    /// Returns the chunk's bytes for storing. They also stay in the tail, since readers may be in
    /// the middle of the chunk until the store can serve it.
    pub(crate) fn bytes(&self, chunk: u32) -> Bytes {
        let mut tails = self.live.tails.lock();
        let Some(tail) = tails.get_mut(&self.number).filter(|tail| tail.chunk == chunk) else {
            return Bytes::new();
        };
        if tail.whole.is_empty() {
            tail.large_piece = Bytes::new();
            tail.whole = std::mem::take(&mut tail.bytes).freeze();
        }
        tail.whole.clone()
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        let mut tails = self.live.tails.lock();
        tails.remove(&self.number);
    }
}

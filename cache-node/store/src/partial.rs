//! An object being filled by one writer while any number of readers follow.
//!
//! Invariants: a chunk is readable only after it was written. The object appears in the catalog
//! only after all its data is written. All bytes on disk are reserved first. If the object is
//! dropped without [`PartialObject::finish`], its space is freed. Data that a failed sync may have
//! lost is never reported as stored, even if a later sync succeeds. Memory use is bounded: hashes,
//! and bodies that are too small for a file.

mod file;
pub(super) mod pass_through;
mod spill;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use shoal_base::memory::{MemoryBudget, MemoryShare, MemoryUse};
use shoal_proto::limits::SMALL_OBJECT_BYTES_MAX;
use shoal_proto::{ChunkHash, Manifest, ObjectHead};

pub use self::file::ChunkWrite;
use self::file::FileTurns;
use self::pass_through::PassThrough;
pub use self::pass_through::ReadPosition;
pub use self::spill::{SpillOutcome, SpilledChunk};
use super::body::{Body, Reclaim};
use super::budget::Reservation;
use super::catalog_row::{BodyLocation, BodyRow, has_own_file};
use super::chunk_buffer::ChunkBuffer;
use super::error::{Full, Result, StoreError};
use super::finish_queue::DiskSpace;
use super::memory::{CachedManifest, copy_header_values};
use super::object::StoredObject;
use super::shared::StoreState;
use super::written::WrittenChunks;
use super::{Store, charge, lock};

/// How much is evicted if the disk is too full for an object's row, in bytes.
const ROW_ROOM_BYTES: u64 = 1024 * 1024;
/// The memory of an object being filled, besides its chunks, in bytes.
pub(super) const PARTIAL_BYTES: u64 = 2 * 1024;

/// An object being filled. Dropping the last reference abandons it.
#[derive(Debug)]
pub struct PartialObject {
    pub(super) shared: Arc<StoreState>,
    head: Arc<ObjectHead>,
    pub(super) body: Arc<Body>,
    state: Mutex<PartialState>,
    file: Mutex<FileState>,
    turns: FileTurns,
    finish_turn: Mutex<()>,
    may_finish_late: AtomicBool,
    pub(super) passing: PassThrough,
    _share: MemoryShare,
}

#[derive(Debug)]
struct PartialState {
    written: WrittenChunks,
    reservation: Reservation,
    /// The whole body, if it is too small for a file. Dropped once it is cheap to read from the pack.
    inline: Option<Bytes>,
    /// The chunks so far, if the object will be borrowed.
    borrowed: Option<BTreeMap<u32, Bytes>>,
    /// A chunk that could not be read or synced.
    damaged: Option<u32>,
    done: Option<Arc<StoredObject>>,
}

/// The state of the file before and during writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileState {
    NotCreated,
    /// Space is allocated as the file grows.
    Growing,
    /// Space was allocated in advance.
    Preallocated,
}

impl Store {
    /// Begins to fill an object. A known length is reserved at once, evicting other objects if
    /// necessary; an unknown length is reserved as the object grows.
    ///
    /// # Errors
    /// [`StoreError::NoRoom`] if it does not fit even after evicting everything that is not in use;
    /// [`StoreError::Invalid`] if the head exceeds the limits.
    pub async fn begin(&self, head: ObjectHead) -> Result<Arc<PartialObject>> {
        let shared = &self.shared;
        let written = WrittenChunks::new(&head)?;
        shared.check_health(head.key)?;
        if shared.memory_level().is_exhausted() {
            return Err(shared.full(head.length.unwrap_or(0), Full::Memory));
        }
        let whole_bytes = head.length.map(|length| charge::for_object(&head, length));
        let reservation = shared.reserve(whole_bytes.unwrap_or(charge::for_head(&head))).await?;
        PartialObject::new(shared, head, written, reservation)
    }

    /// Begins to receive an object for which [`Store::should_borrow`] is true.
    ///
    /// # Errors
    /// As [`Store::begin`].
    pub fn begin_borrowed(&self, head: ObjectHead) -> Result<Arc<PartialObject>> {
        // If the owner refuses the object, this disk must take it.
        self.shared.check_health(head.key)?;
        let written = WrittenChunks::new(&head)?;
        let nothing = self.shared.budget.empty_reservation();
        let partial = PartialObject::new(&self.shared, head, written, nothing)?;
        lock(&partial.state).borrowed = Some(BTreeMap::new());
        Ok(partial)
    }

    /// Stores a small object whose `chunks` the caller has verified.
    ///
    /// # Errors
    /// As [`Store::begin`] and [`PartialObject::finish`].
    pub(crate) async fn put_whole(
        &self,
        manifest: &Manifest,
        chunks: &[Bytes],
    ) -> Result<Arc<StoredObject>> {
        let partial = self.begin(manifest.head().clone()).await?;
        for ((index, chunk), hash) in (0..).zip(chunks).zip(manifest.hashes()) {
            partial.put_chunk(index, chunk.clone(), *hash).await?;
        }
        partial.finish(manifest.length()).await
    }

    /// Begins to receive an object that cannot be stored because of `error`: it passes through
    /// memory.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if the head exceeds the limits.
    pub fn begin_unstored(
        &self,
        head: ObjectHead,
        error: &StoreError,
    ) -> Result<Arc<PartialObject>> {
        let written = WrittenChunks::new(&head)?;
        let nothing = self.shared.budget.empty_reservation();
        let partial = PartialObject::new(&self.shared, head, written, nothing)?;
        partial.stop_storing(error);
        Ok(partial)
    }
}

impl PartialObject {
    fn new(
        shared: &Arc<StoreState>,
        mut head: ObjectHead,
        written: WrittenChunks,
        reservation: Reservation,
    ) -> Result<Arc<Self>> {
        copy_header_values(&mut head.headers);
        let body = shared.new_body(reservation.bytes())?;
        let state = PartialState {
            written,
            reservation,
            inline: None,
            borrowed: None,
            damaged: None,
            done: None,
        };
        Ok(Arc::new(Self {
            shared: Arc::clone(shared),
            head: Arc::new(head),
            body,
            state: Mutex::new(state),
            file: Mutex::new(FileState::NotCreated),
            turns: FileTurns::default(),
            finish_turn: Mutex::default(),
            may_finish_late: AtomicBool::new(false),
            passing: PassThrough::default(),
            _share: shared.memory_budget().charge(MemoryUse::Fetches, PARTIAL_BYTES),
        }))
    }

    /// The response head.
    pub fn head(&self) -> &Arc<ObjectHead> {
        &self.head
    }

    /// The node's budget for the memory of transfers.
    pub fn memory_budget(&self) -> &MemoryBudget {
        self.shared.memory_budget()
    }

    /// The length of a chunk; that of a whole chunk while the body's length is unknown.
    pub(super) fn written_length(&self, index: u32) -> u32 {
        lock(&self.state).written.chunk_length(index)
    }

    /// Returns a chunk that is only in this object's memory.
    pub(super) fn find_held_chunk(&self, index: u32) -> Option<Bytes> {
        let state = lock(&self.state);
        let borrowed = state.borrowed.as_ref().and_then(|chunks| chunks.get(&index));
        let held = borrowed.or(if index == 0 { state.inline.as_ref() } else { None }).cloned();
        drop(state);
        held.or_else(|| self.passing.chunk(index))
    }

    /// The hash of a chunk that was received.
    pub fn hash(&self, index: u32) -> Option<ChunkHash> {
        lock(&self.state).written.hash(index)
    }

    /// Whether chunk `index` can be read from disk or memory.
    pub fn has_chunk(&self, index: u32) -> bool {
        self.hash(index).is_some() && !self.passing.has_dropped(index)
    }

    /// The number of chunks from the start that were received.
    pub fn chunks_in_order(&self) -> u32 {
        lock(&self.state).written.count_in_order()
    }

    #[cfg(test)]
    pub(super) fn chunks_written(&self) -> u32 {
        lock(&self.state).written.count()
    }

    /// Whether the chunk is missing. Fails if a chunk of this length does not fit into the body at
    /// `index`.
    pub(super) fn lacks(&self, index: u32, bytes: usize) -> Result<bool> {
        let state = lock(&self.state);
        let lacks = state.written.hash(index).is_none();
        if lacks {
            state.written.check(index, bytes)?;
        }
        Ok(lacks)
    }

    /// Creates the manifest after all chunks are known.
    pub(super) fn manifest(&self, length: u64) -> Result<Manifest> {
        let key = self.head.key;
        let hashes = lock(&self.state).written.complete(length);
        let hashes = hashes.map_err(|chunk| StoreError::Incomplete { key, chunk })?;
        Ok(Manifest::new(Arc::clone(&self.head), length, hashes)?)
    }

    /// Writes a chunk that has this verified hash; returns false if it is here already. Chunks may
    /// arrive in any order and repeatedly.
    ///
    /// # Errors
    /// [`StoreError::NoRoom`] if a body of unknown length outgrows the budget; continue without
    /// storing it. [`StoreError::Invalid`] if the chunk does not fit into the body.
    pub async fn put_chunk(
        self: &Arc<Self>,
        index: u32,
        data: Bytes,
        hash: ChunkHash,
    ) -> Result<bool> {
        if !self.lacks(index, data.len())? {
            return Ok(false);
        }
        match self.put_once(index, data.clone(), hash).await {
            Err(error) if error.is_disk_full() => {
                let is_new = *lock(&self.file) == FileState::NotCreated;
                let reserved_length = if is_new { self.head.length } else { None };
                let needed_bytes = reserved_length.unwrap_or(data.len() as u64);
                self.shared.free_disk_space(needed_bytes).await?;
                self.put_once(index, data, hash).await
            }
            put => put,
        }
    }

    async fn put_once(self: &Arc<Self>, index: u32, data: Bytes, hash: ChunkHash) -> Result<bool> {
        let bytes = data.len() as u64;
        let growth = self.reserve_growth(index, bytes).await?;
        let keep =
            |chunks: &mut BTreeMap<_, _>| chunks.insert(index, self.shared.copy_counted(&data));
        if lock(&self.state).borrowed.as_mut().map(keep).is_some() {
            return Ok(self.record(index, data.len(), hash, growth));
        }
        // `lacks` has ensured that a first chunk this short is the whole body.
        if index == 0 && !has_own_file(bytes) {
            // Copied, since it may be a slice of a much larger buffer.
            lock(&self.state).inline = Some(Bytes::copy_from_slice(&data));
            return Ok(self.record(index, data.len(), hash, growth));
        }
        let partial = Arc::clone(self);
        let write = move |shared: &Arc<StoreState>| {
            let data = shared.disk.bodies.buffers.count(ChunkBuffer::copy_from(&data));
            ChunkWrite { partial, index, data, growth }.run(hash)
        };
        self.shared.run("store-write", write).await
    }

    /// Where a chunk begins in the object's file.
    pub(super) fn offset(&self, index: u32) -> u64 {
        u64::from(index) * u64::from(self.head.chunk_size)
    }

    /// Reads a chunk that was received. Chunks in memory are returned without waiting.
    ///
    /// # Errors
    /// [`StoreError::NoChunk`] if the chunk was not received; [`StoreError::Corrupt`] if the disk
    /// returned other data, in which case the object cannot be finished.
    pub async fn read_chunk(self: &Arc<Self>, index: u32) -> Result<Bytes> {
        if let Some(held) = self.find_held_chunk(index) {
            return Ok(held);
        }
        if !self.has_chunk(index) {
            return Err(StoreError::NoChunk { key: self.head.key, chunk: index });
        }
        if let Some(chunk) = self.shared.disk.memory.chunk(self.body.id(), index) {
            return Ok(chunk);
        }
        self.note_cached(index);
        let done = lock(&self.state).done.clone();
        if let Some(done) = done {
            return done.read_chunk(index).await.map(|(chunk, _)| chunk);
        }
        let partial = Arc::clone(self);
        self.shared.run("store-read", move |_| partial.read_blocking(index)).await
    }

    /// Lets [`PartialObject::finish`] wait a few milliseconds for other objects, if the body is
    /// too small for a file. This saves CPU time when many objects are stored.
    pub fn allow_late_finish(&self) {
        self.may_finish_late.store(true, Ordering::Relaxed);
    }

    /// Makes the object available and replaces an older one with the same key, whose readers
    /// continue. `length` is the length of the body. Repeated calls return the same object.
    ///
    /// # Errors
    /// [`StoreError::Incomplete`] if a chunk is missing; [`StoreError::Invalid`] if length and head
    /// disagree; [`StoreError::NoRoom`] if the disk is full; [`StoreError::NotStored`] if the disk
    /// refused a chunk.
    pub(crate) async fn finish(self: &Arc<Self>, length: u64) -> Result<Arc<StoredObject>> {
        if let Some(reason) = self.passing.reason() {
            return Err(StoreError::NotStored { key: self.head.key, reason });
        }
        let borrowed = lock(&self.state).borrowed.as_ref().map(|it| it.values().cloned().collect());
        if let Some(chunks) = borrowed {
            return Ok(self.shared.keep_borrowed(self.manifest(length)?, chunks));
        }
        match self.finish_once(length).await {
            Err(error) if error.is_disk_full() && lock(&self.state).damaged.is_none() => {
                self.shared.free_disk_space(ROW_ROOM_BYTES).await?;
                self.finish_once(length).await
            }
            finished => finished,
        }
    }

    async fn finish_once(self: &Arc<Self>, length: u64) -> Result<Arc<StoredObject>> {
        if self.may_finish_late.load(Ordering::Relaxed) && !has_own_file(length) {
            let partial = Arc::clone(self);
            let finish = move |space: DiskSpace| partial.finish_blocking(length, space);
            if let Some(finished) = self.shared.finish_in_batch(length, finish).await {
                return finished;
            }
        }
        let partial = Arc::clone(self);
        let finish = move |_: &Arc<StoreState>| partial.finish_blocking(length, DiskSpace::Unknown);
        self.shared.run("store-finish", finish).await
    }

    /// Records a chunk that can be read now; false if another writer was faster.
    pub(super) fn record(
        &self,
        index: u32,
        bytes: usize,
        hash: ChunkHash,
        growth: Reservation,
    ) -> bool {
        let mut state = lock(&self.state);
        let is_new = state.written.record(index, bytes, hash);
        if is_new {
            self.body.grow(growth.bytes());
            state.reservation.merge(growth);
        }
        is_new
    }

    fn read_blocking(&self, index: u32) -> Result<Bytes> {
        let key = self.head.key;
        let (hash, length) = {
            let written = &lock(&self.state).written;
            (written.hash(index), written.chunk_length(index))
        };
        let hash = hash.ok_or(StoreError::NoChunk { key, chunk: index })?;
        let read = self.body.read(index, self.offset(index), length, hash);
        read.map_err(|fault| {
            fault.into_error(|reason| {
                self.shared.metrics.corrupt_chunks.inc();
                lock(&self.state).damaged = Some(index);
                StoreError::Corrupt { key, chunk: index, reason }
            })
        })
    }

    fn finish_blocking(&self, length: u64, space: DiskSpace) -> Result<Arc<StoredObject>> {
        self.commit(length, space).map_err(|error| error.while_writing(&self.shared.dir, length))
    }

    fn commit(&self, length: u64, space: DiskSpace) -> Result<Arc<StoredObject>> {
        let _turn = lock(&self.finish_turn);
        let inline = {
            let state = lock(&self.state);
            if let Some(done) = &state.done {
                return Ok(Arc::clone(done));
            }
            if let Some(chunk) = state.damaged {
                let reason = "it could not be read or synced while being filled".to_owned();
                return Err(StoreError::Corrupt { key: self.head.key, chunk, reason });
            }
            if length == 0 { Some(Bytes::new()) } else { state.inline.clone() }
        };
        let shared = Arc::clone(&self.shared);
        let body = Arc::clone(&self.body);
        let described = CachedManifest::new(self.manifest(length)?);
        if space == DiskSpace::Unknown {
            shared.check_disk(inline.as_ref().map_or(0, |body| body.len() as u64))?;
        }
        let is_protected =
            shared.table.lock_key(&self.head.key).entry().is_some_and(|it| it.is_protected);
        if inline.is_none() && (length > SMALL_OBJECT_BYTES_MAX || is_protected) {
            self.sync()?;
        }
        let mut reservation = lock(&self.state).reservation.take();
        let stored = shared.commit(&described, &body, inline.as_deref(), None, &mut reservation);
        let mut state = lock(&self.state);
        // The reservation is empty unless the commit failed.
        state.reservation.merge(reservation);
        stored?;
        if let Some(inline) = inline.filter(|body| !body.is_empty()) {
            if shared.allows_cached_read(length, body.slot()) {
                shared.disk.memory.offer_chunk(body.id(), 0, &inline);
                state.inline = None;
            } else {
                shared.disk.memory.put_chunk(body.id(), 0, inline);
            }
        }
        let object =
            Arc::new(StoredObject { shared, described, body, absent: None, borrowed: None });
        state.done = Some(Arc::clone(&object));
        Ok(object)
    }
}

impl Drop for PartialObject {
    fn drop(&mut self) {
        let mut state = lock(&self.state);
        if state.done.is_none() && *lock(&self.file) != FileState::NotCreated {
            self.body.free_after_use(Reclaim {
                body: BodyRow { file: self.body.id(), place: BodyLocation::File },
                chunks: state.written.chunks_end(),
                reservation: state.reservation.take(),
                is_deleted: false,
            });
        }
    }
}

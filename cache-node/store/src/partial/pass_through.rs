//! Chunks of an object that cannot be stored: they stay in memory until all readers of the running
//! transfer have received them.
//!
//! Invariants: at most [`HELD_CHUNKS_MAX`] chunks per writer are held, plus one for which a reader
//! waits. No chunk is dropped that a local reader still needs, so the origin is read at the speed
//! of the slowest reader. The edge limits how long a client may pause. This module knows neither
//! the disk nor the budget.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use shoal_proto::{ChunkHash, Manifest};
use tokio::sync::Notify;

use super::PartialObject;
use crate::error::{Result, StoreError};
use crate::lock;

/// Most chunks of one object in memory; more than a follower receives in one stream. Without spare
/// memory, it is one.
const HELD_CHUNKS_MAX: usize = 8;
/// How long to wait for an expected reader, or for other nodes to fetch a chunk.
const READER_WAIT: Duration = Duration::from_secs(5);
/// The bytes of a growing object that stay in the memory cache for each of its readers, or without any.
pub(crate) const CACHED_BYTES_PER_READER: usize = 32 * 1024 * 1024;

/// The chunks of one object that are held in memory, and their readers.
#[derive(Debug, Default)]
pub(crate) struct PassThrough {
    window: Mutex<PassThroughWindow>,
    moved: Notify,
}

#[derive(Debug, Default)]
struct PassThroughWindow {
    /// Why the object is not stored; `None` while it is.
    reason: Option<String>,
    held: BTreeMap<u32, BufferedChunk>,
    dropped: BTreeSet<u32>,
    /// The chunk that each reader needs next.
    readers: BTreeMap<u64, u32>,
    last_reader: u64,
    /// Number of expected readers that have not begun.
    expected: u32,
    /// Other nodes fetch chunks from here.
    has_followers: bool,
    /// Other nodes have fetched nothing for [`READER_WAIT`], so they are ignored.
    ignores_followers: bool,
    /// The chunks that were added to the memory cache, the oldest first.
    cached: VecDeque<u32>,
}

#[derive(Debug)]
struct BufferedChunk {
    data: Bytes,
    /// Another node has fetched the chunk.
    sent: bool,
}

/// A reader's position in an object; the chunks before it may be dropped.
#[derive(Debug)]
pub struct ReadPosition {
    object: Arc<PartialObject>,
    reader: u64,
}

impl ReadPosition {
    /// Records that the reader needs no chunk before this one.
    pub fn advance(&self, chunk: u32) {
        let passing = &self.object.passing;
        let before = lock(&passing.window).readers.insert(self.reader, chunk);
        if before != Some(chunk) {
            passing.moved.notify_waiters();
        }
    }
}

impl Drop for ReadPosition {
    fn drop(&mut self) {
        self.object.passing.change(|window| window.readers.remove(&self.reader));
    }
}

impl PassThroughWindow {
    /// The first chunk that a local reader needs.
    fn first_needed(&self) -> u32 {
        match (self.expected, self.readers.values().min()) {
            (0, Some(first)) => *first,
            (0, None) if self.has_followers => u32::MAX,
            (0, None) | (1.., _) => 0,
        }
    }

    /// Whether the chunk can be added: there is room, or a reader waits for exactly this chunk. Chunks
    /// with a higher index do not count against the limit, since readers need this one first.
    fn admits(&mut self, index: u32, held_max: usize) -> bool {
        let waited_for = !self.readers.is_empty() && index == self.first_needed();
        while self.held.len() >= held_max && self.drop_one() {}
        waited_for || self.held.range(..index).count() < held_max
    }

    /// Drops the first chunk that no reader needs; false if all are needed.
    fn drop_one(&mut self) -> bool {
        let first_needed = self.first_needed();
        let has_followers = self.has_followers;
        let unneeded = |(index, held): (&u32, &BufferedChunk)| {
            (*index < first_needed && (held.sent || !has_followers)).then_some(*index)
        };
        let Some(index) = self.held.iter().find_map(unneeded) else { return false };
        self.held.remove(&index);
        self.dropped.insert(index);
        true
    }
}

impl PassThrough {
    /// Why the object is not stored; `None` while it is.
    pub(crate) fn reason(&self) -> Option<String> {
        lock(&self.window).reason.clone()
    }

    /// Returns a chunk from memory.
    pub(crate) fn chunk(&self, index: u32) -> Option<Bytes> {
        lock(&self.window).held.get(&index).map(|held| held.data.clone())
    }

    /// Whether the chunk was dropped from memory.
    pub(crate) fn has_dropped(&self, index: u32) -> bool {
        lock(&self.window).dropped.contains(&index)
    }

    /// Records a chunk in the memory cache, and returns the older ones that the cache should drop. One
    /// large download thus neither fills the cache nor needs new pages for every chunk.
    pub(crate) fn rotate_cached(&self, index: u32, chunk_size: u32) -> Vec<u32> {
        let mut window = lock(&self.window);
        window.cached.push_back(index);
        let kept = window.readers.len().max(1) * CACHED_BYTES_PER_READER / chunk_size as usize;
        let excess = window.cached.len().saturating_sub(kept);
        window.cached.drain(..excess).collect()
    }

    /// Changes the window, and wakes all waiters.
    fn change<T>(&self, change: impl FnOnce(&mut PassThroughWindow) -> T) -> T {
        let changed = change(&mut lock(&self.window));
        self.moved.notify_waiters();
        changed
    }

    /// Waits until `is_ready`; false after [`READER_WAIT`] without progress.
    async fn wait(&self, mut is_ready: impl FnMut(&mut PassThroughWindow) -> bool) -> bool {
        loop {
            let mut moved = std::pin::pin!(self.moved.notified());
            moved.as_mut().enable();
            if is_ready(&mut lock(&self.window)) {
                return true;
            }
            if tokio::time::timeout(READER_WAIT, moved).await.is_err() {
                return false;
            }
        }
    }

    /// Waits until the chunk can be added; false if the object has no readers left.
    async fn make_room(&self, index: u32, has_followers: bool, held_max: usize) -> bool {
        {
            let mut window = lock(&self.window);
            window.has_followers = has_followers && !window.ignores_followers;
        }
        while !self.wait(|window| window.admits(index, held_max)).await {
            // The expected readers and the followers did not arrive in time.
            let mut window = lock(&self.window);
            window.expected = 0;
            window.has_followers = false;
            window.ignores_followers = true;
            if window.readers.is_empty() {
                return false;
            }
        }
        true
    }
}

impl PartialObject {
    /// Writes a chunk like [`PartialObject::put_chunk`]. If the disk refuses it, this and all later
    /// chunks are held in memory for the object's readers, and the object is not stored. Chunks
    /// should arrive roughly in order. `has_followers` tells whether other nodes fetch chunks from
    /// here.
    ///
    /// # Errors
    /// When the chunk does not fit into the body, or the object cannot be stored and has no
    /// readers.
    pub async fn pass_chunk(
        self: &Arc<Self>,
        index: u32,
        data: Bytes,
        hash: ChunkHash,
        has_followers: bool,
    ) -> Result<bool> {
        if self.is_storing() {
            match self.put_chunk(index, data.clone(), hash).await {
                Err(error) if error.is_disk_error() => self.stop_storing(&error),
                put => return put,
            }
        }
        self.lacks(index, data.len())?;
        let held_max = if self.shared.memory_level().has_spare() { HELD_CHUNKS_MAX } else { 1 };
        if !self.passing.make_room(index, has_followers, held_max).await {
            let reason = "it cannot be stored and has no readers".to_owned();
            return Err(StoreError::NotStored { key: self.head().key, reason });
        }
        let bytes = data.len();
        let data = self.shared.disk.bodies.buffers.count(data);
        {
            let mut window = lock(&self.passing.window);
            window.dropped.remove(&index);
            window.held.insert(index, BufferedChunk { data, sent: false });
        }
        Ok(self.record(index, bytes, hash, self.shared.budget.empty_reservation()))
    }

    /// Stops storing the object after the disk refused a part of it.
    pub fn stop_storing(&self, error: &StoreError) {
        self.shared.note_refusal(error);
        let mut window = lock(&self.passing.window);
        if window.reason.is_none() {
            let key = self.head().key;
            tracing::debug!(%key, %error, "a response continues without being stored");
            window.reason = Some(error.to_string());
        }
    }

    /// Whether a new reader would receive the whole object. If so, its chunks are kept until the
    /// reader has its [`ReadPosition`], for at most [`READER_WAIT`].
    pub fn expect_reader(&self) -> bool {
        let mut window = lock(&self.passing.window);
        let whole = window.dropped.is_empty();
        window.expected = window.expected.saturating_add(u32::from(whole));
        whole
    }

    /// Whether all received chunks can still be read.
    pub fn has_start(&self) -> bool {
        lock(&self.passing.window).dropped.is_empty()
    }

    /// Whether the object is still being stored: the disk has not refused any of it yet.
    pub fn is_storing(&self) -> bool {
        lock(&self.passing.window).reason.is_none()
    }

    /// Registers a reader that begins at this chunk.
    pub fn begin_reading(self: &Arc<Self>, chunk: u32) -> ReadPosition {
        let position = self.begin_waiting(chunk);
        self.passing.change(|window| window.expected = window.expected.saturating_sub(1));
        position
    }

    /// The chunks that readers need next, in ascending order.
    pub fn list_read_positions(&self) -> Vec<u32> {
        let chunks: BTreeSet<u32> = lock(&self.passing.window).readers.values().copied().collect();
        chunks.into_iter().collect()
    }

    /// Registers a position that belongs to none of the expected readers.
    pub fn begin_waiting(self: &Arc<Self>, chunk: u32) -> ReadPosition {
        let reader = self.passing.change(|window| {
            window.last_reader += 1;
            window.readers.insert(window.last_reader, chunk);
            window.last_reader
        });
        ReadPosition { object: Arc::clone(self), reader }
    }

    /// Records that another node has fetched the chunk.
    pub fn note_sent(&self, index: u32) {
        self.passing.change(|window| {
            if let Some(held) = window.held.get_mut(&index) {
                held.sent = true;
            }
        });
    }

    /// Returns the manifest of a complete object that was not stored because the disk failed with
    /// `error`; `None` if there was another reason.
    pub fn unstored_manifest(&self, length: u64, error: &StoreError) -> Option<Manifest> {
        error.is_disk_error().then(|| self.manifest(length).ok()).flatten()
    }

    /// Waits until other nodes have fetched the last chunks of an object that is not stored, or
    /// stop fetching.
    pub async fn wait_for_followers(&self) {
        self.passing.wait(|window| window.held.values().all(|held| held.sent)).await;
    }
}

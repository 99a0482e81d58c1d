//! Chunks that a response needs and this node does not have. Missing ones are fetched when a reader
//! needs them, some at a time, from other nodes or, if none has them, from the origin; they are stored.
//! When a chunk proves damaged on disk, the store has dropped its object: the object is fetched again
//! like any other, and the response goes on with the chunk from there.
//!
//! Invariants: a chunk is used only if it matches the hash in the manifest of the object that is being
//! sent, wherever it comes from; of one object one run of chunks is fetched at a time, so that readers
//! who want the same chunks share them. The memory for it is [`PAGE_BYTES`] per response.
//!
//! Limitation: two nodes that miss the same chunk, which no third node has, both request it from the
//! origin.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use http::StatusCode;
use parking_lot::Mutex;
use shoal_proto::{ChunkHash, Manifest, ObjectId, ObjectKey, RpcError};

use super::found::Answer;
use super::read::ATTEMPTS_MAX;
use super::rest::Rest;
use super::types::{BodyError, Extent, FetchRequest, Piece};
use super::{Fetcher, Inner};
use crate::directory::{Change, PartHolder};
use crate::policy::resume::Continues;
use crate::store::{StoreError, StoredObject};
use crate::transfer::Wanted;

/// Most bytes of chunks that are fetched at a time.
const PAGE_BYTES: u64 = 4 * 1024 * 1024;
/// Holders that are tried for a run of chunks before the origin.
const HOLDERS_MAX: usize = 4;

/// Fetches the chunks of one response that this node does not have.
pub(super) struct Backup {
    inner: Arc<Inner>,
    request: FetchRequest,
    /// Whether damaged chunks are replaced.
    heals: bool,
    /// The object of which chunks were stored: the tier is notified at the end.
    stored: Mutex<Option<(ObjectKey, ObjectId)>>,
}

/// A run of chunks being fetched.
struct Run<'a> {
    object: &'a StoredObject,
    /// Those that are still missing.
    missing: Vec<u32>,
    /// The chunk that the reader waits for.
    first: u32,
    data: Option<Bytes>,
}

impl Backup {
    pub(super) fn new(inner: Arc<Inner>, request: FetchRequest, heals: bool) -> Self {
        Self { inner, request, heals, stored: Mutex::default() }
    }

    /// A chunk that was damaged on disk.
    ///
    /// # Errors
    /// When it is not replaced, the object cannot be fetched again, or has another version now.
    pub(super) async fn replace_chunk(
        &self,
        manifest: &Manifest,
        index: u32,
        damage: StoreError,
    ) -> Piece {
        let Some(hash) = manifest.hash(index).filter(|_| self.heals) else {
            return Err(BodyError::new(damage));
        };
        let start = u64::from(index) * u64::from(manifest.head().chunk_size);
        let length = manifest.chunk_length(index) as usize;
        let chunk = self.fetch_again(start..start + length as u64).await?;
        if ChunkHash::of(&chunk) == hash { Ok(chunk) } else { Err(other_version()) }
    }

    /// Fetches the object again like any other, and returns this range of it; slightly more if the
    /// object is another version.
    async fn fetch_again(&self, range: Range<u64>) -> Piece {
        let length = (range.end - range.start) as usize;
        let mut request = FetchRequest { range: None, ..self.request.clone() };
        if request.part().is_none() {
            // The object was stored whole, not in parts.
            request.extent = Extent::Whole;
        }
        let fetcher = Fetcher { inner: self.inner.clone() };
        let found = fetcher.find(&mut request, &mut (0..ATTEMPTS_MAX)).await;
        let Answer::Object(found) = found.map_err(BodyError::new)? else {
            return Err(other_version());
        };
        // Damage in the new object is not repaired: a disk that damages data twice is broken.
        let mut body = found.with_body(&self.inner, request, false).body(Some(range));
        let mut chunk = BytesMut::with_capacity(length);
        while chunk.len() <= length
            && let Some(piece) = body.next().await
        {
            chunk.extend_from_slice(&piece?);
        }
        Ok(chunk.freeze())
    }

    /// The first chunk of `wanted`, for a reader who goes on to the last one at most.
    ///
    /// # Errors
    /// When neither another node nor the origin has it any more.
    pub(super) async fn fetch_chunk(&self, object: &StoredObject, wanted: Range<u32>) -> Piece {
        let index = wanted.start;
        let turn = self.inner.pages.lock_for(object.object_id());
        let _turn = turn.lock().await;
        // The reader that held the lock before may have fetched it.
        match object.read_chunk(index).await {
            Ok((data, _)) => return Ok(data),
            Err(StoreError::NoChunk { .. }) if index < object.manifest().chunk_count() => {}
            Err(error) => return Err(BodyError::new(error)),
        }
        let page = (PAGE_BYTES / u64::from(object.manifest().head().chunk_size)).max(1) as u32;
        let end = wanted.end.min(index.saturating_add(page)).max(index + 1);
        let missing = (index..end).take_while(|chunk| !object.has_chunk(*chunk)).collect();
        let mut run = Run { object, missing, first: index, data: None };
        let slow = self.fetch_from_holders(&mut run).await;
        if run.missing.contains(&index)
            && let Err(error) = self.fetch_from_origin(&mut run).await
        {
            // A slow holder is better than none.
            for holder in &slow {
                self.note_failure(holder, self.fetch_from(&mut run, holder).await);
            }
            if run.data.is_none() {
                return Err(error);
            }
        }
        *self.stored.lock() = Some((object.manifest().head().key, object.object_id()));
        run.data.ok_or_else(|| BodyError::new("a chunk that is not here did not come"))
    }

    /// Fetches what the holders have. Returns those that were left because they are slow.
    async fn fetch_from_holders(&self, run: &mut Run<'_>) -> Vec<PartHolder> {
        let (key, object) = (run.object.manifest().head().key, run.object.object_id());
        let mut holders = self.inner.directory.holders(&key, &object).await;
        let zone = self.inner.gatherer.zone();
        // Every node and chunk begins with another holder, so that the load is spread over them.
        let spread = self.inner.gatherer.me.0.wrapping_add(u64::from(run.first));
        let first = spread.checked_rem(holders.len() as u64).unwrap_or(0);
        holders.rotate_left(first as usize);
        holders.sort_by_key(|holder| zone.is_empty() || holder.member.zone != zone);
        let mut slow = Vec::new();
        for holder in holders.into_iter().take(HOLDERS_MAX) {
            let fetched = tokio::select! {
                fetched = self.fetch_from(run, &holder) => Some(fetched),
                () = self.inner.wait_until_slow(holder.member.id) => None,
            };
            match fetched {
                Some(fetched) => self.note_failure(&holder, fetched),
                None => slow.push(holder),
            }
        }
        slow
    }

    fn note_failure(&self, holder: &PartHolder, fetched: Result<(), RpcError>) {
        if let Err(error) = fetched {
            self.inner.peers.metrics().failures.inc();
            tracing::debug!(holder = holder.member.name, %error, "a holder gave no chunks");
        }
    }

    async fn fetch_from(&self, run: &mut Run<'_>, holder: &PartHolder) -> Result<(), RpcError> {
        let wanted: Vec<u32> = run.missing.iter().copied().filter(|c| holder.has(*c)).collect();
        if wanted.is_empty() {
            return Ok(());
        }
        let (key, object) = (run.object.manifest().head().key, Some(run.object.object_id()));
        let of = Wanted { key, object, growth: 0 };
        let (peers, peer) = (&self.inner.peers, &holder.member);
        let mut pieces = std::pin::pin!(peers.chunks(peer, of, &wanted).await?);
        while let Some(piece) = pieces.next().await {
            let (index, data) = piece?;
            if !run.take(index, &data).await {
                peers.metrics().bad_chunks.inc();
                tracing::warn!(peer = peer.name, index, "a chunk is not what was asked for");
                return Ok(());
            }
            peers.received(peer, data.len() as u64);
        }
        Ok(())
    }

    async fn fetch_from_origin(&self, run: &mut Run<'_>) -> Result<(), BodyError> {
        let manifest = Arc::clone(run.object.manifest());
        let size = u64::from(manifest.head().chunk_size);
        let end = run.missing.iter().copied().max().unwrap_or(run.first) + 1;
        let range = u64::from(run.first) * size..(u64::from(end) * size).min(manifest.length());
        let rest = |range| Rest::new(&self.inner, &self.request, manifest.head().clone(), range);
        let answered = rest(range.clone()).request_patiently().await;
        let (continues, response) = answered.map_err(BodyError::new)?;
        let (from, range) = match continues {
            Continues::AtOffset => (run.first, range),
            Continues::FromStart => {
                // The origin sends the whole body anyway: all missing chunks of it are stored.
                let all = 0..manifest.chunk_count();
                run.missing = all.filter(|chunk| !run.object.has_chunk(*chunk)).collect();
                (0, 0..manifest.length())
            }
            // This client may not read it any more, or not now.
            Continues::No if !is_of_content(response.status) => {
                let status = response.status;
                return Err(BodyError::new(format!("the origin answers {status} for the rest")));
            }
            Continues::No => return Err(self.remove_outdated(run.object).await),
        };
        self.inner.metrics.fills.inc();
        let mut body = rest(range).unbroken(response.body, None);
        let mut received = BytesMut::new();
        for index in from..manifest.chunk_count() {
            let length = manifest.chunk_length(index) as usize;
            while received.len() < length {
                let Some(piece) = body.next().await else { return Ok(()) };
                received.extend_from_slice(&piece?);
            }
            let data = received.split_to(length).freeze();
            if run.missing.contains(&index) && !run.take(index, &data).await {
                // The same validator, other bytes.
                return Err(self.remove_outdated(run.object).await);
            }
            if run.missing.is_empty() {
                break;
            }
        }
        Ok(())
    }

    /// Removes an object whose missing chunks the origin has replaced by another version.
    async fn remove_outdated(&self, object: &StoredObject) -> BodyError {
        let key = object.manifest().head().key;
        if self.inner.store.locate(&key) == Some(object.object_id())
            && let Err(error) = self.inner.store.remove(&key).await
        {
            tracing::warn!(%error, "an outdated object could not be removed");
        }
        BodyError::new("the rest of the object is gone: the origin has another version now")
    }
}

impl Drop for Backup {
    fn drop(&mut self) {
        if let Some((key, object)) = self.stored.get_mut().take() {
            let inner = Arc::clone(&self.inner);
            self.inner.tasks.spawn("tell-part", async move { inner.announce(key, object).await });
        }
    }
}

/// Whether a status says what the origin has now: something else, or nothing.
fn is_of_content(status: StatusCode) -> bool {
    status.is_success() || matches!(status, StatusCode::NOT_FOUND | StatusCode::GONE)
}

fn other_version() -> BodyError {
    BodyError::new("it was damaged on disk, and has another version by now")
}

impl Run<'_> {
    /// Stores a chunk if it is missing and matches its hash; returns whether it did.
    async fn take(&mut self, index: u32, data: &Bytes) -> bool {
        let Some(at) = self.missing.iter().position(|chunk| *chunk == index) else { return false };
        if self.object.manifest().hash(index) != Some(ChunkHash::of(data)) {
            return false;
        }
        self.missing.swap_remove(at);
        if index == self.first {
            self.data = Some(data.clone());
        }
        if let Err(error) = self.object.put_chunk(index, data.clone()).await {
            tracing::debug!(%error, index, "a chunk is used and not kept");
        }
        true
    }
}

impl Inner {
    /// Reports to the tier which chunks of the object this node holds.
    pub(super) async fn announce(&self, key: ObjectKey, object: ObjectId) {
        self.directory.announce(Change::of(key, object, self.store.holding(&key))).await;
    }
}

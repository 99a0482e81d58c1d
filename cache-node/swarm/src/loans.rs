//! *Loans*: a node reads an object from one holder without storing it.
//!
//! Invariants: a lent object stays readable, even if it is purged, so that running responses complete.
//! Too many readers would overload the holder, so it then *recalls* all loans of the object. The readers
//! store the object instead, and exchange its chunks. A holder that stops recalls all loans.

use std::collections::HashMap;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use shoal_base::clock;
use shoal_base::membership::Member;
use shoal_base::rpc::with_deadline;
use shoal_proto::wire::v1;
use shoal_proto::{ChunkHash, ErrorKind, Manifest, ObjectId, ObjectKey, RpcError};
use tokio::sync::watch;
use tonic::Status;

use super::client::{ChunkTarget, Peers};
use super::held::HeldObject;
use super::produce::produce;

/// Most loans of one object. A further request recalls them.
const LOANS_PER_OBJECT_MAX: usize = 3;
/// How long an object is not lent after a recall, so that further readers join the swarm.
const RECALL_PAUSE: Duration = Duration::from_secs(3);
/// How long a caller waits for a loan. The holder may be lost while others have the object too.
const LEND_DEADLINE: Duration = Duration::from_secs(1);

/// The objects that this node has lent.
#[derive(Default)]
pub struct LentObjects {
    objects: Mutex<HashMap<(ObjectKey, ObjectId), LentObject>>,
    /// Each loan has a receiver until it ends.
    is_stopping: watch::Sender<bool>,
}

#[derive(Default)]
struct LentObject {
    /// Each loan has a receiver until it is recalled.
    recalled_at: watch::Sender<Option<Instant>>,
}

impl LentObject {
    fn is_recalled(&self) -> bool {
        self.recalled_at.borrow().is_some_and(|at| clock::since(at) < RECALL_PAUSE)
    }
}

impl LentObjects {
    /// Recalls all loans, refuses new ones, and waits until their responses have ended.
    pub async fn recall_all(&self) {
        self.is_stopping.send_replace(true);
        self.is_stopping.closed().await;
    }

    /// Returns a stream that holds the object until it is dropped. Its only message is the recall.
    pub(super) fn lend(
        &self,
        held: Arc<HeldObject>,
    ) -> Result<BoxStream<'static, Result<v1::LendEvent, Status>>, RpcError> {
        let stored = &held.stored;
        if !stored.is_whole() {
            return Err(RpcError::new(ErrorKind::NotFound, "a part of the object was evicted"));
        }
        let mut is_stopping = self.is_stopping.subscribe();
        if *is_stopping.borrow_and_update() {
            return Err(RpcError::new(ErrorKind::Retry, "the holder is stopping"));
        }
        let mut objects = self.objects.lock();
        objects.retain(|_, lent| lent.recalled_at.receiver_count() > 0 || lent.is_recalled());
        let lent = objects.entry((stored.manifest().head().key, stored.object_id())).or_default();
        if lent.recalled_at.receiver_count() >= LOANS_PER_OBJECT_MAX {
            lent.recalled_at.send_replace(Some(clock::monotonic()));
        }
        if lent.is_recalled() {
            return Err(RpcError::new(ErrorKind::Retry, "too many nodes read the object"));
        }
        let mut recall = lent.recalled_at.subscribe();
        Ok(produce(|events| async move {
            tokio::select! {
                _ = recall.changed() => {}
                _ = is_stopping.changed() => {}
            }
            drop(recall);
            let _ = events.send(Ok(v1::LendEvent {})).await;
            events.closed().await;
            drop((held, is_stopping));
        }))
    }
}

/// Another node's object, which that node keeps until this value is dropped.
pub struct Loan {
    /// The node that has the object.
    pub holder: Member,
    /// Every chunk is verified against this manifest.
    pub manifest: Arc<Manifest>,
    object: ObjectId,
    peers: Peers,
    recall: Mutex<stream::Peekable<tonic::Streaming<v1::LendEvent>>>,
}

impl Loan {
    /// Requests a loan.
    ///
    /// # Errors
    /// When the holder refuses, does not answer, or runs a release without loans.
    pub async fn request(
        peers: &Peers,
        holder: &Member,
        manifest: Arc<Manifest>,
    ) -> Result<Self, RpcError> {
        let key = manifest.head().key;
        let object = manifest.object_id();
        let request = v1::LendRequest { key: key.to_wire(), object_id: object.to_wire() };
        let events = with_deadline(LEND_DEADLINE, peers.client(holder)?.lend(request)).await?;
        let recall = Mutex::new(events.peekable());
        Ok(Self { holder: holder.clone(), manifest, object, peers: peers.clone(), recall })
    }

    /// Whether the holder has recalled the loan, or is gone.
    pub fn is_recalled(&self) -> bool {
        Pin::new(&mut *self.recall.lock()).peek().now_or_never().is_some()
    }

    /// Fetches chunks with one request, and passes each to `accept` once it is verified.
    ///
    /// # Errors
    /// When the holder does not send the right chunks.
    pub async fn fetch_chunks(
        &self,
        indexes: Range<u32>,
        accept: impl FnMut(Bytes),
    ) -> Result<(), RpcError> {
        self.peers.fetch_chunks(&self.holder, &self.manifest, self.object, indexes, accept).await
    }
}

impl Peers {
    /// Fetches one chunk of `object`, and verifies it against its manifest.
    ///
    /// # Errors
    /// When the holder does not send the right chunk.
    pub async fn fetch_chunk(
        &self,
        holder: &Member,
        manifest: &Manifest,
        object: ObjectId,
        index: u32,
    ) -> Result<Bytes, RpcError> {
        let mut chunk = Bytes::new();
        self.fetch_chunks(holder, manifest, object, index..index + 1, |data| chunk = data).await?;
        Ok(chunk)
    }

    async fn fetch_chunks(
        &self,
        holder: &Member,
        manifest: &Manifest,
        object: ObjectId,
        indexes: Range<u32>,
        mut accept: impl FnMut(Bytes),
    ) -> Result<(), RpcError> {
        let target = ChunkTarget { key: manifest.head().key, object: Some(object), growth: 0 };
        let mut chunks = self.chunks(holder, target, &Vec::from_iter(indexes.clone())).await?;
        let missing = || RpcError::new(ErrorKind::NotFound, "the holder lacks a chunk");
        for index in indexes {
            let next = chunks.next().await.transpose()?;
            let (_, data) = next.filter(|(sent, _)| *sent == index).ok_or_else(missing)?;
            if manifest.hash(index) != Some(ChunkHash::from_chunk(&data)) {
                self.metrics().bad_chunks.inc();
                return Err(RpcError::new(ErrorKind::Corrupt, "the holder sent a wrong chunk"));
            }
            self.received(holder, data.len() as u64);
            accept(data);
        }
        // A stream that is dropped before its end would be cancelled.
        chunks.next().await;
        Ok(())
    }
}

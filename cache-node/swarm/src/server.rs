//! The peer service: manifests, chunks, running fills and copies for other nodes. Callers are
//! members, as ensured by mutual TLS on the cluster listener, and identify objects by hashes only.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use shoal_base::metrics::TransferMetrics;
use shoal_base::rpc::MESSAGE_BYTES_MAX;
use shoal_proto::limits::{CHUNK_BYTES_MIN, CHUNK_RANGES_MAX, CHUNKS_MAX};
use shoal_proto::wire::v1::peer_server::{Peer, PeerServer};
use shoal_proto::wire::{WireError, id_from, v1};
use shoal_proto::{ErrorKind, LeaseId, NodeId, ObjectHead, ObjectId, ObjectKey, RpcError};
use shoal_store::{Priority, Store, StoredObject};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tonic::{Request, Response, Status};

use super::copy_request::{CopyRequest, read_priority};
use super::follow::{self, FollowTarget, FollowerNeeds};
use super::lane::LaneService;
use super::limits::UPLOADS;
use super::loans::LentObjects;
use super::members::{Follower, Swarms};
use super::promised::CopyRoom;
use super::registry::Fills;
use super::sealed::{CopySource, Sealer};
use super::skew::timestamped;
use super::slots::{GaugeGuard, PendingSlots, SlotHoldingService, UploadSlots};
use super::source::ChunkSource;
use super::upload_limit::UploadLimit;
use super::{availability, survey};

/// Another node's request to fetch an object, and a channel for the result: the received bytes, or
/// why it failed.
#[derive(Debug)]
pub struct PrefetchJob {
    /// The request for the origin.
    pub source: CopySource,
    /// The target of a permanent redirect is fetched too.
    pub follows_redirects: bool,
    /// Receives the result.
    pub done: oneshot::Sender<Result<u64, String>>,
}

/// Bounded queues for requests from other nodes.
#[derive(Clone, Debug)]
pub struct CopyQueues {
    /// Requests to take copies.
    pub queue: mpsc::Sender<CopyRequest>,
    /// Requests to fetch objects.
    pub prefetches: mpsc::Sender<PrefetchJob>,
    /// Decrypts the origin requests.
    pub sealer: Sealer,
}

/// Returns the position up to which no fence covers a stored object.
type FenceCheck = Box<dyn Fn(&ObjectHead) -> Option<u64> + Send + Sync>;

/// The peer service for this node's store and fills.
pub struct PeerService {
    me: NodeId,
    store: Arc<Store>,
    fills: Arc<Fills>,
    copies: CopyQueues,
    uploads: Arc<Semaphore>,
    /// Limit the chunks that are sent at the same time.
    pub(super) slots: Arc<UploadSlots>,
    pub(super) limit: Arc<UploadLimit>,
    swarms: Arc<Swarms>,
    lent: Arc<LentObjects>,
    room: CopyRoom,
    check_fences: FenceCheck,
    pub(super) metrics: TransferMetrics,
}

type Messages<T> = BoxStream<'static, Result<T, Status>>;

/// A valid request for chunks, which counts as an upload while it exists.
pub(super) struct ChunkUpload {
    source: ChunkSource,
    /// What remains of the requested chunks.
    chunks: std::vec::IntoIter<u32>,
    /// Those of them that were read ahead.
    read: BTreeMap<u32, Bytes>,
    _upload: (OwnedSemaphorePermit, GaugeGuard),
}

impl ChunkUpload {
    /// Reads the next requested chunk that is available, with its number.
    pub(super) async fn next(&mut self) -> Option<Result<(u32, Bytes), Status>> {
        if self.read.is_empty()
            && let ChunkSource::Stored(stored) = &self.source
        {
            let next = self.chunks.as_slice().iter().copied().take(stored.chunks_per_read());
            self.read = stored.read_ahead(next, false).await;
        }
        for index in self.chunks.by_ref() {
            if let Some(data) = self.read.remove(&index) {
                return Some(Ok((index, data)));
            }
            if let Some(data) = self.source.read(index).await.transpose() {
                return Some(data.map(|data| (index, data)));
            }
        }
        None
    }
}

impl PeerService {
    /// Shares the room for copies with the receiver of small objects.
    #[must_use]
    pub fn with_room(self, room: CopyRoom) -> Self {
        Self { room, ..self }
    }

    /// Sends the result of `check` with each manifest: the position up to which no fence covers the
    /// object. Without the index, a peer that has forgotten old fences has no other evidence.
    #[must_use]
    pub fn with_fence_check(
        self,
        check: impl Fn(&ObjectHead) -> Option<u64> + Send + Sync + 'static,
    ) -> Self {
        Self { check_fences: Box::new(check), ..self }
    }

    /// Limits the bytes per second that this node sends to its peers.
    #[must_use]
    pub fn with_upload_limit(self, bytes_per_s: Option<NonZeroU64>) -> Self {
        let limit = UploadLimit::new(self.metrics.bytes_out.clone(), bytes_per_s);
        Self { limit: Arc::new(limit), ..self }
    }

    /// Creates the service. Requests for copies are added to the queues of `copies`.
    pub fn new(
        me: NodeId,
        store: Arc<Store>,
        fills: Arc<Fills>,
        copies: CopyQueues,
        metrics: TransferMetrics,
    ) -> Self {
        let uploads = Arc::new(Semaphore::new(UPLOADS.most));
        let slots = UploadSlots::for_node(store.memory_budget().clone(), metrics.waiting.clone());
        let swarms = Arc::default();
        Self {
            me,
            room: CopyRoom::new(Arc::clone(&store)),
            store,
            fills,
            copies,
            uploads,
            slots,
            limit: Arc::new(UploadLimit::new(metrics.bytes_out.clone(), None)),
            swarms,
            lent: Arc::default(),
            check_fences: Box::new(|_| Some(0)),
            metrics,
        }
    }

    /// The objects that other nodes are streaming from this one.
    pub fn lent_objects(&self) -> Arc<LentObjects> {
        Arc::clone(&self.lent)
    }

    /// Creates the gRPC service with its message limits, and the service for lanes.
    pub fn into_servers(self) -> (SlotHoldingService<PeerServer<Self>>, LaneService) {
        Self::servers(Arc::new(self))
    }

    pub(super) fn servers(
        service: Arc<Self>,
    ) -> (SlotHoldingService<PeerServer<Self>>, LaneService) {
        let server = PeerServer::from_arc(service.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        (SlotHoldingService(server), LaneService::new(service))
    }

    /// Validates a request for chunks that was received by gRPC or on a lane.
    pub(super) async fn open(&self, request: &v1::GetChunksRequest) -> Result<ChunkUpload, Status> {
        let source = self.source(&request.key, &request.object_id, request.growth).await?;
        let chunks = wanted_chunks(&request.ranges, source.chunk_count())?.into_iter();
        let uploads_max = UPLOADS.current(self.store.memory_budget());
        let permit = self.uploads.clone().try_acquire_owned().ok();
        let is_allowed = UPLOADS.most - self.uploads.available_permits() <= uploads_max;
        let permit = permit.filter(|_| is_allowed).ok_or_else(|| {
            RpcError::new(ErrorKind::Retry, format!("{uploads_max} uploads are under way"))
        })?;
        Ok(ChunkUpload {
            source,
            chunks,
            read: BTreeMap::new(),
            _upload: (permit, GaugeGuard::new(&self.metrics.uploads)),
        })
    }

    /// Describes what this node has of an object, and where it came from.
    pub(super) fn build_survey(&self, key: &ObjectKey) -> v1::SurveyReply {
        survey::build_reply(&self.store, self.fills.growing(key), &self.fills.remembered, key)
    }

    /// Finds the requested object: growing, held for a transfer, or stored.
    async fn source(&self, key: &[u8], object: &[u8], growth: u64) -> Result<ChunkSource, Status> {
        let key: ObjectKey = id_from("key", key)?;
        let object = if growth == 0 { Some(id_from("object_id", object)?) } else { None };
        if let Some(source) = ChunkSource::find_in_use(&self.fills, &key, object, growth) {
            return Ok(source);
        }
        let missing = || RpcError::new(ErrorKind::NotFound, "no such growing object on this node");
        let object =
            object.or_else(|| self.fills.grown_object(&key, growth)).ok_or_else(missing)?;
        Ok(ChunkSource::Stored(self.stored(key, object).await?))
    }

    async fn stored(
        &self,
        key: ObjectKey,
        object: ObjectId,
    ) -> Result<Arc<StoredObject>, RpcError> {
        let missing = || RpcError::new(ErrorKind::NotFound, "no such object here");
        let stored = self.store.get_uncounted(&key).await.ok_or_else(missing)?;
        if stored.object_id() == object { Ok(stored) } else { Err(missing()) }
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    type GetChunksStream = Messages<v1::ChunkPiece>;
    type AvailabilityStream = Messages<v1::AvailabilityEvent>;
    type FollowStream = Messages<v1::FollowEvent>;
    type LendStream = Messages<v1::LendEvent>;

    async fn ping(
        &self,
        request: Request<v1::PingRequest>,
    ) -> Result<Response<v1::PingReply>, Status> {
        let request = request.into_inner();
        let holds_lease = ObjectKey::try_from(request.key.as_ref())
            .is_ok_and(|key| self.fills.holds(&key, LeaseId(request.lease_id)));
        Ok(Response::new(v1::PingReply { node_id: self.me.0, holds_lease }))
    }

    async fn get_manifest(
        &self,
        request: Request<v1::GetManifestRequest>,
    ) -> Result<Response<v1::GetManifestReply>, Status> {
        let request = request.into_inner();
        let key = id_from("key", &request.key)?;
        let stored = self.stored(key, id_from("object_id", &request.object_id)?).await?;
        // A transfer counts as one use, however many chunks it requests.
        self.store.add_uses(&key, 1);
        let manifest = stored.manifest();
        let checked_position = (self.check_fences)(manifest.head()).unwrap_or(0);
        let inline_max = u64::from(request.inline_body_max.min(CHUNK_BYTES_MIN));
        let has_body = manifest.length() <= inline_max;
        let body = if has_body && manifest.length() > 0 {
            stored.read_chunk(0).await.map_err(store_error)?.0
        } else {
            Bytes::new()
        };
        self.metrics.bytes_out.inc_by(body.len() as u64);
        let manifest = Some(manifest.as_ref().into());
        Ok(timestamped(v1::GetManifestReply { manifest, has_body, body, checked_position }))
    }

    async fn get_chunks(
        &self,
        request: Request<v1::GetChunksRequest>,
    ) -> Result<Response<Self::GetChunksStream>, Status> {
        let opened = self.open(&request.into_inner()).await?;
        let slots = self.slots.clone();
        let limit = self.limit.clone();
        let leaving = PendingSlots::default();
        let slots_of = leaving.clone();
        let pieces = stream::unfold(opened, move |mut opened| {
            let slots = slots.clone();
            let limit = limit.clone();
            let leaving = leaving.clone();
            async move {
                if opened.chunks.len() == 0 {
                    return None;
                }
                let slot = slots.take().await;
                let piece =
                    opened.next().await?.map(|(index, data)| v1::ChunkPiece { index, data });
                limit.admit(piece.as_ref().map_or(0, |piece| piece.data.len())).await;
                leaving.push(slot);
                Some((piece, opened))
            }
        });
        let mut answer = Response::new(pieces.boxed());
        answer.extensions_mut().insert(slots_of);
        Ok(answer)
    }

    async fn await_chunk(
        &self,
        request: Request<v1::AwaitChunkRequest>,
    ) -> Result<Response<v1::AwaitChunkReply>, Status> {
        let request = request.into_inner();
        Ok(Response::new(match self.source(&request.key, &[], request.growth).await? {
            ChunkSource::Growing(live) => live.await_for_follower(request.index).await?,
            ChunkSource::Stored(_) => v1::AwaitChunkReply::default(),
        }))
    }

    async fn availability(
        &self,
        request: Request<v1::AvailabilityRequest>,
    ) -> Result<Response<Self::AvailabilityStream>, Status> {
        let request = request.into_inner();
        let source = self.source(&request.key, &request.object_id, request.growth).await?;
        Ok(Response::new(availability::stream(source)))
    }

    async fn follow(
        &self,
        request: Request<v1::FollowRequest>,
    ) -> Result<Response<Self::FollowStream>, Status> {
        let request = request.into_inner();
        let key: ObjectKey = id_from("key", &request.key)?;
        let membership =
            self.swarms.join(key, Follower { id: NodeId(request.node_id), zone: request.zone });
        let find = if request.object_id.is_empty() {
            let needs = FollowerNeeds {
                copy: request.copy,
                pieces: request.pieces,
                user: request.user,
                may_omit_data: request.may_omit_data,
                omit_data: request.omit_data,
            };
            FollowTarget::Fill { key, lease: LeaseId(request.lease_id), needs }
        } else {
            let stored = self.stored(key, id_from("object_id", &request.object_id)?).await?;
            FollowTarget::Stored(self.fills.held.hold(stored, 0))
        };
        let store = self.store.clone();
        let fills = self.fills.clone();
        // The response starts at once; its first message follows when the origin has sent a head.
        Ok(timestamped(follow::stream(find, membership, store, fills, self.limit.clone())))
    }

    async fn lend(
        &self,
        request: Request<v1::LendRequest>,
    ) -> Result<Response<Self::LendStream>, Status> {
        let request = request.into_inner();
        let key = id_from("key", &request.key)?;
        let stored = self.stored(key, id_from("object_id", &request.object_id)?).await?;
        Ok(Response::new(self.lent.lend(self.fills.held.hold(stored, 0))?))
    }

    async fn take_copy(
        &self,
        request: Request<v1::TakeCopyRequest>,
    ) -> Result<Response<v1::TakeCopyReply>, Status> {
        let request = request.into_inner();
        let key: ObjectKey = id_from("key", &request.key)?;
        let object = if request.object_id.is_empty() {
            None
        } else {
            Some(id_from("object_id", &request.object_id)?)
        };
        // A purged copy of the same bytes may still wait for its removal.
        let held = object.is_some_and(|object| self.store.holding(&key) == Some((object, None)))
            && self
                .store
                .get_uncounted(&key)
                .await
                .is_some_and(|it| (self.check_fences)(it.manifest().head()).is_some());
        let lease = Some(LeaseId(request.lease_id)).filter(|lease| lease.0 != 0);
        let holder = NodeId(request.holder_node_id);
        let source = self.copies.sealer.open(&key, &request.sealed_source)?;
        let priority = read_priority(&request);
        let length = request.filled_bytes;
        let mut room = if held { None } else { self.room.promise(length, priority).await };
        // A large fill may stay where it is, but the last copy of a draining node cannot.
        if room.is_some()
            && priority != Priority::EvictDuplicates
            && self.store.should_decline_copy(length)
        {
            room = None;
        }
        let copy = CopyRequest {
            key,
            object,
            holder,
            lease,
            source,
            priority,
            is_popular: request.is_popular,
            filled_bytes: request.filled_bytes,
            room: room.map(Arc::new),
        };
        // The refusal of a copy that needs room would tell the caller that this node is full.
        let taken = copy.room.is_some() || (held && priority != Priority::EvictAnything);
        if copy.room.is_some() {
            let busy = |_| RpcError::new(ErrorKind::Busy, "too many copies are queued here");
            self.copies.queue.try_send(copy).map_err(busy)?;
        }
        Ok(Response::new(v1::TakeCopyReply { taken }))
    }

    async fn prefetch(
        &self,
        request: Request<v1::PrefetchRequest>,
    ) -> Result<Response<v1::PrefetchReply>, Status> {
        let request = request.into_inner();
        let key: ObjectKey = id_from("key", &request.key)?;
        let source = self.copies.sealer.open(&key, &request.sealed_source)?;
        let (done, outcome) = oneshot::channel();
        let full = |_| RpcError::new(ErrorKind::Retry, "too many prefetches are under way here");
        let job = PrefetchJob { source, follows_redirects: request.follows_redirects, done };
        self.copies.prefetches.try_send(job).map_err(full)?;
        let ended = |_| RpcError::new(ErrorKind::Closed, "the node is shutting down");
        let (bytes, failure) = match outcome.await.map_err(ended)? {
            Ok(bytes) => (bytes, String::new()),
            Err(failure) => (0, failure),
        };
        Ok(Response::new(v1::PrefetchReply { bytes, failure }))
    }

    async fn survey(
        &self,
        request: Request<v1::SurveyRequest>,
    ) -> Result<Response<v1::SurveyReply>, Status> {
        let key: ObjectKey = id_from("key", &request.into_inner().key)?;
        let budget = self.store.usage().budget_bytes;
        let pinned = self.store.protected_usage().0;
        // Zero would mean that the size is unknown.
        let budget_bytes = budget.saturating_sub(pinned).max(1);
        Ok(Response::new(v1::SurveyReply { budget_bytes, ..self.build_survey(&key) }))
    }
}

fn wanted_chunks(ranges: &[v1::ChunkRange], count: Option<u32>) -> Result<Vec<u32>, WireError> {
    let count = count.unwrap_or(CHUNKS_MAX);
    if ranges.len() > CHUNK_RANGES_MAX {
        return Err(WireError::field("ranges", ranges.len(), "at most 256 ranges"));
    }
    let mut chunks = Vec::new();
    for range in ranges {
        let end = range.first.checked_add(range.count).filter(|end| *end <= count);
        let Some(end) = end else {
            let value = format!("{}+{}", range.first, range.count);
            return Err(WireError::field("ranges", value, format!("within {count} chunks")));
        };
        chunks.extend(range.first..end);
    }
    Ok(chunks)
}

pub(super) fn store_error(error: shoal_store::StoreError) -> Status {
    let kind = match error {
        shoal_store::StoreError::Corrupt { .. } => ErrorKind::Corrupt,
        _ => ErrorKind::Retry,
    };
    RpcError::new(kind, error.to_string()).into()
}

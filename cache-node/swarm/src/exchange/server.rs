//! The called side of exchanges, on lanes and by gRPC.

use std::io;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use shoal_base::clock;
use shoal_base::membership::ClusterView;
use shoal_base::memory::MemoryBudget;
use shoal_base::rpc::{LANE, Lane, OBJECT_LANE, ServesLanes};
use shoal_proto::wire::id_from;
use shoal_proto::wire::v1::owner_server::{Owner, OwnerServer};
use shoal_proto::wire::v1::{ExchangeKind, ExchangeReply, ExchangeRequest};
use shoal_proto::{NodeId, ObjectKey, RpcError};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::frame::{read_message, write_message};
use super::{MESSAGE_BYTES_MAX, SmallObject};
use crate::limits::{EXCHANGE_CALLS, INCOMING_CHUNK_LANES, INCOMING_OBJECT_LANES};
use crate::skew::Skew;
use crate::slots::{PendingSlots, SlotHoldingService};
use crate::{LaneService, MessageMemory, Peers};

/// A lane is closed after this long without a complete call.
pub(super) const LANE_IDLE_MAX: Duration = Duration::from_secs(45);

/// The part of a node that knows which objects are current.
pub trait ObjectOwner: Send + Sync + 'static {
    /// Returns the key's object, if it is small, has at most `bytes_max`, and no purge covers it.
    fn read_small(
        &self,
        key: ObjectKey,
        kind: ExchangeKind,
        bytes_max: u64,
    ) -> BoxFuture<'_, Option<SmallObject>>;

    /// The budget in which the bodies of exchanges count.
    fn message_budget(&self) -> &MemoryBudget;

    /// Counts another node's uses of a key's object; returns whether it is on disk.
    fn count_uses(&self, key: &ObjectKey, count: u32) -> bool;

    /// Stores an object; returns whether it is on disk now.
    fn store_small(&self, object: SmallObject, kind: ExchangeKind) -> BoxFuture<'_, bool>;
}

/// Serves exchanges, and hands lanes for chunks to their own service. Cheap to clone.
#[derive(Clone)]
pub struct ExchangeService {
    owner: Arc<dyn ObjectOwner>,
    chunks: Arc<LaneService>,
    peers: Peers,
    view: watch::Receiver<ClusterView>,
    calls: Arc<Semaphore>,
    /// Each incoming lane holds a clone of one of these.
    open_lanes: Arc<[Arc<()>; 2]>,
}

impl ExchangeService {
    /// Creates the service.
    pub fn new(
        owner: impl ObjectOwner,
        chunks: LaneService,
        peers: Peers,
        view: watch::Receiver<ClusterView>,
    ) -> Self {
        let calls_max = EXCHANGE_CALLS.current(owner.message_budget());
        Self {
            owner: Arc::new(owner),
            chunks: chunks.into(),
            peers,
            view,
            calls: Semaphore::new(calls_max).into(),
            open_lanes: Arc::default(),
        }
    }

    /// The gRPC service.
    pub fn to_server(&self) -> SlotHoldingService<OwnerServer<Self>> {
        SlotHoldingService(
            OwnerServer::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX),
        )
    }

    /// `held` gets the memory of the reply, which the caller keeps until that is sent.
    async fn answer(
        &self,
        request: ExchangeRequest,
        held: &mut MessageMemory,
    ) -> Result<ExchangeReply, RpcError> {
        if request.kind() == ExchangeKind::Uses {
            let mut reply = ExchangeReply::default();
            for uses in &request.uses {
                reply
                    .are_stored
                    .push(self.owner.count_uses(&id_from("key", &uses.key)?, uses.count));
            }
            return Ok(reply);
        }
        let key = id_from("key", &request.key)?;
        let kind = request.kind();
        let metrics = self.peers.metrics();
        let now_ms = clock::unix_ms();
        let chunks = request.object.iter().flat_map(|object| &object.chunks);
        let body_bytes = chunks.map(|chunk| chunk.len() as u64).sum();
        let Some(memory) =
            MessageMemory::take_for_exchange(self.owner.message_budget(), body_bytes)
        else {
            return Ok(ExchangeReply::default());
        };
        // Relays take no permit: two nodes that relay reads to each other could deadlock.
        let _permit = self.calls.acquire_many(u32::from(kind != ExchangeKind::Relay)).await;
        let Some(wire) = request.object else {
            let bytes_max =
                NonZeroU32::new(request.body_bytes_max).map_or(u64::MAX, |it| it.get().into());
            let object = self.owner.read_small(key, kind, bytes_max).await;
            *held = object.as_ref().map(|it| it.memory.clone()).unwrap_or_default();
            metrics.bytes_out.inc_by(object.as_ref().map_or(0, SmallObject::count_bytes));
            return Ok(ExchangeReply {
                object: object.map(SmallObject::into_wire),
                ..Default::default()
            });
        };
        // Reject the object if the clocks seem to differ. A delayed message looks like clock skew, and
        // correcting for that would lower the object's age.
        if Skew::between(now_ms, now_ms, wire.time_ms) != Skew::default() {
            return Ok(ExchangeReply::default());
        }
        let object = SmallObject::verify(wire, &key).inspect_err(|_| metrics.bad_chunks.inc())?;
        if let Some(caller) = self.view.borrow().member(NodeId(request.node_id)) {
            self.peers.received(caller, object.count_bytes());
        }
        Ok(ExchangeReply {
            is_stored: self.owner.store_small(SmallObject { memory, ..object }, kind).await,
            ..Default::default()
        })
    }

    async fn answer_next(&self, lane: &mut Lane) -> io::Result<()> {
        let mut held = MessageMemory::default();
        let reply = self.answer(read_message(&mut lane.stream, None).await?, &mut held).await;
        let mut reply =
            reply.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.message))?;
        write_message(&mut lane.stream, &mut reply).await
    }

    async fn serve_lane(self, mut lane: Lane) {
        while let Ok(answered) =
            tokio::time::timeout(LANE_IDLE_MAX, self.answer_next(&mut lane)).await
        {
            let Err(error) = answered else { continue };
            if error.kind() == io::ErrorKind::InvalidData {
                lane.caller.record_refusal(&Status::invalid_argument(error.to_string()));
            }
            return;
        }
    }
}

impl ServesLanes for ExchangeService {
    fn protocols(&self) -> &'static [&'static [u8]] {
        &[LANE, OBJECT_LANE]
    }

    fn serve(&self, lane: Lane, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let is_for_objects = lane.stream.get_ref().1.alpn_protocol() == Some(OBJECT_LANE);
        let limit = if is_for_objects { INCOMING_OBJECT_LANES } else { INCOMING_CHUNK_LANES };
        let open = &self.open_lanes[usize::from(is_for_objects)];
        if Arc::strong_count(open) > limit.current(self.owner.message_budget()) {
            // The lane is closed, and its caller uses gRPC or another holder.
            return std::future::ready(()).boxed();
        }
        let counted = Arc::clone(open);
        let served = if is_for_objects {
            stop.run_until_cancelled_owned(self.clone().serve_lane(lane)).map(drop).boxed()
        } else {
            self.chunks.serve(lane, stop)
        };
        served.map(move |()| drop(counted)).boxed()
    }
}

#[tonic::async_trait]
impl Owner for ExchangeService {
    async fn exchange(
        &self,
        request: Request<ExchangeRequest>,
    ) -> Result<Response<ExchangeReply>, Status> {
        let mut held = MessageMemory::default();
        let mut response = Response::new(self.answer(request.into_inner(), &mut held).await?);
        let pending = PendingSlots::default();
        pending.push(held);
        response.extensions_mut().insert(pending);
        Ok(response)
    }
}

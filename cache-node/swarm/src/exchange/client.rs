//! The calling side of exchanges.
//!
//! Invariants: an exchange is only a shortcut, so a node that is late or fails is not called for a
//! while. A lane is used again only after a complete reply.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use shoal_base::membership::{ClusterView, Member};
use shoal_base::memory::MemoryBudget;
use shoal_base::rpc::{LaneConnector, LaneEnd, OBJECT_LANE, ReceiveWatermark};
use shoal_base::{clock, trace};
use shoal_proto::limits::INLINE_BODY_BYTES_MAX;
use shoal_proto::wire::v1::owner_client::OwnerClient;
use shoal_proto::wire::v1::{BorrowedUses, ExchangeKind, ExchangeReply, ExchangeRequest};
use shoal_proto::{ErrorKind, Manifest, NodeId, ObjectKey, RpcError};
use tokio::sync::watch;

use super::frame::{read_message, write_message};
use super::server::LANE_IDLE_MAX;
use super::{MESSAGE_BYTES_MAX, SmallObject};
use crate::limits::{OBJECT_LANES, OBJECT_LANES_PER_MEMBER, ObjectLaneCounts, has_fixed_limits};
use crate::skew::Skew;
use crate::{MessageMemory, Peers};

/// How long a read may take per hop.
const READ_DEADLINE: Duration = Duration::from_millis(500);
/// How long the called node may take to store an object.
const STORE_DEADLINE: Duration = Duration::from_secs(3);
/// How long calls to a node are suspended after a failure, and after the node turns out to run an
/// earlier release.
const FAILURE_PAUSE: Duration = Duration::from_secs(3);
const EARLIER_RELEASE_PAUSE: Duration = Duration::from_secs(30);
/// Most chunks of a manifest that fits into a message.
const RENEWED_CHUNKS_MAX: u32 = 16_384;
/// How long no further lane is opened to a node that has closed a new one.
const REFUSED_LANE_PAUSE: Duration = Duration::from_secs(3);

/// A lane, which is counted while it is opened and until it is dropped.
struct ObjectLane {
    end: Box<LaneEnd>,
    _counted: LaneCount,
}

/// Clones of [`NodeLanes::open`] and [`ExchangeClient::open`].
type LaneCount = [Arc<()>; 2];

/// What a call gets for its lane.
enum LaneGrant {
    Idle(ObjectLane),
    New(LaneCount),
}

/// The lanes to one node.
#[derive(Default)]
struct NodeLanes {
    /// Idle lanes, the most recently used last.
    idle: Vec<(Instant, ObjectLane)>,
    /// Each lane holds a clone.
    open: Arc<()>,
    paused_until: Option<Instant>,
    no_new_lanes_until: Option<Instant>,
}

/// Reads small objects from other nodes, and stores them there.
pub struct ExchangeClient {
    peers: Peers,
    me: NodeId,
    connector: Option<LaneConnector>,
    view: watch::Receiver<ClusterView>,
    nodes: Mutex<HashMap<NodeId, NodeLanes>>,
    /// Each lane holds a clone.
    open: Arc<()>,
    budget: MemoryBudget,
}

impl ExchangeClient {
    /// Creates the client of node `me`.
    pub fn new(
        peers: Peers,
        me: NodeId,
        view: watch::Receiver<ClusterView>,
        budget: MemoryBudget,
    ) -> Self {
        let connector =
            LaneConnector::new(peers.channels.security()).map(|it| it.with_protocol(OBJECT_LANE));
        Self { peers, me, connector, view, nodes: Mutex::default(), open: Arc::default(), budget }
    }

    /// Whether calls to a node are tried now.
    fn is_available(&self, node: NodeId) -> bool {
        let paused_until = self.nodes.lock().get(&node).and_then(|lanes| lanes.paused_until);
        paused_until.is_none_or(|until| until <= clock::monotonic())
    }

    /// Reads a key's object, fresh or stale; `None` if the node has no small one, or if either node
    /// lacks the memory for it.
    ///
    /// # Errors
    /// When the node is not available, or sends wrong data.
    pub async fn read(
        &self,
        node: &Member,
        key: ObjectKey,
        kind: ExchangeKind,
    ) -> Result<Option<SmallObject>, RpcError> {
        let promised = MessageMemory::take_for_any_reply(&self.budget);
        let request = ExchangeRequest {
            kind: kind.into(),
            key: key.to_wire(),
            node_id: self.me.0,
            body_bytes_max: if promised.is_some() { 0 } else { INLINE_BODY_BYTES_MAX },
            ..Default::default()
        };
        let hops = 1 + u32::from(kind == ExchangeKind::Relay);
        let asked_ms = clock::unix_ms();
        let Some(mut wire) = self.call(node, request, hops * READ_DEADLINE).await?.object else {
            return Ok(None);
        };
        let head = wire.manifest.as_mut().and_then(|manifest| manifest.head.as_mut());
        Skew::between(asked_ms, clock::unix_ms(), wire.time_ms).convert(head);
        let object = SmallObject::verify(wire, &key).inspect_err(|error| {
            self.peers.metrics().bad_chunks.inc();
            self.pause(node, error);
        })?;
        self.peers.received(node, object.count_bytes());
        let memory = MessageMemory::charge_body(&self.budget, object.count_bytes());
        Ok(Some(SmallObject { memory, ..object }).filter(SmallObject::has_body))
    }

    /// Offers an object; returns whether the node has it on disk now.
    ///
    /// # Errors
    /// When the node is not available.
    pub async fn store(
        &self,
        node: &Member,
        object: SmallObject,
        kind: ExchangeKind,
    ) -> Result<bool, RpcError> {
        let key = object.manifest.head().key.to_wire();
        let bytes = object.count_bytes();
        let _memory = object.memory.clone();
        let request = ExchangeRequest {
            kind: kind.into(),
            key,
            object: Some(object.into_wire()),
            node_id: self.me.0,
            ..Default::default()
        };
        let reply = self.call(node, request, STORE_DEADLINE).await?;
        self.peers.metrics().bytes_out.inc_by(bytes);
        Ok(reply.is_stored)
    }

    /// Offers the new manifest of an object of any length; returns whether the node has it on disk now.
    /// A node that misses it fetches it later.
    pub async fn renew(
        &self,
        node: &Member,
        manifest: Arc<Manifest>,
        checked_position: u64,
    ) -> bool {
        // Release 0.3 takes the manifest of a large object for corrupt data.
        let has_same_version =
            self.view.borrow().member(self.me).is_some_and(|me| me.version == node.version);
        if !has_same_version || manifest.chunk_count() > RENEWED_CHUNKS_MAX {
            return false;
        }
        let memory = MessageMemory::default();
        let object = SmallObject { manifest, chunks: Vec::new(), checked_position, memory };
        self.store(node, object, ExchangeKind::Copy).await == Ok(true)
    }

    /// Reports the uses of borrowed objects; returns for each whether the node still has it.
    ///
    /// # Errors
    /// When the node is not available.
    pub async fn report_uses(
        &self,
        node: &Member,
        uses: &[(ObjectKey, u8)],
    ) -> Result<Vec<bool>, RpcError> {
        let uses = uses
            .iter()
            .map(|(key, count)| BorrowedUses { key: key.to_wire(), count: (*count).into() })
            .collect();
        let request =
            ExchangeRequest { kind: ExchangeKind::Uses.into(), uses, ..Default::default() };
        Ok(self.call(node, request, STORE_DEADLINE).await?.are_stored)
    }

    /// Closes the lanes that are no longer used, for as long as it is polled.
    pub async fn close_idle_lanes(&self) {
        loop {
            tokio::time::sleep(LANE_IDLE_MAX / 3).await;
            let now = clock::monotonic();
            self.nodes.lock().retain(|_, lanes| {
                lanes.idle.retain(|(since, _)| now < *since + LANE_IDLE_MAX / 3);
                Arc::strong_count(&lanes.open) > 1
                    || lanes.paused_until.max(lanes.no_new_lanes_until) > Some(now)
            });
        }
    }

    async fn call(
        &self,
        node: &Member,
        mut request: ExchangeRequest,
        deadline: Duration,
    ) -> Result<ExchangeReply, RpcError> {
        if !self.is_available(node.id) {
            return Err(RpcError::retry("its last exchange has failed"));
        }
        let call = async {
            match self.call_on_lane(node, &mut request).await? {
                Some(reply) => Ok(reply),
                None => Box::pin(self.call_by_grpc(node, request)).await,
            }
        };
        let reply = tokio::time::timeout(deadline, call).await;
        let reply = reply.unwrap_or_else(|_| Err(RpcError::retry("no reply in time")));
        reply.inspect_err(|error| self.pause(node, error))
    }

    fn pause(&self, node: &Member, error: &RpcError) {
        tracing::debug!(peer = node.name, %error, "an exchange has failed");
        let is_earlier = error.kind == ErrorKind::NotFound;
        self.peers.metrics().failures.inc_by(u64::from(!is_earlier));
        let pause = if is_earlier { EARLIER_RELEASE_PAUSE } else { FAILURE_PAUSE };
        let mut nodes = self.nodes.lock();
        let lanes = nodes.entry(node.id).or_default();
        lanes.paused_until = Some(clock::monotonic() + pause);
        lanes.idle = Vec::new();
    }

    /// `None` if gRPC must carry the call.
    async fn call_on_lane(
        &self,
        node: &Member,
        request: &mut ExchangeRequest,
    ) -> Result<Option<ExchangeReply>, RpcError> {
        // Only gRPC carries the context of a trace.
        let is_traced = trace::current().is_some_and(|trace| trace.is_recorded());
        let Some(connector) = self.connector.as_ref() else {
            return Ok(None);
        };
        if is_traced {
            return Ok(None);
        }
        let (mut lane, is_new) = match self.take_lane(node) {
            None => return Ok(None),
            Some(LaneGrant::Idle(lane)) => (lane, false),
            Some(LaneGrant::New(counted)) => {
                let end = Box::pin(connector.connect(&node.cluster_address, &node.name)).await?;
                let end = Box::new(end.ok_or_else(earlier_release)?);
                (ObjectLane { end, _counted: counted }, true)
            }
        };
        let exchange = async {
            write_message(&mut lane.end, request).await?;
            let watermark = ReceiveWatermark::new(&lane.end);
            read_message(&mut lane.end, Some(&watermark)).await
        };
        // The node may have restarted since the lane was used, and every call may be repeated.
        let reply = exchange.await.ok();
        let now = clock::monotonic();
        let mut nodes = self.nodes.lock();
        let lanes = nodes.entry(node.id).or_default();
        if reply.is_some() {
            lanes.idle.push((now, lane));
        } else if is_new {
            lanes.no_new_lanes_until = Some(now + REFUSED_LANE_PAUSE);
        }
        Ok(reply)
    }

    /// `None` if all lanes to the node are busy, and no further one may be opened.
    fn take_lane(&self, node: &Member) -> Option<LaneGrant> {
        let idle = self.nodes.lock().get_mut(&node.id).and_then(|lanes| lanes.idle.pop());
        if let Some((_, lane)) = idle {
            return Some(LaneGrant::Idle(lane));
        }
        let members = self.view.borrow().members.len();
        let to_member_max = if has_fixed_limits(node) {
            OBJECT_LANES_PER_MEMBER.least.min(OBJECT_LANES.least / members.max(1))
        } else {
            OBJECT_LANES_PER_MEMBER.current(&self.budget)
        };
        let mut nodes = self.nodes.lock();
        let lanes = nodes.entry(node.id).or_default();
        let counts = ObjectLaneCounts {
            to_member: Arc::strong_count(&lanes.open) - 1,
            to_member_max,
            total: Arc::strong_count(&self.open) - 1,
            total_max: OBJECT_LANES.current(&self.budget),
            members,
        };
        (counts.allows_another() && lanes.no_new_lanes_until <= Some(clock::monotonic()))
            .then(|| LaneGrant::New([Arc::clone(&lanes.open), Arc::clone(&self.open)]))
    }

    async fn call_by_grpc(
        &self,
        node: &Member,
        request: ExchangeRequest,
    ) -> Result<ExchangeReply, RpcError> {
        let channel = self.peers.channels.channel_to(&node.cluster_address, &node.name)?;
        let mut client = OwnerClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        match client.exchange(request).await {
            Err(status) if status.code() == tonic::Code::Unimplemented => Err(earlier_release()),
            reply => Ok(reply?.into_inner()),
        }
    }
}

fn earlier_release() -> RpcError {
    RpcError::new(ErrorKind::NotFound, "the node runs a release without exchanges")
}

//! The calls between keepers, on both sides.
//!
//! Invariant: a node confirms a copy only after its protection is on disk. A query reserves no
//! room: the caller repeats it once the copy has arrived.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use shoal_base::rpc::{Channel, with_deadline};
use shoal_proto::wire::v1::pin_keeper_client::PinKeeperClient;
use shoal_proto::wire::v1::pin_keeper_server::{self, PinKeeperServer};
use shoal_proto::wire::v1::{self, KeepAnswer, KeepPurpose};
use shoal_proto::{ErrorKind, NodeId, RpcError};
use shoal_tier::pins::{PinnedObject, decode_page, encode_page};
use tonic::{Request, Response, Status};

use super::PinKeeper;
use super::quota::PinQuota;

/// Deadline of a query, which may have to read the index and to sync the disk.
const KEEP_DEADLINE: Duration = Duration::from_secs(10);
/// Most nodes that are queried for their quota at the same time.
const CONCURRENT_QUERIES_MAX: usize = 64;
/// The quota counts only bodies. A node accepts this fraction more, for their metadata.
const OVERHEAD_DIVISOR: u64 = 16;

/// Serves other keepers on the cluster listener.
pub(crate) struct PinKeeperService(Arc<PinKeeper>);

#[tonic::async_trait]
impl pin_keeper_server::PinKeeper for PinKeeperService {
    async fn keep(
        &self,
        request: Request<v1::KeepRequest>,
    ) -> Result<Response<v1::KeepReply>, Status> {
        let request = request.into_inner();
        let directory = &self.0.setup.directory;
        if request.pins_fingerprint != directory.pins_fingerprint() {
            directory.update_pins().await?;
        }
        let objects = decode_page(&request.objects)?;
        let answers = self.0.answer_query(&objects, request.purpose()).await;
        // A node with outdated pins may want more copies than the current pins do.
        if request.pins_fingerprint != directory.pins_fingerprint() {
            self.0.unplaced.lock().extend(objects.iter().map(|it| (it.key, it.object)));
        }
        Ok(Response::new(v1::KeepReply { answers: answers.into_iter().map(i32::from).collect() }))
    }

    async fn quota(
        &self,
        _: Request<v1::PinQuotaRequest>,
    ) -> Result<Response<v1::PinQuotaReply>, Status> {
        Ok(Response::new(v1::PinQuotaReply {
            quota_bytes: self.0.quota_bytes(),
            inheritance: self.0.setup.directory.find_restore_state(),
        }))
    }

    async fn missed_fences(
        &self,
        request: Request<v1::MissedFencesRequest>,
    ) -> Result<Response<v1::MissedFencesReply>, Status> {
        let position = request.into_inner().after_position;
        let fences = self.0.setup.directory.fences(|known| known.list_hard_fences(position));
        Ok(Response::new(v1::MissedFencesReply { fences }))
    }
}

impl PinKeeper {
    /// The service to add to the cluster listener.
    pub(crate) fn service(self: &Arc<Self>) -> PinKeeperServer<PinKeeperService> {
        PinKeeperServer::new(PinKeeperService(self.clone()))
    }

    /// This node's share of the quota.
    pub(super) fn quota_bytes(&self) -> u64 {
        self.setup.store.usage().budget_bytes.saturating_mul(self.setup.quota_percent.into()) / 100
    }

    /// Whether protecting this many bytes and objects stays within this node's quota.
    pub(super) fn is_within_quota(&self, bytes: u64, objects: usize) -> bool {
        let quota_bytes = self.quota_bytes();
        let objects_max = self.setup.store.objects_max() * usize::from(self.setup.quota_percent);
        bytes <= quota_bytes + quota_bytes / OVERHEAD_DIVISOR && objects <= objects_max / 100
    }

    async fn answer_query(
        &self,
        objects: &[PinnedObject],
        purpose: KeepPurpose,
    ) -> Vec<KeepAnswer> {
        let directory = &self.setup.directory;
        let store = &self.setup.store;
        // Purged objects leave the store late. Remove them first, so that none counts for a newer pin.
        if purpose != KeepPurpose::Count {
            let keys = objects.iter().map(|it| it.key).filter(|key| store.locate(key).is_some());
            let keys: Vec<_> = keys.collect();
            if !keys.is_empty()
                && (directory.may_have_missed_pin_purges()
                    || self.setup.upkeep.sweeper().remove_purged(keys).await.is_none())
            {
                return vec![KeepAnswer::Pending; objects.len()];
            }
        }
        // A caller that queries a draining node has another view of the cluster. It must retry.
        if self.is_draining() {
            return vec![KeepAnswer::Pending; objects.len()];
        }
        let mut protection = self.protection.lock().await;
        let (mut bytes, mut count) = store.protected_usage();
        let accepts_writes = store.refusal().borrow().is_none();
        let mut answers = Vec::new();
        let mut arrived = Vec::new();
        for pinned @ PinnedObject { key, object, .. } in objects {
            answers.push(match () {
                () if !directory.is_pinned(key, *object) => KeepAnswer::Pending,
                () if store.is_protected(key, *object) => KeepAnswer::Kept,
                () if accepts_writes && self.is_within_quota(bytes + pinned.bytes, count + 1) => {
                    bytes += pinned.bytes;
                    count += 1;
                    let is_here = store.holding(key) == Some((*object, None));
                    arrived.extend(is_here.then_some((*key, *object)));
                    KeepAnswer::Wanted
                }
                () => KeepAnswer::Declined,
            });
        }
        if !arrived.is_empty()
            && let Err(error) = store.protect(arrived).await
        {
            tracing::warn!(%error, "pinned objects could not be protected");
            return vec![KeepAnswer::Pending; objects.len()];
        }
        self.export_metrics();
        for (PinnedObject { key, object, .. }, answer) in objects.iter().zip(&mut answers) {
            if *answer == KeepAnswer::Pending || !store.is_protected(key, *object) {
                continue;
            }
            if store.is_damaged(key) {
                *answer = KeepAnswer::Damaged;
                continue;
            }
            *answer = KeepAnswer::Kept;
            protection.ledger.record_confirmation(key);
            if purpose == KeepPurpose::Repair {
                self.unplaced.lock().insert((*key, *object));
            }
        }
        answers
    }

    /// Queries a node, which may be this one, and returns one answer per object.
    pub(super) async fn query_keeper(
        &self,
        node: NodeId,
        objects: Vec<PinnedObject>,
        purpose: KeepPurpose,
    ) -> Vec<KeepAnswer> {
        if node == self.setup.directory.node_id() {
            return self.answer_query(&objects, purpose).await;
        }
        let request = v1::KeepRequest {
            objects: encode_page(&objects),
            purpose: purpose.into(),
            pins_fingerprint: self.setup.directory.pins_fingerprint(),
        };
        let call = async { with_deadline(KEEP_DEADLINE, self.client(node)?.keep(request)).await };
        let answer = match call.await {
            Ok(reply) if reply.answers.len() == objects.len() => {
                let read = |answer| KeepAnswer::try_from(answer).unwrap_or_default();
                return reply.answers.into_iter().map(read).collect();
            }
            // The node's version does not have the call.
            Err(error) if error.kind == ErrorKind::Invalid => KeepAnswer::Declined,
            _ => KeepAnswer::Pending,
        };
        vec![answer; objects.len()]
    }

    /// Returns the shares of the quota of all candidates that answer and have one.
    pub(super) async fn query_quota(&self) -> PinQuota {
        let nodes = self.list_candidates().into_iter().filter(|node| node.is_up);
        let queries: Vec<_> = nodes.map(|node| self.query_share(node.id)).collect();
        let replies = futures::stream::iter(queries).buffer_unordered(CONCURRENT_QUERIES_MAX);
        let replies: Vec<_> = replies.collect().await;
        PinQuota::new(replies.into_iter().flatten())
    }

    async fn query_share(&self, node: NodeId) -> Result<u64, RpcError> {
        if node == self.setup.directory.node_id() {
            return Ok(self.quota_bytes());
        }
        Ok(self.call_quota(node).await?.quota_bytes)
    }

    pub(super) async fn call_quota(&self, node: NodeId) -> Result<v1::PinQuotaReply, RpcError> {
        with_deadline(KEEP_DEADLINE, self.client(node)?.quota(v1::PinQuotaRequest {})).await
    }

    fn client(&self, node: NodeId) -> Result<PinKeeperClient<Channel>, RpcError> {
        let view = self.setup.directory.view();
        let member = view.member(node).ok_or_else(|| RpcError::retry("the node has left"))?;
        let channel = self.setup.channels.channel_to(&member.cluster_address, &member.name)?;
        Ok(PinKeeperClient::new(channel))
    }
}

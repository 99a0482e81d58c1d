//! The index service: validates every request against the limits, checks that the caller is the
//! node that it claims to be, and delegates to the other modules.
//!
//! The service exists from the start of the process, since listeners need their services before
//! they listen, but a node may be selected as a super-node later. It refuses calls while no
//! super-node is running.

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::BoxStream;
use shoal_base::clock;
use shoal_base::heap::on_heap;
use shoal_base::membership::{Member, Role};
use shoal_base::rpc::{self, MESSAGE_BYTES_MAX};
use shoal_proto::limits::{
    HOLDERS_ANSWERED_MAX, LEASE_CALLS_AT_ONCE_MAX, RPC_DEADLINE_MS, SITES_APPLY_MS,
};
use shoal_proto::wire::v1::command::Command;
use shoal_proto::wire::v1::index_server::IndexServer;
use shoal_proto::wire::v1::lease_call::Call;
use shoal_proto::wire::v1::raft_server::RaftServer;
use shoal_proto::wire::{id_from, v1};
use shoal_proto::{LeaseId, ObjectId, RpcError};
use tokio::sync::{mpsc, watch};
use tonic::{Request, Response, Status, Streaming};

use super::index::{HolderSample, Index};
use super::raft::{NOT_RUNNING, RaftService};
use super::{SuperNode, admission, batched, checks, lookup, purge, session, standbys};
use crate::home::{self, Home, KeyQuery, LeaseClaim};
use crate::ms;

type CurrentSuperNode = watch::Receiver<Option<Arc<SuperNode>>>;

/// Answers nodes and other super-nodes.
#[derive(Clone)]
pub struct IndexService(CurrentSuperNode);

/// Returns the services of the super-node that runs in this process, if there is one; to be added
/// to the cluster listener.
pub fn services(node: CurrentSuperNode) -> (IndexServer<IndexService>, RaftServer<RaftService>) {
    let running = node.clone();
    let raft = move || running.borrow().as_ref().map(|node| Arc::clone(&node.raft));
    let index = IndexServer::new(IndexService(node))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    (index, RaftService::new(raft))
}

type IndexReply<T> = Result<Response<T>, Status>;

impl IndexService {
    fn node(&self) -> Result<Arc<SuperNode>, RpcError> {
        self.0.borrow().clone().ok_or_else(|| RpcError::retry(NOT_RUNNING))
    }

    /// Returns the super-node and the calling member, after checking that the caller is member
    /// `id`.
    async fn authenticate<T>(
        &self,
        request: &Request<T>,
        id: u64,
    ) -> Result<(Arc<SuperNode>, Member), RpcError> {
        let node = self.node()?;
        let caller = node.authenticate_caller(request, id).await?;
        Ok((node, caller))
    }

    async fn answer_lease_call(
        &self,
        stream: &Request<()>,
        request: v1::LeaseCall,
    ) -> Option<v1::AcquireReply> {
        match request.call? {
            Call::Acquire(request) => {
                let (node, _) = self.authenticate(stream, request.node_id).await.ok()?;
                node.answer_acquire(request).await.ok()
            }
            Call::Shadow(request) => self
                .record_shadow(stream, &request)
                .await
                .ok()
                .map(|()| v1::AcquireReply::default()),
        }
    }

    async fn record_shadow<T>(
        &self,
        call: &Request<T>,
        request: &v1::ShadowRequest,
    ) -> Result<(), RpcError> {
        let (node, caller) = self.authenticate(call, request.node_id).await?;
        let id = home::validate_lease(request.lease_id, request.lease_ms)?;
        let claim = LeaseClaim { key: id_from("key", &request.key)?, id, node: caller.id };
        let began = Some(request.fence_position).filter(|position| *position > 0);
        node.leases(|now_ms, leases| {
            if request.ended { leases.end(claim) } else { leases.shadow(now_ms, claim, began) }
        });
        Ok(())
    }
}

impl SuperNode {
    /// Answers `Acquire` for the node in this process, which needs no authentication.
    ///
    /// # Errors
    /// `Retry` when the caller must ask another super-node.
    pub async fn acquire_locally(
        &self,
        request: v1::AcquireRequest,
    ) -> Result<v1::AcquireReply, RpcError> {
        self.check_not_diverged()?;
        self.answer_acquire(request).await
    }

    async fn answer_acquire(
        &self,
        request: v1::AcquireRequest,
    ) -> Result<v1::AcquireReply, RpcError> {
        let v1::AcquireRequest { fence_position, only_look, .. } = request;
        // The answer must reflect every fence that the caller knows.
        self.raft.wait_applied(fence_position, ms(RPC_DEADLINE_MS / 2)).await?;
        let ask = KeyQuery::try_from(request)?;
        // A super-node that is out of touch may still list purged objects.
        self.wait_until_caught_up().await?;
        if only_look { home::peek(self, &ask).await } else { home::acquire(self, &ask).await }
    }

    async fn publish_head(
        &self,
        lease: LeaseClaim,
        head: v1::IndexHead,
    ) -> Result<v1::PublishReply, RpcError> {
        let known = match lease.id {
            LeaseId(0) => {
                self.read(move |index| index.head(&lease.key).map_err(RpcError::bug)).await?
            }
            _ => None,
        };
        lookup::publish(self, lease, known, head).await
    }
}

#[tonic::async_trait]
impl v1::index_server::Index for IndexService {
    type LeasesStream = BoxStream<'static, Result<v1::LeaseReply, Status>>;
    type SessionStream = rpc::UnbufferedStream<v1::SessionDown>;

    async fn whois(&self, request: Request<v1::WhoisRequest>) -> IndexReply<v1::WhoisReply> {
        let node = self.node()?;
        if let Some(info) = &request.get_ref().node {
            rpc::check_caller(node.channels.security(), &request, &info.name)?;
        }
        let removed = node.answer_whois(request.get_ref()).await?;
        let state = node.raft.state();
        Ok(Response::new(v1::WhoisReply {
            cluster_id: node.cluster_id.to_string(),
            node: Some(node.info.clone()),
            leader_node_id: state.leader.map_or(0, |id| id.0),
            super_nodes: node.super_nodes().iter().map(v1::NodeInfo::from).collect(),
            generation: node.raft.generation(),
            removed,
            tier_node_ids: state.voters.union(&state.learners).map(|id| id.0).collect(),
            tier: node.raft.tier().map(Into::into),
            secret: node.sessions.with_open(|open| admission::find_secret(open, None)),
            time_ms: clock::wall_ms(),
        }))
    }

    async fn session(
        &self,
        request: Request<Streaming<v1::SessionUp>>,
    ) -> IndexReply<Self::SessionStream> {
        let node = self.node()?;
        let (metadata, extensions, up) = request.into_parts();
        let caller = Request::from_parts(metadata, extensions, ());
        let (down, stream) = mpsc::channel(session::DOWN_QUEUE_MAX);
        let tasks = node.tasks.clone();
        tasks.spawn_until_stopped("session", session::run(node, caller, up, down));
        Ok(rpc::respond_unbuffered(stream))
    }

    async fn acquire(&self, request: Request<v1::AcquireRequest>) -> IndexReply<v1::AcquireReply> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        Ok(Response::new(node.answer_acquire(request.into_inner()).await?))
    }

    async fn leases(
        &self,
        request: Request<Streaming<v1::LeaseCall>>,
    ) -> IndexReply<Self::LeasesStream> {
        let (metadata, extensions, requests) = request.into_parts();
        let call = Arc::new((self.clone(), Request::from_parts(metadata, extensions, ())));
        let answer = move |(number, request): (usize, Result<v1::LeaseCall, Status>)| {
            let call = Arc::clone(&call);
            async move {
                let (service, caller) = &*call;
                let reply = service.answer_lease_call(caller, request?).await;
                Ok(v1::LeaseReply { number: number as u64, reply })
            }
        };
        let requests = requests.take_until(tokio::time::sleep(ms(RPC_DEADLINE_MS)));
        Ok(Response::new(
            requests.enumerate().map(answer).buffer_unordered(LEASE_CALLS_AT_ONCE_MAX).boxed(),
        ))
    }

    async fn shadow(&self, request: Request<v1::ShadowRequest>) -> IndexReply<v1::ShadowReply> {
        self.record_shadow(&request, request.get_ref()).await?;
        Ok(Response::new(v1::ShadowReply {}))
    }

    async fn renew(&self, request: Request<v1::RenewRequest>) -> IndexReply<v1::RenewReply> {
        let (node, caller) = self.authenticate(&request, request.get_ref().node_id).await?;
        let request = request.into_inner();
        let mut lost = checks::parse_leases("leases", request.leases)?;
        let published = checks::parse_leases("published", request.published)?;
        let published: Vec<_> = published
            .into_iter()
            .map(|(key, lease)| LeaseClaim { key, id: LeaseId(lease.lease_id), node: caller.id })
            .collect();
        batched::end_leases(&*node, &published, request.published_position).await?;
        node.leases(|now_ms, leases| {
            lost.retain(|(key, lease)| {
                let claim = LeaseClaim { key: *key, id: LeaseId(lease.lease_id), node: caller.id };
                !match lease.fence_position {
                    0 => leases.renew(now_ms, claim),
                    began => leases.shadow(now_ms, claim, Some(began)),
                }
            });
        });
        let lost = lost.into_iter().map(|(_, lease)| lease).collect();
        Ok(Response::new(v1::RenewReply { lost }))
    }

    async fn publish(&self, request: Request<v1::PublishRequest>) -> IndexReply<v1::PublishReply> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        let publications = checks::parse_publications(request.into_inner())?;
        let published = publications
            .into_iter()
            .map(|(lease, head)| on_heap(|| node.publish_head(lease, head)));
        Ok(Response::new(batched::publish_all(published.collect()).await?))
    }

    async fn release(&self, request: Request<v1::ReleaseRequest>) -> IndexReply<v1::ReleaseReply> {
        let (node, caller) = self.authenticate(&request, request.get_ref().node_id).await?;
        let v1::ReleaseRequest { key, lease_id, pass_ms, note, .. } = request.into_inner();
        let claim =
            LeaseClaim { key: id_from("key", &key)?, id: LeaseId(lease_id), node: caller.id };
        node.leases(|now_ms, leases| leases.release(now_ms, claim, pass_ms, note));
        Ok(Response::new(v1::ReleaseReply {}))
    }

    async fn announce(
        &self,
        request: Request<v1::AnnounceRequest>,
    ) -> IndexReply<v1::AnnounceReply> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        let commands = checks::split_announcement(request.into_inner())?;
        let submitted = commands.into_iter().map(|c| node.submit(Command::Holders(c)));
        let outcomes = futures::future::try_join_all(submitted).await?;
        if outcomes.iter().any(|outcome| outcome.reply.refused) {
            let message = "a change was refused: the node is no longer a member";
            return Err(RpcError::retry(message).into());
        }
        let position = outcomes.iter().map(|outcome| outcome.position).max().unwrap_or_default();
        Ok(Response::new(v1::AnnounceReply { position }))
    }

    async fn locate(&self, request: Request<v1::LocateRequest>) -> IndexReply<v1::LocateReply> {
        let node = self.node()?;
        node.check_not_diverged()?;
        let request = request.into_inner();
        let is_live = node.liveness();
        let mut reply = v1::LocateReply::default();
        if request.object_refs.is_empty() {
            let object = id_from::<ObjectId>("object_id", &request.object_id)?;
            let find =
                move |index: &Index| lookup::find_holders(index, &object, HolderSample::default());
            let holders = node.read(find).await?;
            let live = holders.into_iter().filter(|holder| is_live(holder.member.id));
            reply.holders = live.take(HOLDERS_ANSWERED_MAX).map(v1::Holder::from).collect();
        } else {
            let objects = checks::parse_object_refs(&request.object_refs)?;
            let locate = move |index: &Index| lookup::locate(index, &objects, is_live);
            reply.located = node.read(locate).await?;
        }
        Ok(Response::new(reply))
    }

    async fn join(&self, request: Request<v1::JoinRequest>) -> IndexReply<v1::JoinReply> {
        let position = self.node()?.admit(request).await?;
        Ok(Response::new(v1::JoinReply { position }))
    }

    async fn purge(&self, request: Request<v1::PurgeRequest>) -> IndexReply<v1::PurgeReply> {
        let (node, caller) = self.authenticate(&request, request.get_ref().node_id).await?;
        let fenced = checks::parse_purge_matcher(request.get_ref())?;
        tracing::debug!(caller = caller.name, soft = fenced.soft, "purge requested");
        let wait_ms = request.get_ref().wait_ms;
        let reply = purge::purge(&*node, &fenced, wait_ms).await?;
        if wait_ms == 0 {
            node.check_knows_regions(&caller, &fenced)?;
        }
        Ok(Response::new(reply))
    }

    async fn read_feed(
        &self,
        request: Request<v1::ReadFeedRequest>,
    ) -> IndexReply<v1::ReadFeedReply> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        Ok(Response::new(node.read_feed(request.get_ref()).await?))
    }

    async fn list_regions(
        &self,
        request: Request<v1::ListRegionsRequest>,
    ) -> IndexReply<v1::ListRegionsReply> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        Ok(Response::new(node.list_regions(request.get_ref()).await?))
    }

    async fn keep_cursor(
        &self,
        request: Request<v1::KeepCursorRequest>,
    ) -> IndexReply<v1::KeepCursorReply> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        Ok(Response::new(node.keep_cursor(request.into_inner()).await?))
    }

    async fn find_cached(
        &self,
        request: Request<v1::FindCachedRequest>,
    ) -> IndexReply<v1::FindCachedReply> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        Ok(Response::new(purge::find_cached(&*node, &request.get_ref().urls).await?))
    }

    async fn report_fill(
        &self,
        request: Request<v1::ReportFillRequest>,
    ) -> IndexReply<v1::ReportFillReply> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        Ok(Response::new(purge::record_fill(&*node, request.get_ref())?))
    }

    async fn sites(&self, request: Request<v1::SitesRequest>) -> IndexReply<v1::SiteTable> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        Ok(Response::new(node.sites().await?))
    }

    async fn change_sites(
        &self,
        request: Request<v1::ChangeSitesRequest>,
    ) -> IndexReply<v1::ChangeSitesReply> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        let change = request.into_inner().change.unwrap_or_default();
        Ok(Response::new(node.change_sites(change).await?))
    }

    async fn sites_applied(
        &self,
        request: Request<v1::SitesAppliedRequest>,
    ) -> IndexReply<v1::SitesAppliedReply> {
        let node = self.node()?;
        let request = request.into_inner();
        node.raft.wait_applied(request.revision, ms(RPC_DEADLINE_MS)).await?;
        let wait_ms = request.wait_ms.min(SITES_APPLY_MS);
        Ok(Response::new(node.sites_applied_here(request.revision, wait_ms).await))
    }

    async fn change_pin(
        &self,
        request: Request<v1::ChangePinRequest>,
    ) -> IndexReply<v1::ChangePinReply> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        Ok(Response::new(node.change_pin(request.into_inner().change.unwrap_or_default()).await?))
    }

    async fn list_pins(
        &self,
        request: Request<v1::ListPinsRequest>,
    ) -> IndexReply<v1::ListPinsReply> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        Ok(Response::new(node.list_pins(request.into_inner()).await?))
    }

    async fn read_pin_pages(
        &self,
        request: Request<v1::ReadPinPagesRequest>,
    ) -> IndexReply<v1::ReadPinPagesReply> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        Ok(Response::new(node.read_pin_pages(request.into_inner().pages).await?))
    }

    async fn record_history(
        &self,
        request: Request<v1::RecordHistoryRequest>,
    ) -> IndexReply<v1::RecordHistoryReply> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        node.record_history(request.into_inner().events).await?;
        Ok(Response::new(v1::RecordHistoryReply {}))
    }

    async fn read_history(
        &self,
        request: Request<v1::ReadHistoryRequest>,
    ) -> IndexReply<v1::ReadHistoryReply> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        Ok(Response::new(node.read_history(request.into_inner()).await?))
    }

    async fn verify_history(
        &self,
        request: Request<v1::VerifyHistoryRequest>,
    ) -> IndexReply<v1::VerifyHistoryReply> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        Ok(Response::new(node.verify_history(request.into_inner().expected_hash).await?))
    }

    async fn check_history(
        &self,
        request: Request<v1::CheckHistoryRequest>,
    ) -> IndexReply<v1::HistoryCheck> {
        Ok(Response::new(self.node()?.check_history(request.into_inner()).await?))
    }

    async fn standbys(
        &self,
        request: Request<v1::StandbysRequest>,
    ) -> IndexReply<v1::StandbysReply> {
        let (node, caller) = self.authenticate(&request, request.get_ref().node_id).await?;
        if caller.role != Role::Super {
            let message =
                format!("{} is not a super-node: only the leader may make this call", caller.name);
            return Err(RpcError::denied(message).into());
        }
        Ok(Response::new(v1::StandbysReply { standbys: standbys::list_reports(&node) }))
    }

    async fn lease_budget(
        &self,
        request: Request<v1::LeaseBudgetRequest>,
    ) -> IndexReply<v1::LeaseBudgetReply> {
        let (node, caller) = self.authenticate(&request, request.get_ref().node_id).await?;
        Ok(Response::new(node.lease_budget(caller.id, request.get_ref()).await?))
    }

    async fn verify(&self, request: Request<v1::VerifyRequest>) -> IndexReply<v1::VerifyReply> {
        let (node, _) = self.authenticate(&request, request.get_ref().node_id).await?;
        Ok(Response::new(node.verify().await?))
    }

    async fn fences_acked(
        &self,
        request: Request<v1::FencesAckedRequest>,
    ) -> IndexReply<v1::FencesAckedReply> {
        Ok(Response::new(purge::confirm(&*self.node()?, request.get_ref().position).await?))
    }
}

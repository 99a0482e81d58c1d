//! The link between simulated super-nodes. Every message is encoded to bytes and decoded as in
//! production; a snapshot is passed in one piece.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::errors::{NetworkError, RPCError, Timeout};
use openraft::network::{RPCTypes, RaftNetworkFactory};
use openraft::raft::TransferLeaderRequest;
use openraft::storage::Snapshot;
use prost::Message as _;
use shoal_proto::wire::v1;

use super::super::network::{Link, RaftPeer};
use super::super::pacemaker::SharedPace;
use super::super::wire::{self, Meta, log_id_from_wire, required_vote, vote_to_wire};
use super::machine::SimSnapshot;
use super::{SimRaft, Types};
use crate::supernode::sim::planted::PlantedBug;

/// A request or reply between super-nodes.
#[derive(Clone)]
pub(in crate::supernode) enum RaftMessage {
    Append(Vec<u8>),
    Vote(Vec<u8>),
    PreVote(Vec<u8>),
    Transfer(Vec<u8>),
    Snapshot(Vec<u8>, Arc<SimSnapshot>),
    Reply(Vec<u8>),
}

/// Carries messages between super-nodes.
pub(in crate::supernode) trait Transport: Send + Sync {
    /// Sends a message, and returns the reply; `None` if none arrives within `ms`.
    fn call(
        &self,
        to: u64,
        message: RaftMessage,
        ms: u64,
    ) -> BoxFuture<'static, Option<RaftMessage>>;
}

/// The ids of the followers that have answered a heartbeat.
pub(super) type AnsweredHeartbeats = Arc<parking_lot::Mutex<BTreeSet<u64>>>;

#[derive(Clone)]
pub(super) struct SimRaftNetwork {
    pub(super) answered: AnsweredHeartbeats,
    pub(super) me: u64,
    pub(super) pace: SharedPace,
    pub(super) planted: Option<PlantedBug>,
    pub(super) transport: Arc<dyn Transport>,
}

impl RaftNetworkFactory<Types> for SimRaftNetwork {
    type Network = RaftPeer<SimLink>;

    async fn new_client(&mut self, target: u64, _node: &v1::RaftNode) -> RaftPeer<SimLink> {
        RaftPeer::new(SimLink { network: self.clone(), target }, self.pace.clone())
    }
}

pub(super) struct SimLink {
    network: SimRaftNetwork,
    target: u64,
}

impl SimLink {
    async fn call<M: prost::Message + Default>(
        &self,
        action: RPCTypes,
        timeout: Duration,
        message: RaftMessage,
    ) -> Result<M, RPCError<Types>> {
        let ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        match self.network.transport.call(self.target, message, ms).await {
            Some(RaftMessage::Reply(bytes)) => {
                M::decode(&bytes[..]).map_err(|error| NetworkError::from_string(error).into())
            }
            Some(_) => Err(NetworkError::from_string("not a reply").into()),
            None => {
                let id = self.network.me;
                let target = self.target;
                Err(Timeout { action, id, target, timeout }.into())
            }
        }
    }
}

impl Link<Types> for SimLink {
    type Snapshot = Arc<SimSnapshot>;

    async fn append(
        &self,
        request: v1::AppendRequest,
        deadline: Duration,
    ) -> Result<v1::AppendReply, RPCError<Types>> {
        let is_fixed = self.network.planted == Some(PlantedBug::HeartbeatDeadlineFixed)
            && request.entries.is_empty();
        let deadline = if is_fixed { Duration::from_millis(150) } else { deadline };
        let message = RaftMessage::Append(request.encode_to_vec());
        let reply = self.call(RPCTypes::AppendEntries, deadline, message).await?;
        if request.entries.is_empty() {
            self.network.answered.lock().insert(self.target);
        }
        Ok(reply)
    }

    async fn vote(
        &self,
        request: v1::VoteRequest,
        is_pre_vote: bool,
        deadline: Duration,
    ) -> Result<v1::VoteReply, RPCError<Types>> {
        let is_fixed = self.network.planted == Some(PlantedBug::VoteDeadlineFixed);
        let deadline = if is_fixed { Duration::from_millis(450) } else { deadline };
        let message = if is_pre_vote { RaftMessage::PreVote } else { RaftMessage::Vote };
        self.call(RPCTypes::Vote, deadline, message(request.encode_to_vec())).await
    }

    async fn transfer(
        &self,
        request: v1::TransferLeaderRequest,
        deadline: Duration,
    ) -> Result<v1::TransferLeaderReply, RPCError<Types>> {
        let message = RaftMessage::Transfer(request.encode_to_vec());
        self.call(RPCTypes::TransferLeader, deadline, message).await
    }

    async fn offer(
        &self,
        vote: v1::Vote,
        snapshot: &Arc<SimSnapshot>,
        deadline: Duration,
    ) -> Result<v1::SnapshotReply, RPCError<Types>> {
        let message = RaftMessage::Snapshot(vote.encode_to_vec(), snapshot.clone());
        self.call(RPCTypes::InstallSnapshot, deadline, message).await
    }
}

/// Handles a message from another super-node.
pub(super) async fn handle(raft: &SimRaft, message: RaftMessage) -> Result<RaftMessage, String> {
    let core = &raft.core;
    let pacemaker = &raft.pacemaker;
    let is_election = matches!(message, RaftMessage::Vote(_) | RaftMessage::PreVote(_));
    if is_election && raft.planted == Some(PlantedBug::RestoredVoterTrustsItsLog) {
        pacemaker.pace.with(|pace, _| pace.forget_other_logs());
    }
    let reply = match message {
        RaftMessage::Append(bytes) => {
            let request = wire::append_from_wire(decode(&bytes)?).map_err(text)?;
            wire::append_reply_to_wire(pacemaker.answer_append(request).await.map_err(text)?)
                .encode_to_vec()
        }
        RaftMessage::Vote(bytes) => {
            let request = wire::vote_request_from_wire::<Types>(decode(&bytes)?).map_err(text)?;
            let requested_vote = request.vote;
            let reply = pacemaker.answer_vote(request, false).await.map_err(text)?;
            if reply.vote_granted {
                raft.observer.granted(raft.id, &vote_to_wire(&requested_vote));
            }
            wire::vote_reply_to_wire(&reply).encode_to_vec()
        }
        RaftMessage::PreVote(bytes) => {
            let request = wire::vote_request_from_wire(decode(&bytes)?).map_err(text)?;
            let reply = pacemaker.answer_vote(request, true).await.map_err(text)?;
            wire::vote_reply_to_wire(&reply).encode_to_vec()
        }
        RaftMessage::Transfer(bytes) => {
            let request: v1::TransferLeaderRequest = decode(&bytes)?;
            let from = required_vote(request.from_leader).map_err(text)?;
            let last = request.last_log_id.map(log_id_from_wire);
            let request = TransferLeaderRequest::new(from, request.to_node_id, last);
            let result = core.handle_transfer_leader(request).await.map_err(text)?;
            v1::TransferLeaderReply { accepted: result.is_ok() }.encode_to_vec()
        }
        RaftMessage::Snapshot(bytes, contents) => {
            let vote = required_vote(Some(decode(&bytes)?)).map_err(text)?;
            let meta: Meta = wire::meta_from_wire(contents.applied.clone()).map_err(text)?;
            let snapshot = Snapshot { meta, snapshot: contents };
            let done = core.install_full_snapshot(vote, snapshot).await.map_err(text)?;
            v1::SnapshotReply { vote: Some(vote_to_wire(&done.vote)) }.encode_to_vec()
        }
        RaftMessage::Reply(_) => return Err("an unexpected reply".to_owned()),
    };
    Ok(RaftMessage::Reply(reply))
}

fn decode<M: prost::Message + Default>(bytes: &[u8]) -> Result<M, String> {
    M::decode(bytes).map_err(text)
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

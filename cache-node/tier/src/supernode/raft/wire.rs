//! The consensus library's types, and their conversion from and to our messages. Only our own
//! formats are on disk and on the wire, so the library can change without migrating data.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use openraft::vote::leader_id_std::CommittedLeaderId;
use openraft::{EntryPayload, Membership, RaftTypeConfig};
use shoal_proto::wire::{WireError, v1};

openraft::declare_raft_types!(
    pub(super) Types:
        D = EntryCommands,
        R = Vec<v1::CommandReply>,
        Node = v1::RaftNode,
        LeaderId = openraft::impls::leader_id_std::LeaderId<Self::Term, Self::NodeId>,
);

type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>;

/// Implemented by [`Types`] and by the simulation's types, which differ only in their runtime.
pub(super) trait WireConfig:
    RaftTypeConfig<NodeId = u64, LeaderId = LeaderId, Vote = Vote, Entry = RaftEntry>
{
}

impl<C> WireConfig for C where
    C: RaftTypeConfig<NodeId = u64, LeaderId = LeaderId, Vote = Vote, Entry = RaftEntry>
{
}

pub(super) type LogId = LogIdOf<Types>;
pub(super) type Vote = VoteOf<Types>;
pub(super) type RaftEntry = EntryOf<Types>;
pub(super) type RaftMembership = Membership<u64, v1::RaftNode>;
pub(super) type StoredMembers = StoredMembershipOf<Types>;
pub(super) type Meta = SnapshotMetaOf<Types>;

/// One entry's commands.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct EntryCommands(pub(super) v1::CommandBatch);

impl fmt::Display for EntryCommands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands", self.0.commands.len())
    }
}

pub(super) fn log_id_to_wire(id: LogId) -> v1::LogId {
    v1::LogId { term: id.leader_id.term, index: id.index }
}

pub(super) fn log_id_from_wire(id: v1::LogId) -> LogId {
    LogId { leader_id: CommittedLeaderId::new(id.term), index: id.index }
}

pub(super) fn vote_to_wire(vote: &Vote) -> v1::Vote {
    v1::Vote {
        term: vote.leader_id.term,
        node_id: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

pub(super) fn vote_from_wire(vote: v1::Vote) -> Vote {
    if vote.committed {
        Vote::new_committed(vote.term, vote.node_id)
    } else {
        Vote::new(vote.term, vote.node_id)
    }
}

/// Returns a message's vote, which is required.
pub(super) fn required_vote(vote: Option<v1::Vote>) -> Result<Vote, WireError> {
    vote.map(vote_from_wire).ok_or_else(|| missing("vote"))
}

fn missing(field: &'static str) -> WireError {
    WireError::field(field, "missing", "a value")
}

pub(super) fn members_to_wire(members: &RaftMembership) -> v1::Membership {
    let ids = |set: &BTreeSet<u64>| v1::NodeIds { node_ids: set.iter().copied().collect() };
    v1::Membership {
        configs: members.get_joint_config().iter().map(ids).collect(),
        nodes: members.nodes().map(|(id, node)| (*id, node.clone())).collect(),
    }
}

pub(super) fn members_from_wire(wire: v1::Membership) -> Result<RaftMembership, WireError> {
    let configs = wire.configs.into_iter().map(|set| set.node_ids.into_iter().collect()).collect();
    let nodes: BTreeMap<u64, v1::RaftNode> = wire.nodes;
    RaftMembership::new(configs, nodes)
        .map_err(|error| WireError::field("membership", error, "non-empty sets of known nodes"))
}

pub(super) fn entry_to_wire(entry: RaftEntry) -> v1::LogEntry {
    use v1::log_entry::Payload;
    let payload = match entry.payload {
        EntryPayload::Blank => Payload::Blank(v1::Blank {}),
        EntryPayload::Normal(batch) => Payload::Commands(batch.0),
        EntryPayload::Membership(members) => Payload::Membership(members_to_wire(&members)),
    };
    v1::LogEntry { log_id: Some(log_id_to_wire(entry.log_id)), payload: Some(payload) }
}

/// Whether `bytes` are a valid entry of the log; for fuzzing.
pub fn is_entry(bytes: &[u8]) -> bool {
    let wire = <v1::LogEntry as prost::Message>::decode(bytes).ok();
    wire.and_then(|wire| entry_from_wire(wire).ok()).is_some()
}

pub(super) fn entry_from_wire(wire: v1::LogEntry) -> Result<RaftEntry, WireError> {
    use v1::log_entry::Payload;
    let log_id = wire.log_id.map(log_id_from_wire).ok_or_else(|| missing("log_id"))?;
    let payload = match wire.payload.ok_or_else(|| missing("payload"))? {
        Payload::Blank(_) => EntryPayload::Blank,
        Payload::Commands(batch) => EntryPayload::Normal(EntryCommands(batch)),
        Payload::Membership(members) => EntryPayload::Membership(members_from_wire(members)?),
    };
    Ok(RaftEntry { log_id, payload })
}

pub(super) fn append_to_wire<C: WireConfig>(request: AppendEntriesRequest<C>) -> v1::AppendRequest {
    v1::AppendRequest {
        vote: Some(vote_to_wire(&request.vote)),
        previous: request.prev_log_id.map(log_id_to_wire),
        entries: request.entries.into_iter().map(entry_to_wire).collect(),
        committed: request.leader_commit.map(log_id_to_wire),
    }
}

pub(super) fn append_from_wire<C: WireConfig>(
    wire: v1::AppendRequest,
) -> Result<AppendEntriesRequest<C>, WireError> {
    Ok(AppendEntriesRequest {
        vote: required_vote(wire.vote)?,
        prev_log_id: wire.previous.map(log_id_from_wire),
        entries: wire.entries.into_iter().map(entry_from_wire).collect::<Result<_, _>>()?,
        leader_commit: wire.committed.map(log_id_from_wire),
    })
}

/// The last entry that a follower has once it has accepted the request.
pub(super) fn find_last_appended<C: WireConfig>(
    request: &AppendEntriesRequest<C>,
) -> Option<LogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

/// The core accepts all entries of a request, or none.
pub(super) fn append_reply_to_wire<C: WireConfig>(reply: AppendResult<C>) -> v1::AppendReply {
    use v1::append_reply::Result;
    let result = match reply {
        Ok(_) => Result::Success(v1::Blank {}),
        Err(AppendError::Conflict { .. }) => Result::Conflict(v1::Blank {}),
        Err(AppendError::HigherVote(vote)) => Result::HigherVote(vote_to_wire(&vote)),
    };
    v1::AppendReply { result: Some(result) }
}

/// Reads the reply to a request with the entries after `previous`, up to `last`.
pub(super) fn append_reply_from_wire<C: WireConfig>(
    wire: v1::AppendReply,
    previous: Option<LogId>,
    last: Option<LogId>,
) -> Result<AppendResult<C>, WireError> {
    use v1::append_reply::Result;
    Ok(match wire.result.ok_or_else(|| missing("result"))? {
        Result::Success(_) => Ok(last),
        Result::PartialEmpty(_) => Ok(None),
        Result::PartialSuccess(id) => Ok(Some(log_id_from_wire(id))),
        Result::Conflict(_) => {
            let at_start = || WireError::field("result", "a conflict", "none at the log's start");
            Err(AppendError::Conflict { log_id: previous.ok_or_else(at_start)?, hint: None })
        }
        Result::HigherVote(vote) => Err(AppendError::HigherVote(vote_from_wire(vote))),
    })
}

pub(super) fn vote_request_to_wire<C: WireConfig>(request: &VoteRequest<C>) -> v1::VoteRequest {
    v1::VoteRequest {
        vote: Some(vote_to_wire(&request.vote)),
        last_log_id: request.last_log_id.map(log_id_to_wire),
        leader_transfer: request.leadership_transfer_from.is_some(),
    }
}

pub(super) fn vote_request_from_wire<C: WireConfig>(
    wire: v1::VoteRequest,
) -> Result<VoteRequest<C>, WireError> {
    let last_log_id = wire.last_log_id.map(log_id_from_wire);
    let mut request = VoteRequest::new(required_vote(wire.vote)?, last_log_id);
    // The message does not name the former leader. `Pacemaker::answer_vote` fills it in.
    request.leadership_transfer_from = wire.leader_transfer.then_some(request.vote);
    Ok(request)
}

pub(super) fn vote_reply_to_wire<C: WireConfig>(reply: &VoteResponse<C>) -> v1::VoteReply {
    v1::VoteReply {
        vote: Some(vote_to_wire(&reply.vote)),
        granted: reply.vote_granted,
        last_log_id: reply.last_log_id.map(log_id_to_wire),
    }
}

pub(super) fn vote_reply_from_wire<C: WireConfig>(
    wire: v1::VoteReply,
) -> Result<VoteResponse<C>, WireError> {
    let last_log_id = wire.last_log_id.map(log_id_from_wire);
    Ok(VoteResponse::new(required_vote(wire.vote)?, last_log_id, wire.granted))
}

pub(super) fn meta_to_wire(meta: &Meta) -> v1::AppliedState {
    v1::AppliedState {
        last_log_id: meta.last_log_id.map(log_id_to_wire),
        membership_log_id: meta.last_membership.log_id().map(log_id_to_wire),
        membership: Some(members_to_wire(meta.last_membership.membership())),
    }
}

pub(super) fn meta_from_wire(wire: v1::AppliedState) -> Result<Meta, WireError> {
    let members = members_from_wire(wire.membership.ok_or_else(|| missing("membership"))?)?;
    let since = wire.membership_log_id.map(log_id_from_wire);
    Ok(Meta {
        last_log_id: wire.last_log_id.map(log_id_from_wire),
        last_membership: StoredMembers::new(since, members),
    })
}

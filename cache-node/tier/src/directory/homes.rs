//! Calls a key's home super-node, with failover to the next super-nodes.
//!
//! A super-node that has just failed is tried last for a short time. An unreachable super-node then
//! costs one failed connection, not one per request. Once it is listed as down, it gets no further
//! call, and running calls move on to the next super-node.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use shoal_base::clock;
use shoal_base::membership::Member;
use shoal_base::rpc::{Channel, with_deadline};
use shoal_proto::limits::{RPC_DEADLINE_MS, RPC_MESSAGE_BYTES_MAX};
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::index_client::IndexClient;
use shoal_proto::{ErrorKind, NodeId, ObjectKey, RpcError};
use tonic::{Response, Status};

use super::Directory;
use crate::home::KnownVoters;
use crate::ms;

/// How long a member that failed is tried last, in milliseconds.
const AVOID_MS: u64 = 1_000;
/// Pause before all super-nodes are tried again, in milliseconds.
const ROUND_PAUSE_MS: u64 = 50;

/// A client for a super-node.
pub(crate) type SuperNodeClient = IndexClient<Channel>;

/// How long a call may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    /// Timeout of the whole call.
    pub(super) total: Duration,
    /// Timeout of one attempt, after which the next super-node is tried.
    pub(super) per_attempt: Duration,
    /// After this time, a node without a session lease starts no further round of attempts.
    pub(super) without_lease: Duration,
}

impl Deadline {
    /// Creates a deadline that does not depend on the session lease.
    pub(crate) fn new(total: Duration, per_attempt: Duration) -> Self {
        Self { total, per_attempt, without_lease: total }
    }
}

impl From<u64> for Deadline {
    fn from(milliseconds: u64) -> Self {
        Self::new(ms(milliseconds), ms(milliseconds))
    }
}

/// Members that failed recently, and until when they are tried last.
#[derive(Debug, Default)]
pub(super) struct RecentFailures(Mutex<HashMap<NodeId, Instant>>);

impl RecentFailures {
    /// Moves the members that failed recently to the end of the list.
    pub(super) fn move_failed_last(&self, mut ranked: Vec<NodeId>) -> Vec<NodeId> {
        let avoided = self.0.lock();
        let now = clock::monotonic();
        ranked.sort_by_key(|id| avoided.get(id).is_some_and(|until| *until > now));
        ranked
    }

    fn has_failed(&self, id: NodeId) -> bool {
        self.0.lock().get(&id).is_some_and(|until| *until > clock::monotonic())
    }

    /// Records the outcome of a call to a member.
    pub(super) fn record(&self, id: NodeId, failed: bool) {
        let mut avoided = self.0.lock();
        if failed {
            avoided.insert(id, clock::monotonic() + ms(AVOID_MS));
        } else {
            avoided.remove(&id);
        }
    }
}

impl Directory {
    pub(super) fn index_client(&self, member: &Member) -> Result<SuperNodeClient, RpcError> {
        let channel = self.channels.channel_to(&member.cluster_address, &member.name)?;
        Ok(IndexClient::new(channel)
            .max_decoding_message_size(RPC_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(RPC_MESSAGE_BYTES_MAX))
    }

    /// Returns the key's home super-nodes in order, those that just failed last.
    pub(super) fn homes(&self, key: &ObjectKey) -> Vec<Member> {
        let voters = self.voters.borrow();
        let ranked = self.avoided.move_failed_last(voters.rank_homes(key)).into_iter();
        ranked.filter_map(|id| voters.called().iter().find(|it| it.id == id).cloned()).collect()
    }

    /// Runs a call to a voter, and abandons it when the voter is listed as down.
    async fn unless_down<T>(
        &self,
        voter: &Member,
        call: impl Future<Output = Result<T, RpcError>>,
    ) -> Result<T, RpcError> {
        let mut voters = self.voters.subscribe();
        let is_down = |voters: &KnownVoters| voters.skipped().iter().any(|it| it.id == voter.id);
        tokio::select! {
            biased;
            result = call => result,
            _ = voters.wait_for(is_down) => Err(RpcError::retry(format!("{} is down", voter.name))),
        }
    }

    /// Queries the super-node in this process if it is the key's home. After a failure, it is tried
    /// last like any other super-node.
    pub(super) async fn acquire_at_local_home(
        &self,
        key: &ObjectKey,
        request: &v1::AcquireRequest,
    ) -> Option<v1::AcquireReply> {
        let local_home = self.local_home.get()?;
        let me = self.node_id();
        if self.homes(key).first()?.id != me || !self.has_session_lease() {
            return None;
        }
        let answer = tokio::time::timeout(ms(RPC_DEADLINE_MS), local_home(request.clone())).await;
        let reply = answer.ok().and_then(Result::ok);
        self.avoided.record(me, reply.is_none());
        self.metrics.failures.inc_by(reply.is_none().into());
        reply
    }

    /// Sends `request` to the key's home, then to the next super-nodes, until one answers or the
    /// deadline has passed.
    pub(crate) async fn call<R: Clone, T>(
        &self,
        key: &ObjectKey,
        deadline: impl Into<Deadline>,
        request: &R,
        call: impl AsyncFn(&mut SuperNodeClient, R) -> Result<Response<T>, Status>,
    ) -> Result<T, RpcError> {
        self.call_any_home(key, deadline, request, call).await.map(|(_, reply)| reply)
    }

    /// Like [`Directory::call`], and also returns which super-node has answered.
    pub(super) async fn call_any_home<R: Clone, T>(
        &self,
        key: &ObjectKey,
        deadline: impl Into<Deadline>,
        request: &R,
        call: impl AsyncFn(&mut SuperNodeClient, R) -> Result<Response<T>, Status>,
    ) -> Result<(NodeId, T), RpcError> {
        let Deadline { total, per_attempt, without_lease } = deadline.into();
        let start = clock::monotonic();
        let mut last = RpcError::retry("no super-node is known");
        'rounds: while clock::since(start) < total {
            for member in self.homes(key) {
                let left = total.saturating_sub(clock::since(start)).min(per_attempt);
                // An attempt with no time left would mark this member as failed, and hide the real
                // error.
                if left.is_zero() {
                    break 'rounds;
                }
                let answer = match self.index_client(&member) {
                    Ok(mut client) => {
                        let attempt = with_deadline(left, call(&mut client, request.clone()));
                        self.unless_down(&member, attempt).await
                    }
                    Err(error) => Err(error),
                };
                let failed = answer.as_ref().is_err_and(should_fail_over);
                self.avoided.record(member.id, failed);
                if !failed {
                    return answer.map(|reply| (member.id, reply));
                }
                self.metrics.failures.inc();
                if self.voters.borrow().called().iter().all(|it| self.avoided.has_failed(it.id)) {
                    self.contact.record_all_voters_failed();
                }
                last = answer.err().unwrap_or(last);
            }
            if clock::since(start) >= without_lease && !self.has_session_lease() {
                break;
            }
            tokio::time::sleep(ms(ROUND_PAUSE_MS)).await;
        }
        if !self.has_session_lease() {
            last.message = format!(
                "the super-nodes are down or unreachable, or have no quorum (last error: {})",
                last.message
            );
        }
        Err(last)
    }
}

pub(super) fn should_fail_over(error: &RpcError) -> bool {
    matches!(
        error.kind,
        ErrorKind::Retry | ErrorKind::Busy | ErrorKind::Redirect | ErrorKind::Closed
    )
}

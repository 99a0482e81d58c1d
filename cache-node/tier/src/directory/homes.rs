//! Calls to a key's home super-node, and to the next ones while it does not answer.
//!
//! A super-node that just failed is tried last for a moment. A lost one then costs one failed
//! connection, not one per request.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use shoal_proto::limits::RPC_MESSAGE_BYTES_MAX;
use shoal_proto::wire::v1::index_client::IndexClient;
use shoal_proto::{ErrorKind, NodeId, ObjectKey, RpcError};
use tonic::{Response, Status};

use super::Directory;
use crate::membership::{Member, placement};
use crate::rpc::{Channel, with_deadline};
use crate::{clock, ms};

/// How long a member that failed is asked last, in milliseconds.
const AVOID_MS: u64 = 1_000;
/// Pause before the whole list is asked again, in milliseconds.
const ROUND_PAUSE_MS: u64 = 50;

/// A client for a super-node.
pub(super) type Index = IndexClient<Channel>;

/// How long a call may take.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    /// Until it is given up.
    pub(super) all: Duration,
    /// Until the next super-node is tried.
    pub(super) each: Duration,
}

impl From<u64> for Deadline {
    fn from(milliseconds: u64) -> Self {
        Self { all: ms(milliseconds), each: ms(milliseconds) }
    }
}

/// Members that failed a moment ago, and until when they are asked last.
#[derive(Debug, Default)]
pub(super) struct Avoided(Mutex<HashMap<NodeId, Instant>>);

impl Avoided {
    /// Returns the same members, those that just failed last.
    pub(super) fn last(&self, mut ranked: Vec<NodeId>) -> Vec<NodeId> {
        let (avoided, now) = (self.0.lock(), clock::monotonic());
        ranked.sort_by_key(|id| avoided.get(id).is_some_and(|until| *until > now));
        ranked
    }

    /// Notes how a call to a member went.
    pub(super) fn note(&self, id: NodeId, failed: bool) {
        let mut avoided = self.0.lock();
        if failed {
            avoided.insert(id, clock::monotonic() + ms(AVOID_MS));
        } else {
            avoided.remove(&id);
        }
    }
}

impl Directory {
    pub(super) fn index_client(&self, member: &Member) -> Result<Index, RpcError> {
        let channel = self.channels.to(&member.cluster_address, &member.name)?;
        Ok(IndexClient::new(channel)
            .max_decoding_message_size(RPC_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(RPC_MESSAGE_BYTES_MAX))
    }

    /// Returns the key's home super-nodes in order, those that just failed last.
    pub(super) fn homes(&self, key: &ObjectKey) -> Vec<Member> {
        let voters = self.voters.read().clone();
        let ranked = placement::rank(key, voters.iter().map(|member| member.id));
        let ranked = self.avoided.last(ranked).into_iter();
        ranked.filter_map(|id| voters.iter().find(|member| member.id == id).cloned()).collect()
    }

    /// Sends `request` to the key's home, then to the next super-nodes, until one answers or the
    /// deadline has passed.
    pub(super) async fn call<R: Clone, T>(
        &self,
        key: &ObjectKey,
        deadline: impl Into<Deadline>,
        request: &R,
        call: impl AsyncFn(&mut Index, R) -> Result<Response<T>, Status>,
    ) -> Result<T, RpcError> {
        let Deadline { all, each } = deadline.into();
        let start = clock::monotonic();
        let mut last = RpcError::retry("no super-node is known");
        while clock::since(start) < all {
            for member in self.homes(key) {
                let left = all.saturating_sub(clock::since(start)).min(each);
                let answer = match self.index_client(&member) {
                    Ok(mut client) => with_deadline(left, call(&mut client, request.clone())).await,
                    Err(error) => Err(error),
                };
                let failed = answer.as_ref().is_err_and(worth_another);
                self.avoided.note(member.id, failed);
                if !failed {
                    return answer;
                }
                self.metrics.failures.inc();
                last = answer.err().unwrap_or(last);
            }
            tokio::time::sleep(ms(ROUND_PAUSE_MS)).await;
        }
        Err(last)
    }
}

pub(super) fn worth_another(error: &RpcError) -> bool {
    matches!(
        error.kind,
        ErrorKind::Retry | ErrorKind::Busy | ErrorKind::Redirect | ErrorKind::Closed
    )
}

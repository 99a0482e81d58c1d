//! A super-node's side of the publications that a busy node sends in batches. Any super-node
//! commits a batch. The node then ends the leases at the homes of their keys.

use shoal_proto::RpcError;
use shoal_proto::limits::RPC_DEADLINE_MS;
use shoal_proto::wire::v1;

use super::environment::SuperNodeEnv;
use crate::home::LeaseClaim;

/// Runs the publications of one request together, so that they share a log entry, and combines
/// their replies.
///
/// # Errors
/// When any of them failed; the others may be committed.
pub(super) async fn publish_all(
    publications: Vec<impl Future<Output = Result<v1::PublishReply, RpcError>>>,
) -> Result<v1::PublishReply, RpcError> {
    // None is cancelled after another's failure, since each must update its lease.
    let replies = futures::future::join_all(publications).await;
    let replies = replies.into_iter().collect::<Result<Vec<_>, _>>()?;
    Ok(v1::PublishReply {
        position: replies.iter().map(|reply| reply.position).max().unwrap_or_default(),
        current: replies.first().is_some_and(|reply| reply.current),
        more_current: replies.iter().skip(1).map(|reply| reply.current).collect(),
    })
}

/// Ends leases whose objects were published up to `position`.
///
/// # Errors
/// `Retry` when this home has not applied the position in time: the leases then continue.
pub(super) async fn end_leases(
    env: &impl SuperNodeEnv,
    published: &[LeaseClaim],
    position: u64,
) -> Result<(), RpcError> {
    // Without the lease and the head, this home would grant a second fill.
    env.wait_applied(position, RPC_DEADLINE_MS / 2).await?;
    env.leases(|now_ms, leases| {
        for claim in published {
            leases.publish_ended(now_ms, *claim, true);
        }
    });
    Ok(())
}

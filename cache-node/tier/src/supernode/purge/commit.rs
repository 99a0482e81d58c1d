//! Commits a purge as a fence, and waits for its delivery.

use shoal_proto::limits::WRITE_DEADLINE_MS;
use shoal_proto::wire::v1::{self, command::Command};
use shoal_proto::{ErrorKind, RpcError};

use super::super::environment::SuperNodeEnv;
use super::deliver;
use crate::fences::FenceRule;

/// Purges what `fenced` covers; returns when no member can serve it any more.
///
/// # Errors
/// `Retry` when the fence could not be committed in time.
pub(in super::super) async fn purge(
    env: &impl SuperNodeEnv,
    fenced: &FenceRule,
) -> Result<v1::PurgeReply, RpcError> {
    let outcome = env.commit(Command::Fence(fenced.into())).await?;
    if outcome.reply.refused {
        return Err(RpcError::new(ErrorKind::Invalid, "the matcher exceeds a limit"));
    }
    let position = outcome.position;
    env.wait_applied(position, WRITE_DEADLINE_MS).await?;
    let pins = env.mark_purged_pins(fenced, position).await?;
    let v1::FencesAckedReply { nodes_acknowledged, nodes_expired } =
        deliver::confirm_everywhere(env, position).await;
    Ok(v1::PurgeReply { position, nodes_acknowledged, nodes_expired, pins })
}

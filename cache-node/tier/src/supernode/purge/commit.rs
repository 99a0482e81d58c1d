//! Commits a purge as a fence, and waits for its delivery.

use std::pin::pin;

use futures::future::{Either, select};
use shoal_base::membership::Member;
use shoal_proto::limits::WRITE_DEADLINE_MS;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::command::Command;
use shoal_proto::{ErrorKind, RpcError};

use super::super::SuperNode;
use super::super::environment::SuperNodeEnv;
use super::{deliver, witnessed};
use crate::fences::{FenceRule, Matcher};

impl SuperNode {
    /// Commits a fence for a call that this super-node has received, and waits at most `wait_ms` for the members.
    ///
    /// # Errors
    /// When the fence could not be committed in time.
    pub async fn commit_fence(&self, fenced: &FenceRule, wait_ms: u32) -> Result<(), RpcError> {
        purge(self, fenced, wait_ms).await.map(drop)
    }
}

/// PURE. Makes a deployment a plain purge of its site while a member may run release 0.4 or earlier. A replica
/// of that release would record it as one, and then differ from the others. Any member may become a replica.
fn fit_to_members(fenced: &FenceRule, members: impl FnOnce() -> Vec<Member>) -> FenceRule {
    let is_earlier =
        |member: &Member| (member.up || member.voter || !member.caches()) && member.is_before_0_5();
    match &fenced.matcher {
        Matcher::Deployment(site, _) if members().iter().any(is_earlier) => {
            FenceRule { matcher: Matcher::Site(site.clone()), soft: false }
        }
        _ => fenced.clone(),
    }
}

/// Purges what `fenced` covers; returns when no member can serve it any more. Unless `wait_ms` is 0, it
/// waits at most that long for the members, which receive the fence in any case.
///
/// # Errors
/// `Retry` when the fence could not be committed in time. `NotFound` when it is committed, but too few
/// witnesses confirm it: callers of every release report that kind, and try no other super-node.
pub(in super::super) async fn purge(
    env: &impl SuperNodeEnv,
    fenced: &FenceRule,
    wait_ms: u32,
) -> Result<v1::PurgeReply, RpcError> {
    let fenced = &fit_to_members(fenced, || env.current_view().members.to_vec());
    let outcome = env.commit(Command::Fence(fenced.into())).await?;
    if outcome.reply.refused {
        return Err(RpcError::new(ErrorKind::Invalid, "the matcher exceeds a limit"));
    }
    let position = outcome.position;
    env.wait_applied(position, WRITE_DEADLINE_MS).await?;
    let pins = env.mark_purged_pins(fenced, position).await?;
    let confirmed = pin!(deliver::confirm_everywhere(env, position));
    let v1::FencesAckedReply { nodes_acknowledged, nodes_expired, .. } = if wait_ms == 0 {
        let until_ms = env.now_ms() + env.timing().confirm_ms();
        let mut reply = confirmed.await;
        let witnesses = witnessed::confirm_fence(env, position, until_ms).await?;
        // Witnesses that have returned after the delivery have applied the fence too.
        let witnesses = u32::try_from(witnesses).unwrap_or(u32::MAX);
        let returned = witnesses.saturating_sub(reply.nodes_acknowledged);
        reply.nodes_acknowledged += returned;
        reply.nodes_expired = reply.nodes_expired.saturating_sub(returned);
        reply
    } else {
        match select(confirmed, pin!(env.sleep(wait_ms.into()))).await {
            Either::Left((reply, _)) => reply,
            Either::Right(_) => v1::FencesAckedReply::default(),
        }
    };
    Ok(v1::PurgeReply { position, nodes_acknowledged, nodes_expired, pins })
}

/// Waits until no member can serve what the applied fences up to `position` cover.
///
/// # Errors
/// When too few witnesses confirm them.
pub(in super::super) async fn wait_for_members(
    env: &impl SuperNodeEnv,
    position: u64,
) -> Result<(), RpcError> {
    let until_ms = env.now_ms() + env.timing().confirm_ms();
    deliver::confirm_everywhere(env, position).await;
    witnessed::confirm_fence(env, position, until_ms).await.map(drop)
}

#[cfg(test)]
mod tests {
    use shoal_proto::NodeId;

    use super::*;

    #[test]
    fn a_deployment_is_a_plain_purge_while_a_member_runs_an_earlier_release() {
        let [deployment, plain] = [Matcher::Deployment("a".into(), 7), Matcher::Site("a".into())]
            .map(|matcher| FenceRule { matcher, soft: false });
        let current = Member { version: "0.5.0".into(), ..Member::node(NodeId(1), "current") };
        let earlier = Member { version: "0.4.0".into(), ..Member::node(NodeId(2), "earlier") };
        let down = Member { up: false, ..earlier.clone() };
        for (other, expected) in [
            (current.clone(), &deployment),
            (down.clone(), &deployment),
            (earlier, &plain),
            (Member { voter: true, ..down }, &plain),
        ] {
            assert_eq!(fit_to_members(&deployment, || vec![current.clone(), other]), *expected);
        }
    }
}

//! Delivers fences to members, and waits until none of them can serve what a fence covers.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{join_all, join3};
use shoal_base::membership::{Member, Role};
use shoal_proto::limits::RPC_DEADLINE_MS;
use shoal_proto::wire::v1::{self, FencesAckedReply};
use shoal_proto::{NodeId, RpcError};

use super::super::environment::SuperNodeEnv;
use super::super::ledger::FenceAckState;
use super::witnessed::list_confirmations;

/// Pause before another super-node is asked again, in milliseconds.
const RETRY_PAUSE_MS: u64 = 100;
/// Deadline of a call that only corrects the reported number of nodes, in milliseconds.
const RECOUNT_MS: u64 = 500;

/// Returns the fences after `offered` that must be sent on a session now, and records them as sent.
pub(in super::super) fn take_new_fences(
    env: &impl SuperNodeEnv,
    session_id: u64,
    offered: &mut u64,
    witnesses: Option<v1::WitnessList>,
) -> Option<v1::FenceBatch> {
    let position = env.index().fence_position();
    if position <= *offered && witnesses.is_none() {
        return None;
    }
    let fences = env.index().fences_after(*offered);
    let now_ms = env.now_ms();
    env.ledger(|ledger| ledger.record_sent(now_ms, session_id, position));
    *offered = position;
    Some(v1::FenceBatch { fences, position, mark: env.index().mark(), witnesses })
}

/// Waits until no member of any super-node can serve what the fence at `position` covers.
pub(super) async fn confirm_everywhere(env: &impl SuperNodeEnv, position: u64) -> FencesAckedReply {
    let committed_ms = env.now_ms();
    let wait_ms = env.timing().unreachable_wait_ms();
    let entries = env.index().member_entries();
    let retired = env.index().retired();
    let absent_until = env.absences(|absences| {
        absences.update(committed_ms, &entries, &retired);
        absences.leases_end_ms(committed_ms, wait_ms)
    });
    // From the same entries: a super-node that leaves meanwhile is either asked or waited for.
    let members = entries.into_iter().map(|entry| entry.member);
    let others = members.filter(|m| m.role == Role::Super && m.up && m.id != env.me());
    let others: Vec<_> = others.map(Arc::unwrap_or_clone).collect();
    let confirmations =
        others.iter().map(|other| confirm_at(env, other, position, committed_ms + wait_ms));
    let absent = async {
        if let Some(until_ms) = absent_until {
            env.sleep(until_ms.saturating_sub(committed_ms)).await;
        }
    };
    let (local, remote, ()) =
        join3(confirm_here(env, position), join_all(confirmations), absent).await;
    let mut total = remote.iter().flatten().fold(local, add_counts);
    if absent_until.is_some() || remote.contains(&None) {
        // The members of a silent super-node have moved to the others meanwhile, and count there.
        let answered = others.iter().zip(&remote).filter(|(_, reply)| reply.is_some());
        let again =
            answered.map(|(other, _)| env.request_confirmation(other, position, RECOUNT_MS));
        let (acks, _) = env.fence_acks(position);
        let here = acks.values().filter(|state| **state == FenceAckState::Acked).count();
        let elsewhere =
            join_all(again).await.iter().flatten().fold(FencesAckedReply::default(), add_counts);
        let recounted =
            elsewhere.nodes_acknowledged.saturating_add(u32::try_from(here).unwrap_or(u32::MAX));
        total.nodes_acknowledged = total.nodes_acknowledged.max(recounted);
    }
    total
}

fn add_counts(sum: FencesAckedReply, reply: &FencesAckedReply) -> FencesAckedReply {
    FencesAckedReply {
        nodes_acknowledged: sum.nodes_acknowledged.saturating_add(reply.nodes_acknowledged),
        nodes_expired: sum.nodes_expired.saturating_add(reply.nodes_expired),
        ..sum
    }
}

/// Asks another super-node until it confirms, or until its members' leases have ended anyway.
async fn confirm_at(
    env: &impl SuperNodeEnv,
    other: &Member,
    position: u64,
    leases_end_ms: u64,
) -> Option<FencesAckedReply> {
    loop {
        let left_ms = leases_end_ms.saturating_sub(env.now_ms());
        if left_ms == 0 {
            tracing::warn!(
                name = other.name,
                position,
                "purge completed without this super-node's confirmation"
            );
            return None;
        }
        match env.request_confirmation(other, position, left_ms).await {
            Ok(reply) => return Some(reply),
            Err(error) => {
                tracing::debug!(name = other.name, %error, "a super-node did not confirm a fence");
                env.sleep(RETRY_PAUSE_MS.min(left_ms)).await;
            }
        }
    }
}

/// Answers another super-node that asks for confirmation.
///
/// # Errors
/// `Retry` when this super-node does not know the fence yet.
pub(in super::super) async fn confirm(
    env: &impl SuperNodeEnv,
    position: u64,
) -> Result<FencesAckedReply, RpcError> {
    env.wait_applied(position, RPC_DEADLINE_MS).await?;
    Ok(confirm_here(env, position).await)
}

/// Waits until every member with a session here has acknowledged the fence or lost its lease. This
/// always ends: the lease of a member that does not acknowledge a fence is not renewed.
async fn confirm_here(env: &impl SuperNodeEnv, position: u64) -> FencesAckedReply {
    let mut members: BTreeMap<NodeId, bool> = BTreeMap::new();
    env.poll_after_acks(|| {
        let (acks, former_until_ms) = env.fence_acks(position);
        members.extend(acks.iter().map(|(node, state)| (*node, *state == FenceAckState::Acked)));
        let is_pending = acks.values().any(|debt| matches!(debt, FenceAckState::Pending(_)));
        (!is_pending && env.now_ms() >= former_until_ms).then_some(())
    })
    .await;
    let count = |acked: bool| members.values().filter(|is| **is == acked).count();
    FencesAckedReply {
        nodes_acknowledged: u32::try_from(count(true)).unwrap_or(u32::MAX),
        nodes_expired: u32::try_from(count(false)).unwrap_or(u32::MAX),
        confirmations: list_confirmations(env),
    }
}

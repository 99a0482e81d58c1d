//! Keeps this super-node registered as a member, and periodically checks that it has applied
//! everything that was committed. Only then may it renew members' leases.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use shoal_proto::limits::RPC_DEADLINE_MS;
use shoal_proto::wire::v1;
use shoal_proto::{ErrorKind, RpcError};

use super::environment::SuperNodeEnv;
use super::{SuperNode, session_sender};
use crate::ms;

/// Repeats the check until this super-node leaves or its Raft stops.
pub(super) async fn run(node: Arc<SuperNode>) {
    while !node.leaving.load(Ordering::Relaxed) {
        // The pause includes the check, which takes up to three round trips.
        let pause = tokio::time::sleep(ms(node.timing.in_touch_check_ms()));
        match renew(&*node).await {
            Ok(()) => {}
            Err(error) if error.kind == ErrorKind::Closed => {
                tracing::info!(%error, "this super-node has stopped syncing with the tier");
                return;
            }
            Err(error) if error.kind == ErrorKind::Denied => {
                tracing::error!(name = node.info.name, %error, "this super-node is refused");
            }
            Err(error) => tracing::debug!(%error, "out of touch with the tier"),
        }
        pause.await;
    }
}

/// Waits for everything that is committed now, and registers this super-node if the index does not
/// know it.
pub(super) async fn renew(env: &impl SuperNodeEnv) -> Result<(), RpcError> {
    let started_ms = env.now_ms();
    let age_ms = env.in_touch_at_ms().map(|at_ms| started_ms.saturating_sub(at_ms));
    env.read_barrier_with(env.timing().choose_check_urgency(age_ms), RPC_DEADLINE_MS).await?;
    if is_registered(env) {
        env.mark_in_touch(started_ms);
        return Ok(());
    }
    // This also unblocks replication: the leader may learn this super-node's address from this
    // entry, and needs the address to send anything.
    let registered = session_sender::register_session(env, env.info(), env.incarnation()).await?;
    let why = "its id belongs to another live member, or the cluster is full";
    registered.map(drop).ok_or_else(|| RpcError::denied(why))
}

/// Whether the index lists this process as a member.
pub(super) fn is_registered(env: &impl SuperNodeEnv) -> bool {
    let entry = env.index().member_entry(env.me());
    entry.is_some_and(|entry| {
        let same = v1::NodeInfo::from(&*entry.member) == *env.info();
        same && entry.member.up && entry.session_id == env.incarnation()
    })
}

//! Waits until half of the witnesses have confirmed a fence or a new list. `crate::witnesses` has the
//! reasons.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use shoal_base::backoff::Backoff;
use shoal_proto::wire::v1::{Confirmation, NodeInfo};
use shoal_proto::{ErrorKind, NodeId, RpcError};

use super::super::environment::SuperNodeEnv;
use super::super::index::Index;
use crate::as_ms;
use crate::witnesses::find_silent_majority;

/// The first and the longest pause between two counts, in milliseconds. Usually, witnesses need one
/// write to their disks.
const PAUSE_MS: u64 = 4;
const PAUSE_MS_MAX: u64 = 250;
/// How long another super-node may take to report its confirmations, in milliseconds.
const REPORT_DEADLINE_MS: u64 = 1_000;

/// What the witnesses have confirmed on their sessions with this super-node.
pub(super) fn list_confirmations(env: &impl SuperNodeEnv) -> BTreeMap<u64, Confirmation> {
    let witnesses = env.index().witnesses();
    let nodes = witnesses.current.iter().flat_map(|list| &list.nodes).chain(&witnesses.former);
    env.ledger(|ledger| {
        nodes
            .filter_map(|it| Some((it.node_id, ledger.find_confirmation(NodeId(it.node_id))?)))
            .collect()
    })
}

/// Waits until no node can have a peer lease without the fence at `position`. Returns how many
/// witnesses have confirmed it.
pub(super) async fn confirm_fence(
    env: &impl SuperNodeEnv,
    position: u64,
    until_ms: u64,
) -> Result<usize, RpcError> {
    wait_for_fence(env, position, until_ms).await.map_err(|silent| {
        let names = list_names(&silent);
        let message = format!(
            "too few nodes confirmed the purge: {} may still serve the old content",
            names.join(", ")
        );
        RpcError::new(ErrorKind::NotFound, message).with_remedy(&format!(
            "repeat the purge when they are back, or run `shoal node lost {}` first if they are gone \
             for good",
            names.join(" ")
        ))
    })
}

/// Like [`wait_for_half`], for the fence at `position`.
pub(super) async fn wait_for_fence(
    env: &impl SuperNodeEnv,
    position: u64,
    until_ms: u64,
) -> Result<usize, Vec<NodeInfo>> {
    let has_fence = |confirmed: &Confirmation| confirmed.fence_position >= position;
    wait_for_half(env, || env.list_witnesses(), has_fence, until_ms).await
}

/// The sorted names of `witnesses`, each once.
pub(super) fn list_names(witnesses: &[NodeInfo]) -> Vec<String> {
    BTreeSet::from_iter(witnesses.iter().map(|it| it.name.clone())).into_iter().collect()
}

/// Waits until half of each of the `lists` has left or has sent a confirmation that `suffices`.
/// Returns the number of such confirmations.
///
/// # Errors
/// The silent witnesses: at `until_ms`, or after one lease if too many are down. A tier that has
/// stalled declares running nodes down, and these return within that time.
pub(in super::super) async fn wait_for_half(
    env: &impl SuperNodeEnv,
    lists: impl Fn() -> Vec<Vec<NodeInfo>>,
    suffices: impl Fn(&Confirmation) -> bool,
    until_ms: u64,
) -> Result<usize, Vec<NodeInfo>> {
    let index = env.index();
    let returned_ms = until_ms.min(env.now_ms() + env.timing().lease_ms());
    let mut confirmed = BTreeSet::new();
    let mut backoff = Backoff::from_millis(PAUSE_MS, PAUSE_MS_MAX);
    loop {
        let lists = lists();
        if lists.iter().all(Vec::is_empty) {
            return Ok(confirmed.len());
        }
        let reports = collect_confirmations(env).await;
        confirmed.extend(reports.iter().filter(|(_, it)| suffices(it)).map(|(id, _)| *id));
        let has_confirmed = |it: &NodeInfo| confirmed.contains(&it.node_id);
        let down = find_down_majorities(index, &lists, has_confirmed);
        if env.now_ms() >= returned_ms && !down.is_empty() {
            return Err(down);
        }
        let silent = find_silent_majorities(index, &lists, has_confirmed);
        if silent.is_empty() {
            return Ok(confirmed.len());
        }
        if env.now_ms() >= until_ms {
            return Err(silent);
        }
        env.sleep(as_ms(backoff.next_pause())).await;
    }
}

/// The witnesses that have neither confirmed nor left, from each list in which they are the majority.
fn find_silent_majorities(
    index: &Index,
    lists: &[Vec<NodeInfo>],
    has_confirmed: impl Fn(&NodeInfo) -> bool,
) -> Vec<NodeInfo> {
    let is_silent = |it: &NodeInfo| !has_confirmed(it) && !has_left(index, it);
    lists.iter().filter_map(|list| find_silent_majority(list, is_silent)).flatten().collect()
}

/// Like [`find_silent_majorities`], if every witness with a session were to confirm.
pub(super) fn find_down_majorities(
    index: &Index,
    lists: &[Vec<NodeInfo>],
    has_confirmed: impl Fn(&NodeInfo) -> bool,
) -> Vec<NodeInfo> {
    let is_up = |it: &NodeInfo| index.find_session(NodeId(it.node_id)).is_some();
    find_silent_majorities(index, lists, |it| has_confirmed(it) || is_up(it))
}

async fn collect_confirmations(env: &impl SuperNodeEnv) -> Vec<(u64, Confirmation)> {
    let mut others = env.index().super_nodes();
    others.retain(|member| member.up && member.id != env.me());
    // Every member has the position 0, so these calls wait for no acknowledgement.
    let calls = others.iter().map(|other| env.request_confirmation(other, 0, REPORT_DEADLINE_MS));
    let remote = join_all(calls).await.into_iter().flatten().flat_map(|reply| reply.confirmations);
    remote.chain(list_confirmations(env)).collect()
}

/// Whether a witness has drained, was declared lost, or was replaced. A node that the index has only
/// forgotten to make room may still serve.
fn has_left(index: &Index, witness: &NodeInfo) -> bool {
    let id = NodeId(witness.node_id);
    match index.member_entry(id) {
        Some(entry) => entry.member.draining && !entry.member.up,
        None => {
            index.is_retired(id) || index.members_snapshot().find_named(&witness.name).is_some()
        }
    }
}

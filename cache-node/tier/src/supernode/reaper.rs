//! Removes expired fill leases and sessions. On the leader, it also declares unresponsive
//! super-nodes down, and members that have no live super-node.

use std::sync::Arc;

use futures::future::join_all;
use shoal_base::membership::{Member, Role};
use shoal_proto::limits::RPC_DEADLINE_MS;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::command::Command;
use shoal_proto::{NodeId, RpcError};

use super::SuperNode;
use super::environment::SuperNodeEnv;
use super::index::MemberEntry;
use super::sweep::{SilentSuperNodes, find_silent};
use crate::{gauge, ms};

/// Most members declared down at once; the others follow in the next round.
const DOWNS_MAX: usize = 256;

/// Removes expired state regularly.
pub(super) async fn run(node: Arc<SuperNode>) {
    let mut silent = SilentSuperNodes::default();
    loop {
        shoal_base::tasks::next_tick(ms(node.timing.sweep_every_ms())).await;
        node.metrics.heads.set(gauge(node.index.heads_estimate()));
        node.metrics.void_slots.set(gauge(node.index.void_slots().len()));
        let downs = find_lost(&*node, &mut silent).into_iter().take(DOWNS_MAX);
        join_all(downs.map(|down| declare_down(&node, down))).await;
    }
}

/// Removes expired leases and sessions, and returns the members that must be declared down.
pub(super) fn find_lost(
    env: &impl SuperNodeEnv,
    silent: &mut SilentSuperNodes,
) -> Vec<v1::MemberDown> {
    let now_ms = env.now_ms();
    let entries = env.index().member_entries();
    let retired = env.index().retired();
    env.leases(|now_ms, leases| leases.sweep(now_ms));
    env.ledger(|ledger| ledger.sweep(now_ms));
    env.absences(|absences| absences.update(now_ms, &entries, &retired));
    let mut lost = find_expired_sessions(env, now_ms);
    if now_ms >= env.timing().trust_ms() {
        lost.extend(entries.iter().filter(|entry| is_orphan(env, entry)).map(MemberEntry::down));
    }
    if env.is_leader() {
        let lease_ms = env.timing().lease_ms();
        lost.extend(find_silent(silent, now_ms, lease_ms, env.me(), &entries, |id| {
            env.is_responsive(id)
        }));
    } else {
        *silent = SilentSuperNodes::default();
    }
    lost.sort_by_key(|down| (down.node_id, down.session_id));
    lost.dedup();
    lost
}

/// Returns the members of expired sessions that have no other session.
fn find_expired_sessions(env: &impl SuperNodeEnv, now_ms: u64) -> Vec<v1::MemberDown> {
    let mut lost = Vec::new();
    for (node, session_id) in env.ledger(|ledger| ledger.expired_sessions(now_ms)) {
        let entry = env.index().member_entry(node);
        match entry.filter(|r| r.member.up && r.session_id == session_id) {
            Some(entry) => lost.push(entry.down()),
            None => env.ledger(|ledger| ledger.release(session_id)),
        }
    }
    lost
}

/// Whether the member had its session with an earlier process of this super-node and has not
/// reconnected since.
fn is_orphan(env: &impl SuperNodeEnv, entry: &MemberEntry) -> bool {
    let ours = entry.member.role == Role::Node && entry.super_node == env.me();
    entry.member.up && ours && !env.ledger(|ledger| ledger.contains(entry.session_id))
}

impl SuperNode {
    /// Returns the entry of a node that is down, linearizably.
    ///
    /// # Errors
    /// `Invalid` unless a node of this name is down; `Retry` when the tier cannot be read in time.
    pub async fn find_down_node(&self, name: &str) -> Result<MemberEntry, RpcError> {
        self.read_barrier(RPC_DEADLINE_MS).await?;
        let entry = self.index.members_snapshot().find_named(name).cloned();
        let entry = entry.or_else(|| self.find_forgotten_witness(name));
        entry.filter(|it| it.member.role == Role::Node && !it.member.up).ok_or_else(|| {
            RpcError::invalid(format!("no node {name:?} is down"))
                .with_remedy("`shoal status` lists the nodes")
        })
    }

    /// The names of the nodes that purges wait for, although the view no longer lists them.
    pub fn list_forgotten_witnesses(&self) -> Vec<String> {
        let members = self.index.members_snapshot();
        let names = self.index.list_witnesses().into_iter().flatten().map(|node| node.name);
        let mut names: Vec<_> = names.filter(|name| members.find_named(name).is_none()).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// The index keeps only the nodes that went down last, but purges still wait for a witness.
    fn find_forgotten_witness(&self, name: &str) -> Option<MemberEntry> {
        let info = self.index.list_witnesses().into_iter().flatten().find(|it| it.name == name);
        let member = Member::try_from(v1::Member { info, ..Default::default() }).ok()?;
        Some(MemberEntry {
            member: member.into(),
            session_id: 0,
            super_node: self.me(),
            position: 0,
        })
    }

    /// Whether a process with the member's name answers at its cluster address.
    pub async fn reaches_member(&self, member: &Member) -> bool {
        self.identify(member).await.is_some_and(|running| running.name == member.name)
    }

    /// Records that a node that is down will not return, as if it had drained. Keepers then replace its
    /// pinned copies at once, and purges no longer need its confirmation.
    /// If it returns nevertheless, its session replaces this entry.
    ///
    /// # Errors
    /// Those of [`SuperNode::find_down_node`]. After any other, the change may still take effect.
    pub async fn declare_lost(&self, name: &str) -> Result<(), RpcError> {
        let entry = self.find_down_node(name).await?;
        // Two commands that earlier releases apply too.
        let node = Some(v1::NodeInfo { draining: true, ..(&*entry.member).into() });
        let put = v1::PutMember { node, session_id: entry.session_id, super_node_id: self.me().0 };
        self.submit(Command::PutMember(put)).await?;
        self.submit(Command::MemberDown(entry.down())).await.map(drop)
    }
}

async fn declare_down(node: &SuperNode, down: v1::MemberDown) {
    match node.submit(Command::MemberDown(down)).await {
        Ok(outcome) if !outcome.reply.refused => {
            let id = NodeId(down.node_id);
            let name = node
                .index
                .member_entry(id)
                .map_or_else(|| id.to_string(), |it| it.member.name.clone());
            tracing::info!(node = name, "member {name:?} is down: its lease ran out");
        }
        Ok(_) => {}
        Err(error) => tracing::debug!(%error, "a member could not be declared down yet"),
    }
}

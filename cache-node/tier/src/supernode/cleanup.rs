//! On the leader: removes obsolete rows from the index in small steps. Members that have been
//! down for a long time lose their holdings; the holdings of void slots (those of removed nodes)
//! are removed, and then the slots are freed; heads that have no holders or are covered by a fence
//! are removed, except those of pins.
//!
//! Invariants: the leader only proposes, and each replica checks the rows again when it applies
//! the command; a slot is freed only after a full pass over the holdings has removed all of its
//! rows, and nothing can be added to a void slot meanwhile. A new leader starts over.

use std::sync::Arc;

use shoal_base::clock;
use shoal_proto::id::OBJECT_REF_BYTES;
use shoal_proto::limits::ANNOUNCE_CHANGES_MAX;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::command::Command;
use shoal_proto::{NodeId, ObjectKey, RpcError};

use super::SuperNode;
use super::environment::SuperNodeEnv;
use super::index::{CLEAR_HEADS_MAX, Index, MemberEntry, RefsBySlot, ScanPage, VoidSlot};
use super::since::Since;
use crate::fences::SweepPace;
use crate::witnesses::has_earlier_release;
use crate::{as_ms, gauge, ms};

/// Most holder rows that are read at once.
const HOLDERS_PER_SCAN: usize = 128 * 1024;
/// Most heads that are read at once, each with its holders.
const HEADS_PER_SCAN: usize = 4 * 1024;
/// Most such reads in one round, if the pass needs no pause.
const SCANS_PER_ROUND_MAX: usize = 64;
/// Most members whose holdings expire at once. The others follow in the next round.
const EXPIRED_MAX: usize = 256;

/// Periodically removes obsolete rows.
pub(super) async fn run(node: Arc<SuperNode>) {
    let mut clearing = IndexCleanup::default();
    loop {
        shoal_base::tasks::next_tick(ms(node.timing.sweep_every_ms())).await;
        update_metrics(&node);
        if let Err(error) = node.prepare_pin_purge_table().await {
            tracing::debug!(%error, "the labels of pinned objects were not read");
        }
        if !node.raft.is_leader() {
            clearing = IndexCleanup::default();
        } else if let Err(error) = clearing.clear(&node).await {
            tracing::debug!(%error, "index cleanup failed; will retry");
            clearing.pass = None;
        }
    }
}

/// Updates the metrics about members, purges and the leader. A leader that no quorum confirms may have
/// been replaced without noticing.
fn update_metrics(node: &SuperNode) {
    let state = node.raft.state();
    let metrics = &node.metrics;
    let lease = ms(node.timing.lease_ms());
    let confirmed = state.has_quorum(node.id(), clock::monotonic(), lease);
    metrics.leader.set(i64::from(state.leader == Some(node.id()) && confirmed));
    let (up, down) = node.index.members_up_and_down();
    metrics.members_up.set(gauge(up));
    metrics.members_down.set(gauge(down));
    metrics.purge_blockers.set(gauge(node.list_purge_blockers().map_or(0, |names| names.len())));
}

#[derive(Default)]
struct IndexCleanup {
    /// The members that are down, with their ended sessions.
    down: Since<(NodeId, u64)>,
    pass: Option<HoldingsPass>,
    /// Where the pass over all heads continues.
    heads_from: Vec<u8>,
    /// The position up to which that pass checks all heads against the fences.
    checked_position: Option<u64>,
    /// [`Index::last_removal_position`] at the beginning of that pass, and of the last complete one.
    removals_in_pass: u64,
    removals_cleared: Option<u64>,
    pace: SweepPace,
    paused_until_ms: u64,
}

/// One pass over all holdings, which looks for those of void slots.
struct HoldingsPass {
    voids: Vec<VoidSlot>,
    /// The pass has reached the partial holdings, which follow the complete ones.
    partial: bool,
    from: Vec<u8>,
}

impl IndexCleanup {
    async fn clear(&mut self, node: &SuperNode) -> Result<(), RpcError> {
        let now_ms = node.now_ms();
        let due = find_expired(
            &mut self.down,
            now_ms,
            node.timing.keep_holdings_ms(),
            &node.index.member_entries(),
        );
        let due = due.into_iter().filter(|down| node.index.has_slot(NodeId(down.node_id)));
        let expired: Vec<_> = due.take(EXPIRED_MAX).collect();
        if !expired.is_empty() {
            tracing::info!(
                members = expired.len(),
                "expiring the holdings of members that have been down too long"
            );
            submit(node, v1::Clear { expired, ..Default::default() }).await?;
        }
        self.clear_slots(node).await?;
        for _ in 0..SCANS_PER_ROUND_MAX {
            if node.now_ms() < self.paused_until_ms || !self.begin_pass_if_needed(node) {
                break;
            }
            self.clear_heads(node).await?;
        }
        Ok(())
    }

    async fn clear_slots(&mut self, node: &SuperNode) -> Result<(), RpcError> {
        let mut pass = self.pass.take().unwrap_or_else(|| HoldingsPass {
            voids: node.index.void_slots(),
            partial: false,
            from: Vec::new(),
        });
        if pass.voids.is_empty() {
            return Ok(());
        }
        let slots: Vec<_> = pass.voids.iter().map(|void| void.slot).collect();
        let partial = pass.partial;
        let from = std::mem::take(&mut pass.from);
        let scan = move |index: &Index| {
            index.find_holdings(&slots, partial, &from, HOLDERS_PER_SCAN).map_err(RpcError::bug)
        };
        let ScanPage { found, next } = node.read(scan).await?;
        for clear in build_clear_commands(&pass.voids, partial, found) {
            submit(node, clear).await?;
        }
        let partials_left = !partial && pass.voids.iter().any(|void| void.partials);
        match next {
            Some(next) => pass.from = next,
            None if partials_left => pass.partial = true,
            None => {
                let slots = pass.voids.into_iter().map(v1::VoidSlot::from).collect();
                return submit(node, v1::Clear { slots, ..Default::default() }).await;
            }
        }
        self.pass = Some(pass);
        Ok(())
    }

    /// Returns whether a pass over the heads is under way. An index that only grows gets none.
    fn begin_pass_if_needed(&mut self, node: &SuperNode) -> bool {
        if !self.heads_from.is_empty() {
            return true;
        }
        let index = &node.index;
        self.removals_in_pass = index.last_removal_position();
        self.checked_position = index.checkable_position();
        if self.removals_cleared == Some(self.removals_in_pass) && self.checked_position.is_none() {
            return false;
        }
        self.pace = SweepPace::new(index.heads_estimate(), index.count_unchecked_fences());
        if has_earlier_release(&index.super_nodes(), node.info.build_version()) {
            self.pace.limit_to_earlier_releases();
        }
        true
    }

    async fn clear_heads(&mut self, node: &SuperNode) -> Result<(), RpcError> {
        let from = self.heads_from.clone();
        let scan = move |index: &Index| {
            index.find_obsolete_heads(&from, HEADS_PER_SCAN).map_err(RpcError::bug)
        };
        let ScanPage { mut found, next } = node.read(scan).await?;
        node.exclude_pinned(&mut found).await?;
        for keys in found.chunks(CLEAR_HEADS_MAX) {
            let heads: Vec<u8> = keys.iter().flat_map(ObjectKey::as_bytes).copied().collect();
            submit(node, v1::Clear { heads: heads.into(), ..Default::default() }).await?;
        }
        if next.is_none() {
            if let Some(position) = self.checked_position.take() {
                node.submit(Command::HeadsChecked(v1::HeadsChecked { position })).await?;
            }
            self.removals_cleared = Some(self.removals_in_pass);
            self.paused_until_ms = node.now_ms() + node.timing.in_touch_ms();
        } else {
            let backlog = node.index.count_unchecked_fences();
            let pause = self.pace.record_batch(HEADS_PER_SCAN as u64, found.len() as u64, backlog);
            self.paused_until_ms = node.now_ms() + as_ms(pause);
        }
        self.heads_from = next.unwrap_or_default();
        Ok(())
    }
}

async fn submit(node: &SuperNode, clear: v1::Clear) -> Result<(), RpcError> {
    node.submit(Command::Clear(clear)).await.map(drop)
}

/// PURE. Creates commands within the limits that remove the found holdings.
fn build_clear_commands(voids: &[VoidSlot], partial: bool, found: RefsBySlot) -> Vec<v1::Clear> {
    let mut clears = Vec::new();
    for void in voids {
        let refs = found.get(&void.slot).map(Vec::as_slice).unwrap_or_default();
        for refs in refs.chunks(ANNOUNCE_CHANGES_MAX * OBJECT_REF_BYTES) {
            let mut holdings =
                v1::VoidHoldings { slot: Some((*void).into()), ..Default::default() };
            let encoded = if partial { &mut holdings.partial } else { &mut holdings.complete };
            *encoded = bytes::Bytes::copy_from_slice(refs);
            clears.push(v1::Clear { holdings: vec![holdings], ..Default::default() });
        }
    }
    clears
}

/// PURE. Returns the members that have been down for `keep_ms`.
fn find_expired(
    down: &mut Since<(NodeId, u64)>,
    now_ms: u64,
    keep_ms: u64,
    entries: &[MemberEntry],
) -> Vec<v1::MemberDown> {
    let now_down = entries.iter().filter(|entry| !entry.member.up);
    down.update(now_ms, now_down.map(|entry| (entry.member.id, entry.session_id)));
    let expired = down.lasting(now_ms, keep_ms);
    expired.map(|&(id, session_id)| v1::MemberDown { node_id: id.0, session_id }).collect()
}

#[cfg(test)]
mod tests {
    use shoal_base::membership::Member;

    use super::*;

    fn entry(id: u64, session_id: u64, up: bool) -> MemberEntry {
        let member = Member { up, ..Member::node(NodeId(id), format!("n{id}")) };
        MemberEntry { member: member.into(), session_id, super_node: NodeId(1), position: 1 }
    }

    #[test]
    fn members_expire_when_they_are_down_for_long() {
        let mut down = Since::default();
        let mut due = |now_ms, entries: &[MemberEntry]| {
            let due = find_expired(&mut down, now_ms, 600, entries);
            due.iter().map(|down| down.node_id).collect::<Vec<_>>()
        };
        assert_eq!(due(0, &[entry(1, 7, false), entry(2, 7, true)]), [0; 0]);
        assert_eq!(due(599, &[entry(1, 7, false), entry(2, 7, false)]), [0; 0]);
        assert_eq!(due(600, &[entry(1, 7, false), entry(2, 7, false)]), [1]);
        assert_eq!(
            due(700, &[entry(1, 8, false), entry(2, 7, true)]),
            [0; 0],
            "it came back in between"
        );
        assert_eq!(due(1_250, &[entry(1, 8, false), entry(2, 7, false)]), [0; 0]);
        assert_eq!(due(1_300, &[entry(1, 8, false), entry(2, 7, false)]), [1]);
    }

    #[test]
    fn clear_commands_are_bounded_in_size() {
        let void = |slot| VoidSlot { slot, since: 9, partials: true };
        let refs = vec![1; (ANNOUNCE_CHANGES_MAX + 1) * OBJECT_REF_BYTES];
        let found = RefsBySlot::from([(3, refs), (4, vec![2; OBJECT_REF_BYTES])]);
        let clears = build_clear_commands(&[void(3), void(4), void(5)], false, found);
        let lengths: Vec<_> = clears.iter().map(|c| c.holdings[0].complete.len()).collect();
        assert_eq!(lengths, [ANNOUNCE_CHANGES_MAX * 12, 12, 12]);
    }
}

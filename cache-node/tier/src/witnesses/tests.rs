//! Tests of single rules. The simulation tests them together.

use shoal_proto::limits::{FENCES_KEPT_MAX, FENCES_MAX};
use shoal_proto::wire::v1;
use shoal_proto::{NodeId, ObjectKey};

use super::state::{WitnessState, find_next_page, join_pages};
use super::writes::{ENTRIES_MAX, UncommittedWrites};
use super::*;
use crate::fences::{FenceRule, FenceSubject, Matcher};

const LEASE_MS: u64 = 6_000;

fn member(id: u64) -> Member {
    Member::node(NodeId(id), format!("n{id}"))
}

fn rule(label: u64) -> FenceRule {
    FenceRule { matcher: Matcher::Prefix("docs".to_owned(), label), soft: false }
}

fn fence_at(position: u64) -> v1::FenceBatch {
    let fences = vec![v1::Fence { position, matcher: Some((&rule(position)).into()) }];
    v1::FenceBatch { fences, position, ..Default::default() }
}

/// A node that has had a session, in a cluster whose witnesses are 1 to `count`.
fn joined(id: u64, count: u64) -> WitnessState {
    let nodes = (1..=count).map(|id| (&member(id)).into()).collect();
    let witnesses = Some(v1::WitnessList { position: 5, nodes });
    let mut state = WitnessState::new(id, LEASE_MS, 0, None, 0);
    state.apply_batch(None, &v1::FenceBatch { witnesses, ..Default::default() });
    state
}

#[test]
fn a_lease_needs_more_than_half_of_the_votes_and_a_purge_half() {
    for (count, needed) in [(1, 1), (2, 2), (3, 2), (4, 3), (9, 5)] {
        let mut node = joined(1, count);
        for voter in 2..=needed {
            assert_eq!(node.lease_until_ms(100), 0);
            node.record_reply(100, voter, &joined(voter, count).answer(0, 0, 0));
        }
        assert_eq!(node.lease_until_ms(100), 100 + LEASE_MS);
        assert!(find_silent_majority(node.witnesses(), |it| it.node_id <= needed).is_some());
        assert!(find_silent_majority(node.witnesses(), |it| it.node_id < needed).is_none());
    }
}

#[test]
fn a_witness_with_a_session_passes_on_fences_but_gives_no_vote() {
    let mut node = joined(1, 2);
    let mut witness = joined(2, 2);
    witness.apply_batch(None, &fence_at(9));
    assert_eq!(node.record_reply(0, 2, &witness.answer(0, LEASE_MS, 0)), Some(fence_at(9)));
    assert_eq!(node.lease_until_ms(0), 0);
    assert_eq!(witness.prepare_confirmation().unwrap().1, 0);
    witness.answer(100, 0, 9);
    assert!(witness.prepare_confirmation().unwrap().1 > 100 + LEASE_MS);
}

#[test]
fn a_vote_is_void_if_fences_are_missing_or_the_tier_differs() {
    let forgotten = vec![v1::Fence { position: 9, matcher: None }];
    let other_tier = Some(v1::TierIdentity { founded_us: 7, ..Default::default() });
    for (tier, batch) in
        [(None, v1::FenceBatch { fences: forgotten, ..fence_at(9) }), (other_tier, fence_at(9))]
    {
        let mut node = joined(1, 2);
        let mut witness = joined(2, 2);
        witness.apply_batch(tier, &batch);
        assert_eq!(node.record_reply(0, 2, &witness.answer(0, 0, 0)), None);
        assert_eq!(node.lease_until_ms(0), 0);
    }
}

#[test]
fn a_restarted_witness_votes_only_with_its_saved_state() {
    let mut before = joined(1, 1);
    before.apply_batch(None, &fence_at(7));
    before.apply_batch(None, &fence_at(9));
    let mut after = WitnessState::new(1, LEASE_MS, 0, None, 7);
    assert!(!after.answer(0, 0, 0).is_vote);
    assert_eq!(after.restore(&[before.describe_after(0)]), fence_at(9));
    assert_eq!(after.answer(0, 0, 0), before.answer(0, 0, 0));
}

#[test]
fn a_tier_without_witnesses_ends_peer_leases() {
    let mut node = joined(1, 1);
    let witnesses = Some(v1::WitnessList::default());
    node.apply_batch(None, &v1::FenceBatch { witnesses, ..Default::default() });
    assert_eq!(node.lease_until_ms(0), 0);
}

#[test]
fn witnesses_come_from_all_zones() {
    let members: Vec<_> =
        (0..60).map(|id| Member { zone: (id / 20).to_string(), ..member(id) }).collect();
    let ids: Vec<_> = select_witnesses(members.iter()).iter().map(|it| it.node_id).collect();
    assert_eq!(ids, [0, 20, 40, 1, 21, 41, 2, 22, 42]);
}

#[test]
fn an_earlier_release_counts_while_it_runs_or_is_a_super_node() {
    let has = |up, role| {
        has_earlier_release(&[Member { version: "0.3.0".into(), up, role, ..member(1) }], "0.4.0")
    };
    assert!(has(true, Role::Node) && has(false, Role::Super) && !has(false, Role::Node));
}

fn covers(writes: &UncommittedWrites, label: u64, requested_us: u64) -> bool {
    let key = &ObjectKey::new([1; 32]);
    writes.covers(
        FenceSubject { key, site: "docs", labels: &[label], every_tag: false, fence_position: 0 },
        requested_us,
    )
}

#[test]
fn a_write_covers_earlier_requests_by_each_nodes_clock_and_its_echo_nothing() {
    let mut writer = UncommittedWrites::default();
    let mut peer = UncommittedWrites::default();
    writer.record(100, rule(1));
    peer.merge(9_000, &writer.batch_after(0));
    writer.merge(200, &peer.batch_after(0));
    assert!(covers(&peer, 1, 8_999) && !covers(&peer, 1, 9_000) && !covers(&peer, 2, 0));
    assert!(covers(&writer, 1, 99) && !covers(&writer, 1, 150));
    writer.record(300, rule(1));
    peer.merge(9_200, &writer.batch_after(100));
    assert!(covers(&peer, 1, 9_100));
}

#[test]
fn dropped_writes_cover_everything_older_also_at_peers() {
    let mut writer = UncommittedWrites::default();
    let mut peer = UncommittedWrites::default();
    (0..=ENTRIES_MAX as u64).for_each(|label| writer.record(100, rule(label)));
    let batch = writer.batch_after(0);
    peer.merge(500, &batch);
    assert!(covers(&writer, 0, 99) && covers(&peer, 0, 499) && !covers(&peer, 0, 500));
    assert!(!writer.batch_after(batch.cursor).has_gap && !peer.batch_after(0).has_gap);
}

#[test]
fn a_restart_does_not_repeat_a_write() {
    let rules = vec![FenceRule { matcher: Matcher::Site("docs".to_owned()), soft: false }];
    let mut writer = UncommittedWrites::default();
    let mut peer = UncommittedWrites::default();
    writer.record_pending(100, rules.clone(), &[]);
    assert_eq!(peer.merge(110, &writer.batch_after(0)), rules);
    let mut restarted = UncommittedWrites::default();
    restarted.record_pending(200, rules.clone(), &writer.list_serials(&rules));
    assert_eq!(peer.merge(210, &restarted.batch_after(0)), []);
    assert_eq!(UncommittedWrites::default().merge(210, &restarted.batch_after(0)), rules);
}

#[test]
fn a_node_that_missed_an_hour_of_purges_gets_them_in_pages_and_then_a_vote() {
    let mut node = joined(1, 2);
    let mut witness = joined(2, 2);
    (1..=72_000).for_each(|position| witness.apply_batch(None, &fence_at(position)));
    let mut reply = witness.answer(0, 0, 0);
    while let Some(position) = find_next_page(&reply) {
        assert_eq!(node.record_reply(0, 2, &reply), None);
        let page = witness.answer(0, 0, position);
        assert!(page.known.as_ref().unwrap().fences.len() <= FENCES_MAX);
        reply = join_pages(reply, page);
    }
    let missed = node.record_reply(0, 2, &reply).unwrap().fences;
    assert!(missed.len() == 72_000 && missed.iter().all(|fence| fence.matcher.is_some()));
    assert_eq!(node.lease_until_ms(0), LEASE_MS);
}

#[test]
fn a_witness_does_not_claim_the_fences_that_it_dropped_from_a_long_journal() {
    let position = FENCES_KEPT_MAX as u64 + 10;
    let fences = (1..=position).flat_map(|at| fence_at(at).fences).collect();
    let mut witness = WitnessState::new(1, LEASE_MS, 0, None, position);
    witness.restore(&[v1::KnownPurges { position, fences, ..Default::default() }]);
    assert_eq!(witness.answer(0, 0, 9).known.unwrap().after_position, position);
    assert_eq!(witness.answer(0, 0, 10).known.unwrap().after_position, 10);
}

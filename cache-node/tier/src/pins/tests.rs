//! Tests of the pure rules of pins.

use std::collections::BTreeSet;

use shoal_base::membership::owners::find_owner;
use shoal_base::membership::{ClusterView, Member};
use shoal_proto::limits::{PIN_PAGE_OBJECTS_MAX, PINNED_OBJECTS_MAX};
use shoal_proto::wire::v1::change_pin::Change;
use shoal_proto::wire::v1::{self, KeepAnswer, PinPhase, PinRow};
use shoal_proto::{NodeId, ObjectId, ObjectKey};

use super::copies::{
    CopySurvey, KeeperCandidate, ReleaseLedger, describe_candidates, select_targets,
};
use super::mirror::{GuestAccess, PinMirror};
use super::rows::{PinRefusal, PinRows};
use super::{PinnedObject, decode_page, encode_page};

const QUOTA_BYTES: u64 = 1_000;

/// An object of 100 bytes.
pub(crate) fn pinned(number: u64) -> PinnedObject {
    let hash = *blake3::hash(&number.to_le_bytes()).as_bytes();
    let key = ObjectKey::new(hash);
    PinnedObject { lookup: key, key, object: ObjectId::new(hash), bytes: 100 }
}

pub(crate) fn change(serial: u64, change: Change) -> v1::ChangePin {
    v1::ChangePin { quota_bytes: QUOTA_BYTES, serial, change: Some(change) }
}

/// Begins a pin with two copies.
pub(crate) fn begin(id: u8, expected_bytes: u64) -> Change {
    let id_hash = vec![id; 32].into();
    Change::Begin(PinRow { id_hash, copies: 2, expected_bytes, ..PinRow::default() })
}

pub(crate) fn page(number: u32, objects: &[PinnedObject]) -> Change {
    Change::AddPage(v1::PinPage { serial: 0, number, objects: encode_page(objects) })
}

pub(crate) const COMPLETE: Change = Change::Complete(v1::PinCompletion { is_public: true });

fn phases(rows: &PinRows) -> Vec<(u64, PinPhase)> {
    rows.iter().map(|pin_row| (pin_row.serial, pin_row.phase())).collect()
}

#[test]
fn pages_round_trip_and_are_bounded() {
    let snapshot = PinnedObject { lookup: pinned(9).key, ..pinned(1) };
    let encoded = encode_page(&[snapshot, pinned(2)]);
    assert_eq!(decode_page(&encoded), Ok(vec![snapshot, pinned(2)]));
    assert!(decode_page(&encoded[1..]).is_err());
    assert!(decode_page(&encode_page(&[snapshot; PIN_PAGE_OBJECTS_MAX + 1])).is_err());
    assert!(decode_page(&encode_page(&[PinnedObject { bytes: u64::MAX, ..snapshot }])).is_err());
}

#[test]
fn pin_stays_until_its_replacement_is_complete() {
    let mut rows = PinRows::default();
    let mut apply = |serial, step| {
        // Every change is repeated, as after a lost reply.
        let request = change(serial, step);
        rows.apply(serial, &request)?;
        let once = rows.clone();
        rows.apply(serial + 100, &request)?;
        assert_eq!(rows, once);
        Ok::<_, PinRefusal>(phases(&rows))
    };
    for step in [begin(7, 0), page(0, &[pinned(1)]), COMPLETE] {
        apply(1, step).unwrap();
    }
    apply(2, begin(7, 0)).unwrap();
    apply(2, page(0, &[pinned(2)])).unwrap();
    let failed = apply(2, Change::Fail(Default::default()));
    assert_eq!(failed, Ok(vec![(1, PinPhase::Complete), (2, PinPhase::Failed)]));
    assert_eq!(apply(2, COMPLETE), Err(PinRefusal::Obsolete));
    assert_eq!(apply(3, begin(7, 0)), Ok(vec![(1, PinPhase::Complete), (3, PinPhase::Building)]));
    assert_eq!(apply(3, page(1, &[pinned(2)])), Err(PinRefusal::Invalid), "a page is missing");
    assert_eq!(apply(3, COMPLETE), Ok(vec![(3, PinPhase::Complete)]));
    assert_eq!(apply(3, Change::Fail(Default::default())), Err(PinRefusal::Obsolete));
    assert_eq!(apply(3, Change::Remove(v1::PinMark {})), Ok(vec![]));
    assert_eq!(rows.fingerprint(), 0);
}

#[test]
fn pin_that_is_purged_while_it_is_built_does_not_complete() {
    let mut rows = PinRows::default();
    for step in [begin(7, 0), page(0, &[pinned(1)]), Change::Purged(v1::PinMark {})] {
        rows.apply(1, &change(1, step)).unwrap();
    }
    assert_eq!(rows.apply(2, &change(1, COMPLETE)).unwrap_err(), PinRefusal::Purged);
}

#[test]
fn quota_counts_copies_reservations_and_unexpected_bytes() {
    let mut rows = PinRows::default();
    let mut apply = |serial, step| rows.apply(serial, &change(serial, step)).map(drop);
    apply(1, begin(1, 400)).unwrap();
    let refusal = apply(2, begin(2, 101)).unwrap_err();
    let expected = PinRefusal::Quota { needed_bytes: 202, free_bytes: 200, quota_bytes: 1_000 };
    assert_eq!(refusal, expected);
    assert!(refusal.to_string().contains("202") && refusal.to_string().contains("200"));
    apply(2, begin(2, 0)).unwrap();
    apply(2, page(0, &[pinned(1)])).unwrap();
    assert!(matches!(apply(2, page(1, &[pinned(2)])), Err(PinRefusal::Quota { .. })));
    assert_eq!(apply(3, begin(1, 400)), Ok(()), "the pin that it replaces does not count");
}

#[test]
fn objects_of_all_pins_are_bounded() {
    let mut rows = PinRows::default();
    rows.insert(PinRow { serial: 1, objects: PINNED_OBJECTS_MAX, ..PinRow::default() });
    rows.apply(2, &change(2, begin(2, 0))).unwrap();
    let refused = rows.apply(3, &change(2, page(0, &[pinned(1)])));
    assert_eq!(refused.unwrap_err(), PinRefusal::TooManyObjects);
}

fn mirror_pin(mirror: &mut PinMirror, pin_row: PinRow, objects: &[PinnedObject]) {
    mirror.add_page(pin_row.serial, 0, objects.to_vec());
    mirror.put_row(PinRow { pages: 1, began_position: pin_row.serial, ..pin_row });
}

#[test]
fn newest_complete_pin_answers_and_openness_stays_with_its_version() {
    let lookup = pinned(9).key;
    let [old, new] = [1, 2].map(|number| PinnedObject { lookup, ..pinned(number) });
    let phase = PinPhase::Complete.into();
    let complete = PinRow { phase, copies: 1, ..PinRow::default() };
    let mut mirror = PinMirror::default();
    let answer = |mirror: &PinMirror| mirror.find_pinned(&lookup).map(|it| (it.pinned, it.is_open));
    mirror_pin(&mut mirror, PinRow { serial: 1, is_open: true, ..complete.clone() }, &[old]);
    mirror_pin(&mut mirror, PinRow { serial: 2, copies: 3, ..Default::default() }, &[old, new]);
    assert_eq!(answer(&mirror), Some((old, true)), "the second pin is still being built");
    assert_eq!(mirror.find_required_copies(&old.key, old.object).unwrap().copies, 3);
    mirror_pin(&mut mirror, PinRow { serial: 3, ..complete }, &[new]);
    assert_eq!(answer(&mirror), Some((new, false)));
    assert_eq!(mirror.find_pinned(&old.key), None, "a snapshot's own key answers nothing");
}

#[test]
fn refusal_closes_a_public_pin_at_once_and_nothing_opens_a_private_one() {
    let mut mirror = PinMirror::default();
    let phase = PinPhase::Complete.into();
    for (serial, is_public) in [(1, true), (2, false), (3, true)] {
        let pin_row = PinRow { serial, is_public, phase, ..PinRow::default() };
        mirror_pin(&mut mirror, pin_row, &[pinned(serial)]);
    }
    let keys = [1, 2, 3].map(|number| pinned(number).key);
    let access = |mirror: &PinMirror| keys.map(|key| mirror.find_pinned(&key).unwrap().guests);
    mirror.note_guests(&keys[..2], true);
    assert_eq!(access(&mirror), [GuestAccess::Withdrawn, GuestAccess::Never, GuestAccess::Allowed]);
    mirror.note_guests(&keys, false);
    assert_eq!(access(&mirror), [GuestAccess::Allowed, GuestAccess::Never, GuestAccess::Allowed]);
}

#[test]
fn purge_affects_only_older_pins_of_its_object() {
    let mut mirror = PinMirror::default();
    for (serial, object) in [(1, pinned(1)), (2, pinned(2)), (4, pinned(1))] {
        mirror_pin(&mut mirror, PinRow { serial, ..PinRow::default() }, &[object]);
    }
    assert_eq!(mirror.find_purged_pins(&[(pinned(1).key, 3)].into()), BTreeSet::from([1]));
}

#[test]
fn only_a_consistent_mirror_reports_objects_as_unpinned() {
    let mut mirror = PinMirror::default();
    let PinnedObject { key, object, .. } = pinned(1);
    assert!(!mirror.is_unpinned(&key, object), "the node has just started");
    mirror_pin(&mut mirror, PinRow { serial: 1, ..PinRow::default() }, &[pinned(1)]);
    assert!(!mirror.finish_update(0));
    assert!(mirror.finish_update(mirror.rows().fingerprint()));
    assert!(!mirror.is_unpinned(&key, object));
    mirror.retain(&BTreeSet::new());
    assert!(!mirror.is_unpinned(&key, object), "another pin of the object may follow");
    assert!(mirror.finish_update(0) && mirror.is_unpinned(&key, object));
}

/// Nodes 0 to 8. Zone 0 has six of them, zone 1 two, and zone 2 one.
fn nodes() -> Vec<KeeperCandidate> {
    let zones = (0..).zip([0, 0, 0, 0, 0, 0, 1, 1, 2]);
    zones
        .map(|(id, zone)| KeeperCandidate { id: NodeId(id), zone, is_up: true, weight: Some(1) })
        .collect()
}

#[test]
fn copies_are_spread_over_zones_and_evenly_within_them() {
    let nodes = nodes();
    let mut kept = [0; 9];
    for key in (0..3_000).map(|number| pinned(number).key) {
        let targets = select_targets(&key, 3, nodes.iter());
        assert_eq!(targets.iter().map(|node| node.zone).collect::<BTreeSet<_>>().len(), 3);
        targets.iter().for_each(|node| kept[node.id.0 as usize] += 1);
        let without_one = select_targets(&key, 3, nodes[1..].iter());
        let stays = |node: &KeeperCandidate| node.id.0 == 0 || without_one.contains(node);
        assert!(targets.iter().all(stays), "a loss moves only the lost node's copies");
    }
    assert!(kept[..6].iter().all(|count| (400..600).contains(count)), "{kept:?}");
    assert_eq!(select_targets(&pinned(1).key, 16, nodes.iter()).len(), 9);
}

#[test]
fn the_first_keeper_is_the_owner_once_all_nodes_are_upgraded() {
    let build_view = |capacities: [u32; 3]| {
        let describe =
            |(id, capacity_mib)| Member { capacity_mib, ..Member::node(NodeId(id), "a") };
        ClusterView { members: (1..).zip(capacities).map(describe).collect(), ..Default::default() }
    };
    let [released, mixed, upgraded] = [[0, 0, 0], [16, 0, 96], [16, 16, 96]].map(build_view);
    for key in (0..200).map(|number| pinned(number).key) {
        let select = |view: &ClusterView| {
            select_targets(&key, 2, describe_candidates(view.members.iter(), view).iter())
        };
        assert_eq!(select(&mixed), select(&released));
        assert_eq!(select(&upgraded)[0].id, find_owner(&upgraded, &key).unwrap().id);
    }
}

#[test]
fn full_node_is_replaced_within_its_zone_and_a_node_that_is_down_is_awaited() {
    let mut nodes = nodes();
    let key = pinned(1).key;
    let mut survey = CopySurvey::new(key, 3, false, Some(NodeId(99)));
    let first = survey.next_queries(&nodes);
    let full = *first.iter().find(|id| [6, 7].contains(&id.0)).unwrap();
    for id in first {
        survey.record(id, if id == full { KeepAnswer::Declined } else { KeepAnswer::Kept });
    }
    let neighbour = NodeId(13 - full.0);
    assert_eq!(survey.next_queries(&nodes), [neighbour]);
    assert!(!survey.outcome(&nodes).is_surplus);
    survey.record(neighbour, KeepAnswer::Kept);
    assert!(survey.outcome(&nodes).is_surplus);
    nodes[8].is_up = false;
    let outcome = survey.outcome(&nodes);
    assert!(outcome.is_settled() && !outcome.is_surplus, "{outcome:?}");
    assert_eq!(CopySurvey::new(key, 3, true, None).next_queries(&nodes).len(), 3);
}

#[test]
fn confirmation_during_a_survey_prevents_the_release() {
    let mut ledger = ReleaseLedger::default();
    let key = pinned(1).key;
    let first = ledger.begin_survey([key]);
    ledger.record_confirmation(&key);
    let second = ledger.begin_survey([key]);
    assert!(!ledger.end_survey(&key, first));
    assert!(ledger.end_survey(&key, second));
}

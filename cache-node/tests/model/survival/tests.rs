//! Tests of the generator and of the ledger, without processes.

use std::collections::BTreeSet;

use super::content::{ContentKind, PullClient};
use super::ledger::{DISCLOSES, Expectation, Ledger, PIN_FAILS, STAYS_OPEN};
use super::plan::{
    ChunkDamage, HostFailure, Outage, OutageScope, PinOrder, Plan, Pull, Reader, StopKind, TIER,
    generate_plan,
};

const PULL: Pull =
    Pull { content: 0, node: 0, reader: Reader::Guest, client: PullClient::Containerd };

fn prepare_plan(is_private: bool) -> Plan {
    let mut plan = generate_plan(1);
    assert_eq!(plan.contents[0].kind, ContentKind::Image);
    plan.contents[0].is_private = is_private;
    plan.settings.unreachable = "public";
    plan.settings.remember_s = 0;
    plan
}

/// The first image is pinned with two copies, and its registry has failed since.
fn pin_and_fail(plan: &Plan) -> Ledger<'_> {
    let mut ledger = Ledger::new(plan);
    let order =
        PinOrder { content: 0, node: 0, copies: 2, has_all_platforms: true, is_for_anyone: false };
    ledger.record_pin(order);
    ledger.outage = Some(Outage { failure: HostFailure::Hang, scope: OutageScope::All });
    ledger
}

#[test]
fn a_pin_is_demanded_while_each_chunk_has_a_copy() {
    let plan = prepare_plan(false);
    let demanded = Expectation::Gets { rule: PIN_FAILS, versions: vec![0] };
    let mut ledger = pin_and_fail(&plan);
    ledger.record_stop(TIER, StopKind::Kill);
    for node in 0..3 {
        ledger.record_damage(ChunkDamage { node, content: 0, body: 1, chunk: node });
    }
    assert_eq!(ledger.expect(PULL), demanded);
    ledger.record_stop(1, StopKind::Kill);
    assert_eq!(ledger.expect(PULL), Expectation::Unspecified);
    ledger.record_start(1);
    assert_eq!(ledger.expect(PULL), demanded);
}

#[test]
fn a_private_pin_is_forbidden_to_strangers() {
    let plan = prepare_plan(true);
    let expectation = pin_and_fail(&plan).expect(Pull { reader: Reader::Stranger, ..PULL });
    assert_eq!(expectation, Expectation::GetsNothing { rule: DISCLOSES, path: None });
}

#[test]
fn a_refusal_binds_an_absent_node_once_it_has_met_the_tier() {
    let plan = prepare_plan(false);
    let mut ledger = pin_and_fail(&plan);
    ledger.record_stop(0, StopKind::Kill);
    ledger.publication(0).is_private = true;
    ledger.record_refusal(Pull { node: 1, ..PULL }, "/v2/team/image-0/manifests/1");
    ledger.record_stop(TIER, StopKind::Kill);
    ledger.record_start(0);
    assert_eq!(ledger.expect(PULL), Expectation::Unspecified);
    ledger.record_start(TIER);
    assert_eq!(ledger.expect(PULL), Expectation::GetsNothing { rule: STAYS_OPEN, path: None });
}

#[test]
fn the_first_seeds_have_every_kind_of_step() {
    let steps = (1..=4).flat_map(|seed| generate_plan(seed).steps);
    let name = |step| format!("{step:?}").split([' ', '(']).next().unwrap().to_owned();
    let names: BTreeSet<_> = steps.map(name).collect();
    assert_eq!(names.len(), 19, "{names:?}");
}

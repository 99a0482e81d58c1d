//! Scripted tests of the session ledger. The lease is 6 s: trust lasts 6.5 s, acknowledgements are
//! due after 1 s.

use super::*;

const A: NodeId = NodeId(1);

fn ledger() -> SessionLedger {
    SessionLedger::new(Timing::default(), 0)
}

fn open(ledger: &mut SessionLedger, now_ms: u64, session_id: u64, fence_position: u64) -> Vec<u64> {
    let opened =
        NewSession { session_id, node: A, instance: 1, is_super_node: false, fence_position };
    let superseded = ledger.open(now_ms, opened);
    ledger.record_welcome(now_ms, session_id, fence_position);
    superseded
}

#[test]
fn acknowledgement_clears_a_pending_fence() {
    let mut ledger = ledger();
    open(&mut ledger, 0, 1, 5);
    assert_eq!(ledger.fence_acks(10, 5)[&A], FenceAckState::Acked);
    ledger.record_sent(10, 1, 9);
    assert_eq!(ledger.fence_acks(10, 9)[&A], FenceAckState::Pending(6_500));
    assert!(ledger.record_heartbeat(500, 1, true), "it has a second to acknowledge");
    ledger.record_ack(1, 9);
    assert_eq!(ledger.fence_acks(600, 9)[&A], FenceAckState::Acked);
}

#[test]
fn the_first_heartbeat_acknowledges_the_welcome() {
    let mut ledger = ledger();
    ledger.open(
        0,
        NewSession { session_id: 1, node: A, instance: 1, is_super_node: false, fence_position: 3 },
    );
    ledger.record_welcome(0, 1, 8);
    assert_eq!(ledger.fence_acks(1, 8)[&A], FenceAckState::Pending(6_500));
    assert!(ledger.record_heartbeat(500, 1, true));
    assert_eq!(ledger.fence_acks(501, 8)[&A], FenceAckState::Acked);
    ledger.record_sent(600, 1, 9);
    assert!(ledger.record_heartbeat(700, 1, true));
    assert_eq!(
        ledger.fence_acks(701, 9)[&A],
        FenceAckState::Pending(7_200),
        "a heartbeat acknowledges only the welcome"
    );
}

#[test]
fn lease_is_not_renewed_without_an_acknowledgement() {
    let mut ledger = ledger();
    open(&mut ledger, 0, 1, 0);
    ledger.record_sent(1_000, 1, 9);
    assert!(ledger.record_heartbeat(1_999, 1, true));
    assert!(!ledger.record_heartbeat(2_000, 1, true));
    assert_eq!(ledger.fence_acks(8_498, 9)[&A], FenceAckState::Pending(8_499));
    assert_eq!(ledger.fence_acks(8_499, 9)[&A], FenceAckState::Expired);
    ledger.record_ack(1, 9);
    assert!(ledger.record_heartbeat(8_500, 1, true), "a late acknowledgement resumes renewal");
}

#[test]
fn each_fence_has_its_own_acknowledgement_deadline() {
    let mut ledger = ledger();
    open(&mut ledger, 0, 1, 0);
    for n in 1..=2_000 {
        ledger.record_sent(n * 10, 1, n);
        ledger.record_ack(1, n.saturating_sub(20));
        assert!(ledger.record_heartbeat(n * 10, 1, true), "it is never later than 200 ms");
    }
    assert_eq!(ledger.fence_acks(20_000, 1_980)[&A], FenceAckState::Acked);
    assert!(!ledger.record_heartbeat(20_000 + 1_000, 1, true), "it stopped acknowledging");
}

#[test]
fn super_node_out_of_touch_renews_no_lease() {
    let mut ledger = ledger();
    open(&mut ledger, 0, 1, 0);
    assert!(!ledger.record_heartbeat(500, 1, false));
    assert_eq!(ledger.fence_acks(6_499, 1)[&A], FenceAckState::Pending(6_500));
}

#[test]
fn broken_session_is_kept_until_its_lease_expires() {
    let mut ledger = ledger();
    open(&mut ledger, 0, 1, 0);
    ledger.record_heartbeat(1_000, 1, true);
    ledger.close(1_100, 1, false);
    assert!(ledger.has_ended(1));
    assert!(ledger.expired_sessions(6_999).is_empty());
    assert_eq!(ledger.expired_sessions(7_000), [(A, 1)]);
    ledger.release(1);
    assert!(ledger.expired_sessions(7_000).is_empty());
    ledger.sweep(7_499);
    assert_eq!(ledger.fence_acks(7_499, 9)[&A], FenceAckState::Pending(7_500));
    ledger.sweep(7_500);
    assert!(ledger.fence_acks(7_500, 9).is_empty());
}

#[test]
fn gracefully_closed_session_expires_early() {
    let mut ledger = ledger();
    open(&mut ledger, 0, 1, 0);
    ledger.close(100, 1, true);
    assert!(ledger.expired_sessions(1_099).is_empty());
    assert_eq!(ledger.expired_sessions(1_100), [(A, 1)]);
}

#[test]
fn new_session_supersedes_the_members_old_one() {
    let mut ledger = ledger();
    open(&mut ledger, 0, 1, 0);
    assert_eq!(open(&mut ledger, 2_000, 2, 4), [1]);
    assert!(ledger.has_ended(1) && !ledger.has_ended(2));
    assert!(!ledger.record_heartbeat(2_001, 1, true), "a superseded session is not renewed");
    assert_eq!(ledger.fence_acks(2_002, 4)[&A], FenceAckState::Acked, "it is the same member");
    assert_eq!(ledger.open_count(), 1);
}

#[test]
fn a_clone_acknowledges_only_for_itself() {
    let mut ledger = ledger();
    open(&mut ledger, 0, 1, 0);
    let clone =
        NewSession { session_id: 2, node: A, instance: 2, is_super_node: false, fence_position: 4 };
    ledger.open(2_000, clone);
    ledger.record_welcome(2_000, 2, 4);
    assert_eq!(ledger.fence_acks(2_001, 4)[&A], FenceAckState::Pending(6_500));
    assert_eq!(ledger.fence_acks(6_500, 4)[&A], FenceAckState::Acked);
}

#[test]
fn super_node_session_is_never_reported_as_expired() {
    let mut ledger = ledger();
    ledger.open(
        0,
        NewSession { session_id: 1, node: A, instance: 1, is_super_node: true, fence_position: 0 },
    );
    ledger.close(0, 1, false);
    assert!(ledger.expired_sessions(100_000).is_empty());
    ledger.sweep(100_000);
    assert!(!ledger.contains(1));
}

#[test]
fn acknowledgement_of_an_unsent_fence_is_ignored() {
    let mut ledger = ledger();
    open(&mut ledger, 0, 1, 0);
    ledger.record_ack(1, 1_000_000);
    assert_eq!(ledger.fence_acks(1, 5)[&A], FenceAckState::Pending(6_500));
}

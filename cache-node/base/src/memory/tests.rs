//! The budget's grants, waits and accounts.

use std::task::{Context, Waker};

use bytes::Bytes;
use futures::FutureExt;

use super::*;
use crate::clock;

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;

fn create_budget(bytes: u64) -> MemoryBudget {
    let budget = MemoryBudget::default();
    budget.set_capacity(bytes);
    budget
}

/// Takes shares of 64 KiB until one would have to wait.
fn take_all(budget: &MemoryBudget, purpose: MemoryUse, site: &str) -> Vec<MemoryShare> {
    std::iter::from_fn(|| budget.admit(purpose, site, 64 * KIB).now_or_never()?).collect()
}

#[tokio::test]
async fn a_site_leaves_memory_to_its_hits_its_fetches_and_other_sites() {
    let budget = create_budget(32 * MIB);
    let flights = budget.charge_site(MemoryUse::Fetches, "a", 27 * MIB);
    assert_eq!(["a", "b"].map(|site| budget.admit_miss(site).now_or_never()), [None, Some(true)]);
    let hits = take_all(&budget, MemoryUse::Requests, "a");
    let fetches = take_all(&budget, MemoryUse::Fetches, "a");
    assert_eq!((hits.len(), fetches.len()), (16, 24));
    assert!(budget.level().accepts_connections());
    let others = ["b", "c", "d"].map(|site| take_all(&budget, MemoryUse::Requests, site));
    assert_eq!(others.each_ref().map(Vec::len), [20, 10, 5]);
    assert!(!budget.level().is_exhausted());
    drop((flights, fetches, hits, others));
    assert_eq!(budget.level().held_bytes, 0);
}

#[tokio::test]
async fn a_request_waits_briefly_and_is_counted_meanwhile() {
    let budget = create_budget(32 * MIB);
    let mut held = take_all(&budget, MemoryUse::Requests, "a");
    let before = budget.level().held_bytes;
    let mut waiting = Box::pin(budget.admit(MemoryUse::Requests, "a", 64 * KIB));
    assert!(waiting.as_mut().now_or_never().is_none());
    assert_eq!(budget.level().held_bytes, before + sizes::WAITING_BYTES);
    held.truncate(held.len() - 2);
    held.push(waiting.await.unwrap());
    assert!(budget.admit(MemoryUse::Requests, "a", MIB).await.is_none());
    let _overdraft = budget.charge(MemoryUse::Connections, 3 * MIB / 2);
    let refused = budget.admit(MemoryUse::Requests, "a", KIB).now_or_never();
    assert!(matches!(refused, Some(None)), "there is no memory to wait in");
    assert!(budget.admit_continuation(64 * KIB).await.is_some());
}

#[test]
fn slow_transfers_get_few_extras_and_fast_ones_more() {
    let budget = create_budget(32 * MIB);
    let slow: Vec<_> = std::iter::from_fn(|| budget.try_extra(MIB, 0)).collect();
    let fast: Vec<_> = std::iter::from_fn(|| budget.try_extra(MIB, MIB)).collect();
    assert_eq!((slow.len(), fast.len()), (4, 22));
    assert_eq!(budget.level().piece_bytes(MIB), PIECE_BYTES_MIN);
}

#[test]
fn a_chunk_counts_once_it_has_left_the_cache() {
    let budget = create_budget(32 * MIB);
    let _chunk = budget.charge_chunk(MIB);
    for (sign, held_bytes) in [(1, 0), (-1, MIB)] {
        budget.change_cached_bytes(sign * 2 * MIB.cast_signed());
        assert_eq!(budget.held_bytes(MemoryUse::Spare), held_bytes);
    }
}

#[test]
fn a_burst_into_an_empty_socket_is_no_pace() {
    let start = clock::monotonic();
    let mut pace = TransferPace::default();
    for (ms, kib, paced_kib) in
        [(0, 200, 0), (1, 200, 0), (50_000, 8, 2), (50_250, 100, 64), (50_251, 1_024, 8_192)]
    {
        pace.record(start + Duration::from_millis(ms), kib * KIB);
        assert_eq!(pace.bytes(), paced_kib * KIB, "after {ms} ms");
    }
}

#[test]
fn without_spare_memory_a_connection_gets_one_piece_at_a_time() {
    let budget = create_budget(8 * MIB);
    let cx = &mut Context::from_waker(Waker::noop());
    let mut handover = Handover::new(budget.charge(MemoryUse::Requests, KIB));
    let mut queued = Vec::new();
    while handover.poll_ready(cx).is_ready() {
        queued.push(handover.hand_over(Bytes::from(vec![0; 256 * 1024]), 0));
    }
    assert_eq!(queued.len(), 4);
    let _others = budget.charge(MemoryUse::Spare, MIB);
    queued.truncate(1);
    assert!(handover.poll_ready(cx).is_pending());
    queued.clear();
    assert!(handover.poll_ready(cx).is_ready());
    let last = handover.hand_over(Bytes::from_static(b"end"), 0);
    drop(handover);
    assert_eq!(budget.held_bytes(MemoryUse::Requests), KIB);
    drop(last);
    assert_eq!(budget.held_bytes(MemoryUse::Requests), 0);
}

#[test]
fn the_budget_follows_from_the_limit_and_shrinks_to_what_is_free() {
    let fixed_bytes = sizes::fixed_bytes(64 * MIB, 0);
    assert_eq!(sizes::budget_for_limit(512 * MIB, fixed_bytes), 352 * MIB);
    assert_eq!(sizes::limit_for_budget(352 * MIB, fixed_bytes), 512 * MIB);
    assert_eq!(sizes::budget_for_limit(MIB, fixed_bytes), sizes::BUDGET_BYTES_MIN);
    let fit = |used_mib| sizes::fit_to_usage(700 * MIB, 300 * MIB, 1_000 * MIB, used_mib * MIB);
    assert_eq!([400, 800, 2_000].map(|used| fit(used) / MIB), [700, 400, 16]);
}

//! Tests the division of a budget, with fixed cases and with seeded histories that lose messages
//! and change leaders.

use super::*;
use shoal_proto::NodeId;

const BUDGET: Amounts = [16, 50_000, 1 << 20];
const NODES: usize = 5;

/// A SplitMix64 generator, so that a seed determines the whole history.
struct SeededRng(u64);

impl SeededRng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % bound
    }

    /// When a message arrives: most are quick, some take longer than a lease, some are lost.
    fn arrival_ms(&mut self, now_ms: u64) -> Option<u64> {
        match self.below(10) {
            0 => None,
            1 | 2 => Some(now_ms + self.below(3 * SHARE_LEASE_MS)),
            _ => Some(now_ms + self.below(100)),
        }
    }
}

/// Runs one history and checks the invariant at every step. Returns the largest sum of concurrency shares.
fn run_history(seed: u64) -> u64 {
    let mut rng = SeededRng(seed);
    let mut home = BudgetHome::new(0);
    let mut leases = [ShareLease::default(); NODES];
    let mut latest = [0; NODES];
    let mut requests: Vec<(u64, usize, ShareRequest)> = Vec::new();
    let mut replies: Vec<(u64, usize, u64, Amounts)> = Vec::new();
    let mut largest = 0;
    for now_ms in (50..60_000).step_by(50) {
        if rng.below(150) == 0 {
            home = BudgetHome::new(now_ms);
        }
        for node in 0..NODES {
            if rng.below(4 + 8 * node as u64) > 0 {
                continue;
            }
            let total = BUDGET.map(|limit| rng.below(2) * rng.below(2 * limit));
            let clients = total.map(|total| rng.below(total + 1));
            let demand = Demand { clients, total, running: 0, waited_ms: rng.below(500) };
            let held = leases[node].leased(now_ms).unwrap_or_default();
            let request =
                ShareRequest { sequence: now_ms, budget: BUDGET, held, demand, pauses: Vec::new() };
            latest[node] = now_ms;
            requests.extend(rng.arrival_ms(now_ms).map(|at_ms| (at_ms, node, request)));
        }
        for (_, node, request) in requests.extract_if(.., |request| request.0 <= now_ms) {
            let grant = home.lease(now_ms, "site", NodeId(node as u64), &request);
            let reply = grant.zip(rng.arrival_ms(now_ms));
            replies.extend(reply.map(|(it, at_ms)| (at_ms, node, request.sequence, it.share)));
        }
        for (_, node, sent_ms, share) in replies.extract_if(.., |reply| reply.0 <= now_ms) {
            if latest[node] == sent_ms {
                leases[node].accept(sent_ms, share);
            }
        }
        let valid = leases.iter().filter_map(|lease| lease.leased(now_ms));
        let sums: Amounts = std::array::from_fn(|at| valid.clone().map(|share| share[at]).sum());
        let holds = sums.iter().zip(BUDGET).all(|(sum, limit)| *sum <= limit);
        assert!(holds, "seed {seed}, at {now_ms} ms: {sums:?}");
        largest = largest.max(sums[CONCURRENT]);
    }
    largest
}

#[test]
fn valid_shares_never_exceed_the_budget() {
    assert_eq!((0..300).map(run_history).max(), Some(BUDGET[CONCURRENT]));
}

/// The shares of concurrency once they are stable, for demands of (clients, total, waited_ms).
fn settle(budget: u64, demands: &[(u64, u64, u64)]) -> Vec<u64> {
    let mut home = BudgetHome::new(0);
    let mut shares = vec![0; demands.len()];
    for sequence in 1..10 {
        for (node, &(clients, total, waited_ms)) in demands.iter().enumerate() {
            let demand =
                Demand { clients: [clients, 0, 0], total: [total, 0, 0], running: 0, waited_ms };
            let budget = [budget, 0, 0];
            let held = [shares[node], 0, 0];
            let request = ShareRequest { sequence, budget, held, demand, pauses: Vec::new() };
            let grant = home.lease(SHARE_LEASE_MS, "site", NodeId(node as u64), &request);
            shares[node] = grant.unwrap().share[CONCURRENT];
        }
    }
    shares
}

#[test]
fn shares_are_fair_and_clients_come_first() {
    assert_eq!(settle(16, &[(99, 99, 1), (2, 2, 1), (99, 99, 1)]), [7, 2, 7]);
    assert_eq!(settle(16, &[(0, 99, 900), (12, 12, 1)]), [4, 12]);
    assert_eq!(settle(1, &[(5, 5, 10), (5, 5, 700), (5, 5, 0)]), [0, 1, 0]);
    assert_eq!(settle(16, &[(1, 1, 0), (0, 0, 0)]), [6, 5]);
}

#[test]
fn a_node_falls_back_only_after_all_leases_have_expired() {
    let mut lease = ShareLease::default();
    let fallback = fallback_share(BUDGET, NODES);
    assert_eq!(fallback[CONCURRENT], 3);
    lease.record_failure(100, true);
    assert_eq!(lease.usable(100, fallback), None);
    lease.record_failure(100 + SHARE_LEASE_MS, true);
    assert_eq!(lease.usable(100 + SHARE_LEASE_MS, fallback), Some(fallback));
    lease.accept(5_000, [1, 0, 0]);
    assert_eq!(lease.usable(5_000, fallback), Some([1, 0, 0]));
    assert_eq!(lease.usable(5_000 + SHARE_LEASE_MS, fallback), None);
}

#[test]
fn the_budgets_of_one_site_share_their_pauses() {
    let mut home = BudgetHome::new(0);
    let paused = ShareRequest { pauses: vec![(7, 900)], ..ShareRequest::default() };
    home.lease(0, "a#1", NodeId(1), &paused).unwrap();
    for (name, expected) in [("b", vec![]), ("a", vec![(7, 800)]), ("a#2", vec![(7, 800)])] {
        let grant = home.lease(100, name, NodeId(2), &ShareRequest::default()).unwrap();
        assert_eq!(grant.pauses, expected, "{name}");
    }
}

//! PURE. The leader's ledger of budgets: what each node has reserved, and what it should get.
//!
//! Shares are max-min fair. The demand of clients on all nodes is met first, then that of prefetches and
//! copies. Units that cannot be divided evenly go to the nodes whose requests have waited longest.

use std::collections::{BTreeMap, HashMap};

use shoal_proto::NodeId;

use super::{Amounts, CONCURRENT, Demand, Pauses, SHARE_LEASE_MS, ShareGrant, ShareRequest};

/// How long a silent node's share stays reserved, in milliseconds. It is two lease periods, because the
/// next home may extend the share in the last moment of the first.
const RESERVED_MS: u64 = 2 * SHARE_LEASE_MS;
/// Most budgets: 256 sites, each with up to 32 registries and its own origin.
const BUDGETS_MAX: usize = 256 * 33;
/// Bounds of the shortest interval between a node's requests, in milliseconds.
const INTERVAL_MS_MIN: u64 = 20;
const INTERVAL_MS_MAX: u64 = SHARE_LEASE_MS / 2;
/// The increase of that interval per node that uses the budget, in milliseconds. It limits all
/// nodes together to 500 requests per second.
const INTERVAL_MS_PER_NODE: u64 = 2;

/// All budgets, during one term of one leader.
#[derive(Debug)]
pub struct BudgetHome {
    /// Until then, nodes may hold shares of an earlier home.
    settled_at_ms: u64,
    budgets: HashMap<String, HomeBudget>,
}

#[derive(Debug, Default)]
struct HomeBudget {
    nodes: BTreeMap<NodeId, Reservation>,
    pauses: Pauses,
}

#[derive(Debug)]
struct Reservation {
    sequence: u64,
    received_ms: u64,
    reserved: Amounts,
    demand: Demand,
}

impl BudgetHome {
    /// The ledger of a super-node that has been the leader since `now_ms` at the latest.
    pub fn new(now_ms: u64) -> Self {
        Self { settled_at_ms: now_ms + SHARE_LEASE_MS, budgets: HashMap::new() }
    }

    /// Decides on a node's share of the budget `name`. Returns `None` for a request that a later request
    /// has superseded, or if there are too many budgets.
    pub fn lease(
        &mut self,
        now_ms: u64,
        name: &str,
        node: NodeId,
        request: &ShareRequest,
    ) -> Option<ShareGrant> {
        if !self.budgets.contains_key(name) {
            self.budgets.retain(|_, home_budget| home_budget.expire(now_ms));
            if self.budgets.len() >= BUDGETS_MAX {
                return None;
            }
        }
        let home_budget = self.budgets.entry(name.to_owned()).or_default();
        home_budget.expire(now_ms);
        if home_budget.nodes.get(&node).is_some_and(|known| known.sequence >= request.sequence) {
            return None;
        }
        let ShareRequest { sequence, budget, held, demand, .. } = *request;
        let entry = Reservation { sequence, received_ms: now_ms, reserved: [0; 3], demand };
        home_budget.nodes.insert(node, entry);
        let share: Amounts = std::array::from_fn(|resource| {
            let reserved = home_budget.nodes.values().map(|other| other.reserved[resource]);
            let free = reserved.fold(budget[resource], u64::saturating_sub);
            let share = home_budget.fair_share(node, resource, budget[resource]).min(free);
            if now_ms < self.settled_at_ms { share.min(held[resource]) } else { share }
        });
        let mut reserved: Amounts = std::array::from_fn(|at| share[at].max(held[at]));
        reserved[CONCURRENT] = reserved[CONCURRENT].max(demand.running);
        home_budget.nodes.entry(node).and_modify(|entry| entry.reserved = reserved);
        let interval_ms = INTERVAL_MS_PER_NODE * home_budget.nodes.len() as u64;
        let interval_ms = interval_ms.clamp(INTERVAL_MS_MIN, INTERVAL_MS_MAX);
        // The budget of a path rule is named `SITE#RULE`, and shares the pauses of its site.
        let site = name.split_once('#').map_or(name, |(site, _)| site);
        let pauses = &mut self.budgets.entry(site.to_owned()).or_default().pauses;
        pauses.extend(now_ms, &request.pauses);
        Some(ShareGrant { share, interval_ms, pauses: pauses.list(now_ms) })
    }
}

impl HomeBudget {
    /// Removes the reservations of silent nodes. Returns whether the ledger is still needed.
    fn expire(&mut self, now_ms: u64) -> bool {
        self.nodes.retain(|_, entry| now_ms < entry.received_ms + RESERVED_MS);
        !self.nodes.is_empty() || !self.pauses.list(now_ms).is_empty()
    }

    /// What `node` should have of one resource, regardless of what others still hold.
    fn fair_share(&self, node: NodeId, resource: usize, budget: u64) -> u64 {
        let mut nodes: Vec<_> = self.nodes.iter().collect();
        nodes.sort_by_key(|(_, entry)| match entry.demand.waited_ms {
            0 => u64::MAX,
            waited_ms => entry.received_ms.saturating_sub(waited_ms),
        });
        let Some(position) = nodes.iter().position(|(id, _)| **id == node) else { return 0 };
        let demands = nodes.iter().map(|(_, entry)| entry.demand);
        let clients: Vec<_> = demands.clone().map(|it| it.clients[resource]).collect();
        let others = demands.map(|it| it.total[resource].saturating_sub(it.clients[resource]));
        let (for_clients, left) = divide(budget, &clients, position);
        let (for_others, left) = divide(left, &others.collect::<Vec<_>>(), position);
        // Spare capacity lets a node send its next request at once. One part stays free for a new node.
        for_clients + for_others + left / (nodes.len() as u64 + 1)
    }
}

/// Divides `amount` max-min fairly; indivisible units go to the first demands. Returns the part of the
/// demand at `position`, and the amount that nobody wants.
fn divide(amount: u64, demands: &[u64], position: usize) -> (u64, u64) {
    let mut ascending = demands.to_vec();
    ascending.sort_unstable();
    let mut left = amount;
    for (met, demand) in ascending.iter().enumerate() {
        let unmet = (demands.len() - met) as u64;
        let level = left / unmet;
        if *demand > level {
            let ahead = demands[..position].iter().filter(|demand| **demand > level).count();
            let extra = u64::from((ahead as u64) < left % unmet);
            return (demands[position].min(level + extra), 0);
        }
        left -= demand;
    }
    (demands[position], left)
}

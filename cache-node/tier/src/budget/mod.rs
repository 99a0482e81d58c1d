//! PURE. Divides a site's origin budget among the nodes, as leased shares.
//!
//! The leader is the home of all budgets and keeps them in memory ([`BudgetHome`]). Each node that sends
//! requests to the origin reports its demand and receives a share ([`ShareLease`]).
//!
//! Invariant: the valid leased shares of a budget never add up to more than the budget. It rests on four
//! rules:
//!
//! 1. A node counts a lease from the moment it sent the request, and accepts only the reply to its latest
//!    request.
//! 2. The home reserves the larger of a node's old and new share until the node reports the smaller one.
//! 3. The home confirms its leadership after a request has arrived and before it replies.
//! 4. For one lease period, a new home only extends shares that nodes already hold.
//!
//! A node that reaches no home uses a [`fallback_share`], which is not leased.
//!
//! Shares last 2 s and are not in the log, so no request waits for a write. A key's home could not
//! keep a budget: it can be replaced without knowing, whereas a leader can confirm that it is the
//! only one. A node that uses a budget calls the leader 5 to 15 times per second, less often in
//! large clusters.

mod home;
#[cfg(test)]
mod tests;
mod wire;

use std::collections::BTreeMap;

pub use home::BudgetHome;

/// How long a share is valid, in milliseconds.
pub const SHARE_LEASE_MS: u64 = 2_000;
/// Most upstreams of one budget that are paused at a time.
const PAUSES_MAX: usize = 64;

/// One number per resource, indexed by [`CONCURRENT`], [`REQUEST_RATE`] and [`BYTE_RATE`].
pub type Amounts = [u64; 3];
/// Index of the number of concurrent requests.
pub const CONCURRENT: usize = 0;
/// Index of the requests per 1,000 seconds. The unit lets many nodes share a low rate.
pub const REQUEST_RATE: usize = 1;
/// Index of the bytes per second.
pub const BYTE_RATE: usize = 2;

/// A node's demand for a budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// For requests of clients.
    pub clients: Amounts,
    /// For all requests, including prefetches and copies.
    pub total: Amounts,
    /// Requests that are running. They keep their slots even if the share shrinks.
    pub running: u64,
    /// How long the node's next request has waited, in milliseconds.
    pub waited_ms: u64,
}

/// A node's request for a share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareRequest {
    /// Increases with each request of the node, so that the home can ignore delayed ones.
    pub sequence: u64,
    /// The whole budget; 0 where it has no limit.
    pub budget: Amounts,
    /// The node's valid leased share.
    pub held: Amounts,
    /// What the node wants.
    pub demand: Demand,
    /// Upstreams that asked this node for a pause, with the remaining milliseconds.
    pub pauses: Vec<(u64, u64)>,
}

/// The home's reply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareGrant {
    /// The node's new share.
    pub share: Amounts,
    /// Shortest interval between the node's requests, in milliseconds. It grows with the number of nodes.
    pub interval_ms: u64,
    /// All paused upstreams, with the remaining milliseconds.
    pub pauses: Vec<(u64, u64)>,
}

/// The ends of pauses, by a hash of the upstream's address.
#[derive(Debug, Default)]
pub struct Pauses(BTreeMap<u64, u64>);

impl Pauses {
    /// Adds pauses, given as upstream and remaining milliseconds. A pause is never shortened.
    pub fn extend(&mut self, now_ms: u64, pauses: &[(u64, u64)]) {
        self.0.retain(|_, until_ms| *until_ms > now_ms);
        for (upstream, remaining_ms) in pauses {
            if self.0.len() < PAUSES_MAX || self.0.contains_key(upstream) {
                let until_ms = self.0.entry(*upstream).or_default();
                *until_ms = now_ms.saturating_add(*remaining_ms).max(*until_ms);
            }
        }
    }

    /// Milliseconds until the upstream's pause ends; 0 if it has none.
    pub fn remaining_ms(&self, now_ms: u64, upstream: u64) -> u64 {
        self.0.get(&upstream).map_or(0, |until_ms| until_ms.saturating_sub(now_ms))
    }

    /// The current pauses, in the form that [`Pauses::extend`] takes.
    pub fn list(&self, now_ms: u64) -> Vec<(u64, u64)> {
        let current = self.0.iter().filter(|(_, until_ms)| **until_ms > now_ms);
        current.map(|(upstream, until_ms)| (*upstream, until_ms - now_ms)).collect()
    }
}

/// A node's lease of a share.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShareLease {
    share: Amounts,
    until_ms: u64,
    /// When the first of the consecutive failed requests ended.
    failing_since_ms: Option<u64>,
    has_no_home: bool,
}

impl ShareLease {
    /// Accepts the reply to the node's latest request, which was sent at `sent_ms`.
    pub fn accept(&mut self, sent_ms: u64, share: Amounts) {
        *self = Self { share, until_ms: sent_ms + SHARE_LEASE_MS, ..Self::default() };
    }

    /// Records a request without a reply. The node falls back once the home has been silent for a lease
    /// period, because other nodes may use their leases until then, or at once without `has_session`.
    pub fn record_failure(&mut self, now_ms: u64, has_session: bool) {
        let since_ms = *self.failing_since_ms.get_or_insert(now_ms);
        self.has_no_home |= !has_session || now_ms >= since_ms + SHARE_LEASE_MS;
    }

    /// The leased share, while it is valid.
    pub fn leased(&self, now_ms: u64) -> Option<Amounts> {
        (now_ms < self.until_ms).then_some(self.share)
    }

    /// The share that the node may use; `None` while it must wait for the home.
    pub fn usable(&self, now_ms: u64, fallback: Amounts) -> Option<Amounts> {
        self.leased(now_ms).or(self.has_no_home.then_some(fallback))
    }
}

/// An equal part of the budget for each of `nodes`, but at least one request at a time.
pub fn fallback_share(budget: Amounts, nodes: usize) -> Amounts {
    budget.map(|limit| (limit / nodes.max(1) as u64).max(1))
}

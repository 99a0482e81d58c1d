//! Leases shares of origin budgets while this super-node is the leader. [`crate::budget`] has the rules.
//!
//! Invariants: nothing is written to the log, and the ledger of one term is never used in another.

use std::sync::Arc;

use parking_lot::Mutex;
use shoal_proto::limits::{ADDRESS_BYTES_MAX, NAME_BYTES_MAX};
use shoal_proto::wire::v1;
use shoal_proto::{NodeId, RpcError};

use super::SuperNode;
use super::environment::SuperNodeEnv;
use crate::budget::{BudgetHome, SHARE_LEASE_MS};
use crate::ms;

/// Longest name of a budget, in bytes: a site, a slash and a registry.
const BUDGET_NAME_BYTES_MAX: usize = NAME_BYTES_MAX + 1 + ADDRESS_BYTES_MAX;

/// The latest term in which this super-node was the leader, and that term's budgets.
pub(super) type Budgets = Mutex<Option<(u64, BudgetHome)>>;

/// Starts a new ledger as soon as this super-node is elected, so that the ledger has settled by the time
/// a budget is first used.
pub(super) async fn run(node: Arc<SuperNode>) {
    let mut view = node.view();
    loop {
        node.begin_budget_term();
        if view.changed().await.is_err() {
            return;
        }
    }
}

impl SuperNode {
    /// Makes sure that the ledger is the current term's. Returns the term if this is the leader.
    fn begin_budget_term(&self) -> Option<u64> {
        let mut budgets = self.budgets.lock();
        let state = self.raft.state();
        if state.leader != Some(self.id()) {
            return None;
        }
        if budgets.as_ref().is_none_or(|(term, _)| *term != state.term) {
            *budgets = Some((state.term, BudgetHome::new(self.now_ms())));
        }
        Some(state.term)
    }

    /// Decides on the share of the node `caller`.
    ///
    /// # Errors
    /// `Retry` unless a quorum confirms that this super-node is the leader.
    pub(super) async fn lease_budget(
        &self,
        caller: NodeId,
        request: &v1::LeaseBudgetRequest,
    ) -> Result<v1::LeaseBudgetReply, RpcError> {
        if request.name.len() > BUDGET_NAME_BYTES_MAX {
            return Err(RpcError::invalid("the name of the budget is too long"));
        }
        let not_leader = || RpcError::retry("this super-node is not the leader");
        let term = self.begin_budget_term().ok_or_else(not_leader)?;
        self.raft.read_barrier(ms(SHARE_LEASE_MS / 2)).await?;
        self.begin_budget_term().ok_or_else(not_leader)?;
        let mut budgets = self.budgets.lock();
        let current = budgets.as_mut().filter(|(current, _)| *current == term);
        let (_, home) = current.ok_or_else(not_leader)?;
        let grant = home.lease(self.now_ms(), &request.name, caller, &request.into());
        grant.map(Into::into).ok_or_else(|| RpcError::retry("the request for a share is obsolete"))
    }
}

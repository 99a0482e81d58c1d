//! Simulates a node that is cloned with its disk while it runs.

use std::sync::Arc;

use super::super::raft::simulated::sleep_ms;
use super::faults::SimFaultInjector;
use super::plan::SimFault;
use super::world::FIRST_NODE_ID;

/// The host of the clone.
const CLONE: u64 = FIRST_NODE_ID + 50;
/// The invariant for a clone whose original answers.
pub(super) const REFUSED: &str = "the clone of a running node is refused";

impl SimFaultInjector {
    /// Runs a clone of `host` for a while. If the original is isolated at first, the clone is admitted
    /// while the original still has a lease.
    pub(super) async fn clone_node(&self, host: u64, isolated_ms: u64, for_ms: u64) -> bool {
        let Some(original) = self.world.cache(host) else { return false };
        let clone = original.clone_to(CLONE, self.clock(CLONE));
        if isolated_ms > 0 {
            self.begin(SimFault::Isolate { host, for_ms: isolated_ms });
        }
        self.world.add_cache(Arc::clone(&clone));
        clone.start();
        sleep_ms(for_ms).await;
        if isolated_ms == 0 && clone.memory(|soft| soft.last_session_id) != 0 {
            self.world
                .check
                .report_violation(REFUSED, format!("the clone of {host} had a session"));
        }
        clone.process().kill();
        self.world.remove_cache(CLONE);
        true
    }
}

//! Queries other nodes for purges while this node cannot update its pins. The origin does not validate
//! what a pin serves, so nothing else would stop a pin that was purged in this node's absence.
//!
//! A node that no peer answers keeps serving its pins, since they must outlast the loss of the tier.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use super::PinKeeper;

/// Pause between two rounds of queries. The first round ends before a node without a tier is ready.
const QUERY_PAUSE: Duration = Duration::from_secs(2);

impl PinKeeper {
    /// Collects the fences of some peers while this node has no session lease, or pins of a lost index.
    pub(super) async fn keep_learning_purges(self: Arc<Self>) {
        let directory = &self.setup.directory;
        let mut cursors = HashMap::new();
        loop {
            tokio::time::sleep(QUERY_PAUSE).await;
            let is_cut_off = !directory.has_session_lease() || directory.is_restoring_pins();
            if is_cut_off && directory.has_pins() {
                directory.learn_missed_purges(&mut cursors).await;
            } else if !directory.are_pins_outdated() {
                cursors.clear();
                directory.clear_missed_fences();
            }
        }
    }
}

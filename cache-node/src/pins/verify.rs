//! Verifies this node's copies on disk, and repairs damaged chunks from other nodes' copies.

use std::sync::Arc;
use std::time::Duration;

use shoal_base::backoff::Backoff;

use super::{PinKeeper, TICK};

/// Pause between two verifications of all kept objects. The first begins at the node's start.
const VERIFY_PAUSE: Duration = Duration::from_secs(6 * 3_600);
/// Average rate at which kept objects are read for verification, in bytes per second.
const VERIFY_BYTES_S: u64 = 16 * 1024 * 1024;
/// A smaller object is paced like one of this size.
const VERIFY_OBJECT_BYTES_MIN: u64 = 64 * 1024;
/// Longest pause between two repair attempts. The pause doubles while no node can supply the chunk.
const REPAIR_PAUSE_MAX: Duration = Duration::from_secs(16);

impl PinKeeper {
    /// Reads all kept objects from disk. The store drops a damaged object of one chunk, and an audit
    /// replaces it.
    pub(super) async fn keep_verifying(self: Arc<Self>) {
        loop {
            for (key, _) in self.setup.store.list_protected() {
                let bytes = self.setup.store.verify(&key).await.max(VERIFY_OBJECT_BYTES_MIN);
                tokio::time::sleep(Duration::from_millis(bytes * 1_000 / VERIFY_BYTES_S)).await;
            }
            tokio::time::sleep(VERIFY_PAUSE).await;
        }
    }

    /// Repairs the damage that verifications and readers have found. Needs no super-node.
    pub(super) async fn keep_repairing(self: Arc<Self>) {
        let mut pauses = Backoff::new(TICK, REPAIR_PAUSE_MAX);
        loop {
            tokio::time::sleep(pauses.next_pause()).await;
            let mut is_repaired = true;
            for key in self.setup.store.list_damaged() {
                Box::pin(self.setup.upkeep.mend(&key)).await;
                is_repaired &= !self.setup.store.is_damaged(&key);
            }
            if is_repaired {
                pauses.reset();
            }
        }
    }
}

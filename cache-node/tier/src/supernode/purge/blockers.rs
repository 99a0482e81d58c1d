//! Reports whether a purge would succeed now, for the status and the alert. It has no rule of its own:
//! it applies that of `witnessed` to the members and to the newest fence.

use std::sync::Arc;

use shoal_base::tasks;
use shoal_proto::wire::v1::NodeInfo;

use super::super::SuperNode;
use super::super::environment::SuperNodeEnv;
use super::witnessed::{find_down_majorities, list_names, wait_for_fence};
use crate::ms;

/// Finds the witnesses that are up, but do not confirm fences, as with a disk that hangs.
pub(in super::super) async fn watch_confirmations(node: Arc<SuperNode>) {
    let mut confirmed_position = 0;
    loop {
        tasks::next_tick(ms(node.timing.confirm_check_ms())).await;
        let position = node.index.fence_position();
        let mut stalled = Vec::new();
        if position > confirmed_position && node.in_touch() && node.find_down_blockers().is_empty()
        {
            let until_ms = node.now_ms() + node.timing.confirm_ms();
            match wait_for_fence(&*node, position, until_ms).await {
                Ok(_) => confirmed_position = position,
                Err(silent) => stalled = silent,
            }
        }
        *node.stalled_witnesses.lock() = stalled;
    }
}

impl SuperNode {
    /// The names of the nodes because of which a purge would fail; empty if it would succeed. `None` if
    /// this super-node may have missed changes of the members.
    pub fn list_purge_blockers(&self) -> Option<Vec<String>> {
        let down = self.find_down_blockers();
        let blockers = if down.is_empty() { self.stalled_witnesses.lock().clone() } else { down };
        self.in_touch().then(|| list_names(&blockers))
    }

    fn find_down_blockers(&self) -> Vec<NodeInfo> {
        find_down_majorities(&self.index, &self.list_witnesses(), |_| false)
    }
}

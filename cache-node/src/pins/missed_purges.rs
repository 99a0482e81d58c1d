//! Queries other nodes for purges while this node reaches no super-node. The origin does not validate
//! what a pin serves, so nothing else would stop a pin that was purged in this node's absence.
//!
//! A node that no peer answers keeps serving its pins, since they must outlast the loss of the tier.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use shoal_proto::NodeId;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::pin_keeper_client::PinKeeperClient;

use super::{PinKeeper, sealing_key};
use crate::membership::Member;
use crate::rpc::with_deadline;

/// Pause between two rounds of queries. The first round ends before a node without a tier is ready.
const QUERY_PAUSE: Duration = Duration::from_secs(2);
const QUERY_DEADLINE: Duration = Duration::from_secs(2);

impl PinKeeper {
    /// Collects the fences of some peers whenever this node has pins, but no session lease.
    pub(super) async fn keep_learning_purges(self: Arc<Self>) {
        let directory = &self.parts.directory;
        // Per peer, the position of the last fence that it has reported.
        let mut cursors: HashMap<NodeId, u64> = HashMap::new();
        loop {
            tokio::time::sleep(QUERY_PAUSE).await;
            if directory.has_session_lease() || !directory.has_pins() {
                cursors.clear();
                directory.clear_missed_fences();
                continue;
            }
            let (own, mut queries) = (directory.fence_position(), Vec::new());
            // Each node selects other peers, from as many zones as possible.
            for peer in directory.guess_keepers(&sealing_key(directory.node_id().0)) {
                let position = cursors.get(&peer.id).copied().unwrap_or(own);
                queries.push(self.learn_purges(peer, position));
            }
            cursors.extend(join_all(queries).await.into_iter().flatten());
        }
    }

    /// Returns the peer's new cursor, if it has reported fences. Earlier releases lack the call.
    async fn learn_purges(&self, peer: Member, after_position: u64) -> Option<(NodeId, u64)> {
        let channel = self.parts.channels.channel_to(&peer.cluster_address, &peer.name).ok()?;
        let mut client = PinKeeperClient::new(channel);
        let call = client.missed_fences(v1::MissedFencesRequest { after_position });
        let fences = with_deadline(QUERY_DEADLINE, call).await.ok()?.fences;
        self.parts.directory.add_missed_fences(&fences);
        Some((peer.id, fences.last()?.position))
    }
}

//! Defers the copies of small objects until their second request, while this node has many misses.
//! A copy costs more CPU time than the fill, and many such objects are never requested again.
//!
//! A second request on another node makes a copy by itself. The store reports a second request on
//! this node. Until then, losing this node costs the origin one small response. A restart forgets
//! deferred copies; drains and repairs copy these objects like all others.

use std::time::Duration;

use futures::StreamExt;
use shoal_proto::{NodeId, ObjectId, ObjectKey};
use shoal_swarm::Live;

use super::copies::HandoffResult;
use crate::directory::OTHERS_OBJECTS_MAX;
use crate::fetch::Fetcher;
use crate::fetch::flights::job::FlightJob;
use crate::membership::placement;
use crate::origin::RequestPriority;

/// How long a reused object waits before its holders are counted, so that a node that has just
/// pulled it is among them.
const REUSE_WAIT: Duration = Duration::from_millis(500);
/// Most copies that are requested at once.
const REQUESTS_AT_ONCE: usize = 8;

impl FlightJob {
    /// Whether the copies of a fill wait for a second request: the whole response has at most one
    /// chunk, only one client has requested it, and this node is busy. A prefetch announces further
    /// requests, so its copies are never deferred.
    pub(crate) fn should_defer_copies(&self, live: &Live) -> bool {
        self.inner.copies > 1
            && live.chunk_count().is_some_and(|count| count <= 1)
            && self.request.part().is_none()
            && self.request.priority.current() == RequestPriority::Client
            && self.flight.waiter_count()() <= 1
            && self.inner.directory.is_busy()
    }
}

impl Fetcher {
    /// Requests the deferred copies of reused objects, for as long as it is polled.
    pub async fn copy_reused_objects(self) {
        loop {
            let reused = self.inner.store.take_reused();
            tokio::time::sleep(REUSE_WAIT).await;
            for page in reused.chunks(OTHERS_OBJECTS_MAX) {
                self.copy_page(page).await;
            }
        }
    }

    /// Requests the missing copies of these objects. After a failure, the next request for the
    /// object causes another attempt.
    async fn copy_page(&self, page: &[(ObjectKey, ObjectId)]) {
        let (store, directory) = (&self.inner.store, &self.inner.directory);
        let (view, me) = (directory.view(), directory.node_id());
        let peers: Vec<_> = view.nodes_staying().map(|it| it.id).filter(|id| *id != me).collect();
        if peers.is_empty() {
            return;
        }
        let Ok(holders) = directory.find_other_holders(page).await else {
            page.iter().for_each(|(key, object)| store.watch_reuse(key, *object));
            return;
        };
        let mut requests = Vec::new();
        for ((key, object), holders) in page.iter().zip(&holders) {
            let targets = select_targets(key, &peers, holders, self.inner.copies);
            requests.extend(targets.into_iter().map(|target| (*key, *object, target)));
        }
        let request_copy = |(key, object, target): (ObjectKey, ObjectId, NodeId)| async move {
            if self.hand_off_copy(key, object, target).await == HandoffResult::Refused {
                store.watch_reuse(&key, object);
            }
        };
        futures::stream::iter(requests).for_each_concurrent(REQUESTS_AT_ONCE, request_copy).await;
    }
}

/// PURE. Selects the peers that must take a copy, so that the cluster has `copies` including this
/// node's. `holders` are the other nodes that have the object.
fn select_targets(
    key: &ObjectKey,
    peers: &[NodeId],
    holders: &[NodeId],
    copies: usize,
) -> Vec<NodeId> {
    let existing = 1 + holders.iter().filter(|holder| peers.contains(holder)).count();
    if existing >= copies {
        return Vec::new();
    }
    let lacking = peers.iter().copied().filter(|peer| !holders.contains(peer));
    placement::rank(key, lacking).into_iter().take(copies - existing).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_copies_are_requested() {
        let (key, peers) = (ObjectKey::new([7; 32]), [NodeId(1), NodeId(2)]);
        let first = placement::rank(&key, peers)[0];
        assert_eq!(select_targets(&key, &peers, &[], 1), []);
        assert_eq!(select_targets(&key, &peers, &[], 2), [first]);
        assert_eq!(select_targets(&key, &peers, &[NodeId(2)], 2), []);
        assert_eq!(select_targets(&key, &peers, &[NodeId(2)], 8), [NodeId(1)]);
        assert_eq!(select_targets(&key, &peers, &[NodeId(9)], 2), [first], "that holder drains");
    }
}

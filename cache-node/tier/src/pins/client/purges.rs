//! Notifies peers of purged pins, so that these purges still apply if all super-nodes are lost. The
//! origin does not revalidate what a pin serves, so a keeper that was absent depends on its peers.
//! Witnesses cannot do this, since they exchange the fences of one tier only. An unreachable peer
//! delays the purge of a pin by 2 s.
//!
//! Invariant: a purge succeeds only after the requesting node's mirror shows its pins as purged, unless
//! that mirror is being restored.

use std::collections::HashMap;

use futures::future::join_all;
use shoal_base::membership::Member;
use shoal_base::rpc::with_deadline;
use shoal_proto::limits::RPC_DEADLINE_MS;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::pin_keeper_client::PinKeeperClient;
use shoal_proto::{NodeId, RpcError};

use crate::directory::Directory;
use crate::ms;
use crate::pins::mirror::PinMirror;

impl Directory {
    /// Whether the mirror has pins that are not restored to the current index yet.
    pub fn is_restoring_pins(&self) -> bool {
        self.find_restore_state().is_some_and(|it| !it.is_settled)
    }

    /// Makes the mirrors of this node and of some peers show these pins as purged.
    /// Heartbeats would announce them only after the purge has returned.
    pub(crate) async fn announce_purged_pins(&self, serials: &[u64]) -> Result<(), RpcError> {
        if serials.is_empty() || self.is_restoring_pins() {
            return Ok(());
        }
        let mut announced = self.pins.announced_digest.lock().await;
        let are_purged = |pins: &PinMirror| {
            serials.iter().all(|serial| pins.rows().get(*serial).is_some_and(|it| it.is_purged))
        };
        if !self.read_pins(are_purged) {
            self.update_pins().await?;
        }
        let digest = self.read_pins(PinMirror::digest);
        if *announced != digest {
            let mut calls = Vec::new();
            for peer in self.guess_keepers(&self.any_key()) {
                calls.push(self.announce_pins(peer));
            }
            join_all(calls).await;
            // The keeper retries a failed write, and reports it. A hung disk must not block a purge.
            let _ = tokio::time::timeout(ms(RPC_DEADLINE_MS), self.save_pins()).await;
            *announced = digest;
        }
        Ok(())
    }

    /// Sends an empty query. A peer updates its mirror whenever a query's fingerprint differs from
    /// its own.
    async fn announce_pins(&self, peer: Member) -> Result<v1::KeepReply, RpcError> {
        let mut client =
            PinKeeperClient::new(self.channels.channel_to(&peer.cluster_address, &peer.name)?);
        let request = v1::KeepRequest {
            pins_fingerprint: self.pins_fingerprint(),
            purpose: v1::KeepPurpose::Count.into(),
            ..Default::default()
        };
        with_deadline(ms(RPC_DEADLINE_MS), client.keep(request)).await
    }

    /// Collects the fences of some peers. `cursors` has the last position that each has reported.
    pub async fn learn_missed_purges(&self, cursors: &mut HashMap<NodeId, u64>) {
        // A position in a new tier says nothing about the fences of the lost one.
        let own = if self.is_restoring_pins() { 0 } else { self.fence_position() };
        let mut queries = Vec::new();
        // Each node selects other peers, from as many zones as possible.
        for peer in self.guess_keepers(&self.any_key()) {
            let position = cursors.get(&peer.id).copied().unwrap_or(own);
            queries.push(self.query_fences(peer, position));
        }
        cursors.extend(join_all(queries).await.into_iter().flatten());
    }

    /// Returns the peer's new cursor, if it has reported fences. Earlier releases lack the call.
    async fn query_fences(&self, peer: Member, after_position: u64) -> Option<(NodeId, u64)> {
        let channel = self.channels.channel_to(&peer.cluster_address, &peer.name).ok()?;
        let mut client = PinKeeperClient::new(channel);
        let call = client.missed_fences(v1::MissedFencesRequest { after_position });
        let fences = with_deadline(ms(RPC_DEADLINE_MS), call).await.ok()?.fences;
        self.add_missed_fences(&fences);
        Some((peer.id, fences.last()?.position))
    }
}

//! Finds holders and fillers while no super-node answers. A key's home is then the *node* that
//! ranks first by rendezvous hashing over the last view. Home nodes know neither freshness nor purges,
//! so the caller judges every object that is found this way.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | calls home nodes, this one included |
//! | `home_node` | this node as a home |
//! | `lookup` | finds holders without taking a lease |
//! | `service` | serves `home_node` to other nodes |
//! | `table` | PURE: announced holders |

mod home_node;
mod lookup;
mod service;
mod table;
#[cfg(test)]
pub(super) mod tests;

use std::collections::HashMap;
use std::sync::Arc;

use futures::StreamExt;
use futures::future::join_all;
use shoal_proto::limits::{ANNOUNCE_CHANGES_MAX, FILL_RENEW_MS, RPC_DEADLINE_MS};
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::home_client::HomeClient;
use shoal_proto::{ErrorKind, NodeId, ObjectKey, RpcError};
use tonic::{Response, Status};

pub(super) use home_node::HomeNode;
#[cfg(test)]
pub(super) use home_node::parse_holdings;
pub use service::HomeService;

use shoal_base::membership::placement;
use shoal_base::rpc::{Channel, MESSAGE_BYTES_MAX, with_deadline};
use shoal_base::tasks::next_tick;

use super::announce::{HeldChunks, HoldingChange};
use super::leases::HOMES_NOTIFIED;
use super::{Directory, GrantedLease, Grantor};
use crate::home::{self, Home, KeyQuery};
use crate::ms;

/// Leases renewed at a time.
const RENEWED_AT_ONCE: usize = 256;
/// Home nodes that are asked for a key before this node continues without them.
const HOMES_ASKED_MAX: usize = 3;

type HomeNodeClient = HomeClient<Channel>;

impl Directory {
    /// Returns the key's home nodes in order, this one included. Nodes that just failed come last.
    fn home_nodes(&self, key: &ObjectKey) -> Vec<NodeId> {
        let view = self.view();
        let me = self.node_id();
        let others = view.nodes_up().map(|member| member.id).filter(|id| *id != me);
        self.home.avoided.move_failed_last(placement::rank(key, others.chain([me])))
    }

    /// Calls the home service of another node.
    async fn call_home<R, T>(
        &self,
        home: NodeId,
        request: R,
        call: impl AsyncFn(&mut HomeNodeClient, R) -> Result<Response<T>, Status>,
    ) -> Result<T, RpcError> {
        let unknown = || RpcError::retry("the home node has just left");
        let member = self.find_member(home).ok_or_else(unknown)?;
        let channel = self.channels.channel_to(&member.cluster_address, &member.name)?;
        let mut client = HomeClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let answer = with_deadline(ms(RPC_DEADLINE_MS), call(&mut client, request)).await;
        let failed = answer.as_ref().is_err_and(|error| error.kind == ErrorKind::Retry);
        self.home.avoided.record(home, failed);
        if failed {
            self.suspect_peer(home);
        }
        answer
    }

    /// Sends a message about a lease to the key's first home nodes. Calls `local` if the home is
    /// this node, otherwise `remote`.
    pub(super) async fn notify_home_nodes<R: Clone, T>(
        &self,
        key: &ObjectKey,
        request: &R,
        local: impl Fn(&Self, R) -> Result<T, RpcError>,
        remote: impl AsyncFn(&mut HomeNodeClient, R) -> Result<Response<T>, Status> + Copy,
    ) {
        let notified = self.home_nodes(key).into_iter().take(HOMES_NOTIFIED).map(async |home| {
            let told = if home == self.node_id() {
                local(self, request.clone())
            } else {
                self.call_home(home, request.clone(), remote).await
            };
            if let Err(error) = told {
                tracing::debug!(%home, %error, "a lease was not reported to a home node");
            }
        });
        join_all(notified).await;
    }

    /// Asks the key's home nodes who has the key, who fills it, or for the lease to fill it.
    pub(super) async fn acquire_at_home_nodes(
        &self,
        request: &v1::AcquireRequest,
    ) -> Result<v1::AcquireReply, RpcError> {
        let ask = KeyQuery::try_from(request.clone())?;
        let mut last_error = RpcError::retry("no home node");
        for home in self.home_nodes(&ask.key).into_iter().take(HOMES_ASKED_MAX) {
            let answer = if home == self.node_id() {
                home::acquire(self, &ask).await
            } else {
                self.call_home(home, request.clone(), HomeNodeClient::acquire).await
            };
            match answer {
                Ok(answer) => return Ok(answer),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    /// Reports a lease to the key's home nodes, or renews it there.
    pub(super) async fn shadow_at_home_nodes(&self, key: ObjectKey, lease: GrantedLease) {
        let request = self.shadow_request(key, lease);
        self.notify_home_nodes(&key, &request, Self::handle_shadow, HomeNodeClient::shadow).await;
    }

    /// Announces to the keys' home nodes what this node holds or no longer holds, while it reaches
    /// no super-node. Failed announcements are repeated with the next inventory.
    pub async fn announce_to_home_nodes(&self, changes: &[HoldingChange]) {
        let mut by_home: HashMap<NodeId, Vec<v1::Holding>> = HashMap::new();
        for change in changes {
            let holding = v1::Holding {
                key: change.key.to_wire(),
                object_id: change.object.to_wire(),
                // Home nodes only name holders of whole objects.
                gone: change.held != HeldChunks::All,
            };
            let home = self.home_nodes(&change.key).first().copied();
            by_home.entry(home.unwrap_or_default()).or_default().push(holding);
        }
        // As a home, this node looks into its own store.
        by_home.remove(&self.node_id());
        for (home, holdings) in by_home {
            for batch in holdings.chunks(ANNOUNCE_CHANGES_MAX) {
                let request =
                    v1::TellRequest { node_id: self.node_id().0, holdings: batch.to_vec() };
                if let Err(error) = self.call_home(home, request, HomeNodeClient::tell).await {
                    tracing::debug!(%home, %error, "holdings were not announced to a home node");
                }
            }
        }
    }

    /// Renews every lease of home nodes regularly, and removes expired ones here.
    pub(super) async fn renew_at_home_nodes(self: Arc<Self>) {
        loop {
            next_tick(ms(FILL_RENEW_MS.into())).await;
            // Many at once: a home that hangs must not delay the other leases.
            let held = futures::stream::iter(self.held_leases.granted_by(Grantor::Node));
            let renewed = held.map(|(key, lease)| self.shadow_at_home_nodes(key, lease));
            renewed.buffer_unordered(RENEWED_AT_ONCE).collect::<()>().await;
            self.leases(|now_ms, leases| leases.sweep(now_ms));
        }
    }
}

//! The fill leases that this node holds. They are kept alive at the key's first two homes. If the
//! first is lost, the second already knows the filler, and nobody asks the origin again.
//!
//! All leases of one home are renewed in one call, and all homes are called at once, so that a
//! hanging home delays no other.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use futures::StreamExt;
use futures::future::join_all;
use parking_lot::Mutex;
use shoal_base::membership::Member;
use shoal_base::rpc::with_deadline;
use shoal_base::tasks::next_tick;
use shoal_proto::limits::{FILL_LEASE_MS, FILL_RENEW_MS, RENEW_LEASES_MAX, RPC_DEADLINE_MS};
use shoal_proto::wire::v1;
use shoal_proto::{NodeId, ObjectKey};

use super::{Directory, GrantedLease, Grantor};
use crate::ms;

/// How many homes of a key know a lease: the first, and the one that takes over from it.
pub(super) const HOMES_NOTIFIED: usize = 2;
/// How long a fill waits for its second home before it starts, in milliseconds.
const SHADOW_DEADLINE_MS: u64 = 250;
/// How many leases are reported concurrently to a home that does not adopt unknown leases on
/// renewal.
const REPORTS_AT_ONCE: usize = 32;

/// A lease with its key.
type KeyedLease = (ObjectKey, GrantedLease);

/// The leases held now.
#[derive(Debug, Default)]
pub(super) struct HeldLeases(Mutex<HashMap<(ObjectKey, Grantor), GrantedLease>>);

impl HeldLeases {
    pub(super) fn insert(&self, key: ObjectKey, lease: GrantedLease) {
        self.0.lock().insert((key, lease.grantor), lease);
    }

    pub(super) fn remove(&self, key: ObjectKey, lease: GrantedLease) {
        if let Entry::Occupied(held) = self.0.lock().entry((key, lease.grantor))
            && held.get().id == lease.id
        {
            held.remove();
        }
    }

    pub(super) fn granted_by(&self, grantor: Grantor) -> Vec<(ObjectKey, GrantedLease)> {
        let held = self.0.lock();
        let granted = held.iter().filter(|((_, by), _)| *by == grantor);
        granted.map(|((key, _), lease)| (*key, *lease)).collect()
    }
}

impl Directory {
    /// Whether this node still holds the lease.
    pub fn holds_lease(&self, key: ObjectKey, lease: GrantedLease) -> bool {
        self.held_leases.0.lock().get(&(key, lease.grantor)).is_some_and(|held| held.id == lease.id)
    }

    /// Records a new lease, and reports it to the key's second home. Waits only briefly if that
    /// home is unreachable or slow.
    pub(super) async fn hold_lease(&self, key: ObjectKey, lease: GrantedLease) {
        self.held_leases.insert(key, lease);
        if let Some(second) = self.homes(&key).get(1) {
            self.shadow(second, self.shadow_request(key, lease), SHADOW_DEADLINE_MS).await;
        }
    }

    /// Removes leases whose objects were published up to `position`, and ends them at their homes.
    pub(super) async fn end_published_leases(&self, leases: Vec<KeyedLease>, position: u64) {
        leases.iter().for_each(|(key, lease)| self.held_leases.remove(*key, *lease));
        let by_home = self.group_by_home(leases);
        let ended = by_home.iter().map(|(home, leases)| {
            let request = v1::RenewRequest {
                node_id: self.config.me.node_id,
                leases: Vec::new(),
                published: leases.iter().map(lease_to_wire).collect(),
                published_position: position,
            };
            self.send_renewal(home, request)
        });
        join_all(ended).await;
    }

    /// Groups leases by the homes that know them.
    fn group_by_home(&self, leases: Vec<KeyedLease>) -> Vec<(Member, Vec<KeyedLease>)> {
        let mut by_home: HashMap<NodeId, (Member, Vec<KeyedLease>)> = HashMap::new();
        for (key, lease) in leases {
            for home in self.homes(&key).into_iter().take(HOMES_NOTIFIED) {
                let (_, leases) = by_home.entry(home.id).or_insert_with(|| (home, Vec::new()));
                leases.push((key, lease));
            }
        }
        by_home.into_values().collect()
    }

    /// Removes a lease that has ended, and reports this to the key's homes, except to one that has `ended`
    /// it already.
    pub(super) async fn end_lease(
        &self,
        key: ObjectKey,
        lease: GrantedLease,
        ended: Option<NodeId>,
    ) {
        self.held_leases.remove(key, lease);
        let request = v1::ShadowRequest { ended: true, ..self.shadow_request(key, lease) };
        let homes = self.homes(&key);
        let notified = homes.iter().take(HOMES_NOTIFIED).filter(|home| Some(home.id) != ended);
        join_all(notified.map(|home| self.shadow(home, request.clone(), RPC_DEADLINE_MS))).await;
    }

    pub(super) fn shadow_request(&self, key: ObjectKey, lease: GrantedLease) -> v1::ShadowRequest {
        v1::ShadowRequest {
            key: key.to_wire(),
            lease_id: lease.id.0,
            node_id: self.config.me.node_id,
            lease_ms: FILL_LEASE_MS,
            ended: false,
            fence_position: lease.fence_position,
        }
    }

    async fn shadow(&self, home: &Member, request: v1::ShadowRequest, deadline_ms: u64) {
        if let Some(reply) =
            self.send_on_stream(home, v1::lease_call::Call::Shadow(request.clone()))
            && !matches!(tokio::time::timeout(ms(deadline_ms), reply).await, Ok(Err(_)))
        {
            return;
        }
        let report = async {
            let mut client = self.index_client(home)?;
            with_deadline(ms(deadline_ms), client.shadow(request)).await
        };
        if let Err(error) = report.await {
            tracing::debug!(home = home.name, %error, "a lease was not reported to a home");
        }
    }

    /// Renews every lease of the tier regularly, and at once when the voters change: a home that has
    /// returned knows no lease, and would grant a second one.
    pub(super) async fn renew_leases(self: Arc<Self>) {
        let mut voters = self.voters.subscribe();
        loop {
            tokio::select! {
                () = next_tick(ms(FILL_RENEW_MS.into())) => {}
                Ok(()) = voters.changed() => {}
            }
            let by_home = self.group_by_home(self.held_leases.granted_by(Grantor::Tier));
            let renewed = by_home.iter().flat_map(|(home, leases)| {
                leases.chunks(RENEW_LEASES_MAX).map(|batch| self.renew_at(home, batch))
            });
            join_all(renewed).await;
        }
    }

    /// Renews leases at one home. A home of an older version does not adopt unknown leases with a
    /// renewal, so these are reported one by one.
    async fn renew_at(&self, home: &Member, leases: &[(ObjectKey, GrantedLease)]) {
        let renewal = v1::RenewRequest {
            node_id: self.config.me.node_id,
            leases: leases.iter().map(lease_to_wire).collect(),
            ..Default::default()
        };
        let Some(reply) = self.send_renewal(home, renewal).await else { return };
        let lost: HashSet<u64> = reply.lost.into_iter().map(|lease| lease.lease_id).collect();
        let unknown = leases.iter().filter(|(_, lease)| lost.contains(&lease.id.0));
        let request = |(key, lease): &(ObjectKey, GrantedLease)| self.shadow_request(*key, *lease);
        let reports: Vec<_> =
            unknown.map(|held| self.shadow(home, request(held), RPC_DEADLINE_MS)).collect();
        futures::stream::iter(reports).buffer_unordered(REPORTS_AT_ONCE).collect::<()>().await;
    }

    async fn send_renewal(
        &self,
        home: &Member,
        request: v1::RenewRequest,
    ) -> Option<v1::RenewReply> {
        let renewed = async {
            let mut client = self.index_client(home)?;
            with_deadline(ms(RPC_DEADLINE_MS), client.renew(request)).await
        };
        match renewed.await {
            Ok(reply) => Some(reply),
            Err(error) => {
                tracing::debug!(home = home.name, %error, "leases were not renewed or ended");
                None
            }
        }
    }
}

fn lease_to_wire((key, lease): &KeyedLease) -> v1::LeaseRef {
    v1::LeaseRef { key: key.to_wire(), lease_id: lease.id.0, fence_position: lease.fence_position }
}

//! The batched publications of a busy node, and the check that a lease outlasts its publication.
//!
//! The node sends a batch to the home of its first key, which need not be a home of the others. It
//! then ends the leases at the first two homes of each key. After a failure, each fill publishes
//! its object by itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use shoal_proto::limits::{RPC_DEADLINE_MS, WRITE_DEADLINE_MS};
use shoal_proto::wire::v1;
use tokio::sync::oneshot;

use super::super::batched;
use super::cache::SimNode;
use super::node::SimSuperNode;
use super::planted::PlantedBug;
use super::world::number_of;
use crate::home::LeaseClaim;

/// The invariant that a home ends a lease only after it has applied the publication.
pub(super) const LEASE_OUTLASTS: &str = "a lease outlasts its publication";

/// How long a batch collects publications, in milliseconds.
const GATHER_MS: u64 = 800;
/// Objects that are fresh for less than this many milliseconds are not batched.
const FRESH_MS_MIN: u64 = 4_000;

/// A head, and the lease that its publication ends.
type SimPublication = (LeaseClaim, v1::IndexHead);

/// The next batch, with the fills that wait for whether their object is current.
pub(super) type SimBatch = Vec<(SimPublication, oneshot::Sender<bool>)>;

impl SimNode {
    /// Publishes an object with the next batch, and ends its lease. Returns whether the object is
    /// current, or `None` if the caller must publish it by itself.
    pub(super) async fn publish_in_batch(
        self: &Arc<Self>,
        lease: LeaseClaim,
        head: &v1::IndexHead,
    ) -> Option<bool> {
        let is_short_lived = head.fresh_until_ms < self.unix_ms() + FRESH_MS_MIN;
        if !self.world.plan.has_busy_nodes() || lease.id.0 == 0 || is_short_lived {
            return None;
        }
        let (current, reply) = oneshot::channel();
        let is_first = self.memory(|soft| {
            soft.batch.push(((lease, head.clone()), current));
            soft.batch.len() == 1
        });
        if is_first {
            self.process().spawn(Arc::clone(self).send_batch());
        }
        reply.await.ok()
    }

    async fn send_batch(self: Arc<Self>) {
        self.clock.sleep(GATHER_MS).await;
        let batch = self.memory(|soft| std::mem::take(&mut soft.batch));
        let (publications, waiting): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        let Some(reply) = self.commit_batch(&publications).await else { return };
        let leases: Vec<_> = publications.iter().map(|(lease, _)| *lease).collect();
        self.world.trace_event(format_args!("{} publishes a batch of {}", self.id, leases.len()));
        self.end_published_leases(&leases, reply.position).await;
        let current = [vec![reply.current], reply.more_current].concat();
        for (fill, is_current) in waiting.into_iter().zip(current) {
            // The fill ends only with its process.
            let _ = fill.send(is_current);
        }
    }

    async fn commit_batch(&self, publications: &[SimPublication]) -> Option<v1::PublishReply> {
        let (first, _) = publications.first()?;
        for home in self.homes(number_of(&first.key)) {
            let publications = publications.to_vec();
            let publish = move |node: Arc<SimSuperNode>| node.publish_batch(publications.clone());
            let route = (self.id, home);
            let reply = self.world.call_super_node(route, WRITE_DEADLINE_MS, publish).await;
            if reply.is_some() {
                return reply;
            }
        }
        None
    }

    async fn end_published_leases(&self, leases: &[LeaseClaim], position: u64) {
        let mut by_home: BTreeMap<u64, Vec<LeaseClaim>> = BTreeMap::new();
        for lease in leases {
            let key = number_of(&lease.key);
            self.world.fills.record_fill_end(key, self.id, lease.id);
            for home in self.homes(key).into_iter().take(2) {
                by_home.entry(home).or_default().push(*lease);
            }
        }
        let mut calls = Vec::new();
        for (home, leases) in by_home {
            let end = move |node: Arc<SimSuperNode>| node.end_leases(leases.clone(), position);
            calls.push(self.world.call_super_node((self.id, home), RPC_DEADLINE_MS, end));
        }
        futures::future::join_all(calls).await;
        // Until here, followers are served, and probes find the fills.
        self.memory(|soft| soft.held.retain(|key, _| leases.iter().all(|it| it.key != *key)));
    }
}

impl SimSuperNode {
    /// Handles a batch of publications.
    async fn publish_batch(
        self: Arc<Self>,
        publications: Vec<SimPublication>,
    ) -> Option<v1::PublishReply> {
        let mut published = Vec::new();
        for (lease, head) in publications {
            published.push(self.publish_head(lease, head));
        }
        batched::publish_all(published).await.ok()
    }

    /// Handles the report that the objects of these leases were published up to `position`.
    async fn end_leases(self: Arc<Self>, leases: Vec<LeaseClaim>, position: u64) -> Option<()> {
        let is_hasty = self.world.is_planted(PlantedBug::LeaseEndedBeforeApplied);
        batched::end_leases(&*self, &leases, if is_hasty { 0 } else { position }).await.ok()?;
        let applied = self.index.digest().position;
        if applied < position {
            let what = format!("{} ends leases at position {applied}, before {position}", self.id);
            self.world.check.report_violation(LEASE_OUTLASTS, what);
        }
        leases.into_iter().for_each(|lease| self.world.fills.record_lease_end(&self, lease));
        Some(())
    }
}

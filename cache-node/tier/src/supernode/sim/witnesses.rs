//! Simulates witnesses and peer leases over the production state, with the faults that test them.
//!
//! The history of purges checks that a successful purge is true. [`SERVES`] checks the other promise.

use std::sync::Arc;

use futures::future::{join, join_all};
use shoal_proto::wire::v1;

use super::super::raft::simulated::{now_us, sleep_ms};
use super::super::since::Since;
use super::super::witness_changes;
use super::cache::SimNode;
use super::faults::SimFaultInjector;
use super::node::SimSuperNode;
use super::plan::{FAULTS_UNTIL_MS, SimAccident, SimFault, SimPlan};
use super::planted::PlantedBug;
use super::rng::SimRng;
use super::world::{FIRST_NODE_ID, TIMING};

/// The invariant while the tier is down and most nodes reach each other.
pub(super) const SERVES: &str = "nodes serve without the tier";
/// Deadline of a query to a witness, in milliseconds.
const CONSULT_MS: u64 = 600;
/// How long a write to a node's disk takes, in milliseconds.
const SAVE_MS: u64 = 5;
/// How long a restarted node may take to serve again, in milliseconds.
const RECOVERY_MS: u64 = 1_500;
/// Interval between checks of [`SERVES`], in milliseconds.
const CHECK_MS: u64 = 50;

impl SimPlan {
    /// Stops the whole tier for long, or cuts groups of nodes off while others join and restart.
    pub(super) fn add_witness_faults(&mut self) {
        let mut rng = SimRng::new(self.seed).fork("witnesses", 0);
        self.caches = rng.pick(&[1, 2, 3, 3, 3, 4, 5]);
        self.supers = self.supers.min(3);
        self.purge_every_ms = 600;
        if rng.one_in(4) {
            self.faults
                .push((rng.between((6_000, 9_000)), SimFault::Accident(SimAccident::LongOutage)));
            return;
        }
        let mut nodes: Vec<u64> = (FIRST_NODE_ID..FIRST_NODE_ID + self.caches).collect();
        let mut at_ms = rng.between((2_000, 5_000));
        while at_ms < FAULTS_UNTIL_MS {
            let group: Vec<u64> = nodes.iter().copied().filter(|_| !rng.one_in(3)).collect();
            let for_ms = rng.between((2_000, 9_000));
            for host in group.iter().copied() {
                if rng.one_in(3) {
                    self.faults.push((
                        at_ms + rng.below(for_ms),
                        SimFault::Kill { host, for_ms: rng.between((50, 800)) },
                    ));
                }
                if rng.one_in(4) {
                    // It stays behind with the last votes, when the others return to the tier.
                    self.faults.push((at_ms + for_ms, SimFault::Isolate { host, for_ms: 4_000 }));
                }
            }
            let joining = if nodes.len() < 6 { rng.pick(&[0, 0, 1, 3]) } else { 0 };
            for _ in 0..joining {
                let id = FIRST_NODE_ID + nodes.len() as u64;
                nodes.push(id);
                self.faults.push((at_ms + rng.below(1_000), SimFault::AddNode { id }));
            }
            let mut from: Vec<u64> = (1..=self.supers).collect();
            if !rng.one_in(3) {
                from.extend(nodes.iter().filter(|id| !group.contains(id)));
            }
            self.faults.push((at_ms, SimFault::CutOffNodes { group, from, for_ms }));
            if self.supers == 1 && at_ms.is_multiple_of(2) {
                // The group keeps its leases from a process that no longer knows them.
                self.faults.push((at_ms, SimFault::Kill { host: 1, for_ms: 50 }));
            }
            at_ms += rng.between((for_ms / 2, for_ms + 4_000));
        }
        self.faults.retain(|(at_ms, _)| *at_ms < FAULTS_UNTIL_MS);
    }
}

impl SimFaultInjector {
    /// Starts a node with an empty disk.
    pub(super) fn add_node(&self, id: u64) {
        let node = SimNode::new(&self.world, id, self.clock(id));
        self.world.add_cache(Arc::clone(&node));
        node.start();
    }

    /// Stops a minority of the nodes, which then miss purges, and later the tier. The other nodes must
    /// serve without a pause. Then all nodes restart, and all must serve.
    pub(super) async fn stop_tier_for_long(&self) -> bool {
        let nodes = self.world.caches();
        let (minority, majority) = nodes.split_at((nodes.len() - 1) / 2);
        let kill = |node: &Arc<SimNode>| {
            node.process().kill();
            self.world.fills.record_node_loss(node.id);
        };
        minority.iter().for_each(kill);
        sleep_ms(RECOVERY_MS).await;
        let stopped = self.super_ids();
        for id in &stopped {
            self.stop(*id, true);
        }
        self.expect_hits(majority).await;
        majority.iter().for_each(kill);
        nodes.iter().for_each(SimNode::start);
        sleep_ms(RECOVERY_MS).await;
        self.expect_hits(&nodes).await;
        for id in stopped {
            self.restart(id).await;
        }
        true
    }

    /// Checks for two leases that these nodes serve their fresh objects without a call.
    async fn expect_hits(&self, nodes: &[Arc<SimNode>]) {
        let until_us = now_us() + 2 * TIMING.lease_ms() * 1_000;
        let withholds = |node: &SimNode, key| {
            node.stored(key).is_some_and(|object| node.is_current(&object))
                && node.local(key).is_none()
        };
        while now_us() < until_us {
            self.world.fills.record_disturbance();
            if let Some(node) =
                nodes.iter().find(|it| (0..self.world.plan.keys).any(|key| withholds(it, key)))
            {
                return self.world.check.report_violation(SERVES, format!("{} does not", node.id));
            }
            sleep_ms(CHECK_MS).await;
        }
    }
}

impl SimSuperNode {
    pub(super) async fn change_witnesses(self: Arc<Self>) {
        let mut down = Since::default();
        loop {
            self.clock.sleep(TIMING.sweep_every_ms()).await;
            drop(witness_changes::step(&*self, &mut down).await);
        }
    }
}

impl SimNode {
    /// Whether it has a session lease or a peer lease.
    pub(super) fn knows_all_purges(&self) -> bool {
        let now_ms = self.clock.mono_ms();
        self.lease_holds() || now_ms < self.memory(|soft| soft.witness.lease_until_ms(now_ms))
    }

    fn session_left_ms(&self) -> u64 {
        self.memory(|soft| soft.lease_until_ms).saturating_sub(self.clock.mono_ms())
    }

    pub(super) async fn keep_peer_lease(self: Arc<Self>) {
        loop {
            let left_ms = self.session_left_ms();
            let mut calls = Vec::new();
            if self.memory(|soft| soft.witness.is_failing(left_ms)) {
                let witnesses = self.memory(|soft| soft.witness.witnesses().to_vec());
                let peers = witnesses.iter().map(|it| it.node_id).filter(|id| *id != self.member);
                calls.extend(peers.map(|peer| self.consult(peer)));
            }
            join(join_all(calls), self.clock.sleep(TIMING.heartbeat_ms.into())).await;
        }
    }

    async fn consult(self: &Arc<Self>, peer: u64) {
        let sent_ms = self.clock.mono_ms();
        let position = self.fence_position();
        let answer = move |node: Arc<Self>| async move {
            let is_late =
                node.world.is_planted(PlantedBug::VotesOnlyAfterExpiry) && node.lease_holds();
            let left_ms = if is_late { u64::MAX } else { node.session_left_ms() };
            let reply =
                node.memory(|soft| soft.witness.answer(node.clock.mono_ms(), left_ms, position));
            Some(v1::ConsultReply { mark: node.disk(|disk| disk.log_mark), ..reply })
        };
        if let Some(reply) = self.world.call_node((self.id, peer), CONSULT_MS, answer).await
            && reply.known.as_ref().is_some_and(|it| it.tier == self.followed())
            && let Some(batch) =
                self.memory(|soft| soft.witness.record_reply(sent_ms, peer, &reply))
        {
            self.apply_fences(&batch);
            self.save_and_confirm();
        }
    }

    pub(super) fn followed(&self) -> Option<v1::TierIdentity> {
        self.disk(|disk| disk.tier).map(Into::into)
    }

    /// Applies what the session has delivered. Returns the position that it may acknowledge.
    pub(super) fn receive_fences(self: &Arc<Self>, batch: &v1::FenceBatch) -> u64 {
        let tier = self.followed();
        self.memory(|soft| soft.witness.apply_batch(tier, batch));
        self.save_and_confirm();
        self.apply_fences(batch)
    }

    fn save_and_confirm(self: &Arc<Self>) {
        let Some((confirmation, at_ms)) = self.memory(|soft| soft.witness.prepare_confirmation())
        else {
            return;
        };
        let node = Arc::clone(self);
        self.process().spawn(async move {
            node.clock.sleep(SAVE_MS).await;
            let mut known = node.memory(|soft| soft.witness.describe_after(0));
            if node.world.is_planted(PlantedBug::FencesNotSaved) {
                known = v1::KnownPurges { position: 0, fences: Vec::new(), ..known };
            }
            if !node.world.is_planted(PlantedBug::WitnessesNotSaved) {
                node.disk(|disk| disk.known = vec![known]);
            }
            if !node.world.is_planted(PlantedBug::ConfirmedDespiteVotes) {
                node.clock.sleep(at_ms.saturating_sub(node.clock.mono_ms())).await;
            }
            let session = node.memory(|soft| {
                soft.confirmed.fence_position =
                    soft.confirmed.fence_position.max(confirmation.fence_position);
                soft.confirmed.list_position =
                    soft.confirmed.list_position.max(confirmation.list_position);
                soft.session.as_ref()?.upgrade()
            });
            if let Some(session) = session {
                drop(session.send((now_us(), node.build_confirmation())).await);
            }
        });
    }

    pub(super) fn build_confirmation(&self) -> v1::session_up::Event {
        let confirmed = Some(self.memory(|soft| soft.confirmed));
        v1::session_up::Event::FenceAck(v1::FenceAck { position: 0, confirmed })
    }
}

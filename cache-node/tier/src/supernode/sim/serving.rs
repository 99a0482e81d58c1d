//! The request handlers of a simulated super-node. They run the production code for homes,
//! sessions, purges and lookups; this file connects it to the simulated network and plants bugs.

use std::collections::BTreeMap;
use std::sync::Arc;

use shoal_base::membership::Member;
use shoal_base::membership::tier::TierId;
use shoal_proto::limits::RPC_DEADLINE_MS;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::command::Command;
use shoal_proto::wire::v1::session_down::Event as Down;
use shoal_proto::wire::v1::session_up::Event as Up;
use shoal_proto::{ErrorKind, LeaseId, NodeId, ObjectId, RpcError};
use tokio::sync::mpsc;

use super::super::batch::CommandOutcome;
use super::super::environment::SuperNodeEnv;
use super::super::index::{Holding, Index};
use super::super::ledger::{FenceAckState, NewSession, SessionLedger};
use super::super::purge::{self, Absences, UnfencedWrites};
use super::super::raft::simulated::{RaftFacts, sleep_ms, within_ms};
use super::super::raft::{ReadUrgency, TierState};
use super::super::session_sender::{Outbox, SessionSender, is_assigned, register_session};
use super::super::timing::Timing;
use super::super::{clones, lookup, registration};
use super::net::StreamEnd;
use super::node::SimSuperNode;
use super::planted::PlantedBug;
use super::world::{TIMING, number_of};
use crate::fences::FenceRule;
use crate::home::{
    self, HolderLookup, Home, KeyQuery, LeaseAnswer, LeaseClaim, LeaseDecision, LeaseTable,
};

/// Most events that are queued for one session.
const EVENTS_MAX: usize = 64;
/// How long a filler may take to answer a probe, in milliseconds.
const PROBE_DEADLINE_MS: u64 = 300;
/// Interval between checks for acknowledgements, in milliseconds.
const ACK_POLL_MS: u64 = 20;

/// An event of a session.
#[expect(clippy::large_enum_variant, reason = "few wait at a time")]
pub(super) enum SimSessionEvent {
    Up(Up),
    /// The member's side ended.
    Gone,
    /// Something was applied.
    Applied,
    /// A newer session of the member began.
    Superseded,
}

fn retry(what: &str) -> RpcError {
    RpcError::new(ErrorKind::Retry, what)
}

impl Outbox for StreamEnd<Down, Up> {
    async fn send(&self, event: Down) -> Result<(), RpcError> {
        if Self::send(self, event).await { Ok(()) } else { Err(retry("the member is gone")) }
    }
}

impl SimSuperNode {
    /// Serves one session, from its hello to its end.
    pub(super) async fn session(self: Arc<Self>, mut end: StreamEnd<Down, Up>) {
        let Some(Some(Up::Hello(hello))) = within_ms(RPC_DEADLINE_MS, end.down.recv()).await else {
            return;
        };
        let Some(info) = hello.node.clone() else { return };
        let known = hello.tier.map(TierId::from);
        if self.tier.admits(known.as_ref(), hello.fence_position).is_err() {
            self.world.trace_event(format_args!("{} refuses {}", self.id, info.node_id));
            return;
        }
        if !self.until_in_touch().await || !self.has_entries_seen_by(&hello).await {
            return;
        }
        if !self.world.is_planted(PlantedBug::CloneAdmitted)
            && clones::check_hello(&*self, &hello).await.is_err()
        {
            self.world.trace_event(format_args!("{} refuses a second {}", self.id, info.node_id));
            return;
        }
        let is_confused = self.world.is_planted(PlantedBug::CloneAcksForBoth);
        let opened = NewSession {
            instance: if is_confused { 0 } else { clones::read_instance(&hello) },
            session_id: self.world.next_number(),
            node: NodeId(info.node_id),
            is_super_node: false,
            fence_position: hello.fence_position,
        };
        let id = opened.session_id;
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let now_ms = self.now_ms();
        let superseded = self.ledger(|ledger| ledger.open(now_ms, opened));
        for old in superseded.iter().filter_map(|id| self.sessions.lock().get(id).cloned()) {
            drop(old.try_send(SimSessionEvent::Superseded));
        }
        self.sessions.lock().insert(id, sender.clone());
        // Messages from the member go through the same queue as local events.
        let mut up = std::mem::replace(&mut end.down, mpsc::channel(1).1);
        self.process.spawn(async move {
            while let Some(event) = up.recv().await {
                if sender.send(SimSessionEvent::Up(event)).await.is_err() {
                    return;
                }
            }
            drop(sender.send(SimSessionEvent::Gone).await);
        });
        let line = SessionSender::new(&*self, end, opened, &hello);
        drop(self.serve_events(&info, line, events).await);
        let now_ms = self.now_ms();
        self.ledger(|ledger| ledger.close(now_ms, id, false));
        self.sessions.lock().remove(&id);
    }

    async fn serve_events(
        &self,
        info: &v1::NodeInfo,
        mut line: SessionSender<'_, Self, StreamEnd<Down, Up>>,
        mut events: mpsc::Receiver<SimSessionEvent>,
    ) -> Result<(), RpcError> {
        let opened = line.opened;
        register_session(self, info, opened.session_id).await?.ok_or_else(|| retry("refused"))?;
        line.welcome(false).await?;
        self.world.trace_event(format_args!("{} welcomes {}", self.id, opened.node.0));
        line.send_updates().await?;
        loop {
            let event = within_ms(TIMING.lease_ms(), events.recv()).await.flatten();
            match event.ok_or_else(|| retry("silence"))? {
                SimSessionEvent::Gone
                | SimSessionEvent::Superseded
                | SimSessionEvent::Up(Up::Hello(_)) => return Ok(()),
                // No simulated client waits for this acknowledgement.
                SimSessionEvent::Up(Up::SitesAck(_)) => {}
                SimSessionEvent::Up(Up::FenceAck(ack)) => {
                    self.ledger(|ledger| ledger.receive_ack(opened.session_id, ack));
                }
                SimSessionEvent::Up(Up::Heartbeat(beat)) => {
                    if line.answer_heartbeat(beat.sequence).await? {
                        line.send_view(&self.current_view()).await?;
                    }
                }
                SimSessionEvent::Applied
                    if is_assigned(&self.index, opened.node, opened.session_id) => {}
                SimSessionEvent::Applied => return Ok(()),
            }
            line.send_updates().await?;
        }
    }

    /// Handles a node's request for a key.
    pub(super) async fn acquire(
        self: Arc<Self>,
        ask: KeyQuery,
        known: u64,
    ) -> Option<v1::AcquireReply> {
        if !self.until_in_touch().await || !self.is_known(ask.node).await {
            return None;
        }
        // The answer must reflect every fence that the node knows.
        if !self.raft.wait_applied(known, RPC_DEADLINE_MS / 2).await {
            return None;
        }
        home::acquire(&*self, &ask).await.ok()
    }

    /// Whether a node is a member. Its session may have begun elsewhere a moment ago.
    async fn is_known(&self, id: NodeId) -> bool {
        let known = || self.index.member(id).is_some();
        known() || (self.read_barrier(RPC_DEADLINE_MS / 2).await.is_ok() && known())
    }

    /// Handles a filler's report or renewal of a lease.
    pub(super) fn shadow(&self, lease: LeaseClaim, began: Option<u64>) {
        let forgets = self.world.is_planted(PlantedBug::ShadowForgotten);
        let noted = self.leases(|now_ms, leases| {
            if forgets {
                leases.renew(now_ms, lease) && leases.shadow(now_ms, lease, began)
            } else {
                leases.shadow(now_ms, lease, began)
            }
        });
        if noted || forgets {
            self.world.fills.record_shadow(self, lease, began);
        }
    }

    /// Handles a filler's release of its lease.
    pub(super) fn release(&self, lease: LeaseClaim) {
        self.leases(|now_ms, leases| leases.release(now_ms, lease, 0, 0));
        self.world.fills.record_lease_end(self, lease);
    }

    /// Publishes a filler's object. Returns whether the object is current.
    pub(super) async fn publish(
        self: Arc<Self>,
        lease: LeaseClaim,
        head: v1::IndexHead,
    ) -> Option<bool> {
        self.publish_head(lease, head).await.ok().map(|reply| reply.current)
    }

    /// Publishes one object of a request.
    pub(super) async fn publish_head(
        &self,
        lease: LeaseClaim,
        head: v1::IndexHead,
    ) -> Result<v1::PublishReply, RpcError> {
        let known = self.index.head(&lease.key).map_err(RpcError::bug)?;
        let reply = lookup::publish(self, lease, known, head).await?;
        self.world.fills.record_lease_end(self, lease);
        Ok(reply)
    }

    /// Purges, and waits until no node can serve the covered objects. Returns the fence's position.
    pub(super) async fn purge(self: Arc<Self>, matcher: v1::FenceMatcher) -> Option<u64> {
        let fenced = FenceRule::try_from(&matcher).ok()?;
        let position = purge::purge(&*self, &fenced, 0).await.ok()?.position;
        let node = Arc::clone(&self);
        let event = Command::RecordHistory(position.to_string().into());
        self.process.spawn(async move { node.submit(event).await });
        Some(position)
    }

    /// Whether this process has not registered yet, so that it refuses writes.
    pub(super) fn is_starting(&self) -> bool {
        self.touched_ms.lock().is_none() && !registration::is_registered(self)
    }

    /// A linearizable read of all sites.
    pub(super) async fn read_sites(self: Arc<Self>) -> Option<v1::SiteTable> {
        let stale = self.world.is_planted(PlantedBug::StaleRead);
        let read = stale || self.read_barrier(RPC_DEADLINE_MS).await.is_ok();
        read.then(|| self.index.sites())
    }

    /// A linearizable read: what one node has of an object.
    pub(super) async fn read_holding(
        self: Arc<Self>,
        object: ObjectId,
        node: NodeId,
    ) -> Option<Option<Holding>> {
        let stale = self.world.is_planted(PlantedBug::StaleRead);
        if !stale && self.read_barrier(RPC_DEADLINE_MS).await.is_err() {
            return None;
        }
        let holders = self.index.holders(&object).ok()?;
        Some(holders.into_iter().find(|(id, _)| *id == node).map(|(_, holding)| holding))
    }
}

impl Home for SimSuperNode {
    async fn find(&self, ask: &KeyQuery) -> Result<HolderLookup, RpcError> {
        let is_live = |node| {
            let session = self.index.find_session(node);
            session.is_some_and(|id| !self.ledger(|ledger| ledger.has_ended(id)))
        };
        lookup::find(&self.index, ask, self.clock.wall_ms(), is_live)
    }

    fn leases<T>(&self, use_leases: impl FnOnce(u64, &mut LeaseTable) -> T) -> T {
        use_leases(self.now_ms(), &mut self.leases.lock())
    }

    fn new_lease_id(&self) -> Result<LeaseId, RpcError> {
        Ok(LeaseId(self.world.next_number()))
    }

    fn lease_ms(&self) -> u32 {
        TIMING.fill_lease_ms
    }

    fn known_fence(&self) -> u64 {
        self.index.fence_position()
    }

    fn find_member(&self, id: NodeId) -> Option<Member> {
        self.index.member(id)
    }

    async fn probe(&self, filler: LeaseClaim) -> bool {
        let ping = move |cache: Arc<super::cache::SimNode>| async move {
            Some(cache.holds(&filler.key, filler.id))
        };
        let route = (self.id, filler.node.0);
        let fills = self.world.call_node(route, PROBE_DEADLINE_MS, ping).await.unwrap_or(false);
        if !fills {
            self.world.fills.record_lease_end(self, filler);
        }
        fills
    }

    fn on_decision(&self, ask: &KeyQuery, decision: &LeaseDecision) {
        let key = number_of(&ask.key);
        let requester = ask.node.0;
        let since = ask.since;
        let answer = decision.answer;
        let event =
            format_args!("{} answers {requester} for key {key} since {since}: {answer:?}", self.id);
        self.world.trace_event(event);
        self.world.fills.record_request(self, ask);
        if let LeaseAnswer::Fill(lease) = answer {
            self.world.fills.record_grant(self, ask, lease, decision);
        }
    }

    fn withdraw(&self, lease: LeaseClaim) {
        self.leases(|_, leases| leases.end(lease));
        self.world.fills.record_lease_end(self, lease);
    }
}

impl SuperNodeEnv for SimSuperNode {
    fn info(&self) -> &v1::NodeInfo {
        &self.info
    }

    fn incarnation(&self) -> u64 {
        self.number
    }

    fn tier_id(&self) -> Option<TierId> {
        Some(self.tier)
    }

    fn timing(&self) -> Timing {
        TIMING
    }

    fn wall_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    fn now_ms(&self) -> u64 {
        self.clock.mono_ms().saturating_sub(self.started_ms)
    }

    async fn sleep(&self, ms: u64) {
        self.clock.sleep(ms).await;
    }

    fn index(&self) -> &Index {
        &self.index
    }

    fn tier_state(&self) -> TierState {
        let RaftFacts { leader, term, applied, configs, .. } = self.raft.facts();
        let voters = configs.iter().flatten().map(|id| NodeId(*id)).collect();
        let leader = leader.map(NodeId);
        TierState { leader, term, applied, voters, ..Default::default() }
    }

    fn ledger<T>(&self, use_ledger: impl FnOnce(&mut SessionLedger) -> T) -> T {
        use_ledger(&mut self.ledger.lock())
    }

    fn absences<T>(&self, use_absences: impl FnOnce(&mut Absences) -> T) -> T {
        use_absences(&mut self.absences.lock())
    }

    fn unfenced_writes<T>(&self, use_writes: impl FnOnce(&mut UnfencedWrites) -> T) -> T {
        use_writes(&mut self.unfenced_writes.lock())
    }

    async fn commit(&self, command: Command) -> Result<CommandOutcome, RpcError> {
        if self.is_starting() && !matches!(command, Command::PutMember(_)) {
            return Err(retry("not registered yet"));
        }
        let result = self.submit(command).await;
        let (position, reply) = result.ok_or_else(|| retry("the outcome is unknown"))?;
        Ok(CommandOutcome { position, reply })
    }

    async fn wait_applied(&self, position: u64, deadline_ms: u64) -> Result<(), RpcError> {
        let applied = self.raft.wait_applied(position, deadline_ms).await;
        applied.then_some(()).ok_or_else(|| retry("not applied in time"))
    }

    async fn read_barrier_with(
        &self,
        urgency: ReadUrgency,
        deadline_ms: u64,
    ) -> Result<(), RpcError> {
        let position = self.read_position(urgency, deadline_ms).await;
        let position = position.ok_or_else(|| retry("no leader"))?;
        self.wait_applied(position, deadline_ms).await
    }

    fn mark_in_touch(&self, at_ms: u64) {
        *self.touched_ms.lock() = Some(at_ms);
    }

    fn in_touch_at_ms(&self) -> Option<u64> {
        *self.touched_ms.lock()
    }

    fn in_touch(&self) -> bool {
        self.touched_ms.lock().is_some_and(|at| self.now_ms() < at + TIMING.in_touch_ms())
    }

    fn is_leader(&self) -> bool {
        self.raft.facts().leader == Some(self.id)
    }

    fn is_responsive(&self, id: NodeId) -> bool {
        let silent_ms = self.raft.facts().silent_ms.get(&id.0).copied().flatten();
        silent_ms.is_some_and(|ms| ms < TIMING.in_touch_ms())
    }

    fn fence_acks(&self, position: u64) -> (BTreeMap<NodeId, FenceAckState>, u64) {
        let now_ms = self.now_ms();
        let debts = |ledger: &mut SessionLedger| {
            (ledger.fence_acks(now_ms, position), ledger.former_until_ms())
        };
        let (mut debts, mut former_until_ms) = self.ledger(debts);
        if self.world.is_planted(PlantedBug::PurgeForgetsOne) {
            debts.pop_last();
        }
        if self.world.is_planted(PlantedBug::PurgeForgetsFormer) {
            former_until_ms = 0;
        }
        (debts, former_until_ms)
    }

    fn list_witnesses(&self) -> Vec<Vec<v1::NodeInfo>> {
        let mut lists = self.index.list_witnesses();
        match self.world.planted {
            Some(PlantedBug::PurgeWithoutWitnesses) => lists.clear(),
            Some(PlantedBug::NewNodesOutvote) => lists.truncate(1),
            _ => {}
        }
        lists
    }

    async fn poll_after_acks<T: Send>(&self, mut look: impl FnMut() -> Option<T> + Send) -> T {
        loop {
            match look() {
                Some(found) => return found,
                None => sleep_ms(ACK_POLL_MS).await,
            }
        }
    }

    async fn identify(&self, member: &Member) -> Option<v1::IdentifyReply> {
        let host = member.cluster_address.strip_prefix('n')?.split(':').next()?.parse().ok()?;
        let identify = |cache: Arc<super::cache::SimNode>| async move {
            Some(v1::IdentifyReply { name: cache.node_info().name, instance: cache.id })
        };
        self.world.call_node((self.id, host), PROBE_DEADLINE_MS, identify).await
    }

    async fn request_confirmation(
        &self,
        other: &Member,
        position: u64,
        deadline_ms: u64,
    ) -> Result<v1::FencesAckedReply, RpcError> {
        if position > 0 && self.world.is_planted(PlantedBug::PurgeWithoutOthers) {
            return Ok(v1::FencesAckedReply::default());
        }
        let ask = move |node: Arc<Self>| async move { purge::confirm(&*node, position).await.ok() };
        let reply = self.world.call_super_node((self.id, other.id.0), deadline_ms, ask).await;
        reply.ok_or_else(|| retry("no answer"))
    }
}

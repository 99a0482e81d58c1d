//! A simulated node. It keeps a session with the tier, measures its lease by its own clock, applies
//! fences, and serves its objects while its lease is valid.
//!
//! Invariants: the lease begins when the answered heartbeat was sent; without a lease every object
//! is stale; an object is never served to requests that arrive after this node received a fence
//! that covers it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use shoal_base::clock::SteadyClock;
use shoal_base::membership::changes::ViewChanges;
use shoal_base::membership::tier::TierId;
use shoal_base::membership::{ClusterView, Role};
use shoal_proto::limits::RPC_DEADLINE_MS;
use shoal_proto::manifest::Freshness;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::session_down::Event as Down;
use shoal_proto::wire::v1::session_up::Event as Up;
use shoal_proto::{LeaseId, ManifestId, NodeId, ObjectId, ObjectKey};
use tokio::sync::{mpsc, oneshot};

use super::super::raft::simulated::{SimProcess, within_ms};
use super::batches::SimBatch;
use super::net::StreamEnd;
use super::node::info;
use super::planted::PlantedBug;
use super::world::{SimClock, SimWorld, TIMING, with_subject};
use crate::fences::table::FenceTable;
use crate::fences::{FenceSubject, FenceVerdict};
use crate::witnesses::state::WitnessState;

/// Heartbeats without an answer before another super-node is tried.
const UNANSWERED_MAX: usize = 4;
/// Pause after every known super-node has failed, in milliseconds.
const ROUND_PAUSE_MS: u64 = 200;
/// Interval between sweeps for purged objects, in milliseconds.
const PASS_EVERY_MS: u64 = 1_000;

/// A stored object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SimObject {
    pub(super) key: u8,
    pub(super) version: u64,
    pub(super) fence_position: u64,
    /// Measured by the clock of the node that holds the object.
    pub(super) freshness: Freshness,
    /// When the origin sent it, in virtual microseconds.
    pub(super) created_us: u64,
    /// When the origin or the tier was last queried for the object, in virtual microseconds.
    pub(super) asked_us: u64,
}

impl SimObject {
    /// The object's id, derived from its content.
    pub(super) fn id(&self) -> ObjectId {
        let name = [u64::from(self.key).to_le_bytes(), self.version.to_le_bytes()].concat();
        ObjectId::new(*blake3::hash(&name).as_bytes())
    }

    /// The manifest's id, which also depends on the freshness and the fence position.
    pub(super) fn manifest(&self) -> ManifestId {
        let facts = [self.fence_position, self.freshness.fresh_until_ms()];
        let facts = facts.map(u64::to_le_bytes).concat();
        let name = [self.id().as_bytes().as_slice(), &facts].concat();
        ManifestId::new(*blake3::hash(&name).as_bytes())
    }

    /// Runs `with` on the properties of this object that fences match.
    pub(super) fn with_fence_subject<T>(&self, with: impl FnOnce(&FenceSubject<'_>) -> T) -> T {
        with_subject(self.key, self.fence_position, with)
    }
}

/// What is on a node's disk.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeDisk {
    pub(super) objects: BTreeMap<u8, SimObject>,
    /// No fence up to this position covers a stored object.
    mark: u64,
    /// The revision of its sites.
    sites_revision: u64,
    /// The tier that it follows.
    pub(super) tier: Option<TierId>,
    /// The newest mark of that tier's log.
    pub(super) log_mark: Option<v1::LogMark>,
    /// Its journal of fences.
    pub(super) known: Vec<v1::KnownPurges>,
}

impl NodeDisk {
    fn record_log_mark(&mut self, mark: Option<v1::LogMark>) {
        self.log_mark = self.log_mark.into_iter().chain(mark).max_by_key(|it| it.position);
    }

    /// Limits the position with which the next process starts.
    pub(super) fn lower_mark(&mut self, upto: u64) {
        self.mark = self.mark.min(upto);
    }
}

/// The memory of a node's process.
pub(super) struct NodeMemory {
    pub(super) fences: FenceTable,
    pub(super) steady: SteadyClock,
    /// When its lease expires, by its own clock.
    pub(super) lease_until_ms: u64,
    pub(super) view: ClusterView,
    changes: ViewChanges,
    /// The id of its last session; 0 before the first.
    pub(super) last_session_id: u64,
    /// Fill leases, with the fence position of each.
    pub(super) held: BTreeMap<ObjectKey, (LeaseId, u64)>,
    /// Keys for which a lease was requested and not yet received.
    pub(super) expected: BTreeSet<u8>,
    /// Running fetches, with the requests that wait for each.
    pub(super) flights: BTreeMap<u8, Vec<oneshot::Sender<Option<SimObject>>>>,
    /// Objects that are not on the disk.
    pub(super) borrowed: BTreeMap<u8, SimObject>,
    /// Publications that wait for their batch.
    pub(super) batch: SimBatch,
    pub(super) witness: WitnessState,
    pub(super) confirmed: v1::Confirmation,
    /// The sending side of its last session.
    pub(super) session: Option<mpsc::WeakSender<(u64, Up)>>,
}

impl NodeMemory {
    fn after(mark: u64, tier: Option<TierId>) -> Self {
        let (steady, lease_until_ms, view, held, expected, flights) = Default::default();
        let changes = ViewChanges::default();
        let mut fences = FenceTable::after_pass(mark);
        fences.begin_tier(tier.map_or(0, |tier| tier.first_position()));
        Self {
            fences,
            steady,
            lease_until_ms,
            view,
            changes,
            last_session_id: 0,
            held,
            expected,
            flights,
            borrowed: BTreeMap::new(),
            batch: SimBatch::new(),
            witness: WitnessState::default(),
            confirmed: v1::Confirmation::default(),
            session: None,
        }
    }
}

/// A simulated node, across restarts.
pub(super) struct SimNode {
    pub(super) world: Arc<SimWorld>,
    /// The host, which is also its instance.
    pub(super) id: u64,
    /// The member id stored on its disk. It differs from `id` only for a clone.
    pub(super) member: u64,
    pub(super) clock: SimClock,
    process: Mutex<SimProcess>,
    memory: Mutex<NodeMemory>,
    disk: Mutex<NodeDisk>,
}

impl SimNode {
    pub(super) fn new(world: &Arc<SimWorld>, id: u64, clock: SimClock) -> Arc<Self> {
        let world = Arc::clone(world);
        let (life, disk) = Default::default();
        let soft = Mutex::new(NodeMemory::after(0, None));
        Arc::new(Self { world, id, member: id, clock, process: life, memory: soft, disk })
    }

    /// Copies this node with its disk to the host `id`.
    pub(super) fn clone_to(&self, id: u64, clock: SimClock) -> Arc<Self> {
        let world = Arc::clone(&self.world);
        let member = self.member;
        let soft = Mutex::new(NodeMemory::after(0, None));
        let disk = self.disk(|disk| disk.clone()).into();
        Arc::new(Self { world, id, member, clock, process: Mutex::default(), memory: soft, disk })
    }

    /// This node as it introduces itself.
    pub(super) fn node_info(&self) -> v1::NodeInfo {
        let cluster_address = info(self.id, v1::Role::Node).cluster_address;
        v1::NodeInfo {
            edge_address: cluster_address.clone(),
            cluster_address,
            ..info(self.member, v1::Role::Node)
        }
    }

    /// Starts a process with the content of the disk.
    pub(super) fn start(self: &Arc<Self>) {
        let life = SimProcess::default();
        *self.process.lock() = life.clone();
        *self.memory.lock() = self.disk(|disk| NodeMemory::after(disk.mark, disk.tier));
        let mut witness = WitnessState::new(
            self.member,
            TIMING.lease_ms(),
            self.clock.mono_ms(),
            self.followed(),
            self.fence_position(),
        );
        self.apply_fences(&self.disk(|disk| witness.restore(&disk.known)));
        self.memory(|soft| soft.witness = witness);
        life.spawn(Arc::clone(self).keep_peer_lease());
        life.spawn(Arc::clone(self).keep_session());
        life.spawn(Arc::clone(self).generate_requests());
        life.spawn(Arc::clone(self).run_purge_passes());
    }

    pub(super) fn process(&self) -> SimProcess {
        self.process.lock().clone()
    }

    pub(super) fn me(&self) -> NodeId {
        NodeId(self.id)
    }

    pub(super) fn memory<T>(&self, with: impl FnOnce(&mut NodeMemory) -> T) -> T {
        with(&mut self.memory.lock())
    }

    pub(super) fn disk<T>(&self, with: impl FnOnce(&mut NodeDisk) -> T) -> T {
        with(&mut self.disk.lock())
    }

    pub(super) fn stored(&self, key: u8) -> Option<SimObject> {
        self.disk(|disk| disk.objects.get(&key).cloned())
            .or_else(|| self.memory(|soft| soft.borrowed.get(&key).cloned()))
    }

    /// Returns the effect of the known fences on an object.
    pub(super) fn verdict(&self, object: &SimObject) -> FenceVerdict {
        object.with_fence_subject(|subject| self.memory(|soft| soft.fences.verdict(subject)))
    }

    /// Whether an object may be served now: it is fresh and no fence covers it.
    pub(super) fn is_current(&self, object: &SimObject) -> bool {
        object.freshness.is_fresh(self.unix_ms()) && self.verdict(object) == FenceVerdict::Clear
    }

    /// Whether the session lease holds.
    pub(super) fn lease_holds(&self) -> bool {
        let now_ms = self.clock.mono_ms();
        self.memory(|soft| now_ms < soft.lease_until_ms)
            || (self.world.is_planted(PlantedBug::TrustWithoutLease)
                && self.memory(|soft| soft.lease_until_ms > 0))
    }

    /// Whether it holds that fill lease.
    pub(super) fn holds(&self, key: &ObjectKey, id: LeaseId) -> bool {
        self.memory(|soft| soft.held.get(key).is_some_and(|held| held.0 == id))
    }

    /// Returns an object that may be served without a call.
    pub(super) fn local(&self, key: u8) -> Option<SimObject> {
        let is_unchecked = self.world.is_planted(PlantedBug::BorrowedIgnoresFences)
            && self.memory(|soft| soft.borrowed.contains_key(&key));
        let found = self.stored(key).filter(|found| is_unchecked || self.is_current(found));
        if self.knows_all_purges() { found } else { None }
    }

    /// Keeps a session open, trying one super-node after another.
    async fn keep_session(self: Arc<Self>) {
        loop {
            let known = self.memory(|soft| soft.view.clone());
            let up = known.members.iter().filter(|m| m.role == Role::Super && m.up);
            let mut all: Vec<u64> = up.map(|member| member.id.0).collect();
            // The configured addresses reach all running super-nodes.
            let seeds = self.world.super_nodes().into_iter().map(|node| node.id);
            all.extend(seeds.filter(|id| !all.contains(id)).collect::<Vec<_>>());
            let first = (self.member % all.len().max(1) as u64) as usize;
            all.rotate_left(first);
            for id in all {
                self.session(id).await;
            }
            self.clock.sleep(ROUND_PAUSE_MS).await;
        }
    }

    async fn session(self: &Arc<Self>, to: u64) {
        let sent_ms = self.clock.mono_ms();
        let (mut end, remote_end) = self.world.net.stream::<Up, Down>(self.id, to);
        let there = Arc::new(Mutex::new(Some(remote_end)));
        let open = move |node: Arc<super::node::SimSuperNode>| {
            let end = there.lock().take();
            async move {
                node.process.spawn(Arc::clone(&node).session(end?));
                Some(())
            }
        };
        let hello = v1::Hello {
            cluster_id: "sim".to_owned(),
            node: Some(self.node_info()),
            instance: self.id,
            mark: self.disk(|disk| disk.log_mark),
            last_session_id: self.memory(|soft| soft.last_session_id),
            fence_position: self.fence_position(),
            sites_revision: self.sites_revision(),
            tier: self.disk(|disk| disk.tier).map(Into::into),
            members_position: Some(self.memory(|soft| soft.changes.position())),
            ..Default::default()
        };
        if !end.send(Up::Hello(hello)).await {
            return;
        }
        if self.world.call_super_node((self.id, to), RPC_DEADLINE_MS, open).await.is_none() {
            return;
        }
        let welcome = within_ms(RPC_DEADLINE_MS, end.down.recv()).await;
        let Some(Some(Down::Welcome(welcome))) = welcome else { return };
        self.follow(welcome.tier.unwrap_or_default().into());
        while self.memory(|soft| soft.changes.position()) < welcome.members_position {
            let change = within_ms(RPC_DEADLINE_MS, end.down.recv()).await;
            let Some(Some(Down::ViewChange(piece))) = change else { return };
            self.apply_view_change(piece);
        }
        let mut fences = welcome.fences.unwrap_or_default();
        fences.witnesses.get_or_insert_default();
        self.memory(|soft| soft.session = Some(end.up.downgrade()));
        self.receive_fences(&fences);
        self.extend_lease(sent_ms, welcome.lease_ms);
        self.memory(|soft| soft.last_session_id = welcome.session_id);
        self.world.trace_event(format_args!("{} has a session with {to}", self.id));
        end.send(self.build_confirmation()).await;
        self.exchange_messages(&mut end, welcome.lease_ms).await;
    }

    async fn exchange_messages(self: &Arc<Self>, end: &mut StreamEnd<Up, Down>, lease_ms: u32) {
        let beat_ms = u64::from(TIMING.heartbeat_ms);
        let mut unanswered: VecDeque<(u64, u64)> = VecDeque::new();
        let mut sequence = 0;
        let mut next_ms = self.clock.mono_ms();
        loop {
            let now_ms = self.clock.mono_ms();
            if now_ms >= next_ms {
                if unanswered.len() >= UNANSWERED_MAX {
                    return;
                }
                next_ms = now_ms + beat_ms;
                sequence += 1;
                unanswered.push_back((sequence, now_ms));
                if !end.send(Up::Heartbeat(v1::Heartbeat { sequence, stats: None })).await {
                    return;
                }
            }
            match within_ms((next_ms - now_ms.min(next_ms)).max(1), end.down.recv()).await {
                None => {}
                Some(None | Some(Down::Welcome(_))) => return,
                Some(Some(Down::HeartbeatAck(ack))) => {
                    self.disk(|disk| disk.record_log_mark(ack.mark));
                    while let Some((number, sent_ms)) = unanswered.front().copied() {
                        if number > ack.sequence {
                            break;
                        }
                        unanswered.pop_front();
                        self.extend_lease(sent_ms, lease_ms);
                    }
                }
                // Only nodes that need whole views receive them.
                Some(Some(Down::View(_))) => return,
                Some(Some(Down::ViewChange(piece))) => self.apply_view_change(piece),
                Some(Some(Down::Sites(table))) => {
                    let revision = self.apply_sites(&table);
                    if !end.send(Up::SitesAck(v1::SitesAck { revision })).await {
                        return;
                    }
                }
                Some(Some(Down::Fences(batch))) => {
                    let position = self.receive_fences(&batch);
                    if !end.send(Up::FenceAck(v1::FenceAck { position, confirmed: None })).await {
                        return;
                    }
                }
            }
        }
    }

    fn extend_lease(&self, sent_ms: u64, lease_ms: u32) {
        let until_ms = sent_ms + u64::from(lease_ms);
        self.memory(|soft| soft.lease_until_ms = soft.lease_until_ms.max(until_ms));
    }

    fn follow(&self, tier: TierId) {
        if self.disk(|disk| disk.tier.replace(tier)) != Some(tier) {
            self.disk(|disk| disk.log_mark = None);
            self.memory(|soft| {
                soft.fences.begin_tier(tier.first_position());
                soft.changes.reset();
            });
        }
    }

    fn apply_view_change(&self, piece: Bytes) {
        let Ok(piece) = v1::ViewChange::decode(piece) else { return };
        self.memory(|soft| match soft.changes.add_piece(&soft.view, piece) {
            Ok(next) => soft.view = next.unwrap_or_else(|| soft.view.clone()),
            Err(error) => panic!("a change of the view leaves a gap: {error}"),
        });
    }

    pub(super) fn apply_fences(&self, batch: &v1::FenceBatch) -> u64 {
        self.world.fills.record_fences(batch);
        self.disk(|disk| disk.record_log_mark(batch.mark));
        self.memory(|soft| {
            if !self.world.is_planted(PlantedBug::AckWithoutFences) {
                batch.fences.iter().for_each(|fence| soft.fences.add(fence));
            }
            soft.fences.advance(batch.position);
            soft.fences.position()
        })
    }

    fn apply_sites(&self, table: &v1::SiteTable) -> u64 {
        let before = self.disk(|disk| std::mem::replace(&mut disk.sites_revision, table.revision));
        self.world.sites.check_received(&self.world, self.id, before, table);
        table.revision
    }

    /// The revision of its sites.
    pub(super) fn sites_revision(&self) -> u64 {
        self.disk(|disk| disk.sites_revision)
    }

    /// The position up to which it knows every fence.
    pub(super) fn fence_position(&self) -> u64 {
        self.memory(|soft| soft.fences.position())
    }

    /// Applies fences to the store regularly, and notes their position.
    async fn run_purge_passes(self: Arc<Self>) {
        let mut passed_upto = 0;
        loop {
            self.clock.sleep(PASS_EVERY_MS).await;
            if !self.memory(|soft| soft.fences.wants_pass(passed_upto)) {
                continue;
            }
            let Some(pass) = self.memory(|soft| soft.fences.begin_pass()) else { continue };
            passed_upto = pass.upto;
            self.forget_purged_borrowed();
            self.disk(|disk| {
                let doomed = |object: &SimObject| {
                    object
                        .with_fence_subject(|of| self.memory(|soft| soft.fences.should_remove(of)))
                };
                disk.objects.retain(|_, object| !doomed(object));
                disk.mark = self.memory(|soft| soft.fences.end_pass(pass));
            });
        }
    }
}

//! A simulated node: it has a session with the tier, measures its lease by its own clock, knows
//! fences, and serves its objects while it may.
//!
//! Invariants: the lease begins when the answered heartbeat was sent; without a lease nothing is
//! fresh; an object is never served to requests that arrive after this node knew a fence that
//! covers it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use shoal_proto::limits::RPC_DEADLINE_MS;
use shoal_proto::manifest::Freshness;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::{session_down::Event as Down, session_up::Event as Up};
use shoal_proto::{LeaseId, ManifestId, NodeId, ObjectId, ObjectKey};
use tokio::sync::oneshot;

use super::super::raft::simulated::{Life, within_ms};
use super::net::End;
use super::node::info;
use super::planted::Planted;
use super::world::{Clock, World, with_subject};
use crate::clock::SteadyClock;
use crate::fences::table::FenceTable;
use crate::fences::{Subject, Verdict};
use crate::membership::changes::ViewChanges;
use crate::membership::tier::TierId;
use crate::membership::{ClusterView, Role};

/// Heartbeats without an answer before another super-node is tried.
const UNANSWERED_MAX: usize = 4;
/// Pause after every known super-node has failed, in milliseconds.
const ROUND_PAUSE_MS: u64 = 200;
/// Between two passes of fences over the store, in milliseconds.
const PASS_EVERY_MS: u64 = 1_000;

/// A stored object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Object {
    pub(super) key: u8,
    pub(super) version: u64,
    pub(super) fence_position: u64,
    /// By the clock of the node that holds it.
    pub(super) freshness: Freshness,
    /// When the origin sent it, in virtual microseconds.
    pub(super) created_us: u64,
    /// When its last source was asked, in virtual microseconds.
    pub(super) asked_us: u64,
}

impl Object {
    /// Named by its content.
    pub(super) fn id(&self) -> ObjectId {
        let name = [u64::from(self.key).to_le_bytes(), self.version.to_le_bytes()].concat();
        ObjectId::new(*blake3::hash(&name).as_bytes())
    }

    /// Its manifest's name, which says how fresh it is as well.
    pub(super) fn manifest(&self) -> ManifestId {
        let facts = [self.fence_position, self.freshness.fresh_until_ms()];
        let facts = facts.map(u64::to_le_bytes).concat();
        let name = [self.id().as_bytes().as_slice(), &facts].concat();
        ManifestId::new(*blake3::hash(&name).as_bytes())
    }

    /// What fences say of it.
    pub(super) fn held_against<T>(&self, with: impl FnOnce(&Subject<'_>) -> T) -> T {
        with_subject(self.key, self.fence_position, with)
    }
}

/// What is on a node's disk.
#[derive(Clone, Debug, Default)]
pub(super) struct Disk {
    pub(super) objects: BTreeMap<u8, Object>,
    /// No fence up to this position covers a stored object.
    mark: u64,
    /// The revision of its sites.
    sites_revision: u64,
    /// The tier that it follows.
    tier: Option<TierId>,
}

impl Disk {
    /// Limits the position with which the next process starts.
    pub(super) fn hold_mark(&mut self, upto: u64) {
        self.mark = self.mark.min(upto);
    }
}

/// The memory of a node's process.
pub(super) struct Soft {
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
    pub(super) flights: BTreeMap<u8, Vec<oneshot::Sender<Option<Object>>>>,
}

impl Soft {
    fn after(mark: u64, tier: Option<TierId>) -> Self {
        let (steady, lease_until_ms, view, held, expected, flights) = Default::default();
        let changes = ViewChanges::default();
        let mut fences = FenceTable::after_pass(mark);
        fences.begin_tier(tier.map_or(0, |tier| tier.begins_at()));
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
        }
    }
}

/// A node over all its processes.
pub(super) struct Cache {
    pub(super) world: Arc<World>,
    /// The host, which is also its instance.
    pub(super) id: u64,
    /// The member that its disk names. Only a clone's differs from `id`.
    pub(super) member: u64,
    pub(super) clock: Clock,
    life: Mutex<Life>,
    soft: Mutex<Soft>,
    disk: Mutex<Disk>,
}

impl Cache {
    pub(super) fn new(world: &Arc<World>, id: u64, clock: Clock) -> Arc<Self> {
        let world = Arc::clone(world);
        let (life, disk) = Default::default();
        let soft = Mutex::new(Soft::after(0, None));
        Arc::new(Self { world, id, member: id, clock, life, soft, disk })
    }

    /// Copies this node with its disk to the host `id`.
    pub(super) fn clone_to(&self, id: u64, clock: Clock) -> Arc<Self> {
        let (world, member) = (Arc::clone(&self.world), self.member);
        let (soft, disk) =
            (Mutex::new(Soft::after(0, None)), self.disk(|disk| disk.clone()).into());
        Arc::new(Self { world, id, member, clock, life: Mutex::default(), soft, disk })
    }

    /// This node as it introduces itself.
    pub(super) fn introduce(&self) -> v1::NodeInfo {
        let cluster_address = info(self.id, v1::Role::Node).cluster_address;
        v1::NodeInfo { cluster_address, ..info(self.member, v1::Role::Node) }
    }

    /// Starts a process with the content of the disk.
    pub(super) fn start(self: &Arc<Self>) {
        let life = Life::default();
        *self.life.lock() = life.clone();
        *self.soft.lock() = self.disk(|disk| Soft::after(disk.mark, disk.tier));
        life.spawn(Arc::clone(self).agent());
        life.spawn(Arc::clone(self).users());
        life.spawn(Arc::clone(self).hold_fences());
    }

    pub(super) fn life(&self) -> Life {
        self.life.lock().clone()
    }

    pub(super) fn me(&self) -> NodeId {
        NodeId(self.id)
    }

    pub(super) fn soft<T>(&self, with: impl FnOnce(&mut Soft) -> T) -> T {
        with(&mut self.soft.lock())
    }

    pub(super) fn disk<T>(&self, with: impl FnOnce(&mut Disk) -> T) -> T {
        with(&mut self.disk.lock())
    }

    pub(super) fn stored(&self, key: u8) -> Option<Object> {
        self.disk(|disk| disk.objects.get(&key).cloned())
    }

    /// What the known fences leave of an object.
    pub(super) fn verdict(&self, object: &Object) -> Verdict {
        object.held_against(|subject| self.soft(|soft| soft.fences.verdict(subject)))
    }

    /// Whether an object may be served now: it is fresh and no fence covers it.
    pub(super) fn is_current(&self, object: &Object) -> bool {
        object.freshness.is_fresh(self.unix_ms()) && self.verdict(object) == Verdict::Clear
    }

    /// Whether the session lease holds.
    pub(super) fn lease_holds(&self) -> bool {
        let now_ms = self.clock.mono_ms();
        self.soft(|soft| now_ms < soft.lease_until_ms)
            || (self.world.is(Planted::TrustWithoutLease)
                && self.soft(|soft| soft.lease_until_ms > 0))
    }

    /// Whether it holds that fill lease.
    pub(super) fn holds(&self, key: &ObjectKey, id: LeaseId) -> bool {
        self.soft(|soft| soft.held.get(key).is_some_and(|held| held.0 == id))
    }

    /// Returns an object that may be served without a call.
    pub(super) fn local(&self, key: u8) -> Option<Object> {
        let found = self.stored(key).filter(|found| self.is_current(found));
        found.filter(|_| self.lease_holds())
    }

    /// Keeps a session with one super-node after the other.
    async fn agent(self: Arc<Self>) {
        loop {
            let known = self.soft(|soft| soft.view.clone());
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

    async fn session(&self, to: u64) {
        let sent_ms = self.clock.mono_ms();
        let (mut end, there) = self.world.net.stream::<Up, Down>(self.id, to);
        let there = Arc::new(Mutex::new(Some(there)));
        let open = move |node: Arc<super::node::SuperNode>| {
            let end = there.lock().take();
            async move {
                node.life.spawn(Arc::clone(&node).session(end?));
                Some(())
            }
        };
        let hello = v1::Hello {
            cluster_id: "sim".to_owned(),
            node: Some(self.introduce()),
            instance: self.id,
            last_session_id: self.soft(|soft| soft.last_session_id),
            fence_position: self.fence_position(),
            sites_revision: self.sites_revision(),
            tier: self.disk(|disk| disk.tier).map(Into::into),
            members_position: Some(self.soft(|soft| soft.changes.position())),
            ..Default::default()
        };
        if !end.send(Up::Hello(hello)).await {
            return;
        }
        if self.world.ask((self.id, to), RPC_DEADLINE_MS, open).await.is_none() {
            return;
        }
        let welcome = within_ms(RPC_DEADLINE_MS, end.down.recv()).await;
        let Some(Some(Down::Welcome(welcome))) = welcome else { return };
        self.follow(welcome.tier.unwrap_or_default().into());
        while self.soft(|soft| soft.changes.position()) < welcome.members_position {
            let change = within_ms(RPC_DEADLINE_MS, end.down.recv()).await;
            let Some(Some(Down::ViewChange(part))) = change else { return };
            self.take_change(part);
        }
        self.take_fences(&welcome.fences.unwrap_or_default());
        self.extend(sent_ms, welcome.lease_ms);
        self.soft(|soft| soft.last_session_id = welcome.session_id);
        self.world.note(format_args!("{} has a session with {to}", self.id));
        self.keep(&mut end, welcome.lease_ms).await;
    }

    async fn keep(&self, end: &mut End<Up, Down>, lease_ms: u32) {
        let beat_ms = u64::from(super::world::TIMING.heartbeat_ms);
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
                    while let Some((number, sent_ms)) = unanswered.front().copied() {
                        if number > ack.sequence {
                            break;
                        }
                        unanswered.pop_front();
                        self.extend(sent_ms, lease_ms);
                    }
                }
                // Only nodes that need whole views receive them.
                Some(Some(Down::View(_))) => return,
                Some(Some(Down::ViewChange(part))) => self.take_change(part),
                Some(Some(Down::Sites(table))) => {
                    let revision = self.take_sites(&table);
                    if !end.send(Up::SitesAck(v1::SitesAck { revision })).await {
                        return;
                    }
                }
                Some(Some(Down::Fences(batch))) => {
                    let position = self.take_fences(&batch);
                    if !end.send(Up::FenceAck(v1::FenceAck { position })).await {
                        return;
                    }
                }
            }
        }
    }

    fn extend(&self, sent_ms: u64, lease_ms: u32) {
        let until_ms = sent_ms + u64::from(lease_ms);
        self.soft(|soft| soft.lease_until_ms = soft.lease_until_ms.max(until_ms));
    }

    fn follow(&self, tier: TierId) {
        if self.disk(|disk| disk.tier.replace(tier)) != Some(tier) {
            self.soft(|soft| {
                soft.fences.begin_tier(tier.begins_at());
                soft.changes.forget();
            });
        }
    }

    fn take_change(&self, part: Bytes) {
        let Ok(part) = v1::ViewChange::decode(part) else { return };
        self.soft(|soft| match soft.changes.take(&soft.view, part) {
            Ok(next) => soft.view = next.unwrap_or_else(|| soft.view.clone()),
            Err(error) => panic!("a change of the view leaves a gap: {error}"),
        });
    }

    fn take_fences(&self, batch: &v1::FenceBatch) -> u64 {
        self.world.fills.fenced(batch);
        self.soft(|soft| {
            if !self.world.is(Planted::AckWithoutFences) {
                batch.fences.iter().for_each(|fence| soft.fences.add(fence));
            }
            soft.fences.advance(batch.position);
            soft.fences.position()
        })
    }

    fn take_sites(&self, table: &v1::SiteTable) -> u64 {
        let before = self.disk(|disk| std::mem::replace(&mut disk.sites_revision, table.revision));
        self.world.sites.taken(&self.world, self.id, before, table);
        table.revision
    }

    /// The revision of its sites.
    pub(super) fn sites_revision(&self) -> u64 {
        self.disk(|disk| disk.sites_revision)
    }

    /// The position up to which it knows every fence.
    pub(super) fn fence_position(&self) -> u64 {
        self.soft(|soft| soft.fences.position())
    }

    /// Applies fences to the store regularly, and notes their position.
    async fn hold_fences(self: Arc<Self>) {
        let mut passed_upto = 0;
        loop {
            self.clock.sleep(PASS_EVERY_MS).await;
            if !self.soft(|soft| soft.fences.wants_pass(passed_upto)) {
                continue;
            }
            let Some(pass) = self.soft(|soft| soft.fences.begin_pass()) else { continue };
            passed_upto = pass.upto;
            self.disk(|disk| {
                let doomed = |object: &Object| {
                    object.held_against(|of| self.soft(|soft| soft.fences.doomed(of)))
                };
                disk.objects.retain(|_, object| !doomed(object));
                disk.mark = self.soft(|soft| soft.fences.end_pass(pass));
            });
        }
    }
}

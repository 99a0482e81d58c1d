//! A simulated super-node: production code over real consensus, on simulated disks. Only
//! `raft/leader` is reimplemented here, since it needs sockets.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

use parking_lot::Mutex;
use shoal_base::membership::tier::TierId;
use shoal_proto::limits::{RPC_DEADLINE_MS, WRITE_DEADLINE_MS};
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::command::Command;
use tokio::sync::mpsc;

use super::super::environment::SuperNodeEnv;
use super::super::index::Index;
use super::super::ledger::SessionLedger;
use super::super::purge::{Absences, UnfencedWrites};
use super::super::raft::simulated::{
    RaftFacts, SimProcess, SimRaft, SimRaftError, SimRaftSetup, now_us, sleep_ms, within_ms,
};
use super::super::raft::{Proposed, ReadUrgency};
use super::super::sweep::SilentSuperNodes;
use super::super::{reaper, registration};
use super::planted::PlantedBug;
use super::serving::SimSessionEvent;
use super::world::{DiskObserver, SimClock, SimTransport, SimWorld, TIMING};
use crate::home::LeaseTable;

/// Pause between attempts at the same leader, in milliseconds.
const RETRY_PAUSE_MS: u64 = 50;
/// Interval between checks for an interrupted change of members, in milliseconds.
const MAINTENANCE_INTERVAL_MS: u64 = 1_000;

/// The state that survives a super-node's processes.
#[derive(Clone)]
pub(super) struct SimHost {
    pub(super) id: u64,
    pub(super) disks: super::check::Disks,
    pub(super) clock: Arc<SimClock>,
    /// The tier whose index is on its disks.
    pub(super) tier: TierId,
    /// It founds a tier that replaces a lost one.
    pub(super) replaces_lost: bool,
}

/// A process of a super-node.
pub(super) struct SimSuperNode {
    pub(super) world: Arc<SimWorld>,
    pub(super) id: u64,
    pub(super) info: v1::NodeInfo,
    pub(super) process: SimProcess,
    /// The number of this process, which is also the id of its membership.
    pub(super) number: u64,
    pub(super) raft: SimRaft,
    pub(super) index: Arc<Index>,
    pub(super) clock: Arc<SimClock>,
    pub(super) tier: TierId,
    pub(super) started_ms: u64,
    pub(super) leases: Mutex<LeaseTable>,
    pub(super) ledger: Mutex<SessionLedger>,
    pub(super) absences: Mutex<Absences>,
    pub(super) unfenced_writes: Mutex<UnfencedWrites>,
    pub(super) touched_ms: Mutex<Option<u64>>,
    pub(super) sessions: Mutex<BTreeMap<u64, mpsc::Sender<SimSessionEvent>>>,
}

/// A super-node as it introduces itself.
pub(super) fn info(id: u64, role: v1::Role) -> v1::NodeInfo {
    v1::NodeInfo {
        node_id: id,
        name: format!("n{id}"),
        role: role.into(),
        cluster_address: format!("n{id}:7400"),
        ..Default::default()
    }
}

impl SimSuperNode {
    /// Starts a process on a host's disks. `is_restart` is false for the host's first process.
    pub(super) async fn start(
        world: &Arc<SimWorld>,
        host: &SimHost,
        is_restart: bool,
    ) -> Result<(), String> {
        let life = SimProcess::default();
        let setup = SimRaftSetup {
            id: host.id,
            log: host.disks.log.clone(),
            state: host.disks.state.clone(),
            transport: Arc::new(SimTransport { world: Arc::downgrade(world), me: host.id }),
            observer: Arc::new(DiskObserver(Arc::downgrade(world))),
            planted: world.planted,
            rng: world.rng.fork("elections", world.next_number()),
            snapshot_every: world.plan.snapshot_every,
        };
        world.check.record_start(host.id);
        let started = life.spawn(SimRaft::start(setup)).await;
        let (raft, index) = started.map_err(|error| error.to_string())??;
        let former_until_ms = TIMING.former_until_ms(is_restart, host.replaces_lost);
        let node = Arc::new(Self {
            world: Arc::clone(world),
            id: host.id,
            info: info(host.id, v1::Role::Super),
            process: life.clone(),
            number: world.next_number(),
            raft,
            index,
            clock: Arc::clone(&host.clock),
            tier: host.tier,
            started_ms: host.clock.mono_ms(),
            leases: Mutex::new(LeaseTable::new(u64::from(TIMING.fill_lease_ms))),
            ledger: Mutex::new(SessionLedger::new(TIMING, former_until_ms)),
            absences: Mutex::default(),
            unfenced_writes: Mutex::default(),
            touched_ms: Mutex::default(),
            sessions: Mutex::default(),
        });
        world.trace_event(format_args!("{} starts as process {}", host.id, node.number));
        world.set_super(host.id, Some(Arc::clone(&node)));
        life.spawn(Arc::clone(&node).renew_membership());
        life.spawn(Arc::clone(&node).finish_joint_changes());
        life.spawn(Arc::clone(&node).begin_history());
        life.spawn(Arc::clone(&node).change_witnesses());
        life.spawn(node.reap_expired());
        Ok(())
    }

    /// Informs the sessions that something was applied.
    pub(super) fn notify_sessions(&self) {
        for line in self.sessions.lock().values() {
            // A full queue already has such an event.
            drop(line.try_send(SimSessionEvent::Applied));
        }
    }

    /// Waits briefly until this super-node knows everything that is committed. Returns whether it
    /// does.
    pub(super) async fn until_in_touch(&self) -> bool {
        let until = self.now_ms() + RPC_DEADLINE_MS / 2;
        while !self.in_touch() {
            if self.now_ms() >= until {
                return false;
            }
            sleep_ms(RETRY_PAUSE_MS).await;
        }
        true
    }

    /// Runs `write` at the leader, and repeats it until it succeeds or the time is up.
    async fn at_leader<A, F, Fut>(&self, ms: u64, write: F) -> Option<A>
    where
        A: Send + 'static,
        F: Fn(SimRaft) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = Result<A, SimRaftError>> + Send + 'static,
    {
        let until_us = now_us() + ms * 1_000;
        while now_us() < until_us {
            let left_ms = (until_us - now_us()) / 1_000;
            let try_ms = left_ms.min(self.raft.attempt_ms(ms - left_ms));
            let result = match self.raft.facts().leader {
                None => None,
                Some(id) if id == self.id => {
                    // Production code notices a new leader at once; here, a deadline is enough.
                    within_ms(try_ms, write(self.raft.clone())).await.and_then(Result::ok)
                }
                Some(id) => {
                    let write = write.clone();
                    let ask = move |leader: Arc<Self>| {
                        let write = write.clone();
                        async move { write(leader.raft.clone()).await.ok() }
                    };
                    self.world.call_super_node((self.id, id), try_ms, ask).await
                }
            };
            if result.is_some() {
                return result;
            }
            sleep_ms(RETRY_PAUSE_MS).await;
        }
        None
    }

    /// Commits a command; `None` if the outcome is unknown.
    pub(super) async fn submit(&self, command: Command) -> Option<(u64, v1::CommandReply)> {
        let commands = vec![v1::Command { command: Some(command) }];
        let batch = v1::CommandBatch { commands };
        if self.world.is_planted(PlantedBug::AckBeforeCommit) {
            let raft = self.raft.clone();
            let batch = batch.clone();
            if self.raft.facts().leader == Some(self.id) {
                self.process.spawn(async move { drop(raft.write(batch).await) });
                return Some((self.raft.facts().last, v1::CommandReply::default()));
            }
        }
        let write = move |raft: SimRaft| {
            let batch = batch.clone();
            async move { raft.write(batch).await }
        };
        let Proposed { position, replies } = self.at_leader(WRITE_DEADLINE_MS, write).await?;
        Some((position, replies.first().copied()?))
    }

    /// Returns the position that a linearizable read must have applied.
    pub(super) async fn read_position(&self, urgency: ReadUrgency, ms: u64) -> Option<u64> {
        self.at_leader(ms, move |raft: SimRaft| async move { raft.read_position(urgency).await })
            .await
    }

    /// Regularly confirms contact with the leader, and renews this super-node's own membership.
    async fn renew_membership(self: Arc<Self>) {
        loop {
            let pause = self.clock.sleep(TIMING.in_touch_check_ms());
            drop(futures::future::join(registration::renew(&*self), pause).await);
        }
    }

    /// As `raft::members`: on the leader, completes interrupted changes of members.
    async fn finish_joint_changes(self: Arc<Self>) {
        let mut previous = None;
        loop {
            self.clock.sleep(MAINTENANCE_INTERVAL_MS).await;
            let RaftFacts { leader, term, configs, .. } = self.raft.facts();
            let joint = leader == Some(self.id) && configs.len() > 1;
            let current = joint.then_some((term, configs));
            // Not at the first check: the change may still be between its two steps.
            if let Some((_, configs)) = current.as_ref()
                && current == previous
                && let Some(target) = configs.last()
            {
                let result = self.raft.change_voters(target.clone()).await;
                self.world
                    .trace_event(format_args!("{} finishes {configs:?}: {result:?}", self.id));
            }
            previous = current;
        }
    }

    /// Removes what has expired.
    async fn reap_expired(self: Arc<Self>) {
        let mut silent = SilentSuperNodes::default();
        loop {
            self.clock.sleep(TIMING.sweep_every_ms()).await;
            for down in reaper::find_lost(&*self, &mut silent) {
                self.world.trace_event(format_args!("{} declares {} down", self.id, down.node_id));
                self.submit(Command::MemberDown(down)).await;
            }
        }
    }
}

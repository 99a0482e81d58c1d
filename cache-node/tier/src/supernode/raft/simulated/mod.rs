//! Runs real consensus in a simulated world: the library's core with our settings and message
//! encoding, over a simulated network and simulated disks, in virtual time. Only for tests.
//!
//! | file | purpose |
//! |---|---|
//! | `runtime` | the library's runtime, and processes that can be paused and killed |
//! | `executor`, `time`, `watched` | tasks on one thread, virtual time, and a deterministic watch channel |
//! | `log` | a disk with the log and the vote; unsynced writes are lost in a crash |
//! | `machine` | the real index, over a database that is lost and rebuilt in a crash |
//! | `network` | calls to other super-nodes, encoded as on the wire |
//!
//! Invariant: no type of the library leaves this folder.

mod executor;
mod log;
mod machine;
mod network;
mod runtime;
mod time;
mod watched;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::Instant as _;
use openraft::async_runtime::watch::{WatchReceiver, WatchSender};
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::type_config::TypeConfigExt;
use openraft::{ChangeMembers, SnapshotPolicy};
use shoal_proto::ClusterId;
use shoal_proto::wire::v1;

use super::Compaction;
use super::leader::Proposed;
use super::pacemaker::{Pacemaker, ReadUrgency, SharedPace};
use super::wire::EntryCommands;
use crate::supernode::index::Index;
use crate::supernode::sim::planted::PlantedBug;
use crate::supernode::sim::rng::SimRng;

pub(in crate::supernode) use self::log::LogDisk;
pub(in crate::supernode) use self::machine::StateDisk;
use self::machine::StateProbe;
pub(in crate::supernode) use self::network::{RaftMessage, Transport};
pub(in crate::supernode) use self::runtime::{
    SimProcess, now_us, run, sleep_ms, sleep_us, spawn_outside, take_panics, within_ms,
};

openraft::declare_raft_types!(
    Types:
        D = EntryCommands,
        R = Vec<v1::CommandReply>,
        Node = v1::RaftNode,
        LeaderId = openraft::impls::leader_id_std::LeaderId<Self::Term, Self::NodeId>,
        AsyncRuntime = runtime::Runtime,
);

type SimRaftCore = openraft::Raft<Types, machine::SimStateMachine>;

/// An entry of the log as observers see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::supernode) struct EntryFacts {
    pub(in crate::supernode) index: u64,
    pub(in crate::supernode) term: u64,
    pub(in crate::supernode) digest: u64,
    /// The voter sets that a membership entry names.
    pub(in crate::supernode) configs: Option<Vec<BTreeSet<u64>>>,
}

/// Observes what super-nodes do to their disks.
pub(in crate::supernode) trait Observer: Send + Sync {
    /// An entry was written to a log and is not yet durable; `before` is the term of the previous
    /// entry.
    fn appended(&self, host: u64, entry: &EntryFacts, before: Option<u64>);
    /// A vote was written.
    fn voted(&self, host: u64, vote: &v1::Vote);
    /// A candidate will receive this vote.
    fn granted(&self, host: u64, vote: &v1::Vote);
    /// An entry was applied, with the results of its commands.
    fn applied(&self, host: u64, entry: &EntryFacts, replies: &[v1::CommandReply]);
    /// A snapshot up to this position was installed.
    fn installed(&self, host: u64, index: u64);
}

/// The components of one super-node's consensus.
pub(in crate::supernode) struct SimRaftSetup {
    pub(in crate::supernode) id: u64,
    pub(in crate::supernode) log: LogDisk,
    pub(in crate::supernode) state: StateDisk,
    pub(in crate::supernode) transport: Arc<dyn Transport>,
    pub(in crate::supernode) observer: Arc<dyn Observer>,
    pub(in crate::supernode) planted: Option<PlantedBug>,
    /// Spreads its elections.
    pub(in crate::supernode) rng: SimRng,
    /// The number of entries after which a snapshot is created.
    pub(in crate::supernode) snapshot_every: u64,
}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::supernode) enum SimRaftError {
    /// Another super-node is the leader, if known.
    NotLeader(Option<u64>),
    /// The outcome is unknown, or it is not possible now.
    Other(String),
}

/// The state of the tier as a super-node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::supernode) struct RaftFacts {
    pub(in crate::supernode) leader: Option<u64>,
    pub(in crate::supernode) term: u64,
    pub(in crate::supernode) last: u64,
    pub(in crate::supernode) committed: u64,
    pub(in crate::supernode) applied: u64,
    pub(in crate::supernode) purged: u64,
    pub(in crate::supernode) snapshot: u64,
    pub(in crate::supernode) configs: Vec<BTreeSet<u64>>,
    pub(in crate::supernode) learners: BTreeSet<u64>,
    /// On the leader: how long each other super-node has been silent, in milliseconds.
    pub(in crate::supernode) silent_ms: BTreeMap<u64, Option<u64>>,
    /// On the leader: the replicated position of each other super-node.
    pub(in crate::supernode) replicated: BTreeMap<u64, u64>,
    pub(in crate::supernode) failed: Option<String>,
}

/// A super-node's consensus, for one process.
#[derive(Clone)]
pub(in crate::supernode) struct SimRaft {
    id: u64,
    core: SimRaftCore,
    pacemaker: Arc<Pacemaker<Types, machine::SimStateMachine>>,
    planted: Option<PlantedBug>,
    applied: openraft::alias::WatchReceiverOf<Types, u64>,
    observer: Arc<dyn Observer>,
    probe: StateProbe,
    answered: network::AnsweredHeartbeats,
}

impl SimRaft {
    /// Starts the consensus; must be called within its process.
    pub(in crate::supernode) async fn start(
        setup: SimRaftSetup,
    ) -> Result<(Self, Arc<Index>), String> {
        let every = setup.snapshot_every;
        let keep = every / 2;
        let lag = every * 2;
        let compaction = Compaction { every, keep, lag, ..Compaction::default() };
        let cluster: ClusterId = "sim".parse().map_err(|error| format!("{error}"))?;
        let mut settings = super::build_config(&cluster, compaction).map_err(|e| e.to_string())?;
        // A simulated snapshot is fast.
        settings.install_snapshot_timeout = 5_000;
        settings.snapshot_policy = SnapshotPolicy::LogsSinceLast(every);
        let (sender, applied) = Types::watch_channel(0);
        if setup.planted == Some(PlantedBug::RestoredFollowerIgnored) {
            settings.allow_log_reversion = Some(false);
        }
        let pace = SharedPace::new(|| now_us() / 1_000);
        let log = log::SimLogStore::open(&setup, pace.clone())?;
        let machine = machine::SimStateMachine::open(
            &setup,
            Box::new(move |at| {
                // Sending fails if there is no receiver, which is fine.
                let _ = sender.send(at);
            }),
        )?;
        let index = machine.index();
        let probe = machine.probe();
        let answered = network::AnsweredHeartbeats::default();
        let network = network::SimRaftNetwork {
            answered: Arc::clone(&answered),
            me: setup.id,
            transport: Arc::clone(&setup.transport),
            pace: pace.clone(),
            planted: setup.planted,
        };
        let core = SimRaftCore::new(setup.id, Arc::new(settings), network, log, machine).await;
        let core = core.map_err(|error| error.to_string())?;
        let pacemaker = Pacemaker::new(core.clone(), pace).await.map_err(|error| error.message)?;
        let mut rng = setup.rng;
        let planted = setup.planted;
        Types::spawn(Arc::clone(&pacemaker).run(move || rng.next().to_le_bytes()[0]));
        let raft = Self {
            id: setup.id,
            core,
            pacemaker,
            planted,
            answered,
            applied,
            observer: setup.observer,
            probe,
        };
        Ok((raft, index))
    }

    /// See `Pace::attempt_ms`.
    pub(in crate::supernode) fn attempt_ms(&self, waited_ms: u64) -> u64 {
        self.pacemaker.pace.with(|pace, now_ms| pace.attempt_ms(now_ms, waited_ms))
    }

    /// The followers that have answered a heartbeat since [`SimRaft::forget_heartbeats`]. An idle
    /// tier depends on these, and the simulated one is never idle.
    pub(in crate::supernode) fn answered_heartbeats(&self) -> BTreeSet<u64> {
        self.answered.lock().clone()
    }

    pub(in crate::supernode) fn forget_heartbeats(&self) {
        self.answered.lock().clear();
    }

    /// Founds a tier of these super-nodes.
    pub(in crate::supernode) async fn initialize(&self, voters: &[u64]) -> Result<(), String> {
        let members: BTreeMap<_, _> = voters.iter().map(|id| (*id, node(*id))).collect();
        self.core.initialize(members).await.map_err(|error| error.to_string())
    }

    /// The applied position, and a hash of the index.
    pub(in crate::supernode) fn content(&self) -> (Option<u64>, u64) {
        self.probe.digest()
    }

    /// Answers another super-node.
    pub(in crate::supernode) async fn handle(
        &self,
        message: RaftMessage,
    ) -> Result<RaftMessage, String> {
        network::handle(self, message).await
    }

    /// Commits a batch, if this super-node is the leader.
    pub(in crate::supernode) async fn write(
        &self,
        batch: v1::CommandBatch,
    ) -> Result<Proposed, SimRaftError> {
        let response = self.core.client_write(EntryCommands(batch)).await.map_err(refused_write)?;
        Ok(Proposed { position: response.log_id.index, replies: response.data })
    }

    /// The position that a linearizable read must have applied, if this super-node is the leader.
    pub(in crate::supernode) async fn read_position(
        &self,
        urgency: ReadUrgency,
    ) -> Result<u64, SimRaftError> {
        match self.core.get_read_log_id(urgency.require_quorum()).await {
            Ok((position, _)) => Ok(position.index()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                Err(SimRaftError::NotLeader(to.leader_id))
            }
            Err(error) => Err(SimRaftError::Other(error.to_string())),
        }
    }

    /// Waits until everything up to `position` is applied here.
    pub(in crate::supernode) async fn wait_applied(&self, position: u64, ms: u64) -> bool {
        let mut applied = self.applied.clone();
        let arrived = async {
            while *applied.borrow_and_update() < position {
                if applied.changed().await.is_err() {
                    return false;
                }
            }
            true
        };
        within_ms(ms, arrived).await.unwrap_or(false)
    }

    /// Adds a learner, and waits until it has caught up.
    pub(in crate::supernode) async fn add_learner(&self, id: u64) -> Result<(), SimRaftError> {
        self.core.add_learner(id, node(id), true).await.map(drop).map_err(refused_write)
    }

    /// Changes the voters in one joint change. Removed ones leave the tier.
    pub(in crate::supernode) async fn change_voters(
        &self,
        voters: BTreeSet<u64>,
    ) -> Result<(), SimRaftError> {
        let change = ChangeMembers::ReplaceAllVoters(voters);
        self.core.change_membership(change, false).await.map(drop).map_err(refused_write)
    }

    /// Hands leadership over.
    pub(in crate::supernode) async fn transfer(&self, to: u64) {
        // A refusal is visible: the leader stays the same.
        let _ = self.core.trigger().transfer_leader(to).await;
    }

    /// Returns this super-node's view of the tier.
    pub(in crate::supernode) fn facts(&self) -> RaftFacts {
        let metrics = self.core.metrics().borrow_watched().clone();
        let members = &metrics.membership_config;
        let index = |id: Option<super::wire::LogId>| id.map_or(0, |id| id.index);
        let silent = metrics.heartbeat.iter().flatten().map(|(id, at)| {
            let elapsed: Option<Duration> = at.map(|at| at.elapsed());
            (*id, elapsed.map(|elapsed| u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)))
        });
        let replicated = metrics.replication.iter().flatten().map(|(id, at)| (*id, index(*at)));
        RaftFacts {
            leader: metrics.current_leader,
            term: metrics.current_term,
            last: metrics.last_log_index.unwrap_or(0),
            committed: index(metrics.local_committed),
            applied: index(metrics.last_applied),
            purged: index(metrics.purged),
            snapshot: index(metrics.snapshot),
            configs: members.membership().get_joint_config().clone(),
            learners: members.membership().non_write_voter_ids().collect(),
            silent_ms: silent.collect(),
            replicated: replicated.collect(),
            failed: metrics.running_state.err().map(|error| error.to_string()),
        }
    }
}

fn refused_write(error: RaftError<Types, ClientWriteError<Types>>) -> SimRaftError {
    use ClientWriteError as E;
    match error {
        RaftError::APIError(E::ForwardToLeader(to) | E::LogEntryDiscarded(to)) => {
            SimRaftError::NotLeader(to.leader_id)
        }
        error => SimRaftError::Other(error.to_string()),
    }
}

fn node(id: u64) -> v1::RaftNode {
    let name = format!("super-{id}");
    let cluster_address = format!("super-{id}:7400");
    v1::RaftNode { name, cluster_address, ..Default::default() }
}

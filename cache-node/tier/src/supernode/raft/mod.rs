//! Consensus among super-nodes: one log, applied by each to its index.
//!
//! Invariants: no type of the consensus library leaves this folder, and only our own formats are on
//! disk and on the wire. A proposal may be applied twice, since it is repeated if the leader is
//! lost before it answers. This is correct because all commands of the index are idempotent.
//! Linearizable reads go through [`Raft::read_barrier`] (ReadIndex, which assumes no clocks).
//!
//! | file | purpose |
//! |---|---|
//! | `error` | why the consensus cannot start |
//! | `wire` | converts between the library's types and our messages |
//! | `log`, `entries`, `durable`, `sizes` | the log, its rows, its durable end, and its size |
//! | `machine`, `state`, `snapshot`, `receive` | the state machine, and creating and receiving snapshots |
//! | `compact` | when to take a snapshot, what to purge |
//! | `disk` | file helpers for the log and the state |
//! | `pace`, `pacemaker` | PURE: when to send heartbeats, elect and vote; runs these decisions |
//! | `disk_watch` | measures and reports the disk |
//! | `peers` | compares indexes |
//! | `network`, `service` | client and server of calls between super-nodes |
//! | `leader` | requests that only the leader can answer |
//! | `plan` | PURE: plans or refuses one membership change |
//! | `members` | lists the members, and makes a planned change |
//! | `transfer` | transfers leadership |
//! | `goals` | adds or removes a super-node, one change at a time |
//! | `generation` | which tier the data belongs to, and whether it may take part |
//! | `forks` | detects that two super-nodes have committed different logs |
//! | `founding` | founds a tier that replaces a lost one |
//! | `recovery` | continues from one survivor, offline |
//! | `lost` | detects that the leader's process has ended before its lease expires |
//! | `watch` | this super-node's view of the tier |
//!
//! Must not decide which super-nodes should be members.

mod compact;
mod disk;
mod disk_watch;
mod durable;
mod entries;
mod error;
mod forks;
mod founding;
mod generation;
mod goals;
mod leader;
mod log;
mod lost;
mod machine;
mod members;
mod network;
mod pace;
mod pacemaker;
mod peers;
pub(crate) mod plan;
mod receive;
pub mod recovery;
mod service;
#[cfg(test)]
pub(super) mod simulated;
mod sizes;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;
mod transfer;
mod watch;
mod wire;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Config, SnapshotPolicy};
use shoal_base::metrics::IndexMetrics;
use shoal_base::rpc::{Channel, Channels};
use shoal_base::tasks::{self, Tasks};
use shoal_proto::wire::v1;
use shoal_proto::{ClusterId, ErrorKind, NodeId, RpcError};
use tokio::sync::watch as channel;
use tonic::service::interceptor::InterceptedService;

use self::compact::Compaction;
use self::generation::{DataStatus, IdentityHeaders};
use self::log::LogStore;
use self::machine::IndexStateMachine;
use self::network::{RaftNetwork, to_raft_node};
use self::pacemaker::Pacemaker;
use self::state::StateStore;
use self::wire::Types;
use super::index::{DbCloseProbe, Index};
use crate::ms;

pub use self::error::RaftError;
pub use self::generation::{StopReason, is_replaced};
pub use self::leader::Proposed;
pub use self::pace::DiskHealth;
pub(super) use self::pace::HEARTBEAT_MS;
pub(super) use self::pacemaker::ReadUrgency;
pub use self::plan::{CAUGHT_UP_ENTRIES, MembershipVersion, RequestedChange};
pub(super) use self::service::NOT_RUNNING;
pub use self::service::RaftService;
pub use self::watch::TierState;
pub use self::wire::is_entry;

/// The library's timers, in milliseconds. They only limit its calls, see `pacemaker`.
const LIBRARY_TIMER_MS: u64 = 3 * pace::HUNG_MS;
/// Deadline of a whole snapshot's transfer and installation, in milliseconds.
const SNAPSHOT_DEADLINE_MS: u64 = 30 * 60 * 1_000;
/// How many entries are purged at once. Single deletions would leave too many tombstones.
const PURGE_ENTRIES: u64 = 256;
/// Most calls that wait for the consensus task.
const CALLS_WAITING_MAX: u64 = 4_096;
/// Interval between checks whether the library has closed the databases, in milliseconds.
const CLOSE_POLL_MS: u64 = 10;
/// Longest wait for the databases to close, in milliseconds.
const CLOSE_DEADLINE_MS: u64 = 5_000;

/// The configuration of a super-node's consensus.
#[derive(Clone, Debug)]
pub struct RaftConfig {
    /// The cluster. A log that belongs to another cluster is refused.
    pub cluster_id: ClusterId,
    /// This super-node.
    pub me: v1::NodeInfo,
    /// The data directory; this module owns `raft/` in it.
    pub dir: PathBuf,
    /// Founds a new tier if there is no data; otherwise ignored.
    pub bootstrap: bool,
    /// The new tier replaces one that was lost completely.
    pub replaces_lost: bool,
    /// The lost tier's time of founding, if it was itself a replacement; otherwise 0.
    pub lost_us: u64,
    /// Whether to call other super-nodes from the start, instead of waiting for [`Raft::activate`].
    pub starts_active: bool,
}

type RaftCore = openraft::Raft<Types, IndexStateMachine>;
type RaftClient = v1::raft_client::RaftClient<InterceptedService<Channel, IdentityHeaders>>;

/// A super-node's consensus.
pub struct Raft {
    me: NodeId,
    core: RaftCore,
    network: Arc<RaftNetwork>,
    /// Observes the log's database, which the library keeps open briefly after shutdown.
    pub(super) log_probe: DbCloseProbe,
    state: Arc<StateStore>,
    data_status: DataStatus,
    tier: channel::Receiver<TierState>,
    applied: channel::Receiver<u64>,
    metrics: IndexMetrics,
    pacemaker: Arc<Pacemaker<Types, IndexStateMachine>>,
    /// Locked while the membership is changed.
    changing: tokio::sync::Mutex<()>,
    /// Shared by running writes; a transfer of leadership locks it to pause them.
    write_gate: tokio::sync::RwLock<()>,
    /// Locked while a snapshot is received.
    receiving: tokio::sync::Mutex<()>,
}

impl Raft {
    /// Opens the log and the state, and starts.
    ///
    /// # Errors
    /// When the data cannot be read, or belongs to another super-node.
    pub async fn start(
        config: RaftConfig,
        channels: Channels,
        tasks: Tasks,
        metrics: IndexMetrics,
    ) -> Result<(Arc<Self>, Arc<Index>), RaftError> {
        Self::start_with(config, Compaction::default(), channels, tasks, metrics).await
    }

    async fn start_with(
        config: RaftConfig,
        compaction: Compaction,
        channels: Channels,
        tasks: Tasks,
        metrics: IndexMetrics,
    ) -> Result<(Arc<Self>, Arc<Index>), RaftError> {
        let RaftConfig { cluster_id, me: info, dir, bootstrap, replaces_lost, lost_us, .. } =
            config;
        let me = info.node_id;
        let is_active = config.starts_active;
        let identity = v1::RaftIdentity { cluster_id: cluster_id.to_string(), node_id: me };
        let founder = info.clone();
        let dir = dir.join("raft");
        let opening = metrics.clone();
        let status_tasks = tasks.clone();
        let folder = dir.clone();
        let open = move || {
            if bootstrap && is_to_be_founded(&dir, replaces_lost) {
                found_tier(&dir, &founder, &identity, replaces_lost, lost_us, &opening)?;
            }
            let data_status = DataStatus::open(&dir, status_tasks)?;
            let (state, log) = open(&dir, &identity, opening)?;
            Ok::<_, RaftError>((state, log, data_status))
        };
        let (state, log, data_status) =
            tasks::blocking("raft open", open).await.map_err(core_error)??;
        let (applying, applied) = channel::channel(0);
        let machine =
            IndexStateMachine::new(Arc::clone(&state), applying, log.progress(), metrics.clone())?;
        let index = Arc::clone(&state.index);
        let pace = log.durable.pace();
        let lineage = data_status.data.clone();
        let network =
            RaftNetwork::new(NodeId(me), channels, lineage, is_active, pace.clone(), &index);
        let network = Arc::new(network);
        let settings = Arc::new(build_config(&cluster_id, compaction)?);
        let log_probe = log.database().close_probe();
        let sizes = Arc::clone(&log.sizes);
        let core = RaftCore::new(me, settings, network.clone(), log, machine).await;
        let core = core.map_err(core_error)?;
        let pacemaker = Pacemaker::new(core.clone(), pace).await.map_err(core_error)?;
        if bootstrap && !core.is_initialized().await.map_err(core_error)? {
            let only_voter_nodes = BTreeMap::from([(me, to_raft_node(&info))]);
            core.initialize(only_voter_nodes).await.map_err(core_error)?;
        }
        let tier = watch::spawn_watcher(&core, &tasks, metrics.clone());
        compact::spawn_compaction(&core, sizes, compaction, &tasks);
        let raft = Arc::new(Self {
            me: NodeId(me),
            core,
            network,
            log_probe,
            state,
            data_status,
            tier,
            applied,
            metrics,
            pacemaker,
            changing: Default::default(),
            write_gate: Default::default(),
            receiving: Default::default(),
        });
        tasks.spawn_until_stopped("raft-members", raft.clone().maintain_membership());
        tasks.spawn_until_stopped("raft-lost", raft.clone().watch_leader());
        let draw = || shoal_base::clock::random_u64().unwrap_or_default().to_le_bytes()[0];
        tasks.spawn_until_stopped("raft-pace", raft.pacemaker.clone().run(draw));
        tasks.spawn_until_stopped("raft-disk-probe", raft.clone().probe_disk(folder));
        tasks.spawn_until_stopped("raft-disk", raft.clone().report_disk());
        Ok((raft, index))
    }

    /// What this super-node knows of the tier. A new entry or a heartbeat alone wakes no receiver.
    pub fn watch(&self) -> channel::Receiver<TierState> {
        self.tier.clone()
    }

    /// What this super-node knows of the tier now.
    pub fn state(&self) -> TierState {
        self.tier.borrow().clone()
    }

    /// Whether this super-node is the leader, as far as it knows.
    pub fn is_leader(&self) -> bool {
        self.tier.borrow().leader == Some(self.me)
    }

    /// Notes a super-node's address, which it has reported itself. It may then call with its id,
    /// even if the membership here does not have it yet. Must only be called for configured seeds
    /// and members of the tier.
    pub fn learn_address(&self, info: &v1::NodeInfo) {
        self.network.learn(info);
    }

    /// Returns the address of a super-node.
    pub fn find_address(&self, id: NodeId) -> Option<String> {
        let node = self.network.find(id).or_else(|| self.member(id));
        node.map(|node| node.cluster_address)
    }

    /// Returns a super-node's name for the log, or its id if the name is unknown.
    pub(crate) fn find_name(&self, id: NodeId) -> String {
        let node = self.network.find(id).or_else(|| self.member(id));
        node.map_or_else(|| id.to_string(), |node| node.name)
    }

    /// Returns the addresses of the other super-nodes in the membership.
    pub fn addresses(&self) -> Vec<String> {
        let members = Arc::clone(&self.core.metrics().borrow_watched().membership_config);
        let others = members.nodes().filter(|(id, _)| **id != self.me.0);
        others.map(|(_, node)| node.cluster_address.clone()).collect()
    }

    fn member(&self, id: NodeId) -> Option<v1::RaftNode> {
        // The borrow blocks the consensus task, so this clones at once.
        let members = Arc::clone(&self.core.metrics().borrow_watched().membership_config);
        members.get_node(&id.0).cloned()
    }

    /// Whether this super-node has applied the log up to `position`.
    pub fn has_applied(&self, position: u64) -> bool {
        *self.applied.borrow() >= position
    }

    /// Waits until this super-node has applied the log up to `position`.
    ///
    /// # Errors
    /// `Retry` when that takes longer than `deadline`, `Closed` when Raft has stopped.
    pub async fn wait_applied(&self, position: u64, deadline: Duration) -> Result<(), RpcError> {
        let mut applied = self.applied.clone();
        let waited = tokio::time::timeout(deadline, applied.wait_for(|at| *at >= position)).await;
        let timed_out = |_| RpcError::retry(format!("position {position} is not applied here yet"));
        let stopped = |_| RpcError::new(ErrorKind::Closed, "raft has stopped");
        waited.map_err(timed_out)?.map(drop).map_err(stopped)
    }

    /// Stops Raft and closes the log. The state stays open while an [`Index`] exists.
    pub async fn shutdown(&self) {
        if let Err(error) = self.core.shutdown().await {
            tracing::error!(%error, "Raft did not shut down cleanly");
        }
        // The library's tasks end a little later and keep the log open until then. A snapshot that
        // is being created keeps the state open. The remaining reference belongs to this handle.
        for _ in 0..CLOSE_DEADLINE_MS / CLOSE_POLL_MS {
            if self.log_probe.is_closed() && Arc::strong_count(&self.state) <= 1 {
                return;
            }
            tokio::time::sleep(ms(CLOSE_POLL_MS)).await;
        }
        tracing::warn!("Raft has not closed its log or its state yet");
    }
}

/// Whether the super-node whose data is in `dir` has voted or has entries, so that it belongs to a tier.
pub fn has_history(dir: &Path) -> bool {
    match durable::read(&dir.join("log").with_extension(log::NOTE)) {
        Ok(noted) => noted.is_some_and(|noted| noted != Default::default()),
        // Opening the log reports the error.
        Err(_) => true,
    }
}

/// Whether a bootstrapping super-node has yet to found and name its tier, even if it was about to
/// join another one.
fn is_to_be_founded(dir: &Path, replaces_lost: bool) -> bool {
    let is_nameless = || !replaces_lost && !dir.join(generation::TIER_FILE).exists();
    !dir.join("log").exists() || is_nameless() && !has_history(dir)
}

/// Founds a tier in `dir`: gives it a name, and if it replaces a lost one, begins its log after
/// every position of the lost log.
fn found_tier(
    dir: &Path,
    me: &v1::NodeInfo,
    identity: &v1::RaftIdentity,
    replaces_lost: bool,
    lost_us: u64,
    metrics: &IndexMetrics,
) -> Result<(), RaftError> {
    let name = generation::new_name(replaces_lost, lost_us)?;
    if replaces_lost {
        disk::remove(dir)?;
        return founding::replace_lost(dir, me, identity, name, metrics);
    }
    std::fs::create_dir_all(dir)?;
    Ok(generation::write_marker(dir, generation::TIER_FILE, name)?)
}

/// Opens the log and the state, and checks that they are consistent.
fn open(
    dir: &Path,
    identity: &v1::RaftIdentity,
    metrics: IndexMetrics,
) -> Result<(Arc<StateStore>, LogStore), RaftError> {
    std::fs::create_dir_all(dir)?;
    let log = LogStore::open(&dir.join("log"), identity, metrics)?;
    let state = StateStore::open(dir, identity)?;
    let applied = state.applied()?.last_log_id;
    log.reconcile(applied, state.installed())?;
    let snapshot = state.snapshots.current().and_then(|snapshot| snapshot.position());
    let held = applied.max(snapshot);
    let purged = log.purged()?;
    if held < purged {
        let state = held.map(|id| id.index);
        let purged = purged.map_or(0, |id| id.index);
        return Err(RaftError::Lost { path: dir.to_owned(), state, purged });
    }
    Ok((Arc::new(state), log))
}

fn core_error(error: impl std::fmt::Display) -> RaftError {
    RaftError::Core(error.to_string())
}

fn closed(error: impl std::fmt::Display) -> RpcError {
    RpcError::new(ErrorKind::Closed, format!("raft: {error}"))
}

fn build_config(cluster_id: &ClusterId, compaction: Compaction) -> Result<Config, RaftError> {
    let settings = Config {
        cluster_name: cluster_id.to_string(),
        enable_heartbeat: false,
        enable_elect: false,
        heartbeat_interval: LIBRARY_TIMER_MS,
        election_timeout_min: LIBRARY_TIMER_MS + 1,
        election_timeout_max: LIBRARY_TIMER_MS + 2,
        // A follower whose disk was restored receives its entries again. `pace` guards its vote.
        allow_log_reversion: Some(true),
        install_snapshot_timeout: SNAPSHOT_DEADLINE_MS,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(compaction.every),
        max_in_snapshot_log_to_keep: compaction.keep,
        replication_lag_threshold: compaction.lag,
        purge_batch_size: PURGE_ENTRIES.min(compaction.every),
        api_channel_size: Some(CALLS_WAITING_MAX),
        enable_pre_vote: Some(true),
        // A former leader must not campaign as soon as it restarts: its disk may have been restored,
        // so `pace` lets it listen first.
        enable_leader_restore: Some(false),
        ..Config::default()
    };
    settings.validate().map_err(core_error)
}

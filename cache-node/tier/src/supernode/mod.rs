//! The super-node: the replicated index, the leases and sessions that each super-node keeps
//! locally, and the service that nodes call.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | starts and stops a super-node |
//! | `node` | the state that its components share |
//! | `service` | the service that nodes and other super-nodes call |
//! | `raft` | consensus: one log, applied by each super-node to its index |
//! | `index` | the replicated state machine |
//! | `batch` | batches commands into log entries |
//! | `session`, `session_sender` | serves sessions with members |
//! | `admission` | decides which members may open a session |
//! | `clones` | refuses a second process under the name of a running member |
//! | `session_gate` | limits how many sessions start at a time |
//! | `handover` | moves the sessions of a stopping super-node to the others |
//! | `ledger` | PURE: each session's acknowledged fences and lease expiry |
//! | `lookup` | finds holders, publishes objects |
//! | `local_replica` | finds the holders of any key for the node in this process |
//! | `batched` | publishes the objects of a busy node, and ends their leases |
//! | `purge`, `sites`, `verify` | purges, changes of sites, audits. The calls about pins are in `crate::pins::service` |
//! | `history` | records, reads and verifies the history |
//! | `regions` | passes fences to other clusters, and keeps how far this one has followed its parents |
//! | `budgets` | on the leader: leases shares of origin budgets |
//! | `join`, `may_found` | joins a tier, or decides to found one |
//! | `registration`, `view` | maintains this super-node's own membership, and its view of the cluster |
//! | `changes` | view changes, encoded once for all members |
//! | `reaper`, `sweep`, `cleanup` | removes expired leases, sessions, members and records |
//! | `agreement` | compares this super-node's index with the other replicas |
//! | `selection`, `selector` | PURE: selects the voters; on the leader: applies the selection |
//! | `standbys`, `standby` | reports on nodes that could be super-nodes, and the call that starts one |
//! | `checks` | PURE: checks requests against the limits |
//! | `timing` | PURE: the tier's timeouts, all derived from the session lease |
//! | `since` | PURE: tracks how long a condition has held |
//! | `environment` | the runtime interface that production and the simulation implement |
//!
//! Invariants: all durable state is in the log, and the rest is rebuilt in seconds; a super-node
//! that may have missed committed entries renews no session lease. A super-node that also caches
//! has a session with the tier like every node: this module knows nothing about caching.
//!
//! If the tier selects a node's role, the leader tells the node when to start and stop its
//! super-node.

mod admission;
mod agreement;
mod batch;
mod batched;
mod budgets;
mod changes;
mod checks;
mod cleanup;
mod clones;
mod environment;
mod handover;
mod history;
pub mod index;
mod join;
mod ledger;
mod local_replica;
mod lookup;
mod may_found;
mod node;
mod purge;
pub mod raft;
mod reaper;
mod regions;
mod registration;
pub mod selection;
mod selector;
mod service;
mod session;
mod session_gate;
mod session_sender;
#[cfg(test)]
mod sim;
mod since;
mod sites;
pub mod standby;
mod standbys;
mod sweep;
#[cfg(test)]
mod tests;
mod timing;
mod verify;
mod view;
mod witness_changes;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::Mutex;
use shoal_base::clock;
use shoal_base::metrics::IndexMetrics;
use shoal_base::rpc::Channels;
use shoal_base::tasks::Tasks;
use shoal_proto::limits::WRITE_DEADLINE_MS;
use shoal_proto::wire::v1::command::Command;
use shoal_proto::wire::{WireError, v1};
use shoal_proto::{ClusterId, NodeId, RpcError};
use tokio::sync::watch;

use self::batch::Batcher;
use self::environment::SuperNodeEnv;
use self::ledger::SessionLedger;
use self::raft::{MembershipVersion, Raft, RaftConfig, RaftError, StopReason};
use self::selection::SelectionConfig;
use self::session::Sessions;
use crate::home::{Home, LeaseTable};
use crate::ms;

pub use self::clones::check_not_cloned;
pub use self::may_found::may_found;
pub use self::node::SuperNode;
pub use self::selector::{LastChange, SelectorStatus};
pub use self::service::{IndexService, services};
pub use self::timing::Timing;

/// How long a graceful stop waits for its `MemberDown` command to be committed, in milliseconds.
const MEMBER_DOWN_DEADLINE_MS: u64 = 1_000;

/// The configuration of a super-node.
#[derive(Clone, Debug)]
pub struct SuperConfig {
    /// The cluster.
    pub cluster_id: ClusterId,
    /// This super-node, with the addresses under which others reach it.
    pub me: v1::NodeInfo,
    /// The data directory.
    pub dir: PathBuf,
    /// Founds a new tier if there is no data and no other tier is found.
    pub bootstrap: bool,
    /// The new tier replaces one that was lost completely.
    pub replaces_lost: bool,
    /// The lost tier's time of founding, if it was itself a replacement; otherwise 0.
    pub lost_us: u64,
    /// Addresses of other super-nodes.
    pub seeds: Vec<String>,
    /// The tier's timeouts and intervals.
    pub timing: Timing,
    /// How the tier selects voters among nodes with `role = "auto"`.
    pub wanted: SelectionConfig,
}

/// Why a super-node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum SuperError {
    /// Its own node information exceeds a limit.
    #[error("invalid node information for this super-node: {0}")]
    NodeInfo(#[from] WireError),
    /// Consensus cannot start.
    #[error(transparent)]
    Raft(#[from] RaftError),
    /// The operating system has no random numbers.
    #[error("no randomness from the operating system: {0}")]
    Random(#[from] std::io::Error),
}

impl SuperError {
    /// Whether a later attempt may succeed: the disk failed, but the data is not damaged and
    /// belongs to this super-node.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Raft(error) => error.is_transient(),
            Self::NodeInfo(_) | Self::Random(_) => false,
        }
    }

    /// The data directory, if the tier was recovered without this data or the data belongs to a
    /// second tier. In both cases no tier depends on its votes.
    pub fn outdated_dir(&self) -> Option<&Path> {
        match self {
            Self::Raft(RaftError::Ended {
                path,
                ended: StopReason::Superseded | StopReason::SecondTier,
            }) => Some(path),
            _ => None,
        }
    }
}

/// The state of a super-node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SuperStatus {
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// The term.
    pub term: u64,
    /// The last position applied here.
    pub applied: u64,
    /// It is a voter.
    pub voter: bool,
    /// It is a learner that must not become a voter by itself.
    pub held_back: bool,
    /// It is a member and has recently applied everything that was committed, so it serves
    /// sessions.
    pub in_touch: bool,
    /// The position from which its index differs from the tier's. If set, it serves no requests.
    pub diverged: Option<u64>,
    /// The newest fence's position.
    pub fence_position: u64,
    /// Why it stopped taking part in Raft.
    pub ended: Option<StopReason>,
    /// Sessions open here.
    pub sessions: usize,
    /// Fill leases of this home.
    pub leases: usize,
    /// The approximate number of objects in the index.
    pub heads: u64,
}

impl SuperNode {
    /// Opens the data and starts the super-node. It joins the tier in the background, for which the
    /// caller must serve its RPC services.
    ///
    /// # Errors
    /// When the data cannot be opened.
    pub async fn start(
        config: SuperConfig,
        channels: Channels,
        tasks: Tasks,
        metrics: IndexMetrics,
    ) -> Result<Arc<Self>, SuperError> {
        let SuperConfig {
            cluster_id, me, dir, replaces_lost, lost_us, seeds, timing, wanted, ..
        } = config;
        let info = checks::check_member(Some(me))?;
        // Existing data means that an earlier process ran here, and members may still hold its
        // leases.
        let has_run_before = tokio::fs::try_exists(dir.join("raft")).await.unwrap_or(true);
        let others: Vec<_> =
            seeds.iter().filter(|it| **it != info.cluster_address).cloned().collect();
        let lost_at_us = replaces_lost.then_some(lost_us);
        // Without Raft history it may have been about to join, so check again to avoid founding a
        // second tier.
        let bootstrap = config.bootstrap
            && (raft::has_history(&dir.join("raft"))
                || may_found(&cluster_id, &channels, &others, lost_at_us).await);
        if config.bootstrap && !bootstrap {
            tracing::warn!("a tier already exists: joining it instead of founding one");
        }
        let started = clock::monotonic();
        let incarnation = clock::random_u64()?;
        let regions = regions::RegionState::new(&dir);
        let raft = RaftConfig {
            cluster_id: cluster_id.clone(),
            me: info.clone(),
            dir,
            bootstrap,
            replaces_lost,
            lost_us,
            starts_active: !has_run_before,
        };
        let (raft, index) =
            Raft::start(raft, channels.clone(), tasks.clone(), metrics.clone()).await?;
        let former_until_ms = timing.former_until_ms(has_run_before, bootstrap && replaces_lost);
        let proposing = raft.clone();
        let propose = move |batch| {
            let raft = proposing.clone();
            async move { raft.propose(batch, ms(WRITE_DEADLINE_MS)).await }
        };
        let node = Arc::new(Self {
            cluster_id,
            info,
            timing,
            incarnation,
            batcher: Batcher::start(&tasks, propose),
            raft,
            index,
            reads: node::new_read_semaphore(),
            leases: Mutex::new(LeaseTable::new(timing.fill_lease_ms.into())),
            sessions: Arc::new(Sessions::new(SessionLedger::new(timing, former_until_ms))),
            session_gate: session_gate::SessionGate::new(metrics.sessions_waiting.clone()),
            reports: Default::default(),
            selected: watch::Sender::default(),
            absences: Mutex::default(),
            stalled_witnesses: Mutex::default(),
            unfenced_writes: Mutex::default(),
            pin_purge_table: Arc::default(),
            budgets: Mutex::default(),
            regions,
            probes: Default::default(),
            view: watch::Sender::default(),
            changes: Default::default(),
            in_touch_at: watch::Sender::default(),
            leaving: AtomicBool::new(false),
            diverged: AtomicU64::new(0),
            refused: Default::default(),
            channels,
            metrics,
            tasks: tasks.clone(),
            started,
        });
        node.spawn_upkeep(wanted, seeds);
        Ok(node)
    }

    /// Starts the background tasks.
    fn spawn_upkeep(self: &Arc<Self>, wanted: SelectionConfig, seeds: Vec<String>) {
        let tasks = &self.tasks;
        tasks.spawn_until_stopped("tier-view", view::run(self.clone()));
        tasks.spawn_until_stopped("tier-sessions", session::end_outdated(self.clone()));
        tasks.spawn_until_stopped("tier-registration", registration::run(self.clone()));
        tasks.spawn_until_stopped("tier-reaper", reaper::run(self.clone()));
        tasks.spawn_until_stopped("tier-agreement", agreement::run(self.clone()));
        tasks.spawn_until_stopped("tier-cleanup", cleanup::run(self.clone()));
        tasks.spawn_until_stopped("tier-history", history::run(self.clone()));
        tasks.spawn_until_stopped("tier-witnesses", witness_changes::run(self.clone()));
        tasks.spawn_until_stopped("tier-confirmations", purge::watch_confirmations(self.clone()));
        tasks.spawn_until_stopped("tier-budgets", budgets::run(self.clone()));
        tasks.spawn_until_stopped("tier-urls", self.clone().scan_urls());
        tasks.spawn_until_stopped("tier-selector", selector::run(self.clone(), wanted));
        tasks.spawn_until_stopped("tier-join", join::run(self.clone(), seeds));
    }

    /// Returns the state of this super-node.
    pub fn status(&self) -> SuperStatus {
        let state = self.raft.state();
        SuperStatus {
            leader: state.leader,
            term: state.term,
            applied: state.applied,
            voter: state.voters.contains(&self.id()),
            held_back: state.held_back.contains(&self.id()),
            in_touch: self.in_touch(),
            ended: *self.raft.ended().borrow(),
            diverged: self.diverged(),
            fence_position: self.index.fence_position(),
            sessions: self.ledger(|ledger| ledger.open_count()),
            leases: self.leases(|_, leases| leases.len()),
            heads: self.index.heads_estimate(),
        }
    }

    /// Whether it knows a leader, and has recently applied everything that was committed.
    pub fn reaches_tier(&self) -> bool {
        self.in_touch() && self.raft.watch().borrow().leader.is_some()
    }

    /// How the disk with the log responds. Never waits for that disk.
    pub fn disk_health(&self) -> raft::DiskHealth {
        self.raft.disk_health()
    }

    /// Why it stopped, if its disk failed. It may work again when it is restarted with the same
    /// data.
    pub fn disk_failure(&self) -> Option<String> {
        let state = self.raft.state();
        if state.disk_failed { state.failed } else { None }
    }

    /// Watches the state of voter selection, which is set while this super-node is the leader.
    pub fn selected(&self) -> watch::Receiver<Option<SelectorStatus>> {
        self.selected.subscribe()
    }

    /// Whether the index lists this super-node process as a member.
    pub fn is_registered(&self) -> bool {
        registration::is_registered(self)
    }

    /// Returns a function that reports whether the log and the state are closed and can be opened
    /// again. Tasks and threads may keep them open after the super-node is dropped.
    pub fn released(self: &Arc<Self>) -> impl Fn() -> bool + Send + use<> {
        let log = self.raft.log_probe.clone();
        let state = self.index.db().close_probe();
        move || log.is_closed() && state.is_closed()
    }

    /// Returns the members of the tier, as its leader knows them.
    ///
    /// # Errors
    /// `Retry` when no leader with a quorum answers in time.
    pub async fn members(&self) -> Result<v1::MembersReply, RpcError> {
        self.raft.members(ms(WRITE_DEADLINE_MS)).await
    }

    /// Asks the leader to change the membership, provided that it still equals `expected`.
    ///
    /// # Errors
    /// `Retry` when the outcome is not known in time. A change that a rule forbids is
    /// reported in the reply.
    pub async fn change_membership(
        &self,
        change: v1::change_membership_request::Change,
        expected: MembershipVersion,
    ) -> Result<v1::ChangeMembershipReply, RpcError> {
        let request = v1::ChangeMembershipRequest {
            node_id: self.info.node_id,
            expected_position: expected.position,
            expected_hash: expected.hash,
            change: Some(change),
        };
        self.raft.change_membership(request, ms(WRITE_DEADLINE_MS)).await
    }

    /// How often the tier was recovered after the loss of its majority.
    pub fn generation(&self) -> u64 {
        self.raft.generation()
    }

    /// Stops the super-node while its process continues as a node. It has already left the tier's
    /// membership. Its members open sessions elsewhere, and it confirms purges until all leases
    /// that it granted have expired. The process reports its new role to the tier by itself.
    pub async fn retire(&self) {
        self.hand_over().await;
        let until_ms = self.ledger(|ledger| ledger.trusted_until_ms());
        let left_ms = until_ms.saturating_sub(self.now_ms()).min(self.timing.trust_ms());
        tokio::time::sleep(ms(left_ms)).await;
        self.raft.shutdown().await;
    }

    /// Stops gracefully: members open sessions elsewhere, the tier records the stop, and leadership
    /// is transferred.
    pub async fn shutdown(&self) {
        self.hand_over().await;
        let down = v1::MemberDown { node_id: self.info.node_id, session_id: self.incarnation };
        let submission = self.submit(Command::MemberDown(down));
        let recorded = tokio::time::timeout(ms(MEMBER_DOWN_DEADLINE_MS), submission).await;
        if let Err(error) = recorded.map_err(RpcError::bug).flatten() {
            tracing::info!(%error, "could not report this shutdown to the tier");
        }
        self.raft.shutdown().await;
    }
}

//! The state of a running super-node: consensus, index, leases, sessions, and whether it is up to
//! date with the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use shoal_base::clock;
use shoal_base::membership::tier::TierId;
use shoal_base::membership::{ClusterView, Member};
use shoal_base::metrics::IndexMetrics;
use shoal_base::refusals::LoggedRefusals;
use shoal_base::rpc::{self, Channel, Channels, with_deadline};
use shoal_base::tasks::{self, Tasks};
use shoal_proto::limits::{RPC_DEADLINE_MS, WRITE_DEADLINE_MS};
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::command::Command;
use shoal_proto::wire::v1::index_client::IndexClient;
use shoal_proto::{ClusterId, LeaseId, NodeId, RpcError};
use tokio::sync::{Semaphore, watch};
use tonic::Request;

use super::batch::{Batcher, CommandOutcome};
use super::budgets::Budgets;
use super::changes::{self, ChangeCache, EncodedChange};
use super::environment::SuperNodeEnv;
use super::index::Index;
use super::ledger::SessionLedger;
use super::lookup;
use super::purge::{Absences, UnfencedWrites};
use super::raft::{Raft, ReadUrgency, TierState};
use super::regions::RegionState;
use super::selector::SelectorStatus;
use super::session::Sessions;
use super::session_gate::SessionGate;
use super::standbys::CapabilityReports;
use super::timing::Timing;
use crate::fences::FenceRule;
use crate::home::{HolderLookup, Home, KeyQuery, LeaseClaim, LeaseDecision, LeaseTable, Probes};
use crate::pins::purge_table::PinPurgeTable;
use crate::{as_ms, facts, gauge, ms};

/// Interval between checks for acknowledgements while none arrives, in milliseconds.
const ACK_POLL_INTERVAL_MS: u64 = 50;
/// The pause after a check is this many times the check's duration, which grows with the number of
/// members.
const ACK_POLL_PAUSE_FACTOR: u32 = 4;
/// Maximum concurrent disk reads of the index, per processor. Each takes a thread, and hundreds of
/// them would starve heartbeats. Further reads wait until their callers give up.
const READS_PER_PROCESSOR: usize = 4;

/// Creates the semaphore that limits disk reads of the index.
pub(super) fn new_read_semaphore() -> Arc<Semaphore> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    Arc::new(Semaphore::new(READS_PER_PROCESSOR * processors))
}

/// A running super-node.
pub struct SuperNode {
    pub(super) cluster_id: ClusterId,
    pub(super) info: v1::NodeInfo,
    pub(super) timing: Timing,
    /// The session id under which this process is registered as a member.
    pub(super) incarnation: u64,
    pub(crate) raft: Arc<Raft>,
    pub(crate) index: Arc<Index>,
    /// Limits concurrent disk reads of the index.
    pub(super) reads: Arc<Semaphore>,
    pub(super) batcher: Batcher,
    pub(super) leases: Mutex<LeaseTable>,
    pub(super) sessions: Arc<Sessions>,
    pub(super) session_gate: SessionGate,
    pub(super) reports: CapabilityReports,
    /// How the leader selects voters, if this super-node is the leader.
    pub(super) selected: watch::Sender<Option<SelectorStatus>>,
    pub(super) absences: Mutex<Absences>,
    /// The witnesses that have not confirmed the newest fence in time, if they are too many.
    pub(super) stalled_witnesses: Mutex<Vec<v1::NodeInfo>>,
    pub(super) unfenced_writes: Mutex<UnfencedWrites>,
    pub(crate) pin_purge_table: Arc<tokio::sync::Mutex<PinPurgeTable>>,
    pub(super) budgets: Budgets,
    pub(super) regions: RegionState,
    pub(super) probes: Probes,
    pub(super) view: watch::Sender<ClusterView>,
    pub(super) changes: ChangeCache,
    /// When this super-node last had every committed entry; `None` before the first time.
    pub(super) in_touch_at: watch::Sender<Option<u64>>,
    /// A graceful stop has begun.
    pub(super) leaving: AtomicBool,
    /// The position from which the index is known to differ from the tier's; 0 if it does not.
    pub(super) diverged: AtomicU64,
    /// Refused members, by the reason that they were given.
    pub(super) refused: LoggedRefusals<String, ()>,
    pub(super) channels: Channels,
    pub(super) metrics: IndexMetrics,
    pub(super) tasks: Tasks,
    pub(super) started: Instant,
}

impl SuperNode {
    /// This super-node's id.
    pub fn id(&self) -> NodeId {
        NodeId(self.info.node_id)
    }

    /// Watches this super-node's view of the cluster.
    pub fn view(&self) -> watch::Receiver<ClusterView> {
        self.view.subscribe()
    }

    /// Commits a command through Raft.
    ///
    /// # Errors
    /// `Retry` when it is not known to be committed in time.
    pub(crate) async fn submit(&self, command: Command) -> Result<CommandOutcome, RpcError> {
        let timed_out =
            |_| RpcError::retry("not committed in time; it may still be committed later");
        let submitted = async {
            // The registration begins a span of the log, and must come first: see `index/spans`.
            if !matches!(command, Command::PutMember(_)) && self.in_touch_at.borrow().is_none() {
                self.raft.expect_running()?;
                let mut changes = self.index.changed();
                while !self.is_registered() && changes.changed().await.is_ok() {}
            }
            self.batcher.submit(command).await
        };
        tokio::time::timeout(ms(WRITE_DEADLINE_MS), submitted).await.map_err(timed_out)?
    }

    /// Returns the members that are super-nodes.
    pub(super) fn super_nodes(&self) -> Vec<Member> {
        self.index.super_nodes()
    }

    /// Creates a client for another super-node.
    ///
    /// # Errors
    /// When its address cannot be used.
    pub(super) fn client(&self, other: &Member) -> Result<IndexClient<Channel>, RpcError> {
        Ok(IndexClient::new(self.channels.channel_to(&other.cluster_address, &other.name)?))
    }

    /// The position from which the index is known to differ from the tier's.
    pub(super) fn diverged(&self) -> Option<u64> {
        Some(self.diverged.load(Ordering::Relaxed)).filter(|position| *position > 0)
    }

    /// Checks that the index here may be used for answers.
    ///
    /// # Errors
    /// `Retry` when it differs from the tier's: the caller must ask another super-node.
    pub(super) fn check_not_diverged(&self) -> Result<(), RpcError> {
        let differs = |at| format!("the index here differs from the tier's at position {at}");
        self.diverged().map_or(Ok(()), |position| Err(RpcError::retry(differs(position))))
    }

    fn is_recent(&self, touched: Option<u64>) -> bool {
        !self.leaving.load(Ordering::Relaxed)
            && self.diverged().is_none()
            && touched.is_some_and(|at| self.now_ms() < at + self.timing.in_touch_ms())
    }

    fn check_not_leaving(&self) -> Result<(), RpcError> {
        if self.leaving.load(Ordering::Relaxed) {
            Err(RpcError::retry("this super-node is leaving"))
        } else {
            Ok(())
        }
    }

    /// Waits briefly until this super-node is up to date with the log.
    ///
    /// # Errors
    /// `Retry` when it does not catch up, `Closed` when its Raft has stopped: the caller
    /// may try another super-node.
    pub(super) async fn wait_until_caught_up(&self) -> Result<(), RpcError> {
        self.check_not_leaving()?;
        self.raft.expect_running()?;
        let mut touched = self.in_touch_at.subscribe();
        let recent = touched.wait_for(|at| self.is_recent(*at));
        match tokio::time::timeout(ms(RPC_DEADLINE_MS / 2), recent).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(RpcError::retry("this super-node cannot reach the tier")),
        }
    }

    /// Checks that the caller is the member `id`, and returns that member.
    ///
    /// # Errors
    /// `Denied` when the caller's certificate belongs to another member, `Retry` when there is no
    /// such member.
    pub(super) async fn authenticate_caller<T>(
        &self,
        request: &Request<T>,
        id: u64,
    ) -> Result<Member, RpcError> {
        self.check_not_diverged()?;
        let mut member = self.index.member(NodeId(id));
        if member.is_none() {
            // Its session may have begun elsewhere a moment ago.
            self.raft.read_barrier(ms(RPC_DEADLINE_MS / 2)).await?;
            member = self.index.member(NodeId(id));
        }
        let unknown = || format!("node {} is not a member: begin a session first", NodeId(id));
        let member = member.ok_or_else(|| RpcError::retry(unknown()))?;
        rpc::check_caller(self.channels.security(), request, &member.name)?;
        Ok(member)
    }

    /// Reads the index's disk outside of the runtime's threads.
    ///
    /// # Errors
    /// The error of `read`.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Index) -> Result<T, RpcError> + Send + 'static,
    ) -> Result<T, RpcError> {
        let index = Arc::clone(&self.index);
        let permit = Arc::clone(&self.reads).acquire_owned().await.map_err(RpcError::bug)?;
        let read = move || {
            let _permit = permit;
            read(&index)
        };
        tasks::blocking("index read", read).await.map_err(RpcError::bug)?
    }

    /// Keeps the filter of cached URLs complete.
    pub(super) async fn scan_urls(self: Arc<Self>) {
        loop {
            let scan = |index: &Index| index.scan_urls().map_err(RpcError::bug);
            // After an error, the filter stays incomplete and finds every URL.
            if !self.index.url_filter(|filter| filter.needs_scan())
                || self.read(scan).await.is_err()
            {
                tasks::next_tick(ms(self.timing.sweep_every_ms())).await;
            }
        }
    }

    /// Returns a function that tells whether a member is up and its session did not just end.
    pub(super) fn liveness(&self) -> impl Fn(NodeId) -> bool + Send + use<> {
        let index = Arc::clone(&self.index);
        let sessions = Arc::clone(&self.sessions);
        move |node| {
            let session = index.find_session(node);
            session.is_some_and(|id| !sessions.ledger(|ledger| ledger.has_ended(id)))
        }
    }
}

impl Home for SuperNode {
    async fn find(&self, ask: &KeyQuery) -> Result<HolderLookup, RpcError> {
        let is_live = self.liveness();
        if let Some(found) = lookup::find_cached(&self.index, ask, clock::wall_ms(), &is_live) {
            return Ok(found);
        }
        let ask = ask.clone();
        self.read(move |index| lookup::find(index, &ask, clock::wall_ms(), is_live)).await
    }

    fn leases<T>(&self, use_leases: impl FnOnce(u64, &mut LeaseTable) -> T) -> T {
        let mut leases = self.leases.lock();
        let result = use_leases(self.now_ms(), &mut leases);
        self.metrics.leases.set(gauge(leases.len()));
        result
    }

    fn new_lease_id(&self) -> Result<LeaseId, RpcError> {
        clock::random_u64().map(LeaseId).map_err(RpcError::bug)
    }

    fn lease_ms(&self) -> u32 {
        self.timing.fill_lease_ms
    }

    fn known_fence(&self) -> u64 {
        self.index.fence_position()
    }

    fn find_member(&self, id: NodeId) -> Option<Member> {
        self.index.member(id)
    }

    async fn probe(&self, filler: LeaseClaim) -> bool {
        let Some(member) = self.index.member(filler.node) else { return false };
        self.probes.holds_lease(&self.channels, member, filler).await
    }

    fn on_decision(&self, _ask: &KeyQuery, decision: &LeaseDecision) {
        if decision.is_new {
            self.metrics.leases_given.inc();
        }
    }
}

impl SuperNodeEnv for SuperNode {
    fn info(&self) -> &v1::NodeInfo {
        &self.info
    }

    fn incarnation(&self) -> u64 {
        self.incarnation
    }

    async fn mark_purged_pins(
        &self,
        fenced: &FenceRule,
        position: u64,
    ) -> Result<Vec<u64>, RpcError> {
        self.mark_pins(fenced, position).await
    }

    fn tier_id(&self) -> Option<TierId> {
        self.raft.tier()
    }

    fn timing(&self) -> Timing {
        self.timing
    }

    fn now_ms(&self) -> u64 {
        as_ms(clock::since(self.started))
    }

    fn wall_ms(&self) -> u64 {
        clock::wall_ms()
    }

    async fn sleep(&self, duration_ms: u64) {
        tokio::time::sleep(ms(duration_ms)).await;
    }

    fn index(&self) -> &Index {
        &self.index
    }

    fn tier_state(&self) -> TierState {
        self.raft.state()
    }

    fn view_change(&self, known: u64) -> EncodedChange {
        self.changes.get(known, |view_members| {
            // A member that has just joined may know more than the view.
            let of_view = view_members.filter(|members| members.epoch() >= known);
            let members = of_view.cloned().unwrap_or_else(|| self.index.members_snapshot());
            changes::encode(&members.since(known), &self.raft.state())
        })
    }

    fn ledger<T>(&self, use_ledger: impl FnOnce(&mut SessionLedger) -> T) -> T {
        self.sessions.ledger(use_ledger)
    }

    fn absences<T>(&self, use_absences: impl FnOnce(&mut Absences) -> T) -> T {
        use_absences(&mut self.absences.lock())
    }

    fn unfenced_writes<T>(&self, use_writes: impl FnOnce(&mut UnfencedWrites) -> T) -> T {
        use_writes(&mut self.unfenced_writes.lock())
    }

    async fn commit(&self, command: Command) -> Result<CommandOutcome, RpcError> {
        self.submit(command).await
    }

    async fn wait_applied(&self, position: u64, deadline_ms: u64) -> Result<(), RpcError> {
        self.raft.wait_applied(position, ms(deadline_ms)).await
    }

    async fn read_barrier_with(
        &self,
        urgency: ReadUrgency,
        deadline_ms: u64,
    ) -> Result<(), RpcError> {
        self.raft.read_barrier_with(urgency, ms(deadline_ms)).await?;
        self.check_not_leaving()
    }

    fn mark_in_touch(&self, at_ms: u64) {
        self.in_touch_at.send_replace(Some(at_ms));
    }

    fn in_touch_at_ms(&self) -> Option<u64> {
        *self.in_touch_at.borrow()
    }

    fn in_touch(&self) -> bool {
        self.is_recent(*self.in_touch_at.borrow())
    }

    fn is_leader(&self) -> bool {
        self.raft.is_leader()
    }

    fn is_responsive(&self, id: NodeId) -> bool {
        let last = self.raft.state().heartbeats.get(&id).copied().flatten();
        last.is_some_and(|at| clock::since(at) < ms(self.timing.in_touch_ms()))
    }

    async fn poll_after_acks<T: Send>(&self, mut check: impl FnMut() -> Option<T> + Send) -> T {
        let mut acks = self.sessions.acks();
        loop {
            acks.borrow_and_update();
            let started = clock::monotonic();
            if let Some(found) = check() {
                return found;
            }
            let pause =
                (clock::since(started) * ACK_POLL_PAUSE_FACTOR).min(ms(ACK_POLL_INTERVAL_MS));
            if pause >= ms(1) {
                tokio::time::sleep(pause).await;
            }
            // Expired leases and acknowledged welcomes are not announced.
            let _ = tokio::time::timeout(ms(ACK_POLL_INTERVAL_MS), acks.changed()).await;
        }
    }

    async fn identify(&self, member: &Member) -> Option<v1::IdentifyReply> {
        // The connection is not kept: there may be thousands of members.
        facts::identify(&Channels::new(self.channels.security().clone()), member).await
    }

    async fn request_confirmation(
        &self,
        other: &Member,
        position: u64,
        deadline_ms: u64,
    ) -> Result<v1::FencesAckedReply, RpcError> {
        let request = v1::FencesAckedRequest { position };
        with_deadline(ms(deadline_ms), self.client(other)?.fences_acked(request)).await
    }
}

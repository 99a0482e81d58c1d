//! Runs heartbeats and elections as `pace` decides, in production and in the simulation.
//!
//! The library's timers are fixed at its start, and also serve as the deadlines of its calls: short
//! ones fail on slow disks and long links, and long ones delay every failover. So they are switched
//! off, and its leases, which are as long, are bypassed. Safety depends on neither.

use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use futures::future::{Either, select};
use openraft::async_runtime::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;
use openraft::{LinearizerOption, ServerState};
use parking_lot::Mutex;
use shoal_base::clock;
use shoal_proto::RpcError;

use super::closed;
use super::pace::{HEARTBEAT_MS, Pace, TICK_MS, postpone_heartbeat_ms};
use super::wire::{Vote, WireConfig, find_last_appended};
use crate::{as_ms, ms};

/// How long a heartbeat waits for the sync of later entries, in milliseconds.
const HEARTBEAT_SYNC_WAIT_MS: u64 = 10;
/// How long a leader waits for a quorum to confirm a read, in milliseconds.
const QUORUM_WAIT_MS: u64 = 1_500;

/// A [`Pace`] with its clock, shared by the log, the network and the pacemaker.
#[derive(Clone)]
pub(super) struct SharedPace {
    pace: Arc<Mutex<Pace>>,
    pub(super) now_ms: fn() -> u64,
}

impl SharedPace {
    pub(super) fn new(now_ms: fn() -> u64) -> Self {
        Self { pace: Arc::default(), now_ms }
    }

    pub(super) fn in_real_time() -> Self {
        static START: LazyLock<Instant> = LazyLock::new(clock::monotonic);
        Self::new(|| as_ms(clock::since(*START)))
    }

    /// Runs `use_pace` with the current time.
    pub(super) fn with<T>(&self, use_pace: impl FnOnce(&mut Pace, u64) -> T) -> T {
        use_pace(&mut self.pace.lock(), (self.now_ms)())
    }

    /// Measures `sync`, which blocks.
    pub(super) fn time_sync<T>(&self, sync: impl FnOnce() -> T) -> T {
        let began_ms = self.with(Pace::begin_sync);
        let result = sync();
        self.with(|pace, now_ms| pace.end_sync(now_ms, began_ms));
        result
    }

    /// See [`Pace::margin_ms`].
    pub(super) fn margin_ms(&self) -> u64 {
        self.with(|pace, now_ms| pace.margin_ms(now_ms))
    }

    /// Fails with `Retry` while the disk hangs.
    pub(super) fn check_disk(&self) -> Result<(), RpcError> {
        let disk = self.with(|pace, now_ms| pace.disk_health(now_ms));
        if !disk.is_hung {
            return Ok(());
        }
        let seconds = disk.sync_ms / 1_000;
        Err(RpcError::retry(format!("the disk of this super-node has hung for {seconds} s")))
    }
}

/// Which of the leader's messages confirms a linearizable read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::supernode) enum ReadUrgency {
    /// A heartbeat of its own.
    Immediate,
    /// The next entry or regular heartbeat, which costs no further call.
    Routine,
}

impl ReadUrgency {
    /// Makes a read wait for a new confirmation by a quorum (ReadIndex).
    pub(super) fn require_quorum(self) -> LinearizerOption {
        let option = LinearizerOption::new(Some(ms(0)), self == Self::Immediate);
        option.with_wait_timeout(ms(QUORUM_WAIT_MS))
    }
}

/// Drives the consensus library's core with the timers of [`Pace`].
pub(super) struct Pacemaker<C: WireConfig, M: RaftStateMachine<C>> {
    core: openraft::Raft<C, M>,
    pub(super) pace: SharedPace,
}

impl<C: WireConfig, M: RaftStateMachine<C>> Pacemaker<C, M> {
    /// Must be called before the core receives any message.
    pub(super) async fn new(
        core: openraft::Raft<C, M>,
        pace: SharedPace,
    ) -> Result<Arc<Self>, RpcError> {
        let stored = core.with_raft_state(|state| {
            (*state.vote_ref(), state.membership_state.effective().voter_ids().count())
        });
        let (vote, voters) = stored.await.map_err(closed)?;
        pace.with(|pace, now_ms| pace.start(now_ms, vote, voters > 1));
        Ok(Arc::new(Self { core, pace }))
    }

    /// Sends heartbeats and starts elections until the core stops.
    pub(super) async fn run(self: Arc<Self>, mut draw: impl FnMut() -> u8) {
        let mut random = draw();
        let mut is_first = true;
        loop {
            let (vote, state, is_alone) = self.observe();
            let is_due = self.pace.with(|pace, now_ms| pace.is_election_due(now_ms, random));
            let (result, pause_ms) = if state == ServerState::Leader {
                match self.postpone_heartbeat_ms() {
                    Some(pause_ms) => (Ok(()), pause_ms),
                    None => (self.core.trigger().heartbeat().await.map_err(closed), HEARTBEAT_MS),
                }
            } else if is_due || is_first && is_alone && state == ServerState::Follower {
                random = draw();
                is_first = false;
                (self.campaign(vote).await, TICK_MS)
            } else {
                (Ok(()), self.pace.with(|pace, now_ms| pace.check_pause_ms(now_ms)))
            };
            if result.is_err() {
                return;
            }
            C::sleep(ms(pause_ms)).await;
        }
    }

    fn postpone_heartbeat_ms(&self) -> Option<u64> {
        let source = self.core.metrics();
        let metrics = source.borrow_watched();
        let followers = metrics.heartbeat.iter().flatten().filter(|(id, _)| **id != metrics.id);
        postpone_heartbeat_ms(followers.map(|(_, sent)| sent.map(|at| as_ms(at.elapsed()))))
    }

    /// Updates the pace from the core. Returns its vote and state, and whether there is one voter.
    fn observe(&self) -> (Vote, ServerState, bool) {
        let source = self.core.metrics();
        let metrics = source.borrow_watched();
        self.pace.with(|pace, now_ms| {
            pace.record_vote(now_ms, metrics.vote);
            if let Some(at) = metrics.last_quorum_acked {
                pace.record_leader(now_ms.saturating_sub(as_ms(at.elapsed())));
            }
        });
        (metrics.vote, metrics.state, metrics.membership_config.voter_ids().count() == 1)
    }

    /// Starts an election with a pre-vote, unless the vote has advanced beyond `seen`.
    pub(super) async fn campaign(&self, seen: Vote) -> Result<(), RpcError> {
        // The core answers only after it has synced a new vote.
        let current =
            self.core.with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().copied()));
        let (vote, last) = current.await.map_err(closed)?;
        let may_lead = self.pace.with(|pace, now_ms| {
            pace.record_campaign(now_ms);
            pace.accepts_log(now_ms, last) && !pace.disk_health(now_ms).is_hung
        });
        if vote > seen || !may_lead {
            return Ok(());
        }
        let leader = vote.leader_id.voted_for;
        if vote.committed && leader != *self.core.node_id() {
            // The library ignores its lease after a transfer of leadership to another super-node.
            // The result only matters for the new leader.
            let request = TransferLeaderRequest::new(vote, leader, None);
            let _ = self.core.handle_transfer_leader(request).await.map_err(closed)?;
        }
        self.core.trigger().elect(true).await.map_err(closed)
    }

    /// Answers a candidate.
    pub(super) async fn answer_vote(
        &self,
        mut request: VoteRequest<C>,
        is_pre_vote: bool,
    ) -> Result<VoteResponse<C>, RpcError> {
        self.pace.check_disk()?;
        // This changes nothing, and returns the local vote and the end of the log.
        let mut reply = self.core.pre_vote(request.clone()).await.map_err(closed)?;
        self.observe();
        let is_willing = self.pace.with(|pace, now_ms| {
            pace.record_vote(now_ms, reply.vote);
            pace.record_other_log(request.last_log_id);
            pace.accepts_log(now_ms, request.last_log_id) && !pace.is_leased(now_ms, is_pre_vote)
        });
        if !is_pre_vote && (is_willing || request.leadership_transfer_from.is_some()) {
            // This bypasses the library's leases, and none of its other checks.
            request.leadership_transfer_from = Some(reply.vote);
            return self.core.vote(request).await.map_err(closed);
        }
        reply.vote_granted =
            is_willing && request.last_log_id >= reply.last_log_id && request.vote >= reply.vote;
        if reply.vote_granted {
            self.pace.with(|pace, _| pace.end_lease(reply.vote));
        }
        Ok(reply)
    }

    /// Answers a leader's entries or heartbeat.
    pub(super) async fn answer_append(
        &self,
        request: AppendEntriesRequest<C>,
    ) -> Result<AppendResult<C>, RpcError> {
        self.pace.check_disk()?;
        let leader = request.vote;
        let last = find_last_appended(&request);
        let is_confirmed = self.pace.with(|pace, now_ms| {
            // On a slow disk, the leader may cancel the call before it is answered.
            pace.record_message(now_ms, leader);
            pace.record_committed(request.leader_commit);
            pace.has_confirmed(leader, last)
        });
        let appended = pin!(self.core.append_entries(request));
        let reply = match select(appended, pin!(self.confirm_again(leader, is_confirmed))).await {
            Either::Left((reply, _)) => reply.map_err(closed)?,
            Either::Right(_) => Ok(last),
        };
        self.pace.with(|pace, now_ms| {
            pace.record_message(now_ms, leader);
            if reply.is_ok() {
                pace.record_confirmed(leader, last);
            }
        });
        Ok(reply)
    }

    /// Returns only if a request can be answered without the disk: its entries were confirmed
    /// before, and `leader` still has the vote. The library would wait for all later entries, so a
    /// slow disk would look like a silent follower.
    async fn confirm_again(&self, leader: Vote, is_confirmed: bool) {
        if is_confirmed {
            C::sleep(ms(HEARTBEAT_SYNC_WAIT_MS)).await;
            let vote = self.core.with_raft_state(|state| *state.vote_ref()).await;
            if vote.is_ok_and(|vote| vote == leader) {
                return;
            }
        }
        std::future::pending().await
    }
}

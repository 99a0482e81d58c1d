//! Writes and linearizable reads, which only the leader can perform. Any super-node can request
//! them, even during an election.

use std::time::Duration;

use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use prost::Message;

use shoal_base::clock;
use shoal_base::rpc::{MESSAGE_BYTES_MAX, with_deadline};
/// The position of a batch that was committed and applied, and the results of its commands.
pub use shoal_proto::wire::v1::ProposeReply as Proposed;
use shoal_proto::wire::{WireError, v1};
use shoal_proto::{ErrorKind, NodeId, RpcError};
use tokio::sync::watch;
use tonic::{Response, Status};

use super::pacemaker::ReadUrgency;
use super::wire::{EntryCommands, Types};
use super::{Raft, RaftClient, TierState, closed};
use crate::{as_ms, ms};

/// Largest batch that is proposed, in bytes.
const BATCH_BYTES_MAX: usize = MESSAGE_BYTES_MAX / 2;
/// Pause between attempts at the same leader, in milliseconds.
const RETRY_PAUSE_MS: u64 = 50;

impl Raft {
    /// Makes the tier commit `batch`: forwards it to the leader, and waits during an election.
    /// Attempts with an unknown outcome are repeated, so it may be applied more than once. This is
    /// correct because the index's commands are idempotent.
    ///
    /// # Errors
    /// `Invalid` when the batch is too large, `Retry` when it is not known to be committed within
    /// `deadline`, `Closed` when this super-node has stopped.
    pub async fn propose(
        &self,
        batch: v1::CommandBatch,
        deadline: Duration,
    ) -> Result<Proposed, RpcError> {
        check_size(&batch)?;
        self.metrics.batches.inc();
        let request = v1::ProposeRequest { node_id: self.me.0, batch: Some(batch) };
        self.run_at_leader(deadline, request, Self::write, RaftClient::propose).await
    }

    /// Returns once this super-node has applied everything that was committed before the call.
    /// Later reads are then linearizable. Returns the applied position.
    ///
    /// # Errors
    /// `Retry` when no quorum answered within `deadline`.
    pub async fn read_barrier(&self, deadline: Duration) -> Result<u64, RpcError> {
        self.read_barrier_with(ReadUrgency::Immediate, deadline).await
    }

    /// Like [`Raft::read_barrier`], with a choice of the message that confirms the read.
    pub(in crate::supernode) async fn read_barrier_with(
        &self,
        urgency: ReadUrgency,
        deadline: Duration,
    ) -> Result<u64, RpcError> {
        let started = clock::monotonic();
        let is_routine = urgency == ReadUrgency::Routine;
        let request = v1::ReadPositionRequest { node_id: self.me.0, is_routine };
        let read =
            self.run_at_leader(deadline, request, Self::read_position, RaftClient::read_position);
        let position = read.await?.position;
        self.wait_applied(position, deadline.saturating_sub(clock::since(started))).await?;
        Ok(position)
    }

    /// Writes a batch, if this super-node is the leader.
    pub(super) async fn write(&self, request: v1::ProposeRequest) -> Result<Proposed, RpcError> {
        let missing = || WireError::field("batch", "missing", "commands");
        let batch = request.batch.ok_or_else(missing)?;
        check_size(&batch)?;
        self.expect_running()?;
        let _running = self.write_gate.read().await;
        let written = self.core.client_write(EntryCommands(batch)).await;
        let response = written.map_err(|error| self.write_error(error))?;
        Ok(Proposed { position: response.log_id.index, replies: response.data })
    }

    /// Returns the position that a linearizable read must have applied, if this super-node is the
    /// leader.
    pub(super) async fn read_position(
        &self,
        request: v1::ReadPositionRequest,
    ) -> Result<v1::ReadPositionReply, RpcError> {
        use LinearizableReadError::ForwardToLeader;
        self.expect_running()?;
        let urgency =
            if request.is_routine { ReadUrgency::Routine } else { ReadUrgency::Immediate };
        match self.core.get_read_log_id(urgency.require_quorum()).await {
            Ok((position, _)) => Ok(v1::ReadPositionReply { position: position.index() }),
            Err(RaftError::APIError(ForwardToLeader(to))) => Err(self.redirect(to.leader_id)),
            Err(RaftError::APIError(_)) => {
                Err(RpcError::retry("the leader does not reach a majority of the voters"))
            }
            Err(RaftError::Fatal(fatal)) => Err(closed(fatal)),
        }
    }

    pub(super) fn write_error(&self, error: RaftError<Types, ClientWriteError<Types>>) -> RpcError {
        use ClientWriteError as E;
        match error {
            RaftError::APIError(E::ForwardToLeader(to) | E::LogEntryDiscarded(to)) => {
                self.redirect(to.leader_id)
            }
            RaftError::APIError(error) => RpcError::retry(error),
            RaftError::Fatal(fatal) => closed(fatal),
        }
    }

    pub(super) fn redirect(&self, leader: Option<u64>) -> RpcError {
        let leader = leader.map(NodeId).filter(|id| *id != self.me);
        let address = leader.and_then(|id| self.find_address(id)).unwrap_or_default();
        RpcError::redirect("another super-node leads", address)
    }

    /// Handles `request` with `local` if this super-node is the leader, otherwise sends it to the
    /// leader with `remote`. Repeats this until `deadline` if the leader changes or an attempt
    /// fails temporarily. Fails at once with `Closed` if this super-node no longer takes part.
    pub(super) async fn run_at_leader<R: Clone, T>(
        &self,
        deadline: Duration,
        request: R,
        local: impl AsyncFn(&Self, R) -> Result<T, RpcError>,
        remote: impl AsyncFn(&mut RaftClient, R) -> Result<Response<T>, Status>,
    ) -> Result<T, RpcError> {
        self.expect_running()?;
        let mut last_error = String::from("no leader is known");
        let started = clock::monotonic();
        let attempt_deadline = || {
            let waited_ms = as_ms(clock::since(started));
            ms(self.pacemaker.pace.with(|pace, now_ms| pace.attempt_ms(now_ms, waited_ms)))
        };
        let tries = async {
            let mut tier = self.watch();
            loop {
                let leader = tier.borrow_and_update().leader;
                let tried = async {
                    match leader {
                        None => Err(RpcError::retry("no leader is known")),
                        Some(id) if id == self.me => local(self, request.clone()).await,
                        Some(id) => {
                            let mut client = self.client(id)?;
                            let call = remote(&mut client, request.clone());
                            with_deadline(attempt_deadline(), call).await.map_err(closed_as_retry)
                        }
                    }
                };
                let mut changes = tier.clone();
                let changed = |now: &TierState| now.leader.is_some() && now.leader != leader;
                let tried = tokio::select! {
                    tried = tried => tried,
                    hung = self.wait_for_hung_disk() => return Err(hung),
                    changed = changes.wait_for(changed) => {
                        changed.map_or_else(closed_error, |_| Err(RpcError::retry("the leader changed")))
                    }
                };
                match tried {
                    Err(e) if matches!(e.kind, ErrorKind::Retry | ErrorKind::Redirect) => {
                        last_error = e.message;
                    }
                    done => return done,
                }
                let changed = tier.wait_for(|now| now.leader != leader);
                let waited = tokio::time::timeout(ms(RETRY_PAUSE_MS), changed).await;
                if let Ok(Err(ended)) = waited {
                    return closed_error(ended);
                }
            }
        };
        tokio::time::timeout(deadline, tries).await.unwrap_or_else(|_| {
            Err(RpcError::retry(format!(
                "not answered by the tier's leader within {} ms, the outcome is unknown: {last_error}",
                deadline.as_millis()
            )))
        })
    }

    /// Extends a deadline, in milliseconds, to allow for the current disk and network latency.
    pub fn stretch(&self, deadline_ms: u64) -> Duration {
        ms(deadline_ms + self.pacemaker.pace.margin_ms())
    }

    pub(super) fn client(&self, id: NodeId) -> Result<RaftClient, RpcError> {
        self.network.client(id, self.member(id).as_ref())
    }
}

fn check_size(batch: &v1::CommandBatch) -> Result<(), WireError> {
    match batch.encoded_len() {
        bytes if bytes > BATCH_BYTES_MAX => Err(WireError::field("batch", bytes, "at most 2 MiB")),
        _ => Ok(()),
    }
}

/// If the leader is stopping, the request is repeated at the next one.
fn closed_as_retry(error: RpcError) -> RpcError {
    match error.kind {
        ErrorKind::Closed => RpcError { kind: ErrorKind::Retry, ..error },
        _ => error,
    }
}

fn closed_error<T>(error: watch::error::RecvError) -> Result<T, RpcError> {
    Err(closed(error))
}

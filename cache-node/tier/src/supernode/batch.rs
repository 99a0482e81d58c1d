//! Collects commands up to a time or size limit, and proposes them as one log entry. This raises
//! throughput without weakening any guarantee.
//!
//! Invariants: every caller receives the outcome of its own command; the queue is bounded, and
//! callers wait while it is full; several batches are proposed at once, so that a slow one does not
//! delay the next.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use prost::Message;
use shoal_base::tasks::Tasks;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::command::Command;
use shoal_proto::{ErrorKind, RpcError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::raft::Proposed;
use crate::ms;

/// Maximum number of queued commands.
const QUEUE_MAX: usize = 4_096;
/// How long a batch collects commands, in milliseconds.
const GATHER_MS: u64 = 3;
/// A batch is closed at this size, in bytes.
const BATCH_BYTES: usize = 512 * 1024;
/// Most commands in a batch.
const BATCH_COMMANDS_MAX: usize = 4_096;
/// Maximum total size of the commands that are queued or being proposed, in KiB.
const QUEUE_KIB_MAX: u32 = 64 * 1024;
/// Most batches that are proposed at once.
const IN_FLIGHT_MAX: usize = 8;

/// The outcome of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CommandOutcome {
    /// Its position in the log.
    pub(crate) position: u64,
    /// The result of applying it.
    pub(crate) reply: v1::CommandReply,
}

struct QueuedCommand {
    command: v1::Command,
    bytes: usize,
    done: oneshot::Sender<Result<CommandOutcome, RpcError>>,
    /// Held until the command is committed.
    _queue_permit: OwnedSemaphorePermit,
}

type Propose =
    dyn Fn(v1::CommandBatch) -> BoxFuture<'static, Result<Proposed, RpcError>> + Send + Sync;

/// Proposes commands in batches.
#[derive(Clone, Debug)]
pub(super) struct Batcher {
    queue: mpsc::Sender<QueuedCommand>,
    queue_capacity: Arc<Semaphore>,
}

impl Batcher {
    /// Starts the batcher. `propose` proposes one batch, with its own deadline.
    pub(super) fn start<F>(
        tasks: &Tasks,
        propose: impl Fn(v1::CommandBatch) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Proposed, RpcError>> + Send + 'static,
    {
        let (queue, items) = mpsc::channel(QUEUE_MAX);
        let propose: Arc<Propose> = Arc::new(move |batch| propose(batch).boxed());
        tasks.spawn_until_stopped("tier-batches", run(tasks.clone(), items, propose));
        Self { queue, queue_capacity: Arc::new(Semaphore::new(QUEUE_KIB_MAX as usize)) }
    }

    /// Commits a command through Raft.
    ///
    /// # Errors
    /// `Retry` when it is not known to be committed in time, `Closed` when this super-node
    /// stops.
    pub(super) async fn submit(&self, command: Command) -> Result<CommandOutcome, RpcError> {
        let closed = || RpcError::new(ErrorKind::Closed, "this super-node is shutting down");
        let (done, outcome) = oneshot::channel();
        let command = v1::Command { command: Some(command) };
        let bytes = command.encoded_len();
        let kib = u32::try_from(bytes / 1024 + 1).unwrap_or(u32::MAX).min(QUEUE_KIB_MAX);
        let room = Arc::clone(&self.queue_capacity).acquire_many_owned(kib).await;
        let item =
            QueuedCommand { command, bytes, done, _queue_permit: room.map_err(|_| closed())? };
        self.queue.send(item).await.map_err(|_| closed())?;
        outcome.await.map_err(|_| closed())?
    }
}

async fn run(tasks: Tasks, mut items: mpsc::Receiver<QueuedCommand>, propose: Arc<Propose>) {
    let in_flight = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
    while let Some(first) = items.recv().await {
        let batch = gather(first, &mut items).await;
        let Ok(permit) = Arc::clone(&in_flight).acquire_owned().await else { return };
        let propose = propose.clone();
        tasks.spawn_until_stopped("tier-propose", async move {
            let _permit = permit;
            propose_and_reply(batch, &*propose).await;
        });
    }
}

async fn gather(
    first: QueuedCommand,
    items: &mut mpsc::Receiver<QueuedCommand>,
) -> Vec<QueuedCommand> {
    let mut bytes = first.bytes;
    let mut batch = vec![first];
    let mut take_queued = || {
        while bytes < BATCH_BYTES && batch.len() < BATCH_COMMANDS_MAX {
            let Ok(item) = items.try_recv() else { return false };
            bytes += item.bytes;
            batch.push(item);
        }
        true
    };
    let is_full = take_queued();
    if !is_full {
        // Waiting on the queue instead would wake this thread for every command.
        tokio::time::sleep(ms(GATHER_MS)).await;
        take_queued();
    }
    batch
}

async fn propose_and_reply(mut batch: Vec<QueuedCommand>, propose: &Propose) {
    let commands = batch.iter_mut().map(|item| std::mem::take(&mut item.command)).collect();
    let abandoned = async {
        for item in &mut batch {
            item.done.closed().await;
        }
    };
    let proposed = tokio::select! {
        biased;
        proposed = propose(v1::CommandBatch { commands }) => proposed,
        // A further attempt could undo the commands that these callers have sent since.
        () = abandoned => return,
    };
    let outcome = |at: usize| {
        let Proposed { position, replies } = proposed.as_ref().map_err(RpcError::clone)?;
        let missing = || RpcError::bug("a command without a reply");
        let reply = *replies.get(at).ok_or_else(missing)?;
        Ok(CommandOutcome { position: *position, reply })
    };
    for (at, item) in batch.into_iter().enumerate() {
        // The caller may have given up.
        let _ = item.done.send(outcome(at));
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::future::join_all;

    use super::*;

    fn down(node_id: u64) -> Command {
        Command::MemberDown(v1::MemberDown { node_id, session_id: 0 })
    }

    fn refuse_odd(commands: &[v1::Command]) -> Vec<v1::CommandReply> {
        let odd = |command: &v1::Command| match &command.command {
            Some(Command::MemberDown(down)) => down.node_id % 2 == 1,
            _ => false,
        };
        commands.iter().map(|c| v1::CommandReply { refused: odd(c), created: false }).collect()
    }

    #[tokio::test]
    async fn commands_are_batched_and_each_gets_its_own_reply() {
        let tasks = Tasks::new();
        let sizes = Arc::new(Mutex::new(Vec::new()));
        let position = Arc::new(AtomicU64::new(0));
        let recorded = sizes.clone();
        let batcher = Batcher::start(&tasks, move |batch: v1::CommandBatch| {
            recorded.lock().push(batch.commands.len());
            let position = position.fetch_add(1, Ordering::Relaxed) + 1;
            async move { Ok(Proposed { position, replies: refuse_odd(&batch.commands) }) }
        });
        let outcomes = join_all((0..12_000).map(|n| batcher.submit(down(n)))).await;
        for (n, outcome) in outcomes.into_iter().enumerate() {
            assert_eq!(outcome.unwrap().reply.refused, n % 2 == 1);
        }
        let sizes = sizes.lock().clone();
        assert_eq!(sizes.iter().sum::<usize>(), 12_000);
        assert!(sizes.iter().all(|size| *size <= BATCH_COMMANDS_MAX), "{sizes:?}");
        assert!(sizes.len() < 100, "{sizes:?}");
    }

    #[tokio::test]
    async fn a_large_batch_is_closed_early() {
        let tasks = Tasks::new();
        let sizes = Arc::new(Mutex::new(Vec::new()));
        let recorded = sizes.clone();
        let batcher = Batcher::start(&tasks, move |batch: v1::CommandBatch| {
            recorded.lock().push(batch.encoded_len());
            let replies = refuse_odd(&batch.commands);
            async move { Ok(Proposed { position: 1, replies }) }
        });
        let large = |n: u8| {
            let site = String::from_utf8(vec![b'a' + n; 160 * 1024]).unwrap();
            Command::PutHead(v1::IndexHead { site, ..Default::default() })
        };
        join_all((0..16).map(|n| batcher.submit(large(n)))).await;
        let sizes = sizes.lock().clone();
        assert!(sizes.iter().all(|bytes| *bytes < BATCH_BYTES + 161 * 1024), "{sizes:?}");
    }

    #[tokio::test]
    async fn failure_is_returned_to_every_caller_in_the_batch() {
        let tasks = Tasks::new();
        let batcher =
            Batcher::start(&tasks, |_| async { Err(RpcError::new(ErrorKind::Retry, "no leader")) });
        for outcome in join_all((0..10).map(|n| batcher.submit(down(n)))).await {
            assert_eq!(outcome.unwrap_err().message, "no leader");
        }
    }

    #[tokio::test]
    async fn a_batch_is_proposed_only_while_one_of_its_callers_waits() {
        let tasks = Tasks::new();
        let (begun, mut proposals) = mpsc::channel(1);
        let batcher = Batcher::start(&tasks, move |_| {
            let (proposal, result) = oneshot::channel::<Result<Proposed, RpcError>>();
            begun.try_send(proposal).unwrap();
            async move { result.await.unwrap() }
        });
        let [mut first, mut second] = [1, 2].map(|node| batcher.submit(down(node)).boxed());
        assert!(
            futures::poll!(&mut first).is_pending() && futures::poll!(&mut second).is_pending()
        );
        let mut proposal = proposals.recv().await.unwrap();
        drop(first);
        assert!(tokio::time::timeout(ms(50), proposal.closed()).await.is_err());
        drop(second);
        tokio::time::timeout(ms(30_000), proposal.closed()).await.unwrap();
    }

    #[tokio::test]
    async fn commands_are_refused_after_shutdown() {
        let tasks = Tasks::new();
        let batcher = Batcher::start(&tasks, |_| std::future::pending());
        let waiting = batcher.submit(down(1));
        tokio::pin!(waiting);
        assert!(futures::poll!(waiting.as_mut()).is_pending());
        tasks.shutdown(ms(5_000)).await;
        assert_eq!(waiting.await.unwrap_err().kind, ErrorKind::Closed);
        assert_eq!(batcher.submit(down(2)).await.unwrap_err().kind, ErrorKind::Closed);
    }
}

//! Sends this member's events to the cluster's history: who purged or changed what, with which result.
//!
//! A call waits briefly for its event, and never fails because of it. Events that the tier does not
//! accept yet wait in memory.
//!
//! Invariant: a URL, tag or name leaves this process only encrypted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use shoal_proto::limits::HISTORY_PAGE_MAX;
use shoal_proto::wire::v1::HistoryEvent;
use shoal_proto::{ObjectKey, RpcError};
use shoal_swarm::Sealer;
use tokio::sync::{Mutex, mpsc, oneshot, watch};

use crate::clock;

/// Most events that wait for the tier.
const QUEUE_MAX: usize = 4_096;
/// How long a call waits until its event is committed.
const COMMIT_WAIT: Duration = Duration::from_secs(1);
/// How long shutdown waits for running calls. A purge may wait 10 s for an unresponsive member.
const CALLS_WAIT: Duration = Duration::from_secs(12);
/// Pause after a failed delivery.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Maximum length of a target in bytes; longer targets are truncated.
const TARGET_BYTES_MAX: usize = 2_000;
/// Maximum length of a caller or subject in bytes; longer names are truncated.
const NAME_BYTES_MAX: usize = 300;
/// Binds the encryption to its purpose.
const SEALING_KEY: ObjectKey = ObjectKey::new(*b"shoal.dev 2026-12 history target");

/// An event, and a sender that is dropped when the event is committed.
type QueuedEvent = (HistoryEvent, oneshot::Sender<()>);

/// The queue of one member's events.
pub struct HistoryWriter {
    member: String,
    /// `None` on a super-node, which has no secret.
    sealer: Option<Sealer>,
    sender: mpsc::Sender<QueuedEvent>,
    /// The queue, and the events that were taken from it and are not committed yet.
    pending: Mutex<(mpsc::Receiver<QueuedEvent>, Vec<QueuedEvent>)>,
    /// The last delivery failed, so calls do not wait.
    is_failing: AtomicBool,
    /// Has one receiver per running call.
    calls: watch::Sender<()>,
}

/// A running call. If it is dropped, as when its client leaves, its result is `unknown`.
pub struct PendingEvent<'a> {
    writer: &'a HistoryWriter,
    event: Option<HistoryEvent>,
    _call: watch::Receiver<()>,
}

fn cut(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].to_owned()
}

impl HistoryWriter {
    /// Creates an empty queue for the member with this name.
    pub fn new(member: String, sealer: Option<Sealer>) -> Arc<Self> {
        let (sender, receiver) = mpsc::channel(QUEUE_MAX);
        let pending = Mutex::new((receiver, Vec::new()));
        Arc::new(Self {
            member,
            sealer,
            sender,
            pending,
            is_failing: false.into(),
            calls: watch::Sender::new(()),
        })
    }

    /// Describes a call that begins now. `subject` names a site or a super-node. `target` names
    /// what the call affects there, and must not contain a token.
    pub fn describe(
        &self,
        caller: &str,
        action: &str,
        subject: &str,
        target: &str,
    ) -> HistoryEvent {
        let sealer = self.sealer.as_ref().filter(|_| !target.is_empty());
        let sealed = sealer
            .and_then(|it| it.seal_message(&SEALING_KEY, &cut(target, TARGET_BYTES_MAX)).ok());
        HistoryEvent {
            id: clock::random_u64().unwrap_or_default(),
            time_ms: clock::wall_ms(),
            caller: cut(caller, NAME_BYTES_MAX),
            member: self.member.clone(),
            action: action.to_owned(),
            subject: cut(subject, NAME_BYTES_MAX),
            sealed_target: sealed.unwrap_or_default(),
            ..HistoryEvent::default()
        }
    }

    /// Like [`HistoryWriter::describe`] for a purge; `by` is its kind, such as `url`.
    pub fn begin_purge(
        &self,
        caller: &str,
        by: &str,
        soft: bool,
        site: &str,
        target: &str,
    ) -> PendingEvent<'_> {
        let action = format!("{}purge {by}", if soft { "soft " } else { "" });
        PendingEvent {
            writer: self,
            event: Some(self.describe(caller, &action, site, target)),
            _call: self.track_call(),
        }
    }

    /// Marks a call as running until the result is dropped.
    pub fn track_call(&self) -> watch::Receiver<()> {
        self.calls.subscribe()
    }

    /// Waits until the running calls are recorded. Their changes may have taken effect already.
    pub async fn wait_for_calls(&self) {
        let _ = tokio::time::timeout(CALLS_WAIT, self.calls.closed()).await;
    }

    /// Decrypts an event's target; `None` without the secret that has encrypted it.
    pub fn open_target(&self, event: &HistoryEvent) -> Option<String> {
        if event.sealed_target.is_empty() {
            return Some(String::new());
        }
        self.sealer.as_ref()?.open_message(&SEALING_KEY, &event.sealed_target).ok()
    }

    /// Records an event with its result.
    pub async fn record(&self, event: HistoryEvent, is_ok: bool) {
        let committed = self.enqueue(event, if is_ok { "ok" } else { "failed" });
        if !self.is_failing.load(Ordering::Relaxed) {
            let _ = tokio::time::timeout(COMMIT_WAIT, committed).await;
        }
    }

    fn enqueue(&self, event: HistoryEvent, result: &str) -> oneshot::Receiver<()> {
        let (done, committed) = oneshot::channel();
        if self
            .sender
            .try_send((HistoryEvent { result: result.to_owned(), ..event }, done))
            .is_err()
        {
            tracing::warn!(
                waiting = QUEUE_MAX,
                "the history lacks a call: too many wait for the tier"
            );
        }
        committed
    }

    /// Passes the events to `commit`, in order, for as long as it is polled.
    pub async fn deliver<F>(&self, commit: impl Fn(Vec<HistoryEvent>) -> F)
    where
        F: Future<Output = Result<(), RpcError>>,
    {
        let (queue, taken) = &mut *self.pending.lock().await;
        while !taken.is_empty() || queue.recv_many(taken, HISTORY_PAGE_MAX).await > 0 {
            let result = commit(taken.iter().map(|(event, _)| event.clone()).collect()).await;
            self.is_failing.store(result.is_err(), Ordering::Relaxed);
            match result {
                Ok(()) => taken.clear(),
                Err(error) => {
                    tracing::debug!(%error, "events wait for the history");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}

impl PendingEvent<'_> {
    /// Records the call with its result.
    pub async fn finish(mut self, is_ok: bool) {
        if let Some(event) = self.event.take() {
            self.writer.record(event, is_ok).await;
        }
    }
}

impl Drop for PendingEvent<'_> {
    fn drop(&mut self) {
        if let Some(event) = self.event.take() {
            drop(self.writer.enqueue(event, "unknown"));
        }
    }
}

//! Sends this member's events to the cluster's history: who purged or changed what, with which result.
//!
//! A call waits briefly for its event, and never fails because of it. The event is on disk from
//! before the call takes effect until the tier accepts it. If the process is killed during the call,
//! the next process sends the event with the result `unknown`.
//!
//! Invariant: a URL, tag or name leaves this process only encrypted.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use shoal_base::clock;
use shoal_proto::limits::HISTORY_PAGE_MAX;
use shoal_proto::wire::v1::HistoryEvent;
use shoal_proto::{ObjectKey, RpcError};
use shoal_swarm::Sealer;
use shoal_tier::history_journal::HistoryJournal;
use tokio::sync::{Mutex, mpsc, oneshot, watch};

use crate::regions::{PurgeReach, WebhookResult};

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
    journal: HistoryJournal,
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
    event: Option<Box<HistoryEvent>>,
    _call: Option<watch::Receiver<()>>,
}

fn shorten(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].to_owned()
}

impl HistoryWriter {
    /// Creates the queue of the member with this name, with the events that wait in `data_dir`.
    pub fn new(member: String, sealer: Option<Sealer>, data_dir: &Path) -> Arc<Self> {
        let (sender, receiver) = mpsc::channel(QUEUE_MAX);
        let pending = Mutex::new((receiver, Vec::new()));
        let (journal, left) = HistoryJournal::open(data_dir);
        let writer = Self {
            member,
            sealer,
            journal,
            sender,
            pending,
            is_failing: false.into(),
            calls: watch::Sender::new(()),
        };
        for event in left {
            drop(writer.enqueue(event));
        }
        Arc::new(writer)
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
        let sealer = if target.is_empty() { None } else { self.sealer.as_ref() };
        let sealed = sealer
            .and_then(|it| it.seal_message(&SEALING_KEY, &shorten(target, TARGET_BYTES_MAX)).ok());
        HistoryEvent {
            id: clock::random_u64().unwrap_or_default(),
            time_ms: clock::wall_ms(),
            caller: shorten(caller, NAME_BYTES_MAX),
            member: self.member.clone(),
            action: action.to_owned(),
            subject: shorten(subject, NAME_BYTES_MAX),
            sealed_target: sealed.unwrap_or_default(),
            result: "unknown".to_owned(),
            ..HistoryEvent::default()
        }
    }

    /// Saves the event of a call that is about to take effect.
    pub async fn begin(&self, event: HistoryEvent) -> PendingEvent<'_> {
        self.begin_call(event, None).await
    }

    async fn begin_call(
        &self,
        event: HistoryEvent,
        call: Option<watch::Receiver<()>>,
    ) -> PendingEvent<'_> {
        self.journal.put(&event);
        let pending = PendingEvent { writer: self, event: Some(Box::new(event)), _call: call };
        self.journal.save().await;
        pending
    }

    /// Like [`HistoryWriter::begin`] for a purge; `by` is its kind, such as `url`.
    pub async fn begin_purge(
        &self,
        caller: &str,
        by: &str,
        soft: bool,
        site: &str,
        target: &str,
    ) -> PendingEvent<'_> {
        let action = format!("{}purge {by}", if soft { "soft " } else { "" });
        let event = self.describe(caller, &action, site, target);
        Box::pin(self.begin_call(event, Some(self.track_call()))).await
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

    fn enqueue(&self, event: HistoryEvent) -> oneshot::Receiver<()> {
        let (done, committed) = oneshot::channel();
        if let Ok(place) = self.sender.try_reserve() {
            self.journal.put(&event);
            place.send((event, done));
        } else {
            self.journal.remove(event.id);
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
            // After a kill, the next process must repeat the same bytes, which the history lists once.
            self.journal.save().await;
            let result = commit(taken.iter().map(|(event, _)| event.clone()).collect()).await;
            self.is_failing.store(result.is_err(), Ordering::Relaxed);
            match result {
                Ok(()) => {
                    for (event, _done) in taken.drain(..) {
                        self.journal.remove(event.id);
                    }
                    self.journal.save().await;
                }
                Err(error) => {
                    tracing::debug!(%error, "events wait for the history");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}

impl PendingEvent<'_> {
    /// Adds details that only the call's result has.
    pub fn amend(&mut self, change: impl FnOnce(&mut HistoryEvent)) {
        if let Some(event) = self.event.as_deref_mut() {
            change(event);
        }
    }

    /// Records a purge with its result; `reach` is `None` if it has failed in this cluster.
    pub async fn finish_purge(mut self, reach: Option<&PurgeReach>) {
        if let Some((event, reach)) = self.event.as_deref_mut().zip(reach) {
            event.regions_confirmed.clone_from(&reach.regions_confirmed);
            event.regions_missing.clone_from(&reach.regions_missing);
            event.webhook_failed = reach.webhook == Some(WebhookResult::Failed);
        }
        self.finish(reach.is_some_and(|it| it.failure.is_none())).await;
    }

    /// Records the call with its result.
    pub async fn finish(mut self, is_ok: bool) {
        let Some(mut event) = self.event.take() else { return };
        event.result = String::from(if is_ok { "ok" } else { "failed" });
        let committed = self.writer.enqueue(*event);
        self.writer.journal.save().await;
        if !self.writer.is_failing.load(Ordering::Relaxed) {
            let _ = tokio::time::timeout(COMMIT_WAIT, committed).await;
        }
    }

    /// Forgets a call that was refused.
    pub async fn cancel(mut self) {
        let Some(event) = self.event.take() else { return };
        self.writer.journal.remove(event.id);
        self.writer.journal.save().await;
    }
}

impl Drop for PendingEvent<'_> {
    fn drop(&mut self) {
        if let Some(event) = self.event.take() {
            drop(self.writer.enqueue(*event));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_next_process_sends_the_events_of_a_killed_one() {
        let folder = tempfile::tempdir().unwrap();
        let start = || HistoryWriter::new("a".to_owned(), None, folder.path());
        let killed = start();
        killed.begin_purge("me", "url", false, "refused", "").await.cancel().await;
        let _running = killed.begin_purge("me", "url", false, "running", "").await;
        killed.begin_purge("me", "url", false, "done", "").await.finish(true).await;
        killed.journal.save().await;

        let next = start();
        let mut queued = Vec::new();
        while let Ok((event, _)) = next.pending.lock().await.0.try_recv() {
            queued.push(format!("{} {}", event.subject, event.result));
        }
        assert_eq!(queued, ["running unknown", "done ok"]);
    }
}

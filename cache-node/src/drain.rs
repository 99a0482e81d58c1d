//! Drains a node so that nothing is lost: it becomes unready, asks clients to reconnect elsewhere,
//! accepts no more copies, and hands off objects that no other node has. Then it can be stopped.
//!
//! After a stop signal, a node drains for `edge.stop_wait`, and then stops whether it has finished
//! or not. It may return with its disk, so other nodes take its objects only into spare room.
//! Pins and the popular objects in peers' memory still move, since they are worth more than the cold
//! objects that they evict. A requested drain also evicts duplicates on any node, and then last copies.
//!
//! Meanwhile it answers with `Connection: close`: load balancers notice a stop only seconds later,
//! and a `preStop` sleep cannot inform clients. A connection that stays idle is simply closed at
//! the end.
//!
//! A *cordoned* node only announces a drain. It hands off its pinned copies and takes no copies, but
//! stays ready for the clients on its machine.
//!
//! Invariant: `drained` is reported only after every object of the store was checked since the last
//! one was stored or a node was lost, and each has a holder that stays, which also protects it if it
//! is pinned. Clients are served throughout.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use shoal_base::membership::ClusterView;
use shoal_base::metrics::DrainMetrics;
use shoal_base::tasks::Tasks;
use shoal_store::Priority;
use shoal_tier::supernode::SuperNode;
use tokio::sync::watch;

use crate::admin::tokens::Target;
use crate::admin::{ControlCall, ControlError, DrainStatus};
use crate::calls::{CallResult, json};
use crate::copies::handoff::{HandoffProgress, HandoffRunner, POLL_INTERVAL};

/// The drain counts as stalled after this long without progress.
const STALLED_AFTER: Duration = Duration::from_secs(60);
/// Longest wait for the tier to take this node off the list of witnesses.
const WITNESS_WAIT: Duration = Duration::from_secs(2);

/// The components of the node that a drain uses.
pub(crate) struct DrainSetup {
    pub(crate) handoff: HandoffRunner,
    /// While this is set, the edge asks clients to go elsewhere.
    pub(crate) leaving: Arc<AtomicBool>,
    /// Whether other nodes keep all pinned objects of this node.
    pub(crate) are_pins_placed: Box<dyn Fn() -> bool + Send + Sync>,
    pub(crate) metrics: DrainMetrics,
}

/// A node's drain, which others can start, cancel and watch.
#[derive(Clone)]
pub(crate) struct DrainHandle {
    wanted: watch::Sender<bool>,
    cordoned: watch::Sender<bool>,
    is_stopping: Arc<AtomicBool>,
    status: watch::Receiver<DrainStatus>,
    /// The super-node that this process can run.
    super_node: Option<watch::Receiver<Option<Arc<SuperNode>>>>,
}

impl DrainHandle {
    /// Creates the drain; `tasks` runs it.
    pub(crate) fn new(
        setup: DrainSetup,
        super_node: Option<watch::Receiver<Option<Arc<SuperNode>>>>,
        tasks: &Tasks,
    ) -> Self {
        Self { super_node, ..Self::stalled_after(STALLED_AFTER, setup, tasks) }
    }

    fn stalled_after(stalled_after: Duration, setup: DrainSetup, tasks: &Tasks) -> Self {
        let (wanted, requested) = watch::channel(false);
        let (status_sender, status) = watch::channel(DrainStatus::serving());
        let is_stopping = Arc::<AtomicBool>::default();
        let worker =
            DrainWorker { setup, status_sender, stalled_after, is_stopping: is_stopping.clone() };
        let cordoned = watch::Sender::new(false);
        tasks.spawn_until_stopped("drain", worker.run(requested, cordoned.subscribe()));
        Self { wanted, cordoned, is_stopping, status, super_node: None }
    }

    /// The progress.
    pub(crate) fn status(&self) -> watch::Receiver<DrainStatus> {
        self.status.clone()
    }

    /// Begins a drain because the process is told to stop.
    pub(crate) fn begin(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.wanted.send_replace(true);
    }

    /// Watches whether the node should leave.
    pub(crate) fn wanted(&self) -> watch::Receiver<bool> {
        self.wanted.subscribe()
    }

    pub(crate) async fn show(self, _: ControlCall) -> CallResult {
        json(&*self.status.borrow())
    }

    pub(crate) async fn start(self, call: ControlCall) -> CallResult {
        self.check_not_in_tier()?;
        self.set_wanted(&call, true).await
    }

    fn check_not_in_tier(&self) -> Result<(), ControlError> {
        if self.super_node.as_ref().is_some_and(|node| node.borrow().is_some()) {
            return Err(ControlError::conflict(
                "this node keeps the index too: the tier would lose a member",
                "remove it from the tier first: shoal members replace or remove",
            ));
        }
        Ok(())
    }

    pub(crate) async fn cancel(self, call: ControlCall) -> CallResult {
        self.set_wanted(&call, false).await
    }

    pub(crate) async fn cordon(self, call: ControlCall) -> CallResult {
        self.check_not_in_tier()?;
        self.set_cordoned(&call, true)
    }

    pub(crate) async fn uncordon(self, call: ControlCall) -> CallResult {
        self.set_cordoned(&call, false)
    }

    fn set_cordoned(&self, call: &ControlCall, cordoned: bool) -> CallResult {
        call.authorize(Target::Everything)?;
        if self.cordoned.send_replace(cordoned) != cordoned {
            tracing::info!(caller = call.caller(), cordoned, "cordon set or removed");
        }
        Ok(serde_json::json!({ "cordoned": cordoned }))
    }

    async fn set_wanted(mut self, call: &ControlCall, wanted: bool) -> CallResult {
        call.authorize(Target::Everything)?;
        if self.wanted.send_replace(wanted) != wanted {
            tracing::info!(caller = call.caller(), wanted, "drain requested or cancelled");
        }
        // The worker exists as long as the node; after that there is nothing to show.
        let _ = self.status.wait_for(|status| (status.state == "serving") != wanted).await;
        json(&*self.status.borrow())
    }
}

/// Runs a drain.
struct DrainWorker {
    setup: DrainSetup,
    status_sender: watch::Sender<DrainStatus>,
    stalled_after: Duration,
    is_stopping: Arc<AtomicBool>,
}

impl DrainWorker {
    async fn run(mut self, mut wanted: watch::Receiver<bool>, mut cordoned: watch::Receiver<bool>) {
        loop {
            self.setup.handoff.directory.set_draining(*cordoned.borrow_and_update());
            tokio::select! {
                Ok(()) = cordoned.changed() => continue,
                Ok(_) = wanted.wait_for(|wanted| *wanted) => {}
                else => return,
            }
            self.begin();
            tokio::select! {
                () = self.drain() => {}
                cancelled = wanted.wait_for(|wanted| !wanted) => {
                    if cancelled.is_err() {
                        return;
                    }
                }
            }
            self.end();
        }
    }

    fn begin(&mut self) {
        let may_return = self.is_stopping.load(Ordering::Relaxed);
        self.setup.handoff.priority =
            if may_return { Priority::SpareRoom } else { Priority::EvictAnything };
        self.setup.handoff.begin();
        self.setup.handoff.directory.set_draining(true);
        self.setup.leaving.store(true, Ordering::Relaxed);
        self.setup.metrics.draining.set(1);
        let why = "announcing the drain to the cluster";
        let objects_left = self.setup.handoff.store.usage().objects as u64;
        self.status_sender
            .send_replace(DrainStatus { objects_left, ..DrainStatus::new("draining", why) });
    }

    fn end(&self) {
        self.setup.leaving.store(false, Ordering::Relaxed);
        self.setup.metrics.draining.set(0);
        self.setup.metrics.objects_left.set(0);
        self.status_sender.send_replace(DrainStatus::serving());
    }

    /// Hands off stored and newly stored objects until the future is dropped.
    async fn drain(&mut self) {
        let store = self.setup.handoff.store.clone();
        let directory = &self.setup.handoff.directory;
        let me = directory.node_id();
        let mut view = directory.watch_view();
        let known = |view: &ClusterView| view.member(me).is_some_and(|member| member.draining);
        // The directory exists as long as the node.
        if tokio::time::timeout(self.stalled_after, view.wait_for(known)).await.is_err() {
            self.status_sender.send_modify(|status| {
                let why = "no super-node has acknowledged the drain yet";
                status.stalled = true;
                status.why = why.to_owned();
            });
            let _ = view.wait_for(known).await;
            self.setup.handoff.begin();
        }
        // The other nodes must first stop counting on this node's copies.
        tokio::time::sleep(POLL_INTERVAL).await;
        let _ = tokio::time::timeout(
            WITNESS_WAIT,
            self.setup.handoff.directory.wait_until_no_witness(),
        )
        .await;
        loop {
            let stored = store.stored();
            let before = view.borrow().clone();
            self.hand_off_all().await;
            self.wait_for_other_tasks().await;
            let after = view.borrow().clone();
            let is_current = || {
                let now = view.borrow().clone();
                stored == store.stored()
                    && !has_lost_node(&before, &now)
                    && !has_lost_node(&after, &now)
            };
            if is_current() {
                self.status_sender.send_modify(|status| {
                    let why = "every object has reached a remaining node: this one may be stopped";
                    "drained".clone_into(&mut status.state);
                    why.clone_into(&mut status.why);
                    status.objects_left = 0;
                    status.stalled = false;
                });
                self.setup.metrics.objects_left.set(0);
                while is_current() && self.find_unfinished().is_none() {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                self.status_sender.send_modify(|status| "draining".clone_into(&mut status.state));
                self.setup.handoff.begin();
            }
        }
    }

    /// Describes what other tasks must finish first. The keeper of pins places their copies by itself as
    /// soon as this node drains.
    fn find_unfinished(&self) -> Option<&'static str> {
        if !(self.setup.are_pins_placed)() {
            return Some("pinned objects are being placed on nodes with room in their pin quota");
        }
        (self.setup.handoff.directory.count_pending_invalidations() > 0)
            .then_some("invalidations wait for the tier")
    }

    async fn wait_for_other_tasks(&self) {
        while let Some(why) = self.find_unfinished() {
            self.status_sender.send_modify(|status| {
                why.clone_into(&mut status.why);
                status.stalled = self.setup.handoff.idle() > self.stalled_after;
            });
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Goes through the store once, without a time limit.
    async fn hand_off_all(&mut self) {
        let Self {
            setup: DrainSetup { handoff, metrics, .. }, status_sender, stalled_after, ..
        } = self;
        let report = |handoff: &HandoffRunner, progress| match progress {
            HandoffProgress::Safe { copied_bytes: None } => {}
            HandoffProgress::Safe { copied_bytes: Some(bytes) } => {
                metrics.objects.inc();
                metrics.bytes.inc_by(bytes);
                status_sender.send_modify(|status| {
                    status.handed_off += 1;
                    status.handed_off_bytes += bytes;
                });
            }
            HandoffProgress::At { safe, why } => {
                let left = handoff.store.usage().objects.saturating_sub(safe) as u64;
                metrics.objects_left.set(i64::try_from(left).unwrap_or(i64::MAX));
                status_sender.send_modify(|status| {
                    status.objects_left = left;
                    status.stalled = handoff.idle() > *stalled_after;
                    why.clone_into(&mut status.why);
                });
            }
        };
        handoff.pass(Duration::MAX, report).await;
    }
}

/// Whether a node that could take copies in `earlier` is down or gone.
fn has_lost_node(earlier: &ClusterView, now: &ClusterView) -> bool {
    earlier.nodes_staying().any(|node| now.member(node.id).is_none_or(|it| !it.up))
}

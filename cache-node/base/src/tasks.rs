//! The only place that spawns. Every task has a name, can be cancelled, and is awaited at shutdown.
//! A task that panics stops its whole group, so that no work is silently missing.

use std::future::Future;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use futures::FutureExt;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock;

/// A group of tasks that are stopped together. Clones belong to the same group.
#[derive(Clone, Debug, Default)]
pub struct Tasks {
    tracker: TaskTracker,
    stop: CancellationToken,
    /// Where the tasks run; by default on the runtime of their caller.
    runtime: Option<Handle>,
    /// Where the tasks of [`Tasks::for_control`] run.
    control: Option<Handle>,
}

/// Threads for what keeps a member in its cluster: sessions, votes and the Raft log. No request runs
/// there, so a busy node is not taken for a lost one. Dropping it ends its tasks.
#[derive(Debug)]
pub struct ControlRuntime(Option<Runtime>);

impl ControlRuntime {
    /// Starts one thread for every four of the calling runtime.
    ///
    /// # Errors
    /// When the operating system cannot start them.
    pub fn start() -> std::io::Result<Self> {
        let threads = Handle::current().metrics().num_workers().div_ceil(4);
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder.worker_threads(threads).thread_name("shoal-control").enable_all();
        Ok(Self(Some(builder.build()?)))
    }

    /// Creates an empty group whose [`Tasks::for_control`] uses these threads.
    pub fn create_group(&self) -> Tasks {
        Tasks { control: self.0.as_ref().map(|it| it.handle().clone()), ..Tasks::new() }
    }
}

impl Drop for ControlRuntime {
    fn drop(&mut self) {
        // An ordinary drop blocks, which a task must not.
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// Background work that did not finish.
#[derive(Debug, thiserror::Error)]
#[error("background work {name} was lost: {reason}")]
pub struct LostWork {
    name: &'static str,
    reason: String,
}

impl Tasks {
    /// Creates an empty group.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a child group, which stops with this group and can also be stopped separately.
    pub fn child(&self) -> Self {
        Self { stop: self.stop.child_token(), ..self.clone() }
    }

    /// The same group, whose new tasks run on its [`ControlRuntime`] if it has one.
    pub fn for_control(&self) -> Self {
        Self { runtime: self.control.clone(), ..self.clone() }
    }

    /// The group's [`ControlRuntime`], if it has one.
    pub(crate) fn control_runtime(&self) -> Option<&Handle> {
        self.control.as_ref()
    }

    /// Runs `task` to its end. The task must watch [`Tasks::stopped`] whenever it waits.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        let _entered = self.runtime.as_ref().map(Handle::enter);
        self.tracker.spawn(async move {
            if std::panic::AssertUnwindSafe(task).catch_unwind().await.is_err() {
                tracing::error!(task = name, "task panicked, stopping");
                stop.cancel();
            }
        });
    }

    /// Runs `task` until it ends, or drops it at its current `await` when the group is stopped.
    pub fn spawn_until_stopped(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let stop = self.stop.clone();
        self.spawn(name, async move {
            stop.run_until_cancelled(task).await;
        });
    }

    /// Stops all tasks of the group.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Whether [`Tasks::stop`] was called.
    pub fn is_stopped(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Waits for [`Tasks::stop`].
    pub async fn stopped(&self) {
        self.stop.cancelled().await;
    }

    /// Waits for [`next_tick`], and returns whether the group was stopped first.
    pub async fn stops_before_tick(&self, period: Duration) -> bool {
        self.stop.run_until_cancelled(next_tick(period)).await.is_none()
    }

    /// The token behind [`Tasks::stopped`], for libraries that need one.
    pub fn token(&self) -> CancellationToken {
        self.stop.clone()
    }

    /// Stops the group and waits for its tasks; returns false if some are still running after
    /// `deadline`.
    pub async fn shutdown(&self, deadline: Duration) -> bool {
        self.stop.cancel();
        self.tracker.close();
        tokio::time::timeout(deadline, self.tracker.wait()).await.is_ok()
    }
}

/// Work that continues when its caller leaves, up to a number at a time.
#[derive(Debug)]
pub struct DetachedWork {
    name: &'static str,
    slots: Arc<Semaphore>,
}

/// The room for one piece of [`DetachedWork`].
#[derive(Debug)]
pub struct DetachedSlot {
    name: &'static str,
    permit: OwnedSemaphorePermit,
}

impl DetachedWork {
    /// Allows `count_max` tasks of that name.
    pub fn new(name: &'static str, count_max: usize) -> Self {
        Self { name, slots: Arc::new(Semaphore::new(count_max)) }
    }

    /// `None` if the limit is reached.
    pub fn reserve(&self) -> Option<DetachedSlot> {
        let permit = Arc::clone(&self.slots).try_acquire_owned().ok()?;
        Some(DetachedSlot { name: self.name, permit })
    }
}

impl DetachedSlot {
    /// Starts `work` at once, even if the result is never awaited: hyper drops a response's future
    /// unpolled if the client has hung up. The receiver fails if `tasks` is stopped first.
    pub fn start<T: Send + 'static>(
        self,
        tasks: &Tasks,
        work: impl Future<Output = T> + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, result) = oneshot::channel();
        tasks.spawn_until_stopped(self.name, async move {
            drop(sender.send(work.await));
            drop(self.permit);
        });
        result
    }
}

/// Waits for the next multiple of `period`, counted from the first call in this process. Polling loops
/// then wake their thread together, and wake-ups are most of an idle member's CPU time.
pub async fn next_tick(period: Duration) {
    static START: LazyLock<Instant> = LazyLock::new(clock::monotonic);
    let past_ns = clock::since(*START).as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    tokio::time::sleep(period.saturating_sub(Duration::from_nanos(past_ns as u64))).await;
}

/// Runs blocking work (disk, RocksDB) on the runtime's bounded blocking pool.
///
/// # Errors
/// When the work panicked or the runtime is shutting down.
pub async fn blocking<T: Send + 'static>(
    name: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, LostWork> {
    start_blocking(name, work).await
}

/// Like [`blocking`], but the work starts at once, even if the result is never awaited.
pub fn start_blocking<T: Send + 'static>(
    name: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, LostWork>> {
    tokio::task::spawn_blocking(work)
        .map(move |done| done.map_err(|error| LostWork { name, reason: error.to_string() }))
}

/// Runs `work` on another runtime and waits for it. If the wait is cancelled, the work continues,
/// so it must have its own deadline.
///
/// # Errors
/// When the work panicked or that runtime is shutting down.
pub async fn run_on<T: Send + 'static>(
    runtime: &Handle,
    name: &'static str,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, LostWork> {
    runtime.spawn(work).await.map_err(|error| LostWork { name, reason: error.to_string() })
}

/// Starts a named operating-system thread.
///
/// # Errors
/// When the operating system cannot start it.
pub fn thread(
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> std::io::Result<std::thread::JoinHandle<()>> {
    std::thread::Builder::new().name(name.to_owned()).spawn(work)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn shutdown_waits_for_tasks() {
        let tasks = Tasks::new();
        let inner = tasks.clone();
        tasks.spawn("waits", async move { inner.stopped().await });
        assert!(tasks.shutdown(Duration::from_secs(5)).await);
    }

    #[tokio::test]
    async fn control_tasks_run_while_the_callers_thread_is_busy() {
        let control = ControlRuntime::start().unwrap();
        let tasks = control.create_group();
        let (sender, done) = std::sync::mpsc::channel();
        tasks.for_control().spawn("heartbeat", async move { sender.send(()).unwrap() });
        done.recv_timeout(Duration::from_secs(30)).unwrap();
    }

    #[tokio::test]
    async fn a_panic_stops_the_group() {
        let tasks = Tasks::new();
        tasks.spawn("panics", async { panic!("on purpose") });
        tasks.stopped().await;
        assert!(tasks.is_stopped());
    }

    #[tokio::test]
    async fn a_child_stops_alone_or_with_its_parent() {
        let parent = Tasks::new();
        let child = parent.child();
        child.stop();
        assert!(!parent.is_stopped());
        let other = parent.child();
        parent.stop();
        assert!(other.is_stopped());
    }
}

//! Runs a simulated world on one thread, in virtual time and with a seed, so that every run of a
//! seed takes the same steps.
//!
//! Tasks run in the order in which they were woken. The clock stops while a task can run, and then
//! jumps to the next deadline.
//!
//! Invariant: no future and no waker is polled, woken or dropped while this thread's state is
//! borrowed, since each of them may spawn a task or set a timer.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::supernode::sim::rng::SimRng;

/// The future that [`block_on`] was given. Spawned tasks have higher numbers.
const MAIN: u64 = 0;

thread_local! {
    static WORLD: RefCell<Option<ExecutorState>> = const { RefCell::new(None) };
}

/// A deadline, and a number that keeps timers with the same deadline in order.
pub(super) type TimerKey = (Duration, u64);

struct ExecutorState {
    /// Since the start.
    now: Duration,
    woken: Arc<RunQueue>,
    tasks: BTreeMap<u64, Task>,
    timers: BTreeMap<TimerKey, Waker>,
    /// The last number that a task or a timer was given.
    last: u64,
    rng: SimRng,
}

impl ExecutorState {
    fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }
}

struct Task {
    signal: Arc<TaskWaker>,
    /// `None` while it is polled.
    future: Option<BoxFuture<'static, ()>>,
}

/// The tasks that can run, in the order of their wakeups.
#[derive(Default)]
struct RunQueue(Mutex<VecDeque<u64>>);

/// Wakes one task. A task that is woken twice before it runs is polled once.
struct TaskWaker {
    task: u64,
    is_woken: AtomicBool,
    woken: Arc<RunQueue>,
}

impl TaskWaker {
    /// Creates the waker of a new task, and queues the task.
    fn new(task: u64, woken: &Arc<RunQueue>) -> Arc<Self> {
        let signal = Self { task, is_woken: AtomicBool::new(false), woken: Arc::clone(woken) };
        let signal = Arc::new(signal);
        signal.wake_by_ref();
        signal
    }

    /// Polls `future`, which must be this waker's task.
    fn poll<F: Future + ?Sized>(self: &Arc<Self>, future: Pin<&mut F>) -> Poll<F::Output> {
        self.is_woken.store(false, Ordering::Relaxed);
        let waker = Waker::from(Arc::clone(self));
        future.poll(&mut Context::from_waker(&waker))
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_woken.swap(true, Ordering::Relaxed) {
            self.woken.0.lock().push_back(self.task);
        }
    }
}

/// Runs `with` on this thread's world; `None` where no world runs.
fn with_world<T>(with: impl FnOnce(&mut ExecutorState) -> T) -> Option<T> {
    WORLD.with_borrow_mut(|world| world.as_mut().map(with))
}

/// Runs `future` and everything that it spawns until it is done. Then the remaining tasks are
/// dropped.
pub(super) fn block_on<F: Future>(seed: u64, future: F) -> F::Output {
    let entered = WorldGuard::new(seed);
    let mut future = pin!(future);
    loop {
        match with_world(|world| world.woken.0.lock().pop_front()).flatten() {
            Some(MAIN) => {
                if let Poll::Ready(output) = entered.main.poll(future.as_mut()) {
                    return output;
                }
            }
            Some(task) => run_task(task),
            None => assert!(advance_clock(), "every task waits, and no timer is set"),
        }
    }
}

fn run_task(number: u64) {
    let taken = with_world(|world| {
        let task = world.tasks.get_mut(&number)?;
        Some((Arc::clone(&task.signal), task.future.take()?))
    });
    let Some((signal, mut future)) = taken.flatten() else { return };
    let mut left = signal.poll(future.as_mut()).is_pending().then_some(future);
    let _done = with_world(|world| match left.take() {
        None => world.tasks.remove(&number),
        future => {
            world.tasks.entry(number).and_modify(|task| task.future = future);
            None
        }
    });
}

/// Moves the clock to the next deadline and wakes its tasks; returns false if there is none.
fn advance_clock() -> bool {
    let due = with_world(|world| {
        let mut due = Vec::new();
        while let Some(first) = world.timers.first_entry()
            && (due.is_empty() || first.key().0 == world.now)
        {
            world.now = first.key().0;
            due.push(first.remove());
        }
        due
    });
    let due = due.unwrap_or_default();
    let is_any = !due.is_empty();
    due.into_iter().for_each(Waker::wake);
    is_any
}

/// Installs a world on this thread until it is dropped.
struct WorldGuard {
    main: Arc<TaskWaker>,
    before: Option<ExecutorState>,
}

impl WorldGuard {
    fn new(seed: u64) -> Self {
        let woken = Arc::new(RunQueue::default());
        let main = TaskWaker::new(MAIN, &woken);
        let (now, tasks, timers) = Default::default();
        let world = ExecutorState { now, woken, tasks, timers, last: MAIN, rng: SimRng::new(seed) };
        Self { main, before: WORLD.replace(Some(world)) }
    }
}

impl Drop for WorldGuard {
    fn drop(&mut self) {
        // A task may spawn another one while it is dropped.
        while let Some(tasks) = with_world(|world| std::mem::take(&mut world.tasks))
            && !tasks.is_empty()
        {
            drop(tasks);
        }
        drop(WORLD.replace(self.before.take()));
    }
}

/// Virtual time since the start.
pub(super) fn now() -> Duration {
    with_world(|world| world.now).unwrap_or_default()
}

/// Returns the next random number of this world.
pub(super) fn next_random() -> u64 {
    with_world(|world| world.rng.next()).unwrap_or_default()
}

/// The key of a new timer that fires at `deadline`.
pub(super) fn new_timer(deadline: Duration) -> TimerKey {
    (deadline, with_world(ExecutorState::next_number).unwrap_or_default())
}

/// Sets the waker of a timer.
pub(super) fn set_timer(key: TimerKey, waker: Waker) {
    let _before = with_world(|world| world.timers.insert(key, waker));
}

/// Ends a timer, whether it has fired or not.
pub(super) fn end_timer(key: TimerKey) {
    let _ended = with_world(|world| world.timers.remove(&key));
}

/// Spawns a task. If no world runs on this thread, the future is dropped.
pub(super) fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let (sender, receiver) = oneshot::channel();
    let task = async move {
        let done = AssertUnwindSafe(future).catch_unwind().await;
        // The handle may have been dropped.
        let _ = sender.send(done.map_err(|_| JoinError::Panicked));
    };
    let mut future = Some(task.boxed());
    with_world(|world| {
        let number = world.next_number();
        let signal = TaskWaker::new(number, &world.woken);
        world.tasks.insert(number, Task { signal, future: future.take() });
    });
    JoinHandle(receiver)
}

/// Waits for the result of a task. The task continues if this is dropped.
pub(in crate::supernode) struct JoinHandle<T>(oneshot::Receiver<Result<T, JoinError>>);

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_unpin(cx).map(|done| done.unwrap_or(Err(JoinError::Dropped)))
    }
}

/// Why a task has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::supernode) enum JoinError {
    /// It panicked.
    Panicked,
    /// The world ended before it did.
    Dropped,
}

impl fmt::Display for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Panicked => "the task panicked",
            Self::Dropped => "the task was dropped",
        })
    }
}

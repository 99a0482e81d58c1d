//! The consensus library's runtime in the simulation: our executor, with simulated processes. A
//! [`SimProcess`] owns every task that it spawns. A pause freezes all of them, and a kill drops all
//! of them at once, wherever they are.
//!
//! Invariant: no task of a killed process is ever polled again, so it writes and sends nothing
//! more.
//!
//! The library's own simulated runtime works with only one pre-release of the library, and the
//! `turmoil` crate would need a second build of everything.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::FutureExt;
use openraft::OptionalSend;
use openraft::async_runtime::AsyncRuntime;
use openraft::rt::deterministic_rng::DeterministicRng;
use openraft::type_config::alias::AsyncRuntimeOf;
use parking_lot::Mutex;

use super::executor::{self, JoinError, JoinHandle};
use super::time::{Elapsed, Instant, Sleep, Timeout};
use super::watched::OrderedWatch;
use crate::supernode::raft::wire;

/// The production runtime. The simulation reuses those of its channels and locks that wake in a
/// fixed order.
type ProductionRuntime = AsyncRuntimeOf<wire::Types>;
type Seeded = DeterministicRng<ProductionRuntime>;

thread_local! {
    static CURRENT: RefCell<Option<SimProcess>> = const { RefCell::new(None) };
    static PANICS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

#[derive(Default)]
struct SimProcessState {
    dead: bool,
    paused: bool,
    wakers: BTreeMap<u64, Waker>,
    next: u64,
}

/// One run of a simulated process. Clones refer to the same run.
#[derive(Clone, Default)]
pub(in crate::supernode) struct SimProcess(Arc<Mutex<SimProcessState>>);

impl SimProcess {
    /// Whether the process was killed.
    pub(in crate::supernode) fn is_dead(&self) -> bool {
        self.0.lock().dead
    }

    /// Kills the process; must not be called from one of its own tasks.
    pub(in crate::supernode) fn kill(&self) {
        self.0.lock().dead = true;
        self.wake_all();
    }

    /// Pauses or resumes the process.
    pub(in crate::supernode) fn pause(&self, paused: bool) {
        self.0.lock().paused = paused;
        if !paused {
            self.wake_all();
        }
    }

    /// Whether the process is paused.
    pub(in crate::supernode) fn is_paused(&self) -> bool {
        self.0.lock().paused
    }

    fn wake_all(&self) {
        let wakers: Vec<_> = self.0.lock().wakers.values().cloned().collect();
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Spawns a task that belongs to this process.
    pub(in crate::supernode) fn spawn<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        executor::spawn(ProcessTask {
            process: Some(self.clone()),
            future: Some(Box::pin(future)),
            slot: 0,
        })
    }
}

/// Spawns a task that belongs to no process.
pub(in crate::supernode) fn spawn_outside<F>(future: F)
where
    F: Future<Output = ()> + Send + 'static,
{
    executor::spawn(ProcessTask { process: None, future: Some(Box::pin(future)), slot: 0 });
}

/// Waits, in virtual time.
pub(in crate::supernode) async fn sleep_us(us: u64) {
    Runtime::sleep(Duration::from_micros(us)).await;
}

/// Waits, in virtual time.
pub(in crate::supernode) async fn sleep_ms(ms: u64) {
    sleep_us(ms * 1_000).await;
}

/// Runs `future` with a timeout of `ms`; `None` if it times out.
pub(in crate::supernode) async fn within_ms<F: Future + Send>(
    ms: u64,
    future: F,
) -> Option<F::Output> {
    Runtime::timeout(Duration::from_millis(ms), future).await.ok()
}

/// Virtual time since the start.
pub(in crate::supernode) fn now_us() -> u64 {
    u64::try_from(executor::now().as_micros()).unwrap_or(u64::MAX)
}

/// Runs a simulated world on this thread. Returns its output, and the messages of all panics in it.
pub(in crate::supernode) fn run<T>(seed: u64, world: impl Future<Output = T>) -> (T, Vec<String>) {
    PANICS.take();
    let output = executor::block_on(seed, world);
    (output, PANICS.take())
}

/// Returns the messages of the panics since the last call.
pub(in crate::supernode) fn take_panics() -> Vec<String> {
    PANICS.take()
}

struct ProcessTask<F> {
    process: Option<SimProcess>,
    future: Option<Pin<Box<F>>>,
    slot: u64,
}

impl<F: Future> ProcessTask<F> {
    /// Whether the future may be polled now.
    fn may_poll(&mut self, cx: &Context<'_>) -> bool {
        let Some(life) = self.process.clone() else { return true };
        let mut state = life.0.lock();
        if state.dead {
            drop(state);
            run_in_process(Some(&life), || self.future = None);
            return false;
        }
        if self.slot == 0 {
            state.next += 1;
            self.slot = state.next;
            state.wakers.insert(self.slot, cx.waker().clone());
        }
        !state.paused
    }
}

fn run_in_process<T>(life: Option<&SimProcess>, work: impl FnOnce() -> T) -> T {
    let before = CURRENT.replace(life.cloned());
    let result = catch_unwind(AssertUnwindSafe(work));
    CURRENT.set(before);
    result.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        PANICS.with_borrow_mut(|all| all.push(text.unwrap_or_default()));
        resume_unwind(panic)
    })
}

impl<F: Future> Future for ProcessTask<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = &mut *self;
        if !this.may_poll(cx) {
            return Poll::Pending;
        }
        let Some(future) = this.future.as_mut() else { return Poll::Pending };
        let polled = run_in_process(this.process.as_ref(), || future.as_mut().poll(cx));
        if polled.is_ready() {
            run_in_process(this.process.as_ref(), || this.future = None);
        }
        polled
    }
}

impl<F> Drop for ProcessTask<F> {
    fn drop(&mut self) {
        if let Some(life) = &self.process {
            life.0.lock().wakers.remove(&self.slot);
        }
    }
}

/// The simulation's runtime. Each `block_on` call runs a new world with seed 0.
#[derive(Clone, Copy, Debug)]
pub(super) struct Runtime;

impl AsyncRuntime for Runtime {
    type JoinError = JoinError;
    type JoinHandle<T: OptionalSend + 'static> = JoinHandle<T>;
    type Sleep = Sleep;
    type Instant = Instant;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = <Seeded as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <ProductionRuntime as AsyncRuntime>::Mpsc;
    type Watch = OrderedWatch;
    type Oneshot = <ProductionRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <ProductionRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let life = CURRENT.with_borrow(Clone::clone);
        executor::spawn(ProcessTask { process: life, future: Some(Box::pin(future)), slot: 0 })
    }

    fn sleep(duration: Duration) -> Sleep {
        Sleep::lasting(duration)
    }

    fn sleep_until(deadline: Instant) -> Sleep {
        Sleep::until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Timeout<F> {
        Timeout::new(future, Sleep::lasting(duration))
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Instant,
        future: F,
    ) -> Timeout<F> {
        Timeout::new(future, Sleep::until(deadline))
    }

    fn is_panic(error: &JoinError) -> bool {
        *error == JoinError::Panicked
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        let seeded = Seeded::scope(executor::next_random(), async { Seeded::thread_rng() });
        seeded.now_or_never().expect("it waits for nothing")
    }

    fn new(_threads: usize) -> Self {
        Self
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        executor::block_on(0, future)
    }

    /// Runs `work` at once on this thread, because another thread would make the run
    /// nondeterministic.
    async fn spawn_blocking<F, T>(work: F) -> Result<T, io::Error>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        Ok(work())
    }
}

#[cfg(test)]
mod tests {
    use openraft::rt::testing::Suite;

    use super::*;

    #[test]
    fn runtime_passes_the_openraft_test_suite() {
        Suite::<Runtime>::test_all();
    }

    /// Records which task ran, and when, in milliseconds.
    type Steps = Arc<Mutex<Vec<(u32, u64)>>>;

    async fn step(steps: &Steps, task_id: u32) {
        steps.lock().push((task_id, now_us() / 1_000));
    }

    #[test]
    fn time_jumps_from_deadline_to_deadline_and_ties_keep_their_order() {
        let steps = Steps::default();
        let noted = Arc::clone(&steps);
        let (ended_us, panics) = run(1, async move {
            for (task_id, ms) in [(1, 50), (2, 3_600_000), (3, 50), (4, 10)] {
                let steps = Arc::clone(&noted);
                spawn_outside(async move {
                    sleep_ms(ms).await;
                    step(&steps, task_id).await;
                });
            }
            sleep_ms(3_600_001).await;
            now_us()
        });
        assert_eq!((ended_us, panics.len()), (3_600_001_000, 0));
        assert_eq!(*steps.lock(), [(4, 10), (1, 50), (3, 50), (2, 3_600_000)]);
    }

    #[test]
    fn a_process_is_paused_killed_and_dropped_with_all_its_tasks() {
        let steps = Steps::default();
        let noted = Arc::clone(&steps);
        run(1, async move {
            let life = SimProcess::default();
            let ticking = Arc::clone(&noted);
            life.spawn(async move {
                Runtime::spawn(async move {
                    loop {
                        sleep_ms(10).await;
                        step(&ticking, 1).await;
                    }
                });
            });
            sleep_ms(15).await;
            life.pause(true);
            sleep_ms(20).await;
            life.pause(false);
            sleep_ms(1).await;
            life.kill();
            sleep_ms(100).await;
        });
        assert_eq!(*steps.lock(), [(1, 10), (1, 35)]);
        assert_eq!(Arc::strong_count(&steps), 1, "nothing is left of a world that has ended");
    }
}

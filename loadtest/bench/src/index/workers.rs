//! Closed-loop workers that each keep one call in flight, and their combined results.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use shoal_load::{clock::Clock, sample::LatencyHistogram, tasks::TaskGroup};
use tokio_util::sync::CancellationToken;

/// A worker gives up after this many consecutive failures.
const FAILURES_IN_A_ROW_MAX: u64 = 100;
/// Pause after a failure.
const FAILURE_PAUSE: Duration = Duration::from_millis(20);
/// How long workers may take to finish after their time is up: as long as the slowest call.
const END_DEADLINE: Duration = Duration::from_secs(40);

/// The combined results of workers.
#[derive(Clone, Debug, Default)]
pub(super) struct WorkerTotals {
    /// Times of the calls that succeeded.
    pub(super) latency: LatencyHistogram,
    /// Units of work done.
    pub(super) units: u64,
    /// Calls that failed.
    pub(super) failures: u64,
    /// One of the failure reasons.
    pub(super) failure: Option<String>,
    /// From the start to the end of the last call.
    pub(super) elapsed: Duration,
}

impl WorkerTotals {
    /// Units per second.
    pub(super) fn per_s(&self) -> f64 {
        self.units as f64 / self.elapsed.as_secs_f64().max(1e-9)
    }

    fn absorb(&mut self, other: Self) {
        self.latency.absorb(&other.latency);
        self.units += other.units;
        self.failures += other.failures;
        self.failure = self.failure.take().or(other.failure);
    }
}

/// A call in progress. It yields the units of work done, or the failure reason.
pub(super) type CallFuture = BoxFuture<'static, Result<u64, String>>;

/// Starts a call, given the worker's number and a call number that is shared by all workers.
/// Returns `None` when no work is left. A failed call is retried with the same number.
pub(super) trait CallFactory:
    Fn(usize, u64) -> Option<CallFuture> + Clone + Send + 'static
{
}

impl<C: Fn(usize, u64) -> Option<CallFuture> + Clone + Send + 'static> CallFactory for C {}

/// Runs `in_flight` workers until no calls are left, `time` is up, or `stop` is cancelled.
pub(super) async fn run_workers(
    in_flight: usize,
    time: Duration,
    stop: &CancellationToken,
    call: impl CallFactory,
) -> WorkerTotals {
    let clock = Clock::start();
    let group = TaskGroup::new();
    let sum = Arc::new(Mutex::new(WorkerTotals::default()));
    let next = Arc::<AtomicU64>::default();
    for worker in 0..in_flight {
        let sum = Arc::clone(&sum);
        let next = Arc::clone(&next);
        let stop = stop.clone();
        let call = call.clone();
        group.spawn(async move {
            let is_over = || clock.now() >= time || stop.is_cancelled();
            let mut tally = WorkerTotals::default();
            let mut number = next.fetch_add(1, Relaxed);
            let mut in_a_row = 0;
            while in_a_row < FAILURES_IN_A_ROW_MAX && !is_over() {
                let begun = clock.now();
                let Some(call) = call(worker, number) else { break };
                match call.await {
                    Ok(units) => {
                        tally.latency.record(clock.now() - begun);
                        tally.units += units;
                        number = next.fetch_add(1, Relaxed);
                        in_a_row = 0;
                    }
                    Err(reason) => {
                        tally.failures += 1;
                        tally.failure = Some(reason);
                        in_a_row += 1;
                        tokio::time::sleep(FAILURE_PAUSE).await;
                    }
                }
            }
            sum.lock().absorb(tally);
        });
    }
    group.finish(time + END_DEADLINE).await;
    let sum = std::mem::take(&mut *sum.lock());
    WorkerTotals { elapsed: clock.now(), ..sum }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const LONG: Duration = Duration::from_secs(600);

    fn done(result: Result<u64, &str>) -> Option<CallFuture> {
        Some(std::future::ready(result.map_err(str::to_owned)).boxed())
    }

    #[tokio::test]
    async fn workers_share_call_numbers_and_retry_failures() {
        let failures = Arc::<AtomicU64>::default();
        let call = move |_: usize, number: u64| match number {
            2 if failures.fetch_add(1, Relaxed) == 0 => done(Err("once")),
            0..7 => done(Ok(10)),
            _ => None,
        };
        let tally = run_workers(2, LONG, &CancellationToken::new(), call).await;
        assert_eq!((tally.units, tally.latency.count(), tally.failures), (70, 7, 1));
        assert_eq!(tally.failure.as_deref(), Some("once"));
        assert!(tally.per_s() > 0.0);
    }

    #[tokio::test]
    async fn cancelled_workers_make_no_calls() {
        let stop = CancellationToken::new();
        stop.cancel();
        assert_eq!(run_workers(1, LONG, &stop, |_, _| done(Ok(10))).await.units, 0);
    }

    #[tokio::test]
    async fn worker_gives_up_after_consecutive_failures() {
        let tally = run_workers(1, LONG, &CancellationToken::new(), |_, _| done(Err("no"))).await;
        assert_eq!(tally.failures, FAILURES_IN_A_ROW_MAX);
    }
}

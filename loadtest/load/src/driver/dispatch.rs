//! Schedules requests in an open or a closed loop.
//!
//! In an open loop, each request is sent when it is due, regardless of earlier requests. A
//! dedicated thread keeps time, because the runtime's timers have millisecond resolution and a
//! cache hit takes less than that.
//!
//! In a closed loop, each client sends its next request when the previous one completes. A request
//! is due when it is sent, so requests that a stall prevents are not measured (coordinated
//! omission).

use std::{io, sync::Arc, time::Duration};

use anyhow::Result;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::LoadRun;
use crate::tasks::{TaskGroup, run_blocking};
use crate::workload::Workload;

/// The longest sleep of the timekeeper, so that it notices the end of a run.
const TIMEKEEPER_SLEEP_MAX: Duration = Duration::from_millis(100);
/// A client's pause after a failure. Without it, instant refusals would dominate the results.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);

impl LoadRun {
    /// Sends the workload as tasks in `requests`, until it ends or the run is stopped.
    ///
    /// # Errors
    /// When the timekeeper thread cannot be started.
    pub(super) async fn send_all(
        self: &Arc<Self>,
        workload: Workload,
        requests: &TaskGroup,
    ) -> Result<()> {
        match self.scenario.load.closed_clients {
            None => self.open_loop(workload, requests).await?,
            Some(clients) => self.closed_loop(workload, clients, requests).await,
        }
        Ok(())
    }

    async fn open_loop(
        self: &Arc<Self>,
        workload: Workload,
        requests: &TaskGroup,
    ) -> io::Result<()> {
        let run = Arc::clone(self);
        let requests = requests.clone();
        let runtime = Handle::current();
        let keep_time = move || {
            let _runtime_guard = runtime.enter();
            let in_flight_max = run.scenario.load.in_flight_max;
            let stop = &run.signals.stop;
            let in_flight = Arc::new(Semaphore::new(in_flight_max));
            for due in workload {
                run.sleep_until(due.at);
                let permit = stop.run_until_cancelled(run.acquire_permit(&in_flight));
                let Some(permit) = runtime.block_on(permit) else { return };
                let Some(permit) = permit else {
                    let detail = format!(
                        "--max-in-flight {in_flight_max} requests were in flight until after the end"
                    );
                    run.ledger.lock().recorder.record_unsent(due.object, run.clock.now(), detail);
                    continue;
                };
                let run = Arc::clone(&run);
                requests.spawn(async move {
                    run.send(due).await;
                    drop(permit);
                });
            }
        };
        run_blocking("timekeeper", keep_time).await
    }

    /// Blocks the thread until `at`, or until the run is stopped.
    fn sleep_until(&self, at: Duration) {
        loop {
            let left = at.saturating_sub(self.clock.now());
            if left.is_zero() || self.signals.stop.is_cancelled() {
                return;
            }
            std::thread::sleep(left.min(TIMEKEEPER_SLEEP_MAX));
        }
    }

    /// Waits for an in-flight permit. Returns `None` if none is free before the run's duration and
    /// request timeout have elapsed.
    async fn acquire_permit(&self, in_flight: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
        if let Ok(permit) = Arc::clone(in_flight).try_acquire_owned() {
            return Some(permit);
        }
        self.ledger.lock().held_back += 1;
        let last = self.clock.at(self.scenario.load.duration() + self.scenario.load.timeout);
        tokio::time::timeout_at(last, Arc::clone(in_flight).acquire_owned()).await.ok()?.ok()
    }

    /// Starts this process's share of the clients, and waits until they stop sending.
    async fn closed_loop(
        self: &Arc<Self>,
        workload: Workload,
        clients: usize,
        requests: &TaskGroup,
    ) {
        let load = &self.scenario.load;
        let all = Arc::new(Mutex::new(workload));
        // The channel closes when all clients have exited, which happens early only at the end of a
        // trace.
        let (alive, mut all_exited) = mpsc::channel::<()>(1);
        let own = |number: &usize| load.share.is_none_or(|share| share.contains(*number as u64));
        let own = (0..clients).filter(own).count();
        for _ in 0..own {
            let run = Arc::clone(self);
            let all = Arc::clone(&all);
            let alive_guard = alive.clone();
            requests.spawn(async move {
                while !run.signals.stop.is_cancelled()
                    && run.clock.now() < run.scenario.load.duration()
                {
                    let due = all.lock().next_at(run.clock.now());
                    let Some(due) = due else { break };
                    if !run.send(due).await {
                        tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
                    }
                }
                drop(alive_guard);
            });
        }
        drop(alive);
        tokio::select! {
            () = self.signals.stop.cancelled() => {}
            () = tokio::time::sleep_until(self.clock.at(load.duration())) => {}
            _ = all_exited.recv(), if own > 0 => {}
        }
    }
}

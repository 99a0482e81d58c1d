//! Limits how many tests run clusters at a time, so that two cores are enough.
//!
//! Fault tests mostly wait, while most other tests are CPU-bound. Each kind therefore has its own
//! queue, and both run side by side. That works best if every test has a thread to wait in, as in
//! `ci/tests.sh`.

use std::sync::{Condvar, Mutex, PoisonError};

/// The machine's capacity, in slots. An ordinary test takes one.
const SLOTS: usize = 7;
/// The slots that a wide test takes. A wide test puts its cluster under load, or checks timeouts.
const WIDE_SLOTS: usize = 3;
/// The maximum number of concurrent wide tests. Three loaded clusters starve one another on two
/// slow cores.
const WIDE_TESTS_MAX: usize = 2;
/// Ordinary tests yield the processor to wide ones, whose load arrives at a fixed rate.
const NARROW_NICENESS: i32 = 5;

#[derive(Clone, Copy)]
enum Width {
    Narrow,
    Wide,
    Whole,
}

/// Tests of one width, which start in the order of their tickets.
#[derive(Clone, Copy)]
struct TurnQueue {
    tickets: usize,
    admitted: usize,
    running: usize,
}

impl TurnQueue {
    /// The number of tests that are running or waiting.
    fn count_unfinished(self) -> usize {
        self.running + self.tickets - self.admitted
    }
}

/// Whether the first waiting test of that width may start.
fn has_room([narrow, wide, whole]: [TurnQueue; 3], width: Width) -> bool {
    // Reserve slots for waiting wide tests. Otherwise narrow tests would take every slot that is
    // freed.
    let reserved = wide.count_unfinished().min(WIDE_TESTS_MAX) * WIDE_SLOTS;
    whole.running == 0
        && match width {
            Width::Narrow => narrow.running + reserved < SLOTS,
            Width::Wide => {
                wide.running < WIDE_TESTS_MAX
                    && narrow.running + (wide.running + 1) * WIDE_SLOTS <= SLOTS
            }
            Width::Whole => narrow.count_unfinished() + wide.count_unfinished() == 0,
        }
}

/// Indexed by [`Width`].
static QUEUES: Mutex<[TurnQueue; 3]> =
    Mutex::new([TurnQueue { tickets: 0, admitted: 0, running: 0 }; 3]);
static CHANGED: Condvar = Condvar::new();

/// A permit to run a cluster, held until it goes out of scope.
pub(crate) struct Turn(Width);

/// Waits until few enough other tests of this program have clusters.
pub(crate) fn turn() -> Turn {
    // Linux applies this to the calling thread, and to the threads and processes that it starts.
    rustix::process::nice(NARROW_NICENESS).unwrap();
    acquire_turn(Width::Narrow)
}

/// Like [`turn`], for a test that puts its cluster under load, or checks timeouts.
pub(crate) fn wide_turn() -> Turn {
    acquire_turn(Width::Wide)
}

/// Waits until no other test has a cluster or waits for one, for a test that needs the whole machine.
pub(crate) fn whole_turn() -> Turn {
    acquire_turn(Width::Whole)
}

fn acquire_turn(width: Width) -> Turn {
    let index = width as usize;
    let mut queues = QUEUES.lock().unwrap_or_else(PoisonError::into_inner);
    let ticket = queues[index].tickets;
    queues[index].tickets += 1;
    let waits = |all: &mut [TurnQueue; 3]| all[index].admitted < ticket || !has_room(*all, width);
    let mut queues = CHANGED.wait_while(queues, waits).unwrap_or_else(PoisonError::into_inner);
    queues[index].admitted += 1;
    queues[index].running += 1;
    CHANGED.notify_all();
    Turn(width)
}

impl Drop for Turn {
    fn drop(&mut self) {
        QUEUES.lock().unwrap_or_else(PoisonError::into_inner)[self.0 as usize].running -= 1;
        CHANGED.notify_all();
    }
}

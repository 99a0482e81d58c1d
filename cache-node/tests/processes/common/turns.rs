//! Limits how many tests have clusters at a time, so that two cores are enough.
//!
//! Tests of faults mostly wait, and most other tests mostly compute. Each kind therefore has its own queue,
//! and both run side by side. That works best if every test has a thread to wait in, as in `ci/tests.sh`.

use std::sync::{Condvar, Mutex, PoisonError};

/// Places on the machine. An ordinary test takes one.
const PLACES: usize = 7;
/// Places of a test that loads its cluster, or checks its time-outs.
const WIDE_PLACES: usize = 3;
/// Such tests at a time. Three loaded clusters starve one another on two slow cores.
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
struct Queue {
    tickets: usize,
    admitted: usize,
    running: usize,
}

impl Queue {
    /// Tests that run or wait.
    fn count_unfinished(self) -> usize {
        self.running + self.tickets - self.admitted
    }
}

/// Whether the first waiting test of that width may start.
fn has_room([narrow, wide, whole]: [Queue; 3], width: Width) -> bool {
    // Places are reserved for wide tests that wait, or narrow ones would take each place that is freed.
    let reserved = wide.count_unfinished().min(WIDE_TESTS_MAX) * WIDE_PLACES;
    whole.running == 0
        && match width {
            Width::Narrow => narrow.running + reserved < PLACES,
            Width::Wide => {
                wide.running < WIDE_TESTS_MAX
                    && narrow.running + (wide.running + 1) * WIDE_PLACES <= PLACES
            }
            Width::Whole => narrow.count_unfinished() + wide.count_unfinished() == 0,
        }
}

/// Indexed by [`Width`].
static QUEUES: Mutex<[Queue; 3]> = Mutex::new([Queue { tickets: 0, admitted: 0, running: 0 }; 3]);
static CHANGED: Condvar = Condvar::new();

/// The right to have a cluster, until it goes out of scope.
pub(crate) struct Turn(Width);

/// Waits until few enough other tests of this program have clusters.
pub(crate) fn turn() -> Turn {
    // Linux applies this to the calling thread, and to the threads and processes that it starts.
    rustix::process::nice(NARROW_NICENESS).unwrap();
    take_turn(Width::Narrow)
}

/// Like [`turn`], for a test that loads its cluster, or checks its time-outs.
pub(crate) fn wide_turn() -> Turn {
    take_turn(Width::Wide)
}

/// Waits until no other test has a cluster or waits for one, for a test that needs the whole machine.
pub(crate) fn whole_turn() -> Turn {
    take_turn(Width::Whole)
}

fn take_turn(width: Width) -> Turn {
    let own = width as usize;
    let mut queues = QUEUES.lock().unwrap_or_else(PoisonError::into_inner);
    let ticket = queues[own].tickets;
    queues[own].tickets += 1;
    let waits = |all: &mut [Queue; 3]| all[own].admitted < ticket || !has_room(*all, width);
    let mut queues = CHANGED.wait_while(queues, waits).unwrap_or_else(PoisonError::into_inner);
    queues[own].admitted += 1;
    queues[own].running += 1;
    CHANGED.notify_all();
    Turn(width)
}

impl Drop for Turn {
    fn drop(&mut self) {
        QUEUES.lock().unwrap_or_else(PoisonError::into_inner)[self.0 as usize].running -= 1;
        CHANGED.notify_all();
    }
}

//! Time as an offset from the start of a run, so that the pure parts (workload, abandonment) take
//! `now: Duration` and can be tested without waiting.

use std::time::Duration;

use shoal_base::clock::{monotonic, since};
use tokio::time::Instant;

pub use shoal_base::clock::unix_ms as wall_unix_ms;

/// A monotonic clock that starts at zero when it is created. Copies share the same start.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    started: std::time::Instant,
}

impl Clock {
    /// Starts a clock at zero.
    pub fn start() -> Self {
        Self { started: monotonic() }
    }

    /// Time since the start.
    pub fn now(&self) -> Duration {
        since(self.started)
    }

    /// The tokio instant that is `offset` after the start, for use with timers.
    pub fn at(&self, offset: Duration) -> Instant {
        Instant::from_std(self.started + offset)
    }
}

/// Repeats `attempt`, sleeping for `pause` in between, until it succeeds or `within` has elapsed.
/// Returns the last result.
pub async fn retry<T, E>(
    pause: Duration,
    within: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let clock = Clock::start();
    loop {
        match attempt().await {
            Err(_) if clock.now() < within => tokio::time::sleep(pause).await,
            ended => return ended,
        }
    }
}

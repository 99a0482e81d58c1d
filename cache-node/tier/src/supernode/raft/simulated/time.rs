//! Virtual time: instants, sleeps and timeouts.

use std::fmt;
use std::future::Future;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use super::executor::{self, TimerKey};

/// The uptime of the simulated machines when a world starts, so that earlier instants can be
/// represented.
const UPTIME: Duration = Duration::from_secs(24 * 60 * 60);

/// An instant of virtual time, measured as the uptime of the machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::supernode) struct Instant(Duration);

impl openraft::Instant for Instant {
    fn now() -> Self {
        Self(UPTIME + executor::now())
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(Self)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(Self)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration))
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

/// A future that completes at its deadline.
pub(in crate::supernode) struct Sleep {
    /// Since the start of the world.
    deadline: Duration,
    timer: Option<TimerKey>,
}

impl Sleep {
    pub(super) fn lasting(duration: Duration) -> Self {
        Self { deadline: executor::now().saturating_add(duration), timer: None }
    }

    pub(super) fn until(Instant(moment): Instant) -> Self {
        Self { deadline: moment.saturating_sub(UPTIME), timer: None }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let deadline = self.deadline;
        if deadline <= executor::now() {
            return Poll::Ready(());
        }
        let timer = *self.timer.get_or_insert_with(|| executor::new_timer(deadline));
        executor::set_timer(timer, cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.timer.into_iter().for_each(executor::end_timer);
    }
}

/// A future that has a deadline.
pub(in crate::supernode) struct Timeout<F> {
    future: Pin<Box<F>>,
    deadline: Sleep,
}

impl<F> Timeout<F> {
    pub(super) fn new(future: F, deadline: Sleep) -> Self {
        Self { future: Box::pin(future), deadline }
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.future.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => Pin::new(&mut self.deadline).poll(cx).map(|()| Err(Elapsed)),
        }
    }
}

/// A deadline passed before the future was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::supernode) struct Elapsed;

impl fmt::Display for Elapsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the deadline has passed")
    }
}

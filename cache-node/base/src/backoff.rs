//! PURE: pauses between retries that double up to a limit.

use std::time::Duration;

/// The pauses of one retry loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    retries: u32,
}

impl Backoff {
    /// No pause exceeds `longest`, not even the first.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, retries: 0 }
    }

    /// Like [`Self::new`], in milliseconds.
    pub const fn from_millis(first: u64, longest: u64) -> Self {
        Self::new(Duration::from_millis(first), Duration::from_millis(longest))
    }

    /// Returns the pause that follows `retries` earlier pauses, for callers that count their own
    /// retries.
    pub fn pause_after(self, retries: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(retries)).min(self.longest)
    }

    /// Returns the current pause, and doubles the next one.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.pause_after(self.retries);
        self.retries = self.retries.saturating_add(1);
        pause
    }

    /// Returns to the first pause.
    pub fn reset(&mut self) {
        self.retries = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit() {
        let mut backoff = Backoff::from_millis(100, 500);
        let pauses = [(); 5].map(|()| backoff.next_pause().as_millis());
        assert_eq!(pauses, [100, 200, 400, 500, 500]);
        assert_eq!(backoff.pause_after(u32::MAX).as_millis(), 500);
        backoff.reset();
        assert_eq!(backoff.next_pause().as_millis(), 100);
    }
}

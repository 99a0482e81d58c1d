//! The only reader of time and entropy. Pure code takes `now` as an argument; its callers read it
//! here.

#![expect(clippy::disallowed_methods, reason = "this is the one place that reads the clock")]

use std::cell::RefCell;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use aws_lc_rs::rand::{SecureRandom, SystemRandom};

/// Clocks that differ by at most this many milliseconds are treated as synchronized.
const SKEW_TOLERANCE_MS_MAX: u64 = 1_000;

/// Random numbers per system call. Every miss needs one for its lease.
const NUMBERS_PER_DRAW: usize = 32;

/// Milliseconds since the Unix epoch, for lifetimes. Follows the system's clock forwards, but never
/// backwards: after that clock is set back, the result stays ahead of it until the process ends.
pub fn unix_ms() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    static STEADY: SteadyClock = SteadyClock(AtomicU64::new(0));
    let start = *START;
    // The wall clock is read first, so that a pause between the two readings never moves the result
    // ahead.
    let wall_us = wall_us();
    let running_us = u64::try_from(since(start).as_micros()).unwrap_or(u64::MAX);
    STEADY.read_ms(wall_us, running_us)
}

/// The state behind [`unix_ms`]: the latest Unix time of the process's start that any reading has
/// implied, in microseconds.
#[derive(Debug, Default)]
pub struct SteadyClock(AtomicU64);

impl SteadyClock {
    /// Returns Unix milliseconds, from readings of the system's clock and of a monotonic one.
    pub fn read_ms(&self, wall_us: u64, running_us: u64) -> u64 {
        let implied_us = wall_us.saturating_sub(running_us);
        let known_us = self.0.load(Ordering::Relaxed);
        if implied_us > known_us {
            self.0.fetch_max(implied_us, Ordering::Relaxed);
        }
        known_us.max(implied_us).saturating_add(running_us) / 1_000
    }
}

/// PURE. What must be added to a peer's times to convert them to this clock, in milliseconds. The
/// peer read `theirs_ms` between `asked_ms` and `answered_ms` of this clock. The earliest of these
/// moments is assumed, which gives the highest age.
pub fn estimate_offset_ms(asked_ms: u64, answered_ms: u64, theirs_ms: u64) -> i64 {
    let agreed =
        asked_ms.saturating_sub(SKEW_TOLERANCE_MS_MAX)..=answered_ms + SKEW_TOLERANCE_MS_MAX;
    if agreed.contains(&theirs_ms) {
        0
    } else {
        asked_ms.checked_signed_diff(theirs_ms).unwrap_or(i64::MIN)
    }
}

/// PURE. Lowers an offset that would date a peer's response after `arrived_ms`, when its head arrived
/// here. That happens if the peer's clock has jumped forwards since the offset was estimated.
pub fn correct_offset_ms(offset_ms: i64, dated_ms: u64, arrived_ms: u64) -> i64 {
    if dated_ms.saturating_add_signed(offset_ms) <= arrived_ms + SKEW_TOLERANCE_MS_MAX {
        return offset_ms;
    }
    arrived_ms.checked_signed_diff(dated_ms).unwrap_or(i64::MIN)
}

/// The system's clock in milliseconds since the Unix epoch, for times that other programs compare
/// with their own, as in signatures and certificates. May go backwards.
pub fn wall_ms() -> u64 {
    wall_us() / 1_000
}

fn wall_us() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
}

/// A lower bound on how far the system's clock is ahead of another clock, in milliseconds; negative
/// if it is behind. The other clock showed `theirs_ms` at some moment after `requested_at`.
pub fn measure_skew_ms(requested_at: Instant, theirs_ms: u64) -> i64 {
    let now_ms = wall_ms();
    let took_ms = u64::try_from(since(requested_at).as_millis()).unwrap_or(u64::MAX);
    let own_ms = theirs_ms.clamp(now_ms.saturating_sub(took_ms), now_ms);
    own_ms.checked_signed_diff(theirs_ms).unwrap_or(i64::MIN)
}

/// PURE. The median of differences between clocks, including the observer's own difference of 0. If
/// there are two middle values, the one nearer to 0 is returned.
pub fn median_skew_ms(skews_ms: impl IntoIterator<Item = i64>) -> i64 {
    let mut all: Vec<i64> = skews_ms.into_iter().chain([0]).collect();
    all.sort_unstable();
    let lower = all[(all.len() - 1) / 2];
    let upper = all[all.len() / 2];
    if lower.unsigned_abs() < upper.unsigned_abs() { lower } else { upper }
}

/// Monotonic time, for delays and rates.
pub fn monotonic() -> Instant {
    Instant::now()
}

/// Monotonic time since `start`.
pub fn since(start: Instant) -> Duration {
    Instant::now().saturating_duration_since(start)
}

/// The CPU time that all threads of this process have used.
pub fn process_cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

/// 64 random bits from the operating system, never 0.
///
/// # Errors
/// When the operating system provides none.
pub fn random_u64() -> std::io::Result<u64> {
    thread_local! {
        static DRAWN: RefCell<Vec<u64>> = const { RefCell::new(Vec::new()) };
    }
    DRAWN.with_borrow_mut(|drawn| {
        loop {
            if let Some(number) = drawn.pop() {
                return Ok(number);
            }
            let mut bytes = [[0; 8]; NUMBERS_PER_DRAW];
            random(bytes.as_flattened_mut())?;
            drawn.extend(bytes.map(u64::from_le_bytes).into_iter().filter(|number| *number != 0));
        }
    })
}

/// Fills `bytes` with randomness from the operating system.
///
/// # Errors
/// When the operating system provides none.
pub fn random(bytes: &mut [u8]) -> std::io::Result<()> {
    SystemRandom::new().fill(bytes).map_err(|_| std::io::Error::other("no randomness"))
}

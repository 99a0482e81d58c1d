//! The byte budget for everything that is stored.
//!
//! Invariants: [`Budget::used`] is the sum of all [`Reservation`]s and never exceeds the limit,
//! except through [`Budget::reserve_protected`].
//! Bytes return when their reservation is dropped, after their space was freed. Pinned bytes (being
//! read or filled) are part of the used ones and cannot be evicted. This module knows neither files
//! nor objects.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus::IntGauge;

/// Counts used, pinned and owed bytes.
#[derive(Debug)]
pub(super) struct Budget {
    limit_bytes: u64,
    used_bytes: AtomicU64,
    pinned_bytes: AtomicU64,
    /// Bytes whose space can be freed only after the catalog accepts writes again.
    owed_bytes: AtomicU64,
    gauge: IntGauge,
}

impl Budget {
    pub(super) fn new(limit_bytes: u64, gauge: IntGauge) -> Arc<Self> {
        let zero = || AtomicU64::new(0);
        let used_bytes = zero();
        let pinned_bytes = zero();
        let owed_bytes = zero();
        Arc::new(Self { limit_bytes, used_bytes, pinned_bytes, owed_bytes, gauge })
    }

    pub(super) fn limit(&self) -> u64 {
        self.limit_bytes
    }

    pub(super) fn used(&self) -> u64 {
        self.used_bytes.load(Ordering::Acquire)
    }

    pub(super) fn pinned(&self) -> u64 {
        self.pinned_bytes.load(Ordering::Acquire)
    }

    /// Reserves bytes if they are available now.
    pub(super) fn reserve(self: &Arc<Self>, bytes: u64) -> Option<Reservation> {
        let add = |used: u64| used.checked_add(bytes).filter(|sum| *sum <= self.limit_bytes);
        self.used_bytes.try_update(Ordering::AcqRel, Ordering::Acquire, add).ok()?;
        self.gauge.add(gauge_value(bytes));
        Some(Reservation { budget: Arc::clone(self), bytes })
    }

    /// Reserves bytes that are on disk already and must stay, even if they exceed the limit.
    pub(super) fn reserve_protected(self: &Arc<Self>, bytes: u64) -> Reservation {
        self.used_bytes.fetch_add(bytes, Ordering::AcqRel);
        self.gauge.add(gauge_value(bytes));
        Reservation { budget: Arc::clone(self), bytes }
    }

    /// A reservation of no bytes.
    pub(super) fn empty_reservation(self: &Arc<Self>) -> Reservation {
        Reservation { budget: Arc::clone(self), bytes: 0 }
    }

    /// Returns the owed bytes to the budget after their space was freed.
    pub(super) fn settle_owed(self: &Arc<Self>) {
        let bytes = self.owed_bytes.swap(0, Ordering::AcqRel);
        drop(Reservation { budget: Arc::clone(self), bytes });
    }

    /// Whether the bytes would fit after everything that is not pinned was evicted.
    pub(super) fn could_fit(&self, bytes: u64) -> bool {
        self.pinned().saturating_add(bytes) <= self.limit_bytes
    }

    /// Creates a pin without any bytes.
    pub(super) fn pin(self: &Arc<Self>) -> Pin {
        Pin { budget: Arc::clone(self), bytes: AtomicU64::new(0) }
    }
}

fn gauge_value(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// Reserved bytes, which return to the budget on drop.
#[derive(Debug)]
pub(super) struct Reservation {
    budget: Arc<Budget>,
    bytes: u64,
}

impl Reservation {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds another reservation's bytes to this one.
    pub(super) fn merge(&mut self, mut other: Self) {
        self.bytes += std::mem::take(&mut other.bytes);
    }

    /// Moves all bytes to a new reservation.
    pub(super) fn take(&mut self) -> Self {
        Self { budget: Arc::clone(&self.budget), bytes: std::mem::take(&mut self.bytes) }
    }

    /// Moves up to `bytes` to a new reservation.
    pub(super) fn split(&mut self, bytes: u64) -> Self {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Self { budget: Arc::clone(&self.budget), bytes }
    }

    /// Keeps the bytes reserved until [`Budget::settle_owed`].
    pub(super) fn owe(mut self) {
        self.budget.owed_bytes.fetch_add(std::mem::take(&mut self.bytes), Ordering::AcqRel);
    }

    /// Keeps the bytes reserved forever, because their space could not be freed.
    pub(super) fn forfeit(mut self) {
        self.bytes = 0;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.used_bytes.fetch_sub(self.bytes, Ordering::AcqRel);
        self.budget.gauge.sub(gauge_value(self.bytes));
    }
}

/// Reserved bytes that cannot be evicted while this exists.
#[derive(Debug)]
pub(super) struct Pin {
    budget: Arc<Budget>,
    bytes: AtomicU64,
}

impl Pin {
    /// Pins further bytes.
    pub(super) fn grow(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::AcqRel);
        self.budget.pinned_bytes.fetch_add(bytes, Ordering::AcqRel);
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.budget.pinned_bytes.fetch_sub(*self.bytes.get_mut(), Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(limit_bytes: u64) -> Arc<Budget> {
        Budget::new(limit_bytes, IntGauge::new("used", "used").unwrap())
    }

    #[test]
    fn reservations_never_exceed_the_limit() {
        let budget = budget(10);
        let mut all = budget.reserve(6).unwrap();
        assert!(budget.reserve(5).is_none());
        all.merge(budget.reserve(4).unwrap());
        assert_eq!((all.bytes(), budget.used(), budget.gauge.get()), (10, 10, 10));
        assert!(budget.reserve(u64::MAX).is_none(), "no wrap");
        let mut moved = all.take();
        drop(all);
        assert_eq!(budget.used(), 10);
        drop(moved.split(3));
        assert_eq!((moved.bytes(), budget.used()), (7, 7));
        assert_eq!(moved.split(8).bytes(), 7, "a split is limited to the reserved bytes");
        drop(moved);
        assert_eq!((budget.used(), budget.gauge.get()), (0, 0));
    }

    #[test]
    fn space_that_was_not_freed_stays_taken() {
        let budget = budget(10);
        budget.reserve(6).unwrap().forfeit();
        assert_eq!(budget.used(), 6);
    }

    #[test]
    fn pinned_bytes_do_not_count_as_evictable() {
        let budget = budget(10);
        let pin = budget.pin();
        pin.grow(4);
        pin.grow(2);
        assert!(budget.could_fit(4));
        assert!(!budget.could_fit(5));
        drop(pin);
        assert!(budget.could_fit(10));
    }

    #[test]
    fn limit_holds_under_contention() {
        let budget = budget(100);
        std::thread::scope(|scope| {
            for step in 1..=4u64 {
                let budget = &budget;
                scope.spawn(move || {
                    for turn in 0..20_000 {
                        let held = budget.reserve((turn * step) % 60);
                        assert!(budget.used() <= 100);
                        drop(held);
                    }
                });
            }
        });
        assert_eq!(budget.used(), 0);
    }
}

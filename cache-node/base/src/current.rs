//! A value that is replaced as a whole while its users keep the version that they have read.
//!
//! Invariant: readers and writers only block while a pointer is copied.

use std::sync::Arc;

use crate::read_mostly::ReadMostly;

/// The current value.
#[derive(Debug, Default)]
pub struct Current<T>(ReadMostly<Arc<T>>);

impl<T> Current<T> {
    /// Creates the holder of `value`.
    pub fn new(value: T) -> Self {
        Self(ReadMostly::new(Arc::new(value)))
    }

    /// Returns the current value.
    pub fn get(&self) -> Arc<T> {
        self.0.read(Arc::clone)
    }

    /// Runs `read` on the current value. `read` must be quick, since it blocks writers.
    pub fn with<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        self.0.read(|value| read(value))
    }

    /// Replaces the value for all later reads.
    pub fn set(&self, value: T) {
        let value = Arc::new(value);
        let before = self.0.write(|current| std::mem::replace(current, value));
        // Drop the old value after the lock is released.
        drop(before);
    }
}

impl<T> From<T> for Current<T> {
    fn from(value: T) -> Self {
        Self::new(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reader_keeps_its_value_after_replacement() {
        let current = Current::new(1);
        let old_value = current.get();
        current.set(2);
        assert_eq!((*old_value, *current.get(), current.with(|value| *value)), (1, 2, 2));
    }
}

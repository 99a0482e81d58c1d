//! A value that is replaced as a whole while its users keep the version that they have read.
//!
//! Invariant: readers and writers only block while a pointer is copied.

use std::sync::Arc;

use parking_lot::RwLock;

/// The current value.
#[derive(Debug, Default)]
pub struct Current<T>(RwLock<Arc<T>>);

impl<T> Current<T> {
    /// Creates the holder of `value`.
    pub fn new(value: T) -> Self {
        Self(RwLock::new(Arc::new(value)))
    }

    /// Returns the current value.
    pub fn get(&self) -> Arc<T> {
        Arc::clone(&self.0.read())
    }

    /// Runs `read` on the current value. `read` must be quick, since it blocks writers.
    pub fn with<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        read(&self.0.read())
    }

    /// Replaces the value for all later reads.
    pub fn set(&self, value: T) {
        let value = Arc::new(value);
        let mut current = self.0.write();
        let before = std::mem::replace(&mut *current, value);
        drop(current);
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

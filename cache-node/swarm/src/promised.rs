//! Counts the bytes of copies that this node has accepted, until the store has reserved them.
//! Otherwise all queued copies would be granted the same spare room.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// One copy's share of the promised bytes, which is released on drop.
#[derive(Debug)]
pub struct PromisedRoom {
    total_bytes: Arc<AtomicU64>,
    bytes: AtomicU64,
}

impl PromisedRoom {
    /// Adds `bytes` to the total, if `fits` accepts the sum.
    pub(crate) fn claim(
        total_bytes: &Arc<AtomicU64>,
        bytes: u64,
        fits: impl Fn(u64) -> bool,
    ) -> Option<Self> {
        let add = |total: u64| total.checked_add(bytes).filter(|sum| fits(*sum));
        total_bytes.fetch_update(Ordering::AcqRel, Ordering::Acquire, add).ok()?;
        Some(Self { total_bytes: Arc::clone(total_bytes), bytes: AtomicU64::new(bytes) })
    }

    /// Subtracts the bytes from the total. Further calls have no effect.
    pub fn release(&self) {
        self.total_bytes.fetch_sub(self.bytes.swap(0, Ordering::AcqRel), Ordering::AcqRel);
    }
}

impl Drop for PromisedRoom {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_is_promised_and_released_once() {
        let total = Arc::new(AtomicU64::new(0));
        let claim = |bytes: u64| PromisedRoom::claim(&total, bytes, |sum| sum <= 10);
        let first = claim(6).unwrap();
        assert!(claim(6).is_none());
        first.release();
        let second = claim(6).unwrap();
        drop(first);
        assert!(claim(6).is_none());
        drop(second);
        assert!(claim(10).is_some());
    }
}

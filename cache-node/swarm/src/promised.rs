//! Decides whether this node has room for a copy, whether that is sent or pulled.
//!
//! The bytes of accepted copies are counted until the store has reserved them. Otherwise all queued
//! copies would be granted the same spare room.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use shoal_store::{Priority, Store};

/// What an object takes in the store besides its body: its headers and the rest of its last block.
const OVERHEAD_BYTES: u64 = 8 * 1024;

/// A store's room for copies. Clones share their promises.
#[derive(Clone)]
pub struct CopyRoom {
    store: Arc<Store>,
    promised_bytes: Arc<AtomicU64>,
}

impl CopyRoom {
    /// Begins without promises.
    pub fn new(store: Arc<Store>) -> Self {
        Self { store, promised_bytes: Arc::default() }
    }

    /// Promises the room for a body of `length` bytes; `None` if `priority` does not suffice for that.
    pub async fn promise(&self, length: u64, priority: Priority) -> Option<PromisedRoom> {
        let bytes = length.saturating_add(OVERHEAD_BYTES);
        let (room, total_bytes) = PromisedRoom::claim(&self.promised_bytes, bytes)?;
        self.store.admit(total_bytes, priority).await.then_some(room)
    }
}

/// One copy's share of the promised bytes, which is released on drop.
#[derive(Debug)]
pub struct PromisedRoom {
    total_bytes: Arc<AtomicU64>,
    bytes: AtomicU64,
}

impl PromisedRoom {
    /// Adds `bytes` to the total, and also returns the sum; `None` if it overflows.
    fn claim(total_bytes: &Arc<AtomicU64>, bytes: u64) -> Option<(Self, u64)> {
        let add = |total: u64| total.checked_add(bytes);
        let before = total_bytes.try_update(Ordering::AcqRel, Ordering::Acquire, add).ok()?;
        let room = Self { total_bytes: Arc::clone(total_bytes), bytes: AtomicU64::new(bytes) };
        Some((room, before + bytes))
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
        let claim = |bytes: u64| PromisedRoom::claim(&total, bytes).filter(|(_, sum)| *sum <= 10);
        let (first, _) = claim(6).unwrap();
        assert!(claim(6).is_none());
        first.release();
        let second = claim(6).unwrap();
        drop(first);
        assert!(claim(6).is_none());
        drop(second);
        assert!(claim(10).is_some());
    }
}

//! A lock for a value that every request reads, and that rarely changes.
//!
//! Readers of an ordinary lock all write to its one cache line, which then moves between the cores.
//! Here each thread reads through one of several locks, and a writer takes them all.
//!
//! Invariant: outside of [`ReadMostly::write`], every shard points to the value, and nothing else does.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::RwLock;

/// Threads beyond this number share shards.
const SHARDS: usize = 32;

/// Aligned to two cache lines, since processors fetch them in pairs.
#[derive(Debug)]
#[repr(align(128))]
struct Shard<T>(RwLock<Option<Arc<T>>>);

/// A value that many threads can read without contention.
#[derive(Debug)]
pub struct ReadMostly<T>(Box<[Shard<T>]>);

fn find_own_shard() -> usize {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static SHARD: usize = THREADS.fetch_add(1, Ordering::Relaxed) % SHARDS;
    }
    SHARD.with(|shard| *shard)
}

impl<T> ReadMostly<T> {
    /// Creates the lock around `value`.
    pub fn new(value: T) -> Self {
        let value = Arc::new(value);
        Self((0..SHARDS).map(|_| Shard(RwLock::new(Some(Arc::clone(&value))))).collect())
    }

    /// Runs `read` on the value. It blocks writers meanwhile, and must not use this lock again.
    pub fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        let shard = self.0[find_own_shard()].0.read();
        let Some(value) = shard.as_deref() else { unreachable!("a writer has panicked") };
        read(value)
    }

    /// Runs `change` on the value, while no thread reads it.
    pub fn write<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let mut shards: Vec<_> = self.0.iter().map(|shard| shard.0.write()).collect();
        let mut only = None;
        for shard in &mut shards {
            only = shard.take();
        }
        let Some(value) = only.as_mut().and_then(Arc::get_mut) else {
            unreachable!("a writer has panicked")
        };
        let result = change(value);
        for shard in &mut shards {
            Option::clone_from(shard, &only);
        }
        // The next writer must not find this pointer.
        drop(only);
        result
    }
}

impl<T: Default> Default for ReadMostly<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_up(counter: &ReadMostly<usize>) {
        for _ in 0..20 {
            let before = counter.write(|count| std::mem::replace(count, *count + 1));
            assert!(counter.read(|count| *count) > before);
        }
    }

    #[test]
    fn every_thread_sees_every_write() {
        let counter = Arc::new(ReadMostly::default());
        let start = |_| {
            let counter = Arc::clone(&counter);
            crate::tasks::thread("writer", move || count_up(&counter)).unwrap()
        };
        let threads: Vec<_> = (0..=SHARDS).map(start).collect();
        for thread in threads {
            thread.join().unwrap();
        }
        assert_eq!(counter.read(|count| *count), 20 * (SHARDS + 1));
    }
}

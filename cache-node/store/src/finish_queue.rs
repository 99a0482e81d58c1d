//! The small objects that wait to be finished with the next [batch](super::finish_batch).

use std::sync::Mutex;

use super::lock;

/// What the caller knows about the free space for an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskSpace {
    Unknown,
    Sufficient,
}

/// Sends the result of a finish to its caller.
pub(super) struct FinishReport(pub(super) Box<dyn FnOnce() + Send>);

pub(super) struct QueuedFinish {
    pub(super) length: u64,
    /// Blocks.
    pub(super) finish: Box<dyn FnOnce(DiskSpace) -> FinishReport + Send>,
}

/// If the queue is not empty, a task to finish its objects has been spawned.
#[derive(Default)]
pub(super) struct FinishQueue(Mutex<Vec<QueuedFinish>>);

impl FinishQueue {
    /// Returns whether the object is the first of its batch.
    pub(super) fn push(&self, queued: QueuedFinish) -> bool {
        let mut queue = lock(&self.0);
        queue.push(queued);
        queue.len() == 1
    }

    pub(super) fn take(&self) -> Vec<QueuedFinish> {
        std::mem::take(&mut *lock(&self.0))
    }

    pub(super) fn count(&self) -> usize {
        lock(&self.0).len()
    }
}

impl std::fmt::Debug for FinishQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("FinishQueue").field(&self.count()).finish()
    }
}

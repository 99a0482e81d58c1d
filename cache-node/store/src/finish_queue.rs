//! Finishes small objects in batches. A batch needs one call of the blocking pool and one check of
//! the free space, which together cost more than storing a small object.
//!
//! Invariants: each object is committed by itself and gets its own result, in the order of the
//! queue. Its readers are served from memory meanwhile. [`super::shared::PARTIALS_MAX`] bounds the
//! queue.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::oneshot;

use super::error::Result;
use super::lock;
use super::object::StoredObject;
use super::partial::{DiskSpace, PartialObject};
use super::shared::StoreState;

/// How long the first object of a batch waits for further ones.
const GATHER_TIME: Duration = Duration::from_millis(10);

type Finished = Result<Arc<StoredObject>>;

/// The objects of the next batch. If the queue is not empty, a task to finish them has been spawned.
#[derive(Debug, Default)]
pub(super) struct FinishQueue(Mutex<Vec<QueuedObject>>);

#[derive(Debug)]
struct QueuedObject {
    partial: Arc<PartialObject>,
    length: u64,
    finished: oneshot::Sender<Finished>,
}

#[cfg(test)]
impl FinishQueue {
    pub(super) fn count(&self) -> usize {
        lock(&self.0).len()
    }
}

impl StoreState {
    /// Finishes a small object with the next batch; `None` if the batch was lost.
    pub(super) async fn finish_in_batch(
        self: &Arc<Self>,
        partial: Arc<PartialObject>,
        length: u64,
    ) -> Option<Finished> {
        let (finished, result) = oneshot::channel();
        let is_first = {
            let mut queue = lock(&self.finish_queue.0);
            queue.push(QueuedObject { partial, length, finished });
            queue.len() == 1
        };
        if is_first {
            self.disk.background.spawn("store-finish", Arc::clone(self).finish_next_batch());
        }
        result.await.ok()
    }

    async fn finish_next_batch(self: Arc<Self>) {
        tokio::time::sleep(GATHER_TIME).await;
        let batch = std::mem::take(&mut *lock(&self.finish_queue.0));
        let finish = move |shared: &Arc<Self>| Ok(shared.finish_batch(batch));
        let results = self.run("store-finish", finish).await.unwrap_or_default();
        // Sent from here, since each message from the blocking pool would wake the runtime.
        for (finished, result) in results {
            // The caller may have been cancelled.
            drop(finished.send(result));
        }
    }

    /// Blocks. If the disk lacks space for the whole batch, each object checks the free space
    /// separately.
    fn finish_batch(&self, batch: Vec<QueuedObject>) -> Vec<(oneshot::Sender<Finished>, Finished)> {
        let bytes = batch.iter().map(|queued| queued.length).sum();
        let space = self.check_disk(bytes).map_or(DiskSpace::Unknown, |()| DiskSpace::Sufficient);
        let finish = |QueuedObject { partial, length, finished }| {
            (finished, partial.finish_blocking(length, space))
        };
        batch.into_iter().map(finish).collect()
    }
}

//! Finishes small objects in batches. A batch needs one call of the blocking pool and one check of
//! the free space, which together cost more than storing a small object.
//!
//! Invariants: each object is committed by itself and gets its own result, in the order of the
//! queue. Its readers are served from memory meanwhile. The budget for memory bounds the
//! queue.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::finish_queue::{DiskSpace, FinishReport, QueuedFinish};
use super::shared::StoreState;

/// How long the first object of a batch waits for further ones.
const GATHER_TIME: Duration = Duration::from_millis(10);

impl StoreState {
    /// Finishes an object of `length` bytes with the next batch; `None` if the batch was lost.
    pub(super) async fn finish_in_batch<T: Send + 'static>(
        self: &Arc<Self>,
        length: u64,
        finish: impl FnOnce(DiskSpace) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, result) = oneshot::channel();
        let finish = Box::new(move |space: DiskSpace| {
            let finished = finish(space);
            // The caller may have been cancelled.
            FinishReport(Box::new(move || drop(sender.send(finished))))
        });
        if self.finish_queue.push(QueuedFinish { length, finish }) {
            self.disk.background.spawn("store-finish", Arc::clone(self).finish_next_batch());
        }
        result.await.ok()
    }

    async fn finish_next_batch(self: Arc<Self>) {
        tokio::time::sleep(GATHER_TIME).await;
        let batch = self.finish_queue.take();
        let finish = move |shared: &Arc<Self>| Ok(shared.finish_batch(batch));
        // Reported from here, since each message from the blocking pool would wake the runtime.
        for report in self.run("store-finish", finish).await.unwrap_or_default() {
            (report.0)();
        }
    }

    /// Blocks. If the disk lacks space for the whole batch, each object checks the free space
    /// separately.
    fn finish_batch(&self, batch: Vec<QueuedFinish>) -> Vec<FinishReport> {
        let bytes = batch.iter().map(|queued| queued.length).sum();
        let space = self.check_disk(bytes).map_or(DiskSpace::Unknown, |()| DiskSpace::Sufficient);
        batch.into_iter().map(|queued| (queued.finish)(space)).collect()
    }
}

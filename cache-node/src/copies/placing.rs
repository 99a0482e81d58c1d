//! Requests copies from other nodes, and paces the polls for their arrival. Callers choose the
//! targets, and decide what confirms a copy and what follows a stall.

use std::collections::HashMap;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use futures::StreamExt;
use shoal_base::backoff::Backoff;
use shoal_proto::{NodeId, ObjectId, ObjectKey};

use crate::clock;
use crate::fetch::{Fetcher, HandoffResult};
use crate::membership::owners::CopyTarget;

/// Most requests for copies that one caller sends at the same time.
const CONCURRENT_REQUESTS_MAX: usize = 16;

/// An object of this node, and the node that should copy it.
#[derive(Clone, Copy)]
pub(crate) struct WantedCopy {
    pub(crate) key: ObjectKey,
    pub(crate) object: ObjectId,
    pub(crate) target: CopyTarget,
}

/// Requests each copy from its target. Returns the replies in any order.
pub(crate) async fn request_copies(
    fetcher: &Fetcher,
    copies: Vec<WantedCopy>,
) -> Vec<(WantedCopy, HandoffResult)> {
    let calls = futures::stream::iter(copies).map(|copy| async move {
        (copy, fetcher.hand_off_copy(copy.key, copy.object, copy.target).await)
    });
    calls.buffer_unordered(CONCURRENT_REQUESTS_MAX).collect().await
}

/// Separates the copies of objects that have a successor on other nodes, which come first.
pub(crate) async fn split_off_replaced(
    fetcher: &Fetcher,
    copies: Vec<WantedCopy>,
) -> (Vec<WantedCopy>, Vec<WantedCopy>) {
    let checks = futures::stream::iter(copies)
        .map(|copy| async move { (copy, fetcher.is_replaced(copy.key).await) });
    let checked: Vec<_> = checks.buffer_unordered(CONCURRENT_REQUESTS_MAX).collect().await;
    let select = |wanted| checked.iter().filter(|it| it.1 == wanted).map(|it| it.0).collect();
    (select(true), select(false))
}

/// Like [`request_copies`], but a target gets its copy only if none of `nodes` has spare room.
pub(crate) async fn offer_copies(
    fetcher: &Fetcher,
    copies: Vec<WantedCopy>,
    nodes: Vec<NodeId>,
) -> Vec<(WantedCopy, HandoffResult)> {
    let refused: HashMap<_, _> =
        nodes.into_iter().map(|node| (node, AtomicU64::new(u64::MAX))).collect();
    let refused = &refused;
    let calls = futures::stream::iter(copies).map(|copy| async move {
        (copy, fetcher.hand_off_to_spare_room(copy.key, copy.object, copy.target, refused).await)
    });
    calls.buffer_unordered(CONCURRENT_REQUESTS_MAX).collect().await
}

/// The timing of one wait for copies.
pub(crate) struct CopyWait {
    pauses: Backoff,
    progressed_at: Instant,
}

impl CopyWait {
    pub(crate) fn begin(pauses: Backoff) -> Self {
        Self { pauses, progressed_at: clock::monotonic() }
    }

    pub(crate) fn record_progress(&mut self) {
        self.progressed_at = clock::monotonic();
    }

    /// Whether `timeout` has passed since the last progress, or since the wait began.
    pub(crate) fn is_stalled(&self, timeout: Duration) -> bool {
        clock::since(self.progressed_at) >= timeout
    }

    /// Sleeps until the next poll is due.
    pub(crate) async fn pause(&mut self) {
        tokio::time::sleep(self.pauses.next_pause()).await;
    }
}

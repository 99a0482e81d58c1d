//! Copies stored objects to other nodes until each object is on another node that is not draining.
//! Used for drains, and for repairs after another node was lost.
//!
//! Objects of which this node has only some chunks are not copied: they are fetched again when
//! needed.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use shoal_base::backoff::Backoff;
use shoal_proto::{NodeId, ObjectId, ObjectKey, RpcError};

use super::holdings::pages;
use super::placing::{CopyWait, WantedCopy, offer_copies, request_copies, split_off_replaced};
use crate::clock;
use crate::directory::{Directory, OTHERS_OBJECTS_MAX};
use crate::fetch::{Fetcher, HandoffResult};
use crate::membership::handoff::{HandOff, HandOffStep};
use crate::membership::owners::CopyTarget;
use crate::store::Store;

/// Interval between two checks of requested copies.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Pause after the tier did not answer.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The pass ends after this many consecutive pages from which no node took a copy. The other nodes
/// are then probably full, and a large store has thousands of pages.
const REFUSED_PAGES_MAX: u32 = 4;
/// After this long without progress, a drain stops waiting for nodes with spare room.
const SPARE_ROOM_WAIT: Duration = Duration::from_secs(10);

/// An object in the store.
type KeyedObject = (ObjectKey, ObjectId);

/// Progress of a pass over the store.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HandoffProgress {
    /// One more object is on another node; with the bytes that were sent for it, if any.
    Safe { copied_bytes: Option<u64> },
    /// `safe` objects of the store are done: they are on another node, or gone.
    At { safe: usize, why: &'static str },
}

/// The outcome of a page of the store.
#[derive(Clone, Copy)]
enum PageOutcome {
    /// Other nodes took some of the page's objects.
    Taken,
    /// Other nodes were asked until the timeout, and took nothing.
    Refused,
    /// There was nothing to hand off, or no node to ask; this does not count as a refusal.
    Inconclusive,
}

/// PURE. Counts consecutive refused pages, to decide when to end the pass.
#[derive(Debug, Default)]
struct RefusedPages {
    in_a_row: u32,
}

impl RefusedPages {
    /// Records the outcome of a page; returns true if the pass should end.
    fn record(&mut self, outcome: PageOutcome) -> bool {
        self.in_a_row = match outcome {
            PageOutcome::Taken => 0,
            PageOutcome::Refused => self.in_a_row + 1,
            PageOutcome::Inconclusive => self.in_a_row,
        };
        self.in_a_row >= REFUSED_PAGES_MAX
    }
}

/// Hands off copies to other nodes.
pub(crate) struct HandoffRunner {
    pub(crate) store: Arc<Store>,
    pub(crate) directory: Arc<Directory>,
    fetcher: Fetcher,
    /// When an object last became safe; initially the start.
    progress: Instant,
    /// Objects taken by others.
    taken: u64,
    /// Other nodes take the copies only if they have spare room.
    pub(crate) is_spare: bool,
}

impl HandoffRunner {
    pub(crate) fn new(store: Arc<Store>, directory: Arc<Directory>, fetcher: Fetcher) -> Self {
        Self { store, directory, fetcher, progress: clock::monotonic(), taken: 0, is_spare: false }
    }

    /// Resets the idle timer.
    pub(crate) fn begin(&mut self) {
        self.progress = clock::monotonic();
    }

    /// Time since the last progress.
    pub(crate) fn idle(&self) -> Duration {
        clock::since(self.progress)
    }

    /// Goes through the whole store once. A page without progress for `timeout` is skipped. After
    /// several such pages in a row, the rest of the store is skipped too.
    pub(crate) async fn pass(
        &mut self,
        timeout: Duration,
        mut report: impl FnMut(&Self, HandoffProgress),
    ) {
        let (mut looked_at, mut refusals) = (0, RefusedPages::default());
        let store = self.store.clone();
        for page in pages(&store, OTHERS_OBJECTS_MAX) {
            let count = page.len();
            let outcome = self.hand_off_page(page, looked_at, timeout, &mut report).await;
            looked_at += count;
            if refusals.record(outcome) {
                let objects = store.usage().objects;
                tracing::warn!(
                    looked_at,
                    objects,
                    "no other node takes copies, most likely because all are full: giving up; \
                     some objects remain only on this node"
                );
                return;
            }
        }
    }

    /// A drain uses any node's spare room and duplicates before it makes a target evict last copies.
    /// The keys in `sent` were accepted but have not arrived, so they go straight to their next target.
    async fn send_requests(
        &self,
        requests: Vec<WantedCopy>,
        sent: &mut HashSet<ObjectKey>,
        wait: &CopyWait,
    ) -> Vec<(WantedCopy, HandoffResult)> {
        // A node that has the successor would accept the request, and keep its own version.
        let (replaced, requests) = split_off_replaced(&self.fetcher, requests).await;
        let seeks_room = !self.is_spare && !wait.is_stalled(SPARE_ROOM_WAIT);
        let (offered, direct): (Vec<_>, Vec<_>) =
            requests.into_iter().partition(|copy| seeks_room && !sent.contains(&copy.key));
        let (view, me) = (self.directory.view(), self.directory.node_id());
        let nodes = view.nodes_staying().map(|node| node.id).filter(|id| *id != me).collect();
        let mut answers = offer_copies(&self.fetcher, offered, nodes).await;
        answers.extend(request_copies(&self.fetcher, direct).await);
        answers.extend(replaced.into_iter().map(|copy| (copy, HandoffResult::Gone)));
        let taken = answers.iter().filter(|(_, it)| matches!(it, HandoffResult::Taken(_)));
        sent.extend(taken.map(|(copy, _)| copy.key));
        answers
    }

    /// The other holders of each object. Holders of `popular` objects are told so, since the drain's
    /// further copies would evict a copy that they have not read yet. Those that have lost theirs are
    /// left out.
    async fn find_holders(
        &self,
        page: &[KeyedObject],
        popular: &HashSet<ObjectKey>,
    ) -> Result<Vec<Vec<NodeId>>, RpcError> {
        let (mut others, view) =
            (self.directory.find_other_holders(page).await?, self.directory.view());
        let reports = view.nodes_staying().map(|node| {
            let held = page.iter().zip(&others).filter(|(_, holders)| holders.contains(&node.id));
            let keys = held.map(|((key, _), _)| *key).filter(|key| popular.contains(key)).collect();
            async move {
                let lost = self.fetcher.report_popular(node, keys).await;
                lost.into_iter().map(|key| (key, node.id)).collect::<Vec<_>>()
            }
        });
        let lost: HashSet<_> = join_all(reports).await.into_iter().flatten().collect();
        for ((key, _), holders) in page.iter().zip(&mut others) {
            holders.retain(|node| !lost.contains(&(*key, *node)));
        }
        Ok(others)
    }

    /// Returns when all of `page` is on other nodes or no longer complete here, or after `timeout`
    /// without progress; `checked` objects were done before it.
    async fn hand_off_page(
        &mut self,
        mut page: Vec<KeyedObject>,
        checked: usize,
        timeout: Duration,
        report: &mut impl FnMut(&Self, HandoffProgress),
    ) -> PageOutcome {
        let (count, begun, taken) = (page.len(), clock::monotonic(), self.taken);
        let (mut hand_off, mut requested, mut sent) = (HandOff::default(), false, HashSet::new());
        let mut wait = CopyWait::begin(Backoff::new(POLL_INTERVAL, POLL_INTERVAL));
        // Selected first, since the transfer of a copy counts as a use.
        let keys = page.iter().map(|(key, _)| *key);
        let popular = keys.filter(|key| !self.is_spare && self.store.is_popular(key)).collect();
        loop {
            page.retain(|(key, object)| self.store.holding(key) == Some((*object, None)));
            if page.is_empty() || wait.is_stalled(timeout) {
                return match self.taken > taken {
                    true => PageOutcome::Taken,
                    false if requested && !page.is_empty() => PageOutcome::Refused,
                    false => PageOutcome::Inconclusive,
                };
            }
            let safe = |page: &[KeyedObject]| checked + count - page.len();
            let others = match self.find_holders(&page, &popular).await {
                Ok(others) => others,
                Err(error) => {
                    tracing::debug!(%error, "cannot query other holders");
                    let why = "no super-node answers queries for other holders";
                    report(self, HandoffProgress::At { safe: safe(&page), why });
                    requested = false;
                    tokio::time::sleep(RETRY_PAUSE).await;
                    continue;
                }
            };
            let (now, view, me) =
                (clock::since(begun), self.directory.view(), self.directory.node_id());
            let (mut requests, mut no_target) = (Vec::new(), false);
            for ((key, object), holders) in std::mem::take(&mut page).into_iter().zip(&others) {
                match hand_off.next_step(now, &key, holders, me, &view) {
                    HandOffStep::Safe { copied_bytes } => {
                        self.progress = clock::monotonic();
                        wait.record_progress();
                        self.taken += u64::from(copied_bytes.is_some());
                        report(self, HandoffProgress::Safe { copied_bytes });
                        continue;
                    }
                    HandOffStep::RequestCopy(node) => {
                        let target = CopyTarget { node, is_spare: self.is_spare };
                        requests.push(WantedCopy { key, object, target });
                    }
                    HandOffStep::Wait => {}
                    HandOffStep::NoTarget => no_target = true,
                }
                page.push((key, object));
            }
            requested = !no_target;
            let why = if no_target {
                "there is nobody to give copies to: all other nodes are down or draining"
            } else {
                "copies are being given away"
            };
            report(self, HandoffProgress::At { safe: safe(&page), why });
            let answers = self.send_requests(requests, &mut sent, &wait).await;
            let now = clock::since(begun);
            for (WantedCopy { key, .. }, answer) in answers {
                match answer {
                    HandoffResult::Taken(length) => hand_off.record_request(now, key, Some(length)),
                    HandoffResult::Refused => hand_off.record_request(now, key, None),
                    // The object was purged or replaced, and needs no copy.
                    HandoffResult::Gone => page.retain(|(own, _)| *own != key),
                }
            }
            if !page.is_empty() {
                wait.pause().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pass_ends_after_consecutive_refused_pages() {
        let mut refusals = RefusedPages::default();
        for _ in 1..REFUSED_PAGES_MAX {
            assert!(!refusals.record(PageOutcome::Refused));
        }
        assert!(!refusals.record(PageOutcome::Taken), "a node has room");
        for _ in 1..REFUSED_PAGES_MAX {
            assert!(!refusals.record(PageOutcome::Refused));
            assert!(!refusals.record(PageOutcome::Inconclusive), "an empty page is not a refusal");
        }
        assert!(refusals.record(PageOutcome::Refused));
    }
}

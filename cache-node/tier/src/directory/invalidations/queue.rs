//! PURE. The invalidations that the tier has not committed yet.
//!
//! Invariants: an entry stays until its batch has succeeded. A write never joins a batch that was
//! already taken, since that batch's fence may be older than the write. The queue is bounded: on
//! overflow, the whole site gets a soft purge.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use shoal_proto::ObjectKey;
use shoal_proto::wire::{id_from, v1};
use tokio::sync::oneshot;

use crate::fences::{FenceRule, Matcher};

/// Most waiting entries.
const WAITING_MAX: usize = 65_536;

/// A URL to be purged.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UrlPurge {
    /// Its key.
    pub key: ObjectKey,
    /// Its site.
    pub site: String,
    /// The label of its variants, which have their own keys.
    pub variants: u64,
}

impl UrlPurge {
    /// The matchers that purge it together.
    pub fn matchers(&self) -> [Matcher; 2] {
        [Matcher::Key(self.key), Matcher::Prefix(self.site.clone(), self.variants)]
    }

    /// The fences of an invalidation, if the URL is cached.
    pub(super) fn list_rules(&self, kind: Invalidation) -> Vec<FenceRule> {
        let matchers = match kind {
            Invalidation::IfCached | Invalidation::Hard | Invalidation::Soft => {
                self.matchers().into()
            }
            Invalidation::KeyOnly | Invalidation::SoftKeyOnly => vec![Matcher::Key(self.key)],
        };
        let soft = matches!(kind, Invalidation::Soft | Invalidation::SoftKeyOnly);
        matchers.into_iter().map(|matcher| FenceRule { matcher, soft }).collect()
    }

    pub(super) fn to_wire(&self) -> v1::WrittenUrl {
        v1::WrittenUrl { key: self.key.to_wire(), variants: self.variants, site: self.site.clone() }
    }
}

/// What an invalidation of a URL commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invalidation {
    /// Fences for the URL and its variants, unless the voters know of no copy.
    IfCached,
    /// Fences for the URL and its variants, even if no copy is known.
    Hard,
    /// Soft fences, which do not affect pins.
    Soft,
    /// A fence for the key alone.
    KeyOnly,
    /// A soft fence for the key alone.
    SoftKeyOnly,
}

/// The callers that wait for an entry. Each wakes when the last clone of its sender is dropped.
pub(super) type Waiters = Vec<Arc<oneshot::Sender<()>>>;

/// The entries of one kind.
#[derive(Debug)]
pub(super) struct BatchQueue<T> {
    waiting: BTreeMap<T, Waiters>,
    taken: BTreeMap<u64, Vec<(T, Waiters)>>,
    /// Counts all changes.
    version: u64,
}

impl<T> Default for BatchQueue<T> {
    fn default() -> Self {
        Self { waiting: BTreeMap::new(), taken: BTreeMap::new(), version: 0 }
    }
}

impl<T: Clone + Ord> BatchQueue<T> {
    pub(super) fn push(&mut self, entry: T, waiters: Waiters) {
        let known = self.waiting.entry(entry).or_default();
        known.retain(|waiter| !waiter.is_closed());
        known.extend(waiters);
        self.version += 1;
    }

    /// Takes a batch, and returns it with its id.
    pub(super) fn take(&mut self, most: usize) -> Option<(u64, Vec<T>)> {
        self.waiting.first_key_value()?;
        let batch: Vec<_> = std::iter::from_fn(|| self.waiting.pop_first()).take(most).collect();
        let entries = batch.iter().map(|(entry, _)| entry.clone()).collect();
        self.version += 1;
        self.taken.insert(self.version, batch);
        Some((self.version, entries))
    }

    /// Removes a batch.
    pub(super) fn finish(&mut self, id: u64) -> Vec<(T, Waiters)> {
        self.version += 1;
        self.taken.remove(&id).unwrap_or_default()
    }

    pub(super) fn put_back(&mut self, id: u64) {
        self.finish(id).into_iter().for_each(|(entry, waiters)| self.push(entry, waiters));
    }

    fn iter(&self) -> impl Iterator<Item = &T> {
        self.waiting.keys().chain(self.taken.values().flatten().map(|(entry, _)| entry))
    }
}

/// The URLs that must be checked, and the fences that must be committed.
#[derive(Debug, Default)]
pub(super) struct InvalidationQueue {
    pub(super) urls: BatchQueue<UrlPurge>,
    pub(super) fences: BatchQueue<FenceRule>,
}

impl InvalidationQueue {
    pub(super) fn push(&mut self, url: UrlPurge, kind: Invalidation, waiters: Waiters) {
        if self.is_full() {
            return self.push_site(url.site, waiters);
        }
        if kind == Invalidation::IfCached {
            return self.urls.push(url, waiters);
        }
        for rule in url.list_rules(kind) {
            self.fences.push(rule, waiters.clone());
        }
    }

    /// Queues a fence for which nobody waits. A key names no site, but the entry for its variants does.
    pub(super) fn adopt(&mut self, rule: FenceRule) {
        if !self.is_full() {
            self.fences.push(rule, Vec::new());
        } else if let Some(site) = find_site(rule) {
            self.push_site(site, Vec::new());
        }
    }

    /// Queues a soft purge of a site, in place of its entries.
    pub(super) fn push_site(&mut self, site: String, waiters: Waiters) {
        self.fences.push(FenceRule { matcher: Matcher::Site(site), soft: true }, waiters);
    }

    fn is_full(&self) -> bool {
        self.urls.waiting.len() + self.fences.waiting.len() >= WAITING_MAX
    }

    /// The sites that have entries.
    pub(super) fn list_sites(&self) -> BTreeSet<String> {
        self.list_rules().into_iter().filter_map(find_site).collect()
    }

    /// The fences that the entries may need.
    pub(super) fn list_rules(&self) -> Vec<FenceRule> {
        let urls = self.urls.iter().flat_map(|url| url.list_rules(Invalidation::IfCached));
        urls.chain(self.fences.iter().cloned()).collect()
    }

    /// Grows with every change.
    pub(super) fn version(&self) -> u64 {
        self.urls.version + self.fences.version
    }

    pub(super) fn to_saved(&self) -> v1::SavedInvalidations {
        v1::SavedInvalidations {
            urls: self.urls.iter().map(UrlPurge::to_wire).collect(),
            fences: self.fences.iter().map(Into::into).collect(),
            passed: Vec::new(),
        }
    }

    /// `None` if an entry is invalid.
    pub(super) fn from_saved(saved: v1::SavedInvalidations) -> Option<Self> {
        let mut queue = Self::default();
        for v1::WrittenUrl { key, variants, site } in saved.urls {
            queue
                .urls
                .push(UrlPurge { key: id_from("key", &key).ok()?, site, variants }, Vec::new());
        }
        for fence in &saved.fences {
            queue.fences.push(fence.try_into().ok()?, Vec::new());
        }
        Some(queue)
    }
}

fn find_site(rule: FenceRule) -> Option<String> {
    match rule.matcher {
        Matcher::Site(site)
        | Matcher::Prefix(site, _)
        | Matcher::Tag(site, _)
        | Matcher::Deployment(site, _) => Some(site),
        Matcher::Key(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(variants: u64) -> UrlPurge {
        UrlPurge { key: ObjectKey::new([1; 32]), site: "docs".to_owned(), variants }
    }

    #[test]
    fn a_taken_batch_is_still_saved_and_does_not_absorb_a_later_write() {
        let mut queue = InvalidationQueue::default();
        queue.push(url(1), Invalidation::Hard, Vec::new());
        let (id, first) = queue.fences.take(9).unwrap();
        let mut restarted = InvalidationQueue::from_saved(queue.to_saved()).unwrap();
        assert_eq!(restarted.fences.take(9).unwrap().1, first);
        queue.push(url(1), Invalidation::Hard, Vec::new());
        queue.fences.finish(id);
        assert_eq!(queue.fences.take(9).unwrap().1, first);
    }

    #[test]
    fn a_full_queue_purges_the_site_softly() {
        let mut queue = InvalidationQueue::default();
        (0..WAITING_MAX as u64 + 9)
            .for_each(|it| queue.push(url(it), Invalidation::IfCached, Vec::new()));
        assert_eq!(queue.urls.iter().count(), WAITING_MAX);
        let site = FenceRule { matcher: Matcher::Site("docs".to_owned()), soft: true };
        assert_eq!(queue.fences.take(9).unwrap().1, [site]);
    }
}

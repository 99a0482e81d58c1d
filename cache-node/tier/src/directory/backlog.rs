//! PURE. The backlog of objects that this node filled, dropped or invalidated while no super-node
//! answered. It is sent to the tier once the tier is reachable again.
//!
//! Invariants: per key, only the latest change is kept; the list is bounded. If it overflows,
//! everything that this node holds is announced instead. Dropped objects then leave obsolete
//! records in the index, each of which costs one wasted request.

use std::collections::{HashMap, HashSet};

use shoal_proto::{ObjectId, ObjectKey};

use crate::fences::Matcher;

/// Most keys in the list.
const CHANGES_MAX: usize = 65_536;
/// Most URLs to be purged. Beyond this, other nodes keep their copies until those are stale.
const PURGES_MAX: usize = 65_536;

/// A change of a key that the tier has yet to receive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PendingChange {
    /// The object was filled or validated here. It becomes the key's head, unless a purge covers it
    /// meanwhile.
    Publish(ObjectId),
    /// The object is held here.
    Held(ObjectId),
    /// The object is no longer held here.
    Dropped(ObjectId),
}

/// A URL to be purged.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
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
}

/// The changes that the tier has yet to receive.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    changes: HashMap<ObjectKey, PendingChange>,
    purges: HashSet<UrlPurge>,
    has_overflowed: bool,
}

/// Entries taken from the backlog to be sent together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BacklogBatch {
    /// URLs to be purged, before their keys' changes are sent.
    pub purges: Vec<UrlPurge>,
    /// Changes of keys.
    pub changes: Vec<(ObjectKey, PendingChange)>,
    /// The list has overflowed: everything that is held must be announced.
    pub has_overflowed: bool,
}

impl BacklogBatch {
    /// Whether this batch is empty.
    pub fn is_empty(&self) -> bool {
        self.purges.is_empty() && self.changes.is_empty() && !self.has_overflowed
    }
}

impl Backlog {
    /// Adds a change.
    pub(super) fn record(&mut self, key: ObjectKey, change: PendingChange) {
        if !self.changes.contains_key(&key) && self.changes.len() >= CHANGES_MAX {
            self.has_overflowed = true;
            return;
        }
        let debt = match (self.changes.get(&key), change) {
            // A published object is also held.
            (Some(PendingChange::Publish(known)), PendingChange::Held(object))
                if *known == object =>
            {
                return;
            }
            _ => change,
        };
        self.changes.insert(key, debt);
    }

    /// Adds a URL to be purged.
    pub(super) fn purge(&mut self, url: UrlPurge) {
        if self.purges.len() < PURGES_MAX {
            self.purges.insert(url);
        }
    }

    /// Takes at most `max` entries, purges first.
    pub(super) fn take(&mut self, max: usize) -> BacklogBatch {
        let purges: Vec<_> = self.purges.iter().take(max).cloned().collect();
        purges.iter().for_each(|url| {
            self.purges.remove(url);
        });
        let left = if self.purges.is_empty() { max - purges.len() } else { 0 };
        let keys: Vec<_> = self.changes.keys().take(left).copied().collect();
        let debts: Vec<_> = keys.iter().filter_map(|key| self.changes.remove_entry(key)).collect();
        // The full announcement comes last: changes of single keys are newer than the store's list.
        let everything = purges.is_empty() && debts.is_empty() && self.has_overflowed;
        self.has_overflowed &= !everything;
        BacklogBatch { purges, changes: debts, has_overflowed: everything }
    }

    /// Puts back what could not be sent, except where a newer change exists.
    pub(super) fn put_back(&mut self, part: BacklogBatch) {
        part.purges.into_iter().for_each(|url| self.purge(url));
        for (key, change) in part.changes {
            if !self.changes.contains_key(&key) {
                self.record(key, change);
            }
        }
        self.has_overflowed |= part.has_overflowed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: u64) -> ObjectKey {
        ObjectKey::new(*blake3::hash(&n.to_le_bytes()).as_bytes())
    }

    const OLD: ObjectId = ObjectId::new([1; 32]);
    const NEW: ObjectId = ObjectId::new([2; 32]);

    #[test]
    fn only_the_latest_change_of_a_key_is_kept() {
        let mut backlog = Backlog::default();
        backlog.record(key(1), PendingChange::Publish(OLD));
        backlog.record(key(1), PendingChange::Held(OLD));
        backlog.record(key(2), PendingChange::Publish(OLD));
        backlog.record(key(2), PendingChange::Dropped(OLD));
        backlog.record(key(3), PendingChange::Publish(OLD));
        backlog.record(key(3), PendingChange::Held(NEW));
        let mut debts = backlog.take(10).changes;
        debts.sort_by_key(|(key, _)| *key);
        let mut expected = vec![
            (key(1), PendingChange::Publish(OLD)),
            (key(2), PendingChange::Dropped(OLD)),
            (key(3), PendingChange::Held(NEW)),
        ];
        expected.sort_by_key(|(key, _)| *key);
        assert_eq!(debts, expected);
        assert!(backlog.take(10).is_empty());
    }

    #[test]
    fn purges_are_taken_before_other_changes() {
        let mut backlog = Backlog::default();
        backlog.record(key(1), PendingChange::Held(OLD));
        let url = |n| UrlPurge { key: key(n), site: "docs".into(), variants: n };
        (0..5).for_each(|n| backlog.purge(url(n)));
        let first = backlog.take(3);
        assert_eq!((first.purges.len(), first.changes.len()), (3, 0));
        let second = backlog.take(3);
        assert_eq!((second.purges.len(), second.changes.len()), (2, 1));
    }

    #[test]
    fn unsent_changes_are_restored_unless_superseded() {
        let mut backlog = Backlog::default();
        backlog.record(key(1), PendingChange::Publish(OLD));
        backlog.record(key(2), PendingChange::Publish(OLD));
        let part = backlog.take(10);
        backlog.record(key(1), PendingChange::Publish(NEW));
        backlog.put_back(part);
        let again = backlog.take(10).changes;
        assert!(again.contains(&(key(1), PendingChange::Publish(NEW))));
        assert!(again.contains(&(key(2), PendingChange::Publish(OLD))));
    }

    #[test]
    fn overflow_is_reported_once_after_all_changes() {
        let mut backlog = Backlog::default();
        for n in 0..=CHANGES_MAX as u64 {
            backlog.record(key(n), PendingChange::Held(OLD));
        }
        let first = backlog.take(CHANGES_MAX);
        assert_eq!((first.changes.len(), first.has_overflowed), (CHANGES_MAX, false));
        assert!(backlog.take(1).has_overflowed);
        assert!(backlog.take(1).is_empty());
    }
}

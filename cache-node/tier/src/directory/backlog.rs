//! PURE. The backlog of objects that this node filled or dropped while no super-node
//! answered. It is sent to the tier once the tier is reachable again.
//!
//! Invariants: per key, only the latest change is kept; the list is bounded. If it overflows,
//! everything that this node holds is announced instead. Dropped objects then leave obsolete
//! rows in the index, each of which costs one wasted request.

use std::collections::HashMap;

use shoal_proto::{ObjectId, ObjectKey};

/// Most keys in the list.
const CHANGES_MAX: usize = 65_536;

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

/// The changes that the tier has yet to receive.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    changes: HashMap<ObjectKey, PendingChange>,
    has_overflowed: bool,
}

/// Entries taken from the backlog to be sent together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BacklogBatch {
    /// Changes of keys.
    pub changes: Vec<(ObjectKey, PendingChange)>,
    /// The list has overflowed: everything that is held must be announced.
    pub has_overflowed: bool,
}

impl BacklogBatch {
    /// Whether this batch is empty.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && !self.has_overflowed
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

    /// Takes at most `max` entries.
    pub(super) fn take(&mut self, max: usize) -> BacklogBatch {
        let keys: Vec<_> = self.changes.keys().take(max).copied().collect();
        let debts: Vec<_> = keys.iter().filter_map(|key| self.changes.remove_entry(key)).collect();
        // The full announcement comes last: changes of single keys are newer than the store's list.
        let everything = debts.is_empty() && self.has_overflowed;
        self.has_overflowed &= !everything;
        BacklogBatch { changes: debts, has_overflowed: everything }
    }

    /// Puts back what could not be sent, except where a newer change exists.
    pub(super) fn put_back(&mut self, batch: BacklogBatch) {
        for (key, change) in batch.changes {
            if !self.changes.contains_key(&key) {
                self.record(key, change);
            }
        }
        self.has_overflowed |= batch.has_overflowed;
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
    fn unsent_changes_are_restored_unless_superseded() {
        let mut backlog = Backlog::default();
        backlog.record(key(1), PendingChange::Publish(OLD));
        backlog.record(key(2), PendingChange::Publish(OLD));
        let batch = backlog.take(10);
        backlog.record(key(1), PendingChange::Publish(NEW));
        backlog.put_back(batch);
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

//! PURE. The holders that were announced to a home node while no super-node answers. Errors and
//! gaps only cost one more request to a peer or the origin: chunks are verified, and every object
//! is judged by the node that serves it.
//!
//! Invariants: one object per key; the numbers of keys and of holders per key are bounded; a holder
//! is forgotten [`KEPT_MS`] after its last announcement.

use std::collections::HashMap;

use shoal_proto::{NodeId, ObjectId, ObjectKey};

/// How long an announcement is kept, in milliseconds. Nodes repeat theirs within this time.
pub(super) const KEPT_MS: u64 = 15 * 60 * 1_000;
/// Most keys. When the table is full, new ones are ignored until old ones have expired.
const KEYS_MAX: usize = 131_072;
/// Most holders per key. The oldest announcement is replaced first.
const HOLDERS_MAX: usize = 8;
/// Interval between removals of expired entries from a full table, in milliseconds.
const SWEEP_EVERY_MS: u64 = 1_000;

/// The announced object of a key.
#[derive(Debug)]
struct AnnouncedObject {
    object: ObjectId,
    holders: Vec<NodeId>,
    until_ms: u64,
}

/// The holders of keys.
#[derive(Debug, Default)]
pub(super) struct HolderTable {
    entries: HashMap<ObjectKey, AnnouncedObject>,
    swept_ms: u64,
}

/// How a node got an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Acquisition {
    /// The node has had the object for some time. It does not replace another known version.
    Earlier,
    /// The node has just filled the object. It replaces any other known version.
    JustFilled,
}

impl HolderTable {
    /// Adds a holder of an object.
    pub(super) fn insert_holder(
        &mut self,
        now_ms: u64,
        key: ObjectKey,
        object: ObjectId,
        node: NodeId,
        acquisition: Acquisition,
    ) {
        if !self.entries.contains_key(&key) && !self.has_room(now_ms) {
            return;
        }
        let fresh = || AnnouncedObject { object, holders: Vec::new(), until_ms: 0 };
        let entry = self.entries.entry(key).or_insert_with(fresh);
        if entry.object != object {
            if acquisition == Acquisition::Earlier && now_ms < entry.until_ms {
                return;
            }
            *entry = fresh();
        }
        entry.until_ms = now_ms + KEPT_MS;
        entry.holders.retain(|known| *known != node);
        if entry.holders.len() >= HOLDERS_MAX {
            entry.holders.remove(0);
        }
        entry.holders.push(node);
    }

    /// Removes a holder of an object.
    pub(super) fn remove_holder(&mut self, key: &ObjectKey, object: &ObjectId, node: NodeId) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        if entry.object == *object {
            entry.holders.retain(|known| *known != node);
            if entry.holders.is_empty() {
                self.entries.remove(key);
            }
        }
    }

    /// Returns the object of a key and its holders, the latest announcement first.
    pub(super) fn find(&self, now_ms: u64, key: &ObjectKey) -> Option<(ObjectId, Vec<NodeId>)> {
        let entry = self.entries.get(key).filter(|entry| now_ms < entry.until_ms)?;
        Some((entry.object, entry.holders.iter().rev().copied().collect()))
    }

    fn has_room(&mut self, now_ms: u64) -> bool {
        if self.entries.len() < KEYS_MAX {
            return true;
        }
        if now_ms >= self.swept_ms + SWEEP_EVERY_MS {
            self.swept_ms = now_ms;
            self.entries.retain(|_, entry| now_ms < entry.until_ms);
        }
        self.entries.len() < KEYS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn ids(key: u8, object: u8) -> (ObjectKey, ObjectId) {
        (ObjectKey::new([key; 32]), ObjectId::new([object; 32]))
    }

    fn numbered(n: usize) -> ObjectKey {
        ObjectKey::new(*blake3::hash(&n.to_le_bytes()).as_bytes())
    }

    #[test]
    fn a_fill_replaces_the_known_version_but_an_announcement_does_not() {
        let mut table = HolderTable::default();
        let (key, old) = ids(1, 1);
        let new = ids(1, 2).1;
        table.insert_holder(0, key, old, A, Acquisition::Earlier);
        table.insert_holder(1, key, new, B, Acquisition::Earlier);
        assert_eq!(table.find(2, &key), Some((old, vec![A])));
        table.insert_holder(3, key, new, B, Acquisition::JustFilled);
        table.insert_holder(4, key, old, A, Acquisition::Earlier);
        assert_eq!(table.find(5, &key), Some((new, vec![B])));
        table.remove_holder(&key, &old, B);
        assert_eq!(table.find(5, &key), Some((new, vec![B])), "another version was dropped");
        table.remove_holder(&key, &new, B);
        assert_eq!(table.find(5, &key), None);
    }

    #[test]
    fn announcements_expire() {
        let mut table = HolderTable::default();
        let (key, object) = ids(1, 1);
        table.insert_holder(0, key, object, A, Acquisition::Earlier);
        assert!(table.find(KEPT_MS - 1, &ids(1, 1).0).is_some());
        assert!(table.find(KEPT_MS, &ids(1, 1).0).is_none());
        let (key, object) = ids(1, 2);
        table.insert_holder(KEPT_MS, key, object, B, Acquisition::Earlier);
        assert_eq!(table.find(KEPT_MS, &ids(1, 1).0), Some((ids(1, 2).1, vec![B])));
    }

    #[test]
    fn the_latest_holders_are_kept() {
        let mut table = HolderTable::default();
        let (key, object) = ids(1, 1);
        for node in 1..=HOLDERS_MAX as u64 + 2 {
            table.insert_holder(0, key, object, NodeId(node), Acquisition::Earlier);
        }
        table.insert_holder(1, key, object, NodeId(5), Acquisition::Earlier);
        let holders = table.find(2, &ids(1, 1).0).unwrap().1;
        assert_eq!(holders.len(), HOLDERS_MAX);
        assert_eq!((holders[0], holders[1]), (NodeId(5), NodeId(10)));
    }

    #[test]
    fn a_full_table_accepts_keys_again_once_old_ones_expire() {
        let mut table = HolderTable::default();
        let object = ids(0, 0).1;
        for n in 0..=KEYS_MAX {
            table.insert_holder(0, numbered(n), object, A, Acquisition::Earlier);
        }
        assert_eq!(table.entries.len(), KEYS_MAX);
        assert_eq!(table.find(1, &numbered(KEYS_MAX)), None);
        table.insert_holder(KEPT_MS, numbered(KEYS_MAX), object, A, Acquisition::Earlier);
        assert_eq!(table.entries.len(), 1);
    }
}

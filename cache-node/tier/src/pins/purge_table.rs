//! PURE. Finds the pins that a purge covers. Every super-node derives this table from the pins'
//! pages and the heads of their objects; it is not replicated.
//!
//! A node that was away may have missed fences that the index has forgotten since. It keeps its
//! pinned objects if their pins are not marked as purged, so a purge must mark pins without the help
//! of their keepers. The labels of an object whose head is not indexed are unknown: only its keepers
//! can match it.

use std::collections::{BTreeSet, HashMap, VecDeque};

use shoal_proto::ObjectKey;
use shoal_proto::wire::v1::{self, PinRow};

use super::key_prefix;
use super::rows::PinRows;
use crate::fences::Matcher;

/// Placeholders for the labels of objects that every tag, or every prefix, matches.
const EVERY_TAG: u64 = 0;
const EVERY_PREFIX: u64 = 1;

/// An object whose labels are not known yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnlabelledObject {
    serial: u64,
    pub(crate) key: ObjectKey,
}

/// The keys and labels of all pinned objects.
#[derive(Debug, Default)]
pub(crate) struct PinPurgeTable {
    /// A label or the prefix of a key, and the serial of a pin that has it.
    by_hash: BTreeSet<(u64, u64)>,
    /// Per pin, the number of pages that were added.
    pages: HashMap<u64, u32>,
    unlabelled: VecDeque<UnlabelledObject>,
    /// The fingerprint of the rows whose pages were all added.
    pub(crate) fingerprint: u64,
}

impl PinPurgeTable {
    /// Forgets the pins that have no objects any more.
    pub(crate) fn retain(&mut self, rows: &PinRows) {
        let before = self.pages.len();
        self.pages.retain(|serial, pages| rows.get(*serial).is_some_and(|it| it.pages >= *pages));
        if self.pages.len() < before {
            self.by_hash.retain(|(_, serial)| self.pages.contains_key(serial));
            self.unlabelled.retain(|object| self.pages.contains_key(&object.serial));
        }
    }

    /// The number of a pin's pages that were added.
    pub(crate) fn count_pages(&self, serial: u64) -> u32 {
        self.pages.get(&serial).copied().unwrap_or(0)
    }

    /// Adds the keys of a pin's next page. Each result must be passed to [`Self::add_labels`].
    pub(crate) fn add_page(&mut self, serial: u64, keys: &[ObjectKey]) -> Vec<UnlabelledObject> {
        *self.pages.entry(serial).or_default() += 1;
        self.by_hash.extend(keys.iter().map(|key| (key_prefix(key), serial)));
        keys.iter().map(|key| UnlabelledObject { serial, key: *key }).collect()
    }

    /// Adds the labels of an object's head. Without a head, the object is queued for another try.
    pub(crate) fn add_labels(&mut self, object: UnlabelledObject, head: Option<v1::IndexHead>) {
        let Some(head) = head else { return self.unlabelled.push_back(object) };
        let v1::Labels { mut hashes, every_tag } = head.labels.unwrap_or_default();
        if hashes.is_empty() {
            hashes = vec![EVERY_PREFIX, EVERY_TAG];
        }
        hashes.extend(every_tag.then_some(EVERY_TAG));
        self.by_hash.extend(hashes.into_iter().map(|hash| (hash, object.serial)));
    }

    /// Whether some object lacks its labels.
    pub(crate) fn has_unlabelled(&self) -> bool {
        !self.unlabelled.is_empty()
    }

    /// Takes the objects that have waited longest for their labels.
    pub(crate) fn take_unlabelled(&mut self, limit: usize) -> Vec<UnlabelledObject> {
        self.unlabelled.drain(..limit.min(self.unlabelled.len())).collect()
    }

    /// Returns the pins with an object that `matcher` matches.
    pub(crate) fn find<'a>(&self, rows: &'a PinRows, matcher: &Matcher) -> Vec<&'a PinRow> {
        let (site, hashes) = match matcher {
            Matcher::Site(site) | Matcher::Deployment(site, _) => {
                let of_site = rows.iter().filter(|it| it.site == *site && it.pages > 0);
                return of_site.map(|pin_row| &**pin_row).collect();
            }
            Matcher::Key(key) => (None, vec![key_prefix(key)]),
            Matcher::Prefix(site, label) => (Some(site), vec![*label, EVERY_PREFIX]),
            Matcher::Tag(site, label) => (Some(site), vec![*label, EVERY_TAG]),
        };
        let found = hashes.into_iter().flat_map(|it| self.by_hash.range((it, 0)..=(it, u64::MAX)));
        let serials: BTreeSet<u64> = found.map(|(_, serial)| *serial).collect();
        let pins = serials.into_iter().filter_map(|serial| rows.get(serial));
        pins.filter(|it| site.is_none_or(|site| it.site == *site)).map(|it| &**it).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pins::tests::pinned;

    #[test]
    fn a_purge_finds_the_pins_of_its_key_label_or_site_and_no_others() {
        let mut rows = PinRows::default();
        let mut table = PinPurgeTable::default();
        for (serial, site, every_tag) in [(1, "a", false), (2, "a", true), (3, "b", true)] {
            rows.insert(PinRow { serial, site: site.into(), pages: 1, ..Default::default() });
            let labels = Some(v1::Labels { hashes: vec![10 * serial], every_tag });
            let object = table.add_page(serial, &[pinned(serial).key])[0];
            table.add_labels(object, None);
            assert_eq!(table.take_unlabelled(9), [object]);
            table.add_labels(object, Some(v1::IndexHead { labels, ..Default::default() }));
        }
        for (matcher, expected) in [
            (Matcher::Key(pinned(3).key), &[3][..]),
            (Matcher::Key(pinned(4).key), &[]),
            (Matcher::Prefix("a".into(), 10), &[1]),
            (Matcher::Prefix("a".into(), 99), &[]),
            (Matcher::Tag("a".into(), 99), &[2]),
            (Matcher::Site("a".into()), &[1, 2]),
        ] {
            let found: Vec<_> = table.find(&rows, &matcher).iter().map(|it| it.serial).collect();
            assert_eq!(found, expected, "{matcher:?}");
        }
        table.retain(&PinRows::default());
        assert!(table.by_hash.is_empty() && table.count_pages(1) == 0);
    }
}

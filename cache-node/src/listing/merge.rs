//! PURE. Combines the replies of all nodes into the rows of a listing.
//!
//! Size and copies come from the nodes' stores, not from their served names, so they include copies on
//! nodes that never served the name, and exclude what was evicted or purged.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use shoal_http::caching::parts::{self, ObjectPart, PART_BYTES};
use shoal_proto::ObjectKey;
use shoal_proto::limits::OBJECT_BYTES_MAX;
use shoal_proto::wire::v1;
use shoal_read::usage::VERSIONS_MAX;

use crate::admin::listing::{ListedName, ListedSite, ListingOrder};
use crate::admin::sites::{SiteFigures, offload_percent};

/// Most names that are ranked; further names are ignored.
const RANKED_NAMES_MAX: usize = 50_000;
/// Most objects that one listing examines, and most parts.
const EXAMINED_MAX: usize = 262_144;

/// Adds one node's traffic to the rows of its sites.
pub(super) fn add_traffic(rows: &mut BTreeMap<String, ListedSite>, sites: Vec<v1::SiteTraffic>) {
    for traffic in sites {
        let Some(row) = rows.get_mut(&traffic.site) else { continue };
        row.requests += traffic.requests;
        row.hits += traffic.hits;
        row.saved_bytes += traffic.saved_bytes;
        row.response_bytes += traffic.response_bytes;
        row.origin_bytes += traffic.origin_bytes;
        if let Ok(figures) = serde_json::from_slice::<SiteFigures>(&traffic.figures) {
            row.add_figures(&figures);
            row.content_bytes += figures.total.content_bytes;
        } else {
            row.content_bytes += traffic.response_bytes;
        }
        // Without hits and origin bytes, clients have received only Shoal's own error pages.
        if row.hits > 0 || row.origin_bytes > 0 {
            row.offload_percent = offload_percent(row.content_bytes, row.origin_bytes);
        }
    }
}

/// The use of names on all nodes.
#[derive(Default)]
pub(super) struct NameRanking(HashMap<String, ListedName>);

impl NameRanking {
    pub(super) fn add(&mut self, names: Vec<v1::NameUse>) {
        for used in names {
            if self.0.len() >= RANKED_NAMES_MAX && !self.0.contains_key(&used.name) {
                continue;
            }
            let row = self.0.entry(used.name).or_default();
            row.requests += used.requests;
            row.hits += used.hits;
            row.saved_bytes += used.saved_bytes;
            for version in used.versions {
                if row.versions.len() < VERSIONS_MAX && !row.versions.contains(&version) {
                    row.versions.push(version);
                }
            }
        }
    }

    /// The first `limit` rows, without size and copies, and the number of all names.
    pub(super) fn into_top(self, order: ListingOrder, limit: usize) -> (Vec<ListedName>, usize) {
        let total = self.0.len();
        let mut rows: Vec<_> =
            self.0.into_iter().map(|(name, row)| ListedName { name, ..row }).collect();
        let rank = |row: &ListedName| match order {
            ListingOrder::Saved => Reverse((row.saved_bytes, row.hits, row.requests)),
            ListingOrder::Hits => Reverse((row.hits, row.saved_bytes, row.requests)),
        };
        rows.sort_unstable_by(|a, b| (rank(a), &a.name).cmp(&(rank(b), &b.name)));
        rows.truncate(limit);
        (rows, total)
    }
}

/// The objects of one name.
#[derive(Default)]
struct NameContent {
    keys: BTreeSet<ObjectKey>,
    /// Objects that may be stored in parts.
    large: BTreeMap<ObjectKey, v1::ListedParts>,
    /// The keys under which pins keep snapshots of objects.
    snapshots: BTreeMap<ObjectKey, ObjectKey>,
    is_incomplete: bool,
}

/// What the nodes hold of one key.
#[derive(Clone, Copy, Default)]
struct KeyHolding {
    length: u64,
    copies: u32,
}

/// The objects of the listed names, and their copies.
#[derive(Default)]
pub(super) struct ContentSurvey {
    names: BTreeMap<String, NameContent>,
    /// The number of objects of all names.
    objects: usize,
    holdings: HashMap<ObjectKey, KeyHolding>,
}

impl ContentSurvey {
    /// Adds the objects that one node has recorded.
    pub(super) fn add_objects(&mut self, names: Vec<v1::NameObjects>) {
        for recorded in names {
            let content = self.names.entry(recorded.name).or_default();
            content.is_incomplete |= recorded.incomplete;
            for object in recorded.objects {
                let Ok(key) = ObjectKey::try_from(&object.key[..]) else { continue };
                if self.objects >= EXAMINED_MAX {
                    content.is_incomplete |= !content.keys.contains(&key);
                    continue;
                }
                self.objects += usize::from(content.keys.insert(key));
                content.large.extend(object.parts.map(|parts| (key, parts)));
                let snapshot = ObjectKey::try_from(&object.snapshot[..]).ok();
                content.snapshots.extend(snapshot.map(|snapshot| (key, snapshot)));
            }
        }
    }

    /// The keys that no earlier call has returned. Each node must be queried for them.
    pub(super) fn take_new_keys(&mut self) -> Vec<ObjectKey> {
        let mut keys = Vec::new();
        let contents = self.names.values();
        for key in contents.flat_map(|it| it.keys.iter().chain(it.snapshots.values())) {
            self.holdings.entry(*key).or_insert_with(|| {
                keys.push(*key);
                KeyHolding::default()
            });
        }
        keys
    }

    /// Adds one node's reply for `keys`.
    pub(super) fn add_lengths(&mut self, keys: &[ObjectKey], lengths: &[i64]) {
        for (key, length) in keys.iter().zip(lengths) {
            let Ok(length) = u64::try_from(*length) else { continue };
            let holding = self.holdings.entry(*key).or_default();
            holding.length = holding.length.max(length);
            holding.copies += 1;
        }
    }

    /// Chooses between each object and its pinned snapshot, by which has more copies.
    pub(super) fn choose_snapshots(&mut self) {
        let copies = |key: &ObjectKey| self.holdings.get(key).map_or(0, |holding| holding.copies);
        for content in self.names.values_mut() {
            for (key, snapshot) in std::mem::take(&mut content.snapshots) {
                let prefers_snapshot = copies(&snapshot) >= copies(&key).max(1);
                let (kept, other) =
                    if prefers_snapshot { (snapshot, key) } else { (key, snapshot) };
                content.keys.insert(kept);
                content.keys.remove(&other);
                content.large.remove(&other);
            }
        }
    }

    /// Replaces each large object that no node holds in one piece by its parts. The key of such an
    /// object has at most a short outline.
    pub(super) fn replace_outlines(&mut self, secret: &[u8; 32]) {
        let mut room = EXAMINED_MAX;
        for content in self.names.values_mut() {
            for (key, listed) in std::mem::take(&mut content.large) {
                if self.holdings.get(&key).is_some_and(|holding| holding.length >= PART_BYTES) {
                    continue;
                }
                let v1::ListedParts { total, tag, modified } = listed;
                let numbers = parts::covering(&(0..total.min(OBJECT_BYTES_MAX)));
                let count = numbers.len().min(room);
                content.is_incomplete |= count < numbers.len();
                room -= count;
                let first =
                    ObjectPart { number: 0, total, tag, modified, coding: None, clip: None };
                let parts =
                    numbers.take(count).map(|number| ObjectPart { number, ..first.clone() });
                content.keys.remove(&key);
                content.keys.extend(parts.map(|part| part.key(secret, &key)));
            }
        }
    }

    /// Sets the size and the copies of a row.
    pub(super) fn complete_row(&self, row: &mut ListedName) {
        let Some(content) = self.names.get(&row.name) else { return };
        let holdings = content.keys.iter().filter_map(|key| self.holdings.get(key));
        let cached = holdings.filter(|holding| holding.copies > 0);
        row.bytes = cached.clone().map(|holding| holding.length).sum();
        row.copies = cached.map(|holding| holding.copies).min().unwrap_or(0);
        row.incomplete = content.is_incomplete;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_ranked_by_their_use_on_all_nodes() {
        let top = |order| {
            let mut ranking = NameRanking::default();
            for node in [[("a", 1, 60), ("b", 5, 1)], [("a", 1, 60), ("c", 1, 100)]] {
                let uses = node.map(|(name, hits, saved_bytes)| v1::NameUse {
                    name: name.to_owned(),
                    requests: hits,
                    hits,
                    saved_bytes,
                    versions: vec!["v1".to_owned()],
                });
                ranking.add(uses.into());
            }
            let (rows, total) = ranking.into_top(order, 2);
            assert!(total == 3 && rows.iter().all(|row| row.versions == ["v1"]));
            rows.into_iter().map(|row| row.name).collect::<Vec<_>>()
        };
        assert_eq!(top(ListingOrder::Saved), ["a", "c"]);
        assert_eq!(top(ListingOrder::Hits), ["b", "a"]);
    }

    fn list_objects(parts: &[Option<v1::ListedParts>]) -> Vec<v1::NameObjects> {
        let objects = parts.iter().zip(1..).map(|(parts, byte)| v1::ListedObject {
            key: ObjectKey::new([byte; 32]).to_wire(),
            parts: parts.clone(),
            ..v1::ListedObject::default()
        });
        vec![v1::NameObjects { name: "a".into(), objects: objects.collect(), incomplete: false }]
    }

    fn summarize(survey: &ContentSurvey) -> (u64, u32, bool) {
        let mut row = ListedName { name: "a".into(), ..ListedName::default() };
        survey.complete_row(&mut row);
        (row.bytes, row.copies, row.incomplete)
    }

    #[test]
    fn size_and_copies_describe_the_cached_objects() {
        let mut survey = ContentSurvey::default();
        survey.add_objects(list_objects(&[None, None, None]));
        survey.add_objects(list_objects(&[None]));
        let keys = survey.take_new_keys();
        assert_eq!((keys.len(), summarize(&survey)), (3, (0, 0, false)));
        for lengths in [[10, 5, -1], [10, 5, -1], [10, -1, -1]] {
            survey.add_lengths(&keys, &lengths);
        }
        assert_eq!(summarize(&survey), (15, 2, false));
    }

    #[test]
    fn an_object_and_its_snapshot_count_once() {
        for replies in [[[-1, 7], [-1, 7]], [[7, 7], [7, -1]], [[7, 7], [-1, 7]]] {
            // The second object is the snapshot, which was served during an outage.
            let mut names = list_objects(&[None, None]);
            names[0].objects[0].snapshot = names[0].objects[1].key.clone();
            let mut survey = ContentSurvey::default();
            survey.add_objects(names);
            let keys = survey.take_new_keys();
            replies.iter().for_each(|lengths| survey.add_lengths(&keys, lengths));
            survey.choose_snapshots();
            assert_eq!(summarize(&survey), (7, 2, false), "{replies:?}");
        }
    }

    #[test]
    fn parts_replace_outlines_within_a_limit() {
        let large = |total| Some(v1::ListedParts { total, tag: "\"1\"".into(), modified: None });
        let mut survey = ContentSurvey::default();
        survey.add_objects(list_objects(&[large(9 << 20), large(8 << 20)]));
        let keys = survey.take_new_keys();
        survey.add_lengths(&keys, &[9 << 20, 30]);
        survey.replace_outlines(&[7; 32]);
        let parts = survey.take_new_keys();
        survey.add_lengths(&parts, &[1 << 20, -1, 1 << 20]);
        assert_eq!((parts.len(), summarize(&survey)), (8, (11 << 20, 1, false)));

        let mut survey = ContentSurvey::default();
        survey.add_objects(list_objects(&vec![large(u64::MAX); 5]));
        survey.replace_outlines(&[7; 32]);
        assert_eq!(survey.names["a"].keys.len(), EXAMINED_MAX);
        assert_eq!(summarize(&survey), (0, 0, true));
    }

    #[test]
    fn error_pages_do_not_raise_a_sites_offload() {
        let mut figures = SiteFigures::default();
        figures.total.content_bytes = 200;
        let traffic = v1::SiteTraffic {
            site: "a".into(),
            response_bytes: 1_000,
            origin_bytes: 100,
            figures: serde_json::to_vec(&figures).unwrap().into(),
            ..v1::SiteTraffic::default()
        };
        let mut rows = BTreeMap::from([("a".to_owned(), ListedSite::default())]);
        add_traffic(&mut rows, vec![traffic]);
        assert_eq!(rows["a"].offload_percent, Some(50.0));
    }
}

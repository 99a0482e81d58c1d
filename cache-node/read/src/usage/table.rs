//! PURE. The recorded names of one site, with their use and their objects.
//!
//! Invariant: the table has at most [`NAMES_MAX`] names and [`OBJECTS_MAX`] objects. When it is
//! full, it keeps the most used half and halves their scores. A flood of new names therefore does
//! not displace popular ones, and formerly popular names leave eventually.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use shoal_proto::ObjectKey;
use shoal_proto::wire::v1;

/// Most names per site.
const NAMES_MAX: usize = 2_000;
/// Most objects per site.
const OBJECTS_MAX: usize = 16_384;
/// Most objects per name; a new one replaces the oldest.
const NAME_OBJECTS_MAX: usize = 4_096;
/// Most tags or revisions per name; a new one replaces the oldest.
pub const VERSIONS_MAX: usize = 8;
/// An object of this many bytes adds as much to a name's score as one more request.
const SCORE_BYTES: u64 = 1024 * 1024;

/// Who used a name, and how it was served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UseKind {
    /// A client got the response from the cache.
    Hit,
    /// A client got the response from the origin.
    Miss,
    /// No client was involved.
    Prefetch,
}

/// One use of a name.
#[derive(Debug)]
pub(super) struct NameEvent {
    pub(super) name: String,
    /// The tag or revision that the request named.
    pub(super) version: Option<String>,
    pub(super) kind: UseKind,
    /// The object that has the response, unless the response is not stored.
    pub(super) object: Option<(ObjectKey, Option<v1::ListedParts>)>,
    /// The object's length in bytes; 0 if unknown.
    pub(super) length: u64,
}

/// Counts the bytes that hits of one name send to clients, without the table's lock.
#[derive(Clone, Debug, Default)]
pub struct SavedBytes(Arc<AtomicU64>);

impl SavedBytes {
    /// Adds bytes that the origin did not have to send.
    pub fn add(&self, bytes: u64) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// Where else the bytes of an object may be stored.
#[derive(Debug, Default)]
struct NamedObjectEntry {
    parts: Option<Box<v1::ListedParts>>,
    snapshot: Option<ObjectKey>,
}

#[derive(Debug, Default)]
struct ServedName {
    score: u64,
    requests: u64,
    hits: u64,
    saved: SavedBytes,
    versions: VecDeque<String>,
    objects: HashMap<ObjectKey, NamedObjectEntry>,
    /// The keys of `objects`, oldest first.
    order: VecDeque<ObjectKey>,
    has_dropped_objects: bool,
}

impl ServedName {
    fn add_version(&mut self, version: String) {
        self.versions.retain(|known| *known != version);
        self.versions.push_front(version);
        self.versions.truncate(VERSIONS_MAX);
    }

    fn add_object(&mut self, key: ObjectKey, parts: Option<v1::ListedParts>) {
        let object = self.objects.entry(key).or_insert_with(|| {
            self.order.push_back(key);
            NamedObjectEntry::default()
        });
        object.parts = parts.map(Box::new);
        if self.order.len() > NAME_OBJECTS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.objects.remove(&oldest);
            self.has_dropped_objects = true;
        }
    }
}

/// The names of one site.
#[derive(Debug, Default)]
pub(super) struct NameTable {
    names: HashMap<String, ServedName>,
    /// The number of objects of all entries.
    objects: usize,
}

impl NameTable {
    /// Records a use, and returns the name's counter of saved bytes.
    pub(super) fn record(&mut self, event: NameEvent) -> SavedBytes {
        if self.names.len() >= NAMES_MAX || self.objects >= OBJECTS_MAX {
            self.keep_most_used();
        }
        let served = self.names.entry(event.name).or_default();
        served.score += 1 + event.length / SCORE_BYTES;
        served.requests += u64::from(event.kind != UseKind::Prefetch);
        served.hits += u64::from(event.kind == UseKind::Hit);
        if let Some(version) = event.version {
            served.add_version(version);
        }
        if let Some((key, parts)) = event.object {
            let before = served.order.len();
            served.add_object(key, parts);
            self.objects += served.order.len() - before;
        }
        served.saved.clone()
    }

    /// Records that a pin keeps an object of `name` under the key `snapshot`.
    pub(super) fn record_snapshot(&mut self, name: &str, key: ObjectKey, snapshot: ObjectKey) {
        if let Some(object) = self.names.get_mut(name).and_then(|it| it.objects.get_mut(&key)) {
            object.snapshot = Some(snapshot);
        }
    }

    fn keep_most_used(&mut self) {
        let mut ranked: Vec<_> = self.names.drain().collect();
        ranked.sort_unstable_by_key(|(_, served)| Reverse(served.score));
        self.objects = 0;
        for (name, mut served) in ranked {
            let objects = self.objects + served.order.len();
            if self.names.len() < NAMES_MAX / 2 && objects <= OBJECTS_MAX / 2 {
                served.score /= 2;
                self.objects = objects;
                self.names.insert(name, served);
            }
        }
    }

    /// Usage statistics for all names that contain `text`.
    pub(super) fn list_names(&self, text: &str) -> Vec<v1::NameUse> {
        let matching = self.names.iter().filter(|(name, _)| name.contains(text));
        let uses = matching.map(|(name, served)| v1::NameUse {
            name: name.clone(),
            requests: served.requests,
            hits: served.hits,
            saved_bytes: served.saved.0.load(Ordering::Relaxed),
            versions: served.versions.iter().cloned().collect(),
        });
        uses.collect()
    }

    /// The objects of a name, if it is recorded.
    pub(super) fn list_objects(&self, name: &str) -> Option<v1::NameObjects> {
        let served = self.names.get(name)?;
        let objects = served.objects.iter().map(|(key, object)| v1::ListedObject {
            key: key.to_wire(),
            parts: object.parts.as_deref().cloned(),
            snapshot: object.snapshot.map(|snapshot| snapshot.to_wire()).unwrap_or_default(),
        });
        let incomplete = served.has_dropped_objects;
        Some(v1::NameObjects { name: name.to_owned(), objects: objects.collect(), incomplete })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(name: &str, object: usize, kind: UseKind) -> NameEvent {
        let key = ObjectKey::new(*blake3::hash(&object.to_le_bytes()).as_bytes());
        let object = Some((key, None));
        NameEvent { name: name.to_owned(), version: None, kind, object, length: 1 }
    }

    #[test]
    fn uses_are_counted_per_name() {
        let mut table = NameTable::default();
        table.record(event("a", 1, UseKind::Prefetch));
        table.record(event("a", 2, UseKind::Miss));
        table.record(event("b", 2, UseKind::Miss));
        for tag in (0..20).chain([18]) {
            let version = Some(tag.to_string());
            table.record(NameEvent { version, ..event("a", 2, UseKind::Hit) }).add(5);
        }
        let [used] = &table.list_names("a")[..] else { panic!("one name matches") };
        assert_eq!((used.requests, used.hits, used.saved_bytes), (22, 21, 105));
        assert_eq!(used.versions, ["18", "19", "17", "16", "15", "14", "13", "12"]);
        assert_eq!(table.list_objects("a").unwrap().objects.len(), 2);
    }

    #[test]
    fn a_flood_of_names_is_bounded_and_displaces_only_unused_ones() {
        let mut table = NameTable::default();
        for _ in 0..100 {
            table.record(event("former", 0, UseKind::Hit));
        }
        for number in 0..20 * NAMES_MAX {
            table.record(event(&number.to_string(), number, UseKind::Miss));
            if number % 100 == 0 {
                table.record(event("popular", 0, UseKind::Hit));
            }
            assert!(table.names.len() <= NAMES_MAX);
        }
        assert_eq!(table.list_names("popular")[0].hits, 400);
        assert_eq!(table.list_names("former"), []);
    }

    #[test]
    fn objects_are_bounded_per_name_and_per_site() {
        let mut table = NameTable::default();
        for number in 0..=NAME_OBJECTS_MAX {
            table.record(event("large", number, UseKind::Miss));
        }
        let large = table.list_objects("large").unwrap();
        assert_eq!((large.objects.len(), large.incomplete), (NAME_OBJECTS_MAX, true));
        for number in 0..3 * OBJECTS_MAX {
            table.record(event(&(number % 50).to_string(), number, UseKind::Miss));
            let recorded = table.names.values().map(|served| served.objects.len());
            assert_eq!(recorded.sum::<usize>(), table.objects);
            assert!(table.objects <= OBJECTS_MAX);
        }
    }
}

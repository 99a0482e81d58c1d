//! PURE. A node's copy of all pins with their objects. Every node has all of them, because any node
//! must know that a request is pinned when the origin fails.
//!
//! Invariant: an object counts as unpinned only while the mirror equals a state of the index. So a
//! node that restarts, or is in the middle of an update, releases nothing.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use shoal_proto::wire::v1::{PinPhase, PinRow};
use shoal_proto::{ObjectId, ObjectKey};

use super::rows::PinRows;
use super::{PinnedObject, key_prefix};

/// The pinned response to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PinnedMatch {
    /// The object of the newest complete pin.
    pub pinned: PinnedObject,
    /// Some pin of this object is open: every client may read it.
    pub is_open: bool,
    /// Whether guests may read the content of that newest pin.
    pub guests: GuestAccess,
    /// The origin has refused a guest since that pin was built.
    pub is_refused: bool,
}

/// Whether the origin shows a pin's content to *guests*: clients without credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GuestAccess {
    /// The origin refused guests when the content was pinned, or it does not authorise clients.
    Never,
    /// The origin served guests when the content was pinned, and has not refused a guest since.
    Allowed,
    /// The origin served guests when the content was pinned, but has refused a guest since.
    Withdrawn,
}

/// The copies that all pins of an object require together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequiredCopies {
    /// The object's entry.
    pub pinned: PinnedObject,
    /// The most copies that any of its pins wants.
    pub copies: usize,
    /// A pin of the object is still being built.
    pub is_building: bool,
}

/// The objects of one pin that this node has read from the index.
#[derive(Debug, Default)]
struct MirroredPages {
    /// The number of objects in each page.
    lengths: Vec<usize>,
    objects: Vec<PinnedObject>,
}

/// All pins, searchable by key.
#[derive(Debug, Default)]
pub struct PinMirror {
    rows: PinRows,
    pages: HashMap<u64, MirroredPages>,
    /// For the key and the lookup key of each entry: its prefix, the pin, and the entry's index.
    by_key: BTreeSet<(u64, u64, u32)>,
    /// The mirror equals a state of the index.
    is_consistent: bool,
    /// How often objects were dropped from the mirror.
    removals: u64,
    /// Per pin, a value of `is_refused` that this node has found and the index may lack.
    pub(crate) unreported_refusals: BTreeMap<u64, bool>,
}

impl PinMirror {
    /// The rows of all pins.
    pub fn rows(&self) -> &PinRows {
        &self.rows
    }

    /// The objects of a pin; empty if it is unknown.
    pub fn objects(&self, serial: u64) -> &[PinnedObject] {
        self.pages.get(&serial).map_or(&[], |pages| &pages.objects)
    }

    /// Copies the objects of a pin, page by page.
    pub(super) fn list_pages(&self, serial: u64) -> Vec<Vec<PinnedObject>> {
        let Some(pages) = self.pages.get(&serial) else { return Vec::new() };
        let mut objects = pages.objects.iter().copied();
        pages.lengths.iter().map(|length| objects.by_ref().take(*length).collect()).collect()
    }

    /// Whether the mirror equals a state of the index. False until the first update.
    pub fn is_consistent(&self) -> bool {
        self.is_consistent
    }

    /// Grows whenever an object may have lost its last pin.
    pub fn removals(&self) -> u64 {
        self.removals
    }

    /// Returns the response that complete pins have for a lookup key.
    pub fn find_pinned(&self, lookup: &ObjectKey) -> Option<PinnedMatch> {
        let listed = || self.list_pinned(lookup);
        let (newest, pinned) = listed().max_by_key(|(pin_row, _)| pin_row.began_position)?;
        let is_open = listed().any(|(pin_row, other)| pin_row.is_open && other == pinned);
        let guests = self.guest_access(newest);
        let is_refused = self.is_refused(newest);
        Some(PinnedMatch { pinned: *pinned, is_open, guests, is_refused })
    }

    /// Returns the highest [`GuestAccess`] of the complete pins that have one of the lookup keys.
    pub fn find_guest_access(&self, lookups: &[ObjectKey]) -> GuestAccess {
        let listed = lookups.iter().flat_map(|lookup| self.list_pinned(lookup));
        listed.map(|(pin_row, _)| self.guest_access(pin_row)).max().unwrap_or(GuestAccess::Never)
    }

    /// Records whether the origin refuses guests, for the pins that have one of the lookup keys.
    pub(crate) fn note_guests(&mut self, lookups: &[ObjectKey], is_refused: bool) {
        let changed: Vec<_> = lookups
            .iter()
            .flat_map(|lookup| self.list_pinned(lookup))
            .filter(|(pin_row, _)| self.is_refused(pin_row) != is_refused)
            .map(|(pin_row, _)| (pin_row.serial, is_refused))
            .collect();
        self.unreported_refusals.extend(changed);
    }

    pub(super) fn is_refused(&self, pin_row: &PinRow) -> bool {
        *self.unreported_refusals.get(&pin_row.serial).unwrap_or(&pin_row.is_refused)
    }

    fn guest_access(&self, pin_row: &PinRow) -> GuestAccess {
        match self.is_refused(pin_row) {
            _ if !pin_row.is_public => GuestAccess::Never,
            false => GuestAccess::Allowed,
            true => GuestAccess::Withdrawn,
        }
    }

    /// Returns the entries of complete pins that have this lookup key.
    fn list_pinned<'a>(
        &'a self,
        lookup: &'a ObjectKey,
    ) -> impl Iterator<Item = (&'a PinRow, &'a PinnedObject)> {
        self.find_entries(lookup).filter(move |(pin_row, pinned)| {
            pin_row.phase() == PinPhase::Complete && pinned.lookup == *lookup
        })
    }

    /// Returns what the pins of an object require; `None` if it has none.
    pub fn find_required_copies(
        &self,
        key: &ObjectKey,
        object: ObjectId,
    ) -> Option<RequiredCopies> {
        let requirements = self.find_pins(*key, object).map(|(pin_row, pinned)| RequiredCopies {
            pinned: *pinned,
            copies: pin_row.copies as usize,
            is_building: pin_row.phase() == PinPhase::Building,
        });
        requirements.reduce(|all, one| RequiredCopies {
            copies: all.copies.max(one.copies),
            is_building: all.is_building || one.is_building,
            ..all
        })
    }

    /// Whether a pin has this object. Stops at the first: thousands of images may share a layer.
    pub fn is_pinned(&self, key: &ObjectKey, object: ObjectId) -> bool {
        self.find_pins(*key, object).next().is_some()
    }

    /// Whether it is certain that no pin has this object.
    pub fn is_unpinned(&self, key: &ObjectKey, object: ObjectId) -> bool {
        self.is_consistent && !self.is_pinned(key, object)
    }

    /// Whether all pins with an object under this key are marked as purged; `None` if there are none.
    pub(crate) fn are_all_purged(&self, key: &ObjectKey) -> Option<bool> {
        let mut pins = self.find_entries(key).filter(|(_, pinned)| pinned.key == *key).peekable();
        pins.peek()?;
        Some(pins.all(|(pin_row, _)| pin_row.is_purged))
    }

    /// Returns the pins that must still be marked as purged, given the position at which each key was
    /// purged. A pin that began after the purge is not affected, even if the old object was removed
    /// later.
    pub(crate) fn find_purged_pins(&self, purged: &HashMap<ObjectKey, u64>) -> BTreeSet<u64> {
        let mut serials = BTreeSet::new();
        for (key, position) in purged {
            let affected = self.find_entries(key).filter(|(pin_row, pinned)| {
                pinned.key == *key && pin_row.began_position < *position && !pin_row.is_purged
            });
            serials.extend(affected.map(|(pin_row, _)| pin_row.serial));
        }
        serials
    }

    fn find_pins(
        &self,
        key: ObjectKey,
        object: ObjectId,
    ) -> impl Iterator<Item = (&PinRow, &PinnedObject)> {
        self.find_entries(&key).filter(move |(_, it)| (it.key, it.object) == (key, object))
    }

    /// Returns the entries whose key or lookup key has the same prefix as `key`.
    fn find_entries(
        &self,
        key: &ObjectKey,
    ) -> impl Iterator<Item = (&PinRow, &PinnedObject)> + use<'_> {
        let prefix = key_prefix(key);
        let found = self.by_key.range((prefix, 0, 0)..=(prefix, u64::MAX, u32::MAX));
        found.filter_map(|(_, serial, index)| {
            Some((&**self.rows.get(*serial)?, self.objects(*serial).get(*index as usize)?))
        })
    }

    /// The number of a pin's pages that the mirror has.
    pub(crate) fn count_pages(&self, serial: u64) -> u32 {
        self.pages.get(&serial).map_or(0, |pages| pages.lengths.len() as u32)
    }

    /// Adds a pin's next page, and ignores any other. A pin's pages precede its row.
    pub(crate) fn add_page(&mut self, serial: u64, number: u32, objects: Vec<PinnedObject>) {
        if number != self.count_pages(serial) || objects.is_empty() {
            return;
        }
        let pages = self.pages.entry(serial).or_default();
        for (index, pinned) in (pages.objects.len() as u32..).zip(&objects) {
            self.by_key.insert((key_prefix(&pinned.key), serial, index));
            self.by_key.insert((key_prefix(&pinned.lookup), serial, index));
        }
        pages.lengths.push(objects.len());
        pages.objects.extend(objects);
    }

    /// Adds or replaces a row. A row whose pages are missing is ignored: the pin has failed
    /// or was removed while the pages were read.
    pub(crate) fn put_row(&mut self, pin_row: PinRow) {
        self.is_consistent = false;
        let serial = pin_row.serial;
        if pin_row.pages < self.count_pages(serial) {
            self.drop_pages(serial);
        }
        if pin_row.pages != self.count_pages(serial) {
            return;
        }
        if let Some(pages) = self.pages.get_mut(&serial)
            && pin_row.phase() == PinPhase::Complete
        {
            pages.objects.shrink_to_fit();
        }
        self.rows.insert(pin_row);
    }

    /// Removes all pins except `serials`.
    pub(crate) fn retain(&mut self, serials: &BTreeSet<u64>) {
        self.is_consistent = false;
        let known = self.rows.iter().map(|pin_row| pin_row.serial);
        let known = known.chain(self.pages.keys().copied());
        for serial in known.filter(|serial| !serials.contains(serial)).collect::<Vec<_>>() {
            self.rows.remove(serial);
            self.drop_pages(serial);
        }
    }

    /// Ends an update; returns whether the mirror equals the state with this fingerprint.
    pub(crate) fn finish_update(&mut self, fingerprint: u64) -> bool {
        self.is_consistent = self.rows.fingerprint() == fingerprint;
        if self.is_consistent {
            let orphans = self.pages.keys().filter(|serial| self.rows.get(**serial).is_none());
            for serial in orphans.copied().collect::<Vec<_>>() {
                self.drop_pages(serial);
            }
        }
        self.is_consistent
    }

    fn drop_pages(&mut self, serial: u64) {
        let Some(pages) = self.pages.remove(&serial) else { return };
        for (index, pinned) in (0..).zip(&pages.objects) {
            self.by_key.remove(&(key_prefix(&pinned.key), serial, index));
            self.by_key.remove(&(key_prefix(&pinned.lookup), serial, index));
        }
        self.removals += 1;
    }
}

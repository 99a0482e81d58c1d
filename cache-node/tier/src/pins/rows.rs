//! PURE. The index's table of pins, and the rules for changing it. Pages are not kept in memory.
//!
//! Invariants: an id has at most one complete row and one other, so a pin stays until its
//! replacement is complete; a failed row has no pages; a repeated change has no further effect;
//! no change takes the pins beyond the quota or the limits.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use shoal_proto::id::HASH_BYTES;
use shoal_proto::limits::{PIN_COPIES_MAX, PIN_SEALED_BYTES_MAX, PINNED_OBJECTS_MAX, PINS_MAX};
use shoal_proto::units::format_size;
use shoal_proto::wire::v1::change_pin::Change;
use shoal_proto::wire::v1::{self, PinPhase, PinRow};

use super::{decode_page, hash_pair};

/// Why a change is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PinRefusal {
    /// A field breaks a limit.
    #[error("the change of the pin is invalid")]
    Invalid,
    /// The row does not exist, or is no longer in the phase that the change needs.
    #[error("the pin was removed, replaced or abandoned meanwhile")]
    Obsolete,
    /// A purge has removed some objects of a pin that is not complete.
    #[error("some of the content was purged while the pin was built; pin it again")]
    Purged,
    /// There are [`PINS_MAX`] rows.
    #[error("the cluster has {PINS_MAX} pins, which is the limit")]
    TooManyPins,
    /// All pins together would have more than [`PINNED_OBJECTS_MAX`] objects.
    #[error("all pins together may have {PINNED_OBJECTS_MAX} objects")]
    TooManyObjects,
    /// The copies of the pin do not fit.
    #[error(
        "the pin needs {} for all its copies, and {} of the quota of {} are free",
        format_size(*needed_bytes), format_size(*free_bytes), format_size(*quota_bytes)
    )]
    Quota {
        /// The pin's size times its copies.
        needed_bytes: u64,
        /// The quota minus the bytes of all other pins.
        free_bytes: u64,
        /// The sum of all nodes' shares.
        quota_bytes: u64,
    },
}

/// The writes that a change needs.
#[derive(Debug, Default)]
pub(crate) struct PinWrites {
    /// The row in its new state.
    pub(crate) pin_row: Option<PinRow>,
    /// The number and the entries of a new page of that row.
    pub(crate) page: Option<(u32, Bytes)>,
    /// A row to delete first, with all its pages.
    pub(crate) dropped: Option<Arc<PinRow>>,
}

/// All rows by serial.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PinRows {
    rows: BTreeMap<u64, Arc<PinRow>>,
    fingerprint: u64,
}

/// The bytes of the quota that a row takes.
pub fn charged_bytes(pin_row: &PinRow) -> u64 {
    let bytes = match pin_row.phase() {
        PinPhase::Building => pin_row.bytes.max(pin_row.expected_bytes),
        PinPhase::Complete => pin_row.bytes,
        PinPhase::Failed => 0,
    };
    bytes.saturating_mul(pin_row.copies.into())
}

impl PinRows {
    /// Changes with every change of any row; 0 without rows.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// Returns the row with this serial.
    pub fn get(&self, serial: u64) -> Option<&Arc<PinRow>> {
        self.rows.get(&serial)
    }

    /// Returns all rows, by serial.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<PinRow>> {
        self.rows.values()
    }

    /// Adds or replaces a row.
    pub(crate) fn insert(&mut self, pin_row: PinRow) {
        self.remove(pin_row.serial);
        self.fingerprint ^= hash_pair(pin_row.serial, pin_row.position);
        self.rows.insert(pin_row.serial, Arc::new(pin_row));
    }

    /// Removes a row, if it exists.
    pub(crate) fn remove(&mut self, serial: u64) {
        if let Some(pin_row) = self.rows.remove(&serial) {
            self.fingerprint ^= hash_pair(serial, pin_row.position);
        }
    }

    /// Returns at most `limit` rows in the order of their last change, beginning after the
    /// given position and serial, and whether further rows follow.
    pub(crate) fn list_after(&self, after: (u64, u64), limit: usize) -> (Vec<PinRow>, bool) {
        let mut later: Vec<_> = self.iter().filter(|it| (it.position, it.serial) > after).collect();
        later.sort_unstable_by_key(|pin_row| (pin_row.position, pin_row.serial));
        let has_more = later.len() > limit;
        (later.into_iter().take(limit).map(|pin_row| PinRow::clone(pin_row)).collect(), has_more)
    }

    /// Makes a change at a position of the log, and returns what must be written.
    ///
    /// # Errors
    /// When the change is refused; then nothing has changed.
    pub(crate) fn apply(
        &mut self,
        position: u64,
        change: &v1::ChangePin,
    ) -> Result<PinWrites, PinRefusal> {
        let mut writes = self.decide(change)?;
        if let Some(dropped) = &writes.dropped {
            self.remove(dropped.serial);
        }
        if let Some(pin_row) = &mut writes.pin_row {
            pin_row.position = position;
            if pin_row.began_position == 0 {
                pin_row.began_position = position;
            }
            self.insert(pin_row.clone());
        }
        Ok(writes)
    }

    /// Returns the effect that a change would have.
    ///
    /// # Errors
    /// When the change would be refused.
    pub(crate) fn decide(&self, request: &v1::ChangePin) -> Result<PinWrites, PinRefusal> {
        let change = request.change.as_ref().ok_or(PinRefusal::Invalid)?;
        let Some(known) = self.get(request.serial) else {
            return match change {
                Change::Begin(pin_row) => self.begin(request, pin_row),
                Change::Remove(_) => Ok(PinWrites::default()),
                _ => Err(PinRefusal::Obsolete),
            };
        };
        let mut pin_row = PinRow::clone(known);
        let mut dropped = None;
        match (change, known.phase()) {
            (Change::Remove(_), _) => {
                return Ok(PinWrites { dropped: Some(known.clone()), ..PinWrites::default() });
            }
            (Change::Purged(_), _) if known.is_purged => return Ok(PinWrites::default()),
            (Change::Begin(_), _)
            | (Change::Complete(_), PinPhase::Complete)
            | (Change::Fail(_), PinPhase::Failed) => return Ok(PinWrites::default()),
            (Change::AddPage(page), PinPhase::Building) => {
                return self.add_page(pin_row, page, request.quota_bytes);
            }
            (Change::Complete(_), PinPhase::Building) if known.is_purged => {
                return Err(PinRefusal::Purged);
            }
            (Change::Complete(completion), PinPhase::Building) => {
                pin_row.is_public = completion.is_public;
                pin_row.set_phase(PinPhase::Complete);
                let health = v1::PinHealth { copies_present: pin_row.copies, missing_objects: 0 };
                pin_row.health = Some(health);
                dropped = self.find_by_id(&pin_row.id_hash, true);
            }
            (Change::Fail(sealed), _) if sealed.len() > PIN_SEALED_BYTES_MAX => {
                return Err(PinRefusal::Invalid);
            }
            (Change::Fail(sealed), PinPhase::Building) => {
                pin_row.set_phase(PinPhase::Failed);
                pin_row.pages = 0;
                pin_row.objects = 0;
                pin_row.bytes = 0;
                pin_row.sealed_failure = sealed.clone();
                dropped = Some(known.clone());
            }
            (Change::GuestsRefused(refused), PinPhase::Complete) => pin_row.is_refused = *refused,
            (Change::Health(health), PinPhase::Complete) => pin_row.health = Some(*health),
            (Change::Purged(_), PinPhase::Building | PinPhase::Complete) => {
                pin_row.is_purged = true
            }
            _ => return Err(PinRefusal::Obsolete),
        }
        Ok(PinWrites { pin_row: Some(pin_row), page: None, dropped })
    }

    fn begin(&self, request: &v1::ChangePin, new: &PinRow) -> Result<PinWrites, PinRefusal> {
        if new.id_hash.len() != HASH_BYTES
            || !(1..=PIN_COPIES_MAX).contains(&new.copies)
            || new.sealed_description.len().max(new.site.len()) > PIN_SEALED_BYTES_MAX
        {
            return Err(PinRefusal::Invalid);
        }
        let pin_row = PinRow {
            serial: request.serial,
            id_hash: new.id_hash.clone(),
            copies: new.copies,
            is_open: new.is_open,
            site: new.site.clone(),
            builder_node_id: new.builder_node_id,
            expected_bytes: new.expected_bytes,
            sealed_description: new.sealed_description.clone(),
            ..PinRow::default()
        };
        self.check_room(&pin_row, request.quota_bytes)?;
        let dropped = self.find_by_id(&pin_row.id_hash, false);
        Ok(PinWrites { pin_row: Some(pin_row), page: None, dropped })
    }

    fn add_page(
        &self,
        mut pin_row: PinRow,
        page: &v1::PinPage,
        quota_bytes: u64,
    ) -> Result<PinWrites, PinRefusal> {
        if page.number < pin_row.pages {
            return Ok(PinWrites::default());
        }
        let objects = decode_page(&page.objects).map_err(|_| PinRefusal::Invalid)?;
        if page.number > pin_row.pages || objects.is_empty() {
            return Err(PinRefusal::Invalid);
        }
        pin_row.pages += 1;
        pin_row.objects += objects.len() as u64;
        pin_row.bytes += objects.iter().map(|object| object.bytes).sum::<u64>();
        self.check_room(&pin_row, quota_bytes)?;
        let page = Some((page.number, page.objects.clone()));
        Ok(PinWrites { pin_row: Some(pin_row), page, dropped: None })
    }

    /// Checks the quota and the limits. The pin that `pin_row` replaces does not count, since the two
    /// usually share their objects.
    fn check_room(&self, pin_row: &PinRow, quota_bytes: u64) -> Result<(), PinRefusal> {
        let mut pins = 0;
        let mut objects = pin_row.objects;
        let mut used_bytes = 0_u64;
        for other in self.iter().filter(|other| other.id_hash != pin_row.id_hash) {
            pins += 1;
            objects += other.objects;
            used_bytes = used_bytes.saturating_add(charged_bytes(other));
        }
        let needed_bytes = charged_bytes(pin_row);
        let free_bytes = quota_bytes.saturating_sub(used_bytes);
        match () {
            () if pins >= PINS_MAX && pin_row.pages == 0 => Err(PinRefusal::TooManyPins),
            () if objects > PINNED_OBJECTS_MAX => Err(PinRefusal::TooManyObjects),
            () if needed_bytes > free_bytes => {
                Err(PinRefusal::Quota { needed_bytes, free_bytes, quota_bytes })
            }
            () => Ok(()),
        }
    }

    /// Returns an id's complete row, or its incomplete row.
    fn find_by_id(&self, id_hash: &[u8], is_complete: bool) -> Option<Arc<PinRow>> {
        let mut rows = self.iter().filter(|pin_row| pin_row.id_hash == id_hash);
        rows.find(|pin_row| (pin_row.phase() == PinPhase::Complete) == is_complete).cloned()
    }
}

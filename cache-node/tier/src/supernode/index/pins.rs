//! The pins in the index: their rows in memory, and their pages on disk.
//!
//! Pins are stored in the family `members`. A new family would make every snapshot unreadable for
//! release 0.1, also in clusters without pins. That release refuses unknown keys in `members`, so
//! it cannot open an index with pins by mistake.

use std::sync::Arc;

use prost::Message;
use shoal_proto::ObjectKey;
use shoal_proto::wire::v1;

use super::staging::Staging;
use super::tables::{MEMBERS, MembersKey};
use super::{Index, IndexError, IndexTables, storage};
use crate::pins::rows::{PinRows, PinWrites};

const NO_VALUE: Option<&[u8]> = None;

/// Applies a change of a pin; returns false if it is refused.
pub(super) fn apply_change(
    tables: &mut IndexTables,
    staging: &mut Staging<'_>,
    position: u64,
    change: &v1::ChangePin,
) -> Result<bool, IndexError> {
    if !std::mem::replace(&mut tables.has_used_pins, true) {
        staging.write(MEMBERS, &MembersKey::PinsUsed.encode(), Some([1]))?;
    }
    let Ok(writes) = Arc::make_mut(&mut tables.pins).apply(position, change) else {
        return Ok(false);
    };
    let PinWrites { pin_row, page, dropped } = writes;
    if let Some(dropped) = dropped {
        staging.write(MEMBERS, &MembersKey::Pin(dropped.serial).encode(), NO_VALUE)?;
        for number in 0..dropped.pages {
            let key = MembersKey::PinPage(dropped.serial, number);
            staging.write(MEMBERS, &key.encode(), NO_VALUE)?;
        }
    }
    if let Some((number, objects)) = page {
        let key = MembersKey::PinPage(change.serial, number);
        staging.write(MEMBERS, &key.encode(), Some(objects))?;
    }
    if let Some(pin_row) = pin_row {
        let key = MembersKey::Pin(pin_row.serial);
        staging.write(MEMBERS, &key.encode(), Some(pin_row.encode_to_vec()))?;
    }
    Ok(true)
}

impl Index {
    /// Returns a snapshot of the pins' rows.
    pub fn pins(&self) -> Arc<PinRows> {
        self.read(|live| Arc::clone(&live.tables.pins))
    }

    /// Whether the log has ever had a command about pins.
    pub fn has_used_pins(&self) -> bool {
        self.read(|live| live.tables.has_used_pins)
    }

    /// Returns a key's head even if a fence covers it. Reads the disk.
    ///
    /// # Errors
    /// When RocksDB fails or the row cannot be read.
    pub fn read_pinned_head(&self, key: &ObjectKey) -> Result<Option<v1::IndexHead>, IndexError> {
        storage::read_head(&self.db(), key)
    }

    /// Returns the entries of a pin's page; empty if there is no such page. Reads the disk.
    ///
    /// # Errors
    /// When RocksDB fails.
    pub fn read_pin_page(&self, serial: u64, number: u32) -> Result<Vec<u8>, IndexError> {
        let db = self.db();
        let key = MembersKey::PinPage(serial, number).encode();
        Ok(db.get_cf(storage::family(&db, MEMBERS)?, key)?.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use shoal_proto::wire::v1::change_pin::Change;
    use shoal_proto::wire::v1::command::Command;

    use super::super::tests::{at, open, run};
    use super::*;
    use crate::pins::encode_page;
    use crate::pins::tests::{COMPLETE, begin, change, page, pinned};

    #[test]
    fn pins_survive_a_restart_and_leave_no_pages_behind() {
        let dir = tempfile::tempdir().unwrap();
        let index = open(dir.path());
        assert!(!index.has_used_pins());
        let steps = [
            (1, begin(1, 0)),
            (1, page(0, &[pinned(1)])),
            (1, COMPLETE),
            (2, begin(2, 0)),
            (2, page(0, &[pinned(2)])),
            (2, Change::Fail(Default::default())),
        ];
        let steps = steps.map(|(serial, step)| Command::ChangePin(change(serial, step)));
        assert!(run(&index, &[at(1, steps)])[0].iter().all(|reply| !reply.refused));
        let before = index.pins();
        drop(index);

        let index = open(dir.path());
        assert_eq!((index.pins(), before.iter().count()), (before.clone(), 2));
        assert_eq!(index.read_pin_page(1, 0).unwrap(), encode_page(&[pinned(1)]));
        let remove = |serial| Command::ChangePin(change(serial, Change::Remove(v1::PinMark {})));
        run(&index, &[at(2, [remove(1), remove(2)])]);
        assert_eq!(storage::scan(&index.db(), MEMBERS, &[]).unwrap().count(), 1, "only the mark");
        assert!(index.has_used_pins());
    }
}

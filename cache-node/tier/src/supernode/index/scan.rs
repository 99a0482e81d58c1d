//! Scans the index page by page for obsolete rows: holdings of void slots, heads without
//! holders, and heads covered by a fence. Commands in the log remove them.

use std::collections::BTreeMap;

use rocksdb::{Direction, IteratorMode, ReadOptions};
use shoal_proto::ObjectKey;

use super::apply::check_head;
use super::fences::subject;
use super::slot_list::{self, Slot};
use super::slots::VoidSlot;
use super::storage::{self, family};
use super::tables::{self, HEADS, HOLDERS, PARTIAL};
use super::{Index, IndexError, decode};

/// One page of a scan's results.
#[derive(Debug, PartialEq, Eq)]
pub struct ScanPage<T> {
    /// What was found.
    pub found: T,
    /// Where the next page begins; `None` after the last.
    pub next: Option<Vec<u8>>,
}

/// Packed object references by slot.
pub type RefsBySlot = BTreeMap<Slot, Vec<u8>>;

impl Index {
    /// Returns the slots of removed nodes that are not yet free.
    pub fn void_slots(&self) -> Vec<VoidSlot> {
        self.read(|live| live.tables.slots.voids().collect())
    }

    /// Finds complete or partial holdings of some slots among `keys_max` rows from `from` on.
    ///
    /// # Errors
    /// When RocksDB fails or a row cannot be read.
    pub fn find_holdings(
        &self,
        slots: &[Slot],
        partial: bool,
        from: &[u8],
        keys_max: usize,
    ) -> Result<ScanPage<RefsBySlot>, IndexError> {
        let name = if partial { PARTIAL } else { HOLDERS };
        self.scan_page(name, from, keys_max, |found: &mut RefsBySlot, key, value| {
            let mut add = |slot: Slot, object: &[u8]| {
                if slots.contains(&slot) {
                    found.entry(slot).or_default().extend_from_slice(object);
                }
            };
            if partial {
                let corrupt = || IndexError::Corrupt { family: PARTIAL };
                let (object, slot) = tables::split_partial_key(key).ok_or_else(corrupt)?;
                add(slot, &object.0);
            } else {
                slot_list::entries(value).for_each(|(slot, _)| add(slot, key));
            }
            Ok(())
        })
    }

    /// Finds heads without holders or under a fence among `keys_max` rows from `from` on.
    ///
    /// # Errors
    /// When RocksDB fails or a row cannot be read.
    pub fn find_obsolete_heads(
        &self,
        from: &[u8],
        keys_max: usize,
    ) -> Result<ScanPage<Vec<ObjectKey>>, IndexError> {
        let (db, tables) = self.read(|live| (live.db.clone(), live.tables.clone()));
        self.scan_page(HEADS, from, keys_max, |found: &mut Vec<ObjectKey>, _, value| {
            let head = decode(HEADS, value)?;
            let corrupt = |_| IndexError::Corrupt { family: HEADS };
            let (key, object) = check_head(&head).map_err(corrupt)?;
            if tables.fences.should_drop(&subject(&key, &head))
                || !storage::is_held(&db, &tables.slots, object)?
            {
                found.push(key);
            }
            Ok(())
        })
    }

    /// The position of the last command that may have made a head obsolete; 0 if there was none
    /// since the database was opened.
    pub fn last_removal_position(&self) -> u64 {
        self.read(|live| live.tables.last_removal_position)
    }

    /// The position up to which a pass over all heads that begins now will have checked them
    /// against the fences; `None` if no pass is needed.
    pub fn checkable_position(&self) -> Option<u64> {
        self.read(|live| live.tables.fences.checkable_position())
    }

    /// The number of fences that wait for such a pass.
    pub fn count_unchecked_fences(&self) -> usize {
        self.read(|live| live.tables.fences.clone()).count_unchecked()
    }

    pub(super) fn scan_page<T: Default>(
        &self,
        name: &'static str,
        from: &[u8],
        keys_max: usize,
        mut pick: impl FnMut(&mut T, &[u8], &[u8]) -> Result<(), IndexError>,
    ) -> Result<ScanPage<T>, IndexError> {
        let db = self.db();
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        let mode = IteratorMode::From(from, Direction::Forward);
        let mut rows = db.iterator_cf_opt(family(&db, name)?, options, mode);
        let mut found = T::default();
        for _ in 0..keys_max {
            let Some((key, value)) = rows.next().transpose()? else {
                return Ok(ScanPage { found, next: None });
            };
            pick(&mut found, &key, &value)?;
        }
        let next = rows.next().transpose()?.map(|(key, _)| key.into_vec());
        Ok(ScanPage { found, next })
    }
}

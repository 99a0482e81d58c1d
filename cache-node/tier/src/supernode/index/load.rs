//! Reads the parts of the index that are kept in memory, when its database is opened.

use std::sync::Arc;

use rocksdb::DB;

use super::digest::Digests;
use super::fence_archive::FenceArchive;
use super::fences::FenceTable;
use super::site_receipts::SiteReceipts;
use super::sites::IndexedSites;
use super::slots::SlotTable;
use super::tables::{self, COLUMN_FAMILIES, FenceEntry, MembersKey};
use super::{IndexError, IndexTables, IndexedHistory, MemberTable, decode, storage};
use crate::pins::rows::PinRows;

/// Reads the tables that are kept in memory.
pub(super) fn load(db: &DB) -> Result<IndexTables, IndexError> {
    for name in COLUMN_FAMILIES {
        storage::family(db, name)?;
    }
    let mut members = MemberTable::default();
    let mut slots = SlotTable::default();
    let mut pins = PinRows::default();
    let mut has_used_pins = false;
    for entry in storage::scan(db, tables::MEMBERS, &[])? {
        let (key, value) = entry?;
        let corrupt = || IndexError::Corrupt { family: tables::MEMBERS };
        match MembersKey::decode(&key).ok_or_else(corrupt)? {
            MembersKey::Member(_) => {
                let row = decode(tables::MEMBERS, &value)?;
                members.restore(row).map_err(|_| corrupt())?;
            }
            MembersKey::Retired(id) => {
                members.restore_retired(id, decode_position(tables::MEMBERS, &value)?);
            }
            MembersKey::Slot(slot) => slots.restore(slot, decode(tables::MEMBERS, &value)?),
            MembersKey::Pin(_) => pins.insert(decode(tables::MEMBERS, &value)?),
            MembersKey::PinPage(..) => {}
            MembersKey::PinsUsed => has_used_pins = true,
        }
    }
    let mut fences = FenceTable::default();
    for entry in storage::scan(db, tables::FENCES, &[])? {
        let (key, value) = entry?;
        let corrupt = || IndexError::Corrupt { family: tables::FENCES };
        let fenced = FenceEntry::decode(&key).ok_or_else(corrupt)?;
        fences.restore(decode_position(tables::FENCES, &value)?, fenced);
    }
    *fences.archive.write() = FenceArchive::load(db, fences.floor, fences.position())?;
    let mut sites = IndexedSites::default();
    for entry in storage::scan(db, tables::SITES, &[])? {
        let (key, value) = entry?;
        match tables::removed_site(&key) {
            Some(name) => sites.restore_removed(name, decode_position(tables::SITES, &value)?),
            None => sites.restore(decode(tables::SITES, &value)?),
        }
    }
    let digest = db.get_pinned_cf(storage::family(db, tables::DIGEST)?, tables::RUNNING)?;
    let corrupt = || IndexError::Corrupt { family: tables::DIGEST };
    let digests = digest.map(|value| Digests::restore(&value).ok_or_else(corrupt)).transpose()?;
    let digests = digests.unwrap_or_default();
    Ok(IndexTables {
        history: IndexedHistory::load(db, digests.last().position)?,
        members: Arc::new(members),
        slots: Arc::new(slots),
        fences: Arc::new(fences),
        spare_fences: Arc::default(),
        sites: Arc::new(sites),
        site_receipts: SiteReceipts::load(db)?,
        pins: Arc::new(pins),
        has_used_pins,
        last_removal_position: 0,
        digests: Arc::new(digests),
    })
}

fn decode_position(family: &'static str, value: &[u8]) -> Result<u64, IndexError> {
    value.try_into().map(u64::from_be_bytes).map_err(|_| IndexError::Corrupt { family })
}
